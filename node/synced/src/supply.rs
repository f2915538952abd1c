//! Checks that the mesh has the contents of a folder's files, and supplies those that it has lost.
//!
//! A key proves nothing about its content. All files are checked when the folder opens, when a
//! member has joined, left or restarted, when a user waits for the folder, and once an hour.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use meshwork_base::internals::tasks::JoinSet;
use meshwork_folder::{AgreedFile, FileForm, FolderPath, FolderRecords};
use meshwork_membership::NodeId;
use meshwork_node::ContentTier;
use meshwork_node::internals::mesh::{OtherMembers, other_members, wake_link};
use meshwork_node::internals::transfer::{Contents, KeepWish};
use meshwork_store::content::ContentId;
use tokio::time::Instant;

use super::confirmed::{self, ConfirmedContents};
use super::content::{id_of, is_short};
use super::delivery::ASKED_AT_ONCE;
use super::open::OpenFolder;
use super::problem::SyncFailure;

/// Decides when the contents of a folder are checked.
#[derive(Debug)]
pub(super) struct ContentChecks {
    /// At most one check runs at a time.
    pub(super) running: JoinSet<()>,
    /// The process of each member at the last news.
    instances: BTreeMap<NodeId, u64>,
    all_at: Instant,
    retry_at: Option<Instant>,
    retry_pause: Duration,
}

/// The slots of the files with contents that the mesh may lack.
#[derive(Debug, Default)]
pub(super) struct DoubtedContents {
    unchecked: BTreeSet<FolderPath>,
    /// Files without an answer from their holders, or with the reason why they were not supplied.
    pub(super) unconfirmed: BTreeMap<FolderPath, Option<String>>,
    /// The contents that the folder has sent or fetched since the last check. The node delivers them.
    transferred: BTreeSet<ContentId>,
    pub(super) confirmed: ConfirmedContents,
}

/// The answer of a content's holders. Of several answers, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ContentPresence {
    Missing,
    Unknown,
    /// Another member keeps the content, but no safe place does.
    Elsewhere,
    Confirmed,
}

const CHECK_EVERY: Duration = Duration::from_hours(1);
/// The pause before unconfirmed contents are checked again. It doubles up to the maximum.
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_mins(10);

impl ContentChecks {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            running: JoinSet::new(),
            instances: BTreeMap::new(),
            all_at: now,
            retry_at: None,
            retry_pause: RETRY_FIRST,
        }
    }

    /// Checks all files soon.
    pub(super) fn hurry(&mut self) {
        (self.all_at, self.retry_pause) = (Instant::now(), RETRY_FIRST);
    }

    /// Handles news about members. A restarted member may have lost its contents.
    pub(super) async fn note_members(&mut self, folder: &OpenFolder) {
        let instances = folder.other_members().await.instances;
        if instances != self.instances {
            self.instances = instances;
            self.hurry();
        }
        (self.retry_at, self.retry_pause) = (Some(Instant::now()), RETRY_FIRST);
    }

    /// Whether no check runs or waits for its start.
    pub(super) fn is_idle(&self, doubted: &DoubtedContents) -> bool {
        self.running.is_empty() && doubted.unchecked.is_empty()
    }

    pub(super) fn due_at(&self) -> Instant {
        self.retry_at.map_or(self.all_at, |at| at.min(self.all_at))
    }

    /// Begins to check the files that are due.
    pub(super) fn begin_due(&mut self, folder: &Arc<OpenFolder>) {
        let (now, state) = (Instant::now(), &mut *folder.state.lock());
        let DoubtedContents {
            unchecked,
            unconfirmed,
            ..
        } = &mut state.doubted;
        if self.all_at <= now {
            self.all_at = now + CHECK_EVERY;
            let files = state.records.agreed.iter().filter(|(_, it)| can_supply(it));
            unchecked.extend(files.map(|(slot, _)| slot.clone()));
        }
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            unchecked.extend(unconfirmed.keys().cloned());
        }
        if !self.running.is_empty() || !state.is_mesh_complete {
            return;
        }
        if !unchecked.is_empty() {
            let (folder, slots) = (
                Arc::clone(folder),
                Vec::from_iter(std::mem::take(unchecked)),
            );
            self.running.spawn_blocking(move || {
                folder.confirm_delivered();
                let batches = slots.chunks(ASKED_AT_ONCE);
                for batch in batches.take_while(|_| !folder.stop.is_cancelled()) {
                    folder.check_contents(batch);
                }
                folder.store_confirmed();
            });
        } else if !unconfirmed.is_empty() && self.retry_at.is_none() {
            self.retry_at = Some(now + self.retry_pause);
            self.retry_pause = (2 * self.retry_pause).min(RETRY_MAX);
        }
    }
}

impl DoubtedContents {
    /// Notes a record before it is applied. A file needs a check if it equals a version in the mesh
    /// although the folder has neither sent nor fetched it.
    pub(super) fn note_agreed(
        &mut self,
        slot: &FolderPath,
        file: &AgreedFile,
        before: &FolderRecords,
    ) {
        if before
            .agreed
            .get(slot)
            .is_some_and(|it| it.content == file.content)
        {
            return;
        }
        self.unconfirmed.remove(slot);
        let is_transferred = before.placing.contains_key(slot) || before.sending.contains_key(slot);
        if can_supply(file) && is_transferred {
            self.transferred.insert(id_of(&file.content));
        } else if can_supply(file) {
            self.unchecked.insert(slot.clone());
        }
    }
}

impl OpenFolder {
    /// Takes the transferred contents that the node has delivered for confirmed. This blocks.
    fn confirm_delivered(&self) {
        let transferred = std::mem::take(&mut self.state.lock().doubted.transferred);
        let Some(contents) = self.contents_with_cold_storage() else {
            return;
        };
        let not_safe = self.runtime.block_on(contents.not_safe());
        // A node that stops answers with an empty list.
        if self.stop.is_cancelled() {
            return;
        }

        let doubted = &mut self.state.lock().doubted;
        doubted.transferred.extend(&transferred & &not_safe);
        for id in transferred.difference(&not_safe) {
            doubted.confirmed.add(*id);
        }
    }

    /// Keeps the confirmed contents for the next start. This blocks.
    fn store_confirmed(&self) {
        let encoded = {
            let state = &mut *self.state.lock();
            let present = state.records.agreed.values().map(|it| id_of(&it.content));
            state.doubted.confirmed.encode_changes(present)
        };

        if let Some(encoded) = encoded.filter(|_| self.check().is_ok())
            && let Err(error) = confirmed::write(&self.folder, &encoded)
        {
            tracing::debug!(%error, "the contents are confirmed anew after the next start");
        }
    }

    fn contents_with_cold_storage(&self) -> Option<Contents> {
        let contents = self.contents().ok()?;
        contents.tier_of(self.mesh.id()).map(|_| contents)
    }

    /// Remembers the answers of a check, in a mesh with cold storage.
    fn note_presence(&self, found: &BTreeMap<ContentId, ContentPresence>) {
        if self.contents_with_cold_storage().is_none() {
            return;
        }

        let confirmed = &mut self.state.lock().doubted.confirmed;
        for (id, presence) in found {
            match presence {
                ContentPresence::Confirmed => confirmed.add(*id),
                ContentPresence::Missing | ContentPresence::Elsewhere => confirmed.remove(*id),
                ContentPresence::Unknown => {}
            }
        }
    }

    /// Drops the confirmed contents from a check while a cold member sleeps, which may have them.
    async fn without_dormant(&self, mut ids: Vec<ContentId>) -> Vec<ContentId> {
        let Some(contents) = self.contents_with_cold_storage() else {
            return ids;
        };
        let others = self.other_members().await;
        let mut asleep = others
            .instances
            .keys()
            .filter(|it| !others.awake.contains(it));

        if asleep.any(|it| contents.tier_of(*it) == Some(ContentTier::Cold)) {
            let state = self.state.lock();
            ids.retain(|id| !state.doubted.confirmed.contains(*id));
        }
        ids
    }

    /// Checks the contents of some files, and supplies the missing contents. This blocks.
    fn check_contents(&self, slots: &[FolderPath]) {
        // A metered node sends no content, and spares its links. Earlier doubts stay.
        if self.contents().is_ok_and(|it| it.traffic().is_metered()) {
            return;
        }
        let files: Vec<(&FolderPath, AgreedFile)> = {
            let state = self.state.lock();
            let agreed = |slot| Some((slot, state.records.agreed.get(slot)?.clone()));
            slots
                .iter()
                .filter_map(agreed)
                .filter(|(_, it)| can_supply(it))
                .collect()
        };
        let ids = files.iter().map(|(_, it)| id_of(&it.content)).collect();
        let asked = async { self.presence_of(self.without_dormant(ids).await).await };
        let Ok(found) = self.wait(asked) else {
            return;
        };
        self.note_presence(&found);

        let mut unconfirmed = Vec::new();
        for (slot, file) in files {
            let reason = match found.get(&id_of(&file.content)) {
                Some(ContentPresence::Confirmed) | None => continue,
                Some(ContentPresence::Elsewhere) => {
                    self.deliver(&file.name, file.content);
                    continue;
                }
                Some(ContentPresence::Unknown) => None,
                Some(ContentPresence::Missing) => match self.supply(&file) {
                    Ok(()) => continue,
                    Err(error) => Some(format!("the mesh lacks the content: {error}")),
                },
            };
            unconfirmed.push((slot.clone(), reason));
        }
        let mut state = self.state.lock();
        for slot in slots {
            state.doubted.unconfirmed.remove(slot);
        }
        state.doubted.unconfirmed.extend(unconfirmed);
    }

    /// Asks the connected members for contents, and then the holders of the rest.
    async fn presence_of(
        &self,
        ids: Vec<ContentId>,
    ) -> Result<BTreeMap<ContentId, ContentPresence>, SyncFailure> {
        let (contents, others) = (&self.contents()?, self.other_members().await);
        let mut found = BTreeMap::new();
        let mut questions: BTreeMap<NodeId, Vec<(ContentId, KeepWish)>> = BTreeMap::new();
        for (&id, places) in ids.iter().zip(contents.places(&ids).await) {
            if places.others > 0 && contents.loans().has(id) {
                contents.spare(id);
            }
            if places.is_safe || (others.instances.is_empty() && places.here_bytes == id.bytes) {
                found.insert(id, ContentPresence::Confirmed);
                continue;
            }
            let mut holders = contents.likely_holders(id).await;
            // A node that has just started knows no holders yet.
            if holders.is_empty() {
                holders.extend(&others.awake);
            }
            holders.retain(|holder| others.awake.contains(holder));
            // A laptop without a network must not copy its whole folder into the store.
            let presence =
                match holders.is_empty() && !others.may_all_sleep && !others.instances.is_empty() {
                    true => ContentPresence::Unknown,
                    false => ContentPresence::Missing,
                };
            found.insert(
                id,
                match places.others {
                    0 => presence,
                    _ => ContentPresence::Elsewhere,
                },
            );
            for holder in holders {
                questions
                    .entry(holder)
                    .or_default()
                    .push((id, KeepWish::Tell));
            }
        }
        let asked = questions.iter().map(|(&holder, wishes)| async move {
            wake_link(&self.mesh, holder).await?;
            contents.ask_to_keep(holder, wishes).await
        });
        for ((holder, wishes), answers) in questions.iter().zip(join_all(asked).await) {
            let mut answers = answers.into_iter().flatten();
            for (id, _) in wishes {
                let presence = match answers.next() {
                    Some(answer) if answer.has_content() && contents.is_safe_on(*holder) => {
                        ContentPresence::Confirmed
                    }
                    Some(answer) if answer.has_content() => ContentPresence::Elsewhere,
                    Some(_) => ContentPresence::Missing,
                    None => ContentPresence::Unknown,
                };
                found.entry(*id).and_modify(|it| *it = presence.max(*it));
            }
        }

        // A server that is away may have these contents, and its return begins the next check.
        let servers = contents.servers();
        let is_here = |it: &NodeId| *it == self.mesh.id() || others.awake.contains(it);
        if !servers.is_empty() && !servers.iter().any(is_here) {
            let elsewhere = found
                .values_mut()
                .filter(|it| **it == ContentPresence::Elsewhere);
            elsewhere.for_each(|it| *it = ContentPresence::Unknown);
        }
        Ok(found)
    }

    /// Lets other members fetch the content of a file, from a copy in the store if there is room.
    fn supply(&self, file: &AgreedFile) -> Result<(), SyncFailure> {
        let current = || {
            let read = self.wait(self.value_of(&file.name, &file.content));
            read.inspect_err(|error| self.state.lock().is_mesh_behind |= error.is_behind())
        };
        if current()?.is_none() {
            return Ok(());
        }
        let pinned = match self.pin_stored(&file.content)? {
            Some(pinned) => Some(pinned),
            None => self.copy_if_room(&self.folder.open_file(&file.path)?, file.content.bytes)?,
        };
        if pinned
            .as_ref()
            .is_some_and(|it| it.id() != id_of(&file.content))
        {
            return Err(SyncFailure::Changed);
        }
        // The version may have been deleted during the copy.
        if let Some(version) = current()? {
            self.wait(self.entry(&file.name)?.supply(&version, pinned))?;
            self.state
                .lock()
                .undelivered
                .insert((file.name.clone(), file.content));
        }
        Ok(())
    }

    async fn other_members(&self) -> OtherMembers {
        other_members(&self.mesh).await.unwrap_or_default()
    }
}

/// Whether the folder has a content that is not part of its key's value.
pub(super) fn can_supply(file: &AgreedFile) -> bool {
    file.form == FileForm::Whole && !is_short(file.content.bytes)
}
