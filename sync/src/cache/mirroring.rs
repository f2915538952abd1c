//! The start and the end of mirrors, and the conditions under which a mirror lists a namespace
//! alone.

use core::time::Duration;

use meshwork_dht::{Partition, Partitions};
use meshwork_membership::{NodeId, Time};

use crate::cache::Cache;
use crate::cache::mirrors::due::SURVEY_AGAIN;
use crate::cache::mirrors::{
    KeepNamespace, Kept, KeptNamespace, MirrorState, Mirrors, NAMESPACES_MAX, chosen_key,
    record_key,
};
use crate::cache::prefixes::check_readable;
use crate::io::tasks::Task;
use crate::key::{Key, Prefix};
use crate::local_node::LocalNode;
use crate::output::Output;
use crate::partitions::PartitionSet;
use crate::records;
use crate::request::Level;
use crate::watch::deadlines::EXPIRED;

/// Time after which this node relies on the reports of a connected replica. From then on, the
/// replica reports each write within moments.
const HEARS_AFTER: Duration = Duration::from_secs(10);

impl Cache {
    pub(crate) fn keep_namespace(
        &mut self,
        now: Time,
        namespace: &str,
        node: &mut LocalNode,
    ) -> Result<(), KeepNamespace> {
        node.io.now = now;
        Key::new(namespace, b"*")?;
        check_readable(&Prefix::whole(namespace), node)?;
        let kept = &self.mirrors.namespaces;
        if kept.get(namespace).is_some_and(|kept| kept.is_asked) {
            return Ok(());
        }
        if node.policies.is_strong(namespace) {
            let namespace = namespace.to_owned();
            return Err(KeepNamespace::Strong { namespace });
        }
        if kept.values().filter(|kept| kept.is_asked).count() >= NAMESPACES_MAX {
            return Err(KeepNamespace::Full);
        }
        node.io.check_room(0)?;
        self.keep_otherwise(namespace, |kept| kept.is_asked = true, node);
        Ok(())
    }

    pub(crate) fn keeps(&self, key: &Key) -> bool {
        self.mirrors.keeps(key)
    }

    pub(crate) fn let_go(&mut self, now: Time, namespace: &str, node: &mut LocalNode) -> bool {
        node.io.now = now;
        let kept = self.mirrors.namespaces.get(namespace);
        let was_asked = kept.is_some_and(|kept| kept.is_asked);
        if was_asked {
            self.keep_otherwise(namespace, |kept| kept.is_asked = false, node);
        }
        was_asked
    }

    /// Mirrors exactly these partitions of a namespace, in addition to a mirror that was requested
    /// on this machine.
    pub(super) fn mirror_assigned(
        &mut self,
        namespace: &str,
        chosen: Partitions,
        node: &mut LocalNode,
    ) {
        let kept = self.mirrors.namespaces.get(namespace);
        let before = kept.map(|kept| &kept.chosen);
        if before.map_or(!chosen.is_empty(), |before| *before != chosen) {
            self.keep_otherwise(namespace, |kept| kept.chosen = chosen, node);
        }
    }

    /// Changes the partitions of a namespace that this node mirrors.
    fn keep_otherwise(
        &mut self,
        namespace: &str,
        change: impl FnOnce(&mut Kept),
        node: &mut LocalNode,
    ) {
        self.mirrors.revision += 1;
        let is_new = !self.mirrors.namespaces.contains_key(namespace);
        let kept = self.mirrors.namespaces.entry(namespace.to_owned());
        let kept = kept.or_default();
        let before = (kept.scope(), kept.is_asked, kept.chosen.is_empty());
        change(kept);
        let (before, was_asked, had_none) = before;
        let scope = kept.scope();
        kept.seen = &kept.seen & &scope;
        kept.coming
            .retain(|partition, _| scope.contains(*partition));
        if was_asked && !kept.is_asked {
            node.io.delete_meta(record_key(namespace));
        }
        if !had_none && kept.chosen.is_empty() {
            node.io.delete_meta(chosen_key(namespace));
        }
        let prefix = Prefix::whole(namespace);
        if scope.is_empty() {
            self.mirrors.namespaces.remove(namespace);
            node.watch.unwatch(&prefix, &mut node.io);
        } else {
            self.record_kept(namespace, node);
        }
        if !(&before - &scope).is_empty() {
            let Mirrors {
                namespaces, wanted, ..
            } = &mut self.mirrors;
            let kept = namespaces.get(namespace);
            let covers =
                |key: &Key| kept.is_some_and(|kept| kept.covers(key.position().partition()));
            wanted.retain(|key, _| key.namespace() != namespace || covers(key));
            self.release_kept(namespace, node);
        }
        if !(&scope - &before).is_empty() {
            // Copies that were already in the cache were never reported as changes, so the order of
            // changes starts anew.
            node.watch.begin_anew(namespace, &mut node.io);
            if is_new {
                node.watch.watch(prefix, &mut node.io, &mut node.storage);
            }
            self.survey_in(Duration::ZERO, node);
            node.io.add_task(Task::ReviewNeighbours);
        }
    }

    pub(crate) fn kept(&self, node: &LocalNode) -> Vec<KeptNamespace> {
        let kept = self.mirrors.namespaces.iter();
        kept.map(|(name, kept)| KeptNamespace {
            name: name.clone(),
            missing: missing_of(kept, node).count(),
            is_asked: kept.is_asked,
        })
        .collect()
    }

    /// The state of a mirror, or `None` if this node does not mirror the whole namespace.
    pub(crate) fn mirror_state(&self, namespace: &str, node: &LocalNode) -> Option<MirrorState> {
        let kept = self.mirrors.namespaces.get(namespace);
        let kept = kept.filter(|_| self.mirrors.keeps_all(namespace))?;
        let alone = self.lists_alone(namespace, &Partitions::all(), node);
        let is_old = |at: &Partition| !alone.contains(*at) && !node.is_current(*at);
        Some(MirrorState {
            missing: missing_of(kept, node).count(),
            outdated: Partition::all().filter(is_old).count(),
        })
    }

    /// A number that grows whenever a namespace is mirrored to another extent.
    pub(crate) const fn mirrors_revision(&self) -> u64 {
        self.mirrors.revision
    }

    pub(crate) fn first_missing(&self, node: &LocalNode) -> Option<String> {
        let mut kept = self.mirrors.namespaces.iter();
        kept.find_map(|(name, kept)| {
            let first = missing_of(kept, node).next()?;
            let Mirrors {
                wanted, fetching, ..
            } = &self.mirrors;
            Some(format!(
                "{name} {first}: {:?} to come, {} wanted, {} fetched, open: {}, short: {:?}",
                kept.coming.get(&first),
                wanted.len(),
                fetching.len(),
                kept.open.contains(first),
                kept.short
            ))
        })
    }

    /// Records all mirrors again. This is necessary before the name records are marked as complete,
    /// because the next run would otherwise trust the older records of the mirrors.
    pub(crate) fn record_all_kept(&mut self, node: &mut LocalNode) {
        for name in self.mirrors.namespaces.keys().cloned().collect::<Vec<_>>() {
            self.record_kept(&name, node);
        }
    }

    /// Watches the mirrored keys, so that peers report their changes.
    pub(crate) fn watch_kept(&self, node: &mut LocalNode) {
        let namespaces = self.mirrors.namespaces.keys().map(|it| Prefix::whole(it));
        for prefix in namespaces.chain(self.mirrors.prefixes.keys().cloned()) {
            node.watch.watch(prefix, &mut node.io, &mut node.storage);
        }
    }

    pub(super) fn record_kept(&mut self, namespace: &str, node: &mut LocalNode) {
        if let Some(kept) = self.mirrors.namespaces.get_mut(namespace) {
            kept.is_recorded = true;
            if kept.is_asked {
                let seen = records::encode(&PartitionSet::of(&kept.seen));
                node.io.put_meta(record_key(namespace), seen);
            }
            if !kept.chosen.is_empty() {
                let chosen = records::encode(&PartitionSet::halves(&kept.chosen, &kept.seen));
                node.io.put_meta(chosen_key(namespace), chosen);
            }
        }
    }

    /// Whether this node mirrors the namespace of a key, and has fetched all reported changes of the
    /// key's partition.
    pub(crate) fn mirrors_currently(&self, key: &Key, node: &LocalNode) -> bool {
        let partition = key.position().partition();
        let followed = self.followed(key.namespace(), node);
        followed.is_some_and(|(kept, mut coming)| {
            has_compared(kept, partition, node) && coming.all(|it| it != partition)
        })
    }

    /// The partitions whose names this node can list alone, because it mirrors the whole namespace.
    /// For more than half of the replicas of each partition, it has received the reports of all
    /// changes for a while, and has fetched these changes.
    pub(crate) fn lists_alone(
        &self,
        namespace: &str,
        partitions: &Partitions,
        node: &LocalNode,
    ) -> Partitions {
        let Some((kept, coming)) = self.followed(namespace, node) else {
            return Partitions::new();
        };

        let mut current = partitions - &coming.collect();
        current.retain(|it| has_compared(kept, it, node));
        current
    }

    /// Returns the mirror of a whole namespace if peers report its changes, with the partitions of
    /// the reported changes that have yet to arrive.
    fn followed(
        &self,
        namespace: &str,
        node: &LocalNode,
    ) -> Option<(&Kept, impl Iterator<Item = Partition>)> {
        let kept = self.mirrors.namespaces.get(namespace)?;

        // Peers only report changes under a limited number of prefixes.
        let is_able = node.watch.hears_of(namespace, &node.io)
            && node.storage.is_named()
            && hears_of_all(node);
        if !is_able || !self.mirrors.keeps_all(namespace) {
            return None;
        }

        let Mirrors {
            wanted,
            fetching,
            late,
            due,
            ..
        } = &self.mirrors;
        let keys = wanted.keys().chain(fetching.keys()).chain(late);
        let keys = keys.filter(move |key| key.namespace() == namespace);
        let coming = keys.map(|key| key.position().partition());
        let coming = coming.chain(self.copies.fresh_in());
        Some((kept, coming.chain(due.partitions(namespace)?)))
    }
}

/// Whether a mirror has compared a partition with its replicas, and receives their reports.
fn has_compared(kept: &Kept, partition: Partition, node: &LocalNode) -> bool {
    let is_seen = kept.seen.contains(partition) && !kept.open.contains(partition);
    let is_compared = is_seen && !kept.coming.contains_key(&partition);

    (node.holdings.is_whole(partition) || is_compared) && hears_of(partition, node)
}

/// The partitions that are to be mirrored but may not be complete on this node.
fn missing_of<'a>(kept: &'a Kept, node: &'a LocalNode) -> impl Iterator<Item = Partition> + 'a {
    let is_here = |at: &Partition| node.holdings.is_whole(*at) || kept.seen.contains(*at);
    Partition::all().filter(move |at| kept.covers(*at) && !is_here(at))
}

/// Whether the disk accepts all changes that peers report.
fn hears_of_all(node: &LocalNode) -> bool {
    !node.io.journal.is_stuck() && !node.io.lags()
}

pub(super) fn hears_of(partition: Partition, node: &LocalNode) -> bool {
    let replicas = node.holdings.placement().replicas(partition);
    let tells = |peer: &&NodeId| {
        let link = node.io.peers.links.get(*peer);
        **peer == node.io.me || link.is_some_and(|link| link.since + HEARS_AFTER <= node.io.now)
    };
    replicas.iter().filter(tells).count() >= Level::Quorum.needed(replicas.len())
}

impl Cache {
    /// Handles the report of another node that a key placed on this node has changed.
    fn told_own(&mut self, from: NodeId, key: Key, digest: [u8; 32], node: &mut LocalNode) {
        let replicas = node.holdings.replicas(&key.position());
        // Only the reports of replicas matter. A write by another node counts once a replica has
        // it, and copies on other nodes are not kept up to date.
        if !self.mirrors.keeps_all(key.namespace()) || !replicas.contains(&from) {
            return;
        }
        match self.copy_digest(&key, node) == Some(digest) {
            // This version includes every change that the replica has reported before.
            true => self.mirrors.due.came(&key, |who, _| *who == from),
            false => self.mirrors.due.note(key, from, digest, node.io.now),
        }
    }

    pub(crate) fn receive_changed(
        &mut self,
        from: NodeId,
        key: Key,
        digest: [u8; 32],
        node: &mut LocalNode,
    ) {
        node.watch.end_unneeded_subscription(from, &mut node.io);
        if self.mirrors.keeps(&key) {
            self.survey_in(SURVEY_AGAIN, node);
        }
        // A replica learns of changes to its own keys when it merges them.
        if node.holdings.is_replica(key.position().partition()) {
            return self.told_own(from, key, digest, node);
        }
        let is_confirmed = self.carries(&key)
            && node.holdings.replicas(&key.position()).contains(&from)
            && self.confirm_carried(&key, &digest, node);
        if node.watch.is_news(&key, digest, from) && !is_confirmed {
            // A mirrored key counts as changed once the change was fetched.
            match self.mirrors.keeps(&key) {
                true => self.want_kept(&key, &digest, node),
                false => node.watch.note_change(&key, &mut node.io),
            }
            node.io.output(Output::Changed { key, digest });
        }
    }

    /// Handles a replica's report that a key has expired. This node may have no copy of the key.
    pub(crate) fn receive_expired(&self, from: NodeId, key: Key, node: &mut LocalNode) {
        let is_replica = node.holdings.is_replica(key.position().partition());
        let has_timer = is_replica || self.mirrors.keeps(&key);
        if !has_timer && node.watch.is_news(&key, EXPIRED, from) {
            node.watch.note_change(&key, &mut node.io);
            let digest = EXPIRED;
            node.io.output(Output::Changed { key, digest });
        }
    }
}
