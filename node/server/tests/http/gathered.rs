//! Namespaces that selected members mirror, in the HTTP API.

use serde_json::json;

use crate::Home;

#[tokio::test]
async fn a_namespace_says_who_is_to_have_it() {
    let home = Home::open().await;
    let path = "/v1/namespaces/logs";
    let unset = home.read(path).await;
    let together = home.put(path, r#"{"together":true}"#).await;
    assert_eq!(together["together"], true);
    assert_eq!(together["copies"], json!(null));
    assert_eq!(together["kept_by"].as_array().unwrap().len(), 1);
    let both = r#"{"copies":5,"expires_ms":5000}"#;
    let copies = home.put(path, both).await;
    assert_eq!(copies["together"], true, "what is not said stays");
    let counted = json!([copies["copies"], copies["copies_least"]]);
    assert_eq!(counted, json!([5, 1]));
    assert_eq!(copies["expires_ms"], 5000);
    let status = home.read("/v1/status").await;
    assert_eq!(status["status"]["gathered"][0]["namespace"], "logs");
    home.put("/v1/keys/logs/a", "x").await;
    assert_eq!(home.read("/v1/where/logs/a").await["copies"], 5);

    let logs = "PUT /v1/namespaces/logs";
    let refused = [
        (logs, r#"{"copies":2,"together":false}"#, "400 bad_copies"),
        (logs, r#"{"copies":0}"#, "400 bad_copies"),
        (logs, r#"{"copies":17}"#, "400 bad_copies"),
        (logs, r#"{"copies":-1}"#, "400 bad_json"),
        (logs, r#"{"together":null,"copy":3}"#, "400 bad_json"),
        (logs, r#"{"together":null}"#, "400 bad_json"),
    ];
    home.refuses(&refused).await;
    let ids = home.send("PUT", "/v1/namespaces/meshwork.ids", r#"{"together":true}"#);
    assert_eq!(ids.await.refusal(), "409 strong_namespace");
    let nothing = r#"{"together":false,"copies":null,"expires_ms":null}"#;
    assert_eq!(home.put(path, nothing).await, unset);
    home.close().await;
}
