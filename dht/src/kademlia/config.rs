//! Parameters and bounds.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::message::LIST_MAX;

/// The role of a node in the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// The node answers lookups and stores records.
    Router,
    /// The node asks and announces, but stores no records, and is in no bucket.
    Client,
}

/// Parameters and bounds of a [`Kademlia`](super::Kademlia).
///
/// A value outside its range is replaced by the nearest valid one. Durations are at least 1 ms.
///
/// # Examples
///
/// ```
/// let mut config = meshwork_dht::kademlia::Config::default();
/// config.refresh_period = None;
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// Size of a bucket, and number of routers that store a record: 1 to 32, by default 8.
    ///
    /// A higher value survives more failures, and costs more requests in each lookup.
    pub k: usize,
    /// Parallel requests of a lookup while it approaches its target: at least 1, by default 3.
    ///
    /// A higher value hides more slow routers, and wastes more requests.
    pub alpha: usize,
    /// Time after which an open request stops counting towards `alpha`, by default 500 ms.
    ///
    /// Its late answer is still used. A value below the usual round trip wastes requests.
    pub slow_after: Duration,
    /// Time after which a request has failed, by default 5 s, which allows for a relayed dial.
    ///
    /// A dead router near the target delays the end of a lookup by this time, but no provider.
    pub request_timeout: Duration,
    /// Time after which a lookup ends with the answers that it has, by default 30 s.
    pub lookup_timeout: Duration,
    /// Longest time between two announcements of a record, by default 1 hour.
    ///
    /// Jitter shortens it by up to a quarter. Each announcement costs a lookup and `k` requests.
    pub republish_period: Duration,
    /// Time for which this router keeps a record, by default 150 minutes.
    ///
    /// It must exceed the `republish_period` of all providers. The default outlasts one missed
    /// announcement. A higher value keeps stale records longer.
    pub record_lifetime: Duration,
    /// Longest wait between a change of the routers and the repair of a record, by default 10 s.
    ///
    /// Jitter shortens it by up to a half, and all changes during the wait share one repair. It is
    /// also the first wait after a failed announcement, and then doubles up to `republish_period`.
    pub repair_delay: Duration,
    /// Time after which an unused bucket is refreshed by a lookup, by default 1 hour.
    ///
    /// With `None`, the driver supplies the contacts, and no periodic lookup or ping is sent.
    pub refresh_period: Option<Duration>,
    /// Most records that this router stores for one provider, by default 1,024.
    pub records_per_provider_max: usize,
    /// Most records that this router stores, by default 65,536. It refuses further ones.
    pub records_max: usize,
    /// Most providers that this router stores for one key, by default 256.
    pub providers_per_key_max: usize,
    /// Most providers in an answer of this router: 1 to 32, by default 8.
    pub providers_per_answer_max: usize,
    /// Most providers that a lookup reports, by default 128. It ignores further ones.
    pub providers_per_lookup_max: usize,
    /// Most requests of a lookup, by default 256. It then ends with the answers that it gets.
    pub requests_per_lookup_max: u32,
    /// Most keys that this node announces, by default 1,024.
    pub announced_max: usize,
    /// Most running lookups of the caller, by default 64.
    pub lookups_max: usize,
    /// Most announcements in progress: at least 1, by default 4. Further ones wait.
    ///
    /// A higher value announces many keys sooner, in larger bursts.
    pub announcements_at_once: usize,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            k: 8,
            alpha: 3,
            slow_after: Duration::from_millis(500),
            request_timeout: Duration::from_secs(5),
            lookup_timeout: Duration::from_secs(30),
            republish_period: Duration::from_hours(1),
            record_lifetime: Duration::from_mins(150),
            repair_delay: Duration::from_secs(10),
            refresh_period: Some(Duration::from_hours(1)),
            records_per_provider_max: 1024,
            records_max: 65_536,
            providers_per_key_max: 256,
            providers_per_answer_max: 8,
            providers_per_lookup_max: 128,
            requests_per_lookup_max: 256,
            announced_max: 1024,
            lookups_max: 64,
            announcements_at_once: 4,
        }
    }
}

impl Config {
    pub(super) fn clamped(self) -> Self {
        // A wait of zero would be due again in the call that has handled it.
        let positive = |wait: Duration| wait.max(Duration::from_millis(1));

        Self {
            k: self.k.clamp(1, LIST_MAX),
            alpha: self.alpha.max(1),
            slow_after: positive(self.slow_after),
            request_timeout: positive(self.request_timeout),
            lookup_timeout: positive(self.lookup_timeout),
            republish_period: positive(self.republish_period),
            record_lifetime: positive(self.record_lifetime),
            repair_delay: positive(self.repair_delay),
            refresh_period: self.refresh_period.map(positive),
            providers_per_answer_max: self.providers_per_answer_max.clamp(1, LIST_MAX),
            announcements_at_once: self.announcements_at_once.max(1),
            ..self
        }
    }
}
