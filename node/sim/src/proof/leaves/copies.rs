//! Copies of a running leaf, of a card that only appends, and of one image on many days.

use std::cell::Cell;
use std::slice::from_mut;

use futures::future::join_all;
use meshwork_crdt::Op;
use meshwork_sync::Key;
use rand::RngExt;

use super::link::SimLeaf;
use super::readings::READINGS;
use super::{HONEST, LeafBook, LeafDevice, SECOND, key};
use crate::violation::Violation;

fn own_log(leaf: &SimLeaf) -> Key {
    Key::new(READINGS, format!("{}/air", leaf.id()).as_bytes()).expect("it is short")
}

impl LeafBook {
    /// Resumes snapshots with the memory of a leaf, in place of their original or beside it. The
    /// general checks then look for each change and each reading.
    pub(super) async fn resume_snapshots(&self) -> Result<(), Violation> {
        let mut device = self.new_device(30, HONEST);
        let work = |device: &mut LeafDevice, least| {
            for _ in 0..device.leaf.rng.random_range(least..4) {
                self.add(device);
                self.append(device);
            }
        };
        self.settle(from_mut(&mut device)).await?;
        for round in 0..4 {
            let has_waiting = round % 2 == 1;
            if has_waiting {
                work(&mut device, 0);
            }
            let mut copy = self.clone_of(&mut device);
            copy.leaf.resume(&device.leaf);
            work(&mut device, 1);
            self.settle(from_mut(&mut device)).await?;
            if !has_waiting {
                self.settle(from_mut(&mut copy)).await?;
                copy.leaf.disconnect();
            }
            let before = self.effects.borrow().clone();
            work(&mut copy, 1);
            self.settle(from_mut(&mut copy)).await?;
            let is_kept = |(change, times)| before.contains_key(&change) || times == (1..=1);
            if !has_waiting && !self.effects.borrow().clone().into_iter().all(is_kept) {
                return Err(Violation::Client(
                    "a resumed leaf has refused a change that it made after a contact".into(),
                ));
            }
            if copy.leaf.rng.random() {
                work(&mut device, 1);
                self.settle(from_mut(&mut device)).await?;
            }
            device = copy;
        }
        for (number, ahead) in [(41, 3), (42, 40)] {
            Box::pin(self.resume_alone(number, ahead)).await?;
        }
        Ok(())
    }

    /// A copy writes alone, under the dots that its original has since overwritten, and may restart.
    async fn resume_alone(&self, number: u64, ahead: u32) -> Result<(), Violation> {
        let mut device = self.new_device(number, HONEST);
        self.append(&mut device);
        self.settle(from_mut(&mut device)).await?;
        self.add(&mut device);
        self.append(&mut device);
        let mut copy = self.clone_of(&mut device);
        copy.leaf.resume(&device.leaf);
        for (count, device) in [(2, &mut copy), (ahead, &mut device)] {
            for _ in 0..count {
                self.add(device);
                self.append(device);
            }
            if device.leaf.rng.random() {
                device.leaf.crash();
            }
        }
        self.settle(from_mut(&mut device)).await?;
        self.settle(from_mut(&mut copy)).await
    }

    /// Three copies of a card append at one member. Each must get a log of its own, and the reading
    /// that waits on the card must arrive once.
    pub(super) async fn check_copied_cards(&self) -> Result<(), Violation> {
        let append = |LeafDevice { leaf, .. }: &mut LeafDevice, value: usize| {
            let (log, clocks) = (own_log(leaf), leaf.clocks(&self.world));
            drop(
                leaf.readings
                    .append(&log, value.to_string().as_bytes(), clocks),
            );
        };
        let mut card = self.new_device(31, HONEST);
        self.settle(from_mut(&mut card)).await?;
        append(&mut card, 9);
        card.leaf.disconnect();
        let mut sensors = Vec::new();
        for _ in 0..3 {
            // The last copy is that of a running sensor, which checks in only when it is asked.
            let copy = self.clone_of(sensors.get_mut(1).unwrap_or(&mut card));
            let leaf = &mut sensors.push_mut(copy).leaf;
            (leaf.preferred, leaf.loss) = (Some(card.leaf.member), 0.0);
            sensors
                .iter_mut()
                .zip(0..)
                .for_each(|it| append(it.0, it.1));
            self.sync_beside_originals(&mut sensors).await;
            self.settle(&mut sensors).await?;
        }

        let mut found = Vec::new();
        for sensor in &sensors {
            let Some(entries) = self.entries(&own_log(&sensor.leaf)).await else {
                let wrong = "the readings of a copied leaf cannot be read";
                return Err(Violation::Client(wrong.into()));
            };
            let mut values = Vec::from_iter(entries.into_iter().map(|it| it.1));
            values.sort_unstable();
            found.push(values);
        }

        let expected = [&[0, 0, 0, 9][..], &[1, 1], &[2]];
        (found == expected).then_some(()).ok_or_else(|| {
            Violation::Client(format!(
                "a copied leaf has the readings {found:?}, and not {expected:?}"
            ))
        })
    }

    /// Syncs all sensors at once, until the last one has delivered its readings. A member lets a copy
    /// keep the id if its original does not answer, so no original may pause before the verdict.
    async fn sync_beside_originals(&self, sensors: &mut [LeafDevice]) {
        let Some((copy, originals)) = sensors.split_last_mut() else {
            return;
        };
        let step = async |LeafDevice { leaf, .. }: &mut LeafDevice| {
            leaf.sync(&self.world, &self.hubs).await;
            self.world.sleep(SECOND / 10).await;
        };

        let is_delivering = Cell::new(true);
        let deliver = async {
            let deadline = self.world.now() + 120 * SECOND;
            while copy.leaf.readings.waiting() > 0 && self.world.now() < deadline {
                step(copy).await;
            }
            is_delivering.set(false);
        };
        let answer = originals.iter_mut().map(async |original| {
            while is_delivering.get() {
                step(original).await;
            }
        });

        futures::join!(join_all(answer), deliver);
    }

    /// Starts a device from one image more often than its record has writers. The image is itself a
    /// restored store, so its writer is retired on the way.
    pub(super) async fn check_daily_image(&self) -> Result<(), Violation> {
        const DAYS: i128 = 135;
        let (mut leaf, counter) = (self.new_device(32, HONEST).leaf, key("0/days"));
        let (id, mut image) = (leaf.id(), leaf.log.clone());
        for day in 0..DAYS {
            (leaf.log, leaf.loss) = (image.clone(), 0.0);
            leaf.crash();
            leaf.write(&self.world, counter.clone(), Op::Add(1));
            for _ in 0..600 {
                leaf.sync(&self.world, &self.hubs).await;
                if leaf.core.replica.queued().next().is_none() {
                    break;
                }
                self.world.sleep(SECOND / 10).await;
            }
            if day == 1 {
                leaf.save();
                image.clone_from(&leaf.log);
            }
        }
        match (leaf.id() == id, self.sum(&counter).await) {
            (true, DAYS) => Ok(()),
            (_, sum) => Err(Violation::Client(format!(
                "after {DAYS} starts from an image, the leaf {id} is {} and has counted {sum}",
                leaf.id()
            ))),
        }
    }
}
