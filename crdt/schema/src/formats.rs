//! The values of `format` that have one matcher for all schemas.
//!
//! They add nothing to the cost of a schema, so a stored schema stays within its limit. Each
//! accepts at least the texts that Zod and Pydantic write.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::LazyLock;

use regex_automata::meta::Regex;
use serde::de::IgnoredAny;
use url::Url;

pub(crate) type FormatCheck = fn(&str) -> bool;

pub(crate) fn check_of(format: &str) -> Option<FormatCheck> {
    Some(match format {
        // Zod and Pydantic follow the URL standard of browsers, which is wider than RFC 3986.
        "uri" | "url" => |it| Url::parse(it).is_ok(),
        "multi-host-uri" => |it| MULTI_HOST_URI.is_match(it),
        "hostname" => |it| HOSTNAME.is_match(it),
        "ipv4" => is_ipv4,
        "ipv6" => is_ipv6,
        "ipvanyaddress" => |it| is_ipv4(it) || is_ipv6(it),
        "ipv4network" | "ipv4interface" | "cidrv4" => is_ipv4_range,
        "ipv6network" | "ipv6interface" | "cidrv6" => is_ipv6_range,
        "ipvanynetwork" | "ipvanyinterface" => |it| is_ipv4_range(it) || is_ipv6_range(it),
        "uuid1" => |it| is_uuid(it, b'1'),
        "uuid3" => |it| is_uuid(it, b'3'),
        "uuid4" => |it| is_uuid(it, b'4'),
        "uuid5" => |it| is_uuid(it, b'5'),
        "uuid6" => |it| is_uuid(it, b'6'),
        "uuid7" => |it| is_uuid(it, b'7'),
        "uuid8" => |it| is_uuid(it, b'8'),
        "duration" => |it| DURATION.is_match(it),
        "fraction" => |it| FRACTION.is_match(it),
        "name-email" => |it| NAME_EMAIL.is_match(it),
        "base64" => |it| BASE64.is_match(it),
        "base64url" => |it| BASE64_URL.is_match(it),
        "jwt" => |it| JWT.is_match(it),
        "json-string" => |it| serde_json::from_str::<IgnoredAny>(it).is_ok(),
        "binary" | "password" | "path" => |_| true,
        _ => return None,
    })
}

fn is_ipv4(text: &str) -> bool {
    text.parse::<Ipv4Addr>().is_ok()
}

/// Python allows a zone, as in `fe80::1%eth0`.
fn is_ipv6(text: &str) -> bool {
    let address = text.split_once('%').map_or(text, |it| it.0);
    address.parse::<Ipv6Addr>().is_ok()
}

/// Python also reads a mask, and an address without a length.
fn is_ipv4_range(text: &str) -> bool {
    let (address, length) = text.split_once('/').unwrap_or((text, "32"));
    is_ipv4(address) && (length.parse().is_ok_and(|it: u8| it <= 32) || is_ipv4(length))
}

fn is_ipv6_range(text: &str) -> bool {
    let (address, length) = text.split_once('/').unwrap_or((text, "128"));
    is_ipv6(address) && length.parse().is_ok_and(|it: u8| it <= 128)
}

fn is_uuid(text: &str, version: u8) -> bool {
    UUID.is_match(text) && text.as_bytes().get(14) == Some(&version)
}

fn whole(source: &str) -> Regex {
    Regex::new(&format!("^(?:{source})$")).expect("the expressions of this file are valid")
}

static MULTI_HOST_URI: LazyLock<Regex> = LazyLock::new(|| whole("[A-Za-z][A-Za-z0-9+.-]*://.*"));

static HOSTNAME: LazyLock<Regex> = LazyLock::new(|| {
    let label = "[A-Za-z0-9]([A-Za-z0-9-]{0,61}[A-Za-z0-9])?";
    whole(&format!(r"{label}(\.{label})*\.?"))
});

static UUID: LazyLock<Regex> =
    LazyLock::new(|| whole("[[:xdigit:]]{8}(-[[:xdigit:]]{4}){3}-[[:xdigit:]]{12}"));

static DURATION: LazyLock<Regex> = LazyLock::new(|| {
    let number = "[-+]?[0-9]+([.,][0-9]+)?";
    let time = format!("T({number}[HMS])+");
    whole(&format!("[-+]?P(({number}[YMWD])+({time})?|{time})"))
});

static FRACTION: LazyLock<Regex> =
    LazyLock::new(|| whole(r"[-+]?([0-9]+/[0-9]+|([0-9]+\.?[0-9]*|\.[0-9]+)([eE][-+]?[0-9]+)?)"));

static NAME_EMAIL: LazyLock<Regex> = LazyLock::new(|| whole(".*<.+@[^ @]+>|[^ @]+@[^ @]+"));

/// Pydantic before 2.10 breaks the lines.
static BASE64: LazyLock<Regex> = LazyLock::new(|| whole("[A-Za-z0-9+/\r\n]*={0,2}\r?\n?"));

static BASE64_URL: LazyLock<Regex> = LazyLock::new(|| whole("[A-Za-z0-9_-]*={0,2}"));

static JWT: LazyLock<Regex> =
    LazyLock::new(|| whole(r"[A-Za-z0-9_=-]+\.[A-Za-z0-9_=-]*\.[A-Za-z0-9_=-]*"));
