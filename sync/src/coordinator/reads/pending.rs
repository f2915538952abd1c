//! The state of a read in progress.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::{CausalContext, Object};
use meshwork_membership::{NodeId, Time};

use crate::io::tasks::FetchPurpose;
use crate::key::Key;
use crate::local_node::{CopyQuality, LocalNode};
use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::merge::verdict::{KeyState, judge};
use crate::request::{KeyChange, RequestId};

/// A read that waits for replicas.
#[derive(Debug)]
pub(crate) struct PendingRead {
    pub(super) key: Key,
    pub(super) have: CausalContext,
    /// The version that the client has seen, if this node has less. The answer must contain it.
    pub(super) seen: CausalContext,
    pub(super) purpose: ReadPurpose,
    pub(super) needed: usize,
    /// Whether this node may answer alone if no replica does.
    pub(super) alone: bool,
    /// Whether a single current copy is too little, because it may lack a write that is on its way.
    pub(super) needs_quorum: bool,
    /// The number of answers from complete copies, including this node's own one.
    pub(in crate::coordinator) answered: usize,
    /// The number of replicas that are a majority.
    pub(in crate::coordinator) quorum: usize,
    /// The best copy that was merged. All replicas together are as good as a current copy.
    pub(super) best: CopyQuality,
    /// Whether a peer with a complete copy has answered.
    pub(super) has_complete_answer: bool,
    pub(super) merged: Object,
    /// Whether this node's own record of the key is damaged.
    pub(super) is_damaged: bool,
    /// The batch that makes this node's part of the answer durable.
    pub(super) batch: u64,
    /// The size of all answers so far.
    pub(super) bytes: usize,
    pub(super) asked: BTreeSet<NodeId>,
    /// The replica that is sending its answer in full. The others withhold long values.
    pub(super) source: Option<NodeId>,
    /// Whether the read occupies a place in the window of long values.
    pub(super) is_in_window: bool,
    /// The answers that count as soon as their writes have arrived, from any replica.
    pub(super) announced: BTreeMap<NodeId, Announced>,
    /// The start of the wait, and the silence that ends it.
    pub(super) since: Time,
    pub(super) patience: Duration,
    pub(super) versions: BTreeMap<NodeId, CausalContext>,
    /// The seen writes of replicas with complete copies, for partitions in which tombstones were
    /// collected.
    pub(super) forgotten: BTreeMap<NodeId, CausalContext>,
    /// The writes that were named to each replica, so that it reports the collected ones.
    pub(super) checked: BTreeMap<NodeId, CausalContext>,
    /// The further writes about which replicas were asked after their answers.
    pub(super) checking: BTreeMap<NodeId, CausalContext>,
    /// Replicas that reported a copy which may be outdated.
    pub(super) outdated: BTreeSet<NodeId>,
    pub(super) deadline: Time,
    pub(super) hedge_at: Time,
    /// The time by which the application receives an answer.
    pub(super) answer_by: Time,
}

/// The end of a replica's answer.
#[derive(Debug)]
pub(super) struct Announced {
    pub(super) version: CausalContext,
    pub(super) copy: CopyQuality,
    /// Whether the replica has withheld the value. Otherwise, parts may be in transit or lost.
    pub(super) is_withheld: bool,
}

/// The purpose of a read.
#[derive(Debug)]
pub(crate) enum ReadPurpose {
    /// A request of an application.
    Answer(RequestId),
    /// A write on a node that is not a replica, which first fetches the state that it supersedes.
    BeforeWrite {
        /// The id of the write's request.
        id: RequestId,
        /// The deadline of the request.
        deadline: Time,
        /// The write.
        write: Box<KeyChange>,
    },
    /// A fetch of the cache.
    Fetch(FetchPurpose),
    /// Finds the nodes that have copies of a key, for an application.
    Locate(RequestId),
}

/// One part of a replica's answer.
#[derive(Debug)]
pub(crate) struct Part {
    pub(crate) complete: bool,
    pub(crate) last: bool,
    pub(crate) object: Vec<u8>,
    pub(crate) version: Vec<u8>,
}

/// The extent to which the answers to the fetch before a write show the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FetchOutcome {
    /// A replica with the whole key has answered, or every replica.
    Complete,
    /// The replicas that have answered may lack a part of the key.
    Partial,
    /// The answers lack writes that the client has seen.
    Stale,
    Unanswered,
}

impl PendingRead {
    pub(crate) fn new(key: Key, have: CausalContext, purpose: ReadPurpose, needed: usize) -> Self {
        Self {
            key,
            have,
            seen: CausalContext::new(),
            purpose,
            needed,
            alone: false,
            needs_quorum: false,
            answered: 0,
            quorum: 1,
            best: CopyQuality::Incomplete,
            has_complete_answer: false,
            merged: Object::new(),
            is_damaged: false,
            batch: 0,
            bytes: 0,
            asked: BTreeSet::new(),
            source: None,
            is_in_window: false,
            announced: BTreeMap::new(),
            since: Time::ZERO,
            patience: Duration::ZERO,
            versions: BTreeMap::new(),
            forgotten: BTreeMap::new(),
            checked: BTreeMap::new(),
            checking: BTreeMap::new(),
            outdated: BTreeSet::new(),
            deadline: Time::ZERO,
            hedge_at: Time::ZERO,
            answer_by: Time::ZERO,
        }
    }

    /// Lets the read wait for a quorum. A read that ends with fewer answers is stale.
    pub(in crate::coordinator) fn await_quorum(&mut self, node: &LocalNode) {
        self.needed = node.quorum(&self.key.position());
        self.needs_quorum = true;
    }

    /// Joins the answer of a replica with the earlier ones. Read repair spreads any rescued values.
    pub(super) fn join_answer(&mut self, from: NodeId, answer: &Object, node: &mut LocalNode) {
        let arrival = Arrival::new(&self.key, answer, DeltaOrigin::Answer);
        let accepted = judge(arrival, KeyState::unstored(&self.merged), &node.mesh_view());

        if let Some(rescue) = accepted.and_then(|it| it.rescue) {
            node.report_difference(&self.key, from);
            self.merged.join(&rescue.writes);
        }
        self.merged.join(answer);
    }

    /// Counts the copies whose states were merged. Returns whether there were any.
    pub(super) fn count_arrived(&mut self) -> bool {
        let (merged, before) = (self.merged_version(), self.versions.len());
        let needs_value = self.needs_value();
        let is_here =
            |_: &NodeId, it: &mut Announced| !needs_value || merged.is_superset(&it.version);
        for (peer, Announced { version, copy, .. }) in self.announced.extract_if(.., is_here) {
            self.answered += usize::from(copy.counts());
            self.has_complete_answer |= copy.counts();
            self.best = self.best.max(copy);
            self.versions.insert(peer, version);
            self.source.take_if(|source| *source == peer);
        }
        self.versions.len() > before
    }

    pub(super) const fn needs_value(&self) -> bool {
        !matches!(self.purpose, ReadPurpose::Locate(_))
    }

    pub(super) const fn is_background(&self) -> bool {
        matches!(self.purpose, ReadPurpose::Fetch(_))
    }

    /// The replicas that have withheld writes which this node still lacks.
    pub(super) fn withholding(&self) -> impl Iterator<Item = NodeId> {
        let withheld = self.announced.iter().filter(|(_, it)| it.is_withheld);
        withheld.map(|(peer, _)| *peer)
    }

    pub(crate) const fn key(&self) -> &Key {
        &self.key
    }

    /// The versions of the replicas that have answered.
    pub(crate) const fn versions(&self) -> &BTreeMap<NodeId, CausalContext> {
        &self.versions
    }

    /// Returns the deleted writes that the answers report. They are the writes that a replica has
    /// seen and that its object does not contain, because their tombstone was collected.
    pub(super) fn deleted(&mut self) -> Vec<CausalContext> {
        let forgotten = core::mem::take(&mut self.forgotten).into_iter();
        let versions = &self.versions;
        let deleted = forgotten.filter_map(|(replica, mut seen)| {
            seen.subtract(versions.get(&replica)?);
            Some(seen)
        });
        deleted.collect()
    }

    /// The writes that at least one of the replicas has, or has deleted.
    pub(super) fn known_writes(&self) -> CausalContext {
        let mut known = CausalContext::new();
        self.versions
            .values()
            .chain(self.forgotten.values())
            .for_each(|it| known.join(it));
        known
    }

    /// Returns the writes in the caller's copy that were deleted since, and that no longer have a
    /// tombstone on the replicas.
    pub(super) fn gone(&self) -> CausalContext {
        let mut gone = CausalContext::new();
        for (replica, seen) in &self.forgotten {
            if let Some(version) = self.versions.get(replica) {
                let mut deleted = self.have.common(seen);
                deleted.subtract(version);
                gone.join(&deleted);
            }
        }
        gone
    }

    /// Whether a copy contains writes that a replica with collected tombstones does not have.
    pub(super) fn is_outdated(&self, copy: &CausalContext) -> bool {
        let mut told = self.forgotten.keys();
        told.any(|replica| {
            let version = self.versions.get(replica);
            version.is_some_and(|version| !version.is_superset(copy))
        })
    }

    /// Whether the read may end when all reachable replicas have answered, even if none of them has
    /// a complete copy.
    pub(super) fn may_end_short(&self) -> bool {
        let may = self.alone || !matches!(self.purpose, ReadPurpose::Answer(_));
        may && self.seen.is_empty()
    }

    /// Whether all asked replicas have answered, but too few of them have complete copies.
    pub(super) fn waits_for_backfill(&self) -> bool {
        self.seen.is_empty()
            && !self.may_end_short()
            && self.answered < self.needed
            && self.asked.len() == self.versions.len()
    }

    /// Whether the merged state contains everything that a majority of the replicas has.
    pub(super) fn shows_all(&self) -> bool {
        let is_one_enough = self.best == CopyQuality::Current && !self.needs_quorum;
        self.checking.is_empty() && (is_one_enough || self.answered >= self.quorum)
    }

    /// Whether the answer would report a key as absent although this node has a damaged record of
    /// it, and no current copy confirms the absence.
    pub(super) fn hides_damage(&self) -> bool {
        self.is_damaged && self.have.is_empty() && self.merged.is_empty() && !self.shows_all()
    }

    pub(super) fn fetch_outcome(&self) -> FetchOutcome {
        if !self.has_seen() {
            FetchOutcome::Stale
        } else if self.shows_all() {
            FetchOutcome::Complete
        } else if self.versions.is_empty() {
            FetchOutcome::Unanswered
        } else {
            FetchOutcome::Partial
        }
    }

    /// Whether enough replicas have answered, and the answer contains the version that the client
    /// has seen.
    pub(super) fn is_answered(&self) -> bool {
        if self.seen.is_empty() {
            let is_before_write = matches!(self.purpose, ReadPurpose::BeforeWrite { .. });
            return match self.alone || is_before_write {
                true => self.shows_all(),
                false => self.answered >= self.needed,
            };
        }
        let may_be_alone = self.alone && !self.needs_quorum;
        self.has_seen() && (may_be_alone || self.answered >= self.needed)
    }

    /// Whether the answer contains the version that the client has seen, except for writes that
    /// were deleted since and no longer have a tombstone.
    fn has_seen(&self) -> bool {
        if self.seen.is_empty() {
            return true;
        }
        let mut merged = self.merged_version();
        // A replica sends its seen writes before its answer. They only count together with the
        // answer.
        let answered = |replica: &&NodeId| self.versions.contains_key(*replica);
        let told = self.forgotten.iter();
        let told = told.filter(|(replica, _)| answered(replica));
        told.for_each(|(_, seen)| merged.join(seen));
        merged.has_writes_of(&self.seen)
    }

    /// The version that the caller will have after merging the answer.
    pub(super) fn merged_version(&self) -> CausalContext {
        let mut merged = self.have.clone();
        merged.join(self.merged.version());
        merged
    }
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::{Dot, ReplicaId};

    use super::*;

    #[test]
    fn what_a_replica_has_seen_counts_with_its_answer() {
        let key = Key::parse("notes/today").unwrap();
        let purpose = ReadPurpose::Answer(1);
        let mut read = PendingRead::new(key, CausalContext::new(), purpose, 1);
        let seen = CausalContext::from_dots([Dot::new(ReplicaId::from_bytes([1; 8]), 9)]);
        read.seen = seen.clone();
        let replica = NodeId::from_bytes([2; 32]);
        read.forgotten.insert(replica, seen);
        assert!(!read.has_seen());
        read.versions.insert(replica, CausalContext::new());
        assert!(read.has_seen());
    }

    #[test]
    fn a_caller_learns_that_its_writes_were_deleted() {
        let key = Key::parse("notes/today").unwrap();
        let dots = |counters: &[u64]| {
            let replica = ReplicaId::from_bytes([1; 8]);
            CausalContext::from_dots(counters.iter().map(|counter| Dot::new(replica, *counter)))
        };
        let mut read = PendingRead::new(key, dots(&[1, 2, 5]), ReadPurpose::Answer(1), 1);
        assert!(read.gone().is_empty());
        let replica = NodeId::from_bytes([2; 32]);
        // The replica has seen all writes of the partition, and its object has the second one.
        read.forgotten.insert(replica, dots(&[1, 2, 3, 4]));
        read.versions.insert(replica, dots(&[2]));
        assert_eq!(read.gone(), dots(&[1]));
    }

    #[test]
    fn answers_with_two_values_under_one_dot_keep_both() {
        use crate::tests::{TestNode, id, key, twins, values_of};

        let mut here = TestNode::new(1, 2..=4);
        let purpose = ReadPurpose::Fetch(FetchPurpose::Validate);
        let mut read = PendingRead::new(key("a/x"), CausalContext::new(), purpose, 2);
        for (replica, answer) in (2..).zip(twins()) {
            read.join_answer(id(replica), &answer, &mut here.node);
        }

        assert_eq!(values_of(&read.merged), ["lost", "new"]);
        assert!(here.node.differing.contains(&key("a/x")));
    }
}
