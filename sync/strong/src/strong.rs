//! A node's part of the strong group: its voter or learner, if it has one, its client, and its
//! knowledge of the group.

mod fence;
mod founding;
mod limited;
mod majority;
mod messages;
mod participation;
mod recover;
mod refused;
mod reset;
mod resume;
mod rollbacks;
mod roster;
mod rumour;
mod sleep;
mod survey;
mod takeover;
mod zones;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use meshwork_crdt::ReplicaId;
use meshwork_membership::{NodeId, Time};
use meshwork_sync::{Batch, Deadline, LinkFlow, Origin, RequestId, Store, Terms};
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::backups::Backups;
use super::client::{Client, ClientOutput};
use super::command::{Outcome, SessionId};
use super::frames::{Frames, Lane, encoded_bytes};
use super::group::{Effect, Group, GroupConfig, WallAt};
use super::growth::{Able, Growth};
use super::guests::Guests;
use super::leader::{Leader, leader_of};
use super::message::{Message, Roster};
use super::position::Fork;
use super::records::{GroupId, VoterId};
use super::request::{StrongDone, StrongError, StrongRequest};
use super::sessions::Answer;
use fence::CONTINUED;
use founding::Founding;
use majority::MajoritySeen;
use participation::{AfterStop, Participation};
use refused::RefusedAsks;
use rollbacks::{ROLLED_BACK, Rollbacks};
use rumour::Rumour;
use sleep::Sleep;
use survey::Surveys;

pub use founding::{Electorate, FoundingAuthority};
pub use messages::RejectStrong;
pub use recover::{CopyId, RecoverStrong, StrongCopy};
pub use reset::ResetStrong;
pub use resume::ResumeStrong;
pub use rollbacks::Standstill;

/// The settings and identity with which [`Strong::open`] starts.
#[derive(Debug)]
pub struct StrongSetup {
    /// The id of this node.
    pub me: NodeId,
    /// The replica id of its store, which is also its voter id.
    pub replica: ReplicaId,
    /// The origin of its store.
    pub origin: Origin,
    /// The founder of the mesh.
    pub founder: NodeId,
    /// Whether this node may vote.
    pub ability: Ability,
    /// The settings of the group.
    pub config: GroupConfig,
    /// The seed of the random number generator.
    pub random_seed: u64,
}

/// Whether a node may become a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ability {
    /// The node may become a voter: it stays on and has a reliable disk.
    Votes,
    /// The node only sends requests to the group.
    Asks,
}

/// An output for the driver to carry out.
#[derive(Clone, Debug, PartialEq)]
pub enum StrongOutput {
    /// Send a frame to a connected node. The frame may be lost.
    Send(NodeId, Vec<u8>),
    /// Store a batch durably. Then pass the first value to [`Strong::handle_stored`], or report a
    /// failure to [`Strong::handle_store_failed`].
    Store(Stored, Arc<Batch>),
    /// A request has finished.
    Done(RequestId, Result<StrongDone, StrongError>),
    /// The strong namespaces that this node knows.
    Namespaces(BTreeSet<String>),
    /// A session that was opened on this node has ended.
    Lost(SessionId),
}

/// A node's part of the strong group.
pub struct Strong {
    setup: StrongSetup,
    store: Arc<dyn Store + Send + Sync>,
    rng: ChaCha8Rng,
    participation: Participation,
    leader: Leader,
    client: Client,
    growth: Growth,
    backups: Backups,
    roster: Option<Roster>,
    /// The latest era that any member has reported, whether or not this node believed it.
    era_heard: u64,
    /// The known group, if too many of its voters were removed for a majority.
    dead_group: Option<GroupId>,
    /// The nodes of the last reported group that neither replaces the known one nor is older.
    rivals: BTreeSet<NodeId>,
    /// A newer roster that this node does not believe yet.
    rumour: Option<Rumour>,
    /// On the founder: the node that may form the group. This never changes.
    formed_by: Option<NodeId>,
    /// Whether the record of that node is being written.
    permit_under_way: bool,
    founding: Founding,
    connected: BTreeSet<NodeId>,
    /// The members to which this node keeps connections, or `None` for all members.
    near: Option<BTreeSet<NodeId>>,
    majority_seen: MajoritySeen,
    pub(crate) rollbacks: Rollbacks,
    sleep: Sleep,
    wall: Option<WallAt>,
    refused: RefusedAsks,
    /// When this node asks again whether it may form a group.
    ask_to_form: Option<Time>,
    /// How often the group was opened. Batches of an earlier opening are ignored.
    opened: u64,
    /// The time of the last event, if its consequences have not been computed yet.
    touched: Option<Time>,
    frames: Frames,
    bulk: Frames,
    bulk_outputs: VecDeque<StrongOutput>,
    guests: Guests,
    /// The members with a partial list.
    partial: BTreeSet<NodeId>,
    surveys: Surveys,
    outputs: VecDeque<StrongOutput>,
}

impl core::fmt::Debug for Strong {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Strong")
            .field("participation", &self.participation)
            .field("roster", &self.roster)
            .finish_non_exhaustive()
    }
}

/// The purpose of a batch that was stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stored {
    /// A batch of the group.
    Group {
        /// How often the group had been opened when the batch was created.
        opened: u64,
        /// The number of the batch.
        id: u64,
    },
    /// The roster, or the deletion of records of an old group. Nothing waits for this batch.
    Roster,
    /// The mark that sets the records of an old group aside.
    Aside,
    /// The founder's decision that this node may form the group.
    Permit(NodeId),
    /// The test write that shows that the disk has room again.
    Room,
}

/// Time before a node asks again whether it may form a group.
const ASK_TO_FORM: Duration = Duration::from_secs(5);

impl Strong {
    /// Continues with the records in the store.
    ///
    /// If they cannot be used, the node sends requests to the group, but does not take part in it.
    pub fn open(setup: StrongSetup, store: Arc<dyn Store + Send + Sync>, now: Time) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(setup.random_seed);
        // At least half of the number range remains for later requests.
        let first_ask = rng.next_u64() >> 1;
        let mut strong = Self {
            rng,
            client: Client::new(setup.me, setup.config.election_timeout, first_ask),
            setup,
            store,
            participation: Participation::None,
            leader: Leader::default(),
            growth: Growth::default(),
            backups: Backups::default(),
            roster: None,
            era_heard: 0,
            dead_group: None,
            rivals: BTreeSet::new(),
            rumour: None,
            formed_by: None,
            permit_under_way: false,
            founding: Founding::new(),
            connected: BTreeSet::new(),
            near: None,
            majority_seen: MajoritySeen::new(now),
            rollbacks: Rollbacks::default(),
            sleep: Sleep::default(),
            wall: None,
            refused: RefusedAsks::default(),
            ask_to_form: None,
            opened: 0,
            touched: Some(now),
            frames: Frames::default(),
            bulk: Frames::default(),
            bulk_outputs: VecDeque::new(),
            guests: Guests::default(),
            partial: BTreeSet::new(),
            surveys: Surveys::default(),
            outputs: VecDeque::new(),
        };
        strong.client.handle_connected(now, strong.setup.me);
        strong.start(now);
        let votes = strong.setup.ability == Ability::Votes;
        if votes && strong.participation.may_join() && strong.roster.is_none() {
            strong.ask_to_form = Some(now);
        }
        strong
    }

    /// Sends a request to the group.
    ///
    /// [`StrongOutput::Done`] returns the result with the same `id` within `timeout`.
    pub fn request(&mut self, now: Time, id: RequestId, request: StrongRequest, timeout: Duration) {
        if let StrongRequest::Ordinary(namespace) = request {
            self.survey(now, id, &namespace);
        } else {
            self.client
                .request(now, id, request, Deadline::after(now, timeout));
        }
        self.touched = Some(now);
    }

    /// Handles a new connection to a member.
    pub fn handle_connected(&mut self, now: Time, peer: NodeId, terms: Terms) {
        self.connected.insert(peer);
        match terms.speaks(Terms::V6) {
            true => self.rollbacks.peers.insert(peer),
            false => self.rollbacks.peers.remove(&peer),
        };
        match terms.speaks(Terms::V6) {
            true => self.growth.older.remove(&peer),
            false => self.growth.older.insert(peer),
        };
        self.client.handle_connected(now, peer);
        if let Some(group) = self.participation.group_mut() {
            group.flows_mut().0.insert(peer, LinkFlow::default());
            group.fetch_again(now, peer);
        }
        let is_near = self.near.as_ref().is_none_or(|near| near.contains(&peer));
        if is_near && let Some(roster) = self.roster.clone().filter(Roster::is_formed) {
            self.send(peer, &Message::Roster(Box::new(roster)));
        }
        self.greet(peer);
        self.link_changed(now, peer);
        self.touched = Some(now);
    }

    /// Handles a new measurement of the link to a member.
    #[doc(hidden)]
    pub fn handle_flow(&mut self, peer: NodeId, flow: LinkFlow) {
        self.client.flows.update(peer, flow);
        self.guarded(|group| group.flows_mut().update(peer, flow));
    }

    /// Sets the members to which this node keeps connections, or `None` for all.
    ///
    /// This node reports the roster to them, and they pass it on.
    pub fn keep_to(&mut self, now: Time, near: Option<BTreeSet<NodeId>>) {
        let before = core::mem::replace(&mut self.near, near);
        let was_near = |peer: &NodeId| before.as_ref().is_none_or(|near| near.contains(peer));
        if let Some(roster) = self.roster.clone().filter(Roster::is_formed) {
            for peer in self
                .near_members()
                .into_iter()
                .filter(|peer| !was_near(peer))
            {
                self.send(peer, &Message::Roster(Box::new(roster.clone())));
            }
        }
        self.touched = Some(now);
    }

    /// Returns the connected members to which this node reports the roster.
    fn near_members(&self) -> BTreeSet<NodeId> {
        match &self.near {
            Some(near) => near & &self.connected,
            None => self.connected.clone(),
        }
    }

    /// Handles the loss of the connection to a member.
    pub fn handle_disconnected(&mut self, now: Time, peer: NodeId) {
        self.connected.remove(&peer);
        self.growth.older.remove(&peer);
        self.rollbacks.peers.remove(&peer);
        self.refused.forget(&peer);
        self.client.handle_disconnected(now, peer);
        self.guarded(|group| group.flows_mut().0.remove(&peer));
        self.leader.forget(peer);
        self.link_changed(now, peer);
        self.follow_rumour(now);
        self.touched = Some(now);
    }

    /// Sets the wall clock, in milliseconds since 1970.
    ///
    /// It shows operators the age of a copy, and chooses the era after a restored group was lost.
    pub fn set_wall(&mut self, now: Time, ms: u64) {
        let wall = WallAt { now, ms };
        self.wall = Some(wall);
        if let Some(group) = self.participation.group_mut() {
            group.set_wall(wall);
        }
    }

    /// Handles the report that a batch is durable.
    pub fn handle_stored(&mut self, now: Time, stored: Stored) {
        match stored {
            Stored::Group { opened, id } if opened == self.opened => {
                self.guarded(|group| group.handle_stored(now, id));
            }
            Stored::Permit(node) => {
                self.formed_by = Some(node);
                self.let_form(now, node);
            }
            Stored::Room => self.open_again(now),
            Stored::Aside => self.left_old_group(),
            Stored::Group { .. } | Stored::Roster => {}
        }
        self.touched = Some(now);
    }

    /// Performs all actions that are due.
    ///
    /// It is safe to call this too often.
    pub fn handle_timeout(&mut self, now: Time) {
        if self.participation.opens_at().is_some_and(|at| at <= now) {
            self.ask_for_room();
        }
        self.guarded(|group| {
            if group.poll_timeout().is_some_and(|at| at <= now) {
                group.handle_timeout(now);
            }
        });
        if let Some(group) = self.participation.group() {
            self.leader.handle_timeout(now, group);
            // A request to the leader on this node waits for the links to its followers.
            self.client
                .flows
                .update(self.setup.me, group.majority_flow());
        }
        self.end_offer(now);
        self.backups.handle_timeout(now, &self.client.flows);
        self.end_surveys(now);
        self.client.handle_timeout(now);
        self.follow_rumour(now);
        if self.ask_to_form.is_some_and(|at| at <= now) {
            self.ask_to_form(now);
        }
        self.touched = Some(now);
    }

    /// Returns when to call [`Strong::handle_timeout`] next.
    pub fn poll_timeout(&self) -> Option<Time> {
        let group = self.group();
        let times = [
            group.and_then(Group::poll_timeout),
            self.look_after_sleep(),
            group.and_then(|group| self.growth.poll_timeout(group)),
            group.and_then(|group| self.leader.poll_timeout(group)),
            self.participation.opens_at(),
            self.backups.poll_timeout(),
            self.surveys.poll_timeout(),
            self.client.poll_timeout(),
            self.rumour.as_ref().map(Rumour::poll_timeout),
            self.ask_to_form,
            self.look_for_majority(),
        ];
        times.into_iter().flatten().min()
    }

    /// Returns the next output.
    ///
    /// This call processes everything that has happened since the last one, so that one log entry
    /// contains all commands that have arrived, and each node receives one frame.
    pub fn poll_output(&mut self) -> Option<StrongOutput> {
        self.poll_with_lane().map(|(output, _)| output)
    }

    /// Returns the next output, with the lane for its frame.
    #[doc(hidden)]
    pub fn poll_with_lane(&mut self) -> Option<(StrongOutput, Lane)> {
        if let Some(now) = self.touched.take() {
            self.work(now);
        }
        let urgent = self.outputs.pop_front().zip(Some(Lane::Urgent));
        urgent.or_else(|| self.bulk_outputs.pop_front().zip(Some(Lane::Bulk)))
    }

    /// Sets the members that can vote, as this node sees them.
    pub fn handle_members(&mut self, now: Time, able: BTreeMap<VoterId, Able>) {
        self.growth.set_able(able);
        let asleep = self.group().filter(|group| group.is_asleep());
        if asleep.is_some_and(|group| self.growth.is_due(now, group)) {
            self.rouse(now);
        }
        self.touched = Some(now);
    }

    pub(crate) fn group(&self) -> Option<&Group> {
        self.participation.group()
    }

    #[cfg(test)]
    pub(crate) const fn leader(&self) -> &Leader {
        &self.leader
    }

    /// Returns whether this node can leave the group: the group no longer lists it, or the group
    /// holds nothing and no other node could take over.
    pub fn is_handed_over(&self) -> bool {
        let me = self.voter();
        let listed = |roster: &Roster| roster.nodes.contains_key(&me);
        if !self.roster.as_ref().is_some_and(listed) {
            return true;
        }
        let blank = |group: &Group| group.state().is_blank();
        self.growth.is_alone(self.setup.me) && self.group().is_some_and(blank)
    }

    /// Returns the voter id of this node. A voter that was resumed keeps its id even if the store
    /// has a new replica id.
    pub(crate) fn voter(&self) -> VoterId {
        let drawn = VoterId::from_be_bytes(self.setup.replica.to_bytes());
        self.group().map_or(drawn, |group| group.log().head.me)
    }

    /// Returns why this node no longer takes part in its group.
    pub(crate) fn out(&self) -> Option<&str> {
        let catches_up =
            self.fork().is_none() && self.present_group().is_some_and(Group::is_rolled_back);
        self.lost()
            .or(self.participation.stopped())
            .or(catches_up.then_some(ROLLED_BACK))
    }

    /// Returns why the records of a group are set aside, if an operator can resume them.
    pub(crate) fn aside(&self) -> Option<&str> {
        let sign = self.participation.set_aside();
        sign.filter(|sign| *sign != CONTINUED)
    }

    /// Returns why the records of an old group on this node are superseded, if there are any.
    pub(crate) fn superseded(&self) -> Option<&str> {
        let sign = self.participation.set_aside();
        sign.filter(|sign| *sign == CONTINUED)
    }

    pub(crate) const fn roster(&self) -> Option<&Roster> {
        self.roster.as_ref()
    }

    fn store(&mut self, batch: Batch, stored: Stored) {
        if !batch.is_empty() {
            let batch = Arc::new(batch);
            self.outputs.push_back(StrongOutput::Store(stored, batch));
        }
    }

    fn send(&mut self, to: NodeId, message: &Message) {
        let redacted = self.redact(to, message);
        let message = redacted.as_ref().unwrap_or(message);

        let lane = Lane::of(encoded_bytes(message), self.client.flows.of(&to));
        self.send_in(lane, to, message);
    }

    fn send_in(&mut self, lane: Lane, to: NodeId, message: &Message) {
        match lane {
            _ if !self.connected.contains(&to) => {}
            Lane::Urgent => self.frames.push(to, message),
            Lane::Bulk => self.bulk.push(to, message),
        }
    }

    /// Processes the outputs of all parts until there are none left.
    fn work(&mut self, now: Time) {
        self.watch_majority(now);
        let mut idle = false;
        while !idle {
            self.serve(now);
            self.answer_held(now);
            idle = true;
            while let Some(wish) = self.client.poll_wish() {
                idle = false;
                self.grant(now, wish);
            }
            while let Some(((to, id), mut reply)) = self.leader.poll_reply() {
                idle = false;
                self.guests.answered((to, id), &mut reply);
                if to == self.setup.me {
                    self.client.handle_reply(now, to, id, reply);
                } else {
                    self.reply(to, id, reply);
                }
            }
        }
        self.fall_asleep(now);
        let send = |(to, frame)| StrongOutput::Send(to, frame);
        self.outputs.extend(self.frames.take().map(send));
        self.bulk_outputs.extend(self.bulk.take().map(send));
    }

    fn grant(&mut self, now: Time, wish: ClientOutput) {
        match wish {
            ClientOutput::Ask(to, id, ask) if to == self.setup.me => {
                self.ask_here(now, (to, id), ask);
            }
            ClientOutput::Ask(to, id, ask) => {
                if !ask.polls_revision() {
                    self.rouse(now);
                }
                self.send(to, &Message::Ask { id, ask });
            }
            ClientOutput::Done(id, result) => {
                self.outputs.push_back(StrongOutput::Done(id, result))
            }
            ClientOutput::Lost(session) => self.outputs.push_back(StrongOutput::Lost(session)),
        }
    }

    /// Carries out the effects of the local voter or learner.
    fn serve(&mut self, now: Time) {
        let Some(mut group) = self.participation.take_group() else {
            return;
        };
        loop {
            while let Some(effect) = group.poll_effect() {
                self.carry_out(now, &group, effect);
            }
            self.leader.flush(now, &mut group);
            if self.growth.poll_timeout(&group).is_some_and(|at| at <= now) {
                self.grow(now, &mut group);
            }
            if !group.has_effects() {
                break;
            }
        }
        if let Some(reason) = group.halted() {
            return self.stop(reason.to_owned(), AfterStop::Restart);
        }
        self.participation = Participation::Active(group);
    }

    fn grow(&mut self, now: Time, group: &mut Group) {
        if let Some(change) = self.growth.next(now, group) {
            tracing::info!(?change, "the voters will change");
            group.propose_change(now, &change);
        }
        let successor = self.growth.successor(group);
        if let Some(successor) = successor.or_else(|| self.growth.accept_bid(now, group)) {
            group.transfer(now, successor);
        }
    }

    fn carry_out(&mut self, now: Time, group: &Group, effect: Effect) {
        let of = group.log().head.group;
        if !matches!(effect, Effect::Send(..) | Effect::Store(..)) {
            self.stir(now);
        }
        match effect {
            Effect::Send(to, lane, message) => {
                let message = match message.seal.filter(|_| self.rollbacks.peers.contains(&to)) {
                    Some(seal) => Message::Sealed(of, message, seal),
                    None => Message::Raft(of, message),
                };
                self.send_in(lane, to, &message);
            }
            Effect::Testify(to) => self.testify(to, of, group.testimony(to)),
            Effect::RolledBack => self.note_rollback(),
            Effect::Forked(peer) => {
                let nodes = [self.setup.me, peer];
                self.hear_fork(now, Fork { group: of, nodes });
            }
            Effect::Store(id, batch) => {
                let opened = self.opened;
                let stored = Stored::Group { opened, id };
                self.outputs.push_back(StrongOutput::Store(stored, batch));
            }
            Effect::Applied {
                index,
                term,
                answers,
            } => {
                let named = |answer: &Option<Answer>| {
                    matches!(
                        answer,
                        Some(Ok(Outcome::Created { new: true } | Outcome::Restored { .. }))
                    )
                };
                let tell = answers.iter().any(named);
                self.leader
                    .applied(now, group.state(), (index, term), answers);
                if tell {
                    self.tell_roster(now, group);
                }
            }
            Effect::Read(round) => self.leader.read(now, group, round, &mut self.backups),
            Effect::Turned => {
                self.leader.turned(now, group);
                if let Some(roster) = &self.roster {
                    self.leader.count_from(group, roster.counts_from());
                }
                if let Some(leader) = leader_of(group) {
                    self.client.handle_leader(now, leader);
                }
                self.tell_roster(now, group);
            }
            Effect::Reconfigured => self.tell_roster(now, group),
            Effect::Fetch(from, snapshot, part) => {
                let to = group.log().head.me;
                self.send(
                    from,
                    &Message::Fetch {
                        group: of,
                        to,
                        snapshot,
                        part,
                    },
                );
            }
        }
    }
}
