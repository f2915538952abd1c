//! Memory limit for large request bodies and responses.

use std::sync::Arc;
use std::time::Duration;

use meshwork_base::locked::Locked;
use meshwork_sync::{OverQuota, QuotaKind};

use super::shares::{PoolPermit, RefusePermit, SharedPool};

/// The shared memory limit of all API servers of a node.
#[derive(Clone, Debug)]
pub struct Room(Arc<SharedPool>);

/// The memory that a request has reserved until its response was sent.
#[derive(Clone, Debug)]
pub struct Taken {
    room: Room,
    user: Option<Arc<str>>,
    /// The permits, each with the bytes that were asked for.
    permits: Arc<Locked<Vec<(PoolPermit, usize)>>>,
}

/// The memory limit was reached. Nothing has changed, so the request can be repeated.
#[derive(Debug, Clone, thiserror::Error)]
pub enum NoRoom {
    #[error(
        "this node has {} MiB for large values, and too little of it is free: try again in a second, with fewer at a time",
        ROOM_BYTES >> 20
    )]
    Full,
    #[error(transparent)]
    Share(OverQuota),
}

impl Default for Room {
    fn default() -> Self {
        Self(Arc::new(SharedPool::new(
            QuotaKind::Memory,
            ROOM_BYTES,
            SHARE_BYTES,
        )))
    }
}

impl Taken {
    pub fn of(room: &Room) -> Self {
        Self {
            room: room.clone(),
            user: None,
            permits: Arc::default(),
        }
    }

    /// Takes the memory from the share of a user.
    #[must_use]
    pub fn by(self, user: Option<Arc<str>>) -> Self {
        Self { user, ..self }
    }

    /// Waits for up to `patience` to reserve this many bytes. Small requests need no reservation.
    pub async fn take(&self, bytes: usize, patience: Duration) -> Result<(), NoRoom> {
        if bytes <= FREE_BYTES {
            return Ok(());
        }
        let (user, bytes) = (self.user.as_deref(), bytes.min(ROOM_BYTES));
        let before: usize = self.permits.lock().iter().map(|it| it.1).sum();
        // A request that fits the room must not wait for itself, so it takes at most a whole share.
        let counted = match user.is_some() && before + bytes <= ROOM_BYTES {
            true => bytes.min(SHARE_BYTES.saturating_sub(before)),
            false => bytes,
        };
        let counted = u32::try_from(counted).unwrap_or(u32::MAX);
        match Box::pin(self.room.0.take_within(user, counted, patience)).await {
            Ok(permit) => self.permits.lock().push((permit, bytes)),
            Err(RefusePermit::Share(over)) => return Err(NoRoom::Share(over)),
            Err(RefusePermit::Full) => return Err(NoRoom::Full),
        }
        Ok(())
    }

    /// Whether the request holds memory while none is free. A waiting request takes all that is.
    pub fn is_contended(&self) -> bool {
        self.room.0.is_exhausted() && self.is_any()
    }

    /// Whether the request has reserved any memory.
    pub fn is_any(&self) -> bool {
        let permits = self.permits.lock();
        !permits.is_empty()
    }
}

/// Maximum size of all large bodies and responses in progress, as on the wire. The node needs a few
/// times as much memory to process them.
pub const ROOM_BYTES: usize = 64 << 20;
const SHARE_BYTES: usize = ROOM_BYTES / 2;
/// Size up to which a request needs no reservation, in bytes.
pub const FREE_BYTES: usize = 256 << 10;
