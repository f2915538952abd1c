//! The stored form of a state, apart from the values that its register has.
//!
//! ```text
//! manifest = version, flags, seen writes, list(dot, time, is update), list(witness), members
//! witness  = index of a write, dot, number of further dots of its update
//! members  = cells of the other names, list(name, cells, list(container, members))
//! cells    = list(index of a write, 0 for the register's value or 1 and JSON, list(fingerprint))
//! ```
//! A member is left out if no write has changed it since its container was written.

use alloc::vec::Vec;

use super::cells::{FieldCell, FieldCells, OVERWRITTEN_MAX, VALUES_MAX, WriteId, sorted};
use super::json::{Container, is_value};
use super::read::{RecordState, Witness};
use super::tree::{Member, Members, offset};
use super::update::RecordUpdate;
use crate::wire::{Reader, Writer};
use crate::{CausalContext, Dot, Hlc, Limits, ReplicaId};

/// A manifest of which the head has been read.
pub(super) struct Manifest<'a> {
    flags: u8,
    pub(super) seen: CausalContext,
    /// Later times of writes are read as this one.
    pub(super) hlc_max: Hlc,
    /// The writes to which `hlc_max` does not apply.
    pub(super) proven: CausalContext,
    reader: Reader<'a>,
    writes: Vec<WriteId>,
}

const HAS_RIVALS: u8 = 1;
const HAS_ADOPTED: u8 = 2;

impl<'a> Manifest<'a> {
    pub(super) fn open(bytes: &'a [u8]) -> Option<Self> {
        let mut reader = Reader::with_version(bytes, &Limits::LOCAL).ok()?;
        let (flags, seen) = (reader.byte().ok()?, CausalContext::read(&mut reader).ok()?);
        Some(Self {
            flags,
            seen,
            hlc_max: Hlc::from_bits(u64::MAX),
            proven: CausalContext::new(),
            reader,
            writes: Vec::new(),
        })
    }

    /// Whether the state has values that its register does not show.
    pub(super) const fn has_rivals(&self) -> bool {
        self.flags & HAS_RIVALS != 0
    }

    /// Returns the state, or `None` if the manifest is malformed.
    pub(super) fn state(mut self, register: &'a str) -> Option<RecordState<'a>> {
        self.writes = self.list(usize::MAX, |it| {
            let (dot, mut hlc) = (it.dot()?, Hlc::from_bits(it.number()?));
            if !it.proven.contains(dot) {
                hlc = hlc.min(it.hlc_max);
            }
            Some(WriteId {
                hlc,
                dot,
                is_update: it.number()? == 1,
            })
        })?;
        let witnesses = self.list(usize::MAX, |it| {
            Some(Witness {
                write: it.write()?.dot,
                dot: it.dot()?,
                further_dots: it.number()?,
            })
        })?;
        let fields = self.members(Container::Object, register, RecordUpdate::DEPTH_MAX)?;
        Some(RecordState {
            fields,
            seen: self.seen,
            witnesses,
            has_adopted: self.flags & HAS_ADOPTED != 0,
        })
    }

    fn members(
        &mut self,
        container: Container,
        json: &'a str,
        levels: usize,
    ) -> Option<Members<'a>> {
        let levels = levels.checked_sub(1)?;
        let mut members = Members {
            others: self.cells("", VALUES_MAX)?,
            ..Members::default()
        };
        members
            .others
            .0
            .iter()
            .all(|it| it.json.is_empty())
            .then_some(())?;
        let mut shown = container.members(json).unwrap_or_default();
        self.list(usize::MAX, |it| {
            let name = it.text()?;
            let value = shown.remove(name).map(|it| it.get());
            let mut member = it.member(value.unwrap_or_default(), levels)?;
            member.offset = value.map(|it| offset(it, json));
            members
                .named
                .insert(name.into(), member)
                .is_none()
                .then_some(())
        })?;
        for (name, value) in shown {
            let member = members.member(name);
            member
                .cells
                .0
                .iter_mut()
                .for_each(|it| it.json = value.get());
            member.offset = Some(offset(value.get(), json));
        }
        Some(members)
    }

    fn member(&mut self, shown: &'a str, levels: usize) -> Option<Member<'a>> {
        let mut member = Member::of(self.cells(shown, usize::MAX)?);
        let mut unused = Container::ALL.map(Some);
        member.inner = self.list(unused.len(), |it| {
            let container = unused.get_mut(it.index()?)?.take()?;
            Some((container, it.members(container, shown, levels)?))
        })?;
        let mut brackets = member
            .cells
            .0
            .iter()
            .filter_map(|it| Container::of_bracket(it.json));
        brackets
            .all(|it| !unused.contains(&Some(it)))
            .then_some(member)
    }

    fn cells(&mut self, shown: &'a str, count_max: usize) -> Option<FieldCells<'a>> {
        // Without this bound, a short manifest could multiply a long value.
        let mut references = 0..VALUES_MAX;
        let cells = self.list(count_max, |it| {
            let write = it.write()?;
            let json = match it.number()? {
                0 => references.next().map(|_| shown)?,
                _ => it
                    .text()
                    .filter(|it| is_value(it) || Container::of_bracket(it).is_some())?,
            };
            let overwritten = it.list(OVERWRITTEN_MAX, |it| {
                it.reader.array().ok().map(u16::from_le_bytes)
            })?;
            Some(FieldCell {
                overwritten,
                ..FieldCell::new(write, json)
            })
        });
        cells.map(FieldCells)
    }

    fn list<T>(
        &mut self,
        count_max: usize,
        mut item: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        let mut items = Vec::new();
        for _ in 0..self.index().filter(|it| *it <= count_max)? {
            items.push(item(self)?);
        }
        Some(items)
    }

    fn write(&mut self) -> Option<WriteId> {
        self.index().and_then(|at| self.writes.get(at).copied())
    }

    fn dot(&mut self) -> Option<Dot> {
        let replica = ReplicaId::from_bytes(self.reader.array().ok()?);
        Some(Dot::new(replica, self.number().filter(|it| *it > 0)?))
    }

    fn text(&mut self) -> Option<&'a str> {
        str::from_utf8(self.reader.payload().ok()?).ok()
    }

    fn index(&mut self) -> Option<usize> {
        self.number()?.try_into().ok()
    }

    fn number(&mut self) -> Option<u64> {
        self.reader.varint().ok()
    }
}

struct ManifestWriter {
    writer: Writer,
    writes: Vec<WriteId>,
}

impl RecordState<'_> {
    /// Returns the writes that have a cell, in the order of their dots.
    pub(super) fn writes(&self) -> Vec<WriteId> {
        let mut writes = Vec::new();
        self.fields
            .visit(&mut |cells| writes.extend(cells.0.iter().map(|it| it.write)));
        let mut writes = sorted(writes, |it| (it.dot, *it));
        writes.dedup();
        writes
    }

    /// Returns the manifest that belongs to the shown version of this state.
    pub(super) fn manifest(&self, register: &str) -> Vec<u8> {
        let (mut writer, writes) = (Writer::with_version(), self.writes());
        let mut flags = if self.has_adopted { HAS_ADOPTED } else { 0 };
        if self.fields.has_rivals() {
            flags |= HAS_RIVALS;
        }
        writer.byte(flags);
        self.seen.write(&mut writer);
        writer.length(writes.len());
        for write in &writes {
            write_dot(&mut writer, write.dot);
            writer.varint(write.hlc.to_bits());
            writer.byte(write.is_update.into());
        }
        writer.length(self.witnesses.len());
        for witness in &self.witnesses {
            writer.length(writes.partition_point(|it| it.dot < witness.write));
            write_dot(&mut writer, witness.dot);
            writer.varint(witness.further_dots);
        }
        let mut manifest = ManifestWriter { writer, writes };
        manifest.members(&self.fields, Container::Object, register);
        manifest.writer.into_bytes()
    }
}

impl ManifestWriter {
    fn members(&mut self, members: &Members<'_>, container: Container, json: &str) {
        let (shown, mut changed) = (container.members(json).unwrap_or_default(), Vec::new());
        for (name, member) in &members.named {
            let value = shown.get(name).map_or("", |it| it.get());
            let unchanged = members.others.0.iter().map(|it| it.with(value));
            if !member.inner.is_empty() || !unchanged.eq(member.cells.0.iter().cloned()) {
                changed.push((name, member, value));
            }
        }
        self.cells(&members.others, "");
        self.writer.length(changed.len());
        for (name, member, value) in changed {
            self.writer.string(name.as_bytes());
            self.cells(&member.cells, value);
            self.writer.length(member.inner.len());
            for (container, inner) in &member.inner {
                self.writer.byte(*container as u8);
                self.members(inner, *container, value);
            }
        }
    }

    fn cells(&mut self, cells: &FieldCells<'_>, shown: &str) {
        let (Self { writer, writes }, mut references) = (self, 0..VALUES_MAX);
        writer.length(cells.0.len());
        for cell in &cells.0 {
            writer
                .length(writes.partition_point(|it| (it.dot, *it) < (cell.write.dot, cell.write)));
            let is_shown = cell.json == shown && references.next().is_some();
            writer.byte((!is_shown).into());
            if !is_shown {
                writer.string(cell.json.as_bytes());
            }
            writer.length(cell.overwritten.len());
            cell.overwritten
                .iter()
                .for_each(|it| writer.bytes(&it.to_le_bytes()));
        }
    }
}

fn write_dot(writer: &mut Writer, dot: Dot) {
    writer.bytes(&dot.replica.to_bytes());
    writer.varint(dot.counter);
}
