//! Tests archives in a bucket of a real S3 server, MinIO, on loopback.

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use rusty_s3::{Bucket, Credentials, Method, S3Action, UrlStyle, signing};

use crate::archive::{Background, fails, ok, photo, put_photo, start, until_saved};
use crate::site::{PATIENCE, Site, free_address, within};

const USER: &str = "tester";
const SECRET: &str = "only-for-this-test";

/// Starts a server with the bucket `backups`. It uses TLS if the folder has a certificate.
fn minio(folder: &Path) -> Option<(Background, SocketAddr)> {
    let address = free_address();
    fs::create_dir_all(folder.join("disk/backups")).unwrap();
    let mut command = Command::new("minio");
    command.args([
        "server",
        "disk",
        "--certs-dir",
        ".",
        "--address",
        &address.to_string(),
    ]);
    command.envs([
        ("MINIO_ROOT_USER", USER),
        ("MINIO_ROOT_PASSWORD", SECRET),
        ("MINIO_UPDATE", "off"),
        ("MINIO_BROWSER", "off"),
    ]);
    command.env("HOME", folder).current_dir(folder);
    let Ok(server) = command
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .map(Background)
    else {
        println!("SKIPPED: minio is not installed");
        return None;
    };
    within(3 * PATIENCE, "minio listens", || {
        TcpStream::connect(address).ok()
    });
    Some((server, address))
}

pub(crate) fn client(endpoint: String) -> Site {
    let mut site = Site::founded("one");
    site.variables = vec![
        ("AWS_ENDPOINT_URL_S3", endpoint),
        ("AWS_ACCESS_KEY_ID", USER.into()),
        ("AWS_SECRET_ACCESS_KEY", SECRET.into()),
        ("AWS_SESSION_TOKEN", String::new()),
        ("AWS_PROFILE", String::new()),
        ("AWS_SHARED_CREDENTIALS_FILE", String::new()),
        ("MESHWORK_BUCKET_ROLE", String::new()),
        ("NO_PROXY", "127.0.0.1".into()),
    ];
    site
}

fn bucket(server: SocketAddr) -> Bucket {
    let url = format!("http://{server}").parse().unwrap();
    Bucket::new(url, UrlStyle::Path, "backups", "us-east-1").unwrap()
}

/// A proxy that answers some requests with 503, shortens pages, and has limited room.
struct Proxy {
    server: SocketAddr,
    requests: AtomicUsize,
    later_pages: AtomicUsize,
    body_bytes_max: AtomicUsize,
}

impl Proxy {
    fn forward(&self, mut client: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(client);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let mut head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        let length = head
            .iter()
            .find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        if head
            .extract_if(.., |line| line.starts_with("expect:"))
            .count()
            > 0
        {
            client.write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?;
        }
        let mut body = vec![0; length.unwrap_or(0)];
        reader.read_exact(&mut body)?;
        let mut refuse = |status| {
            write!(
                client,
                "HTTP/1.1 {status} No\r\nconnection: close\r\ncontent-length: 0\r\n\r\n"
            )
        };
        if self.requests.fetch_add(1, Relaxed).is_multiple_of(23) {
            return refuse(503);
        } else if body.len() > self.body_bytes_max.load(Relaxed) {
            return refuse(507);
        } else if head[0].contains("list-type") {
            head = vec![self.short_page(&head[0]), format!("host: {}", self.server)];
        }
        let mut server = TcpStream::connect(self.server)?;
        write!(server, "{}\r\nconnection: close\r\n\r\n", head.join("\r\n"))?;
        server.write_all(&body)?;
        io::copy(&mut server, &mut client).map(drop)
    }

    /// Returns the request line for the same listing in pages of two objects.
    fn short_page(&self, line: &str) -> String {
        let (bucket, credentials) = (bucket(self.server), Credentials::new(USER, SECRET));
        let asked = bucket
            .base_url()
            .join(line.split(' ').nth(1).unwrap())
            .unwrap();
        let mut action = bucket.list_objects_v2(Some(&credentials));
        action.with_max_keys(2);
        for (name, value) in asked
            .query_pairs()
            .filter(|(name, _)| !name.starts_with("X-Amz") && name != "max-keys")
        {
            self.later_pages
                .fetch_add(usize::from(name == "continuation-token"), Relaxed);
            action.query_mut().insert(name, value);
        }
        let url = action.sign(Duration::from_mins(5));
        format!("GET {}?{} HTTP/1.1", url.path(), url.query().unwrap())
    }
}

#[test]
fn an_archive_survives_a_busy_and_full_bucket_and_two_writers() {
    let folder = tempfile::tempdir().unwrap();
    let Some((_server, server)) = minio(folder.path()) else {
        return;
    };
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let [site, other] =
        [(); 2].map(|()| client(format!("http://{}", listener.local_addr().unwrap())));
    let proxy = Arc::new(Proxy {
        server,
        requests: 0.into(),
        later_pages: 0.into(),
        body_bytes_max: (1 << 20).into(),
    });
    let serving = Arc::clone(&proxy);
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let proxy = Arc::clone(&serving);
            thread::spawn(move || proxy.forward(&client));
        }
    });
    let backup = "backup --to s3://backups/Büro+1/ --keep 0s";
    site.until_ok("minio is ready", &Vec::from_iter(backup.split(' ')));
    let bytes = put_photo(&site, 9 << 20);
    fails(&site, backup, 6, "507");
    proxy.body_bytes_max.store(usize::MAX, Relaxed);
    for mut writer in [(); 2].map(|()| start(&site, backup)) {
        assert!(writer.0.wait().unwrap().success());
    }
    ok(&other, "restore --from s3://backups/Büro+1");
    assert!(photo(&other) == bytes);
    assert!(proxy.later_pages.load(Relaxed) > 0);
}

/// Sends a request about the bucket itself, and returns the answer if it succeeds.
fn ask_bucket(server: SocketAddr, method: Method, name: &str, body: &str) -> Option<String> {
    let url = signing::sign(
        &jiff::Timestamp::now(),
        method,
        bucket(server).base_url().clone(),
        USER,
        SECRET,
        None,
        "us-east-1",
        300,
        [(name, "")].into_iter(),
        std::iter::empty(),
    );
    let mut stream = TcpStream::connect(server).ok()?;
    let line = format!("{} {}?{}", method.to_str(), url.path(), url.query()?);
    let headers = format!("host: {server}\r\ncontent-length: {}", body.len());
    write!(stream, "{line} HTTP/1.0\r\n{headers}\r\n\r\n{body}").ok()?;

    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    (answer.split(' ').nth(1) == Some("200")).then_some(answer)
}

#[test]
#[ignore = "long"]
fn a_follower_leaves_one_version_of_its_position() {
    let folder = tempfile::tempdir().unwrap();
    let Some((_server, server)) = minio(folder.path()) else {
        return;
    };
    let enabled = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
    within(3 * PATIENCE, "the bucket has versioning", || {
        ask_bucket(server, Method::Put, "versioning", enabled)
    });

    let site = client(format!("http://{server}"));
    let _follower = start(&site, "backup --to s3://backups/home --follow");
    for value in 0..3 {
        ok(&site, &format!("put notes/a {value}"));
        until_saved(&site);
    }

    within(PATIENCE, "the earlier positions are deleted", || {
        let versions = ask_bucket(server, Method::Get, "versions", "")?;
        (versions.matches("<Key>home/witnesses/").count() == 1).then_some(())
    });
}

#[test]
fn a_bucket_is_reached_by_https_and_refusals_name_their_reason() {
    let folder = tempfile::tempdir().unwrap();
    // `openssl req -x509` marks its certificates as authorities, too.
    let mut wanted = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    wanted.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = folder.path().join("public.crt");
    fs::write(&certificate, wanted.self_signed(&key).unwrap().pem()).unwrap();
    fs::write(folder.path().join("private.key"), key.serialize_pem()).unwrap();
    let Some((_server, server)) = minio(folder.path()) else {
        return;
    };
    let mut site = client(format!("https://{server}"));
    site.variables
        .push(("SSL_CERT_FILE", certificate.display().to_string()));
    let bytes = put_photo(&site, 1 << 20);
    site.until_ok("minio is ready", &["backup", "--to", "s3://backups"]);
    ok(&site, "del photos/photo");
    ok(&site, "restore --from s3://backups");
    assert!(photo(&site) == bytes);
    fails(&site, "backup --to s3://absent/home", 6, "NoSuchBucket");
    site.variables
        .push(("AWS_SECRET_ACCESS_KEY", "wrong".into()));
    fails(
        &site,
        "backup --to s3://backups",
        6,
        "SignatureDoesNotMatch",
    );
    site.variables
        .push(("AWS_SECRET_ACCESS_KEY", String::new()));
    fails(
        &site,
        "backup --to s3://backups",
        2,
        "AWS_SECRET_ACCESS_KEY",
    );
}
