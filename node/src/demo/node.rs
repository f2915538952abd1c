//! A node on this machine: its folder, a process of this same program, and its HTTP API.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use meshwork::internals::doors::answers::Done;
use meshwork::internals::doors::answers::node::{InviteAnswer, NodeLeft, NodeReport};
use meshwork_base::locked::Locked;
use serde_json::{Value as Json, json};

use super::stage::Stage;
use crate::cli::api_path::ApiPath;
use crate::cli::client::NodeClient;
use crate::cli::exit::{Exit, Failure};

/// A member of a mesh on this machine, running or not.
#[derive(Debug)]
pub(crate) struct Node {
    /// The number of the node, from 1.
    pub(crate) number: usize,
    manner: Manner,
    folder: PathBuf,
    log: PathBuf,
    id: OnceLock<String>,
    child: Locked<Option<Child>>,
    open: AtomicBool,
    earlier: Locked<Traffic>,
}

/// The options with which the nodes of a mesh on this machine are set up and run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Manner {
    /// The name of the mesh.
    pub(crate) mesh: &'static str,
    /// Additional arguments of `init` and `join`.
    pub(crate) set_up: &'static [&'static str],
    /// Additional arguments of `up`.
    pub(crate) up: &'static [&'static str],
}

/// Bytes that a node received from other nodes and sent to them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traffic {
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
}

/// The time in which a node must start, stop, or answer about itself.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

impl Node {
    /// Creates a node that is not set up yet. Its folder and its log will be in `folder`.
    pub(crate) fn new(folder: &Path, number: usize, manner: Manner) -> Self {
        Self {
            number,
            manner,
            folder: folder.join(format!("n{number}")),
            log: folder.join(format!("n{number}.log")),
            id: OnceLock::new(),
            child: Locked::new(None),
            open: AtomicBool::new(false),
            earlier: Locked::new(Traffic::default()),
        }
    }

    /// The name of the node for people.
    pub(crate) fn name(&self) -> String {
        format!("n{}", self.number)
    }

    /// Sets the node up as the founder of the mesh.
    pub(crate) fn found(&self) -> Result<(), Failure> {
        self.set_up(&["init", "--mesh", self.manner.mesh])
    }

    /// Sets the node up with a ticket.
    pub(crate) fn join(&self, ticket: &str) -> Result<(), Failure> {
        self.set_up(&["join", ticket])
    }

    fn set_up(&self, command: &[&str]) -> Result<(), Failure> {
        let (name, any) = (self.name(), "127.0.0.1:0");
        let done = self
            .program()?
            .args(command)
            .args(["--name", &*name, "--listen", any, "--http", any, "--json"])
            .args(self.manner.set_up)
            .stdin(Stdio::null())
            .output()
            .map_err(self.failed("cannot be set up"))?;
        if !done.status.success() {
            let said = String::from_utf8_lossy(&done.stderr);
            let message = format!("{name} cannot be set up: {}", said.trim());
            return Err(Failure::new(Exit::Failed, message));
        }
        let json: Json = serde_json::from_slice(&done.stdout).unwrap_or_default();
        let id = json.get("id").and_then(Json::as_str).unwrap_or_default();
        self.id.get_or_init(|| id.to_owned());
        Ok(())
    }

    /// Starts the process, and waits until its API answers.
    pub(crate) fn start(&self, stage: &Stage) -> Result<(), Failure> {
        // The address that a killed process left may belong to another process by now.
        drop(fs::remove_file(self.folder.join("door.addr")));
        let log = File::options().create(true).append(true).open(&self.log);
        let logs = log.and_then(|log| Ok((log.try_clone()?, log)));
        let (log, also) = logs.map_err(self.failed("has no log"))?;
        let child = self
            .program()?
            .args(["up", "--stop-at-eof"])
            .args(self.manner.up)
            .stdin(Stdio::piped())
            .stdout(log)
            .stderr(also)
            .spawn()
            .map_err(self.failed("cannot be started"))?;
        *self.child.lock() = Some(child);
        let (name, log) = (self.name(), self.log.display());
        let what = format!("{name} starts; its log has the reason: {log}");
        stage.until(&what, PATIENCE, || self.status().ok())?;
        self.open.store(true, Ordering::Release);
        Ok(())
    }

    fn program(&self) -> Result<Command, Failure> {
        let path = std::env::current_exe().map_err(self.failed("has no program"))?;
        let mut command = Command::new(path);
        command
            .env_remove("MESHWORK_DIR")
            .env_remove("MESHWORK_LOG")
            .arg("--dir")
            .arg(&self.folder);
        Ok(command)
    }

    /// Kills the process, as a power failure would.
    pub(crate) fn kill(&self) -> Result<(), Failure> {
        self.remember_traffic();
        if let Some(mut child) = self.child.lock().take() {
            child.kill().map_err(self.failed("cannot be killed"))?;
            child.wait().map_err(self.failed("cannot be waited for"))?;
        }
        self.open.store(false, Ordering::Release);
        Ok(())
    }

    /// Makes the node hand over its data and leave the mesh. Returns whether it handed over
    /// everything, and its process ended without an error.
    pub(crate) fn leave(&self, stage: &Stage) -> Result<bool, Failure> {
        self.open.store(false, Ordering::Release);
        let body = json!({"patience_s": PATIENCE.as_secs()});
        let path = ApiPath::from("leave").patient(PATIENCE);
        let NodeLeft { handed_over, .. } = self.door()?.post(path, &body)?;
        let what = format!("{} stops after it left", self.name());
        let status = stage.until(&what, PATIENCE, || self.exit_status())?;
        Ok(handed_over && status.success())
    }

    fn exit_status(&self) -> Option<ExitStatus> {
        self.child.lock().as_mut()?.try_wait().ok().flatten()
    }

    /// The id of the process, while it runs.
    pub(crate) fn process(&self) -> Option<u32> {
        self.child.lock().as_ref().map(Child::id)
    }

    /// The folder of the node.
    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }

    /// A new client of the API. A restarted node has another address.
    pub(crate) fn door(&self) -> Result<NodeClient, Failure> {
        NodeClient::open(&self.folder)
    }

    /// Whether the node runs and accepts requests, as far as the demo knows.
    pub(crate) fn is_open(&self) -> bool {
        self.open.load(Ordering::Acquire)
    }

    /// The id of the node. It is empty until the node is set up.
    pub(crate) fn id(&self) -> &str {
        self.id.get().map_or("", String::as_str)
    }

    /// The status of the node, which includes its view of the mesh.
    pub(crate) fn status(&self) -> Result<NodeReport, Failure> {
        self.door()?.get("status")
    }

    /// A ticket for one more node.
    pub(crate) fn invite(&self) -> Result<String, Failure> {
        let body = json!({"valid_for_s": 600});
        let InviteAnswer { ticket, .. } = self.door()?.post("invites", &body)?;
        Ok(ticket)
    }

    /// Makes the node behave as if its links to these nodes, and no others, were cut.
    pub(crate) fn cut(&self, from: &[&Self]) -> Result<(), Failure> {
        let ids: Vec<&str> = from.iter().map(|node| node.id()).collect();
        let Done {} = self.door()?.post("faults/cut", &json!({"nodes": ids}))?;
        Ok(())
    }

    /// The traffic of the node across restarts, as far as the node could be asked.
    pub(crate) fn traffic(&self) -> Traffic {
        let now = self.status().unwrap_or_default().net;
        let earlier = *self.earlier.lock();
        Traffic {
            bytes_in: earlier.bytes_in + now.bytes_in,
            bytes_out: earlier.bytes_out + now.bytes_out,
        }
    }

    /// Stores the traffic of the current process. Call this before the process ends, because its
    /// counts end with it.
    pub(crate) fn remember_traffic(&self) {
        let sum = self.traffic();
        *self.earlier.lock() = sum;
    }

    fn failed(&self, what: &str) -> impl FnOnce(io::Error) -> Failure {
        move |error| Failure::new(Exit::Failed, format!("{} {what}: {error}", self.name()))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.lock().take() {
            // The process may have ended by itself. Then there is nothing to kill.
            drop(child.kill());
            drop(child.wait());
        }
    }
}
