//! The planner: three trees in, steps out.
//!
//! The planner compares the files in the mesh, those on the disk, and the versions on which both
//! last agreed. It has no clock and reads no file, and the same trees give the same steps. If no
//! step is left, the folder shows the mesh, and the mesh has everything that users have changed in
//! the folder.
//!
//! 1. [Differences](compare) between the disk and the agreed files are changes by users.
//! 2. They are [sent](send) to the mesh first.
//! 3. Then the folder [shows](place) the changes of other machines. Files with a change of the user
//!    wait for the next plan.
//!
//! The sync engine of Dropbox also compares three trees. Here, concurrent versions of a file are
//! siblings in the mesh: the version that has the name of the file in a folder keeps it, and the
//! others appear beside it. A change of one of these files replaces only its own version.

mod changed;
mod compare;
mod old_copies;
mod place;
mod send;

use std::collections::{BTreeMap, BTreeSet};

use crate::names::{placeholder_of, unlabelled};
use crate::trees::{first_below, shown_versions};
use crate::{
    AgreedFile, Content, DiskTree, FileForm, FolderPath, FolderRecords, FolderRules, MeshTree,
    ShownVersion, Step,
};
pub use changed::ChangedPaths;
use compare::UserChange;
pub use old_copies::{FolderAge, FolderPast, OldFilesQuestion};

/// Everything that a plan depends on.
#[derive(Clone, Copy, Debug)]
pub struct FolderView<'a> {
    /// The rules of the folder.
    pub rules: &'a FolderRules,
    /// The files in the mesh.
    pub mesh: &'a MeshTree,
    /// Whether this node knows all names in the mesh. If it does not, absent files are not taken
    /// for deleted ones, and new files wait.
    pub is_mesh_complete: bool,
    /// The files on the disk.
    pub disk: &'a DiskTree,
    /// The agreed files, and interrupted steps.
    pub records: &'a FolderRecords,
    /// The names of nodes by replica id, for the names of further versions.
    pub writers: &'a BTreeMap<[u8; 8], String>,
    /// The number of files that the folder has deleted in the mesh during the last minutes.
    pub deleted_lately: usize,
    /// Whether the user has confirmed to delete a large part of the folder.
    pub is_deletion_confirmed: bool,
}

/// The steps to carry out next, and the reasons why more has to wait.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FolderPlan {
    /// The steps. Each of them has places of its own.
    pub steps: Vec<Step>,
    /// So much of the folder was deleted that its user has to confirm the deletion in the mesh.
    pub question: Option<DeletionQuestion>,
    /// Old files stay on this disk only, until the user decides about them.
    pub old_files: OldFilesQuestion,
    /// Whether a file changed so recently that another change might not show yet. Scan the folder
    /// again some seconds later.
    pub looks_again: bool,
    /// The number of new files that wait until this node knows all names in the mesh.
    pub waiting: usize,
}

/// A large part of a folder was deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeletionQuestion {
    /// The deleted files.
    pub deleted: Vec<FolderPath>,
    /// The number of files that the folder had.
    pub of: usize,
}

impl FolderView<'_> {
    /// Plans the next steps.
    #[must_use]
    pub fn plan(&self) -> FolderPlan {
        let mut planner = Planner::new(self, None);
        planner.compare();
        planner.send();
        planner.place_all();
        planner.plan
    }

    /// Plans the next steps for the paths that have changed, and judges files that may be an old
    /// copy. Returns the age of the folder with the plan.
    ///
    /// The plan omits each step to read, send or show a file for which `has_room` returns `false`.
    /// The host thus bounds the memory of a plan, and later plans contain the omitted steps.
    pub fn plan_changes(
        &self,
        changed: &mut ChangedPaths,
        past: &dyn FolderPast,
        has_room: &dyn Fn(&Step) -> bool,
    ) -> (FolderPlan, FolderAge) {
        // Where a disk confuses names, a change can concern any other spelling.
        let folds = self.rules.disk.confuses_names();
        let is_whole = folds || changed.0.len() > WHOLE_FROM.max(self.records.agreed.len() / 8);
        if !is_whole {
            *changed = Planner::new(self, Some(changed)).differing(changed);
        }
        let mut planner = Planner::new(self, (!is_whole).then_some(&*changed));
        planner.has_room = has_room;
        planner.compare();
        let age = planner.judge(past);
        planner.send();
        planner.place_all();
        let is_outdated = is_whole && planner.plan.steps.len() < WHOLE_FROM;
        let differing = is_outdated.then(|| planner.differing(changed));
        let plan = planner.plan;
        if let Some(differing) = differing {
            *changed = differing;
        }
        (plan, age)
    }
}

/// The number of changed paths from which one pass over the trees can be faster than their lookups.
const WHOLE_FROM: usize = 1_000;

struct Planner<'a> {
    view: &'a FolderView<'a>,
    plan: FolderPlan,
    has_room: &'a dyn Fn(&Step) -> bool,
    /// The paths to examine, or `None` for all.
    scope: Option<&'a ChangedPaths>,
    /// The names of files that a user has changed. The folder does not touch them in this plan.
    busy: BTreeSet<FolderPath>,
    changes: Vec<UserChange<'a>>,
    /// Agreed files that a user has deleted or renamed.
    gone: Vec<&'a AgreedFile>,
    /// The same files by their numbers on the disk, by which renamed files are recognized.
    gone_inodes: BTreeMap<u64, &'a AgreedFile>,
    /// The lengths of files that have to be read first. One of them may be a renamed file.
    unread: BTreeSet<u64>,
    /// The slots of files that are not in the place of their name, by name.
    elsewhere: BTreeMap<&'a FolderPath, Vec<&'a FolderPath>>,
    has_placeholders: bool,
    /// The names in the mesh by their slots, if the disk confuses some names.
    folded: Option<BTreeMap<FolderPath, &'a FolderPath>>,
    /// Slots that steps of this plan will fill.
    claimed: BTreeSet<FolderPath>,
    /// Slots from which steps of this plan take a file, or whose records they change.
    used: BTreeSet<&'a FolderPath>,
}

/// A file in the folder that shows a version of a name.
type ShownFile<'a> = (&'a FolderPath, &'a AgreedFile);

impl<'a> Planner<'a> {
    fn new(view: &'a FolderView<'a>, scope: Option<&'a ChangedPaths>) -> Self {
        let disk = &view.rules.disk;
        let slots = view
            .mesh
            .keys()
            .map(|name| (disk.slot(&disk.fit(name)), name));
        let mut planner = Self {
            view,
            plan: FolderPlan::default(),
            has_room: &|_| true,
            scope,
            busy: BTreeSet::new(),
            changes: Vec::new(),
            gone: Vec::new(),
            gone_inodes: BTreeMap::new(),
            unread: BTreeSet::new(),
            elsewhere: BTreeMap::new(),
            has_placeholders: scope.is_some(),
            folded: disk.confuses_names().then(|| slots.collect()),
            claimed: BTreeSet::new(),
            used: BTreeSet::new(),
        };
        for (slot, file) in planner.examined(&view.records.agreed) {
            planner.has_placeholders |= file.form == FileForm::Placeholder;
            if planner.slot(&planner.main_path(&file.name, file.form)) != *slot {
                planner.elsewhere.entry(&file.name).or_default().push(slot);
            }
        }
        planner
    }

    fn slot(&self, path: &FolderPath) -> FolderPath {
        self.view.rules.disk.slot(path)
    }

    /// Returns the place of the latest version of a file.
    fn main_path(&self, name: &FolderPath, form: FileForm) -> FolderPath {
        let path = self.view.rules.disk.fit(name);
        match form {
            FileForm::Whole => path,
            FileForm::Placeholder => placeholder_of(&path),
        }
    }

    /// Returns the agreed file in the place of its name.
    fn main_file(&self, name: &FolderPath, form: FileForm) -> Option<ShownFile<'a>> {
        let slot = self.slot(&self.main_path(name, form));
        let found = self.view.records.agreed.get_key_value(&slot);
        found.filter(|(_, file)| file.name == *name && file.form == form)
    }

    /// Returns the agreed files that show versions of a name.
    fn shown(&self, name: &FolderPath) -> Vec<ShownFile<'a>> {
        let mut shown = Vec::new();
        shown.extend(self.main_file(name, FileForm::Whole));
        if self.has_placeholders {
            shown.extend(self.main_file(name, FileForm::Placeholder));
        }
        let agreed = &self.view.records.agreed;
        let elsewhere = self.elsewhere.get(name).into_iter().flatten();
        shown.extend(elsewhere.filter_map(|slot| agreed.get_key_value(*slot)));
        shown
    }

    /// Whether the mesh still has one of the versions of an agreed file.
    fn is_live(&self, file: &AgreedFile) -> bool {
        let versions = self.view.mesh.get(&file.name).into_iter().flatten();
        let mut ids = versions.map(|version| &version.id);
        ids.any(|id| file.versions.contains(id))
    }

    /// Whether a file in the mesh has a version with this content.
    fn has_content(&self, name: &FolderPath, content: &Content) -> bool {
        let mut versions = self.view.mesh.get(name).into_iter().flatten();
        versions.any(|version| version.content == *content)
    }

    /// Returns the version of a file with this content.
    fn version_of(&self, name: &FolderPath, content: &Content) -> Option<ShownVersion> {
        let versions = shown_versions(self.view.mesh.get(name)?);
        versions
            .into_iter()
            .find(|version| version.content == *content)
    }

    /// Returns the name of the file of which this path shows a further version, if its content says
    /// so. The records of the folder may have been lost.
    fn further_version(
        &self,
        path: &FolderPath,
        content: &Content,
    ) -> Option<(FolderPath, ShownVersion)> {
        let name = self.name_for(&unlabelled(path)?);
        let versions = shown_versions(self.view.mesh.get(&name)?);
        let mut further = (versions.len() > 1).then_some(versions)?.into_iter();
        let version = further.find(|version| version.content == *content)?;
        Some((name, version))
    }

    /// Returns the name in the mesh for a new file. Its folders may have other names there than on
    /// this disk, which the files in them tell.
    fn name_for(&self, path: &FolderPath) -> FolderPath {
        // The file may stand for a name that this disk refuses.
        let slots = self
            .folded
            .as_ref()
            .filter(|_| !self.view.mesh.contains_key(path));
        if let Some(&name) = slots.and_then(|slots| slots.get(&self.slot(path)))
            && self.view.rules.disk.fit(name) == *path
        {
            return name.clone();
        }
        let mut folder = path.parent();
        while let Some(above) = folder {
            let inside = first_below(&self.view.records.agreed, &self.slot(&above));
            if let Some((_, file)) = inside {
                if file.name.is_below(&above) {
                    return path.clone();
                }
                let depth = above.parts().count();
                let parts = file
                    .name
                    .parts()
                    .take(depth)
                    .chain(path.parts().skip(depth));
                let name = parts.collect::<Vec<_>>().join(&b'/');
                return FolderPath::new(&name).unwrap_or_else(|_invalid| path.clone());
            }
            folder = above.parent();
        }
        path.clone()
    }

    /// Adds a step that reads, sends or shows a file, unless the host has no room for it.
    fn add_transfer(&mut self, step: Step) {
        if (self.has_room)(&step) {
            self.plan.steps.push(step);
        }
    }

    /// Leaves the files of a name alone in this plan.
    fn hold(&mut self, name: &FolderPath) {
        self.busy.insert(name.clone());
    }
}
