//! The client's connections to the HTTP API.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use meshwork_base::locked::Locked;

use ureq::config::Config;
use ureq::unversioned::resolver::DefaultResolver;
use ureq::unversioned::transport::{
    Buffers, ConnectionDetails, Connector, LazyBuffers, NextTimeout, Transport,
};
use ureq::{Agent, Error, Timeout};

/// Opens connections that can receive an answer before the request is complete. It remembers the
/// last one.
#[derive(Clone, Debug, Default)]
pub(super) struct Dialler {
    last: Arc<Locked<Option<TcpStream>>>,
}

impl Dialler {
    /// An HTTP client that uses such connections.
    pub(super) fn agent(&self, config: Config) -> Agent {
        Agent::with_parts(config, self.clone(), DefaultResolver::default())
    }

    /// Returns the connection that was opened last, unless it was already taken.
    pub(super) fn take(&self) -> Option<TcpStream> {
        self.last.lock().take()
    }
}

impl Connector for Dialler {
    type Out = Line;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        _: Option<()>,
    ) -> Result<Option<Line>, Error> {
        let address = details.addrs.first().ok_or(Error::HostNotFound)?;
        let stream = TcpStream::connect_timeout(address, CONNECT_MAX)?;
        stream.set_nodelay(true)?;
        let last = stream.try_clone()?;
        *self.last.lock() = Some(last);
        let config = details.config;
        let buffers = LazyBuffers::new(config.input_buffer_size(), config.output_buffer_size());
        Ok(Some(Line {
            stream,
            buffers,
            refused: false,
        }))
    }
}

/// A connection to a peer that may stop reading before the request is complete.
///
/// The peer has then sent an answer with the reason. A "broken pipe" error would hide that reason,
/// so a failed write is not an error here.
#[derive(Debug)]
pub(super) struct Line {
    stream: TcpStream,
    buffers: LazyBuffers,
    refused: bool,
}

impl Transport for Line {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        if self.refused {
            return Ok(());
        }
        let timeout = timeout.for_write();
        unless_reset(self.stream.set_write_timeout(patience(&timeout)))?;
        let output = self.buffers.output().get(..amount).unwrap_or_default();
        match self.stream.write_all(output) {
            Err(error) if hung_up(&error) => {
                self.refused = true;
                Ok(())
            }
            sent => sent.map_err(|error| named(error, &timeout)),
        }
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        let timeout = timeout.for_read();
        unless_reset(self.stream.set_read_timeout(patience(&timeout)))?;
        let room = self.buffers.input_append_buf();
        let read = loop {
            match self.stream.read(room) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error)
                    if is_late(&error)
                        && timeout.reason == Timeout::PerRead
                        && !is_frozen(&self.stream, MARGIN) => {}
                read => break read.map_err(|error| named(error, &timeout))?,
            }
        };
        self.buffers.input_appended(read);
        Ok(read > 0)
    }

    /// Whether the connection can carry another request. The node sends nothing between two
    /// requests, so any data or end of the stream means that it closes the connection.
    fn is_open(&mut self) -> bool {
        let said = self
            .stream
            .set_nonblocking(true)
            .and_then(|()| self.stream.peek(&mut [0]));
        let is_quiet = said.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
        !self.refused && is_quiet && self.stream.set_nonblocking(false).is_ok()
    }
}

fn patience(timeout: &NextTimeout) -> Option<Duration> {
    timeout.not_zero().map(|time| *time)
}

/// Ignores the error with which macOS refuses options on a reset connection. Such a connection
/// never blocks, and its buffer may still hold the node's answer.
fn unless_reset(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => Ok(()),
        result => result,
    }
}

/// Whether the node leaves a request unanswered that needs its main task, but no other member.
/// A node that refuses the connection is stopping, and ends its open requests by itself.
fn is_frozen(waiting: &TcpStream, patience: Duration) -> bool {
    let probe = || {
        let mut stream = TcpStream::connect_timeout(&waiting.peer_addr()?, patience)?;
        stream.set_read_timeout(Some(patience))?;
        stream.write_all(b"GET /ready HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
        stream.read_exact(&mut [0])
    };
    probe().is_err_and(|error| is_late(&error))
}

/// The system reports an expired timeout as "would block".
fn is_late(error: &io::Error) -> bool {
    [io::ErrorKind::WouldBlock, io::ErrorKind::TimedOut].contains(&error.kind())
}

fn named(error: io::Error, timeout: &NextTimeout) -> Error {
    if is_late(&error) {
        return Error::Timeout(timeout.reason);
    }
    Error::Io(error)
}

fn hung_up(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset
    )
}

/// The time that the node may take beyond the timeout of a request.
pub(super) const MARGIN: Duration = Duration::from_secs(10);
/// Short, because the node runs on this machine.
const CONNECT_MAX: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_waits_while_the_node_answers_probes() {
        let node = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, short) = (node.local_addr().unwrap(), Duration::from_millis(20));
        let config = Agent::config_builder().proxy(None);
        let agent = Dialler::default().agent(config.timeout_per_read(Some(short)).build());
        let client = std::thread::spawn(move || agent.get(format!("http://{address}")).call());
        let request_and_probe = [(); 2].map(|()| node.accept().unwrap().0);
        for mut stream in &request_and_probe {
            stream.write_all(b"HTTP/1.1 204 OK\r\n\r\n").unwrap();
        }
        assert_eq!(client.join().unwrap().unwrap().status(), 204);
        assert!(is_frozen(&TcpStream::connect(address).unwrap(), short));
    }
}
