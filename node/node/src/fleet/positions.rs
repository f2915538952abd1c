//! Lets a leaf catch up by the recent changes of this member, without a comparison of all keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::{StreamExt, stream};
use meshwork_leaf_core::{Update, encode};
use meshwork_sync::Prefix;
use serde::{Deserialize, Serialize};

use super::feeds::{LeafHub, READS_AT_ONCE};
use crate::driver::Since;

/// A complete comparison of a leaf with this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Comparison {
    /// A hash of the prefixes, and of the instance of this process.
    scope: [u8; 32],
    at_ms: u64,
}

/// The cursor of each namespace, as text.
pub(super) type FeedCursors = BTreeMap<String, String>;

/// A write that the mesh loses causes no report, so only a comparison finds it.
const COMPARED_EVERY_MS: u64 = 86_400_000;

impl Comparison {
    pub(super) fn new(instance: u64, prefixes: &[Prefix], at_ms: u64) -> Self {
        let scope = blake3::hash(&encode(&(instance, prefixes))).into();
        Self { scope, at_ms }
    }

    /// Whether this comparison and the changes since it can replace a later one.
    pub(super) fn replaces(&self, later: &Self) -> bool {
        self.scope == later.scope && self.at_ms.abs_diff(later.at_ms) < COMPARED_EVERY_MS
    }
}

impl LeafHub {
    pub(super) fn cursors(&self, prefixes: &[Prefix]) -> FeedCursors {
        let names = prefixes.iter().map(|it| &it.namespace);
        names
            .filter_map(|it| Some((it.clone(), self.reported(&Prefix::whole(it))?.to_string())))
            .collect()
    }

    /// Returns the keys that have changed since the cursors, if this member still knows them all.
    pub(super) async fn updates_since(
        &self,
        prefixes: &[Prefix],
        cursors: &FeedCursors,
    ) -> Option<Vec<Arc<Update>>> {
        let mut keys = BTreeSet::new();
        for namespace in self.cursors(prefixes).into_keys() {
            let (root, mut cursor) = (
                Prefix::whole(&namespace),
                cursors.get(&namespace)?.parse().ok()?,
            );
            // A busy namespace never runs out of changes, so a page that is not full is the last.
            let mut longest = 1;
            loop {
                let changed = self
                    .mesh
                    .changed_since(&root, Since::Known(cursor))
                    .await?
                    .ok()?;
                let count = changed.keys.len();
                let found = changed.keys.into_iter().map(|it| it.0);
                keys.extend(found.filter(|key| prefixes.iter().any(|it| it.covers(key))));
                if count < longest {
                    break;
                }
                (cursor, longest) = (changed.upto, count);
            }
        }
        Some(
            stream::iter(keys)
                .map(|key| self.read(key))
                .buffered(READS_AT_ONCE)
                .collect()
                .await,
        )
    }
}
