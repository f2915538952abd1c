//! The folders and contents for which this node announces itself.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_dht::kademlia::RecordKey;
use meshwork_membership::Time;
use meshwork_sync::{Key, Prefix, ReadStore, Space, Store, readable_records};
use serde::{Deserialize, Serialize};

use super::subject::Subject;
use crate::node::Node;

/// The subjects of this node's records.
#[derive(Debug, Default)]
pub(super) struct Offers {
    folders: BTreeSet<RecordKey>,
    /// The contents by their hashes. They are stored, because the disk does not name their files.
    contents: BTreeMap<[u8; 32], OfferedContent>,
}

/// The stored record of a content. The order of the fields is its format.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct OfferedContent {
    record_key: [u8; 32],
    bytes: u64,
    /// Counts the offers. The earliest one gives way at the limit.
    number: u64,
}

const FOLDERS_MAX: usize = 32;
const CONTENTS_MAX: usize = 64;
/// Maximum number of records of one member.
pub(super) const OFFERS_MAX: usize = FOLDERS_MAX + CONTENTS_MAX;

/// Prefix of the records in the store. The hash of a content follows.
const RECORD: &[u8] = b"offered/";

impl OfferedContent {
    fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("its fields have known lengths")
    }
}

impl Offers {
    /// Reads the contents of an earlier run. A damaged record only costs a hint.
    pub(super) fn restore(store: &dyn Store) -> Result<Self, ReadStore> {
        let read = |(key, value): &(Vec<u8>, Vec<u8>)| {
            let root = key.strip_prefix(RECORD)?.try_into().ok()?;
            Some((root, postcard::from_bytes(value).ok()?))
        };
        let records = readable_records(store, Space::Meta, RECORD)?;

        Ok(Self {
            folders: BTreeSet::new(),
            contents: records.iter().filter_map(read).collect(),
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.folders.is_empty() && self.contents.is_empty()
    }

    fn record_keys(&self) -> BTreeSet<RecordKey> {
        let contents = self.contents.values();
        let contents = contents.map(|it| RecordKey::from_bytes(it.record_key));
        contents.chain(self.folders.iter().copied()).collect()
    }
}

/// Sets the prefixes under which this node stores all files.
pub fn offer_folders(node: &mut Node, now: Time, prefixes: &BTreeSet<Prefix>) {
    let folders = prefixes.iter().map(Subject::folder_of);
    let folders = folders.map(|it| it.record_key()).take(FOLDERS_MAX);
    let folders = BTreeSet::from_iter(folders);

    if node.directory.offers.folders != folders {
        node.directory.offers.folders = folders;
        node.change_offers(now);
    }
}

/// Announces that this node has the whole content of a file, if the mesh uses its directory.
pub fn offer_content(node: &mut Node, now: Time, file: Key, root: [u8; 32], bytes: u64) {
    if !node.needs_directory() {
        return;
    }

    let contents = &mut node.directory.offers.contents;
    let latest = contents.values().map(|it| it.number).max();
    let offered = OfferedContent {
        record_key: *Subject::Content { file, root }.record_key().as_bytes(),
        bytes,
        number: latest.map_or(0, |it| it + 1),
    };
    contents.insert(root, offered);

    let earliest = contents.iter().min_by_key(|(_, it)| it.number);
    let excess = earliest.map(|(root, _)| *root);
    if let Some(excess) = excess.filter(|_| contents.len() > CONTENTS_MAX) {
        withdraw_content(node, now, excess);
    }

    node.replication.put_record(
        Space::Meta,
        [RECORD, &root].concat(),
        Some(offered.encode()),
    );
    node.change_offers(now);
}

/// Ends the announcement of a content that this node no longer has.
pub fn withdraw_content(node: &mut Node, now: Time, root: [u8; 32]) {
    if node.directory.offers.contents.remove(&root).is_some() {
        node.replication
            .put_record(Space::Meta, [RECORD, &root].concat(), None);
        node.change_offers(now);
    }
}

/// Returns the hashes and lengths of the contents that this node announces.
pub fn offered_contents(node: &Node) -> Vec<([u8; 32], u64)> {
    let contents = node.directory.offers.contents.iter();
    contents.map(|(root, it)| (*root, it.bytes)).collect()
}

impl Node {
    fn change_offers(&mut self, now: Time) {
        self.read_routers(now);
        self.follow_offers(now);
        self.after(now);
    }

    /// Lets the Kademlia core announce exactly the present offers.
    pub(super) fn follow_offers(&mut self, now: Time) {
        let directory = &mut self.directory;
        let wanted = match directory.is_used {
            true => directory.offers.record_keys(),
            false => BTreeSet::new(),
        };

        let announced = BTreeSet::from_iter(directory.core.announced());
        for key in announced.difference(&wanted) {
            directory.core.withdraw(now, *key);
        }
        for key in wanted.difference(&announced) {
            if let Err(error) = directory.core.announce(now, *key) {
                tracing::debug!(%error, "a folder or content is not announced");
            }
        }
    }
}
