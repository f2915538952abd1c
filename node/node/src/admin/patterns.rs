//! The patterns of schemas and quotas. Both `*` and a name in braces stand for any text up to the
//! next slash. Schemas are stored with stars, and quotas with braces, as earlier releases read them.

use std::collections::BTreeSet;

use meshwork_sync::internals::QuotaRule;
use meshwork_sync::{List, Prefix};

use crate::mesh::{Mesh, Options};

/// The prefixes with data that match a pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PatternMatches {
    /// Their number.
    pub count: usize,
    /// Whether there may be further ones.
    pub is_partial: bool,
}

/// A count ends after this number of listings, so that a command does not read a whole namespace.
const PAGES_MAX: usize = 50;
const NAMES_MAX: usize = 1_000;

/// Replaces each name in braces by a star.
pub fn with_stars(pattern: &str) -> String {
    let mut starred = String::new();
    let mut rest = pattern;
    while let Some((before, inner)) = rest.split_once('{')
        && let Some((name, after)) = inner.split_once('}')
        && !name.contains(['/', '{'])
    {
        starred.extend([before, "*"]);
        rest = after;
    }
    starred + rest
}

/// Replaces each star by a name in braces.
pub fn with_braces(pattern: &str) -> String {
    pattern.replace('*', "{name}")
}

/// Counts the prefixes with data that match a pattern, or returns `None` if they cannot be listed.
pub async fn count_matches(mesh: &Mesh, pattern: &str) -> Option<PatternMatches> {
    let pattern = with_stars(pattern);
    let fixed = Prefix::parse(pattern.split('*').next()?).ok()?;
    let has_stars = pattern.contains('*');

    let rule = QuotaRule::parse(&with_braces(&pattern))?;
    let root = format!("{}/", fixed.namespace).into_bytes();
    let matched = |name: &[u8]| {
        let path = [&root, name].concat();
        Some(rule.account_of(&path)?.get(root.len()..)?.to_vec())
    };

    let Options { level, timeout } = Options::default();
    let (mut found, mut after) = (BTreeSet::new(), None);
    let mut is_partial = false;
    for _ in 0..PAGES_MAX {
        let list = List {
            prefix: Some(fixed.clone()),
            after,
            names_max: if has_stars { NAMES_MAX } else { 1 },
            level,
            timeout,
        };
        let listed = mesh.without_session().list(list).await.ok()?;
        found.extend(listed.names.iter().filter_map(|it| matched(it)));
        is_partial |= listed.missing > 0;

        // The other keys of the last prefix add nothing.
        after = listed.next.filter(|_| has_stars || found.is_empty());
        let last = after.as_deref().and_then(matched);
        after = after.max(last.map(|it| [it, vec![u8::MAX]].concat()));
        if after.is_none() {
            break;
        }
    }

    Some(PatternMatches {
        count: found.len(),
        is_partial: is_partial || after.is_some(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_convert_into_each_other() {
        assert_eq!(with_stars("p/@{sub}/{project}/a/"), "p/@*/*/a/");
        assert_eq!(with_stars(&with_braces("p/@*/*/a/")), "p/@*/*/a/");
        assert_eq!(with_stars("p/{a/b}/"), "p/{a/b}/");
    }
}
