//! The socket on which a server accepts connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use meshwork_node::internals::driver::Limits;
use socket2::SockRef;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::OwnedSemaphorePermit;

/// Listens on this address. Returns the actual address, because the system chooses the port if it
/// is 0.
pub(super) fn bind(address: SocketAddr) -> io::Result<(TcpListener, SocketAddr)> {
    let listener = std::net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    SockRef::from(&listener).listen(BACKLOG)?;
    let address = listener.local_addr()?;
    Ok((TcpListener::from_std(listener)?, address))
}

/// Returns the next connection with its permit, one of a limited number.
pub(super) async fn accept(
    listener: &TcpListener,
    limits: &Limits,
) -> (TcpStream, OwnedSemaphorePermit) {
    loop {
        if limits.connections.available_permits() == 0 {
            limits.crowded.notify_waiters();
        }
        let place = Arc::clone(&limits.connections).acquire_owned();
        let Ok(place) = tokio::time::timeout(CROWDED_IDLE, place).await else {
            continue;
        };
        let place = place.expect("the semaphore is never closed");
        match listener.accept().await {
            Ok((stream, _)) => return (stream, place),
            Err(error) => {
                // The process is most likely out of file descriptors, and an immediate retry would
                // spin.
                tracing::warn!(%error, "accepting a connection failed");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

/// How long a connection may be idle while no further one can be accepted.
pub(super) const CROWDED_IDLE: Duration = Duration::from_secs(1);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The number of connections that the system completes before the server accepts them. After a
/// proxy restarts, all clients connect at once, and with the usual backlog of 128 many of them time
/// out. The system may set a lower limit (`net.core.somaxconn`).
const BACKLOG: i32 = 4_096;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn clients_that_connect_at_once_need_not_wait_for_the_server() {
        meshwork_base::platform::raise_descriptor_limit();
        let waiting_clients = |address| {
            let connect =
                |_| std::net::TcpStream::connect_timeout(&address, Duration::from_millis(500));
            let clients: Vec<_> = (0..500).map(connect).map_while(Result::ok).collect();
            clients.len()
        };

        // The system caps each backlog, at 128 on macOS. This listener reveals the cap.
        let greediest = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        SockRef::from(&greediest).listen(i32::MAX).unwrap();
        let possible = waiting_clients(greediest.local_addr().unwrap());
        assert!(possible >= 128, "{possible}");

        let (_listener, address) = bind(([127, 0, 0, 1], 0).into()).unwrap();
        assert_eq!(waiting_clients(address), possible);
    }
}
