//! The uploads of the queued changes, and their outcomes.

use std::collections::{BTreeMap, BTreeSet};

use super::{LeafCore, LinkEnd, REQUEST_BYTES, Request};
use crate::copies::RECHECK_MS;
use crate::identity::{derive, may_write};
use crate::ledger::UPLOAD_RUNS_MAX;
use crate::message::{
    CHANGES_MAX, OBJECT_BYTES_MAX, Outcome, Refusal, SentChange, ToMember, Upload,
};
use crate::record::{QueuedChange, Record};

/// A member merges the transactions of an upload in turn, and the leaf hears nothing meanwhile.
const UPLOAD_TRANSACTIONS_MAX: usize = 16;

impl LeafCore {
    /// Returns the last change of another run that the next upload may have. Where processes share
    /// a log, all of them have to [mark it](crate::Replica::mark_sent) before it is sent.
    pub fn next_foreign_change(&self) -> Option<u64> {
        (self.link.is_welcome && self.link.asked.is_none()).then_some(())?;
        let next = self.unsent().map(|it| it.0).take(CHANGES_MAX);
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

    /// Returns the changes that this member has yet to answer, as far as this tab may send them.
    pub(super) fn unanswered(&self) -> impl Iterator<Item = &QueuedChange> {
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

    pub(super) fn upload(&mut self, now_ms: u64) -> Option<ToMember> {
        self.begin_retry(now_ms);
        let next = self.unsent().next();
        let writer = next.filter(|_| self.link.upload_at_ms <= now_ms)?.0.writer;

        let mut behind = BTreeMap::new();
        let (mut changes, mut runs, mut bytes) = (Vec::new(), BTreeSet::new(), 0);
        // The number of changes that the present transaction still has.
        let (mut left, mut transactions) = (0, 0);
        for (change, obstacle) in self.unsent().take_while(|it| it.0.writer == writer) {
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
            behind.extend(obstacle.map(|it| (change.first, it)));
            let delta = if change.delta.is_empty() || obstacle.is_some() {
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
                is_held: change.is_recorded(),
            });
        }
        // If the next change were folded, a replay of the log would unite it with an empty last one.
        let sent = changes
            .last()
            .map(|it| it.last + u64::from(it.delta.is_empty()));
        self.replica.mark_sent(sent?);
        self.link.behind = behind;
        self.link.asked = Some(Request::Upload(changes.iter().map(|it| it.first).collect()));
        Some(ToMember::Upload(Upload {
            writer,
            is_doubted: self.replica.doubted == Some(writer),
            waiting: self.replica.waiting().count() as u64,
            tags: self.replica.tags_of(&changes),
            changes,
        }))
    }

    pub(super) fn outcomes(
        &mut self,
        now_ms: u64,
        outcomes: &BTreeMap<u64, Outcome>,
    ) -> Result<(), LinkEnd> {
        let overtaken = self.replica.overtaken(outcomes);
        if !overtaken.is_subset(&self.link.overtaken) {
            self.link.overtaken.extend(overtaken);
            self.unanswered = outcomes.keys().copied().fold(self.unanswered, u64::max);
            return Ok(());
        }
        for (&number, &outcome) in outcomes {
            if let Some(reason) = self.obstacle_in(number, outcomes) {
                self.block(now_ms, number, reason);
                self.link.answered = number;
                continue;
            }
            let Some(change) = self.replica.queue.get(&number) else {
                continue;
            };
            let is_first_attempt = self.is_first_attempt(change);
            let may_be_shared = self.has_delivered && number <= self.link.offline_upto;
            match outcome {
                Outcome::Saved => {
                    // A retry changes nothing, so no update follows it, although the key may be deleted by now.
                    if change.is_recorded() || !is_first_attempt {
                        self.link.wanted.insert(change.key.clone());
                    }
                    self.review_deleted(number);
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
                    self.replica
                        .leave_run(number, self.link.offline_upto, self.unanswered);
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

    /// Whether a change up to this number has no answer, and the next upload is due by this time.
    pub(crate) fn awaits_answer(&self, number: u64, by_ms: u64) -> bool {
        self.link.upload_at_ms <= by_ms
            && self.unsent().next().is_some_and(|it| it.0.first <= number)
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
}
