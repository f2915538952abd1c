//! One document that clients have open.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meshwork_base::internals::tasks::spawn;
use meshwork_crdt::{CausalContext, Op, RefuseSync, SyncClient, SyncReceived, SyncedDocument};
use meshwork_node::internals::mesh::{recall_documents, set_user};
use meshwork_node::{Options, RequestError, WatchEvent};
use meshwork_sync::{Key, Level, Prefix, Right, WriteError};
use serde_bytes::ByteBuf;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::documents::OpenDocuments;
use super::frame::Frame;
use crate::answers::users::RefusedWrite;
use crate::failure::DoorFailure;
use crate::users::UserActivity;

/// A message from a socket to a document, about one client.
#[derive(Debug)]
pub(super) struct ClientNews {
    pub(super) client: u64,
    pub(super) what: NewsOfClient,
}

#[derive(Debug)]
pub(super) enum NewsOfClient {
    /// The client opens the document. The following messages belong to this client.
    Came(OpenClient),
    /// A sync message.
    Says(Vec<u8>),
    /// A sync message of a client that wants to be told if the document does not exist.
    Asks(Vec<u8>),
    /// A presence message, which is passed on unchanged to the other clients.
    Presence(Frame),
    Went,
}

/// The state of one client within a document.
#[derive(Debug)]
pub(super) struct OpenClient {
    /// The name that the client gave itself.
    pub(super) peer: String,
    /// The signed-in user, if quotas apply to it.
    pub(super) user: Option<Arc<str>>,
    /// Whether the client may read or write.
    pub(super) right: Right,
    pub(super) frames: mpsc::Sender<Frame>,
    /// Closes the connection of the client.
    pub(super) hang_up: CancellationToken,
    pub(super) state: SyncClient,
    /// Whether the client has been told that it may not write.
    pub(super) was_told: bool,
    /// The time until which the client waits for the document before it is told that the document
    /// is unavailable.
    pub(super) asked: Option<Instant>,
}

/// A document, its clients, and its changes in the mesh.
pub(super) struct OpenDocument {
    documents: Arc<OpenDocuments>,
    /// The name of this node, as clients see it.
    me: String,
    key: Key,
    id: String,
    inbox: mpsc::Receiver<ClientNews>,
    document: SyncedDocument,
    /// Whether the key was deleted or holds another kind of value. Changes to the document are then
    /// refused.
    is_barred: bool,
    /// The number of writes since this node last tried to pack its commits.
    commits: usize,
    clients: BTreeMap<u64, OpenClient>,
}

/// How long a client that requests a document waits for another client that has announced it.
const PATIENCE: Duration = Duration::from_secs(5);
/// The time after which a client beyond a quota reconnects, and so sends its changes again.
const RETRIED_AFTER: Duration = Duration::from_secs(60);
/// The number of writes after which this node tries to pack its commits.
const PACKED_COMMITS: usize = 128;
/// The number of messages that are written together.
const TOGETHER: usize = 64;

impl OpenDocument {
    pub(super) fn new(
        documents: Arc<OpenDocuments>,
        key: Key,
        inbox: mpsc::Receiver<ClientNews>,
    ) -> Self {
        Self {
            me: documents.mesh.id().to_string(),
            id: String::from_utf8_lossy(
                key.name()
                    .rsplit(|it| *it == b'/')
                    .next()
                    .unwrap_or_default(),
            )
            .into_owned(),
            documents,
            key,
            inbox,
            document: SyncedDocument::default(),
            is_barred: false,
            commits: 0,
            clients: BTreeMap::new(),
        }
    }

    /// Synchronizes the clients with the mesh until the last client has gone.
    pub(super) async fn run(mut self) {
        let mesh = self.documents.mesh.clone();
        let prefix = Prefix::from(&self.key);
        let (Some(mut changes), Some(mut heard)) = (
            mesh.watch(prefix.clone()).await,
            mesh.subscribe(prefix).await,
        ) else {
            return;
        };
        recall_documents(&mesh, self.key.namespace()).await;
        self.refresh(Options::default()).await;
        loop {
            let stop = self.documents.stop.clone();
            let due = self
                .clients
                .values()
                .filter_map(|client| client.asked)
                .min();
            tokio::select! {
                () = stop.cancelled() => return,
                news = self.inbox.recv() => match news {
                    Some(news) => self.take(news).await,
                    None => return,
                },
                event = changes.next() => match event {
                    Some(WatchEvent::Changed(key)) if key != self.key => continue,
                    Some(_) => drop(self.refresh(Options::default()).await),
                    None => return,
                },
                said = heard.next() => match said {
                    Some(said) if said.topic == self.key && said.origin != mesh.id() => {
                        if let Some(frame) = Frame::decode(&said.bytes) {
                            self.pass_on(None, &frame);
                        }
                        continue;
                    }
                    Some(_) => continue,
                    None => return,
                },
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
            self.tell_all();
            if self.clients.is_empty() && self.documents.close(&self.key, &self.inbox).await {
                return;
            }
        }
    }

    /// Takes all messages that have arrived from clients, up to [`TOGETHER`], and writes their
    /// changes at once.
    async fn take(&mut self, first: ClientNews) {
        let (mut received, mut next, mut count) = (Vec::new(), Some(first), 0);
        while let Some(ClientNews { client, what }) = next {
            match what {
                NewsOfClient::Came(known) => drop(self.clients.insert(client, known)),
                NewsOfClient::Went => drop(self.clients.remove(&client)),
                NewsOfClient::Presence(frame) => {
                    self.pass_on(Some(client), &frame);
                    let said = frame.encode();
                    let said = self.documents.mesh.publish(&self.key, &said);
                    // A lost presence message needs no repair, because clients repeat presence
                    // often.
                    drop(said.await);
                }
                NewsOfClient::Says(message) => received.extend(self.read(client, &message)),
                NewsOfClient::Asks(message) => {
                    received.extend(self.read(client, &message));
                    if let Some(known) = self.clients.get_mut(&client) {
                        known.asked = Some(Instant::now() + PATIENCE);
                    }
                }
            }
            count += 1;
            next = match count < TOGETHER {
                true => self.inbox.try_recv().ok(),
                false => None,
            };
        }
        self.write(received).await;
        let is_wanted = self.clients.values().any(|client| client.asked.is_some());
        if is_wanted && !self.is_barred && self.document.is_empty() {
            self.look_everywhere().await;
        }
    }

    /// Reads a sync message. Changes to a barred document are ignored.
    fn read(&mut self, client: u64, message: &[u8]) -> Option<(u64, SyncReceived)> {
        let known = self.clients.get_mut(&client)?;
        match self.document.read(&known.state, message) {
            Ok(_) if self.is_barred => {
                known.asked = Some(Instant::now());
                None
            }
            Ok(received) => Some((client, received)),
            // After a reconnect the client would only send the same message again, so the
            // connection stays open.
            Err(error @ RefuseSync::TooMany) => {
                known.tell(&self.me, &error);
                None
            }
            Err(error) => {
                known.fail(&self.me, &error);
                None
            }
        }
    }

    /// Writes the received changes to the mesh, and then applies them to the open document.
    async fn write(&mut self, received: Vec<(u64, SyncReceived)>) {
        let chunks = received.iter().filter_map(|(_, received)| received.chunk());
        let chunk = chunks.collect::<Vec<_>>().concat();
        if !chunk.is_empty() {
            let op = self.operation(chunk).await;
            let is_pack = matches!(op, Op::Pack { .. });
            let mut mesh = self.documents.mesh.clone();
            let longest = received
                .iter()
                .max_by_key(|(_, it)| it.chunk().map(|chunk| chunk.len()));
            set_user(
                &mut mesh,
                longest.and_then(|it| self.clients.get(&it.0)?.user.clone()),
            );
            match mesh.write(&self.key, op, Options::default()).await {
                Ok(written) => {
                    let mut fits = true;
                    for (_, received) in &received {
                        fits &= match is_pack {
                            true => self.document.commit_packed(written.dot, received),
                            false => self.document.commit(written.dot, received),
                        };
                    }
                    if !fits {
                        self.open_anew().await;
                    }
                }
                Err(error) => {
                    // The clients send the changes again when they reconnect.
                    let writers = received.iter().filter(|(_, it)| it.chunk().is_some());
                    for (client, _) in writers.clone() {
                        if let Some(known) = self.clients.get_mut(client) {
                            known.refuse(&self.me, &error);
                        }
                    }
                    let failure = DoorFailure::from(error);
                    for (client, _) in writers.filter(|_| failure.is_refusal()) {
                        self.note_refusal(*client, &failure.message);
                    }
                    return;
                }
            }
        }
        for (client, received) in received {
            let Some(known) = self.clients.get_mut(&client) else {
                continue;
            };
            if let Err(error) = self.document.receive(&mut known.state, received) {
                known.fail(&self.me, &error);
            } else if known.right != Right::Write
                && !known.was_told
                && self.document.lacks_some(&known.state)
            {
                known.was_told = true;
                let why = "the token allows reading this document but not changing it: your changes stay on this machine only";
                known.tell(&self.me, &why);
                self.note_refusal(client, why);
            }
        }
    }

    fn note_refusal(&self, client: u64, reason: &str) {
        if let Some(user) = self.clients.get(&client).and_then(|it| it.user.as_ref()) {
            let users = self.documents.mesh.shared::<UserActivity>();
            users.note_refusal(user, RefusedWrite::of_key(&self.key, &reason, "automerge"));
        }
    }

    /// Returns the operation that writes changes. From time to time, it packs them together with
    /// earlier ones, so that a document of many keystrokes stays short and opens fast.
    async fn operation(&mut self, chunk: Vec<u8>) -> Op {
        self.commits += 1;
        if self.commits < PACKED_COMMITS {
            return Op::Chunk(chunk);
        }
        self.commits = 0;
        let mesh = &self.documents.mesh;
        let since = CausalContext::default();
        let found = mesh.read(&self.key, since, Options::default()).await;
        let found = found.map(|found| found.object).unwrap_or_default();
        match found.as_document() {
            Some(document) => SyncedDocument::pack(document, mesh.replica(), chunk),
            None => Op::Chunk(chunk),
        }
    }

    /// Reads the document from all reachable replicas, because a document that was saved at one of
    /// them a moment ago may not have reached this node yet.
    async fn look_everywhere(&mut self) {
        for level in [Level::All, Level::Quorum] {
            let options = Options {
                level,
                timeout: PATIENCE / 2,
            };
            if self.refresh(options).await {
                return;
            }
        }
    }

    /// Applies the changes from the mesh. Returns whether enough replicas answered for this
    /// consistency level.
    async fn refresh(&mut self, options: Options) -> bool {
        let since = self.document.version().clone();
        let found = self.documents.mesh.read(&self.key, since, options);
        let object = match found.await {
            Ok(found) => found.object,
            Err(error) => {
                tracing::debug!(key = %self.key, %error, "a document was not read");
                return false;
            }
        };
        let fits = self.document.follow(&object);
        // The key was deleted, or holds another kind of value.
        let is_absent = self.document.chunks_len() == 0 && !object.is_empty();
        if !fits || is_absent {
            self.open_anew().await;
        }
        true
    }

    /// Reads the whole document, and restarts the sync with every client.
    async fn open_anew(&mut self) {
        let since = CausalContext::default();
        let found = self
            .documents
            .mesh
            .read(&self.key, since, Options::default());
        let Ok(found) = found.await else {
            return;
        };
        let object = found.object;
        let document = object.as_document();
        self.is_barred = document.is_none() && !object.is_empty();
        self.document = document.map_or_else(SyncedDocument::default, |document| {
            SyncedDocument::open(document, object.version())
        });
        for client in self.clients.values_mut() {
            client.state = begin(client.right);
            if self.is_barred {
                client.asked = Some(Instant::now());
            }
        }
    }

    /// Sends each client the changes that it lacks, or the message that the document is
    /// unavailable.
    fn tell_all(&mut self) {
        let is_there = !self.is_barred && !self.document.is_empty();
        let (document, now) = (&self.document, Instant::now());
        let has_more = |client: &OpenClient| {
            client.right == Right::Write && !self.is_barred && document.lacks_some(&client.state)
        };
        let is_coming = self.clients.values().any(has_more);
        for client in self.clients.values_mut() {
            match client.asked {
                Some(until) if !is_there && is_coming && until > now => continue,
                Some(_) if !is_there => {
                    client.asked = None;
                    let mut frame = Frame::new("doc-unavailable", &self.me, &client.peer);
                    frame.document_id = Some(self.id.clone());
                    client.send(frame);
                    continue;
                }
                Some(_) => client.asked = None,
                None => {}
            }
            // A client without changes waits until the document has some.
            let is_of_use = is_there || (!self.is_barred && document.lacks_some(&client.state));
            if let Some(message) = is_of_use
                .then(|| document.message_for(&mut client.state))
                .flatten()
            {
                let mut frame = Frame::new("sync", &self.me, &client.peer);
                frame.document_id = Some(self.id.clone());
                frame.data = Some(ByteBuf::from(message));
                client.send(frame);
            }
        }
    }

    /// Passes a client's presence message on to the other clients.
    fn pass_on(&mut self, from: Option<u64>, frame: &Frame) {
        for (number, client) in &self.clients {
            if Some(*number) != from && client.peer != frame.sender_id {
                let mut frame = frame.clone();
                frame.target_id = Some(client.peer.clone());
                client.send(frame);
            }
        }
    }
}

/// Returns the state with which the sync with a client begins.
pub(super) fn begin(right: Right) -> SyncClient {
    match right == Right::Write {
        true => SyncClient::default(),
        false => SyncClient::reader(),
    }
}

impl OpenClient {
    /// Sends a message. A client that reads too slowly is disconnected: it reconnects and starts
    /// the sync again.
    fn send(&self, frame: Frame) {
        if self.frames.try_send(frame).is_err() {
            self.hang_up.cancel();
        }
    }

    /// Reports an error to the client and keeps its connection open.
    fn tell(&self, me: &str, error: &impl ToString) {
        let mut frame = Frame::new("error", me, &self.peer);
        frame.message = Some(error.to_string());
        self.send(frame);
    }

    /// Reports a failed write. If a setting refuses it, the client reads on before it tries again.
    fn refuse(&mut self, me: &str, error: &RequestError<WriteError>) {
        if !matches!(
            error,
            RequestError::Refused(WriteError::OverQuota(_) | WriteError::Schema(_))
        ) {
            return self.fail(me, error);
        }
        if !core::mem::replace(&mut self.was_told, true) {
            self.tell(me, error);
            let hang_up = self.hang_up.clone();
            spawn(async move {
                hang_up.run_until_cancelled(sleep(RETRIED_AFTER)).await;
                hang_up.cancel();
            });
        }
    }

    fn fail(&self, me: &str, error: &impl ToString) {
        self.tell(me, error);
        self.hang_up.cancel();
    }
}
