//! `/v1/leaves`, and the listing and revocation of tickets.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use meshwork_membership::NodeId;
use meshwork_node::LeafId;
use meshwork_node::internals::fleet::LeafCounts;
use meshwork_sync::{Grant, Right};
use serde::Deserialize;

use super::members::id_of;
use super::tokens::grants;
use super::{Door, DoorFailure, Json, JsonResult, Parameters, Parsed};
use crate::answers::Done;
use crate::answers::fleet::{LeafLabels, LeafPage, LeafReplaced, TicketList};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct LeafQuery {
    /// Only leaves with an id that begins with this text.
    id: Option<String>,
    /// Only leaves after this id.
    after: Option<String>,
    /// The maximum number of leaves, up to 1,000.
    limit: Option<usize>,
}

/// A ticket to revoke.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct TicketRevocation {
    /// The id of the ticket.
    ticket: String,
    /// Also revokes all leaves that have joined with it.
    #[serde(default)]
    leaves: bool,
}

/// A leaf to revoke.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct LeafRevocation {
    /// The id of the leaf.
    leaf: String,
}

/// New terms for the leaves of a ticket. Without `write`, `read` and `append`, their rights stay.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct LeafLimits {
    /// The id of the ticket.
    ticket: String,
    /// Keys that the leaves may write and read, by their beginnings.
    #[serde(default)]
    write: Vec<String>,
    /// Keys that they may only read.
    #[serde(default)]
    read: Vec<String>,
    /// Logs to which they may append.
    #[serde(default)]
    append: Vec<String>,
    /// The limited members that serve them, by name or id. Without it, these stay.
    via: Option<Vec<String>>,
    /// The rate of each leaf.
    changes_per_second: Option<u32>,
    /// The quota of each leaf.
    bytes_per_day: Option<u64>,
}

/// Changes of the labels of a leaf.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct LabelChanges {
    /// The id of the leaf, or the name that it holds.
    leaf: String,
    /// The new values. Null removes a label, and labels that are not named stay.
    labels: BTreeMap<String, Option<String>>,
}

/// A name that is to pass to another device.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct LeafReplacement {
    /// The name.
    name: String,
}

const PAGE_MAX: usize = 1_000;

pub(super) async fn tickets(door: Door) -> JsonResult<TicketList> {
    let tickets = door.mesh.tickets().await.ok_or_else(DoorFailure::stopped)?;
    Ok(Json(TicketList { tickets }))
}

pub(super) async fn revoke_ticket(
    door: Door,
    Parsed(wanted): Parsed<TicketRevocation>,
) -> JsonResult<Done> {
    match wanted.leaves {
        true => door.mesh.revoke_leaves(&wanted.ticket).await?,
        false => door.mesh.revoke_ticket(&wanted.ticket).await?,
    }
    Ok(Json(Done {}))
}

pub(super) async fn leaves(
    door: Door,
    Parameters(wanted): Parameters<LeafQuery>,
) -> JsonResult<LeafPage> {
    let limit = wanted.limit.unwrap_or(PAGE_MAX).clamp(1, PAGE_MAX);
    let [begin, after] = [wanted.id, wanted.after].map(|it| {
        it.unwrap_or_default()
            .to_lowercase()
            .chars()
            .take(32)
            .collect::<String>()
    });
    let leaves = door.mesh.leaves(&begin, &after, limit).await?;
    let counts = door.mesh.shared::<LeafCounts>();
    Ok(Json(LeafPage {
        next: leaves.get(limit - 1).map(|it| it.id.clone()),
        leaves,
        connected_here: counts.connected.load(Ordering::Relaxed),
    }))
}

pub(super) async fn revoke_leaf(
    door: Door,
    Parsed(wanted): Parsed<LeafRevocation>,
) -> JsonResult<Done> {
    let id = wanted
        .leaf
        .parse::<LeafId>()
        .map_err(|error| DoorFailure::bad("bad_leaf", error))?;
    door.mesh.revoke_leaf(id).await?;
    Ok(Json(Done {}))
}

pub(super) async fn label(
    door: Door,
    Parsed(wanted): Parsed<LabelChanges>,
) -> JsonResult<LeafLabels> {
    let labels = door.mesh.label_leaf(&wanted.leaf, wanted.labels).await?;
    Ok(Json(LeafLabels { labels }))
}

pub(super) async fn replace(
    door: Door,
    Parsed(wanted): Parsed<LeafReplacement>,
) -> JsonResult<LeafReplaced> {
    let revoked = door.mesh.replace_leaf(&wanted.name).await?;
    let revoked = revoked.map(|it| it.to_string());
    Ok(Json(LeafReplaced { revoked }))
}

pub(super) fn append_grants(prefixes: &[String]) -> Result<Vec<Grant>, DoorFailure> {
    let mut grants = grants(prefixes, &[])?;
    grants.iter_mut().for_each(|it| it.right = Right::Append);
    Ok(grants)
}

pub(super) async fn gateways(door: &Door, names: &[String]) -> Result<Vec<NodeId>, DoorFailure> {
    let status = door.status().await?;
    names.iter().map(|it| id_of(status.find(it)?)).collect()
}

pub(super) async fn limit(door: Door, Parsed(wanted): Parsed<LeafLimits>) -> JsonResult<Done> {
    let grants = [
        grants(&wanted.write, &wanted.read)?,
        append_grants(&wanted.append)?,
    ]
    .concat();
    let grants = Some(grants).filter(|it| !it.is_empty());
    if let Some(via) = &wanted.via {
        let gateways = gateways(&door, via).await?;
        door.mesh.set_gateways(&wanted.ticket, gateways).await?;
    }
    door.mesh
        .limit_leaves(
            &wanted.ticket,
            grants,
            wanted.changes_per_second,
            wanted.bytes_per_day,
        )
        .await?;
    Ok(Json(Done {}))
}
