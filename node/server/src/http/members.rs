//! The members of the mesh and their addresses.

use std::collections::BTreeSet;
use std::time::Duration;

use meshwork_membership::{MemberRole, NodeId};
use meshwork_net::Address;
use meshwork_node::MemberTier;
use meshwork_node::internals::admin::is_cold;
use meshwork_node::internals::admin::{self, plan_failover, zone_backlogs, zone_risks};
use meshwork_node::internals::backup::{archive_statuses, loss_answers};
use meshwork_node::internals::holders::{FileLoss, loss_without};
use meshwork_node::internals::mesh::{grants_of_member, remove_dead_member};
use meshwork_node::{RemoveError, RequestError};
use meshwork_protocol::internals::RemoveZones;
use meshwork_protocol::{MemberShare, MemberStatus};
use meshwork_sync::Grant;
use serde::Deserialize;

use super::partial_lists::{ListExtentChoice, choose_list};
use super::tokens::grants;
use super::{Door, DoorFailure, Json, JsonResult, Parsed};
use crate::answers::members::{
    AddressForgotten, AuditReport, DoctorReport, MemberList, MemberRemoved, MemberRights,
    NamedMember, ZonesRemoved,
};

pub(super) async fn list(door: Door) -> JsonResult<MemberList> {
    let status = door.status().await?;
    let members = status.members;
    Ok(Json(MemberList { members }))
}

pub(super) async fn doctor(door: Door) -> JsonResult<DoctorReport> {
    let found = door.mesh.diagnose().await;
    let mut found = found.ok_or_else(DoorFailure::stopped)?;
    let late = archive_statuses(&door.mesh)
        .into_iter()
        .filter(|it| it.problem.is_some() || it.warning.is_some());
    found
        .advice
        .extend(late.map(|status| format!("The {status}")));
    let links = super::links::statuses(&door).await;
    let failing = links.iter().filter(|it| it.is_failing());
    found.advice.extend(failing.map(|it| format!("The {it}")));
    let hanging = super::hangs::find(&door).await;
    found.advice.extend(hanging.into_iter().map(|it| it.text));
    for (zone, backlog) in zone_backlogs(&door.mesh).await {
        let age_s = backlog.age_ms / 1_000;
        if age_s >= ZONE_BEHIND_S {
            found.advice.push(format!("the zone {zone:?} is at least {age_s} s behind this node: check its machines, their room for files, and the line"));
        }
    }
    let replicas = door.mesh.availability().await.unwrap_or_default();
    let losses = loss_answers(&door.mesh, &door.status().await?, &replicas).await;
    found.advice.extend(
        losses
            .iter()
            .filter_map(|it| Some(format!("{}: {}", it.text, it.advice.as_ref()?))),
    );
    Ok(Json(DoctorReport {
        losses,
        network: found,
        zones: zone_risks(&door.mesh).await,
    }))
}

/// The age from which a backlog is a problem, as in the alert rules.
const ZONE_BEHIND_S: u64 = 60;

/// A member to remove.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct MemberRemoval {
    /// The name of the member, its id, or a unique prefix of the id.
    member: String,
    /// Asks a member that is alive to hand its data over and leave, and waits for this. If the
    /// member refuses, it is removed at once.
    #[serde(default)]
    force: bool,
    /// Also removes a member that is alive. Every node closes its connections to the member within
    /// seconds.
    #[serde(default)]
    at_once: bool,
    /// Removes the member even if no other one is known to have some files.
    #[serde(default)]
    accept_loss: bool,
    /// Does the same, unless the loss has grown beyond these `lost_files` of a dry run.
    accepted_loss: Option<FileLoss>,
    /// Only reports the losses.
    #[serde(default)]
    dry_run: bool,
    /// How long to wait for the member to leave, with `force`.
    #[cfg_attr(test, schemars(range(max = PATIENCE_S_MAX)))]
    #[serde(default = "patience_s")]
    patience_s: u64,
}

const fn patience_s() -> u64 {
    30
}

pub(super) async fn remove(
    door: Door,
    Parsed(wanted): Parsed<MemberRemoval>,
) -> JsonResult<MemberRemoved> {
    if wanted.patience_s > PATIENCE_S_MAX {
        let message = format!("patience_s must be at most {PATIENCE_S_MAX}");
        return Err(DoorFailure::bad("bad_duration", message));
    }
    let status = door.status().await?;
    let found = status.find(&wanted.member);
    // The issuer of a new node may be lost before it appears in the list.
    if let (Err(_), Ok(id)) = (&found, wanted.member.parse())
        && !wanted.dry_run
        && door.mesh.shut_out_member(id).await.is_ok()
    {
        return Ok(Json(MemberRemoved {
            id: wanted.member,
            name: "the issuer".into(),
            lost_partitions: 0,
            was_sole_server: false,
            lost_files: None,
        }));
    }
    let member = found?;
    let id = id_of(member)?;
    let shares = door.mesh.availability().await.unwrap_or_default().members;
    let mut lost = shares.get(&member.id).copied().unwrap_or_default();

    // The refusal of this node itself, or of a running member, names a more useful cause.
    let may_go = !member.me && (wanted.force || wanted.at_once || member.state != "alive");
    let is_present = !matches!(member.state, "left" | "removed");
    let lost_files = if may_go && is_present {
        loss_without(&door.mesh, [id].into()).await
    } else {
        None
    };

    if !wanted.dry_run && !wanted.accept_loss {
        check_loss(lost_files.as_ref(), wanted.accepted_loss)?;
    }

    if wanted.dry_run {
        // Nothing changes.
    } else if wanted.force {
        let patience = Duration::from_secs(wanted.patience_s);
        match door.mesh.dismiss_member(id, patience).await {
            Err(RequestError::Refused(RemoveError::Stays)) => door.mesh.shut_out_member(id).await?,
            // A running member has handed its data over.
            Ok(()) if member.state == "alive" => lost = MemberShare::default(),
            dismissed => dismissed?,
        }
    } else if wanted.at_once {
        door.mesh.shut_out_member(id).await?;
    } else {
        remove_dead_member(&door.mesh, id).await?;
    }
    Ok(Json(MemberRemoved {
        id: member.id.clone(),
        name: member.name.clone(),
        lost_partitions: lost.last_copies,
        was_sole_server: lost.was_sole_server,
        lost_files,
    }))
}

fn check_loss(loss: Option<&FileLoss>, accepted: Option<FileLoss>) -> Result<(), DoorFailure> {
    let Some(loss) = loss.filter(|it| it.exceeds(&accepted.unwrap_or_default())) else {
        return Ok(());
    };
    let message = format!(
        "{loss}. To save them, start the machine and run `meshwork leave` there. `meshwork members remove`, or `accept_loss`, accepts the loss"
    );
    Err(DoorFailure::conflict("last_copies", message))
}

/// Zones to remove.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct ZoneRemoval {
    /// The names of the zones.
    zones: BTreeSet<String>,
    /// Whether only to report the members and the cost.
    #[serde(default)]
    dry_run: bool,
    /// Removes the members even if no other one is known to have some files.
    #[serde(default)]
    accept_loss: bool,
    /// Does the same, unless the loss has grown beyond these `lost_files` of a dry run.
    accepted_loss: Option<FileLoss>,
}

pub(super) async fn remove_zones(
    door: Door,
    Parsed(wanted): Parsed<ZoneRemoval>,
) -> JsonResult<ZonesRemoved> {
    let mut members = door.status().await?.members;
    let planned = plan_failover(&door.mesh, wanted.zones.clone()).await;
    let (ids, mut loss) = planned.ok_or_else(DoorFailure::stopped)??;
    members.retain(|it| it.id.parse().is_ok_and(|id| ids.contains(&id)));

    let mut lost_files = None;
    if !ids.is_empty() {
        lost_files = loss_without(&door.mesh, ids.into_iter().collect()).await;
        loss.loses_files = lost_files
            .as_ref()
            .is_some_and(|it| loss.loses_files || it.files > 0);
    }

    if !wanted.dry_run {
        if !wanted.accept_loss {
            check_loss(lost_files.as_ref(), wanted.accepted_loss)?;
        }
        let removed = meshwork_node::internals::admin::remove_zones(&door.mesh, wanted.zones).await;
        removed.ok_or_else(DoorFailure::stopped)??;
    }
    Ok(Json(ZonesRemoved {
        members,
        loss,
        lost_files,
    }))
}

impl From<RemoveZones> for DoorFailure {
    fn from(error: RemoveZones) -> Self {
        match error {
            RemoveZones::Unknown { .. } => Self::missing("no_such_member", error),
            RemoveZones::Own(_) => Self::conflict("myself", error),
            RemoveZones::Connected(_) => Self::conflict("alive", error),
            RemoveZones::NotDown(_) => Self::conflict("early", error),
            RemoveZones::Member(error) => RemoveError::from(error).into(),
        }
    }
}

/// The new role of a member.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct WantedRole {
    /// The name of the member, its id, or a unique prefix of the id.
    member: String,
    /// `server` for a machine that stays on, `cold` for cold storage, or `member` for neither.
    #[cfg_attr(test, schemars(with = "String", extend("enum" = ["server", "member", "cold"])))]
    role: WantedDuty,
}

/// A role, or the mark of cold storage.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum WantedDuty {
    Server,
    Member,
    Ephemeral,
    Cold,
}

pub(super) async fn role(
    door: Door,
    Parsed(wanted): Parsed<WantedRole>,
) -> JsonResult<NamedMember> {
    let status = door.status().await?;
    let member = status.find(&wanted.member)?;
    let (mesh, id) = (&door.mesh, id_of(member)?);
    match wanted.role {
        WantedDuty::Server => mesh.set_role(id, MemberRole::Server).await?,
        WantedDuty::Ephemeral => mesh.set_role(id, MemberRole::Ephemeral).await?,
        WantedDuty::Cold => mesh.set_tier(id, MemberTier::Cold).await?,
        WantedDuty::Member => {
            mesh.set_role(id, MemberRole::Member).await?;
            // A mesh without cold storage stores no tiers.
            if is_cold(mesh, id).await {
                mesh.set_tier(id, MemberTier::Ordinary).await?;
            }
        }
    }
    Ok(Json(NamedMember {
        id: member.id.clone(),
        name: member.name.clone(),
    }))
}

/// The new rights of a member.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct MemberLimits {
    /// The name of the member, its id, or a unique prefix of the id.
    member: String,
    /// Keys that the member may write and read, by their beginnings, such as `notes/`; `*` stands
    /// for all keys.
    #[serde(default)]
    write: Vec<String>,
    /// Keys that the member may only read, by their beginnings.
    #[serde(default)]
    read: Vec<String>,
    /// With `partial`, the member learns nothing about members with which it shares no key. Without
    /// this field, a limited member keeps its kind of list, and any other gets a partial one. With only
    /// this field, the member keeps its keys.
    member_list: Option<ListExtentChoice>,
    /// Lifts all limits of the member.
    #[serde(default)]
    everything: bool,
}

pub(super) async fn limit(
    door: Door,
    Parsed(wanted): Parsed<MemberLimits>,
) -> JsonResult<MemberRights> {
    let status = door.status().await?;
    let member = status.find(&wanted.member)?;
    let present = grants_of_member(&door.mesh, id_of(member)?).await;
    let mut grants = grants(&wanted.write, &wanted.read)?;
    if grants.is_empty() && wanted.member_list.is_some() && !wanted.everything {
        grants.extend(
            present
                .iter()
                .filter(|it| **it != Grant::PARTIAL_LIST)
                .cloned(),
        );
    }
    if wanted.everything != grants.is_empty() {
        let message = "name the keys that the member may write or read, or set `everything`";
        return Err(DoorFailure::bad("bad_grants", message));
    }
    let old = status
        .members
        .iter()
        .find(|member| member.release.is_none());
    if let Some(old) =
        old.filter(|old| !wanted.everything && !matches!(old.state, "left" | "removed"))
    {
        let message = format!(
            "{} runs release 0.1.0, which does not enforce limits: upgrade it first",
            old.name
        );
        return Err(DoorFailure::conflict("old_release", message));
    }

    let (id, mesh) = (
        id_of(member)?,
        choose_list(&door, wanted.member_list, &mut grants).await?,
    );
    mesh.limit_member(id, (!wanted.everything).then(|| grants.clone()))
        .await?;

    // The library adds the default kind of list.
    if !grants.contains(&Grant::PARTIAL_LIST) {
        let stored = grants_of_member(&mesh, id).await.into_iter();
        grants.extend(stored.filter(|it| *it == Grant::PARTIAL_LIST));
    }
    Ok(Json(MemberRights {
        id: member.id.clone(),
        name: member.name.clone(),
        may: grants.iter().map(Grant::to_string).collect(),
    }))
}

pub(super) fn id_of(member: &MemberStatus) -> Result<NodeId, DoorFailure> {
    let id = member.id.parse();
    id.map_err(|_own| {
        DoorFailure::internal("this node's list of members has an id that is not valid")
    })
}

/// An address at which to look for members.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct MemberAddress {
    /// `HOST:PORT`, with a DNS name or an IP address. The default port is 7117.
    address: String,
    /// For `connect`: the full id of a member that is accepted although this node knows none of its
    /// 32 latest issuers.
    #[serde(default)]
    trust: Option<String>,
}

impl MemberAddress {
    fn parse(&self) -> Result<Address, DoorFailure> {
        let address = self.address.parse();
        address.map_err(|error: meshwork_net::ParseAddress| DoorFailure::bad("bad_address", error))
    }
}

pub(super) async fn connect(
    door: Door,
    Parsed(place): Parsed<MemberAddress>,
) -> JsonResult<NamedMember> {
    if let Some(id) = &place.trust {
        let id = id.parse::<NodeId>();
        door.mesh
            .trust(id.map_err(|error| DoorFailure::bad("bad_address", error))?);
    }
    let id = door.mesh.connect(&place.parse()?).await?.to_string();
    let status = door.status().await?;
    let member = status.members.iter().find(|member| member.id == id);
    let name = member.map_or_else(String::new, |member| member.name.clone());
    Ok(Json(NamedMember { id, name }))
}

pub(super) async fn disconnect(
    door: Door,
    Parsed(place): Parsed<MemberAddress>,
) -> JsonResult<AddressForgotten> {
    let known = door.mesh.disconnect(&place.parse()?).await;
    let known = known.ok_or_else(DoorFailure::stopped)?;
    Ok(Json(AddressForgotten { known }))
}

/// One day.
const PATIENCE_S_MAX: u64 = 24 * 3_600;

pub(super) async fn begin_audit(door: Door) -> JsonResult<AuditReport> {
    admin::begin_audit(&door.mesh).await;
    audit(door).await
}

pub(super) async fn audit(door: Door) -> JsonResult<AuditReport> {
    let found = admin::audit_progress(&door.mesh)
        .await
        .ok_or_else(DoorFailure::stopped)?;
    Ok(Json(AuditReport {
        partitions_left: found.partitions_left,
        keys: found.keys,
        partitions_unchecked: found.partitions_unchecked,
        differing: found.differing.iter().map(ToString::to_string).collect(),
    }))
}
