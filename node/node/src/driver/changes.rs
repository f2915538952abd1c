//! The channel for live changes from the driver to a watch.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use meshwork_sync::Key;
use tokio::sync::mpsc;

/// Changes of ordinary keys under one prefix. Dropping this ends the watch.
#[derive(Debug)]
pub struct Changes {
    changes: mpsc::Receiver<Key>,
    missed: Arc<AtomicBool>,
}

/// The sending end of a [`Changes`] in the driver.
#[derive(Debug)]
pub(crate) struct Watcher {
    changes: mpsc::Sender<Key>,
    missed: Arc<AtomicBool>,
}

/// An event under a watched prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum WatchEvent {
    /// This key has a new version. Read it to get its present value.
    Changed(Key),
    /// The watch was slower than the changes, and some were skipped. Read all keys again that
    /// matter.
    Missed,
}

/// Maximum number of changes that wait for a watch. Further ones are skipped.
const QUEUE: usize = 1_024;

pub(crate) fn pair() -> (Watcher, Changes) {
    let (sender, changes) = mpsc::channel(QUEUE);
    let missed = Arc::new(AtomicBool::new(false));
    (
        Watcher {
            changes: sender,
            missed: Arc::clone(&missed),
        },
        Changes { changes, missed },
    )
}

impl Changes {
    /// Waits for the next change. Returns `None` when the driver has ended the watch.
    pub(crate) async fn next(&mut self) -> Option<WatchEvent> {
        if self.missed.swap(false, Ordering::AcqRel) {
            return Some(WatchEvent::Missed);
        }
        self.changes.recv().await.map(WatchEvent::Changed)
    }
}

impl Watcher {
    /// Reports a change without waiting.
    pub(crate) fn tell(&self, key: &Key) {
        if let Err(mpsc::error::TrySendError::Full(_)) = self.changes.try_send(key.clone()) {
            self.missed.store(true, Ordering::Release);
        }
    }

    /// Returns whether the watch was dropped.
    pub(crate) fn is_closed(&self) -> bool {
        self.changes.is_closed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_slow_watcher_is_told_that_it_missed_something() {
        let (watcher, mut watch) = pair();
        let key = Key::parse("notes/today").unwrap();
        for _ in 0..=QUEUE {
            watcher.tell(&key);
        }
        assert_eq!(watch.next().await, Some(WatchEvent::Missed));
        assert_eq!(watch.next().await, Some(WatchEvent::Changed(key)));
        drop(watch);
        assert!(watcher.is_closed());
    }
}
