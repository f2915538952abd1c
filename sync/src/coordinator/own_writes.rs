//! The writes that a replica makes by itself: for expired keys, and for changed claims.

use core::time::Duration;

use meshwork_crdt::Op;
use meshwork_crdt::internals::{MissedParts, expire_unseen, write_parts};

use crate::cache::Cache;
use crate::coordinator::Coordinator;
use crate::decided::decision;
use crate::key::Key;
use crate::local_node::{CopyQuality, LocalNode};
use crate::output::Output;
use crate::quota::verdict::Author;
use crate::request::lifetime::Expires;
use crate::request::work::{Work, WorkFunction};
use crate::request::{KeyChange, Level};

/// The write that restores the parts that a member, a leaf or a linked mesh has renewed.
#[must_use]
pub fn restoring(parts: MissedParts) -> Work {
    WorkFunction::new(move |draft| write_parts(draft, &parts)).into()
}

impl Coordinator {
    /// Deletes the expired writes of a key, and leaves a mark for a renewal that is still on its way.
    pub(crate) fn expire(&mut self, key: Key, node: &mut LocalNode, cache: &mut Cache) {
        let (entry, day_ms) = (
            node.storage.entry(&key.position(), &node.io),
            node.io.day_ms(),
        );
        let work = if entry.is_some_and(|it| node.io.is_expired(&it.object)) {
            node.io.counts.expired += 1;
            // Any write starts an expired key anew.
            restoring(MissedParts::default())
        } else {
            WorkFunction::new(move |draft| expire_unseen(draft, day_ms)).into()
        };
        self.write_unasked(key, work, node, cache);
    }

    /// Deletes an expired key like any client would.
    pub(crate) fn delete(&mut self, key: Key, node: &mut LocalNode, cache: &mut Cache) {
        node.io.counts.expired +=
            u64::from(self.write_unasked(key, Op::Delete.into(), node, cache));
    }

    /// Writes the renewed parts again that an expiry has just deleted, or reports their loss.
    pub(crate) fn renew(
        &mut self,
        key: Key,
        parts: MissedParts,
        loss: Output,
        node: &mut LocalNode,
        cache: &mut Cache,
    ) {
        let entry = node.storage.entry(&key.position(), &node.io);
        let is_live = entry.is_some_and(|it| !node.io.is_expired(&it.object));
        if parts.is_lost || !(is_live && self.write_unasked(key, restoring(parts), node, cache)) {
            node.late_renewals.report(loss, &mut node.io);
        }
    }

    /// Leaves a claim with its decided value alone, which is `before` if a peer has removed it.
    pub(crate) fn restore_claim(
        &mut self,
        key: Key,
        before: Option<Vec<u8>>,
        node: &mut LocalNode,
        cache: &mut Cache,
    ) {
        let Some(entry) = node.storage.entry(&key.position(), &node.io) else {
            return;
        };
        let (decided_at, value) = decision(&entry.object).unzip();
        let value = value.map(<[u8]>::to_vec).or(before);
        let work = value.map_or(Op::Delete.into(), |value| {
            let mut again = WorkFunction::decision(value);
            again.decided_at = decided_at;
            again.into()
        });
        self.write_unasked(key, work, node, cache);
    }

    /// Makes a change for which no client waits. Returns whether it succeeded.
    pub(crate) fn write_unasked(
        &mut self,
        key: Key,
        work: Work,
        node: &mut LocalNode,
        cache: &mut Cache,
    ) -> bool {
        let change = KeyChange {
            key,
            work,
            expires: Expires::Never,
            level: Level::Local,
            timeout: Duration::ZERO,
        };
        node.io.assume_clock();
        let applied = self.apply(
            &change,
            &Author::Admitted,
            CopyQuality::Current,
            node,
            cache,
        );
        applied.inspect(|_| node.delivery.wake()).is_ok()
    }
}
