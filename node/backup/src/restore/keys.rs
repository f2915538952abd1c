//! Restores ordinary keys and claims, page by page.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use meshwork_base::locked::Locked;
use meshwork_crdt::internals::with_only;
use meshwork_crdt::{Hlc, Object, Op};
use meshwork_node::internals::backup::{BackupRequest, ImportError, ImportedKey, ImportedRecords};
use meshwork_sync::internals::{
    BundledEntry, bundle_values, bundled_entries, bundled_key, is_bundle,
};
use meshwork_sync::{Item, Key, Level, MESH_LINKS, is_own};
use serde_json::Value as Json;

use super::rewrite;
use super::tally::restore_each;
use super::turn::HeldTurn;
use crate::error::{BackupError, FailureKind};
use crate::observer::BackupObserver;
use crate::restore::{RestoreLosses, RestoredKeys};
use crate::saved::{RestoreMode, SavedContent};
use crate::selection::{Selection, is_covered};
use crate::source::{call, contents_of, from_json, line_of, object_of};
use crate::transport::BackupNode;

/// The keys that are on their way to the node.
pub(super) struct KeyRestore<'a> {
    node: &'a BackupNode,
    observer: &'a dyn BackupObserver,
    mode: RestoreMode,
    is_same_mesh: bool,
    has_warned: bool,
    /// The time of the backup. Keys that had expired by then count as deleted.
    saved_ms: u64,
    pub(super) all: RestoredKeys,
    /// If present, a dry run looks only for the keys that would lose a value.
    pub(super) losses: Option<RestoreLosses>,
    states: Vec<Item>,
    lines: Vec<SavedKey>,
    /// The size of the next states.
    bytes: usize,
    /// The files that go back once their contents are here.
    files: Vec<(BTreeSet<SavedContent>, SavedKey)>,
    /// The contents of the merged files, each with its files.
    pub(super) contents: BTreeMap<SavedContent, BTreeSet<Key>>,
    /// The contents that neither the backup nor the mesh has.
    pub(super) absent: BTreeSet<SavedContent>,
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
/// The number of keys that are written anew in one turn.
const LINES_MAX: usize = 200;

impl<'a> KeyRestore<'a> {
    pub(super) fn new(
        node: &'a BackupNode,
        observer: &'a dyn BackupObserver,
        mode: RestoreMode,
        records: &ImportedRecords,
        saved_ms: u64,
    ) -> Self {
        let mut all = RestoredKeys::default();
        all.names = (mode == RestoreMode::DryRun).then(Vec::new);
        Self {
            node,
            observer,
            has_warned: false,
            mode,
            is_same_mesh: records.is_same_mesh,
            saved_ms,
            all,
            losses: None,
            states: Vec::new(),
            lines: Vec::new(),
            bytes: 0,
            files: Vec::new(),
            contents: BTreeMap::new(),
            absent: BTreeSet::new(),
        }
    }

    pub(super) fn add_state(&mut self, state: Item) -> Result<(), BackupError> {
        // The leaves of one mesh have no rights in another.
        if ["meshwork.fleet", MESH_LINKS].contains(&state.key.namespace()) && !self.is_same_mesh {
            return Ok(());
        }
        if !self.absent.is_empty() && self.keeps_present_file(&state)? {
            return Ok(());
        }
        if state.object.len() > STATE_BYTES_MAX {
            return self.merge_in_parts(&state);
        }
        self.bytes += size_of::<Item>() + state.key.name().len() + state.object.len();
        self.states.push(state);
        self.flush_if_full()
    }

    /// Whether a saved file lacks its content, and would hide the present value. The report then names it.
    fn keeps_present_file(&mut self, state: &Item) -> Result<bool, BackupError> {
        let Some(content) = contents_of(state)
            .into_iter()
            .find(|it| self.absent.contains(it))
        else {
            return Ok(false);
        };

        // The merge of a key that the mesh refuses reports the refusal.
        let present = read_state(self.node, &state.key);
        let is_kept = match present {
            Err(error) if error.kind == FailureKind::Refused => false,
            present => present?.0.shows_value(),
        };
        if is_kept {
            let files = self.contents.entry(content).or_default();
            files.insert(state.key.clone());
        }
        Ok(is_kept)
    }

    /// Adds the selected entries of a bundle. A merge keeps their dots, so that later deletions stay.
    pub(super) fn add_part_of_bundle(
        &mut self,
        state: Item,
        only: &[Selection],
    ) -> Result<(), BackupError> {
        let (bundle, key) = (object_of(&state)?, state.key);
        if self.mode != RestoreMode::Merge {
            let line = line_of(&key, &bundle)?;
            return self.add_values(key, line, only);
        }
        let is_selected = |id| bundled_key(&key, id).is_some_and(|it| is_covered(only, &it));
        let mut entries = bundled_entries(&bundle, is_selected);
        entries.retain(|it| it.is_shown_at(self.saved_ms));
        if entries.is_empty() {
            return Ok(());
        }
        let values = bundle_values(&bundle)
            .filter(|(_, value)| entries.binary_search_by_key(&value.id, |it| it.id).is_ok());
        let object = with_only(&bundle, values.map(|it| it.0).collect()).encode();
        self.add_state(Item { key, object })
    }

    pub(super) fn add_values(
        &mut self,
        key: Key,
        line: Json,
        only: &[Selection],
    ) -> Result<(), BackupError> {
        let kind = Rewrite::IfDifferent;
        self.queue(SavedKey { key, line, kind }, only)?;
        self.flush_if_full()
    }

    /// Queues a key, or each selected entry of a bundle, so that its later entries stay.
    fn queue(&mut self, saved: SavedKey, only: &[Selection]) -> Result<(), BackupError> {
        if !is_bundle(&saved.key) {
            self.lines.push(saved);
            return Ok(());
        }
        for (key, object) in entries_in(&saved.key, &saved.line, self.saved_ms)? {
            if is_covered(only, &key) {
                let line = line_of(&key, &object)?;
                self.lines.push(SavedKey { key, line, ..saved });
            }
        }
        Ok(())
    }

    pub(super) fn add_claim(&mut self, key: Key, line: Json) -> Result<(), BackupError> {
        let kind = Rewrite::Claim;
        self.lines.push(SavedKey { key, line, kind });
        self.flush_if_full()
    }

    fn flush_if_full(&mut self) -> Result<(), BackupError> {
        match self.bytes >= PAGE_BYTES || self.lines.len() >= LINES_MAX {
            true => self.flush(),
            false => Ok(()),
        }
    }

    /// Restores all keys so far, except files that have to go back.
    pub(super) fn flush(&mut self) -> Result<(), BackupError> {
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
    pub(super) fn flush_files(
        &mut self,
        missing: &BTreeSet<SavedContent>,
    ) -> Result<(), BackupError> {
        self.files
            .retain(|(contents, _)| contents.is_disjoint(missing));
        self.lines
            .extend(self.files.drain(..).map(|(_, file)| file));
        self.flush()
    }

    fn merge(
        &self,
        states: Vec<Item>,
    ) -> Result<Vec<Result<ImportedKey, ImportError>>, BackupError> {
        match states.is_empty() {
            true => Ok(Vec::new()),
            false => call(self.node, BackupRequest::ImportStates(states, self.mode)),
        }
    }

    fn merge_in_parts(&mut self, state: &Item) -> Result<(), BackupError> {
        let object = object_of(state)?;
        let mut whole = ImportedKey {
            expires_ms: object.expires_ms(),
            ..ImportedKey::default()
        };
        for part in object.split(STATE_BYTES_MAX) {
            let (key, object) = (state.key.clone(), part.encode());
            for imported in self.merge(vec![Item { key, object }])? {
                let Ok(part) = imported else {
                    return self.merged(state, imported);
                };
                whole.has_changed |= part.has_changed;
                whole.may_differ |= part.may_differ;
                whole.shows_value |= part.shows_value;
                whole.has_rights |= part.has_rights;
            }
        }
        // A part that loses nothing says nothing about the others.
        whole.has_changed &= self.mode != RestoreMode::DryRun;
        self.merged(state, Ok(whole))?;
        self.flush()
    }

    /// Counts a merged key, or queues it for the comparison of its values.
    fn merged(
        &mut self,
        state: &Item,
        imported: Result<ImportedKey, ImportError>,
    ) -> Result<(), BackupError> {
        let key = state.key.clone();
        let imported = match imported {
            Ok(imported) => imported,
            // An erasure is a later change, and these stay.
            Err(ImportError::Erased) if self.mode == RestoreMode::Merge => return Ok(()),
            Err(ImportError::Failed(why)) => {
                let hint = "to continue, remove the cause and run the same command again";
                return Err(BackupError::new(FailureKind::Failed, why).hint(hint));
            }
            Err(why) => {
                self.all.note(
                    &key,
                    Err(BackupError::from_error(FailureKind::Refused, &why)),
                );
                return Ok(());
            }
        };
        let had_expired = imported
            .expires_ms
            .is_some_and(|at| at <= self.saved_ms.saturating_add(1_000));
        if had_expired || !imported.shows_value || is_own(key.namespace()) {
            return Ok(());
        }
        if self.losses.is_some() && imported.has_changed {
            self.all.note(&key, Ok(true));
            return Ok(());
        }
        let has_changed = imported.has_changed && self.mode != RestoreMode::DryRun;
        let contents: BTreeSet<_> = contents_of(state).into_iter().collect();
        for content in &contents {
            let files = self.contents.entry(*content).or_default();
            files.insert(key.clone());
        }
        // No member of another mesh can use the saved rights on a bounded counter.
        let needs_rights =
            !self.is_same_mesh && self.mode == RestoreMode::GoBack && imported.has_rights;
        let kind = match (has_changed, imported.may_differ) {
            (true, _) if needs_rights => Rewrite::Always,
            (true, true) => Rewrite::AfterMerge,
            (false, true) => Rewrite::IfDifferent,
            (has_changed, false) => {
                self.all.note(&key, Ok(has_changed));
                return Ok(());
            }
        };
        let line = line_of(&key, &object_of(state)?)?;
        match contents.is_empty() {
            false => self.files.push((contents, SavedKey { key, line, kind })),
            true => self.queue(SavedKey { key, line, kind }, &[])?,
        }
        Ok(())
    }

    /// Writes those keys anew that have other values in the mesh.
    fn rewrite(&mut self, page: &[SavedKey]) -> Result<(), BackupError> {
        let (node, mode) = (self.node, self.mode);
        if let Some(losses) = &mut self.losses {
            let losses = Locked::new(losses);
            let compare = |saved: &SavedKey| saved.note_loss(node, &losses);
            return restore_each(&mut self.all, page, |it| &it.key, compare);
        }

        let writes = mode != RestoreMode::DryRun && page.iter().any(|it| it.kind != Rewrite::Claim);
        let turn = writes
            .then(|| HeldTurn::take(node, self.observer))
            .transpose()?;
        let level = turn.as_ref().map_or(Level::Any, |it| it.level);
        if writes && level == Level::Any && !std::mem::replace(&mut self.has_warned, true) {
            self.observer.note(WITHOUT_QUORUM);
        }
        restore_each(
            &mut self.all,
            page,
            |it| &it.key,
            |saved| {
                turn.iter().try_for_each(HeldTurn::renew)?;
                saved.restore(node, mode)
            },
        )
    }
}

/// Returns the present state of a key, and whether a quorum of its replicas is reachable.
fn read_state(node: &BackupNode, key: &Key) -> Result<(Object, bool), BackupError> {
    let read: Result<(Item, bool), ImportError> =
        call(node, BackupRequest::ReadState(key.clone()))?;
    let (state, has_quorum) = read?;
    Ok((object_of(&state)?, has_quorum))
}

impl SavedKey {
    /// Lists the key if it has a value now, and not the saved one. Returns whether it has.
    fn note_loss(
        &self,
        node: &BackupNode,
        losses: &Locked<&mut RestoreLosses>,
    ) -> Result<bool, BackupError> {
        let Self { key, line, .. } = self;
        let (present, _) = read_state(node, key).inspect_err(|error| {
            // A key that the mesh refuses cannot be replaced either.
            if error.kind != FailureKind::Refused {
                losses.lock().unknown.insert(key.to_string());
            }
        })?;

        let is_lost = present.shows_value() && !rewrite::is_same(line, &line_of(key, &present)?);
        if is_lost {
            losses.lock().keys.insert(key.to_string());
        }
        Ok(is_lost)
    }

    /// Returns whether the key counts as restored.
    fn restore(&self, node: &BackupNode, mode: RestoreMode) -> Result<bool, BackupError> {
        let Self { key, line, kind } = self;
        let (present, has_quorum) = read_state(node, key)?;
        let level = if has_quorum {
            Level::Quorum
        } else {
            Level::Any
        };
        let differs = match mode {
            RestoreMode::Merge => !present.shows_value(),
            RestoreMode::DryRun | RestoreMode::GoBack => {
                !rewrite::is_same(line, &line_of(key, &present)?)
            }
        };
        match kind {
            _ if mode == RestoreMode::DryRun => {}
            Rewrite::Claim => {
                let value = line
                    .pointer("/values/0/value")
                    .and_then(from_json)
                    .ok_or_else(rewrite::unwritable)?;
                call::<Result<(), ImportError>>(node, BackupRequest::Claim(key.clone(), value))??;
            }
            Rewrite::IfDifferent | Rewrite::AfterMerge if !differs => {}
            Rewrite::IfDifferent | Rewrite::AfterMerge | Rewrite::Always => {
                rewrite::write(node, key, line, &present, level)?;
            }
        }
        Ok(differs || matches!(kind, Rewrite::AfterMerge | Rewrite::Always))
    }
}

/// Returns the entries that a bundle had at the time of the backup.
pub(super) fn entries_in(
    bundle: &Key,
    line: &Json,
    saved_ms: u64,
) -> Result<Vec<(Key, Object)>, BackupError> {
    let ops = super::ops::ops(line).ok_or_else(rewrite::unwritable)?;
    let mut entries = Vec::from_iter(ops.iter().filter_map(|op| {
        let Op::Put(value) = op else { return None };
        BundledEntry::decode(Hlc::default(), value)
    }));
    entries.sort_by_key(|it| (it.id, it.json.len()));
    entries.dedup_by_key(|it| it.id);
    let shown = entries.iter().filter(|it| it.is_shown_at(saved_ms));
    let keyed = shown.filter_map(|it| Some((bundled_key(bundle, it.id)?, it.object())));
    Ok(keyed.collect())
}

const WITHOUT_QUORUM: &str = "warning: too few replicas can be reached. If another node restores at the same time, counters and lists count twice";
