//! `/v1/versions`, `/v1/deleted` and `/v1/undelete`: deleted and overwritten values.

use std::collections::BTreeSet;

use axum::Extension;
use axum::http::Uri;
use meshwork_membership::NodeId;
use meshwork_node::internals::access::Access;
use meshwork_node::internals::values::{ValueReader, shown_values};
use meshwork_node::{Mesh, PresentValue, UndeleteError, WantedVersion};
use meshwork_sync::{HistoryPage, PastVersion};
use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};

use super::names::{after, behind};
use super::request::{is_one, options};
use super::watch::parse;
use super::{Door, DoorFailure, Json, JsonResult, KeyPath, Parameters};
use crate::answers::bytes::Bytes;
use crate::answers::history::{
    DeletedKey, DeletedPage, KeyVersion, PurgedVersions, RestoredVersion, VersionsPage,
};
use crate::answers::members::NamedMember;

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct VersionsQuery {
    /// Return only this version, with its value of any length.
    #[cfg_attr(test, schemars(regex(pattern = "^[0-9a-f]{1,16}$")))]
    version: Option<String>,
    /// List only values that were superseded before this time: `before_ms` of the previous answer.
    before_ms: Option<u64>,
    timeout_ms: Option<u64>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct DeletedQuery {
    /// `namespace/` and the first characters of names.
    prefix: String,
    /// List only keys after this one: `next` of the previous answer.
    #[serde(rename = "after")]
    _after: Option<String>,
    timeout_ms: Option<u64>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct UndeleteQuery {
    /// The version to restore, as listed by `GET /v1/versions`; by default the latest.
    #[cfg_attr(test, schemars(regex(pattern = "^[0-9a-f]{1,16}$")))]
    version: Option<String>,
    /// Restore the value that the key had at this time, in milliseconds since 1970.
    at_ms: Option<u64>,
    /// `1` overwrites the present value of the key, which can then be restored like any overwritten
    /// value.
    #[cfg_attr(test, schemars(with = "Option<crate::forms::ZeroOrOne>"))]
    replace: Option<u8>,
    level: Option<String>,
    timeout_ms: Option<u64>,
}

/// A version whose values are JSON already.
type ShownVersion = KeyVersion<Box<RawValue>>;

pub(super) async fn list(
    door: Door,
    Extension(access): Extension<Access>,
    KeyPath(key): KeyPath,
    Parameters(asked): Parameters<VersionsQuery>,
) -> JsonResult<VersionsPage<ShownVersion>> {
    let timeout = options(None, asked.timeout_ms)?.timeout;
    let id = asked.version.as_deref().map(version_id).transpose()?;
    let page = match id {
        Some(id) => HistoryPage {
            versions: vec![access.past().version(&door.mesh, &key, id, timeout).await?],
            ..HistoryPage::default()
        },
        None => {
            access
                .past()
                .history(&door.mesh, &key, asked.before_ms, timeout)
                .await?
        }
    };
    let (mesh, versions) = (door.mesh.clone(), page.versions);
    let show = move || {
        versions
            .iter()
            .map(|version| show(&mesh, version))
            .collect()
    };
    let versions: Result<Vec<ShownVersion>, _> = door.limits().busy_work(door.user(), show).await?;
    Ok(Json(VersionsPage {
        versions: versions?,
        before_ms: page.before_ms,
        silent: silent(&door.mesh, &page.silent).await,
    }))
}

fn show(mesh: &Mesh, version: &PastVersion) -> Result<ShownVersion, DoorFailure> {
    let object = version.object();
    let values = object.as_ref();
    let values = values.map(|object| to_raw_value(&shown_values(object, ValueReader::of(mesh))));
    let values = values.transpose();
    Ok(KeyVersion {
        version: format!("{:016x}", version.id),
        until_ms: version.until_ms,
        deleted: version.deleted,
        bytes: version.bytes,
        values: values.map_err(DoorFailure::internal)?,
    })
}

pub(super) async fn purge(
    door: Door,
    KeyPath(key): KeyPath,
    Parameters(asked): Parameters<VersionsQuery>,
) -> JsonResult<PurgedVersions> {
    if asked.version.is_some() || asked.before_ms.is_some() {
        let message =
            "a purge deletes all earlier values of a key: leave out version and before_ms";
        return Err(DoorFailure::bad("bad_query", message));
    }
    let timeout = options(None, asked.timeout_ms)?.timeout;
    let page = door.mesh.purge_history(&key, timeout).await?;
    Ok(Json(PurgedVersions {
        purged: page.purged,
        silent: silent(&door.mesh, &page.silent).await,
    }))
}

pub(super) async fn deleted(
    door: Door,
    Extension(access): Extension<Access>,
    uri: Uri,
    Parameters(asked): Parameters<DeletedQuery>,
) -> JsonResult<DeletedPage> {
    let prefix = parse(&asked.prefix)?;
    let namespace = prefix.namespace.clone();
    let behind = after(&uri).map(|after| behind(Some(&prefix), after));
    let timeout = options(None, asked.timeout_ms)?.timeout;
    let past = access.past();
    let keys = past.deleted_keys(&door.mesh, &prefix, behind.transpose()?, timeout);
    let page = keys.await?;
    let whole = |name: &[u8]| Bytes([namespace.as_bytes(), b"/", name].concat().into());
    let deleted = page.deleted.iter().map(|key| DeletedKey {
        key: whole(&key.name),
        at_ms: key.at_ms,
    });
    Ok(Json(DeletedPage {
        deleted: deleted.collect(),
        next: page.after.as_deref().map(|name| whole(name)),
        lost_until_ms: page.lost_until_ms,
        silent: silent(&door.mesh, &page.silent).await,
    }))
}

pub(super) async fn undelete(
    door: Door,
    Extension(access): Extension<Access>,
    KeyPath(key): KeyPath,
    Parameters(asked): Parameters<UndeleteQuery>,
) -> JsonResult<RestoredVersion> {
    let options = options(asked.level.as_deref(), asked.timeout_ms)?;
    let wanted = match (asked.version.as_deref(), asked.at_ms) {
        (None, None) => WantedVersion::Latest,
        (Some(version), None) => WantedVersion::Id(version_id(version)?),
        (None, Some(at_ms)) => WantedVersion::At(at_ms),
        (Some(_), Some(_)) => {
            let message = "send either version or at_ms, not both";
            return Err(DoorFailure::bad("bad_query", message));
        }
    };
    let present = match is_one("replace", asked.replace)? {
        true => PresentValue::IsReplaced,
        false => PresentValue::Stays,
    };
    let wanted = access.past().restorable(&door.mesh, &key, wanted).await?;
    let undeleted = door.mesh.undelete(&key, wanted, present, options).await?;
    Ok(Json(RestoredVersion {
        version: format!("{:016x}", undeleted.id),
        until_ms: undeleted.until_ms,
        acknowledged: undeleted.acknowledged,
    }))
}

pub(super) fn version_id(text: &str) -> Result<u64, DoorFailure> {
    u64::from_str_radix(text, 16).map_err(|_no_number| {
        let message = "version must be that of an entry in GET /v1/versions";
        DoorFailure::bad("bad_version", message)
    })
}

async fn silent(mesh: &Mesh, members: &BTreeSet<NodeId>) -> Vec<NamedMember> {
    let known = match members.is_empty() {
        true => None,
        false => mesh.status().await,
    };
    let known = known.map_or_else(Vec::new, |status| status.members);
    let named = members.iter().map(|id| {
        let id = id.to_string();
        let member = known.iter().find(|member| member.id == id);
        let name = member.map_or_else(|| id.clone(), |member| member.name.clone());
        NamedMember { id, name }
    });
    named.collect()
}

impl From<UndeleteError> for DoorFailure {
    fn from(error: UndeleteError) -> Self {
        match error {
            UndeleteError::NotFound { .. } => Self::missing("no_version", error),
            UndeleteError::HasValue => Self::conflict("has_value", error),
            UndeleteError::Unwritable => Self::conflict("unwritable", error),
            UndeleteError::NoContent => Self::conflict("no_content", error),
            UndeleteError::Read(error) => error.into(),
            UndeleteError::Write(error) => error.into(),
            _ => Self::internal(error),
        }
    }
}
