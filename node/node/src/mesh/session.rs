//! Sessions of clients, which guarantee read-your-writes and monotonic reads on all nodes.
//!
//! A session remembers the versions of the keys that its client touched last. The client carries
//! them from node to node as a token. A node that has less of a key asks the replicas until one of
//! them has this version, or returns an error.

use std::cmp::Reverse;
use std::collections::HashMap;

use data_encoding::BASE64URL_NOPAD;
use meshwork_base::locked::Locked;
use meshwork_base::wall_clock;
use meshwork_crdt::{CausalContext, ReplicaId};
use meshwork_sync::Key;
use postcard::serialized_size;
use serde::{Deserialize, Serialize};

/// The text is not a session token of this mesh.
///
/// The caller is at fault: begin a new session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this session token is not valid in this mesh: start a new session")]
pub struct RefuseSession;

/// The versions that one handle and its clones have read and written.
#[derive(Debug, Default)]
pub(crate) struct ClientSession(Locked<SeenKeys>);

/// The keys that were touched last, in two generations. When the younger one is full, it replaces
/// the older one.
#[derive(Clone, Debug, Default)]
struct SeenKeys {
    young: HashMap<ShortKey, SeenKey>,
    old: HashMap<ShortKey, SeenKey>,
    last_use: u64,
    /// Whether some of the versions come from a token.
    has_brought: bool,
}

/// The first 64 bits of the position of a key.
type ShortKey = u64;

/// A short hash of a namespace, by which the keys of one namespace are found. Those of another one
/// may have the same hash.
type NamespaceTag = u16;

/// A version of a key that a session has seen.
#[cfg(feature = "query")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenVersion {
    /// The first 64 bits of the position of the key.
    pub(crate) key: ShortKey,
    pub(crate) version: CausalContext,
}

#[derive(Clone, Debug)]
struct SeenKey {
    namespace: NamespaceTag,
    version: CausalContext,
    /// The time of the last use, in minutes since 1970.
    at_min: u64,
    used: u64,
    from: SeenAt,
}

/// The place where a version was seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SeenAt {
    /// Through this handle.
    Here,
    /// Possibly on another node, because the version comes from a token.
    Elsewhere,
}

/// The content of a session token.
#[derive(Debug, Default, Serialize, Deserialize)]
struct SessionRecord {
    now_min: u64,
    /// The replica ids in the versions.
    replicas: Vec<ReplicaId>,
    /// The keys, the last used ones first.
    keys: Vec<SeenRecord>,
}

#[derive(Debug, Serialize, Deserialize)]
struct SeenRecord {
    key: [u8; 8],
    namespace: NamespaceTag,
    age_min: u64,
    /// Runs of dots: the index of the replica id, the last counter, and the number of counters
    /// directly before it.
    runs: Vec<(u32, u64, u64)>,
}

/// Number of keys that a handle remembers at least; it remembers up to twice as many. Changes of
/// earlier keys have had the time to reach the replicas.
const KEYS_MAX: usize = 4_096;
/// Time for which a key is remembered, in minutes.
const KEPT_MIN: u64 = 24 * 60;
/// Maximum length of a token before it is encoded as text, which is enough for about 75 keys.
/// By default, nginx allows 4 KiB for all header fields of an answer.
const TOKEN_BYTES_MAX: usize = 1_500;
/// Maximum length of a token from a node of an earlier release.
const ACCEPTED_BYTES_MAX: usize = 3_000;
/// Length of the part before the record: the version of the format, and a checksum that only
/// members of the mesh can compute.
const HEAD_BYTES: usize = 1 + SUM_BYTES;
const SUM_BYTES: usize = 8;
const FORMAT: u8 = 1;
/// Maximum number of versions for which an SQL view waits.
#[cfg(feature = "query")]
pub(crate) const AWAITED_MAX: usize = 256;

impl SeenKeys {
    fn note(
        &mut self,
        (key, namespace): (ShortKey, NamespaceTag),
        version: &CausalContext,
        (at_min, from): (u64, SeenAt),
    ) {
        if !self.young.contains_key(&key) {
            let seen = self.old.remove(&key).unwrap_or_else(|| SeenKey {
                namespace,
                version: CausalContext::new(),
                at_min,
                used: 0,
                from,
            });
            if self.young.len() >= KEYS_MAX {
                core::mem::swap(&mut self.young, &mut self.old);
                self.young.clear();
            }
            self.young.insert(key, seen);
        }
        self.last_use += 1;
        if let Some(seen) = self.young.get_mut(&key) {
            seen.version.join(version);
            (seen.at_min, seen.used, seen.from) = (seen.at_min.max(at_min), self.last_use, from);
        }
    }

    fn get(&self, key: ShortKey) -> Option<&SeenKey> {
        self.young.get(&key).or_else(|| self.old.get(&key))
    }

    /// Returns as many of the latest keys as fit into a token.
    fn record(&self, now_min: u64) -> SessionRecord {
        let mut record = SessionRecord {
            now_min,
            ..SessionRecord::default()
        };
        let mut bytes = HEAD_BYTES + size_of::<u64>();
        let mut latest: Vec<(&ShortKey, &SeenKey)> = self.old.iter().chain(&self.young).collect();
        latest.sort_unstable_by_key(|(_, seen)| Reverse(seen.used));
        for (key, seen) in latest.into_iter().filter(|(_, it)| fits_token(&it.version)) {
            let known = record.replicas.len();
            let runs = seen.version.runs().map(|(replica, run)| {
                let number = record.replicas.iter().position(|other| *other == replica);
                let number = number.unwrap_or_else(|| {
                    record.replicas.push(replica);
                    record.replicas.len() - 1
                });
                let number = u32::try_from(number).unwrap_or(u32::MAX);
                (number, *run.end(), run.end() - run.start())
            });
            let seen = SeenRecord {
                key: key.to_be_bytes(),
                namespace: seen.namespace,
                age_min: now_min.saturating_sub(seen.at_min),
                runs: runs.collect(),
            };
            bytes += serialized_size(&seen).unwrap_or(usize::MAX / 2);
            bytes += (record.replicas.len() - known) * size_of::<ReplicaId>();
            if bytes > TOKEN_BYTES_MAX || seen.age_min > KEPT_MIN {
                record.replicas.truncate(known);
                break;
            }
            record.keys.push(seen);
        }
        record
    }
}

/// Whether a token has room for a version. A longer one would only displace all other keys.
fn fits_token(version: &CausalContext) -> bool {
    const BESIDE_BYTES: usize = 48;
    let replicas = version.replicas().len();
    let runs = version.runs().map(|(_, run)| {
        serialized_size(&(replicas, run.end(), run.end() - run.start())).unwrap_or_default()
    });
    BESIDE_BYTES + replicas * size_of::<ReplicaId>() + runs.sum::<usize>() <= TOKEN_BYTES_MAX
}

impl SeenRecord {
    /// Returns the version of the key, or `None` if no node can have written this record.
    fn version(&self, replicas: &[ReplicaId]) -> Option<CausalContext> {
        let mut version = CausalContext::new();
        for (replica, last, before) in &self.runs {
            let replica = replicas.get(usize::try_from(*replica).ok()?)?;
            version.insert_run(*replica, last.checked_sub(*before)?..=*last);
        }
        Some(version)
    }
}

impl ClientSession {
    /// Returns the version that a read of this key must contain.
    pub(crate) fn version_of(&self, key: &Key) -> CausalContext {
        let seen = self.0.lock();
        let seen = seen.get(key.position().short());
        let seen = seen.filter(|seen| seen.at_min + KEPT_MIN >= now_min());
        seen.map_or_else(CausalContext::new, |seen| seen.version.clone())
    }

    /// Returns the version that this node must have before the key is changed, because a removal
    /// deletes everything that its client has seen.
    pub(crate) fn brought_of(&self, key: &Key) -> CausalContext {
        let seen = self.0.lock();
        let is_brought = |seen: &SeenKey| seen.from == SeenAt::Elsewhere;
        let is_brought =
            seen.has_brought && seen.get(key.position().short()).is_some_and(is_brought);
        drop(seen);
        match is_brought {
            true => self.version_of(key),
            false => CausalContext::new(),
        }
    }

    /// Records a version that was read or written.
    pub(crate) fn note(&self, key: &Key, version: &CausalContext) {
        if !version.is_empty() {
            let at = (now_min(), SeenAt::Here);
            self.0.lock().note(place(key), version, at);
        }
    }

    /// Returns the versions of a namespace's keys that were seen last. A node that answers for
    /// another one must have them.
    #[cfg(feature = "query")]
    pub(crate) fn seen_in(&self, namespace: &str) -> Vec<SeenVersion> {
        self.versions_in(namespace, |_| true)
    }

    /// Returns those of the versions that were possibly seen on another node.
    #[cfg(feature = "query")]
    pub(crate) fn brought_in(&self, namespace: &str) -> Vec<SeenVersion> {
        self.versions_in(namespace, |seen| seen.from == SeenAt::Elsewhere)
    }

    #[cfg(feature = "query")]
    fn versions_in(
        &self,
        namespace: &str,
        is_wanted: impl Fn(&SeenKey) -> bool,
    ) -> Vec<SeenVersion> {
        let (tag, now_min) = (tag(namespace), now_min());
        let seen = self.0.lock();
        let mut latest: Vec<(&ShortKey, &SeenKey)> = seen
            .old
            .iter()
            .chain(&seen.young)
            .filter(|(_, seen)| seen.namespace == tag && seen.at_min + KEPT_MIN >= now_min)
            .filter(|(_, seen)| is_wanted(seen))
            .collect();
        latest.sort_unstable_by_key(|(_, seen)| Reverse(seen.used));
        let latest = latest.into_iter().take(AWAITED_MAX);
        let version = |(key, seen): (&ShortKey, &SeenKey)| SeenVersion {
            key: *key,
            version: seen.version.clone(),
        };
        latest.map(version).collect()
    }

    /// Returns the token with which the client can continue on another node of the mesh.
    pub(crate) fn token(&self, mesh_key: &[u8; 32]) -> String {
        let record = self.0.lock().record(now_min());
        let record = postcard::to_vec(&record).unwrap_or_default();
        let token = [&[FORMAT][..], &sum(mesh_key, &record), &record].concat();
        BASE64URL_NOPAD.encode(&token)
    }

    /// Continues the session of a token.
    pub(crate) fn of_token(token: &str, mesh_key: &[u8; 32]) -> Result<Self, RefuseSession> {
        let seen = read(token.trim(), mesh_key).ok_or(RefuseSession)?;
        Ok(Self(Locked::new(seen)))
    }
}

fn read(token: &str, mesh_key: &[u8; 32]) -> Option<SeenKeys> {
    if token.len() > BASE64URL_NOPAD.encode_len(ACCEPTED_BYTES_MAX) {
        return None;
    }
    let token = BASE64URL_NOPAD.decode(token.as_bytes()).ok()?;
    let (format, token) = token.split_first()?;
    let (sum_there, record) = token.split_first_chunk::<SUM_BYTES>()?;
    if *format != FORMAT || *sum_there != sum(mesh_key, record) {
        return None;
    }
    let record: SessionRecord = postcard::from_bytes(record).ok()?;
    let mut seen = SeenKeys {
        has_brought: true,
        ..SeenKeys::default()
    };
    for key in record.keys.iter().rev() {
        let version = key.version(&record.replicas)?;
        let at_min = record.now_min.saturating_sub(key.age_min);
        let place = (u64::from_be_bytes(key.key), key.namespace);
        seen.note(place, &version, (at_min, SeenAt::Elsewhere));
    }
    Some(seen)
}

fn place(key: &Key) -> (ShortKey, NamespaceTag) {
    (key.position().short(), tag(key.namespace()))
}

fn tag(namespace: &str) -> NamespaceTag {
    let hash = blake3::hash(namespace.as_bytes());
    let first = hash.as_bytes().first_chunk();
    u16::from_le_bytes(*first.expect("a hash is longer"))
}

fn sum(mesh_key: &[u8; 32], record: &[u8]) -> [u8; SUM_BYTES] {
    let mut hasher = blake3::Hasher::new_keyed(mesh_key);
    hasher.update(b"session").update(record);
    let sum = hasher.finalize();
    let first = sum.as_bytes().first_chunk();
    *first.expect("a hash is longer")
}

fn now_min() -> u64 {
    wall_clock::now_s() / 60
}

#[cfg(test)]
meshwork_test_formats::pin_format!(session_tokens, FORMAT, [SessionRecord]);

#[cfg(test)]
mod tests {
    use meshwork_crdt::Dot;

    use super::*;

    const MESH: [u8; 32] = [7; 32];

    fn key(n: usize) -> Key {
        Key::new("n", n.to_string().as_bytes()).unwrap()
    }

    fn version(replica: u8, counter: u64) -> CausalContext {
        CausalContext::from_dots([Dot::new(ReplicaId::from_bytes([replica; 8]), counter)])
    }

    #[test]
    fn a_token_brings_what_was_seen_to_another_node() {
        let session = ClientSession::default();
        let all = |n: u64| {
            let mut all = version(1, n);
            all.join(&version(2, 1 << 40));
            all
        };
        for n in 0..20 {
            session.note(&key(n), &version(2, 1 << 40));
            session.note(&key(n), &version(1, n as u64 + 1));
        }
        let token = session.token(&MESH);
        let there = ClientSession::of_token(&token, &MESH).unwrap();
        for n in 0..20 {
            assert_eq!(there.version_of(&key(n)), all(n as u64 + 1));
        }
        assert!(there.version_of(&key(20)).is_empty());
        assert_eq!(there.token(&MESH), token);
    }

    #[cfg(feature = "query")]
    #[test]
    fn a_view_waits_for_the_keys_of_its_namespace() {
        let session = ClientSession::default();
        let note = Key::new("notes", b"a").unwrap();
        session.note(&key(1), &version(1, 1));
        session.note(&note, &version(1, 2));
        assert_eq!(session.brought_in("notes"), []);
        let seen = session.seen_in("notes");
        let there = ClientSession::of_token(&session.token(&MESH), &MESH).unwrap();
        assert_eq!(there.brought_in("notes"), seen);
        let expected = SeenVersion {
            key: note.position().short(),
            version: version(1, 2),
        };
        assert_eq!(seen, [expected]);
    }

    #[test]
    fn a_key_with_too_many_writers_displaces_no_other_key() {
        let session = ClientSession::default();
        session.note(&key(1), &version(1, 1));
        (0..=255).for_each(|replica| session.note(&key(2), &version(replica, 1 << 30)));
        let there = ClientSession::of_token(&session.token(&MESH), &MESH).unwrap();
        assert_eq!(there.version_of(&key(1)), version(1, 1));
    }

    #[test]
    fn a_session_is_bounded_and_keeps_what_was_touched_last() {
        let session = ClientSession::default();
        let last = 2 * KEYS_MAX;
        for n in 0..=last {
            session.note(&key(n), &version(1, 1 << 30));
        }
        assert!(session.version_of(&key(0)).is_empty());
        assert!(!session.version_of(&key(last - KEYS_MAX + 1)).is_empty());
        session.note(&key(1), &version(1, 1));
        let token = session.token(&MESH);
        assert!(token.len() <= 2_000);
        let there = ClientSession::of_token(&token, &MESH).unwrap();
        let carried = there.0.lock().young.len();
        assert!(carried > 60, "{carried}");
        for n in [1, last] {
            assert_eq!(there.version_of(&key(n)), session.version_of(&key(n)));
        }
    }

    #[test]
    fn what_is_touched_again_is_not_forgotten_with_the_older_ones() {
        let mut both = version(1, 1);
        both.join(&version(2, 1));
        for others in [KEYS_MAX - 1, KEYS_MAX, 2 * KEYS_MAX - 1] {
            let session = ClientSession::default();
            session.note(&key(0), &version(1, 1));
            for n in 1..=others {
                session.note(&key(n), &version(1, 1));
            }
            session.note(&key(0), &version(2, 1));
            assert_eq!(session.version_of(&key(0)), both, "{others}");
        }
    }

    #[test]
    fn what_was_seen_long_ago_is_asked_for_no_more() {
        let mut seen = SeenKeys::default();
        let long_ago = (now_min() - KEPT_MIN - 2, SeenAt::Here);
        seen.note(place(&key(1)), &version(1, 1), long_ago);
        assert!(seen.record(now_min()).keys.is_empty());
        let session = ClientSession(Locked::new(seen));
        assert!(session.version_of(&key(1)).is_empty());
    }

    #[test]
    fn garbage_and_the_tokens_of_other_meshes_are_refused() {
        let session = ClientSession::default();
        session.note(&key(1), &version(1, 1));
        let token = session.token(&MESH);
        let cut = &token[..token.len() - 2];
        let long = "A".repeat(5_000);
        for wrong in [cut, "", "new", "AQ", &long, &token.replace('A', "B")] {
            assert!(ClientSession::of_token(wrong, &MESH).is_err(), "{wrong}");
        }
        assert!(ClientSession::of_token(&token, &[8; 32]).is_err());
    }
}
