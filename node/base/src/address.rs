//! Addresses of nodes in text form.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

/// The address of a node: an IP address or a host name, with a port.
///
/// Host names are resolved for each connection attempt.
///
/// # Examples
/// ```
/// # use meshwork_base::address::Address;
///
/// let address: Address = "cellar.example:7117".parse()?;
/// assert_eq!(address.to_string(), "cellar.example:7117");
/// assert_eq!("192.0.2.1".parse::<Address>()?.to_string(), "192.0.2.1:7117");
/// # Ok::<(), meshwork_base::address::ParseAddress>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Address(HostPart);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum HostPart {
    Ip(SocketAddr),
    Name { host: String, port: u16 },
}

/// The text is not an address.
///
/// The author of the text is at fault.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "{text:?} is not an address: write HOST:PORT, such as cellar.example:7117, 192.0.2.1:7117 or [2001:db8::1]:7117"
)]
pub struct ParseAddress {
    text: String,
}

impl Address {
    /// The default port of a node if it is free, and of an address without a port.
    pub const PORT: u16 = 7117;
    /// Maximum length of a host name in bytes.
    pub const HOST_BYTES_MAX: usize = 120;

    /// Returns the IP address and port, or `None` for a host name.
    #[must_use]
    pub const fn ip(&self) -> Option<SocketAddr> {
        match &self.0 {
            HostPart::Ip(address) => Some(*address),
            HostPart::Name { .. } => None,
        }
    }

    /// Returns the host name and port, or `None` for an IP address.
    #[must_use]
    pub fn name(&self) -> Option<(&str, u16)> {
        match &self.0 {
            HostPart::Ip(_) => None,
            HostPart::Name { host, port } => Some((host, *port)),
        }
    }
}

impl From<SocketAddr> for Address {
    fn from(address: SocketAddr) -> Self {
        Self(HostPart::Ip(address))
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            HostPart::Ip(address) => address.fmt(f),
            HostPart::Name { host, port } => write!(f, "{host}:{port}"),
        }
    }
}

impl FromStr for Address {
    type Err = ParseAddress;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim();
        let bare = text
            .strip_prefix('[')
            .and_then(|text| text.strip_suffix(']'));
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Ok(Self(HostPart::Ip(address)));
        }
        if let Ok(ip) = bare.unwrap_or(text).parse::<IpAddr>() {
            return Ok(Self(HostPart::Ip(SocketAddr::new(ip, Self::PORT))));
        }
        let refused = || ParseAddress {
            text: text.chars().take(Self::HOST_BYTES_MAX).collect(),
        };
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) => (host, port.parse().map_err(|_number| refused())?),
            None => (text, Self::PORT),
        };
        match host_is_fit(host) && port != 0 {
            true => Ok(Self(HostPart::Name {
                host: host.to_lowercase(),
                port,
            })),
            false => Err(refused()),
        }
    }
}

/// Returns whether the text can be a host name, and is not a mistyped IP address: `192.168.1` would
/// lead to 192.168.0.1.
fn host_is_fit(host: &str) -> bool {
    let fits = |label: &str| {
        !label.is_empty()
            && !label.starts_with('-')
            && label
                .chars()
                .all(|c| c.is_alphanumeric() || matches!(c, '-' | '_'))
    };
    let labels = host.strip_suffix('.').unwrap_or(host);
    let last = labels.rsplit('.').next().unwrap_or_default();
    host.len() <= Address::HOST_BYTES_MAX
        && labels.split('.').all(fits)
        && !last.chars().all(|c| c.is_ascii_digit())
}

/// Returns whether an address is only valid within some network or on this machine.
pub const fn is_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(ip) => {
            // The range 100.64.0.0/10 is also local: providers use it for customers behind a shared
            // address.
            let [a, b, ..] = ip.octets();
            let is_shared = a == 100 && b & 0xc0 == 64;
            ip.is_private() || ip.is_loopback() || ip.is_link_local() || is_shared
        }
        IpAddr::V6(ip) => ip.is_unique_local() || ip.is_loopback() || ip.is_unicast_link_local(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_taken_as_people_write_them() {
        for (text, shown) in [
            ("192.0.2.1:4001", "192.0.2.1:4001"),
            ("192.0.2.1", "192.0.2.1:7117"),
            ("[2001:db8::1]:4001", "[2001:db8::1]:4001"),
            ("2001:db8::1", "[2001:db8::1]:7117"),
            ("[2001:db8::1]", "[2001:db8::1]:7117"),
            ("localhost:1", "localhost:1"),
            (" Cellar.Example ", "cellar.example:7117"),
            ("küche.local:7117", "küche.local:7117"),
            ("a_b-c.example.:9", "a_b-c.example.:9"),
        ] {
            let address: Address = text.parse().unwrap();
            assert_eq!(address.to_string(), shown, "{text}");
            assert_eq!(shown.parse(), Ok(address));
        }
    }

    #[test]
    fn what_is_no_address_is_refused_and_the_right_form_is_shown() {
        let long = "x".repeat(121);
        for text in [
            "",
            ":7117",
            "a:",
            "a:0",
            "a:65536",
            "a:b:1",
            "a b",
            "http://a:1",
            "a/b:1",
            "192.168.1",
            "192.168.1:7117",
            "300.1.1.1:7117",
            "-a:1",
            "a..b:1",
            ".",
            "a\u{1b}:1",
            &long,
        ] {
            let refused = text.parse::<Address>().unwrap_err();
            assert!(refused.to_string().contains("HOST:PORT"), "{text}");
        }
    }
}
