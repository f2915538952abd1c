//! Replays a log of deltas in `O(n log n)` time.
//!
//! A delta that removes an element makes a join visit the whole object. Deltas are therefore joined
//! with each other first, in groups of equal size, like the runs of a merge sort.

use meshwork_crdt::Object;

/// The joins of successive groups of deltas, each with the number of its deltas.
#[derive(Debug, Default)]
pub(crate) struct JoinedDeltas(Vec<(usize, Object)>);

impl JoinedDeltas {
    pub(crate) fn push(&mut self, mut delta: Object) {
        let mut count = 1;
        while let Some((_, mut earlier)) = self.0.pop_if(|it| it.0 == count) {
            earlier.join(&delta);
            (count, delta) = (2 * count, earlier);
        }
        self.0.push((count, delta));
    }

    pub(crate) fn join_into(self, base: &mut Object) {
        self.0.iter().for_each(|(_, deltas)| base.join(deltas));
    }
}
