//! Restores ordinary keys and claims, page by page.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use meshwork::internals::doors::answers::keys::FoundKeys;
use meshwork_crdt::{Limits, Object, Value};
use meshwork_node::internals::backup::{BackupRequest, ImportError, ImportedKey, ImportedRecords};
use meshwork_sync::{Item, Key, MESH_LINKS, is_own};
use serde_json::{Value as Json, json};

use super::saved::{RestoreMode, SavedContent};
use super::source::{call, contents_in, line_of, object_of};
use super::{REACH, claims, rewrite};
use crate::cli::api_path::ApiPath;
use crate::cli::client::NodeClient;
use crate::cli::exit::{Exit, Failure};
use crate::cli::key;
use crate::cli::restored::RestoredKeys;

/// The keys that are on their way to the node.
pub(super) struct KeyRestore<'a> {
    door: &'a NodeClient,
    mode: RestoreMode,
    is_same_mesh: bool,
    /// The time of the backup. Keys that had expired by then count as deleted.
    saved_ms: u64,
    pub(super) all: RestoredKeys,
    states: Vec<Item>,
    lines: Vec<SavedKey>,
    /// The size of the next states.
    bytes: usize,
    /// The files that go back once their contents are here.
    files: Vec<(BTreeSet<SavedContent>, SavedKey)>,
    /// The contents of the merged files, each with one of its files.
    pub(super) contents: BTreeMap<SavedContent, Key>,
}

/// A key that may have to be written anew.
struct SavedKey {
    key: Key,
    line: Json,
    kind: Rewrite,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Rewrite {
    IfDifferent,
    /// The same for a key that the merge has changed, and that counts as restored anyway.
    AfterMerge,
    Always,
    Claim,
}

/// The size of the states that are merged in one request.
const PAGE_BYTES: usize = 1 << 20;
/// Longer states are split, so that each request stays below the limit of the node.
const STATE_BYTES_MAX: usize = 4 << 20;
/// The number of keys that are compared with the mesh in one request.
const LINES_MAX: usize = 200;

impl<'a> KeyRestore<'a> {
    pub(super) fn new(
        door: &'a NodeClient,
        mode: RestoreMode,
        records: &ImportedRecords,
        saved_ms: u64,
    ) -> Self {
        let mut all = RestoredKeys::default();
        all.names = (mode == RestoreMode::DryRun).then(Vec::new);
        Self {
            door,
            mode,
            is_same_mesh: records.is_same_mesh,
            saved_ms,
            all,
            states: Vec::new(),
            lines: Vec::new(),
            bytes: 0,
            files: Vec::new(),
            contents: BTreeMap::new(),
        }
    }

    pub(super) fn add_state(&mut self, state: Item) -> Result<(), Failure> {
        // The leaves of one mesh have no rights in another.
        if ["meshwork.fleet", MESH_LINKS].contains(&state.key.namespace()) && !self.is_same_mesh {
            return Ok(());
        }
        if state.object.len() > STATE_BYTES_MAX {
            return self.merge_in_parts(&state);
        }
        self.bytes += size_of::<Item>() + state.key.name().len() + state.object.len();
        self.states.push(state);
        self.flush_if_full()
    }

    pub(super) fn add_values(&mut self, key: Key, line: Json) -> Result<(), Failure> {
        let kind = Rewrite::IfDifferent;
        self.lines.push(SavedKey { key, line, kind });
        self.flush_if_full()
    }

    pub(super) fn add_claim(&mut self, key: Key, line: Json) -> Result<(), Failure> {
        let kind = Rewrite::Claim;
        self.lines.push(SavedKey { key, line, kind });
        self.flush_if_full()
    }

    fn flush_if_full(&mut self) -> Result<(), Failure> {
        match self.bytes >= PAGE_BYTES || self.lines.len() >= LINES_MAX {
            true => self.flush(),
            false => Ok(()),
        }
    }

    /// Restores all keys so far, except files that have to go back.
    pub(super) fn flush(&mut self) -> Result<(), Failure> {
        let states = take(&mut self.states);
        self.bytes = 0;
        for (state, imported) in states.iter().zip(self.merge(states.clone())?) {
            self.merged(state, imported)?;
        }
        take(&mut self.lines)
            .chunks(LINES_MAX)
            .try_for_each(|lines| self.rewrite(lines))
    }

    /// Lets the files go back. A version without its content replaces no present one.
    pub(super) fn flush_files(&mut self, missing: &BTreeSet<SavedContent>) -> Result<(), Failure> {
        self.files
            .retain(|(contents, _)| contents.is_disjoint(missing));
        self.lines
            .extend(self.files.drain(..).map(|(_, file)| file));
        self.flush()
    }

    fn merge(&self, states: Vec<Item>) -> Result<Vec<Result<ImportedKey, ImportError>>, Failure> {
        match states.is_empty() {
            true => Ok(Vec::new()),
            false => call(self.door, &BackupRequest::ImportStates(states, self.mode)),
        }
    }

    fn merge_in_parts(&mut self, state: &Item) -> Result<(), Failure> {
        let mut whole = ImportedKey::default();
        for part in object_of(state)?.split(STATE_BYTES_MAX) {
            let (key, object) = (state.key.clone(), part.encode());
            for imported in self.merge(vec![Item { key, object }])? {
                let Ok(part) = imported else {
                    return self.merged(state, imported);
                };
                whole.has_changed |= part.has_changed;
                whole.may_differ |= part.may_differ;
            }
        }
        self.merged(state, Ok(whole))?;
        self.flush()
    }

    /// Counts a merged key, or queues it for the comparison of its values.
    fn merged(
        &mut self,
        state: &Item,
        imported: Result<ImportedKey, ImportError>,
    ) -> Result<(), Failure> {
        let key = state.key.clone();
        let imported = match imported {
            Ok(imported) => imported,
            // An erasure is a later change, and these stay.
            Err(ImportError::Erased) if self.mode == RestoreMode::Merge => return Ok(()),
            Err(ImportError::Failed(why)) => {
                let hint = "to continue, remove the cause and run the same command again";
                return Err(Failure::new(Exit::Failed, why).hint(hint));
            }
            Err(why) => {
                self.all
                    .note(&key, Err(Failure::from_error(Exit::Refused, &why)));
                return Ok(());
            }
        };
        let object = object_of(state)?;
        let had_expired = object
            .expires_ms()
            .is_some_and(|at| at <= self.saved_ms.saturating_add(1_000));
        if had_expired || !object.shows_value() || is_own(key.namespace()) {
            return Ok(());
        }
        let contents: BTreeSet<_> = contents_in(&key, &object).collect();
        self.contents
            .extend(contents.iter().map(|it| (*it, key.clone())));
        // No member of another mesh can use the saved rights on a bounded counter.
        let needs_rights = !self.is_same_mesh
            && self.mode == RestoreMode::GoBack
            && object.values().any(has_rights);
        let kind = match (imported.has_changed, imported.may_differ) {
            (true, _) if needs_rights => Rewrite::Always,
            (true, true) => Rewrite::AfterMerge,
            (false, true) => Rewrite::IfDifferent,
            (has_changed, false) => {
                self.all.note(&key, Ok(has_changed));
                return Ok(());
            }
        };
        let line = line_of(&key, &object)?;
        match contents.is_empty() {
            false => self.files.push((contents, SavedKey { key, line, kind })),
            true => self.lines.push(SavedKey { key, line, kind }),
        }
        Ok(())
    }

    /// Writes those keys anew that have other values in the mesh.
    fn rewrite(&mut self, page: &[SavedKey]) -> Result<(), Failure> {
        let keys: Vec<Json> = page.iter().map(|saved| key::as_json(&saved.key)).collect();
        let path = ApiPath::from("keys").patient(REACH.timeout);
        let FoundKeys::<Json> { found } = self.door.post(path, &json!({"keys": keys}))?;
        let page: Vec<(&SavedKey, Json)> = page.iter().zip(found).collect();
        let (door, mode) = (self.door, self.mode);
        let restore = |(saved, now): &(&SavedKey, Json)| saved.restore(door, now, mode);
        self.all.restore(&page, |(saved, _)| &saved.key, restore)
    }
}

impl SavedKey {
    /// Returns whether the key counts as restored.
    fn restore(&self, door: &NodeClient, now: &Json, mode: RestoreMode) -> Result<bool, Failure> {
        let Self { key, line, kind } = self;
        let mut now = Cow::Borrowed(now);
        if now.get("bytes").is_some() && mode != RestoreMode::Merge {
            // The value was too long for the page.
            let bytes = door.post_bytes(REACH.path_below(key, "missing"), b"")?;
            now = Cow::Owned(line_of(key, &Object::decode(&bytes, &Limits::LOCAL)?)?);
        }
        let differs = match mode {
            RestoreMode::Merge => now.get("deleted").is_some(),
            RestoreMode::DryRun | RestoreMode::GoBack => !rewrite::is_same(line, &now),
        };
        match kind {
            _ if mode == RestoreMode::DryRun => {}
            Rewrite::Claim => claims::claim_again(door, key, line)?,
            Rewrite::IfDifferent | Rewrite::AfterMerge if !differs => {}
            Rewrite::IfDifferent | Rewrite::AfterMerge | Rewrite::Always => {
                rewrite::write(door, key, line)?;
            }
        }
        Ok(differs || matches!(kind, Rewrite::AfterMerge | Rewrite::Always))
    }
}

fn has_rights(value: &Value) -> bool {
    matches!(value, Value::BoundedCounter(_))
        || matches!(value, Value::Map(map) if map.fields().any(|(_, _, it)| has_rights(it)))
}
