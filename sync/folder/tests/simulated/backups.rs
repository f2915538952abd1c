//! People make backups of their folders, restore them, and let old copies join.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_folder::{
    AgreedFile, Content, FileForm, FolderAge, FolderPast, FolderPath, FolderRecords,
};

use crate::disk::SimFile;
use crate::world::{World, count};

/// The memory of a node, which no restore of its folder changes.
#[derive(Debug, Default)]
pub(crate) struct SimPast {
    pub(crate) age: FolderAge,
    versions: BTreeSet<(FolderPath, Content)>,
}

pub(crate) struct Backup {
    files: BTreeMap<FolderPath, SimFile>,
    records: FolderRecords,
}

impl SimPast {
    pub(crate) fn add(&mut self, file: &AgreedFile) {
        self.versions
            .extend([&file.name, &file.path].map(|path| (path.clone(), file.content)));
    }
}

impl FolderPast for SimPast {
    fn age(&self) -> FolderAge {
        self.age
    }

    fn has_had(&self, name: &FolderPath, content: &Content) -> bool {
        self.versions.contains(&(name.clone(), *content))
    }
}

impl World {
    pub(crate) fn back_up(&mut self, on: usize) {
        let machine = &mut self.machines[on];
        machine.backup = Some(Backup {
            files: machine.disk.files.clone(),
            records: machine.records.clone(),
        });
    }

    /// Restores a folder that is at rest. This discards no content, so all newer work has to stay.
    pub(crate) fn restore(&mut self, on: usize) {
        let Backup { mut files, records } = self.machines[on].backup.take().unwrap();
        let present = &self.machines[on].disk.files;
        let unchanged = files
            .iter()
            .filter(|(slot, file)| present.get(*slot) == Some(file))
            .count();
        files
            .values_mut()
            .for_each(|file| file.inode = self.new_inode());
        let machine = &mut self.machines[on];
        // A file may return only where the disk has confused its name, or as a further version.
        let rules = machine.disk.rules;
        let is_unclear = |it: &&SimFile| {
            rules.ignores_case || rules.ignores_form || it.form == FileForm::Placeholder
        };
        for file in files.values().filter(is_unclear) {
            count(&mut machine.tally.created, file.content);
        }
        machine.disk.files = files;
        machine.disk.unflushed.clear();
        machine.restart();
        match self.random.below(3) {
            0 => machine.records = records,
            // With fewer unchanged files, a restore can look like the deletion of some files.
            1 if unchanged >= 3 => {}
            _ => {
                (machine.records, machine.past.age) = (FolderRecords::default(), FolderAge::Joining)
            }
        }
        self.tell(on, || "a backup is restored".into());
    }
}
