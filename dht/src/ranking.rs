//! Placement of single items, without a table of all partitions.

use core::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use meshwork_membership::NodeId;

use crate::distance::distance;
use crate::{Seat, View};

impl View {
    /// Returns all nodes of weight above 0 in the order in which they should hold an item with this
    /// hash.
    ///
    /// The first nodes of the list have the properties of a replica set in a
    /// [`Placement`](crate::Placement): they lie in as many zones as possible, nodes are selected in
    /// proportion to their weights, and a change of one node moves only the items that it gains or
    /// loses. The order of a partition in a placement is another one.
    ///
    /// This takes `O(n log n)` time for each item, about 100 ns for each node, and no memory
    /// afterwards. For many small items, a placement is faster.
    #[must_use]
    pub fn ranked(&self, item: &[u8; 32]) -> Vec<NodeId> {
        self.ranking(item).collect()
    }

    /// Returns the nodes in the order of [`View::ranked`], for a caller that needs only the first.
    ///
    /// This takes one hash for each node, and `O(log n)` time for each node that is returned.
    pub fn ranking(&self, item: &[u8; 32]) -> impl Iterator<Item = NodeId> + use<> {
        rank(item, &Vec::from_iter(&self.nodes))
    }

    /// Returns some nodes in the order that they have in [`View::ranked`].
    ///
    /// If they lie in one zone, the time does not depend on the other nodes. Otherwise, all nodes of
    /// their zones are hashed, because the rank within a zone counts first.
    #[must_use]
    pub fn ranked_among(&self, item: &[u8; 32], among: &BTreeSet<NodeId>) -> Vec<NodeId> {
        let seats = among.iter().filter_map(|it| self.nodes.get_key_value(it));
        let mut rivals = Vec::from_iter(seats.filter(|(_, seat)| seat.weight > 0));
        let count = rivals.len();

        let zones = BTreeSet::from_iter(rivals.iter().map(|(_, seat)| zone_of(seat)));
        if zones.len() > 1 {
            let all = self.nodes.iter();
            rivals = Vec::from_iter(all.filter(|(_, seat)| zones.contains(&zone_of(seat))));
        }

        let ranked = rank(item, &rivals).filter(|node| among.contains(node));
        ranked.take(count).collect()
    }
}

/// Ranks nodes in rounds. Each round has the closest remaining node of each zone, closest first.
fn rank(item: &[u8; 32], seats: &[(&NodeId, &Seat)]) -> impl Iterator<Item = NodeId> + use<> {
    let mut zones: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (node, seat) in seats.iter().filter(|(_, seat)| seat.weight > 0) {
        let entry = Reverse((distance_to(item, node, seat), **node));
        zones.entry(zone_of(seat)).or_default().push(entry);
    }

    let mut zones = Vec::from_iter(zones.into_values().map(BinaryHeap::from));
    let rounds = core::iter::from_fn(move || {
        let mut round = Vec::from_iter(zones.iter_mut().filter_map(|zone| Some(zone.pop()?.0)));
        zones.retain(|zone| !zone.is_empty());
        round.sort_unstable();
        (!round.is_empty()).then_some(round)
    });
    rounds.flatten().map(|(_, node)| node)
}

fn distance_to(item: &[u8; 32], node: &NodeId, seat: &Seat) -> u64 {
    let hash = blake3::keyed_hash(item, node.as_bytes());
    let [a, b, c, d, e, f, g, h, ..] = *hash.as_bytes();
    let token = u64::from_le_bytes([a, b, c, d, e, f, g, h]);
    distance(token, f64::from(seat.weight))
}

/// Returns the zone of a seat, unless it is the default. `memcmp` is slow for empty texts on some
/// processors, because their pointers are dangling.
fn zone_of(seat: &Seat) -> Option<&str> {
    Some(seat.zone.as_str()).filter(|zone| !zone.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(number: u8) -> NodeId {
        NodeId::from_bytes([number; 32])
    }

    fn view(seats: &[(u8, &str, u16)]) -> View {
        let seats = seats.iter();
        let nodes = seats.map(|(number, zone, weight)| (node(*number), Seat::new(*zone, *weight)));
        View {
            nodes: nodes.collect(),
        }
    }

    fn items() -> impl Iterator<Item = [u8; 32]> {
        (0..2_000_u64).map(|number| *blake3::hash(&number.to_le_bytes()).as_bytes())
    }

    #[test]
    fn nodes_hold_items_in_proportion_to_their_weights() {
        let view = view(&[(1, "", 1), (2, "", 1), (3, "", 4), (4, "", 0)]);
        let mut held = [0; 5];
        for item in items() {
            let ranked = view.ranked(&item);
            assert_eq!(ranked.len(), 3);
            held[usize::from(ranked[0].as_bytes()[0])] += 1;
        }
        assert!((1_230..1_430).contains(&held[3]), "{held:?}");
        assert!(held[1].min(held[2]) > 270 && held[4] == 0, "{held:?}");
    }

    #[test]
    fn all_nodes_and_any_subset_are_ordered_by_rank_in_the_zone_and_then_by_distance() {
        let zone = |number: u8| ["", "a", "a", "b", ""][usize::from(number % 5)];
        let seats = Vec::from_iter((0..30).map(|it| (it, zone(it), u16::from(it % 7))));
        let view = view(&seats);

        for item in items().take(100) {
            let place = |node: &NodeId| (distance_to(&item, node, &view.nodes[node]), *node);
            let seated = view.nodes.iter().filter(|(_, seat)| seat.weight > 0);
            let mut sorted = Vec::from_iter(seated.clone().map(|(node, _)| *node));
            sorted.sort_by_cached_key(|node| {
                let rivals = seated
                    .clone()
                    .filter(|it| it.1.zone == view.nodes[node].zone);
                let closer = rivals.filter(|(rival, _)| place(rival) < place(node));
                (closer.count(), place(node))
            });
            assert_eq!(view.ranked(&item), sorted);

            for numbers in [&[][..], &[1, 2, 6], &[1, 3, 7, 8], &[4, 5, 12, 13, 99]] {
                let among = BTreeSet::from_iter(numbers.iter().copied().map(node));
                let expected = sorted.iter().copied().filter(|it| among.contains(it));
                assert_eq!(view.ranked_among(&item, &among), Vec::from_iter(expected));
            }
        }
    }

    #[test]
    fn the_first_nodes_lie_in_different_zones() {
        let view = view(&[(1, "a", 9), (2, "a", 9), (3, "b", 1), (4, "c", 1)]);
        for item in items() {
            let ranked = view.ranked(&item);
            let zones = ranked[..3].iter().map(|node| &*view.nodes[node].zone);
            assert_eq!(zones.collect::<BTreeSet<_>>().len(), 3);
        }
    }

    #[test]
    fn a_node_that_joins_moves_only_the_items_that_it_gains() {
        let seats = [(1, "a", 3), (2, "a", 5), (3, "b", 2), (4, "b", 9)];
        let (before, after) = (view(&seats[..3]), view(&seats));
        for item in items() {
            let mut ranked = after.ranked(&item);
            let held = ranked[..2].contains(&node(4));
            ranked.retain(|other| *other != node(4));
            let same = ranked[..2] == before.ranked(&item)[..2];
            assert!(held || same);
        }
    }
}
