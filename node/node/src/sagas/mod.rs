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

pub(crate) mod call;
pub(crate) mod changes;
mod code;
pub(crate) mod definition;
pub(crate) mod handle;
pub(crate) mod held;
pub(crate) mod plan;
mod reach;
pub(crate) mod records;
pub(crate) mod restore;
pub(crate) mod run;
pub(crate) mod served;
pub(crate) mod services;
mod status;
pub(crate) mod step;
pub(crate) mod two_phase;
pub(crate) mod worker;
mod writers;

pub use code::Saga;
pub use definition::{InvalidSaga, SagaDefinition};
pub use handle::{SagaError, Sagas};
pub use records::SagaId;
pub use services::FailingService;
pub use status::{EndedRun, OpenRun, SagaState, SagaStatus, StepState, StepStatus};
pub use step::{StepFailure, StepRun};
pub use two_phase::{Decision, Participant, TwoPhase};
