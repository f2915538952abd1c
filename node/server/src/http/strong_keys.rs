//! `/v1/strong/keys` and similar routes: namespaces, sequences, and the status of the strong group.

use axum::response::{IntoResponse, Response};
use meshwork_node::RequestError;
use meshwork_node::internals::strong::find_stale;
use meshwork_node::strong::{
    ContinueSequence, Finding, KeyOp, Outcome, Owner, Query, Refusal, Request, StrongError,
    StrongStatus, Transaction,
};
use meshwork_sync::Key;
use serde::Deserialize;

use super::answer::bytes;
use super::strong_request::{StrongOptions, strong_value, unexpected};
use super::{Door, DoorFailure, Json, JsonResult, KeyPath, Parsed, Whole};
use crate::answers::bytes::Bytes;
use crate::answers::strong::{
    AgreedRevision, DrawnIds, ListedSequence, NamespaceCreated, SequenceList, SequenceNumbers,
    StaleStrongValue,
};

pub(super) async fn status(door: Door) -> JsonResult<StrongStatus> {
    let status = door.status().await?;
    Ok(Json(status.strong))
}

/// A namespace to create.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct NamespaceName {
    /// The name: letters, digits, dots, underscores and hyphens.
    #[cfg_attr(test, schemars(regex(pattern = "^[A-Za-z0-9._-]{1,64}$")))]
    pub(super) name: String,
}

pub(super) async fn create(
    door: Door,
    wishes: StrongOptions,
    Parsed(named): Parsed<NamespaceName>,
) -> JsonResult<NamespaceCreated> {
    let namespace = door.mesh.strong(&named.name)?.within(wishes.timeout);
    match namespace.create().await {
        Ok(created) => Ok(Json(NamespaceCreated { created })),
        Err(RequestError::Refused(StrongError::Refused(refusal @ Refusal::Ordinary { .. }))) => {
            Err(DoorFailure::conflict("ordinary_keys", refusal.to_string()))
        }
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn get(
    door: Door,
    KeyPath(key): KeyPath,
    wishes: StrongOptions,
) -> Result<Response, DoorFailure> {
    if wishes.stale {
        return get_stale(&door, &wishes, key).await;
    }
    let Finding::Got { mut found, .. } = wishes.find(&door, Query::Get(vec![key])).await? else {
        return Err(unexpected());
    };
    let found = found.pop().flatten().ok_or_else(DoorFailure::not_found)?;
    if wishes.raw {
        return Ok(bytes(found.value));
    }
    Ok(Json(strong_value(found)).into_response())
}

async fn get_stale(door: &Door, wishes: &StrongOptions, key: Key) -> Result<Response, DoorFailure> {
    if wishes.raw {
        let message = "an answer to raw=1 cannot state the age of the value: ask without it";
        return Err(DoorFailure::bad("bad_query", message));
    }
    let stale = find_stale(&door.mesh, key, wishes.timeout).await?;
    let state_revision = stale.revision.0;
    let found = stale.found;
    let found = found.ok_or_else(|| DoorFailure::not_found_at(state_revision))?;
    let shown = StaleStrongValue {
        value: Bytes(found.value.into()),
        revision: found.revision.0,
        state_revision,
        age_ms: stale.age_ms,
    };
    Ok(Json(shown).into_response())
}

pub(super) async fn put(
    door: Door,
    KeyPath(key): KeyPath,
    wishes: StrongOptions,
    Whole(value): Whole,
) -> JsonResult<AgreedRevision> {
    let put = KeyOp::Put {
        key,
        value,
        owner: match wishes.lease {
            Some(_) => Owner::Session,
            None => Owner::Nobody,
        },
    };
    change(&door, &wishes, put).await
}

pub(super) async fn delete(
    door: Door,
    KeyPath(key): KeyPath,
    wishes: StrongOptions,
) -> JsonResult<AgreedRevision> {
    change(&door, &wishes, KeyOp::Delete { key }).await
}

async fn change(door: &Door, wishes: &StrongOptions, op: KeyOp) -> JsonResult<AgreedRevision> {
    let transaction = Transaction {
        then: vec![op],
        ..Transaction::default()
    };
    let transact = Request::Transact(transaction);
    let Outcome::Done { revision, .. } = wishes.act(door, transact).await? else {
        return Err(unexpected());
    };
    let revision = revision.0;
    Ok(Json(AgreedRevision { revision }))
}

/// The number of requested numbers or ids, 1 by default.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct WantedCount {
    /// How many numbers or ids to return. At most 10,000 ids.
    #[cfg_attr(test, schemars(range(min = 1, max = u32::MAX)))]
    count: u32,
}

impl Default for WantedCount {
    fn default() -> Self {
        Self { count: 1 }
    }
}

pub(super) async fn draw(
    door: Door,
    KeyPath(sequence): KeyPath,
    wishes: StrongOptions,
    Parsed(WantedCount { count }): Parsed<WantedCount>,
) -> JsonResult<SequenceNumbers> {
    if count == 0 {
        return Err(DoorFailure::bad("bad_count", "count must be at least 1"));
    }
    let draw = Request::Draw { sequence, count };
    let Outcome::Drawn { first } = wishes.act(&door, draw).await? else {
        return Err(unexpected());
    };
    Ok(Json(SequenceNumbers { first }))
}

pub(super) async fn sequences(door: Door) -> JsonResult<SequenceList> {
    let all = door.mesh.sequences().await?.into_iter();
    let listed = all.map(|it| ListedSequence {
        name: it.sequence.to_string(),
        last_known: it.last_known,
        next: it.next,
    });
    Ok(Json(SequenceList {
        sequences: listed.collect(),
    }))
}

/// The number at which a sequence continues.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct NextNumber {
    /// The next number: above the last known one, and at most 10^12.
    next: u64,
}

pub(super) async fn continue_at(
    door: Door,
    KeyPath(key): KeyPath,
    wishes: StrongOptions,
    Parsed(NextNumber { next }): Parsed<NextNumber>,
) -> JsonResult<ListedSequence> {
    let (sequence, name) = (
        door.mesh.sequence(&key).within(wishes.timeout),
        key.to_string(),
    );
    match sequence.continue_at(next).await {
        Ok(last_known) => Ok(Json(ListedSequence {
            name,
            last_known,
            next,
        })),
        Err(ContinueSequence::Request(error)) => Err(error.into()),
        Err(error @ ContinueSequence::OutOfRange) => Err(DoorFailure::bad("bad_count", error)),
        Err(error @ ContinueSequence::NeedsUpgrade { .. }) => {
            Err(DoorFailure::conflict("needs_upgrade", error))
        }
        Err(error) => Err(DoorFailure::conflict("refused", error)),
    }
}

/// Generates ids that are unique in the mesh.
pub(super) async fn ids(
    door: Door,
    Parsed(WantedCount { count }): Parsed<WantedCount>,
) -> JsonResult<DrawnIds> {
    if !(1..=IDS_MAX).contains(&count) {
        let message = format!("count must be from 1 to {IDS_MAX}");
        return Err(DoorFailure::bad("bad_count", message));
    }
    let mut source = door.ids.lock().await;
    let open = match source.take().filter(|ids| !ids.is_lost()) {
        Some(open) => open,
        None => door.mesh.ids().open().await?,
    };
    let open = source.insert(open);
    let mut ids = Vec::new();
    for _ in 0..count {
        ids.push(open.next().await?.to_string());
    }
    Ok(Json(DrawnIds { ids }))
}

/// The largest number of ids in one answer.
const IDS_MAX: u32 = 10_000;
