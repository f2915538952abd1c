//! The state that every voter and learner builds from the log.
//!
//! The same commands always result in the same state and the same answers.

pub(crate) mod sequences;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use meshwork_membership::planted::{Bug, planted};
use meshwork_sync::Key;
use serde::{Deserialize, Serialize};

use super::backup::{BACKUP_BYTES_MAX, Backup, Writer};
use super::command::{
    Command, Found, Full, Mode, Outcome, Refusal, Request, Revision, SessionId, Token, Transaction,
    Wait,
};
use super::floor::FLOOR_MAX;
use super::history::{Change, History};
use super::keys::{Keys, check_value};
use super::locks::{Acquired, Lock, LockTurn, Locks};
use super::records::GroupId;
use super::sessions::{Admission, Answer, Sessions};
use super::staging::Staging;

/// The keys, locks and sessions of the strong group at one revision.
///
/// The state is deterministic: it contains neither a clock nor random numbers. Everything that
/// depends on time is a command that the leader proposes.
///
/// ```
/// use meshwork_strong::{Command, Mode, Outcome, Request, SessionId, State, Token, Wait};
/// use meshwork_sync::Key;
///
/// let mut state = State::new();
/// let opened = state.apply(Command::Open { ttl_ms: 10_000 });
/// assert_eq!(opened, Some(Ok(Outcome::Opened { session: SessionId(1) })));
/// let acquire = Request::Acquire {
///     lock: Key::parse("jobs/nightly")?,
///     mode: Mode::Exclusive,
///     wait: Wait::No,
///     note: vec![],
/// };
/// let acquire = Command::Request { session: SessionId(1), sequence: 1, answered: 0, request: acquire };
/// let granted = Some(Ok(Outcome::Granted { token: Token(1) }));
/// assert_eq!(state.apply(acquire.clone()), granted);
/// assert_eq!(state.apply(acquire), granted, "a retry is the same request");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct State {
    kept: KeptState,
    /// Numbers up to this one are skipped in new sequences. 0 unless the group was continued from
    /// one voter's copy, or from the backup of another group.
    sequences_after: u64,
    history: History,
}

/// The part of the state that a snapshot contains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct KeptState {
    revision: Revision,
    keys: Keys,
    locks: Locks,
    sessions: Sessions,
    /// The last number that was drawn from each sequence.
    sequences: BTreeMap<Key, u64>,
    /// The strong namespaces.
    namespaces: BTreeSet<String>,
    /// The backup that is being uploaded for a restore.
    staging: Option<Staging>,
}

/// Upper limit of all counters. No group reaches it, so a snapshot with a greater value is invalid.
pub(super) const COUNT_MAX: u64 = 1 << 62;

/// The first byte of a snapshot.
const SNAPSHOT_VERSION: u8 = 1;

/// The first byte of a snapshot that ends with [`State::sequences_after`]. Members that speak
/// version 2 of the protocol cannot read it.
const RECOVERED_VERSION: u8 = 2;

/// Maximum number of sequences.
pub(super) const SEQUENCES_MAX: usize = 100_000;

/// Maximum number of strong namespaces. Every node of the mesh knows all of them.
pub(super) const NAMESPACES_MAX: usize = 1_024;

/// The input is not a snapshot that this release can read.
///
/// It is damaged, or a later release wrote it. Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadSnapshot {
    /// The snapshot has an unknown version.
    #[error(
        "snapshot version {found:?} is not read here (this release reads {SNAPSHOT_VERSION} and {RECOVERED_VERSION})"
    )]
    Version {
        /// The first byte, if there is one.
        found: Option<u8>,
    },
    /// The snapshot is malformed.
    #[error("the snapshot is damaged")]
    Malformed,
}

impl Default for State {
    fn default() -> Self {
        Self::new()
    }
}

/// Two states are equal if they have the same contents, even if they remember different changes.
impl PartialEq for State {
    fn eq(&self, other: &Self) -> bool {
        (&self.kept, self.sequences_after) == (&other.kept, other.sequences_after)
    }
}

impl State {
    /// Creates the state of a group that has not applied any command.
    #[must_use]
    pub fn new() -> Self {
        Self {
            kept: KeptState::default(),
            sequences_after: 0,
            history: History::from(Revision(0)),
        }
    }

    pub(crate) const fn stored_bytes(&self) -> usize {
        self.kept.keys.stored_bytes() + self.kept.sessions.stored_bytes()
    }

    #[cfg(test)]
    pub(super) fn with_namespaces<const N: usize>(namespaces: [&str; N]) -> Self {
        let mut state = Self::new();
        state.kept.namespaces = namespaces.map(String::from).into();
        state
    }

    /// Applies the next command of the log, and returns the answer if a client sent it.
    ///
    /// [`State::changes_after`] contains the changes for which other clients wait.
    pub fn apply(&mut self, command: Command) -> Option<Answer> {
        self.kept.revision.0 += 1;
        match command {
            Command::Open { ttl_ms } => Some(self.open(ttl_ms)),
            Command::Request {
                session,
                sequence,
                answered,
                request,
            } => Some(
                match self.kept.sessions.admit(session, sequence, answered) {
                    Admission::Answered(answer) => answer,
                    Admission::New => {
                        let answer = self.request(session, request);
                        let kept = answer.clone();
                        self.kept.sessions.answer(session, sequence, kept);
                        answer
                    }
                },
            ),
            Command::Expire { session } => {
                self.end(session);
                None
            }
            Command::GiveUp { session, lock } => {
                if let Some(turns) = self.kept.locks.give_up(session, &lock) {
                    let key = lock.clone();
                    self.note(Change::GaveUp { lock: key, session });
                    self.note_turns(turns.into_iter().map(|turn| (lock.clone(), turn)));
                }
                None
            }
            Command::Skip { count } => {
                let count = count.min(COUNT_MAX);
                self.skip_to(Revision(count), Token(count));
                None
            }
        }
    }

    /// Returns the number of applied commands, plus the skipped revisions.
    #[must_use]
    pub const fn revision(&self) -> Revision {
        self.kept.revision
    }

    /// Returns the strong namespaces.
    #[must_use]
    pub const fn namespaces(&self) -> &BTreeSet<String> {
        &self.kept.namespaces
    }

    /// Returns the value of a key.
    #[must_use]
    pub fn get(&self, key: &Key) -> Option<&Found> {
        self.kept.keys.get(key)
    }

    /// Returns the keys after `after`, in order.
    pub fn keys_after<'a>(
        &'a self,
        after: Bound<&'a Key>,
    ) -> impl Iterator<Item = (&'a Key, &'a Found)> {
        self.kept.keys.after(after)
    }

    /// Returns the holders and the queue of a lock, or `None` if it has neither.
    #[must_use]
    pub fn lock(&self, lock: &Key) -> Option<&Lock> {
        self.kept.locks.get(lock)
    }

    /// Returns all sessions with their time to live, in milliseconds.
    pub fn sessions(&self) -> impl Iterator<Item = (SessionId, u32)> + '_ {
        self.kept.sessions.iter()
    }

    /// Returns the time to live of a session, or `None` if there is no such session.
    #[must_use]
    pub fn session_ttl(&self, session: SessionId) -> Option<Duration> {
        let ttl_ms = self.kept.sessions.ttl_ms(session)?;
        Some(Duration::from_millis(ttl_ms.into()))
    }

    /// Returns the greatest number of an applied request in a session.
    pub(crate) fn session_reached(&self, session: SessionId) -> Option<u64> {
        self.kept.sessions.reached(session)
    }

    /// Returns all waiting sessions with their locks and waiting times.
    pub fn waiters(&self) -> impl Iterator<Item = (&Key, SessionId, Wait)> {
        let locks = self.kept.locks.iter();
        locks.flat_map(|(key, lock)| {
            let waiters = lock.waiters();
            waiters.map(move |waiter| (key, waiter.session, waiter.wait))
        })
    }

    /// Returns the greatest token that was granted or skipped.
    pub(super) const fn last_token(&self) -> Token {
        self.kept.locks.last_token()
    }

    fn holds(&self, session: SessionId, lock: &Key) -> bool {
        let mut holders = self.lock(lock).into_iter().flat_map(Lock::holders);
        holders.any(|(holder, _)| holder == session)
    }

    /// Returns whether a session waits for a lock.
    #[must_use]
    pub fn waits(&self, session: SessionId, lock: &Key) -> bool {
        self.wait_of(session, lock).is_some()
    }

    /// Returns the maximum waiting time of a session for a lock, or `None` if the session is not in
    /// the queue.
    pub(crate) fn wait_of(&self, session: SessionId, lock: &Key) -> Option<Wait> {
        let mut waiters = self.lock(lock).into_iter().flat_map(Lock::waiters);
        let waiter = waiters.find(|waiter| waiter.session == session)?;
        Some(waiter.wait)
    }

    /// Returns the latest changes, in order.
    pub fn changes(&self) -> impl DoubleEndedIterator<Item = &(Revision, Change)> {
        self.history.iter()
    }

    /// Returns the changes after a revision, in order and without gaps.
    ///
    /// Returns `None` if the revision is too old, or older than the snapshot from which this node
    /// started. A watch must then read its keys again, and continue from [`State::revision`].
    #[must_use]
    pub fn changes_after(
        &self,
        revision: Revision,
    ) -> Option<impl Iterator<Item = &(Revision, Change)>> {
        self.history.after(revision)
    }

    /// Encodes the state for a node that cannot continue from its own log.
    ///
    /// # Panics
    /// Never: memory grows as needed.
    #[must_use]
    pub fn snapshot(&self) -> Vec<u8> {
        let buffer = |version| {
            let mut bytes = Vec::with_capacity(self.encoded_bytes());
            bytes.push(version);
            bytes
        };
        let encoded = match self.sequences_after {
            0 => postcard::serialize_with_flavor(&self.kept, buffer(SNAPSHOT_VERSION)),
            after => {
                postcard::serialize_with_flavor(&(&self.kept, after), buffer(RECOVERED_VERSION))
            }
        };
        encoded.expect("encoding into a growing vector cannot fail")
    }

    /// Returns a generous estimate of the length of a snapshot or a backup. A buffer that grows
    /// exists twice while it moves, whereas its unused end takes no memory.
    fn encoded_bytes(&self) -> usize {
        let staged = self.kept.staging.as_ref().map_or(0, |it| it.bytes.len());
        (self.stored_bytes() + staged) / 8 * 9
    }

    /// Moves all counters ahead, for a group that continues from one voter's copy of a lost group.
    ///
    /// The lost group may have issued more numbers than the copy contains. No revision, session,
    /// fencing token or number of a sequence below `margin` is used again. The margin is
    /// [`Roster::counts_from`](super::message::Roster::counts_from) of the new group, and grows
    /// with each recovery.
    pub(crate) fn recover(&mut self, margin: u64) {
        if planted(Bug::RecoveryCountsAgain) {
            return;
        }
        let step = margin.saturating_sub(self.sequences_after);
        let beyond = |count: u64| count.saturating_add(step).clamp(margin, COUNT_MAX);
        let revision = Revision(beyond(self.kept.revision.0));
        let token = Token(beyond(self.last_token().0));
        self.skip_to(revision, token);
        for last in self.kept.sequences.values_mut() {
            *last = last.saturating_add(step).max(margin);
        }
        self.sequences_after = margin.max(self.sequences_after);
        self.kept.staging = None;
    }

    /// Returns the number up to which all counters were skipped by a recovery or a restore.
    pub(crate) const fn floor(&self) -> u64 {
        self.sequences_after
    }

    /// Encodes a backup of the state: see [`Backup`].
    pub fn backup(&self, group: GroupId) -> Vec<u8> {
        Writer::new(group, self.encoded_bytes())
            .put(&self.kept.revision)
            .put(&self.last_token())
            .list(self.kept.namespaces.iter())
            .list(self.kept.sequences.iter())
            .list(self.kept.keys.lasting())
            .finish()
    }

    /// Decodes a snapshot.
    ///
    /// # Errors
    /// [`ReadSnapshot`] if [`State::snapshot`] of this release cannot have written the input.
    pub fn from_snapshot(bytes: &[u8]) -> Result<Self, ReadSnapshot> {
        let (version, body) = match bytes.split_first() {
            Some((&version @ (SNAPSHOT_VERSION | RECOVERED_VERSION), body)) => (version, body),
            other => {
                let found = other.map(|(version, _)| *version);
                return Err(ReadSnapshot::Version { found });
            }
        };
        let (mut kept, rest) = postcard::take_from_bytes::<KeptState>(body)
            .ok()
            .ok_or(ReadSnapshot::Malformed)?;
        let (sequences_after, rest) = match version {
            RECOVERED_VERSION => postcard::take_from_bytes(rest)
                .ok()
                .ok_or(ReadSnapshot::Malformed)?,
            _ => (0, rest),
        };
        kept.keys.rebuild();
        kept.sessions.rebuild();
        let staged = kept.staging.as_ref().is_none_or(|staging| {
            kept.sessions.ttl_ms(staging.session).is_some()
                && staging.bytes.len() <= BACKUP_BYTES_MAX
        });
        let counts = kept.revision.0.max(sequences_after) <= COUNT_MAX;
        let sound = kept.locks.rebuild() && counts && staged;
        if !sound || !rest.is_empty() {
            return Err(ReadSnapshot::Malformed);
        }
        let history = History::from(kept.revision);
        Ok(Self {
            kept,
            sequences_after,
            history,
        })
    }

    fn open(&mut self, ttl_ms: u32) -> Answer {
        if self.kept.sessions.is_full() {
            return Err(Refusal::Full(Full::Sessions));
        }
        let session = SessionId(self.kept.revision.0);
        self.kept.sessions.open(session, ttl_ms);
        Ok(Outcome::Opened { session })
    }

    fn request(&mut self, session: SessionId, request: Request) -> Answer {
        match request {
            Request::Transact(transaction) => {
                self.check_namespaces(&transaction)?;
                if self.kept.sessions.keeps_too_much() {
                    return Err(Refusal::Full(Full::Answers));
                }
                let Self { kept, history, .. } = self;
                let KeptState { keys, locks, .. } = kept;
                let revision = kept.revision;
                keys.transact((session, revision), transaction, locks, |key| {
                    history.push(revision, Change::Key { key });
                })
            }
            Request::Acquire {
                lock,
                mode,
                wait,
                note,
            } => self.acquire(session, &lock, (mode, wait), &note),
            Request::Release { lock } => {
                let key = lock.clone();
                if self.waits(session, &lock) {
                    self.note(Change::GaveUp { lock: key, session });
                } else if self.holds(session, &lock) {
                    self.note(Change::Released { lock: key, session });
                }
                let turns = self.kept.locks.release(session, &lock);
                self.note_turns(turns.into_iter().map(|turn| (lock.clone(), turn)));
                Ok(Outcome::Released)
            }
            Request::Create { namespace } => self.create(namespace),
            Request::Draw { sequence, count } => self.draw(sequence, count),
            Request::Close => {
                self.end(session);
                Ok(Outcome::Closed)
            }
            Request::Stage { offset, bytes } => {
                self.check_blank()?;
                let staging = &mut self.kept.staging;
                let bytes = Staging::add(staging, session, (offset, &bytes))?;
                Ok(Outcome::Staged { bytes })
            }
            Request::Restore => self.restore(session),
            Request::Advance { floor } => Ok(self.advance(floor.min(FLOOR_MAX))),
            Request::Jump { floor } => {
                for mark in self.sequence_marks() {
                    // A full group must jump too.
                    drop(self.put_mark(session, mark));
                }
                Ok(self.advance(floor.min(FLOOR_MAX)))
            }
            Request::Continue { sequence, next } => self.continue_at(session, sequence, next),
        }
    }

    fn acquire(
        &mut self,
        session: SessionId,
        lock: &Key,
        how: (Mode, Wait),
        note: &[u8],
    ) -> Answer {
        check_value(note)?;
        let acquired = self.kept.locks.acquire(session, lock, how, note)?;
        let ahead = match acquired {
            Acquired::Granted(token) => {
                let key = lock.clone();
                self.note_turns([(key, LockTurn::Granted(session, token))]);
                return Ok(Outcome::Granted { token });
            }
            Acquired::Holds(token) => return Ok(Outcome::Granted { token }),
            Acquired::Waits { ahead } => ahead,
        };
        let queued = lock.clone();
        self.note(Change::Queued {
            lock: queued,
            session,
        });
        let mut answer = Ok(Outcome::Waits { ahead });
        let turns = self.kept.locks.break_cycles(session, lock);
        for (key, turn) in &turns {
            match turn {
                LockTurn::Deadlocked(victim, cycle) if *victim == session && key == lock => {
                    let cycle = cycle.clone();
                    answer = Err(Refusal::Deadlock { cycle });
                }
                LockTurn::Granted(granted, token) if *granted == session && key == lock => {
                    answer = Ok(Outcome::Granted { token: *token });
                }
                LockTurn::Deadlocked(..) | LockTurn::Granted(..) => {}
            }
        }
        self.note_turns(turns);
        answer
    }

    fn create(&mut self, namespace: String) -> Answer {
        // Namespaces follow the same rules as the namespaces of keys.
        if Key::new(&namespace, b"*").is_err() {
            let namespace = namespace.chars().take(Key::NAMESPACE_BYTES_MAX).collect();
            return Err(Refusal::NoNamespace { namespace });
        }
        let namespaces = &mut self.kept.namespaces;
        if !namespaces.contains(&namespace) && namespaces.len() >= NAMESPACES_MAX {
            return Err(Refusal::Full(Full::Namespaces));
        }
        let new = namespaces.insert(namespace);
        Ok(Outcome::Created { new })
    }

    /// Refuses keys outside the strong namespaces. Such keys can be written without the group.
    fn check_namespaces(&self, transaction: &Transaction) -> Result<(), Refusal> {
        let known = |key: &&Key| !self.kept.namespaces.contains(key.namespace());
        match transaction.keys().find(known) {
            None => Ok(()),
            Some(key) => Err(Refusal::NoNamespace {
                namespace: key.namespace().to_owned(),
            }),
        }
    }

    /// Refuses a restore unless the group is empty.
    fn check_blank(&self) -> Result<(), Refusal> {
        self.is_blank().then_some(()).ok_or(Refusal::NotBlank)
    }

    /// Returns whether the group contains no data: no namespace, key, sequence or lock.
    pub(super) fn is_blank(&self) -> bool {
        let KeptState {
            keys,
            locks,
            sequences,
            namespaces,
            ..
        } = &self.kept;
        keys.is_empty()
            && locks.iter().next().is_none()
            && sequences.is_empty()
            && namespaces.is_empty()
    }

    fn restore(&mut self, session: SessionId) -> Answer {
        let staging = &mut self.kept.staging;
        let staged = staging.take_if(|staging| staging.session == session);
        self.check_blank()?;
        let bytes = staged.map_or_else(Vec::new, |staging| staging.bytes);
        let backup = Backup::decode(&bytes)?;
        self.kept.keys.restore(backup.keys);
        self.kept.sequences = backup.sequences;
        self.kept.namespaces = backup.namespaces;
        let revision = self.skip_to(Revision(backup.revision.0 + 1), backup.token);
        Ok(Outcome::Restored { revision })
    }

    fn advance(&mut self, floor: u64) -> Outcome {
        // A sequence that was only read must not look used afterwards.
        let unused = self.sequences_after;
        self.kept.sequences.retain(|_, last| *last != unused);
        self.sequences_after = unused.max(floor);
        for last in self.kept.sequences.values_mut() {
            *last = (*last).max(floor + 1);
        }
        let revision = self.skip_to(Revision(floor), Token(floor));
        Outcome::Restored { revision }
    }

    /// Skips all revisions and tokens up to these, so that they are never issued. Watches must read
    /// their keys again.
    fn skip_to(&mut self, revision: Revision, token: Token) -> Revision {
        self.kept.locks.skip_to(token);
        let revision = revision.max(self.kept.revision);
        self.kept.revision = revision;
        self.history = History::from(revision);
        revision
    }

    fn end(&mut self, session: SessionId) {
        if self.kept.sessions.close(session) {
            self.kept
                .staging
                .take_if(|staging| staging.session == session);
            let keys = self.kept.keys.end_session(session);
            self.note_keys(keys);
            let turns = self.kept.locks.release_all(session);
            self.note_turns(turns);
            self.note(Change::Ended { session });
        }
    }

    fn note(&mut self, change: Change) {
        self.history.push(self.kept.revision, change);
    }

    fn note_keys(&mut self, keys: Vec<Key>) {
        for key in keys {
            self.note(Change::Key { key });
        }
    }

    fn note_turns(&mut self, turns: impl IntoIterator<Item = (Key, LockTurn)>) {
        for (lock, turn) in turns {
            self.note(match turn {
                LockTurn::Granted(session, token) => Change::Granted {
                    lock,
                    session,
                    token,
                },
                LockTurn::Deadlocked(session, cycle) => Change::Deadlocked {
                    lock,
                    session,
                    cycle,
                },
            });
        }
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(strong_snapshots, RECOVERED_VERSION, [KeptState]);
