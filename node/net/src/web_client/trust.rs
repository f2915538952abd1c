//! The certificates that outgoing HTTP clients trust, both the async and the blocking one.

use std::path::{Path, PathBuf};
use std::sync::Arc;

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

/// Trusts only the certificates in a PEM text, and those that they have signed. Returns `None` if
/// the text has no certificate.
pub(super) fn given_trust(pem: &str) -> Option<ClientConfig> {
    let given = CertificateDer::pem_slice_iter(pem.as_bytes()).flatten();
    GivenCertificates::config(given.collect())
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
        let provider = Arc::new(aws_lc_rs::default_provider());
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(pinned.clone());

        let signed =
            WebPkiServerVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
        let verifier = Arc::new(Self {
            pinned,
            signed: signed.build().ok()?,
        });

        let builder = ClientConfig::builder_with_provider(provider);
        let builder = builder.with_safe_default_protocol_versions().ok()?;
        let builder = builder
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let mut config = builder.with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Some(config)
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
