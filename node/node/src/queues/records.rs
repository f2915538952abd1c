//! The records of queues, which are keys of a strong namespace:
//!
//! ```text
//! <queue>/wait/<priority><number>    a job that is ready or in progress, or a pack of jobs
//! <queue>/later/<due>/<number>       a delayed job, or a pack of them
//! <queue>/busy/<number>              the worker of a job; deleted when its lease ends
//! <queue>/busy/=<group>              the worker of a job with a group
//! <queue>/failed/<number>            a job that was set aside
//! <queue>/clock                      the time of the latest scheduled job
//! <queue>/schedule                   the schedule, and the time since which it applies
//! <queue>/packs/<name>               the mark of a pack that is being written or deleted
//! <queue>/max                        the maximum number of waiting jobs
//! ```
//! The numbers of jobs come from a sequence with the name of the queue. A job that is pushed after
//! the answer to another push therefore has a higher number.

use meshwork_sync::{InvalidKey, Key};
use serde::{Deserialize, Serialize};

pub(super) use crate::strong::ordinary::QUEUES as NAMESPACE;
use crate::strong::records::decode;

/// Maximum size of a payload, in bytes.
pub const PAYLOAD_BYTES_MAX: usize = 64 << 10;

/// The first byte of a pack record. Releases that do not support packs skip such records.
const PACKED: u8 = 2;

/// Size of the numbers of a job and the lengths of its strings, in bytes.
const NUMBERS_BYTES: usize = 64;

/// The ordinary namespace of packs, which is reserved for the mesh.
pub(super) const PACKS: &str = "meshwork.packs";

/// The record of a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct JobRecord {
    pub(super) number: u64,
    /// The priority. Jobs with 0 come first.
    pub(super) priority: u8,
    /// The group. Jobs of one group are done one after the other.
    pub(super) group: Option<String>,
    pub(super) pushed_ms: u64,
    /// The earliest time at which the job is handed out.
    pub(super) due_ms: u64,
    /// Number of attempts.
    pub(super) attempts: u32,
    /// The reason why the last attempt failed.
    pub(super) problem: String,
    #[serde(with = "serde_bytes")]
    pub(super) payload: Vec<u8>,
}

/// The record of a pack, at the position of its first job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PackRecord {
    /// The name of the ordinary key with the jobs.
    pub(super) name: String,
    /// Number of jobs that were restored.
    pub(super) taken: u32,
    /// Number of remaining jobs.
    pub(super) left: u32,
    /// The number of the first remaining job.
    pub(super) number: u64,
    pub(super) priority: u8,
    /// The time of the first remaining job, if it is delayed.
    pub(super) due_ms: u64,
    /// The reason why the pack was set aside.
    pub(super) problem: String,
}

/// A record at the position of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum JobEntry {
    Job(JobRecord),
    Pack(PackRecord),
}

/// The worker that holds a job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct JobHolder {
    pub(super) number: u64,
    pub(super) who: String,
    pub(super) since_ms: u64,
}

/// The parts of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum QueuePart {
    Wait,
    Later,
    Busy,
    Failed,
    Packs,
}

impl QueuePart {
    const fn name(self) -> &'static str {
        match self {
            Self::Wait => "wait",
            Self::Later => "later",
            Self::Busy => "busy",
            Self::Failed => "failed",
            Self::Packs => "packs",
        }
    }

    /// Returns the prefix of all keys in this part.
    pub(super) fn of(self, queue: &str) -> String {
        format!("{queue}/{}/", self.name())
    }
}

impl JobRecord {
    /// Returns a job without contents, for tests.
    #[cfg(test)]
    pub(super) fn numbered(number: u64) -> Self {
        Self {
            number,
            priority: 5,
            group: None,
            pushed_ms: 1,
            due_ms: 0,
            attempts: 0,
            problem: String::new(),
            payload: Vec::new(),
        }
    }

    /// Returns the maximum size of the record, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let group = self.group.as_ref().map_or(0, String::len);
        self.payload.len() + self.problem.len() + group + NUMBERS_BYTES
    }

    /// Returns the key of the job while it is ready or in progress.
    pub(super) fn waiting_key(&self, queue: &str) -> Result<Key, InvalidKey> {
        waiting_key(queue, self.priority, self.number)
    }

    /// Returns the key of the job while it is delayed.
    pub(super) fn later_key(&self, queue: &str) -> Result<Key, InvalidKey> {
        let place = format!("{:016x}/{:016x}", self.due_ms, self.number);
        key(queue, QueuePart::Later, &place)
    }

    /// Returns the key of the job in one of the two parts where it can wait.
    pub(super) fn key_in(&self, part: QueuePart, queue: &str) -> Result<Key, InvalidKey> {
        match part {
            QueuePart::Later => self.later_key(queue),
            QueuePart::Wait | QueuePart::Busy | QueuePart::Failed | QueuePart::Packs => {
                self.waiting_key(queue)
            }
        }
    }

    /// Returns the key that only the worker of the job can hold.
    pub(super) fn busy_key(&self, queue: &str) -> Result<Key, InvalidKey> {
        match &self.group {
            Some(group) => key(queue, QueuePart::Busy, &format!("={group}")),
            None => key(queue, QueuePart::Busy, &format!("{:016x}", self.number)),
        }
    }
}

impl PackRecord {
    pub(super) fn encode(&self) -> Vec<u8> {
        postcard::serialize_with_flavor(self, vec![PACKED])
            .expect("encoding into a growing vector cannot fail")
    }

    /// Returns the key of the pack among the ready jobs, whichever part it was in.
    pub(super) fn waiting_key(&self, queue: &str) -> Result<Key, InvalidKey> {
        waiting_key(queue, self.priority, self.number)
    }
}

impl JobEntry {
    /// Decodes a record. Returns `None` if another release wrote it in an unknown format.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        match bytes.split_first()? {
            (&PACKED, record) => postcard::from_bytes(record).ok().map(Self::Pack),
            _ => decode(bytes).map(Self::Job),
        }
    }

    /// Returns the number of jobs that the record represents.
    pub(super) fn jobs(&self) -> u64 {
        match self {
            Self::Job(_) => 1,
            Self::Pack(pack) => pack.left.into(),
        }
    }
}

/// Returns the ordinary key with the jobs of a pack.
pub(super) fn pack_key(queue: &str, name: &str) -> Result<Key, InvalidKey> {
    Key::new(PACKS, format!("{queue}/{name}").as_bytes())
}

/// Returns the key of the mark for a pack without a record.
pub(super) fn mark_key(queue: &str, pack: &str) -> Result<Key, InvalidKey> {
    key(queue, QueuePart::Packs, pack)
}

pub(super) fn max_key(queue: &str) -> Result<Key, InvalidKey> {
    Key::new(NAMESPACE, format!("{queue}/max").as_bytes())
}

/// Returns the key of the latest time for which a scheduled job was pushed.
pub(super) fn clock_key(queue: &str) -> Result<Key, InvalidKey> {
    Key::new(NAMESPACE, format!("{queue}/clock").as_bytes())
}

/// Returns the key of the record that identifies the schedule.
pub(super) fn schedule_key(queue: &str) -> Result<Key, InvalidKey> {
    Key::new(NAMESPACE, format!("{queue}/schedule").as_bytes())
}

pub(super) fn failed_key(queue: &str, number: u64) -> Result<Key, InvalidKey> {
    key(queue, QueuePart::Failed, &format!("{number:016x}"))
}

fn waiting_key(queue: &str, priority: u8, number: u64) -> Result<Key, InvalidKey> {
    key(queue, QueuePart::Wait, &format!("{priority}{number:016x}"))
}

fn key(queue: &str, part: QueuePart, place: &str) -> Result<Key, InvalidKey> {
    let name = format!("{}{place}", part.of(queue));
    Key::new(NAMESPACE, name.as_bytes())
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    jobs,
    crate::strong::records::VERSION,
    [JobRecord, JobHolder]
);

#[cfg(test)]
meshwork_test_formats::pin_format!(job_packs, PACKED, [PackRecord]);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::strong::records::encode;

    #[test]
    fn jobs_lie_in_the_order_in_which_they_are_done() {
        let job = |priority, number| JobRecord {
            priority,
            payload: b"\xff".to_vec(),
            ..JobRecord::numbered(number)
        };
        let place = |priority, number| job(priority, number).waiting_key("mail").unwrap();
        assert!(place(0, 300) < place(5, 9) && place(5, 9) < place(5, 16));
        assert_eq!(decode(&encode(&job(5, 1))), Some(job(5, 1)));
        assert_eq!(decode::<JobRecord>(&[2, 1]), None);
        let mut grouped = job(5, 1);
        grouped.group = Some("order 7".into());
        let busy = grouped.busy_key("mail").unwrap();
        assert_eq!(busy.to_string(), "meshwork.queues/mail/busy/=order 7");
    }

    #[test]
    fn a_release_that_knows_no_packs_passes_over_them() {
        let pack = PackRecord {
            name: "1a".into(),
            taken: 2,
            left: 3,
            number: 12,
            priority: 5,
            due_ms: 0,
            problem: String::new(),
        };
        let bytes = pack.encode();
        assert_eq!(decode::<JobRecord>(&bytes), None);
        let entry = JobEntry::decode(&bytes).unwrap();
        assert_eq!((entry.jobs(), entry), (3, JobEntry::Pack(pack)));
        assert_eq!(JobEntry::decode(&[3, 1]), None);
    }
}
