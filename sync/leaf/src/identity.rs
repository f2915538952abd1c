//! The id of a leaf, and the rights and replica ids that follow from it.

use core::fmt;
use core::str::FromStr;

use data_encoding::BASE32_NOPAD;
use meshwork_crdt::ReplicaId;
use meshwork_crdt::internals::replica_ids;
use meshwork_sync::{EntryId, Grant, Key, Prefix, Right};
use serde::{Deserialize, Serialize};

/// The text in the grants of a ticket that stands for the id of each leaf.
pub const ID_PLACEHOLDER: &str = "{id}";

/// The id of a leaf: a hash of its public key, displayed as 24 letters and digits.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LeafId([u8; 15]);

/// The text is not a [`LeafId`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the id of a leaf has 24 letters and digits: copy it from `meshwork leaves`")]
#[non_exhaustive]
pub struct ParseLeafId;

/// The secret key of a leaf, and its id.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct LeafIdentity {
    pub secret: [u8; 32],
    pub id: LeafId,
}

impl LeafId {
    #[doc(hidden)]
    pub fn of(public_key: &[u8; 32]) -> Self {
        Self(derive("meshwork 2026 leaf id", &[public_key]))
    }

    /// Returns the id of a leaf that shows its secret together with a token, as browsers do.
    #[doc(hidden)]
    pub fn of_secret(secret: &[u8; 32]) -> Self {
        Self(derive("meshwork 2026 browser id", &[secret]))
    }

    /// Returns the replica id of a writer.
    #[doc(hidden)]
    pub fn replica(self, writer: u64) -> ReplicaId {
        replica_ids::of_leaf(&self.0, writer)
    }
}

/// Replaces the placeholder in the prefix of a grant.
pub fn expand(prefix: &Prefix, id: impl fmt::Display) -> Prefix {
    let name = match str::from_utf8(&prefix.name) {
        Ok(name) => name.replace(ID_PLACEHOLDER, &id.to_string()).into(),
        Err(_) => prefix.name.clone(),
    };
    Prefix {
        namespace: prefix.namespace.clone(),
        name,
    }
}

/// Returns the prefixes that a leaf with these grants replicates.
pub fn prefixes_of(grants: &[Grant], id: LeafId) -> Vec<Prefix> {
    grants
        .iter()
        .filter(|grant| grant.right != Right::Append)
        .flat_map(|grant| &grant.within)
        .map(|it| expand(it, id))
        .collect()
}

pub fn may_write(grants: &[Grant], id: LeafId, key: &Key) -> bool {
    leaf_may(grants, id, Right::Write, &key.into())
}

pub fn may_append(grants: &[Grant], id: LeafId, stream: &Key) -> bool {
    leaf_may(grants, id, Right::Append, &EntryId::prefix_of(stream))
}

/// Whether a leaf may upload a file. With only the right to append, it may add a file, but not replace
/// one, and not take a name that belongs to a log.
pub fn may_upload(grants: &[Grant], id: LeafId, key: &Key) -> bool {
    let separator = EntryId::SEPARATOR.as_bytes();
    let is_of_log = key.name().windows(2).any(|it| it == separator);
    let may_add = !is_of_log && leaf_may(grants, id, Right::Append, &key.into());

    may_add || may_write(grants, id, key)
}

/// A leaf has the rights of a token with its expanded grants, and no grant for all keys.
fn leaf_may(grants: &[Grant], id: LeafId, wanted: Right, keys: &Prefix) -> bool {
    grants.iter().any(|grant| {
        let within = grant.within.as_ref().map(|it| expand(it, id));
        let right = grant.right;
        within.is_some() && Grant { right, within }.allows(wanted, Some(keys))
    })
}

/// Hashes parts of fixed lengths.
pub(crate) fn derive<const N: usize>(purpose: &str, parts: &[&[u8]]) -> [u8; N] {
    let mut bytes = [0; N];
    let mut hasher = blake3::Hasher::new_derive_key(purpose);
    hasher
        .update(&parts.concat())
        .finalize_xof()
        .fill(&mut bytes);
    bytes
}

impl fmt::Display for LeafId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&BASE32_NOPAD.encode(&self.0).to_ascii_lowercase())
    }
}

impl fmt::Debug for LeafId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LeafId({self})")
    }
}

impl fmt::Debug for LeafIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.id.fmt(f)
    }
}

impl FromStr for LeafId {
    type Err = ParseLeafId;

    fn from_str(text: &str) -> Result<Self, ParseLeafId> {
        let bytes = BASE32_NOPAD
            .decode(text.to_ascii_uppercase().as_bytes())
            .ok();
        bytes
            .and_then(|it| it.try_into().ok())
            .map(Self)
            .ok_or(ParseLeafId)
    }
}
