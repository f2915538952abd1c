//! Waits for the second half of a rename on another machine.
//!
//! Such a rename arrives as a new file and a deletion, one shortly after the other. If both are in
//! the same plan, the file only moves. Otherwise its content would be copied.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meshwork_folder::{Content, FileForm, FolderPath, Step};
use meshwork_store::file_value::INLINE_BYTES_MAX;
use tokio::time::Instant;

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
pub(super) fn copies_in(steps: &[Step], has: impl Fn(&Content) -> bool) -> BTreeSet<FolderPath> {
    let copies = steps.iter().filter_map(|step| {
        let Step::Show(file) = step else {
            return None;
        };
        let content = &file.version.content;
        let is_long = file.form == FileForm::Whole && content.bytes > INLINE_BYTES_MAX as u64;
        (is_long && !file.is_fetched && has(content)).then(|| file.to.clone())
    });
    copies.collect()
}

#[cfg(test)]
mod tests {
    use meshwork_folder::{NewFile, ShownVersion};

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
        let copies = copies_in(&steps, |it| {
            [content(1, 1 << 20), content(3, 10)].contains(it)
        });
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
