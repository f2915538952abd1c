//! Sagas: work in steps that can be undone. After a crash, any suitable node continues a saga.
//!
//! The progress of each saga is written to the strong group before its next step begins. A runner
//! holds the saga under a lease, and each of its changes is conditional on still holding it. The
//! revision at which the runner took the saga is the fencing token of its steps.
//!
//! `definition` describes the steps, and `plan` computes the next ones without any I/O. `worker`
//! takes sagas, `held` is a saga that was taken, and `run` performs its steps. A step is a function
//! (`code`) or a request (`call`). The program `meshwork` runs commands, and uses the HTTP API for
//! this.

mod call;
mod changes;
mod code;
mod definition;
mod handle;
mod held;
mod plan;
mod records;
mod run;
mod served;
mod services;
mod status;
mod step;
mod two_phase;
mod worker;
mod writers;

pub use code::Saga;
pub use definition::{InvalidSaga, SagaDefinition};
pub use handle::{SagaError, Sagas};
pub use records::SagaId;
pub use services::FailingService;
pub use status::{EndedRun, OpenRun, SagaState, SagaStatus, StepState, StepStatus};
pub use step::{StepFailure, StepRun};
pub use two_phase::{Decision, Participant, TwoPhase};

pub(crate) use call::ServiceCaller;
pub(crate) use definition::StepAction;
pub(crate) use plan::{StepEnd, StepWay};
pub(crate) use records::lane_of;
pub(crate) use run::StepHands;
pub(crate) use served::CallRunner;
pub(crate) use services::{CallCount, CalledServices};
pub(crate) use step::as_result;
pub(crate) use two_phase::{TransactionParts, TransactionPhases};
pub(crate) use worker::{SagaChoice, TTL};
#[cfg(feature = "sim")]
pub(crate) use {
    handle::NewSaga,
    held::HeldSaga,
    worker::{SagaTurn, SagaWorker},
};
