//! The rules by which members and leaves choose an HTTP proxy, and ask it for a tunnel.

use std::net::IpAddr;
use std::{fmt, io};

use data_encoding::BASE64;
use tungstenite::http::Uri;

use crate::dial::host_of;

/// Common firewall rules refuse a request without `User-Agent`.
pub const USER_AGENT: &str = concat!("meshwork/", env!("CARGO_PKG_VERSION"));

/// The contents of `HTTPS_PROXY` or else `ALL_PROXY`, and of `NO_PROXY`.
#[derive(Debug)]
pub struct ProxyRules {
    proxy: Option<Proxy>,
    exempt: String,
    /// The variable with an unusable proxy, and its URL without user and password.
    pub unsupported: Option<(&'static str, String)>,
}

/// An HTTP proxy. Its `Debug` form has no password.
#[derive(Clone)]
pub struct Proxy {
    uri: Uri,
    /// The header with the user and the password, or an empty text.
    authorization: String,
}

impl ProxyRules {
    pub fn of_environment() -> Self {
        Self::of(|name| std::env::var(name).ok())
    }

    pub fn of(variable: impl Fn(&str) -> Option<String>) -> Self {
        let first = |names: [&'static str; 2]| {
            let set = names.into_iter().find_map(|it| Some((it, variable(it)?)));
            set.filter(|(_, value)| !value.is_empty())
        };
        let set = first(["HTTPS_PROXY", "https_proxy"]).or(first(["ALL_PROXY", "all_proxy"]));
        let proxy = set.as_ref().and_then(|(_, url)| Proxy::parse(url));
        Self {
            unsupported: set.filter(|_| proxy.is_none()).map(|(name, url)| {
                let (scheme, _, place) = parts_of(&url);
                (name, format!("{scheme}://{place}"))
            }),
            exempt: first(["NO_PROXY", "no_proxy"]).unwrap_or_default().1,
            proxy,
        }
    }

    /// Returns the proxy for a name or an IP address. Loopback never has one.
    pub fn proxy_for(&self, host: &str) -> Option<&Proxy> {
        let entries = self.exempt.split(',').map(str::trim);
        let mut entries = entries.chain(["localhost", "127.0.0.0/8", "::1"]);
        let dotted = |name: &str| format!(".{}", name.trim_matches('.').to_ascii_lowercase());
        let is_exempt = entries.any(|entry| match ip_of(host) {
            _ if entry == "*" => true,
            Some(ip) => is_in_subnet(ip, entry) == Some(true),
            None => dotted(host).ends_with(&dotted(entry)),
        });
        self.proxy.as_ref().filter(|_| !is_exempt)
    }
}

impl Proxy {
    pub(crate) fn parse(url: &str) -> Option<Self> {
        let (scheme, user, place) = parts_of(url);
        let authorization = user.map_or_else(String::new, |user| {
            let (name, password) = user.split_once(':').unwrap_or((user, ""));
            let encoded = BASE64.encode(&unescaped(&format!("{name}:{password}")));
            format!("Proxy-Authorization: Basic {encoded}\r\n")
        });
        let uri = format!("http://{place}").parse().ok()?;
        scheme
            .eq_ignore_ascii_case("http")
            .then_some(Self { uri, authorization })
    }

    pub fn address(&self) -> (&str, u16) {
        (host_of(&self.uri), self.uri.port_u16().unwrap_or(80))
    }

    /// Returns the request for a tunnel to `host:port`.
    pub fn request(&self, to: &str) -> String {
        let user = &self.authorization;
        format!("CONNECT {to} HTTP/1.1\r\nHost: {to}\r\nUser-Agent: {USER_AGENT}\r\n{user}\r\n")
    }

    /// Fails with the status line, unless the head of the answer grants the tunnel.
    pub fn check_answer(&self, head: &[u8]) -> io::Result<()> {
        let head = String::from_utf8_lossy(head);
        let status = head.lines().next().unwrap_or_default();
        match status.split(' ').nth(1) {
            Some(code) if code.starts_with('2') => Ok(()),
            _ => Err(io::Error::new(
                io::ErrorKind::ConnectionRefused,
                format!("the proxy {self:?} answers {status:?}"),
            )),
        }
    }
}

impl fmt::Debug for Proxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.uri)
    }
}

/// Splits a URL into its scheme, its user with the password, and the rest.
fn parts_of(url: &str) -> (&str, Option<&str>, &str) {
    let (scheme, rest) = url.trim().split_once("://").unwrap_or(("http", url.trim()));
    let (user, place) = rest.rsplit_once('@').unzip();
    (scheme, user, place.unwrap_or(rest))
}

fn ip_of(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

/// Returns `None` unless the text is an address or a subnet of the same family.
fn is_in_subnet(ip: IpAddr, subnet: &str) -> Option<bool> {
    let Some((base, bits)) = subnet.split_once('/') else {
        return Some(ip_of(subnet)? == ip);
    };
    let common = match (ip, ip_of(base)?) {
        (IpAddr::V4(ip), IpAddr::V4(base)) => (ip.to_bits() ^ base.to_bits()).leading_zeros(),
        (IpAddr::V6(ip), IpAddr::V6(base)) => (ip.to_bits() ^ base.to_bits()).leading_zeros(),
        _ => return None,
    };
    Some(common >= bits.parse::<u32>().ok()?)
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

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(set: [(&str, &str); 2]) -> ProxyRules {
        ProxyRules::of(|name| Some(set.iter().find(|it| it.0 == name)?.1.into()))
    }

    #[test]
    fn no_proxy_exempts_subnets_addresses_and_domains() {
        for (entry, exempt, proxied) in [
            ("10.9.0.0/24", "10.9.0.255", "10.9.1.0"),
            ("0.0.0.0/0", "10.9.0.1", "[fd00::1]"),
            ("fd00::/8", "[fd12::1]", "fe00::1"),
            ("0.1, 10.9.0.1/33, 10.9.0.2", "10.9.0.2", "10.9.0.1"),
            (".Shop.example,", "a.shop.EXAMPLE", "myshop.example."),
            ("", "127.0.0.2", "hub"),
        ] {
            let rules = rules([("all_proxy", "proxy:3128"), ("NO_PROXY", entry)]);
            assert!(rules.proxy_for(exempt).is_none(), "{exempt}");
            assert_eq!(rules.proxy_for(proxied).unwrap().address(), ("proxy", 3128));
        }
        let all = rules([("HTTPS_PROXY", "proxy"), ("no_proxy", "*")]);
        assert!(all.proxy_for("10.9.0.1").is_none());
    }

    #[test]
    fn a_proxy_that_is_not_supported_is_named_without_its_password() {
        let rules = rules([("HTTPS_PROXY", "socks5://me:pw@a"), ("ALL_PROXY", "b")]);
        assert!(rules.proxy_for("hub").is_none());
        assert_eq!(rules.unsupported.unwrap().1, "socks5://a");
    }
}
