//! The steps that are due, and those that are being carried out.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use meshwork_folder::{DiskRules, FolderPath, Step};
use tokio::time::Instant;

use super::content::is_short;
use super::plan_room::OmittedSteps;

/// The steps of the latest plan.
///
/// Steps for the same file never run at the same time. Many steps with short files run in batches,
/// which share their flushes. Some permits are reserved for quick steps, so that a small change does
/// not wait for the content of other files. After a failure, the files of a step rest for some time.
#[derive(Debug, Default)]
pub(super) struct StepQueue {
    quick: VecDeque<DueStep>,
    /// Steps that read or fetch a content that is neither short nor long.
    medium: VecDeque<DueStep>,
    long: VecDeque<DueStep>,
    running: BTreeMap<u64, RunningBatch>,
    /// The number of running steps that touch each slot or name.
    claimed: BTreeMap<FolderPath, usize>,
    resting: BTreeMap<FolderPath, RestingFile>,
    last_number: u64,
    /// The number of steps in a batch of the latest plan.
    batch_steps: usize,
    /// The bytes of the steps that have not ended.
    left_bytes: u64,
    /// The number of steps of the latest plan that were left out, because their file has just
    /// changed or the plan is full.
    postponed: usize,
}

#[derive(Debug)]
struct DueStep {
    step: Step,
    /// The slots and the names that the step touches.
    claims: Box<[FolderPath]>,
}

#[derive(Debug)]
struct RunningBatch {
    /// The claims of each step.
    claims: Vec<Box<[FolderPath]>>,
    bytes: u64,
    size: StepSize,
}

/// The amount of content that a step reads or fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum StepSize {
    Quick,
    Medium,
    Long,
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
    /// A program has the file open.
    InUse,
    /// No reachable member has the content.
    Unreachable,
    Failed,
}

/// Maximum number of batches at the same time, of those that are not quick, and of those with a long
/// file.
const BATCHES_MAX: usize = 16;
const SLOW_BATCHES_MAX: usize = 12;
const LONG_BATCHES_MAX: usize = 4;
/// Maximum number of medium files that one batch fetches, so that their round trips overlap.
const FETCHED_STEPS_MAX: usize = 3;
/// The same while many files are left, so that one flush serves them all.
const FLUSHED_STEPS: usize = 16;
const FLUSHED_TOGETHER_FROM: usize = 64;
/// The number of running medium steps from which no further batch of them begins.
const MEDIUM_STEPS_MAX: usize = 64;
/// Maximum number of steps in a batch.
const BATCH_STEPS_MAX: usize = 256;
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
        self.medium.clear();
        self.long.clear();
        self.postponed = 0;
        self.left_bytes = self.running.values().map(|batch| batch.bytes).sum();
        for step in steps {
            let paths = step.places().into_iter().chain(step.names());
            let claims: BTreeSet<FolderPath> = paths.map(|path| rules.slot(path)).collect();
            let mut resting = claims.iter().filter_map(|claim| self.resting.get(claim));
            let rests_after = resting.find(|it| it.until > now).map(|it| it.result);
            self.postponed += usize::from(rests_after == Some(StepResult::Changed));
            if claims.iter().any(|claim| self.uses(claim)) || rests_after.is_some() {
                continue;
            }
            let steps = match step.bytes() {
                LONG_BYTES.. => &mut self.long,
                bytes if is_short(bytes) => &mut self.quick,
                _ => &mut self.medium,
            };
            self.left_bytes += step.bytes();
            steps.push_back(DueStep {
                step,
                claims: claims.into_iter().collect(),
            });
        }
        // Few steps are faster side by side.
        self.batch_steps = (self.quick.len() / BATCHES_MAX).min(BATCH_STEPS_MAX);
    }

    /// Counts the steps for which the latest plan had no room as left to do.
    pub(super) const fn postpone(&mut self, omitted: OmittedSteps) {
        self.postponed += omitted.count;
        self.left_bytes += omitted.bytes;
    }

    /// Returns the next batch of steps to carry out, with its number.
    pub(super) fn next(&mut self) -> Option<(u64, Vec<Step>)> {
        if self.running.len() >= BATCHES_MAX {
            return None;
        }
        let running = |least| self.running.values().filter(|it| it.size >= least).count();
        let may_be_slow = running(StepSize::Medium) < SLOW_BATCHES_MAX;
        let may_be_long = may_be_slow && running(StepSize::Long) < LONG_BATCHES_MAX;
        let medium = self
            .running
            .values()
            .filter(|it| it.size == StepSize::Medium);
        let may_be_medium =
            may_be_slow && medium.map(|it| it.claims.len()).sum::<usize>() < MEDIUM_STEPS_MAX;
        let (size, due) = if may_be_long && !self.long.is_empty() {
            (StepSize::Long, self.long.drain(..1))
        } else if may_be_medium && !self.medium.is_empty() {
            let most = match self.medium.len() {
                FLUSHED_TOGETHER_FROM.. => FLUSHED_STEPS,
                left => FETCHED_STEPS_MAX.min(left.div_ceil(4)),
            };
            // Few files are read faster side by side.
            let joins = |due: &&DueStep| {
                (most == FLUSHED_STEPS || matches!(due.step, Step::Show(_)))
                    && suits_batch(&due.step)
            };
            let count = self.medium.iter().take(most).take_while(joins).count();
            (StepSize::Medium, self.medium.drain(..count.max(1)))
        } else {
            let first = self.quick.iter().take(self.batch_steps);
            let count = first.take_while(|due| suits_batch(&due.step)).count();
            let count = count.max(1).min(self.quick.len());
            (StepSize::Quick, self.quick.drain(..count))
        };
        let (steps, claims): (Vec<Step>, Vec<_>) = due.map(|due| (due.step, due.claims)).unzip();
        if steps.is_empty() {
            return None;
        }
        for claim in claims.iter().flatten() {
            *self.claimed.entry(claim.clone()).or_default() += 1;
        }
        self.last_number += 1;
        let running = RunningBatch {
            claims,
            bytes: steps.iter().map(Step::bytes).sum(),
            size,
        };
        self.running.insert(self.last_number, running);
        Some((self.last_number, steps))
    }

    /// Ends a batch with the results of its steps.
    pub(super) fn end(&mut self, number: u64, results: &[StepResult], now: Instant) {
        let Some(ended) = self.running.remove(&number) else {
            return;
        };
        self.left_bytes -= ended.bytes;
        for (claims, result) in ended.claims.into_iter().zip(results) {
            for claim in claims {
                self.release(claim, *result, now);
            }
        }
    }

    /// Ends the claim of a step, and lets its file rest unless the step has succeeded.
    fn release(&mut self, claim: FolderPath, result: StepResult, now: Instant) {
        if let Some(others @ 1..) = self.claimed.remove(&claim).map(|steps| steps - 1) {
            self.claimed.insert(claim.clone(), others);
        }
        let before = self.resting.remove(&claim);
        let failures = before.map_or(0, |before| before.failures);
        let rest = match result {
            StepResult::Done => return,
            StepResult::Changed => REST_CHANGED,
            StepResult::InUse => REST_FIRST,
            StepResult::Failed | StepResult::Unreachable => {
                (REST_FIRST * 2_u32.saturating_pow(failures)).min(REST_MAX)
            }
        };
        let resting = RestingFile {
            until: now + rest,
            failures: failures.saturating_add(1).min(16),
            result,
        };
        self.resting.insert(claim, resting);
    }

    /// Ends the rest of a file that a user has written.
    pub(super) fn retry_file(&mut self, slot: &FolderPath) {
        self.resting.remove(slot);
    }

    /// Ends the rest of the files without a reachable holder. Returns whether there are any.
    pub(super) fn retry_unreachable(&mut self) -> bool {
        let ended = self
            .resting
            .extract_if(.., |_, it| it.result == StepResult::Unreachable);
        ended.count() > 0
    }

    /// Whether a file waits for its next attempt.
    pub(super) fn rests(&self, slot: &FolderPath, now: Instant) -> bool {
        self.resting.get(slot).is_some_and(|it| it.until > now)
    }

    /// Tries everything again at once.
    pub(super) fn retry(&mut self) {
        self.resting.clear();
    }

    /// Returns the number of steps that have not ended, and the bytes that they read or fetch.
    pub(super) fn left(&self) -> (usize, u64) {
        let running: usize = self.running.values().map(|batch| batch.claims.len()).sum();
        let steps = running + self.quick.len() + self.medium.len() + self.long.len();
        (steps + self.postponed, self.left_bytes)
    }

    /// Returns the number of quick steps that have not begun.
    pub(super) fn quick_steps(&self) -> usize {
        self.quick.len()
    }

    /// Returns the time for which a new plan would mostly repeat the steps that have not begun.
    pub(super) fn lasts_for(&self) -> Duration {
        Duration::from_secs((self.medium.len() >= MEDIUM_STEPS_MAX).into())
    }

    /// Whether no step is being carried out.
    pub(super) fn is_idle(&self) -> bool {
        self.running.is_empty()
    }

    /// Whether a file is in use by a step.
    pub(super) fn uses(&self, slot: &FolderPath) -> bool {
        self.claimed.contains_key(slot)
    }

    /// Returns the first time after another one at which a file has rested.
    pub(super) fn rests_until(&self, after: Instant) -> Option<Instant> {
        let ends = self.resting.values().map(|resting| resting.until);
        ends.filter(|until| *until > after).min()
    }
}

/// Whether a quick step has no flushes of its own, for which the other steps of a batch would have to
/// wait.
const fn suits_batch(step: &Step) -> bool {
    match step {
        Step::Agree(_) | Step::Forget(_) | Step::Read(_) => true,
        Step::Show(new) => new.over.is_none(),
        Step::Send(new) => new.instead_of.is_none(),
        Step::Delete(_) | Step::Move(_) | Step::SetMode(_) | Step::Remove(..) => false,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use meshwork_folder::{DiskFile, FileFacts, FileForm, Removal};

    use super::*;

    pub(crate) fn read(name: &str, bytes: u64) -> Step {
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
        let medium = (0..20).map(|number| read(&format!("medium-{number}"), 1 << 20));
        let quick = (0..20).map(|number| read(&format!("quick-{number}"), 1));
        let steps = long.chain(medium).chain(quick).collect();
        queue.refill(steps, &DiskRules::default(), Instant::now());
        let begun = std::iter::from_fn(|| queue.next());
        let begun: Vec<Step> = begun.flat_map(|(_, steps)| steps).collect();
        let count = |bytes| begun.iter().filter(|step| step.bytes() == bytes).count();
        assert_eq!([1, 1 << 20, 1 << 30].map(count), [4, 8, 4]);
    }

    #[test]
    fn many_short_files_run_in_batches_and_fail_one_by_one() {
        let (mut queue, now) = (StepQueue::default(), Instant::now());
        let plan = || {
            (0..10_000).map(|number| match (number, read(&number.to_string(), 1)) {
                (300, Step::Read(file)) => Step::Remove(file, Removal::Trash),
                (_, step) => step,
            })
        };
        queue.refill(plan().collect(), &DiskRules::default(), now);
        let begun: Vec<(u64, Vec<Step>)> = (0..4).filter_map(|_| queue.next()).collect();
        let sizes: Vec<usize> = begun.iter().map(|(_, steps)| steps.len()).collect();
        assert_eq!(sizes, [256, 44, 1, 256]);
        assert_eq!(queue.left().0, 10_000);
        let mut results = [StepResult::Done; 44];
        results[7] = StepResult::Failed;
        queue.end(begun[1].0, &results, now);
        queue.refill(plan().take(557).collect(), &DiskRules::default(), now);
        assert_eq!(queue.left().0, 556, "only the failed file rests");
        assert_eq!(queue.quick_steps(), 43, "the other files are in use");
    }

    #[test]
    fn a_changed_file_is_left_to_do_while_it_rests() {
        let (mut queue, now) = (StepQueue::default(), Instant::now());
        let begun = refill(&mut queue, &["changed", "failed"], now);
        queue.end(begun[0], &[StepResult::Changed], now);
        queue.end(begun[1], &[StepResult::Failed], now);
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
        queue.end(other, &[StepResult::Done], now);
        queue.end(first, &[StepResult::Failed], now);
        assert!(refill(&mut queue, &["a"], now).is_empty());
        let later = queue.rests_until(now).unwrap();
        assert_eq!(later, now + REST_FIRST);
        let [again] = refill(&mut queue, &["a"], later)[..] else {
            panic!("the file has rested");
        };
        queue.end(again, &[StepResult::Failed], later);
        assert_eq!(queue.rests_until(later), Some(later + 2 * REST_FIRST));
        queue.retry();
        assert_eq!(refill(&mut queue, &["a"], later).len(), 1);
    }
}
