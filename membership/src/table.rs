//! The member list with its indexes.

use core::time::Duration;

use std::collections::{BTreeMap, BTreeSet};

use crate::{Coordinate, Member, MemberRole, Meta, NodeId, Purpose, State, Time};

/// The information about one other member. Parts that few members need are allocated separately,
/// because there may be thousands of members.
#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) member: Member,
    /// The [`crate::Meta::hash`] of the member's metadata.
    pub(crate) described: u32,
    /// The last incarnation at which the member is known to have had these metadata. An accusation
    /// can raise the incarnation of a record, but contains no metadata.
    pub(crate) described_at: u64,
    /// When a suspect becomes `Down`, or when a member that is gone is dropped.
    pub(crate) deadline: Option<Time>,
    /// Whether an operator has removed the member. It then never returns, and is dropped last.
    pub(crate) removed: bool,
    case: Option<Box<Case>>,
    dealings: Option<Box<Dealings>>,
}

impl Record {
    /// Returns the claims of others against the member at this incarnation.
    pub(crate) fn case(&self) -> Option<&Case> {
        self.case.as_deref()
    }

    pub(crate) fn case_mut(&mut self) -> &mut Case {
        self.case.get_or_insert_default()
    }

    /// Returns the record of the contacts between the member and this node.
    pub(crate) fn dealings(&self) -> Option<&Dealings> {
        self.dealings.as_deref()
    }

    pub(crate) fn dealings_mut(&mut self) -> &mut Dealings {
        self.dealings.get_or_insert_default()
    }

    /// Returns the incarnation that is sent or stored together with the metadata. For a member that
    /// is down, it is [`Record::described_at`], so that outdated metadata never replace newer ones.
    pub(crate) fn incarnation_with_meta(&self) -> u64 {
        match self.member.state {
            State::Down => self.described_at,
            State::Alive | State::Suspect | State::Left => self.member.incarnation,
        }
    }

    /// Sets [`Record::described_at`] of a member that is down. Its incarnation never sinks, because
    /// a late `Alive` claim would otherwise revive it.
    pub(crate) fn describe_dead(&mut self, incarnation: u64) {
        self.described_at = incarnation;
        // No index contains the incarnation, because the member is not live.
        self.member.incarnation = self.member.incarnation.max(incarnation);
    }

    pub(crate) fn was_heard(&self) -> bool {
        self.dealings().is_some_and(|with| with.heard.is_some())
    }
}

/// The claims of others about a member at its current incarnation and in its current state.
#[derive(Debug, Default)]
pub(crate) struct Case {
    /// The start of the time that the member has to refute.
    pub(crate) counts_from: Time,
    /// The tags of the accusers.
    pub(crate) accusers: Vec<u32>,
    /// Peers that report the member as `Down`.
    pub(crate) down_by: Witnesses,
    /// Peers that report the member as `Left`.
    pub(crate) left_by: Witnesses,
    /// Peers that report the removal of the member.
    pub(crate) removed_by: Witnesses,
    /// Peers that report a removed member as alive.
    pub(crate) alive_by: Witnesses,
}

/// The contacts between a member and this node, regardless of claims about the member.
#[derive(Debug, Default)]
pub(crate) struct Dealings {
    /// When the member last sent a message to this node. Invented members never do.
    pub(crate) heard: Option<Time>,
    /// When the member last answered a ping of this node.
    pub(crate) answered: Option<Time>,
    /// When this node last sent a single claim about the member, to it or to a peer.
    pub(crate) told: Option<Time>,
    /// When this node last corrected the member's view of this node.
    pub(crate) corrected: Option<Time>,
    /// When this node last compared or exchanged lists with the member, and the next step that it
    /// expects.
    pub(crate) exchanged: Option<(Time, Step)>,
    /// The relay that last reached the member on behalf of this node.
    pub(crate) relay: Option<NodeId>,
    pub(crate) round_trips: RoundTrips,
    pub(crate) coordinate: Option<Coordinate>,
}

/// The next expected step in a comparison of lists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// This node has asked for the list. The peer may send its sums.
    Sums,
    /// This node has sent its sums. The peer may send its hashes.
    Have,
    /// This node has sent its hashes. The peer may send the claims that this node lacks, and
    /// request those that it lacks itself.
    Want,
    /// No further step is expected.
    Done,
}

/// The last three measured round-trip times. Their median is used, because a single slow one means
/// nothing (the moving filter of Ledlie, Gardner, Seltzer 2007).
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct RoundTrips([Option<u32>; 3]);

impl RoundTrips {
    pub(crate) fn add(&mut self, measured: Duration) {
        let micros = u32::try_from(measured.as_micros()).unwrap_or(u32::MAX);
        let [_, b, c] = self.0;
        self.0 = [b, c, Some(micros)];
    }

    pub(crate) fn typical(&self) -> Option<Duration> {
        let middle = match self.0 {
            [Some(a), Some(b), Some(c)] => a.max(b).min(a.min(b).max(c)),
            [_, Some(a), Some(b)] => a.max(b),
            [_, _, latest] => latest?,
        };
        Some(Duration::from_micros(middle.into()))
    }
}

/// Different peers that have made the same claim. Only as many as necessary are stored.
#[derive(Debug, Default)]
pub(crate) struct Witnesses(Vec<NodeId>);

impl Witnesses {
    /// Adds a peer, and returns the number of peers.
    pub(crate) fn add(&mut self, peer: NodeId, count_max: usize) -> usize {
        if self.0.len() < count_max && !self.0.contains(&peer) {
            self.0.push(peer);
        }
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the peers for which `is_meant` is true.
    pub(crate) fn only(&self, is_meant: impl FnMut(&NodeId) -> bool) -> Self {
        let mut only = self.0.clone();
        only.retain(is_meant);
        Self(only)
    }
}

/// All other members. Each deadline belongs to the current state of a member. A change of the state
/// cancels it, so no suspicion continues after its refutation.
#[derive(Debug, Default)]
pub(crate) struct Table {
    records: BTreeMap<NodeId, Record>,
    live: BTreeSet<NodeId>,
    down: BTreeSet<NodeId>,
    deadlines: BTreeSet<(Time, NodeId)>,
    /// The sums over the live members, by the first bits of their ids. The sums are updated with
    /// each change, and never computed from scratch.
    sums: [u64; Purpose::BUCKETS],
    sum: u64,
}

impl Table {
    pub(crate) fn get(&self, id: NodeId) -> Option<&Record> {
        self.records.get(&id)
    }

    /// Returns a member for changes of fields on which no index depends.
    pub(crate) fn get_mut(&mut self, id: NodeId) -> Option<&mut Record> {
        self.records.get_mut(&id)
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = &Record> {
        self.records.values()
    }

    /// Returns the members in one part of the list.
    pub(crate) fn bucket(&self, number: u8) -> impl Iterator<Item = &Record> {
        let bound = |fill: u8| {
            let mut bytes = [fill; NodeId::BYTES];
            bytes[0] = (number << BUCKET_SHIFT) | (fill >> (8 - BUCKET_SHIFT));
            NodeId::from_bytes(bytes)
        };
        self.records
            .range(bound(0)..=bound(0xff))
            .map(|(_, record)| record)
    }

    /// Returns the members that are `Alive` or `Suspect`.
    pub(crate) const fn live(&self) -> &BTreeSet<NodeId> {
        &self.live
    }

    /// Returns the members that are `Down`.
    pub(crate) const fn down(&self) -> &BTreeSet<NodeId> {
        &self.down
    }

    /// Returns the number of members that are `Down` or `Left`.
    pub(crate) fn gone(&self) -> usize {
        self.records.len() - self.live.len()
    }

    pub(crate) fn next_deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Returns a member with a deadline that has passed, if there is one.
    pub(crate) fn due(&self, now: Time) -> Option<NodeId> {
        self.due_until(now).next().map(|(id, _)| id)
    }

    /// Returns the members with a deadline up to `until`, each with this deadline.
    pub(crate) fn due_until(&self, until: Time) -> impl Iterator<Item = (NodeId, Time)> {
        let due = self
            .deadlines
            .iter()
            .take_while(move |(at, _)| *at <= until);
        due.map(|(at, id)| (*id, *at))
    }

    /// Adds a member or replaces its record, and sets the deadline of its new state. Claims of
    /// others about it are dropped.
    pub(crate) fn put(&mut self, member: Member, deadline: Option<Time>) {
        let id = member.id;
        let old = self.remove(id);
        let described = match &old {
            Some(old) if old.member.meta == member.meta => old.described,
            Some(_) | None => member.meta.hash(),
        };
        let record = Record {
            described_at: member.incarnation,
            member,
            described,
            deadline: None,
            removed: false,
            case: None,
            dealings: old.and_then(|old| old.dealings),
        };
        self.index(id, Held::from(&record.member), Index::In);
        self.records.insert(id, record);
        self.change_deadline(id, deadline);
    }

    /// Changes the state of a member, and sets the deadline of the new state. Claims of others
    /// about it are dropped.
    pub(crate) fn hold(&mut self, id: NodeId, held: Held, deadline: Option<Time>) {
        let Some(record) = self.records.get_mut(&id) else {
            return;
        };
        let old = Held::from(&record.member);
        record.member.incarnation = held.incarnation;
        record.member.state = held.state;
        record.member.since = held.since;
        if held.state == State::Alive {
            record.described_at = held.incarnation;
        }
        record.case = None;
        self.index(id, old, Index::Out);
        self.index(id, held, Index::In);
        self.change_deadline(id, deadline);
    }

    /// Changes the deadline of a member.
    pub(crate) fn set_deadline(&mut self, id: NodeId, at: Time) {
        self.change_deadline(id, Some(at));
    }

    pub(crate) fn remove(&mut self, id: NodeId) -> Option<Record> {
        self.change_deadline(id, None);
        let record = self.records.remove(&id)?;
        self.index(id, Held::from(&record.member), Index::Out);
        Some(record)
    }

    /// Returns the member to drop if too many are gone.
    ///
    /// This is an ephemeral member, or a member that has never sent a message to this node, or
    /// otherwise the one with the nearest deadline.
    ///
    /// Removed members come last, because a member can return after it was
    /// dropped. If there are more than `removed_max` of them, the one that was removed first is
    /// dropped instead. `pinned` members are never dropped.
    pub(crate) fn least_worth_remembering(
        &self,
        removed_max: usize,
        pinned: &BTreeSet<NodeId>,
    ) -> Option<NodeId> {
        let first_removed = || self.removed().min_by_key(|record| record.member.since);
        if self.removed().count() > removed_max {
            return first_removed().map(|record| record.member.id);
        }
        let gone = || {
            self.deadlines
                .iter()
                .filter(|(_, id)| !pinned.contains(id))
                .filter_map(|(_, id)| self.records.get(id))
                .filter(|record| !record.member.state.is_live())
        };
        gone()
            .find(|record| record.member.meta.role() == MemberRole::Ephemeral)
            .or_else(|| gone().find(|record| !record.was_heard()))
            .or_else(|| gone().find(|record| record.member.state == State::Left))
            .or_else(|| gone().next())
            .or_else(first_removed)
            .map(|record| record.member.id)
    }

    /// Returns the removed members.
    pub(crate) fn removed(&self) -> impl Iterator<Item = &Record> {
        self.records.values().filter(|record| record.removed)
    }

    /// Returns the suspects.
    pub(crate) fn suspects(&self) -> Vec<NodeId> {
        let suspects = self.deadlines.iter().map(|(_, id)| *id);
        suspects.filter(|id| self.live.contains(id)).collect()
    }

    /// Returns a live member that has never sent a message to this node.
    pub(crate) fn unheard(&self) -> Option<NodeId> {
        let unheard = |id: &&NodeId| {
            let record = self.records.get(id);
            record.is_some_and(|record| !record.was_heard())
        };
        self.live.iter().find(unheard).copied()
    }

    /// Returns a sum that changes with the live members and their incarnations.
    pub(crate) const fn sum(&self) -> u64 {
        self.sum
    }

    /// Returns a sum over the live members, including this node. It is the same for the same
    /// members at the same incarnations, in any order.
    pub(crate) fn digest(&self, me: &Member) -> u64 {
        self.sum.wrapping_add(Held::from(me).hash(me.id))
    }

    /// Returns the sums of the 32 parts of the list, shortened to 32 bits.
    pub(crate) fn sums(&self, me: &Member) -> [u32; Purpose::BUCKETS] {
        let own = usize::from(bucket_of(me.id));
        core::array::from_fn(|at| {
            let sum = self.sums.get(at).copied().unwrap_or(0);
            let mine = if at == own {
                Held::from(me).hash(me.id)
            } else {
                0
            };
            short(sum.wrapping_add(mine))
        })
    }

    fn change_deadline(&mut self, id: NodeId, to: Option<Time>) {
        let Some(record) = self.records.get_mut(&id) else {
            return;
        };
        if let Some(old) = core::mem::replace(&mut record.deadline, to) {
            self.deadlines.remove(&(old, id));
        }
        self.deadlines.extend(to.map(|at| (at, id)));
    }

    /// Adds a member to the indexes for its state, or removes it from them.
    fn index(&mut self, id: NodeId, held: Held, how: Index) {
        if held.state.is_live() {
            let hash = match how {
                Index::In => held.hash(id),
                Index::Out => held.hash(id).wrapping_neg(),
            };
            self.sum = self.sum.wrapping_add(hash);
            if let Some(sum) = self.sums.get_mut(usize::from(bucket_of(id))) {
                *sum = sum.wrapping_add(hash);
            }
        }
        let index = match held.state {
            State::Alive | State::Suspect => &mut self.live,
            State::Down => &mut self.down,
            State::Left => return,
        };
        match how {
            Index::In => index.insert(id),
            Index::Out => index.remove(&id),
        };
    }
}

/// The part of a member's record that changes often.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Held {
    pub(crate) incarnation: u64,
    pub(crate) state: State,
    pub(crate) since: Time,
}

impl From<&Member> for Held {
    fn from(member: &Member) -> Self {
        Self {
            incarnation: member.incarnation,
            state: member.state,
            since: member.since,
        }
    }
}

impl Held {
    /// Creates the member with this state.
    pub(crate) const fn member(self, id: NodeId, meta: Meta) -> Member {
        let Self {
            incarnation,
            state,
            since,
        } = self;
        Member {
            id,
            incarnation,
            state,
            meta,
            since,
        }
    }

    fn hash(&self, id: NodeId) -> u64 {
        let id = id.as_bytes().iter().copied();
        hash(id.chain(self.incarnation.to_le_bytes()))
    }
}

#[derive(Clone, Copy)]
enum Index {
    In,
    Out,
}

/// Returns the part of the list to which an id belongs: its first five bits.
pub(crate) const fn bucket_of(id: NodeId) -> u8 {
    let [first, ..] = *id.as_bytes();
    first >> BUCKET_SHIFT
}

/// Returns the hash by which members are compared. It covers the incarnation, and whether the
/// member is live.
pub(crate) fn compared_by(member: &Member) -> u32 {
    let gone = u64::from(!member.state.is_live());
    short(Held::from(member).hash(member.id).wrapping_add(gone))
}

const BUCKET_SHIFT: u32 = 3;

fn short(sum: u64) -> u32 {
    u32::try_from((sum ^ (sum >> 32)) & u64::from(u32::MAX)).unwrap_or(u32::MAX)
}

/// FNV-1a (Fowler, Noll, Vo) with the last steps of MurmurHash3, so that a sum of hashes is as good
/// as a single hash.
///
/// The hash is not cryptographic. An attacker that forges a digest only keeps two lists different
/// until the next gossip or exchange.
pub(crate) fn hash(bytes: impl Iterator<Item = u8>) -> u64 {
    let sum = bytes.fold(0xcbf2_9ce4_8422_2325, |sum: u64, byte| {
        (sum ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    let sum = (sum ^ (sum >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    sum ^ (sum >> 33)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Meta;

    fn member(n: u8, incarnation: u64, state: State) -> Member {
        let mut bytes = [n; 32];
        bytes[0] = n.wrapping_mul(37);
        Member {
            id: NodeId::from_bytes(bytes),
            incarnation,
            state,
            meta: Meta::default(),
            since: Time::ZERO,
        }
    }

    #[test]
    fn sums_follow_every_change_and_do_not_depend_on_the_order() {
        let me = member(200, 3, State::Alive);
        let (mut one, mut other) = (Table::default(), Table::default());
        (0..100).for_each(|n| one.put(member(n, 0, State::Alive), None));
        (0..100).for_each(|n| one.put(member(n, 1, State::Suspect), None));
        one.put(member(7, 1, State::Down), None);
        one.remove(member(8, 1, State::Alive).id);
        let kept = (0..100).rev().filter(|n| *n != 7 && *n != 8);
        kept.for_each(|n| other.put(member(n, 1, State::Alive), None));
        assert_eq!(one.digest(&me), other.digest(&me));
        assert_eq!(one.sums(&me), other.sums(&me));
        other.put(member(9, 2, State::Alive), None);
        let (a, b) = (one.sums(&me), other.sums(&me));
        assert_eq!(a.iter().zip(&b).filter(|(a, b)| a != b).count(), 1);
    }

    #[test]
    fn buckets_part_the_list() {
        let mut table = Table::default();
        (0..=255).for_each(|n| table.put(member(n, 0, State::Alive), None));
        let in_buckets: usize = (0..32).map(|n| table.bucket(n).count()).sum();
        assert_eq!(in_buckets, table.records().count());
        let of_bucket = |n| table.bucket(n).all(|r| bucket_of(r.member.id) == n);
        assert!((0..32).all(of_bucket));
    }

    #[test]
    fn the_middle_of_three_round_trips_counts() {
        let mut trips = RoundTrips::default();
        assert_eq!(trips.typical(), None);
        for micros in [900, 50_000, 1_000] {
            trips.add(Duration::from_micros(micros));
        }
        assert_eq!(trips.typical(), Some(Duration::from_micros(1_000)));
        // The measurements are 50, 1 and 2 ms, then 1, 2 and 3 ms, and then 2, 3 and 0 ms.
        let middles = [2_000, 3_000, 0].map(|micros| {
            trips.add(Duration::from_micros(micros));
            trips.typical().map(|middle| middle.as_micros())
        });
        assert_eq!(middles, [Some(2_000), Some(2_000), Some(2_000)]);
    }
}
