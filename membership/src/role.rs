//! The role of a member.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::{InvalidMeta, Meta};

/// How long a machine is expected to stay in its mesh.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum MemberRole {
    /// The machine may sleep. It holds replicas only while the mesh has too few servers.
    #[default]
    Member,
    /// The machine stays on. Replicas are placed on servers first.
    Server,
    /// The machine lives for a short time. It holds no replicas, and is dropped from the member
    /// list soon after it has stopped.
    Ephemeral,
}

impl MemberRole {
    /// Returns the name of the role: `member`, `server` or `ephemeral`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Member => "member",
            Self::Server => "server",
            Self::Ephemeral => "ephemeral",
        }
    }

    /// Returns the role with this name, if this release knows it.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let mut all = [Self::Member, Self::Server, Self::Ephemeral].into_iter();
        all.find(|role| role.name() == name)
    }
}

impl fmt::Display for MemberRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Meta {
    /// Returns the role that the member publishes.
    #[must_use]
    pub fn role(&self) -> MemberRole {
        self.field(ROLE)
            .and_then(MemberRole::named)
            .unwrap_or_default()
    }

    /// Publishes a role.
    ///
    /// # Errors
    /// The same as for [`Meta::set_field`].
    pub fn set_role(&mut self, role: MemberRole) -> Result<(), InvalidMeta> {
        match role {
            MemberRole::Member => self.set_field(ROLE, ""),
            MemberRole::Server | MemberRole::Ephemeral => self.set_field(ROLE, role.name()),
        }
    }

    /// Whether the member's release knows roles, and agrees with its peers on the expiry of dead
    /// members. Both came with version 4 of the protocol.
    #[must_use]
    pub fn knows_roles(&self) -> bool {
        self.protocol() >= Some(4)
    }

    /// Returns the newest protocol version of the member, if it publishes one.
    #[must_use]
    pub fn protocol(&self) -> Option<u16> {
        self.field(Self::PROTOCOL)?.parse().ok()
    }
}

/// The name of the field with the role.
const ROLE: &str = "role";
