//! The schedule of a seed: its faults and their times.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use rand::{Rng, RngExt};
use rand_chacha::ChaCha8Rng;

use super::fault::Fault;
use crate::network::{Distance, Weather};
use crate::world::random_stream;

/// One row for each variant of [`Fault`].
macro_rules! kinds {
    ($($kind:ident $name:literal;)+) => {
        /// A kind of fault, which can be selected by name.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[expect(missing_docs, reason = "`Fault` documents them")]
        pub enum FaultKind {
            $($kind,)+
        }

        impl FaultKind {
            /// All kinds.
            pub const ALL: [Self; [$($name),+].len()] = [$(Self::$kind,)+];

            /// The name of the kind on the command line.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)+
                }
            }
        }

        impl Fault {
            /// The kind of this fault.
            #[must_use]
            pub const fn kind(&self) -> FaultKind {
                match self {
                    $(Self::$kind { .. } => FaultKind::$kind,)+
                    Self::Rollback { .. } => FaultKind::OldCopy,
                    Self::StalledDisk { .. } => FaultKind::SlowDisk,
                    Self::OnlyProbes { .. } => FaultKind::Pause,
                }
            }
        }
    };
}

kinds! {
    Kill "kill";
    Crash "crash";
    Stop "stop";
    Pause "pause";
    Storm "storm";
    Rolling "rolling";
    Upgrade "upgrade";
    Split "split";
    OneWay "one-way";
    Flap "flap";
    Homes "homes";
    Weather "weather";
    Far "far";
    Move "move";
    SlowDisk "slow-disk";
    FullDisk "full-disk";
    FailedFlush "failed-flush";
    BitFlip "bit-flip";
    OldCopy "old-copy";
    LostDisk "lost-disk";
    LostJournal "lost-journal";
    Clone "clone";
    Jump "jump";
    Drift "drift";
    WrongClock "wrong-clock";
    Away "away";
    Join "join";
    Leave "leave";
    Remove "remove";
    LostVoters "lost-voters";
    LateClock "late-clock";
}

/// A fault and its time, counted from the beginning of the load.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Planned {
    /// The time at which the fault begins.
    pub at: Duration,
    /// The fault.
    pub fault: Fault,
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The text does not name a kind of fault. This is a mistake of the caller.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("there is no fault `{0}`")]
pub struct UnknownFault(pub String);

impl FromStr for FaultKind {
    type Err = UnknownFault;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.into_iter().find(|kind| kind.name() == text);
        found.ok_or_else(|| UnknownFault(text.to_owned()))
    }
}

/// The kinds that are drawn separately if all kinds are allowed, so that the other faults of a seed
/// stay the same.
///
/// One fault of each kind occurs in every sixteenth seed. The number is that of the kind's random
/// stream.
const RARE: [(FaultKind, u64); 2] = [(FaultKind::LateClock, 106), (FaultKind::LostVoters, 107)];

/// Draws the faults of a seed for this number of machines and this duration.
///
/// A seed has only a few of the allowed kinds, each several times, so that seeds differ.
#[must_use]
pub fn schedule(
    seed: u64,
    machines: usize,
    lasts: Duration,
    allowed: &[FaultKind],
) -> Vec<Planned> {
    if allowed.len() < FaultKind::ALL.len() {
        return schedule_others(seed, machines, lasts, allowed);
    }
    let is_rare = |kind: &FaultKind| RARE.iter().any(|(rare, _)| rare == kind);
    let others = allowed.iter().copied().filter(|kind| !is_rare(kind));
    let mut planned = schedule_others(seed, machines, lasts, &others.collect::<Vec<_>>());
    for (kind, stream) in RARE {
        if lasts.is_zero() || (seed + stream) % 16 != 7 {
            continue;
        }
        let mut rng = random_stream(seed, stream);
        let at = rng.random_range(Duration::ZERO..lasts);
        let fault = draw(&mut rng, kind, machines);
        planned.push(Planned { at, fault });
    }
    planned.sort_by_key(|planned| planned.at);
    planned
}

fn schedule_others(
    seed: u64,
    machines: usize,
    lasts: Duration,
    allowed: &[FaultKind],
) -> Vec<Planned> {
    let mut rng = random_stream(seed, 100);
    if allowed.is_empty() {
        return Vec::new();
    }
    let count = rng.random_range(1..=allowed.len().min(7));
    let kinds: Vec<FaultKind> = (0..count)
        .filter_map(|_| allowed.get(rng.random_range(0..allowed.len())).copied())
        .collect();
    let mut planned = Vec::new();
    let mut at = Duration::ZERO;
    // The longest pause between faults. Some seeds are calm, and others are not.
    let pause_ms_max = rng.random_range(3_000..30_000);
    loop {
        // Sometimes a fault begins during another one.
        let pause_ms = if rng.random_bool(0.25) {
            rng.random_range(0..500)
        } else {
            rng.random_range(200..pause_ms_max)
        };
        at += Duration::from_millis(pause_ms);
        if at >= lasts {
            return planned;
        }
        if let Some(kind) = kinds.get(rng.random_range(0..count)) {
            let fault = draw(&mut rng, *kind, machines);
            planned.push(Planned { at, fault });
        }
    }
}

fn draw(rng: &mut ChaCha8Rng, kind: FaultKind, machines: usize) -> Fault {
    let machine = rng.random_range(0..machines);
    // Faults mostly last seconds, but sometimes longer than the timeouts of connections and
    // suspicions.
    let lasts = if rng.random_bool(0.3) {
        Duration::from_millis(rng.random_range(10_000..60_000))
    } else {
        Duration::from_millis(rng.random_range(100..10_000))
    };
    let some = |rng: &mut ChaCha8Rng| some_of(rng, machine, machines);
    match kind {
        FaultKind::Kill => Fault::Kill { machine, lasts },
        FaultKind::Crash => Fault::Crash { machine, lasts },
        FaultKind::Stop => Fault::Stop { machine, lasts },
        FaultKind::Pause => Fault::Pause { machine, lasts },
        FaultKind::Storm => Fault::Storm { pause: lasts / 20 },
        FaultKind::Rolling => Fault::Rolling { pause: lasts / 2 },
        FaultKind::Upgrade => Fault::Upgrade { pause: lasts },
        FaultKind::Split => Fault::Split {
            side: some(rng),
            lasts,
        },
        FaultKind::OneWay => Fault::OneWay {
            from: some(rng),
            lasts,
        },
        FaultKind::Flap => flap(rng, machine, machines, lasts / 10),
        FaultKind::Homes => Fault::Homes {
            machines: some(rng),
            lasts: lasts * 3,
        },
        FaultKind::Weather => Fault::Weather {
            weather: weather(rng),
            lasts: lasts * 2,
        },
        FaultKind::Far => Fault::Far {
            machine,
            distance: far(rng),
            lasts: lasts * 2,
        },
        FaultKind::Move => Fault::Move { machine },
        FaultKind::SlowDisk => slow_disk(rng, machine, lasts),
        FaultKind::FullDisk => Fault::FullDisk { machine, lasts },
        FaultKind::FailedFlush => Fault::FailedFlush { machine, lasts },
        FaultKind::BitFlip => Fault::BitFlip {
            machine,
            which: rng.next_u64(),
        },
        FaultKind::OldCopy => Fault::OldCopy {
            machine,
            age: lasts,
        },
        FaultKind::LostDisk => Fault::LostDisk { machine },
        FaultKind::LostJournal => lost_journal(machine, lasts),
        FaultKind::Clone => Fault::Clone { machine },
        FaultKind::Jump => jump(rng, machine),
        FaultKind::Drift => Fault::Drift {
            machine,
            ppm: rng.random_range(-50_000..50_000),
        },
        FaultKind::WrongClock => wrong_clock(rng, machine, lasts),
        FaultKind::Away => away(rng, machine, lasts),
        FaultKind::Join => Fault::Join,
        FaultKind::Leave => Fault::Leave { machine },
        FaultKind::Remove => Fault::Remove { machine, lasts },
        FaultKind::LostVoters => Fault::LostVoters { machine, lasts },
        FaultKind::LateClock => late_clock(rng, machine, lasts),
    }
}

/// Some of the machines, but not all of them. If none or all are drawn, the result is only
/// `machine`.
fn some_of(rng: &mut ChaCha8Rng, machine: usize, machines: usize) -> Vec<usize> {
    let side: Vec<usize> = (0..machines).filter(|_| rng.random_bool(0.5)).collect();
    match side.is_empty() || side.len() == machines {
        true => vec![machine],
        false => side,
    }
}

/// A slow disk, or in one of six cases a disk that hangs.
fn slow_disk(rng: &mut ChaCha8Rng, machine: usize, lasts: Duration) -> Fault {
    let flush = Duration::from_millis(rng.random_range(20..3_000));
    if flush >= Duration::from_millis(2_500) {
        let lasts = lasts * 3;
        return Fault::StalledDisk { machine, lasts };
    }
    Fault::SlowDisk {
        machine,
        flush,
        lasts,
    }
}

const fn lost_journal(machine: usize, span: Duration) -> Fault {
    let age = span;
    Fault::LostJournal { machine, span, age }
}

fn jump(rng: &mut ChaCha8Rng, machine: usize) -> Fault {
    Fault::Jump {
        machine,
        ahead_ms: rng.random_range(-3_600_000..20_000),
    }
}

/// A clock that is behind by minutes, or by up to most of a day.
fn late_clock(rng: &mut ChaCha8Rng, machine: usize, lasts: Duration) -> Fault {
    Fault::LateClock {
        machine,
        behind: Duration::from_secs(60) * rng.random_range(2..1_000),
        lasts,
    }
}

/// A clock that is ahead by up to a year. Even the smallest difference is too large for the clocks
/// of peers to follow.
fn wrong_clock(rng: &mut ChaCha8Rng, machine: usize, lasts: Duration) -> Fault {
    Fault::WrongClock {
        machine,
        ahead: Duration::from_secs(60) * rng.random_range(2..500_000),
        lasts,
    }
}

fn away(rng: &mut ChaCha8Rng, machine: usize, lasts: Duration) -> Fault {
    Fault::Away {
        machine,
        lasts: rng.random_bool(0.5).then_some(lasts * 5),
    }
}

fn flap(rng: &mut ChaCha8Rng, machine: usize, machines: usize, pause: Duration) -> Fault {
    let other = (machine + rng.random_range(1..machines.max(2))) % machines;
    Fault::Flap {
        ends: [machine, other],
        times: rng.random_range(2..12),
        pause,
    }
}

fn far(rng: &mut ChaCha8Rng) -> Distance {
    if rng.random_bool(0.5) {
        Distance::wan()
    } else {
        Distance::mobile()
    }
}

fn weather(rng: &mut ChaCha8Rng) -> Weather {
    let mut some = |most: u32| {
        if rng.random_bool(0.5) {
            rng.random_range(0..most)
        } else {
            0
        }
    };
    Weather {
        lost: some(250),
        repeated: some(100),
        overtaken: some(300),
        garbage: some(30),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_asked_for_is_drawn() {
        let mut rng = random_stream(1, 0);
        for kind in FaultKind::ALL {
            assert_eq!(draw(&mut rng, kind, 5).kind(), kind);
        }
    }
}
