//! Runs lookups, and sends requests.

use meshwork_membership::{NodeId, Time};

use super::key::RecordKey;
use super::lookup::{Lookup, LookupPurpose, RouterProgress};
use super::machine::Kademlia;
use super::message::{Asker, Message};
use super::output::{LookupId, Output, Provider};
use super::requests::{OpenRequest, Question};
use super::rules::PeerRules;

/// The caller already runs [`Config::lookups_max`](super::Config::lookups_max) lookups.
///
/// Nothing has changed. The caller can retry after an [`Output::Finished`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{lookups_max} lookups are already running")]
#[non_exhaustive]
pub struct TooManyLookups {
    /// The bound.
    pub lookups_max: usize,
}

impl Kademlia {
    /// Starts a lookup of the `k` routers that are nearest to `target`.
    ///
    /// It ends with an [`Output::Finished`], even if this node has no contact.
    ///
    /// # Errors
    ///
    /// Fails if the caller runs too many lookups.
    pub fn find_nodes(&mut self, now: Time, target: RecordKey) -> Result<LookupId, TooManyLookups> {
        self.start_for_caller(now, target, LookupPurpose::Nodes)
    }

    /// Starts a lookup of the other nodes that have announced `key`.
    ///
    /// It reports providers by [`Output::Found`] as soon as the own store or an answer has them,
    /// and ends with an [`Output::Finished`] when the `k` nearest routers have answered.
    ///
    /// # Errors
    ///
    /// Fails if the caller runs too many lookups.
    pub fn find_providers(
        &mut self,
        now: Time,
        key: RecordKey,
    ) -> Result<LookupId, TooManyLookups> {
        self.start_for_caller(now, key, LookupPurpose::Providers)
    }

    /// Ends a lookup without a further request or output. An ended lookup is ignored.
    pub fn cancel(&mut self, lookup: LookupId) {
        self.lookups.remove(&lookup);
        self.ready.remove(&lookup);
    }

    pub(super) fn start_for_caller(
        &mut self,
        now: Time,
        target: RecordKey,
        purpose: LookupPurpose,
    ) -> Result<LookupId, TooManyLookups> {
        let lookups_max = self.config.lookups_max;
        let running = self.lookups.values().filter(|it| it.purpose.is_of_caller());
        if running.count() >= lookups_max {
            return Err(TooManyLookups { lookups_max });
        }

        Ok(self.start_lookup(now, target, purpose))
    }

    pub(super) fn start_lookup(
        &mut self,
        now: Time,
        target: RecordKey,
        purpose: LookupPurpose,
    ) -> LookupId {
        let id = LookupId(self.counters.lookups);
        self.counters.lookups += 1;

        let lookup = Lookup::new(target, purpose, now + self.config.lookup_timeout);
        self.lookups.insert(id, lookup);
        self.table.note_lookup(now, target);
        self.mark_ready(now, id);
        id
    }

    pub(super) fn step_lookup(&mut self, now: Time, id: LookupId, rules: &impl PeerRules) {
        self.seed_lookup(id, rules);

        while let Some(lookup) = self.lookups.get_mut(&id) {
            if let Some(to) = lookup.next_to_ask(&self.config, |it| rules.may_route(it)) {
                let question = match lookup.purpose == LookupPurpose::Providers {
                    true => Question::FindProviders(id, lookup.target),
                    false => Question::FindNodes(id, lookup.target),
                };
                self.ask(now, to, question);
            } else if lookup.is_finished(&self.config) {
                self.finish_lookup(now, id, rules);
            } else {
                return;
            }
        }
    }

    /// Gives a new lookup the knowledge of this node.
    fn seed_lookup(&mut self, id: LookupId, rules: &impl PeerRules) {
        let Some(lookup) = self.lookups.get_mut(&id).filter(|it| !it.is_seeded) else {
            return;
        };
        lookup.is_seeded = true;

        // The contacts beyond the `k` nearest are asked only if nearer ones fail.
        let target = lookup.target;
        let contacts = self.table.nearest(target, 4 * self.config.k, |contact| {
            rules.may_route(contact.id) && rules.is_running(contact.id)
        });
        lookup.add_routers(contacts, 1);

        if lookup.purpose == LookupPurpose::Providers {
            let providers = self.select_providers(target, self.as_provider(), rules);
            self.report_providers(id, providers);
        }
    }

    pub(super) fn handle_nearest(
        &mut self,
        now: Time,
        id: LookupId,
        from: NodeId,
        routers: Vec<NodeId>,
    ) {
        let Some(lookup) = self.lookups.get_mut(&id) else {
            return;
        };

        let hops = lookup.note(from, RouterProgress::Answered).unwrap_or(0);
        let others = routers.into_iter().filter(|router| *router != self.me);
        lookup.add_routers(others, hops + 1);
        self.mark_ready(now, id);
    }

    pub(super) fn report_providers(&mut self, id: LookupId, providers: Vec<Provider>) {
        let Some(lookup) = self.lookups.get_mut(&id) else {
            return;
        };

        let others = providers.into_iter().filter(|it| it.id != self.me);
        let providers = lookup.add_providers(others, &self.config);
        if !providers.is_empty() {
            self.outputs.push_back(Output::Found {
                lookup: id,
                providers,
            });
        }
    }

    fn finish_lookup(&mut self, now: Time, id: LookupId, rules: &impl PeerRules) {
        let Some(lookup) = self.lookups.remove(&id) else {
            return;
        };
        let target = lookup.target;
        let purpose = lookup.purpose;
        let result = lookup.into_result(&self.config, self.network);

        match purpose {
            LookupPurpose::Nodes | LookupPurpose::Providers => {}
            LookupPurpose::Bootstrap => self.refresh_buckets(now, now),
            LookupPurpose::Neighbours => self.refresh_unused_buckets(now),
            LookupPurpose::Bucket => self.refresh_next_bucket(now),
            LookupPurpose::Announcement => {
                return self.place_record(now, target, result.nearest, rules);
            }
        }

        if purpose.is_of_caller() {
            let finished = Output::Finished { lookup: id, result };
            self.outputs.push_back(finished);
        }
    }

    pub(super) fn expire_lookups(&mut self, now: Time, rules: &impl PeerRules) {
        let expired = self.lookups.iter().take_while(|it| it.1.deadline <= now);
        let expired: Vec<LookupId> = expired.map(|(id, _)| *id).collect();

        for id in expired {
            self.counters.lookups_timed_out += 1;
            self.finish_lookup(now, id, rules);
        }
    }

    pub(super) fn ask(&mut self, now: Time, to: NodeId, question: Question) {
        let asker = Asker {
            request: self.requests.open(now, to, question),
            mode: self.mode,
            network: self.network,
        };
        let message = match question {
            Question::Ping => Message::Ping(asker),
            Question::FindNodes(_, target) => Message::FindNodes(asker, target),
            Question::FindProviders(_, key) => Message::FindProviders(asker, key),
            Question::Announce(key) => Message::Announce(asker, key),
        };

        self.counters.requests_sent += 1;
        self.send(to, &message);
    }

    pub(super) fn expire_requests(&mut self, now: Time) {
        let mut silent = Vec::new();
        while let Some(request) = self.requests.next_timed_out(now, &self.config) {
            self.counters.requests_failed += 1;
            self.fail_request(now, request);
            silent.push(request.to);
        }

        // Requests that left together were lost to one outage.
        silent.sort_unstable();
        silent.dedup();
        for id in silent {
            self.table.note_failure(id);
        }

        while let Some(request) = self.requests.next_slow(now, &self.config) {
            self.note_progress(now, request, RouterProgress::Slow);
        }
    }

    pub(super) fn fail_requests_to(&mut self, now: Time, id: NodeId) {
        for request in self.requests.close_all_to(id) {
            self.counters.requests_failed += 1;
            self.fail_request(now, request);
        }
    }

    pub(super) fn fail_request(&mut self, now: Time, request: OpenRequest) {
        match request.question {
            Question::Announce(key) => self.close_announcement(now, key, None),
            Question::Ping | Question::FindNodes(..) | Question::FindProviders(..) => {
                self.note_progress(now, request, RouterProgress::Failed);
            }
        }
    }

    fn note_progress(&mut self, now: Time, request: OpenRequest, progress: RouterProgress) {
        if let Question::FindNodes(id, _) | Question::FindProviders(id, _) = request.question
            && let Some(lookup) = self.lookups.get_mut(&id)
        {
            lookup.note(request.to, progress);
            self.mark_ready(now, id);
        }
    }

    fn mark_ready(&mut self, now: Time, id: LookupId) {
        self.ready.insert(id);
        self.ready_since = now;
    }
}
