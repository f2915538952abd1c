//! The leaves of the benchmark, as tasks around the real core and channel, and the clients of NATS.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use meshwork::internals::net::LeafSocket;
use meshwork_base::locked::Locked;
use meshwork_crdt::{Merges, Op};
use meshwork_leaf::LeafTicket;
use meshwork_leaf::channel::{Channel, Handshake, identify, random};
use meshwork_leaf::packing::unpack;
use meshwork_leaf_core::{
    DeviceClocks, FromDevice, Greeting, LeafCore, LeafId, MemorySegments, Readings, Record,
    Replica, ReplicaSetup, Revocations, ToDevice, WhenFull, decode, decode_marked, encode,
    encode_marked,
};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

pub(super) const SETTING: &str = "config/setting";

/// The open messages of each publisher. A stream drops messages if far more of them wait.
const NATS_WINDOW: u32 = 8;

/// The orders for all clients, and their progress.
#[derive(Debug, Default)]
pub(super) struct Fleet {
    /// The sum that each leaf has to reach.
    pub(super) additions: watch::Sender<u32>,
    /// The number of readings that each client has to reach, and how many of them wait at once.
    pub(super) readings: watch::Sender<(u32, u32)>,
    /// The number of confirmed readings.
    pub(super) stored: AtomicU32,
    /// The number of confirmed additions, or of subscriptions.
    pub(super) ready: AtomicU32,
    /// The number of received settings, and the time of the last.
    pub(super) received: Locked<(u32, Option<Instant>)>,
}

struct BenchLeaf {
    fleet: Arc<Fleet>,
    ticket: Arc<LeafTicket>,
    core: LeafCore,
    begun: Instant,
    added: u32,
    confirmed: u32,
    readings: Readings<MemorySegments>,
    appended: u32,
    stored: u32,
}

/// Returns a reading of 44 bytes.
fn reading(number: u32) -> String {
    let (time, celsius, humidity) = (1_800_000_000 + number, 10 + number % 17, 40 + number % 23);
    format!(r#"{{"t":{time},"c":{celsius}.25,"rh":{humidity}.5,"v":312}}"#)
}

impl Fleet {
    fn note_setting(&self) {
        let mut received = self.received.lock();
        *received = (received.0 + 1, Some(Instant::now()));
    }
}

pub(super) fn run_leaf(
    runtime: &Runtime,
    fleet: &Arc<Fleet>,
    ticket: &Arc<LeafTicket>,
    number: u32,
) -> LeafId {
    let setup = ReplicaSetup {
        run: [0; 16],
        merges: Merges::default(),
        queue_bytes_max: usize::MAX,
        identify,
    };
    let mut replica = Replica::open(setup, [Record::Grants(ticket.grants.clone())]);
    replica.become_leaf(blake3::hash(&number.to_le_bytes()).into());
    let id = replica.identity().id;
    let (fleet, ticket, core) = (
        Arc::clone(fleet),
        Arc::clone(ticket),
        LeafCore::new(replica),
    );
    let readings = Readings::open(
        MemorySegments::default(),
        [0; 16],
        (u64::MAX, WhenFull::Refuse),
    );
    let mut leaf = BenchLeaf {
        readings: readings.expect("they are in memory"),
        appended: 0,
        stored: 0,
        fleet,
        ticket,
        core,
        begun: Instant::now(),
        added: 0,
        confirmed: 0,
    };
    runtime.spawn(async move {
        for attempt in number as usize..usize::MAX {
            if let Ok(Some((socket, channel))) =
                timeout(Duration::from_secs(15), leaf.connect(attempt)).await
            {
                leaf.sync(socket, channel).await;
            }
            leaf.core.handle_disconnected();
            leaf.readings.handle_disconnected();
            let [jitter] = random().unwrap_or_default();
            sleep(Duration::from_millis(500 + 10 * u64::from(jitter))).await;
        }
    });
    id
}

impl BenchLeaf {
    async fn connect(&self, attempt: usize) -> Option<(LeafSocket, Channel)> {
        let (addresses, replica) = (&self.ticket.addresses, &self.core.replica);
        let mut socket =
            LeafSocket::connect(addresses.get(attempt % addresses.len())?.parse().ok()?).await?;
        let (handshake, first) = Handshake::begin()?;
        socket.send(first).await?;
        let mut channel = handshake.finish(&socket.receive().await?)?;
        let proof = channel.open(&socket.receive().await?).ok()??;
        channel.check_member(&proof, &self.ticket, &[], &Revocations::default())?;
        let proof = channel.prove_leaf(
            &replica.identity().secret,
            &self.ticket.hello("", replica),
            Greeting::default(),
        );
        socket.send(channel.seal(&proof).next()?).await?;
        Some((socket, channel))
    }

    async fn sync(&mut self, mut socket: LeafSocket, mut channel: Channel) -> Option<()> {
        let mut additions = self.fleet.additions.subscribe();
        let mut readings = self.fleet.readings.subscribe();
        loop {
            self.work(*additions.borrow_and_update())?;
            self.append(*readings.borrow_and_update())?;
            if let Some(batch) = self.readings.poll_batch(self.now_ms()) {
                let batch = encode_marked(&FromDevice::Readings(batch));
                for frame in Vec::from_iter(channel.seal(&batch)) {
                    socket.send(frame).await?;
                }
            }
            if let Some(request) = self.core.poll_message(self.now_ms()).ok()? {
                socket.send(channel.seal(&encode(&request)).next()?).await?;
            }
            let due = [self.core.poll_timeout(), self.readings.poll_timeout()];
            let wait_ms = due
                .into_iter()
                .flatten()
                .min()
                .map(|it| it.saturating_sub(self.now_ms()))
                .filter(|it| *it < 60_000);
            tokio::select! {
                biased;
                frame = socket.receive() => {
                    self.handle(&unpack(channel.open(&frame?).ok()??)?)?;
                }
                _ = additions.changed() => {}
                _ = readings.changed() => {}
                () = sleep(Duration::from_millis(wait_ms.unwrap_or_default())), if wait_ms.is_some() => {}
            }
        }
    }

    fn handle(&mut self, message: &[u8]) -> Option<()> {
        let clocks = self.clocks();
        match decode_marked(message) {
            Some(ToDevice::Terms(terms)) => self.readings.handle_terms(clocks, terms.day_ms),
            Some(ToDevice::Stored(it)) => self.readings.handle_outcome(clocks.now_ms, it).ok()?,
            Some(ToDevice::Piece(_)) => return None,
            None => self
                .core
                .handle_message(clocks.now_ms, decode(message)?)
                .ok()?,
        }
        Some(())
    }

    fn append(&mut self, (count, at_once): (u32, u32)) -> Option<()> {
        if self.stored == count || self.readings.waiting() + self.readings.held() > 0 {
            return Some(());
        }
        self.fleet
            .stored
            .fetch_add(self.appended - self.stored, Relaxed);
        (self.stored, self.appended) = (self.appended, count.min(self.appended + at_once));
        let log = format!("readings/{}/air", self.core.replica.identity().id);
        let (log, clocks) = (log.parse().ok()?, self.clocks());
        (self.stored..self.appended).try_for_each(|it| {
            self.readings
                .append(&log, reading(it).as_bytes(), clocks)
                .map(drop)
                .ok()
        })
    }

    fn clocks(&self) -> DeviceClocks {
        DeviceClocks {
            now_ms: self.now_ms(),
            wall_ms: meshwork_base::wall_clock::now_ms(),
        }
    }

    fn now_ms(&self) -> u64 {
        self.begun
            .elapsed()
            .as_millis()
            .try_into()
            .unwrap_or_default()
    }

    fn work(&mut self, additions: u32) -> Option<()> {
        let replica = &mut self.core.replica;
        while self.added < additions {
            let key = format!("fleet/{}/count", replica.identity().id)
                .parse()
                .ok()?;
            let change = replica
                .prepare(key, vec![Op::Add(1)], Default::default())
                .ok()?;
            replica.apply(Record::Queued(change));
            replica.apply(meshwork_leaf_core::internals::tag_record(self.added));
            self.added += 1;
        }
        replica.take_unsaved();
        if replica
            .take_changed()
            .iter()
            .any(|it| SETTING.starts_with(it.namespace()))
        {
            self.fleet.note_setting();
        }
        if self.confirmed < self.added
            && replica.waiting().next().is_none()
            && self.core.is_current()
        {
            self.fleet
                .ready
                .fetch_add(self.added - self.confirmed, Relaxed);
            self.confirmed = self.added;
        }
        Some(())
    }
}

pub(super) async fn subscribe(fleet: Arc<Fleet>, mut stream: TcpStream) -> Option<()> {
    // A message of the second subscription shows that all servers know the first. With a limit of
    // one message, NATS can end this subscription without delivering any.
    let greeting = b"CONNECT {\"verbose\":false}\r\nSUB config 1\r\nSUB ready 2\r\n";
    stream.write_all(greeting).await.ok()?;
    let mut lines = BufReader::with_capacity(1_024, stream).lines();
    let mut is_ready = false;
    loop {
        let line = lines.next_line().await.ok()??;
        if line.starts_with("MSG config") {
            fleet.note_setting();
        } else if line.starts_with("MSG ready") && !std::mem::replace(&mut is_ready, true) {
            lines.get_mut().write_all(b"UNSUB 2\r\n").await.ok()?;
            fleet.ready.fetch_add(1, Relaxed);
        }
    }
}

/// Publishes readings to a stream of JetStream, and counts the acknowledgements.
pub(super) async fn publish(fleet: Arc<Fleet>, stream: TcpStream, client: u32) -> Option<()> {
    let mut stream = BufReader::with_capacity(1_024, stream);
    let greeting = format!("CONNECT {{\"verbose\":false}}\r\nSUB acks.{client} 1\r\n");
    stream.write_all(greeting.as_bytes()).await.ok()?;
    let (mut orders, mut sent, mut line) = (fleet.readings.subscribe(), 0, String::new());
    loop {
        let (count, at_once) = *orders.wait_for(|it| it.0 > sent).await.ok()?;
        let mut open = at_once.min(NATS_WINDOW).min(count - sent);
        let messages = (sent..sent + open).map(|it| {
            format!(
                "PUB readings.{client:024}.air acks.{client} 44\r\n{}\r\n",
                reading(it)
            )
        });
        stream
            .write_all(String::from_iter(messages).as_bytes())
            .await
            .ok()?;
        sent += open;
        while open > 0 {
            line.clear();
            (stream.read_line(&mut line).await.ok()? > 0).then_some(())?;
            if line.starts_with("PING") {
                stream.write_all(b"PONG\r\n").await.ok()?;
            } else if line.contains("\"seq\"") && !line.contains("\"error\"") {
                fleet.stored.fetch_add(1, Relaxed);
                open -= 1;
            }
        }
    }
}
