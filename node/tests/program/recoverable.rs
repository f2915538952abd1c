//! Tests that a green report means that the mesh can be restored.

use std::fs;
use std::io::Write;
use std::process::Stdio;

use meshwork::backup::{ArchivePlan, BackupNode, BackupSource, RestoreMode, SourceOptions};
use meshwork_crdt::Op;
use serde_json::Value as Json;

use crate::archive::{fails, ok, start, until_saved};
use crate::site::{Site, eventually};

fn answer(site: &Site, part: &str) -> Json {
    let all = site.json(&["status", "--json"])["losses"].take();
    all.as_array()
        .unwrap()
        .iter()
        .find(|it| it["part"] == part)
        .unwrap()
        .clone()
}

fn survives(site: &Site, part: &str, machines: u64) {
    eventually(&format!("{part} survive {machines} losses"), || {
        (answer(site, part)["survives"] == machines).then_some(())
    });
}

fn pair() -> [Site; 2] {
    let one = Site::with(&[
        "init", "--mesh", "home", "--name", "one", "--server", "--voter",
    ]);
    let two = Site::joined("two", &one.invite());
    let both = [one, two];
    both.iter().for_each(|it| survives(it, "keys", 1));
    both
}

#[test]
#[ignore = "long"]
fn each_member_tells_which_losses_the_data_survives() {
    let [mut one, two] = pair();
    ok(&one, "namespace create bank --strong");
    survives(&one, "files", 1);
    survives(&one, "strong", 0);
    one.shows(&["doctor"], "voter = true");
    two.shows(&["doctor"], "* the mesh cannot be restored");
    ok(&one, "backup home.json");
    survives(&two, "backup", 2);
    one.stop();
    one.up();
    assert_eq!(answer(&one, "backup")["survives"], 2);
    let _follower = start(&one, "backup --to nas --follow");
    two.until_shown(
        &["status"],
        "up to the last seconds, from the archive of one",
    );
    survives(&two, "keys", 1);
    let (_, said) = two.fails(&["members", "remove", "one"]);
    for warning in [
        "ordinary keys do not survive",
        "no member makes a continuous backup",
    ] {
        assert!(said.contains(warning), "{said}");
    }
    one.kill();
    two.until_shown(&["status"], "ago, from the backup of one");
}

#[test]
#[ignore = "long"]
fn a_restore_joins_the_writes_of_followers_that_were_apart() {
    let mut both = pair();
    let (nas, key) = (both[0].path("nas"), both[0].folder().join("mesh.key"));
    ok(&both[0], "incr shop/sold 100 --level all");
    ok(&both[0], "put shop/gone x --level all");
    for site in &both {
        ok(site, &format!("backup --to {nas}"));
    }
    both.iter_mut().for_each(|it| assert!(it.stop().success()));
    for (site, lines) in both.iter_mut().zip([
        ["incr shop/sold 1", "del shop/gone"],
        ["incr shop/sold 10", "put shop/late y"],
    ]) {
        site.up();
        lines.iter().for_each(|it| drop(ok(site, it)));
        // The second member lacks the strong group.
        assert!(matches!(
            site.run(&["backup", "--to", &nas]).status.code(),
            Some(0 | 9)
        ));
        site.stop();
    }
    let listed = both[0].json(&["backup", "--list", &nas, "--json"]);
    assert_eq!(listed["gaps"].as_array().unwrap().len(), 3);
    assert_ne!(
        listed["spans"][2]["follower"],
        listed["spans"][3]["follower"]
    );
    let mut new = Site::empty();
    new.set_up(&[
        "init",
        "--restore",
        &nas,
        "--mesh-key",
        key.to_str().unwrap(),
        "--lost",
        "two",
    ]);
    new.up();
    assert_eq!(ok(&new, "get shop/sold"), "111\n");
    assert_eq!(ok(&new, "ls shop/"), "shop/late\nshop/sold\n");
}

#[test]
#[ignore = "long"]
fn two_restores_at_once_double_nothing() {
    let both = pair();
    let file = both[0].path("home.json");
    let add =
        || (0..10).for_each(|it| drop(ok(&both[0], &format!("incr shop/{it} 7 --level all"))));
    add();
    ok(&both[0], &format!("backup {file}"));
    for _ in 0..3 {
        add();
        for mut restore in both
            .each_ref()
            .map(|it| start(it, &format!("restore {file} --yes")))
        {
            assert!(restore.0.wait().unwrap().success());
        }
        (0..10)
            .for_each(|it| assert_eq!(ok(&both[1], &format!("get shop/{it} --level all")), "7\n"));
    }
}

#[test]
#[ignore = "long"]
fn a_missing_or_wrong_archive_is_reported_and_stops_no_node() {
    let mut site = Site::founded("one");
    let (nas, file) = (site.path("nas"), site.folder().join("settings.toml"));
    ok(&site, "backup --to nas/");
    fs::remove_dir_all(&nas).unwrap();
    let settings = fs::read_to_string(&file).unwrap();
    for (to, problem) in [("relative", "absolute path"), (&nas, "has disappeared")] {
        site.stop();
        fs::write(&file, format!("backup_to = {to:?}\n{settings}")).unwrap();
        site.up();
        site.until_shown(&["status"], problem);
    }
    fails(&site, "backup --to nas", 6, "--new");
    assert!(!fs::exists(&nas).unwrap());
    ok(&site, "backup --to nas --new");
    until_saved(&site);
}

#[test]
fn a_file_has_each_value_once() {
    let site = Site::founded("one");
    let text = String::from_iter((0..5_000).map(|it| format!("{it}🍵")));
    site.ok(&["put", "notes/long", &text]);
    site.ok(&["set", "add", "notes/set", &text, "a short element"]);
    ok(&site, "backup home.json");
    let saved = fs::read_to_string(site.path("home.json")).unwrap();
    assert!(saved.len() < 2 * text.len() + 3_000, "{}", saved.len());
    let wide = Vec::from_iter(
        format!("\u{feff}{saved}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes),
    );
    fs::write(site.path("home.json"), wide).unwrap();
    let restored = site.run(&["restore", &site.path("home.json")]);
    assert_eq!(
        (&*restored.stdout, &*restored.stderr),
        (&b"Restored 0 keys; unchanged: 2.\n"[..], &[][..])
    );
}

#[test]
fn endless_input_is_refused_early() {
    let (site, head) = (Site::empty(), br#"{"meshwork":"backup","version":1}"#);
    for (command, start, rest) in [
        ("restore -", &b""[..], b"\0\0"),
        ("restore -", b"[", b"0,"),
        ("restore -", b"\xff\xfe", b" \0"),
        ("restore -", head, b"[["),
        ("restore -", head, b"y\n"),
        ("strong restore -", b"", b"y\n"),
    ] {
        let mut command = site.command(&Vec::from_iter(command.split(' ')));
        let mut child = command
            .stdin(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let written = child
            .stdin
            .take()
            .unwrap()
            .write_all(&[start, &rest.repeat(1 << 20)].concat());
        assert_eq!(
            (written.is_err(), child.wait().unwrap().code()),
            (true, Some(6)),
            "{start:?} {rest:?}"
        );
    }
}

#[test]
fn an_embedded_node_follows_its_settings_and_goes_back() {
    let mut site = Site::founded("one");
    let photo = crate::archive::put_photo(&site, 100_000);
    let saved = site.json(&["get", "photos/photo", "--json"]);
    site.stop();
    let (nas, file) = (site.path("nas"), site.folder().join("settings.toml"));
    fs::write(
        &file,
        format!(
            "backup_to = {nas:?}\n{}",
            fs::read_to_string(&file).unwrap()
        ),
    )
    .unwrap();
    let plan = ArchivePlan::of_settings(&site.folder()).unwrap().unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let mesh = runtime
        .block_on(meshwork::Mesh::builder(site.folder()).start())
        .unwrap();
    let node = BackupNode::new(&mesh, runtime.handle().clone()).unwrap();
    let write = |key: &str, op| {
        runtime
            .block_on(mesh.write(&key.parse().unwrap(), op, Default::default()))
            .unwrap()
    };
    let follower = plan.follow(&node).unwrap();
    write("shop/sold", Op::Add(7));
    eventually("the archive has a snapshot", || {
        fs::read_dir(format!("{nas}/snapshots"))
            .ok()?
            .next()
            .map(drop)
    });
    follower.stop().unwrap();
    write("shop/sold", Op::Add(1));
    write("photos/photo", Op::Delete);
    let source = BackupSource::open(nas.as_ref(), &SourceOptions::default(), &()).unwrap();
    let report = source
        .restore(&node, &[], RestoreMode::GoBack, &())
        .unwrap();
    assert_eq!((report.keys.restored, report.check().is_ok()), (2, true));
    runtime.block_on(mesh.stop());
    site.up();
    assert_eq!(ok(&site, "get shop/sold"), "7\n");
    assert!(crate::archive::photo(&site) == photo);
    // The deletion has retired the saved reference to the content.
    assert_ne!(
        site.json(&["get", "photos/photo", "--json"])["values"],
        saved["values"]
    );
}
