//! The delivery status of writes.

use serde_json::json;

use crate::Home;

#[tokio::test]
async fn a_node_alone_in_its_mesh_has_all_that_there_is() {
    let home = Home::open().await;
    let nothing = home.get("/v1/where/notes/a").await;
    assert_eq!(nothing.refusal(), "404 not_found");
    home.put("/v1/keys/notes/a", "v").await;
    let synced = home.read("/v1/sync?timeout_ms=100").await;
    assert_eq!(synced["synced"], true);
    let places = home.read("/v1/where/notes/a").await;
    assert_eq!(places["replicas"][0]["copy"], "whole");
    assert_eq!(places["replicas"].as_array().unwrap().len(), 1);
    let refused = home.get("/v1/sync?timeout_ms=99999999").await;
    assert_eq!(refused.refusal(), "400 bad_timeout");
    home.close().await;
}

#[tokio::test]
async fn who_was_left_alone_says_for_whom_a_write_waits() {
    let home = Home::left_alone().await;
    home.put("/v1/keys/notes/a", "v").await;
    let synced = home.read("/v1/sync?timeout_ms=100").await;
    assert_eq!(synced["synced"], json!(false), "{synced}");
    home.close().await;
}
