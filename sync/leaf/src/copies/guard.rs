//! The part of a device that shows its position to members, and acts on their verdicts.

use core::mem::take;

use meshwork_crdt::Hlc;
use meshwork_sync::{Key, Right, SchemaViolation};
use serde::{Deserialize, Serialize};

use crate::device::DeviceTerms;
use crate::identity::LeafId;
use crate::link::{LeafCore, LinkEnd};
use crate::message::{Outcome, ToLeaf, decode, encode};
use crate::readings::{ReadingBatch, ReadingTags, Readings, RunPositions, SegmentStore};
use crate::record::Record;
use crate::replay::renamed;

/// Stands between the connection of a device and its two cores.
#[derive(Clone, Debug, Default)]
pub struct CopyGuard {
    /// The id that the store had before it became a new leaf in this run.
    pub original: Option<LeafId>,
    /// Whether a connection with terms is open. It is `None` before the first.
    is_connected: Option<bool>,
    check_in: CheckIn,
    is_named: bool,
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

/// A message to a device that has sent tags. The order of the variants is the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CopyNotice {
    /// Another copy has connected, so this one has to show that it is running.
    CheckIn,
    /// The readings that the mesh has. It precedes [`Outcome::Cloned`], and the delay of a batch that
    /// repeats numbers without a proof.
    Delivered(RunPositions, ReadingTags),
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
    /// Plans a check-in. Terms begin each connection, and are repeated once an hour.
    pub fn handle_terms(&mut self, terms: &DeviceTerms) {
        self.is_named = !terms.labels.is_empty();
        // A broken connection is the only sign of a resumed snapshot.
        if self.is_connected.replace(true) == Some(false) {
            self.check_in = CheckIn::Due;
        } else if self.check_in == CheckIn::Done {
            self.check_in = CheckIn::BeforeReadings;
        }
    }

    pub fn handle_disconnected(&mut self) {
        (self.is_connected, self.check_in) = (self.is_connected.and(Some(false)), CheckIn::Done);
    }

    pub fn handle_notice(
        &mut self,
        readings: &mut Readings<impl SegmentStore>,
        notice: CopyNotice,
    ) {
        match notice {
            CopyNotice::CheckIn => self.check_in = CheckIn::Due,
            CopyNotice::Delivered(positions, tags) => readings.handle_delivered(&positions, &tags),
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
            readings.leave_original(id, core.replica.identity.id);
        }
        handled
    }

    /// Whether a log belongs to one device, so that two copies must not both append to it.
    fn is_own(&self, stream: &Key, id: LeafId) -> bool {
        self.is_named || renamed(stream, id, LeafId::default()).is_some_and(|it| it != *stream)
    }

    /// Makes the check-in due that precedes the first readings, because a file is about to be sent.
    pub fn expect_file(&mut self) {
        if self.check_in == CheckIn::BeforeReadings {
            self.check_in = CheckIn::Due;
        }
    }

    /// Whether the device has yet to learn if it is a clone. Ask after [`Self::poll_batch`].
    pub const fn awaits_check_in(&self) -> bool {
        matches!(self.check_in, CheckIn::Due | CheckIn::Queued(_))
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

    /// Returns the next batch. The device's own logs wait for the answer to its check-in.
    pub fn poll_batch(
        &mut self,
        core: &LeafCore,
        readings: &mut Readings<impl SegmentStore>,
        now_ms: u64,
    ) -> Option<ReadingBatch> {
        if let CheckIn::Queued(number) = self.check_in
            && !core.awaits_answer(number, now_ms + RECHECK_MS)
        {
            self.check_in = CheckIn::Done;
        }
        let is_open = !core.is_connected() || matches!(self.check_in, CheckIn::Queued(_));
        readings.pause(|it| is_open && self.is_own(it, core.replica.identity.id));
        readings.poll_batch(now_ms)
    }
}
