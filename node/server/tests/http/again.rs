//! Repeated requests, requests for several keys, and numbers for JavaScript.

use meshwork_node::OnceBegun;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;

use crate::client::{self, Reply};
use crate::{Home, until};

async fn post(home: &Home, path: &str, more: &str, body: &str) -> Reply {
    let more = format!("Content-Length: {}\r\n{more}", body.len());
    let head = home.head("POST", path, &more);
    client::raw(home.http.address(), &head, body.as_bytes()).await
}

/// Waits until two nodes hold the same keys. Before this, neither can know the requests of the
/// other.
async fn meet(home: &Home) {
    let have_met = async || {
        let status = home.mesh.status().await.unwrap();
        let is_connected = status.members.iter().any(|member| member.connected);
        is_connected && status.partitions_filling == 0
    };
    until("the nodes do not connect", have_met).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_is_sent_again_is_made_once() {
    let home = Home::open().await;
    let insert = r#"{"op":"insert_after","value":"tea"}"#;
    let (first, other) = ("Idempotency-Key: one\r\n", "Idempotency-Key: two\r\n");
    let list = "/v1/keys/lists/tea";
    // Two requests are concurrent, and one follows later.
    let sent = [
        post(&home, list, first, insert),
        post(&home, list, first, insert),
    ];
    let answered = futures::future::join_all(sent).await;
    let again = post(&home, list, first, insert).await;
    assert_eq!(again.field("idempotent-replayed").as_deref(), Some("true"));
    for reply in &answered {
        assert_eq!(reply.good(), again.good());
    }
    let elements = async || {
        let shown = home.read(list).await;
        shown["values"][0]["value"].as_array().unwrap().len()
    };
    assert_eq!(elements().await, 1);
    post(&home, list, other, insert).await.good();
    assert_eq!(elements().await, 2);
    let long = format!("Idempotency-Key: {}\r\n", "x".repeat(256));
    let refused = post(&home, list, &long, insert).await;
    assert_eq!(refused.refusal(), "400 bad_idempotency_key");
    // A refused change was not made, so its corrected version may use the same idempotency key.
    let third = "Idempotency-Key: 3\r\n";
    let wrong = post(&home, list, third, r#"{"op":"add","amount":1}"#).await;
    assert_eq!(wrong.status, 409);
    post(&home, list, third, insert).await.good();
    assert_eq!(elements().await, 3);
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_stands_for_one_request_whatever_time_and_level_it_is_given() {
    let home = Home::open().await;
    let key = "Idempotency-Key: program-4711\r\n";
    let add = r#"{"op":"add","amount":1}"#;
    let paid = "/v1/keys/money/paid";
    post(&home, paid, key, add).await.good();
    let patient = "/v1/keys/money/paid?timeout_ms=9000&level=quorum";
    let again = post(&home, patient, key, add).await;
    assert_eq!(again.field("idempotent-replayed").as_deref(), Some("true"));
    again.good();
    for (path, body) in [
        (paid, r#"{"op":"add","amount":2}"#),
        ("/v1/keys/money/owed", add),
        ("/v1/keys/money/paid?expires_ms=60000", add),
    ] {
        let refused = post(&home, path, key, body).await;
        let reused = "422 idempotency_key_reused";
        assert_eq!(refused.refusal(), reused, "{path} {body}");
    }
    let length = format!("Content-Length: {}\r\n{key}", add.len());
    let put = home.head("PUT", paid, &length);
    let put = client::raw(home.http.address(), &put, add.as_bytes()).await;
    assert_eq!(put.status, 422);
    assert_eq!(home.value(paid).await, 1);
    assert_eq!(home.get("/v1/keys/money/owed").await.status, 404);
    // A stream ends with its connection, so its answer cannot be repeated.
    let work = post(&home, "/v1/queues/mail/work", key, "").await;
    assert_eq!(work.refusal(), "400 not_once");
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_body_counts_and_one_that_broke_off_does_not() {
    let home = Home::open().await;
    let key = "Idempotency-Key: photo\r\n";
    let long = "x".repeat(3 << 20);
    let other = format!("{}y", &long[1..]);
    let put = async |body: &str, announced: usize| {
        let length = format!("Content-Length: {announced}\r\n{key}");
        let head = home.head("PUT", "/v1/keys/photos/a", &length);
        client::raw(home.http.address(), &head, body.as_bytes()).await
    };
    {
        let length = format!("Content-Length: {}\r\n{key}", long.len());
        let head = home.head("PUT", "/v1/keys/photos/a", &length);
        let cut_off = tokio::net::TcpStream::connect(home.http.address()).await;
        let begin = [head.as_bytes(), &long.as_bytes()[..1 << 20]].concat();
        cut_off.unwrap().write_all(&begin).await.unwrap();
    }
    put(&long, long.len()).await.good();
    let again = put(&long, long.len()).await;
    assert_eq!(again.field("idempotent-replayed").as_deref(), Some("true"));
    assert_eq!(put(&other, other.len()).await.status, 422);
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_mesh_without_voters_makes_a_change_once_or_refuses_it() {
    let home = Home::open().await;
    let other = home.joined().await;
    let add = r#"{"op":"add","amount":1}"#;
    let (paid, key) = ("/v1/keys/money/paid", "Idempotency-Key: one\r\n");
    meet(&home).await;
    meet(&other).await;
    let first = post(&home, paid, key, add).await;
    let again = post(&other, paid, key, add).await;
    assert_eq!(again.good(), first.good());
    assert_eq!(again.field("idempotent-replayed").as_deref(), Some("true"));
    let more = post(&other, paid, key, r#"{"op":"add","amount":5}"#).await;
    assert_eq!(more.status, 422);
    // The request is sent to both nodes at once.
    for number in 0..10 {
        let key = format!("Idempotency-Key: both {number}\r\n");
        let sent = [post(&home, paid, &key, add), post(&other, paid, &key, add)];
        for reply in futures::future::join_all(sent).await {
            assert!(matches!(reply.status, 200 | 429), "{}", reply.status);
        }
        let made = async || post(&home, paid, &key, add).await.status == 200;
        until("the change is never made", made).await;
    }
    let paid_by_now = other.read("/v1/keys/money/paid?level=all").await;
    assert_eq!(paid_by_now["values"][0]["value"], 11);
    // Without the other node, this one knows the requests in its own records, and no others.
    home.close().await;
    let known = post(&other, paid, key, add).await;
    assert_eq!(known.field("idempotent-replayed").as_deref(), Some("true"));
    let new = "Idempotency-Key: new\r\n";
    let refused = post(&other, paid, new, add).await;
    assert_eq!(refused.refusal(), "503 record_unreachable");
    let here = format!("{new}Meshwork-Once: node\r\n");
    for _ in 0..2 {
        post(&other, paid, &here, add).await.good();
    }
    let paid_by_now = other.read(paid).await;
    assert_eq!(paid_by_now["values"][0]["value"], 12);
    other.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_that_is_sent_again_to_another_node_is_made_once() {
    let home = Home::voting().await;
    let other = home.joined().await;
    meet(&home).await;
    meet(&other).await;
    let key = "Idempotency-Key: one\r\n";
    let first = post(&home, "/v1/queues/mail", key, "to ann").await;
    assert_eq!(first.good(), json!({ "job": 1 }));
    // The second node may not know the strong group yet.
    let has_group = async || !other.read("/v1/strong/status").await["group"].is_null();
    until("there is no group", has_group).await;
    let again = post(&other, "/v1/queues/mail", key, "to ann").await;
    assert_eq!(again.good(), json!({ "job": 1 }));
    assert_eq!(again.field("idempotent-replayed").as_deref(), Some("true"));
    assert_eq!(home.read("/v1/queues/mail").await["waiting"], 1);
    // Long answers are remembered, too. Temporary refusals are not.
    let memory = other.mesh.once().unwrap();
    let long = vec![b'x'; 9_000];
    let OnceBegun::New(turn) = memory.begin(b"long").await.unwrap() else {
        panic!("another request has begun it");
    };
    let begun = home.mesh.once().unwrap().begin(b"long").await.unwrap();
    assert!(matches!(begun, OnceBegun::UnderWay), "{begun:?}");
    turn.done(&long).await.unwrap();
    let done = home.mesh.once().unwrap().begin(b"long").await.unwrap();
    assert!(matches!(done, OnceBegun::Done(answer) if answer == long));
    let OnceBegun::New(turn) = memory.begin(b"refused").await.unwrap() else {
        panic!("another request has begun it");
    };
    turn.not_done().await.unwrap();
    let begun = memory.begin(b"refused").await.unwrap();
    assert!(matches!(begun, OnceBegun::New(_)), "{begun:?}");
    other.close().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn several_keys_are_read_at_once_and_listed_with_their_values() {
    let home = Home::open().await;
    home.put("/v1/keys/notes/a", "tea").await;
    let large = r#"{"op":"add","amount":9007199254740993}"#;
    home.change("/v1/keys/notes/b", large).await;
    let keys = json!({"keys": ["notes/b", "notes/none", "notes/a"]}).to_string();
    let found = home.change("/v1/keys", &keys).await;
    let value = |at: usize| found["found"][at]["values"][0]["value"].clone();
    assert_eq!(value(0), 9_007_199_254_740_993_i64);
    assert_eq!(value(2), "tea");
    assert_eq!(found["found"][1]["deleted"], true);
    let listed = home.read("/v1/names?prefix=notes/&values=1").await;
    assert_eq!(listed["names"], json!(["notes/a", "notes/b"]));
    assert_eq!(listed["found"][0]["values"][0]["value"], "tea");
    assert_eq!(home.get("/v1/names?values=1").await.status, 400);
    let as_text = post(&home, "/v1/keys", "Meshwork-Numbers: text\r\n", &keys).await;
    let shown: Value = as_text.good()["found"][0]["values"][0]["value"].clone();
    assert_eq!(shown, "9007199254740993");
    let many: Vec<String> = (0..201).map(|n| format!("notes/{n}")).collect();
    let many = json!({ "keys": many }).to_string();
    let refused = home.post("/v1/keys", many).await;
    assert_eq!(refused.refusal(), "413 too_large");
    let refused = home.post("/v1/keys?level=junk", &keys).await;
    assert_eq!(refused.refusal(), "400 bad_level");
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_page_of_folders_ends_with_a_name_and_the_next_one_begins_behind_it() {
    let home = Home::open().await;
    for name in ["a/1", "a/2", "b/1"] {
        home.put(&format!("/v1/keys/notes/{name}"), "x").await;
    }

    let path = "/v1/names?prefix=notes/&folders=1&limit=1";
    assert_eq!(home.read(path).await["next"], "notes/a/");
    let second = home.read(&format!("{path}&after=notes/a/")).await;
    assert_eq!(second["names"], json!(["notes/b/"]));
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_type_of_a_merge_patch_keeps_the_other_inner_fields() {
    let home = Home::open().await;
    home.put("/v1/keys/notes/a", r#"{"o":{"x":1,"y":2}}"#).await;

    let headers = "Content-Length: 13\r\nContent-Type: application/Merge-Patch+JSON\r\n";
    let head = home.head("PATCH", "/v1/keys/notes/a", headers);
    client::raw(home.http.address(), &head, br#"{"o":{"x":5}}"#)
        .await
        .good();
    assert_eq!(
        home.read("/v1/keys/notes/a?raw=1").await,
        json!({"o": {"x": 5, "y": 2}})
    );
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parameter_keeps_its_last_digit_and_a_query_its_end() {
    let home = Home::open().await;
    home.put("/v1/keys/notes/a", r#"{"f":113.14079356317397}"#)
        .await;

    let query = r#"{"namespace": "notes", "parameters": [113.14079356317397],
        "sql": "SELECT count(*) AS n FROM notes WHERE value->>'f' = ?"}"#;
    assert_eq!(home.change("/v1/query", query).await["rows"][0]["n"], 1);

    home.put("/v1/views/notes", "{}").await;
    let cut = json!({"namespace": "notes", "sql": "SELECT count(*) FROM notes\0 WHERE 0"});
    assert_eq!(home.post("/v1/query", cut.to_string()).await.status, 400);
    home.close().await;
}
