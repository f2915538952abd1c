//! The changes of a document that wait for dependencies, which a deletion may have removed.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use std::panic::{AssertUnwindSafe, catch_unwind};

use automerge::Change;

use crate::Document;
use crate::text::chunk;
use crate::text::editor::{Text, TextContent};
use crate::text::plain_change::FIRST_ACTOR;
use crate::text::ready::Receivable;

/// Returns the hashes of the absent changes on which waiting changes depend.
#[must_use]
pub fn absent_changes(text: &Text) -> BTreeSet<[u8; 32]> {
    match &text.content {
        TextContent::Plain(plain, _) => plain.ready.absent(),
        TextContent::Rich(rich) => rich.ready.absent(),
    }
}

/// Whether a document has any of these changes. The first change of all texts does not count.
#[must_use]
pub fn has_any_change(document: &Document, hashes: &BTreeSet<[u8; 32]>) -> bool {
    let mut changes = document
        .chunks()
        .filter_map(|it| chunk::parse(it.1))
        .flatten();
    changes.any(|it| it.actor_id().to_bytes() != FIRST_ACTOR && hashes.contains(&it.hash().0))
}

/// Returns the inserted text of each editor's waiting changes, in the order of typing.
#[must_use]
pub fn waiting_edits(text: &Text) -> Vec<String> {
    match &text.content {
        TextContent::Plain(plain, _) => by_editor(&plain.ready.waiting, |it| it.text.clone()),
        TextContent::Rich(rich) => by_editor(&rich.ready.waiting, |it| {
            catch_unwind(AssertUnwindSafe(|| strings_of(it))).unwrap_or_default()
        }),
    }
}

fn strings_of(change: &Change) -> String {
    let ops = change.decode().operations.into_iter();
    ops.filter_map(|it| it.primitive_value()?.into_string().ok())
        .collect()
}

fn by_editor<C: Receivable>(changes: &[C], inserted: impl Fn(&C) -> String) -> Vec<String> {
    let (mut changes, mut edits) = (Vec::from_iter(changes), BTreeMap::<_, String>::new());
    changes.sort_by_key(|it| it.seq());
    for change in changes {
        edits
            .entry(change.actor())
            .or_default()
            .push_str(&inserted(change));
    }
    edits.into_values().collect()
}
