//! Lists of keys in the HTTP API.

use serde_json::{Value, json};

use crate::Home;

async fn names(home: &Home, query: &str) -> Value {
    home.read(&format!("/v1/names{query}")).await
}

#[tokio::test]
async fn keys_are_listed_in_order_from_their_first_value_until_they_are_deleted() {
    let home = Home::open().await;
    assert_eq!(names(&home, "").await, json!({"names": []}));
    for key in ["notes/b", "notes/a%2F1", "notes/a", "notes/%FF", "tags/x"] {
        let path = format!("/v1/keys/{key}");
        home.put(&path, "v").await;
    }
    assert_eq!(names(&home, "").await["names"], json!(["notes", "tags"]));
    let all = json!(["notes/a", "notes/a/1", "notes/b", {"base64": "bm90ZXMv/w=="}]);
    assert_eq!(names(&home, "?prefix=notes/").await, json!({"names": all}));
    let some = names(&home, "?prefix=notes/a&limit=1").await;
    assert_eq!(some, json!({"names": ["notes/a"], "next": "notes/a"}));
    let rest = names(&home, "?prefix=notes/a&limit=9&after=notes/a").await;
    assert_eq!(rest, json!({"names": ["notes/a/1"]}));
    let last = names(&home, "?prefix=notes/&after=notes%2Fb").await;
    assert_eq!(last["names"], json!([{"base64": "bm90ZXMv/w=="}]));

    home.delete("/v1/keys/notes/a").await;
    home.delete("/v1/keys/tags/x").await;
    assert_eq!(names(&home, "").await["names"], json!(["notes"]));
    let left = names(&home, "?prefix=notes/a").await;
    assert_eq!(left["names"], json!(["notes/a/1"]));
    home.close().await;
}

#[tokio::test]
async fn strong_keys_are_listed_as_others_are() {
    let home = Home::voting().await;
    for key in ["n/b", "n/a"] {
        let path = format!("/v1/strong/keys/{key}");
        home.put(&path, "v").await;
    }
    assert_eq!(names(&home, "").await["names"], json!(["n"]));
    let listed = names(&home, "?prefix=n/").await;
    assert_eq!(listed["names"], json!(["n/a", "n/b"]));
    let rest = names(&home, "?prefix=n/&after=n/b").await;
    assert_eq!(rest, json!({"names": []}));
    home.close().await;
}

#[tokio::test]
async fn what_makes_no_sense_is_refused_with_a_word() {
    let home = Home::open().await;
    for query in [
        "?prefix=notes",
        "?prefix=no%20tes/",
        "?prefix=notes/%FF",
        "?limit=0",
        "?limit=-1",
        "?limt=5",
        "?prefix=notes/&after=tags/a",
        "?prefix=notes/&after=",
        "?level=most",
        "?timeout_ms=99999999",
    ] {
        let refused = home.get(&format!("/v1/names{query}")).await;
        assert!(refused.refusal().starts_with("400 "), "{query}");
    }
    home.close().await;
}

#[tokio::test]
async fn who_is_left_alone_lists_what_is_here_and_says_so() {
    let home = Home::left_alone().await;
    home.put("/v1/keys/notes/a", "v").await;
    let listed = names(&home, "?prefix=notes/").await;
    assert_eq!(listed["names"], json!(["notes/a"]));
    assert!(listed["missing"].as_u64().unwrap() > 0, "{listed}");
    assert_eq!(listed["stale"], true);
    let refused = home.get("/v1/names?prefix=notes/&level=quorum&timeout_ms=300");
    assert!(refused.await.refusal().starts_with("503 "));
    home.close().await;
}
