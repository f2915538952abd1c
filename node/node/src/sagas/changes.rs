//! Writes of a transaction to ordinary keys. Each write takes effect exactly once.
//!
//! The deltas are computed just before the decision and stored with it. Merging a delta again has
//! no effect, on any node. The dots come from a replica id that belongs to no store: a store counts
//! all dots that it has drawn as seen, even those that no node has merged yet.
#![allow(missing_docs, reason = "internal")]

use std::collections::BTreeMap;
use std::time::Duration;

use meshwork_crdt::{CausalContext, Dot, Draft, Hlc, Limits, Merges, Object, Op, Stamp};
use meshwork_sync::internals::WriteCheck;
use meshwork_sync::{Expires, Item, Key, KeyChange, Level, Terms, VersionLimits, Work, is_own};
use serde::{Deserialize, Serialize};

use super::plan::StepEnd;
use super::writers::{BorrowedWriter, DotsFate, WriterScope};
use crate::mesh::schemas::SchemaWriter;
use crate::mesh::{Mesh, Options, RequestError};

/// A write of a transaction to an ordinary key. The order of the variants is part of the stored
/// format.
// Voters read this form in `sync/strong/src/guest_records.rs`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeyWrite {
    Put(#[serde(with = "serde_bytes")] Vec<u8>),
    Add(i64),
    Insert(#[serde(with = "serde_bytes")] Vec<u8>),
    Remove(#[serde(with = "serde_bytes")] Vec<u8>),
    Delete,
}

/// Maximum time for one key in an attempt.
const PATIENCE: Duration = Duration::from_secs(5);

/// Size of the metadata of a key up to which it shares the writers of its partition.
const SHARED_BYTES_MAX: usize = 256;

impl KeyWrite {
    /// Converts an operation. Returns `None` if transactions do not support it.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "whatever else there will be, it cannot do that either"
    )]
    pub(crate) fn of(op: Op) -> Option<Self> {
        match op {
            Op::Put(value) => Some(Self::Put(value)),
            Op::Add(amount) => Some(Self::Add(amount)),
            Op::Insert(element) => Some(Self::Insert(element)),
            Op::Remove(element) => Some(Self::Remove(element)),
            Op::Delete => Some(Self::Delete),
            _ => None,
        }
    }

    fn op(&self) -> Op {
        match self.clone() {
            Self::Put(value) => Op::Put(value),
            Self::Add(amount) => Op::Add(amount),
            Self::Insert(element) => Op::Insert(element),
            Self::Remove(element) => Op::Remove(element),
            Self::Delete => Op::Delete,
        }
    }
}

/// The deltas of a transaction, and the writers that have drawn their dots.
#[derive(Debug, Default)]
pub(super) struct PlannedChanges {
    pub(super) items: Vec<Item>,
    writers: Vec<BorrowedWriter>,
}

impl PlannedChanges {
    pub(super) fn set_fate(&mut self, fate: DotsFate) {
        self.writers.iter_mut().for_each(|it| it.fate = fate);
    }
}

/// Computes the deltas of these writes from the current values on this node.
pub(super) async fn work_out(
    mesh: &Mesh,
    writes: &[(Key, KeyWrite)],
    now_ms: u64,
) -> Result<PlannedChanges, StepEnd> {
    let mut keys: BTreeMap<&Key, Vec<Op>> = BTreeMap::new();
    for (key, write) in writes {
        keys.entry(key).or_default().push(write.op());
    }
    let (mut changes, merges) = (PlannedChanges::default(), Merges::default());
    let common = mesh.call(|node, _| node.replication().common_terms());
    let common = common.await.ok_or_else(stopped)?;
    for (key, ops) in keys {
        let wrong = |problem: &dyn std::fmt::Display| StepEnd::Refused(format!("{key}: {problem}"));
        let (object, lifetime_ms) = find(mesh, key).await?;
        let scope = scope_of(key, &object, common);
        let mut writer = BorrowedWriter::new(mesh, scope, object.version());
        let after_last = |dots| Dot::new(writer.last.replica, writer.last.counter + dots);
        // The writer of a partition must not continue a sum, because the tombstone of that sum may
        // be collected before this delta arrives. A draft starts a new sum behind an unseen dot.
        let skipped = matches!(scope, WriterScope::Partition(_)).then(|| after_last(1));
        let first = Stamp {
            dot: after_last(1 + u64::from(skipped.is_some())),
            claim_after: None,
            hlc: Hlc::new(now_ms, 0).max(object.hlc_max().unwrap_or_default()),
        };
        let mut draft = Draft::new(&object, first, &merges);
        if object.expires_ms().is_some_and(|at_ms| at_ms <= now_ms) {
            draft.begin_anew().map_err(|error| wrong(&error))?;
        }
        for op in &ops {
            draft.apply(op).map_err(|error| wrong(&error))?;
        }
        if let Some(lifetime_ms) = lifetime_ms {
            let at_ms = now_ms.saturating_add(lifetime_ms);
            draft.expire(at_ms).map_err(|error| wrong(&error))?;
        }
        writer.drawn = draft.next_dot().counter - 1;
        let mut delta = draft.into_delta();
        delta.has_seen(&CausalContext::from_dots(skipped));
        let fits = VersionLimits::of(common).check(&object, &delta);
        fits.map_err(|error| wrong(&error))?;
        if let Some(rules) = mesh.rules_for(key) {
            rules
                .judge(key, [&object, &delta])
                .map_err(|it| wrong(&it.message))?;
        }
        changes.writers.push(writer);
        changes.items.push(Item {
            key: key.clone(),
            object: delta.encode(),
        });
    }
    Ok(changes)
}

/// Gives a key its own writers once those of its partition have left many runs or sums in it.
fn scope_of(key: &Key, object: &Object, common: Terms) -> WriterScope {
    let metadata = match object.as_counter() {
        Some(_) if common.speaks(Terms::V4) => object.encode().len(),
        // An earlier release would collect the tombstone of a sum that is being continued.
        Some(_) => 0,
        None => object.version().encode().len(),
    };
    match metadata > SHARED_BYTES_MAX {
        true => WriterScope::Key(key.position()),
        false => WriterScope::Partition(key.position().partition()),
    }
}

fn stopped() -> StepEnd {
    StepEnd::NotDone("the node has stopped".into())
}

/// Returns the current object of a key, and its lifetime after a write.
async fn find(mesh: &Mesh, key: &Key) -> Result<(Object, Option<u64>), StepEnd> {
    let namespace = key.namespace();
    if is_own(namespace) {
        let problem = format!("{key}: this namespace is reserved for the mesh");
        return Err(StepEnd::Refused(problem));
    }
    let policy = mesh.policy(namespace).await.ok_or_else(stopped)?;
    if policy.has_claims() {
        return Err(StepEnd::Refused(format!(
            "{key} is a claim, and cannot be written"
        )));
    }
    if policy.is_strong() {
        let problem = format!("{key} is a strong key: change it in `then`, not in `write`");
        return Err(StepEnd::Refused(problem));
    }
    let lifetime_ms = policy.lifetime().map(|lifetime| lifetime.ms());
    let found = mesh.read(key, CausalContext::default(), Options::default());
    match found.await {
        Ok(found) => Ok((found.object, lifetime_ms)),
        Err(RequestError::Stopped) => Err(stopped()),
        Err(error) => Err(StepEnd::NotDone(format!("{key}: {error}"))),
    }
}

/// Applies the changes of a transaction that was decided.
pub(crate) async fn write_all(mesh: &Mesh, changes: &[Item]) -> StepEnd {
    let mesh = mesh.writing_as(SchemaWriter::Judged);
    for Item { key, object } in changes {
        let Ok(delta) = Object::decode(object, &Limits::LOCAL) else {
            return StepEnd::NotDone(format!("{key}: a later release has written the change"));
        };
        let change = KeyChange {
            key: key.clone(),
            work: Work::Merge(delta),
            expires: Expires::default(),
            level: Level::Quorum,
            timeout: PATIENCE,
        };
        match mesh.write_in_session(change).await {
            Some(Ok(_)) => {}
            Some(Err(error)) => return StepEnd::Unclear(format!("{key}: {error}")),
            None => return stopped(),
        }
    }
    StepEnd::Done("null".into())
}
