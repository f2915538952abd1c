//! Converts an editing history to the changes of a document, as the editors of its authors would
//! have made them.

use std::collections::VecDeque;

use meshwork_crdt::{
    ActorSeed, ApplyOp, Dot, EditText, Hlc, Merges, Object, Op, ReplicaId, Stamp, Text,
};

use super::Trace;
use super::plan::{EditorPlan, ReplayPlan, TransactionStep};

/// A commit by one author: changes of a document that were made on exactly the recorded state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceCommit {
    /// The index of the editor that made the commit. If an author continued from a state that lacks
    /// some of the author's own work, the history has another editor from there on.
    pub author: usize,
    /// Automerge changes, to be written unchanged with [`Op::Chunk`].
    pub bytes: Vec<u8>,
    /// The commits that the author has merged since its previous commit: for each other author, the
    /// number of commits from the first one on.
    pub follows: Vec<(usize, usize)>,
    /// The number of transactions of the history that this commit and the previous ones complete.
    pub transactions: usize,
}

/// The replay of a history failed.
///
/// The commits up to this point are consistent, but not the whole history.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayTrace {
    /// An edit is beyond the end of the text, so the file is damaged.
    #[error("transaction {transaction} does not fit the text that it edits")]
    Patch {
        /// The index of the transaction.
        transaction: usize,
        /// The reason.
        #[source]
        source: EditText,
    },
    /// An edit exceeds the largest chunk.
    #[error("an edit does not fit a document")]
    Chunk(#[source] ApplyOp),
    /// The history has more than 1,024 concurrent branches. In very long histories the limit is
    /// lower.
    #[error("the history has too many concurrent branches")]
    TooConcurrent,
    /// The result differs from the final text in the history.
    #[error("the final text of the history does not match its edits")]
    OtherEnd,
}

/// An iterator over the commits of a history.
///
/// Each commit follows those on which it depends. The commits are computed during the iteration.
#[derive(Debug)]
pub struct TraceCommits<'a> {
    trace: &'a Trace,
    plan: ReplayPlan,
    origin: [u8; 4],
    editors: Vec<Option<Editor>>,
    /// The commits of each editor, each with the number of its transactions up to there.
    commits: Vec<Vec<(usize, Object)>>,
    next: usize,
    ready: VecDeque<TraceCommit>,
    ended: bool,
}

/// The open document of an author.
#[derive(Debug)]
struct Editor {
    text: Text,
    object: Object,
    replica: ReplicaId,
    count: usize,
    /// The number of edits since the last commit, and of the bytes that they inserted.
    edits: usize,
    bytes: usize,
    /// The number of commits of each other editor that this one has merged.
    taken: Vec<usize>,
    /// The editors from which this one has merged commits since its last commit, each with their
    /// number.
    news: Vec<(usize, usize)>,
}

/// The number of edits in one change. A higher limit makes larger changes, and a lower one makes
/// more of them. Both cost bytes.
const COMMIT_EDITS: usize = 1_000;
/// The number of bytes that one change may insert.
const COMMIT_BYTES: usize = 64 << 10;

impl Trace {
    /// Replays the history.
    ///
    /// Each author edits a copy in exactly the state on which its transactions were made.
    ///
    /// The same history and `origin` always give the same bytes. Choose a new random `origin` for
    /// each document. Otherwise two documents that are merged later might contain the same changes.
    ///
    /// # Errors
    /// [`ReplayTrace::TooConcurrent`].
    pub fn commits(&self, origin: [u8; 4]) -> Result<TraceCommits<'_>, ReplayTrace> {
        let plan = ReplayPlan::new(self)?;
        let commits = vec![Vec::new(); plan.editors.len()];
        let editors = plan.editors.iter().map(|_| None).collect();
        Ok(TraceCommits {
            trace: self,
            plan,
            origin,
            editors,
            commits,
            next: 0,
            ready: VecDeque::new(),
            ended: false,
        })
    }
}

impl Iterator for TraceCommits<'_> {
    type Item = Result<TraceCommit, ReplayTrace>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.ended && self.ready.is_empty() {
            if let Err(error) = self.step() {
                self.ended = true;
                self.ready.clear();
                return Some(Err(error));
            }
        }
        self.ready.pop_front().map(Ok)
    }
}

impl TraceCommits<'_> {
    /// Returns the number of completed transactions, including those that only merged the work of
    /// others.
    pub(super) const fn done(&self) -> usize {
        self.next
    }

    /// Replays one transaction, or finishes after the last one.
    fn step(&mut self) -> Result<(), ReplayTrace> {
        let Some(step) = self.plan.steps.get(self.next) else {
            self.ended = true;
            return self.finish();
        };
        let number = step.editor;
        let taken = self.editors.get_mut(number).and_then(Option::take);
        let mut editor = taken.unwrap_or_else(|| Editor::new(self.origin, number));
        editor.follow(&self.commits, &step.follow);
        self.edit(&mut editor, step)?;
        let plan = self.plan.editors.get(number);
        let done = plan.is_none_or(|plan: &EditorPlan| plan.last_step == self.next);
        let cut = plan.is_some_and(|plan| plan.cuts.contains(&editor.count));
        if done || cut || editor.is_heavy() {
            self.commit(number, &mut editor)?;
        }
        self.next += 1;
        // The last editor is kept for the comparison with the final text. The others are dropped as
        // soon as they are complete.
        let last = self.next == self.plan.steps.len();
        if let (Some(place), true) = (self.editors.get_mut(number), last || !done) {
            *place = Some(editor);
        }
        Ok(())
    }

    fn edit(&self, editor: &mut Editor, step: &TransactionStep) -> Result<(), ReplayTrace> {
        let transaction = self.next;
        let txn = self.trace.transactions.get(transaction);
        for patch in txn.map_or(&[][..], |txn| &txn.patches) {
            editor
                .text
                .splice(patch.at, patch.delete, &patch.insert)
                .map_err(|source| ReplayTrace::Patch {
                    transaction,
                    source,
                })?;
            editor.edits += 1;
            editor.bytes += patch.insert.len();
        }
        editor.count = step.count;
        Ok(())
    }

    fn commit(&mut self, number: usize, editor: &mut Editor) -> Result<(), ReplayTrace> {
        (editor.edits, editor.bytes) = (0, 0);
        if let Some(part) = editor.text.commit() {
            let Some(commits) = self.commits.get_mut(number) else {
                return Ok(());
            };
            let counter = commits.len() as u64 + 1;
            let stamp = Stamp {
                dot: Dot::new(editor.replica, counter),
                claim_after: Some(counter - 1),
                hlc: Hlc::default(),
            };
            let delta = editor
                .object
                .apply(&stamp, &Op::Chunk(part.clone()), &Merges::default())
                .map_err(ReplayTrace::Chunk)?;
            editor.object.join(&delta);
            commits.push((editor.count, delta));
            self.ready.push_back(TraceCommit {
                author: number,
                bytes: part,
                follows: core::mem::take(&mut editor.news),
                transactions: self.next + 1,
            });
        }
        Ok(())
    }

    /// Compares the merge of all commits with the final text of the history.
    fn finish(&mut self) -> Result<(), ReplayTrace> {
        let last = self.plan.steps.last().map_or(0, |step| step.editor);
        let place = self.editors.get_mut(last).and_then(Option::take);
        let mut editor = place.unwrap_or_else(|| Editor::new(self.origin, last));
        let all: Vec<(usize, usize)> = (0..self.commits.len())
            .filter(|other| *other != last)
            .map(|other| (other, usize::MAX))
            .collect();
        editor.follow(&self.commits, &all);
        if editor.text.text() == self.trace.end {
            Ok(())
        } else {
            Err(ReplayTrace::OtherEnd)
        }
    }
}

impl Editor {
    /// Creates an editor. The order of editors is that in which the authors began, and determines
    /// the order of concurrent insertions at one position.
    fn new(origin: [u8; 4], number: usize) -> Self {
        let [a, b, c, d] = origin;
        let [e, f, g, h] = u32::try_from(number).unwrap_or(u32::MAX).to_be_bytes();
        let replica = ReplicaId::from_bytes([a, b, c, d, e, f, g, h]);
        let object = Object::new();
        let seed = ActorSeed::new(replica, 1);
        Self {
            text: Text::open(&Default::default(), object.version(), seed),
            object,
            replica,
            count: 0,
            edits: 0,
            bytes: 0,
            taken: Vec::new(),
            news: Vec::new(),
        }
    }

    const fn is_heavy(&self) -> bool {
        self.edits >= COMMIT_EDITS || self.bytes >= COMMIT_BYTES
    }

    /// Merges the commits of other editors in one batch, each up to a number of transactions.
    fn follow(&mut self, commits: &[Vec<(usize, Object)>], follow: &[(usize, usize)]) {
        let mut new = false;
        for &(other, count) in follow {
            self.taken.resize(self.taken.len().max(other + 1), 0);
            let (Some(theirs), Some(taken)) = (commits.get(other), self.taken.get_mut(other))
            else {
                continue;
            };
            let before = *taken;
            let open = theirs.get(before..).unwrap_or_default();
            for (_, delta) in open.iter().take_while(|(end, _)| *end <= count) {
                self.object.join(delta);
                *taken += 1;
                new = true;
            }
            if *taken > before {
                self.news.push((other, *taken));
            }
        }
        if let (Some(document), true) = (self.object.as_document(), new) {
            self.text.absorb(document, self.object.version());
        }
    }
}
