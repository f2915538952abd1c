//! `/v1/schemas`, and the messages about schemas to replicas.

use data_encoding::BASE64URL_NOPAD;
use meshwork_node::internals::access::Access;
use meshwork_node::internals::schemas::{SchemaWriter, WriterIdentity, rules_of};
use meshwork_node::{MeshSchema, SetSchema, decode_text};
use meshwork_sync::{Grant, SchemaViolation};
use serde::Deserialize;
use serde_json::json;

use super::{Door, DoorFailure, Json, JsonResult, Parameters, Whole};
use crate::answers::Done;
use crate::answers::quotas::MatchCount;
use crate::answers::schemas::{MisfitAnswer, MisfitList, SchemaAnswer, SchemaList, SchemaSet};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct SchemaQuery {
    /// A prefix in which `*`, or a name in braces, stands for any text up to the next slash.
    pattern: String,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct MisfitQuery {
    /// The pattern of a schema.
    pattern: String,
    /// The `next` of the previous page.
    after: Option<String>,
}

pub(super) async fn list(door: Door) -> JsonResult<SchemaList> {
    let schemas = door.mesh.schemas().iter().map(|it| shown(it)).collect();
    Ok(Json(SchemaList { schemas }))
}

pub(super) async fn set(
    door: Door,
    Parameters(asked): Parameters<SchemaQuery>,
    Whole(body): Whole,
) -> JsonResult<SchemaSet> {
    let json = decode_text(body).map_err(|it| DoorFailure::bad("bad_schema", it))?;
    let warnings = door.mesh.set_schema(&asked.pattern, &json).await?;
    let matches = MatchCount::of(&door.mesh, &asked.pattern).await;
    Ok(Json(SchemaSet { warnings, matches }))
}

pub(super) async fn remove(
    door: Door,
    Parameters(asked): Parameters<SchemaQuery>,
) -> JsonResult<Done> {
    let was_set = door.mesh.remove_schema(&asked.pattern).await?;
    was_set.then_some(Json(Done {})).ok_or_else(no_schema)
}

pub(super) async fn misfits(
    door: Door,
    Parameters(asked): Parameters<MisfitQuery>,
) -> JsonResult<MisfitList> {
    let schema = door.mesh.schema(&asked.pattern).ok_or_else(no_schema)?;
    let after = asked
        .after
        .map(|it| BASE64URL_NOPAD.decode(it.as_bytes()))
        .transpose();
    let after = after
        .map_err(|_wrong| DoorFailure::bad("bad_query", "`after` must be the `next` of a page"))?;
    let page = door.mesh.misfits(&schema, after).await?;
    Ok(Json(MisfitList {
        checked: page.checked,
        misfits: page.misfits.into_iter().map(misfit).collect(),
        partial: page.is_partial,
        next: page.next.map(|it| BASE64URL_NOPAD.encode(&it)),
    }))
}

/// Returns the message with which a replica judges its own writes.
pub(super) fn rules_message(door: &Door, access: &Access, grants: &[Grant]) -> String {
    let mut schemas = door.mesh.schemas();
    schemas.retain(|schema| {
        grants
            .iter()
            .flat_map(|it| &it.within)
            .any(|it| schema.concerns(it))
    });
    let schemas = Vec::from_iter(schemas.iter().map(|it| for_replica(it)));
    let (client, admin) = match access.writer() {
        SchemaWriter::Client(client) => (client, false),
        SchemaWriter::Administrator | SchemaWriter::Judged => {
            (WriterIdentity::default().into(), true)
        }
    };
    let roles = Vec::from_iter(
        client
            .roles
            .iter()
            .map(|it| json!({"prefix": it.0, "role": it.1})),
    );
    json!({"schemas": schemas, "user": client.user, "admin": admin, "roles": roles}).to_string()
}

pub(super) fn misfit_message(violation: SchemaViolation) -> String {
    json!({"misfit": misfit(violation)}).to_string()
}

fn misfit(violation: SchemaViolation) -> MisfitAnswer {
    let name = String::from_utf8_lossy(violation.key.name());
    MisfitAnswer {
        key: format!("{}/{name}", violation.key.namespace()),
        field: violation.field,
        rule: violation.rule,
        message: violation.message,
    }
}

/// A replica of 0.3.0 would refuse valid writes by an extended schema, or recurse without end. It
/// therefore finds an empty schema, and leaves the verdict to the node.
fn for_replica(schema: &MeshSchema) -> serde_json::Value {
    let answer = shown(schema);
    if rules_of(schema).is_extended() {
        return json!({"pattern": answer.pattern, "schema": {}, "extended": answer.schema});
    }
    json!(answer)
}

fn shown(schema: &MeshSchema) -> SchemaAnswer {
    SchemaAnswer {
        pattern: schema.pattern().into(),
        schema: schema.json().parse().unwrap_or_default(),
    }
}

fn no_schema() -> DoorFailure {
    DoorFailure::missing(
        "no_schema",
        "this pattern has no schema: `meshwork schema show` lists the patterns",
    )
}

impl From<SetSchema> for DoorFailure {
    fn from(error: SetSchema) -> Self {
        match error {
            SetSchema::Setting(error) => error.into(),
            SetSchema::TooMany => Self::full("too_many", error),
            SetSchema::Pattern | SetSchema::Invalid(_) | SetSchema::TooLarge | _ => {
                Self::bad("bad_schema", error)
            }
        }
    }
}
