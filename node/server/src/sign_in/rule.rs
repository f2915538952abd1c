//! The rules that turn the claims of an identity provider into grants.

use meshwork_sync::internals::QuotaRule;
use meshwork_sync::{Grant, Prefix, Right};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use super::{JwtClaims, elements};

/// A grant for all users, or for the users with a certain claim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SignInRule {
    right: Right,
    /// The keys of the grant, with claims in braces. `None` stands for all keys.
    within: Option<String>,
    /// A claim, and the value that it must be or contain.
    condition: Option<(String, String)>,
    /// Whether the keys are the user's projects, which other users can join.
    shares: bool,
    /// A role for schemas, which the rule gives in place of a right.
    role: Option<String>,
}

/// A grant cannot be parsed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum InvalidRule {
    /// It begins with an unknown right.
    #[error(
        "write `read notes/`, `write notes/`, `share projects/`, `role NAME`, `invite` or `admin`; `*` means all keys"
    )]
    Right,
    /// The keys are not valid.
    #[error("its keys must begin with a namespace and a slash, as in notes/")]
    Keys,
    /// The keys have a `*`, which would match only itself.
    #[error(
        "grants have no wildcards: write notes/ for all keys below it, or users/{{sub}}/ for each user's own"
    )]
    Wildcard,
    /// The position of a claim would let one user reach the keys of another.
    #[error(
        "a claim such as {{sub}} must follow the namespace, and a slash must follow the claim: users/{{sub}}/"
    )]
    Claim,
    /// The prefix of projects is not valid.
    #[error("the prefix of projects must end with a slash and have no @, as in `share projects/`")]
    Root,
    /// The condition has no claim or no value.
    #[error("write a condition as in `if groups=editors`")]
    Condition,
    /// The value of the condition has a `*`, which would match only itself.
    #[error("a condition has no wildcards: name one value of a claim, as in `if groups=editors`")]
    WildcardInCondition,
}

/// Maximum number of grants from one rule. Several lists in a rule multiply.
const GRANTS_MAX: usize = 4_096;

/// The characters that are not encoded in a claim, as in JavaScript's `encodeURIComponent`.
const PLAIN: AsciiSet = NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'!')
    .remove(b'~')
    .remove(b'*')
    .remove(b'\'')
    .remove(b'(')
    .remove(b')');

impl SignInRule {
    pub(super) fn parse(text: &str) -> Result<Self, InvalidRule> {
        let (grant, condition) = match text.split_once(" if ") {
            Some((grant, condition)) => (grant, Some(condition)),
            None => (text, None),
        };
        let condition = condition.map(|condition| {
            let (claim, value) = condition.split_once('=').unwrap_or_default();
            let (claim, value) = (claim.trim(), value.trim());
            if value.contains('*') {
                return Err(InvalidRule::WildcardInCondition);
            }

            let is_whole = !claim.is_empty() && !value.is_empty();
            is_whole
                .then(|| (claim.to_owned(), value.to_owned()))
                .ok_or(InvalidRule::Condition)
        });
        let (right, keys) = grant.trim().split_once(' ').unwrap_or((grant.trim(), ""));
        // Claims are encoded without `@`, so no other rule has led a user to these keys.
        let (shares, home) = (right == "share", format!("{}@{{sub}}/", keys.trim()));
        let role = (right == "role").then(|| keys.trim().to_owned());
        let (right, keys) = match (right, keys.trim()) {
            ("share", root) if root.ends_with('/') && !root.contains('@') => (Right::Write, &*home),
            ("share", _) => return Err(InvalidRule::Root),
            ("read", keys) if !keys.is_empty() => (Right::Read, keys),
            ("write", keys) if !keys.is_empty() => (Right::Write, keys),
            ("role", name) if !name.is_empty() && !name.contains([' ', '{']) => (Right::Read, "*"),
            ("invite", "") => (Right::Invite, "*"),
            ("admin", "") => (Right::Admin, "*"),
            _ => return Err(InvalidRule::Right),
        };
        let within = Some(keys.to_owned()).filter(|keys| keys != "*");
        if let Some(keys) = &within {
            if keys.contains('*') {
                return Err(InvalidRule::Wildcard);
            }
            check_claims(keys)?;
            let example = fill_in(keys, |_| vec!["x".into()]).ok_or(InvalidRule::Claim)?;
            Prefix::parse(&example.concat()).map_err(|_wrong| InvalidRule::Keys)?;
        }
        Ok(Self {
            right,
            within,
            condition: condition.transpose()?,
            shares,
            role,
        })
    }

    /// Returns the default quota, if this rule lets users write below prefixes from their claims.
    pub(super) fn quota(&self) -> Option<QuotaRule> {
        let keys = self
            .within
            .as_ref()
            .filter(|it| self.right == Right::Write && it.contains('{'))?;
        let mut rule = QuotaRule::parse(keys)?;
        rule.is_granted = true;
        Some(rule)
    }

    /// Returns the prefixes below which this rule lets a user own projects.
    pub(super) fn homes(&self, claims: &JwtClaims) -> impl Iterator<Item = String> {
        let grants = self.shares.then(|| self.grants(claims));
        let homes = grants.into_iter().flatten().filter_map(|it| it.within);
        homes.map(|it| format!("{}/{}", it.namespace, String::from_utf8_lossy(&it.name)))
    }

    pub(super) fn role(&self, claims: &JwtClaims) -> Option<String> {
        self.role.clone().filter(|_| self.applies(claims))
    }

    fn applies(&self, claims: &JwtClaims) -> bool {
        self.condition.as_ref().is_none_or(|(name, wanted)| {
            let claim = find(claims, name).unwrap_or(&Value::Null);
            // Scopes are one string with spaces (RFC 8693, section 4.2).
            let scopes = claim
                .as_str()
                .filter(|_| ["scope", "scp"].contains(&&**name));
            says(claim, wanted) || scopes.is_some_and(|all| all.split(' ').any(|it| it == wanted))
        })
    }

    /// Returns the grants that this rule gives to a user with these claims.
    pub(super) fn grants(&self, claims: &JwtClaims) -> Vec<Grant> {
        if self.role.is_some() || !self.applies(claims) {
            return Vec::new();
        }
        let grant = |within| Grant {
            right: self.right,
            within,
        };
        let Some(keys) = &self.within else {
            return vec![grant(None)];
        };
        let values = |name: &str| {
            find(claims, name)
                .into_iter()
                .flat_map(elements)
                .filter_map(in_key)
                .collect()
        };
        let keys = fill_in(keys, values).into_iter().flatten();
        keys.filter_map(|keys| Prefix::parse(&keys).ok())
            .map(Some)
            .map(grant)
            .collect()
    }
}

/// Finds a claim by its name, or by its path, such as `realm_access.roles`.
fn find<'a>(claims: &'a JwtClaims, name: &str) -> Option<&'a Value> {
    if let Some(claim) = claims.get(name) {
        return Some(claim);
    }
    // The name of a claim can be a URL, which has dots of its own.
    name.match_indices('.').find_map(|(at, _)| {
        find(
            claims.get(name.get(..at)?)?.as_object()?,
            name.get(at + 1..)?,
        )
    })
}

/// Whether a claim equals a value, or is a list that contains it.
fn says(claim: &Value, wanted: &str) -> bool {
    match claim {
        Value::Array(all) => all.iter().any(|one| !one.is_array() && says(one, wanted)),
        Value::String(text) => text == wanted,
        Value::Bool(said) => wanted.parse() == Ok(*said),
        Value::Number(number) => {
            let said = number.to_string();
            said == wanted
        }
        Value::Null | Value::Object(_) => false,
    }
}

/// Encodes a claim as a part of a key. The result has no slashes, so that it cannot lead to the
/// keys of another user.
fn in_key(claim: &Value) -> Option<String> {
    let text = match claim {
        Value::String(text) => text.clone(),
        Value::Number(number) => number.to_string(),
        Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_) => return None,
    };
    (!text.is_empty()).then(|| utf8_percent_encode(&text, &PLAIN).to_string())
}

/// Checks the positions of the claims. A claim must not be in the namespace, because every node
/// stores a record for each namespace that has settings. A slash must follow each claim.
fn check_claims(keys: &str) -> Result<(), InvalidRule> {
    let (namespace, name) = keys.split_once('/').ok_or(InvalidRule::Keys)?;
    let mut behind = name.split('}').skip(1);
    let is_sound = !namespace.contains(['{', '}']) && behind.all(|rest| rest.starts_with('/'));
    is_sound.then_some(()).ok_or(InvalidRule::Claim)
}

/// Replaces the names in braces by each of their values. Returns `None` if a brace is missing.
fn fill_in(text: &str, values: impl Fn(&str) -> Vec<String>) -> Option<Vec<String>> {
    let mut filled = vec![String::new()];
    let mut left = text;
    while let Some((before, behind)) = left.split_once('{') {
        let (name, rest) = behind.split_once('}')?;
        if name.is_empty() || name.contains('{') || before.contains('}') {
            return None;
        }
        let values = values(name);
        let longer = filled
            .iter()
            .flat_map(|begin| values.iter().map(move |it| format!("{begin}{before}{it}")));
        filled = longer.take(GRANTS_MAX).collect();
        left = rest;
    }
    filled.iter_mut().for_each(|it| it.push_str(left));
    (!left.contains('}')).then_some(filled)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn grant(rule: &str, claims: &Value) -> Option<String> {
        let rule = SignInRule::parse(rule).unwrap();
        let grants = rule.grants(claims.as_object().unwrap());
        grants
            .iter()
            .map(Grant::to_string)
            .reduce(|all, next| format!("{all}, {next}"))
    }

    #[test]
    fn claims_say_what_a_user_may_do() {
        let claims = json!({
            "sub": "auth0|ann",
            "groups": ["staff", "editors"],
            "realm_access": {"roles": ["admin"]},
            "https://example/plan": "free plan",
            "email_verified": true,
            "number": 7,
            "scope": "openid notes:write",
            "https://ex.com/meta": {"role": "ed"},
        });
        for (rule, allowed) in [
            ("write notes/ if groups=editors", Some("write notes/")),
            ("write notes/ if groups=edit", None),
            ("read * if email_verified=true", Some("read everything")),
            ("admin if realm_access.roles=admin", Some("do everything")),
            ("read a/ if https://example/plan=free plan", Some("read a/")),
            ("invite if missing=x", None),
            ("write users/{sub}/", Some("write users/auth0%7Cann/")),
            ("write users/{number}/in/", Some("write users/7/in/")),
            (
                "write a/{groups}/",
                Some("write a/staff/, write a/editors/"),
            ),
            ("read a/ if scope=notes:write", Some("read a/")),
            ("read a/ if scope=notes", None),
            ("read a/ if https://example/plan=free", None),
            ("read a/ if https://ex.com/meta.role=ed", Some("read a/")),
            ("write users/{missing}/", None),
            ("share p/{number}/", Some("write p/7/@auth0%7Cann/")),
        ] {
            assert_eq!(grant(rule, &claims).as_deref(), allowed, "{rule}");
        }
    }

    #[test]
    fn no_user_reaches_the_keys_of_another() {
        for subject in ["ann/b", "ann%2Fb", "..", "ann/", "{sub}"] {
            let allowed = grant("write users/{sub}/", &json!({ "sub": subject })).unwrap();
            let own = allowed.strip_prefix("write users/").unwrap();
            assert_eq!(own.matches('/').count(), 1, "{allowed}");
            assert_ne!(own, "ann/");
        }
        assert_eq!(grant("write users/{sub}/", &json!({ "sub": "" })), None);
    }

    #[test]
    fn a_rule_that_cannot_be_meant_is_refused() {
        for (rule, why) in [
            ("", InvalidRule::Right),
            ("write", InvalidRule::Right),
            ("admin notes/", InvalidRule::Right),
            ("write notes", InvalidRule::Keys),
            ("write users/*", InvalidRule::Wildcard),
            ("share teams/*/", InvalidRule::Wildcard),
            ("read n/ if email=*@x", InvalidRule::WildcardInCondition),
            ("share *", InvalidRule::Root),
            ("share p/@a/", InvalidRule::Root),
            ("write users/{sub}", InvalidRule::Claim),
            ("write users/{sub}x/", InvalidRule::Claim),
            ("write {sub}/notes/", InvalidRule::Claim),
            ("write users/{sub/", InvalidRule::Claim),
            ("write users/{}/", InvalidRule::Claim),
            ("write notes/ if groups", InvalidRule::Condition),
        ] {
            assert_eq!(SignInRule::parse(rule), Err(why), "{rule}");
        }
    }
}
