//! The users of all machines, and the faults of disks and networks.

use meshwork_folder::{Content, FileForm, FolderPath, placeholder_of};

use crate::disk::{SimFile, content, path};
use crate::world::{World, count};

pub(crate) const NAMES: [&str; 12] = [
    "a.txt",
    "b.txt",
    "A.txt",
    "d/a.txt",
    "d/b.txt",
    "d",
    "e/f/c.txt",
    "D/x.txt",
    "q",
    "a:b",
    "a_b",
    r"CON/..\x.",
];

/// Names that differ only in their Unicode forms, as those above differ in case.
pub(crate) const NAMES_IN_FORMS: [&str; 8] = [
    "\u{e9}.txt",
    "b.txt",
    "e\u{301}.txt",
    "\u{f6}/a.txt",
    "\u{f6}/b.txt",
    "\u{f6}",
    "o\u{308}/x.txt",
    "q",
];

impl World {
    /// Lets a user do something on any machine.
    pub(crate) fn act(&mut self) {
        self.now += self.random.pick(&[0, 0, 0, 1, 3]);
        let on = self.random.below(self.machines.len());
        if !self.machines[on].disk.is_mounted {
            return;
        }
        let files: Vec<SimFile> = self.machines[on].disk.files.values().cloned().collect();
        let action = match files.is_empty() {
            true => 0,
            false => self.random.below(100),
        };
        match action {
            0..30 => self.create(on),
            30..40 => self.autosave(on),
            40..55 => self.edit(on, &files),
            55..70 => {
                let file = self.random.pick(&files);
                self.delete(on, &file);
            }
            70..85 => self.rename(on, &files),
            85..90 => self.touch(on, &files),
            90..92 => self.copy_from_elsewhere(on),
            92..94 => {
                for file in files {
                    self.delete(on, &file);
                }
                self.machines[on].hints = None;
            }
            _ => self.wish(on, &files),
        }
        self.tell(on, || "a user acts".into());
    }

    fn create(&mut self, on: usize) {
        let to = path(self.random.pick(self.names));
        let new = self.new_content(None);
        self.write(on, &to, new);
    }

    fn edit(&mut self, on: usize, files: &[SimFile]) {
        let latest = files.iter().max_by_key(|file| file.modified);
        let file = match self.random.chance(500) {
            true => latest.unwrap().clone(),
            false => self.random.pick(files),
        };
        // An edit that keeps the length is the hardest to notice.
        let alike = self.random.chance(500).then_some(file.content);
        let new = self.new_content(alike);
        self.write(on, &file.path, new);
    }

    /// Lets an editor save without a look at the disk. Its user does not notice if a concurrent
    /// version has taken the name of the file.
    fn autosave(&mut self, on: usize) {
        let machine = &self.machines[on];
        let Some((path, saved)) = machine.editor.clone() else {
            return;
        };
        let versions = machine.mesh().remove(&path).unwrap_or_default();
        let is_version = |content: &Content| versions.iter().any(|it| it.content == *content);
        let found = machine.disk.get(&path).map(|file| file.content);
        let is_untouched = |content: &Content| {
            self.machines
                .iter()
                .all(|it| !it.tally.removed.contains_key(content))
        };
        let unseen = found.filter(|it| {
            *it != saved
                && [*it, saved]
                    .iter()
                    .all(|it| is_version(it) && is_untouched(it))
        });
        let new = self.new_content(None);
        self.write(on, &path, new);
        if let Some(unseen) = unseen {
            self.discarded.remove(&unseen);
        }
    }

    /// Writes a file in place, or replaces it as most editors do.
    pub(crate) fn write(&mut self, on: usize, to: &FolderPath, new: Content) {
        if self.machines[on].disk.is_blocked(to) {
            return;
        }
        let old = self.machines[on].disk.get(to).cloned();
        let inode = match &old {
            Some(old) if self.random.chance(600) => old.inode,
            Some(_) | None => self.new_inode(),
        };
        self.discard(on, old.as_ref());
        self.typed.insert(new);
        let machine = &mut self.machines[on];
        count(&mut machine.tally.created, new);
        machine.editor = Some((to.clone(), new));
        machine.disk.cache(to);
        machine.disk.put(SimFile {
            path: old
                .as_ref()
                .map_or_else(|| to.clone(), |old| old.path.clone()),
            content: new,
            form: FileForm::Whole,
            modified: machine.disk.clock(self.now),
            inode,
            executable: old.is_some_and(|old| old.executable),
        });
        self.report(on, to);
    }

    pub(crate) fn delete(&mut self, on: usize, file: &SimFile) {
        let disk = &mut self.machines[on].disk;
        let slot = disk.rules.slot(&file.path);
        disk.cache(&file.path);
        let found = disk.files.remove(&slot);
        self.discard(on, found.as_ref());
        self.report(on, &file.path);
    }

    fn rename(&mut self, on: usize, files: &[SimFile]) {
        let file = self.random.pick(files);
        let other = self.random.pick(files).path;
        let names = Vec::from_iter(self.names.iter().copied().map(path).chain([other]));
        let mut to = self.random.pick(&names);
        if file.form == FileForm::Placeholder && self.random.chance(700) {
            to = placeholder_of(&to);
        }
        let disk = &mut self.machines[on].disk;
        let slot = disk.rules.slot(&file.path);
        disk.cache(&file.path);
        disk.cache(&to);
        disk.renames.push([slot.clone(), disk.rules.slot(&to)]);
        if to == file.path || disk.files.remove(&slot).is_none() {
            return;
        }
        if disk.is_blocked(&to) {
            return disk.put(file);
        }
        let old = disk.get(&to).cloned();
        self.discard(on, old.as_ref());
        let machine = &mut self.machines[on];
        count(&mut machine.tally.removed, file.content);
        count(&mut machine.tally.created, file.content);
        let from = file.path.clone();
        machine.disk.put(SimFile {
            path: to.clone(),
            ..file
        });
        self.report(on, &from);
        self.report(on, &to);
    }

    /// Changes the time of a file, or whether it is a program.
    fn touch(&mut self, on: usize, files: &[SimFile]) {
        let mut file = self.random.pick(files);
        let is_mode = self.random.chance(500);
        let machine = &mut self.machines[on];
        if file.form == FileForm::Whole && is_mode && machine.disk.rules.has_modes {
            file.executable = !file.executable;
        } else {
            file.modified = machine.disk.clock(self.now);
        }
        count(&mut machine.tally.created, file.content);
        let changed = file.path.clone();
        machine.disk.cache(&changed);
        machine.disk.put(file);
        self.report(on, &changed);
    }

    /// Writes a file with a content that another machine has, too.
    fn copy_from_elsewhere(&mut self, on: usize) {
        let from = self.random.below(self.machines.len());
        let files = self.machines[from].disk.files.values().cloned();
        let files: Vec<SimFile> = files.filter(|file| file.form == FileForm::Whole).collect();
        if files.is_empty() {
            return;
        }
        let file = self.random.pick(&files);
        let to = match self.random.chance(700) {
            true => file.path,
            false => path(self.random.pick(self.names)),
        };
        let present = self.machines[on].disk.get(&to);
        if present.is_none_or(|present| present.content != file.content) {
            self.write(on, &to, file.content);
        }
    }

    /// Asks for the content of a file, or frees it.
    pub(crate) fn wish(&mut self, on: usize, files: &[SimFile]) {
        let file = self.random.pick(files);
        let machine = &mut self.machines[on];
        let slot = machine.disk.rules.slot(&file.path);
        let is_on_demand = machine.rules.on_demand_above.is_some();
        if let Some(agreed) = machine.records.agreed.get_mut(&slot)
            && is_on_demand
        {
            agreed.wish = Some(match agreed.form {
                FileForm::Whole => FileForm::Placeholder,
                FileForm::Placeholder => FileForm::Whole,
            });
        }
    }

    /// Notes that a user has removed or overwritten a file.
    fn discard(&mut self, on: usize, file: Option<&SimFile>) {
        if let Some(file) = file {
            count(&mut self.machines[on].tally.removed, file.content);
            self.discarded.insert(file.content);
        }
    }

    /// Reports a change to the node. Some reports are lost.
    fn report(&mut self, on: usize, changed: &FolderPath) {
        let is_heard = self.random.chance(800);
        let machine = &mut self.machines[on];
        let folder = machine.disk.rules.slot(changed).parent();
        if let Some(hints) = machine.hints.as_mut().filter(|_| is_heard) {
            hints.insert(folder);
        }
    }

    /// Returns a content that no user has written before, with the length of another one if given.
    fn new_content(&mut self, alike: Option<Content>) -> Content {
        loop {
            self.written += 1;
            let new = content(self.written);
            if alike.is_none_or(|alike| alike.bytes == new.bytes) {
                return new;
            }
        }
    }

    /// Lets something fail, or ends a failure.
    pub(crate) fn fail(&mut self) {
        let on = self.random.below(self.machines.len());
        let fault = self.random.below(if self.has_power_cuts { 9 } else { 6 });
        self.tell(on, || format!("fault {fault}"));
        match fault {
            0 => {
                self.machines[on].disk.is_mounted ^= true;
                self.machines[on].restart();
            }
            1 => self.machines[on].disk.is_full ^= true,
            2 => {
                let others = (0..self.machines.len()).filter(|other| *other != on);
                let other = self.random.pick(&others.collect::<Vec<_>>());
                self.cut = match self.cut {
                    Some(_) => None,
                    None => Some((on.min(other), on.max(other))),
                };
            }
            3 => self.machines[on].restart(),
            4 => self.machines[on].hints = None,
            5 => self.lose_records(on),
            _ => self.cut_power(on),
        }
    }

    /// Takes the changes from a disk that were not flushed. Only those that no node has sent may be lost.
    fn cut_power(&mut self, on: usize) {
        for lost in self.machines[on].disk.lose_power() {
            let mut tallies = self.machines.iter().map(|it| &it.tally);
            if !tallies.any(|it| it.sent.contains_key(&lost.content)) {
                self.discarded.insert(lost.content);
            }
        }
        self.machines[on].editor = None;
        self.machines[on].restart();
    }

    /// Begins to sync a folder anew that has been in sync before.
    fn lose_records(&mut self, on: usize) {
        if self.random.chance(700) {
            return;
        }
        self.tell(on, || "the records are lost".into());
        let machine = &mut self.machines[on];
        machine.records = Default::default();
        machine.disk.unflushed.clear();
        machine.restart();
        let contents: Vec<Content> = machine.disk.files.values().map(|it| it.content).collect();
        for content in contents {
            count(&mut machine.tally.created, content);
        }
    }
}
