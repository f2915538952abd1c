//! Classes of traffic between members.

/// A class of traffic.
///
/// Each class has its own stream and queue on every link, so that bulk transfers never delay small
/// and urgent messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Class {
    /// Messages of the membership protocol.
    Gossip,
    /// Requests, answers and deltas, and short messages of the strong group.
    Data,
    /// Backlogs of pushes, long answers, surveys, exports and snapshots.
    Bulk,
}

impl Class {
    /// All classes, the most urgent first.
    pub const ALL: [Self; 3] = [Self::Gossip, Self::Data, Self::Bulk];
}
