//! The replica ids with which transactions write ordinary keys.
//!
//! A version lists every replica id that has written its key, so transactions reuse their ids. A
//! *writer* is such an id with its last dot. One transaction borrows it until the decision. Writers
//! exist only in the memory of one process, so that no restored data can repeat a dot.
//!
//! A delta claims no dot of another transaction. It can therefore arrive at any time, and the seen
//! writes of a partition never cover it before that.

use std::collections::BTreeMap;
use std::sync::Arc;

use meshwork_base::locked::Locked;
use meshwork_crdt::internals::replica_ids;
use meshwork_crdt::{CausalContext, Dot};
use meshwork_dht::{Partition, Position};
use meshwork_sync::CONTINUED_SUMS_FROM;

use crate::mesh::Mesh;

/// The keys for which a writer draws dots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WriterScope {
    /// The keys of a partition. After their deletion, their dots form one run in its seen writes.
    Partition(Partition),
    /// One key. The dots form one run in its version, and the additions form one sum.
    Key(Position),
}

/// A writer that one transaction uses. Dropping it makes it available to the next transaction.
#[derive(Debug)]
pub(super) struct BorrowedWriter {
    idle: Arc<Locked<IdleWriters>>,
    scope: WriterScope,
    /// The last dot before this transaction.
    pub(super) last: Dot,
    /// The counter of the last dot of this transaction.
    pub(super) drawn: u64,
    pub(super) fate: DotsFate,
}

/// Whether the dots of a transaction take effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DotsFate {
    /// The transaction was not decided, and will not be. The next one draws the same dots.
    Unused,
    /// The decision is on its way, or its answer was lost. The writer is not used again.
    Unknown,
    Used,
}

#[derive(Debug, Default)]
struct IdleWriters {
    /// The last dot of each writer, by its scope and the number of its return.
    writers: BTreeMap<(WriterScope, u64), Dot>,
    returns: u64,
}

/// Maximum number of idle writers. Beyond it, the half that was idle for longest is dropped.
const IDLE_MAX: usize = 65_536;

impl BorrowedWriter {
    /// Borrows a writer for a key with this version, or creates one.
    pub(super) fn new(mesh: &Mesh, scope: WriterScope, version: &CausalContext) -> Self {
        let idle = mesh.running.extensions.get::<Locked<IdleWriters>>("");
        let last = idle.lock().take(scope, version).unwrap_or_else(|| {
            let replica = replica_ids::of_transactions(&mesh.running.unused_name());
            Dot::new(replica, scope.start())
        });
        Self {
            idle,
            scope,
            last,
            drawn: last.counter,
            fate: DotsFate::Unused,
        }
    }
}

impl Drop for BorrowedWriter {
    fn drop(&mut self) {
        let counter = match self.fate {
            DotsFate::Unused => self.last.counter,
            DotsFate::Unknown => return,
            DotsFate::Used => self.drawn,
        };
        if counter > self.scope.start() {
            let last = Dot::new(self.last.replica, counter);
            self.idle.lock().give_back(self.scope, last);
        }
    }
}

impl WriterScope {
    /// The counter before the first dot of a writer.
    const fn start(self) -> u64 {
        match self {
            Self::Partition(_) => 0,
            Self::Key(_) => CONTINUED_SUMS_FROM,
        }
    }
}

impl IdleWriters {
    fn take(&mut self, scope: WriterScope, version: &CausalContext) -> Option<Dot> {
        // A sum can only be continued after the previous write has arrived.
        let fits = |last: Dot| matches!(scope, WriterScope::Partition(_)) || version.contains(last);
        let mut idle = self.writers.range((scope, 0)..=(scope, u64::MAX));
        let (&place, _) = idle.rfind(|(_, last)| fits(**last))?;
        self.writers.remove(&place)
    }

    fn give_back(&mut self, scope: WriterScope, last: Dot) {
        self.returns += 1;
        self.writers.insert((scope, self.returns), last);
        if self.writers.len() > IDLE_MAX {
            let mut returns: Vec<u64> = self.writers.keys().map(|(_, at)| *at).collect();
            let (_, median, _) = returns.select_nth_unstable(IDLE_MAX / 2);
            self.writers.retain(|(_, at), _| at > median);
        }
    }
}
