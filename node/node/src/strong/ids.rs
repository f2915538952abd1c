//! Unique ids.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use meshwork_base::wall_clock;
use meshwork_crdt::ReplicaId;
use meshwork_strong::internals::GUEST_WORKERS;
use meshwork_sync::Key;
use tokio::sync::{Mutex, oneshot};

use super::handle::{STRONG_TIMEOUT, StrongFailure, StrongNamespace, unexpected};
use super::lease::Lease;
use super::mint::{Mint, WINDOW, WORKERS, is_ahead, mark_beyond};
use super::records::{change_if, put};
use super::{
    Backup, Branch, Condition, KeyOp, Outcome, Owner, Refusal, Request, Revision, StrongDone,
    StrongError, StrongRequest, Transaction,
};
use crate::mesh::{Mesh, RequestError};

/// The options of a source of ids.
#[derive(Clone, Debug)]
pub struct IdsBuilder {
    mesh: Mesh,
    ttl: Duration,
    clock: WallClock,
}

/// A source of unique 64-bit ids that are ordered by time.
///
/// Each id is greater than all earlier ones from the same source, and no other node of the mesh
/// ever creates the same id.
///
/// # Without a connection
/// The strong group leases a worker number to the source, which then creates ids without a request
/// for each. Only the first id, and the first after a pause of some seconds, waits for the group.
/// Under load, the source sends a request every few seconds, before it needs the answer. While the
/// group is unreachable, it creates ids for up to 6 s, or until the lease is lost.
///
/// # Format
/// From the highest bit, an id consists of
///
/// * a 0,
/// * 41 bits for the milliseconds since 2026-01-01 UTC, which last until September 2095,
/// * 10 bits for the worker number, so that 1,024 sources can exist at a time,
/// * 12 bits that count within the millisecond.
///
/// An id therefore fits an `i64`, but exceeds the integers that JavaScript represents exactly. A
/// source that creates more than 4,096,000 ids a second gets ahead of the clock.
///
/// # Wrong clocks
/// No clock makes an id appear twice. If the clock is set back, ids continue from the last one. The
/// group also stores a time for each worker number, up to which its ids may reach. The next owner
/// of the number begins there, even if its own clock is behind.
///
/// A snapshot with the memory also copies up to 6 s of reserved time. The copy gives it up when its
/// clock jumps or a peer reveals the rollback. Its ids can repeat only until then.
///
/// Worker numbers and these times are keys of the namespace `meshwork.ids`. Applications must not
/// write to it.
///
/// # Examples
/// ```no_run
/// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// let ids = mesh.ids().open().await?;
/// assert!(ids.next().await? < ids.next().await?);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Ids {
    mesh: Mesh,
    lease: Lease,
    worker: u64,
    clock: WallClock,
    /// Locked while the source waits for the group.
    state: Mutex<Minting>,
}

#[derive(Debug)]
struct Minting {
    mint: Mint,
    /// The mark that the group was asked to set, and the channel for its answer.
    asked: Option<(u64, MarkAnswer)>,
    /// Whether a failed request may have set the mark.
    has_failed: bool,
    last_use: SnapshotSigns,
}

/// The values that change when a snapshot of the memory is resumed.
#[derive(Debug)]
struct SnapshotSigns {
    writer: ReplicaId,
    wall_ms: u64,
    /// It is `None` in a simulated mesh.
    at: Option<Instant>,
}

type MarkAnswer = oneshot::Receiver<Result<StrongDone, StrongError>>;

/// A clock that returns the milliseconds since 1970.
#[derive(Clone)]
struct WallClock(Arc<dyn Fn() -> u64 + Send + Sync>);

/// A source could not create an id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IdError {
    /// The lease of the worker number has ended, or may have. Open another source.
    #[error("this node's worker number has expired: open a new source of ids")]
    Lost,
    /// All 1,024 worker numbers are taken. Close sources that are no longer used.
    #[error("all {WORKERS} worker numbers are taken")]
    NoWorker,
    /// The clock is beyond September 2095, the last time that an id can contain.
    #[error("the clock is beyond September 2095, where ids end")]
    Over,
    /// The strong group refused the request or could not be reached. The source remains usable: try
    /// again.
    #[error(transparent)]
    Request(#[from] StrongFailure),
}

/// The default time for which a worker number stays taken after its node is lost.
const TTL: Duration = Duration::from_secs(30);

/// The step of the clock from which it counts as set.
const JUMP: Duration = Duration::from_millis(250);

/// The namespace of worker numbers and their marks.
pub(crate) const NAMESPACE: &str = "meshwork.ids";

impl Mesh {
    /// Returns the options of a source of unique ids.
    ///
    /// [`IdsBuilder::open`] opens it.
    #[must_use]
    pub fn ids(&self) -> IdsBuilder {
        IdsBuilder {
            mesh: self.clone(),
            ttl: TTL,
            clock: WallClock(Arc::new(wall_clock::now_ms)),
        }
    }
}

impl IdsBuilder {
    /// Sets how long the worker number stays taken after this node is lost: 1 s to 24 h, 30 s by
    /// default.
    ///
    /// A lower value frees it sooner after a crash. A higher value keeps it through longer
    /// interruptions of the network. Values outside this range are clamped.
    #[must_use]
    pub const fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Replaces the system clock, for tests and simulated meshes.
    ///
    /// `clock` returns the milliseconds since 1970.
    #[must_use]
    pub fn clock(mut self, clock: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        self.clock = WallClock(Arc::new(clock));
        self
    }

    /// Leases a worker number, which takes a few requests to the strong group.
    ///
    /// Dropping the future releases the number.
    ///
    /// # Errors
    /// [`IdError`], with [`IdError::Request`] if no majority of the voters answers a request within
    /// 5 s.
    ///
    /// # Panics
    /// Never, because the name of the namespace is valid.
    pub async fn open(self) -> Result<Ids, IdError> {
        let namespace = self.mesh.strong(NAMESPACE).expect("the name is a good one");
        namespace.create().await?;
        let lease = self.mesh.lease(self.ttl).await?;
        let numbers = match self.mesh.own_grants().await {
            Some(_) => GUEST_WORKERS,
            None => 0..WORKERS,
        };
        loop {
            let last_use = SnapshotSigns::of(&self.mesh, &self.clock);
            let wall_ms = last_use.wall_ms;
            let workers = Workers::read(&namespace).await?;
            let (worker, left) = workers
                .choose(&numbers, lease.session().0, wall_ms)
                .ok_or(IdError::NoWorker)?;
            let mut mint = Mint::new(worker, left.mark, wall_ms);
            let mark = mint.wish(wall_ms).ok_or(IdError::Over)?;
            let claim = claim(&self.mesh, worker, left, mark);
            let Outcome::Done { branch, .. } = lease.transact(claim).await? else {
                return Err(unexpected().into());
            };
            // Otherwise, another source took the number in the meantime.
            if branch == Branch::Then {
                mint.reserved(mark);
                let state = Mutex::new(Minting {
                    mint,
                    asked: None,
                    has_failed: false,
                    last_use,
                });
                return Ok(Ids {
                    mesh: self.mesh,
                    lease,
                    worker,
                    clock: self.clock,
                    state,
                });
            }
        }
    }
}

impl Ids {
    /// Creates the next id.
    ///
    /// This usually takes no request. Dropping the future loses no id.
    ///
    /// # Errors
    /// [`IdError`]. After [`IdError::Lost`], open another source.
    pub async fn next(&self) -> Result<u64, IdError> {
        let mut state = self.state.lock().await;
        // The clock of a test may jump at each reading.
        let mut checks = 0..4;
        loop {
            if self.lease.is_lost() {
                return Err(IdError::Lost);
            }
            let now = SnapshotSigns::of(&self.mesh, &self.clock);
            let wall_ms = now.wall_ms;
            if checks.next().is_some() {
                state.check(now);
            }
            if let Some((_, answered)) = &mut state.asked
                && let Ok(answer) = answered.try_recv()
            {
                // A failed request is repeated. Its error matters only when no reserved time is
                // left.
                drop(state.take(&self.mesh, answer));
            }
            let Minting { mint, asked, .. } = &mut *state;
            if asked.is_none()
                && let Some(mark) = mint.wish(wall_ms)
            {
                *asked = Some((mark, self.ask(mint, mark).await?));
            }
            if let Some(id) = mint.next(wall_ms) {
                self.mesh.running.last_id.store(id, Ordering::Relaxed);
                return Ok(id);
            }
            let Some((_, answered)) = asked else {
                return Err(IdError::Over);
            };
            let answer = answered.await.map_err(|_gone| RequestError::Stopped)?;
            state.take(&self.mesh, answer)?;
        }
    }

    /// Returns the worker number, which is below 1,024.
    #[must_use]
    pub const fn worker(&self) -> u64 {
        self.worker
    }

    /// Returns whether the worker number is lost, or may be, because the node could not renew its
    /// lease.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.lease.is_lost()
    }

    /// Waits until the worker number is lost, or may be.
    pub async fn lost(&self) {
        self.lease.lost().await;
    }

    /// Releases the worker number, and waits until another source can have it.
    ///
    /// # Errors
    /// [`StrongFailure`] if the group did not confirm this in time. The number is then free when
    /// its `ttl` is over.
    pub async fn close(self) -> Result<(), StrongFailure> {
        self.lease.revoke().await
    }

    /// Asks the group to set the mark.
    ///
    /// The request belongs to the session of the lease. The group therefore refuses it once the
    /// number may have another owner. Its condition gives each span of time to one copy of a source.
    async fn ask(&self, mint: &Mint, mark: u64) -> Result<MarkAnswer, StrongFailure> {
        let (key, value) = (
            key(MARK, self.worker),
            Some(mint.mark().to_string().into_bytes()),
        );
        let transact = Request::Transact(Transaction {
            otherwise: vec![KeyOp::Get { key: key.clone() }],
            conditions: vec![Condition::Value { key, value }],
            then: vec![put_mark(self.worker, mark)],
        });
        let request = StrongRequest::In(self.lease.session(), transact);
        let answered = self.mesh.begin_strong(request, STRONG_TIMEOUT).await;
        answered.ok_or(RequestError::Stopped)
    }
}

impl SnapshotSigns {
    fn of(mesh: &Mesh, clock: &WallClock) -> Self {
        Self {
            writer: mesh.replica(),
            wall_ms: clock.now_ms(),
            at: mesh.running.net.as_ref().map(|_| Instant::now()),
        }
    }
}

impl Minting {
    /// Gives up the reserved time if a snapshot may have been resumed since the last use.
    fn check(&mut self, now: SnapshotSigns) {
        let last = &self.last_use;
        let step = Duration::from_millis(now.wall_ms.saturating_sub(last.wall_ms));
        let passed = now.at.zip(last.at).map_or(step, |(now, last)| now - last);
        // Some hypervisors advance both clocks.
        if now.writer != last.writer || step > WINDOW.min(passed + JUMP) {
            // The original may have the answer to the open request, too.
            let asked = self.asked.take().map(|it| it.0);
            self.has_failed |= asked.is_some();
            self.mint.skip_to(asked.unwrap_or(self.mint.mark()));
        }
        self.last_use = now;
    }

    /// Processes the answer of the group to a new mark.
    fn take(
        &mut self,
        mesh: &Mesh,
        answer: Result<StrongDone, StrongError>,
    ) -> Result<(), IdError> {
        let Some((mark, _)) = self.asked.take() else {
            return Ok(());
        };
        let has_failed = std::mem::replace(&mut self.has_failed, answer.is_err());
        match answer {
            Ok(StrongDone::Done(Outcome::Done {
                branch: Branch::Then,
                ..
            })) => self.mint.reserved(mark),
            Ok(StrongDone::Done(Outcome::Done { found, .. })) => {
                if !has_failed {
                    mesh.running.warn_of_ids();
                }
                let stored = found
                    .iter()
                    .flatten()
                    .find_map(|it| str::from_utf8(&it.value).ok()?.parse().ok());
                self.mint.skip_to(stored.ok_or(IdError::Lost)?);
            }
            Ok(_) => return Err(unexpected().into()),
            Err(StrongError::Refused(Refusal::SessionExpired { .. })) => return Err(IdError::Lost),
            Err(error) => return Err(StrongFailure::from(error).into()),
        }
        Ok(())
    }
}

/// All worker numbers that are or were in use.
#[derive(Debug, Default)]
struct Workers(BTreeMap<u64, WorkerNumber>);

/// The state of a worker number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct WorkerNumber {
    taken: bool,
    mark: u64,
    /// The revision at which the mark was set.
    revision: Revision,
}

impl Workers {
    async fn read(namespace: &StrongNamespace) -> Result<Self, StrongFailure> {
        let mut workers = Self::default();
        let mut after = None;
        loop {
            let (_, keys) = namespace.list("", after.as_ref()).await?;
            let Some((last, _)) = keys.last() else {
                return Ok(workers);
            };
            after = Some(last.clone());
            for (key, found) in keys {
                workers.note(&key, &found.value, found.revision);
            }
        }
    }

    fn note(&mut self, key: &Key, value: &[u8], revision: Revision) {
        let text = |bytes| std::str::from_utf8(bytes).ok();
        let Some((kind, worker)) = text(key.name()).and_then(|name| name.split_once('/')) else {
            return;
        };
        let Ok(worker) = worker.parse() else {
            return;
        };
        let left = self.0.entry(worker).or_default();
        match (kind, text(value).and_then(|mark| mark.parse().ok())) {
            (MARK, Some(mark)) => (left.mark, left.revision) = (mark, revision),
            // An unreadable mark does not tell which times were used, so the number counts as
            // taken.
            (MARK | OWNER, _) => left.taken = true,
            _ => {}
        }
    }

    /// Chooses a free worker number, if possible one whose former owner had no clock ahead of this
    /// one.
    ///
    /// The search starts at `first`, so that different sources usually choose different numbers.
    /// Those of limited members come last.
    fn choose(
        &self,
        numbers: &Range<u64>,
        first: u64,
        wall_ms: u64,
    ) -> Option<(u64, WorkerNumber)> {
        let workers = (0..WORKERS).map(|step| (first ^ step) % WORKERS);
        let left = |worker| self.0.get(&worker).copied().unwrap_or_default();
        let free = workers.map(|worker| (worker, left(worker)));
        let free = free.filter(|(it, left)| numbers.contains(it) && !left.taken);
        free.min_by_key(|(it, left)| (is_ahead(left.mark, wall_ms), GUEST_WORKERS.contains(it)))
    }
}

/// Returns the transaction that takes a worker number if its state is unchanged.
fn claim(mesh: &Mesh, worker: u64, left: WorkerNumber, mark: u64) -> Transaction {
    let owner = key(OWNER, worker);
    let stored = (left.revision != Revision(0)).then(|| left.mark.to_string().into_bytes());
    let expected = [(owner.clone(), None), (key(MARK, worker), stored)];
    let conditions = expected
        .map(|(key, value)| Condition::Value { key, value })
        .into();
    let node = mesh.id().to_string().into_bytes();
    let then = vec![put(&owner, node, Owner::Session), put_mark(worker, mark)];
    change_if(conditions, then)
}

/// Returns marks for all worker numbers that lie beyond every id that may have been created after a
/// backup.
pub(crate) fn marks_beyond(backup: &Backup, wall_ms: u64) -> Vec<(Key, Vec<u8>)> {
    let mut workers = Workers::default();
    for (key, found) in &backup.keys {
        if key.namespace() == NAMESPACE {
            workers.note(key, &found.value, found.revision);
        }
    }
    let mark = |worker| {
        let left = workers.0.get(&worker).map_or(0, |worker| worker.mark);
        let mark = mark_beyond(left, wall_ms).to_string();
        (key(MARK, worker), mark.into_bytes())
    };
    (0..WORKERS).map(mark).collect()
}

fn put_mark(worker: u64, mark: u64) -> KeyOp {
    let value = mark.to_string().into_bytes();
    super::records::put(&key(MARK, worker), value, Owner::Nobody)
}

fn key(kind: &str, worker: u64) -> Key {
    let name = format!("{kind}/{worker}");
    Key::new(NAMESPACE, name.as_bytes()).expect("the name is short")
}

/// The kind of key that names the node with a worker number.
const OWNER: &str = "owner";

/// The kind of key with the mark: the time up to which the number may have been used.
const MARK: &str = "mark";

impl WallClock {
    fn now_ms(&self) -> u64 {
        (self.0)()
    }
}

impl fmt::Debug for WallClock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WallClock")
    }
}
