//! The events of `/v1/watch` without `from` and `values`: `changed`, and `missed` for a snapshot.
//!
//! The `id` of an event is a cursor, as in the [other form](super::follow), or a revision of the
//! strong group.

use std::time::Duration;

use axum::response::Response;
use axum::response::sse::Event;
use meshwork_node::internals::keys::{WatchCoverage, watch_covering};
use meshwork_node::internals::strong::PlainWatch;
use meshwork_node::internals::values::VisiblePast;
use meshwork_node::strong::Revision;
use meshwork_node::{CursorEvent, CursorWatch, Mesh, WatchEvent};
use meshwork_sync::Prefix;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::events::{Events, event_at, feed, place};
use super::follow::start_of;
use super::watch::{watch_feed, whole};
use super::{Door, DoorFailure};
use crate::answers::bytes::Bytes;
use crate::answers::watch::{ChangedKey, MissedChanges};

/// The number of subscriptions that outlast their streams, and the time for which they do.
pub(super) const LINGERING_MAX: usize = 32;
const LINGER: Duration = Duration::from_secs(300);

const REVISION_MARK: &str = "strong-";
const MISSED: &str = "changes may have been missed, because there were too many or the node was restarted: read the keys again. Later changes are reported as usual";

/// Streams the changes after the event with the id `last`, or from now on.
pub(super) async fn plain_watch(
    door: Door,
    prefix: Prefix,
    last: Option<&str>,
    past: VisiblePast,
) -> Result<Response, DoorFailure> {
    let place = place(&door)?;
    let mesh = door.mesh.clone();

    if is_strong(&mesh, &prefix).await {
        let watch = match last {
            None => PlainWatch::begin(mesh, prefix).await,
            // Strong keys have no history that could show which deletions the client may see.
            Some(id) => {
                PlainWatch::after(mesh, prefix, revision_in(id).filter(|_| past.is_whole()))
            }
        };
        return Ok(feed(&door, place, |events| send_strong(watch, events)));
    }

    let coverage = WatchCoverage::Reported;
    let (start, _) = start_of(&mesh, &prefix, last, &past, coverage).await;
    let mut watch = watch_covering(&mesh, prefix.clone(), start, coverage).await?;
    let subscription = linger(&door, prefix.clone()).await;

    // The client may write as soon as it has the head of the answer, so the cursor is fixed before.
    let first = next_event(&mut watch).await;
    let first = first.ok_or_else(DoorFailure::stopped)?;

    Ok(watch_feed(
        &door,
        place,
        &prefix.clone(),
        |events| async move {
            let _subscription = subscription;
            events.send(first).await;
            while let Some(event) = next_event(&mut watch).await {
                events.send(event).await;
            }

            if is_strong(&mesh, &prefix).await {
                send_strong(PlainWatch::after(mesh, prefix, None), events).await;
            }
        },
    ))
}

/// Returns `None` when the node has stopped, or the namespace has become strong.
async fn next_event(watch: &mut CursorWatch) -> Option<Event> {
    let mut at_cursor = None;
    loop {
        match watch.next().await? {
            CursorEvent::Snapshot { .. } => at_cursor = Some(WatchEvent::Missed),
            CursorEvent::UpToDate { cursor, .. } => return Some(encode(cursor, at_cursor)),
            CursorEvent::Changed { key, cursor } => {
                return Some(encode(cursor?, Some(WatchEvent::Changed(key))));
            }
            _ => unreachable!("the layers have the same version"),
        }
    }
}

async fn send_strong(mut watch: PlainWatch, events: Events) {
    let mut change = None;
    loop {
        if let Some(Revision(number)) = watch.place() {
            let id = format!("{REVISION_MARK}{number}");
            events.send(encode(id, change)).await;
        }

        change = watch.next().await;
        if change.is_none() {
            return;
        }
    }
}

/// Keeps a prefix watched for a while after the guard is dropped. Other nodes then continue to
/// report their changes, so that a client can return to a node that holds only some of the keys.
async fn linger(door: &Door, prefix: Prefix) -> DropGuard {
    let stream_ended = CancellationToken::new();
    let guard = stream_ended.clone().drop_guard();
    let watch = door.mesh.watch(prefix).await;
    let here = door.clone();

    let subscription = async move {
        let _watch = watch;
        stream_ended.cancelled().await;
        if let Ok(_permit) = here.lingering.try_acquire() {
            tokio::time::sleep(LINGER).await;
        }
    };

    // Without the task, a returning client is told that it has missed changes.
    let stop = door.stop.clone();
    door.tasks.try_begin(async move {
        stop.run_until_cancelled(subscription).await;
    });
    guard
}

async fn is_strong(mesh: &Mesh, prefix: &Prefix) -> bool {
    let policy = mesh.policy(&prefix.namespace).await;
    policy.is_some_and(|it| it.is_strong())
}

fn revision_in(id: &str) -> Option<Revision> {
    id.strip_prefix(REVISION_MARK)?.parse().ok().map(Revision)
}

fn encode(id: impl ToString, change: Option<WatchEvent>) -> Event {
    match change {
        // Applications do not see an event without a name and data. It only gives the client an id.
        None => Event::default().id(id.to_string()),
        Some(WatchEvent::Changed(key)) => {
            let key = Bytes(whole(&key).into());
            event_at(id, "changed", &ChangedKey { key })
        }
        Some(_) => {
            let message = MISSED.into();
            event_at(id, "missed", &MissedChanges { message })
        }
    }
}
