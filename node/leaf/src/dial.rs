//! Opens the TCP connection to a member, directly or through an HTTP proxy.

use std::io::{self, Read, Write};
use std::net::{IpAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use data_encoding::BASE64;
use tungstenite::http::Uri;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Proxy {
    uri: Uri,
    /// The header with the user and the password, or an empty text.
    authorization: String,
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
/// The time for each handshake, plus its round trips. A busy member needs many seconds.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns the URL of a member. Port 443 has TLS, like the connections between members.
pub(crate) fn url_of(address: &str) -> io::Result<Uri> {
    let url = match address.strip_suffix(":443") {
        _ if address.contains("://") => address.to_owned(),
        Some(host) => format!("wss://{host}/meshwork"),
        None => format!("ws://{address}/meshwork"),
    };
    url.parse().map_err(io::Error::other)
}

pub(crate) fn host_of(url: &Uri) -> &str {
    url.host().unwrap_or_default().trim_matches(['[', ']'])
}

pub(crate) fn has_tls(url: &Uri) -> bool {
    url.scheme_str() == Some("wss")
}

fn port_of(url: &Uri) -> u16 {
    url.port_u16()
        .unwrap_or(if has_tls(url) { 443 } else { 80 })
}

pub(crate) fn dial(
    url: &Uri,
    chosen: Option<&Proxy>,
    round_trip: Duration,
) -> io::Result<TcpStream> {
    match (chosen, Proxy::of_environment(host_of(url))) {
        (Some(proxy), _) => proxy.tunnel(url, round_trip),
        // Many proxies allow only port 443, and members use them only for it.
        (None, Some(proxy)) => proxy
            .tunnel(url, round_trip)
            .or_else(|error| connect(url, round_trip).or(Err(error))),
        (None, None) => connect(url, round_trip),
    }
}

fn connect(url: &Uri, round_trip: Duration) -> io::Result<TcpStream> {
    let addresses = (host_of(url), port_of(url)).to_socket_addrs()?;
    let mut stream = Err(io::ErrorKind::HostUnreachable.into());
    for address in addresses {
        stream =
            stream.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT + round_trip));
    }
    stream
}

impl Proxy {
    pub(crate) fn parse(url: &str) -> Option<Self> {
        let url =
            Some(url.trim().trim_start_matches("http://")).filter(|it| !it.contains("://"))?;
        let (authorization, host) =
            url.rsplit_once('@')
                .map_or((String::new(), url), |(user, host)| {
                    (
                        format!(
                            "Proxy-Authorization: Basic {}\r\n",
                            BASE64.encode(&unescaped(user))
                        ),
                        host,
                    )
                });
        Some(Self {
            uri: format!("http://{host}").parse().ok()?,
            authorization,
        })
    }

    fn of_environment(host: &str) -> Option<Self> {
        let variable = |name: &str| {
            std::env::var(name)
                .or_else(|_| std::env::var(name.to_lowercase()))
                .ok()
        };
        let exempt = variable("NO_PROXY").unwrap_or_default();
        let mut exempt = exempt
            .split(',')
            .map(|it| it.trim().trim_start_matches('.'))
            .chain(["localhost"]);
        let is_exempt =
            exempt.any(|it| it == "*" || format!(".{host}").ends_with(&format!(".{it}")));
        let is_here = host.parse().is_ok_and(|it: IpAddr| it.is_loopback());
        Self::parse(&variable("HTTPS_PROXY").filter(|_| !is_exempt && !is_here)?)
    }

    fn tunnel(&self, url: &Uri, round_trip: Duration) -> io::Result<TcpStream> {
        let to = format!("{}:{}", url.host().unwrap_or_default(), port_of(url));
        let stream = connect(&self.uri, round_trip);
        let mut stream =
            stream.map_err(|it| io::Error::other(format!("the proxy {}: {it}", self.uri)))?;
        stream.set_read_timeout(Some(HANDSHAKE_TIMEOUT))?;
        stream.write_all(
            format!(
                "CONNECT {to} HTTP/1.1\r\nHost: {to}\r\n{}\r\n",
                self.authorization
            )
            .as_bytes(),
        )?;
        let (mut head, mut byte) = (Vec::new(), [0]);
        while !head.ends_with(b"\r\n\r\n") && !head.ends_with(b"\n\n") && head.len() < 16 << 10 {
            stream.read_exact(&mut byte)?;
            head.extend(byte);
        }
        let head = String::from_utf8_lossy(&head);
        let status = head.lines().next().unwrap_or_default();
        match status
            .split(' ')
            .nth(1)
            .is_some_and(|it| it.starts_with('2'))
        {
            true => Ok(stream),
            false => Err(io::Error::other(format!(
                "the proxy {} answers {status:?}",
                self.uri
            ))),
        }
    }
}

/// Decodes the `%40` in a password.
fn unescaped(text: &str) -> Vec<u8> {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let escape = part
            .split_at_checked(2)
            .and_then(|(it, rest)| Some((u8::from_str_radix(it, 16).ok()?, rest)));
        let (byte, rest) = escape.unwrap_or((b'%', part));
        bytes.extend([byte].into_iter().chain(rest.bytes()));
    }
    bytes
}
