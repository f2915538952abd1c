//! Takes a document back to its saved content by a new automerge change.
//!
//! Offline edits depend on the changes since the backup, so deleting these would hide the edits for
//! good. Objects and list elements that still exist keep their identity, and with it such edits.

use std::collections::BTreeSet;

use meshwork_crdt::automerge::iter::Span;
use meshwork_crdt::automerge::transaction::Transactable;
use meshwork_crdt::automerge::{
    AutomergeError, ObjId, ObjType, Prop, ROOT, ReadDoc, ScalarValue, Value,
};
use meshwork_crdt::{ActorSeed, Dot, Hlc, Merges, Object, Op, ReplicaId, Stamp, Text};
use meshwork_node::internals::values::contents::shown_member;

use super::splices::splices;
use crate::error::{BackupError, FailureKind};

/// Returns the chunk that gives a document the content of the `saved` chunks, once it has them.
pub(super) fn reverting_chunk(
    present: &Object,
    saved: &[Vec<u8>],
) -> Result<Option<Vec<u8>>, BackupError> {
    let mut present = open_with(present.clone(), saved)?;
    let saved = open_with(Object::default(), saved)?;
    if present.is_plain() && saved.is_plain() {
        for splice in splices(&present.text(), &saved.text()) {
            present
                .splice(splice.at, splice.delete, &splice.insert)
                .map_err(BackupError::failed)?;
        }
    } else {
        let (present, saved) = (present.contents_mut(), saved.contents());
        Reversal {
            present,
            saved,
            open: vec![(ROOT, ROOT)],
        }
        .run()
        .map_err(BackupError::failed)?;
    }
    let chunk = present.commit();
    if open_with(Object::default(), chunk.as_slice())?.refused_len() > 0 {
        let message = "the document differs too much for one edit: let all editors sync, delete it, and restore it again";
        return Err(BackupError::new(FailureKind::Refused, message));
    }
    Ok(chunk)
}

/// Opens the document of an object with further chunks, for a new actor.
fn open_with(mut object: Object, chunks: &[Vec<u8>]) -> Result<Text, BackupError> {
    let replica = ReplicaId::from_bytes(getrandom::u64()?.to_le_bytes());
    for (counter, chunk) in (1..).zip(chunks) {
        let stamp = Stamp {
            dot: Dot::new(replica, counter),
            claim_after: None,
            hlc: Hlc::default(),
        };
        object.join(
            &Object::default()
                .apply(&stamp, &Op::Chunk(chunk.clone()), &Merges::default())
                .map_err(BackupError::failed)?,
        );
    }
    let none = Default::default();
    Ok(Text::open(
        object.as_document().unwrap_or(&none),
        object.version(),
        ActorSeed::new(replica, 0),
    ))
}

struct Reversal<'a, P, S> {
    present: &'a mut P,
    saved: &'a S,
    /// The objects that are still to be edited, each with the saved object of the same type.
    open: Vec<(ObjId, ObjId)>,
}

impl<P: Transactable, S: ReadDoc> Reversal<'_, P, S> {
    fn run(mut self) -> Result<(), AutomergeError> {
        while let Some((now, then)) = self.open.pop() {
            match self.saved.object_type(&then)? {
                ObjType::Map | ObjType::Table => self.map(&now, &then)?,
                ObjType::List => self.list(&now, &then)?,
                ObjType::Text => self.text(&now, &then)?,
            }
        }
        Ok(())
    }

    fn map(&mut self, now: &ObjId, then: &ObjId) -> Result<(), AutomergeError> {
        let names: BTreeSet<String> = self
            .present
            .keys(now)
            .chain(self.saved.keys(then))
            .collect();
        names
            .into_iter()
            .try_for_each(|name| self.value(now, then, name.into()))
    }

    fn list(&mut self, now: &ObjId, then: &ObjId) -> Result<(), AutomergeError> {
        let saved = element_ids(self.saved, then)?;
        let kept: BTreeSet<&Vec<u8>> = saved.iter().collect();
        let present = element_ids(self.present, now)?;
        let existing: BTreeSet<&Vec<u8>> = present.iter().collect();
        let mut present = present.iter().peekable();
        for (index, id) in saved.iter().enumerate() {
            if existing.contains(id) {
                for _ in present.by_ref().take_while(|next| *next != id) {
                    self.present.delete(now, index)?;
                }
            } else if present.peek().is_some_and(|next| !kept.contains(next))
                && self.stands_for(now, then, index)?
            {
                present.next();
            } else {
                self.present.insert(now, index, ScalarValue::Null)?;
            }
            self.value(now, then, index.into())?;
        }
        present.try_for_each(|_| self.present.delete(now, saved.len()))
    }

    /// Whether an element with a new id is the saved one: a scalar that was overwritten, or an
    /// object that an earlier restore has created again.
    fn stands_for(&self, now: &ObjId, then: &ObjId, index: usize) -> Result<bool, AutomergeError> {
        Ok(
            match self
                .present
                .get(now, index)?
                .zip(self.saved.get(then, index)?)
            {
                Some((present, saved)) if present.0.is_object() || saved.0.is_object() => {
                    shown_member(self.present, present, 0) == shown_member(self.saved, saved, 0)
                }
                found => found.is_some(),
            },
        )
    }

    fn text(&mut self, now: &ObjId, then: &ObjId) -> Result<(), AutomergeError> {
        let (present, saved): (Vec<Span>, Vec<Span>) = (
            self.present.spans(now)?.collect(),
            self.saved.spans(then)?.collect(),
        );
        if present == saved {
            return Ok(());
        }
        if !present
            .iter()
            .chain(&saved)
            .all(|span| matches!(span, Span::Text { marks: None, .. }))
        {
            return self.present.update_spans(now, Default::default(), saved);
        }
        for splice in splices(&self.present.text(now)?, &self.saved.text(then)?) {
            self.present.splice_text(
                now,
                splice.at,
                splice.delete.cast_signed(),
                &splice.insert,
            )?;
        }
        Ok(())
    }

    fn value(&mut self, now: &ObjId, then: &ObjId, place: Prop) -> Result<(), AutomergeError> {
        let present = self
            .present
            .get(now, place.clone())?
            .map(|(value, id)| (value.into_owned(), id));
        match (self.saved.get(then, place.clone())?, present) {
            (None, _) => self.present.delete(now, place)?,
            (Some((Value::Object(kind), then)), Some((Value::Object(same), now)))
                if kind == same =>
            {
                self.open.push((now, then))
            }
            (Some((Value::Object(kind), then)), _) => self
                .open
                .push((self.present.put_object(now, place, kind)?, then)),
            (Some((saved, _)), Some((present, _))) if saved == present => {}
            (Some((saved, _)), Some((present, _)))
                if saved.is_counter() && present.is_counter() =>
            {
                let [saved, present] = [saved, present].map(|it| it.as_i64().unwrap_or_default());
                self.present
                    .increment(now, place, saved.wrapping_sub(present))?;
            }
            (Some((Value::Scalar(saved), _)), _) => {
                // A counter that is put again has its initial value, and not its present one.
                let count = saved.as_i64().filter(|_| saved.is_counter());
                self.present.put(
                    now,
                    place,
                    count.map_or(saved.into_owned(), ScalarValue::counter),
                )?;
            }
        }
        Ok(())
    }
}

/// Returns the ids of the operations that have written the elements of a list.
fn element_ids(document: &impl ReadDoc, list: &ObjId) -> Result<Vec<Vec<u8>>, AutomergeError> {
    (0..document.length(list))
        .map(|index| Ok(document.get_cursor(list, index, None)?.to_bytes()))
        .collect()
}
