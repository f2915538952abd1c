//! The core of a node. It routes frames to its parts, and combines their outputs.

use crate::sites::Sites;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use meshwork_claims::{self as claims, ClaimDone, ClaimError, Claims, RejectClaims};
use meshwork_crdt::{Merges, ReplicaId};
use meshwork_dht::Placement;
use meshwork_membership::{Event, InvalidMeta, Membership, Meta, NodeId, Remembered, Spared, Time};
use meshwork_strong::{
    self as strong, Ability, RejectStrong, RosterStamp, SessionId, Strong, StrongDone, StrongError,
    StrongOutput, StrongSetup,
};
use meshwork_sync::{
    Batch, LinkFlow, Origin, ReadStore, Replication, RequestId, Space, Store, StoreFailure,
    readable_records,
};

use super::batches::{SharedBatches, Whose};
use super::claims::{EPOCH_REQUEST, class_of};
use super::class::Class;
use super::clock::Clock;
use super::config::{NodeConfig, roles};
use super::directory::{Directory, RejectDirectory, is_directory_frame};
use super::enrolment::Departures;
use super::follow::subject_of;
use super::kinds::KindIndex;
use super::last_copies::LastCopies;
use super::lineage::Lineages;
use super::links::Links;
use super::partial::PartialLists;
use super::places::Newcomer;
use super::servers::with_assigned_role;
use super::stall::DiskWait;
use super::takeover::Takeover;

/// One member of a mesh as a pure state machine.
///
/// After each input, call [`Node::poll_output`] until it returns `None`.
///
/// The contract is that of its parts: change one thing, drain the outputs, and call
/// [`Node::handle_timeout`] at the time that [`Node::poll_timeout`] returns.
#[derive(Debug)]
pub struct Node {
    pub(super) me: NodeId,
    pub(super) membership: Membership,
    pub(super) kinds: KindIndex,
    pub(super) replication: Replication,
    pub(super) strong: Strong,
    pub(super) claims: Claims,
    /// The decided values that this node is writing for the claims of other members.
    pub(super) publishing: BTreeMap<RequestId, Vec<u8>>,
    /// The state of the strong group that `claims` knows.
    pub(super) roster: Option<RosterStamp>,
    pub(super) batches: SharedBatches,
    pub(super) links: Links,
    pub(super) sites: Sites,
    pub(super) directory: Directory,
    pub(super) partial: PartialLists,
    /// Members to which this node introduces itself when they first connect. They come from a
    /// ticket, a command line or an earlier run.
    pub(super) seeds: BTreeSet<NodeId>,
    /// The members with which the driver should connect, and their addresses as last reported to
    /// it.
    pub(super) wanted: BTreeMap<NodeId, Vec<String>>,
    /// The removed members that the driver was told to refuse.
    pub(super) barred: BTreeSet<NodeId>,
    pub(super) lineages: Lineages,
    pub(super) departures: Departures,
    /// When each removed member last tried to return.
    pub(super) knocks: BTreeMap<NodeId, Time>,
    pub(super) outputs: VecDeque<Output>,
    pub(super) view_changed: bool,
    pub(super) newcomer: Option<Newcomer>,
    pub(super) takeover: Option<Takeover>,
    pub(super) last_copies: LastCopies,
    /// When this node started, or last refuted a suspicion.
    pub(super) missed_at: Time,
    /// When the disk last refused a write.
    pub(super) disk_failed_at: Time,
    pub(super) disk_wait: Option<DiskWait>,
    pub(super) frames_refused: u64,
    /// Whether the log currently reports that the strong group has no majority.
    pub(super) lacks_majority: bool,
}

/// The initial state of a node.
#[derive(Debug)]
pub struct NodeSetup {
    /// The identity of the node.
    pub id: NodeId,
    /// The description that the node publishes about itself.
    pub meta: Meta,
    /// The replica id of the store.
    pub replica: ReplicaId,
    /// A key that all members of the mesh share. It keys the short ids in anti-entropy.
    pub mesh_key: [u8; 32],
    /// The origin of the store.
    pub origin: Origin,
    /// The founder of the mesh, according to this node's own certificates. It permits a node to
    /// form the strong group. If the certificates name no founder, this is `mesh_key`.
    pub founder: NodeId,
    /// The settings of the cores.
    pub config: NodeConfig,
    /// The merge functions that the application has registered.
    pub merges: Merges,
    /// Contacts through which the node finds the mesh, with their addresses.
    pub seeds: BTreeMap<NodeId, Vec<String>>,
    /// The seed of all random decisions in the core.
    pub random_seed: u64,
}

impl NodeSetup {
    const fn identity(&self) -> meshwork_sync::Identity {
        meshwork_sync::Identity {
            node: self.id,
            replica: self.replica,
            mesh_key: self.mesh_key,
            origin: self.origin,
        }
    }

    fn strong(&self) -> StrongSetup {
        StrongSetup {
            me: self.id,
            replica: self.replica,
            origin: self.origin,
            founder: self.founder,
            ability: ability(self.meta.roles),
            config: self.config.strong.clone(),
            // The strong group gets a different random sequence.
            random_seed: !self.random_seed,
        }
    }
}

/// An action that the driver must perform.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Output {
    /// Send a frame. If the peer is not connected or its queue is full, the frame is lost.
    Send {
        /// The recipient.
        to: NodeId,
        /// The stream on which the frame is sent.
        class: Class,
        /// The encoded message.
        frame: Vec<u8>,
    },
    /// Make a batch durable.
    Store {
        /// The number to return in [`Node::handle_stored`].
        id: u64,
        /// The changes. They are shared because the core keeps them until they are durable.
        batch: Arc<Batch>,
    },
    /// An answer or a report of the replication engine. It is never
    /// [`Send`](meshwork_sync::Output::Send) or [`Store`](meshwork_sync::Output::Store).
    Replication(meshwork_sync::Output),
    /// A strong request has finished.
    Strong {
        /// The request.
        id: RequestId,
        /// The result.
        result: Result<StrongDone, StrongError>,
    },
    /// A session that was opened on this node has ended, and its locks were released.
    SessionLost(SessionId),
    /// Keep a connection to a peer, which may be found at one of these addresses.
    Want {
        /// The peer.
        peer: NodeId,
        /// Its latest known addresses.
        addresses: Vec<String>,
    },
    /// A connection to this peer is no longer needed.
    Unwant {
        /// The peer.
        peer: NodeId,
    },
    /// Refuse exactly these nodes, and close their connections: they were removed from the mesh.
    /// This replaces the previous set.
    Barred(BTreeSet<NodeId>),
    /// Refuse these nodes as well, and close their connections: their issuers were no longer
    /// allowed to admit others.
    Unadmitted(BTreeSet<NodeId>),
    /// These members, or this node itself, are on battery: check their links rarely.
    Spare(Spared),
    /// The members have changed. This is for logs and metrics.
    Member(Event),
    /// A request about claims has finished.
    Claim {
        /// The request.
        id: RequestId,
        /// The result.
        result: Result<ClaimDone, ClaimError>,
    },
}

/// A frame was refused because of a fault of the peer.
///
/// Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RejectFrame {
    /// The membership protocol refused it.
    #[error(transparent)]
    Membership(#[from] meshwork_membership::RejectMessage),
    /// Replication refused it.
    #[error(transparent)]
    Replication(#[from] meshwork_sync::RejectMessage),
    /// The strong group refused it.
    #[error(transparent)]
    Strong(#[from] RejectStrong),
    /// The core of claims refused it.
    #[error(transparent)]
    Claims(#[from] RejectClaims),
    /// The directory refused it.
    #[error(transparent)]
    Directory(#[from] RejectDirectory),
}

/// A node cannot start from its initial state.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OpenNode {
    /// The description of the node exceeds a limit, which is an error of the caller.
    #[error(transparent)]
    Meta(#[from] InvalidMeta),
    /// The store cannot be read.
    #[error(transparent)]
    Store(#[from] ReadStore),
}

impl Node {
    /// Opens a node that continues from the contents of its store.
    ///
    /// # Errors
    /// [`OpenNode`] if the description of the node or its store is unusable.
    pub fn open(
        setup: NodeSetup,
        store: Arc<dyn Store + Send + Sync>,
        now: Time,
    ) -> Result<Self, OpenNode> {
        let mut remembered = remembered(&*store)?;
        let own = remembered.iter().find(|r| r.id == setup.id);
        let floor = own.map_or(0, |r| r.incarnation.saturating_add(1));
        // A node stores a record about itself once it has received the list of its mesh.
        let is_newcomer = own.is_none() && setup.origin == Origin::Joiner;
        let takeover = Takeover::read(&*store)?;
        // A node that was admitted by another one and knows no members has lost its list, and
        // stopped before it received another.
        let has_lost_list = remembered.len() < 2 && setup.founder != setup.id && takeover.is_none();
        let (identity, strong) = (setup.identity(), setup.strong());
        let meta = with_taken_place(setup.meta, own)?;
        let config = setup.config;
        let replication = Replication::open(
            &identity,
            config.replication,
            setup.merges,
            Arc::clone(&store),
            now,
        )?;
        let meta = with_assigned_role(&meta, setup.id, replication.policies()).unwrap_or(meta);
        let mut members = Membership::new(
            setup.id,
            meta,
            floor,
            config.membership,
            setup.random_seed,
            now,
        )?;

        remembered.retain(|other| other.id != setup.id);
        let seeds = BTreeSet::from_iter(setup.seeds.keys().chain(lasting(&remembered)).copied());
        if is_newcomer {
            members.await_list();
        } else if setup.origin == Origin::Restored || has_lost_list {
            // A copied or restored store contains an outdated member list.
            members.seek_list();
        }
        members.restore(now, remembered);

        let mut node = Self {
            me: setup.id,
            kinds: KindIndex::of(members.members()),
            membership: members,
            replication,
            strong: Strong::open(strong, Arc::clone(&store), now),
            claims: Claims::open(&identity, Arc::clone(&store), setup.random_seed, now),
            publishing: BTreeMap::new(),
            roster: None,
            batches: SharedBatches::default(),
            links: Links::new(config.links, now),
            sites: Sites::default(),
            partial: PartialLists::restore(&*store)?,
            directory: Directory::open(setup.id, config.links, &*store, setup.random_seed, now)?,
            seeds,
            wanted: BTreeMap::new(),
            barred: BTreeSet::new(),
            lineages: Lineages::restore(&*store, setup.mesh_key)?,
            departures: Departures::new(setup.founder, now),
            knocks: BTreeMap::new(),
            outputs: VecDeque::new(),
            view_changed: true,
            newcomer: is_newcomer.then(|| Newcomer::new(now)),
            takeover,
            last_copies: LastCopies::restore(&*store)?,
            missed_at: now,
            disk_failed_at: Time::ZERO,
            disk_wait: None,
            frames_refused: 0,
            lacks_majority: false,
        };
        for (peer, addresses) in setup.seeds {
            node.want(peer, addresses);
        }
        node.begin_run(now, setup.random_seed);
        Ok(node)
    }

    fn begin_run(&mut self, now: Time, random_seed: u64) {
        self.watch_for_rollbacks(now, random_seed);
        self.follow_members(now);
        self.open_takeover(now);
    }

    /// Handles a frame to a connected member that was not sent because its queue is full.
    pub fn handle_unsent(&mut self, now: Time, peer: NodeId, class: Class, frame: &[u8]) {
        if class != Class::Gossip && !strong::is_frame(frame) {
            self.replication.handle_unsent(now, peer, frame);
        }
    }

    /// Handles a new measurement of the link to a member. A driver reports all links that have
    /// changed before it calls [`Node::handle_timeout`].
    #[doc(hidden)]
    pub fn handle_flow(&mut self, peer: NodeId, flow: LinkFlow) {
        if flow.delivered_at > self.replication.flow(peer).delivered_at {
            self.membership.handle_transfer(peer);
        }
        self.replication.handle_flow(peer, flow);
        self.strong.handle_flow(peer, flow);
        self.claims.handle_flow(peer, flow);
    }

    /// Prepares for the end of the process.
    ///
    /// Changes that are not on disk yet follow as a last batch.
    pub fn handle_stop(&mut self, now: Time) {
        self.membership.handle_stop();
        self.replication.handle_stop();
        self.after(now);
    }

    /// Handles a frame from a connected member.
    ///
    /// `wall_ms` is the wall clock, in milliseconds since 1970.
    ///
    /// # Errors
    /// [`RejectFrame`] states the fault in the frame. Nothing has changed then.
    pub fn handle_frame(
        &mut self,
        clock: Clock,
        from: NodeId,
        class: Class,
        frame: &[u8],
    ) -> Result<(), RejectFrame> {
        if self.lineages.unadmitted.contains(&from)
            || self.replication.policies().is_shut_out(&from)
        {
            self.frames_refused += 1;
            return Err(meshwork_sync::RejectMessage::NotAllowed.into());
        }
        let Clock { now, wall_ms } = clock;
        let taken = match class {
            Class::Gossip => self
                .membership
                .handle_message(now, from, frame)
                .map_err(RejectFrame::from),
            Class::Data | Class::Bulk if is_directory_frame(frame) => self
                .handle_directory_frame(now, from, frame)
                .map_err(RejectFrame::from),
            Class::Data | Class::Bulk if claims::is_frame(frame) => self
                .claims
                .handle_frame(now, from, frame, self.replication.policies())
                .map_err(RejectFrame::from),
            Class::Data | Class::Bulk if strong::is_frame(frame) => {
                self.strong.set_wall(now, wall_ms);
                let taken = match self.replication.policies().grants_of(&from) {
                    Some(grants) => self.strong.handle_limited_frame(now, (from, grants), frame),
                    None => self.strong.handle_frame(now, from, frame),
                };
                taken.map_err(RejectFrame::from)
            }
            Class::Data | Class::Bulk => self
                .replication
                .handle_message(now, wall_ms, from, frame)
                .map_err(RejectFrame::from),
        };
        self.frames_refused += u64::from(taken.is_err());
        self.after(now);
        taken
    }

    /// Handles a batch that has become durable.
    pub fn handle_stored(&mut self, now: Time, id: u64) {
        self.end_disk_wait(id);
        match self.batches.stored(id) {
            Some(Whose::Replication(id)) => self.replication.handle_stored(id),
            Some(Whose::Claims) => self.claims.handle_stored(now, Ok(())),
            Some(Whose::Strong(stored)) => {
                self.strong.handle_stored(now, stored);
                self.after(now);
            }
            None => {}
        }
    }

    /// Handles a batch that could not be stored.
    ///
    /// All batches that were submitted after it are lost as well.
    pub fn handle_store_failed(&mut self, now: Time, id: u64, failure: StoreFailure) {
        self.end_disk_wait(id);
        let failed = self.batches.failed(id);
        if failed.claims {
            self.claims.handle_stored(now, Err(&failure));
        }
        if failed.strong {
            self.strong.handle_store_failed(now, &failure);
        }
        if let Some(first) = failed.replication {
            self.replication.handle_store_failed(now, first, failure);
        }
        self.after(now);
    }

    /// Performs all actions that are due.
    ///
    /// An extra call has no effect.
    pub fn handle_timeout(&mut self, now: Time) {
        self.links.now = now;
        self.look_after_links(now);
        self.review_expiry(now);
        self.membership.handle_timeout(now);
        self.replication.handle_timeout(now);
        if self.strong.poll_timeout().is_some_and(|at| at <= now) {
            self.strong.handle_timeout(now);
        }
        self.claims.handle_timeout(now);
        self.handle_directory_timeout(now);
        self.handle_partial_timeout(now);
        self.review_takeover(now);
        self.take_place(now);
        self.say_steady(now);
        self.publish_erasures(now);
        self.publish_writer(now);
        self.follow_mirrors(now);
        self.look_for_stall(now);
        self.say_disk(now);
        self.review_sole_servers(now);
        self.publish_voter_fields(now);
        self.refuse_late(now);
        self.collect_departed(now);
        self.after(now);
        self.report_majority();
    }

    /// Returns the time for the next call of [`Node::handle_timeout`].
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Time> {
        let times = [
            self.membership.poll_timeout(),
            self.replication.poll_timeout(),
            self.strong.poll_timeout(),
            self.claims.poll_timeout(),
            self.links.poll_timeout(),
            self.directory.poll_timeout(),
            self.partial.poll_timeout(),
            self.disk_wait.as_ref().map(DiskWait::poll_timeout),
        ];
        times.into_iter().flatten().min()
    }

    /// Returns the next output.
    ///
    /// After every other call, call this until it returns `None`.
    pub fn poll_output(&mut self) -> Option<Output> {
        loop {
            let output = self.outputs.pop_front().or_else(|| self.poll_strong());
            let output = output
                .or_else(|| self.poll_claims())
                .or_else(|| self.poll_replication())?;
            if self.ends_publishing(&output) {
                continue;
            }
            let Output::Send { to, class, frame } = output else {
                return Some(output);
            };
            if let Some(output) = self.send_or_wake(to, class, frame) {
                return Some(output);
            }
        }
    }

    /// Returns the voters of the strong group, if this node is a voter or learner.
    pub fn voters(&self) -> Option<strong::Voters> {
        self.strong.voters()
    }

    /// Changes the description that this node publishes about itself.
    ///
    /// # Errors
    /// [`InvalidMeta`] if the description exceeds a limit. Nothing has changed then.
    pub fn set_meta(&mut self, now: Time, meta: Meta) -> Result<(), InvalidMeta> {
        self.membership.set_meta(now, meta)?;
        self.view_changed = true;
        self.after(now);
        Ok(())
    }

    /// Returns the description that this node publishes about itself.
    #[must_use]
    pub const fn meta(&self) -> &Meta {
        &self.membership.me().meta
    }

    /// Gives up the place of this node.
    ///
    /// Its partitions are placed on other nodes, and [`Node::is_handed_over`] returns whether these
    /// have received them. From now on every write is refused. Otherwise the handoff would never
    /// end, and later writes would be left behind on this node.
    pub fn retire(&mut self, now: Time) {
        self.replication.take_no_more_writes();
        let mut meta = self.meta().clone();
        meta.roles &= !(roles::STORAGE | roles::VOTER);
        // Clearing a bit exceeds no limit.
        let kept = self.set_meta(now, meta);
        debug_assert!(
            kept.is_ok(),
            "a valid description stays valid without a role"
        );
        self.replication.hand_over(now);
    }

    /// Cancels [`Node::retire`].
    ///
    /// The node takes on `roles` again, and receives its partitions back.
    pub fn stay(&mut self, now: Time, roles: u32) {
        self.replication.take_writes_again();
        let meta = Meta {
            roles,
            ..self.meta().clone()
        };
        let kept = self.set_meta(now, meta);
        debug_assert!(kept.is_ok(), "it was valid with these roles before");
    }

    /// Returns the placement of partitions, as this node sees it.
    #[must_use]
    pub fn placement(&self) -> &Placement {
        self.replication.placement()
    }

    /// Whether this node holds nothing that other nodes still need: no partition to hand over, no
    /// delta in the outbox, and no vote. An ephemeral member only has to deliver its writes.
    #[must_use]
    pub fn is_handed_over(&self) -> bool {
        if self.is_ephemeral() {
            return self.has_arrived(None);
        }
        let (_, leaving) = self.replication.moving();
        let outbox = self.replication.outbox();
        leaving == 0
            && (outbox.entries, outbox.partitions) == (0, 0)
            && self.replication.objects_len() == 0
            && self.strong.is_handed_over()
            && !self.claims.is_acceptor()
    }

    /// Tells all members that this node leaves.
    ///
    /// The driver should continue for about a second, and then stop.
    pub fn leave(&mut self, now: Time) {
        self.membership.leave(now);
        self.after(now);
    }

    /// Forwards the outputs of the parts until they have no more.
    pub(super) fn after(&mut self, now: Time) {
        self.links.now = now;
        self.pass_on(now);
        self.note_enrolments(now);
        self.view_changed |= self.replication.administer().take_new_rights();
        while core::mem::take(&mut self.view_changed) {
            self.directory.note_members(now);
            self.follow_members(now);
            self.pass_on(now);
        }
        self.pass_on_directory(now);
        self.note_changed_records(now);
    }

    /// Forwards the outputs of the membership protocol.
    fn pass_on(&mut self, now: Time) {
        while let Some(output) = self.membership.poll_output() {
            match output {
                meshwork_membership::Output::Send { to, message } => {
                    self.outputs.push_back(Output::Send {
                        to,
                        class: Class::Gossip,
                        frame: message,
                    });
                }
                meshwork_membership::Output::Event(event) => {
                    self.view_changed = true;
                    if let Some(id) = subject_of(&event) {
                        self.follow_member(now, id);
                    }
                    self.note_missed(now, &event);
                    self.outputs.push_back(Output::Member(event));
                }
                meshwork_membership::Output::Remember(member) => {
                    if member.id == self.me {
                        // No event reports a change of this node's own entry.
                        self.partial.note_member(now, self.me);
                    }
                    let key = member.id.as_bytes().to_vec();
                    self.replication
                        .put_record(Space::Members, key, Some(member.encode()));
                }
                meshwork_membership::Output::ForgetRemembered(id) => {
                    self.follow_member(now, id);
                    self.replication.forget_displaced([id]);
                    self.replication
                        .put_record(Space::Members, id.as_bytes().to_vec(), None);
                }
                _ => {}
            }
        }
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the others are passed on unchanged"
    )]
    fn poll_replication(&mut self) -> Option<Output> {
        Some(match self.replication.poll_output()? {
            meshwork_sync::Output::Send { to, message } => {
                self.queue_frames(to, message);
                self.outputs.pop_front()?
            }
            meshwork_sync::Output::Store { id, batch } => Output::Store {
                id: self.batches.hand_over(Whose::Replication(id), &batch),
                batch,
            },
            output @ meshwork_sync::Output::RolledBack { .. } => {
                self.links.drop_waiting();
                meshwork_claims::internals::handle_rollback(&mut self.claims);
                Output::Replication(output)
            }
            output => Output::Replication(output),
        })
    }

    /// Returns the next output of the strong group that concerns the driver.
    pub(super) fn poll_strong(&mut self) -> Option<Output> {
        loop {
            let (output, lane) = self.strong.poll_with_lane()?;
            let output = match output {
                StrongOutput::Namespaces(namespaces) => {
                    self.replication.administer().leave_to_strong(namespaces);
                    continue;
                }
                StrongOutput::Send(to, frame) => Output::Send {
                    to,
                    class: class_of(lane),
                    frame,
                },
                StrongOutput::Store(stored, batch) => Output::Store {
                    id: self.batches.hand_over(Whose::Strong(stored), &batch),
                    batch,
                },
                StrongOutput::Done(EPOCH_REQUEST, result) => {
                    self.handle_epoch_record(result);
                    continue;
                }
                StrongOutput::Done(id, result) => Output::Strong {
                    id,
                    result: result.map_err(|error| self.explain_strong(error)),
                },
                StrongOutput::Lost(session) => Output::SessionLost(session),
            };
            return Some(output);
        }
    }
}

/// Returns a description with the place that this node has taken in an earlier run.
fn with_taken_place(mut meta: Meta, own: Option<&Remembered>) -> Result<Meta, InvalidMeta> {
    if let Some(store) = own.and_then(|own| own.meta.field(Meta::INSTEAD_OF)) {
        meta.set_field(Meta::INSTEAD_OF, store)?;
    }
    Ok(meta)
}

const fn ability(roles: u32) -> Ability {
    match roles & roles::VOTER {
        0 => Ability::Asks,
        _ => Ability::Votes,
    }
}

/// Returns the members that make good seeds. A seed is dialled even after it has left the list, and
/// a worker does not return to its address.
fn lasting(remembered: &[Remembered]) -> impl Iterator<Item = &NodeId> {
    let lasts = |it: &&Remembered| it.meta.role() != meshwork_membership::MemberRole::Ephemeral;
    remembered.iter().filter(lasts).map(|other| &other.id)
}

/// Reads the members that an earlier run has stored. Unreadable records are skipped, because gossip
/// restores them.
fn remembered(store: &dyn Store) -> Result<Vec<Remembered>, ReadStore> {
    let records = readable_records(store, Space::Members, &[])?;
    Ok(records
        .iter()
        .filter_map(|(_, bytes)| Remembered::decode(bytes).ok())
        .collect())
}
