//! Namespaces that a node mirrors, in the HTTP API.

use serde_json::json;

use crate::Home;

#[tokio::test]
async fn a_namespace_is_kept_until_it_is_let_go() {
    let home = Home::open().await;
    assert_eq!(home.read("/v1/kept").await, json!({"kept": []}));
    for _twice in 0..2 {
        home.put("/v1/kept/notes", "").await;
    }
    let kept = json!({"kept": [{"namespace": "notes", "missing": 0}]});
    assert_eq!(home.read("/v1/kept").await, kept);
    for was_kept in [true, false] {
        let let_go = home.delete("/v1/kept/notes").await;
        assert_eq!(let_go, json!({"was_kept": was_kept}));
    }
    home.close().await;
}

#[tokio::test]
async fn what_cannot_be_kept_is_refused_with_a_word() {
    let home = Home::voting().await;
    let refused = home.send("PUT", "/v1/kept/no%20tes", "").await;
    assert_eq!(refused.refusal(), "400 bad_key");
    let strong = home.send("PUT", "/v1/kept/n", "").await;
    assert_eq!(strong.refusal(), "409 strong_namespace");
    for n in 0..64 {
        let path = format!("/v1/kept/n{n}");
        home.put(&path, "").await;
    }
    let full = home.send("PUT", "/v1/kept/more", "").await;
    assert_eq!(full.refusal(), "409 too_many");
    home.close().await;
}
