//! The latest changes under each watched prefix, so that a client that was disconnected can
//! continue its stream.
//!
//! A feed continues for a while after its last reader has gone. It stores the latest change of each
//! key, in the order of the changes. So a client that returns receives one event for each key that
//! has changed meanwhile. The places in a feed contain a random number of the API server's run, so
//! that places of another run are recognized.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use meshwork_base::locked::Locked;
use meshwork_node::internals::values::VisiblePast;
use meshwork_node::{Mesh, Watch, WatchEvent};
use meshwork_sync::{Key, Prefix};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::{Door, DoorFailure};

/// All feeds of an API server.
#[derive(Debug)]
pub(super) struct Feeds {
    /// A random number, drawn when the API server started.
    run: u64,
    open: tokio::sync::Mutex<OpenFeeds>,
}

#[derive(Debug, Default)]
struct OpenFeeds {
    last: u64,
    by_prefix: BTreeMap<Prefix, Arc<Feed>>,
}

/// The changes under one prefix.
#[derive(Debug)]
pub(super) struct Feed {
    run: u64,
    number: u64,
    /// The limit for the memory of the stored keys, in bytes.
    bytes_max: usize,
    log: Locked<Log>,
    /// Notifies the readers of new changes.
    news: watch::Sender<()>,
    over: CancellationToken,
}

/// The latest change of each recently changed key.
#[derive(Debug, Default)]
struct Log {
    last: u64,
    /// The last change that was dropped. Earlier changes are incomplete.
    forgotten: u64,
    changes: BTreeMap<u64, Key>,
    latest: BTreeMap<Key, u64>,
    bytes: usize,
}

/// A place in a feed, as clients see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FeedPlace {
    run: u64,
    feed: u64,
    change: u64,
}

/// A reader of the changes.
#[derive(Debug)]
pub(super) struct FeedReader {
    feed: Arc<Feed>,
    news: watch::Receiver<()>,
    /// The last change that was delivered, or `None` if it is unknown.
    told: Option<u64>,
}

/// A notification for a reader.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Told {
    Changed(Key),
    /// Some changes were lost.
    Missed,
}

impl Feeds {
    pub(super) fn new(run: u64) -> Self {
        Self {
            run,
            open: tokio::sync::Mutex::default(),
        }
    }

    /// Reads the changes under a prefix, from `since` or from this moment. A client with an unknown
    /// place is told that it has missed changes.
    pub(super) async fn read(
        door: &Door,
        prefix: Prefix,
        since: Option<&str>,
    ) -> Result<FeedReader, DoorFailure> {
        let mut open = door.feeds.open.lock().await;
        let feed = match open.by_prefix.get(&prefix) {
            Some(feed) => Arc::clone(feed),
            None => {
                let watch = door.mesh.watch(prefix.clone()).await;
                let watch = watch.ok_or_else(DoorFailure::stopped)?;
                open.make_room(door.limits().streams_max);
                open.last += 1;
                let feed = Arc::new(Feed::new(door.feeds.run, open.last, open.share()));
                let follow = Self::follow(door.clone(), prefix.clone(), Arc::clone(&feed), watch);
                let begun = door.tasks.try_begin(follow);
                if !begun {
                    return Err(DoorFailure::stopping());
                }
                open.by_prefix.insert(prefix, Arc::clone(&feed));
                feed
            }
        };
        let news = feed.news.subscribe();
        let told = match since {
            Some(since) => feed.find(since),
            None => Some(feed.log.lock().last),
        };
        Ok(FeedReader { feed, news, told })
    }

    /// Records changes until the feed has had no reader for a while, or the node has stopped.
    async fn follow(door: Door, prefix: Prefix, feed: Arc<Feed>, mut watch: Watch) {
        let mut looks = interval(LINGER / LOOKS);
        looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut quiet, mut is_renewed) = (0, false);
        loop {
            tokio::select! {
                () = door.stop.cancelled() => break,
                () = feed.over.cancelled() => break,
                event = watch.next() => match event {
                    Some(event) => feed.add(event),
                    None if is_renewed => break,
                    // The namespace has become strong, unless the node has stopped.
                    None => {
                        let renewed = door.stop.run_until_cancelled(door.mesh.watch(prefix.clone()));
                        let Some(Some(renewed)) = renewed.await else { break };
                        (watch, is_renewed) = (renewed, true);
                        feed.add(WatchEvent::Missed);
                    }
                },
                _ = looks.tick() => {
                    quiet = if feed.is_read() { 0 } else { quiet + 1 };
                    if quiet > LOOKS && door.feeds.end(&prefix, &feed).await {
                        return;
                    }
                }
            }
        }
        door.feeds.open.lock().await.remove(&prefix, &feed);
        feed.over.cancel();
    }

    /// Ends a feed unless a reader has returned to it.
    async fn end(&self, prefix: &Prefix, feed: &Arc<Feed>) -> bool {
        let mut open = self.open.lock().await;
        let unread = !feed.is_read();
        if unread {
            open.remove(prefix, feed);
        }
        unread
    }
}

impl OpenFeeds {
    fn remove(&mut self, prefix: &Prefix, feed: &Arc<Feed>) {
        let found = self.by_prefix.get(prefix);
        if found.is_some_and(|found| Arc::ptr_eq(found, feed)) {
            self.by_prefix.remove(prefix);
        }
    }

    /// Returns the memory for the next feed. The more feeds there are, the less each one stores for
    /// clients that return.
    fn share(&self) -> usize {
        let (least, most) = BYTES;
        (ALL_BYTES / (self.by_prefix.len() + 1)).clamp(least, most)
    }

    /// If there are too many feeds, ends the oldest one without a reader, which approximates the
    /// least recently read.
    fn make_room(&mut self, streams_max: usize) {
        if self.by_prefix.len() < streams_max + LEFT_FEEDS_MAX {
            return;
        }
        let unread = self.by_prefix.iter().filter(|(_, feed)| !feed.is_read());
        let oldest = unread.min_by_key(|(_, feed)| feed.number);
        if let Some((prefix, feed)) = oldest {
            feed.over.cancel();
            let prefix = prefix.clone();
            self.by_prefix.remove(&prefix);
        }
    }
}

impl Feed {
    fn new(run: u64, number: u64, bytes_max: usize) -> Self {
        Self {
            run,
            number,
            bytes_max,
            log: Locked::default(),
            news: watch::channel(()).0,
            over: CancellationToken::new(),
        }
    }

    fn is_read(&self) -> bool {
        self.news.receiver_count() > 0
    }

    fn add(&self, event: WatchEvent) {
        match event {
            WatchEvent::Changed(key) => self.log.lock().add(key, self.bytes_max),
            WatchEvent::Missed => self.log.lock().forget_all(),
            _ => unreachable!("the layers have the same version"),
        }
        self.news.send_replace(());
    }

    /// Returns the change to which a place refers, or `None` if it is not a place of this feed.
    fn find(&self, place: &str) -> Option<u64> {
        let place = FeedPlace::parse(place)?;
        let here = (place.run, place.feed) == (self.run, self.number);
        Some(place.change).filter(|change| here && *change <= self.log.lock().last)
    }
}

impl Log {
    fn add(&mut self, key: Key, bytes_max: usize) {
        self.last += 1;
        if let Some(before) = self.latest.insert(key.clone(), self.last) {
            self.changes.remove(&before);
        } else {
            self.bytes += bytes(&key);
        }
        self.changes.insert(self.last, key);
        while self.changes.len() > CHANGES_MAX || self.bytes > bytes_max {
            let Some((change, key)) = self.changes.pop_first() else {
                return;
            };
            self.latest.remove(&key);
            self.bytes -= bytes(&key);
            self.forgotten = change;
        }
    }

    /// Records that the API server itself has missed changes.
    fn forget_all(&mut self) {
        self.last += 1;
        *self = Self {
            last: self.last,
            forgotten: self.last,
            ..Self::default()
        };
    }

    /// Returns the first notification after a place, and the change at which it leaves the reader.
    fn after(&self, told: Option<u64>) -> Option<(u64, Told)> {
        match told.filter(|told| *told >= self.forgotten) {
            None => Some((self.last, Told::Missed)),
            Some(told) => {
                let (change, key) = self.changes.range(told + 1..).next()?;
                Some((*change, Told::Changed(key.clone())))
            }
        }
    }
}

impl FeedReader {
    /// Reports the waiting changes as missed if they reach into a past that the client may not see.
    pub(super) async fn skip_hidden(&mut self, mesh: &Mesh, past: &VisiblePast) {
        let Some(told) = self.told.filter(|_| !past.is_whole()) else {
            return;
        };
        let keys = Vec::from_iter(
            self.feed
                .log
                .lock()
                .changes
                .range(told + 1..)
                .map(|it| it.1.clone()),
        );
        if past.hides_any(mesh, keys).await {
            self.told = None;
        }
    }

    /// Returns the next notification and the place after it, or `None` when the node has stopped.
    /// Dropping the future loses no change.
    pub(super) async fn next(&mut self) -> Option<(FeedPlace, Told)> {
        loop {
            self.news.borrow_and_update();
            let next = self.feed.log.lock().after(self.told);
            if let Some((change, told)) = next {
                self.told = Some(change);
                return Some((self.place(change), told));
            }
            tokio::select! {
                changed = self.news.changed() => changed.ok()?,
                () = self.feed.over.cancelled() => return None,
            }
        }
    }

    /// Returns the place at which the reader begins, unless it has missed changes.
    pub(super) fn begin(&self) -> Option<FeedPlace> {
        self.told.map(|change| self.place(change))
    }

    fn place(&self, change: u64) -> FeedPlace {
        FeedPlace {
            run: self.feed.run,
            feed: self.feed.number,
            change,
        }
    }
}

impl fmt::Display for FeedPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{:x}-{:x}", self.run, self.feed, self.change)
    }
}

impl FeedPlace {
    /// Parses a place as [`fmt::Display`] writes it.
    fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split('-').map(|part| u64::from_str_radix(part, 16));
        let mut next = || numbers.next()?.ok();
        let (run, feed, change) = (next()?, next()?, next()?);
        Some(Self { run, feed, change })
    }
}

fn bytes(key: &Key) -> usize {
    key.namespace().len() + key.name().len() + ENTRY_BYTES
}

/// How long a feed continues without a reader.
const LINGER: Duration = Duration::from_secs(300);
/// How often the feed checks for readers within that time.
const LOOKS: u32 = 30;
/// The number of feeds without readers that are kept in addition to those with readers.
const LEFT_FEEDS_MAX: usize = 32;
/// The number of keys that one feed stores.
const CHANGES_MAX: usize = 8_192;
/// The least and the greatest memory of one feed in bytes, and the overhead of each key.
const BYTES: (usize, usize) = (16 << 10, 1 << 20);
const ENTRY_BYTES: usize = 96;
/// The memory of all feeds together, as long as there are few.
const ALL_BYTES: usize = 32 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    fn key(n: usize) -> Key {
        Key::new("n", n.to_string().as_bytes()).unwrap()
    }

    fn told(log: &Log, mut from: Option<u64>) -> Vec<Told> {
        let mut all = Vec::new();
        while let Some((change, told)) = log.after(from) {
            all.push(told);
            from = Some(change);
        }
        all
    }

    #[test]
    fn each_key_that_changed_since_is_told_once() {
        let mut log = Log::default();
        for n in [1, 2, 1, 3] {
            log.add(key(n), BYTES.1);
        }
        let changed = |n| Told::Changed(key(n));
        assert_eq!(told(&log, Some(0)), [changed(2), changed(1), changed(3)]);
        assert_eq!(told(&log, Some(2)), [changed(1), changed(3)]);
        assert_eq!(told(&log, Some(4)), []);
    }

    #[test]
    fn whoever_comes_too_late_or_from_elsewhere_is_told_so() {
        let feed = Feed::new(7, 1, BYTES.1);
        for n in 0..=CHANGES_MAX {
            feed.add(WatchEvent::Changed(key(n)));
        }
        let log = feed.log.lock();
        assert_eq!(log.changes.len(), CHANGES_MAX);
        assert_eq!(told(&log, Some(0)), [Told::Missed]);
        assert_eq!(told(&log, Some(1)).len(), CHANGES_MAX);
        drop(log);
        assert_eq!(feed.find("7-1-5"), Some(5));
        for place in ["8-1-5", "7-2-5", "7-1-ffffff", "7-1", "", "x"] {
            assert_eq!(feed.find(place), None, "{place}");
        }
        assert_eq!(told(&feed.log.lock(), None), [Told::Missed]);
        feed.add(WatchEvent::Missed);
        assert_eq!(told(&feed.log.lock(), Some(8_000)), [Told::Missed]);
        assert_eq!(feed.log.lock().bytes, 0);
    }
}
