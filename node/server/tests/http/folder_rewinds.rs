//! Rewinds of synced folders in the HTTP API.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{Home, Mesh, until};

/// A node with a small history, and a synced folder.
struct SmallHistory {
    home: Home,
    album: PathBuf,
    _root: TempDir,
}

impl SmallHistory {
    async fn open() -> Self {
        let (folder, root) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let mut config = meshwork_protocol::NodeConfig::default();
        config.replication.history_bytes_max = 1 << 20;
        let listen = SocketAddr::from(([127, 0, 0, 1], 0));
        let mesh = Mesh::builder(folder.path()).or_found("home").listen(listen);
        let mesh = mesh.config(config).start().await.unwrap();
        let home = Home::serve(folder, mesh, |_| {});

        let album = root.path().canonicalize().unwrap();
        let synced = json!({"folder": album, "target": "photos"});
        home.change("/v1/folders", synced.to_string()).await;
        Self {
            home,
            album,
            _root: root,
        }
    }

    /// Writes files, and returns a time after that.
    async fn write(&self, count: usize, content: &[u8]) -> u128 {
        for number in 0..count {
            let path = format!("/v1/files/photos/{number}");
            let written = self.home.send("PUT", &path, content).await;
            assert!(written.status < 300);
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        tokio::time::sleep(Duration::from_millis(10)).await;
        now.as_millis()
    }

    /// Returns the plan once the folder has sent and fetched all files.
    async fn plan(&self, files: usize, at_ms: u128) -> Value {
        until("the folder is not in sync", async || {
            let folder = &self.home.read("/v1/folders").await["folders"][0];
            folder["state"] == "synced" && folder["files"] == files
        })
        .await;

        let folder = self.album.display();
        let path = format!("/v1/folders/rewind?folder={folder}&at_ms={at_ms}");
        self.home.read(&path).await
    }

    async fn apply(&self, files: &Value) -> Value {
        let body = json!({"folder": self.album, "files": files}).to_string();
        self.home.change("/v1/folders/rewind", body).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_listing_of_deleted_keys_reports_those_that_the_history_has_dropped() {
    let node = SmallHistory::open().await;
    let lost = async || node.home.read("/v1/deleted?prefix=notes/").await["lost_until_ms"].is_u64();

    for number in 0..20 {
        assert!(number > 2 || !lost().await);
        let path = format!("/v1/keys/notes/{number}");
        node.home.send("PUT", &path, &[b'n'; 100_000]).await.good();
        node.home.delete(&path).await;
    }
    until("the listing seems complete", lost).await;
    node.home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plan_names_a_version_that_stands_for_a_thinned_one() {
    let node = SmallHistory::open().await;
    node.write(1, b"first").await;
    let mut times = Vec::new();
    for number in 0..30 {
        times.push(node.write(1, &[number]).await);
    }

    // A new minute keeps one further version, so only one of two neighbours has to be thinned out.
    until("each version seems to be exact", async || {
        let plans = [node.plan(1, times[5]).await, node.plan(1, times[6]).await];
        plans
            .iter()
            .any(|it| it["files"][0]["replaced_ms"].is_u64())
    })
    .await;
    node.home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_history_deletes_no_file_and_restores_each_promised_version() {
    let node = SmallHistory::open().await;
    let good = [b'g'; 10_000];
    let at_ms = node.write(150, &good).await;
    // Each restore adds one of these versions to the history, which displaces three good ones.
    node.write(150, &[b'b'; 30_000]).await;

    // The history drops a round of states some time after their writes.
    until("the history keeps too much", async || {
        let plan = node.plan(150, at_ms).await;
        tokio::time::sleep(Duration::from_millis(200)).await;
        plan["kept"] != json!([]) && plan == node.plan(150, at_ms).await
    })
    .await;
    let plan = node.plan(150, at_ms).await;
    let files = plan["files"].as_array().unwrap();
    assert!(files.len() > 50 && files.iter().all(|it| it["action"] == "replace"));
    assert_eq!(files.len() + plan["kept"].as_array().unwrap().len(), 150);
    assert!(u128::from(plan["complete_since_ms"].as_u64().unwrap()) > at_ms);

    assert_eq!(node.apply(&plan["files"]).await, json!({"kept": []}));
    for file in files {
        let path = format!("/v1/files/{}", file["key"].as_str().unwrap());
        assert!(node.home.get(&path).await.body == good, "{path}");
    }
    node.home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_failed_restore_each_renamed_file_has_exactly_one_name() {
    let node = SmallHistory::open().await;
    let at_ms = node.write(2, b"photo").await;
    for n in 0..2 {
        node.home
            .send("PUT", &format!("/v1/files/photos/new{n}"), "photo")
            .await;
        node.home
            .send("DELETE", &format!("/v1/files/photos/{n}"), "")
            .await;
    }
    let lists_all = async || node.plan(2, at_ms).await["files"][3]["action"] == "delete";
    until("the plan lacks a new name", lists_all).await;
    let plan = node.plan(2, at_ms).await;

    let key = meshwork_sync::Key::parse("photos/0").unwrap();
    let purged = node.home.mesh.purge_history(&key, Duration::from_secs(10));
    purged.await.unwrap();
    node.apply(&plan["files"]).await;

    let mut present = Vec::new();
    for name in ["0", "1", "new0", "new1"] {
        if node
            .home
            .get(&format!("/v1/files/photos/{name}"))
            .await
            .body
            == b"photo"
        {
            present.push(name);
        }
    }
    assert_eq!(present, ["1", "new1"]);
    node.home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_file_keeps_its_new_name_if_the_old_one_cannot_be_restored() {
    let node = SmallHistory::open().await;
    let at_ms = node.write(1, b"photo").await;
    node.home.send("PUT", "/v1/files/photos/new", "photo").await;
    node.home.send("DELETE", "/v1/files/photos/0", "").await;
    let lists_both = async || node.plan(1, at_ms).await["files"][1]["action"] == "delete";
    until("the plan lacks the new name", lists_both).await;
    let plan = node.plan(1, at_ms).await;

    let (key, timeout) = (
        meshwork_sync::Key::parse("photos/0").unwrap(),
        Duration::from_secs(10),
    );
    node.home.mesh.purge_history(&key, timeout).await.unwrap();
    let applied = node.apply(&plan["files"]).await;
    assert_eq!(applied["kept"].as_array().unwrap().len(), 2, "{applied}");
    assert_eq!(node.home.get("/v1/files/photos/new").await.body, b"photo");

    let foreign = json!({"folder": node.album, "files": [{"key": "bank/a", "action": "delete"}]});
    let request = (
        "POST /v1/folders/rewind",
        &*foreign.to_string(),
        "400 bad_body",
    );
    node.home.refuses(&[request]).await;
    node.home.close().await;
}
