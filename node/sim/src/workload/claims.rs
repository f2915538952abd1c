//! The claims of a workload: the writes that a read must show.

use meshwork_sync::Level;

use super::record::{Outcome, Write};
use super::{Failure, Look, Request};

/// The placement of keys on nodes during a run. It decides which values a read must show before the
/// end.
///
/// The claims do not rely on session tokens. They rest on the copy that a client's own node has,
/// and on quorums that overlap. With any placement, a read never shows a value that no client wrote
/// or a write that was refused. At the end, all nodes show the same: everything that was
/// acknowledged or ever shown, except what was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// Every node is a replica of every key during the whole run. There are no more nodes than
    /// copies, and none joins or leaves.
    ///
    /// A read at *any* consistency level then shows all writes that were made through its node, at
    /// any level, and everything that its node has shown before. All clients of a node thus have
    /// read-your-writes and monotonic reads together, and across restarts. The read also shows
    /// writes through any node at a level that overlaps with its own: `all` overlaps with every
    /// level, and `quorum` with `quorum`.
    ///
    /// A value that was removed through the node of the read stays removed. A value that was
    /// removed through another node may appear again for a moment, beside its replacement, because
    /// changes do not arrive in the order in which they were made.
    Everywhere {
        /// The number of nodes.
        nodes: usize,
    },
    /// The replicas of a key stay the same, and some nodes are not replicas.
    ///
    /// A read at level `one` or above then shows writes through its node, if the node still has its
    /// copy or has handed it over to all replicas. It also shows writes through any node at a level
    /// that overlaps with its own. Reads through a node without a copy are not monotonic, because
    /// each of them may ask another replica.
    Fixed {
        /// The number of replicas of a key.
        replicas: usize,
    },
    /// Nodes join and leave. Before the end, only the claims that hold with any placement are
    /// checked.
    Moving,
}

impl Placement {
    /// Whether a read must show a write.
    pub(super) fn must_show(self, write: &Write, look: &Look) -> bool {
        match (self, look) {
            (_, Look::End { .. }) => write.is_kept(),
            (_, Look::Answer) | (Self::Moving, Look::Live(..)) => false,
            (Self::Everywhere { nodes }, Look::Live(request, _)) => {
                is_known(write, request) || self.meets(write, request, nodes)
            }
            (Self::Fixed { replicas }, Look::Live(request, _)) => {
                let own = write.request.node == request.node && request.level >= Level::One;
                (own && is_known(write, request)) || self.meets(write, request, replicas)
            }
        }
    }

    /// Like [`Placement::must_show`], for texts. A text shows a change only once all changes that
    /// it builds on have arrived. The node of the change had them, but another replica may lack
    /// them.
    pub(super) fn must_show_text(self, write: &Write, look: &Look) -> bool {
        match (self, look) {
            (_, Look::End { .. }) => write.is_kept(),
            (Self::Everywhere { .. }, Look::Live(request, _)) => is_known(write, request),
            (_, Look::Answer | Look::Live(..)) => false,
        }
    }

    /// Whether all nodes keep their copies. A removal has then certainly seen all writes that its
    /// node knew.
    pub(super) const fn nodes_keep_copies(self) -> bool {
        matches!(self, Self::Everywhere { .. })
    }

    /// Whether the replicas that hold the write and the replicas that the read asks must overlap.
    fn meets(self, write: &Write, request: &Request, replicas: usize) -> bool {
        let level = match &write.outcome {
            Outcome::Acknowledged => write.request.level,
            Outcome::Failed(Failure::Kept(_)) => Level::Local,
            Outcome::Pending | Outcome::Failed(_) => return false,
        };
        let before = write.end.is_some_and(|end| end <= request.start);
        before && self.copies(level, replicas) + self.copies(request.level, replicas) > replicas
    }

    fn copies(self, level: Level, replicas: usize) -> usize {
        let here = usize::from(self.nodes_keep_copies());
        level.needed(replicas).max(here)
    }
}

/// Whether the node of a request was known to hold the write when the request was made.
fn is_known(write: &Write, request: &Request) -> bool {
    let known = write.known.get(&request.node);
    known.is_some_and(|known| *known <= request.start)
}
