//! A byte stream over the messages of a WebSocket.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use futures::{AsyncRead, AsyncWrite, Sink, SinkExt, StreamExt};
use futures_rustls::TlsStream;
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_util::compat::Compat;
use tokio_util::either::Either;

use super::door::Guest;

/// The connection below a WebSocket: TCP behind a web server that terminates TLS, and TLS
/// otherwise.
pub type WebWire = Either<TcpStream, Compat<TlsStream<Compat<TcpStream>>>>;

/// A connection by WebSocket as a byte stream, for Noise and yamux.
#[derive(Debug)]
pub struct WebStream {
    socket: WebSocketStream<WebWire>,
    /// Received data that were not read yet.
    received: Bytes,
    /// Records an incoming connection by WebSocket until the stream is dropped.
    _guest: Option<Guest>,
}

impl WebStream {
    pub(super) const fn new(socket: WebSocketStream<WebWire>, guest: Option<Guest>) -> Self {
        Self {
            socket,
            received: Bytes::new(),
            _guest: guest,
        }
    }
}

impl AsyncRead for WebStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        while self.received.is_empty() {
            let message = ready!(self.socket.poll_next_unpin(cx));
            match message.transpose().map_err(failure)? {
                Some(Message::Binary(bytes)) => self.received = bytes,
                Some(Message::Ping(_) | Message::Pong(_)) => {}
                Some(Message::Close(_)) | None => return Poll::Ready(Ok(0)),
                Some(Message::Text(_) | Message::Frame(_)) => {
                    return Poll::Ready(Err(io::ErrorKind::InvalidData.into()));
                }
            }
        }
        let bytes = buffer.len().min(self.received.len());
        let (filled, _) = buffer.split_at_mut(bytes);
        self.received.copy_to_slice(filled);
        Poll::Ready(Ok(bytes))
    }
}

impl AsyncWrite for WebStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.socket.poll_ready_unpin(cx)).map_err(failure)?;
        let (part, _) = bytes.split_at(bytes.len().min(MESSAGE_BYTES_MAX));
        let message = Message::Binary(Bytes::copy_from_slice(part));
        self.socket.start_send_unpin(message).map_err(failure)?;
        Poll::Ready(Ok(part.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.poll_flush_unpin(cx).map_err(failure)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_close(cx).map_err(failure)
    }
}

/// Returns the limits of a WebSocket. They are low, because the peer has not proved membership yet.
pub(super) fn bounds() -> WebSocketConfig {
    WebSocketConfig::default()
        .read_buffer_size(BUFFER_BYTES)
        .write_buffer_size(BUFFER_BYTES)
        .max_message_size(Some(MESSAGE_BYTES_MAX))
        .max_frame_size(Some(MESSAGE_BYTES_MAX))
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the enum is foreign and may grow"
)]
pub(super) fn failure(error: Error) -> io::Error {
    match error {
        Error::Io(error) => error,
        other => io::Error::other(other),
    }
}

/// Maximum size of a message in both directions, in bytes. Noise writes no more at once.
const MESSAGE_BYTES_MAX: usize = 64 << 10;
const BUFFER_BYTES: usize = 16 << 10;
