//! The routing table: one k-bucket for each length of the prefix shared with the own id.

use std::collections::BTreeMap;

use meshwork_membership::{NodeId, Time};

use super::key::RecordKey;

#[derive(Debug)]
pub(super) struct RoutingTable {
    me: NodeId,
    k: usize,
    /// Contains no empty bucket.
    buckets: BTreeMap<u32, KBucket>,
}

#[derive(Debug, Default)]
struct KBucket {
    /// At most `k`, the least recently seen first.
    contacts: Vec<Contact>,
    /// At most `k`, the next to move up last. Empty unless `contacts` is full.
    replacements: Vec<Contact>,
    looked_up: Option<Time>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Contact {
    pub(super) id: NodeId,
    pub(super) seen: Time,
    failures: u8,
}

impl Contact {
    /// Returns whether the contact has failed so often in a row that any other is better.
    pub(super) fn is_stale(&self) -> bool {
        self.failures >= FAILURES_MAX
    }
}

impl RoutingTable {
    pub(super) fn new(me: NodeId, k: usize) -> Self {
        Self {
            me,
            k,
            buckets: BTreeMap::new(),
        }
    }

    pub(super) fn contacts(&self) -> impl Iterator<Item = &Contact> {
        self.buckets.values().flat_map(|bucket| &bucket.contacts)
    }

    /// Returns the `count` accepted contacts that are nearest to `target`, the nearest first.
    pub(super) fn nearest(
        &self,
        target: RecordKey,
        count: usize,
        accept: impl Fn(&Contact) -> bool,
    ) -> Vec<NodeId> {
        let mut ranked: Vec<_> = self
            .contacts()
            .map(|it| (target.distance_to(it.id), it))
            .collect();
        ranked.sort_unstable_by_key(|(distance, _)| *distance);

        let contacts = ranked.into_iter().map(|(_, contact)| contact);
        let accepted = contacts.filter(|contact| accept(contact));
        accepted.take(count).map(|contact| contact.id).collect()
    }

    /// Notes that a router runs. Returns whether it was unknown or stale.
    pub(super) fn insert(&mut self, now: Time, id: NodeId) -> bool {
        if id == self.me {
            return false;
        }

        let index = self.index_of(id.into());
        let bucket = self.buckets.entry(index).or_default();
        let known = take(&mut bucket.contacts, id).or_else(|| take(&mut bucket.replacements, id));
        let contact = Contact {
            id,
            seen: now,
            failures: 0,
        };

        if bucket.contacts.len() < self.k {
            bucket.contacts.push(contact);
        } else {
            bucket.replacements.push(contact);
            bucket.replace_stale();
            if bucket.replacements.len() > self.k {
                bucket.replacements.remove(0);
            }
        }

        known.is_none_or(|known| known.is_stale())
    }

    pub(super) fn remove(&mut self, id: NodeId) {
        let index = self.index_of(id.into());
        let Some(bucket) = self.buckets.get_mut(&index) else {
            return;
        };

        take(&mut bucket.replacements, id);
        if take(&mut bucket.contacts, id).is_some()
            && let Some(replacement) = bucket.replacements.pop()
        {
            bucket.promote(replacement);
        }

        if bucket.contacts.is_empty() {
            self.buckets.remove(&index);
        }
    }

    /// Counts a failure of a contact, and replaces the contact if it has become stale.
    pub(super) fn note_failure(&mut self, id: NodeId) {
        let index = self.index_of(id.into());
        let Some(bucket) = self.buckets.get_mut(&index) else {
            return;
        };

        if let Some(contact) = bucket.contacts.iter_mut().find(|it| it.id == id) {
            contact.failures = contact.failures.saturating_add(1);
            bucket.replace_stale();
        }
    }

    /// Returns the least recently seen contact of the bucket in which `id` waits as a replacement.
    pub(super) fn oldest_before(&self, id: NodeId) -> Option<&Contact> {
        let bucket = self.buckets.get(&self.index_of(id.into()))?;
        let is_waiting = bucket.replacements.iter().any(|it| it.id == id);

        bucket.contacts.first().filter(|_| is_waiting)
    }

    pub(super) fn note_lookup(&mut self, now: Time, target: RecordKey) {
        let index = self.index_of(target);
        if let Some(bucket) = self.buckets.get_mut(&index) {
            bucket.looked_up = Some(now);
        }
    }

    /// Returns the buckets beyond the nearest contact that had no lookup after `since`.
    pub(super) fn unused_buckets(&self, since: Time) -> Vec<u32> {
        let nearest = self.buckets.keys().next_back().copied().unwrap_or(0);
        let looked_up = |index: &u32| self.buckets.get(index).and_then(|it| it.looked_up);

        (0..nearest)
            .filter(|index| looked_up(index).is_none_or(|at| at <= since))
            .collect()
    }

    fn index_of(&self, key: RecordKey) -> u32 {
        key.distance_to(self.me).shared_bits()
    }
}

impl KBucket {
    /// Swaps a stale contact with the next replacement. The contact is kept as the last resort,
    /// because the fault may lie in the own uplink.
    fn replace_stale(&mut self) {
        if let Some(at) = self.contacts.iter().position(Contact::is_stale)
            && let Some(replacement) = self.replacements.pop_if(|it| !it.is_stale())
        {
            let stale = self.contacts.remove(at);
            self.replacements.insert(0, stale);
            self.promote(replacement);
        }
    }

    fn promote(&mut self, replacement: Contact) {
        let at = self
            .contacts
            .partition_point(|it| it.seen <= replacement.seen);
        self.contacts.insert(at, replacement);
    }
}

fn take(contacts: &mut Vec<Contact>, id: NodeId) -> Option<Contact> {
    let at = contacts.iter().position(|contact| contact.id == id)?;
    Some(contacts.remove(at))
}

/// One lost message must not cost a bucket an old contact.
const FAILURES_MAX: u8 = 2;

#[cfg(test)]
mod tests {
    use super::*;

    fn id(n: u8) -> NodeId {
        NodeId::from_bytes([n; 32])
    }

    /// Returns a table with `k` = 2, in which all given nodes share a bucket.
    fn table(nodes: impl IntoIterator<Item = u8>) -> RoutingTable {
        let mut table = RoutingTable::new(id(0), 2);
        for n in nodes {
            table.insert(Time(n.into()), id(n));
        }
        table
    }

    fn contacts(table: &RoutingTable) -> Vec<u8> {
        table.contacts().map(|it| it.id.as_bytes()[0]).collect()
    }

    #[test]
    fn a_full_bucket_keeps_its_old_contacts_and_the_newest_replacements() {
        let mut table = table(200..210);
        assert_eq!(contacts(&table), [200, 201]);

        table.remove(id(200));
        table.remove(id(201));
        assert_eq!(contacts(&table), [208, 209]);

        table.remove(id(208));
        table.remove(id(209));
        assert!(table.buckets.is_empty());
    }

    #[test]
    fn a_contact_is_replaced_after_two_failures_in_a_row() {
        let mut table = table(200..203);
        table.note_failure(id(200));
        table.insert(Time(300), id(200));
        table.note_failure(id(200));
        assert_eq!(contacts(&table), [201, 200]);

        table.note_failure(id(200));
        assert_eq!(contacts(&table), [201, 202]);
    }

    #[test]
    fn a_stale_contact_stays_until_a_replacement_exists() {
        let mut table = table(200..202);
        for _ in 0..300 {
            table.note_failure(id(200));
        }
        assert_eq!(contacts(&table), [200, 201]);

        table.insert(Time(300), id(202));
        assert_eq!(contacts(&table), [201, 202]);
    }

    #[test]
    fn the_own_id_is_no_contact() {
        assert!(table([0]).buckets.is_empty());
    }
}
