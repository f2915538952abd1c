//! Waits for the second half of a rename on another machine.
//!
//! Such a rename arrives as a new file and a deletion, one shortly after the other. If both are in
//! the same plan, the file only moves. Otherwise its content would be copied.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meshwork_folder::{AgreedFile, Content, FileForm, FolderPath, Step};
use tokio::time::Instant;

use crate::file_value::INLINE_BYTES_MAX;

/// New files with content that the folder has under another name.
#[derive(Debug, Default)]
pub(super) struct PossibleRenames(BTreeMap<FolderPath, Instant>);

/// The time for the deletion to arrive.
const WAITS_FOR: Duration = Duration::from_secs(2);

impl PossibleRenames {
    /// Takes the steps out of a plan that may be a part of a rename. `copies` are the paths of
    /// [`copies_in`].
    pub(super) fn hold_back(
        &mut self,
        steps: &mut Vec<Step>,
        copies: &BTreeSet<FolderPath>,
        now: Instant,
    ) {
        self.0.retain(|path, _| copies.contains(path));
        for path in copies {
            self.0.entry(path.clone()).or_insert(now + WAITS_FOR);
        }
        let waits = |path: &FolderPath| self.0.get(path).is_some_and(|until| *until > now);
        steps.retain(|step| !matches!(step, Step::Show(new) if waits(&new.to)));
    }

    /// Returns when a new file has waited long enough, after another time.
    pub(super) fn due_after(&self, time: Instant) -> Option<Instant> {
        self.0.values().copied().filter(|until| *until > time).min()
    }
}

/// Returns the new files in a plan with content that the folder has under another name.
pub(super) fn copies_in<'a>(
    steps: &[Step],
    agreed: impl Iterator<Item = &'a AgreedFile>,
) -> BTreeSet<FolderPath> {
    let mut new: BTreeMap<Content, Vec<&FolderPath>> = BTreeMap::new();
    for step in steps {
        if let Step::Show(file) = step
            && file.form == FileForm::Whole
            && file.version.content.bytes > INLINE_BYTES_MAX as u64
        {
            new.entry(file.version.content).or_default().push(&file.to);
        }
    }
    if new.is_empty() {
        return BTreeSet::new();
    }
    let whole = agreed.filter(|file| file.form == FileForm::Whole);
    let copies = whole.filter_map(|file| new.get(&file.content));
    copies.flatten().map(|path| (*path).clone()).collect()
}

#[cfg(test)]
mod tests {
    use meshwork_folder::{FileFacts, NewFile, ShownVersion};

    use super::*;

    fn path(text: &str) -> FolderPath {
        FolderPath::new(text.as_bytes()).unwrap()
    }

    fn show(to: &str, number: u8, bytes: u64) -> Step {
        Step::Show(NewFile {
            to: path(to),
            name: path(to),
            version: ShownVersion {
                ids: Vec::new(),
                content: content(number, bytes),
                modified_ms: 0,
                executable: false,
            },
            form: FileForm::Whole,
            is_fetched: false,
            over: None,
            aside: None,
        })
    }

    const fn content(number: u8, bytes: u64) -> Content {
        Content {
            hash: [number; 32],
            bytes,
        }
    }

    #[test]
    fn only_long_files_with_known_content_wait() {
        let mut steps = vec![
            show("renamed", 1, 1 << 20),
            show("new", 2, 1 << 20),
            show("short", 3, 10),
        ];
        let agreed = [(1, 1 << 20), (3, 10)].map(|(number, bytes)| AgreedFile {
            path: path("old"),
            name: path("old"),
            versions: Vec::new(),
            content: content(number, bytes),
            facts: FileFacts::default(),
            form: FileForm::Whole,
            wish: None,
            is_leaving: false,
            is_fresh: false,
        });
        let copies = copies_in(&steps, agreed.iter());
        assert_eq!(copies, [path("renamed")].into());
        let (mut renames, now, all) = (PossibleRenames::default(), Instant::now(), steps.clone());
        renames.hold_back(&mut steps, &copies, now);
        assert_eq!(steps, all[1..]);
        let due = renames.due_after(now).unwrap();
        let mut steps = all.clone();
        renames.hold_back(&mut steps, &copies, due);
        assert_eq!((steps, renames.due_after(due)), (all, None));
    }
}
