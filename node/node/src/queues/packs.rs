//! Packs: the jobs far behind the head of a long queue are stored as ordinary keys. The strong
//! group, which keeps all its keys in memory, stores only their position.
//!
//! A pack is an ordinary key with a unique name, written once to a quorum of its replicas, and a
//! short record at the position of its first job. Searches for jobs end at the first pack. When its
//! turn comes, its jobs are moved back to their positions, so that order and groups stay the same
//! as without packs.
//!
//! * *Packing:* a *mark* in the strong group states that the key is being written. Then one
//!   transaction deletes the mark and the jobs, and writes the record, on condition that none of
//!   them has changed.
//! * *Unpacking:* one transaction restores the next jobs and writes a new record for the remaining
//!   ones. After the last job, it writes a mark that states that the key can be deleted.
//! * *After a crash,* abandoned keys have a mark, and are [deleted](super::clearing).

use std::sync::Arc;

use futures::future::join_all;
use meshwork_crdt::Op;
use meshwork_membership::planted::{Bug, planted};
use meshwork_sync::{Expires, Key, Level};

use super::handle::{JobQueue, QueueError};
use super::records::{JobRecord, PackRecord, QueuePart, failed_key, mark_key, pack_key};
use crate::mesh::Options;
use crate::strong::records::{decode, encode, put, unchanged};
use crate::strong::{Condition, KeyOp, Owner, Revision, unexpected};

/// An ordinary key that was written, and does not have a record yet.
#[derive(Debug)]
pub(super) struct WrittenPack {
    pub(super) name: String,
    mark: Key,
    since: Revision,
}

/// The changes that restore some jobs, and the record of the remaining ones.
type PartBack = (Vec<KeyOp>, Option<(Key, PackRecord)>);

/// Maximum size of the jobs in one transaction, in bytes, with room for its other contents.
pub(super) const TRANSACTION_BYTES: usize = 384 << 10;
/// The value of a mark whose key can be deleted. Other marks contain the time of their creation.
pub(super) const TO_BE_DELETED: u64 = 0;

impl WrittenPack {
    /// Returns the condition that no other node considers the pack abandoned.
    pub(super) fn stands(&self) -> Condition {
        unchanged(self.mark.clone(), self.since)
    }

    pub(super) fn unmark(&self) -> KeyOp {
        let key = self.mark.clone();
        KeyOp::Delete { key }
    }

    /// Returns the record that replaces these jobs.
    pub(super) fn record(&self, jobs: &[JobRecord]) -> PackRecord {
        let first = jobs.first();
        PackRecord {
            name: self.name.clone(),
            taken: 0,
            left: u32::try_from(jobs.len()).unwrap_or(u32::MAX),
            number: first.map_or(0, |first| first.number),
            priority: first.map_or(0, |first| first.priority),
            due_ms: first.map_or(0, |first| first.due_ms),
            problem: String::new(),
        }
    }
}

impl JobQueue {
    /// Writes one pack for each list of jobs.
    pub(super) async fn write_packs(
        &self,
        packs: &[&[JobRecord]],
        now_ms: u64,
    ) -> Result<Vec<WrittenPack>, QueueError> {
        let mut marks = Vec::with_capacity(packs.len());
        for _ in packs {
            let name = self.strong.mesh.running.unused_name();
            marks.push((mark_key(&self.name, &name)?, name));
        }
        let made = marks.iter();
        let made = made.map(|(mark, _)| put(mark, encode(&now_ms), Owner::Nobody));
        let since = self.change(vec![], made.collect()).await?;
        let (since, _) = since.ok_or_else(unexpected)?;
        let marked = marks
            .into_iter()
            .map(|(mark, name)| WrittenPack { name, mark, since });
        let marked: Vec<WrittenPack> = marked.collect();
        let written = marked.iter().zip(packs).map(|(pack, jobs)| async {
            let op = Op::Put(encode(jobs));
            self.write_pack(&pack.name, op).await
        });
        let written = join_all(written).await;
        match written.into_iter().collect::<Result<Vec<()>, _>>() {
            Ok(_) => Ok(marked),
            Err(error) => {
                self.abandon(&marked).await?;
                Err(error)
            }
        }
    }

    async fn write_pack(&self, name: &str, op: Op) -> Result<(), QueueError> {
        let (mesh, options) = (&self.strong.mesh, Options::level(Level::Quorum));
        let key = pack_key(&self.name, name)?;
        let written = mesh.write_own(&key, op, Expires::default(), options).await;
        Ok(written.map(drop)?)
    }

    pub(super) async fn delete_pack(&self, name: &str) -> Result<(), QueueError> {
        self.shared.close(name);
        self.write_pack(name, Op::Delete).await
    }

    /// Marks packs for deletion that will have no record.
    pub(super) async fn abandon(&self, packs: &[WrittenPack]) -> Result<(), QueueError> {
        let marks = packs.iter();
        let marks = marks.map(|pack| put(&pack.mark, encode(&TO_BE_DELETED), Owner::Nobody));
        self.change(vec![], marks.collect()).await.map(drop)
    }

    /// Moves the next jobs of a pack back to their positions, unless another node has done so.
    pub(super) async fn unpack(
        &self,
        part: QueuePart,
        key: Key,
        since: Revision,
        pack: PackRecord,
    ) -> Result<(), QueueError> {
        let condition = unchanged(key.clone(), since);
        let jobs = self.read_pack(&pack.name).await?;
        let taken = usize::try_from(pack.taken).unwrap_or(usize::MAX);
        let left = jobs.as_ref().and_then(|jobs| jobs.get(taken..));
        let Some(left) = left.filter(|left| !left.is_empty()) else {
            return self.lose(condition, key, pack).await;
        };
        if planted(Bug::PackDeletedEarly) {
            // Planted bug: the pack is deleted before its jobs are restored.
            self.delete_pack(&pack.name).await?;
        }
        let mut parts = Vec::new();
        let mut next = Some((condition, key, pack));
        while let Some((condition, key, pack)) =
            next.take_if(|_| parts.len() < self.rules.parts_at_once)
        {
            let done = usize::try_from(pack.taken).unwrap_or(usize::MAX) - taken;
            let left = left.get(done..).unwrap_or_default();
            let (then, rest) = self.put_back(part, key, pack, left)?;
            // This condition holds after the previous part was restored.
            next = rest.map(|(key, rest)| {
                let value = Some(rest.encode());
                let behind = key.clone();
                (Condition::Value { key, value }, behind, rest)
            });
            parts.push(self.change(vec![condition], then));
        }
        for part in join_all(parts).await {
            part?;
        }
        Ok(())
    }

    /// Returns the changes that restore the first of these jobs, and the record of the remaining
    /// ones with its key.
    fn put_back(
        &self,
        part: QueuePart,
        key: Key,
        pack: PackRecord,
        left: &[JobRecord],
    ) -> Result<PartBack, QueueError> {
        let (mut then, mut bytes) = (vec![KeyOp::Delete { key }], 0);
        for job in left.iter().take(self.rules.back_at_once) {
            let value = encode(job);
            bytes += value.len();
            if bytes > TRANSACTION_BYTES && then.len() > 1 {
                break;
            }
            then.push(put(&job.key_in(part, &self.name)?, value, Owner::Nobody));
        }
        let back = then.len() - 1;
        let Some(next) = left.get(back) else {
            let mark = mark_key(&self.name, &pack.name)?;
            then.push(put(&mark, encode(&TO_BE_DELETED), Owner::Nobody));
            return Ok((then, None));
        };
        let count = |count| u32::try_from(count).unwrap_or(u32::MAX);
        let rest = PackRecord {
            taken: pack.taken.saturating_add(count(back)),
            left: count(left.len() - back),
            number: next.number,
            priority: next.priority,
            due_ms: next.due_ms,
            ..pack
        };
        let place = next.key_in(part, &self.name)?;
        then.push(put(&place, rest.encode(), Owner::Nobody));
        Ok((then, Some((place, rest))))
    }

    /// Returns the jobs of a pack, or `None` if a quorum of its replicas does not have it.
    pub(super) async fn read_pack(
        &self,
        name: &str,
    ) -> Result<Option<Arc<Vec<JobRecord>>>, QueueError> {
        if let Some(jobs) = self.shared.opened(name) {
            return Ok(Some(jobs));
        }
        let found = self
            .strong
            .mesh
            .read_own(&pack_key(&self.name, name)?)
            .await?;
        let jobs = found.and_then(|found| decode::<Vec<JobRecord>>(&found));
        let jobs = jobs.map(Arc::new);
        if let Some(jobs) = &jobs {
            self.shared.keep_open(name, jobs);
        }
        Ok(jobs)
    }

    /// Sets a pack aside that no replica has, so that it does not block the queue. If another node
    /// has restored the last jobs meanwhile, nothing changes.
    async fn lose(
        &self,
        condition: Condition,
        key: Key,
        pack: PackRecord,
    ) -> Result<(), QueueError> {
        let problem = format!(
            "{} jobs from this one on are lost: no replica has meshwork.packs/{}/{}",
            pack.left, self.name, pack.name
        );
        let failed = failed_key(&self.name, pack.number)?;
        let aside = PackRecord { problem, ..pack };
        let then = vec![
            KeyOp::Delete { key },
            put(&failed, aside.encode(), Owner::Nobody),
        ];
        self.change(vec![condition], then).await.map(drop)
    }
}
