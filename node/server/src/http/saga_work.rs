//! Streams of saga commands, for the clients that can run them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::response::Response;
use futures::FutureExt;
use futures::future::BoxFuture;
use meshwork_base::locked::Locked;
use meshwork_node::internals::sagas::{
    SagaChoice, ServiceCaller, StepAction, StepEnd, StepHands, StepWay, TTL, as_result, lane_of,
};
use meshwork_node::sagas::{SagaError, StepRun};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::events::{Events, KEEP_ALIVE, LINGER, event, hold_place, stream};
use super::sagas::{id, read};
use super::{Door, DoorFailure, Json, JsonResult, Parsed, Path};
use crate::answers::sagas::StepEvent;
use crate::answers::{Done, milliseconds};

/// The steps that clients of this API server are carrying out.
#[derive(Debug, Default)]
pub(super) struct StepsAtWork(Locked<BTreeMap<StepName, oneshot::Sender<StepEnd>>>);

/// The saga, the step, the number of the attempt, and its fencing token.
type StepName = (String, String, u32, u64);

/// The commands that a client can run.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct SagaWork {
    /// The definitions that the client has, in the form of `POST /v1/sagas/{saga}`. The client
    /// receives only commands that are in one of them.
    #[cfg_attr(test, schemars(with = "Vec<serde_json::Map<String, Value>>"))]
    definitions: Vec<Value>,
    /// Receive commands of this run only.
    run: Option<String>,
}

/// The result of an attempt, as the client reports it.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct StepVerdict {
    /// The `step` of the event `step`.
    step: String,
    /// The `attempt` of that event.
    attempt: u32,
    /// The `token` of that event.
    token: u64,
    /// The result.
    end: VerdictEnd,
    /// The output of the command, or the reason for its failure.
    #[serde(default)]
    said: String,
}

/// The result of a command.
#[derive(Clone, Copy, Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
enum VerdictEnd {
    /// The command has succeeded.
    Done,
    /// Nothing was done, and a retry is useless.
    Refused,
    /// Nothing was done.
    NotDone,
    /// The step may have been done.
    Unclear,
}

/// Carries out steps through a client: the commands that it can run, and the stream to it.
struct CommandHands {
    door: Door,
    commands: BTreeSet<(String, StepWay, Vec<String>)>,
    events: Events,
    caller: ServiceCaller,
}

/// A step that a client is carrying out. It is registered until this value is dropped.
struct StepAtWork {
    door: Door,
    name: StepName,
}

/// How long to wait for the report after a timeout. A client itself ends a command that takes too
/// long, and then reports this.
const SAYS_SO: Duration = Duration::from_secs(10);

pub(super) async fn work(
    door: Door,
    Path(saga): Path<String>,
    Parsed(asked): Parsed<SagaWork>,
) -> Result<Response, DoorFailure> {
    let definitions = asked.definitions.into_iter();
    let definitions: Result<Vec<_>, _> = definitions.map(|it| read(&saga, it)).collect();
    let definitions = definitions?;
    let Some(first) = definitions.first() else {
        let message = "`definitions` is empty: send the definitions that this worker can run";
        return Err(DoorFailure::bad("bad_saga", message));
    };
    let lane = lane_of(first);
    let choice = match asked.run {
        Some(run) => SagaChoice::One(id(&saga, &run)?),
        None => SagaChoice::Named(saga),
    };
    let place = hold_place(&door)?;
    let steps_of = definitions.iter().flat_map(|it| it.steps());
    let commands = steps_of.flat_map(|step| {
        let ways = [StepWay::Do, StepWay::Undo];
        ways.into_iter().filter_map(|way| match step.action(way)? {
            StepAction::Run(command) => Some((step.name.clone(), way, command.clone())),
            StepAction::Call(_)
            | StepAction::Code
            | StepAction::Ask(_)
            | StepAction::Decide(_)
            | StepAction::Write(_) => None,
        })
    });
    let commands = commands.collect();
    Ok(stream(KEEP_ALIVE / 4, |events| async move {
        let _place = place;
        let hands = CommandHands {
            door: door.clone(),
            commands,
            events: events.clone(),
            caller: door.calls.caller().clone(),
        };
        let sagas = door.mesh.sagas();
        let works = sagas.work_once(TTL, &lane, &choice, &hands);
        let mut works = std::pin::pin!(works);
        match door.stop.run_until_cancelled(works.as_mut()).await {
            Some(error) if !error.is_lost() => events.fail(error).await,
            ended => {
                events.send(event("lost", &Done {})).await;
                if ended.is_none() {
                    tokio::time::sleep(LINGER).await;
                }
            }
        }
    }))
}

/// Applies the result that a client reports for a step.
pub(super) async fn settle(
    door: Door,
    Path((saga, run)): Path<(String, String)>,
    Parsed(verdict): Parsed<StepVerdict>,
) -> JsonResult<Done> {
    let saga = id(&saga, &run)?.to_string();
    let name = (saga, verdict.step, verdict.attempt, verdict.token);
    let waits = door.steps.0.lock().remove(&name).ok_or(SagaError::Lost)?;
    let end = match verdict.end {
        VerdictEnd::Done => StepEnd::Done(as_result(verdict.said.as_bytes())),
        VerdictEnd::Refused => StepEnd::Refused(verdict.said),
        VerdictEnd::NotDone => StepEnd::NotDone(verdict.said),
        VerdictEnd::Unclear => StepEnd::Unclear(verdict.said),
    };
    waits.send(end).map_err(|_lost| SagaError::Lost)?;
    Ok(Json(Done {}))
}

impl StepHands for CommandHands {
    fn can(&self, step: &str, way: StepWay, action: &StepAction) -> bool {
        match action {
            StepAction::Run(command) => {
                let known = (step.to_owned(), way, command.clone());
                self.commands.contains(&known)
            }
            StepAction::Call(_) | StepAction::Decide(_) | StepAction::Write(_) => true,
            StepAction::Code | StepAction::Ask(_) => false,
        }
    }

    fn carry_out(&self, run: StepRun) -> BoxFuture<'static, StepEnd> {
        let Some(StepAction::Run(command)) = run.action() else {
            return self.caller.carry_out(run);
        };
        let patience = run.definition().timeout();
        let told = StepEvent {
            saga: run.saga().clone(),
            step: run.step().to_owned(),
            undo: run.way() == StepWay::Undo,
            attempt: run.attempt(),
            token: run.fencing_token().0,
            key: run.key(),
            timeout_ms: milliseconds(patience),
            run: command.clone(),
            input: run.told(),
        };
        let name = (
            run.saga().to_string(),
            run.step().to_owned(),
            run.attempt(),
            run.fencing_token().0,
        );
        let (door, events) = (self.door.clone(), self.events.clone());
        async move {
            let (ended, ends) = oneshot::channel();
            door.steps.0.lock().insert(name.clone(), ended);
            let _at_work = StepAtWork { door, name };
            events.send(event("step", &told)).await;
            match timeout(patience + SAYS_SO, ends).await {
                Ok(Ok(end)) => end,
                Ok(Err(_)) | Err(_) => StepEnd::late(patience),
            }
        }
        .boxed()
    }
}

impl Drop for StepAtWork {
    fn drop(&mut self) {
        self.door.steps.0.lock().remove(&self.name);
    }
}
