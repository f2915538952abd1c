//! Requests that the part of the node above the transfer answers, because it knows the members and
//! the references of files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use meshwork_membership::NodeId;
use meshwork_net::ContentStream;
use meshwork_protocol::internals::ZoneBacklog;
use meshwork_store::content::ContentId;
use meshwork_store::file_value::{FileReference, FileValue};
use meshwork_sync::Key;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::admission::{Admission, Newcomer, SpaceGrant, SpaceOutlook, SpaceWish};
use super::figures::ReadPlace;
use super::loans::LENT_BYTES_MAX;
use super::message::{KeepAnswer, KeepWish, UploadOffer, WrittenReference};
use super::{Contents, ProviderWish};

type ZoneBacklogs = BTreeMap<String, ZoneBacklog>;

/// A request about contents, with the channel for its answer.
#[derive(Debug)]
pub(crate) enum HolderErrand {
    /// A member asks whether this node keeps contents, or can take them.
    Keep {
        from: NodeId,
        wishes: Vec<(ContentId, KeepWish)>,
        answer: oneshot::Sender<Vec<KeepAnswer>>,
    },
    /// A member asks which references of this node its files may still need.
    Needed {
        references: Vec<WrittenReference>,
        answer: oneshot::Sender<Vec<bool>>,
    },
    /// A limited member asks for a reference to be added.
    Refer {
        from: NodeId,
        file: Key,
        reference: FileReference,
        answer: oneshot::Sender<bool>,
    },
    /// A limited member asks how many members should keep contents.
    Copies {
        roots: Vec<[u8; 32]>,
        answer: oneshot::Sender<Vec<Option<u8>>>,
    },
    /// A member wants to fetch a content. The answer is `None` if it may not.
    Permit(
        (ContentId, NodeId),
        ContentClaim,
        oneshot::Sender<Option<ContentClaim>>,
    ),
    /// A file of this node refers to a content.
    Protect(ContentId),
    /// A file of this node refers to a content that only a synced folder has.
    ProtectLent(ContentId),
    /// Reserve space for a content that is about to arrive.
    Admit(
        SpaceWish,
        Newcomer,
        oneshot::Sender<Result<SpaceGrant, Admission>>,
    ),
    /// Evict contents, because the disk lacks space.
    FreeUp(SpaceWish, oneshot::Sender<Admission>),
    Outlook(oneshot::Sender<SpaceOutlook>),
    /// A fetch has left this many bytes of a content on the disk.
    Fetched(ContentId, u64, Option<SpaceGrant>),
    /// An upload has ended. No file refers to its content yet.
    Uploaded(ContentId, Option<SpaceGrant>),
    /// A user of this node reads a content.
    Read(ContentId),
    /// A member passes an upload on to this node.
    Relayed(UploadOffer, Box<ContentStream>),
    /// A synced folder has a file of another member with this content.
    Lent(ContentId),
    /// A file with this content was purged.
    Purged(ContentId),
    /// A member asks for the descriptions of files.
    Describe(NodeId, Vec<Key>, oneshot::Sender<Vec<Option<FileValue>>>),
    /// Count the contents that reachable members are about to get.
    Copying(oneshot::Sender<usize>),
    /// Withheld contents may be sent again.
    Resume,
    /// Return the new contents that no other member is known to keep.
    Alone(oneshot::Sender<BTreeSet<ContentId>>),
    /// Return the contents that are not known to be safe.
    NotSafe(oneshot::Sender<BTreeSet<ContentId>>),
    /// Add the contents that zones lack to their backlogs.
    Backlogs(ZoneBacklogs, oneshot::Sender<ZoneBacklogs>),
    /// Reserve room for an earlier version of a content.
    Reserve(ContentId, oneshot::Sender<bool>),
    /// The user needs a content on this node no more.
    Spare(ContentId),
    /// Return the members that probably have a content, best first.
    Holders {
        id: ContentId,
        answer: oneshot::Sender<Vec<NodeId>>,
    },
    /// Look up the providers of a file, and connect with them.
    Providers(ProviderWish),
    /// Announce that this node has the content of a file.
    Offer(Key, ContentId),
    /// Count the contents that are on their way to other members, or that wait for one.
    Undelivered(oneshot::Sender<usize>),
    /// The node does not leave after its handover.
    Stay,
    /// The node is about to leave the mesh: let other members keep its contents. The answer is the
    /// number of contents that only this node has.
    HandOver {
        patience: Duration,
        answer: oneshot::Sender<usize>,
    },
}

/// The file that gives a member the right to a content.
#[derive(Clone, Debug)]
pub(crate) enum ContentClaim {
    None,
    /// The member has named this file.
    Named(Key),
    /// This file had the content. A transfer continues after the version was replaced.
    Proven(Key),
}

/// Maximum number of errands that wait.
pub(super) const ERRANDS_MAX: usize = 1_024;

impl Contents {
    /// Lets other members keep a content that a file of this node refers to now. If too many
    /// contents wait, the next regular look at this one has the same effect.
    pub(crate) fn protect(&self, id: ContentId) {
        if self.0.errands.try_send(HolderErrand::Protect(id)).is_err() {
            tracing::debug!(content = %id, "a new content is copied to other members later");
        }
    }

    /// Lets a safe place keep a content that a synced folder has received. Its author may be lost.
    pub async fn deliver(&self, id: ContentId) {
        let errand = match id.bytes <= LENT_BYTES_MAX {
            true => HolderErrand::Lent(id),
            false if self.0.store.has_whole(id) => HolderErrand::Protect(id),
            false => return,
        };
        drop(self.0.errands.send(errand).await);
    }

    /// Lets other members keep a content of a synced folder, of which the store has no copy.
    pub async fn protect_lent(&self, id: ContentId) {
        drop(self.0.errands.send(HolderErrand::ProtectLent(id)).await);
    }

    /// Counts a user's read. If too many errands wait, it has no effect on the caches.
    pub(super) fn note_read(&self, id: ContentId, place: ReadPlace) {
        self.0.figures.note_read(place);
        drop(self.0.errands.try_send(HolderErrand::Read(id)));
    }

    /// Deletes a content on this node soon, because its user needs the space, if other members
    /// keep it. Otherwise the content stays.
    pub fn spare(&self, id: ContentId) {
        if self.0.store.has_whole(id) {
            // If too many errands wait, the content stays until the cache is full.
            drop(self.0.errands.try_send(HolderErrand::Spare(id)));
        }
    }

    /// Returns the members that probably have a content, best first.
    pub async fn likely_holders(&self, id: ContentId) -> Vec<NodeId> {
        let errand = |answer| HolderErrand::Holders { id, answer };
        let holders = run_errand(&self.0.errands, errand).await;
        holders.unwrap_or_default()
    }

    /// Returns the new contents that no other member is known to keep.
    pub async fn alone(&self) -> BTreeSet<ContentId> {
        let alone = run_errand(&self.0.errands, HolderErrand::Alone).await;
        alone.unwrap_or_default()
    }

    /// Returns the contents that are not known to be safe, as far as the node has noticed them.
    pub async fn not_safe(&self) -> BTreeSet<ContentId> {
        let not_safe = run_errand(&self.0.errands, HolderErrand::NotSafe).await;
        not_safe.unwrap_or_default()
    }

    /// Adds the contents that zones lack to their backlogs.
    pub(crate) async fn add_backlogs(&self, zones: ZoneBacklogs) -> ZoneBacklogs {
        let errand = |answer| HolderErrand::Backlogs(zones, answer);
        run_errand(&self.0.errands, errand)
            .await
            .unwrap_or_default()
    }

    /// Sends all contents from now on, except for those with these hexadecimal hashes.
    pub fn withhold(&self, hashes: BTreeSet<String>) {
        if !std::mem::replace(&mut *self.0.traffic.withheld.lock(), hashes).is_empty() {
            drop(self.0.errands.try_send(HolderErrand::Resume));
        }
    }

    pub(crate) async fn reserve(&self, id: ContentId) -> bool {
        run_errand(&self.0.errands, |answer| HolderErrand::Reserve(id, answer)).await == Some(true)
    }

    /// Returns the number of contents that this node still has to copy to other members.
    pub async fn undelivered(&self) -> usize {
        run_errand(&self.0.errands, HolderErrand::Undelivered)
            .await
            .unwrap_or_default()
    }

    /// Like [`undelivered`](Self::undelivered), but counts only copies to reachable members.
    pub(crate) async fn copying(&self) -> usize {
        run_errand(&self.0.errands, HolderErrand::Copying)
            .await
            .unwrap_or_default()
    }

    /// Lets other members keep the contents of this node, because it is about to leave. Returns the
    /// number of contents that only this node has, or `None` if [`stay`](Self::stay) has cancelled
    /// the call.
    pub(crate) async fn hand_over(&self, patience: Duration) -> Option<usize> {
        self.0.traffic.is_leaving.store(true, Relaxed);
        let stays = CancellationToken::new();
        *self.0.leaving.lock() = Some(stays.clone());
        let errand = |answer| HolderErrand::HandOver { patience, answer };
        let left = tokio::select! {
            () = stays.cancelled() => None,
            left = run_errand(&self.0.errands, errand) => Some(left.unwrap_or_default()),
        };
        self.0.leaving.lock().take();
        self.0.traffic.is_leaving.store(false, Relaxed);
        left
    }

    /// Offers room again after [`hand_over`](Self::hand_over) has ended.
    pub(crate) async fn resume_holding(&self) {
        drop(self.0.errands.send(HolderErrand::Stay).await);
    }

    /// Cancels [`hand_over`](Self::hand_over). Returns whether it was in progress.
    pub(crate) fn stay(&self) -> bool {
        let leaving = self.0.leaving.lock().take();
        leaving.inspect(CancellationToken::cancel).is_some()
    }
}

/// Sends an errand and waits for its answer. Returns `None` if the node stops.
pub(super) async fn run_errand<T>(
    errands: &mpsc::Sender<HolderErrand>,
    errand: impl FnOnce(oneshot::Sender<T>) -> HolderErrand,
) -> Option<T> {
    let (answer, answered) = oneshot::channel();
    errands.send(errand(answer)).await.ok()?;
    answered.await.ok()
}
