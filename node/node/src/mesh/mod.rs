//! The handle of a running node.

pub(crate) mod handover;
pub(crate) mod loss;
mod patience;
pub(crate) mod quotas;
pub(crate) mod schemas;
pub(crate) mod serving;
pub(crate) mod session;

use std::sync::{Arc, Weak};
use std::time::Duration;

use meshwork_base::admission::Ticket;
use meshwork_crdt::ReplicaId;
use meshwork_dht::{Partition, Placement};
use meshwork_membership::NodeId;
use meshwork_net::{Address, FailContact, Net, NetStats};
use meshwork_protocol::{Battery, Clock, Node, Status};
use meshwork_strong::{SessionId, StrongDone, StrongError, StrongRequest};
use meshwork_sync::internals::refuse_wildcards;
use meshwork_sync::{Grant, Level, LimitMember};
use tokio::sync::{mpsc, oneshot};
use tokio::time::sleep;
use tokio_util::sync::DropGuard;

use crate::NetworkCost;
use crate::driver::command::{CallNode, CallResult};
use crate::driver::request_spans::RequestTrace;
use crate::driver::{
    Command, DriverCommand, Ended, InviteError, NodeCall, NodeRequest, OpenedSession, Removal,
    RemoveError, Running, WantedInvite, mark_out,
};
use crate::mesh::handover::{LastCopies, StaysMember};
use crate::mesh::session::{ClientSession, RefuseSession};
use crate::setup::standing::Out;
use crate::transfer::Contents;

/// A running node, with all that an application can do with it.
///
/// [`Mesh::open_or_found`] or [`Mesh::builder`] starts a node. It stores its data on the local disk
/// and works without a network. When it reaches other members, it syncs with them in the
/// background.
///
/// Cloning the handle is cheap, and all clones are the same node. It runs on the tokio runtime of
/// the program, which needs time and I/O enabled. The library starts no runtime, and installs no
/// log subscriber and no signal handler. When the last clone is dropped, the node stops in the
/// background. [`Mesh::stop`] also waits for the end.
///
/// Requests about keys take a [`Key`](meshwork_sync::Key) or a
/// [`Prefix`](meshwork_sync::Prefix), whose names can be any bytes. The methods of a
/// [`Namespace`](crate::Namespace) take names as text.
///
/// A handle and its clones are one session: each read shows everything that was written and read
/// through them before, at every consistency level. [`Mesh::session`] carries the session to
/// another node.
///
/// ```
/// # use meshwork_node as meshwork;
/// # tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap().block_on(async {
/// let folder = tempfile::tempdir()?;
/// meshwork::setup::found(folder.path(), "home", &meshwork::setup::SetupOptions::default())?;
/// let mesh = meshwork::Mesh::builder(folder.path()).listen("127.0.0.1:0".parse()?).start().await?;
/// let stats = mesh.namespace("stats")?;
/// stats.counter("visits").add(3).await?;
/// assert_eq!(stats.counter("visits").get().await?, 3);
/// mesh.stop().await;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct Mesh {
    pub(crate) commands: mpsc::Sender<Command>,
    pub(crate) running: Arc<Running>,
    /// The session of this handle. `None` if the handle serves many clients, such as that of an API
    /// server.
    pub(crate) session: Option<Arc<ClientSession>>,
    /// The signed-in user of a request, if shares apply to it.
    pub(crate) user: Option<Arc<str>>,
    /// Whether the writes of this handle pass all quotas.
    is_admitted: bool,
    /// Whether the members that this handle limits get the whole member list.
    pub(crate) gives_whole_lists: bool,
    writer: schemas::SchemaWriter,
    /// All handles of the application share this guard. Those of background work have none.
    _in_use: Option<Arc<DropGuard>>,
}

/// A handle for a task of the node itself, which does not keep the node running.
#[derive(Clone, Debug)]
pub(crate) struct WeakMesh {
    commands: mpsc::WeakSender<Command>,
    running: Weak<Running>,
}

impl WeakMesh {
    /// Returns a handle without a session, or `None` if the node has ended or no application uses
    /// it any more. Do not keep the handle while waiting for a long time.
    pub(crate) fn upgrade(&self) -> Option<Mesh> {
        Some(Mesh {
            commands: self.commands.upgrade()?,
            running: self.running.upgrade()?,
            session: None,
            user: None,
            writer: Default::default(),
            is_admitted: false,
            gives_whole_lists: false,
            _in_use: None,
        })
    }
}

/// The result of leaving a mesh.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Departure {
    /// Whether the other members have all data of this node.
    pub handed_over: bool,
    /// The number of contents of files that no other member is known to have.
    pub files_left: usize,
}

/// The consistency level and the timeout of a request.
///
/// ```no_run
/// # use meshwork_node as meshwork;
/// # async fn example(mesh: meshwork::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
///
/// use meshwork::{Level, Options};
///
/// let options = Options { timeout: Duration::from_secs(1), ..Options::level(Level::Quorum) };
/// let stock = mesh.namespace("stock")?.with(options);
/// stock.put("tea", 12).await?; // a majority of the replicas has stored it now
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// The number of replicas that must take part. The default is [`Level::Any`]: one replica if
    /// one is reachable, and otherwise this node alone.
    pub level: Level,
    /// The time after which the request fails. The default is a special value that allows 5 s of
    /// silence: the request continues while a slow link to its replicas delivers.
    pub timeout: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            level: Level::Any,
            timeout: meshwork_sync::Silence::DEFAULT,
        }
    }
}

impl Options {
    /// Returns options with this consistency level and the default timeout.
    #[must_use]
    pub fn level(level: Level) -> Self {
        Self {
            level,
            ..Self::default()
        }
    }
}

/// A request failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RequestError<E> {
    /// The node has stopped. Start it again.
    #[error("the node has stopped")]
    Stopped,
    /// The node refused the request or could not complete it.
    #[error(transparent)]
    Refused(#[from] E),
    /// The key belongs to a strong namespace, and the strong group refused the request or could not
    /// complete it.
    #[error(transparent)]
    Group(StrongError),
}

/// Less than the 30 s that Kubernetes leaves between SIGTERM and SIGKILL.
const DELIVERS_WITHIN: Duration = Duration::from_secs(25);

/// How soon [`Mesh::connected`] looks again at first, and at the most.
const LOOK_EVERY: Duration = Duration::from_millis(20);
const LOOK_EVERY_MAX: Duration = Duration::from_millis(500);

impl Mesh {
    #[doc(hidden)]
    pub fn new(commands: mpsc::Sender<Command>, running: Arc<Running>) -> Self {
        Self {
            commands,
            user: None,
            writer: Default::default(),
            is_admitted: false,
            gives_whole_lists: false,
            _in_use: Some(running.background.in_use()),
            running,
            session: Some(Arc::default()),
        }
    }

    pub(crate) fn downgrade(&self) -> WeakMesh {
        WeakMesh {
            commands: self.commands.downgrade(),
            running: Arc::downgrade(&self.running),
        }
    }

    /// Returns a handle for background work, which does not keep the node running.
    #[doc(hidden)]
    pub fn in_background(&self) -> Self {
        Self {
            session: None,
            user: None,
            writer: Default::default(),
            _in_use: None,
            ..self.clone()
        }
    }

    /// Returns the id of this node, its public key.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.running.id
    }

    /// Returns the replica id, which identifies the writes of this node.
    ///
    /// The store draws it. After the store was restored from a backup or copied, it draws a new
    /// one. After a rollback, this happens while the node runs.
    #[must_use]
    pub fn replica(&self) -> ReplicaId {
        self.running.replica()
    }

    /// Returns the readable name of the mesh.
    #[must_use]
    pub fn mesh_name(&self) -> &str {
        &self.running.mesh_name
    }

    /// Returns the session of this handle as a token, with which
    /// [`with_session`](Self::with_session) continues it on another node of the mesh.
    ///
    /// The token has up to 2,000 characters. This is enough for the 75 or so keys that were used
    /// last, each of which is remembered for a day.
    #[must_use]
    pub fn session(&self) -> String {
        let session = self.session.clone().unwrap_or_default();
        session.token(&self.running.mesh_key)
    }

    /// Returns another handle of this node, which continues the session of a token.
    ///
    /// Each read then shows everything that was read and written in the session on any node. If no
    /// reachable node has it, the read fails with
    /// [`ReadError::Behind`](meshwork_sync::ReadError::Behind).
    ///
    /// # Errors
    /// [`RefuseSession`] if the token was altered or belongs to another mesh. Begin a new session.
    pub fn with_session(&self, token: &str) -> Result<Self, RefuseSession> {
        let session = ClientSession::of_token(token, &self.running.mesh_key)?;
        let session = Some(Arc::new(session));
        Ok(Self {
            session,
            ..self.clone()
        })
    }

    /// Returns another handle of this node, with a new session.
    #[must_use]
    pub fn with_new_session(&self) -> Self {
        Self {
            session: Some(Arc::default()),
            ..self.clone()
        }
    }

    /// Returns another handle of this node without a session, for servers with many clients.
    ///
    /// Its reads may show an older state than its earlier reads and writes.
    #[must_use]
    pub fn without_session(&self) -> Self {
        Self {
            session: None,
            ..self.clone()
        }
    }

    /// Returns the addresses on which this node listens for members.
    ///
    /// A simulated node has none.
    #[must_use]
    pub fn addresses(&self) -> Vec<std::net::SocketAddr> {
        let net = self.running.net.as_ref();
        net.map_or_else(Vec::new, Net::listening)
    }

    /// Waits until this node has a connection to another member.
    ///
    /// Returns `true` once it has one, and `false` if the node has stopped. The wait has no time
    /// limit, and does not end for the only node of a mesh. Reads and writes also work without a
    /// connection.
    ///
    /// ```no_run
    /// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// # use std::time::Duration;
    /// tokio::time::timeout(Duration::from_secs(10), mesh.connected()).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn connected(&self) -> bool {
        let mut pause = LOOK_EVERY;
        while let Some(status) = self.status().await {
            let mut others = status.members.iter().filter(|member| !member.me);
            if others.any(|member| member.connected) {
                return true;
            }
            sleep(pause).await;
            pause = (pause * 2).min(LOOK_EVERY_MAX);
        }
        false
    }

    /// What this node knows about its mesh and itself; `None` when it has stopped.
    ///
    /// ```no_run
    /// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let status = mesh.status().await.ok_or("the node has stopped")?;
    /// println!("{} members", status.members.len());
    /// # Ok(())
    /// # }
    /// ```
    pub async fn status(&self) -> Option<Status> {
        let status = |answer| Command::OfDriver(DriverCommand::Status { answer });
        self.ask(status).await
    }

    /// Returns the counters of the network traffic so far.
    ///
    /// They are zero in a simulated mesh, which has its own.
    #[must_use]
    pub fn net_stats(&self) -> NetStats {
        let net = self.running.net.as_ref();
        net.map_or_else(NetStats::default, Net::stats)
    }

    /// Creates a ticket with which one node can join the mesh within `valid_for`, at most 30 days.
    ///
    /// Pass the ticket to [`Builder::or_join`](crate::Builder::or_join) or `meshwork join` on the
    /// new machine. The new node needs a connection to any member that may admit others, not
    /// necessarily to this one.
    ///
    /// # Errors
    /// [`InviteError`] if neither this node nor a member that it reaches may admit others, if the
    /// node listens on no reachable address, or if it has too many open tickets.
    pub async fn invite(&self, valid_for: Duration) -> Result<Ticket, RequestError<InviteError>> {
        let limits = None;
        self.ticket(WantedInvite {
            valid_for,
            limits,
            is_ephemeral: false,
        })
        .await
    }

    /// Creates a ticket for a limited member, which may only use the given grants.
    ///
    /// Only this node accepts the ticket. The member gets a partial member list, unless the handle is
    /// [for whole lists](Self::with_whole_member_lists).
    ///
    /// # Errors
    /// [`InviteError`], for the same reasons as [`invite`](Self::invite).
    pub async fn invite_limited(
        &self,
        valid_for: Duration,
        grants: Vec<Grant>,
    ) -> Result<Ticket, RequestError<InviteError>> {
        let limits = Some(self.with_list(grants).await?);
        self.ticket(WantedInvite {
            valid_for,
            limits,
            is_ephemeral: false,
        })
        .await
    }

    /// Creates a ticket for an [ephemeral](crate::MemberRole::Ephemeral) member, such as a cloud worker.
    ///
    /// With `limits`, the member is also [limited](Self::invite_limited).
    ///
    /// # Errors
    /// [`InviteError`], for the same reasons as [`invite`](Self::invite).
    pub async fn invite_ephemeral(
        &self,
        valid_for: Duration,
        limits: Option<Vec<Grant>>,
    ) -> Result<Ticket, RequestError<InviteError>> {
        let limits = match limits {
            Some(grants) => Some(self.with_list(grants).await?),
            None => None,
        };
        self.ticket(WantedInvite {
            valid_for,
            limits,
            is_ephemeral: true,
        })
        .await
    }

    async fn ticket(&self, wanted: WantedInvite) -> Result<Ticket, RequestError<InviteError>> {
        refuse_wildcards(wanted.limits.as_deref().unwrap_or_default())
            .map_err(InviteError::from)?;

        let result = self
            .ask(|answer| Command::OfDriver(DriverCommand::Invite { wanted, answer }))
            .await;
        Ok(result.ok_or(RequestError::Stopped)??)
    }

    /// Restricts a member to these grants on every node.
    ///
    /// `None` lifts the restriction. A limited member holds no replicas. The other members refuse
    /// everything else that it sends, whatever program it runs. Nodes without a connection apply
    /// the change when they reach the mesh again.
    ///
    /// A newly limited member gets a partial member list, and any other keeps its kind of list, unless
    /// the handle is [for whole lists](Self::with_whole_member_lists).
    ///
    /// # Errors
    /// [`LimitMember`]. Nothing has changed then.
    pub async fn limit_member(
        &self,
        member: NodeId,
        grants: Option<Vec<Grant>>,
    ) -> Result<(), RequestError<LimitMember>> {
        refuse_wildcards(grants.as_deref().unwrap_or_default()).map_err(LimitMember::from)?;

        let grants = match grants {
            Some(grants) => Some(
                self.with_gateway_rights(member, grants)
                    .await
                    .ok_or(RequestError::Stopped)?,
            ),
            None => None,
        };
        let grants = self.with_list_for(member, grants).await;
        let limit =
            self.call(move |node, clock| node.limit_member(clock, member, grants.as_deref()));
        Ok(limit.await.ok_or(RequestError::Stopped)??)
    }

    /// Cuts the connections to these members, and restores all others.
    ///
    /// It is made for demonstrations and tests of split networks.
    ///
    /// It has no effect in a simulated mesh, which has its own faults.
    pub fn cut(&self, members: impl IntoIterator<Item = NodeId>) {
        if let Some(net) = &self.running.net {
            net.set_cut(members.into_iter().collect());
        }
    }

    /// Leaves the mesh for good, and stops the node.
    ///
    /// The node first copies the content of files that too few other members have. Then it accepts
    /// no more writes, hands its keys over to other replicas, and announces that it leaves. This
    /// takes up to `patience`, of which a quarter remains for the keys. The result says whether all
    /// data was handed over; the rest stays in the data folder. It is `None` if the node had
    /// stopped, or if [`stay`](Self::stay) cancelled the call.
    ///
    /// The node stays a member, with the result `None`, if it has contents that no other member has
    /// taken. Only a `patience` of zero makes it leave in any case.
    ///
    /// Use [`stop`](Self::stop) instead if the node should return later.
    pub async fn leave(&self, patience: Duration) -> Option<bool> {
        let departure = depart(self, patience, LastCopies::Stay).await.ok()?;
        Some(departure.handed_over)
    }

    /// Removes a member for good that may be alive, and lets it hand over its data first.
    ///
    /// This takes up to `patience`. The member obeys only if this node is in its certificate chain,
    /// which means that this node admitted the member or one of its issuers.
    ///
    /// # Errors
    /// [`RemoveError`], with [`RemoveError::Stays`] if the member does not obey this node.
    pub async fn dismiss_member(
        &self,
        id: NodeId,
        patience: Duration,
    ) -> Result<(), RequestError<RemoveError>> {
        self.remove(id, Some(patience)).await
    }

    /// Removes a member for good at once, whether or not it is alive and cooperates.
    ///
    /// Use this for a stolen laptop, for example. Each node closes its connections to the member
    /// when it learns of the removal, and accepts no certificate that the member issues from now
    /// on. Data that the member had not sent to other nodes stays on its disk.
    ///
    /// # Errors
    /// [`RemoveError`], with [`RemoveError::NotAllowed`] if this node is a limited member.
    pub async fn shut_out_member(&self, id: NodeId) -> Result<(), RequestError<RemoveError>> {
        let shut_out = self.call(move |node, clock| node.shut_out_member(clock, id));
        let shut_out = shut_out.await.ok_or(RequestError::Stopped)?;
        Ok(shut_out.map_err(RemoveError::from)?)
    }

    pub(crate) async fn remove(
        &self,
        id: NodeId,
        patience: Option<Duration>,
    ) -> Result<(), RequestError<RemoveError>> {
        let remove = |answer| {
            Command::Remove(Removal {
                id,
                patience,
                answer,
            })
        };
        Ok(self.ask(remove).await.ok_or(RequestError::Stopped)??)
    }

    /// Looks for a member at an address, and returns its id.
    ///
    /// This helps a mesh whose machines have all moved. The node stores the address, and tries it
    /// again whenever that member is not connected. Only members of this mesh are accepted.
    ///
    /// # Errors
    /// [`FailContact`]. The address is stored even so, unless the error shows that it can never
    /// work.
    pub async fn connect(&self, address: &Address) -> Result<NodeId, RequestError<FailContact>> {
        let connect = |answer| {
            Command::OfDriver(DriverCommand::Connect {
                address: address.clone(),
                answer,
            })
        };
        let looked = self.ask(connect).await.ok_or(RequestError::Stopped)?;
        let found = looked.await.map_err(|_ended| RequestError::Stopped)?;
        if found.as_ref().is_err_and(|error| !error.may_pass()) {
            self.disconnect(address).await;
        }
        Ok(found?)
    }

    /// Accepts a member although this node knows none of its 32 latest issuers, and thus cannot
    /// verify its certificate. Call this before [`connect`](Self::connect).
    ///
    /// Take the id from that member itself: this node then believes its whole certificate chain.
    pub fn trust(&self, member: NodeId) {
        if let Some(net) = &self.running.net {
            net.anchor_at(member);
        }
    }

    /// Deletes an address that was stored by [`connect`](Self::connect).
    ///
    /// Returns whether it was known, or `None` if the node has stopped. Existing connections stay
    /// open.
    pub async fn disconnect(&self, address: &Address) -> Option<bool> {
        let address = address.clone();
        self.ask(|answer| Command::OfDriver(DriverCommand::Disconnect { address, answer }))
            .await
    }

    /// Cancels a [`leave`](Self::leave) in progress.
    ///
    /// The node stays a member, and gets back the partitions that other nodes took over. Returns
    /// whether this succeeded. It is `false` if the node was not leaving, has announced that it
    /// leaves, or has stopped.
    pub async fn stay(&self) -> bool {
        if self.running.contents.as_ref().is_some_and(Contents::stay) {
            return true;
        }
        let stays = self.ask(|answer| Command::Stay { answer }).await;
        stays.unwrap_or_default()
    }

    /// Sets whether this machine runs on its battery.
    ///
    /// An application calls this when it goes to the background, or when the machine is plugged in.
    /// A node on battery is woken about every 25 seconds instead of several times a second, and by
    /// changes that are sent to it. The initial value comes from `settings.toml` or
    /// [`Builder::battery`](crate::Builder::battery). The call has no effect if the node has
    /// stopped.
    pub async fn set_battery(&self, battery: Battery) {
        let set = self.call(move |node, clock| node.set_battery(clock.now, battery));
        set.await.unwrap_or_default();
    }

    /// Sets whether the network of this machine is metered.
    ///
    /// An application calls this when the machine changes between Wi-Fi and a mobile network. Keys
    /// are in sync on both. The content of [files](Self::files) waits for an unmetered network,
    /// unless it is read on this node. On a metered network, the node also keeps as few connections
    /// as [on battery](Self::set_battery). The initial value comes from `settings.toml`.
    pub fn set_network_cost(&self, cost: NetworkCost) {
        if let Some(contents) = &self.running.contents {
            contents.traffic().set_cost(cost);
        }
    }

    /// Stops the node, and waits until its writes, connections and store are closed.
    ///
    /// The node remains a member, and can be started again from its data folder. It stops even if
    /// the future is dropped.
    ///
    /// An ephemeral member first [delivers its writes](Self::deliver_and_stop).
    pub async fn stop(&self) {
        self.deliver_and_stop().await;
    }

    /// The same as [`stop`](Self::stop), and returns `false` if an ephemeral member has stopped with
    /// writes that it could not deliver.
    ///
    /// Such a member tries for up to 25 seconds, and then tells the other members that it leaves. If
    /// it is started again from the same folder, it returns and delivers the rest.
    pub async fn deliver_and_stop(&self) -> bool {
        let _stops_if_dropped = self.running.stop.drop_guard_ref();
        let departure = match self.running.is_ephemeral {
            true => Box::pin(self.hand_over(DELIVERS_WITHIN, LastCopies::Stay))
                .await
                .ok(),
            false => None,
        };
        self.halt().await;
        departure.is_none_or(|departure| departure.handed_over)
    }

    async fn halt(&self) {
        self.running.stop.cancel();
        self.ended().await;
        self.running.background.ended().await;
    }

    /// Waits until the node has ended, and returns the reason.
    pub async fn ended(&self) -> Ended {
        let mut ended = self.running.ended.clone();
        match ended.wait_for(Option::is_some).await {
            Ok(reason) => reason.clone().unwrap_or(Ended::Stopped),
            Err(_) => Ended::Stopped,
        }
    }

    /// Sends a request to the strong group, and returns the channel for its answer, or `None` if
    /// the node has stopped.
    pub(crate) async fn begin_strong(
        &self,
        request: StrongRequest,
        timeout: Duration,
    ) -> Option<oneshot::Receiver<Result<StrongDone, StrongError>>> {
        self.request(|answer| NodeRequest::Strong {
            request,
            timeout,
            answer,
        })
        .await
    }

    /// Sends a request to the strong group without waiting for an answer. Returns whether the
    /// driver has accepted it.
    pub(crate) fn leave_strong(&self, request: StrongRequest, timeout: Duration) -> bool {
        let (answer, _) = oneshot::channel();
        let request = NodeRequest::Strong {
            request,
            timeout,
            answer,
        };
        self.commands.try_send(self.traced(request)).is_ok()
    }

    /// Opens a strong session. The node keeps it alive until the receiver is dropped; the receiver
    /// turns true when the session ends.
    pub(crate) async fn open_session(
        &self,
        request: meshwork_strong::StrongRequest,
        timeout: Duration,
    ) -> Result<OpenedSession, RequestError<StrongError>> {
        let opened = self.ask_patiently(timeout, |timeout, answer| NodeRequest::OpenSession {
            request: request.clone(),
            timeout,
            answer,
        });
        Ok(opened.await.ok_or(RequestError::Stopped)??)
    }

    /// Ends a strong session in the background. If the node is too busy to receive the command, it
    /// notices later that the session is no longer used.
    pub(crate) fn close_session(&self, session: SessionId) {
        let close = Command::CloseSession(session);
        if self.commands.try_send(close).is_err() {
            tracing::debug!(%session, "a session is closed later");
        }
    }

    /// Sends a command to the driver and waits for its answer. Returns `None` if the node has
    /// stopped.
    pub(crate) async fn ask<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> Command,
    ) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        self.commands.send(command(answer)).await.ok()?;
        answered.await.ok()
    }

    /// Runs a function on the node, and returns its result, or `None` if the node has stopped.
    pub(crate) async fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&mut Node, Clock) -> T + Send + 'static,
    ) -> Option<T> {
        let result = self.call_boxed(Box::new(|node, clock| Box::new(call(node, clock))));
        Some(
            *result
                .await?
                .downcast()
                .expect("the function returns a `T`"),
        )
    }

    /// Without type parameters, the channels are compiled once for all callers.
    async fn call_boxed(&self, call: Box<CallNode>) -> Option<CallResult> {
        self.ask(|answer| Command::Call(NodeCall(call, answer)))
            .await
    }

    /// Sends a request to the node, and returns the channel for its answer, or `None` if the node
    /// has stopped.
    pub(crate) async fn request<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> NodeRequest,
    ) -> Option<oneshot::Receiver<T>> {
        let (answer, answered) = oneshot::channel();
        let command = self.traced(request(answer));
        self.commands.send(command).await.ok()?;
        Some(answered)
    }

    fn traced(&self, request: NodeRequest) -> Command {
        let trace = RequestTrace::of_caller(&self.running, &request);
        Command::Request(Box::new(request), trace)
    }
}

/// Makes all nodes remember the deleted documents of a namespace, because clients of
/// `automerge-repo` have copies of them.
pub async fn recall_documents(mesh: &Mesh, namespace: &str) {
    let namespace = namespace.to_owned();
    let recall = mesh.call(move |node, _| {
        node.replication_mut()
            .administer()
            .recall_documents(&namespace)
    });
    // If the node has stopped, it cannot collect a tombstone either.
    recall.await.unwrap_or_default();
}

/// Returns the placement as this node sees it, and the partitions in backfill and in handoff.
pub async fn placed(mesh: &Mesh) -> Option<(Placement, [Vec<Partition>; 2])> {
    mesh.call(|node, _| {
        let moving = node.replication().moving_partitions();
        (node.placement().clone(), moving)
    })
    .await
}

/// The same as [`remove_member`](Mesh::remove_member), whichever files the member has.
///
/// # Errors
/// [`RemoveError`].
pub async fn remove_dead_member(mesh: &Mesh, id: NodeId) -> Result<(), RequestError<RemoveError>> {
    mesh.remove(id, None).await
}

/// The same as [`leave`](Mesh::leave), and also counts the contents that stay.
///
/// # Errors
/// [`StaysMember`].
pub async fn depart(
    mesh: &Mesh,
    patience: Duration,
    last_copies: LastCopies,
) -> Result<Departure, StaysMember> {
    let departure = Box::pin(mesh.hand_over(patience, last_copies)).await?;
    // The driver records no departure of a worker, because a worker leaves at each stop.
    if let Some(folder) = mesh.running.folder()
        && mesh.running.is_ephemeral
        && departure.handed_over
    {
        mark_out(folder, mesh.id(), Out::Left);
    }
    Ok(departure)
}
