//! The records of namespaces, which every node knows.
//!
//! Applications' [tokens](crate::policy::tokens) use the same records.
//!
//! A record consists of fields. Each field is a last-writer-wins register, and ties go to the
//! greater value. Records therefore merge in any order, and so do fields that only a later release
//! knows. A node forwards each change that is new to it. It also compares all records with each
//! peer, both when they connect and from time to time.
//!
//! Releases that do not know these messages learn only from the strong group which namespaces are
//! strong.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::key::Key;
use crate::message::policy::Policy;
use crate::policy::Policies;
use crate::policy::erasures::{ERASURE_RECORD, Erasures};
use crate::policy::rights::is_of_member;
use crate::policy::token_ends::{STORED_MAX, TokenEnds};
use crate::records;
use crate::records::meta;
use crate::request::lifetime::Lifetime;
use crate::store::{ReadStore, Space, Store};

/// The records that a node knows.
#[derive(Debug, Default)]
pub(super) struct Namespaces {
    pub(super) records: BTreeMap<String, Policy>,
    pub(super) ends: TokenEnds,
    /// The number of records that belong to members.
    pub(super) members: usize,
    /// The number of records of erased paths.
    pub(super) erasure_records: usize,
    /// The same for quotas, and for the owners of projects.
    pub(super) quota_records: usize,
    pub(super) owner_records: usize,
    pub(super) erasures: Arc<Erasures>,
    /// Grows with every change of the definition of a view.
    pub(super) views_revision: u64,
    /// The digest, until a record changes.
    digest: std::sync::OnceLock<[u8; 32]>,
}

impl Namespaces {
    pub(super) fn restore(store: &dyn Store) -> Result<Self, ReadStore> {
        let found = store.scan(Space::Meta, meta::NAMESPACE, None, STORED_MAX)?;
        let read = |(key, bytes): &(Vec<u8>, Vec<u8>)| {
            let name = key.strip_prefix(meta::NAMESPACE)?;
            let name = core::str::from_utf8(name).ok()?;
            Some((name.to_owned(), records::decode(bytes).ok()?))
        };
        let mut namespaces = Self::default();
        for (name, policy) in found.iter().filter_map(read) {
            namespaces.ends.note(&name, &policy);
            *namespaces.entry(name) = policy;
        }
        namespaces.reread_erasures();
        Ok(namespaces)
    }

    /// Derives the erasures and the owners of projects from the records.
    pub(super) fn reread_erasures(&mut self) {
        self.erasures = Arc::default();
        for (name, policy) in &self.records {
            self.erasures.note(name, policy);
            if let Some((project, home)) = handover_in(name, policy) {
                self.erasures.set_owner(&project, &home);
            }
        }
    }

    /// Returns a record, which is created if necessary.
    pub(super) fn entry(&mut self, name: String) -> &mut Policy {
        self.digest.take();
        self.records.entry(name).or_insert_with_key(|name| {
            self.members += usize::from(is_of_member(name));
            self.erasure_records += usize::from(name.starts_with(ERASURE_RECORD));
            self.quota_records += usize::from(name.starts_with(QUOTA_RECORD));
            self.owner_records += usize::from(name.starts_with(OWNER_RECORD));
            Policy::default()
        })
    }

    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.records.contains_key(name)
    }

    pub(super) fn remove(&mut self, name: &str) {
        if self.records.remove(name).is_some() {
            self.members -= usize::from(is_of_member(name));
            self.erasure_records -= usize::from(name.starts_with(ERASURE_RECORD));
            self.quota_records -= usize::from(name.starts_with(QUOTA_RECORD));
            self.owner_records -= usize::from(name.starts_with(OWNER_RECORD));
        }
        self.ends.remove(name);
        self.digest.take();
    }

    /// The records whose names start with `begin`, each with the rest of its name.
    pub(super) fn named<'a>(
        &'a self,
        begin: &'a str,
    ) -> impl Iterator<Item = (&'a str, &'a Policy)> {
        let behind = self.records.range(begin.to_owned()..);
        behind.map_while(move |(name, policy)| Some((name.strip_prefix(begin)?, policy)))
    }

    /// A digest of all records.
    pub(super) fn digest(&self) -> [u8; 32] {
        *self.digest.get_or_init(|| {
            let bytes = postcard::to_vec(&self.records);
            *blake3::hash(&bytes.expect("maps and texts have known lengths")).as_bytes()
        })
    }
}

impl Policies {
    pub(crate) fn is_strong(&self, namespace: &str) -> bool {
        self.namespaces
            .records
            .get(namespace)
            .is_some_and(Policy::is_strong)
    }

    /// Whether leaves may have written keys of the namespace.
    #[doc(hidden)]
    #[must_use]
    pub fn has_leaves(&self, namespace: &str) -> bool {
        let record = self.namespaces.records.get(namespace);
        record.is_some_and(|it| it.said(Policy::LEAVES).is_some())
    }

    /// Whether leaves or a linked mesh may have writes for a namespace.
    pub(crate) fn has_outside_writers(&self, namespace: &str) -> bool {
        self.has_leaves(namespace) || self.keeps_all_tombstones(namespace)
    }

    /// Whether any namespace has writers that are no members.
    pub(crate) fn has_any_outside_writers(&self) -> bool {
        let records = self.namespaces.records.iter();
        let mut marked = records.filter(|(_, it)| it.recalls_deleted());
        marked.any(|(name, _)| self.has_outside_writers(name))
    }

    /// Whether the tombstone of a key stays for good.
    pub(crate) fn keeps_tombstone(&self, key: &Key) -> bool {
        // The name of a document of `automerge-repo` ends in its id: 20 bytes in Base58.
        let id = key
            .name()
            .rsplit(|it| *it == b'/')
            .next()
            .unwrap_or_default();
        let is_digit = |it: &u8| it.is_ascii_alphanumeric() && !b"0OIl".contains(it);
        let is_document = (26..=28).contains(&id.len()) && id.iter().all(is_digit);
        let record = self.namespaces.records.get(key.namespace());
        let recalls = record.and_then(|it| it.said(Policy::RECALLS));
        recalls.is_some_and(|it| !it.is_empty() || is_document || !self.has_leaves(key.namespace()))
    }

    pub(crate) fn lifetime(&self, namespace: &str) -> Option<Lifetime> {
        self.namespaces.records.get(namespace)?.lifetime()
    }

    /// The time for which superseded states of a namespace are kept.
    #[must_use]
    pub fn history(&self, namespace: &str) -> Duration {
        let known = self
            .namespaces
            .records
            .get(namespace)
            .and_then(Policy::history);
        known.unwrap_or(KEPT_FOR)
    }

    /// Whether superseded states of a key are kept at all.
    pub(crate) fn keeps_history(&self, key: &Key) -> bool {
        let namespace = key.namespace();
        !crate::message::policy::is_own(namespace)
            && !self.is_erased(key)
            && !self.history(namespace).is_zero()
    }

    /// The namespaces that have an SQL view, each with its definition.
    pub fn views(&self) -> impl Iterator<Item = (&str, &[u8])> {
        let records = self.namespaces.records.iter();
        records.filter_map(|(name, policy)| Some((name.as_str(), policy.view()?)))
    }

    pub(crate) const fn views_revision(&self) -> u64 {
        self.namespaces.views_revision
    }

    /// The namespaces of which further members hold copies, in addition to the replicas.
    pub(crate) fn gathered(&self) -> impl Iterator<Item = (&String, &Policy)> {
        self.namespaces
            .records
            .iter()
            .filter(|(_, policy)| policy.is_gathered())
    }
}

/// Namespaces in which nodes keep ordinary keys for applications. Applications cannot write to
/// them.
#[doc(hidden)]
pub const KEPT_BY_NODES: [&str; 5] = [
    "meshwork.packs",
    "meshwork.answers",
    "meshwork.content",
    "meshwork.fleet",
    MESH_LINKS,
];

/// The namespace with the tokens and positions of links. Only administrators have a right to it.
#[doc(hidden)]
pub const MESH_LINKS: &str = "meshwork.links";

/// The prefix of the names of links' records.
pub(super) const LINK_RECORD: &str = "meshwork.link.";

/// The prefix of the names of quotas' records.
pub(super) const QUOTA_RECORD: &str = "meshwork.quota.";

/// The prefix of the records of projects' owners. They sort before those of erasures, so that a
/// returning member learns of a handover before it erases the creator.
pub(super) const OWNER_RECORD: &str = "meshwork.owner.";

impl Policy {
    /// A project, and the home of its owner.
    pub(super) const OWNER: u16 = 31;
}

/// Returns the project and the home of its owner, if this is the record of a handover.
pub(super) fn handover_in(name: &str, record: &Policy) -> Option<(String, String)> {
    if !name.starts_with(OWNER_RECORD) {
        return None;
    }
    records::decode(record.said(Policy::OWNER)?).ok()
}

/// The prefix of the names of schemas' records.
pub(super) const SCHEMA_RECORD: &str = "meshwork.schema.";

/// Whether this is one of the mesh's own namespaces that hold ordinary keys.
#[must_use]
pub fn is_kept_by_nodes(namespace: &str) -> bool {
    KEPT_BY_NODES.contains(&namespace)
}

/// How long superseded states are kept if their namespace has no setting for this.
pub(super) const KEPT_FOR: Duration = Duration::from_hours(30 * 24);
