//! Event streams that continue after a lost connection.

use serde_json::Value;

use crate::Home;
use crate::client::Stream;
use crate::follow::put;

/// An event as a standard client sees it.
#[derive(Debug)]
pub(crate) struct Event {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) data: Value,
}

/// Returns the next event with data.
pub(crate) async fn event(stream: &mut Stream) -> Event {
    loop {
        let block = stream.until("\n\n").await.unwrap();
        let field = |name: &str| {
            let line = block.lines().find_map(|line| line.strip_prefix(name));
            line.map(|value| value.trim().to_owned())
        };
        if let Some(data) = field("data:") {
            return Event {
                id: field("id:").unwrap_or_default(),
                name: field("event:").unwrap(),
                data: serde_json::from_str(&data).unwrap(),
            };
        }
    }
}

/// Opens the same stream after the event with this id.
pub(crate) async fn after(home: &Home, path: &str, id: &str) -> Stream {
    let head = home.head("GET", path, &format!("Last-Event-ID: {id}\r\n"));
    let (status, stream) = Stream::open(home.http.address(), &head).await;
    assert_eq!(status, 200);
    stream
}

#[tokio::test]
async fn who_was_cut_off_is_told_once_of_each_key_that_changed_since() {
    let home = Home::open().await;
    let path = "/v1/watch?prefix=n/";
    let (_, mut stream) = home.watch("n/").await;
    put(&home, "a", "x").await;
    let first = event(&mut stream).await;
    assert_eq!(first.data["key"], "n/a");
    drop(stream);
    let (_, mut witness) = home.watch("n/").await;
    for name in ["b", "c", "b", "a"] {
        put(&home, name, "x").await;
    }
    while event(&mut witness).await.data["key"] != "n/a" {}
    let mut stream = after(&home, path, &first.id).await;
    let mut last = first.id;
    for name in ["n/c", "n/b", "n/a"] {
        let next = event(&mut stream).await;
        assert_eq!(next.name, "changed");
        assert_eq!(next.data["key"], name);
        last = next.id;
    }
    drop(stream);
    let mut stream = after(&home, path, &last).await;
    put(&home, "d", "x").await;
    assert_eq!(event(&mut stream).await.data["key"], "n/d");
    home.close().await;
}

#[tokio::test]
async fn who_was_cut_off_before_anything_happened_misses_nothing() {
    let home = Home::open().await;
    let (_, mut stream) = home.watch("n/").await;
    let begin = stream.until("\n\n").await.unwrap();
    let id = begin.split("id:").nth(1).unwrap().trim().to_owned();
    drop(stream);
    put(&home, "a", "x").await;
    let mut stream = after(&home, "/v1/watch?prefix=n/", &id).await;
    assert_eq!(event(&mut stream).await.data["key"], "n/a");
    home.close().await;
}

#[tokio::test]
async fn an_id_that_is_not_known_is_told_as_missed_with_what_to_do() {
    let home = Home::open().await;
    for id in ["1-1-1", "17", "what?"] {
        let mut stream = after(&home, "/v1/watch?prefix=n/", id).await;
        let missed = event(&mut stream).await;
        assert_eq!(missed.name, "missed");
        assert!(missed.data["message"].as_str().unwrap().contains("read"));
        put(&home, "a", "x").await;
        assert_eq!(event(&mut stream).await.data["key"], "n/a");
    }
    home.close().await;
}

#[tokio::test]
async fn a_strong_watch_goes_on_after_its_last_revision() {
    let home = Home::voting().await;
    let path = "/v1/strong/watch?prefix=n/";
    let put = async |name: &str| {
        let path = format!("/v1/strong/keys/n/{name}");
        home.put(&path, "x").await["revision"].clone()
    };
    let (_, mut stream) = home.stream("GET", path).await;
    let begin = event(&mut stream).await;
    assert_eq!(begin.name, "watching");
    assert_eq!(begin.id, begin.data["revision"].to_string());
    let first = put("a").await;
    assert_eq!(event(&mut stream).await.id, first.to_string());
    drop(stream);
    let second = put("b").await;
    let mut stream = after(&home, path, &first.to_string()).await;
    assert_eq!(event(&mut stream).await.data["revision"], first);
    let next = event(&mut stream).await;
    assert_eq!(next.id, second.to_string());
    assert_eq!(next.data["keys"][0], "n/b");
    home.close().await;
}

#[tokio::test]
async fn a_plain_watch_follows_its_namespace_into_the_strong_group_and_resumes_there() {
    let home = Home::voting().await;
    let path = "/v1/watch?prefix=m/";
    let put = async |name: &str| drop(home.put(&format!("/v1/strong/keys/m/{name}"), "x").await);
    let (_, mut stream) = home.watch("m/").await;
    home.change("/v1/strong/namespaces", r#"{"name":"m"}"#)
        .await;
    assert_eq!(event(&mut stream).await.name, "missed");

    put("b").await;
    let last = loop {
        let next = event(&mut stream).await;
        if next.data["key"] == "m/b" {
            break next;
        }
    };
    drop(stream);

    put("c").await;
    let mut stream = after(&home, path, &last.id).await;
    assert_eq!(event(&mut stream).await.data["key"], "m/c");
    let mut stream = after(&home, path, "1-1-1").await;
    assert_eq!(event(&mut stream).await.name, "missed");
    home.close().await;
}
