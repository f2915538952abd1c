//! Measures a namespace with many keys: how long it takes to list, mirror and delete them.
//!
//! Run it with `cargo bench -p meshwork --bench keys`. Optional arguments after `--` are the number
//! of keys to list and delete, the number of keys to mirror, and the seconds after which a node
//! hands over an unused copy of a key that is not placed on it. All nodes run in this process, on
//! loopback and one disk. With `--features jemalloc`, the program uses the same memory allocator as
//! the packaged one. With `--quotas`, it only compares the rates of puts with and without a quota.
//! `--schemas` does the same for a schema of 20 fields.
#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::cast_precision_loss,
    reason = "a program that prints a table, and stops where it cannot go on"
)]

mod nodes;

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use meshwork::internals::protocol::NodeConfig;
use meshwork::setup::SetupOptions;
use meshwork::{Level, Mesh, Namespace, Options, Prefix, Settings, WatchEvent};
use meshwork_node::internals::mesh::set_user;
use meshwork_node::internals::quotas::{await_usage, set_quota};
use meshwork_sync::internals::QuotaRule;
use serde_json::{Map, Value, json};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

#[cfg(all(feature = "jemalloc", target_os = "linux", target_arch = "x86_64"))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

const NODES: usize = 5;
/// The number of concurrent requests on each node.
const CLIENTS: u64 = 64;
/// The number of keys that change while the device is offline.
const MISSED: u64 = 100;
const CHANGES: u64 = 1_000;
const PATIENCE: Duration = Duration::from_secs(3_600);
/// The number of the next new key in a comparison.
static NEXT: AtomicU64 = AtomicU64::new(0);
const LULL: Duration = Duration::from_secs(240);

fn main() {
    nodes::run(async |numbers| {
        let listed = numbers.first().copied().unwrap_or(1_000_000);
        let kept = numbers.get(1).copied().unwrap_or(100_000);
        let mut config = NodeConfig::default();
        if let Some(seconds) = numbers.get(2) {
            config.replication.stray_idle = Duration::from_secs(*seconds);
        }
        let folders: Vec<TempDir> = (0..NODES).map(|_| tempfile::tempdir().unwrap()).collect();
        let nodes = nodes::start(&folders, &SetupOptions::default(), &config).await;
        println!("{NODES} nodes on loopback, three copies");
        if std::env::args().any(|it| it == "--quotas") {
            return quotas(&nodes, numbers.first().copied().unwrap_or(10_000)).await;
        }
        if std::env::args().any(|it| it == "--schemas") {
            return schemas(&nodes, numbers.first().copied().unwrap_or(10_000)).await;
        }
        keep(&nodes, kept).await;
        let (before, held) = (Taken::by(&folders), objects(&nodes).await);
        fill(&nodes, "listed", listed).await;
        list(&nodes[0], listed).await;
        let filled = Taken::by(&folders);
        delete(&nodes, listed, held).await;
        let deleted = Taken::by(&folders);
        // The stores compact their files while there are few writes.
        sleep(LULL).await;
        for (when, taken) in [
            ("before these keys", before),
            ("with them", filled),
            ("after they were deleted", deleted),
            ("some minutes later", Taken::by(&folders)),
        ] {
            let Taken { disk, memory } = taken;
            println!("  {when}: {disk:.0} MB of disk, {memory:.0} MB of memory");
        }
        for node in nodes {
            node.stop().await;
        }
    });
}

/// The disk space and the memory of all nodes together, in MB.
struct Taken {
    disk: f64,
    memory: f64,
}

impl Taken {
    fn by(folders: &[TempDir]) -> Self {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let resident = status.lines().find(|line| line.starts_with("VmRSS"));
        let kilobytes = resident.and_then(|line| line.split_whitespace().nth(1));
        let bytes: u64 = folders.iter().map(|folder| size(folder.path())).sum();
        Self {
            disk: bytes as f64 / 1e6,
            memory: kilobytes.unwrap().parse::<f64>().unwrap() * 1.024 / 1e3,
        }
    }
}

fn size(at: &Path) -> u64 {
    let Ok(entries) = std::fs::read_dir(at) else {
        // The length of a journal is greater than its space on the disk.
        return std::fs::metadata(at).map_or(0, |found| found.blocks() * 512);
    };
    entries.map(|entry| size(&entry.unwrap().path())).sum()
}

fn name(number: u64) -> String {
    format!("{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// Sends a request for each of `keys` keys, on all nodes concurrently. Returns when all changes
/// have reached their replicas.
async fn each<F>(nodes: &[Mesh], namespace: &str, keys: u64, request: fn(Namespace, String) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let next = Arc::new(AtomicU64::new(0));
    let mut tasks = JoinSet::new();
    for node in nodes {
        for _ in 0..CLIENTS {
            let (next, keys_of) = (Arc::clone(&next), node.without_session());
            let keys_of = keys_of.namespace(namespace).unwrap();
            tasks.spawn(async move {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= keys {
                        return;
                    }
                    request(keys_of.clone(), name(number)).await;
                }
            });
        }
    }
    tasks.join_all().await;
    for node in nodes {
        node.synced(PATIENCE).await.unwrap();
    }
}

async fn fill(nodes: &[Mesh], namespace: &str, keys: u64) {
    let began = Instant::now();
    let put = |keys: Namespace, name: String| async move {
        keys.register(&name).put("a short value").await.unwrap();
    };
    each(nodes, namespace, keys, put).await;
    let took = began.elapsed().as_secs_f64();
    println!("{keys} keys written in {took:.0} s");
}

/// Writes new keys of 256 owners in pairs of rounds: as the operator without a quota, and as a
/// signed-in user with the default quota.
async fn quotas(nodes: &[Mesh], keys: u64) {
    let mut rule = QuotaRule::parse("quota/@{sub}/").unwrap();
    rule.is_granted = true;
    let mut users = nodes.to_vec();
    for node in &mut users {
        set_quota(node, rule.clone()).await.unwrap();
        assert!(await_usage(node).await);
        set_user(node, Some("user ann".into()));
    }
    let put = |keys: Namespace, _: String| async move {
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let name = format!("@{}/project/{}", number % 256, name(number));
        keys.register(&name).put("a short value").await.unwrap();
    };
    compare([nodes, &users], "quota", keys, put).await;
}

/// Writes new records of ten numbers and ten texts, without and with a schema for all fields.
async fn schemas(nodes: &[Mesh], keys: u64) {
    fn fields(values: [Value; 2]) -> Map<String, Value> {
        (0..20)
            .map(|it| (format!("field{it}"), values[it % 2].clone()))
            .collect()
    }
    static RECORD: LazyLock<String> =
        LazyLock::new(|| json!(fields([json!(12.5), json!("a short value")])).to_string());
    let rules = fields([
        json!({"type": "number", "minimum": 0}),
        json!({"type": "string", "maxLength": 200}),
    ]);
    let names = Vec::from_iter(rules.keys());
    let schema = json!({"properties": rules, "required": names, "additionalProperties": false});
    for node in nodes {
        node.set_schema("schema/*/", &schema.to_string())
            .await
            .unwrap();
    }
    let put = |keys: Namespace, _: String| async move {
        let name = format!("ann/{}", name(NEXT.fetch_add(1, Ordering::Relaxed)));
        keys.register(&name).put(RECORD.as_str()).await.unwrap();
    };
    compare([nodes, nodes], "schema", keys, put).await;
}

/// Measures pairs of rounds without and with a setting. The order alternates, because the stores grow.
async fn compare<F>(
    [nodes, users]: [&[Mesh]; 2],
    setting: &str,
    keys: u64,
    put: fn(Namespace, String) -> F,
) where
    F: Future<Output = ()> + Send + 'static,
{
    const PAIRS: usize = 41;
    let (mut costs, mut total) = (Vec::new(), [0.0; 2]);
    for pair in 0..PAIRS {
        let mut took = [0.0; 2];
        for side in [pair % 2, 1 - pair % 2] {
            let began = Instant::now();
            each([nodes, users][side], ["plain", setting][side], keys, put).await;
            took[side] = began.elapsed().as_secs_f64();
            total[side] += took[side];
        }
        costs.push(100.0 * (1.0 - took[0] / took[1]));
    }
    costs.sort_by(f64::total_cmp);
    let [plain, limited] = total.map(|it| keys as f64 * PAIRS as f64 / it);
    let [low, median, high] = [1, 2, 3].map(|it| costs[PAIRS * it / 4]);
    println!("puts a second: {plain:.0} without a {setting}, {limited:.0} with a {setting}");
    println!(
        "cost in {PAIRS} pairs of rounds: median {median:.1} %, quartiles {low:.1} and {high:.1} %"
    );
    for node in nodes {
        node.stop().await;
    }
}

async fn list(node: &Mesh, keys: u64) {
    let began = Instant::now();
    let mut names = node.namespace("listed").unwrap().names("");
    assert!(names.next().await.unwrap().is_some());
    let first = began.elapsed();
    let mut count = 1;
    while names.next().await.unwrap().is_some() {
        count += 1;
    }
    assert_eq!(count, keys);
    let whole = began.elapsed().as_secs_f64();
    println!("  listed: the first page after {first:.1?}, all after {whole:.1} s");
}

/// Returns the number of objects on all nodes together.
async fn objects(nodes: &[Mesh]) -> usize {
    let mut objects = 0;
    for node in nodes {
        objects += node.status().await.unwrap().objects;
    }
    objects
}

async fn delete(nodes: &[Mesh], keys: u64, held: usize) {
    let began = Instant::now();
    // A disk that is too slow refuses some requests, which are then repeated.
    let delete = |keys: Namespace, name: String| async move {
        while keys.register(&name).delete().await.is_err() {}
    };
    each(nodes, "listed", keys, delete).await;
    println!("  deleted in {:.0} s", began.elapsed().as_secs_f64());
    // Tombstones are collected only after the nodes that are not replicas have handed over their
    // copies of the deleted keys. This happens ten minutes after the last use of a copy, unless an
    // argument sets another time.
    let began = Instant::now();
    while objects(nodes).await > held {
        assert!(began.elapsed() < PATIENCE, "what was deleted stays");
        sleep(Duration::from_millis(500)).await;
    }
    let forgotten = began.elapsed().as_secs_f64();
    println!("  forgotten after {forgotten:.0} s");
}

/// Measures a device without partitions that mirrors a namespace, goes offline and returns.
async fn keep(nodes: &[Mesh], keys: u64) {
    fill(nodes, "kept", keys).await;
    let folder = tempfile::tempdir().unwrap();
    nodes::join(&nodes[0], &folder, &SetupOptions::default()).await;
    let settings = Settings {
        weight: 0,
        ..Settings::read(folder.path()).unwrap()
    };
    settings.write(folder.path()).unwrap();
    let start = || Mesh::builder(folder.path()).start();
    let began = Instant::now();
    let device = start().await.unwrap();
    device.keep("kept").await.unwrap();
    has_all(&device).await;
    let (took, bytes) = (began.elapsed(), device.net_stats().bytes_in);
    println!("  kept on a new device: {took:.1?}, {} KB", bytes / 1_000);
    follow(&nodes[0], &device).await;
    device.stop().await;
    let changed = nodes[1].namespace("kept").unwrap();
    for number in 0..MISSED {
        let register = changed.register(&name(number));
        register.put("another value").await.unwrap();
    }
    nodes[1].synced(PATIENCE).await.unwrap();
    let began = Instant::now();
    let device = start().await.unwrap();
    let here = device.namespace("kept").unwrap();
    let here = here.with(Options::level(Level::Local));
    for number in 0..MISSED {
        let register = here.register(&name(number));
        while register.get().await.unwrap().as_deref() != Some("another value") {
            assert!(began.elapsed() < PATIENCE, "a change is missed");
            sleep(Duration::from_millis(10)).await;
        }
    }
    let (took, bytes) = (began.elapsed(), device.net_stats().bytes_in);
    println!(
        "  back after {MISSED} changes: {took:.1?}, {} KB",
        bytes / 1_000
    );
    device.leave(Duration::from_secs(10)).await;
}

async fn has_all(device: &Mesh) {
    let began = Instant::now();
    loop {
        let kept = device.kept().await.unwrap();
        if kept.iter().any(|it| it.name == "kept" && it.missing == 0) {
            return;
        }
        assert!(began.elapsed() < PATIENCE, "not all of it comes");
        sleep(Duration::from_millis(20)).await;
    }
}

/// Measures the time from a write on one node until the device that mirrors the namespace reports
/// it.
async fn follow(node: &Mesh, device: &Mesh) {
    let prefix = Prefix {
        namespace: "kept".to_owned(),
        name: b"live/".to_vec(),
    };
    let mut watch = device.watch(prefix).await.unwrap();
    let keys = node.namespace("kept").unwrap();
    let mut times = Vec::new();
    for number in 0..CHANGES {
        let name = format!("live/{number}");
        let began = Instant::now();
        keys.register(&name).put("now").await.unwrap();
        let told = async {
            while let Some(event) = watch.next().await {
                if matches!(&event, WatchEvent::Changed(key) if key.name() == name.as_bytes()) {
                    return;
                }
            }
        };
        timeout(Duration::from_secs(60), told).await.unwrap();
        times.push(began.elapsed());
    }
    times.sort_unstable();
    let (half, most) = (times[times.len() / 2], times[times.len() * 99 / 100]);
    println!("  a change is told there within {half:.1?} (half), {most:.1?} (99 of 100)");
}
