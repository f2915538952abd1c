//! `meshwork backup`: saves keys to a file while the mesh is in use.

use std::path::{Path, PathBuf};

use clap::Args;
use data_encoding::BASE64;
use indicatif::ProgressBar;
use meshwork::crdt::{Limits, Object};
use meshwork::internals::doors::answers::bytes::Bytes;
use meshwork::internals::doors::answers::keys::NamesPage;
use meshwork::strong::StrongStatus;
use meshwork_sync::{Key, Prefix};
use serde_json::{Map, Value as Json, json};

use super::file::NewFile;
use super::{REACH, ops, progress};
use crate::cli::age_file::RecipientArgs;
use crate::cli::client::NodeClient;
use crate::cli::exit::{Exit, Failure};
use crate::cli::key::{self, prefix_bytes};
use crate::cli::missing::check_present;
use crate::cli::namespace::settings_path;
use crate::cli::output_file::Overwrite;
use crate::cli::selection::{self, Selection};
use crate::cli::strong_backup;
use crate::cli::{claim, output, values};

#[derive(Debug, Args)]
#[command(after_help = "\
The mesh stays in use during the backup: each key is saved as it is at that moment, and the state \
of the strong group (strong keys, sequences) as a whole. The file has one line of JSON per key. It \
is encrypted only with --encrypt-to; only its owner may read it. `meshwork restore` restores all of it, one namespace \
or one key.

The state of the strong group needs a majority of the voters. Without it, the backup has all \
ordinary keys, the output lists the missing parts, and the exit code is 9.

Examples:
  meshwork backup home.json.gz             everything
  meshwork backup notes.json notes/        one namespace
  meshwork backup notes.json notes/2026    all keys that begin with notes/2026
  meshwork backup home.gz.age --encrypt-to age1...
  meshwork backup - | ssh nas 'cat > home.json'")]
pub(crate) struct BackupKeysArgs {
    /// The file to write, compressed if its name ends with .gz or .gz.age; `-` writes to standard output
    file: PathBuf,
    /// Only keys that begin with this, such as notes/ or notes/2026
    #[arg(value_parser = selection::prefix, value_name = "PREFIX")]
    only: Vec<Selection>,
    /// Save the keys that can be read, even if some replicas are missing
    #[arg(long)]
    partial: bool,
    #[command(flatten)]
    overwrite: Overwrite,
    #[command(flatten)]
    recipients: RecipientArgs,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// The settings of a namespace that are saved.
const SETTINGS: [&str; 5] = [
    "expires_ms",
    "together",
    "copies",
    "history_ms",
    "file_copies",
];
/// The maximum number of keys in a request.
const PAGE: usize = 200;
/// The number of bytes of the strong group's state in each line.
const PART_BYTES: usize = 768 << 10;

/// A backup in progress.
struct Saving<'a> {
    door: &'a NodeClient,
    file: NewFile,
    keys: u64,
    /// The number of partitions of which no reachable replica has all keys.
    missing: usize,
    /// Whether other members may have newer values, and more keys.
    stale: bool,
}

pub(crate) fn save(folder: &Path, args: &BackupKeysArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    if args.recipients.is_empty() && meshwork::encryption::is_encrypted(folder) {
        output::note("# unlike the data folder, this backup is not encrypted: see --encrypt-to");
    }
    let strong = strong_namespaces(&door)?;
    for selection in &args.only {
        if strong.iter().any(|name| name == selection.namespace()) {
            let message = format!("{} is a strong namespace", selection.namespace());
            return Err(Failure::new(Exit::Refused, message).hint(
                "strong keys are in a backup of the whole mesh (`meshwork backup FILE`), and in one of the strong group (`meshwork strong backup FILE`)",
            ));
        }
        check_present(&door, &REACH, selection)?;
    }
    let mut saving = Saving {
        door: &door,
        file: NewFile::create(&args.file, args.overwrite, &args.recipients)?,
        keys: 0,
        missing: 0,
        stale: false,
    };
    let is_whole = args.only.is_empty();
    let mut only = args.only.clone();
    if is_whole {
        only = saving.namespaces()?;
        only.retain(|selection| !strong.iter().any(|name| name == selection.namespace()));
    }
    for name in claim::report(&door)?.namespaces {
        if is_whole || only.iter().any(|it| it.namespace() == name) {
            saving.file.line(&json!({"claims": name}))?;
        }
    }
    let bar = progress(None);
    for selection in &only {
        saving.selection(selection, &bar)?;
    }
    let state = match is_whole && !strong.is_empty() {
        true => saving.strong(),
        false => Ok(0),
    };
    bar.finish_and_clear();
    if saving.missing > 0 && !args.partial {
        let message = format!(
            "no backup written: no reachable replica has all of {} of 4096 partitions, so keys would be missing",
            saving.missing
        );
        return Err(Failure::new(Exit::Unavailable, message).hint(
            "see which members are offline: `meshwork status`. To save the keys that can be read, add --partial",
        ));
    }
    saving.finish(args, state)
}

impl Saving<'_> {
    /// Completes the file, and prints its content and the missing parts.
    fn finish(self, args: &BackupKeysArgs, state: Result<usize, Failure>) -> Result<(), Failure> {
        let Self {
            file,
            keys,
            missing,
            stale,
            ..
        } = self;
        let mut lacks = Vec::new();
        if missing > 0 {
            lacks.push(format!(
                "keys of {missing} of 4096 partitions, of which no reachable replica has all"
            ));
        }
        let (strong_bytes, no_state) = match state {
            Ok(bytes) => (bytes, None),
            // The backup is useful without this state: it has all ordinary keys, which need no
            // majority.
            Err(failure) if matches!(failure.exit, Exit::Unavailable | Exit::Failed) => {
                let why = &failure.message;
                lacks.push(format!("the state of the strong group: {why}"));
                (0, Some(failure))
            }
            Err(failure) => return Err(failure),
        };
        let name = output::one_line(file.name());
        let is_printed = file.is_standard_output();
        file.finish(keys, &lacks)?;
        let counted = output::counted(keys, "key");
        let said = match args.json {
            true => json!({
                "keys": keys, "missing": missing, "strong_bytes": strong_bytes, "lacks": lacks,
            })
            .to_string(),
            false if strong_bytes > 0 => {
                format!("Wrote {name}: {counted}, and the state of the strong group.")
            }
            false => format!("Wrote {name}: {counted}."),
        };
        match is_printed {
            true => output::note(said),
            false => output::line(said)?,
        }
        if stale {
            key::note_stale(self.door);
        }
        for lacking in &lacks {
            output::note(format_args!("# missing: {}", output::one_line(lacking)));
        }
        match no_state {
            None => Ok(()),
            Some(_) => Err(Failure::new(
                Exit::Incomplete,
                "the backup has all ordinary keys, but not the state of the strong group",
            )
            .hint(
                "save that when a majority of the voters answers (`meshwork strong status`): `meshwork strong backup FILE`",
            )),
        }
    }
}

/// The names of the strong namespaces.
pub(super) fn strong_namespaces(door: &NodeClient) -> Result<Vec<String>, Failure> {
    let StrongStatus { namespaces, .. } = door.get("strong/status")?;
    Ok(namespaces)
}

impl Saving<'_> {
    fn page(
        &mut self,
        only: Option<&Selection>,
        after: Option<&[u8]>,
    ) -> Result<NamesPage<'static, Json>, Failure> {
        let mut path = REACH.on("names").with_some("after", after);
        if let Some(only) = only {
            // A key sorts before all others that begin with its name.
            let limit = match only {
                Selection::Key(_) => 1,
                Selection::Prefix(_) => PAGE,
            };
            path = path
                .with("values", "1")
                .with("limit", limit.to_string())
                .with("prefix", prefix_bytes(&only.listed()));
        }
        let page: NamesPage<'_, Json> = self.door.get(path)?;
        self.missing = self.missing.max(page.missing);
        self.stale |= page.stale;
        Ok(page)
    }

    fn namespaces(&mut self) -> Result<Vec<Selection>, Failure> {
        let (mut all, mut after) = (Vec::new(), None);
        loop {
            let page = self.page(None, after.as_deref())?;
            let names = page.names.into_iter();
            let names = names.filter_map(|Bytes(name)| String::from_utf8(name.into_owned()).ok());
            let names = names.map(|namespace| Prefix {
                namespace,
                name: Vec::new(),
            });
            all.extend(names.map(Selection::from));
            after = page.next.map(|Bytes(next)| next.into_owned());
            if after.is_none() {
                return Ok(all);
            }
        }
    }

    /// Writes the settings of a namespace, if it has any.
    fn settings(&mut self, namespace: &str) -> Result<(), Failure> {
        let shown: Json = self.door.get(settings_path(namespace))?;
        let said = SETTINGS.into_iter();
        let said = said.filter_map(|name| Some((name.to_owned(), shown.get(name)?.clone())));
        let said: Map<String, Json> = said.filter(|(_, value)| !value.is_null()).collect();
        if said.is_empty() {
            return Ok(());
        }
        self.file
            .line(&json!({"namespace": namespace, "settings": said}))
    }

    fn selection(&mut self, only: &Selection, bar: &ProgressBar) -> Result<(), Failure> {
        if only.is_namespace() {
            self.settings(only.namespace())?;
        }
        let mut after = None;
        loop {
            let page = self.page(Some(only), after.as_deref())?;
            for shown in page.found.into_iter().flatten() {
                self.key(only, shown)?;
            }
            bar.set_position(self.keys);
            after = page.next.map(|Bytes(next)| next.into_owned());
            if after.is_none() || matches!(only, Selection::Key(_)) {
                return Ok(());
            }
        }
    }

    fn key(&mut self, only: &Selection, mut shown: Json) -> Result<(), Failure> {
        if shown.get("deleted").is_some() {
            return Ok(());
        }
        let key = shown.get("key").and_then(key::of_json);
        let key =
            key.ok_or_else(|| Failure::new(Exit::Failed, "the node shows a key without a name"))?;
        if !only.covers(&key) {
            return Ok(());
        }
        if shown.get("values").is_none() {
            // The value was too long for the page, or could not be read at that moment.
            shown = match values::read(self.door, &key, &REACH) {
                Err(failure) if failure.exit == Exit::NotFound => return Ok(()),
                shown => shown?.json,
            };
        }
        let values = ops::values(&shown).ok_or_else(|| {
            let message = format!("the node's answer for {key} has no values");
            Failure::new(Exit::Failed, message)
        })?;
        let chunks = match values.iter().any(ops::is_document) {
            true => self.chunks(&key)?,
            false => Vec::new(),
        };
        let mut line = Map::new();
        for name in ["key", "values", "expires_at_ms"] {
            let said = shown.get_mut(name).map(Json::take);
            line.extend(said.map(|said| (name.to_owned(), said)));
        }
        if !chunks.is_empty() {
            line.insert("chunks".to_owned(), Json::from(chunks));
        }
        self.file.line(&Json::Object(line))?;
        self.keys += 1;
        Ok(())
    }

    /// Returns the changes of a document, because its text alone has no history.
    fn chunks(&self, key: &Key) -> Result<Vec<String>, Failure> {
        let path = REACH.path_below(key, "missing");
        let bytes = self.door.post_bytes(path, b"")?;
        let object = Object::decode(&bytes, &Limits::LOCAL)?;
        let chunks = object.as_document().into_iter().flat_map(|of| of.chunks());
        Ok(chunks.map(|(_, chunk)| BASE64.encode(chunk)).collect())
    }

    /// Writes the state of the strong group, and returns its size in bytes.
    fn strong(&mut self) -> Result<usize, Failure> {
        let (bytes, _) = strong_backup::fetch(self.door)?;
        for part in bytes.chunks(PART_BYTES) {
            self.file.line(&json!({"strong": BASE64.encode(part)}))?;
        }
        Ok(bytes.len())
    }
}
