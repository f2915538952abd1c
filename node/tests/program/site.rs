//! A data folder for tests, and the program that runs on it.

use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::Value as Json;

/// The time limit for each step of a test. A test that succeeds does not wait for it.
pub(crate) const PATIENCE: Duration = Duration::from_secs(20);

/// Runs its arguments in a new session, like the program `setsid`, which macOS lacks.
pub(crate) const SETSID: &str = "perl -MPOSIX -e 'setsid; exec @ARGV'";

/// Options with which a node listens on loopback, at free ports.
pub(crate) const LOCAL: [&str; 4] = ["--listen", "127.0.0.1:0", "--http", "127.0.0.1:0"];

/// Returns an address that is free for UDP and TCP, for a node that keeps it across restarts.
///
/// The port is below the range from which the system serves other tests, and no two calls return the
/// same one.
pub(crate) fn free_address() -> SocketAddr {
    static TRIED: AtomicU32 = AtomicU32::new(0);
    let mut addresses = (0..10_000).map(|_| {
        // Two test programs may have consecutive process ids.
        let number = std::process::id() % 10_000 * 3_821 + TRIED.fetch_add(1, Ordering::Relaxed);
        let port = 20_000 + u16::try_from(number % 10_000).unwrap();
        SocketAddr::from(([127, 0, 0, 1], port))
    });
    let is_free = |at: &SocketAddr| UdpSocket::bind(at).is_ok() && TcpListener::bind(at).is_ok();
    addresses.find(is_free).unwrap()
}

/// A data folder, and the node that runs on it.
pub(crate) struct Site {
    pub(crate) root: tempfile::TempDir,
    pub(crate) node: Option<Child>,
    /// The network namespace for its commands. `None` is that of the test.
    pub(crate) namespace: Option<String>,
    /// Additional environment variables for its commands.
    pub(crate) variables: Vec<(&'static str, String)>,
    /// The file for the node's log. `None` is the standard error of the test.
    pub(crate) log: Option<PathBuf>,
}

impl Site {
    /// Creates an empty folder.
    pub(crate) fn empty() -> Self {
        Self {
            root: tempfile::tempdir().unwrap(),
            node: None,
            namespace: None,
            variables: Vec::new(),
            log: None,
        }
    }

    /// Founds a mesh, and starts its first node.
    pub(crate) fn founded(name: &str) -> Self {
        Self::with(&["init", "--mesh", "home", "--name", name])
    }

    /// Joins a mesh with a ticket, and starts the node.
    pub(crate) fn joined(name: &str, ticket: &str) -> Self {
        Self::with(&["join", ticket, "--name", name])
    }

    /// Founds a mesh, and starts its only voter, which leads the strong group.
    pub(crate) fn voter() -> Self {
        let site = Self::with(&["init", "--mesh", "home", "--name", "one", "--voter"]);
        site.until_led();
        site
    }

    /// Sets up a node with `init` or `join`, and starts it.
    pub(crate) fn with(args: &[&str]) -> Self {
        let mut site = Self::empty();
        let done = site.set_up(args);
        assert!(done.status.success(), "{done:?}");
        site.up();
        site
    }

    /// Runs `init` or `join` for a node that listens on loopback.
    pub(crate) fn set_up(&self, args: &[&str]) -> Output {
        let done = self.run(&[args, &LOCAL].concat());

        // The system would choose a port that it also gives to the clients of other tests while the
        // node is stopped. A closed connection then blocks that port for a minute.
        let kept_port = self.folder().join("listen.port");
        if done.status.success() && !kept_port.exists() {
            std::fs::write(kept_port, free_address().port().to_string()).unwrap();
        }
        done
    }

    pub(crate) fn join(&self, name: &str, ticket: &str) -> Output {
        self.set_up(&["join", ticket, "--name", name])
    }

    pub(crate) fn until_led(&self) {
        eventually("the group has a leader", || {
            let status = self.json(&["strong", "status", "--json"]);
            status["leader"].as_str().map(drop)
        });
    }

    /// Returns the path of a file beside the data folder.
    pub(crate) fn path(&self, name: &str) -> String {
        self.root.path().join(name).display().to_string()
    }

    pub(crate) fn folder(&self) -> PathBuf {
        self.root.path().join("data")
    }

    pub(crate) fn command(&self, args: &[&str]) -> Command {
        // The variable can name another build of the program.
        let built = env!("CARGO_BIN_EXE_meshwork");
        let program = std::env::var("MESHWORK_TEST_PROGRAM").unwrap_or(built.into());
        let program = program.as_str();
        let mut command = match &self.namespace {
            Some(namespace) => {
                let mut command = Command::new("ip");
                command.args(["netns", "exec", namespace, program]);
                command
            }
            None => Command::new(program),
        };
        command.args(args).env("MESHWORK_DIR", self.folder());
        command
            .env_remove("MESHWORK_LOG")
            .env_remove("OTEL_EXPORTER_OTLP_ENDPOINT")
            .env_remove("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT")
            .env("EDITOR", "false")
            .env_remove("VISUAL");
        command.env_remove("HTTPS_PROXY").env_remove("https_proxy");
        for (name, value) in &self.variables {
            command.env(name, value);
        }
        command.stdin(Stdio::null());
        command
    }

    pub(crate) fn run(&self, args: &[&str]) -> Output {
        self.command(args).output().unwrap()
    }

    /// Runs a command with the given standard input.
    pub(crate) fn given(&self, args: &[&str], input: &[u8]) -> Output {
        let mut command = self.command(args);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        // A command that refuses the input may not read all of it.
        drop(stdin.write_all(input));
        drop(stdin);
        child.wait_with_output().unwrap()
    }

    /// Runs a command that must succeed, and returns its output.
    pub(crate) fn ok(&self, args: &[&str]) -> String {
        let output = self.run(args);
        assert!(output.status.success(), "{args:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a command that must fail, and returns its exit code and its messages.
    pub(crate) fn fails(&self, args: &[&str]) -> (i32, String) {
        let output = self.run(args);
        let said = String::from_utf8(output.stderr).unwrap();
        (output.status.code().unwrap(), said)
    }

    /// Runs a command that must succeed, and whose output must contain this text.
    pub(crate) fn shows(&self, args: &[&str], text: &str) {
        let shown = self.ok(args);
        assert!(shown.contains(text), "{args:?}: {shown}");
    }

    /// Runs a command that must fail with this exit code, and a message that contains this text.
    pub(crate) fn refuses(&self, args: &[&str], code: i32, text: &str) {
        let (found, said) = self.fails(args);
        assert!(found == code, "{args:?}: exit code {found}, {said}");
        assert!(said.contains(text), "{args:?}: {said}");
    }

    /// Repeats a command until it succeeds.
    pub(crate) fn until_ok(&self, what: &str, args: &[&str]) {
        eventually(what, || self.run(args).status.success().then_some(()));
    }

    pub(crate) fn until_shown(&self, args: &[&str], text: &str) {
        eventually(text, || self.ok(args).contains(text).then_some(()));
    }

    pub(crate) fn json(&self, args: &[&str]) -> Json {
        serde_json::from_str(&self.ok(args)).unwrap()
    }

    /// Starts the node, and waits until it has printed its introduction.
    pub(crate) fn up(&mut self) {
        self.up_with(&[]);
    }

    pub(crate) fn up_with(&mut self, more: &[&str]) {
        let mut command = self.command(&[&["up", "--log", "warn"], more].concat());
        if let Some(log) = &self.log {
            command.stderr(File::create(log).unwrap());
        }
        let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let introduced = lines
            .map_while(Result::ok)
            .any(|line| line.contains("Ctrl-C"));
        assert!(introduced, "the node ended before it had started");
        self.node = Some(child);
    }

    pub(crate) fn signal(&self, signal: &str) {
        kill(signal, &self.node.as_ref().unwrap().id().to_string());
    }

    /// Stops the node without a chance to do anything.
    pub(crate) fn kill(&mut self) {
        self.signal("-KILL");
        assert!(!self.ended().success());
    }

    /// Stops the node as a supervisor would.
    pub(crate) fn stop(&mut self) -> ExitStatus {
        self.signal("-TERM");
        self.ended()
    }

    /// Waits until the node has ended.
    pub(crate) fn ended(&mut self) -> ExitStatus {
        let mut node = self.node.take().unwrap();
        eventually("the node ends", || node.try_wait().unwrap())
    }

    /// The number of members that the node considers alive, including itself.
    pub(crate) fn alive(&self) -> usize {
        let status = self.json(&["status", "--json"]);
        let members = status["status"]["members"].as_array().unwrap();
        members
            .iter()
            .filter(|member| member["state"] == "alive")
            .count()
    }

    pub(crate) fn invite(&self) -> String {
        self.ok(&["invite", "--expires", "10m"]).trim().to_owned()
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if let Some(mut node) = self.node.take() {
            drop(node.kill());
            drop(node.wait());
        }
    }
}

/// Runs a script of another language that must succeed within five minutes, and returns its output.
///
/// The output goes to a file, because a process that the script leaves behind would keep a pipe open.
pub(crate) fn run_script(command: &mut Command) -> String {
    let log = tempfile::NamedTempFile::new().unwrap();
    let [out, notes] = [(); 2].map(|()| log.as_file().try_clone().unwrap());
    command.stdin(Stdio::null()).stdout(out).stderr(notes);
    let mut script = command.spawn().unwrap();
    let deadline = Instant::now() + 15 * PATIENCE;
    while script.try_wait().unwrap().is_none() && Instant::now() < deadline {
        sleep(Duration::from_millis(20));
    }
    let status = script.try_wait().unwrap();
    drop(script.kill());
    drop(script.wait());
    let said = String::from_utf8_lossy(&std::fs::read(log.path()).unwrap()).into_owned();
    let status = status.unwrap_or_else(|| panic!("{command:?} does not end:\n{said}"));
    assert!(status.success(), "{said}");
    said
}

/// Sends a signal to a process.
pub(crate) fn kill(signal: &str, pid: &str) {
    let told = Command::new("kill").args([signal, pid]).status().unwrap();
    assert!(told.success());
}

/// Whether a process runs. A process that has ended and was not reaped does not.
pub(crate) fn is_running(pid: &str) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let state = stat.rsplit_once(") ").map(|(_, rest)| rest.chars().next());
    !matches!(state, None | Some(Some('Z' | 'X')))
}

/// Repeats a request until it returns a value.
pub(crate) fn eventually<T>(what: &str, ask: impl FnMut() -> Option<T>) -> T {
    within(PATIENCE, what, ask)
}

/// Like [`eventually`], with another time limit.
pub(crate) fn within<T>(patience: Duration, what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(answer) = ask() {
            return answer;
        }
        assert!(begun.elapsed() < patience, "it took too long until {what}");
        // Most questions start a process, so a long wait asks less often.
        sleep((begun.elapsed() / 8).clamp(Duration::from_millis(20), Duration::from_millis(250)));
    }
}

pub(crate) fn copy_folder(from: &Path, to: &Path) {
    let mut command = Command::new("cp");
    command.arg("-a").args([&from.join("."), to]);
    assert!(command.status().unwrap().success());
}
