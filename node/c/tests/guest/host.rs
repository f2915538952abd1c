//! Starts host programs, and sends them commands.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use meshwork_node::{BlockingMesh, Grant, Right, TicketTerms};
use tempfile::TempDir;

use crate::artifacts::artifact;
use crate::compiler::{build, libraries, source};

pub(crate) const PATIENCE: Duration = Duration::from_secs(90);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Binding {
    CLeaf,
    CNode,
    PythonLeaf,
    PythonNode,
}

/// The surroundings of the hosts of one test.
pub(crate) struct Site {
    binding: Binding,
    /// The member with which a leaf syncs.
    pub(crate) member: Option<BlockingMesh>,
    ticket: String,
    /// The address that a leaf dials, or at which a node listens.
    pub(crate) address: String,
    scratch: TempDir,
}

/// A running `host.c` or `host.py`.
pub(crate) struct Host {
    process: Child,
    commands: Option<ChildStdin>,
    answers: Receiver<String>,
    errors: PathBuf,
}

impl Site {
    /// Returns `None` if the tools of the binding are missing.
    pub(crate) fn new(binding: Binding) -> Option<Self> {
        let mut site = Self {
            binding,
            member: None,
            ticket: String::new(),
            address: "127.0.0.1:0".into(),
            scratch: tempfile::tempdir().unwrap(),
        };

        match binding {
            Binding::CLeaf => site.compile("-DLEAF")?,
            Binding::CNode => site.compile("-DNODE")?,
            Binding::PythonLeaf | Binding::PythonNode => site.install_module()?,
        }
        if matches!(binding, Binding::CLeaf | Binding::PythonLeaf) {
            site.start_member();
        }
        Some(site)
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.scratch.path().join(name)
    }

    /// Lets all later nodes listen at one port.
    pub(crate) fn fix_port(&mut self) {
        if self.member.is_none() {
            let free = TcpListener::bind("127.0.0.1:0").unwrap();
            self.address = free.local_addr().unwrap().to_string();
        }
    }

    /// Starts a host that has opened nothing yet.
    pub(crate) fn start(&self) -> Host {
        let mut command = match self.binding {
            Binding::CLeaf | Binding::CNode => Command::new(self.path("host")),
            Binding::PythonLeaf => python("meshwork_leaf", &source("../python-leaf")),
            Binding::PythonNode => python("meshwork", self.scratch.path()),
        };
        for name in ["HTTPS_PROXY", "https_proxy", "ALL_PROXY", "all_proxy"] {
            command.env_remove(name);
        }
        command
            .current_dir(self.scratch.path())
            .env("LD_LIBRARY_PATH", libraries())
            .env("ADDRESS", &self.address)
            .env("TICKET", &self.ticket);

        Host::spawn(command, self.path("stderr"))
    }

    /// Starts a host that has opened the folder `data`.
    pub(crate) fn open(&self) -> Host {
        let mut host = self.start();
        host.run("open data");
        host
    }

    /// Checks that a new host finds this number of keys, and that a leaf has delivered each reading.
    pub(crate) fn assert_stored(&self, writes: usize) {
        let mut host = self.open();
        host.run("sync");
        assert_eq!(host.ask("count"), writes.to_string());
        host.finish();

        if let Some(member) = &self.member {
            let log = member.mesh().log("readings/air").unwrap();
            let page = member.wait(log.read(Default::default())).unwrap();
            assert_eq!(page.entries.len(), writes);
        }
    }

    fn compile(&self, kind: &str) -> Option<()> {
        build("tests/guest/host.c", &[kind], &self.path("host"))
    }

    fn install_module(&self) -> Option<()> {
        let check = "import sys; sys.exit(sys.version_info < (3, 9))";
        let checked = Command::new("python3").args(["-c", check]).status();
        if !checked.is_ok_and(|it| it.success()) {
            eprintln!("SKIPPED: programs in Python need Python 3.9 or later");
            return None;
        }

        let module = artifact("meshwork-python").unwrap();
        std::os::unix::fs::symlink(module, self.path("meshwork.abi3.so")).unwrap();
        Some(())
    }

    fn start_member(&mut self) {
        let loopback = self.address.parse().ok();
        let member = BlockingMesh::open_or_found(self.path("member"), "home", loopback).unwrap();

        let mut terms = TicketTerms::new(5, Duration::from_secs(600));
        for (right, within) in [(Right::Write, "fleet/"), (Right::Append, "readings/")] {
            let within = within.parse().ok();
            terms.grants.push(Grant { right, within });
        }

        self.ticket = member.wait(member.mesh().invite_leaves(terms)).unwrap();
        self.address = member.mesh().addresses()[0].to_string();
        self.member = Some(member);
    }
}

impl Host {
    fn spawn(mut command: Command, errors: PathBuf) -> Self {
        let stderr = File::options().create(true).append(true).open(&errors);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.stderr(stderr.unwrap()).spawn().unwrap();

        let (sender, answers) = sync_channel(16);
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        thread::spawn(move || {
            lines
                .map_while(Result::ok)
                .try_for_each(|it| sender.send(it))
        });

        let mut host = Self {
            commands: process.stdin.take(),
            process,
            answers,
            errors,
        };
        host.run("nothing");
        host
    }

    #[track_caller]
    pub(crate) fn ask(&mut self, command: &str) -> String {
        let sent = writeln!(self.commands.as_mut().unwrap(), "{command}");
        let answer = sent
            .ok()
            .and_then(|()| self.answers.recv_timeout(PATIENCE).ok());

        let Some(answer) = answer else {
            drop(self.process.kill());
            let status = self.process.wait().unwrap();
            let printed = fs::read_to_string(&self.errors).unwrap();
            panic!("no answer to `{command}`: {status}\n{printed}");
        };
        answer
    }

    #[track_caller]
    pub(crate) fn run(&mut self, command: &str) {
        assert_eq!(self.ask(command), "ok", "{command}");
    }

    /// Returns the folder of the host in `/proc`.
    pub(crate) fn proc(&self) -> PathBuf {
        format!("/proc/{}", self.process.id()).into()
    }

    /// Runs a function while the host is suspended.
    pub(crate) fn while_stopped(&self, work: impl FnOnce()) {
        let signal = |name: &str| {
            let script = format!("kill -{name} {}", self.process.id());
            assert!(
                Command::new("sh")
                    .args(["-c", &script])
                    .status()
                    .unwrap()
                    .success()
            );
        };

        signal("STOP");
        work();
        signal("CONT");
    }

    /// Kills the host, but not its children.
    pub(crate) fn kill(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }

    /// Lets the host exit with its handles open, and checks that the library has printed nothing.
    #[track_caller]
    pub(crate) fn finish(mut self) {
        self.commands = None;
        let status = until("the host exits", || self.process.try_wait().unwrap());

        assert_eq!(fs::read_to_string(&self.errors).unwrap(), "");
        assert_eq!(self.answers.recv_timeout(PATIENCE).ok(), None);
        assert!(status.success(), "{status}");
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// Polls until a function returns a value.
#[track_caller]
pub(crate) fn until<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = poll() {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out before {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

fn python(module: &str, folder: &Path) -> Command {
    let mut command = Command::new("python3");
    // Python 3.12 warns of each fork in a process with threads.
    command.args(["-B", "-W", "ignore:This process:DeprecationWarning"]);
    command.arg(source("tests/guest/host.py")).arg(module);
    command.env("PYTHONPATH", folder);
    command.env(
        "MESHWORK_LEAF_LIBRARY",
        libraries().join("libmeshwork_c.so"),
    );
    command
}
