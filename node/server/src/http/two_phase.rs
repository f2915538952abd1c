//! Transactions with participating services or ordinary keys: `/v1/strong/txn` with `with` or
//! `write`.

use axum::response::{IntoResponse, Response};
use meshwork_node::internals::sagas::{StepAction, TransactionParts, TransactionPhases};
use meshwork_node::internals::values::Question;
use meshwork_node::sagas::{Decision, InvalidSaga, SagaError, SagaStatus};
use meshwork_node::strong::Transaction;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::timeout;

use super::ops::{Data, JsonOp};
use super::sagas::id;
use super::strong_request::StrongOptions;
use super::strong_txn::{JsonTransaction, parse};
use super::{Door, DoorFailure, Json, JsonResult, Path};
use crate::answers::sagas::{DecisionAnswer, TransactionProgress};

/// A participating service, with the addresses for each phase.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Participant"))]
#[serde(deny_unknown_fields)]
pub(super) struct JsonParticipant {
    /// The name of the service.
    name: String,
    /// The request that asks the service to prepare.
    #[cfg_attr(test, schemars(with = "crate::forms::CallForm"))]
    prepare: Value,
    /// The request that tells it to commit.
    #[cfg_attr(test, schemars(with = "crate::forms::CallForm"))]
    commit: Value,
    /// The request that tells it to abort.
    #[cfg_attr(test, schemars(with = "crate::forms::CallForm"))]
    abort: Value,
}

/// A change of an ordinary key.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "OrdinaryWrite"))]
#[serde(deny_unknown_fields)]
pub(super) struct JsonWrite {
    /// The key: `namespace/name`.
    key: Data,
    /// The operation.
    #[serde(rename = "do")]
    op: JsonOp,
}

/// The name of these transactions among the sagas.
const NAME: &str = "transactions";

pub(super) async fn transact(
    door: &Door,
    wishes: &StrongOptions,
    mut asked: JsonTransaction,
) -> Result<Response, DoorFailure> {
    let participants = std::mem::take(&mut asked.with);
    let participants = participants.into_iter().map(JsonParticipant::phases);
    let participants = participants.collect::<Result<_, _>>()?;
    let writes = std::mem::take(&mut asked.write);
    let writes = writes.into_iter().map(|write| match write.op.into() {
        Question::Do(op) => Ok((parse(&write.key)?, op)),
        Question::Beside(_) | Question::MergeOver(..) | Question::Take(_) | Question::Expect(..) => Err(DoorFailure::bad(
            "bad_step",
            "a transaction can change ordinary keys only by operations that do not depend on their values: set conditions on strong keys instead",
        )),
    });
    let writes = writes.collect::<Result<_, _>>()?;
    let (input, run) = (std::mem::take(&mut asked.input), asked.id.take());
    let strong = Transaction::try_from(asked)?;
    if !strong.otherwise.is_empty() || wishes.lease.is_some() {
        let message = "a transaction with services or ordinary keys has no alternative steps and no lease: leave out `else` and `lease`";
        return Err(DoorFailure::bad("bad_step", message));
    }
    let parts = TransactionParts {
        participants,
        strong,
        writes,
    };
    let definition = parts.definition(NAME, None).map_err(SagaError::from)?;
    let begun = door.calls.begin(definition, &input, run.as_deref()).await?;
    let sagas = door.mesh.sagas();
    let status = match timeout(wishes.timeout, sagas.ended(&begun)).await {
        Ok(ended) => ended?,
        // The transaction continues without this request.
        Err(_late) => sagas.show(&begun).await?,
    };
    Ok(Json(progress(status)).into_response())
}

pub(super) async fn decision(
    door: Door,
    Path((saga, run)): Path<(String, String)>,
) -> JsonResult<DecisionAnswer> {
    let decision = door.mesh.sagas().decision(&id(&saga, &run)?).await?;
    Ok(Json(DecisionAnswer { decision }))
}

impl JsonParticipant {
    fn phases(self) -> Result<TransactionPhases, DoorFailure> {
        let Self {
            name,
            prepare,
            commit,
            abort,
        } = self;
        let told = |at| {
            StepAction::call(at).map_err(|problem| {
                let step = name.clone();
                SagaError::from(InvalidSaga::Step { step, problem })
            })
        };
        Ok(TransactionPhases {
            prepare: told(prepare)?,
            commit: told(commit)?,
            abort: told(abort)?,
            name,
        })
    }
}

fn progress(status: SagaStatus) -> TransactionProgress {
    let decision = status.decision();
    TransactionProgress {
        transaction: status.saga,
        decision,
        succeeded: match decision {
            Decision::Open => None,
            Decision::Committed => Some(true),
            Decision::Aborted => Some(false),
        },
        because: status.undone_because,
        waits_for: status.waits_for,
    }
}
