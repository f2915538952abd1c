//! A node with blocking calls, for programs without an async runtime and for other languages.

use std::mem::ManuallyDrop;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use meshwork_base::admission::Ticket;
use meshwork_net::NetLimits;
use meshwork_sync::{InvalidKey, KeepNamespace, Key, Prefix};
use tokio::runtime::{Builder, Runtime};

use crate::setup::{self, SetUp, SetupOptions};
use crate::{Mesh, Namespace, RequestError, StartMesh};

/// A running node with blocking calls, for programs without an async runtime.
///
/// The node has a tokio runtime of its own, with one thread. [`mesh`](Self::mesh) returns the async
/// handle with all functions, and [`wait`](Self::wait) runs its futures. Dropping the value stops
/// the node.
///
/// The node runs in the process that opened it. A forked process has none of the node's threads:
/// calls there fail with [`OtherProcess`], and dropping the handle does not affect the node.
///
/// ```
/// # use meshwork_node as meshwork;
/// use meshwork::BlockingMesh;
///
/// # let folder = tempfile::tempdir()?;
/// let node = BlockingMesh::open_or_found(folder.path(), "greenhouse", Some("127.0.0.1:0".parse()?))?;
/// let sensors = node.mesh().namespace("sensors")?;
/// node.wait(sensors.counter("door-openings").add(1))?;
/// assert_eq!(node.wait(sensors.counter("door-openings").get())?, 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct BlockingMesh {
    /// Taken when the value is dropped.
    running: Option<(Mesh, Runtime)>,
    process: u32,
}

/// The node runs in the parent process, from which this one was forked.
///
/// The caller is at fault. The node in the parent process is not affected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "this node runs in process {opener}, and this process was forked from it: open a node here, in a folder of its own"
)]
#[non_exhaustive]
pub struct OtherProcess {
    /// The process that opened the node.
    pub opener: u32,
}

/// A node could not join a mesh, or did not start afterwards.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JoinAndStart {
    /// The mesh refused the node, or the data folder cannot be used.
    #[error(transparent)]
    Join(#[from] SetUp),
    /// The node is a member now, but did not start. Open its folder without a ticket.
    #[error(transparent)]
    Start(#[from] StartMesh),
}

/// The timeout for joining a mesh.
const JOINS_WITHIN: Duration = Duration::from_secs(30);

impl BlockingMesh {
    /// Opens the node in a data folder, and founds a mesh if the folder is empty, like
    /// [`Mesh::open_or_found`].
    ///
    /// `listen` overrides the address in the settings of the folder. The node starts without a
    /// network, too.
    ///
    /// # Errors
    /// [`StartMesh`] if the node cannot start.
    ///
    /// # Panics
    /// The same as for [`wait`](Self::wait), and if the system has no more threads.
    pub fn open_or_found(
        folder: impl AsRef<Path>,
        mesh_name: &str,
        listen: Option<SocketAddr>,
    ) -> Result<Self, StartMesh> {
        Self::open_with(folder, mesh_name, listen, NetLimits::default())
    }

    /// The same as [`open_or_found`](Self::open_or_found), with settings of the network such as
    /// [`NetLimits::nearby`].
    ///
    /// # Errors
    /// [`StartMesh`] if the node cannot start.
    pub fn open_with(
        folder: impl AsRef<Path>,
        mesh_name: &str,
        listen: Option<SocketAddr>,
        limits: NetLimits,
    ) -> Result<Self, StartMesh> {
        let builder = Mesh::builder(folder).or_found(mesh_name).net_limits(limits);
        Self::start(runtime(), builder, listen)
    }

    /// Joins a mesh with a ticket, and starts the node.
    ///
    /// This waits for the mesh for up to 30 seconds. If the folder already belongs to a member, it
    /// stays unchanged and the call fails. Use [`open_or_found`](Self::open_or_found) for later
    /// starts.
    ///
    /// # Errors
    /// [`JoinAndStart`].
    ///
    /// # Panics
    /// The same as for [`open_or_found`](Self::open_or_found).
    pub fn join(
        folder: impl AsRef<Path>,
        ticket: &Ticket,
        options: &SetupOptions,
    ) -> Result<Self, JoinAndStart> {
        Self::join_with(folder, ticket, options, NetLimits::default())
    }

    /// The same as [`join`](Self::join), with settings of the network for this start.
    ///
    /// # Errors
    /// [`JoinAndStart`].
    pub fn join_with(
        folder: impl AsRef<Path>,
        ticket: &Ticket,
        options: &SetupOptions,
        limits: NetLimits,
    ) -> Result<Self, JoinAndStart> {
        let (folder, runtime) = (folder.as_ref(), runtime());
        runtime.block_on(setup::join(folder, ticket, options, JOINS_WITHIN))?;
        let builder = Mesh::builder(folder).net_limits(limits);
        Ok(Self::start(runtime, builder, None)?)
    }

    fn start(
        runtime: Runtime,
        mut builder: crate::Builder,
        listen: Option<SocketAddr>,
    ) -> Result<Self, StartMesh> {
        if let Some(address) = listen {
            builder = builder.listen(address);
        }
        let mesh = runtime.block_on(builder.start())?;
        Ok(Self {
            running: Some((mesh, runtime)),
            process: std::process::id(),
        })
    }

    const fn running(&self) -> &(Mesh, Runtime) {
        self.running.as_ref().expect("it is not dropped yet")
    }

    /// Returns the async handle of the node, which has all its functions.
    #[must_use]
    pub const fn mesh(&self) -> &Mesh {
        &self.running().0
    }

    /// Checks that the node runs in this process.
    ///
    /// # Errors
    /// [`OtherProcess`] in a forked process.
    pub fn check(&self) -> Result<(), OtherProcess> {
        let opener = self.process;
        match opener == std::process::id() {
            true => Ok(()),
            false => Err(OtherProcess { opener }),
        }
    }

    /// Splits a key in the form `namespace/name` into its namespace and its name.
    ///
    /// # Errors
    /// [`InvalidKey`] if the text is not a valid key.
    pub fn place<'k>(&self, key: &'k str) -> Result<(Namespace, &'k str), InvalidKey> {
        Key::parse(key)?;
        let (namespace, name) = key.split_once('/').unwrap_or_default();
        Ok((self.mesh().namespace(namespace)?, name))
    }

    /// Mirrors a [namespace](Mesh::keep) or a [longer prefix](Mesh::keep_prefix) on this node.
    ///
    /// # Errors
    /// [`KeepNamespace`]. Nothing has changed then.
    ///
    /// # Panics
    /// The same as for [`wait`](Self::wait).
    pub fn keep(&self, prefix: Prefix) -> Result<(), RequestError<KeepNamespace>> {
        match prefix.name.is_empty() {
            true => self.wait(self.mesh().keep(&prefix.namespace)),
            false => self.wait(self.mesh().keep_prefix(prefix)),
        }
    }

    /// Returns a key in the form that [`place`](Self::place) accepts.
    ///
    /// Bytes that are not valid UTF-8 are replaced.
    #[must_use]
    pub fn text_of(key: &Key) -> String {
        let name = String::from_utf8_lossy(key.name());
        format!("{}/{name}", key.namespace())
    }

    /// Runs a future of the [handle](Self::mesh), and returns its result.
    ///
    /// Several threads can wait at the same time.
    ///
    /// # Panics
    /// Within an async task, which has to await the future instead. Also in a forked process, where
    /// the future would never end.
    pub fn wait<T>(&self, work: impl Future<Output = T>) -> T {
        match self.try_wait(work) {
            Ok(done) => done,
            Err(error) => panic!("{error}"),
        }
    }

    /// The same as [`wait`](Self::wait), but returns an error in a forked process.
    ///
    /// # Errors
    /// [`OtherProcess`] in a forked process.
    ///
    /// # Panics
    /// Within an async task.
    pub fn try_wait<T>(&self, work: impl Future<Output = T>) -> Result<T, OtherProcess> {
        self.check()?;
        Ok(self.running().1.block_on(work))
    }

    /// Delivers the waiting writes for up to 5 s, stops the node, and returns when it has ended.
    ///
    /// A warning in the log reports the rest, which the node delivers after its next start.
    /// All acknowledged writes are on the disk, and waiting calls return an error. In a forked
    /// process, this does nothing.
    ///
    /// # Panics
    /// Within an async task.
    pub fn stop(&self) {
        let stop = async {
            // A program that only writes and stops would otherwise end before its first connection.
            if let Err(RequestError::Refused(rest)) = self.mesh().synced(STOP_DELIVERS_WITHIN).await
            {
                tracing::warn!(%rest, "the node stops, and delivers the rest after its next start");
            }
            self.mesh().stop().await;
        };

        // In a forked process, the error is ignored, because the node continues in its parent.
        self.try_wait(stop).ok();
    }
}

impl Drop for BlockingMesh {
    fn drop(&mut self) {
        self.stop();
        if self.check().is_err() {
            // A forked process has no threads to end, and shares the open files with its parent.
            let _never_dropped = self.running.take().map(ManuallyDrop::new);
        }
    }
}

/// The same time as for a closing leaf.
const STOP_DELIVERS_WITHIN: Duration = Duration::from_secs(5);

/// Creates a runtime with one thread for the node. Callers wait on their own threads.
fn runtime() -> Runtime {
    let mut runtime = Builder::new_multi_thread();
    let runtime = runtime.worker_threads(1).thread_name("meshwork");
    let runtime = runtime.enable_all().build();
    runtime.expect("the system has threads left")
}
