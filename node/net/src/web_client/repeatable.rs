//! Requests to a distant server that may be repeated, and can therefore share connections.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::http::{Request, StatusCode, Uri, header};
use tokio::time::{Instant, timeout, timeout_at};

use super::connection::WebConnection;
use super::trust::given_trust;
use super::{AGENT, WebClient, read_body};

/// A connection that a repeatable request may use again.
#[derive(Debug)]
pub(super) struct IdleConnection {
    url: Uri,
    since: Instant,
    connection: WebConnection,
}

const CONNECT_MAX: Duration = Duration::from_secs(10);
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// An API server closes a connection after 30 s without a request.
const IDLE_MAX: Duration = Duration::from_secs(20);
/// The slowest upload, in bytes per second.
const UPLOAD_RATE_MIN: u64 = 4_000;

/// Returns a client with proxies, for which a server must show one of the certificates in a PEM
/// text, or one that they have signed. Returns `None` if the text has no certificate.
pub fn trusting(pem: &str) -> Option<WebClient> {
    let trust = Some(Arc::new(given_trust(pem)?));
    Some(WebClient {
        tls: Arc::new(trust.into()),
        ..WebClient::with_proxies()
    })
}

/// Posts a request that may be repeated to a distant server. It reuses a connection, and waits as
/// long as bytes arrive. The answer ends soon after `bytes_max` bytes.
pub async fn post_repeatable(
    client: &WebClient,
    url: &Uri,
    token: &str,
    body: Bytes,
    bytes_max: usize,
) -> io::Result<(StatusCode, Vec<u8>)> {
    let upload_time = Duration::from_secs(body.len() as u64 / UPLOAD_RATE_MIN);
    let deadline = Instant::now() + SILENCE_MAX + upload_time;
    let request = Request::post(url.path())
        .header(header::HOST, url.authority().map_or("", |it| it.as_str()))
        .header(header::USER_AGENT, AGENT)
        .header(header::CONTENT_TYPE, "application/octet-stream")
        .header(header::AUTHORIZATION, format!("Bearer {token}"))
        .body(Full::new(body))
        .map_err(io::Error::other)?;

    let (connection, answer) = loop {
        let idle = client.take_idle(url);
        let is_reused = idle.is_some();
        let mut connection = match idle {
            Some(connection) => connection,
            None => timeout(CONNECT_MAX, client.connect(url)).await??,
        };

        // The server may have closed an idle connection, so its failure means nothing.
        let answer = timeout_at(deadline, connection.send(request.clone())).await?;
        if answer.is_ok() || !is_reused {
            break (connection, answer.map_err(io::Error::other)?);
        }
    };

    let (head, rest) = answer.into_parts();
    let mut body = Vec::new();
    read_body(rest, &mut body, bytes_max, || Instant::now() + SILENCE_MAX).await?;

    // The rest of a longer answer would block the next request.
    if body.len() <= bytes_max {
        client.idle.lock().push(IdleConnection {
            url: url.clone(),
            since: Instant::now(),
            connection,
        });
    }
    Ok((head.status, body))
}

impl WebClient {
    fn take_idle(&self, url: &Uri) -> Option<WebConnection> {
        let mut idle = self.idle.lock();
        idle.retain(|it| it.since.elapsed() < IDLE_MAX);

        let latest = idle.iter().rposition(|it| it.url == *url)?;
        Some(idle.remove(latest).connection)
    }
}
