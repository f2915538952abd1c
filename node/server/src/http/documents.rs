//! `/v1/docs`: text documents, which clients edit by splices, or by changes from their own
//! automerge editor, and the fields of documents, which they change by patches.

use std::sync::Arc;

use axum::response::{IntoResponse, Response};
use data_encoding::HEXLOWER;
use meshwork_crdt::internals::waiting_edits;
use meshwork_crdt::{ActorSeed, CausalContext, Draft, EditText, Kind, Limits, Object, Op, Text};
use meshwork_node::internals::values::{
    HeldText, TextState, contents, expect_late_edits, hold_text, restore_late_edits,
    risk_of_late_edits,
};
use meshwork_sync::{Found, Written};
use serde::Deserialize;

use super::answer::found_bytes;
use super::changes::change_failure;
use super::contents::FieldEdit;
use super::keys::acknowledge;
use super::marks::{self, Marking};
use super::patch::{DocumentPatch, value_at};
use super::request::{KeyRequest, Part};
use super::{DoorFailure, Json, JsonBody, Whole};
use crate::answers::documents::{DocumentAnswer, DocumentEdited, DocumentField, DocumentReport};
use crate::failure::FailureClass;

/// An edit of a document.
#[derive(Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "DocumentEdit"))]
#[serde(deny_unknown_fields)]
pub(super) struct Edit {
    /// Applied in this order. The positions of each splice refer to the text after the previous
    /// one.
    #[serde(default)]
    splices: Option<Vec<Splice>>,
    /// New values for fields of a document that an automerge application created. 409 `no_field`:
    /// there is no such field, and none is added. 409 `no_text`: the document has no text for the
    /// splices.
    #[serde(default)]
    fields: Vec<FieldEdit>,
    /// Marks to set or remove after the splices.
    #[serde(default)]
    marks: Vec<Marking>,
    /// The version of the text to which the first splice refers; by default the present one.
    #[cfg_attr(test, schemars(inner(regex(pattern = "^[0-9a-f]{64}$"))))]
    #[serde(default)]
    heads: Option<Vec<String>>,
    /// Replaces a plain text or a record by a copy without its deleted parts, and takes no other
    /// field. 409 `not_as_expected`: it was edited meanwhile, or has a conflict. 503 `unavailable`:
    /// another member may have undelivered edits.
    #[serde(default)]
    fresh_start: bool,
    #[serde(skip)]
    patch: Option<DocumentPatch>,
}

/// A change of a text at one place.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct Splice {
    /// The position, in Unicode code points.
    at: usize,
    /// How many code points to delete there.
    #[serde(default)]
    delete: usize,
    /// The text to insert there.
    #[serde(default)]
    insert: String,
}

pub(super) async fn get(asked: KeyRequest) -> Result<Response, DoorFailure> {
    let Some(path) = asked.path.clone() else {
        let report = |text: &mut Text| DocumentReport {
            document: answer(text),
            waiting_edits: waiting_edits(text),
        };
        let (mut report, stale) = look_at(&asked, report).await?;
        report.document.stale = stale;
        return Ok(Json(report).into_response());
    };
    let field = move |text: &mut Text| value_at(text.contents(), &path);
    let (value, stale) = look_at(&asked, field).await?;
    let value = value.map_err(|failure| match failure.class == FailureClass::Conflict {
        true => DoorFailure::missing(failure.code, failure.message),
        false => failure,
    })?;
    Ok(Json(DocumentField { value, stale }).into_response())
}

/// Returns the result of a function for the present document, and whether this may be outdated.
async fn look_at<T: Send + 'static>(
    asked: &KeyRequest,
    look: impl Fn(&mut Text) -> T + Clone + Send + 'static,
) -> Result<(T, bool), DoorFailure> {
    let mut held = hold_text(&asked.mesh, &(asked.key.clone(), Vec::new())).await;
    let mut may_restore = true;
    loop {
        let since = held.version();
        // The memory for the answer was not reserved with that for the document if this is open.
        let answer_bytes = ANSWER_COPIES * held.text_bytes();
        asked.taken.take(answer_bytes, asked.left()).await?;
        let Found { object, stale, .. } = asked.read_since(since).await?;
        let look = look.clone();
        let read = move || {
            let state = held.take_in(&object);
            let answer = held.text().ok().map(look);
            (held, state, answer)
        };
        let (back, state, answer) = asked.busy_work(read).await?;
        held = back;
        if held.text().is_ok_and(|it| it.waiting_len() > 0)
            && std::mem::take(&mut may_restore)
            && Box::pin(restore_late_edits(&asked.mesh, &asked.key))
                .await
                .is_some()
        {
            continue;
        }
        match state {
            TextState::Open => return Ok((answer.ok_or_else(DoorFailure::not_found)?, stale)),
            TextState::Absent if stale => return Err(DoorFailure::not_found_stale()),
            TextState::Absent => return Err(DoorFailure::not_found()),
            TextState::OtherKind(kind) => return Err(other_kind(kind)),
            TextState::Outdated => {}
        }
    }
}

fn answer(text: &mut Text) -> DocumentAnswer {
    DocumentAnswer {
        heads: shown(&text.heads()),
        text: text.shown().into_owned(),
        marks: marks::shown(text),
        changes: text.chunks_len(),
        contents: contents::fields(text),
        stale: false,
    }
}

pub(super) async fn post(asked: KeyRequest, Whole(body): Whole) -> Result<Response, DoorFailure> {
    match asked.part {
        Part::Whole => {
            let edit = JsonBody::admit(body, &asked.taken).await?.parse()?;
            edit_text(&asked, edit).await
        }
        Part::Chunks if body.is_empty() => {
            let message = "the body is empty: send the chunk as the body";
            Err(DoorFailure::bad("bad_chunk", message))
        }
        Part::Chunks => {
            let written = acknowledge(&asked, Op::Chunk(body)).await?;
            Ok(written.into_response())
        }
        Part::Missing => missing(&asked, &body).await,
    }
}

pub(super) async fn patch(asked: KeyRequest, body: JsonBody) -> Result<Response, DoorFailure> {
    let edit = Edit {
        patch: Some(DocumentPatch::parse(&body)?),
        ..Edit::default()
    };
    edit_text(&asked, edit).await
}

async fn edit_text(asked: &KeyRequest, edit: Edit) -> Result<Response, DoorFailure> {
    let is_empty = edit.splices.is_none() && edit.fields.is_empty() && edit.patch.is_none();
    if edit.fresh_start {
        return match is_empty && edit.marks.is_empty() && edit.heads.is_none() {
            true => Box::pin(start_afresh(asked)).await,
            false => Err(DoorFailure::bad(
                "bad_json",
                "send `fresh_start` without other fields",
            )),
        };
    }
    if is_empty {
        let message = "the edit is empty: send `splices` for a text, or `fields` for an application's document";
        return Err(DoorFailure::bad("bad_json", message));
    }
    let edit = Arc::new(edit);
    let mut held = hold_text(&asked.mesh, &(asked.key.clone(), Vec::new())).await;
    let (op, heads) = loop {
        let object = read_for(asked, &edit, held.version()).await?;
        let edit = Arc::clone(&edit);
        let work = move || {
            let edited = edit.carry_out(&object, &mut held);
            (held, edited)
        };
        let (back, edited) = asked.busy_work(work).await?;
        held = back;
        if let Some(edited) = edited? {
            break edited;
        }
    };
    // Splices that change nothing need no write.
    let Some(op) = op else {
        let acknowledged = 0;
        return Ok(Json(DocumentEdited {
            acknowledged,
            heads,
        })
        .into_response());
    };
    let Written {
        acknowledged, dot, ..
    } = asked.write(op).await?;
    held.written(dot);
    Ok(Json(DocumentEdited {
        acknowledged,
        heads,
    })
    .into_response())
}

/// Deletes a text or a record and writes its present content, as one change.
async fn start_afresh(asked: &KeyRequest) -> Result<Response, DoorFailure> {
    let mut held = hold_text(&asked.mesh, &(asked.key.clone(), Vec::new())).await;
    restore_late_edits(&asked.mesh, &asked.key).await;
    let old = asked.read_present().await?.object;
    let is_text = old.as_document().is_some();
    if is_text && let Some(risk) = risk_of_late_edits(&asked.mesh, asked.key.clone()).await {
        return Err(DoorFailure::unavailable("unavailable", risk));
    }
    let reader = ActorSeed::new(asked.mesh.replica(), 0);
    let copy = move || {
        if let Some(versions) = old.record_versions() {
            let [record] = <[_; 1]>::try_from(versions).map_err(|_several| {
                DoorFailure::conflict(
                    "not_as_expected",
                    "the record has a conflict: write its conflicting fields first",
                )
            })?;
            return Ok((old, [Some(Op::Put(record)), None], Vec::new()));
        }
        let document = old.as_document().filter(|_| old.kinds().count() == 1);
        let text = document
            .map(|it| Text::open(it, old.version(), reader))
            .filter(|it| it.is_plain() && it.waiting_len() == 0);
        let content = text.map(|it| it.text()).ok_or_else(|| {
            DoorFailure::conflict("no_text", "only an updated record, or a text without marks, fields and missing changes, can start afresh: copy this value to a new key")
        })?;
        held.begin(&Object::new());
        let text = held.text().map_err(refused)?;
        // An empty text also needs an edit, or its key would be absent.
        text.push_str(" ").map_err(refused)?;
        text.splice(0, 1, &content).map_err(refused)?;
        let ops = [Some(Op::Delete), held.commit()];
        let heads = shown(&held.text().map_err(refused)?.heads());
        Ok::<_, DoorFailure>((old, ops, heads))
    };
    let (old, ops, heads) = asked.busy_work(copy).await??;
    let replace = move |draft: &mut Draft<'_>| match draft.object().values().eq(old.values()) {
        true => ops
            .iter()
            .flatten()
            .try_for_each(|op| draft.apply(op).map(drop)),
        false => Ok(()),
    };
    let changed = asked.change(replace).await?.map_err(change_failure)?;
    let Written { acknowledged, .. } = changed.written.ok_or_else(|| {
        DoorFailure::conflict(
            "not_as_expected",
            "the value was edited meanwhile: repeat the request",
        )
    })?;
    if is_text {
        expect_late_edits(&asked.mesh, asked.key.clone());
    }
    Ok(Json(DocumentEdited {
        acknowledged,
        heads,
    })
    .into_response())
}

/// Reads what the open document lacks for an edit, or the whole key if the version is empty.
async fn read_for(
    asked: &KeyRequest,
    edit: &Edit,
    since: CausalContext,
) -> Result<Object, DoorFailure> {
    // Positions in an earlier version of the text require that version.
    let needs_all = edit.heads.is_some() || !edit.fields.is_empty() || edit.patch.is_some();
    if since.is_empty() && !needs_all {
        return asked.read_to_add_to().await;
    }
    match asked.read_since(since).await {
        Err(failure) if failure.code == NOT_HERE && !needs_all => Ok(Object::new()),
        found => Ok(found?.object),
    }
}

/// The operation that writes an edit, unless nothing has changed, and the latest changes after it.
type EditedText = (Option<Op>, Vec<String>);

impl Edit {
    /// Edits the open document after it has taken in the answer to a read. Returns `None` if the
    /// whole document has to be read first.
    fn carry_out(
        &self,
        found: &Object,
        held: &mut HeldText,
    ) -> Result<Option<EditedText>, DoorFailure> {
        match held.take_in(found) {
            TextState::Open => {}
            TextState::Absent if self.patch.is_some() => return Err(DoorFailure::not_found()),
            TextState::Absent => held.begin(found),
            TextState::OtherKind(kind) => return Err(other_kind(kind)),
            TextState::Outdated => return Ok(None),
        }
        let text = held.text().map_err(refused)?;
        if let Some(heads) = &self.heads {
            text.rewind(&parsed(heads)?).map_err(|error| {
                let message = format!("{error}: read the text again, and send the edit with positions and heads of that version");
                DoorFailure::conflict("unknown_heads", message)
            })?;
        }
        for Splice { at, delete, insert } in self.splices.iter().flatten() {
            text.splice(*at, *delete, insert).map_err(refused)?;
        }
        for field in &self.fields {
            field.carry_out(text)?;
        }
        if let Some(patch) = &self.patch {
            patch.create_maps(text);
            patch.apply(text.contents_mut())?;
        }
        for marking in &self.marks {
            marking.carry_out(text)?;
        }
        let op = held.commit();
        let heads = held.text().map_err(refused)?.heads();
        Ok(Some((op, shown(&heads))))
    }
}

/// Returns the part of the object that the caller lacks, in the encoding of replicas.
async fn missing(asked: &KeyRequest, version: &[u8]) -> Result<Response, DoorFailure> {
    let since = match version {
        [] => CausalContext::default(),
        version => CausalContext::decode(version, &Limits::DEFAULT)
            .map_err(|error| DoorFailure::bad("bad_version", error))?,
    };
    let found = asked.read_since(since).await?;
    let missing = match found.object.is_empty() {
        true => Vec::new(),
        false => found.object.encode(),
    };
    Ok(found_bytes(&found, missing))
}

/// The hash of an automerge change.
type Head = [u8; 32];

fn shown(heads: &[Head]) -> Vec<String> {
    heads.iter().map(|head| HEXLOWER.encode(head)).collect()
}

fn parsed(heads: &[String]) -> Result<Vec<Head>, DoorFailure> {
    let parse = |head: &String| HEXLOWER.decode(head.as_bytes()).ok()?.try_into().ok();
    let parsed: Option<Vec<Head>> = heads.iter().map(parse).collect();
    parsed.ok_or_else(|| DoorFailure::bad("bad_heads", "each head must have 64 hexadecimal digits"))
}

fn refused(error: EditText) -> DoorFailure {
    match error {
        EditText::NoText => DoorFailure::conflict("no_text", error),
        EditText::Beyond { .. } | EditText::Refused(_) | _ => {
            DoorFailure::bad("out_of_range", error)
        }
    }
}

fn other_kind(found: Kind) -> DoorFailure {
    let message = format!(
        "this is a {found}, not a document: use /v1/keys for this key, or choose another one"
    );
    DoorFailure::conflict("wrong_kind", message)
}

/// The code of the failure if neither this node nor a reachable replica has the key.
const NOT_HERE: &str = "not_here";

/// The number of copies of a text in memory until its answer was sent: the text itself, and its
/// JSON, both alone and within the answer.
const ANSWER_COPIES: usize = 3;
