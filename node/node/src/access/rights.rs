//! The rights of clients, which are the same in every API server.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "internal")]

use std::sync::Arc;

use meshwork_sync::{Grant, Key, Prefix, ReadError, Right, TokenRecord};

use crate::fleet::projects::follow::JoinedProjects;
use crate::mesh::schemas::{SchemaWriter, WriterIdentity};
use crate::mesh::{Mesh, RequestError};
use crate::values::past::VisiblePast;

/// The reason for which a client has no access, with the message for it.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub enum AccessDenied {
    /// The token is missing, unknown, expired or revoked.
    NoToken(String),
    /// The token lacks the right.
    NotGranted(String),
    /// This node lacks the right.
    MemberLimited(String),
    /// The user's rights in projects have changed or are unknown. A new request may succeed.
    RightsChanged(String),
}

/// The access that a client has proved.
#[derive(Clone, Debug)]
pub enum Access {
    /// The token in the file `door.token` of the data folder, which grants everything.
    Everything,
    /// A token for applications, with its id.
    Granted(String, Arc<TokenRecord>),
    /// A token of an identity provider, with a name for its user that no other token has, the
    /// projects of a user that may share, and the roles from its claims.
    SignedIn(
        String,
        Arc<TokenRecord>,
        Option<Arc<JoinedProjects>>,
        Vec<String>,
    ),
    /// No access, with the reason.
    Nobody(String),
}

/// The right that a request needs; `None` if every client with a token may send it.
pub type Need = Option<Grant>;

/// The need for a right on one key.
pub fn with_key(right: Right, key: &Key) -> Need {
    let within = Some(Prefix::from(key));
    Some(Grant { right, within })
}

/// Checks that this node has a right itself. No token exceeds the limits of its node.
pub async fn check_node(mesh: &Mesh, need: &Grant) -> Result<(), AccessDenied> {
    let (me, need) = (mesh.id(), need.clone());
    let refusal = mesh.call(move |node, _| {
        let mut own = node.grants_of(me)?.iter();
        let is_for_keys = matches!(need.right, Right::Read | Right::Write);
        let is_allowed = is_for_keys && own.any(|it| it.allows(need.right, need.within.as_ref()));
        (!is_allowed).then(|| node.replication().policies().may_in_words(&me))
    });
    refusal.await.flatten().map_or(Ok(()), |may| {
        Err(AccessDenied::MemberLimited(format!(
            "this node is limited: it may only {may}. Run this on a member without limits"
        )))
    })
}

impl Access {
    /// Identifies the client: clients with different tokens have different names.
    pub fn client(&self) -> &str {
        match self {
            Self::Granted(id, _) | Self::SignedIn(id, ..) => id,
            Self::Everything | Self::Nobody(_) => "",
        }
    }

    pub fn projects(&self) -> Option<&JoinedProjects> {
        match self {
            Self::SignedIn(_, _, projects, _) => projects.as_deref(),
            Self::Everything | Self::Granted(..) | Self::Nobody(_) => None,
        }
    }

    /// Returns the client as schemas see it. A token has its name as a role.
    pub fn writer(&self) -> SchemaWriter {
        if self.allows(&Grant {
            right: Right::Admin,
            within: None,
        }) {
            return SchemaWriter::Administrator;
        }
        let (user, roles) = match self {
            Self::SignedIn(_, token, _, roles) => (Some(token.name.clone()), roles.clone()),
            Self::Granted(_, token) => (None, vec![token.name.clone()]),
            Self::Everything | Self::Nobody(_) => (None, Vec::new()),
        };
        let owned = self.projects().into_iter().flat_map(JoinedProjects::roles);
        let roles = roles
            .into_iter()
            .map(|it| (String::new(), it))
            .chain(owned)
            .collect();
        SchemaWriter::Client(WriterIdentity { user, roles }.into())
    }

    /// Returns the part of the history that the client may see.
    pub fn past(&self) -> VisiblePast {
        self.projects()
            .map(|it| it.past.clone())
            .unwrap_or_default()
    }

    /// Adds the grants of the projects that a user has joined, unless the token meets the need alone.
    pub async fn add_projects(
        &mut self,
        mesh: &Mesh,
        need: &Need,
    ) -> Result<(), RequestError<ReadError>> {
        let Self::SignedIn(_, token, Some(projects), _) = self else {
            return Ok(());
        };

        if let Some(need) = need
            && token.allows(need.right, need.within.as_ref())
        {
            let written = need.within.as_ref().filter(|_| need.right == Right::Write);
            if let Some(project) = written.and_then(|it| projects.user.project_of(it)) {
                Arc::make_mut(projects).note_owner(mesh, project).await?;
            }
            return Ok(());
        }

        let mut joined = JoinedProjects::read(mesh, &projects.user, need.as_ref()).await?;
        joined
            .past
            .0
            .retain(|it| !token.allows(Right::Read, Some(&it.0)));
        *projects = joined.into();
        Arc::make_mut(token).grants.extend(projects.grants());
        Ok(())
    }

    /// Does the same as [`check`](Self::check) without the cost of a message.
    pub fn allows(&self, need: &Grant) -> bool {
        match self {
            Self::Everything => true,
            Self::Granted(_, token) | Self::SignedIn(_, token, ..) => {
                token.allows(need.right, need.within.as_ref())
            }
            Self::Nobody(_) => false,
        }
    }

    pub fn check(&self, need: &Need) -> Result<(), AccessDenied> {
        let token = match self {
            Self::Everything => return Ok(()),
            Self::Granted(_, token) | Self::SignedIn(_, token, ..) => token,
            Self::Nobody(why) => return Err(AccessDenied::NoToken(why.clone())),
        };
        let Some(need) = need else {
            return Ok(());
        };
        if token.allows(need.right, need.within.as_ref()) {
            return Ok(());
        }
        let granted: Vec<String> = token.grants.iter().map(Grant::to_string).collect();
        let granted = match granted.is_empty() {
            true => "nothing".into(),
            false => granted.join(", "),
        };
        let message = format!(
            "this needs a token that may {need}; the token {:?} may {granted}",
            token.name
        );
        Err(AccessDenied::NotGranted(message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_says_what_the_token_lacks() {
        let notes = Prefix::parse("notes/").unwrap();
        let token = TokenRecord {
            name: "todo".into(),
            hash: [0; 32],
            created_ms: 0,
            expires_ms: None,
            grants: vec![Grant {
                right: Right::Read,
                within: Some(notes),
            }],
        };
        let access = Access::Granted("id".into(), Arc::new(token));
        let key = Key::parse("notes/a").unwrap();
        assert!(access.check(&with_key(Right::Read, &key)).is_ok());
        let refused = access.check(&with_key(Right::Write, &key)).unwrap_err();
        assert_eq!(
            refused.to_string(),
            "this needs a token that may write notes/a; the token \"todo\" may read notes/"
        );
        assert!(
            Access::Everything
                .check(&with_key(Right::Write, &key))
                .is_ok()
        );
    }
}
