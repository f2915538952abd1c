//! The `tracing` spans of embedded nodes. The subscriber is global, so this test has its own process.
#![cfg(feature = "program")]
#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use std::collections::BTreeSet;
use std::fs::{File, read_to_string};
use std::time::Duration;

use meshwork::{Builder, Level, Mesh, Options};
use serde_json::Value;
use tracing::Instrument;
use tracing_subscriber::fmt::format::FmtSpan;

async fn start(builder: Builder) -> Mesh {
    builder.listen_on("127.0.0.1:0").start().await.unwrap()
}

/// Returns a field of the first span with a name around an event.
fn field<'a>(event: &'a Value, span: &str, name: &str) -> Option<&'a str> {
    let mut spans = event["spans"].as_array().into_iter().flatten();
    spans.find(|it| it["name"] == span)?[name].as_str()
}

/// The driver's thread has another subscriber than this caller, and the node must survive that.
async fn request_under_a_scoped_subscriber(mesh: &Mesh) {
    let scoped = tracing_subscriber::fmt().with_env_filter("debug");
    let _default = tracing::subscriber::set_default(scoped.with_writer(std::io::sink).finish());

    let visits = mesh.namespace("scoped").unwrap().counter("visits");
    for _ in 0..20 {
        let add = visits.add(1).instrument(tracing::info_span!("scoped"));
        add.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_event_names_its_node_and_each_request_its_caller() {
    let folder = tempfile::tempdir().unwrap();
    let log = folder.path().join("log");
    tracing_subscriber::fmt()
        .json()
        .with_env_filter("meshwork=debug,meshwork_spans=trace,spans=debug")
        .with_span_events(FmtSpan::CLOSE)
        .with_writer(File::create(&log).unwrap())
        .init();

    let starting = start(Mesh::builder(folder.path().join("a")).or_found("home"));
    let first = starting.instrument(tracing::info_span!("startup")).await;
    let ticket = first.invite(Duration::from_secs(60)).await.unwrap();
    let second = start(Mesh::builder(folder.path().join("b")).or_join(&ticket)).await;

    let notes = second
        .namespace("notes")
        .unwrap()
        .with(Options::level(Level::One));
    let put = async { notes.counter("visits").add(1).await.unwrap() };
    put.instrument(tracing::info_span!("checkout", order = "7"))
        .await;
    request_under_a_scoped_subscriber(&second).await;
    tracing::info!("the nodes stop");
    let ids = [&first, &second].map(|mesh| mesh.id().to_string());
    second.stop().await;
    first.stop().await;

    let lines = read_to_string(log).unwrap();
    let events = Vec::from_iter(lines.lines().flat_map(str::parse::<Value>));
    let position = |is_meant: &dyn Fn(&Value) -> bool| {
        let found = events.iter().position(is_meant);
        found.unwrap_or_else(|| panic!("an event is missing: {lines}"))
    };

    let answered = &events[position(&|it| field(it, "request", "key") == Some("notes/visits"))];
    assert_eq!(field(answered, "checkout", "order"), Some("7"));
    assert_eq!(field(answered, "request", "node"), Some(ids[1].as_str()));

    // Neither a node nor a request may keep the span of its caller open.
    let stop = position(&|it| it["fields"]["message"] == "the nodes stop");
    assert!(position(&|it| it["span"]["name"] == "startup") < stop);
    position(&|it| it["span"]["name"] == "checkout" && it["fields"]["message"] == "close");

    let mut named = BTreeSet::new();
    for event in &events {
        let target = event["target"].as_str().unwrap();
        let is_of_span = target == "meshwork_spans";
        if target.starts_with("meshwork") && !is_of_span {
            let spans = event["spans"].as_array().into_iter().flatten();
            let mut names = spans.map(|span| span["name"].as_str().unwrap());
            assert!(names.any(|it| it == "node" || it == "request"), "{event}");
            named.extend(field(event, "node", "id"));
        }
    }
    assert_eq!(named, ids.iter().map(String::as_str).collect());
}
