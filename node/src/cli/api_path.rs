//! The paths of requests to the HTTP API.

use std::time::Duration;

use meshwork_sync::{Key, Silence};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};

/// The path of a request below `/v1/`, with its query and its timeout.
#[derive(Clone, Debug)]
pub(crate) struct ApiPath {
    pub(super) text: String,
    /// The time that the node has for the answer.
    pub(super) timeout: Duration,
}

/// The timeout of requests that wait for no other node, or only for the strong group.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The characters that a URL encodes. Every `/` is encoded too, so that no name looks like a
/// resource below a key, such as `…/chunks`.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

impl<T: Into<String>> From<T> for ApiPath {
    fn from(text: T) -> Self {
        Self {
            text: text.into(),
            timeout: TIMEOUT,
        }
    }
}

impl ApiPath {
    /// The path of a key, lock, sequence or document.
    pub(crate) fn of(collection: &str, key: &Key) -> Self {
        let (namespace, name) = (key.namespace(), percent(key.name()));
        Self::from(format!("{collection}/{namespace}/{name}"))
    }

    /// Adds a parameter to the query.
    pub(crate) fn with(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.text
            .push(if self.text.contains('?') { '&' } else { '?' });
        self.text
            .push_str(&format!("{name}={}", percent(value.as_ref())));
        self
    }

    /// Adds a parameter if it has a value.
    pub(crate) fn with_some(self, name: &str, value: Option<impl AsRef<[u8]>>) -> Self {
        match value {
            Some(value) => self.with(name, value),
            None => self,
        }
    }

    /// Sets how long the node may wait for others, and tells it so unless this is its default.
    pub(crate) fn within(self, timeout: Duration) -> Self {
        let timeout_ms = timeout.as_millis().to_string();
        let path = self.with_some(
            "timeout_ms",
            (timeout != Silence::DEFAULT).then_some(timeout_ms),
        );
        Self { timeout, ..path }
    }

    /// Gives the node more time, for a request that takes long.
    pub(crate) fn patient(mut self, more: Duration) -> Self {
        self.timeout += more;
        self
    }
}

/// Encodes bytes for a URL.
pub(crate) fn percent(bytes: &[u8]) -> String {
    percent_encode(bytes, ENCODED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_fits_a_path() {
        let key = Key::new("notes", "a b/é?#%\u{1b}".as_bytes()).unwrap();
        let path = ApiPath::of("keys", &key).with("level", "one").text;
        assert_eq!(path, "keys/notes/a%20b%2F%C3%A9%3F%23%25%1B?level=one");
    }
}
