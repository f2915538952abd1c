//! Records on members and leaves: a confirmed value stays until a write that has seen it replaces
//! it, and then it does not return. Each value is the number of its write.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use meshwork_base::locked::Locked;
use meshwork_crdt::{Draft, Object, Op, RecordUpdate};
use meshwork_leaf_core::wrap_update;
use meshwork_node::Options;
use meshwork_node::internals::planted::{NodeBug, planted};
use meshwork_sync::Level;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use serde_json::{Value as Json, json};

use super::{LeafBook, LeafDevice, SECOND, key};
use crate::violation::Violation;
use crate::world::random_stream;

/// The first record only has updates. The second also has puts and deletions.
pub(super) const RECORDS: [&str; 2] = ["0/updated", "0/replaced"];
/// The number of outer fields, and of inner ones. Some then stay unwritten after a fault.
const FIELDS: usize = 12;

pub(super) type RecordWrites = RefCell<Vec<RecordWrite>>;

#[derive(Clone)]
pub(super) struct RecordWrite {
    record: &'static str,
    /// The JSON Pointer of the value. A deletion has none.
    path: Option<String>,
    /// The operation, unless this is an update.
    whole: Option<Op>,
    update: RecordUpdate,
    /// The values that the writer has seen at the paths that it names.
    replaces: BTreeSet<usize>,
    is_confirmed: bool,
}

impl RecordWrite {
    fn seen_in(&self, object: &Object) -> BTreeSet<usize> {
        listed(
            object,
            self.path
                .as_deref()
                .filter(|_| self.whole.is_none())
                .unwrap_or_default(),
        )
    }
}

impl LeafBook {
    fn plan_write(&self, rng: &mut ChaCha8Rng) -> (usize, RecordWrite) {
        let mut writes = self.records.borrow_mut();
        let (number, name) = (writes.len(), rng.random_range(0..FIELDS).to_string());
        let (path, fields) = match rng.random() {
            true => (format!("/{name}"), json!({ name: number }).to_string()),
            false => (
                format!("/inner/{name}"),
                json!({ "inner": { name: number } }).to_string(),
            ),
        };
        let [updated, replaced] = RECORDS;
        let (record, whole) = match rng.random_range(0..20) {
            0 => (replaced, Some(Op::Delete)),
            1 => (replaced, Some(Op::Put(fields.clone().into()))),
            2..8 => (replaced, None),
            _ => (updated, None),
        };
        let write = RecordWrite {
            record,
            path: (whole != Some(Op::Delete)).then_some(path),
            whole,
            update: RecordUpdate::of_merge_patch(fields.as_bytes()).expect("it is a small object"),
            replaces: BTreeSet::new(),
            is_confirmed: false,
        };
        (number, writes.push_mut(write).clone())
    }

    /// Makes a few writes in a row, so that the leaf folds some.
    pub(super) fn write_records(
        &self,
        LeafDevice {
            leaf, unconfirmed, ..
        }: &mut LeafDevice,
    ) {
        for _ in 0..leaf.rng.random_range(1..4) {
            let (number, write) = self.plan_write(&mut leaf.rng);
            let seen = leaf
                .core
                .replica
                .get(&key(write.record))
                .map(|it| write.seen_in(it));
            let operation = write.whole.unwrap_or_else(|| wrap_update(&write.update));
            unconfirmed.extend(
                leaf.write(&self.world, key(write.record), operation)
                    .map(|()| number),
            );
            self.note(number, |it| it.replaces = seen.unwrap_or_default());
        }
    }

    pub(super) fn confirm_records(
        &self,
        LeafDevice {
            leaf, unconfirmed, ..
        }: &mut LeafDevice,
    ) {
        let (replica, keys) = (&leaf.core.replica, RECORDS.map(key));
        if replica.refused().any(|it| keys.contains(&it.key)) {
            unconfirmed.clear();
        } else if replica.queued().all(|it| !keys.contains(it.key())) {
            unconfirmed
                .drain(..)
                .for_each(|it| self.note(it, |it| it.is_confirmed = true));
        }
    }

    pub(super) async fn write_records_on_members(&self, until: Duration) {
        let mut rng = random_stream(self.seed, 198);
        while self.world.now() < until {
            self.world
                .sleep(rng.random_range(Duration::ZERO..SECOND))
                .await;
            let Some(mesh) = self.any_member() else {
                continue;
            };
            let (number, write) = self.plan_write(&mut rng);
            let key = key(write.record);
            // A write without an answer may have taken effect, too. The change runs once for each
            // attempt, and the last of any number of them counts.
            let seen = Arc::new(Locked::new(BTreeSet::new()));
            let report = Arc::clone(&seen);
            let change = move |draft: &mut Draft<'_>| {
                *report.lock() = write.seen_in(draft.object());
                match &write.whole {
                    Some(operation) => drop(draft.apply(operation)?),
                    None => draft.update_record(&write.update)?,
                }
                let copy = draft
                    .object()
                    .shown_register()
                    .filter(|_| planted(NodeBug::CopyIsWrite));
                copy.map(Vec::from)
                    .map_or(Ok(()), |it| draft.apply(&Op::Put(it)).map(drop))
            };
            let written = mesh
                .change(&key, change, Options::level(Level::Quorum))
                .await;
            self.note(number, |it| {
                it.replaces = seen.lock().clone();
                it.is_confirmed = written.is_ok();
            });
        }
    }

    fn note(&self, number: usize, change: impl FnOnce(&mut RecordWrite)) {
        change(
            self.records
                .borrow_mut()
                .get_mut(number)
                .expect("the write was planned"),
        );
    }

    pub(super) async fn check_records(&self) -> Result<(), Violation> {
        for record in RECORDS {
            let object = self.read(&key(record)).await.unwrap_or_default();
            let writes = self.records.borrow();
            for (number, write) in writes.iter().enumerate().filter(|it| it.1.record == record) {
                let Some(path) = &write.path else { continue };
                let mut later = writes.iter().filter(|it| it.replaces.contains(&number));
                let wrong = match listed(&object, path).contains(&number) {
                    false if write.is_confirmed && later.next().is_none() => "is lost",
                    // An update keeps the whole record against a deletion.
                    true if record == RECORDS[0] && later.any(|it| it.is_confirmed) => {
                        "has returned"
                    }
                    _ => continue,
                };
                return Err(Violation::Client(format!(
                    "the value {number} at {path} of the record {record} {wrong}"
                )));
            }
        }
        Ok(())
    }
}

/// Whether two copies have the same values. In a record, old entries stay long enough to show that a
/// leaf has corrected the time of a change after sending it, so times are not compared there.
pub(super) fn agree(one: &Object, other: &Object) -> bool {
    let same_record = || one.digest() == other.digest() && listed(one, "") == listed(other, "");
    one.values().eq(other.values()) || one.record_edits().is_some() && same_record()
}

/// Returns the values at a path and below it, in all versions of a record.
fn listed(object: &Object, path: &str) -> BTreeSet<usize> {
    let versions = object.rewrite_merged().unwrap_or_default();
    let at_path = |it: &Op| {
        serde_json::from_slice::<Json>(it.payload())
            .ok()?
            .pointer(path)
            .cloned()
    };
    let (mut open, mut values) = (
        Vec::from_iter(versions.iter().filter_map(at_path)),
        BTreeSet::new(),
    );
    while let Some(value) = open.pop() {
        values.extend(value.as_u64().and_then(|it| usize::try_from(it).ok()));
        open.extend(
            value
                .as_object()
                .into_iter()
                .flat_map(|it| it.values().cloned()),
        );
    }
    values
}
