//! Starts, stops, kills and freezes the processes of machines, and carries out the outputs of their
//! nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use meshwork_crdt::CausalContext;
use meshwork_membership::{Event as MemberEvent, MemberRole, Meta, NodeId, Spared};
use meshwork_net::NetLimits;
use meshwork_node::internals::driver::{
    BackgroundWork, Command, Copies, Dispatcher, DriverCommand, Extensions, Limits, NodeRequest,
    Running, UnsettledReferences, reply,
};
use meshwork_node::{Ended, InviteError, Mesh};
use meshwork_protocol::internals::is_directory_frame;
use meshwork_protocol::{
    Battery, Class, Clock, Node, NodeSetup, Output, RejectDirectory, RejectFrame, roles,
};
use meshwork_strong::is_frame;
use meshwork_sync::{Batch, Output as Replicated, Terms, says_complete};
use rand::Rng;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use super::custody::Decided;
use super::disk::DiskEnded;
use super::machine::{AskedRead, AskedWrite, Process};
use super::network::{Carried, IDLE_TIMEOUT};
use super::queue::{Event, Local, ms};
use super::violation::Violation;
use super::wire::unreadable;
use super::world::Inner;

/// The most commands that wait for a node.
const COMMANDS: usize = 1_024;

impl Inner {
    pub(crate) fn start(&mut self, machine: usize) {
        let target = &self.machines[machine];
        if target.is_up() || target.retired || target.given_up {
            return;
        }
        self.note_lost_puts(machine);
        let setup = self.node_setup(machine);
        let store = self.store(machine);
        let copies = Copies(Arc::clone(&store));
        let node = match Node::open(setup, store, self.now) {
            Ok(node) => node,
            Err(error) => {
                return self.violate(Violation::NotConverged {
                    seconds: 0,
                    what: format!("n{machine} does not start: {error}"),
                });
            }
        };
        let (commands, received) = mpsc::channel(COMMANDS);
        let (ended, report) = watch::channel(None);
        let first_session = self.process_rng.next_u64();
        let target = &mut self.machines[machine];
        target.run += 1;
        let running = Running {
            ended_lifetimes: Default::default(),
            schemas: meshwork_node::internals::schemas::SchemaFeed::of(&node),
            id: target.id,
            mesh_name: "simulated".into(),
            is_ephemeral: target.role == MemberRole::Ephemeral,
            files: None,
            mesh_key: self.mesh_key,
            merges: self.merges.clone(),
            writer: watch::Sender::new(node.replication().writer()),
            last_id: 0.into(),
            next_session: first_session.into(),
            copies,
            net: None,
            contents: None,
            unsettled: UnsettledReferences::default(),
            limits: Limits::default(),
            extensions: Extensions::default(),
            spans: None,
            span: Default::default(),
            background: BackgroundWork::default(),
            stop: CancellationToken::new(),
            ended: report,
        };
        let (stop, dispatcher) = (running.stop.clone(), Dispatcher::new(&running));
        let mesh = Mesh::new(commands, Arc::new(running));
        target.process = Some(Process {
            node,
            dispatcher,
            commands: received,
            mesh,
            stop,
            ended,
            barred: BTreeSet::new(),
            refused_by: BTreeSet::new(),
            refused_since: None,
            timer: None,
            wanted: BTreeMap::new(),
            dialling: BTreeSet::new(),
            writes: BTreeMap::new(),
            reads: BTreeMap::new(),
        });
        self.note_start(machine);
        self.drain(machine);
    }

    fn note_start(&mut self, machine: usize) {
        match self.machines[machine].protocol {
            protocol if protocol == Terms::NEWEST.version => {
                self.note(format_args!("n{machine} starts"));
            }
            protocol => self.note(format_args!("n{machine} starts with protocol {protocol}")),
        }
    }

    fn node_setup(&mut self, machine: usize) -> NodeSetup {
        let (instance, random_seed) = (self.process_rng.next_u64(), self.process_rng.next_u64());
        let instance = self.machines[machine].instance.take().unwrap_or(instance);
        let target = &self.machines[machine];
        // As in a ticket, these are the addresses of some members at the time of writing.
        let seeds = self
            .machines
            .iter()
            .filter(|other| other.id != target.id && other.is_up())
            .take(2)
            .map(|other| (other.id, vec![other.address.clone()]))
            .collect();
        NodeSetup {
            id: target.id,
            meta: self.description(machine, instance),
            replica: target.replica,
            mesh_key: self.mesh_key,
            origin: target.origin,
            founder: self.machines[0].id,
            config: self.config.clone(),
            merges: self.merges.clone(),
            seeds,
            random_seed,
        }
    }

    /// The description of itself that the node on a machine sends to other members.
    pub(crate) fn description(&self, machine: usize, instance: u64) -> Meta {
        let target = &self.machines[machine];
        let mut meta = Meta {
            name: target.name.clone(),
            addresses: vec![target.address.clone()],
            zone: target.zone.clone(),
            weight: 64,
            roles: match target.battery {
                _ if !target.stores || target.role == MemberRole::Ephemeral => 0,
                // A voter constantly exchanges messages with the group, which would drain the
                // battery.
                Battery::InUse => roles::STORAGE,
                // The strong group grows to five voters, and new members take the places of voters
                // that leave.
                Battery::NotInUse => roles::STORAGE | roles::VOTER,
            },
            wire_min: meshwork_sync::WIRE_VERSION,
            wire_max: meshwork_sync::WIRE_VERSION,
            instance,
            replica: target.replica.to_bytes(),
        };

        let protocol = target.protocol.to_string();
        meta.set_field(Meta::RELEASE, "this").expect("letters");
        meta.set_field(Meta::PACKS, "1").expect("a digit");
        meta.set_field(Meta::PROTOCOL, &protocol).expect("digits");
        meta.set_role(target.role).expect("letters");

        target.battery.say_in(&mut meta);
        if !target.mirrors.is_empty() {
            meshwork_protocol::internals::announce_mirrors(&mut meta, &target.mirrors);
        }
        meta
    }

    pub(crate) fn kill(&mut self, machine: usize) {
        if self.machines[machine].is_up() {
            self.note(format_args!("n{machine} is killed"));
            self.end_process(machine, Ended::Stopped);
            self.lose_links_of(machine, IDLE_TIMEOUT);
        }
    }

    pub(crate) fn stop(&mut self, machine: usize) {
        if !self.machines[machine].is_up() {
            return;
        }
        self.note(format_args!("n{machine} stops"));
        let now = self.now;
        self.on(machine, |process| process.node.handle_stop(now));
        // The last batches of the node are written before its process ends.
        while !self.machines[machine].disk.is_idle() {
            self.end_flush(machine);
        }
        self.end_process(machine, Ended::Stopped);
        self.lose_links_of(machine, ms(1));
    }

    pub(crate) fn end_process(&mut self, machine: usize, why: Ended) {
        let target = &mut self.machines[machine];
        target.disk.crash(&mut self.disk_rng);
        target.decided = Decided::default();
        target.inbox.clear();
        target.paused = 0;
        if let Some(process) = target.process.take() {
            process.ended.send_replace(Some(why));
        }
        // From here on, the store belongs to this machine, even if it was copied from another.
        if target.origin == meshwork_sync::Origin::Restored {
            target.origin = meshwork_sync::Origin::Joiner;
        }
    }

    fn note_rollback(&mut self, machine: usize, writer: meshwork_crdt::ReplicaId) {
        self.note(format_args!("n{machine} notices its rollback"));
        self.machines[machine].writer = Some(writer);
        if !self.machines[machine].is_rolled_back {
            self.violate(Violation::TakenForCopy { machine });
        }
    }

    pub(crate) fn pause(&mut self, machine: usize, time: Duration) {
        if let Some(run) = self.machines[machine].running() {
            self.note(format_args!("n{machine} freezes for {time:?}"));
            self.machines[machine].paused += 1;
            self.hear_of(machine);
            self.later_on(machine, run, time, Local::Resume);
        }
    }

    pub(crate) fn resume(&mut self, machine: usize) {
        let target = &mut self.machines[machine];
        target.paused = target.paused.saturating_sub(1);
        if target.paused > 0 {
            return;
        }
        let inbox = std::mem::take(&mut target.inbox);
        self.note(format_args!("n{machine} goes on"));
        self.hear_of(machine);
        for local in inbox {
            self.happen_to(machine, local);
        }
    }

    /// Plans an event for a process.
    pub(crate) fn later_on(&mut self, machine: usize, run: u64, wait: Duration, local: Local) {
        let event = Event::To {
            machine,
            run,
            local,
        };
        self.queue.push(self.now + wait, event);
    }

    /// Calls the node on a machine, if one runs, and carries out its outputs.
    pub(crate) fn on<T>(
        &mut self,
        machine: usize,
        call: impl FnOnce(&mut Process) -> T,
    ) -> Option<T> {
        let process = self.machines[machine].process.as_mut()?;
        let result = call(process);
        self.drain(machine);
        Some(result)
    }

    fn drain(&mut self, machine: usize) {
        while let Some(process) = &mut self.machines[machine].process
            && let Some(output) = process.node.poll_output()
        {
            self.judge(machine, &output);
            if let Some(process) = &mut self.machines[machine].process
                && let Some(output) = process.dispatcher.answer(output)
            {
                self.carry_out(machine, output);
            }
        }
        if let Some(process) = &mut self.machines[machine].process {
            process.dispatcher.tell_followers(&process.node);
        }
        self.arm(machine);
    }

    /// Plans the next timeout of a process.
    fn arm(&mut self, machine: usize) {
        let target = &mut self.machines[machine];
        let run = target.run;
        let Some(process) = &mut target.process else {
            return;
        };
        let Some(due) = process.dispatcher.poll_timeout(&process.node) else {
            return;
        };
        let due = due.max(self.now);
        if process.timer.is_none_or(|planned| due < planned) {
            process.timer = Some(due);
            let wait = due.since(self.now);
            self.later_on(machine, run, wait, Local::Timer);
        }
    }

    fn carry_out(&mut self, machine: usize, output: Output) {
        match output {
            Output::Send { to, class, frame } => self.send(machine, to, class, frame),
            Output::Store { id, batch } => self.submit(machine, id, batch),
            Output::Want { peer, addresses } => self.want(machine, peer, addresses),
            Output::Unwant { peer } => {
                if let Some(process) = &mut self.machines[machine].process {
                    process.wanted.remove(&peer);
                }
                if let Some(peer) = self.number(peer) {
                    self.watch_idle(machine, peer);
                }
            }
            Output::Barred(peers) => self.bar(machine, peers),
            Output::Spare(spared) => {
                self.machines[machine].battery = match spared {
                    Spared::Everybody => Battery::InUse,
                    Spared::Members(_) => Battery::NotInUse,
                };
            }
            Output::Member(event) => self.member_event(machine, event),
            Output::Replication(Replicated::Refused { peer, by, reason }) => {
                let peer = self.number(peer);
                self.note(format_args!(
                    "n{machine}: data refused by {by:?}, peer {peer:?}: {reason}"
                ));
            }
            Output::Replication(Replicated::RolledBack { writer }) => {
                self.note_rollback(machine, writer)
            }
            // The dispatcher takes the answers. Simulated nodes store no records of a driver, and
            // exchange no certificates.
            Output::Replication(_)
            | Output::Claim { .. }
            | Output::Strong { .. }
            | Output::SessionLost(_)
            | Output::Unadmitted(_) => {}
            _ => unreachable!("the layers have the same version"),
        }
    }

    /// The number of the machine that has this node id, whether or not it runs.
    pub(crate) fn number(&self, id: NodeId) -> Option<usize> {
        let mut known = self.machines.iter().enumerate().filter(|(_, m)| m.id == id);
        known.next().map(|(number, _)| number)
    }

    fn send(&mut self, machine: usize, to: NodeId, class: Class, frame: Vec<u8>) {
        let bytes = frame.len();
        if bytes > NetLimits::DEFAULT.payload_bytes_max as usize {
            return self.violate(Violation::FrameTooLarge { machine, bytes });
        }
        if class != Class::Gossip && self.now < self.machines[machine].only_probes_until {
            return;
        }
        let Some(to) = self.number(to) else { return };
        let Some(link) = self.network.up(machine, to) else {
            return;
        };
        self.machines[machine].meter.sent(self.now, bytes);
        if class != Class::Gossip && is_directory_frame(&frame) {
            self.machines[machine].meter.directory_frames += 1;
        } else if class != Class::Gossip && is_frame(&frame) {
            self.machines[machine].meter.sent_strong();
        }
        let carried = Carried {
            from: machine,
            to,
            link,
            class,
            frame,
            garbage: false,
        };
        self.judge_sent(&carried);
        match self.line_rate([machine, to]) {
            Some(_) => self.give_to_line(carried),
            None => self.give_to_network(carried),
        }
    }

    pub(crate) fn give_to_network(&mut self, carried: Carried) {
        let way = [carried.from, carried.to].map(|n| &self.machines[n].distance);
        let sent = self
            .network
            .send(&mut self.network_rng, self.now, way, carried);
        for (at, carried) in sent {
            self.queue.push(at, Event::Arrive(carried));
        }
    }

    fn submit(&mut self, machine: usize, id: u64, batch: Arc<Batch>) {
        self.judge_decisions(machine, &batch);
        let now = self.now;
        let target = &mut self.machines[machine];
        target.submitted = now;
        let run = target.run;
        if let Some(takes) = target.disk.submit(&mut self.disk_rng, id, batch) {
            self.later_on(machine, run, takes, Local::DiskDone);
            self.crash_within(machine, takes);
        }
    }

    pub(crate) fn disk_done(&mut self, machine: usize) {
        let target = &self.machines[machine];
        match target.disk.is_stalled {
            true => self.later_on(machine, target.run, ms(100), Local::DiskDone),
            false => self.end_flush(machine),
        }
    }

    fn end_flush(&mut self, machine: usize) {
        let now = self.now;
        let claims = self.machines[machine].disk.is_writing(says_complete);
        let ended = self.machines[machine].disk.end();
        let stored = ended
            .iter()
            .all(|ended| matches!(ended, DiskEnded::Stored(_)));
        for ended in ended {
            self.on(machine, |process| match ended {
                DiskEnded::Stored(id) => process.node.handle_stored(now, id),
                DiskEnded::Failed(id, failure) => {
                    process.node.handle_store_failed(now, id, failure);
                }
            });
        }
        if claims {
            self.judge_claims(machine);
        }
        let target = &mut self.machines[machine];
        let run = target.run;
        if let Some(takes) = target.disk.begin(&mut self.disk_rng) {
            self.later_on(machine, run, takes, Local::DiskDone);
        } else if stored {
            target.decided = Decided::default();
        }
    }

    /// Records for which open writes this node is a replica. Its copy may then count, even if the
    /// node is no longer a replica when the write is acknowledged.
    fn note_replicas(&mut self, machine: usize) {
        let target = &mut self.machines[machine];
        let own = target.id;
        if let Some(process) = &mut target.process {
            let placement = process.node.placement();
            for asked in process.writes.values_mut() {
                let partition = asked.key.position().partition();
                asked.at_replica |= placement.holds(own, partition);
            }
        }
    }

    fn member_event(&mut self, machine: usize, event: MemberEvent) {
        self.members_changed = self.now;
        self.note_replicas(machine);
        let about = |id| match self.number(id) {
            Some(number) => format!("n{number}"),
            None => format!("{id:.8}"),
        };
        let line = match event {
            MemberEvent::Joined(id) => format!("n{machine}: {} joined", about(id)),
            MemberEvent::Suspected(id) => format!("n{machine}: {} is suspected", about(id)),
            MemberEvent::Recovered(id) => format!("n{machine}: {} is back", about(id)),
            MemberEvent::Down(id) => format!("n{machine}: {} is down", about(id)),
            MemberEvent::Left(id) => format!("n{machine}: {} has left", about(id)),
            MemberEvent::Removed(id) => format!("n{machine}: {} was removed", about(id)),
            MemberEvent::Listed => format!("n{machine} has the list of its mesh"),
            MemberEvent::Expired(id) => format!("n{machine}: {} is forgotten", about(id)),
            MemberEvent::Changed(id) => format!("n{machine}: {} tells something new", about(id)),
            MemberEvent::Refuted { incarnation } => {
                format!("n{machine} refutes, incarnation {incarnation}")
            }
            MemberEvent::Dismissed { by } => {
                format!("n{machine} is asked to go by {}", about(by))
            }
            MemberEvent::Impostor { .. } => format!("n{machine}: another has its identity"),
            _ => format!("n{machine}: {event:?}"),
        };
        self.note(line);
        if let MemberEvent::Impostor { .. } = event {
            self.note(format_args!(
                "n{machine} ends: another runs with its identity"
            ));
            self.end_process(machine, Ended::Impostor);
            self.lose_links_of(machine, ms(1));
        }
    }

    /// Handles the commands that applications have sent to a node.
    pub(crate) fn take_commands(&mut self, machine: usize) {
        while !self.machines[machine].is_frozen()
            && let Some(process) = &mut self.machines[machine].process
        {
            if process.stop.is_cancelled() {
                return self.stop(machine);
            }
            let Ok(command) = process.commands.try_recv() else {
                return;
            };
            self.command(machine, command);
        }
    }

    fn command(&mut self, machine: usize, command: Command) {
        let clock = self.clock(machine);
        let (mut write, mut read) = (None, None);
        if let Command::Request(request, _) = &command {
            write = self.asked_write(machine, request);
            read = self.asked_read(request);
        }
        self.on(machine, |process| {
            let Process {
                node, dispatcher, ..
            } = process;
            let left = dispatcher.dispatch(node, clock, command);
            let id = dispatcher.last_request();
            process.writes.extend(write.map(|asked| (id, asked)));
            process.reads.extend(read.map(|asked| (id, asked)));
            match left {
                Some(DriverCommand::Status { answer }) => reply(answer, node.status(clock.now)),
                // Every started machine is already a member, so there are no invitations.
                Some(DriverCommand::Invite { answer, .. }) => {
                    reply(answer, Err(InviteError::MayNotAdmit));
                }
                // Simulated nodes cannot be found by their address alone.
                Some(DriverCommand::Connect { answer, .. }) => reply(answer, oneshot::channel().1),
                Some(DriverCommand::Disconnect { answer, .. }) => reply(answer, false),
                Some(DriverCommand::Admit(_)) | None => {}
            }
        });
    }

    /// The clocks of a machine.
    pub(crate) fn clock(&self, machine: usize) -> Clock {
        Clock {
            now: self.now,
            wall_ms: self.machines[machine].clock.now_ms(self.now),
        }
    }

    /// The write that is requested, and how its key is placed now.
    fn asked_write(&self, machine: usize, request: &NodeRequest) -> Option<AskedWrite> {
        let NodeRequest::Write { change, .. } = request else {
            return None;
        };
        let target = &self.machines[machine];
        let placement = target.process.as_ref()?.node.placement();
        let partition = change.key.position().partition();
        Some(AskedWrite {
            key: change.key.clone(),
            level: change.level,
            since: self.now,
            replicas: placement.replicas(partition).len(),
            at_replica: placement.holds(target.id, partition),
        })
    }

    fn asked_read(&self, request: &NodeRequest) -> Option<AskedRead> {
        let NodeRequest::Read { read, seen, .. } = request else {
            return None;
        };
        Some(AskedRead {
            key: read.key.clone(),
            level: read.level,
            since: read.since.clone(),
            seen: seen.clone(),
            forgotten: match seen.is_empty() {
                true => CausalContext::new(),
                false => self.forgotten_by_now(&read.key),
            },
        })
    }

    pub(crate) fn timer(&mut self, machine: usize) {
        let clock = self.clock(machine);
        // The timer may be overdue, if the process was frozen.
        let due = |process: &Process| process.timer.is_some_and(|at| at <= clock.now);
        if !self.machines[machine].process.as_ref().is_some_and(due) {
            return;
        }
        self.on(machine, |process| {
            process.timer = None;
            let Process {
                node, dispatcher, ..
            } = process;
            dispatcher.handle_timeout(node, clock, |_| ());
        });
        self.let_go(machine);
    }

    /// Ends a node that has left the mesh. If no other member has taken over its data, the node is
    /// started again.
    fn let_go(&mut self, machine: usize) {
        let Some(process) = &self.machines[machine].process else {
            return;
        };
        if process.dispatcher.has_left() {
            let handed_over = process.node.is_handed_over();
            self.machines[machine].retired = handed_over;
            self.stop(machine);
            if !handed_over {
                self.start(machine);
            }
        }
    }

    pub(crate) fn arrive(&mut self, carried: &Carried) {
        let Carried { from, to, link, .. } = *carried;
        if self.network.up(to, from) != Some(link) {
            return;
        }
        self.trace.frame(carried);
        let bytes = carried.frame.len();
        self.machines[to].meter.received(self.now, bytes);
        let link = self.network.link(from, to);
        let terms = link.map(|link| link.terms).filter(|_| !carried.garbage);
        if let Some(reason) = terms.and_then(|terms| unreadable(carried, terms)) {
            self.violate(Violation::Unreadable { from, to, reason });
        }
        self.note_arrived(carried);
        self.judge_secrets(carried);
        let (clock, id) = (self.clock(to), self.machines[from].id);
        let taken = self.on(to, |process| {
            let node = &mut process.node;
            node.handle_frame(clock, id, carried.class, &carried.frame)
        });
        if let Some(Err(error)) = taken
            && !carried.garbage
            && is_unreadable(&error)
        {
            let reason = error.to_string();
            self.violate(Violation::Unreadable { from, to, reason });
        }
    }
}

/// Whether a frame was rejected because it cannot be decoded, and not because it came late.
fn is_unreadable(error: &RejectFrame) -> bool {
    matches!(
        error,
        RejectFrame::Replication(meshwork_sync::RejectMessage::Decode(_))
            | RejectFrame::Directory(RejectDirectory::Malformed)
            | RejectFrame::Membership(meshwork_membership::RejectMessage::Decode(_))
    )
}
