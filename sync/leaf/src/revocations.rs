//! The members that a leaf refuses although their certificates are valid.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::identity::derive;
use crate::message::encode;

/// The beginnings of the ids of members.
type ShortIds = BTreeSet<[u8; 12]>;

/// The order of the fields is the format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocations {
    pub removed: ShortIds,
    /// The keys that may not admit members, such as those of limited members. This can be lifted.
    pub closed: ShortIds,
    /// The members that such a key had admitted in time.
    pub vouched: ShortIds,
}

/// Three lists of this length fit into a message.
const IDS_MAX: usize = 50_000;

impl Revocations {
    pub fn new(lists: [ShortIds; 3]) -> Self {
        let [removed, closed, vouched] = lists.map(|it| it.into_iter().take(IDS_MAX).collect());
        Self {
            removed,
            closed,
            vouched,
        }
    }

    pub fn digest(&self) -> [u8; 8] {
        derive("meshwork 2026 revocations", &[&encode(self)])
    }

    /// Takes over the lists of a member. A member that is behind cannot undo a removal.
    pub fn learn(&mut self, mut told: Self) {
        for (own, told) in [
            (&self.removed, &mut told.removed),
            (&self.vouched, &mut told.vouched),
        ] {
            told.extend(own.iter().take(IDS_MAX.saturating_sub(told.len())));
        }
        *self = told;
    }

    pub fn is_removed(&self, member: &[u8; 32]) -> bool {
        contains(&self.removed, member)
    }

    /// Whether a key has lost the rights of an administrator.
    pub fn bars(&self, key: &[u8; 32]) -> bool {
        self.is_removed(key) || contains(&self.closed, key)
    }

    /// Whether the certificate of an issuer for a member counts.
    pub fn accepts(&self, issuer: &[u8; 32], member: &[u8; 32]) -> bool {
        !self.bars(issuer) || contains(&self.vouched, member)
    }
}

fn contains(ids: &ShortIds, id: &[u8; 32]) -> bool {
    id.first_chunk().is_some_and(|it| ids.contains(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_lasts_and_voids_later_certificates_and_a_limit_can_be_lifted() {
        let mut known = Revocations::new([1, 2, 3].map(|it| [[it; 12]].into()));
        assert!(known.bars(&[2; 32]));
        known.learn(Revocations::default());
        assert!(known.bars(&[1; 32]) && !known.bars(&[2; 32]));
        assert!(known.accepts(&[1; 32], &[3; 32]) && !known.accepts(&[1; 32], &[4; 32]));
    }
}
