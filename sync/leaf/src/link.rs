//! The sync of a replica with one member. `now_ms` is any clock that does not jump.

mod blocked;
mod uploads;

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::{Hlc, HybridClock, Limits, Object};
use meshwork_sync::{Grant, Key};

use crate::deadlines::DeadlineScan;
use crate::device::LeafLimit;
use crate::identity::derive;
use crate::message::{
    Denial, FIRST_SYMBOLS, Fetched, KEYS_MAX, Outcome, Refusal, SentChange, ToLeaf, ToMember,
    Update, WANTS_MAX, Welcome,
};
use crate::readings::THROTTLED_MS;
use crate::record::Record;
use crate::replica::Replica;
use crate::settling::SettledReports;
use crate::summary::{Summary, version_id};

#[derive(Clone, Debug)]
pub struct LeafCore {
    pub replica: Replica,
    link: Link,
    clock: HybridClock,
    /// The time of day of the last member, less `now_ms`.
    pub(crate) offset_ms: Option<u64>,
    pub(crate) deadlines: DeadlineScan,
    /// The last write to an empty queue since a connection has begun or ended.
    pub(crate) run_reviewed_ms: Option<u64>,
    /// The last change of an upload without an answer.
    unanswered: u64,
    /// Whether this program has delivered a change. Only a copy of its memory can then use its dots.
    has_delivered: bool,
    /// The last change that was sent again, because no tag had proven it.
    unproven: u64,
    /// The time for which the leaf stays with a member that reaches too few replicas.
    patience_ms: u64,
    oversized: BTreeSet<Key>,
}

/// The state of one connection.
#[derive(Clone, Debug, Default)]
struct Link {
    is_welcome: bool,
    has_majority: bool,
    /// The grants of this connection, after another tab has stored those of its own token.
    grants: Option<Vec<Grant>>,
    asked: Option<Request>,
    /// Whether the last request was an upload. Uploads and downloads take turns.
    has_uploaded: bool,
    /// The last change that this member has answered.
    answered: u64,
    /// The last counter from before this connection. No copy has the later changes.
    offline_upto: u64,
    upload_at_ms: u64,
    /// When the [blocked] changes are sent again, if this member has reported an obstacle.
    retry_at_ms: Option<u64>,
    /// The changes that the last upload has only announced, because they wait behind an obstacle.
    behind: BTreeMap<u64, Refusal>,
    /// When the last comparison began.
    compared_at_ms: Option<u64>,
    compare_at_ms: u64,
    /// The length of the next summary in a comparison that has begun.
    symbols: Option<u32>,
    /// Whether updates were skipped since the last comparison began.
    has_lapsed: bool,
    is_complete: bool,
    wanted: BTreeSet<Key>,
    /// The position that the leaf reaches with the wanted keys.
    position: Option<Vec<u8>>,
    /// The lost writes that are to be sent again, and the keys for which this was tried.
    lost: Vec<(u64, SentChange)>,
    rescued: BTreeSet<Key>,
    /// The changes that are sent [with their states](crate::renewals).
    overtaken: BTreeSet<u64>,
    settled: SettledReports,
    leave_at_ms: Option<u64>,
    /// Whether the leaf stays with this member while it reaches too few replicas.
    is_gateway: bool,
    takes_transactions: bool,
}

#[derive(Clone, Debug)]
enum Request {
    Upload(Vec<u64>),
    /// An upload of the last lost write.
    Rescue,
    /// A report of settled writes.
    Settle,
    Compare,
    Want(Vec<Key>),
}

/// The reason why the driver has to close the connection, and to open another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkEnd {
    #[error(transparent)]
    Denied(Denial),
    #[error("the member sent an invalid message")]
    Malformed,
    #[error("the member reaches too few replicas, or needs an upgrade for transactions")]
    Degraded,
    #[error("this store is a clone, and has become a new leaf")]
    NewIdentity,
}

/// A request ends after it has reached this size.
const REQUEST_BYTES: usize = 64 << 10;
/// How far a timestamp may be ahead of the member.
const AHEAD_MS_MAX: u64 = HybridClock::DRIFT_MS_MAX / 2;
const COMPARE_MS_MIN: u64 = 2_000;
const COMPARE_MS_MAX: u64 = 6 * 3_600_000;
const PATIENCE_MS_MIN: u64 = 10_000;
const PATIENCE_MS_MAX: u64 = 4 * 3_600_000;

impl LeafCore {
    pub fn new(replica: Replica) -> Self {
        Self {
            replica,
            link: Link::default(),
            clock: HybridClock::default(),
            offset_ms: None,
            deadlines: DeadlineScan::default(),
            run_reviewed_ms: None,
            unanswered: 0,
            has_delivered: false,
            unproven: 0,
            patience_ms: PATIENCE_MS_MIN,
            oversized: BTreeSet::new(),
        }
    }

    /// Returns the timestamp for a change. The clock of the device counts until the first contact.
    ///
    /// It follows the values of the register that the change replaces, because a concurrent update
    /// may have copies of them.
    pub fn timestamp(&mut self, key: &Key, now_ms: u64, wall_ms: u64) -> Hlc {
        let member_ms = self.offset_ms.map(|it| it.wrapping_add(now_ms));
        let own = self.clock.now(member_ms.unwrap_or(wall_ms));
        let seen = self
            .replica
            .get(key)
            .and_then(|it| it.as_register()?.hlc_max());
        let is_accepted =
            |it: &Hlc| member_ms.is_none_or(|ms| it.wall_ms() < ms.saturating_add(AHEAD_MS_MAX));
        seen.filter(is_accepted).map_or(own, |it| {
            own.max(Hlc::from_bits(it.to_bits().saturating_add(1)))
        })
    }

    pub const fn is_connected(&self) -> bool {
        self.link.is_welcome
    }

    /// Whether the leaf has all changes that its member has reported.
    pub fn is_current(&self) -> bool {
        let link = &self.link;
        let is_fetching = !link.wanted.is_empty() || matches!(link.asked, Some(Request::Want(_)));
        link.is_complete && !link.has_lapsed && !is_fetching
    }

    /// Returns the keys that are too large for a leaf.
    pub const fn oversized(&self) -> &BTreeSet<Key> {
        &self.oversized
    }

    /// Keeps this connection through an outage, because the member is the gateway of a site.
    pub const fn stay(&mut self) {
        self.link.is_gateway = true;
    }

    /// Returns the limits of the replica that are near.
    pub fn near_limits(&self, now_ms: u64) -> impl Iterator<Item = LeafLimit> {
        let (replica, is_near) = (&self.replica, |used, most| used > most / 5 * 4);
        let is_throttled = self.link.upload_at_ms > now_ms + THROTTLED_MS;
        let limits = [
            (LeafLimit::Keys, is_near(replica.keys_len(), KEYS_MAX)),
            (
                LeafLimit::Queue,
                is_near(replica.bytes, replica.setup.queue_bytes_max),
            ),
            (LeafLimit::Quota, is_throttled),
        ];
        limits.into_iter().filter(|it| it.1).map(|it| it.0)
    }

    /// Compares the replica with the member again, before it counts as current.
    pub const fn refresh(&mut self) {
        (self.link.has_lapsed, self.link.compare_at_ms) = (true, 0);
    }

    pub fn handle_disconnected(&mut self) {
        self.run_reviewed_ms = None;
        if let Some(Request::Upload(numbers)) = core::mem::take(&mut self.link).asked {
            self.unanswered = numbers.into_iter().fold(self.unanswered, u64::max);
        }
    }

    pub fn handle_message(&mut self, now_ms: u64, message: ToLeaf) -> Result<(), LinkEnd> {
        match (message, &mut self.link.asked) {
            (ToLeaf::Denied(denial), _) => return Err(LinkEnd::Denied(denial)),
            (ToLeaf::Welcome(welcome), _) => self.welcome(now_ms, welcome),
            (ToLeaf::Updates(updates), _) => {
                // See `TAKES_TRANSACTIONS`.
                self.link.takes_transactions |= updates.is_empty();
                updates.into_iter().try_for_each(|it| self.update(it))?
            }
            (ToLeaf::Position(position), _) => self.link.position = Some(position),
            (ToLeaf::Lapsed, _) => {
                let earliest = self.link.compared_at_ms.map_or(0, |at| at + COMPARE_MS_MIN);
                self.link.compare_at_ms = self.link.compare_at_ms.min(earliest);
                self.link.has_lapsed = true;
            }
            (ToLeaf::Heartbeat { has_majority }, _) => match (self.link.has_majority, has_majority)
            {
                (_, false) => {
                    self.link.has_majority = false;
                    self.degrade(now_ms);
                }
                // The next connection sends the held changes again.
                (false, true) => self.link.leave_at_ms = Some(now_ms),
                (true, true) if self.link.leave_at_ms.is_some() => {}
                (true, true) => self.patience_ms = PATIENCE_MS_MIN,
            },
            (ToLeaf::Outcomes(outcomes), Some(Request::Upload(numbers)))
                if !outcomes.is_empty() =>
            {
                let outcomes = numbers.iter().copied().zip(outcomes).collect();
                self.link.asked = None;
                self.outcomes(now_ms, &outcomes)?;
            }
            (ToLeaf::Outcomes(outcomes), Some(Request::Rescue)) => self.rescued(now_ms, &outcomes),
            (ToLeaf::Outcomes(outcomes), Some(Request::Settle)) => self.reported(now_ms, &outcomes),
            (ToLeaf::MoreSymbols(symbols), Some(Request::Compare)) => {
                (self.link.asked, self.link.symbols) = (None, Some(symbols));
            }
            (
                ToLeaf::Compared {
                    unknown,
                    is_complete,
                },
                Some(Request::Compare),
            ) => {
                self.want_versions(&BTreeSet::from_iter(unknown));
                (self.link.asked, self.link.is_complete) = (None, is_complete);
                if !is_complete {
                    self.degrade(now_ms);
                }
            }
            (ToLeaf::Fetched(found), Some(Request::Want(keys))) if !found.is_empty() => {
                let mut keys = core::mem::take(keys).into_iter();
                found
                    .into_iter()
                    .zip(&mut keys)
                    .for_each(|(found, key)| self.fetched(now_ms, key, found));
                self.link.wanted.extend(keys);
                self.link.asked = None;
            }
            _ => return Err(LinkEnd::Malformed),
        }
        self.reach_position();
        Ok(())
    }

    fn reach_position(&mut self) {
        let has_all = self.is_current() && self.oversized.is_empty();
        if let Some(position) = self.link.position.take_if(|_| has_all)
            && self.replica.position.as_ref() != Some(&position)
        {
            self.replica.record(Record::Position(position));
        }
    }

    /// Applies a stored record. Several processes may share a log, as the tabs of a browser do.
    pub fn handle_stored(&mut self, record: Record) {
        // The dots of a run must be consecutive, so a foreign change ends the present one.
        if matches!(&record, Record::Queued(it) if it.run != self.replica.setup.run) {
            self.replica.setup.run = derive("meshwork 2026 next run", &[&self.replica.setup.run]);
        }
        if matches!(record, Record::Grants(_)) {
            self.link.position = None;
            self.link
                .grants
                .get_or_insert_with(|| self.replica.grants().into());
            self.refresh();
        }
        self.replica.apply(record);
    }

    fn welcome(&mut self, now_ms: u64, welcome: Welcome) {
        if !self.link.is_welcome {
            (self.run_reviewed_ms, self.link.offline_upto) = (None, self.replica.last);
        }
        (self.link.is_welcome, self.link.has_majority) = (true, welcome.has_majority);
        self.offset_ms = Some(welcome.wall_ms.wrapping_sub(now_ms));
        let latest_ms = welcome.wall_ms.saturating_add(AHEAD_MS_MAX);
        if self
            .replica
            .queue
            .values()
            .any(|it| it.hlc.wall_ms() > latest_ms)
        {
            self.replica
                .correct_timestamps(Hlc::new(welcome.wall_ms, 0));
        }
        if self.replica.grants() != welcome.grants {
            self.replica.record(Record::Grants(welcome.grants));
            self.refresh();
        }
        if self.replica.addresses() != welcome.addresses {
            self.replica.record(Record::Addresses(welcome.addresses));
        }
        if !welcome.has_majority {
            self.degrade(now_ms);
        }
        (self.link.upload_at_ms, self.link.grants) = (0, None);
        self.retry_blocked();
    }

    fn want_versions(&mut self, ids: &BTreeSet<u64>) {
        let found = versions(&self.replica)
            .filter(|(_, id)| ids.contains(id))
            .take(ids.len());
        self.link.wanted.extend(found.map(|(key, _)| key.clone()));
    }

    /// Plans to try another member. At a gateway, only an incomplete comparison is repeated.
    fn degrade(&mut self, now_ms: u64) {
        let link = &mut self.link;
        if !link.is_gateway || link.has_majority {
            link.leave_at_ms.get_or_insert(now_ms + self.patience_ms);
        } else if !link.is_complete {
            link.compare_at_ms = link.compare_at_ms.min(now_ms + PATIENCE_MS_MIN);
        }
    }

    fn update(&mut self, Update { key, id, object }: Update) -> Result<(), LinkEnd> {
        if let Some(bytes) = object {
            self.join(
                &key,
                Object::decode(&bytes, &Limits::DEFAULT).or(Err(LinkEnd::Malformed))?,
            );
        }
        let own = self
            .replica
            .entries
            .get(&key)
            .and_then(|it| version_id(&key, &it.confirmed));
        if own != id && self.link.wanted.len() < 2 * KEYS_MAX {
            self.link.wanted.insert(key);
        }
        Ok(())
    }

    fn join(&mut self, key: &Key, delta: Object) {
        self.oversized.remove(key);
        let is_news = self
            .replica
            .entries
            .get(key)
            .map_or(delta.has_value(), |entry| {
                let mut removed = delta.removed().clone();
                removed.subtract(entry.confirmed.removed());
                let version = entry.confirmed.version();
                // The deletion of a collected tombstone has no dot of its own.
                let deletes = delta.is_deleted() && entry.confirmed.has_value();
                deletes || !version.is_superset(delta.version()) || !version.is_superset(&removed)
            });
        if is_news {
            self.replica.join_confirmed(key, delta);
        }
    }

    fn fetched(&mut self, now_ms: u64, key: Key, found: Fetched) {
        // A join mostly suffices. Unlike a replacement, it commutes with the records of other tabs.
        if let Fetched::Whole(object) = &found {
            self.join(&key, object.clone());
        }
        match found {
            Fetched::Delta(delta) => self.join(&key, delta),
            Fetched::Whole(object)
                if self
                    .replica
                    .entries
                    .get(&key)
                    .map_or(!object.has_value(), |it| it.confirmed == object) => {}
            Fetched::Whole(object) => {
                let wall_ms = self.offset_ms.unwrap_or_default().wrapping_add(now_ms);
                let lost = self.replica.lost_writes(&key, &object, wall_ms);
                if lost.is_empty() || !self.link.rescued.insert(key.clone()) {
                    self.replica.replace_confirmed(&key, object);
                } else {
                    self.link.lost.extend(lost);
                    self.link.wanted.insert(key);
                }
            }
            Fetched::TooLarge => drop(self.oversized.insert(key)),
            Fetched::Unavailable => {
                self.link.is_complete = false;
                self.degrade(now_ms);
            }
        }
    }

    fn rescued(&mut self, now_ms: u64, outcomes: &[Outcome]) {
        self.link.asked = None;
        if let [Outcome::Later { wait_ms }] = outcomes {
            self.link.upload_at_ms = now_ms.saturating_add(*wait_ms);
        } else if let Some((_, lost)) = self.link.lost.pop() {
            match outcomes {
                [Outcome::Refused(reason)] => self.replica.keep_lost(&lost, *reason),
                [Outcome::Held] if !self.replica.queue.contains_key(&lost.last) => {
                    self.replica.record(Record::Held(lost.last));
                }
                _ => {}
            }
        }
    }

    fn reported(&mut self, now_ms: u64, outcomes: &[Outcome]) {
        self.link.asked = None;
        if let [Outcome::Later { wait_ms }] = outcomes {
            self.link.upload_at_ms = now_ms.saturating_add(*wait_ms);
        }
        if let [Outcome::Later { .. } | Outcome::Held] = outcomes {
            self.link.settled.repeat();
        }
    }

    /// Returns the time of the next report of settled writes. It follows a whole comparison, in
    /// which the leaf has sent all writes again that the mesh has lost.
    fn settle_at_ms(&self) -> Option<u64> {
        let link = &self.link;
        let is_compared = self.is_current() && link.lost.is_empty() && link.grants.is_none();
        (is_compared && link.has_majority).then_some(())?;
        Some(link.settled.due_ms(&self.replica)?.max(link.upload_at_ms))
    }

    pub(crate) const fn has_majority(&self) -> bool {
        self.link.has_majority
    }

    pub fn poll_message(&mut self, now_ms: u64) -> Result<Option<ToMember>, LinkEnd> {
        if !self.link.is_welcome || self.link.asked.is_some() {
            return Ok(None);
        }
        if self.waits_for_upgrade() {
            self.degrade(now_ms);
        }
        if self.link.leave_at_ms.is_some_and(|at| at <= now_ms) {
            self.patience_ms = (2 * self.patience_ms).min(PATIENCE_MS_MAX);
            return Err(LinkEnd::Degraded);
        }
        // Lost writes go first, because a delayed upload would take their turn each time.
        let message = match self.link.has_uploaded || !self.link.lost.is_empty() {
            true => self.download(now_ms).or_else(|| self.upload(now_ms)),
            false => self.upload(now_ms).or_else(|| self.download(now_ms)),
        };
        self.link.has_uploaded = matches!(message, Some(ToMember::Upload(_)));
        Ok(message)
    }

    pub fn poll_timeout(&self) -> Option<u64> {
        let link = Some(&self.link).filter(|it| it.is_welcome && it.asked.is_none())?;
        if !link.lost.is_empty() {
            return Some(link.upload_at_ms);
        }
        let upload = self.unsent().next().map(|_| link.upload_at_ms);
        [
            upload,
            link.retry_at_ms,
            self.settle_at_ms(),
            link.leave_at_ms,
            Some(link.compare_at_ms),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    fn download(&mut self, now_ms: u64) -> Option<ToMember> {
        if self.settle_at_ms().is_some_and(|at| at <= now_ms) {
            let report = self.link.settled.report(&self.replica, now_ms)?;
            self.link.asked = Some(Request::Settle);
            return Some(ToMember::Upload(report));
        }
        let link = &mut self.link;
        if let Some((writer, lost)) = link.lost.last() {
            link.asked = Some((link.upload_at_ms <= now_ms).then_some(Request::Rescue)?);
            return Some(ToMember::Upload(
                self.replica.upload_of(*writer, lost.clone()),
            ));
        }
        let (mut wanted, mut bytes) = (Vec::new(), 0);
        while wanted.len() < WANTS_MAX
            && bytes < REQUEST_BYTES
            && let Some(key) = link.wanted.pop_first()
        {
            let version = self
                .replica
                .entries
                .get(&key)
                .map(|it| it.confirmed.version().clone());
            let version = version.unwrap_or_default();
            bytes += 16 * version.runs_len();
            wanted.push((key, version));
        }
        if !wanted.is_empty() {
            link.asked = Some(Request::Want(
                wanted.iter().map(|(key, _)| key.clone()).collect(),
            ));
            return Some(ToMember::Want(wanted));
        }
        if link.symbols.is_none() && link.compare_at_ms <= now_ms {
            (link.compared_at_ms, link.compare_at_ms) = (Some(now_ms), now_ms + COMPARE_MS_MAX);
            (link.has_lapsed, link.is_complete) = (false, false);
            // Such a key may have been deleted, or have left the grants.
            link.wanted.extend(self.oversized.iter().cloned());
            if let Some(position) = &self.replica.position {
                link.asked = Some(Request::Compare);
                return Some(ToMember::Resume(position.clone()));
            }
            link.symbols = Some(FIRST_SYMBOLS);
        }
        let symbols = link.symbols.take()?;
        link.asked = Some(Request::Compare);
        let mut all = versions(&self.replica);
        let ids = all.by_ref().take(KEYS_MAX).map(|(_, id)| id).collect();
        // The summary omits the further keys, so only a request finds their deletion.
        if symbols == FIRST_SYMBOLS {
            link.wanted.extend(all.map(|(key, _)| key.clone()));
        }
        Some(ToMember::Compare(Summary::new(ids, symbols)))
    }
}

fn versions(replica: &Replica) -> impl Iterator<Item = (&Key, u64)> {
    replica
        .entries
        .iter()
        .filter_map(|(key, it)| Some((key, version_id(key, &it.confirmed)?)))
}
