//! Tests archives with the habits of clouds and shares, which mocks on loopback imitate.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::Command;
use std::sync::Arc;
use std::thread;

use meshwork_base::locked::Locked;
use percent_encoding::percent_decode_str;

use crate::archive::{fails, ok};
use crate::archive_bucket::client;
use crate::site::{Site, eventually};

/// A bucket with versions, Object Lock and Google's listings, and the services of three roles.
#[derive(Default)]
struct Cloud {
    objects: BTreeMap<String, Vec<u8>>,
    /// The only valid key is `key` with this number.
    key: usize,
    /// The key expires at the next write.
    expires: bool,
    lifecycle: String,
    role_requests: usize,
}

impl Cloud {
    fn start() -> (Arc<Locked<Self>>, Site) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let mut site = client(url.clone());
        fs::write(site.path("token"), "proof\n").unwrap();
        site.variables.extend([
            ("AWS_ACCESS_KEY_ID", "key0".into()),
            ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", String::new()),
            ("AWS_CONTAINER_CREDENTIALS_FULL_URI", format!("{url}/role")),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", site.path("token")),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", site.path("token")),
            ("AWS_ROLE_ARN", "role".into()),
            ("AWS_ENDPOINT_URL_STS", format!("{url}/sts")),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", url),
        ]);
        ok(&site, "put notes/a milk");
        let cloud = Arc::<Locked<Self>>::default();
        let serving = Arc::clone(&cloud);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                drop(serving.lock().serve(&client));
            }
        });
        (cloud, site)
    }

    fn serve(&mut self, mut client: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(client);
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        let length = head
            .iter()
            .find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        reader.read_exact(&mut body)?;
        let head = percent_decode_str(&head.join(" "))
            .decode_utf8_lossy()
            .into_owned();
        let path = head.split([' ', '?']).nth(1).unwrap_or_default();
        let (status, mut answer) = match path.strip_prefix("/backups/") {
            Some(name) => self.bucket(name, &head, body),
            None => self.role(path, &format!("{head}{}", String::from_utf8_lossy(&body))),
        };
        if head.starts_with("HEAD") {
            answer.clear();
        }
        let head = format!(
            "HTTP/1.1 {status} -\r\nconnection: close\r\ncontent-length: {}\r\n\
             x-amz-version-id: 1\r\nx-amz-delete-marker: {}\r\n\r\n",
            answer.len(),
            head.starts_with("DELETE")
        );
        client.write_all(&[head.into_bytes(), answer].concat())
    }

    fn role(&mut self, path: &str, request: &str) -> (u16, Vec<u8>) {
        self.role_requests += 1;
        let key = self.key;
        let answer = match path {
            "/latest/api/token" if request.starts_with("PUT") => "proof".into(),
            _ if !request.contains("proof") => return (401, vec![]),
            "/latest/meta-data/iam/security-credentials/" => "role".into(),
            "/latest/meta-data/iam/security-credentials/role" | "/role" => {
                format!(r#"{{"AccessKeyId":"key{key}","SecretAccessKey":"s","Token":"t"}}"#)
            }
            _ => format!("<AccessKeyId>key{key}</AccessKeyId><SecretAccessKey>s</SecretAccessKey>"),
        };
        (200, answer.into())
    }

    fn bucket(&mut self, name: &str, head: &str, body: Vec<u8>) -> (u16, Vec<u8>) {
        let query = |name| {
            head.split(['?', '&', ' '])
                .find_map(|it| it.strip_prefix(name))
        };
        if !head.contains(&format!("Credential=key{}/", self.key)) {
            return (400, "<Code>ExpiredToken</Code>".into());
        }
        match (head.split(' ').next().unwrap(), query("prefix=")) {
            ("PUT", _) if !head.contains("content-md5: ") => return (400, vec![]),
            ("PUT", _) => {
                self.objects.insert(name.to_owned(), body);
                self.key += usize::from(std::mem::take(&mut self.expires));
            }
            ("DELETE", _) => drop(self.objects.remove(name)),
            (_, Some(prefix)) => {
                let mut page =
                    "<ListBucketResult xmlns='http://doc.s3.amazonaws.com/2006-03-01'>".to_owned();
                let now = jiff::Timestamp::now();
                for key in self.objects.keys().filter(|it| it.starts_with(prefix)) {
                    page += &format!(
                        "<Contents><Key>{key}</Key><Generation>1</Generation><LastModified>{now}</LastModified></Contents>"
                    );
                }
                return (200, (page + "</ListBucketResult>").into());
            }
            _ if query("lifecycle").is_some() => return (200, self.lifecycle.clone().into()),
            _ => {
                return self
                    .objects
                    .get(name)
                    .map_or((404, vec![]), |it| (200, it.clone()));
            }
        }
        (200, vec![])
    }
}

const BACKUP: &str = "backup --to s3://backups/home";

#[test]
fn a_locked_bucket_restores_and_warns_until_its_old_versions_expire() {
    let (cloud, site) = Cloud::start();
    for (prefix, warns) in [("other/", true), ("home/", false)] {
        cloud.lock().lifecycle = format!(
            "<Rule><Prefix>{prefix}</Prefix><Status>Enabled</Status><NoncurrentVersionExpiration>"
        );
        let output = site.run(&Vec::from_iter(BACKUP.split(' ')));
        let said = format!("{output:?}");
        assert!(
            output.status.success() && said.contains("old versions") == warns,
            "{said}"
        );
    }
    ok(&site, "del notes/a");
    ok(&site, "restore --from s3://backups/home");
    assert_eq!(site.ok(&["get", "notes/a"]), "milk");
}

#[test]
fn a_role_is_used_only_by_choice_and_renews_its_key() {
    let (cloud, mut site) = Cloud::start();
    site.variables.push(("AWS_ACCESS_KEY_ID", "old".into()));
    fails(&site, BACKUP, 6, "renew the key");
    site.variables.push(("AWS_ACCESS_KEY_ID", String::new()));
    fails(&site, BACKUP, 2, "bucket.env");
    let profiles =
        "[nas]\naws_access_key_id = key0\naws_secret_access_key = s\n[b]\naws_access_key_id = b";
    fs::write(site.path("profiles"), profiles).unwrap();
    site.variables
        .push(("AWS_SHARED_CREDENTIALS_FILE", site.path("profiles")));
    fails(&site, BACKUP, 2, "[default]");
    site.variables.push(("AWS_PROFILE", "nas".into()));
    ok(&site, BACKUP);
    assert_eq!(cloud.lock().role_requests, 0);
    for (role, requests) in [("instance", 6), ("container", 8), ("web-identity", 10)] {
        site.variables.push(("MESHWORK_BUCKET_ROLE", role.into()));
        cloud.lock().expires = true;
        ok(&site, BACKUP);
        assert_eq!(cloud.lock().role_requests, requests, "{role}");
    }
    fs::write(site.path("token"), "wrong").unwrap();
    fails(&site, BACKUP, 5, "401");
}

#[test]
#[ignore = "long"]
fn a_service_gets_the_key_of_the_shell_and_later_keys_without_a_restart() {
    let (cloud, mut site) = Cloud::start();
    site.stop();
    let [settings, file] = ["settings.toml", "bucket.env"].map(|name| site.folder().join(name));
    let rest = fs::read_to_string(&settings).unwrap();
    fs::write(settings, format!("backup_to = 's3://backups/home'\n{rest}")).unwrap();
    for name in ["systemctl", "loginctl"] {
        symlink("/bin/true", site.path(name)).unwrap();
    }
    site.variables
        .extend(["PATH", "XDG_CONFIG_HOME"].map(|name| (name, site.path(""))));
    assert!(!ok(&site, "service install --print").contains("key0") && !file.exists());
    fails(&site, "service install", 0, "now saved");
    fails(&site, "service install", 0, "stays unchanged");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let saved = fs::read_to_string(&file).unwrap();
    assert!(saved.contains("AWS_ENDPOINT_URL_S3=http://127.0.0.1:"));
    fs::remove_file(&file).unwrap();

    site.variables
        .extend(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map(|name| (name, String::new())));
    site.up();
    site.until_shown(&["status"], "bucket.env");
    for (key, folder) in [(0, "home/snapshots/"), (1, "home/logs/")] {
        let newest = || {
            let objects = &cloud.lock().objects;
            objects.keys().rfind(|it| it.starts_with(folder)).cloned()
        };
        cloud.lock().key = key;
        let before = newest();
        fs::write(&file, saved.replace("key0", &format!("key{key}"))).unwrap();
        ok(&site, &format!("put notes/b {key}"));
        eventually("the follower saves", || (newest() > before).then_some(()));
    }
}

#[test]
fn an_endless_or_huge_object_is_refused_unread() {
    let site = Site::founded("one");
    ok(&site, "put notes/a milk");
    ok(&site, "backup --to nas");
    let segments = Vec::from_iter(fs::read_dir(site.path("nas/segments")).unwrap().flatten());
    for segment in &segments {
        File::create(segment.path())
            .unwrap()
            .set_len(2 << 30)
            .unwrap();
    }
    fails(&site, "restore --from nas", 6, "too large");
    for segment in &segments {
        fs::remove_file(segment.path()).unwrap();
        symlink("/dev/zero", segment.path()).unwrap();
    }
    fails(&site, "restore --from nas", 6, "segments/");
}

#[test]
fn a_disk_needs_neither_flushes_of_folders_nor_exclusive_names() {
    if !Command::new("strace")
        .arg("true")
        .output()
        .is_ok_and(|it| it.status.success())
    {
        return println!("SKIPPED: strace cannot trace");
    }
    let site = Site::founded("one");
    let [root, one, two, three, nas] = ["", "one", "two", "three", "nas"].map(|it| site.path(it));
    for (path, fault, args, works) in [
        (&root, "fsync:error=EINVAL", vec!["--to", &nas], true),
        (&root, "fsync:error=ENOTTY", vec![one.as_str()], true),
        (&root, "fsync:error=EIO", vec![two.as_str()], false),
        (
            &three,
            "renameat2,linkat:error=EPERM:when=1",
            vec![three.as_str()],
            true,
        ),
    ] {
        let mut strace = Command::new("strace");
        strace.args(["-f", "-P", path, "-e", &format!("inject={fault}")]);
        strace
            .args([env!("CARGO_BIN_EXE_meshwork"), "backup"])
            .args(args);
        let output = strace.env("MESHWORK_DIR", site.folder()).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            said.contains("INJECTED") && output.status.success() == works,
            "{fault}: {said}"
        );
    }
    ok(&site, "restore three");
}

#[test]
fn a_file_that_has_lost_its_content_in_the_archive_hides_no_present_one() {
    let sites = [Site::founded("saved"), Site::founded("other")];
    for (byte, site) in [(1, &sites[1]), (0, &sites[0])] {
        fs::write(site.path("film"), vec![byte; 300_000]).unwrap();
        site.ok(&["files", "put", "films/", &site.path("film")]);
    }
    let [saved, other] = sites;
    let archive = saved.path("archive");
    saved.refuses(
        &["backup", "--to", &archive, "--keep", "6m"],
        2,
        "minutes or months",
    );
    saved.ok(&["backup", "--to", &archive]);
    fs::remove_dir_all(format!("{archive}/contents")).unwrap();

    let restore = ["restore", "--from", &archive, "films/", "--yes"];
    other.refuses(&restore, 9, "the content of films/film");
    other.ok(&["files", "get", "films/film", "-o", &other.path("copy")]);
    assert!(fs::read(other.path("copy")).unwrap() == vec![1; 300_000]);
}
