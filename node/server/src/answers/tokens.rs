//! The tokens of applications.

use serde::{Deserialize, Serialize};

/// All tokens of the mesh.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "TokenList"))]
pub struct TokenList<T = TokenAnswer> {
    /// The tokens.
    pub tokens: Vec<T>,
}

/// A token.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(rename = "Token"))]
pub struct TokenAnswer {
    /// The id of the token.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Rights such as `write notes/`.
    pub may: Vec<String>,
    /// When it was created, in milliseconds since 1970.
    pub created_ms: u64,
    /// When it expires, in milliseconds since 1970; null: never.
    pub expires_ms: Option<u64>,
    /// The use of the token at this API server. Absent if there was none since the server started.
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    pub here: Option<TokenUse>,
    /// The secret. It is shown only once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// The use of a token at one API server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TokenUse {
    /// When this API server last received a request with the token, in milliseconds since 1970.
    /// Absent if there was none since the server started.
    pub used_ms: u64,
    /// The number of streams and sockets that the token has open at this API server.
    pub open: usize,
}

/// The answer after a token was revoked.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TokenRevoked {
    /// Whether there was such a token.
    pub revoked: bool,
}

/// The rights of the token in the request.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct OwnToken {
    /// The name of the token. Absent for the token of the node itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Rights such as `write notes/`.
    pub may: Vec<String>,
    /// When the token expires, in milliseconds since 1970; null: never.
    pub expires_ms: Option<u64>,
}

/// An address that opens the dashboard, signed in.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DashboardLink {
    /// The address, which contains the token.
    pub url: String,
    /// The token.
    pub token: String,
}
