//! The part of a device that shows its position to members, and acts on their verdicts.

use core::mem::{replace, take};

use meshwork_crdt::Hlc;
use meshwork_sync::{Key, Right, SchemaViolation};
use serde::{Deserialize, Serialize};

use super::trail::Trail;
use crate::device::DeviceTerms;
use crate::identity::{LeafId, derive};
use crate::link::{LeafCore, LinkEnd};
use crate::message::{Outcome, ToLeaf, ToMember, decode, encode};
use crate::readings::{ReadingBatch, Readings, RunPositions, SegmentStore};
use crate::record::Record;
use crate::replay::renamed;

/// Stands between the connection of a device and its two cores. Each `random` argument must be
/// drawn for its call, because a snapshot also copies the state of a generator.
#[derive(Clone, Debug, Default)]
pub struct CopyGuard {
    /// The id that the store had before it became a new leaf in this run.
    pub original: Option<LeafId>,
    uploads: Trail,
    batches: Trail,
    has_connected: bool,
    /// The last counter from before the present connection.
    offline_upto: Option<u64>,
    check_in: CheckIn,
    is_named: bool,
    delivered: RunPositions,
    violations: Vec<(u64, Box<SchemaViolation>)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum CheckIn {
    #[default]
    Done,
    BeforeReadings,
    Due,
    /// The change with this number shows the position.
    Queued(u64),
}

/// A message to a device that has sent a [`Trail`]. The order of the variants is the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyNotice {
    /// Another copy has connected, so this one has to show that it is running.
    CheckIn,
    /// Another copy has sent changes in the present run.
    SharedChanges,
    /// Another copy has sent readings in the present run.
    SharedReadings,
    /// The readings that the mesh has from the original. It precedes [`Outcome::Cloned`].
    Delivered(RunPositions),
    /// The rules that changes of the present upload break, by their numbers.
    Violations(Vec<(u64, Box<SchemaViolation>)>),
}

/// The pause while a verdict is open. A wait for the rate or the quota is longer.
pub const RECHECK_MS: u64 = 250;
/// The first byte of a notice, with which no other message begins.
const MARK: u8 = 123;

impl CopyNotice {
    pub fn encode(&self) -> Vec<u8> {
        encode(&(MARK, self))
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode(bytes.strip_prefix(&[MARK])?)
    }
}

impl CopyGuard {
    pub fn new(random: [u8; 4]) -> Self {
        Self {
            uploads: Trail::begin(random),
            batches: Trail::begin(random),
            ..Self::default()
        }
    }

    /// Plans a check-in. Terms begin each connection, and are repeated once an hour.
    pub fn handle_terms(&mut self, core: &LeafCore, terms: &DeviceTerms) {
        self.is_named = !terms.labels.is_empty();
        // A broken connection is the only sign of a resumed snapshot.
        if replace(&mut self.has_connected, true) && self.offline_upto.is_none() {
            self.check_in = CheckIn::Due;
        } else if self.check_in == CheckIn::Done {
            self.check_in = CheckIn::BeforeReadings;
        }
        self.offline_upto.get_or_insert(core.replica.last);
    }

    pub const fn handle_disconnected(&mut self) {
        (self.offline_upto, self.check_in) = (None, CheckIn::Done);
    }

    /// Handles the answer to a batch.
    pub fn handle_stored(&mut self) {
        self.batches.keep_last(1);
    }

    pub fn handle_notice(
        &mut self,
        core: &mut LeafCore,
        readings: &mut Readings<impl SegmentStore>,
        notice: CopyNotice,
        random: [u8; 16],
    ) {
        let trail = Trail::begin(derive("meshwork 2026 trail", &[&random]));
        match notice {
            CopyNotice::CheckIn => self.check_in = CheckIn::Due,
            CopyNotice::SharedChanges => {
                core.leave_run(self.offline_upto.unwrap_or(u64::MAX), random);
                (self.uploads, self.check_in) = (trail, CheckIn::Due);
            }
            CopyNotice::SharedReadings => {
                readings.leave_run(random);
                self.batches = trail;
            }
            CopyNotice::Delivered(positions) => self.delivered = positions,
            CopyNotice::Violations(violations) => self.violations = violations,
        }
    }

    /// Passes a message to the core. A clone takes its own logs along to its new id.
    pub fn handle_message(
        &mut self,
        core: &mut LeafCore,
        readings: &mut Readings<impl SegmentStore>,
        now_ms: u64,
        mut message: ToLeaf,
    ) -> Result<(), LinkEnd> {
        let id = core.replica.identity.id;
        let mut violations = Vec::new();
        if let ToLeaf::Outcomes(outcomes) = &mut message {
            violations = take(&mut self.violations);
            self.uploads.keep_last(1);
            // Only under the old id do members recognize the readings that both copies have, and
            // accept the writes that a comparison shows to be lost.
            let is_comparing = core.has_majority() && !core.is_current();
            if let Some(last @ Outcome::Cloned) = outcomes.last_mut()
                && (is_comparing || readings.sends_inherited(|it| !self.is_own(it, id)))
            {
                *last = Outcome::Later {
                    wait_ms: RECHECK_MS,
                };
            }
        }
        let handled = core.handle_message(now_ms, message);
        for (number, violation) in violations {
            if let Some(refused) = core.replica.refused.get_mut(&number) {
                refused.violation = Some(violation);
            }
        }
        if handled == Err(LinkEnd::NewIdentity) {
            self.original = Some(id);
            readings.leave_original(&take(&mut self.delivered), id, core.replica.identity.id);
        }
        handled
    }

    /// Whether a log belongs to one device, so that two copies must not both append to it.
    fn is_own(&self, stream: &Key, id: LeafId) -> bool {
        self.is_named || renamed(stream, id, LeafId::default()).is_some_and(|it| it != *stream)
    }

    /// Returns an empty change. Store it, and only then apply it. A full disk may drop it.
    pub fn poll_check_in(
        &mut self,
        core: &LeafCore,
        readings: &Readings<impl SegmentStore>,
    ) -> Option<Record> {
        let is_due = self.check_in == CheckIn::Due
            || self.check_in == CheckIn::BeforeReadings && readings.waiting() > 0;
        (is_due && core.is_connected()).then_some(())?;
        self.check_in = CheckIn::Done;
        let replica = &core.replica;
        let may_send = replica.grants().iter().any(|it| it.right != Right::Read);
        // Without a majority, check-ins would pile up in the queue.
        (may_send && core.has_majority()).then_some(())?;
        let mut unsent = replica.queue.range(replica.sent + 1..);
        if let Some((&number, _)) = unsent.find(|it| it.1.run == replica.setup.run) {
            self.check_in = CheckIn::Queued(number);
            return None;
        }
        let key = Key::new("meshwork.fleet", b"check-in").ok()?;
        let mut change = replica.next_change(key, Vec::new(), Hlc::default());
        (change.last, self.check_in) = (change.first, CheckIn::Queued(change.first));
        Some(Record::Queued(change))
    }

    /// Returns the trail to send behind a request of the core.
    pub fn trail_of(&mut self, request: &ToMember, random: [u8; 4]) -> Option<Trail> {
        matches!(request, ToMember::Upload(_)).then(|| self.uploads.advance(random))
    }

    /// Returns the next batch. The device's own logs wait for the answer to its check-in.
    pub fn poll_batch(
        &mut self,
        core: &LeafCore,
        readings: &mut Readings<impl SegmentStore>,
        now_ms: u64,
        random: [u8; 4],
    ) -> Option<(ReadingBatch, Trail)> {
        if let CheckIn::Queued(number) = self.check_in
            && !core.awaits_answer(number, now_ms + RECHECK_MS)
        {
            self.check_in = CheckIn::Done;
        }
        let is_open = !core.is_connected() || matches!(self.check_in, CheckIn::Queued(_));
        readings.pause(|it| is_open && self.is_own(it, core.replica.identity.id));
        Some((readings.poll_batch(now_ms)?, self.batches.advance(random)))
    }
}
