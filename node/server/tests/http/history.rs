//! Deleted and overwritten values, in the HTTP API.

use serde_json::{Value, json};

use crate::{Home, apps, client};

async fn versions(home: &Home, query: &str) -> Value {
    let path = format!("/v1/versions/notes/a{query}");
    home.read(&path).await["versions"].clone()
}

#[tokio::test]
async fn a_deleted_value_is_listed_restored_and_purged() {
    let home = Home::open().await;
    home.put("/v1/keys/notes/a", "tea").await;
    home.put("/v1/keys/notes/b", "x").await;
    assert_eq!(versions(&home, "").await, json!([]));
    home.delete("/v1/keys/notes/a").await;
    let listed = versions(&home, "").await;
    assert_eq!(listed[0]["deleted"], true);
    assert_eq!(listed[0]["values"][0]["value"], "tea");
    let version = listed[0]["version"].as_str().unwrap();
    let one = versions(&home, &format!("?version={version}")).await;
    assert_eq!(one, listed);
    let deleted = home.read("/v1/deleted?prefix=notes/").await;
    assert_eq!(deleted["deleted"][0]["key"], "notes/a");
    assert_eq!(deleted["deleted"].as_array().unwrap().len(), 1);
    let behind = home.get("/v1/deleted?prefix=notes/&after=notes/a").await;
    assert_eq!(behind.good()["deleted"], json!([]));

    let undelete = "/v1/undelete/notes/a";
    let restored = home.change(undelete, "").await;
    assert_eq!(restored["version"], version);
    let found = home.get("/v1/keys/notes/a?raw=1").await;
    assert_eq!(found.body, b"tea");
    let refused = home.post(undelete, "").await;
    assert_eq!(refused.refusal(), "409 has_value");
    home.change(&format!("{undelete}?replace=1&version={version}"), "")
        .await;

    let purged = home.delete("/v1/versions/notes/a").await;
    assert!(purged["purged"].as_u64().unwrap() >= 1);
    assert_eq!(versions(&home, "").await, json!([]));
    let refused = [
        ("POST /v1/undelete/notes/no", "", "404 no_version"),
        (
            "POST /v1/undelete/notes/a?version=1&at_ms=1",
            "",
            "400 bad_query",
        ),
        ("POST /v1/undelete/notes/a?version=x", "", "400 bad_version"),
        ("GET /v1/versions/notes/a?version=77", "", "404 no_version"),
        ("GET /v1/deleted", "", "400 bad_query"),
        ("DELETE /v1/versions/notes/a?version=1", "", "400 bad_query"),
    ];
    home.refuses(&refused).await;
    home.close().await;
}

#[tokio::test]
async fn a_token_reads_and_restores_what_it_may_read_and_write() {
    let home = Home::open().await;
    for key in ["notes/a", "bank/a"] {
        let path = format!("/v1/keys/{key}");
        home.put(&path, "x").await;
        home.delete(&path).await;
    }
    let (token, _) = apps::token(&home, "reader", &json!({"read": ["notes/"]})).await;
    let ask = async |method: &str, path: &str| {
        let head = client::head(home.http.address(), &token, method, path, "");
        client::raw(home.http.address(), &head, b"").await
    };
    for path in ["/v1/versions/notes/a", "/v1/deleted?prefix=notes/"] {
        assert_eq!(ask("GET", path).await.status, 200, "{path}");
    }
    for (method, path) in [
        ("GET", "/v1/versions/bank/a"),
        ("GET", "/v1/deleted?prefix=bank/"),
        ("POST", "/v1/undelete/notes/a"),
        ("DELETE", "/v1/versions/notes/a"),
    ] {
        let refused = ask(method, path).await;
        assert_eq!(refused.refusal(), "403 not_granted", "{path}");
    }
    home.close().await;
}
