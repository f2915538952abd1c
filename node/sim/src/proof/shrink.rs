//! Finds the fewest faults with which a run still fails.
//!
//! Source: Zeller, Hildebrandt, "Simplifying and isolating failure-inducing input", TSE 2002
//! (ddmin). Where we differ: a run that fails in another way than the first one does not count,
//! because it would lead to a different bug.

use std::mem::discriminant;
use std::rc::Rc;
use std::time::Duration;

use meshwork_node::traces::Trace as History;

use super::run::{Keep, Outcome, Plan};
use super::schedule::Planned;
use crate::violation::Violation;

/// A reduced plan that still fails, and its outcome.
#[derive(Debug, Clone)]
pub struct Shrunken {
    /// The reduced plan.
    pub plan: Plan,
    /// The faults that are left, by their index in the original plan.
    pub kept: Vec<usize>,
    /// The outcome of the reduced plan.
    pub outcome: Outcome,
    /// The number of runs that the reduction took.
    pub runs: usize,
}

impl Plan {
    /// The same plan with only the faults at these indexes.
    #[must_use]
    pub fn keeping(&self, kept: &[usize]) -> Self {
        let faults = kept.iter().filter_map(|place| self.faults.get(*place));
        Self {
            faults: faults.cloned().collect(),
            ..self.clone()
        }
    }

    /// Removes faults and time while the run still fails in the same way as `outcome`, with at most
    /// `runs_max` runs.
    ///
    /// Returns `None` if the outcome was good.
    #[must_use]
    pub fn shrink(
        &self,
        outcome: Outcome,
        history: Option<&Rc<History>>,
        runs_max: usize,
    ) -> Option<Shrunken> {
        let violation = outcome.violation.clone()?;
        let mut found = Shrunken {
            plan: self.clone(),
            kept: (0..self.faults.len()).collect(),
            outcome,
            runs: 0,
        };
        found.end_sooner(&violation, history);
        let mut parts = 2;
        while found.kept.len() > 1 && found.runs < runs_max {
            let size = found.kept.len().div_ceil(parts);
            let less = (0..parts).find_map(|part| {
                let kept = found.kept.iter().enumerate();
                let kept = kept.filter(|(place, _)| place / size != part);
                let kept: Vec<usize> = kept.map(|(_, fault)| *fault).collect();
                let shorter = kept.len() < found.kept.len() && found.runs < runs_max;
                (shorter && found.fails(self, &violation, history, kept)).then_some(())
            });
            if less.is_some() {
                parts = parts.saturating_sub(1).max(2);
            } else if size <= 1 {
                break;
            } else {
                parts = (parts * 2).min(found.kept.len());
            }
        }
        if found.kept.len() == 1 {
            found.fails(self, &violation, history, Vec::new());
        }
        Some(found)
    }
}

impl Shrunken {
    /// Keeps only these faults, if the run still fails with them.
    fn fails(
        &mut self,
        whole: &Plan,
        violation: &Violation,
        history: Option<&Rc<History>>,
        kept: Vec<usize>,
    ) -> bool {
        let plan = Plan {
            lasts: self.plan.lasts,
            ..whole.keeping(&kept)
        };
        self.runs += 1;
        let outcome = plan.run(history, Keep::Timeline);
        let same = |found: &Violation| discriminant(found) == discriminant(violation);
        let fails = outcome.violation.as_ref().is_some_and(same);
        if fails {
            self.plan = plan;
            self.kept = kept;
            self.outcome = outcome;
        }
        fails
    }

    /// Ends the load earlier. Load and faults after the failure explain nothing.
    fn end_sooner(&mut self, violation: &Violation, history: Option<&Rc<History>>) {
        let seconds = self.plan.lasts.as_secs();
        for share in [8, 4, 2] {
            let lasts = Duration::from_secs((seconds / share).max(1));
            let mut kept = self.kept.clone();
            kept.retain(|place| is_before(self.plan.faults.get(*place), lasts));
            let whole = Plan {
                lasts,
                ..self.plan.clone()
            };
            let before = std::mem::replace(&mut self.plan.lasts, lasts);
            if self.fails(&whole, violation, history, kept) {
                return;
            }
            self.plan.lasts = before;
        }
    }
}

fn is_before(planned: Option<&Planned>, end: Duration) -> bool {
    planned.is_some_and(|planned| planned.at < end)
}
