//! Broken promises that clients can see.

use std::fmt;
use std::time::Duration;

use meshwork_crdt::Dot;
use meshwork_sync::Key;

use super::{Request, Seen, Slot, Write};

/// A broken promise of a mesh.
#[derive(Clone, Debug)]
pub struct Violation {
    /// The key.
    pub key: Key,
    /// The kind of the broken promise.
    pub wrong: Wrong,
    /// The read that revealed it.
    pub look: Look,
    /// The value that this read showed.
    pub seen: Seen,
    /// The writes that the broken promise concerns.
    pub writes: Vec<Write>,
}

/// The read that revealed a broken promise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Look {
    /// The read of a client, with the time of its answer.
    Live(Request, Duration),
    /// A final read from a node, when the mesh is idle.
    End {
        /// The node.
        node: u32,
    },
    /// There was no read. The answer to a write revealed the broken promise.
    Answer,
}

impl Look {
    /// Whether this read must not show a value that was removed through a node and was known there.
    ///
    /// A node that has received a removal may still show a value that the removing node had already
    /// lost. Only the earlier removal, which caused that loss, removes the value from other nodes.
    pub(super) const fn tells_removals_of(&self, node: u32) -> bool {
        match self {
            Self::Live(request, _) => request.node == node,
            Self::End { .. } => true,
            Self::Answer => false,
        }
    }
}

/// The kind of a broken promise.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Wrong {
    /// A read shows a value that no client tried to write.
    NeverWritten {
        /// The place and the value.
        shown: String,
    },
    /// A read shows a write that was refused.
    Refused,
    /// A write is missing, and no other write can have removed it.
    Lost,
    /// A read shows a value that was removed.
    Back,
    /// A value is present more than once.
    Doubled,
    /// A counter is not the sum of its additions.
    Sum {
        /// The place of the counter.
        slot: Slot,
        /// The number that the read shows.
        shown: i128,
        /// The least possible number.
        least: i128,
        /// The greatest possible number.
        most: i128,
    },
    /// The text of a replayed history belongs to no commit, or to an earlier one than the last
    /// acknowledged commit.
    History {
        /// The commit to which the text belongs, if any.
        shown: Option<usize>,
        /// The earliest commit that the text may show.
        least: usize,
    },
    /// A read lacks writes that an earlier read from the same node showed.
    WentBack,
    /// At the end, the nodes lack writes that a read has shown.
    Forgotten,
    /// One dot stands for two writes.
    DotReused(Dot),
    /// At the end, two nodes show different values.
    Differ {
        /// The other node.
        other: u32,
        /// The value on the other node.
        shows: Seen,
    },
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: {}", self.key, self.wrong)?;
        writeln!(f, "  {} showed {}", self.look, self.seen)?;
        if let Some(version) = &self.seen.version {
            write!(f, "  of version")?;
            for (replica, run) in version.runs() {
                write!(f, " {replica}:{}-{}", run.start(), run.end())?;
            }
            writeln!(f)?;
        }
        for write in &self.writes {
            writeln!(f, "  {write}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Look {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Live(request, end) => {
                write!(f, "{request}, answered at {:.6}s,", end.as_secs_f64())
            }
            Self::End { node } => write!(f, "in the end node {node}"),
            Self::Answer => f.write_str("an answer"),
        }
    }
}

impl fmt::Display for Wrong {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NeverWritten { shown } => write!(f, "{shown} was never written"),
            Self::Refused => f.write_str("a refused write is shown"),
            Self::Lost => f.write_str("a write is lost"),
            Self::Back => f.write_str("what was taken away is back"),
            Self::Doubled => f.write_str("something is there more than once"),
            Self::Sum {
                slot,
                shown,
                least,
                most,
            } => write!(f, "{slot} is {shown}, and should be {least} to {most}"),
            Self::History {
                shown: Some(shown),
                least,
            } => write!(
                f,
                "the text is that of commit {shown}, and should be of {least} or later"
            ),
            Self::History { shown: None, least } => {
                write!(
                    f,
                    "the text is of no commit, and should be of {least} or later"
                )
            }
            Self::WentBack => f.write_str("an earlier read of the same node had seen more"),
            Self::Forgotten => f.write_str("a state that was shown is not there in the end"),
            Self::DotReused(dot) => write!(f, "dot {dot} names two writes"),
            Self::Differ { other, shows } => write!(f, "node {other} shows {shows}"),
        }
    }
}
