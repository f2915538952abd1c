//! `/v1/sagas`: starts, shows and controls sagas.

use std::time::Duration;

use meshwork_node::internals::quotas::admit_jobs;
use meshwork_node::sagas::{SagaDefinition, SagaError, SagaId, SagaStatus};
use serde::Deserialize;
use serde_json::Value;
use tokio::time::timeout;

use super::{Door, DoorFailure, Json, JsonResult, Parameters, Parsed, Path};
use crate::answers::Done;
use crate::answers::sagas::{SagaBegun, SagaList};

/// The usual size of the records of a saga, besides its definition and its input.
const PROGRESS_BYTES: usize = 1 << 10;

/// A saga to begin.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct SagaBegin {
    /// `name`, `steps`, and `within`, the time limit for all steps: see `meshwork saga --help`. The
    /// holder of a token that may write this name chooses the addresses that nodes call.
    #[cfg_attr(test, schemars(with = "serde_json::Map<String, Value>"))]
    definition: Value,
    /// The input for all steps, in any form.
    #[serde(default)]
    input: Value,
    /// The id of this saga. Repeated requests with the same id begin it only once.
    run: Option<String>,
}

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct ShowQuery {
    /// A revision that the client knows. The request waits up to 10 s for a later one.
    after: Option<u64>,
}

/// The parameters of a command to a saga, such as `resume` or `undo`.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct SagaSaid {
    /// For `resume`: this step, or its undoing, was handled by hand.
    step: Option<String>,
}

/// How long a request waits for a newer state before it returns the present one.
const NEWS_MAX: Duration = Duration::from_secs(10);

pub(super) async fn list_all(door: Door) -> JsonResult<SagaList> {
    listed(&door, None).await
}

pub(super) async fn list(door: Door, Path(saga): Path<String>) -> JsonResult<SagaList> {
    listed(&door, Some(&saga)).await
}

async fn listed(door: &Door, saga: Option<&str>) -> JsonResult<SagaList> {
    let (open, ended) = door.mesh.sagas().list(saga).await?;
    Ok(Json(SagaList { open, ended }))
}

pub(super) async fn begin(
    door: Door,
    Path(saga): Path<String>,
    Parsed(asked): Parsed<SagaBegin>,
) -> JsonResult<SagaBegun> {
    let bytes = asked.definition.to_string().len() + asked.input.to_string().len();
    let definition = read(&saga, asked.definition)?;
    let name = meshwork_sync::Key::new("sagas", saga.as_bytes())?;
    admit_jobs(&door.mesh, name, bytes + PROGRESS_BYTES).await??;
    let run = asked.run.as_deref();
    let saga = door.calls.begin(definition, &asked.input, run).await?;
    Ok(Json(SagaBegun { saga }))
}

/// Parses a definition, and refuses one of another name, because tokens grant access by name.
pub(super) fn read(saga: &str, definition: Value) -> Result<SagaDefinition, DoorFailure> {
    let definition = SagaDefinition::from_json(definition).map_err(SagaError::from)?;
    if definition.name() == saga {
        return Ok(definition);
    }
    let message = format!(
        "the path names the saga {saga:?}, but the definition is called {:?}",
        definition.name()
    );
    Err(DoorFailure::bad("bad_saga", message))
}

pub(super) async fn show(
    door: Door,
    Path((saga, run)): Path<(String, String)>,
    Parameters(asked): Parameters<ShowQuery>,
) -> JsonResult<SagaStatus> {
    let (id, sagas) = (id(&saga, &run)?, door.mesh.sagas());
    if let Some(after) = asked.after {
        let news = timeout(NEWS_MAX, sagas.show_after(&id, after));
        tokio::select! {
            () = door.stop.cancelled() => {}
            news = news => if let Ok(status) = news {
                return Ok(Json(status?));
            }
        }
    }
    Ok(Json(sagas.show(&id).await?))
}

pub(super) async fn say(
    door: Door,
    Path((saga, run, word)): Path<(String, String, String)>,
    Parsed(said): Parsed<SagaSaid>,
) -> JsonResult<Done> {
    if !matches!(word.as_str(), "resume" | "undo") {
        let message = "the path must end in `resume` or `undo`";
        return Err(DoorFailure::missing("no_such_route", message));
    }
    let (id, sagas) = (id(&saga, &run)?, door.mesh.sagas());
    match (word == "undo", said.step) {
        (false, None) => sagas.resume(&id).await?,
        (false, Some(step)) => sagas.settle(&id, &step).await?,
        (true, None) => sagas.undo(&id).await?,
        (true, Some(_)) => {
            let message = "`undo` applies to all steps: leave out `step`";
            return Err(DoorFailure::bad("bad_saga", message));
        }
    }
    Ok(Json(Done {}))
}

pub(super) fn id(saga: &str, run: &str) -> Result<SagaId, DoorFailure> {
    Ok(SagaId::new(saga, run).map_err(SagaError::from)?)
}

impl From<SagaError> for DoorFailure {
    fn from(error: SagaError) -> Self {
        match error {
            SagaError::Invalid(_) | SagaError::Input { .. } => Self::bad("bad_saga", error),
            SagaError::TooLarge { .. } => Self::too_large(error),
            SagaError::Exists { .. } => Self::conflict("saga_exists", error),
            SagaError::NoSaga { .. } => Self::missing("no_such_saga", error),
            SagaError::Over { .. } => Self::conflict("saga_over", error),
            SagaError::NotAsked { .. } => Self::conflict("not_asked", error),
            SagaError::Lost => Self::conflict("lost", error),
            SagaError::Entropy(_) => Self::internal(error),
            SagaError::Request(error) => error.into(),
            _ => Self::internal(error),
        }
    }
}
