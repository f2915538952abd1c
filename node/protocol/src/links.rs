//! Tracks the links of a node, and wakes those that rest. [`choice`] selects those that stay open.
//!
//! In a small mesh, all members are connected with each other. In a larger mesh, each node keeps a
//! few connections: to its neighbours on several rings, each of which has all members in another
//! order (as in Rapid: Suresh and others, USENIX ATC 2018). These connections carry news and detect
//! failures. Every other link *rests* after a while without traffic: its connection is closed, but
//! the other parts of the node still treat the link as connected. A message over a resting link
//! wakes it, which takes a few round trips. If the member does not answer, it counts as
//! unreachable.

mod choice;

use core::iter::Peekable;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::ReplicaId;
use meshwork_membership::{Member, Meta, NodeId, Spared, State, Time};
use meshwork_sync::{LinkFlow, Message, Terms};

use super::class::Class;
use super::node::{Node, Output};
use super::pacing::{DialPacer, WAKES_WITHIN};
use super::writer::has_replica;

/// Settings that determine when links may rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkConfig {
    /// Maximum number of members that all stay connected with each other; 32 by default. A higher
    /// value avoids waiting for links to wake. A lower value reduces the traffic of an idle mesh.
    pub all_connected_max: usize,
    /// Number of rings on which a node stays connected with both neighbours; 4 by default, which
    /// makes eight members. With more rings, news needs fewer hops, and more members can fail at
    /// once before the mesh is split.
    pub rings: u8,
}

impl Default for LinkConfig {
    fn default() -> Self {
        Self {
            all_connected_max: 32,
            rings: 4,
        }
    }
}

/// The links of a node.
#[derive(Debug)]
pub(super) struct Links {
    config: LinkConfig,
    /// The time of the latest input.
    pub(super) now: Time,
    /// Connected members.
    up: BTreeMap<NodeId, FarEnd>,
    /// When data was last sent on each connection that may become idle.
    sent_at: BTreeMap<NodeId, Time>,
    pacer: DialPacer,
    resting: BTreeMap<NodeId, Resting>,
    /// The resting links that may be waking, so that a large mesh is not searched after each input.
    woken: BTreeSet<NodeId>,
    /// Members that are alive according to others, but lost their connection or did not answer when
    /// their link was woken.
    missed: BTreeSet<NodeId>,
    /// When each missed member is suspected unless it has connected.
    suspect_at: BTreeMap<NodeId, Time>,
    /// The times of the latest losses of connections.
    lost_at: BTreeMap<NodeId, Time>,
    /// Whether this node has connections in a large mesh, and is not on battery.
    is_paced: bool,
    /// The members with which this node stays connected. `None` in a small mesh, where these are
    /// all members.
    near: Option<BTreeSet<NodeId>>,
    /// Number of members on each side of each ring that are tried until one is connected.
    pub(super) reach: usize,
    /// When `reach` grows because too few members are connected.
    widen_at: Option<Time>,
    /// The relays of members that were not reached directly.
    helpers: BTreeSet<NodeId>,
    /// The members on battery.
    pub(super) spared: Spared,
    /// The members with a full or failed disk, which may include this node.
    refusing: BTreeSet<NodeId>,
}

/// The other end of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct FarEnd {
    /// Identifies the process, so that a restart is noticed.
    instance: u64,
    /// The protocol terms that the process supports, or is presumed to support.
    terms: Terms,
}

/// Returns the newest protocol version that a member supports.
pub(super) fn spoken_version(meta: &Meta) -> u16 {
    let by_release = || match meta.field(Meta::RELEASE) {
        Some(_) => Terms::GROWN,
        None => Terms::FIRST.version,
    };
    meta.protocol().unwrap_or_else(by_release)
}

/// Returns the message in a frame of the replication engine.
fn replicated(class: Class, frame: &[u8]) -> Option<Message> {
    (class != Class::Gossip).then(|| Message::decode(frame).ok())?
}

/// Returns the entry of an id in a sorted list, and skips all entries before it. Ascending ids are
/// thus looked up in a single pass.
fn seek<'a, T>(
    entries: &mut Peekable<impl Iterator<Item = (&'a NodeId, T)>>,
    id: &NodeId,
) -> Option<T> {
    while entries.next_if(|(it, _)| *it < id).is_some() {}
    entries.next_if(|(it, _)| *it == id).map(|(_, entry)| entry)
}

impl FarEnd {
    /// Whether frames for the earlier end may be delivered to the present one.
    const fn is_still(self, now: Self) -> bool {
        self.instance == now.instance && self.terms.version == now.terms.version
    }
}

/// A link without a connection.
#[derive(Debug)]
struct Resting {
    other: FarEnd,
    /// Whether the parts of this node treat the link as connected. This is not so if the member is
    /// down, and this node only checks whether it has returned.
    counts: bool,
    waking: Option<Waking>,
}

/// Frames that wait until their connection is established.
#[derive(Debug)]
struct Waking {
    until: Time,
    is_slow: bool,
    /// Whether the link is needed for data, and not only for gossip.
    is_urgent: bool,
    frames: Vec<(Class, Vec<u8>)>,
    bytes: usize,
}

/// Time before the closing of an idle connection in which a frame may have been sent in vain.
const CLOSES_WITHIN: Duration = Duration::from_secs(3);
/// Maximum size of the frames that wait for a connection, in bytes. It equals the limit of an open
/// connection. A single frame may be longer.
const WAITING_BYTES_MAX: usize = 8 << 20;
/// Time after which a member that has not answered is also sought through relays.
const SLOW_AFTER: Duration = Duration::from_secs(1);
/// Time for several attempts to connect again.
const SILENT_AFTER: Duration = Duration::from_secs(15);
/// Time for the nearest neighbours to connect before further ones are tried.
const WIDENS_AFTER: Duration = Duration::from_secs(2);

impl Waking {
    fn new(now: Time) -> Self {
        Self {
            until: now + WAKES_WITHIN,
            is_slow: false,
            is_urgent: false,
            frames: Vec::new(),
            bytes: 0,
        }
    }

    /// When this attempt needs attention next.
    fn due(&self) -> Time {
        match self.is_slow {
            true => self.until,
            false => self.until - (WAKES_WITHIN - SLOW_AFTER),
        }
    }
}

impl Links {
    pub(super) fn new(config: LinkConfig, now: Time) -> Self {
        Self {
            config,
            now,
            up: BTreeMap::new(),
            sent_at: BTreeMap::new(),
            pacer: DialPacer::default(),
            resting: BTreeMap::new(),
            woken: BTreeSet::new(),
            missed: BTreeSet::new(),
            suspect_at: BTreeMap::new(),
            lost_at: BTreeMap::new(),
            is_paced: false,
            near: None,
            reach: 1,
            widen_at: None,
            helpers: BTreeSet::new(),
            spared: Spared::default(),
            refusing: BTreeSet::new(),
        }
    }

    /// Drops the waiting frames of the replication engine, because a rollback has outdated their dots.
    pub(super) fn drop_waiting(&mut self) {
        for waking in self
            .resting
            .values_mut()
            .filter_map(|it| it.waking.as_mut())
        {
            waking
                .frames
                .retain(|(class, frame)| replicated(*class, frame).is_none());
        }
    }

    /// Whether this node has no connection.
    pub(super) fn is_alone(&self) -> bool {
        self.up.is_empty()
    }

    /// Returns the connected members that speak a version of the protocol.
    pub(super) fn connected_since(&self, version: u16) -> impl Iterator<Item = NodeId> {
        let up = self.up.iter();
        up.filter_map(move |(peer, end)| end.terms.speaks(version).then_some(*peer))
    }

    /// Whether some links may rest.
    pub(super) const fn keeps_to_few(&self) -> bool {
        self.near.is_some()
    }

    pub(super) fn is_up(&self, peer: NodeId) -> bool {
        self.up.contains_key(&peer)
    }

    fn connected_among(&self, members: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        let up = self.up.keys().copied();
        up.filter(|peer| members.contains(peer)).collect()
    }

    /// Whether the member is reachable over a resting link, which wakes when a message is sent.
    pub(super) fn rests(&self, peer: NodeId) -> bool {
        self.resting.get(&peer).is_some_and(|link| link.counts)
    }

    /// Whether the member has been unreachable for some time, both directly and through relays.
    pub(super) fn is_silent(&self, now: Time, peer: NodeId) -> bool {
        let since = self.lost_at.get(&peer).copied().unwrap_or(Time::ZERO);
        !self.is_up(peer) && !self.rests(peer) && now >= since + SILENT_AFTER
    }

    /// Whether this node stays connected with the member in a large mesh.
    fn is_near(&self, peer: NodeId) -> bool {
        self.near.as_ref().is_some_and(|near| near.contains(&peer))
    }

    /// Whether a connection to a member should be kept or established.
    pub(super) fn keeps(&self, member: &Member) -> bool {
        let Some(near) = &self.near else {
            return true;
        };
        let wakes = |link: &Resting| link.waking.is_some();
        let is_due = match self.pacer.is_waiting(member.id) {
            true => self.pacer.has_turn(self.now, member.id),
            false => near.contains(&member.id) || self.missed.contains(&member.id),
        };
        is_due
            || self.helpers.contains(&member.id)
            || self.woken.contains(&member.id) && self.resting.get(&member.id).is_some_and(wakes)
    }

    pub(super) fn poll_timeout(&self) -> Option<Time> {
        let waking = self
            .woken
            .iter()
            .filter_map(|it| self.resting.get(it)?.waking.as_ref());
        let waking = waking.map(Waking::due).min();
        let suspect_at = self.suspect_at.values().copied().min();
        [waking, suspect_at, self.widen_at, self.pacer.poll_timeout()]
            .into_iter()
            .flatten()
            .min()
    }
}

impl Node {
    /// Handles a connection to a member, which may replace an earlier one.
    ///
    /// `instance` identifies the process of the member.
    pub fn handle_connected(&mut self, now: Time, peer: NodeId, terms: Terms, instance: u64) {
        self.links.now = now;
        self.partial.note_link(now, peer);
        let (other, was_alone) = (FarEnd { instance, terms }, self.links.up.is_empty());
        if self.links.up.insert(peer, other).is_some() {
            // The member was reachable all the time. Unacknowledged messages are sent again.
            self.end_link(now, peer);
            self.begin_link(now, peer, terms);
        } else {
            self.links.missed.remove(&peer);
            self.links.suspect_at.remove(&peer);
            let rested = self.links.resting.remove(&peer);
            self.links.woken.remove(&peer);
            if self.seeds.remove(&peer) {
                self.membership.join(now, peer);
            }
            self.membership.handle_reachable(now, peer);
            self.note_return(peer);
            if let Some(newcomer) = &mut self.newcomer {
                newcomer.meet(peer);
            }
            let is_still = |rested: &Resting| rested.other.is_still(other);
            let (counted, same) = rested
                .as_ref()
                .map_or((false, false), |rested| (rested.counts, is_still(rested)));
            // Otherwise, the parts of this node have treated the link as connected all the time.
            if !counted || !same {
                if counted {
                    self.end_link(now, peer);
                }
                self.begin_link(now, peer, terms);
            }
            let was_slow = rested.as_ref().and_then(|rested| rested.waking.as_ref());
            let was_slow = was_slow.is_some_and(|waking| waking.is_slow);
            // Frames for an earlier process of the member are dropped.
            if same && let Some(waking) = rested.and_then(|rested| rested.waking) {
                for (class, frame) in waking.frames {
                    match replicated(class, &frame) {
                        Some(message) => self.replication.send_again(peer, message),
                        None => self.outputs.push_back(Output::Send {
                            to: peer,
                            class,
                            frame,
                        }),
                    }
                }
            }
            // On battery, the connections to the relays that helped to find the member are closed
            // at once.
            let lets_go = was_slow && self.links.spared.is_everybody();
            let was_paced = self.links.pacer.connected(peer);
            if was_alone || lets_go || was_paced || self.links.is_near(peer) {
                self.follow_links(now);
            } else if self.links.near.is_some() && !self.links.helpers.contains(&peer) {
                // The driver closes this connection after a while without traffic.
                self.unwant(peer);
            }
        }
        if terms.speaks(Terms::V6) {
            self.replication.await_testimony(now, peer);
        }
        self.after(now);
    }

    /// Handles the loss of a connection to a member.
    pub fn handle_disconnected(&mut self, now: Time, peer: NodeId) {
        self.links.now = now;
        self.links.sent_at.remove(&peer);
        self.partial.note_link(now, peer);
        if self.links.up.remove(&peer).is_some() {
            self.links.lost_at.retain(|_, at| now < *at + SILENT_AFTER);
            self.links.lost_at.insert(peer, now);
            self.membership.handle_unreachable(now, peer);
            self.end_link(now, peer);
            if self.links.near.is_some() {
                self.links.missed.insert(peer);
                self.links.suspect_at.insert(peer, now + WAKES_WITHIN);
                self.follow_links(now);
            }
        }
        self.after(now);
    }

    /// Handles a connection that was closed because it had no traffic for a while.
    pub fn handle_idle(&mut self, now: Time, peer: NodeId) {
        self.links.now = now;
        let may_rest = self.links.near.is_some() && !self.links.is_near(peer);
        let live = self.membership.member(peer);
        if !may_rest || !live.is_some_and(|member| member.state.is_live()) {
            return self.handle_disconnected(now, peer);
        }
        self.partial.note_link(now, peer);
        if let Some(other) = self.links.up.remove(&peer) {
            self.rest(peer, other);
            let sent_at = self.links.sent_at.remove(&peer);
            if sent_at.is_some_and(|at| at + CLOSES_WITHIN > now) {
                // The frame may be lost, and reports of changes are not acknowledged.
                self.end_link(now, peer);
                self.begin_link(now, peer, other.terms);
            }
            if self.links.up.is_empty() {
                self.follow_links(now);
            }
        }
        self.after(now);
    }

    fn rest(&mut self, peer: NodeId, other: FarEnd) {
        let resting = Resting {
            other,
            counts: true,
            waking: None,
        };
        self.links.resting.insert(peer, resting);
    }

    /// Returns the presumed other end of a link to a member that has not connected yet.
    fn presumed(&self, member: &Member) -> FarEnd {
        // A member that is listed with an unsupported release connects only after its upgrade.
        let theirs = spoken_version(&member.meta).max(Terms::V5);
        let version = theirs.min(spoken_version(self.meta()));
        FarEnd {
            instance: member.meta.instance,
            terms: Terms::of_version(version),
        }
    }

    fn begin_link(&mut self, now: Time, peer: NodeId, terms: Terms) {
        self.replication.handle_connected(now, peer, terms);
        self.strong.handle_connected(now, peer, terms);
        self.claims.handle_connected(peer);
    }

    fn end_link(&mut self, now: Time, peer: NodeId) {
        self.replication.handle_disconnected(now, peer);
        self.strong.handle_disconnected(now, peer);
        self.claims.handle_disconnected(peer);
    }

    /// Starts anti-entropy over the distant links of a node whose disk accepts writes again, as after
    /// a new connection.
    ///
    /// The hints for this node may be lost with their holder, and only neighbours sync in each round.
    pub(super) fn follow_disks(&mut self, now: Time) {
        let mut refusing = self.short_of_room();
        refusing.extend(self.meta().field(Meta::DISK).map(|_| self.me));
        let links = &mut self.links;
        let recovered = &links.refusing - &refusing;
        links.refusing = refusing;
        if recovered.is_empty() || links.near.is_none() {
            return;
        }
        let resting = links.resting.iter().filter(|(_, link)| link.counts);
        for (peer, other) in resting
            .map(|(peer, link)| (peer, &link.other))
            .chain(&links.up)
        {
            if !links.is_near(*peer) && (recovered.contains(peer) || recovered.contains(&self.me)) {
                self.replication.handle_connected(now, *peer, other.terms);
            }
        }
    }

    /// Updates the links after a change of the live members or of the connections.
    pub(super) fn follow_links(&mut self, now: Time) {
        let waiting = self.choose_links(now);
        if self.end_outdated_links(now) && !self.links.helpers.is_empty() {
            // The relays of a member that is no longer sought would be dialled again and again.
            return self.follow_links(now);
        }
        for (peer, other) in self.strangers() {
            if let Some(newcomer) = &mut self.newcomer {
                newcomer.meet(peer);
            }
            self.rest(peer, other);
            self.begin_link(now, peer, other.terms);
        }
        let links = &mut self.links;
        let turns = links.pacer.plan(now, waiting, links.up.len());
        links.woken.retain(|it| links.resting.contains_key(it));
        for (peer, link) in &mut links.resting {
            if turns.contains(peer) || links.near.as_ref().is_none_or(|near| near.contains(peer)) {
                // This link has become one that stays connected.
                link.waking.get_or_insert_with(|| Waking::new(now));
                links.woken.insert(*peer);
            }
        }
        self.follow_wants();
    }

    /// Ends the resting links that no longer fit the member list, and stops seeking members that are
    /// not live. Returns whether one of these members was sought.
    fn end_outdated_links(&mut self, now: Time) -> bool {
        let hidden = self.partial.members.iter().copied();
        let hidden = BTreeSet::from_iter(hidden.filter(|id| self.is_hidden_from(id)));

        let (links, membership) = (&mut self.links, &self.membership);
        let is_live = |member: &Member| member.state.is_live() && !hidden.contains(&member.id);
        let is_gone = |peer: &NodeId| !membership.member(*peer).is_some_and(is_live);
        let was_missed = links.missed.extract_if(.., is_gone).count() > 0;

        let live = membership.members().filter(|member| is_live(member));
        let mut instances = live.map(|it| (&it.id, it.meta.instance)).peekable();
        let is_over = |peer: &NodeId, link: &mut Resting| {
            let instance = seek(&mut instances, peer);
            match link.counts {
                true => links.up.is_empty() || instance != Some(link.other.instance),
                false => instance.is_some(),
            }
        };
        let over = Vec::from_iter(links.resting.extract_if(.., is_over));
        drop(instances);

        let was_waking = over.iter().any(|(_, link)| link.waking.is_some());
        for (peer, _) in over.into_iter().filter(|(_, link)| link.counts) {
            self.end_link(now, peer);
        }
        was_missed || was_waking
    }

    /// Returns the live members that have no link yet, and get a resting one.
    fn strangers(&self) -> Vec<(NodeId, FarEnd)> {
        let links = &self.links;
        // A node that reaches no member has lost its network, so resting links cannot be woken
        // either.
        if links.near.is_none() || links.up.is_empty() {
            return Vec::new();
        }

        let mut resting = links.resting.iter().peekable();
        let is_known = |id: NodeId| links.is_up(id) || links.missed.contains(&id);
        let live = self.members().filter(|member| member.state.is_live());
        live.filter(|member| seek(&mut resting, &member.id).is_none())
            .filter(|member| !is_known(member.id) && !links.is_near(member.id))
            .filter(|member| !self.is_hidden_from(&member.id))
            .map(|member| (member.id, self.presumed(member)))
            .collect()
    }

    /// Returns the member with a replica id, and wakes its link if that rests.
    pub fn wake_replica(&mut self, now: Time, replica: ReplicaId) -> Option<NodeId> {
        let is_it = |member: &&Member| has_replica(member, replica);
        let peer = self.membership.members().find(is_it)?.id;
        self.wake(now, peer);
        Some(peer)
    }

    /// Wakes the link to a member if it rests.
    pub fn wake(&mut self, now: Time, peer: NodeId) {
        if let Some(link) = self.links.resting.get_mut(&peer) {
            link.waking
                .get_or_insert_with(|| Waking::new(now))
                .is_urgent = true;
            self.links.woken.insert(peer);
            self.follow_wants();
        }
    }

    /// Informs the driver which members it should connect with.
    fn follow_wants(&mut self) {
        let is_present = |member: &&Member| member.state != State::Left;
        for peer in self.wanted.keys().copied().collect::<Vec<_>>() {
            let unwanted = match self.member(peer).filter(is_present) {
                Some(member) => !self.links.keeps(member),
                None => !self.seeds.contains(&peer),
            };
            if unwanted {
                self.unwant(peer);
            }
        }

        let kept = self.members().filter(is_present);
        let kept = kept.filter(|member| self.links.keeps(member));
        let kept = kept.map(|member| (member.id, member.meta.places().cloned().collect()));
        for (peer, places) in Vec::from_iter(kept) {
            self.want(peer, places);
        }
    }

    fn unwant(&mut self, peer: NodeId) {
        if self.wanted.remove(&peer).is_some() {
            self.outputs.push_back(Output::Unwant { peer });
        }
    }

    pub(super) fn want(&mut self, peer: NodeId, addresses: Vec<String>) {
        if peer != self.me && self.wanted.get(&peer) != Some(&addresses) {
            self.wanted.insert(peer, addresses.clone());
            self.outputs.push_back(Output::Want { peer, addresses });
        }
    }

    /// Returns the frame for sending, or keeps it until its link is awake.
    pub(super) fn send_or_wake(
        &mut self,
        to: NodeId,
        class: Class,
        frame: Vec<u8>,
    ) -> Option<Output> {
        if self.is_hidden_from(&to) {
            return None;
        }
        let links = &mut self.links;
        if links.is_up(to) || (links.near.is_none() && !links.rests(to)) {
            if links.near.is_some() && class != Class::Gossip {
                links.sent_at.insert(to, links.now);
            }
            return Some(Output::Send { to, class, frame });
        }
        let member = self.membership.member(to)?;
        if !self.links.resting.contains_key(&to) {
            // Down members are contacted now and then to check whether they have returned.
            if member.state != State::Down {
                return None;
            }
            let sought = Resting {
                other: self.presumed(member),
                counts: false,
                waking: None,
            };
            self.links.resting.insert(to, sought);
        }
        let places = member.meta.places().cloned().collect();
        let link = self.links.resting.get_mut(&to)?;
        let waking = link
            .waking
            .get_or_insert_with(|| Waking::new(self.links.now));
        self.links.woken.insert(to);
        waking.is_urgent |= class != Class::Gossip;
        if waking.bytes > 0 && waking.bytes + frame.len() > WAITING_BYTES_MAX {
            self.handle_unsent(self.links.now, to, class, &frame);
        } else {
            waking.bytes += frame.len();
            waking.frames.push((class, frame));
        }
        self.want(to, places);
        None
    }

    /// Gives up links whose members have not answered, and tries further neighbours where too few
    /// are connected.
    pub(super) fn look_after_links(&mut self, now: Time) {
        if self.links.poll_timeout().is_none_or(|at| at > now) {
            return;
        }
        let resting = self.links.resting.values_mut();
        for waking in resting.filter_map(|link| link.waking.as_mut()) {
            waking.is_slow |= waking.due() <= now;
        }
        let late = |_: &NodeId, link: &mut Resting| {
            let waking = link.waking.as_ref();
            waking.is_some_and(|waking| waking.until <= now)
        };
        let late: Vec<(NodeId, Resting)> = self.links.resting.extract_if(.., late).collect();
        for (peer, link) in late {
            if link.counts {
                self.links.missed.insert(peer);
                self.links.suspect_at.insert(peer, now);
                self.membership.handle_unreachable(now, peer);
                self.end_link(now, peer);
            }
        }
        for (peer, _) in self.links.suspect_at.extract_if(.., |_, at| *at <= now) {
            if self.links.is_paced && self.links.missed.contains(&peer) {
                self.membership.handle_unanswered(now, peer);
            }
        }
        if self.links.widen_at.is_some_and(|at| at <= now) {
            self.links.widen_at = None;
            self.links.reach *= 2;
        }
        self.follow_links(now);
    }
}

/// Returns the longest round trip and the latest backlog of all links. A wait follows them if any
/// member may hold it up.
#[must_use]
pub fn slowest_flow(node: &Node) -> LinkFlow {
    let peers = node.links.connected_since(0);
    let flows = peers.map(|peer| node.replication.flow(peer));

    flows.fold(LinkFlow::default(), |slowest, flow| LinkFlow {
        round_trip: slowest.round_trip.max(flow.round_trip),
        sending_at: slowest.sending_at.max(flow.busy_at()),
        ..slowest
    })
}
