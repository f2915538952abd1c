//! The patterns that divide keys into accounts, and their limits.
#![allow(missing_docs, reason = "internal")]

use serde::{Deserialize, Serialize};

use crate::key::Prefix;
use crate::message::policy::is_own;

/// The limits of an account. The order of the fields is the stored format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaLimits {
    pub bytes: Option<u64>,
    pub keys: Option<u64>,
    pub projects: Option<u64>,
}

/// The quota for each prefix that matches a pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaRule {
    /// A prefix in which each name in braces stands for any text up to the next slash.
    pub pattern: String,
    pub limits: QuotaLimits,
    /// Whether a grant gives signed-in users these prefixes, so that the defaults apply.
    pub is_granted: bool,
    /// The texts before, between and behind the names in braces.
    pub(crate) pieces: Vec<String>,
}

impl QuotaLimits {
    pub(crate) fn or(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.or(other.bytes),
            keys: self.keys.or(other.keys),
            projects: self.projects.or(other.projects),
        }
    }
}

impl QuotaRule {
    /// Returns a rule without limits, or `None` if the pattern is invalid.
    pub fn parse(pattern: &str) -> Option<Self> {
        let namespace = Prefix::parse(pattern).ok()?.namespace;
        let mut parts = pattern.split('{');
        let mut pieces = vec![parts.next().filter(|it| it.contains('/'))?.to_owned()];
        for part in parts {
            let (_, piece) = part.split_once('}').filter(|it| it.1.starts_with('/'))?;
            pieces.push(piece.to_owned());
        }
        let is_valid = !is_own(&namespace) && !pieces.iter().any(|it| it.contains('}'));
        is_valid.then(|| Self {
            pattern: pattern.to_owned(),
            limits: QuotaLimits::default(),
            is_granted: false,
            pieces,
        })
    }

    /// Whether the accounts are the prefixes of owners of projects.
    pub fn has_projects(&self) -> bool {
        is_home(self.pattern.as_bytes())
    }

    /// Whether the rule has exactly one account, which is a folder.
    pub fn is_folder(&self) -> bool {
        self.pieces.len() == 1 && self.pattern.ends_with('/')
    }

    /// Whether nodes count the accounts of the rule.
    pub fn has_effect(&self) -> bool {
        self.is_granted || self.limits != QuotaLimits::default()
    }

    /// Returns a hash that ignores the names in braces.
    pub(crate) fn id(&self) -> String {
        let hash = blake3::hash(self.pieces.join("{}").as_bytes());
        hash.to_hex().to_string()
    }

    /// Whether an account may lie inside a folder.
    pub(super) fn reaches_below(&self, folder: &[u8]) -> bool {
        let mut parts = self.pattern.split_inclusive('/');
        let mut names = folder
            .split(|it| *it == b'/')
            .take_while(|it| !it.is_empty());
        let matches = |name: &[u8]| {
            parts
                .next()
                .is_some_and(|it| it.contains('{') || it.as_bytes().starts_with(name))
        };
        folder.ends_with(b"/") && names.all(matches) && parts.next().is_some()
    }

    /// Returns the beginning of a path that matches the pattern.
    pub fn account_of<'a>(&self, path: &'a [u8]) -> Option<&'a [u8]> {
        let (first, others) = self.pieces.split_first()?;
        let mut rest = path.strip_prefix(first.as_bytes())?;
        for piece in others {
            let slash = rest.iter().position(|it| *it == b'/')?;
            rest = rest.get(slash..)?.strip_prefix(piece.as_bytes())?;
        }
        path.get(..path.len() - rest.len())
    }
}

/// Whether a prefix ends in `/@OWNER/`.
pub(super) fn is_home(prefix: &[u8]) -> bool {
    let mut parts = prefix.rsplit(|it| *it == b'/');
    matches!((parts.next(), parts.next()), (Some([]), Some([b'@', ..])))
}

/// Returns the prefix of the project below `account` to which a path belongs.
pub(super) fn project_of<'a>(account: &[u8], path: &'a [u8]) -> Option<&'a [u8]> {
    let rest = path.get(account.len()..).filter(|_| is_home(account))?;
    path.get(..=account.len() + rest.iter().position(|it| *it == b'/')?)
}

#[cfg(test)]
meshwork_test_formats::pin_format!(quotas, crate::records::RECORD_VERSION, [QuotaLimits]);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_in_braces_matches_up_to_the_next_slash() {
        for (pattern, path, account) in [
            ("u/{sub}/", "u/ann/a/b", Some("u/ann/")),
            ("u/{sub}/", "u/ann", None),
            ("u/{sub}/", "us/ann/a", None),
            ("p/{org}/@{sub}/", "p/x/@ann/a", Some("p/x/@ann/")),
            ("p/@{sub}/", "p/ann/a", None),
            ("notes/", "notes/a", Some("notes/")),
        ] {
            let found = QuotaRule::parse(pattern)
                .unwrap()
                .account_of(path.as_bytes());
            assert_eq!(found, account.map(str::as_bytes), "{pattern} {path}");
        }
        for wrong in [
            "",
            "u",
            "{sub}/",
            "u/{sub}",
            "u/{sub/",
            "u/a}/",
            "meshwork.fleet/",
        ] {
            assert_eq!(QuotaRule::parse(wrong), None, "{wrong}");
        }
    }
}
