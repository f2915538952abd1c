//! The snapshots and logs of an archive. Their names suffice to choose those for a point in time.

use std::collections::BTreeMap;

use meshwork_base::wall_clock::now_ms;

use super::objects::Archive;
use super::storage::{LOGS, SNAPSHOTS};
use crate::error::{BackupError, FailureKind};
use crate::transport::BackupNode;

pub(super) struct ArchiveCatalog {
    /// The oldest first.
    pub(super) snapshots: Vec<SnapshotName>,
    /// The time of each log segment that a restore to the time of this catalog may need.
    pub(super) logs: BTreeMap<LogPlace, u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SnapshotName {
    /// Above that of all earlier snapshots, so that their order depends on no clock.
    pub(super) generation: u64,
    pub(super) began_ms: u64,
    pub(super) ended_ms: u64,
    /// The first log segment that continues the snapshot.
    pub(super) log: LogPlace,
    pub(super) coverage: SnapshotCoverage,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LogPlace {
    /// Names the writing process: [`NAMED`], five digits of its node's id, and 32 random bits. In
    /// release 0.2.0, all bits are random.
    pub(super) run: u64,
    pub(super) number: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum SnapshotCoverage {
    /// Some partitions could not be read.
    SomeKeys,
    /// Another part is missing, such as the content of a file.
    AllKeys,
    Complete,
}

impl ArchiveCatalog {
    /// Lists the logs for a restore to a time. It skips the parts of long logs before their snapshots.
    pub(super) fn read(
        archive: &Archive,
        snapshots: Vec<SnapshotName>,
        at_ms: u64,
    ) -> Result<Self, BackupError> {
        let whole = || {
            snapshots
                .iter()
                .filter(|it| it.ended_ms <= at_ms && it.coverage > SnapshotCoverage::SomeKeys)
        };
        let (mut logs, mut after, mut skipped) = (BTreeMap::new(), String::new(), None);
        loop {
            let mut page = archive.storage.list_after(LOGS, "", &after, PAGE)?;
            logs.extend(page.iter().filter_map(|it| LogPlace::of_segment(it)));
            let Some(last) = page.pop().filter(|_| page.len() + 1 == PAGE) else {
                return Ok(Self { snapshots, logs });
            };
            after = match LogPlace::of_segment(&last) {
                // A colon sorts behind all digits.
                Some((place, ms)) if ms > at_ms => format!("{}-:", place.run),
                Some((place, _)) if skipped.replace(place.run) != Some(place.run) => {
                    let first = match whole().rfind(|it| it.log.run == place.run) {
                        Some(own) => own.log,
                        None => seek(
                            archive,
                            place,
                            whole().next_back().map_or(0, |it| it.began_ms),
                        )?,
                    };
                    // The segment before the first shows how long the run was active.
                    last.max(
                        LogPlace {
                            number: first.number.saturating_sub(1),
                            ..first
                        }
                        .name(),
                    )
                }
                Some(_) | None => last,
            };
        }
    }

    /// Drops the snapshots and logs of all other nodes.
    pub(super) fn keep_follower(&mut self, id: &str) -> Result<(), BackupError> {
        let is_its = |it: LogPlace| follower_of(id) == Some(it.follower().unwrap_or(0));
        self.snapshots.retain(|it| is_its(it.log));
        self.logs.retain(|it, _| is_its(*it));
        match self.snapshots.is_empty() {
            true => Err(BackupError::new(
                FailureKind::NotFound,
                format!("the archive has no follower {id}"),
            )
            .hint("`meshwork backup --list ARCHIVE` shows the ids")),
            false => Ok(()),
        }
    }

    /// Returns the time of the first retained snapshot by the same follower.
    pub(super) fn started_ms(&self, snapshot: &SnapshotName) -> u64 {
        let own = self
            .snapshots
            .iter()
            .filter(|it| it.log.writer() == snapshot.log.writer());
        own.map(|it| it.began_ms).min().unwrap_or(0)
    }

    /// Returns the snapshots of the other followers, which may have saved other writes.
    pub(super) fn beside(&self, chosen: &SnapshotName, at_ms: u64) -> Vec<SnapshotName> {
        let started_ms = self.started_ms(chosen);
        let mut best = BTreeMap::new();
        for snapshot in self.snapshots.iter().filter(|it| it.ended_ms <= at_ms) {
            let reach_ms = self.reach_ms(snapshot, at_ms);
            // A run of release 0.2.0 names no node. It is another follower if it ran at the same time.
            let is_other = match snapshot.log.follower() {
                Some(follower) => Some(follower) != chosen.log.follower(),
                None => {
                    snapshot.log.run != chosen.log.run
                        && snapshot.log.number > 0
                        && reach_ms >= started_ms
                }
            };
            if is_other {
                let ranked = (
                    snapshot.coverage > SnapshotCoverage::SomeKeys,
                    reach_ms,
                    *snapshot,
                );
                let known = best.entry(snapshot.log.writer()).or_insert(ranked);
                *known = ranked.max(*known);
            }
        }
        best.into_values().map(|it| it.2).collect()
    }

    /// Returns the snapshot that, with its log, comes closest to a time.
    pub(super) fn choose(&self, at_ms: u64, least: SnapshotCoverage) -> Option<SnapshotName> {
        let fitting = self
            .snapshots
            .iter()
            .filter(|it| it.ended_ms <= at_ms && it.coverage >= least);
        let newest = fitting.clone().next_back()?;
        // An older snapshot wins if its follower has continued, but not by a clock that was ahead.
        let plausible_ms = now_ms()
            .max(self.reach_ms(newest, at_ms))
            .saturating_add(60_000);
        let reach =
            |it: &&SnapshotName| Some(self.reach_ms(it, at_ms)).filter(|ms| *ms <= plausible_ms);
        fitting.max_by_key(reach).copied()
    }

    /// Returns the last log segment that continues a snapshot up to a time.
    pub(super) fn last_log(
        &self,
        snapshot: &SnapshotName,
        at_ms: u64,
    ) -> Option<(&LogPlace, &u64)> {
        let end = LogPlace {
            number: u64::MAX,
            ..snapshot.log
        };
        self.logs
            .range(snapshot.log..=end)
            .rfind(|(_, ms)| **ms <= at_ms)
    }

    /// Returns the places at which other logs outlast a snapshot and its log, the oldest first.
    /// Their own snapshots are unfinished or lost.
    pub(super) fn later_runs(&self, snapshot: &SnapshotName, at_ms: u64) -> Vec<LogPlace> {
        let later = self.reach_ms(snapshot, at_ms).saturating_add(1)..=at_ms;
        let mut starts = Vec::from_iter(self.logs.iter().map(|(place, ms)| (*ms, *place)));
        starts.retain(|(ms, place)| place.run != snapshot.log.run && later.contains(ms));
        starts.dedup_by_key(|(_, place)| place.run);
        starts.sort_unstable();
        starts.into_iter().map(|(_, place)| place).collect()
    }

    /// Returns the time up to which a snapshot and its log have all writes.
    pub(super) fn reach_ms(&self, snapshot: &SnapshotName, at_ms: u64) -> u64 {
        let logged_ms = self.last_log(snapshot, at_ms).map_or(0, |(_, ms)| *ms);
        logged_ms.max(snapshot.began_ms)
    }
}

impl SnapshotName {
    /// Lists the snapshots, the oldest first.
    pub(super) fn list(archive: &Archive) -> Result<Vec<Self>, BackupError> {
        Ok(archive
            .names(SNAPSHOTS)?
            .iter()
            .filter_map(|name| Self::parse(name))
            .collect())
    }

    pub(super) fn path(&self) -> String {
        let Self {
            generation,
            began_ms,
            ended_ms,
            log,
            coverage,
        } = self;
        format!(
            "{SNAPSHOTS}/{generation:010}-{began_ms}-{ended_ms}-{}.{}",
            log.name(),
            coverage.name()
        )
    }

    fn parse(name: &str) -> Option<Self> {
        use SnapshotCoverage::{AllKeys, Complete, SomeKeys};
        let (name, ending) = name.split_once('.')?;
        let [generation, began_ms, ended_ms, run, number] = numbers(name)?;
        let coverage = [SomeKeys, AllKeys, Complete]
            .into_iter()
            .find(|it| it.name() == ending)?;
        Some(Self {
            generation,
            began_ms,
            ended_ms,
            log: LogPlace { run, number },
            coverage,
        })
    }
}

impl LogPlace {
    /// Returns the start of a new run.
    pub(super) fn first_of(node: &BackupNode) -> Result<Self, BackupError> {
        let follower = follower_of(&node.transport.identity()?.0).unwrap_or(0);
        Ok(Self {
            run: NAMED << 52 | follower << 32 | u64::from(getrandom::u32()?),
            number: 0,
        })
    }

    pub(super) fn follower(self) -> Option<u64> {
        (self.run >> 52 == NAMED).then_some((self.run >> 32) & 0xf_ffff)
    }

    /// Identifies the node, or the run if it names none.
    fn writer(self) -> u64 {
        self.follower().unwrap_or(self.run)
    }

    pub(super) fn is_of(self, node: &str) -> bool {
        self.follower() == follower_of(node)
    }

    /// Parses the name of a log segment into its place and its time.
    pub(super) fn of_segment(name: &str) -> Option<(Self, u64)> {
        numbers(name).map(|[run, number, at_ms]| (Self { run, number }, at_ms))
    }

    pub(super) fn parse(name: &str) -> Option<Self> {
        numbers(name).map(|[run, number]| Self { run, number })
    }

    pub(super) fn name(self) -> String {
        format!("{}-{:010}", self.run, self.number)
    }

    pub(super) fn path(self, at_ms: u64) -> String {
        format!("{LOGS}/{}-{at_ms}", self.name())
    }
}

impl SnapshotCoverage {
    const fn name(self) -> &'static str {
        match self {
            Self::SomeKeys => "partial",
            Self::AllKeys => "incomplete",
            Self::Complete => "complete",
        }
    }
}

fn numbers<const N: usize>(name: &str) -> Option<[u64; N]> {
    let numbers: Option<Vec<u64>> = name.split('-').map(|it| it.parse().ok()).collect();
    numbers?.try_into().ok()
}

fn follower_of(node: &str) -> Option<u64> {
    u64::from_str_radix(node.get(..5)?, 16).ok()
}

/// Searches a log from `start` on for a place less than a page before its first segment after a time.
fn seek(archive: &Archive, mut start: LogPlace, at_ms: u64) -> Result<LogPlace, BackupError> {
    let (mut step, mut has_overshot) = (16 * PAGE as u64, false);
    while step >= PAGE as u64 {
        let probe = LogPlace {
            number: start.number.saturating_add(step),
            ..start
        };
        let found =
            archive
                .storage
                .list_after(LOGS, &format!("{}-", start.run), &probe.name(), 1)?;
        match found
            .iter()
            .find_map(|it| LogPlace::of_segment(it))
            .filter(|(place, ms)| *place > start && *ms <= at_ms)
        {
            Some((place, _)) => start = place,
            None => has_overshot = true,
        }
        step = if has_overshot {
            step / 2
        } else {
            step.saturating_mul(16)
        };
    }
    Ok(start)
}

/// The number of names that a bucket lists in one request.
pub(super) const PAGE: usize = 1_000;
const NAMED: u64 = 0xf01;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_catalog_has_the_needed_segments_and_skips_most_others() {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::new(folder.path().to_str().unwrap(), None).unwrap();
        archive.storage.create().unwrap();
        let places = |numbers: std::ops::Range<u64>| {
            numbers.flat_map(|number| [7, 71].map(|run| LogPlace { run, number }))
        };
        for place in places(0..6_000) {
            std::fs::write(folder.path().join(place.path(place.number)), []).unwrap();
        }
        // The second run has no snapshot.
        let snapshots = [2_500, 5_500].map(|it| SnapshotName {
            generation: it,
            began_ms: it,
            ended_ms: it,
            log: LogPlace { run: 7, number: it },
            coverage: SnapshotCoverage::Complete,
        });
        for (at_ms, needed) in [(u64::MAX, 5_500..6_000), (2_900, 2_500..2_901)] {
            let logs = ArchiveCatalog::read(&archive, snapshots.into(), at_ms)
                .unwrap()
                .logs;
            assert!(places(needed).all(|it| logs.contains_key(&it)));
            assert!(logs.len() <= 5_000, "{}", logs.len());
        }
    }
}
