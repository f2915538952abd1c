//! The record of a request, stored under an ordinary key.
//!
//! A mesh therefore needs no strong group for it.
//!
//! The value of the key is a set. A node begins an attempt in two steps. First it inserts its own
//! claim (`mark` in the code) and waits until a quorum of the replicas has it. Then it reads the
//! set from a quorum, and carries out the request only if the set contains no other claim. Any two
//! quorums have a replica in common. So if two nodes insert their claims at the same time, at least
//! one of them sees the claim of the other, and removes its own. After the request, the node adds
//! the answer to the set. Another node that finds the answer returns it to the client.
//!
//! Without a quorum, a node cannot know whether another node has carried out the request. It then
//! answers from its own copy of the record, or refuses the request.

use std::time::{Duration, Instant};

use meshwork_base::wall_clock;
use meshwork_crdt::{CausalContext, Op};
use meshwork_node::internals::mesh::unused_name;
use meshwork_node::internals::strong::records::{decode, encode};
use meshwork_node::{Mesh, Options, RequestError};
use meshwork_sync::{Expires, Key, Level, Lifetime, ReadError};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::given::GivenAnswer;
use super::{AnswerScope, RequestIdentity};

/// The record of one request.
#[derive(Clone, Debug)]
pub(super) struct RequestRecord {
    mesh: Mesh,
    key: Key,
    level: Level,
}

/// The exclusive permission of this node to carry out a request.
#[derive(Debug)]
pub(super) struct RequestAttempt {
    record: RequestRecord,
    mark: Vec<u8>,
}

/// The state of a request according to its record.
#[derive(Debug)]
pub(super) enum Recorded {
    New(RequestAttempt),
    Given(GivenAnswer),
    /// The first request with this idempotency key has another method or address.
    Other,
    UnderWay,
    /// The node that began the request has stopped, or never recorded an answer.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum RecordEntry {
    Begun(BegunAttempt),
    Given(GivenAnswer),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct BegunAttempt {
    /// A random name, drawn for this attempt.
    attempt: String,
    /// The id of the node in hexadecimal.
    node: String,
    at_ms: u64,
    /// [`RequestIdentity::request`].
    request: [u8; 32],
}

/// The internal namespace for these records.
const ANSWERS: &str = "meshwork.answers";
/// How long a request and its answer are remembered.
const KEPT_FOR: Duration = Duration::from_hours(24);
/// The time limit for one read or one change of the record.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The time after which a request can no longer be in progress, because no request takes so long.
const UNDER_WAY_MAX_MS: u64 = 5 * 60 * 1_000;
/// The number of attempts to record an answer. Each pause between them is longer than the previous
/// one.
const TRIES: u32 = 8;

impl RequestRecord {
    pub(super) fn of(mesh: &Mesh, identity: &RequestIdentity, scope: AnswerScope) -> Self {
        let name = data_encoding::HEXLOWER.encode(&identity.name);
        let key = Key::new(ANSWERS, format!("request/{name}").as_bytes());
        Self {
            mesh: mesh.without_session(),
            key: key.expect("it is short and not empty"),
            level: match scope {
                AnswerScope::Mesh => Level::Quorum,
                AnswerScope::Node | AnswerScope::Run => Level::Local,
            },
        }
    }

    /// Begins an attempt, unless another node has begun one.
    ///
    /// # Errors
    /// Returns the reason for which the replicas of the record could not be asked. No attempt is in
    /// progress then.
    pub(super) async fn begin(&self, identity: &RequestIdentity) -> Result<Recorded, String> {
        let until = Instant::now() + identity.patience;
        let mut own: Option<RequestAttempt> = None;
        loop {
            let (entries, unreached) = match self.read(self.level).await {
                Ok(entries) => (entries, None),
                // The entries in a single copy are valid, although the claim of another node may be
                // missing.
                Err(error) => (self.read(Level::Any).await.unwrap_or_default(), Some(error)),
            };
            let (given, begun) = others(entries, own.as_ref());
            if let Some(given) = given {
                take_back(own).await;
                return Ok(Recorded::Given(given));
            }
            let is_late = Instant::now() >= until;
            match (begun, unreached) {
                (Some(begun), _) => {
                    take_back(own.take()).await;
                    if begun.request != identity.request {
                        return Ok(Recorded::Other);
                    }
                    if self.is_over(&begun).await {
                        return Ok(Recorded::Unknown);
                    }
                    if is_late {
                        return Ok(Recorded::UnderWay);
                    }
                }
                (None, Some(error)) => {
                    if is_late {
                        take_back(own).await;
                        return Err(error);
                    }
                }
                (None, None) => {
                    if let Some(own) = own.take() {
                        return Ok(Recorded::New(own));
                    }
                    match self.mark(identity).await {
                        Ok(marked) => {
                            own = Some(marked);
                            continue;
                        }
                        Err(error) if is_late => return Err(error),
                        Err(_) => {}
                    }
                }
            }
            sleep(self.pause()).await;
        }
    }

    /// Returns a random pause, so that two nodes that began at the same time do not collide again.
    fn pause(&self) -> Duration {
        let drawn = blake3::hash(unused_name(&self.mesh).as_bytes());
        let [first, ..] = *drawn.as_bytes();
        LOOK_EVERY + Duration::from_millis(u64::from(first))
    }

    async fn read(&self, level: Level) -> Result<Vec<RecordEntry>, String> {
        let options = Options {
            level,
            timeout: STEP_TIMEOUT,
        };
        let found = self.mesh.read(&self.key, CausalContext::new(), options);
        let found = match found.await {
            Ok(found) => found,
            // At this level no other node writes the record, and this node keeps the record until a
            // replica has it.
            Err(RequestError::Refused(ReadError::NotHere)) if self.level == Level::Local => {
                return Ok(Vec::new());
            }
            Err(error) => return Err(error.to_string()),
        };
        let set = found.object.as_set();
        let entries = set.into_iter().flat_map(|set| set.iter());
        let entries: Option<Vec<RecordEntry>> = entries.map(|entry| decode(entry)).collect();
        entries.ok_or_else(|| "a node of a later release has recorded this request".to_owned())
    }

    /// Inserts the claim of a new attempt, and waits until a quorum of the replicas has it.
    async fn mark(&self, identity: &RequestIdentity) -> Result<RequestAttempt, String> {
        let attempt = RequestAttempt {
            record: self.clone(),
            mark: encode(&RecordEntry::Begun(BegunAttempt {
                attempt: unused_name(&self.mesh),
                node: self.mesh.id().to_string(),
                at_ms: wall_clock::now_ms(),
                request: identity.request,
            })),
        };
        let marked = self.write(Op::Insert(attempt.mark.clone()), self.level);
        match marked.await {
            Ok(()) => Ok(attempt),
            Err(error) => {
                // The claim may have been written, and be on its way to the replicas.
                attempt.take_back().await;
                Err(error)
            }
        }
    }

    async fn write(&self, op: Op, level: Level) -> Result<(), String> {
        let lifetime = Lifetime::new(KEPT_FOR).map_err(|error| error.to_string())?;
        let options = Options {
            level,
            timeout: STEP_TIMEOUT,
        };
        let expires = Expires::After(lifetime);
        let written = self.mesh.write_own(&self.key, op, expires, options).await;
        written.map(drop).map_err(|error| error.to_string())
    }

    /// Whether the node that began an attempt can no longer be working on it. This is always true
    /// for an old attempt of this node, because it carries out one request with the same key at a
    /// time.
    async fn is_over(&self, begun: &BegunAttempt) -> bool {
        if begun.node == self.mesh.id().to_string() {
            return true;
        }
        if wall_clock::now_ms().abs_diff(begun.at_ms) > UNDER_WAY_MAX_MS {
            return true;
        }
        let Some(status) = self.mesh.status().await else {
            return false;
        };
        let members = status.members.iter();
        let mut node = members.filter(|member| member.id == begun.node);
        let is_gone = |state| matches!(state, "down" | "left" | "removed");
        node.next().is_none_or(|node| is_gone(node.state))
    }
}

impl RequestAttempt {
    /// Records the answer, and retries if this fails. Other nodes can then return the answer.
    pub(super) async fn end(&self, given: GivenAnswer) {
        let entry = encode(&RecordEntry::Given(given));
        for tried in 0..TRIES {
            let written = self
                .record
                .write(Op::Insert(entry.clone()), self.record.level);
            match written.await {
                Ok(()) => return,
                Err(error) => {
                    tracing::debug!(error, "recording an answer failed, and is tried again")
                }
            }
            sleep(LOOK_EVERY * (1 << tried)).await;
        }
    }

    /// Removes the claim, because the request was not carried out. Any node may then carry it out.
    pub(super) async fn take_back(&self) {
        let removed = self.record.write(Op::Remove(self.mark.clone()), Level::Any);
        if let Err(error) = removed.await {
            tracing::debug!(
                error,
                "the record of a refused request was not removed, so its outcome counts as unknown"
            );
        }
    }
}

async fn take_back(own: Option<RequestAttempt>) {
    if let Some(own) = own {
        own.take_back().await;
    }
}

/// Returns the answer, and an attempt other than this node's own.
fn others(
    entries: Vec<RecordEntry>,
    own: Option<&RequestAttempt>,
) -> (Option<GivenAnswer>, Option<BegunAttempt>) {
    let (mut given, mut begun) = (None, None);
    for entry in entries {
        let is_own = own.is_some_and(|own| own.mark == encode(&entry));
        match entry {
            RecordEntry::Given(answer) => given = Some(answer),
            RecordEntry::Begun(attempt) if !is_own => begun = Some(attempt),
            RecordEntry::Begun(_) => {}
        }
    }
    (given, begun)
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    idempotent_requests,
    meshwork_node::internals::strong::records::VERSION,
    [RecordEntry]
);
