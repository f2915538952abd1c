//! Three nodes of Meshwork, either in processes of their own with the HTTP API, or within this
//! process.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use hyper::{Method, Request};
use meshwork::internals::doors::answers::Done;
use meshwork::internals::protocol::{NodeConfig, Status};
use meshwork::setup::{self, SetupOptions};
use meshwork::strong::{GroupMember, StrongNamespace, StrongStatus};
use meshwork::{Mesh, Options};
use meshwork_crdt::{CausalContext, Op};
use meshwork_sync::{Key, Level};
use serde_json::json;

use super::http2::Connections;
use super::load::{self, BenchFailed, Entrant, Group, Keys, VALUE, Way, expect};
use crate::cli::exit::Failure;
use crate::cli::up::SMALL_CACHE_BYTES;
use crate::demo::node::{Manner, Node, PATIENCE};
use crate::demo::stage::Stage;

/// The kind of namespace that the clients use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyKind {
    /// Ordinary keys, which can be merged. They are written and read at this consistency level.
    Mergeable(Level, Caching),
    /// Strong keys. All three nodes are voters.
    Strong,
}

/// Where the nodes find the values of ordinary keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Caching {
    /// In their caches, as far as these have room.
    Warm,
    /// On the disk.
    Cold,
}

/// Three nodes in processes of their own.
#[derive(Debug)]
pub(super) struct NodeGroup {
    kind: KeyKind,
    nodes: Vec<Node>,
}

/// A client of their HTTP APIs.
#[derive(Debug)]
struct DoorKeys {
    kind: KeyKind,
    connections: Connections,
    /// The address of each node, and the header with its token.
    nodes: Vec<(SocketAddr, String)>,
}

/// Three nodes in this process, and a client of them.
#[derive(Clone, Debug)]
pub(super) struct HandleKeys {
    kind: KeyKind,
    nodes: Vec<Mesh>,
}

const NAMESPACE: &str = "bench";
const CLAIMS: &str = "claims";
const NODES: usize = 3;

impl KeyKind {
    pub(super) const fn manner(self) -> Manner {
        Manner {
            mesh: "bench",
            set_up: match self {
                Self::Mergeable(..) => &[],
                Self::Strong => &["--voter"],
            },
            up: match self.is_cold() {
                true => &["--small-cache"],
                false => &[],
            },
        }
    }

    pub(super) const fn is_cold(self) -> bool {
        matches!(self, Self::Mergeable(_, Caching::Cold))
    }

    /// The kind for the first write of a key. A read of a single replica finds this write only if
    /// all replicas have it.
    const fn for_first_write(self) -> Self {
        match self {
            Self::Mergeable(Level::Local | Level::Any | Level::Auto | Level::One, caching) => {
                Self::Mergeable(Level::All, caching)
            }
            Self::Mergeable(Level::Quorum | Level::All, _) | Self::Strong => self,
        }
    }

    /// The path of a key in the HTTP API.
    fn path(self, name: &str) -> String {
        match self {
            Self::Mergeable(level, _) => format!("/v1/keys/{NAMESPACE}/{name}?raw=1&level={level}"),
            Self::Strong => format!("/v1/strong/keys/{NAMESPACE}/{name}?raw=1"),
        }
    }

    /// Whether a node is connected to the two others, and ready for keys of this kind.
    fn is_ready(self, status: &Status) -> bool {
        let connected = status.members.iter().filter(|it| it.me || it.connected);
        let voters = status.strong.members.iter();
        let voters = voters.filter(|member| member.role == "voter").count();
        let all_connected = connected.count() == NODES;
        all_connected
            && match self {
                Self::Mergeable(..) => status.partitions_filling == 0,
                Self::Strong => voters == NODES,
            }
    }
}

impl NodeGroup {
    pub(super) fn start(folder: &Path, kind: KeyKind, stage: &Stage) -> Result<Self, Failure> {
        let nodes: Vec<Node> = (1..=NODES)
            .map(|number| Node::new(folder, number, kind.manner()))
            .collect();
        let mut all = nodes.iter();
        if let Some(first) = all.next() {
            first.found()?;
            first.start(stage)?;
            for node in all {
                node.join(&first.invite()?)?;
                node.start(stage)?;
            }
            if kind == KeyKind::Strong {
                let name = json!({ "name": NAMESPACE });
                stage.until("the voters answer", PATIENCE, || {
                    let door = first.door().ok()?;
                    door.post::<Done>("strong/namespaces", &name).ok()
                })?;
            }
        }
        let this = Self { kind, nodes };
        this.wait(stage)?;
        Ok(this)
    }

    /// Creates the namespace for claims, at each node so that none has to wait for gossip.
    pub(super) fn create_claims(&self) -> Result<(), Failure> {
        self.nodes.iter().try_for_each(|node| {
            node.door()?
                .post::<Done>("claims", &json!({ "name": CLAIMS }))
                .map(drop)
        })
    }

    fn is_ready(&self) -> bool {
        let is_ready = |node: &Node| {
            let report = node.status();
            report.is_ok_and(|report| self.kind.is_ready(&report.status))
        };
        match self.kind {
            KeyKind::Mergeable(..) => self.nodes.iter().all(is_ready),
            KeyKind::Strong => self.leader().is_some(),
        }
    }
}

#[async_trait(?Send)]
impl Group for NodeGroup {
    fn way(&self) -> Way {
        Way::Door
    }

    fn processes(&self) -> Vec<u32> {
        self.nodes.iter().filter_map(Node::process).collect()
    }

    fn start_one(&mut self, number: usize, stage: &Stage) -> Result<(), Failure> {
        self.nodes
            .get(number)
            .map_or(Ok(()), |node| node.start(stage))
    }

    fn wait(&self, stage: &Stage) -> Result<(), Failure> {
        let ready = || self.is_ready().then_some(());
        stage.until("all three nodes are ready", PATIENCE * 2, ready)
    }

    fn leader(&self) -> Option<usize> {
        self.nodes.iter().position(|node| {
            let status = node.door().and_then(|door| door.get("strong/status"));
            status.is_ok_and(|status| leads_all(&status, node.id()))
        })
    }

    fn kill(&mut self, number: usize) -> Result<(), Failure> {
        self.nodes.get(number).map_or(Ok(()), Node::kill)
    }

    async fn keys(&self) -> Result<Arc<dyn Keys>, BenchFailed> {
        let mut nodes = Vec::new();
        for node in &self.nodes {
            let read = |name| std::fs::read_to_string(node.folder().join(name));
            let url = read("door.addr").map_err(BenchFailed::new)?;
            let address = url.trim().trim_start_matches("http://").parse();
            let token = read("door.token").map_err(BenchFailed::new)?;
            let authorization = format!("Bearer {}", token.trim());
            nodes.push((address.map_err(BenchFailed::new)?, authorization));
        }
        nodes.rotate_left(self.leader().unwrap_or_default());
        let addresses: Vec<SocketAddr> = nodes.iter().map(|(address, _)| *address).collect();
        Ok(Arc::new(DoorKeys {
            kind: self.kind,
            connections: Connections::open(&addresses).await?,
            nodes,
        }))
    }
}

/// Whether a node leads a group of three voters that were all heard from lately.
fn leads_all(status: &StrongStatus, node: &str) -> bool {
    let there = |member: &&GroupMember| member.role == "voter" && member.heard == Some(true);
    let there = status.members.iter().filter(there).count();
    status.leader.as_deref() == Some(node) && there == NODES
}

impl DoorKeys {
    async fn ask(
        &self,
        client: usize,
        method: Method,
        path: String,
        body: &'static str,
    ) -> Result<Bytes, BenchFailed> {
        let node = self.nodes.get(client % self.nodes.len());
        let (address, authorization) = node.ok_or_else(|| BenchFailed("no node".into()))?;
        let request = Request::builder()
            .method(method)
            .uri(format!("http://{address}{path}"))
            .header("authorization", authorization)
            .body(Bytes::from_static(body.as_bytes()))
            .map_err(BenchFailed::new)?;
        Ok(self.connections.ask(client, request).await?.body)
    }
}

#[async_trait]
impl Keys for DoorKeys {
    async fn claim(&self, client: usize, name: &str) -> Result<(), BenchFailed> {
        let answer = self
            .ask(
                client,
                Method::PUT,
                format!("/v1/claims/{CLAIMS}/{name}"),
                VALUE,
            )
            .await?;
        answer
            .starts_with(br#"{"won":true"#)
            .then_some(())
            .ok_or_else(|| BenchFailed(format!("{name} was not won")))
    }

    async fn put(&self, client: usize, name: &str) -> Result<(), BenchFailed> {
        let put = self.ask(client, Method::PUT, self.kind.path(name), VALUE);
        put.await.map(drop)
    }

    async fn create(&self, client: usize, name: &str) -> Result<(), BenchFailed> {
        let path = self.kind.for_first_write().path(name);
        self.ask(client, Method::PUT, path, VALUE).await.map(drop)
    }

    async fn get(&self, client: usize, name: &str) -> Result<(), BenchFailed> {
        let found = self.ask(client, Method::GET, self.kind.path(name), "");
        expect(name, &found.await?)
    }
}

impl HandleKeys {
    pub(super) async fn start(folder: &Path, kind: KeyKind) -> Result<Self, BenchFailed> {
        let any = SocketAddr::from(([127, 0, 0, 1], 0));
        let options = SetupOptions {
            listen: Some(any),
            http: Some(any),
            voter: kind == KeyKind::Strong,
            ..SetupOptions::default()
        };
        let mut config = NodeConfig::default();
        if kind.is_cold() {
            config.replication.object_cache_bytes = SMALL_CACHE_BYTES;
        }
        let mut nodes: Vec<Mesh> = Vec::new();
        for number in 1..=NODES {
            let folder = folder.join(format!("h{number}"));
            match nodes.first() {
                None => drop(setup::found(&folder, "bench", &options).map_err(BenchFailed::new)?),
                Some(first) => {
                    let ticket = first.invite(Duration::from_secs(60)).await;
                    let ticket = ticket.map_err(BenchFailed::new)?;
                    let joined = setup::join(&folder, &ticket, &options, PATIENCE).await;
                    joined.map_err(BenchFailed::new)?;
                }
            }
            let node = Mesh::builder(&folder).config(config.clone()).start().await;
            nodes.push(node.map_err(BenchFailed::new)?);
        }
        let this = Self { kind, nodes };
        if kind == KeyKind::Strong {
            let keys = this.strong(0)?;
            load::until(async || keys.create().await.map(drop).map_err(BenchFailed::new)).await?;
        }
        load::until(async || this.ready().await).await?;
        Ok(this)
    }

    async fn ready(&self) -> Result<(), BenchFailed> {
        for node in &self.nodes {
            let status = node.status().await.unwrap_or_default();
            if !self.kind.is_ready(&status) {
                let message = "the nodes in this process are not ready";
                return Err(BenchFailed(message.into()));
            }
        }
        Ok(())
    }

    /// The measured system. Only this process works for it, which includes the clients.
    pub(super) fn entrant(&self) -> Entrant {
        Entrant {
            way: Way::Handle,
            keys: Arc::new(self.clone()),
            processes: vec![std::process::id()],
        }
    }

    pub(super) async fn stop(self) {
        for node in self.nodes {
            node.stop().await;
        }
    }

    fn node(&self, client: usize) -> Result<&Mesh, BenchFailed> {
        let node = self.nodes.get(client % self.nodes.len());
        node.ok_or_else(|| BenchFailed("no node".into()))
    }

    fn strong(&self, client: usize) -> Result<StrongNamespace, BenchFailed> {
        self.node(client)?
            .strong(NAMESPACE)
            .map_err(BenchFailed::new)
    }

    async fn write(&self, kind: KeyKind, client: usize, name: &str) -> Result<(), BenchFailed> {
        match kind {
            KeyKind::Mergeable(level, _) => {
                let (key, op) = (key(name)?, Op::Put(VALUE.into()));
                let put = self.node(client)?.write(&key, op, Options::level(level));
                put.await.map(drop).map_err(BenchFailed::new)
            }
            KeyKind::Strong => {
                let put = self.strong(client)?.put(name, VALUE).await;
                put.map(drop).map_err(BenchFailed::new)
            }
        }
    }
}

#[async_trait]
impl Keys for HandleKeys {
    async fn put(&self, client: usize, name: &str) -> Result<(), BenchFailed> {
        self.write(self.kind, client, name).await
    }

    async fn create(&self, client: usize, name: &str) -> Result<(), BenchFailed> {
        self.write(self.kind.for_first_write(), client, name).await
    }

    async fn get(&self, client: usize, name: &str) -> Result<(), BenchFailed> {
        match self.kind {
            KeyKind::Mergeable(level, _) => {
                let (key, all) = (key(name)?, CausalContext::default());
                let found = self.node(client)?.read(&key, all, Options::level(level));
                let found = found.await.map_err(BenchFailed::new)?;
                let register = found.object.as_register();
                let value = register.and_then(|register| register.latest());
                expect(name, value.map(Vec::as_slice).unwrap_or_default())
            }
            KeyKind::Strong => {
                let found = self.strong(client)?.get(name).await;
                let found = found.map_err(BenchFailed::new)?;
                expect(name, &found.map(|found| found.value).unwrap_or_default())
            }
        }
    }
}

fn key(name: &str) -> Result<Key, BenchFailed> {
    Key::new(NAMESPACE, name.as_bytes()).map_err(BenchFailed::new)
}
