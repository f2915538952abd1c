//! The writes and reads of one key, and the checks that follow from them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meshwork_crdt::{CausalContext, Dot, Kind};

use super::check::{Check, hash, never_written};
use super::record::Write;
use super::token::pieces;
use super::{Effect, Failure, Look, Outcome, Placement, Seen, Shown, Slot, Wrong};

/// Everything that is known about one key.
#[derive(Debug, Default)]
pub(super) struct Book {
    writes: Vec<Write>,
    places: BTreeMap<Slot, WrittenPlace>,
    /// Writes that can remove values at more than one place.
    pub(super) wide: Vec<usize>,
    /// The version with which the value of a write was first shown, by write.
    present: BTreeMap<usize, CausalContext>,
    /// The version with which the value of a write was first missing after its removal, by write.
    pub(super) gone: BTreeMap<usize, CausalContext>,
    /// The last version that a read showed, and its time, by node and client.
    last: BTreeMap<(u32, u32), (Duration, CausalContext)>,
    /// The union of all versions that were ever shown.
    shown: CausalContext,
    /// The commit number of each text in the replayed history, by the hash of the text.
    pub(super) history: BTreeMap<[u8; 32], usize>,
    commits: usize,
    /// Whether the oracle does not follow the effect of some write to the key.
    opaque: bool,
}

/// The writes at one place under the key.
#[derive(Debug, Default)]
pub(super) struct WrittenPlace {
    /// The writes that leave a value.
    pub(super) leave: Vec<usize>,
    /// The write that leaves each value.
    pub(super) values: BTreeMap<Vec<u8>, usize>,
    /// The writes that remove everything at this place.
    pub(super) cover: Vec<usize>,
    /// The writes that remove one value, by value.
    pub(super) take: BTreeMap<Vec<u8>, Vec<usize>>,
}

/// A broken promise, and the writes that it concerns.
pub(super) type Finding = (Wrong, Vec<usize>);

impl Book {
    pub(super) fn begin(&mut self, write: Write) -> usize {
        let index = self.writes.len();
        self.opaque |= write.effect == Effect::Other;
        match write.effect.slot() {
            None => self.wide.push(index),
            Some(slot) if slot.kind == Kind::Map => self.wide.push(index),
            Some(slot) => {
                let place = self.places.entry(slot.clone()).or_default();
                place.note(index, &write.effect);
            }
        }
        self.writes.push(write);
        index
    }

    /// Records the answer to a write. Returns the broken promise that the answer reveals, if any.
    pub(super) fn end(
        &mut self,
        index: usize,
        now: Duration,
        answer: Result<Option<Dot>, Failure>,
    ) -> Option<Finding> {
        let write = self.writes.get_mut(index)?;
        let node = write.request.node;
        let was_shown = write.is_kept();
        write.end = Some(now);
        match answer {
            Ok(dot) => {
                write.dot = dot;
                write.outcome = Outcome::Acknowledged;
                write.known.entry(node).or_insert(now);
            }
            Err(failure) => {
                match &failure {
                    Failure::Kept(_) => drop(write.known.entry(node).or_insert(now)),
                    Failure::Unknown(_) => write.end = None,
                    Failure::Refused(_) => {}
                }
                write.outcome = Outcome::Failed(failure);
            }
        }
        (write.is_refused() && was_shown).then(|| (Wrong::Refused, vec![index]))
    }

    /// Adds the next text of the history that is replayed into the key, and returns its number.
    pub(super) fn add_commit(&mut self, text: &str) -> usize {
        self.history.entry(hash("")).or_insert(0);
        self.commits += 1;
        self.history.insert(hash(text), self.commits);
        self.commits
    }

    pub(super) fn write(&self, index: usize) -> Option<&Write> {
        self.writes.get(index)
    }

    /// Checks the value that a read shows, and records the conclusions from it.
    pub(super) fn look(&mut self, placement: Placement, look: &Look, seen: &Seen) -> Vec<Finding> {
        let (found, visible) = self.check(placement, look, seen);
        for (slot, visible) in &visible {
            self.learn(look, slot, seen, visible);
        }
        self.learn_version(placement, look, seen);
        found
    }

    /// Checks the value that a read shows. Returns also the writes whose values it shows, by place.
    pub(super) fn check(
        &self,
        placement: Placement,
        look: &Look,
        seen: &Seen,
    ) -> (Vec<Finding>, BTreeMap<Slot, BTreeSet<usize>>) {
        let (mut found, mut visible) = (Vec::new(), BTreeMap::new());
        self.check_version(placement, look, seen, &mut found);
        let places = self.places.keys().chain(seen.values.keys());
        for slot in places.filter(|_| !self.opaque).collect::<BTreeSet<&Slot>>() {
            let shown = self.check_place(placement, look, slot, seen, &mut found);
            visible.extend(shown.map(|shown| (slot.clone(), shown)));
        }
        (found, visible)
    }

    /// Checks the value at one place. Returns the writes of the values that are shown, if the place
    /// has any that can be told apart.
    fn check_place(
        &self,
        placement: Placement,
        look: &Look,
        slot: &Slot,
        seen: &Seen,
        found: &mut Vec<Finding>,
    ) -> Option<BTreeSet<usize>> {
        let shown = seen.values.get(slot);
        let Some(place) = self.places.get(slot) else {
            found.extend(shown.map(|shown| (never_written(slot, shown), Vec::new())));
            return None;
        };
        let check = Check {
            book: self,
            place,
            placement,
            look,
            version: seen.version.as_ref(),
        };
        let visible = match (slot.kind, shown) {
            (Kind::Flag, shown) => {
                found.extend(check.flag(shown));
                return None;
            }
            (Kind::Counter, shown) => {
                let sum = match shown {
                    Some(Shown::Number(sum)) => *sum,
                    _ => 0,
                };
                found.extend(check.sum(slot, sum));
                return None;
            }
            (Kind::Document, _) if !self.history.is_empty() => {
                let (wrong, visible) = check.history(seen.text_at(slot));
                found.extend(wrong);
                visible
            }
            (Kind::Document, _) => {
                let pieces = pieces(seen.text_at(slot));
                let values = pieces.iter().map(|(_, piece)| piece.as_bytes().to_vec());
                check.values(slot, values.collect(), found)
            }
            (_, Some(Shown::Values(values))) => {
                check.values(slot, values.iter().cloned().collect(), found)
            }
            (_, _) => check.values(slot, Vec::new(), found),
        };
        Some(visible)
    }

    /// Records the conclusions from a read: its node holds all values that it shows, and a value
    /// that it does not show, although the version includes the write, has been removed.
    fn learn(&mut self, look: &Look, slot: &Slot, seen: &Seen, visible: &BTreeSet<usize>) {
        if let Look::Live(request, end) = look {
            for index in visible {
                if let Some(write) = self.writes.get_mut(*index) {
                    write.known.entry(request.node).or_insert(*end);
                }
            }
        }
        // A change of a document that has arrived may still wait for changes that it builds on.
        let version = seen.version.as_ref();
        let Some(version) = version.filter(|_| slot.kind != Kind::Document) else {
            return;
        };
        let leave = self.places.get(slot).map_or(&[][..], |place| &place.leave);
        for index in leave {
            if self.gone.contains_key(index) {
                continue;
            }
            if visible.contains(index) {
                let present = self.present.entry(*index);
                present.or_insert_with(|| version.clone());
                continue;
            }
            let dot = self.writes.get(*index).and_then(|write| write.dot);
            let present = self.present.get(index);
            if dot.is_some_and(|dot| version.contains(dot))
                || present.is_some_and(|present| version.is_superset(present))
            {
                self.present.remove(index);
                self.gone.insert(*index, version.clone());
            }
        }
    }

    fn check_version(
        &self,
        placement: Placement,
        look: &Look,
        seen: &Seen,
        found: &mut Vec<Finding>,
    ) {
        // A replica that has collected the tombstone of a deleted key knows less about the key than
        // one that has not.
        let Some((version, forgotten)) = seen.version.as_ref().zip(seen.forgotten.as_ref()) else {
            return;
        };
        let mut known = version.clone();
        known.join(forgotten);
        let version = &known;
        let missing = |write: &Write| {
            let dot = write.dot.filter(|dot| !version.contains(*dot));
            dot.is_some() && placement.must_show(write, look)
        };
        let lost: Vec<usize> = (0..self.writes.len())
            .filter(|index| self.writes.get(*index).is_some_and(missing))
            .collect();
        if !lost.is_empty() {
            found.push((Wrong::Lost, lost));
        }
        match look {
            Look::Live(request, _) if placement.nodes_keep_copies() => {
                let before = self
                    .last
                    .iter()
                    .filter(|((node, _), (end, _))| *node == request.node && *end <= request.start);
                for (_, (_, last)) in before {
                    if !self.covers(version, last) {
                        found.push((Wrong::WentBack, Vec::new()));
                    }
                }
            }
            Look::End { .. } if !self.covers(version, &self.shown) => {
                found.push((Wrong::Forgotten, Vec::new()));
            }
            Look::Live(..) | Look::End { .. } | Look::Answer => {}
        }
    }

    /// Whether a version has all writes of this key that another version has. Anything else in a
    /// version disappears with the tombstone of the deleted key.
    fn covers(&self, version: &CausalContext, other: &CausalContext) -> bool {
        let mut dots = self.writes.iter().filter_map(|write| write.dot);
        dots.all(|dot| version.contains(dot) || !other.contains(dot))
    }

    fn learn_version(&mut self, placement: Placement, look: &Look, seen: &Seen) {
        let (Look::Live(request, end), Some(version)) = (look, &seen.version) else {
            return;
        };
        self.shown.join(version);
        let last = (*end, version.clone());
        self.last.insert((request.node, request.client), last);
        if !placement.nodes_keep_copies() {
            return;
        }
        let lacks = |write: &Write| write.dot.is_some_and(|dot| !version.contains(dot));
        let lacking = self.writes.iter().enumerate();
        let lacking = lacking
            .filter(|(_, write)| lacks(write) && !self.may_be_collected(write, request.start));
        let lacking: Vec<usize> = lacking.map(|(index, _)| index).collect();
        for index in lacking {
            if let Some(write) = self.writes.get_mut(index) {
                let until = write.lacked.entry(request.node).or_default();
                *until = request.start.max(*until);
            }
        }
    }

    /// Whether a write may have been removed, and the tombstone collected, which takes less than a
    /// second. The dot is then missing from all versions, even on nodes that had the write.
    fn may_be_collected(&self, write: &Write, now: Duration) -> bool {
        let removes =
            |other: &Write| other.request.start < now && other.effect.covers(&write.effect);
        write.request.start < now && self.writes.iter().any(removes)
    }
}

impl WrittenPlace {
    fn note(&mut self, index: usize, effect: &Effect) {
        if let Effect::Take(_, value) = effect {
            self.take.entry(value.clone()).or_default().push(index);
            return;
        }
        if matches!(effect, Effect::Put(..) | Effect::Clear(_)) {
            self.cover.push(index);
        }
        if !matches!(effect, Effect::Clear(_)) {
            self.leave.push(index);
        }
        if let Some(value) = effect.value() {
            self.values.insert(value.clone(), index);
        }
    }
}
