//! Work that is done once in the whole mesh, and its results.
//!
//! A caller begins the work in the strong group, under a name. Only one caller on one node does it.
//! The others get its result, or learn that it is in progress. Names are hashed into a fixed number
//! of *slots*. Each slot is a strong key with a few names, so that the memory has a limit and needs
//! no cleanup.

use std::sync::Arc;
use std::time::Duration;

use meshwork_base::wall_clock;
use meshwork_crdt::Op;
use meshwork_sync::{Expires, InvalidKey, Key, Level, Lifetime};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use tokio::sync::Mutex;

use crate::mesh::{Mesh, Options};
use crate::strong::records::{decode, encode, put, transact, unchanged};
use crate::strong::{
    Branch, Condition, Found, Lease, ONCE, Owner, Revision, StrongError, StrongFailure,
    StrongNamespace, Transaction, unexpected,
};

/// The memory of work that was done once, which all nodes of a mesh share.
///
/// It keeps some 32,000 results for a day. It needs a reachable majority of the strong group.
///
/// ```no_run
/// # use meshwork_node as meshwork;
/// # async fn example(mesh: meshwork::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// use meshwork::OnceBegun;
///
/// let memory = mesh.once()?;
/// let answer = match memory.begin(b"payment 4711").await? {
///     OnceBegun::New(turn) => {
///         let answer = pay().await;
///         turn.done(&answer).await?;
///         answer
///     }
///     OnceBegun::Done(answer) => answer,
///     OnceBegun::UnderWay => return Err("somebody pays it at this moment".into()),
///     _ => return Err("whoever began to pay it has ended: look whether it was paid".into()),
/// };
/// # async fn pay() -> Vec<u8> { vec![] }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct OnceMemory {
    strong: StrongNamespace,
    presence: Arc<Presence>,
}

/// The state of a piece of work.
#[derive(Debug)]
#[non_exhaustive]
pub enum OnceBegun {
    /// No caller has begun the work. This one has to do it.
    New(OnceTurn),
    /// The work was done, with this result.
    Done(Vec<u8>),
    /// Another caller is doing the work.
    UnderWay,
    /// The work may have been done. Either its node ended before it reported the result, or the
    /// result cannot be read at present.
    Unknown,
}

/// The permission to do a piece of work, which no other caller has.
///
/// Report the end of the work with [`done`](Self::done) or [`not_done`](Self::not_done). If the
/// value is dropped before, the work counts as in progress until its node ends.
#[derive(Debug)]
pub struct OnceTurn {
    memory: OnceMemory,
    name: [u8; 32],
    doer: String,
}

/// The sign of life of this node: a strong key that is deleted when the node ends.
#[derive(Debug, Default)]
struct Presence(Mutex<Option<PresentAs>>);

#[derive(Debug)]
struct PresentAs {
    lease: Lease,
    name: String,
    since: Revision,
}

/// The state of the work with one name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct OnceEntry {
    name: [u8; 32],
    /// When the work began, in milliseconds since 1970.
    at_ms: u64,
    state: OnceState,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum OnceState {
    /// The node that does the work.
    UnderWay(String),
    Done(ByteBuf),
    /// The result is stored as an ordinary key.
    DoneAtLength,
}

/// Number of slots, and maximum number of names in each. Together they take some 10 MiB of the
/// memory of the strong group, and 40 MiB at most.
const SLOTS: u16 = 2_048;
const SLOT_NAMES_MAX: usize = 16;
/// Time for which results are kept.
const KEPT_FOR: Duration = Duration::from_hours(24);
/// Longer results are stored as ordinary keys of the namespace [`ANSWERS`].
const SHORT_BYTES: usize = 1_024;
const ANSWERS: &str = "meshwork.answers";
/// Time after which a lost node no longer counts as doing its work.
const TTL: Duration = Duration::from_secs(10);
/// Number of attempts to change a slot while other callers change it, too.
const TRIES: usize = 16;

impl Mesh {
    /// Returns the memory of work that was done once.
    ///
    /// # Errors
    /// No error that a caller could cause.
    pub fn once(&self) -> Result<OnceMemory, InvalidKey> {
        Ok(OnceMemory {
            strong: self.strong(ONCE)?,
            presence: self.running.extensions.get(""),
        })
    }
}

impl OnceMemory {
    /// Sets the timeout of each request to the strong group, 5 s by default.
    #[must_use]
    pub fn within(mut self, timeout: Duration) -> Self {
        self.strong = self.strong.within(timeout);
        self
    }

    /// Begins a piece of work, unless another caller has begun it.
    ///
    /// The same `name`, of any length, stands for the same work on all nodes.
    ///
    /// # Errors
    /// [`StrongFailure`] if no majority of the voters answers in time. Do not begin the work then.
    pub async fn begin(&self, name: &[u8]) -> Result<OnceBegun, StrongFailure> {
        let name = *blake3::hash(name).as_bytes();
        for _ in 0..TRIES {
            let now_ms = wall_clock::now_ms();
            let (since, mut entries) = self.slot(name, now_ms).await?;
            if let Some(entry) = entries.iter().find(|entry| entry.name == name) {
                return self.known(entry).await;
            }
            let (doer, lives) = self.present().await?;
            let state = OnceState::UnderWay(doer.clone());
            let at_ms = now_ms;
            entries.push(OnceEntry { name, at_ms, state });
            if self.put(name, since, vec![lives], &entries).await? {
                let memory = self.clone();
                return Ok(OnceBegun::New(OnceTurn { memory, name, doer }));
            }
        }
        Err(StrongError::Busy.into())
    }

    async fn known(&self, entry: &OnceEntry) -> Result<OnceBegun, StrongFailure> {
        Ok(match &entry.state {
            OnceState::Done(answer) => OnceBegun::Done(answer.to_vec()),
            OnceState::DoneAtLength => {
                let answer = self.strong.mesh.read_own(&answer_key(&entry.name)).await;
                let answer = answer.ok().flatten();
                answer.map_or(OnceBegun::Unknown, OnceBegun::Done)
            }
            OnceState::UnderWay(doer) => match self.get(&presence_key(doer)).await? {
                Some(_) => OnceBegun::UnderWay,
                None => OnceBegun::Unknown,
            },
        })
    }

    /// Reads the slot of a name, with the revision of its last change.
    async fn slot(
        &self,
        name: [u8; 32],
        now_ms: u64,
    ) -> Result<(Revision, Vec<OnceEntry>), StrongFailure> {
        let found = self.get(&slot_key(&name)).await?;
        let since = found.as_ref().map_or(Revision(0), |found| found.revision);
        let mut entries = found
            .and_then(|found| decode::<Vec<OnceEntry>>(&found.value))
            .unwrap_or_default();
        let kept_ms = u64::try_from(KEPT_FOR.as_millis()).unwrap_or(u64::MAX);
        entries.retain(|entry| now_ms.abs_diff(entry.at_ms) < kept_ms);
        Ok((since, entries))
    }

    /// Writes a slot if it is unchanged and the other conditions hold. Returns whether it was
    /// written.
    async fn put(
        &self,
        name: [u8; 32],
        since: Revision,
        mut conditions: Vec<Condition>,
        entries: &[OnceEntry],
    ) -> Result<bool, StrongFailure> {
        let key = slot_key(&name);
        conditions.push(unchanged(key.clone(), since));
        let transaction = Transaction {
            conditions,
            then: vec![put(&key, encode(&kept(entries)), Owner::Nobody)],
            otherwise: vec![],
        };
        let (branch, ..) = self.strong.commit(None, transaction).await?;
        Ok(branch == Branch::Then)
    }

    async fn get(&self, key: &Key) -> Result<Option<Found>, StrongFailure> {
        let [found] = self.strong.read([key]).await?;
        Ok(found)
    }

    /// Returns the name under which this node works, and a condition that holds as long as the node
    /// is alive.
    async fn present(&self) -> Result<(String, Condition), StrongFailure> {
        let mut present = self.presence.0.lock().await;
        let is_lost = |present: &PresentAs| present.lease.is_lost();
        if present.as_ref().is_none_or(is_lost) {
            self.strong.create().await?;
            let mesh = &self.strong.mesh;
            let (lease, name) = (mesh.lease(TTL).await?, mesh.running.unused_name());
            let begin = Transaction {
                then: vec![put(&presence_key(&name), Vec::new(), Owner::Session)],
                ..Transaction::default()
            };
            let since = transact(&lease, begin).await?.ok_or_else(unexpected)?;
            *present = Some(PresentAs { lease, name, since });
        }
        let present = present.as_ref().expect("it was begun if it was not there");
        let condition = unchanged(presence_key(&present.name), present.since);
        Ok((present.name.clone(), condition))
    }
}

impl OnceTurn {
    /// Reports the result of the work.
    ///
    /// Callers with the same name get it for a day.
    ///
    /// # Errors
    /// [`StrongFailure`]. Other callers see the work in progress until this call succeeds or the
    /// node ends.
    pub async fn done(&self, answer: &[u8]) -> Result<(), StrongFailure> {
        let state = match answer.len() <= SHORT_BYTES || !self.write(answer).await {
            true => OnceState::Done(ByteBuf::from(answer)),
            false => OnceState::DoneAtLength,
        };
        self.end(Some(state)).await
    }

    /// Reports that the work was not done.
    ///
    /// The next caller with the same name does it.
    ///
    /// # Errors
    /// The same as for [`done`](Self::done).
    pub async fn not_done(&self) -> Result<(), StrongFailure> {
        self.end(None).await
    }

    /// Writes a long result as an ordinary key, which takes no memory of the strong group. Returns
    /// whether this succeeded.
    async fn write(&self, answer: &[u8]) -> bool {
        let Ok(lifetime) = Lifetime::new(KEPT_FOR) else {
            return false;
        };
        let (op, expires) = (Op::Put(answer.to_vec()), Expires::After(lifetime));
        let (key, options) = (answer_key(&self.name), Options::level(Level::Quorum));
        let mesh = &self.memory.strong.mesh;
        let written = mesh.write_own(&key, op, expires, options).await;
        written.is_ok()
    }

    async fn end(&self, state: Option<OnceState>) -> Result<(), StrongFailure> {
        let memory = &self.memory;
        for _ in 0..TRIES {
            let now_ms = wall_clock::now_ms();
            let (since, mut entries) = memory.slot(self.name, now_ms).await?;
            let is_mine = |entry: &OnceEntry| {
                entry.name == self.name && entry.state == OnceState::UnderWay(self.doer.clone())
            };
            let Some(at) = entries.iter().position(is_mine) else {
                // The end was already reported, or newer names have replaced this one.
                return Ok(());
            };
            let mut entry = entries.remove(at);
            if let Some(state) = &state {
                entry.state = state.clone();
                entries.push(entry);
            }
            if memory.put(self.name, since, vec![], &entries).await? {
                return Ok(());
            }
        }
        Err(StrongError::Busy.into())
    }
}

/// Adds the names of a saved slot to the present one, as its oldest names.
pub(crate) fn join_slots(saved: &[u8], present: &[u8]) -> Option<Vec<u8>> {
    let mut entries: Vec<OnceEntry> = decode(saved)?;
    let present: Vec<OnceEntry> = decode(present)?;
    entries.retain(|saved| present.iter().all(|it| it.name != saved.name));
    entries.extend(present);
    Some(encode(&kept(&entries)))
}

/// Drops the oldest names if a slot has too many. The names whose work ended last are at the end.
fn kept(entries: &[OnceEntry]) -> &[OnceEntry] {
    let spare = entries.len().saturating_sub(SLOT_NAMES_MAX);
    entries.get(spare..).unwrap_or_default()
}

fn slot_key(name: &[u8; 32]) -> Key {
    let [first, second, ..] = *name;
    let slot = u16::from_be_bytes([first, second]) % SLOTS;
    key(ONCE, &format!("slot/{slot:04x}"))
}

fn presence_key(doer: &str) -> Key {
    key(ONCE, &format!("node/{doer}"))
}

fn answer_key(name: &[u8; 32]) -> Key {
    key(ANSWERS, &data_encoding::HEXLOWER.encode(name))
}

fn key(namespace: &str, name: &str) -> Key {
    Key::new(namespace, name.as_bytes()).expect("it is short and not empty")
}

#[cfg(test)]
meshwork_test_formats::pin_format!(once_results, crate::strong::records::VERSION, [OnceEntry]);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slot_forgets_the_oldest() {
        let entry = |number: u8| OnceEntry {
            name: [number; 32],
            at_ms: u64::from(number),
            state: OnceState::Done(ByteBuf::from([number])),
        };
        let entries: Vec<OnceEntry> = (0..20).map(entry).collect();
        assert_eq!(kept(&entries), &entries[4..]);
        assert_eq!(slot_key(&[0xff; 32]).to_string(), "meshwork.once/slot/07ff");
    }
}
