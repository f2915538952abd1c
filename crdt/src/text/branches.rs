//! Actors with several histories, as after a snapshot of an open document.
//!
//! Two changes that continue the same change of their actor each begin a *branch*. automerge accepts
//! one history for each actor, so an open document shows all branches but one under derived actors.
//!
//! The stored form of a change does not depend on this choice, or on branches that arrive later. Its
//! dependencies are stored hashes, and it names an operation by its branch only if it depends on a
//! rival of that branch, too.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::text::ids::{ActorId, ChangeHash};
use crate::text::plain_change::{FIRST_ACTOR, hash_of};
use crate::text::ready::{Origin, Receivable};

/// Translates between the stored and the shown form of changes. It is empty in an ordinary document.
#[derive(Clone, Debug, Default)]
pub(crate) struct Branches {
    /// Each branch follows its parent, and its rivals with a lower rank.
    all: Vec<ActorBranch>,
    changes: Vec<TracedChange>,
    /// The positions in `changes`, by stored and by shown hash.
    by_hash: BTreeMap<ChangeHash, usize>,
}

#[derive(Clone, Debug)]
struct ActorBranch {
    /// The origin and hash of its first change. The lowest rival is shown as its parent.
    rank: (Origin, ChangeHash),
    name: ActorId,
    /// The name of the branch that it continues, or the actor.
    parent: ActorId,
    /// The counter of its first operation.
    first: u64,
    /// The shown actor, and the number of changes before its first one.
    shown: (ActorId, u64),
}

#[derive(Clone, Debug)]
struct TracedChange {
    stored: ChangeHash,
    shown: ChangeHash,
    place: (ActorId, u64),
    branch: ActorId,
    /// Whether it depends on each branch.
    seen: Vec<bool>,
}

/// Returns the new actor of the operation with an actor and a counter.
pub(crate) type RenameActor<'a> = &'a dyn Fn(&ActorId, u64) -> ActorId;

/// Bounds the work for each operation. The changes of further branches count as refused.
const BRANCHES_MAX: usize = 1_024;

impl Branches {
    /// Finds the branches in all changes of a document, which follow their dependencies.
    #[expect(
        clippy::indexing_slicing,
        reason = "all indices are those of earlier changes"
    )]
    pub(crate) fn find<C: Receivable>(changes: &[C], origin: impl Fn(&C) -> Origin) -> Self {
        let rank = |at: usize| (origin(&changes[at]), changes[at].hash());
        let [mut by_hash, mut lowest] = [const { BTreeMap::<ChangeHash, usize>::new() }; 2];
        let (mut links, mut has_rival) = (Vec::new(), alloc::vec![false; changes.len()]);
        for (at, change) in changes.iter().enumerate() {
            let mut deps = change
                .deps()
                .iter()
                .filter_map(|it| by_hash.get(it).copied());
            let previous =
                deps.find(|it| follows(change, changes[*it].actor(), changes[*it].seq()));
            let actor = change.actor().to_bytes();
            let numbers =
                [change.seq(), previous.map_or(0, |it| it as u64 + 1)].map(u64::to_le_bytes);
            let place = ChangeHash(hash_of(&[actor, numbers.as_flattened()].concat()));
            if let Some(rival) = lowest.insert(place, at).filter(|_| actor != FIRST_ACTOR) {
                (has_rival[at], has_rival[rival]) = (true, true);
                if rank(rival) < rank(at) {
                    lowest.insert(place, rival);
                }
            }
            by_hash.insert(change.hash(), at);
            links.push((previous, place));
        }
        let (mut found, mut names) = (Self::default(), Vec::<ActorId>::new());
        for (at, (change, (previous, place))) in changes.iter().zip(links).enumerate() {
            let parent = previous.map_or(change.actor(), |it| &names[it]).clone();
            if !has_rival[at] || found.all.len() == BRANCHES_MAX {
                names.push(parent);
                continue;
            }
            let name = [change.actor().to_bytes(), &change.hash().0[..16]].concat();
            let (name, rank, first) = (
                ActorId::from(name.as_slice()),
                rank(at),
                change.first_counter(),
            );
            let shown = match lowest.get(&place) == Some(&at) {
                true => found.shown_as(&parent),
                false => (name.clone(), change.seq().saturating_sub(1)),
            };
            names.push(name.clone());
            let earlier = found
                .all
                .iter()
                .take_while(|it| it.parent != parent || it.rank < rank)
                .count();
            found.all.insert(
                earlier,
                ActorBranch {
                    rank,
                    name,
                    parent,
                    first,
                    shown,
                },
            );
        }
        found
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Returns whether this origin of a change gives a branch another rank.
    pub(crate) fn is_reranked(&self, origin: Origin, hash: ChangeHash) -> bool {
        self.all
            .iter()
            .any(|it| it.rank.1 == hash && it.rank.0 != origin)
    }

    /// Returns whether an actor has branches. An editor leaves it, because their ranks may change.
    pub(crate) fn is_split(&self, actor: &ActorId) -> bool {
        self.all.iter().any(|it| it.parent == *actor)
    }

    pub(crate) fn has(&self, hash: &ChangeHash) -> bool {
        self.by_hash.contains_key(hash)
    }

    pub(crate) fn stored_hash(&self, hash: &ChangeHash) -> ChangeHash {
        self.traced(hash).map_or(*hash, |it| it.stored)
    }

    pub(crate) fn shown_hash(&self, hash: &ChangeHash) -> ChangeHash {
        self.traced(hash).map_or(*hash, |it| it.shown)
    }

    /// Records a stored change after its dependencies. Returns its shown form, if that may differ.
    pub(crate) fn show<C: Receivable>(&mut self, change: &C) -> Option<C> {
        self.all.first()?;
        let (seen, stored) = (self.seen_by(change), change.hash());
        let begun = self.all.iter().find(|it| it.rank.1 == stored);
        let deps = change.deps().iter().filter_map(|it| self.traced(it));
        // A client of automerge that has both branches of its actor continues the one with its name.
        let previous = deps
            .filter(|it| follows(change, &it.place.0, it.place.1))
            .min_by_key(|it| self.shown_as(&it.branch).0 != it.place.0);
        let branch = begun.map(|it| &it.name).or(previous.map(|it| &it.branch));
        let branch =
            branch.unwrap_or_else(|| self.branch_of(change.actor(), change.first_counter(), &seen));
        let (own, earlier) = self.shown_as(branch);
        let rename = |actor: &ActorId, counter| match contains(change, actor, counter) {
            true => own.clone(),
            false => self.shown_as(self.branch_of(actor, counter, &seen)).0,
        };
        let deps = change.deps().iter().map(|it| self.shown_hash(it));
        let shown = match self.is_renamed(&seen) {
            true => change.rewritten(
                deps.collect(),
                change.seq().saturating_sub(earlier),
                &rename,
            ),
            false => None,
        };
        let traced = TracedChange {
            stored,
            shown: shown.as_ref().map_or(stored, C::hash),
            place: (change.actor().clone(), change.seq()),
            branch: branch.clone(),
            seen,
        };
        for hash in [stored, traced.shown] {
            self.by_hash.insert(hash, self.changes.len());
        }
        self.changes.push(traced);
        shown
    }

    /// Returns the stored form of an edit of the shown document, if that may differ.
    pub(crate) fn stored<C: Receivable>(&self, change: &C) -> Option<C> {
        let seen = Some(self.seen_by(change)).filter(|it| self.is_renamed(it))?;
        let rename = |actor: &ActorId, counter| {
            if contains(change, actor, counter) {
                return actor.clone();
            }
            let mut name = self.branch_of(actor, counter, &seen);
            for branch in self.among(&seen).rev() {
                let rivals = self.among(&seen).filter(|it| it.parent == branch.parent);
                if branch.name == *name && rivals.count() == 1 {
                    name = &branch.parent;
                }
            }
            name.clone()
        };
        let deps = change.deps().iter().map(|it| self.stored_hash(it));
        change.rewritten(deps.collect(), change.seq(), &rename)
    }

    fn traced(&self, hash: &ChangeHash) -> Option<&TracedChange> {
        self.changes.get(*self.by_hash.get(hash)?)
    }

    fn seen_by(&self, change: &impl Receivable) -> Vec<bool> {
        let mut seen = Vec::from_iter(self.all.iter().map(|it| it.rank.1 == change.hash()));
        for dep in change.deps().iter().filter_map(|it| self.traced(it)) {
            seen.iter_mut()
                .zip(&dep.seen)
                .for_each(|(own, theirs)| *own |= theirs);
        }
        seen
    }

    fn among(&self, seen: &[bool]) -> impl DoubleEndedIterator<Item = &ActorBranch> {
        self.all.iter().zip(seen).filter(|it| *it.1).map(|it| it.0)
    }

    fn is_renamed(&self, seen: &[bool]) -> bool {
        self.among(seen).any(|it| it.shown.0 == it.name)
    }

    /// Returns the name of the innermost branch with an operation.
    fn branch_of<'a>(&'a self, mut name: &'a ActorId, counter: u64, seen: &[bool]) -> &'a ActorId {
        for branch in self.among(seen) {
            if branch.first <= counter && branch.parent == *name {
                name = &branch.name;
            }
        }
        name
    }

    fn shown_as(&self, name: &ActorId) -> (ActorId, u64) {
        let branch = self.all.iter().find(|it| it.name == *name);
        branch.map_or_else(|| (name.clone(), 0), |it| it.shown.clone())
    }
}

fn follows(change: &impl Receivable, actor: &ActorId, seq: u64) -> bool {
    change.actor() == actor && change.seq().checked_sub(1) == Some(seq)
}

fn contains(change: &impl Receivable, actor: &ActorId, counter: u64) -> bool {
    change.actor() == actor && counter >= change.first_counter()
}
