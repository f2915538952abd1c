//! A client that replays the typing of an author.

use std::rc::Rc;

use meshwork_crdt::{ActorSeed, CausalContext, Document, Op, Text};
use meshwork_node::traces::Trace;
use meshwork_sync::Key;

use super::typing::SLOT;
use super::{Effect, Oracle};

/// A recorded history, and the part of it that is already written.
#[derive(Debug)]
pub(super) struct History {
    key: Key,
    trace: Rc<Trace>,
    text: Text,
    next: usize,
    /// The commit that has not been acknowledged yet.
    open: Option<(Op, Effect)>,
}

impl History {
    pub(super) fn new(key: Key, trace: Rc<Trace>, actor: ActorSeed) -> Self {
        let text = Text::open(&Document::default(), &CausalContext::default(), actor);
        Self {
            key,
            trace,
            text,
            next: 0,
            open: None,
        }
    }

    pub(super) const fn key(&self) -> &Key {
        &self.key
    }

    /// The next commit to write: the open one, or one with up to this many further transactions.
    /// `None` at the end of the history.
    pub(super) fn commit(&mut self, oracle: &Oracle, transactions: usize) -> Option<(Op, Effect)> {
        if self.open.is_none() {
            let end = (self.next + transactions).min(self.trace.transactions.len());
            for txn in self.trace.transactions.get(self.next..end)? {
                for patch in &txn.patches {
                    self.text
                        .splice(patch.at, patch.delete, &patch.insert)
                        .ok()?;
                }
            }
            self.next = end;
            let chunk = self.text.commit()?;
            let number = oracle.add_commit(&self.key, &self.text.text());
            self.open = Some((Op::Chunk(chunk), Effect::Commit(SLOT, number)));
        }
        self.open.clone()
    }

    /// Records that the open commit is stored.
    pub(super) fn go_on(&mut self) {
        self.open = None;
    }
}
