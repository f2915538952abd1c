//! Fills the buckets by lookups, and checks old contacts by pings.

use meshwork_membership::{NodeId, Time};
use rand::RngExt;

use super::asking::TooManyLookups;
use super::key::RecordKey;
use super::lookup::LookupPurpose;
use super::machine::{Kademlia, jittered};
use super::output::LookupId;
use super::requests::Question;
use super::rules::PeerRules;

impl Kademlia {
    /// Joins the directory through the present contacts.
    ///
    /// The returned lookup of the own id makes a router known to its neighbours. If its result has
    /// no router, the caller should add contacts and retry. Afterwards, the node fills its farther
    /// buckets with one lookup at a time, which has no output.
    ///
    /// # Errors
    ///
    /// Fails if the caller runs too many lookups.
    pub fn bootstrap(&mut self, now: Time) -> Result<LookupId, TooManyLookups> {
        self.start_for_caller(now, self.me.into(), LookupPurpose::Bootstrap)
    }

    pub(super) fn refresh_if_due(&mut self, now: Time) {
        let is_due = self.refresh_at.is_some_and(|at| at <= now);
        let Some(period) = self.config.refresh_period.filter(|_| is_due) else {
            return;
        };

        self.refresh_at = Some(now + jittered(&mut self.rng, period, 4));
        if !self.runs(LookupPurpose::Neighbours) && !self.runs(LookupPurpose::Bucket) {
            self.start_lookup(now, self.me.into(), LookupPurpose::Neighbours);
        }
    }

    pub(super) fn refresh_unused_buckets(&mut self, now: Time) {
        // With the whole period, the lookups of the last refresh would count as use.
        let recently = self.config.refresh_period.unwrap_or_default() / 2;
        self.refresh_buckets(now, now - recently);
    }

    /// Refreshes the buckets that had no lookup after `since`.
    pub(super) fn refresh_buckets(&mut self, now: Time, since: Time) {
        self.unrefreshed = self.table.unused_buckets(since);
        if !self.runs(LookupPurpose::Bucket) {
            self.refresh_next_bucket(now);
        }
    }

    pub(super) fn refresh_next_bucket(&mut self, now: Time) {
        if let Some(bucket) = self.unrefreshed.pop() {
            let target = RecordKey::from(self.me).diverging_after(bucket, self.rng.random());
            self.start_lookup(now, target, LookupPurpose::Bucket);
        }
    }

    /// Pings the contact that keeps a new router out of its bucket, if the contact was long silent.
    pub(super) fn ping_oldest_before(&mut self, now: Time, new: NodeId, rules: &impl PeerRules) {
        if let Some(period) = self.config.refresh_period
            && let Some(oldest) = self.table.oldest_before(new)
            && oldest.seen + period <= now
            && rules.may_route(oldest.id)
            && !self.requests.is_pinging(oldest.id)
        {
            self.ask(now, oldest.id, Question::Ping);
        }
    }

    fn runs(&self, purpose: LookupPurpose) -> bool {
        self.lookups.values().any(|it| it.purpose == purpose)
    }
}
