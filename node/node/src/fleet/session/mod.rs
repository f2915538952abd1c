//! The connection of one leaf to this member, as messages.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "internal")]

mod files;
mod gathering;
mod terms;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures::{StreamExt, stream};
use meshwork_base::admission::TicketId;
use meshwork_base::locked::Locked;
use meshwork_crdt::{CausalContext, Object};
use meshwork_leaf_core::internals::{CopyNotice, encode_short};
use meshwork_leaf_core::{
    Allowance, Denial, DeviceReport, FIRST_SYMBOLS, Fetched, FileRange, Labels, LeafId,
    MESSAGE_BYTES_MAX, NoFile, OBJECT_BYTES_MAX, Outcome, ReadingBatch, Summary, ToDevice, ToLeaf,
    ToMember, Update, Upload, WANTS_MAX, decode, encode,
};
use meshwork_membership::Time;
use meshwork_sync::{Grant, Key, Level, Prefix, SchemaViolation};
use tokio::sync::{Mutex, watch};

use self::gathering::{GatheredParts, next_look};
use self::terms::{Reviewed, make_readable};
use super::device::{Appender, DeviceLink};
use super::feeds::{Inbox, IndexGap, LeafHub};
use super::positions::{Comparison, FeedCursors};
use super::quotas::ReplicaQuota;
use super::records::{REVOKED, key_of};
use super::roster::roster_key;
use super::uplink::QuorumWait;
use super::uploads::{BlockedWrites, CopyLink, Uploader};
use crate::mesh::Mesh;
use crate::mesh::schemas::SchemaWriter;
use crate::planted::{NodeBug, planted};
use crate::values::past::VisiblePast;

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
    copies: Locked<CopyLink>,
    /// The time of the last request of the leaf, and of the last one in its record.
    heard_ms: u64,
    recorded_ms: u64,
    /// The rights of a browser, which has a token instead of a ticket.
    token_grants: Option<Vec<Grant>>,
    quota: Option<ReplicaQuota>,
    /// The signed-in user of a browser.
    pub user: Option<Arc<str>>,
    pub writer: SchemaWriter,
    /// The rules that the last upload of a browser has broken. Send them before its outcomes.
    pub violations: Vec<SchemaViolation>,
    /// Whether a browser can decode the refusals for quotas and schemas. A device can if it sends tags.
    pub knows_quotas: bool,
    /// Whether a browser can decode the refusal for a full disk.
    pub awaits_room: bool,
    /// Whether the last comparison has failed, because the leaf may read more keys than it can sync.
    pub has_too_many_keys: bool,
    blocked: Locked<BlockedWrites>,
    past: VisiblePast,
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
    gathered: GatheredParts,
    /// The updates that have to precede the answer to the present request.
    corrections: Locked<Vec<Update>>,
    /// The large objects that a comparison has yet to read and send. They wait here as announcements.
    unread: VecDeque<Arc<Update>>,
    /// The time after which the leaf asks for the rest of them, so that it can upload in between.
    streams_until: Option<Time>,
    /// The messages that follow the updates.
    answers: VecDeque<ToLeaf>,
}

/// A device with fewer keys compares them each time, and so need not store a position.
const POSITION_FROM_KEYS: usize = 256;
/// A backlog fills a slow uplink. If it were held for this reason, it would cross the uplink twice.
const BACKLOG_FROM_READINGS: u64 = 100;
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
    /// Hides the past of the projects that the user of a browser has joined.
    #[must_use]
    pub fn seeing(mut self, past: VisiblePast) -> Self {
        self.past = past;
        self
    }

    /// Waits until [`handle_news`](Self::handle_news) has work. Dropping the future loses nothing.
    pub async fn news(&mut self) {
        tokio::select! {
            biased;
            _ = self.settings.changed() => self.must_review = true,
            () = self.inbox.arrived.notified() => {}
            () = async {}, if !self.unread.is_empty() => {}
            () = next_look(&self.hub.mesh), if !self.gathered.is_empty() => {}
        }
    }

    pub async fn handle_news(&mut self) -> Result<(), Denial> {
        if self.inbox.must_check_in.swap(false, Relaxed) {
            self.copies.lock().send(CopyNotice::CheckIn);
        }
        if std::mem::take(&mut self.must_review) {
            return Box::pin(self.review()).await.map(drop);
        }
        let is_comparing = !self.unread.is_empty();
        if is_comparing {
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
        // Another writer may have deleted data.
        if !updates.is_empty() {
            Box::pin(self.report_room()).await?;
        }
        self.updates.extend(updates.into_values());
        self.gather().await;
        if is_comparing {
            self.gathered.delay_answers();
        }
        self.answers.extend(has_lapsed.then_some(ToLeaf::Lapsed));
        self.answers.extend(
            self.compared
                .zip(cursors.filter(|_| self.gathered.is_empty()))
                .map(|it| ToLeaf::Position(encode(&it))),
        );
        Ok(())
    }

    /// Whether the leaf is about to hear that this member reaches no majority.
    pub(super) fn reports_no_majority(&self) -> bool {
        self.answers.iter().any(|it| {
            matches!(
                it,
                ToLeaf::Heartbeat {
                    has_majority: false
                }
            )
        })
    }

    pub async fn handle_heartbeat(&mut self) -> Result<(), Denial> {
        Box::pin(self.report_room()).await?;
        let has_majority = self.review().await?.welcome.has_majority;
        self.prefixes.iter().for_each(|it| self.hub.release(it));
        self.answers.push_back(ToLeaf::Heartbeat { has_majority });
        // The position of a browser also moves with the changes of other prefixes.
        self.compared.inspect(|_| self.inbox.arrived.notify_one());
        Ok(())
    }

    /// Repeats the welcome if a blocked change fits now. The leaf then sends all of them again.
    async fn report_room(&mut self) -> Result<(), Denial> {
        if self.take_fitting().await {
            *self.blocked.lock() = BlockedWrites::default();
            let welcome = self.review().await?.welcome;
            self.answers.push_back(ToLeaf::Welcome(welcome));
        }
        Ok(())
    }

    async fn take_fitting(&self) -> bool {
        let mut blocked = self.blocked.lock().clone();
        let has_any = !blocked.is_empty() && blocked.take_fitting(&self.writing()).await;
        *self.blocked.lock() = blocked;
        has_any
    }

    /// Returns the handle for the changes of the leaf.
    fn writing(&self) -> Mesh {
        let mut writer = self.hub.mesh.writing_as(self.writer.clone());
        writer.user.clone_from(&self.user);
        writer
    }

    pub async fn handle_message(&mut self, message: ToMember) -> Result<(), Denial> {
        // A leaf has one request open at most. The answers to further ones would pile up.
        if self.delays_answers() {
            return Err(Denial::Malformed);
        }
        let hub = Arc::clone(&self.hub);
        let _uploading = Arc::clone(&self.uploading).lock_owned().await;
        let _turn = hub.turns.acquire().await;
        let answer = match message {
            ToMember::Upload(upload) => ToLeaf::Outcomes(self.upload(upload).await?),
            ToMember::Compare(summary) => {
                self.begin_sync().await?;
                self.compare(&summary).await
            }
            ToMember::Resume(position) => {
                self.begin_sync().await?;
                let resumed = self.resume(&position).await;
                resumed.unwrap_or(ToLeaf::MoreSymbols(FIRST_SYMBOLS))
            }
            ToMember::Want(keys) if keys.len() <= WANTS_MAX => self.answer_want(keys).await,
            ToMember::Want(_) => return Err(Denial::Malformed),
        };
        if matches!(answer, ToLeaf::Compared { .. }) {
            self.gather().await;
            self.gathered.delay_answers();
        }
        let mut updates = std::mem::take(&mut *self.corrections.lock());
        updates.retain(|it| self.may_read(&it.key));
        self.updates.extend(updates.into_iter().map(Arc::new));

        let has_saved = matches!(&answer, ToLeaf::Outcomes(it) if it.contains(&Outcome::Saved));
        let is_upload = matches!(answer, ToLeaf::Outcomes(_));
        self.answers.push_back(answer);
        if has_saved {
            Box::pin(self.report_room()).await?;
        } else if is_upload {
            // Such a change would be refused again, and a report would repeat it without a pause.
            Box::pin(self.take_fitting()).await;
        }
        Ok(())
    }

    async fn upload(&mut self, upload: Upload) -> Result<Vec<Outcome>, Denial> {
        let Reviewed {
            ticket,
            welcome,
            instance,
            is_gateway,
            ..
        } = self.review().await?;
        let (grants, wall_ms) = (welcome.grants, welcome.wall_ms);
        (self.heard_ms, self.recorded_ms) = (wall_ms, wall_ms);
        let link = (self.hub.mesh.id(), instance, self.number);
        let wait = match upload.changes.iter().any(|it| it.is_held) {
            true => self.hub.mesh.wait_of_retry(&self.record_key()).await,
            false => QuorumWait::UntilStalled,
        };
        let violations = Locked::default();
        let is_recent = self.knows_quotas || upload.tags.is_some();
        self.copies.lock().reads_notices = self.device.is_some() && upload.tags.is_some();
        let uploader = Uploader {
            sends_states: is_recent,
            awaits_room: self.awaits_room,
            blocked: &self.blocked,
            writer: self.writing(),
            hub: &self.hub,
            id: self.id,
            record: self.record_key(),
            area: &self.area,
            copies: &self.copies,
            grants,
            allowance: ticket.and_then(|it| it.allowance).unwrap_or(UNLIMITED),
            quota: self.quota.as_ref(),
            past: &self.past,
            wall_ms,
            link,
            upload,
            wait,
            corrections: &self.corrections,
            violations: &violations,
            unproven: Default::default(),
            recorded: 0,
        };
        let mut outcomes = uploader.run(self.ticket).await?;
        let violations = std::mem::take(&mut *violations.lock());
        self.violations = violations.iter().map(|it| (*it.1).clone()).collect();
        if !violations.is_empty() {
            self.copies.lock().send(CopyNotice::Violations(violations));
        }
        if !is_recent {
            outcomes.iter_mut().for_each(make_readable);
        }
        if outcomes.last() == Some(&Outcome::Cloned) {
            tracing::debug!(leaf = %self.id, "two copies of a leaf are running, and one becomes a new leaf");
            let (device, _) = self.hub.mesh.read_device(&self.device_key()).await?;
            self.copies.lock().send(device.into_notice());
        }
        // The leaf then stays connected, and sends its held changes after a later heartbeat.
        if is_gateway && outcomes.contains(&Outcome::Held) {
            self.answers.push_back(ToLeaf::Heartbeat {
                has_majority: false,
            });
        }
        Ok(outcomes)
    }

    /// Reviews the terms, because a device that sleeps after its sync has to know the new members by
    /// then. A leaf that only reads has its contact recorded here.
    async fn begin_sync(&mut self) -> Result<(), Denial> {
        self.has_too_many_keys = false;
        self.heard_ms = self.review().await?.welcome.wall_ms;
        if self.token_grants.is_none() && self.heard_ms >= self.recorded_ms + RECORDED_EVERY_MS {
            self.recorded_ms = self.heard_ms;
            let (key, mesh) = (self.record_key(), &self.hub.mesh);
            if let (Some(mut record), read) = mesh.read_leaf(&key).await? {
                record.contact_ms = self.heard_ms;
                mesh.write_leaf(&key, &record, read, QuorumWait::UntilStalled)
                    .await?;
            }
        }
        Ok(())
    }

    pub async fn handle_readings(&mut self, batch: ReadingBatch) -> Result<(), Denial> {
        let stream = self.device.as_mut().and_then(|it| it.stream_of(&batch));
        let stream = stream.ok_or(Denial::Malformed)?;
        self.copies.lock().reads_notices = batch.tags.is_some();
        let hub = Arc::clone(&self.hub);
        let _uploading = Arc::clone(&self.uploading).lock_owned().await;
        let _turn = hub.turns.acquire().await;
        let Reviewed {
            ticket, welcome, ..
        } = self.review().await?;
        self.heard_ms = welcome.wall_ms;
        let is_retry = self.device.as_ref().is_some_and(|it| it.has_held_readings);
        let wait = match is_retry || batch.waiting >= BACKLOG_FROM_READINGS {
            true => hub.mesh.wait_of_retry(&self.device_key()).await,
            false => QuorumWait::UntilStalled,
        };
        let appender = Appender {
            writer: hub.mesh.writing_as(self.writer.clone()),
            hub: &hub,
            id: self.id,
            record: self.device_key(),
            copies: &self.copies,
            grants: welcome.grants,
            allowance: ticket.and_then(|it| it.allowance).unwrap_or(UNLIMITED),
            wall_ms: welcome.wall_ms,
            wait,
        };
        let outcome = appender.run(&stream, &batch).await?;
        let device = self.device.as_mut().ok_or(Denial::Malformed)?;
        device.has_held_readings = outcome == Outcome::Held || !batch.is_next;
        device.answers.push_back(ToDevice::Stored(outcome));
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
        let open = self
            .device
            .as_ref()
            .map(|it| Arc::clone(&it.download))
            .unwrap_or_default();
        async move {
            ToDevice::Piece(match is_allowed {
                true => mesh.read_piece(range, &open).await,
                false => Err(NoFile::NotAllowed),
            })
        }
    }

    /// Notices precede all other messages.
    pub fn poll_notice(&self) -> Option<CopyNotice> {
        self.copies.lock().notices.pop_front()
    }

    /// These messages precede those of [`poll_message`](Self::poll_message).
    pub fn poll_device_message(&mut self) -> Option<ToDevice> {
        self.device.as_mut()?.answers.pop_front()
    }

    pub fn poll_message(&mut self) -> Option<ToLeaf> {
        let (mut page, mut bytes) = (Vec::new(), 0);
        let unsplit = std::mem::take(&mut self.gathered.unsplit);
        let size = |it: &Update| {
            let key = it.key.namespace().len() + it.key.name().len();
            32 + key + it.object.as_ref().map_or(0, |it| it.len())
        };
        while (bytes < PAGE_BYTES || page.len() < unsplit)
            && let Some(update) = self
                .updates
                .pop_front_if(|it| bytes + size(it) < MESSAGE_BYTES_MAX)
        {
            bytes += size(&update);
            page.push(Arc::unwrap_or_clone(update));
        }
        if page.is_empty() {
            (!self.delays_answers()).then_some(())?;
            self.unread.shrink_to_fit();
            self.updates.shrink_to(4);
            return self.answers.pop_front();
        }
        Some(ToLeaf::Updates(page))
    }

    fn delays_answers(&self) -> bool {
        !self.unread.is_empty() || self.gathered.delays_answers()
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
        let updates = self.hub.updates_since(&self.prefixes, &since).await?;
        let deleted = Vec::from_iter(
            updates
                .iter()
                .filter(|it| it.id.is_none())
                .map(|it| it.key.clone()),
        );
        if self.past.hides_any(&self.hub.mesh, deleted).await {
            return None;
        }
        self.updates.extend(updates);
        self.report_position(Some((compared, cursors)));
        Some(ToLeaf::Compared {
            unknown: Vec::new(),
            is_complete: true,
        })
    }

    async fn compare(&mut self, summary: &Summary) -> ToLeaf {
        let position = self.position().await;
        let (mut versions, mut gap) = (BTreeMap::new(), None);
        for prefix in &self.prefixes {
            gap = gap.max(self.hub.versions(prefix, &mut versions).await);
            if gap == Some(IndexGap::TooManyKeys) {
                return self.refuse_comparison();
            }
        }

        let is_complete = gap.is_none();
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

    /// Ends a comparison of too many keys. Uploads and later changes still pass.
    fn refuse_comparison(&mut self) -> ToLeaf {
        self.prefixes.iter().for_each(|it| self.hub.release(it));
        self.report_position(None);
        self.has_too_many_keys = true;
        ToLeaf::Compared {
            unknown: Vec::new(),
            is_complete: false,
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
        let read = |level| mesh.read_replicas(&key, CausalContext::new(), level);
        let object = mesh.read_any(&key, CausalContext::new()).await;
        let object = object.unwrap_or_default();
        if !object.is_empty() && object.version().is_superset(&version) {
            return Some(match encode_short(&object, WHOLE_BYTES_MAX).is_some() {
                true => Fetched::Whole(object),
                false => Fetched::Delta(self.next_part(key, &object, &version)),
            });
        }
        // This member is behind, or the writes have expired, were collected or were lost.
        if let Some(Ok(found)) = read(Level::All).await {
            return self.replacement(key, &version, found).await;
        }
        if let Some(found) = read(Level::Quorum).await
            && found.ok()?.is_empty()
        {
            return self.replacement(key, &version, Object::new()).await;
        }
        let delta = mesh.read_any(&key, version).await.ok()?;
        (!delta.is_empty()).then_some(Fetched::Delta(delta))
    }

    /// Returns the part of an object that a leaf lacks, or the next page of a long document.
    fn next_part(&self, key: Key, object: &Object, version: &CausalContext) -> Object {
        let delta = object.delta_since(version).unwrap_or_default();
        if object.as_document().is_none() || delta.encode().len() <= OBJECT_BYTES_MAX / 2 {
            return delta;
        }
        let page = delta
            .split(OBJECT_BYTES_MAX / 2)
            .into_iter()
            .next()
            .unwrap_or(delta);
        // The announcement makes the leaf ask for the rest.
        if encode(&page).len() < OBJECT_BYTES_MAX {
            self.corrections.lock().push(Update::new(key, object));
        }
        page
    }

    /// Returns the state that replaces the copy of a leaf. The leaf first learns which of its writes
    /// were deleted and collected, because it would send them again as lost ones.
    async fn replacement(
        &self,
        key: Key,
        version: &CausalContext,
        mut object: Object,
    ) -> Option<Fetched> {
        let (is_long, has_all) = (
            object.encode().len() > OBJECT_BYTES_MAX / 2,
            object.version().is_superset(version),
        );
        if has_all && is_long {
            return Some(Fetched::Delta(self.next_part(key, &object, version)));
        }
        if !has_all {
            let deleted = self.hub.mesh.deleted_among(&key, version).await?;
            if !object.has_value() {
                object.has_seen(&deleted);
            } else if is_long {
                // After the first page of a document, the leaf asks for the rest as usual.
                object = self.next_part(key, &object, &CausalContext::new());
            } else if !object.version().is_superset(&deleted) {
                // The leaf must end up with the version of the mesh, which lacks these dots.
                let deletion = Update::new(key, &Object::deleted(deleted));
                self.corrections.lock().push(deletion);
            }
        }
        Some(Fetched::Whole(object))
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
            .write_leaf(&key, &record, read, QuorumWait::UntilStalled)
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
