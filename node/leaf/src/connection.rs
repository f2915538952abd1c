//! The thread of a leaf: it chooses a member, and carries the messages of the core.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshwork_leaf_core::internals::{CopyNotice, FileAnswer, MemberCapabilities};
use meshwork_leaf_core::{
    Denial, Greeting, LeafCore, LinkEnd, NAME_LABEL, ToDevice, ToLeaf, decode, decode_marked,
    encode, encode_marked,
};
use mio::Poll;

use crate::channel::{ANCHORED_FROM, Channel, HEARTBEAT_S, random};
use crate::dial::HANDSHAKE_TIMEOUT;
use crate::error::LeafError;
use crate::packing::unpack;
use crate::proxy::Proxy;
use crate::scout::Scout;
use crate::socket::{Broken, ROUND_TRIP_MAX, Socket};
use crate::state::{Contact, LastAttempt, Outage, Shared, State};
use crate::store::Store;
use crate::terms::Serving;
use crate::ticket::checksum;

pub(crate) struct Connector {
    pub(crate) shared: Arc<Shared>,
    pub(crate) name: String,
    /// The addresses that the application has chosen.
    pub(crate) addresses: Vec<String>,
    pub(crate) proxy: Option<Proxy>,
}

const SILENCE_MAX: Duration = Duration::from_secs(HEARTBEAT_S + 5);
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);
const PAUSE_IF_DENIED_MAX: Duration = Duration::from_secs(3_600);
/// The longest pause while a caller waits.
const PAUSE_IF_AWAITED: Duration = Duration::from_secs(1);
/// The progress of an upload that is worth a further attempt to reach its member.
const RETURN_FROM_BYTES: u64 = 64 << 10;

impl Connector {
    pub(crate) fn run(self, mut poll: Poll) {
        let (mut pause, mut last) = (PAUSE_MIN, None);
        let (mut round_trip, mut is_patient) = (Duration::ZERO, false);
        let mut scout = Scout::new(&self.shared, self.proxy.clone(), &self.addresses);
        // The address of the member that has the beginning of an interrupted upload.
        let mut holder: Option<String> = None;
        while self.shared.lock().store.is_some() {
            begin_round(&mut self.shared.lock().contact);
            let mut denial = None;
            // Every second round allows for the longest line, and the others skip dead members quickly.
            let assumed = if is_patient {
                ROUND_TRIP_MAX
            } else {
                round_trip
            };
            is_patient = !is_patient;
            let found = scout.gateways();
            let mut candidates = VecDeque::from(self.candidates(&found, last.as_ref()));
            while let Some(address) = candidates.pop_front() {
                let begun = Instant::now();
                let socket = Socket::open(&address, self.proxy.as_ref(), assumed, &mut poll);
                round_trip = socket.as_ref().map_or(round_trip, |it| it.round_trip);
                // An answer shows that the line works again, so the holder gets one more attempt.
                if let Some(holder) = holder
                    .take_if(|_| socket.is_ok())
                    .filter(|it| *it != address)
                {
                    candidates.push_front(address);
                    candidates.push_front(holder);
                    continue;
                }
                let Err(error) = socket.and_then(|it| self.serve(&address, it, &mut scout)) else {
                    return;
                };
                let mut state = self.shared.lock();
                if state.store.is_none() {
                    return;
                }
                denial = handle_broken(&mut state, &address, &error, denial);
                if state.contact.member.take().is_some() {
                    let is_worth_it = state.device.uploads.bytes_at_stake() >= RETURN_FROM_BYTES;
                    holder =
                        (is_worth_it && matches!(error, Broken::Io(_))).then(|| address.clone());
                    // A gateway that has its majority again stays the first choice.
                    let known = &state.device.terms.known.gateways.addresses;
                    let stays = matches!(error, Broken::Link(LinkEnd::Degraded))
                        && (known.contains(&address) || found.contains(&address));
                    (last, denial, is_patient) = ((!stays).then_some(address), None, false);
                    pause = if begun.elapsed() > PAUSE_MAX / 6 {
                        PAUSE_MIN
                    } else {
                        pause
                    };
                    break;
                }
            }
            // A new ticket may not have reached the members yet.
            let is_final = |it: &Denial| *it != Denial::UnknownTicket || pause > 4 * PAUSE_MIN;
            end_round(&mut self.shared.lock().contact, denial.filter(is_final));
            self.shared.changed.notify_all();
            // An operator may be about to hand the name over to this device.
            let lasting = denial.filter(|it| *it != Denial::NameTaken);
            pause = (2 * pause).min(lasting.map_or(PAUSE_MAX, |_| PAUSE_IF_DENIED_MAX));
            self.rest(pause);
            self.shared.lock().look_at_clock();
        }
    }

    fn rest(&self, pause: Duration) {
        // The jitter keeps the leaves of a failed member from returning at the same moment.
        let jittered =
            |time: Duration| time * (128 + u32::from(random::<1>().unwrap_or_default()[0])) / 384;
        let is_closing = |it: &State| it.contact.last_attempt == LastAttempt::Due;
        drop(self.shared.wait(jittered(PAUSE_IF_AWAITED), is_closing));
        drop(self.shared.wait(jittered(pause - PAUSE_IF_AWAITED), |it| {
            it.contact.callers > 0
        }));
    }

    /// Returns the addresses in an order of this leaf, so that leaves spread over the members, and
    /// each returns to the member that knows its position. Gateways come first, beginning with
    /// those that were just `found`. Addresses that only the ticket names may be old, and the last
    /// member has just failed.
    fn candidates(&self, found: &[String], last: Option<&String>) -> Vec<String> {
        let state = self.shared.lock();
        let (replica, gateways) = (&state.core.replica, &state.device.terms.known.gateways);
        let known = [found, &gateways.addresses, replica.addresses()].concat();
        let mut addresses = self.addresses.clone();
        if addresses.is_empty() {
            addresses = [known.as_slice(), &state.header.ticket.addresses].concat();
        }
        addresses.sort_by_cached_key(|it| {
            let rank = checksum(&encode(&(replica.identity().id, it)));
            let distance = [found, &gateways.addresses]
                .iter()
                .take_while(|near| !near.contains(it))
                .count();
            (!known.contains(it), Some(it) == last, distance, rank)
        });
        addresses.dedup();
        addresses
    }

    /// Syncs with one member until the connection breaks, or the leaf is closed.
    fn serve(
        &self,
        address: &str,
        mut socket: Socket<'_>,
        scout: &mut Scout,
    ) -> Result<(), Broken> {
        let (mut channel, serving) = self.authenticate(&mut socket)?;
        scout.handle_connected();
        loop {
            let frame = socket.try_receive()?;
            let mut state = self.shared.lock();
            if state.store.is_none() {
                return Ok(());
            }
            if let Some(frame) = &frame {
                socket.allow_silence(SILENCE_MAX);
                scout.handle_frame(serving);
                let Some(message) = channel.open(frame)? else {
                    continue;
                };
                let handled = handle_message(&mut state, serving, message);
                if let Ok(mut parts) = self.shared.downloading.try_lock() {
                    parts.remove_withdrawn(&state.core);
                }
                self.shared.changed.notify_all();
                handled?;
                let contact = &mut state.contact;
                if contact.member.is_none() {
                    tracing::info!(address, "the leaf is connected");
                }
                (contact.member, contact.problem, contact.denial) =
                    (Some(address.into()), None, None);
                contact.outage = Outage::Ended;
            }
            if let Some(gateway) = scout.poll_move(&state, address, serving) {
                return Err(Broken::Moved(gateway));
            }
            let now_ms = state.now_ms();
            let request = next_request(&mut state, now_ms)?;
            let due = [
                state.core.poll_timeout(),
                state.device.readings.poll_timeout(),
                state.device.uploads.poll_timeout(now_ms),
                scout.poll_timeout(),
            ];
            drop(state);
            if let Some(request) = request {
                socket.send(channel.seal(&request))?;
            } else if frame.is_none() {
                let due_ms = due.into_iter().flatten().min().unwrap_or(u64::MAX);
                let timeout = Duration::from_millis(due_ms.saturating_sub(now_ms));
                socket.wait(timeout)?;
            }
        }
    }

    fn authenticate(&self, socket: &mut Socket<'_>) -> Result<(Channel, Serving), Broken> {
        let (mut channel, proof) = socket.encrypt()?;
        let state = &mut *self.shared.lock();
        let serving = check_member(state, &channel, &proof).ok_or(Broken::Stranger)?;
        state.device.reported = state.report();
        let greeting = Greeting {
            revocations: state.device.terms.known.told,
            report: state.device.reported,
        };
        let replica = &state.core.replica;
        let name = state.device.terms.known.labels.get(NAME_LABEL);
        let hello = state
            .header
            .ticket
            .hello(name.unwrap_or(&self.name), replica);
        let proof = channel.prove_leaf(&replica.identity().secret, &hello, greeting);
        socket.send(channel.seal(&proof))?;
        socket.allow_silence(2 * HANDSHAKE_TIMEOUT);
        Ok((channel, serving))
    }
}

/// Ends a connection or an attempt, and returns the last lasting denial of the round.
fn handle_broken(
    state: &mut State,
    address: &str,
    error: &Broken,
    mut denial: Option<Denial>,
) -> Option<Denial> {
    state.core.handle_disconnected();
    state.device.handle_disconnected();

    if let Broken::Link(LinkEnd::Denied(denied)) = *error
        && !is_passing(denied)
    {
        // Each further attempt would repeat the warning.
        if state.contact.problem != Some(denied.to_string()) {
            tracing::warn!(address, reason = %denied, "the leaf was denied");
        }
        state.contact.outage = Outage::Reported;
        denial = Some(denied);
    } else if state.contact.member.is_some() {
        tracing::info!(address, %error, "the connection was lost");
    } else {
        tracing::debug!(address, %error, "the leaf cannot connect");
    }

    let problem = denial.map_or_else(|| format!("{address}: {error}"), |it| it.to_string());
    state.contact.problem = Some(problem);
    denial
}

fn begin_round(contact: &mut Contact) {
    if contact.last_attempt == LastAttempt::Due {
        contact.last_attempt = LastAttempt::Begun;
    }
}

/// Records the result of a round of attempts, and warns after the first round without a member.
fn end_round(contact: &mut Contact, denial: Option<Denial>) {
    contact.denial = denial;
    if contact.last_attempt == LastAttempt::Begun && contact.outage != Outage::Ended {
        contact.last_attempt = LastAttempt::Failed;
    }

    match contact.outage {
        Outage::Ended => contact.outage = Outage::Unreported,
        Outage::Unreported => {
            let problem = contact.problem.as_deref().unwrap_or("it knows no address");
            tracing::warn!(problem, "the leaf reaches no member, and keeps trying");
            contact.outage = Outage::Reported;
        }
        Outage::Reported => {}
    }
}

/// Whether another member, or the same one a little later, may serve the leaf.
const fn is_passing(denial: Denial) -> bool {
    matches!(
        denial,
        Denial::Unavailable | Denial::ClockAhead | Denial::DiskFull | Denial::NameUnconfirmed
    )
}

/// Accepts a gateway of the ticket, or an administrator. The leaf remembers a long chain.
fn check_member(state: &mut State, channel: &Channel, proof: &[u8]) -> Option<Serving> {
    let (header, terms) = (&mut state.header, &state.device.terms.known);
    let is_gateway = || {
        channel
            .signer(proof)
            .is_some_and(|it| terms.is_gateway(&it))
    };
    if !terms.gateways.members.is_empty() && is_gateway() {
        state.core.stay();
        return Some(Serving::Gateway);
    }
    let mut chain =
        channel.check_member(proof, &header.ticket, &header.anchors, &terms.revocations)?;
    if chain.len() >= ANCHORED_FROM && chain.iter().take(4).all(|it| !header.anchors.contains(it)) {
        chain.extend(header.anchors.iter().take(96));
        header.anchors = chain;
        state.store.iter_mut().for_each(Store::outdate);
    }
    Some(Serving::Administrator)
}

fn next_request(state: &mut State, now_ms: u64) -> Result<Option<Vec<u8>>, Broken> {
    let device = &mut state.device;
    if device.uploads.len() > 0 {
        device.guard.expect_file();
    }
    if let Some(check_in) = device.guard.poll_check_in(&state.core, &device.readings) {
        // On a full disk, the readings have to leave without it.
        drop(state.append(vec![check_in]));
    }
    let report = state.report();
    let State { core, device, .. } = state;

    // The order lets changes overtake readings, and both overtake files.
    if let Some(request) = core.poll_message(now_ms)? {
        return Ok(Some(encode(&request)));
    }
    if let Some(request) = device.poll_message(core, now_ms, report) {
        return Ok(Some(encode_marked(&request)));
    }
    Ok(device.poll_file(core, now_ms).map(|it| it.encode()))
}

fn handle_message(state: &mut State, from: Serving, message: Vec<u8>) -> Result<(), Broken> {
    let (message, clocks) = (unpack(message).ok_or(LinkEnd::Malformed)?, state.clocks());
    let State {
        core,
        device,
        contact,
        ..
    } = state;
    if let Some(answer) = FileAnswer::decode(&message) {
        return Ok(device.uploads.handle_answer(clocks.now_ms, answer)?);
    }
    if let Some(marked) = decode_marked(&message) {
        if matches!(marked, ToDevice::Terms(_)) {
            let member = decode_marked::<(ToDevice, MemberCapabilities)>(&message);
            let member = member.map(|it| it.1).unwrap_or_default();
            device.uploads.handle_terms(member);
        }
        return Ok(device.handle_message(clocks, from, marked)?);
    }

    let (guard, readings) = (&mut device.guard, &mut device.readings);
    let handled = if let Some(notice) = CopyNotice::decode(&message) {
        guard.handle_notice(readings, notice);
        Ok(())
    } else {
        let bytes = &message;
        let message = decode(bytes).ok_or(LinkEnd::Malformed)?;
        if matches!(message, ToLeaf::Compared { .. }) {
            note_comparison(contact, bytes);
        }

        let known = matches!(message, ToLeaf::Outcomes(_)).then(|| core.replica.refused().len());
        let handled = guard.handle_message(core, readings, clocks.now_ms, message);
        known.inspect(|it| report_refusals(core, *it));
        handled
    };
    device.uploads.follow(core.replica.identity().id);

    // A leaf with a full disk keeps syncing, and its status names the problem.
    drop(state.save());
    Ok(handled?)
}

/// Reads the mark behind the end of a comparison, with which a member reports too many keys.
fn note_comparison(contact: &mut Contact, message: &[u8]) {
    let is_marked = matches!(decode::<(ToLeaf, bool)>(message), Some((_, true)));
    if is_marked && !contact.has_too_many_keys {
        tracing::warn!(reason = %LeafError::TooManyKeys, "the leaf cannot catch up");
    }
    contact.has_too_many_keys = is_marked;
}

/// Logs the refused changes that follow the `known` ones.
fn report_refusals(core: &LeafCore, known: usize) {
    for change in core.replica.refused().skip(known) {
        let key = &change.key;
        tracing::warn!(%key, reason = %change.reason, "a change was refused, and is rolled back");
    }
}
