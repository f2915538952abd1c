//! The node itself: its state, invitations, leaving and stopping.

use std::time::Duration;

use axum::Extension;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use meshwork_crdt::CausalContext;
use meshwork_membership::NodeId;
use meshwork_net::{NetStats, RefuseReason};
use meshwork_node::internals::access::Access;
use meshwork_node::internals::admin::{
    describe_late_renewals, describe_rollback, link_rates, own_usage, zone_backlogs,
};
use meshwork_node::internals::backup::{archive_statuses, loss_answers};
use meshwork_node::internals::fleet::bind_ticket;
use meshwork_node::internals::mesh::{LastCopies, unsafe_contents};
use meshwork_node::{Options, RequestError, TicketTerms};
use meshwork_protocol::Status;
use meshwork_sync::{Key, Level, ReadError};
use serde::Deserialize;

use super::fleet::{append_grants, gateways};
use super::partial_lists::{ListExtentChoice, choose_list};
use super::request::is_one;
use super::status::JSON;
use super::tally::reason_name;
use super::tokens::grants;
use super::{Door, DoorFailure, Json, JsonResult, Parameters, Parsed, hangs, metrics};
use crate::answers::Done;
use crate::answers::node::{
    InviteAnswer, LinkRates, Liveness, NetTraffic, NodeLeft, NodeReport, NodeStays, Readiness,
};

const QUORUM_ANSWERS_WITHIN: Duration = Duration::from_secs(2);

pub(super) async fn health() -> Json<Liveness> {
    let status = "ok".to_owned();
    Json(Liveness { status })
}

/// Probes have always been free to add parameters, so unknown ones are ignored.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(super) struct ReadyQuery {
    /// Further conditions, separated by commas. `quorum`: this node reaches a quorum of the
    /// replicas of all keys. `strong`: it reaches a majority of the voters.
    need: String,
}

/// Reports whether the node accepts writes. Partitions that are still being backfilled do not
/// matter, because the node answers for them with the data of other replicas.
pub(super) async fn ready(
    door: Door,
    Parameters(query): Parameters<ReadyQuery>,
) -> Result<Response, DoorFailure> {
    let status = door.mesh.status().await;
    let store = match &status {
        None => Some("the node has stopped".to_owned()),
        Some(status) => status.store_failure.clone(),
    };

    let mut lacks = Vec::new();
    for service in query.need.split(',').filter(|it| !it.is_empty()) {
        if !has_service(&door, status.as_ref(), service).await? {
            lacks.push(service.to_owned());
        }
    }

    let ready = Readiness {
        ready: store.is_none() && lacks.is_empty(),
        lacks,
        filling: status.as_ref().map_or(0, |it| it.partitions_filling),
        store: store.unwrap_or_else(|| "ok".to_owned()),
        // By default the strong group does not count, because ordinary keys need no majority.
        strong: status.and_then(|status| status.strong.no_majority),
    };
    let code = match ready.ready {
        true => StatusCode::OK,
        false => StatusCode::SERVICE_UNAVAILABLE,
    };
    Ok((code, Json(ready)).into_response())
}

async fn has_service(
    door: &Door,
    status: Option<&Status>,
    service: &str,
) -> Result<bool, DoorFailure> {
    match service {
        "quorum" => {
            // A node that has just started may still believe that all members run.
            let has_members = status.is_some_and(|it| !it.seeks_members && !it.isolated);
            let replicas = door.mesh.availability().await;
            let has_replicas = replicas.is_some_and(|it| it.partitions_without_quorum == 0);
            Ok(has_members && has_replicas && !is_quorum_silent(door).await?)
        }
        "strong" => Ok(status.is_some_and(|it| it.strong.majority == Some(true))),
        _ => Err(DoorFailure::bad(
            "bad_query",
            "`need` takes `quorum`, `strong` or `quorum,strong`",
        )),
    }
}

/// Whether a read at `quorum` gets no answer. The failure detector needs far longer to find that out.
async fn is_quorum_silent(door: &Door) -> Result<bool, DoorFailure> {
    let key = Key::parse("meshwork.answers/ready")?;
    let options = Options {
        timeout: QUORUM_ANSWERS_WITHIN,
        ..Options::level(Level::Quorum)
    };

    let read = door.mesh.read(&key, CausalContext::new(), options).await;
    Ok(matches!(
        read,
        Err(RequestError::Refused(
            ReadError::Timeout { .. } | ReadError::Unavailable { .. }
        ))
    ))
}

/// Earlier releases have ignored all parameters, so unknown ones still are.
#[derive(Debug, Default, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub(super) struct StatusQuery {
    /// `1`: ask the connected members for their room. A silent member delays the answer by a second.
    room: Option<u8>,
}

pub(super) async fn status(
    door: Door,
    Parameters(query): Parameters<StatusQuery>,
) -> JsonResult<NodeReport> {
    let mesh = &door.mesh;
    let room = match is_one("room", query.room)? {
        true => mesh.room().await,
        false => None,
    };

    let status = door.status().await?;
    let me = status.members.iter().find(|member| member.me);
    let neighbours = mesh.neighbours().await.unwrap_or_default();
    let availability = mesh.availability().await.unwrap_or_default();
    let losses = loss_answers(mesh, &status, &availability).await;

    Ok(Json(NodeReport {
        losses,
        hanging: hangs::find(&door).await,
        room,
        undelivered_bytes: unsafe_contents(mesh).bytes,
        id: mesh.id().to_string(),
        name: me.map(|me| me.name.clone()).unwrap_or_default(),
        mesh: mesh.mesh_name().to_owned(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        commit: crate::internals::COMMIT.get().map(ToString::to_string),
        pid: std::process::id(),
        listen: mesh.addresses(),
        http: door.url.clone(),
        net: net(mesh.net_stats()),
        status,
        availability,
        failing_services: door.calls.caller().services().failing(),
        archives: archive_statuses(&door.mesh),
        mesh_links: super::links::statuses(&door).await,
        zones: zone_backlogs(mesh).await,
        neighbours: neighbours
            .in_sync
            .iter()
            .map(|(id, it)| (id.to_string(), *it))
            .collect(),
        unreplicated: neighbours.unreplicated,
        rollback: describe_rollback(mesh).await,
        late_renewals: describe_late_renewals(mesh).await,
        link_rates: link_rates(&door.mesh)
            .map(|(id, up, down)| (id.to_string(), LinkRates { up, down }))
            .collect(),
    }))
}

fn net(stats: NetStats) -> NetTraffic {
    let by_reason = |counts: Vec<(RefuseReason, u64)>| {
        let counts = counts.into_iter();
        counts
            .map(|(reason, count)| (reason_name(reason).to_owned(), count))
            .collect()
    };
    NetTraffic {
        links: stats.links,
        bytes_in: stats.bytes_in,
        bytes_out: stats.bytes_out,
        frames_in: stats.frames_in,
        frames_out: stats.frames_out,
        dials: stats.dials,
        dials_failed: stats.dials_failed,
        relaying: stats.relaying,
        relayed: stats.relayed,
        relays_refused: stats.relays_refused,
        handshakes_dropped: stats.handshakes_dropped,
        refused: by_reason(stats.refused),
        refused_by_peers: by_reason(stats.refused_by_peers),
    }
}

pub(super) async fn metrics(door: Door) -> Response {
    let status = door.mesh.status().await;
    let links = super::links::statuses(&door).await;
    let page = metrics::page(
        status.as_ref(),
        &door.mesh.net_stats(),
        &door.tally,
        door.calls.caller().services(),
        &door.mesh.shared(),
        door.started_s,
    ) + &metrics::archives(&archive_statuses(&door.mesh))
        + &metrics::mesh_links(&links)
        + &metrics::hanging(&hangs::find(&door).await);
    let mut page = page + &metrics::zones(&zone_backlogs(&door.mesh).await);
    page += &metrics::room(&own_usage(&door.mesh).unwrap_or_default());
    if let Some((status, replicas)) = status.zip(door.mesh.availability().await) {
        page += &metrics::losses(&loss_answers(&door.mesh, &status, &replicas).await);
    }
    ([(header::CONTENT_TYPE, metrics::CONTENT_TYPE)], page).into_response()
}

pub(super) async fn openapi() -> Response {
    ([(header::CONTENT_TYPE, JSON)], OPENAPI).into_response()
}

/// The description of this API.
pub(super) const OPENAPI: &str = include_str!("../openapi.json");

/// The validity and the rights of a ticket.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct Invitation {
    /// How long the ticket is valid.
    #[cfg_attr(test, schemars(range(min = 1, max = INVITE_S_MAX)))]
    valid_for_s: u64,
    /// Keys that the new machine may write and read, by their beginnings, such as `notes/`. Without
    /// `write` and `read`, the machine has no limits. Without `uses`, only the node that issued
    /// a ticket with limits accepts it.
    write: Vec<String>,
    /// Keys that the new machine may only read, by their beginnings.
    read: Vec<String>,
    /// With `partial`, the new machine learns nothing about members with which it shares no key. This
    /// needs `write` or `read`, and is then the default.
    member_list: Option<ListExtentChoice>,
    /// Logs to which a leaf may append without reading them, by their beginnings.
    append: Vec<String>,
    /// Limited members that serve the leaves beside the administrators, by name or id.
    via: Vec<String>,
    /// Admits a short-lived worker: it holds no replicas, delivers its writes when it stops, and then
    /// disappears from the member list.
    ephemeral: bool,
    /// The number of machines that can join, up to 100,000. With this field, `leaf`, or more than 30
    /// days, other administrators accept the ticket, and `{id}` in a right stands for the id of each machine.
    uses: Option<u32>,
    /// Admits leaves instead of members. In their rights, `{name}` stands for the name of each leaf,
    /// and any other word in braces for a label.
    leaf: bool,
    /// The rate of each leaf, 100 by default.
    changes_per_second: Option<u32>,
    /// The quota of each leaf, 64 MiB by default.
    bytes_per_day: Option<u64>,
}

impl Default for Invitation {
    fn default() -> Self {
        Self {
            valid_for_s: 3_600,
            write: Vec::new(),
            read: Vec::new(),
            member_list: None,
            append: Vec::new(),
            via: Vec::new(),
            ephemeral: false,
            uses: None,
            leaf: false,
            changes_per_second: None,
            bytes_per_day: None,
        }
    }
}

pub(super) async fn invite(
    door: Door,
    Extension(access): Extension<Access>,
    Parsed(mut wanted): Parsed<Invitation>,
) -> JsonResult<InviteAnswer> {
    if !(1..=INVITE_S_MAX).contains(&wanted.valid_for_s) {
        let message = format!("valid_for_s must be from 1 to {INVITE_S_MAX}");
        return Err(DoorFailure::bad("bad_duration", message));
    }
    let Access::Granted(id, token) = &access else {
        return issue(&door, wanted).await;
    };
    let ends_s = token.expires_ms.unwrap_or(u64::MAX) / 1_000;
    let left_s = ends_s.saturating_sub(meshwork_base::wall_clock::now_s());
    wanted.valid_for_s = wanted.valid_for_s.min(left_s);
    let Json(answer) = issue(&door, wanted).await?;
    bind_ticket(&door.mesh, &answer.ticket, answer.expires_s, id, token).await?;
    Ok(Json(answer))
}

async fn issue(door: &Door, wanted: Invitation) -> JsonResult<InviteAnswer> {
    let valid_for = Duration::from_secs(wanted.valid_for_s);
    let mut grants = grants(&wanted.write, &wanted.read)?;
    if wanted.leaf && wanted.member_list == Some(ListExtentChoice::Partial) {
        let message = "a leaf has no member list: leave `member_list` out";
        return Err(DoorFailure::bad("bad_ticket", message));
    }
    let mesh = choose_list(door, wanted.member_list, &mut grants).await?;

    let mut terms = TicketTerms::new(wanted.uses.unwrap_or(1), valid_for);
    (terms.grants, terms.is_ephemeral) = (grants.clone(), wanted.ephemeral);
    if !wanted.leaf && wanted.append.len() + wanted.via.len() > 0 {
        let message = "`append` and `via` need a ticket for leaves";
        return Err(DoorFailure::bad("bad_ticket", message));
    }
    if wanted.leaf {
        terms.grants.extend(append_grants(&wanted.append)?);
        terms.gateways = gateways(door, &wanted.via).await?;
        terms.changes_per_second = wanted
            .changes_per_second
            .unwrap_or(terms.changes_per_second);
        terms.bytes_per_day = wanted.bytes_per_day.unwrap_or(terms.bytes_per_day);
        let expires_s = meshwork_base::wall_clock::now_s() + wanted.valid_for_s;
        return Ok(Json(InviteAnswer {
            ticket: mesh.invite_leaves(terms).await?,
            expires_s,
        }));
    }
    let ticket = match Some(grants).filter(|grants| !grants.is_empty()) {
        _ if wanted.uses.is_some() || wanted.valid_for_s > SINGLE_INVITE_S_MAX => {
            mesh.invite_many(terms).await?
        }
        limits if wanted.ephemeral => mesh.invite_ephemeral(valid_for, limits).await?,
        None => mesh.invite(valid_for).await?,
        Some(grants) => mesh.invite_limited(valid_for, grants).await?,
    };
    Ok(Json(InviteAnswer {
        ticket: ticket.to_string(),
        expires_s: ticket.expires_s,
    }))
}

/// How to leave the mesh.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub(super) struct LeaveQuery {
    /// How long to wait for other replicas to take the data over.
    #[cfg_attr(test, schemars(range(max = PATIENCE_S_MAX)))]
    patience_s: u64,
    /// Leaves even if no other member has taken some files. A patience of 0 has the same effect.
    accept_loss: bool,
}

impl Default for LeaveQuery {
    fn default() -> Self {
        Self {
            patience_s: 30,
            accept_loss: false,
        }
    }
}

pub(super) async fn leave(door: Door, Parsed(wanted): Parsed<LeaveQuery>) -> JsonResult<NodeLeft> {
    if wanted.patience_s > PATIENCE_S_MAX {
        let message = format!("patience_s must be at most {PATIENCE_S_MAX}");
        return Err(DoorFailure::bad("bad_duration", message));
    }
    let patience = Duration::from_secs(wanted.patience_s);
    let last_copies = if wanted.accept_loss {
        LastCopies::AreLost
    } else {
        LastCopies::Stay
    };
    let departure = door.leave(patience, last_copies).await?;
    Ok(Json(NodeLeft {
        handed_over: departure.handed_over,
        files_left: departure.files_left,
    }))
}

pub(super) async fn stay(door: Door) -> Json<NodeStays> {
    let stays = door.mesh.stay().await;
    Json(NodeStays { stays })
}

pub(super) async fn stop(door: Door) -> JsonResult<Done> {
    door.begin_stop()?;
    Ok(Json(Done {}))
}

/// The broken connections to simulate.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct Cut {
    /// The ids of the members at the other end.
    #[cfg_attr(test, schemars(inner(regex(pattern = "^[0-9a-fA-F]{64}$"))))]
    nodes: Vec<String>,
}

pub(super) async fn cut(door: Door, Parsed(cut): Parsed<Cut>) -> JsonResult<Done> {
    if !door.faults {
        let message = "this node does not simulate faults: start it with --allow-faults";
        return Err(DoorFailure::forbidden("faults_off", message));
    }
    let nodes: Result<Vec<NodeId>, _> = cut.nodes.iter().map(|node| node.parse()).collect();
    let nodes = nodes
        .map_err(|error: meshwork_membership::ParseNodeId| DoorFailure::bad("bad_node", error))?;
    door.mesh.cut(nodes);
    Ok(Json(Done {}))
}

/// 30 days.
const SINGLE_INVITE_S_MAX: u64 = 30 * 24 * 3_600;
/// 30 years.
const INVITE_S_MAX: u64 = 30 * 366 * 24 * 3_600;
/// One day.
const PATIENCE_S_MAX: u64 = 24 * 3_600;
