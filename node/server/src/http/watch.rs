//! `/v1/watch`: changes as they happen.

use axum::Extension;
use axum::http::HeaderMap;
use axum::response::Response;
use axum::response::sse::Event;
use meshwork_node::internals::access::Access;
use meshwork_sync::{Key, Prefix};
use serde::Deserialize;

use super::events::{event_at, feed, last_event, place};
use super::feeds::{FeedPlace, Feeds, Told};
use super::follow::{Tells, follow};
use super::request::is_one;
use super::{Door, DoorFailure, Parameters};
use crate::answers::bytes::Bytes;
use crate::answers::watch::{ChangedKey, MissedChanges};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct WatchQuery {
    /// `namespace/` and the first characters of names.
    prefix: String,
    /// Where to begin: `now`, `start` for all existing keys, or a cursor. A cursor is the `id` of
    /// an event from an earlier stream with `from`, and remains valid when the node is stopped and
    /// started again. The answer describes the events of such a stream. Not for strong namespaces.
    from: Option<String>,
    /// `1` adds the value of the key to each event, in the form of `GET /v1/keys/{key}`. The stream
    /// begins with `now` unless `from` is given.
    #[cfg_attr(test, schemars(with = "Option<crate::forms::ZeroOrOne>"))]
    values: Option<u8>,
}

/// Streams changes to a client. A client that reads too slowly is told that it has missed some
/// changes. A client that reads nothing is disconnected.
pub(super) async fn watch(
    door: Door,
    Extension(access): Extension<Access>,
    headers: HeaderMap,
    Parameters(asked): Parameters<WatchQuery>,
) -> Result<Response, DoorFailure> {
    let prefix = parse(&asked.prefix)?;
    let tells = match is_one("values", asked.values)? {
        true => Tells::Values,
        false => Tells::Keys,
    };
    let last = last_event(&headers);
    if asked.from.is_some() || tells == Tells::Values {
        return follow(
            door,
            prefix,
            last.or(asked.from.as_deref()),
            tells,
            access.past(),
        )
        .await;
    }
    let place = place(&door)?;
    let mut reader = Feeds::read(&door, prefix, last).await?;
    reader.skip_hidden(&door.mesh, &access.past()).await;
    Ok(feed(&door, place, |events| async move {
        // An event without a name and data is invisible to applications. It gives the client the
        // place from which to continue if the connection ends before the first change.
        if let Some(begin) = reader.begin() {
            events.send(Event::default().id(begin.to_string())).await;
        }
        while let Some((place, told)) = reader.next().await {
            events.send(shown(place, told)).await;
        }
    }))
}

/// Parses a prefix from an address.
pub(super) fn parse(prefix: &str) -> Result<Prefix, DoorFailure> {
    if prefix.contains(char::REPLACEMENT_CHARACTER) {
        let message = "the prefix must be valid UTF-8: end it before the first invalid byte";
        return Err(DoorFailure::bad("bad_key", message));
    }
    Ok(Prefix::parse(prefix)?)
}

fn shown(place: FeedPlace, told: Told) -> Event {
    match told {
        Told::Changed(key) => {
            let key = Bytes(whole(&key).into());
            event_at(place, "changed", &ChangedKey { key })
        }
        Told::Missed => {
            let message = MISSED.into();
            event_at(place, "missed", &MissedChanges { message })
        }
    }
}

const MISSED: &str = "changes may have been missed, because there were too many or the node was restarted: read the keys again. Later changes are reported as usual";

/// Returns the key as `namespace/name`.
pub(super) fn whole(key: &Key) -> Vec<u8> {
    [key.namespace().as_bytes(), b"/", key.name()].concat()
}
