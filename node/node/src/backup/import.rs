//! Merges the objects of a backup.

use futures::{StreamExt, stream};
use meshwork_crdt::internals::has_rights;
use meshwork_crdt::{CausalContext, Kind, Limits, Object, Op};
use meshwork_sync::internals::hear_saved_dot;
use meshwork_sync::{Expires, Item, Key, KeyChange, SeenRecord, Work, WorkFunction, WriteError};
use serde::{Deserialize, Serialize};

use super::pages::PATIENT;
use crate::admin::erasures::erasures;
use crate::files::files_in;
use crate::mesh::{Mesh, RequestError};
use crate::planted::{NodeBug, planted};

/// The effect of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreMode {
    /// Nothing changes.
    DryRun,
    /// The mesh gains the writes that it lacks. Later writes stay.
    Merge,
    /// After the merge, the saved values replace later writes.
    GoBack,
}

/// The state of a key after its import.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedKey {
    /// Whether the merge has changed the values. In a dry run: whether the key differs, and is
    /// known to have no value from a later write.
    pub has_changed: bool,
    /// Whether the key has other writes than the saved ones. [`RestoreMode::Merge`] does not check.
    pub may_differ: bool,
    /// Facts about the saved state, which spare the caller its decoding.
    pub shows_value: bool,
    pub has_rights: bool,
    pub expires_ms: Option<u64>,
}

/// The reason why a key was not imported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ImportError {
    #[error("its prefix was erased: see `meshwork erase --list`")]
    Erased,
    /// Another attempt would have the same result.
    #[error("{0}")]
    Refused(String),
    /// The node or its disk has failed, so the restore has to be repeated.
    #[error("{0}")]
    Failed(String),
    /// The voters do not answer.
    #[error("{0}")]
    Unavailable(String),
}

impl From<RequestError<WriteError>> for ImportError {
    fn from(error: RequestError<WriteError>) -> Self {
        use WriteError::{Busy, OutboxFull, Store, Timeout, Unknown};
        let may_pass = matches!(
            error,
            RequestError::Stopped
                | RequestError::Refused(
                    Store(_) | Unknown { .. } | Busy | Timeout { .. } | OutboxFull { .. }
                )
        );
        match may_pass {
            true => Self::Failed(error.to_string()),
            false => Self::Refused(error.to_string()),
        }
    }
}

/// The number of keys that are merged together, and thus share a flush.
const AT_ONCE: usize = 512;

impl Mesh {
    async fn import_state(
        &self,
        key: &Key,
        saved: &Object,
        mode: RestoreMode,
    ) -> Result<ImportedKey, RequestError<WriteError>> {
        // A key that cannot be read counts as absent, because a needless merge does no harm.
        let read = || async { self.read_state(key).await.map(|it| it.object) };
        let found = read().await;
        let is_read = found.is_ok();
        let before = found.unwrap_or_default();
        let mut imported = ImportedKey {
            has_changed: false,
            shows_value: saved.shows_value(),
            has_rights: saved.values().any(has_rights),
            expires_ms: saved.expires_ms(),
            may_differ: mode != RestoreMode::Merge && differs(&before, saved),
        };
        if mode == RestoreMode::DryRun {
            let is_behind = !before.shows_value() || saved.version().is_superset(before.version());
            imported.has_changed = imported.may_differ && is_read && is_behind;
            return Ok(imported);
        }
        if !before.version().is_superset(saved.version()) {
            let change = KeyChange {
                key: key.clone(),
                work: work_of(saved, &before),
                expires: Expires::Never,
                level: PATIENT.level,
                timeout: PATIENT.timeout,
            };
            let merged = self
                .admitted()
                .change_in_time(change, &CausalContext::new())
                .await;
            merged.ok_or(RequestError::Stopped)??;
            // The replicas drop writes that were deleted after the backup.
            let after = read().await.unwrap_or_default();
            imported.has_changed = differs(&before, &after);
            imported.may_differ = mode != RestoreMode::Merge && differs(&after, saved);
        }
        // The references follow their file here: a holder would retire the reference of a lost
        // store at once if the file were missing.
        let files = files_in(key, saved);
        for reference in files.iter().filter_map(|file| file.reference()) {
            Box::pin(self.add_reference(key, reference, PATIENT)).await?;
        }

        Ok(imported)
    }

    /// Deletes the values beside the document of a key. The document is never absent meanwhile,
    /// because offline edits depend on its changes.
    pub(super) async fn keep_only_document(&self, key: Key) -> Result<(), ImportError> {
        key.check()
            .map_err(|error| ImportError::Refused(error.to_string()))?;
        let change = KeyChange {
            key,
            work: WorkFunction::new(|draft| draft.delete_except(Kind::Document).map(drop)).into(),
            expires: Expires::Never,
            level: PATIENT.level,
            timeout: PATIENT.timeout,
        };
        let written = self.write_in_session(change).await;
        let written = written.ok_or(RequestError::<WriteError>::Stopped)?;
        Ok(written.map(drop).map_err(RequestError::Refused)?)
    }
}

/// Merges objects or deltas. Returns the result of each, or the reason for its refusal.
pub async fn import_states(
    mesh: &Mesh,
    items: Vec<Item>,
    mode: RestoreMode,
) -> Vec<Result<ImportedKey, ImportError>> {
    mesh.call(|node, clock| node.replication_mut().pause_collection(clock.now))
        .await;
    super::contents::note_step(mesh);
    let erasures = &erasures(mesh).await.unwrap_or_default();
    let writer = mesh.running.replica();
    let hear = |counter| {
        mesh.call(move |node, clock| {
            hear_saved_dot(
                node.replication_mut(),
                clock.now,
                meshwork_crdt::Dot::new(writer, counter),
            )
        })
    };
    let last_dot = hear(0).await.unwrap_or(u64::MAX);
    let imports = stream::iter(items).map(|Item { key, object }| async move {
        let saved = key
            .check()
            .ok()
            .and(Object::decode(&object, &Limits::LOCAL).ok());
        let saved = saved.ok_or_else(|| ImportError::Refused("its state is damaged".into()))?;
        if saved.has_value() && erasures.covers(&key) {
            return Err(ImportError::Erased);
        }
        // A store that was rolled back would draw the dots of its own backup again.
        let own = saved.version().max_of(writer);
        if own > last_dot && mode != RestoreMode::DryRun {
            hear(own).await;
        }
        Ok(mesh.import_state(&key, &saved, mode).await?)
    });
    imports.buffered(AT_ONCE).collect().await
}

/// Adds the seen writes of a backup to a lone node that has merged all its objects.
pub async fn import_seen(mesh: &Mesh, seen: Vec<SeenRecord>) -> Option<()> {
    mesh.call(move |node, _| node.replication_mut().import_seen(&seen))
        .await
}

fn work_of(saved: &Object, before: &Object) -> Work {
    let sum = |it: &Object| i64::try_from(it.as_counter()?.value()).ok();
    match sum(saved).filter(|_| planted(NodeBug::RestoreAddsAgain)) {
        Some(saved) => Op::Add(saved - sum(before).unwrap_or_default()).into(),
        None => Work::Merge(saved.clone()),
    }
}

fn differs(one: &Object, other: &Object) -> bool {
    one.values().ne(other.values()) || one.expires_ms() != other.expires_ms()
}
