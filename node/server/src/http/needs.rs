//! The right that each request requires.

use axum::http::Uri;
use meshwork_node::internals::access::{Need, with_key};
use meshwork_sync::{Grant, Prefix, Right};
use serde::Deserialize;

use super::request::{key_at, query};
use super::routes::ApiRoute;
use super::watch::parse;
use crate::failure::DoorFailure;

/// The right that a route requires, and the keys for which it requires the right.
#[derive(Clone, Copy, Debug)]
pub(super) enum RouteRight {
    /// No right: every valid token will do.
    AnyToken,
    /// For the key in the path.
    Key(Right),
    /// For the queue in the path. Tokens name it like a key, `queues/NAME`.
    Queue(Right),
    /// For the saga in the path. Tokens name it like a key, `sagas/NAME`.
    Saga(Right),
    /// For all keys of the namespace in the path.
    Namespace(Right),
    /// For the keys with the `prefix` in the query, or for all keys if there is none.
    Prefix(Right),
    /// For all keys.
    Everywhere(Right),
    /// The right `admin` for a change of this machine alone, which a limited member may also make.
    Machine,
    /// The handler answers requests of all methods, and checks the right that each requires.
    Checked,
}

/// The only parameter of a listing or a watch that matters here.
#[derive(Deserialize)]
struct PrefixQuery {
    prefix: Option<String>,
}

/// Returns the right that a request requires. Names and prefixes are parsed from the address in the
/// same way as in the handlers. An unknown route requires the right to everything.
pub(super) fn need(route: Option<&ApiRoute>, uri: &Uri) -> Result<Need, DoorFailure> {
    match route {
        Some(route) => route.need(uri),
        None => RouteRight::Everywhere(Right::Admin).need("", uri),
    }
}

impl ApiRoute {
    /// Returns the right that a request with this address requires.
    pub(super) fn need(&self, uri: &Uri) -> Result<Need, DoorFailure> {
        let place = self.place(uri.path()).unwrap_or_default();
        self.right.need(place, uri)
    }

    /// Returns the right that the node itself needs, if it is a limited member.
    pub(super) fn need_of_node(&self, uri: &Uri) -> Result<Need, DoorFailure> {
        match self.right {
            // Voters would answer a grant for all queues, with which a token gets no list.
            _ if self.path == "/v1/queues" => self.need(uri),
            // These routes concern the node itself, or the engine checks each of their keys.
            RouteRight::Machine | RouteRight::Everywhere(Right::Read | Right::Write) => Ok(None),
            _ if self.path == "/v1/sync" => Ok(None),
            // The most frequent requests save a second check.
            RouteRight::Key(_) if self.path.ends_with("/keys/{namespace}/{name}") => Ok(None),
            RouteRight::AnyToken
            | RouteRight::Queue(_)
            | RouteRight::Saga(_)
            | RouteRight::Checked
            | RouteRight::Everywhere(_)
            | RouteRight::Key(_)
            | RouteRight::Namespace(_)
            | RouteRight::Prefix(_) => self.need(uri),
        }
    }
}

impl RouteRight {
    /// Returns the need of a request. `place` is its path from the first parameter on.
    fn need(self, place: &str, uri: &Uri) -> Result<Need, DoorFailure> {
        let name = place.split('/').next().unwrap_or_default();
        let (right, within) = match self {
            Self::AnyToken | Self::Checked => return Ok(None),
            Self::Key(right) => return Ok(with_key(right, &key_at(place)?)),
            Self::Queue(right) => return Ok(with_key(right, &key_at(&format!("queues/{name}"))?)),
            Self::Saga(right) => return Ok(with_key(right, &key_at(&format!("sagas/{name}"))?)),
            Self::Namespace(right) => (right, Some(parse(&format!("{name}/"))?)),
            Self::Prefix(right) => (right, prefix(uri)?),
            Self::Everywhere(right) => (right, None),
            Self::Machine => (Right::Admin, None),
        };
        Ok(Some(Grant { right, within }))
    }
}

fn prefix(uri: &Uri) -> Result<Option<Prefix>, DoorFailure> {
    query::<PrefixQuery>(uri)?
        .prefix
        .as_deref()
        .map(parse)
        .transpose()
}

#[cfg(test)]
mod tests {
    use axum::http::Method;

    use super::*;
    use crate::http::routes;

    fn need(method: &Method, uri: &Uri) -> Result<Need, DoorFailure> {
        super::need(
            routes::find(method, uri.path()).map(|(route, _)| route),
            uri,
        )
    }

    #[test]
    fn each_request_takes_leave_for_what_it_does() {
        for (method, uri, needed) in [
            (Method::GET, "/v1/keys/notes/a%2Fb", "read notes/a/b"),
            (Method::PUT, "/v1/keys/notes/a", "write notes/a"),
            (Method::DELETE, "/v1/strong/keys/bank/a", "write bank/a"),
            (Method::POST, "/v1/docs/notes/a/missing", "read notes/a"),
            (Method::POST, "/v1/docs/notes/a/chunks", "write notes/a"),
            (Method::POST, "/v1/docs/notes/a", "write notes/a"),
            (
                Method::GET,
                "/v1/watch?prefix=notes/b&values=1",
                "read notes/b",
            ),
            (Method::GET, "/v1/versions/notes/a", "read notes/a"),
            (Method::DELETE, "/v1/versions/notes/a", "write notes/a"),
            (Method::POST, "/v1/undelete/notes/a", "write notes/a"),
            (Method::GET, "/v1/deleted?prefix=notes/", "read notes/"),
            (Method::GET, "/v1/names", "read everything"),
            (Method::GET, "/v1/sagas", "read everything"),
            (Method::GET, "/v1/sagas/order/runs/7", "read sagas/order"),
            (Method::POST, "/v1/sagas/order", "write sagas/order"),
            (Method::GET, "/v1/namespaces/notes", "read notes/"),
            (Method::PUT, "/v1/namespaces/notes", "do everything"),
            (Method::POST, "/v1/invites", "invite"),
            (Method::GET, "/v1/tokens", "do everything"),
            (Method::POST, "/v1/stop", "do everything"),
            (Method::GET, "/v1/no/such/route", "do everything"),
            (Method::DELETE, "/v1/kept/notes", "do everything"),
        ] {
            let found = need(&method, &Uri::from_static(uri)).unwrap().unwrap();
            assert_eq!(found.to_string(), needed, "{method} {uri}");
        }
        let twice = Uri::from_static("/v1/watch?prefix=notes/&prefix=bank/");
        assert!(need(&Method::GET, &twice).is_err());
        assert!(need(&Method::GET, &Uri::from_static("/v1/keys/notes")).is_err());
    }
}
