//! Builds C programs with the system's compiler, and runs them.
#![expect(clippy::unwrap_used, reason = "a test")]

#[path = "../../tests/artifacts/mod.rs"]
mod artifacts;
mod compiler;

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use meshwork_node::{Grant, Mesh, Right, TicketTerms, setup};

/// Builds a program in a folder, and returns the command that runs it.
fn compile(name: &str, folder: &Path) -> Option<Command> {
    compiler::build(&format!("tests/{name}.c"), &[], &folder.join(name))?;

    let mut program = Command::new(folder.join(name));
    program
        .env("LD_LIBRARY_PATH", compiler::libraries())
        .env("DYLD_LIBRARY_PATH", compiler::libraries());
    Some(program)
}

fn output(program: &mut Command) -> String {
    let ran = program.output().unwrap();
    assert!(ran.status.success(), "{ran:?}");
    String::from_utf8(ran.stdout).unwrap()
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

#[test]
fn nodes_in_c_find_each_other_on_the_local_network() {
    let scratch = tempfile::tempdir().unwrap();
    if let Some((mut command, program)) = isolated().zip(compile("nearby", scratch.path())) {
        command.envs(program.get_envs().map(|it| (it.0, it.1.unwrap())));
        command.arg(program.get_program());
        let folders = ["a", "b"].map(|name| scratch.path().join(name));
        assert_eq!(output(command.args(folders)), "1\n2\n");
    }
}

#[test]
fn a_program_in_c_runs_two_nodes() {
    let scratch = tempfile::tempdir().unwrap();
    if let Some(mut program) = compile("greenhouse", scratch.path()) {
        let folders = ["a", "b"].map(|name| scratch.path().join(name));
        assert_eq!(output(program.args(folders)), "well\n");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_in_c_runs_a_leaf() {
    let scratch = tempfile::tempdir().unwrap();
    let Some(mut program) = compile("door_sensor", scratch.path()) else {
        return;
    };
    let [member, leaf] = ["a", "b"].map(|name| scratch.path().join(name));
    setup::found(&member, "home", &Default::default()).unwrap();
    let mesh = Mesh::builder(&member)
        .listen("127.0.0.1:0".parse().unwrap())
        .start()
        .await
        .unwrap();
    mesh.namespace("config")
        .unwrap()
        .put("volume", 3)
        .await
        .unwrap();
    let grants = |right| {
        ["fleet/{id}/", "config/"]
            .map(|it| Grant {
                right,
                within: it.parse().ok(),
            })
            .to_vec()
    };
    let mut terms = TicketTerms::new(1, Duration::from_secs(600));
    terms.grants = grants(Right::Write);
    program
        .arg(leaf)
        .arg(mesh.invite_leaves(terms).await.unwrap());
    assert_eq!(output(&mut program), "config/volume: 3\n1 openings\n");
    let ticket = &mesh.tickets().await.unwrap()[0].id;
    mesh.limit_leaves(ticket, Some(grants(Right::Read)), None, None)
        .await
        .unwrap();
    assert_eq!(
        output(&mut program),
        "refused 1: this leaf may no longer write the key\nconfig/volume: 3\n1 openings\n"
    );
    let mut with_key = compile("leaf_key", scratch.path()).unwrap();
    output(with_key.args(program.get_args()));
    mesh.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_in_c_appends_readings_and_downloads_a_file() {
    let scratch = tempfile::tempdir().unwrap();
    let Some(mut program) = compile("air_sensor", scratch.path()) else {
        return;
    };
    let [member, leaf, image] = ["a", "b", "next.bin"].map(|name| scratch.path().join(name));
    let builder = Mesh::builder(&member).or_found("home");
    let mesh = builder.listen_on("127.0.0.1:0").start().await.unwrap();
    let (files, content) = (mesh.files("firmware").unwrap(), vec![7; 300_000]);
    let stored = files.put("2.bin", &*content, Default::default());
    stored.await.unwrap();
    let mut terms = TicketTerms::new(1, Duration::from_secs(600));
    for (right, within) in [
        (Right::Append, "readings/{name}/"),
        (Right::Read, "firmware/"),
    ] {
        let within = within.parse().ok();
        terms.grants.push(Grant { right, within });
    }
    let ticket = mesh.invite_leaves(terms).await.unwrap();
    let said = output(program.arg(leaf).arg(ticket).arg(&image));
    assert_eq!(said, "air-1: 0 waiting, downloads 1 0\n");
    assert_eq!(std::fs::read(image).unwrap(), content);
    let log = mesh.log("readings/air-1/air").unwrap();
    let entries = log.read(Default::default()).await.unwrap().entries;
    assert_eq!(entries.last().unwrap().value::<[u32; 1]>().unwrap(), [200]);
    mesh.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_in_c_uses_views_jobs_and_uploads() {
    let scratch = tempfile::tempdir().unwrap();
    let Some(mut program) = compile("camera", scratch.path()) else {
        return;
    };
    let [member, leaf, image] = ["a", "b", "next.bin"].map(|name| scratch.path().join(name));
    let builder = Mesh::builder(&member).or_found("home");
    let mesh = builder.listen_on("127.0.0.1:0").start().await.unwrap();

    let content = vec![7; 300_000];
    let firmware = mesh.files("firmware").unwrap();
    let stored = firmware.put("2.bin", &*content, Default::default());
    stored.await.unwrap();

    let grants = |right| {
        let prefixes = ["fleet/{id}/", "photos/", "firmware/"];
        Vec::from(prefixes.map(|it| Grant {
            right,
            within: it.parse().ok(),
        }))
    };
    let mut terms = TicketTerms::new(1, Duration::from_secs(600));
    terms.grants = grants(Right::Write);
    let ticket = mesh.invite_leaves(terms).await.unwrap();
    assert_eq!(output(program.arg(leaf).arg(ticket).arg(&image)), "");

    let photos = mesh.files("photos").unwrap();
    for (name, expected) in [("sharp", &b"123456"[..]), ("copy", &content)] {
        photos.save(name, &image).await.unwrap().unwrap();
        assert_eq!(std::fs::read(&image).unwrap(), expected);
    }

    let ticket = &mesh.tickets().await.unwrap()[0].id;
    let limited = mesh.limit_leaves(ticket, Some(grants(Right::Read)), None, None);
    limited.await.unwrap();
    assert_eq!(output(program.arg("refused")), "");
    mesh.stop().await;
}
