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
    Allowance, Denial, FIRST_SYMBOLS, Fetched, Hello, LeafId, OBJECT_BYTES_MAX, Summary, ToLeaf,
    ToMember, Update, WANTS_MAX, Welcome, decode, encode, expand, prefixes_of,
};
use meshwork_membership::Time;
use meshwork_sync::{Grant, Key, Level, Prefix};
use tokio::sync::{Mutex, watch};

use super::feeds::{Inbox, LeafHub, SESSIONS_OF_LEAF_MAX};
use super::positions::{Comparison, FeedCursors};
use super::quotas::ReplicaQuota;
use super::records::{BROWSER, LEAF, LeafRecord, REVOKED, WITH_LEAVES, key_of, unavailable};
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
    pub async fn open(hub: &Arc<LeafHub>, id: LeafId, hello: Hello) -> Result<Self, Denial> {
        let _turn = hub.turns.acquire().await;
        let key = key_of(LEAF, id);
        let (known, read) = hub.mesh.read_leaf(&key).await?;
        let ticket = TicketId::from_bytes(known.as_ref().map_or(hello.ticket, |it| it.ticket));
        let mut session = Self::new(hub, id, ticket, None).await?;
        session.check_revocation().await?;
        if hello.ticket != *ticket.as_bytes() {
            session.change_ticket(&hello).await;
        }
        let (ticket, welcome, instance) = session.review().await?;
        if let Some(ticket) = ticket.filter(|_| known.is_none()) {
            let secret = TicketSecret::from_bytes(hello.secret);
            match hub
                .mesh
                .redeem(&ticket, &secret, encode(&id), welcome.wall_ms)
                .await
            {
                // The record of the leaf may be on the replicas that are unreachable.
                Err(Denial::TicketExpired | Denial::TicketRevoked) if !welcome.has_majority => {
                    return Err(Denial::Unavailable);
                }
                redeemed => redeemed?,
            }
        }
        let printable = |text: &str| {
            text.chars()
                .filter(|it| !it.is_control())
                .take(64)
                .collect()
        };
        let record = LeafRecord {
            ticket: *session.ticket.as_bytes(),
            contact_ms: welcome.wall_ms,
            link: Some((hub.mesh.id(), instance, session.number)),
            name: printable(&hello.name),
            release: printable(&hello.release),
            waiting: hello.waiting,
            ..known.unwrap_or_default()
        };
        hub.mesh.write_leaf(&key, &record, read).await?;
        Ok(session)
    }

    /// Moves a leaf to another ticket, if that admits it.
    async fn change_ticket(&mut self, hello: &Hello) -> Option<()> {
        let (id, secret) = (
            TicketId::from_bytes(hello.ticket),
            TicketSecret::from_bytes(hello.secret),
        );
        let found = self.hub.mesh.call(move |node, clock| {
            Some((TicketRecord::find(node, &id.to_string())?, clock.wall_ms))
        });
        let (ticket, wall_ms) = found.await?.filter(|it| it.0.allowance.is_some())?;
        self.hub
            .mesh
            .redeem(&ticket, &secret, encode(&self.id), wall_ms)
            .await
            .ok()?;
        self.ticket = id;
        Some(())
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
        key_of(
            if self.token_grants.is_some() {
                BROWSER
            } else {
                LEAF
            },
            self.id,
        )
    }

    /// Applies the present terms, and returns the ticket of a device and the instance of this process.
    async fn review(&mut self) -> Result<(Option<TicketRecord>, Welcome, u64), Denial> {
        let (me, ticket, key) = (
            self.hub.mesh.id(),
            self.ticket.to_string(),
            self.record_key(),
        );
        let token_grants = self.token_grants.clone();
        let found = self.hub.mesh.call(move |node, clock| {
            let (grants, addresses, ticket) = if let Some(mut grants) = token_grants {
                grants.retain(|it| fits_leaf(node, it));
                keep_tombstones(node, &grants).or(Err(Denial::Unavailable))?;
                (grants, Vec::new(), None)
            } else {
                node.lets_in(me).then_some(()).ok_or(Denial::Unavailable)?;
                let ticket = TicketRecord::find(node, &ticket).filter(|it| it.allowance.is_some());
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
            Ok((ticket, welcome, node.meta().instance))
        });
        let (ticket, welcome, instance) = found.await.ok_or(Denial::Unavailable)??;
        let terms = blake3::hash(&encode(&(&ticket, &welcome.grants, &welcome.addresses)));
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
        Ok((ticket, welcome, instance))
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
        let reported = updates.len();
        updates.retain(|key, _| self.may_read(key));
        if has_lapsed || updates.len() < reported {
            let _turn = self.hub.turns.acquire().await;
            Box::pin(self.check_revocation()).await?;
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
        let (_, Welcome { has_majority, .. }, _) = self.review().await?;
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
                let (
                    ticket,
                    Welcome {
                        wall_ms, grants, ..
                    },
                    instance,
                ) = self.review().await?;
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
                // A device that sleeps after its sync has to know the new members by then.
                self.review().await?;
                self.compare(&summary).await
            }
            ToMember::Resume(position) => self
                .resume(&position)
                .await
                .unwrap_or(ToLeaf::MoreSymbols(FIRST_SYMBOLS)),
            ToMember::Want(keys) if keys.len() <= WANTS_MAX => {
                ToLeaf::Fetched(self.fetch_page(keys, WANTED_PAGE_BYTES).await)
            }
            ToMember::Want(_) => return Err(Denial::Malformed),
        };
        self.answers.push_back(answer);
        Ok(())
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

    /// Returns the position that a browser has after a comparison that begins now.
    async fn position(&self) -> Option<(Comparison, FeedCursors)> {
        self.token_grants.as_ref()?;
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
        self.compared = position.as_ref().map(|it| it.0);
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
        self.report_position(position.filter(|_| is_complete));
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
        drop(self);
        let _turn = hub.turns.acquire().await;
        let (record, read) = hub.mesh.read_leaf(&key).await.ok()?;
        let mut record = record?;
        record
            .link
            .take_if(|it| (it.0, it.2) == (hub.mesh.id(), number))?;
        record.contact_ms = hub.mesh.call(|_, clock| clock.wall_ms).await?;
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
        self.prefixes.push((&key_of(REVOKED, self.id)).into());
        self.prefixes
            .iter()
            .for_each(|it| self.hub.unsubscribe(it, self.number));
    }
}
