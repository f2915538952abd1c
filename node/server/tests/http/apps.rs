//! The API for applications: the rights of tokens, the allowed origins, and messages to topics.

use std::path::PathBuf;
use std::time::Duration;

use meshwork_server::http::{AppsConfig, Http, StartHttp};
use serde_json::{Value, json};

use crate::client::{self, Reply, Stream};
use crate::{Home, until};

/// The API for applications of one node.
pub(crate) struct Apps(pub(crate) Http);

impl Apps {
    pub(crate) fn open(home: &Home) -> Self {
        let any = "127.0.0.1:0".parse().unwrap();
        let mut config = AppsConfig::new(home.folder.path().into(), any);
        config.origins = vec!["https://todo.example".into()];
        Self(Http::start_for_apps(&home.mesh, config).unwrap())
    }

    /// Sends a request without a body, such as `GET /v1/names`.
    pub(crate) async fn send(&self, token: &str, request: &str, more: &str) -> Reply {
        let (method, path) = request.split_once(' ').unwrap();
        let head = client::head(self.0.address(), token, method, path, more);
        client::raw(self.0.address(), &head, b"").await
    }

    /// Repeats a request until its answer has this status.
    async fn answers(&self, token: &str, request: &str, status: u16) {
        let answered = async || self.send(token, request, "").await.status == status;
        until(request, answered).await;
    }
}

/// Creates a token with these grants. Returns the token and its id.
pub(crate) async fn token(home: &Home, name: &str, grants: &Value) -> (String, String) {
    let mut wanted = json!({"name": name, "valid_ms": 60_000});
    let grants = grants.as_object().unwrap().clone();
    wanted.as_object_mut().unwrap().extend(grants);
    let made = home.change("/v1/tokens", &wanted.to_string()).await;
    let text = |name: &str| made[name].as_str().unwrap().to_owned();
    (text("token"), text("id"))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_allows_what_it_says_on_every_node_until_it_is_revoked() {
    let home = Home::open().await;
    let other = home.joined().await;
    let grants = json!({"write": ["notes/"], "read": ["stats/day"]});
    let (todo, id) = token(&home, "todo", &grants).await;
    let doors = [Apps::open(&home), Apps::open(&other)];
    doors[1]
        .answers(&todo, "GET /v1/names?prefix=notes/", 200)
        .await;
    let own = doors[1].send(&todo, "GET /v1/token", "").await.good();
    let may = json!(["write notes/", "read stats/day"]);
    assert_eq!((&own["name"], &own["may"]), (&json!("todo"), &may));
    for door in &doors {
        for (allowed, request) in [
            (true, "PUT /v1/keys/notes/a"),
            (true, "GET /v1/keys/notes/a"),
            (true, "GET /v1/names?prefix=stats/day-1"),
            (false, "PUT /v1/keys/stats/day"),
            (false, "GET /v1/names?prefix=stats/"),
            (false, "GET /v1/names"),
            (false, "GET /v1/status"),
            (false, "POST /v1/invites"),
            (false, "POST /v1/tokens"),
            (false, "POST /v1/stop"),
        ] {
            let reply = door.send(&todo, request, "").await;
            match allowed {
                true => assert_eq!(reply.status, 200, "{request}"),
                false => assert_eq!(reply.refusal(), "403 not_granted", "{request}"),
            }
        }
    }
    let revoked = home.delete(&format!("/v1/tokens/{id}")).await;
    assert_eq!(revoked["revoked"], true);
    let refused = doors[0].send(&todo, "GET /v1/keys/notes/a", "").await;
    assert_eq!(refused.refusal(), "401 token");
    doors[1].answers(&todo, "GET /v1/keys/notes/a", 401).await;
    assert_eq!(home.read("/v1/tokens").await["tokens"], json!([]));
    for door in doors {
        door.0.stop().await;
    }
    other.close().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_of_named_origins_may_ask_and_others_may_not() {
    let home = Home::open().await;
    let apps = Apps::open(&home);
    let (token, _) = token(&home, "page", &json!({"write": ["notes/"]})).await;
    let origin = |reply: &Reply| reply.field("access-control-allow-origin");
    let page = "https://todo.example";
    let asks = format!("Origin: {page}\r\nAccess-Control-Request-Method: PUT\r\n");
    let allowed = apps.send("", "OPTIONS /v1/keys/notes/a", &asks).await;
    assert_eq!((allowed.status, origin(&allowed)), (204, Some(page.into())));
    let names = format!("GET /v1/names?prefix=notes/&token={token}");
    let from = |page: &str| format!("Origin: {page}\r\n");
    let answered = apps.send("", &names, &from(page)).await;
    answered.good();
    assert_eq!(origin(&answered), Some(page.into()));
    let refused = apps.send("", &names, &from("https://evil.example")).await;
    assert_eq!(refused.refusal(), "403 origin");
    assert_eq!(origin(&refused), None);
    let dashboard = apps.send("", "GET /", "").await;
    assert_eq!(dashboard.status, 200);
    let policy = dashboard.field("content-security-policy").unwrap();
    assert!(policy.starts_with("default-src 'none'"));
    // The API for local programs has no dashboard, and accepts no tokens in addresses.
    assert_eq!(home.get("/files/").await.status, 404);
    let bare = format!("{names} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    let refused = client::raw(home.http.address(), &bare, b"").await;
    assert_eq!(refused.status, 401);
    apps.0.stop().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn other_machines_need_tls_or_a_word_that_they_do_not() {
    let home = Home::open().await;
    let start = |change: fn(&mut AppsConfig)| {
        let everywhere = "0.0.0.0:0".parse().unwrap();
        let mut config = AppsConfig::new(home.folder.path().into(), everywhere);
        change(&mut config);
        Http::start_for_apps(&home.mesh, config)
    };
    assert!(matches!(start(|_| {}), Err(StartHttp::InClear { .. })));
    let origin = start(|config| {
        config.listen = "127.0.0.1:0".parse().unwrap();
        config.origins = vec!["todo.example/path".into()];
    });
    assert!(matches!(origin, Err(StartHttp::BadOrigin { .. })));
    let certificate = start(|config| {
        config.certificate = Some(meshwork_net::WebCertificate {
            chain: PathBuf::from("/no/such/file"),
            key: PathBuf::from("/no/such/file"),
        });
    });
    assert!(matches!(certificate, Err(StartHttp::Certificate(_))));
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_published_is_heard_on_other_nodes_and_kept_nowhere() {
    let home = Home::open().await;
    let other = home.joined().await;
    let (status, mut heard) = other.stream("GET", "/v1/topics?prefix=notes/").await;
    assert_eq!(status, 200);
    let said = async {
        loop {
            home.change("/v1/topics/notes/here", "ann").await;
            let next = tokio::time::timeout(Duration::from_millis(200), next(&mut heard));
            if let Ok(message) = next.await {
                return message;
            }
        }
    };
    let message = tokio::time::timeout(Duration::from_secs(20), said)
        .await
        .unwrap();
    let from = home.mesh.id().to_string();
    let expected = json!({"topic": "notes/here", "message": "ann", "from": from});
    assert_eq!(message, expected);
    assert_eq!(home.read("/v1/names").await["names"], json!([]));
    let long = "x".repeat((64 << 10) + 1);
    let refused = home.send("POST", "/v1/topics/notes/here", long).await;
    assert_eq!(refused.refusal(), "413 too_large");
    drop(heard);
    other.close().await;
    home.close().await;
}

async fn next(stream: &mut Stream) -> Value {
    loop {
        let event = stream.until("\n\n").await.unwrap();
        if let Some((_, data)) = event.split_once("data: ") {
            return serde_json::from_str(data.trim()).unwrap();
        }
    }
}
