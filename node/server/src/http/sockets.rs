//! WebSocket connections.

use std::sync::Arc;

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Version, header};
use axum::response::{IntoResponse, Response};
use hyper_util::rt::TokioIo;
use meshwork_node::internals::access::Access;
use meshwork_node::internals::driver::PoolPermit;
use meshwork_sync::Prefix;
use percent_encoding::percent_decode_str;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};

use super::{Door, DoorFailure};
use crate::automerge::{self, NAMESPACE};
use crate::patience::Patient;

/// Opens a WebSocket at `/automerge`, or at `/automerge/…` for documents below another prefix.
pub(super) async fn automerge(door: Door, request: Request) -> Result<Response, DoorFailure> {
    let path = request.uri().path().strip_prefix("/automerge/");
    let path = path.filter(|it| !it.is_empty()).unwrap_or(NAMESPACE);
    let (namespace, name) = path.split_once('/').unwrap_or((path, ""));
    let mut prefix = Prefix::whole(namespace);
    prefix.name.extend(percent_decode_str(name));
    if prefix.name.last().is_some_and(|it| *it != b'/') {
        prefix.name.push(b'/');
    }
    let documents = Arc::clone(&door.documents);
    let user = door.user().map(str::to_owned);
    let serve = move |mut socket: ClientSocket, access| {
        socket.get_mut().end_after_silence();
        automerge::serve(documents, socket, access, user, prefix)
    };
    let place = socket_place(&door, &request)?;
    upgrade(&door, request, place, automerge::bounds(), serve).await
}

/// Returns a permit for a socket. All clients without a valid token have one share together.
pub(super) fn socket_place(door: &Door, request: &Request) -> Result<PoolPermit, DoorFailure> {
    let sockets = &door.limits().sockets;
    if let Some(access @ Access::Nobody(_)) = request.extensions().get::<Access>()
        && let Err(denied) = access.check(&None)
    {
        return sockets.try_take(Some("")).or(Err(denied.into()));
    }
    sockets
        .try_take(door.user())
        .map_err(|it| DoorFailure::no_permit(it, "open sockets"))
}

pub(super) type ClientSocket = WebSocketStream<Patient<TokioIo<hyper::upgrade::Upgraded>>>;

/// Accepts a WebSocket, and serves it in a task of its own.
pub(super) async fn upgrade<F: Future<Output = ()> + Send>(
    door: &Door,
    mut request: Request,
    place: PoolPermit,
    bounds: WebSocketConfig,
    serve: impl FnOnce(ClientSocket, Access) -> F + Send + 'static,
) -> Result<Response, DoorFailure> {
    let accept = accept(request.version(), request.headers())?;
    let access = request.extensions_mut().remove::<Access>();
    let access = access.unwrap_or_else(|| Access::Nobody("the request has no token".into()));
    let upgraded = hyper::upgrade::on(&mut request);
    let open = door.clients.open(&access);
    let begun = door.tasks.begin(async move {
        match upgraded.await {
            Ok(stream) => {
                let stream = Patient::new(TokioIo::new(stream), 0);
                let socket =
                    WebSocketStream::from_raw_socket(stream, Role::Server, Some(bounds)).await;
                Box::pin(serve(socket, access)).await;
            }
            Err(error) => tracing::debug!(%error, "a socket was not opened"),
        }
        drop((place, open));
    });
    if !begun.await {
        return Err(DoorFailure::stopping());
    }
    let headers = [
        (header::CONNECTION, HeaderValue::from_static("upgrade")),
        (header::UPGRADE, HeaderValue::from_static("websocket")),
        (header::SEC_WEBSOCKET_ACCEPT, accept),
    ];
    Ok((StatusCode::SWITCHING_PROTOCOLS, headers).into_response())
}

/// Returns the answer to the key in a WebSocket handshake (RFC 6455, section 4.2.2).
fn accept(version: Version, headers: &HeaderMap) -> Result<HeaderValue, DoorFailure> {
    let says = |name, wanted: &str| {
        let value: Option<&HeaderValue> = headers.get(name);
        let value = value.and_then(|value| value.to_str().ok());
        value.is_some_and(|value| {
            let mut words = value.split(',');
            words.any(|word| word.trim().eq_ignore_ascii_case(wanted))
        })
    };
    let key = headers.get(header::SEC_WEBSOCKET_KEY);
    let is_asked = version == Version::HTTP_11
        && says(header::CONNECTION, "upgrade")
        && says(header::UPGRADE, "websocket")
        && says(header::SEC_WEBSOCKET_VERSION, "13");
    key.filter(|_| is_asked)
        .and_then(|key| HeaderValue::from_str(&derive_accept_key(key.as_bytes())).ok())
        .ok_or_else(|| {
            let message = "open this path as a WebSocket; a proxy has to pass the header Upgrade";
            DoorFailure::bad("no_websocket", message)
        })
}
