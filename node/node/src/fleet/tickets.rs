//! Tickets with many uses and a long life, for members and for leaves.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use meshwork_base::address::Address;
use meshwork_base::admission::{Ticket, TicketId, TicketSecret, random};
use meshwork_crdt::Op;
use meshwork_leaf::LeafTicket;
use meshwork_leaf::channel::ANCHORED_FROM;
use meshwork_leaf_core::{Allowance, Denial, decode, encode, needs_name, placeholders};
use meshwork_membership::{MemberRole, NodeId, State};
use meshwork_protocol::Node;
use meshwork_sync::internals::refuse_wildcards;
use meshwork_sync::{AddToken, Grant, Key, Right, StoredTicket, TokenRecord, WorkFunction, is_own};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

use super::records::{SITE, USES, WITH_LEAVES, key_of, unavailable, unwritten};
use crate::driver::admit::AdmitCommand;
use crate::driver::ticket_tokens::{has_lost_token, token_note};
use crate::driver::{Command, DriverCommand, InviteError};
use crate::mesh::{Mesh, RequestError};

/// The terms of a ticket from [`Mesh::invite_many`] or [`Mesh::invite_leaves`].
///
/// ```
/// # use meshwork_node as meshwork;
/// let mut terms = meshwork::TicketTerms::new(10_000, std::time::Duration::from_secs(86_400));
/// terms.grants.push(meshwork::Grant { right: meshwork::Right::Write, within: Some("fleet/{id}/".parse()?) });
/// # Ok::<(), meshwork::InvalidKey>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TicketTerms {
    /// The number of machines that can join, up to 100,000.
    pub uses: u32,
    /// The time in which they can join. They stay after it.
    pub valid_for: Duration,
    /// Their rights, in which `{id}` stands for the id of each. Members without any have no limits.
    /// For leaves, `{name}` stands for the name, and any other word in braces for a
    /// [label](Mesh::label_leaf).
    pub grants: Vec<Grant>,
    /// Whether members are [ephemeral](MemberRole::Ephemeral).
    pub is_ephemeral: bool,
    /// The rate of each leaf, 100 by default. Further changes wait on the leaf.
    pub changes_per_second: u32,
    /// The quota of each leaf, 64 MiB by default. Further changes wait on the leaf.
    pub bytes_per_day: u64,
    /// The limited members that serve these leaves beside the administrators. Their rights must
    /// cover those of the leaves.
    pub gateways: Vec<NodeId>,
}

/// A ticket, without its secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct TicketInfo {
    /// The id of the ticket.
    pub id: String,
    /// Whether it admits leaves, and not members.
    pub leaf: bool,
    /// The number of machines that it admits.
    pub uses: u32,
    /// The number of machines that have used it, if that can be read now.
    pub used: Option<usize>,
    /// When it expires, in seconds since 1970.
    pub expires_s: u64,
    /// Rights such as `write notes/`. Members without any have no limits.
    pub may: Vec<String>,
    /// Whether it was revoked.
    pub revoked: bool,
}

/// A ticket in the policy table. The order of the fields is the stored format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct TicketRecord {
    pub(super) id: TicketId,
    secret_hash: [u8; 32],
    /// The administrators to which new members show the secret. The ticket ends with their rights.
    hosts: Vec<NodeId>,
    expires_s: u64,
    uses: u32,
    pub(super) grants: Vec<Grant>,
    /// `None` in a ticket for members.
    pub(super) allowance: Option<Allowance>,
    #[serde(skip)]
    pub(super) revocation: u8,
    /// Whether the ticket was created with gateways.
    #[serde(skip)]
    pub(super) is_site: bool,
    /// Whether the rights depend on the name or the labels of each leaf.
    #[serde(skip)]
    pub(super) needs_name: bool,
}

type Issued<T> = Result<T, RequestError<InviteError>>;

const USES_MAX: u32 = 100_000;
/// The last uses of a ticket are counted again after the write. Fewer are in progress at once.
const CHECKED_USES: usize = 512;
const ADDRESSES_MAX: usize = 16;
/// Precedes a ticket with names, gateways or the right to append. A member before 0.2.0 would give
/// its leaves wrong rights, and cannot decode a record that begins like this.
const EXTENDED: [u8; 64] = [0xff; 64];

impl TicketTerms {
    /// Returns terms without rights, and with the default limits.
    pub const fn new(uses: u32, valid_for: Duration) -> Self {
        Self {
            uses,
            valid_for,
            grants: Vec::new(),
            is_ephemeral: false,
            changes_per_second: 100,
            bytes_per_day: 64 << 20,
            gateways: Vec::new(),
        }
    }
}

impl TicketRecord {
    pub(super) fn all(node: &Node, begin: &str) -> Vec<Self> {
        let records = node
            .replication()
            .policies()
            .tickets(begin)
            .into_iter()
            .filter_map(|stored| {
                let record = Self::decode(&stored.terms)?;
                let has_ended = !record.hosts.iter().all(|it| node.lets_in(*it))
                    || has_lost_token(node, record.id);
                Some(Self {
                    revocation: stored.revocation.max(has_ended.into()),
                    ..record
                })
            });
        records.collect()
    }

    fn decode(terms: &[u8]) -> Option<Self> {
        let Some(extended) = terms.strip_prefix(&EXTENDED) else {
            return decode(terms);
        };
        let (record, is_site, needs_name) = decode(extended)?;
        Some(Self {
            is_site,
            needs_name,
            ..record
        })
    }

    fn encode(&self) -> Vec<u8> {
        let appends = self.grants.iter().any(|it| it.right == Right::Append);
        match self.is_site || self.needs_name || appends {
            true => [&EXTENDED, &*encode(&(self, self.is_site, self.needs_name))].concat(),
            false => encode(self),
        }
    }

    /// The beginning of the names of the records of its leaves.
    pub(super) fn area(&self) -> String {
        match self.is_site {
            true => format!("{SITE}{}/", self.id),
            false => String::new(),
        }
    }

    fn uses_key(&self) -> Key {
        key_of(&format!("{}{USES}", self.area()), self.id)
    }

    fn set_grants(&mut self, grants: Vec<Grant>) {
        self.needs_name = self.allowance.is_some() && needs_name(&grants);
        self.grants = grants;
    }

    pub(super) fn find(node: &Node, id: &str) -> Option<Self> {
        Self::all(node, id)
            .pop()
            .filter(|it| it.id.to_string() == id)
    }

    fn check(&self, node: &Node) -> Result<(), &'static str> {
        let prefixes = self.grants.iter().flat_map(|it| &it.within);
        let is_open_ended = prefixes
            .flat_map(placeholders)
            .any(|it| !it.1.starts_with('/'));
        match self.allowance {
            _ if !(1..=USES_MAX).contains(&self.uses) => Err("a ticket can have 1 to 100,000 uses"),
            _ if self.grants.len() > TokenRecord::GRANTS_MAX
                || encode(&self.grants).len() > 2_000 =>
            {
                Err("a ticket can have at most 32 rights, with 2,000 bytes together")
            }
            Some(_)
                if self.grants.is_empty() || !self.grants.iter().all(|it| fits_leaf(node, it)) =>
            {
                Err(
                    "name the keys of a leaf, such as --write 'fleet/{id}/' --read config/. It can have neither all keys nor strong ones",
                )
            }
            Some(it) if it.changes_per_second == 0 || it.bytes_per_day == 0 => {
                Err("the rate and the quota must be above 0")
            }
            Some(_) if self.needs_name && is_open_ended => Err(
                "a slash must follow {name} and each label, so that till-7 gets no keys of till-70",
            ),
            None if self.grants.iter().any(|it| it.right == Right::Append) => {
                Err("only leaves can have the right to append: add --leaf, or use --write")
            }
            Some(_) | None => Ok(()),
        }
    }

    fn store(&self, node: &mut Node, me: NodeId, wall_ms: u64) -> Result<(), InviteError> {
        if !node.lets_in(me) {
            return Err(InviteError::MayNotAdmit);
        }
        if self.allowance.is_some() {
            mark_namespaces(node, &self.grants).map_err(InviteError::Record)?;
        }
        let stored = StoredTicket {
            id: self.id.to_string(),
            terms: self.encode(),
            revocation: self.revocation,
        };
        let ends_ms = self
            .allowance
            .is_none()
            .then(|| self.expires_s.saturating_mul(1_000));
        node.replication_mut()
            .administer()
            .set_ticket(wall_ms, stored, ends_ms)
            .map_err(InviteError::Record)
    }
}

pub(super) fn fits_leaf(node: &Node, grant: &Grant) -> bool {
    let is_ordinary =
        |name: &str| !is_own(name) && !node.replication().policies().policy(name).is_strong();
    matches!(grant.right, Right::Read | Right::Write | Right::Append)
        && grant
            .within
            .as_ref()
            .is_some_and(|it| is_ordinary(&it.namespace))
}

/// A leaf may repeat a change, or continue a sum, at any time after the deletion of its key. The
/// tombstone collection therefore has to know the namespaces that leaves write.
pub(super) fn mark_namespaces(node: &mut Node, grants: &[Grant]) -> Result<(), AddToken> {
    let is_kept = |node: &Node, name: &str| node.replication().policies().has_leaves(name);
    for prefix in grants
        .iter()
        .filter(|it| it.right == Right::Write)
        .flat_map(|it| &it.within)
    {
        if !is_kept(node, &prefix.namespace) {
            node.replication_mut()
                .administer()
                .admit_leaves(&prefix.namespace);
            is_kept(node, &prefix.namespace)
                .then_some(())
                .ok_or(AddToken::Full)?;
        }
    }
    Ok(())
}

/// Returns the addresses of the administrators, or only of the servers if there are any.
pub(super) fn serving_addresses(node: &Node, me: NodeId) -> Vec<String> {
    addresses_of(node, me, |it| node.lets_in(it))
}

pub(super) fn addresses_of(
    node: &Node,
    me: NodeId,
    serves: impl Fn(NodeId) -> bool,
) -> Vec<String> {
    let others = node
        .members()
        .filter(|it| it.state.is_live() || it.state == State::Down);
    let members = others
        .map(|it| (!it.state.is_live(), it.id, &it.meta))
        .chain([(false, me, node.meta())]);
    let mut members: Vec<_> = members
        .filter(|it| serves(it.1) && it.2.role() != MemberRole::Ephemeral)
        .collect();
    if members.iter().any(|it| it.2.role() == MemberRole::Server) {
        members.retain(|it| it.2.role() == MemberRole::Server);
    }
    // The first address of each member comes before the second of any.
    let ranked = members.iter().flat_map(|(is_down, _, meta)| {
        let is_remote = |it: &String| {
            it.parse()
                .ok()
                .and_then(|it: Address| it.ip())
                .is_none_or(|it| !it.ip().is_loopback())
        };
        let has_remote = meta.places().any(is_remote);
        meta.places()
            .filter(move |it| !has_remote || is_remote(it))
            .zip(0..)
            .map(move |(it, rank)| (is_down, rank, it))
    });
    let best = BTreeSet::from_iter(ranked)
        .into_iter()
        .take(ADDRESSES_MAX)
        .map(|it| it.2.clone());
    BTreeSet::from_iter(best).into_iter().collect()
}

impl Mesh {
    /// Creates a ticket for several members, which each administrator that it names accepts.
    ///
    /// # Errors
    /// [`InviteError`], as for [`invite`](Self::invite), or if the terms are outside their limits.
    pub async fn invite_many(&self, mut terms: TicketTerms) -> Issued<Ticket> {
        if !terms.grants.is_empty() {
            terms.grants = self.with_list(terms.grants).await?;
        }
        self.issue(terms, None).await.map(|(ticket, _)| ticket)
    }

    /// Creates a ticket for leaves, and returns its text for the crate `meshwork-leaf`.
    ///
    /// # Errors
    /// The same as for [`invite_many`](Self::invite_many).
    pub async fn invite_leaves(&self, terms: TicketTerms) -> Issued<String> {
        let TicketTerms {
            changes_per_second,
            bytes_per_day,
            ..
        } = terms;
        let (me, grants) = (self.id(), terms.grants.clone());
        let (ticket, secret) = self
            .issue(
                terms,
                Some(Allowance {
                    changes_per_second,
                    bytes_per_day,
                }),
            )
            .await?;
        let id = ticket.id.to_string();
        let serving = self.call(move |node, _| {
            let gateways = TicketRecord::find(node, &id).map(|it| it.gateways(node, me));
            (serving_addresses(node, me), gateways.unwrap_or_default())
        });
        let (serving, gateways) = serving.await.unwrap_or_default();
        let own = ticket
            .hosts()
            .take(1)
            .flat_map(|it| it.places)
            .map(|it| it.to_string());
        let chain = self
            .running
            .net
            .as_ref()
            .map(|it| it.credential().links())
            .filter(|it| it.len() >= ANCHORED_FROM);
        let ticket = LeafTicket {
            mesh: self.running.mesh_key,
            id: *ticket.id.as_bytes(),
            secret,
            grants,
            gateways,
            addresses: BTreeSet::from_iter(own.chain(serving))
                .into_iter()
                .collect(),
            anchors: chain
                .iter()
                .flatten()
                .step_by(4)
                .map(|it| *it.0.as_bytes())
                .collect(),
        };
        Ok(ticket.to_string())
    }

    async fn issue(
        &self,
        terms: TicketTerms,
        allowance: Option<Allowance>,
    ) -> Issued<(Ticket, [u8; 32])> {
        // An expired ticket for one machine provides the addresses.
        let blank = self.invite(Duration::ZERO).await?;
        let id = TicketId::generate().map_err(InviteError::from)?.shared();
        let id = if terms.is_ephemeral {
            id.ephemeral()
        } else {
            id
        };
        let secret = *random().map_err(InviteError::from)?;
        let expires_s = store_ticket(
            self,
            id,
            secret,
            terms,
            allowance,
            blank
                .hosts()
                .map(|it| it.node)
                .filter(|_| allowance.is_none())
                .collect(),
        )
        .await?;
        Ok((
            Ticket {
                id,
                secret: TicketSecret::from_bytes(secret),
                expires_s,
                ..blank
            },
            secret,
        ))
    }

    /// Waits until the changes of tickets and mesh keys are durable, by a write that follows them.
    pub(crate) async fn flush_tickets(&self) -> Issued<()> {
        let (key, local) = (
            key_of("tickets-changed", ""),
            crate::mesh::Options::level(meshwork_sync::Level::Local),
        );
        let written = self
            .write_own(&key, Op::Enable, meshwork_sync::Expires::Never, local)
            .await;
        Ok(written
            .map(drop)
            .or(Err(InviteError::Store(meshwork_sync::StoreFailure::Late)))?)
    }

    async fn change_ticket(
        &self,
        id: &str,
        change: impl FnOnce(&mut TicketRecord, &Node) -> Result<(), InviteError> + Send + 'static,
    ) -> Issued<()> {
        let (me, id) = (self.id(), id.to_owned());
        let changed = self.call(move |node, clock| {
            let mut record = TicketRecord::find(node, &id).ok_or(InviteError::UnknownTicket)?;
            change(&mut record, node)?;
            record.store(node, me, clock.wall_ms)
        });
        changed.await.ok_or(RequestError::Stopped)??;
        self.flush_tickets().await
    }

    /// Ends the use of a ticket. The machines that have joined with it stay.
    ///
    /// # Errors
    /// [`InviteError`] if this node does not know the id, is limited, or cannot write.
    pub async fn revoke_ticket(&self, id: &str) -> Issued<()> {
        let single = self.ask(|answer| admit(AdmitCommand::Revoke(id.to_owned(), answer)));
        if single.await == Some(true) {
            return self.flush_tickets().await;
        }
        self.change_ticket(id, |record, _| {
            record.revocation = 1;
            Ok(())
        })
        .await
    }

    /// Revokes a ticket together with all of its leaves.
    ///
    /// # Errors
    /// The same as for [`revoke_ticket`](Self::revoke_ticket).
    pub async fn revoke_leaves(&self, ticket: &str) -> Issued<()> {
        self.change_ticket(ticket, |record, _| {
            record.revocation = WITH_LEAVES;
            record.allowance.map(drop).ok_or(InviteError::UnknownTicket)
        })
        .await
    }

    /// Changes the rights, the rate or the quota of all leaves of a ticket. `None` keeps a term.
    ///
    /// # Errors
    /// The same as for [`revoke_ticket`](Self::revoke_ticket), or the terms are outside their limits.
    pub async fn limit_leaves(
        &self,
        ticket: &str,
        grants: Option<Vec<Grant>>,
        changes_per_second: Option<u32>,
        bytes_per_day: Option<u64>,
    ) -> Issued<()> {
        self.change_ticket(ticket, move |record, node| {
            let allowance = record
                .allowance
                .as_mut()
                .ok_or(InviteError::UnknownTicket)?;
            allowance.changes_per_second =
                changes_per_second.unwrap_or(allowance.changes_per_second);
            allowance.bytes_per_day = bytes_per_day.unwrap_or(allowance.bytes_per_day);
            let gateways = record.gateway_ids(node);
            if let Some(grants) = grants {
                refuse_wildcards(&grants)?;
                record.set_grants(grants);
            }
            record.check(node).map_err(InviteError::Terms)?;
            record.check_gateways(node, &gateways)
        })
        .await
    }

    /// Replaces the [gateways](TicketTerms::gateways) of a ticket that was created with some. A leaf
    /// accepts a new gateway after its next contact with an administrator.
    ///
    /// # Errors
    /// The same as for [`limit_leaves`](Self::limit_leaves).
    pub async fn set_gateways(&self, ticket: &str, gateways: Vec<NodeId>) -> Issued<()> {
        let (me, id) = (self.id(), ticket.to_owned());
        let changed = self.call(move |node, clock| {
            let record = TicketRecord::find(node, &id).ok_or(InviteError::UnknownTicket)?;
            node.lets_in(me)
                .then_some(())
                .ok_or(InviteError::MayNotAdmit)?;
            record.check_gateways(node, &gateways)?;
            record.set_gateways(node, clock, &gateways)
        });
        changed.await.ok_or(RequestError::Stopped)??;
        self.flush_tickets().await
    }

    /// Returns the tickets with many uses and the open ones.
    ///
    /// Returns `None` if the node has stopped or is a limited member.
    pub async fn tickets(&self) -> Option<Vec<TicketInfo>> {
        self.check_unlimited().await.ok()?;
        let may = |grants: &[Grant]| grants.iter().map(Grant::to_string).collect();
        let records = self.call(|node, _| TicketRecord::all(node, "")).await?;
        let mut tickets = Vec::new();
        for record in records {
            tickets.push(TicketInfo {
                id: record.id.to_string(),
                leaf: record.allowance.is_some(),
                uses: record.uses,
                used: self.without_session().uses_of(&record).await.ok(),
                expires_s: record.expires_s,
                may: may(&record.grants),
                revoked: record.revocation > 0,
            });
        }
        let single = self.ask(|answer| admit(AdmitCommand::List(answer))).await;
        tickets.extend(single.iter().flatten().map(|record| TicketInfo {
            id: record.id().to_string(),
            uses: 1,
            used: Some(0),
            expires_s: record.expires_s(),
            may: may(record.limits().unwrap_or_default()),
            ..TicketInfo::default()
        }));
        Some(tickets)
    }

    async fn uses_of(&self, record: &TicketRecord) -> Result<usize, Denial> {
        let users = self
            .read_best(&record.uses_key())
            .await
            .map_err(unavailable)?;
        Ok(users.as_set().map_or(0, |it| it.len()))
    }

    /// Uses a ticket for a machine. The same machine can do so again.
    pub(super) async fn redeem(
        &self,
        record: &TicketRecord,
        secret: &TicketSecret,
        user: Vec<u8>,
        wall_ms: u64,
    ) -> Result<(), Denial> {
        match record {
            _ if !bool::from(secret.hash().ct_eq(&record.secret_hash)) => {
                return Err(Denial::UnknownTicket);
            }
            _ if record.revocation > 0 => return Err(Denial::TicketRevoked),
            _ if record.expires_s <= wall_ms / 1_000 => return Err(Denial::TicketExpired),
            _ => {}
        }
        let (key, uses) = (record.uses_key(), record.uses as usize);
        let others = Arc::new(AtomicUsize::new(0));
        let (counted, removal) = (Arc::clone(&others), Op::Remove(user.clone()));
        let insert = WorkFunction::new(move |draft| {
            let users = draft.object().as_set();
            let others = users.map_or(0, |it| it.len() - usize::from(it.contains(&user)));
            counted.store(others, Ordering::Relaxed);
            if others < uses {
                draft.apply(&Op::Insert(user.clone()))?;
            }
            Ok(())
        });
        self.write_best(&key, insert.into())
            .await
            .map_err(unwritten)?;
        match uses.saturating_sub(others.load(Ordering::Relaxed)) {
            0 => Err(Denial::TicketUsedUp),
            // Of two members that give away the last use, at least one sees the other.
            1..CHECKED_USES if self.uses_of(record).await? > uses => {
                self.write_best(&key, removal.into())
                    .await
                    .map_err(unavailable)?;
                Err(Denial::Unavailable)
            }
            _ => Ok(()),
        }
    }
}

/// Adds the record of a ticket on all nodes, and returns its expiry.
#[allow(clippy::missing_errors_doc, reason = "internal")]
pub async fn store_ticket(
    mesh: &Mesh,
    id: TicketId,
    secret: [u8; 32],
    terms: TicketTerms,
    allowance: Option<Allowance>,
    hosts: Vec<NodeId>,
) -> Issued<u64> {
    let issuer = mesh.id();
    let stored = mesh.call(move |node, clock| {
        let expires_s = (clock.wall_ms / 1_000).saturating_add(terms.valid_for.as_secs());
        let secret_hash = TicketSecret::from_bytes(secret).hash();
        let mut record = TicketRecord {
            id,
            secret_hash,
            hosts,
            expires_s,
            uses: terms.uses,
            grants: Vec::new(),
            allowance,
            revocation: 0,
            is_site: allowance.is_some() && !terms.gateways.is_empty(),
            needs_name: false,
        };
        refuse_wildcards(&terms.grants)?;
        record.set_grants(terms.grants);
        record.check(node).map_err(InviteError::Terms)?;
        record.check_gateways(node, &terms.gateways)?;
        record.store(node, issuer, clock.wall_ms)?;
        record.set_gateways(node, clock, &terms.gateways)?;
        Ok::<_, InviteError>(expires_s)
    });
    let expires_s = stored.await.ok_or(RequestError::Stopped)??;
    mesh.flush_tickets().await.map(|()| expires_s)
}

/// Makes the revocation of a token end the ticket with this text.
#[allow(clippy::missing_errors_doc, reason = "internal")]
pub async fn bind_ticket(
    mesh: &Mesh,
    text: &str,
    expires_s: u64,
    id: &str,
    token: &TokenRecord,
) -> Issued<()> {
    let ticket = match text.parse::<LeafTicket>() {
        Ok(ticket) => TicketId::from_bytes(ticket.id),
        Err(_) => {
            text.parse::<Ticket>()
                .or(Err(InviteError::UnknownTicket))?
                .id
        }
    };
    let (note, ends_ms) = (
        token_note(ticket, id, token),
        expires_s.saturating_mul(1_000),
    );
    let stored = mesh.call(move |node, clock| {
        node.replication_mut()
            .administer()
            .set_ticket(clock.wall_ms, note, Some(ends_ms))
    });
    stored
        .await
        .ok_or(RequestError::Stopped)?
        .map_err(InviteError::Record)?;
    mesh.flush_tickets().await
}

pub(super) const fn admit(command: AdmitCommand) -> Command {
    Command::OfDriver(DriverCommand::Admit(command))
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    fleet_tickets,
    meshwork_sync::Terms::NEWEST.version,
    [TicketRecord]
);
