//! The size of the pieces of a file. Changes of state wait behind one piece at most.

use std::time::Duration;

/// Adapts the size of pieces to the speed of the line.
#[derive(Debug)]
pub(crate) struct PieceSize {
    pub(crate) bytes: u32,
    bytes_max: u32,
    goal: Duration,
    fastest: Duration,
}

pub(crate) const PIECE_BYTES_MIN: u32 = 8 << 10;

impl PieceSize {
    /// Aims at pieces that take between the `goal` and its double.
    pub(crate) const fn new(bytes_max: u32, goal: Duration) -> Self {
        Self {
            bytes: PIECE_BYTES_MIN,
            bytes_max,
            goal,
            fastest: Duration::MAX,
        }
    }

    pub(crate) fn adapt(&mut self, took: Duration) {
        self.fastest = self.fastest.min(took);

        // On a long line, the round trip must not take most of the time.
        let goal = self.goal.max(self.fastest.saturating_mul(3));
        if took < goal {
            self.bytes = self.bytes_max.min(2 * self.bytes);
        } else if took > goal.saturating_mul(2) {
            self.bytes = PIECE_BYTES_MIN.max(self.bytes / 2);
        }
    }
}
