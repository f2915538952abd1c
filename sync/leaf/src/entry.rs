//! One key of a leaf: its confirmed object, its pending changes, and the object that it shows.
//!
//! A change is *contested* if the confirmed object has its dots before a member has accepted it.
//! Another copy of the store may have used these dots for other values, and a join would then hide
//! the values of both. Until the member answers, the key therefore shows its changes on the last
//! uncontested state, and new changes replace only the values of that state.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::{Dot, Object};

use crate::record::QueuedChange;

type Queue = BTreeMap<u64, QueuedChange>;

#[derive(Clone, Debug, Default)]
pub(crate) struct Entry {
    pub(crate) confirmed: Object,
    /// The last dot that this leaf has drawn for the key.
    pub(crate) written: Option<Dot>,
    pub(crate) pending: BTreeSet<u64>,
    /// The join with the pending changes, if there are any.
    pub(crate) joined: Option<Box<Object>>,
    /// Earlier confirmed states, each with the last change that was made on it, or with [`PINNED`].
    /// A change that is made again must replace only the values that its author saw.
    pub(crate) bases: Vec<(u64, Object)>,
}

/// Further changes are made again on an older state, which can only leave more concurrent values.
const BASES_MAX: usize = 8;
/// Marks the last base while a change is contested, because all further changes are made on it.
const PINNED: u64 = u64::MAX;

impl Entry {
    pub(crate) fn shown(&self) -> &Object {
        self.joined.as_deref().unwrap_or(&self.confirmed)
    }

    fn pinned(&self) -> Option<&Object> {
        let (_, base) = self.bases.last().filter(|it| it.0 == PINNED)?;
        Some(base)
    }

    /// Returns the last change that was made on an earlier state than the shown one, or 0.
    pub(crate) fn rebased_upto(&self) -> u64 {
        let mut ends = self.bases.iter().map(|it| it.0);
        ends.rfind(|it| *it != PINNED).unwrap_or(0)
    }

    /// Returns the state on which a pending change was made.
    pub(crate) fn seen_by(&self, number: u64, queue: &Queue) -> Object {
        let base = self.bases.iter().find(|it| it.0 >= number);
        let mut seen = base.map_or(&self.confirmed, |it| &it.1).clone();
        for earlier in self.pending.range(..number).filter_map(|it| queue.get(it)) {
            seen.join(&earlier.delta);
        }
        seen
    }

    /// Returns the shown object, so that a pending change can be joined.
    pub(crate) fn joined_mut(&mut self) -> &mut Object {
        let joined = self.joined.take();
        let base = self.pinned().unwrap_or(&self.confirmed);
        let joined = joined.unwrap_or_else(|| base.clone().into());
        self.joined.insert(joined)
    }

    pub(crate) fn join_pending(&mut self, queue: &Queue) {
        self.joined = None;
        let pending = core::mem::take(&mut self.pending);
        for change in pending.iter().filter_map(|it| queue.get(it)) {
            self.joined_mut().join(&change.delta);
        }
        self.pending = pending;
    }

    /// Joins a delta of the member.
    pub(crate) fn join(&mut self, delta: Object, queue: &Queue) {
        self.keep_base(&delta, queue);
        if self.pinned().is_none() {
            self.joined.iter_mut().for_each(|it| it.join(&delta));
        }
        match self.confirmed.is_empty() {
            true => self.confirmed = delta,
            false => self.confirmed.join(&delta),
        }
    }

    /// Replaces the confirmed object.
    pub(crate) fn replace(&mut self, object: Object, queue: &Queue) {
        self.keep_base(&object, queue);
        self.confirmed = object;
        if !self.unpin(queue) {
            self.join_pending(queue);
        }
    }

    /// Keeps the confirmed object for the pending changes, before `incoming` changes it.
    fn keep_base(&mut self, incoming: &Object, queue: &Queue) {
        if self.pinned().is_none() {
            let is_contested = self.is_contested_by(incoming, queue);
            if let Some(upto) = is_contested.then_some(PINNED).or_else(|| self.end_base()) {
                self.bases.push((upto, self.confirmed.clone()));
            }
        }
    }

    /// Returns the last pending change if it needs a new base. Otherwise, the last base serves it.
    fn end_base(&mut self) -> Option<u64> {
        let (last, is_full) = (*self.pending.last()?, self.bases.len() >= BASES_MAX);
        match self.bases.last_mut() {
            Some((upto, _)) if is_full || *upto >= last => *upto = last,
            Some(_) | None => return Some(last),
        }
        None
    }

    fn is_contested_by(&self, object: &Object, queue: &Queue) -> bool {
        let changes = self.pending.iter().filter_map(|it| queue.get(it));
        changes.filter(|it| !it.is_recorded()).any(|change| {
            [object.version(), object.removed()]
                .iter()
                .any(|dots| !change.delta.version().common(dots).is_empty())
        })
    }

    /// Shows the confirmed object again if the last contest has ended. Returns whether it has.
    pub(crate) fn unpin(&mut self, queue: &Queue) -> bool {
        let has_ended = self.pinned().is_some() && !self.is_contested_by(&self.confirmed, queue);
        if has_ended {
            self.end_pin();
            self.join_pending(queue);
        }
        has_ended
    }

    /// Turns a pinned base into an ordinary one, for the changes that are pending now.
    pub(crate) fn end_pin(&mut self) {
        if let Some((_, base)) = self.bases.pop_if(|it| it.0 == PINNED)
            && let Some(upto) = self.end_base()
        {
            self.bases.push((upto, base));
        }
    }

    /// Handles new dots of the pending changes. A third copy may have used these dots, too.
    pub(crate) fn review_contest(&mut self, queue: &Queue) {
        let mut bases = self.bases.iter().map(|it| &it.1);
        if self.is_contested_by(&self.confirmed, queue)
            && let Some(base) = bases.rfind(|it| !self.is_contested_by(it, queue)).cloned()
        {
            self.keep_base(&base, queue);
            self.bases.push((PINNED, base));
            self.join_pending(queue);
        }
    }
}
