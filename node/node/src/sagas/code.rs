//! Sagas with functions of a program as their steps.

use std::collections::BTreeMap;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use meshwork_base::wall_clock;
use serde::Serialize;
use serde_json::Value as Json;
use tokio::time::timeout;

use super::definition::{DraftStep, SagaDefinition, StepAction};
use super::handle::{NewSaga, SagaError, Sagas};
use super::plan::{StepEnd, StepWay};
use super::run::StepHands;
use super::status::SagaStatus;
use super::step::{StepFailure, StepRun, as_result};
use super::worker::{SagaChoice, SagaWorker, TTL};
use crate::mesh::Mesh;

/// Work in steps that can be undone.
///
/// Each step is an async function, with another one that undoes it. After a crash, any program that
/// [works](Self::work) on sagas of this name continues a saga.
///
/// Each step follows the previous one, unless [`after`](Self::after) states another order. A failed
/// step is retried with exponential backoff. If it fails for good, all finished steps are undone in
/// reverse order. A step may run twice if its runner crashed in between, so identify its effects by
/// its [key](StepRun::key).
///
/// ```no_run
/// # use meshwork_node as meshwork;
/// # async fn example(mesh: meshwork::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// use meshwork::sagas::{StepFailure, StepRun};
///
/// async fn pay(step: StepRun) -> Result<u64, StepFailure> {
///     let euros: u64 = step.input()?;
///     charge(euros, &step.key()).await
/// }
/// async fn refund(step: StepRun) -> Result<(), StepFailure> {
///     // `None` if it is unknown whether the payment was made.
///     let payment: Option<u64> = step.result("pay")?;
///     give_back(payment, &step.key()).await
/// }
/// async fn ship(_: StepRun) -> Result<(), StepFailure> {
///     Err(StepFailure::refused("out of stock"))
/// }
///
/// let order = mesh.saga("order").step("pay", pay, refund).pivot("ship", ship);
/// let end = order.run(&30).await?;
/// println!("{:?}: {:?}", end.state, end.undone_because);
/// # async fn charge(_: u64, _: &str) -> Result<u64, StepFailure> { Ok(7) }
/// # async fn give_back(_: Option<u64>, _: &str) -> Result<(), StepFailure> { Ok(()) }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Saga {
    sagas: Sagas,
    name: String,
    within: Option<Duration>,
    ttl: Duration,
    pub(super) steps: Vec<DraftStep>,
    pub(super) functions: StepFunctions,
}

type StepFunction = Arc<dyn Fn(StepRun) -> BoxFuture<'static, StepEnd> + Send + Sync>;

/// The functions of the steps, by name and direction.
#[derive(Clone, Default)]
pub(super) struct StepFunctions(BTreeMap<(String, StepWay), StepFunction>);

impl Mesh {
    /// Defines a saga with functions of this program as its steps.
    ///
    /// Errors in the definition are reported when the saga is run.
    #[must_use]
    pub fn saga(&self, name: &str) -> Saga {
        Saga {
            sagas: self.sagas(),
            name: name.to_owned(),
            within: None,
            ttl: TTL,
            steps: Vec::new(),
            functions: StepFunctions::default(),
        }
    }
}

impl Saga {
    /// Adds a step and the function that undoes it.
    ///
    /// The latter is also called if it is unknown whether the step was done.
    #[must_use]
    pub fn step<A, R, U, S>(
        mut self,
        name: &str,
        action: impl Fn(StepRun) -> A + Send + Sync + 'static,
        undo: impl Fn(StepRun) -> U + Send + Sync + 'static,
    ) -> Self
    where
        A: Future<Output = Result<R, StepFailure>> + Send + 'static,
        U: Future<Output = Result<S, StepFailure>> + Send + 'static,
        R: Serialize,
        S: Serialize,
    {
        self = self.check(name, action);
        if let Some(step) = self.steps.last_mut() {
            step.undo = Some(StepAction::Code);
        }
        self.functions.add(name, StepWay::Undo, undo);
        self
    }

    /// Adds a step that leaves nothing to undo.
    #[must_use]
    pub fn check<A, R>(
        mut self,
        name: &str,
        action: impl Fn(StepRun) -> A + Send + Sync + 'static,
    ) -> Self
    where
        A: Future<Output = Result<R, StepFailure>> + Send + 'static,
        R: Serialize,
    {
        self.steps.push(DraftStep::new(name, StepAction::Code));
        self.functions.add(name, StepWay::Do, action);
        self
    }

    /// Adds a pivot: once this step may have been done, the saga no longer undoes anything by
    /// itself.
    ///
    /// If a later step fails for good, the saga waits for a person.
    #[must_use]
    pub fn pivot<A, R>(
        mut self,
        name: &str,
        action: impl Fn(StepRun) -> A + Send + Sync + 'static,
    ) -> Self
    where
        A: Future<Output = Result<R, StepFailure>> + Send + 'static,
        R: Serialize,
    {
        self = self.check(name, action);
        self.of_last(|step| step.pivot = true)
    }

    /// Adds a question to a person.
    ///
    /// The saga waits until it is [resumed](Sagas::resume) or [undone](Sagas::undo).
    #[must_use]
    pub fn ask(mut self, name: &str, question: &str) -> Self {
        let question = StepAction::Ask(question.to_owned());
        self.steps.push(DraftStep::new(name, question));
        self
    }

    /// Places the last added step after these steps instead of after the previous one.
    ///
    /// Steps that follow the same steps run at the same time.
    #[must_use]
    pub fn after(self, steps: &[&str]) -> Self {
        let after = steps.iter().map(|step| (*step).to_owned()).collect();
        self.of_last(|step| step.after = Some(after))
    }

    /// Sets the maximum number of attempts to do the last added step, and to undo it.
    ///
    /// The default is 10.
    #[must_use]
    pub fn attempts(self, attempts: u32) -> Self {
        self.of_last(|step| step.attempts_max = attempts)
    }

    /// Sets the timeout of an attempt at the last added step.
    ///
    /// The default is one minute.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        self.of_last(|step| step.timeout = timeout)
    }

    /// Sets the time limit of the saga.
    ///
    /// A saga that is not done by then is undone, unless a pivot has begun.
    #[must_use]
    pub const fn within(mut self, time: Duration) -> Self {
        self.within = Some(time);
        self
    }

    /// Sets the time after which other runners continue the saga if its node fails: 1 s to 24 h, 15
    /// s by default.
    #[must_use]
    pub const fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Starts a saga and runs it.
    ///
    /// Returns when the saga has ended, even if it waits for a person or another runner continues
    /// it.
    ///
    /// If the future is dropped, programs that [work](Self::work) continue the saga.
    ///
    /// # Errors
    /// [`SagaError`].
    pub async fn run(&self, input: &impl Serialize) -> Result<SagaStatus, SagaError> {
        self.begin(None, input).await
    }

    /// Runs a saga under a name, such as the number of an order.
    ///
    /// With the same name, the saga starts only once, however often this is called.
    ///
    /// # Errors
    /// [`SagaError`].
    pub async fn run_as(&self, run: &str, input: &impl Serialize) -> Result<SagaStatus, SagaError> {
        self.begin(Some(run), input).await
    }

    /// Continues sagas of this name that were started or left by other programs, until the node
    /// stops.
    ///
    /// If the future is dropped, other runners continue these sagas.
    ///
    /// # Errors
    /// [`SagaError`].
    pub async fn work(&self) -> Result<(), SagaError> {
        let lane = self.definition()?.name().to_owned();
        let works = self
            .sagas
            .keep_working(self.ttl, &lane, &SagaChoice::All, &self.functions);
        works.await
    }

    async fn begin(
        &self,
        run: Option<&str>,
        input: &impl Serialize,
    ) -> Result<SagaStatus, SagaError> {
        let input = serde_json::to_value(input).map_err(|error| SagaError::Input {
            reason: error.to_string(),
        })?;
        let new = NewSaga::new(self.definition()?, &input, run)?;
        let lease = self.sagas.strong.mesh.lease(self.ttl).await?;
        let begun = self
            .sagas
            .begin_with(&new, Some(&lease), wall_clock::now_ms());
        let id = begun.await?;
        let (lane, choice) = (id.saga(), SagaChoice::One(id.clone()));
        let works = async {
            // The saga already belongs to this lease, so this runner continues it at once.
            let mut first = SagaWorker::with(&self.sagas, lane, &choice, lease);
            let ended = first.work(&self.functions).await;
            if !ended.is_lost() {
                return Err(ended);
            }
            let works = self
                .sagas
                .keep_working(self.ttl, lane, &choice, &self.functions);
            works.await
        };
        tokio::select! {
            status = self.sagas.ended(&id) => status,
            ended = works => match ended {
                Ok(()) => Err(SagaError::Request(crate::RequestError::Stopped)),
                Err(error) => Err(error),
            },
        }
    }

    fn definition(&self) -> Result<SagaDefinition, SagaError> {
        let steps = self.steps.clone();
        Ok(SagaDefinition::build(&self.name, self.within, steps)?)
    }

    fn of_last(mut self, change: impl FnOnce(&mut DraftStep)) -> Self {
        if let Some(step) = self.steps.last_mut() {
            change(step);
        }
        self
    }
}

impl StepFunctions {
    pub(super) fn add<A, R>(
        &mut self,
        name: &str,
        way: StepWay,
        function: impl Fn(StepRun) -> A + Send + Sync + 'static,
    ) where
        A: Future<Output = Result<R, StepFailure>> + Send + 'static,
        R: Serialize,
    {
        let function: StepFunction = Arc::new(move |run| {
            let ends = function(run);
            async move {
                match ends.await {
                    Ok(result) => StepEnd::Done(kept(&result)),
                    Err(failure) => failure.end(),
                }
            }
            .boxed()
        });
        self.0.insert((name.to_owned(), way), function);
    }
}

impl StepHands for StepFunctions {
    fn can(&self, step: &str, way: StepWay, action: &StepAction) -> bool {
        *action == StepAction::Code && self.0.contains_key(&(step.to_owned(), way))
    }

    fn carry_out(&self, run: StepRun) -> BoxFuture<'static, StepEnd> {
        let name = (run.step().to_owned(), run.way());
        let Some(function) = self.0.get(&name).cloned() else {
            return async { StepEnd::NotDone("this program has no function for the step".into()) }
                .boxed();
        };
        let patience = run.definition().timeout();
        async move {
            let ends = AssertUnwindSafe(async move { function(run).await }).catch_unwind();
            match timeout(patience, ends).await {
                Ok(Ok(end)) => end,
                Ok(Err(_panic)) => StepEnd::Unclear("the function of the step panicked".into()),
                Err(_late) => StepEnd::late(patience),
            }
        }
        .boxed()
    }
}

impl fmt::Debug for StepFunctions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

fn kept(result: &impl Serialize) -> String {
    match serde_json::to_vec(result) {
        Ok(result) => as_result(&result),
        Err(error) => Json::String(format!("(not valid JSON: {error})")).to_string(),
    }
}
