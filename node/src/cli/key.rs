//! Keys, and the options that all commands for keys share.

use std::time::Duration;

use clap::{Args, ValueEnum};
use meshwork::internals::doors::answers::bytes::Bytes;
use meshwork::internals::doors::answers::members::CopyStatus;
use meshwork::internals::doors::answers::node::NodeReport;
use meshwork_sync::{Key, Prefix};
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::api_path::ApiPath;
use super::client::NodeClient;
use super::{output, span};

/// The consistency level and the timeout of a command on a key.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Reach {
    /// Consistency level: how many replicas must take part. By default a quorum on a server, and one replica elsewhere; this node alone if they do not answer
    #[arg(long, value_enum, value_name = "LEVEL")]
    pub(crate) level: Option<Level>,
    /// How long to wait: up to 60s, or auto for 5s of silence
    #[arg(long, default_value = "auto", value_parser = timeout, value_name = "TIME", allow_hyphen_values = true)]
    pub(crate) timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Level {
    /// Only this node's disk; other nodes are not contacted
    Local,
    /// One replica; fails if none can be reached
    One,
    /// More than half of the replicas
    Quorum,
    /// Every replica
    All,
}

impl From<Level> for meshwork_sync::Level {
    fn from(level: Level) -> Self {
        match level {
            Level::Local => Self::Local,
            Level::One => Self::One,
            Level::Quorum => Self::Quorum,
            Level::All => Self::All,
        }
    }
}

impl Reach {
    /// The API path of a key, such as `keys/notes/today?level=one&timeout_ms=5000`.
    pub(crate) fn path(&self, collection: &str, key: &Key) -> ApiPath {
        self.on(ApiPath::of(collection, key))
    }

    /// The API path of a resource below a document.
    pub(crate) fn path_below(&self, document: &Key, resource: &str) -> ApiPath {
        let document = ApiPath::of("docs", document).text;
        self.on(format!("{document}/{resource}"))
    }

    /// Adds the consistency level and the timeout to a path.
    pub(crate) fn on(&self, path: impl Into<ApiPath>) -> ApiPath {
        let level = self.level.map(meshwork_sync::Level::from);
        let level = level.as_ref().map(ToString::to_string);
        path.into().with_some("level", level).within(self.timeout)
    }

    /// Warns on standard error if no other machine has a write. `key` is `None` for several keys.
    pub(crate) fn tell(&self, door: &NodeClient, key: Option<&Key>, acknowledged: Option<usize>) {
        if let Some(key) = key.filter(|_| acknowledged.is_none_or(|it| it == 1)) {
            super::losses::warn_of_lone_voter(door, Some(key.namespace()));
        }
        // The one acknowledgement may be that of the node itself. Earlier releases lack the route.
        let is_only_here = || {
            let path =
                ApiPath::from("copied").with_some("key", key.map(|it| prefix_bytes(&it.into())));
            door.get(path).is_ok_and(|it: CopyStatus| it.only_here)
        };
        match acknowledged.filter(|_| self.level.is_none()) {
            Some(0) => output::note(
                "# saved on this node; sent to the replicas as soon as one can be reached",
            ),
            Some(1) if is_only_here() => output::note(
                "# saved on this node; no other machine has confirmed it yet. `meshwork sync` waits for the replicas",
            ),
            _ => {}
        }
    }
}

/// Warns on standard error that an answer may be outdated.
pub(crate) fn note_stale(door: &NodeClient) {
    note_few_replicas(door, "may be outdated");
}

/// Warns of the effect of too few reachable replicas, and says how many are running.
pub(crate) fn note_few_replicas(door: &NodeClient, effect: &str) {
    output::note(format_args!(
        "# {effect}: too few replicas can be reached (see `meshwork status`)"
    ));
    let found = door
        .get("status")
        .map(|it: NodeReport| it.availability)
        .ok();
    if let Some(found) = found.filter(|it| it.partitions_without_quorum > 0) {
        let (running, replicas) = (found.running_least, found.replicas);
        output::note(format_args!(
            "# some keys have {running} of {replicas} replicas running"
        ));
    }
}

/// Bytes in JSON, as the API reads and writes them.
pub(crate) fn to_json(bytes: &[u8]) -> Json {
    json!(Bytes(bytes.into()))
}

/// A key in such JSON.
pub(crate) fn as_json(key: &Key) -> Json {
    to_json(&prefix_bytes(&Prefix::from(key)))
}

/// A prefix as the API reads it.
pub(crate) fn prefix_bytes(prefix: &Prefix) -> Vec<u8> {
    [prefix.namespace.as_bytes(), b"/", &prefix.name].concat()
}

/// Decodes bytes from such JSON. Returns `None` if the JSON has another form.
pub(crate) fn from_json(json: &Json) -> Option<Vec<u8>> {
    let Bytes(bytes) = Bytes::deserialize(json).ok()?;
    Some(bytes.into_owned())
}

/// Parses a key in an answer of the API.
pub(crate) fn of_bytes(Bytes(bytes): &Bytes<'_>) -> Option<Key> {
    let slash = bytes.iter().position(|byte| *byte == b'/')?;
    let (namespace, name) = bytes.split_at_checked(slash)?;
    Key::new(std::str::from_utf8(namespace).ok()?, name.get(1..)?).ok()
}

pub(crate) fn timeout(text: &str) -> Result<Duration, String> {
    if text == "auto" {
        return Ok(meshwork_sync::Silence::DEFAULT);
    }
    let time = span::parse(text)?;
    match time {
        _ if time.is_zero() => Err("the time must be longer than 0s".into()),
        _ if time > TIMEOUT_MAX => Err("the time must not exceed 60s".into()),
        _ => Ok(time),
    }
}

/// The maximum that the API accepts.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    fn of_json(json: &Json) -> Option<Key> {
        of_bytes(&Bytes::deserialize(json).ok()?)
    }

    #[test]
    fn below_a_key_the_question_mark_of_its_name_does_not_count() {
        let timeout = Duration::from_millis(1500);
        let reach = |level| Reach { level, timeout };
        let key = Key::new("notes", b"why?").unwrap();
        assert_eq!(
            reach(Some(Level::Quorum)).path_below(&key, "chunks").text,
            "docs/notes/why%3F/chunks?level=quorum&timeout_ms=1500"
        );
        assert_eq!(
            reach(None).path("docs", &key).text,
            "docs/notes/why%3F?timeout_ms=1500"
        );
    }

    #[test]
    fn bytes_round_trip_through_json() {
        for bytes in [&b"tea"[..], b"\xff\x00", b""] {
            assert_eq!(from_json(&to_json(bytes)).as_deref(), Some(bytes));
        }
        assert_eq!(from_json(&json!({"base64": "!"})), None);
        assert_eq!(from_json(&json!(3)), None);
    }

    #[test]
    fn keys_round_trip_through_json() {
        for name in [&b"a/b"[..], b"\xff"] {
            let key = Key::new("notes", name).unwrap();
            assert_eq!(of_json(&as_json(&key)), Some(key));
        }
        assert_eq!(of_json(&json!("no-slash")), None);
    }

    #[test]
    fn timeouts_have_both_ends() {
        assert_eq!(timeout("60s"), Ok(TIMEOUT_MAX));
        for wrong in ["0s", "61s", "soon", ""] {
            assert!(timeout(wrong).is_err(), "{wrong}");
        }
    }
}
