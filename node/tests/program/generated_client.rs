//! Tests clients that published generators create from `openapi.json`.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::site::Site;

/// The generator of the client.
const GENERATOR: &str = "openapi-python-client";

#[test]
fn a_generated_client_reads_and_writes() {
    let generator = std::env::var("MESHWORK_CLIENT_GENERATOR").unwrap_or(GENERATOR.into());
    if Command::new(&generator).arg("--version").output().is_err() {
        return println!("SKIPPED: {GENERATOR} is not here (pip install {GENERATOR})");
    }
    let site = Site::founded("one");
    let read = |name| std::fs::read_to_string(site.folder().join(name)).unwrap();
    let (url, token) = (read("door.addr"), read("door.token"));
    let source = Path::new(env!("CARGO_MANIFEST_DIR"));
    let client = site.root.path().join("client");
    let generated = Command::new(&generator)
        .args(["generate", "--meta", "setup", "--path"])
        .arg(source.join("server/src/openapi.json"))
        .arg("--output-path")
        .arg(&client)
        .output()
        .unwrap();
    assert!(generated.status.success(), "{generated:?}");
    // The interpreter in the folder of the generator has the packages that the clients import.
    let beside = Path::new(&generator).with_file_name("python3");
    let python = if beside.exists() {
        beside
    } else {
        "python3".into()
    };
    let used = Command::new(python)
        .arg(source.join("tests/program/generated_client.py"))
        .arg(&client)
        .args([url.trim(), token.trim()])
        .output()
        .unwrap();
    assert!(
        used.status.success(),
        "{}",
        String::from_utf8_lossy(&used.stderr)
    );
}

#[test]
#[ignore = "long"]
fn generated_types_fit_a_program_in_typescript() {
    let Some(modules) = std::env::var_os("MESHWORK_TYPES_MODULES").map(PathBuf::from) else {
        return println!(
            "SKIPPED: types need MESHWORK_TYPES_MODULES, a folder with openapi-typescript and typescript"
        );
    };
    let source = Path::new(env!("CARGO_MANIFEST_DIR"));
    let folder = tempfile::tempdir().unwrap();
    let program = folder.path().join("client.ts");
    std::fs::copy(source.join("tests/program/generated_client.ts"), &program).unwrap();
    let run = |tool: &str, arguments: &[&Path]| {
        let tool = modules.join("node_modules/.bin").join(tool);
        let done = Command::new(tool).args(arguments).output().unwrap();
        let told = [done.stdout, done.stderr].concat();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&told));
    };
    let described = source.join("server/src/openapi.json");
    let types = folder.path().join("mesh.d.ts");
    run("openapi-typescript", &[&described, "-o".as_ref(), &types]);
    run("tsc", &["--noEmit".as_ref(), "--strict".as_ref(), &program]);
}
