//! Decides whether this node is still a member when others refuse it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use meshwork_base::admission::{Certificate, Credential};
use meshwork_membership::NodeId;

/// The members that report that this node was removed.
///
/// One lying member must not be able to stop a node. So a report is accepted at once only from a
/// member of the node's certificate chain. Otherwise it takes reports from two members, or from all
/// if fewer are known, and no member may accept the node for a while.
///
/// The driver also believes a server or voter of another zone, because a standby site may consist of
/// a single machine. Such a member has the right to remove this node in any case.
#[derive(Debug)]
pub(super) struct Doubt {
    sponsors: BTreeSet<NodeId>,
    removed_by: BTreeSet<NodeId>,
    since: Option<Instant>,
}

impl Doubt {
    pub(super) fn new(sponsors: BTreeSet<NodeId>) -> Self {
        Self {
            sponsors,
            removed_by: BTreeSet::new(),
            since: None,
        }
    }

    /// Records that a member has accepted this node.
    pub(super) fn clear(&mut self) {
        self.since = None;
    }

    /// Records that a member refuses this node because it was removed. Returns whether to believe
    /// this.
    pub(super) fn is_removed(&mut self, by: NodeId, others: usize) -> bool {
        if self.removed_by.len() < ENOUGH {
            self.removed_by.insert(by);
        }
        let since = self.since.get_or_insert_with(Instant::now);
        let enough = self.removed_by.len() >= others.clamp(1, ENOUGH);
        self.sponsors.contains(&by) || (enough && since.elapsed() >= PATIENCE)
    }
}

/// The certificate chain of a node: the member that admitted it, that member's issuer, and so on up
/// to the founder.
pub(crate) fn sponsors(credential: &Credential) -> BTreeSet<NodeId> {
    let above = credential.certificates().iter().skip(1);
    above.map(Certificate::subject).collect()
}

const ENOUGH: usize = 2;
/// How long the node waits for a member that still accepts it.
const PATIENCE: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_stranger_is_not_believed_and_a_sponsor_is() {
        let id = |n| NodeId::from_bytes([n; 32]);
        let mut doubt = Doubt::new(BTreeSet::from([id(1)]));
        assert!(!doubt.is_removed(id(2), 4));
        assert!(!doubt.is_removed(id(2), 4));
        assert!(doubt.is_removed(id(1), 4));
    }
}
