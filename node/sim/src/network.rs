//! The network between machines: its links, and the faults of frames on their way.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::{Index, IndexMut, Range};
use std::time::Duration;

use meshwork_membership::Time;
use meshwork_net::NetLimits;
use meshwork_protocol::Class;
use meshwork_sync::Terms;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;

use super::access_line::Outlet;
use super::routers::Way;

/// The latency and the bandwidth of a machine's network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Distance {
    /// The range of latencies in one direction, in microseconds. Each frame draws its own.
    pub latency_us: Range<u64>,
    /// The bandwidth of each direction of a link, in bytes per second.
    pub bytes_per_second: u64,
}

impl Distance {
    /// A local network: 100 to 600 µs, 100 MB/s.
    #[must_use]
    pub const fn lan() -> Self {
        Self {
            latency_us: 100..600,
            bytes_per_second: 100_000_000,
        }
    }

    /// A network between data centres or homes: 15 to 60 ms, 5 MB/s.
    #[must_use]
    pub const fn wan() -> Self {
        Self {
            latency_us: 15_000..60_000,
            bytes_per_second: 5_000_000,
        }
    }

    /// A phone: 40 to 350 ms, 400 kB/s.
    #[must_use]
    pub const fn mobile() -> Self {
        Self {
            latency_us: 40_000..350_000,
            bytes_per_second: 400_000,
        }
    }
}

/// Faults of frames on links that stay up, each as a number out of 1,000 frames.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Weather {
    /// Frames that are lost, as in a full queue.
    pub lost: u32,
    /// Frames that arrive a second time, a while later.
    pub repeated: u32,
    /// Frames that are overtaken by later ones.
    pub overtaken: u32,
    /// Frames that are accompanied by meaningless bytes.
    pub garbage: u32,
}

/// Draws the latency of a frame between two machines.
pub(crate) fn latency(rng: &mut ChaCha8Rng, way: [&Distance; 2]) -> Duration {
    // Each machine has one half of the path, so the result is the mean of both draws.
    let [a, b] = way.map(|distance| rng.random_range(distance.latency_us.clone()));
    Duration::from_micros(u64::midpoint(a, b))
}

/// A frame on its way.
#[derive(Debug, Clone)]
pub(crate) struct Carried {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) link: u64,
    pub(crate) class: Class,
    pub(crate) frame: Vec<u8>,
    pub(crate) garbage: bool,
}

/// One end of a link. `Low` is the machine with the lower number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LinkEnd {
    Low,
    High,
}

/// A value for each end of a link.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Ends<T> {
    low: T,
    high: T,
}

impl<T> Index<LinkEnd> for Ends<T> {
    type Output = T;

    fn index(&self, end: LinkEnd) -> &T {
        match end {
            LinkEnd::Low => &self.low,
            LinkEnd::High => &self.high,
        }
    }
}

impl<T> IndexMut<LinkEnd> for Ends<T> {
    fn index_mut(&mut self, end: LinkEnd) -> &mut T {
        match end {
            LinkEnd::Low => &mut self.low,
            LinkEnd::High => &mut self.high,
        }
    }
}

/// One connection between two machines.
#[derive(Debug)]
pub(crate) struct SimLink {
    pub(crate) id: u64,
    /// The protocol terms that both ends agreed on.
    pub(crate) terms: Terms,
    pub(crate) way: Way,
    /// Whether each end believes that the link is up.
    pub(crate) up: Ends<bool>,
    pub(crate) outlets: Ends<Outlet>,
    /// The frames that wait for a broken path, in each direction.
    stalled: Ends<VecDeque<Carried>>,
    stalled_bytes: Ends<usize>,
    /// When each direction has sent all its frames, and when the last frame of each class arrives.
    free_at: Ends<Time>,
    last_arrival: Ends<Arrivals>,
    /// Whether the link drops all frames, although its ends have not noticed that it is lost.
    pub(crate) dead: bool,
    /// The ids of the requests that each end received over this link.
    pub(crate) asked: Ends<BTreeSet<u64>>,
    /// Whether no frames pass at the moment, because the path is broken or a machine on it is
    /// frozen.
    pub(crate) silent: bool,
    /// Counts how often the link fell silent or recovered.
    pub(crate) silence: u64,
    /// When the link was last given a frame.
    pub(crate) used: Time,
}

/// When the last frame of each class arrives.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Arrivals {
    gossip: Time,
    data: Time,
    bulk: Time,
}

impl Arrivals {
    const fn of(&mut self, class: Class) -> &mut Time {
        match class {
            Class::Gossip => &mut self.gossip,
            Class::Data => &mut self.data,
            Class::Bulk => &mut self.bulk,
        }
    }
}

impl SimLink {
    /// Whether neither end believes that the link is up.
    pub(crate) fn is_gone(&self) -> bool {
        !self.up[LinkEnd::Low] && !self.up[LinkEnd::High]
    }
}

/// A link that was closed because it was idle. If the same two processes connect again, they
/// continue with the same link.
#[derive(Debug)]
pub(crate) struct RestingLink {
    pub(crate) runs: [u64; 2],
    /// The ids of the requests that each end received over this link.
    pub(crate) asked: Ends<BTreeSet<u64>>,
}

/// All links, and the faults between machines.
#[derive(Debug, Default)]
pub(crate) struct Network {
    pub(crate) links: BTreeMap<(usize, usize), SimLink>,
    pub(crate) resting: BTreeMap<(usize, usize), RestingLink>,
    /// The number of faults that block each direction between two machines.
    blocked: BTreeMap<(usize, usize), u32>,
    /// The number of faults that place each machine behind a router.
    hidden: BTreeMap<usize, u32>,
    pub(crate) weather: Weather,
    next_link: u64,
}

/// The silence after which a connection counts as lost.
pub(crate) const IDLE_TIMEOUT: Duration = NetLimits::DEFAULT.idle_timeout;
/// The most bytes that wait for one peer. Further frames are lost.
const QUEUE_BYTES_MAX: usize = NetLimits::DEFAULT.queue_bytes_max;

pub(crate) fn pair(a: usize, b: usize) -> (usize, usize) {
    (a.min(b), a.max(b))
}

/// The end of a link to `other` at which `machine` is.
pub(crate) const fn end(machine: usize, other: usize) -> LinkEnd {
    if machine < other {
        LinkEnd::Low
    } else {
        LinkEnd::High
    }
}

impl Network {
    /// Whether frames get from one machine to another.
    pub(crate) fn reaches(&self, from: usize, to: usize) -> bool {
        !self.blocked.contains_key(&(from, to))
    }

    /// Whether both directions work, as a connection needs.
    pub(crate) fn is_open(&self, a: usize, b: usize) -> bool {
        self.reaches(a, b) && self.reaches(b, a)
    }

    pub(crate) fn block(&mut self, from: usize, to: usize) {
        *self.blocked.entry((from, to)).or_default() += 1;
    }

    pub(crate) fn unblock(&mut self, from: usize, to: usize) {
        if let Some(count) = self.blocked.get_mut(&(from, to)) {
            *count -= 1;
            if *count == 0 {
                self.blocked.remove(&(from, to));
            }
        }
    }

    /// Ends every fault that blocks a path or places a machine behind a router.
    pub(crate) fn unblock_all(&mut self) {
        self.blocked.clear();
        self.hidden.clear();
    }

    /// Whether both machines are behind routers, and therefore cannot connect directly.
    pub(crate) fn are_apart(&self, a: usize, b: usize) -> bool {
        self.hidden.contains_key(&a) && self.hidden.contains_key(&b)
    }

    pub(crate) fn hide(&mut self, machines: &[usize]) {
        for machine in machines {
            *self.hidden.entry(*machine).or_default() += 1;
        }
    }

    pub(crate) fn show(&mut self, machines: &[usize]) {
        for machine in machines {
            if let Some(count) = self.hidden.get_mut(machine) {
                *count -= 1;
                if *count == 0 {
                    self.hidden.remove(machine);
                }
            }
        }
    }

    /// Whether frames get from one end of a link to the other, directly or through its relay.
    fn passes(&self, from: usize, to: usize) -> bool {
        match self.link(from, to).map_or(Way::Direct, |link| link.way) {
            Way::Direct => self.reaches(from, to),
            Way::Through(relay) => self.reaches(from, relay) && self.reaches(relay, to),
        }
    }

    /// Whether a link carries frames in both directions.
    pub(crate) fn is_passable(&self, a: usize, b: usize) -> bool {
        self.passes(a, b) && self.passes(b, a)
    }

    pub(crate) fn connect(&mut self, now: Time, a: usize, b: usize, terms: Terms, way: Way) {
        self.next_link += 1;
        let link = SimLink {
            id: self.next_link,
            terms,
            way,
            up: Ends {
                low: true,
                high: true,
            },
            outlets: Ends::default(),
            stalled: Ends::default(),
            stalled_bytes: Ends::default(),
            free_at: Ends::default(),
            last_arrival: Ends::default(),
            dead: false,
            asked: Ends::default(),
            silent: false,
            silence: 0,
            used: now,
        };
        self.links.insert(pair(a, b), link);
    }

    pub(crate) fn link(&self, a: usize, b: usize) -> Option<&SimLink> {
        self.links.get(&pair(a, b))
    }

    /// The link over which `from` can send to `to`, as `from` sees it.
    pub(crate) fn up(&self, from: usize, to: usize) -> Option<u64> {
        let link = self.link(from, to)?;
        link.up[end(from, to)].then_some(link.id)
    }

    /// Sends a frame. Returns the frames that result from it, each with its time of arrival.
    pub(crate) fn send(
        &mut self,
        rng: &mut ChaCha8Rng,
        now: Time,
        way: [&Distance; 2],
        carried: Carried,
    ) -> Vec<(Time, Carried)> {
        let (from, to) = (carried.from, carried.to);
        if let Some(link) = self.links.get_mut(&pair(from, to)) {
            link.used = now;
        }
        if rng.random_range(0..1_000) < self.weather.lost {
            return Vec::new();
        }
        if self.link(from, to).is_none_or(|link| link.dead) {
            return Vec::new();
        }
        if !self.passes(from, to) {
            self.stall(carried);
            return Vec::new();
        }
        let mut arrivals = Vec::new();
        let latency = latency(rng, way);
        if rng.random_range(0..1_000) < self.weather.repeated {
            let late = Duration::from_micros(rng.random_range(0..3_000_000));
            arrivals.push((now + latency + late, carried.clone()));
        }
        if rng.random_range(0..1_000) < self.weather.garbage {
            let at = now + latency;
            arrivals.push((at, garbage(rng, &carried)));
        }
        let overtaken = rng.random_range(0..1_000) < self.weather.overtaken;
        let late = if overtaken {
            Duration::from_micros(rng.random_range(0..500_000))
        } else {
            Duration::ZERO
        };
        let at = self.arrival(now, way, latency, &carried) + late;
        arrivals.push((at, carried));
        arrivals
    }

    /// The arrival time of a frame. Frames of one class arrive in order, and no faster than the
    /// bandwidth of the slower end allows.
    fn arrival(
        &mut self,
        now: Time,
        way: [&Distance; 2],
        latency: Duration,
        carried: &Carried,
    ) -> Time {
        let (from, to) = (carried.from, carried.to);
        let [a, b] = way.map(|distance| distance.bytes_per_second.max(1));
        let speed = a.min(b);
        let bytes = u64::try_from(carried.frame.len()).unwrap_or(u64::MAX);
        let takes = Duration::from_micros(bytes.saturating_mul(1_000_000) / speed);
        let Some(link) = self.links.get_mut(&pair(from, to)) else {
            return now + latency;
        };
        let end = end(from, to);
        let sent = link.free_at[end].max(now) + takes;
        link.free_at[end] = sent;
        let last = link.last_arrival[end].of(carried.class);
        *last = (*last).max(sent + latency);
        *last
    }

    fn stall(&mut self, carried: Carried) {
        let (from, to) = (carried.from, carried.to);
        if let Some(link) = self.links.get_mut(&pair(from, to)) {
            let end = end(from, to);
            if link.stalled_bytes[end] + carried.frame.len() <= QUEUE_BYTES_MAX {
                link.stalled_bytes[end] += carried.frame.len();
                link.stalled[end].push_back(carried);
            }
        }
    }

    /// Takes the frames that waited for a broken path. The caller sends them again.
    pub(crate) fn take_stalled(&mut self, a: usize, b: usize) -> Vec<Carried> {
        let Some(link) = self.links.get_mut(&pair(a, b)) else {
            return Vec::new();
        };
        link.stalled_bytes = Ends::default();
        let Ends { low, high } = std::mem::take(&mut link.stalled);
        low.into_iter().chain(high).collect()
    }
}

/// A frame that no peer would send: random bytes, or the beginning of a real frame.
fn garbage(rng: &mut ChaCha8Rng, real: &Carried) -> Carried {
    let frame = if rng.random_bool(0.5) && !real.frame.is_empty() {
        let length = rng.random_range(0..real.frame.len());
        real.frame.iter().take(length).copied().collect()
    } else {
        let length = rng.random_range(0..200);
        (0..length).map(|_| rng.random()).collect()
    };
    Carried {
        frame,
        garbage: true,
        ..real.clone()
    }
}
