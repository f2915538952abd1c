//! The coordinator of requests: it involves as many replicas as the consistency level requires.
//!
//! 1. A [write](writes) is merged into this node's own copy, and queued for the replicas in the
//!    same batch. The client is answered once enough replicas have acknowledged it.
//! 2. A [read](reads) merges the states of enough replicas, and sends outdated replicas the part
//!    that they lack.
//! 3. A [listing](lists) asks as few nodes as together hold all partitions.
//! 4. A request that cannot succeed at present [waits](waiting) until its deadline.
//! 5. As a replica, this node merges the changes that other coordinators push ([`incoming`]).
//!
//! **Invariant:** a request that was refused never takes effect later. If the outcome of a write is
//! unknown, the answer says so.
//!
//! Source: DeCandia et al., "Dynamo" (SOSP 2007). Where we differ: any node coordinates, even if it
//! is offline or holds no copy, and states merge instead of being left to the client.

mod acknowledgements;
pub(crate) mod admission;
pub(crate) mod auto_level;
mod deadlines;
mod drafts;
pub(crate) mod histories;
pub(crate) mod incoming;
pub(crate) mod lists;
pub(crate) mod locate;
pub(crate) mod own_writes;
pub(crate) mod pending;
pub(crate) mod reads;
mod room;
pub(crate) mod waiting;
mod write_checks;
pub(crate) mod writes;

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use meshwork_crdt::Merges;
use meshwork_membership::{NodeId, Time};

use crate::coordinator::histories::Histories;
use crate::coordinator::pending::{PendingList, PendingWrite};
use crate::coordinator::reads::pending::PendingRead;
use crate::coordinator::reads::windows::ValueWindows;
use crate::coordinator::waiting::Waiting;
use crate::message::listing::ListPage;
use crate::quota::verdict::Author;
use crate::request::{KeyChange, RequestId};

/// The requests in progress.
pub(crate) struct Coordinator {
    merges: Merges,
    writes: BTreeMap<RequestId, PendingWrite>,
    waiting_for: BTreeMap<u64, RequestId>,
    reads: BTreeMap<u64, PendingRead>,
    lists: BTreeMap<u64, PendingList>,
    /// Listings that peers have requested, each with the batch that it waits for.
    lists_asked: VecDeque<(u64, NodeId, ListPage)>,
    waiting: Waiting,
    histories: Histories,
    /// The requests with a timeout of silence, each with its start and this timeout.
    open_ended: BTreeMap<RequestId, (Time, Duration)>,
    windows: ValueWindows,
    /// The authors of the writes in progress, apart from the default.
    pub(crate) authors: BTreeMap<RequestId, Author>,
}

impl Coordinator {
    pub(crate) fn new(merges: Merges, now: Time) -> Self {
        Self {
            merges,
            writes: BTreeMap::new(),
            waiting_for: BTreeMap::new(),
            reads: BTreeMap::new(),
            lists: BTreeMap::new(),
            lists_asked: VecDeque::new(),
            waiting: Waiting::new(now),
            histories: Histories::default(),
            open_ended: BTreeMap::new(),
            windows: ValueWindows::default(),
            authors: BTreeMap::new(),
        }
    }

    /// Handles a change of a connection.
    pub(crate) const fn note_link(&mut self, now: Time) {
        self.waiting.note_link(now);
    }

    /// Whether a request waits for the delivery of this change.
    pub(crate) fn awaits(&self, seq: u64) -> bool {
        self.waiting_for.contains_key(&seq)
    }

    /// Returns the author of a write. A claim is judged before its decision, which is final.
    fn author(&self, id: RequestId, write: &KeyChange) -> Author {
        match write.work.is_decision() {
            true => Author::Admitted,
            false => self.authors.get(&id).cloned().unwrap_or_default(),
        }
    }

    /// The number of reads and writes in progress.
    fn requests(&self) -> usize {
        self.reads.len() + self.writes.len() + self.waiting.len()
    }
}
