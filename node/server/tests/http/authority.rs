//! Tests that all streams and locks of a token end with the token, on every node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use meshwork_sync::{Grant, Right};
use serde_json::{Value, json};

use crate::apps::token;
use crate::client::{self, Stream};
use crate::strong::told;
use crate::{Home, described, until};

/// Requests for all routes that return a stream of events, with their bodies.
const STREAMS: [(&str, &str); 10] = [
    ("GET /v1/watch?prefix=n/", ""),
    ("GET /v1/watch?prefix=notes/&from=start&values=1", ""),
    ("GET /v1/topics?prefix=n/", ""),
    ("GET /v1/query/notes?sql=SELECT%201", ""),
    ("GET /v1/strong/watch?prefix=n/", ""),
    ("GET /v1/strong/elections/n/a", ""),
    ("POST /v1/strong/leases", ""),
    ("POST /v1/strong/locks/n/a", ""),
    ("POST /v1/queues/mail/work", ""),
    ("POST /v1/sagas/order/work", ORDER),
];
const ORDER: &str =
    r#"{"definitions":[{"name":"order","steps":[{"name":"pack","do":["./pack.sh"]}]}]}"#;

/// Opens a stream of a node with a token for applications.
async fn open(home: &Home, token: &str, request: &str, body: &str) -> Stream {
    let (address, length) = (home.http.address(), body.len());
    let (method, path) = request.split_once(' ').unwrap();
    let length = format!("Content-Length: {length}\r\n");
    let sent = client::head(address, token, method, path, &length) + body;
    let deadline = Instant::now() + Duration::from_secs(20);
    loop {
        // The node may not know the token or the leader of the group yet.
        let (status, stream) = Stream::open(address, &sent).await;
        if status == 200 {
            return stream;
        }
        assert!(Instant::now() < deadline, "{request}: {status}");
    }
}

/// Returns the last event of a stream after the stream has ended.
async fn last(mut stream: Stream) -> String {
    let mut last = String::new();
    while let Some(text) = stream.until("\n\n").await {
        last = text;
    }
    last
}

async fn revoke(home: &Home, id: &str) {
    let revoked = home.send("DELETE", &format!("/v1/tokens/{id}"), "").await;
    assert_eq!(revoked.good()["revoked"], true);
}

#[tokio::test(flavor = "multi_thread")]
async fn every_stream_ends_when_its_token_is_revoked_on_another_node() {
    let home = Home::voting().await;
    let described = home.read("/v1/openapi.json").await;
    let is_stream = |operation: &Value| {
        operation["responses"]["200"]["content"]["text/event-stream"].is_object()
    };
    let mut streams = BTreeSet::new();
    for (path, methods) in described["paths"].as_object().unwrap() {
        let methods = methods.as_object().unwrap().iter();
        let methods = methods.filter(|(_, operation)| is_stream(operation));
        streams.extend(methods.map(|(method, _)| (method.clone(), path.as_str())));
    }
    let tried = STREAMS.map(|(request, _)| {
        let (method, path) = request.split_once(' ').unwrap();
        let (method, path) = (method.to_lowercase(), path.split('?').next().unwrap());
        let (route, _) = described::route(&method, path).unwrap();
        (method, route)
    });
    let add = "add a request for each new route that answers with events to STREAMS";
    assert_eq!(streams, tried.into(), "{add}");

    home.put("/v1/views/notes", "").await;
    let other = home.joined().await;
    let (shown, id) = token(&home, "app", &json!({"admin": true})).await;
    let mut open_streams = Vec::new();
    for (request, body) in STREAMS {
        let stream = open(&other, &shown, request, body).await;
        open_streams.push((request, stream));
    }
    revoke(&home, &id).await;
    for (request, stream) in open_streams {
        let last = last(stream).await;
        assert!(last.contains("event: failed"), "{request}: {last}");
        assert!(last.contains(r#""code":"token""#), "{request}: {last}");
    }
    other.close().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_and_locks_of_a_revoked_token_go_to_the_next_in_line() {
    let home = Home::voting().await;
    let (shown, id) = token(&home, "worker", &json!({"write": ["queues/mail", "n/"]})).await;
    home.change("/v1/queues/mail", "to ann").await;
    let mut worker = open(&home, &shown, "POST /v1/queues/mail/work", "").await;
    let job = told(&mut worker, "job").await;
    let mut holder = open(&home, &shown, "POST /v1/strong/locks/n/a", "").await;
    let held = told(&mut holder, "granted").await;
    let (_, mut next_worker) = home.stream("POST", "/v1/queues/mail/work").await;
    let (_, mut next_holder) = home.stream("POST", "/v1/strong/locks/n/a").await;
    revoke(&home, &id).await;
    let again = told(&mut next_worker, "job").await;
    assert_eq!((&again["job"], &again["attempt"]), (&job["job"], &json!(2)));
    let granted = told(&mut next_holder, "granted").await;
    assert!(granted["token"].as_u64() > held["token"].as_u64());
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_ends_when_its_token_expires() {
    let home = Home::open().await;
    let wanted = json!({"name": "short", "read": ["notes/"], "valid_ms": 1_500});
    let made = home.change("/v1/tokens", &wanted.to_string()).await;
    let shown = made["token"].as_str().unwrap();
    let stream = open(&home, shown, "GET /v1/topics?prefix=notes/", "").await;
    assert!(last(stream).await.contains("event: failed"));
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn streams_end_that_a_node_with_limits_may_not_read() {
    let home = Home::open().await;
    let other = home.joined().await;
    let (_, notes) = other.watch("notes/").await;
    let limits = json!({"member": other.mesh.id().to_string(), "write": ["bank/"]});
    let limits = limits.to_string();
    // The node may not know the other member yet.
    let limit = async || home.post("/v1/members/limit", &limits).await.status == 200;
    until("it is not limited", limit).await;
    assert!(last(notes).await.contains("member_limited"));
    other.close().await;
    home.close().await;
}

/// Otherwise the records of revoked tokens that never expire would fill the table for good.
#[tokio::test(flavor = "multi_thread")]
async fn new_tokens_take_over_the_records_of_revoked_ones() {
    let home = Home::open().await;
    let mut revoked = BTreeMap::new();
    let (old, new) = loop {
        assert!(revoked.len() <= 256, "no id is used again");
        let grants = vec![Grant {
            right: Right::Read,
            within: None,
        }];
        let token = home.mesh.create_token("app", grants, None).await.unwrap();
        if let Some(old) = revoked.remove(token.id()) {
            break (old, token.text().to_owned());
        }
        assert_eq!(home.mesh.revoke_token(token.id()).await, Some(true));
        revoked.insert(token.id().to_owned(), token.text().to_owned());
    };
    for (shown, status) in [(old, 401), (new, 200)] {
        let head = client::head(
            home.http.address(),
            &shown,
            "GET",
            "/v1/names?prefix=n/",
            "",
        );
        let reply = client::raw(home.http.address(), &head, b"").await;
        assert_eq!(reply.status, status);
    }
    home.close().await;
}
