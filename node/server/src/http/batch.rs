//! `POST /v1/changes`: changes several keys in one request, each with its own answer.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use axum::Extension;
use futures::{StreamExt, stream};
use meshwork_crdt::Op;
use meshwork_node::internals::access::{Access, with_key};
use meshwork_node::internals::values::Question;
use meshwork_sync::{Key, Right};
use serde::Deserialize;

use super::changes::{Asked, ShownAnswer, apply_list};
use super::ops::Data;
use super::request::{KeyRequest, KeylessRequest};
use super::strong_txn::parse;
use super::{Door, DoorFailure, Json, JsonResult, Parsed};
use crate::answers::bytes::Bytes;
use crate::answers::keys::{CHANGES_MAX, ChangeOutcome, ChangeOutcomes};
use crate::answers::users::RefusedWrite;

/// The changes of several keys.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct WantedChanges {
    /// The changes. Those of the same key are made in their order.
    #[cfg_attr(test, schemars(length(max = CHANGES_MAX)))]
    changes: Vec<WantedChange>,
}

/// The change of one key, by one of `put`, `delete` and `ops`.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct WantedChange {
    /// The key: `namespace/name`.
    key: Data,
    /// The new value of a register.
    put: Option<Data>,
    /// True deletes the key.
    #[serde(default)]
    delete: bool,
    /// Operations, as in the body of `POST /v1/keys/KEY`.
    ops: Option<Asked>,
}

/// The number of changes that are in progress at the same time. They share the flushes of the disk.
const AT_ONCE: usize = 256;
/// The time after which no further change of a request is begun.
const BEGUN_WITHIN: Duration = Duration::from_secs(60);

pub(super) async fn change(
    door: Door,
    asked: KeylessRequest,
    Extension(access): Extension<Access>,
    Parsed(WantedChanges { changes }): Parsed<WantedChanges>,
) -> JsonResult<ChangeOutcomes<ShownAnswer>> {
    if changes.len() > CHANGES_MAX {
        let message = format!("a request can have at most {CHANGES_MAX} changes: send several");
        return Err(DoorFailure::too_large(message));
    }
    let (users, asked, access, begun) = (&door.users, &asked, &access, Instant::now());
    let mut answers = Vec::with_capacity(changes.len());
    for round in rounds(changes) {
        let round = stream::iter(round).map(|change| async move {
            let key = Bytes(change.key.0.clone().into());
            let done = match admit(&change, access, begun) {
                Ok(key) => carry_out(&asked.clone().into_request(key), change).await,
                Err(failure) => Err(failure),
            };
            if let Err(failure) = &done
                && failure.is_refusal()
            {
                let write = RefusedWrite::new(&key.0, &failure.message, "HTTP");
                users.note_refusal(access.client(), write);
            }
            let answer = done.unwrap_or_else(|failure| ChangeOutcome {
                error: Some(failure.reason()),
                ..ChangeOutcome::default()
            });
            ChangeOutcome { key, ..answer }
        });
        answers.extend(round.buffered(AT_ONCE).collect::<Vec<_>>().await);
    }
    Ok(Json(ChangeOutcomes { answers }))
}

/// Splits the changes before each key that is repeated, because concurrent changes have no order.
fn rounds(changes: Vec<WantedChange>) -> Vec<Vec<WantedChange>> {
    let (mut rounds, mut round, mut keys) = (Vec::new(), Vec::new(), BTreeSet::new());
    for change in changes {
        if keys.contains(&change.key.0) {
            keys.clear();
            rounds.push(std::mem::take(&mut round));
        }
        keys.insert(change.key.0.clone());
        round.push(change);
    }
    rounds.push(round);
    rounds
}

fn admit(change: &WantedChange, access: &Access, begun: Instant) -> Result<Key, DoorFailure> {
    let key = parse(&change.key)?;
    access.check(&with_key(Right::Write, &key))?;
    match begun.elapsed() < BEGUN_WITHIN {
        true => Ok(key),
        false => Err(DoorFailure::busy(
            "the earlier changes of the request took a minute, and this one was not made: send it again",
        )),
    }
}

async fn carry_out(
    asked: &KeyRequest,
    change: WantedChange,
) -> Result<ChangeOutcome<ShownAnswer>, DoorFailure> {
    let op = match (change.put, change.delete, change.ops) {
        (Some(Data(value)), false, None) => Op::Put(value),
        (None, true, None) => Op::Delete,
        (None, false, Some(Asked::One(question))) => return listed(asked, vec![question]).await,
        (None, false, Some(Asked::List(questions))) => return listed(asked, questions).await,
        (_, _, _) => {
            let message = "a change has exactly one of `put`, `delete` and `ops`";
            return Err(DoorFailure::bad("bad_json", message));
        }
    };
    Ok(ChangeOutcome {
        acknowledged: Some(asked.write(op).await?.acknowledged),
        ..ChangeOutcome::default()
    })
}

async fn listed(
    asked: &KeyRequest,
    questions: Vec<Question>,
) -> Result<ChangeOutcome<ShownAnswer>, DoorFailure> {
    let (list, unacknowledged) = apply_list(asked, questions).await?;
    Ok(ChangeOutcome {
        acknowledged: list.acknowledged,
        answers: Some(list.answers),
        error: unacknowledged.as_ref().map(DoorFailure::reason),
        ..ChangeOutcome::default()
    })
}
