//! The admission of new nodes by tickets.
//!
//! Each step is durable before the next one begins.

use std::collections::BTreeMap;
use std::time::Duration;

use meshwork_base::address::is_local;
use meshwork_base::admission::{
    CertificateRequest, Credential, InviteRecord, Invites, IssueInvite, MAY_ADMIT, NoEntropy,
    Redeemed, RefuseTicket, Ticket, TicketHost, TicketId, TicketSecret,
};
use meshwork_base::wall_clock;
use meshwork_membership::{MemberRole, NodeId};
use meshwork_net::{Address, JoinAnswer, JoinGrant, Net};
use meshwork_protocol::{Clock, Node};
use meshwork_sync::{AddToken, Grant, Space, StoreFailure, WildcardGrant};
use tokio::sync::{mpsc, oneshot};

use super::reply;
use super::ticket_tokens::has_lost_token;
use crate::setup::listen::worth_inviting_to;
use crate::setup::{Member, invites};

/// No ticket was created or changed.
///
/// Nothing changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InviteError {
    /// The certificate of this node does not allow it to admit others, and it reaches no member
    /// that may.
    #[error(
        "this node may not admit machines: run `meshwork invite` on another member, such as the one that founded the mesh"
    )]
    MayNotAdmit,
    /// A running member has an earlier release, which would refuse the certificates of this node.
    #[error(
        "a member with an earlier release would refuse the machines that this node admits: upgrade it first. `meshwork members --json` shows the releases"
    )]
    EarlierRelease,
    /// Too many tickets are open.
    #[error(transparent)]
    Issue(#[from] IssueInvite),
    /// The operating system has no random bytes.
    #[error("the operating system has no random bytes")]
    Entropy,
    /// The node listens on no address that others could reach.
    #[error("this node has no address that others could reach: set `advertise` in settings.toml")]
    NoAddress,
    /// The store refuses writes. A ticket that is not stored would be invalid after a restart.
    #[error(transparent)]
    Store(#[from] StoreFailure),
    /// The terms of the ticket break this rule.
    #[error("{0}")]
    Terms(&'static str),
    /// The table of tokens, which also holds the tickets with many uses, refuses the record.
    #[error(transparent)]
    Record(AddToken),
    /// A prefix has a `*`.
    #[error(transparent)]
    Wildcard(#[from] WildcardGrant),
    /// This node knows no fitting ticket with this id.
    #[error("there is no such ticket: see `meshwork invite --list`")]
    UnknownTicket,
}

impl From<NoEntropy> for InviteError {
    fn from(_: NoEntropy) -> Self {
        Self::Entropy
    }
}

/// The open invites, and the steps that wait until their record is durable.
#[derive(Debug)]
pub(super) struct Admit {
    book: Invites,
    waiting: BTreeMap<u64, (InviteRecord, WaitingVisitor)>,
    next_id: u64,
    /// Shares invites with the other members, so that they can accept the tickets, too.
    net: Net,
    shared_visitors: Option<mpsc::Sender<Visitor>>,
}

#[derive(Debug)]
enum WaitingVisitor {
    /// No answer is due: another member shared this invite.
    Told,
    Revoked,
    Issued {
        ticket: Box<Ticket>,
        answer: oneshot::Sender<Result<Ticket, InviteError>>,
    },
    Redeemed {
        redeemed: Redeemed,
        name: String,
        answer: oneshot::Sender<JoinAnswer>,
    },
}

/// A ticket that a caller requests.
#[derive(Debug)]
pub struct WantedInvite {
    pub(crate) valid_for: Duration,
    /// The rights of the new node, or `None` for all rights.
    pub(crate) limits: Option<Vec<Grant>>,
    pub(crate) is_ephemeral: bool,
}

/// A new node that presents a ticket.
#[derive(Debug)]
pub struct Visitor {
    pub(crate) ticket: TicketId,
    pub(crate) secret: TicketSecret,
    pub(crate) subject: NodeId,
    pub(crate) name: String,
    pub(crate) answer: oneshot::Sender<JoinAnswer>,
}

/// The requests of the part of the node that manages tickets with many uses.
#[derive(Debug)]
pub enum AdmitCommand {
    /// Pass on the nodes that present such tickets.
    Listen(mpsc::Sender<Visitor>),
    /// Admit one of them, with these limits if there are any.
    Accept(Box<Visitor>, Vec<Grant>),
    /// List the open tickets for single nodes.
    List(oneshot::Sender<Vec<InviteRecord>>),
    /// Revoke one of these. The answer is whether it exists.
    Revoke(String, oneshot::Sender<bool>),
}

impl Admit {
    pub(super) fn new(book: Invites, me: NodeId, net: Net) -> Self {
        let now_s = wall_clock::now_s();
        let open = book.records().filter(|record| record.expires_s() > now_s);
        net.share_invites(open.cloned().collect());
        Self {
            book: book.of(me),
            waiting: BTreeMap::new(),
            next_id: 0,
            net,
            shared_visitors: None,
        }
    }

    pub(super) fn handle(
        &mut self,
        node: &mut Node,
        clock: Clock,
        member: &Member,
        command: AdmitCommand,
    ) {
        match command {
            AdmitCommand::Listen(sender) => self.shared_visitors = Some(sender),
            AdmitCommand::Accept(mut visitor, limits) => {
                // Without an answer, the visitor is told that this node is unavailable.
                if self.give_own_invite(&mut visitor, limits).is_ok() {
                    self.visit(node, clock, member, *visitor);
                }
            }
            AdmitCommand::List(answer) => {
                let open = self
                    .book
                    .records()
                    .filter(|it| it.used_by().is_none() && it.expires_s() > wall_clock::now_s())
                    .filter(|it| !has_lost_token(node, it.id()));
                reply(answer, open.cloned().collect());
            }
            AdmitCommand::Revoke(id, answer) => {
                let id = self
                    .book
                    .records()
                    .map(InviteRecord::id)
                    .find(|it| it.to_string() == id);
                if let Some(record) = id.and_then(|id| self.book.cancel(id)) {
                    self.net.share_invites(vec![record.clone()]);
                    self.keep(node, record, WaitingVisitor::Revoked);
                }
                reply(answer, id.is_some());
            }
        }
    }

    /// Exchanges an accepted ticket with many uses for one that admits only this visitor.
    fn give_own_invite(
        &mut self,
        visitor: &mut Visitor,
        limits: Vec<Grant>,
    ) -> Result<(), InviteError> {
        (visitor.ticket, visitor.secret) = (TicketId::generate()?, TicketSecret::generate()?);
        let now_s = wall_clock::now_s();
        self.book
            .issue(visitor.ticket, &visitor.secret, now_s, now_s + 60)?;
        if !limits.is_empty() {
            self.book.limit(visitor.ticket, limits);
        }
        Ok(())
    }

    /// Stores invites that another member has shared.
    pub(super) fn learn(&mut self, node: &mut Node, peer: NodeId, records: Vec<InviteRecord>) {
        let missed = records.iter().filter_map(|told| self.book.missed_use(told));
        self.net.share_invites(missed.cloned().collect());
        for record in records {
            let inviter = record.inviter().unwrap_or(peer);
            // Invites of members that may not admit nodes are ignored, and so are invites that such
            // members pass on.
            if !node.lets_in(peer) || !node.lets_in(inviter) {
                continue;
            }
            let record = record.told_by(inviter);
            if let Some(news) = self.book.learn(record, wall_clock::now_s()) {
                self.keep(node, news, WaitingVisitor::Told);
            }
        }
    }

    pub(super) fn invite(
        &mut self,
        node: &mut Node,
        member: &Member,
        wanted: WantedInvite,
        answer: oneshot::Sender<Result<Ticket, InviteError>>,
    ) {
        match self.issue(node, member, wanted) {
            Ok((ticket, record)) => {
                let ticket = Box::new(ticket);
                self.keep(node, record, WaitingVisitor::Issued { ticket, answer });
            }
            Err(error) => reply(answer, Err(error)),
        }
    }

    fn issue(
        &mut self,
        node: &Node,
        member: &Member,
        WantedInvite {
            valid_for,
            limits,
            is_ephemeral,
        }: WantedInvite,
    ) -> Result<(Ticket, InviteRecord), InviteError> {
        let others = self.others(node);
        // Only this node admits a limited member, which needs the others at its first start.
        let admits_alone = limits.is_some() || others.is_empty();
        if !node.lets_in(member.keypair.node_id()) || !member.credential.may_admit() && admits_alone
        {
            return Err(InviteError::MayNotAdmit);
        }
        if !fits_mesh(node, member.credential.certificates().len()) && admits_alone {
            return Err(InviteError::EarlierRelease);
        }
        let told = node.meta().places();
        let told: Vec<Address> = told.filter_map(|address| address.parse().ok()).collect();
        let mut addresses = worth_inviting_to(told.iter().filter_map(Address::ip).collect());
        addresses.truncate(Ticket::ADDRESSES_MAX);
        let names = told.into_iter().filter(|address| address.ip().is_none());
        let names: Vec<Address> = names.take(Ticket::NAMES_MAX).collect();
        if addresses.is_empty() && names.is_empty() && admits_alone {
            return Err(InviteError::NoAddress);
        }
        if let Some(failure) = node.store_failure() {
            return Err(failure.clone().into());
        }
        let now_s = wall_clock::now_s();
        let ticket = Ticket {
            mesh_name: member.mesh_name.clone(),
            mesh: member.mesh,
            inviter: member.keypair.node_id(),
            addresses,
            names,
            others,
            id: match is_ephemeral {
                true => TicketId::generate()?.ephemeral(),
                false => TicketId::generate()?,
            },
            secret: TicketSecret::generate()?,
            expires_s: now_s.saturating_add(valid_for.as_secs()),
        };
        let record = self
            .book
            .issue(ticket.id, &ticket.secret, now_s, ticket.expires_s)?;
        let limited = limits.and_then(|limits| self.book.limit(ticket.id, limits));
        Ok((ticket, limited.unwrap_or(record)))
    }

    /// Returns other members that a new node can contact: those that this node reaches at an
    /// address that they advertise, and those that advertise a host name. Members outside of local
    /// networks come first, and servers before members that may sleep.
    fn others(&self, node: &Node) -> Vec<TicketHost> {
        let alive = node.members().filter(|other| other.state.is_live());
        let reached = alive.filter_map(|other| {
            let path = self.net.path(other.id)?;
            let certificates = self.net.lineage(other.id)?.len();
            // A member that was limited later may belong to another customer than the new node.
            let has_right = self.net.may_admit(other.id) && node.lets_in(other.id);
            let admits = has_right && fits_mesh(node, certificates);
            let seen = Address::from(path.address);
            let told = other.meta.places();
            let told: Vec<Address> = told.filter_map(|at| at.parse().ok()).collect();
            // A member that appears at another address than it advertises is behind a router. A
            // host name is given to machines that others are meant to find.
            let seen = Some(seen).filter(|seen| told.contains(seen));
            let named = told.into_iter().find(|address| address.ip().is_none());
            let host = TicketHost {
                node: other.id,
                places: seen.into_iter().chain(named).collect(),
            };
            let serves = path.through.is_none() && admits && !host.places.is_empty();
            let may_sleep = other.meta.role() != MemberRole::Server;
            serves.then(|| ((is_local(path.address.ip()), may_sleep), host))
        });
        let mut reached: Vec<((bool, bool), TicketHost)> = reached.collect();
        reached.sort_by_key(|(rank, _)| *rank);
        let hosts = reached.into_iter().map(|(_, host)| host);
        hosts.take(Ticket::OTHERS_MAX).collect()
    }

    pub(super) fn visit(
        &mut self,
        node: &mut Node,
        clock: Clock,
        member: &Member,
        visitor: Visitor,
    ) {
        if let Some(queue) = self
            .shared_visitors
            .as_ref()
            .filter(|_| visitor.ticket.is_shared())
        {
            return drop(queue.try_send(visitor));
        }
        let Visitor {
            ticket,
            secret,
            subject,
            name,
            answer,
        } = visitor;
        if node.is_removed(subject) {
            tracing::warn!(peer = %subject, "a removed node tried to join with its old key, and was refused: it can join from an empty data folder, with a new key");
            return reply(answer, Err(RefuseTicket::Unavailable));
        }
        let inviter = self.book.inviter(ticket);
        if inviter.is_some_and(|inviter| !node.lets_in(inviter)) || has_lost_token(node, ticket) {
            tracing::warn!(peer = %subject, "a ticket was refused: the member or token that created it may no longer admit nodes");
            return reply(answer, Err(RefuseTicket::Unknown));
        }
        let fits = fits_mesh(node, member.credential.certificates().len());
        if !fits || !member.credential.may_admit() || !node.lets_in(member.keypair.node_id()) {
            tracing::warn!(peer = %subject, "a ticket was not accepted here: this node may not admit other nodes");
            return reply(answer, Err(RefuseTicket::Unavailable));
        }
        match self
            .book
            .redeem(ticket, &secret, subject, wall_clock::now_s())
        {
            Ok(redeemed) => {
                let record = redeemed.record().clone();
                // All members must know the limits of the new node before it can do anything.
                if let Some(limits) = record.limits()
                    && let Err(error) = node.limit_member(clock, subject, Some(limits))
                {
                    tracing::warn!(peer = %subject, %error, "a node could not be admitted");
                    return reply(answer, Err(RefuseTicket::Unavailable));
                }
                node.enrol_member(clock, subject);
                self.keep(
                    node,
                    record,
                    WaitingVisitor::Redeemed {
                        redeemed,
                        name,
                        answer,
                    },
                );
            }
            Err(refusal) => {
                tracing::warn!(peer = %subject, %refusal, "a ticket was refused");
                reply(answer, Err(refusal));
            }
        }
    }

    fn keep(&mut self, node: &mut Node, record: InviteRecord, waiting: WaitingVisitor) {
        for over in self.book.prune(wall_clock::now_s()) {
            let replication = node.replication_mut();
            replication.put_record(Space::Meta, invites::key(over), None);
        }
        self.next_id += 1;
        let (key, value) = (invites::key(record.id()), record.encode());
        let replication = node.replication_mut();
        replication.keep(self.next_id, Space::Meta, key, value);
        self.waiting.insert(self.next_id, (record, waiting));
    }

    /// Continues with the next step after the record with this `id` is durable.
    pub(super) fn kept(&mut self, id: u64, member: &Member) {
        let Some((record, waiting)) = self.waiting.remove(&id) else {
            return;
        };
        match waiting {
            WaitingVisitor::Revoked => {}
            WaitingVisitor::Told => self.net.pass_on_invite(record),
            WaitingVisitor::Issued { ticket, answer } => {
                self.net.share_invites(vec![record]);
                reply(answer, Ok(*ticket));
            }
            WaitingVisitor::Redeemed {
                redeemed,
                name,
                answer,
            } => {
                self.net.share_invites(vec![record]);
                reply(answer, grant(redeemed, name, member));
            }
        }
    }
}

/// Whether all running members accept the certificates of an issuer with a chain of this length.
fn fits_mesh(node: &Node, certificates: usize) -> bool {
    certificates < Credential::SHORT_CERTIFICATES_MAX || !node.runs_earlier_release()
}

fn grant(redeemed: Redeemed, name: String, member: &Member) -> JoinAnswer {
    let roles = match redeemed.record().limits() {
        None => MAY_ADMIT,
        Some(_) => 0,
    };
    let admission = redeemed.stored();
    let subject = admission.subject();
    let request = CertificateRequest {
        subject,
        name,
        issued_s: wall_clock::now_s(),
        expires_s: None,
        roles,
    };
    match admission.certify(&member.keypair, &member.credential, request) {
        Ok(credential) => {
            tracing::info!(peer = %subject, "a node was admitted");
            Ok(JoinGrant {
                credential,
                mesh_name: member.mesh_name.clone(),
            })
        }
        Err(error) => {
            tracing::warn!(peer = %subject, %error, "a node with a valid ticket could not be admitted");
            Err(RefuseTicket::Unavailable)
        }
    }
}
