//! `Meshwork-Session`: the versions that a client has seen, which it carries from node to node.

use std::convert::Infallible;

use axum::extract::{FromRequestParts, Request};
use axum::http::HeaderValue;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use meshwork_node::Mesh;

use super::dispatch::Next;
use super::headers::MESHWORK_SESSION;
use super::{Door, DoorFailure};

/// A handle on the node, which carries the session of the client if there is one.
#[derive(Clone, Debug)]
pub(super) struct SessionMesh(pub(super) Mesh);

impl FromRequestParts<Door> for SessionMesh {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, door: &Door) -> Result<Self, Infallible> {
        let session = parts.extensions.get().cloned();
        Ok(session.unwrap_or_else(|| Self(door.mesh.clone())))
    }
}

/// Continues the session in a request, or begins one if the header is `new`, and returns its token
/// with the answer.
pub(super) async fn carry(door: Door, mut request: Request, next: Next) -> Response {
    let Some(token) = request.headers().get(MESHWORK_SESSION) else {
        return next.run(request).await;
    };
    let mesh = match token.to_str().unwrap_or("?") {
        "new" => Ok(door.mesh.with_new_session()),
        token => door.mesh.with_session(token),
    };
    let mesh = match mesh {
        Ok(mesh) => mesh,
        Err(refused) => {
            return DoorFailure::bad("bad_session", refused).into_response();
        }
    };
    request.extensions_mut().insert(SessionMesh(mesh.clone()));
    let mut response = next.run(request).await;
    if let Ok(token) = HeaderValue::try_from(mesh.session()) {
        response.headers_mut().insert(MESHWORK_SESSION, token);
    }
    response
}
