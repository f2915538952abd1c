//! Counts the usage of [quotas](crate::quota), and exchanges it with peers.
#![allow(clippy::missing_errors_doc, reason = "internal")]

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::Object;
use meshwork_dht::Partition;
use meshwork_membership::NodeId;

use crate::coordinator::admission::{WeighedChange, fit_together, judge_together, weigh};
use crate::io::timers::Timer;
use crate::key::Key;
use crate::message::Message;
use crate::message::usage::{UsageMessage, UsageStep};
use crate::quota::error::OverQuota;
use crate::quota::ledger::{Column, CountProgress};
use crate::quota::table::QuotaTable;
use crate::quota::verdict::{AccountUsage, Author};
use crate::quota::weight::{Weight, signed};
use crate::replication::Replication;
use crate::request::{RequestId, WriteError};
use crate::terms::Terms;

/// The state of the exchange with peers.
#[derive(Debug, Default)]
pub(super) struct UsageExchange {
    /// The peers that this node follows, and whether the sums of each are complete.
    followed: BTreeMap<NodeId, bool>,
    /// The followers that know the sums of this node to be complete.
    served: BTreeSet<NodeId>,
    has_timer: bool,
    /// The number of pauses for which the changed accounts have waited.
    waited: usize,
}

/// The pause between two steps of a count, and between two reports.
const COUNT_PAUSE: Duration = Duration::from_millis(2);
const REPORT_PAUSE: Duration = Duration::from_millis(100);
/// Changes wait one more pause for each such number of accounts, up to [`WAITED_MAX`] pauses. A report
/// for each write would cost a tenth of the rate of writes.
const SUMS_PER_PAUSE: usize = 32;
const WAITED_MAX: usize = 10;
/// Maximum number of accounts in a report.
const SUMS_MAX: usize = 256;

impl Replication {
    pub(super) fn plan_usage(&mut self) {
        let io = &mut self.node.io;
        if io.ledger.has_work && !core::mem::replace(&mut self.usage.has_timer, true) {
            let is_counted = !io.ledger.is_counting();
            io.set_timer_in(
                if is_counted {
                    REPORT_PAUSE
                } else {
                    COUNT_PAUSE
                },
                Timer::Usage,
            );
        }
    }

    /// Handles a change of the placement or of the connections.
    pub(super) fn review_usage(&mut self) {
        let ledger = &mut self.node.io.ledger;
        ledger.has_work |= !ledger.rules.is_empty();
    }

    pub(super) fn continue_usage(&mut self) {
        self.usage.has_timer = false;
        self.count_usage();
        let is_counted = self.is_counted();
        self.node.io.ledger.has_work = self.node.io.ledger.is_counting();
        for peer in self.usage_sources() {
            self.usage.followed.entry(peer).or_insert_with(|| {
                self.node
                    .io
                    .send(peer, Message::Usage(UsageMessage(UsageStep::Follow)));
                false
            });
        }
        let io = &mut self.node.io;
        self.usage.waited += 1;
        // A follower that waits for complete sums needs the result of a count at once.
        if self.usage.waited >= WAITED_MAX.min(io.ledger.changed.len() / SUMS_PER_PAUSE)
            || self.usage.served.is_empty()
        {
            self.usage.waited = 0;
            io.ledger.announce_changes();
        }
        io.ledger.has_work |= !io.ledger.changed.is_empty();
        let mut followers = core::mem::take(&mut io.ledger.followers);
        followers.retain(|peer, _| !self.node.policies.rights.are_limited(peer));
        for (peer, owed) in &mut followers {
            let next = core::iter::from_fn(|| owed.pop_first()).take(SUMS_MAX);
            let sums = Vec::from_iter(next.map(|prefix| {
                let sum = io.ledger.own_part(&prefix);
                (prefix.into(), sum)
            }));
            let is_complete = is_counted && owed.is_empty();
            let is_news = match is_complete {
                true => self.usage.served.insert(*peer),
                false => self.usage.served.remove(peer),
            };
            if is_news || !sums.is_empty() {
                io.send(
                    *peer,
                    Message::Usage(UsageMessage(UsageStep::Sums { sums, is_complete })),
                );
            }
            io.ledger.has_work |= !is_complete;
        }
        io.ledger.followers = followers;
    }

    fn count_usage(&mut self) {
        let node = &mut self.node;
        let (ledger, placement) = (&mut node.io.ledger, node.holdings.placement());
        let held: usize = placement
            .nodes()
            .map(|it| placement.held_by(it).len())
            .sum();
        ledger.copies = signed(held.div_ceil(Partition::COUNT));
        let lacks_names = !ledger.folder_counts.is_empty() && !node.storage.is_named();
        if ledger.count == CountProgress::Due
            || ledger.placed != *node.holdings.placed()
            || lacks_names
        {
            ledger.folder_counts.clear();
            (ledger.placed, ledger.count) =
                (node.holdings.placed().clone(), CountProgress::Reached(None));
            ledger.clear(Column::NextPlaced);
            ledger.clear(Column::NextStray);
            node.history.review_history(&mut node.io);
        }
        let CountProgress::Reached(after) = node.io.ledger.count else {
            if let Err(error) = node.storage.count_folder(&mut node.io) {
                node.io.store_broke(error);
            }
            return;
        };
        node.io.ledger.count = match node.storage.count_after(after, &mut node.io) {
            Ok(None) => {
                node.io.ledger.replace(Column::Placed, Column::NextPlaced);
                node.io.ledger.replace(Column::Stray, Column::NextStray);
                CountProgress::Done
            }
            Ok(reached) => CountProgress::Reached(reached),
            Err(error) => {
                node.io.store_broke(error);
                CountProgress::Done
            }
        };
    }

    fn is_counted(&self) -> bool {
        !self.node.io.ledger.is_counting() && !self.node.history.is_walking()
    }

    /// The connected peers that this node has to follow. A replica of all partitions needs none.
    fn usage_sources(&self) -> Vec<NodeId> {
        let (io, holdings) = (&self.node.io, &self.node.holdings);
        let follows = io.ledger.is_consulted
            && holdings.placed().len() < Partition::COUNT
            && !self.node.policies.rights.are_limited(&io.me);
        let is_source = |peer: &NodeId| {
            io.peers.speaks(*peer, Terms::V6) && !holdings.placement().held_by(*peer).is_empty()
        };
        io.peers
            .links
            .keys()
            .copied()
            .filter(|it| follows && is_source(it))
            .collect()
    }

    pub(super) fn receive_usage(&mut self, from: NodeId, step: UsageStep) {
        let io = &mut self.node.io;
        match (step, self.usage.followed.get_mut(&from)) {
            (UsageStep::Follow, _) if io.is_connected(&from) => {
                self.usage.served.remove(&from);
                io.ledger.add_follower(from);
            }
            (UsageStep::Sums { sums, is_complete }, Some(known)) => {
                *known = is_complete;
                for (prefix, sum) in sums.into_iter().take(SUMS_MAX) {
                    io.ledger.update(&prefix, Column::Peer(from), |_| sum);
                }
            }
            (UsageStep::Follow | UsageStep::Sums { .. }, _) => {}
        }
    }

    /// Drops the sums of a disconnected peer, because no deletion would lower them.
    pub(super) fn forget_usage(&mut self, peer: NodeId) {
        self.usage.served.remove(&peer);
        self.node.io.ledger.followers.remove(&peer);
        if self.usage.followed.remove(&peer).is_some() {
            self.node.io.ledger.clear(Column::Peer(peer));
        }
    }
}

/// Names the author of the write with this id, before the write begins.
pub fn note_author(engine: &mut Replication, id: RequestId, author: Author) {
    if !matches!(author, Author::Program) {
        engine.coordinator.authors.insert(id, author);
    }
}

/// Prepares a change of a transaction by its present object and its delta.
pub fn weigh_change(
    engine: &Replication,
    author: &Author,
    key: &Key,
    merge: [&Object; 2],
) -> Option<WeighedChange> {
    weigh(author, key, merge, &engine.node.io)
}

/// Judges the changes of a transaction together.
pub fn judge_transaction(
    engine: &mut Replication,
    author: &Author,
    changes: Vec<WeighedChange>,
) -> Result<(), (Key, WriteError)> {
    judge_together(author, changes, &mut engine.node.io)
}

/// Whether changes would be admitted now, by the quotas and by a disk with room for `bytes`.
pub fn has_room_for(
    engine: &mut Replication,
    author: &Author,
    changes: &[WeighedChange],
    bytes: usize,
) -> bool {
    let io = &mut engine.node.io;
    io.check_room(bytes).is_ok() && fit_together(author, changes, io)
}

/// Data for a key that takes space before its write, or without any.
#[derive(Clone, Debug, Default)]
pub struct PendingData {
    /// The bytes and the keys that the accounts of the key would gain.
    pub growth: [i64; 2],
    /// The bytes to count for the user if no account limits them. They are negative for a refund.
    pub charged: i64,
    /// The unfinished uploads on this node.
    pub uploads: Vec<(Key, u64)>,
}

/// Decides whether such data fits the quotas.
pub fn judge_pending(
    engine: &mut Replication,
    author: &Author,
    key: &Key,
    data: &PendingData,
) -> Result<(), OverQuota> {
    let (free, ledger) = (
        engine.node.io.store().bytes_free(),
        &mut engine.node.io.ledger,
    );
    let ([bytes, keys], zero) = (data.growth, Weight::default());
    // New content takes space even if it replaces a longer file.
    let remains = data.charged.saturating_sub(bytes);
    let uploads = || {
        data.uploads
            .iter()
            .map(|it| (&it.0, Weight::of_past(0, it.1)))
    };
    uploads().for_each(|it| ledger.add(it.0, Column::Assumed, it.1));
    let is_limited = ledger.check(
        author,
        key,
        Weight {
            bytes,
            keys,
            remains,
            ..zero
        },
        free,
    );
    uploads().for_each(|it| ledger.add(it.0, Column::Assumed, zero - it.1));
    match is_limited? {
        true => Ok(()),
        false => ledger.charge(author, key, data.charged, free),
    }
}

/// Whether a move between two files, or the markers of two folders, needs no room for its copy.
///
/// # Errors
///
/// Fails if the history of the account has outgrown its room.
pub fn judge_move(
    engine: &mut Replication,
    author: &Author,
    keys: &[Key; 2],
) -> Result<bool, OverQuota> {
    let free = author.user().map(|_| engine.node.io.store().bytes_free());
    engine.node.io.ledger.admits_move(keys, free)
}

/// Returns the rules of all quotas.
pub fn quota_rules(engine: &Replication) -> &QuotaTable {
    &engine.node.io.ledger.rules
}

/// Whether this node and its connected peers have counted the usage. The first call asks the peers.
pub fn poll_usage_counted(engine: &mut Replication) -> bool {
    if quota_rules(engine).is_empty() {
        return true;
    }
    engine.node.io.ledger.consult();
    engine.plan_usage();
    let is_complete = |peer| engine.usage.followed.get(&peer) == Some(&true);
    engine.is_counted() && engine.usage_sources().into_iter().all(is_complete)
}

/// Returns the largest accounts below a prefix. `uploads` count as their history.
pub fn largest_accounts(
    engine: &mut Replication,
    prefix: &str,
    count: usize,
    uploads: &[(Key, u64)],
) -> Vec<AccountUsage> {
    let (free, ledger) = (
        engine.node.io.store().bytes_free(),
        &mut engine.node.io.ledger,
    );
    for (key, bytes) in uploads {
        ledger.add(key, Column::Assumed, Weight::of_past(0, *bytes));
    }
    let largest = ledger.largest(prefix.as_bytes(), count, free);
    ledger.clear(Column::Assumed);
    largest
}
