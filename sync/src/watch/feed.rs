//! The subscriptions of this node's applications and of its peers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use meshwork_membership::{NodeId, Time};

use crate::key::{Key, Prefix};

/// The subscriptions of this node's applications and of its peers.
#[derive(Debug, Default)]
pub(super) struct Feed {
    local: BTreeMap<Prefix, Watched>,
    /// The subscription of each peer.
    remote: BTreeMap<NodeId, Vec<Prefix>>,
    /// The peers that have lost a subscription, and the time of the loss.
    lost: BTreeMap<NodeId, Time>,
    /// The latest version of each key that peers have reported, and the first peer that reported
    /// it.
    told: BTreeMap<Key, ([u8; 32], NodeId)>,
    told_order: VecDeque<Key>,
}

#[derive(Debug)]
struct Watched {
    count: u32,
    /// The place in the order of changes at which the watch began.
    since: u64,
}

impl Feed {
    /// Adds an application that watches `prefix` from `since` on. Returns whether it is the first.
    pub(super) fn watch(&mut self, prefix: Prefix, since: u64) -> bool {
        let watched = self.local.entry(prefix);
        let watched = watched.or_insert(Watched { count: 0, since });
        watched.count += 1;
        watched.count == 1
    }

    /// Removes an application that watches `prefix`. Returns whether it was the last.
    pub(super) fn unwatch(&mut self, prefix: &Prefix) -> bool {
        match self.local.get_mut(prefix) {
            Some(Watched { count: 1, .. }) => self.local.remove(prefix).is_some(),
            Some(watched) => {
                watched.count -= 1;
                false
            }
            None => false,
        }
    }

    /// The prefixes to which this node subscribes at its peers, at most `prefixes_max`. If there
    /// are more, it subscribes to whole namespaces.
    ///
    /// Reports of changes that no application on this node watches are then dropped on arrival.
    pub(super) fn prefixes(&self, prefixes_max: usize) -> Vec<Prefix> {
        if self.local.len() <= prefixes_max {
            return self.local.keys().cloned().collect();
        }
        let namespaces: BTreeSet<&str> = self
            .local
            .keys()
            .map(|prefix| prefix.namespace.as_str())
            .collect();
        namespaces
            .into_iter()
            .take(prefixes_max)
            .map(Prefix::whole)
            .collect()
    }

    /// The place in the order of changes from which on peers report all changes under `prefix`. It
    /// is `u64::MAX` if they do not.
    pub(super) fn told_since(&self, prefix: &Prefix) -> u64 {
        let covers = |watched: &Prefix| {
            watched.namespace == prefix.namespace && prefix.name.starts_with(&watched.name)
        };
        let covering = self.local.iter().filter(|(watched, _)| covers(watched));
        let since = covering.map(|(_, watched)| watched.since);
        since.min().unwrap_or(u64::MAX)
    }

    /// Whether there is any watch, by this node or by another member.
    pub(super) fn is_watched(&self) -> bool {
        !self.local.is_empty() || !self.remote.is_empty()
    }

    pub(super) fn is_watched_here(&self, key: &Key) -> bool {
        self.local.keys().any(|prefix| prefix.covers(key))
    }

    pub(super) fn subscribe(&mut self, peer: NodeId, prefixes: Vec<Prefix>) {
        self.lost.remove(&peer);
        if prefixes.is_empty() {
            self.remote.remove(&peer);
        } else {
            self.remote.insert(peer, prefixes);
        }
    }

    pub(super) fn forget_peer(&mut self, peer: &NodeId, now: Time) {
        if self.remote.remove(peer).is_some() {
            self.lost.insert(*peer, now);
        }
    }

    pub(super) fn has_lost(&self, peer: &NodeId) -> bool {
        self.lost.contains_key(peer)
    }

    pub(super) fn expire(&mut self, now: Time) {
        self.lost.retain(|_, at| *at + LOST_FOR > now);
    }

    /// The peers that have subscribed to changes of `key`.
    pub(super) fn subscribers(&self, key: &Key) -> Vec<NodeId> {
        self.remote
            .iter()
            .filter(|(_, prefixes)| prefixes.iter().any(|prefix| prefix.covers(key)))
            .map(|(peer, _)| *peer)
            .collect()
    }

    /// The peer that was the first to report the latest change of a key that is placed elsewhere.
    /// Other nodes may not have this change yet.
    pub(super) fn teller(&self, key: &Key) -> Option<NodeId> {
        self.told.get(key).map(|(_, peer)| *peer)
    }

    /// Forgets which version of a key was reported, because this node has not received it. The next
    /// report of this version counts as new.
    pub(super) fn forget_told(&mut self, key: &Key) {
        if let Some((digest, _)) = self.told.get_mut(key) {
            *digest = [0; 32];
        }
    }

    /// Records a peer's report of a change. Returns whether it is new.
    pub(super) fn is_news(&mut self, key: &Key, digest: [u8; 32], peer: NodeId) -> bool {
        match self.told.get_mut(key) {
            Some((known, _)) if *known == digest => false,
            Some(told) => {
                *told = (digest, peer);
                true
            }
            None => {
                self.told.insert(key.clone(), (digest, peer));
                self.told_order.push_back(key.clone());
                if self.told_order.len() > TOLD_MAX
                    && let Some(oldest) = self.told_order.pop_front()
                {
                    self.told.remove(&oldest);
                }
                true
            }
        }
    }
}

/// Maximum number of keys whose reported changes are remembered. Each replica reports a change, and
/// only the first report is passed on.
const TOLD_MAX: usize = 4_096;

/// Time for which a lost subscription is remembered. A peer that was unreachable for this long has
/// ended its own side of the link.
const LOST_FOR: core::time::Duration = core::time::Duration::from_hours(7 * 24);

#[cfg(test)]
mod tests {
    use super::*;

    fn prefix(text: &str) -> Prefix {
        Prefix::parse(text).unwrap()
    }

    #[test]
    fn more_prefixes_than_peers_take_become_their_namespaces() {
        let mut feed = Feed::default();
        for name in ["a/x", "a/y", "b/z"] {
            assert!(feed.watch(prefix(name), 0));
        }
        assert_eq!(feed.prefixes(3).len(), 3);
        assert_eq!(feed.prefixes(2), [prefix("a/"), prefix("b/")]);
        assert!(!feed.is_watched_here(&Key::parse("a/z").unwrap()));
    }

    #[test]
    fn a_watch_ends_with_its_last_watcher_and_a_subscription_with_its_link() {
        let mut feed = Feed::default();
        assert!(feed.watch(prefix("a/"), 3) && !feed.watch(prefix("a/"), 5));
        assert_eq!(feed.told_since(&prefix("a/k")), 3);
        assert_eq!(feed.told_since(&prefix("b/")), u64::MAX);
        assert!(!feed.unwatch(&prefix("a/")) && feed.unwatch(&prefix("a/")));
        assert!(!feed.unwatch(&prefix("a/")));
        let peer = NodeId::from_bytes([1; 32]);
        let key = Key::parse("a/k").unwrap();
        feed.subscribe(peer, vec![prefix("a/")]);
        assert_eq!(feed.subscribers(&key), [peer]);
        feed.forget_peer(&peer, Time(10));
        assert_eq!(feed.subscribers(&key), []);
    }

    #[test]
    fn what_was_told_is_no_news_and_memory_of_it_is_bounded() {
        let mut feed = Feed::default();
        let key = |n: usize| Key::new("a", &n.to_be_bytes()).unwrap();
        let [one, other] = [1, 2].map(|peer| NodeId::from_bytes([peer; 32]));
        assert!(feed.is_news(&key(0), [1; 32], one) && !feed.is_news(&key(0), [1; 32], other));
        assert_eq!(feed.teller(&key(0)), Some(one));
        feed.forget_told(&key(0));
        assert!(feed.is_news(&key(0), [1; 32], other));
        assert!(feed.is_news(&key(0), [2; 32], one));
        for n in 1..=TOLD_MAX {
            feed.is_news(&key(n), [1; 32], one);
        }
        assert_eq!(
            (feed.told.len(), feed.told_order.len()),
            (TOLD_MAX, TOLD_MAX)
        );
        assert!(feed.is_news(&key(0), [2; 32], one), "it was forgotten");
    }
}
