//! Clients that make one request after the other, and the latency of the answers.

use std::iter;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde::Serialize;
use tokio::task::JoinSet;

use crate::cli::exit::Failure;
use crate::demo::commits::percentile;
use crate::demo::stage::Stage;
use meshwork::internals::platform::cpu_seconds;

/// Keys that are stored by three nodes, as seen by clients.
#[async_trait]
pub(super) trait Keys: Send + Sync {
    /// Writes [`VALUE`]. By default, the answer comes once a majority of the nodes has it on disk.
    async fn put(&self, client: usize, name: &str) -> Result<(), BenchFailed>;

    /// Writes the first [`VALUE`] of a key, such that every later read finds it.
    async fn create(&self, client: usize, name: &str) -> Result<(), BenchFailed> {
        self.put(client, name).await
    }

    /// Writes a key if it does not exist, and checks that this has succeeded.
    async fn claim(&self, _client: usize, _name: &str) -> Result<(), BenchFailed> {
        Err(BenchFailed(
            "claims are not measured for this product".into(),
        ))
    }

    /// Reads a key, and checks that it has [`VALUE`]. By default, the read sees every write that was
    /// answered before.
    async fn get(&self, client: usize, name: &str) -> Result<(), BenchFailed>;
}

/// Three processes that store keys together.
#[async_trait(?Send)]
pub(super) trait Group {
    /// The product, and the API of its clients.
    fn way(&self) -> Way;

    /// The running processes.
    fn processes(&self) -> Vec<u32>;

    /// Starts a process that does not run.
    fn start_one(&mut self, number: usize, stage: &Stage) -> Result<(), Failure>;

    /// Waits until all three processes serve.
    fn wait(&self, stage: &Stage) -> Result<(), Failure>;

    /// The number of the leader, if there is one, and all three processes run and agree.
    fn leader(&self) -> Option<usize>;

    /// Kills a process, as a power failure would.
    fn kill(&mut self, number: usize) -> Result<(), Failure>;

    /// Connects clients to the group. If it has a leader, client 0 uses the leader, and client 1
    /// another node.
    async fn keys(&self) -> Result<Arc<dyn Keys>, BenchFailed>;
}

/// A measured system, and clients for it.
#[derive(Clone)]
pub(super) struct Entrant {
    pub(super) way: Way,
    pub(super) keys: Arc<dyn Keys>,
    /// The processes that do the work.
    pub(super) processes: Vec<u32>,
}

/// A measured product, and the API that the clients use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Way {
    /// Meshwork in processes of its own, through the HTTP API.
    Door,
    /// Meshwork in this process, through its Rust API.
    Handle,
    /// etcd in processes of its own, through gRPC.
    Etcd,
    /// Redis in processes of its own.
    Redis,
    /// NATS in processes of its own.
    Nats,
}

/// The value that all clients write. It has no pattern that a store could compress.
pub(super) const VALUE: &str = "\
    NqVwYS81VP7Hb1DX8pPd5khxE3pyIgKpaUnArl63XykWZeiNNC\
    iia3anXn9k3ksu9mI4ROnl89Sm995ytbxAk7jqevt0MLaMRTve";

/// A request did not get the expected answer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub(super) struct BenchFailed(pub(super) String);

impl BenchFailed {
    pub(super) fn new(error: impl std::fmt::Display) -> Self {
        Self(error.to_string())
    }
}

/// Fails unless a key has the value that the clients write.
pub(super) fn expect(name: &str, found: &[u8]) -> Result<(), BenchFailed> {
    match found == VALUE.as_bytes() {
        true => Ok(()),
        false => Err(BenchFailed(format!(
            "{name} has another value than was written: {}",
            String::from_utf8_lossy(found)
        ))),
    }
}

/// The kind of request that clients make.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum What {
    Puts,
    Reads,
}

/// The load of a round.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    pub(super) clients: usize,
    /// The number of keys in the store. It is not less than the number of clients.
    pub(super) keys: usize,
    pub(super) lasts: Duration,
    /// Each round draws other keys, which earlier rounds have not brought into the caches.
    pub(super) round: u64,
}

impl Load {
    /// The names of a client's keys in random order, without an end. Each key belongs to one
    /// client, so that no two writes conflict.
    fn names(self, client: usize) -> impl Iterator<Item = String> {
        let mut random = ChaCha8Rng::seed_from_u64(self.round << 32 | client as u64);
        let own = (self.keys / self.clients).max(1);
        iter::repeat_with(move || key_name(client + self.clients * random.random_range(0..own)))
    }
}

/// The name of a key.
pub(super) fn key_name(number: usize) -> String {
    format!("key-{number:09}")
}

/// The number of answered requests per second, and their latency.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Round {
    pub(super) per_second: f64,
    pub(super) p50_ms: f64,
    pub(super) p99_ms: f64,
    /// The processor time of one request, on all processors together, in the processes that do the
    /// work.
    pub(super) cpu_us: f64,
}

/// Makes requests with all clients until the time is over.
pub(super) async fn round(entrant: &Entrant, what: What, load: Load) -> Result<Round, BenchFailed> {
    let mut tasks = JoinSet::new();
    let cpu = cpu_seconds(&entrant.processes);
    let begun = Instant::now();
    for client in 0..load.clients {
        let keys = Arc::clone(&entrant.keys);
        tasks.spawn(async move {
            let mut took = Vec::new();
            for name in load.names(client) {
                let asked = Instant::now();
                if asked.duration_since(begun) >= load.lasts {
                    break;
                }
                match what {
                    What::Puts => keys.put(client, &name).await?,
                    What::Reads => keys.get(client, &name).await?,
                }
                took.push(asked.elapsed());
            }
            Ok(took)
        });
    }
    let mut took = Vec::new();
    while let Some(client) = tasks.join_next().await {
        took.extend(client.map_err(BenchFailed::new)??);
    }
    let lasted = begun.elapsed();
    took.sort_unstable();
    let ms = |percent| percentile(&took, percent).as_secs_f64() * 1e3;
    Ok(Round {
        per_second: as_f64(took.len()) / lasted.as_secs_f64(),
        p50_ms: ms(50),
        p99_ms: ms(99),
        cpu_us: (cpu_seconds(&entrant.processes) - cpu) * 1e6 / as_f64(took.len().max(1)),
    })
}

/// Writes each of these keys once, so that there are values to read.
pub(super) async fn fill(keys: &Arc<dyn Keys>, new: Range<usize>) -> Result<(), BenchFailed> {
    let mut tasks = JoinSet::new();
    let next = Arc::new(AtomicUsize::new(new.start));
    for client in 0..FILLING.min(new.len()) {
        let (keys, next) = (Arc::clone(keys), Arc::clone(&next));
        tasks.spawn(async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= new.end {
                    return Ok(());
                }
                keys.create(client, &key_name(number)).await?;
            }
        });
    }
    while let Some(client) = tasks.join_next().await {
        client.map_err(BenchFailed::new)??;
    }
    Ok(())
}

/// The number of clients that write the first values.
const FILLING: usize = 256;

/// The median of all rounds, for each measure separately.
pub(super) fn median(rounds: &[Round]) -> Round {
    let middle = |of: fn(&Round) -> f64| middle(rounds.iter().map(of));
    Round {
        per_second: middle(|round| round.per_second),
        p50_ms: middle(|round| round.p50_ms),
        p99_ms: middle(|round| round.p99_ms),
        cpu_us: middle(|round| round.cpu_us),
    }
}

/// The median of some numbers; 0 if there are none.
pub(super) fn middle(numbers: impl Iterator<Item = f64>) -> f64 {
    let mut numbers: Vec<f64> = numbers.collect();
    numbers.sort_unstable_by(f64::total_cmp);
    numbers.get(numbers.len() / 2).copied().unwrap_or_default()
}

pub(super) fn as_f64(count: usize) -> f64 {
    u32::try_from(count).map_or(f64::MAX, f64::from)
}

/// Repeats a request to nodes that have just started, until it succeeds. If that takes too long,
/// the last failure is returned.
pub(super) async fn until(
    mut request: impl AsyncFnMut() -> Result<(), BenchFailed>,
) -> Result<(), BenchFailed> {
    let end = Instant::now() + STARTED_WITHIN;
    loop {
        // A server that is not ready may leave the first requests without an answer.
        let answered = tokio::time::timeout(ANSWERED_WITHIN, request()).await;
        let done = answered.unwrap_or_else(|_| Err(BenchFailed("a server does not answer".into())));
        if done.is_ok() || Instant::now() > end {
            return done;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

const STARTED_WITHIN: Duration = Duration::from_secs(30);
const ANSWERED_WITHIN: Duration = Duration::from_secs(2);

/// The time from the death of a leader to the first successful write. Every few milliseconds, one
/// more request is sent.
pub(super) async fn first_put(
    keys: &Arc<dyn Keys>,
    client: usize,
    since: Instant,
) -> Result<Duration, BenchFailed> {
    let (done, mut first) = tokio::sync::mpsc::channel(1);
    let mut tasks = JoinSet::new();
    let patience = tokio::time::sleep(PATIENCE);
    tokio::pin!(patience);
    loop {
        let (keys, done) = (Arc::clone(keys), done.clone());
        tasks.spawn(async move {
            if keys.put(client, "again").await.is_ok() {
                // Only the first success counts.
                done.try_send(since.elapsed()).unwrap_or(());
            }
        });
        tokio::select! {
            Some(took) = first.recv() => return Ok(took),
            () = tokio::time::sleep(TRY_EVERY) => {}
            () = &mut patience => {
                return Err(BenchFailed(format!("no write succeeded for {} s", PATIENCE.as_secs())));
            }
        }
    }
}

const TRY_EVERY: Duration = Duration::from_millis(5);
const PATIENCE: Duration = Duration::from_secs(60);
