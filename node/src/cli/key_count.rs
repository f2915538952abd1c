//! Counts the keys below a prefix, for the plans of commands that destroy.

use std::fmt;

use meshwork::internals::doors::answers::keys::NamesPage;

use super::api_path::ApiPath;
use super::client::NodeClient;
use super::output;

/// The number of keys on the first page of a listing.
pub(super) struct KeyCount {
    listed: usize,
    /// Whether the page has all keys, and enough replicas have answered.
    is_exact: bool,
}

impl KeyCount {
    /// A listing that fails gives an unknown number.
    pub(super) fn below(door: &NodeClient, prefix: &str) -> Self {
        let path = ApiPath::from("names").with("prefix", prefix);
        let page = door.get::<NamesPage<'static>>(path).ok();
        Self {
            listed: page.as_ref().map_or(0, |it| it.names.len()),
            is_exact: page.is_some_and(|it| it.next.is_none() && it.missing == 0 && !it.stale),
        }
    }

    pub(super) const fn has_any(&self) -> bool {
        self.listed > 0
    }

    /// Whether the prefix is known to have no keys.
    pub(super) const fn is_zero(&self) -> bool {
        self.is_exact && self.listed == 0
    }
}

impl fmt::Display for KeyCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = output::counted(self.listed, "key");
        if self.is_exact {
            f.write_str(&keys)
        } else if self.listed == 0 {
            f.write_str("an unknown number of keys")
        } else {
            write!(f, "at least {keys}")
        }
    }
}
