//! Links by WebSocket, and other clients that connect to the same port.

use std::sync::Arc;

use futures::future::select;
use libp2p::core::Endpoint;
use libp2p::core::transport::{DialOpts as WayOpts, PortUse, Transport as _};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio_util::compat::{FuturesAsyncReadCompatExt, TokioAsyncReadCompatExt};

use super::*;
use crate::web::{WebDialer, WebDoor, WebProxies, connector, web_at};

/// Starts a node that also listens by TCP. This fails if another program uses the TCP port with the
/// number of the UDP port.
async fn start(config: NetConfig) -> Node {
    loop {
        let home = Node::start(config.clone()).await;
        if TcpStream::connect(home.addr).await.is_ok() {
            return home;
        }
        home.net.shutdown().await;
    }
}

/// Connects a member that only uses a WebSocket.
async fn come(home: &mut Node, at: SocketAddr) -> (JoinHandle<()>, Stream) {
    let place = NamedPlace {
        at,
        name: Some("cloud.example".into()),
    };
    raw_member_by(web_at(place), home, &key(2), 5).await
}

/// Transfers frames of different sizes in both directions.
async fn talk(home: &mut Node, gossip: &mut Stream) {
    let long = vec![7; 1 << 20];
    for payload in [&b"short"[..], &long] {
        let frame = framed(Kind::Payload, payload);
        speak(gossip, &frame).await;
        assert!(home.frame().await.2 == payload);
        let answer = Bytes::from(payload.to_vec());
        let sent = home.net.send(key(2).node_id(), Class::Gossip, answer);
        sent.unwrap();
        let back = timeout(DEADLINE, next_payload(gossip)).await.unwrap();
        assert!(back == payload);
    }
}

/// Skips the flow reports that a node sends between its payloads.
async fn next_payload(gossip: &mut Stream) -> Vec<u8> {
    loop {
        let mut header = [0; Header::BYTES];
        gossip.read_exact(&mut header).await.unwrap();
        let header = Header::decode(header, u32::MAX).unwrap();

        let mut contents = vec![0; header.bytes as usize];
        gossip.read_exact(&mut contents).await.unwrap();
        if header.kind == Kind::Payload {
            return contents;
        }
    }
}

#[tokio::test]
async fn a_member_comes_as_web_pages_do_and_is_known_to() {
    let mut home = start(config(1, 1)).await;
    let at = home.addr;
    let (raw, mut gossip) = come(&mut home, at).await;
    let path = home.net.path(key(2).node_id()).unwrap();
    assert!(path.web && path.tcp, "{path:?}");
    talk(&mut home, &mut gossip).await;
    raw.abort();
    home.down(key(2).node_id()).await;

    let mut plain = Node::member(3).await;
    let by_tcp = transport::tcp_at(at);
    let (raw, _gossip) = raw_member_by(by_tcp, &mut home, &key(2), 5).await;
    let path = home.net.path(key(2).node_id()).unwrap();
    assert!(path.tcp && !path.web, "{path:?}");
    plain.reach(&home);
    plain.up(home.id).await;
    raw.abort();
}

/// Starts a web server that terminates TLS, and forwards the contents to a node.
async fn web_server(to: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    tokio::spawn(async move {
        let tls = WebDoor::default();
        loop {
            let (from, _) = listener.accept().await.unwrap();
            let from = tls.tls().unwrap().accept(from.compat()).await.unwrap();
            let mut to = TcpStream::connect(to).await.unwrap();
            tokio::spawn(async move { copy_bidirectional(&mut from.compat(), &mut to).await });
        }
    });
    at
}

#[tokio::test]
async fn a_node_may_stand_behind_a_web_server() {
    let mut home = start(config(1, 1)).await;
    let at = web_server(home.addr).await;
    let (raw, mut gossip) = come(&mut home, at).await;
    assert!(home.net.path(key(2).node_id()).unwrap().web);
    talk(&mut home, &mut gossip).await;
    raw.abort();
}

#[tokio::test]
async fn a_peer_that_is_gone_behind_a_proxy_which_stays_is_noticed() {
    let mut watchful = config(1, 1);
    watchful.limits.keep_alive = Duration::from_millis(200);
    watchful.limits.idle_timeout = Duration::from_millis(2_000);
    let mut home = start(watchful).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (at, to) = (listener.local_addr().unwrap(), home.addr);
    let gone = Arc::new(Notify::new());
    let told = Arc::clone(&gone);
    let proxy = tokio::spawn(async move {
        let (mut from, _) = listener.accept().await.unwrap();
        let mut to = TcpStream::connect(to).await.unwrap();
        let copied = Box::pin(copy_bidirectional(&mut from, &mut to));
        select(copied, Box::pin(told.notified())).await;
        // Keeps both connections open.
        std::future::pending::<()>().await;
    });
    let (raw, mut gossip) = come(&mut home, at).await;
    let speaks = Box::pin(async {
        loop {
            let sign = framed(Kind::Ping, &[]);
            speak(&mut gossip, &sign).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    });
    let down = Box::pin(home.down(key(2).node_id()));
    let quiet = timeout(Duration::from_secs(3), select(down, speaks));
    assert!(quiet.await.is_err(), "a peer that pings stays");
    gone.notify_one();
    home.down(key(2).node_id()).await;
    proxy.abort();
    raw.abort();
}

/// Starts a proxy that sends `answer`, and always connects to `to` instead of the requested
/// address. The task returns the request.
async fn company_proxy(answer: &'static str, to: SocketAddr) -> (String, JoinHandle<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://me:secret@{}", listener.local_addr().unwrap());
    let asked = tokio::spawn(async move {
        let (mut from, _) = listener.accept().await.unwrap();
        let mut request = Vec::new();
        while !request.ends_with(b"\r\n\r\n") {
            request.push(from.read_u8().await.unwrap());
        }
        from.write_all(answer.as_bytes()).await.unwrap();
        let mut to = TcpStream::connect(to).await.unwrap();
        tokio::spawn(async move { copy_bidirectional(&mut from, &mut to).await });
        String::from_utf8(request).unwrap()
    });
    (url, asked)
}

#[tokio::test]
async fn a_proxy_is_asked_by_name_and_its_refusal_is_heard() {
    let home = start(config(1, 1)).await;
    let place = NamedPlace {
        at: "0.0.0.0:443".parse().unwrap(),
        name: Some("cloud.example".into()),
    };
    let options = || WayOpts {
        role: Endpoint::Dialer,
        port_use: PortUse::New,
    };
    for (answer, is_let_through) in [
        ("HTTP/1.0 200 Connection established\r\n\r\n", true),
        ("HTTP/1.1 407 Proxy Authentication Required\r\n\r\n", false),
    ] {
        let (proxy, asked) = company_proxy(answer, home.addr).await;
        let limits = NetLimits::default();
        let mut dialer = WebDialer::new(&limits, WebProxies::all_by(&proxy));
        let dialed = dialer.dial(web_at(place.clone()), options()).unwrap();
        let dialed = timeout(DEADLINE, dialed).await.unwrap();
        assert_eq!(dialed.is_ok(), is_let_through, "{answer}");
        let asked = asked.await.unwrap();
        assert!(asked.starts_with("CONNECT cloud.example:443 HTTP/1.1\r\n"));
        assert!(asked.contains("Proxy-Authorization: Basic bWU6c2VjcmV0\r\n"));
        if let Ok(mut stream) = dialed {
            let hello = b"\x13/multistream/1.0.0\n";
            stream.write_all(hello).await.unwrap();
            stream.flush().await.unwrap();
            let mut answer = [0; 20];
            let read = stream.read_exact(&mut answer);
            timeout(DEADLINE, read).await.unwrap().unwrap();
            assert_eq!(&answer, hello);
        }
    }
}

/// Sends bytes to a node, and returns everything that it answers.
async fn say(home: &Node, said: &[u8]) -> String {
    let mut stream = TcpStream::connect(home.addr).await.unwrap();
    stream.write_all(said).await.unwrap();
    let mut answer = Vec::new();
    let read = stream.read_to_end(&mut answer);
    // The connection may end with an error, because the node has not read all of the data.
    drop(timeout(DEADLINE, read).await.expect("closed in time"));
    String::from_utf8_lossy(&answer).into_owned()
}

#[tokio::test]
async fn strangers_hear_what_this_is_if_they_ask_and_are_dropped_in_time() {
    let mut impatient = config(1, 1);
    impatient.limits.handshake_timeout = Duration::from_millis(300);
    let home = start(impatient).await;
    for asked in [
        "GET / HTTP/1.1\r\nHost: cloud.example\r\n\r\n",
        "HEAD / HTTP/1.1\r\n\r\n",
        "GET /meshwork HTTP/1.0\r\nUpgrade: websocket\r\n\r\n",
        "NONSENSE\r\n\r\n",
    ] {
        let answer = say(&home, asked.as_bytes()).await;
        assert!(answer.starts_with("HTTP/1.1 426 "), "{asked}: {answer}");
        assert!(answer.contains("This is a Meshwork node"), "{answer}");
    }
    let half_a_hello = [22, 3, 1, 1, 0, 1, 0, 0, 252, 3, 3, 7, 7, 7];
    let endless = [b"GET / HTTP/1.1\r\nCookie: ", &[b'x'; 100_000][..]].concat();
    for said in [&b""[..], b"\0\0\0", &half_a_hello, b"GET / HT", &endless] {
        assert_eq!(say(&home, said).await, "", "{:?}", said.get(..9));
    }
}

#[tokio::test]
async fn a_crowd_of_slow_strangers_keeps_no_member_out() {
    // This process holds both ends of each connection.
    meshwork_base::platform::raise_descriptor_limit();
    let mut home = start(config(1, 1)).await;
    let at = home.addr;
    let mut crowd = Vec::new();
    for n in 0..150 {
        let mut stranger = TcpStream::connect(at).await.unwrap();
        let said = [&b""[..], &[22, 3, 1, 1, 0], b"GET / HTTP/1.1\r\n"][n % 3];
        stranger.write_all(said).await.unwrap();
        crowd.push(stranger);
    }
    let (raw, mut gossip) = come(&mut home, at).await;
    let still_here = crowd.iter().filter(|stranger| {
        let read = stranger.try_read(&mut [0]);
        read.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
    });
    assert_eq!(still_here.count(), crowd.len(), "they were there meanwhile");
    talk(&mut home, &mut gossip).await;
    raw.abort();
}

/// Writes a certificate for this name, and its key.
fn certified(at: &WebCertificate, name: &str) -> Vec<u8> {
    let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    std::fs::write(&at.chain, made.cert.pem()).unwrap();
    std::fs::write(&at.key, made.key_pair.serialize_pem()).unwrap();
    made.cert.der().to_vec()
}

/// Returns the TLS certificate that a node presents.
async fn shown(home: &Node) -> Vec<u8> {
    let stream = TcpStream::connect(home.addr).await.unwrap();
    let name = "cloud.example".try_into().unwrap();
    let connected = connector().connect(name, stream.compat());
    let secured = timeout(DEADLINE, connected).await.unwrap().unwrap();
    let (_, tls) = secured.get_ref();
    tls.peer_certificates().unwrap()[0].to_vec()
}

#[tokio::test]
async fn an_own_certificate_is_shown_and_read_again_when_it_was_renewed() {
    let folder = tempfile::tempdir().unwrap();
    let own = WebCertificate {
        chain: folder.path().join("fullchain.pem"),
        key: folder.path().join("privkey.pem"),
    };
    let mut wanted = config(1, 1);
    wanted.limits.certificate = Some(own.clone());
    let refused = Net::start(wanted.clone()).unwrap_err().to_string();
    assert!(refused.contains("fullchain.pem"), "{refused}");
    let first = certified(&own, "cloud.example");
    std::fs::write(&own.key, "no key").unwrap();
    let refused = Net::start(wanted.clone()).unwrap_err().to_string();
    assert!(
        refused.contains("privkey.pem has no private key"),
        "{refused}"
    );

    let second = certified(&own, "cloud.example");
    assert_ne!(first, second);
    let home = start(wanted).await;
    assert_eq!(shown(&home).await, second);
    let later = |path: &std::path::PathBuf, minutes: u64| {
        let file = std::fs::File::options().append(true).open(path).unwrap();
        let at = std::time::SystemTime::now() + Duration::from_secs(60 * minutes);
        file.set_modified(at).unwrap();
    };
    std::fs::write(&own.chain, "half").unwrap();
    later(&own.chain, 1);
    assert_eq!(shown(&home).await, second, "a broken chain is not used");
    let third = certified(&own, "cloud.example");
    later(&own.chain, 2);
    assert_eq!(shown(&home).await, third);
}
