//! The HTTP client by which a link reaches its source.

use std::error::Error;
use std::io;
use std::time::Duration;

use axum::http::{StatusCode, Uri};
use bytes::Bytes;
use meshwork_net::internals::{post_repeatable, trusting};
use meshwork_net::web_client::WebClient;
use meshwork_node::internals::access::{DeadlineClock, SystemClock};
use meshwork_node::internals::linked::{
    LINK_ANSWER_BYTES_MAX, LinkError, LinkLine, LinkResult, MeshLink,
};

use crate::answers::failures::FailureAnswer;

/// The route at which a source answers.
pub(crate) const STREAM_PATH: &str = "/v1/link-stream";
const ADDRESSES_MAX: usize = 8;
const MESSAGE_CHARS_MAX: usize = 400;

/// The addresses of a source with their connections.
pub(crate) struct HttpLine {
    client: WebClient,
    /// Each address as the user has written it, and the URL of its stream.
    addresses: Vec<(String, Uri)>,
}

impl HttpLine {
    pub(crate) fn new(link: &MeshLink) -> Result<Self, &'static str> {
        if !(1..=ADDRESSES_MAX).contains(&link.from.len()) {
            return Err("a link needs 1 to 8 addresses of its source");
        }

        let mut addresses = Vec::new();
        for from in &link.from {
            let url = stream_url(from).ok_or(
                "write the address like https://eu.example:7119, without a password or a query",
            )?;
            if link.ca.is_some() && url.scheme_str() != Some("https") {
                return Err("a certificate needs an address with https://");
            }
            addresses.push((from.clone(), url));
        }

        let client = match &link.ca {
            Some(pem) => {
                trusting(pem).ok_or("the certificate is not valid: give one in PEM format")?
            }
            None => WebClient::with_proxies(),
        };
        Ok(Self { client, addresses })
    }
}

impl DeadlineClock for HttpLine {
    fn now_ms(&self) -> u64 {
        SystemClock.now_ms()
    }

    async fn sleep(&self, time: Duration) {
        SystemClock.sleep(time).await;
    }
}

impl LinkLine for HttpLine {
    async fn ask(&self, address: usize, token: &str, request: &[u8]) -> LinkResult<Vec<u8>> {
        let (from, url) = self
            .addresses
            .get(address)
            .expect("the link has this address");
        let body = Bytes::copy_from_slice(request);

        match post_repeatable(&self.client, url, token, body, LINK_ANSWER_BYTES_MAX).await {
            Ok((StatusCode::OK, body)) => Ok(body),
            Ok((status, body)) => Err(refusal(from, status, &body)),
            Err(error) => Err(unreached(from, &error)),
        }
    }
}

fn stream_url(from: &str) -> Option<Uri> {
    let url: Uri = format!("{from}{STREAM_PATH}").parse().ok()?;
    let host = url.host().filter(|it| !it.is_empty())?;
    let has_valid_port = url.port().is_some() || url.authority()?.as_str() == host;
    let is_web = matches!(url.scheme_str()?, "http" | "https");
    (is_web && has_valid_port && !from.contains(['@', '?', '#'])).then_some(url)
}

fn refusal(from: &str, status: StatusCode, body: &[u8]) -> LinkError {
    let is_passing = status.is_server_error() || matches!(status.as_u16(), 408 | 429);
    let said = serde_json::from_slice::<FailureAnswer>(body)
        .ok()
        .map(|it| it.error);
    let reason = match said.filter(|it| is_passing || it.code == "link_refused") {
        Some(said) => said.message.chars().filter(|it| !it.is_control()).take(MESSAGE_CHARS_MAX).collect(),
        None if is_passing => "check the node behind it".to_owned(),
        None if status == StatusCode::UNAUTHORIZED => "the token is wrong, expired or revoked. Create one with `meshwork token create NAME --link PREFIX` in the source, and give it to `meshwork link`".into(),
        None => "check that the address is that of `meshwork up --apps`, in a release with links".into(),
    };
    let message = format!("{from} answers {status}: {reason}");
    match is_passing {
        true => LinkError::Unavailable(message),
        false => LinkError::Refused(message),
    }
}

fn unreached(from: &str, error: &io::Error) -> LinkError {
    let cause = error
        .source()
        .map_or_else(|| error.to_string(), ToString::to_string);
    if error.kind() == io::ErrorKind::UnexpectedEof || cause.contains("close_notify") {
        return LinkError::Unavailable(format!(
            "{from} has closed the connection: check that it runs, and whether it expects http or https"
        ));
    }
    let advice = match cause.contains("certificate") {
        true if cause.contains("for name") => "Use a name that the certificate lists",
        true => "For a private authority or a self-signed certificate, add --ca-file",
        false => {
            "Check that it runs with `meshwork up --apps`, and whether it expects http or https"
        }
    };
    LinkError::Unavailable(format!("{from} cannot be reached: {cause}. {advice}"))
}
