//! One HTTP/1.1 connection to a server, directly or through a proxy, with or without TLS.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_rustls::TlsConnector;
use futures_rustls::pki_types::ServerName;
use futures_rustls::rustls::ClientConfig;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::http::{Request, Response, Uri};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio_util::compat::{FuturesAsyncReadCompatExt, TokioAsyncReadCompatExt};
use tower_service::Service;

use crate::WebProxies;

/// An open connection. Dropping it closes the socket.
#[derive(Debug)]
pub(super) struct WebConnection {
    requests: SendRequest<Full<Bytes>>,
    _task: JoinSet<hyper::Result<()>>,
}

impl WebConnection {
    /// Uses a stream to the server of a URL, with TLS if there is a configuration for it.
    pub(super) async fn open(
        url: &Uri,
        stream: TcpStream,
        tls: Option<Arc<ClientConfig>>,
    ) -> io::Result<Self> {
        let Some(tls) = tls else {
            return Self::over(stream).await;
        };

        let host = url.host().unwrap_or_default().trim_matches(['[', ']']);
        let server = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let secured = TlsConnector::from(tls).connect(server, stream.compat());
        Self::over(secured.await?.compat()).await
    }

    /// Sends a request, and returns when the head of the answer has arrived.
    pub(super) async fn send(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> hyper::Result<Response<Incoming>> {
        self.requests.ready().await?;
        self.requests.send_request(request).await
    }

    async fn over(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> io::Result<Self> {
        let opened = handshake(TokioIo::new(stream)).await;
        let (requests, connection) = opened.map_err(io::Error::other)?;
        Ok(Self {
            requests,
            _task: JoinSet::from_iter([connection]),
        })
    }
}

/// Connects to the server of a URL.
pub(super) async fn reach(url: &Uri, proxies: Option<&WebProxies>) -> io::Result<TcpStream> {
    if let Some(proxies) = proxies
        && let Some(tunnel) = proxies.tunnel(url).await
    {
        return tunnel;
    }

    connect(url, HttpConnector::new()).await
}

/// Connects to the server of a URL without resolving its name again.
pub(super) async fn reach_at(url: &Uri, addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let resolved = ResolvedName(addresses.to_vec());
    connect(url, HttpConnector::new_with_resolver(resolved)).await
}

/// The connector tries several addresses with a short delay, so that a dead one does not block the
/// others.
async fn connect<R>(url: &Uri, mut connector: HttpConnector<R>) -> io::Result<TcpStream>
where
    HttpConnector<R>: Service<Uri, Response = TokioIo<TcpStream>>,
    <HttpConnector<R> as Service<Uri>>::Error: std::error::Error + Send + Sync + 'static,
{
    connector.enforce_http(false);
    connector.set_nodelay(true);
    let reached = connector.call(url.clone()).await;
    Ok(reached.map_err(io::Error::other)?.into_inner())
}

/// A resolver that answers with known addresses.
#[derive(Clone, Debug)]
struct ResolvedName(Vec<SocketAddr>);

impl Service<Name> for ResolvedName {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Name) -> Self::Future {
        ready(Ok(self.0.clone().into_iter()))
    }
}
