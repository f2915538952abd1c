//! Deletes the unfinished uploads that have expired, or that belong to erased keys.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::StreamExt;
use futures::stream::BoxStream;
use meshwork_base::platform::blocking;
use meshwork_sync::{ErasureState, Erasures};

use super::tasks::HolderTools;
use crate::admin::erasures::erasures;

const LOOK_EVERY: Duration = Duration::from_mins(1);

/// Runs until the node stops.
pub(super) async fn end_uploads(
    HolderTools { mesh, contents, .. }: HolderTools,
    mut changes: BoxStream<'static, Arc<Erasures>>,
) -> Option<()> {
    let (stop, mut known) = (contents.stopping(), erasures(&mesh.upgrade()?).await?);
    loop {
        let before = Arc::clone(&known);
        tokio::select! {
            () = stop.cancelled() => return None,
            Some(changed) = changes.next() => known = changed,
            () = tokio::time::sleep(LOOK_EVERY) => {}
        }
        if contents.uploads().list().is_empty() {
            continue;
        }
        let erased = Arc::clone(&known);
        let has_new = erased
            .paths(ErasureState::Erased)
            .any(|it| before.state(it) != ErasureState::Erased);
        // An upload without a key may belong to any user.
        contents
            .discard_uploads(move |it| it.key.as_ref().map_or(has_new, |key| erased.covers(key)))
            .await;
        let uploads = contents.uploads().clone();
        blocking(move || uploads.expire(SystemTime::now()))
            .await
            .ok()?;
    }
}
