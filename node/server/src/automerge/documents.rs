//! The documents that clients have open.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use meshwork_node::Mesh;
use meshwork_node::internals::access::Access;
use meshwork_sync::Key;
use tokio::sync::{Mutex, mpsc};
use tokio_util::sync::CancellationToken;

use super::open::{ClientNews, OpenDocument};
use crate::tasks::DoorTasks;

/// The open documents of a node. A document is opened for its first client, and closed when its
/// last client has gone.
pub(crate) struct OpenDocuments {
    pub(super) mesh: Mesh,
    pub(super) stop: CancellationToken,
    tasks: DoorTasks,
    open: Mutex<BTreeMap<Key, mpsc::Sender<ClientNews>>>,
    /// Cancels the connection of a client, by the name of its token and its own name.
    sockets: Mutex<BTreeMap<(String, String), CancellationToken>>,
    /// The number of the last client that connected, for any document.
    last: AtomicU64,
}

/// The number of documents that one node can have open.
const OPEN_MAX: usize = 16_384;
/// The number of messages from clients that can wait for one document.
const QUEUE: usize = 64;

impl OpenDocuments {
    pub(crate) fn new(mesh: Mesh, tasks: DoorTasks, stop: CancellationToken) -> Self {
        Self {
            mesh,
            stop,
            tasks,
            open: Mutex::default(),
            sockets: Mutex::default(),
            last: AtomicU64::default(),
        }
    }

    /// Returns an unused number for a client.
    pub(super) fn next_client(&self) -> u64 {
        self.last.fetch_add(1, Ordering::Relaxed)
    }

    /// Registers the connection of a client and closes its previous one. A client that reconnects
    /// has lost its previous connection, whether or not this node has noticed.
    pub(super) async fn replace_socket(
        &self,
        access: &Access,
        peer: &str,
        hang_up: &CancellationToken,
    ) {
        let token = access.client().to_owned();
        let mut sockets = self.sockets.lock().await;
        sockets.retain(|_, socket| !socket.is_cancelled());
        let before = sockets.insert((token, peer.to_owned()), hang_up.clone());
        if let Some(before) = before {
            before.cancel();
        }
    }

    /// Passes a client's message to a document, which is opened if necessary. Returns `None` if too
    /// many documents are open, or if the API server is closed.
    pub(super) async fn tell(
        self: &std::sync::Arc<Self>,
        key: &Key,
        news: ClientNews,
    ) -> Option<mpsc::Sender<ClientNews>> {
        let mut open = self.open.lock().await;
        if let Some(document) = open.get(key) {
            document.send(news).await.ok()?;
            return Some(document.clone());
        }
        if open.len() >= OPEN_MAX {
            return None;
        }
        let (document, inbox) = mpsc::channel(QUEUE);
        document.send(news).await.ok()?;
        let opened = OpenDocument::new(std::sync::Arc::clone(self), key.clone(), inbox);
        if !self.tasks.begin(opened.run()).await {
            return None;
        }
        open.insert(key.clone(), document.clone());
        Some(document)
    }

    /// Closes a document unless a message from a client has arrived meanwhile.
    pub(super) async fn close(&self, key: &Key, inbox: &mpsc::Receiver<ClientNews>) -> bool {
        let mut open = self.open.lock().await;
        let is_over = inbox.is_empty();
        if is_over {
            open.remove(key);
        }
        is_over
    }
}

impl fmt::Debug for OpenDocuments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenDocuments").finish_non_exhaustive()
    }
}
