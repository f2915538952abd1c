//! A node whose threads are quiet, and whose locks and ports stay out of forked children.

use std::fs;
use std::future::poll_fn;
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::pin::pin;

use meshwork_node::{BlockingMesh, OtherProcess, Prefix, RequestError};
use meshwork_sync::KeepNamespace;
use tokio::runtime::Handle;

use crate::fork::{OpenDescriptors, ParentOnly};
use crate::platform::BlockedSignals;
use crate::threads::on_quiet_thread;

/// A [`BlockingMesh`] for a host in another language. Its methods replace those of the same name.
#[derive(Debug)]
pub struct GuestMesh {
    /// Taken when the value is dropped.
    node: Option<BlockingMesh>,
    descriptors: ParentOnly,
}

impl GuestMesh {
    /// Runs a function that starts the node in this folder.
    pub fn start<E: Send>(
        folder: &str,
        start: impl FnOnce() -> Result<BlockingMesh, E> + Send,
    ) -> Result<Self, E> {
        let before = OpenDescriptors::list();
        let node = on_quiet_thread(start)?;

        let ports = Vec::from_iter(node.mesh().addresses().iter().map(|it| it.port()));
        let descriptors = before.parent_only(&lock_files(folder.as_ref()), &ports);
        Ok(Self {
            node: Some(node),
            descriptors,
        })
    }

    /// Runs a future of the node, or fails in a forked child.
    pub fn try_wait<T: Send>(
        &self,
        work: impl Future<Output = T> + Send,
    ) -> Result<T, OtherProcess> {
        self.check()?;

        // A poll can write to a broken socket, or start a thread of the blocking pool, which must be
        // quiet. Between polls, the caller receives its signals.
        let mut work = pin!(work);
        let quiet = poll_fn(|context| {
            let blocked = BlockedSignals::new();
            let polled = work.as_mut().poll(context);
            blocked.end_without_broken_pipe();
            polled
        });

        // Handlers of `atexit` run after the thread-local state of tokio was destroyed.
        match Handle::try_current().is_err_and(|it| it.is_thread_local_destroyed()) {
            true => on_quiet_thread(|| BlockingMesh::try_wait(self, quiet)),
            false => BlockingMesh::try_wait(self, quiet),
        }
    }

    /// The same as [`try_wait`](Self::try_wait), for a caller that has checked the process.
    pub fn wait<T: Send>(&self, work: impl Future<Output = T> + Send) -> T {
        let done = self.try_wait(work);
        done.expect("the caller has checked the process")
    }

    /// Mirrors a prefix, for a caller that has checked the process.
    pub fn keep(&self, prefix: Prefix) -> Result<(), RequestError<KeepNamespace>> {
        on_quiet_thread(|| BlockingMesh::keep(self, prefix))
    }

    /// Stops the node. In a forked child, this does nothing.
    pub fn stop(&self) {
        if self.check().is_ok() {
            on_quiet_thread(|| BlockingMesh::stop(self));
            self.descriptors.release();
        }
    }
}

impl Deref for GuestMesh {
    type Target = BlockingMesh;

    fn deref(&self) -> &BlockingMesh {
        self.node.as_ref().expect("it is not dropped yet")
    }
}

impl Drop for GuestMesh {
    fn drop(&mut self) {
        if let Some(node) = self.node.take_if(|it| it.check().is_ok()) {
            on_quiet_thread(|| drop(node));
        }
    }
}

/// The data folder has a lock, and the storage engine has another, such as `store/fjall/lock`.
fn lock_files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder.join("store"))
        .into_iter()
        .flatten()
        .flatten();
    let folders = entries.map(|it| it.path()).chain([folder.to_owned()]);
    folders.map(|it| it.join("lock")).collect()
}
