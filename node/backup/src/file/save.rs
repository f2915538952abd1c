//! Saves the mesh to a file while it is in use.

use std::collections::BTreeMap;
use std::io::{Read, Write};

use data_encoding::{BASE64, HEXLOWER};
use meshwork_node::internals::backup::{
    BackupRequest, SavedSettings, ScanPosition, StorePosition, encode,
};
use meshwork_sync::{Item, Key, Prefix, is_own};
use serde_json::json;

use super::write::NewFile;
use crate::age_file::Recipients;
use crate::error::{BackupError, FailureKind};
use crate::observer::{BackupObserver, Progress};
use crate::saved::SavedContent;
use crate::selection::Selection;
use crate::transport::BackupNode;
use crate::{source, strong};

/// The options of a backup to a file. The default saves everything as plain text.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct FileBackup {
    /// Saves only the keys that begin with one of these.
    pub only: Vec<Selection>,
    /// Saves the keys that can be read, even if some partitions have no reachable replica.
    pub partial: bool,
    /// Compresses the file.
    pub gzip: bool,
    /// Encrypts the file. An encrypted node needs recipients, or [`Recipients::plain`].
    pub recipients: Recipients,
}

/// The result of [`FileBackup::save`].
#[derive(Debug)]
#[non_exhaustive]
pub struct FileReport {
    /// The number of keys with a value.
    pub keys: u64,
    /// The number of partitions of which no reachable replica has all keys.
    pub missing: usize,
    /// The size of the state of the strong group, or `None` if the group has not answered.
    pub strong_bytes: Option<usize>,
    /// The parts that could not be read. The backup is complete only without any.
    pub lacks: Vec<String>,
    /// Whether unreachable members may have newer values.
    pub stale: bool,
    /// The start of a complete backup of the whole mesh.
    whole_ms: Option<u64>,
}

impl FileReport {
    /// Tells the node that the file is stored, so that `meshwork status` counts it as a backup.
    pub fn confirm(&self, node: &BackupNode) {
        self.whole_ms
            .into_iter()
            .for_each(|it| source::note_saved(node, it));
    }
}

/// The number of bytes of the strong group's state, or of a content, in each line.
const PART_BYTES: usize = 768 << 10;

/// A backup in progress.
struct Saving<'a> {
    node: &'a BackupNode,
    observer: &'a dyn BackupObserver,
    file: NewFile<'a>,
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

impl FileBackup {
    /// Writes the backup. After an error, the caller has to discard the written bytes.
    pub fn save(
        &self,
        node: &BackupNode,
        to: &mut dyn Write,
        observer: &dyn BackupObserver,
    ) -> Result<FileReport, BackupError> {
        let began_ms = meshwork_base::wall_clock::now_ms();
        self.check(node)?;
        // A node of 0.2.0 has no position.
        let store: StorePosition =
            source::call(node, BackupRequest::Testify(Vec::new())).unwrap_or_default();
        let mut saving = Saving {
            node,
            observer,
            file: NewFile::create(to, self, &store.position.unwrap_or_default())?,
            keys: 0,
            contents: BTreeMap::new(),
            missing: 0,
            lacks: Vec::new(),
            stale: false,
        };
        saving.records(&self.only)?;
        // The packs of all saved jobs exist before the scan begins.
        let strong_bytes = match self.only.is_empty() {
            true => saving.strong()?,
            false => Some(0),
        };
        saving.states(&self.only)?;
        if saving.missing > 0 && !self.partial {
            let message = format!(
                "no backup written: no reachable replica has all of {} of 4096 partitions, so keys would be missing",
                saving.missing
            );
            return Err(BackupError::new(FailureKind::Unavailable, message).hint(
            "see which members are offline: `meshwork status`. To save the keys that can be read, add --partial",
        ));
        }
        saving.contents()?;
        let Saving {
            file,
            keys,
            missing,
            mut lacks,
            stale,
            ..
        } = saving;
        if missing > 0 {
            lacks.insert(
                0,
                format!(
                    "keys of {missing} of 4096 partitions, of which no reachable replica has all"
                ),
            );
        }
        file.finish(keys, &lacks)?;
        let whole_ms = (self.only.is_empty() && lacks.is_empty()).then_some(began_ms);
        Ok(FileReport {
            keys,
            missing,
            strong_bytes,
            lacks,
            stale,
            whole_ms,
        })
    }

    /// Refuses the selection of a strong namespace, and recipients that do not suit the node.
    pub fn check(&self, node: &BackupNode) -> Result<(), BackupError> {
        self.recipients.check(node.folder())?;

        let strong = node.transport.strong_status()?.namespaces;
        match strong
            .iter()
            .find(|name| self.only.iter().any(|it| it.namespace() == *name))
        {
            None => Ok(()),
            Some(name) => Err(BackupError::new(
                FailureKind::Refused,
                format!("{name} is a strong namespace"),
            )
            .hint(STRONG_KEYS)),
        }
    }
}

const STRONG_KEYS: &str = "strong keys are in a backup of the whole mesh (`meshwork backup FILE`), and in one of the strong group (`meshwork strong backup FILE`)";

/// Returns the prefixes of selections, so that no key is under two of them.
fn disjoint(only: &[Selection]) -> Vec<Prefix> {
    let mut all: Vec<Prefix> = only.iter().map(Selection::listed).collect();
    all.sort();
    all.dedup_by(|next, it| next.namespace == it.namespace && next.name.starts_with(&it.name));
    all
}

impl Saving<'_> {
    /// Writes the records of the mesh, and the settings of namespaces in a readable form.
    fn records(&mut self, only: &[Selection]) -> Result<(), BackupError> {
        let mut records = source::records(self.node)?;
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
        for (name, policy) in records.namespaces().filter(|(_, it)| !it.is_strong()) {
            let mut settings = serde_json::to_value(SavedSettings::of(policy))?;
            let set = settings.as_object_mut().map(|it| {
                it.retain(|_, it| !it.is_null());
                it.len()
            });
            if set > Some(0) {
                self.file
                    .line(&json!({"namespace": name, "settings": settings}))?;
            }
        }
        self.file
            .line(&json!({"mesh": BASE64.encode(&encode(&records))}))
    }

    fn states(&mut self, only: &[Selection]) -> Result<(), BackupError> {
        let mut next = Some(match only.is_empty() {
            true => ScanPosition::default(),
            false => ScanPosition::of_prefixes(disjoint(only)),
        });
        let (bar, lacking) = (Progress::of_keys(self.observer, None), self.lacks.len());
        while let Some(at) = next {
            let page = source::states(self.node, &at)?;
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
        Ok(())
    }

    /// Writes a key. Tombstones and the mesh's own keys have no readable part.
    fn state(&mut self, item: &Item) -> Result<(), BackupError> {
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
        let (field, state) = match line.get("key") {
            Some(_) => ("frame", super::frame::frame_of(item, &line)),
            None => ("state", encode(item)),
        };
        if let Some(line) = line.as_object_mut() {
            line.insert(field.into(), BASE64.encode(&state).into());
        }
        self.file.line(&line)
    }

    /// Writes the state of the strong group. Returns its size, or `None` if it is unavailable.
    fn strong(&mut self) -> Result<Option<usize>, BackupError> {
        let bytes = match strong::fetch(self.node) {
            Ok(bytes) => bytes.unwrap_or_default(),
            // The backup is useful without this state, because ordinary keys need no majority.
            Err(BackupError { message, .. }) => {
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

    fn contents(&mut self) -> Result<(), BackupError> {
        let bar = Progress::of_bytes(self.observer, self.contents.keys().map(|it| it.bytes).sum());
        for (content, file) in &self.contents {
            let mut from = self
                .node
                .transport
                .read_content(*content)
                .map(|it| bar.wrap_read(it));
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
                Err(failure) if failure.kind == FailureKind::NoNode => return Err(failure),
                Err(it) => self
                    .lacks
                    .push(format!("the content of {file}: {}", it.message)),
                Ok(_) => {}
            }
        }
        Ok(())
    }
}
