//! Computes the delta of an update.

use alloc::string::String;
use alloc::vec::Vec;
use core::mem::take;

use super::adopt;
use super::cells::{FieldCell, WriteId};
use super::json::Container;
use super::manifest::Manifest;
use super::read::{RecordState, Witness};
use super::tree::combined;
use super::update::RecordUpdate;
use crate::hidden_map::{EDIT_MARK, MANIFEST, NewEntry, WITNESS};
use crate::op::within;
use crate::{
    ApplyOp, Bound, Causal, CausalContext, Dot, DotMap, DotStore, Edit, Hlc, Kind, Limits,
    MvRegister, Object, OrMap, Stamp, Value,
};

/// The changes in the queue of a leaf that an update takes the place of.
#[derive(Clone, Debug, Default)]
pub struct Requeued {
    /// The dots of unsent updates. The update writes their entries again, so none of these dots
    /// stays live. Their values keep their writes and their times.
    pub folded: CausalContext,
    /// The last dot of the update, if it is made again and has to keep its number of dots.
    pub last: Option<u64>,
    /// The dot and the time of each edit that an earlier, folded update has written.
    pub writes: Vec<Option<(Dot, Hlc)>>,
    /// The dots of folded updates that keep their writer, while this update gets another one.
    pub seen: CausalContext,
}

/// The dots of an update besides its edits: witness, manifest, mark and register.
const FIXED_DOTS: u64 = 4;
/// The removed outermost fields that a record remembers.
const REMOVED_MAX: usize = 512;
/// Beyond this number of runs, a state forgets the writers that have no value in it any more.
const SEEN_RUNS_MAX: usize = 1_024;
/// The witnesses that stay although no manifest explains them: an update without a manifest has
/// hidden their purpose, or a repair has removed their register before its successor arrived.
const UNKNOWN_WITNESSES_MAX: usize = 32;

impl Object {
    /// Computes the delta of an update. It has consecutive dots, from that of the stamp on.
    ///
    /// # Errors
    /// The key has a value that is no JSON object, or lacks a record that has to exist. The update
    /// fails its [check](RecordUpdate::check), the record gets too large, or a dot has been used.
    #[doc(hidden)]
    pub fn apply_update(
        &self,
        stamp: &Stamp,
        update: &RecordUpdate,
        requeued: &Requeued,
    ) -> Result<Self, ApplyOp> {
        let mut state = self.updated(stamp, update, requeued)?;
        let (mut written, mut replaces) = (update.names(), CausalContext::new());
        for (name, edits) in self.edits() {
            for (dot, ..) in edits {
                if requeued.folded.contains(dot) {
                    written.insert(name);
                } else if !state.seen.contains(dot) {
                    replaces.insert(dot);
                }
            }
        }
        let (first, fields) = (stamp.dot.counter, state.versions());
        let room = requeued
            .last
            .map_or(u64::MAX, |last| last.saturating_sub(first + FIXED_DOTS - 1));
        let edits = adopt::edits_for(
            self,
            &fields,
            &written,
            room.try_into().unwrap_or(usize::MAX),
            &mut replaces,
        );
        let json = combined(Container::Object, &fields)
            .next()
            .unwrap_or_default();
        let last = first
            .saturating_add(edits.len() as u64 + FIXED_DOTS - 1)
            .max(requeued.last.unwrap_or_default());
        let after = stamp.claim_after.unwrap_or(first.saturating_sub(1));
        let whole = Stamp {
            dot: Dot::new(stamp.dot.replica, last),
            claim_after: Some(after),
            ..*stamp
        };
        self.check_stamp(stamp).and(self.check_stamp(&whole))?;

        state.seen.insert_run(stamp.dot.replica, after + 1..=last);
        replaces.join(&state.renew_witnesses(self, stamp.dot, last - first, &requeued.folded));
        state.shorten_seen(self);
        state.prove_seen(self, stamp.dot, &mut replaces);
        let previous = self
            .registers()
            .chain(self.entry(MANIFEST))
            .chain(self.entry(EDIT_MARK));
        previous.for_each(|it| replaces.insert(it.0));
        self.value(Kind::Expiry)
            .inspect(|it| it.visit(&mut |dot| replaces.insert(dot)));

        let origin = self.registers().map(|it| adopt::origin(self, it)).max();
        let mut entries = Vec::from_iter((first + 1..).zip(edits));
        entries.push((first, (WITNESS.into(), Vec::new())));
        entries.push((last - 2, (MANIFEST.into(), state.manifest(&json))));
        entries.push((last - 1, (EDIT_MARK.into(), origin.unwrap_or_default())));
        let store = store_of(entries, json, whole.dot, stamp.hlc)?;
        Ok(Self(Edit { store, replaces }.at(&whole)))
    }

    /// Returns the dot and the time that each edit of an update has in this delta of the update.
    #[doc(hidden)]
    pub fn writes_of(&self, update: &RecordUpdate) -> Vec<Option<(Dot, Hlc)>> {
        let fields = RecordState::of(self).fields;
        let writes = update.edits.iter().map(|edit| {
            // An edit that only creates a container may have found it there.
            Container::of_bracket(&edit.json).is_none().then_some(())?;
            fields.write_at(&edit.path).map(|it| (it.dot, it.hlc))
        });
        writes.collect()
    }

    /// Returns the delta of an update with an earlier time, and with the same dots and values.
    #[doc(hidden)]
    pub fn backdated_update(&self, hlc: Hlc) -> Option<Self> {
        let (dot, _, json) = self.registers().next()?;
        let (json, mut manifest) = (
            str::from_utf8(json).ok()?,
            Manifest::open(self.manifest_of(dot)?)?,
        );
        manifest.hlc_max = hlc;
        let (manifest, mut entries) = (manifest.state(json)?.manifest(json), Vec::new());
        for (_, name, _) in self.as_map()?.fields() {
            let (dot, _, value) = self.entry(name).next()?;
            let value = if name == MANIFEST { &manifest } else { value };
            entries.push((dot.counter, (name.into(), value.clone())));
        }
        let store = store_of(entries, json.into(), dot, hlc).ok()?;
        Some(Self(Causal::new(
            store,
            self.version().clone(),
            self.removed().clone(),
        )))
    }

    fn updated<'a>(
        &'a self,
        stamp: &Stamp,
        update: &'a RecordUpdate,
        requeued: &Requeued,
    ) -> Result<RecordState<'a>, ApplyOp> {
        update.check()?;
        match self.as_register() {
            Some(_) if self.other_values().next().is_some() => return Err(ApplyOp::NoRecord),
            None if self.shows_value() => return Err(ApplyOp::NoRecord),
            None if update.must_exist => return Err(ApplyOp::MissingRecord),
            Some(_) | None => {}
        }
        let mut state = RecordState::of(self);
        state.drop_unproven(self, stamp.dot);
        // A `put` has no manifest, so the first update after it records the writes that it has replaced.
        if self.as_register().is_some() && self.as_map().is_none() && self.removed().is_empty() {
            state.seen.join(self.version());
        }
        state.fields.drop_removed(REMOVED_MAX);
        state.seen.join(&requeued.seen);
        let mut writes = requeued.writes.iter().copied();
        // New members come behind all present ones.
        for (edit, offset) in update.edits.iter().zip(usize::MAX / 2..) {
            let (dot, hlc) = writes.next().flatten().unwrap_or((stamp.dot, stamp.hlc));
            state.seen.insert(dot);
            let write = WriteId {
                hlc,
                dot,
                is_update: true,
            };
            state
                .fields
                .write(&edit.path, FieldCell::new(write, &edit.json), offset)?;
        }
        Ok(state)
    }
}

impl RecordState<'_> {
    /// Gives the writes without a witness the one at `dot`. Returns the dots to replace.
    fn renew_witnesses(
        &mut self,
        object: &Object,
        dot: Dot,
        further_dots: u64,
        folded: &CausalContext,
    ) -> CausalContext {
        let (mut before, mut writes) = (take(&mut self.witnesses), self.writes());
        writes.dedup_by_key(|it| it.dot);
        for WriteId { dot: write, .. } in writes {
            let own = before
                .iter()
                .skip(before.partition_point(|it| it.write < write));
            let own = own.take_while(|it| it.write == write);
            self.witnesses
                .extend(own.filter(|it| !folded.contains(it.dot)));
            if self.witnesses.last().is_none_or(|it| it.write != write) {
                self.witnesses.push(Witness {
                    write,
                    dot,
                    further_dots,
                });
            }
        }
        let mut used = CausalContext::new();
        self.witnesses.iter().for_each(|it| used.insert(it.dot));
        before.retain(|it| !used.contains(it.dot));
        let (mut unused, mut spared) = (object.missed_dots(&before), 0..UNKNOWN_WITNESSES_MAX);
        for (dot, ..) in object.entry(WITNESS).filter(|it| !used.contains(it.0)) {
            if self.seen.contains(dot) || spared.next().is_none() {
                unused.insert(dot);
            }
        }
        // Replacing their registers again proves to a replica behind a gap that these updates exist.
        for register in self.witnesses.iter().map(Witness::register) {
            if object.version().contains(register) || object.removed().contains(register) {
                unused.insert(register);
            }
        }
        unused
    }

    /// Keeps the seen writes from growing with the age of the record.
    fn shorten_seen(&mut self, object: &Object) {
        // A deadline follows each update of an expiring key, and would end the run of its writer.
        object.value(Kind::Expiry).inspect(|it| {
            it.visit(&mut |dot| {
                if self.seen.contains(Dot::new(dot.replica, dot.counter - 1)) {
                    self.seen.insert(dot);
                }
            });
        });
        if self.seen.runs_len() > SEEN_RUNS_MAX {
            let seen = take(&mut self.seen);
            let edits = object.edits().flat_map(|it| it.1).map(|it| it.0);
            let latest = object.registers().map(|it| it.0);
            for dot in self
                .witnesses
                .iter()
                .flat_map(|it| [it.write, it.dot])
                .chain(edits)
                .chain(latest)
            {
                seen.run_of(dot)
                    .into_iter()
                    .for_each(|run| self.seen.insert_run(dot.replica, run));
            }
        }
    }
}

/// Returns the hidden map with these entries at their counters, and the register at the `last` dot.
fn store_of(
    entries: Vec<(u64, NewEntry)>,
    json: String,
    last: Dot,
    hlc: Hlc,
) -> Result<DotMap<Kind, Value>, ApplyOp> {
    let bytes = entries
        .iter()
        .map(|(_, it)| it.0.len() + it.1.len())
        .sum::<usize>()
        + json.len();
    within(Bound::Bytes, bytes, Limits::DEFAULT.bytes_max)?;
    let register = |counter, value| {
        Value::Register(
            MvRegister::default()
                .put(Dot::new(last.replica, counter), hlc, value)
                .store,
        )
    };
    let mut map = Vec::new();
    for (counter, (name, value)) in entries {
        within(Bound::KeyBytes, name.len(), Limits::DEFAULT.key_bytes_max)?;
        map.push(((Kind::Register, name), register(counter, value)));
    }
    let values = [
        register(last.counter, json.into()),
        Value::Map(OrMap(DotMap::from_entries(map))),
    ];
    Ok(DotMap::from_entries(Vec::from(
        values.map(|it| (it.kind(), it)),
    )))
}
