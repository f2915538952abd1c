//! Measures SQL over a mirrored namespace: filling its view, queries, live queries, and writes beside
//! a view.
//!
//! Run it with `cargo bench -p meshwork --bench queries`. Optional arguments after `--` are numbers
//! of documents, instead of 100,000 and 1,000,000. Plain SQLite answers the same queries from a file
//! with the same documents.
//!
//! Two variables add other products, which need Node.js: `POUCHDB_MODULES` is a folder with
//! `npm install pouchdb pouchdb-find`, and `COUCHDB_URL` the address of a CouchDB with the name and
//! the password of its administrator.
#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::cast_precision_loss,
    reason = "a program that prints a table, and stops where it cannot go on"
)]

mod nodes;

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use meshwork::internals::protocol::NodeConfig;
use meshwork::setup::SetupOptions;
use meshwork::{Mesh, QueryError, ViewDefinition};
use meshwork_node::internals::query::{QueryScope, TIMEOUT, ViewQuery, run};
use rusqlite::Connection;
use serde_json::Value;
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio::time::sleep;

const CLIENTS: u64 = 64;
const PAGES: usize = 1_000;
const COUNTS: usize = 20;
const CHANGES: u64 = 100;
const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_secs(3);
/// Time between two changes. A live query runs at most ten times a second.
const PAUSE: Duration = Duration::from_millis(250);
const PAGE: &str =
    "SELECT name, due FROM notes WHERE owner = 'owner-7' AND due >= 0 ORDER BY due LIMIT 20";
const COUNT: &str = "SELECT owner, count(*) FROM notes GROUP BY owner";
const USER_ROWS: u64 = 10_000;

fn main() {
    nodes::run(async |numbers| {
        let sizes = match numbers.is_empty() {
            true => vec![100_000, 1_000_000],
            false => numbers,
        };
        for documents in sizes {
            println!("{documents} documents");
            measure(documents).await;
        }
    });
}

async fn measure(documents: u64) {
    let folders = [tempfile::tempdir().unwrap()];
    let nodes = nodes::start(&folders, &SetupOptions::default(), &NodeConfig::default()).await;
    let mesh = &nodes[0];
    write(mesh, "notes", documents).await;
    let began = Instant::now();
    let definition = ViewDefinition::new().index(["owner", "due"]);
    mesh.set_view("notes", Some(definition)).await.unwrap();
    until_filled(mesh, documents).await;
    let filled = began.elapsed().as_secs_f64();
    let ask = async |sql: &str| mesh.query("notes", sql).rows::<(String, u64)>().await;
    let page = median(PAGES, async || ask(PAGE).await).await;
    let count = median(COUNTS, async || ask(COUNT).await).await;
    row("Meshwork", filled, page, count);
    users(mesh, documents / USER_ROWS).await;
    plain_sqlite(documents).await;
    for (product, variable) in [("pouchdb", "POUCHDB_MODULES"), ("couchdb", "COUCHDB_URL")] {
        match std::env::var_os(variable) {
            Some(_) => rival(product, documents),
            None => println!("  {product}: set {variable} to measure it"),
        }
    }
    println!(
        "  a change is in a live query after {:.1} ms",
        live(mesh).await
    );
    println!(
        "  writes with a view, relative to those without: {:.2}",
        writes(mesh).await
    );
    for node in nodes {
        node.stop().await;
    }
}

/// Compares the queries of users, who take turns, with those of an administrator for the same rows.
async fn users(mesh: &Mesh, users: u64) {
    let ask = async |sql: String, within| {
        let query = ViewQuery {
            namespace: "notes".into(),
            sql,
            parameters: Vec::new(),
            timeout: TIMEOUT,
            scope: QueryScope {
                within,
                ..QueryScope::default()
            },
        };
        let began = Instant::now();
        let answer = run(mesh, query).await.unwrap();
        (began.elapsed().as_secs_f64() * 1e3, answer)
    };
    let notes = mesh.namespace("notes").unwrap();
    for (kind, sql) in [
        ("count", "SELECT count(*) FROM notes WHERE true"),
        (
            "filter",
            "SELECT name FROM notes WHERE true AND value->>'title' LIKE '%77'",
        ),
        ("groups", &COUNT.replace("GROUP", "WHERE true GROUP")),
        ("page", &PAGE.replace("WHERE", "WHERE true AND")),
    ] {
        for (case, rounds) in [("first", 1), ("again", 3), ("after a write", 3)] {
            let (mut own, mut all) = (Vec::new(), Vec::new());
            for user in (0..rounds).flat_map(|_| 0..users.max(1)) {
                if case == "after a write" {
                    let number = user * USER_ROWS + 7;
                    notes
                        .register(&name(number))
                        .put(document(number))
                        .await
                        .unwrap();
                    // Neither of the measured queries waits for the view.
                    ask("SELECT 1".into(), None).await;
                }
                let prefix = format!("note-{user:04}");
                let range = format!("name >= '{prefix}' AND name < '{prefix}~'");
                let token = ask(sql.into(), Some(vec![prefix.into()])).await;
                let administrator = ask(sql.replace("true", &range), None).await;
                assert_eq!(token.1.rows.len(), administrator.1.rows.len());
                own.push(token.0);
                all.push(administrator.0);
            }
            let (own, all) = (middle(own), middle(all));
            let ratio = own / all;
            println!("  token, {kind}, {case}: {own:.2} ms, {ratio:.2} of an administrator's time");
        }
    }
}

fn row(product: &str, filled: f64, page: f64, count: f64) {
    println!(
        "  {product:<12} filled in {filled:>6.1} s   page {page:>8.2} ms   count {count:>8.1} ms"
    );
}

/// Returns a document, the same as in `queries/rivals.mjs`.
fn document(number: u64) -> String {
    let (owner, due) = (number % 100, number * 7_919 % 100_000);
    let text = "x".repeat(160);
    format!(
        r#"{{"owner":"owner-{owner}","due":{due},"title":"note number {number}","text":"{text}"}}"#
    )
}

fn name(number: u64) -> String {
    format!("note-{number:08}")
}

async fn write(mesh: &Mesh, namespace: &str, documents: u64) {
    let next = Arc::new(AtomicU64::new(0));
    let mut tasks = JoinSet::new();
    for _ in 0..CLIENTS {
        let (next, notes) = (Arc::clone(&next), mesh.without_session());
        let notes = notes.namespace(namespace).unwrap();
        tasks.spawn(async move {
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= documents {
                    return;
                }
                let note = notes.register(&name(number));
                note.put(document(number)).await.unwrap();
            }
        });
    }
    tasks.join_all().await;
}

async fn until_filled(mesh: &Mesh, documents: u64) {
    loop {
        let count = mesh.query("notes", "SELECT count(*) FROM notes");
        match count.rows::<u64>().await {
            Ok(count) => return assert_eq!(count.rows, [documents]),
            Err(QueryError::Filling { .. }) => {}
            Err(error) => panic!("{error}"),
        }
    }
}

/// Returns the median duration of a call in milliseconds.
async fn median<T>(runs: usize, call: impl AsyncFn() -> Result<T, QueryError>) -> f64 {
    let mut times = Vec::with_capacity(runs);
    for _ in 0..runs {
        let began = Instant::now();
        call().await.unwrap();
        times.push(began.elapsed().as_secs_f64() * 1e3);
    }
    middle(times)
}

fn middle(mut values: Vec<f64>) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    values[values.len() / 2]
}

/// Measures an ordinary SQLite file with the documents and an index.
async fn plain_sqlite(documents: u64) {
    let folder = tempfile::tempdir().unwrap();
    let (took, database) = filled(&folder, documents);
    let read = |sql: &str| {
        let mut statement = database.prepare_cached(sql).unwrap();
        let mut rows = statement.query([]).unwrap();
        let mut count = 0;
        while rows.next().unwrap().is_some() {
            count += 1;
        }
        assert!(count > 0);
        Ok(())
    };
    let page = median(PAGES, async || read(PAGE)).await;
    let count = median(COUNTS, async || read(COUNT)).await;
    row("SQLite alone", took, page, count);
}

fn filled(folder: &TempDir, documents: u64) -> (f64, Connection) {
    let began = Instant::now();
    let mut database = Connection::open(folder.path().join("notes.db")).unwrap();
    database
        .execute_batch(
            "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;
             CREATE TABLE notes (name TEXT PRIMARY KEY, value TEXT,
                 owner AS (value ->> '$.owner'), due AS (value ->> '$.due'));
             CREATE INDEX by_owner ON notes (owner, due);",
        )
        .unwrap();
    let numbers: Vec<u64> = (0..documents).collect();
    for numbers in numbers.chunks(256) {
        let transaction = database.transaction().unwrap();
        for number in numbers {
            let insert = "INSERT INTO notes (name, value) VALUES (?1, ?2)";
            let mut insert = transaction.prepare_cached(insert).unwrap();
            insert.execute([name(*number), document(*number)]).unwrap();
        }
        transaction.commit().unwrap();
    }
    (began.elapsed().as_secs_f64(), database)
}

/// Measures a product with the script for it.
fn rival(product: &str, documents: u64) {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("benches/queries/rivals.mjs");
    let folder = tempfile::tempdir().unwrap();
    let output = Command::new("node")
        .arg(script)
        .args([product, &documents.to_string()])
        .arg(folder.path().join("database"))
        .output()
        .unwrap();
    if !output.status.success() {
        let reason = String::from_utf8_lossy(&output.stderr);
        return println!("  {product}: {reason}");
    }
    let measured: Value = serde_json::from_slice(&output.stdout).unwrap();
    let figure = |name: &str| measured[name].as_f64().unwrap();
    row(
        product,
        figure("fill_s"),
        figure("page_ms"),
        figure("count_ms"),
    );
}

/// Returns the median time from the write of a key until a live query shows it, in milliseconds.
async fn live(mesh: &Mesh) -> f64 {
    let count = "SELECT count(*) FROM notes WHERE owner = 'new'";
    let mut live = mesh.query("notes", count).live::<u64>();
    live.next().await.unwrap().unwrap();
    let notes = mesh.namespace("notes").unwrap();
    let mut times = Vec::new();
    for number in 0..CHANGES {
        sleep(PAUSE).await;
        let began = Instant::now();
        let new = notes.register(&format!("new-{number}"));
        new.put(r#"{"owner":"new"}"#).await.unwrap();
        let shown = live.next().await.unwrap().unwrap();
        assert_eq!(shown.rows, [number + 1]);
        times.push(began.elapsed().as_secs_f64() * 1e3);
    }
    middle(times)
}

/// Returns the speed of writes into a namespace with a view, divided by that of another namespace.
/// The rounds alternate.
async fn writes(mesh: &Mesh) -> f64 {
    let mut ratios = Vec::new();
    for _ in 0..ROUNDS {
        let speeds = [speed(mesh, "notes").await, speed(mesh, "plain").await];
        ratios.push(speeds[0] / speeds[1]);
    }
    middle(ratios)
}

async fn speed(mesh: &Mesh, namespace: &str) -> f64 {
    let mut tasks = JoinSet::new();
    let began = Instant::now();
    for client in 0..CLIENTS {
        let notes = mesh.without_session().namespace(namespace).unwrap();
        tasks.spawn(async move {
            let mut written = 0;
            while began.elapsed() < ROUND {
                let note = notes.register(&format!("{client}-{}", written % 100));
                note.put(document(written)).await.unwrap();
                written += 1;
            }
            written
        });
    }
    let written: u64 = tasks.join_all().await.into_iter().sum();
    written as f64 / began.elapsed().as_secs_f64()
}
