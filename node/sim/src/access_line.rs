//! The line that all links of a machine share, and the measurements of links that nodes get.
//!
//! Each class of a link is a stream with a bounded queue. An active stream has one packet in the
//! line at a time, so the streams take turns. Frames between machines without a line skip this.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use meshwork_membership::Time;
use meshwork_net::NetLimits;
use meshwork_protocol::Class;
use meshwork_sync::LinkFlow;

use super::network::{Carried, Distance, SimLink, end, pair};
use super::queue::{Event, ms};
use super::world::{Inner, World};

/// The line between a machine and all others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AccessLine {
    pub(crate) round_trip: Duration,
    /// Bytes per second to the machine.
    pub(crate) down: u64,
    /// Bytes per second from the machine.
    pub(crate) up: u64,
}

impl AccessLine {
    /// Another continent.
    pub const FAR: Self = Self::new(ms(220), [100_000, 100_000]);
    /// DSL.
    pub const HOME: Self = Self::new(ms(30), [50_000, 10_000]);
    /// A good mobile network.
    pub const TRAIN: Self = Self::new(ms(100), [4_000, 2_000]);
    /// A poor mobile network.
    pub const MOBILE: Self = Self::new(ms(300), [1_000, 256]);
    /// A satellite phone.
    pub const SAT: Self = Self::new(ms(700), [64, 64]);

    /// A line with this round trip to a machine on a LAN, and these rates in kbit/s.
    #[must_use]
    pub const fn new(round_trip: Duration, [down, up]: [u64; 2]) -> Self {
        Self {
            round_trip,
            down: down * 125,
            up: up * 125,
        }
    }
}

/// One direction of a machine's line.
#[derive(Debug, Default)]
pub(crate) struct Lane {
    /// Bytes per second, or `None` for a machine without a line.
    rate: Option<u64>,
    free_at: Time,
    /// The bytes so far, without gossip.
    pub(crate) bytes: u64,
}

/// The streams from one end of a link, and the measurements of that end.
#[derive(Debug, Default)]
pub(crate) struct Outlet {
    streams: BTreeMap<Class, StreamQueue>,
    meter: RateMeter,
    flow: LinkFlow,
}

#[derive(Debug, Default)]
struct StreamQueue {
    frames: VecDeque<(Time, Carried)>,
    bytes: usize,
    /// The bytes of the first frame that have crossed the line.
    crossed: usize,
}

#[derive(Debug, Default)]
struct RateMeter {
    since: Time,
    latest: Time,
    bytes: u64,
    rate: u64,
}

/// One direction of one connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Route {
    from: usize,
    to: usize,
    link: u64,
}

/// An event at the first machine of a [`Route`].
#[derive(Debug, Clone, Copy)]
pub(crate) enum LineEvent {
    /// A packet has crossed the lines of both machines.
    Crossed {
        class: Class,
        bytes: usize,
        began: Time,
    },
    /// A packet arrives.
    Received { rate: u64, is_backlog: bool },
    /// The peer's acknowledgement arrives.
    Acknowledged { rate: u64, is_backlog: bool },
    /// The answer to a measurement of the round trip arrives.
    Echoed,
}

impl World {
    /// Sets the protocol version with which a machine starts next.
    #[doc(hidden)]
    pub fn set_protocol(&self, machine: usize, version: u16) {
        self.inner.borrow_mut().machines[machine].protocol = version;
    }

    /// The bytes that have crossed the line of a machine, in both directions.
    #[doc(hidden)]
    #[must_use]
    pub fn bytes_on_line(&self, machine: usize) -> u64 {
        let machine = &self.inner.borrow().machines[machine];
        machine.uplink.bytes + machine.downlink.bytes
    }

    /// Puts a machine behind a line, which replaces its [`Distance`].
    #[doc(hidden)]
    pub fn set_line(&self, machine: usize, line: AccessLine) {
        let mut inner = self.inner.borrow_mut();
        inner.note(format_args!("n{machine} is behind {line:?}"));
        let target = &mut inner.machines[machine];
        (target.uplink.rate, target.downlink.rate) = (Some(line.up), Some(line.down));
        let least = (Time::ZERO + line.round_trip).0;
        let latency_us = least..least + least / 20 + 1;
        inner.set_distance(
            machine,
            Distance {
                latency_us,
                ..Distance::lan()
            },
        );
    }

    /// Waits until a stream of content has crossed the lines of two machines.
    pub(crate) async fn cross(&self, ends: [usize; 2], mut bytes: usize) {
        while bytes > 0 && self.inner.borrow().line_rate(ends).is_some() {
            let (packet, at) = self.inner.borrow_mut().reserve(ends, Class::Bulk, bytes);
            bytes -= packet;
            self.sleep(at.since(Time::ZERO + self.now())).await;
        }
    }
}

impl Inner {
    /// The rate of the slower line from one machine to another, unless neither has a line.
    pub(crate) fn line_rate(&self, [from, to]: [usize; 2]) -> Option<u64> {
        let up = self.machines[from].uplink.rate;
        up.into_iter().chain(self.machines[to].downlink.rate).min()
    }

    /// Queues a frame in its stream, or returns it to its node if the queue is full.
    pub(crate) fn give_to_line(&mut self, carried: Carried) {
        let Carried {
            from,
            to,
            link,
            class,
            ..
        } = carried;
        let (route, now, peer) = (Route { from, to, link }, self.now, self.machines[to].id);
        let Some(link) = self.link_on(route) else {
            return;
        };
        let stream = link.outlets[end(from, to)]
            .streams
            .entry(class)
            .or_default();
        let (bytes, is_idle) = (stream.bytes + carried.frame.len(), stream.frames.is_empty());
        let limits = NetLimits::DEFAULT;
        if is_idle
            || bytes <= limits.queue_bytes_max && stream.frames.len() < limits.queue_frames_max
        {
            stream.bytes = bytes;
            stream.frames.push_back((now, carried));
        } else if let Some(process) = &mut self.machines[from].process {
            process.node.handle_unsent(now, peer, class, &carried.frame);
        }
        if is_idle {
            self.send_packet(route, class, bytes);
        }
    }

    pub(crate) fn set_distance(&mut self, machine: usize, distance: Distance) {
        self.machines[machine].distance = distance;
        (0..self.machines.len()).for_each(|peer| self.measure_round_trip(machine, peer));
    }

    pub(crate) fn measure_round_trip(&mut self, a: usize, b: usize) {
        let Some(link) = self.network.link(a, b).map(|link| link.id) else {
            return;
        };
        for (from, to) in [(a, b), (b, a)] {
            let route = Route { from, to, link };
            self.later_on_line(self.round_trip(route), route, LineEvent::Echoed);
        }
    }

    pub(crate) fn happen_on_line(&mut self, route: Route, event: LineEvent) {
        let (now, round_trip) = (self.now, self.round_trip(route));
        let Some(link) = self.link_on(route) else {
            return;
        };
        let flow = &mut link.outlets[end(route.from, route.to)].flow;
        match event {
            _ if link.silent => return self.later_on_line(RESUMED_WITHIN, route, event),
            LineEvent::Crossed {
                class,
                bytes,
                began,
            } => return self.crossed(route, class, bytes, began),
            LineEvent::Received { rate, is_backlog } => {
                flow.receive_rate = rate;
                flow.receiving_at = if is_backlog { now } else { flow.receiving_at };
            }
            LineEvent::Acknowledged { rate, is_backlog } => {
                flow.send_rate = rate;
                flow.sending_at = if is_backlog { now } else { flow.sending_at };
            }
            LineEvent::Echoed => flow.round_trip = round_trip,
        }
        flow.delivered_at = flow.busy_at();
        let (flow, peer) = (*flow, self.machines[route.to].id);
        self.on(route.from, |process| process.node.handle_flow(peer, flow));
    }

    /// Passes on the frames that a packet completes, and sends the next packet.
    fn crossed(&mut self, route: Route, class: Class, bytes: usize, began: Time) {
        let (now, round_trip) = (self.now, self.round_trip(route));
        let Some(link) = self.link_on(route) else {
            return;
        };
        link.used = now;
        let outlet = &mut link.outlets[end(route.from, route.to)];
        let stream = outlet.streams.entry(class).or_default();
        let is_backlog = stream.is_backlog(began, now);
        let was_partial = stream.crossed > 0;
        let complete = stream.advance(bytes);
        // As on a real link, a receiver notices a backlog only by a frame that arrives in parts.
        let is_noticed = is_backlog && (was_partial || stream.crossed > 0);
        let left = (!stream.frames.is_empty()).then_some(stream.bytes - stream.crossed);
        // Single short frames show no rate.
        if class != Class::Gossip && (is_backlog || bytes >= PACKET_BYTES) {
            let rate = outlet
                .meter
                .count(began..now, bytes, round_trip.max(HELD_UP));
            let back = Route {
                from: route.to,
                to: route.from,
                ..route
            };
            self.later_on_line(
                round_trip / 2,
                back,
                LineEvent::Received {
                    rate,
                    is_backlog: is_noticed,
                },
            );
            self.later_on_line(
                round_trip,
                route,
                LineEvent::Acknowledged { rate, is_backlog },
            );
        }
        complete
            .into_iter()
            .for_each(|carried| self.give_to_network(carried));
        if let Some(left) = left {
            self.send_packet(route, class, left);
        }
    }

    fn send_packet(&mut self, route: Route, class: Class, waiting: usize) {
        let (bytes, at) = self.reserve([route.from, route.to], class, waiting);
        let began = self.now;
        self.later_on_line(
            at.since(began),
            route,
            LineEvent::Crossed {
                class,
                bytes,
                began,
            },
        );
    }

    /// Puts a packet into both lines. Returns its size, and the time at which it has crossed them.
    fn reserve(&mut self, [from, to]: [usize; 2], class: Class, waiting: usize) -> (usize, Time) {
        // A fast line takes the packets of 2 ms at once, which saves events.
        let burst = self
            .line_rate([from, to])
            .and_then(|rate| usize::try_from(rate / 500).ok());
        let (bytes, now) = (
            waiting.min(burst.unwrap_or(waiting).max(PACKET_BYTES)),
            self.now,
        );
        let pass = |lane: &mut Lane| {
            let takes = lane
                .rate
                .map_or(Duration::ZERO, |rate| time_for(bytes as u64, rate));
            lane.bytes += if class == Class::Gossip {
                0
            } else {
                bytes as u64
            };
            lane.free_at = lane.free_at.max(now) + takes;
            lane.free_at
        };
        let sent = pass(&mut self.machines[from].uplink);
        (bytes, sent.max(pass(&mut self.machines[to].downlink)))
    }

    fn later_on_line(&mut self, wait: Duration, route: Route, event: LineEvent) {
        self.queue
            .push(self.now + wait, Event::OnLine(route, event));
    }

    fn round_trip(&self, route: Route) -> Duration {
        let least = |machine: usize| self.machines[machine].distance.latency_us.start;
        Duration::from_micros(least(route.from) + least(route.to))
    }

    /// The link of a route, as long as both ends use it.
    fn link_on(&mut self, Route { from, to, link }: Route) -> Option<&mut SimLink> {
        let found = self.network.links.get_mut(&pair(from, to));
        found.filter(|it| it.id == link && !it.dead && it.up[end(from, to)] && it.up[end(to, from)])
    }
}

impl StreamQueue {
    /// Whether the sender notices a backlog when a packet that began at some time has crossed.
    fn is_backlog(&self, began: Time, now: Time) -> bool {
        let Some(&(queued_at, _)) = self.frames.front() else {
            return false;
        };

        // A real receiver reports a stream only after each KiB. Its sender therefore learns nothing
        // from a short frame on an idle stream, however long the frame takes.
        let is_unreported = queued_at == began && self.bytes < REPORT_BYTES_MIN;
        queued_at + HELD_UP <= now && !is_unreported
    }

    /// Takes the frames that these further bytes complete.
    fn advance(&mut self, bytes: usize) -> Vec<Carried> {
        self.crossed += bytes;
        let mut complete = Vec::new();
        while let Some(length) = self.frames.front().map(|(_, carried)| carried.frame.len())
            && length <= self.crossed
        {
            self.crossed -= length;
            self.bytes -= length;
            complete.extend(self.frames.pop_front().map(|(_, carried)| carried));
        }
        complete
    }
}

impl RateMeter {
    /// Counts a packet, and returns the rate in the latest whole period of a transfer.
    fn count(&mut self, packet: std::ops::Range<Time>, bytes: usize, period: Duration) -> u64 {
        if packet.start.since(self.latest) > 2 * period {
            (self.since, self.bytes) = (packet.start, 0);
        }
        self.latest = packet.end;
        self.bytes += bytes as u64;
        if self.since + period <= packet.end {
            self.rate = self.bytes * 1_000_000 / (packet.end.0 - self.since.0);
            (self.since, self.bytes) = (packet.end, 0);
        }
        self.rate
    }
}

/// The time that bytes take at a rate in bytes per second.
pub(crate) fn time_for(bytes: u64, rate: u64) -> Duration {
    Duration::from_micros(bytes * 1_000_000 / rate.max(1))
}

const PACKET_BYTES: usize = 1_200;
/// As in `node/net/src/flow/state.rs`.
const REPORT_BYTES_MIN: usize = 1 << 10;
/// The wait of a frame with which a backlog begins.
const HELD_UP: Duration = ms(50);
/// The time in which a stream continues after its link was silent.
const RESUMED_WITHIN: Duration = ms(200);
