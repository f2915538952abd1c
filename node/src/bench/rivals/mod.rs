//! Other products that store keys on three nodes, each node as a process on loopback.
//!
//! All of them make the promise of a quorum write: the answer comes once two of the three nodes
//! have the write on disk.

mod etcd;
mod nats;
mod redis;

use std::fs::{self, File};
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use clap::ValueEnum;

use super::load::{self, BenchFailed, Group, Keys, Way, key_name};
use crate::cli::exit::{Exit, Failure};
use crate::demo::stage::Stage;
use etcd::EtcdKeys;
use nats::NatsKeys;
use redis::RedisKeys;

/// A product to compare with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Rival {
    /// Three members, which agree by Raft
    Etcd,
    /// A primary and two replicas, with `appendfsync always` and `WAIT 1`
    Redis,
    /// A key-value bucket of JetStream with three replicas, and `sync_interval: always`
    Nats,
}

/// Three processes of another product.
#[derive(Debug)]
pub(super) struct ServerGroup {
    rival: Rival,
    servers: Vec<Server>,
    folder: PathBuf,
}

/// A server, running or not.
#[derive(Debug)]
struct Server {
    name: String,
    /// The address for clients.
    clients: SocketAddr,
    /// The address for the other servers.
    peers: SocketAddr,
    child: Option<Child>,
}

impl Rival {
    pub(super) const fn way(self) -> Way {
        match self {
            Self::Etcd => Way::Etcd,
            Self::Redis => Way::Redis,
            Self::Nats => Way::Nats,
        }
    }

    const fn program(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::Redis => "redis-server",
            Self::Nats => "nats-server",
        }
    }

    /// The version of the installed program.
    ///
    /// # Errors
    /// The reason why it cannot be measured.
    pub(super) fn version(self) -> Result<String, String> {
        let version = self.installed()?;
        if self == Self::Nats && !nats::is_durable(&version) {
            return Err(format!(
                "release {version} acknowledges writes that are not on disk; install {} or later",
                nats::DURABLE_SINCE
            ));
        }
        Ok(version)
    }

    /// The same for a use that needs no durable writes.
    pub(super) fn installed(self) -> Result<String, String> {
        let said = Command::new(self.program()).arg("--version").output();
        let Ok(said) = said else {
            let package = match self {
                Self::Etcd => "etcd-server",
                Self::Redis | Self::Nats => self.program(),
            };
            return Err(format!("install the package {package} to measure it"));
        };
        let said = String::from_utf8_lossy(&said.stdout);
        let version = version_in(&said).ok_or("its program does not tell its version")?;
        Ok(version.to_owned())
    }
}

/// The version in the output of a program, such as `etcd Version: 3.4.23` or
/// `Redis server v=7.0.15 sha=0`.
fn version_in(said: &str) -> Option<&str> {
    let words = said.split_whitespace();
    let mut numbers = words.map(|word| word.trim_start_matches(['v', '=']));
    numbers.find(|word| word.starts_with(|char: char| char.is_ascii_digit()))
}

impl ServerGroup {
    pub(super) fn start(rival: Rival, folder: &Path, stage: &Stage) -> Result<Self, Failure> {
        let name = rival.way().name();
        let version = rival.installed().map_err(BenchFailed)?;
        stage.tell(format_args!("starting three nodes of {name} {version}"));

        let ports = free_ports()?;
        let (clients, peers) = ports.split_at(3);
        let both = (1..).zip(clients.iter().zip(peers));
        let servers = both.map(|(number, (clients, peers))| Server {
            name: format!("s{number}"),
            clients: *clients,
            peers: *peers,
            child: None,
        });
        let mut this = Self {
            rival,
            servers: servers.collect(),
            folder: folder.join(rival.program()),
        };
        for number in 0..this.servers.len() {
            this.start_one(number, stage)?;
        }
        this.wait(stage)?;
        Ok(this)
    }

    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        self.servers.iter().map(|server| server.clients).collect()
    }

    fn is_ready(&self) -> bool {
        let mut servers = self.servers.iter();
        match self.rival {
            Rival::Etcd => self.leader().is_some(),
            Rival::Redis | Rival::Nats => {
                servers.all(|server| TcpStream::connect(server.clients).is_ok())
            }
        }
    }

    fn home(&self, server: &Server) -> PathBuf {
        self.folder.join(&server.name)
    }

    /// The last line that a server wrote.
    fn last_words(&self) -> Option<String> {
        let mut servers = self.servers.iter();
        servers.find_map(|server| {
            let log = fs::read_to_string(self.home(server).join(LOG)).ok()?;
            Some(format!("the last line of its log: {}", log.lines().last()?))
        })
    }
}

#[async_trait(?Send)]
impl Group for ServerGroup {
    fn way(&self) -> Way {
        self.rival.way()
    }

    fn processes(&self) -> Vec<u32> {
        let children = self.servers.iter().flat_map(|server| &server.child);
        children.map(Child::id).collect()
    }

    fn start_one(&mut self, number: usize, _stage: &Stage) -> Result<(), Failure> {
        let Some(server) = self.servers.get(number) else {
            return Ok(());
        };
        let (home, program) = (self.home(server), self.rival.program());
        fs::create_dir_all(&home)?;
        let arguments = match self.rival {
            Rival::Etcd => etcd::arguments(server, &self.servers, &home),
            Rival::Redis => redis::arguments(server, &self.servers, &home),
            Rival::Nats => nats::arguments(server, &self.servers, &home)?,
        };
        let mut log = File::options();
        let log = log.create(true).append(true).open(home.join(LOG))?;
        let child = Command::new(program)
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .map_err(|error| {
                Failure::new(Exit::Failed, format!("{program} does not start: {error}"))
            })?;
        if let Some(server) = self.servers.get_mut(number) {
            server.child = Some(child);
        }
        Ok(())
    }

    fn wait(&self, stage: &Stage) -> Result<(), Failure> {
        let what = format!("three processes of {} start", self.rival.program());
        let ready = stage.until(&what, PATIENCE, || self.is_ready().then_some(()));
        ready.map_err(|failure| match self.last_words() {
            Some(words) if !stage.stopped() => failure.hint(words),
            _ => failure,
        })
    }

    fn leader(&self) -> Option<usize> {
        match self.rival {
            Rival::Etcd => etcd::leader(&self.servers),
            Rival::Redis | Rival::Nats => None,
        }
    }

    fn kill(&mut self, number: usize) -> Result<(), Failure> {
        if let Some(server) = self.servers.get_mut(number) {
            server.kill();
        }
        Ok(())
    }

    async fn keys(&self) -> Result<Arc<dyn Keys>, BenchFailed> {
        let mut nodes = self.addresses();
        nodes.rotate_left(self.leader().unwrap_or_default());
        let keys: Arc<dyn Keys> = match self.rival {
            Rival::Etcd => Arc::new(EtcdKeys::open(&nodes).await?),
            Rival::Redis => Arc::new(RedisKeys::new(nodes)),
            Rival::Nats => Arc::new(NatsKeys::open(&self.servers, nodes).await?),
        };
        load::until(async || keys.put(0, &key_name(0)).await).await?;
        Ok(keys)
    }
}

impl Server {
    fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // The process may have ended by itself. Then there is nothing to kill.
            drop(child.kill());
            drop(child.wait());
        }
    }
}

impl Drop for ServerGroup {
    fn drop(&mut self) {
        self.servers.iter_mut().for_each(Server::kill);
    }
}

/// Six free ports. All of them are held until the last one is known, so that no two are the same.
fn free_ports() -> io::Result<Vec<SocketAddr>> {
    let held: io::Result<Vec<_>> = (0..6).map(|_| TcpListener::bind("127.0.0.1:0")).collect();
    held?.iter().map(TcpListener::local_addr).collect()
}

/// The time in which the servers must start.
const PATIENCE: Duration = Duration::from_secs(30);
const LOG: &str = "log";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_found_in_the_output_of_each_program() {
        for (said, version) in [
            ("etcd Version: 3.4.23\nGit SHA: 1", "3.4.23"),
            ("Redis server v=7.0.15 sha=00000000:0 malloc=libc", "7.0.15"),
            ("nats-server: v2.10.27", "2.10.27"),
        ] {
            assert_eq!(version_in(said), Some(version));
        }
        assert_eq!(version_in("usage: etcd"), None);
    }

    #[test]
    fn nats_is_measured_only_if_it_writes_to_disk_first() {
        for (version, durable) in [
            ("2.9.10", false),
            ("2.10.22", false),
            ("2.10.23", true),
            ("2.14.0-beta.1", true),
            ("10.0.1", true),
        ] {
            assert_eq!(nats::is_durable(version), durable, "{version}");
        }
    }
}
