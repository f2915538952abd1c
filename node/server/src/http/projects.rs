//! `/v1/projects`: signed-in users share prefixes with each other.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Extension;
use data_encoding::BASE64URL_NOPAD;
use meshwork_base::admission::random;
use meshwork_crdt::internals::has_removed_names;
use meshwork_node::internals::access::{Access, check_node};
use meshwork_node::internals::driver::FREE_BYTES;
use meshwork_node::internals::fleet::{
    JoinedProjects, ProjectRequests, ProjectUser, ShareProject, delete_project,
};
use meshwork_node::{Mesh, Names, Options};
use meshwork_sync::internals::RefuseHandover;
use meshwork_sync::{Grant, Key, Level, Prefix, Right};
use serde::Deserialize;

use super::{Door, DoorFailure, Json, JsonResult, Parameters, Parsed};
use crate::answers::projects::{
    JoinedProject, OpenInvitation, ProjectChanged, ProjectList, ProjectMember, ProjectMembers,
    ProjectRole,
};

/// The beginning of the paths of these routes.
pub(super) const PATH: &str = "/v1/projects";
/// A code consists of a secret of this length, and the prefix of its project.
const SECRET_BYTES: usize = 18;
const SEARCH_MAX: Duration = Duration::from_secs(1);
const PAST_WARNING: &str = "a new member can recover the deleted passages of texts and the names of removed fields in this project: before you pass on the code, remove them with `projects.freshStart(key)`, or with `fresh_start` in POST /v1/docs/KEY";
const EVERYTHING: Grant = Grant {
    right: Right::Admin,
    within: None,
};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct NamedProject {
    /// The prefix of the project, such as `projects/@ann/roof/`.
    project: String,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct NamedProjectMember {
    /// The prefix of the project, such as `projects/@ann/roof/`.
    project: String,
    /// The subject of the member's token. By default the user of the request.
    user: Option<String>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct NamedInvitation {
    /// The prefix of the project, such as `projects/@ann/roof/`.
    project: String,
    /// The id of the invitation.
    invitation: String,
}

/// An invitation to create.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct WantedInvitation {
    /// The prefix of the project, such as `projects/@ann/roof/`.
    project: String,
    /// `reader` or `writer`.
    role: ProjectRole,
}

/// A new role for a member.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct WantedProjectRole {
    /// The prefix of the project, such as `projects/@ann/roof/`.
    project: String,
    /// The subject of the member's token.
    user: String,
    /// `reader` or `writer`, or `owner` to hand the project over.
    role: ProjectRole,
}

/// An invitation to accept.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct InvitationCode {
    /// The code that the owner has passed on.
    code: String,
}

pub(super) async fn list(
    door: Door,
    Extension(access): Extension<Access>,
) -> JsonResult<ProjectList> {
    let found = JoinedProjects::read(&door.mesh, user(&access)?, None).await?;
    let mut joined = Vec::new();
    for it in found.rights {
        let role = match it.owner.as_ref() == Some(&found.user.id) {
            true => ProjectRole::Owner,
            false => role_of(it.right),
        };
        joined.push(JoinedProject {
            project: it.project,
            role,
            owner: it.owner,
        });
    }

    Ok(Json(ProjectList {
        own: found.user.homes,
        joined,
    }))
}

pub(super) async fn members(
    door: Door,
    Extension(access): Extension<Access>,
    Parameters(named): Parameters<NamedProject>,
) -> JsonResult<ProjectMembers> {
    let requests = begin(&door, &access, &named.project).await?;
    let owner = requests.owner().to_owned();
    let creator = requests.former_creator();
    let mut all = requests.list()?;

    // A user with several invitations has the highest of their rights.
    all.sort_by_key(|it| it.right());
    let (mut members, mut invitations) = (BTreeMap::new(), Vec::new());
    for it in &all {
        for (user, name) in it.members() {
            let member = ProjectMember {
                user: user.into(),
                name: name.into(),
                role: role_of(it.right()),
            };
            members.insert(user, member);
        }
        if let Some(expires_ms) = it.expires_ms().filter(|_| !it.is_accepted()) {
            invitations.push(OpenInvitation {
                id: it.id.clone(),
                role: role_of(it.right()),
                expires_ms,
                code: None,
                warning: None,
            });
        }
    }

    members.remove(owner.as_str());
    if let Some(creator) = &creator {
        let member = ProjectMember {
            user: creator.clone(),
            name: creator.clone(),
            role: ProjectRole::Writer,
        };
        members.insert(creator.as_str(), member);
    }
    Ok(Json(ProjectMembers {
        owner: owner.clone(),
        members: members.into_values().collect(),
        invitations,
    }))
}

pub(super) async fn invite(
    door: Door,
    Extension(access): Extension<Access>,
    Parsed(WantedInvitation { project, role }): Parsed<WantedInvitation>,
) -> JsonResult<OpenInvitation> {
    let secret = random::<SECRET_BYTES>().map_err(DoorFailure::internal)?;
    let (id, expires_ms) = begin(&door, &access, &project)
        .await?
        .invite(secret.as_slice(), right_of(&role)?)
        .await?;
    let code = Some(BASE64URL_NOPAD.encode(&[secret.as_slice(), project.as_bytes()].concat()));
    let search = tokio::time::timeout(SEARCH_MAX, Box::pin(key_with_past(&door.mesh, &project)));
    let warning = match search.await {
        Ok(Some(key)) => key.map(|it| format!("{PAST_WARNING}. One such key is {it}")),
        Ok(None) | Err(_) => Some(PAST_WARNING.into()),
    };
    Ok(Json(OpenInvitation {
        id,
        role,
        expires_ms,
        code,
        warning,
    }))
}

/// Returns `None` if a key is unreachable, or too long for a quick look.
async fn key_with_past(mesh: &Mesh, project: &str) -> Option<Option<Key>> {
    let (prefix, options) = (Prefix::parse(project).ok()?, Options::default());
    let mut names = Names::new(mesh.clone(), &prefix.namespace, prefix.name, options);
    let mut text = None;
    while let Some(key) = names.next().await.ok()? {
        let found = mesh.read_up_to(&key, Default::default(), options, FREE_BYTES);
        let object = found.await.ok()?.object;
        if has_removed_names(&object) {
            return Some(Some(key));
        } else if object.as_document().is_some() {
            text = Some(key);
        }
    }
    (names.missing() == 0).then_some(text)
}

pub(super) async fn withdraw(
    door: Door,
    Extension(access): Extension<Access>,
    Parameters(named): Parameters<NamedInvitation>,
) -> JsonResult<ProjectChanged> {
    let requests = begin(&door, &access, &named.project).await?;
    Ok(changed(requests.withdraw(&named.invitation).await?))
}

pub(super) async fn join(
    door: Door,
    Extension(access): Extension<Access>,
    Parsed(shown): Parsed<InvitationCode>,
) -> JsonResult<JoinedProject> {
    let code = BASE64URL_NOPAD
        .decode(shown.code.trim().as_bytes())
        .unwrap_or_default();
    let (secret, project) = code.split_at_checked(SECRET_BYTES).unwrap_or_default();
    let project = String::from_utf8_lossy(project).into_owned();
    let requests = match ProjectRequests::begin(&door.mesh, user(&access)?, &project).await {
        Err(ShareProject::NoProject) => Err(ShareProject::NoInvitation),
        begun => begun,
    };
    let requests = requests?;

    let owner = requests
        .former_creator()
        .map(|_| requests.owner().to_owned());
    let right = requests.join(secret).await?;
    Ok(Json(JoinedProject {
        project,
        role: right.map_or(ProjectRole::Owner, role_of),
        owner,
    }))
}

pub(super) async fn set_role(
    door: Door,
    Extension(access): Extension<Access>,
    Parsed(wanted): Parsed<WantedProjectRole>,
) -> JsonResult<ProjectChanged> {
    let requests = begin(&door, &access, &wanted.project).await?;
    if matches!(wanted.role, ProjectRole::Owner) {
        return Ok(changed(Box::pin(requests.hand_over(&wanted.user)).await?));
    }

    let right = right_of(&wanted.role)?;
    Ok(changed(requests.set_right(&wanted.user, right).await?))
}

pub(super) async fn remove(
    door: Door,
    Extension(access): Extension<Access>,
    Parameters(named): Parameters<NamedProjectMember>,
) -> JsonResult<ProjectChanged> {
    let member = match &named.user {
        Some(member) => member,
        None => &user(&access)?.id,
    };
    let requests = begin(&door, &access, &named.project).await?;
    Ok(changed(requests.remove(member).await?))
}

pub(super) async fn delete(
    door: Door,
    Extension(access): Extension<Access>,
    Parameters(named): Parameters<NamedProject>,
) -> JsonResult<ProjectChanged> {
    let owner = match access.allows(&EVERYTHING) {
        true => None,
        false => Some(user(&access)?),
    };
    check_node(&door.mesh, &EVERYTHING).await?;
    let confirmed = Box::pin(delete_project(&door.mesh, owner, &named.project)).await?;
    Ok(Json(ProjectChanged { confirmed }))
}

async fn begin<'a>(
    door: &'a Door,
    access: &'a Access,
    project: &'a str,
) -> Result<ProjectRequests<'a>, DoorFailure> {
    if access.allows(&EVERYTHING) {
        check_node(&door.mesh, &EVERYTHING).await?;
        return Ok(ProjectRequests::begin_as_admin(&door.mesh, project).await?);
    }
    Ok(ProjectRequests::begin(&door.mesh, user(access)?, project).await?)
}

fn user(access: &Access) -> Result<&ProjectUser, DoorFailure> {
    let message = "this needs a signed-in user with a grant such as `share projects/`";
    let user = access.projects().map(|it| &it.user);
    user.ok_or_else(|| DoorFailure::forbidden("not_granted", message))
}

fn changed(level: Level) -> Json<ProjectChanged> {
    let confirmed = level == Level::Quorum;
    Json(ProjectChanged { confirmed })
}

fn role_of(right: Right) -> ProjectRole {
    match right == Right::Write {
        true => ProjectRole::Writer,
        false => ProjectRole::Reader,
    }
}

fn right_of(role: &ProjectRole) -> Result<Right, DoorFailure> {
    match role {
        ProjectRole::Reader => Ok(Right::Read),
        ProjectRole::Writer => Ok(Right::Write),
        ProjectRole::Owner => Err(DoorFailure::bad(
            "bad_role",
            "invite a `reader` or `writer`, and then give that member the role `owner`",
        )),
    }
}

impl From<ShareProject> for DoorFailure {
    fn from(error: ShareProject) -> Self {
        match error {
            ShareProject::NoProject => Self::bad("bad_project", error),
            ShareProject::NotOwner => Self::forbidden("not_granted", error),
            ShareProject::NoUser => Self::bad("bad_user", error),
            ShareProject::NoMember | ShareProject::IsOwner => {
                Self::missing("no_such_member", error)
            }
            ShareProject::IsCreator => Self::conflict("creator_stays", error),
            ShareProject::Handover(error) => error.into(),
            ShareProject::NoInvitation => Self::missing("no_invitation", error),
            ShareProject::TooManyMembers | ShareProject::TooManyProjects => {
                Self::full("too_many", error)
            }
            ShareProject::Read(error) => error.into(),
            ShareProject::Write(error) => error.into(),
        }
    }
}

impl From<RefuseHandover> for DoorFailure {
    fn from(error: RefuseHandover) -> Self {
        match error {
            RefuseHandover::Names => Self::bad("bad_project", error),
            RefuseHandover::Erased(_) => Self::conflict("erased", error),
            RefuseHandover::NeedsUpgrade => Self::conflict("needs_upgrade", error),
            RefuseHandover::TooMany => Self::full("too_many", error),
            RefuseHandover::Setting(error) => error.into(),
        }
    }
}
