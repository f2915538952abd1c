//! Tests of the HTTP API through its socket.
#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a test says what went wrong by panicking"
)]

mod again;
mod apps;
mod authority;
mod automerge;
mod batch;
mod changes;
mod client;
mod crowded;
mod described;
mod documents;
mod ended_rights;
mod expiry;
mod files;
mod folder_rewinds;
mod folders;
mod follow;
mod forms;
mod gathered;
mod greedy;
mod history;
mod holders;
mod keeping;
mod keys;
mod kinds;
mod large;
mod logs;
mod names;
mod node;
mod projects;
mod query;
mod query_users;
mod queues;
mod quotas;
mod receipts;
mod refusals;
mod resume;
mod sagas;
mod schemas;
mod sessions;
mod sign_in;
mod strong;
mod two_phase;
mod webdav;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use client::{Reply, Stream};
use meshwork_crdt::Merges;
use meshwork_node::setup::{self, SetupOptions};
use meshwork_node::{ByteSize, Mesh, Settings, StoreEngine};
use meshwork_server::http::{Http, HttpConfig};
use serde_json::Value;

/// Waits until a condition holds.
async fn until(why_not: &str, holds: impl AsyncFn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !holds().await {
        assert!(Instant::now() < deadline, "{why_not}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// A node alone in its mesh, with its HTTP API.
struct Home {
    folder: tempfile::TempDir,
    mesh: Mesh,
    http: Http,
    token: String,
}

impl Home {
    async fn open() -> Self {
        Self::with(|_| {}).await
    }

    async fn with(change: impl FnOnce(&mut HttpConfig)) -> Self {
        Self::knowing(Merges::default(), change).await
    }

    /// Starts a node that is the only voter, and therefore the leader.
    async fn voting() -> Self {
        let options = SetupOptions {
            voter: true,
            ..SetupOptions::default()
        };
        let home = Self::found(&options, Merges::default(), |_| {}).await;
        let create = async || {
            let created = home.post("/v1/strong/namespaces", r#"{"name":"n"}"#).await;
            created.status == 200
        };
        until("there is no group", create).await;
        home
    }

    /// Starts a node with custom kinds of an application.
    async fn knowing(merges: Merges, change: impl FnOnce(&mut HttpConfig)) -> Self {
        Self::found(&SetupOptions::default(), merges, change).await
    }

    async fn found(
        options: &SetupOptions,
        merges: Merges,
        change: impl FnOnce(&mut HttpConfig),
    ) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let member = setup::found(folder.path(), "home", options).unwrap();
        Self::start(folder, member.settings, merges, change).await
    }

    /// Starts a node that has joined a mesh while the only other member is offline.
    async fn left_alone() -> Self {
        let founder = Self::open().await;
        let (folder, settings) = founder.admit().await;
        founder.close().await;
        Self::start(folder, settings, Merges::default(), |_| {}).await
    }

    /// Starts another node of the same mesh.
    async fn joined(&self) -> Self {
        let (folder, settings) = self.admit().await;
        Self::start(folder, settings, Merges::default(), |_| {}).await
    }

    async fn admit(&self) -> (tempfile::TempDir, Settings) {
        let ticket = self.mesh.invite(Duration::from_secs(60)).await.unwrap();
        let folder = tempfile::tempdir().unwrap();
        let (options, patience) = (SetupOptions::default(), Duration::from_secs(10));
        let member = setup::join(folder.path(), &ticket, &options, patience).await;
        (folder, member.unwrap().settings)
    }

    async fn start(
        folder: tempfile::TempDir,
        settings: Settings,
        merges: Merges,
        change: impl FnOnce(&mut HttpConfig),
    ) -> Self {
        // Like the program, because a node derives its number of connections from this limit.
        meshwork_base::platform::raise_descriptor_limit();

        let settings = Settings {
            store: StoreEngine::Memory,
            // Content stays on its node, unless a test is about other members.
            room: settings.room.or(Some(ByteSize(0))),
            ..settings
        };
        std::fs::write(Settings::path(folder.path()), settings.to_toml()).unwrap();
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let mesh = Mesh::builder(folder.path())
            .listen(any)
            .merges(merges)
            .start()
            .await
            .unwrap();
        Self::serve(folder, mesh, change)
    }

    fn serve(folder: tempfile::TempDir, mesh: Mesh, change: impl FnOnce(&mut HttpConfig)) -> Self {
        let mut config = HttpConfig {
            folder: folder.path().to_path_buf(),
            listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            faults: false,
        };
        change(&mut config);
        let http = Http::start(mesh.clone(), config).unwrap();
        let token = std::fs::read_to_string(folder.path().join("door.token")).unwrap();
        Self {
            folder,
            mesh,
            http,
            token,
        }
    }

    /// Returns the head of a request with a valid token.
    fn head(&self, method: &str, path: &str, more: &str) -> String {
        client::head(self.http.address(), &self.token, method, path, more)
    }

    async fn send(&self, method: &str, path: &str, body: impl AsRef<[u8]>) -> Reply {
        let body = body.as_ref();
        let length = format!("Content-Length: {}\r\n", body.len());
        client::raw(self.http.address(), &self.head(method, path, &length), body).await
    }

    async fn get(&self, path: &str) -> Reply {
        self.send("GET", path, "").await
    }

    async fn post(&self, path: &str, body: impl AsRef<[u8]>) -> Reply {
        self.send("POST", path, body).await
    }

    /// Sends a `GET` request that must succeed, and returns the JSON of the answer.
    async fn read(&self, path: &str) -> Value {
        self.get(path).await.good()
    }

    /// Sends a `PUT` request that must succeed.
    async fn put(&self, path: &str, body: impl AsRef<[u8]>) -> Value {
        self.send("PUT", path, body).await.good()
    }

    /// Sends a `POST` request that must succeed.
    async fn change(&self, path: &str, body: impl AsRef<[u8]>) -> Value {
        self.post(path, body).await.good()
    }

    /// Sends a `DELETE` request that must succeed.
    async fn delete(&self, path: &str) -> Value {
        self.send("DELETE", path, "").await.good()
    }

    /// Returns the first value of a key.
    async fn value(&self, path: &str) -> Value {
        self.read(path).await["values"][0]["value"].clone()
    }

    /// Sends requests that must be refused. Each has a method with a path, a body, and the refusal.
    async fn refuses(&self, requests: &[(&str, &str, &str)]) {
        for (request, body, refusal) in requests {
            let (method, path) = request.split_once(' ').unwrap();
            let refused = self.send(method, path, body).await;
            assert_eq!(refused.refusal(), *refusal, "{request} {body}");
        }
    }

    async fn watch(&self, prefix: &str) -> (u16, Stream) {
        let path = format!("/v1/watch?prefix={prefix}");
        self.stream("GET", &path).await
    }

    async fn stream(&self, method: &str, path: &str) -> (u16, Stream) {
        let head = self.head(method, path, "");
        Stream::open(self.http.address(), &head).await
    }

    async fn close(self) {
        self.mesh.stop().await;
        self.http.stop().await;
    }
}
