//! One machine as the host of its folder. Before and after each action, the node may be killed, or
//! a user may do something.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use meshwork_folder::{
    AgreedFile, Content, DiskFile, FileFacts, FileForm, FileMode, FileVersion, FolderHost,
    FolderPath, FolderRecord, NewFile, NewVersion, Removal, VersionId,
};

use crate::disk::{SimFile, path};
use crate::world::{Machine, Planted, World, count};

pub(crate) struct SimHost<'w> {
    pub(crate) world: &'w RefCell<World>,
    pub(crate) number: usize,
    /// A killed node does nothing more, although its step sees only an error.
    pub(crate) is_killed: Cell<bool>,
}

/// The reason why an action was not carried out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SimError {
    /// The node was killed. Only its durable records are left.
    Killed,
    Refused(&'static str),
    /// A file has moved, and the flush afterwards has failed.
    Unflushed,
}

type Done<T> = Result<T, SimError>;

impl SimHost<'_> {
    /// Begins or ends an action.
    fn tick(&self) -> Done<()> {
        let mut world = self.world.borrow_mut();
        if !world.is_quiet && world.random.chance(30) {
            world.act();
        }
        let kills = world.machines[self.number].disk.kills;
        if self.is_killed.get() || world.random.chance(kills) {
            self.is_killed.set(true);
            return Err(SimError::Killed);
        }
        let is_checked = world.planted != Some(Planted::UnmountedIsEmpty);
        match world.machines[self.number].disk.is_mounted || !is_checked {
            true => Ok(()),
            false => Err(SimError::Refused("not mounted")),
        }
    }

    /// Ends an action that has moved a file.
    fn end_move(&self) -> Done<()> {
        self.tick()?;
        let mut world = self.world.borrow_mut();
        match !world.is_quiet && world.random.chance(100) {
            true => Err(SimError::Unflushed),
            false => Ok(()),
        }
    }

    fn with<T>(&self, action: impl FnOnce(&mut Machine) -> T) -> T {
        action(&mut self.world.borrow_mut().machines[self.number])
    }

    fn has_planted(&self, planted: Planted) -> bool {
        self.world.borrow().planted == Some(planted)
    }

    /// Fails if a virus scanner holds the file of an action for longer than the node waits.
    fn unless_held(&self) -> Done<()> {
        let mut world = self.world.borrow_mut();
        let has_scanner = world.machines[self.number].disk.rules.is_restricted;
        match has_scanner && !world.is_quiet && world.random.chance(200) {
            true => Err(SimError::Refused("held")),
            false => Ok(()),
        }
    }

    /// The moment between the renames of an exchange, in which the old file is in the trash.
    fn cross_gap(&self, old: &SimFile) -> Done<()> {
        let is_possible = || {
            let is_allowed = self.tick().and_then(|()| self.unless_held()).is_ok();
            is_allowed && self.with(|machine| machine.disk.is_free(&old.path))
        };
        if !self.with(|machine| machine.disk.rules.is_restricted) || is_possible() {
            return Ok(());
        }
        if is_possible() {
            self.with(|machine| machine.disk.put(old.clone()));
            return Err(SimError::Refused("held"));
        }
        self.with(|machine| machine.disk.trash.push(old.clone()));
        Err(SimError::Unflushed)
    }

    /// Takes a file from its place, if it has not changed.
    fn take(&self, file: &DiskFile) -> Done<SimFile> {
        self.unless_held()?;
        self.with(|machine| {
            let slot = machine.disk.rules.slot(&file.path);
            let found = machine.disk.files.get(&slot);
            let is_same = found.is_some_and(|found| {
                found.path == file.path && found.facts() == file.facts && found.form == file.form
            });
            let found = is_same.then(|| machine.disk.files.remove(&slot)).flatten();
            found
                .inspect(|_| machine.disk.flush(&file.path))
                .ok_or(SimError::Refused("changed"))
        })
    }
}

/// The actions for one file of a batch.
impl SimHost<'_> {
    fn stage_one(&self, new: &NewFile) -> Done<SimFile> {
        self.tick()?;
        let (version, form) = (&new.version, new.form);
        let mut world = self.world.borrow_mut();
        if world.machines[self.number].disk.is_full {
            return Err(SimError::Refused("full"));
        }
        if form == FileForm::Whole {
            let holds = |number: &usize| {
                world.reaches(self.number, *number)
                    && world.machines[*number].store.contains(&version.content)
            };
            if !(0..world.machines.len()).any(|number| holds(&number)) {
                return Err(SimError::Refused("unreachable"));
            }
            world.machines[self.number].store.insert(version.content);
        }
        let inode = world.new_inode();
        let has_modes = world.machines[self.number].disk.rules.has_modes;
        Ok(SimFile {
            path: path("staged"),
            content: version.content,
            form,
            modified: version.modified_ms,
            inode,
            executable: has_modes && version.executable && form == FileForm::Whole,
        })
    }

    fn place_one(&self, staged: SimFile, to: &FolderPath) -> Done<()> {
        self.tick()?;
        self.unless_held()?;
        self.with(|machine| {
            if !machine.disk.is_free(to) {
                return Err(SimError::Refused("taken"));
            }
            let path = to.clone();
            machine.tally.shown.insert(staged.content);
            machine.disk.flush(to);
            machine.disk.put(SimFile { path, ..staged });
            Ok(())
        })?;
        self.end_move()
    }

    fn send_one(&self, new: &NewVersion) -> Done<VersionId> {
        self.tick()?;
        let id = {
            let mut world = self.world.borrow_mut();
            world.written += 1;
            let (time, planted) = (world.written, world.planted);
            let machine = &mut world.machines[self.number];
            let id = machine.next_write(self.number);
            let register = machine.keys.entry(new.name.clone()).or_default();
            let all: Vec<VersionId> = register.live.keys().copied().collect();
            let shown = machine
                .records
                .agreed
                .values()
                .filter(|it| it.name == new.name);
            let shown: Vec<VersionId> = shown.flat_map(|it| it.versions.clone()).collect();
            let replaced = match planted == Some(Planted::UnseenReplaced) {
                true => &all,
                false if planted == Some(Planted::SaveSettles) => &shown,
                false => &new.seen,
            };
            for version in replaced.iter().filter_map(|id| register.live.get(id)) {
                let was_shown = machine.tally.shown.contains(&version.content);
                assert!(was_shown, "{} replaces a hidden version", new.name);
            }
            register.remove(replaced);
            let version = FileVersion {
                id,
                content: new.content,
                modified_ms: new.file.facts.modified_ns / 1_000_000,
                executable: new.executable,
            };
            register.live.insert(id, version);
            register.times.insert(id, time);
            register.seen.insert(id);
            let tally = &mut machine.tally;
            count(&mut tally.sent, new.content);
            let is_asked = tally.sent[&new.content]
                <= tally.created.get(&new.content).copied().unwrap_or_default();
            assert!(is_asked, "{} is sent again", new.name);
            id
        };
        self.tick()?;
        Ok(id)
    }

    fn record_one(&self, record: FolderRecord) -> Done<()> {
        self.tick()?;
        let is_lost = match &record {
            FolderRecord::Placing(_) => self.has_planted(Planted::PlacedUnannounced),
            FolderRecord::Sending(_) => self.has_planted(Planted::SentUnannounced),
            FolderRecord::Agreed(_) | FolderRecord::Gone(_) | FolderRecord::Cancelled(_) => false,
        };
        if !is_lost {
            self.with(|machine| machine.record(record));
        }
        Ok(())
    }
}

impl FolderHost for SimHost<'_> {
    type Error = SimError;
    type Staged = SimFile;
    type Trashed = SimFile;

    fn look(&self, path: &FolderPath) -> Done<Option<DiskFile>> {
        self.tick()?;
        let now = self.world.borrow().now;
        Ok(self.with(|machine| {
            let found = machine.disk.get(path);
            let found = found.filter(|_| machine.disk.is_mounted);
            found.map(|file| machine.disk.found(file, now))
        }))
    }

    fn read(&self, file: &DiskFile) -> Done<Content> {
        self.unless_held()?;
        let is_same = |found: Option<DiskFile>| found.is_some_and(|it| it.facts == file.facts);
        // A user may change the file while it is read.
        if !is_same(self.look(&file.path)?) || !is_same(self.look(&file.path)?) {
            return Err(SimError::Refused("changed"));
        }
        self.with(|machine| {
            let found = machine
                .disk
                .get(&file.path)
                .filter(|_| !machine.disk.is_full);
            let content = found.map(|found| found.content);
            machine.store.extend(content);
            content.ok_or(SimError::Refused("full"))
        })
    }

    fn learn(&self, file: DiskFile) {
        self.with(|machine| {
            let slot = machine.disk.rules.slot(&file.path);
            machine.tree.files.insert(slot, file);
        });
    }

    fn flush(&self, paths: &[&FolderPath]) -> Vec<Done<()>> {
        let is_flushed = !self.has_planted(Planted::SentUnflushed);
        for path in paths.iter().filter(|_| is_flushed) {
            self.with(|machine| machine.disk.flush(path));
        }
        paths.iter().map(|_| Ok(())).collect()
    }

    fn stage(&self, new: &[&NewFile]) -> Vec<Done<SimFile>> {
        new.iter().map(|new| self.stage_one(new)).collect()
    }

    fn staged(&self, staged: &SimFile, to: &FolderPath) -> DiskFile {
        let staged = SimFile {
            path: to.clone(),
            ..staged.clone()
        };
        let now = self.world.borrow().now;
        let mut found = self.with(|machine| machine.disk.found(&staged, now));
        found.is_settled |= self.has_planted(Planted::ClockBelieved);
        found
    }

    fn place(&self, staged: Vec<(SimFile, &FolderPath)>) -> Vec<Done<()>> {
        let place = |(staged, to)| self.place_one(staged, to);
        staged.into_iter().map(place).collect()
    }

    fn replace(&self, staged: SimFile, over: &DiskFile) -> Done<SimFile> {
        self.tick()?;
        let old = self.take(over)?;
        self.cross_gap(&old)?;
        self.with(|machine| {
            let path = over.path.clone();
            machine.tally.shown.insert(staged.content);
            machine.disk.put(SimFile { path, ..staged });
            if old.form == FileForm::Whole {
                machine.disk.trash.push(old.clone());
            }
        });
        self.end_move()?;
        Ok(old)
    }

    fn take_back(&self, trashed: SimFile, to: &FolderPath) -> Done<()> {
        self.tick()?;
        self.unless_held()?;
        self.with(|machine| {
            if !machine.disk.is_free(to) {
                return Err(SimError::Refused("taken"));
            }
            machine.disk.trash.retain(|file| *file != trashed);
            machine.disk.flush(to);
            let path = to.clone();
            machine.disk.put(SimFile { path, ..trashed });
            Ok(())
        })?;
        self.end_move()
    }

    fn rename(&self, file: &DiskFile, to: &FolderPath) -> Done<()> {
        self.tick()?;
        if !self.with(|machine| machine.disk.is_free(to)) {
            return Err(SimError::Refused("taken"));
        }
        let found = self.take(file)?;
        let path = to.clone();
        self.with(|machine| machine.disk.flush(to));
        self.with(|machine| machine.disk.put(SimFile { path, ..found }));
        self.end_move()
    }

    fn remove(&self, file: &DiskFile, removal: Removal) -> Done<()> {
        self.tick()?;
        let found = self.take(file)?;
        if removal == Removal::Free && Some(found.content) != file.content {
            self.with(|machine| machine.disk.put(found));
            return Err(SimError::Refused("changed"));
        }
        if removal == Removal::Trash && found.form == FileForm::Whole {
            self.with(|machine| machine.disk.trash.push(found));
        }
        self.end_move()
    }

    fn set_mode(&self, file: &DiskFile, mode: FileMode) -> Done<FileFacts> {
        self.tick()?;
        let mut found = self.take(file)?;
        found.executable = mode == FileMode::Program;
        let facts = found.facts();
        self.with(|machine| machine.disk.put(found));
        self.tick()?;
        Ok(facts)
    }

    fn set_date(&self, file: &DiskFile, modified_ms: i64) -> Done<FileFacts> {
        self.tick()?;
        let mut found = self.take(file)?;
        found.modified = modified_ms;
        let facts = found.facts();
        self.with(|machine| machine.disk.put(found));
        self.tick()?;
        Ok(facts)
    }

    fn release(&self, content: &Content) -> Done<bool> {
        self.tick()?;
        let mut world = self.world.borrow_mut();
        let mut others = (0..world.machines.len()).filter(|other| *other != self.number);
        let is_kept = others.any(|other| {
            let holds = world.machines[other].store.contains(content);
            holds && world.reaches(self.number, other)
        });
        if is_kept {
            world.machines[self.number].store.remove(content);
        }
        Ok(is_kept)
    }

    fn last_writes(&self, names: &[&FolderPath]) -> Vec<Done<u64>> {
        let last = |name| Ok(self.with(|machine| machine.last_write(self.number, name)));
        names.iter().copied().map(last).collect()
    }

    fn send(&self, new: &[&NewVersion]) -> Vec<Done<VersionId>> {
        new.iter().map(|new| self.send_one(new)).collect()
    }

    fn delete(&self, name: &FolderPath, versions: &[VersionId]) -> Done<()> {
        self.tick()?;
        self.with(|machine| {
            let id = machine.next_write(self.number);
            let register = machine.keys.entry(name.clone()).or_default();
            // Versions with the same content are one file in the folder.
            let live = versions.iter().filter_map(|id| register.live.get(id));
            for content in live.map(|it| it.content).collect::<BTreeSet<_>>() {
                let tally = &mut machine.tally;
                count(&mut tally.deleted, content);
                let removed = tally.removed.get(&content).copied();
                let is_asked = tally.deleted[&content] <= removed.unwrap_or_default();
                assert!(is_asked, "{name} is deleted, and not by a user");
            }
            register.remove(versions);
            register.seen.insert(id);
        });
        self.tick()
    }

    fn agreed(&self, path: &FolderPath) -> Option<AgreedFile> {
        self.with(|machine| {
            let slot = machine.disk.rules.slot(path);
            machine.records.agreed.get(&slot).cloned()
        })
    }

    fn record_all(&self, records: Vec<FolderRecord>) -> Done<()> {
        let mut records = records.into_iter();
        records.try_for_each(|record| self.record_one(record))
    }

    fn changed(&self, _: &FolderPath) -> SimError {
        SimError::Refused("changed")
    }

    fn has_moved_despite(&self, error: &SimError) -> bool {
        *error == SimError::Unflushed && !self.has_planted(Planted::MoveDisowned)
    }
}

impl Machine {
    pub(crate) fn last_write(&self, number: usize, name: &FolderPath) -> u64 {
        let seen = self
            .keys
            .get(name)
            .into_iter()
            .flat_map(|register| &register.seen);
        let own = seen.filter(|id| id.writer == writer(number));
        own.map(|id| id.number).max().unwrap_or_default()
    }

    fn next_write(&mut self, number: usize) -> VersionId {
        self.writes += 1;
        VersionId {
            writer: writer(number),
            number: self.writes,
        }
    }

    /// Records a change, and updates the tree of the disk.
    pub(crate) fn record(&mut self, record: FolderRecord) {
        match &record {
            FolderRecord::Agreed(file) => {
                self.past.add(file);
                let slot = self.disk.rules.slot(&file.path);
                let file = DiskFile {
                    path: file.path.clone(),
                    facts: file.facts,
                    form: file.form,
                    content: Some(file.content),
                    is_settled: !file.is_fresh,
                };
                self.tree.files.insert(slot, file);
            }
            FolderRecord::Gone(path) => {
                if self.disk.get(path).is_none() {
                    self.tree.files.remove(&self.disk.rules.slot(path));
                }
            }
            FolderRecord::Placing(_) | FolderRecord::Sending(_) | FolderRecord::Cancelled(_) => {}
        }
        self.records.apply(record, &self.disk.rules);
    }
}

/// The replica id of a machine.
pub(crate) fn writer(number: usize) -> [u8; 8] {
    number.to_be_bytes()
}
