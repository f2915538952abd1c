//! `meshwork backup FILE`: saves the mesh to a file while it is in use.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

use clap::Args;
use data_encoding::{BASE64, HEXLOWER};
use meshwork_node::internals::backup::{ScanPosition, encode};
use meshwork_sync::{Item, Key, Prefix, is_own};
use serde_json::{Map, Value as Json, json};

use super::new_file::NewFile;
use super::saved::SavedContent;
use super::strong::{self, strong_namespaces};
use super::{REACH, content_progress, progress, source};
use crate::cli::age_file::RecipientArgs;
use crate::cli::archive::{self, ArchiveArgs};
use crate::cli::client::NodeClient;
use crate::cli::exit::{Exit, Failure};
use crate::cli::missing::check_present;
use crate::cli::namespace::settings_path;
use crate::cli::output_file::Overwrite;
use crate::cli::selection::{self, Selection};
use crate::cli::{key, output};

#[derive(Debug, Args)]
#[command(after_help = "\
The mesh stays in use during the backup. It holds all keys, the contents of files, the strong \
group, settings, views, tokens, tickets and members, but not the mesh key. A file has one line of \
JSON per key. It is encrypted only with --encrypt-to; only its owner may read it.

If a part cannot be read, such as the strong group without a majority of the voters, the output \
lists it, and the exit code is 9.

Examples:
  meshwork backup home.json.gz             everything
  meshwork backup notes.json notes/        one namespace
  meshwork backup notes.json notes/2026    all keys that begin with notes/2026
  meshwork backup home.gz.age --encrypt-to age1...
  meshwork backup --to /mnt/nas/home       an archive; each run adds the difference
  meshwork backup --to s3://bucket/home --follow
  meshwork backup - | ssh nas 'cat > home.json'")]
pub(crate) struct BackupKeysArgs {
    /// The file to write, compressed if its name ends with .gz or .gz.age; `-` writes to standard output
    #[arg(required_unless_present = "to")]
    file: Option<PathBuf>,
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
    #[command(flatten)]
    archive: ArchiveArgs,
}

/// The settings of a namespace that are saved.
const SETTINGS: [&str; 5] = [
    "expires_ms",
    "together",
    "copies",
    "history_ms",
    "file_copies",
];
/// The number of bytes of the strong group's state, or of a content, in each line.
const PART_BYTES: usize = 768 << 10;

/// A backup in progress.
struct Saving<'a> {
    door: &'a NodeClient,
    file: NewFile,
    keys: u64,
    /// The contents of long files, each with one of its files.
    contents: BTreeMap<SavedContent, Key>,
    /// The number of partitions of which no reachable replica has all keys.
    missing: usize,
    /// The parts that could not be read.
    lacks: Vec<String>,
    /// Whether other members may have newer values, and more keys.
    stale: bool,
}

pub(crate) fn save(folder: &Path, args: &BackupKeysArgs) -> Result<(), Failure> {
    let Some(file) = &args.file else {
        return archive::save(folder, &args.archive, &args.recipients);
    };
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
        file: NewFile::create(file, args.overwrite, &args.recipients)?,
        keys: 0,
        contents: BTreeMap::new(),
        missing: 0,
        lacks: Vec::new(),
        stale: false,
    };
    saving.records(&args.only)?;
    // The packs of all saved jobs exist before the scan begins.
    let strong_bytes = match args.only.is_empty() {
        true => saving.strong()?,
        false => Some(0),
    };
    saving.states(&args.only)?;
    if saving.missing > 0 && !args.partial {
        let message = format!(
            "no backup written: no reachable replica has all of {} of 4096 partitions, so keys would be missing",
            saving.missing
        );
        return Err(Failure::new(Exit::Unavailable, message).hint(
            "see which members are offline: `meshwork status`. To save the keys that can be read, add --partial",
        ));
    }
    saving.contents()?;
    saving.finish(args, strong_bytes)
}

/// Returns the prefixes of selections, so that no key is under two of them.
fn disjoint(only: &[Selection]) -> Vec<Prefix> {
    let mut all: Vec<Prefix> = only.iter().map(Selection::listed).collect();
    all.sort();
    all.dedup_by(|next, it| next.namespace == it.namespace && next.name.starts_with(&it.name));
    all
}

impl Saving<'_> {
    /// Writes the records of the mesh, and the settings of namespaces in a readable form.
    fn records(&mut self, only: &[Selection]) -> Result<(), Failure> {
        let mut records = source::records(self.door)?;
        let of =
            |name: &str| -> Vec<_> { only.iter().filter(|it| it.namespace() == name).collect() };
        for (name, _) in records.namespaces().filter(|(_, it)| it.has_claims()) {
            if only.is_empty() || !of(name).is_empty() {
                self.file.line(&json!({"claims": name}))?;
            }
        }
        if !only.is_empty() {
            records.select(|name| of(name).iter().any(|it| it.is_namespace()));
        }
        for (name, _) in records.namespaces().filter(|(_, it)| !it.is_strong()) {
            self.settings(name)?;
        }
        self.file
            .line(&json!({"mesh": BASE64.encode(&encode(&records))}))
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

    fn states(&mut self, only: &[Selection]) -> Result<(), Failure> {
        let mut next = Some(match only.is_empty() {
            true => ScanPosition::default(),
            false => ScanPosition::of_prefixes(disjoint(only)),
        });
        let (bar, lacking) = (progress(None), self.lacks.len());
        while let Some(at) = next {
            let page = source::states(self.door, &at)?;
            page.items.iter().try_for_each(|item| self.state(item))?;
            // Seen writes would delete the surviving copies of a key that is left out.
            for seen in page.seen.iter().filter(|_| self.lacks.len() == lacking) {
                self.file
                    .line(&json!({"seen": BASE64.encode(&encode(seen))}))?;
            }
            self.missing = self.missing.max(page.missing);
            self.lacks.extend(page.lacks);
            self.stale |= page.stale;
            bar.set_position(self.keys);
            next = page.next;
        }
        bar.finish_and_clear();
        Ok(())
    }

    /// Writes a key. Tombstones and the mesh's own keys have no readable part.
    fn state(&mut self, item: &Item) -> Result<(), Failure> {
        let (key, mut line) = (&item.key, json!({}));
        let Ok(object) = source::object_of(item) else {
            self.lacks.push(format!("{key}: its value is damaged"));
            return Ok(());
        };
        if object.shows_value() && !is_own(key.namespace()) && !source::has_expired(&object) {
            line = source::line_of(key, &object)?;
            self.keys += 1;
        }
        let contents = source::contents_in(key, &object);
        self.contents.extend(contents.map(|it| (it, key.clone())));
        if let Some(line) = line.as_object_mut() {
            line.insert("state".into(), BASE64.encode(&encode(item)).into());
        }
        self.file.line(&line)
    }

    /// Writes the state of the strong group. Returns its size, or `None` if it is unavailable.
    fn strong(&mut self) -> Result<Option<usize>, Failure> {
        let bytes = match strong::fetch(self.door) {
            Ok(bytes) => bytes.unwrap_or_default(),
            // The backup is useful without this state, because ordinary keys need no majority.
            Err(Failure { message, .. }) => {
                self.lacks
                    .push(format!("the state of the strong group: {message}"));
                return Ok(None);
            }
        };
        for part in bytes.chunks(PART_BYTES) {
            self.file.line(&json!({"strong": BASE64.encode(part)}))?;
        }
        Ok(Some(bytes.len()))
    }

    fn contents(&mut self) -> Result<(), Failure> {
        let bar = content_progress(self.contents.keys().map(|it| it.bytes).sum());
        for (content, file) in &self.contents {
            let mut from = source::content(self.door, *content).map(|it| bar.wrap_read(it));
            let hash = HEXLOWER.encode(&content.root);
            while let Ok(reader) = &mut from {
                let mut part = Vec::new();
                match reader.take(PART_BYTES as u64).read_to_end(&mut part) {
                    Ok(0) => break,
                    Ok(_) => self.file.line(&json!({
                        "content": hash, "bytes": content.bytes, "data": BASE64.encode(&part),
                    }))?,
                    Err(error) => from = Err(error.into()),
                }
            }
            match from {
                Err(failure) if failure.exit == Exit::NoNode => return Err(failure),
                Err(it) => self
                    .lacks
                    .push(format!("the content of {file}: {}", it.message)),
                Ok(_) => {}
            }
        }
        bar.finish_and_clear();
        Ok(())
    }

    /// Completes the file, and prints its content and the missing parts.
    fn finish(self, args: &BackupKeysArgs, strong: Option<usize>) -> Result<(), Failure> {
        let Self {
            file,
            keys,
            missing,
            mut lacks,
            ..
        } = self;
        if missing > 0 {
            lacks.insert(
                0,
                format!(
                    "keys of {missing} of 4096 partitions, of which no reachable replica has all"
                ),
            );
        }
        let strong_bytes = strong.unwrap_or_default();
        let name = output::one_line(file.name());
        let is_printed = file.is_standard_output();
        file.finish(keys, &lacks)?;
        let counted = output::counted(keys, "key");
        let said = match args.archive.json {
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
        if self.stale {
            key::note_stale(self.door);
        }
        super::tell_lacks("missing", &lacks);
        if strong.is_none() {
            let message = "the backup has the ordinary keys, but not the state of the strong group";
            return Err(Failure::new(Exit::Incomplete, message).hint(
                "repeat it when a majority of the voters answers (`meshwork strong status`). If they are lost for good, run `meshwork strong recover` first",
            ));
        }
        match lacks.is_empty() || args.partial {
            true => Ok(()),
            false => Err(Failure::new(Exit::Incomplete, "the backup is incomplete")
                .hint("see which members are offline (`meshwork status`), and repeat the backup when they are back")),
        }
    }
}
