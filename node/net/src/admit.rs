//! Decides about handshakes, tickets and competing connections of the same peer.
//!
//! **Competing connections.** Two nodes that dial each other at the same time get two connections.
//! The one that was dialled by the node with the lower id is kept: while this node greets a peer
//! with a greater id, it refuses the hello of that peer as redundant.
//!
//! If there is a link already, the new connection replaces it in two cases. Either the same process
//! of the peer connects directly while the link is relayed, or the link is dead. It counts as dead
//! if
//! * another process of the peer connects from the same address,
//! * the same process dials again some time after the link was made, or
//! * the peer does not answer a ping over the link in time.
//!
//! Otherwise, the new connection is refused: as redundant if it comes from the same process, and as
//! a duplicate identity if it comes from another one.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use libp2p::Stream;
use libp2p::swarm::ConnectionId;
use meshwork_base::address::Address;
use meshwork_base::admission::{Certificate, Credential};
use meshwork_base::wall_clock::now_s;
use meshwork_membership::NodeId;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::contacts::FailContact;
use super::dialing::links;
use super::driver::{NetDriver, Stage};
use super::event::{Class, DialFailure, NetEvent};
use super::handshake::{FailHandshake, Framed, greet, hear};
use super::join;
use super::link::{Lanes, LinkHandle, LinkPeer, MemberLink};
use super::names::NamedPlace;
use super::path::LinkPath;
use super::refusal::RefuseReason;
use super::silence::{Care, Silence};
use super::wire::{Hello, Kind, Reply, VERSION, VERSION_MIN, Welcome, Whereabouts};

/// A report of a task to the driver.
#[derive(Debug)]
pub(super) enum TaskReport {
    /// The outcome of our hello to a peer that this node dialled.
    Greeted {
        id: ConnectionId,
        answer: Result<Box<(Welcome, Lanes)>, FailHandshake>,
    },
    /// The outcome of waiting for the hello of a peer that dialled this node.
    Heard {
        id: ConnectionId,
        framed: Box<Framed>,
        hello: Result<Box<Hello>, FailHandshake>,
    },
    /// Whether the link that a new connection would replace is alive.
    Checked {
        id: ConnectionId,
        framed: Box<Framed>,
        hello: Box<Hello>,
        rival: Rival,
    },
    /// A connection has served its purpose.
    Done { id: ConnectionId },
    /// The resolved addresses of a peer that should be dialled.
    Resolved {
        peer: NodeId,
        found: io::Result<Vec<NamedPlace>>,
    },
    /// The resolved address of a contact.
    Located {
        address: Address,
        found: io::Result<Vec<NamedPlace>>,
    },
    /// A member announced that it is on the same network.
    Nearby { peer: NodeId, address: SocketAddr },
    /// A linked member reported an address of itself or of this node.
    Whereabouts {
        id: ConnectionId,
        peer: NodeId,
        told: Whereabouts,
    },
    /// The router in front of this node forwards connections from this address, or does not.
    Opened { address: Option<SocketAddr> },
    /// A link has not answered in time.
    Silent { id: ConnectionId, peer: NodeId },
    /// A link has ended, and the application was informed.
    LinkEnded { id: ConnectionId, peer: NodeId },
}

/// The state of the link that competes with a new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rival {
    /// There is no such link, or its peer is dead.
    Gone,
    /// The peer answers over the link.
    Alive,
}

impl NetDriver {
    /// Runs a task. [`on_report`](Self::on_report) handles its result.
    pub(super) fn spawn(&mut self, task: impl Future<Output = TaskReport> + Send + 'static) {
        let reports = self.reports.clone();
        let told = async move { tell(&reports, task.await).await };
        self.tasks.spawn(told);
    }

    pub(super) fn on_report(&mut self, report: TaskReport) {
        match report {
            TaskReport::Greeted { id, answer } => self.on_greeted(id, answer),
            TaskReport::Heard {
                id,
                framed,
                hello: Ok(hello),
            } => self.on_hello(id, framed, hello),
            TaskReport::Heard {
                id,
                framed,
                hello: Err(error),
            } => {
                tracing::debug!(%error, "a node that connected did not complete the handshake");
                match error.refusal() {
                    Some(reason) => self.refuse(id, *framed, reason),
                    None => self.drop_conn(id),
                }
            }
            TaskReport::Checked {
                id,
                framed,
                hello,
                rival,
            } => {
                self.decide(id, *framed, *hello, rival);
            }
            TaskReport::Done { id } => self.drop_conn(id),
            TaskReport::Resolved { peer, found } => self.on_resolved(peer, found),
            TaskReport::Located { address, found } => self.on_located(&address, found),
            TaskReport::Nearby { peer, address } => self.on_nearby(peer, address),
            TaskReport::Whereabouts { id, peer, told } => self.on_whereabouts(id, peer, told),
            TaskReport::Opened { address } => self.on_opened(address),
            TaskReport::Silent { id, peer } => self.on_silent(peer, id),
            TaskReport::LinkEnded { id, peer } => self.on_link_ended(peer, id),
        }
    }

    /// Sends our hello on a connection that this node dialled, after all its streams are open.
    pub(super) fn greet(&mut self, id: ConnectionId) {
        let Some(conn) = self.conns.get_mut(&id) else {
            return;
        };
        let (peer, path) = (conn.peer, conn.path);
        let Stage::Opening(streams) = std::mem::replace(&mut conn.stage, Stage::Greeting) else {
            return;
        };
        if self.is_linked_as_well(peer, &path) {
            self.drop_conn(id);
            return;
        }
        let limits = &self.shared.limits;
        let (progress, patience) = (limits.progress_timeout, limits.handshake_timeout);
        let streams = streams.into_values();
        let framed = streams.map(|stream| Framed::new(stream, progress));
        let framed: Vec<_> = framed.collect();
        let mut lanes: Lanes = framed.try_into().expect("one stream for each class");
        let hello = Hello {
            version_min: VERSION_MIN,
            version_max: VERSION,
            instance: self.instance,
            credential: self.shared.credential.lock().clone(),
        };
        self.spawn(async move {
            let [gossip, _, _] = &mut lanes;
            let answer = greet(gossip, &hello, patience).await;
            let answer = answer.map(|welcome| Box::new((welcome, lanes)));
            TaskReport::Greeted { id, answer }
        });
    }

    fn on_greeted(
        &mut self,
        id: ConnectionId,
        answer: Result<Box<(Welcome, Lanes)>, FailHandshake>,
    ) {
        let Some((peer, path)) = self.conns.get(&id).map(|conn| (conn.peer, conn.path)) else {
            return;
        };
        let (mut welcome, lanes) = match answer {
            Ok(answer) => *answer,
            Err(error) => {
                match error {
                    FailHandshake::Refused(reason) => {
                        let connected = reason == RefuseReason::Redundant;
                        let refused = FailContact::Refused(reason);
                        self.contact_settled(id, || connected.then_some(peer).ok_or(refused));
                        self.on_refused(peer, path.address, reason);
                    }
                    FailHandshake::Malformed(_) | FailHandshake::Io(_) | FailHandshake::Timeout => {
                        tracing::debug!(peer = %peer, %error, "the handshake with a peer failed");
                        self.count_dial_failure(peer, DialFailure::Unreachable);
                    }
                }
                self.drop_conn(id);
                return;
            }
        };
        if self.is_linked_as_well(peer, &path) {
            self.drop_conn(id);
            return;
        }
        if let Err(reason) = self.prove(peer, &mut welcome.credential) {
            self.contact_settled(id, || Err(FailContact::NotAMember(reason)));
            self.count_refusal(peer, path.address, reason);
            self.slow_down(peer);
            let [gossip, _, _] = lanes;
            self.last_words(id, gossip, Kind::Refused, vec![reason.code()]);
            return;
        }
        self.dial_done(peer, id);
        let mut link_peer = link_peer(peer, path, welcome.instance, &welcome.credential);
        link_peer.version = welcome.version;
        link_peer.dialed = !self.meetings.remove(&id);
        let (link, after) = self.link(id, link_peer, None);
        self.run_link(id, peer, link.run_dialed(lanes, after));
        self.contact_settled(id, || Ok(peer));
        if self.nearby.remove(&peer).is_some() {
            self.shared.events.offer(NetEvent::Found { peer });
        }
    }

    /// Reads the first frame of a peer that dialled this node.
    pub(super) fn hear(&mut self, id: ConnectionId, mut framed: Framed) {
        let patience = self.shared.limits.handshake_timeout;
        self.spawn(async move {
            let hello = hear(&mut framed, patience).await.map(Box::new);
            let framed = Box::new(framed);
            TaskReport::Heard { id, framed, hello }
        });
    }

    fn on_hello(&mut self, id: ConnectionId, framed: Box<Framed>, mut hello: Box<Hello>) {
        let Some(conn) = self.conns.get(&id) else {
            return;
        };
        let (peer, path) = (conn.peer, conn.path);
        if let Err(reason) = self.prove(peer, &mut hello.credential) {
            self.refuse(id, *framed, reason);
            return;
        }
        let known = self.peers.get(&peer);
        let Some((link, linked_at)) =
            known.and_then(|known| known.link.as_ref().zip(known.linked_at))
        else {
            self.decide(id, *framed, *hello, Rival::Gone);
            return;
        };
        let gone = match link.peer.instance == hello.instance {
            // The peer has lost the link, or it would not dial again. Only a new link may have been
            // made while the peer was dialling.
            true => linked_at.elapsed() > NEW,
            // All connections through a relay have the address of the relay.
            false => path.through.is_none() && link.peer.path == path,
        };
        if gone {
            self.decide(id, *framed, *hello, Rival::Gone);
            return;
        }
        let (pulse, patience) = (Arc::clone(&link.pulse), self.shared.limits.liveness_timeout);
        self.spawn(async move {
            let rival = match pulse.is_alive(patience).await {
                true => Rival::Alive,
                false => Rival::Gone,
            };
            TaskReport::Checked {
                id,
                framed,
                hello,
                rival,
            }
        });
    }

    /// Accepts a member with a verified certificate, or refuses the connection with a reason.
    fn decide(&mut self, id: ConnectionId, framed: Framed, hello: Hello, rival: Rival) {
        let Some(conn) = self.conns.get(&id) else {
            return;
        };
        let (peer, path) = (conn.peer, conn.path);
        let link = self.peers.get(&peer).and_then(|peer| peer.link.as_ref());
        let links = links(&self.peers).count();
        // A direct connection replaces a relayed one.
        let better = !self.is_linked_as_well(peer, &path);
        let refusal = match (link, rival) {
            (Some(link), Rival::Alive) if link.peer.instance != hello.instance => {
                Some(RefuseReason::DuplicateIdentity)
            }
            (Some(_), Rival::Alive) if !better => Some(RefuseReason::Redundant),
            _ if better && self.me < peer && self.greeting(peer) => Some(RefuseReason::Redundant),
            (None, _) if links >= self.shared.limits.links_max => Some(RefuseReason::Busy),
            (Some(_) | None, _) => None,
        };
        match refusal {
            Some(reason) => self.refuse(id, framed, reason),
            None => {
                let mut link_peer = link_peer(peer, path, hello.instance, &hello.credential);
                link_peer.version = hello.version(VERSION);
                self.welcome(id, framed, link_peer);
            }
        }
    }

    fn welcome(&mut self, id: ConnectionId, framed: Framed, peer: LinkPeer) {
        let welcome = Reply::Welcome(Welcome {
            version: peer.version,
            instance: self.instance,
            credential: self.shared.credential.lock().clone(),
        });
        let (opened, to_open) = mpsc::channel::<(Class, Stream)>(Class::ALL.len());
        let node = peer.id;
        let (link, after) = self.link(id, peer, Some(opened));
        self.run_link(
            id,
            node,
            link.run_accepted(framed, welcome.encode(), to_open, after),
        );
    }

    /// Makes the connection the link to the peer. An earlier link ends when this one is ready.
    fn link(
        &mut self,
        id: ConnectionId,
        peer: LinkPeer,
        opened_by_peer: Option<mpsc::Sender<(Class, Stream)>>,
    ) -> (MemberLink, Option<LinkHandle>) {
        let node = peer.id;
        let path = peer.path;
        let accepted = opened_by_peer.is_some();
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.stage = Stage::Member(opened_by_peer);
        }
        let (handle, link) = LinkHandle::new(id, &self.shared, self.reports.clone(), peer);
        let care = Care::of(
            node,
            &self.shared.desired.lock().spared,
            &self.shared.limits,
        );
        handle.pulse.usage.set_long(care.unwanted / 2);
        if accepted && path.through.is_none() && !path.tcp {
            let seen = Whereabouts::SeenAt(path.address);
            handle.pulse.tell(Kind::Whereabouts, seen.encode());
        }
        self.shared.members.lock().insert(node);
        self.shared.troubles.lock().remove(&node);
        let entry = self.peer_mut(node);
        entry.linked_at = Some(Instant::now());
        entry.used = (0, Instant::now());
        entry.silence = Silence::new();
        let earlier = entry.link.replace(handle);
        if path.through.is_some() {
            self.dial_at(node, Instant::now() + self.direct_again());
            self.ask_to_meet(node);
        }
        self.seek_reservations();
        (link, earlier.map(LinkHandle::give_way))
    }

    fn run_link(
        &mut self,
        id: ConnectionId,
        peer: NodeId,
        run: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn(async move {
            run.await;
            TaskReport::LinkEnded { id, peer }
        });
    }

    /// Verifies that the certificate chain makes the peer a member, and drops its unproved part.
    fn prove(&self, peer: NodeId, credential: &mut Credential) -> Result<(), RefuseReason> {
        let is_trusted = *self.shared.trusted.lock() == Some(peer);
        let is_anchor = |subject, issuer| {
            is_trusted || self.shared.anchors.lock().get(&subject) == Some(&issuer)
        };
        *credential = credential
            .verify_anchored(self.mesh, peer, now_s(), is_anchor)
            .map_err(|reject| {
                tracing::debug!(peer = %peer, %reject, "credential refused");
                RefuseReason::from(&reject)
            })?;
        let desired = self.shared.desired.lock();
        if desired.barred.contains(&peer) {
            return Err(RefuseReason::Removed);
        }
        let is_admitted = !desired.unadmitted.contains(&peer);
        is_admitted.then_some(()).ok_or(RefuseReason::Unadmitted)
    }

    fn refuse(&mut self, id: ConnectionId, framed: Framed, reason: RefuseReason) {
        let Some(conn) = self.conns.get(&id) else {
            return;
        };
        let (peer, path) = (conn.peer, conn.path);
        self.count_refusal(peer, path.address, reason);
        if reason == RefuseReason::Timeout {
            self.drop_conn(id);
            return;
        }
        self.last_words(id, framed, Kind::Reply, Reply::Refused(reason).encode());
    }

    fn last_words(&mut self, id: ConnectionId, framed: Framed, kind: Kind, contents: Vec<u8>) {
        self.spawn(async move {
            framed.send_last(kind, &contents).await;
            TaskReport::Done { id }
        });
    }

    /// Counts a refusal, and reports it to the application unless it was merely redundant.
    pub(super) fn count_refusal(&self, peer: NodeId, addr: SocketAddr, reason: RefuseReason) {
        self.shared.counters.refused.count(reason);
        if reason != RefuseReason::Redundant {
            tracing::debug!(%peer, %addr, ?reason, "refused a connection");
            let refused = NetEvent::RefusedPeer { peer, addr, reason };
            self.shared.events.offer(refused);
        }
    }

    fn on_refused(&mut self, peer: NodeId, addr: SocketAddr, reason: RefuseReason) {
        self.shared.counters.refused_by_peers.count(reason);
        if reason != RefuseReason::Redundant {
            tracing::debug!(%peer, %addr, ?reason, "a peer refused this node");
            self.slow_down(peer);
            self.note_trouble(peer, DialFailure::Refused(reason));
            let refused = NetEvent::RefusedByPeer { peer, addr, reason };
            self.shared.events.offer(refused);
        }
    }

    /// Handles a node that presents a ticket.
    pub(super) fn serve_join(&mut self, id: ConnectionId, framed: Framed) {
        let Some(conn) = self.conns.get(&id) else {
            return;
        };
        let (subject, shared) = (conn.peer, Arc::clone(&self.shared));
        self.spawn(async move {
            join::serve(framed, subject, &shared).await;
            TaskReport::Done { id }
        });
    }
}

fn link_peer(peer: NodeId, path: LinkPath, instance: u64, credential: &Credential) -> LinkPeer {
    let name = credential.leaf().map(Certificate::name);
    let name = name.unwrap_or_default().into();
    LinkPeer {
        id: peer,
        path,
        instance,
        name,
        expires_s: credential.expires_s(),
        may_admit: credential.may_admit(),
        lineage: credential.links(),
        version: VERSION_MIN,
        dialed: false,
    }
}

/// Longer than it takes to notice that two nodes have dialled each other at the same time.
const NEW: Duration = Duration::from_secs(2);

/// Sends a report to the driver. If the driver has ended, no report is needed.
pub(super) async fn tell(reports: &mpsc::Sender<TaskReport>, report: TaskReport) {
    if reports.send(report).await.is_err() {
        tracing::debug!("a task outlived the driver");
    }
}
