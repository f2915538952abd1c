//! Links that share a line with an unlimited queue, on virtual time.

use std::collections::BTreeMap;

use super::window::PACKET_BYTES;
use super::*;

enum Packet {
    Bytes(u64),
    Probe(FlowReport),
    Report(FlowReport),
}

struct TestLink {
    sender: FlowState,
    receiver: FlowState,
    stream: u64,
    arrived: u64,
}

#[derive(Default)]
struct TestLine {
    rate: u64,
    delay_us: u64,
    now: u64,
    free_at: u64,
    links: Vec<TestLink>,
    packets: BTreeMap<u64, Vec<(usize, Packet)>>,
}

impl TestLine {
    fn new(kbit: u64, round_trip_ms: u64) -> Self {
        let mut line = Self {
            rate: kbit * 125,
            delay_us: round_trip_ms * 500,
            now: 5_000_000,
            ..Self::default()
        };
        line.connect();
        line
    }

    fn connect(&mut self) {
        let [mut sender, receiver] = [0; 2].map(|_| FlowState::new(SendWindow::new(8 << 20, 0)));
        let stream = sender.open(StreamUse::Frames);
        self.links.push(TestLink {
            sender,
            receiver,
            stream,
            arrived: 0,
        });
    }

    /// Returns the used percentage of the line, and the mean queueing delay in milliseconds.
    fn run(&mut self, seconds: u64) -> (u64, u64) {
        let (mut busy, mut queue) = (0, 0);
        for _ in 0..seconds * 1_000 {
            self.now += 1_000;
            self.deliver();
            self.send();
            busy += u64::from(self.free_at > self.now);
            queue += self.free_at.saturating_sub(self.now) / 1_000;
        }
        (busy / seconds / 10, queue / seconds / 1_000)
    }

    fn deliver(&mut self) {
        let now = Time(self.now);
        for (at, packet) in self
            .packets
            .extract_if(..=now.0, |_, _| true)
            .flat_map(|it| it.1)
        {
            let link = self.links.get_mut(at).unwrap();
            match packet {
                Packet::Bytes(bytes) => {
                    link.arrived += bytes;
                    link.receiver.confirm(link.stream, link.arrived, bytes);
                }
                Packet::Probe(report) => link.receiver.handle_report(now, &report),
                Packet::Report(report) => link.sender.handle_report(now, &report),
            }
        }
    }

    fn send(&mut self) {
        let now = Time(self.now);
        let due = |end: &mut FlowState| {
            end.report_at()
                .filter(|at| *at <= now)
                .and_then(|_| end.take_report(now))
        };
        self.free_at = self.free_at.max(now.0);
        for (at, link) in self.links.iter_mut().enumerate() {
            let mut post = |leaves, packet| {
                self.packets
                    .entry(leaves + self.delay_us)
                    .or_default()
                    .push((at, packet))
            };
            let mut bytes = link.sender.admit(now, link.stream, u64::MAX);
            if let Some(report) = due(&mut link.receiver) {
                post(now.0, Packet::Report(report));
            }
            if let Some(report) = due(&mut link.sender) {
                post(self.free_at, Packet::Probe(report));
            }
            while bytes > 0 {
                let packet = bytes.min(PACKET_BYTES.max(self.rate / 1_000));
                bytes -= packet;
                self.free_at += packet * 1_000_000 / self.rate;
                post(self.free_at, Packet::Bytes(packet));
            }
        }
    }
}

#[test]
fn a_transfer_fills_the_line_and_not_its_queue() {
    for (kbit, round_trip) in [
        (64, 700),
        (256, 300),
        (2_000, 100),
        (10_000, 30),
        (100_000, 220),
    ] {
        let mut line = TestLine::new(kbit, round_trip);
        line.run(10);
        let (used, queue) = line.run(100);
        assert!(
            used >= 95 && queue <= round_trip.max(60),
            "{kbit}: {used} %, {queue} ms"
        );
        let flow = line.links.first().unwrap().sender.estimate(Time(line.now));
        assert!(
            flow.send_rate.abs_diff(line.rate) < line.rate / 3,
            "{flow:?}"
        );
        assert_eq!(flow.sending_at, Time(line.now));
    }
}

#[test]
fn links_that_start_on_a_full_line_share_it_and_add_no_delay() {
    let mut line = TestLine::new(10_000, 30);
    for _ in 0..2 {
        line.run(5);
        line.connect();
    }
    line.run(120);
    let (used, queue) = line.run(32);
    assert!(used >= 95 && queue <= 70, "{used} %, {queue} ms");
    assert!(
        line.links
            .iter()
            .all(|link| link.sender.sent.rate > line.rate / 10)
    );
}

#[test]
fn the_window_follows_a_line_that_changes() {
    let mut line = TestLine::new(10_000, 30);
    for (kbit, round_trip) in [
        (50_000, 0),
        (10_000, 30),
        (500, 30),
        (10_000, 200),
        (50_000, 20),
    ] {
        (line.rate, line.delay_us) = (kbit * 125, round_trip * 500);
        line.run(40);
        let (used, queue) = line.run(16);
        assert!(used >= 90 && queue <= 140, "{kbit}: {used} %, {queue} ms");
    }
}

#[test]
fn a_short_frame_passes_a_backlog_and_silence_ends_it() {
    let mut line = TestLine::new(256, 300);
    line.run(10);
    let (now, link) = (Time(line.now), line.links.first_mut().unwrap());
    assert_eq!(link.sender.admit(now, link.stream, 200), 0);
    let urgent = link.sender.open(StreamUse::Frames);
    assert_eq!(link.sender.admit(now, urgent, 200), 200);
    let later = link.sender.estimate(now + Duration::from_secs(60));
    assert!(later.busy_at() < now + Duration::from_secs(2));
}
