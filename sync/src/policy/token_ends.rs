//! The expiry of tokens, and the removal of their records to make room for new ones.
//!
//! A record is kept for a month after its token has expired. Clocks differ, and a node that was
//! offline would otherwise bring a revoked token back. Useless records must not prevent the
//! creation of new tokens. If the table is full, the tokens that expired first are therefore
//! removed. All nodes thus keep the same records: those that expire last.

use std::collections::{BTreeMap, BTreeSet};

use crate::message::policy::Policy;

/// The expiry of all recorded tokens.
#[derive(Debug, Default)]
pub(super) struct TokenEnds {
    by_record: BTreeMap<String, TokenEnd>,
    earliest: BTreeSet<(u64, String)>,
    pub(super) revoked: usize,
}

/// The time at which a token expires, or would have expired if it was revoked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TokenEnd {
    /// The time in milliseconds since 1970. It is `u64::MAX` for a token that does not expire.
    pub(super) at_ms: u64,
    /// The name of the token. `None` if it was revoked.
    pub(super) name: Option<String>,
}

/// Maximum number of records of tokens and namespaces, without the additional room below. Further
/// records from peers are refused.
pub(super) const RECORDS_MAX: usize = 4_096;

/// Additional room for revoked tokens that have not expired yet, because their records cannot be
/// removed.
pub(super) const REVOKED_MAX: usize = 3_072;

/// Maximum number of records of members.
pub(super) const MEMBERS_MAX: usize = 32_768;

/// The part of [`MEMBERS_MAX`] that admissions leave free, so that members can be removed.
pub(super) const MEMBERS_RESERVED: usize = 2_048;

/// Room for the revocation lists, and for other records about collected members.
pub(super) const LISTS_MAX: usize = 512;

/// Maximum number of records of erased paths.
pub(super) const ERASURES_MAX: usize = 32_768;

/// Maximum number of records of quotas, and of projects that were handed over.
pub(super) const QUOTAS_MAX: usize = 65_536;
pub(super) const OWNERS_MAX: usize = 65_536;

/// Maximum number of stored records of all kinds.
pub(super) const STORED_MAX: usize =
    RECORDS_MAX + REVOKED_MAX + MEMBERS_MAX + LISTS_MAX + ERASURES_MAX + QUOTAS_MAX + OWNERS_MAX;

impl TokenEnds {
    /// Updates the expiry after a record has changed.
    pub(super) fn note(&mut self, record: &str, policy: &Policy) {
        self.remove(record);
        if let Some(end) = policy.token_end() {
            self.earliest.insert((end.at_ms, record.to_owned()));
            self.revoked += usize::from(end.name.is_none());
            self.by_record.insert(record.to_owned(), end);
        }
    }

    pub(super) fn remove(&mut self, record: &str) {
        if let Some(end) = self.by_record.remove(record) {
            self.earliest.remove(&(end.at_ms, record.to_owned()));
            self.revoked -= usize::from(end.name.is_none());
        }
    }

    /// The records of the tokens with this name, each with its expiry.
    pub(super) fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, u64)> {
        let all = self.by_record.iter();
        let named = all.filter(move |(_, end)| end.name.as_deref() == Some(name));
        named.map(|(record, end)| (record.as_str(), end.at_ms))
    }

    /// The token that expired first, if that was before `ms`.
    pub(super) fn first_before(&self, ms: u64) -> Option<(u64, &str)> {
        let (at_ms, record) = self.earliest.first()?;
        (*at_ms < ms).then_some((*at_ms, record.as_str()))
    }
}
