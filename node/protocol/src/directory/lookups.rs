//! Finds the providers of a file, and remembers the results for a short time.

use core::time::Duration;
use std::collections::BTreeMap;

use meshwork_dht::kademlia::{LookupId, LookupResult, Provider, RecordKey};
use meshwork_membership::{Member, NodeId, Time};
use meshwork_sync::Key;

use super::routers::has_directory;
use super::subject::Subject;
use crate::node::Node;

/// The running and the recent lookups. The files of an album share those of their folders.
#[derive(Debug, Default)]
pub(super) struct Lookups(BTreeMap<RecordKey, SubjectLookup>);

#[derive(Debug)]
struct SubjectLookup {
    id: LookupId,
    subject: Subject,
    providers: Vec<Provider>,
    hops: u32,
    /// When the result is outdated. `None` while the lookup runs.
    expires_at: Option<Time>,
}

/// The providers of a file, as far as they are known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProviderReport {
    /// Running members, those in this node's network first.
    pub providers: Vec<FoundProvider>,
    /// The hops of the longest lookup. `None` if the mesh is too small for lookups.
    pub hops: Option<u32>,
    /// Whether all lookups have ended.
    pub is_complete: bool,
}

/// A member that probably has a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FoundProvider {
    pub id: NodeId,
    /// Whether it has announced the content itself, and not only a folder with the file.
    pub has_content: bool,
    /// Whether it is in the same network as this node.
    pub is_nearby: bool,
}

/// The time for which a result is used again, with and without providers.
const FOUND_FOR: Duration = Duration::from_secs(30);
const MISSED_FOR: Duration = Duration::from_secs(3);
/// Maximum number of remembered lookups. Further ones wait until others have expired.
const LOOKUPS_MAX: usize = 1_024;
/// Maximum number of mirrors that are taken from the member list.
const LISTED_MAX: usize = 8;

impl Lookups {
    pub(super) fn subject_of(&self, key: RecordKey) -> Option<&Subject> {
        Some(&self.0.get(&key)?.subject)
    }

    pub(super) fn handle_found(&mut self, id: LookupId, providers: Vec<Provider>) {
        if let Some(lookup) = self.with_id(id) {
            lookup.providers.extend(providers);
        }
    }

    pub(super) fn handle_finished(&mut self, now: Time, id: LookupId, result: LookupResult) {
        let Some(lookup) = self.with_id(id) else {
            return;
        };
        let lifetime = match result.providers.is_empty() {
            true => MISSED_FOR,
            false => FOUND_FOR,
        };

        lookup.providers = result.providers;
        lookup.hops = result.hops;
        lookup.expires_at = Some(now + lifetime);
    }

    fn expire(&mut self, now: Time) {
        self.0
            .retain(|_, it| it.expires_at.is_none_or(|at| at > now));
    }

    fn with_id(&mut self, id: LookupId) -> Option<&mut SubjectLookup> {
        self.0.values_mut().find(|it| it.id == id)
    }
}

/// A search for the providers of one file.
#[derive(Clone, Debug)]
pub struct ProviderSearch {
    file: Key,
    /// The subjects without a result.
    open: Vec<Subject>,
    report: ProviderReport,
}

impl ProviderSearch {
    /// Prepares the search for a file with this content.
    #[must_use]
    pub fn new(file: Key, root: [u8; 32], bytes: u64) -> Self {
        let announced = (bytes >= super::ANNOUNCED_BYTES_MIN).then_some(root);
        Self {
            open: Subject::of_file(&file, announced),
            file,
            report: ProviderReport::default(),
        }
    }

    /// Returns the providers that the calls of [`Self::advance`] have found.
    #[must_use]
    pub const fn report(&self) -> &ProviderReport {
        &self.report
    }

    /// Starts the missing lookups, and takes the results that have arrived. Call this until the
    /// report is complete.
    pub fn advance(&mut self, node: &mut Node, now: Time) {
        if self.report.is_complete {
            return;
        }
        node.read_routers(now);
        node.directory.lookups.expire(now);

        if node.directory.is_used {
            self.report.hops.get_or_insert(0);
            for subject in core::mem::take(&mut self.open) {
                node.look_up(now, &subject);
                self.take_result(node, subject);
            }
        } else {
            self.open.clear();
        }

        if self.open.is_empty() {
            self.report.is_complete = true;
            self.add_listed_mirrors(node);
        }
        self.report.providers.sort_by_key(|it| !it.is_nearby);
    }

    fn take_result(&mut self, node: &Node, subject: Subject) {
        let Some(lookup) = node.directory.lookups.0.get(&subject.record_key()) else {
            return self.open.push(subject);
        };

        let network = node.directory.network;
        for provider in &lookup.providers {
            let found = FoundProvider {
                id: provider.id,
                has_content: matches!(subject, Subject::Content { .. }),
                is_nearby: network != 0 && provider.network == network,
            };
            self.add(node, found);
        }

        self.report.hops = self.report.hops.max(Some(lookup.hops));
        if lookup.expires_at.is_none() {
            self.open.push(subject);
        }
    }

    /// Adds the mirrors that announce nothing: those of an earlier release, or of a small mesh.
    fn add_listed_mirrors(&mut self, node: &Node) {
        let is_silent = |it: &&Member| !node.directory.is_used || !has_directory(it);
        for mirror in node
            .mirrors_of(&self.file)
            .filter(is_silent)
            .take(LISTED_MAX)
        {
            let found = FoundProvider {
                id: mirror.id,
                has_content: false,
                is_nearby: false,
            };
            self.add(node, found);
        }
    }

    fn add(&mut self, node: &Node, found: FoundProvider) {
        // The list has no entry for this node itself.
        if !node.member(found.id).is_some_and(|it| it.state.is_live()) {
            return;
        }

        let providers = &mut self.report.providers;
        match providers.iter_mut().find(|it| it.id == found.id) {
            Some(known) => known.has_content |= found.has_content,
            None => providers.push(found),
        }
    }
}

impl Node {
    /// Starts the lookup of a subject, unless it runs already or has a recent result.
    fn look_up(&mut self, now: Time, subject: &Subject) {
        let key = subject.record_key();
        let lookups = &self.directory.lookups.0;
        if lookups.contains_key(&key) || lookups.len() >= LOOKUPS_MAX {
            return;
        }

        // At the limit of the core, the caller's next poll tries again.
        let Ok(id) = self.directory.core.find_providers(now, key) else {
            return;
        };
        let lookup = SubjectLookup {
            id,
            subject: subject.clone(),
            providers: Vec::new(),
            hops: 0,
            expires_at: None,
        };
        self.directory.lookups.0.insert(key, lookup);
        self.after(now);
    }
}
