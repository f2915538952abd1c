//! Waits for the second half of a rename on another machine.
//!
//! Such a rename arrives as a new file and a deletion, in any order. If both are in the same plan,
//! the file only moves. Otherwise its content would be copied, and the old file would go to the trash.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meshwork_folder::{Content, DiskRules, FileForm, FolderPath, Removal, Step};
use tokio::time::Instant;

use super::content::is_short;
use super::state::FolderState;

/// The places of steps that may be one half of a rename, each with the time of its first plan.
#[derive(Debug, Default)]
pub(super) struct PossibleRenames {
    since: BTreeMap<FolderPath, Instant>,
    /// When the latest half has arrived. The halves of a renamed directory arrive in a long stream.
    latest: Option<Instant>,
}

/// The pause in the stream after which a step is carried out, and its longest wait.
const PAUSE: Duration = Duration::from_secs(2);
const WAIT_MAX: Duration = Duration::from_secs(30);

impl PossibleRenames {
    /// Takes the steps out of a plan that may be a part of a rename. `halves` are the paths of
    /// [`halves_in`].
    pub(super) fn hold_back(
        &mut self,
        steps: &mut Vec<Step>,
        halves: &BTreeSet<FolderPath>,
        now: Instant,
    ) {
        self.since.retain(|path, _| halves.contains(path));
        for path in halves {
            self.since.entry(path.clone()).or_insert_with(|| {
                self.latest = Some(now);
                now
            });
        }

        let waits = |path: &FolderPath| {
            let since = self.since.get(path);
            since.is_some_and(|since| self.due_at(*since) > now)
        };
        steps.retain(|step| !place_of(step).is_some_and(waits));
    }

    /// Returns when a step has waited long enough, after another time.
    pub(super) fn due_after(&self, time: Instant) -> Option<Instant> {
        let due = self.since.values().map(|since| self.due_at(*since));
        due.filter(|until| *until > time).min()
    }

    fn due_at(&self, since: Instant) -> Instant {
        (self.latest.unwrap_or(since) + PAUSE).min(since + WAIT_MAX)
    }
}

/// Returns the places of new files with a content that the folder has had, and of deleted files.
pub(super) fn halves_in(
    steps: &[Step],
    state: &FolderState,
    rules: &DiskRules,
) -> BTreeSet<FolderPath> {
    let is_half = |step: &&Step| {
        if let Step::Show(new) = step {
            let content = &new.version.content;
            // A short file that returns to an earlier version is not worth a wait.
            let is_revert = new.over.is_some() && is_short(content.bytes);
            return new.form == FileForm::Whole
                && !new.is_fetched
                && !is_revert
                && *content != Content::DIRECTORY
                && state.past.has_had_content(content);
        }

        let Step::Remove(file, Removal::Trash) = step else {
            return false;
        };
        let known = state.records.agreed.get(&rules.slot(&file.path));
        known.is_some_and(|it| {
            it.content != Content::DIRECTORY && !state.mesh.contains_key(&it.name)
        })
    };
    let halves = steps.iter().filter(is_half).filter_map(place_of);
    halves.cloned().collect()
}

const fn place_of(step: &Step) -> Option<&FolderPath> {
    match step {
        Step::Show(new) => Some(&new.to),
        Step::Remove(file, _) => Some(&file.path),
        Step::Agree(_)
        | Step::Forget(_)
        | Step::Read(_)
        | Step::Send(_)
        | Step::Delete(_)
        | Step::Move(_)
        | Step::SetMode(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use meshwork_folder::{DiskFile, FolderRecord, NewFile, ShownVersion};

    use super::super::state::tests::agreed;
    use super::*;

    fn path(text: &str) -> FolderPath {
        FolderPath::new(text.as_bytes()).unwrap()
    }

    fn show(to: &str, content: Content) -> Step {
        Step::Show(NewFile {
            to: path(to),
            name: path(to),
            version: ShownVersion {
                ids: Vec::new(),
                content,
                modified_ms: 0,
                executable: false,
            },
            form: FileForm::Whole,
            is_fetched: false,
            over: None,
            aside: None,
        })
    }

    #[test]
    fn both_halves_of_a_rename_wait_while_further_halves_arrive() {
        let (mut state, rules) = (FolderState::default(), DiskRules::default());
        let old = agreed(path("old"));
        state.apply(FolderRecord::Agreed(old.clone()), &rules);
        let other = Content {
            hash: [9; 32],
            ..old.content
        };
        let deleted = DiskFile {
            path: path("old"),
            ..DiskFile::marker(&path("any"))
        };
        let all = vec![
            show("new", other),
            show("renamed", old.content),
            Step::Remove(deleted, Removal::Trash),
        ];
        let mut halves = halves_in(&all, &state, &rules);
        assert_eq!(halves, [path("old"), path("renamed")].into());

        let (mut renames, begun) = (PossibleRenames::default(), Instant::now());
        let mut left_after = |seconds, halves: &BTreeSet<FolderPath>| {
            let mut steps = all.clone();
            renames.hold_back(&mut steps, halves, begun + Duration::from_secs(seconds));
            steps.len()
        };
        for second in 0..30 {
            halves.insert(path(&second.to_string()));
            assert_eq!(left_after(second, &halves), 1);
        }
        assert_eq!(left_after(30, &halves), 3);
    }
}
