//! The sync of a replica with one member. `now_ms` is any clock that does not jump.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::{Hlc, HybridClock, Limits, Object};
use meshwork_sync::{Grant, Key};

use crate::claims::UPLOAD_RUNS_MAX;
use crate::copies::RECHECK_MS;
use crate::deadlines::DeadlineScan;
use crate::device::LeafLimit;
use crate::identity::{derive, may_write};
use crate::message::{
    CHANGES_MAX, Denial, FIRST_SYMBOLS, Fetched, KEYS_MAX, OBJECT_BYTES_MAX, Outcome, Refusal,
    SentChange, ToLeaf, ToMember, Update, Upload, WANTS_MAX, Welcome,
};
use crate::readings::THROTTLED_MS;
use crate::record::{QueuedChange, Record};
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
/// A member merges the transactions of an upload in turn, and the leaf hears nothing meanwhile.
const UPLOAD_TRANSACTIONS_MAX: usize = 16;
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

    fn outcomes(&mut self, now_ms: u64, outcomes: &BTreeMap<u64, Outcome>) -> Result<(), LinkEnd> {
        let overtaken = self.replica.overtaken(outcomes);
        if !overtaken.is_subset(&self.link.overtaken) {
            self.link.overtaken.extend(overtaken);
            self.unanswered = outcomes.keys().copied().fold(self.unanswered, u64::max);
            return Ok(());
        }
        for (&number, &outcome) in outcomes {
            let Some(change) = self.replica.queue.get(&number) else {
                continue;
            };
            let is_first_attempt = self.is_first_attempt(change);
            let may_be_shared = self.has_delivered && number <= self.link.offline_upto;
            match outcome {
                Outcome::Saved => {
                    // A retry changes nothing, so no update follows it, although the key may be deleted by now.
                    if change.is_held || !is_first_attempt {
                        self.link.wanted.insert(change.key.clone());
                    }
                    self.replica.record(Record::Saved(number));
                    self.link.settled.note_saved(now_ms);
                    self.has_delivered |= is_first_attempt;
                }
                Outcome::Held => {
                    if !change.is_held {
                        self.replica.record(Record::Held(number));
                    }
                    self.degrade(now_ms);
                }
                // Another tab may have just delivered the change, together with many later ones.
                Outcome::Refused(Refusal::CopiedStore) if self.unproven != number => {
                    (self.unproven, self.link.upload_at_ms) = (number, now_ms + RECHECK_MS);
                    break;
                }
                Outcome::Refused(Refusal::CopiedStore) => {
                    self.replica.leave_run(number, self.link.offline_upto);
                    break;
                }
                Outcome::Refused(reason) => self.refuse(number, reason, outcomes),
                Outcome::Ambiguous if !is_first_attempt || may_be_shared => {
                    self.replica.record(Record::Doubted(change.writer));
                    self.refuse(number, Refusal::CopiedStore, outcomes);
                }
                Outcome::Later { wait_ms } => {
                    self.link.upload_at_ms = now_ms.saturating_add(wait_ms);
                    break;
                }
                Outcome::Forked | Outcome::Ambiguous => {
                    self.replica.fork(number, self.replica.identity.id);
                    break;
                }
                Outcome::Cloned => {
                    self.replica.leave_original(number);
                    return Err(LinkEnd::NewIdentity);
                }
            }
            self.link.answered = number;
        }
        Ok(())
    }

    pub(crate) const fn has_majority(&self) -> bool {
        self.link.has_majority
    }

    /// Whether a change up to this number has no answer, and the next upload is due by this time.
    pub(crate) fn awaits_answer(&self, number: u64, by_ms: u64) -> bool {
        self.link.upload_at_ms <= by_ms && self.unsent().next().is_some_and(|it| it.first <= number)
    }

    fn is_first_attempt(&self, change: &QueuedChange) -> bool {
        change.run == self.replica.setup.run && change.first > self.unanswered
    }

    /// Rolls back a change and all that depend on it.
    fn refuse(&mut self, number: u64, reason: Refusal, outcomes: &BTreeMap<u64, Outcome>) {
        let together = self.replica.unit_of(number);
        let key = self.replica.queue.get(&number).map(QueuedChange::key);
        let refused = self.replica.dependents(number).into_iter().map(|change| {
            let is_forbidden = reason == Refusal::NotAllowed && key == Some(&change.key);
            let mut refused = change.refused(match outcomes.get(&change.first) {
                _ if is_forbidden => reason,
                _ if !together.contains(&change.first) => Refusal::EarlierRefused,
                Some(Outcome::Refused(own)) => *own,
                _ => reason,
            });
            let is_merged = matches!(
                outcomes.get(&change.first),
                Some(Outcome::Saved | Outcome::Held)
            );
            refused.is_uncertain |= is_merged
                || reason == Refusal::CopiedStore && change.first <= self.link.offline_upto
                || !self.is_first_attempt(change);
            Record::Refused(refused)
        });
        for record in refused.chain([Record::Saved(number)]).collect::<Vec<_>>() {
            self.replica.record(record);
        }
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
            self.settle_at_ms(),
            link.leave_at_ms,
            Some(link.compare_at_ms),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Returns the last change of another run that the next upload may have. Where processes share
    /// a log, all of them have to [mark it](Replica::mark_sent) before it is sent.
    pub fn next_foreign_change(&self) -> Option<u64> {
        (self.link.is_welcome && self.link.asked.is_none()).then_some(())?;
        let next = self.unsent().take(CHANGES_MAX);
        next.filter(|it| it.run != self.replica.setup.run)
            .map(|it| it.first)
            .last()
    }

    /// Whether the next changes are a transaction, which this member would merge in parts.
    pub fn waits_for_upgrade(&self) -> bool {
        let next = self.replica.queue.range(self.link.answered + 1..).next();
        self.link.is_complete
            && !self.link.takes_transactions
            && next.is_some_and(|it| self.replica.changes_under(it.1).next().is_some())
    }

    fn unsent(&self) -> impl Iterator<Item = &QueuedChange> {
        let later = self
            .replica
            .queue
            .range(self.link.answered + 1..)
            .map(|(_, it)| it);
        // A change waits for the tab with the token that may make it.
        let is_ours = |change: &&QueuedChange| {
            let allows = |grants| may_write(grants, self.replica.identity.id, &change.key);
            self.link
                .grants
                .as_deref()
                .is_none_or(|own| allows(own) || !allows(self.replica.grants()))
        };
        later
            .take_while(move |change| {
                let mut together = self.replica.changes_under(change);
                is_ours(change) && together.all(|it| self.link.takes_transactions && is_ours(&it))
            })
            .filter(|it| self.link.has_majority || !it.is_held)
    }

    fn upload(&mut self, now_ms: u64) -> Option<ToMember> {
        let writer = self
            .unsent()
            .next()
            .filter(|_| self.link.upload_at_ms <= now_ms)?
            .writer;
        let (mut changes, mut runs, mut bytes) = (Vec::new(), BTreeSet::new(), 0);
        // The number of changes that the present transaction still has.
        let (mut left, mut transactions) = (0, 0);
        for change in self.unsent().take_while(|it| it.writer == writer) {
            runs.insert(change.run);
            if left > 0 {
                left -= 1;
            } else {
                left = self.replica.changes_under(change).count();
                transactions += usize::from(left > 0);
                let has_room = changes.len() + left < CHANGES_MAX
                    && bytes < REQUEST_BYTES
                    && runs.len() <= UPLOAD_RUNS_MAX
                    && transactions <= UPLOAD_TRANSACTIONS_MAX;
                if !has_room {
                    break;
                }
            }
            let delta = if change.delta.is_empty() {
                Vec::new()
            } else if self.link.overtaken.contains(&change.first) {
                // The rest of a transaction must fit into the message, too.
                let room = REQUEST_BYTES + OBJECT_BYTES_MAX / if left > 0 { 2 } else { 1 };
                self.replica
                    .delta_with_state(change, room.saturating_sub(bytes))
            } else {
                change.delta.encode()
            };
            bytes += delta.len() + change.key.name().len();
            changes.push(SentChange {
                key: change.key.clone(),
                delta: delta.into(),
                run: u64::from_le_bytes(derive("meshwork 2026 leaf run", &[&change.run])),
                first: change.first,
                last: change.last,
                wall_ms: change.hlc.wall_ms(),
                is_held: change.is_held,
            });
        }
        // If the next change were folded, a replay of the log would unite it with an empty last one.
        let sent = changes
            .last()
            .map(|it| it.last + u64::from(it.delta.is_empty()));
        self.replica.mark_sent(sent?);
        self.link.asked = Some(Request::Upload(changes.iter().map(|it| it.first).collect()));
        Some(ToMember::Upload(Upload {
            writer,
            is_doubted: self.replica.doubted == Some(writer),
            waiting: self.replica.waiting().count() as u64,
            tags: self.replica.tags_of(&changes),
            changes,
        }))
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
        let ids = versions(&self.replica).map(|(_, id)| id).take(KEYS_MAX);
        Some(ToMember::Compare(Summary::new(ids.collect(), symbols)))
    }
}

fn versions(replica: &Replica) -> impl Iterator<Item = (&Key, u64)> {
    replica
        .entries
        .iter()
        .filter_map(|(key, it)| Some((key, version_id(key, &it.confirmed)?)))
}
