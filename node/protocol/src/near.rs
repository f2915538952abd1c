//! Computes the neighbours of each member in a large mesh. All nodes that know the same members get
//! the same result.

use core::cmp::Reverse;
use std::collections::BTreeSet;

use meshwork_base::splitmix::{STEP, mix};
use meshwork_membership::NodeId;

/// The neighbours of a member.
#[derive(Debug, Default)]
pub(super) struct Beside {
    pub(super) near: BTreeSet<NodeId>,
    /// Whether a side of a ring has no connected member within `reach`.
    pub(super) lacks: bool,
    /// The greatest number of members on one side that had to be tried to find a connected one.
    pub(super) deepest: usize,
}

/// Returns the members on both sides of `me` on each ring, up to the first connected one, and at
/// most `reach` of them.
pub(super) fn beside(
    me: NodeId,
    members: &BTreeSet<NodeId>,
    rings: u8,
    reach: usize,
    is_up: impl Fn(&NodeId) -> bool,
) -> Beside {
    let mut beside = Beside {
        deepest: 1,
        ..Beside::default()
    };
    for ring in 0..rings {
        let own = place_on(ring, me);
        let from_me = |id: &NodeId| place_on(ring, *id).wrapping_sub(own);
        let others = members.iter().filter(|member| **member != me);
        let places = Vec::from_iter(others.map(|id| (from_me(id), id)));
        let ahead = up_to_connected(&places, |place| place, &is_up);
        let behind = up_to_connected(&places, Reverse, &is_up);
        for side in [ahead, behind] {
            let first = side.iter().take(reach).position(&is_up);
            let depth = first.map_or(reach, |first| first + 1);
            beside.lacks |= first.is_none();
            beside.deepest = beside.deepest.max(depth);
            beside.near.extend(side.into_iter().take(depth));
        }
    }
    beside
}

/// Returns a list that begins with the members on one side of a ring, up to the first connected one.
///
/// It skips the members beyond a connected one, so that only a few have to be sorted.
fn up_to_connected<'a, Order: Ord>(
    places: &[(u64, &'a NodeId)],
    order: impl Fn((u64, &'a NodeId)) -> Order,
    is_up: impl Fn(&NodeId) -> bool,
) -> Vec<NodeId> {
    let mut side = Vec::new();
    let mut connected = None;
    for &(place, id) in places {
        if connected.is_none_or(|connected| order((place, id)) < order(connected)) {
            side.push((place, id));
            if is_up(id) {
                connected = Some((place, id));
            }
        }
    }

    side.sort_unstable_by_key(|place| order(*place));
    side.into_iter().map(|(_, id)| *id).collect()
}

/// Returns the position of a member on a ring. It differs from ring to ring.
fn place_on(ring: u8, id: NodeId) -> u64 {
    let (words, _) = id.as_bytes().as_chunks();
    words.iter().fold(u64::from(ring), |mixed, word| {
        mix((mixed ^ u64::from_be_bytes(*word)).wrapping_add(STEP))
    })
}

/// Returns the relays of a member that cannot be reached directly. The member stays connected with
/// them, and other nodes connect to them in order to reach it.
pub(super) fn relays_of(member: NodeId, among: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    nearest(member, among, RELAYS).into_iter().collect()
}

/// Returns the administrators with which a member stays connected. Limited members cannot pass
/// rights on, so the administrators form rings of their own, and each limited member joins some.
pub(super) fn administrators_beside(
    me: NodeId,
    [members, limited, steady]: [&BTreeSet<NodeId>; 3],
    may_answer: impl Fn(&NodeId) -> bool,
) -> BTreeSet<NodeId> {
    let all = members - limited;
    if !limited.contains(&me) {
        return beside(me, &all, ADMINISTRATOR_RINGS, all.len(), may_answer).near;
    }
    let steady = &all & steady;
    relays_of(me, if steady.is_empty() { &all } else { &steady })
}

const ADMINISTRATOR_RINGS: u8 = 2;

/// Returns the `count` members with the ids nearest to the id of `member`, the nearest first.
fn nearest(member: NodeId, among: &BTreeSet<NodeId>, count: usize) -> Vec<NodeId> {
    let others = among.iter().filter(|other| **other != member);
    let mut others: Vec<([u8; NodeId::BYTES], NodeId)> = others
        .map(|other| (other.distance(&member), *other))
        .collect();
    if count < others.len() {
        others.select_nth_unstable(count);
        others.truncate(count);
    }
    others.sort_unstable();
    others.into_iter().map(|(_, other)| other).collect()
}

/// Returns the hosts of a member on battery: the members with the nearest ids, up to the second
/// connected one. After the first, at most `reach` members are tried.
pub(super) fn hosts_of(
    member: NodeId,
    among: &BTreeSet<NodeId>,
    reach: usize,
    is_up: impl Fn(&NodeId) -> bool,
) -> Beside {
    let nearest = nearest(member, among, HOSTS - 1 + reach);
    let connected = nearest.iter().enumerate().filter(|(_, id)| is_up(id));
    let last = connected.map(|(place, _)| place + 1).nth(HOSTS - 1);
    let depth = last.unwrap_or(nearest.len());
    Beside {
        lacks: last.is_none() && nearest.len() == HOSTS - 1 + reach,
        deepest: (depth + 1).saturating_sub(HOSTS).max(1),
        near: nearest.into_iter().take(depth).collect(),
    }
}

/// Number of hosts of a node on battery. One of them may fail.
const HOSTS: usize = 2;

/// Number of relays of a member. Two of them may fail.
pub(super) const RELAYS: usize = 3;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn members(count: u64) -> BTreeSet<NodeId> {
        let id = |n: u64| NodeId::from_bytes(*blake3::hash(&n.to_be_bytes()).as_bytes());
        (0..count).map(id).collect()
    }

    fn reached(graph: &BTreeMap<NodeId, BTreeSet<NodeId>>) -> usize {
        let first = *graph.keys().next().unwrap();
        let (mut seen, mut next) = (BTreeSet::from([first]), vec![first]);
        while let Some(at) = next.pop() {
            let on = graph[&at].iter().filter(|id| graph.contains_key(id));
            next.extend(on.copied().filter(|id| seen.insert(*id)));
        }
        seen.len()
    }

    #[test]
    fn a_few_links_each_hold_a_thousand_together_also_when_every_third_is_gone_at_once() {
        let all = members(1_000);
        let near = |me: NodeId| beside(me, &all, 4, 1, |_| true).near;
        let mut graph: BTreeMap<NodeId, BTreeSet<NodeId>> =
            all.iter().map(|me| (*me, near(*me))).collect();
        for (me, near) in &graph {
            assert!((4..=8).contains(&near.len()));
            assert!(
                near.iter().all(|other| graph[other].contains(me)),
                "both know it"
            );
        }
        assert_eq!(reached(&graph), 1_000);
        let mut number = 0;
        graph.retain(|_, _| {
            number += 1;
            number % 3 != 0
        });
        assert_eq!(reached(&graph), graph.len());
    }

    #[test]
    fn the_hosts_of_a_member_are_the_same_for_all_and_who_does_not_answer_is_passed_over() {
        let all = members(20);
        let me = *all.first().unwrap();
        let hosts = hosts_of(me, &all, 1, |_| true);
        assert!(hosts.near.len() == 2 && !hosts.lacks && !hosts.near.contains(&me));
        assert!(hosts.near.is_subset(&relays_of(me, &all)));
        let up = |id: &NodeId| !hosts.near.contains(id);
        assert!(hosts_of(me, &all, 1, up).lacks);
        let further = hosts_of(me, &all, 4, up);
        assert_eq!(
            (further.near.len(), further.deepest, further.lacks),
            (4, 3, false)
        );
        let pair: BTreeSet<NodeId> = all.iter().take(2).copied().collect();
        let other = hosts_of(me, &pair, 1, |_| false);
        assert!(
            other.near.len() == 1 && !other.lacks,
            "there is nobody else"
        );
    }

    #[test]
    fn the_neighbours_are_those_of_the_sorted_ring() {
        let all = members(200);
        let me = *all.first().unwrap();
        let mut ring = Vec::from_iter(all.iter().copied().skip(1));
        ring.sort_by_key(|id| place_on(0, *id).wrapping_sub(place_on(0, me)));

        for (reach, up_below) in [(1, 255), (3, 100), (4, 10), (200, 10), (200, 0), (7, 0)] {
            let is_up = |id: &NodeId| id.as_bytes()[9] < up_below;
            let mut expected = BTreeSet::new();
            for side in [ring.clone(), ring.iter().rev().copied().collect()] {
                let tried = side.split_inclusive(is_up).next().unwrap();
                expected.extend(tried.iter().copied().take(reach));
            }
            assert_eq!(beside(me, &all, 1, reach, is_up).near, expected);
        }
    }

    #[test]
    fn who_does_not_answer_is_passed_over() {
        let all = members(100);
        let me = *all.first().unwrap();
        let direct = beside(me, &all, 1, 1, |_| true);
        let up = |id: &NodeId| !direct.near.contains(id);
        let short = beside(me, &all, 1, 1, up);
        assert!(short.lacks && short.near == direct.near);
        let longer = beside(me, &all, 1, 4, up);
        assert!(!longer.lacks && longer.deepest == 2 && longer.near.len() == 4);
    }
}
