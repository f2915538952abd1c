//! The origin of a right, for locks that outlive their request and even the process.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "internal")]

use meshwork_sync::{Prefix, ReadError, Right};
use serde::{Deserialize, Serialize};

use super::rights::Access;
use super::tokens::known_token;
use crate::mesh::{Mesh, RequestError};

/// The token, membership or project that allows a client to write. This is stored as JSON.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RightOrigin {
    Token {
        id: String,
        created_ms: u64,
    },
    Membership {
        project: String,
        user: String,
        since_ms: u64,
    },
    /// The user has created the project. `deletion` names the last deletion of an earlier one.
    Ownership {
        project: String,
        deletion: Option<Vec<u8>>,
    },
}

impl RightOrigin {
    /// Returns `None` for a right that the mesh cannot take back, such as that of a provider.
    pub async fn of(
        mesh: &Mesh,
        access: &Access,
        keys: Option<&Prefix>,
    ) -> Result<Option<Self>, RequestError<ReadError>> {
        if let Access::Granted(id, token) = access {
            let (id, created_ms) = (id.clone(), token.created_ms);
            return Ok(Some(Self::Token { id, created_ms }));
        }
        let found = access
            .projects()
            .and_then(|it| Some((&it.user, it.user.project_of(keys?)?)));
        let Some((user, project)) = found else {
            return Ok(None);
        };
        if user.has_created(&project) {
            // A creator needs no record to write, so an unreachable one refuses no lock.
            let deletion = mesh.last_deletion(&project).await.ok();
            return Ok(deletion.map(|deletion| Self::Ownership { project, deletion }));
        }
        let mut joined = access.projects().into_iter().flat_map(|it| &it.rights);
        if !joined.any(|it| it.project == project && it.right == Right::Write) {
            return Ok(None);
        }
        let user = user.id.clone();
        let since_ms = mesh.membership(&project, &user).await?.map_or(0, |it| it.1);
        Ok(Some(Self::Membership {
            project,
            user,
            since_ms,
        }))
    }

    /// Whether the right is known to have ended. A new invitation does not revive it.
    pub async fn has_ended(&self, mesh: &Mesh, now_ms: u64) -> bool {
        match self {
            Self::Token { id, created_ms } => known_token(mesh, id).await.is_none_or(|it| {
                it.created_ms != *created_ms || it.expires_ms.is_some_and(|end| end <= now_ms)
            }),
            Self::Membership {
                project,
                user,
                since_ms,
            } => {
                let found = mesh.membership(project, user).await;
                let has_changed = found.is_ok_and(|it| it != Some((Right::Write, *since_ms)));
                // The right of an owner outlasts its invitation.
                has_changed
                    && mesh
                        .project_owner(project)
                        .await
                        .is_ok_and(|it| it != *user)
            }
            Self::Ownership { project, deletion } => {
                let found = mesh.last_deletion(project).await;
                found.is_ok_and(|it| it.is_some() && it != *deletion)
            }
        }
    }
}
