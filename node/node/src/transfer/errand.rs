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
use super::message::{
    AccountPage, AccountQuery, KeepAnswer, KeepWish, UploadOffer, WrittenReference,
};
use super::record::ContentRecord;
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
    /// The locations of this node may name files that it no longer has.
    VoidLocations,
    /// A limited member asks for the records of contents.
    Records(Vec<[u8; 32]>, oneshot::Sender<Vec<Option<ContentRecord>>>),
    /// This node or a member asks for the totals of the records.
    Account(AccountErrand),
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
    /// A file with this content was purged.
    Purged(ContentId),
    /// A member asks for the descriptions of files.
    Describe(NodeId, Vec<Key>, oneshot::Sender<Vec<Option<FileValue>>>),
    /// Withheld contents may be sent again.
    Resume,
    /// Return the contents on which a wait depends.
    Awaited(oneshot::Sender<BTreeSet<ContentId>>),
    /// Add the contents that zones lack to their backlogs.
    Backlogs(ZoneBacklogs, oneshot::Sender<ZoneBacklogs>),
    /// Reserve room for an earlier version of a content.
    Reserve(ContentId, oneshot::Sender<bool>),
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
    /// The node is about to leave the mesh: let other members keep its contents.
    HandOver {
        patience: Duration,
        answer: oneshot::Sender<LeftContents>,
    },
}

/// The contents that no other member is known to have after a handover.
#[derive(Debug, Default)]
pub(crate) struct LeftContents {
    /// It is not 0 if some contents were not examined in time.
    pub(crate) count: usize,
    pub(crate) known: BTreeSet<ContentId>,
}

/// The reason to look after a content. Each includes the earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ReviewCause {
    Other,
    /// A user has written a file with it on this node.
    Written,
    /// The store has received it for that file.
    Stored,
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

/// A question to the account, with the member that asks.
#[derive(Debug)]
pub(crate) struct AccountErrand {
    pub(crate) from: NodeId,
    pub(crate) query: AccountQuery,
    pub(crate) answer: oneshot::Sender<Option<AccountPage>>,
}

impl Contents {
    /// Lets other members keep a stored content that a file of this node refers to now.
    pub(crate) fn protect(&self, id: ContentId) {
        self.add_review(id, ReviewCause::Stored);
    }

    /// Lets other members keep a new content of a synced folder.
    pub fn protect_lent(&self, id: ContentId) {
        self.add_review(id, ReviewCause::Written);
    }

    /// Looks after a content, for example because it has entered or left a synced folder.
    pub fn review(&self, id: ContentId) {
        self.add_review(id, ReviewCause::Other);
    }

    /// Records all copies of this node anew, because a synced folder is gone or paused.
    pub async fn void_locations(&self) {
        drop(self.0.errands.send(HolderErrand::VoidLocations).await);
    }

    /// The list has at most one entry for each content of this node. A dropped entry could end a wait.
    fn add_review(&self, id: ContentId, cause: ReviewCause) {
        let mut reviews = self.0.reviews.lock();
        let known = reviews.entry(id).or_insert(cause);
        *known = cause.max(*known);
        self.0.reviews_added.notify_one();
    }

    pub(crate) fn take_reviews(&self) -> BTreeMap<ContentId, ReviewCause> {
        std::mem::take(&mut *self.0.reviews.lock())
    }

    pub(crate) async fn reviews_added(&self) {
        self.0.reviews_added.notified().await;
    }

    pub(crate) async fn own_account(
        &self,
        from: NodeId,
        query: AccountQuery,
    ) -> Option<AccountPage> {
        let errand = |answer| {
            HolderErrand::Account(AccountErrand {
                from,
                query,
                answer,
            })
        };
        run_errand(&self.0.errands, errand).await?
    }

    /// Counts a user's read. If too many errands wait, it has no effect on the caches.
    pub(super) fn note_read(&self, id: ContentId, place: ReadPlace) {
        self.0.figures.note_read(place);
        drop(self.0.errands.try_send(HolderErrand::Read(id)));
    }

    /// Returns the members that probably have a content, best first.
    pub async fn likely_holders(&self, id: ContentId) -> Vec<NodeId> {
        let errand = |answer| HolderErrand::Holders { id, answer };
        let holders = run_errand(&self.0.errands, errand).await;
        holders.unwrap_or_default()
    }

    /// Returns the contents on which a wait depends, or `None` if the node has stopped.
    pub async fn awaited(&self) -> Option<BTreeSet<ContentId>> {
        run_errand(&self.0.errands, HolderErrand::Awaited).await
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
        let count = run_errand(&self.0.errands, HolderErrand::Undelivered);
        count.await.unwrap_or(1)
    }

    /// Lets other members keep the contents of this node, because it is about to leave. Returns `None` if
    /// [`stay`](Self::stay) has cancelled the call.
    pub(crate) async fn hand_over(&self, patience: Duration) -> Option<LeftContents> {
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
