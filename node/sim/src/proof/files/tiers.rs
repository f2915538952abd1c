//! Small disks in front of cold storage. Laptops add photos, all machines view them, and the cold
//! member sleeps from time to time. A quiet week follows.
//!
//! The oracle checks three things after each fetch, deletion and sweep:
//!
//! * No machine has more than its room, its cache and one further content.
//! * A content that has reached a server or a cold member stays on one.
//! * A content keeps its required copies, once members have promised them.
//!
//! In the quiet week, no content may move.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use futures::future::join_all;
use meshwork_dht::Seat;
use meshwork_membership::NodeId;
use meshwork_node::internals::files::{FileEntry, FileRule};
use meshwork_node::internals::holders::{
    Admission, COPIES, HolderAim, HolderMap, HolderSeat, Newcomer, SpaceLimits,
};
use meshwork_node::internals::transfer::KeepWish;
use meshwork_store::content::{ContentId, ListedContent};
use meshwork_sync::Level;

use super::{FileBook, FileHost, HostRun, bytes_of, key_of, options};
use crate::judge::CONVERGE_MAX;
use crate::proof::bulk::Worked;
use crate::queue::secs;
use crate::simulation::Simulation;
use crate::violation::Violation;
use crate::world::{Setup, World};

/// The disks and duties of the machines, and the memory of the oracle.
#[derive(Debug)]
pub(super) struct TierLayout {
    disks: [TierDisk; MACHINES],
    photos: RefCell<Vec<ContentId>>,
    /// The photos that a safe place has had, and those that have had all required copies.
    safe: RefCell<BTreeSet<ContentId>>,
    promised: RefCell<BTreeSet<ContentId>>,
    /// The number of moves at the last check, or `None` if the next one is due in any case.
    judged_moves: Cell<Option<u64>>,
}

#[derive(Clone, Copy, Debug)]
struct TierDisk {
    duty: TierDuty,
    room_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TierDuty {
    Server,
    Cold,
    Laptop,
}

struct TierRun {
    world: World,
    book: Rc<FileBook>,
}

const MACHINES: usize = 5;
/// The cold member that sleeps, and the laptops.
const NAS: usize = 1;
const LAPTOPS: [usize; 2] = [3, 4];
/// The photos take 3.5 MB together, and the longest one 370 kB.
const PHOTOS: u8 = 16;
const CACHE_BYTES: u64 = 800_000;
const VIEWS_PER_PHOTO: u8 = 3;
const HOUR: Duration = Duration::from_hours(1);
const WEEK_HOURS: u32 = 7 * 24;
/// The NAS sleeps in the first hours of each day.
const NIGHT_HOURS: u32 = 8;

/// Runs the household of a seed.
///
/// # Errors
/// If a machine exceeds its limits, a content loses a promised copy, or one moves in the quiet week.
pub fn run_tiers(seed: u64) -> Result<(), Violation> {
    Simulation::new(Setup::lan(seed, MACHINES)).run(|world| async move {
        let mut book = FileBook::new(seed, BTreeSet::new());
        book.layout = Some(TierLayout::of(seed));
        let book = Rc::new(book);

        let played = TierRun { world, book }.play().await;
        played.map_err(|error| Violation::Client(format!("with tiers: {error}")))
    })?
}

impl TierLayout {
    /// The seeds take turns: room for all copies, for one copy of each photo, and for less.
    fn of(seed: u64) -> Self {
        let disk = |duty, room_bytes| TierDisk { duty, room_bytes };
        let (small, large) = (400_000, 8_000_000);
        let (nas_bytes, third) = match seed % 3 {
            0 => (large, disk(TierDuty::Cold, large)),
            1 => (large, disk(TierDuty::Laptop, small)),
            _ => (small, disk(TierDuty::Server, small)),
        };

        let laptop = disk(TierDuty::Laptop, small / 2);
        let server = disk(TierDuty::Server, small);
        Self {
            disks: [
                server,
                disk(TierDuty::Cold, nas_bytes),
                third,
                laptop,
                laptop,
            ],
            photos: RefCell::default(),
            safe: RefCell::default(),
            promised: RefCell::default(),
            judged_moves: Cell::default(),
        }
    }

    fn disk(&self, machine: usize) -> TierDisk {
        *self.disks.get(machine).expect("each machine has a disk")
    }

    /// Gives a new process its limits, its members and the note of the last run.
    pub(super) fn set_up(&self, world: &World, machine: usize, host: &mut FileHost) {
        let room_bytes = self.disk(machine).room_bytes;
        host.plan.ledger.set_limits(SpaceLimits {
            room_bytes,
            cache_bytes: CACHE_BYTES,
            disk_bytes: 4 * (room_bytes + CACHE_BYTES),
        });
        host.plan.ledger.restore(host.note.clone());
        host.count(Duration::ZERO);
        host.plan.set_map(self.map(world));
    }

    fn map(&self, world: &World) -> HolderMap {
        let id_of = |machine: usize| world.inner.borrow().machines[machine].id;
        let with_duty = |duty: TierDuty| -> BTreeSet<NodeId> {
            let machines = (0..MACHINES).filter(|it| self.disk(*it).duty == duty);
            machines.map(id_of).collect()
        };

        let seats = (0..MACHINES).map(|machine| HolderSeat {
            id: id_of(machine),
            seat: Seat::new("", 1),
            is_away: world.mesh(machine).is_none(),
            is_full: false,
        });
        let stores = (0..MACHINES).map(|it| (super::host::store_of(id_of(it)), id_of(it)));
        HolderMap::new(seats)
            .with_stores(stores.collect(), BTreeSet::new())
            .with_servers(with_duty(TierDuty::Server))
            .with_cold(with_duty(TierDuty::Cold))
    }

    /// Returns a content that breaks a rule, with the reason.
    pub(super) fn judge(&self, book: &FileBook) -> Option<(ContentId, String)> {
        // Most steps of a plan change no disk.
        if self.judged_moves.replace(Some(book.moves.get())) == Some(book.moves.get()) {
            return None;
        }

        let (hosts, photos) = (book.hosts.borrow(), self.photos.borrow());
        let longest = photos.iter().max_by_key(|it| it.bytes)?;
        for (machine, host) in hosts.iter() {
            let held: u64 = photos.iter().map(|it| host.bytes_of(*it)).sum();
            if held > self.disk(*machine).room_bytes + CACHE_BYTES + longest.bytes {
                let what = format!("is one of {held} bytes on n{machine}, beyond its limits");
                return Some((*longest, what));
            }
        }

        photos.iter().find_map(|&id| {
            let holders = || hosts.iter().filter(|(_, it)| it.store.has_whole(id));
            let is_safe = |machine: &usize| self.disk(*machine).duty != TierDuty::Laptop;

            // A crash can still take a copy that is being written.
            let sure = || holders().filter(|(_, it)| !it.disk.is_busy());
            if sure().any(|(machine, _)| is_safe(machine)) {
                self.safe.borrow_mut().insert(id);
            }
            if sure().filter(|(_, it)| it.has_promised(id)).count() >= COPIES {
                self.promised.borrow_mut().insert(id);
            }

            let copies = holders().count();
            if self.safe.borrow().contains(&id) && !holders().any(|it| is_safe(it.0)) {
                Some((id, "is on no server or cold member any more".to_owned()))
            } else if copies == 0 || self.promised.borrow().contains(&id) && copies < COPIES {
                Some((id, format!("has only {copies} copies left")))
            } else {
                None
            }
        })
    }
}

impl TierRun {
    async fn play(&self) -> Worked {
        let world = &self.world;
        (0..MACHINES).for_each(|it| world.start(it));
        world.settled(CONVERGE_MAX).await?;

        for photo in 0..PHOTOS {
            match self.book.below(5) {
                0 if world.mesh(NAS).is_some() => world.kill(NAS),
                1 | 2 => self.wake_nas(),
                _ => {}
            }
            self.add_photo(photo).await;
            for _ in 0..VIEWS_PER_PHOTO {
                self.view_photo().await;
                self.tend(secs(5)).await?;
            }
        }

        self.wake_nas();
        self.settle().await?;
        self.check_cold_members()?;
        self.rest_for_a_week().await
    }

    fn layout(&self) -> &TierLayout {
        self.book.layout.as_ref().expect("the run has a layout")
    }

    fn wake_nas(&self) {
        if self.world.mesh(NAS).is_none() {
            self.world.start(NAS);
        }
    }

    /// Stores a photo on a laptop, or on the first member with room. A mesh without room refuses it.
    async fn add_photo(&self, photo: u8) -> Option<()> {
        let bytes = bytes_of(photo).len() as u64;
        let laptop = *LAPTOPS.get(usize::from(photo) % LAPTOPS.len())?;
        let own = [(laptop, Newcomer::Upload), (0, Newcomer::Upload)];
        for (machine, newcomer) in own.into_iter().chain([(NAS, Newcomer::Relayed)]) {
            if let Some(at) = self.admit(machine, bytes, newcomer).await {
                let written = self.write_photo(at, photo).await;
                self.end_arrival(at, bytes);
                return written;
            }
        }
        None
    }

    async fn write_photo(&self, at: HostRun, photo: u8) -> Option<()> {
        let (world, book) = (&self.world, &self.book);
        let (value, pinned) = world.upload_file(book, at, [photo, photo]).await?;
        let id = pinned.id();
        book.at(at, |host| host.plan.ledger.add_written(id));

        let mesh = world.mesh(at.machine)?;
        let entry = FileEntry::new(mesh, key_of(photo), options(Level::Quorum));
        let write = entry.carry_out(Some(value), Some(pinned), FileRule::None);
        write.await.ok()?;

        self.layout().photos.borrow_mut().push(id);
        book.at(at, |host| host.plan.note_written(id));
        let content = ListedContent { id, is_whole: true };
        world.look_after(book, at, content, HolderAim::Repair);
        Some(())
    }

    /// Views one photo on most machines at once, so that their caches evict the same contents.
    async fn view_photo(&self) {
        let photos = self.layout().photos.borrow().clone();
        let place = self.book.below(photos.len().max(1) as u64);
        let Some(id) = photos.get(usize::try_from(place).unwrap_or_default()) else {
            return;
        };

        let viewers = Vec::from_iter((0..MACHINES).filter(|_| self.book.below(4) > 0));
        join_all(viewers.into_iter().map(|it| self.read(it, *id))).await;
    }

    async fn read(&self, machine: usize, id: ContentId) -> Option<()> {
        let (world, book) = (&self.world, &self.book);
        let at = world.host(book, machine)?;
        book.at(at, |host| host.plan.ledger.note_read(id));
        if LAPTOPS.contains(&machine) {
            let server = world.inner.borrow().machines[0].id;
            world
                .ask_holder(book, at, server, (id, KeepWish::Read))
                .await;
        }

        // A read without admission passes through memory, and leaves no trace on the disk.
        book.at(at, |host| !host.store.has_whole(id))?
            .then_some(())?;
        let at = self.admit(machine, id.bytes, Newcomer::Read).await?;
        world.copy(book, at, id).await;
        book.at(at, |host| match host.bytes_of(id) {
            0 => {}
            bytes => host.plan.ledger.add_fetched(id, bytes),
        });
        self.end_arrival(at, id.bytes);
        Some(())
    }

    /// Asks for space, and waits for quick evictions.
    async fn admit(&self, machine: usize, bytes: u64, newcomer: Newcomer) -> Option<HostRun> {
        for _ in 0..10 {
            let at = self.world.host(&self.book, machine)?;
            let admission = self.book.at(at, |host| {
                let admission = host.plan.ledger.admit(bytes, newcomer);
                if admission == Admission::Now {
                    host.arriving_bytes += bytes;
                    host.plan.ledger.set_arriving(host.arriving_bytes);
                }
                admission
            });
            self.world.tell(&self.book, at, |_| {});

            match admission? {
                Admission::Now => return Some(at),
                Admission::Soon => self.world.sleep(Duration::from_millis(100)).await,
                Admission::Never => break,
            }
        }
        None
    }

    fn end_arrival(&self, at: HostRun, bytes: u64) {
        self.book.at(at, |host| {
            host.arriving_bytes -= bytes;
            host.plan.ledger.set_arriving(host.arriving_bytes);
        });
        self.world.tell(&self.book, at, |_| {});
    }

    /// Lets each running machine survey the members, count its contents and sweep them.
    async fn tend(&self, elapsed: Duration) -> Worked {
        let (world, book) = (&self.world, &self.book);
        let running = Vec::from_iter((0..MACHINES).filter_map(|it| world.host(book, it)));
        for &at in &running {
            let map = self.layout().map(world);
            let contents = book.at(at, |host| {
                host.plan.set_map(map);
                host.count(elapsed);
                host.list()
            });
            for content in contents.into_iter().flatten() {
                world.look_after(book, at, content, HolderAim::Repair);
            }
        }

        self.layout().judged_moves.set(None);
        world.judge_copies(book);
        world.sleep(secs(1)).await;
        for at in running {
            book.at(at, |host| host.plan.may_fall_short = true);
        }
        Ok(world.found()?)
    }

    /// Sweeps until all machines run and no content has moved for several rounds.
    async fn settle(&self) -> Worked {
        let mut quiet_rounds = 0;
        for _ in 0..200 {
            let before = self.book.moves.get();
            self.tend(HOUR).await?;

            let do_all_run = (0..MACHINES).all(|it| self.world.mesh(it).is_some());
            let is_quiet = do_all_run && self.book.moves.get() == before;
            quiet_rounds = if is_quiet { quiet_rounds + 1 } else { 0 };
            if quiet_rounds == 3 {
                return Ok(());
            }
        }
        Err("the contents do not come to rest".into())
    }

    /// Checks that each cold member with enough room has every photo.
    fn check_cold_members(&self) -> Worked {
        let (layout, hosts) = (self.layout(), self.book.hosts.borrow());
        let photos = layout.photos.borrow();
        let album_bytes: u64 = photos.iter().map(|it| it.bytes).sum();

        for (machine, host) in hosts.iter() {
            let disk = layout.disk(*machine);
            let must_have = disk.duty == TierDuty::Cold && disk.room_bytes >= album_bytes;
            if must_have && !photos.iter().all(|it| host.store.has_whole(*it)) {
                return Err(format!("the cold member n{machine} lacks a photo").into());
            }
        }
        Ok(())
    }

    /// Runs the hourly sweeps of a week, with a NAS that is off at night. Only the ledgers see the time
    /// between two sweeps, because a week of gossip would take the simulator an hour.
    async fn rest_for_a_week(&self) -> Worked {
        let before = self.book.moves.get();
        for hour in 0..WEEK_HOURS {
            match hour % 24 {
                0 => self.world.kill(NAS),
                NIGHT_HOURS => self.wake_nas(),
                _ => {}
            }
            self.tend(HOUR).await?;
        }

        match self.book.moves.get() - before {
            0 => Ok(()),
            moves => Err(format!("{moves} contents have moved in a quiet week").into()),
        }
    }
}
