//! Random tags tell a retry from the change of a copy that has continued the same run.
//!
//! Two stores with the same tag at a counter have the same history up to it. A member therefore
//! records only some tags: the latest ones, the last of each run, and those at *round* counters. An
//! upload also has the tags at the round counters behind it. The roundest counter between its end
//! and the last recorded counter is on both lists, so a store can always prove its own retries.

use meshwork_sync::internals::WriterVerdict;
use serde::{Deserialize, Serialize};

use crate::copies::verdict::{LeafDoubt, LeafFork, LeafVerdict};
use crate::identity::derive;
use crate::message::{SentChange, encode};
use crate::record::{QueuedChange, Record};
use crate::replica::Replica;

/// The tag of some counters. The order of the fields is the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct CounterTag {
    last: u64,
    /// The number of further counters before the last.
    earlier: u64,
    tag: [u8; 4],
}

/// The evidence in an upload that its store is no copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadTags {
    /// The tags of each run, in the order of their counters.
    runs: Vec<(u64, Vec<CounterTag>)>,
    /// The last counter of the store, or 0 if it is unknown.
    last: u64,
}

const LATEST_TAGS: usize = 32;
/// A tag is stored as the dismissal of a change with this bit, which earlier releases ignore.
pub const TAG_BIT: u64 = 1 << 48;

/// Returns the record that tags the preceding change. A snapshot also copies the state of a
/// generator, so `random` must come from the system.
pub const fn tag_record(random: u32) -> Record {
    Record::Dismissed(TAG_BIT | random as u64)
}

/// Adds a [`tag_record`] to each new change.
pub fn tagged(records: Vec<Record>, random: u32) -> Vec<Record> {
    let mut all = Vec::new();
    for record in records {
        let is_change = matches!(record, Record::Queued(_));
        all.push(record);
        if is_change {
            all.push(tag_record(random));
        }
    }
    all
}

impl QueuedChange {
    /// Returns the records of the change in a snapshot.
    pub(crate) fn records(&self) -> impl Iterator<Item = Record> {
        let tags = self.tags.into_iter().flatten().map(tag_record);
        let blocked = self.obstacle.map(|it| Record::Blocked(self.first, it));
        let queued = core::iter::once(Record::Queued(self.clone()));
        queued.chain(tags).chain(blocked)
    }
}

impl Replica {
    /// Queues a change that follows from the waiting ones, and derives its tag from theirs.
    pub(crate) fn record_derived(&mut self, change: QueuedChange) {
        let previous = self.queue.values().next_back().map(QueuedChange::origin);
        let tag = derive(
            "meshwork 2026 tag",
            &[&previous.unwrap_or_default(), &encode(&change)],
        );
        self.record(Record::Queued(change));
        self.record(tag_record(u32::from_le_bytes(tag)));
    }

    pub(crate) fn apply_tag(&mut self, dismissed: u64) -> Option<()> {
        let tag = u32::try_from(dismissed ^ TAG_BIT).ok()?;
        let change = self.queue.values_mut().next_back()?;
        change.tags.get_or_insert([tag; 2])[1] = tag;
        Some(())
    }

    /// Returns the tags of an upload, and those that prove it from the rest of its last run.
    pub(crate) fn tags_of(&self, sent: &[SentChange]) -> Option<UploadTags> {
        let (mut tags, end) = (UploadTags::default(), sent.last()?);
        tags.last = self.last;
        for change in sent {
            tags.push(change.run, self.queue.get(&change.first)?);
        }
        let mut later = self.queue.range(end.first..).map(|it| it.1);
        let (mut previous, mut round) = (later.next()?, end.last);
        for change in later {
            if (change.writer, change.run) != (previous.writer, previous.run) {
                break;
            }
            while round <= previous.last {
                round = (round | round.checked_sub(1)?).checked_add(1)?;
            }
            if round <= change.last {
                tags.push(end.run, change);
            }
            previous = change;
        }
        tags.push(end.run, previous);
        Some(tags)
    }
}

impl CounterTag {
    const fn first(self) -> u64 {
        self.last.saturating_sub(self.earlier)
    }
}

impl UploadTags {
    fn push(&mut self, run: u64, change: &QueuedChange) {
        let Some([_, tag]) = change.tags else { return };
        let tag = CounterTag {
            last: change.last,
            // An empty change may unite several changes with other tags.
            earlier: (change.last - change.first) * u64::from(!change.operations.is_empty()),
            tag: tag.to_le_bytes(),
        };
        match self.runs.last_mut().filter(|it| it.0 == run) {
            Some((_, tags)) if tags.last() == Some(&tag) => {}
            Some((_, tags)) => tags.push(tag),
            None => self.runs.push((run, vec![tag])),
        }
    }

    /// Returns the first counter that the store has not drawn.
    pub fn next_counter(&self) -> Option<u64> {
        self.last.checked_add(1).filter(|_| self.last > 0)
    }

    /// Returns the tag of a change, followed by the later tags of its run.
    pub(crate) fn since(&self, change: &SentChange) -> Option<&[CounterTag]> {
        let mut runs = self.runs.iter().take(crate::ledger::RUNS_MAX);
        let (_, tags) = runs.find(|it| it.0 == change.run)?;
        tags.get(tags.binary_search_by_key(&change.last, |it| it.last).ok()?..)
    }

    /// Judges a change by the recorded tags of its writer.
    pub(crate) fn judge(&self, change: &SentChange, recorded: &[CounterTag]) -> LeafVerdict {
        // Release 0.2.0 sends and records no tags.
        let is_recorded = recorded.last().is_some_and(|it| change.first <= it.last);
        let Some(sent) = self.since(change).filter(|_| is_recorded) else {
            return WriterVerdict::Retries;
        };

        let first_with = |relation: fn(&[u8; 4], &[u8; 4]) -> bool| {
            recorded.iter().find_map(|known| {
                let own = sent.get(sent.partition_point(|it| it.last < known.first()))?;
                (own.first() <= known.last && relation(&own.tag, &known.tag)).then_some(own.last)
            })
        };
        let first_equal = first_with(PartialEq::eq);
        let first_other = first_with(PartialEq::ne);

        // An equal tag proves the whole history up to it, and thus the change.
        match (first_equal, first_other) {
            (Some(equal), other) if other.is_none_or(|it| equal < it) => WriterVerdict::Retries,
            (None, Some(other)) if other == change.last => {
                WriterVerdict::Forked(LeafFork::OtherTag)
            }
            (None, None) => WriterVerdict::Unknown(LeafDoubt::Unproven),
            _ => WriterVerdict::Unknown(LeafDoubt::Parted),
        }
    }
}

/// Sorts the recorded tags of a writer, and drops those that no proof needs.
pub(crate) fn thin(tags: &mut Vec<CounterTag>, ends_run: impl Fn(u64) -> bool) {
    tags.sort_unstable();
    tags.dedup();
    let (end, mut left, mut before) = (tags.last().map_or(0, |it| it.last), tags.len(), 0);
    tags.retain(|it| {
        let counters = core::mem::replace(&mut before, it.last.saturating_add(1))..=it.last;
        left -= 1;
        left < LATEST_TAGS
            || !counters.is_empty() && ends_run(it.last)
            || (0..u64::BITS).any(|bits| counters.contains(&(end >> bits << bits)))
    });
}
