//! The state of a synced folder in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::{Duration, SystemTime};

use meshwork_folder::{
    AgreedFile, ChangedPaths, Content, DeletionQuestion, DiskFile, DiskRules, DiskTree, FileFacts,
    FileForm, FileVersion, FolderPath, FolderRecord, FolderRecords, MeshTree, OldFilesQuestion,
    Subfolders, VersionId,
};

use meshwork_node::internals::transfer::FolderForm;
use meshwork_store::content::ContentId;

use super::change_times::ChangeTimes;
use super::content::{id_of, is_short};
use super::lending::LendableFiles;
use super::past::PastVersions;
use super::privacy::PrivateParts;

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
    pub(super) old_files: OldFilesQuestion,
    pub(super) progress: SyncProgress,
    /// Whether the system reports changed files.
    pub(super) is_watched: bool,
    /// The interval between two scans of the whole folder.
    pub(super) scans_every: Duration,
    /// The paths that the next plan examines.
    pub(super) differing: ChangedPaths,
    pub(super) totals: FolderTotals,
    pub(super) lendable: LendableFiles,
    pub(super) past: PastVersions,
    /// When the folder began to judge old files, and when it last found one.
    pub(super) judging: Option<(SystemTime, SystemTime)>,
    pub(super) change_times: ChangeTimes,
    /// The names in the mesh that have private parts.
    pub(super) private: BTreeMap<FolderPath, PrivateParts>,
    /// The slots of files and directories that a user may have made private.
    pub(super) made_private: BTreeSet<FolderPath>,
    /// The replica id of this node.
    pub(super) writer: [u8; 8],
    /// The slots of the long files that are not known to be delivered, each with its problem if it has one.
    pub(super) undelivered: BTreeMap<FolderPath, Option<String>>,
    /// The files that are still on the disk although their subfolder is left out, with the reasons.
    pub(super) uncleared: Vec<(FolderPath, String)>,
    /// One of the other files in such subfolders.
    pub(super) stray: Option<FolderPath>,
    /// The contents whose files have come, changed or gone since the node was last told.
    pub(super) changed_contents: Vec<ContentId>,
    /// Whether the node had no room for the copies of the latest files, so that the folder lends them.
    pub(super) lacks_room: bool,
    /// Whether the mesh has lost a version that the session of the folder has seen.
    pub(super) is_mesh_behind: bool,
    /// The old names of placeholders that have a new name already, and are deleted next.
    pub(super) renamed: BTreeSet<FolderPath>,
    /// Whether some changed keys could not be read yet.
    pub(super) has_unread: bool,
    /// Whether changed keys are being read.
    pub(super) is_reading: bool,
    /// When a plan last treated the folder as a restored backup.
    pub(super) restored_at: Option<SystemTime>,
    /// The lengths of the three trees when they were last [packed](Self::pack).
    packed: [usize; 3],
}

/// The sums over the agreed files.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FolderTotals {
    pub(super) files: u64,
    pub(super) bytes: u64,
    pub(super) placeholders: u64,
}

impl FolderTotals {
    fn count(&mut self, file: &AgreedFile, sum: fn(u64, u64) -> u64) {
        match file.form {
            _ if file.content == Content::DIRECTORY => {}
            FileForm::Whole => {
                (self.files, self.bytes) = (sum(self.files, 1), sum(self.bytes, file.content.bytes))
            }
            FileForm::Placeholder => self.placeholders = sum(self.placeholders, 1),
        }
    }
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
    /// Whether a check of the contents runs or waits for its start.
    pub(super) is_checking: bool,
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
    /// The slots of further files, which the tree of the disk describes correctly.
    pub(super) unchanged: Vec<FolderPath>,
    pub(super) left_out: Vec<(FolderPath, &'static str)>,
    /// The ignored entries.
    pub(super) ignored: Vec<FolderPath>,
    /// The files that have to be read even if their facts are unchanged.
    pub(super) doubted: BTreeSet<FolderPath>,
    pub(super) made_private: Vec<FolderPath>,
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

    /// Returns the keys of a tree that are in this part.
    fn keys_in<T>(&self, tree: &BTreeMap<FolderPath, T>) -> Vec<FolderPath> {
        let mut keys: Vec<FolderPath> = self.deep.iter().flatten().cloned().collect();
        for folder in &self.deep {
            keys.extend(below(tree, folder.as_ref()).map(|(key, _)| key.clone()));
        }
        for folder in &self.flat {
            let begin = begin_of(folder.as_ref());
            let mut next = begin.clone();
            while let Some((key, _)) = from(tree, &next).next()
                && let Some(rest) = key.as_bytes().strip_prefix(&*begin)
            {
                let name = rest.split(|byte| *byte == b'/').next().unwrap_or_default();
                // `0` follows the slash, so this skips a subfolder.
                next = [
                    begin.as_slice(),
                    name,
                    if name == rest { b"\0" } else { b"0" },
                ]
                .concat();
                keys.extend((name == rest).then(|| key.clone()));
            }
        }
        keys
    }

    pub(super) fn covers(&self, path: &FolderPath) -> bool {
        if self.deep.contains(&None) || self.flat.contains(&path.parent()) {
            return true;
        }
        let mut place = (!self.deep.is_empty()).then(|| path.clone());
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
    pub(super) fn new(
        records: FolderRecords,
        past: PastVersions,
        writer: [u8; 8],
        subfolders: Subfolders,
    ) -> Self {
        let mut state = Self {
            records,
            past,
            writer,
            lendable: LendableFiles::of(subfolders),
            ..Self::default()
        };
        for (slot, file) in &state.records.agreed {
            state.differing.add(slot);
            state.totals.count(file, u64::wrapping_add);
            state.past.add_file(file);
            state.lendable.add(slot, file);
            if !is_short(file.content.bytes) {
                state.undelivered.insert(slot.clone(), None);
            }
        }
        state
    }

    /// Begins a scan.
    pub(super) fn begin_scan(&mut self) {
        self.changed = Some(BTreeSet::new());
    }

    /// Takes over the result of a scan.
    pub(super) fn end_scan(&mut self, found: ScannedFiles, rules: &DiskRules) {
        let changed = self.changed.take().unwrap_or_default();
        let part = found.part.slots(rules);
        let mut present = found.unchanged;
        for mut file in found.files {
            file.path = self.shared(file.path);
            let slot = rules.slot(&file.path);
            present.push(slot.clone());
            if changed.contains(&slot) {
                continue;
            }
            if file.content.is_some() || !found.doubted.contains(&file.path) {
                self.remember(&slot, &mut file);
            } else if let Some(known) = self.records.agreed.get_mut(&slot) {
                known.is_fresh |= known.facts.is_same_content(&file.facts);
                self.differing.add(&slot);
            }
            if self.disk.files.get(&slot) != Some(&file) {
                self.differing.add(&slot);
                self.disk.files.insert(slot, file);
            }
        }
        present.sort_unstable();
        for slot in part.keys_in(&self.disk.files) {
            if present.binary_search(&slot).is_err()
                && !changed.contains(&slot)
                && self.disk.files.remove(&slot).is_some()
            {
                self.differing.add(&slot);
            }
        }
        self.made_private
            .extend(found.made_private.iter().map(|path| rules.slot(path)));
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
                self.note_content(&slot, Some(file));
                self.retire(&slot);
                self.totals.count(file, u64::wrapping_add);
                self.past.add_file(file);
                self.lendable.add(&slot, file);
                if self.records.placing.contains_key(&slot) {
                    self.note_change(&slot);
                    self.disk.files.insert(slot, as_found(file));
                }
            }
            FolderRecord::Gone(path) => {
                let slot = rules.slot(path);
                self.note_content(&slot, None);
                self.retire(&slot);
                let known = self.records.agreed.get(&slot);
                if known.is_none_or(|known| known.is_leaving) {
                    self.note_change(&slot);
                    self.disk.files.remove(&slot);
                }
            }
            FolderRecord::Placing(file) => self.differing.add(&rules.slot(&file.path)),
            FolderRecord::Sending(sent) => {
                self.lendable.add(&rules.slot(&sent.file.path), &sent.file)
            }
            FolderRecord::Cancelled(path) => self.end_sending(&rules.slot(path)),
        }
        self.records.apply(record, rules);
    }

    /// Notes the effect of the next record for a slot on the copies of contents.
    fn note_content(&mut self, slot: &FolderPath, new: Option<&AgreedFile>) {
        self.end_sending(slot);
        let old = self.records.agreed.get(slot);
        let offer = |it: &AgreedFile| (id_of(&it.content), it.facts, self.lendable.form_of(it));

        let offers = [old.map(offer), new.map(offer)];
        if offers.first() != offers.last() {
            let lent = offers
                .into_iter()
                .flatten()
                .filter(|it| it.2 != FolderForm::Absent);
            self.changed_contents.extend(lent.map(|it| it.0));
        }

        match new.filter(|it| !is_short(it.content.bytes)) {
            Some(new) if old.is_some_and(|it| it.content == new.content) => {}
            Some(_) => drop(self.undelivered.insert(slot.clone(), None)),
            None => drop(self.undelivered.remove(slot)),
        }
    }

    /// Ends the loan of a file that was about to be written to the mesh.
    fn end_sending(&self, slot: &FolderPath) {
        if let Some(sent) = self.records.sending.get(slot) {
            self.lendable.remove(slot, &sent.file);
            if let Some(known) = self.records.agreed.get(slot) {
                self.lendable.add(slot, known);
            }
        }
    }

    /// Updates the tree of the mesh after a write of the folder, which has replaced some versions
    /// by a new one or by none. Without this, the next plan would bring the old versions back.
    pub(super) fn note_write(
        &mut self,
        (name, id): (&FolderPath, VersionId),
        replaced: &[VersionId],
        new: Option<FileVersion>,
    ) {
        let versions = self.mesh.get(name).into_iter().flatten().copied();
        let others = versions.filter(|version| version.id != id && !replaced.contains(&version.id));
        self.note_versions(name.clone(), new.into_iter().chain(others).collect());
        self.written.insert(name.clone(), id);
    }

    /// Takes over the versions of a file that were read in the mesh.
    pub(super) fn note_versions(&mut self, name: FolderPath, mut versions: Vec<FileVersion>) {
        self.written.remove(&name);
        let before = self.mesh.get(&name).map_or(&[][..], Vec::as_slice);
        if before == versions {
            return;
        }
        let name = self.shared(name);
        self.differing.add(&name);
        versions.shrink_to_fit();
        match versions.is_empty() {
            true => self.mesh.remove(&name),
            false => self.mesh.insert(name, versions),
        };
    }

    /// Returns an equal path that shares its memory with the agreed file.
    fn shared(&self, path: FolderPath) -> FolderPath {
        let known = self.records.agreed.get_key_value(&path);
        known.map_or(path, |(slot, _)| slot.clone())
    }

    /// Rebuilds the trees that have grown by an eighth. Insertions in ascending order leave the nodes
    /// of a B-tree half empty, whereas a tree that is built at once has full nodes.
    pub(super) fn pack(&mut self) {
        fn pack<T>(tree: &mut BTreeMap<FolderPath, T>, packed: &mut usize) {
            if tree.len() > *packed + *packed / 8 {
                *tree = std::mem::take(tree).into_iter().collect();
                *packed = tree.len();
            }
        }
        let [mesh, disk, agreed] = &mut self.packed;
        pack(&mut self.mesh, mesh);
        pack(&mut self.disk.files, disk);
        pack(&mut self.records.agreed, agreed);
    }

    /// Returns the slot of a settled file that the tree of the disk has with these facts.
    pub(super) fn unchanged_slot(
        &self,
        slot: &FolderPath,
        path: &FolderPath,
        facts: &FileFacts,
    ) -> Option<FolderPath> {
        let (slot, known) = self.disk.files.get_key_value(slot)?;
        (known.is_settled && known.path == *path && known.facts == *facts).then(|| slot.clone())
    }

    pub(super) fn private_parts(&self, name: &FolderPath) -> PrivateParts {
        self.private.get(name).copied().unwrap_or_default()
    }

    pub(super) fn note_private(&mut self, name: &FolderPath, parts: PrivateParts) {
        match parts {
            PrivateParts::NONE => self.private.remove(name),
            _ => self.private.insert(name.clone(), parts),
        };
    }

    /// Whether a file has a record, also one of an unfinished step.
    pub(super) fn has_record(&self, slot: &FolderPath) -> bool {
        let records = &self.records;
        records.agreed.contains_key(slot)
            || records.placing.contains_key(slot)
            || records.sending.contains_key(slot)
    }

    /// Takes the agreed file at a slot out of the sums, before it is replaced or removed.
    fn retire(&mut self, slot: &FolderPath) {
        self.differing.add(slot);
        if let Some(known) = self.records.agreed.get(slot) {
            self.differing.add(&known.name);
            self.totals.count(known, u64::wrapping_sub);
            self.lendable.remove(slot, known);
        }
    }

    /// Remembers the content of a file.
    pub(super) fn learn(&mut self, file: DiskFile, rules: &DiskRules) {
        let slot = rules.slot(&file.path);
        self.note_change(&slot);
        self.disk.files.insert(slot, file);
    }

    fn note_change(&mut self, slot: &FolderPath) {
        self.differing.add(slot);
        if let Some(changed) = &mut self.changed {
            changed.insert(slot.clone());
        }
    }

    /// Returns the agreed files that the next plan examines.
    pub(super) fn differing_files(&self) -> impl Iterator<Item = &AgreedFile> {
        self.differing
            .iter()
            .filter_map(|slot| self.records.agreed.get(slot))
    }

    /// Returns the files that the folder has with their content.
    pub(super) fn whole_files(&self) -> impl Iterator<Item = &AgreedFile> {
        let files = self.records.agreed.values();
        files.filter(|file| file.form == FileForm::Whole)
    }
}

/// Returns the entries of a tree below a folder, or all of them.
pub(super) fn below<'a, T>(
    tree: &'a BTreeMap<FolderPath, T>,
    folder: Option<&FolderPath>,
) -> impl Iterator<Item = (&'a FolderPath, &'a T)> + use<'a, T> {
    let begin = begin_of(folder);
    from(tree, &begin).take_while(move |(key, _)| key.as_bytes().starts_with(&begin))
}

fn from<'a, T>(
    tree: &'a BTreeMap<FolderPath, T>,
    first: &[u8],
) -> impl Iterator<Item = (&'a FolderPath, &'a T)> + use<'a, T> {
    tree.range::<[u8], _>((Bound::Included(first), Bound::Unbounded))
}

fn begin_of(folder: Option<&FolderPath>) -> Vec<u8> {
    folder
        .map(|it| [it.as_bytes(), b"/"].concat())
        .unwrap_or_default()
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
pub(super) mod tests;
