//! Sends the changes of users to the mesh.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use super::compare::UserChange;
use super::{DeletionQuestion, Planner};
use crate::{AgreedFile, Content, FileForm, FolderPath, NewVersion, Step};

/// The number of deleted files from which a plan asks at all.
const ASKS_FROM: usize = 3;

impl<'a> Planner<'a> {
    pub(super) fn send(&mut self) {
        let changes = mem::take(&mut self.changes);
        let changed: BTreeSet<&FolderPath> = changes.iter().map(|change| &change.name).collect();
        // A deleted version of a changed file waits for the next plan.
        let gone = mem::take(&mut self.gone);
        let gone = self.without_moved(gone);
        let gone = self
            .without_second_forms(gone)
            .into_iter()
            .filter(|file| !changed.contains(&file.name));
        let mut gone_by_content: BTreeMap<Content, Vec<&'a AgreedFile>> = BTreeMap::new();
        for file in gone {
            gone_by_content.entry(file.content).or_default().push(file);
        }
        // After a crash, only the name tells which write has reached the mesh, so it has one at a time.
        let mut names = BTreeSet::new();
        let (first, later): (Vec<_>, Vec<_>) =
            changes.iter().partition(|it| names.insert(&it.name));
        let sent = BTreeSet::from_iter(first.iter().map(|it| (&it.name, it.content)));
        for change in later {
            // The other form of a sent file needs no write, and thus no old name.
            if !sent.contains(&(&change.name, change.content)) {
                gone_by_content.remove(&change.content);
            }
        }
        for change in first {
            let known = self.view.records.agreed.get(&self.slot(&change.file.path));
            let instead_of = match known {
                Some(known) if known.name != change.name => Some(known),
                Some(_) | None => gone_by_content.get_mut(&change.content).and_then(Vec::pop),
            };
            let seen = match known.filter(|known| known.name == change.name) {
                Some(replaced) => replaced.versions.clone(),
                None if change.is_confirmed => {
                    let present = self.view.mesh.get(&change.name).into_iter().flatten();
                    present.map(|version| version.id).collect()
                }
                None => Vec::new(),
            };
            let new = NewVersion {
                file: change.file.clone(),
                content: change.content,
                name: change.name.clone(),
                executable: self.is_executable(change, instead_of),
                seen,
                instead_of: instead_of.cloned(),
            };
            self.add_transfer(Step::Send(new));
        }
        let deleted: Vec<&AgreedFile> = gone_by_content.into_values().flatten().collect();
        self.delete(deleted);
    }

    /// Returns the absent files whose versions the folder does not show in another place.
    ///
    /// A user may rename a file without changing its name in the mesh, for example by removing the
    /// ending of a placeholder. Deleting the versions of the old place would delete the file
    /// itself. The old record is therefore only dropped, once the new one exists.
    fn without_moved(&mut self, mut gone: Vec<&'a AgreedFile>) -> Vec<&'a AgreedFile> {
        if gone.is_empty() {
            return gone;
        }
        let mut adopted = BTreeSet::new();
        for step in &self.plan.steps {
            if let Step::Agree(file) = step {
                adopted.insert((file.name.clone(), file.content));
            }
        }
        gone.retain(|file| {
            let is_recorded = self.shown(&file.name).iter().any(|(slot, other)| {
                other.content == file.content && self.view.disk.files.contains_key(*slot)
            });
            if is_recorded {
                self.plan.steps.push(Step::Forget(file.path.clone()));
            }
            !is_recorded && !adopted.contains(&(file.name.clone(), file.content))
        });
        gone
    }

    /// Drops the records of absent placeholders whose whole files are absent, too. A file has both
    /// forms while it is freed or fetched, and must count as one deletion or move.
    fn without_second_forms(&mut self, mut gone: Vec<&'a AgreedFile>) -> Vec<&'a AgreedFile> {
        let whole = gone.iter().filter(|it| it.form == FileForm::Whole);
        let whole = BTreeSet::from_iter(whole.map(|it| (&it.name, &it.versions)));

        let is_second = |it: &mut &AgreedFile| {
            it.form == FileForm::Placeholder && whole.contains(&(&it.name, &it.versions))
        };
        let seconds = gone.extract_if(.., is_second);
        self.plan
            .steps
            .extend(seconds.map(|it| Step::Forget(it.path.clone())));
        gone
    }

    /// Whether the new version is a program. Where the disk cannot tell, the earlier version does.
    fn is_executable(&self, change: &UserChange<'_>, instead_of: Option<&AgreedFile>) -> bool {
        if self.view.rules.disk.has_modes && change.file.form == FileForm::Whole {
            return change.file.facts.executable;
        }
        let old = instead_of.map_or(&change.name, |old| &old.name);
        let latest = self
            .view
            .mesh
            .get(old)
            .and_then(|versions| versions.first());
        latest.is_some_and(|latest| latest.executable)
    }

    /// Deletes files in the mesh, unless they are a large part of the folder.
    fn delete(&mut self, mut deleted: Vec<&AgreedFile>) {
        // One of the new files may be the renamed one.
        deleted.retain(|file| !self.unread.contains(&file.facts.bytes));
        let of = self.view.records.agreed.len() + self.view.deleted_lately;
        let files = deleted
            .iter()
            .filter(|file| file.content != Content::DIRECTORY)
            .count();
        let lately = self.view.deleted_lately;
        let is_large =
            files > 0 && files + lately >= ASKS_FROM && 2 * (deleted.len() + lately) > of;
        if is_large && !self.view.is_deletion_confirmed {
            let deleted = deleted.iter().map(|file| file.path.clone()).collect();
            self.plan.question = Some(DeletionQuestion { deleted, of });
            return;
        }
        let steps = deleted.into_iter().map(|file| Step::Delete(file.clone()));
        self.plan.steps.extend(steps);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        DiskFile, DiskTree, FileFacts, FileVersion, FolderRecord, FolderRecords, FolderRules,
        FolderView, MeshTree, VersionId,
    };

    #[test]
    fn removing_the_ending_of_a_placeholder_deletes_nothing() {
        let path = |text: &str| FolderPath::new(text.as_bytes()).unwrap();
        let version = FileVersion {
            id: VersionId {
                writer: [1; 8],
                number: 1,
            },
            content: Content {
                hash: [7; 32],
                bytes: 1 << 20,
            },
            modified_ms: 0,
            executable: false,
        };
        let rules = FolderRules {
            on_demand_above: Some(0),
            ..FolderRules::default()
        };
        let (name, placeholder) = (path("film.mp4"), path("film.mp4.meshwork"));
        let mesh = MeshTree::from([(name.clone(), vec![version])]);
        let renamed = DiskFile {
            path: name.clone(),
            facts: FileFacts::default(),
            form: FileForm::Placeholder,
            content: Some(version.content),
            is_settled: true,
        };
        let mut disk = DiskTree::default();
        disk.files.insert(name.clone(), renamed);
        let old = AgreedFile {
            path: placeholder.clone(),
            name: name.clone(),
            versions: vec![version.id],
            content: version.content,
            facts: FileFacts::default(),
            form: FileForm::Placeholder,
            wish: None,
            is_leaving: false,
            is_fresh: false,
        };
        let writers = BTreeMap::new();
        let mut records = FolderRecords::default();
        let mut plan_after = |record| {
            records.apply(record, &rules.disk);
            let view = FolderView {
                rules: &rules,
                mesh: &mesh,
                is_mesh_complete: true,
                disk: &disk,
                records: &records,
                writers: &writers,
                deleted_lately: 0,
                is_deletion_confirmed: false,
            };
            view.plan().steps
        };
        let mut new = old.clone();
        new.path = name;
        let steps = plan_after(FolderRecord::Agreed(old));
        assert_eq!(steps, [Step::Agree(new.clone())]);
        let steps = plan_after(FolderRecord::Agreed(new));
        assert_eq!(steps, [Step::Forget(placeholder.clone())]);
        let steps = plan_after(FolderRecord::Gone(placeholder));
        assert!(matches!(&steps[..], [Step::Show(file)] if file.form == FileForm::Whole));
    }

    #[test]
    fn a_file_that_is_moved_in_both_forms_is_one_move() {
        let path = |text: String| FolderPath::new(text.as_bytes()).unwrap();
        let rules = FolderRules {
            on_demand_above: Some(0),
            ..FolderRules::default()
        };
        let (mut mesh, mut disk, mut records) = <(MeshTree, DiskTree, FolderRecords)>::default();

        for number in 1..5 {
            let id = VersionId {
                writer: [1; 8],
                number: number.into(),
            };
            let content = Content {
                hash: [number; 32],
                bytes: 1 << 20,
            };
            let name = path(format!("album/{number}"));
            let version = FileVersion {
                id,
                content,
                modified_ms: 0,
                executable: false,
            };
            mesh.insert(name.clone(), vec![version]);

            for (form, ending) in [(FileForm::Whole, ""), (FileForm::Placeholder, ".meshwork")] {
                let old = AgreedFile {
                    path: path(format!("album/{number}{ending}")),
                    name: name.clone(),
                    versions: vec![id],
                    content,
                    facts: FileFacts::default(),
                    form,
                    wish: None,
                    is_leaving: false,
                    is_fresh: false,
                };
                records.apply(FolderRecord::Agreed(old), &rules.disk);

                let moved = DiskFile {
                    path: path(format!("trip/{number}{ending}")),
                    facts: FileFacts::default(),
                    form,
                    content: Some(content),
                    is_settled: true,
                };
                disk.files.insert(moved.path.clone(), moved);
            }
        }

        let view = FolderView {
            rules: &rules,
            mesh: &mesh,
            is_mesh_complete: true,
            disk: &disk,
            records: &records,
            writers: &BTreeMap::new(),
            deleted_lately: 0,
            is_deletion_confirmed: false,
        };
        let plan = view.plan();
        let is_move = |it: &&Step| matches!(it, Step::Send(new) if new.instead_of.is_some());
        assert_eq!(plan.steps.iter().filter(is_move).count(), 4, "{plan:?}");
        assert_eq!(plan.question, None);
    }
}
