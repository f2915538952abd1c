//! The parameters in the address of a request about strong keys, and the request to the strong
//! group.

use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use meshwork_node::internals::strong::act_within_share;
use meshwork_node::strong::{
    Finding, Found, Outcome, Query, Request, STRONG_TIMEOUT, SessionId, StrongError,
};
use serde::Deserialize;

use super::request::{is_one, query, timeout};
use super::{Door, DoorFailure};
use crate::answers::bytes::Bytes;
use crate::answers::strong::StrongValue;

/// The time limit of a request, and the form of its answer.
#[derive(Debug)]
pub(super) struct StrongOptions {
    pub(super) timeout: Duration,
    /// `raw=1`.
    pub(super) raw: bool,
    /// `stale=1`.
    pub(super) stale: bool,
    /// `lease=…`: the session in which changes are made, and only while it is alive.
    pub(super) lease: Option<SessionId>,
}

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct StrongQuery {
    timeout_ms: Option<u64>,
    /// `1` returns the value as bytes. Not with `stale=1`.
    #[cfg_attr(test, schemars(with = "Option<crate::forms::ZeroOrOne>"))]
    raw: Option<u8>,
    /// `1` reads the copy of one voter, which may be outdated.
    #[cfg_attr(test, schemars(with = "Option<crate::forms::ZeroOrOne>"))]
    stale: Option<u8>,
    lease: Option<String>,
}

impl<S: Sync> FromRequestParts<S> for StrongOptions {
    type Rejection = DoorFailure;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, DoorFailure> {
        let asked: StrongQuery = query(&parts.uri)?;
        Ok(Self {
            timeout: timeout(asked.timeout_ms)?.unwrap_or(STRONG_TIMEOUT),
            raw: is_one("raw", asked.raw)?,
            stale: is_one("stale", asked.stale)?,
            lease: asked.lease.as_deref().map(lease).transpose()?,
        })
    }
}

impl StrongOptions {
    /// Reads the state at a moment after the call.
    pub(super) async fn find(&self, door: &Door, query: Query) -> Result<Finding, DoorFailure> {
        Ok(door.mesh.find_strong(query, self.timeout).await?)
    }

    /// Carries out a change exactly once.
    pub(super) async fn act(&self, door: &Door, request: Request) -> Result<Outcome, DoorFailure> {
        let done = act_within_share(&door.mesh, self.lease, request, self.timeout);
        Ok(done.await??)
    }
}

/// Parses the id of a lease, as its stream has reported it.
fn lease(text: &str) -> Result<SessionId, DoorFailure> {
    let number = u64::from_str_radix(text, 16);
    number.map(SessionId).map_err(|_digits| {
        let message = "the id of a lease must be a hexadecimal number";
        DoorFailure::bad("bad_lease", message)
    })
}

pub(super) fn strong_value(found: Found) -> StrongValue<'static> {
    StrongValue {
        value: Bytes(found.value.into()),
        revision: found.revision.0,
    }
}

/// The failure if the leader returned an answer of another type, so that the outcome is unknown.
pub(super) fn unexpected() -> DoorFailure {
    StrongError::Unknown.into()
}
