//! The free space of a file system.

use std::fmt::Debug;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use meshwork_base::locked::Locked;

/// The free space of a disk.
pub trait FreeSpace: Debug + Send + Sync {
    /// Returns the number of bytes that can still be written.
    fn bytes_free(&self) -> io::Result<u64>;

    /// Returns the same, possibly as it was a moment ago.
    fn bytes_free_lately(&self) -> io::Result<u64> {
        self.bytes_free()
    }

    /// Returns the free space, which is exact unless it exceeds `bytes_needed` by far. This is
    /// called for each change and each commit. If the system cannot report the free space, the
    /// engine will notice a full disk.
    fn room_for(&self, bytes_needed: u64) -> u64 {
        let lately = self.bytes_free_lately().unwrap_or(u64::MAX);
        match lately.saturating_sub(bytes_needed) < PLENTY_BYTES {
            true => self.bytes_free().unwrap_or(u64::MAX),
            false => lately,
        }
    }
}

/// The free space that a node may use before it refuses changes, which excludes the reserve.
///
/// A change is accepted before its batch reaches the storage thread. The batch may use part of the
/// reserve, so that it finds room even if another program fills the disk meanwhile.
#[derive(Debug, Clone)]
pub struct Headroom {
    free_space: Arc<dyn FreeSpace>,
    reserve_bytes: u64,
    /// The free space that a resting engine needs in order to continue, or 0.
    pub(super) resumes_at: Arc<AtomicU64>,
}

impl Headroom {
    pub fn new(free_space: Arc<dyn FreeSpace>, reserve_bytes: u64) -> Self {
        Self {
            free_space,
            reserve_bytes,
            resumes_at: Arc::default(),
        }
    }

    /// Returns the free space besides the reserve, in bytes.
    pub fn bytes(&self) -> u64 {
        let room = self.free_space.room_for(self.reserve_bytes);
        match room < self.resumes_at.load(Ordering::Acquire) {
            true => 0,
            false => room.saturating_sub(self.reserve_bytes),
        }
    }

    /// Returns the space for deletions. It excludes twice the [`floor`], so that their batches fit.
    pub(super) fn for_deletions(&self, spare_bytes: Option<u64>) -> u64 {
        let room = self.free_space.room_for(self.reserve_bytes);
        if spare_bytes.is_none() && room < self.resumes_at.load(Ordering::Acquire) {
            return 0;
        }
        let room = room.saturating_add(spare_bytes.unwrap_or_default());
        room.saturating_sub(2 * floor(self.reserve_bytes, spare_bytes))
    }
}

/// Returns the free space that the batches of accepted changes must leave. An engine with spare
/// bytes can do without background work, and thus needs hardly any.
pub(super) fn floor(reserve_bytes: u64, spare_bytes: Option<u64>) -> u64 {
    (reserve_bytes / 8).min(spare_bytes.map_or(u64::MAX, |_| 64 << 10))
}

/// The free space above which an earlier measurement is good enough. No program fills this much
/// within [`LATELY`].
const PLENTY_BYTES: u64 = 1 << 30;

/// The maximum age of a measurement. Each one is a system call that looks up the folder, which
/// would take longer than the rest of a write.
const LATELY: Duration = Duration::from_millis(10);

/// The file system that contains a folder.
#[derive(Debug)]
pub(super) struct OfFolder {
    folder: PathBuf,
    measured: Locked<Option<(Instant, u64)>>,
}

impl OfFolder {
    pub(super) fn new(folder: PathBuf) -> Self {
        let measured = Locked::new(None);
        Self { folder, measured }
    }
}

impl FreeSpace for OfFolder {
    fn bytes_free(&self) -> io::Result<u64> {
        meshwork_base::platform::available_space(&self.folder)
    }

    fn bytes_free_lately(&self) -> io::Result<u64> {
        let mut measured = self.measured.lock();
        if let Some((at, bytes)) = *measured
            && at.elapsed() < LATELY
        {
            return Ok(bytes);
        }
        let bytes = self.bytes_free()?;
        *measured = Some((Instant::now(), bytes));
        Ok(bytes)
    }
}

/// Unlimited space, for records in memory.
#[derive(Debug)]
pub(super) struct Boundless;

impl FreeSpace for Boundless {
    fn bytes_free(&self) -> io::Result<u64> {
        Ok(u64::MAX)
    }
}
