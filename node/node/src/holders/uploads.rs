//! Deletes the unfinished uploads that have expired, or that belong to erased keys.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::StreamExt;
use futures::stream::BoxStream;
use meshwork_base::platform::blocking;
use meshwork_sync::Erasures;

use crate::transfer::Contents;

const LOOK_EVERY: Duration = Duration::from_mins(1);

/// Runs until the node stops.
pub(super) async fn end_uploads(
    contents: Contents,
    mut erasures: BoxStream<'static, Arc<Erasures>>,
) -> Option<()> {
    let (stop, mut known) = (contents.stopping(), None);
    loop {
        tokio::select! {
            () = stop.cancelled() => return None,
            Some(changed) = erasures.next() => known = Some(changed),
            () = tokio::time::sleep(LOOK_EVERY) => {}
        }
        if contents.uploads().list().is_empty() {
            continue;
        }
        if let Some(erased) = known.clone() {
            // An upload without a key may belong to any user.
            contents
                .discard_uploads(move |it| it.key.as_ref().is_none_or(|key| erased.covers(key)))
                .await;
        }
        let uploads = contents.uploads().clone();
        blocking(move || uploads.expire(SystemTime::now()))
            .await
            .ok()?;
    }
}
