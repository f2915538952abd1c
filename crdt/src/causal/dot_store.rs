//! The operations that all dot stores share.

use alloc::vec::Vec;
use core::cell::Cell;
use core::fmt::Debug;
use core::ops::RangeInclusive;

use crate::causal::few::Few;
use crate::{CausalContext, Dot, Receipt, Receipts, ReplicaId};

/// A container whose content is identified by dots, and which joins by one rule.
///
/// A dot stays live if it is live on both sides, or if the other side has never seen it.
///
/// Source: Almeida, Shoker, Baquero, "Delta state replicated data types" (2018), section 7. Where
/// we differ: an entry that the other side lacks is joined by [`DotStore::retain`] instead of with
/// an empty store. A store therefore needs no default, and one map can hold stores of several
/// kinds.
pub trait DotStore: Clone + PartialEq + Debug {
    /// Joins `other` into this store. `contexts` contains the dots that both sides have seen.
    ///
    /// A join succeeds for all states, including hostile ones in which one dot has two meanings.
    /// The result does not depend on the order of joins.
    fn join(&mut self, other: &Self, contexts: &Contexts<'_>);

    /// Calls `visitor` with every live dot, in any order.
    fn visit(&self, visitor: &mut dyn FnMut(Dot));

    /// Removes every live dot for which `keep` returns false, and every container that becomes
    /// empty.
    ///
    /// `keep` is called once for each live dot.
    fn retain(&mut self, keep: &mut dyn FnMut(Dot) -> bool);

    /// Returns a copy with only the live dots for which `keep` returns true.
    ///
    /// `keep` is called once for each live dot. Only the selected content is copied.
    #[must_use]
    fn kept(&self, keep: &mut dyn FnMut(Dot) -> bool) -> Self;

    /// Returns whether no dot is live.
    fn is_empty(&self) -> bool;

    /// Returns `true` only if this store has all entries of `part`. It does not visit the other
    /// entries, and may return `false` if it would have to.
    fn has_entries_of(&self, part: &Self) -> bool {
        self == part
    }

    /// Calls `show` with the receipt that a removal must record for each live sum. Most stores have
    /// no sums.
    fn show_sums(&self, _show: &mut dyn FnMut(&Receipt)) {}

    /// Records the receipts of removals, and replaces those that were recorded before for the same
    /// replicas.
    ///
    /// The amounts in a receipt do not count in a later sum that still includes them.
    fn note_receipts(&mut self, _receipts: &Receipts) {}
}

/// The knowledge of both sides of a join, which decides whether a dot is live or removed.
#[derive(Debug)]
pub struct Contexts<'a> {
    mine: [&'a CausalContext; 2],
    theirs: [&'a CausalContext; 2],
    /// Whether neither side knows any dot of the other. The join then removes nothing, and only has
    /// to look at the incoming entries, which makes a join with a small delta cheap, however large
    /// the state is.
    pub(crate) disjoint: bool,
    /// Upper limit for the number of dots that are live here, known to the other side, and not met
    /// yet in this join.
    ///
    /// At 0, no other dot can be removed here, because a dot is live in one place only. A delta
    /// that replaces only the dots at its own place is therefore as cheap as a delta that replaces
    /// nothing.
    unmet: Cell<u64>,
    /// Whether the other side is a write of this replica, which will probably write more.
    writes: bool,
}

impl<'a> Contexts<'a> {
    /// Creates the contexts of a join.
    ///
    /// Each side has the dots that it has seen, and those that it knows to be removed without
    /// having seen them.
    #[must_use]
    #[inline]
    pub fn new(mine: [&'a CausalContext; 2], theirs: [&'a CausalContext; 2]) -> Self {
        let ([seen, removed], [their_seen, their_removed]) = (mine, theirs);
        // Every live dot has been seen, so the dots in common are an upper limit.
        let unmet = seen.common_len(their_seen);
        let unmet = unmet.saturating_add(seen.common_len(their_removed));
        Self {
            mine,
            theirs,
            disjoint: unmet == 0
                && removed.is_disjoint(their_seen)
                && removed.is_disjoint(their_removed),
            unmet: Cell::new(unmet),
            writes: false,
        }
    }

    /// Marks the other side as a write of this replica.
    pub(crate) const fn of_own_write(mut self) -> Self {
        self.writes = true;
        self
    }

    /// Returns whether the other side is a write of this replica. A store may then prepare for the
    /// next one.
    pub(crate) const fn is_own_write(&self) -> bool {
        self.writes
    }

    /// Returns the runs that the other side has seen or removed, if they are few compared with
    /// `live` dots.
    fn few_theirs(
        &self,
        live: usize,
    ) -> Option<impl Iterator<Item = (ReplicaId, RangeInclusive<u64>)> + '_> {
        let runs_max = live / 8;
        let runs = || self.theirs.into_iter().flat_map(CausalContext::runs);
        (runs_max > 0 && runs().take(runs_max).count() < runs_max).then(runs)
    }

    /// Returns the first dots that the other side has removed without having seen them.
    pub(crate) fn first_removed(&self) -> impl Iterator<Item = Dot> + '_ {
        let [_, removed] = self.theirs;
        let firsts = removed.runs().take(REMOVED_LOOK);
        firsts.map(|(replica, run)| Dot::new(replica, *run.start()))
    }

    /// Returns whether a dot that is live only on this side stays live.
    #[must_use]
    #[inline]
    pub fn keeps_mine(&self, dot: Dot) -> bool {
        let [seen, removed] = self.theirs;
        self.disjoint || !(seen.contains(dot) || removed.contains(dot))
    }

    /// Returns whether a dot that is live only on the other side becomes live here.
    #[must_use]
    #[inline]
    pub fn takes_theirs(&self, dot: Dot) -> bool {
        let [seen, removed] = self.mine;
        self.disjoint || !(seen.contains(dot) || removed.contains(dot))
    }

    /// Like [`Contexts::keeps_mine`], but must be called exactly once for each dot that is live
    /// only on this side.
    #[inline]
    pub(crate) fn meet_mine(&self, dot: Dot) -> bool {
        let keeps = self.keeps_mine(dot);
        if !keeps {
            self.meet_both();
        }
        keeps
    }

    /// Records that a dot is live on both sides. Must be called once for each such dot.
    #[inline]
    pub(crate) fn meet_both(&self) {
        self.unmet.set(self.unmet.get().saturating_sub(1));
    }

    /// Returns whether no other dot of this side can be removed.
    #[inline]
    pub(crate) fn all_met(&self) -> bool {
        self.unmet.get() == 0
    }
}

/// Maximum number of removed dots that a store looks up before it visits all of its dots.
const REMOVED_LOOK: usize = 8;

impl<V> Few<Dot, V> {
    /// Removes the dots that the other side of a join has seen and no longer has.
    ///
    /// If the other side is a small delta, this looks up the dots that it names, instead of
    /// visiting all dots.
    pub(crate) fn drop_removed(&mut self, other: &Self, contexts: &Contexts<'_>) {
        if contexts.all_met() {
            return;
        }
        let stays = |dot: Dot| match other.get(&dot) {
            Some(_) => {
                contexts.meet_both();
                true
            }
            None => contexts.meet_mine(dot),
        };
        let Some(runs) = contexts.few_theirs(self.len()) else {
            return self.retain(|dot, _| stays(*dot));
        };
        let mut gone = Vec::new();
        for (replica, run) in runs {
            let run = Dot::new(replica, *run.start())..=Dot::new(replica, *run.end());
            let dots = self.range(run).map(|(dot, _)| *dot);
            gone.extend(dots.filter(|dot| !stays(*dot)));
        }
        for dot in gone {
            self.remove(&dot);
        }
    }
}
