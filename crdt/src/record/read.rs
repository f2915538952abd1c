//! Merges the concurrent registers of a key into one record.

use alloc::borrow::Cow;
use alloc::vec::Vec;
use core::mem::take;

use super::adopt;
use super::cells::{FieldCell, WriteId, sorted};
use super::json::{Container, json_fields};
use super::manifest::Manifest;
use super::tree::{Members, Versions, combined};
use crate::hidden_map::{Sibling, WITNESS};
use crate::{CausalContext, Dot, Kind, Object, Op};

/// A record with the write of each value: the content of one register, or the join of several.
#[derive(Debug, Default)]
pub(super) struct RecordState<'a> {
    pub(super) fields: Members<'a>,
    /// The writes that the state has or has replaced. A register without a manifest knows of none.
    pub(super) seen: CausalContext,
    pub(super) witnesses: Vec<Witness>,
    /// Whether the state descends from an update without a manifest.
    pub(super) has_adopted: bool,
}

/// The entry that vouches for a write. It belongs to the first update that has stored the write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Witness {
    pub(super) write: Dot,
    pub(super) dot: Dot,
    /// The number of dots that the update has after its witness.
    pub(super) further_dots: u64,
}

impl Witness {
    /// Returns the last dot of the update.
    pub(super) const fn register(&self) -> Dot {
        Dot::new(
            self.dot.replica,
            self.dot.counter.saturating_add(self.further_dots),
        )
    }
}

/// Bounds the work for a forged witness.
const MISSED_DOTS_MAX: usize = 512;

#[doc(hidden)]
impl Object {
    /// Returns the merged versions of a record, the shown one first, or `None` if no update has
    /// written the register. The other versions have the further values of fields in conflict.
    pub fn record_versions(&self) -> Option<Vec<Vec<u8>>> {
        self.registers().find(|it| self.mark_of(it.0).is_some())?;
        if let Some(only) = self.only_version() {
            return Some([only.clone()].into());
        }
        let state = RecordState::of(self);
        let mut versions =
            Vec::from_iter(combined(Container::Object, &state.versions()).map(Vec::from));
        let latest = self.as_register()?.latest();
        for other in self.other_values() {
            let at = if Some(other) == latest {
                0
            } else {
                versions.len()
            };
            versions.insert(at, other.clone());
        }
        Some(versions)
    }

    /// Returns the value that a register shows, which for a record is the merged one.
    pub fn shown_register(&self) -> Option<Cow<'_, [u8]>> {
        match self.record_versions() {
            Some(versions) => versions.into_iter().next().map(Cow::from),
            None => self.as_register()?.latest().map(Cow::from),
        }
    }

    /// Returns the operations that write the shown values again, and a record as its versions.
    pub fn rewrite_merged(&self) -> Option<Vec<Op>> {
        let mut operations = Vec::new();
        for value in self.shown_values() {
            match self
                .record_versions()
                .filter(|_| value.kind() == Kind::Register)
            {
                Some(versions) => operations.extend(versions.into_iter().rev().map(Op::Put)),
                None => operations.extend(value.content()?.rewrite(value.kind())?),
            }
        }
        Some(operations)
    }

    /// Returns the dots of updates that have not arrived, but of which the record has copies.
    pub fn missed_updates(&self) -> CausalContext {
        match self.removed().is_empty() || self.record_edits().is_none() {
            true => CausalContext::new(),
            false => self.missed_dots(&RecordState::of(self).witnesses),
        }
    }

    pub(super) fn missed_dots(&self, witnesses: &[Witness]) -> CausalContext {
        // Members check removed dots, but no manifests. A forged witness thus reaches no future dot.
        let proven = witnesses
            .iter()
            .filter(|it| self.removed().contains(it.register()));
        let dots = proven.flat_map(|it| {
            (it.dot.counter..=it.register().counter).map(|at| Dot::new(it.dot.replica, at))
        });
        let mut missed = CausalContext::new();
        dots.take(MISSED_DOTS_MAX).for_each(|it| missed.insert(it));
        missed
    }

    /// Returns the concurrent values of the register that are no JSON objects.
    pub(super) fn other_values(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.registers()
            .map(|it| it.2)
            .filter(|it| json_fields(it).is_none())
    }

    /// Returns the register, without parsing it, if there is nothing to merge.
    fn only_version(&self) -> Option<&Vec<u8>> {
        let mut registers = self.registers();
        let (dot, _, json) = registers.next().filter(|_| registers.next().is_none())?;
        let manifest = Manifest::open(self.manifest_of(dot)?)?;
        let has_all = self
            .edits()
            .flat_map(|it| it.1)
            .all(|it| manifest.seen.contains(it.0));
        (has_all && !manifest.has_rivals()).then_some(json)
    }
}

impl<'a> RecordState<'a> {
    /// Joins the states of all registers that are JSON objects.
    pub(super) fn of(object: &'a Object) -> Self {
        let mut states = Vec::from_iter(
            object
                .registers()
                .filter_map(|it| Self::of_register(object, it)),
        );
        let mut joined = Self::default();
        for state in &mut states {
            joined.seen.join(&state.seen);
            joined.witnesses.append(&mut state.witnesses);
            joined.has_adopted |= state.has_adopted;
        }
        if joined.has_adopted {
            adopt::add_edits(object, &mut states, &mut joined.seen);
        }
        object.registers().for_each(|it| joined.seen.insert(it.0));
        joined.witnesses = sorted(joined.witnesses, |it| *it);
        joined.witnesses.dedup();
        let states = states.iter_mut().map(|it| (take(&mut it.fields), &it.seen));
        joined.fields = Members::join(states.collect(), &joined.replaced_writes(object));
        joined
    }

    fn of_register(object: &'a Object, register: Sibling<'a>) -> Option<Self> {
        let (dot, json) = (register.0, str::from_utf8(register.2).ok()?);
        json_fields(register.2)?;
        let stored = object.manifest_of(dot).and_then(|it| {
            let mut manifest = Manifest::open(it)?;
            // An invented write must not be shown in preference to later updates.
            (manifest.hlc_max, manifest.proven) = (register.1, object.past_dots());
            manifest.state(json)
        });
        Some(stored.unwrap_or_else(|| {
            let hlc = adopt::time_of(&adopt::origin(object, register));
            let whole = FieldCell::new(
                WriteId {
                    hlc,
                    dot,
                    is_update: false,
                },
                json,
            );
            Self {
                fields: Members::split(Container::Object, &mut [whole]),
                has_adopted: object.mark_of(dot).is_some(),
                ..Self::default()
            }
        }))
    }

    /// Returns the writes of which all witnesses were removed.
    fn replaced_writes(&self, object: &Object) -> CausalContext {
        let (mut live, mut replaced) = (CausalContext::new(), CausalContext::new());
        object.entry(WITNESS).for_each(|it| live.insert(it.0));
        let is_gone = |&Witness { dot, .. }: &Witness| {
            object.removed().contains(dot) || object.version().contains(dot) && !live.contains(dot)
        };
        for witnesses in self.witnesses.chunk_by(|one, next| one.write == next.write) {
            if let Some(first) = witnesses.first().filter(|_| witnesses.iter().all(is_gone)) {
                replaced.insert(first.write);
            }
        }
        replaced
    }

    /// Returns the versions of each outermost field, in the order of the names.
    pub(super) fn versions(&self) -> Vec<(&str, Versions<'a>)> {
        let fields = self.fields.named.iter();
        fields
            .map(|(name, it)| (&**name, it.versions(Container::Object)))
            .collect()
    }
}
