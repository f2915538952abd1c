//! A minimal HTTP client, with which a test can choose every byte of a request.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::Value;
use tokio::net::TcpStream;

use crate::described;

/// The answer to a request.
#[derive(Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: Vec<u8>,
    /// The head in its original case.
    sent_head: String,
}

impl Reply {
    /// Returns the value of a header field by its name in lower case.
    pub(crate) fn field(&self, name: &str) -> Option<String> {
        let fields = self.sent_head.lines();
        let fields = fields.filter_map(|line| line.split_once(": "));
        let mut fields = fields.filter(|(of, _)| of.eq_ignore_ascii_case(name));
        fields.next().map(|(_, value)| value.to_owned())
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap()
    }

    /// Returns the status and the error code, such as `404 not_found`.
    pub(crate) fn refusal(&self) -> String {
        let code = self.json()["error"]["code"].as_str().unwrap().to_owned();
        assert!(!self.message().is_empty());
        format!("{} {code}", self.status)
    }

    /// Returns the message of a refusal.
    pub(crate) fn message(&self) -> String {
        let message = &self.json()["error"]["message"];
        message.as_str().unwrap().to_owned()
    }

    /// Returns the JSON of an answer that must be successful.
    #[track_caller]
    pub(crate) fn good(&self) -> Value {
        let text = String::from_utf8_lossy(&self.body);
        assert_eq!(self.status, 200, "{text}");
        self.json()
    }
}

/// Returns the head of a request with a token, after which the server closes the connection.
pub(crate) fn head(to: SocketAddr, token: &str, method: &str, path: &str, more: &str) -> String {
    let more = format!("Authorization: Bearer {token}\r\n{more}");
    format!("{method} {path} HTTP/1.1\r\nHost: {to}\r\nConnection: close\r\n{more}\r\n")
}

/// Sends a head and a body unchanged, and reads until the server closes the connection.
pub(crate) async fn raw(address: SocketAddr, head: &str, body: &[u8]) -> Reply {
    let stream = TcpStream::connect(address).await.unwrap();
    write_all(&stream, head.as_bytes()).await;
    write_all(&stream, body).await;
    let mut bytes = Vec::new();
    while let Some(more) = read(&stream).await {
        bytes.extend(more);
    }
    let end = bytes.windows(4).position(|four| four == b"\r\n\r\n");
    let end = end.unwrap();
    let sent_head = String::from_utf8(bytes[..end].to_vec()).unwrap();
    let answer = sent_head.to_lowercase();
    let reply = Reply {
        sent_head,
        status: status_of(&answer),
        body: bytes.split_off(end + 4),
        head: answer,
    };
    described::compare(head, &reply);
    reply
}

/// A connection over HTTP/2.
pub(crate) struct Http2(http2::SendRequest<Full<Bytes>>);

impl Http2 {
    pub(crate) async fn open(address: SocketAddr) -> Self {
        let stream = TokioIo::new(TcpStream::connect(address).await.unwrap());
        let (client, connection) = http2::handshake(TokioExecutor::new(), stream)
            .await
            .unwrap();
        tokio::spawn(connection);
        Self(client)
    }

    /// Sends a request, and returns the status and the text of the answer.
    pub(crate) async fn send(
        &mut self,
        method: &str,
        url: &str,
        token: &str,
        body: Bytes,
    ) -> (u16, String) {
        let request = hyper::Request::builder().method(method).uri(url);
        let request = request.header("authorization", format!("Bearer {token}"));
        let answer = self.0.send_request(request.body(Full::new(body)).unwrap());
        let answer = answer.await.unwrap();
        let status = answer.status().as_u16();
        let text = answer.into_body().collect().await.unwrap().to_bytes();
        (status, String::from_utf8(text.to_vec()).unwrap())
    }
}

/// An event stream after its head was read.
pub(crate) struct Stream {
    stream: TcpStream,
    read: String,
}

impl Stream {
    pub(crate) async fn open(address: SocketAddr, request: &str) -> (u16, Self) {
        let stream = TcpStream::connect(address).await.unwrap();
        write_all(&stream, request.as_bytes()).await;
        let mut this = Self {
            stream,
            read: String::new(),
        };
        let head = this.until("\r\n\r\n").await.unwrap();
        // Proxies must not hold events back.
        let is_events = head.contains("text/event-stream");
        assert_eq!(head.contains("x-accel-buffering: no"), is_events);
        (status_of(&head), this)
    }

    /// Returns the text up to `end`, or `None` if the server closes the connection before.
    pub(crate) async fn until(&mut self, end: &str) -> Option<String> {
        loop {
            if let Some(at) = self.read.find(end) {
                let rest = self.read.split_off(at + end.len());
                return Some(std::mem::replace(&mut self.read, rest));
            }
            let bytes = read(&self.stream).await?;
            self.read.push_str(std::str::from_utf8(&bytes).unwrap());
        }
    }
}

/// Writes all bytes, or as many as the server reads.
async fn write_all(stream: &TcpStream, mut bytes: &[u8]) {
    while !bytes.is_empty() {
        stream.writable().await.unwrap();
        match stream.try_write(bytes) {
            Ok(count) => bytes = &bytes[count..],
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(_) => return,
        }
    }
}

/// Returns the next bytes, or `None` at the end.
async fn read(stream: &TcpStream) -> Option<Vec<u8>> {
    let mut bytes = vec![0; 65_536];
    loop {
        let readable = tokio::time::timeout(PATIENCE, stream.readable());
        readable.await.unwrap().unwrap();
        match stream.try_read(&mut bytes) {
            Ok(0) => return None,
            Ok(count) => {
                bytes.truncate(count);
                return Some(bytes);
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(_) => return None,
        }
    }
}

/// More time than any answer takes.
const PATIENCE: Duration = Duration::from_secs(20);

fn status_of(head: &str) -> u16 {
    head.split(' ').nth(1).unwrap().parse().unwrap()
}
