//! Transactions with participating services and ordinary keys, in the HTTP API.

use serde_json::{Value, json};

use crate::Home;
use crate::sagas::Service;

/// Returns a transaction that moves a coin from the vault to a service, which answers `prepare` in
/// a given way.
fn payment(service: &Service, coins: &str, prepare: &str) -> Value {
    json!({
        "if": [{ "key": "bank/vault", "value": coins }],
        "then": [{ "put": "bank/vault", "value": "8" }],
        "with": [{
            "name": "card",
            "prepare": service.url(prepare),
            "commit": { "url": service.url("commit"), "method": "PUT" },
            "abort": service.url("abort"),
        }],
        "write": [{ "key": "receipts/1", "do": { "op": "put", "value": "a coin" } }],
        "input": { "coins": 1 },
    })
}

#[tokio::test]
async fn services_commit_with_strong_and_ordinary_keys_or_abort() {
    let home = Home::voting().await;
    let service = Service::open().await;
    home.change("/v1/strong/txn", &json!({}).to_string()).await;
    let bank = home.mesh.strong("bank").unwrap();
    bank.create().await.unwrap();
    bank.put("vault", "9").await.unwrap();
    let transact = async |body: Value| home.post("/v1/strong/txn", &body.to_string()).await;

    let refused = transact(payment(&service, "9", "full")).await.good();
    assert_eq!(refused["succeeded"], false);
    let because = refused["because"].as_str().unwrap();
    assert!(because.contains("no stock"), "{because}");
    let unmet = transact(payment(&service, "5", "hold")).await.good();
    assert_eq!(unmet["decision"], "aborted");
    assert_eq!(service.paths(), ["full", "hold", "abort"]);
    assert_eq!(bank.get("vault").await.unwrap().unwrap().value, b"9");

    let mut whole = payment(&service, "9", "hold");
    whole["id"] = json!("7");
    for _ in 0..2 {
        let done = transact(whole.clone()).await.good();
        let expected =
            json!({ "transaction": "transactions/7", "decision": "committed", "succeeded": true });
        assert_eq!(done, expected);
    }
    assert_eq!(service.paths()[3..], ["hold", "commit"]);
    assert_eq!(bank.get("vault").await.unwrap().unwrap().value, b"8");
    let receipt = home.read("/v1/keys/receipts/1").await;
    assert_eq!(receipt["values"][0]["value"], "a coin");
    for (run, decision) in [("7", "committed"), ("8", "aborted")] {
        let path = format!("/v1/sagas/transactions/runs/{run}/decision");
        assert_eq!(home.read(&path).await, json!({ "decision": decision }));
    }
}

#[tokio::test]
async fn what_cannot_be_decided_is_refused_before_anything_begins() {
    let home = Home::voting().await;
    let service = Service::open().await;
    for (field, value, said) in [
        ("else", json!([{ "get": "bank/vault" }]), "leave out `else`"),
        (
            "with",
            json!([{ "name": "a", "prepare": ["./pay.sh"], "commit": "http://a", "abort": "http://a" }]),
            "must be a web address",
        ),
        (
            "write",
            json!([{ "key": "jobs/open", "do": { "op": "take" } }]),
            "set conditions on strong keys",
        ),
        (
            "write",
            json!([{ "key": "jobs/open", "do": { "op": "enable" } }]),
            "can only put, add, insert",
        ),
    ] {
        let mut body = payment(&service, "9", "hold");
        body[field] = value;
        let refused = home.post("/v1/strong/txn", &body.to_string()).await;
        assert_eq!(refused.status, 400, "{field}");
        let body = String::from_utf8(refused.body).unwrap();
        assert!(body.contains(said), "{body}");
    }
    let alone = json!({ "id": "7" }).to_string();
    let refused = home.post("/v1/strong/txn", &alone).await;
    let body = String::from_utf8(refused.body).unwrap();
    assert!(body.contains("need a transaction with services"), "{body}");
    assert!(service.paths().is_empty());
}
