//! Comparisons of a mirror with the servers, for a user that waits.
//!
//! A mirror may have received a version from a replica on a laptop, which can be lost before it
//! reaches a server. Only a pull from the server shows that. During such a pull, the mirror queues
//! the writes that the server lacks. Replicas [sync](crate::anti_entropy::servers) instead.

use core::time::Duration;
use std::collections::BTreeMap;

use meshwork_dht::{Partition, Partitions};
use meshwork_membership::{NodeId, Time};

use crate::key::{Key, Prefix};
use crate::local_node::LocalNode;

/// The progress of the comparisons since a user began to wait.
#[derive(Debug, Default)]
pub(super) struct MirrorComparisons {
    /// Whether a user has waited since the start of this node.
    is_asked: bool,
    begun: BTreeMap<(NodeId, Prefix), MirrorComparison>,
}

/// The comparison of one mirror with one server.
#[derive(Debug)]
struct MirrorComparison {
    left: Partitions,
    /// Pulls that began earlier do not count.
    since: Time,
    next_pull: Time,
}

/// The state of a comparison.
#[derive(Debug)]
pub(super) enum ComparisonStep {
    Done,
    /// These partitions have to be pulled now.
    Pull(Box<Partitions>),
    Waiting,
}

/// The pause before a pull is repeated, because the server was in backfill or a key was refused.
const REPEAT_AFTER: Duration = Duration::from_secs(1);

impl MirrorComparisons {
    /// Discards the earlier results, because a user begins to wait.
    pub(super) fn restart(&mut self) {
        self.is_asked = true;
        self.begun.clear();
    }

    /// Returns the next step of the comparison with a server. The first call begins it.
    pub(super) fn next_step(
        &mut self,
        server: NodeId,
        mirror: &Prefix,
        node: &LocalNode,
    ) -> ComparisonStep {
        if !self.is_asked {
            return ComparisonStep::Done;
        }

        let now = node.io.now;
        let comparison = self.begun.entry((server, mirror.clone()));
        let comparison = comparison.or_insert_with(|| MirrorComparison {
            left: Partitions::all(),
            since: now,
            next_pull: now,
        });

        // The placement may have changed since the last step.
        comparison.left.retain(|it| is_compared(it, server, node));
        if comparison.left.is_empty() {
            return ComparisonStep::Done;
        }
        if now < comparison.next_pull {
            return ComparisonStep::Waiting;
        }

        comparison.next_pull = now + REPEAT_AFTER;
        ComparisonStep::Pull(Box::new(comparison.left.clone()))
    }

    /// Whether a user waits until a server has this node's version of a key.
    pub(super) fn awaits(&self, server: NodeId, key: &Key) -> bool {
        let partition = key.position().partition();
        self.begun.iter().any(|((with, mirror), comparison)| {
            *with == server && mirror.covers(key) && comparison.left.contains(partition)
        })
    }

    /// Notes that a pull has examined all keys of some partitions.
    pub(super) fn note_pulled(
        &mut self,
        server: NodeId,
        mirror: &Prefix,
        pulled: &Partitions,
        began: Time,
    ) {
        let comparison = self.begun.get_mut(&(server, mirror.clone()));
        if let Some(comparison) = comparison.filter(|it| began >= it.since) {
            comparison.left -= pulled;
        }
    }
}

/// Whether this node's mirror has to compare a partition with a server.
///
/// If all replicas are servers, each version that a replica has confirmed is on a server.
fn is_compared(partition: Partition, server: NodeId, node: &LocalNode) -> bool {
    let placement = node.holdings.placement();
    let replicas = placement.replicas(partition);
    let has_laptop = replicas.iter().any(|it| !placement.servers().contains(it));

    has_laptop && replicas.contains(&server) && !replicas.contains(&node.io.me)
}
