//! The HTTP server: its socket, and the tasks for its connections.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use meshwork_base::admission::NoEntropy;
use meshwork_base::internals::tasks::{JoinSet, spawn};
use meshwork_base::locked::Locked;
use meshwork_net::{ReadCertificate, WebCertificate, WebDoor, WebWire};
use meshwork_node::Mesh;
use meshwork_node::internals::mesh::is_encrypted;
use meshwork_node::internals::mesh::node_span;
use meshwork_node::internals::settings::SagaSettings;
use meshwork_store::{explained, write_atomically};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::connection_tasks::{OfConnection, Requests};
use super::gate::{ANY, Gate};
use super::guard::{Caller, guard};
use super::state::DoorPlan;
use super::{Door, links, rest, usage};
use crate::listener::{CROWDED_IDLE, accept, bind};
use crate::patience::Patient;
use crate::sign_in::SignInConfig;
use crate::tasks::{DoorTask, DoorTasks};
use crate::token::{LoadToken, Token};

/// A running HTTP API server.
///
/// Dropping it stops the server in the background, and [`Http::stop`] waits for the end.
///
/// # Examples
/// ```
/// use meshwork_server::http::{Http, HttpConfig};
/// # tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap().block_on(async {
/// let folder = tempfile::tempdir()?;
/// meshwork_node::setup::found(folder.path(), "home", &meshwork_node::setup::SetupOptions::default())?;
/// let mesh = meshwork_node::Mesh::builder(folder.path()).listen("127.0.0.1:0".parse()?).start().await?;
/// let config = HttpConfig { folder: folder.path().into(), listen: "127.0.0.1:0".parse()?, faults: false };
/// let http = Http::start(mesh.clone(), config)?;
/// assert_eq!(std::fs::read_to_string(folder.path().join("door.addr"))?, http.url());
/// mesh.stop().await;
/// http.stop().await;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Debug)]
pub struct Http {
    address: SocketAddr,
    url: String,
    serving: Locked<Option<JoinHandle<()>>>,
    stop: CancellationToken,
    port_closed: CancellationToken,
    _stop_on_drop: DropGuard,
}

/// The configuration of the API for programs on this machine.
#[derive(Clone, Debug)]
pub struct HttpConfig {
    /// The data folder of the node. It contains `door.token`, which is created at the first start,
    /// and `door.addr`, which exists while the server runs.
    pub folder: PathBuf,
    /// The address to listen on (TCP). With port 0, the system chooses the port. On an address
    /// other than loopback, the token and all values are sent unencrypted.
    pub listen: SocketAddr,
    /// Whether clients may simulate broken connections, in order to demonstrate network partitions.
    pub faults: bool,
}

/// The configuration of the API for applications, in browsers and on other machines.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct AppsConfig {
    /// The data folder of the node, with `door.token`, and `apps.addr`, which exists while the
    /// server runs.
    pub folder: PathBuf,
    /// The address to listen on (TCP). With port 0, the system chooses the port.
    pub listen: SocketAddr,
    /// A certificate. With it, the server accepts only TLS.
    pub certificate: Option<WebCertificate>,
    /// The origins of web pages that may use the API in addition to its own, such as
    /// `https://todo.example`, or `*` for all.
    pub origins: Vec<String>,
    /// Whether other machines may connect without TLS. Tokens and values can then be read on the
    /// way.
    pub in_clear: bool,
    /// An identity provider through which users sign in.
    pub sign_in: Option<SignInConfig>,
}

impl AppsConfig {
    /// Returns a configuration for pages and programs on this machine.
    ///
    /// Set the other fields to admit more clients.
    #[must_use]
    pub const fn new(folder: PathBuf, listen: SocketAddr) -> Self {
        Self {
            folder,
            listen,
            certificate: None,
            origins: Vec::new(),
            in_clear: false,
            sign_in: None,
        }
    }
}

/// The API server did not start.
///
/// No task runs, and no address is bound.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartHttp {
    /// Another program uses the address.
    #[error("cannot listen on {address}: another program uses it")]
    InUse {
        /// The address.
        address: SocketAddr,
    },
    /// The system refuses to listen on the address.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The error of the system.
        source: io::Error,
    },
    /// A file in the data folder cannot be read or written.
    #[error("{} cannot be used: {source}", path.display())]
    File {
        /// The path of the file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The file of the token has other contents.
    #[error("{} has no valid token: delete the file, and restart the node", path.display())]
    BadToken {
        /// The path of the file.
        path: PathBuf,
    },
    /// Other machines would send tokens and values unencrypted.
    #[error(
        "other machines can reach {address}, and tokens and values could be read on the way without TLS: add a certificate with --tls, or allow this with --in-clear"
    )]
    InClear {
        /// The address.
        address: SocketAddr,
    },
    /// The certificate cannot be used.
    #[error(transparent)]
    Certificate(#[from] ReadCertificate),
    /// An origin is not valid.
    #[error("{origin:?} is not an origin: write it like https://todo.example, without a path")]
    BadOrigin {
        /// The given text.
        origin: String,
    },
    /// The operating system has no random bytes.
    #[error(transparent)]
    Entropy(#[from] NoEntropy),
}

/// The settings in which the two API servers differ.
struct Opening {
    folder: PathBuf,
    listen: SocketAddr,
    faults: bool,
    gate: Gate,
    sign_in: Option<SignInConfig>,
    tls: Option<WebDoor>,
    /// The name of the file that contains the address of the server.
    notice: &'static str,
}

impl Http {
    /// Binds the address, writes the two files and serves on the current tokio runtime.
    ///
    /// The server holds a handle on the node, and continues to answer after the node has stopped,
    /// with status 503 where it needs the node.
    ///
    /// # Errors
    /// [`StartHttp`].
    ///
    /// # Panics
    /// Outside a tokio runtime with I/O and time enabled.
    pub fn start(mesh: Mesh, config: HttpConfig) -> Result<Self, StartHttp> {
        Self::open(
            &mesh,
            Opening {
                folder: config.folder,
                listen: config.listen,
                faults: config.faults,
                gate: Gate::Local,
                sign_in: None,
                tls: None,
                notice: "door.addr",
            },
        )
    }

    /// Starts the API for applications.
    ///
    /// Web pages of allowed origins and other machines may use it, and tokens determine the rights
    /// of each client. It also serves the dashboard, and the WebSockets for clients of
    /// `automerge-repo`.
    ///
    /// # Errors
    /// [`StartHttp`].
    ///
    /// # Panics
    /// Outside a tokio runtime with I/O and time enabled.
    pub fn start_for_apps(mesh: &Mesh, config: AppsConfig) -> Result<Self, StartHttp> {
        let AppsConfig {
            folder,
            listen,
            certificate,
            origins,
            in_clear,
            sign_in,
        } = config;
        if certificate.is_none() && !in_clear && !listen.ip().is_loopback() {
            return Err(StartHttp::InClear { address: listen });
        }
        let is_origin = |origin: &String| {
            let authority = origin.split_once("://").map(|(_, authority)| authority);
            origin == ANY || authority.is_some_and(|it| !it.is_empty() && !it.contains('/'))
        };
        if let Some(origin) = origins.iter().find(|origin| !is_origin(origin)) {
            let origin = origin.clone();
            return Err(StartHttp::BadOrigin { origin });
        }
        let tls = certificate.map(WebDoor::for_pages);
        Self::open(
            mesh,
            Opening {
                folder,
                listen,
                faults: false,
                gate: Gate::Apps(origins.into_iter().collect()),
                sign_in,
                tls: tls.transpose()?,
                notice: "apps.addr",
            },
        )
    }

    fn open(mesh: &Mesh, opening: Opening) -> Result<Self, StartHttp> {
        let token = match is_encrypted(mesh) {
            true => Token::for_this_process(&opening.folder, mesh.id().as_bytes())?,
            false => Token::load_or_make(&opening.folder)?,
        };
        let (listener, address) = listen(opening.listen)?;
        let url = url(address, opening.tls.as_ref().map_or("http", |_| "https"));
        let notice = Notice::write(&opening.folder.join(opening.notice), &url)?;
        let stop = CancellationToken::new();
        let (tasks, begun) = DoorTasks::new();
        let quotas = opening.sign_in.as_ref().map(SignInConfig::quotas);
        let plan = DoorPlan {
            token,
            url: url.clone(),
            faults: opening.faults,
            gate: opening.gate,
            sign_in: opening.sign_in,
            address,
            // Settings that cannot be read allow nothing.
            sagas: SagaSettings::read(&opening.folder).unwrap_or_default(),
            tasks,
            stop: stop.clone(),
        };
        let door = Door::new(mesh, plan);
        if let Some(quotas) = quotas {
            super::quotas::announce(&door, quotas);
        }
        // The sagas and links of a backup must call no server before the restore is complete.
        if !meshwork_node::internals::backup::is_restoring(&opening.folder) {
            go_on_with_sagas(&door);
            sync_folders(&door);
            links::run(&door);
        }
        if door.gate.has_page() {
            usage::record(&door);
        }
        let span = node_span(&door.mesh);
        let port_closed = CancellationToken::new();
        let server = Server {
            listener,
            closes_port: port_closed.clone().drop_guard(),
            tls: opening.tls,
            door,
            tasks: JoinSet::new(),
            notice,
        };
        Ok(Self {
            address,
            url,
            serving: Locked::new(Some(span.in_scope(|| spawn(server.run(begun))))),
            port_closed,
            _stop_on_drop: stop.clone().drop_guard(),
            stop,
        })
    }

    /// Returns the address on which the server listens.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the URL for programs on this machine, as in `door.addr`: `http://127.0.0.1:7118`.
    #[must_use]
    pub fn url(&self) -> String {
        self.url.clone()
    }

    /// Accepts no more connections, gives open requests up to 5 s to end, closes the remaining ones
    /// and removes the file with the address.
    ///
    /// Dropping the future does not cancel this. A second call returns at once.
    pub async fn stop(&self) {
        self.stop.cancel();
        let serving = self.serving.lock().take();
        if let Some(serving) = serving
            && let Err(error) = serving.await
            && let Ok(panic) = error.try_into_panic()
        {
            std::panic::resume_unwind(panic);
        }
    }
}

/// Begins to stop a server, and returns when its port is free. Open requests may still be running.
pub async fn close_port(http: &Http) {
    http.stop.cancel();
    http.port_closed.cancelled().await;
}

/// Continues the sagas that nodes can carry out without a client, because their steps are requests.
/// The API server for local programs, of which a node has only one, also watches for sagas of other
/// nodes.
fn go_on_with_sagas(door: &Door) {
    let (works, looks) = (door.clone(), door.clone());
    door.tasks.try_begin(async move {
        tokio::select! { () = works.stop.cancelled() => {}, () = works.calls.work() => {} }
    });
    if !door.gate.has_page() {
        door.tasks.try_begin(async move {
            let looks_for = looks.calls.watch_for_others();
            tokio::select! { () = looks.stop.cancelled() => {}, () = looks_for => {} }
        });
    }
}

/// Keeps the folders of this machine in sync. This belongs to the API server for local programs, of
/// which a node has only one.
fn sync_folders(door: &Door) {
    if !door.gate.has_page() {
        let folders = meshwork_synced::sync_all(door.mesh.clone(), door.stop.clone());
        door.tasks.try_begin(folders);
    }
}

/// The task that owns the socket and all other tasks of the server.
struct Server {
    listener: TcpListener,
    closes_port: DropGuard,
    tls: Option<WebDoor>,
    door: Door,
    tasks: JoinSet<()>,
    notice: Notice,
}

impl Server {
    async fn run(mut self, mut begun: mpsc::Receiver<DoorTask>) {
        loop {
            tokio::select! {
                () = self.door.stop.cancelled() => break,
                Some(task) = begun.recv() => {
                    self.tasks.spawn(task.run());
                }
                (stream, place) = accept(&self.listener, self.door.limits()) => {
                    let (door, tls) = (self.door.clone(), self.tls.clone());
                    let beside = OfConnection::default();
                    self.tasks.spawn(async move {
                        let address = stream.peer_addr().map_or(Ipv4Addr::UNSPECIFIED.into(), |it| it.ip());
                        if !address.is_loopback() {
                            meshwork_base::internals::limit_unsent(&stream);
                        }
                        if let Some(stream) = secured(stream, tls).await {
                            serve(door, Caller { beside, address }, stream).await;
                        }
                        drop(place);
                    });
                }
                Some(ended) = self.tasks.join_next() => {
                    if let Err(error) = ended {
                        tracing::error!(%error, "a request ended in a panic");
                    }
                }
            }
        }

        // A reload starts the successor of the server for applications at once, with its own notice.
        let has_successor = self.door.gate.has_page();
        if has_successor {
            self.notice.remove();
        }
        drop((self.listener, begun, self.closes_port));

        let quiet = async { while self.tasks.join_next().await.is_some() {} };
        if tokio::time::timeout(GRACE, quiet).await.is_err() {
            tracing::warn!(
                left = self.tasks.len(),
                "the server stopped before all requests were complete"
            );
        }
        self.tasks.shutdown().await;
        if !has_successor {
            self.notice.remove();
        }
    }
}

/// Returns the connection, with TLS if the server has a certificate, or `None` if the client does
/// not speak TLS.
async fn secured(stream: TcpStream, tls: Option<WebDoor>) -> Option<WebWire> {
    // Answers are small and complete. Waiting to fill a packet would only delay them.
    if let Err(error) = stream.set_nodelay(true) {
        tracing::trace!(%error, "a socket option was not set");
    }
    let Some(tls) = tls else {
        return Some(WebWire::Left(stream));
    };
    match tokio::time::timeout(TLS_TIMEOUT, tls.secure(stream)).await {
        Ok(Ok(stream)) => Some(stream),
        Ok(Err(error)) => {
            tracing::debug!(%error, "the TLS handshake with a client failed");
            None
        }
        Err(_) => None,
    }
}

async fn serve(door: Door, caller: Caller, stream: WebWire) {
    let mut builder = auto::Builder::new(caller.beside.clone());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(HEAD_BUFFER_BYTES);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(HEAD_TIMEOUT)
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(STREAM_HEAD_BUFFER_BYTES)
        .max_send_buf_size(STREAM_BYTES_MAX);
    let is_used = AtomicBool::new(false);
    let service = service_fn(|request| {
        is_used.store(true, Relaxed);
        guard(door.clone(), caller.clone(), request)
    });
    let stream = Patient::new(stream, FIRST_BYTES);
    let after = stream.after();
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    let mut connection = Box::pin(connection);
    let mut requests = Requests::default();
    let ended = loop {
        let crowded = async {
            door.limits().crowded.notified().await;
            is_used.store(false, Relaxed);
            tokio::time::sleep(CROWDED_IDLE).await;
        };
        let closes = tokio::select! {
            ended = requests.drive(&caller.beside, connection.as_mut()) => break ended,
            () = door.stop.cancelled() => true,
            () = crowded => !is_used.load(Relaxed) && requests.is_empty(),
        };
        if closes {
            // An open request is still answered.
            connection.as_mut().graceful_shutdown();
            break requests.drive(&caller.beside, connection.as_mut()).await;
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "a connection ended early");
    }
    drop((connection, requests));
    if let Some(stream) = after.take() {
        rest::close(stream).await;
    }
}

fn listen(address: SocketAddr) -> Result<(TcpListener, SocketAddr), StartHttp> {
    bind(address).map_err(|source| {
        if source.kind() == io::ErrorKind::AddrInUse {
            return StartHttp::InUse { address };
        }
        StartHttp::Listen { address, source }
    })
}

/// The file `door.addr` or `apps.addr`, from which programs on this machine learn the address of
/// the server.
struct Notice(PathBuf);

impl Notice {
    fn write(path: &Path, url: &str) -> Result<Self, StartHttp> {
        let path = path.to_path_buf();
        match write_atomically(&path, url.as_bytes()) {
            Ok(()) => Ok(Self(path)),
            Err(error) => {
                let source = explained(&path, error);
                Err(StartHttp::File { path, source })
            }
        }
    }

    fn remove(&self) {
        if let Err(error) = std::fs::remove_file(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "a file was not removed");
        }
    }
}

impl From<LoadToken> for StartHttp {
    fn from(error: LoadToken) -> Self {
        match error {
            LoadToken::File { path, source } => Self::File { path, source },
            LoadToken::Malformed { path } => Self::BadToken { path },
            LoadToken::Entropy(error) => Self::Entropy(error),
        }
    }
}

/// Returns the URL of the server. If it listens on all addresses, the URL contains the loopback
/// address.
fn url(mut address: SocketAddr, scheme: &str) -> String {
    match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(ip) if ip.is_unspecified() => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        IpAddr::V4(_) | IpAddr::V6(_) => {}
    }
    format!("{scheme}://{address}")
}

/// How long a client may take for the TLS handshake.
const TLS_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client may take to send the head of a request, and how long a connection may be idle.
/// An idle client that speaks HTTP/2 is pinged.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// The size up to which heads are read. It is larger than the limit of [the guard](super::guard),
/// so that the guard can report which part is too long.
const HEAD_BUFFER_BYTES: usize = 64 << 10;
/// The same limit for a request over HTTP/2.
const STREAM_HEAD_BUFFER_BYTES: u32 = 64 << 10;
/// The number of concurrent requests on one HTTP/2 connection.
const STREAMS_MAX: u32 = 128;
/// The number of bytes of an answer that are buffered for an HTTP/2 client that does not read them.
const STREAM_BYTES_MAX: usize = 64 << 10;
/// How long open requests may take to end when the server stops.
const GRACE: Duration = Duration::from_secs(5);
/// The length of the shortest beginning of a connection, which is that of HTTP/2 (RFC 9113, section
/// 3.4). Requests of older versions are longer.
const FIRST_BYTES: usize = 24;
