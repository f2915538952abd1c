//! Runs a Python program with the module from this build.
#![expect(clippy::unwrap_used, reason = "a test")]

#[path = "../../tests/artifacts/mod.rs"]
mod artifacts;

use std::path::Path;
use std::process::Command;

#[test]
fn a_program_in_python_runs_two_nodes() {
    run(&mut Command::new("python3"), "greenhouse.py");
}

#[test]
fn nodes_in_python_find_each_other_on_the_local_network() {
    if let Some(mut command) = isolated() {
        run(command.arg("python3"), "nearby.py");
    }
}

/// Returns a command that runs its arguments in a network namespace with the address 10.77.0.1.
fn isolated() -> Option<Command> {
    let script = r#"ip link set lo up && ip addr add 10.77.0.1/24 dev lo && exec "$@""#;
    let command = || {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", script, "sh"]);
        command
    };
    if !command().arg("true").status().is_ok_and(|it| it.success()) {
        eprintln!("SKIPPED: making network namespaces is not permitted, or `ip` is missing");
        return None;
    }
    Some(command())
}

fn run(interpreter: &mut Command, script: &str) {
    let here = Path::new(env!("CARGO_MANIFEST_DIR"));
    let python = |arguments: &[&str]| Command::new("python3").args(arguments).output();
    let is_known = "import sys; sys.exit(sys.version_info < (3, 9))";
    if !python(&["-c", is_known]).is_ok_and(|ran| ran.status.success()) {
        return eprintln!("SKIPPED: programs in Python need Python 3.9 or later");
    }
    let module = artifacts::artifact("meshwork-python").unwrap();
    let scratch = tempfile::tempdir().unwrap();
    std::fs::copy(module, scratch.path().join("meshwork.abi3.so")).unwrap();
    let ran = interpreter
        .arg(here.join("tests").join(script))
        .args(["a", "b"].map(|name| scratch.path().join(name)))
        .env("PYTHONPATH", scratch.path())
        .output()
        .unwrap();
    assert!(ran.status.success(), "{ran:?}");
    assert_eq!(ran.stdout, b"well\n");
}
