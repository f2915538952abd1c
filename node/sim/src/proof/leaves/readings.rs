//! Readings: each becomes one entry, in the order of its store, and a deleted one stays deleted.

use std::cell::RefCell;
use std::collections::BTreeMap;

use futures::FutureExt;
use meshwork_crdt::Op;
use meshwork_node::{LogCursor, Options, WatchEvent};
use meshwork_sync::{EntryId, Key, Level};

use super::{HONEST, LeafBook, LeafDevice, SECOND};
use crate::violation::Violation;

/// A namespace that collects its tombstones.
pub(super) const READINGS: &str = "readings";

/// The readings by their values, which are consecutive numbers.
pub(super) type AppendedReadings = RefCell<Vec<AppendedReading>>;

#[derive(Clone, Copy)]
pub(super) struct AppendedReading {
    /// The previous reading of its store, unless the store was restored or cloned between the two.
    follows: Option<usize>,
    /// Whether its store was rolled back while it was waiting.
    may_be_lost: bool,
}

pub(super) fn stream() -> Key {
    Key::new(READINGS, b"all/air").expect("it is short")
}

impl LeafBook {
    pub(super) fn append(&self, device: &mut LeafDevice) -> Option<()> {
        let (mut all, leaf) = (self.readings.borrow_mut(), &mut device.leaf);
        let (json, clocks) = (all.len().to_string(), leaf.clocks(&self.world));
        leaf.readings
            .append(&stream(), json.as_bytes(), clocks)
            .ok()?;
        let follows = device.appended.last().copied().filter(|_| !leaf.was_misled);
        device.appended.push(all.len());
        all.push(AppendedReading {
            follows,
            may_be_lost: false,
        });
        Some(())
    }

    /// Records that a store is replaced by an older copy.
    pub(super) fn lose_waiting(&self, device: &mut LeafDevice) {
        let readings = &device.leaf.readings;
        let waiting = usize::try_from(readings.waiting() + readings.held()).unwrap_or(usize::MAX);
        for number in device.appended.drain(..).rev().take(waiting) {
            if let Some(reading) = self.readings.borrow_mut().get_mut(number) {
                reading.may_be_lost = true;
            }
        }
    }

    pub(super) async fn entries(&self, stream: &Key) -> Option<Vec<(EntryId, usize)>> {
        let log = self.any_member()?.log(&stream.to_string()).ok()?;
        let (log, mut entries) = (log.with(Options::level(Level::All)), Vec::new());
        loop {
            let after = entries.last().map(|(id, _)| LogCursor::from(*id));
            let page = log.read(after.unwrap_or_default()).await.ok()?;
            let found = page.entries.iter();
            entries.extend(found.map(|it| (it.id, it.value().unwrap_or(usize::MAX))));
            if !page.more {
                return Some(entries);
            }
        }
    }

    /// A member ends an upload after its entries, and before its position. A copy of the store then
    /// sends a longer batch with other times to another member. A watch must report its new reading.
    pub(super) async fn interrupt_uploads(&self) -> Result<(), Violation> {
        for number in 33..36 {
            let mut device = self.new_device(number, HONEST);
            self.settle(std::slice::from_mut(&mut device)).await?;
            let member = self
                .world
                .mesh(device.leaf.member)
                .expect("it has just answered");
            let mut watch = member
                .watch(EntryId::prefix_of(&stream()))
                .await
                .expect("it runs");
            device.leaf.preferred = Some(device.leaf.member);
            device.leaf.crash();
            let first = self.readings.borrow().len();
            self.world.sleep(2 * SECOND).await;
            self.append(&mut device);
            self.append(&mut device);
            let mut copy = self.clone_of(&mut device);
            tokio::select! {
                biased;
                _ = watch.next() => {}
                settled = self.settle(std::slice::from_mut(&mut device)) => settled?,
            }
            drop(device);
            self.world.sleep(20 * SECOND).await;
            while let Some(Some(_)) = watch.next().now_or_never() {}
            self.append(&mut copy);
            self.settle(std::slice::from_mut(&mut copy)).await?;
            self.world.sleep(2 * SECOND).await;
            let entries = self.entries(&stream()).await.unwrap_or_default();
            let last = entries
                .iter()
                .find(|it| it.1 == first + 2)
                .and_then(|it| it.0.key_in(&stream()).ok());
            let told = Vec::from_iter(std::iter::from_fn(|| watch.next().now_or_never()?));
            if !last.is_some_and(|it| told.contains(&WatchEvent::Changed(it))) {
                return Err(Violation::Client(format!(
                    "a watch has missed a leaf's reading {}: {told:?}",
                    first + 2
                )));
            }
        }
        Ok(())
    }

    pub(super) async fn check_readings(&self, devices: &[LeafDevice]) -> Result<(), Violation> {
        let wrong = |what: String| Err(Violation::Client(format!("a leaf's reading {what}")));
        let Some(entries) = self.entries(&stream()).await else {
            return wrong("cannot be read".into());
        };
        let (all, mut ids) = (self.readings.borrow(), BTreeMap::new());
        let has_order = devices.iter().all(|it| !it.leaf.was_misled);

        for (id, number) in entries {
            let double = ids.insert(number, id);

            if number >= all.len() || double.is_some() {
                return wrong(format!("{number} is doubled or invented, as {id}"));
            }
        }
        for (number, reading) in all.iter().enumerate() {
            let earlier = reading.follows.and_then(|it| ids.get(&it));
            match ids.get(&number) {
                None if !reading.may_be_lost => return wrong(format!("{number} is lost")),
                Some(id) if has_order && earlier >= Some(id) => {
                    return wrong(format!("{number} has {id}, which is before {earlier:?}"));
                }
                Some(_) | None => {}
            }
        }
        Ok(())
    }

    /// Deletes a confirmed reading, and restores its store after the tombstone was collected.
    pub(super) async fn check_deleted_reading(
        &self,
        devices: &mut [LeafDevice],
    ) -> Result<(), Violation> {
        let Some(device) = devices.first_mut() else {
            return Ok(());
        };
        let number = self.readings.borrow().len();
        self.append(device);
        let segments = device.leaf.readings.store.clone();
        let find = async || {
            self.entries(&stream())
                .await?
                .into_iter()
                .find(|it| it.1 == number)
        };
        self.settle(devices).await?;
        let key = find().await.and_then(|it| it.0.key_in(&stream()).ok());
        let (Some(mesh), Some(key)) = (self.any_member(), key) else {
            return Err(Violation::Client("a leaf's last reading is lost".into()));
        };
        if mesh
            .write(&key, Op::Delete, Options::level(Level::All))
            .await
            .is_err()
        {
            return Ok(());
        }
        self.world.sleep(120 * SECOND).await;
        if let Some(LeafDevice { leaf, .. }) = devices.first_mut() {
            leaf.readings.store = segments;
            leaf.crash();
        }
        self.settle(devices).await?;
        find().await.map_or(Ok(()), |(id, _)| {
            Err(Violation::Client(format!(
                "a leaf has revived the deleted reading {id}"
            )))
        })
    }
}
