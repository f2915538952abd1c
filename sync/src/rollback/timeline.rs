//! The positions that this store has had.
//!
//! A *run* lasts from one start of the node to the next. A *position* is the present tick of the store,
//! with its latest runs. Peers keep the last position that they have seen, and *testify* by sending it
//! back on each new connection.
//!
//! A copy hears no peer before that peer has testified, because connections do not survive a
//! rollback. Two facts follow. The *tick*, which advances only with messages, stays behind that of
//! the lost history. And all dots up to the latest message belong to both histories.

use meshwork_crdt::ReplicaId;
use serde::{Deserialize, Serialize};

use crate::io::Io;
use crate::records::{self, meta};
use crate::storage::dots::stored_writes;
use crate::store::Space;
use crate::writer_verdict::WriterVerdict;

#[derive(Debug)]
pub(crate) struct Timeline {
    state: TimelineRecord,
    /// The last dot that this store had drawn when it last heard a peer.
    heard: u64,
    /// The number of own and received changes at the last tick.
    changes: (u64, u64),
    /// Whether the store has the present run.
    is_recorded: bool,
    seed: u64,
}

#[derive(Debug, Serialize, Deserialize)]
struct TimelineRecord {
    store: ReplicaId,
    /// Authenticates positions, so that a witness cannot invent one.
    secret: u64,
    position: Milestone,
    /// The last heard dot, while the store has later writes and no connection.
    alone_after: Option<u64>,
}

/// A position on a timeline.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Milestone {
    tick: u64,
    /// The latest runs, the oldest first.
    runs: Vec<TimelineRun>,
}

/// The time from a start, or from an orderly stop, until the next one.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct TimelineRun {
    id: [u8; 4],
    /// The last dot and the last tick before the run.
    dot: u64,
    tick: u64,
    is_stop: bool,
}

/// The place at which a copy has left the history that a witness knows.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct ForkPoint {
    /// The last dot that counts as common to both histories.
    pub(crate) after: u64,
    /// The first and the last dot that may lie on either side of the fork.
    pub(crate) unsure: (u64, u64),
}

const RUNS_MAX: usize = 8;
const TAG_BYTES: usize = 8;
/// The jump after a rollback, which outdates all positions of the lost history.
const TICKS_SKIPPED: u64 = 1 << 36;

impl Timeline {
    /// Begins a run. A store without a readable record begins a new timeline.
    pub(crate) fn open(store: ReplicaId, seed: u64, io: &Io) -> Self {
        let bytes = io.store().get(Space::Meta, meta::TIMELINE).ok().flatten();
        let state = bytes.and_then(|it| records::decode::<TimelineRecord>(&it).ok());
        let state = state
            .filter(|it| it.store == store)
            .unwrap_or_else(|| TimelineRecord {
                store,
                secret: u64::from_le_bytes(hashed(&(seed, "secret"))),
                position: Milestone::default(),
                alone_after: None,
            });
        let written = stored_writes(io.store()).unwrap_or_default();
        let mut timeline = Self {
            heard: state.alone_after.unwrap_or(written),
            state,
            changes: (0, 0),
            is_recorded: false,
            seed,
        };
        timeline.begin_run(written, io);
        timeline
    }

    pub(crate) const fn store(&self) -> ReplicaId {
        self.state.store
    }

    pub(crate) const fn tick(&self) -> u64 {
        self.state.position.tick
    }

    /// The latest dot behind which a fork could be placed, if any peer is a witness.
    pub(crate) fn last_fork(&self) -> Option<u64> {
        let run = self
            .state
            .position
            .runs
            .last()
            .filter(|_| self.tick() > 0)?;
        Some(run.dot.max(self.heard))
    }

    /// Draws random bytes. Copies of a running node share the seed, but not the time.
    pub(crate) fn draw<const N: usize>(&mut self, io: &Io) -> [u8; N] {
        self.seed = u64::from_le_bytes(hashed(&(self.seed, io.now.0, io.own_ms(), self.tick())));
        hashed(&(self.seed, "drawn"))
    }

    fn begin_run(&mut self, dot: u64, io: &Io) -> &mut TimelineRun {
        let run = TimelineRun {
            id: self.draw(io),
            dot,
            tick: self.tick(),
            is_stop: false,
        };
        let runs = &mut self.state.position.runs;
        runs.drain(..runs.len().saturating_sub(RUNS_MAX - 1));
        runs.push(run);
        runs.last_mut().expect("a run was just added")
    }

    /// Handles a message of a peer that has testified. Returns whether this store has drawn dots
    /// since the last one.
    pub(crate) fn hear(&mut self, last_dot: u64, io: &mut Io) -> bool {
        let has_written = core::mem::replace(&mut self.heard, last_dot) != last_dot;
        let changes = (io.counts.writes, io.counts.items_received);
        // The first tick lets the peers witness a store that has no data yet.
        let is_new = core::mem::replace(&mut self.changes, changes) != changes || self.tick() == 0;
        self.state.position.tick += u64::from(has_written || is_new);
        if self.state.alone_after.take().is_some() {
            self.record(io);
        }
        has_written
    }

    /// Records the last heard dot, if this store has written since then.
    pub(crate) fn note_alone(&mut self, last_dot: u64, io: &mut Io) {
        if self.heard < last_dot
            && (self.state.alone_after.replace(self.heard).is_none() || !self.is_recorded)
        {
            self.record(io);
        }
    }

    /// Marks an orderly stop, so that a snapshot of the stopped node shares all of its writes.
    pub(crate) fn stop(&mut self, last_dot: u64, io: &mut Io) {
        if self.last_fork().is_some_and(|it| it < last_dot) {
            self.state.alone_after = Some(self.heard);
            self.begin_run(last_dot, io).is_stop = true;
            self.record(io);
        }
    }

    fn record(&mut self, io: &mut Io) {
        self.is_recorded = true;
        io.put_meta(meta::TIMELINE, records::encode(&self.state));
    }

    /// Returns the position for the witnesses. It may leave once the open batch is durable.
    pub(crate) fn publish(&mut self, io: &mut Io) -> Vec<u8> {
        self.record(io);
        let mut bytes = records::encode(&self.state.position);
        bytes.extend(hashed::<TAG_BYTES>(&(self.state.secret, bytes.as_slice())));
        bytes
    }

    /// Judges this store by the position that a peer has witnessed. A fork comes with this position.
    /// The verdict is unknown if the testimony is no position of this store.
    pub(crate) fn judge(&self, testimony: &[u8]) -> WriterVerdict<Milestone> {
        let Some(witnessed) = self.authentic(testimony) else {
            return WriterVerdict::Unknown(());
        };
        let Some(witnessed_run) = witnessed.runs.last() else {
            return WriterVerdict::Unknown(());
        };

        // If the peer has seen a tick that this store never reached in that run, another copy of the
        // store has continued the run.
        if witnessed.tick > self.last_tick_of(witnessed_run) {
            WriterVerdict::Forked(witnessed)
        } else {
            WriterVerdict::Continues
        }
    }

    /// Returns the greatest tick that a run can have reached on the timeline of this store.
    fn last_tick_of(&self, run: &TimelineRun) -> u64 {
        let runs = &self.state.position.runs;
        let next_run = match runs.iter().position(|it| it.id == run.id) {
            Some(known_at) => runs.get(known_at + 1),
            // An unknown run can belong to this store only if it is older than all known ones.
            None => runs.first(),
        };

        // A run ends where the next one begins. The present run has no end yet.
        next_run.map_or(self.tick(), |it| it.tick)
    }

    /// Decodes a position if a store with this identity has published it.
    fn authentic(&self, testimony: &[u8]) -> Option<Milestone> {
        let (bytes, tag) = testimony.split_last_chunk::<TAG_BYTES>()?;
        if hashed(&(self.state.secret, bytes)) != *tag {
            return None;
        }
        records::decode(bytes).ok()
    }

    /// Finds the fork, and continues behind both histories.
    pub(crate) fn leave(&mut self, theirs: &Milestone, last_dot: u64, io: &mut Io) -> ForkPoint {
        let runs = core::mem::take(&mut self.state.position.runs);
        let shared = runs
            .iter()
            .rposition(|own| theirs.runs.iter().any(|it| it.id == own.id));
        let [run, next] = [0, 1].map(|later| runs.get(shared? + later));
        let certain = self.heard.max(run.map_or(0, |it| it.dot));
        let end = next.map_or(last_dot, |it| it.dot);
        // The snapshot of a disk looks like a crash. One with the memory lies anywhere in its run.
        let after = if next.is_some_and(|it| !it.is_stop) {
            end
        } else {
            certain.min(end)
        };
        // Dots behind the fork have left this store if its first peer was no witness.
        let unsure = (certain.min(end) + 1, certain.max(end));
        self.state.position.tick = self.tick().max(theirs.tick) + TICKS_SKIPPED;
        (self.heard, self.state.alone_after) = (last_dot, None);
        self.begin_run(last_dot, io);
        self.state.position.tick += 1;
        self.record(io);
        ForkPoint { after, unsure }
    }
}

fn hashed<const N: usize>(value: &impl Serialize) -> [u8; N] {
    let mut bytes = [0; N];
    blake3::Hasher::new()
        .update(&records::encode(value))
        .finalize_xof()
        .fill(&mut bytes);
    bytes
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    timelines,
    crate::records::RECORD_VERSION,
    [TimelineRecord, Milestone]
);
