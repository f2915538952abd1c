//! The connection of one client.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt, StreamExt};
use meshwork_node::internals::access::{Access, Authority, with_key};
use meshwork_node::internals::driver::{PoolPermit, RefusePermit};
use meshwork_node::internals::mesh::client_limits;
use meshwork_sync::{Key, Prefix, Right};
use serde_bytes::ByteBuf;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_util::sync::CancellationToken;

use super::documents::OpenDocuments;
use super::frame::{Frame, PeerMetadata};
use super::open::{ClientNews, NewsOfClient, OpenClient, begin};

/// The protocol version of all published clients.
const VERSION: &str = "1";
/// How long a client may take to send its `join` message.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the server pings a client. The stream ends if the client stays silent.
const PING_EVERY: Duration = Duration::from_secs(5);
/// The number of messages that can wait for a client that reads slowly.
const QUEUE: usize = 1_024;
/// The number of documents that one client can have open.
const DOCUMENTS_MAX: usize = 4_096;
/// The longest message. The first sync message of a client contains the whole document.
const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// Returns the limits for the memory that one socket can take.
pub(crate) fn bounds() -> WebSocketConfig {
    WebSocketConfig::default()
        .max_message_size(Some(MESSAGE_BYTES_MAX))
        .max_frame_size(Some(MESSAGE_BYTES_MAX))
        .max_write_buffer_size(2 * MESSAGE_BYTES_MAX)
}

/// Serves a client until it disconnects, its token ends or the API server stops.
pub(crate) async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
    documents: Arc<OpenDocuments>,
    socket: WebSocketStream<S>,
    access: Access,
    user: Option<String>,
    prefix: Prefix,
) {
    let (mut out, mut heard) = socket.split();
    let me = documents.mesh.id().to_string();
    let join = match timeout(JOIN_TIMEOUT, next_frame(&mut heard)).await {
        Ok(Some(frame)) if frame.kind == "join" => frame,
        Ok(_) | Err(_) => {
            let error = error(&me, "", "the first message must be `join`");
            return end(&mut out, Some(error), CloseCode::Protocol).await;
        }
    };
    let peer = join.sender_id;
    let versions = join.supported_protocol_versions;
    let is_spoken = versions.is_none_or(|known| known.iter().any(|it| it == VERSION));
    let refused = match &access {
        Access::Nobody(why) => Some(why.clone()),
        _ if !is_spoken => Some(format!(
            "this node supports only version {VERSION} of the protocol"
        )),
        Access::Everything | Access::Granted(..) | Access::SignedIn(..) => None,
    };
    if let Some(why) = refused {
        let error = error(&me, &peer, &why);
        return end(&mut out, Some(error), CloseCode::Policy).await;
    }
    let mut welcome = Frame::new("peer", &me, &peer);
    welcome.selected_protocol_version = Some(VERSION.into());
    welcome.peer_metadata = Some(PeerMetadata {
        storage_id: Some(me.clone()),
        is_ephemeral: false,
    });
    if out.send(binary(&welcome)).await.is_err() {
        return;
    }
    let (frames, outbox) = mpsc::channel(QUEUE);
    let hang_up = CancellationToken::new();
    documents.replace_socket(&access, &peer, &hang_up).await;
    let mut client = SocketClient {
        number: documents.next_client(),
        documents,
        me,
        peer,
        access,
        user,
        prefix,
        frames,
        hang_up,
        open: BTreeMap::new(),
    };
    let authority =
        Authority::new(client.access.clone(), None, &client.documents.mesh).following_gains();
    let talked = tokio::select! {
        talked = client.talk(&mut out, &mut heard, outbox) => Ok(talked),
        ended = authority.ended() => Err(ended),
    };
    let (last, why) = talked.unwrap_or_else(|ended| {
        let why = client.error(&ended.to_string());
        (Some(why), CloseCode::Policy)
    });
    client.leave().await;
    end(&mut out, last, why).await;
}

/// A client that has joined.
struct SocketClient {
    number: u64,
    documents: Arc<OpenDocuments>,
    me: String,
    peer: String,
    access: Access,
    user: Option<String>,
    prefix: Prefix,
    frames: mpsc::Sender<Frame>,
    hang_up: CancellationToken,
    open: BTreeMap<Key, (mpsc::Sender<ClientNews>, PoolPermit)>,
}

impl SocketClient {
    /// Passes messages in both directions. Returns the last message to send, and the reason for
    /// which the connection ends.
    async fn talk<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        out: &mut SplitSink<WebSocketStream<S>, Message>,
        heard: &mut SplitStream<WebSocketStream<S>>,
        mut outbox: mpsc::Receiver<Frame>,
    ) -> (Option<Frame>, CloseCode) {
        let (stop, hang_up) = (self.documents.stop.clone(), self.hang_up.clone());
        let mut pings = interval(PING_EVERY);
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                () = stop.cancelled() => return (None, CloseCode::Away),
                () = hang_up.cancelled() => {
                    outbox.close();
                    let last = core::iter::from_fn(|| outbox.try_recv().ok());
                    return (last.last().filter(|frame| frame.kind == "error"), CloseCode::Again);
                }
                Some(frame) = outbox.recv() => {
                    let mut next = Some(frame);
                    while let Some(frame) = next {
                        if out.feed(binary(&frame)).await.is_err() {
                            return (None, CloseCode::Normal);
                        }
                        next = outbox.try_recv().ok();
                    }
                    if out.flush().await.is_err() {
                        return (None, CloseCode::Normal);
                    }
                }
                message = heard.next() => {
                    match message {
                        Some(Ok(Message::Binary(bytes))) => match Frame::decode(&bytes) {
                            Some(frame) => self.hear(frame).await,
                            None => return (Some(self.error("the frame is not a valid message")), CloseCode::Unsupported),
                        },
                        Some(Ok(Message::Ping(_) | Message::Pong(_) | Message::Frame(_))) => {}
                        Some(Ok(Message::Text(_))) => {
                            return (Some(self.error("messages must be binary")), CloseCode::Unsupported);
                        }
                        Some(Err(Error::Capacity(error))) => {
                            return (Some(self.error(&error.to_string())), CloseCode::Size);
                        }
                        Some(Ok(Message::Close(_)) | Err(_)) | None => return (None, CloseCode::Normal),
                    }
                }
                _ = pings.tick() => {
                    if out.send(Message::Ping(Vec::new().into())).await.is_err() {
                        return (None, CloseCode::Normal);
                    }
                }
            }
        }
    }

    fn error(&self, why: &str) -> Frame {
        error(&self.me, &self.peer, why)
    }

    async fn hear(&mut self, frame: Frame) {
        // Clients also send back messages of other peers, which this node has delivered already.
        let is_own = frame.sender_id == self.peer;
        let Some(id) = frame.document_id.clone().filter(|_| is_own) else {
            return;
        };
        let data = |frame: Frame| frame.data.map(ByteBuf::into_vec).unwrap_or_default();
        let what = match frame.kind.as_str() {
            "sync" => NewsOfClient::Says(data(frame)),
            "request" => NewsOfClient::Asks(data(frame)),
            "ephemeral" => NewsOfClient::Presence(frame),
            _ => return,
        };
        if !self.tell(&id, what).await {
            let mut frame = Frame::new("doc-unavailable", &self.me, &self.peer);
            frame.document_id = Some(id);
            if self.frames.try_send(frame).is_err() {
                self.hang_up.cancel();
            }
        }
    }

    /// Passes a message to a document. Returns `false` if the id is not valid, or if this client
    /// cannot open the document.
    async fn tell(&mut self, id: &str, what: NewsOfClient) -> bool {
        let is_id = bs58::decode(id).with_check(None).into_vec();
        let is_id = is_id.is_ok_and(|bytes| bytes.len() == ID_BYTES);
        let Some(key) = Key::new(
            &self.prefix.namespace,
            &[&self.prefix.name, id.as_bytes()].concat(),
        )
        .ok()
        .filter(|_| is_id) else {
            return false;
        };
        let client = self.number;
        if !self.open.contains_key(&key) {
            let may = |right| self.access.check(&with_key(right, &key)).is_ok();
            if let Err(refused) = self.access.check(&with_key(Right::Read, &key)) {
                let frame = self.error(&refused.to_string());
                // If the queue has no room for this error, the client is too slow to keep its
                // connection anyway.
                drop(self.frames.try_send(frame));
                return false;
            }
            if self.open.len() >= DOCUMENTS_MAX {
                return false;
            }
            let place = client_limits(&self.documents.mesh)
                .documents
                .try_take(self.user.as_deref());
            if let Err(RefusePermit::Share(over)) = &place {
                drop(self.frames.try_send(self.error(&over.to_string())));
            }
            let Ok(place) = place else { return false };
            let right = match may(Right::Write) {
                true => Right::Write,
                false => Right::Read,
            };
            let came = NewsOfClient::Came(OpenClient {
                peer: self.peer.clone(),
                user: self.user.as_deref().map(Arc::from),
                right,
                frames: self.frames.clone(),
                hang_up: self.hang_up.clone(),
                state: begin(right),
                was_told: false,
                asked: None,
            });
            let news = ClientNews { client, what: came };
            let Some(document) = self.documents.tell(&key, news).await else {
                return false;
            };
            self.open.insert(key.clone(), (document, place));
        }
        match self.open.get(&key) {
            Some((document, _)) => document.send(ClientNews { client, what }).await.is_ok(),
            None => false,
        }
    }

    async fn leave(&mut self) {
        self.hang_up.cancel();
        let client = self.number;
        for (document, _) in core::mem::take(&mut self.open).into_values() {
            let what = NewsOfClient::Went;
            // A closed document has no clients to remove.
            drop(document.send(ClientNews { client, what }).await);
        }
    }
}

/// The length of a document id in bytes, before it is encoded as text.
const ID_BYTES: usize = 16;

fn binary(frame: &Frame) -> Message {
    Message::Binary(frame.encode().into())
}

fn error(me: &str, peer: &str, why: &str) -> Frame {
    let mut frame = Frame::new("error", me, peer);
    frame.message = Some(why.to_owned());
    frame
}

async fn next_frame<S: AsyncRead + AsyncWrite + Unpin>(
    heard: &mut SplitStream<WebSocketStream<S>>,
) -> Option<Frame> {
    loop {
        match heard.next().await? {
            Ok(Message::Binary(bytes)) => return Frame::decode(&bytes),
            Ok(Message::Ping(_) | Message::Pong(_)) => {}
            Ok(Message::Text(_) | Message::Close(_) | Message::Frame(_)) | Err(_) => return None,
        }
    }
}

/// Sends the last message, if there is one, and closes the connection.
async fn end<S: AsyncRead + AsyncWrite + Unpin>(
    out: &mut SplitSink<WebSocketStream<S>, Message>,
    last: Option<Frame>,
    code: CloseCode,
) {
    let close = CloseFrame {
        code,
        reason: "".into(),
    };
    let said = async {
        if let Some(frame) = last {
            out.feed(binary(&frame)).await?;
        }
        out.send(Message::Close(Some(close))).await
    };
    if !matches!(timeout(PING_EVERY, said).await, Ok(Ok(()))) {
        tracing::debug!("a client disconnected before it received the reason");
    }
}
