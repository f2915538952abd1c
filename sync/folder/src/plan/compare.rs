//! Finds the changes of users: the differences between the disk and the agreed files.

use super::Planner;
use super::old_copies::has_same_time;
use crate::names::without_placeholder;
use crate::{
    AgreedFile, Content, DiskFile, FileFacts, FileForm, FolderPath, Removal, ShownVersion, Step,
};

/// A file that a user has created, changed or renamed.
#[derive(Debug)]
pub(super) struct UserChange<'a> {
    pub(super) file: &'a DiskFile,
    pub(super) content: Content,
    /// The name in the mesh.
    pub(super) name: FolderPath,
    /// Whether the file replaces the versions in the mesh even without a record of them.
    pub(super) is_confirmed: bool,
}

impl<'a> Planner<'a> {
    pub(super) fn compare(&mut self) {
        let view = self.view;
        for (slot, known) in self.examined(&view.records.agreed) {
            match view.disk.files.get(slot) {
                _ if view.disk.is_unknown(slot) => self.hold(&known.name),
                Some(file) => self.compare_known(slot, known, file),
                None => self.compare_absent(known),
            }
        }
        for (slot, file) in self.examined(&view.disk.files) {
            if !view.records.agreed.contains_key(slot) && !view.disk.is_unknown(slot) {
                self.compare_new(slot, file);
            }
        }
    }

    /// An agreed file is not on the disk.
    fn compare_absent(&mut self, known: &'a AgreedFile) {
        let is_live = self.is_live(known);
        if known.is_leaving || (!is_live && self.view.is_mesh_complete) {
            self.plan.steps.push(Step::Forget(known.path.clone()));
            return;
        }
        self.hold(&known.name);
        if is_live {
            self.gone.push(known);
            if known.facts.inode != 0 && !known.is_fresh {
                self.gone_inodes.insert(known.facts.inode, known);
            }
        }
    }

    fn compare_known(&mut self, slot: &FolderPath, known: &'a AgreedFile, file: &'a DiskFile) {
        if self.was_placed(slot, Some(known), file) {
            return;
        }
        match (known.form, file.form) {
            (FileForm::Whole, FileForm::Whole) => self.compare_whole(slot, known, file),
            (_, FileForm::Placeholder) => match file.content {
                // The user has put the placeholder of another file here.
                Some(content) if content != known.content => {
                    let name = known.name.clone();
                    self.change(file, content, name);
                }
                Some(_) | None => {
                    let is_recorded = known.form == file.form && known.facts == file.facts;
                    if !is_recorded || known.is_leaving {
                        self.agree_again(known, file);
                    }
                }
            },
            // A user has saved a file over the placeholder. It is a new file, and replaces no version.
            (FileForm::Placeholder, FileForm::Whole) => match file.content {
                None => self.read(file, &known.name),
                Some(_) => {
                    self.hold(&known.name);
                    self.plan.steps.push(Step::Forget(known.path.clone()));
                }
            },
        }
    }

    fn compare_whole(&mut self, slot: &FolderPath, known: &'a AgreedFile, file: &'a DiskFile) {
        let disk = &self.view.rules.disk;
        // On disks that ignore the case of names, this is the only sign of such a change.
        let is_renamed = !disk.keeps_name(&known.path, &file.path);
        let has_new_mode = disk.has_modes && file.facts.executable != known.facts.executable;
        let is_as_read = file.content.is_none_or(|content| content == known.content);
        let is_same = is_as_read && file.facts.is_same_content(&known.facts);
        if is_same && !is_renamed && !has_new_mode {
            // A step for this file was interrupted before it began.
            if known.is_leaving || self.view.records.placing.contains_key(slot) {
                return self.agree_again(known, file);
            }
            if !known.is_fresh {
                return;
            }
            if !file.is_settled {
                self.plan.looks_again = true;
                return;
            }
        }
        let is_known = is_same && !(known.is_fresh && file.is_settled);
        let Some(content) = file.content.or(is_known.then_some(known.content)) else {
            return self.read(file, &known.name);
        };
        // A disk that fails loses the content of a file and keeps its date. It is fetched again.
        let is_emptied = known.facts.bytes > 0
            && file.facts
                == FileFacts {
                    bytes: 0,
                    ..known.facts
                };
        if is_emptied && !known.is_fresh && self.is_live(known) {
            self.hold(&known.name);
            return self
                .plan
                .steps
                .push(Step::Remove(file.clone(), Removal::Trash));
        }
        if is_renamed {
            self.hold(&known.name);
            let name = self.name_for(&file.path);
            return self.change(file, content, name);
        }
        // A new mode or date alone does not bring a deleted file back.
        let has_new_facts = has_new_mode || !has_same_time(known, file);
        if content == known.content && (!has_new_facts || !self.is_live(known)) {
            return self.agree_again(known, file);
        }
        if (known.is_leaving || !self.is_live(known))
            && let Some(version) = self.version_of(&known.name, &content)
        {
            return self.adopt(file, known.name.clone(), version);
        }
        self.change(file, content, known.name.clone());
    }

    /// A file has no record. It is new, or the record was lost.
    fn compare_new(&mut self, slot: &FolderPath, file: &'a DiskFile) {
        if self.was_placed(slot, None, file) {
            return;
        }
        let path = match file.form {
            FileForm::Whole => None,
            FileForm::Placeholder => without_placeholder(&file.path),
        };
        let path = path.unwrap_or_else(|| file.path.clone());
        let name = self.name_for(&path);
        let Some(content) = file.content.or_else(|| self.renamed_content(file)) else {
            return self.read(file, &name);
        };
        if let Some(version) = self.version_of(&name, &content) {
            return self.adopt(file, name, version);
        }
        // Adding the ending of placeholders to a file frees it.
        if let Some(name) =
            without_placeholder(&name).filter(|_| self.view.rules.on_demand_above.is_some())
            && let Some(version) = self.version_of(&name, &content)
        {
            self.hold(&name);
            let wish = Some(FileForm::Placeholder);
            return self.plan.steps.push(Step::Agree(AgreedFile {
                wish,
                ..adopted(file, name, version)
            }));
        }
        if let Some((name, version)) = self.further_version(&path, &content) {
            return self.adopt(file, name, version);
        }
        if !self.view.is_mesh_complete && !self.view.mesh.contains_key(&name) {
            self.plan.waiting += 1;
            return self.hold(&name);
        }
        self.change(file, content, name);
    }

    /// Returns the content of a file that has only another name than before.
    fn renamed_content(&self, file: &DiskFile) -> Option<Content> {
        let old = self.gone_inodes.get(&file.facts.inode)?;
        let is_same = old.facts.is_same_content(&file.facts) && old.form == file.form;
        is_same.then_some(old.content)
    }

    /// Whether the folder itself has put this file into its place, and was interrupted before it
    /// could record this.
    fn was_placed(
        &mut self,
        slot: &FolderPath,
        known: Option<&AgreedFile>,
        file: &'a DiskFile,
    ) -> bool {
        let placed = self.view.records.placing.get(slot);
        let Some(placed) = placed.filter(|placed| placed.form == file.form) else {
            return false;
        };
        if file.facts == placed.facts {
            let looks_alike = |known: &AgreedFile| {
                known.form == placed.form
                    && known.facts == placed.facts
                    && known.content != placed.content
            };
            if file.content.is_none() && known.is_some_and(looks_alike) {
                self.read(file, &placed.name);
                return true;
            }
            if file.content.is_none() {
                self.hold(&placed.name);
                self.plan.steps.push(Step::Agree(placed.clone()));
                return true;
            }
        }
        let is_placed = file.content == Some(placed.content);
        if is_placed {
            self.agree_again(placed, file);
        }
        is_placed
    }

    fn read(&mut self, file: &DiskFile, name: &FolderPath) {
        self.hold(name);
        self.unread.insert(file.facts.bytes);
        match file.is_settled {
            true => self.add_transfer(Step::Read(file.clone())),
            // A program may still write to it.
            false => self.plan.looks_again = true,
        }
    }

    fn change(&mut self, file: &'a DiskFile, content: Content, name: FolderPath) {
        self.hold(&name);
        self.changes.push(UserChange {
            file,
            content,
            name,
            is_confirmed: false,
        });
    }

    /// Records new facts of a file with the same content.
    fn agree_again(&mut self, known: &AgreedFile, file: &DiskFile) {
        self.hold(&known.name);
        self.plan.steps.push(Step::Agree(AgreedFile {
            path: file.path.clone(),
            facts: file.facts,
            form: file.form,
            is_leaving: false,
            is_fresh: file.form == FileForm::Whole && !file.is_settled,
            ..known.clone()
        }));
    }

    /// Records that a file on the disk is a version in the mesh.
    fn adopt(&mut self, file: &DiskFile, name: FolderPath, version: ShownVersion) {
        self.hold(&name);
        self.plan
            .steps
            .push(Step::Agree(adopted(file, name, version)));
    }
}

fn adopted(file: &DiskFile, name: FolderPath, version: ShownVersion) -> AgreedFile {
    AgreedFile {
        path: file.path.clone(),
        name,
        versions: version.ids,
        content: version.content,
        facts: file.facts,
        form: file.form,
        wish: None,
        is_leaving: false,
        is_fresh: file.form == FileForm::Whole && !file.is_settled,
    }
}
