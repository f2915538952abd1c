//! Runs the tests of the Python leaf, with the library and the program from this build.
#![expect(clippy::unwrap_used, reason = "a test")]

#[path = "../../tests/artifacts/mod.rs"]
mod artifacts;

use std::path::Path;
use std::process::Command;

use artifacts::{artifact, profile_folder};

#[test]
fn a_leaf_in_python_has_all_calls_and_leaves_its_process_intact() {
    run("test_leaf.py");
}

#[test]
fn the_examples_in_python_reach_a_member() {
    run("test_examples.py");
}

fn run(file: &str) {
    let is_known = "import sys; sys.exit(sys.version_info < (3, 9))";
    let checked = Command::new("python3").args(["-c", is_known]).output();
    if !checked.is_ok_and(|it| it.status.success()) {
        return eprintln!("SKIPPED: programs in Python need Python 3.9 or later");
    }

    // The build folder may also hold the program of an earlier release.
    let program = profile_folder().unwrap().join("meshwork");
    if !program.exists() {
        return eprintln!("SKIPPED: the Python leaf needs the program, so test with --workspace");
    }

    let package = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name("python-leaf");
    let library = artifact("meshwork-c").unwrap();
    let ran = Command::new("python3")
        .arg(package.join("tests").join(file))
        .env("MESHWORK", program)
        .env("MESHWORK_LEAF_LIBRARY", library)
        .env("PYTHONPATH", package)
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .output()
        .unwrap();
    let report = String::from_utf8_lossy(&ran.stderr);
    assert!(ran.status.success(), "{report}");
}
