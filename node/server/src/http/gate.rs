//! The origins and hosts from which an API server accepts requests.

use std::collections::BTreeSet;
use std::net::IpAddr;

use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};

use super::headers;
use crate::failure::DoorFailure;

/// The clients that an API server is for.
#[derive(Debug)]
pub(super) enum Gate {
    /// Programs on this machine.
    Local,
    /// Applications in browsers and on other machines. Web pages of these origins may use the API,
    /// and those of its own origin.
    Apps(BTreeSet<String>),
}

const METHODS: HeaderValue = HeaderValue::from_static("GET, PUT, POST, PATCH, DELETE");
/// How many seconds a browser may cache the answer to a preflight request.
const ASKED_AGAIN: HeaderValue = HeaderValue::from_static("600");

impl Gate {
    /// Checks the headers `Origin` and `Host` of a browser, which name the page and the host that
    /// the browser has looked up.
    ///
    /// Against DNS rebinding, in which a page points its own host name to the address of this
    /// machine, the API for local programs accepts only IP addresses and `localhost` as a host. The
    /// API for applications accepts every host name, because a page can do nothing there without a
    /// token.
    pub(super) fn check(&self, uri: &Uri, headers: &HeaderMap) -> Result<(), DoorFailure> {
        match self {
            Self::Local => check_local(uri, headers),
            Self::Apps(origins) => match headers.get(header::ORIGIN) {
                Some(origin) if !is_allowed(origins, origin, host(uri, headers)) => {
                    let origin = String::from_utf8_lossy(origin.as_bytes());
                    let message = format!(
                        "pages of {origin} may not use this API: start the node with --origin {origin}"
                    );
                    Err(DoorFailure::forbidden("origin", message))
                }
                Some(_) | None => Ok(()),
            },
        }
    }

    /// Answers the preflight request (CORS) of a browser.
    pub(super) fn answer_browser(&self, method: &Method, headers: &HeaderMap) -> Option<Response> {
        let asks = headers.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
        if *method != Method::OPTIONS || !asks || matches!(self, Self::Local) {
            return None;
        }
        let mut response = StatusCode::NO_CONTENT.into_response();
        let allowed = response.headers_mut();
        allowed.insert(header::ACCESS_CONTROL_ALLOW_METHODS, METHODS);
        allowed.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, headers::allowed());
        allowed.insert(header::ACCESS_CONTROL_MAX_AGE, ASKED_AGAIN);
        Some(response)
    }

    /// Allows the page that sent the request to read the answer.
    pub(super) fn show(&self, origin: Option<HeaderValue>, response: &mut Response) {
        if matches!(self, Self::Local) {
            return;
        }
        let headers = response.headers_mut();
        // Otherwise a cache would answer `fetch` with the answer to `<img>`, which names no origin.
        headers.append(header::VARY, HeaderValue::from_static("origin"));
        if let Some(origin) = origin {
            headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, headers::exposed());
        }
    }

    /// Whether this is the API server for applications.
    pub(super) const fn has_page(&self) -> bool {
        matches!(self, Self::Apps(_))
    }

    /// Whether a token may be in the address, because browsers cannot set a header for event
    /// streams and sockets.
    pub(super) const fn takes_tokens_in_addresses(&self) -> bool {
        matches!(self, Self::Apps(_))
    }
}

/// Whether a page belongs to a configured origin, or to the origin of this API server.
fn is_allowed(origins: &BTreeSet<String>, origin: &HeaderValue, host: Option<&str>) -> bool {
    let Ok(origin) = origin.to_str() else {
        return false;
    };
    let own = origin.split_once("://").map(|(_, authority)| authority);
    origins.contains(origin) || origins.contains(ANY) || (own.is_some() && own == host)
}

/// Returns the host name by which a browser has reached this server. In HTTP/2 it is part of the
/// address.
fn host<'a>(uri: &'a Uri, headers: &'a HeaderMap) -> Option<&'a str> {
    let host = headers.get(header::HOST);
    let authority = || uri.authority().map(|authority| authority.as_str());
    host.and_then(|host| host.to_str().ok()).or_else(authority)
}

/// The setting that allows pages of all origins.
pub(super) const ANY: &str = "*";

fn check_local(uri: &Uri, headers: &HeaderMap) -> Result<(), DoorFailure> {
    // The only page of this origin is the dashboard.
    let is_foreign = |origin| !is_allowed(&BTreeSet::new(), origin, host(uri, headers));
    if headers.get_all(header::ORIGIN).iter().any(is_foreign) {
        let message = "web pages cannot use this address: start the node with `meshwork up --apps`";
        return Err(DoorFailure::forbidden("origin", message));
    }
    let authority = uri.authority().map(|authority| authority.as_str());
    let mut hosts = headers.get_all(header::HOST).iter();
    let host = match (hosts.next(), hosts.next()) {
        (Some(host), None) => host.to_str().unwrap_or_default(),
        // In HTTP/2 the host is part of the address.
        (None, _) => authority.unwrap_or_default(),
        (Some(_), Some(_)) => "",
    };
    if is_numeric_or_local(host) && authority.is_none_or(is_numeric_or_local) {
        return Ok(());
    }
    let message = "use an IP address or localhost as the host name, not another name";
    Err(DoorFailure::forbidden("host", message))
}

fn is_numeric_or_local(authority: &str) -> bool {
    let port_at = authority
        .rfind(':')
        .filter(|at| !authority[*at..].contains(']'));
    let (host, port) = authority.split_at(port_at.unwrap_or(authority.len()));
    let port_fits = port.is_empty()
        || port
            .get(1..)
            .is_some_and(|port| port.parse::<u16>().is_ok());
    let inner = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'));
    let host_fits = match inner {
        Some(inner) => matches!(inner.parse(), Ok(IpAddr::V6(_))),
        None => host.eq_ignore_ascii_case("localhost") || matches!(host.parse(), Ok(IpAddr::V4(_))),
    };
    host_fits && port_fits
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(header::HeaderName, &'static str)]) -> HeaderMap {
        let pairs = pairs.iter().cloned();
        pairs
            .map(|(name, value)| (name, HeaderValue::from_static(value)))
            .collect()
    }

    #[test]
    fn pages_of_other_origins_are_refused_and_the_own_page_is_not() {
        let gate = Gate::Apps(["https://todo.example".to_owned()].into());
        let check = |origin, host| {
            let headers = headers(&[(header::ORIGIN, origin), (header::HOST, host)]);
            gate.check(&Uri::from_static("/v1/status"), &headers)
                .is_ok()
        };
        assert!(check("https://todo.example", "node.example:7119"));
        assert!(check("http://localhost:7119", "localhost:7119"));
        for other in [
            "https://evil.example",
            "http://todo.example",
            "null",
            "localhost:7119",
        ] {
            assert!(!check(other, "localhost:7119"), "{other}");
        }
        let asks = headers(&[(header::ACCESS_CONTROL_REQUEST_METHOD, "PUT")]);
        assert!(gate.answer_browser(&Method::OPTIONS, &asks).is_some());
        assert!(gate.answer_browser(&Method::GET, &asks).is_none());
        assert!(
            Gate::Local
                .answer_browser(&Method::OPTIONS, &asks)
                .is_none()
        );
    }

    #[test]
    fn only_addresses_and_localhost_pass_as_hosts() {
        for host in [
            "127.0.0.1",
            "127.0.0.1:7118",
            "localhost:1",
            "LOCALHOST",
            "[::1]:7118",
            "[::1]",
            "10.0.0.7:80",
        ] {
            assert!(is_numeric_or_local(host), "{host}");
        }
        for host in [
            "",
            ":80",
            "evil.example",
            "evil.example:7118",
            "localhost.evil.example",
            "127.0.0.1.evil.example",
            "::1",
            "[::1",
            "127.0.0.1:port",
            "127.0.0.1:99999",
            "user@127.0.0.1",
            "[127.0.0.1]",
        ] {
            assert!(!is_numeric_or_local(host), "{host}");
        }
    }
}
