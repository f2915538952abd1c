//! Verifies a backup, and then brings its parts back in their order.

mod keys;
mod losses;
mod ops;
mod revert;
mod rewrite;
pub(crate) mod splices;
pub(crate) mod tally;
mod turn;

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use meshwork_base::locked::Locked;
use meshwork_node::internals::backup::{BackupRequest, ImportError, ImportedRecords};
use meshwork_node::strong::Backup;
use meshwork_sync::internals::is_bundle;
use meshwork_sync::{Key, SeenRecord};
use serde_json::Value as Json;

use self::keys::{KeyRestore, entries_in};
pub use self::losses::RestoreLosses;
pub use self::tally::{LeftOutKey, RestoredKeys};
use crate::archive::{ArchivedBackup, is_archive};
use crate::error::{BackupError, FailureKind, unreadable};
use crate::file::SavedFile;
use crate::observer::{BackupObserver, Progress, counted_keys};
use crate::saved::{RestoreMode, SavedBackup, SavedContent, SavedEntry, SourceOptions};
use crate::selection::{Selection, is_covered, is_meant};
use crate::source::{call, contents_of, line_of, object_of};
use crate::strong;
use crate::strong::StrongPlan;
use crate::transport::BackupNode;

/// An opened backup: a file, or an archive at a point in time.
pub struct BackupSource(pub(crate) Box<dyn SavedBackup>);

/// The number of contents, or of records of seen writes, in one request.
const PAGE: usize = 64;

/// A restore in progress.
struct Restoring<'a> {
    node: &'a BackupNode,
    observer: &'a dyn BackupObserver,
    backup: &'a dyn SavedBackup,
    only: &'a [Selection],
    mode: RestoreMode,
    keys: KeyRestore<'a>,
    /// The namespaces for claims.
    claims: BTreeSet<String>,
    seen: Vec<SeenRecord>,
    /// The number of keys without their replicated state.
    stateless: usize,
}

/// The result of a restore.
#[derive(Debug)]
#[non_exhaustive]
pub struct RestoreReport {
    /// The results for the keys.
    pub keys: RestoredKeys,
    /// The number of bytes of contents that were copied to the node.
    pub content_bytes: u64,
    /// The parts that the backup lacks.
    pub lacks: Vec<String>,
    /// Whether [`RestoreReport::check`] has to report these parts.
    is_incomplete: bool,
}

impl BackupSource {
    /// Opens a file, a directory or `s3://bucket/path`, and checks all but the contents of an archive.
    pub fn open(
        source: &Path,
        options: &SourceOptions,
        observer: &dyn BackupObserver,
    ) -> Result<Self, BackupError> {
        let name = &source.to_string_lossy();
        if is_archive(source) {
            return Ok(Self(Box::new(ArchivedBackup::open(
                name, options, observer,
            )?)));
        }
        refuse_time(name, options)?;
        let file = std::fs::File::open(source)
            .map_err(|error| unreadable(name)(meshwork_store::explained(source, error)))?;
        Ok(Self(Box::new(SavedFile::of_file(name, file, options)?)))
    }

    /// Reads a backup file from a stream, by way of a temporary file. `name` stands for it in messages.
    pub fn read(
        name: &str,
        from: Box<dyn Read>,
        options: &SourceOptions,
    ) -> Result<Self, BackupError> {
        refuse_time(name, options)?;
        Ok(Self(Box::new(SavedFile::of_stream(name, from, options)?)))
    }

    /// The name of the backup in messages.
    pub fn name(&self) -> &str {
        self.0.name()
    }

    /// The time of the backup, in milliseconds since 1970.
    pub fn saved_ms(&self) -> u64 {
        self.0.head().saved_ms
    }

    /// Visits the namespaces with settings, and at least the selected keys that have a value.
    pub fn names(
        &self,
        only: &[Selection],
        visit: &mut dyn FnMut(&str, Option<&Key>),
    ) -> Result<(), BackupError> {
        self.0.entries(only, RestoreMode::DryRun, &mut |entry| {
            let mut visit_entries = |bundle: &Key, line: &Json| {
                for (key, _) in entries_in(bundle, line, self.saved_ms()).unwrap_or_default() {
                    visit(key.namespace(), Some(&key));
                }
            };
            let is_due = |key: &Key| is_bundle(key) && is_meant(only, key);
            match &entry {
                SavedEntry::State(state) if !object_of(state).is_ok_and(|it| it.shows_value()) => {}
                SavedEntry::State(state) if is_due(&state.key) => {
                    visit_entries(&state.key, &line_of(&state.key, &object_of(state)?)?);
                }
                SavedEntry::Values(key, line) if is_due(key) => visit_entries(key, line),
                SavedEntry::State(meshwork_sync::Item { key, .. }) | SavedEntry::Values(key, _) => {
                    visit(key.namespace(), Some(key))
                }
                SavedEntry::Settings(name, _) => visit(name, None),
                SavedEntry::Seen(_) | SavedEntry::Claims(_) => {}
            }
            Ok(())
        })?;
        let records = self.0.head().records()?;
        records
            .iter()
            .flat_map(|it| it.namespaces())
            .for_each(|it| visit(&it.0, None));
        self.strong()?
            .iter()
            .flat_map(|it| &it.keys)
            .for_each(|(key, _)| visit(key.namespace(), Some(key)));
        Ok(())
    }

    fn strong(&self) -> Result<Option<Backup>, BackupError> {
        let strong = self
            .0
            .head()
            .strong
            .as_deref()
            .map(Backup::decode)
            .transpose();
        strong.map_err(|it| BackupError::from_error(FailureKind::Refused, &it))
    }

    /// Restores the selected keys into a running mesh, or everything without a selection.
    ///
    /// Damage is found before any key changes, and an interrupted restore can be repeated. Call
    /// [`RestoreReport::check`], because single keys may be left out. [`BackupSource::losses`] lists
    /// beforehand the later changes that [`RestoreMode::GoBack`] replaces.
    pub fn restore(
        &self,
        node: &BackupNode,
        only: &[Selection],
        mode: RestoreMode,
        observer: &dyn BackupObserver,
    ) -> Result<RestoreReport, BackupError> {
        let backup = &*self.0;
        self.strong()?;
        let (total, contents) = verify(backup, only, mode, observer)?;
        let mut content_bytes = 0;
        let mut absent = BTreeSet::new();
        if mode != RestoreMode::DryRun {
            let held;
            (content_bytes, held) = match backup.verified_contents() {
                Some(held) => (0, held),
                None => verify_contents(node, backup, &contents, observer)?,
            };
            let unsaved = contents.difference(&held).copied();
            absent = missing_contents(node, BackupRequest::MissingContents, unsaved)?;
            backup.testify(node)?;
        }

        let mut restoring = Restoring::begin(node, observer, backup, only, mode)?;
        restoring.keys.absent = absent;
        restoring.ordinary_keys(&Progress::of_keys(observer, Some(total)))?;
        let mut report = restoring.finish()?;
        report.content_bytes += content_bytes;
        // The command that wrote a file has reported its gaps. Those of a continuous backup may be news.
        report.is_incomplete |= backup.is_archive() && only.is_empty() && !report.lacks.is_empty();
        Ok(report)
    }
}

impl std::fmt::Debug for BackupSource {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("BackupSource").field(&self.name()).finish()
    }
}

fn refuse_time(name: &str, options: &SourceOptions) -> Result<(), BackupError> {
    let message = format!("--at needs an archive, and {name} is not a directory");
    options.at_ms.map_or(Ok(()), |_| {
        Err(BackupError::new(FailureKind::Usage, message))
    })
}

/// Merges a whole backup into a new node that has no other member. Damage ends it halfway, so the
/// node must not serve before this has succeeded.
pub(crate) fn fill(
    node: &BackupNode,
    backup: &dyn SavedBackup,
    observer: &dyn BackupObserver,
) -> Result<RestoreReport, BackupError> {
    backup.testify(node)?;
    let mut restoring = Restoring::begin(node, observer, backup, &[], RestoreMode::Merge)?;
    restoring.ordinary_keys(&Progress::of_keys(observer, None))?;
    let seen = std::mem::take(&mut restoring.seen);
    let mut report = restoring.finish()?;
    // Seen writes would delete the surviving copies of the keys that were left out.
    for seen in seen
        .chunks(PAGE)
        .filter(|_| report.keys.left_out.is_empty())
    {
        call::<()>(node, BackupRequest::ImportSeen(seen.to_vec()))?;
    }
    report.is_incomplete = !report.lacks.is_empty();
    if !report.is_incomplete {
        crate::source::note_saved(node, backup.head().saved_ms);
    }
    Ok(report)
}

/// Reads all selected keys, and fails at damage. Returns their number and their contents.
fn verify(
    backup: &dyn SavedBackup,
    only: &[Selection],
    mode: RestoreMode,
    observer: &dyn BackupObserver,
) -> Result<(u64, BTreeSet<SavedContent>), BackupError> {
    let (bar, mut contents) = (Progress::of_keys(observer, None), BTreeSet::new());
    backup.entries(only, mode, &mut |entry| {
        if let SavedEntry::State(state) = &entry
            && is_meant(only, &state.key)
        {
            contents.extend(contents_of(state));
            bar.inc(1);
        } else if let SavedEntry::Values(key, _) = &entry {
            bar.inc(is_meant(only, key).into());
        }
        Ok(())
    })?;
    Ok((bar.position(), contents))
}

fn missing_contents(
    node: &BackupNode,
    request: fn(Vec<SavedContent>) -> BackupRequest,
    all: impl Iterator<Item = SavedContent>,
) -> Result<BTreeSet<SavedContent>, BackupError> {
    let mut missing = BTreeSet::new();
    for page in Vec::from_iter(all).chunks(PAGE) {
        missing.extend(call::<Vec<SavedContent>>(node, request(page.to_vec()))?);
    }
    Ok(missing)
}

/// Reads each content once. The node checks and keeps those that the mesh lacks, and collects them
/// again if no file follows. Returns their size, and all contents that the backup has.
fn verify_contents(
    node: &BackupNode,
    backup: &dyn SavedBackup,
    all: &BTreeSet<SavedContent>,
    observer: &dyn BackupObserver,
) -> Result<(u64, BTreeSet<SavedContent>), BackupError> {
    // The content of an erased file must not reach the disk.
    let is_open = !all.is_empty()
        && !crate::source::records(node)?.has_erasures()
        && !backup.head().records()?.is_some_and(|it| it.has_erasures());
    let missing = missing_contents(
        node,
        BackupRequest::ExpectContents,
        all.iter().copied().filter(|_| is_open),
    )?;
    let (bar, stored) = (
        Progress::of_bytes(observer, all.iter().map(|it| it.bytes).sum()),
        Locked::new(0),
    );
    let held = Locked::new(BTreeSet::new());
    backup.contents(all, &|content, from| {
        held.lock().insert(content);
        if missing.contains(&content) {
            *stored.lock() += content.bytes;
            return node
                .transport
                .write_content(content, &mut bar.wrap_read(from));
        }
        let why = match hash_of(bar.wrap_read(from)) {
            Ok(hash) if hash == content.root => return Ok(()),
            Ok(_) => "the content of a file has another hash".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(BackupError::new(
            FailureKind::Refused,
            format!("{} is damaged: {why}", backup.name()),
        )
        .hint("nothing was changed. Use another backup, or restore only other keys"))
    })?;
    Ok((*stored.lock(), std::mem::take(&mut *held.lock())))
}

fn hash_of(from: impl Read) -> io::Result<blake3::Hash> {
    let (mut from, mut hasher) = (
        BufReader::with_capacity(256 << 10, from),
        blake3::Hasher::new(),
    );
    while let piece @ [_, ..] = from.fill_buf()? {
        let bytes = piece.len();
        hasher.update(piece);
        from.consume(bytes);
    }
    Ok(hasher.finalize())
}

/// Whether the selections include the settings of a namespace.
fn has_settings(only: &[Selection], name: &str) -> bool {
    only.is_empty()
        || only
            .iter()
            .any(|it| it.is_namespace() && it.namespace() == name)
}

impl<'a> Restoring<'a> {
    /// Restores the records of the mesh.
    fn begin(
        node: &'a BackupNode,
        observer: &'a dyn BackupObserver,
        backup: &'a dyn SavedBackup,
        only: &'a [Selection],
        mode: RestoreMode,
    ) -> Result<Self, BackupError> {
        let (mut claims, mut imported) = (BTreeSet::new(), ImportedRecords::default());
        if let Some(mut records) = backup.head().records()? {
            let reserved = records.namespaces().filter(|(_, it)| it.has_claims());
            claims.extend(reserved.map(|(name, _)| name.clone()));
            if !only.is_empty() {
                records.select(|name| has_settings(only, name));
            }
            let has_rights = records.is_whole && mode == RestoreMode::GoBack;
            imported = call(node, BackupRequest::ImportRecords(records.into(), mode))?;
            if has_rights && !imported.is_same_mesh {
                observer.note(
"this is another mesh, so tokens, tickets and members are not restored, nor are leaves, links and the members of projects. `meshwork init --restore` continues the same mesh",
                );
            }
        }
        let mut restoring = Self {
            node,
            observer,
            backup,
            only,
            mode,
            keys: KeyRestore::new(node, observer, mode, &imported, backup.head().saved_ms),
            claims,
            seen: Vec::new(),
            stateless: 0,
        };
        for (name, why) in imported.refused {
            restoring.leave_out_settings(&name, why);
        }
        Ok(restoring)
    }

    fn ordinary_keys(&mut self, bar: &Progress<'_>) -> Result<(), BackupError> {
        let (backup, only) = (self.backup, self.only);
        backup.entries(only, self.mode, &mut |entry| {
            let is_due = |key: &Key| is_meant(only, key) && !self.claims.contains(key.namespace());
            match entry {
                SavedEntry::State(state) if is_due(&state.key) && !is_covered(only, &state.key) => {
                    self.keys.add_part_of_bundle(state, only)?;
                }
                SavedEntry::State(state) if is_due(&state.key) => {
                    self.keys.add_state(state)?;
                }
                SavedEntry::Values(key, line) if is_due(&key) => {
                    self.stateless += 1;
                    self.keys.add_values(key, line, only)?;
                }
                SavedEntry::Settings(name, settings) => self.set(&name, &settings)?,
                SavedEntry::Claims(name) => drop(self.claims.insert(name)),
                SavedEntry::Seen(seen) => self.seen.push(seen),
                SavedEntry::State(_) | SavedEntry::Values(..) => {}
            }
            bar.set_position((self.keys.all.restored + self.keys.all.same) as u64);
            Ok(())
        })?;
        self.keys.flush()
    }

    /// Restores the parts that follow the ordinary keys.
    fn finish(mut self) -> Result<RestoreReport, BackupError> {
        if self.stateless > 0 {
            let keys = counted_keys(self.stateless);
            self.observer.note(&format!(
"warning: the backup has no replicated state for {keys}, because it is older or was edited. If a surviving copy of lost data returns, counters and lists count twice"
            ));
        }
        let (content_bytes, missing) = self.file_contents()?;
        self.keys.flush_files(&missing)?;
        let files = missing.iter().filter_map(|it| self.keys.contents.get(it));
        let mut lacks =
            Vec::from_iter(files.flatten().map(|file| format!("the content of {file}")));
        let (head, only, mode) = (self.backup.head(), self.only, self.mode);
        if let Some(bytes) = &head.strong {
            let plan = StrongPlan {
                only,
                mode,
                saved_ms: head.strong_ms,
                observer: self.observer,
            };
            let restored = strong::restore(self.node, bytes, &plan, &mut self.keys.all);
            restored.map_err(|failure| match failure.hint {
                None if mode != RestoreMode::DryRun => failure.hint(
                    "all ordinary keys are restored. For the strong keys, run the same command again",
                ),
                Some(_) | None => failure,
            })?;
        }
        self.claimed_keys()?;
        let is_incomplete = !lacks.is_empty();
        lacks.extend(head.lacks.iter().cloned());
        Ok(RestoreReport {
            keys: self.keys.all,
            content_bytes,
            lacks,
            is_incomplete,
        })
    }

    /// Copies the contents that the mesh lacks. Returns their size, and those that stay missing.
    fn file_contents(&self) -> Result<(u64, BTreeSet<SavedContent>), BackupError> {
        let (node, all) = (self.node, self.keys.contents.keys().copied());
        let wanted = missing_contents(
            node,
            BackupRequest::MissingContents,
            all.filter(|_| self.mode != RestoreMode::DryRun),
        )?;
        let bar = Progress::of_bytes(self.observer, wanted.iter().map(|it| it.bytes).sum());
        let left = Locked::new(wanted.clone());
        self.backup.contents(&wanted, &|content, from| {
            node.transport
                .write_content(content, &mut bar.wrap_read(from))?;
            left.lock().remove(&content);
            Ok(())
        })?;
        let (bytes, left) = (bar.position(), left.lock());
        Ok((bytes, left.clone()))
    }

    /// Restores the claims, which need the strong group.
    fn claimed_keys(&mut self) -> Result<(), BackupError> {
        let only = self.only;
        self.claims
            .retain(|name| only.is_empty() || only.iter().any(|it| it.namespace() == name));
        if self.claims.is_empty() {
            return Ok(());
        }
        for name in self
            .claims
            .iter()
            .filter(|_| self.mode != RestoreMode::DryRun)
        {
            call::<Result<(), ImportError>>(
                self.node,
                BackupRequest::ReserveClaims(name.clone()),
            )??;
        }
        let is_due = |key: &Key| is_meant(only, key) && self.claims.contains(key.namespace());
        self.backup.entries(only, self.mode, &mut |entry| {
            if let SavedEntry::State(state) = &entry
                && is_due(&state.key)
                && let Some(object) = Some(object_of(state)?).filter(|it| it.has_value())
            {
                self.keys
                    .add_claim(state.key.clone(), line_of(&state.key, &object)?)?;
            } else if let SavedEntry::Values(key, line) = entry
                && is_due(&key)
            {
                self.keys.add_claim(key, line)?;
            }
            Ok(())
        })?;
        self.keys.flush()
    }

    /// Restores the settings of a namespace from their readable form.
    fn set(&mut self, name: &str, settings: &Json) -> Result<(), BackupError> {
        if self.mode != RestoreMode::GoBack || !has_settings(self.only, name) {
            return Ok(());
        }
        let set = match serde::Deserialize::deserialize(settings) {
            Ok(settings) => call(
                self.node,
                BackupRequest::SetNamespace(name.to_owned(), settings),
            )?,
            Err(error) => Err(error.to_string()),
        };
        set.unwrap_or_else(|why| self.leave_out_settings(name, why));
        Ok(())
    }

    fn leave_out_settings(&mut self, name: &str, why: String) {
        let key = format!("the settings of {name}");
        self.keys.all.left_out.push(LeftOutKey { key, why });
    }
}

impl RestoreReport {
    /// Fails if keys were left out, or if parts are missing.
    pub fn check(&self) -> Result<(), BackupError> {
        self.keys.check()?;
        match self.is_incomplete {
            true => Err(BackupError::new(
                FailureKind::Incomplete,
                "the backup lacks some parts; all others are restored",
            )),
            false => Ok(()),
        }
    }
}
