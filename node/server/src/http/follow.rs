//! `/v1/watch` from a cursor, with or without values.

use std::time::Duration;

use axum::response::Response;
use axum::response::sse::Event;
use futures::future::join_all;
use futures::{FutureExt, StreamExt, stream};
use meshwork_crdt::CausalContext;
use meshwork_node::internals::driver::FREE_BYTES;
use meshwork_node::internals::keys::{WatchCoverage, watch_covering};
use meshwork_node::internals::mesh::{client_limits, user_of};
use meshwork_node::internals::values::{
    ShownValue, ValueReader, VisiblePast, is_slow, shown_values,
};
use meshwork_node::{CursorEvent, Mesh, Options, RequestError, WatchStart};
use meshwork_sync::{Cursor, Found, Key, LostPlace, Prefix, ReadError};
use serde_json::value::{RawValue, to_raw_value};

use super::events::{event, event_at, place};
use super::watch::{watch_feed, whole};
use super::{Door, DoorFailure};
use crate::answers::bytes::Bytes;
use crate::answers::keys::ListedKey;
use crate::answers::watch::{SnapshotBegins, UpToDate};
use crate::failure::STRONG_NAMESPACE;

/// Whether the events contain only keys, or also their values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tells {
    Keys,
    Values,
}

/// Streams changes from `from`: `now`, `start`, or a cursor.
pub(super) async fn follow(
    door: Door,
    prefix: Prefix,
    from: Option<&str>,
    tells: Tells,
    past: VisiblePast,
) -> Result<Response, DoorFailure> {
    let place = place(&door)?;
    let (start, mut garbage) =
        start_of(&door.mesh, &prefix, from, &past, WatchCoverage::Complete).await;
    let watch = door.mesh.watch_from(prefix.clone(), start);
    let watch = match watch.await {
        Err(RequestError::Refused(ReadError::Strong { namespace })) => {
            let message = format!(
                "{namespace} is a strong namespace: watch its changes with GET /v1/strong/watch"
            );
            return Err(DoorFailure::conflict(STRONG_NAMESPACE, message));
        }
        watch => watch?,
    };
    let mesh = door.mesh.clone();
    Ok(watch_feed(&door, place, &prefix, |events| async move {
        let changes = stream::unfold(watch, |mut it| async { Some((it.next().await?, it)) });
        let mut changes = Box::pin(changes.peekable());
        while let Some(first) = changes.next().await {
            // The reads of distant values overlap, unless they could show one key out of order.
            let at_once = match tells {
                Tells::Keys => 1,
                Tells::Values => mesh.reads_at_once(1).await.min(VALUES_AT_ONCE),
            };
            let mut batch = vec![first];
            while batch.len() < at_once {
                let is_other =
                    |next: &CursorEvent| batch.iter().all(|it| key_of(it) != key_of(next));
                let Some(Some(next)) = changes.as_mut().next_if(is_other).now_or_never() else {
                    break;
                };
                batch.push(next);
            }
            let told = Vec::from_iter(
                batch
                    .into_iter()
                    .map(|it| event_of(&mesh, it, garbage.take(), tells)),
            );
            for event in join_all(told).await {
                let Some(event) = event else { return };
                events.send(event).await;
            }
        }
    }))
}

/// Returns the start for `from`, and the reason if a snapshot has to replace the client's cursor.
pub(super) async fn start_of(
    mesh: &Mesh,
    prefix: &Prefix,
    from: Option<&str>,
    past: &VisiblePast,
    coverage: WatchCoverage,
) -> (WatchStart, Option<LostPlace>) {
    let start = match from {
        None | Some("now") => return (WatchStart::Now, None),
        Some("start") => return (WatchStart::All, None),
        Some(text) => match text.parse() {
            Ok(cursor) => WatchStart::After(cursor),
            // An invalid cursor is answered like one of another node.
            Err(_) => return (WatchStart::All, Some(LostPlace::Elsewhere)),
        },
    };

    // An invented early cursor must not reveal the names of keys that were deleted before the
    // client's rights began.
    if !past.is_whole() {
        let keys = backlog(mesh, prefix, start, coverage).await;
        if past.hides_any(mesh, keys).await {
            return (WatchStart::All, Some(LostPlace::Forgotten));
        }
    }
    (start, None)
}

/// Returns the keys that a watch reports before it is up to date.
async fn backlog(
    mesh: &Mesh,
    prefix: &Prefix,
    start: WatchStart,
    coverage: WatchCoverage,
) -> Vec<Key> {
    let mut keys = Vec::new();
    if let Ok(mut watch) = watch_covering(mesh, prefix.clone(), start, coverage).await {
        while keys.len() < BACKLOG_MAX
            && let Some(CursorEvent::Changed { key, .. }) = watch.next().await
        {
            keys.push(key);
        }
    }
    keys
}

const fn key_of(change: &CursorEvent) -> Option<&Key> {
    if let CursorEvent::Changed { key, .. } = change {
        Some(key)
    } else {
        None
    }
}

async fn event_of(
    mesh: &Mesh,
    change: CursorEvent,
    garbage: Option<LostPlace>,
    tells: Tells,
) -> Option<Event> {
    Some(match change {
        CursorEvent::Snapshot { lost } => {
            let why = lost.or(garbage).map(|lost| lost.to_string());
            event("snapshot", &SnapshotBegins { why })
        }
        CursorEvent::UpToDate { cursor, missing } => {
            let cursor = cursor.to_string();
            event_at(cursor.clone(), "up_to_date", &UpToDate { cursor, missing })
        }
        CursorEvent::Changed { key, cursor } => {
            let event = match tells {
                Tells::Keys => event("changed", &changed_key(&whole(&key), cursor)),
                Tells::Values => event(
                    "changed",
                    &value(mesh, &key, cursor, Options::default()).await?,
                ),
            };
            match cursor {
                Some(cursor) => event.id(cursor.to_string()),
                None => event,
            }
        }
        _ => unreachable!("the layers have the same version"),
    })
}

/// Returns a changed key without its value.
fn changed_key<'a>(name: &'a [u8], cursor: Option<Cursor>) -> ListedKey<'a, ShownValue<'a>> {
    ListedKey {
        cursor: cursor.map(|cursor| cursor.to_string()),
        key: Bytes(name.into()),
        deleted: false,
        bytes: None,
        error: None,
        values: None,
        answered: None,
        expires_at_ms: None,
        stale: false,
    }
}

/// Returns a key and its value as JSON, or `None` when the node has stopped.
pub(super) async fn value(
    mesh: &Mesh,
    key: &Key,
    cursor: Option<Cursor>,
    options: Options,
) -> Option<Box<RawValue>> {
    let name = whole(key);
    let mut changed = changed_key(&name, cursor);
    loop {
        let read = mesh.read_up_to(key, CausalContext::new(), options, FREE_BYTES);
        match read.await {
            Ok(found) if !found.object.shows_value() => {
                changed.deleted = true;
                changed.stale = found.stale;
            }
            Ok(found) => return shown(mesh, name, cursor, found).await,
            Err(RequestError::Refused(ReadError::Busy)) => {
                tokio::time::sleep(READ_AGAIN).await;
                continue;
            }
            Err(RequestError::Refused(ReadError::TooLong { bytes })) => changed.bytes = Some(bytes),
            Err(RequestError::Stopped) => return None,
            Err(error) => changed.error = Some(DoorFailure::from(error).reason()),
        }
        return to_raw_value(&changed).ok();
    }
}

async fn shown(
    mesh: &Mesh,
    name: Vec<u8>,
    cursor: Option<Cursor>,
    found: Found,
) -> Option<Box<RawValue>> {
    let slow = found.object.kinds().any(is_slow);
    let (limits, user) = (client_limits(mesh), user_of(mesh));
    let mesh = mesh.clone();
    let show = move || {
        to_raw_value(&ListedKey {
            values: Some(shown_values(&found.object, ValueReader::of(&mesh))),
            answered: Some(found.answered),
            expires_at_ms: found.object.expires_ms(),
            stale: found.stale,
            ..changed_key(&name, cursor)
        })
    };
    match slow {
        true => limits.busy_work(user, show).await.ok()?.ok(),
        false => show().ok(),
    }
}

/// Maximum number of values that one stream holds in memory.
const VALUES_AT_ONCE: usize = 64;
const READ_AGAIN: Duration = Duration::from_millis(100);
/// More changes than a node remembers, so that further ones are new.
const BACKLOG_MAX: usize = 100_000;
