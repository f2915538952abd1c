//! Starts a node: first the data folder, then the store, the network and the core.

use std::collections::BTreeMap;
use std::env;
use std::fmt::Display;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use meshwork_base::admission::{Credential, Invites, Keypair, NoEntropy, ParseTicket, Ticket};
use meshwork_base::byte_size::ByteSize;
use meshwork_base::internals::shell_word;
use meshwork_base::internals::tasks::spawn;
use meshwork_base::wall_clock;
use meshwork_crdt::{Merges, ReplicaId};
use meshwork_membership::{MemberRole, Meta, NodeId, Time};
use meshwork_net::{Address, Net, NetConfig, NetEvents, NetLimits, StartNet, WebCertificate};
use meshwork_protocol::internals::Takeover;
use meshwork_protocol::internals::publish_tier;
use meshwork_protocol::node_clock::NodeClock;
use meshwork_protocol::{Battery, Node, NodeConfig, NodeSetup, OpenNode, roles};
use meshwork_store::encryption::{DataFiles, EncryptionError, FolderKey, UnlockedFolder};
use meshwork_store::{DataDir, OpenDataDir, OpenStoreError, Opened};
use meshwork_sync::MemberTier;
use meshwork_sync::{Config, ReadStore, Store, Terms};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;
use zeroize::Zeroizing;

use super::store::{OpenedStore, adopt};
use crate::driver::extensions::Extensions;
use crate::driver::limits::{Limits, object_cache_bytes};
use crate::driver::node_span::NodeSpan;
use crate::driver::unsettled::UnsettledReferences;
use crate::driver::{
    BackgroundWork, Command, Copies, Driver, Parts, Running, TimedStore, sponsors,
};
use crate::holders::{self, FileSpace};
use crate::mesh::Mesh;
#[cfg(feature = "query")]
use crate::query;
use crate::setup::listen::{KeptPort, listeners};
use crate::setup::settings::Settings;
use crate::setup::{self, LoadMember, Member, SetUp, SetupOptions, contacts, first_kept, invites};
use crate::spans::SpanSink;
use crate::transfer::Contents;
use crate::values::history;

/// The options of a node, which [`start`](Self::start) turns into a running [`Mesh`].
///
/// Options that are not set come from `settings.toml` in the data folder.
/// [`or_found`](Self::or_found) or [`or_join`](Self::or_join) creates the node at the first start.
///
/// ```no_run
/// # use meshwork_node as meshwork;
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use meshwork::Mesh;
///
/// let node = Mesh::builder("data").or_found("greenhouse");
/// let mesh = node.listen_on("0.0.0.0:7117").voter().start().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Builder {
    folder: PathBuf,
    listen: Option<Result<SocketAddr, String>>,
    advertise: Vec<Address>,
    config: NodeConfig,
    merges: Merges,
    net: NetLimits,
    battery: Option<Battery>,
    weight: Option<u16>,
    room: Option<ByteSize>,
    files_cache: Option<ByteSize>,
    voter: bool,
    tier: MemberTier,
    role: MemberRole,
    /// The way in which an empty folder becomes a node.
    first_start: Option<FirstStart>,
    spans: Option<SpanSink>,
    key: Option<FolderKey>,
    takeover: Option<Box<Takeover>>,
}

/// The way in which a folder without a node becomes one.
#[derive(Debug)]
enum FirstStart {
    /// It founds a mesh with this name.
    Found(String),
    /// It joins the mesh of a ticket.
    Join(Result<Box<Ticket>, ParseTicket>),
}

/// The timeout for joining a mesh at the first start.
const JOINS_WITHIN: Duration = Duration::from_secs(30);

/// A node could not start.
///
/// No part of it runs, and all its files are closed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartMesh {
    /// The folder contains no node, or its node cannot be used.
    #[error(transparent)]
    Member(#[from] LoadMember),
    /// At the first start, the node could not found or join a mesh.
    #[error(transparent)]
    Found(#[from] SetUp),
    /// The text for [`Builder::or_join`] is not a ticket. Copy the whole line.
    #[error(transparent)]
    Ticket(#[from] ParseTicket),
    /// The text for [`Builder::listen_on`] is not an IP address with a port.
    #[error(
        "{0:?} is not an address to listen on: write an IP address and a port, as in 0.0.0.0:7117 or 127.0.0.1:0"
    )]
    Address(String),
    /// The folder cannot be used, or another process uses it.
    #[error(transparent)]
    Folder(#[from] OpenDataDir),
    /// The store cannot be opened.
    #[error(transparent)]
    Store(#[from] OpenStoreError),
    /// The store was opened, but cannot be read.
    #[error(transparent)]
    Read(#[from] ReadStore),
    /// The first batch could not be written, because the disk is full or has failed.
    #[error("the store accepts no writes: {0}")]
    Write(String),
    /// The network could not start, for example because another process uses the port.
    #[error("{}", net_text(.0))]
    Net(#[from] StartNet),
    /// The settings of the node exceed a limit.
    #[error(transparent)]
    Node(#[from] OpenNode),
    /// The operating system has no random bytes.
    #[error(transparent)]
    Entropy(#[from] NoEntropy),
    /// The key is missing or wrong, or the folder is not encrypted. Nothing has changed.
    #[error(transparent)]
    Encryption(#[from] EncryptionError),
}

fn net_text(error: &StartNet) -> String {
    match error {
        StartNet::Listen { address, source }
            if source.kind() == ErrorKind::PermissionDenied && address.port() < 1_024 =>
        {
            format!(
                "{error}: programs need a capability to use ports below 1024: `sudo setcap cap_net_bind_service=+ep {}` gives it to this program, and `AmbientCapabilities=CAP_NET_BIND_SERVICE` to a systemd service",
                shell_word(&env::current_exe().unwrap_or_default())
            )
        }
        StartNet::Listen { source, .. } => {
            format!("{error}: {source}; choose another address with --listen or in settings.toml")
        }
        StartNet::Credential(reason) => format!("{error}: {reason}"),
        StartNet::Certificate(reason) => {
            format!("{reason}; `certificate` and `certificate_key` in settings.toml name the files")
        }
        _ => error.to_string(),
    }
}

/// Number of commands that wait for the driver. Callers wait while the queue is full.
const COMMANDS: usize = 1_024;

impl Mesh {
    /// Returns the options of a node with this data folder.
    ///
    /// The folder needs a node, which [`Builder::or_found`] or [`Builder::or_join`] creates at the
    /// first start. The program `meshwork` and the module [`setup`](crate::setup) can create it,
    /// too.
    #[must_use]
    pub fn builder(folder: impl AsRef<Path>) -> Builder {
        Builder::new(folder.as_ref().to_path_buf())
    }

    /// Opens the node in a data folder, and founds a mesh with this name if the folder has none.
    ///
    /// Every start of a program can make the same call. It works without a network. To join an
    /// existing mesh instead, use [`Builder::or_join`].
    ///
    /// ```no_run
    /// # use meshwork_node as meshwork;
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let mesh = meshwork::Mesh::open_or_found("data", "greenhouse").await?;
    /// mesh.namespace("stats")?.counter("starts").add(1).await?;
    /// mesh.stop().await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`StartMesh`] if the node cannot start.
    ///
    /// # Panics
    /// Outside a tokio runtime with time and I/O enabled.
    pub async fn open_or_found(
        folder: impl AsRef<Path>,
        mesh_name: &str,
    ) -> Result<Self, StartMesh> {
        Self::builder(folder).or_found(mesh_name).start().await
    }
}

impl Builder {
    pub(crate) fn new(folder: PathBuf) -> Self {
        Self {
            folder,
            listen: None,
            advertise: Vec::new(),
            config: NodeConfig::default(),
            merges: Merges::default(),
            net: NetLimits::default(),
            battery: None,
            weight: None,
            room: None,
            files_cache: None,
            voter: false,
            role: MemberRole::Member,
            tier: MemberTier::Ordinary,
            first_start: None,
            spans: None,
            key: None,
            takeover: None,
        }
    }

    /// Founds a mesh with this name if the data folder contains no node yet.
    ///
    /// Later starts open the node and ignore the name. [`setup::found`](crate::setup::found) has
    /// more options.
    #[must_use]
    pub fn or_found(mut self, mesh_name: &str) -> Self {
        self.first_start = Some(FirstStart::Found(mesh_name.to_owned()));
        self
    }

    /// Joins the mesh of a ticket if the data folder contains no node yet.
    ///
    /// Later starts open the node and ignore the ticket. The first start needs a connection to a
    /// member that may admit others, and waits for it for up to 30 seconds. Later starts work
    /// without a network. `ticket` is a [`Ticket`] or its text, and
    /// [`setup::join`](crate::setup::join) has more options.
    ///
    /// ```no_run
    /// # use meshwork_node as meshwork;
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use std::time::Duration;
    ///
    /// let ticket = std::env::var("TICKET")?;
    /// let mesh = meshwork::Mesh::builder("data").or_join(&ticket).start().await?;
    /// tokio::time::timeout(Duration::from_secs(10), mesh.connected()).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn or_join(mut self, ticket: &(impl Display + ?Sized)) -> Self {
        let text = Zeroizing::new(ticket.to_string());
        let ticket = text.parse::<Ticket>().map(Box::new);
        self.first_start = Some(FirstStart::Join(ticket));
        self
    }

    /// Sets the key of an encrypted data folder: 32 random bytes, or another [`FolderKey`].
    ///
    /// The first start creates an encrypted folder. An existing plain folder is refused until
    /// [`encrypt`](crate::encryption::encrypt) has converted it.
    #[must_use]
    pub fn encryption_key(mut self, key: impl Into<FolderKey>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Allows the node to vote in the strong group, which strong keys, locks, elections and queues
    /// need.
    ///
    /// The group needs at least one voter, and three to survive the loss of one. Voters should stay
    /// on and have a reliable disk. Without this call, `voter` in the settings of the folder
    /// applies.
    ///
    /// ```no_run
    /// # use meshwork_node as meshwork;
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let mesh = meshwork::Mesh::builder("data").or_found("greenhouse").voter().start().await?;
    /// let guard = mesh.lock_named("jobs/nightly")?.acquire().await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn voter(mut self) -> Self {
        self.voter = true;
        self
    }

    /// Marks the machine as one that stays on, so that replicas are placed on it first.
    ///
    /// A single server holds every key. With three servers, other members hold no replicas. Without
    /// this call, `server` in the settings of the folder applies. [`Mesh::set_role`] and a ticket for
    /// an ephemeral member override both.
    #[must_use]
    pub fn server(mut self) -> Self {
        self.role = MemberRole::Server;
        self
    }

    /// Marks the machine as cold storage, such as a NAS, which gets the content of every file.
    ///
    /// Servers then keep only the contents that are in use. A cold member may sleep, and offers nine
    /// tenths of its disk unless it has a [`room`](Self::room). Without this call, `cold` in the settings
    /// of the folder applies. [`Mesh::set_tier`] overrides both.
    #[must_use]
    pub fn cold(mut self) -> Self {
        self.tier = MemberTier::Cold;
        self
    }

    /// Sets the node's share of the data relative to other nodes, 1 to 1,024.
    ///
    /// With 0, the node holds no replicas. By default, `weight` in the settings of the folder
    /// applies, which is usually 1.
    #[must_use]
    pub fn weight(mut self, weight: u16) -> Self {
        self.weight = Some(weight);
        self
    }

    /// Sets the space on this machine for the content of files that the mesh stores here, in bytes.
    ///
    /// Content of more than 64 KiB is stored on two members, in proportion to their free room. With
    /// 0, the node stores only content that is written or read on it. By default, `room` in the
    /// settings of the folder applies, which is a quarter of the free space.
    ///
    /// ```no_run
    /// # use meshwork_node as meshwork;
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// let mesh = meshwork::Mesh::builder("data").or_found("home").room(2 << 40).start().await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn room(mut self, bytes: u64) -> Self {
        self.room = Some(ByteSize(bytes));
        self
    }

    /// Sets the space for other content, which was written or read on this node, in bytes.
    ///
    /// Beyond it, the node deletes the content that was not used for longest, as soon as enough
    /// other members keep it. By default, `files_cache` in the settings of the folder applies,
    /// which is a quarter of the free space.
    #[must_use]
    pub fn files_cache(mut self, bytes: u64) -> Self {
        self.files_cache = Some(ByteSize(bytes));
        self
    }

    /// Sets the address on which the node listens for members, over UDP and TCP.
    ///
    /// With port 0, the system chooses a port, and the node uses it again at the next start.
    /// `0.0.0.0` and `[::]` both mean all addresses of the machine, for IPv4 and IPv6. By default,
    /// `listen` in the settings of the folder applies.
    #[must_use]
    // If the address is text, the compiler shows this line.
    pub fn listen(mut self, address: SocketAddr /* text: `listen_on` */) -> Self {
        self.listen = Some(Ok(address));
        self
    }

    /// The same as [`listen`](Self::listen), with the address as text, such as `"127.0.0.1:0"`.
    ///
    /// For invalid text, [`start`](Self::start) returns [`StartMesh::Address`].
    #[must_use]
    pub fn listen_on(mut self, address: &str) -> Self {
        let parsed = address.parse::<SocketAddr>();
        self.listen = Some(parsed.map_err(|_malformed| address.to_owned()));
        self
    }

    /// Sets the addresses to advertise to other members instead of those on which the node listens,
    /// for example behind a port forwarding.
    ///
    /// Host names are possible.
    #[must_use]
    pub fn advertise(mut self, addresses: Vec<Address>) -> Self {
        self.advertise = addresses;
        self
    }

    /// Sets the intervals and limits of the cores.
    ///
    /// The replication factor always comes from the settings of the folder.
    #[must_use]
    pub fn config(mut self, config: NodeConfig) -> Self {
        self.config = config;
        self
    }

    /// Sets the limits and timeouts of the network.
    #[must_use]
    pub fn net_limits(mut self, limits: NetLimits) -> Self {
        self.net = limits;
        self
    }

    /// Sets whether the machine runs on its battery.
    ///
    /// [`Mesh::set_battery`] changes this while the node runs.
    #[must_use]
    pub fn battery(mut self, battery: Battery) -> Self {
        self.battery = Some(battery);
        self
    }

    /// Sets the merge functions for the application's own kinds of values.
    ///
    /// All nodes that read these values need the same functions.
    #[must_use]
    pub fn merges(mut self, merges: Merges) -> Self {
        self.merges = merges;
        self
    }

    /// Sets the destination for [traces](crate::spans) of requests.
    ///
    /// By default, no traces are recorded.
    #[must_use]
    pub fn spans(mut self, sink: SpanSink) -> Self {
        self.spans = Some(sink);
        self
    }

    /// Starts the node of `begin_restore`, which contacts no member in this run.
    #[doc(hidden)]
    #[must_use]
    pub fn take_over(mut self, plan: Takeover) -> Self {
        self.takeover = Some(Box::new(plan));
        self
    }

    /// Replaces settings of the folder by those that the application has set.
    fn overrule(&mut self, settings: &mut Settings) {
        if !self.advertise.is_empty() {
            settings.tell(std::mem::take(&mut self.advertise));
        }
        if let Some(battery) = self.battery {
            settings.battery = battery == Battery::InUse;
        }
        settings.weight = self.weight.unwrap_or(settings.weight);
        settings.room = self.room.or(settings.room);
        settings.files_cache = self.files_cache.or(settings.files_cache);
        settings.voter |= self.voter;
        if self.role == MemberRole::Ephemeral {
            (settings.weight, settings.voter) = (0, false);
        }
    }

    /// Reads the node in the folder, and applies its settings.
    fn load(&mut self) -> Result<Member, LoadMember> {
        if self.takeover.is_none() && setup::is_restoring(&self.folder) {
            let folder = self.folder.clone();
            return Err(LoadMember::Restoring { folder });
        }
        let (mut member, role) = Member::load_with_role(&self.folder)?;
        if role != MemberRole::Member {
            self.role = role;
        }
        if matches!(Settings::read_tier(&self.folder), Ok(MemberTier::Cold)) {
            self.tier = MemberTier::Cold;
        }
        self.settle(&mut member.settings);
        Ok(member)
    }

    /// Combines the settings of the folder with those of the application.
    fn settle(&mut self, settings: &mut Settings) {
        self.overrule(settings);
        self.config.replication.replication_factor = settings.replication_factor.max(1);
        history::fit(&mut self.config.replication, &self.folder);
        let cache_bytes = &mut self.config.replication.object_cache_bytes;
        if *cache_bytes == Config::default().object_cache_bytes {
            *cache_bytes = object_cache_bytes(*cache_bytes);
        }
        heed(settings, &self.folder, &mut self.net);
    }

    /// Opens the data folder. If it contains no node, the first start creates one as the
    /// application has requested.
    async fn open_folder(
        &mut self,
        span: &NodeSpan,
    ) -> Result<(Opened, DataFiles, Member), StartMesh> {
        let unlock = |key: FolderKey| match self.first_start {
            Some(_) => UnlockedFolder::open_or_create(&self.folder, &key),
            None => UnlockedFolder::open(&self.folder, &key),
        };
        let _unlocked = self.key.take().map(unlock).transpose()?;
        if let Some(first_start) = self.first_start.take()
            && !setup::is_member(&self.folder)
        {
            let options = SetupOptions::default();
            match first_start {
                FirstStart::Found(mesh_name) => {
                    setup::found(&self.folder, &mesh_name, &options)?;
                }
                FirstStart::Join(ticket) => {
                    let ticket = ticket?;
                    let joined = setup::join(&self.folder, &ticket, &options, JOINS_WITHIN);
                    Box::pin(joined).await?;
                }
            }
        }
        let opened = DataDir::open(&self.folder)?;
        let folder = std::path::absolute(&self.folder).unwrap_or_else(|_| self.folder.clone());
        let files = DataFiles::of(&folder)?;
        let member = self.load()?;

        span.identify(member.keypair.node_id());
        Ok((opened, files, member))
    }

    /// Returns the addresses on which the node listens for members.
    async fn listeners(
        &mut self,
        chosen: Option<SocketAddr>,
        settings: &Settings,
    ) -> (Vec<SocketAddr>, Option<KeptPort>) {
        if self.takeover.is_some() {
            (self.net.nearby, self.net.port_mapping) = (false, false);
            return (vec![SocketAddr::from(([127, 0, 0, 1], 0))], None);
        }
        let wanted = chosen.unwrap_or(settings.listen);
        // If an HTTP API uses this port over TCP, the node listens for members over UDP alone.
        self.net.tcp &= wanted.port() == 0 || !settings.has_door_at(wanted.port());
        listeners(&self.folder, wanted).await
    }

    /// Starts the network, and waits for its addresses, because the caller may create a ticket at
    /// once.
    async fn start_net(
        &mut self,
        member: &Member,
        instance: u64,
        listen: Vec<SocketAddr>,
    ) -> Result<(Net, NetEvents), StartNet> {
        let (net, events) = Net::start(NetConfig {
            keypair: member.keypair.clone(),
            mesh: member.mesh,
            credential: member.credential.clone(),
            instance,
            listen,
            limits: std::mem::take(&mut self.net),
        })?;
        net.placed().await;
        Ok((net, events))
    }

    /// Starts the node on the current tokio runtime.
    ///
    /// This works without a network, except for the first start with [`or_join`](Self::or_join).
    /// The node looks for other members in the background.
    ///
    /// # Errors
    /// [`StartMesh`] if the node cannot start.
    ///
    /// # Panics
    /// Outside a tokio runtime with time and I/O enabled.
    pub async fn start(self) -> Result<Mesh, StartMesh> {
        self.start_boxed().await
    }

    /// Each crate compiles the async functions that it awaits. The box keeps the driver in this one.
    fn start_boxed(self) -> BoxFuture<'static, Result<Mesh, StartMesh>> {
        let span = NodeSpan::begin();
        Box::pin(self.start_parts(span.clone()).instrument(span.0))
    }

    async fn start_parts(mut self, span: NodeSpan) -> Result<Mesh, StartMesh> {
        let listen = self.listen.take().transpose().map_err(StartMesh::Address)?;
        let (opened, files, member) = self.open_folder(&span).await?;
        let mut disk = OpenedStore::open(&opened, &files, &member.settings)?;
        let adopted = adopt(opened, &mut disk, &member, self.takeover.as_deref()).await?;
        first_kept::forget(&self.folder);
        let (id, instance) = (member.keypair.node_id(), random_u64()?);
        let (listen, kept_port) = self.listeners(listen, &member.settings).await;
        let (net, events) = self.start_net(&member, instance, listen).await?;
        let (role, tier) = (self.role, self.tier);
        let meta = meta(&member.settings, role, tier, instance, adopted.replica);
        let setup = NodeSetup {
            id,
            meta: crate::backup::last_saved::LastSaved::recall(&self.folder, meta),
            replica: adopted.replica,
            mesh_key: *member.mesh.as_bytes(),
            origin: adopted.origin,
            founder: member.credential.founder().unwrap_or(member.mesh.as_node()),
            config: self.config,
            merges: self.merges.clone(),
            seeds: seeds(&member),
            random_seed: random_u64()?,
        };
        let invites = Invites::from_records(invites::load(&*disk.store)?);
        let copies = Copies(Arc::clone(&disk.store));
        let store = Arc::new(TimedStore::new(disk.store));
        let node = open_node(setup, store.clone(), &member.credential)?;
        look_at_contacts(&net, &self.folder);
        let (commands, received) = mpsc::channel(COMMANDS);
        let (report, ended) = watch::channel(None);
        let running = Arc::new(Running {
            ended_lifetimes: Default::default(),
            schemas: crate::driver::schemas::SchemaFeed::of(&node),
            id,
            mesh_name: member.mesh_name.clone(),
            is_ephemeral: self.role == MemberRole::Ephemeral,
            contents: Some(Contents::start(&files, net.clone(), &member.settings)),
            unsettled: UnsettledReferences::default(),
            files: Some(files),
            mesh_key: *member.mesh.as_bytes(),
            merges: self.merges,
            writer: watch::Sender::new(node.replication().writer()),
            last_id: 0.into(),
            next_session: random_u64()?.into(),
            copies,
            net: Some(net.clone()),
            limits: Limits::default(),
            extensions: Extensions::default(),
            spans: self.spans,
            span,
            background: BackgroundWork::default(),
            stop: CancellationToken::new(),
            ended,
        });
        let (space, keypair) = (FileSpace::of(&member.settings), member.keypair.clone());
        let driver = Driver::new(Parts {
            node,
            member,
            invites,
            running: Arc::clone(&running),
            net,
            committer: disk.committer,
            store,
            dir: adopted.dir,
            kept_port,
            clock: NodeClock::start(),
        });
        spawn(driver.run(received, events, disk.outcomes, report));
        Ok(begin(commands, running, space, keypair))
    }
}

/// Returns the first handle of a node, and begins its background work.
fn begin(
    commands: mpsc::Sender<Command>,
    running: Arc<Running>,
    space: FileSpace,
    keypair: Keypair,
) -> Mesh {
    let mesh = Mesh::new(commands, running);
    holders::start(&mesh, space);
    crate::fleet::sockets::start(&mesh, keypair);
    #[cfg(feature = "query")]
    query::start(&mesh);
    mesh
}

/// Applies the settings of the folder to the network. A transport that the user has turned off
/// stays off. Relative paths of files start at the data folder.
fn heed(settings: &Settings, folder: &Path, limits: &mut NetLimits) {
    if let Some(certificate) = &settings.certificate {
        let key = settings.certificate_key.as_ref().unwrap_or(certificate);
        limits.certificate = Some(WebCertificate {
            chain: folder.join(certificate),
            key: folder.join(key),
        });
    }
    limits.nearby &= settings.nearby;
    limits.relay &= settings.relay;
    limits.port_mapping &= settings.port_mapping;
    limits.hole_punching &= settings.hole_punching;
}

/// Opens the core of a node, and passes the node's certificate chain to it.
fn open_node(
    setup: NodeSetup,
    store: Arc<dyn Store + Send + Sync>,
    credential: &Credential,
) -> Result<Node, OpenNode> {
    let mut node = Node::open(setup, store, Time::ZERO)?;
    node.set_sponsors(sponsors(credential));
    node.note_lineage(wall_clock::now_ms(), credential.links().iter());
    Ok(node)
}

fn seeds(member: &Member) -> BTreeMap<NodeId, Vec<String>> {
    let seeds = member.seeds.iter();
    seeds.map(|(id, at)| (*id, texts(at))).collect()
}

/// Looks for members at the addresses from the operator. The log contains the results.
fn look_at_contacts(net: &Net, folder: &Path) {
    if setup::is_restoring(folder) {
        return;
    }
    for address in contacts::read(folder) {
        drop(net.look_at(address));
    }
}

/// Returns the description of this node for other members. Its addresses follow once the system has
/// assigned them.
fn meta(
    settings: &Settings,
    role: MemberRole,
    tier: MemberTier,
    instance: u64,
    replica: ReplicaId,
) -> Meta {
    let mut meta = Meta {
        name: settings.name.clone(),
        addresses: Vec::new(),
        zone: settings.zone.clone(),
        weight: settings.weight.max(1),
        roles: roles_of(settings),
        wire_min: meshwork_sync::WIRE_VERSION,
        wire_max: meshwork_sync::WIRE_VERSION,
        instance,
        replica: replica.to_bytes(),
    };
    meta.set_field(Meta::RELEASE, env!("CARGO_PKG_VERSION"))
        .expect("versions have digits, letters and dots");
    meta.set_role(role).expect("letters");
    publish_tier(&mut meta, tier);
    meta.set_field(Meta::PACKS, "1").expect("a digit");
    let protocol = Terms::NEWEST.version.to_string();
    meta.set_field(Meta::PROTOCOL, &protocol).expect("digits");
    if settings.battery {
        Battery::InUse.say_in(&mut meta);
    }
    if settings.metered {
        crate::NetworkCost::Metered.say_in(&mut meta);
    }
    meta.set_places(settings.told().map(|address| address.to_string()));
    meta
}

fn roles_of(settings: &Settings) -> u32 {
    let storage = if settings.weight == 0 {
        0
    } else {
        roles::STORAGE
    };
    let voter = if settings.voter { roles::VOTER } else { 0 };
    storage | voter
}

fn texts(addresses: &[SocketAddr]) -> Vec<String> {
    addresses.iter().map(SocketAddr::to_string).collect()
}

pub(super) fn random_u64() -> Result<u64, NoEntropy> {
    meshwork_base::admission::random().map(|bytes| u64::from_be_bytes(*bytes))
}
