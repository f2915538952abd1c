//! Quotas on stored data. `js/test/quotas.test.js` has the replicas.

use meshwork_server::http::{AppsConfig, Http};
use meshwork_server::internals::TrialIssuer;
use serde_json::{Value, json};

use crate::apps::Apps;
use crate::automerge::Client;
use crate::client::{self, Reply};
use crate::{Home, until};

async fn open(quota: Value) -> (Home, Apps) {
    let home = Home::open().await;
    let mut config = AppsConfig::new(home.folder.path().into(), "127.0.0.1:0".parse().unwrap());
    config.sign_in = Some(TrialIssuer::new(b"").config(&["share p/"]).unwrap());
    let apps = Apps(Http::start_for_apps(&home.mesh, config).unwrap());
    until("the grant has no quota", async || {
        home.read("/v1/quotas").await["quotas"][0]["granted"] == true
    })
    .await;
    home.put("/v1/quotas", quota.to_string()).await;
    (home, apps)
}

async fn send_with(apps: &Apps, user: &str, request: &str, header: &str, body: &[u8]) -> Reply {
    let ((method, path), address) = (request.split_once(' ').unwrap(), apps.0.address());
    let head = client::head(
        address,
        &TrialIssuer::new(b"").token(user),
        method,
        path,
        header,
    );
    client::raw(address, &head, body).await
}

pub(crate) async fn send(apps: &Apps, user: &str, request: &str, body: &str) -> Reply {
    let length = format!("Content-Length: {}\r\n", body.len());
    send_with(apps, user, request, &length, body.as_bytes()).await
}

#[track_caller]
fn exceeds(reply: &Reply, quota: &str) {
    assert_eq!(reply.refusal(), "507 over_quota");
    assert!(reply.message().contains(quota), "{}", reply.message());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_holds_on_every_route_and_a_deletion_gives_room() {
    let (home, apps) = open(json!({"prefix": "p/@{sub}/", "keys": 2})).await;
    let ann = async |request: &str, body: &str| send(&apps, "ann", request, body).await;
    let path = format!(
        "/automerge/p/@ann/a/?token={}",
        TrialIssuer::new(b"").token("ann")
    );
    let mut documents = Client::dial(&apps, "tab", &path).await;
    documents.hear_type("peer").await;
    documents.writes().await;
    ann("PUT /v1/keys/p/@ann/a/1", "1").await.good();
    for route in [
        "PUT /v1/keys",
        "PATCH /v1/keys",
        "PUT /v1/files",
        "PUT /files",
        "POST /v1/logs",
    ] {
        let refused = ann(&format!("{route}/p/@ann/a/2"), r#"{"a": 1}"#).await;
        assert_eq!(refused.status, 507, "{route}");
    }
    exceeds(
        &ann("PUT /v1/keys/p/@ann/b/2", "1").await,
        "p/@ann/ has reached its quota of 2 keys",
    );
    let batch = json!({"changes": [{"key": "p/@ann/b/2", "put": "1"}]}).to_string();
    assert!(
        ann("POST /v1/changes", &batch)
            .await
            .good()
            .to_string()
            .contains("over_quota")
    );
    send(&apps, "bob", "PUT /v1/keys/p/@bob/a/1", "1")
        .await
        .good();
    for request in [
        "GET /v1/keys/p/@ann/a/1",
        "DELETE /v1/keys/p/@ann/a/1",
        "PUT /v1/keys/p/@ann/b/2",
    ] {
        ann(request, "").await.good();
    }

    let own = &ann("GET /v1/usage?prefix=p/@ann/", "").await.good()["usage"][0];
    assert_eq!(
        ["keys", "projects", "projects_max"].map(|it| own[it].as_u64()),
        [2, 2, 1_000].map(Some)
    );
    assert_eq!(ann("GET /v1/usage?prefix=p/", "").await.status, 403);
    assert_eq!(
        home.read("/v1/usage").await["usage"][1]["prefix"],
        "p/@bob/"
    );

    home.put("/v1/quotas", r#"{"prefix": "p/@{owner}/", "projects": 2}"#)
        .await;
    ann("PUT /v1/keys/p/@ann/b/3", "1").await.good();
    exceeds(&ann("PUT /v1/keys/p/@ann/c/1", "1").await, "2 projects");
    home.put(
        "/v1/quotas",
        r#"{"prefix": "p/@{sub}/{project}/", "bytes": 1}"#,
    )
    .await;
    exceeds(&ann("PUT /v1/keys/p/@ann/b/4", "1").await, "p/@ann/b/ has");
    let mut documents = Client::dial(&apps, "other tab", &path).await;
    documents.hear_type("peer").await;
    documents.cannot_write().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quota_with_a_wrong_pattern_is_refused() {
    let home = Home::open().await;
    for wrong in [
        r#"{"prefix": "p/{sub}"}"#,
        r#"{"prefix": "p/*", "keys": 1}"#,
        r#"{"prefix": "p/", "projects": 1}"#,
    ] {
        assert_eq!(
            home.send("PUT", "/v1/quotas", wrong).await.refusal(),
            "400 bad_quota"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn quotas_and_schemas_take_stars_and_braces_and_count_their_prefixes() {
    let home = Home::open().await;
    for key in ["ann/v/1", "ann/v/2", "bob/v/1", "eve/other", "loose"] {
        home.put(&format!("/v1/keys/u/{key}"), "{}").await;
    }

    let quota = json!({"prefix": "u/*/", "keys": 2}).to_string();
    let set = home.send("PUT", "/v1/quotas", &quota).await.json();
    assert_eq!(set["matches"], json!({"count": 3, "partial": false}));
    exceeds(
        &home.send("PUT", "/v1/keys/u/ann/v/3", "{}").await,
        "2 keys",
    );

    let own = json!({"prefix": "u/ann/", "keys": 3, "brief": true}).to_string();
    let set = home.send("PUT", "/v1/quotas", &own).await.json();
    assert_eq!(set["quotas"].as_array().unwrap().len(), 1);
    home.put("/v1/keys/u/ann/v/3", "{}").await;

    home.put("/v1/quotas", r#"{"prefix": "u/{sub}/"}"#).await;
    let left = home.read("/v1/quotas").await;
    assert_eq!(left["quotas"].as_array().unwrap().len(), 1);

    let path = "/v1/schemas?pattern=u/%7Bsub%7D/v/";
    let set = home
        .send("PUT", path, r#"{"required": ["a"]}"#)
        .await
        .json();
    assert_eq!(set["matches"]["count"], 2);
    let refused = home.send("PUT", "/v1/keys/u/eve/v/1", "{}").await;
    assert_eq!(refused.refusal(), "400 schema");
    home.delete("/v1/schemas?pattern=u/*/v/").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_count_with_their_earlier_versions_and_unfinished_uploads() {
    let (home, apps) = open(json!({"prefix": "p/@{sub}/", "bytes": 300_000})).await;
    let put = async |name: &str, text: &str| {
        send(
            &apps,
            "ann",
            &format!("PUT /v1/files/p/@ann/a/{name}"),
            &text.repeat(180_000),
        )
        .await
    };
    put("photo", "a").await.good();
    exceeds(&put("other", "b").await, "300000 bytes:");
    put("photo", "b").await.good();
    put("photo", "c").await.good();

    // Earlier versions yield to a live file, and so does a deleted file.
    for text in ["d", "e", "f"] {
        put("photo", text).await.good();
    }
    let deleted = send(&apps, "ann", "DELETE /v1/files/p/@ann/a/photo", "");
    deleted.await.good();
    put("other", "g").await.good();

    let usage = home.read("/v1/usage?prefix=p/@ann/a/").await;
    let [bytes, past] = ["bytes", "history_bytes"].map(|it| usage["usage"][0][it].as_u64());
    assert!(bytes > Some(180_000) && past < Some(420_000), "{usage}");

    // These uploads announce no length, and break off.
    let body = format!("{:x}\r\n{}\r\nbroken\r\n", 250_000, "x".repeat(250_000));
    until("unfinished uploads have no bound", async || {
        let usage = home.read("/v1/usage?prefix=p/@bob/").await;
        let taken = usage["usage"][0]["history_bytes"].as_u64().unwrap();
        assert!(taken < 1_500_000, "{taken}");
        let request = format!("PUT /v1/files/p/@bob/a/{taken}?upload=u");
        send_with(
            &apps,
            "bob",
            &request,
            "Transfer-Encoding: chunked\r\n",
            body.as_bytes(),
        )
        .await
        .status
            == 507
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_move_within_a_quota_needs_no_room_for_a_copy() {
    let (home, apps) = open(json!({"prefix": "p/@{sub}/", "bytes": 300_000})).await;
    home.put(
        "/v1/quotas",
        r#"{"prefix": "p/@ann/a/small/x", "bytes": 9000}"#,
    )
    .await;
    let transfer = async |method: &str, from: &str, to: &str| {
        let to = format!("Destination: /files/p/@ann/a/{to}\r\n");
        send_with(
            &apps,
            "ann",
            &format!("{method} /files/p/@ann/a/{from}"),
            &to,
            b"",
        )
        .await
    };
    let photo = "a".repeat(180_000);
    send(&apps, "ann", "PUT /v1/files/p/@ann/a/d/1", &photo)
        .await
        .good();
    for (method, from, to, status) in [
        ("COPY", "d/1", "d/x", 507),
        ("MOVE", "d/1", "d/x", 201),
        ("MOVE", "d", "small", 507),
        ("MOVE", "d", "e", 201),
        ("MOVE", "e/x", "2", 201),
        ("MOVE", "2", "3", 201),
    ] {
        assert_eq!(
            transfer(method, from, to).await.status,
            status,
            "{method} {to}"
        );
    }

    // The oldest name has yielded its room to the last move.
    let deleted = send(&apps, "ann", "GET /v1/deleted?prefix=p/@ann/", "").await;
    let deleted = deleted.good().to_string();
    assert!(!deleted.contains("p/@ann/a/d/1") && deleted.contains("p/@ann/a/2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_line_end_in_a_key_starts_no_line_in_a_refusal() {
    let (home, apps) = open(json!({"prefix": "p/@{sub}/*/", "keys": 1})).await;
    let put = async |name| {
        send(
            &apps,
            "ann",
            &format!("PUT /v1/keys/p/@ann/a%0Ab/{name}"),
            "1",
        )
        .await
    };

    put(1).await.good();
    exceeds(&put(2).await, "p/@ann/a\\nb/ has reached its quota");

    apps.0.stop().await;
    home.close().await;
}
