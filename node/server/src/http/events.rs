//! Streams of server-sent events.

use std::convert::Infallible;
use std::future::ready;
use std::time::Duration;

use axum::http::HeaderMap;
use axum::response::sse::{Event, KeepAlive};
use axum::response::{IntoResponse, Response, Sse};
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt, stream};
use meshwork_node::internals::driver::{HOLDS_MAX, PoolPermit};
use serde::Serialize;
use tokio::sync::mpsc;

use super::answer::text;
use super::headers::{LAST_EVENT_ID, X_ACCEL_BUFFERING};
use super::{Door, DoorFailure};

/// The stream to a client, for the work that reports its events there.
#[derive(Clone)]
pub(super) struct Events(mpsc::Sender<Event>);

impl Events {
    /// Sends an event, after the client has received the previous one.
    pub(super) async fn send(&self, event: Event) {
        // The stream owns the work, and is therefore open.
        drop(self.0.send(event).await);
    }

    /// Tells the client why its stream ends.
    pub(super) async fn fail(&self, failure: impl Into<DoorFailure>) {
        self.send(event("failed", &failure.into().body())).await;
    }
}

/// Returns an answer with the events that `work` sends until it completes. If the client
/// disconnects, the work is dropped, and releases its lock, lease or job.
pub(super) fn stream<W: Future<Output = ()> + Send + 'static>(
    keep_alive: Duration,
    work: impl FnOnce(Events) -> W,
) -> Response {
    respond(keep_alive, events_of(work))
}

fn events_of<W: Future<Output = ()> + Send + 'static>(
    work: impl FnOnce(Events) -> W,
) -> BoxStream<'static, Event> {
    let (events, mut sent) = mpsc::channel(1);
    let sent = stream::poll_fn(move |context| sent.poll_recv(context));
    let work = work(Events(events)).into_stream();
    stream::select(sent, work.filter_map(|()| ready(None))).boxed()
}

fn respond(keep_alive: Duration, events: impl Stream<Item = Event> + Send + 'static) -> Response {
    let keep_alive = KeepAlive::new().interval(keep_alive);
    let events = Sse::new(events.map(Ok::<_, Infallible>)).keep_alive(keep_alive);
    ([(X_ACCEL_BUFFERING, "no")], events).into_response()
}

/// Returns an answer with the events that `work` sends until the API server stops.
pub(super) fn feed<W: Future<Output = ()> + Send + 'static>(
    door: &Door,
    place: PoolPermit,
    work: impl FnOnce(Events) -> W,
) -> Response {
    let stop = door.stop.clone();
    let events = events_of(|events| {
        let work = work(events);
        async move {
            let _place = place;
            stop.run_until_cancelled(work).await;
        }
    });
    respond(KEEP_ALIVE, door.feed_turns.pace(events))
}

/// Returns a permit for one of the limited number of event streams.
pub(super) fn place(door: &Door) -> Result<PoolPermit, DoorFailure> {
    let place = door.limits().streams.try_take(door.user());
    place.map_err(|it| {
        DoorFailure::no_permit(
            it,
            &format!(
                "event streams for its memory and file descriptors ({})",
                door.limits().streams_max
            ),
        )
    })
}

/// Returns a permit for one of the limited number of locks, leases and workers.
pub(super) fn hold_place(door: &Door) -> Result<PoolPermit, DoorFailure> {
    let place = door.limits().holds.try_take(door.user());
    place.map_err(|it| {
        DoorFailure::no_permit(it, &format!("locks, leases and workers ({HOLDS_MAX})"))
    })
}

/// Returns the id of the last event that a client has received. Clients of server-sent events send
/// it by themselves when they reconnect.
pub(super) fn last_event(headers: &HeaderMap) -> Option<&str> {
    let id = headers.get(LAST_EVENT_ID)?;
    // An id that was never issued is treated like one that is no longer known.
    Some(id.to_str().unwrap_or("?")).filter(|id| !id.is_empty())
}

/// Returns an event with its data in JSON.
pub(super) fn event(name: &str, data: &impl Serialize) -> Event {
    Event::default().event(name).data(text(data))
}

/// Returns an event with an id, from which the client can continue.
pub(super) fn event_at(id: impl ToString, name: &str, data: &impl Serialize) -> Event {
    let event = Event::default().id(id.to_string());
    event.event(name).data(text(data))
}

/// The longest silence on a stream. A client that receives nothing for much longer may assume that
/// the connection is lost.
pub(super) const KEEP_ALIVE: Duration = Duration::from_secs(15);
/// How long a client of a stopping node still holds its lock, lease or job after it was told, so
/// that it can finish its work. This is less than the time that the stopping API server gives open
/// requests.
pub(super) const LINGER: Duration = Duration::from_secs(3);
