//! `/v1/keys`: values of every kind.

use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use meshwork_crdt::{ApplyOp, Draft, Kind, Op, RecordUpdate};
use meshwork_node::internals::strong::revision_of;
use meshwork_node::internals::values::{Question, ValueReader, is_slow, shown_key, update_record};
use meshwork_sync::Written;

use super::answer::{found_bytes, json};
use super::changes::{Asked, answer_list, change_failure};
use super::request::{KeyQuery, KeyRequest, Parameters, is_one};
use super::watch::whole;
use super::{DoorFailure, Json, JsonBody, JsonResult, Parsed, Whole};
use crate::answers::keys::{Acknowledged, ChangeAnswer};

pub(super) async fn get(asked: KeyRequest) -> Result<Response, DoorFailure> {
    let found = asked.read_present().await?;
    let object = &found.object;
    if asked.raw {
        let register = object.shown_register();
        let value = register.ok_or_else(|| {
            let kind = object.kinds().next().unwrap_or(Kind::Register);
            let message = format!(
                "the key holds a {kind}, and raw=1 works only for registers: ask without it"
            );
            DoorFailure::conflict("wrong_kind", message)
        })?;
        return Ok(found_bytes(&found, value.into_owned()));
    }
    let slow = asked.taken.is_any() || object.kinds().any(is_slow);
    let (key, mesh) = (whole(&asked.key), asked.mesh.clone());
    let show = move || serde_json::to_vec(&shown_key(&key, &found, ValueReader::of(&mesh)));
    let text = match slow {
        true => asked.busy_work(show).await?,
        false => show(),
    };
    text.map(json).map_err(DoorFailure::internal)
}

pub(super) async fn put(asked: KeyRequest, Whole(value): Whole) -> JsonResult<Acknowledged> {
    replace(&asked, Op::Put(value)).await
}

pub(super) async fn delete(asked: KeyRequest) -> JsonResult<Acknowledged> {
    replace(&asked, Op::Delete).await
}

/// Writes or deletes a register, and keeps the values that the client says it has not seen.
async fn replace(asked: &KeyRequest, op: Op) -> JsonResult<Acknowledged> {
    let is_strong = async || {
        asked
            .mesh
            .policy(asked.key.namespace())
            .await
            .is_some_and(|it| it.is_strong())
    };
    match &asked.seen {
        Some(seen) if !is_strong().await => {
            asked.check_content(&op).await?;
            let seen = seen.clone();
            Box::pin(acknowledge_change(asked, move |draft| {
                seen.replace(draft, &op)
            }))
            .await
        }
        Some(_) | None => acknowledge(asked, op).await,
    }
}

/// The media type of RFC 7396, which has the effect of `merge=1`.
const MERGE_PATCH: &[u8] = b"application/merge-patch+json";

pub(super) async fn update(
    asked: KeyRequest,
    Parameters(query): Parameters<KeyQuery>,
    headers: HeaderMap,
    fields: JsonBody,
) -> JsonResult<Acknowledged> {
    let content_type = headers.get(header::CONTENT_TYPE);
    let media_type = content_type.and_then(|it| it.as_bytes().get(..MERGE_PATCH.len()));
    let is_declared = media_type.is_some_and(|it| it.eq_ignore_ascii_case(MERGE_PATCH));
    let merge = query.merge.or(is_declared.then_some(1));

    let update = match is_one("merge", merge)? {
        true => RecordUpdate::of_merge_patch(fields.bytes()),
        false => RecordUpdate::of_fields(fields.bytes()),
    };
    if update == Err(ApplyOp::NoRecord) {
        let message = "the body must be a JSON object with the fields to write";
        return Err(DoorFailure::bad("bad_json", message));
    }
    let must_exist = !is_one("create", query.create.or(Some(1)))?;
    let update = RecordUpdate {
        must_exist,
        ..update?
    };
    update.check()?;
    acknowledge_change(&asked, move |draft| update_record(draft, &update)).await
}

async fn acknowledge_change(
    asked: &KeyRequest,
    change: impl Fn(&mut Draft<'_>) -> Result<(), ApplyOp> + Send + Sync + 'static,
) -> JsonResult<Acknowledged> {
    let written = asked.change(change).await?.map_err(change_failure)?.written;
    let acknowledged = written.map_or(0, |it| it.acknowledged);
    Ok(Json(Acknowledged {
        acknowledged,
        ..Acknowledged::default()
    }))
}

pub(super) async fn change(
    asked: KeyRequest,
    Parsed(changes): Parsed<Asked>,
) -> Result<Response, DoorFailure> {
    match changes {
        Asked::One(Question::Do(op)) => {
            let Json(acknowledged) = acknowledge(&asked, op).await?;
            Ok(Json(<ChangeAnswer>::One(acknowledged)).into_response())
        }
        Asked::One(question) => answer_list(&asked, vec![question]).await,
        Asked::List(questions) => answer_list(&asked, questions).await,
    }
}

pub(super) async fn acknowledge(asked: &KeyRequest, op: Op) -> JsonResult<Acknowledged> {
    let inserts = inserts_element(&op);
    let Written {
        dot, acknowledged, ..
    } = asked.write(op).await?;
    Ok(Json(Acknowledged {
        acknowledged,
        element: inserts.then(|| dot.to_string()),
        revision: revision_of(dot).map(|revision| revision.0),
    }))
}

/// Whether the operation inserts an element into a list, which may be in a field of a map.
fn inserts_element(mut op: &Op) -> bool {
    while let Op::Field { op: inner, .. } = op {
        op = inner;
    }
    matches!(op, Op::InsertAfter { .. })
}
