//! `/v1/watch`: changes as they happen.

use std::time::Duration;

use axum::Extension;
use axum::http::HeaderMap;
use axum::response::Response;
use meshwork_node::internals::access::Access;
use meshwork_node::internals::driver::PoolPermit;
use meshwork_node::internals::keys::is_stale_server;
use meshwork_sync::{Key, Prefix};
use serde::Deserialize;
use tokio::time::sleep;

use super::events::{Events, event, feed, last_event};
use super::follow::{Tells, follow};
use super::plain_watch::plain_watch;
use super::request::is_one;
use super::{Door, DoorFailure, Parameters};
use crate::answers::watch::StaleWatch;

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
    plain_watch(door, prefix, last, access.past()).await
}

/// Like [`feed`], and also tells the client while this server is cut off or full. Its
/// watch would otherwise look like one of keys that do not change.
pub(super) fn watch_feed<W: Future<Output = ()> + Send + 'static>(
    door: &Door,
    place: PoolPermit,
    prefix: &Prefix,
    work: impl FnOnce(Events) -> W,
) -> Response {
    let mesh = door.mesh.clone();
    let prefix = prefix.clone();

    feed(door, place, |events| {
        let work = work(events.clone());
        let reports = async move {
            let mut reported = false;
            loop {
                sleep(QUORUM_CHECK_EVERY).await;
                let stale = is_stale_server(&mesh, &prefix).await;
                if std::mem::replace(&mut reported, stale) != stale {
                    events.send(event("stale", &StaleWatch { stale })).await;
                }
            }
        };
        async move {
            tokio::select! { () = work => {}, () = reports => {} }
        }
    })
}

const QUORUM_CHECK_EVERY: Duration = Duration::from_secs(10);

/// Parses a prefix from an address.
pub(super) fn parse(prefix: &str) -> Result<Prefix, DoorFailure> {
    if prefix.contains(char::REPLACEMENT_CHARACTER) {
        let message = "the prefix must be valid UTF-8: end it before the first invalid byte";
        return Err(DoorFailure::bad("bad_key", message));
    }
    Ok(Prefix::parse(prefix)?)
}

/// Returns the key as `namespace/name`.
pub(super) fn whole(key: &Key) -> Vec<u8> {
    [key.namespace().as_bytes(), b"/", key.name()].concat()
}
