//! Holds back the parts of a transaction, and sends them in one message, which a leaf applies at once.
//!
//! A key waits while it has the changes of a transaction that another readable key lacks. An object
//! can have the changes of several transactions, which then wait for each other.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use meshwork_crdt::{CausalContext, Limits, Object};
use meshwork_leaf_core::{Fetched, ToLeaf, Update, version_id};
use meshwork_membership::Time;
use meshwork_sync::{Key, LinkFlow, ReadError};

use super::{LeafSession, WANTED_PAGE_BYTES, WHOLE_BYTES_MAX};
use crate::fleet::feeds::{READS_AT_ONCE, unknown_version};
use crate::fleet::manifests::{KEPT_FOR, TransactionManifest};
use crate::mesh::{Mesh, RequestError};

type NumberedManifests = BTreeMap<u64, Arc<TransactionManifest>>;

#[derive(Debug, Default)]
pub(super) struct GatheredParts {
    keys: BTreeMap<Key, GatheredKey>,
    /// The transactions that this session has sent, or has stopped waiting for.
    finished: BTreeSet<u64>,
    /// The number of the first manifest that has arrived during this session.
    first: u64,
    /// The number of the next updates that must share a message.
    pub(super) unsplit: usize,
}

#[derive(Debug)]
struct GatheredKey {
    /// `None` for a deletion that the user may not see.
    update: Option<Update>,
    /// The unfinished transactions with changes in this version.
    parts: NumberedManifests,
    since: Time,
    /// Whether the answer to the present request has to follow this key.
    is_awaited: bool,
}

/// The wait for the rest of a transaction, which does not come if its member has crashed. The time
/// in which a link has a backlog does not count, because the rest may be in it.
const WAITS_FOR: Duration = Duration::from_secs(10);
/// With more keys, a session stops waiting.
const KEYS_MAX: usize = 2_048;
/// Further objects are only announced.
const BYTES_MAX: usize = 3 << 19;

impl GatheredKey {
    fn is_overdue(&self, now: Time, flow: LinkFlow) -> bool {
        let silent_at = flow.silent_at(self.since, WAITS_FOR);
        silent_at.min(self.since + KEPT_FOR) <= now
    }
}

impl GatheredParts {
    pub(super) fn new(first: u64) -> Self {
        Self {
            first,
            ..Self::default()
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Makes the answers follow the keys that wait now, because a leaf counts as current after them.
    pub(super) fn delay_answers(&mut self) {
        self.keys.values_mut().for_each(|it| it.is_awaited = true);
    }

    pub(super) fn delays_answers(&self) -> bool {
        self.keys.values().any(|it| it.is_awaited)
    }

    fn unfinished(&self) -> NumberedManifests {
        let all = self.keys.values().flat_map(|it| &it.parts);
        all.filter(|it| !self.finished.contains(it.0))
            .map(|it| (*it.0, Arc::clone(it.1)))
            .collect()
    }

    fn hold(
        &mut self,
        mut update: Update,
        parts: NumberedManifests,
        now: Time,
    ) -> &mut GatheredKey {
        let before = self.keys.remove(&update.key);
        let objects = self
            .keys
            .values()
            .flat_map(|it| &it.update)
            .flat_map(|it| &it.object);
        let bytes: usize = objects.map(|it| it.len()).sum();
        update.object.take_if(|it| bytes + it.len() > BYTES_MAX);
        self.keys.entry(update.key.clone()).or_insert(GatheredKey {
            update: Some(update),
            parts,
            since: before.as_ref().map_or(now, |it| it.since),
            is_awaited: before.is_some_and(|it| it.is_awaited),
        })
    }

    /// Takes the updates that are overdue, or leave no transaction incomplete.
    fn release(
        &mut self,
        now: Time,
        flow: LinkFlow,
        may_read: impl Fn(&Key) -> bool,
    ) -> Vec<Update> {
        let overdue = self.keys.values().filter(|it| it.is_overdue(now, flow));
        self.finished.extend(overdue.flat_map(|it| it.parts.keys()));
        let mut whole = self.unfinished();
        let with_part = |key: &Key, number: u64| {
            self.keys
                .get(key)
                .filter(|it| it.parts.contains_key(&number))
        };
        let mut blocked = Vec::from_iter(whole.iter().filter_map(|(number, manifest)| {
            let is_missing = |key| may_read(key) && with_part(key, *number).is_none();
            manifest.keys.iter().any(is_missing).then_some(*number)
        }));
        let (mut waiting, mut missing) = (BTreeSet::new(), BTreeSet::new());
        while let Some(number) = blocked.pop() {
            for key in whole.remove(&number).iter().flat_map(|it| &it.keys) {
                match with_part(key, number) {
                    Some(it) if waiting.insert(key.clone()) => blocked.extend(it.parts.keys()),
                    Some(_) => {}
                    None => drop(missing.insert(key.clone())),
                }
            }
        }
        self.finished.extend(whole.keys());
        // A key that lacks its part stays, so that it is not read again before its report.
        let released = self.keys.extract_if(.., |key, it| {
            let stays = waiting.contains(key) || it.parts.is_empty() && missing.contains(key);
            !stays || it.is_overdue(now, flow)
        });
        released.filter_map(|it| it.1.update).collect()
    }
}

/// Waits until the deadlines need another look. Simulated nodes have no timers of this machine.
pub(super) async fn next_look(mesh: &Mesh) {
    if mesh.running.net.is_some() {
        Box::pin(tokio::time::sleep(WAITS_FOR / 10)).await;
    }
}

impl LeafSession {
    /// Takes the parts of transactions from the next updates, and puts whole ones in front of them.
    pub(super) async fn gather(&mut self) {
        let is_listed = |it: &Arc<Update>| self.hub.manifests.lock().of(&it.key).next().is_some();
        if !self.gathered.is_empty() || self.updates.iter().any(is_listed) {
            Box::pin(self.gather_listed()).await;
        }
    }

    async fn gather_listed(&mut self) -> Option<()> {
        let (mut now, flow) = self.hub.expire_manifests().await?;
        let (oldest, gathered) = (self.hub.manifests.lock().oldest, &mut self.gathered);
        gathered.finished = gathered.finished.split_off(&oldest);
        gathered.keys.retain(|key, it| {
            it.parts = it.parts.split_off(&oldest);
            self.prefixes.iter().any(|it| it.covers(key))
        });
        let unread = self.take_listed(now);
        if self.read_parts(unread, now).await.is_none() {
            now = now + KEPT_FOR;
        }
        let may_read = |key: &Key| self.prefixes.iter().any(|it| it.covers(key));
        for update in self.gathered.release(now, flow, may_read).into_iter().rev() {
            self.gathered.unsplit += 1;
            self.updates.push_front(Arc::new(update));
        }
        Some(())
    }

    /// Holds the updates that may have parts. Returns those of their keys that have to be read.
    fn take_listed(&mut self, now: Time) -> BTreeSet<Key> {
        let mut unread = BTreeSet::new();
        for update in take(&mut self.updates) {
            let (key, finished) = (&update.key, &self.gathered.finished);
            let (sent, open): (Vec<_>, Vec<_>) = self
                .manifests_of(key)
                .into_iter()
                .partition(|it| finished.contains(&it.0));
            let is_open = !open.is_empty() || self.gathered.keys.contains_key(key);
            let object = (update.object.as_ref())
                .filter(|it| (is_open || !sent.is_empty()) && it.len() <= WHOLE_BYTES_MAX)
                .and_then(|it| Object::decode(it, &Limits::DEFAULT).ok());
            // A report can be older than a version that this session has read and sent.
            let is_stale = object
                .iter()
                .any(|object| sent.iter().any(|it| !it.1.is_in(object)));
            if !is_open && !is_stale {
                self.updates.push_back(update);
            } else if let Some(object) = object.filter(|_| !is_stale) {
                let parts = self.parts_in(key, &object);
                self.gathered.hold(Arc::unwrap_or_clone(update), parts, now);
            } else {
                unread.insert(key.clone());
                self.gathered
                    .hold(Arc::unwrap_or_clone(update), BTreeMap::new(), now);
            }
        }
        unread
    }

    /// Reads some keys, and all others that their transactions list, because these may have been
    /// written before the session began. Returns `None` if the session has to stop waiting.
    async fn read_parts(&mut self, mut unread: BTreeSet<Key>, now: Time) -> Option<()> {
        let mesh = &self.hub.mesh.clone();
        loop {
            for manifest in self.gathered.unfinished().values() {
                let is_new = |it: &&Key| self.may_read(it) && !self.gathered.keys.contains_key(it);
                unread.extend(manifest.keys.iter().filter(is_new).cloned());
            }
            (self.gathered.keys.len().max(unread.len()) <= KEYS_MAX).then_some(())?;
            if unread.is_empty() {
                return Some(());
            }
            let mut reads = stream::iter(take(&mut unread))
                .map(|key| async move { (mesh.read_any(&key, CausalContext::new()).await, key) })
                .buffered(READS_AT_ONCE);
            while let Some((found, key)) = reads.next().await {
                let object = match found {
                    Err(RequestError::Refused(ReadError::NotHere)) => Object::new(),
                    found => found.ok()?,
                };
                let parts = self.parts_in(&key, &object);
                let is_hidden = !object.has_value()
                    && !self.gathered.keys.contains_key(&key)
                    && parts.range(..self.gathered.first).next().is_some()
                    && self.past.hides_any(mesh, vec![key.clone()]).await;
                let update = update_with(key, &object, &parts);
                self.gathered
                    .hold(update, parts, now)
                    .update
                    .take_if(|_| is_hidden);
            }
        }
    }

    /// A device has its own transactions already. The other tabs of a browser may not.
    fn manifests_of(&self, key: &Key) -> NumberedManifests {
        let manifests = self.hub.manifests.lock();
        let others = manifests
            .of(key)
            .filter(|it| it.1.author != self.id || self.token_grants.is_some());
        others.map(|it| (it.0, Arc::clone(it.1))).collect()
    }

    fn parts_in(&self, key: &Key, object: &Object) -> NumberedManifests {
        let mut parts = self.manifests_of(key);
        parts.retain(|number, it| !self.gathered.finished.contains(number) && it.is_in(object));
        parts
    }

    /// Answers a request up to the first key with a part of a transaction. The leaf asks for the
    /// other keys again. If that key is the first, it arrives as an update instead.
    pub(super) async fn answer_want(&mut self, wanted: Vec<(Key, CausalContext)>) -> ToLeaf {
        let keys = Vec::from_iter(wanted.iter().map(|it| it.0.clone()));
        let mut page = self.fetch_page(wanted, WANTED_PAGE_BYTES).await;
        let with_part =
            keys.into_iter()
                .zip(&page)
                .enumerate()
                .find_map(|(index, (key, found))| {
                    let (Fetched::Whole(object) | Fetched::Delta(object)) = found else {
                        return None;
                    };
                    (!self.parts_in(&key, object).is_empty()).then_some((index, key))
                });
        match with_part {
            Some((0, key)) => {
                self.corrections.lock().clear();
                self.updates.push_back(Arc::new(unknown_version(key)));
                self.gather().await;
                self.gathered.delay_answers();
                page = vec![Fetched::Delta(Object::new())];
            }
            Some((index, _)) => page.truncate(index),
            None => {}
        }
        ToLeaf::Fetched(page)
    }
}

/// Returns an update with which a leaf has these parts without a request. A long collection is
/// reduced to them. A register is not, because it would look deleted if they were overwritten.
fn update_with(key: Key, object: &Object, parts: &NumberedManifests) -> Update {
    if parts.is_empty() {
        return Update::new(key, object);
    }
    let mut bytes = object.encode();
    if bytes.len() > WHOLE_BYTES_MAX && object.as_register().is_none() {
        let (mut others, mut written) = (object.version().clone(), CausalContext::new());
        for part in parts.values() {
            written.insert_run(part.replica, part.counters.clone());
        }
        others.subtract(&written);
        bytes = object.delta_since(&others).unwrap_or_default().encode();
    }
    Update {
        id: version_id(&key, object),
        key,
        object: Some(bytes.into()),
    }
}

#[cfg(test)]
mod tests {
    use meshwork_leaf_core::LeafId;

    use super::*;

    /// Holds a key with its parts of the transactions over `a` and `b`, and over `b` and `c`.
    fn hold(gathered: &mut GatheredParts, name: u8, parts: &[u8]) {
        let key = |it| Key::new("n", &[it]).unwrap();
        let manifest = |it: u8| TransactionManifest {
            author: LeafId::default(),
            replica: LeafId::default().replica(0),
            counters: 1..=1,
            keys: vec![key(b'a' + it), key(b'b' + it)],
        };
        let parts = parts
            .iter()
            .map(|it| (u64::from(*it), Arc::new(manifest(*it))));
        gathered.hold(unknown_version(key(name)), parts.collect(), Time(0));
    }

    #[test]
    fn overlapping_transactions_wait_for_their_readable_keys_until_the_deadline() {
        let idle = LinkFlow::default();
        let waiting = || {
            let mut gathered = GatheredParts::default();
            hold(&mut gathered, b'a', &[0]);
            hold(&mut gathered, b'b', &[0, 1]);
            gathered.delay_answers();
            hold(&mut gathered, b'z', &[]);
            assert_eq!(gathered.release(Time(1), idle, |_| true).len(), 1);
            assert!(gathered.delays_answers());
            gathered
        };
        assert_eq!(
            waiting()
                .release(Time(1), idle, |it| it.name() != b"c")
                .len(),
            2
        );
        assert_eq!(
            waiting().release(Time(0) + WAITS_FOR, idle, |_| true).len(),
            2
        );
        let mut gathered = waiting();
        hold(&mut gathered, b'c', &[1]);
        assert_eq!(gathered.release(Time(1), idle, |_| true).len(), 3);
        assert!(!gathered.delays_answers());
    }

    #[test]
    fn a_backlog_extends_the_wait_until_the_manifest_expires() {
        let released = |backlog: Duration, waited: Duration| {
            let mut gathered = GatheredParts::default();
            hold(&mut gathered, b'a', &[0]);
            let flow = LinkFlow {
                receiving_at: Time(0) + backlog,
                ..LinkFlow::default()
            };
            gathered.release(Time(0) + waited, flow, |_| true).len()
        };

        assert_eq!(released(WAITS_FOR, WAITS_FOR), 0);
        assert_eq!(released(WAITS_FOR, 2 * WAITS_FOR), 1);
        assert_eq!(released(KEPT_FOR, KEPT_FOR), 1);
    }
}
