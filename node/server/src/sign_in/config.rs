//! The configuration of a trusted issuer and of the rights of its users.

use std::net::IpAddr;

use axum::http::Uri;
use jsonwebtoken::DecodingKey;
use meshwork_sync::internals::QuotaRule;

use super::rule::SignInRule;

/// An identity provider for users of the API for applications.
///
/// ```
/// use meshwork_server::http::SignInConfig;
/// let grants = ["write users/{sub}/", "write notes/ if groups=editors", "read notes/"];
/// let sign_in = SignInConfig::new("https://accounts.example", "todo", &grants)?;
/// # let _ = sign_in;
/// # Ok::<(), meshwork_server::http::InvalidSignIn>(())
/// ```
#[derive(Clone, Debug)]
pub struct SignInConfig {
    pub(super) issuer: String,
    /// The accepted values of `iss`.
    pub(super) spellings: Vec<String>,
    pub(super) audiences: Vec<String>,
    pub(super) rules: Vec<SignInRule>,
    pub(super) discovery: Uri,
    /// The key of an issuer within this program, which needs no discovery.
    pub(super) fixed_key: Option<DecodingKey>,
}

/// The configuration of the sign-in is not valid.
///
/// The caller has to correct it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidSignIn {
    /// The issuer is not an address that can be trusted.
    #[error(
        "{issuer:?} is not an issuer: write the address of the identity provider as in `iss` of its tokens, such as https://accounts.example; http works only on this machine"
    )]
    Issuer {
        /// The address.
        issuer: String,
    },
    /// The audience is empty, so tokens for other applications would be accepted.
    #[error("the audience is missing: write the `aud` of the tokens, usually the client id")]
    NoAudience,
    /// There are no grants, so no user could do anything.
    #[error(
        "the rights of signed-in users are missing: for example, `write users/{{sub}}/` gives each user keys of their own"
    )]
    NoGrants,
    /// A grant is not valid.
    #[error("{text:?} is not a valid grant: {reason}")]
    Grant {
        /// The grant.
        text: String,
        /// The reason.
        reason: String,
    },
}

impl SignInConfig {
    pub(crate) fn quotas(&self) -> Vec<QuotaRule> {
        self.rules.iter().filter_map(SignInRule::quota).collect()
    }

    /// Trusts the tokens that an issuer makes for an audience.
    ///
    /// Commas separate several audiences, and further spellings of the issuer.
    ///
    /// Each of the `grants` is written as `write notes/`. It may have a condition, as in
    /// `write notes/ if groups=editors`, and claims in its keys, as in `write users/{sub}/`.
    /// `share projects/` lets users create projects below this prefix, and invite each other.
    ///
    /// # Errors
    /// [`InvalidSignIn`].
    pub fn new(
        issuer: &str,
        audience: &str,
        grants: &[impl AsRef<str>],
    ) -> Result<Self, InvalidSignIn> {
        let mut spellings = listed(issuer);
        let issuer = issuer.split(',').next().unwrap_or_default().trim();
        // Google also writes its name without the scheme.
        spellings.extend(issuer.split_once("://").map(|(_, name)| name.to_owned()));
        // The discovery address includes the path of the issuer (OpenID Connect Discovery 1.0,
        // section 4).
        let base = issuer.trim_end_matches('/');
        let discovery: Option<Uri> = format!("{base}/.well-known/openid-configuration")
            .parse()
            .ok();
        let is_plain = !issuer.contains(['?', '#', '@']);
        let Some(discovery) = discovery.filter(|url| is_plain && is_private(url)) else {
            let issuer = issuer.to_owned();
            return Err(InvalidSignIn::Issuer { issuer });
        };
        let mut audiences = listed(audience);
        if audiences.is_empty() {
            return Err(InvalidSignIn::NoAudience);
        }
        if audiences != [audience] {
            // The comma may be a part of one name.
            audiences.push(audience.to_owned());
        }
        if grants.is_empty() {
            return Err(InvalidSignIn::NoGrants);
        }
        let rules = grants.iter().map(|grant| {
            let text = grant.as_ref();
            SignInRule::parse(text).map_err(|wrong| InvalidSignIn::Grant {
                text: text.to_owned(),
                reason: wrong.to_string(),
            })
        });
        Ok(Self {
            issuer: issuer.to_owned(),
            spellings,
            audiences,
            rules: rules.collect::<Result<_, _>>()?,
            discovery,
            fixed_key: None,
        })
    }
}

fn listed(names: &str) -> Vec<String> {
    let names = names.split(',').map(str::trim);
    names
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Whether the connection to an address is safe from changes by others: HTTPS, or HTTP on this
/// machine.
pub(super) fn is_private(url: &Uri) -> bool {
    let host = url.host().unwrap_or_default();
    let ip: Option<IpAddr> = host.trim_matches(['[', ']']).parse().ok();
    let is_here = host.eq_ignore_ascii_case("localhost") || ip.is_some_and(|ip| ip.is_loopback());
    match url.scheme_str() {
        Some("https") => !host.is_empty(),
        Some("http") => is_here,
        Some(_) | None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_issuer_that_can_be_trusted_is_taken() {
        let grants = ["read notes/"];
        let discovery = |issuer| {
            let config = SignInConfig::new(issuer, "todo", &grants).ok()?;
            Some(config.discovery.to_string())
        };
        for (issuer, place) in [
            ("https://accounts.example", "https://accounts.example"),
            (
                "https://id.example/realms/a/",
                "https://id.example/realms/a",
            ),
            ("http://127.0.0.1:3000", "http://127.0.0.1:3000"),
            ("http://[::1]:3000", "http://[::1]:3000"),
        ] {
            let wanted = format!("{place}/.well-known/openid-configuration");
            assert_eq!(discovery(issuer), Some(wanted));
        }
        for issuer in [
            "",
            "accounts.example",
            "http://accounts.example",
            "http://127.0.0.1.accounts.example",
            "http://localhost@accounts.example",
            "https://accounts.example?a=b",
            "ftp://accounts.example",
        ] {
            assert_eq!(discovery(issuer), None, "{issuer}");
        }
        let none: [&str; 0] = [];
        assert!(SignInConfig::new("https://id.example", "", &grants).is_err());
        assert!(SignInConfig::new("https://id.example", "todo", &none).is_err());
        assert!(SignInConfig::new("https://id.example", "todo", &["eat notes/"]).is_err());
    }
}
