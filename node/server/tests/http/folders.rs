//! Synced folders in the HTTP API.

use serde_json::{Value, json};

use crate::apps::{Apps, token};
use crate::{Home, until};

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_is_in_sync_until_it_is_stopped() {
    let home = Home::open().await;
    assert_eq!(home.read("/v1/folders").await, json!({"folders": []}));
    let album = tempfile::tempdir().unwrap();
    let path = album.path().canonicalize().unwrap();
    std::fs::write(path.join("cat.jpg"), "meow").unwrap();
    let folder = json!({"folder": path, "target": "photos"}).to_string();
    let synced = home.change("/v1/folders", &folder).await;
    assert_eq!(synced["target"], "photos/");
    let found = async || -> Value { home.read("/v1/folders").await["folders"][0].clone() };
    let is_synced = async || {
        let folder = found().await;
        folder["state"] == "synced" && folder["files"] == 1
    };
    until("the folder is not in sync", is_synced).await;
    let files = home.read("/v1/files?prefix=photos/").await;
    assert_eq!(files["files"][0]["bytes"], 4);

    let this = json!({"folder": path}).to_string();
    home.change("/v1/folders/pause", &this).await;
    assert_eq!(found().await["state"], "paused");
    home.change("/v1/folders/resume", &this).await;
    until("the folder is not in sync again", is_synced).await;
    home.refuses(&[
        ("POST /v1/folders/confirm", &this, "409 nothing_to_do"),
        ("POST /v1/folders/free", &this, "409 nothing_to_do"),
        ("POST /v1/folders/eat", &this, "404 no_such_route"),
    ])
    .await;
    home.change("/v1/folders/stop", &this).await;
    assert_eq!(home.read("/v1/folders").await, json!({"folders": []}));
    assert_eq!(std::fs::read(path.join("cat.jpg")).unwrap(), b"meow");
    home.refuses(&[("POST /v1/folders/pause", &this, "404 no_such_folder")])
        .await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn folders_that_cannot_be_synced_are_refused() {
    let home = Home::open().await;
    let data = home.folder.path().canonicalize().unwrap();
    let body = |folder: &str, target: &str| json!({"folder": folder, "target": target}).to_string();
    let inside = body(data.join("album").to_str().unwrap(), "photos");
    let sync = "POST /v1/folders";
    home.refuses(&[
        (sync, &inside, "409 nested_folder"),
        (sync, &body("album", "photos"), "400 bad_folder"),
        (
            sync,
            &body("/no/such/album", "photos"),
            "404 no_such_folder",
        ),
        (sync, &body("/tmp/album", "no photos"), "400 bad_key"),
        (
            sync,
            r#"{"folder": "/tmp/album", "target": "photos", "quota_bytes": 1}"#,
            "400 bad_body",
        ),
    ])
    .await;
    // Other machines must not reach the files of the node's user.
    let apps = Apps::open(&home);
    let (admin, _) = token(&home, "admin", &json!({"admin": true})).await;
    let refused = apps.send(&admin, "GET /v1/folders", "").await;
    assert_eq!(refused.refusal(), "403 only_here");
    apps.0.stop().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_token_in_the_data_folder_controls_folders() {
    let (mut home, album) = (Home::open().await, tempfile::tempdir().unwrap());
    let (admin, _) = token(&home, "admin", &json!({"admin": true})).await;
    let link = home.change("/v1/dashboard", "").await.to_string();
    let dashboard = link[link.find("mwd_").unwrap()..][..68].to_owned();

    let folder = json!({"folder": album.path(), "target": "photos"}).to_string();
    for shown in [admin, dashboard] {
        home.token = shown;
        home.read("/v1/status").await;
        home.refuses(&[
            ("GET /v1/folders", "", "403 not_granted"),
            ("GET /v1/folders/rewind", "", "403 not_granted"),
            ("POST /v1/folders", &folder, "403 not_granted"),
            ("POST /v1/folders/stop", "{}", "403 not_granted"),
        ])
        .await;
    }
    assert_eq!(std::fs::read_dir(album.path()).unwrap().count(), 0);
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_folder_is_not_in_sync_while_its_node_lacks_the_grant() {
    let (home, album) = (Home::open().await, tempfile::tempdir().unwrap());
    let other = home.joined().await;
    let folder = json!({"folder": album.path().canonicalize().unwrap(), "target": "photos"});
    other.change("/v1/folders", folder.to_string()).await;
    for (grant, state) in [
        ("photos/", "synced"),
        ("bank/", "failed"),
        ("photos/", "synced"),
    ] {
        let limits = json!({"member": other.mesh.id().to_string(), "write": [grant]}).to_string();
        until(grant, async || {
            home.post("/v1/members/limit", &limits).await.status == 200
        })
        .await;
        until(state, async || {
            other.read("/v1/folders").await["folders"][0]["state"] == state
        })
        .await;
    }
    tokio::join!(other.close(), home.close());
}
