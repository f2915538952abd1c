//! The consistency level [`Level::Auto`], with which several servers behave like one.
//!
//! A server writes to a quorum and reads from a quorum, so a read sees the earlier writes. A write
//! has to see them as well, or it could not replace or remove them:
//!
//! * A write that depends on the state of its key first fetches that state from a quorum.
//! * A put saves this round trip. A replica that has a value which the put has not replaced says so
//!   in its acknowledgement, and the caller repeats the put ([`Written::has_conflict`]).
//!
//! If too few replicas answer within [`PATIENCE`], the server answers alone, and marks the answer.
//!
//! [`Written::has_conflict`]: crate::Written::has_conflict

use core::time::Duration;

use meshwork_dht::Position;
use meshwork_membership::NodeId;

use crate::local_node::LocalNode;
use crate::request::Level;

/// The time after which a server answers without the other replicas.
pub(crate) const PATIENCE: Duration = Duration::from_millis(500);

impl LocalNode {
    pub(super) fn is_server(&self, member: &NodeId) -> bool {
        self.holdings.placement().servers().contains(member)
    }

    /// Whether another server may have acknowledged writes that this server has not received yet.
    pub(super) fn is_one_of_several_servers(&self) -> bool {
        self.is_server(&self.io.me) && self.holdings.placement().servers().len() > 1
    }

    pub(super) fn quorum(&self, position: &Position) -> usize {
        Level::Quorum.needed(self.holdings.replicas(position).len())
    }

    /// Returns the level of a write on this node. [`Level::Auto`] stays only if it has an effect.
    pub(super) fn write_level(&self, level: Level, position: &Position) -> Level {
        if level != Level::Auto {
            return level;
        }

        let quorum = self.quorum(position);
        let can_wait = quorum > 1 && self.reachable(position) >= quorum;
        if can_wait && self.is_server(&self.io.me) {
            Level::Auto
        } else {
            Level::Any
        }
    }

    /// Returns the level of a read on this node. The only server has all writes of its clients.
    pub(super) fn read_level(&self, level: Level, position: &Position) -> Level {
        if level == Level::Auto && !self.is_one_of_several_servers() {
            return Level::Any;
        }
        self.write_level(level, position)
    }

    /// Returns how long a request waits for a quorum. Replicas that have let an earlier request wait
    /// in vain delay no further one.
    pub(super) fn quorum_patience(&self, position: &Position) -> Duration {
        let replicas = self.holdings.replicas(position).iter();
        let answering = replicas.filter(|it| self.answers_promptly(it));

        if answering.count() >= self.quorum(position) {
            PATIENCE
        } else {
            Duration::ZERO
        }
    }

    /// The same for a listing, which asks the replicas of all partitions.
    pub(super) fn listing_patience(&self) -> Duration {
        let servers = self.holdings.placement().servers().iter();
        let mut others = servers.filter(|it| **it != self.io.me);

        if others.any(|it| self.answers_promptly(it)) {
            PATIENCE
        } else {
            Duration::ZERO
        }
    }

    pub(crate) fn answers_promptly(&self, member: &NodeId) -> bool {
        *member == self.io.me || !self.io.is_silent(member, PATIENCE)
    }
}
