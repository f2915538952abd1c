//! Requests of applications that concern more than one part of the node.

use core::time::Duration;

use meshwork_membership::{NodeId, State, Time};
use meshwork_strong::{
    CopyId, RecoverStrong, ResetStrong, ResumeStrong, StrongCopy, StrongError, StrongRequest,
};
use meshwork_sync::{Key, Prefix, Replication, RequestId, Undelivered};

use super::clock::Clock;
use super::node::{Node, Output};

impl Node {
    /// Returns the replication engine.
    #[must_use]
    pub const fn replication(&self) -> &Replication {
        &self.replication
    }

    /// Returns the replication engine for a request of an application, which needs no other part of
    /// the node.
    ///
    /// Call [`Node::look_at_clock`] before, and drain the outputs after it. The answer is an
    /// [`Output::Replication`].
    pub const fn replication_mut(&mut self) -> &mut Replication {
        &mut self.replication
    }

    /// Sets the time of the next requests, and expires keys by it.
    pub fn look_at_clock(&mut self, clock: Clock) {
        self.links.now = clock.now;
        self.replication.look_at_clock(clock.now, clock.wall_ms);
    }

    /// Sends a request to the strong group.
    ///
    /// [`Output::Strong`] returns the result with the same `id` within `timeout`.
    pub fn ask_strong(
        &mut self,
        now: Time,
        id: RequestId,
        request: StrongRequest,
        timeout: Duration,
    ) {
        match self.grants_of(self.me) {
            Some(grants) if !request.is_within(grants) => {
                let may = self.replication.policies().may_in_words(&self.me);
                let result = Err(StrongError::NotAllowed { may });
                self.outputs.push_back(Output::Strong { id, result });
            }
            _ if super::claims::changes_epoch(&request) => {
                let namespace = super::claims::EPOCH_NAMESPACE.into();
                let result = Err(meshwork_strong::Refusal::Reserved { namespace }.into());
                self.outputs.push_back(Output::Strong { id, result });
            }
            _ if self.overfills_voters(&request) => {
                let result = Err(StrongError::DiskFull);
                self.outputs.push_back(Output::Strong { id, result });
            }
            Some(_) | None => self.strong.request(now, id, request, timeout),
        }
        self.after(now);
    }

    /// Passes the wall clock to the strong group, which needs it for a reset.
    pub fn set_strong_wall(&mut self, clock: Clock) {
        self.strong.set_wall(clock.now, clock.wall_ms);
    }

    /// Starts a new strong group in place of one whose only voter was on this node and is lost.
    ///
    /// # Errors
    /// [`ResetStrong`].
    pub fn reset_strong(&mut self, now: Time) -> Result<(), ResetStrong> {
        let begun = self.strong.reset(now);
        self.after(now);
        begun
    }

    /// Continues with the state of the strong group that was set aside because this store seemed to
    /// be a copy.
    ///
    /// # Errors
    /// [`ResumeStrong`].
    pub fn resume_strong(&mut self, now: Time) -> Result<(), ResumeStrong> {
        let resumed = self.strong.resume(now);
        self.after(now);
        resumed
    }

    /// Returns this node's copy of the strong group, if the group cannot continue by itself.
    ///
    /// # Errors
    /// [`RecoverStrong`].
    pub fn copy_strong(&self, now: Time) -> Result<StrongCopy, RecoverStrong> {
        self.strong.copy(now)
    }

    /// Whether no majority of the voters answers, although connected members report it as alive.
    #[must_use]
    pub fn is_cut_off_from_voters(&self) -> bool {
        let (connected, distant): (Vec<NodeId>, Vec<NodeId>) = self
            .all_members()
            .filter(|it| it.id != self.me && it.state == State::Alive && !self.is_removed(it.id))
            .map(|it| it.id)
            .partition(|id| self.links.is_up(*id) || self.links.rests(*id));
        let voters = self.strong.voters_heard();
        // A connected voter without an answer has lost its part of the group.
        let running = voters
            .iter()
            .filter(|(node, answers)| *answers || distant.contains(node));
        self.strong.majority_answers() == Some(false)
            && meshwork_strong::internals::standstill(&self.strong).is_none()
            && !connected.is_empty()
            && running.count() > voters.len() / 2
    }

    /// Continues the strong group from this node's copy, and writes some keys in the same step.
    ///
    /// # Errors
    /// [`RecoverStrong`].
    pub fn recover_strong(
        &mut self,
        now: Time,
        copy: CopyId,
        rewritten: &[(Key, Vec<u8>)],
    ) -> Result<(), RecoverStrong> {
        if self.is_cut_off_from_voters() {
            return Err(RecoverStrong::CutOff);
        }
        let recovered = self.strong.recover(now, copy, rewritten);
        self.after(now);
        recovered
    }

    /// Returns the writes on this node that have not reached a quorum of their replicas yet, or
    /// `None` until this node has received the list of members.
    #[must_use]
    pub fn undelivered(&self, prefix: Option<&Prefix>) -> Option<Undelivered> {
        let has_list = self.membership.has_list();
        has_list.then(|| self.replication.undelivered(prefix))
    }

    /// Whether all writes have reached a quorum of their replicas.
    ///
    /// This is cheaper than [`Node::undelivered`].
    #[must_use]
    pub fn has_arrived(&self, prefix: Option<&Prefix>) -> bool {
        self.membership.has_list() && self.replication.has_arrived(prefix)
    }

    /// Whether all writes to one key have reached a quorum of its replicas.
    pub fn has_key_arrived(&self, key: &Key) -> bool {
        self.membership.has_list() && self.replication.has_key_arrived(key)
    }
}
