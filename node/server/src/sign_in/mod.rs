//! Sign-in through an identity provider with OpenID Connect.
//!
//! Clients send the provider's tokens (JWT) in the same way as tokens of the mesh.
//!
//! The node finds the keys of the provider by
//! [discovery](https://openid.net/specs/openid-connect-discovery-1_0.html). A token only names its
//! key and cannot redirect any request: the node sends requests to the configured issuer, and to
//! the address that the issuer itself publishes for its keys.

mod config;
mod keys;
mod rule;
mod trial;

use std::sync::Arc;

pub use config::{InvalidSignIn, SignInConfig};
use jsonwebtoken::crypto::{CryptoProvider, aws_lc};
use jsonwebtoken::errors::{Error, ErrorKind};
use jsonwebtoken::{Algorithm, Validation, decode, decode_header};
pub(crate) use keys::IssuerProblem;
use keys::{FindKey, IssuerKeys};
use meshwork_node::internals::access::Access;
use meshwork_node::internals::fleet::{JoinedProjects, ProjectUser};
use meshwork_store::encryption::DataFiles;
use meshwork_sync::TokenRecord;
use serde_json::{Map, Value};
use tokio_util::sync::DropGuard;
pub use trial::TrialIssuer;

use super::failure::{DoorFailure, FailureClass};

/// Checks the tokens of one issuer.
#[derive(Debug)]
pub(super) struct SignIn {
    config: SignInConfig,
    keys: Arc<IssuerKeys>,
    _ends_fetch: DropGuard,
}

type JwtClaims = Map<String, Value>;

/// The accepted signature algorithms. Algorithms with a shared secret are excluded, because the
/// keys of an issuer are public.
const ACCEPTED: [Algorithm; 3] = [Algorithm::RS256, Algorithm::ES256, Algorithm::EdDSA];
/// The tolerated difference between the clocks of the node and of the identity provider, in
/// seconds.
const LEEWAY_S: u64 = 30;
/// The longest `sub` that OpenID Connect allows.
const SUBJECT_BYTES_MAX: usize = 255;

impl SignIn {
    pub(super) fn new(
        config: SignInConfig,
        folder: Option<&DataFiles>,
        problem: Arc<IssuerProblem>,
    ) -> Self {
        choose_cryptography();
        let keys = Arc::new(IssuerKeys::new(&config, folder, problem));
        Self {
            config,
            _ends_fetch: keys.stop.clone().drop_guard(),
            keys,
        }
    }

    /// Checks a token that looks like one of an identity provider, and returns its access.
    pub(super) async fn look_up(&self, shown: &str) -> Result<Access, DoorFailure> {
        let header = decode_header(shown).map_err(|error| refused(explain(&error)))?;
        if !header.typ.as_deref().is_none_or(is_access) {
            return Err(refused("it is not an access token"));
        }
        let algorithm = header.alg;
        if !ACCEPTED.contains(&algorithm) {
            return Err(refused("it is not signed with RS256, ES256 or EdDSA"));
        }
        let key = match &self.config.fixed_key {
            Some(key) => Ok(key.clone()),
            None => self.keys.find(header.kid.as_deref(), algorithm).await,
        };
        let key = key.map_err(|error| match error {
            FindKey::Unknown if header.kid.is_none() => {
                refused("it does not name its key in `kid`")
            }
            FindKey::Unknown => refused("its issuer does not publish the key that signed it"),
            FindKey::Unreachable(why) => {
                let message = format!("the keys of the identity provider cannot be fetched: {why}");
                DoorFailure::new(FailureClass::Unavailable, "identity_provider", message)
            }
        })?;
        let mut validation = Validation::new(algorithm);
        validation.leeway = LEEWAY_S;
        validation.validate_nbf = true;
        validation.validate_aud = false;
        validation.set_required_spec_claims(&["exp", "iss", "sub"]);
        let token = decode::<JwtClaims>(shown, &key, &validation);
        let claims = token.map_err(|error| refused(explain(&error)))?.claims;
        self.check_parties(&claims)?;
        self.access(&claims)
    }

    /// Checks the issuer and the audience of a token with a valid signature.
    fn check_parties(&self, claims: &JwtClaims) -> Result<(), DoorFailure> {
        let SignInConfig {
            spellings,
            audiences,
            ..
        } = &self.config;
        let issuer = claims.get("iss").unwrap_or(&Value::Null);
        if !spellings.iter().any(|known| issuer == known) {
            return Err(refused(format_args!("it is from another issuer, {issuer}")));
        }
        // The access tokens of Cognito name only their client.
        let named = claims.get("aud").or_else(|| claims.get("client_id"));
        let named = named.ok_or_else(|| refused("it lacks the claim `aud`"))?;
        match elements(named)
            .iter()
            .any(|named| audiences.iter().any(|known| named == known))
        {
            true => Ok(()),
            false => Err(refused(format_args!(
                "it is for the audience {named}, and this node accepts {audiences:?}"
            ))),
        }
    }

    fn access(&self, claims: &JwtClaims) -> Result<Access, DoorFailure> {
        let text = |name: &str| claims.get(name).and_then(Value::as_str);
        let subject = text("sub").unwrap_or_default();
        if !(1..=SUBJECT_BYTES_MAX).contains(&subject.len()) {
            return Err(refused("its subject is empty or too long"));
        }
        let expires_s = claims
            .get("exp")
            .and_then(Value::as_f64)
            .unwrap_or_default();
        let rules = self.config.rules.iter();
        let record = TokenRecord {
            name: subject.to_owned(),
            hash: [0; 32],
            created_ms: 0,
            expires_ms: Some(milliseconds(expires_s)),
            grants: rules.clone().flat_map(|rule| rule.grants(claims)).collect(),
        };
        let homes = Vec::from_iter(rules.flat_map(|rule| rule.homes(claims)));
        let projects = (!homes.is_empty()).then(|| {
            let name = text("name")
                .or(text("preferred_username"))
                .unwrap_or(subject);
            let user = ProjectUser {
                id: subject.into(),
                name: name.into(),
                homes,
            };
            Arc::new(JoinedProjects {
                user,
                rights: Vec::new(),
                past: Default::default(),
            })
        });
        Ok(Access::SignedIn(
            format!("user {subject}"),
            Arc::new(record),
            projects,
            self.config
                .rules
                .iter()
                .filter_map(|it| it.role(claims))
                .collect(),
        ))
    }
}

fn choose_cryptography() {
    // `jsonwebtoken` needs a default provider if the program that embeds this node has enabled
    // a second one and chosen neither.
    if CryptoProvider::try_get_default().is_none() {
        let chosen = aws_lc::DEFAULT_PROVIDER.install_default();
        debug_assert!(
            chosen.is_ok() || CryptoProvider::try_get_default().is_some(),
            "another thread was faster"
        );
    }
}

/// Returns the elements of a list, or else the claim itself.
fn elements(claim: &Value) -> &[Value] {
    claim
        .as_array()
        .map_or(std::slice::from_ref(claim), Vec::as_slice)
}

/// Whether a token has the form of a JWT: three parts separated by dots.
pub(super) fn is_signed_in(shown: &str) -> bool {
    shown.split('.').count() == 3
}

/// Whether a token is an ID token or an access token (RFC 9068). A logout token has the same
/// audience and signature, but grants no access.
fn is_access(kind: &str) -> bool {
    let kind = kind.to_ascii_lowercase();
    let kind = kind.strip_prefix("application/").unwrap_or(&kind);
    matches!(kind, "jwt" | "at+jwt")
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "such a cast ends at the least and the greatest number"
)]
fn milliseconds(seconds: f64) -> u64 {
    (seconds * 1_000.0) as u64
}

fn refused(why: impl std::fmt::Display) -> DoorFailure {
    let message = format!("the token is not valid: {why}");
    DoorFailure::new(FailureClass::NoToken, "token", message)
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other kinds say themselves what is wrong"
)]
fn explain(error: &Error) -> String {
    match error.kind() {
        ErrorKind::ExpiredSignature => "it has expired".into(),
        ErrorKind::ImmatureSignature => "it is not valid yet".into(),
        ErrorKind::InvalidSignature => "its signature is wrong".into(),
        ErrorKind::MissingRequiredClaim(claim) => format!("it lacks the claim `{claim}`"),
        _ => error.to_string(),
    }
}
