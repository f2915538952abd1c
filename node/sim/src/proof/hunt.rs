//! The search for a planted bug: how many seeds it takes until a run fails because of it.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use meshwork_base::locked::Locked;
use meshwork_membership::planted::Bug;

use super::run::{Keep, Plan};
use crate::violation::Violation;

/// The result of the search for one bug.
#[derive(Debug, Clone)]
pub struct Hunt {
    /// The planted bug.
    pub bug: Bug,
    /// How the bug was found; `None` if it was not.
    pub caught: Option<Caught>,
    /// Earlier seeds that fail without the bug too. They say nothing about the bug, but are
    /// findings of their own.
    pub fail_anyway: Vec<u64>,
}

/// How a bug was found.
#[derive(Debug, Clone)]
pub struct Caught {
    /// The first seed that fails with the bug and passes without it.
    pub seed: u64,
    /// The number of seeds that were tried, including this one.
    pub seeds: u64,
    /// The violation in this seed.
    pub violation: Violation,
}

/// The state that the threads of a search share.
struct Field {
    next: AtomicU64,
    /// The seeds from this one on do not matter any more.
    end: AtomicU64,
    found: Locked<FoundSeed>,
}

#[derive(Default)]
struct FoundSeed {
    caught: Option<(u64, Violation)>,
    fail_anyway: Vec<u64>,
}

/// Runs the plans of `seeds` with a bug on several threads, until one fails that passes without it.
///
/// The result is that of the first such seed, for any number of threads.
pub fn hunt(
    bug: Bug,
    seeds: Range<u64>,
    threads: usize,
    plan: impl Fn(u64) -> Plan + Sync,
) -> Hunt {
    let field = Field {
        next: AtomicU64::new(seeds.start),
        end: AtomicU64::new(seeds.end),
        found: Locked::default(),
    };
    thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| field.run(bug, &plan));
        }
    });
    let found = std::mem::take(&mut *field.found.lock());
    let caught = found.caught.map(|(seed, violation)| Caught {
        seed,
        seeds: seed - seeds.start + 1,
        violation,
    });
    let end = field.end.into_inner();
    let mut fail_anyway = found.fail_anyway;
    fail_anyway.retain(|seed| *seed < end);
    fail_anyway.sort_unstable();
    Hunt {
        bug,
        caught,
        fail_anyway,
    }
}

impl Field {
    fn run(&self, bug: Bug, plan: impl Fn(u64) -> Plan) {
        loop {
            let seed = self.next.fetch_add(1, Ordering::SeqCst);
            if seed >= self.end.load(Ordering::SeqCst) {
                return;
            }
            let with = |bug| Plan { bug, ..plan(seed) };
            let (sound, bugged) = (with(None), with(Some(bug)));
            if let Some(violation) = bugged.run(None, Keep::Timeline).violation {
                let fails_anyway = sound.run(None, Keep::Timeline).violation.is_some();
                let mut found = self.found.lock();
                if fails_anyway {
                    found.fail_anyway.push(seed);
                } else if found.caught.as_ref().is_none_or(|(first, _)| seed < *first) {
                    found.caught = Some((seed, violation));
                    self.end.fetch_min(seed, Ordering::SeqCst);
                }
            }
        }
    }
}
