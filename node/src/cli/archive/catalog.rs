//! The snapshots and logs of an archive. Their names suffice to choose those for a point in time.

use std::collections::BTreeMap;

use meshwork_base::wall_clock::now_ms;

use super::objects::Archive;
use super::storage::{LOGS, SNAPSHOTS};
use crate::cli::exit::Failure;

pub(super) struct ArchiveCatalog {
    /// The oldest first.
    pub(super) snapshots: Vec<SnapshotName>,
    /// The time of each log segment.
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
    /// A random number of the writing process.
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
    pub(super) fn read(archive: &Archive) -> Result<Self, Failure> {
        let snapshots = SnapshotName::list(archive)?;
        let names = archive.storage.list(LOGS)?;
        let logs = names.iter().filter_map(|it| numbers(&it.name));
        let logs = logs
            .map(|[run, number, at_ms]| (LogPlace { run, number }, at_ms))
            .collect();
        Ok(Self { snapshots, logs })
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
    pub(super) fn list(archive: &Archive) -> Result<Vec<Self>, Failure> {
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
    pub(super) fn random() -> Result<Self, Failure> {
        Ok(Self {
            run: getrandom::u64()?,
            number: 0,
        })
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
