//! Runs the tests of the JavaScript client in `node/js`, which start their own nodes.

use std::path::Path;
use std::process::Command;

#[test]
fn the_javascript_client_passes_its_tests() {
    if Command::new("node").arg("--version").output().is_err() {
        return println!("SKIPPED: the JavaScript client needs node");
    }
    let built = env!("CARGO_BIN_EXE_meshwork");
    let program = std::env::var("MESHWORK_TEST_PROGRAM").unwrap_or(built.into());
    let output = Command::new("node")
        .args(["--test", "--test-concurrency=2"])
        .args(["client.test.js", "sign-in.test.js", "types.test.js"])
        .current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("js/test"))
        .env("MESHWORK_PROGRAM", program)
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stdout);
    let failed = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{said}\n{failed}");
    for line in said.lines().filter(|line| line.contains("is not set")) {
        println!("SKIPPED: {line}");
    }
}
