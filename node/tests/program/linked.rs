//! Links between meshes, over TLS.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;

use meshwork::{Key, Prefix};
use meshwork_node::internals::backup::{decode, encode};
use meshwork_node::internals::linked::unseal;

use crate::recovery::{CommandLines, Safe, agent, quick, words};
use crate::site::{Site, eventually, free_address};

/// The first node of a mesh, with a self-signed certificate like that of `openssl req -x509`.
struct Region {
    site: Site,
    address: String,
    scheme: &'static str,
}

impl Region {
    fn new(name: &str, scheme: &'static str) -> Self {
        let mut region = Self {
            site: Site::empty(),
            address: free_address().to_string(),
            scheme,
        };
        assert!(
            region
                .site
                .set_up(&["init", "--mesh", "home", "--name", name])
                .status
                .success()
        );
        let key = rcgen::KeyPair::generate().unwrap();
        let mut certificate = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        certificate.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        fs::write(
            region.path("pem"),
            key.serialize_pem() + &certificate.self_signed(&key).unwrap().pem(),
        )
        .unwrap();
        region.up();
        region
    }

    fn path(&self, name: &str) -> String {
        self.site.root.path().join(name).display().to_string()
    }

    fn with_tls(&self, command: String, options: &str) -> String {
        command + if self.scheme == "https" { options } else { "" }
    }

    fn up(&mut self) {
        let tls = format!(" --tls {0} {0}", self.path("pem"));
        let options = self.with_tls(format!("--loopback-timing --apps {}", self.address), &tls);
        self.site.up_with(&words(&options));
    }

    /// Saves a new token as PowerShell does. Returns the token, and the command for a target.
    fn offer(&self, name: &str, prefix: &str) -> (String, String) {
        let token = self
            .site
            .says(&format!("token create {name} --link {prefix}"));
        let text = format!("\u{feff}{token}\r\n");
        fs::write(
            self.path(name),
            Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes)),
        )
        .unwrap();
        let link = format!(
            "link {prefix} --from {}://{} --token-file {}",
            self.scheme,
            self.address,
            self.path(name)
        );
        (
            token,
            self.with_tls(link, &format!(" --ca-file {}", self.path("pem"))),
        )
    }

    fn put_file(&self, name: &str, repeats: usize) {
        fs::write(self.path(name), name.repeat(repeats)).unwrap();
        self.site
            .does(&format!("files put shop/ {}", self.path(name)));
    }

    /// Sends a request without TLS. Returns the status and the body.
    fn send(&self, method: &str, path: &str, token: &str) -> (u16, String) {
        let request = ureq::http::Request::builder()
            .method(method)
            .uri(format!("http://{}{path}", self.address));
        let request = request.header("Authorization", format!("Bearer {token}"));
        let mut answer = agent().run(request.body("").unwrap()).unwrap();
        (
            answer.status().as_u16(),
            String::from_utf8_lossy(&answer.body_mut().read_to_vec().unwrap()).into(),
        )
    }
}

fn has_file(site: &Site, name: &str, repeats: usize) {
    site.soon_has("files ls shop/", name);
    assert!(site.says(&format!("files get shop/{name} -o -")) == name.repeat(repeats));
}

#[test]
fn a_link_copies_bundles_and_dissolves_them_for_a_target_of_0_2_0() {
    use crate::readings::{LOG, has_bundle, names, send};
    let (eu, us) = (Region::new("eu", "http"), Site::founded("us"));
    let (token, link) = eu.offer("us", "readings/");
    let ask_like_0_2_0 = |cursor: Vec<u8>| {
        let changes = (1_u8, cursor, Vec::<u8>::new(), false);
        let request = agent().post(format!("http://{}/v1/link-stream", eu.address));
        let request = request.header("Authorization", format!("Bearer {token}"));
        let mut answer = request
            .send(encode(&(Prefix::whole("readings"), changes)))
            .unwrap();
        unseal(&answer.body_mut().read_to_vec().unwrap()).unwrap()
    };
    let has = |count, is_bundled| {
        eventually("the target has the readings", || {
            (crate::fleet::logged(&us, LOG).into_iter().eq(0..count)
                && has_bundle(&us, &names(&us)[0]) == is_bundled)
                .then_some(())
        })
    };
    us.does(&link);
    send(&eu.site, 0..3);
    has(3, true);
    type Changes = ([u8; 16], Vec<u8>, meshwork_sync::PartitionSet, Vec<u8>);
    let (.., cursor): Changes = decode(&ask_like_0_2_0(Vec::new())).unwrap();
    eu.site.ok(&["del", &names(&us)[2]]);
    ask_like_0_2_0(cursor);
    send(&eu.site, 2..5);
    has(5, false);
}

#[test]
fn a_link_copies_records_that_break_the_schema_of_its_target() {
    let (eu, us) = (Region::new("eu", "http"), Region::new("us", "http"));
    us.site.given(&words("schema set shop/ -"), b"{}");
    us.site.refuses(&words("put shop/tea black"), 6, "schema");
    eu.site.does("put shop/tea green");
    us.site.does(&eu.offer("us", "shop/").1);
    us.site.soon_has("get shop/tea", "green");
}

#[test]
#[ignore = "long"]
fn a_renewal_in_the_source_keeps_a_large_value_that_the_target_has_started_anew() {
    let (mut eu, mut us) = (Region::new("eu", "http"), Region::new("us", "http"));
    let long = "x".repeat(60_000);
    us.site.does(&eu.offer("us", "shop/").1);
    let deposit = |it: &Region, lifetime| {
        let op = r#"{"op":"deposit","amount":7}"#;
        it.site.ok(&["op", "shop/seats", op, "--expires", lifetime])
    };
    deposit(&eu, "12s");
    us.site.soon_has("get shop/seats", "7");
    eu.site
        .does(&format!("set add shop/a {long} --expires 12s"));
    us.site.soon_has("get shop/a", &long);
    us.site.stop();
    eu.site.does("set add shop/a renewed --expires 1h");
    deposit(&eu, "1h");
    eu.site.stop();
    us.up();
    eventually("the key expires", || {
        (us.site.run(&["get", "shop/a"]).status.code() == Some(4)).then_some(())
    });
    us.site.does("set add shop/a new");
    deposit(&us, "1h");
    eu.up();
    us.site
        .soon_has("get shop/a", &format!("new\nrenewed\n{long}"));
    eu.site.soon_has("status", "older parts: shop/seats.");
    eu.site.soon_has("doctor", "older parts: shop/seats.");
    assert_eq!(eu.site.says("get shop/seats"), "14");
}

#[test]
fn opposite_links_carry_values_deletions_deadlines_and_files() {
    let (eu, us) = (Region::new("eu", "https"), Region::new("us", "https"));
    for command in [
        "put shop/tea green",
        "put shop/old x",
        "incr shop/stock 5",
        "put shopping/ann x",
        "list add shop/list a b",
    ] {
        eu.site.does(command);
    }
    eu.put_file("film", 1_500_000);
    us.site.does("incr shop/stock 2");
    us.site.does(&eu.offer("us", "shop/").1);
    eu.site.does(&us.offer("eu", "shop/").1);
    has_file(&us.site, "film", 1_500_000);
    us.put_file("photo", 40_000);
    has_file(&eu.site, "photo", 40_000);
    for site in [&eu.site, &us.site] {
        site.soon("get shop/stock", |it| it == "7");
        site.soon_has("get shop/old", "x");
        site.soon_has("get shop/list", "b");
    }
    for name in ["a", "b"] {
        eu.site
            .does(&format!("put shop/long-{name} --file {}", eu.path("film")));
    }
    us.site.soon("ls shop/long", |it| it.lines().count() == 2);
    us.site.does("del shop/old");
    eu.site.soon("ls shop/", |it| !it.contains("old"));
    us.site.soon_has("get shop/tea", "green");
    eu.site.does("put shop/tea black --expires 1s");
    us.site.soon("ls shop/", |it| !it.contains("tea"));
    assert!(!us.site.says("ls").contains("shopping"));
    us.site.soon_has("status", "is following");
    let readers = eu.site.run(&words("link list")).stderr;
    assert!(String::from_utf8_lossy(&readers).contains("deletions under shop/ reach"));
    us.site.does("link remove shop");
    assert_eq!(us.site.says("link list --json"), "[]");
    us.site
        .refuses(&words("link remove shop/"), 4, "no such link");
    assert_eq!(us.site.says("get shop/stock"), "7");
}

#[test]
fn unfit_links_are_refused_with_the_reason() {
    let (eu, us) = (Region::new("eu", "https"), Site::voter());
    let link = eu.offer("us", "shop/a").1;
    us.refuses(
        &words(link.split(" --ca-file").next().unwrap()),
        5,
        "add --ca-file",
    );
    let other = Region::new("other", "https").site;
    let other_pem = other.root.path().join("pem").display().to_string();
    us.refuses(
        &words(&link.replace(&eu.path("pem"), &other_pem)),
        5,
        "certificate",
    );
    us.refuses(
        &words(&link.replace("shop/a", "shop/")),
        6,
        "may not link shop/",
    );
    us.refuses(
        &words(&link.replace("https://", "")),
        6,
        "write the address like",
    );
    eu.site.refuses(&words(&link), 6, "this mesh itself");
    fs::write(eu.path("us"), eu.site.says("token create root --admin")).unwrap();
    us.refuses(&words(&link), 6, "may not link");
    us.does("namespace create bank --strong");
    us.does("namespace create seats --claims");
    for (prefix, reason) in [
        ("bank/", "strong"),
        ("seats/", "claims"),
        ("meshwork.links/", "reserved"),
    ] {
        us.refuses(&["token", "create", "x", "--link", prefix], 6, reason);
        us.refuses(&words(&link.replace("shop/a", prefix)), 6, reason);
    }
    assert_eq!(us.says("link list --json"), "[]");
}

#[test]
fn the_token_of_a_link_is_hidden_confined_and_replaceable() {
    let (eu, us) = (Region::new("eu", "http"), Region::new("us", "http"));
    let (token, link) = eu.offer("first", "shop/");
    assert!(String::from_utf8_lossy(&us.site.run(&words(&link)).stderr).contains("warning"));
    us.site.does(&eu.offer("news", "news/").1);
    for (method, path) in [
        ("GET", "/v1/keys/shop/a"),
        ("POST", "/v1/strong/ids"),
        ("POST", "/v1/backup/state"),
        ("GET", "/v1/status"),
    ] {
        assert_eq!(eu.send(method, path, &token).0, 403, "{path}");
    }
    let reader = us.site.says("token create reader --read *");
    let guest = quick(&format!("join {}", us.site.says("invite --read *")));
    let keys = us.site.says("ls meshwork.links/token/");
    assert_eq!(keys.lines().count(), 2);
    for key in keys.lines() {
        assert_eq!(us.send("GET", &format!("/v1/keys/{key}"), &reader).0, 403);
        assert!(!guest.run(&["get", key]).status.success());
    }

    eu.site.does("token revoke first");
    eu.site.does("put shop/tea green");
    eu.site.does("put news/today rain");
    us.site.soon_has("link list", "is stopped");
    us.site.soon_has("doctor", "revoked");
    assert!(
        us.send("GET", "/metrics", &reader)
            .1
            .contains("meshwork_mesh_links_failing 1")
    );
    us.site.soon_has("get news/today", "rain");
    assert_eq!(us.site.fails(&["get", "shop/tea"]).0, 4);
    us.site.does(&eu.offer("second", "shop/").1);
    us.site.soon_has("get shop/tea", "green");
    assert_eq!(us.site.says("ls meshwork.links/token/").lines().count(), 2);
}

#[test]
fn a_hash_opens_no_content_outside_the_prefix() {
    let eu = Region::new("eu", "http");
    let token = eu.offer("us", "shop/open").0;
    eu.put_file("open", 20_000);
    eu.put_file("shut", 20_000);
    for (file, content, bytes) in [
        ("open", "open", 80_000),
        ("open", "shut", 0),
        ("shut", "shut", 0),
    ] {
        let id = (
            *blake3::hash(content.repeat(20_000).as_bytes()).as_bytes(),
            80_000_u64,
        );
        let question = (4_u8, Key::new("shop", file.as_bytes()).unwrap(), id, 0_u64);
        let request = agent().post(format!("http://{}/v1/link-stream", eu.address));
        let request = request.header("Authorization", format!("Bearer {token}"));
        let mut answer = request
            .send(encode(&(Prefix::parse("shop/open").unwrap(), question)))
            .unwrap();
        let answer = unseal(&answer.body_mut().read_to_vec().unwrap()).unwrap();
        assert_eq!(
            decode::<([u8; 16], Vec<u8>)>(&answer).unwrap().1.len(),
            bytes
        );
    }
}

#[test]
fn a_server_error_is_retried_and_garbage_stops_the_link() {
    let (mut eu, us) = (Region::new("eu", "http"), Site::founded("us"));
    us.does(&eu.offer("us", "shop/").1);
    eu.site.stop();
    let server = TcpListener::bind(&eu.address).unwrap();
    server.set_nonblocking(true).unwrap();
    let mut open = Vec::new();
    for (status, state, error) in [
        (502, "retrying", "answers 502"),
        (200, "stopped", "damaged"),
    ] {
        eventually(state, || {
            if let Ok((mut stream, _)) = server.accept()
                && stream.read(&mut [0; 4_096]).is_ok()
            {
                drop(write!(
                    stream,
                    "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: 6\r\n\r\n<html>"
                ));
                open.push(stream);
            }
            let link = &us.json(&words("link list --json"))[0];
            (link["state"] == state && link["error"].as_str()?.contains(error)).then_some(())
        });
    }
}

#[test]
fn a_missing_content_and_a_refused_key_are_named_and_hold_up_no_other_key() {
    let (mut eu, us) = (Region::new("eu", "https"), Site::founded("us"));
    eu.put_file("lost", 40_000);
    eu.site.stop();
    fs::remove_dir_all(eu.site.folder().join("content")).unwrap();
    eu.up();
    us.does("erase shop/ann/ --yes");
    eu.site.does("put shop/ann/a x");
    us.does(&eu.offer("us", "shop/").1);
    eu.put_file("photo", 40_000);
    has_file(&us, "photo", 40_000);
    us.soon_has(
        "link list",
        "2 of the keys cannot be merged yet, such as shop/",
    );
    assert!(!us.says("ls shop/").contains("lost"));
    us.does("erase --reopen shop/ann/ --yes");
    eu.put_file("lost", 40_000);
    has_file(&us, "lost", 40_000);
    us.soon_has("get shop/ann/a", "x");
    us.soon_has("link list", "following");
}

#[test]
#[ignore = "long"]
fn a_link_outlives_its_node_and_a_fire() {
    let (eu, mut first) = (
        Region::new("eu", "https"),
        quick("init --mesh home --name first"),
    );
    let others = [(); 2].map(|()| quick(&format!("join {}", first.invite())));
    first.soon_has("put home/tea green --level all", "");
    first.soon_has(&eu.offer("us", "shop/").1, "linked");
    others[0].soon("link list", |it| {
        it.contains("first") && it.contains("following")
    });
    let safe = Safe::of(&first);
    safe.back_up(&first);
    first.does("sync");
    first.kill();
    eu.site.does("incr shop/stock 5");
    others[1].soon("get shop/stock", |it| it == "5");
    drop(others);

    let mut new = Site::empty();
    safe.restore(&new, "--listen 127.0.0.1:0");
    new.up();
    new.soon("get shop/stock", |it| it == "5");

    let Region { site, address, .. } = eu;
    drop((new, site));
    let source = TcpListener::bind(address).unwrap();
    source.set_nonblocking(true).unwrap();
    Site::empty().ok(&["restore", &safe.path("backup"), "--drill"]);
    assert!(source.accept().is_err(), "the drill has run the link");
}
