//! The effects of faults, when they begin and when they end.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use meshwork_crdt::{Object, ReplicaId};
use meshwork_dht::Position;
use meshwork_membership::Time;
use meshwork_membership::planted::{Bug, planted};
use meshwork_node::internals::driver::Leaving;
use meshwork_store::Memory;
use meshwork_sync::{Key, Origin, Space, Terms, stored_object, stored_positions, stored_version};
use rand::{Rng, RngExt};
use tokio::sync::oneshot;

use super::fault::Fault;
use crate::custody::Claims;
use crate::disk::DiskLimit;
use crate::machine::{Machine, MachineClock, Process};
use crate::network::{Distance, Weather};
use crate::queue::{Event, secs};
use crate::world::{Inner, World};

/// A planned step of a fault, such as its beginning or its end.
pub(crate) struct Act(pub(crate) Box<dyn FnOnce(&mut Inner)>);

/// The longest time that a leaving node waits for others to take over its partitions.
const LEAVE_PATIENCE: Duration = secs(60);
/// The shortest time between two lost disks. A quorum of three replicas does not survive two losses
/// at once.
const LOSSES_APART_MIN: Duration = secs(60);
/// The shortest time between two changes of address. If all machines moved at once, no node could
/// find another.
const MOVES_APART_MIN: Duration = secs(60);
/// The time after which a new machine replaces one that is gone for good.
const REPLACED_AFTER: Duration = secs(10);
/// A machine that is away for at least this long is replaced too, although it returns later.
const REPLACED_IF_LONGER: Duration = secs(30);
/// The limits within which faults keep the number of members.
const MEMBERS_MIN: usize = 3;
const MEMBERS_MAX: usize = 9;

impl fmt::Debug for Act {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Act")
    }
}

/// The means for tests that write out their faults.
#[doc(hidden)]
impl World {
    /// Begins a fault now.
    pub fn inflict(&self, fault: Fault) {
        self.inner.borrow_mut().begin(fault);
    }

    /// The machines on which a key is placed, as one machine sees it.
    #[must_use]
    pub fn replicas_of(&self, machine: usize, key: &Key) -> Vec<usize> {
        self.inner.borrow().replicas(machine, key)
    }

    /// Whether the disk of a machine has a value or a tombstone of a key.
    #[must_use]
    pub fn has_object(&self, machine: usize, key: &Key) -> bool {
        let store = self.inner.borrow().store(machine);
        matches!(stored_object(&*store, &key.position()), Ok(Some(_)))
    }
}

impl Inner {
    /// Plans a step of a fault.
    pub(super) fn later(&mut self, wait: Duration, act: impl FnOnce(&mut Self) + 'static) {
        let act = Act(Box::new(act));
        self.queue.push(self.now + wait, Event::Act(act));
    }

    fn fill_disk(&mut self, machine: usize, lasts: Duration) {
        let limit = match self.disk_rng.random_bool(0.5) {
            true if machine.is_multiple_of(2) => DiskLimit::Reserve,
            true => DiskLimit::Size,
            false => DiskLimit::Quota,
        };
        self.machines[machine].disk.fill(limit);
        self.later(lasts, move |inner| inner.machines[machine].disk.make_room());
    }

    pub(crate) fn begin(&mut self, fault: Fault) {
        self.note(format_args!("fault: {fault}"));
        match fault {
            Fault::Kill { machine, lasts } => {
                self.kill(machine);
                self.start_after(lasts, machine);
            }
            Fault::Crash { machine, lasts } => self.machines[machine].crash = Some(lasts),
            Fault::Stop { machine, lasts } => {
                self.stop(machine);
                self.start_after(lasts, machine);
            }
            Fault::Pause { machine, lasts } => self.pause(machine, lasts),
            Fault::Storm { pause } => self.kill_all(pause),
            Fault::Rolling { pause } => self.restart_all(pause, None),
            Fault::Upgrade { pause } => self.change_releases(pause),
            Fault::Split { side, lasts } => self.split(&side, lasts),
            Fault::OneWay { from, lasts } => self.cut(self.across(&from), lasts),
            Fault::Flap { ends, times, pause } => self.flap(ends, times, pause),
            Fault::Homes { machines, lasts } => self.put_behind_routers(machines, lasts),
            Fault::Weather { weather, lasts } => self.turn(weather, lasts),
            Fault::Far {
                machine,
                distance,
                lasts,
            } => self.put_far(machine, distance, lasts),
            Fault::Move { machine } => self.move_away(machine),
            Fault::SlowDisk {
                machine,
                flush,
                lasts,
            } => self.slow_down(machine, flush, lasts),
            Fault::StalledDisk { machine, lasts } => self.stall_disk(machine, lasts),
            Fault::OnlyProbes { machine, lasts } => {
                self.machines[machine].only_probes_until = self.now + lasts;
            }
            Fault::FullDisk { machine, lasts } => self.fill_disk(machine, lasts),
            Fault::FailedFlush { machine, lasts } => {
                self.machines[machine].disk.fail_next_flush = true;
                self.later(lasts, move |inner| inner.stop(machine));
                self.start_after(lasts + secs(1), machine);
            }
            Fault::BitFlip { machine, which } => self.flip_bit(machine, which),
            Fault::OldCopy { machine, age } => self.copy_for(machine, age, Self::restore),
            Fault::Rollback { machine, age } => self.copy_for(machine, age, Self::roll_back),
            Fault::LostDisk { machine } => self.lose_disk(machine),
            Fault::LostJournal { machine, span, age } => self.fill_journal(machine, span, age),
            Fault::Clone { machine } => self.clone_disk(machine),
            Fault::Jump { machine, ahead_ms } => self.machines[machine].clock.ahead_ms = ahead_ms,
            Fault::Drift { machine, ppm } => {
                let now = self.now;
                self.machines[machine].clock.set_drift(now, ppm);
            }
            Fault::WrongClock {
                machine,
                ahead,
                lasts,
            } => self.mislead(machine, ahead, lasts),
            Fault::LateClock { .. } => self.start_late(&fault),
            Fault::Away { machine, lasts } => self.go_away(machine, lasts),
            Fault::Join => self.join(),
            Fault::Leave { machine } => self.leave(machine),
            Fault::Remove { machine, lasts } => self.die_for_good(machine, lasts),
            Fault::LostVoters { machine, lasts } => self.lose_voters(machine, lasts),
        }
    }

    /// Carries out a planned crash during the flush that begins, at a random moment.
    pub(crate) fn crash_within(&mut self, machine: usize, takes: Duration) {
        if let Some(lasts) = self.machines[machine].crash.take() {
            let wait = takes.mul_f64(self.process_rng.random_range(0.0..1.0));
            self.later(wait, move |inner| {
                inner.begin(Fault::Kill { machine, lasts });
            });
        }
    }

    pub(super) fn start_after(&mut self, wait: Duration, machine: usize) {
        self.later(wait, move |inner| inner.start(machine));
    }

    fn kill_all(&mut self, pause: Duration) {
        let mut wait = Duration::ZERO;
        for machine in 0..self.machines.len() {
            self.kill(machine);
            self.start_after(wait, machine);
            wait += pause;
        }
    }

    /// Restarts the nodes one after the other. Their machines can get another release meanwhile:
    /// one that speaks this version of the protocol.
    fn restart_all(&mut self, pause: Duration, protocol: Option<u16>) {
        let mut wait = Duration::ZERO;
        for machine in 0..self.machines.len() {
            self.later(wait, move |inner| {
                inner.stop(machine);
                let target = &mut inner.machines[machine];
                target.protocol = protocol.unwrap_or(target.protocol);
            });
            self.start_after(wait + secs(1), machine);
            wait += pause;
        }
    }

    fn change_releases(&mut self, pause: Duration) {
        let newest = Terms::NEWEST.version;
        let protocol = match self.machines[0].protocol == newest {
            true => self.process_rng.random_range(Terms::V5..newest),
            false => newest,
        };
        self.restart_all(pause, Some(protocol));
    }

    /// The paths from some machines to the others.
    fn across(&self, side: &[usize]) -> Vec<(usize, usize)> {
        let all = 0..self.machines.len();
        let from = all.clone().filter(|machine| side.contains(machine));
        from.flat_map(|a| all.clone().map(move |b| (a, b)))
            .filter(|(_, b)| !side.contains(b))
            .collect()
    }

    /// Cuts some machines off from all others for a while.
    pub(super) fn split(&mut self, side: &[usize], lasts: Duration) {
        let mut pairs = self.across(side);
        let back: Vec<_> = pairs.iter().map(|(a, b)| (*b, *a)).collect();
        pairs.extend(back);
        self.cut(pairs, lasts);
    }

    fn cut(&mut self, ways: Vec<(usize, usize)>, lasts: Duration) {
        ways.iter().for_each(|(a, b)| self.block(*a, *b));
        self.later(lasts, move |inner| {
            ways.iter().for_each(|(a, b)| inner.unblock(*a, *b));
        });
    }

    fn flap(&mut self, [a, b]: [usize; 2], times: u32, pause: Duration) {
        for time in 0..times {
            self.later(pause * (2 * time), move |inner| {
                inner.cut(vec![(a, b), (b, a)], pause);
            });
        }
    }

    fn put_behind_routers(&mut self, machines: Vec<usize>, lasts: Duration) {
        self.hide(&machines);
        self.later(lasts, move |inner| inner.show(&machines));
    }

    fn lose_disk(&mut self, machine: usize) {
        let empty = Arc::new(Memory::new(self.process_rng.next_u64()));
        self.restore(machine, empty);
    }

    fn move_away(&mut self, machine: usize) {
        if self.moved_at + MOVES_APART_MIN > self.now {
            return self.note(format_args!(
                "n{machine} keeps its address: another has just moved"
            ));
        }
        // Old voters that do not find the recovered one would continue the old group.
        if self.recovery_until + MOVES_APART_MIN > self.now {
            return self.note(format_args!(
                "n{machine} keeps its address: old voters have to find the recovered group"
            ));
        }
        self.moved_at = self.now;
        let number = self.process_rng.random_range(1..250);
        self.move_address(machine, format!("10.0.{number}.{machine}:4001"));
    }

    fn slow_down(&mut self, machine: usize, flush: Duration, lasts: Duration) {
        let us = u64::try_from(flush.as_micros()).unwrap_or(u64::MAX);
        let disk = &mut self.machines[machine].disk;
        let before = std::mem::replace(&mut disk.flush_us, us / 2..us + 1);
        self.later(lasts, move |inner| {
            inner.machines[machine].disk.flush_us = before;
        });
    }

    fn stall_disk(&mut self, machine: usize, lasts: Duration) {
        self.machines[machine].disk.is_stalled = true;
        self.later(lasts, move |inner| {
            inner.machines[machine].disk.is_stalled = false;
        });
    }

    fn copy_for(&mut self, machine: usize, age: Duration, then: fn(&mut Self, usize, Arc<Memory>)) {
        let image = self.image_of(machine);
        self.later(age, move |inner| then(inner, machine, image));
    }

    fn roll_back(&mut self, machine: usize, image: Arc<Memory>) {
        if !self.may_lose_disk(machine) {
            return self.note(format_args!("n{machine} keeps its disk"));
        }
        self.kill(machine);
        self.disk_lost = self.now;
        let target = &mut self.machines[machine];
        target.disk.replace(image);
        target.is_rolled_back = true;
        // The oracles know a write by its dot, so they could not follow one that moves to another id.
        target.serves_from = self.now + secs(3);
        self.machines[machine].claims = Claims::of_snapshot(&*self.store(machine), self.now);
        self.start_after(secs(1), machine);
    }

    fn image_of(&mut self, machine: usize) -> Arc<Memory> {
        self.machines[machine]
            .disk
            .image(self.process_rng.next_u64())
    }

    /// Starts a new machine with a copy of another machine's store. This happens when a virtual
    /// machine is copied and given its own key.
    fn clone_disk(&mut self, machine: usize) {
        if self.is_large() {
            return;
        }
        let distance = self.machines[machine].distance.clone();
        let clone = self.add_machine(distance);
        let image = self.image_of(machine);
        self.machines[clone].disk.replace(image);
        self.machines[clone].disk.inherit();
        self.machines[clone].origin = Origin::Restored;
        self.start(clone);
    }

    fn join(&mut self) {
        if self.is_large() {
            return;
        }
        let like = self.machines.iter().next();
        let distance = like.map_or_else(Distance::lan, |machine| machine.distance.clone());
        let machine = self.add_machine(distance);
        self.start(machine);
    }

    fn is_large(&self) -> bool {
        self.machines.iter().filter(|m| !m.retired).count() >= MEMBERS_MAX
    }

    /// Makes a node leave the mesh. It stops once other nodes have all its data.
    fn leave(&mut self, machine: usize) {
        if !self.can_spare(machine) {
            return self.note("no node can be spared");
        }
        let now = self.now;
        self.on(machine, |process| {
            if process.dispatcher.leaving.is_none() {
                let (answer, _) = oneshot::channel();
                let leaving = Leaving::begin(&mut process.node, now, LEAVE_PATIENCE, answer);
                process.dispatcher.leaving = Some(leaving);
            }
        });
    }

    fn fill_journal(&mut self, machine: usize, span: Duration, age: Duration) {
        let (disk, before) = (self.machines[machine].disk.engine(), self.image_of(machine));
        self.later(span, move |inner| {
            let sealed = inner.image_of(machine);
            inner.later(age, move |inner| {
                inner.lose_journal(machine, &disk, [&before, &sealed]);
            });
        });
    }

    /// Loses the data that a disk received between two images. The store notices this when it is
    /// opened, and its node starts as one that was restored.
    fn lose_journal(&mut self, machine: usize, filled: &Arc<Memory>, span: [&Memory; 2]) {
        if self.gone.is_some() {
            return self.note("no journal is lost: another disk is gone");
        }
        let disk = self.machines[machine].disk.engine();
        if !Arc::ptr_eq(&disk, filled) {
            return self.note(format_args!("n{machine} has another disk by now"));
        }
        let seed = self.process_rng.next_u64();
        let left = Arc::new(disk.without_span(span, seed));
        // Planted bug: the node treats the remaining data as complete.
        if planted(Bug::LostJournalUnnoticed) {
            if self.machines[machine].is_up() && self.is_covered(machine) {
                self.kill(machine);
                self.disk_lost = self.now;
                self.machines[machine].disk.replace(left);
                self.start_after(secs(1), machine);
            }
            return;
        }
        self.restore(machine, left);
    }

    /// Whether the mesh is large enough without a node. The node may already be leaving.
    pub(super) fn can_spare(&self, machine: usize) -> bool {
        let stays = |(number, other): &(usize, &Machine)| {
            let leaves = |process: &Process| process.dispatcher.leaving.is_some();
            *number != machine && !other.retired && !other.process.as_ref().is_some_and(leaves)
        };
        self.machines.iter().enumerate().filter(stays).count() >= MEMBERS_MIN
    }

    /// Whether no acknowledged write would be lost with a disk. No store could restore data that
    /// was on one disk alone.
    pub(super) fn may_lose_disk(&self, machine: usize) -> bool {
        let another = self.disk_lost > Time::ZERO && self.disk_lost + LOSSES_APART_MIN > self.now;
        let another = another || self.gone.is_some();
        !another && !self.machines[machine].retired && self.is_covered(machine)
    }

    /// Replaces the data of a disk by an older or an empty image, if no acknowledged write is lost
    /// with it.
    fn restore(&mut self, machine: usize, image: Arc<Memory>) {
        if !self.may_lose_disk(machine) {
            return self.note(format_args!(
                "n{machine} keeps its disk: it has what no other has, or another was just lost"
            ));
        }
        self.kill(machine);
        self.disk_lost = self.now;
        let replica = ReplicaId::from_bytes(self.process_rng.random());
        let target = &mut self.machines[machine];
        target.disk.restore(image);
        target.claims = Claims::none(self.now);
        // Planted bug: the store keeps its replica id, and uses the dots again that it drew after
        // the copy was made.
        if !planted(Bug::ReplicaIdReused) {
            target.replica = replica;
        }
        target.origin = Origin::Restored;
        self.start_after(secs(1), machine);
    }

    fn turn(&mut self, weather: Weather, lasts: Duration) {
        let before = std::mem::replace(&mut self.network.weather, weather);
        self.later(lasts, move |inner| inner.network.weather = before);
    }

    fn put_far(&mut self, machine: usize, distance: Distance, lasts: Duration) {
        let before = self.machines[machine].distance.clone();
        self.set_distance(machine, distance);
        self.later(lasts, move |inner| inner.set_distance(machine, before));
    }

    /// Sets a clock far ahead for a while, and then corrects it.
    fn mislead(&mut self, machine: usize, ahead: Duration, lasts: Duration) {
        let clock = &mut self.machines[machine].clock;
        let right = *clock;
        clock.ahead_ms += i64::try_from(ahead.as_millis()).unwrap_or(i64::MAX);
        self.later(lasts, move |inner| inner.machines[machine].clock = right);
    }

    /// Restarts a machine with the time of an earlier day, until a time server answers.
    fn start_late(&mut self, fault: &Fault) {
        let Fault::LateClock {
            machine,
            behind,
            lasts,
        } = *fault
        else {
            return;
        };
        self.stop(machine);
        let clock = &mut self.machines[machine].clock;
        let right = *clock;
        clock.ahead_ms -= i64::try_from(behind.as_millis()).unwrap_or(i64::MAX);
        self.start_after(secs(1), machine);
        self.later(secs(1) + lasts, move |inner| {
            inner.machines[machine].clock = right;
        });
    }

    /// Takes a machine away for long or for good. The other nodes are not told whether it will
    /// return, so it keeps its partitions.
    fn go_away(&mut self, machine: usize, lasts: Option<Duration>) {
        if let Some(lasts) = lasts {
            self.kill(machine);
            if lasts >= REPLACED_IF_LONGER {
                self.later(REPLACED_AFTER, |inner| inner.begin(Fault::Join));
            }
            return self.start_after(lasts, machine);
        }
        let stay = self.machines.iter().filter(|machine| !machine.retired);
        let fills = |machine: &Machine| {
            let process = machine.process.as_ref();
            process.is_none_or(|process| process.node.status(self.now).partitions_filling > 0)
        };
        // Data that is only on this disk would be lost with it, and three replicas survive the loss
        // of one machine at a time.
        let may_go = self.gone.is_none()
            && stay.clone().count() > MEMBERS_MIN
            && !stay.clone().any(fills)
            && self.is_covered(machine);
        if !may_go {
            return self.note(format_args!("n{machine} cannot be spared"));
        }
        self.kill(machine);
        self.gone = Some(machine);
        self.machines[machine].retired = true;
        self.later(REPLACED_AFTER, |inner| inner.begin(Fault::Join));
    }

    /// Whether the disks of replicas and voters hold all data that is on this disk. Copies on other nodes do
    /// not count, since their handoff may take long.
    fn is_covered(&self, machine: usize) -> bool {
        if self.is_only_voter(machine) {
            return false;
        }
        let store = self.store(machine);
        let Ok(positions) = stored_positions(&*store) else {
            return false;
        };
        positions
            .iter()
            .all(|position| self.is_object_covered(machine, position))
    }

    fn is_object_covered(&self, machine: usize, position: &Position) -> bool {
        let Ok(Some((_, mine))) = stored_object(&*self.store(machine), position) else {
            return false;
        };
        let mut running = self.machines.iter().filter_map(|m| m.process.as_ref());
        let Some(placement) = running.next().map(|process| process.node.placement()) else {
            return false;
        };
        let mut others = Object::new();
        for (other, target) in self.machines.iter().enumerate() {
            if other == machine || !placement.holds(target.id, position.partition()) {
                continue;
            }
            if let Ok(Some((_, object))) = stored_object(&*self.store(other), position) {
                others.join(&object);
            }
            let seen = stored_version(&*self.store(other), position);
            others.has_seen(&seen.unwrap_or_default());
        }
        let digest = others.digest();
        others.join(&mine);
        others.digest() == digest
    }

    fn flip_bit(&mut self, machine: usize, which: u64) {
        if self.gone.is_some() {
            return self.note("no bit flips: another disk is gone");
        }
        let Ok(positions) = stored_positions(&*self.store(machine)) else {
            return;
        };
        let which = usize::try_from(which % (1 << 31)).unwrap_or(0);
        let Some(position) = positions.get(which % positions.len().max(1)) else {
            return;
        };
        if !self.is_object_covered(machine, position) {
            return;
        }
        let prefix = position.as_bytes();
        let records = self.store(machine).scan(Space::Objects, prefix, None, 100);
        let Some((key, _)) = records.ok().and_then(|mut records| records.pop()) else {
            return;
        };
        self.machines[machine]
            .disk
            .flip_bit(Space::Objects, &key, which);
        self.machines[machine].damaged = true;
        self.disk_lost = self.now;
    }

    /// Ends all faults. Everything that was broken works again, and all nodes run.
    pub(crate) fn calm_down(&mut self) {
        self.calm = true;
        self.note("all faults end");
        self.unblock_all();
        self.network.weather = Weather::default();
        for machine in 0..self.machines.len() {
            while self.machines[machine].paused > 0 {
                self.resume(machine);
            }
            let flush_us = self.flush_us.clone();
            let target = &mut self.machines[machine];
            target.clock = MachineClock::default();
            target.disk.flush_us = flush_us;
            target.disk.is_stalled = false;
            target.disk.make_room();
            target.disk.fail_next_flush = false;
            // Damage is found by reading, and a start reads everything. A store that failed is
            // opened again.
            let failed = target.disk.is_broken() || target.damaged;
            target.damaged = false;
            target.given_up = false;
            target.crash = None;
            if failed {
                self.kill(machine);
            }
            self.start(machine);
        }
    }
}
