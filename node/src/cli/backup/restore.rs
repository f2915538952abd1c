//! `meshwork restore`: verifies a backup, and then brings its parts back in their order.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};

use clap::Args;
use indicatif::ProgressBar;
use meshwork::strong::Backup;
use meshwork_base::locked::Locked;
use meshwork_node::internals::backup::{BackupRequest, ImportedRecords};
use meshwork_sync::{Key, SeenRecord};
use serde_json::{Value as Json, json};
use ureq::http::Method;

use super::file::SavedFile;
use super::keys::KeyRestore;
use super::saved::{RestoreMode, SavedBackup, SavedContent, SavedEntry, SourceArgs};
use super::source::{call, content_path, contents_of, line_of, object_of};
use super::strong::{self, StrongPlan};
use super::takeover::Drill;
use super::{claims, content_progress, is_meant, progress, tell_lacks};
use crate::cli::archive::{ArchivedBackup, is_archive};
use crate::cli::client::NodeClient;
use crate::cli::exit::{Exit, Failure};
use crate::cli::missing::Sought;
use crate::cli::namespace::settings_path;
use crate::cli::output;
use crate::cli::restored::{LeftOutKey, RestoredKeys};
use crate::cli::selection::{self, Selection, SelectionArgs};

#[derive(Debug, Args)]
#[command(after_help = "\
The backup is verified first, and then merged into the mesh, so that no write counts twice. Keys \
that still differ are written again, which replaces later changes to them. Keys that are not in \
the backup stay. An interrupted restore can be repeated.

After the loss of all servers, use `meshwork init --restore` instead.

Examples:
  meshwork restore home.json.gz notes/paper            only this key
  meshwork restore home.json.gz notes/                 one namespace
  meshwork restore home.json.gz --prefix notes/pap     all keys that begin with notes/pap
  meshwork restore home.json.gz                        everything, into this mesh or a new one
  meshwork restore home.json.gz --merge                add lost writes, and keep later changes
  meshwork restore home.json.gz --dry-run              list the keys that differ now
  meshwork restore home.json.gz --drill                test that the backup can be restored
  meshwork restore home.gz.age --identity key.txt      an encrypted backup
  meshwork restore --from /mnt/nas/home --at 2h notes/  from an archive, as it was two hours ago
  ssh nas 'cat home.json' | meshwork restore -")]
pub(crate) struct RestoreKeysArgs {
    /// The backup; `-` reads standard input
    #[arg(required_unless_present = "from")]
    file: Option<PathBuf>,
    /// Read an archive instead of FILE: a directory, or s3://bucket/path
    #[arg(long, value_name = "ARCHIVE")]
    from: Option<PathBuf>,
    #[command(flatten)]
    only: SelectionArgs,
    #[command(flatten)]
    source: SourceArgs,
    /// Only add the writes that the mesh has lost; later changes and deletions stay
    #[arg(long, conflicts_with = "dry_run")]
    merge: bool,
    /// List the keys that would be written, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Test the backup: restore all of it into a temporary folder (in TMPDIR), without any node
    #[arg(long, conflicts_with_all = ["dry_run", "merge", "keys", "prefix"])]
    drill: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// The number of contents, or of records of seen writes, in one request.
const PAGE: usize = 64;

/// A restore in progress.
struct Restoring<'a> {
    door: &'a NodeClient,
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
pub(crate) struct RestoreReport {
    pub(crate) keys: RestoredKeys,
    /// The number of bytes of contents that were copied to the node.
    pub(crate) content_bytes: u64,
    /// The parts that the backup lacks.
    pub(crate) lacks: Vec<String>,
    /// Whether the exit code has to report these parts.
    is_incomplete: bool,
}

impl RestoreKeysArgs {
    /// With `--from`, the first argument is a key like the others.
    fn source_and_keys(&self) -> Result<(&Path, Vec<Selection>), Failure> {
        let mut only = self.only.all();
        if let (Some(_), Some(first)) = (&self.from, &self.file) {
            let first = selection::parse(&first.to_string_lossy());
            only.insert(
                0,
                first.map_err(|error| Failure::from_error(Exit::Usage, &error))?,
            );
        }
        let source = self.from.as_ref().or(self.file.as_ref());
        Ok((source.expect("the parser requires a source"), only))
    }
}

pub(crate) fn restore(folder: &Path, args: &RestoreKeysArgs) -> Result<(), Failure> {
    let (source, only) = args.source_and_keys()?;
    let backup = open(source, &args.source)?;
    if args.drill {
        if !only.is_empty() {
            return Err(Failure::new(Exit::Usage, "--drill restores all keys"));
        }
        let drill = Drill::run(backup)?;
        match args.json {
            true => output::json(&drill.json())?,
            false => drill.tell()?,
        }
        return drill.report.check();
    }
    let mode = match (args.dry_run, args.merge) {
        (true, _) => RestoreMode::DryRun,
        (false, true) => RestoreMode::Merge,
        (false, false) => RestoreMode::GoBack,
    };
    let total = verify(&*backup, &only, mode)?;
    let door = NodeClient::open(folder)?;
    if is_archive(source) && !args.dry_run {
        crate::cli::archive::testify_before_restore(source, folder, &door)?;
    }
    let mut restoring = Restoring::begin(&door, &*backup, &only, mode)?;
    restoring.ordinary_keys(&progress(Some(total)))?;
    let mut report = restoring.finish()?;
    // The command that wrote a file has reported its gaps. Those of a continuous backup may be news.
    report.is_incomplete |= is_archive(source) && only.is_empty() && !report.lacks.is_empty();
    match args.json {
        true => output::json(&report.json())?,
        false => report.tell()?,
    }
    report.check()
}

/// Opens a backup.
pub(crate) fn open(source: &Path, options: &SourceArgs) -> Result<Box<dyn SavedBackup>, Failure> {
    if is_archive(source) {
        return Ok(Box::new(ArchivedBackup::open(
            &source.to_string_lossy(),
            options,
        )?));
    }
    if options.at.is_some() {
        let message = format!(
            "--at needs an archive, and {} is not a directory",
            source.display()
        );
        return Err(Failure::new(Exit::Usage, message));
    }
    Ok(Box::new(SavedFile::open(source, options)?))
}

/// Merges a whole backup into a new node that has no other member. Damage ends it halfway, so the
/// node must not serve before this has succeeded.
pub(crate) fn fill(door: &NodeClient, backup: &dyn SavedBackup) -> Result<RestoreReport, Failure> {
    let mut restoring = Restoring::begin(door, backup, &[], RestoreMode::Merge)?;
    restoring.ordinary_keys(&progress(None))?;
    let seen = std::mem::take(&mut restoring.seen);
    let mut report = restoring.finish()?;
    // Seen writes would delete the surviving copies of the keys that were left out.
    for seen in seen
        .chunks(PAGE)
        .filter(|_| report.keys.left_out.is_empty())
    {
        call::<()>(door, &BackupRequest::ImportSeen(seen.to_vec()))?;
    }
    report.is_incomplete = !report.lacks.is_empty();
    Ok(report)
}

/// Reads all selected parts. Fails if one is damaged or absent. Returns the number of keys.
fn verify(backup: &dyn SavedBackup, only: &[Selection], mode: RestoreMode) -> Result<u64, Failure> {
    let mut sought: Vec<Sought> = only.iter().cloned().map(Sought::new).collect();
    let (bar, mut contents) = (progress(None), BTreeSet::new());
    backup.entries(only, mode, &mut |entry| {
        let key = match &entry {
            SavedEntry::State(state) => {
                if is_meant(only, &state.key) {
                    contents.extend(contents_of(state));
                }
                Some(&state.key).filter(|_| object_of(state).is_ok_and(|it| it.shows_value()))
            }
            SavedEntry::Values(key, _) => Some(key),
            SavedEntry::Settings(name, _) => {
                sought.iter_mut().for_each(|it| it.look_at_namespace(name));
                None
            }
            SavedEntry::Seen(_) | SavedEntry::Claims(_) => None,
        };
        if let Some(key) = key {
            sought.iter_mut().for_each(|it| it.look_at(key));
            bar.inc(is_meant(only, key).into());
        }
        Ok(())
    })?;
    bar.finish_and_clear();
    for (name, _) in backup
        .head()
        .records()?
        .iter()
        .flat_map(|it| it.namespaces())
    {
        sought.iter_mut().for_each(|it| it.look_at_namespace(name));
    }
    if let Some(bytes) = &backup.head().strong {
        let strong = Backup::decode(bytes).map_err(|it| Failure::from_error(Exit::Refused, &it))?;
        for (key, _) in &strong.keys {
            sought.iter_mut().for_each(|it| it.look_at(key));
        }
    }
    let name = output::one_line(backup.name());
    sought.iter().try_for_each(|sought| sought.check(&name))?;
    if !backup.has_verified_contents() && mode != RestoreMode::DryRun {
        verify_contents(backup, &contents)?;
    }
    Ok(bar.position())
}

fn verify_contents(backup: &dyn SavedBackup, all: &BTreeSet<SavedContent>) -> Result<(), Failure> {
    let bar = content_progress(all.iter().map(|it| it.bytes).sum());
    backup.contents(all, &|content, from| {
        let why = match hash_of(bar.wrap_read(from)) {
            Ok(hash) if hash == content.root => return Ok(()),
            Ok(_) => "the content of a file has another hash".to_owned(),
            Err(error) => error.to_string(),
        };
        Err(Failure::new(
            Exit::Refused,
            format!("{} is damaged: {why}", backup.name()),
        )
        .hint("nothing was changed. Use another backup, or restore only other keys"))
    })?;
    bar.finish_and_clear();
    Ok(())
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
        door: &'a NodeClient,
        backup: &'a dyn SavedBackup,
        only: &'a [Selection],
        mode: RestoreMode,
    ) -> Result<Self, Failure> {
        let (mut claims, mut imported) = (BTreeSet::new(), ImportedRecords::default());
        if let Some(mut records) = backup.head().records()? {
            let reserved = records.namespaces().filter(|(_, it)| it.has_claims());
            claims.extend(reserved.map(|(name, _)| name.clone()));
            if !only.is_empty() {
                records.select(|name| has_settings(only, name));
            }
            let has_rights = records.is_whole && mode == RestoreMode::GoBack;
            imported = call(door, &BackupRequest::ImportRecords(records.into(), mode))?;
            if has_rights && !imported.is_same_mesh {
                output::note(
                    "# this is another mesh, so tokens, tickets and members are not restored. `meshwork init --restore` continues the same mesh",
                );
            }
        }
        let mut restoring = Self {
            door,
            backup,
            only,
            mode,
            keys: KeyRestore::new(door, mode, &imported, backup.head().saved_ms),
            claims,
            seen: Vec::new(),
            stateless: 0,
        };
        for (name, why) in imported.refused {
            restoring.leave_out_settings(&name, why);
        }
        Ok(restoring)
    }

    fn ordinary_keys(&mut self, bar: &ProgressBar) -> Result<(), Failure> {
        let (backup, only) = (self.backup, self.only);
        backup.entries(only, self.mode, &mut |entry| {
            let is_due = |key: &Key| is_meant(only, key) && !self.claims.contains(key.namespace());
            match entry {
                SavedEntry::State(state) if is_due(&state.key) => {
                    self.keys.add_state(state)?;
                }
                SavedEntry::Values(key, line) if is_due(&key) => {
                    self.stateless += 1;
                    self.keys.add_values(key, line)?;
                }
                SavedEntry::Settings(name, settings) => self.set(&name, &settings)?,
                SavedEntry::Claims(name) => drop(self.claims.insert(name)),
                SavedEntry::Seen(seen) => self.seen.push(seen),
                SavedEntry::State(_) | SavedEntry::Values(..) => {}
            }
            bar.set_position((self.keys.all.restored + self.keys.all.same) as u64);
            Ok(())
        })?;
        bar.finish_and_clear();
        self.keys.flush()
    }

    /// Restores the parts that follow the ordinary keys.
    fn finish(mut self) -> Result<RestoreReport, Failure> {
        if self.stateless > 0 {
            let keys = output::counted(self.stateless, "key");
            output::note(format_args!(
                "# warning: the backup has no replicated state for {keys}, because it is older or was edited. If a surviving copy of lost data returns, counters and lists count twice"
            ));
        }
        let (content_bytes, missing) = self.file_contents()?;
        self.keys.flush_files(&missing)?;
        let files = missing.iter().filter_map(|it| self.keys.contents.get(it));
        let mut lacks = Vec::from_iter(files.map(|file| format!("the content of {file}")));
        let (head, only, mode) = (self.backup.head(), self.only, self.mode);
        if let Some(bytes) = &head.strong {
            let plan = StrongPlan {
                only,
                mode,
                saved_ms: head.saved_ms,
            };
            let restored = strong::restore(self.door, bytes, &plan, &mut self.keys.all);
            restored.map_err(|failure| match failure.hint {
                None => failure.hint(
                    "all ordinary keys are restored. For the strong keys, run the same command again",
                ),
                Some(_) => failure,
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
    fn file_contents(&self) -> Result<(u64, BTreeSet<SavedContent>), Failure> {
        let (door, mut wanted) = (self.door, BTreeSet::new());
        let all: Vec<SavedContent> = self.keys.contents.keys().copied().collect();
        for page in all
            .chunks(PAGE)
            .filter(|_| self.mode != RestoreMode::DryRun)
        {
            let request = BackupRequest::MissingContents(page.to_vec());
            wanted.extend(call::<Vec<SavedContent>>(door, &request)?);
        }
        let bar = content_progress(wanted.iter().map(|it| it.bytes).sum());
        let left = Locked::new(wanted.clone());
        self.backup.contents(&wanted, &|content, from| {
            let body = (bar.wrap_read(from), content.bytes);
            door.put_content::<Json>(content_path(content), "", body)?;
            left.lock().remove(&content);
            Ok(())
        })?;
        let (bytes, left) = (bar.position(), left.lock());
        bar.finish_and_clear();
        Ok((bytes, left.clone()))
    }

    /// Restores the claims, which need the strong group.
    fn claimed_keys(&mut self) -> Result<(), Failure> {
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
            claims::reserve(self.door, name)?;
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
    fn set(&mut self, name: &str, settings: &Json) -> Result<(), Failure> {
        if self.mode != RestoreMode::GoBack || !has_settings(self.only, name) {
            return Ok(());
        }
        let settings = settings.to_string();
        match self
            .door
            .send::<Json>(Method::PUT, settings_path(name), settings.as_bytes())
        {
            Err(it) if it.exit == Exit::Refused => self.leave_out_settings(name, it.message),
            set => drop(set?),
        }
        Ok(())
    }

    fn leave_out_settings(&mut self, name: &str, why: String) {
        let key = format!("the settings of {name}");
        self.keys.all.left_out.push(LeftOutKey { key, why });
    }
}

impl RestoreReport {
    pub(crate) fn json(&self) -> Json {
        let all = &self.keys;
        json!({
            "restored": all.restored, "same": all.same, "left_out": all.left_out,
            "dry_run": all.names.is_some(), "content_bytes": self.content_bytes, "lacks": self.lacks,
        })
    }

    pub(crate) fn tell(&self) -> Result<(), Failure> {
        tell_lacks("not in this backup", &self.lacks);
        self.keys.tell_left_out();
        if let Some(names) = &self.keys.names {
            let mut names = BTreeSet::from_iter(names).into_iter();
            return names.try_for_each(|key| output::line(output::one_line(key)));
        }
        let mut restored = output::counted(self.keys.restored, "key");
        if self.content_bytes > 0 {
            restored += &format!(
                " and {} of files",
                indicatif::DecimalBytes(self.content_bytes)
            );
        }
        output::line(format_args!(
            "Restored {restored}; unchanged: {}.",
            self.keys.same
        ))
    }

    /// Fails if keys were left out, or if parts are missing.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        self.keys.check()?;
        match self.is_incomplete {
            true => Err(Failure::new(
                Exit::Incomplete,
                "the backup lacks some parts; all others are restored",
            )),
            false => Ok(()),
        }
    }
}
