//! Schemas on all routes that write.

use futures::future::join_all;
use meshwork_server::http::{AppsConfig, Http};
use meshwork_server::internals::TrialIssuer;
use serde_json::json;

use crate::Home;
use crate::apps::Apps;
use crate::client::Reply;
use crate::quotas::send;

const SCHEMA: &str = r#"{"properties": {"price": {"minimum": 0}, "id": {"x-immutable": true}}}"#;
const WRONG: &str = r#"{"price":-1}"#;

fn verdict(reply: &Reply) -> String {
    if reply.status < 300 {
        return "ok".into();
    }
    assert_eq!(reply.refusal(), "400 schema");
    let error = &reply.json()["error"];
    ["field", "rule"]
        .map(|it| error[it].as_str().unwrap())
        .join(" ")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schema_holds_on_every_route() {
    let home = Home::voting().await;
    home.change("/v1/strong/namespaces", r#"{"name":"s"}"#)
        .await;
    home.change("/v1/claims", r#"{"name":"c"}"#).await;
    home.put("/v1/keys/v/old", WRONG).await;
    for namespace in ["v", "s", "c"] {
        home.put(&format!("/v1/schemas?pattern={namespace}/"), SCHEMA)
            .await;
    }
    home.delete("/v1/keys/v/old").await;
    let (price, kind) = ("price minimum", " type");
    let strong = json!({"then": [{"put": "s/a", "value": WRONG}]}).to_string();
    for (method, path, body, expected) in [
        ("PUT", "keys/v/a", WRONG, price),
        ("PATCH", "keys/v/a", WRONG, price),
        ("POST", "undelete/v/old", "", price),
        ("POST", "logs/v/a", WRONG, price),
        ("PUT", "keys/s/a", WRONG, price),
        ("PUT", "strong/keys/s/a", WRONG, price),
        ("POST", "strong/txn", &strong, price),
        ("PUT", "claims/c/a", WRONG, price),
        ("PUT", "claims/c/a", "{}", "ok"),
        ("POST", "keys/v/a", r#"[{"op":"add","amount":1}]"#, kind),
        (
            "POST",
            "docs/v/a",
            r#"{"splices":[{"at":0,"insert":"a"}]}"#,
            kind,
        ),
        ("PUT", "files/v/a", &"x".repeat(99_000), kind),
    ] {
        let reply = home.send(method, &format!("/v1/{path}"), body).await;
        assert_eq!(verdict(&reply), expected, "{method} {path}");
    }
    let write = |value| json!([{"key": "v/a", "do": {"op": "put", "value": value}}]);
    for (path, body) in [
        (
            "/v1/changes",
            json!({"changes": [{"key": "v/a", "put": WRONG}]}),
        ),
        ("/v1/strong/txn", json!({"write": write(WRONG)})),
        (
            "/v1/strong/txn",
            json!({"write": write("{}"), "then": [{"put": "s/a", "value": WRONG}]}),
        ),
    ] {
        let answer = home.change(path, body.to_string()).await.to_string();
        assert!(answer.contains("`minimum`"), "{answer}");
    }
    assert_eq!(home.get("/v1/keys/v/a").await.status, 404);

    let race = (0..8).map(|id| home.send("PUT", "/v1/keys/s/a", json!({"id": id}).to_string()));
    let replies = join_all(race).await;
    assert_eq!(replies.iter().filter(|it| verdict(it) == "ok").count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn creators_and_roles_come_from_the_token() {
    let home = Home::open().await;
    let mut config = AppsConfig::new(home.folder.path().into(), "127.0.0.1:0".parse().unwrap());
    let grants = ["share p/", "write p/", "role cashier if sub=cy"];
    config.sign_in = Some(TrialIssuer::new(b"").config(&grants).unwrap());
    let apps = Apps(Http::start_for_apps(&home.mesh, config).unwrap());
    let fields = json!({"by": {"x-creator": true}, "paid": {"x-role": ["owner", "cashier"]}});
    home.put(
        "/v1/schemas?pattern=p/*/*/",
        json!({"properties": fields}).to_string(),
    )
    .await;
    for (user, body, expected) in [
        ("bob", r#"{"by":"ann"}"#, "by x-creator"),
        ("bob", r#"{"by":"bob"}"#, "ok"),
        ("ann", r#"{"by":"ann"}"#, "by x-creator"),
        ("bob", r#"{"paid":1}"#, "paid x-role"),
        ("ann", r#"{"paid":2}"#, "ok"),
        ("cy", r#"{"paid":3}"#, "ok"),
        ("bob", r#"{"note":1}"#, "ok"),
    ] {
        let reply = send(&apps, user, "PATCH /v1/keys/p/@ann/a/1", body).await;
        assert_eq!(verdict(&reply), expected, "{user} {body}");
    }
    let webdav = send(&apps, "bob", "PUT /files/p/@ann/a/2", "text").await;
    assert_eq!(webdav.status, 400);
    assert_eq!(send(&apps, "cy", "GET /v1/keys/q/a", "").await.status, 403);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unusable_schema_changes_nothing() {
    let home = Home::open().await;
    home.put("/v1/schemas?pattern=v/", format!("\u{feff}{SCHEMA}"))
        .await;
    let before = home.read("/v1/schemas").await;
    let noise =
        Vec::from_iter((0..2_900_u64).map(|it| it.pow(3).wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    let noise = json!({"examples": noise}).to_string();
    let schemas = ["{", r#"{"minProperties":"a"}"#, &noise].map(|it| ("v/", it));
    let patterns = ["v", "v/*", "*/a/", "v/%7Bsub/", "meshwork.fleet/"].map(|it| (it, "{}"));
    for (pattern, schema) in schemas.into_iter().chain(patterns) {
        let reply = home
            .send("PUT", &format!("/v1/schemas?pattern={pattern}"), schema)
            .await;
        assert_eq!(reply.refusal(), "400 bad_schema", "{pattern}");
    }
    assert_eq!(home.read("/v1/schemas").await, before);
}
