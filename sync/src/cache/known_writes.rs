//! Finds out whether this node has certain writes of a key, of which only the beginning of the
//! position is known.
//!
//! The token of a session contains such short positions. An SQL view has to wait for these writes.

use meshwork_crdt::CausalContext;
use meshwork_dht::Position;

use crate::cache::Cache;
use crate::local_node::LocalNode;
use crate::records;
use crate::store::Space;

impl Cache {
    /// Whether this node's copy of a key includes these writes, or its partition knows that they
    /// were deleted. `short` is the first part of the key's position.
    pub(crate) fn has_writes(
        &mut self,
        short: u64,
        seen: &CausalContext,
        node: &mut LocalNode,
    ) -> bool {
        let first = first_position(short);
        let mut has = CausalContext::new();
        if let Some(position) = self.find_short(short, &first, node)
            && let Ok((object, _)) = self.shown(&position, node)
        {
            has.join(object.version());
        }
        has.join(
            &node
                .storage
                .forgotten_among(first.partition(), seen, &node.io),
        );
        has.has_writes_of(seen)
    }

    /// Returns the position of a key on this node, among the objects or the cached copies.
    fn find_short(&self, short: u64, first: &Position, node: &LocalNode) -> Option<Position> {
        let begin = short.to_be_bytes();
        let found = node.io.store().scan(Space::Objects, &begin, None, 1);
        let record = found.ok().and_then(|page| page.into_iter().next());
        let object = record.and_then(|(key, _)| records::parse_object_key(&key));
        let copy = || {
            let (position, _) = self.copies.resting.range(*first..).next()?;
            (position.short() == short).then_some(*position)
        };
        object.map(|(position, _)| position).or_else(copy)
    }
}

/// The first of all positions with this beginning.
fn first_position(short: u64) -> Position {
    let mut bytes = [0; Position::BYTES];
    for (byte, known) in bytes.iter_mut().zip(short.to_be_bytes()) {
        *byte = known;
    }
    Position::from_bytes(bytes)
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::Op;

    use super::*;
    use crate::tests::{TestNode, key};

    #[test]
    fn a_write_is_found_by_the_beginning_of_its_position() {
        let mut here = TestNode::new(1, 1..=1);
        here.merge("a/x", (2, 1), &Op::Put(b"1".to_vec()));
        here.outputs();
        let mut cache = Cache::open(&here.node).unwrap();
        let short = key("a/x").position().short();
        let version = here.object("a/x").version().clone();
        assert!(cache.has_writes(short, &version, &mut here.node));
        here.merge("a/x", (2, 2), &Op::Put(b"2".to_vec()));
        let later = here.object("a/x").version().clone();
        assert!(cache.has_writes(short, &later, &mut here.node));
        let elsewhere = key("a/y").position().short();
        assert!(!cache.has_writes(elsewhere, &later, &mut here.node));
    }
}
