//! WebDAV, as file managers and rclone use it.

use futures::future::join_all;
use serde_json::json;

use crate::Home;
use crate::apps::{Apps, token};
use crate::client::{self, Reply};

/// A WebDAV client.
struct Dav {
    apps: Apps,
    token: String,
}

impl Dav {
    /// Opens the API for applications of a node. The client may do everything.
    fn open(home: &Home) -> Self {
        Self {
            apps: Apps::open(home),
            token: home.token.clone(),
        }
    }

    /// Sends a request such as `GET photos/a.jpg`, with further header fields.
    async fn ask(&self, request: &str, fields: &[&str], body: impl AsRef<[u8]>) -> Reply {
        let (method, place) = request.split_once(' ').unwrap();
        let (body, mut more) = (body.as_ref(), String::new());
        if !fields
            .iter()
            .any(|field| field.starts_with("Transfer-Encoding"))
        {
            more = format!("Content-Length: {}\r\n", body.len());
        }
        for field in fields {
            more += &format!("{field}\r\n");
        }
        let (address, path) = (self.apps.0.address(), format!("/files/{place}"));
        let head = client::head(address, &self.token, method, &path, &more);
        let mut reply = client::raw(address, &head, body).await;
        if reply.head.contains("transfer-encoding: chunked") {
            reply.body = joined(&reply.body);
        }
        reply
    }

    /// Sends requests without a body, and compares the statuses of their answers.
    async fn expects(&self, requests: &[(&str, &[&str], u16)]) {
        for (request, fields, status) in requests {
            let reply = self.ask(request, fields, "").await;
            let text = String::from_utf8_lossy(&reply.body);
            assert_eq!(reply.status, *status, "{request} {fields:?}: {text}");
        }
    }

    async fn put(&self, place: &str, body: impl AsRef<[u8]>) {
        let status = self.ask(&format!("PUT {place}"), &[], body).await.status;
        assert!([201, 204].contains(&status), "{place}: {status}");
    }

    /// Returns the names in a folder.
    async fn list(&self, folder: &str) -> Vec<String> {
        let request = format!("PROPFIND {folder}");
        let listed = self.ask(&request, &["Depth: 1"], "").await;
        assert_eq!(listed.status, 207, "{folder}");
        let text = String::from_utf8(listed.body).unwrap();
        let own = format!("/files/{folder}");
        let hrefs = text.split("<D:response><D:href>").skip(1);
        let hrefs = hrefs.map(|href| href.split('<').next().unwrap());
        let names = hrefs.filter_map(|href| href.strip_prefix(&own));
        let names = names.filter(|name| !name.is_empty());
        names.map(str::to_owned).collect()
    }

    /// Returns the value of a property of WebDAV, or nothing if it is missing.
    async fn property(&self, place: &str, name: &str) -> String {
        let wanted = format!("<propfind xmlns='DAV:'><prop><{name}/></prop></propfind>");
        let request = format!("PROPFIND {place}");
        let found = self.ask(&request, &["Depth: 0"], &wanted).await;
        let text = String::from_utf8(found.body).unwrap();
        let begin = text.split(&format!("<D:{name}>")).nth(1);
        let value = begin.and_then(|text| text.split(&format!("</D:{name}>")).next());
        value.unwrap_or_default().to_owned()
    }

    async fn close(self) {
        self.apps.0.stop().await;
    }
}

/// Joins the chunks of a long answer, and checks that it is complete.
fn joined(mut chunks: &[u8]) -> Vec<u8> {
    let mut joined = Vec::new();
    loop {
        let end = chunks.iter().position(|byte| *byte == b'\r').unwrap();
        let length = std::str::from_utf8(&chunks[..end]).unwrap();
        let length = usize::from_str_radix(length, 16).unwrap();
        if length == 0 {
            return joined;
        }
        let content = &chunks[end + 2..];
        joined.extend(&content[..length]);
        chunks = &content[length + 2..];
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn finder_writes_a_file_with_a_lock_and_in_chunks() {
    let home = Home::open().await;
    let dav = Dav::open(&home);
    let greeting = dav.ask("OPTIONS ", &[], "").await;
    assert_eq!(greeting.field("dav").unwrap(), "1, 2");
    dav.expects(&[
        ("MKCOL photos", &[], 201),
        ("PROPFIND photos/a.jpg", &["Depth: 0"], 404),
        ("PUT photos/a.jpg", &[], 201),
        ("PROPFIND photos/a.jpg", &["Depth: 0"], 207),
    ])
    .await;
    let wish = "<D:lockinfo xmlns:D='DAV:'><D:lockscope><D:exclusive/></D:lockscope><D:locktype><D:write/></D:locktype></D:lockinfo>";
    let fields = ["Depth: 0", "Timeout: Second-600"];
    let lock = dav.ask("LOCK photos/a.jpg", &fields, wish).await;
    let token = lock.field("lock-token").unwrap();
    let text = String::from_utf8(lock.body).unwrap();
    assert!(lock.status == 200 && text.contains(token.trim_matches(['<', '>'])));
    assert!(text.contains("<D:timeout>Second-600</D:timeout>"), "{text}");

    let content = vec![7_u8; 200_000];
    let chunk = [&b"30d40\r\n"[..], &content, b"\r\n0\r\n\r\n"].concat();
    let shown = format!("If: ({token})");
    let fields = [
        "Transfer-Encoding: chunked",
        "X-Expected-Entity-Length: 200000",
    ];
    let refused = dav.ask("PUT photos/a.jpg", &fields, &chunk).await;
    assert_eq!(refused.status, 423);
    let fields = [&fields[..], &[&*shown]].concat();
    let written = dav.ask("PUT photos/a.jpg", &fields, &chunk).await;
    assert_eq!(written.status, 204);
    let unlock = format!("Lock-Token: {token}");
    dav.expects(&[
        ("DELETE photos/a.jpg", &[], 423),
        ("UNLOCK photos/a.jpg", &["Lock-Token: <urn:other>"], 409),
        ("UNLOCK photos/a.jpg", &[&*unlock], 204),
    ])
    .await;
    assert_eq!(
        dav.property("photos/a.jpg", "getcontentlength").await,
        "200000"
    );
    assert!(home.get("/v1/files/photos/a.jpg").await.body == content);
    let part = dav.ask("GET photos/a.jpg", &["Range: bytes=0-9"], "").await;
    assert_eq!((part.status, part.body.len()), (206, 10));
    assert_eq!(part.field("etag"), written.field("etag"));
    dav.close().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_shows_its_members_and_stays_when_it_is_empty() {
    let home = Home::open().await;
    let dav = Dav::open(&home);
    // A folder below has more names than one page of a listing.
    let photos = home.mesh.namespace("photos").unwrap();
    let names = (0..1_200).map(|number| format!("a/b/{number}"));
    let values = names.map(|name| {
        let photos = photos.clone();
        async move { photos.put(&name, "x").await.unwrap() }
    });
    join_all(values).await;
    dav.put("photos/a/z.jpg", "z").await;
    dav.put("photos/a%20%C3%A4.jpg", "a").await;
    dav.expects(&[
        ("MKCOL photos/new", &[], 201),
        ("MKCOL photos/new", &[], 405),
        ("MKCOL photos/none/new", &[], 409),
        ("MKCOL no%20namespace", &[], 403),
        ("PUT photos/none/a", &[], 409),
        ("PUT photos/new", &[], 405),
        ("PUT file", &[], 403),
        ("PROPFIND photos/", &[], 403),
        ("PROPFIND photos/a/z.jpg", &[], 207),
    ])
    .await;
    assert_eq!(dav.list("").await, ["photos/"]);
    assert_eq!(dav.list("photos/").await, ["a%20%C3%A4.jpg", "a/", "new/"]);
    assert_eq!(dav.list("photos/a/").await, ["b/", "z.jpg"]);
    assert_eq!(
        dav.property("photos/new", "resourcetype").await,
        "<D:collection/>"
    );

    home.put("/v1/files/films/2026/a.mp4", "a").await;
    assert_eq!(dav.list("films/").await, ["2026/"]);
    dav.expects(&[("DELETE films/2026/a.mp4", &[], 204)]).await;
    assert_eq!(dav.list("films/2026/").await, [""; 0]);
    dav.expects(&[("DELETE films/2026/", &[], 204)]).await;
    assert_eq!(dav.list("films/").await, [""; 0]);
    dav.expects(&[
        ("DELETE films", &[], 204),
        ("PROPFIND films", &["Depth: 0"], 404),
        ("DELETE ", &[], 403),
    ])
    .await;
    dav.close().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_folder_is_listed_whole() {
    let home = Home::open().await;
    let dav = Dav::open(&home);
    let files = home.mesh.files("photos").unwrap();
    let written = (0..1_100).map(|number| {
        let files = files.clone();
        async move {
            let name = format!("{number:04}");
            let put = files.put(&name, &b"x"[..], meshwork_node::NewFile::default());
            put.await.unwrap()
        }
    });
    join_all(written).await;
    let names = dav.list("photos/").await;
    let expected = (0..1_100).map(|number| format!("{number:04}"));
    assert!(names.into_iter().eq(expected));
    dav.close().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn renamed_and_copied_files_share_their_content() {
    let home = Home::open().await;
    let dav = Dav::open(&home);
    let film = vec![5_u8; 100_000];
    dav.expects(&[("MKCOL films", &[], 201), ("MKCOL films/a", &[], 201)])
        .await;
    dav.put("films/a/1", &film).await;
    dav.expects(&[
        ("MKCOL films/a/empty", &[], 201),
        ("COPY films/a/1", &["Destination: /files/films/a/2"], 201),
        (
            "COPY films/a/1",
            &["Destination: /files/films/a/2", "Overwrite: F"],
            412,
        ),
        ("COPY films/a/1", &["Destination: /files/films/b/2"], 409),
        ("COPY films/a/1", &["Destination: /files/2"], 403),
        ("COPY films/a", &["Destination: /files/films/a/b/"], 403),
        ("COPY films/a/1", &[], 400),
        (
            "MOVE films/a/",
            &["Destination: http://other:1/files/films/b/"],
            201,
        ),
        ("PROPFIND films/a", &["Depth: 0"], 404),
    ])
    .await;
    assert_eq!(dav.list("films/b/").await, ["1", "2", "empty/"]);
    assert!(dav.ask("GET films/b/2", &[], "").await.body == film);
    let mut contents = 0;
    for folder in std::fs::read_dir(home.folder.path().join("content")).unwrap() {
        contents += std::fs::read_dir(folder.unwrap().path()).map_or(0, Iterator::count);
    }
    assert_eq!(contents, 1);

    dav.expects(&[
        (
            "COPY films/b",
            &["Destination: /files/films/c", "Depth: 0"],
            201,
        ),
        ("MOVE films/b/1", &["Destination: /files/films/c"], 204),
    ])
    .await;
    assert_eq!(dav.list("films/").await, ["b/", "c"]);
    dav.expects(&[("MOVE films/b", &["Destination: /files/films/c"], 204)])
        .await;
    assert_eq!(dav.list("films/c/").await, ["2", "empty/"]);
    assert!(home.get("/v1/files/films/c/2").await.body == film);
    dav.close().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn properties_stay_with_a_file() {
    let home = Home::open().await;
    let dav = Dav::open(&home);
    dav.expects(&[("MKCOL notes", &[], 201)]).await;
    let mtime = ["X-OC-Mtime: 1000000000", "Content-Type: text/x-note"];
    let written = dav.ask("PUT notes/a", &mtime, "tea").await;
    assert_eq!(written.field("x-oc-mtime").unwrap(), "accepted");
    let date = "Sun, 09 Sep 2001 01:46:40 GMT";
    assert_eq!(dav.property("notes/a", "getlastmodified").await, date);
    assert_eq!(
        dav.property("notes/a", "getcontenttype").await,
        "text/x-note"
    );

    let patch = async |place: &str, props: &str| {
        let body = format!(
            "<propertyupdate xmlns='DAV:'><set><prop>{props}</prop></set></propertyupdate>"
        );
        let patched = dav.ask(&format!("PROPPATCH {place}"), &[], &body).await;
        assert_eq!(patched.status, 207);
        String::from_utf8(patched.body).unwrap()
    };
    let author = "<author xmlns='urn:x'>Ann &amp; <b>Bob</b></author>";
    let done = patch(
        "notes/a",
        &format!("<lastmodified>5</lastmodified>{author}"),
    )
    .await;
    assert_eq!(done.matches("200 OK").count(), 2, "{done}");
    let refused = patch("notes/a", &format!("<getetag>1</getetag>{author}")).await;
    assert!(
        refused.contains("403 ") && refused.contains("424 "),
        "{refused}"
    );
    patch("notes", author).await;

    dav.put("notes/a", "green tea").await;
    dav.expects(&[("MOVE notes/a", &["Destination: /files/notes/b"], 201)])
        .await;
    let wanted = "<propfind xmlns='DAV:'><prop><author xmlns='urn:x'/><none/></prop></propfind>";
    for place in ["notes/b", "notes"] {
        let request = format!("PROPFIND {place}");
        let found = dav.ask(&request, &["Depth: 0"], wanted).await;
        let text = String::from_utf8(found.body).unwrap();
        let value = "<author xmlns=\"urn:x\">Ann &amp; <b xmlns=\"urn:x\">Bob</b></author>";
        assert!(
            text.contains(value) && text.contains("<D:none></D:none>"),
            "{text}"
        );
    }
    let free = dav.property("notes", "quota-available-bytes").await;
    assert!(free.parse::<u64>().is_ok(), "{free}");
    for broken in ["<propfind", "<a/>", "<!DOCTYPE a []><a/>"] {
        assert_eq!(
            dav.ask("PROPFIND notes", &["Depth: 0"], broken)
                .await
                .status,
            400
        );
    }
    dav.close().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_of_desktops_stay_out_of_the_mesh() {
    let home = Home::open().await;
    let dav = Dav::open(&home);
    dav.expects(&[("MKCOL photos", &[], 201)]).await;
    for name in [".DS_Store", "photos/.DS_Store", "photos/._a.jpg"] {
        dav.put(name, name).await;
        assert_eq!(
            dav.ask(&format!("GET {name}"), &[], "").await.body,
            name.as_bytes()
        );
    }
    dav.put("photos/a.jpg", "a").await;
    assert_eq!(dav.list("photos/").await, ["a.jpg", ".DS_Store", "._a.jpg"]);
    let stored = home.read("/v1/names?prefix=photos/").await;
    assert_eq!(stored["names"], json!(["photos//", "photos/a.jpg"]));
    dav.expects(&[
        (
            "MOVE photos/a.jpg",
            &["Destination: /files/photos/._b"],
            403,
        ),
        (
            "MOVE photos/._a.jpg",
            &["Destination: /files/photos/b"],
            201,
        ),
        ("PROPFIND photos/._a.jpg", &["Depth: 0"], 404),
        ("DELETE photos/.DS_Store", &[], 204),
        ("DELETE photos/.DS_Store", &[], 404),
        ("MKCOL photos/._c", &[], 403),
    ])
    .await;
    assert_eq!(dav.list("photos/").await, ["a.jpg", "b"]);
    dav.close().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn values_that_clients_do_not_see_are_not_replaced() {
    let home = Home::open().await;
    let dav = Dav::open(&home);
    home.put("/v1/keys/notes/a/tea", "green").await;
    dav.put("notes/a/file", "x").await;
    assert_eq!(dav.list("notes/a/").await, ["file"]);
    dav.expects(&[
        ("GET notes/a/tea", &[], 404),
        ("PUT notes/a/tea", &[], 409),
        (
            "COPY notes/a/file",
            &["Destination: /files/notes/a/tea"],
            409,
        ),
        ("DELETE notes/a", &[], 403),
        ("GET notes/a/file", &[], 404),
    ])
    .await;
    assert_eq!(home.value("/v1/keys/notes/a/tea").await, "green");
    dav.close().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_sees_and_changes_what_its_token_allows() {
    let home = Home::open().await;
    let mut dav = Dav::open(&home);
    home.put("/v1/files/users/bob/a", "bob").await;
    home.put("/v1/files/photos/a", "a").await;
    let grants = json!({"write": ["users/ann/"], "read": ["photos/"]});
    (dav.token, _) = token(&home, "ann", &grants).await;
    assert_eq!(dav.list("").await, ["photos/", "users/"]);
    assert_eq!(dav.list("users/").await, ["ann/"]);
    // The own folder exists before the first file.
    assert_eq!(dav.list("users/ann/").await, [""; 0]);
    dav.put("users/ann/a", "ann").await;
    dav.expects(&[
        ("GET photos/a", &[], 200),
        ("PUT photos/b", &[], 403),
        ("DELETE photos", &[], 403),
        ("MOVE photos/a", &["Destination: /files/users/ann/b"], 403),
        ("COPY photos/a", &["Destination: /files/users/ann/b"], 201),
        ("COPY photos/a", &["Destination: /files/users/bob/b"], 403),
        ("GET users/bob/a", &[], 403),
        ("PROPFIND users/bob", &["Depth: 1"], 403),
        ("PROPFIND notes", &["Depth: 1"], 403),
        ("COPY users", &["Destination: /files/users/ann/c"], 403),
    ])
    .await;

    // Clients ask for a password, and send the token as one.
    let address = dav.apps.0.address();
    let send = async |fields: &str| {
        let head = format!("GET /files/photos/a HTTP/1.1\r\nHost: {address}\r\n{fields}\r\n\r\n");
        client::raw(address, &head, b"").await
    };
    let refused = send("Connection: close").await;
    let challenge = refused.field("www-authenticate").unwrap();
    assert!(refused.status == 401 && challenge.starts_with("Basic "));
    let pair = data_encoding::BASE64.encode(format!("ann:{}", dav.token).as_bytes());
    let basic = format!("Connection: close\r\nAuthorization: Basic {pair}");
    let found = send(&basic).await;
    assert_eq!(found.body, b"a");
    // A foreign page can neither embed the file nor use the stored password.
    let policy = found.field("cross-origin-resource-policy");
    assert_eq!(policy.as_deref(), Some("same-origin"));
    let page = format!("{basic}\r\nOrigin: https://evil.example");
    assert_eq!(send(&page).await.refusal(), "403 origin");
    // The API for programs on this machine has no WebDAV.
    assert_eq!(home.get("/files/photos/a").await.status, 404);
    dav.close().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn names_with_accents_are_found_in_both_forms() {
    let home = Home::open().await;
    let dav = Dav::open(&home);
    home.put("/v1/files/photos/%C3%BCber/%C3%A4", "1").await;
    // macOS sends the letters and their accents as separate characters.
    let (folder, file) = ("photos/u%CC%88ber", "a%CC%88");
    let read = dav.ask(&format!("GET {folder}/{file}"), &[], "").await;
    assert_eq!(read.body, b"1");
    dav.put(&format!("{folder}/o%CC%88"), "2").await;
    assert_eq!(dav.list("photos/%C3%BCber/").await, ["%C3%A4", "%C3%B6"]);
    // A name that another program has stored in this form keeps it.
    home.put(&format!("/v1/files/{folder}/{file}"), "3").await;
    let read = dav.ask(&format!("GET {folder}/{file}"), &[], "").await;
    assert_eq!(read.body, b"3");
    dav.close().await;
    home.close().await;
}

const LOCK_INFO: &str = "<lockinfo xmlns='DAV:'><lockscope><exclusive/></lockscope></lockinfo>";

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_survives_a_restart_and_no_request_replaces_an_unseen_version() {
    let home = Home::open().await;
    let dav = Dav::open(&home);
    dav.expects(&[("MKCOL docs", &[], 201), ("MKCOL docs/d", &[], 201)])
        .await;
    dav.put("docs/d/a.partial", "opened").await;
    let locked = dav.ask("LOCK docs/d/a.partial", &[], LOCK_INFO).await;
    let token = locked
        .head
        .split("lock-token: <")
        .nth(1)
        .unwrap()
        .split('>')
        .next()
        .unwrap();
    dav.close().await;
    let dav = Dav::open(&home);
    let address = dav.apps.0.address();
    let head = client::head(
        address,
        &dav.token,
        "PUT",
        "/v1/files/docs/d/a.partial",
        "Content-Length: 6\r\n",
    );
    assert_eq!(client::raw(address, &head, b"unseen").await.status, 200);
    let held = format!("If: (<{token}>)");
    assert_eq!(
        dav.ask("PUT docs/d/a.partial", &[&held], "saved")
            .await
            .status,
        204
    );
    let patch = "<propertyupdate xmlns='DAV:'><set><prop><lastmodified>9</lastmodified></prop></set></propertyupdate>";
    assert_eq!(
        dav.ask("PROPPATCH docs/d/a.partial", &[&held], patch)
            .await
            .status,
        207
    );
    let (wrong, to) = ("If-Match: \"other\"", "Destination: /files/docs/a.pdf");
    dav.expects(&[
        ("PUT docs/d/a.partial", &[], 423),
        ("MOVE docs/d", &[&held, "Destination: /files/docs/e"], 201),
        ("MOVE docs/e/a.partial", &[wrong, to], 412),
        ("MOVE docs/e/a.partial", &[to], 201),
        ("GET docs/a.pdf", &[wrong, "Range: bytes=0-1"], 412),
        (
            "GET docs/a.pdf",
            &["If-Modified-Since: Sun, 06 Nov 1994 08:49:37 GMT"],
            200,
        ),
        (
            "PUT docs/a.pdf",
            &["If-Unmodified-Since: Thu, 01 Jan 1970 00:00:01 GMT"],
            412,
        ),
    ])
    .await;
    assert_eq!(
        dav.property("docs/a.pdf", "getcontenttype").await,
        "application/pdf"
    );
    save_after_deleting(&dav, to).await;
    dav.close().await;
}

/// Some programs delete a file before they give its name to the next version.
async fn save_after_deleting(dav: &Dav, to: &str) {
    dav.put("docs/a.new", "again").await;
    dav.expects(&[
        ("DELETE docs/a.pdf", &[], 204),
        ("MOVE docs/a.new", &[to, "Overwrite: F"], 204),
        ("DELETE docs/a.pdf", &[], 204),
    ])
    .await;
    dav.put("docs/a.pdf", "saved").await;
    for content in ["saved", "unseen"] {
        assert_eq!(
            dav.ask("GET docs/a.pdf", &[], "").await.body,
            content.as_bytes()
        );
        dav.expects(&[("DELETE docs/a.pdf", &[], 204)]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn new_files_are_saved_while_the_other_member_is_off() {
    let home = Home::open().await;
    let other = home.joined().await;
    let dav = Dav::open(&home);
    let is_stored = async || {
        other
            .send("PUT", "/v1/files/docs/a?level=all", "a")
            .await
            .status
            == 200
    };
    crate::until("no second replica", is_stored).await;
    crate::until("no file", async || {
        home.get("/v1/files/docs/a").await.status == 200
    })
    .await;
    other.close().await;
    let is_alone = async || home.get("/v1/files/docs/new").await.status == 503;
    crate::until("the other member still counts", is_alone).await;
    dav.expects(&[
        ("GET docs/new", &[], 404),
        ("MKCOL docs/d", &[], 201),
        ("PUT docs/new", &["If-None-Match: *"], 201),
        ("PUT docs/new", &["If-None-Match: *"], 412),
        ("MOVE docs/new", &["Destination: /files/docs/d/moved"], 201),
    ])
    .await;
    assert_eq!(
        dav.ask("LOCK docs/locked", &[], LOCK_INFO).await.status,
        201
    );
    dav.close().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_way_of_saving_replaces_a_version_that_arrived_after_the_read() {
    let home = Home::open().await;
    let dav = Dav::open(&home);
    let (to, aside) = ("Destination: /files/docs/a", "Destination: /files/docs/old");
    let rename = ("MOVE docs/new", &[to][..], 204);
    for steps in [
        &[("PUT docs/a", &[][..], 204)][..],
        &[("PUT docs/a", &["If-Match: *"], 204)],
        &[rename],
        &[("DELETE docs/a", &[], 204), rename],
        &[
            ("MOVE docs/a", &[aside], 201),
            ("MOVE docs/new", &[to], 201),
            ("DELETE docs/old", &[], 204),
            ("GET docs/old", &[], 404),
        ],
    ] {
        assert_eq!(
            home.send("PUT", "/v1/files/docs/a", "first").await.status,
            200
        );
        dav.expects(&[("GET docs/a", &[], 200)]).await;
        assert_eq!(
            home.send("PUT", "/v1/files/docs/a", "unseen").await.status,
            200
        );
        dav.put("docs/new", "saved").await;
        dav.expects(steps).await;
        dav.expects(&[("DELETE docs/a", &[], 204)]).await;
        let left = dav.ask("GET docs/a", &[], "").await;
        assert_eq!(left.body, b"unseen", "{steps:?}");
    }
    dav.close().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_that_cannot_be_recorded_is_refused_and_does_not_count() {
    let home = Home::open().await;
    let names = ["webdav-reads.jsonl.new", "webdav-reads-incomplete.new"];
    let obstacles = names.map(|name| home.folder.path().join(name));
    home.send("PUT", "/v1/files/docs/f", "unseen").await.good();
    let dav = Dav::open(&home);
    obstacles.iter().try_for_each(std::fs::create_dir).unwrap();
    dav.expects(&[("GET docs/f", &[][..], 507); 2]).await;
    obstacles.iter().try_for_each(std::fs::remove_dir).unwrap();
    dav.expects(&[("PUT docs/f", &[], 204), ("DELETE docs/f", &[], 204)])
        .await;
    assert_eq!(dav.ask("GET docs/f", &[], "").await.body, b"unseen");
    dav.close().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unread_version_outlasts_a_restart_other_readers_and_a_renamed_folder() {
    let home = Home::open().await;
    let (editor, other) = (&["User-Agent: editor"][..], &["User-Agent: other"][..]);
    let renamed = [editor[0], "Destination: /files/docs/new"];
    let elsewhere = [other[0], "Destination: /files/docs/far"];
    // A folder with this name makes the writing of the records fail, as on a full disk.
    let obstacle = home.folder.path().join("webdav-reads.jsonl.new");
    for (folder, between, saved, saver) in [
        ("a", ("OPTIONS docs", editor, 200), "a", editor),
        ("b", ("GET docs/b/f", other, 200), "b", editor),
        ("c", ("MOVE docs/c", &renamed[..], 201), "new", editor),
        (
            "d",
            ("GET docs/d/f", other, 200),
            "d",
            &["User-Agent: editor 2"][..],
        ),
        ("e", ("MOVE docs/e", &elsewhere[..], 201), "far", other),
        ("full", ("OPTIONS docs", editor, 200), "full", editor),
    ] {
        if folder == "full" {
            std::fs::create_dir(&obstacle).unwrap();
        }
        let (dav, path) = (Dav::open(&home), format!("/v1/files/docs/{folder}/f"));
        home.send("PUT", &path, "first").await.good();
        dav.expects(&[(&format!("GET docs/{folder}/f"), editor, 200)])
            .await;
        home.send("PUT", &path, "unseen").await.good();
        dav.expects(&[between]).await;
        dav.close().await;
        let dav = Dav::open(&home);
        let [put, delete, get] = ["PUT", "DELETE", "GET"].map(|it| format!("{it} docs/{saved}/f"));
        dav.expects(&[(&put, saver, 204), (&delete, saver, 204)])
            .await;
        assert_eq!(dav.ask(&get, saver, "").await.body, b"unseen", "{folder}");
        dav.close().await;
    }
    home.close().await;
}
