//! Changes of several keys in one request.

use serde_json::{Value, json};

use crate::apps::token;
use crate::{Home, client};

fn codes(answer: &Value) -> Vec<&str> {
    let answers = answer["answers"].as_array().unwrap().iter();
    let codes = answers.map(|it| it["error"]["code"].as_str().unwrap_or("done"));
    codes.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_change_has_its_own_answer_and_those_of_a_key_keep_their_order() {
    let home = Home::open().await;
    let changes = json!({"changes": [
        {"key": "n/a", "put": "1"},
        {"key": "n/count", "ops": {"op": "add", "amount": 2}},
        {"key": "n/count", "put": "no counter"},
        {"key": "no-slash", "put": "1"},
        {"key": "n/b", "put": "1", "delete": true},
        {"key": "n/a", "delete": true},
        {"key": "n/a", "put": {"base64": "Mg=="}},
    ]});
    let answer = home.change("/v1/changes", changes.to_string()).await;
    let expected = "done done wrong_kind bad_key bad_json done done";
    assert_eq!(codes(&answer).join(" "), expected);
    let counted = json!({"key": "n/count", "acknowledged": 1, "answers": [2]});
    assert_eq!(answer["answers"][1], counted);
    assert_eq!(home.value("/v1/keys/n/a").await, "2");
    let many = json!({"changes": vec![json!({"key": "n/x", "delete": true}); 1_001]});
    let refused = home.post("/v1/changes", many.to_string()).await;
    assert_eq!(refused.refusal(), "413 too_large");
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_changes_only_its_own_keys() {
    let home = Home::open().await;
    let (shown, _) = token(&home, "notes", &json!({"write": ["notes/"]})).await;
    let body = r#"{"changes":[{"key":"notes/a","put":"1"},{"key":"bank/a","put":"1"}]}"#;
    let length = format!("Content-Length: {}\r\n", body.len());
    let head = client::head(home.http.address(), &shown, "POST", "/v1/changes", &length);
    let reply = client::raw(home.http.address(), &head, body.as_bytes()).await;
    assert_eq!(codes(&reply.good()), ["done", "not_granted"]);
    assert_eq!(home.get("/v1/keys/bank/a").await.status, 404);
    home.close().await;
}
