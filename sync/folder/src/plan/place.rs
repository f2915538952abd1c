//! Brings the changes of other machines to the disk.

use std::collections::BTreeMap;

use super::{Planner, ShownFile};
use crate::names::{label, labelled, placeholder_of, without_placeholder};
use crate::trees::{first_below, shown_versions};
use crate::{
    AgreedFile, Content, FileForm, FileVersion, FolderPath, MovedFile, NewFile, Removal,
    ShownVersion, Step,
};

/// Files whose content is not in the mesh under their name any more.
#[derive(Debug, Default)]
struct Outdated<'a> {
    files: Vec<ShownFile<'a>>,
    /// The same files by content. One of them may only have to move, because another machine has
    /// renamed it.
    by_content: BTreeMap<Content, Vec<ShownFile<'a>>>,
}

/// A version that needs a place in the folder.
#[derive(Debug)]
struct Wanted<'v> {
    name: &'v FolderPath,
    version: &'v ShownVersion,
    form: FileForm,
    /// Whether the user has asked for the content of the file.
    is_fetched: bool,
}

/// The place of a version after the plan.
#[derive(Debug)]
enum Place<'a> {
    /// The folder shows the version at this slot.
    At(&'a FolderPath),
    /// A step of this plan brings the version, or has to come before it.
    Later,
}

impl<'a> Planner<'a> {
    pub(super) fn place_all(&mut self) {
        let mut outdated = self.outdated();
        for (name, versions) in self.examined(self.view.mesh) {
            if !self.busy.contains(name) && !self.is_in_place(name, versions) {
                self.place(name, versions, &mut outdated);
            }
        }
        for (slot, file) in outdated.files {
            self.remove(slot, file, Removal::Trash);
        }
    }

    /// Finds the files of which other machines have deleted or replaced the version.
    fn outdated(&self) -> Outdated<'a> {
        let mut outdated = Outdated::default();
        for (slot, file) in self.examined(&self.view.records.agreed) {
            let is_gone = !self.has_content(&file.name, &file.content)
                && (self.view.is_mesh_complete || self.view.mesh.contains_key(&file.name));
            let is_here = self.view.disk.files.contains_key(slot);
            if is_gone && is_here && !self.busy.contains(&file.name) {
                outdated.files.push((slot, file));
                if is_whole(file) {
                    let alike = outdated.by_content.entry(file.content).or_default();
                    alike.push((slot, file));
                }
            }
        }
        outdated
    }

    /// Whether the folder shows a file as it should. This is the usual case, and needs little time.
    pub(super) fn is_in_place(&self, name: &FolderPath, versions: &[FileVersion]) -> bool {
        let [version] = versions else {
            return false;
        };
        let on_demand = self.view.rules.on_demand_above.is_some();
        let whole = self.main_file(name, FileForm::Whole);
        let placeholder = match self.has_placeholders {
            true => self.main_file(name, FileForm::Placeholder),
            false => None,
        };
        let (slot, file) = match (whole, placeholder) {
            (Some(whole), None) => whole,
            (None, Some(placeholder)) if on_demand => placeholder,
            (Some(_) | None, _) => return false,
        };
        file.content == version.content
            && file.versions == [version.id]
            && file.wish.is_none_or(|wish| wish == file.form)
            && (!self.has_mode(file) || file.facts.executable == version.executable)
            && self.view.disk.files.contains_key(slot)
            && !self.elsewhere.contains_key(name)
            && !self.is_folder_in_mesh(name)
    }

    fn place(
        &mut self,
        name: &'a FolderPath,
        versions: &[FileVersion],
        outdated: &mut Outdated<'a>,
    ) {
        let main = self.slot(&self.main_path(name, FileForm::Whole));
        if self.view.disk.is_unknown(&main) {
            return;
        }
        let mut shown = self.shown(name);
        shown.retain(|(slot, _)| self.view.disk.files.contains_key(*slot));
        // If the mesh also has files below this name, the folder needs the name for them.
        let is_displaced = self.is_folder_in_mesh(name);
        for (rank, version) in self.ranked(name, versions, &shown).iter().enumerate() {
            let mut alike = shown.clone();
            alike.retain(|(_, file)| file.content == version.content);
            let wanted = Wanted {
                name,
                version,
                form: self.wanted_form(version, &shown),
                is_fetched: shown.iter().any(|(_, file)| is_fetched(file)),
            };
            let mut fitting = alike.clone();
            fitting.retain(|(_, file)| file.form == wanted.form);
            let place = match rank == 0 && !is_displaced {
                true => self.place_latest(&wanted, &fitting, outdated),
                false => self.place_beside(&wanted, &fitting, rank),
            };
            if let Place::At(best) = place {
                self.tidy(&wanted, best, &alike);
            }
        }
    }

    /// Orders the versions of a file. The first one gets the name of the file.
    ///
    /// A version never loses this name to a concurrent one, because an editor would save over it.
    fn ranked(
        &self,
        name: &FolderPath,
        versions: &[FileVersion],
        shown: &[ShownFile<'a>],
    ) -> Vec<ShownVersion> {
        let mut ranked = shown_versions(versions);
        let named = [FileForm::Whole, FileForm::Placeholder]
            .into_iter()
            .filter(|_| ranked.len() > 1)
            .find_map(|form| {
                let slot = self.slot(&self.main_path(name, form));
                shown.iter().find(|(at, _)| **at == slot)
            });
        if let Some((_, named)) = named {
            // If that version was replaced, its successor is among those that have no file yet.
            let is_shown =
                |it: &ShownVersion| shown.iter().any(|(_, file)| file.content == it.content);
            ranked.sort_by_key(|it| (it.content != named.content, is_shown(it)));
        }
        ranked
    }

    /// Finds a place for the first version of a file, which is that of its name. `fitting` are the
    /// files that show the version already.
    fn place_latest(
        &mut self,
        wanted: &Wanted<'_>,
        fitting: &[ShownFile<'a>],
        outdated: &mut Outdated<'a>,
    ) -> Place<'a> {
        let main = self.main_path(wanted.name, wanted.form);
        let slot = self.slot(&main);
        let in_place = fitting.iter().copied().find(|(at, _)| **at == slot);
        let first = fitting.first().copied();
        let otherwise = in_place.or(first);
        let otherwise = otherwise.map_or(Place::Later, |(at, _)| Place::At(at));
        if in_place.is_some() {
            return otherwise;
        }
        if self.is_free(&slot) {
            match first.or_else(|| self.renamed(wanted, &slot, outdated)) {
                Some((from, file)) => self.move_to(main, from, file, wanted),
                None => self.show(main, wanted),
            }
            return otherwise;
        }
        let here = self.view.records.agreed.get_key_value(&slot);
        let is_leaving =
            |at: &FolderPath| self.used.contains(at) || !self.view.disk.files.contains_key(at);
        if here.is_some_and(|(at, _)| is_leaving(at)) {
            // The file or its record leaves this place first.
            return otherwise;
        }
        let here = here.filter(|(_, file)| !self.busy.contains(&file.name));
        match here {
            Some(here) if here.1.name == *wanted.name => self.replace(here, wanted, first),
            // Only a further version of another file is here, which can have any name.
            Some((at, file)) if self.is_beside(at, file) => {
                self.move_aside(at, file);
                otherwise
            }
            // Another file or a folder has this name on the disk.
            Some(_) | None => {
                if first.is_none() && wanted.version.content != Content::DIRECTORY {
                    let path = self.further_path(wanted.name, "2", wanted.form);
                    self.show(path, wanted);
                }
                otherwise
            }
        }
    }

    /// Replaces an earlier version, or another one that the folder has shown as the latest.
    /// `elsewhere` is a file that shows the version under another name.
    fn replace(
        &mut self,
        (at, file): ShownFile<'a>,
        wanted: &Wanted<'_>,
        elsewhere: Option<ShownFile<'a>>,
    ) -> Place<'a> {
        let stays = self.has_content(wanted.name, &file.content);
        if let Some((best, _)) = elsewhere {
            // That file moves once its place is free.
            match stays {
                true => self.move_aside(at, file),
                false => self.remove(at, file, Removal::Trash),
            }
            return Place::At(best);
        }
        let aside = stays.then(|| self.aside_path(file));
        let aside_slot = aside.as_ref().map(|aside| self.slot(aside));
        self.claimed.extend(aside_slot);
        self.used.insert(at);
        self.add_transfer(Step::Show(NewFile {
            // The disk keeps its spelling of the name.
            to: file.path.clone(),
            name: wanted.name.clone(),
            version: wanted.version.clone(),
            form: wanted.form,
            is_fetched: wanted.is_fetched,
            over: self.view.disk.files.get(at).cloned(),
            aside,
        }));
        Place::Later
    }

    /// Finds a place for a further version beside the latest one.
    fn place_beside(
        &mut self,
        wanted: &Wanted<'_>,
        fitting: &[ShownFile<'a>],
        rank: usize,
    ) -> Place<'a> {
        let slot = self.slot(&self.main_path(wanted.name, wanted.form));
        if let Some((at, _)) = fitting.iter().copied().find(|(at, _)| **at != slot) {
            return Place::At(at);
        }
        let in_main_place = fitting.first().copied();
        if let Some((at, _)) = in_main_place
            && self.used.contains(&at)
        {
            // The latest version moves it aside.
            return Place::At(at);
        }
        let writer = wanted.version.ids.first().map(|id| id.writer);
        let earlier = self.shown(wanted.name).into_iter().find(|(at, file)| {
            **at != slot
                && file.form == wanted.form
                && file.versions.iter().any(|id| Some(id.writer) == writer)
                && !self.has_content(&file.name, &file.content)
                && !self.used.contains(at)
                && self.view.disk.files.contains_key(*at)
        });
        if let (Some(earlier), None) = (earlier, in_main_place) {
            // The next version of the same machine keeps the path.
            return self.replace(earlier, wanted, None);
        }
        let label = match rank {
            0 => "2".to_owned(),
            _ => self.label(wanted.version),
        };
        let path = self.further_path(wanted.name, &label, wanted.form);
        match in_main_place {
            Some((at, file)) => {
                self.move_to(path, at, file, wanted);
                Place::At(at)
            }
            None => {
                self.show(path, wanted);
                Place::Later
            }
        }
    }

    /// Removes further copies of a version, and the one in the other form. Records the present
    /// versions of the remaining one.
    fn tidy(&mut self, wanted: &Wanted<'_>, best: &FolderPath, alike: &[ShownFile<'a>]) {
        for (slot, file) in alike.iter().copied() {
            if slot != best {
                let removal = match wanted.form {
                    FileForm::Whole => Removal::Trash,
                    FileForm::Placeholder => Removal::Free,
                };
                self.remove(slot, file, removal);
                continue;
            }
            let executable = wanted.version.executable;
            let has_other_mode = self.has_mode(file) && file.facts.executable != executable;
            let is_recorded = file.versions == wanted.version.ids && !has_other_mode;
            if is_recorded || !self.used.insert(slot) {
                continue;
            }

            // Only a version that replaces those of the file brings a date. A disk may round the one
            // that it is given, and a concurrent version may be a copy that has lost its date.
            let modified_ms = wanted.version.modified_ms;
            let has_other_date = !wanted
                .version
                .ids
                .iter()
                .any(|it| file.versions.contains(it))
                && is_whole(file)
                && file.content != Content::DIRECTORY
                && file.facts.modified_ns.div_euclid(1_000_000) != modified_ms;

            let mut file = file.clone();
            file.versions.clone_from(&wanted.version.ids);
            if has_other_mode {
                file.facts.executable = executable;
            }
            if has_other_date {
                file.facts.modified_ns = modified_ms.saturating_mul(1_000_000);
            }
            let step = match has_other_mode || has_other_date {
                true => Step::SetMode(file),
                false => Step::Agree(file),
            };
            self.plan.steps.push(step);
        }
    }

    /// Whether the disk says if a file is a program.
    fn has_mode(&self, file: &AgreedFile) -> bool {
        self.view.rules.disk.has_modes && is_whole(file)
    }

    /// Returns the form in which the folder should show a version.
    fn wanted_form(&self, version: &ShownVersion, shown: &[ShownFile<'a>]) -> FileForm {
        let above = self.view.rules.on_demand_above;
        if above.is_none_or(|above| version.content.bytes <= above) {
            return FileForm::Whole;
        }
        let mut shown = shown.iter().map(|(_, file)| *file);
        let alike = shown.clone().filter(|file| file.content == version.content);
        let alike: Vec<&AgreedFile> = alike.collect();
        let stays_whole = match alike.is_empty() {
            // Files whose content is here are also updated here, unless they are about to be freed.
            true => shown.any(|file| is_whole(file) && !is_freed(file)),
            false => alike.iter().copied().any(is_whole),
        };
        match alike.iter().copied().any(is_fetched)
            || (stays_whole && !alike.iter().copied().any(is_freed))
        {
            true => FileForm::Whole,
            false => FileForm::Placeholder,
        }
    }

    /// Returns an outdated file with the content of a new one. Another machine has renamed it.
    fn renamed(
        &self,
        wanted: &Wanted<'_>,
        to: &FolderPath,
        outdated: &mut Outdated<'a>,
    ) -> Option<ShownFile<'a>> {
        if wanted.form != FileForm::Whole || wanted.version.content == Content::DIRECTORY {
            return None;
        }
        let alike = outdated.by_content.get_mut(&wanted.version.content)?;
        let at = alike
            .iter()
            .position(|(slot, _)| !self.used.contains(slot) && !to.is_below(slot))?;
        Some(alike.swap_remove(at))
    }

    fn show(&mut self, to: FolderPath, wanted: &Wanted<'_>) {
        self.claimed.insert(self.slot(&to));
        self.add_transfer(Step::Show(NewFile {
            to,
            name: wanted.name.clone(),
            version: wanted.version.clone(),
            form: wanted.form,
            is_fetched: wanted.is_fetched,
            over: None,
            aside: None,
        }));
    }

    fn move_to(
        &mut self,
        to: FolderPath,
        slot: &'a FolderPath,
        file: &AgreedFile,
        wanted: &Wanted<'_>,
    ) {
        let moved = MovedFile {
            from: file.clone(),
            to,
            name: wanted.name.clone(),
            versions: wanted.version.ids.clone(),
        };
        self.add_move(slot, moved);
    }

    /// Moves a further version out of the place of another file.
    fn move_aside(&mut self, slot: &'a FolderPath, file: &AgreedFile) {
        let moved = MovedFile {
            from: file.clone(),
            to: self.aside_path(file),
            name: file.name.clone(),
            versions: file.versions.clone(),
        };
        self.add_move(slot, moved);
    }

    /// Adds a move, unless another step of this plan uses the file.
    fn add_move(&mut self, from: &'a FolderPath, moved: MovedFile) {
        if self.used.insert(from) {
            self.claimed.insert(self.slot(&moved.to));
            self.plan.steps.push(Step::Move(moved));
        }
    }

    fn remove(&mut self, slot: &'a FolderPath, file: &AgreedFile, removal: Removal) {
        let removal = match file.form {
            FileForm::Whole => removal,
            FileForm::Placeholder => Removal::Placeholder,
        };
        if let Some(found) = self.view.disk.files.get(slot)
            && self.used.insert(slot)
        {
            let remove = Step::Remove(found.clone(), removal);
            self.plan.steps.push(remove);
        }
    }

    /// Whether a file shows a further version, and is not in the place of its own name.
    fn is_beside(&self, slot: &FolderPath, file: &AgreedFile) -> bool {
        self.slot(&self.main_path(&file.name, file.form)) != *slot
            && self.has_content(&file.name, &file.content)
    }

    /// Whether the mesh has files below a name.
    fn is_folder_in_mesh(&self, name: &FolderPath) -> bool {
        match &self.folded {
            Some(folded) => {
                first_below(folded, &self.slot(&self.view.rules.disk.fit(name))).is_some()
            }
            None => first_below(self.view.mesh, name).is_some(),
        }
    }

    /// Whether neither the disk nor a step of this plan has anything at a slot.
    fn is_free(&self, slot: &FolderPath) -> bool {
        let (agreed, disk) = (&self.view.records.agreed, &self.view.disk);
        !agreed.contains_key(slot)
            && !disk.files.contains_key(slot)
            && !disk.is_unknown(slot)
            && !disk.has_unknown_below(slot)
            && !self.claimed.contains(slot)
            && first_below(&disk.files, slot).is_none()
            && first_below(agreed, slot).is_none()
    }

    fn label(&self, version: &ShownVersion) -> String {
        let writer = version.ids.first().map(|id| &id.writer);
        let writer = writer.and_then(|writer| self.view.writers.get(writer));
        label(writer.map(String::as_str), version.modified_ms)
    }

    /// Returns a free path for a version that leaves the place of the latest one.
    fn aside_path(&self, file: &AgreedFile) -> FolderPath {
        let version = self.version_of(&file.name, &file.content);
        let label = version.map_or_else(|| "2".to_owned(), |version| self.label(&version));
        self.further_path(&file.name, &label, file.form)
    }

    /// Returns a free path for a further version of a file.
    pub(super) fn further_path(
        &self,
        name: &FolderPath,
        label: &str,
        form: FileForm,
    ) -> FolderPath {
        let path = self.view.rules.disk.fit(name);
        let further = |label: &str| match form {
            FileForm::Whole => labelled(&path, label),
            FileForm::Placeholder => placeholder_of(&labelled(&path, label)),
        };
        let is_usable = |path: &FolderPath| {
            self.is_free(&self.slot(path)) && !self.view.mesh.contains_key(path)
        };
        let first = further(label);
        if is_usable(&first) {
            return first;
        }
        let mut others = (2_u64..).map(|number| further(&format!("{label} {number}")));
        others
            .find(is_usable)
            .expect("a folder has finitely many files")
    }
}

fn is_whole(file: &AgreedFile) -> bool {
    file.form == FileForm::Whole
}

/// Whether the user, or the quota, wants a placeholder instead of a file.
fn is_freed(file: &AgreedFile) -> bool {
    file.wish == Some(FileForm::Placeholder)
}

/// Whether the user wants the content of a file. Removing the ending of its placeholder says so,
/// too.
fn is_fetched(file: &AgreedFile) -> bool {
    file.wish == Some(FileForm::Whole)
        || (!is_whole(file) && without_placeholder(&file.path).is_none())
}
