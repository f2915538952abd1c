//! The keys that a command applies to.

use clap::Args;
pub(crate) use meshwork_backup::Selection;
use meshwork_sync::{InvalidKey, Key, Prefix};

use super::ls;

/// The selections of a command that takes several.
#[derive(Clone, Debug, Args)]
pub(crate) struct SelectionArgs {
    /// A key, such as notes/paper, or all keys below a path that ends in a slash, such as notes/; all keys by default
    #[arg(value_parser = parse, value_name = "KEY")]
    keys: Vec<Selection>,
    /// All keys that begin with this, such as notes/pap; can be repeated
    #[arg(long, value_parser = prefix, value_name = "PREFIX")]
    prefix: Vec<Selection>,
}

impl SelectionArgs {
    /// All given selections. An empty list selects every key.
    pub(crate) fn all(&self) -> Vec<Selection> {
        [&*self.keys, &*self.prefix].concat()
    }
}

/// Parses a key, or a path that ends with a slash. A namespace may stand without its slash.
pub(crate) fn parse(text: &str) -> Result<Selection, InvalidKey> {
    match text.contains('/') && !text.ends_with('/') {
        true => Key::parse(text).map(Selection::Key),
        false => prefix(text),
    }
}

/// Parses a prefix of keys.
pub(crate) fn prefix(text: &str) -> Result<Selection, InvalidKey> {
    Prefix::parse(&ls::prefix(text)?).map(Selection::Prefix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_one_key_and_a_path_with_a_slash_all_below_it() {
        let key = |text: &str| Key::parse(text).unwrap();
        for (text, covers, leaves) in [
            (
                "notes/paper",
                &["notes/paper"][..],
                &["notes/paper-2", "notes/papers/index", "notes/pap"][..],
            ),
            (
                "notes/papers/",
                &["notes/papers/index", "notes/papers/a/b"],
                &["notes/papers", "notes/papers-2"],
            ),
            ("notes/", &["notes/paper", "notes/a/b"], &["notes2/a"]),
            ("notes", &["notes/paper"], &["notes2/a"]),
        ] {
            let selection = parse(text).unwrap();
            for covered in covers {
                assert!(selection.covers(&key(covered)), "{text}: {covered}");
                assert!(selection.listed().covers(&key(covered)), "{text}");
            }
            for left in leaves {
                assert!(!selection.covers(&key(left)), "{text}: {left}");
            }
        }
        let begins = prefix("notes/pap").unwrap();
        assert!(begins.covers(&key("notes/paper-2")) && !begins.is_namespace());
        assert!(parse("notes").unwrap().is_namespace());
        assert!(parse("").is_err() && parse("/a").is_err());
    }
}
