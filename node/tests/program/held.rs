//! Tests that no process under a lock outlives the lock, however the holder ends.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::site::{PATIENCE, SETSID, Site, eventually, is_running, kill};
use crate::strong_cli::follow;

const HUP: u32 = 1;
const QUIT: u32 = 3;

/// Returns a script that starts descendants of several kinds, and the file to which they write
/// their process ids: a child, a child that ignores SIGTERM, and a process in its own session after
/// the end of its parent.
fn family(site: &Site, name: &str) -> (String, PathBuf) {
    let pids = site.root.path().join(name);
    let shown = pids.display();
    let script = format!(
        "sleep 600 & echo $! >> {shown}
         (trap '' TERM; echo $(exec sh -c 'echo $PPID') >> {shown}; while :; do sleep 1; done) &
         ({SETSID} sh -c 'echo $$ >> {shown}; exec sleep 600' &)
         echo $$ >> {shown}; while :; do sleep 0.1; done"
    );
    (script, pids)
}

fn all_run(pids: &Path) -> Vec<String> {
    eventually("all of them run", || {
        let text = fs::read_to_string(pids).unwrap_or_default();
        let pids: Vec<String> = text.lines().map(str::to_owned).collect();
        (pids.len() == 4 && pids.iter().all(|pid| is_running(pid))).then_some(pids)
    })
}

/// The child processes of a process.
fn children(of: u32) -> Vec<String> {
    let all = fs::read_dir("/proc").unwrap().flatten();
    let names = all.filter_map(|entry| entry.file_name().into_string().ok());
    let is_child = |pid: &String| {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let rest = stat.rsplit_once(") ").map_or("", |(_, rest)| rest);
        rest.split(' ').nth(1) == Some(&of.to_string())
    };
    names.filter(is_child).collect()
}

/// Takes the lock, and checks that no process of the last holder still runs.
fn next_is_alone(site: &Site, lock: &str, pids: &[String]) {
    let script = pids
        .iter()
        .map(|pid| format!("grep -q '^State:.[^ZX]' /proc/{pid}/status 2>/dev/null && echo {pid};"))
        .collect::<String>();
    let next = ["lock", lock, "--wait", "20s", "--", "sh", "-c"];
    let still = site.ok(&[&next[..], &[&*format!("{script} true")]].concat());
    assert_eq!(still, "", "these run beside the next holder");
}

/// Whether this test was started with a signal ignored, which all its processes inherit: SIGHUP by
/// `nohup`, SIGQUIT in the background of a script.
fn ignores(signal: u32) -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|digits| u64::from_str_radix(digits.trim(), 16).ok());
    ignored.is_some_and(|ignored| ignored >> (signal - 1) & 1 == 1)
}

fn holds(site: &Site, command: &str, lock: &str, script: &str) -> Child {
    let held = [command, lock, "--", "sh", "-c", script];
    site.command(&held).stdout(Stdio::null()).spawn().unwrap()
}

#[test]
fn nothing_that_runs_under_a_lock_outlives_it() {
    let site = Site::voter();
    for (signal, command) in [
        ("-KILL", "lock"),
        ("-KILL", "elect"),
        ("-HUP", "lock"),
        ("-TERM", "elect"),
        ("-QUIT", "lock"),
    ] {
        if (signal == "-HUP" && ignores(HUP)) || (signal == "-QUIT" && ignores(QUIT)) {
            eprintln!(
                "SKIPPED: all that this run starts ignores SIG{}",
                &signal[1..]
            );
            continue;
        }
        let lock = format!("jobs/{command}{signal}");
        let (script, pids) = family(&site, &format!("{command}{signal}"));
        let mut holder = holds(&site, command, &lock, &script);
        let pids = all_run(&pids);
        kill(signal, &holder.id().to_string());
        next_is_alone(&site, &lock, &pids);
        holder.wait().unwrap();
    }
}

#[test]
fn a_lock_is_free_only_when_all_that_held_it_are_gone() {
    let site = Site::voter();
    let (script, pids) = family(&site, "keeper");
    let mut holder = holds(&site, "lock", "jobs/a", &script);
    let pids = all_run(&pids);
    let [keeper] = &children(holder.id())[..] else {
        panic!("one process is between the holder and the command");
    };
    // No process is left that could end the others, so the lock stays held as long as they run.
    kill("-STOP", &holder.id().to_string());
    kill("-KILL", keeper);
    kill("-KILL", &holder.id().to_string());
    holder.wait().unwrap();
    let (code, said) = site.fails(&["lock", "jobs/a", "--wait", "1s"]);
    assert_eq!(code, 5, "{said}");
    for pid in pids.iter().filter(|pid| is_running(pid)) {
        kill("-KILL", pid);
    }
    next_is_alone(&site, "jobs/a", &pids);
}

#[test]
fn a_keeper_that_is_killed_takes_the_command_with_it() {
    let site = Site::voter();
    let (script, pids) = family(&site, "keeper");
    let mut holder = holds(&site, "lock", "jobs/a", &script);
    let pids = all_run(&pids);
    for keeper in children(holder.id()) {
        kill("-KILL", &keeper);
    }
    assert_eq!(holder.wait().unwrap().code(), Some(128 + 9));
    for pid in pids {
        assert!(!is_running(&pid), "{pid} goes on without the lock");
    }
}

#[test]
fn what_a_command_leaves_behind_ends_with_the_lock_and_its_exit_code_stays() {
    let site = Site::voter();
    let pids = site.root.path().join("left");
    let script = format!("{SETSID} sleep 600 & echo $! > {}; exit 7", pids.display());
    let mut holder = holds(&site, "lock", "jobs/a", &script);
    assert_eq!(holder.wait().unwrap().code(), Some(7));
    let pid = fs::read_to_string(pids).unwrap();
    assert!(!is_running(pid.trim()));
}

#[test]
fn a_holder_and_a_candidate_outlast_restarts_of_their_node() {
    let mut site = Site::voter();
    let (script, pids) = family(&site, "holder");
    let mut holder = holds(&site, "lock", "jobs/a", &script);
    let pids = all_run(&pids);
    let leader = || site.json(&["elect", "jobs/a", "--observe", "--json"]);
    let token = leader()["token"].clone();
    let mut candidate = holds(&site, "elect", "jobs/a", "exit 7");

    for _ in 0..2 {
        until_waiting(&site, "jobs/a");
        assert!(site.stop().success());
        site.up();
    }
    until_waiting(&site, "jobs/a");
    let after = site.json(&["elect", "jobs/a", "--observe", "--json"]);
    assert_eq!(after["token"], token);
    assert!(pids.iter().all(|pid| is_running(pid)));

    kill("-KILL", &holder.id().to_string());
    holder.wait().unwrap();
    assert_eq!(candidate.wait().unwrap().code(), Some(7));
    assert!(!pids.iter().any(|pid| is_running(pid)));
}

#[test]
fn a_command_that_ends_during_a_restart_leaves_no_lock_behind() {
    let mut site = Site::voter();
    let pid_file = site.path("pid");
    let script = format!("echo $$ > {pid_file}; exec sleep 600");
    let lock = ["lock", "jobs/a", "--ttl", "1h", "--", "sh", "-c", &script];
    let mut holder = site.command(&lock).spawn().unwrap();
    let pid = eventually("the command runs", || {
        let text = fs::read_to_string(&pid_file).ok()?;
        Some(text.strip_suffix('\n')?.to_owned())
    });
    let (mut follower, leaders) = follow(&site, &["elect", "jobs/a", "--follow"]);
    assert!(leaders.recv_timeout(PATIENCE).unwrap().contains("leads"));

    site.stop();
    kill("-TERM", &pid);
    eventually("the command ends", || (!is_running(&pid)).then_some(()));
    site.up();

    holder.wait().unwrap();
    let next = leaders.recv_timeout(PATIENCE).unwrap();
    assert_eq!(next, "jobs/a has no leader");
    follower.kill().unwrap();
    follower.wait().unwrap();
}

/// Waits until the holder and one candidate have their streams, and the candidate is in the queue.
fn until_waiting(site: &Site, lock: &str) {
    eventually("the candidate waits", || {
        let (_, answer) = crate::hangs::get(site, &format!("/v1/strong/locks/{lock}"));
        (answer["waiters"] == 1).then_some(())
    });
}

#[test]
fn a_command_ends_within_its_lease_if_the_node_does_not_return() {
    let mut site = Site::voter();
    let (script, pids) = family(&site, "holder");
    let lock = ["lock", "jobs/a", "--ttl", "5s", "--", "sh", "-c", &script];
    let mut holder = site.command(&lock).spawn().unwrap();
    let pids = all_run(&pids);

    site.stop();
    assert_eq!(holder.wait().unwrap().code(), Some(1));
    assert!(!pids.iter().any(|pid| is_running(pid)));
}

#[test]
fn a_closed_terminal_ends_the_command() {
    if ignores(HUP) {
        return eprintln!("SKIPPED: under nohup, commands do not end with their terminal");
    }
    let site = Site::voter();
    let (script, pids) = family(&site, "terminal");
    let program = site.command(&[]);
    let program = program.get_program().to_str().unwrap();
    let typed = format!("exec {program} lock jobs/a -- sh -c \"$SCRIPT\"");
    // `script` creates a terminal, and closes it when it is killed.
    let terminal = Command::new("script")
        .args(["-qec", &typed, "/dev/null"])
        .env("MESHWORK_DIR", site.folder())
        .env("SCRIPT", script)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .spawn();
    let Ok(mut terminal) = terminal else {
        return eprintln!("SKIPPED: the program `script` is missing");
    };
    let pids = all_run(&pids);
    terminal.kill().unwrap();
    terminal.wait().unwrap();
    next_is_alone(&site, "jobs/a", &pids);
}
