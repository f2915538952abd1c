//! The list of members that an issuer had admitted before it lost the right to admit others.

use std::collections::BTreeSet;

use meshwork_membership::NodeId;

/// The first bytes of a member's id. It is infeasible to find a key whose id begins like that of
/// another member.
pub(crate) type ShortNodeId = [u8; 12];

/// Maximum number of members in one list. If there are more, the first ones count.
pub(crate) const LET_IN_MAX: usize = 1_200;

/// The first byte of a list. Without it, the member may admit others.
const CLOSED: u8 = 1;

pub(crate) fn short(node: &NodeId) -> ShortNodeId {
    let (short, _) = node
        .as_bytes()
        .split_first_chunk()
        .expect("an id is longer");
    *short
}

pub(crate) fn write(let_in: &BTreeSet<ShortNodeId>) -> Vec<u8> {
    let listed = let_in.iter().take(LET_IN_MAX).flatten();
    core::iter::once(CLOSED).chain(listed.copied()).collect()
}

/// Decodes a list if it has exactly the form that [`write`] produces.
pub(crate) fn read(said: &[u8]) -> Option<BTreeSet<ShortNodeId>> {
    let (chunks, _) = said.strip_prefix(&[CLOSED])?.as_chunks();
    let let_in: BTreeSet<ShortNodeId> = chunks.iter().copied().collect();
    (write(&let_in) == said).then_some(let_in)
}

/// Joins two lists for the same moment. A valid list replaces an invalid one, and of two invalid
/// lists the greater one wins.
pub(super) fn join_let_in(one: &[u8], other: &[u8]) -> Vec<u8> {
    match (read(one), read(other)) {
        (Some(one), Some(other)) => write(&(&one | &other)),
        (Some(_), None) => one.to_vec(),
        (None, Some(_)) => other.to_vec(),
        (None, None) => one.max(other).to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;

    use meshwork_crdt::Hlc;

    use super::*;
    use crate::message::policy::Policy;

    fn list() -> impl Strategy<Value = Vec<u8>> {
        prop_oneof![
            btree_set(any::<u8>(), 0..4).prop_map(|ids| {
                let ids = ids.iter().map(|id| [*id; 12]);
                write(&ids.collect())
            }),
            vec(0u8..3, 0..14),
        ]
    }

    proptest! {
        #[test]
        fn lists_join_in_any_order_and_lose_nobody(a in list(), b in list(), c in list()) {
            let join = join_let_in;
            prop_assert_eq!(join(&a, &b), join(&b, &a));
            prop_assert_eq!(join(&join(&a, &b), &c), join(&a, &join(&b, &c)));
            prop_assert_eq!(join(&a, &a), a.clone());
            if let (Some(one), Some(other)) = (read(&a), read(&b)) {
                let joined = read(&join(&a, &b)).unwrap();
                prop_assert!(joined.is_superset(&one) && joined.is_superset(&other));
            }
        }
    }

    #[test]
    fn a_full_list_stays_one() {
        let many: BTreeSet<ShortNodeId> = (0..2_000u32)
            .map(|n| {
                let mut id = [0; 12];
                id[..4].copy_from_slice(&n.to_be_bytes());
                id
            })
            .collect();
        let full = write(&many);
        assert_eq!(read(&full).unwrap().len(), LET_IN_MAX);
        assert_eq!(join_let_in(&full, &write(&[[0; 12]].into())), full);
        let policy = Policy::saying(Policy::LET_IN, Hlc::default(), full);
        assert!(policy.is_sound());
    }
}
