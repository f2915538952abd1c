//! The connection of one leaf to this member, as messages.
#![doc(hidden)]

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures::{StreamExt, stream};
use meshwork_base::admission::{TicketId, TicketSecret};
use meshwork_base::locked::Locked;
use meshwork_crdt::CausalContext;
use meshwork_leaf_core::{
    Allowance, Denial, DeviceReport, DeviceTerms, FIRST_SYMBOLS, Fetched, FileRange, Greeting,
    Hello, Labels, LeafId, NoFile, OBJECT_BYTES_MAX, ReadingBatch, Summary, ToDevice, ToLeaf,
    ToMember, Update, WANTS_MAX, Welcome, bind, decode, encode, expand, prefixes_of, printable,
};
use meshwork_membership::Time;
use meshwork_sync::{Grant, Key, Level, Prefix};
use tokio::sync::{Mutex, watch};

use super::device::{Appender, DeviceLink, DigestedRevocations};
use super::feeds::{Inbox, LeafHub, SESSIONS_OF_LEAF_MAX};
use super::positions::{Comparison, FeedCursors};
use super::quotas::ReplicaQuota;
use super::records::{BROWSER, DEVICE, LEAF, REVOKED, WITH_LEAVES, key_of, unavailable};
use super::roster::roster_key;
use super::tickets::{TicketRecord, fits_leaf, keep_tombstones, serving_addresses};
use super::uploads::Uploader;
use crate::mesh::Options;
use crate::planted::{NodeBug, planted};

/// The state of a connected leaf. Send all [messages](Self::poll_message) after each other call.
#[derive(Debug)]
pub struct LeafSession {
    hub: Arc<LeafHub>,
    id: LeafId,
    number: u64,
    ticket: TicketId,
    /// The beginning of the names of its records.
    area: String,
    name: String,
    /// The labels of a leaf that holds its name, until they may have changed.
    labels: Option<Labels>,
    /// `None` for browsers, and for leaves before 0.2.0.
    device: Option<Box<DeviceLink>>,
    /// The time of the last request of the leaf, and of the last one in its record.
    heard_ms: u64,
    recorded_ms: u64,
    /// The rights of a browser, which has a token instead of a ticket.
    token_grants: Option<Vec<Grant>>,
    quota: Option<ReplicaQuota>,
    /// The comparison on which the positions for a browser build.
    compared: Option<Comparison>,
    settings: watch::Receiver<u64>,
    /// Whether the ticket or the rights of this member may have changed.
    must_review: bool,
    /// The hash of the terms and addresses that the leaf was last sent.
    welcomed: Option<blake3::Hash>,
    prefixes: Vec<Prefix>,
    inbox: Arc<Inbox>,
    /// The sessions of a leaf upload in turn, so that each sees the usage of the others.
    uploading: Arc<Mutex<()>>,
    updates: VecDeque<Arc<Update>>,
    /// The large objects that a comparison has yet to read and send. They wait here as announcements.
    unread: VecDeque<Arc<Update>>,
    /// The time after which the leaf asks for the rest of them, so that it can upload in between.
    streams_until: Option<Time>,
    /// The messages that follow the updates.
    answers: VecDeque<ToLeaf>,
}

/// The present terms of a leaf.
struct Reviewed {
    /// `None` for a browser.
    ticket: Option<TicketRecord>,
    welcome: Welcome,
    device: DeviceTerms,
    revocations: Arc<DigestedRevocations>,
    /// The instance of this process.
    instance: u64,
}

/// A device with fewer keys compares them each time, and so need not store a position.
const POSITION_FROM_KEYS: usize = 256;
const RECORDED_EVERY_MS: u64 = 3_600_000;
/// A small object replaces the copy of a leaf, which may have corrected the timestamp of a retry.
const WHOLE_BYTES_MAX: usize = 4 << 10;
const STREAMS_FOR: std::time::Duration = std::time::Duration::from_secs(30);
const PAGE_BYTES: usize = 32 << 10;
/// The size of a page that costs the leaf a round trip.
const WANTED_PAGE_BYTES: usize = 128 << 10;

/// A token has no limits in the HTTP API either.
const UNLIMITED: Allowance = Allowance {
    changes_per_second: u32::MAX,
    bytes_per_day: u64::MAX,
};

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
            heard_ms: 0,
            recorded_ms: 0,
            token_grants,
            quota: None,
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
        let offered = hub.mesh.call(move |node, clock| {
            let found = TicketRecord::find(node, &offered_id.to_string());
            (found.filter(|it| it.allowance.is_some()), clock.wall_ms)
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
        let report = greeting.map(|it| it.report);
        let report = report.filter(|it| known.is_some() || *it != DeviceReport::default());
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
        hub.mesh.write_leaf(&key, &record, read).await?;
        if let Some(report) = report {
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
    pub(super) const fn readable(&self, denial: Denial) -> Denial {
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

    async fn check_revocation(&self) -> Result<(), Denial> {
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

    fn record_key(&self) -> Key {
        let kind = self.token_grants.as_ref().map_or(LEAF, |_| BROWSER);
        key_of(&format!("{}{kind}", self.area), self.id)
    }

    fn device_key(&self) -> Key {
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
                keep_tombstones(node, &grants).or(Err(Denial::Unavailable))?;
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
                has_majority: node.replication().reaches(&key, Level::Quorum)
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
            })
        });
        found.await.ok_or(Denial::Unavailable)?
    }

    async fn review(&mut self) -> Result<Reviewed, Denial> {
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
        }
        Ok(reviewed)
    }

    /// Waits until [`handle_news`](Self::handle_news) has work. Dropping the future loses nothing.
    pub async fn news(&mut self) {
        tokio::select! {
            biased;
            _ = self.settings.changed() => self.must_review = true,
            () = self.inbox.arrived.notified() => {}
            () = async {}, if !self.unread.is_empty() => {}
        }
    }

    pub async fn handle_news(&mut self) -> Result<(), Denial> {
        if std::mem::take(&mut self.must_review) {
            return Box::pin(self.review()).await.map(drop);
        }
        if !self.unread.is_empty() {
            Box::pin(self.stream_page()).await;
        }
        let compared = self.compared.filter(|_| self.unread.is_empty());
        let cursors = compared.map(|_| self.hub.cursors(&self.prefixes));
        let (mut updates, has_lapsed) = std::mem::take(&mut *self.inbox.news.lock());
        let (reported, mut is_relabelled) = (updates.len(), false);
        updates.retain(|key, _| self.may_read(key));
        if has_lapsed || updates.len() < reported {
            let _turn = self.hub.turns.acquire().await;
            Box::pin(self.check_revocation()).await?;
            is_relabelled = self.labels.take().is_some();
        }
        if is_relabelled {
            Box::pin(self.review()).await?;
            updates.retain(|key, _| self.may_read(key));
        }
        self.updates.extend(updates.into_values());
        self.answers.extend(has_lapsed.then_some(ToLeaf::Lapsed));
        self.answers.extend(
            self.compared
                .zip(cursors)
                .map(|it| ToLeaf::Position(encode(&it))),
        );
        Ok(())
    }

    pub async fn handle_heartbeat(&mut self) -> Result<(), Denial> {
        let has_majority = self.review().await?.welcome.has_majority;
        self.prefixes.iter().for_each(|it| self.hub.release(it));
        self.answers.push_back(ToLeaf::Heartbeat { has_majority });
        // The position of a browser also moves with the changes of other prefixes.
        self.compared.inspect(|_| self.inbox.arrived.notify_one());
        Ok(())
    }

    pub async fn handle_message(&mut self, message: ToMember) -> Result<(), Denial> {
        // A leaf has one request open at most. The answers to further ones would pile up.
        if !self.unread.is_empty() {
            return Err(Denial::Malformed);
        }
        let hub = Arc::clone(&self.hub);
        let _uploading = Arc::clone(&self.uploading).lock_owned().await;
        let _turn = hub.turns.acquire().await;
        let answer = match message {
            ToMember::Upload(upload) => {
                let Reviewed {
                    ticket,
                    welcome,
                    instance,
                    ..
                } = self.review().await?;
                let (grants, wall_ms) = (welcome.grants, welcome.wall_ms);
                (self.heard_ms, self.recorded_ms) = (wall_ms, wall_ms);
                let link = (hub.mesh.id(), instance, self.number);
                let corrections = &Locked::default();
                let uploader = Uploader {
                    hub: &hub,
                    id: self.id,
                    record: self.record_key(),
                    grants,
                    allowance: ticket.and_then(|it| it.allowance).unwrap_or(UNLIMITED),
                    quota: self.quota.as_ref(),
                    wall_ms,
                    link,
                    upload,
                    corrections,
                };
                let outcomes = uploader.run(self.ticket).await?;
                let mut updates = std::mem::take(&mut *corrections.lock());
                updates.retain(|it| self.may_read(&it.key));
                self.updates.extend(updates.into_iter().map(Arc::new));
                ToLeaf::Outcomes(outcomes)
            }
            ToMember::Compare(summary) => {
                self.begin_sync().await?;
                self.compare(&summary).await
            }
            ToMember::Resume(position) => {
                self.begin_sync().await?;
                let resumed = self.resume(&position).await;
                resumed.unwrap_or(ToLeaf::MoreSymbols(FIRST_SYMBOLS))
            }
            ToMember::Want(keys) if keys.len() <= WANTS_MAX => {
                ToLeaf::Fetched(self.fetch_page(keys, WANTED_PAGE_BYTES).await)
            }
            ToMember::Want(_) => return Err(Denial::Malformed),
        };
        self.answers.push_back(answer);
        Ok(())
    }

    /// Reviews the terms, because a device that sleeps after its sync has to know the new members by
    /// then. A leaf that only reads has its contact recorded here.
    async fn begin_sync(&mut self) -> Result<(), Denial> {
        self.heard_ms = self.review().await?.welcome.wall_ms;
        if self.token_grants.is_none() && self.heard_ms >= self.recorded_ms + RECORDED_EVERY_MS {
            self.recorded_ms = self.heard_ms;
            let (key, mesh) = (self.record_key(), &self.hub.mesh);
            if let (Some(mut record), read) = mesh.read_leaf(&key).await? {
                record.contact_ms = self.heard_ms;
                mesh.write_leaf(&key, &record, read).await?;
            }
        }
        Ok(())
    }

    pub async fn handle_readings(&mut self, batch: ReadingBatch) -> Result<(), Denial> {
        let stream = self.device.as_mut().and_then(|it| it.stream_of(&batch));
        let stream = stream.ok_or(Denial::Malformed)?;
        let hub = Arc::clone(&self.hub);
        let _uploading = Arc::clone(&self.uploading).lock_owned().await;
        let _turn = hub.turns.acquire().await;
        let Reviewed {
            ticket, welcome, ..
        } = self.review().await?;
        self.heard_ms = welcome.wall_ms;
        let appender = Appender {
            hub: &hub,
            id: self.id,
            record: self.device_key(),
            grants: welcome.grants,
            allowance: ticket.and_then(|it| it.allowance).unwrap_or(UNLIMITED),
            wall_ms: welcome.wall_ms,
        };
        let answer = ToDevice::Stored(appender.run(&stream, &batch).await?);
        let device = self.device.as_mut().ok_or(Denial::Malformed)?;
        device.answers.push_back(answer);
        Ok(())
    }

    pub async fn handle_report(&self, report: DeviceReport) -> Result<(), Denial> {
        let _turn = self.hub.turns.acquire().await;
        self.hub.mesh.note_report(&self.device_key(), report).await
    }

    /// Returns the answer to a request for a piece of a file. The member may have to fetch it, so
    /// the session continues meanwhile.
    pub fn read_file(&self, range: FileRange) -> impl Future<Output = ToDevice> + use<> {
        let is_allowed = range.key.check().is_ok() && self.may_read(&range.key);
        let mesh = self.hub.mesh.clone();
        async move {
            ToDevice::Piece(match is_allowed {
                true => mesh.read_piece(range).await,
                false => Err(NoFile::NotAllowed),
            })
        }
    }

    /// These messages precede those of [`poll_message`](Self::poll_message).
    pub fn poll_device_message(&mut self) -> Option<ToDevice> {
        self.device.as_mut()?.answers.pop_front()
    }

    pub fn poll_message(&mut self) -> Option<ToLeaf> {
        let (mut page, mut bytes) = (Vec::new(), 0);
        while bytes < PAGE_BYTES
            && let Some(update) = self.updates.pop_front()
        {
            bytes += 32 + update.key.name().len() + update.object.as_ref().map_or(0, |it| it.len());
            page.push(Arc::unwrap_or_clone(update));
        }
        if page.is_empty() {
            self.unread.is_empty().then_some(())?;
            self.unread.shrink_to_fit();
            self.updates.shrink_to(4);
            return self.answers.pop_front();
        }
        Some(ToLeaf::Updates(page))
    }

    fn may_read(&self, key: &Key) -> bool {
        self.prefixes.iter().any(|it| it.covers(key))
    }

    /// Returns the position that a leaf has after a comparison that begins now.
    async fn position(&self) -> Option<(Comparison, FeedCursors)> {
        (self.token_grants.is_some() || self.device.is_some()).then_some(())?;
        let (instance, wall_ms) = self
            .hub
            .mesh
            .call(|node, clock| (node.meta().instance, clock.wall_ms))
            .await?;
        Some((
            Comparison::new(instance, &self.prefixes, wall_ms),
            self.hub.cursors(&self.prefixes),
        ))
    }

    fn report_position(&mut self, position: Option<(Comparison, FeedCursors)>) {
        // A device gets no position between its syncs, because it would store each one.
        self.compared = self
            .token_grants
            .as_ref()
            .and(position.as_ref().map(|it| it.0));
        self.answers
            .extend(position.map(|it| ToLeaf::Position(encode(&it))));
    }

    async fn resume(&mut self, position: &[u8]) -> Option<ToLeaf> {
        let (compared, since): (Comparison, FeedCursors) = decode(position)?;
        let (_, cursors) = self
            .position()
            .await
            .filter(|it| compared.replaces(&it.0))?;
        self.updates
            .extend(self.hub.updates_since(&self.prefixes, &since).await?);
        self.report_position(Some((compared, cursors)));
        Some(ToLeaf::Compared {
            unknown: Vec::new(),
            is_complete: true,
        })
    }

    async fn compare(&mut self, summary: &Summary) -> ToLeaf {
        let position = self.position().await;
        let (mut versions, mut is_complete) = (BTreeMap::new(), true);
        for prefix in &self.prefixes {
            is_complete &= self.hub.versions(prefix, &mut versions).await;
        }
        let mut unknown = match summary.difference(&versions.keys().copied().collect()) {
            Ok(differing) => Vec::from_iter(differing),
            Err(symbols) => return ToLeaf::MoreSymbols(symbols),
        };
        self.prefixes.iter().for_each(|it| self.hub.release(it));
        self.updates
            .extend(unknown.iter().filter_map(|id| versions.get(id).cloned()));
        // In the order of their keys, the updates are faster to store and to load.
        self.updates
            .make_contiguous()
            .sort_by(|one, other| one.key.cmp(&other.key));
        // A leaf without outdated versions has no use for deltas, so it need not ask for objects.
        if unknown.iter().all(|id| versions.contains_key(id)) {
            let updates = std::mem::take(&mut self.updates).into_iter();
            (self.updates, self.unread) = updates.partition(|it| it.object.is_some());
            self.streams_until = None;
        }
        let is_worth_it = self.token_grants.is_some() || versions.len() >= POSITION_FROM_KEYS;
        self.report_position(position.filter(|_| is_complete && is_worth_it));
        unknown.retain(|id| {
            is_complete && !versions.contains_key(id) && !planted(NodeBug::LeafKeepsDeleted)
        });
        ToLeaf::Compared {
            unknown,
            is_complete,
        }
    }

    /// Reads the next page of large objects. After a failed read, the leaf gets the announcement.
    async fn stream_page(&mut self) {
        let now = self.hub.mesh.call(|_, clock| clock.now).await;
        if now.is_none_or(|now| now > *self.streams_until.get_or_insert(now + STREAMS_FOR)) {
            return self.updates.append(&mut self.unread);
        }
        let _turn = self.hub.turns.acquire().await;
        let keys = self.unread.iter().take(WANTS_MAX);
        let keys = Vec::from_iter(keys.map(|it| (it.key.clone(), CausalContext::new())));
        let page = self.fetch_page(keys, PAGE_BYTES).await;
        for (mut update, found) in self.unread.drain(..page.len()).zip(page) {
            if let Fetched::Whole(object) | Fetched::Delta(object) = found {
                Arc::make_mut(&mut update).object = Some(object.encode().into());
            }
            self.updates.push_back(update);
        }
    }

    async fn fetch_page(&self, keys: Vec<(Key, CausalContext)>, page_bytes: usize) -> Vec<Fetched> {
        let mut found = stream::iter(keys)
            .map(|(key, version)| self.fetch(key, version))
            .buffered(4);
        let (mut page, mut bytes) = (Vec::new(), 0);
        while bytes < page_bytes
            && let Some(found) = found.next().await
        {
            let found = found.unwrap_or(Fetched::Unavailable);
            let size = encode(&found).len();
            bytes += size;
            page.push(if size > OBJECT_BYTES_MAX {
                Fetched::TooLarge
            } else {
                found
            });
        }
        page
    }

    async fn fetch(&self, key: Key, version: CausalContext) -> Option<Fetched> {
        if !self.may_read(&key) || key.check().is_err() {
            return Some(Fetched::Whole(Default::default()));
        }
        let mesh = &self.hub.mesh;
        let read = |since, level| mesh.read(&key, since, Options::level(level));
        let object = read(CausalContext::new(), Level::Any)
            .await
            .map(|it| it.object)
            .unwrap_or_default();
        if !object.is_empty() && object.version().is_superset(&version) {
            return Some(match object.encode().len() <= WHOLE_BYTES_MAX {
                true => Fetched::Whole(object),
                false => Fetched::Delta(object.delta_since(&version).unwrap_or_default()),
            });
        }
        // This member is behind, or the writes have expired, were collected or were lost.
        if mesh.reaches(&key, Level::All).await
            && let Ok(found) = read(CausalContext::new(), Level::All).await
        {
            return Some(Fetched::Whole(found.object));
        }
        if mesh.reaches(&key, Level::Quorum).await
            && read(CausalContext::new(), Level::Quorum)
                .await
                .ok()?
                .object
                .is_empty()
        {
            return Some(Fetched::Whole(Default::default()));
        }
        let delta = read(version, Level::Any).await.ok()?.object;
        (!delta.is_empty()).then_some(Fetched::Delta(delta))
    }

    /// Records the end of the contact, unless the leaf has a newer connection.
    pub async fn close(self) -> Option<()> {
        let (hub, key, number) = (Arc::clone(&self.hub), self.record_key(), self.number);
        let heard_ms = self.heard_ms;
        drop(self);
        let _turn = hub.turns.acquire().await;
        let (record, read) = hub.mesh.read_leaf(&key).await.ok()?;
        let mut record = record?;
        record
            .link
            .take_if(|it| (it.0, it.2) == (hub.mesh.id(), number))?;
        record.contact_ms = record.contact_ms.max(heard_ms);
        hub.mesh
            .write_leaf(&key, &record, read)
            .await
            .ok()
            .map(drop)
    }
}

impl Drop for LeafSession {
    fn drop(&mut self) {
        self.hub.counts.connected.fetch_sub(1, Relaxed);
        let records = [key_of(REVOKED, self.id), roster_key(&self.name)];
        self.prefixes.extend(records.iter().map(Prefix::from));
        self.prefixes
            .iter()
            .for_each(|it| self.hub.unsubscribe(it, self.number));
    }
}
