//! Transports other than QUIC.

use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

use super::*;

/// Starts a proxy that forwards only TCP to a node.
pub(super) async fn tcp_alone(to: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (mut from, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let mut to = TcpStream::connect(to).await.unwrap();
                copy_bidirectional(&mut from, &mut to).await.ok();
            });
        }
    });
    at
}

#[tokio::test]
async fn where_udp_is_blocked_members_are_linked_and_joined_by_tcp() {
    let (mut a, mut b) = (Node::member(1).await, Node::member(2).await);
    a.net.set_addresses(b.id, vec![tcp_alone(b.addr).await]);
    a.net.want(b.id);
    linked(&mut a, &mut b).await;
    for (class, size) in Class::ALL.into_iter().zip([10, 300, 3 << 20]) {
        a.net.send(b.id, class, Bytes::from(vec![7; size])).unwrap();
        assert_eq!(b.frame().await, (a.id, class, Bytes::from(vec![7; size])));
        b.net.send(a.id, class, Bytes::from(vec![9; size])).unwrap();
        assert_eq!(a.frame().await, (b.id, class, Bytes::from(vec![9; size])));
    }
    a.net.shutdown().await;
    assert_eq!(b.down(a.id).await, DownReason::Closed);
}

#[tokio::test]
async fn a_port_that_a_program_has_by_tcp_is_taken_when_it_ends() {
    // The port must be free for UDP.
    let (program, at) = loop {
        let program = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let at = program.local_addr().unwrap();
        if std::net::UdpSocket::bind(at).is_ok() {
            break (program, at);
        }
    };
    let mut a = config(1, 1);
    a.listen = vec![at];
    let a = Node::start(a).await;
    assert_eq!(a.addr, at);
    drop(program);
    let reached = async {
        while TcpStream::connect(at).await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(DEADLINE, reached).await.unwrap();
}
