//! Members announce and fetch files in a mesh with resting links, while machines fail and the network
//! splits.
//!
//! A model knows which machine has which file. After each change has settled, a reader must find all
//! running providers on its side of a split, and no other member, and must reach one of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meshwork_membership::MemberRole;
use meshwork_protocol::internals::{
    ANNOUNCED_BYTES_MIN, ProviderSearch, offer_content, offer_folders, withdraw_content,
};
use meshwork_protocol::{LinkConfig, Node};
use meshwork_sync::{Key, Prefix};
use rand::RngExt;
use rand::seq::IteratorRandom;
use rand_chacha::ChaCha8Rng;

use crate::proof::bulk::Worked;
use crate::simulation::Simulation;
use crate::violation::Violation;
use crate::world::{Setup, World, random_stream};

struct ProviderRun {
    world: World,
    rng: ChaCha8Rng,
    /// The machines that have cached each film.
    films: BTreeMap<u8, BTreeSet<usize>>,
    /// The machines that mirror all photos.
    mirrors: BTreeSet<usize>,
    /// The running machines on each side of a split.
    sides: Vec<Vec<usize>>,
}

const SERVERS: usize = 3;
const MACHINES: usize = 20;
const FILMS: u8 = 3;
/// An answer names all providers of a file up to this number.
const PROVIDERS_MAX: usize = 4;
const ROUNDS: usize = 4;
const READS: usize = 6;
/// The time for the failure detector, and for the repair of records after it.
const SETTLES_WITHIN: Duration = Duration::from_secs(150);
const FOUND_WITHIN: Duration = Duration::from_secs(15);
const POLL_EVERY: Duration = Duration::from_millis(50);

/// Runs the announcements, faults and fetches of a seed.
///
/// # Errors
/// If a reader misses a running provider, finds a wrong one, or another promise is broken.
pub fn run_providers(seed: u64) -> Result<(), Violation> {
    let mut setup = Setup::lan(seed, MACHINES);
    setup.config.links = LinkConfig {
        all_connected_max: 8,
        rings: 2,
    };

    Simulation::new(setup).run(|world| async move {
        let mut run = ProviderRun {
            world,
            rng: random_stream(seed, 190),
            films: BTreeMap::new(),
            mirrors: BTreeSet::new(),
            sides: vec![(0..MACHINES).collect()],
        };
        let played = run.play().await;
        played.map_err(|error| Violation::Client(format!("among providers: {error}")))
    })?
}

/// Returns the frames of the directory that a mesh with default settings sends, while each machine
/// offers a folder and a film, and looks for those of the others.
///
/// # Errors
/// If a lookup does not end, or another promise is broken.
pub fn count_directory_frames(machines: usize) -> Result<u64, Violation> {
    Simulation::new(Setup::lan(1, machines)).run(|world| async move {
        let shared = share_films(&world).await;
        shared.map_err(|error| Violation::Client(format!("among providers: {error}")))?;

        let inner = world.inner.borrow();
        let meters = inner.machines.iter().map(|it| &it.meter);
        Ok(meters.map(|it| it.directory_frames).sum())
    })?
}

async fn share_films(world: &World) -> Worked {
    let machines = 0..world.machines();
    world.acquaint_all();
    machines.clone().for_each(|it| world.start(it));
    world.sleep(Duration::from_secs(5)).await;

    let photos: BTreeSet<Prefix> = ["photos/".parse()?].into();
    for machine in machines {
        let file = film_key(0)?;
        world.with_node(machine, |node, clock| {
            offer_folders(node, clock.now, &photos);
            offer_content(node, clock.now, file, [0; 32], ANNOUNCED_BYTES_MIN);
        })?;
        world.look_up(machine, film_key(0)?, [0; 32]).await?;
    }
    world.sleep(Duration::from_secs(5)).await;
    Ok(())
}

impl World {
    /// Calls the core of a running node, and carries out its outputs.
    pub(super) fn with_node<T>(
        &self,
        machine: usize,
        call: impl FnOnce(&mut Node, meshwork_protocol::Clock) -> T,
    ) -> Worked<T> {
        let mut inner = self.inner.borrow_mut();
        let clock = inner.clock(machine);
        let result = inner.on(machine, |process| call(&mut process.node, clock));
        Ok(result.ok_or_else(|| format!("n{machine} has stopped"))?)
    }

    /// Looks up the providers of a file, and returns their machines.
    pub(super) async fn look_up(
        &self,
        reader: usize,
        file: Key,
        root: [u8; 32],
    ) -> Worked<BTreeSet<usize>> {
        let mut search = ProviderSearch::new(file, root, ANNOUNCED_BYTES_MIN);
        let until = self.now() + FOUND_WITHIN;

        while !search.report().is_complete {
            if self.now() > until {
                return Err(format!("a lookup of n{reader} does not end").into());
            }
            self.with_node(reader, |node, clock| search.advance(node, clock.now))?;
            self.sleep(POLL_EVERY).await;
        }

        let inner = self.inner.borrow();
        let found = search.report().providers.iter();
        Ok(found.filter_map(|it| inner.number(it.id)).collect())
    }

    /// Wakes the link from a reader to a provider, as a fetch does, and waits for the connection.
    pub(super) async fn reach(&self, reader: usize, provider: usize) -> Worked {
        let id = self.inner.borrow().machines[provider].id;
        self.with_node(reader, |node, clock| node.wake(clock.now, id))?;

        let until = self.now() + FOUND_WITHIN;
        while self.inner.borrow().network.up(reader, provider).is_none() {
            if self.now() > until {
                return Err(format!("n{reader} does not reach the provider n{provider}").into());
            }
            self.sleep(POLL_EVERY).await;
        }
        Ok(())
    }
}

impl ProviderRun {
    async fn play(&mut self) -> Worked {
        for machine in 0..MACHINES {
            match machine < SERVERS {
                true => self.world.set_role(machine, MemberRole::Server),
                false => self.world.store_nothing(machine),
            }
        }
        self.world.acquaint_all();
        (0..MACHINES).for_each(|it| self.world.start(it));
        self.world.sleep(Duration::from_secs(20)).await;

        self.mirrors = (0..MACHINES).sample(&mut self.rng, 2).into_iter().collect();
        for round in 0..ROUNDS {
            self.change_files()?;
            self.world.sleep(Duration::from_secs(5)).await;

            if round > 0 {
                self.disturb();
            }
            self.announce_mirrors()?;
            self.world.sleep(SETTLES_WITHIN).await;

            for _ in 0..READS {
                self.fetch().await?;
            }
        }
        Ok(())
    }

    fn draw_running(&mut self) -> Worked<usize> {
        let running = self.sides.iter().flatten().copied();
        Ok(running.choose(&mut self.rng).ok_or("no machine runs")?)
    }

    /// Lets some machines cache a film, or evict it.
    fn change_files(&mut self) -> Worked {
        for film in (0..FILMS).chain(0..FILMS) {
            let machine = self.draw_running()?;
            let holders = self.films.entry(film).or_default();
            let file = film_key(film)?;

            let caches = !holders.remove(&machine) && holders.len() < PROVIDERS_MAX;
            holders.extend(caches.then_some(machine));
            self.world.with_node(machine, |node, clock| match caches {
                true => offer_content(node, clock.now, file, [film; 32], ANNOUNCED_BYTES_MIN),
                false => withdraw_content(node, clock.now, [film; 32]),
            })?;
        }
        Ok(())
    }

    /// Restarts some machines, switches others off, and splits or heals the network.
    fn disturb(&mut self) {
        let is_split = self.rng.random_bool(0.5);
        self.sides = vec![Vec::new(); 1 + usize::from(is_split)];
        self.world.heal();

        for machine in 0..MACHINES {
            if self.rng.random_bool(0.4) {
                self.world.kill(machine);
            }
            if self.rng.random_bool(0.5) {
                self.world.start(machine);
            }
            let side = self.sides.iter_mut().choose(&mut self.rng);
            if let Some(side) = side.filter(|_| self.world.mesh(machine).is_some()) {
                side.push(machine);
            }
        }
        self.world
            .split(&Vec::from_iter(self.sides.iter().map(Vec::as_slice)));
    }

    /// A node learns its folders anew at each start, unlike its contents.
    fn announce_mirrors(&self) -> Worked {
        let photos: BTreeSet<Prefix> = ["photos/".parse()?].into();
        for machine in self.sides.iter().flatten() {
            if self.mirrors.contains(machine) {
                self.world.with_node(*machine, |node, clock| {
                    offer_folders(node, clock.now, &photos);
                })?;
            }
        }
        Ok(())
    }

    async fn fetch(&mut self) -> Worked {
        let reader = self.draw_running()?;
        let film = self.rng.random_range(0..=FILMS);
        let (file, holders) = match self.films.get(&film) {
            Some(holders) => (film_key(film)?, holders),
            None => ("photos/2027/beach.jpg".parse()?, &self.mirrors),
        };

        let side = self.sides.iter().find(|it| it.contains(&reader));
        let side = BTreeSet::from_iter(side.into_iter().flatten().copied());
        let mut expected = &side & holders;
        expected.remove(&reader);

        // A record is a hint: one that was withdrawn behind a split may stay until it expires.
        let found = self.world.look_up(reader, file.clone(), [film; 32]).await?;
        if !found.is_superset(&expected) || !found.is_subset(&side) {
            let message = format!("n{reader} finds {found:?} for {file} instead of {expected:?}");
            return Err(message.into());
        }

        match expected.first() {
            Some(provider) => self.world.reach(reader, *provider).await,
            None => Ok(()),
        }
    }
}

fn film_key(film: u8) -> Worked<Key> {
    Ok(format!("films/{film}.mp4").parse()?)
}
