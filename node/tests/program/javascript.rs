//! Runs the tests of the JavaScript client in `node/server/js`, which start their own nodes.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Command;

use crate::site::run_script;

#[test]
fn the_javascript_client_passes_its_tests() {
    run_tests(
        &[
            "client",
            "outbox",
            "last-seen",
            "guide",
            "starter",
            "types",
            "dashboard",
        ],
        None,
    );
}

#[test]
#[ignore = "long"]
fn replicas_keep_records_and_transactions() {
    run_tests(
        &[
            "replica",
            "records",
            "versions",
            "schema",
            "transaction",
            "custom",
            "quotas",
        ],
        None,
    );
}

#[test]
#[ignore = "long"]
fn a_replica_names_its_limit_of_keys() {
    run_tests(&["many-keys"], None);
}

#[test]
#[ignore = "long"]
fn replicas_share_texts_and_files() {
    run_tests(
        &["text", "folder", "files", "sign-in", "sharing", "locks"],
        None,
    );
}

#[test]
#[ignore = "long"]
fn the_javascript_client_passes_its_tests_behind_nginx() {
    let runs = |program: &&str| Command::new(program).arg("-v").output().is_ok();
    match ["nginx", "/usr/sbin/nginx"].into_iter().find(runs) {
        Some(nginx) => run_tests(&["client", "outbox"], Some(nginx)),
        None => println!("SKIPPED: the JavaScript client behind a proxy needs nginx"),
    }
}

#[test]
#[ignore = "long"]
fn replicas_work_in_browsers_and_from_the_package() {
    run_tests(&["browser", "shopping", "firefox", "package"], None);
}

#[test]
#[ignore = "long"]
fn texts_keep_the_typing_of_all_users() {
    run_tests(&["typing", "react"], None);
}

#[test]
#[ignore = "long"]
fn replicas_work_in_webkit() {
    run_tests(&["webkit"], None);
}

#[test]
#[ignore = "long"]
fn the_guide_takes_an_app_to_production() {
    run_tests(&["production"], None);
}

#[test]
#[ignore = "long"]
fn the_components_of_each_framework_follow_a_replica() {
    run_tests(&["frameworks"], None);
}

fn run_tests(names: &[&str], nginx: Option<&str>) {
    if !has_node() {
        return;
    }
    let built = env!("CARGO_BIN_EXE_meshwork");
    let program = std::env::var("MESHWORK_TEST_PROGRAM").unwrap_or(built.into());
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("server/js/test");
    for name in names {
        let mut command = Command::new("node");
        command.arg("--test-reporter=tap");
        command.arg(format!("{name}.test.js")).current_dir(&folder);
        command.env("MESHWORK_NGINX", nginx.unwrap_or_default());
        let said = run_script(command.env("MESHWORK_PROGRAM", &program));
        for line in said.lines().filter(|line| line.contains("# SKIP")) {
            println!("SKIPPED: {line}");
        }
    }
}

/// Whether Node.js 26 or later is installed.
pub(crate) fn is_node_recent() -> bool {
    let probe = "process.exitCode = +(parseInt(process.versions.node) < 26)";
    let ran = Command::new("node").args(["-e", probe]).output();
    ran.is_ok_and(|ran| ran.status.success())
}

/// Does the same as [`is_node_recent`], and reports the skipped test.
pub(crate) fn has_node() -> bool {
    let is_recent = is_node_recent();
    if !is_recent {
        println!("SKIPPED: the JavaScript client needs Node.js 26 or later");
    }
    is_recent
}

/// Returns a command for a Node.js that will be killed. It would leave an inherited pipe
/// non-blocking, which ends `cargo test | tee`, so a thread copies its output.
pub(crate) fn node_to_kill() -> Command {
    let (reader, writer) = std::io::pipe().unwrap();
    let lines = BufReader::new(reader).lines().map_while(Result::ok);
    std::thread::spawn(|| lines.for_each(|line| println!("{line}")));
    let mut node = Command::new("node");
    node.stdout(writer.try_clone().unwrap()).stderr(writer);
    node
}
