//! Bounds the memory of a plan, which has a step for each file in the first sync of a folder.

use std::cell::Cell;
use std::collections::BTreeMap;

use meshwork_folder::{FolderPath, Step};

use super::content::is_short;
use super::patterns::is_for_patterns;

/// Counts the steps of one plan that read, send or show a file.
#[derive(Debug)]
pub(super) struct PlanRoom<'a> {
    /// The steps for these paths always have room, so that they cannot crowd out all others.
    failed: &'a BTreeMap<FolderPath, String>,
    sends: Cell<usize>,
    short: Cell<usize>,
    long: Cell<usize>,
    omitted: Cell<OmittedSteps>,
}

/// The steps that were left to later plans.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct OmittedSteps {
    pub(super) count: usize,
    /// The number of bytes that they read or fetch.
    pub(super) bytes: u64,
}

/// Maximum number of steps in a plan that send a file, of other steps with a short content, and of
/// those with a long one.
const STEPS_MAX: usize = 1 << 15;

impl<'a> PlanRoom<'a> {
    pub(super) fn new(failed: &'a BTreeMap<FolderPath, String>) -> Self {
        Self {
            failed,
            sends: Cell::default(),
            short: Cell::default(),
            long: Cell::default(),
            omitted: Cell::default(),
        }
    }

    /// Counts a step, and returns whether the plan has room for it.
    pub(super) fn admit(&self, step: &Step) -> bool {
        if is_for_patterns(step) || step.places().iter().any(|it| self.failed.contains_key(*it)) {
            return true;
        }
        let steps = match (matches!(step, Step::Send(_)), is_short(step.bytes())) {
            (true, _) => &self.sends,
            (false, true) => &self.short,
            (false, false) => &self.long,
        };
        steps.update(|steps| steps + 1);
        let has_room = steps.get() <= STEPS_MAX;
        if !has_room {
            self.omitted.update(|omitted| OmittedSteps {
                count: omitted.count + 1,
                bytes: omitted.bytes + step.bytes(),
            });
        }
        has_room
    }

    pub(super) fn omitted(&self) -> OmittedSteps {
        self.omitted.get()
    }
}

#[cfg(test)]
mod tests {
    use meshwork_folder::IGNORE_FILE;

    use super::*;
    use crate::queue::tests::read;

    #[test]
    fn a_full_plan_has_room_for_patterns_failed_files_and_other_sizes() {
        let failed = [(FolderPath::new(b"failed").unwrap(), String::new())].into();
        let room = PlanRoom::new(&failed);
        assert!(room.admit(&read("failed", 10)));
        assert!((0..STEPS_MAX).all(|number| room.admit(&read(&number.to_string(), 10))));
        assert!(!room.admit(&read("late", 7)));
        for step in [
            read("failed", 10),
            read(IGNORE_FILE, 10),
            read("long", 1 << 20),
        ] {
            assert!(room.admit(&step), "{step:?}");
        }
        assert_eq!(room.omitted(), OmittedSteps { count: 1, bytes: 7 });
    }
}
