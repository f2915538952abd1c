//! The WebSockets of leaves, which arrive on the same port as members.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures::{SinkExt, StreamExt};
use meshwork_leaf::channel::{PROTOCOL, socket_config};
use socket2::SockRef;
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_tungstenite::tungstenite::{ClientRequestBuilder, Message};
use tokio_tungstenite::{WebSocketStream, client_async_with_config};
use tokio_util::either::Either;

use super::stream::WebWire;

/// The frames between a leaf and a member. Methods return `None` when the connection has ended.
#[derive(Debug)]
pub struct LeafSocket(Box<WebSocketStream<WebWire>>);

impl LeafSocket {
    pub(super) async fn accepted(wire: WebWire, early: Vec<u8>) -> Self {
        let stream = match &wire {
            Either::Left(stream) => stream,
            Either::Right(secured) => secured.get_ref().get_ref().0.get_ref(),
        };
        // A proxy before a slow link may accept no data for minutes.
        meshwork_base::platform::notice_silence(stream, Duration::from_secs(180));
        // Heartbeats test the connection, and probes would double the traffic of an idle leaf.
        drop(SockRef::from(stream).set_keepalive(false));
        Self(
            WebSocketStream::from_partially_read(wire, early, Role::Server, Some(socket_config()))
                .await
                .into(),
        )
    }

    /// Connects as a leaf, for benchmarks with many leaves in one process.
    pub async fn connect(member: SocketAddr) -> Option<Self> {
        let stream = TcpStream::connect(member).await.ok()?;
        stream.set_nodelay(true).ok()?;
        let url = format!("ws://{member}{}", super::PATH).parse().ok()?;
        let request = ClientRequestBuilder::new(url).with_sub_protocol(PROTOCOL);
        let upgraded =
            client_async_with_config(request, Either::Left(stream), Some(socket_config()));
        Some(Self(Box::pin(upgraded).await.ok()?.0.into()))
    }

    /// Dropping the future loses no frame.
    pub async fn receive(&mut self) -> Option<Bytes> {
        loop {
            match self.0.next().await?.ok()? {
                Message::Binary(frame) => return Some(frame),
                // A peer that sends pings and reads nothing must not fill the buffer with answers.
                Message::Ping(_) | Message::Pong(_) => self.0.flush().await.ok()?,
                Message::Text(_) | Message::Close(_) | Message::Frame(_) => return None,
            }
        }
    }

    pub async fn send(&mut self, frame: Vec<u8>) -> Option<()> {
        self.0.send(Message::binary(frame)).await.ok()
    }
}
