//! Connections between machines: how they are dialled, lost, and noticed as lost only after a
//! while.

use std::collections::BTreeSet;
use std::time::Duration;

use meshwork_membership::NodeId;
use meshwork_net::NetLimits;
use meshwork_node::Ended;
use meshwork_protocol::Battery;
use meshwork_sync::Terms;
use rand::RngExt;

use super::machine::Process;
use super::network::{IDLE_TIMEOUT, RestingLink, end, latency, pair};
use super::queue::{Event, Local, ms};
use super::routers::{TOLD, Way};
use super::world::Inner;

/// The idle time after which an unwanted link closes. It is shorter than in a real mesh, so that
/// links rest in runs of a few minutes.
const UNWANTED_IDLE: Duration = Duration::from_secs(10);

/// The time after which an operator has looked up why a machine has no link.
const STATUS_IS_READ: Duration = Duration::from_secs(30);

impl Inner {
    /// Records that a node wants a connection to a peer, and dials it.
    pub(crate) fn want(&mut self, machine: usize, peer: NodeId, addresses: Vec<String>) {
        if let Some(process) = &mut self.machines[machine].process {
            process.wanted.insert(peer, addresses);
        }
        self.dial_soon(machine, peer);
    }

    fn dial_soon(&mut self, machine: usize, peer: NodeId) {
        let run = self.machines[machine].run;
        let Some(process) = &mut self.machines[machine].process else {
            return;
        };
        if process.wanted.contains_key(&peer) && process.dialling.insert(peer) {
            let wait = ms(self.network_rng.random_range(1..50));
            let dial = Local::Dial { peer, failures: 0 };
            self.later_on(machine, run, wait, dial);
        }
    }

    pub(crate) fn dial(&mut self, machine: usize, peer: NodeId, failures: u32) {
        let run = self.machines[machine].run;
        let Some(process) = &mut self.machines[machine].process else {
            return;
        };
        let addresses = process.wanted.get(&peer).cloned();
        let found = self.machines.iter().position(|other| other.id == peer);
        let up = found.is_some_and(|found| self.network.up(machine, found).is_some());
        let (Some(addresses), Some(found), false) = (addresses, found, up) else {
            if let Some(process) = &mut self.machines[machine].process {
                process.dialling.remove(&peer);
            }
            return;
        };
        self.machines[machine].meter.dialled(self.now, peer);
        let other = &self.machines[found];
        let there = addresses.contains(&other.address) && !other.is_frozen();
        if let Some(other_run) = other.running().filter(|_| there)
            && self.way(machine, found).is_some()
        {
            let way = [machine, found].map(|n| &self.machines[n].distance);
            let round_trip = 3 * latency(&mut self.network_rng, way);
            let ends = [(machine, run), (found, other_run)];
            self.queue
                .push(self.now + round_trip, Event::Connect { ends });
        } else {
            let backoff = Process::backoff(failures);
            let wait = backoff.mul_f64(self.network_rng.random_range(0.5..1.0));
            let failures = failures + 1;
            self.later_on(machine, run, wait, Local::Dial { peer, failures });
        }
    }

    /// Completes a dial of the first end, unless a process or the path has failed meanwhile.
    pub(crate) fn connect(&mut self, [(a, a_run), (b, b_run)]: [(usize, u64); 2]) {
        let (a_id, b_id) = (self.machines[a].id, self.machines[b].id);
        if self.machines[a].running() == Some(a_run)
            && let Some(process) = &mut self.machines[a].process
        {
            process.dialling.remove(&b_id);
        }
        let there = |machine: usize, run| {
            let machine = &self.machines[machine];
            machine.running() == Some(run) && !machine.is_frozen()
        };
        let way = self
            .way(a, b)
            .filter(|_| there(a, a_run) && there(b, b_run));
        let Some(way) = way else {
            return self.dial_soon(a, b_id);
        };
        if self.network.up(a, b).is_some() && self.network.up(b, a).is_some() {
            return;
        }
        if self.bars(b, a_id) {
            return self.turn_away(a, b);
        }
        if self.bars(a, b_id) {
            return;
        }
        // The remains of an old connection are removed.
        if let Some(old) = self.network.link(a, b).map(|link| link.id) {
            self.lose(a, b, old);
            self.lose(b, a, old);
        }
        self.network.links.remove(&pair(a, b));
        let version = self.machines[a].protocol.min(self.machines[b].protocol);
        let terms = Terms::of_version(version);
        self.network.connect(self.now, a, b, terms, way);
        let (runs, rested) = (self.runs(a, b), self.network.resting.remove(&pair(a, b)));
        if let Some(rested) = rested.filter(|rested| rested.runs == runs)
            && let Some(link) = self.network.links.get_mut(&pair(a, b))
        {
            link.asked = rested.asked;
        }
        match way {
            Way::Direct => self.note(format_args!("n{a} and n{b} are connected")),
            Way::Through(relay) => {
                self.note(format_args!("n{a} and n{b} are connected through n{relay}"));
            }
        }
        let now = self.now;
        let instance = |machine: usize| {
            let process = self.machines[machine].process.as_ref();
            process.map_or(0, |process| process.node.meta().instance)
        };
        let (a_instance, b_instance) = (instance(a), instance(b));
        for (machine, peer, instance) in [(a, b_id, b_instance), (b, a_id, a_instance)] {
            self.machines[machine].meter.connected(now, peer);
            self.on(machine, |process| {
                process.node.handle_connected(now, peer, terms, instance);
            });
        }
        self.measure_round_trip(a, b);
        self.watch_idle(a, b);
    }

    fn runs(&self, a: usize, b: usize) -> [u64; 2] {
        let (a, b) = pair(a, b);
        [a, b].map(|machine| self.machines[machine].run)
    }

    /// Plans a check whether a link is idle, unless both of its ends want it.
    pub(crate) fn watch_idle(&mut self, a: usize, b: usize) {
        if let Some(link) = self.network.link(a, b)
            && !(self.wants(a, b) && self.wants(b, a))
        {
            let idle = Event::LinkIdle {
                pair: pair(a, b),
                link: link.id,
            };
            self.queue.push(self.now + UNWANTED_IDLE, idle);
        }
    }

    fn wants(&self, machine: usize, peer: usize) -> bool {
        let (process, id) = (&self.machines[machine].process, self.machines[peer].id);
        process
            .as_ref()
            .is_some_and(|process| process.wanted.contains_key(&id))
    }

    /// Closes a link that neither end wants and that has been idle for long enough.
    pub(crate) fn link_idle(&mut self, a: usize, b: usize, id: u64) {
        let Some(link) = self.network.link(a, b) else {
            return;
        };
        if link.id != id || link.silent || link.dead || self.wants(a, b) || self.wants(b, a) {
            return;
        }
        if link.used + UNWANTED_IDLE > self.now {
            return self.watch_idle(a, b);
        }
        for (machine, peer) in [(a, b), (b, a)] {
            let run = self.machines[machine].run;
            let idle = Local::LinkIdle { peer, link: id };
            self.later_on(machine, run, ms(1), idle);
        }
    }

    fn bars(&self, machine: usize, id: NodeId) -> bool {
        let process = self.machines[machine].process.as_ref();
        process.is_some_and(|process| process.barred.contains(&id))
    }

    /// Sets the members that a node no longer admits, and ends its links with them.
    pub(crate) fn bar(&mut self, machine: usize, peers: BTreeSet<NodeId>) {
        for (peer, link) in self.links_of(machine) {
            if peers.contains(&self.machines[peer].id) {
                self.lose(machine, peer, link);
                self.lose_later(peer, machine, link, ms(1));
            }
        }
        if let Some(process) = &mut self.machines[machine].process {
            process.barred = peers;
        }
    }

    /// Tells a removed node that a member refuses it.
    ///
    /// The removed node ends as soon as two of three conditions hold: two members, or all that it
    /// knows, have refused it; it has no link left; and it has been refused for long enough that
    /// its operator has read this in its status. It then gets a ticket, and returns as a new member
    /// with its stored data.
    fn turn_away(&mut self, machine: usize, by: usize) {
        let (now, id, by_id) = (self.now, self.machines[machine].id, self.machines[by].id);
        self.note(format_args!("n{by} refuses n{machine}, which was removed"));
        self.on(by, |process| process.node.handle_knock(now, id));
        let is_alone = self.links_of(machine).is_empty();
        let goes = self.on(machine, |process| {
            process.refused_by.insert(by);
            let since = *process.refused_since.get_or_insert(now);
            let enough = process.refused_by.len() >= process.node.others().clamp(1, 2);
            let signs = [enough, is_alone, now.since(since) >= STATUS_IS_READ];
            signs.into_iter().filter(|sign| *sign).count() >= 2
        });
        if goes == Some(true) {
            self.end_process(machine, Ended::Removed);
            self.lose_links_of(machine, ms(1));
            self.come_back_anew(machine);
        } else {
            self.dial_soon(machine, by_id);
        }
    }

    /// Closes one end of an idle link, which can be resumed later.
    pub(crate) fn rest(&mut self, machine: usize, peer: usize, id: u64) {
        let link = self.network.link(machine, peer);
        let asked = link.map(|link| link.asked.clone()).unwrap_or_default();
        if self.end_link(machine, peer, id) {
            let runs = self.runs(machine, peer);
            let resting = &mut self.network.resting;
            resting.insert(pair(machine, peer), RestingLink { runs, asked });
            let (now, peer_id) = (self.now, self.machines[peer].id);
            self.note(format_args!("n{machine} lets the link with n{peer} rest"));
            self.on(machine, |process| process.node.handle_idle(now, peer_id));
        }
    }

    /// Marks a link as down at one end. Returns whether it was up there.
    fn end_link(&mut self, machine: usize, peer: usize, id: u64) -> bool {
        let Some(link) = self.network.links.get_mut(&pair(machine, peer)) else {
            return false;
        };
        let own = end(machine, peer);
        if link.id != id || !core::mem::take(&mut link.up[own]) {
            return false;
        }
        if link.is_gone() {
            self.network.links.remove(&pair(machine, peer));
        }
        true
    }

    /// Ends a link that one end considers lost. That end dials its peer again if it still wants the
    /// connection.
    pub(crate) fn lose(&mut self, machine: usize, peer: usize, id: u64) {
        if !self.end_link(machine, peer, id) {
            return;
        }
        let (now, peer_id) = (self.now, self.machines[peer].id);
        self.network.resting.remove(&pair(machine, peer));
        self.note(format_args!("n{machine} has lost n{peer}"));
        // Links that one of the two machines relayed for the other are lost as well.
        self.lose_carried(peer, Some(machine), TOLD);
        self.lose_carried(machine, Some(peer), TOLD);
        self.on(machine, |process| {
            process.node.handle_disconnected(now, peer_id);
        });
        self.dial_soon(machine, peer_id);
    }

    fn links_of(&self, machine: usize) -> Vec<(usize, u64)> {
        let links = self.network.links.iter();
        let own = links.filter(|((a, b), _)| *a == machine || *b == machine);
        own.map(|((a, b), link)| (if *a == machine { *b } else { *a }, link.id))
            .collect()
    }

    /// The time until a silent link is noticed. It is longer if an end is on battery, since such a
    /// node checks its links rarely.
    fn noticed_after(&self, a: usize, b: usize, usual: Duration) -> Duration {
        let sleeps = |machine: usize| self.machines[machine].battery == Battery::InUse;
        match usual == IDLE_TIMEOUT && (sleeps(a) || sleeps(b)) {
            true => NetLimits::DEFAULT.idle_timeout_on_battery,
            false => usual,
        }
    }

    pub(crate) fn lose_later(&mut self, machine: usize, peer: usize, link: u64, after: Duration) {
        let jitter = Duration::from_micros(self.network_rng.random_range(0..1_000_000));
        let after = self.noticed_after(machine, peer, after);
        let run = self.machines[machine].run;
        let lost = Local::LinkLost { peer, link };
        self.later_on(machine, run, after + jitter, lost);
    }

    /// Ends the links of a process that is gone. Its peers notice this after a while.
    pub(crate) fn lose_links_of(&mut self, machine: usize, after: Duration) {
        self.lose_carried(machine, None, after);
        for (peer, id) in self.links_of(machine) {
            if let Some(link) = self.network.links.get_mut(&pair(machine, peer)) {
                link.dead = true;
                link.up[end(machine, peer)] = false;
                if link.is_gone() {
                    self.network.links.remove(&pair(machine, peer));
                    continue;
                }
            }
            self.lose_later(peer, machine, id, after);
        }
    }

    /// Updates the links of a process that froze or resumed.
    pub(crate) fn hear_of(&mut self, machine: usize) {
        for (peer, _) in self.links_of(machine) {
            self.path_changed(machine, peer);
        }
        self.carried_changed(machine);
    }

    /// Blocks the path from one machine to another. Links across it stall, and are lost if it stays
    /// blocked.
    pub(crate) fn block(&mut self, from: usize, to: usize) {
        let was_open = self.network.is_open(from, to);
        self.network.block(from, to);
        if was_open {
            self.path_changed(from, to);
            self.carried_changed(from);
            self.carried_changed(to);
        }
    }

    pub(crate) fn unblock(&mut self, from: usize, to: usize) {
        self.network.unblock(from, to);
        if self.network.reaches(from, to) {
            self.path_changed(from, to);
            self.carried_changed(from);
            self.carried_changed(to);
        }
    }

    pub(crate) fn unblock_all(&mut self) {
        self.network.unblock_all();
        for (a, b) in self.network.links.keys().copied().collect::<Vec<_>>() {
            self.path_changed(a, b);
        }
    }

    fn carried_changed(&mut self, relay: usize) {
        for ((a, b), _) in self.carried_by(relay) {
            self.path_changed(a, b);
        }
    }

    fn path_changed(&mut self, a: usize, b: usize) {
        let relay = match self.network.link(a, b).map(|link| link.way) {
            Some(Way::Through(relay)) => Some(relay),
            Some(Way::Direct) | None => None,
        };
        let mut part = [Some(a), Some(b), relay].into_iter().flatten();
        let frozen = part.any(|machine| self.machines[machine].is_frozen());
        let silent = frozen || !self.network.is_passable(a, b);
        let Some(link) = self.network.links.get_mut(&pair(a, b)) else {
            return;
        };
        if link.silent != silent {
            link.silent = silent;
            link.silence += 1;
            let (link, silence) = (link.id, link.silence);
            if silent {
                let silent = Event::LinkSilent {
                    pair: pair(a, b),
                    link,
                    silence,
                };
                let noticed = self.noticed_after(a, b, IDLE_TIMEOUT);
                self.queue.push(self.now + noticed, silent);
            }
        }
        for carried in self.network.take_stalled(a, b) {
            self.give_to_network(carried);
        }
    }

    pub(crate) fn link_silent(&mut self, a: usize, b: usize, id: u64, silence: u64) {
        let Some(link) = self.network.link(a, b) else {
            return;
        };
        if link.id == id && link.silence == silence {
            self.lose_later(a, b, id, Duration::ZERO);
            self.lose_later(b, a, id, Duration::ZERO);
        }
    }

    /// Gives a machine a new address. Its links are dead, and its node announces the address to the
    /// members that it reaches.
    pub(crate) fn move_address(&mut self, machine: usize, address: String) {
        self.note(format_args!("n{machine} moves to {address}"));
        self.machines[machine].address.clone_from(&address);
        for (peer, id) in self.links_of(machine) {
            if let Some(link) = self.network.links.get_mut(&pair(machine, peer)) {
                link.dead = true;
            }
            self.lose_later(machine, peer, id, ms(100));
            self.lose_later(peer, machine, id, IDLE_TIMEOUT);
        }
        self.lose_carried(machine, None, IDLE_TIMEOUT);
        let now = self.now;
        self.on(machine, |process| {
            let mut meta = process.node.meta().clone();
            meta.set_places([address]);
            let kept = process.node.set_meta(now, meta);
            debug_assert!(kept.is_ok(), "an address breaks no limit");
        });
    }
}
