//! `/v1/tokens`: the tokens of applications.

use std::time::Duration;

use axum::Extension;
use meshwork_node::CreateToken;
use meshwork_node::internals::access::Access;
use meshwork_node::internals::linked::{check_linkable, prepare_link};
use meshwork_sync::{AddToken, Grant, Right, TokenRecord};
use serde::Deserialize;

use super::watch::parse;
use super::{Door, DoorFailure, Json, JsonResult, Parsed, Path};
use crate::answers::tokens::{OwnToken, TokenAnswer, TokenList, TokenRevoked};

/// A token to create.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct WantedToken {
    /// The name of the token, which tells users its purpose.
    #[cfg_attr(test, schemars(length(min = 1, max = 64)))]
    name: String,
    /// The keys that the token may read, by their beginnings, such as `notes/`; `*` stands for all
    /// keys.
    #[serde(default)]
    read: Vec<String>,
    /// The keys that the token may write and read.
    #[serde(default)]
    write: Vec<String>,
    /// The keys that another mesh may replicate with the token, which can have no other right.
    #[serde(default)]
    link: Vec<String>,
    /// Whether the token may create tickets for new members.
    #[serde(default)]
    invite: bool,
    /// Whether the token may do everything.
    #[serde(default)]
    admin: bool,
    /// The lifetime of the token; null: the token does not expire. The field is required.
    #[cfg_attr(test, schemars(with = "crate::forms::OrNull<u64>"))]
    #[serde(deserialize_with = "Option::deserialize")]
    valid_ms: Option<u64>,
}

fn shown(id: String, record: TokenRecord) -> TokenAnswer {
    TokenAnswer {
        id,
        may: record.grants.iter().map(Grant::to_string).collect(),
        name: record.name,
        created_ms: record.created_ms,
        expires_ms: record.expires_ms,
        here: None,
        token: None,
    }
}

impl WantedToken {
    fn grants(&self) -> Result<Vec<Grant>, DoorFailure> {
        let mut grants = grants(&self.write, &self.read)?;
        let rights = [(self.invite, Right::Invite), (self.admin, Right::Admin)];
        let wanted = rights.into_iter().filter(|(wanted, _)| *wanted);
        grants.extend(wanted.map(|(_, right)| Grant {
            right,
            within: None,
        }));
        if !self.link.is_empty() && !grants.is_empty() {
            let message = "the token of a link can have no other right: create two tokens";
            return Err(DoorFailure::bad("bad_token", message));
        }
        for prefix in &self.link {
            let (right, within) = (Right::Link, Some(parse(prefix)?));
            grants.push(Grant { right, within });
        }
        if grants.is_empty() {
            let message = "the token would have no rights: name the keys that it may read or write";
            return Err(DoorFailure::bad("bad_token", message));
        }
        Ok(grants)
    }
}

/// Returns the grants for writing some keys and reading others.
pub(super) fn grants(write: &[String], read: &[String]) -> Result<Vec<Grant>, DoorFailure> {
    let write = write.iter().map(|prefix| (Right::Write, prefix));
    let read = read.iter().map(|prefix| (Right::Read, prefix));
    let grant = |(right, prefix): (Right, &String)| {
        let within = match prefix.as_str() {
            "*" => None,
            prefix => Some(parse(prefix)?),
        };
        Ok(Grant { right, within })
    };
    write.chain(read).map(grant).collect()
}

pub(super) async fn list(door: Door) -> JsonResult<TokenList> {
    let tokens = door.mesh.tokens().await.ok_or_else(DoorFailure::stopped)?;
    let tokens = tokens.into_iter().map(|(id, record)| TokenAnswer {
        here: door.clients.of(&id),
        ..shown(id, record)
    });
    let tokens = tokens.collect();
    Ok(Json(TokenList { tokens }))
}

/// Returns the rights of the token in the request.
pub(super) async fn own(Extension(access): Extension<Access>) -> Json<OwnToken> {
    let everything = Grant {
        right: Right::Admin,
        within: None,
    };
    Json(match access {
        Access::Granted(_, token) | Access::SignedIn(_, token, ..) => OwnToken {
            name: Some(token.name.clone()),
            may: token.grants.iter().map(Grant::to_string).collect(),
            expires_ms: token.expires_ms,
        },
        Access::Everything | Access::Nobody(_) => OwnToken {
            name: None,
            may: vec![everything.to_string()],
            expires_ms: None,
        },
    })
}

pub(super) async fn create(
    door: Door,
    Parsed(wanted): Parsed<WantedToken>,
) -> JsonResult<TokenAnswer> {
    let grants = wanted.grants()?;
    // A token with more grants is refused below, and each check is a request to the node.
    for prefix in wanted.link.iter().take(TokenRecord::GRANTS_MAX) {
        check_linkable(&door.mesh, &parse(prefix)?).await?;
    }
    let valid_for = wanted.valid_ms.map(Duration::from_millis);
    let made = door
        .mesh
        .create_token(&wanted.name, grants, valid_for)
        .await?;
    // A backup may seed the other mesh before its first request, and later deletions must follow.
    for prefix in &wanted.link {
        prepare_link(&door.mesh, &parse(prefix)?).await?;
    }
    let tokens = door.mesh.tokens().await.ok_or_else(DoorFailure::stopped)?;
    let created = tokens.into_iter().find(|(id, _)| id == made.id());
    let (id, record) =
        created.ok_or_else(|| DoorFailure::internal("the token has already been revoked"))?;
    Ok(Json(TokenAnswer {
        token: Some(made.text().to_owned()),
        ..shown(id, record)
    }))
}

pub(super) async fn revoke(door: Door, Path(id): Path<String>) -> JsonResult<TokenRevoked> {
    let revoked = door.mesh.revoke_token(&id).await;
    let revoked = revoked.ok_or_else(DoorFailure::stopped)?;
    Ok(Json(TokenRevoked { revoked }))
}

impl From<CreateToken> for DoorFailure {
    fn from(error: CreateToken) -> Self {
        match error {
            CreateToken::Refused(refused) => match refused {
                AddToken::TooLong | AddToken::Wildcard(_) => Self::bad("bad_token", refused),
                AddToken::Exists { .. } => Self::conflict("exists", refused),
                AddToken::NotAllowed { .. } => Self::not_allowed(refused),
                AddToken::Store(error) => error.into(),
                AddToken::Full => Self::full("too_many", refused),
                _ => Self::internal(refused),
            },
            CreateToken::Entropy(_) => Self::internal(error),
            _ => Self::internal(error),
        }
    }
}
