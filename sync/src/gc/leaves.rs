//! Tombstone collection in namespaces that leaves write.
//!
//! A leaf numbers the writes of all its keys with one counter, and delivers them through any member
//! at any time. No store can thus tell by itself that it has all writes of a leaf up to some dot.
//!
//! 1. The leaf reports the writes that are *settled*: a majority has them, or they were refused. Its
//!    member stores this under [`settled_register`].
//! 2. A replica reads this key when a tombstone waits for the leaf.
//! 3. The next round syncs with all replicas. If none of them is in backfill, each then has the
//!    settled writes, which count as [seen](crate::storage::seen).
//!
//! A change that the leaf has not delivered is not settled, so it is never taken for a deleted one.

use std::collections::BTreeSet;

use meshwork_crdt::{CausalContext, Limits, Object, ReplicaId};
use meshwork_dht::Partition;

use crate::gc::tombstones::Tombstones;
use crate::io::tasks::{Fetch, FetchPurpose, Task};
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::policy::tokens::SETTLED;
use crate::storage::seen::with_removals;
use crate::terms::Terms;

/// The settled writes of the leaves for which tombstones have waited.
#[derive(Debug, Default)]
pub(super) struct SettledWrites {
    pub(super) known: CausalContext,
    wanted: BTreeSet<ReplicaId>,
    fetching: BTreeSet<ReplicaId>,
}

/// A leaf begins a further run each time that its queue overflows.
const RUNS_MAX: usize = 32;
const FETCHES_MAX: usize = 16;
/// The number of leaves that are remembered or wait for a fetch. Others follow in later rounds.
const WRITERS_MAX: usize = 65_536;

/// Returns the key of the register with the settled writes of a leaf's replica id.
#[must_use]
pub fn settled_register(writer: ReplicaId) -> Option<Key> {
    Key::new("meshwork.fleet", format!("{SETTLED}{writer}").as_bytes()).ok()
}

/// Reads the object under [`settled_register`]. Each of its concurrent values is an encoded context.
#[must_use]
pub fn settled_writes(writer: ReplicaId, record: &Object) -> CausalContext {
    let mut settled = CausalContext::new();
    for (.., bytes) in record.as_register().iter().flat_map(|it| it.siblings()) {
        let value = CausalContext::decode(bytes, &Limits::DEFAULT).unwrap_or_default();
        let runs = value.runs().filter(|it| it.0 == writer);
        runs.for_each(|(_, run)| settled.insert_run(writer, run));
    }
    let outdated = settled.runs_len().saturating_sub(RUNS_MAX);
    let mut latest = CausalContext::new();
    settled
        .runs()
        .skip(outdated)
        .for_each(|(_, run)| latest.insert_run(writer, run));
    latest
}

impl SettledWrites {
    /// Returns the writes of leaves that become seen with the collection of a tombstone, or `None`
    /// if the tombstone has to stay. This store has the `seen` and the `settled` writes.
    pub(super) fn cover(
        &mut self,
        partition: Partition,
        tombstone: &Object,
        seen: &CausalContext,
        settled: &CausalContext,
        node: &LocalNode,
    ) -> Option<CausalContext> {
        let ((dots, sums), peers) = (tombstone.remains(), &node.io.peers);
        // A leaf may continue its sum at any time, and an earlier release would accept old copies.
        let may_go = peers.common.speaks(Terms::V5)
            && sums.iter().all(|it| peers.has_store(it))
            && node.no_sum_can_return(partition, &dots, &sums);
        may_go.then_some(())?;
        let mut earlier = CausalContext::new();
        for writer in dots.replicas().filter(|it| !peers.has_store(it)) {
            earlier.insert_run(writer, 1..=dots.max_of(writer));
        }
        let settled = earlier.common(settled);
        let mut covered = node.storage.forgotten_among(partition, &dots, &node.io);
        covered.join(&dots.common(seen));
        covered.join(&settled);
        let mut unseen = dots;
        unseen.subtract(&with_removals(covered));
        let leaves = unseen.replicas().filter(|it| !peers.has_store(it));
        self.wanted
            .extend(leaves.take(WRITERS_MAX - self.wanted.len()));
        unseen.is_empty().then_some(settled)
    }
}

impl Tombstones {
    /// Reads the records of the leaves for which tombstones wait.
    pub(super) fn fetch_settled(&mut self, node: &mut LocalNode) {
        while self.settled.fetching.len() < FETCHES_MAX
            && let Some(writer) = self.settled.wanted.pop_first()
            && let Some(key) = settled_register(writer)
        {
            let position = key.position();
            if node.holdings.is_replica(position.partition()) {
                let entry = node.storage.entry(&position, &node.io);
                entry.inspect(|it| self.learn_settled(writer, &it.object));
            } else if node.reaches_any(&position) && self.settled.fetching.insert(writer) {
                node.io.add_task(Task::Fetch(Fetch {
                    key,
                    have: CausalContext::new(),
                    purpose: FetchPurpose::Settled(writer),
                    replicas: 1,
                }));
            }
        }
    }

    pub(crate) fn receive_settled(
        &mut self,
        writer: ReplicaId,
        record: &Object,
        node: &mut LocalNode,
    ) {
        self.settled.fetching.remove(&writer);
        self.learn_settled(writer, record);
        self.fetch_settled(node);
    }

    fn learn_settled(&mut self, writer: ReplicaId, record: &Object) {
        let (known, writes) = (&mut self.settled.known, settled_writes(writer, record));
        if !known.is_superset(&writes) {
            if known.replicas().len() >= WRITERS_MAX {
                *known = CausalContext::new();
            }
            // The record replaces the known runs, so that they stay few.
            let mut earlier = CausalContext::new();
            earlier.insert_run(writer, 1..=u64::MAX);
            known.subtract(&earlier);
            known.join(&writes);
            self.collect_soon();
        }
    }
}
