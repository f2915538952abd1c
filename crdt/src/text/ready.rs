//! Changes that wait for their dependencies, and the selection of one change for each sequence
//! number of an actor.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::text::ids::{ActorId, ChangeHash};
use crate::{CausalContext, Dot, ReplicaId};

/// The changes that automerge has received, and those that wait for their dependencies.
///
/// Changes wait here and not in automerge's own queue. A bad change is thus detected when it is
/// applied itself, and the good change that it waited for is not blamed.
#[derive(Clone, Debug)]
pub(crate) struct Ready<C> {
    known: BTreeMap<(ActorId, u64), KnownChange>,
    applied: BTreeSet<ChangeHash>,
    waiting: Vec<C>,
    /// Own changes that are not in `known` and `applied` yet. They are added only when needed,
    /// which is never the case in a text that only its own store edits.
    own: Vec<((ActorId, u64), ChangeHash)>,
}

/// A change, and the dot of the chunk that contains it. Changes that are not written yet have the dot
/// counter 0.
pub(crate) type ReadChange<C> = (Dot, C);

/// A change that may have to wait for others.
pub(crate) trait Receivable {
    fn hash(&self) -> ChangeHash;
    fn deps(&self) -> &[ChangeHash];
    fn actor(&self) -> &ActorId;
    fn seq(&self) -> u64;
}

#[cfg(feature = "document")]
impl Receivable for automerge::Change {
    fn hash(&self) -> ChangeHash {
        self.hash()
    }

    fn deps(&self) -> &[ChangeHash] {
        self.deps()
    }

    fn actor(&self) -> &ActorId {
        self.actor_id()
    }

    fn seq(&self) -> u64 {
        self.seq()
    }
}

/// The change of an actor with one sequence number.
#[derive(Clone, Copy, Debug)]
struct KnownChange {
    origin: Origin,
    hash: ChangeHash,
    /// The chunk from which the change was read last.
    dot: Dot,
}

/// Whether the store that wrote a chunk also made the change.
///
/// Such a change wins over a relayed one, so that no store can forge a change in the name of
/// another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Origin {
    /// The actor belongs to the store that wrote the chunk.
    Own,
    /// The change was made by another actor, for example in an automerge application.
    Relayed,
}

impl Origin {
    fn of(actor: &ActorId, writer: ReplicaId) -> Self {
        match actor.to_bytes().starts_with(&writer.to_bytes()) {
            true => Self::Own,
            false => Self::Relayed,
        }
    }
}

/// Two different changes have the same actor and sequence number, and the one that was applied
/// loses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Equivocation;

impl<C> Default for Ready<C> {
    fn default() -> Self {
        Self {
            known: BTreeMap::new(),
            applied: BTreeSet::new(),
            waiting: Vec::new(),
            own: Vec::new(),
        }
    }
}

impl<C: Receivable> Ready<C> {
    pub(crate) fn waiting_len(&self) -> usize {
        self.waiting.len()
    }

    /// Returns whether a change is applied or waiting.
    pub(crate) fn has(&self, hash: &ChangeHash) -> bool {
        self.applied.contains(hash) || self.waiting.iter().any(|waits| waits.hash() == *hash)
    }

    pub(crate) fn note_own(&mut self, change: &C) {
        let place = (change.actor().clone(), change.seq());
        self.own.push((place, change.hash()));
    }

    fn settle_own(&mut self) {
        for (place, hash) in self.own.drain(..) {
            let known = KnownChange {
                origin: Origin::Own,
                hash,
                dot: NOT_WRITTEN,
            };
            self.known.insert(place, known);
            self.applied.insert(hash);
        }
    }

    /// Records that a change with this actor and sequence number was read from another chunk.
    pub(crate) fn read_again(&mut self, place: (ActorId, u64), dot: Dot) {
        self.settle_own();
        if let Some(known) = self.known.get_mut(&place) {
            known.origin = known.origin.min(Origin::of(&place.0, dot.replica));
            known.dot = dot;
        }
    }

    /// Returns whether a change of this actor was read from a chunk, and not only made here.
    pub(crate) fn is_read(&self, actor: &ActorId, seq: u64) -> bool {
        let known = self.known.get(&(actor.clone(), seq));
        known.is_some_and(|change| change.dot.counter > 0)
    }

    /// Returns whether a change was last read from one of these chunks, which the document no longer
    /// has. A pack contains the changes of the chunks that it replaces, so that they were read again.
    pub(crate) fn has_lost(&self, gone: &CausalContext) -> bool {
        let mut known = self.known.values();
        known.any(|change| gone.contains(change.dot))
    }

    /// Adds changes. If two changes have the same actor and sequence number, the one of the actor's
    /// own store wins, and otherwise the one with the smaller hash. The result is the same on every
    /// node, for any order in which the changes arrive.
    pub(crate) fn add(&mut self, changes: Vec<ReadChange<C>>) -> Result<(), Equivocation> {
        self.settle_own();
        for (dot, change) in changes {
            let place = (change.actor().clone(), change.seq());
            let (origin, hash) = (Origin::of(change.actor(), dot.replica), change.hash());
            match self.known.get_mut(&place) {
                Some(known) if known.hash == hash => {
                    known.origin = known.origin.min(origin);
                    known.dot = dot;
                    continue;
                }
                Some(known) if (known.origin, known.hash) < (origin, hash) => continue,
                Some(known) if self.applied.contains(&known.hash) => return Err(Equivocation),
                Some(known) => {
                    let loser = known.hash;
                    self.waiting.retain(|waiting| waiting.hash() != loser);
                }
                None => {}
            }
            self.known.insert(place, KnownChange { origin, hash, dot });
            self.waiting.push(change);
        }
        Ok(())
    }

    /// Returns the changes with applied dependencies in a valid order. They count as applied from
    /// then on.
    pub(crate) fn take(&mut self) -> Vec<C> {
        self.settle_own();
        let mut ready = Vec::new();
        let mut lacks: BTreeMap<ChangeHash, Vec<usize>> = BTreeMap::new();
        let mut missing: Vec<usize> = Vec::with_capacity(self.waiting.len());
        for (index, change) in self.waiting.iter().enumerate() {
            let open = change
                .deps()
                .iter()
                .filter(|dep| !self.applied.contains(dep));
            missing.push(
                open.map(|dep| lacks.entry(*dep).or_default().push(index))
                    .count(),
            );
            if missing.last() == Some(&0) {
                ready.push(index);
            }
        }
        let mut next = 0;
        while let Some(change) = ready.get(next).and_then(|index| self.waiting.get(*index)) {
            next += 1;
            self.applied.insert(change.hash());
            for index in lacks.remove(&change.hash()).unwrap_or_default() {
                if let Some(open) = missing.get_mut(index) {
                    *open -= 1;
                    if *open == 0 {
                        ready.push(index);
                    }
                }
            }
        }
        let mut waiting: Vec<Option<C>> = self.waiting.drain(..).map(Some).collect();
        let taken = ready
            .iter()
            .filter_map(|index| waiting.get_mut(*index)?.take())
            .collect();
        self.waiting = waiting.into_iter().flatten().collect();
        taken
    }
}

/// The dot of changes that are not written yet. No chunk has it.
const NOT_WRITTEN: Dot = Dot::new(ReplicaId::from_bytes([0; 8]), 0);
