//! The references that this node has yet to add.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use data_encoding::BASE64;
use meshwork_base::locked::Locked;
use meshwork_base::platform::{blocking, flush_file};
use meshwork_crdt::ReplicaId;
use meshwork_store::encryption::{DataFile, DataFiles};
use meshwork_store::file_value::{FileReference, ReferenceId};
use meshwork_sync::{Key, Prefix};
use tokio::sync::Notify;

use super::WrittenReference;

/// References that the replicas may lack, and that are in no outbox of this node. Their contents
/// stay on this node.
///
/// The log `owed-references` in the data folder has one reference on each line.
#[derive(Debug)]
pub(crate) struct OwedReferences {
    /// Locked during each change, so that the file follows `entries`.
    file: Locked<DataFile>,
    entries: Locked<OwedEntries>,
    /// If the file was unreadable at the start, any content may have an owed reference.
    is_unreadable: bool,
    pub(crate) added: Notify,
    /// The same signal for the task that fetches carried contents.
    pub(crate) to_fetch: Notify,
}

/// The files by the hash and the id of their references.
type OwedEntries = BTreeMap<([u8; 32], ReferenceId), Key>;

/// Maximum number of references. Further ones are refused.
const OWED_MAX: usize = 250_000;

impl OwedReferences {
    pub(super) fn read(files: &DataFiles) -> Self {
        let file = files.file("owed-references");
        let log = match file.read() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            read => read.inspect_err(|error| {
                tracing::warn!(path = %file.path().display(), %error, "a file is unreadable: this node deletes no content until it restarts");
            }),
        };
        let lines = log.iter().flat_map(|it| it.split(|byte| *byte == b'\n'));
        // A torn line belongs to a write that was never acknowledged.
        let found = lines.filter_map(|line| postcard::from_bytes(&BASE64.decode(line).ok()?).ok());
        Self {
            entries: Locked::new(
                found
                    .map(|it: WrittenReference| (place_of(&it), it.file))
                    .collect(),
            ),
            file: Locked::new(file),
            is_unreadable: log.is_err(),
            added: Notify::new(),
            to_fetch: Notify::new(),
        }
    }

    /// Adds references durably.
    pub(crate) async fn add(self: &Arc<Self>, mut new: Vec<WrittenReference>) -> io::Result<()> {
        let owed = Arc::clone(self);
        let add = move || {
            let file = owed.file.lock();
            new.retain(|it| !owed.entries.lock().contains_key(&place_of(it)));
            if new.is_empty() {
                return Ok(());
            }
            if owed.is_unreadable || owed.entries.lock().len() + new.len() > OWED_MAX {
                return Err(io::Error::other("the list takes no further references"));
            }
            let lines = lines_of(&new);
            match file.append(&lines) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => file.write(&lines)?,
                appended => flush_file(&appended?)?,
            }
            owed.entries
                .lock()
                .extend(new.into_iter().map(|it| (place_of(&it), it.file)));
            owed.added.notify_one();
            owed.to_fetch.notify_one();
            Ok(())
        };
        blocking(add).await?
    }

    /// Removes references. If the disk fails, they are added once more after the next start.
    pub(crate) async fn remove(self: &Arc<Self>, mut ended: Vec<WrittenReference>) {
        let owed = Arc::clone(self);
        let remove = move || {
            let file = owed.file.lock();
            ended.retain(|it| owed.entries.lock().remove(&place_of(it)).is_some());
            match ended.is_empty() {
                true => Ok(()),
                false => file.write(&lines_of(&owed.list())),
            }
        };
        if let Ok(Err(error)) | Err(error) = blocking(remove).await {
            tracing::debug!(%error, "the list of owed references is shortened later");
        }
    }

    pub(crate) fn list(&self) -> Vec<WrittenReference> {
        let entries = self.entries.lock();
        let written = entries
            .iter()
            .map(|(&(root, id), file)| WrittenReference::new(file, FileReference { root, id }));
        written.collect()
    }

    /// Whether a reference to a content is owed.
    pub(crate) fn covers(&self, root: &[u8; 32]) -> bool {
        let all = (*root, ReferenceId([0; 16]))..=(*root, ReferenceId([u8::MAX; 16]));
        self.is_unreadable || self.entries.lock().range(all).next().is_some()
    }

    /// Whether a reference of this writer and this file to a content is owed.
    pub(crate) fn has_written(&self, writer: ReplicaId, file: &Key, root: &[u8; 32]) -> bool {
        let all = (*root, ReferenceId([0; 16]))..=(*root, ReferenceId([u8::MAX; 16]));
        let entries = self.entries.lock();
        entries
            .range(all)
            .any(|((_, id), key)| id.replica() == writer && key == file)
    }

    /// Counts the references of all files, or of the files under a prefix.
    pub(crate) fn count(&self, prefix: Option<&Prefix>) -> usize {
        let entries = self.entries.lock();
        let files = entries.values();
        files
            .filter(|file| prefix.is_none_or(|it| it.covers(file)))
            .count()
    }
}

const fn place_of(written: &WrittenReference) -> ([u8; 32], ReferenceId) {
    (written.reference.root, written.reference.id)
}

/// Each line begins with its separator, so that a torn line hides no later line.
fn lines_of(references: &[WrittenReference]) -> Vec<u8> {
    let lines = references.iter().flat_map(|written| {
        let bytes = postcard::to_vec(written).expect("keys have known lengths");
        format!("\n{}", BASE64.encode(&bytes)).into_bytes()
    });
    lines.collect()
}
