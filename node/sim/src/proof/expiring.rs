//! Keys that expire: none is deleted too early, and at the end none is left.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use meshwork_crdt::Object;
use meshwork_node::Options;
use meshwork_sync::{Expires, Key, Level, Lifetime, stored_object};
use rand::RngExt;

use super::fault::Fault;
use super::schedule::Planned;
use crate::machine::MachineClock;
use crate::queue::secs;
use crate::violation::Violation;
use crate::world::{World, random_stream};

/// The written keys, each with its deadline.
pub(super) type ExpiringKeys = Rc<RefCell<Vec<(Key, Duration)>>>;

/// The namespace of the keys.
pub(super) const EXPIRING: &str = "expiring";

/// The longest time for which a key stays on disk after its deadline. It covers the difference
/// between clocks, and several turns of the replicas.
const GONE_MAX: Duration = secs(360);

/// The error that a correct clock and the network can add to a deadline.
const MARGIN: Duration = secs(2);

impl World {
    /// Starts a client that writes keys through changing machines. Each key expires within a
    /// minute, and the client checks that none is deleted too early.
    pub(super) fn write_expiring(
        &self,
        seed: u64,
        lasts: Duration,
        faults: &[Planned],
    ) -> ExpiringKeys {
        let clocks_agree = clocks_agree(faults);
        let written = ExpiringKeys::default();
        let (world, known) = (self.clone(), Rc::clone(&written));
        let mut rng = random_stream(seed, 103);
        let until = self.now() + lasts;
        self.spawn(async move {
            let mut number = 0;
            while world.now() < until {
                world
                    .sleep(rng.random_range(secs(1)..secs(6)).min(lasts))
                    .await;
                let machine = rng.random_range(0..world.machines());
                let time = rng.random_range(secs(5)..secs(60));
                number += 1;
                if let Some(key) = world.write_one(machine, number, time).await {
                    known.borrow_mut().push((key, world.now() + time));
                }
                if let Some(wrong) = world.gone_early(&known).filter(|_| clocks_agree) {
                    world.inner.borrow_mut().violate(wrong);
                }
            }
        });
        written
    }

    /// Writes a key on a quorum. Returns `None` if the key may not exist.
    async fn write_one(&self, machine: usize, number: u32, time: Duration) -> Option<Key> {
        let expires = Expires::After(Lifetime::new(time).ok()?);
        let options = Options {
            timeout: secs(2),
            ..Options::level(Level::Quorum)
        };
        let name = number.to_string();
        let namespace = self.mesh(machine)?.namespace(EXPIRING).ok()?;
        let namespace = namespace.with(options).expiring(expires);
        namespace.register(&name).put("x").await.ok()?;
        Key::new(EXPIRING, name.as_bytes()).ok()
    }

    /// A key that was deleted on a replica before its deadline.
    fn gone_early(&self, keys: &ExpiringKeys) -> Option<Violation> {
        let now = self.now();
        let keys = keys.borrow();
        let mut stay = keys.iter().filter(|(_, until)| now + MARGIN < *until);
        stay.find_map(|(key, _)| {
            Some(Violation::WrongExpiry {
                machine: self.find(key, Object::is_deleted)?,
                key: key.clone(),
                is_there: false,
            })
        })
    }

    /// Waits until all keys are deleted from the disks of their replicas. If a clock was far ahead,
    /// only keys that are due count, because other deadlines may be years ahead.
    pub(super) async fn reckon_expiring(
        &self,
        keys: &ExpiringKeys,
        faults: &[Planned],
    ) -> Result<(), Violation> {
        let last = keys.borrow().iter().map(|(_, until)| *until).max();
        // Peers learn of a corrected clock with the next sync, which many seeds postpone beyond
        // their end.
        let are_behind = faults.iter().any(|fault| is_jump(fault) || is_late(fault));
        let Some(last) = last.filter(|_| !are_behind) else {
            return Ok(());
        };
        let were_ahead = faults.iter().any(is_ahead);
        let is_left = |object: &Object| {
            let true_ms = MachineClock::default().now_ms(self.inner.borrow().now);
            let is_due = object.expires_ms().is_some_and(|at_ms| at_ms <= true_ms);
            object.has_value() && (is_due || !were_ahead)
        };
        loop {
            let keys: Vec<Key> = keys.borrow().iter().map(|(key, _)| key.clone()).collect();
            let left = keys
                .into_iter()
                .find_map(|key| Some((self.find(&key, is_left)?, key)));
            let Some((machine, key)) = left else {
                return Ok(());
            };
            if self.now() > last + GONE_MAX {
                let is_there = true;
                return Err(Violation::WrongExpiry {
                    machine,
                    key,
                    is_there,
                });
            }
            self.sleep(secs(10)).await;
        }
    }

    /// A replica on which the stored object of a key meets the condition.
    fn find(&self, key: &Key, is_wanted: impl Fn(&Object) -> bool) -> Option<usize> {
        let inner = self.inner.borrow();
        let mut machines = 0..inner.machines.len();
        machines.find(|machine| {
            let found = stored_object(&*inner.store(*machine), &key.position());
            let found = found.ok().flatten();
            inner.replicas(*machine, key).contains(machine)
                && found.is_some_and(|(_, object)| is_wanted(&object))
        })
    }
}

/// Whether at most one clock is wrong in the whole run. Then no key may be deleted too early.
fn clocks_agree(faults: &[Planned]) -> bool {
    let wrong = faults
        .iter()
        .filter(|planned| is_ahead(planned) || is_late(planned));
    wrong.count() <= 1 && !faults.iter().any(is_jump)
}

/// Whether the fault sets a clock far ahead for a while.
const fn is_ahead(planned: &Planned) -> bool {
    matches!(planned.fault, Fault::WrongClock { .. })
}

/// Whether the fault sets a clock far behind for a while, after a restart.
const fn is_late(planned: &Planned) -> bool {
    matches!(planned.fault, Fault::LateClock { .. })
}

/// Whether the fault may leave a clock behind or ahead for good.
const fn is_jump(planned: &Planned) -> bool {
    matches!(planned.fault, Fault::Jump { .. } | Fault::Drift { .. })
}
