//! Sagas under faults. Each saga that was begun ends complete, or is undone in reverse order, and
//! has one runner at a time.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use meshwork_membership::NodeId;
use meshwork_node::Mesh;
use meshwork_node::internals::sagas::{
    HeldSaga, NewSaga, SagaChoice, SagaTurn, SagaWorker, StepAction, StepEnd, StepHands, StepWay,
    lane_of,
};
use meshwork_node::sagas::{SagaDefinition, SagaError, SagaId, SagaState, StepRun};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use serde_json::json;

use crate::queue::secs;
use crate::violation::Violation;
use crate::world::{World, random_stream};

/// The known state of all sagas, with the effects of the services that their steps call.
#[derive(Debug, Default)]
pub(super) struct SagaBook(RefCell<KnownSagas>);

#[derive(Debug, Default)]
struct KnownSagas {
    /// The sagas with an acknowledged beginning.
    begun: BTreeSet<SagaId>,
    services: BTreeMap<SagaId, Services>,
    /// The attempts in progress, and the nodes that run them.
    under_way: Vec<(NodeId, StepRun)>,
}

/// The steps that are done for one saga, and the greatest fencing token that came with them.
#[derive(Debug, Default)]
struct Services {
    done: BTreeSet<String>,
    token: u64,
}

/// Carries out no step, because the simulation calls its services itself.
pub(super) struct SimHands;

const STEPS: [(&str, &[&str]); 4] = [
    ("pay", &[]),
    ("pack", &["pay"]),
    ("bill", &["pay"]),
    ("ship", &["pack", "bill"]),
];
const TTL: Duration = secs(15);
/// The time in which all sagas must end after the faults.
const OVER_MAX: Duration = secs(600);

impl StepHands for SimHands {
    fn can(&self, _: &str, _: StepWay, _: &StepAction) -> bool {
        true
    }

    fn carry_out(&self, _: StepRun) -> BoxFuture<'static, StepEnd> {
        async { StepEnd::NotDone("the simulation calls its services itself".into()) }.boxed()
    }
}

fn definition() -> SagaDefinition {
    let steps = STEPS.map(|(name, after)| {
        json!({ "name": name, "do": "http://shop", "undo": "http://shop", "after": after, "attempts": 4 })
    });
    let definition = json!({ "name": "order", "within": "40s", "steps": steps });
    SagaDefinition::from_json(definition).expect("it is one")
}

impl World {
    /// Starts a client that begins sagas through changing machines, and runners on two machines.
    pub(super) fn run_sagas(&self, seed: u64, lasts: Duration) -> Rc<SagaBook> {
        let book = Rc::new(SagaBook::default());
        let until = self.now() + lasts;
        let (world, known, rng) = (self.clone(), Rc::clone(&book), random_stream(seed, 107));
        self.spawn(async move { world.begin_sagas(&known, rng, until).await });
        for machine in 0..2 {
            let (world, known) = (self.clone(), Rc::clone(&book));
            let mut rng = random_stream(seed, 108 + machine as u64);
            self.spawn(async move {
                while world.now() < until {
                    if let Some(mesh) = world.mesh(machine) {
                        world.go_on(&known, &mesh, &mut rng, until).await;
                    }
                    world.sleep(secs(1)).await;
                }
            });
        }
        book
    }

    async fn begin_sagas(&self, book: &SagaBook, mut rng: ChaCha8Rng, until: Duration) {
        for number in 0_u32.. {
            self.sleep(rng.random_range(secs(0)..secs(8))).await;
            if self.now() >= until {
                return;
            }
            let machine = rng.random_range(0..self.machines());
            let run = number.to_string();
            let new = NewSaga::new(definition(), &json!(number), Some(&run));
            let Some((mesh, new)) = self.mesh(machine).zip(new.ok()) else {
                continue;
            };
            let sagas = mesh.sagas();
            let begun = sagas.begin_with(&new, None, self.true_ms()).await;
            book.0.borrow_mut().begun.extend(begun);
        }
    }

    async fn go_on(&self, book: &SagaBook, mesh: &Mesh, rng: &mut ChaCha8Rng, until: Duration) {
        let carry = async |held| self.carry_out(book, mesh.id(), held, rng).await;
        self.work_on(mesh, &definition(), until, carry).await;
    }

    /// Runs one saga of a kind after the other, for as long as the lease of the machine lasts.
    pub(super) async fn work_on(
        &self,
        mesh: &Mesh,
        kind: &SagaDefinition,
        until: Duration,
        mut carry: impl AsyncFnMut(HeldSaga),
    ) {
        let worker = SagaWorker::start(&mesh.sagas(), lane_of(kind), SagaChoice::All, TTL).await;
        let Ok(mut worker) = worker else {
            return;
        };
        while self.now() < until {
            match worker.turn(self.true_ms(), &SimHands).await {
                Ok(SagaTurn::Run(held, running)) => {
                    carry(*held).await;
                    worker.let_go(&running);
                }
                Ok(SagaTurn::Nothing(_)) => self.sleep(secs(1)).await,
                Err(_) => return,
            }
        }
    }

    /// Carries out the steps of one saga until it is over, waits, or is lost to another runner.
    async fn carry_out(
        &self,
        book: &SagaBook,
        on: NodeId,
        mut held: HeldSaga,
        rng: &mut ChaCha8Rng,
    ) {
        let mut under_way: Vec<StepRun> = Vec::new();
        loop {
            match held.advance(self.true_ms(), &|_, _| true).await {
                Ok(orders) if orders.is_over => break,
                Ok(orders) => {
                    for run in orders.steps {
                        self.begin_step(book, on, &run);
                        under_way.push(run);
                    }
                }
                Err(error) if error.is_lost() => break,
                Err(_) => self.sleep(secs(1)).await,
            }
            self.sleep(rng.random_range(secs(0)..secs(3))).await;
            if !under_way.is_empty() {
                let run = under_way.swap_remove(rng.random_range(0..under_way.len()));
                let end = self.ask_service(book, &run, rng.random_range(0..20));
                book.0.borrow_mut().end(&run);
                held.note(&run, end);
            }
            // The runner forgets the saga, and another one continues it.
            if rng.random_range(0..40) == 0 {
                break;
            }
        }
        under_way
            .iter()
            .for_each(|run| book.0.borrow_mut().end(run));
    }

    /// Checks that no other runner works on the saga without knowing that it has lost it. A frozen
    /// process does nothing, and learns of the loss before it continues.
    fn begin_step(&self, book: &SagaBook, on: NodeId, run: &StepRun) {
        let mut known = book.0.borrow_mut();
        let is_other = |(on, other): &(NodeId, StepRun)| {
            let is_same = other.fencing_token() == run.fencing_token();
            other.saga() == run.saga() && !is_same && !other.is_lost() && !self.is_frozen(on)
        };
        if known.under_way.iter().any(is_other) {
            self.wrong_saga(run.saga(), "is gone on with under two valid tokens");
        }
        known.under_way.push((on, run.clone()));
    }

    fn is_frozen(&self, node: &NodeId) -> bool {
        let inner = self.inner.borrow();
        let mut machines = inner.machines.iter();
        machines.any(|machine| machine.id == *node && machine.is_frozen())
    }

    /// The answer of a simulated service, which may have done the step or not. It refuses a fencing
    /// token that is lower than one that it has seen.
    fn ask_service(&self, book: &SagaBook, run: &StepRun, chance: u32) -> StepEnd {
        let mut known = book.0.borrow_mut();
        let services = known.services.entry(run.saga().clone()).or_default();
        let token = run.fencing_token().0;
        if token < services.token {
            return StepEnd::Refused("this token is no more valid".into());
        }
        services.token = token;
        let unclear = || StepEnd::Unclear("by chance".into());
        match (chance, run.way()) {
            (0, _) => return unclear(),
            (1, _) => return StepEnd::NotDone("by chance".into()),
            (2 | 3, StepWay::Do) => return StepEnd::Refused("by chance".into()),
            _ => {}
        }
        let name = run.step();
        let is_done = |step: &&str| services.done.contains(*step);
        match run.way() {
            StepWay::Do => {
                let mut before = after(name).iter();
                if !before.all(is_done) {
                    self.wrong_saga(run.saga(), &format!("does {name} before its dependencies"));
                }
                services.done.insert(name.to_owned());
            }
            StepWay::Undo => {
                let mut followers = STEPS.iter().filter(|(_, after)| after.contains(&name));
                if followers.any(|(follower, _)| is_done(follower)) {
                    self.wrong_saga(run.saga(), &format!("undoes {name} before its dependents"));
                }
                services.done.remove(name);
            }
        }
        match chance {
            4 => unclear(),
            _ => StepEnd::Done("null".into()),
        }
    }

    /// Continues the remaining sagas, and checks that each of them is complete or undone.
    pub(super) async fn reckon_sagas(&self, book: &SagaBook) -> Result<(), Violation> {
        let until = self.now() + OVER_MAX;
        let mut rng = random_stream(7, 0);
        while !self.end_sagas(book, &mut rng).await.unwrap_or_default() {
            if self.now() > until {
                let (saga, what) = ("(several)".into(), "do not end".into());
                return Err(Violation::WrongSaga { saga, what });
            }
            self.sleep(secs(2)).await;
        }
        self.found()
    }

    /// Returns whether all sagas are over, and checks their effects.
    async fn end_sagas(&self, book: &SagaBook, rng: &mut ChaCha8Rng) -> Result<bool, SagaError> {
        let mut machines = 0..self.machines();
        let Some(mesh) = machines.find_map(|machine| self.mesh(machine)) else {
            return Ok(false);
        };
        self.go_on(book, &mesh, rng, self.now() + secs(5)).await;
        let sagas = mesh.sagas();
        let (open, ended) = sagas.list(None).await?;
        for run in &open {
            // If a step could not be undone, the saga waits for an operator.
            let waits_for = run.waits_for.as_deref().unwrap_or_default();
            if waits_for.contains("a person") {
                sagas.resume_at(&run.saga, self.true_ms()).await?;
            }
        }
        if !open.is_empty() {
            return Ok(false);
        }
        let ended: BTreeMap<_, _> = ended.iter().map(|run| (&run.saga, run.state)).collect();
        let known = book.0.borrow();
        for saga in &known.begun {
            let services = known.services.get(saga);
            let done = services.map_or(0, |services| services.done.len());
            match (ended.get(saga), done) {
                (Some(SagaState::Done), 4) | (Some(SagaState::Undone), 0) => {}
                (None, _) => self.wrong_saga(saga, "was lost"),
                (Some(state), done) => {
                    let what = format!("is {state:?}, and {done} of its steps are done");
                    self.wrong_saga(saga, &what);
                }
            }
        }
        Ok(true)
    }

    pub(super) fn wrong_saga(&self, saga: &SagaId, what: &str) {
        let (saga, what) = (saga.to_string(), what.to_owned());
        let wrong = Violation::WrongSaga { saga, what };
        self.inner.borrow_mut().violate(wrong);
    }
}

impl KnownSagas {
    fn end(&mut self, run: &StepRun) {
        let name = |run: &StepRun| (run.key(), run.attempt(), run.fencing_token());
        self.under_way.retain(|(_, other)| name(other) != name(run));
    }
}

/// The steps that a step follows.
fn after(name: &str) -> &'static [&'static str] {
    let step = STEPS.iter().find(|(step, _)| *step == name);
    step.map_or(&[], |(_, after)| after)
}
