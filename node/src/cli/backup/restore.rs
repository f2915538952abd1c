//! `meshwork restore`: writes keys from a backup to the mesh.

use std::mem::take;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use clap::Args;
use data_encoding::BASE64;
use indicatif::ProgressBar;
use meshwork::internals::doors::answers::bytes::Bytes;
use meshwork::internals::doors::answers::keys::FoundKeys;
use meshwork::internals::doors::answers::strong::StrongValue;
use meshwork::internals::protocol::EPOCH_NAMESPACE;
use meshwork::strong::Backup;
use meshwork_crdt::Op;
use meshwork_sync::Key;
use serde_json::{Value as Json, json};
use ureq::http::Method;

use super::file::{SavedFile, SavedLine};
use super::ops::{changes, ops, ops_beside_document, values};
use super::save::strong_namespaces;
use super::{REACH, is_meant, progress};
use crate::cli::age_file::IdentityArgs;
use crate::cli::api_path::ApiPath;
use crate::cli::client::NodeClient;
use crate::cli::exit::{Exit, Failure};
use crate::cli::missing::Sought;
use crate::cli::namespace::settings_path;
use crate::cli::restored::{LeftOutKey, RestoredKeys};
use crate::cli::selection::{Selection, SelectionArgs};
use crate::cli::{claim, key, output};

#[derive(Debug, Args)]
#[command(after_help = "\
Keys that differ from the backup are written again, and later changes to them are replaced. \
Concurrent values are restored as such. Keys that are not in the backup stay. An interrupted \
restore can be repeated. In a new mesh the strong group is restored as a whole; if it already \
holds something, strong keys are written one by one.

Examples:
  meshwork restore home.json.gz notes/paper            only this key
  meshwork restore home.json.gz notes/                 one namespace
  meshwork restore home.json.gz --prefix notes/pap     all keys that begin with notes/pap
  meshwork restore home.json.gz                        everything, into this mesh or a new one
  meshwork restore home.json.gz --dry-run              list the keys that differ now
  meshwork restore home.gz.age --identity key.txt      an encrypted backup
  ssh nas 'cat home.json' | meshwork restore -")]
pub(crate) struct RestoreKeysArgs {
    /// The backup; `-` reads standard input
    file: PathBuf,
    #[command(flatten)]
    only: SelectionArgs,
    #[command(flatten)]
    identities: IdentityArgs,
    /// Restore the readable part of a file that is cut off
    #[arg(long)]
    partial: bool,
    /// List the keys that would be written, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// The number of keys that are compared with the mesh in one request.
const PAGE: usize = 200;

/// A restore in progress.
struct Restoring<'a> {
    door: NodeClient,
    args: &'a RestoreKeysArgs,
    only: Vec<Selection>,
    all: RestoredKeys,
    /// The next keys of the backup.
    page: Vec<SavedKey>,
    claims: &'a [String],
}

/// A key of the backup.
struct SavedKey {
    key: Key,
    line: Json,
    /// The present values in the mesh.
    now: Json,
}

/// The content of a backup, which is read before anything is written.
#[derive(Default)]
struct SavedContent {
    /// The number of selected keys, without strong ones.
    meant: u64,
    /// The state of the strong group.
    strong: Option<Backup>,
    strong_bytes: Vec<u8>,
    /// The selected namespaces for claims.
    claims: Vec<String>,
    /// The parts that could not be read when the backup was made.
    lacks: Vec<String>,
}

pub(crate) fn restore(folder: &Path, args: &RestoreKeysArgs) -> Result<(), Failure> {
    let mut file = SavedFile::open(&args.file, args.identities.load()?)?;
    file.is_partial = args.partial;
    let only = args.only.all();
    let content = SavedContent::read(&file, &only)?;
    let mut restoring = Restoring {
        door: NodeClient::open(folder)?,
        args,
        only,
        all: RestoredKeys::default(),
        page: Vec::new(),
        claims: &content.claims,
    };
    restoring.all.names = args.dry_run.then(Vec::new);
    let bar = progress(Some(content.meant));
    let is_claim = |namespace: &str| content.claims.iter().any(|it| it == namespace);
    restoring.write_keys(&file, &bar, |namespace| !is_claim(namespace))?;
    if let Some(backup) = &content.strong {
        let restored = restoring.strong(backup, &content.strong_bytes);
        restored.map_err(|failure| match failure.hint {
            None => failure.hint(
                "all ordinary keys are restored. For the strong keys, run the same command again",
            ),
            Some(_) => failure,
        })?;
    }
    // Claims come last, because the strong group takes a backup only while it is blank.
    if !content.claims.is_empty() {
        for name in content.claims.iter().filter(|_| !args.dry_run) {
            restoring.door.post::<Json>(
                ApiPath::from("claims").within(REACH.timeout),
                &json!({"name": name}),
            )?;
        }
        restoring.write_keys(&file, &bar, is_claim)?;
    }
    bar.finish_and_clear();
    for lacking in &content.lacks {
        let lacking = output::one_line(lacking);
        output::note(format_args!("# not in this backup: {lacking}"));
    }
    restoring.tell()
}

impl SavedContent {
    /// Reads the whole file. Fails if the file is incomplete, or lacks a selected key.
    fn read(file: &SavedFile, only: &[Selection]) -> Result<Self, Failure> {
        let mut content = Self::default();
        let mut sought: Vec<Sought> = only.iter().cloned().map(Sought::new).collect();
        let (mut lines, mut keys, mut is_whole) = (file.lines()?, 0, false);
        while !is_whole && let Some(line) = lines.next()? {
            match line {
                SavedLine::Key(key, _) => {
                    keys += 1;
                    sought.iter_mut().for_each(|sought| sought.look_at(&key));
                    content.meant += u64::from(is_meant(only, &key));
                }
                SavedLine::Claims(name) => {
                    if only.is_empty() || only.iter().any(|it| it.namespace() == name) {
                        content.claims.push(name);
                    }
                }
                SavedLine::Strong(part) => content.strong_bytes.extend(part),
                SavedLine::Namespace(name, _) => {
                    let sought = sought.iter_mut();
                    sought.for_each(|sought| sought.look_at_namespace(&name));
                }
                SavedLine::End(end) => {
                    is_whole = end.keys == keys;
                    content.lacks = end.lacks;
                }
            }
        }
        if !is_whole && file.is_partial {
            content.strong_bytes.clear();
        } else if !is_whole {
            let name = file.name();
            let message =
                format!("{name} is incomplete: it holds {keys} keys, and more were written to it");
            return Err(Failure::new(Exit::Refused, message)
                .hint("copy the file again, or add --partial to restore the keys that it holds"));
        }
        if !content.strong_bytes.is_empty() {
            let backup = Backup::decode(&content.strong_bytes)
                .map_err(|error| Failure::from_error(Exit::Refused, &error))?;
            for (key, _) in &backup.keys {
                sought.iter_mut().for_each(|sought| sought.look_at(key));
            }
            content.strong = Some(backup);
        }
        let name = output::one_line(file.name());
        sought.iter().try_for_each(|sought| sought.check(&name))?;
        Ok(content)
    }
}

impl Restoring<'_> {
    /// Restores the selected keys and settings of some namespaces.
    fn write_keys(
        &mut self,
        file: &SavedFile,
        bar: &ProgressBar,
        is_due: impl Fn(&str) -> bool,
    ) -> Result<(), Failure> {
        let mut lines = file.lines()?;
        while let Some(line) = lines.next()? {
            match line {
                SavedLine::Key(key, line)
                    if is_meant(&self.only, &key) && is_due(key.namespace()) =>
                {
                    let now = Json::Null;
                    self.page.push(SavedKey { key, line, now });
                    bar.inc(1);
                }
                SavedLine::Namespace(name, settings) if !self.args.dry_run && is_due(&name) => {
                    self.set(&name, &settings)?;
                }
                SavedLine::Key(..)
                | SavedLine::Namespace(..)
                | SavedLine::Claims(_)
                | SavedLine::Strong(_)
                | SavedLine::End(_) => {}
            }
            if self.page.len() >= PAGE {
                self.write_page()?;
            }
        }
        self.write_page()
    }

    /// Writes those of the next keys that have other values in the mesh.
    fn write_page(&mut self) -> Result<(), Failure> {
        let mut page = take(&mut self.page);
        if page.is_empty() {
            return Ok(());
        }
        let keys: Vec<Json> = page.iter().map(|saved| key::as_json(&saved.key)).collect();
        let path = ApiPath::from("keys").patient(REACH.timeout);
        let FoundKeys::<Json> { found } = self.door.post(path, &json!({"keys": keys}))?;
        for (saved, now) in page.iter_mut().zip(found) {
            saved.now = now;
        }
        let (door, is_dry, claims) = (&self.door, self.args.dry_run, self.claims);
        self.all.restore(
            &page,
            |saved| &saved.key,
            |saved| {
                let differs = !is_same(&saved.line, &saved.now);
                if !is_dry && claims.iter().any(|it| it == saved.key.namespace()) {
                    claim_again(door, &saved.key, &saved.line)?;
                } else if differs && !is_dry {
                    write(door, &saved.key, &saved.line)?;
                }
                Ok(differs)
            },
        )
    }

    /// Restores the settings of a namespace if the whole namespace is restored.
    fn set(&mut self, name: &str, settings: &Json) -> Result<(), Failure> {
        let is_whole = |only: &Selection| only.is_namespace() && only.namespace() == name;
        if !self.only.is_empty() && !self.only.iter().any(is_whole) {
            return Ok(());
        }
        let settings = settings.to_string();
        let path = settings_path(name);
        match self
            .door
            .send::<Json>(Method::PUT, path, settings.as_bytes())
        {
            Err(failure) if failure.exit == Exit::Refused => {
                let (key, why) = (format!("the settings of {name}"), failure.message);
                self.all.left_out.push(LeftOutKey { key, why });
                Ok(())
            }
            set => set.map(drop),
        }
    }

    /// Restores the strong group as a whole if it is empty, and otherwise key by key.
    fn strong(&mut self, backup: &Backup, bytes: &[u8]) -> Result<(), Failure> {
        let (door, is_dry) = (&self.door, self.args.dry_run);
        let mut there = strong_namespaces(door)?;
        // After a reset the group is empty, although the mesh still lists its namespaces.
        if self.only.is_empty() && !is_dry {
            match door.upload::<Json>("strong/restore", bytes, bytes.len() as u64) {
                Ok(_) => {
                    self.all.restored += backup
                        .keys
                        .iter()
                        .filter(|(key, _)| key.namespace() != EPOCH_NAMESPACE)
                        .count();
                    return Ok(());
                }
                // The group is not empty: it has, for example, a lock.
                Err(failure) if failure.exit == Exit::Refused => there = strong_namespaces(door)?,
                Err(failure) => return Err(failure),
            }
        }
        let keys = backup.keys.iter();
        let keys: Vec<_> = keys
            .filter(|(key, _)| is_meant(&self.only, key) && key.namespace() != EPOCH_NAMESPACE)
            .collect();
        self.all.restore(&keys, |(key, _)| key, |(key, then)| {
            let namespace = key.namespace();
            if !there.iter().any(|name| name == namespace) {
                let why = format!(
                    "its namespace is not strong here. Create it: `meshwork namespace create {namespace} --strong`"
                );
                return Err(Failure::new(Exit::Refused, why));
            }
            let path = ApiPath::of("strong/keys", key).within(REACH.timeout);
            let differs = match door.get::<StrongValue<'_>>(path.clone()) {
                Err(failure) if failure.exit == Exit::NotFound => true,
                now => *now?.value.0 != *then.value,
            };
            if differs && !is_dry {
                door.send::<Json>(Method::PUT, path, &then.value)?;
            }
            Ok(differs)
        })
    }

    fn tell(mut self) -> Result<(), Failure> {
        let (all, is_dry) = (&mut self.all, self.args.dry_run);
        if self.args.json {
            output::json(&json!({
                "restored": all.restored, "same": all.same, "left_out": all.left_out,
                "dry_run": is_dry,
            }))?;
            return all.check();
        }
        all.tell_left_out();
        if let Some(names) = &mut all.names {
            names.sort();
            names
                .iter()
                .try_for_each(|key| output::line(output::one_line(key)))?;
        } else {
            let restored = output::counted(all.restored, "key");
            output::line(format_args!(
                "Restored {restored}; unchanged: {}.",
                all.same
            ))?;
        }
        all.check()
    }
}

/// Whether a key has the same values in the backup and in the mesh.
fn is_same(then: &Json, now: &Json) -> bool {
    let texts = |shown: &Json| -> Option<Vec<_>> {
        let values = values(shown)?.into_iter();
        Some(values.map(|value| (value.kind, value.value)).collect())
    };
    let is_alike = match then.get("chunks") {
        Some(_) => {
            texts(then) == texts(now) && ops_beside_document(then) == ops_beside_document(now)
        }
        None => ops(then).is_some_and(|then| Some(then) == ops(now)),
    };
    is_alike && then.get("expires_at_ms").is_some() == now.get("expires_at_ms").is_some()
}

fn write(door: &NodeClient, key: &Key, line: &Json) -> Result<(), Failure> {
    let expires_ms = match line.get("expires_at_ms").and_then(Json::as_u64) {
        None => "never".to_owned(),
        Some(at) => {
            let now = SystemTime::now().duration_since(UNIX_EPOCH);
            let now = now.map_or(0, |now| u64::try_from(now.as_millis()).unwrap_or(u64::MAX));
            if at < now + 1_000 {
                let message = "it has expired since the backup";
                return Err(Failure::new(Exit::Refused, message));
            }
            (at - now).to_string()
        }
    };
    let ops = match line.get("chunks").and_then(Json::as_array) {
        Some(chunks) => {
            write_document(door, key, &expires_ms, chunks)?;
            ops_beside_document(line).unwrap_or_default()
        }
        None => {
            let mut ops = ops(line).ok_or_else(unwritable)?;
            ops.insert(0, Op::Delete);
            ops
        }
    };
    let path = REACH.path("keys", key).with("expires_ms", expires_ms);
    for change in changes(ops).ok_or_else(unwritable)? {
        if !change.is_empty() {
            door.post::<Json>(path.clone(), &Json::from(change))?;
        }
    }
    Ok(())
}

fn claim_again(door: &NodeClient, key: &Key, line: &Json) -> Result<(), Failure> {
    let value = line
        .pointer("/values/0/value")
        .cloned()
        .ok_or_else(unwritable)?;
    let Bytes(value) = serde_json::from_value(value)?;
    claim::check_won(key, &claim::claim(door, key, &value, REACH.timeout)?)
}

fn unwritable() -> Failure {
    let message = "this release cannot write a value of this type, or a number this large";
    Failure::new(Exit::Refused, message)
}

/// Restores a document with its history.
fn write_document(
    door: &NodeClient,
    key: &Key,
    expires_ms: &str,
    chunks: &[Json],
) -> Result<(), Failure> {
    let decode = |chunk: &Json| BASE64.decode(chunk.as_str()?.as_bytes()).ok();
    let chunks: Option<Vec<Vec<u8>>> = chunks.iter().map(decode).collect();
    let chunks = chunks.ok_or_else(|| Failure::new(Exit::Refused, "its changes are damaged"))?;
    match door.send::<Json>(Method::DELETE, REACH.path("keys", key), b"") {
        Err(failure) if failure.exit != Exit::NotFound => return Err(failure),
        Ok(_) | Err(_) => {}
    }
    let path = REACH.path_below(key, "chunks");
    let path = path.with("expires_ms", expires_ms);
    for chunk in chunks {
        door.send::<Json>(Method::POST, path.clone(), &chunk)?;
    }
    Ok(())
}
