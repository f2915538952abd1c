//! Event logs in the HTTP API.

use futures::future::join_all;
use serde_json::{Value, json};

use crate::Home;

fn values(page: &Value) -> Vec<Value> {
    let entries = page["entries"].as_array().unwrap().iter();
    entries.map(|entry| entry["value"].clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_are_read_in_their_order_page_by_page() {
    let home = Home::open().await;
    let empty = json!({"entries": [], "cursor": "start"});
    assert_eq!(home.read("/v1/logs/orders/7").await, empty);
    for number in 0..5 {
        home.change("/v1/logs/orders/7", number.to_string()).await;
        // Neither these streams nor this key belong to the first stream.
        home.change("/v1/logs/orders/70", "70").await;
        home.change("/v1/logs/orders/7/@0", "70").await;
        home.put("/v1/keys/orders/7/@note", "70").await;
    }
    let (mut cursor, mut read) = ("start".to_owned(), Vec::new());
    loop {
        let path = format!("/v1/logs/orders/7?limit=2&from={cursor}");
        let page = home.read(&path).await;
        read.extend(values(&page));
        cursor = page["cursor"].as_str().unwrap().to_owned();
        if page["more"].is_null() {
            break;
        }
    }
    assert_eq!(read, [0, 1, 2, 3, 4]);
    let long = "{\"n\":\n99999999999999999999}";
    home.change("/v1/logs/orders/7", long).await;
    let next = home.get(&format!("/v1/logs/orders/7?from={cursor}")).await;
    assert_eq!(values(&next.good()).len(), 1);
    assert!(String::from_utf8_lossy(&next.body).contains(long));
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_are_refused_and_a_cursor_of_another_mesh_is_named() {
    let (home, other) = (Home::open().await, Home::open().await);
    other.change("/v1/logs/orders/7", "0").await;
    let id = home.change("/v1/logs/orders/7", "1").await["id"].clone();
    let entry = format!("PUT /v1/keys/orders/7/@{}", id.as_str().unwrap());
    let long_name = format!("POST /v1/logs/orders/{}", "x".repeat(990));
    let long_value = format!("\"{}\"", "x".repeat(64 << 10));
    home.refuses(&[
        (&entry, "2", "409 written_once"),
        ("POST /v1/logs/orders/7", "", "400 bad_json"),
        ("POST /v1/logs/orders/7", "paid", "400 bad_json"),
        ("POST /v1/logs/orders/7", &long_value, "413 too_large"),
        (&long_name, "1", "400 bad_key"),
        ("GET /v1/logs/orders/7?from=x", "", "400 bad_cursor"),
        ("GET /v1/logs/orders/7?limit=0", "", "400 bad_query"),
    ])
    .await;
    let foreign = other.read("/v1/logs/orders/7").await["cursor"].clone();
    let path = format!("/v1/logs/orders/7?from={}", foreign.as_str().unwrap());
    let page = home.read(&path).await;
    assert!(page["late_unknown"].as_str().unwrap().contains("mesh"));
    other.close().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_entry_of_a_strong_namespace_is_late() {
    let home = Home::voting().await;
    let log = home.mesh.log("n/ledger").unwrap();
    let mut follower = log.follow(Default::default()).await.unwrap();
    let appends = (0..12).map(|number| home.change("/v1/logs/n/ledger", number.to_string()));
    let follow = async {
        let mut ids = Vec::new();
        while ids.len() < 12 {
            let entries = follower.next().await.unwrap().entries;
            ids.extend(entries.iter().map(|entry| entry.id.to_string()));
        }
        ids
    };
    let (appended, followed) = tokio::join!(join_all(appends), follow);
    let ids = appended.iter().map(|it| it["id"].as_str().unwrap());
    let mut ids: Vec<&str> = ids.collect();
    ids.sort_unstable();
    assert_eq!(followed, ids);
    let add =
        |sum: &mut u64, entry: &meshwork_node::LogEntry| *sum += entry.value::<u64>().unwrap();
    let mut sum = log.project("sum", 0, add).await.unwrap();
    assert_eq!(sum.next().await, Ok(&66));
    log.append(4).await.unwrap();
    assert_eq!(sum.next().await, Ok(&70));
    let entry = format!("PUT /v1/keys/n/ledger/@{}", ids[0]);
    home.refuses(&[
        (&entry, "99", "409 written_once"),
        (
            "POST /v1/logs/n/a?expires_ms=9000",
            "1",
            "409 never_expires",
        ),
    ])
    .await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_repeats_a_batch_until_it_is_confirmed() {
    let home = Home::open().await;
    for (log, value) in [("b", "1"), ("a", "2"), ("a", "3")] {
        home.change(&format!("/v1/logs/orders/{log}"), value).await;
    }

    let path = "/v1/consumers/collectors/a?prefix=orders/&limit=2";
    let first = home.read(path).await;
    assert_eq!(first["entries"][0]["log"], "orders/a");
    assert_eq!(first["entries"][1]["value"], 3);
    assert_eq!(home.read(path).await["entries"], first["entries"]);

    let receipt = json!({"receipt": first["receipt"]}).to_string();
    let other = (
        "POST /v1/consumers/collectors/b",
        &*receipt,
        "400 bad_cursor",
    );
    home.refuses(&[other]).await;
    let unconfirmed = home.read(&path.replace("/a?", "/b?")).await;
    assert_eq!(unconfirmed["entries"], first["entries"]);

    home.change("/v1/consumers/collectors/a", receipt).await;
    let second = home.read(path).await;
    assert_eq!(second["entries"].as_array().unwrap().len(), 1);
    assert_eq!(second["entries"][0]["value"], 1);

    let waiting = home.read("/v1/consumers/collectors/a?prefix=later/&wait_ms=60000");
    let append = async {
        let nothing = "/v1/consumers/collectors/a?prefix=later/&wait_ms=50";
        assert_eq!(home.read(nothing).await["entries"], json!([]));
        home.change("/v1/logs/later/a", "4").await
    };
    assert_eq!(tokio::join!(waiting, append).0["entries"][0]["value"], 4);

    home.refuses(&[
        (
            "POST /v1/consumers/collectors/a",
            r#"{"receipt":"?"}"#,
            "400 bad_cursor",
        ),
        ("GET /v1/consumers/collectors/a", "", "400 bad_query"),
    ])
    .await;
    home.close().await;
}
