//! The distribution of records: each node passes on what is new to it.

use std::collections::BTreeSet;

use meshwork_crdt::Hlc;
use meshwork_membership::NodeId;

use crate::io::Io;
use crate::io::peers::{Link, PolicyComparison};
use crate::io::tasks::Task;
use crate::key::Key;
use crate::message::Message;
use crate::message::policy::Policy;
use crate::policy::erasures::{self, ERASURE_RECORD, ErasureState};
use crate::policy::namespaces::{
    KEPT_FOR, LINK_RECORD, OWNER_RECORD, QUOTA_RECORD, SCHEMA_RECORD, handover_in,
};
use crate::policy::quotas::rule_in;
use crate::policy::removed_members::LIST_RECORD;
use crate::policy::retention::COLLECTS_GRANTS;
use crate::policy::rights::{is_of_member, node_of, record_of};
use crate::policy::token_ends::{
    ERASURES_MAX, LISTS_MAX, MEMBERS_MAX, MEMBERS_RESERVED, OWNERS_MAX, QUOTAS_MAX, RECORDS_MAX,
    REVOKED_MAX,
};
use crate::policy::tokens::{FORGOTTEN_AFTER_MS, is_token};
use crate::policy::visibility::{Viewer, Visibility};
use crate::policy::{Administration, Policies};
use crate::records;
use crate::records::meta;

/// Maximum number of records in a message, which thus has at most half a MiB.
const TOLD_AT_ONCE: usize = 32;
/// How often the same difference is answered at once, and in every how many rounds after that.
const ANSWERED_IN_A_ROW: u32 = 4;
const ANSWERED_EVERY: u32 = 32;

impl Policies {
    /// Returns the settings of a namespace, as far as this node knows them.
    #[must_use]
    pub fn policy(&self, namespace: &str) -> Policy {
        let known = self.namespaces.records.get(namespace);
        known.cloned().unwrap_or_default()
    }

    /// Merges a record under `name`, and sends it to all nodes if it is new.
    pub(super) fn say(&mut self, name: String, policy: Policy, io: &mut Io) {
        let news = self.learn_policy(name, policy, io);
        self.tell(news.as_slice(), None, io);
    }

    /// Merges a record. Returns its new state if it has changed.
    pub(super) fn learn_policy(
        &mut self,
        name: String,
        policy: Policy,
        io: &mut Io,
    ) -> Option<(String, Policy)> {
        let wall_ms = io.own_ms().unwrap_or_default();
        if !self.namespaces.contains(&name) && self.is_collected(&name, &policy, wall_ms) {
            return None;
        }
        let known = self.namespaces.entry(name.clone());
        let (was_gathered, kept_for) = (known.is_gathered(), known.history().unwrap_or(KEPT_FOR));
        let view_at = known.said_at(Policy::VIEW);
        if !known.merge(policy) {
            return None;
        }
        let known = known.clone();
        if !io.peers.partial.is_empty() {
            self.changed.insert(name.clone());
        }
        self.namespaces.views_revision += u64::from(known.said_at(Policy::VIEW) != view_at);
        let key = [meta::NAMESPACE, name.as_bytes()].concat();
        io.put_meta(key, records::encode(&known));
        if let Some(member) = self.rights.learn(&name, &known) {
            io.add_task(Task::EndSync(member));
        }
        self.rights.revision +=
            u64::from(name.starts_with(LINK_RECORD) || name.starts_with(SCHEMA_RECORD));
        if is_token(&name) {
            self.namespaces.ends.note(&name, &known);
            self.rights.note_token();
        }
        if self.namespaces.erasures.note(&name, &known).is_some() {
            self.rights.revision += 1;
            io.add_task(Task::Erase);
        }
        if name.starts_with(QUOTA_RECORD)
            && let Some(rule) = rule_in(&known)
        {
            io.ledger.set_rule(rule, io.journal.latest());
        }
        if let Some((project, home)) = handover_in(&name, &known) {
            self.namespaces.erasures.set_owner(&project, &home);
            io.ledger.owners.set(&project, &home);
        }
        if was_gathered || known.is_gathered() {
            io.add_task(Task::AssignMirrors);
        }
        if known.history().unwrap_or(KEPT_FOR) < kept_for {
            io.add_task(Task::ReviewHistory);
        }
        Some((name, known))
    }

    /// Sends the reopened paths to a new peer, ahead of their keys. If its data folder was restored
    /// from an old copy, it would otherwise erase these.
    pub(crate) fn send_reopened(&self, peer: NodeId, io: &mut Io) {
        let viewer = io.peers.has_partial_list(&peer);
        let viewer = viewer.then(|| Viewer::new(self, peer));
        let names = self
            .erasures()
            .paths(ErasureState::Open)
            .filter(|path| viewer.as_ref().is_none_or(|it| it.is_erased_by(path)))
            .map(|path| erasures::record_of(path));
        let records: Vec<_> = names
            .map(|name| (name.clone(), self.policy(&name)))
            .collect();
        send_policies(peer, &records, io);
    }

    /// Sends a digest of all records to a connected peer, so that it can detect differences.
    pub(crate) fn compare_policies(&self, peer: NodeId, io: &mut Io) {
        if io.is_connected(&peer) {
            let digest = self.namespaces.digest();
            let wall_ms = io.own_ms().unwrap_or_default();
            io.send(peer, Message::SameNamespaces { digest, wall_ms });
        }
    }

    /// Sends a peer all records that it accepts, because they were withheld until now.
    pub(crate) fn send_withheld(&self, peer: NodeId, io: &mut Io) {
        if io.is_connected(&peer) {
            let all = self.useful_to(&peer, self.namespaces.records.iter(), io);
            send_policies(peer, &all, io);
        }
    }

    /// Handles the digest of a peer's records, with the time on its clock. Both sides send a
    /// digest, so that each of them receives the records that it lacks.
    pub(crate) fn receive_policies_digest(
        &mut self,
        from: NodeId,
        digest: [u8; 32],
        wall_ms: u64,
        io: &mut Io,
    ) {
        if !self.rights.are_limited(&from) {
            io.hear_clock(from, wall_ms);
        }
        let own = self.namespaces.digest();
        let count = count_comparison(&from, [own, digest], io);
        // A difference lasts if one side refuses a record, and all records may take megabytes.
        if own == digest || count > ANSWERED_IN_A_ROW && !count.is_multiple_of(ANSWERED_EVERY) {
            return;
        }
        let mut all = self.useful_to(&from, self.namespaces.records.iter(), io);
        // A node that continues the mesh from its key may have no other source than a limited
        // member, and stops listening to it at these records.
        let last = [COLLECTS_GRANTS.to_owned(), record_of(&io.me)].into_iter();
        let last = last.filter(|_| self.rights.are_limited(&io.me));
        let last =
            Vec::from_iter(last.filter_map(|name| all.extract_if(.., |it| it.0 == name).next()));
        send_policies(from, &all, io);
        send_policies(from, &last, io);
        // The missing records may be the reason why this node does not keep to that administrator.
        if count == 1 && !io.peers.is_near(&from) && !self.rights.are_limited(&from) {
            self.compare_policies(from, io);
        }
    }

    pub(crate) fn receive_policies(
        &mut self,
        from: NodeId,
        mut records: Vec<(String, Policy)>,
        io: &mut Io,
    ) {
        let wall_ms = io.own_ms().unwrap_or_default();
        let mut news = Vec::new();
        if io.peers.has_partial_list(&io.me) {
            // The sender may run an earlier release, or may not have heard of the partial list.
            let viewer = Viewer::new(self, io.me);
            records.retain(|(name, policy)| match node_of(name) {
                Some(node) => node == io.me,
                None => viewer.visibility(name, policy) == Visibility::Whole,
            });
        }
        for (name, policy) in records {
            if let Some(policy) = self.accepted_from(&from, &name, policy)
                && !policy.is_over(wall_ms)
                && self.make_room(&name, Some(&policy), io)
            {
                news.extend(self.learn_policy(name, policy, io));
            }
        }
        self.tell(&news, Some(from), io);
    }

    /// Sends changed records to the peers that stay connected, except the one that sent them.
    ///
    /// A limited member keeps a connection to some administrators, which notice this by its digests.
    fn tell(&self, news: &[(String, Policy)], from: Option<NodeId>, io: &mut Io) {
        if news.is_empty() {
            return;
        }
        let follows = |peer: &NodeId, link: &Link| {
            link.policies
                .is_some_and(|it| io.now < it.at + 2 * io.config.anti_entropy_period)
                && self.rights.are_limited(peer)
                && !io.peers.spared.speaks_first(peer)
        };
        let subjects = BTreeSet::from_iter(news.iter().filter_map(|(name, _)| node_of(name)));
        let links = io.peers.links.iter();
        let links = links.filter(|(it, _)| !io.peers.has_partial_list(it) || subjects.contains(it));
        let told = links.filter(|(peer, link)| {
            Some(**peer) != from && (io.peers.is_near(peer) || follows(peer, link))
        });
        for peer in Vec::from_iter(told.map(|it| *it.0)) {
            let useful = self.useful_to(&peer, news.iter().map(|(name, it)| (name, it)), io);
            send_policies(peer, &useful, io);
        }
    }

    /// Leaves out the records that one limited member would refuse from another. Their own records
    /// stay, because the peer may not know yet that either is limited.
    fn useful_to<'a>(
        &self,
        peer: &NodeId,
        records: impl Iterator<Item = (&'a String, &'a Policy)>,
        io: &Io,
    ) -> Vec<(String, Policy)> {
        let own = [peer, &io.me].map(record_of);
        if io.peers.has_partial_list(peer) {
            // All other records reach such a member in excerpts.
            let [of_peer, _] = own;
            let records = records.filter(|(name, _)| **name == of_peer);
            return records
                .map(|(name, it)| (name.clone(), it.clone()))
                .collect();
        }

        let takes_all = !self.rights.are_limited(peer) && !io.peers.has_partial_list(&io.me);
        records
            .filter_map(|(name, it)| match takes_all || own.contains(name) {
                true => Some((name.clone(), it.clone())),
                false => Some((name.clone(), self.accepted_from(&io.me, name, it.clone())?)),
            })
            .collect()
    }
}

/// Records a comparison, and returns how often in a row it has had these digests.
fn count_comparison(peer: &NodeId, digests: [[u8; 32]; 2], io: &mut Io) -> u32 {
    let hash = blake3::hash(digests.as_flattened());
    let digests = u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"));
    let Some(link) = io.peers.links.get_mut(peer) else {
        return 1;
    };
    let same = link.policies.filter(|it| it.digests == digests);
    let count = same.map_or(1, |it| it.count.saturating_add(1));
    link.policies = Some(PolicyComparison {
        at: io.now,
        digests,
        count,
    });
    count
}

fn send_policies(peer: NodeId, records: &[(String, Policy)], io: &mut Io) {
    if io.is_connected(&peer) {
        let parts = records.iter().flat_map(|(name, policy)| {
            let parts = policy.clone().into_parts().into_iter();
            parts.map(|part| (name.clone(), part))
        });
        let mut parts = parts.peekable();
        while parts.peek().is_some() {
            let records = parts.by_ref().take(TOLD_AT_ONCE).collect();
            io.send(peer, Message::Namespaces { records });
        }
    }
}

/// The assumed maximum difference between the clocks of nodes.
const CLOCKS_DIFFER_MS: u64 = 3_600_000;

impl Policies {
    /// Makes room for a record with this name. If the table is full, it removes the token that
    /// expired first. Returns whether there is room.
    pub(super) fn make_room(&mut self, name: &str, policy: Option<&Policy>, io: &mut Io) -> bool {
        if self.namespaces.contains(name) {
            return true;
        }
        if is_of_member(name) {
            return self.namespaces.members < MEMBERS_MAX;
        }
        if name.starts_with(ERASURE_RECORD) {
            return self.namespaces.erasure_records < ERASURES_MAX;
        }
        if name.starts_with(QUOTA_RECORD) {
            return self.namespaces.quota_records < QUOTAS_MAX;
        }
        if name.starts_with(OWNER_RECORD) {
            return self.namespaces.owner_records < OWNERS_MAX;
        }
        let lists = self.namespaces.named(LIST_RECORD).count();
        if name.starts_with(LIST_RECORD) {
            return lists < LISTS_MAX;
        }
        let stored = self.namespaces.len()
            - self.namespaces.members
            - lists
            - self.namespaces.erasure_records
            - self.namespaces.quota_records
            - self.namespaces.owner_records;
        if stored < RECORDS_MAX {
            return true;
        }
        let end = policy.and_then(Policy::token_end);
        let ends_ms = end.map_or(u64::MAX, |end| end.at_ms);
        let wall_ms = io.own_ms().unwrap_or_default();
        // A token that expired before this time has expired on the clocks of all nodes.
        let ended_ms = wall_ms.saturating_sub(CLOCKS_DIFFER_MS);
        let first = self.namespaces.ends.first_before(ended_ms.min(ends_ms));
        if let Some(record) = first.map(|(_, record)| record.to_owned()) {
            self.forget_record(&record, io);
            return true;
        }
        let revoked = self.namespaces.ends.revoked.min(REVOKED_MAX);
        stored < RECORDS_MAX + revoked && ends_ms >= ended_ms
    }

    pub(super) const fn has_room_to_enrol(&self) -> bool {
        self.namespaces.members < MEMBERS_MAX - MEMBERS_RESERVED
    }

    /// Removes the records of tokens that expired long ago.
    pub(crate) fn forget_old_tokens(&mut self, io: &mut Io) {
        let wall_ms = io.own_ms().unwrap_or_default();
        let over_ms = wall_ms.saturating_sub(FORGOTTEN_AFTER_MS);
        while let Some((_, record)) = self.namespaces.ends.first_before(over_ms) {
            let record = record.to_owned();
            self.forget_record(&record, io);
        }
    }

    pub(super) fn forget_record(&mut self, name: &str, io: &mut Io) {
        self.namespaces.remove(name);
        let key = [meta::NAMESPACE, name.as_bytes()].concat();
        io.delete_meta(key);
    }
}

impl Administration<'_> {
    /// Makes all nodes record the deleted keys of a namespace for good, because programs outside of
    /// the mesh have copies of its keys.
    pub fn recall_deleted(&mut self, namespace: &str) {
        self.mark(
            namespace,
            Policy::saying(Policy::RECALLS, Hlc::default(), vec![1]),
        );
    }

    /// Like [`recall_deleted`](Self::recall_deleted), but where leaves write, it applies only to
    /// the documents of `automerge-repo`.
    #[doc(hidden)]
    pub fn recall_documents(&mut self, namespace: &str) {
        self.mark(
            namespace,
            Policy::saying(Policy::RECALLS, Hlc::default(), Vec::new()),
        );
    }

    /// Makes the tombstones of a namespace wait until the writes of leaves in them are settled.
    #[doc(hidden)]
    pub fn admit_leaves(&mut self, namespace: &str) {
        let mut fields = Policy::default();
        for field in [Policy::RECALLS, Policy::LEAVES] {
            fields.merge(Policy::saying(field, Hlc::default(), Vec::new()));
        }
        self.mark(namespace, fields);
    }

    /// Sets fields that are never revoked.
    pub(super) fn mark(&mut self, namespace: &str, fields: Policy) {
        if self.policies.policy(namespace).merge(fields.clone())
            && Key::new(namespace, b"*").is_ok()
            && self.policies.make_room(namespace, None, self.io)
        {
            self.policies.say(namespace.to_owned(), fields, self.io);
        }
    }

    /// Assigns these namespaces to the strong group.
    ///
    /// From then on this node neither reads nor writes their keys, and refuses them from peers.
    pub fn leave_to_strong(&mut self, namespaces: BTreeSet<String>) {
        let strong = namespaces.into_iter().map(|name| (name, Policy::strong()));
        let news =
            strong.filter_map(|(name, policy)| self.policies.learn_policy(name, policy, self.io));
        let news = Vec::from_iter(news);
        self.policies.tell(&news, None, self.io);
    }
}
