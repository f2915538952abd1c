//! `/v1/users`: the signed-in users of this node, and the recording of their refused requests.

use axum::http::Request;
use axum::response::Response;
use meshwork_node::internals::access::Access;
use meshwork_sync::Right::Write;
use percent_encoding::percent_decode_str;
use serde::Deserialize;

use super::needs::RouteRight::{Everywhere, Key, Queue, Saga};
use super::routes::ApiRoute;
use super::status::RefusalMessage;
use super::tally::RouteClass;
use super::{Door, Json, Parameters};
use crate::answers::users::{RefusedWrite, UserList};

#[derive(Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub(super) struct UsersQuery {
    /// Lists only the users with this text in their subject or name.
    find: Option<String>,
    /// The number of users.
    #[cfg_attr(test, schemars(range(max = 1000), extend("default" = 20)))]
    limit: Option<usize>,
}

pub(super) async fn list(door: Door, Parameters(asked): Parameters<UsersQuery>) -> Json<UserList> {
    let users_max = asked.limit.unwrap_or(20).min(1_000);
    Json(door.users.list(&asked.find.unwrap_or_default(), users_max))
}

/// A request with which a signed-in user writes.
pub(super) struct UserWrite {
    client: String,
    key: Vec<u8>,
}

impl UserWrite {
    pub(super) fn of<B>(access: &Access, route: &ApiRoute, request: &Request<B>) -> Option<Self> {
        let (method, path) = (request.method(), request.uri().path());
        if !matches!(access, Access::SignedIn(..)) || method.is_safe() || method == "PROPFIND" {
            return None;
        }
        let is_keyless_write =
            matches!(route.right, Everywhere(Write) | Queue(Write) | Saga(Write))
                || route.class == RouteClass::WebDav
                || path == "/v1/changes";
        let key = match matches!(route.right, Key(Write)) {
            true => route.place(path),
            false => is_keyless_write.then_some(path),
        };
        Some(Self {
            key: percent_decode_str(key?).collect(),
            client: access.client().into(),
        })
    }

    pub(super) fn note_answer(self, door: &Door, response: &Response) {
        if let Some(RefusalMessage(reason)) = response.extensions().get() {
            door.users
                .note_refusal(&self.client, RefusedWrite::new(&self.key, reason, "HTTP"));
        }
    }
}
