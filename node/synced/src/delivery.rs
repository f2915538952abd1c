//! Decides whether the files of a folder are safe, so that this machine can be lost.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use meshwork_folder::{AgreedFile, FileForm, FolderPath};
use meshwork_membership::NodeId;
use meshwork_node::internals::holders::{CopyEvidence, CopyState, FoundCopies, find_copies};
use meshwork_node::internals::mesh::{
    UndeliveredKeys, is_only_member, member_names, store_failure, undelivered_keys,
};
use meshwork_store::content::ContentId;
use meshwork_sync::Right;

use super::content::id_of;
use super::lending::is_lendable;
use super::open::OpenFolder;
use super::problem::SyncFailure;

/// The work that is left until a folder is safe.
#[derive(Clone, Debug, Default)]
pub(super) struct OpenDelivery {
    /// The bytes of keys and contents that have yet to arrive, as far as they are known.
    pub(super) bytes: u64,
    /// The names of the members that lack them. Without servers, any member may take a content.
    pub(super) waits_for: Vec<String>,
}

/// The number of files that are checked at once.
pub(super) const CHECKED_AT_ONCE: usize = 256;
/// The same for the first check of a status, which a waiting user repeats several times a second.
const CHECKED_FIRST: usize = 4;
/// The time after which a status leaves the further checks to the next one.
const CHECKED_WITHIN: Duration = Duration::from_secs(2);

const LOST: &str = "no member has the content of this file: start the machine that had it, restore a backup, or delete the file";

impl OpenFolder {
    /// Returns a message if the node may not read the files, so that it misses their changes.
    pub(super) async fn grant_problem(&self) -> Option<String> {
        let grants = self.mesh.own_grants().await?;
        let may_read = grants
            .iter()
            .any(|it| it.allows(Right::Read, Some(&self.target)));
        let message = "this node may not read these files: run `meshwork members limit` on another member, or `meshwork folder stop` here";
        (!may_read).then(|| message.to_owned())
    }

    /// Returns the reason why the node stores no changes, so that it misses those of other machines.
    pub(super) async fn store_problem(&self) -> Option<String> {
        let failure = store_failure(&self.mesh).await?;
        Some(format!(
            "the node cannot store changes in its data folder ({failure}): see `meshwork status`"
        ))
    }

    /// Returns `None` if the keys and the contents of all files are safe, whoever has written them.
    /// A server does not wait for sleeping laptops, and the only member of a mesh waits for nothing.
    pub(super) async fn open_delivery(&self) -> Option<OpenDelivery> {
        let keys = undelivered_keys(&self.mesh, self.target.clone()).await;
        let are_contents_safe = is_only_member(&self.mesh).await || self.are_contents_safe().await;
        if keys.is_none() && are_contents_safe {
            return None;
        }

        let UndeliveredKeys { bytes, members } = keys.unwrap_or_default();
        let mut members: BTreeSet<NodeId> = members;
        if !are_contents_safe && let Ok(contents) = self.contents() {
            members.extend(contents.servers());
        }
        Some(OpenDelivery {
            bytes: bytes + self.unsafe_bytes().await,
            waits_for: member_names(&self.mesh, members).await,
        })
    }

    /// Returns the contents of the folder that the node is still delivering.
    pub(super) async fn awaited_contents(&self) -> BTreeSet<ContentId> {
        let Ok(contents) = self.contents() else {
            return BTreeSet::new();
        };
        let awaited = contents.awaited().await.unwrap_or_default();

        // The list also has files that were delivered while no user asked.
        let state = self.state.lock();
        let files = state
            .undelivered
            .keys()
            .filter_map(|it| state.records.agreed.get(it));
        files
            .map(|it| id_of(&it.content))
            .filter(|it| awaited.contains(it))
            .collect()
    }

    /// Returns the bytes of the folder's contents that no safe place has yet.
    async fn unsafe_bytes(&self) -> u64 {
        let awaited = self.awaited_contents().await;
        let bytes: u64 = awaited.iter().map(|it| it.bytes).sum();
        let Ok(contents) = self.contents() else {
            return bytes;
        };

        // Only the progress of the longest files shows in the sum.
        let mut longest = Vec::from_iter(awaited);
        longest.sort_by_key(|it| std::cmp::Reverse(it.bytes));
        longest.truncate(CHECKED_FIRST);
        let places = contents.places(&longest).await;
        bytes.saturating_sub(places.iter().map(|it| it.safe_bytes).sum())
    }

    /// Checks the files that were not delivered at the last check, until one still is not.
    async fn are_contents_safe(&self) -> bool {
        let begun = Instant::now();
        let mut count = CHECKED_FIRST;
        loop {
            let slots = Vec::from_iter(self.state.lock().undelivered.keys().take(count).cloned());
            if slots.is_empty() {
                return true;
            }

            let found = self.check_copies(&slots, CopyEvidence::Record).await;
            if found.iter().any(|it| !it.1.is_delivered) || begun.elapsed() > CHECKED_WITHIN {
                return false;
            }
            count = CHECKED_AT_ONCE;
        }
    }

    /// Finds the copies of some files, and notes which of these are delivered.
    async fn check_copies(
        &self,
        slots: &[FolderPath],
        evidence: CopyEvidence,
    ) -> Vec<(AgreedFile, FoundCopies)> {
        let files: Vec<AgreedFile> = {
            let state = self.state.lock();
            slots
                .iter()
                .filter_map(|it| state.records.agreed.get(it))
                .cloned()
                .collect()
        };
        let ids = Vec::from_iter(files.iter().map(|it| id_of(&it.content)));
        let found = find_copies(&self.mesh, &ids, evidence).await;
        let found = Vec::from_iter(files.into_iter().zip(found));

        for (file, found) in &found {
            let is_lost =
                file.form == FileForm::Placeholder && found.copies.state == CopyState::Lost;
            let problem = is_lost.then(|| LOST.to_owned());
            self.note_delivery(file, (!found.is_delivered).then_some(problem));
        }
        found
    }

    /// Notes that a file is delivered, or else its problem, unless it has changed meanwhile.
    fn note_delivery(&self, file: &AgreedFile, undelivered: Option<Option<String>>) {
        let slot = self.disk.rules.slot(&file.path);
        let state = &mut *self.state.lock();
        if state
            .records
            .agreed
            .get(&slot)
            .is_none_or(|it| it.content != file.content)
        {
            return;
        }
        match undelivered {
            Some(problem) => state.undelivered.insert(slot, problem),
            None => state.undelivered.remove(&slot),
        };
    }

    /// Checks some files, and lets the node supply the missing copies from the folder. This blocks.
    pub(super) fn check_and_repair(&self, slots: &[FolderPath]) {
        let check =
            async { Ok::<_, SyncFailure>(self.check_copies(slots, CopyEvidence::Answer).await) };
        let (Ok(found), Ok(contents)) = (self.wait(check), self.contents()) else {
            return;
        };

        for (file, found) in found.iter().filter(|it| it.0.form == FileForm::Whole) {
            let id = id_of(&file.content);
            let is_stored = || contents.store().has_whole(id);
            let is_too_long = !is_lendable(&file.content);
            if found.lacks_reference || is_too_long && !found.is_delivered && !is_stored() {
                if let Err(error) = self.supply(file) {
                    let problem = format!("the mesh lacks the content: {error}");
                    self.note_delivery(file, Some(Some(problem)));
                }
            } else if found.needs_repair || !contents.is_safe_on(self.mesh.id()) && is_stored() {
                contents.review(id);
            }
        }
    }

    /// Restores the reference of a file, which a mesh from a backup may lack, and offers its content.
    fn supply(&self, file: &AgreedFile) -> Result<(), SyncFailure> {
        let current = || {
            let read = self.wait(self.value_of(&file.name, &file.content));
            read.inspect_err(|error| self.state.lock().is_mesh_behind |= error.is_behind())
        };
        if current()?.is_none() {
            return Ok(());
        }

        let mut pinned = self.pin_stored(&file.content)?;
        if pinned.is_none() && !is_lendable(&file.content) {
            pinned = self.copy_if_room(&self.folder.open_file(&file.path)?, file.content.bytes)?;
        }
        if pinned
            .as_ref()
            .is_some_and(|it| it.id() != id_of(&file.content))
        {
            return Err(SyncFailure::Changed);
        }

        // The version may have been deleted during the copy.
        if let Some(version) = current()? {
            self.wait(self.entry(&file.name)?.supply(&version, pinned))?;
        }
        Ok(())
    }
}
