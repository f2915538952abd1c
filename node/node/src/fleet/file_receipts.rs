//! Records the files that a device has uploaded, and decides when the device may drop its copy.
//!
//! A device offers a file again until a member confirms it. The receipt tells any member that the
//! file was written, so a retry neither crosses the line again nor revives a deleted file.

use meshwork_crdt::{CausalContext, Dot, Object};
use meshwork_leaf_core::internals::{FileAnswer, OfferedFile};
use meshwork_leaf_core::{Denial, UploadRefusal, Usage};
use meshwork_membership::State;
use meshwork_protocol::roles;
use meshwork_store::file_value::FileValue;
use meshwork_sync::{Expires, Key, Level, ReadError, Work};
use serde::{Deserialize, Serialize};

use super::records::concurrent_records;
use super::uplink::QuorumWait;
use crate::copies::finding::{CopyEvidence, find_copies};
use crate::copies::survey::weight_of;
use crate::files::files_in;
use crate::mesh::{Mesh, Options, RequestError};

/// The value of `files/ID`. The order of the fields is the stored format.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct FileRecord {
    pub(super) contact_ms: u64,
    /// Files have a rate and a quota of their own, so that they delay no change and no reading.
    pub(super) usage: Usage,
    /// The last uploads, the oldest first.
    receipts: Vec<FileReceipt>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileReceipt {
    upload: u64,
    /// The beginning of the hash of the content.
    root: [u8; 8],
    dot: Dot,
}

/// An error is the answer that ends a request early.
pub(super) type OrAnswer<T> = Result<T, FileAnswer>;

/// The receipts beyond those of unconfirmed uploads. A power cut may undo the last removals of copies.
const SPARE_RECEIPTS: usize = 16;
const RECEIPTS_MAX: usize = 2_048;

impl FileRecord {
    /// Returns the latest of the concurrent records with the receipts of all, and their version.
    pub(super) async fn read(mesh: &Mesh, key: &Key) -> OrAnswer<(Self, CausalContext)> {
        let object = match mesh.read_best(key).await {
            // The next record then becomes a sibling of the unreachable one.
            Err(RequestError::Refused(ReadError::NotHere)) => Object::new(),
            found => found.or(Err(FileAnswer::Interrupted))?,
        };

        let records = concurrent_records(&object, |it: &Self| it.contact_ms);
        let merged = records.reduce(|mut earlier, mut later| {
            earlier.receipts.retain(|it| !later.receipts.contains(it));
            later.receipts.splice(..0, earlier.receipts);
            later
        });
        Ok((merged.unwrap_or_default(), object.version().clone()))
    }

    pub(super) async fn write(&self, mesh: &Mesh, key: &Key, read: CausalContext) -> OrAnswer<()> {
        let mesh = mesh.admitted();
        let written = mesh.write_leaf(key, self, read, QuorumWait::UntilStalled);

        match written.await {
            Ok(_) => Ok(()),
            Err(Denial::DiskFull) => Err(FileAnswer::Refused(UploadRefusal::DiskFull)),
            Err(_) => Err(FileAnswer::Interrupted),
        }
    }

    pub(super) fn receipt_of(&self, file: &OfferedFile) -> Option<FileReceipt> {
        let is_same = |it: &&FileReceipt| it.upload == file.id && file.root.starts_with(&it.root);
        self.receipts.iter().rfind(is_same).copied()
    }

    /// Whether the device has recently uploaded the content with this hash.
    pub(super) fn has_written(&self, root: &[u8; 32]) -> bool {
        self.receipts.iter().any(|it| root.starts_with(&it.root))
    }

    pub(super) fn add(&mut self, receipt: FileReceipt, unconfirmed: u32) {
        self.receipts.push(receipt);

        let kept = RECEIPTS_MAX.min((unconfirmed as usize).saturating_add(SPARE_RECEIPTS));
        self.receipts
            .drain(..self.receipts.len().saturating_sub(kept));
    }
}

impl FileReceipt {
    pub(super) fn new(file: &OfferedFile, dot: Dot) -> Self {
        Self {
            upload: file.id,
            root: *file.root.first_chunk().expect("a hash has 32 bytes"),
            dot,
        }
    }

    /// Returns how far the file has come, or `None` if the device has to send it again, because its
    /// write or its content is only on members that are unreachable or lost.
    pub(super) async fn confirm(self, mesh: &Mesh, file: &OfferedFile) -> Option<FileAnswer> {
        let key = &file.key;
        let find = |object: &Object| {
            let mut versions = files_in(key, object).into_iter();
            versions.find(|it| it.root == file.root)
        };

        let read = mesh.read_replicas(key, CausalContext::new(), Level::Quorum);
        let Some(Ok(mut object)) = read.await else {
            return Some(FileAnswer::Held);
        };
        if find(&object).is_none() {
            let write = CausalContext::from_dots([self.dot]);
            match mesh.deleted_among(key, &write).await {
                // A reader has deleted or replaced the file since.
                Some(deleted) if deleted.contains(self.dot) => return Some(FileAnswer::Saved),
                Some(_) => {}
                None => return Some(FileAnswer::Held),
            }
            let own = mesh.read(key, CausalContext::new(), Options::level(Level::Local));
            object = own.await.ok()?.object;
        }

        let version = find(&object)?;
        let content = secure_content(mesh, key, &version).await?;
        if content != FileAnswer::Saved {
            return Some(content);
        }
        Some(secure_key(mesh, key, object).await)
    }
}

/// Checks the copies of a long content, and then gives its reference a majority, without which the
/// holders might delete it. Returns `None` if no reachable member has the content.
async fn secure_content(mesh: &Mesh, key: &Key, version: &FileValue) -> Option<FileAnswer> {
    let Some(reference) = version.reference() else {
        return Some(FileAnswer::Saved);
    };
    let contents = mesh.running.contents.as_ref()?;
    let id = version.content_id();

    let found = find_copies(mesh, &[id], CopyEvidence::Answer).await.pop()?;
    if found.copies.holders.is_empty() {
        return None;
    }
    // A server is a safe place itself, but a second copy may be on its way.
    let is_alone = found.copies.holders.len() == 1 && contents.awaited().await?.contains(&id);
    if (!found.is_delivered || is_alone) && !is_only_holder(mesh).await {
        return Some(match contents.traffic().is_metered() {
            true => FileAnswer::Held,
            false => FileAnswer::Copying,
        });
    }

    let added = mesh.add_reference(key, reference, Options::level(Level::Quorum));
    Some(
        added
            .await
            .map_or(FileAnswer::Copying, |()| FileAnswer::Saved),
    )
}

/// Whether no other member can ever take a copy. A member that has just started has not announced
/// its room yet, so only an empty offer counts.
async fn is_only_holder(mesh: &Mesh) -> bool {
    let me = mesh.id();
    let is_only = mesh.call(move |node, clock| {
        let offers = node.survey_room(clock.now).offers;
        let has_no_room = |id| {
            offers
                .iter()
                .any(|it| it.id == id && weight_of(it.room) == 0)
        };

        let present = node.members().filter(|it| it.state != State::Left);
        let storing = present.filter(|it| it.meta.roles & roles::STORAGE != 0);
        let mut others = storing.map(|it| it.id).filter(|it| *it != me);
        others.all(|id| node.is_removed(id) || node.grants_of(id).is_some() || has_no_room(id))
    });
    is_only.await == Some(true)
}

/// Writes the state of a key again, because a read also shows a write that only one replica has.
async fn secure_key(mesh: &Mesh, key: &Key, object: Object) -> FileAnswer {
    let mesh = mesh.admitted();
    let wait = mesh.wait_of_retry(key).await;

    let written = mesh.write_waiting(key, Work::Merge(object), Expires::Never, wait);
    match written.await {
        Ok(Level::Quorum) => FileAnswer::Saved,
        Ok(_) | Err(_) => FileAnswer::Held,
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    fleet_files,
    meshwork_sync::Terms::NEWEST.version,
    [FileRecord]
);
