//! The HTTP client of a node, with and without TLS.

use std::fmt::{self, Display};
use std::io;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_rustls::pki_types::ServerName;
use futures_rustls::rustls::crypto::aws_lc_rs;
use futures_rustls::rustls::{ClientConfig, RootCertStore};
use futures_rustls::{TlsConnector, TlsStream};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::handshake;
use hyper::http::{HeaderValue, Request, StatusCode, Uri, header};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};
use tokio_util::compat::{Compat, FuturesAsyncReadCompatExt, TokioAsyncReadCompatExt};
use tokio_util::either::Either;
use tower_service::Service;

use crate::WebProxies;

/// An HTTP client that follows no redirects and limits the length of answers.
#[derive(Clone, Debug, Default)]
pub struct WebClient {
    tls: Arc<OnceLock<Trust>>,
    proxies: Option<Arc<WebProxies>>,
}

/// The answer of a server.
#[derive(Debug)]
pub struct WebAnswer {
    pub status: StatusCode,
    /// The time to wait before the next request, as the server demands.
    pub pause: Option<Duration>,
    /// The body, up to the allowed length.
    pub body: Vec<u8>,
}

/// A request without an answer.
#[derive(Debug)]
pub enum FailAsk {
    /// The server did not receive the request.
    Unreached(String),
    /// The connection was lost.
    Unanswered(String),
    /// No answer arrived in time.
    Late,
}

/// The certificate authorities that this machine trusts.
#[derive(Clone)]
struct Trust(TlsConnector);

pub(crate) type AskedStream = Either<TcpStream, Compat<TlsStream<Compat<TcpStream>>>>;

pub(crate) const AGENT: HeaderValue = HeaderValue::from_static(meshwork_leaf::proxy::USER_AGENT);

impl WebClient {
    /// Returns a client that follows `HTTPS_PROXY` and `NO_PROXY`.
    pub fn with_proxies() -> Self {
        Self {
            proxies: Some(Arc::new(WebProxies::of_environment())),
            ..Self::default()
        }
    }

    /// Returns a client that uses this configuration instead of the authorities of the machine.
    pub(crate) fn with_tls(self, config: ClientConfig) -> Self {
        let tls = Arc::new(Trust(TlsConnector::from(Arc::new(config))).into());
        Self { tls, ..self }
    }

    /// Sends a request to the server in the URL. The answer contains slightly more than `bytes_max`
    /// bytes of the body at most.
    pub async fn ask(
        &self,
        (url, mut request): (&Uri, Request<Full<Bytes>>),
        deadline: Instant,
        bytes_max: usize,
    ) -> Result<WebAnswer, FailAsk> {
        request
            .headers_mut()
            .entry(header::USER_AGENT)
            .or_insert(AGENT);
        let unreached =
            |why: &dyn Display| FailAsk::Unreached(format!("{url} cannot be reached: {why}"));
        let stream = timeout_at(deadline, self.connect(url)).await;
        let stream = stream.map_err(|_late| unreached(&"no answer arrived in time"))?;
        let stream = stream.map_err(|error| unreached(&error))?;
        let answer = exchange(stream, request, (deadline, bytes_max)).await;
        let unanswered = |error| FailAsk::Unanswered(format!("{url} did not answer: {error}"));
        answer.map_err(unanswered)?.ok_or(FailAsk::Late)
    }

    async fn reach(&self, url: &Uri) -> io::Result<TcpStream> {
        if let Some(proxies) = &self.proxies
            && let Some(tunnel) = proxies.tunnel(url).await
        {
            return tunnel;
        }
        // The connector tries several addresses with a short delay, so that a dead one does not
        // block the others.
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.set_nodelay(true);
        let reached = connector.call(url.clone()).await;
        Ok(reached.map_err(io::Error::other)?.into_inner())
    }

    pub(crate) async fn connect(&self, url: &Uri) -> io::Result<AskedStream> {
        let stream = self.reach(url).await?;
        if url.scheme_str() != Some("https") {
            return Ok(Either::Left(stream));
        }
        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let server = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let Trust(tls) = self.tls.get_or_init(Trust::of_system);
        let secured = tls.connect(server, stream.compat()).await?;
        Ok(Either::Right(TlsStream::from(secured).compat()))
    }
}

impl Trust {
    fn of_system() -> Self {
        let found = rustls_native_certs::load_native_certs();
        for error in &found.errors {
            tracing::warn!(%error, "some of this machine's certificates cannot be read");
        }
        let mut roots = RootCertStore::empty();
        let (known, _) = roots.add_parsable_certificates(found.certs);
        if known == 0 {
            tracing::warn!(
                "this machine has no certificates of authorities, so https fails: install them (on Debian, the package `ca-certificates`)"
            );
        }
        let mut config =
            ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
                .with_safe_default_protocol_versions()
                .expect("the provider has ciphers for both versions")
                .with_root_certificates(roots)
                .with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Self(TlsConnector::from(Arc::new(config)))
    }
}

impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Trust").finish_non_exhaustive()
    }
}

/// Sends the request and reads the answer up to the allowed length. Returns `None` if the answer
/// does not begin in time.
async fn exchange(
    stream: AskedStream,
    request: Request<Full<Bytes>>,
    (deadline, bytes_max): (Instant, usize),
) -> hyper::Result<Option<WebAnswer>> {
    let (mut asks, connection) = handshake(TokioIo::new(stream)).await?;
    let mut answers = pin!(async move {
        let Ok(answer) = timeout_at(deadline, asks.send_request(request)).await else {
            return Ok(None);
        };
        let (head, mut rest) = answer?.into_parts();
        let mut body = Vec::new();
        // The head contains the result. An incomplete or endless body does not change it.
        while body.len() <= bytes_max
            && let Ok(Some(Ok(frame))) = timeout_at(deadline, rest.frame()).await
        {
            if let Ok(data) = frame.into_data() {
                body.extend(data);
            }
        }
        let pause = head.headers.get(header::RETRY_AFTER);
        let pause = pause.and_then(|pause| pause.to_str().ok()?.parse().ok());
        Ok(Some(WebAnswer {
            status: head.status,
            pause: pause.map(Duration::from_secs),
            body,
        }))
    });
    tokio::select! {
        answer = &mut answers => answer,
        // The part of the answer that has arrived is still used.
        _ = connection => answers.await,
    }
}
