//! HTTP proxies, through which many organisations route all outgoing traffic.

use std::io;
use std::net::{IpAddr, SocketAddr};

use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::http::Uri;

use super::head::read_head;

/// Selects the proxy for a host.
#[derive(Debug)]
pub(crate) struct WebProxies(Matcher);

impl WebProxies {
    /// Reads `HTTPS_PROXY` and `NO_PROXY`, with the rules of `curl`.
    pub(crate) fn of_environment() -> Self {
        Self(Matcher::from_env())
    }

    /// Logs a warning if the environment specifies a proxy that this node does not support. The
    /// node then connects without a proxy.
    pub(crate) fn warn_of_unsupported() {
        for names in [["HTTPS_PROXY", "https_proxy"], ["ALL_PROXY", "all_proxy"]] {
            let set = names.into_iter().find_map(|name| {
                let value = std::env::var(name).ok()?;
                Some((name, value))
            });
            let Some((variable, value)) = set.filter(|(_, value)| !value.is_empty()) else {
                continue;
            };
            if let Some(proxy) = unsupported(&value) {
                tracing::warn!(
                    variable,
                    proxy,
                    "this proxy is not supported, only http:// is: connecting to port 443 without a proxy"
                );
            }
            return;
        }
    }

    #[cfg(test)]
    pub(crate) fn all_by(proxy: &str) -> Self {
        Self(Matcher::builder().https(proxy).build())
    }

    /// Returns the proxy for a host, which is a name or an IP address as in a URL.
    fn to(&self, host: &str) -> Option<Intercept> {
        let page: Uri = format!("https://{host}/").parse().ok()?;
        let proxy = self.0.intercept(&page)?;
        (proxy.uri().scheme_str() == Some("http")).then_some(proxy)
    }

    /// Whether a proxy is used for a host. The proxy may know names that this machine cannot
    /// resolve.
    pub(crate) fn know(&self, host: &str) -> bool {
        self.to(host).is_some()
    }

    /// Connects to the server of an HTTPS address through its proxy. Returns `None` if it has none.
    pub(crate) async fn tunnel(&self, url: &Uri) -> Option<io::Result<TcpStream>> {
        let host = url.host().filter(|_| url.scheme_str() == Some("https"))?;
        let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
        let is_here = host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback());
        let proxy = self.to(host).filter(|_| !is_here)?;
        Some(through(&proxy, &format!("{host}:{}", url.port_u16().unwrap_or(443))).await)
    }

    /// Connects to a host, directly or through its proxy. Loopback addresses are always connected
    /// directly.
    pub(super) async fn connect(&self, host: &str, at: SocketAddr) -> io::Result<TcpStream> {
        match self.to(host).filter(|_| !at.ip().is_loopback()) {
            Some(proxy) => through(&proxy, &format!("{host}:{}", at.port())).await,
            None if at.ip().is_unspecified() => Err(io::ErrorKind::HostUnreachable.into()),
            None => TcpStream::connect(at).await,
        }
    }
}

/// Returns the proxy in a URL, without user and password, if it is not an HTTP proxy.
fn unsupported(url: &str) -> Option<String> {
    let proxies = WebProxies(Matcher::builder().https(url).build());
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    let place = rest.rsplit_once('@').map_or(rest, |(_, place)| place);
    (!proxies.know("mesh.example")).then(|| format!("{scheme}://{place}"))
}

async fn through(proxy: &Intercept, to: &str) -> io::Result<TcpStream> {
    let uri = proxy.uri();
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let stream = TcpStream::connect((host, uri.port_u16().unwrap_or(80))).await?;
    let mut request = format!("CONNECT {to} HTTP/1.1\r\nHost: {to}\r\n").into_bytes();
    if let Some(who) = proxy.basic_auth() {
        request.extend([b"Proxy-Authorization: ", who.as_bytes(), b"\r\n"].concat());
    }
    request.extend(b"\r\n");
    let mut stream = BufReader::new(stream);
    stream.write_all(&request).await?;
    let head = read_head(&mut stream).await?;
    let answer = String::from_utf8_lossy(&head);
    let answer = answer.lines().next().unwrap_or_default();
    // The server sends nothing before the TLS handshake, so there must be no further data yet.
    let code = answer.split(' ').nth(1);
    let agrees = code.is_some_and(|code| code.starts_with('2'));
    if agrees && stream.buffer().is_empty() {
        return Ok(stream.into_inner());
    }
    tracing::warn!(proxy = %uri, %to, ?answer, "the proxy in HTTPS_PROXY refuses to connect this node");
    Err(io::ErrorKind::ConnectionRefused.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_that_is_not_supported_is_named_without_its_password() {
        for usable in ["http://proxy.example:3128", "proxy.example:3128"] {
            assert_eq!(unsupported(usable), None);
        }
        for (url, shown) in [
            ("socks5://proxy.example:1080", "socks5://proxy.example:1080"),
            ("https://me:secret@proxy.example", "https://proxy.example"),
            ("ftp://proxy.example", "ftp://proxy.example"),
        ] {
            assert_eq!(unsupported(url).as_deref(), Some(shown));
        }
    }
}
