//! The opening of a session, and the terms under which this member serves its leaf.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use meshwork_base::admission::{TicketId, TicketSecret};
use meshwork_leaf_core::{
    Denial, DeviceTerms, Greeting, Hello, Labels, LeafId, Outcome, Refusal, TAKES_TRANSACTIONS,
    ToLeaf, Welcome, bind, encode, expand, prefixes_of, printable,
};
use meshwork_sync::{Grant, Key, Level};

use super::LeafSession;
use super::gathering::GatheredParts;
use crate::fleet::device::{DeviceLink, DigestedRevocations};
use crate::fleet::feeds::{LeafHub, SESSIONS_OF_LEAF_MAX};
use crate::fleet::gateways;
use crate::fleet::quotas::ReplicaQuota;
use crate::fleet::records::{BROWSER, DEVICE, LEAF, REVOKED, WITH_LEAVES, key_of, unavailable};
use crate::fleet::roster::roster_key;
use crate::fleet::tickets::{TicketRecord, fits_leaf, mark_namespaces, serving_addresses};
use crate::fleet::uplink::{QuorumWait, reaches};
use crate::mesh::schemas::{SchemaWriter, WriterIdentity};

/// The present terms of a leaf.
pub(super) struct Reviewed {
    /// `None` for a browser.
    pub(super) ticket: Option<TicketRecord>,
    pub(super) welcome: Welcome,
    device: DeviceTerms,
    revocations: Arc<DigestedRevocations>,
    /// The instance of this process.
    pub(super) instance: u64,
    pub(super) is_gateway: bool,
}

impl LeafSession {
    async fn new(
        hub: &Arc<LeafHub>,
        id: LeafId,
        ticket: TicketId,
        token_grants: Option<Vec<Grant>>,
    ) -> Result<Self, Denial> {
        let mut session = Self {
            hub: Arc::clone(hub),
            id,
            number: hub.counts.sessions.fetch_add(1, Relaxed),
            ticket,
            area: String::new(),
            name: String::new(),
            labels: None,
            device: None,
            copies: Default::default(),
            heard_ms: 0,
            recorded_ms: 0,
            token_grants,
            quota: None,
            user: None,
            writer: SchemaWriter::Client(Arc::new(WriterIdentity {
                user: Some(id.to_string()),
                roles: Vec::new(),
            })),
            violations: Vec::new(),
            knows_quotas: false,
            awaits_room: false,
            has_too_many_keys: false,
            blocked: Default::default(),
            past: Default::default(),
            compared: None,
            settings: hub
                .mesh
                .setting_changes()
                .await
                .ok_or(Denial::Unavailable)?,
            must_review: false,
            welcomed: None,
            prefixes: Vec::new(),
            inbox: Arc::default(),
            uploading: Arc::default(),
            updates: VecDeque::new(),
            gathered: GatheredParts::new(hub.manifests.lock().next_number()),
            corrections: Default::default(),
            unread: VecDeque::new(),
            streams_until: None,
            answers: VecDeque::new(),
        };
        hub.counts.connected.fetch_add(1, Relaxed);
        let revocation = (&key_of(REVOKED, id)).into();
        let sessions = hub
            .subscribe(&revocation, session.number, &session.inbox)
            .await;
        // Each tab of a browser has a session.
        (_, session.uploading) = sessions
            .filter(|it| it.0 <= SESSIONS_OF_LEAF_MAX || session.token_grants.is_some())
            .ok_or(Denial::Unavailable)?;
        Ok(session)
    }

    /// Serves a browser. The caller has checked its token, and drops the session when the token ends.
    pub async fn open_with_grants(
        hub: &Arc<LeafHub>,
        id: LeafId,
        mut grants: Vec<Grant>,
        quota: ReplicaQuota,
    ) -> Result<Self, Denial> {
        // The placeholder for the id would lead out of the token's prefix.
        grants.retain(|grant| grant.within.iter().all(|it| expand(it, id) == *it));
        let mut session = Self::new(hub, id, TicketId::from_bytes([0; 16]), Some(grants)).await?;
        session.quota = Some(quota);
        session.review().await?;
        Ok(session)
    }

    /// Serves a leaf that has proved its id, and enrols it at its first contact.
    pub async fn open(
        hub: &Arc<LeafHub>,
        id: LeafId,
        hello: Hello,
        greeting: Option<Greeting>,
    ) -> Result<Self, Denial> {
        let _turn = hub.turns.acquire().await;
        let offered_id = TicketId::from_bytes(hello.ticket);
        let me = hub.mesh.id();
        let offered = hub.mesh.call(move |node, clock| {
            let found = TicketRecord::find(node, &offered_id.to_string());
            let found = found.filter(|it| it.allowance.is_some());
            // The namespaces of a ticket from an earlier release keep all tombstones until then.
            if let Some(ticket) = found.as_ref().filter(|_| node.lets_in(me)) {
                drop(mark_namespaces(node, &ticket.grants));
            }
            (found, clock.wall_ms)
        });
        let (offered, wall_ms) = offered.await.ok_or(Denial::Unavailable)?;
        let area = offered.as_ref().map(TicketRecord::area).unwrap_or_default();
        let key = key_of(&format!("{area}{LEAF}"), id);
        let (known, read) = hub.mesh.read_leaf(&key).await?;
        // A gateway writes the records of its site, so they cannot name another ticket.
        let enrolled = known.as_ref().filter(|_| area.is_empty());
        let ticket = enrolled.map_or(offered_id, |it| TicketId::from_bytes(it.ticket));
        let mut session = Self::new(hub, id, ticket, None).await?;
        session.area = area;
        session.check_revocation().await?;
        let secret = TicketSecret::from_bytes(hello.secret);
        let redeem = async || match &offered {
            Some(offered) => {
                hub.mesh
                    .redeem(offered, &secret, encode(&id), wall_ms)
                    .await
            }
            None => Err(Denial::UnknownTicket),
        };
        // A leaf moves to another ticket, if that admits it.
        if ticket != offered_id && redeem().await.is_ok() {
            session.ticket = offered_id;
        }
        let terms = session.look_up().await?;
        if known.is_none() {
            match redeem().await {
                // The record of the leaf may be on the replicas that are unreachable.
                Err(Denial::TicketExpired | Denial::TicketRevoked)
                    if !terms.welcome.has_majority =>
                {
                    return Err(Denial::Unavailable);
                }
                redeemed => redeemed?,
            }
        }
        let mut record = known.unwrap_or_default();
        // A leaf cannot collect names.
        if record.name.is_empty() || terms.ticket.as_ref().is_none_or(|it| !it.needs_name) {
            record.name = hello.name;
        }
        (record.name, record.release) = (printable(&record.name), printable(&hello.release));
        (record.ticket, record.waiting) = (*session.ticket.as_bytes(), hello.waiting);
        session.greet(&record.name, greeting, wall_ms);
        let link = (hub.mesh.id(), terms.instance, session.number);
        // The operator also sees a leaf that waits for its name.
        let served = session.apply(terms).await.map(drop);
        (record.contact_ms, record.link) = (wall_ms, served.is_ok().then_some(link));
        hub.mesh
            .write_leaf(&key, &record, read, QuorumWait::UntilStalled)
            .await?;
        // This also caches the record of the device, with which its readings continue offline.
        if let Some(Greeting { report, .. }) = greeting {
            hub.mesh.note_report(&session.device_key(), report).await?;
        }
        served.map_err(|denial| session.readable(denial))?;
        Ok(session)
    }

    fn greet(&mut self, name: &str, greeting: Option<Greeting>, wall_ms: u64) {
        (self.name, self.heard_ms, self.recorded_ms) = (name.into(), wall_ms, wall_ms);
        self.device = greeting.map(|greeting| {
            let mut device = Box::<DeviceLink>::default();
            device.revocations = greeting.revocations;
            device
        });
    }

    /// Replaces a denial that a leaf before 0.2.0 cannot decode.
    pub(crate) const fn readable(&self, denial: Denial) -> Denial {
        let is_new = matches!(
            denial,
            Denial::NameTaken | Denial::NoName | Denial::NameUnconfirmed
        );
        if is_new && self.device.is_none() {
            Denial::Unavailable
        } else {
            denial
        }
    }

    pub(super) async fn check_revocation(&self) -> Result<(), Denial> {
        let found = self
            .hub
            .mesh
            .read_best(&key_of(REVOKED, self.id))
            .await
            .map_err(unavailable)?;
        if !found.is_empty() {
            Err(Denial::Revoked)
        } else {
            Ok(())
        }
    }

    pub(super) fn record_key(&self) -> Key {
        let kind = self.token_grants.as_ref().map_or(LEAF, |_| BROWSER);
        key_of(&format!("{}{kind}", self.area), self.id)
    }

    pub(super) fn device_key(&self) -> Key {
        key_of(&format!("{}{DEVICE}", self.area), self.id)
    }

    /// Returns the present terms. Their grants may still have placeholders for labels.
    async fn look_up(&self) -> Result<Reviewed, Denial> {
        let (me, ticket, key) = (
            self.hub.mesh.id(),
            self.ticket.to_string(),
            self.record_key(),
        );
        let token_grants = self.token_grants.clone();
        let revocations = Arc::clone(&self.hub.revocations);
        let found = self.hub.mesh.call(move |node, clock| {
            let (grants, addresses, ticket) = if let Some(mut grants) = token_grants {
                grants.retain(|it| fits_leaf(node, it));
                mark_namespaces(node, &grants).or(Err(Denial::Unavailable))?;
                (grants, Vec::new(), None)
            } else {
                let ticket = TicketRecord::find(node, &ticket).filter(|it| it.allowance.is_some());
                let is_gateway = || ticket.as_ref().is_some_and(|it| it.has_gateway(node, me));
                (node.lets_in(me) || is_gateway())
                    .then_some(())
                    .ok_or(Denial::Unavailable)?;
                let ticket = ticket.ok_or(Denial::UnknownTicket)?;
                (ticket.revocation < WITH_LEAVES)
                    .then_some(())
                    .ok_or(Denial::Revoked)?;
                (
                    ticket.grants.clone(),
                    serving_addresses(node, me),
                    Some(ticket),
                )
            };
            let welcome = Welcome {
                grants,
                addresses,
                wall_ms: clock.wall_ms,
                has_majority: reaches(node, me, &key, Level::Quorum)
                    && node.store_failure().is_none(),
            };
            let device = DeviceTerms {
                day_ms: node.replication().latest_ms().unwrap_or(clock.wall_ms),
                gateways: ticket
                    .as_ref()
                    .map(|it| it.gateways(node, me))
                    .unwrap_or_default(),
                ..DeviceTerms::default()
            };
            Ok(Reviewed {
                ticket,
                welcome,
                device,
                revocations: revocations.of(node, clock),
                instance: node.meta().instance,
                is_gateway: gateways::is_gateway(node, me),
            })
        });
        found.await.ok_or(Denial::Unavailable)?
    }

    pub(super) async fn review(&mut self) -> Result<Reviewed, Denial> {
        self.apply(self.look_up().await?).await
    }

    /// Returns the labels of a leaf that holds its name, and follows their changes.
    async fn labels(&mut self) -> Result<Labels, Denial> {
        if let Some(labels) = &self.labels {
            return Ok(labels.clone());
        }
        let entry = (&roster_key(&self.name)).into();
        let subscribed = self.hub.subscribe(&entry, self.number, &self.inbox).await;
        subscribed.ok_or(Denial::Unavailable)?;
        let labels = self.hub.mesh.hold_name(&self.name, self.id).await?;
        self.hub.mesh.mirror_name(entry).await;
        Ok(self.labels.insert(labels).clone())
    }

    /// Binds the grants to the labels, and sends the leaf the terms that are new to it.
    async fn apply(&mut self, mut reviewed: Reviewed) -> Result<Reviewed, Denial> {
        let Reviewed {
            ticket,
            welcome,
            device,
            revocations,
            ..
        } = &mut reviewed;
        if ticket.as_ref().is_some_and(|it| it.needs_name) {
            device.labels = Box::pin(self.labels()).await?;
            welcome.grants = bind(&welcome.grants, &device.labels);
        }
        let terms = blake3::hash(&encode(&(&ticket, &welcome.grants, &welcome.addresses)));
        if let Some(link) = &mut self.device {
            link.offer(std::mem::take(device), terms, revocations);
        }
        if self.welcomed.replace(terms) != Some(terms) {
            let before =
                std::mem::replace(&mut self.prefixes, prefixes_of(&welcome.grants, self.id));
            self.compared = None;
            for prefix in before.iter().filter(|it| !self.prefixes.contains(it)) {
                self.hub.unsubscribe(prefix, self.number);
            }
            for prefix in &self.prefixes {
                self.hub
                    .subscribe(prefix, self.number, &self.inbox)
                    .await
                    .ok_or(Denial::Unavailable)?;
            }
            self.answers.push_back(ToLeaf::Welcome(welcome.clone()));
            self.answers.push_back(TAKES_TRANSACTIONS);
        }
        Ok(reviewed)
    }
}

/// Replaces a refusal that a leaf of release 0.2.0 cannot decode.
pub(super) const fn make_readable(outcome: &mut Outcome) {
    if let Outcome::Refused(reason) = outcome {
        if matches!(
            reason,
            Refusal::ByteQuota | Refusal::KeyQuota | Refusal::ProjectQuota
        ) {
            *reason = Refusal::TooLarge;
        } else if matches!(reason, Refusal::Schema) {
            *reason = Refusal::Invalid;
        } else if matches!(reason, Refusal::Expired) {
            *reason = Refusal::UnknownWrite;
        }
    }
}
