//! `/v1/sync`, `/v1/copied` and `/v1/where`: whether writes have arrived, and at which replicas.

use std::collections::BTreeMap;

use axum::Extension;
use meshwork_membership::NodeId;
use meshwork_node::internals::access::Access;
use meshwork_node::internals::keys::{await_second_copy, locate_versions};
use meshwork_node::internals::mesh::{copies_least, file_contents, unsafe_contents};
use meshwork_node::internals::transfer::Contents;
use meshwork_node::{RequestError, SyncError};
use meshwork_protocol::{MemberStatus, Status};
use meshwork_sync::{Copy, Key, Undelivered};
use serde::Deserialize;

use super::file_sources::file_sources;
use super::request::options;
use super::vectors::{describe, writer_names};
use super::watch::parse;
use super::{Door, DoorFailure, Json, JsonResult, KeyPath, Parameters};
use crate::answers::members::{CopyStatus, DeliveryStatus, KeyPlaces, ReplicaState};
use crate::answers::vectors::KeyCopies;

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct SyncQuery {
    /// `namespace/` and the first characters of names. Only these keys count. Partitions that have
    /// to be synced first count in any case.
    prefix: Option<String>,
    timeout_ms: Option<u64>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct TimeQuery {
    timeout_ms: Option<u64>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct CopiedQuery {
    /// `namespace/name`. Without it, the latest 1,024 writes to all keys count.
    key: Option<String>,
}

pub(super) async fn copied(
    door: Door,
    Parameters(CopiedQuery { key }): Parameters<CopiedQuery>,
) -> JsonResult<CopyStatus> {
    let key = key.as_deref().map(Key::parse).transpose()?;
    let is_copied = await_second_copy(&door.mesh, key.as_ref()).await;
    let only_here = !is_copied.ok_or_else(DoorFailure::stopped)?;
    Ok(Json(CopyStatus { only_here }))
}

pub(super) fn replica(id: NodeId, status: &Status) -> ReplicaState {
    let id = id.to_string();
    let known = status.members.iter().find(|member| member.id == id);
    let name = known.map(|member| member.name.clone());
    let connected = |member: &MemberStatus| member.connected || member.me;
    ReplicaState {
        name: name.unwrap_or_default(),
        state: known.map_or("unknown", |member| member.state).into(),
        for_seconds: known.map_or(0, |member| member.for_seconds),
        connected: known.is_some_and(connected),
        unreached: known.and_then(|member| member.unreached.clone()),
        waiting: None,
        copy: None,
        id,
    }
}

pub(super) async fn sync(
    door: Door,
    Parameters(SyncQuery { prefix, timeout_ms }): Parameters<SyncQuery>,
) -> JsonResult<DeliveryStatus> {
    let prefix = prefix.as_deref().map(parse).transpose()?;
    let patience = options(None, timeout_ms)?.timeout;
    let shown = match door.mesh.synced_under(prefix.clone(), patience).await {
        Ok(()) => DeliveryStatus {
            synced: true,
            copies: copies_least(&door.mesh, prefix).await,
            ..DeliveryStatus::default()
        },
        Err(RequestError::Refused(SyncError::Files(files))) => {
            let status = door.status().await?;
            let servers = file_contents(&door.mesh).map(Contents::servers);
            let servers = servers
                .into_iter()
                .flatten()
                .filter(|it| *it != door.mesh.id());
            DeliveryStatus {
                files: Some(files),
                bytes: unsafe_contents(&door.mesh).bytes,
                waits_for: servers.map(|id| replica(id, &status)).collect(),
                ..DeliveryStatus::default()
            }
        }
        Err(RequestError::Refused(SyncError::Alone)) => DeliveryStatus {
            alone: true,
            ..DeliveryStatus::default()
        },
        Err(RequestError::Refused(SyncError::Waiting(undelivered))) => {
            let status = door.status().await?;
            waiting(undelivered, &status)
        }
        Err(RequestError::Stopped | RequestError::Group(_)) => return Err(DoorFailure::stopped()),
        Err(error) => return Err(DoorFailure::internal(error)),
    };
    Ok(Json(shown))
}

fn waiting(undelivered: Undelivered, status: &Status) -> DeliveryStatus {
    let Undelivered {
        keys,
        bytes,
        partitions,
        waits_for,
        ..
    } = undelivered;
    let waits_for = waits_for.into_iter().map(|(id, waiting)| ReplicaState {
        waiting: Some(waiting),
        ..replica(id, status)
    });
    DeliveryStatus {
        synced: false,
        copies: None,
        files: None,
        alone: false,
        keys,
        bytes,
        partitions,
        waits_for: waits_for.collect(),
    }
}

pub(super) async fn locate(
    door: Door,
    Extension(access): Extension<Access>,
    KeyPath(key): KeyPath,
    Parameters(TimeQuery { timeout_ms }): Parameters<TimeQuery>,
) -> JsonResult<KeyCopies> {
    let timeout = options(None, timeout_ms)?.timeout;
    let (located, mut versions) = locate_versions(&door.mesh, &key, timeout).await?;
    if !located.is_known {
        let mut copies = located.replicas.iter();
        return Err(match copies.any(|(_, copy)| *copy == Copy::Unknown) {
            true => DoorFailure::not_found_stale(),
            false => DoorFailure::not_found(),
        });
    }
    let status = door.status().await?;
    versions.retain(|id, version| {
        let is_replica = located.replicas.iter().any(|it| it.0 == *id);
        is_replica || located.keepers.contains(id) || !version.is_empty()
    });
    let all = Vec::from_iter(versions.values());
    let versions = Vec::from_iter(versions.iter().map(|(id, version)| {
        let member = replica(*id, &status);
        describe((member.id, member.name), version, &all)
    }));
    let replicas = located.replicas.into_iter().map(|(id, copy)| ReplicaState {
        copy: Some(match copy {
            Copy::Whole => "whole".into(),
            Copy::Behind => "behind".into(),
            Copy::Unknown => "unknown".into(),
        }),
        ..replica(id, &status)
    });
    let replicas = replicas.collect();
    let keepers = located.keepers.into_iter();
    let keepers = keepers.map(|id| replica(id, &status)).collect();
    let mut gathered = status.gathered.iter();
    let gathered = gathered.find(|of| of.namespace == key.namespace());
    let places = KeyPlaces {
        replicas,
        keepers,
        copies: gathered.and_then(|of| of.copies),
    };
    let sources = file_sources(&door.mesh, key, timeout).await;
    let mut copies = KeyCopies {
        places,
        versions,
        writers: BTreeMap::new(),
        content: None,
        file_copies: None,
        providers: None,
    };
    if let Some((content, file_copies, providers)) = sources {
        copies.content = content;
        copies.file_copies = Some(file_copies);
        copies.providers = Some(providers);
    }
    copies.writers = writer_names(&copies, &status, &access, &door.mesh).await;
    Ok(Json(copies))
}
