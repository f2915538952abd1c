//! Makes queued changes again: with other timestamps, as another writer, or as another leaf.

use std::collections::BTreeMap;

use meshwork_crdt::{ApplyOp, CausalContext, Dot, Hlc, Object, Op, ReplicaId, Requeued};
use meshwork_sync::Key;

use crate::identity::{LeafId, LeafIdentity, derive};
use crate::message::Refusal;
use crate::record::{QueuedChange, Record};
use crate::replica::Replica;

/// The state of each key before its next change, with the index of its base.
type SeenKeys = BTreeMap<Key, (Object, Option<usize>)>;

impl Replica {
    /// Gives a new or cloned store its identity. Queued changes belong to the original.
    pub fn become_leaf(&mut self, secret: [u8; 32]) {
        let queue = self.take_queue().into_values();
        for change in queue.filter(|it| !it.is_held && !it.operations.is_empty()) {
            self.apply(Record::Refused(change.refused(Refusal::CopiedStore)));
        }
        self.set_identity(secret);
        self.apply(Record::Grants(self.grants().to_vec()));
    }

    fn set_identity(&mut self, secret: [u8; 32]) {
        let id = (self.setup.identify)(&secret);
        self.apply(Record::Identity(LeafIdentity { secret, id }));
    }

    /// Corrects timestamps that a wrong clock has put after `latest`.
    pub(crate) fn correct_timestamps(&mut self, latest: Hlc) {
        let mut seen = SeenKeys::new();
        let writer = self.writer;
        let written = self
            .queue
            .values()
            .filter_map(|it| Some((it.key.clone(), self.entries.get(&it.key)?.written)));
        let written: BTreeMap<Key, Option<Dot>> = written.collect();
        for mut change in self.take_queue().into_values() {
            let seen = self.seen_by(&change, &mut seen);
            if change.hlc.max(change.delta.hlc_max().unwrap_or_default()) > latest {
                change.hlc = change.hlc.min(latest);
                // A member may have the update already, so its values must keep their writes.
                let corrected = match change.update() {
                    Some(_) => change.delta.backdated_update(change.hlc),
                    None => self.delta_of(&change, seen).ok(),
                };
                change.delta = corrected.unwrap_or(change.delta);
            }
            seen.join_own(&change.delta);
            self.apply(Record::Queued(change));
        }
        // The last dots may belong to changes that have left the queue.
        self.writer = writer;
        for (key, written) in written {
            self.entries.entry(key).or_default().written = written;
        }
    }

    /// Becomes a new leaf that keeps the changes from `first` on, under its own prefixes.
    pub(crate) fn leave_original(&mut self, first: u64) {
        let Some(change) = self.queue.get(&first) else {
            return;
        };
        let LeafIdentity { secret, id } = self.identity;
        let secret = derive("meshwork 2026 cloned leaf", &[&secret, &change.origin()]);

        // The original may have the same blocked changes, and deliver them.
        let earlier = self.queue.range(..first).map(|it| it.1);
        let blocked = earlier.filter(|it| it.obstacle.is_some() && !it.operations.is_empty());
        for refused in Vec::from_iter(blocked.map(|it| it.refused(Refusal::CopiedStore))) {
            self.apply(Record::Refused(refused));
        }

        while let Some((&held, _)) = self.queue.range(..first).next() {
            self.apply(Record::Saved(held));
        }
        self.set_identity(secret);
        self.fork(first, id);
        self.apply(Record::Grants(self.grants().to_vec()));
    }

    /// Makes the changes of the leaf `author` again as a new writer, from `first` on.
    pub(crate) fn fork(&mut self, first: u64, author: LeafId) {
        let Some(mut writer) = self.queue.get(&first).map(QueuedChange::next_writer) else {
            return;
        };
        for entry in self.entries.values_mut() {
            entry.end_pin();
        }
        let (mut seen, mut moved, mut written) =
            (SeenKeys::new(), BTreeMap::new(), BTreeMap::new());
        for mut change in self.take_queue().into_values() {
            if let Some(key) =
                renamed(&change.key, author, self.identity.id).filter(|it| *it != change.key)
            {
                change.key = key;
                // The new key lacks the other fields, so an update leaves its `put` of the record.
                if change.update().is_some() {
                    change.operations.remove(0);
                }
            }
            let seen = self.seen_by(&change, &mut seen);
            if change.first >= first {
                let before = author.replica(change.writer);
                (change.writer, change.is_held) = (writer, false);
                change.obstacle = None;
                let last = written.get(&change.key).copied();
                let folded_after = change.claim_after.map(|it| it.max(first - 1));
                self.choose_dots(&mut change, seen, last);
                writer = change.writer;
                let replica = self.identity.id.replica(writer);
                // Another copy of the store may send the folded changes under the same new dots.
                let is_free = |after: &u64| seen.version().max_of(replica) <= *after;
                change.claim_after = change.claim_after.or(folded_after.filter(is_free));
                let dots = (change.first..).take(change.operations.len());
                moved.extend(dots.map(|at| (Dot::new(before, at), replica)));
                change
                    .operations
                    .iter_mut()
                    .for_each(|it| move_elements(&mut it.0, &moved));
                change.delta = self
                    .forked_delta(&change, seen, Dot::new(before, first))
                    .unwrap_or_default();
                if !change.delta.is_empty() {
                    written.insert(change.key.clone(), Dot::new(replica, change.last));
                }
            }
            seen.join_own(&change.delta);
            let has_failed = change.delta.is_empty() && !change.operations.is_empty();
            let refused = has_failed.then(|| Record::Refused(change.refused(Refusal::Invalid)));
            self.apply(Record::Queued(change));
            refused.into_iter().for_each(|it| self.apply(it));
        }
        self.refuse_broken();
        for entry in self.entries.values_mut() {
            entry.review_contest(&self.queue);
        }
    }

    /// Computes the delta of a change that has got a new writer, like all dots from `fork` on.
    ///
    /// Each path of a folded update keeps its counter and its time. It is thus the same write as in
    /// a copy of the store that has not folded it.
    fn forked_delta(
        &self,
        change: &QueuedChange,
        seen: &Object,
        fork: Dot,
    ) -> Result<Object, ApplyOp> {
        let Some(update) = change.update() else {
            return self.delta_of(change, seen);
        };
        let (stamp, mut kept) = (self.stamp_of(change), CausalContext::new());
        kept.insert_run(fork.replica, 1..=fork.counter - 1);
        let moved = |(dot, hlc): (Dot, Hlc)| match dot.replica != fork.replica || dot < fork {
            true => Some((dot, hlc)),
            false => (dot.counter > change.claim_after?)
                .then_some((Dot::new(stamp.dot.replica, dot.counter), hlc)),
        };
        let writes = change.delta.writes_of(&update).into_iter();
        let requeued = Requeued {
            last: Some(change.last),
            writes: writes.map(|it| moved(it?)).collect(),
            seen: kept.common(change.delta.version()),
            ..Requeued::default()
        };
        seen.apply_update(&stamp, &update, &requeued)
    }

    /// Returns the state that the author of a change saw.
    fn seen_by<'a>(&self, change: &QueuedChange, seen: &'a mut SeenKeys) -> &'a mut Object {
        let (object, joined) = seen.entry(change.key.clone()).or_default();
        if let Some(entry) = self.entries.get(&change.key) {
            let base = entry
                .bases
                .partition_point(|(upto, _)| *upto < change.first);
            if joined.replace(base) != Some(base) {
                // After a contest, a base can be older than the one before it.
                object.clone_from(entry.bases.get(base).map_or(&entry.confirmed, |(_, it)| it));
                let earlier = entry.pending.iter().filter_map(|it| self.queue.get(it));
                earlier.for_each(|it| object.join_own(&it.delta));
            }
        }
        object
    }
}

pub fn renamed(key: &Key, from: LeafId, to: LeafId) -> Option<Key> {
    let name = str::from_utf8(key.name())
        .ok()?
        .replace(&from.to_string(), &to.to_string());
    Key::new(key.namespace(), name.as_bytes()).ok()
}

/// Follows elements of lists to their new ids, which are dots.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "other operations name no element"
)]
fn move_elements(operation: &mut Op, moved: &BTreeMap<Dot, ReplicaId>) {
    let elements = match operation {
        Op::Field { op, .. } => return move_elements(op, moved),
        Op::InsertAfter { after, .. } => [after.as_mut(), None],
        Op::MoveAfter { element, after } => [after.as_mut(), Some(element)],
        Op::WriteElement { element, .. } | Op::RemoveElement(element) => [None, Some(element)],
        _ => return,
    };
    for element in elements.into_iter().flatten() {
        element.replica = moved.get(element).copied().unwrap_or(element.replica);
    }
}
