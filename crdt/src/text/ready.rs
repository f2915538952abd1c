//! Changes that wait for their dependencies.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::text::branches::{Branches, RenameActor};
use crate::text::ids::{ActorId, ChangeHash};
use crate::text::plain_change::FIRST_ACTOR;
use crate::{CausalContext, Dot, ReplicaId};

/// The changes that automerge has received, and those that wait for their dependencies.
///
/// Changes wait here and not in automerge's own queue. A bad change is thus detected when it is
/// applied itself, and the good change that it waited for is not blamed.
#[derive(Clone, Debug)]
pub(crate) struct Ready<C> {
    known: BTreeMap<ChangeHash, KnownChange>,
    /// The shown actors and sequence numbers of the applied changes.
    places: BTreeSet<(ActorId, u64)>,
    pub(crate) branches: Branches,
    is_reranked: bool,
    /// The old and new dots of applied changes that a rollback may have moved to another replica id.
    pub(crate) moved: Vec<[Dot; 2]>,
    pub(super) waiting: Vec<C>,
    /// Own changes that are not in `known` and `places` yet. They are added only when needed,
    /// which is never the case in a text that only its own store edits.
    own: Vec<((ActorId, u64), ChangeHash)>,
}

/// A change, and the dot of the chunk that contains it. Changes that are not written yet have the dot
/// counter 0.
pub(crate) type ReadChange<C> = (Dot, C);

/// A change that may have to wait for others.
pub(crate) trait Receivable: Sized {
    fn hash(&self) -> ChangeHash;
    fn deps(&self) -> &[ChangeHash];
    fn actor(&self) -> &ActorId;
    fn seq(&self) -> u64;
    fn first_counter(&self) -> u64;
    /// Returns the change with other actors, including its own, or `None` if it is malformed.
    fn rewritten(&self, deps: Vec<ChangeHash>, seq: u64, rename: RenameActor<'_>) -> Option<Self>;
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

    fn first_counter(&self) -> u64 {
        self.start_op().get()
    }

    fn rewritten(&self, deps: Vec<ChangeHash>, seq: u64, rename: RenameActor<'_>) -> Option<Self> {
        use automerge::legacy::{ElementId, Key, ObjectId, OpId};
        let renamed = |id: &OpId| OpId(id.0, rename(&id.1, id.0));
        let rewrite = std::panic::AssertUnwindSafe(|| {
            let mut change = self.decode();
            change.actor_id = rename(self.actor_id(), self.first_counter());
            (change.deps, change.seq) = (deps, seq);
            change.deps.sort_unstable();
            for op in &mut change.operations {
                if let ObjectId::Id(id) = &mut op.obj {
                    *id = renamed(id);
                }
                if let Key::Seq(ElementId::Id(id)) = &mut op.key {
                    *id = renamed(id);
                }
                op.pred = op.pred.iter().map(renamed).collect();
            }
            Self::from(change)
        });
        std::panic::catch_unwind(rewrite).ok()
    }
}

#[derive(Clone, Copy, Debug)]
struct KnownChange {
    origin: Origin,
    is_applied: bool,
    /// The chunk from which the change was read last.
    dot: Dot,
}

/// Whether the store that wrote a chunk also made the change.
///
/// Such a change keeps its actor beside a relayed rival, so that no store can take the name of
/// another. After a rollback, it belongs to the history that the clients of the mesh have.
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

impl<C> Default for Ready<C> {
    fn default() -> Self {
        Self {
            known: BTreeMap::new(),
            places: BTreeSet::new(),
            branches: Branches::default(),
            is_reranked: false,
            moved: Vec::new(),
            waiting: Vec::new(),
            own: Vec::new(),
        }
    }
}

impl<C: Receivable> Ready<C> {
    pub(crate) fn waiting_len(&self) -> usize {
        self.waiting.len()
    }

    /// Returns the dependencies that have not arrived.
    pub(super) fn absent(&self) -> BTreeSet<[u8; 32]> {
        let deps = self.waiting.iter().flat_map(C::deps);
        deps.filter(|it| !self.has(it)).map(|it| it.0).collect()
    }

    /// Returns whether a change is applied or waiting.
    pub(crate) fn has(&self, hash: &ChangeHash) -> bool {
        self.known.contains_key(hash) || self.branches.has(hash)
    }

    /// Extends a new actor if a copy of this editor has used it already.
    pub(crate) fn unused(&self, mut actor: ActorId) -> ActorId {
        while self.places.contains(&(actor.clone(), 1)) {
            actor = [actor.to_bytes(), &[0]].concat().as_slice().into();
        }
        actor
    }

    /// Records the stored form of a change that was made here.
    pub(crate) fn note_own(&mut self, change: &C) {
        self.branches.show(change);
        let place = (change.actor().clone(), change.seq());
        self.own.push((place, change.hash()));
    }

    fn settle_own(&mut self) {
        for (place, hash) in self.own.drain(..) {
            let known = KnownChange {
                origin: Origin::Own,
                is_applied: true,
                dot: NOT_WRITTEN,
            };
            self.known.insert(hash, known);
            self.places.insert(place);
        }
    }

    /// Records the chunk from which a change was read. Returns whether the change is new.
    pub(crate) fn note_read(&mut self, hash: ChangeHash, actor: &ActorId, dot: Dot) -> bool {
        self.settle_own();
        let origin = Origin::of(actor, dot.replica);
        let Some(known) = self.known.get_mut(&hash) else {
            let is_applied = false;
            self.known.insert(
                hash,
                KnownChange {
                    origin,
                    is_applied,
                    dot,
                },
            );
            return true;
        };
        let is_moved =
            known.dot.replica != dot.replica && (1..=dot.counter).contains(&known.dot.counter);
        if cfg!(feature = "document")
            && is_moved
            && known.is_applied
            && actor.to_bytes() != FIRST_ACTOR
        {
            self.moved.push([known.dot, dot]);
        }
        self.is_reranked |= self.branches.is_reranked(origin, hash);
        (known.origin, known.dot) = (known.origin.min(origin), dot);
        false
    }

    /// Returns whether a change was read from a chunk, and not only made here.
    pub(crate) fn is_read(&self, hash: &ChangeHash) -> bool {
        self.known.get(hash).is_some_and(|it| it.dot.counter > 0)
    }

    /// Returns whether a change was last read from one of these chunks, which the document no longer
    /// has. A pack contains the changes of the chunks that it replaces, so that they were read again.
    pub(crate) fn has_lost(&self, gone: &CausalContext) -> bool {
        let mut known = self.known.values();
        known.any(|change| gone.contains(change.dot))
    }

    /// Adds changes, and returns the shown form of those that can be applied now, in a valid order.
    ///
    /// After `None`, the document has to be opened anew, because its branches have changed. The first
    /// call never fails.
    pub(crate) fn add(&mut self, changes: Vec<ReadChange<C>>) -> Option<Vec<C>> {
        if changes.is_empty() {
            return (!self.is_reranked).then(Vec::new);
        }
        for (dot, change) in changes {
            if self.note_read(change.hash(), change.actor(), dot) {
                self.waiting.push(change);
            }
        }
        let is_first = self.places.iter().all(|it| it.0.to_bytes() == FIRST_ACTOR);
        let mut ready = self.take();
        if !self.show(&mut ready) {
            is_first.then_some(())?;
            let origin = |it: &C| {
                self.known
                    .get(&it.hash())
                    .map_or(Origin::Relayed, |it| it.origin)
            };
            self.branches = Branches::find(&ready, origin);
            self.places.clear();
            self.show(&mut ready);
        }
        (!self.is_reranked).then_some(ready)
    }

    /// Gives changes their shown form. Returns whether all their places were free.
    fn show(&mut self, changes: &mut [C]) -> bool {
        let mut are_free = true;
        for change in changes {
            if let Some(shown) = self.branches.show(change) {
                *change = shown;
            }
            are_free &= self.places.insert((change.actor().clone(), change.seq()));
        }
        are_free
    }

    /// Returns the changes with applied dependencies. They count as applied from then on.
    fn take(&mut self) -> Vec<C> {
        let mut ready = Vec::new();
        let mut lacks: BTreeMap<ChangeHash, Vec<usize>> = BTreeMap::new();
        let mut missing: Vec<usize> = Vec::with_capacity(self.waiting.len());
        for (index, change) in self.waiting.iter().enumerate() {
            let open = change
                .deps()
                .iter()
                .filter(|dep| !self.known.get(dep).is_some_and(|it| it.is_applied));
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
            if let Some(known) = self.known.get_mut(&change.hash()) {
                known.is_applied = true;
            }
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
