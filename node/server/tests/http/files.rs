//! Files of any size.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncSeekExt};

use crate::client::{Reply, raw};
use crate::{Home, until};

/// Returns bytes that differ from place to place.
fn film(bytes: usize) -> Vec<u8> {
    let places = 0..bytes.div_ceil(8);
    let word = |place: usize| (place as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mut film: Vec<u8> = places.flat_map(|place| word(place).to_le_bytes()).collect();
    film.truncate(bytes);
    film
}

impl Home {
    /// Sends a request with further header fields, each with its line end.
    async fn ask(&self, method: &str, path: &str, fields: &str, body: &[u8]) -> Reply {
        let length = match method {
            "PUT" => format!("Content-Length: {}\r\n", body.len()),
            _ => String::new(),
        };
        let head = self.head(method, path, &format!("{fields}{length}"));
        raw(self.http.address(), &head, body).await
    }
}

#[tokio::test]
async fn a_file_of_any_size_comes_back_whole_and_in_parts() {
    let home = Home::open().await;
    for bytes in [0, 1, 65_536, 65_537, 30_000_000] {
        let film = film(bytes);
        let path = format!("/v1/files/films/a/{bytes}.mp4");
        let png = "Content-Type: video/mp4\r\n";
        let asked = format!("{path}?modified_ms=-5&executable=1");
        let written = home.ask("PUT", &asked, png, &film).await.good();
        let hash = blake3::hash(&film).to_hex().to_string();
        assert_eq!(
            (written["hash"].as_str(), written["bytes"].as_u64()),
            (Some(&*hash), Some(bytes as u64))
        );
        let found = home.get(&path).await;
        assert!(found.status == 200 && found.body == film, "{bytes}");
        assert_eq!(found.field("content-type").unwrap(), "video/mp4");
        assert_eq!(found.field("content-length").unwrap(), bytes.to_string());
        assert_eq!(found.field("content-security-policy").unwrap(), "sandbox");
        let tag = found.field("etag").unwrap();
        assert_eq!(tag, format!("\"{hash}\""));
        let head = home.ask("HEAD", &path, "", b"").await;
        assert_eq!((head.status, head.body.len()), (200, 0));
        assert_eq!(head.field("content-length").unwrap(), bytes.to_string());
        let known = format!("If-None-Match: {tag}\r\n");
        assert_eq!(home.ask("GET", &path, &known, b"").await.status, 304);
    }
    let film = film(30_000_000);
    let path = "/v1/files/films/a/30000000.mp4";
    for (range, begin, end) in [
        ("0-999", 0, 1_000),
        ("16383-16384", 16_383, 16_385),
        ("29999000-", 29_999_000, 30_000_000),
        ("-5000000", 25_000_000, 30_000_000),
    ] {
        let part = home
            .ask("GET", path, &format!("Range: bytes={range}\r\n"), b"")
            .await;
        assert!(
            part.status == 206 && part.body == film[begin..end],
            "{range}"
        );
        let shown = format!("bytes {begin}-{}/30000000", end - 1);
        assert_eq!(part.field("content-range").unwrap(), shown);
    }
    let outside = home
        .ask("GET", path, "Range: bytes=30000000-\r\n", b"")
        .await;
    assert_eq!(outside.refusal(), "416 bad_range");
    assert_eq!(outside.field("content-range").unwrap(), "bytes */30000000");
    home.close().await;
}

#[tokio::test]
async fn identical_content_is_stored_once_and_a_deleted_name_is_gone() {
    let home = Home::open().await;
    let film = film(1_000_000);
    for name in ["a", "b"] {
        home.put(&format!("/v1/files/films/{name}"), &film).await;
    }
    let mut files = 0;
    for folder in std::fs::read_dir(home.folder.path().join("content")).unwrap() {
        // The ledger writes its own files beside the folders, at any time.
        let folder = folder.unwrap();
        if folder.file_type().unwrap().is_dir() {
            files += std::fs::read_dir(folder.path()).unwrap().count();
        }
    }
    assert_eq!(files, 1);
    home.delete("/v1/files/films/a").await;
    assert_eq!(
        home.get("/v1/files/films/a").await.refusal(),
        "404 not_found"
    );
    assert!(home.get("/v1/files/films/b").await.body == film);
    home.refuses(&[("DELETE /v1/files/films/a", "", "404 not_found")])
        .await;
    home.close().await;
}

#[tokio::test]
async fn values_are_no_files_and_files_are_values_of_one_key() {
    let home = Home::open().await;
    home.put("/v1/keys/notes/a", "tea").await;
    home.refuses(&[
        ("GET /v1/files/notes/a", "", "409 not_a_file"),
        ("DELETE /v1/files/notes/a", "", "409 not_a_file"),
        ("GET /v1/files/notes/a?hash=1", "", "409 not_a_file"),
        ("PUT /v1/files/meshwork.content/a", "x", "409 reserved"),
    ])
    .await;
    home.put("/v1/files/notes/short", "short").await;
    let value = home.get("/v1/keys/notes/short?raw=1").await.body;
    home.put("/v1/keys/notes/copy", &value).await;
    home.refuses(&[("GET /v1/files/notes/copy", "", "409 not_a_file")])
        .await;
    // The same value under its own key is the file again, as after the restoration of a backup.
    home.delete("/v1/keys/notes/short").await;
    home.put("/v1/keys/notes/short", &value).await;
    assert_eq!(home.get("/v1/files/notes/short").await.body, b"short");
    let page = home.read("/v1/files?prefix=notes/").await;
    let names = page["files"].as_array().unwrap();
    assert_eq!(names.len(), 1);
    assert_eq!(names[0]["key"], "notes/short");
    home.close().await;
}

#[tokio::test]
async fn a_write_can_depend_on_the_present_version() {
    let home = Home::open().await;
    let path = "/v1/files/notes/a";
    let absent = "If-None-Match: *\r\n";
    let tag = format!("If-Match: \"{}\"\r\n", blake3::hash(b"one").to_hex());
    for (fields, body, status) in [
        (tag.as_str(), "two", 412),
        (absent, "one", 200),
        (absent, "two", 412),
        (tag.as_str(), "two", 200),
        (tag.as_str(), "three", 412),
    ] {
        let written = home.ask("PUT", path, fields, body.as_bytes()).await;
        assert_eq!(written.status, status, "{fields} {body}");
    }
    assert_eq!(home.ask("DELETE", path, &tag, b"").await.status, 412);
    assert_eq!(home.get(path).await.body, b"two");
    home.close().await;
}

#[tokio::test]
async fn an_interrupted_upload_continues() {
    let home = Home::open().await;
    let film = film(3_000_000);
    let (path, progress) = ("/v1/files/films/a?upload=u", "/v1/uploads/films/a?upload=u");
    assert_eq!(home.read(progress).await["bytes"], 0);
    // The client disconnects in the middle of the body.
    let head = home.head("PUT", path, &format!("Content-Length: {}\r\n", film.len()));
    let stream = tokio::net::TcpStream::connect(home.http.address()).await;
    let mut stream = stream.unwrap();
    let begun = [head.as_bytes(), &film[..2_000_000]].concat();
    tokio::io::AsyncWriteExt::write_all(&mut stream, &begun)
        .await
        .unwrap();
    drop(stream);
    let is_stored = async || home.get(progress).await.json()["bytes"].as_u64() > Some(0);
    until("the upload is not stored", is_stored).await;
    let received = home.read(progress).await["bytes"].as_u64().unwrap();
    let from = usize::try_from(received).unwrap();
    home.refuses(&[(&*format!("PUT {path}&from=1"), "x", "409 other_offset")])
        .await;
    home.put(&format!("{path}&from={from}"), &film[from..])
        .await;
    assert!(home.get("/v1/files/films/a").await.body == film);
    assert_eq!(home.read(progress).await["bytes"], 0);
    home.close().await;
}

#[tokio::test]
async fn unfinished_uploads_are_listed_discarded_and_erased() {
    let home = Home::open().await;
    for user in ["ann", "bob", "eve"] {
        let head = home.head(
            "PUT",
            &format!("/v1/files/films/{user}/a?upload=u"),
            "Content-Length: 900000\r\n",
        );
        let mut stream = tokio::net::TcpStream::connect(home.http.address())
            .await
            .unwrap();
        let begun = [head.as_bytes(), &film(800_000)].concat();
        tokio::io::AsyncWriteExt::write_all(&mut stream, &begun)
            .await
            .unwrap();
    }
    let are_left = async |count| {
        let list = home.read("/v1/uploads").await;
        let uploads = list["uploads"].as_array().unwrap();
        uploads.len() == count && uploads.iter().all(|it| it["running"] == false)
    };
    until("the uploads are not listed", async || are_left(3).await).await;
    let discarded = home
        .ask("DELETE", "/v1/uploads?prefix=films/eve/", "", b"")
        .await;
    assert_eq!(discarded.json()["uploads"][0]["key"], "films/eve/a");
    let erased = home
        .post("/v1/erasures", r#"{"prefixes":["films/ann/"]}"#)
        .await;
    assert_eq!(erased.status, 200);
    until("the upload is not erased", async || are_left(1).await).await;
    for user in ["ann", "bob", "eve"] {
        let progress = home
            .read(&format!("/v1/uploads/films/{user}/a?upload=u"))
            .await;
        assert_eq!(progress["bytes"] != 0, user == "bob");
    }
    home.close().await;
}

#[tokio::test]
async fn another_member_fetches_the_parts_that_are_read() {
    let home = Home::open().await;
    let film = film(40_000_000);
    home.put("/v1/files/films/a", &film).await;
    home.put("/v1/files/films/short", "short").await;
    let other = home.joined().await;
    assert!(other.mesh.connected().await);
    let is_known = async || other.get("/v1/files/films/a").await.status == 200;
    until("the name does not arrive", is_known).await;
    let end = other
        .ask("GET", "/v1/files/films/a", "Range: bytes=-1000\r\n", b"")
        .await;
    assert!(end.status == 206 && end.body == film[film.len() - 1_000..]);
    assert!(other.get("/v1/files/films/a").await.body == film);
    let places = async |home: &Home| {
        let page = home.read("/v1/files?prefix=films/&places=1").await;
        let places = page["files"].as_array().unwrap().iter();
        places
            .map(|file| file["places"].clone())
            .collect::<Vec<_>>()
    };
    for home in [&home, &other] {
        let found = places(home).await;
        let here = serde_json::json!({"here_bytes": 40_000_000, "members": 1});
        let in_key = serde_json::json!({"in_key": true, "here_bytes": 5, "members": 0});
        assert_eq!(found, [here, in_key]);
    }
    // The copy stays when the first member is gone.
    home.close().await;
    assert!(other.get("/v1/files/films/a").await.body == film);
    other.close().await;
}

#[tokio::test]
async fn readers_that_stay_open_do_not_hold_up_other_fetches() {
    let home = Home::open().await;
    let other = home.joined().await;
    assert!(other.mesh.connected().await);
    let (films, mut open) = (other.mesh.files("films").unwrap(), Vec::new());
    // A node fetches eight contents at a time.
    for bytes in 100_000..100_010 {
        let name = bytes.to_string();
        home.put(&format!("/v1/files/films/{name}"), film(bytes))
            .await;
        let is_known = async || matches!(films.open(&name).await, Ok(Some(_)));
        until("the name does not arrive", is_known).await;
        let mut reader = films.open(&name).await.unwrap().unwrap();
        let read = tokio::time::timeout(Duration::from_secs(20), reader.read_u8()).await;
        read.expect("the fetch gets no permit").unwrap();
        open.push(reader);
    }
    drop(open);
    for home in [home, other] {
        home.close().await;
    }
}

#[tokio::test]
async fn a_member_with_damaged_content_does_not_spoil_a_copy() {
    let home = Home::open().await;
    let film = film(20_000_000);
    home.put("/v1/files/films/a", &film).await;
    let damaged = home.joined().await;
    assert!(damaged.mesh.connected().await);
    let is_copied = async || damaged.get("/v1/files/films/a").await.body == film;
    until("the content does not arrive", is_copied).await;
    let hash = blake3::hash(&film).to_hex();
    let name = format!("content/{}/{hash}-{}", &hash[..2], film.len());
    let path = damaged.folder.path().join(name);
    until("the copy is not complete", async || path.exists()).await;
    std::fs::write(&path, vec![7_u8; std::fs::read(&path).unwrap().len()]).unwrap();

    let other = home.joined().await;
    assert!(other.mesh.connected().await);
    let is_copied = async || other.get("/v1/files/films/a").await.body == film;
    until("the content does not arrive", is_copied).await;
    // The damaged member notices it when it reads the content itself, and repairs its copy.
    assert!(damaged.get("/v1/files/films/a").await.body == film);
    for home in [home, damaged, other] {
        home.close().await;
    }
}

#[tokio::test]
async fn a_holder_notices_damage_when_it_serves_a_member() {
    let home = Home::open().await;
    let film = film(200_000);
    home.put("/v1/files/films/a", &film).await;
    let hash = blake3::hash(&film).to_hex();
    let name = format!("content/{}/{hash}-{}", &hash[..2], film.len());
    let path = home.folder.path().join(name);
    let mut stored = std::fs::read(&path).unwrap();
    stored[0] ^= 1;
    std::fs::write(&path, stored).unwrap();
    let other = home.joined().await;
    assert!(other.mesh.connected().await);
    let is_noticed = async || other.get("/v1/files/films/a").await.body != film && !path.exists();
    until("the damaged copy counts as complete", is_noticed).await;
    // A new upload of the same content repairs the copy.
    home.put("/v1/files/films/a", &film).await;
    assert!(home.get("/v1/files/films/a").await.body == film);
    for home in [home, other] {
        home.close().await;
    }
}

#[tokio::test]
async fn content_that_no_member_has_is_reported() {
    let home = Home::open().await;
    home.put("/v1/files/films/a", film(1_000_000)).await;
    let other = home.joined().await;
    assert!(other.mesh.connected().await);
    let names =
        async || other.read("/v1/files?prefix=films/").await["files"][0]["bytes"] == 1_000_000;
    until("the name does not arrive", names).await;
    home.close().await;
    let refused = other.get("/v1/files/films/a").await;
    assert_eq!(refused.refusal(), "503 content_unreachable");
    assert_eq!(
        other.ask("HEAD", "/v1/files/films/a", "", b"").await.status,
        200
    );
    other.close().await;
}

#[tokio::test]
async fn applications_read_files_as_streams() {
    let home = Home::open().await;
    let film = film(5_000_000);
    let films = home.mesh.files("films").unwrap();
    let info = films
        .put("a", &film[..], meshwork_node::NewFile::default())
        .await
        .unwrap();
    assert_eq!(info.bytes, 5_000_000);
    let mut reader = films.open("a").await.unwrap().unwrap();
    reader
        .seek(std::io::SeekFrom::End(-2_000_000))
        .await
        .unwrap();
    let mut end = Vec::new();
    reader.read_to_end(&mut end).await.unwrap();
    assert!(end == film[3_000_000..]);
    let (from, to) = (
        home.folder.path().join("from.png"),
        home.folder.path().join("to"),
    );
    std::fs::write(&from, &film).unwrap();
    let modified = std::time::UNIX_EPOCH + Duration::from_secs(1_000_000_000);
    std::fs::File::open(&from)
        .unwrap()
        .set_modified(modified)
        .unwrap();
    let info = films.put_path("b", &from).await.unwrap();
    assert_eq!(
        (info.modified, &*info.content_type),
        (modified, "image/png")
    );
    assert_eq!(films.save("b", &to).await.unwrap(), Some(info));
    assert!(std::fs::read(&to).unwrap() == film);
    assert_eq!(
        std::fs::metadata(&to).unwrap().modified().unwrap(),
        modified
    );
    assert!(films.delete("b").await.unwrap() && !films.delete("b").await.unwrap());
    assert_eq!(films.save("b", &to).await.unwrap(), None);
    home.close().await;
}
