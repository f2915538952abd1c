//! `/v1/namespaces`: the settings of a namespace.

use std::time::Duration;

use meshwork_sync::{Lifetime, NamespaceSetting, SetNamespace};
use serde::{Deserialize, Deserializer};

use super::{Door, DoorFailure, Json, JsonResult, Parsed, Path};
use crate::answers::milliseconds;
use crate::answers::namespaces::{NamespaceAnswer, NamespaceCopies};
use crate::failure::STRONG_NAMESPACE;

/// New settings for a namespace. Absent fields keep their values.
#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(extend("minProperties" = 1)))]
#[serde(deny_unknown_fields)]
pub(super) struct NamespaceSettings {
    /// The lifetime of a key after its last write; null: keys do not expire.
    #[cfg_attr(test, schemars(range(min = 1_000)))]
    #[serde(default, deserialize_with = "said")]
    expires_ms: Option<Option<u64>>,
    /// Whether some members mirror the whole namespace, so that one of them can list it alone. They
    /// are as many as a key has replicas, or fewer if `copies` is lower.
    together: Option<bool>,
    /// The number of machines that store each key; null: the usual number of replicas. With
    /// `together`, a number below that of the replicas limits how many members mirror the
    /// namespace.
    #[cfg_attr(test, schemars(range(min = 3, max = 16)))]
    #[serde(default, deserialize_with = "said")]
    copies: Option<Option<u8>>,
    /// How long deleted and overwritten values can be restored; 0: not at all; null: 30 days.
    #[serde(default, deserialize_with = "said")]
    history_ms: Option<Option<u64>>,
    /// The number of members that store the content of each file of more than 64 KiB; null: two.
    #[cfg_attr(test, schemars(range(min = 1, max = 8)))]
    #[serde(default, deserialize_with = "said")]
    file_copies: Option<Option<u8>>,
}

/// Distinguishes `null` from an absent field.
fn said<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    field: D,
) -> Result<Option<Option<T>>, D::Error> {
    Option::deserialize(field).map(Some)
}

pub(super) async fn show(door: Door, Path(namespace): Path<String>) -> JsonResult<NamespaceAnswer> {
    let policy = door.mesh.policy(&namespace).await;
    let policy = policy.ok_or_else(DoorFailure::stopped)?;
    let gathered = match policy.is_together() || policy.copies().is_some() {
        true => {
            let status = door.status().await?;
            let mut gathered = status.gathered.into_iter();
            gathered.find(|of| of.namespace == namespace)
        }
        false => None,
    };
    Ok(Json(NamespaceAnswer {
        namespace,
        strong: policy.is_strong(),
        expires_ms: policy.lifetime().map(Lifetime::ms),
        history_ms: policy.history().map(milliseconds),
        file_copies: policy.file_copies(),
        gathered: gathered.map(NamespaceCopies::from),
    }))
}

pub(super) async fn set(
    door: Door,
    Path(namespace): Path<String>,
    Parsed(said): Parsed<NamespaceSettings>,
) -> JsonResult<NamespaceAnswer> {
    let lifetime = match said.expires_ms {
        Some(expires_ms) => Some(expires_ms.map(Lifetime::try_from).transpose()?),
        None => None,
    };
    let settings = [
        lifetime.map(NamespaceSetting::Lifetime),
        said.together.map(NamespaceSetting::Together),
        said.copies.map(NamespaceSetting::Copies),
        said.history_ms
            .map(|ms| NamespaceSetting::History(ms.map(Duration::from_millis))),
        said.file_copies.map(NamespaceSetting::FileCopies),
    ];
    let settings: Vec<NamespaceSetting> = settings.into_iter().flatten().collect();
    if settings.is_empty() {
        let message = "the request names no setting: add expires_ms, together, copies, history_ms or file_copies";
        return Err(DoorFailure::bad("bad_json", message));
    }
    door.mesh.set_namespace(&namespace, &settings).await?;
    show(door, Path(namespace)).await
}

impl From<SetNamespace> for DoorFailure {
    fn from(error: SetNamespace) -> Self {
        match error {
            SetNamespace::Name(error) => error.into(),
            SetNamespace::Lasting { .. } => Self::conflict("never_expires", error),
            SetNamespace::NoHistory { .. } => Self::conflict("no_history", error),
            SetNamespace::Placed { .. } | SetNamespace::NoFiles { .. } => {
                Self::conflict(STRONG_NAMESPACE, error)
            }
            SetNamespace::TooFewCopies { .. }
            | SetNamespace::TooManyCopies
            | SetNamespace::FileCopies => Self::bad("bad_copies", error),
            SetNamespace::NoView { .. } => Self::conflict("no_view", error),
            SetNamespace::LongView => Self::bad("bad_view", error),
            SetNamespace::NotAllowed { .. } => Self::not_allowed(error),
            SetNamespace::Store(error) => error.into(),
            SetNamespace::Full | SetNamespace::TooManyGathered | _ => {
                Self::conflict("too_many", error)
            }
        }
    }
}
