//! Reads and changes the records of contents.

use std::collections::BTreeSet;

use meshwork_crdt::{CausalContext, Op};
use meshwork_protocol::Node;
use meshwork_protocol::internals::content_copies;
use meshwork_sync::Level;

use super::uses::{ContentUse, key_of, uses_in};
use crate::mesh::{Mesh, Options};
use crate::transfer::record::{ContentRecord, CopyLocation};

/// The set of a content, without the names of its files. Most contents of a mesh share a few of these.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RecordClass {
    locations: BTreeSet<CopyLocation>,
    pub(crate) namespaces: BTreeSet<String>,
    pub(crate) is_current: bool,
}

/// A change of the locations of a content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocationChange {
    pub(crate) added: Option<CopyLocation>,
    pub(crate) removed: Vec<CopyLocation>,
    /// Whether the last copy of an earlier version goes. No holder would end its references later.
    pub(crate) ends_history: bool,
}

impl RecordClass {
    pub(crate) fn of(uses: &[ContentUse]) -> Self {
        let files = uses.iter().filter_map(ContentUse::file);
        let is_current = |it: &ContentUse| it.location().is_none() && !it.is_of_history();

        Self {
            locations: uses.iter().filter_map(ContentUse::location).collect(),
            namespaces: files.map(|file| file.key.namespace().into()).collect(),
            is_current: uses.iter().any(is_current),
        }
    }

    /// Whether any file refers to the content.
    pub(crate) fn is_used(&self) -> bool {
        self.is_current || !self.namespaces.is_empty()
    }

    /// Returns the record, with the largest number of copies that the settings of the namespaces demand.
    pub(crate) fn record(&self, node: &Node) -> ContentRecord {
        let policies = node.replication().policies();
        let usual = content_copies(node.content_zones().len());
        let demands = self.namespaces.iter().map(|namespace| {
            let copies = policies.policy(namespace).file_copies();
            copies.map_or(usual, usize::from)
        });

        ContentRecord {
            locations: self.locations.clone(),
            copies: demands.max().unwrap_or(usual * usize::from(self.is_used())),
            is_current: self.is_current,
        }
    }
}

impl LocationChange {
    pub(crate) fn removing(removed: Vec<CopyLocation>) -> Self {
        Self {
            removed,
            ..Self::default()
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.added.is_none() && self.removed.is_empty()
    }
}

/// Returns the set of a content, or `None` if it cannot be read at this consistency level.
pub(crate) async fn read_uses(
    mesh: &Mesh,
    root: &[u8; 32],
    level: Level,
) -> Option<Vec<ContentUse>> {
    let options = Options::level(level);
    let found = mesh
        .read(&key_of(root), CausalContext::new(), options)
        .await;
    Some(uses_in(&found.ok()?.object))
}

/// Reads the record of a content, and waits for no silent replica.
pub(crate) async fn read_record(mesh: &Mesh, root: [u8; 32]) -> Option<ContentRecord> {
    let is_stalled = mesh.call(move |node, _| node.replication().is_stalled(&key_of(&root)));
    let level = if is_stalled.await? {
        Level::Local
    } else {
        Level::Any
    };

    let class = RecordClass::of(&read_uses(mesh, &root, level).await?);
    mesh.call(move |node, _| class.record(node)).await
}

/// Writes a change of locations. Returns whether this node has stored it.
pub async fn change_locations(mesh: &Mesh, root: &[u8; 32], change: LocationChange) -> bool {
    let mut removed = Vec::from_iter(change.removed.into_iter().map(ContentUse::Location));
    if change.ends_history {
        let mut uses = read_uses(mesh, root, Level::Any).await.unwrap_or_default();
        uses.retain(ContentUse::is_of_history);

        // A backup would miss the content of a hidden name that stays.
        let files = uses.iter().filter_map(ContentUse::file);
        for file in files.filter(|it| it.is_deleted_placeholder()) {
            if let Err(error) = mesh.write(&file.key, Op::Delete, Options::default()).await {
                tracing::debug!(%error, "the name of a deleted placeholder stays without its content");
            }
        }
        removed.extend(uses);
    }

    let added = Vec::from_iter(change.added.map(ContentUse::Location));
    let changed = mesh.exchange_uses(root, removed, added, Options::level(Level::Any));
    let changed = changed.await.inspect_err(|error| {
        tracing::debug!(%error, "the location of a copy is recorded later");
    });
    changed.is_ok()
}
