//! The search for a history that breaks a law.

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use std::panic::{AssertUnwindSafe, catch_unwind};

use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use super::check;
use super::history::{Plan, Run, Step, plans};
use super::law::Law;
use super::report::{Again, Broken};
use super::subject::Subject;

/// The extent of a search.
#[derive(Clone, Debug)]
pub struct Effort {
    /// The number of histories; 300 by default.
    pub histories: u32,
    /// The maximum number of steps in a generated history; 24 by default.
    pub steps_max: usize,
    /// The seed of the random numbers; 0 by default. The same seed gives the same histories.
    pub seed: u64,
}

impl Default for Effort {
    fn default() -> Self {
        Self {
            histories: 300,
            steps_max: 24,
            seed: 0,
        }
    }
}

/// The result of a search in which all laws held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kept {
    /// The number of histories that were checked.
    pub histories: u32,
    /// The number of writes in these histories.
    pub writes: u64,
}

/// Searches for a history that breaks one of the laws.
///
/// # Errors
/// [`Broken`] contains the first law that did not hold, with the smallest history found that breaks
/// it.
///
/// A search also fails if the subject accepts hardly any write, because empty states keep every
/// law: fewer than 1 in 20 of at least 50 attempts, and fewer writes than there are histories. That
/// report has [`Law::Total`] and no diagram.
pub fn hunt<S: Subject>(subject: &S, laws: &[Law], effort: &Effort) -> Result<Kept, Broken> {
    search(subject, laws, effort).map_err(|broken| explained(subject, laws, effort, broken))
}

/// Returns a report that explains the mistake best.
///
/// A wrong merge soon breaks the law of damaged bytes, because these can decode to any two values,
/// and the law of every interleaving, with further writes that only move the clocks. If the merge
/// breaks another law as well, the report of that law is easier to understand.
fn explained<S: Subject>(subject: &S, laws: &[Law], effort: &Effort, broken: Broken) -> Broken {
    let explains = |law: &Law| !matches!(law, Law::DamagedBytes | Law::EveryInterleaving);
    let others: Vec<Law> = laws.iter().copied().filter(explains).collect();
    if explains(&broken.law) || others.is_empty() {
        return broken;
    }
    let other = search(subject, &others, effort).err();
    other.filter(Broken::has_history).unwrap_or(broken)
}

/// Returns the first history that breaks one of the laws.
fn search<S: Subject>(subject: &S, laws: &[Law], effort: &Effort) -> Result<Kept, Broken> {
    let mut seed = [0; 32];
    seed.iter_mut()
        .zip(effort.seed.to_be_bytes())
        .for_each(|(to, from)| *to = from);
    let rng = TestRng::from_seed(RngAlgorithm::ChaCha, &seed);
    let mut search = Search::new(subject, laws, effort, rng);
    let mut writes = 0;
    for histories in 1..=effort.histories {
        writes += search.one(histories)?;
    }
    let histories = effort.histories;
    let attempts = search.attempts;
    // A write-once value refuses most writes of a long history, but accepts the first.
    let is_rare = writes * ATTEMPTS_PER_WRITE_MAX < attempts && writes < histories.into();
    if is_rare && attempts >= ATTEMPTS_MIN {
        return Err(Broken {
            law: Law::Total,
            detail: format!(
                "only {writes} of {attempts} writes were accepted: let `ops` generate operations that `write` accepts"
            ),
            diagram: String::new(),
            test: String::new(),
            histories,
        });
    }
    Ok(Kept { histories, writes })
}

/// Checks every law, for use in a `#[test]`.
///
/// # Panics
/// If one does not hold: see [`Broken`].
pub fn assert_laws<S: Subject>(subject: &S) {
    if let Err(broken) = hunt(subject, Law::ALL, &Effort::default()) {
        panic!("{broken}");
    }
}

/// Checks every law on the history that the input of a fuzzer describes, for use in a
/// `fuzz_target!`.
///
/// # Panics
/// If one does not hold: see [`Broken`].
pub fn fuzz<S: Subject>(subject: &S, data: &[u8]) {
    let plan = Plan::from_bytes(&subject.ops(), data, Effort::default().steps_max);
    if let Err((law, _)) = attempt_plan(subject, Law::ALL, &plan) {
        let read = 1 + 3 * Effort::default().steps_max;
        let again = Again::Bytes(data.get(..read).unwrap_or(data));
        let broken = broken(subject, law, plan, &again);
        panic!(
            "{}",
            explained(subject, Law::ALL, &Effort::default(), broken)
        );
    }
}

/// Removes the steps that are not needed to break the law, and reports the remaining history.
fn broken<S: Subject>(subject: &S, law: Law, mut plan: Plan<S::Op>, again: &Again<'_>) -> Broken {
    let mut step = plan.len();
    while let Some(earlier) = step.checked_sub(1) {
        step = earlier;
        let less = plan.without(step);
        if attempt_plan(subject, &[law], &less).is_err() {
            // Later steps may have been needed only together with this one, so the last step is
            // next.
            step = less.len();
            plan = less;
        }
    }
    let steps = steps(subject, &plan);
    let (steps, found) = match attempt_steps(subject, law, &steps) {
        Err(_) => {
            let steps = needed(subject, law, steps);
            let found = attempt_steps(subject, law, &steps);
            (steps, found)
        }
        // A step that panics is not recorded, so only the plan reproduces the failure.
        Ok(_) => (steps, attempt_plan(subject, &[law], &plan)),
    };
    let detail = found.err().map(|(_, detail)| detail).unwrap_or_default();
    Broken::new(subject, (law, detail), &steps, again)
}

/// Removes the steps of a history that are not needed to break the law.
///
/// Each step advances the clocks. If only this effect of a step is needed, the replica waits
/// instead.
fn needed<S: Subject>(subject: &S, law: Law, mut steps: Vec<Step<S::Op>>) -> Vec<Step<S::Op>> {
    let breaks = |steps: &[Step<S::Op>]| attempt_steps(subject, law, steps).is_err();
    // The checks compare only a few deltas of a long history. A short prefix of the history may
    // therefore break the law although a longer one does not.
    let first = (0..steps.len()).find(|length| steps.get(..*length).is_some_and(breaks));
    steps.truncate(first.unwrap_or(steps.len()));
    let mut size = steps.len() / 2;
    while size > 1 {
        for at in (0..steps.len()).rev() {
            let less = (0..size).fold(steps.clone(), |less, _| {
                without(&less, at, Instead::Nothing).unwrap_or(less)
            });
            if less.len() < steps.len() && breaks(&less) {
                steps = less;
            }
        }
        size /= 2;
    }
    loop {
        let mut is_smaller = false;
        for at in (0..steps.len()).rev() {
            let less = [Instead::Nothing, Instead::Wait];
            let mut less = less.into_iter().filter_map(|i| without(&steps, at, i));
            if let Some(less) = less.find(|less| breaks(less)) {
                (steps, is_smaller) = (less, true);
            }
        }
        if !is_smaller {
            return steps;
        }
    }
}

/// The replacement of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Instead {
    Nothing,
    Wait,
}

/// Returns the history without one step and without the deliveries of its write, or with waits in
/// their place. Returns `None` if nothing would change.
fn without<O: Clone>(steps: &[Step<O>], at: usize, instead: Instead) -> Option<Vec<Step<O>>> {
    let is_write = |step: &Step<O>| matches!(step, Step::Write { .. });
    let left_out = steps.get(at)?;
    let written = steps.iter().take(at).filter(|step| is_write(step)).count();
    let written = is_write(left_out).then_some(written);
    let wait = |replica: usize| {
        let from = replica;
        (instead == Instead::Wait).then_some(Step::Meet { replica, from })
    };
    let kept = steps.iter().enumerate().filter_map(|(n, step)| match step {
        Step::Write { replica, .. }
        | Step::Deliver { replica, .. }
        | Step::Meet { replica, .. }
            if n == at =>
        {
            wait(*replica)
        }
        Step::Deliver { replica, write } => match written {
            Some(written) if *write == written => wait(*replica),
            Some(written) if *write > written => Some(Step::Deliver {
                replica: *replica,
                write: write - 1,
            }),
            Some(_) | None => Some(step.clone()),
        },
        Step::Write { .. } | Step::Meet { .. } => Some(step.clone()),
    });
    let waits = matches!(left_out, Step::Meet { replica, from } if replica == from);
    (instead == Instead::Nothing || !waits).then(|| kept.collect())
}

/// Checks one law on one history.
///
/// If the law does not hold, the test in [`Broken`] calls this function with the same steps.
///
/// # Errors
/// [`Broken`] if the law does not hold.
pub fn replay<S: Subject>(subject: &S, law: Law, steps: &[Step<S::Op>]) -> Result<(), Broken> {
    match attempt_steps(subject, law, steps) {
        Ok(_) => Ok(()),
        Err(found) => Err(Broken::new(subject, found, steps, &Again::Steps)),
    }
}

fn attempt_steps<S: Subject>(
    subject: &S,
    law: Law,
    steps: &[Step<S::Op>],
) -> Result<u64, (Law, String)> {
    attempt(subject, &[law], || {
        let mut run = Run::new(subject);
        steps.iter().for_each(|step| run.step(subject, step));
        run
    })
}

struct Search<'a, S: Subject> {
    subject: &'a S,
    laws: &'a [Law],
    effort: &'a Effort,
    runner: TestRunner,
    /// The number of accepted and refused writes.
    attempts: u64,
}

/// A search that needs more attempts for each accepted write proves too little.
const ATTEMPTS_PER_WRITE_MAX: u64 = 20;

/// Fewer attempts may all be refused by chance.
const ATTEMPTS_MIN: u64 = 50;

/// The maximum number of attempts to find a smaller history.
const SHRINKS_MAX: u32 = 4_000;

impl<'a, S: Subject> Search<'a, S> {
    fn new(subject: &'a S, laws: &'a [Law], effort: &'a Effort, rng: TestRng) -> Self {
        Self {
            subject,
            laws,
            effort,
            runner: TestRunner::new_with_rng(Config::default(), rng),
            attempts: 0,
        }
    }

    /// Checks the next history, which is the `number`-th, and returns its number of writes.
    fn one(&mut self, number: u32) -> Result<u64, Broken> {
        let strategy = plans(self.subject, self.effort.steps_max);
        let Ok(mut tree) = strategy.new_tree(&mut self.runner) else {
            // The generator of operations rejected all random values.
            self.attempts += 1;
            return Ok(0);
        };
        let plan = tree.current();
        self.attempts += plan.writes();
        let (law, _) = match attempt_plan(self.subject, self.laws, &plan) {
            Ok(writes) => return Ok(writes),
            Err(found) => found,
        };
        let mut smallest = plan;
        let mut goes_on = tree.simplify();
        for _ in 0..SHRINKS_MAX {
            if !goes_on {
                break;
            }
            let smaller = tree.current();
            goes_on = match attempt_plan(self.subject, &[law], &smaller) {
                Err(_) => {
                    smallest = smaller;
                    tree.simplify()
                }
                Ok(_) => tree.complicate(),
            };
        }
        let again = Again::Search {
            histories: number,
            steps_max: self.effort.steps_max,
            seed: self.effort.seed,
        };
        Err(broken(self.subject, law, smallest, &again))
    }
}

fn attempt_plan<S: Subject>(
    subject: &S,
    laws: &[Law],
    plan: &Plan<S::Op>,
) -> Result<u64, (Law, String)> {
    attempt(subject, laws, || Run::of(subject, plan))
}

/// Returns the steps that a plan carries out, up to a step that panics.
fn steps<S: Subject>(subject: &S, plan: &Plan<S::Op>) -> Vec<Step<S::Op>> {
    let mut runs = (0..=plan.len()).rev().filter_map(|length| {
        let first = plan.first(length)?;
        catch_unwind(AssertUnwindSafe(|| Run::of(subject, &first))).ok()
    });
    runs.next().map(|run| run.steps).unwrap_or_default()
}

/// Returns the number of writes, or the first law that does not hold and the reason.
fn attempt<S: Subject>(
    subject: &S,
    laws: &[Law],
    made: impl FnOnce() -> Run<S>,
) -> Result<u64, (Law, String)> {
    let run = quietly(made).map_err(|panic| (Law::Total, panic))?;
    for law in laws {
        match quietly(|| check::check(subject, *law, &run)) {
            Ok(Ok(())) => {}
            Ok(Err(detail)) | Err(detail) => return Err((*law, detail)),
        }
    }
    Ok(run.writes.len() as u64)
}

/// Returns the result, or the message of the panic.
fn quietly<T>(act: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(act)).map_err(|panic| {
        let text = panic.downcast_ref::<&str>().map(ToString::to_string);
        let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
        format!("a panic: {}", text.unwrap_or_default())
    })
}
