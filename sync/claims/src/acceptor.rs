//! The acceptor. Its slots are in the store, and only unflushed changes are in memory.
//!
//! **Invariant:** a reply leaves only after all changes before it are durable.

use std::collections::BTreeMap;
use std::mem::take;

use meshwork_membership::NodeId;
use meshwork_sync::{Batch, ReadStore, Space, Store, scan_slots};
use serde::{Deserialize, Serialize};

use crate::Epoch;
use crate::journal::Journal;
use crate::message::{
    Exchange, Pass, Reply, Request, Slot, SlotName, SlotPage, decode_record, encode_record,
};
use crate::planted::{ClaimBug, planted};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Acceptor {
    /// The latest stage of any request. It is a promise for all keys to refuse earlier stages.
    stage: Stage,
    /// The latest epoch that this node knows. It is stored, so that a restart needs no leader.
    epoch: Epoch,
    past: StorePast,
    /// The first epoch of which this store has all of its votes. After a rollback, it is `u64::MAX`
    /// until a change of the acceptors begins. It is stored behind the other fields of the head.
    intact_from: u64,
    journal: Journal,
    next: Unflushed,
    flushing: Option<Unflushed>,
    replies: Vec<(Requester, Reply)>,
}

/// An epoch first receives the votes of its predecessor, and is then open for proposals.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
struct Stage {
    epoch: u64,
    is_open: bool,
}

/// The events after which the slots of a store may be incomplete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct StorePast {
    /// The replica id, which changes when the store is restored, copied or salvaged.
    replica: u64,
    /// The first epoch after such a change.
    restored_at: u64,
    /// The latest recovery that has written slots, and may have cleared their losses.
    recovered_at: u64,
}

pub(crate) type Requester = (NodeId, Exchange);

/// The changes of one batch, and the replies that wait for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Unflushed {
    slots: BTreeMap<SlotName, Slot>,
    has_head: bool,
    held: Vec<(Requester, HeldReply)>,
    bytes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum HeldReply {
    Ready(Reply),
    /// A page is read after the flush, when the store has all votes of the closed epochs.
    Page(Stage, Option<SlotName>),
    Scan(Stage, Pass, Option<SlotName>),
}

/// The records are not in the strong group's space, which a new group clears.
const SLOTS: &[u8] = b"claim/";
/// Stage and epoch are stored twice, because their loss would stop the acceptor for all keys.
const HEADS: [&[u8]; 2] = [b"claims-a", b"claims-b"];
/// The tests of this crate fill many pages with few claims.
pub(crate) const PAGE_BYTES: usize = if cfg!(test) { 1 << 10 } else { 128 << 10 };
/// Beyond this size of a batch, requests are dropped, and their senders repeat them.
const UNFLUSHED_BYTES_MAX: usize = 8 << 20;

impl Acceptor {
    /// Returns `None` if the stage cannot be read.
    pub(crate) fn restore(store: &dyn Store, replica: u64) -> Option<Self> {
        let heads = HEADS.map(|key| store.get(Space::Meta, key));
        if heads == [Ok(None), Ok(None)] {
            return Some(Self {
                past: StorePast {
                    replica,
                    ..StorePast::default()
                },
                ..Self::default()
            });
        }
        let ((stage, epoch, mut past), intact_from): ((Stage, _, StorePast), _) =
            heads.into_iter().find_map(|head| {
                let head = head.ok()??;
                decode_record(&head).or_else(|| Some((decode_record(&head)?, 0)))
            })?;
        if past.replica != replica {
            (past.replica, past.restored_at) = (replica, stage.epoch.saturating_add(1));
        }
        Some(Self {
            stage,
            epoch,
            past,
            intact_from,
            ..Self::default()
        })
    }

    /// Sets the first id of the journal, which must differ between runs.
    pub(crate) fn with_journal(mut self, id: u64) -> Self {
        self.journal = Journal::new(id);
        self
    }

    /// Whether a restored store votes under an earlier id, whose promises it may lack. The strong
    /// group allows this after `meshwork strong resume`, and in a mesh of one node.
    pub(crate) const fn needs_recovery(&self, voter: u64) -> bool {
        voter != self.past.replica && self.epoch.recovered_at < self.past.restored_at
    }

    /// Stops answering for the present epoch, because the store may lack promises and votes.
    pub(crate) const fn handle_rollback(&mut self) {
        (self.intact_from, self.next.has_head) = (u64::MAX, true);
    }

    /// Whether a rollback may have erased votes on which the reply to a request would rely. An epoch
    /// is intact if its copy begins after the rollback.
    fn lacks_votes_for(&mut self, request: &Request) -> bool {
        let epoch = Stage::of(request).epoch;
        let (is_first, is_recovery) = match request {
            Request::Read {
                after, is_recovery, ..
            } => (after.is_none(), is_recovery),
            Request::Scan {
                pass,
                after,
                is_recovery,
            } => (after.is_none() && pass.number == 0, is_recovery),
            Request::Write { .. } | Request::Copy(..) => return false,
            Request::Prepare(..) | Request::Accept(..) | Request::Offer(..) => {
                return epoch < self.intact_from;
            }
        };
        if is_first && self.intact_from == u64::MAX && epoch > self.epoch.number {
            (self.intact_from, self.next.has_head) = (epoch, true);
        }
        // The first epoch has no predecessor with votes.
        (2..=self.intact_from).contains(&epoch) && !is_recovery
    }

    /// Whether the store was rolled back during the latest known epoch.
    pub(crate) const fn is_rolled_back(&self) -> bool {
        self.epoch.number < self.intact_from
    }

    pub(crate) const fn epoch(&self) -> &Epoch {
        &self.epoch
    }

    pub(crate) fn set_epoch(&mut self, epoch: Epoch) {
        if self.journal.pass.is_some_and(|it| it.epoch <= epoch.number) {
            self.journal.clear();
        }
        (self.epoch, self.next.has_head) = (epoch, true);
    }

    /// Whether a change copies the latest known epoch, or has closed it.
    pub(crate) const fn is_changing(&self) -> bool {
        self.stage.epoch > self.epoch.number || self.journal.pass.is_some()
    }

    pub(crate) fn handle(&mut self, store: &dyn Store, from: Requester, request: Request) {
        if self.next.bytes > UNFLUSHED_BYTES_MAX {
            return;
        }
        let mut stage = Stage::of(&request);
        if stage < self.stage {
            return self.replies.push((from, Reply::Closed));
        }
        if self.lacks_votes_for(&request) {
            return;
        }
        if let Request::Scan { pass, .. } | Request::Copy(pass, _) = &request {
            if pass.epoch <= self.epoch.number {
                return self.replies.push((from, Reply::Closed));
            } else if !pass.is_last {
                stage = self.stage.max(Stage {
                    epoch: pass.epoch - 1,
                    is_open: true,
                });
            }
        }
        self.next.has_head |= stage > self.stage;
        self.stage = stage;
        match self.apply(store, request) {
            Ok(HeldReply::Ready(reply @ Reply::Promised(_)))
                if planted(ClaimBug::PromiseNotFlushed) =>
            {
                self.replies.push((from, reply))
            }
            Ok(reply) => {
                self.next.bytes += size_of_val(&reply);
                self.next.held.push((from, reply));
            }
            Err(error) => tracing::warn!(%error, "the record of a claim cannot be read"),
        }
    }

    fn apply(&mut self, store: &dyn Store, request: Request) -> Result<HeldReply, ReadStore> {
        let is_offer = matches!(request, Request::Offer(..));
        let (name, ballot, vote) = match request {
            Request::Prepare(name, ballot) => (name, ballot, None),
            Request::Accept(name, vote) | Request::Offer(name, vote, _) => {
                (name, vote.ballot, Some(vote))
            }
            Request::Read { after, .. } => return Ok(HeldReply::Page(self.stage, after)),
            Request::Scan { pass, after, .. } => {
                self.journal.enter(pass);
                return Ok(HeldReply::Scan(
                    Stage {
                        epoch: pass.epoch,
                        is_open: false,
                    },
                    pass,
                    after,
                ));
            }
            Request::Copy(pass, slots) => {
                return self.copy(store, pass, slots).map(HeldReply::Ready);
            }
            Request::Write {
                slots,
                recovered_at,
                ..
            } => {
                self.next.has_head |= recovered_at > self.past.recovered_at;
                self.past.recovered_at = self.past.recovered_at.max(recovered_at);
                slots
                    .into_iter()
                    .try_for_each(|(name, slot)| self.merge(store, name, slot))?;
                return Ok(HeldReply::Ready(Reply::Stored));
            }
        };
        let mut slot = self.slot(store, &name)?;
        let is_taken = is_offer && slot.vote.is_some() && slot.vote != vote;
        if slot.is_lost || is_taken || ballot < slot.promised {
            return Ok(HeldReply::Ready(Reply::Refused(slot)));
        }
        let reply = match vote {
            Some(_) => {
                self.journal.note(&name);
                Reply::Stored
            }
            None => Reply::Promised(slot.vote.clone()),
        };
        (slot.promised, slot.vote) = (ballot, vote.or(slot.vote));
        self.put(name, slot);
        Ok(HeldReply::Ready(reply))
    }

    /// Stores a carried vote. It also repairs a lost slot, because the slot's epochs are closed.
    fn merge(&mut self, store: &dyn Store, name: SlotName, carried: Slot) -> Result<(), ReadStore> {
        let known = self.slot(store, &name)?;
        if carried.vote > known.vote || carried.is_lost != known.is_lost {
            self.journal.note(&name);
            self.put(
                name,
                Slot {
                    vote: known.vote.max(carried.vote),
                    ..carried
                },
            );
        }
        Ok(())
    }

    /// Stores the votes of a live copy. In an open epoch, each is handled like a late `Accept`,
    /// because proposers take the same vote at a majority for a decision.
    fn copy(
        &mut self,
        store: &dyn Store,
        pass: Pass,
        slots: Vec<(SlotName, Slot)>,
    ) -> Result<Reply, ReadStore> {
        let mut deferred = Vec::new();
        for (index, (name, carried)) in slots.into_iter().enumerate() {
            let mut slot = self.slot(store, &name)?;
            if slot.is_lost {
                return Ok(Reply::Damaged);
            }
            let Some(vote) = carried.vote.filter(|it| Some(it) > slot.vote.as_ref()) else {
                continue;
            };
            let is_open = vote.ballot.epoch >= self.stage.epoch;
            if is_open && vote.ballot < slot.promised && !planted(ClaimBug::CopyBreaksPromise) {
                deferred.push(index);
                continue;
            }
            // A copy need not read its own writes again.
            if !self.journal.serves(pass) {
                self.journal.note(&name);
            }
            (slot.promised, slot.vote) = (slot.promised.max(vote.ballot), Some(vote));
            self.put(name, slot);
        }
        Ok(Reply::Copied(deferred))
    }

    fn scan(
        &self,
        store: &dyn Store,
        pass: Pass,
        after: Option<SlotName>,
    ) -> Result<SlotPage, ReadStore> {
        if pass.number == 0 {
            return page(store, after, self.past.recovered_at);
        }
        let (mut page, mut bytes) = (SlotPage::default(), 0);
        page.recovered_at = self.past.recovered_at;
        for name in self.journal.names(after) {
            let slot = stored_slot(store, name)?;
            bytes += slot_bytes(name, &slot);
            page.slots.push((name.clone(), slot));
            if bytes >= PAGE_BYTES {
                page.until = Some(name.clone());
                break;
            }
        }
        Ok(page)
    }

    fn put(&mut self, name: SlotName, slot: Slot) {
        self.next.bytes += name.0.len() + value_bytes(&slot);
        self.next.slots.insert(name, slot);
    }

    fn slot(&mut self, store: &dyn Store, name: &SlotName) -> Result<Slot, ReadStore> {
        let flushing = || self.flushing.as_ref()?.slots.get(name);
        let slot = match self.next.slots.get(name).or_else(flushing) {
            Some(unflushed) => unflushed.clone(),
            None => stored_slot(store, name)?,
        };
        // A held reply may contain the value.
        self.next.bytes += value_bytes(&slot);
        Ok(slot)
    }

    /// Returns the next batch, unless one is being flushed.
    pub(crate) fn poll_batch(&mut self, store: &dyn Store) -> Option<Batch> {
        if self.flushing.is_some() {
            return None;
        }
        let (next, mut batch) = (take(&mut self.next), Batch::default());
        for key in HEADS.into_iter().filter(|_| next.has_head) {
            batch.put(
                Space::Meta,
                key,
                encode_record(&(self.stage, &self.epoch, self.past, self.intact_from)),
            );
        }
        for (name, slot) in &next.slots {
            batch.put(Space::Meta, record_key(name), encode_record(slot));
        }
        self.flushing = Some(next);
        if batch.is_empty() {
            self.handle_stored(store);
            return None;
        }
        Some(batch)
    }

    pub(crate) fn handle_stored(&mut self, store: &dyn Store) {
        for (to, held) in self.flushing.take().unwrap_or_default().held {
            let reply = match held {
                HeldReply::Ready(reply) => Some(reply),
                HeldReply::Page(stage, _) | HeldReply::Scan(stage, ..) if stage < self.stage => {
                    Some(Reply::Closed)
                }
                HeldReply::Page(_, after) => page(store, after, self.past.recovered_at)
                    .ok()
                    .map(Reply::Page),
                HeldReply::Scan(_, pass, after) => {
                    let page = self.scan(store, pass, after).ok();
                    page.filter(|_| self.journal.pass == Some(pass))
                        .map(|page| Reply::Scanned(self.journal.id, page))
                }
            };
            self.replies.extend(reply.map(|reply| (to, reply)));
        }
    }

    /// Drops all unflushed slots with their replies.
    pub(crate) fn handle_store_failed(&mut self) {
        let has_head = self.next.has_head | self.flushing.take().is_some_and(|it| it.has_head);
        self.next = Unflushed {
            has_head,
            ..Unflushed::default()
        };
    }

    pub(crate) fn take_replies(&mut self) -> Vec<(Requester, Reply)> {
        take(&mut self.replies)
    }
}

impl Stage {
    const fn of(request: &Request) -> Self {
        let (epoch, is_open) = match request {
            Request::Prepare(_, ballot) => (ballot.epoch, true),
            Request::Accept(_, vote) | Request::Offer(_, vote, _) => (vote.ballot.epoch, true),
            Request::Read { epoch, .. } | Request::Write { epoch, .. } => (*epoch, false),
            Request::Scan { pass, .. } | Request::Copy(pass, _) => (pass.epoch, false),
        };
        Self { epoch, is_open }
    }
}

fn page(
    store: &dyn Store,
    mut until: Option<SlotName>,
    recovered_at: u64,
) -> Result<SlotPage, ReadStore> {
    let (mut slots, mut bytes) = (Vec::new(), 0);
    loop {
        let records = scan_slots(
            store,
            Space::Meta,
            SLOTS,
            until.as_ref().map(record_key).as_deref(),
            128,
        )?;
        if records.is_empty() {
            return Ok(SlotPage {
                slots,
                recovered_at,
                until: None,
            });
        }
        for (mut key, record) in records {
            bytes += key.len() + record.as_ref().map_or(0, Vec::len);
            let (name, slot) = (SlotName(key.split_off(SLOTS.len())), slot_of(record));
            until = Some(name.clone());
            if slot.vote.is_some() || slot.is_lost {
                slots.push((name, slot));
            }
            if bytes >= PAGE_BYTES {
                return Ok(SlotPage {
                    slots,
                    until,
                    recovered_at,
                });
            }
        }
    }
}

pub(crate) fn stored_slot(store: &dyn Store, name: &SlotName) -> Result<Slot, ReadStore> {
    match store.get(Space::Meta, &record_key(name)) {
        Ok(None) => Ok(Slot::default()),
        Ok(record) => Ok(slot_of(record)),
        Err(ReadStore::Damaged { .. }) => Ok(slot_of(None)),
        Err(error) => Err(error),
    }
}

/// Decodes an existing record. `None` stands for a damaged one.
fn slot_of(record: Option<Vec<u8>>) -> Slot {
    record.and_then(|it| decode_record(&it)).unwrap_or(Slot {
        is_lost: true,
        ..Slot::default()
    })
}

fn record_key(name: &SlotName) -> Vec<u8> {
    [SLOTS, &name.0].concat()
}

pub(crate) fn slot_bytes(name: &SlotName, slot: &Slot) -> usize {
    name.0.len() + size_of_val(slot) + value_bytes(slot)
}

fn value_bytes(slot: &Slot) -> usize {
    slot.vote.as_ref().map_or(0, |vote| vote.value.len())
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    claim_records,
    crate::message::RECORD_VERSION,
    [crate::message::Slot, crate::epoch::Epoch, StorePast]
);
