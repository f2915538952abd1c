//! Rights end completely, and a new right does not reach into the past.

use std::time::Duration;

use data_encoding::BASE64;
use meshwork_base::admission::Ticket;
use meshwork_store::file_value::{FileBody, FileValue};
use meshwork_sync::Key;
use serde_json::json;

use crate::client::{self, Reply, Stream};
use crate::projects::{MEMBERS, REMOVE_BOB, ROOF, User, WATCH, open};
use crate::{Home, apps, until};

const DELETE: &str = "DELETE /v1/projects?project=*";
const LOCK: &str = "<lockinfo xmlns=\"DAV:\"><lockscope><exclusive/></lockscope></lockinfo>";

impl User<'_> {
    /// Sends a request in which `*` stands for the project.
    async fn call(&self, request: &str, body: impl AsRef<[u8]>) -> Reply {
        let (request, body) = (request.replace('*', ROOF), body.as_ref());
        let (method, path) = request.split_once(' ').unwrap();
        let length = format!("Content-Length: {}\r\n", body.len());
        let head = client::head(self.apps.0.address(), &self.token, method, path, &length);
        client::raw(self.apps.0.address(), &head, body).await
    }

    async fn admit(&self, writer: &Self) {
        // The history is dated in milliseconds.
        tokio::time::sleep(Duration::from_millis(5)).await;
        writer
            .join(&self.invite(ROOF, "writer").await.good())
            .await
            .good();
        tokio::time::sleep(Duration::from_millis(5)).await;
    }

    async fn open_stream(&self, method: &str, path: &str, more: &str) -> Stream {
        let head = client::head(self.apps.0.address(), &self.token, method, path, more);
        Stream::open(self.apps.0.address(), &head).await.1
    }

    /// Returns the length of a list in an answer.
    async fn count(&self, request: &str, list: &str) -> usize {
        self.call(request, "").await.good()[list]
            .as_array()
            .unwrap()
            .len()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_value_of_a_file_gives_no_content_to_another_key() {
    let home = Home::voting().await;
    let apps = open(&home);
    let [ann, bob] = ["ann", "bob"].map(|it| User::at(&apps, it));
    let content = vec![7; 100_000];
    ann.call("PUT /v1/files/*plan", &content).await.good();
    let listed = ann.call("GET /v1/keys/*plan?raw=1", "").await.body;
    let file = FileValue::decode(&Key::parse("p/@ann/roof/plan").unwrap(), &listed).unwrap();
    let own = Key::parse("p/@bob/a/plan").unwrap();
    let inline = FileValue {
        bytes: 0,
        body: FileBody::Inline(Vec::new()),
        ..file.clone()
    };
    bob.call("PUT /v1/keys/p/@bob/a/plan", inline.encode(&own))
        .await
        .good();
    let value = json!({"base64": BASE64.encode(&file.encode(&own))});
    let put = json!({"op": "put", "value": value});
    let batch = json!({"changes": [{"key": "p/@bob/a/plan", "put": value}]});
    for (request, body) in [
        ("PUT /v1/keys/p/@bob/a/plan", file.encode(&own)),
        ("PUT /v1/keys/p/@bob/a/plan?seen=1", file.encode(&own)),
        ("POST /v1/keys/p/@bob/a/plan", put.to_string().into()),
        (
            "POST /v1/keys/p/@bob/a/plan",
            json!([{"op": "beside", "then": put}]).to_string().into(),
        ),
        ("POST /v1/changes", batch.to_string().into()),
    ] {
        let answer = bob.call(request, body).await.json().to_string();
        assert!(answer.contains("not_granted"), "{request}: {answer}");
    }
    home.change("/v1/strong/namespaces", r#"{"name":"bank"}"#)
        .await;
    home.put(
        "/v1/strong/keys/bank/a",
        file.encode(&Key::parse("bank/a").unwrap()),
    )
    .await;
    assert_eq!(home.get("/v1/files/bank/a").await.status, 409);

    // An undo writes the earlier value again, but only from the visible history.
    ann.call("DELETE /v1/files/*plan", "").await.good();
    ann.admit(&bob).await;
    assert_eq!(bob.call("PUT /v1/keys/*plan", &listed).await.status, 403);
    ann.call("PUT /v1/keys/*plan", &listed).await.good();
    assert!(bob.call("GET /v1/files/*plan", "").await.body == content);
    apps.0.stop().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_sees_only_the_history_since_it_joined() {
    let home = Home::open().await;
    let apps = open(&home);
    let [ann, bob] = ["ann", "bob"].map(|it| User::at(&apps, it));
    let mut cursors = Vec::new();
    for (path, restart) in [
        (WATCH.into(), "missed"),
        (format!("{WATCH}&from=now"), "snapshot"),
    ] {
        let mut stream = ann.open_stream("GET", &path, "").await;
        stream.until("id: ").await.unwrap();
        let id = stream.until("\n").await.unwrap();
        cursors.push((path, format!("Last-Event-ID: {}\r\n", id.trim()), restart));
    }
    for (request, value) in [
        ("PUT /v1/keys/*secret", "secret"),
        ("DELETE /v1/keys/*secret", ""),
        ("PUT /v1/keys/*offer", "secret"),
        ("PUT /v1/keys/*offer", "public"),
    ] {
        ann.call(request, value).await.good();
    }
    ann.admit(&bob).await;
    ann.call("DELETE /v1/keys/*offer", "").await.good();
    for (request, list, counts) in [
        ("GET /v1/versions/*secret", "versions", [1, 0]),
        ("GET /v1/versions/*offer", "versions", [2, 1]),
        ("GET /v1/deleted?prefix=*", "deleted", [2, 1]),
    ] {
        assert_eq!(
            [
                ann.count(request, list).await,
                bob.count(request, list).await
            ],
            counts,
            "{request}"
        );
    }
    let past = ann.call("GET /v1/versions/*secret", "").await.good();
    let id = past["versions"][0]["version"].as_str().unwrap();
    for request in [
        &format!("GET /v1/versions/*secret?version={id}"),
        &format!("POST /v1/undelete/*secret?version={id}"),
        "POST /v1/undelete/*secret?at_ms=1",
        "POST /v1/undelete/*secret",
    ] {
        assert_eq!(bob.call(request, "").await.refusal(), "404 no_version");
    }
    bob.call("POST /v1/undelete/*offer?at_ms=1", "")
        .await
        .good();
    assert_eq!(
        bob.call("GET /v1/keys/*offer?raw=1", "").await.body,
        b"public"
    );
    for (path, cursor, restart) in cursors {
        let mut stream = ann.open_stream("GET", &path, &cursor).await;
        stream.until("secret").await.unwrap();
        let mut stream = bob.open_stream("GET", &path, &cursor).await;
        assert!(!stream.until(restart).await.unwrap().contains("secret"));
    }
    apps.0.stop().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_webdav_lock_ends_with_its_membership_or_token() {
    let home = Home::open().await;
    let apps = open(&home);
    let [ann, bob] = ["ann", "bob"].map(|it| User::at(&apps, it));
    let (token, id) = apps::token(&home, "tool", &json!({"write": ["p/"]})).await;
    let tool = User { apps: &apps, token };
    ann.call("PUT /v1/files/*plan", "1").await.good();
    ann.admit(&bob).await;
    assert_eq!(bob.call("LOCK /files/*plan", LOCK).await.status, 200);
    assert_eq!(tool.call("LOCK /files/*plan", LOCK).await.status, 423);
    ann.call(REMOVE_BOB, "").await.good();
    ann.admit(&bob).await;
    assert_eq!(tool.call("LOCK /files/*plan", LOCK).await.status, 200);
    assert_eq!(ann.call("DELETE /files/*", "").await.status, 423);
    home.delete(&format!("/v1/tokens/{id}")).await;
    assert_eq!(ann.call("DELETE /files/*", "").await.status, 204);
    apps.0.stop().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_project_with_the_name_of_a_deleted_one_inherits_nothing() {
    let home = Home::voting().await;
    let apps = open(&home);
    let [ann, bob] = ["ann", "bob"].map(|it| User::at(&apps, it));
    for request in [
        "PUT /v1/keys/*old",
        "DELETE /v1/keys/*old",
        "PUT /v1/files/*plan",
        "PUT /v1/keys/p/@ann/roof2/a",
    ] {
        ann.call(request, "").await.good();
    }
    ann.admit(&bob).await;
    let mut locks = Vec::new();
    for (user, name) in [(&ann, "a"), (&bob, "b")] {
        let path = format!("/v1/strong/locks/{ROOF}{name}");
        let mut stream = user.open_stream("POST", &path, "").await;
        stream.until("granted").await.unwrap();
        locks.push((path, stream));
    }
    let unused = ann.invite(ROOF, "reader").await.good();
    assert_eq!(ann.call("LOCK /files/*plan", LOCK).await.status, 200);
    assert_eq!(bob.call(DELETE, "").await.refusal(), "403 not_granted");
    assert_eq!(
        ann.call("DELETE /v1/projects?project=p/@ann/", "")
            .await
            .refusal(),
        "400 bad_project"
    );
    for _ in 0..2 {
        assert_eq!(ann.call(DELETE, "").await.good()["confirmed"], true);
    }

    for (path, mut stream) in locks {
        stream.until("rights_changed").await.unwrap();
        until("a lock stays", async || {
            home.read(&path).await["holders"] == json!([])
        })
        .await;
    }
    for (request, list) in [
        ("GET /v1/files?prefix=*", "files"),
        ("GET /v1/deleted?prefix=*", "deleted"),
        ("GET /v1/versions/*old", "versions"),
        ("GET /v1/versions/*plan", "versions"),
        (MEMBERS, "members"),
    ] {
        assert_eq!(ann.count(request, list).await, 0, "{request}");
    }
    ann.call("PUT /v1/files/*plan", "new").await.good();
    for status in [200, 423] {
        assert_eq!(ann.call("LOCK /files/*plan", LOCK).await.status, status);
    }
    assert_eq!(bob.join(&unused).await.refusal(), "404 no_invitation");
    assert_eq!(bob.call("GET /v1/files/*plan", "").await.status, 403);
    home.read("/v1/keys/p/@ann/roof2/a").await;
    home.delete("/v1/projects?project=p/@ann/roof2/").await;
    assert_eq!(home.get("/v1/keys/p/@ann/roof2/a").await.status, 404);
    apps.0.stop().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_without_its_content_replaces_no_file() {
    let home = Home::open().await;
    let apps = open(&home);
    let ann = User::at(&apps, "ann");
    ann.call("PUT /v1/files/*plan", vec![1; 100_000])
        .await
        .good();
    let listed = ann.call("GET /v1/keys/*plan?raw=1", "").await.body;
    ann.call("PUT /v1/files/*plan", "good").await.good();
    std::fs::remove_dir_all(home.folder.path().join("content")).unwrap();
    let restored = ann.call("POST /v1/undelete/*plan?replace=1", "").await;
    assert_eq!(restored.refusal(), "409 no_content");
    assert_eq!(ann.call("PUT /v1/keys/*plan", &listed).await.status, 403);
    assert_eq!(ann.call("GET /v1/files/*plan", "").await.body, b"good");
    apps.0.stop().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_projects_leave_no_contents() {
    let home = Home::open().await;
    let apps = open(&home);
    let ann = User::at(&apps, "ann");
    for round in 0..12 {
        for byte in [round, 100 + round] {
            ann.call("PUT /v1/files/*plan", vec![byte; 100_000])
                .await
                .good();
        }
        ann.call(DELETE, "").await.good();
    }
    until("contents stay", async || home.contents() == 0).await;
    apps.0.stop().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_project_of_claims_is_not_deleted_and_keeps_its_members() {
    let home = Home::voting().await;
    home.change("/v1/claims", r#"{"name":"p"}"#).await;
    let apps = open(&home);
    let [ann, bob] = ["ann", "bob"].map(|it| User::at(&apps, it));
    ann.call("PUT /v1/claims/*seat", "1").await.good();
    ann.admit(&bob).await;
    assert_eq!(ann.call(DELETE, "").await.refusal(), "409 written_once");
    assert_eq!(ann.count(MEMBERS, "members").await, 1);
    apps.0.stop().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fresh_start_hides_deleted_passages_from_a_new_member() {
    let home = Home::open().await;
    let apps = open(&home);
    let [ann, bob] = ["ann", "bob"].map(|it| User::at(&apps, it));
    let warns = async || ann.invite(ROOF, "reader").await.good()["warning"].is_string();
    let edit = async |body: &str| ann.call("POST /v1/docs/*note", body).await;
    let has_secret = async |user: &User<'_>| {
        let whole = user.call("POST /v1/docs/*note/missing", "").await.body;
        whole.windows(6).any(|it| it == b"secret")
    };
    let fresh = r#"{"fresh_start":true}"#;
    ann.call("PUT /v1/keys/*title", "1").await.good();
    assert!(!warns().await);
    edit(r#"{"splices":[{"at":0,"insert":"secret tiles"}]}"#)
        .await
        .good();
    edit(r#"{"splices":[{"at":0,"delete":7}]}"#).await.good();
    assert!(warns().await && has_secret(&ann).await);
    edit(fresh).await.good();
    ann.admit(&bob).await;
    assert!(!has_secret(&bob).await);
    assert_eq!(
        bob.call("GET /v1/docs/*note", "").await.good()["text"],
        "tiles"
    );
    assert_eq!(
        ann.call("POST /v1/docs/*title", fresh).await.refusal(),
        "409 no_text"
    );
    ann.call("PATCH /v1/docs/*note", r#"{"done":1}"#)
        .await
        .good();
    assert_eq!(edit(fresh).await.refusal(), "409 no_text");
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fresh_start_drops_removed_names_and_keeps_late_edits() {
    use meshwork_crdt::{ActorSeed, Limits, Object, ReplicaId, Text};

    let home = Home::open().await;
    let apps = open(&home);
    let ann = User::at(&apps, "ann");
    let good = async |request: &str, body: &str| ann.call(request, body).await.good();
    let fresh = r#"{"fresh_start":true}"#;
    good("PUT /v1/keys/*task", r#"{"a":1,"secret":2}"#).await;
    good("PATCH /v1/keys/*task?merge=1", r#"{"secret":null}"#).await;
    assert!(ann.invite(ROOF, "reader").await.good()["warning"].is_string());
    good("POST /v1/docs/*task", fresh).await;
    assert!(ann.invite(ROOF, "reader").await.good()["warning"].is_null());
    let stored = ann.call("POST /v1/docs/*task/missing", "").await.body;
    let stored = String::from_utf8_lossy(&stored);
    assert!(stored.contains(r#"{"a":1}"#) && !stored.contains("secret"));

    for _ in 0..3 {
        good(
            "POST /v1/docs/*note",
            r#"{"splices":[{"at":0,"insert":"a"}]}"#,
        )
        .await;
    }
    let old = ann.call("POST /v1/docs/*note/missing", "").await.body;
    let old = Object::decode(&old, &Limits::DEFAULT).unwrap();
    let seed = ActorSeed::new(ReplicaId::from_bytes([7; 8]), 1);
    let mut text = Text::open(old.as_document().unwrap(), old.version(), seed);
    text.push_str(" late").unwrap();
    good("POST /v1/docs/*note", fresh).await;
    ann.call("POST /v1/docs/*note/chunks", text.commit().unwrap())
        .await
        .good();
    let shown = good("GET /v1/docs/*note", "").await;
    assert!(
        shown["text"].as_str().unwrap().contains("aaa late"),
        "{shown}"
    );
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fresh_start_without_history_reports_late_edits_or_is_refused() {
    use meshwork_crdt::{ActorSeed, Limits, Object, ReplicaId, Text};

    let home = Home::open().await;
    let (path, fresh) = ("/v1/docs/a/note", r#"{"fresh_start":true}"#);
    home.put("/v1/namespaces/a", r#"{"history_ms":0}"#).await;
    home.change(path, r#"{"splices":[{"at":0,"insert":"old"}]}"#)
        .await;
    let old = home.post("/v1/docs/a/note/missing", "").await.body;
    let old = Object::decode(&old, &Limits::DEFAULT).unwrap();
    let seed = ActorSeed::new(ReplicaId::from_bytes([7; 8]), 1);
    let mut text = Text::open(old.as_document().unwrap(), old.version(), seed);
    home.change(path, fresh).await;
    assert!(home.read(path).await["waiting_edits"].is_null());
    for typed in ["too ", "late"] {
        text.push_str(typed).unwrap();
        home.change("/v1/docs/a/note/chunks", text.commit().unwrap())
            .await;
    }
    assert_eq!(home.read(path).await["waiting_edits"], json!(["too late"]));
    assert_eq!(home.post(path, fresh).await.refusal(), "409 no_text");
    let mixed = r#"{"fresh_start":true,"splices":[]}"#;
    assert_eq!(home.post(path, mixed).await.refusal(), "400 bad_json");
    // A field makes automerge open the document.
    home.send("PATCH", path, r#"{"done":1}"#).await.good();
    assert_eq!(home.read(path).await["waiting_edits"], json!(["too late"]));

    let refuses = async |reason: &str| {
        let answer = home.post(path, fresh).await;
        answer.status == 503 && answer.json().to_string().contains(reason)
    };
    let other = home.joined().await;
    until("no history is needed", async || refuses("--history").await).await;
    other.close().await;
    until("no member is missed", async || {
        refuses("an unreachable member").await
    })
    .await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tickets_end_with_their_token() {
    let home = Home::open().await;
    let apps = open(&home);
    let (token, id) = apps::token(&home, "inviter", &json!({"invite": true})).await;
    let inviter = User { apps: &apps, token };
    let mut tickets = Vec::<Ticket>::new();
    for terms in ["{}", r#"{"uses":2}"#, r#"{"leaf":true,"write":["a/"]}"#] {
        let made = inviter.call("POST /v1/invites", terms).await.good();
        assert!(made["expires_s"].as_u64().unwrap() <= meshwork_base::wall_clock::now_s() + 60);
        tickets.extend(made["ticket"].as_str().unwrap().parse::<Ticket>());
    }
    home.change("/v1/invites", "").await;
    let usable = async || {
        home.mesh
            .tickets()
            .await
            .unwrap()
            .iter()
            .filter(|it| !it.revoked)
            .count()
    };
    assert_eq!((usable().await, tickets.len()), (4, 2));
    home.mesh.revoke_token(&id).await.unwrap();
    assert_eq!(usable().await, 1);
    for ticket in tickets {
        let (folder, options) = (tempfile::tempdir().unwrap(), Default::default());
        let joined =
            meshwork_node::setup::join(folder.path(), &ticket, &options, Duration::from_secs(2));
        assert!(joined.await.is_err());
    }
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_needs_the_right_to_read_its_logs() {
    let home = Home::open().await;
    let apps = open(&home);
    let rights = json!({"write": ["collectors/a"], "read": ["orders/1"]});
    let (token, _) = apps::token(&home, "collector", &rights).await;
    let collector = User { apps: &apps, token };

    for (path, status) in [
        ("collectors/a?prefix=orders/1", 200),
        ("collectors/a?prefix=orders/", 403),
        ("collectors/b?prefix=orders/1", 403),
    ] {
        let answer = collector
            .call(&format!("GET /v1/consumers/{path}"), "")
            .await;
        assert_eq!(answer.status, status, "{path}");
    }
}
