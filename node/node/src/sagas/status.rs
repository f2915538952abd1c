//! The status of sagas, for users and programs.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::plan::{SagaProgress, StepStage};
use super::records::{BegunSaga, EndedSaga, OpenSaga, SagaHolder, SagaId};
use crate::strong::Revision;

/// The status of a saga.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct SagaStatus {
    /// The saga.
    pub saga: SagaId,
    /// Its state.
    pub state: SagaState,
    /// The reason why it is being undone, or was undone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undone_because: Option<String>,
    /// The event or the program for which it waits, if no runner holds it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<String>,
    /// The node that runs it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// The start time, in milliseconds since 1970.
    pub begun_ms: u64,
    /// The input.
    pub input: Json,
    /// The steps. Each one is listed after all steps that it follows.
    pub steps: Vec<StepStatus>,
    /// A number that grows with every change of this status, except a change of the runner. A request
    /// with `after` waits for a later one.
    pub revision: u64,
}

/// The state of a saga.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum SagaState {
    /// A runner is working on it.
    Running,
    /// It waits for a time, for a person, or for a runner.
    Waiting,
    /// All steps are done.
    Done,
    /// All finished steps were undone as far as possible.
    Undone,
}

/// The status of a step.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct StepStatus {
    /// The name of the step.
    pub step: String,
    /// Its state.
    pub state: StepState,
    /// The number of attempts, in both directions.
    pub attempts: u32,
    /// Its result.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<Json>,
    /// The reason why the last attempt failed.
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub problem: String,
    /// The time of the next attempt, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub again_ms: Option<u64>,
    /// The time of its last change, in milliseconds since 1970.
    pub changed_ms: u64,
}

/// The state of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum StepState {
    /// It has not begun.
    Ahead,
    /// An attempt is in progress.
    Running,
    /// The last attempt failed, and another one follows.
    Retrying,
    /// It is done.
    Done,
    /// It has failed for good.
    Failed,
    /// It is being undone.
    Undoing,
    /// It could not be undone.
    Stuck,
    /// It was undone.
    Undone,
}

/// The summary of a saga that has not ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct OpenRun {
    /// The saga.
    pub saga: SagaId,
    /// Its state.
    pub state: SagaState,
    /// The event or the program for which it waits, if no runner holds it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<String>,
    /// The reason why it is being undone, if it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undone_because: Option<String>,
    /// The start time, in milliseconds since 1970.
    pub begun_ms: u64,
}

/// The summary of a saga that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct EndedRun {
    /// The saga.
    pub saga: SagaId,
    /// Its state.
    pub state: SagaState,
    /// The reason why it was undone, if it was.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undone_because: Option<String>,
    /// The start time, in milliseconds since 1970.
    pub begun_ms: u64,
    /// The end time, in milliseconds since 1970.
    pub ended_ms: u64,
}

impl fmt::Display for SagaState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl fmt::Display for StepState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl SagaStatus {
    /// Whether the saga has ended.
    #[must_use]
    pub const fn has_ended(&self) -> bool {
        match self.state {
            SagaState::Done | SagaState::Undone => true,
            SagaState::Running | SagaState::Waiting => false,
        }
    }

    /// Returns the result of a step.
    #[must_use]
    pub fn result(&self, step: &str) -> Option<&Json> {
        let step = self.steps.iter().find(|known| known.step == step)?;
        step.result.as_ref()
    }

    /// Creates the status of a saga that has not ended.
    pub(super) fn open(
        saga: SagaId,
        begun: &BegunSaga,
        open: &OpenSaga,
        revision: Revision,
        holder: Option<SagaHolder>,
    ) -> Self {
        let waits_for = holder.is_none().then(|| open.waits_for());
        let state = match holder {
            Some(_) => SagaState::Running,
            None => SagaState::Waiting,
        };
        let by = holder.map(|holder| holder.who);
        Self {
            waits_for,
            by,
            ..Self::new(saga, state, begun, &open.progress, revision)
        }
    }

    /// Creates the status of a saga that has ended.
    pub(super) fn ended(
        saga: SagaId,
        begun: &BegunSaga,
        progress: &SagaProgress,
        revision: Revision,
    ) -> Self {
        let state = state_of(progress.turned.as_ref());
        Self::new(saga, state, begun, progress, revision)
    }

    fn new(
        saga: SagaId,
        state: SagaState,
        begun: &BegunSaga,
        progress: &SagaProgress,
        revision: Revision,
    ) -> Self {
        let steps = begun.definition.steps().iter().zip(&progress.steps);
        let steps = steps.map(|(step, progress)| StepStatus {
            step: step.name.clone(),
            state: StepState::of(progress.stage),
            attempts: progress.tries,
            result: progress
                .result
                .as_deref()
                .and_then(|result| serde_json::from_str(result).ok()),
            problem: progress.problem.clone(),
            again_ms: Some(progress.due_ms).filter(|due_ms| {
                let is_again = matches!(progress.stage, StepStage::Again | StepStage::UndoAgain);
                is_again && *due_ms > 0
            }),
            changed_ms: progress.changed_ms,
        });
        Self {
            saga,
            state,
            undone_because: progress.turned.clone(),
            waits_for: None,
            by: None,
            begun_ms: progress.begun_ms,
            input: serde_json::from_str(&begun.input).unwrap_or_default(),
            steps: steps.collect(),
            revision: revision.0,
        }
    }
}

impl StepState {
    const fn of(stage: StepStage) -> Self {
        match stage {
            StepStage::Ahead => Self::Ahead,
            StepStage::Begun => Self::Running,
            StepStage::Again => Self::Retrying,
            StepStage::Done => Self::Done,
            StepStage::Failed => Self::Failed,
            StepStage::UndoBegun | StepStage::UndoAgain => Self::Undoing,
            StepStage::UndoFailed => Self::Stuck,
            StepStage::Undone => Self::Undone,
        }
    }
}

impl EndedRun {
    pub(super) fn new(saga: SagaId, ended: EndedSaga) -> Self {
        Self {
            saga,
            state: state_of(ended.turned.as_ref()),
            undone_because: ended.turned,
            begun_ms: ended.begun_ms,
            ended_ms: ended.ended_ms,
        }
    }
}

const fn state_of(turned: Option<&String>) -> SagaState {
    match turned {
        None => SagaState::Done,
        Some(_) => SagaState::Undone,
    }
}
