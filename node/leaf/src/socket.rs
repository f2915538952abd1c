//! The WebSocket from a leaf to a member.

use std::io::{self, IoSlice, Read, Write};
use std::net::Shutdown;
use std::time::{Duration, Instant};

use meshwork_leaf_core::LinkEnd;
use mio::{Events, Interest, Poll, Token};
use tungstenite::client::client_with_config;
use tungstenite::{ClientRequestBuilder, HandshakeError, Message, WebSocket};

use crate::channel::{Channel, Handshake, PROTOCOL, socket_config};
use crate::dial::{HANDSHAKE_TIMEOUT, dial, has_tls, url_of};
use crate::platform::uptime;
use crate::proxy::{Proxy, USER_AGENT};

#[derive(Debug, thiserror::Error)]
pub(crate) enum Broken {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Link(#[from] LinkEnd),
    #[error("the peer is no administrator of this mesh, and no gateway of the ticket")]
    Stranger,
    #[error("no member that serves leaves answers ({0})")]
    NoMember(Box<tungstenite::Error>),
    #[error("the leaf moves to its gateway at {0}")]
    Moved(String),
}

trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

/// A TCP connection that raises no `SIGPIPE`.
struct Transport(mio::net::TcpStream);

impl Read for Transport {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Transport {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    /// TLS writes its records with this call. The standard library would use `writev`, which raises
    /// `SIGPIPE` on a reset connection, whereas `write` sends with `MSG_NOSIGNAL`.
    fn write_vectored(&mut self, parts: &[IoSlice<'_>]) -> io::Result<usize> {
        let parts = Vec::from_iter(parts.iter().map(|it| &**it));
        self.write(&parts.concat())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl Drop for Transport {
    /// Closing does not end the connection while a forked child has a copy of the socket.
    fn drop(&mut self) {
        // The call fails only if the connection has ended already.
        drop(self.0.shutdown(Shutdown::Both));
    }
}

/// A WebSocket that never blocks, so that it receives while it sends.
pub(crate) struct Socket<'a> {
    socket: WebSocket<Box<dyn Stream>>,
    poll: &'a mut Poll,
    /// The [`uptime`] at which a silent member counts as failed, so a long sleep ends the connection.
    deadline: Duration,
    pub(crate) round_trip: Duration,
}

pub(crate) const ROUND_TRIP_MAX: Duration = Duration::from_secs(8);

impl<'a> Socket<'a> {
    pub(crate) fn open(
        address: &str,
        proxy: Option<&Proxy>,
        round_trip: Duration,
        poll: &'a mut Poll,
    ) -> Result<Self, Broken> {
        let url = url_of(address)?;
        let begun = Instant::now();
        let stream = dial(&url, proxy, round_trip)?;
        let round_trip = begun.elapsed().min(ROUND_TRIP_MAX);
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        let mut stream = mio::net::TcpStream::from_std(stream);
        poll.registry().register(
            &mut stream,
            Token(1),
            Interest::READABLE | Interest::WRITABLE,
        )?;
        let stream = Transport(stream);
        let stream: Box<dyn Stream> = match has_tls(&url) {
            false => Box::new(stream),
            #[cfg(feature = "tls")]
            true => Box::new(rustls::StreamOwned::new(
                crate::tls::client(crate::dial::host_of(&url))?,
                stream,
            )),
            #[cfg(not(feature = "tls"))]
            true => return Err(io::Error::other("this address needs the feature `tls`").into()),
        };
        let deadline = uptime() + HANDSHAKE_TIMEOUT + 3 * round_trip;
        let request = ClientRequestBuilder::new(url)
            .with_sub_protocol(PROTOCOL)
            .with_header("User-Agent", USER_AGENT);
        let mut upgraded = client_with_config(request, stream, Some(socket_config()));
        loop {
            upgraded = match upgraded {
                Ok((socket, _)) => {
                    return Ok(Self {
                        socket,
                        poll,
                        deadline,
                        round_trip,
                    });
                }
                Err(HandshakeError::Failure(error)) => return Err(Broken::NoMember(error.into())),
                Err(HandshakeError::Interrupted(begun)) => {
                    wait(poll, deadline, Duration::MAX)?;
                    begun.handshake()
                }
            }
        }
    }

    /// Encrypts the connection, and returns the unchecked proof of the member's identity.
    pub(crate) fn encrypt(&mut self) -> Result<(Channel, Vec<u8>), Broken> {
        let (handshake, first) = Handshake::begin().ok_or(Broken::Stranger)?;
        self.send([first])?;
        self.allow_silence(HANDSHAKE_TIMEOUT);
        let mut channel = handshake.finish(&self.receive()?).ok_or(Broken::Stranger)?;
        let proof = loop {
            if let Some(proof) = channel.open(&self.receive()?)? {
                break proof;
            }
        };
        Ok((channel, proof))
    }

    pub(crate) fn wait(&mut self, timeout: Duration) -> io::Result<()> {
        wait(self.poll, self.deadline, timeout)
    }

    pub(crate) fn allow_silence(&mut self, patience: Duration) {
        self.deadline = uptime() + patience + 2 * self.round_trip;
    }

    /// Queues frames. [`try_receive`](Self::try_receive) sends the part that has to wait.
    pub(crate) fn send(&mut self, frames: impl IntoIterator<Item = Vec<u8>>) -> io::Result<()> {
        frames
            .into_iter()
            .try_for_each(|it| unless_blocked(self.socket.write(Message::binary(it))).map(drop))
    }

    pub(crate) fn try_receive(&mut self) -> io::Result<Option<tungstenite::Bytes>> {
        unless_blocked(self.socket.flush())?;
        while let Some(message) = unless_blocked(self.socket.read())? {
            if let Message::Binary(frame) = message {
                return Ok(Some(frame));
            }
        }
        Ok(None)
    }

    fn receive(&mut self) -> io::Result<tungstenite::Bytes> {
        loop {
            match self.try_receive()? {
                Some(frame) => return Ok(frame),
                None => wait(self.poll, self.deadline, Duration::MAX)?,
            }
        }
    }
}

fn unless_blocked<T>(result: tungstenite::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(tungstenite::Error::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
        result => result.map(Some).map_err(io::Error::other),
    }
}

/// Waits for the socket, the waker or the timeout, and fails after the deadline.
fn wait(poll: &mut Poll, deadline: Duration, timeout: Duration) -> io::Result<()> {
    let left = deadline
        .checked_sub(uptime())
        .ok_or(io::ErrorKind::TimedOut)?;
    match poll.poll(&mut Events::with_capacity(4), Some(left.min(timeout))) {
        Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(()),
        polled => polled,
    }
}
