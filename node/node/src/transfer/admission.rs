//! Asks the ledger of this node for space, before a content comes to the disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use meshwork_membership::NodeId;
use meshwork_store::content::{ContentId, StoreContent, StoredContent};
use tokio::time::{Instant, sleep};

use super::Contents;
use super::errand::{HolderErrand, run_errand};

/// The reason for which a content wants space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Newcomer {
    /// A user reads it. It passes through memory if it cannot stay.
    Read,
    /// A user writes it. Another member stores it if it cannot stay.
    Upload,
    /// Another member passes it on.
    Relayed,
    /// A user writes it, and no other member can store it. Only the disk limits it.
    Unavoidable,
}

/// The answer to a wish for space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    Now,
    /// Evictions have begun. Ask again.
    Soon,
    /// There is no space, and no eviction can make it at present.
    Never,
}

/// The size of all admitted contents that are still arriving.
#[derive(Clone, Debug, Default)]
pub(crate) struct ArrivingBytes(Arc<AtomicU64>);

/// Space for a content that is arriving. It is free again when this is dropped.
#[derive(Debug)]
pub struct SpaceGrant {
    bytes: u64,
    arriving: ArrivingBytes,
}

/// A wish for space. The caller has measured the disk, because that may block.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SpaceWish {
    pub(crate) bytes: u64,
    pub(crate) free_bytes: u64,
}

/// The ways to store an upload that exceeds the free space.
#[derive(Clone, Debug, Default)]
pub(crate) struct SpaceOutlook {
    pub(crate) evictable_bytes: u64,
    /// The members that may store it instead, best first.
    pub(crate) relays: Vec<NodeId>,
}

/// The longest waits for evictions. A reader can do without them, and an upload has its next choice.
const READ_WAITS: Duration = Duration::from_millis(150);
const UPLOAD_WAITS: Duration = Duration::from_secs(1);
const DISK_WAITS: Duration = Duration::from_secs(15);
const ASK_AGAIN: Duration = Duration::from_millis(15);

impl Newcomer {
    const fn patience(self) -> Duration {
        match self {
            Self::Read => READ_WAITS,
            Self::Upload | Self::Relayed => UPLOAD_WAITS,
            Self::Unavoidable => DISK_WAITS,
        }
    }
}

impl ArrivingBytes {
    pub(crate) fn total(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }

    pub(crate) fn grant(&self, bytes: u64) -> SpaceGrant {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        let arriving = self.clone();
        SpaceGrant { bytes, arriving }
    }
}

impl SpaceGrant {
    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds the space of another grant.
    pub(crate) fn absorb(&mut self, mut other: Self) {
        self.bytes += std::mem::take(&mut other.bytes);
    }
}

impl Drop for SpaceGrant {
    fn drop(&mut self) {
        self.arriving.0.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Contents {
    pub(crate) fn arriving(&self) -> &ArrivingBytes {
        &self.0.arriving
    }

    /// Returns space for a content, after evictions if they are quick.
    pub(crate) async fn admit(&self, bytes: u64, newcomer: Newcomer) -> Option<SpaceGrant> {
        let until = Instant::now() + newcomer.patience();
        loop {
            let free_bytes = self.free_bytes().await.ok()?;
            let wish = SpaceWish { bytes, free_bytes };
            let errand = |answer| HolderErrand::Admit(wish, newcomer, answer);
            match run_errand(&self.0.errands, errand).await? {
                Ok(grant) => return Some(grant),
                Err(Admission::Soon) if Instant::now() < until => sleep(ASK_AGAIN).await,
                Err(_) => return None,
            }
        }
    }

    /// Returns space for the copy of a file in a synced folder, unless it would exceed the limits.
    pub async fn admit_copy(&self, bytes: u64) -> Option<SpaceGrant> {
        self.admit(bytes, Newcomer::Upload).await
    }

    /// Refuses bytes for which the disk has no room, even after evictions.
    pub(crate) async fn make_room(&self, bytes: u64) -> Result<(), StoreContent> {
        let until = Instant::now() + DISK_WAITS;
        loop {
            let free_bytes = self.free_bytes().await?;
            if bytes <= free_bytes {
                return Ok(());
            }

            let wish = SpaceWish { bytes, free_bytes };
            let errand = |answer| HolderErrand::FreeUp(wish, answer);
            let admission = run_errand(&self.0.errands, errand).await;
            if admission != Some(Admission::Soon) || Instant::now() >= until {
                return Err(StoreContent::Full {
                    needed: bytes,
                    free: free_bytes,
                });
            }
            sleep(ASK_AGAIN).await;
        }
    }

    pub(crate) async fn space_outlook(&self) -> SpaceOutlook {
        let outlook = run_errand(&self.0.errands, HolderErrand::Outlook).await;
        outlook.unwrap_or_default()
    }

    /// Refuses an upload that neither this node nor another member can store.
    pub(crate) async fn check_upload(&self, bytes: u64) -> Result<(), StoreContent> {
        let free = self.free_bytes().await?;
        if bytes <= free {
            return Ok(());
        }

        let outlook = self.space_outlook().await;
        if bytes <= free.saturating_add(outlook.evictable_bytes) {
            return Ok(());
        }
        for member in outlook.relays {
            let usage = self.ask_for_usage(member).await.unwrap_or_default();
            if bytes <= usage.free_bytes() {
                return Ok(());
            }
        }
        Err(StoreContent::Full {
            needed: bytes,
            free,
        })
    }

    /// Tells the ledger the size of a content on which a fetch has worked, and ends its grant.
    pub(super) fn note_fetched(&self, content: &StoredContent, grant: Option<SpaceGrant>) {
        // The next count finds the content if too many errands wait.
        let errand = HolderErrand::Fetched(content.id(), content.present_bytes(), grant);
        drop(self.0.errands.try_send(errand));
    }

    /// Tells the ledger of a finished upload, and ends its grant.
    pub async fn note_uploaded(&self, id: ContentId, grant: Option<SpaceGrant>) {
        drop(self.0.errands.send(HolderErrand::Uploaded(id, grant)).await);
    }
}
