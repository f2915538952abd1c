//! The steps that are due, and those that are being carried out.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use meshwork_folder::{DiskRules, FolderPath, Step};
use tokio::time::Instant;

/// The steps of the latest plan.
///
/// Steps for the same file never run at the same time. Some permits are reserved for quick steps,
/// so that a small change does not wait for a long file. After a failure, the files of a step rest
/// for some time.
#[derive(Debug, Default)]
pub(super) struct StepQueue {
    quick: VecDeque<DueStep>,
    long: VecDeque<DueStep>,
    running: BTreeMap<u64, RunningStep>,
    resting: BTreeMap<FolderPath, RestingFile>,
    last_number: u64,
    /// The bytes of the steps that have not ended.
    left_bytes: u64,
    /// The number of steps of the latest plan that were left out, because their file has just
    /// changed.
    postponed: usize,
}

#[derive(Debug)]
struct DueStep {
    step: Step,
    /// The slots and the names that the step touches.
    claims: BTreeSet<FolderPath>,
}

#[derive(Debug)]
struct RunningStep {
    claims: BTreeSet<FolderPath>,
    bytes: u64,
}

#[derive(Debug)]
struct RestingFile {
    until: Instant,
    failures: u32,
    result: StepResult,
}

/// The result of a step, as far as it decides when to try again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StepResult {
    Done,
    /// A user has changed the file meanwhile.
    Changed,
    Failed,
}

/// Maximum number of steps at the same time, and of those with long files.
const STEPS_MAX: usize = 16;
const LONG_STEPS_MAX: usize = 4;
/// The length from which a file is long.
const LONG_BYTES: u64 = 4 << 20;
/// The time for which a file rests after a failure. It doubles up to the maximum.
const REST_FIRST: Duration = Duration::from_secs(5);
const REST_MAX: Duration = Duration::from_mins(10);
/// The same for a file that has changed.
const REST_CHANGED: Duration = Duration::from_secs(1);

impl StepQueue {
    /// Replaces the steps that have not begun by those of a new plan. Steps for files that are in
    /// use or rest are left out.
    pub(super) fn refill(&mut self, steps: Vec<Step>, rules: &DiskRules, now: Instant) {
        self.quick.clear();
        self.long.clear();
        self.postponed = 0;
        self.left_bytes = self.running.values().map(|step| step.bytes).sum();
        for step in steps {
            let paths = step.places().into_iter().chain(step.names());
            let claims: BTreeSet<FolderPath> = paths.map(|path| rules.slot(path)).collect();
            let mut resting = claims.iter().filter_map(|claim| self.resting.get(claim));
            let rests_after = resting.find(|it| it.until > now).map(|it| it.result);
            self.postponed += usize::from(rests_after == Some(StepResult::Changed));
            if self.is_in_use(&claims) || rests_after.is_some() {
                continue;
            }
            let steps = match step.bytes() >= LONG_BYTES {
                true => &mut self.long,
                false => &mut self.quick,
            };
            self.left_bytes += step.bytes();
            steps.push_back(DueStep { step, claims });
        }
    }

    /// Returns the next step to carry out, with its number.
    pub(super) fn next(&mut self) -> Option<(u64, Step)> {
        if self.running.len() >= STEPS_MAX {
            return None;
        }
        let long = self
            .running
            .values()
            .filter(|step| step.bytes >= LONG_BYTES)
            .count();
        let due = match long < LONG_STEPS_MAX {
            true => self.long.pop_front().or_else(|| self.quick.pop_front()),
            false => self.quick.pop_front(),
        }?;
        self.last_number += 1;
        let running = RunningStep {
            claims: due.claims,
            bytes: due.step.bytes(),
        };
        self.running.insert(self.last_number, running);
        Some((self.last_number, due.step))
    }

    /// Ends a step.
    pub(super) fn end(&mut self, number: u64, result: StepResult, now: Instant) {
        let Some(ended) = self.running.remove(&number) else {
            return;
        };
        self.left_bytes -= ended.bytes;
        for claim in ended.claims {
            let before = self.resting.remove(&claim);
            let failures = before.map_or(0, |before| before.failures);
            let rest = match result {
                StepResult::Done => continue,
                StepResult::Changed => REST_CHANGED,
                StepResult::Failed => (REST_FIRST * 2_u32.saturating_pow(failures)).min(REST_MAX),
            };
            let failures = failures.saturating_add(1).min(16);
            let until = now + rest;
            self.resting.insert(
                claim,
                RestingFile {
                    until,
                    failures,
                    result,
                },
            );
        }
    }

    /// Tries everything again at once.
    pub(super) fn retry(&mut self) {
        self.resting.clear();
    }

    /// Returns the number of steps that have not ended, and the bytes that they read or fetch.
    pub(super) fn left(&self) -> (usize, u64) {
        let steps = self.running.len() + self.quick.len() + self.long.len();
        (steps + self.postponed, self.left_bytes)
    }

    /// Whether all steps of the latest plan have begun.
    pub(super) fn is_empty(&self) -> bool {
        self.quick.is_empty() && self.long.is_empty()
    }

    /// Whether no step is being carried out.
    pub(super) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// Whether a file is in use by a step.
    pub(super) fn uses(&self, slot: &FolderPath) -> bool {
        let mut running = self.running.values();
        running.any(|step| step.claims.contains(slot))
    }

    /// Returns the first time after another one at which a file has rested.
    pub(super) fn rests_until(&self, after: Instant) -> Option<Instant> {
        let ends = self.resting.values().map(|resting| resting.until);
        ends.filter(|until| *until > after).min()
    }

    fn is_in_use(&self, claims: &BTreeSet<FolderPath>) -> bool {
        let mut running = self.running.values();
        running.any(|step| !step.claims.is_disjoint(claims))
    }
}

#[cfg(test)]
mod tests {
    use meshwork_folder::{DiskFile, FileFacts, FileForm};

    use super::*;

    fn read(name: &str, bytes: u64) -> Step {
        Step::Read(DiskFile {
            path: FolderPath::new(name.as_bytes()).unwrap(),
            facts: FileFacts {
                bytes,
                ..FileFacts::default()
            },
            form: FileForm::Whole,
            content: None,
            is_settled: true,
        })
    }

    fn refill(queue: &mut StepQueue, names: &[&str], now: Instant) -> Vec<u64> {
        let steps = names.iter().map(|name| read(name, 1)).collect();
        queue.refill(steps, &DiskRules::default(), now);
        std::iter::from_fn(|| queue.next().map(|(number, _)| number)).collect()
    }

    #[test]
    fn small_files_do_not_wait_for_long_ones() {
        let mut queue = StepQueue::default();
        let long = (0..10).map(|number| read(&format!("long-{number}"), 1 << 30));
        let quick = (0..20).map(|number| read(&format!("quick-{number}"), 1));
        queue.refill(
            long.chain(quick).collect(),
            &DiskRules::default(),
            Instant::now(),
        );
        let begun: Vec<Step> = std::iter::from_fn(|| queue.next().map(|(_, step)| step)).collect();
        let long = begun.iter().filter(|step| step.bytes() > 1).count();
        assert_eq!((begun.len(), long), (STEPS_MAX, LONG_STEPS_MAX));
    }

    #[test]
    fn a_changed_file_is_left_to_do_while_it_rests() {
        let (mut queue, now) = (StepQueue::default(), Instant::now());
        let begun = refill(&mut queue, &["changed", "failed"], now);
        queue.end(begun[0], StepResult::Changed, now);
        queue.end(begun[1], StepResult::Failed, now);
        assert!(refill(&mut queue, &["changed", "failed"], now).is_empty());
        assert_eq!(queue.left().0, 1);
        refill(&mut queue, &[], now);
        assert_eq!(queue.left().0, 0);
    }

    #[test]
    fn a_file_has_one_step_at_a_time_and_rests_after_a_failure() {
        let (mut queue, now) = (StepQueue::default(), Instant::now());
        let [first] = refill(&mut queue, &["a"], now)[..] else {
            panic!("the step has not begun");
        };
        let [other] = refill(&mut queue, &["a", "b"], now)[..] else {
            panic!("only the other file is free");
        };
        queue.end(other, StepResult::Done, now);
        queue.end(first, StepResult::Failed, now);
        assert!(refill(&mut queue, &["a"], now).is_empty());
        let later = queue.rests_until(now).unwrap();
        assert_eq!(later, now + REST_FIRST);
        let [again] = refill(&mut queue, &["a"], later)[..] else {
            panic!("the file has rested");
        };
        queue.end(again, StepResult::Failed, later);
        assert_eq!(queue.rests_until(later), Some(later + 2 * REST_FIRST));
        queue.retry();
        assert_eq!(refill(&mut queue, &["a"], later).len(), 1);
    }
}
