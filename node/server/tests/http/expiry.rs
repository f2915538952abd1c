//! Keys that expire.

use serde_json::{Value, json};

use crate::{Home, until};

const IN_5_S: &str = r#"{"expires_ms":5000}"#;
const IN_YEAR_9999: &str = r#"{"expires_ms":253402300799000}"#;

/// Waits until a key is hidden.
async fn gone(home: &Home, path: &str) {
    let is_hidden = async || home.get(path).await.status == 404;
    until(path, is_hidden).await;
}

async fn names(home: &Home, prefix: &str) -> Value {
    home.read(&format!("/v1/names?prefix={prefix}")).await["names"].clone()
}

#[tokio::test]
async fn a_key_that_expires_is_hidden_from_reads_and_listings() {
    let home = Home::open().await;
    let put = |path: &'static str| home.send("PUT", path, "x");
    put("/v1/keys/s/a?expires_ms=1000").await.good();
    put("/v1/keys/s/b?expires_ms=3600000").await.good();
    put("/v1/keys/s/c").await.good();
    let add = r#"[{"op":"add","amount":1},{"op":"add","amount":2}]"#;
    let added = home.change("/v1/keys/s/d?expires_ms=1000", add).await;
    assert_eq!(added["answers"], json!([1, 3]));
    let shown = home.read("/v1/keys/s/b").await;
    assert!(shown["expires_at_ms"].is_u64());
    let stays = home.read("/v1/keys/s/c").await;
    assert_eq!(stays.get("expires_at_ms"), None);
    gone(&home, "/v1/keys/s/a").await;
    gone(&home, "/v1/keys/s/d").await;
    assert_eq!(names(&home, "s/").await, json!(["s/b", "s/c"]));
    // A value that is written afterwards contains nothing of the expired one.
    let again = home.change("/v1/keys/s/d", add).await;
    assert_eq!(again["answers"], json!([1, 3]));
    assert_eq!(home.value("/v1/keys/s/d").await, 3);
    home.close().await;
}

#[tokio::test]
async fn a_namespace_says_how_long_its_keys_stay() {
    let home = Home::open().await;
    let path = "/v1/namespaces/logs";
    let unset = json!({"namespace": "logs", "strong": false, "expires_ms": null});
    assert_eq!(home.read(path).await, unset);
    let set = home.send("PUT", path, r#"{"expires_ms":1000}"#).await;
    assert_eq!(set.good()["expires_ms"], 1_000);
    home.put("/v1/keys/logs/a", "x").await;
    let stays = "/v1/keys/logs/b?expires_ms=never";
    home.put(stays, "x").await;
    gone(&home, "/v1/keys/logs/a").await;
    assert_eq!(home.get("/v1/keys/logs/b").await.status, 200);
    let unset_again = home.send("PUT", path, r#"{"expires_ms":null}"#).await;
    assert_eq!(unset_again.good(), unset);
    let refused = [
        ("PUT /v1/namespaces/logs", "{}", "400 bad_json"),
        (
            "PUT /v1/namespaces/logs",
            r#"{"expires_ms":0}"#,
            "400 bad_expiry",
        ),
        (
            "PUT /v1/namespaces/logs",
            r#"{"expires_ms":-5}"#,
            "400 bad_json",
        ),
        ("PUT /v1/namespaces/logs", IN_YEAR_9999, "400 bad_expiry"),
        (
            "PUT /v1/namespaces/meshwork.ids",
            IN_5_S,
            "409 never_expires",
        ),
        ("PUT /v1/namespaces/no%20name", IN_5_S, "400 bad_key"),
    ];
    home.refuses(&refused).await;
    home.close().await;
}

#[tokio::test]
async fn times_that_make_no_sense_are_refused() {
    let home = Home::open().await;
    // The last value is in the year 9999.
    for wrong in ["0", "999", "-1", "1h", "", "1e9", "253402300799000"] {
        let path = format!("/v1/keys/n/a?expires_ms={wrong}");
        let refused = home.send("PUT", &path, "x").await;
        assert_eq!(refused.refusal(), "400 bad_expiry", "{wrong}");
    }
    assert_eq!(home.get("/v1/keys/n/a").await.status, 404);
    home.close().await;
}

#[tokio::test]
async fn strong_keys_do_not_expire() {
    let home = Home::voting().await;
    let path = "/v1/keys/n/a?expires_ms=5000";
    let refused = home.send("PUT", path, "x").await;
    assert_eq!(refused.refusal(), "409 never_expires");
    home.close().await;
}
