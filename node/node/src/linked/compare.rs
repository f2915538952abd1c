//! The comparison of partitions with the source, tombstones included.
//!
//! The source sends the sums of buckets. The target returns its fingerprints in those that differ,
//! and receives the other objects there. Absence in the source deletes nothing.

use std::collections::BTreeMap;
use std::mem::take;
use std::time::Duration;

use futures::future::join_all;
use meshwork_dht::{Partitions, Position};
use meshwork_sync::PartitionSet;
use serde_bytes::ByteBuf;

use super::merge::{AT_ONCE, LackingContent, stored_files};
use super::message::{
    BucketSums, Fingerprint, LinkLine, LinkQuestion, LinkResult, LinkedStates, WantedStates,
    bucket_of, fingerprint, toggle,
};
use super::pull::{LinkPull, PullTask};
use super::source::{PrefixScan, ScanEnd};
use crate::backup::changes::ChangeCursor;
use crate::backup::contents::missing_contents;

/// The most fingerprints in a request. Without the others, the source sends known objects again.
/// The request then stays below 1 MiB, which is the default limit of nginx.
const KNOWN_MAX: usize = 96 << 10;

impl<L: LinkLine> LinkPull<'_, L> {
    /// Compares the partitions that lack writes, or else some of the routine ones.
    pub(super) async fn compare(&self) -> LinkResult<()> {
        let (cursor, followed_ms, mut left, routine) = {
            let state = &mut *self.state.lock();
            state.comparing |= &take(&mut state.skipped);
            (
                state.progress.cursor.clone(),
                state.followed_ms,
                state.comparing.clone(),
                state.routine.clone(),
            )
        };
        if cursor.is_empty() || (left.is_empty() && routine.is_empty()) {
            self.has_work.notified().await;
        } else if left.is_empty() {
            self.compare_some(&cursor, &routine).await?;
        } else {
            while !left.is_empty() {
                let completed = self.compare_some(&cursor, &left).await?;
                if completed.is_empty() {
                    return Ok(());
                }
                left -= &completed;
            }
            self.state.lock().progress.current_ms = followed_ms;
        }
        Ok(())
    }

    /// Compares as many partitions as the source sums up in one answer. Returns the completed ones.
    async fn compare_some(&self, cursor: &ByteBuf, wanted: &Partitions) -> LinkResult<Partitions> {
        self.check_target(PullTask::Compare).await?;
        let stores = self.state.lock().progress.stores.clone();
        let question = LinkQuestion::Sums {
            cursor: cursor.clone(),
            partitions: PartitionSet::of(wanted),
        };
        let BucketSums {
            partitions,
            mut sums,
        } = self.ask(question).await?;
        self.clear_error(PullTask::Compare);
        let summed = &partitions.first_half() & wanted;
        let mut own = match sums.is_empty() {
            true => BTreeMap::new(),
            false => self.own_fingerprints(summed.clone()).await?,
        };
        for (position, print) in &own {
            toggle(&mut sums, position.short(), *print);
        }
        let differs: Vec<bool> = sums.iter().map(|sum| *sum != [0; 8]).collect();
        own.retain(|it, _| differs.get(bucket_of(it.short(), differs.len())) == Some(&true));
        let mut left = if differs.contains(&true) {
            summed.clone()
        } else {
            Partitions::new()
        };
        let (mut after, mut refused) = (None, BTreeMap::new());
        while !left.is_empty() {
            own.retain(|position, _| left.contains(position.partition()));
            let question = LinkQuestion::States(WantedStates {
                cursor: cursor.clone(),
                partitions: PartitionSet::of(&left),
                after: after.clone(),
                differs: differs.clone(),
                known: own.values().take(KNOWN_MAX).copied().collect(),
            });
            let states: LinkedStates = self.ask(question).await?;
            let objects = states.items.decode(&self.link.prefix)?;
            for (partition, reason) in self.merge_all(&objects, LackingContent::Fetch).await? {
                refused.entry(partition).or_insert((0, reason)).0 += 1;
            }
            let (completed, last) = (
                &states.completed.first_half() & &left,
                objects.last().map(|it| it.0.clone()),
            );
            if completed.is_empty() && (last.is_none() || last == after) {
                break;
            }
            (left, after) = (&left - &completed, last);
        }
        let completed = &summed - &left;
        if completed.is_empty() {
            // A replica of the cursor has failed. The next changes bring another cursor.
            self.line.sleep(Duration::from_secs(2)).await;
        }
        let mut state = self.state.lock();
        state.comparing -= &completed;
        if state.progress.stores == stores {
            state.routine -= &completed;
        }
        if refused.keys().any(|it| !state.refused.contains_key(it)) {
            state.refused_s = 0;
        }
        state
            .refused
            .retain(|partition, _| !completed.contains(*partition));
        state.refused.extend(refused);
        Ok(completed)
    }

    /// Returns the fingerprints of this mesh. Files without their contents and unreachable keys are
    /// left out, so that the source sends them.
    async fn own_fingerprints(
        &self,
        mut left: Partitions,
    ) -> LinkResult<BTreeMap<Position, Fingerprint>> {
        let cursor = &self
            .mesh
            .changes_in_turn(ChangeCursor::default())
            .await?
            .next;
        let (mut prints, mut files) = (BTreeMap::new(), Vec::new());
        while !left.is_empty() {
            let scan = PrefixScan {
                prefix: &self.link.prefix,
                cursor,
                partitions: &left,
                after: None,
            };
            let completed = self
                .mesh
                .scan_prefix(scan, |item, object| {
                    prints.insert(item.key.position(), fingerprint(&item.key, &object));
                    files.extend(
                        stored_files(&item.key, &object)
                            .into_iter()
                            .map(|(id, _)| (item.key.clone(), id)),
                    );
                    ScanEnd::NotYet
                })
                .await;
            if completed.is_empty() {
                break;
            }
            left -= &completed;
        }
        for some in files.chunks(AT_ONCE) {
            let missing = missing_contents(self.mesh, some.iter().map(|it| it.1).collect()).await;
            let users = join_all(some.iter().map(|(_, id)| self.files_with(*id))).await;
            for ((key, id), users) in some.iter().zip(users) {
                if missing.contains(id) || !users.contains(key) {
                    prints.remove(&key.position());
                }
            }
        }
        Ok(prints)
    }
}
