//! The header fields that this API reads and writes, and which pages of other origins may therefore
//! use.
//!
//! A browser asks the server before a page sends a field that is not on the short list of the
//! standard, and hides each field of an answer that the server does not name. So these tables must
//! contain every field that a handler reads or writes. A test compares the sources with them.

use axum::http::{HeaderName, HeaderValue, header};

/// Identifies a change, so that it is made only once.
pub(super) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
/// Marks an answer as the repetition of an earlier one.
pub(super) const IDEMPOTENT_REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");
/// The id of the last event that the client of an event stream has received.
pub(super) const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// Reports that a write has removed the deadline of its key.
pub(super) const MESHWORK_LIFETIME: HeaderName = HeaderName::from_static("meshwork-lifetime");
/// With the value `text`, integers that JavaScript cannot represent are returned as strings.
pub(super) const MESHWORK_NUMBERS: HeaderName = HeaderName::from_static("meshwork-numbers");
/// The nodes that together make a change with an `Idempotency-Key` only once.
pub(super) const MESHWORK_ONCE: HeaderName = HeaderName::from_static("meshwork-once");
/// The versions that a client has seen, which it carries from node to node.
pub(super) const MESHWORK_SESSION: HeaderName = HeaderName::from_static("meshwork-session");
/// Marks an answer without JSON as possibly outdated.
pub(super) const MESHWORK_STALE: HeaderName = HeaderName::from_static("meshwork-stale");
/// The trace to which a request belongs.
pub(super) const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");

// The fields of WebDAV. Pages use `/v1/files` instead, and may not send them.
pub(super) const CROSS_ORIGIN_RESOURCE_POLICY: HeaderName =
    HeaderName::from_static("cross-origin-resource-policy");
pub(super) const DAV: HeaderName = HeaderName::from_static("dav");
pub(super) const DEPTH: HeaderName = HeaderName::from_static("depth");
pub(super) const DESTINATION: HeaderName = HeaderName::from_static("destination");
pub(super) const IF: HeaderName = HeaderName::from_static("if");
pub(super) const LOCK_TOKEN: HeaderName = HeaderName::from_static("lock-token");
pub(super) const MS_AUTHOR_VIA: HeaderName = HeaderName::from_static("ms-author-via");
pub(super) const OVERWRITE: HeaderName = HeaderName::from_static("overwrite");
pub(super) const TIMEOUT: HeaderName = HeaderName::from_static("timeout");
/// The length of a file that Finder sends in chunks.
pub(super) const X_EXPECTED_ENTITY_LENGTH: HeaderName =
    HeaderName::from_static("x-expected-entity-length");
/// The time of the last change of a file, in seconds since 1970.
pub(super) const X_OC_MTIME: HeaderName = HeaderName::from_static("x-oc-mtime");

/// The fields that a page may send.
static READ: [HeaderName; 15] = [
    header::AUTHORIZATION,
    header::CONTENT_ENCODING,
    header::CONTENT_TYPE,
    header::IF_MATCH,
    header::IF_MODIFIED_SINCE,
    header::IF_NONE_MATCH,
    header::IF_RANGE,
    header::IF_UNMODIFIED_SINCE,
    header::RANGE,
    IDEMPOTENCY_KEY,
    LAST_EVENT_ID,
    MESHWORK_NUMBERS,
    MESHWORK_ONCE,
    MESHWORK_SESSION,
    TRACEPARENT,
];
/// The fields that libraries for tracing and event streams add to every request of a page. No
/// handler reads them.
const PASSED_OVER: [&str; 5] = [
    "baggage",
    "cache-control",
    "sentry-trace",
    "tracestate",
    "x-requested-with",
];
/// The fields of answers that a page may read.
static SHOWN: [HeaderName; 8] = [
    header::ACCEPT_RANGES,
    header::CONTENT_RANGE,
    header::ETAG,
    IDEMPOTENT_REPLAYED,
    MESHWORK_LIFETIME,
    MESHWORK_SESSION,
    MESHWORK_STALE,
    header::RETRY_AFTER,
];

/// Tells nginx to forward an event stream without buffering.
pub(super) const X_ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// Returns the value of `Access-Control-Allow-Headers`.
pub(super) fn allowed() -> HeaderValue {
    let read = READ.iter().map(HeaderName::as_str);
    list(read.chain(PASSED_OVER))
}

/// Returns the value of `Access-Control-Expose-Headers`.
pub(super) fn exposed() -> HeaderValue {
    list(SHOWN.iter().map(HeaderName::as_str))
}

fn list<'a>(names: impl Iterator<Item = &'a str>) -> HeaderValue {
    let names: Vec<&str> = names.collect();
    HeaderValue::from_str(&names.join(", ")).expect("names of header fields are ASCII")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;
    use std::path::Path;

    use super::*;

    /// The fields that only the browser itself can set.
    const OF_BROWSER: [&str; 10] = [
        "ACCESS_CONTROL_REQUEST_METHOD",
        "CONNECTION",
        "CONTENT_LENGTH",
        "CONTENT_TYPE",
        "EXPECT",
        "HOST",
        "ORIGIN",
        "SEC_WEBSOCKET_KEY",
        "SEC_WEBSOCKET_VERSION",
        "UPGRADE",
    ];

    /// The fields that only WebDAV clients send.
    const OF_WEBDAV: [&str; 9] = [
        "CONTENT_RANGE",
        "DEPTH",
        "DESTINATION",
        "IF",
        "LOCK_TOKEN",
        "OVERWRITE",
        "TIMEOUT",
        "X_EXPECTED_ENTITY_LENGTH",
        "X_OC_MTIME",
    ];

    /// Collects all sources that answer HTTP requests, except this file.
    fn sources(folder: &Path, found: &mut Vec<String>) {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                sources(&path, found);
            } else if path.extension().is_some_and(|it| it == "rs")
                && !path.ends_with("http/headers.rs")
            {
                let text = fs::read_to_string(path).unwrap();
                let code = text
                    .split("#[cfg(test)]\nmod tests")
                    .next()
                    .unwrap_or_default();
                found.push(code.split_whitespace().collect());
            }
        }
    }

    #[test]
    fn no_field_is_read_that_a_page_may_not_send() {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        let mut texts = Vec::new();
        sources(&folder, &mut texts);
        let constant = |name: &HeaderName| name.as_str().replace('-', "_").to_uppercase();
        let allowed: BTreeSet<String> = READ.iter().map(constant).collect();
        let mut reads = 0;
        for text in texts {
            assert!(
                !text.contains("HeaderName::from_static"),
                "name header fields in doors/http/headers.rs, where the tables for browsers are: {text}"
            );
            for call in ["get(", "get_all(", "contains_key("] {
                for begin in [format!("headers.{call}"), format!("headers().{call}")] {
                    for read in text.split(&begin).skip(1) {
                        assert!(
                            !read.starts_with('"'),
                            "read fields by the constants of headers.rs: {read}"
                        );
                        let read = read.trim_start_matches("header::");
                        let is_of_name =
                            |letter: &char| letter.is_ascii_uppercase() || *letter == '_';
                        let name: String = read.chars().take_while(is_of_name).collect();
                        let others = [&OF_BROWSER[..], &OF_WEBDAV];
                        let is_known =
                            allowed.contains(&name) || others.concat().contains(&name.as_str());
                        reads += usize::from(!name.is_empty());
                        assert!(
                            name.is_empty() || is_known,
                            "{name} is read, and no page may send it: add it to READ"
                        );
                    }
                }
            }
        }
        assert!(reads > 5, "the search finds no field that is read");
    }

    #[test]
    fn pages_may_use_what_the_documents_name() {
        let allowed = allowed();
        for name in ["meshwork-numbers", "traceparent", "idempotency-key"] {
            assert!(allowed.to_str().unwrap().contains(name));
        }
        assert!(exposed().to_str().unwrap().contains("idempotent-replayed"));
    }
}
