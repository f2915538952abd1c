//! A mesh of the previous release is upgraded and downgraded under load, and restored from its
//! archive. `MESHWORK_EARLIER` names the program of that release, which `.ci/earlier` builds.

mod ledger;
mod machine;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{env, fs, panic, thread};

use meshwork_leaf::Leaf;

use self::ledger::Ledger;
use self::machine::Machine;
use crate::site::{PATIENCE, copy_folder, within};

/// Three servers that are also the voters, and a leaf. The first server writes the archive.
struct LoadedMesh {
    servers: [Machine; 3],
    leaf: Leaf,
    ledger: Ledger,
}

#[test]
#[ignore = "long"]
fn an_upgrade_a_downgrade_and_their_archive_keep_each_write_once() {
    let Some(earlier) = earlier() else { return };
    let safe = tempfile::tempdir().unwrap();
    let archive = safe.path().join("archive");
    let mesh = LoadedMesh::found(&earlier, &archive);
    let [follower, second, third] = &mesh.servers;

    // The follower changes first in both directions, so each release archives writes of the other.
    mesh.roll(&present(), [follower, second, third]);

    // After the downgrade, a new snapshot will hide the present release's part of the archive.
    let upgraded_archive = safe.path().join("upgraded");
    let upgraded_ledger = mesh.ledger.snapshot();
    follower.stop();
    copy_folder(&archive, &upgraded_archive);
    follower.start();

    mesh.roll(&earlier, [follower, third, second]);

    // A restored node looks for the old servers. It must get its data from the archive alone.
    drop(mesh.leaf);
    mesh.servers.iter().for_each(Machine::stop);

    for (archive, ledger) in [(upgraded_archive, upgraded_ledger), (archive, mesh.ledger)] {
        for program in [&earlier, &present()] {
            println!("{} restores {}", program.display(), archive.display());
            let restored = Machine::new(program);
            let output = restored.restore(&archive, follower);
            assert!(output.status.success(), "{output:?}");

            restored.start();
            ledger.audit(&restored);
        }
    }
}

#[test]
#[ignore = "long"]
fn the_previous_release_restores_a_new_backup_file_exactly_or_refuses_it() {
    let Some(earlier) = earlier() else { return };
    let server = Machine::new(&present());
    server.set_up("init --mesh home --name server --server --voter");
    server.start();

    let ledger = Ledger::prepare(&server);
    ledger.until_served(&server);
    ledger.audit(&server);

    server.does("backup saved.json");
    server.does("backup --to archive");
    server.stop();

    let restored = Machine::new(&earlier);
    let output = restored.restore(&server.path("saved.json"), &server);
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        println!("refused: {said}");
        assert!(said.contains("later release"));
        assert!(!restored.path("data/member").exists());
        return;
    }

    restored.start();
    ledger.audit(&restored);

    // Values that were restored as new writes look right until they meet the original writes.
    copy_folder(&server.path("archive"), &restored.path("archive"));
    restored.does("restore --from archive --merge");
    ledger.audit(&restored);
}

#[test]
#[ignore = "long"]
fn the_present_program_restores_its_backup_file_at_a_node_of_the_previous_release() {
    let Some(earlier) = earlier() else { return };
    let server = Machine::new(&earlier);
    server.set_up("init --mesh home --name server --server --voter");
    server.start();

    let ledger = Ledger::prepare(&server);
    ledger.until_served(&server);

    // Only the commands change their release, because the node goes on running.
    server.install(&present());
    server.does("backup saved.json");
    server.does("put notes/0 spoilt");
    server.does("restore saved.json --yes");
    ledger.audit(&server);
}

impl LoadedMesh {
    fn found(program: &Path, archive: &Path) -> Self {
        let servers = [(); 3].map(|()| Machine::new(program));
        let [founder, others @ ..] = &servers;
        founder.set_up("init --mesh home --name a --server --voter");
        founder.set("backup_to", &format!("{archive:?}"));
        founder.start();

        for (server, name) in others.iter().zip(["b", "c"]) {
            let ticket = founder.does("invite");
            server.set_up(&format!("join {ticket} --name {name} --server --voter"));
            server.start();
        }

        // With fewer voters, the strong group would pause during each restart.
        within(3 * PATIENCE, "all servers vote", || {
            let status = founder.json("strong status --json");
            let members = status["members"].as_array()?.iter();
            let voters = members.filter(|member| member["role"] == "voter");
            (voters.count() == servers.len()).then_some(())
        });

        let ledger = Ledger::prepare(founder);
        let ticket = founder.does("invite --leaf --append readings/ --write till/");
        let leaf = Leaf::open_or_join(founder.path("leaf"), ticket.as_str()).unwrap();
        Self {
            servers,
            leaf,
            ledger,
        }
    }

    /// Replaces the program of one server after the other under load, and then audits all servers.
    fn roll(&self, program: &Path, order: [&Machine; 3]) {
        self.under_load(|| {
            self.until_all_serve();

            for (step, server) in (1..).zip(order) {
                println!("step {step} to {}", program.display());
                server.stop();

                // The new program then finds a backlog at its peers.
                let peer = order[step % order.len()];
                self.ledger.until_served(peer);

                server.install(program);
                server.start();
                self.until_all_serve();
            }
        });

        self.leaf.sync(3 * PATIENCE).unwrap();
        for server in &self.servers {
            self.ledger.audit(server);
        }
    }

    /// Runs the steps while a client writes at each server, and the leaf writes too.
    fn under_load(&self, steps: impl FnOnce()) {
        let is_over = &AtomicBool::new(false);
        thread::scope(|scope| {
            for server in &self.servers {
                scope.spawn(move || {
                    while !is_over.load(Ordering::Relaxed) {
                        self.ledger.write_at_leaf(&self.leaf);
                        self.ledger.write_round(server);
                    }
                });
            }

            // The scope waits for the clients, so they must also end after a failure.
            let outcome = panic::catch_unwind(panic::AssertUnwindSafe(steps));
            is_over.store(true, Ordering::Relaxed);
            outcome.unwrap_or_else(|failure| panic::resume_unwind(failure));
        });
    }

    /// Waits until each feature has worked at each server. A mesh that refuses writes loses none.
    fn until_all_serve(&self) {
        for server in &self.servers {
            self.ledger.until_served(server);
        }
    }
}

fn earlier() -> Option<PathBuf> {
    let Some(program) = env::var_os("MESHWORK_EARLIER") else {
        println!("SKIPPED: set MESHWORK_EARLIER to the program that .ci/earlier builds");
        return None;
    };
    let program = fs::canonicalize(program).expect("MESHWORK_EARLIER names a program");

    let version = |program: &Path| Machine::new(program).does("--version");
    assert_ne!(version(&program), version(&present()));
    Some(program)
}

fn present() -> PathBuf {
    let built = env!("CARGO_BIN_EXE_meshwork");
    let program = env::var("MESHWORK_TEST_PROGRAM").unwrap_or(built.into());
    fs::canonicalize(program).unwrap()
}
