//! Adds the jobs of a lost group to a queue that may be in use.
//!
//! Jobs keep their numbers, unless the queue has already issued numbers in this group. Two jobs with
//! the same number would overwrite each other, so the restored jobs then get new ones.

use std::collections::BTreeMap;

use meshwork_base::wall_clock;
use meshwork_sync::Key;

use super::handle::{JobQueue, QueueError};
use super::packs::TRANSACTION_BYTES;
use super::records::{JobEntry, JobRecord, NAMESPACE, PackRecord, QueuePart, failed_key};
use crate::strong::records::{encode, put};
use crate::strong::restores::{RestoreCursor, STEP_TIMEOUT};
use crate::strong::{Backup, Owner, Transaction};

/// A job or a pack in a backup.
#[derive(Debug)]
pub(crate) struct SavedJob<'a> {
    pub(crate) key: &'a Key,
    pub(crate) value: &'a [u8],
    pub(crate) number: u64,
    part: QueuePart,
}

/// The numbers of restored jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JobNumbers {
    Saved,
    New,
}

/// Maximum number of records in one transaction. A pack takes three of its 128 steps.
const RECORDS_AT_ONCE: usize = 40;

/// Returns the jobs of each queue, in the order of their numbers.
pub(crate) fn saved_jobs(backup: &Backup) -> BTreeMap<&str, Vec<SavedJob<'_>>> {
    let mut queues: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (key, found) in &backup.keys {
        if let Some((queue, part, number)) = place_of(key) {
            let value = &found.value;
            queues.entry(queue).or_default().push(SavedJob {
                key,
                value,
                number,
                part,
            });
        }
    }
    queues
        .values_mut()
        .for_each(|jobs| jobs.sort_by_key(|job| job.number));
    queues
}

/// Returns the queue, the part and the number in the key of a job or a pack.
fn place_of(key: &Key) -> Option<(&str, QueuePart, u64)> {
    let name = str::from_utf8(key.name())
        .ok()
        .filter(|_| key.namespace() == NAMESPACE)?;
    let (queue, _) = name.split_once('/')?;
    let mut parts = [QueuePart::Wait, QueuePart::Later, QueuePart::Failed].into_iter();
    let part = parts.find(|part| name.starts_with(&part.of(queue)))?;
    let number = name.get(name.len().checked_sub(16)?..)?;
    Some((queue, part, u64::from_str_radix(number, 16).ok()?))
}

impl JobQueue {
    /// Restores the first of these jobs in one transaction. Returns their count, which is 0 if the
    /// step has to be repeated.
    pub(crate) async fn restore_some(
        &self,
        jobs: &[SavedJob<'_>],
        numbers: JobNumbers,
        cursor: &mut RestoreCursor,
    ) -> Result<usize, QueueError> {
        let (mut change, mut count, mut bytes, mut last) = (Transaction::default(), 0, 0, 0);
        for job in jobs {
            if (count >= RECORDS_AT_ONCE || bytes > TRANSACTION_BYTES) && job.number > last {
                break;
            }
            // Scheduled jobs always have the number 0.
            let (key, value) = match JobEntry::decode(job.value) {
                Some(entry) if numbers == JobNumbers::New && job.number > 0 => {
                    self.renumber(entry, job.part, &mut change).await?
                }
                Some(_) | None => (job.key.clone(), job.value.to_vec()),
            };
            (count, bytes, last) = (count + 1, bytes + value.len(), job.number);
            change.then.push(put(&key, value, Owner::Nobody));
        }
        Ok(if cursor.pass(last, change).await? {
            count
        } else {
            0
        })
    }

    /// Returns the key and the record of a job or a pack with new numbers.
    async fn renumber(
        &self,
        entry: JobEntry,
        part: QueuePart,
        change: &mut Transaction,
    ) -> Result<(Key, Vec<u8>), QueueError> {
        let sequence = Key::new(NAMESPACE, self.name.as_bytes())?;
        let sequence = self.strong.mesh.sequence(&sequence).within(STEP_TIMEOUT);
        let numbers = sequence
            .next(u32::try_from(entry.jobs()).unwrap_or(u32::MAX))
            .await?;
        let number = numbers.start;
        let place = |job: &JobRecord| match part == QueuePart::Failed {
            true => failed_key(&self.name, job.number),
            false => job.key_in(part, &self.name),
        };
        let mut pack = match entry {
            JobEntry::Job(job) => {
                let job = JobRecord { number, ..job };
                return Ok((place(&job)?, encode(&job)));
            }
            JobEntry::Pack(pack) => PackRecord { number, ..pack },
        };
        let saved = self.read_pack(&pack.name).await?.unwrap_or_default();
        let mut jobs: Vec<_> = saved.iter().skip(pack.taken as usize).cloned().collect();
        for (job, number) in jobs.iter_mut().zip(numbers) {
            job.number = number;
        }
        let Some(first) = jobs.first() else {
            // A worker sets the lost pack aside, with the reason.
            return Ok((pack.waiting_key(&self.name)?, pack.encode()));
        };
        for written in self.write_packs(&[&jobs], wall_clock::now_ms()).await? {
            change.conditions.push(written.stands());
            change.then.push(written.unmark());
            (pack.name, pack.taken) = (written.name, 0);
        }
        Ok((place(first)?, pack.encode()))
    }
}
