//! Records about namespaces, tokens and members, which every node knows.

use core::time::Duration;
use std::collections::BTreeMap;

use meshwork_crdt::Hlc;
use serde::{Deserialize, Serialize};

use crate::key::Key;
pub use crate::key::is_own;
use crate::message::admitted::join_let_in;
use crate::request::lifetime::Lifetime;

/// The settings of a namespace.
///
/// A namespace without a record is an ordinary one: its keys merge, and any node may write them at
/// any time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy(BTreeMap<u16, Said>);

/// The value of a field with the time at which it was set. Values are ordered by this time.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Said {
    at: Hlc,
    #[serde(with = "serde_bytes")]
    value: Vec<u8>,
}

impl Policy {
    /// The keys belong to the strong group. This is never revoked, so that the field has neither a
    /// time nor a value.
    const STRONG: u16 = 1;

    /// The lifetime of keys after a write: milliseconds in eight bytes, big-endian. Without a
    /// value, keys have no deadline.
    pub(crate) const LIFETIME: u16 = 2;

    /// The deleted keys are recorded for good. This is never revoked. (Field 3 belongs to
    /// tokens.) Without a value, it gives way to [`Self::LEAVES`], which earlier releases ignore.
    pub(crate) const RECALLS: u16 = 4;

    /// Selected members mirror the whole namespace. The value is empty if this was revoked. (Field
    /// 5 belongs to members.)
    pub(crate) const TOGETHER: u16 = 6;

    /// The number of members that hold each key, in one byte. Without a value, it is the usual
    /// number of replicas.
    pub(crate) const COPIES: u16 = 7;

    /// The time for which superseded states are kept: milliseconds in eight bytes, big-endian.
    /// Without a value, it is 30 days.
    pub(crate) const HISTORY: u16 = 9;

    /// The number of members that hold the content of each file, in one byte. Without a value,
    /// there are two.
    pub(crate) const FILE_COPIES: u16 = 10;
    /// The definition of the namespace's SQL view, which only the node reads. Without a value, there
    /// is no view.
    pub(crate) const VIEW: u16 = 12;

    /// The keys are claims. The field has no value, and stays for good.
    pub(crate) const CLAIMS: u16 = 13;

    /// Leaves write the keys. The field has no value, and stays for good.
    pub(crate) const LEAVES: u16 = 14;

    /// The [tier](crate::MemberTier) that an administrator has assigned to a member.
    pub(crate) const TIER: u16 = 23;

    /// The name of the role that an administrator has assigned to a member.
    pub(crate) const ROLE: u16 = 24;

    /// Field numbers are smaller than this, also in later releases.
    const FIELDS_MAX: u16 = 32;

    /// Maximum total size of the values in a record of a message, in bytes.
    const BYTES_MAX: usize = 16 << 10;

    /// Returns the settings of a namespace whose keys belong to the strong group.
    #[must_use]
    pub fn strong() -> Self {
        Self([(Self::STRONG, Said::default())].into())
    }

    /// Whether the keys belong to the strong group, which alone reads and writes them.
    #[must_use]
    pub fn is_strong(&self) -> bool {
        self.0.contains_key(&Self::STRONG)
    }

    /// Whether the keys of the namespace are write-once claims.
    #[must_use]
    pub fn has_claims(&self) -> bool {
        self.0.contains_key(&Self::CLAIMS) && !self.is_strong()
    }

    /// The lifetime of keys after a write, unless the write sets another one.
    ///
    /// `None` if the keys have no deadline.
    #[must_use]
    pub fn lifetime(&self) -> Option<Lifetime> {
        let said = self.0.get(&Self::LIFETIME).filter(|_| !self.has_claims())?;
        let ms = said.value.as_slice().try_into().ok()?;
        u64::from_be_bytes(ms).try_into().ok()
    }

    /// Whether the deleted keys are recorded for good, or until the writes of leaves are settled.
    ///
    /// This is necessary if programs outside of the mesh have copies, which would otherwise bring
    /// deleted keys back.
    #[must_use]
    pub fn recalls_deleted(&self) -> bool {
        self.0.contains_key(&Self::RECALLS)
    }

    /// Whether selected members mirror the whole namespace.
    ///
    /// Placement selects them by the name of the namespace.
    #[must_use]
    pub fn is_together(&self) -> bool {
        self.said(Self::TOGETHER)
            .is_some_and(|said| !said.is_empty())
    }

    /// The number of members that should hold each key.
    ///
    /// `None` for the usual number of replicas.
    #[must_use]
    pub fn copies(&self) -> Option<u8> {
        self.said(Self::COPIES)?.first().copied()
    }

    /// The time for which deleted and overwritten values can be restored.
    ///
    /// Zero disables the history, and `None` stands for 30 days.
    #[must_use]
    pub fn history(&self) -> Option<Duration> {
        let ms = self.said(Self::HISTORY)?.try_into().ok()?;
        Some(Duration::from_millis(u64::from_be_bytes(ms)))
    }

    /// The number of members that should hold the content of each file.
    ///
    /// `None` for the usual number of two.
    #[must_use]
    pub fn file_copies(&self) -> Option<u8> {
        self.said(Self::FILE_COPIES)?.first().copied()
    }

    /// The definition of the namespace's SQL view, in the form that the node has written.
    ///
    /// `None` if the namespace has no view.
    #[must_use]
    pub fn view(&self) -> Option<&[u8]> {
        self.said(Self::VIEW).filter(|said| !said.is_empty())
    }

    /// Whether further members hold copies, in addition to the replicas.
    pub(crate) fn is_gathered(&self) -> bool {
        !self.is_strong() && (self.is_together() || self.copies().is_some())
    }

    /// Returns a record that changes the lifetime.
    pub(crate) fn with_lifetime(&self, now: Hlc, lifetime: Option<Lifetime>) -> Self {
        let value = lifetime.map(|lifetime| lifetime.ms().to_be_bytes().to_vec());
        self.with(Self::LIFETIME, now, value.unwrap_or_default())
    }

    /// Returns a record with a value for one field, which is newer than the known value.
    pub(crate) fn with(&self, field: u16, now: Hlc, value: Vec<u8>) -> Self {
        let later = |said: &Said| Hlc::from_bits(said.at.to_bits().saturating_add(1));
        let known = self.0.get(&field).map(later).unwrap_or_default();
        Self::saying(field, known.max(now), value)
    }

    pub(crate) fn saying(field: u16, at: Hlc, value: Vec<u8>) -> Self {
        Self([(field, Said { at, value })].into())
    }

    /// Returns the record with only some of its fields.
    pub(crate) fn filtered(mut self, is_kept: impl Fn(u16) -> bool) -> Self {
        self.0.retain(|field, _| is_kept(*field));
        self
    }

    /// The value of a field.
    pub(crate) fn said(&self, field: u16) -> Option<&[u8]> {
        Some(&self.0.get(&field)?.value)
    }

    /// The time at which a field was set.
    pub(crate) fn said_at(&self, field: u16) -> Option<Hlc> {
        Some(self.0.get(&field)?.at)
    }

    /// Merges another record of the same namespace. Returns whether it changed anything.
    pub(crate) fn merge(&mut self, other: Self) -> bool {
        let mut news = false;
        for (field, mut said) in other.0 {
            let known = self.0.get(&field).filter(|known| known.at == said.at);
            if let Some(known) = known.filter(|_| field == Self::LET_IN) {
                said.value = join_let_in(&known.value, &said.value);
                if said.value != known.value {
                    self.0.insert(field, said);
                    news = true;
                }
                continue;
            }
            if self.0.get(&field).is_none_or(|known| *known < said) {
                self.0.insert(field, said);
                news = true;
            }
        }
        news
    }

    /// Splits the record into parts that peers accept, and that merge to the record.
    ///
    /// The largest fields come first, each on its own. The rest comes last, because a peer could
    /// mistake it for a collected record.
    pub(crate) fn into_parts(mut self) -> Vec<Self> {
        let mut parts = Vec::new();
        while !self.is_sound()
            && let Some((&largest, _)) = self.0.iter().max_by_key(|(_, said)| said.value.len())
        {
            parts.push(Self(self.0.remove_entry(&largest).into_iter().collect()));
        }
        parts.push(self);
        parts
    }

    /// Whether the record keeps to the limits of a message. The merge of two such records may not.
    pub(super) fn is_sound(&self) -> bool {
        let bytes: usize = self.0.values().map(|said| said.value.len()).sum();
        bytes <= Self::BYTES_MAX && self.0.keys().all(|field| *field < Self::FIELDS_MAX)
    }
}

/// Whether a record from a peer is valid.
pub(crate) fn is_sound((name, policy): &(String, Policy)) -> bool {
    Key::new(name, b"*").is_ok() && policy.is_sound()
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    fn policy() -> impl Strategy<Value = Policy> {
        let said = (0u64..3, vec(any::<u8>(), 0..2)).prop_map(|(at, value)| Said {
            at: Hlc::new(at, 0),
            value,
        });
        let field = prop_oneof![0u16..4, Just(Policy::LET_IN)];
        btree_map(field, said, 0..4).prop_map(Policy)
    }

    fn merged(policies: impl IntoIterator<Item = Policy>) -> Policy {
        policies
            .into_iter()
            .fold(Policy::default(), |mut all, one| {
                all.merge(one);
                all
            })
    }

    proptest! {
        #[test]
        fn records_merge_in_any_order_and_more_than_once(policies in vec(policy(), 0..5), first in 0usize..5) {
            let all = merged(policies.clone());
            let mut turned = policies.clone();
            turned.rotate_left(first.min(policies.len()));
            turned.reverse();
            turned.extend(policies);
            prop_assert_eq!(merged(turned), all.clone());
            prop_assert!(!all.clone().merge(all));
        }
    }

    #[test]
    fn what_is_said_last_counts_whatever_clocks_show() {
        let hour = Lifetime::try_from(3_600_000).unwrap();
        let ahead = Policy::default().with_lifetime(Hlc::new(9_000, 0), Some(hour));
        assert_eq!(ahead.lifetime(), Some(hour));
        let mut policy = ahead.clone();
        assert!(policy.merge(ahead.with_lifetime(Hlc::new(5, 0), None)));
        assert!(!policy.merge(ahead));
        assert_eq!(policy.lifetime(), None);
        assert!(policy.is_sound());
    }

    #[test]
    fn a_field_that_only_a_later_release_knows_is_kept() {
        let later = Policy([(20, Said::default())].into());
        let mut policy = Policy::strong();
        assert!(policy.merge(later.clone()));
        assert!(policy.is_strong() && policy.is_sound());
        assert!(!policy.merge(later));
        let unsound = Policy([(32, Said::default())].into());
        assert!(!unsound.is_sound());
    }
}
