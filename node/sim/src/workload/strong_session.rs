//! The requests of one client for strong keys, sequences and locks.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures::future::{Either, select};
use meshwork_node::Mesh;
use meshwork_node::strong::{Condition, LockGuard, Token};
use meshwork_sync::Key;

use super::dice::Dice;
use super::linear::{Op, Saw};
use super::strong_ask::{self, UnderLock};
use super::{Failure, Host, Mix, StrongOracle, StrongWrong};

/// The requests of many clients to the strong group of one mesh. It is cheap to clone, and all
/// clones are the same workload.
///
/// The clients read, write, delete, swap, and compare and set a few keys. They draw numbers, and
/// compete for locks, under which they write the protected keys. After many requests for a key,
/// they continue with a new one, so that each history stays short enough to be checked. The pauses
/// and timeouts are those of the [`Mix`].
#[derive(Clone, Debug)]
pub struct StrongWorkload {
    seed: u64,
    mix: Rc<Mix>,
    oracle: Rc<StrongOracle>,
    stopped: Rc<Cell<bool>>,
    created: Rc<Cell<bool>>,
}

/// One client of a [`StrongWorkload`]. Its requests follow from the seed and from the answers that
/// it receives.
#[derive(Debug)]
pub struct StrongSession {
    workload: StrongWorkload,
    dice: Dice,
}

/// The subject of a request.
#[derive(Clone, Copy, Debug)]
enum StrongTopic {
    Key,
    Protected,
    Sequence,
    Lock,
}

impl StrongWorkload {
    /// Creates a workload that reports to `oracle`.
    #[must_use]
    pub fn new(seed: u64, mix: Mix, oracle: Rc<StrongOracle>) -> Self {
        Self {
            seed,
            mix: Rc::new(mix),
            oracle,
            stopped: Rc::default(),
            created: Rc::default(),
        }
    }

    /// Creates a client. Each client needs its own number `client`.
    #[must_use]
    pub fn session(&self, client: u32) -> StrongSession {
        StrongSession {
            workload: self.clone(),
            // Another workload has clients with the same numbers, which must not make the same
            // choices.
            dice: Dice::new(self.seed ^ SEED, client),
        }
    }

    /// Makes every session end after its current requests. This takes up to about half a minute if
    /// its node works normally.
    pub fn stop(&self) {
        self.stopped.set(true);
    }

    /// The key that clients currently use under this name.
    fn key(&self, name: &str) -> Option<Key> {
        let keys = (0..).map_while(|round| key(&format!("{name}-{round}")));
        let mut keys = keys.skip_while(|key| self.oracle.asked(key) >= ON_KEY_MAX);
        keys.next()
    }
}

impl StrongSession {
    /// Makes requests until the workload is stopped. If the future is dropped, the request in
    /// progress stays without an answer.
    pub async fn run<H: Host>(&mut self, host: &H) {
        loop {
            let pause = self.dice.time(&self.workload.mix.think);
            host.sleep(pause).await;
            for _ in 0..=self.dice.index(IN_A_ROW) {
                if self.workload.stopped.get() {
                    return;
                }
                let Some(mesh) = host.mesh() else { break };
                self.act(host, &mesh).await;
            }
        }
    }

    async fn act<H: Host>(&mut self, host: &H, mesh: &Mesh) {
        let timeout = self.timeout();
        if !self.workload.created.get() {
            let created = strong_ask::create(mesh, NAMESPACE, timeout).await;
            return self.workload.created.set(created);
        }
        let topics = [
            (StrongTopic::Key, 12),
            (StrongTopic::Protected, 1),
            (StrongTopic::Sequence, 2),
            (StrongTopic::Lock, 1),
        ];
        let number = self.dice.index(OF_EACH);
        match self.dice.weigh(topics).unwrap_or(StrongTopic::Key) {
            StrongTopic::Key => {
                if let Some(key) = self.workload.key(&format!("register-{number}")) {
                    let op = self.op(&key);
                    self.ask(host, mesh, &key, op).await;
                }
            }
            StrongTopic::Protected => {
                if let Some(key) = self.workload.key(&protected(number)) {
                    self.ask(host, mesh, &key, Op::Read).await;
                }
            }
            StrongTopic::Sequence => self.draw(host, mesh, number).await,
            StrongTopic::Lock => self.lock(host, mesh, number).await,
        }
    }

    fn timeout(&mut self) -> Duration {
        self.dice.time(&self.workload.mix.timeout)
    }

    fn op(&mut self, key: &Key) -> Op {
        let oracle = &self.workload.oracle;
        match self.dice.number(0..=19) {
            0..=7 => Op::Read,
            8 => Op::Delete,
            9..=10 => Op::Write(oracle.new_value(None)),
            11..=13 => Op::Swap(oracle.new_value(None)),
            _ => Op::Cas {
                expect: oracle.seen(key),
                new: oracle.new_value(None),
            },
        }
    }

    async fn ask<H: Host>(&mut self, host: &H, mesh: &Mesh, key: &Key, op: Op) {
        let oracle = Rc::clone(&self.workload.oracle);
        let timeout = self.timeout();
        // The oracle has recorded the outcome.
        drop(ask(&oracle, host, mesh, (key, op), timeout).await);
    }

    async fn draw<H: Host>(&mut self, host: &H, mesh: &Mesh, number: usize) {
        let Some(sequence) = key(&format!("sequence-{number}")) else {
            return;
        };
        let count = 1 + u32::try_from(self.dice.index(3)).unwrap_or(0);
        let timeout = self.timeout();
        let oracle = Rc::clone(&self.workload.oracle);
        // The oracle has recorded the outcome.
        drop(draw(&oracle, host, mesh, &sequence, count, timeout).await);
    }

    /// Acquires a lock, writes the protected key a few times, and then releases the lock or forgets
    /// it.
    async fn lock<H: Host>(&mut self, host: &H, mesh: &Mesh, number: usize) {
        let Some(lock) = key(&format!("lock-{number}")) else {
            return;
        };
        let oracle = Rc::clone(&self.workload.oracle);
        let invoked = oracle.begin_grant(host.now());
        let Some(guard) = self.acquire(host, mesh, &lock).await else {
            return;
        };
        oracle.granted(&lock, (invoked, host.now()), guard.fencing_token());
        let token = guard.fencing_token();
        for _ in 0..=self.dice.index(WRITES_MAX) {
            if self.workload.stopped.get() {
                return;
            }
            let pause = self.dice.time(&(Duration::ZERO..=HOLD_MAX));
            host.sleep(pause).await;
            let became = self.write_protected(host, &lock, number, token).await;
            let recovered = oracle.recovered_since(invoked);
            if became == Some(UnderLock::NotHeld) && !guard.is_lost() && !recovered {
                let lock = lock.clone();
                oracle.report(StrongWrong::LostUnawares { lock, token });
            }
        }
        if self.dice.falls(1, 3) || guard.release().await.is_err() {
            return;
        }
        // A write after the release of the lock must be refused.
        if self.dice.falls(1, 2) {
            let became = self.write_protected(host, &lock, number, token).await;
            let recovered = oracle.recovered_since(invoked);
            if matches!(became, Some(UnderLock::Wrote(_))) && !recovered {
                oracle.report(StrongWrong::NotFenced { lock, token });
            }
        }
    }

    async fn acquire<H: Host>(&mut self, host: &H, mesh: &Mesh, lock: &Key) -> Option<LockGuard> {
        let ttl = self.dice.time(&(TTL_MIN..=TTL_MAX));
        let (patience, waits) = (self.timeout(), self.dice.falls(2, 3));
        let builder = mesh.lock(lock).ttl(ttl);
        let acquire = async {
            if waits {
                builder.acquire_within(patience).await.ok()
            } else {
                builder.try_acquire().await.ok().flatten()
            }
        };
        match select(pin!(acquire), pin!(host.sleep(patience))).await {
            Either::Left((guard, _)) => guard,
            Either::Right(_) => None,
        }
    }

    /// Writes the key that a lock protects, through the process that runs on the host by then.
    /// Returns `None` if the outcome is unknown.
    async fn write_protected<H: Host>(
        &mut self,
        host: &H,
        lock: &Key,
        number: usize,
        token: Token,
    ) -> Option<UnderLock> {
        let (mesh, timeout) = (host.mesh()?, self.timeout());
        let key = self.workload.key(&protected(number))?;
        let oracle = Rc::clone(&self.workload.oracle);
        let value = oracle.new_value(Some(token));
        let id = oracle.begin(&key, host.now(), Op::Swap(value));
        let lock = lock.clone();
        let held = Condition::Held { lock, token };
        let answer = strong_ask::swap_under(&mesh, held, &key, value, timeout).await;
        let became = answer.clone().ok();
        let answer = answer.and_then(UnderLock::wrote);
        oracle.end(id, host.now(), answer);
        became
    }
}

/// Makes an operation on a key, and reports the outcome to the oracle.
pub(crate) async fn ask<H: Host>(
    oracle: &StrongOracle,
    host: &H,
    mesh: &Mesh,
    (key, op): (&Key, Op),
    timeout: Duration,
) -> Result<Saw, Failure> {
    let id = oracle.begin(key, host.now(), op);
    let answer = strong_ask::ask(mesh, key, op, timeout).await;
    oracle.end(id, host.now(), answer.clone());
    answer
}

/// Draws numbers, and reports the outcome to the oracle.
pub(super) async fn draw<H: Host>(
    oracle: &StrongOracle,
    host: &H,
    mesh: &Mesh,
    sequence: &Key,
    count: u32,
    timeout: Duration,
) -> Result<(), Failure> {
    let id = oracle.begin_draw(sequence, host.now(), count);
    let answer = strong_ask::draw(mesh, sequence, count, timeout).await;
    oracle.end_draw(id, host.now(), answer.clone());
    answer.map(drop)
}

fn key(name: &str) -> Option<Key> {
    Key::new(NAMESPACE, name.as_bytes()).ok()
}

/// The name of the key that a lock protects.
fn protected(lock: usize) -> String {
    format!("protected-{lock}")
}

const NAMESPACE: &str = "strong";

/// The number of keys, sequences and locks that are in use at the same time. A small number makes
/// clients collide.
const OF_EACH: usize = 2;

/// The most operations on one key. This leaves room for the reads at the end.
const ON_KEY_MAX: usize = 180;

/// The most requests of a client without a pause.
const IN_A_ROW: usize = 2;

/// The most writes under one grant of a lock.
const WRITES_MAX: usize = 3;

/// The longest pause before such a write. Sometimes the lock is lost meanwhile.
const HOLD_MAX: Duration = Duration::from_millis(1_500);

/// The limits of the time for which a lock outlives the node of its holder.
const TTL_MIN: Duration = Duration::from_secs(1);
const TTL_MAX: Duration = Duration::from_secs(3);

/// Separates the choices of these clients from those of a [`Session`](super::Session) with the same
/// seed.
const SEED: u64 = 0x73_74_72_6f_6e_67;
