//! The order of changes, as clients see it.

use crate::bundle::is_bundle;
use crate::io::Io;
use crate::key::{Key, Prefix};
use crate::watch::Watch;
use crate::watch::recent::{ChangedSince, Cursor, LostPlace};

/// Maximum number of keys in one answer.
const TOLD_MAX: usize = 256;

impl Watch {
    pub(crate) fn changes_settled(&self) -> (u64, u64) {
        (self.recent.settled(), self.recent.lapsed)
    }

    pub(crate) fn write_down_changes(&mut self, io: &mut Io) {
        self.recent.write_down(&mut io.journal);
    }

    /// The last place before which other nodes may have changed keys under a prefix without
    /// reporting it.
    pub(crate) fn untold(&self, prefix: &Prefix) -> u64 {
        self.recent.lapsed.max(self.feed.told_since(prefix))
    }

    /// The place at which the oldest present watch of a prefix began.
    pub(crate) fn watched_since(&self, prefix: &Prefix) -> u64 {
        self.feed.told_since(prefix)
    }

    /// Handles a change of connections or of placement, during which changes on other nodes may not
    /// have been reported.
    pub(crate) fn lapse(&mut self, io: &mut Io) {
        self.recent.lapse(&mut io.journal);
    }

    /// Invalidates earlier cursors for a namespace, because changes after them may be missing.
    pub(crate) fn begin_anew(&mut self, namespace: &str, io: &mut Io) {
        self.recent.begin_anew(&mut io.journal, namespace);
    }

    /// Invalidates earlier cursors for all namespaces.
    pub(crate) fn begin_all_anew(&mut self, io: &mut Io) {
        self.recent.begin_all_anew(&mut io.journal);
    }

    /// Handles a batch that has become durable.
    pub(crate) fn stored(&mut self, io: &Io) {
        self.recent.stored(&io.journal);
    }

    /// Adds a change to the order. A bundle is represented by its entries.
    pub(crate) fn note_change(&mut self, key: &Key, io: &mut Io) {
        if !is_bundle(key) {
            self.recent.add(&mut io.journal, key);
        }
    }
}

impl Watch {
    /// The place behind all changes so far, some of which may not be durable yet.
    pub(crate) fn last_change(&self) -> Cursor {
        self.recent.at(self.recent.last)
    }

    /// The present place in the order of changes, unless some changes of other nodes are only
    /// reported since a later one.
    pub(crate) fn cursor(&self, heard_since: u64) -> Option<Cursor> {
        let settled = self.recent.settled();
        (settled >= heard_since).then(|| self.recent.at(settled))
    }

    /// The keys under a prefix with changes that are not durable yet.
    pub(super) fn unsettled_keys(&self, prefix: &Prefix) -> Vec<Key> {
        let log = self.recent.logs.get(&prefix.namespace).into_iter();
        log.flat_map(|log| log.since(self.recent.settled()))
            .filter(|(_, name)| name.starts_with(&prefix.name))
            .filter_map(|(_, name)| Key::new(&prefix.namespace, name).ok())
            .collect()
    }

    /// The keys under a prefix that have changed since a cursor. Other nodes report all of their
    /// changes since the place `heard_since`.
    pub(crate) fn changed_since(
        &self,
        prefix: &Prefix,
        since: Cursor,
        heard_since: u64,
    ) -> Result<ChangedSince, LostPlace> {
        let recent = &self.recent;
        if since.replica != recent.replica {
            return Err(LostPlace::Elsewhere);
        }
        if since.run != recent.run {
            return Err(LostPlace::Ended);
        }
        if since.change > recent.last {
            return Err(LostPlace::Elsewhere);
        }
        let log = recent.logs.get(&prefix.namespace);
        if since.change < log.map_or(recent.forgotten, |log| log.forgotten) {
            return Err(LostPlace::Forgotten);
        }
        if since.change < heard_since {
            return Err(LostPlace::NotHere);
        }
        let settled = recent.settled().max(since.change);
        let new = log.map_or_else(Vec::new, |log| log.since(since.change));
        let new = new
            .into_iter()
            .filter(|(change, name)| *change <= settled && name.starts_with(&prefix.name));
        let keys: Vec<(Key, Cursor)> = new
            .filter_map(|(change, name)| {
                let key = Key::new(&prefix.namespace, name).ok()?;
                Some((key, recent.at(change)))
            })
            .take(TOLD_MAX)
            .collect();
        let last = keys.last().filter(|_| keys.len() == TOLD_MAX);
        let upto = last.map_or_else(|| recent.at(settled), |(_, cursor)| *cursor);
        Ok(ChangedSince { keys, upto })
    }
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::Op;

    use super::*;
    use crate::output::Output;
    use crate::tests::{TestNode, key};

    #[test]
    fn a_new_watch_reports_the_changes_that_are_not_durable_yet() {
        let (mut here, put) = (TestNode::new(1, 1..=1), Op::Put(b"1".to_vec()));
        here.merge("a/x/durable", (2, 1), &put);
        here.outputs();
        here.merge("a/x/waiting", (2, 2), &put);
        here.merge("a/y", (2, 3), &put);
        let (node, prefix) = (&mut here.node, Prefix::from(&key("a/x/")));
        node.watch.watch(prefix, &mut node.io, &mut node.storage);
        let digest = here.object("a/x/waiting").digest();
        let (mut changes, key) = (here.outputs(), key("a/x/waiting"));
        changes.retain(|it| matches!(it, Output::Changed { .. }));
        assert_eq!(changes, [Output::Changed { key, digest }]);
    }

    #[test]
    fn a_cursor_skips_no_change_and_is_refused_where_some_may_be_missing() {
        let mut here = TestNode::new(1, 1..=1);
        let prefix = Prefix::whole("a");
        let put = |here: &mut TestNode, name| {
            here.merge(name, (2, 1), &Op::Put(b"1".to_vec()));
        };
        let since = |here: &TestNode, cursor| {
            let found = here.node.watch.changed_since(&prefix, cursor, 0);
            found.map(|found| {
                found
                    .keys
                    .into_iter()
                    .map(|(key, _)| key)
                    .collect::<Vec<_>>()
            })
        };
        put(&mut here, "a/old");
        here.outputs();
        let begin = here.node.watch.cursor(0).unwrap();
        put(&mut here, "a/x");
        assert_eq!(since(&here, begin), Ok(vec![]), "it is not durable");
        let between = here.node.watch.cursor(0).unwrap();
        put(&mut here, "b/x");
        here.outputs();
        for cursor in [begin, between] {
            assert_eq!(since(&here, cursor), Ok(vec![key("a/x")]));
        }
        here.node.watch.begin_anew("a", &mut here.node.io);
        assert_eq!(since(&here, begin), Err(LostPlace::Forgotten));
    }
}
