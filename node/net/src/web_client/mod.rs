//! The HTTP client of a node, for saga steps, identity providers and linked meshes.

mod connection;
pub(crate) mod repeatable;
pub(crate) mod trust;

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_rustls::rustls::ClientConfig;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::http::{HeaderValue, Request, StatusCode, Uri, header};
use meshwork_base::locked::Locked;
use tokio::time::{Instant, timeout_at};

use crate::WebProxies;
use crate::web_client::connection::{WebConnection, reach, reach_at};
use crate::web_client::repeatable::IdleConnection;
use crate::web_client::trust::machine_trust;

/// An HTTP client that follows no redirects and limits the length of answers.
#[derive(Clone, Debug, Default)]
pub struct WebClient {
    /// By default, the certificates of the machine are loaded for the first connection with TLS.
    tls: Arc<OnceLock<Option<Arc<ClientConfig>>>>,
    proxies: Option<Arc<WebProxies>>,
    idle: Arc<Locked<Vec<IdleConnection>>>,
    /// The addresses of the server, if the caller has resolved its name.
    addresses: Option<Vec<SocketAddr>>,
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

const AGENT: HeaderValue = HeaderValue::from_static(meshwork_leaf::proxy::USER_AGENT);

impl WebClient {
    /// Returns a client that follows `HTTPS_PROXY` and `NO_PROXY`.
    pub fn with_proxies() -> Self {
        Self {
            proxies: Some(Arc::new(WebProxies::of_environment())),
            ..Self::default()
        }
    }

    /// Returns a client that connects directly to these addresses, whatever the name in a URL resolves
    /// to by then. A caller can thus judge the addresses first.
    #[must_use]
    pub fn at(&self, addresses: Vec<SocketAddr>) -> Self {
        Self {
            tls: Arc::clone(&self.tls),
            addresses: Some(addresses),
            ..Self::default()
        }
    }

    /// Sends a request to the server in the URL. The answer contains slightly more than `bytes_max`
    /// bytes of the body at most.
    pub async fn ask(
        &self,
        (url, mut request): (&Uri, Request<Full<Bytes>>),
        deadline: Instant,
        bytes_max: usize,
    ) -> Result<WebAnswer, FailAsk> {
        let headers = request.headers_mut();
        headers.entry(header::USER_AGENT).or_insert(AGENT);

        // An idle connection may be closed already, which would leave the outcome unknown.
        let unreached =
            |why: &dyn Display| FailAsk::Unreached(format!("{url} cannot be reached: {why}"));
        let opened = timeout_at(deadline, self.connect(url)).await;
        let opened = opened.map_err(|_late| unreached(&"no answer arrived in time"))?;
        let mut connection = opened.map_err(|error| unreached(&error))?;

        let unanswered = |error| FailAsk::Unanswered(format!("{url} did not answer: {error}"));
        let answer = timeout_at(deadline, connection.send(request)).await;
        let answer = answer.map_err(|_late| FailAsk::Late)?.map_err(unanswered)?;
        let (head, rest) = answer.into_parts();

        // The head contains the result. An incomplete or endless body does not change it.
        let mut body = Vec::new();
        drop(read_body(rest, &mut body, bytes_max, || deadline).await);

        let pause = head.headers.get(header::RETRY_AFTER);
        let pause = pause.and_then(|pause| pause.to_str().ok()?.parse().ok());
        Ok(WebAnswer {
            status: head.status,
            pause: pause.map(Duration::from_secs),
            body,
        })
    }

    async fn connect(&self, url: &Uri) -> io::Result<WebConnection> {
        let has_tls = url.scheme_str() == Some("https");
        let tls = has_tls.then(|| self.trust()).transpose()?;
        let stream = match &self.addresses {
            Some(addresses) => reach_at(url, addresses).await?,
            None => reach(url, self.proxies.as_deref()).await?,
        };
        WebConnection::open(url, stream, tls).await
    }

    fn trust(&self) -> io::Result<Arc<ClientConfig>> {
        let trust = self.tls.get_or_init(|| machine_trust(None).map(Arc::new));
        trust.clone().ok_or_else(|| {
            io::Error::other(
                "this machine has no certificates of authorities: install them (on Debian, the package `ca-certificates`)",
            )
        })
    }
}

/// Reads a body to its end, or until it exceeds `bytes_max`. Each part must arrive by its deadline.
async fn read_body(
    mut rest: Incoming,
    body: &mut Vec<u8>,
    bytes_max: usize,
    next_deadline: impl Fn() -> Instant,
) -> io::Result<()> {
    while body.len() <= bytes_max
        && let Some(frame) = timeout_at(next_deadline(), rest.frame()).await?
    {
        let frame = frame.map_err(io::Error::other)?;
        body.extend_from_slice(&frame.into_data().unwrap_or_default());
    }
    Ok(())
}
