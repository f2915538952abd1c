//! The projects that signed-in users share.

use serde::{Deserialize, Serialize};

/// The role of a user in a project.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub enum ProjectRole {
    /// Reads its keys.
    #[serde(rename = "reader")]
    Reader,
    /// Also writes and deletes its keys.
    #[serde(rename = "writer")]
    Writer,
    /// Also invites and removes members, hands the project over, and deletes it.
    #[serde(rename = "owner")]
    Owner,
}

/// The projects of a user.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ProjectList {
    /// The prefixes below which the user creates projects, such as `projects/@ann/`. The user owns
    /// these projects, unless `joined` lists them.
    pub own: Vec<String>,
    /// The projects of other creators, and those that the user has handed over.
    pub joined: Vec<JoinedProject>,
}

/// A project of which the user is a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JoinedProject {
    /// The prefix of its keys.
    pub project: String,
    /// The role of the user.
    pub role: ProjectRole,
    /// The subject of the owner's token, unless the project belongs to its creator.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
}

/// The users with access to a project.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ProjectMembers {
    /// The subject of the owner's token.
    pub owner: String,
    /// The members, without the owner.
    pub members: Vec<ProjectMember>,
    /// The open invitations. Only the owner and administrators see them.
    pub invitations: Vec<OpenInvitation>,
}

/// A member of a project.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ProjectMember {
    /// The subject of the member's token.
    pub user: String,
    /// The name in that token. Most providers let users choose it.
    pub name: String,
    /// The role of the member.
    pub role: ProjectRole,
}

/// An invitation to a project.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OpenInvitation {
    /// The id by which the owner withdraws it.
    pub id: String,
    /// The role that it gives.
    pub role: ProjectRole,
    /// The deadline for its acceptance, in milliseconds since 1970.
    pub expires_ms: u64,
    /// The secret for the invited user. It is shown only once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// A note for the owner, if the project may have deleted passages or names of removed fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

/// The answer after the rights in a project have changed.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ProjectChanged {
    /// Whether a majority of the replicas has the change. Otherwise, it holds only on this side of a
    /// split until the split ends.
    pub confirmed: bool,
}
