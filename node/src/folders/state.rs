//! The state of a synced folder in memory.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_folder::{
    AgreedFile, Content, DeletionQuestion, DiskFile, DiskRules, DiskTree, FileFacts, FileForm,
    FileVersion, FolderPath, FolderRecord, FolderRecords, MeshTree, VersionId,
};

/// The trees of a folder, and the reasons why some files are not in sync.
#[derive(Debug, Default)]
pub(super) struct FolderState {
    pub(super) mesh: MeshTree,
    /// Whether the tree has all names in the mesh.
    pub(super) is_mesh_complete: bool,
    /// The last write of the folder to each name, until the mesh has been read again.
    pub(super) written: BTreeMap<FolderPath, VersionId>,
    pub(super) disk: DiskTree,
    pub(super) records: FolderRecords,
    /// The slots that steps have changed since the present scan began. The scan may have seen them
    /// before.
    pub(super) changed: Option<BTreeSet<FolderPath>>,
    /// Entries that are not synced, by path.
    pub(super) left_out: BTreeMap<FolderPath, &'static str>,
    /// Steps that have failed, by path.
    pub(super) failed: BTreeMap<FolderPath, String>,
    /// The number of bytes that have arrived of files that are being fetched.
    pub(super) fetched: BTreeMap<FolderPath, u64>,
    /// The names of files whose last fetch was given up for a later version.
    pub(super) overtaken: BTreeSet<FolderPath>,
    pub(super) question: Option<DeletionQuestion>,
    pub(super) progress: SyncProgress,
    /// Whether the system reports changed files.
    pub(super) is_watched: bool,
}

/// The steps that are left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SyncProgress {
    /// The number of files.
    pub(super) files: usize,
    /// The number of bytes that have to be read or fetched.
    pub(super) bytes: u64,
    /// The number of new files that wait for the names in the mesh.
    pub(super) waiting: usize,
    /// Whether nothing has changed since the last plan, and all of its steps have ended.
    pub(super) is_at_rest: bool,
}

/// The part of a folder that a scan looks at. `None` is the synced folder itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ScannedPart {
    /// The folders whose files are looked at.
    pub(super) flat: BTreeSet<Option<FolderPath>>,
    /// The folders that are looked at with everything below them.
    pub(super) deep: BTreeSet<Option<FolderPath>>,
}

/// The result of a scan.
#[derive(Debug, Default)]
pub(super) struct ScannedFiles {
    pub(super) part: ScannedPart,
    pub(super) files: Vec<DiskFile>,
    pub(super) left_out: Vec<(FolderPath, &'static str)>,
    /// The ignored entries.
    pub(super) ignored: Vec<FolderPath>,
}

impl ScannedPart {
    /// The whole folder.
    pub(super) fn all() -> Self {
        Self {
            flat: BTreeSet::new(),
            deep: [None].into(),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.flat.is_empty() && self.deep.is_empty()
    }

    /// Returns the number of folders that it names.
    pub(super) fn len(&self) -> usize {
        self.flat.len() + self.deep.len()
    }

    pub(super) fn add(&mut self, other: Self) {
        self.flat.extend(other.flat);
        self.deep.extend(other.deep);
        // A scan of the whole folder includes all others.
        if self.deep.contains(&None) {
            *self = Self::all();
        }
    }

    /// Returns the same part by the slots of its folders.
    fn slots(&self, rules: &DiskRules) -> Self {
        let slots = |folders: &BTreeSet<Option<FolderPath>>| {
            let folders = folders.iter().map(Option::as_ref);
            let slots = folders.map(|folder| folder.map(|folder| rules.slot(folder)));
            slots.collect()
        };
        Self {
            flat: slots(&self.flat),
            deep: slots(&self.deep),
        }
    }

    fn covers(&self, path: &FolderPath) -> bool {
        if self.deep.contains(&None) || self.flat.contains(&path.parent()) {
            return true;
        }
        let mut place = Some(path.clone()).filter(|_| !self.deep.is_empty());
        while place.is_some() {
            if self.deep.contains(&place) {
                return true;
            }
            place = place.and_then(|place| place.parent());
        }
        false
    }
}

impl FolderState {
    /// Begins a scan.
    pub(super) fn begin_scan(&mut self) {
        self.changed = Some(BTreeSet::new());
    }

    /// Takes over the result of a scan.
    pub(super) fn end_scan(&mut self, found: ScannedFiles, rules: &DiskRules) {
        let changed = self.changed.take().unwrap_or_default();
        let part = found.part.slots(rules);
        let mut files = Vec::with_capacity(found.files.len());
        for mut file in found.files {
            let slot = rules.slot(&file.path);
            if !changed.contains(&slot) {
                self.remember(&slot, &mut file);
                files.push((slot, file));
            }
        }
        let is_outdated = |slot: &FolderPath| part.covers(slot) && !changed.contains(slot);
        self.disk.files.retain(|slot, _| !is_outdated(slot));
        self.disk.files.extend(files);
        self.disk.unknown.retain(|slot| !part.covers(slot));
        self.left_out
            .retain(|path, _| !part.covers(&rules.slot(path)));
        let left_out = found.left_out.iter().map(|(path, _)| path);
        let unknown = left_out.chain(&found.ignored).map(|path| rules.slot(path));
        self.disk.unknown.extend(unknown);
        self.left_out.extend(found.left_out);
    }

    /// Adds the content that an earlier scan or a step has learnt, if the file has not changed
    /// since.
    fn remember(&self, slot: &FolderPath, file: &mut DiskFile) {
        let known = self.disk.files.get(slot).filter(|known| {
            known.facts == file.facts
                && known.path == file.path
                && known.is_settled == file.is_settled
        });
        if let Some(known) = known
            && file.content.is_none()
        {
            (file.form, file.content) = (known.form, known.content);
        }
    }

    /// Returns the form of a file that has not changed since the folder has seen it, and the
    /// content for which a placeholder stands.
    pub(super) fn known_form(
        &self,
        slot: &FolderPath,
        facts: &FileFacts,
    ) -> Option<(FileForm, Option<Content>)> {
        let on_disk = self.disk.files.get(slot);
        let on_disk = on_disk.map(|file| (&file.facts, file.form, file.content));
        let agreed = self.records.agreed.get(slot);
        let agreed = agreed.map(|file| (&file.facts, file.form, Some(file.content)));
        let mut known = on_disk.into_iter().chain(agreed);
        let (_, form, content) = known.find(|(known, ..)| *known == facts)?;
        Some((form, content.filter(|_| form == FileForm::Placeholder)))
    }

    /// Applies a record. If the folder itself has changed the disk, this updates its tree.
    /// Otherwise, only a scan knows the present state of a file.
    pub(super) fn apply(&mut self, record: FolderRecord, rules: &DiskRules) {
        match &record {
            FolderRecord::Agreed(file) => {
                let slot = rules.slot(&file.path);
                if self.records.placing.contains_key(&slot) {
                    self.note_change(&slot);
                    self.disk.files.insert(slot, as_found(file));
                }
            }
            FolderRecord::Gone(path) => {
                let slot = rules.slot(path);
                let known = self.records.agreed.get(&slot);
                if known.is_some_and(|known| known.is_leaving) {
                    self.note_change(&slot);
                    self.disk.files.remove(&slot);
                }
            }
            FolderRecord::Placing(_) | FolderRecord::Sending(_) | FolderRecord::Cancelled(_) => {}
        }
        self.records.apply(record, rules);
    }

    /// Updates the tree of the mesh after a write of the folder, which has replaced some versions
    /// by a new one or by none. Without this, the next plan would bring the old versions back.
    pub(super) fn note_write(
        &mut self,
        (name, id): (&FolderPath, VersionId),
        replaced: &[VersionId],
        new: Option<FileVersion>,
    ) {
        let versions = self.mesh.entry(name.clone()).or_default();
        versions.retain(|version| version.id != id && !replaced.contains(&version.id));
        if let Some(new) = new {
            versions.insert(0, new);
        }
        if versions.is_empty() {
            self.mesh.remove(name);
        }
        self.written.insert(name.clone(), id);
    }

    /// Takes over the versions of a file that were read in the mesh.
    pub(super) fn note_versions(&mut self, name: FolderPath, versions: Vec<FileVersion>) {
        self.written.remove(&name);
        match versions.is_empty() {
            true => self.mesh.remove(&name),
            false => self.mesh.insert(name, versions),
        };
    }

    /// Remembers the content of a file.
    pub(super) fn learn(&mut self, file: DiskFile, rules: &DiskRules) {
        let slot = rules.slot(&file.path);
        self.note_change(&slot);
        self.disk.files.insert(slot, file);
    }

    fn note_change(&mut self, slot: &FolderPath) {
        if let Some(changed) = &mut self.changed {
            changed.insert(slot.clone());
        }
    }

    /// Returns the files that the folder has with their content.
    pub(super) fn whole_files(&self) -> impl Iterator<Item = &AgreedFile> {
        let files = self.records.agreed.values();
        files.filter(|file| file.form == FileForm::Whole)
    }
}

/// Returns an agreed file as the next scan will find it.
fn as_found(file: &AgreedFile) -> DiskFile {
    DiskFile {
        path: file.path.clone(),
        facts: file.facts,
        form: file.form,
        content: Some(file.content),
        is_settled: !file.is_fresh,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(text: &str) -> FolderPath {
        FolderPath::new(text.as_bytes()).unwrap()
    }

    fn file(name: &str, bytes: u64) -> DiskFile {
        DiskFile {
            path: path(name),
            facts: FileFacts {
                bytes,
                ..FileFacts::default()
            },
            form: FileForm::Whole,
            content: None,
            is_settled: true,
        }
    }

    fn scan(state: &mut FolderState, part: ScannedPart, files: &[(&str, u64)]) {
        let files = files.iter().map(|(name, bytes)| file(name, *bytes));
        let found = ScannedFiles {
            part,
            files: files.collect(),
            ..ScannedFiles::default()
        };
        state.end_scan(found, &DiskRules::default());
    }

    fn names(state: &FolderState) -> Vec<String> {
        state.disk.files.keys().map(ToString::to_string).collect()
    }

    #[test]
    fn a_scan_does_not_overrule_a_later_step() {
        let (mut state, rules) = (FolderState::default(), DiskRules::default());
        state.begin_scan();
        let agreed = |name: &str, is_leaving| AgreedFile {
            path: path(name),
            name: path(name),
            versions: Vec::new(),
            content: Content {
                hash: [7; 32],
                bytes: 1,
            },
            facts: FileFacts::default(),
            form: FileForm::Whole,
            wish: None,
            is_leaving,
            is_fresh: false,
        };
        for record in [
            FolderRecord::Placing(agreed("new", false)),
            FolderRecord::Agreed(agreed("new", false)),
            FolderRecord::Agreed(agreed("old", true)),
            FolderRecord::Gone(path("old")),
            // These files were not changed by the folder itself.
            FolderRecord::Agreed(agreed("deleted", false)),
            FolderRecord::Gone(path("other")),
        ] {
            state.apply(record, &rules);
        }
        scan(&mut state, ScannedPart::all(), &[("old", 1), ("other", 1)]);
        assert_eq!(names(&state), ["new", "other"]);
    }

    #[test]
    fn a_scan_of_a_part_leaves_the_rest_as_it_is() {
        let mut state = FolderState::default();
        let all = [("a/1", 1), ("a/b/1", 1), ("a/b/c/1", 1), ("c", 1)];
        scan(&mut state, ScannedPart::all(), &all);
        let flat = ScannedPart {
            flat: [Some(path("a"))].into(),
            ..ScannedPart::default()
        };
        scan(&mut state, flat, &[("a/2", 2)]);
        assert_eq!(names(&state), ["a/2", "a/b/1", "a/b/c/1", "c"]);
        let deep = ScannedPart {
            deep: [Some(path("a/b"))].into(),
            ..ScannedPart::default()
        };
        scan(&mut state, deep, &[("a/b/c/2", 2)]);
        assert_eq!(names(&state), ["a/2", "a/b/c/2", "c"]);
    }

    #[test]
    fn a_write_is_in_the_tree_at_once() {
        let mut state = FolderState::default();
        let version = |number: u64| FileVersion {
            id: VersionId {
                writer: [1; 8],
                number,
            },
            content: Content {
                hash: [7; 32],
                bytes: 1,
            },
            modified_ms: 0,
            executable: false,
        };
        let [first, second, third] = [1, 2, 3].map(version);
        state.note_versions(path("a"), vec![first, second]);
        state.note_write((&path("a"), third.id), &[first.id], Some(third));
        assert_eq!(state.mesh[&path("a")], [third, second]);
        let fourth = version(4).id;
        state.note_write((&path("a"), fourth), &[second.id, third.id], None);
        assert!(state.mesh.is_empty() && state.written[&path("a")] == fourth);
        state.note_versions(path("a"), Vec::new());
        assert!(state.written.is_empty());
    }

    #[test]
    fn the_content_of_an_unchanged_file_stays_known() {
        let (mut state, rules) = (FolderState::default(), DiskRules::default());
        let content = Some(Content {
            hash: [7; 32],
            bytes: 1,
        });
        for name in ["a", "b"] {
            let file = file(name, 1);
            state.learn(DiskFile { content, ..file }, &rules);
        }
        scan(&mut state, ScannedPart::all(), &[("a", 1), ("b", 2)]);
        let contents = state.disk.files.values().map(|file| file.content);
        assert_eq!(contents.collect::<Vec<_>>(), [content, None]);
    }
}
