//! Tests the node as a service of its user, and the completions for shells.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};

use crate::site::{LOCAL, Site, eventually};

/// Replaces systemd's own program, which a test must not run, and records its arguments.
const SYSTEMCTL: &str = "#!/bin/sh
echo \"$@\" >> \"$(dirname \"$0\")/told\"
test \"$2\" != restart || test ! -e \"$(dirname \"$0\")/broken\" || { echo 'no bus' >&2; exit 1; }
";

#[test]
fn a_node_becomes_a_service_and_none_again() {
    let mut site = Site::founded("one");
    let (code, said) = site.fails(&["service", "install"]);
    assert!(code == 6 && said.contains("already runs"), "{said}");
    site.stop();
    let tools = tempfile::tempdir().unwrap();
    for name in ["systemctl", "loginctl"] {
        let tool = tools.path().join(name);
        fs::write(&tool, SYSTEMCTL).unwrap();
        fs::set_permissions(&tool, fs::Permissions::from_mode(0o755)).unwrap();
    }
    let service = |args: &[&str]| {
        let mut command = site.command(&[&["service"], args].concat());
        let path = format!("{}:/usr/bin:/bin", tools.path().display());
        command
            .env("PATH", path)
            .env("XDG_CONFIG_HOME", tools.path());
        let output = command.output().unwrap();
        let [out, notes] = [output.stdout, output.stderr].map(String::from_utf8);
        (output.status.code().unwrap(), out.unwrap(), notes.unwrap())
    };
    let units = || fs::read_dir(tools.path().join("systemd/user")).map_or(0, Iterator::count);
    let (_, shown, _) = service(&["install", "--print"]);
    assert!(shown.contains("RestartPreventExitStatus=7") && units() == 0);
    let unit = tools.path().join("shown.service");
    fs::write(&unit, &shown).unwrap();
    let mut checked = Command::new("systemd-analyze");
    match checked.arg("verify").arg(&unit).output() {
        Ok(checked) => assert!(checked.stderr.is_empty(), "{checked:?}"),
        Err(_) => println!("SKIPPED: systemd-analyze, which reads the unit"),
    }

    fs::write(tools.path().join("broken"), "").unwrap();
    let (code, _, said) = service(&["install"]);
    assert!(
        code == 1 && said.contains("no bus") && units() == 0,
        "{said}"
    );
    fs::remove_file(tools.path().join("broken")).unwrap();
    assert_eq!((service(&["install"]).0, units()), (0, 1));
    assert_eq!((service(&["remove"]).0, units()), (0, 0));
    assert_eq!(service(&["remove"]).0, 4, "there is none");
    let told = fs::read_to_string(tools.path().join("told")).unwrap();
    assert!(told.contains("--user enable meshwork-"), "{told}");
    assert!(told.contains("--user disable --now meshwork-"), "{told}");
}

#[test]
fn shells_complete_commands() {
    let site = Site::empty();
    let script = site.ok(&["completions", "bash"]);
    let file = site.root.path().join("completions");
    fs::write(&file, &script).unwrap();
    let read = Command::new("bash").arg("-n").arg(file).status();
    assert!(read.unwrap().success() && script.contains("namespace"));
    assert!(site.ok(&["completions", "fish"]).contains("invite"));
}

#[test]
fn a_service_may_be_started_before_its_folder_holds_a_node() {
    let first = Site::founded("first");
    let ticket = first.invite();
    let mut second = Site::empty();
    let waiting = second.command(&["up", "--wait"]).spawn().unwrap();
    second.node = Some(waiting);
    let joined = second.join("second", &ticket);
    assert!(joined.status.success(), "{joined:?}");
    eventually("both are there", || (first.alive() == 2).then_some(()));
    assert!(second.stop().success());

    let mut waits = Site::empty();
    let mut waiting = waits.command(&["up", "--wait"]);
    let mut waiting = waiting.stderr(Stdio::piped()).spawn().unwrap();
    let said = BufReader::new(waiting.stderr.take().unwrap()).lines();
    let mut said = said.map_while(Result::ok);
    assert!(said.any(|line| line.contains("waiting for a ticket")));
    waits.node = Some(waiting);
    assert!(waits.stop().success(), "it can be stopped meanwhile");
}

#[test]
fn a_service_with_an_empty_folder_founds_no_mesh() {
    let mut site = Site::empty();
    let mut service = site.command(&["up", "--found", "second"]);
    let service = service.stdin(Stdio::null()).stdout(Stdio::null());
    let mut service = service.stderr(Stdio::piped()).spawn().unwrap();
    let said = BufReader::new(service.stderr.take().unwrap()).lines();
    site.node = Some(service);

    let mut said = said.map_while(Result::ok);
    let first_line = said.next().unwrap();
    assert!(first_line.contains("waiting for a ticket"), "{first_line}");

    site.ok(&[&["init", "--mesh", "home"][..], &LOCAL].concat());
    site.until_ok("the service runs", &["status"]);
    assert_eq!(site.json(&["status", "--json"])["mesh"], "home");
}

#[test]
#[ignore = "long"]
fn a_service_that_founded_an_empty_mesh_leaves_it_for_the_mesh_of_a_ticket() {
    let first = Site::founded("first");
    let mut second = Site::empty();
    for is_running in [true, false] {
        second.ok(&[&["init", "--mesh", "home"][..], &LOCAL].concat());
        second.up();
        if !is_running {
            second.stop();
        }
        let ticket = first.invite();
        let joined = [&["join", &ticket, "--name", "second"][..], &LOCAL].concat();
        second.refuses(&joined, 2, "--yes");
        second.ok(&[&joined[..], &["--yes"]].concat());
        if is_running {
            let ended = second.node.take().unwrap().wait().unwrap();
            assert!(ended.success(), "{ended:?}");
        }
        second.up();
        eventually("both are there", || (first.alive() == 2).then_some(()));
        second.ok(&["leave", "--yes"]);
        second = Site::empty();
    }
    // A node with data stays in its own mesh.
    second.ok(&[&["init", "--mesh", "home"][..], &LOCAL].concat());
    second.up();
    second.ok(&["put", "notes/today", "milk"]);
    let stays = |second: &Site| {
        second.refuses(&["join", &first.invite(), "--yes"], 6, "also called");
    };
    stays(&second);
    second.stop();
    stays(&second);
    second.up();
    assert_eq!(second.ok(&["get", "notes/today"]), "milk");
}

#[test]
fn a_hangup_reloads_the_settings_and_ends_nothing() {
    let mut site = Site::empty();
    let log = site.root.path().join("log");
    site.log = Some(log.clone());
    site.set_up(&["init", "--mesh", "home"]);
    site.up();

    let file = site.folder().join("settings.toml");
    let first = std::fs::read_to_string(&file).unwrap();
    let reload = |apps: &str, logged: &str| {
        std::fs::write(&file, format!("{first}\n[apps]\n{apps}\n")).unwrap();
        site.signal("-HUP");
        eventually(logged, || {
            let text = std::fs::read_to_string(&log).unwrap();
            text.contains(logged).then_some(())
        });
    };

    let address = crate::site::free_address();
    reload(&format!("listen = \"{address}\""), "reloaded [apps]");
    std::net::TcpStream::connect(address).unwrap();

    // Neither a wrong file nor a server that cannot start ends the former one.
    reload("lisen = 1", "lisen");
    std::net::TcpStream::connect(address).unwrap();
    reload("origins = [\"no-origin\"]", "no-origin");
    std::net::TcpStream::connect(address).unwrap();

    // A request that does not end must not delay the new server.
    let mut slow = std::net::TcpStream::connect(address).unwrap();
    std::io::Write::write_all(&mut slow, b"GET /health HTTP/1.1\r\n").unwrap();
    let moved = crate::site::free_address();
    std::fs::write(&file, format!("{first}\n[apps]\nlisten = \"{moved}\"\n")).unwrap();
    site.signal("-HUP");
    eventually("the new server listens", || {
        std::net::TcpStream::connect(moved).ok()
    });
    assert!(
        !std::fs::read_to_string(&log)
            .unwrap()
            .contains("before all requests")
    );
    drop(slow);

    site.ok(&["put", "notes/a", "1"]);
    assert!(site.stop().success());
}
