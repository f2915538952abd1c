//! Runs the requests of devices that upload files, beside their sessions.
//!
//! A request may wait for the disk or for other members, so it runs in a task of its own, and the
//! changes of its device pass it. The open transfer belongs to the device and not to its connection:
//! after a silent cut, the old connection lingers for minutes, and the new one continues at once.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use meshwork_base::internals::tasks::spawn;
use meshwork_base::locked::Locked;
use meshwork_base::platform::descriptor_limit;
use meshwork_leaf_core::LeafId;
use meshwork_leaf_core::internals::{FileAnswer, FileRequest};
use tokio::sync::{Mutex, Semaphore};
use tokio::task::JoinHandle;

use super::file_receiver::{FileReceiver, OpenTransfer};

/// The uploads of all devices at this member.
#[derive(Debug)]
pub(super) struct FileIntake {
    slots: Locked<BTreeMap<LeafId, Weak<TransferSlot>>>,
    /// Permits for open transfers, each of which takes two file descriptors.
    transfers: Arc<Semaphore>,
    /// Permits for requests in progress, so that files leave room for other clients.
    turns: Semaphore,
}

/// The part of one connection that uploads files.
#[derive(Debug, Default)]
pub(super) struct FileLink {
    slot: Option<Arc<TransferSlot>>,
    request: Option<JoinHandle<Option<FileAnswer>>>,
}

type TransferSlot = Mutex<Option<OpenTransfer>>;

const TRANSFERS_MAX: u64 = 1_024;
const TURNS_MAX: usize = 64;
/// The time without a piece after which a transfer gives up its permit and its reserved space.
const IDLE_MAX: Duration = Duration::from_mins(2);

impl FileIntake {
    pub(super) fn new() -> Self {
        let transfers = descriptor_limit().map_or(TRANSFERS_MAX, |it| TRANSFERS_MAX.min(it / 16));
        Self {
            slots: Locked::default(),
            transfers: Arc::new(Semaphore::new(transfers.try_into().unwrap_or(1))),
            turns: Semaphore::new(TURNS_MAX),
        }
    }

    fn slot_of(&self, id: LeafId) -> Arc<TransferSlot> {
        let mut slots = self.slots.lock();
        slots.retain(|_, it| it.strong_count() > 0);

        let slot = slots.get(&id).and_then(Weak::upgrade).unwrap_or_default();
        slots.insert(id, Arc::downgrade(&slot));
        slot
    }
}

impl FileLink {
    pub(super) const fn is_busy(&self) -> bool {
        self.request.is_some()
    }

    /// Begins a request. It outlasts its connection, so that a written file also gets its record.
    pub(super) fn begin(
        &mut self,
        intake: &Arc<FileIntake>,
        receiver: FileReceiver,
        request: FileRequest,
    ) {
        let slot = self.slot.get_or_insert_with(|| intake.slot_of(receiver.id));
        let slot = Arc::clone(slot);
        let intake = Arc::clone(intake);
        let stop = receiver.writer.running.stop.clone();

        let answer = async move {
            let mut open = slot.lock().await;
            let _turn = intake.turns.acquire().await;
            receiver.answer(request, &mut open, &intake.transfers).await
        };
        let answer = stop.run_until_cancelled_owned(Box::pin(answer));
        self.request = Some(spawn(answer));
    }

    /// Waits for the answer to the open request, if there is any. Dropping the future loses nothing.
    pub(super) async fn answer(&mut self) -> Option<FileAnswer> {
        let answer = self.request.as_mut()?.await;
        self.request = None;
        Some(answer.ok().flatten().unwrap_or(FileAnswer::Interrupted))
    }

    /// Interrupts an idle transfer. Its bytes stay on the disk for a later offer.
    pub(super) fn handle_heartbeat(&self) {
        if let Some(mut open) = self.slot.as_ref().and_then(|it| it.try_lock().ok()) {
            open.take_if(|it| it.heard_at.elapsed() > IDLE_MAX);
        }
    }
}
