//! One server and laptops with a synced folder. The laptops save a document, add photos, meet
//! without the server, and wait until their folders are safe.
//!
//! The oracle makes two checks. After a successful wait, the server alone has all files of the
//! waiting laptop. And the version before the last save of the document can be restored.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use meshwork_membership::MemberRole;
use meshwork_node::Mesh;
use meshwork_node::internals::files::{FileEntry, FileRule, FoundFile};
use meshwork_node::internals::holders::HolderAim;
use meshwork_node::internals::mesh::{compare_with_servers, undelivered_keys};
use meshwork_store::content::{ContentId, ListedContent};
use meshwork_store::file_value::{FileBody, FileValue};
use meshwork_sync::Level;

use super::{ALBUM, FileBook, FileHost, HostRun, bytes_of, key_of, options};
use crate::content_disk::SimContentDisk;
use crate::judge::CONVERGE_MAX;
use crate::proof::bulk::Worked;
use crate::queue::secs;
use crate::simulation::Simulation;
use crate::violation::Violation;
use crate::world::{Setup, World};

struct HouseholdRun {
    world: World,
    book: Rc<FileBook>,
    /// The laptops that are not destroyed.
    laptops: Vec<usize>,
    /// The numbers of the photos. Each has the name and the content of its number.
    photos: u8,
    /// The number of the last save of the document, which is also its text.
    saves: u64,
}

const SERVER: usize = 0;
const MACHINES: usize = 4;
const ROUNDS: u8 = 4;
/// The round whose author is lost before it reaches the server.
const ROUND_OF_LOSS: u8 = 2;
/// The name of the document. The photos have the following ones.
const DOCUMENT: u8 = 0;
/// The time after which a wait gives up. With a connected server it has to succeed earlier.
const WAIT_MAX: Duration = secs(90);

/// Runs the household of a seed.
///
/// # Errors
/// If a wait ends too early or not at all, or a version of the document is lost.
pub fn run_household(seed: u64) -> Result<(), Violation> {
    Simulation::new(Setup::lan(seed, MACHINES)).run(|world| async move {
        let server = world.inner.borrow().machines[SERVER].id;
        let mut run = HouseholdRun {
            world,
            book: Rc::new(FileBook::new(seed, [server].into())),
            laptops: (SERVER + 1..MACHINES).collect(),
            photos: 0,
            saves: 0,
        };
        let played = run.play().await;
        played.map_err(|error| Violation::Client(format!("in a household: {error}")))
    })?
}

impl HouseholdRun {
    async fn play(&mut self) -> Worked {
        let world = self.world.clone();
        world.set_role(SERVER, MemberRole::Server);
        (0..MACHINES).for_each(|it| world.start(it));
        world.settled(CONVERGE_MAX).await?;
        for laptop in &self.laptops {
            self.mesh(*laptop)?.keep(ALBUM).await?;
        }

        for round in 1..=ROUNDS {
            let author = self.draw_laptop();
            self.travel(author).await?;
            let waiting = self.come_home(author, round).await?;
            self.check_last_good_version(waiting).await?;
        }

        self.laptops.iter().for_each(|it| world.kill(*it));
        world.sleep(secs(60)).await;
        self.check_last_good_version(SERVER).await
    }

    /// Takes the laptops away from the server, and lets one of them write.
    async fn travel(&mut self, author: usize) -> Worked {
        let world = self.world.clone();
        world.split(&[&[SERVER], &self.laptops]);
        world.sleep(self.book.pause(secs(40))).await;

        self.save_document(author).await?;
        self.add_photo(author).await?;
        world.sleep(secs(20)).await;
        for laptop in &self.laptops {
            self.fill_folder(*laptop).await?;
        }
        // Without the server, this wait can only fail. The oracle objects if it succeeds.
        self.wait(self.draw_laptop()).await?;
        Ok(())
    }

    /// Connects the laptops with the server, and returns the laptop that has waited.
    async fn come_home(&mut self, author: usize, round: u8) -> Worked<usize> {
        let world = self.world.clone();
        if round == ROUND_OF_LOSS {
            world.kill(author);
            self.laptops.retain(|it| *it != author);
        } else if self.book.below(2) == 0 {
            let laptop = self.draw_laptop();
            world.kill(laptop);
            world.start(laptop);
        }
        world.heal();

        // Only the author sends its earlier versions, and the server needs them after the last round.
        let laptop = match round {
            ROUNDS => author,
            _ => self.draw_laptop(),
        };
        match self.wait(laptop).await? {
            true => Ok(laptop),
            false => Err(format!("the wait of n{laptop} does not end beside the server").into()),
        }
    }

    /// Saves the document several times, more often than any period of the history allows for.
    async fn save_document(&mut self, laptop: usize) -> Worked {
        for _ in 0..2 + self.book.below(14) {
            self.await_restart(laptop).await;
            self.saves += 1;
            let file = document(self.saves);
            let entry = self.entry(laptop, DOCUMENT)?;
            entry.carry_out(Some(file), None, FileRule::None).await?;
            self.world.sleep(self.book.pause(secs(3))).await;
        }
        Ok(())
    }

    async fn add_photo(&mut self, laptop: usize) -> Worked {
        self.photos += 1;
        let file = [DOCUMENT + self.photos, self.photos];
        let at = self.run_of(laptop)?;
        let upload = self.world.upload_file(&self.book, at, file).await;
        let (value, pinned) = upload.ok_or("an upload has failed")?;

        let entry = self.entry(laptop, file[0])?;
        let write = entry.carry_out(Some(value), Some(pinned), FileRule::None);
        write.await?;
        Ok(())
    }

    /// Writes the photos into the folder of a laptop, which lends them to its node.
    async fn fill_folder(&self, laptop: usize) -> Worked {
        self.await_restart(laptop).await;
        let at = self.run_of(laptop)?;
        for (name, file) in self.files_on(laptop).await? {
            let id = file.content_id();
            if name == DOCUMENT || self.book.at(at, |it| it.whole(id)).flatten().is_some() {
                continue;
            }

            let owner = self.world.inner.borrow().machines[laptop].id;
            let folder = FileHost::open(SimContentDisk::default(), owner, at.run);
            let mut new = folder.store.receive(None)?;
            new.write(&bytes_of(name - DOCUMENT))?;
            let pinned = new.finish()?;
            let content = folder.whole(pinned.id()).ok_or("a photo is incomplete")?;
            self.book.at(at, |it| it.lent.insert(id, content));
        }
        Ok(())
    }

    /// Waits like `folder status --wait`, and returns whether the folder became safe.
    async fn wait(&self, laptop: usize) -> Worked<bool> {
        let until = self.world.now() + WAIT_MAX;
        let mut asked_run = None;

        while self.world.now() < until {
            // A crash of the laptop ends the command, and its user starts it again.
            self.await_restart(laptop).await;
            let (mesh, at) = (self.mesh(laptop)?, self.run_of(laptop)?);
            if asked_run.replace(at.run) != Some(at.run) {
                compare_with_servers(&mesh).await;
            }

            let are_keys_safe = undelivered_keys(&mesh, format!("{ALBUM}/").parse()?);
            let are_keys_safe = are_keys_safe.await.is_none();
            let files = self.files_on(laptop).await?;
            if self.deliver(at, &files).is_empty() && are_keys_safe {
                self.check_server_has(laptop, &files).await?;
                return Ok(true);
            }
            self.world.sleep(secs(1)).await;
        }
        Ok(false)
    }

    /// Looks after the contents of a folder that are not known to be safe, and returns them.
    fn deliver(&self, at: HostRun, files: &BTreeMap<u8, FileValue>) -> BTreeSet<ContentId> {
        let photos = files.iter().filter(|(name, _)| **name != DOCUMENT);
        let mut open: BTreeSet<ContentId> = photos.map(|(_, it)| it.content_id()).collect();
        self.book
            .at(at, |it| open.retain(|id| !it.safe.contains(id)));

        for id in open.iter().copied() {
            let content = ListedContent { id, is_whole: true };
            self.world
                .look_after(&self.book, at, content, HolderAim::Repair);
        }
        open
    }

    /// Checks that all laptops may be destroyed at this moment.
    async fn check_server_has(&self, laptop: usize, files: &BTreeMap<u8, FileValue>) -> Worked {
        self.await_restart(SERVER).await;
        let (server, stored) = (self.run_of(SERVER)?, self.files_on(SERVER).await?);
        for (name, file) in files {
            let has_content = *name == DOCUMENT
                || self
                    .book
                    .at(server, |it| it.store.has_whole(file.content_id()))
                    == Some(true);
            if stored.get(name).map(|it| it.root) != Some(file.root) || !has_content {
                let key = key_of(*name);
                return Err(format!("n{laptop} has waited, and the server lacks {key}").into());
            }
        }
        Ok(())
    }

    /// Checks that a machine can restore the version before the last save.
    async fn check_last_good_version(&self, machine: usize) -> Worked {
        let (key, wanted) = (key_of(DOCUMENT), document(self.saves - 1));
        self.await_restart(machine).await;
        let mesh = self.mesh(machine)?;

        for listed in mesh.history(&key, None, secs(5)).await?.versions {
            let whole = mesh.past_version(&key, listed.id, secs(5)).await?;
            let state = whole.and_then(|it| it.object());
            let file = state.and_then(|it| FoundFile::within(&key, &it));
            if file.is_some_and(|it| it.version(&wanted.root).is_some()) {
                return Ok(());
            }
        }
        Err(format!("for n{machine}, the version before the last save is in no history").into())
    }

    /// Returns the files that a machine has in its own store.
    async fn files_on(&self, machine: usize) -> Worked<BTreeMap<u8, FileValue>> {
        let mut files = BTreeMap::new();
        for name in DOCUMENT..=DOCUMENT + self.photos {
            let found = self.entry(machine, name)?.read().await?;
            files.extend(found.map(|it| (name, it.into_latest())));
        }
        Ok(files)
    }

    /// Waits for a machine that has crashed while it received a content.
    async fn await_restart(&self, machine: usize) {
        let until = self.world.now() + WAIT_MAX;
        while self.world.mesh(machine).is_none() && self.world.now() < until {
            self.world.sleep(Duration::from_millis(10)).await;
        }
    }

    fn entry(&self, machine: usize, name: u8) -> Worked<FileEntry> {
        let mesh = self.mesh(machine)?;
        Ok(FileEntry::new(mesh, key_of(name), options(Level::Local)))
    }

    fn draw_laptop(&self) -> usize {
        let place = self.book.below(self.laptops.len() as u64);
        let laptop = self.laptops.get(usize::try_from(place).unwrap_or_default());
        laptop.copied().unwrap_or(SERVER)
    }

    fn mesh(&self, machine: usize) -> Worked<Mesh> {
        Ok(self.world.mesh(machine).ok_or("a node has stopped")?)
    }

    fn run_of(&self, machine: usize) -> Worked<HostRun> {
        let at = self.world.host(&self.book, machine);
        Ok(at.ok_or("a node has stopped")?)
    }
}

/// Returns a save of the document. It has 30 kB, so its value contains it.
fn document(save: u64) -> FileValue {
    let text = format!("{save:>10}").repeat(3_000).into_bytes();
    FileValue {
        root: *blake3::hash(&text).as_bytes(),
        bytes: text.len() as u64,
        modified_ms: 0,
        executable: false,
        content_type: String::new(),
        body: FileBody::Inline(text),
        properties: Vec::new(),
    }
}
