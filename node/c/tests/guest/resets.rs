//! Resets TLS connections just before the host writes to them.
//!
//! The host is suspended while its peer sends a handshake message, ends the connection and resets
//! it. The host then reads the message, and its answer fails with `EPIPE`.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use meshwork_leaf::{Leaf, LeafTicket};

use crate::host::{Host, PATIENCE, Site, until};

const RESETS: usize = 3;

pub(crate) fn survives_reset_tls_connections(mut site: Site) {
    let mut host = match site.member {
        Some(_) => reset_leaf(&mut site),
        None => reset_node(&mut site),
    };

    host.run("write parent");
    host.finish();
}

fn reset_leaf(site: &mut Site) -> Host {
    let (listener, url) = listen();
    let member = std::mem::replace(&mut site.address, url);
    let mut host = site.open();

    for _ in 0..RESETS {
        let mut leaf = accept(&listener, || host.run("nothing"));
        let mut upstream = TcpStream::connect(&member).unwrap();
        upstream.write_all(&flight(&mut leaf)).unwrap();
        reset(&host, leaf, &flight(&mut upstream));
    }

    // The next attempt shows that the leaf has handled the last reset.
    accept(&listener, || host.run("nothing"));
    host
}

fn reset_node(site: &mut Site) -> Host {
    let (listener, url) = listen();
    let ticket = LeafTicket::default().to_string();
    let leaf = Leaf::options()
        .address(url)
        .open_or_join(site.path("leaf"), ticket);
    let hello = flight(&mut accept(&listener, || ()));
    drop(leaf);

    site.fix_port();
    let host = site.open();
    let shake_hands = || {
        let mut client = TcpStream::connect(&site.address).unwrap();
        client.write_all(&hello).unwrap();
        assert_eq!(flight(&mut client)[0], hello[0], "the node speaks TLS");
    };

    for _ in 0..RESETS {
        // The first byte lets the node begin TLS. It has done so once it serves a later client.
        let mut client = TcpStream::connect(&site.address).unwrap();
        client.write_all(&hello[..1]).unwrap();
        shake_hands();

        reset(&host, client, &hello[1..]);
    }
    shake_hands();
    host
}

fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();

    let url = format!("wss://{}/meshwork", listener.local_addr().unwrap());
    (listener, url)
}

fn accept(listener: &TcpListener, mut check_alive: impl FnMut()) -> TcpStream {
    until("the leaf connects", || {
        check_alive();
        Some(listener.accept().ok()?.0)
    })
}

/// Reads the messages that a side of the handshake sends at once.
fn flight(stream: &mut TcpStream) -> Vec<u8> {
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.peek(&mut [0]).unwrap();
    // Its records may leave in several writes.
    thread::sleep(Duration::from_millis(100));

    let mut bytes = vec![0; 64 << 10];
    let count = stream.read(&mut bytes).unwrap();
    bytes.truncate(count);
    bytes
}

fn reset(host: &Host, mut stream: TcpStream, last_words: &[u8]) {
    host.while_stopped(|| {
        stream.write_all(last_words).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();

        let socket = tokio::net::TcpSocket::from_std_stream(stream);
        socket.set_zero_linger().unwrap();
    });
}
