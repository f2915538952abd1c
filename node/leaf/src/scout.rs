//! Looks for a gateway while an administrator serves the leaf, or while its gateway does not answer.
//!
//! Each search has a thread of its own, so that the sync continues. The leaf moves only to a gateway
//! that has proved its identity.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::thread;
use std::time::{Duration, Instant};

use mio::Poll;

use crate::nearby::find_gateways;
use crate::proxy::Proxy;
use crate::socket::Socket;
use crate::state::{Shared, State};
use crate::terms::Serving;

pub(crate) struct Scout {
    /// `None` if the application has chosen the addresses.
    search: Option<GatewaySearch>,
    /// The result of the search in progress.
    running: Option<Receiver<String>>,
    due_ms: Option<u64>,
    pause_ms: u64,
    /// The least pause. It grows with each move, because a gateway may answer and then deny the leaf.
    pause_ms_min: u64,
    connected: Instant,
    /// The gateway to which the leaf is moving.
    target: Option<String>,
}

#[derive(Clone)]
struct GatewaySearch {
    shared: Arc<Shared>,
    proxy: Option<Proxy>,
}

const PAUSE_MS_MIN: u64 = 2_000;
const PAUSE_MS_MAX: u64 = 30_000;
const PAUSE_IF_DENIED_MS_MAX: u64 = 600_000;
/// A gateway that has served the leaf for this long does not deny it.
const PROVEN_AFTER: Duration = Duration::from_secs(30);

impl Scout {
    pub(crate) fn new(shared: &Arc<Shared>, proxy: Option<Proxy>, chosen: &[String]) -> Self {
        let shared = Arc::clone(shared);
        Self {
            search: chosen.is_empty().then_some(GatewaySearch { shared, proxy }),
            running: None,
            due_ms: None,
            pause_ms: PAUSE_MS_MIN,
            pause_ms_min: PAUSE_MS_MIN,
            connected: Instant::now(),
            target: None,
        }
    }

    /// Returns the addresses at which gateways have just answered.
    pub(crate) fn gateways(&mut self) -> Vec<String> {
        match self.target.take() {
            Some(target) => vec![target],
            None => self.search.iter().flat_map(GatewaySearch::nearby).collect(),
        }
    }

    pub(crate) fn handle_connected(&mut self) {
        (self.running, self.due_ms) = (None, None);
        (self.pause_ms, self.connected) = (self.pause_ms_min, Instant::now());
    }

    pub(crate) fn handle_frame(&mut self, from: Serving) {
        if from == Serving::Gateway {
            (self.running, self.due_ms, self.pause_ms) = (None, None, PAUSE_MS_MIN);
            if self.connected.elapsed() > PROVEN_AFTER {
                self.pause_ms_min = PAUSE_MS_MIN;
            }
        }
    }

    pub(crate) const fn poll_timeout(&self) -> Option<u64> {
        self.due_ms
    }

    /// Begins a search if it is due. Returns the address of a gateway to which the leaf should move.
    pub(crate) fn poll_move(
        &mut self,
        state: &State,
        present: &str,
        serving: Serving,
    ) -> Option<String> {
        // The core has no timeout while it waits for an answer.
        let is_content = serving == Serving::Gateway && state.core.poll_timeout().is_some();
        if is_content || state.device.terms.known.gateways.members.is_empty() {
            self.due_ms = None;
            return None;
        }
        let (search, now_ms) = (self.search.as_ref()?, state.now_ms());
        match self.running.as_ref().map(Receiver::try_recv) {
            Some(Ok(gateway)) if gateway != present => {
                self.pause_ms_min = (2 * self.pause_ms_min).min(PAUSE_IF_DENIED_MS_MAX);
                return Some(self.target.insert(gateway).clone());
            }
            Some(Err(TryRecvError::Empty)) => return None,
            Some(Ok(_) | Err(TryRecvError::Disconnected)) | None => self.running = None,
        }
        if *self.due_ms.get_or_insert(now_ms + self.pause_ms) <= now_ms {
            let silent = (serving == Serving::Gateway).then(|| present.to_owned());
            (self.running, self.due_ms) = (Some(search.clone().begin(silent)), None);
            self.pause_ms = (2 * self.pause_ms).min(PAUSE_MS_MAX);
        }
        None
    }
}

impl GatewaySearch {
    fn nearby(&self) -> Vec<String> {
        let state = self.shared.lock();
        let (mesh, gateways) = (
            state.header.ticket.mesh,
            state.device.terms.known.gateways.clone(),
        );
        drop(state);
        find_gateways(mesh, &gateways)
    }

    /// Reports the first address with a gateway. A `silent` gateway comes first, because it may only
    /// be slow.
    fn begin(self, silent: Option<String>) -> Receiver<String> {
        let (report, reported) = mpsc::sync_channel(1);
        let search = move || {
            let mut known = self
                .shared
                .lock()
                .device
                .terms
                .known
                .gateways
                .addresses
                .clone();
            known.retain(|it| Some(it) != silent.as_ref());
            let mut addresses = silent.into_iter().chain(self.nearby()).chain(known);
            let found = addresses.find(|it| self.check(it).is_some());
            // The channel has to close before the leaf wakes.
            drop(found.map(move |it| report.send(it)));
            self.shared.wake();
        };
        // Without a thread, the search ends without a result.
        drop(
            thread::Builder::new()
                .name("meshwork-scout".into())
                .spawn(search),
        );
        reported
    }

    fn check(&self, address: &str) -> Option<()> {
        self.shared.lock().store.as_ref()?;
        let mut poll = Poll::new().ok()?;
        let socket = Socket::open(address, self.proxy.as_ref(), Duration::ZERO, &mut poll);
        let (channel, proof) = socket.ok()?.encrypt().ok()?;
        let (member, state) = (channel.signer(&proof)?, self.shared.lock());
        state.device.terms.known.is_gateway(&member).then_some(())
    }
}
