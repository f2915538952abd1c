//! The records of how much work this group has taken over from earlier groups:
//!
//! ```text
//! <group>/numbers          the first revision of a backup that moves the counters ahead again
//! <group>/sagas            the first revision at which a saga that is not restored may have begun
//! <group>/queue/<hash>     the first number of a job that is not restored
//! ```
//!
//! A cursor moves in the transaction that restores the work. A restore can therefore be interrupted
//! and repeated while workers run, and never brings the same job back twice.

use std::collections::BTreeMap;
use std::time::Duration;

use meshwork_strong::RESTORES;
use meshwork_sync::Key;

use super::handle::{StrongFailure, StrongNamespace};
use super::ordinary::{QUEUES, SAGAS};
use super::records::{put, unchanged};
use super::{Backup, Branch, GroupId, Owner, Revision, Transaction};
use crate::mesh::Mesh;

/// The position up to which one part of an earlier group is restored.
#[derive(Debug)]
pub(crate) struct RestoreCursor {
    strong: StrongNamespace,
    key: Key,
    since: Revision,
    /// The first position that is not restored.
    pub(crate) next: u64,
}

/// A part of a group that has a cursor of its own.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RestoredPart<'a> {
    Numbers,
    Sagas,
    Queue(&'a [u8]),
}

/// The timeout of one step of a backup or a restore. It allows for a change of the leader and for
/// a large state.
pub(crate) const STEP_TIMEOUT: Duration = meshwork_sync::Silence::of_secs(30);

impl RestoreCursor {
    pub(crate) async fn open(
        mesh: &Mesh,
        group: GroupId,
        part: RestoredPart<'_>,
    ) -> Result<Self, StrongFailure> {
        let mut cursor = Self {
            strong: mesh.own_strong(RESTORES).within(STEP_TIMEOUT),
            key: part.key(group),
            since: Revision(0),
            next: 0,
        };
        cursor.read().await?;
        Ok(cursor)
    }

    /// Moves the cursor together with a change. Returns `false` if a condition of the change does
    /// not hold, or if another restore has moved the cursor.
    pub(crate) async fn pass(
        &mut self,
        last: u64,
        mut change: Transaction,
    ) -> Result<bool, StrongFailure> {
        change
            .conditions
            .push(unchanged(self.key.clone(), self.since));
        change.then.push(put(&self.key, after(last), Owner::Nobody));
        let (branch, ..) = self.strong.commit(None, change).await?;
        self.read().await?;
        Ok(branch == Branch::Then)
    }

    async fn read(&mut self) -> Result<(), StrongFailure> {
        let [found] = self.strong.read([&self.key]).await?;
        (self.since, self.next) =
            found.map_or((Revision(0), 0), |it| (it.revision, decimal(&it.value)));
        Ok(())
    }
}

impl RestoredPart<'_> {
    fn key(self, group: GroupId) -> Key {
        let name = match self {
            Self::Numbers => format!("{group}/numbers"),
            Self::Sagas => format!("{group}/sagas"),
            // The name of a queue can be almost as long as a key.
            Self::Queue(name) => format!("{group}/queue/{}", blake3::hash(name)),
        };
        Key::new(RESTORES, name.as_bytes()).expect("the name is short")
    }
}

/// Returns the cursors of a group that has taken over all jobs and sagas of a backup.
pub(crate) fn cursors_after(backup: &Backup) -> Vec<(Key, Vec<u8>)> {
    // A queue that has only scheduled jobs has no sequence.
    let clocks = backup
        .keys
        .iter()
        .filter(|(key, _)| key.namespace() == QUEUES);
    let clocks = clocks.filter_map(|(key, _)| Some((key.name().strip_suffix(b"/clock")?, 0)));
    let drawn = backup
        .sequences
        .iter()
        .filter(|(key, _)| key.namespace() == QUEUES);
    let queues: BTreeMap<_, _> = clocks
        .chain(drawn.map(|(key, last)| (key.name(), *last)))
        .collect();
    let queues = queues
        .into_iter()
        .map(|(name, last)| (RestoredPart::Queue(name), last));
    let sagas = backup
        .namespaces
        .contains(SAGAS)
        .then_some((RestoredPart::Sagas, backup.revision.0));
    queues
        .chain(sagas)
        .map(|(part, last)| (part.key(backup.group), after(last)))
        .collect()
}

/// Reads a cursor or the mark of a worker number. An unreadable value counts as 0.
pub(crate) fn decimal(value: &[u8]) -> u64 {
    String::from_utf8_lossy(value).parse().unwrap_or(0)
}

fn after(last: u64) -> Vec<u8> {
    last.saturating_add(1).to_string().into_bytes()
}
