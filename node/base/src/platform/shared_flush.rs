//! Group commit for threads that write files to the same file system.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::{fmt, io};

use crate::locked::Locked;

/// Serves all threads that arrive during a flush with one flush of their file system.
pub struct SharedFlush {
    /// Locked during a flush. `None` after a failure, which may concern the file of a later round.
    disk: Locked<Option<FlushDisk>>,
    /// Whether the next round has flushed the file system. Each waiting thread has a clone.
    next: Locked<Arc<OnceLock<bool>>>,
}

type FlushDisk = Box<dyn Fn() -> io::Result<()> + Send>;

/// Fewer threads flush their own files, and thus do not wait for the writes of other programs.
const THREADS_MIN: usize = 4;

impl SharedFlush {
    /// Returns `None` if the file system has no such flush. Call this before the first write,
    /// because the system reports only later failures.
    pub fn open(folder: &Path) -> Option<Self> {
        open_disk(folder).map(Self::with)
    }

    fn with(disk: FlushDisk) -> Self {
        Self {
            disk: Locked::new(Some(disk)),
            next: Locked::default(),
        }
    }

    /// Makes the earlier writes of this thread durable, by a shared flush or else by `alone`.
    pub fn flush(&self, alone: impl Fn() -> io::Result<()>) -> io::Result<()> {
        let (round, mut own) = (Arc::clone(&self.next.lock()), None);
        let is_shared = *round.get_or_init(|| {
            let mut disk = self.disk.lock();
            *self.next.lock() = Arc::default();
            if Arc::strong_count(&round) < THREADS_MIN {
                own = Some(alone());
                return false;
            }
            disk.take_if(|flush| flush().is_err());
            disk.is_some()
        });
        if is_shared {
            Ok(())
        } else {
            own.unwrap_or_else(alone)
        }
    }
}

impl fmt::Debug for SharedFlush {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedFlush").finish_non_exhaustive()
    }
}

#[cfg(all(feature = "folders", target_os = "linux"))]
fn open_disk(folder: &Path) -> Option<FlushDisk> {
    let root = super::Beneath::open(folder).ok()?.folder(None).ok();
    let root = root.filter(super::system::can_flush_together)?;
    Some(Box::new(move || super::system::flush_together(&root)))
}

#[cfg(not(all(feature = "folders", target_os = "linux")))]
const fn open_disk(_: &Path) -> Option<FlushDisk> {
    None
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn a_write_during_a_flush_needs_the_next_flush_and_sees_its_failure() {
        const PATIENCE: Duration = Duration::from_secs(30);
        let ((begin, begun), (end, results)) = (sync_channel(2), sync_channel(2));
        let shared = SharedFlush::with(Box::new(move || {
            begin.send(()).unwrap();
            results.recv_timeout(PATIENCE).unwrap()
        }));
        let fill_round = || [(); THREADS_MIN].map(|()| Arc::clone(&shared.next.lock()));
        let waiting = || Arc::strong_count(&shared.next.lock());
        let is_durable = || shared.flush(|| Err(io::Error::other("file"))).is_ok();
        std::thread::scope(|scope| {
            let (_first, early) = (fill_round(), scope.spawn(is_durable));
            begun.recv_timeout(PATIENCE).unwrap();
            let (_second, before, began) = (fill_round(), waiting(), Instant::now());
            let late = scope.spawn(is_durable);
            while waiting() == before {
                assert!(began.elapsed() < PATIENCE);
                std::thread::yield_now();
            }
            assert!(!early.is_finished());
            end.send(Ok(())).unwrap();
            end.send(Err(io::Error::other("disk"))).unwrap();
            assert_eq!([early, late].map(|it| it.join().unwrap()), [true, false]);
            assert_eq!(begun.try_iter().count(), 1);
        });
    }

    #[test]
    fn waiting_threads_share_one_flush_until_it_fails() {
        let results = Locked::new(vec![Ok(()), Err(io::Error::other("disk")), Ok(())]);
        let shared = SharedFlush::with(Box::new(move || results.lock().pop().unwrap()));
        let own_flushes = |threads: usize| {
            let count = Locked::new(0);
            let alone = || {
                *count.lock() += 1;
                Ok(())
            };
            std::thread::scope(|scope| {
                let _running = shared.disk.lock();
                for _ in 0..threads {
                    scope.spawn(|| shared.flush(alone).unwrap());
                }
                while Arc::strong_count(&shared.next.lock()) <= threads {
                    std::thread::yield_now();
                }
            });
            *count.lock()
        };
        assert_eq!([2, 6, 6, 6].map(own_flushes), [2, 0, 6, 6]);
    }
}
