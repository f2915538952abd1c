//! A greedy user takes all that a node gives, while the requests of another user succeed.

use std::any::Any;
use std::net::SocketAddr;

use futures::future::join_all;
use futures::{SinkExt, StreamExt};
use meshwork_server::http::{AppsConfig, Http};
use meshwork_server::internals::TrialIssuer;
use serde_json::json;
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::Message;

use crate::client::{self, Reply, Stream};
use crate::{Home, until};

const LOCK_INFO: &str = "<lockinfo xmlns='DAV:'><lockscope><exclusive/></lockscope></lockinfo>";

/// Something that is open until it is dropped, or the text of its refusal.
type Opened = Result<Box<dyn Any>, String>;

struct User {
    address: SocketAddr,
    name: &'static str,
    token: String,
}

fn serve(home: &Home) -> (Http, [User; 2]) {
    let mut config = AppsConfig::new(home.folder.path().into(), "127.0.0.1:0".parse().unwrap());
    let issuer = TrialIssuer::new(b"");
    let grants = [
        "share p/",
        "write queues/",
        "write u/{sub}/",
        "write k/{sub}/",
        "write f/{sub}/",
        "write n/{sub}/",
    ];
    config.sign_in = Some(issuer.config(&grants).unwrap());
    let http = Http::start_for_apps(&home.mesh, config).unwrap();
    let users = ["ann", "ben"].map(|name| User {
        address: http.address(),
        name,
        token: issuer.token(name),
    });
    (http, users)
}

impl User {
    /// `~` in a request stands for the name of the user.
    fn head(&self, request: &str, more: &str) -> String {
        let (method, path) = request.split_once(' ').unwrap();
        client::head(
            self.address,
            &self.token,
            method,
            &path.replace('~', self.name),
            more,
        )
    }

    async fn send(&self, request: &str, body: &str) -> Reply {
        let head = self.head(request, &format!("Content-Length: {}\r\n", body.len()));
        client::raw(self.address, &head, body.as_bytes()).await
    }

    async fn query(&self, sql: &str, timeout_ms: u64) -> Reply {
        let query = json!({"namespace": "u", "sql": sql, "timeout_ms": timeout_ms});
        self.send("POST /v1/query", &query.to_string()).await
    }

    /// Sends a request with a body, or opens a stream or a socket. `#` stands for the number.
    async fn take(&self, (request, body): (&str, &str), number: usize) -> Opened {
        let request = request.replace('#', &number.to_string());
        if request == "GET /replica" {
            return self.replica().await;
        }
        if body.is_empty() {
            return self.open(&request, "").await;
        }
        let reply = self.send(&request, body).await;
        match reply.status {
            200 | 201 => Ok(Box::new(())),
            _ => Err(String::from_utf8(reply.body).unwrap()),
        }
    }

    async fn open(&self, request: &str, more: &str) -> Opened {
        match Stream::open(self.address, &self.head(request, more)).await {
            (100 | 200, stream) => Ok(Box::new(stream)),
            (_, mut refusal) => Err(refusal.until("}}").await.unwrap()),
        }
    }

    async fn replica(&self) -> Opened {
        let uri = format!("ws://{}/replica?token={}", self.address, self.token);
        let stream = TcpStream::connect(self.address).await.unwrap();
        let secret = *blake3::hash(&stream.local_addr().unwrap().port().to_le_bytes()).as_bytes();
        let (mut socket, _) = tokio_tungstenite::client_async(uri, stream).await.unwrap();
        let hello = json!({"secret": secret, "keep": ["u/"]});
        socket.send(Message::text(hello.to_string())).await.unwrap();
        if let Message::Text(refusal) = socket.next().await.unwrap().unwrap() {
            return Err(refusal.to_string());
        }
        Ok(Box::new(socket))
    }

    /// Takes more until the node names the quota.
    async fn exhaust(&self, request: (&str, &str), quota: &str) -> Vec<Box<dyn Any>> {
        let mut taken = Vec::new();
        while taken.len() < 2_000 {
            match self.take(request, taken.len()).await {
                Ok(more) => taken.push(more),
                Err(refusal) => {
                    let is_named = ["over_quota", self.name, quota]
                        .iter()
                        .all(|it| refusal.contains(it));
                    assert!(is_named && !taken.is_empty(), "{}: {refusal}", request.0);
                    return taken;
                }
            }
        }
        panic!("{} has no share", request.0)
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_greedy_user_leaves_room_for_another() {
    let home = Home::voting().await;
    home.put("/v1/views/u", "{}").await;
    for (prefix, kind, max) in [
        ("u/{sub}/", "bytes", 2_000_000),
        ("k/{sub}/", "keys", 20),
        ("p/@{sub}/", "projects", 5),
    ] {
        home.put(
            "/v1/quotas",
            json!({"prefix": prefix, kind: max}).to_string(),
        )
        .await;
    }
    let (apps, [ann, ben]) = serve(&home);
    let (message, long, large) = ("m".repeat(60_000), "l".repeat(200_000), "l".repeat(300_000));
    let resources = [
        (("PUT /v1/keys/u/~/#", &*large), "bytes"),
        (("PUT /v1/keys/k/~/#", "1"), "keys"),
        (("PUT /v1/keys/p/@~/#/a", "1"), "projects"),
        (("POST /v1/strong/sequences/n/~/#", "{}"), "sequences"),
        (("PUT /v1/strong/keys/n/~/#", &*long), "strong keys"),
        (("LOCK /files/f/~/#", LOCK_INFO), "locks"),
        (("POST /v1/strong/locks/n/~/#?wait_ms=0", ""), "locks"),
        (("GET /v1/watch?prefix=u/~/#", ""), "streams"),
        (("GET /replica", ""), "sockets"),
        (("POST /v1/topics/u/~/#", &*message), "messages"),
    ];
    let mut held = Vec::new();
    for (request, quota) in resources {
        held.extend(ann.exhaust(request, quota).await);
        ben.take(request, 0).await.unwrap();
    }
    ann.send("GET /v1/keys/k/~/0", "").await.good();
    ann.send("DELETE /v1/keys/k/~/0", "").await.good();

    let endless = "WITH n (x) AS (SELECT 1 UNION ALL SELECT x FROM n) SELECT sum(x) FROM n";
    let beside = async {
        until("queries have no share", async || {
            ann.query("SELECT 1", 100).await.status == 429
        })
        .await;
        ben.query("SELECT count(*) FROM u", 5_000).await.good();
    };
    tokio::select! {
        _ = join_all((0..10).map(|_| ann.query(endless, 18_000))) => panic!("the queries are endless"),
        () = beside => {}
    }

    // Bodies that never arrive hold memory, and then all requests of the user.
    let announce = |bytes: usize| format!("Expect: 100-continue\r\nContent-Length: {bytes}\r\n");
    let (largest, small) = (announce(16 << 20), announce(1));
    let mut stalled = futures::stream::FuturesUnordered::new();
    stalled.extend((0..8).map(|_| ann.open("POST /v1/query", &largest)));
    held.extend([
        stalled.next().await.unwrap().unwrap(),
        stalled.next().await.unwrap().unwrap(),
    ]);
    // The first request that has to wait shows that the share is used up.
    let patience = std::time::Duration::from_secs(1);
    while let Ok(Ok(more)) =
        tokio::time::timeout(patience, ann.open("POST /v1/query", &small)).await
    {
        held.push(more);
    }
    for (request, _) in resources {
        ben.take(request, 1).await.unwrap();
    }

    drop((held, stalled));
    for (request, _) in &resources[6..] {
        until(request.0, async || ann.take(*request, 0).await.is_ok()).await;
    }
    apps.stop().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_share_of_strong_keys_holds_on_every_node_until_a_key_is_deleted() {
    let home = Home::voting().await;
    let other = home.joined().await;
    until("the group is unknown", async || {
        other.send("PUT", "/v1/strong/keys/n/a", "1").await.status == 200
    })
    .await;
    let ((here, [ann, mut program]), (there, [roaming, _])) = (serve(&home), serve(&other));
    let long = "l".repeat(250_000);
    assert_eq!(
        ann.exhaust(("PUT /v1/keys/n/~/#", &long), "strong keys")
            .await
            .len(),
        16
    );
    let put = async |user: &User, name| {
        user.send(&format!("PUT /v1/strong/keys/n/ann/{name}"), &long)
            .await
    };
    assert_eq!(put(&roaming, 16).await.refusal(), "507 over_quota");
    put(&roaming, 0).await.good();
    home.delete("/v1/strong/keys/n/ann/1").await;
    put(&roaming, 16).await.good();
    assert_eq!(put(&ann, 1).await.refusal(), "507 over_quota");

    (program.token, _) = crate::apps::token(&home, "program", &json!({"write": ["n/"]})).await;
    put(&program, 1).await.good();
    let locks =
        join_all((0..40).map(|it| program.take(("POST /v1/strong/locks/n/#", ""), it))).await;
    assert!(locks.iter().all(Result::is_ok));
    drop(locks);
    tokio::join!(here.stop(), there.stop());
    tokio::join!(other.close(), home.close());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn the_jobs_of_a_user_take_a_small_part_of_the_strong_group() {
    let home = Home::voting().await;
    let (_apps, [ann, ben]) = serve(&home);
    let push = ("POST /v1/queues/mail", &*"j".repeat(60_000));
    assert_eq!(ann.exhaust(push, "jobs and sagas").await.len(), 140);
    ben.take(push, 0).await.unwrap();
    ben.exhaust(("POST /v1/queues/q#", "j"), "sequences").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_removes_the_names_in_the_shares_of_users() {
    let home = Home::voting().await;
    let (_apps, users) = serve(&home);
    for user in &users {
        user.send("PUT /v1/strong/keys/n/~/a", "1").await.good();
        user.send("POST /v1/strong/sequences/u/~/a", "{}")
            .await
            .good();
    }
    home.delete("/v1/strong/keys/n/ann/a").await;
    home.change("/v1/erasures", r#"{"prefixes": ["u/ann/"]}"#)
        .await;
    let options = meshwork_node::Options::default();
    let mut sets = meshwork_node::Names::new(
        home.mesh.clone(),
        "meshwork.fleet",
        b"share/".to_vec(),
        options,
    );
    let mut stored = String::new();
    while let Some(key) = sets.next().await.unwrap() {
        let found = home
            .mesh
            .read(&key, meshwork_crdt::CausalContext::new(), options)
            .await;
        stored += &String::from_utf8_lossy(&found.unwrap().object.encode());
    }
    assert_eq!(
        ["ann/a", "ben/a"].map(|it| stored.matches(it).count()),
        [0, 2]
    );
}
