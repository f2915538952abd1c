//! The contents of a folder's files on their way into the mesh, and out of the folder.
//!
//! A file in the folder is a copy of its version, so the store usually needs none. It gets one only where
//! the next change of the file would end the last copy of a version.

use std::fs::File;
use std::io::{Read, Seek};
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshwork_folder::{Content, DiskFile, FileForm, FolderHost};
use meshwork_node::FileError;
use meshwork_node::internals::holders::{
    CopyEvidence, FoundCopies, find_copies, withdraw_folder_copy,
};
use meshwork_node::internals::transfer::LENT_BYTES_MAX;
use meshwork_store::content::{ContentId, PinnedContent};

use super::content::{id_of, is_short};
use super::lending::is_lendable;
use super::open::OpenFolder;
use super::problem::SyncFailure;

/// The number of bytes that are read at once.
const PIECE_BYTES: u64 = 1 << 20;
/// The time in which a member stores a file from its own folder, and the interval of the questions.
const STORES_WITHIN: Duration = Duration::from_secs(10);
const ASK_EVERY: Duration = Duration::from_millis(50);

impl OpenFolder {
    /// Whether the folder knows a long content, or some member has it.
    pub(super) fn has_in_mesh(&self, content: &Content) -> bool {
        let is_known = !is_short(content.bytes) && self.state.lock().past.has_had_content(content);
        is_known || self.wait(self.is_stored(content)) == Ok(true)
    }

    /// Whether some member has a long content.
    pub(super) async fn is_stored(&self, content: &Content) -> Result<bool, SyncFailure> {
        let id = id_of(content);
        if is_short(id.bytes) || !id.is_valid() {
            return Ok(false);
        }
        let found = self.copies_of(id, CopyEvidence::Answer).await?;
        Ok(!found.copies.holders.is_empty() || self.contents()?.loans().has(id))
    }

    async fn copies_of(
        &self,
        id: ContentId,
        evidence: CopyEvidence,
    ) -> Result<FoundCopies, SyncFailure> {
        let found = find_copies(&self.mesh, &[id], evidence).await.pop();
        found.ok_or(SyncFailure::Interrupted)
    }

    /// Reads a file, and prepares its content for the other members unless the mesh has it.
    pub(super) fn read_content(
        &self,
        source: &mut File,
        file: &DiskFile,
    ) -> Result<Content, SyncFailure> {
        let known: Vec<Content> = {
            let state = self.state.lock();
            let versions = state.mesh.get(&file.path).into_iter().flatten();
            versions.map(|version| version.content).collect()
        };
        let may_be_known = known.iter().any(|known| known.bytes == file.facts.bytes);
        if is_short(file.facts.bytes) || may_be_known {
            let content = self.hash(source, file)?;
            if is_short(content.bytes) || known.contains(&content) {
                return Ok(content);
            }
            source.rewind()?;
        }

        // A synced file that was erased is removed next, and must leave no copy.
        let is_edited = self
            .agreed(&file.path)
            .is_some_and(|it| it.path == file.path);
        if is_edited && self.is_erased(&file.path) {
            return self.hash(source, file);
        }

        // A file that was edited once is soon edited again, and an offline file waits for long.
        let contents = self.contents()?;
        let may_lend = !is_edited && contents.may_only_lend() && file.facts.bytes <= LENT_BYTES_MAX;
        let pinned = if may_lend {
            None
        } else {
            self.copy_if_room(source, file.facts.bytes)?
        };

        let ContentId { root, bytes } = match &pinned {
            Some(pinned) => pinned.id(),
            None => contents
                .loans()
                .hash(source.try_clone()?, file.facts.bytes, || self.go_on())?,
        };
        let content = Content { hash: root, bytes };
        self.pinned.lock().insert(content, pinned);
        Ok(content)
    }

    /// Stores the content of a file that the sync is about to replace or delete, unless a safe place has it.
    pub(super) fn keep_original(&self, file: &DiskFile) -> Result<(), SyncFailure> {
        let known = self
            .agreed(&file.path)
            .filter(|it| it.form == FileForm::Whole);
        let Some(known) = known.filter(|it| is_lendable(&it.content) && !self.is_erased(&it.name))
        else {
            return Ok(());
        };

        // Without servers, the only other copy may be in a folder that has changed already.
        let contents = self.contents()?;
        let id = id_of(&known.content);
        let is_kept = if contents.servers().is_empty() {
            self.wait(self.copies_of(id, CopyEvidence::Promise))?
                .is_promised
        } else {
            let slot = self.disk.rules.slot(&file.path);
            let was_delivered = !self.state.lock().undelivered.contains_key(&slot);
            was_delivered
                || self
                    .wait(self.copies_of(id, CopyEvidence::Record))?
                    .is_delivered
        };

        if !is_kept {
            self.runtime.block_on(contents.keep_lent(id));
        }
        Ok(())
    }

    /// Stores the contents that only the folder has, because its sync ends.
    pub(super) async fn keep_undelivered(&self) {
        let Ok(contents) = self.contents() else {
            return;
        };

        for id in self.awaited_contents().await {
            contents.keep_lent(id).await;
        }
    }

    /// Lets a file leave the folder if that ends no last copy.
    pub(super) fn release_content(&self, content: &Content) -> Result<(), SyncFailure> {
        if is_short(content.bytes) {
            return Ok(());
        }
        let (contents, id) = (self.contents()?, id_of(content));
        let begun = Instant::now();
        let mut is_asked = false;

        // The node deletes its stored copy only after other members have promised theirs.
        while !contents.verify(id) {
            let found = self.wait(self.copies_of(id, CopyEvidence::Promise))?;
            if found.is_promised {
                break;
            }

            // The node asks a member whose folder has the file to store it.
            if !std::mem::replace(&mut is_asked, true) {
                contents.review(id);
            }
            let is_being_stored = found.is_delivered && contents.servers().is_empty();
            if !is_being_stored || !contents.may_only_lend() || begun.elapsed() > STORES_WITHIN {
                return Err(SyncFailure::LastCopy);
            }
            std::thread::sleep(ASK_EVERY);
        }

        self.runtime.block_on(withdraw_folder_copy(&self.mesh, id));
        Ok(())
    }

    /// Copies a file into the store. Returns `None` if the node has no room, so that the folder has to
    /// lend the file instead.
    pub(super) fn copy_if_room(
        &self,
        source: &File,
        bytes: u64,
    ) -> Result<Option<PinnedContent>, SyncFailure> {
        let contents = self.contents()?;
        let grant = self.runtime.block_on(contents.admit_copy(bytes));
        if grant.is_none() && bytes <= LENT_BYTES_MAX {
            self.state.lock().lacks_room = true;
            return Ok(None);
        }

        let pinned = self.store_copy(source, bytes)?;
        self.runtime
            .block_on(contents.note_uploaded(pinned.id(), grant));

        // Files without a copy may still wait for other members.
        let mut state = self.state.lock();
        state.lacks_room &= !state.undelivered.is_empty();
        Ok(Some(pinned))
    }

    /// Copies a file of this length into the store of the node.
    pub(super) fn store_copy(
        &self,
        source: &File,
        bytes: u64,
    ) -> Result<PinnedContent, SyncFailure> {
        let store = Arc::clone(self.contents()?.store());
        self.trash.make_room(&self.folder, bytes);
        store.check_room(bytes).map_err(FileError::from)?;

        let mut new = store.receive(None).map_err(FileError::from)?;
        let copied = new.copy_all(source, |received| received <= bytes && self.go_on().is_ok());
        self.go_on()?;
        if !copied.map_err(FileError::from)? || new.received() != bytes {
            return Err(SyncFailure::Changed);
        }
        Ok(new.finish().map_err(FileError::from)?)
    }

    /// Computes the hash of a file that must not change meanwhile.
    pub(super) fn hash(&self, source: &File, file: &DiskFile) -> Result<Content, SyncFailure> {
        let (mut hasher, mut bytes, mut piece) = (blake3::Hasher::new(), 0, Vec::new());
        loop {
            self.go_on()?;
            piece.clear();
            let length = source.take(PIECE_BYTES).read_to_end(&mut piece)?;
            bytes += length as u64;
            hasher.update(&piece);
            if (length as u64) < PIECE_BYTES || bytes > file.facts.bytes {
                break;
            }
        }

        if bytes != file.facts.bytes {
            return Err(SyncFailure::Changed);
        }
        let hash = *hasher.finalize().as_bytes();
        Ok(Content { hash, bytes })
    }
}
