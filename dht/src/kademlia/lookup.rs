//! One iterative lookup: decides which routers to ask, and when to end.

use std::collections::BTreeMap;

use meshwork_membership::{NodeId, Time};

use super::config::Config;
use super::key::{RecordKey, XorDistance};
use super::output::{LookupResult, Provider};
use super::planted::KademliaBug;

#[derive(Debug)]
pub(super) struct Lookup {
    pub(super) target: RecordKey,
    pub(super) purpose: LookupPurpose,
    pub(super) deadline: Time,
    /// Whether the lookup has read the own table and store.
    pub(super) is_seeded: bool,
    shortlist: BTreeMap<XorDistance, ListedRouter>,
    providers: Vec<Provider>,
    requests: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LookupPurpose {
    Nodes,
    Providers,
    Bootstrap,
    /// The lookup of the own id that starts a periodic refresh.
    Neighbours,
    Bucket,
    Announcement,
}

impl LookupPurpose {
    pub(super) fn is_of_caller(self) -> bool {
        matches!(self, Self::Nodes | Self::Providers | Self::Bootstrap)
    }
}

#[derive(Debug)]
struct ListedRouter {
    id: NodeId,
    progress: RouterProgress,
    /// The length of the chain of answers that ends with the answer of this router.
    hops: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RouterProgress {
    Unasked,
    Asked,
    Slow,
    Answered,
    Failed,
}

impl Lookup {
    pub(super) fn new(target: RecordKey, purpose: LookupPurpose, deadline: Time) -> Self {
        Self {
            target,
            purpose,
            deadline,
            is_seeded: false,
            shortlist: BTreeMap::new(),
            providers: Vec::new(),
            requests: 0,
        }
    }

    /// Adds routers that are reached with `hops` answers, including their own.
    ///
    /// The shortlist is bounded, because the number of answers and their lengths are bounded.
    pub(super) fn add_routers(&mut self, routers: impl IntoIterator<Item = NodeId>, hops: u32) {
        for id in routers {
            let progress = RouterProgress::Unasked;
            let entry = self.shortlist.entry(self.target.distance_to(id));
            entry.or_insert(ListedRouter { id, progress, hops });
        }
    }

    /// Adds providers, and returns the new ones.
    pub(super) fn add_providers(
        &mut self,
        providers: impl IntoIterator<Item = Provider>,
        config: &Config,
    ) -> Vec<Provider> {
        let known = self.providers.len();
        for provider in providers {
            let is_new = self.providers.iter().all(|it| it.id != provider.id);
            if is_new && self.providers.len() < config.providers_per_lookup_max {
                self.providers.push(provider);
            }
        }

        self.providers.iter().skip(known).copied().collect()
    }

    /// Notes the progress of a listed router, and returns its hops.
    pub(super) fn note(&mut self, id: NodeId, progress: RouterProgress) -> Option<u32> {
        let router = self.shortlist.get_mut(&self.target.distance_to(id))?;
        router.progress = progress;
        Some(router.hops)
    }

    /// Returns a router to ask now, and marks it as asked.
    pub(super) fn next_to_ask(
        &mut self,
        config: &Config,
        may_route: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        while self.requests < config.requests_per_lookup_max {
            let id = self.nearest_unasked(config)?;
            if may_route(id) {
                self.note(id, RouterProgress::Asked);
                self.requests += 1;
                return Some(id);
            }
            self.note(id, RouterProgress::Failed);
        }
        None
    }

    fn nearest_unasked(&self, config: &Config) -> Option<NodeId> {
        // Slow routers leave the window, so that their substitutes are asked before the timeout.
        let window = self
            .shortlist
            .values()
            .filter(|it| !matches!(it.progress, RouterProgress::Slow | RouterProgress::Failed))
            .take(config.k);

        // The answer of the nearest router lists its neighbours, so the window will hardly move.
        let has_arrived = window.clone().next()?.progress == RouterProgress::Answered;
        let has_slot = self.routers(RouterProgress::Asked).count() < config.alpha;

        let mut unasked = window.filter(|it| it.progress == RouterProgress::Unasked);
        let next = unasked.next().map(|router| router.id);
        next.filter(|_| has_arrived || has_slot)
    }

    /// Returns whether the `k` nearest routers that have not failed have all answered.
    pub(super) fn is_finished(&self, config: &Config) -> bool {
        if KademliaBug::LookupStopsEarly.is_planted()
            && self.routers(RouterProgress::Answered).next().is_some()
        {
            return true;
        }

        let may_ask = self.requests < config.requests_per_lookup_max;
        self.shortlist
            .values()
            .filter(|it| it.progress != RouterProgress::Failed)
            .filter(|it| it.progress != RouterProgress::Unasked || may_ask)
            .take(config.k)
            .all(|it| it.progress == RouterProgress::Answered)
    }

    pub(super) fn into_result(self, config: &Config, own_network: u64) -> LookupResult {
        let nearest = || self.routers(RouterProgress::Answered).take(config.k);
        let hops = nearest().map(|router| router.hops).max().unwrap_or(0);
        let nearest = nearest().map(|router| router.id).collect();

        let mut providers = self.providers;
        providers.sort_by_key(|it| own_network == 0 || it.network != own_network);

        LookupResult {
            nearest,
            providers,
            hops,
            requests: self.requests,
        }
    }

    fn routers(&self, progress: RouterProgress) -> impl Iterator<Item = &ListedRouter> {
        let routers = self.shortlist.values();
        routers.filter(move |router| router.progress == progress)
    }
}
