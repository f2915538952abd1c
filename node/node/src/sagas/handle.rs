//! Starts, inspects and manages sagas.

use std::collections::BTreeSet;
use std::time::Duration;

use meshwork_base::admission::{NoEntropy, random};
use meshwork_base::wall_clock;
use meshwork_sync::{Key, Right};
use serde_json::Value as Json;
use tokio::time::sleep;

use super::definition::{InvalidSaga, SagaDefinition};
use super::plan::{SagaProgress, SagaWord};
use super::records::{
    BegunSaga, EndedSaga, NAMESPACE, NeededSteps, OpenSaga, SagaHolder, SagaId, busy_in, lane_of,
};
use super::status::{EndedRun, OpenRun, SagaState, SagaStatus};
use crate::mesh::{Mesh, RequestError};
use crate::strong::records::{absent, change_if, decode, encode, put, unchanged};
use crate::strong::{
    Branch, Found, KeyOp, Lease, Owner, Revision, StrongError, StrongFailure, StrongNamespace,
    Transaction, unexpected,
};

/// All sagas of the mesh.
///
/// This handle starts sagas that need no program, reports their state, and resumes or undoes a saga
/// that waits for a person.
#[derive(Clone, Debug)]
pub struct Sagas {
    pub(super) strong: StrongNamespace,
}

/// A request concerning a saga failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SagaError {
    /// The definition or a name is invalid, which is an error of the caller. Nothing was started.
    #[error(transparent)]
    Invalid(#[from] InvalidSaga),
    /// The input cannot be written as JSON.
    #[error("the input cannot be written as JSON: {reason}")]
    Input {
        /// The reason.
        reason: String,
    },
    /// The definition or the input is too large. Store the data under a key, and use the name of
    /// the key as input.
    #[error(
        "{what} has {bytes} bytes, and the limit is {PART_BYTES_MAX}: write the data to a key, and use the name of the key"
    )]
    TooLarge {
        /// `the definition` or `the input`.
        what: &'static str,
        /// Its size.
        bytes: usize,
    },
    /// A saga of this name was started with another definition or input.
    #[error("{saga} exists already, with another definition or input: choose another --id")]
    Exists {
        /// The saga.
        saga: SagaId,
    },
    /// The saga does not exist, or ended too long ago.
    #[error("there is no saga {saga}")]
    NoSaga {
        /// The requested saga.
        saga: SagaId,
    },
    /// The saga has ended, so it cannot be changed any more.
    #[error("{saga} has ended: start another one")]
    Over {
        /// The saga.
        saga: SagaId,
    },
    /// No step of the saga waits for this.
    #[error("no step of {saga} is waiting for this")]
    NotAsked {
        /// The saga.
        saga: SagaId,
    },
    /// The runner was disconnected or paused for too long. Another runner continues the saga, or
    /// will.
    #[error(
        "this worker has lost the saga: it was cut off for too long, and another worker continues"
    )]
    Lost,
    /// The operating system has no random bytes for a name.
    #[error(transparent)]
    Entropy(#[from] NoEntropy),
    /// The strong group refused the request, or was unreachable.
    #[error(transparent)]
    Request(#[from] StrongFailure),
}

/// A saga that has not started yet.
#[derive(Clone, Debug)]
pub struct NewSaga {
    pub(super) id: SagaId,
    begun: BegunSaga,
}

/// Maximum size of a definition, and of an input, in bytes.
const PART_BYTES_MAX: usize = 64 << 10;
/// Number of attempts to start a saga if the answer is lost.
const BEGUN_AGAIN: u32 = 3;
/// Time between two requests while the strong group is unreachable.
const AGAIN: Duration = Duration::from_secs(1);
/// Maximum number of ended sagas that are kept, and the time for which they are kept.
const ENDED_MAX: usize = 1_000;
const ENDED_KEPT_MS: u64 = 7 * 24 * 3_600_000;
/// Maximum number of ended sagas that are deleted at once.
const TIDIED_AT_ONCE: usize = 32;

impl SagaError {
    /// Whether another runner continues the saga, or will.
    #[doc(hidden)]
    pub const fn is_lost(&self) -> bool {
        matches!(self, Self::Lost)
    }

    pub(super) const fn is_stopped(&self) -> bool {
        matches!(self, Self::Request(RequestError::Stopped))
    }

    /// Whether the strong group was unreachable, so that a retry may succeed.
    pub(super) const fn may_pass(&self) -> bool {
        matches!(
            self,
            Self::Request(RequestError::Refused(
                StrongError::Unavailable | StrongError::Unknown
            ))
        )
    }
}

impl Mesh {
    /// Returns a handle to all sagas of the mesh.
    #[must_use]
    pub fn sagas(&self) -> Sagas {
        Sagas {
            strong: self.own_strong(NAMESPACE),
        }
    }
}

#[allow(clippy::missing_errors_doc, reason = "internal")]
impl NewSaga {
    /// Creates a saga. Without `run`, it gets a unique name.
    pub fn new(
        definition: SagaDefinition,
        input: &Json,
        run: Option<&str>,
    ) -> Result<Self, SagaError> {
        let input = input.to_string();
        let begun = BegunSaga { definition, input };
        for (what, bytes) in [
            ("the definition", encode(&begun.definition).len()),
            ("the input", begun.input.len()),
        ] {
            if bytes > PART_BYTES_MAX {
                return Err(SagaError::TooLarge { what, bytes });
            }
        }
        let run = match run {
            Some(run) => run.to_owned(),
            None => data_encoding::BASE32_DNSCURVE.encode(&*random::<8>()?),
        };
        let id = SagaId::new(begun.definition.name(), &run)?;
        Ok(Self { id, begun })
    }
}

impl Sagas {
    /// Starts a saga that nodes run by themselves or `meshwork saga work` runs.
    ///
    /// It is durable on a majority of the voters when this returns.
    ///
    /// With the same `run`, the saga starts only once, however often this is called. Dropping the
    /// future does not cancel the start.
    ///
    /// # Errors
    /// [`SagaError`].
    pub async fn begin(
        &self,
        definition: SagaDefinition,
        input: &Json,
        run: Option<&str>,
    ) -> Result<SagaId, SagaError> {
        let new = NewSaga::new(definition, input, run)?;
        self.begin_with(&new, None, wall_clock::now_ms()).await
    }

    /// Starts a saga. With a lease, the holder of the lease is its first runner.
    #[doc(hidden)]
    pub async fn begin_with(
        &self,
        new: &NewSaga,
        lease: Option<&Lease>,
        now_ms: u64,
    ) -> Result<SagaId, SagaError> {
        let NewSaga { id, begun } = new;
        let (lane, due_ms) = (lane_of(&begun.definition), now_ms);
        let begun_key = id.begun_key();
        let mut then = vec![
            put(&begun_key, encode(begun), Owner::Nobody),
            put(
                &id.due_key(&lane, due_ms),
                encode(&NeededSteps::default()),
                Owner::Nobody,
            ),
        ];
        if let Some(lease) = lease {
            let holder = encode(&SagaHolder::of(lease, self));
            then.push(put(&id.busy_key(&lane), holder, Owner::Session));
        }
        let open = OpenSaga {
            lane,
            due_ms,
            waits_for: String::new(),
            progress: SagaProgress::new(&begun.definition, now_ms),
        };
        then.push(put(&id.open_key(), encode(&open), Owner::Nobody));
        let transaction = Transaction {
            conditions: vec![absent(begun_key.clone())],
            then,
            otherwise: vec![KeyOp::Get { key: begun_key }],
        };
        let mut tries = 0;
        let (branch, _, found) = loop {
            tries += 1;
            match self.strong.commit(lease, transaction.clone()).await {
                // If the first attempt has started the saga, the retry finds it.
                Err(RequestError::Refused(StrongError::Unknown)) if tries < BEGUN_AGAIN => {}
                done => break done?,
            }
        };
        let found = found.into_iter().next().flatten();
        let is_same = || found.is_some_and(|found| decode(&found.value).as_ref() == Some(begun));
        match branch == Branch::Then || is_same() {
            true => Ok(id.clone()),
            false => Err(SagaError::Exists { saga: id.clone() }),
        }
    }

    /// Returns the status of a saga.
    ///
    /// # Errors
    /// [`SagaError`].
    pub async fn show(&self, saga: &SagaId) -> Result<SagaStatus, SagaError> {
        let missing = || SagaError::NoSaga { saga: saga.clone() };
        let [begun, open, ended] = self.records_of(saga).await?;
        // An unreadable saga is not missing, because a missing transaction counts as aborted.
        let begun =
            decode::<BegunSaga>(&begun.ok_or_else(missing)?.value).ok_or_else(unexpected)?;
        if let Some(open) = open {
            let since = open.revision;
            let open = decode::<OpenSaga>(&open.value).ok_or_else(missing)?;
            let [busy] = self.strong.read([&saga.busy_key(&open.lane)]).await?;
            let holder = busy.and_then(|busy| decode(&busy.value));
            return Ok(SagaStatus::open(saga.clone(), &begun, &open, since, holder));
        }
        let ended = ended.ok_or_else(missing)?;
        let progress = decode::<SagaProgress>(&ended.value).ok_or_else(missing)?;
        Ok(SagaStatus::ended(
            saga.clone(),
            &begun,
            &progress,
            ended.revision,
        ))
    }

    /// Reads the `begun`, `open` and `ended` records of a saga.
    async fn records_of(&self, saga: &SagaId) -> Result<[Option<Found>; 3], StrongFailure> {
        let (begun, open, ended) = (saga.begun_key(), saga.open_key(), saga.ended_key());
        if self.covers_all(Right::Read).await {
            return self.strong.read([&begun, &open, &ended]).await;
        }
        // A reader gets the definition only in a listing, where voters remove its actions.
        let page = self.strong.page(&format!("begun/{saga}"), None, 1).await?;
        let begun = page.into_iter().find(|it| it.0 == begun).map(|it| it.1);
        let [open, ended] = self.strong.read([&open, &ended]).await?;
        Ok([begun, open, ended])
    }

    /// Waits for a change after the revision `seen`, and returns the new status of the saga.
    ///
    /// Dropping the future loses nothing.
    ///
    /// # Errors
    /// [`SagaError`].
    pub async fn show_after(&self, saga: &SagaId, seen: u64) -> Result<SagaStatus, SagaError> {
        // The `open` record of a saga is deleted when the saga ends, so the watch reports the end
        // as well.
        let mut changes = self
            .strong
            .watch_after(&format!("open/{saga}"), Revision(seen));
        loop {
            let status = self.show(saga).await?;
            if status.revision > seen {
                return Ok(status);
            }
            if changes.next().await.is_none() {
                return Err(StrongFailure::Stopped.into());
            }
        }
    }

    /// Waits until a saga has ended, also while the strong group is unreachable.
    ///
    /// # Errors
    /// [`SagaError`].
    pub async fn ended(&self, saga: &SagaId) -> Result<SagaStatus, SagaError> {
        let mut seen = 0;
        loop {
            match self.show_after(saga, seen).await {
                Ok(status) if status.has_ended() => return Ok(status),
                Ok(status) => seen = status.revision,
                Err(error) if error.may_pass() => sleep(AGAIN).await,
                Err(error) => return Err(error),
            }
        }
    }

    /// Lists the open and the latest ended sagas, of one name or of all.
    ///
    /// It returns at most about a thousand of each. A limited member lists ended sagas only if it
    /// may read all keys.
    ///
    /// # Errors
    /// [`SagaError`].
    pub async fn list(
        &self,
        name: Option<&str>,
    ) -> Result<(Vec<OpenRun>, Vec<EndedRun>), SagaError> {
        let prefix = name.map_or_else(|| "open/".into(), |name| format!("open/{name}/"));
        let (mut open, mut after): (Vec<(SagaId, OpenSaga)>, Option<Key>) = (Vec::new(), None);
        while open.len() < ENDED_MAX {
            let page = self.strong.page(&prefix, after, u32::MAX).await?;
            let Some((last, _)) = page.last() else {
                break;
            };
            after = Some(last.clone());
            let found = page
                .iter()
                .filter_map(|(key, found)| SagaId::of_key(key).zip(decode(&found.value)));
            open.extend(found);
        }
        let lanes: BTreeSet<&String> = open.iter().map(|(_, open)| &open.lane).collect();
        let mut busy = BTreeSet::new();
        for lane in lanes {
            let prefix = name.map_or_else(|| busy_in(lane), |it| format!("{}{it}/", busy_in(lane)));
            let page = self.strong.page(&prefix, None, u32::MAX).await?;
            busy.extend(page.iter().filter_map(|(key, _)| SagaId::of_key(key)));
        }
        let open = open.into_iter().map(|(saga, open)| {
            let is_running = busy.contains(&saga);
            OpenRun {
                saga,
                state: match is_running {
                    true => SagaState::Running,
                    false => SagaState::Waiting,
                },
                waits_for: (!is_running).then(|| open.waits_for()),
                undone_because: open.progress.turned,
                begun_ms: open.progress.begun_ms,
            }
        });
        let open = open.collect();
        if !self.covers_all(Right::Read).await {
            return Ok((open, Vec::new()));
        }
        let over = self.strong.page("over/", None, u32::MAX).await?;
        let over = over.iter().filter_map(|(key, found)| {
            let ended = decode::<EndedSaga>(&found.value)?;
            Some(EndedRun::new(SagaId::of_key(key)?, ended))
        });
        let over = over.filter(|ended| name.is_none_or(|name| ended.saga.saga() == name));
        Ok((open, over.collect()))
    }

    /// Answers the question of a saga, or retries its failed steps at once with all their attempts.
    ///
    /// If the future is dropped, this may not happen.
    ///
    /// # Errors
    /// [`SagaError`].
    pub async fn resume(&self, saga: &SagaId) -> Result<(), SagaError> {
        self.resume_at(saga, wall_clock::now_ms()).await
    }

    #[doc(hidden)]
    pub async fn resume_at(&self, saga: &SagaId, now_ms: u64) -> Result<(), SagaError> {
        self.say(saga, &SagaWord::Resume, now_ms).await
    }

    /// Records that a person has handled a failed step, or has undone it by hand.
    ///
    /// The saga continues with the next step.
    ///
    /// # Errors
    /// [`SagaError`].
    pub async fn settle(&self, saga: &SagaId, step: &str) -> Result<(), SagaError> {
        let word = SagaWord::Settled(step.to_owned());
        self.say(saga, &word, wall_clock::now_ms()).await
    }

    /// Undoes all finished steps as far as possible, including those after a pivot.
    ///
    /// # Errors
    /// [`SagaError`].
    pub async fn undo(&self, saga: &SagaId) -> Result<(), SagaError> {
        self.say(saga, &SagaWord::Undo, wall_clock::now_ms()).await
    }

    async fn say(&self, saga: &SagaId, word: &SagaWord, now_ms: u64) -> Result<(), SagaError> {
        let missing = || SagaError::NoSaga { saga: saga.clone() };
        let (begun_key, open_key) = (saga.begun_key(), saga.open_key());
        loop {
            let [begun, found] = self.strong.read([&begun_key, &open_key]).await?;
            let begun = begun.and_then(|found| decode::<BegunSaga>(&found.value));
            let begun = begun.ok_or_else(missing)?;
            let Some(found) = found else {
                return Err(SagaError::Over { saga: saga.clone() });
            };
            let mut open = decode::<OpenSaga>(&found.value).ok_or_else(missing)?;
            if !open.progress.hear(&begun.definition, word, now_ms) {
                return Err(SagaError::NotAsked { saga: saga.clone() });
            }
            // The new `due` record notifies the current runner and all others that could continue
            // the saga.
            let before = saga.due_key(&open.lane, open.due_ms);
            (open.due_ms, open.waits_for) = (now_ms, String::new());
            let due = saga.due_key(&open.lane, open.due_ms);
            let conditions = vec![unchanged(open_key.clone(), found.revision)];
            let then = vec![
                put(&open_key, encode(&open), Owner::Nobody),
                KeyOp::Delete { key: before },
                put(&due, encode(&NeededSteps::default()), Owner::Nobody),
            ];
            let change = change_if(conditions, then);
            let (branch, _, _) = self.strong.commit(None, change).await?;
            if branch == Branch::Then {
                return Ok(());
            }
        }
    }

    /// Whether this node has a right to the lists that all sagas share.
    pub(super) async fn covers_all(&self, right: Right) -> bool {
        let grants = self.strong.mesh.own_grants().await;
        grants.is_none_or(|all| all.iter().any(|it| it.allows(right, None)))
    }

    /// Deletes some sagas that ended long ago or exceed the limit. Returns whether it deleted any.
    pub(super) async fn tidy(&self, now_ms: u64) -> bool {
        let Ok(over) = self.strong.page("over/", None, u32::MAX).await else {
            return false;
        };
        let surplus = over.len().saturating_sub(ENDED_MAX - TIDIED_AT_ONCE);
        let is_old = |ended: &EndedSaga| ended.ended_ms.saturating_add(ENDED_KEPT_MS) < now_ms;
        let (mut conditions, mut then) = (Vec::new(), Vec::new());
        for (place, (key, found)) in over.into_iter().enumerate().take(TIDIED_AT_ONCE) {
            let is_old = decode(&found.value).as_ref().is_some_and(is_old);
            let Some(id) = SagaId::of_key(&key).filter(|_| is_old || place < surplus) else {
                continue;
            };
            conditions.push(unchanged(key.clone(), found.revision));
            let gone = [key, id.begun_key(), id.ended_key()];
            then.extend(gone.map(|key| KeyOp::Delete { key }));
        }
        if then.is_empty() {
            return false;
        }
        let change = change_if(conditions, then);
        if let Err(error) = self.strong.commit(None, change).await {
            tracing::debug!(%error, "deleting old sagas failed, and is tried again later");
            return false;
        }
        true
    }
}
