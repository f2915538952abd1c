//! A queue under faults. Each pushed job is done once or given up, by the worker that holds it, and
//! the jobs of a group keep their order.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use meshwork_node::RequestError;
use meshwork_node::internals::queues::Turn;
use meshwork_node::queues::{Job, JobOutcome, JobQueue, JobWorker, NewJob, QueueError};
use meshwork_node::strong::{StrongError, Token};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use crate::machine::MachineClock;
use crate::queue::secs;
use crate::violation::Violation;
use crate::world::{World, random_stream};

/// The known state of all jobs, which the clients that push jobs share with the workers.
#[derive(Debug, Default)]
pub(super) struct JobBook(RefCell<KnownJobs>);

#[derive(Debug, Default)]
struct KnownJobs {
    is_pushing: bool,
    /// The pushed jobs by their payload, and whether each push was acknowledged.
    pushed: BTreeMap<u32, Pushed>,
    /// The jobs that were done.
    done: BTreeSet<u32>,
    /// The jobs that may have been done, because the answer was lost.
    perhaps: BTreeSet<u32>,
    given_up: BTreeSet<u32>,
    /// The greatest fencing token under which each job was begun.
    tokens: BTreeMap<u32, Token>,
    /// The jobs on which workers are working.
    held: BTreeMap<u32, Job>,
    /// The jobs of the group that were done, with the tokens under which they were begun.
    done_in_order: BTreeMap<u32, Token>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pushed {
    Surely,
    Perhaps,
}

const QUEUE: &str = "jobs";
const GROUP: &str = "in order";
/// The time in which all jobs must be done at the end.
const DONE_MAX: Duration = secs(300);

impl World {
    /// Starts a client that pushes jobs through changing machines, and workers on two machines.
    pub(super) fn work_on_jobs(&self, seed: u64, lasts: Duration) -> Rc<JobBook> {
        let book = Rc::new(JobBook::default());
        let until = self.now() + lasts;
        let (world, known, rng) = (self.clone(), Rc::clone(&book), random_stream(seed, 104));
        self.spawn(async move { world.push_jobs(&known, rng, until).await });
        for machine in 0..2 {
            let (world, known) = (self.clone(), Rc::clone(&book));
            let rng = random_stream(seed, 105 + machine as u64);
            self.spawn(async move {
                while world.now() < until {
                    world.work(&known, machine, rng.clone(), until).await;
                    world.sleep(secs(1)).await;
                }
            });
        }
        book
    }

    async fn push_jobs(&self, book: &JobBook, mut rng: ChaCha8Rng, until: Duration) {
        let mut number = 0_u32;
        book.0.borrow_mut().is_pushing = true;
        while self.now() < until {
            self.sleep(rng.random_range(secs(0)..secs(4))).await;
            let machine = rng.random_range(0..self.machines());
            let many = match rng.random_range(0..6) {
                0 => rng.random_range(2..12),
                _ => 1,
            };
            let numbers = number + 1..number + 1 + many;
            number += many;
            let jobs = numbers.clone().map(|number| {
                let job = NewJob::new(number.to_le_bytes());
                match number % 4 {
                    0 | 1 => job.within(GROUP),
                    2 => job.after(rng.random_range(secs(1)..secs(20))),
                    _ => job,
                }
            });
            let mut jobs: Vec<NewJob> = jobs.collect();
            let Some(queue) = self.jobs_of(machine) else {
                continue;
            };
            let pushed = match jobs.pop() {
                Some(job) if jobs.is_empty() => queue.push_at(job, self.true_ms()).await.map(drop),
                last => {
                    jobs.extend(last);
                    queue
                        .push_all_at(jobs.into_iter(), self.true_ms())
                        .await
                        .map(drop)
                }
            };
            let pushed = match pushed {
                Ok(()) => Pushed::Surely,
                Err(_) => Pushed::Perhaps,
            };
            let pushed = numbers.map(|number| (number, pushed));
            book.0.borrow_mut().pushed.extend(pushed);
        }
        book.0.borrow_mut().is_pushing = false;
    }

    /// The queue, as seen from a machine. It counts as long after a few jobs.
    fn jobs_of(&self, machine: usize) -> Option<JobQueue> {
        let queue = self.mesh(machine)?.queue(QUEUE).ok()?;
        Some(queue.soon_long())
    }

    /// Works on jobs for as long as the lease of the machine lasts.
    async fn work(&self, book: &JobBook, machine: usize, mut rng: ChaCha8Rng, until: Duration) {
        let Some(queue) = self.jobs_of(machine) else {
            return;
        };
        let Ok(mut worker) = queue.worker().await else {
            return;
        };
        let mut next = None;
        while self.now() < until {
            let turn = match next.take() {
                Some(job) => Ok(Turn::Work(Box::new(job))),
                None => worker.turn(self.shown_ms(machine)).await,
            };
            let Ok(turn) = turn else {
                return;
            };
            let Turn::Work(job) = turn else {
                self.sleep(secs(1)).await;
                continue;
            };
            let (name, token) = self.begin_job(book, *job);
            self.sleep(rng.random_range(secs(0)..secs(3))).await;
            let Some(job) = book.let_go(name, token) else {
                continue;
            };
            match rng.random_range(0..10) {
                // The worker forgets the job. Another worker receives it once this worker's lease
                // has ended.
                0 => return,
                1 => self.fail(book, job).await,
                _ => next = self.finish(book, job).await,
            }
        }
    }

    /// Checks that a worker may begin a job, and returns the number and the fencing token of the
    /// job.
    fn begin_job(&self, book: &JobBook, job: Job) -> (u32, Token) {
        let mut known = book.0.borrow_mut();
        let (name, token) = (name_of(&job), job.fencing_token());
        let before = known.tokens.insert(name, token);
        if before.is_some_and(|before| before >= token) {
            self.wrong_job(name, "is handed out under a token that is not greater");
        }
        if known.done.contains(&name) {
            self.wrong_job(name, "is handed out after it was done");
        }
        let before = known.held.insert(name, job);
        if before.is_some_and(|before| !before.is_lost()) {
            self.wrong_job(name, "is handed out while another worker has it");
        }
        (name, token)
    }

    /// Reports a job as done. Returns the next one, if the worker received it at once.
    async fn finish(&self, book: &JobBook, job: Job) -> Option<Job> {
        let (name, token) = (name_of(&job), job.fencing_token());
        let is_grouped = matches!(name % 4, 0 | 1);
        let done = job.done_for_next(self.true_ms()).await;
        let mut known = book.0.borrow_mut();
        match done {
            Ok(next) => {
                if !known.done.insert(name) {
                    self.wrong_job(name, "was done twice");
                }
                let surely = known.pushed.get(&name) == Some(&Pushed::Surely);
                if is_grouped && surely && !known.is_in_order(name, token) {
                    self.wrong_job(name, "was begun after one that follows it");
                }
                return next;
            }
            Err(error) if may_have_happened(&error) => drop(known.perhaps.insert(name)),
            Err(_) => {}
        }
        None
    }

    async fn fail(&self, book: &JobBook, job: Job) {
        let name = name_of(&job);
        let failed = job.failed_at("by chance", self.true_ms()).await;
        let mut known = book.0.borrow_mut();
        match failed {
            Ok(JobOutcome::GivenUp) => drop(known.given_up.insert(name)),
            Err(error) if may_have_happened(&error) => drop(known.perhaps.insert(name)),
            Ok(JobOutcome::TriedAgain(_)) | Err(_) => {}
        }
    }

    /// Does the remaining jobs, and checks that none is missing.
    pub(super) async fn reckon_jobs(&self, book: &JobBook) -> Result<(), Violation> {
        let until = self.now() + DONE_MAX;
        loop {
            // The last push may still be on its way.
            let is_pushing = book.0.borrow().is_pushing;
            let left = self.do_rest(book).await;
            if left == Some(0) && !is_pushing {
                break;
            }
            if self.now() > until {
                let what = format!("{left:?} jobs are left in the queue");
                return Err(Violation::WrongJob { job: 0, what });
            }
            self.sleep(secs(2)).await;
        }
        let known = book.0.borrow();
        for (job, pushed) in &known.pushed {
            let ended = known.done.contains(job)
                || known.perhaps.contains(job)
                || known.given_up.contains(job);
            if *pushed == Pushed::Surely && !ended {
                self.wrong_job(*job, "was lost");
            }
        }
        let invented = known
            .done
            .iter()
            .find(|job| !known.pushed.contains_key(job));
        if let Some(job) = invented {
            self.wrong_job(*job, "was never pushed");
        }
        self.found()
    }

    /// Works on the remaining jobs, and returns how many are left; `None` if that is unknown.
    async fn do_rest(&self, book: &JobBook) -> Option<u64> {
        let mut machines = 0..self.machines();
        let queue = machines.find_map(|machine| self.jobs_of(machine))?;
        let mut worker: JobWorker = queue.worker().await.ok()?;
        while let Ok(Turn::Work(job)) = worker.turn(self.true_ms()).await {
            let mut next = Some(*job);
            while let Some(job) = next.take() {
                let (name, token) = self.begin_job(book, job);
                if let Some(job) = book.let_go(name, token) {
                    next = self.finish(book, job).await;
                }
            }
        }
        let status = queue.status().await.ok()?;
        // The remains of packs must also be gone at the end.
        let behind = queue.clear(self.true_ms()).await.ok()?;
        let packs = queue.mark_strays().await.ok()? as u64;
        let mut known = book.0.borrow_mut();
        for failed in &status.failed {
            known.given_up.extend(number_in(&failed.payload));
        }
        let left = status.waiting + status.later + status.running.len() as u64;
        Some(left + behind as u64 + packs)
    }

    fn wrong_job(&self, job: u32, what: &str) {
        let what = what.to_owned();
        let wrong = Violation::WrongJob { job, what };
        self.inner.borrow_mut().violate(wrong);
    }

    /// The time that a worker assumes. A worker trusts a clock that is behind until the clock is
    /// corrected.
    fn shown_ms(&self, machine: usize) -> u64 {
        let inner = self.inner.borrow();
        let shown_ms = inner.machines[machine].clock.now_ms(inner.now);
        shown_ms.min(MachineClock::default().now_ms(inner.now))
    }

    pub(super) fn true_ms(&self) -> u64 {
        MachineClock::default().now_ms(self.inner.borrow().now)
    }
}

impl KnownJobs {
    /// Whether a job of the group was begun after the jobs before it, and before the jobs behind
    /// it. The answers may have arrived in another order.
    fn is_in_order(&mut self, job: u32, token: Token) -> bool {
        let before = self.done_in_order.range(..job).next_back();
        let behind = self.done_in_order.range(job + 1..).next();
        let is_in_order = before.is_none_or(|(_, before)| *before < token)
            && behind.is_none_or(|(_, behind)| *behind > token);
        self.done_in_order.insert(job, token);
        is_in_order
    }
}

impl JobBook {
    /// Returns a job that a worker holds; `None` if another worker received it meanwhile.
    fn let_go(&self, name: u32, token: Token) -> Option<Job> {
        let mut known = self.0.borrow_mut();
        let is_same = known.held.get(&name)?.fencing_token() == token;
        is_same.then(|| known.held.remove(&name))?
    }
}

fn may_have_happened(error: &QueueError) -> bool {
    matches!(
        error,
        QueueError::Request(RequestError::Stopped | RequestError::Refused(StrongError::Unknown))
    )
}

fn name_of(job: &Job) -> u32 {
    number_in(job.payload()).unwrap_or_default()
}

fn number_in(payload: &[u8]) -> Option<u32> {
    payload.try_into().ok().map(u32::from_le_bytes)
}
