//! Sagas and their steps.

use meshwork_node::sagas::{Decision, EndedRun, OpenRun, SagaId};
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

/// The sagas of one definition or of all.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SagaList {
    /// Sagas that have not ended.
    pub open: Vec<OpenRun>,
    /// The latest sagas that have ended.
    pub ended: Vec<EndedRun>,
}

/// The answer after a saga was started.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SagaBegun {
    /// The name and the id, such as `order/7`.
    pub saga: SagaId,
}

/// The event `step` in the stream of a worker: a command to run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StepEvent {
    /// The saga.
    pub saga: SagaId,
    /// The name of the step.
    pub step: String,
    /// Whether to undo the step.
    pub undo: bool,
    /// The number of this attempt, from 1.
    pub attempt: u32,
    /// The fencing token.
    pub token: u64,
    /// The idempotency key, which is the same at each attempt.
    pub key: String,
    /// How long the command may run.
    pub timeout_ms: u64,
    /// The command and its arguments.
    pub run: Vec<String>,
    /// The standard input of the command.
    pub input: Json,
}

/// The decision about a transaction with services.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DecisionAnswer {
    /// The decision.
    pub decision: Decision,
}

/// The state of a transaction with services or ordinary keys, when it ended or when the time limit
/// of the request was reached. The mesh continues it without the client.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TransactionProgress {
    /// Its name among the sagas.
    pub transaction: SagaId,
    /// The decision.
    pub decision: Decision,
    /// Whether the transaction was committed; null until the decision.
    pub succeeded: Option<bool>,
    /// Why the transaction was aborted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub because: Option<String>,
    /// The service or the event for which it waits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<String>,
}
