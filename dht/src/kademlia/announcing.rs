//! Announces, repairs and withdraws the records of this node.

use std::collections::BTreeSet;

use meshwork_membership::{NodeId, Time};
use rand_chacha::ChaCha8Rng;

use super::config::Config;
use super::key::RecordKey;
use super::lookup::LookupPurpose;
use super::machine::{Kademlia, jittered};
use super::message::Message;
use super::output::Provider;
use super::own_records::{AnnouncePhase, OwnRecord, RecordHolder};
use super::requests::Question;
use super::rules::PeerRules;

/// This node already announces [`Config::announced_max`] keys.
///
/// Nothing has changed. The caller can withdraw another key first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{announced_max} keys are already announced")]
#[non_exhaustive]
pub struct TooManyAnnouncements {
    /// The bound.
    pub announced_max: usize,
}

impl Kademlia {
    /// Announces this node as a provider of `key`, until [`Self::withdraw`].
    ///
    /// The record goes to the `k` nearest other routers, and is republished periodically. A router
    /// also answers with its own records. A repeated call does nothing.
    ///
    /// # Errors
    ///
    /// Fails if this node announces too many other keys.
    pub fn announce(&mut self, now: Time, key: RecordKey) -> Result<(), TooManyAnnouncements> {
        if self.own.get(key).is_some() {
            return Ok(());
        }

        let announced_max = self.config.announced_max;
        if self.own.len() >= announced_max {
            return Err(TooManyAnnouncements { announced_max });
        }

        self.own.insert(now, key);
        Ok(())
    }

    /// Stops announcing `key`, and tells the routers that have stored the record.
    ///
    /// A router that misses the message keeps the record until it expires.
    pub fn withdraw(&mut self, _now: Time, key: RecordKey) {
        let Some(record) = self.own.remove(key) else {
            return;
        };
        if let AnnouncePhase::Republishing(lookup) | AnnouncePhase::Repairing(lookup) = record.phase
        {
            self.cancel(lookup);
        }

        let asked = self.requests.detach_announcements(key);
        let routers: BTreeSet<NodeId> = record.ever_confirmed().chain(asked).collect();
        for router in routers {
            self.send(router, &Message::Withdraw(key));
        }
    }

    /// Returns the announced keys in their order, including those that no router has yet.
    pub fn announced(&self) -> impl Iterator<Item = RecordKey> {
        self.own.keys()
    }

    /// Returns the nearest routers that have confirmed the own record of `key`, the nearest first.
    pub fn confirmed_by(&self, key: RecordKey) -> impl Iterator<Item = NodeId> {
        self.own.get(key).into_iter().flat_map(OwnRecord::confirmed)
    }

    /// Sets the opaque tag of this node's location, which is 0 while the location is unknown.
    ///
    /// Routers name the providers with the asker's tag first. A change republishes all records.
    pub fn set_network(&mut self, now: Time, network: u64) {
        if self.network != network {
            self.network = network;
            self.republish(now);
        }
    }

    /// Announces all records again within [`Config::repair_delay`].
    ///
    /// The driver calls this after a suspension that its clock has not counted, because the
    /// records may have expired on the routers.
    pub fn republish(&mut self, now: Time) {
        self.own.update_all(|record| {
            let soon = now + jittered(&mut self.rng, self.config.repair_delay, 2);
            record.republish_at = record.republish_at.min(soon);
        });
    }

    pub(super) fn as_provider(&self) -> Provider {
        Provider {
            id: self.me,
            network: self.network,
        }
    }

    /// Schedules the records that belong on a new router.
    pub(super) fn offer_records(&mut self, now: Time, router: NodeId) {
        self.own.update_all(|record| {
            if record.note_router(router, self.config.k) {
                schedule_repair(record, now, &self.config, &mut self.rng);
            }
        });
    }

    /// Schedules the records that have too few routers without this one.
    pub(super) fn forget_holder(&mut self, now: Time, router: NodeId) {
        self.own.update_all(|record| {
            if record.forget_router(router) && record.is_weak() {
                schedule_repair(record, now, &self.config, &mut self.rng);
            }
        });
    }

    /// Returns the next announcement and its time, unless too many are in progress.
    pub(super) fn next_announcement(&self) -> Option<(Time, RecordKey)> {
        let has_slot = self.own.in_progress() < self.config.announcements_at_once;
        self.own.next_due().filter(|_| has_slot)
    }

    pub(super) fn start_announcement(&mut self, now: Time, key: RecordKey, rules: &impl PeerRules) {
        let Some(record) = self.own.get(key) else {
            return;
        };
        let is_republication = record.republish_at <= now || !record.has_holders();

        // Routers that have restarted together leave the record weak, but need no lookup.
        if !is_republication && (record.has_lacking() || !record.is_weak()) {
            let lacking = self.own.update(key, |record| {
                record.repair_at = None;
                record.take_lacking()
            });
            return self.send_record(now, key, lacking.unwrap_or_default(), rules);
        }

        let lookup = self.start_lookup(now, key, LookupPurpose::Announcement);
        self.own.update(key, |record| {
            record.repair_at = None;
            record.phase = AnnouncePhase::Repairing(lookup);

            if is_republication {
                let period = jittered(&mut self.rng, self.config.republish_period, 4);
                record.republish_at = now + period;
                record.phase = AnnouncePhase::Republishing(lookup);
            }
        });
    }

    /// Sends a record to the routers that its lookup has found.
    pub(super) fn place_record(
        &mut self,
        now: Time,
        key: RecordKey,
        nearest: Vec<NodeId>,
        rules: &impl PeerRules,
    ) {
        let k = self.config.k;
        let lacking = self.own.update(key, |record| record.place_on(nearest, k));
        self.send_record(now, key, lacking.unwrap_or_default(), rules);
    }

    fn send_record(
        &mut self,
        now: Time,
        key: RecordKey,
        mut routers: Vec<NodeId>,
        rules: &impl PeerRules,
    ) {
        routers.retain(|router| rules.may_route(*router));
        self.own.update(key, |record| {
            await_answers(record, routers.len(), now, &self.config, &mut self.rng);
        });

        for router in routers {
            self.ask(now, router, Question::Announce(key));
        }
    }

    /// Notes the end of one request of an announcement. `holder` is `None` if the request failed.
    pub(super) fn close_announcement(
        &mut self,
        now: Time,
        key: RecordKey,
        holder: Option<RecordHolder>,
    ) {
        self.own.update(key, |record| {
            if let Some(holder) = holder {
                record.add_holder(holder, self.config.k);
            }
            if let AnnouncePhase::Sending { open } = record.phase {
                await_answers(record, open - 1, now, &self.config, &mut self.rng);
            }
        });
    }
}

/// Lets a record wait for its open requests, or plans its next announcement if none is left.
fn await_answers(
    record: &mut OwnRecord,
    open: usize,
    now: Time,
    config: &Config,
    rng: &mut ChaCha8Rng,
) {
    if open > 0 {
        record.phase = AnnouncePhase::Sending { open };
        return;
    }

    record.phase = AnnouncePhase::Waiting;
    if !record.has_lacking() {
        record.repair_at = None;
    }

    if record.is_weak() {
        let factor = 2u32.saturating_pow(record.failures);
        let backoff = config.repair_delay.saturating_mul(factor);
        let retry_at = now + jittered(rng, backoff.min(config.republish_period), 2);

        record.repair_at.get_or_insert(retry_at);
        record.failures = record.failures.saturating_add(1);
    } else {
        record.failures = 0;
    }
}

/// Schedules a repair, unless one is due within the delay anyway.
fn schedule_repair(record: &mut OwnRecord, now: Time, config: &Config, rng: &mut ChaCha8Rng) {
    if record
        .repair_at
        .is_none_or(|at| at > now + config.repair_delay)
    {
        record.repair_at = Some(now + jittered(rng, config.repair_delay, 2));
    }
}
