//! `/v1/uploads`: the unfinished uploads on this node.

use std::cmp::Reverse;

use meshwork_node::internals::files::{UnfinishedUpload, discard_uploads, unfinished_uploads};
use meshwork_sync::Prefix;
use serde::Deserialize;

use super::{Door, DoorFailure, Json, JsonResult, Parameters};
use crate::answers::files::{ListedUpload, UploadList};

#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct UploadsQuery {
    /// `namespace/` and the first characters of names. By default, all uploads.
    prefix: Option<String>,
}

impl UploadsQuery {
    fn filter(self) -> Result<impl Fn(&UnfinishedUpload) -> bool, DoorFailure> {
        let prefix = self.prefix.as_deref().map(Prefix::parse).transpose()?;
        Ok(move |it: &UnfinishedUpload| {
            prefix
                .as_ref()
                .is_none_or(|prefix| it.key.as_ref().is_some_and(|key| prefix.covers(key)))
        })
    }
}

pub(super) async fn list(
    door: Door,
    Parameters(asked): Parameters<UploadsQuery>,
) -> JsonResult<UploadList> {
    let mut uploads = unfinished_uploads(&door.mesh);
    uploads.retain(asked.filter()?);
    Ok(Json(listed(uploads)))
}

pub(super) async fn discard(
    door: Door,
    Parameters(asked): Parameters<UploadsQuery>,
) -> JsonResult<UploadList> {
    Ok(Json(listed(
        discard_uploads(&door.mesh, asked.filter()?).await,
    )))
}

fn listed(mut uploads: Vec<UnfinishedUpload>) -> UploadList {
    uploads.sort_by_key(|it| Reverse(it.bytes));
    let uploads = uploads.into_iter().map(|it| ListedUpload {
        key: it.key.map(|key| key.to_string()),
        bytes: it.bytes,
        changed_ms: it
            .changed
            .duration_since(std::time::UNIX_EPOCH)
            .map_or(0, |it| it.as_secs() * 1_000),
        running: it.is_running,
    });
    UploadList {
        uploads: uploads.collect(),
    }
}
