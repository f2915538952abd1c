//! `/v1/claims`: write-once keys.

use std::time::Duration;

use meshwork_node::claims::ClaimError;
use meshwork_node::internals::mesh::claims_status;
use meshwork_node::internals::quotas::admit_item;

use super::strong_keys::NamespaceName;
use super::strong_request::StrongOptions;
use super::{Door, DoorFailure, Json, JsonResult, KeyPath, Parsed, Whole};
use crate::answers::bytes::Bytes;
use crate::answers::claims::{ClaimAnswer, ClaimsReport};
use crate::answers::strong::NamespaceCreated;
use crate::failure::FailureClass;

pub(super) async fn claim(
    door: Door,
    KeyPath(key): KeyPath,
    options: StrongOptions,
    Whole(value): Whole,
) -> JsonResult<ClaimAnswer<'static>> {
    let namespace = door
        .mesh
        .claims(key.namespace())?
        .within(timeout(&options)?);
    admit_item(&door.mesh, &key, value.len()).await?;
    let claimed = namespace.claim(key.name(), value).await?;
    Ok(Json(ClaimAnswer {
        won: claimed.won,
        value: Bytes(claimed.value.into()),
    }))
}

pub(super) async fn create(
    door: Door,
    options: StrongOptions,
    Parsed(named): Parsed<NamespaceName>,
) -> JsonResult<NamespaceCreated> {
    let created = door
        .mesh
        .claims(&named.name)?
        .within(timeout(&options)?)
        .create()
        .await?;
    Ok(Json(NamespaceCreated { created }))
}

pub(super) async fn report(door: Door) -> JsonResult<ClaimsReport> {
    let status = claims_status(&door.mesh).await;
    let status = status.ok_or_else(DoorFailure::stopped)?;
    Ok(Json(ClaimsReport {
        namespaces: status.namespaces,
        epoch: status.epoch,
        acceptors: status.acceptors,
        changing: status.is_changing,
    }))
}

pub(super) async fn recover(door: Door, options: StrongOptions) -> JsonResult<ClaimsReport> {
    door.mesh.recover_claims(timeout(&options)?).await?;
    report(door).await
}

fn timeout(options: &StrongOptions) -> Result<Duration, DoorFailure> {
    match options.raw || options.stale || options.lease.is_some() {
        true => Err(DoorFailure::bad(
            "bad_query",
            "claims take only the parameter timeout_ms",
        )),
        false => Ok(options.timeout),
    }
}

impl From<ClaimError> for DoorFailure {
    fn from(error: ClaimError) -> Self {
        match error {
            ClaimError::Key(error) => error.into(),
            ClaimError::Namespace(error) => error.into(),
            ClaimError::NoNamespace(_) => Self::missing("no_namespace", error),
            ClaimError::TooLarge(_) => Self::too_large(error),
            ClaimError::NotAllowed(_) => Self::not_allowed(error),
            ClaimError::NoVoter => Self::unavailable("no_strong_group", error),
            ClaimError::Unavailable => Self::unavailable("strong_unavailable", error),
            ClaimError::Unknown | ClaimError::NotStored(_) => Self::late("unknown_outcome", error),
            ClaimError::Schema(error) => error.into(),
            ClaimError::Busy => Self::busy(error),
            ClaimError::Damaged => Self::new(FailureClass::Internal, "damaged", error),
            ClaimError::InUse(_) => Self::conflict("ordinary_keys", error),
            ClaimError::NeedsUpgrade(_) => Self::conflict("needs_upgrade", error),
            _ => Self::internal(error),
        }
    }
}
