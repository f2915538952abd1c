//! Files of any size under faults. At the end, each file has its content on enough machines, and no
//! other content is left.
//!
//! The plan of the holders, the references and the store of contents are those of real nodes. The
//! simulation replaces the service around them, and copies contents without a network protocol.

mod host;
pub(super) mod household;
pub(super) mod tiers;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use meshwork_dht::Seat;
use meshwork_membership::NodeId;
use meshwork_node::internals::files::{FileEntry, FileRule, FoundFile, new_reference};
use meshwork_node::internals::holders::{
    COPIES, CareResult, ContentNeed, HolderAim, HolderMap, HolderOutput, HolderPlan, HolderSeat,
    OwnCopies, change_locations, may_need, read_references, retire,
};
use meshwork_node::internals::transfer::{KeepAnswer, KeepWish};
use meshwork_node::{Mesh, Options};
use meshwork_store::content::{ContentId, ContentStore, ListedContent, PinnedContent};
use meshwork_store::file_value::{FileBody, FileValue};
use meshwork_sync::{Key, Level, NamespaceSetting};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use self::host::{FileHost, store_of};
use self::tiers::TierLayout;
use super::fault::Fault;
use super::schedule::Planned;
use crate::content_disk::SimContentDisk;
use crate::judge::CONVERGE_MAX;
use crate::machine::Machine;
use crate::queue::secs;
use crate::violation::Violation;
use crate::world::{World, random_stream};

/// The contents on all machines.
#[derive(Debug)]
pub(super) struct FileBook {
    hosts: RefCell<BTreeMap<usize, FileHost>>,
    rng: RefCell<ChaCha8Rng>,
    /// The contents of files that never change, once enough machines have them.
    safe: RefCell<BTreeSet<ContentId>>,
    lasting: RefCell<BTreeSet<ContentId>>,
    servers: BTreeSet<NodeId>,
    /// Without a layout, all disks are unlimited.
    layout: Option<TierLayout>,
    /// The number of fetches for other members, and of deletions.
    moves: Cell<u64>,
}

/// A process on a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HostRun {
    machine: usize,
    run: u64,
}

const ALBUM: &str = "album";
/// The number of names, and of contents that they share.
const NAMES: u8 = 6;
const CONTENTS: u8 = 4;
/// The number of files that are written once.
const LASTING: u8 = 2;
/// The time in which all contents must be in their places after the faults.
const PLACED_MAX: Duration = secs(900);

/// Whether files keep their promises under a fault. Others lose the disk of a machine with its
/// contents, or make clocks wrong, so that retired references stay for long.
const fn suits(planned: &Planned) -> bool {
    matches!(
        planned.fault,
        Fault::Kill { .. }
            | Fault::Crash { .. }
            | Fault::Stop { .. }
            | Fault::Pause { .. }
            | Fault::Storm { .. }
            | Fault::Rolling { .. }
            | Fault::Split { .. }
            | Fault::OneWay { .. }
            | Fault::Flap { .. }
            | Fault::Homes { .. }
            | Fault::Weather { .. }
            | Fault::Far { .. }
            | Fault::Move { .. }
            | Fault::SlowDisk { .. }
    )
}

/// The bytes of a content.
fn bytes_of(number: u8) -> Vec<u8> {
    let length = 70_000 + 20_000 * usize::from(number);
    let bytes = (0..length).map(|at| (at >> 7).to_le_bytes()[0] ^ number);
    bytes.collect()
}

fn key_of(number: u8) -> Key {
    Key::new(ALBUM, &[b'a' + number]).expect("a letter is a name")
}

fn options(level: Level) -> Options {
    Options {
        timeout: secs(2),
        ..Options::level(level)
    }
}

impl FileBook {
    fn new(seed: u64, servers: BTreeSet<NodeId>) -> Self {
        Self {
            hosts: RefCell::default(),
            rng: RefCell::new(random_stream(seed, 120)),
            safe: RefCell::default(),
            lasting: RefCell::default(),
            servers,
            layout: None,
            moves: Cell::new(0),
        }
    }

    fn below(&self, end: u64) -> u64 {
        self.rng.borrow_mut().random_range(0..end)
    }

    fn pause(&self, longest: Duration) -> Duration {
        let mut rng = self.rng.borrow_mut();
        rng.random_range(Duration::ZERO..longest)
    }

    /// Uses the contents on a machine, unless its process has ended.
    fn at<T>(&self, at: HostRun, work: impl FnOnce(&mut FileHost) -> T) -> Option<T> {
        let mut hosts = self.hosts.borrow_mut();
        let host = hosts.get_mut(&at.machine)?;
        (host.run == at.run).then(|| work(host))
    }
}

impl World {
    /// Starts clients that write, read and delete files on all machines, and the holders of their
    /// contents. Returns `None` if the faults do not suit them.
    pub(super) async fn use_files(
        &self,
        seed: u64,
        lasts: Duration,
        faults: &[Planned],
    ) -> Option<Rc<FileBook>> {
        if !faults.iter().all(suits) {
            return None;
        }
        let book = Rc::new(FileBook::new(seed, BTreeSet::new()));
        let until = self.now() + lasts;
        // Without a history, contents are deleted soon after their last file.
        let settings = [NamespaceSetting::History(Some(Duration::ZERO))];
        self.mesh(0)?.set_namespace(ALBUM, &settings).await.ok()?;
        self.note(format_args!("clients use the files of {ALBUM}"));
        for number in 0..LASTING {
            let machine = usize::from(number) % self.machines();
            let written = self.write_file(&book, machine, [NAMES + number, CONTENTS + number]);
            let written = written.await;
            book.lasting.borrow_mut().extend(written);
        }
        for machine in 0..self.machines() {
            let (world, known) = (self.clone(), Rc::clone(&book));
            self.spawn(async move {
                while world.now() < until {
                    world.sleep(known.pause(secs(2))).await;
                    world.use_file(&known, machine).await;
                }
            });
            let (world, known) = (self.clone(), Rc::clone(&book));
            self.spawn(async move {
                while world.now() < until {
                    world.sleep(known.pause(secs(1))).await;
                    world.look_after_one(&known, machine);
                }
            });
        }
        Some(book)
    }

    /// Returns the process on a machine. If it is new, its disk is as a crash has left it.
    fn host(&self, book: &FileBook, machine: usize) -> Option<HostRun> {
        let (run, id, ids) = {
            let inner = self.inner.borrow();
            let machines = inner.machines.iter();
            let ids: Vec<NodeId> = machines.map(|machine| machine.id).collect();
            let target = inner.machines.find(machine)?;
            if target.is_frozen() {
                return None;
            }
            (target.running()?, target.id, ids)
        };
        let at = HostRun { machine, run };
        if book.at(at, |_| ()).is_some() {
            return Some(at);
        }
        let mut hosts = book.hosts.borrow_mut();
        let disk = match hosts.get(&machine) {
            Some(before) => before.disk.after_crash(&mut book.rng.borrow_mut()),
            None => SimContentDisk::default(),
        };
        let mut host = FileHost::open(disk, id, run);
        if let Some(content) = host.damaged() {
            self.wrong_content(content, format!("is damaged on n{machine} after a crash"));
        }
        let stores = ids.iter().map(|id| (store_of(*id), *id)).collect();
        let map = HolderMap::new(ids.into_iter().map(|id| HolderSeat {
            id,
            seat: Seat::new("", 1),
            is_away: false,
            is_full: false,
        }));
        let map = map.with_stores(stores, BTreeSet::new());
        host.plan.set_map(map.with_servers(book.servers.clone()));
        if let Some(before) = hosts.remove(&machine) {
            host.lent = before.lent;
            host.note = before.note;
            host.kept_in_note = before.kept_in_note;
        }
        if let Some(layout) = &book.layout {
            layout.set_up(self, machine, &mut host);
        }
        hosts.insert(machine, host);
        Some(at)
    }

    fn wrong_content(&self, content: ContentId, what: String) {
        let content = content.to_string();
        let wrong = Violation::WrongContent { content, what };
        self.inner.borrow_mut().violate(wrong);
    }

    fn runs(&self, at: HostRun) -> bool {
        let inner = self.inner.borrow();
        let target = inner.machines.find(at.machine);
        target.and_then(Machine::running) == Some(at.run)
    }

    /// Carries out a call of the store. A crash of the machine can interrupt it.
    async fn on_disk<T>(
        &self,
        book: &FileBook,
        at: HostRun,
        call: impl FnOnce(&Arc<ContentStore>) -> T,
    ) -> Option<T> {
        while !book.at(at, |host| host.disk.begin())? {
            self.sleep(Duration::from_millis(1)).await;
            self.runs(at).then_some(())?;
        }
        let result = book.at(at, |host| call(&host.store))?;
        self.sleep(book.pause(Duration::from_millis(20))).await;
        // A process that was killed meanwhile never learns the result.
        self.runs(at).then_some(())?;
        book.at(at, |host| host.disk.end())?;
        Some(result)
    }

    /// Writes, reads or deletes a file.
    async fn use_file(&self, book: &Rc<FileBook>, machine: usize) {
        let draw = |end: u8| u8::try_from(book.below(end.into())).unwrap_or_default();
        match book.below(10) {
            0..5 => {
                let file = [NAMES, CONTENTS].map(draw);
                self.write_file(book, machine, file).await;
            }
            5..9 => {
                let file = key_of(draw(NAMES + LASTING));
                self.read_file(book, machine, file).await;
            }
            _ => self.delete_file(machine, key_of(draw(NAMES))).await,
        }
    }

    async fn delete_file(&self, machine: usize, key: Key) {
        if let Some(mesh) = self.mesh(machine) {
            let entry = FileEntry::new(mesh, key, options(Level::Any));
            drop(entry.carry_out(None, None, FileRule::None).await);
        }
    }

    /// Stores a content on a machine, and returns a file that refers to it.
    async fn upload_file(
        &self,
        book: &FileBook,
        at: HostRun,
        [name, content]: [u8; 2],
    ) -> Option<(FileValue, PinnedContent)> {
        let upload = move |store: &Arc<ContentStore>| {
            let mut new = store.receive(Some(&[name])).ok()?;
            new.write(&bytes_of(content)).ok()?;
            new.finish().ok()
        };
        let pinned: PinnedContent = self.on_disk(book, at, upload).await??;
        let (id, mesh) = (pinned.id(), self.mesh(at.machine)?);
        let file = FileValue {
            root: id.root,
            bytes: id.bytes,
            modified_ms: 0,
            executable: false,
            content_type: String::new(),
            body: FileBody::Stored(new_reference(&mesh)),
            properties: Vec::new(),
        };
        Some((file, pinned))
    }

    /// Writes a file. Sometimes the machine crashes meanwhile.
    async fn write_file(
        &self,
        book: &Rc<FileBook>,
        machine: usize,
        [name, content]: [u8; 2],
    ) -> Option<ContentId> {
        let at = self.host(book, machine)?;
        let (file, pinned) = self.upload_file(book, at, [name, content]).await?;
        let (id, mesh) = (pinned.id(), self.mesh(machine)?);
        // Holders may not keep a lasting file before a quorum has its reference.
        let level = match name < NAMES {
            true => Level::Any,
            false => Level::Quorum,
        };
        let entry = FileEntry::new(mesh, key_of(name), options(level));
        let write = entry.carry_out(Some(file), Some(pinned), FileRule::None);
        if name < NAMES && book.below(6) == 0 {
            self.spawn(async move { drop(write.await) });
            self.sleep(book.pause(Duration::from_millis(10))).await;
            self.crash(book, machine);
            return None;
        }
        write.await.ok()?;
        let is_whole = true;
        self.look_after(book, at, ListedContent { id, is_whole }, HolderAim::Repair);
        Some(id)
    }

    /// Kills a machine for a while, unless all faults are over.
    fn crash(&self, book: &FileBook, machine: usize) {
        let lasts = book.pause(secs(5));
        let mut inner = self.inner.borrow_mut();
        if !inner.calm {
            inner.begin(Fault::Kill { machine, lasts });
        }
    }

    /// Fetches the content of a file to a machine.
    async fn read_file(&self, book: &Rc<FileBook>, machine: usize, key: Key) -> Option<()> {
        let at = self.host(book, machine)?;
        let entry = FileEntry::new(self.mesh(machine)?, key, options(Level::Any));
        let found = entry.read().await.ok()??;
        self.copy(book, at, found.latest().content_id()).await
    }

    /// Copies a content from a machine that has it, in two parts. Sometimes the target crashes
    /// meanwhile.
    async fn copy(&self, book: &Rc<FileBook>, to: HostRun, id: ContentId) -> Option<()> {
        let is_stored =
            |host: &mut FileHost| !host.lent.contains_key(&id) && host.whole(id).is_some();
        if book.at(to, is_stored)? {
            return Some(());
        }
        let (source, from) = (0..self.machines()).find_map(|machine| {
            let from = self.host(book, machine)?;
            let is_open = self.is_open(to.machine, machine);
            let found = book.at(from, |host| host.whole(id))?;
            Some(machine).zip(found).filter(|_| is_open)
        })?;
        self.cross([source, to.machine], usize::try_from(id.bytes).ok()?)
            .await;
        let half = id.shape().groups() / 2;
        for groups in [0..half, half..id.shape().groups()] {
            let (from, number) = (Arc::clone(&from), groups.clone());
            let fetch = move |store: &Arc<ContentStore>| {
                let copy = store.find_or_create(id).ok()?;
                let top = id.shape().top();
                copy.add_page(top, &from.read_page(top)?).ok()?;
                let bytes = from.read(number.clone()).ok()?;
                copy.add_groups(number.start, &bytes).ok()?;
                copy.flush().ok()
            };
            if book.below(12) == 0 {
                let (world, known) = (self.clone(), Rc::clone(book));
                self.spawn(async move {
                    world.sleep(known.pause(Duration::from_millis(20))).await;
                    world.crash(&known, to.machine);
                });
            }
            self.on_disk(book, to, fetch).await??;
        }
        Some(())
    }

    fn is_open(&self, a: usize, b: usize) -> bool {
        a == b || self.inner.borrow().network.is_open(a, b)
    }

    /// Looks after a random content of a machine, for a random reason.
    fn look_after_one(&self, book: &Rc<FileBook>, machine: usize) {
        let Some(at) = self.host(book, machine) else {
            return;
        };
        let contents = book.at(at, |host| host.list()).unwrap_or_default();
        let place = book.below(contents.len().max(1) as u64);
        let place = usize::try_from(place).unwrap_or_default();
        let aim = match book.below(3) {
            0 | 1 => HolderAim::Repair,
            _ => HolderAim::Free,
        };
        let Some(content) = contents.get(place) else {
            return;
        };
        self.look_after(book, at, *content, aim);
        // Holders rarely free the same content at the same time by chance.
        if aim == HolderAim::Free && book.below(4) == 0 {
            self.free_everywhere(book, content.id);
        }
    }

    fn free_everywhere(&self, book: &Rc<FileBook>, id: ContentId) {
        for at in (0..self.machines()).filter_map(|machine| self.host(book, machine)) {
            let contents = book.at(at, |host| host.list()).unwrap_or_default();
            if let Some(content) = contents.into_iter().find(|it| it.id == id) {
                self.look_after(book, at, content, HolderAim::Free);
            }
        }
    }

    fn look_after(&self, book: &Rc<FileBook>, at: HostRun, content: ListedContent, aim: HolderAim) {
        self.tell(book, at, |plan| {
            plan.look_after(content.id, aim);
        });
    }

    /// Passes an event to the plan of a machine, and begins to carry out its outputs.
    fn tell(&self, book: &Rc<FileBook>, at: HostRun, event: impl FnOnce(&mut HolderPlan)) {
        book.at(at, |host| event(&mut host.plan));
        book.at(at, FileHost::begin_evictions);
        while let Some(output) = book.at(at, |host| host.plan.poll_output()).flatten() {
            let (world, book) = (self.clone(), Rc::clone(book));
            self.spawn(async move { world.carry_out_holding(&book, at, output).await });
        }
    }

    async fn carry_out_holding(&self, book: &Rc<FileBook>, at: HostRun, output: HolderOutput) {
        match output {
            HolderOutput::ReadReferences { id, aim } => {
                book.at(at, |host| host.store.expect_removal(id));
                let need = self
                    .need_of(at, id, aim)
                    .await
                    .unwrap_or(ContentNeed::Unknown);
                let own = self.flushed_copies(book, at, id).await.unwrap_or_default();
                self.tell(book, at, |plan| plan.handle_need(id, need, own));
            }
            HolderOutput::Record { id, change } => {
                let mesh = self
                    .mesh(at.machine)
                    .filter(|_| book.at(at, |_| ()).is_some());
                if let Some(mesh) = mesh {
                    let written = change_locations(&mesh, &id.root, change)
                        .await
                        .then_some(());
                    self.tell(book, at, |plan| plan.handle_recorded(id, written));
                }
            }
            HolderOutput::Ask {
                member,
                inquiry,
                id,
                wish,
            } => {
                let answer = self.ask_holder(book, at, member, (id, wish)).await;
                self.tell(book, at, |plan| {
                    plan.handle_answer(id, (member, inquiry), answer);
                });
            }
            HolderOutput::Take { id, .. } => {
                let need = self.need_of(at, id, HolderAim::Repair).await;
                if let Some(ContentNeed::Needed(_)) = need {
                    self.copy(book, at, id).await;
                }

                // With unlimited disks, each copy counts as a kept one, and needs no entry in the ledger.
                let stored = book.at(at, |host| host.bytes_of(id));
                let stored = stored.filter(|_| book.layout.is_some()).unwrap_or(0);
                book.moves.update(|it| it + 1);
                self.tell(book, at, |plan| {
                    plan.handle_taken(id, stored);
                    plan.look_after(id, HolderAim::Repair);
                });
            }
            HolderOutput::Delete { id, .. } => {
                let removed = self.on_disk(book, at, |store| store.remove(id)).await;
                let result = match removed {
                    Some(Ok(true)) => CareResult::Deleted,
                    Some(Ok(false) | Err(_)) | None => CareResult::Postponed,
                };
                book.moves.update(|it| it + 1);
                self.judge_copies(book);
                self.tell(book, at, |plan| plan.handle_deleted(id, result));
            }
            HolderOutput::Done { id, result } => {
                book.at(at, |host| host.store.expect_no_removal(id));
                let is_delivered = matches!(result, CareResult::Unsettled(it) if it.is_delivered);
                if is_delivered || result == CareResult::Settled {
                    book.at(at, |host| host.safe.insert(id));
                }
                self.judge_copies(book);
            }
        }
    }

    /// Reads the references of a content, and asks other writers about those without a file.
    async fn need_of(&self, at: HostRun, id: ContentId, aim: HolderAim) -> Option<ContentNeed> {
        let mesh: Mesh = self.mesh(at.machine)?;
        let found = read_references(&mesh, &id.root, &BTreeSet::new(), aim).await;
        for (writer, written) in found.doubtful {
            let other = self.inner.borrow().number(writer);
            if let Some(other) = other.filter(|other| self.is_open(at.machine, *other))
                && let Some(writer) = self.mesh(other)
                && !may_need(&writer, &written).await
            {
                retire(&mesh, vec![written]).await;
            }
        }
        Some(found.need)
    }

    /// Returns the copies of a content on a machine. A crash can still take one that is being written.
    async fn flushed_copies(
        &self,
        book: &FileBook,
        at: HostRun,
        id: ContentId,
    ) -> Option<OwnCopies> {
        while book.at(at, |host| host.disk.is_busy())? {
            self.sleep(Duration::from_millis(5)).await;
            self.runs(at).then_some(())?;
        }
        book.at(at, |host| host.own(id))
    }

    /// Asks a member about a content. Returns `None` if it does not answer.
    async fn ask_holder(
        &self,
        book: &Rc<FileBook>,
        from: HostRun,
        member: NodeId,
        (id, wish): (ContentId, KeepWish),
    ) -> Option<KeepAnswer> {
        self.sleep(book.pause(Duration::from_millis(100))).await;
        let other = self.inner.borrow().number(member)?;
        let to = self.host(book, other)?;
        if !self.is_open(from.machine, other) {
            return None;
        }
        let me = self.inner.borrow().machines[from.machine].id;
        let own = self.flushed_copies(book, to, id).await?;
        let mut answer = None;
        self.tell(book, to, |plan| {
            answer = Some(plan.answer(me, (id, own), wish));
        });
        self.sleep(book.pause(Duration::from_millis(100))).await;
        answer.filter(|_| self.is_open(from.machine, other))
    }

    /// Checks that enough machines have the contents of files that never change.
    fn judge_copies(&self, book: &FileBook) {
        let mut wrong = book.layout.as_ref().and_then(|it| it.judge(book));
        for id in book.lasting.borrow().iter().copied() {
            let hosts = book.hosts.borrow();
            let copies = hosts.values().filter(|host| host.store.has_whole(id));
            // A crash can still take a copy that is being written.
            let sure = copies.clone().filter(|host| !host.disk.is_busy());
            if sure.count() >= COPIES {
                book.safe.borrow_mut().insert(id);
            } else if copies.clone().count() < COPIES && book.safe.borrow().contains(&id) {
                wrong = Some((id, format!("has only {} copies left", copies.count())));
            }
        }
        if let Some((id, what)) = wrong {
            self.wrong_content(id, what);
        }
    }

    /// Waits until each file has its content on enough machines, and no other content is left.
    pub(super) async fn reckon_files(&self, book: &Rc<FileBook>) -> Result<(), Violation> {
        let until = self.now() + PLACED_MAX;
        loop {
            for machine in 0..self.machines() {
                let Some(at) = self.host(book, machine) else {
                    continue;
                };
                for content in book.at(at, |host| host.list()).unwrap_or_default() {
                    self.look_after(book, at, content, HolderAim::Repair);
                }
            }
            self.sleep(secs(5)).await;
            self.found()?;
            match self.misplaced(book).await {
                None => break,
                Some(_) if self.now() < until => {}
                Some(wrong) => return Err(wrong),
            }
        }
        self.settled(CONVERGE_MAX).await?;
        self.found()
    }

    /// Describes a file with too few copies of its content, or a content that no file needs.
    async fn misplaced(&self, book: &FileBook) -> Option<Violation> {
        let wrong = |content: String, what: &str| {
            let what = what.to_owned();
            Some(Violation::WrongContent { content, what })
        };
        let Some(mesh) = (0..self.machines()).find_map(|machine| self.mesh(machine)) else {
            return wrong("of all files".into(), "is on machines that do not run");
        };
        let mut needed = BTreeSet::new();
        for name in 0..NAMES + LASTING {
            let entry = FileEntry::new(mesh.clone(), key_of(name), options(Level::Quorum));
            let Ok(found) = entry.read().await else {
                return wrong(entry.key().to_string(), "is of a file that cannot be read");
            };
            let versions = found.iter().flat_map(FoundFile::versions);
            needed.extend(versions.map(FileValue::content_id));
        }
        let hosts = book.hosts.borrow();
        let wanted = COPIES.min(hosts.len());
        let copies = |id| {
            hosts
                .values()
                .filter(|host| host.whole(id).is_some())
                .count()
        };
        if let Some(id) = needed.iter().copied().find(|id| copies(*id) < wanted) {
            let what = format!("has {} copies, and a file", copies(id));
            return wrong(id.to_string(), &what);
        }
        let mut all = hosts.values().flat_map(FileHost::list);
        let unneeded = all.find(|content| !needed.contains(&content.id))?;
        wrong(unneeded.id.to_string(), "stays without any file")
    }
}
