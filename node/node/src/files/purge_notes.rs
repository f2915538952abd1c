//! Tells synced folders about purges, so that their trashes do not keep the purged values.
//!
//! A note is a key that expires. Its name has the namespace, a hash of the purged name, and the time.

use std::collections::BTreeMap;
use std::time::Duration;

use meshwork_base::wall_clock::now_ms;
use meshwork_crdt::{CausalContext, Op};
use meshwork_sync::{Expires, Key, KeyChange, Lifetime, ReadError, WorkFunction};

use crate::keys::names::Names;
use crate::mesh::{Mesh, Options, RequestError};

/// The time of the last purge of each key in a namespace, by the hash of its name.
#[derive(Clone, Debug, Default)]
pub struct PurgeTimes(BTreeMap<String, u64>);

const NOTES: &str = "meshwork.answers";
/// A laptop that returns later than this keeps a purged value until its trash expires.
const NOTED_FOR: Duration = Duration::from_hours(365 * 24);

impl PurgeTimes {
    /// Reads the notes of a namespace.
    ///
    /// # Errors
    /// [`ReadError`]. A limited member may not read them.
    pub async fn read(mesh: &Mesh, namespace: &str) -> Result<Self, RequestError<ReadError>> {
        let begin = format!("purged/{namespace}/");
        let mut notes = Names::new(mesh.clone(), NOTES, begin, Options::default());

        let mut times = BTreeMap::new();
        while let Some(note) = notes.next().await? {
            let name = String::from_utf8_lossy(note.name());
            let mut parts = name.rsplit('/');
            let at_ms = parts.next().and_then(|it| it.parse::<u64>().ok());

            // The times have the same number of digits, so the last one is the latest.
            times.extend(parts.next().map(str::to_owned).zip(at_ms));
        }
        Ok(Self(times))
    }

    /// Whether no key was purged.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the time for the name of a key, in milliseconds since 1970.
    #[must_use]
    pub fn of(&self, name: &[u8]) -> Option<u64> {
        self.0.get(&hash_of(name)).copied()
    }
}

impl Mesh {
    /// Notes a purge. A limited member cannot do so.
    pub(crate) async fn note_purge(&self, key: &Key) {
        let name = format!(
            "purged/{}/{}/{:020}",
            key.namespace(),
            hash_of(key.name()),
            now_ms()
        );
        let note = Key::new(NOTES, name.as_bytes()).expect("the name is short");
        let lifetime = Lifetime::new(NOTED_FOR).expect("a year is a valid lifetime");

        let work = WorkFunction::new(|draft| draft.apply(&Op::Put(Vec::new())).map(drop));
        let Options { level, timeout } = Options::default();
        let change = KeyChange {
            key: note,
            work: work.into(),
            expires: Expires::After(lifetime),
            level,
            timeout,
        };

        let (mesh, seen) = (self.admitted(), CausalContext::new());
        if let Some(Err(error)) = mesh.change_in_time(change, &seen).await {
            tracing::debug!(%key, %error, "synced folders do not hear of a purge");
        }
    }
}

fn hash_of(name: &[u8]) -> String {
    blake3::hash(name).to_hex().chars().take(32).collect()
}
