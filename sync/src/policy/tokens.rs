//! Tokens for applications, with their rights.
//!
//! All nodes know them.
//!
//! A token has a record like a namespace, with a name that is reserved for the mesh, and it is
//! distributed in the same way. The record contains only a hash of the token, with which the node
//! compares the token that an application presents. A revoked token remains revoked, because the
//! revocation is the latest change of its record, and no further change follows.

use core::fmt;

use meshwork_crdt::Hlc;
use serde::{Deserialize, Serialize};

use crate::key::{Key, Prefix};
use crate::message::policy::Policy;
use crate::policy::token_ends::TokenEnd;

/// A right that a token grants, and the keys to which it applies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The right.
    pub right: Right,
    /// The keys to which the right applies. `None` stands for all keys.
    pub within: Option<Prefix>,
}

/// A right that can be granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "u8", into = "u8")]
#[non_exhaustive]
pub enum Right {
    /// Read and list keys, and watch their changes.
    Read,
    /// The same, and also write and delete keys.
    Write,
    /// Create tickets for new members.
    Invite,
    /// Everything.
    Admin,
    /// A right that a later release has introduced. It allows nothing on this node.
    Other(u8),
    /// Append to logs and add files, without reading them. Only leaves can use this right.
    Append,
    /// Replicate keys into another mesh. A token with this right can do nothing else.
    Link,
    /// Know only a part of the member list: the replicas, the voters, and the members that share keys
    /// with this one. It applies only to a limited member, and allows no access to keys.
    PartialList,
}

/// The prefix of a new grant has a `*`, which would match only itself. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{prefix} has a *, but grants have no wildcards: name the beginning of the keys, such as {}",
    before_star(.prefix)
)]
#[non_exhaustive]
pub struct WildcardGrant {
    /// The prefix of the grant.
    pub prefix: Prefix,
}

/// Checks grants before they are given. Stored grants keep their literal meaning.
///
/// # Errors
/// [`WildcardGrant`] for the first prefix with a `*`.
pub fn refuse_wildcards(grants: &[Grant]) -> Result<(), WildcardGrant> {
    let mut prefixes = grants.iter().flat_map(|it| &it.within);
    let found = prefixes.find(|it| it.name.contains(&b'*')).cloned();
    found.map_or(Ok(()), |prefix| Err(WildcardGrant { prefix }))
}

fn before_star(prefix: &Prefix) -> Prefix {
    let name = prefix.name.iter().copied().take_while(|it| *it != b'*');
    Prefix {
        namespace: prefix.namespace.clone(),
        name: name.collect(),
    }
}

/// The record of a token, which all nodes know.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// The name of the token, which tells users its purpose.
    pub name: String,
    /// The BLAKE3 hash of the token.
    pub hash: [u8; 32],
    /// The time of creation, in milliseconds since 1970.
    pub created_ms: u64,
    /// The time of expiry, in milliseconds since 1970. `None` if the token does not expire.
    pub expires_ms: Option<u64>,
    /// The rights of the token.
    pub grants: Vec<Grant>,
}

impl From<u8> for Right {
    fn from(number: u8) -> Self {
        match number {
            1 => Self::Read,
            2 => Self::Write,
            3 => Self::Invite,
            4 => Self::Admin,
            5 => Self::Append,
            6 => Self::Link,
            7 => Self::PartialList,
            other => Self::Other(other),
        }
    }
}

impl From<Right> for u8 {
    fn from(right: Right) -> Self {
        match right {
            Right::Read => 1,
            Right::Write => 2,
            Right::Invite => 3,
            Right::Admin => 4,
            Right::Append => 5,
            Right::Link => 6,
            Right::PartialList => 7,
            Right::Other(number) => number,
        }
    }
}

impl Grant {
    /// Gives a limited member a [partial member list](Right::PartialList). Add it to its other grants.
    pub const PARTIAL_LIST: Self = Self {
        right: Right::PartialList,
        within: None,
    };

    /// Whether the grant includes a right to these keys.
    ///
    /// `None` stands for all keys, or for a right that does not concern keys. Only
    /// [`Right::Admin`] extends to the tokens of links, and to changes of revocations, tickets and
    /// the acceptors of claims.
    #[must_use]
    pub fn allows(&self, right: Right, keys: Option<&Prefix>) -> bool {
        self.decide(right, keys.map(|it| (&*it.namespace, &*it.name)))
    }

    /// Whether the grant includes a right to one key.
    pub(super) fn allows_key(&self, right: Right, key: &Key) -> bool {
        self.decide(right, Some((key.namespace(), key.name())))
    }

    /// Decides for tokens, users, leaves and members alike. `keys` are a namespace and the
    /// beginning of names.
    fn decide(&self, right: Right, keys: Option<(&str, &[u8])>) -> bool {
        let within = self.within.as_ref();
        let is_open = match keys {
            Some(("meshwork.links", _)) => false,
            Some(("meshwork.claims", _)) => right == Right::Read,
            // The right to write all keys does not extend to revocations and tickets. A gateway has
            // a grant for the records of its own leaves, and one for their settled writes.
            Some(("meshwork.fleet", _)) if right != Right::Read => within
                .is_some_and(|it| it.name.starts_with(b"site/") || it.name == SETTLED.as_bytes()),
            Some(_) | None => true,
        };
        let covers = |it: &Prefix| {
            keys.is_some_and(|(namespace, name)| {
                // Each writer of a long queue moves jobs into its packs and back.
                if (&*it.namespace, namespace) == ("queues", "meshwork.packs") {
                    return self.right == Right::Write
                        && !it.name.contains(&b'/')
                        && name.starts_with(&it.name);
                }
                it.namespace == namespace && name.starts_with(&it.name)
            })
        };
        (is_open || self.right == Right::Admin) && self.means(right) && within.is_none_or(covers)
    }

    /// Whether the grant includes a right to any key under a prefix.
    pub(crate) fn touches(&self, keys: &Prefix) -> bool {
        let overlaps = |within: &Prefix| within.contains(keys) || keys.contains(within);
        self.means(Right::Read) && self.within.as_ref().is_none_or(overlaps)
    }

    /// Whether the grant includes a right, for any keys.
    pub(super) fn means(&self, right: Right) -> bool {
        match self.right {
            Right::Admin => true,
            Right::Write => matches!(right, Right::Read | Right::Write | Right::Append),
            Right::Read | Right::Invite | Right::Append | Right::Link => right == self.right,
            Right::PartialList | Right::Other(_) => false,
        }
    }
}

/// Writes a grant as in `write notes/`.
impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.right {
            Right::Read => "read",
            Right::Write => "write",
            Right::Append => "append to",
            Right::Link => "link",
            Right::PartialList => return f.write_str("know a partial member list"),
            Right::Invite => return f.write_str("invite"),
            Right::Admin => return f.write_str("do everything"),
            Right::Other(_) => return f.write_str("use a right of a later release"),
        };
        match &self.within {
            Some(prefix) => write!(f, "{verb} {prefix}"),
            None => write!(f, "{verb} everything"),
        }
    }
}

impl TokenRecord {
    /// Maximum length of a name, in bytes.
    pub const NAME_BYTES_MAX: usize = 64;
    /// Maximum number of grants of a token.
    pub const GRANTS_MAX: usize = 32;

    /// Whether the token includes a right, see [`Grant::allows`].
    #[must_use]
    pub fn allows(&self, right: Right, keys: Option<&Prefix>) -> bool {
        self.grants.iter().any(|grant| grant.allows(right, keys))
    }

    pub(super) fn is_sound(&self) -> bool {
        (1..=Self::NAME_BYTES_MAX).contains(&self.name.len()) && are_sound(&self.grants)
    }
}

/// Whether grants keep to the limits.
pub(super) fn are_sound(grants: &[Grant]) -> bool {
    let bytes = grants.iter().flat_map(|grant| &grant.within);
    let bytes: usize = bytes.map(|prefix| prefix.name.len()).sum();
    grants.len() <= TokenRecord::GRANTS_MAX && bytes <= PREFIX_BYTES_MAX
}

/// The beginning of the names of the registers with the settled writes of leaves.
pub const SETTLED: &str = "settled/";

/// The prefix of the names of tokens' records.
pub(super) const TOKEN_RECORD: &str = "meshwork.token.";

/// Whether a record with this name belongs to a token.
pub(super) fn is_token(record: &str) -> bool {
    record.starts_with(TOKEN_RECORD)
}

/// Maximum total size of the prefixes of a token, in bytes.
pub(super) const PREFIX_BYTES_MAX: usize = 2 * Key::NAME_BYTES_MAX;

/// Time after which the record of an expired token is removed. By then, the token has expired on
/// all clocks.
pub(super) const FORGOTTEN_AFTER_MS: u64 = 30 * 24 * 3_600 * 1_000;

impl Policy {
    /// The record of a token. If the token was revoked, this is the time at which it would have
    /// expired.
    pub(super) const TOKEN: u16 = 3;

    pub(super) fn of_token(now: Hlc, record: &TokenRecord) -> Self {
        Self::saying(Self::TOKEN, now, crate::records::encode(record))
    }

    pub(super) fn token(&self) -> Option<TokenRecord> {
        crate::records::decode(self.said(Self::TOKEN)?).ok()
    }

    pub(super) fn revoked(&self, now: Hlc) -> Self {
        let ends_ms = self.token().and_then(|token| token.expires_ms);
        let value = ends_ms.unwrap_or(u64::MAX).to_be_bytes().to_vec();
        self.with(Self::TOKEN, now, value)
    }

    /// The expiry of a token, even if it was revoked. `None` for another record.
    pub(super) fn token_end(&self) -> Option<TokenEnd> {
        let revoked = self.said(Self::TOKEN)?.try_into().ok();
        if let Some(ends_ms) = revoked.map(u64::from_be_bytes) {
            return Some(TokenEnd {
                at_ms: ends_ms,
                name: None,
            });
        }
        let token = self.token()?;
        Some(TokenEnd {
            at_ms: token.expires_ms.unwrap_or(u64::MAX),
            name: Some(token.name),
        })
    }

    /// Whether the record belongs to a token that expired long ago.
    pub(super) fn is_over(&self, wall_ms: u64) -> bool {
        let end = self.token_end();
        end.is_some_and(|end| end.at_ms.saturating_add(FORGOTTEN_AFTER_MS) < wall_ms)
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    tokens,
    crate::records::RECORD_VERSION,
    [Policy, TokenRecord]
);

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(right: Right, within: Option<&str>) -> Grant {
        let within = within.map(|text| Prefix::parse(text).unwrap());
        Grant { right, within }
    }

    #[test]
    fn a_grant_reaches_as_far_as_it_says() {
        let notes = |text| Some(Prefix::parse(text).unwrap());
        let write = grant(Right::Write, Some("notes/a"));
        for (right, keys, allowed) in [
            (Right::Write, notes("notes/a"), true),
            (Right::Read, notes("notes/abc"), true),
            (Right::Read, notes("notes/b"), false),
            (Right::Read, notes("notes/"), false),
            (Right::Read, notes("other/a"), false),
            (Right::Read, None, false),
            (Right::Invite, None, false),
            (Right::Admin, notes("notes/a"), false),
        ] {
            assert_eq!(write.allows(right, keys.as_ref()), allowed, "{right:?}");
        }
        assert!(grant(Right::Admin, None).allows(Right::Invite, None));
        assert!(!grant(Right::Read, None).allows(Right::Write, notes("a/b").as_ref()));
        assert!(!grant(Right::Other(9), None).allows(Right::Other(9), None));
        assert_eq!(write.to_string(), "write notes/a");
        for own in ["meshwork.links/", "meshwork.fleet/", "meshwork.claims/"].map(notes) {
            assert!(!grant(Right::Write, None).allows(Right::Write, own.as_ref()));
            assert!(grant(Right::Admin, None).allows(Right::Write, own.as_ref()));
        }
    }

    #[test]
    fn what_a_later_release_allows_is_kept_and_allows_nothing() {
        let record = TokenRecord {
            name: "todo".into(),
            hash: [1; 32],
            created_ms: 1,
            expires_ms: Some(2),
            grants: vec![grant(Right::Other(9), None)],
        };
        let policy = Policy::of_token(Hlc::new(5, 0), &record);
        assert_eq!(policy.token(), Some(record));
        let revoked = policy.revoked(Hlc::default());
        assert_eq!(revoked.token(), None);
        for policy in [policy, revoked] {
            assert!(!policy.is_over(2 + FORGOTTEN_AFTER_MS));
            assert!(policy.is_over(3 + FORGOTTEN_AFTER_MS));
        }
        assert!(!Policy::strong().is_over(u64::MAX));
    }
}
