//! The latest writes that have ended the lifetime of their key, so that their answers can say so.

use std::collections::VecDeque;

use meshwork_base::locked::Locked;
use meshwork_crdt::Dot;

/// The dots of these writes.
#[derive(Debug, Default)]
pub struct EndedLifetimes(Locked<VecDeque<Dot>>);

const KEPT: usize = 256;

impl EndedLifetimes {
    pub(crate) fn note(&self, dot: Dot) {
        let mut dots = self.0.lock();
        dots.push_front(dot);
        dots.truncate(KEPT);
    }

    pub(crate) fn contains(&self, dot: Dot) -> bool {
        self.0.lock().contains(&dot)
    }
}
