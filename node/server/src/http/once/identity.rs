//! The identity of requests with an `Idempotency-Key`: which of them are the same request.

use std::time::Duration;

use axum::extract::Request;
use axum::http::HeaderValue;
use meshwork_node::Mesh;
use meshwork_node::internals::access::Access;

use super::AnswerScope;

/// The parts of a request in which its repetition must agree. The body is hashed by
/// [`BodyHash`](super::BodyHash).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RequestIdentity {
    /// The name of the request's record: a hash of the client and its `Idempotency-Key`.
    pub(super) name: [u8; 32],
    /// A hash of the method, the path, and the parameters that change the result.
    pub(super) request: [u8; 32],
    /// How long to wait for other nodes that may have carried out the request. It equals the time
    /// that the client gives the request itself.
    pub(super) patience: Duration,
}

const PATIENCE: Duration = Duration::from_secs(5);
const PATIENCE_MAX: Duration = Duration::from_secs(60);

/// The query parameters that a retry may change, because they do not affect the result.
const ABOUT_THE_ATTEMPT: [&str; 3] = ["timeout_ms", "level", "token"];

impl RequestIdentity {
    pub(super) fn of(
        mesh: &Mesh,
        request: &Request,
        key: &HeaderValue,
        scope: AnswerScope,
    ) -> Self {
        let client = request.extensions().get::<Access>();
        let client = client.map_or("", Access::client);
        let (method, uri) = (request.method().as_str(), request.uri());
        let node = match scope {
            AnswerScope::Mesh => String::new(),
            AnswerScope::Node | AnswerScope::Run => mesh.id().to_string(),
        };
        let query = uri.query().unwrap_or_default();
        let outcome = outcome_parameters(query);
        Self {
            patience: patience(query),
            name: hash(&[client.as_bytes(), node.as_bytes(), key.as_bytes()]),
            request: hash(&[method.as_bytes(), uri.path().as_bytes(), outcome.as_bytes()]),
        }
    }
}

fn patience(query: &str) -> Duration {
    let mut parameters = query.split('&');
    let given = parameters.find_map(|parameter| parameter.strip_prefix("timeout_ms="));
    let given = given.and_then(|ms| ms.parse().ok().map(Duration::from_millis));
    given.unwrap_or(PATIENCE).min(PATIENCE_MAX)
}

/// Returns the parameters that affect the result of a request, in alphabetical order.
fn outcome_parameters(query: &str) -> String {
    let is_about_attempt = |parameter: &&str| {
        let name = parameter.split('=').next().unwrap_or_default();
        ABOUT_THE_ATTEMPT.contains(&name)
    };
    let parameters = query.split('&').filter(|parameter| !parameter.is_empty());
    let mut parameters: Vec<&str> = parameters.filter(|it| !is_about_attempt(it)).collect();
    parameters.sort_unstable();
    parameters.join("&")
}

fn hash(parts: &[&[u8]]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(&(part.len() as u64).to_le_bytes());
        hasher.update(part);
    }
    *hasher.finalize().as_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_may_change_timeout_level_and_token() {
        for (query, outcome) in [
            ("", ""),
            ("timeout_ms=100&level=quorum", ""),
            ("token=a&expires_ms=5&after_ms=1", "after_ms=1&expires_ms=5"),
        ] {
            assert_eq!(outcome_parameters(query), outcome);
        }
    }
}
