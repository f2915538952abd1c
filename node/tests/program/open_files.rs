//! Tests the limit of open files, which is 256 on a Mac.

use std::fs;
use std::process::{Command, Stdio};

use crate::site::{Site, eventually};

fn with_few_files(site: &Site, line: &str) -> Command {
    let mut command = Command::new("sh");
    command
        .args(["-c", &format!("ulimit -Sn 256 && exec \"$0\" {line}")])
        .arg(env!("CARGO_BIN_EXE_meshwork"))
        .env("MESHWORK_DIR", site.folder());
    command
}

#[test]
fn a_command_that_runs_a_node_raises_its_limit() {
    let mut site = Site::empty();
    for line in ["dev --port 0", "up"] {
        let node = with_few_files(&site, line).stdout(Stdio::null()).spawn();
        let pid = site.node.insert(node.unwrap()).id();
        site.until_ok("the node runs", &["status"]);

        eventually("the soft limit equals the hard one", || {
            let limits = fs::read_to_string(format!("/proc/{pid}/limits")).unwrap();
            let mut numbers = limits.split_once("Max open files")?.1.split_whitespace();
            (numbers.next() == numbers.next()).then_some(())
        });
        site.stop();
    }
}

#[test]
fn a_user_s_command_under_a_lock_keeps_the_limit_of_its_shell() {
    let site = Site::voter();
    let output = with_few_files(&site, "lock jobs/a -- sh -c 'ulimit -Sn'").output();
    assert_eq!(output.unwrap().stdout, b"256\n");
}
