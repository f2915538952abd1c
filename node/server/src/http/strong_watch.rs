//! `/v1/strong/watch` and `/v1/strong/elections`: the changes of the strong group in their order.

use axum::Extension;
use axum::http::HeaderMap;
use axum::response::Response;
use axum::response::sse::Event;
use meshwork_node::internals::access::Access;
use meshwork_node::strong::{Reign, Revision, StrongEvent};
use serde::Deserialize;

use super::events::{event_at, feed, last_event, place};
use super::watch::{parse, whole};
use super::{Door, DoorFailure, KeyPath, Parameters};
use crate::answers::Done;
use crate::answers::bytes::Bytes;
use crate::answers::strong::{AgreedRevision, LockHolding};
use crate::answers::watch::ChangedKeys;

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct StrongWatchQuery {
    /// `namespace/` and the first characters of names.
    prefix: String,
    /// The revision after which to continue; by default the present one.
    after: Option<u64>,
}

pub(super) async fn keys(
    door: Door,
    Extension(access): Extension<Access>,
    headers: HeaderMap,
    Parameters(StrongWatchQuery { prefix, after }): Parameters<StrongWatchQuery>,
) -> Result<Response, DoorFailure> {
    let namespace = door.mesh.strong(&parse(&prefix)?.namespace)?;
    let name = prefix.split_once('/').map_or("", |(_, name)| name);
    // After an id that this API never issued, every change counts as missed.
    let last = last_event(&headers).map(|id| id.parse().unwrap_or_default());
    let place = place(&door)?;
    let mut watch = match last.or(after) {
        Some(revision) => namespace.watch_after(name, Revision(revision)),
        None => namespace.watch(name).await?,
    };
    let (mesh, past) = (door.mesh.clone(), access.past());
    let checked_upto = match past.is_whole() {
        true => Revision(0),
        false => namespace.watch(name).await?.revision(),
    };
    Ok(feed(&door, place, |events| async move {
        let begin = at_revision("watching", watch.revision());
        events.send(begin).await;
        while let Some(mut event) = watch.next().await {
            if let StrongEvent::Changed { revision, keys } = &event
                && *revision <= checked_upto
                && past.hides_any(&mesh, keys.clone()).await
            {
                event = StrongEvent::Missed {
                    revision: *revision,
                };
            }
            events.send(changed(event)).await;
        }
    }))
}

fn changed(event: StrongEvent) -> Event {
    match event {
        StrongEvent::Changed { revision, keys } => {
            let changed = ChangedKeys {
                revision: revision.0,
                keys: keys.iter().map(|key| Bytes(whole(key).into())).collect(),
            };
            event_at(revision.0, "changed", &changed)
        }
        StrongEvent::Missed { revision } => at_revision("missed", revision),
        _ => unreachable!("the layers have the same version"),
    }
}

fn at_revision(name: &str, Revision(revision): Revision) -> Event {
    event_at(revision, name, &AgreedRevision { revision })
}

pub(super) async fn leaders(
    door: Door,
    KeyPath(election): KeyPath,
    headers: HeaderMap,
) -> Result<Response, DoorFailure> {
    let mut watch = door.mesh.election(&election).watch();
    let mut last = last_event(&headers).map(str::to_owned);
    let place = place(&door)?;
    Ok(feed(&door, place, |events| async move {
        while let Some(reign) = watch.next().await {
            let id = id(&reign);
            // A client that reconnects already knows this leader.
            if last.take().is_none_or(|last| last != id) {
                events.send(shown(&id, &reign)).await;
            }
        }
    }))
}

/// Returns the id of an event. Each term of office has its own fencing token.
fn id(reign: &Reign) -> String {
    match reign {
        Reign::Leads(leader) => leader.token.0.to_string(),
        _ => "vacant".into(),
    }
}

fn shown(id: &str, reign: &Reign) -> Event {
    let Reign::Leads(leader) = reign else {
        return event_at(id, "vacant", &Done {});
    };
    let leader = LockHolding {
        session: leader.session.to_string(),
        mode: None,
        token: leader.token.0,
        note: Bytes((&leader.note).into()),
    };
    event_at(id, "leads", &leader)
}
