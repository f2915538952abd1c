//! Mirrors that move between the cloud and sites without an uplink, and of which one is lost.
//!
//! A model follows which writes each machine has learned. Each connected group has to show exactly
//! the writes of its members, and no machine may ever show a value that it knows to be deleted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meshwork_crdt::{Object, Op};
use meshwork_membership::MemberRole;
use meshwork_node::Options;
use meshwork_protocol::{Battery, LinkConfig};
use meshwork_sync::{Grant, Key, Level, Prefix, Right, stored_copy, stored_object};
use rand::RngExt;
use rand::seq::IteratorRandom;
use rand_chacha::ChaCha8Rng;

use crate::judge::CONVERGE_MAX;
use crate::proof::bulk::Worked;
use crate::simulation::Simulation;
use crate::violation::Violation;
use crate::world::{Setup, World, random_stream};

/// The writes that a machine has learned, by their numbers.
#[derive(Clone, Debug, Default)]
struct Knowledge {
    sales: BTreeSet<usize>,
    /// A value with an even number is a key of its own, and any other an element of one set.
    values: BTreeMap<usize, Fate>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fate {
    /// The machine never had the value, and a neighbour may have passed on its tombstone.
    Rumoured,
    Live,
    Deleted,
}

struct SiteRun {
    world: World,
    rng: ChaCha8Rng,
    /// The knowledge of the mirrors, and of the first server, which stands for the cloud.
    known: BTreeMap<usize, Knowledge>,
    writes: usize,
}

const CLOUD: usize = 0;
const SERVERS: usize = 3;
const MACHINES: usize = 8;
const ROUNDS: usize = 8;
const SHOP: &str = "shops/1/";

/// Runs the sites of a seed.
///
/// # Errors
/// If a group does not converge, a deleted value returns, or another promise is broken.
pub fn run_sites(seed: u64) -> Result<(), Violation> {
    let (mut setup, mut rng) = (Setup::lan(seed, MACHINES), random_stream(seed, 180));
    // Tombstones are collected between two rounds.
    setup.config.replication.anti_entropy_period = Duration::from_secs(5);
    setup.config.replication.stray_idle = Duration::from_secs(5);
    if rng.random_bool(0.4) {
        setup.config.links = LinkConfig {
            all_connected_max: 0,
            rings: 1,
        };
    }
    Simulation::new(setup).run(|world| async move {
        let known = [(CLOUD, Knowledge::default())].into();
        let mut run = SiteRun {
            world,
            rng,
            known,
            writes: 0,
        };
        run.play()
            .await
            .map_err(|error| Violation::Client(format!("among neighbours: {error}")))
    })?
}

impl World {
    /// Replaces a split by another one, without a moment in which waiting frames can cross.
    fn regroup(&self, sides: &[Vec<usize>]) {
        let pairs = (0..MACHINES).flat_map(|a| (0..MACHINES).map(move |b| (a, b)));
        let blocked =
            Vec::from_iter(pairs.filter(|(a, b)| !self.inner.borrow().network.reaches(*a, *b)));
        self.split(&Vec::from_iter(sides.iter().map(Vec::as_slice)));
        for (a, b) in blocked {
            self.inner.borrow_mut().unblock(a, b);
        }
    }

    /// Limits a member to writing under a prefix, on behalf of the first machine.
    fn limit_to(&self, machine: usize, prefix: Prefix) {
        let mut inner = self.inner.borrow_mut();
        let (id, clock) = (inner.machines[machine].id, inner.clock(CLOUD));
        let grants = [Grant {
            right: Right::Write,
            within: Some(prefix),
        }];
        inner.on(CLOUD, |it| {
            drop(it.node.limit_member(clock, id, Some(&grants)))
        });
    }

    /// Mirrors a prefix. Simulated nodes run no task that reads it, so the pull brings all keys.
    pub(super) fn mirror_prefix(&self, machine: usize, prefix: &Prefix) {
        self.inner.borrow_mut().on(machine, |process| {
            let replication = process.node.replication_mut();
            drop(replication.keep_prefix(prefix.clone()));
            replication.complete_prefix(prefix);
        });
    }
}

/// Starts a mesh with limited members that mirror their prefixes. All members know this from their
/// start, because each of N members would otherwise read its list for each of N announcements.
pub async fn start_with_tills(world: &World, tills: &BTreeMap<usize, Prefix>) {
    for (till, prefix) in tills {
        world.store_nothing(*till);
        world.inner.borrow_mut().machines[*till]
            .mirrors
            .insert(prefix.clone());
    }
    world.acquaint_all();
    world.start(CLOUD);
    // Without an enrolment, each machine would be listed as a possible guest of each till.
    for machine in CLOUD + 1..world.machines() {
        let mut inner = world.inner.borrow_mut();
        let (id, clock) = (inner.machines[machine].id, inner.clock(CLOUD));
        inner.on(CLOUD, |it| it.node.enrol_member(clock, id));
    }
    tills
        .iter()
        .for_each(|(till, prefix)| world.limit_to(*till, prefix.clone()));
    (CLOUD + 1..world.machines()).for_each(|it| world.start(it));
    world.sleep(Duration::from_secs(10)).await;
    tills
        .iter()
        .for_each(|(till, prefix)| world.mirror_prefix(*till, prefix));
}

/// Makes a limited member an administrator.
pub fn lift_limits(world: &World, machine: usize) {
    let mut inner = world.inner.borrow_mut();
    let (id, clock) = (inner.machines[machine].id, inner.clock(CLOUD));
    inner.on(CLOUD, |it| drop(it.node.limit_member(clock, id, None)));
}

/// Whether a machine believes that `member` is limited.
pub fn knows_limits(world: &World, machine: usize, member: usize) -> bool {
    let (mut inner, mut is_limited) = (world.inner.borrow_mut(), false);
    let id = inner.machines[member].id;
    inner.on(machine, |it| is_limited = it.node.grants_of(id).is_some());
    is_limited
}

/// Makes a running machine a limited member that mirrors its prefix.
fn make_till(world: &World, machine: usize, prefix: &Prefix) {
    world.limit_to(machine, prefix.clone());
    world.mirror_prefix(machine, prefix);
}

impl SiteRun {
    async fn play(&mut self) -> Worked {
        let world = self.world.clone();
        for machine in 0..MACHINES {
            match machine < SERVERS {
                true => world.set_role(machine, MemberRole::Server),
                false => world.store_nothing(machine),
            }
            if machine >= SERVERS && self.rng.random_bool(0.2) {
                world.set_battery(machine, Battery::InUse);
            }
            world.start(machine);
        }
        world.settled(CONVERGE_MAX).await?;
        for machine in SERVERS..MACHINES - 1 {
            self.mirror(machine).await?;
        }
        self.round(&[self.known.keys().copied().collect()]).await?;
        for round in 1..ROUNDS {
            let mut groups = self.draw_groups(round);
            if round == ROUNDS / 2 {
                // The last mirror has never seen the values that were deleted so far.
                self.mirror(MACHINES - 1).await?;
                groups
                    .iter_mut()
                    .take(1)
                    .for_each(|it| it.push(MACHINES - 1));
            }
            self.round(&groups).await?;
            if round == ROUNDS - 2 {
                world.kill(SERVERS + 1);
                self.known.remove(&(SERVERS + 1));
            }
        }
        self.round(&[self.known.keys().copied().collect()]).await
    }

    async fn mirror(&mut self, machine: usize) -> Worked {
        match self.rng.random_range(0..3) {
            0 => make_till(&self.world, machine, &SHOP.parse()?),
            1 => self.world.mirror_prefix(machine, &SHOP.parse()?),
            _ => {
                self.world
                    .mesh(machine)
                    .ok_or("a node has stopped")?
                    .keep("shops")
                    .await?
            }
        }
        self.known.insert(machine, Knowledge::default());
        Ok(())
    }

    /// Deals the mirrors out to the cloud and two sites. The others are off, the first one for long.
    fn draw_groups(&mut self, round: usize) -> Vec<Vec<usize>> {
        let mut groups = vec![vec![CLOUD], Vec::new(), Vec::new()];
        for machine in self.known.keys().copied().skip(1) {
            let is_away = machine == SERVERS && round <= ROUNDS / 2;
            let place = [0, 1, 1, 1, 2, 3]
                .into_iter()
                .choose(&mut self.rng)
                .filter(|_| !is_away);
            let group = place.and_then(|it| groups.get_mut(it));
            if group.is_none() || self.rng.random_bool(0.2) {
                self.world.kill(machine);
            }
            group.into_iter().for_each(|it| it.push(machine));
        }
        groups
    }

    async fn round(&mut self, groups: &[Vec<usize>]) -> Worked {
        let mut sides = groups.to_vec();
        let others = (0..MACHINES).filter(|it| !self.known.contains_key(it));
        sides
            .iter_mut()
            .take(1)
            .for_each(|it| it.extend(others.clone()));
        self.world.regroup(&sides);
        groups.iter().flatten().for_each(|it| self.world.start(*it));
        // The first writes happen while the machines still look for each other.
        for is_first in [true, false] {
            for machine in groups.iter().flatten() {
                self.write(*machine, if is_first { 0 } else { 2 }).await?;
            }
            for group in groups {
                self.converge(group).await?;
            }
        }
        // The cloud collects tombstones, and its mirrors pull from it.
        self.watch(Duration::from_mins(1), |_| false).await?;
        let mut deleted = self.known.entry(CLOUD).or_default().values.clone();
        deleted.retain(|_, fate| *fate == Fate::Deleted);
        for machine in groups.iter().take(1).flatten() {
            self.known
                .entry(*machine)
                .or_default()
                .values
                .extend(&deleted);
        }
        Ok(())
    }

    async fn write(&mut self, machine: usize, deletions: usize) -> Worked {
        let mesh = self.world.mesh(machine).ok_or("a node has stopped")?;
        let known = self.known.entry(machine).or_default();
        let live = known.values.iter().filter(|it| *it.1 == Fate::Live);
        let mut writes = vec![(key("sales")?, Op::Add(1), None)];
        known.sales.insert(self.writes);
        for value in live.map(|it| *it.0).sample(&mut self.rng, deletions) {
            let op = if value % 2 == 0 {
                Op::Delete
            } else {
                Op::Remove(element(value))
            };
            writes.push((key_of(value)?, op, Some((value, Fate::Deleted))));
        }
        for value in self.writes..self.writes + 2 {
            let op = if value % 2 == 0 {
                Op::Put(element(value))
            } else {
                Op::Insert(element(value))
            };
            writes.push((key_of(value)?, op, Some((value, Fate::Live))));
        }
        self.writes += 2;
        for (key, op, fate) in writes {
            match mesh.write(&key, op, Options::level(Level::Local)).await {
                Ok(_) => known.values.extend(fate),
                // A neighbour has just deleted the same value.
                Err(_) if matches!(fate, Some((_, Fate::Deleted))) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Waits until a group shows all that its members know, and records that they have learned it.
    async fn converge(&mut self, group: &[usize]) -> Worked {
        let (mut all, mut rumoured) = (Knowledge::default(), BTreeSet::new());
        for known in group.iter().filter_map(|it| self.known.get(it)) {
            all.sales.extend(&known.sales);
            for (value, fate) in &known.values {
                let best = all.values.entry(*value).or_insert(*fate);
                *best = (*best).max(*fate);
                rumoured.extend((*fate == Fate::Rumoured).then_some(*value));
            }
        }
        let live = BTreeSet::from_iter(
            all.values
                .iter()
                .filter(|it| *it.1 == Fate::Live)
                .map(|it| *it.0),
        );
        let (needed, sales) = (&live - &rumoured, all.sales.len() as i128);
        let shown = |run: &Self| Vec::from_iter(group.iter().map(|it| run.shown(*it)));
        let is_right = |run: &Self| {
            let shown = shown(run);
            let fits = |it: &(i128, BTreeSet<usize>)| {
                it.0 == sales && it.1.is_subset(&live) && needed.is_subset(&it.1)
            };
            shown.iter().all(|it| fits(it) && Some(it) == shown.first())
        };
        if !self.watch(CONVERGE_MAX, is_right).await? {
            let shown = Vec::from_iter(
                shown(self)
                    .iter()
                    .map(|it| (it.0, &it.1 - &live, &live - &it.1)),
            );
            return Err(format!("{group:?} do not converge on {sales} sales; their sums, extra and missing values: {shown:?}").into());
        }
        let present = shown(self).pop().unwrap_or_default().1;
        for machine in group {
            let known = self.known.entry(*machine).or_default();
            known.sales.clone_from(&all.sales);
            for value in all.values.keys() {
                let fate = known.values.entry(*value).or_insert(Fate::Rumoured);
                *fate = match *fate {
                    _ if present.contains(value) => Fate::Live,
                    Fate::Live | Fate::Deleted => Fate::Deleted,
                    Fate::Rumoured => Fate::Rumoured,
                };
            }
        }
        Ok(())
    }

    /// Waits for a condition, and checks meanwhile that no deleted value returns.
    async fn watch(&self, time: Duration, is_met: impl Fn(&Self) -> bool) -> Worked<bool> {
        let (begun, mut pause) = (self.world.now(), Duration::from_millis(20));
        while self.world.now() < begun + time {
            self.world.sleep(pause).await;
            pause = (pause * 2).min(Duration::from_secs(5));
            for (machine, known) in &self.known {
                let mut shown = self.shown(*machine).1.into_iter();
                if let Some(value) = shown.find(|it| known.values.get(it) == Some(&Fate::Deleted)) {
                    return Err(format!("n{machine} shows the deleted value {value} again").into());
                }
            }
            if is_met(self) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The sum and the values on the disk of a machine.
    fn shown(&self, machine: usize) -> (i128, BTreeSet<usize>) {
        let store = self.world.inner.borrow().store(machine);
        let read = |key: Worked<Key>| -> Option<Object> {
            let position = key.ok()?.position();
            match stored_object(&*store, &position).ok()? {
                Some((_, object)) => Some((*object).clone()),
                None => Some(stored_copy(&*store, &position).ok()??.1),
            }
        };
        let (sales, set) = (
            read(key("sales")).unwrap_or_default(),
            read(key_of(1)).unwrap_or_default(),
        );
        let is_shown = |value: &usize| match value % 2 {
            0 => read(key_of(*value)).is_some_and(|it| it.has_value()),
            _ => set
                .as_set()
                .is_some_and(|it| it.contains(&element(*value)[..])),
        };
        (
            sales.as_counter().map_or(0, |it| it.value()),
            (0..self.writes).filter(is_shown).collect(),
        )
    }
}

fn key(name: &str) -> Worked<Key> {
    Ok(format!("{SHOP}{name}").parse()?)
}

fn key_of(value: usize) -> Worked<Key> {
    key(&if value.is_multiple_of(2) {
        value.to_string()
    } else {
        "set".into()
    })
}

fn element(value: usize) -> Vec<u8> {
    value.to_string().into_bytes()
}
