//! `Meshwork-Lifetime: ended`, which tells a client that its write has removed a deadline.

use std::cell::Cell;

use axum::http::HeaderValue;
use axum::response::Response;
use meshwork_node::Mesh;
use meshwork_node::internals::mesh::has_ended_lifetime;
use meshwork_sync::Written;

use super::headers::MESHWORK_LIFETIME;
use super::routes::Answering;

tokio::task_local! {
    static HAS_ENDED: Cell<bool>;
}

/// Runs a handler, and adds the header field if one of its writes has ended a lifetime.
pub(super) async fn reported(handler: Answering) -> Response {
    let answer = async {
        let mut response = handler.await;
        if HAS_ENDED.with(Cell::get) {
            response
                .headers_mut()
                .insert(MESHWORK_LIFETIME, HeaderValue::from_static("ended"));
        }
        response
    };
    HAS_ENDED.scope(Cell::new(false), answer).await
}

pub(super) fn note(mesh: &Mesh, written: &Written) {
    if has_ended_lifetime(mesh, written.dot) {
        // The writes of a stream come after the head of its answer.
        HAS_ENDED.try_with(|it| it.set(true)).unwrap_or_default();
    }
}
