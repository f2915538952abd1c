//! The faults of a simulated mesh.

use std::time::Duration;

use crate::network::{Distance, Weather};

/// A failure or an action of an operator, with its duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the docs of a variant explain its fields")]
#[non_exhaustive]
pub enum Fault {
    /// A process is killed, and started again after this time.
    #[error("kill n{machine} for {lasts:?}")]
    Kill { machine: usize, lasts: Duration },
    /// A process is killed during a flush of its disk, and started again after this time.
    #[error("kill n{machine} in a flush for {lasts:?}")]
    Crash { machine: usize, lasts: Duration },
    /// A node is stopped in order, and started again after this time.
    #[error("stop n{machine} for {lasts:?}")]
    Stop { machine: usize, lasts: Duration },
    /// A process is frozen.
    #[error("freeze n{machine} for {lasts:?}")]
    Pause { machine: usize, lasts: Duration },
    /// All processes are killed, and started again one by one, with a pause between two starts.
    #[error("kill all, start one each {pause:?}")]
    Storm { pause: Duration },
    /// The nodes are restarted one after the other, with a pause between two stops.
    #[error("restart one each {pause:?}")]
    Rolling { pause: Duration },
    /// The nodes are restarted with another release, one after the other, with a pause between two
    /// stops. They get an older release, or the newest one if they run an older one.
    #[error("another release on one each {pause:?}")]
    Upgrade { pause: Duration },
    /// The network is split: the machines of one side cannot reach the others.
    #[error("cut off {side:?} for {lasts:?}")]
    Split { side: Vec<usize>, lasts: Duration },
    /// Frames from some machines do not reach the others. Frames in the other direction do.
    #[error("no node hears {from:?} for {lasts:?}")]
    OneWay { from: Vec<usize>, lasts: Duration },
    /// The path between two machines breaks and recovers repeatedly, with a pause between two
    /// changes.
    #[error("cut n{} and n{} {times} times, each {pause:?}", ends[0], ends[1])]
    Flap {
        ends: [usize; 2],
        times: u32,
        pause: Duration,
    },
    /// Machines are behind routers of their own. Two of them can connect only through another
    /// machine.
    #[error("{machines:?} are at home for {lasts:?}")]
    Homes {
        machines: Vec<usize>,
        lasts: Duration,
    },
    /// Frames are lost, repeated or overtaken, and meaningless bytes arrive.
    #[error(
        "of 1,000 frames {} are lost, {} repeated, {} overtaken, {} garbage, for {lasts:?}",
        weather.lost, weather.repeated, weather.overtaken, weather.garbage
    )]
    Weather { weather: Weather, lasts: Duration },
    /// The network of a machine is slow.
    #[error("n{machine} is far away for {lasts:?}")]
    Far {
        machine: usize,
        distance: Distance,
        lasts: Duration,
    },
    /// A machine gets a new address.
    #[error("n{machine} gets another address")]
    Move { machine: usize },
    /// A disk is slow: each flush takes this time.
    #[error("n{machine} needs {flush:?} a flush for {lasts:?}")]
    SlowDisk {
        machine: usize,
        flush: Duration,
        lasts: Duration,
    },
    /// A disk is full.
    #[error("fill n{machine}'s disk for {lasts:?}")]
    FullDisk { machine: usize, lasts: Duration },
    /// A flush fails once. The node accepts no more writes, and is restarted after this time.
    #[error("a flush of n{machine} fails, restart after {lasts:?}")]
    FailedFlush { machine: usize, lasts: Duration },
    /// One bit of a stored object flips. `which` selects the object and the bit; numbers beyond the
    /// last one start from the first again.
    #[error("a bit flips on the disk of n{machine}")]
    BitFlip { machine: usize, which: u64 },
    /// A disk is restored from a copy of this age.
    #[error("n{machine} is copied, and restored from that after {age:?}")]
    OldCopy { machine: usize, age: Duration },
    /// A machine is rolled back to a snapshot of this age, so that only its peers can notice it. Its
    /// clients return two seconds after its start. The kind of this fault is that of an old copy.
    #[error("n{machine} gets a snapshot, and is rolled back to it after {age:?}")]
    Rollback { machine: usize, age: Duration },
    /// A disk is lost, and its node starts with an empty one.
    #[error("n{machine} loses its disk")]
    LostDisk { machine: usize },
    /// A journal is filled during `span`, and damaged `age` later. The disk loses all data from the
    /// period of this journal, but keeps the data from before and after it.
    #[error("n{machine} loses the writes of {span:?}, {age:?} after that")]
    LostJournal {
        machine: usize,
        span: Duration,
        age: Duration,
    },
    /// A new node starts with a copy of another node's store.
    #[error("a new node begins with a copy of n{machine}")]
    Clone { machine: usize },
    /// The wall clock of a machine jumps. Afterwards it is ahead of the true time, or behind it if
    /// the number is negative.
    #[error("the clock of n{machine} is {ahead_ms} ms ahead")]
    Jump { machine: usize, ahead_ms: i64 },
    /// The wall clock of a machine is too fast or too slow from then on, by these parts per million.
    #[error("the clock of n{machine} drifts by {ppm} ppm")]
    Drift { machine: usize, ppm: i64 },
    /// The wall clock of a machine is far ahead for a while, and is then corrected.
    #[error("the clock of n{machine} is {ahead:?} ahead for {lasts:?}")]
    WrongClock {
        machine: usize,
        ahead: Duration,
        lasts: Duration,
    },
    /// A machine without a clock of its own restarts with an old time, which is corrected `lasts`
    /// after the start.
    #[error("n{machine} restarts with a clock {behind:?} behind")]
    LateClock {
        machine: usize,
        behind: Duration,
        lasts: Duration,
    },
    /// A machine is away for good (`None`), or for so long that the other nodes no longer store
    /// every change for it. Another machine takes its place.
    #[error(
        "n{machine} is {}",
        lasts.map_or_else(|| "gone for good".to_owned(), |lasts| format!("away for {lasts:?}"))
    )]
    Away {
        machine: usize,
        lasts: Option<Duration>,
    },
    /// A new node joins.
    #[error("a node joins")]
    Join,
    /// A node leaves for good.
    #[error("n{machine} leaves")]
    Leave { machine: usize },
    /// A machine dies, and is removed as soon as it is known to be down. When it starts again this
    /// long after the removal, no member admits it.
    #[error("n{machine} dies, is removed, is back after {lasts:?}")]
    Remove { machine: usize, lasts: Duration },
    /// All voters of the strong group but the one on this machine are lost. An operator continues
    /// the group from the copy of that voter, and the others return this long after the recovery.
    #[error(
        "all but n{machine} die, the strong group continues there, they return after {lasts:?}"
    )]
    LostVoters { machine: usize, lasts: Duration },
    /// A disk ends no flush, while its process and its network work. The kind of this fault is
    /// that of a slow disk.
    #[error("the disk of n{machine} hangs for {lasts:?}")]
    StalledDisk { machine: usize, lasts: Duration },
    /// A node sends the messages of the membership protocol, and no others. The kind of this fault
    /// is that of a pause.
    #[error("n{machine} answers only probes for {lasts:?}")]
    OnlyProbes { machine: usize, lasts: Duration },
}

/// The harm that a fault may do to data, other than delays.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Harm {
    /// Whether keys may move to other nodes, or a node may know less than before.
    pub(crate) moves_data: bool,
    /// Whether the data on a disk may be lost.
    pub(crate) loses_disk: bool,
}

impl Fault {
    pub(crate) const fn harm(&self) -> Harm {
        let (moves_data, loses_disk) = match self {
            Self::OldCopy { .. }
            | Self::Rollback { .. }
            | Self::LostDisk { .. }
            | Self::LostJournal { .. }
            | Self::Remove { .. } => (true, true),
            Self::BitFlip { .. } | Self::Clone { .. } | Self::Join | Self::Leave { .. } => {
                (true, false)
            }
            Self::Away { lasts, .. } => (false, lasts.is_none()),
            Self::Kill { .. }
            | Self::Crash { .. }
            | Self::Stop { .. }
            | Self::Pause { .. }
            | Self::Storm { .. }
            | Self::Rolling { .. }
            | Self::Upgrade { .. }
            | Self::Split { .. }
            | Self::OneWay { .. }
            | Self::Flap { .. }
            | Self::Homes { .. }
            | Self::Weather { .. }
            | Self::Far { .. }
            | Self::Move { .. }
            | Self::SlowDisk { .. }
            | Self::StalledDisk { .. }
            | Self::OnlyProbes { .. }
            | Self::FullDisk { .. }
            | Self::FailedFlush { .. }
            | Self::LostVoters { .. }
            | Self::Jump { .. }
            | Self::Drift { .. }
            | Self::WrongClock { .. }
            | Self::LateClock { .. } => (false, false),
        };
        Harm {
            moves_data,
            loses_disk,
        }
    }
}
