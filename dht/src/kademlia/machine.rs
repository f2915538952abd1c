//! The state of a node, its contacts, and its timers.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use meshwork_membership::{NodeId, Time};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::config::{Config, Mode};
use super::lookup::Lookup;
use super::message::Message;
use super::output::{Counters, LookupId, Output};
use super::own_records::OwnRecords;
use super::requests::OpenRequests;
use super::rules::PeerRules;
use super::store::RecordStore;
use super::table::RoutingTable;

/// The Kademlia state of one node. The [module](super) shows how to drive it.
#[derive(Debug)]
pub struct Kademlia {
    pub(super) me: NodeId,
    pub(super) mode: Mode,
    pub(super) network: u64,
    pub(super) config: Config,
    pub(super) rng: ChaCha8Rng,

    pub(super) table: RoutingTable,
    pub(super) store: RecordStore,
    pub(super) own: OwnRecords,
    pub(super) requests: OpenRequests,

    /// Ids grow with time, so the first lookup has the earliest deadline.
    pub(super) lookups: BTreeMap<LookupId, Lookup>,
    /// The lookups that can take a step, since the time in `ready_since`.
    pub(super) ready: BTreeSet<LookupId>,
    pub(super) ready_since: Time,

    pub(super) refresh_at: Option<Time>,
    /// The buckets that wait for their lookup in the current refresh.
    pub(super) unrefreshed: Vec<u32>,

    pub(super) outputs: VecDeque<Output>,
    pub(super) counters: Counters,
}

impl Kademlia {
    /// Creates a node without contacts, which allocates nothing yet.
    ///
    /// `seed` should differ between runs, so that a late answer to an earlier run is rejected.
    #[must_use]
    pub fn new(me: NodeId, mode: Mode, config: Config, seed: u64, now: Time) -> Self {
        let config = config.clamped();
        let mut rng = ChaCha8Rng::seed_from_u64(seed);

        Self {
            me,
            mode,
            network: 0,
            table: RoutingTable::new(me, config.k),
            store: RecordStore::default(),
            own: OwnRecords::default(),
            requests: OpenRequests::starting_at(rng.random()),
            lookups: BTreeMap::new(),
            ready: BTreeSet::new(),
            ready_since: now,
            refresh_at: config
                .refresh_period
                .map(|it| now + jittered(&mut rng, it, 4)),
            unrefreshed: Vec::new(),
            outputs: VecDeque::new(),
            counters: Counters::default(),
            config,
            rng,
        }
    }

    /// Returns the id of this node.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.me
    }

    /// Returns the role of this node.
    #[must_use]
    pub fn mode(&self) -> Mode {
        self.mode
    }

    /// Changes the role of this node. A client drops the records of other nodes.
    ///
    /// Other nodes learn the role from the next request or refusal of this node.
    pub fn set_mode(&mut self, mode: Mode) {
        self.mode = mode;
        if mode == Mode::Client {
            self.store = RecordStore::default();
        }
    }

    /// Adds a router that runs. If it is among the nearest of an announced key, it gets the record.
    ///
    /// A full bucket keeps its old contacts, and the `k` newest other routers as replacements. It
    /// forgets further ones, so a driver without refreshes should offer its routers again after
    /// many removals. A repeated call is harmless, and takes time in `O(k + announced keys)`.
    pub fn add_contact(&mut self, now: Time, id: NodeId) {
        if id != self.me {
            self.table.insert(now, id);
            self.offer_records(now, id);
        }
    }

    /// Removes a router that has stopped, or has lost its records.
    ///
    /// A replacement moves up, and open requests to the router fail. Its records as a provider
    /// stay, because [`PeerRules::is_running`] hides them until it returns.
    pub fn remove_contact(&mut self, now: Time, id: NodeId) {
        self.table.remove(id);
        self.fail_requests_to(now, id);
        self.forget_holder(now, id);
    }

    /// Returns the routers in the buckets, without the replacements.
    pub fn contacts(&self) -> impl Iterator<Item = NodeId> {
        self.table.contacts().map(|contact| contact.id)
    }

    /// Returns the number of records that this router stores for other nodes.
    #[must_use]
    pub fn stored_records(&self) -> usize {
        self.store.len()
    }

    /// Handles a failure of the transport to connect: open requests to the node fail at once.
    pub fn handle_unreachable(&mut self, now: Time, id: NodeId) {
        self.table.note_failure(id);
        self.fail_requests_to(now, id);
    }

    /// Does the work that is due. An additional call does nothing.
    pub fn handle_timeout(&mut self, now: Time, rules: &impl PeerRules) {
        self.store.expire(now);
        self.expire_requests(now);
        self.expire_lookups(now, rules);
        self.refresh_if_due(now);
        self.advance(now, rules);
    }

    /// Returns the next output. The driver drains all outputs after each other call.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// Returns when [`Self::handle_timeout`] is due, which may be in the past.
    ///
    /// It is `None` for a node without lookups, open requests, records and refreshes.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Time> {
        let timers = [
            self.ready.first().map(|_| self.ready_since),
            self.requests.next_timeout(&self.config),
            self.lookups.values().next().map(|lookup| lookup.deadline),
            self.next_announcement().map(|(due, _)| due),
            self.store.next_expiry(),
            self.refresh_at,
        ];

        timers.into_iter().flatten().min()
    }

    /// Returns the totals since the start.
    #[must_use]
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// Steps lookups and starts announcements until all of them wait.
    pub(super) fn advance(&mut self, now: Time, rules: &impl PeerRules) {
        loop {
            if let Some(lookup) = self.ready.pop_first() {
                self.step_lookup(now, lookup, rules);
            } else if let Some((_, key)) = self.next_announcement().filter(|it| it.0 <= now) {
                self.start_announcement(now, key, rules);
            } else {
                return;
            }
        }
    }

    pub(super) fn send(&mut self, to: NodeId, message: &Message) {
        self.outputs.push_back(Output::Send {
            to,
            message: message.encode(),
            named: message.named(),
        });
    }
}

/// Shortens a wait by a random part of up to `1 / divisor`.
pub(super) fn jittered(rng: &mut ChaCha8Rng, wait: Duration, divisor: u32) -> Duration {
    wait - wait / divisor / 1024 * rng.random_range(0..=1024)
}
