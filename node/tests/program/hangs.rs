//! Tests nodes with a part that hangs: a frozen file system or process, and a log without a reader.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value as Json;

use crate::site::{Site, eventually, kill, within};

/// Returns the status and the body of an answer of the local API.
pub(crate) fn get(site: &Site, path: &str) -> (u16, Json) {
    let read = |name| fs::read_to_string(site.folder().join(name)).unwrap();
    let address = read("door.addr");
    let token = read("door.token");
    let mut stream = TcpStream::connect(address.trim().trim_start_matches("http://")).unwrap();
    let headers = format!("Host: localhost\r\nAuthorization: Bearer {}", token.trim());
    write!(stream, "GET {path} HTTP/1.0\r\n{headers}\r\n\r\n").unwrap();

    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    (status, serde_json::from_str(body).unwrap_or(body.into()))
}

/// Returns the value of a series in the metrics of a node.
pub(crate) fn metric(site: &Site, series: &str) -> usize {
    let (_, all) = get(site, "/metrics");
    let mut lines = all.as_str().unwrap().lines();
    let value = lines.find_map(|it| it.strip_prefix(series)?.strip_prefix(' '));
    value.expect(series).parse().unwrap()
}

/// A file system on a loop device of its own.
struct LoopDisk(PathBuf);

impl LoopDisk {
    /// Mounts the disk as the data folder of a site. Returns `None` if that is not permitted.
    fn mount(site: &Site) -> Option<Self> {
        let image = site.path("disk.img");
        File::create(&image).unwrap().set_len(512 << 20).unwrap();
        fs::create_dir(site.folder()).unwrap();

        let script = "PATH=$PATH:/usr/sbin:/sbin; command -v fsfreeze && mkfs.ext4 -q \"$0\" && \
            mount -o loop \"$0\" \"$1\" && rmdir \"$1/lost+found\"";
        let mut mount = Command::new("sh");
        mount.args(["-c", script, &image]).arg(site.folder());
        mount
            .output()
            .ok()?
            .status
            .success()
            .then(|| Self(site.folder()))
    }

    fn run(&self, command: &str) -> bool {
        let script = format!("PATH=$PATH:/usr/sbin:/sbin; {command} \"$0\"");
        let done = Command::new("sh")
            .args(["-c", &script])
            .arg(&self.0)
            .output();
        done.is_ok_and(|it| it.status.success())
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        self.run("fsfreeze -u");
        self.run("umount -l");
    }
}

#[test]
#[ignore = "long"]
fn two_servers_go_on_while_the_disk_of_the_leader_is_frozen() {
    let mut a = Site::empty();
    let Some(disk) = LoopDisk::mount(&a) else {
        return eprintln!("SKIPPED: mounting a loop device is not permitted here");
    };
    let init = [
        "init", "--mesh", "home", "--name", "a", "--server", "--voter",
    ];
    assert!(a.set_up(&init).status.success());
    a.up();
    let join = |name| Site::with(&["join", &a.invite(), "--name", name, "--server", "--voter"]);
    let [b, _c] = ["b", "c"].map(join);
    eventually("three members vote", || {
        let status = a.json(&["strong", "status", "--json"]);
        let voters = status["members"].as_array()?.iter();
        (voters.filter(|it| it["role"] == "voter").count() == 3).then_some(())
    });
    b.until_ok(
        "a strong namespace",
        &["namespace", "create", "bank", "--strong"],
    );

    assert!(disk.run("fsfreeze -f"));
    b.until_ok("a strong write", &["put", "bank/ann", "1"]);
    b.until_ok(
        "a quorum write",
        &["put", "notes/a", "1", "--level", "quorum"],
    );
    b.until_shown(&["status"], "HANGING: the disk of a hangs");
    a.shows(&["doctor"], "the disk of this node has ended no write");
    a.refuses(&["put", "notes/b", "1"], 5, "the disk hangs");
    assert_eq!(get(&a, "/ready").0, 503);
    assert_eq!(get(&b, "/ready?need=quorum,strong").0, 200);
    let metrics = get(&a, "/metrics").1;
    assert!(
        metrics
            .as_str()
            .unwrap()
            .contains("meshwork_hanging{part=\"store\"} 1")
    );

    assert!(disk.run("fsfreeze -u"));
    a.until_ok("a write to all", &["put", "notes/c", "1", "--level", "all"]);
    assert_eq!(get(&a, "/ready").0, 200);
}

#[test]
fn a_balancer_can_demand_quorums_and_strong_keys() {
    let one = Site::founded("one");
    let mut two = Site::joined("two", &one.invite());
    let until = |path: &str, code| {
        eventually(path, || (get(&one, path).0 == code).then_some(()));
    };
    eventually("both members run", || (one.alive() == 2).then_some(()));
    until("/ready?need=quorum&probe=1", 200);
    assert_eq!(get(&one, "/ready?need=quorom").0, 400);

    two.kill();
    assert_eq!(get(&one, "/ready?need=quorum").0, 503);
    until("/ready?need=strong", 503);
    let lacks = get(&one, "/ready?need=strong,quorum").1["lacks"].clone();
    assert_eq!(lacks, serde_json::json!(["strong", "quorum"]));
    assert_eq!(get(&one, "/ready").0, 200);
}

#[test]
fn a_node_works_and_stops_while_its_log_has_no_reader() {
    let site = Site::empty();
    assert!(site.set_up(&["init", "--mesh", "home"]).status.success());

    // The pipe is full from the start, because a second writer has filled it.
    let (_unread, pipe) = std::io::pipe().unwrap();
    let mut filler = pipe.try_clone().unwrap();
    std::thread::spawn(move || while filler.write_all(&[b'\n'; 4_096]).is_ok() {});
    let mut up = site.command(&["up", "--log", "debug"]);
    let mut node = up.stdout(Stdio::piped()).stderr(pipe).spawn().unwrap();
    let mut lines = BufReader::new(node.stdout.take().unwrap()).lines();
    assert!(lines.any(|line| line.unwrap().contains("Ctrl-C")));

    site.ok(&["put", "notes/a", "1"]);
    site.until_shown(&["status"], "HANGING: the reader of the log");
    kill("-TERM", &node.id().to_string());
    assert!(node.wait().unwrap().success());
}

#[test]
#[ignore = "long"]
fn each_stream_of_the_command_line_ends_or_warns_when_its_node_freezes() {
    let site = Site::voter();
    site.ok(&["put", "conf/x", "1"]);
    site.ok(&["log", "append", "events/a", "1"]);
    site.ok(&["view", "create", "conf"]);
    site.ok(&["namespace", "create", "svc", "--strong"]);
    site.ok(&["queue", "push", "mail", "job"]);

    // Each command has a text that shows its open stream, and ends or not.
    let commands = [
        ("watch conf/", "watching", true),
        ("watch conf/ --from now", "up to date", true),
        ("elect svc/primary --follow", "has no leader", true),
        (
            "query conf --live SELECT(count(*))FROM(conf)",
            "count",
            true,
        ),
        ("log read events/a --follow", "--from", true),
        (
            "log consume events/ --as readers/a --follow -- cat",
            "events/a",
            false,
        ),
        ("queue work mail -- cat", "job", false),
    ];
    let printed = |at: usize| fs::read_to_string(site.path(&at.to_string())).unwrap();
    let mut children = Vec::new();
    for (at, (words, opened, _)) in commands.iter().enumerate() {
        let file = File::create(site.path(&at.to_string())).unwrap();
        let mut command = site.command(&Vec::from_iter(words.split(' ')));
        command.stdout(file.try_clone().unwrap()).stderr(file);
        children.push(command.spawn().unwrap());
        eventually(words, || printed(at).contains(opened).then_some(()));
    }

    site.signal("-STOP");
    for (at, ((words, _, ends), mut child)) in commands.into_iter().zip(children).enumerate() {
        let has_warned = || printed(at).contains("the node does not answer");
        within(Duration::from_mins(3), words, || has_warned().then_some(()));
        if !ends {
            child.kill().unwrap();
        }
        assert_eq!(child.wait().unwrap().code(), ends.then_some(5), "{words}");
    }
    site.signal("-CONT");
}

#[test]
#[ignore = "long"]
fn a_server_that_is_cut_off_marks_its_watches_and_its_batches() {
    let one = Site::with(&["init", "--mesh", "home", "--server"]);
    let mut two = Site::with(&["join", &one.invite(), "--name", "two", "--server"]);
    eventually("both members run", || (one.alive() == 2).then_some(()));
    one.ok(&["log", "append", "events/a", "1", "--expires", "5s"]);
    let consume = [
        "log",
        "consume",
        "events/",
        "--as",
        "readers/a",
        "--",
        "cat",
    ];
    one.ok(&consume);
    let query = ["query", "notes", "SELECT 1", "--json"];
    one.ok(&["view", "create", "notes"]);
    eventually("SQL is up to date", || {
        (one.json(&query)["stale"] != true).then_some(())
    });

    let printed = one.path("watch");
    let mut watch = one.command(&["watch", "events/"]);
    let mut watch = watch
        .stderr(File::create(&printed).unwrap())
        .spawn()
        .unwrap();
    let until_printed = |text: &str| {
        eventually(text, || {
            fs::read_to_string(&printed)
                .unwrap()
                .contains(text)
                .then_some(())
        });
    };

    two.kill();
    until_printed("too few replicas");
    let (_, page) = get(&one, "/v1/consumers/readers/a?prefix=events/");
    assert_eq!(page["stale"], true);
    assert_eq!(one.json(&query)["stale"], true);

    // Entries of the other server could have come and gone.
    eventually("the consumer reports a gap", || {
        (one.run(&consume).status.code() == Some(9)).then_some(())
    });

    two.up();
    until_printed("receives all changes again");
    watch.kill().unwrap();
    watch.wait().unwrap();
}

#[test]
#[ignore = "long"]
fn a_long_file_that_a_server_has_acknowledged_outlasts_that_server() {
    let mut one = Site::with(&["init", "--mesh", "home", "--server"]);
    let two = Site::with(&["join", &one.invite(), "--name", "two", "--server"]);
    eventually("both members run", || (one.alive() == 2).then_some(()));

    let mut number = 0;
    eventually("an upload is acknowledged", || {
        number += 1;
        fs::write(one.path("film"), vec![number; 300_000]).unwrap();
        let put = one.run(&["files", "put", "films/", &one.path("film")]);
        let is_alone = String::from_utf8_lossy(&put.stderr).contains("saved on this node");
        (put.status.success() && !is_alone).then_some(())
    });

    one.kill();
    two.ok(&["files", "get", "films/film", "-o", &two.path("film")]);
    assert!(fs::read(two.path("film")).unwrap() == vec![number; 300_000]);
}
