//! The plan of a replay: the editor that makes each transaction, and the work that it must have
//! merged before.

use std::collections::BTreeSet;

use super::Trace;
use super::commits::ReplayTrace;

/// The plan for the replay of a history.
///
/// If an author continues from a state that does not include all of its own work, the history has
/// forked. The fork gets its own editor.
#[derive(Debug, Default)]
pub(super) struct ReplayPlan {
    pub(super) steps: Vec<TransactionStep>,
    pub(super) editors: Vec<EditorPlan>,
}

/// The replay of one transaction.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct TransactionStep {
    /// The editor that makes the transaction.
    pub(super) editor: usize,
    /// The number of transactions that this editor has then made.
    pub(super) count: usize,
    /// The work that the editor merges first: for each other editor, a number of transactions from
    /// the first one on.
    pub(super) follow: Vec<(usize, usize)>,
}

/// One branch of the work of an author.
#[derive(Debug)]
pub(super) struct EditorPlan {
    agent: usize,
    /// The numbers of transactions after which other editors merge this work. A change must end
    /// there.
    pub(super) cuts: BTreeSet<usize>,
    /// The last step of this editor.
    pub(super) last_step: usize,
    count: usize,
}

/// For each editor, the number of its transactions that a state includes.
type SeenCounts = Vec<usize>;

/// The largest number of editors in one history. Each one has a copy of the document while it
/// works.
const EDITORS_MAX: usize = 1_024;
/// The largest number of counts in all states together. Each takes 8 bytes.
const SEEN_MAX: usize = 1 << 25;

impl ReplayPlan {
    pub(super) fn new(trace: &Trace) -> Result<Self, ReplayTrace> {
        let mut plan = Self::default();
        let mut states: Vec<SeenCounts> = Vec::with_capacity(trace.transactions.len());
        let mut numbers = 0_usize;
        for (index, txn) in trace.transactions.iter().enumerate() {
            let mut seen = SeenCounts::new();
            for state in txn.parents.iter().filter_map(|parent| states.get(*parent)) {
                join(&mut seen, state);
            }
            let editor = plan.editor_for(txn.agent, &seen)?;
            let before = plan.last_state(editor, &states);
            let follow = plan.follow(editor, before, &seen);
            seen.resize(seen.len().max(editor + 1), 0);
            let entry = plan.editors.get_mut(editor);
            if let (Some(entry), Some(seen)) = (entry, seen.get_mut(editor)) {
                entry.count += 1;
                entry.last_step = index;
                *seen = entry.count;
                plan.steps.push(TransactionStep {
                    editor,
                    count: entry.count,
                    follow,
                });
            }
            numbers += seen.len();
            if numbers > SEEN_MAX {
                return Err(ReplayTrace::TooConcurrent);
            }
            states.push(seen);
        }
        Ok(plan)
    }

    /// Returns an editor of this author with no work beyond the state, or a new one.
    fn editor_for(&mut self, agent: usize, seen: &SeenCounts) -> Result<usize, ReplayTrace> {
        let fits = |(index, editor): (usize, &EditorPlan)| {
            let all = seen.get(index).is_some_and(|count| *count == editor.count);
            (editor.agent == agent && all).then_some(index)
        };
        if let Some(index) = self.editors.iter().enumerate().find_map(fits) {
            return Ok(index);
        }
        if self.editors.len() == EDITORS_MAX {
            return Err(ReplayTrace::TooConcurrent);
        }
        self.editors.push(EditorPlan {
            agent,
            cuts: BTreeSet::new(),
            last_step: 0,
            count: 0,
        });
        Ok(self.editors.len() - 1)
    }

    /// Returns the last state of an editor, if the editor has begun.
    fn last_state<'a>(&self, editor: usize, states: &'a [SeenCounts]) -> &'a [usize] {
        let entry = self.editors.get(editor).filter(|entry| entry.count > 0);
        let state = entry.and_then(|entry| states.get(entry.last_step));
        state.map_or(&[], Vec::as_slice)
    }

    fn follow(
        &mut self,
        editor: usize,
        before: &[usize],
        seen: &SeenCounts,
    ) -> Vec<(usize, usize)> {
        let mut follow = Vec::new();
        for (other, &count) in seen.iter().enumerate() {
            let known = before.get(other).copied().unwrap_or_default();
            if other != editor && count > known {
                follow.push((other, count));
                if let Some(entry) = self.editors.get_mut(other) {
                    entry.cuts.insert(count);
                }
            }
        }
        follow
    }
}

fn join(seen: &mut SeenCounts, other: &SeenCounts) {
    seen.resize(seen.len().max(other.len()), 0);
    for (mine, theirs) in seen.iter_mut().zip(other) {
        *mine = (*mine).max(*theirs);
    }
}

#[cfg(test)]
mod tests {
    use super::super::Transaction;
    use super::*;

    fn trace(transactions: &[(usize, &[usize])]) -> Trace {
        let transactions = transactions.iter().map(|(agent, parents)| Transaction {
            parents: parents.to_vec(),
            agent: *agent,
            patches: Vec::new(),
        });
        Trace {
            end: String::new(),
            agents: 9,
            transactions: transactions.collect(),
        }
    }

    #[test]
    fn an_author_who_forks_gets_a_second_editor() {
        let plan =
            ReplayPlan::new(&trace(&[(0, &[]), (0, &[0]), (0, &[0]), (0, &[1, 2])])).unwrap();
        let editors: Vec<usize> = plan.steps.iter().map(|step| step.editor).collect();
        assert_eq!(editors, [0, 0, 1, 0]);
        assert_eq!(plan.steps[2].follow, [(0, 1)]);
        assert_eq!(plan.steps[3].follow, [(1, 1)]);
        assert!(plan.editors[0].cuts.contains(&1));
    }

    #[test]
    fn what_was_taken_over_is_not_taken_over_again() {
        let plan = ReplayPlan::new(&trace(&[(0, &[]), (1, &[0]), (1, &[1]), (0, &[2])])).unwrap();
        let follow: Vec<_> = plan.steps.iter().map(|step| step.follow.clone()).collect();
        assert_eq!(follow, [vec![], vec![(0, 1)], vec![], vec![(1, 2)]]);
    }

    #[test]
    fn a_history_of_forks_only_is_refused() {
        let forks: Vec<(usize, &[usize])> = vec![(0, &[]); EDITORS_MAX + 1];
        assert!(matches!(
            ReplayPlan::new(&trace(&forks)),
            Err(ReplayTrace::TooConcurrent)
        ));
    }
}
