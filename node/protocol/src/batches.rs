//! Assigns numbers to the batches of replication, the strong group and claims, which share one store.

use std::collections::VecDeque;
use std::sync::Arc;

use meshwork_strong::Stored;
use meshwork_sync::Batch;

/// The part that submitted a batch, with its own identifier of the batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Whose {
    Replication(u64),
    Strong(Stored),
    Claims,
}

/// The batches that were lost in a failure of the store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Failed {
    /// The first batch of replication that was not stored.
    pub(super) replication: Option<u64>,
    /// Whether any batch of the strong group was lost.
    pub(super) strong: bool,
    pub(super) claims: bool,
}

/// Batches that the store has received and not yet reported as durable, in the order of submission.
#[derive(Debug, Default)]
pub(super) struct SharedBatches {
    last: u64,
    under_way: VecDeque<(u64, Whose, Arc<Batch>)>,
}

impl SharedBatches {
    /// Assigns the next number in the store to a batch. Numbers are ascending.
    pub(super) fn hand_over(&mut self, whose: Whose, batch: &Arc<Batch>) -> u64 {
        self.last += 1;
        self.under_way
            .push_back((self.last, whose, Arc::clone(batch)));
        self.last
    }

    pub(super) fn oldest(&self) -> Option<u64> {
        self.under_way.front().map(|(id, ..)| *id)
    }

    /// Returns the size of all unfinished batches.
    pub(super) fn bytes(&self) -> usize {
        self.under_way.iter().map(|(.., batch)| batch.bytes()).sum()
    }

    pub(super) fn stored(&mut self, id: u64) -> Option<Whose> {
        let (_, whose, _) = self.under_way.pop_front_if(|(first, ..)| *first == id)?;
        Some(whose)
    }

    /// Handles a batch that could not be stored. All batches after it are lost as well.
    pub(super) fn failed(&mut self, id: u64) -> Failed {
        let mut failed = Failed::default();
        while let Some((_, whose, _)) = self.under_way.pop_back_if(|(last, ..)| *last >= id) {
            match whose {
                Whose::Replication(id) => failed.replication = Some(id),
                Whose::Strong(_) => failed.strong = true,
                Whose::Claims => failed.claims = true,
            }
        }
        failed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_takes_with_it_what_was_handed_over_after_it() {
        let mut batches = SharedBatches::default();
        let first = batches.hand_over(Whose::Replication(7), &Arc::default());
        let second = batches.hand_over(Whose::Strong(Stored::Roster), &Arc::default());
        batches.hand_over(Whose::Replication(8), &Arc::default());
        batches.hand_over(Whose::Replication(9), &Arc::default());
        assert_eq!(batches.stored(first), Some(Whose::Replication(7)));
        let failed = Failed {
            replication: Some(8),
            strong: true,
            claims: false,
        };
        assert_eq!(batches.failed(second), failed);
        assert_eq!(batches.failed(second), Failed::default(), "once");
    }
}
