//! Runs the tests of the JavaScript client in `node/js`, which start their own nodes.

use std::path::Path;
use std::process::Command;

use crate::site::run_script;

#[test]
fn the_javascript_client_passes_its_tests() {
    if Command::new("node").arg("--version").output().is_err() {
        return println!("SKIPPED: the JavaScript client needs node");
    }
    let built = env!("CARGO_BIN_EXE_meshwork");
    let program = std::env::var("MESHWORK_TEST_PROGRAM").unwrap_or(built.into());
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("js/test");
    let said = ["client", "outbox", "sign-in", "types"].map(|name| {
        let script = format!("{name}.test.js");
        let mut command = Command::new("node");
        command.arg(script).current_dir(&folder);
        run_script(command.env("MESHWORK_PROGRAM", &program))
    });
    let said = said.concat();
    for line in said.lines().filter(|line| line.contains("is not set")) {
        println!("SKIPPED: {line}");
    }
}
