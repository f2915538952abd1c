//! An HTTP client for a distant server. It reuses connections, and waits as long as bytes arrive.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_rustls::pki_types::pem::PemObject;
use futures_rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use futures_rustls::rustls::client::WebPkiServerVerifier;
use futures_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use futures_rustls::rustls::crypto::aws_lc_rs;
use futures_rustls::rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::http::{Request, StatusCode, Uri, header};
use hyper_util::rt::TokioIo;
use meshwork_base::locked::Locked;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

use crate::web_client::{AGENT, WebClient};

/// The connections to one URL.
#[derive(Debug)]
pub struct WebPool {
    url: Uri,
    client: WebClient,
    idle: Locked<Vec<(Instant, PooledConnection)>>,
}

#[derive(Debug)]
struct PooledConnection {
    requests: SendRequest<Full<Bytes>>,
    _task: JoinSet<hyper::Result<()>>,
}

const CONNECT_MAX: Duration = Duration::from_secs(10);
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// An API server closes a connection after 30 s without a request.
const IDLE_MAX: Duration = Duration::from_secs(20);
/// The slowest upload, in bytes per second.
const UPLOAD_RATE_MIN: u64 = 4_000;

impl WebPool {
    /// With `trusted` certificates in PEM, the server must show one of them, or one that they have
    /// signed. Returns `None` if that text has no certificate.
    pub fn new(url: Uri, trusted: Option<&str>) -> Option<Self> {
        let mut client = WebClient::with_proxies();
        if let Some(pem) = trusted {
            let given = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten();
            client = client.with_tls(GivenCertificates::config(given.collect())?);
        }
        Some(Self {
            url,
            client,
            idle: Locked::default(),
        })
    }

    /// Posts a request that may be repeated. The answer ends soon after `bytes_max` bytes.
    pub async fn post(
        &self,
        token: &str,
        body: Bytes,
        bytes_max: usize,
    ) -> io::Result<(StatusCode, Vec<u8>)> {
        let patience = SILENCE_MAX + Duration::from_secs(body.len() as u64 / UPLOAD_RATE_MIN);
        let request = Request::post(self.url.path())
            .header(
                header::HOST,
                self.url.authority().map_or("", |it| it.as_str()),
            )
            .header(header::USER_AGENT, AGENT)
            .header(header::CONTENT_TYPE, "application/octet-stream")
            .header(header::AUTHORIZATION, format!("Bearer {token}"))
            .body(Full::new(body))
            .map_err(io::Error::other)?;
        let deadline = Instant::now() + patience;
        let (connection, answer) = loop {
            let (is_reused, mut connection) = match self.take_idle() {
                Some(connection) => (true, connection),
                None => (false, timeout(CONNECT_MAX, self.connect()).await??),
            };
            let sent = async {
                connection.requests.ready().await?;
                connection.requests.send_request(request.clone()).await
            };
            match timeout_at(deadline, sent).await? {
                Err(_) if is_reused => {}
                answer => break (connection, answer.map_err(io::Error::other)?),
            }
        };
        let ((head, mut rest), mut body) = (answer.into_parts(), Vec::new());
        while let Some(frame) = timeout(SILENCE_MAX, rest.frame()).await? {
            body.extend_from_slice(
                &frame
                    .map_err(io::Error::other)?
                    .into_data()
                    .unwrap_or_default(),
            );
            if body.len() > bytes_max {
                return Ok((head.status, body));
            }
        }
        self.idle.lock().push((Instant::now(), connection));
        Ok((head.status, body))
    }

    fn take_idle(&self) -> Option<PooledConnection> {
        let mut idle = self.idle.lock();
        idle.retain(|(since, _)| since.elapsed() < IDLE_MAX);
        Some(idle.pop()?.1)
    }

    async fn connect(&self) -> io::Result<PooledConnection> {
        let stream = TokioIo::new(self.client.connect(&self.url).await?);
        let (requests, connection) = handshake(stream).await.map_err(io::Error::other)?;
        Ok(PooledConnection {
            requests,
            _task: JoinSet::from_iter([connection]),
        })
    }
}

/// Trusts the certificates of this machine, or instead those in a PEM file. Returns
/// `None` if no certificate can be read.
pub fn machine_trust(file: Option<&Path>) -> Option<ClientConfig> {
    let named = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    let found = match file.is_none() || file == named.as_deref() {
        true => rustls_native_certs::load_native_certs(),
        false => rustls_native_certs::load_certs_from_paths(file, None),
    };
    for error in &found.errors {
        tracing::warn!(%error, "some of this machine's certificates cannot be read");
    }
    GivenCertificates::config(found.certs)
}

/// Accepts the given certificates themselves, too. `openssl req -x509` marks a self-signed one as
/// an authority, which the usual check refuses for a server.
#[derive(Debug)]
struct GivenCertificates {
    pinned: Vec<CertificateDer<'static>>,
    signed: Arc<WebPkiServerVerifier>,
}

impl GivenCertificates {
    fn config(pinned: Vec<CertificateDer<'static>>) -> Option<ClientConfig> {
        let (mut roots, provider) = (
            RootCertStore::empty(),
            Arc::new(aws_lc_rs::default_provider()),
        );
        roots.add_parsable_certificates(pinned.clone());
        let signed =
            WebPkiServerVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
        let verifier = Arc::new(Self {
            pinned,
            signed: signed.build().ok()?,
        });
        let config = ClientConfig::builder_with_provider(provider);
        let config = config
            .with_safe_default_protocol_versions()
            .ok()?
            .dangerous();
        Some(
            config
                .with_custom_certificate_verifier(verifier)
                .with_no_client_auth(),
        )
    }
}

impl ServerCertVerifier for GivenCertificates {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self.pinned.iter().any(|it| it[..] == shown[..]) {
            true => Ok(ServerCertVerified::assertion()),
            false => self
                .signed
                .verify_server_cert(shown, chain, name, ocsp, now),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signed
            .verify_tls12_signature(message, shown, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        shown: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signed
            .verify_tls13_signature(message, shown, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signed.supported_verify_schemes()
    }
}
