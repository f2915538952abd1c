//! Decides when absent files count as deleted.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use meshwork_folder::{DeletionQuestion, FolderPath, FolderPlan, Step};
use tokio::time::Instant;

/// The deletions of a user.
///
/// Some programs remove a file before they write it again, and a folder may be moved while it is
/// scanned. A file therefore counts as deleted only if a later scan does not find it either.
#[derive(Debug, Default)]
pub(super) struct UserDeletions {
    absences: BTreeMap<FolderPath, Absence>,
    /// When the next absent file has to be looked for. The runner asks after each step.
    due_at: Option<Instant>,
    /// Deletions that the user has confirmed, because they concern a large part of the folder.
    confirmed: BTreeSet<FolderPath>,
    /// The times of the latest ones without a question, which add up to one.
    latest: VecDeque<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Absence {
    since: Instant,
    /// Whether a later scan has confirmed it.
    is_sure: bool,
}

/// The time after which a file is looked for once more.
const ABSENT_FOR: Duration = Duration::from_secs(2);
/// The time for which deletions add up.
const COUNT_FOR: Duration = Duration::from_mins(10);

impl UserDeletions {
    /// Takes the deletions out of a plan that are not sure yet.
    pub(super) fn hold_back(&mut self, plan: &mut FolderPlan, now: Instant) {
        let asked = plan.question.iter();
        let asked = asked.flat_map(|question| &question.deleted);
        let deleted = plan.steps.iter().filter_map(deleted_path);
        let absent: BTreeSet<FolderPath> = asked.chain(deleted).cloned().collect();
        self.absences.retain(|path, _| absent.contains(path));
        self.confirmed.retain(|path| absent.contains(path));
        for path in absent {
            self.absences.entry(path).or_insert(Absence {
                since: now,
                is_sure: false,
            });
        }
        self.due_at = self.first_due();
        let is_sure = |path: &FolderPath| {
            let absence = self.absences.get(path);
            absence.is_some_and(|absence| absence.is_sure)
        };
        plan.steps
            .retain(|step| deleted_path(step).is_none_or(is_sure));
        plan.question
            .take_if(|question| !question.deleted.iter().all(is_sure));
    }

    /// Returns when the next absent file has to be looked for.
    pub(super) const fn due_at(&self) -> Option<Instant> {
        self.due_at
    }

    fn first_due(&self) -> Option<Instant> {
        let open = self.absences.values().filter(|absence| !absence.is_sure);
        open.map(|absence| absence.since + ABSENT_FOR).min()
    }

    /// Returns the absent files to look for.
    pub(super) fn due(&self, now: Instant) -> impl Iterator<Item = &FolderPath> {
        let is_any_due = self.due_at.is_some_and(|due| due <= now);
        let absences = self.absences.iter().take_while(move |_| is_any_due);
        let due = absences.filter(move |(_, absence)| absence.is_due(now));
        due.map(|(path, _)| path)
    }

    /// Notes that a scan, which has begun at a time, has looked for the absent files that were due.
    pub(super) fn note_scan(&mut self, begun: Instant) {
        for absence in self.absences.values_mut() {
            absence.is_sure |= absence.is_due(begun);
        }
        self.due_at = self.first_due();
    }

    /// Notes that a user wants these deletions.
    pub(super) fn confirm(&mut self, question: DeletionQuestion) {
        self.confirmed.extend(question.deleted);
    }

    pub(super) const fn confirmed(&self) -> &BTreeSet<FolderPath> {
        &self.confirmed
    }

    /// Notes that a file was deleted in the mesh.
    pub(super) fn note(&mut self, path: &FolderPath, now: Instant) {
        if !self.confirmed.contains(path) {
            self.latest.push_back(now);
        }
    }

    /// Returns the number of files that were deleted lately.
    pub(super) fn count(&mut self, now: Instant) -> usize {
        let latest = &mut self.latest;
        while latest.front().is_some_and(|at| *at + COUNT_FOR <= now) {
            latest.pop_front();
        }
        self.latest.len()
    }
}

impl Absence {
    fn is_due(&self, now: Instant) -> bool {
        !self.is_sure && self.since + ABSENT_FOR <= now
    }
}

pub(super) fn deleted_path(step: &Step) -> Option<&FolderPath> {
    match step {
        Step::Delete(file) => Some(&file.path),
        Step::Agree(_)
        | Step::Forget(_)
        | Step::Read(_)
        | Step::Send(_)
        | Step::Show(_)
        | Step::Move(_)
        | Step::SetMode(_)
        | Step::Remove(..) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(text: &str) -> FolderPath {
        FolderPath::new(text.as_bytes()).unwrap()
    }

    fn asking(names: &[&str]) -> FolderPlan {
        FolderPlan {
            question: Some(DeletionQuestion {
                deleted: names.iter().map(|name| path(name)).collect(),
                of: 5,
            }),
            ..FolderPlan::default()
        }
    }

    #[test]
    fn an_absent_file_is_looked_for_twice() {
        let (mut deletions, now) = (UserDeletions::default(), Instant::now());
        let mut plan = asking(&["a", "b"]);
        deletions.hold_back(&mut plan, now);
        assert_eq!(plan.question, None);
        let due = deletions.due_at().unwrap();
        deletions.note_scan(now);
        assert_eq!(deletions.due(now).count(), 0);
        assert_eq!(deletions.due(due).count(), 2);
        deletions.note_scan(due);
        assert_eq!(deletions.due_at(), None);
        // A further file is absent now.
        for (names, is_asked) in [(&["a", "b"][..], true), (&["a", "b", "c"], false)] {
            let mut plan = asking(names);
            deletions.hold_back(&mut plan, due);
            assert_eq!(plan.question.is_some(), is_asked);
        }
    }

    #[test]
    fn confirmed_deletions_do_not_lead_to_another_question() {
        let (mut deletions, now) = (UserDeletions::default(), Instant::now());
        deletions.confirm(asking(&["a"]).question.unwrap());
        deletions.note(&path("a"), now);
        deletions.note(&path("b"), now);
        assert_eq!(deletions.count(now), 1);
        assert_eq!(deletions.count(now + COUNT_FOR), 0);
    }
}
