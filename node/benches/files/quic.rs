//! Copies files over a plain QUIC stream, with the same crates and ciphers as a node.
//!
//! The sender reads each file into a stream of its own, and the receiver writes and flushes it.
//! Neither computes a hash. Each side is this program, started again with its role.

use std::fs::{self, File};
use std::io::{Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::Command;

use futures::future::poll_fn;
use futures::{AsyncReadExt, AsyncWriteExt};
use libp2p::core::Endpoint;
use libp2p::core::muxing::StreamMuxerExt;
use libp2p::core::transport::{DialOpts, ListenerId, PortUse, Transport, TransportEvent};
use libp2p::identity::Keypair;
use libp2p::{Multiaddr, quic};

/// The environment variables with the folder of the sender or the receiver.
pub(crate) const SEND: &str = "MESHWORK_BENCH_QUIC_SEND";
pub(crate) const RECEIVE: &str = "MESHWORK_BENCH_QUIC_RECEIVE";
const ADDRESS: &str = "/ip4/127.0.0.1/udp/9001/quic-v1";
const PIECE_BYTES: usize = 256 << 10;

/// Returns the command that starts one side with its folder.
pub(crate) fn side(role: &str, folder: &Path) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.env(role, folder);
    command
}

/// Runs this process as one side if it was started as one. Returns whether it was.
pub(crate) fn run_side() -> bool {
    let [sent, received] = [SEND, RECEIVE].map(|role| std::env::var_os(role).map(PathBuf::from));
    let runtime = || tokio::runtime::Runtime::new().unwrap();
    match (sent, received) {
        (Some(folder), _) => runtime().block_on(send(&folder)),
        (None, Some(folder)) => runtime().block_on(receive(&folder)),
        (None, None) => return false,
    }
    true
}

fn transport() -> (quic::tokio::Transport, Multiaddr) {
    let config = quic::Config::new(&Keypair::generate_ed25519());
    (quic::GenTransport::new(config), ADDRESS.parse().unwrap())
}

async fn send(folder: &Path) {
    let (mut transport, address) = transport();
    let options = DialOpts {
        role: Endpoint::Dialer,
        port_use: PortUse::New,
    };
    let (_, mut connection) = transport.dial(address, options).unwrap().await.unwrap();
    let (mut open, mut piece) = (vec![folder.to_owned()], vec![0; PIECE_BYTES]);
    while let Some(path) = open.pop() {
        if let Ok(entries) = fs::read_dir(&path) {
            open.extend(entries.map(|entry| entry.unwrap().path()));
            continue;
        }
        let stream = poll_fn(|context| connection.poll_outbound_unpin(context));
        let mut stream = stream.await.unwrap();
        let name = path.strip_prefix(folder).unwrap().as_os_str().as_bytes();
        let length = u8::try_from(name.len()).unwrap();
        stream.write_all(&[&[length], name].concat()).await.unwrap();
        let mut file = File::open(&path).unwrap();
        while let count @ 1.. = file.read(&mut piece).unwrap() {
            stream.write_all(&piece[..count]).await.unwrap();
        }
        stream.close().await.unwrap();
        stream.read_to_end(&mut Vec::new()).await.unwrap();
    }
    connection.close().await.unwrap();
}

async fn receive(folder: &Path) {
    let (mut transport, address) = transport();
    transport.listen_on(ListenerId::next(), address).unwrap();
    loop {
        let event = poll_fn(|context| Pin::new(&mut transport).poll(context));
        if let TransportEvent::Incoming { upgrade, .. } = event.await {
            let (_, connection) = upgrade.await.unwrap();
            tokio::spawn(accept(connection, folder.to_owned()));
        }
    }
}

async fn accept(mut connection: quic::Connection, folder: PathBuf) {
    while let Ok(stream) = poll_fn(|context| connection.poll_inbound_unpin(context)).await {
        let (folder, runtime) = (folder.clone(), tokio::runtime::Handle::current());
        tokio::task::spawn_blocking(move || runtime.block_on(store(stream, &folder)));
    }
}

async fn store(mut stream: quic::Stream, folder: &Path) {
    let mut length = [0];
    stream.read_exact(&mut length).await.unwrap();
    let mut name = vec![0; length[0].into()];
    stream.read_exact(&mut name).await.unwrap();
    let path = folder.join(String::from_utf8(name).unwrap());
    let (new, mut piece) = (path.with_extension("new"), vec![0; PIECE_BYTES]);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    let mut file = File::create(&new).unwrap();
    while let count @ 1.. = stream.read(&mut piece).await.unwrap() {
        file.write_all(&piece[..count]).unwrap();
    }
    file.sync_all().unwrap();
    fs::rename(new, path).unwrap();
    stream.close().await.unwrap();
}
