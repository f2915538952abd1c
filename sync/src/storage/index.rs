//! The versions on this node, summed up in the sketches that anti-entropy compares.

use core::time::Duration;
use std::collections::BTreeMap;

use meshwork_dht::{Partition, Partitions, Position};
use meshwork_membership::Time;

use crate::reconcile::{ShortId, Sketch};
use crate::records;
use crate::store::Slot;

/// One sketch for each partition with data, which is updated on every merge.
///
/// After a start, the index is built from the store page by page, while the node serves requests.
/// It ignores a merge at a position that it has not reached yet, because a later page contains the
/// result.
#[derive(Debug)]
pub(crate) struct Index {
    key: [u8; 32],
    sketches: BTreeMap<Partition, Sketch>,
    pub(super) build: Build,
    /// The first and the last use of each partition since it has rested.
    touched: BTreeMap<Partition, (Time, Time)>,
    /// Partitions placed elsewhere of which a part had to stay when the rest was dropped. This part
    /// may be a damaged record, which appears in no sketch.
    left_behind: Partitions,
    /// Partitions with data of an earlier run. Only that run knew which nodes had yet to receive
    /// the data.
    pub(super) earlier: Partitions,
    len: usize,
}

/// The progress of the index after a start.
#[derive(Debug)]
pub(super) enum Build {
    /// All positions up to `reached` are in the index. `newest` is the object that is being read.
    Reached {
        key: Option<Vec<u8>>,
        reached: Option<Position>,
        newest: Newest,
    },
    /// Everything is in the index.
    Done,
}

/// Number of records read at once.
pub(super) const PAGE: usize = 512;

/// The same for partitions with few records.
pub(super) const PAGE_LEAST: usize = 16;

impl Index {
    /// Creates an empty index. Only members of the mesh know `key`, so that an outsider cannot make
    /// ids collide.
    pub(super) const fn new(key: [u8; 32]) -> Self {
        let build = Build::Reached {
            key: None,
            reached: None,
            newest: Newest::NONE,
        };
        Self {
            key,
            sketches: BTreeMap::new(),
            build,
            touched: BTreeMap::new(),
            left_behind: Partitions::new(),
            earlier: Partitions::new(),
            len: 0,
        }
    }

    /// The short id of a version of the object at `position`.
    pub(crate) fn id(&self, position: &Position, digest: &[u8; 32]) -> ShortId {
        ShortId::of(&self.key, position, digest)
    }

    /// Copies the sketches in memory, so that they lie together.
    pub(super) fn pack(&mut self) {
        let sketches = self.sketches.iter();
        self.sketches = sketches.map(|(at, sketch)| (*at, sketch.clone())).collect();
    }

    pub(crate) const fn is_built(&self) -> bool {
        matches!(self.build, Build::Done)
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// The sketch of each partition with data.
    pub(super) fn sketches(&self) -> impl Iterator<Item = (Partition, &Sketch)> {
        let sketches = self.sketches.iter();
        sketches.map(|(partition, sketch)| (*partition, sketch))
    }

    pub(crate) fn sketch(&self, partition: Partition) -> Option<&Sketch> {
        self.sketches.get(&partition)
    }

    /// The partitions with data, as far as the index has been built.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = Partition> + '_ {
        self.sketches.keys().copied()
    }

    /// Replaces a version of the object at `position` by another one. `None` means that there was
    /// or is no object.
    pub(crate) fn replace(
        &mut self,
        position: &Position,
        before: Option<&[u8; 32]>,
        after: Option<&[u8; 32]>,
    ) {
        if let Build::Reached { reached, .. } = &self.build
            && reached.as_ref().is_none_or(|reached| reached < position)
        {
            return;
        }
        self.count(position, before, after);
    }

    pub(super) fn count(
        &mut self,
        position: &Position,
        before: Option<&[u8; 32]>,
        after: Option<&[u8; 32]>,
    ) {
        let partition = position.partition();
        let [before, after] = [before, after].map(|digest| digest.map(|d| self.id(position, d)));
        let sketch = self.sketches.entry(partition).or_default();
        if let Some(before) = before {
            sketch.remove(before);
            self.len = self.len.saturating_sub(1);
        }
        if let Some(after) = after {
            sketch.insert(after);
            self.len += 1;
        }
        if sketch.is_empty() {
            self.sketches.remove(&partition);
        }
    }

    /// Replaces the sketch of a partition.
    pub(super) fn set(&mut self, partition: Partition, versions: &[(Position, [u8; 32])]) {
        if let Some(sketch) = self.sketches.remove(&partition) {
            let counted = usize::try_from(sketch.root().len()).unwrap_or(usize::MAX);
            self.len = self.len.saturating_sub(counted);
        }
        for (position, digest) in versions {
            self.count(position, None, Some(digest));
        }
    }

    /// Records that a copy that is not placed on this node was written, or read for a write.
    pub(crate) fn touch(&mut self, partition: Partition, now: Time) {
        self.touched.entry(partition).or_insert((now, now)).1 = now;
    }

    /// Records that a part of a partition had to stay when the rest was dropped.
    pub(crate) fn leave_behind(&mut self, partition: Partition, now: Time) {
        self.touch(partition, now);
        self.left_behind.insert(partition);
    }

    /// The partitions with data that were not in use for the time `idle`. Those that are not placed
    /// on this node are handed over.
    pub(crate) fn resting(&mut self, now: Time, idle: Duration) -> Partitions {
        // Only a handoff reports this node's writes as seen, without which their tombstones stay.
        // A partition that is in constant use therefore rests once an hour.
        let busy_max = idle.max(Duration::from_hours(1));
        self.touched
            .retain(|_, (first, last)| *last + idle > now && *first + busy_max > now);
        let touched = &self.touched;
        let rests = |partition: &Partition| !touched.contains_key(partition);
        let mut resting = self.left_behind.clone();
        resting.retain(|partition| rests(&partition));
        self.left_behind = &self.left_behind - &resting;
        resting.extend(self.sketches.keys().copied().filter(rests));
        resting
    }

    /// Returns the partitions with data of an earlier run that were found since the last call,
    /// whether or not they are in use.
    pub(crate) fn take_earlier(&mut self) -> Partitions {
        core::mem::take(&mut self.earlier)
    }
}

/// The first byte of all positions in a partition.
pub(crate) fn first_byte(partition: Partition) -> [u8; 1] {
    let [first, ..] = *partition.first().as_bytes();
    [first]
}

/// The greatest position before a partition. `None` for the first partition.
pub(super) fn before(partition: Partition) -> Option<Position> {
    let number = partition.number().checked_sub(1)?;
    Partition::new(number).map(Partition::last)
}

/// The object whose records are being read. Only its last record tells its version.
#[derive(Debug)]
pub(super) struct Newest {
    position: Option<Position>,
    /// `None` if a record of the object is damaged, because the remaining ones do not form a
    /// version.
    digest: Option<[u8; 32]>,
}

impl Newest {
    pub(super) const NONE: Self = Self {
        position: None,
        digest: None,
    };

    /// Reads the next record. If it is the first one of another object, returns the previous
    /// object.
    pub(super) fn next(&mut self, (key, value): &Slot) -> Option<(Position, [u8; 32])> {
        let (position, seq) = records::parse_object_key(key)?;
        let mark = value
            .as_ref()
            .and_then(|value| records::decode_mark(seq, value).ok());
        let same = self.position == Some(position);
        let done = if same { None } else { self.take() };
        // The first record must be the base. Without it, the object is damaged, too.
        let sound = if same {
            self.digest.is_some()
        } else {
            seq == 0
        };
        self.position = Some(position);
        self.digest = mark.filter(|_| sound).map(|mark| mark.digest);
        done
    }

    /// Returns the position of a record if it belongs to another object, but is not its base.
    pub(super) fn lacks_base(&self, (key, _): &Slot) -> Option<Position> {
        let (position, seq) = records::parse_object_key(key)?;
        (seq > 0 && self.position != Some(position)).then_some(position)
    }

    pub(super) fn take(&mut self) -> Option<(Position, [u8; 32])> {
        Some((self.position.take()?, self.digest.take()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_stayed_of_a_copy_rests_later_also_if_no_sketch_shows_it() {
        let idle = Duration::from_secs(5);
        let mut index = Index::new([0; 32]);
        let partition = Partition::new(7).unwrap();
        index.leave_behind(partition, Time(0));
        assert_eq!(index.resting(Time(0) + idle / 2, idle), [].into());
        assert_eq!(index.resting(Time(0) + idle, idle), [partition].into());
        assert_eq!(index.resting(Time(0) + idle, idle), [].into());
    }
}
