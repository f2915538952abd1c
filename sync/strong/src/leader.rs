//! The work of the leader: it combines commands into entries, answers linearizable reads, measures
//! the time of sessions, and sends replies.

mod replies;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use meshwork_membership::planted::{Bug, planted};
use meshwork_membership::{NodeId, Time};
use meshwork_sync::{Key, LinkFlow};

use super::backups::Backups;
use super::command::{Command, Outcome, Revision, SessionId, Wait};
use super::deadlines::Deadlines;
use super::frames::SHORT_BYTES;
use super::gathered::{Gathered, Limit};
use super::group::Group;
use super::history::Change;
use super::message::{Ask, Changes, Query, Reply};
use super::parked::{Parked, Waiting};
use super::sessions::Answer;
use super::state::State;
use replies::{answer, find, refused, stale};

/// The sender of a request: a node, and the number that it gave the request.
pub(crate) type Asker = (NodeId, u64);

/// The requests in progress on a leader, and the remaining time of all sessions. Empty on nodes
/// that do not lead.
#[derive(Debug, Default)]
pub(crate) struct Leader {
    /// Commands that have arrived since the last entry.
    inbox: Gathered<(Option<Asker>, Command)>,
    proposed: VecDeque<ProposedCommands>,
    /// The earliest time for an entry beyond [`PIPELINE`], if the followers are distant.
    next_entry: Option<Time>,
    /// The long commands in progress, each with its session, its number, and the asker of its latest
    /// copy. Copies are not proposed.
    long: BTreeMap<Asker, ((SessionId, u64), Asker)>,
    node: Option<NodeId>,
    reads: Gathered<(Asker, WhenSureToLead)>,
    /// The current round of heartbeats, and the requests that are answered when it ends. All of
    /// them arrived before it began.
    round: Option<(u64, Vec<(Asker, WhenSureToLead)>)>,
    /// When each session expires if no further message arrives.
    leases: Deadlines<SessionId>,
    /// When the waiting time of each queued session ends.
    patience: Deadlines<(SessionId, Key)>,
    /// Requests that are answered when a certain change happens.
    parked: Parked,
    /// The revision up to which changes of the state were processed.
    followed: Revision,
    replies: VecDeque<(Asker, Reply)>,
    /// The term to which all of this belongs, or 0 if another node leads.
    term: u64,
    /// When this leader last did any work.
    ran: Time,
}

#[derive(Debug)]
struct ProposedCommands {
    index: u64,
    askers: Vec<Option<Asker>>,
}

/// A request that is answered once this node has confirmed that it was still the leader after the
/// request arrived.
#[derive(Debug)]
enum WhenSureToLead {
    Read(Query),
    /// A former leader must not confirm that a session is alive, because the session may end sooner
    /// by the clock of the new leader.
    KeepAlive(Vec<SessionId>),
}

/// Entries in progress on a local network: one that is being written to disk, and the next one on
/// its way to the followers. With a longer pipeline, each entry would contain fewer commands at the
/// same cost.
const PIPELINE: usize = 2;

/// Number of entries that are spread over a round trip to distant followers. Twice as many may be
/// in progress.
const ENTRIES_PER_TRIP: u8 = 32;

/// Limit of the commands that wait for the next entry.
const INBOX: Limit = Limit {
    count: 8_192,
    bytes: 16 << 20,
};

/// Limit of the commands in one entry. Even an entry with the longest commands fits into one
/// message. A command above the limit gets an entry of its own.
const ENTRY: Limit = Limit {
    count: 1_024,
    bytes: 512 << 10,
};

/// Limit of the reads and keep-alives that wait for a round of heartbeats.
const READS: Limit = Limit {
    count: 16_384,
    bytes: 16 << 20,
};

/// Number of ticks without any work after which the leader must have been paused, or its clock set
/// forward.
const PAUSE: u32 = 3;

/// Maximum number of requests that wait for a change.
const PARKED_MAX: usize = 16_384;

/// Time after which a request that waits for a change must be repeated.
pub(crate) const PARKED_FOR: Duration = Duration::from_secs(10);

impl Leader {
    /// Accepts a request, and answers it as soon as possible.
    pub(crate) fn ask(&mut self, now: Time, group: &Group, asker: Asker, ask: Ask) {
        let asleep = group.is_asleep() && self.leads(group);
        let unasked = planted(Bug::StrongReadUnasked) || planted(Bug::StrongReadAsleep) && asleep;
        let unasked = unasked && matches!(ask, Ask::Read(Query::Get(_)));
        let anybody = (unasked || matches!(ask, Ask::Stale(_))) && group.applied() > 0;
        if !anybody && !self.leads(group) {
            return self.reply(asker, Reply::NotLeader(leader_of(group)));
        }
        match ask {
            Ask::Command(command) => self.take(now, group.state(), asker, command),
            Ask::Read(query) if unasked => {
                let found = find(group.state(), query);
                self.reply(asker, found.map_or_else(refused, Reply::Finding));
            }
            Ask::Read(query) => self.take_sure(asker, query.bytes(), WhenSureToLead::Read(query)),
            Ask::KeepAlive(sessions) => {
                for session in &sessions {
                    self.renew(now, group.state(), *session);
                }
                let bytes = sessions.len() * size_of::<SessionId>();
                self.take_sure(asker, bytes, WhenSureToLead::KeepAlive(sessions));
            }
            Ask::Confirm(sessions) => {
                let sessions = self.confirm(group.state(), sessions);
                self.ask(now, group, asker, Ask::KeepAlive(sessions));
            }
            Ask::Turn { session, lock } => {
                self.park(now, group.state(), asker, Waiting::Turn(session, lock));
            }
            Ask::Changes { prefix, after } => {
                self.park(now, group.state(), asker, Waiting::Changes(prefix, after));
            }
            Ask::Holder { lock, seen } => {
                self.park(now, group.state(), asker, Waiting::Holder(lock, seen));
            }
            Ask::Stale(query) => {
                let reply = stale(now, group, query);
                self.reply(asker, reply.unwrap_or_else(refused));
            }
        }
    }

    /// Ends the sessions that have received more answers than the state knows. Their latest changes
    /// are lost, and other sessions may hold their locks by now.
    fn confirm(&mut self, state: &State, sessions: Vec<(SessionId, u64)>) -> Vec<SessionId> {
        for (session, reached) in &sessions {
            let known = state.session_reached(*session);
            if known.is_some_and(|known| known < *reached) && self.leases.contains(session) {
                self.leases.remove(session);
                self.say(Command::Expire { session: *session });
            }
        }
        sessions.into_iter().map(|(session, _)| session).collect()
    }

    fn take_sure(&mut self, asker: Asker, bytes: usize, asked: WhenSureToLead) {
        if self.reads.has_room(bytes, READS) {
            self.reads.push(bytes, (asker, asked));
        } else {
            self.reply(asker, Reply::Busy);
        }
    }

    /// Answers that no voter or learner on this node has carried out the request.
    pub(crate) fn refuse(&mut self, asker: Asker) {
        self.reply(asker, Reply::NotLeader(None));
    }

    /// Forgets the deadlines of sessions, of which there are none when the group falls asleep.
    pub(crate) fn fall_asleep(&mut self) {
        self.leases = Deadlines::default();
        self.patience = Deadlines::default();
    }

    /// Returns whether no command or read is in progress. Requests that wait for a change do not
    /// count.
    pub(crate) fn is_idle(&self) -> bool {
        let has_commands = !self.inbox.is_empty() || !self.proposed.is_empty();
        !has_commands && self.reads.is_empty() && self.round.is_none()
    }

    /// Returns whether this node leads the group in its current term.
    pub(crate) fn leads(&self, group: &Group) -> bool {
        let standing = group.standing();
        standing.leads && self.term == standing.term
    }

    fn take(&mut self, now: Time, state: &State, asker: Asker, command: Command) {
        match &command {
            Command::Open { .. } => {}
            Command::Request { session, .. } => drop(self.renew(now, state, *session)),
            // Only the leader itself proposes these commands.
            Command::Expire { .. } | Command::GiveUp { .. } | Command::Skip { .. } => return,
        }
        let bytes = command.bytes();
        if !self.inbox.has_room(bytes, INBOX) {
            return self.reply(asker, Reply::Busy);
        }
        // No client can create such a key, so the peer violates the protocol.
        if !command.keys().all(|key| key.check().is_ok()) {
            return;
        }
        if bytes > SHORT_BYTES
            && let Command::Request {
                session, sequence, ..
            } = command
        {
            if let Some((_, latest)) = self
                .long
                .values_mut()
                .find(|it| it.0 == (session, sequence))
            {
                *latest = asker;
                return;
            }
            self.long.insert(asker, ((session, sequence), asker));
        }
        self.inbox.push(bytes, (Some(asker), command));
    }

    /// Restarts the time of a session. Returns `false` if the session has ended or is about to end.
    fn renew(&mut self, now: Time, state: &State, session: SessionId) -> bool {
        let Some(ttl) = state.session_ttl(session) else {
            return false;
        };
        let lives = self.leases.contains(&session);
        if lives {
            self.leases.set(session, now + ttl);
        }
        lives
    }

    /// Handles a change of the leader or the term.
    pub(crate) fn turned(&mut self, now: Time, group: &Group) {
        let standing = group.standing();
        if self.term != standing.term || !standing.leads {
            self.resign(leader_of(group));
        }
        if !standing.leads || self.term == standing.term {
            return;
        }
        self.term = standing.term;
        self.node = leader_of(group);
        self.ran = now;
        self.followed = group.state().revision();
        // A new leader does not know when the sessions were last active, so each gets its full time
        // again (Gray and Cheriton, "Leases", 1989).
        for (session, ttl) in group.state().sessions() {
            self.leases.set(session, now + ms(ttl));
        }
        for (lock, session, wait) in group.state().waiters() {
            self.be_patient(now, lock, session, wait);
        }
    }

    /// Skips the numbers that a lost group may have issued. The leader of the group that replaces
    /// it does this before anything else.
    pub(crate) fn count_from(&mut self, group: &Group, count: u64) {
        if self.leads(group) && group.state().revision().0 < count {
            self.say(Command::Skip { count });
        }
    }

    /// Ends the leadership. The senders of all requests are told to ask the new leader. Proposed
    /// commands may still be applied.
    pub(crate) fn resign(&mut self, leader: Option<NodeId>) {
        let old = core::mem::take(self);
        self.replies = old.replies;
        let inbox = old.inbox.into_items().filter_map(|(asker, _)| asker);
        let proposed = old.proposed.into_iter().flat_map(|entry| entry.askers);
        let round = old.round.into_iter().flat_map(|(_, reads)| reads);
        let reads = old.reads.into_items().chain(round);
        let reads = reads.map(|(asker, _)| asker);
        let parked = old.parked.askers();
        for asker in inbox.chain(reads).chain(parked) {
            self.reply(asker, Reply::NotLeader(leader));
        }
        for asker in proposed.flatten() {
            self.reply(asker, Reply::Lost(leader));
        }
    }

    /// Handles an applied entry, and answers the requests in it.
    pub(crate) fn applied(
        &mut self,
        now: Time,
        state: &State,
        (index, term): (u64, u64),
        answers: Vec<Option<Answer>>,
    ) {
        // Followers apply the entry too, but answer no requests.
        if self.term == 0 {
            return;
        }
        self.begin_leases(now, state, &answers);
        let due = self.proposed.pop_front_if(|entry| entry.index <= index);
        let ours = due.filter(|entry| (entry.index, self.term) == (index, term));
        let askers = ours.map_or_else(Vec::new, |entry| entry.askers);
        for (asker, answer) in askers.into_iter().zip(answers) {
            if let (Some(asker), Some(answer)) = (asker, answer) {
                self.reply(asker, Reply::Command(answer));
            }
        }
        self.follow(now, state);
    }

    fn begin_leases(&mut self, now: Time, state: &State, answers: &[Option<Answer>]) {
        for answer in answers.iter().flatten() {
            if let Ok(Outcome::Opened { session }) = answer
                && let Some(ttl) = state.session_ttl(*session)
            {
                self.leases.set(*session, now + ttl);
            }
        }
    }

    /// Processes the latest changes of the state: updates the waiting times of queued sessions, and
    /// answers the requests that waited for a change.
    fn follow(&mut self, now: Time, state: &State) {
        let mut due = BTreeSet::new();
        let before = self.followed;
        if let Some(changes) = state.changes_after(before) {
            for (_, change) in changes {
                self.follow_line(now, state, change);
                due.extend(self.parked.touched_by(change));
            }
        } else {
            // Some changes are no longer remembered, so all waiting sessions and requests are
            // checked.
            for (lock, session, wait) in state.waiters() {
                self.be_patient(now, lock, session, wait);
            }
            due.extend(self.parked.askers());
        }
        self.followed = state.revision();
        for asker in due {
            let waiting = self.parked.get(asker);
            if let Some(reply) = waiting.and_then(|waiting| answer(state, waiting, before)) {
                self.parked.remove(asker);
                self.reply(asker, reply);
            }
        }
    }

    fn follow_line(&mut self, now: Time, state: &State, change: &Change) {
        match change {
            Change::Queued { lock, session } => {
                if let Some(wait) = state.wait_of(*session, lock) {
                    self.be_patient(now, lock, *session, wait);
                }
            }
            // If the session queues again, its new request sets the waiting time.
            Change::Granted { lock, session, .. }
            | Change::GaveUp { lock, session }
            | Change::Deadlocked { lock, session, .. } => {
                self.patience.remove(&(*session, lock.clone()));
            }
            Change::Key { .. } | Change::Released { .. } | Change::Ended { .. } => {}
        }
    }

    fn be_patient(&mut self, now: Time, lock: &Key, session: SessionId, wait: Wait) {
        let waiter = (session, lock.clone());
        if let Wait::Ms(wait) = wait
            && !self.patience.contains(&waiter)
        {
            self.patience.set(waiter, now + ms(wait));
        }
    }

    /// Handles the end of a round of heartbeats, and answers the reads that waited for it.
    pub(crate) fn read(&mut self, now: Time, group: &Group, round: u64, backups: &mut Backups) {
        if let Some((_, reads)) = self.round.take_if(|(id, _)| *id == round) {
            for (asker, asked) in reads {
                let reply = match asked {
                    WhenSureToLead::Read(Query::Backup) => {
                        let begun = backups.begin(now, asker, group);
                        begun.map_or(Reply::Busy, Reply::Finding)
                    }
                    WhenSureToLead::Read(Query::BackupPart { backup, part }) => {
                        Reply::Finding(backups.part(now, asker, backup, part))
                    }
                    WhenSureToLead::Read(query) => {
                        find(group.state(), query).map_or_else(refused, Reply::Finding)
                    }
                    WhenSureToLead::KeepAlive(sessions) => {
                        let lives = |session: &SessionId| {
                            let known = group.state().session_ttl(*session).is_some();
                            known && self.leases.contains(session)
                        };
                        let ended = sessions.into_iter().filter(|session| !lives(session));
                        Reply::Ended(ended.collect())
                    }
                };
                self.reply(asker, reply);
            }
        }
    }

    /// Proposes the commands that have arrived, and starts a round of heartbeats for the reads.
    pub(crate) fn flush(&mut self, now: Time, group: &mut Group) {
        if !self.leads(group) {
            return;
        }
        self.count_pause(now, group);
        while (self.proposed.len() < PIPELINE && !self.inbox.is_empty())
            || self.paced_entry().is_some_and(|at| at <= now)
        {
            let trip = group.majority_flow().round_trip;
            let pause = (trip / u32::from(ENTRIES_PER_TRIP)).max(ms(1));
            self.next_entry = (trip >= LinkFlow::LOCAL).then_some(now + pause);
            let (askers, commands): (Vec<_>, Vec<_>) = self.inbox.take(ENTRY).into_iter().unzip();
            match group.propose(now, commands) {
                Ok(index) => self.proposed.push_back(ProposedCommands { index, askers }),
                // The leadership is being transferred, or the followers are too slow.
                Err(commands) => {
                    self.put_off(askers, commands);
                    break;
                }
            }
        }
        if self.round.is_none() && !self.reads.is_empty() {
            let reads = core::mem::take(&mut self.reads);
            self.round = Some((group.read(now), reads.into_items().collect()));
        }
    }

    /// Returns when the waiting commands are proposed even without a commit.
    fn paced_entry(&self) -> Option<Time> {
        let has_room = self.proposed.len() < usize::from(2 * ENTRIES_PER_TRIP);
        self.next_entry
            .filter(|_| has_room && !self.inbox.is_empty())
    }

    /// Handles commands that the group did not accept. Clients repeat theirs, and the leader keeps
    /// its own for later.
    fn put_off(&mut self, askers: Vec<Option<Asker>>, commands: Vec<Command>) {
        for (asker, command) in askers.into_iter().zip(commands) {
            match asker {
                Some(asker) => self.reply(asker, Reply::Busy),
                None => self.say(command),
            }
        }
    }

    fn say(&mut self, command: Command) {
        self.inbox.push(command.bytes(), (None, command));
    }

    /// Extends all deadlines by the time for which this node was paused. Messages that keep
    /// sessions alive may have arrived during the pause, and may not have been read yet.
    fn count_pause(&mut self, now: Time, group: &Group) {
        let pause = now.since(self.ran);
        if pause > group.tick() * PAUSE {
            self.leases.postpone(pause);
            self.patience.postpone(pause);
        }
        self.ran = now;
    }

    /// Ends sessions and waiting times that have run out.
    pub(crate) fn handle_timeout(&mut self, now: Time, group: &Group) {
        if !self.leads(group) {
            return;
        }
        self.count_pause(now, group);
        while let Some(session) = self.leases.pop_due(now) {
            if group.state().session_ttl(session).is_some() {
                self.say(Command::Expire { session });
            }
        }
        while let Some((session, lock)) = self.patience.pop_due(now) {
            if group.state().waits(session, &lock) {
                self.say(Command::GiveUp { session, lock });
            }
        }
        while let Some((asker, waiting)) = self.parked.pop_due(now) {
            self.have_asked_anew(asker, waiting);
        }
    }

    /// Makes members repeat their waiting requests, because their rights may have changed.
    pub(crate) fn check_again(&mut self, members: &BTreeSet<NodeId>) {
        let askers = self.parked.askers();
        let askers: Vec<Asker> = askers.filter(|(node, _)| members.contains(node)).collect();
        for asker in askers {
            if let Some(waiting) = self.parked.remove(asker) {
                self.have_asked_anew(asker, waiting);
            }
        }
    }

    fn have_asked_anew(&mut self, asker: Asker, waiting: Waiting) {
        let reply = match waiting {
            // If nothing changes under the prefix, the client must still advance, or its revision
            // would become older than the remembered changes.
            Waiting::Changes(_, after) => Reply::Changes(Some(Changes {
                keys: Vec::new(),
                upto: after.max(self.followed),
            })),
            // The client repeats the request and continues to wait. `Busy` would also refuse its
            // earlier requests that are still in the bulk lane.
            Waiting::Turn(..) | Waiting::Holder(..) => Reply::Lost(self.node),
        };
        self.reply(asker, reply);
    }

    /// Returns when to call [`Leader::handle_timeout`] next, or `None` if this node no longer
    /// leads.
    pub(crate) fn poll_timeout(&self, group: &Group) -> Option<Time> {
        if !self.leads(group) {
            return None;
        }
        let times = [
            self.leases.next(),
            self.patience.next(),
            self.parked.next_due(),
            self.paced_entry(),
        ];
        times.into_iter().flatten().min()
    }

    pub(crate) fn poll_reply(&mut self) -> Option<(Asker, Reply)> {
        self.replies.pop_front()
    }

    /// Drops the requests of a node that has disconnected. The node repeats them after it has
    /// connected again. It could mistake replies to the old requests for replies to other ones.
    pub(crate) fn forget(&mut self, node: NodeId) {
        self.parked.remove_node(node);
        let waits = |asker: &Asker| asker.0 != node;
        self.long
            .retain(|asker, (_, latest)| waits(asker) && waits(latest));
        self.replies.retain(|(asker, _)| waits(asker));
        self.inbox
            .retain(|(asker, _)| asker.as_ref().is_none_or(waits));
        self.reads.retain(|(asker, _)| waits(asker));
        if let Some((_, reads)) = &mut self.round {
            reads.retain(|(asker, _)| waits(asker));
        }
        for asker in self.proposed.iter_mut().flat_map(|entry| &mut entry.askers) {
            asker.take_if(|asker| !waits(asker));
        }
    }

    fn reply(&mut self, asker: Asker, reply: Reply) {
        if let Some((_, latest)) = self.long.remove(&asker).filter(|it| it.1 != asker) {
            let is_refusal = matches!(reply, Reply::NotLeader(_) | Reply::Busy);
            self.replies.push_back((
                latest,
                if is_refusal {
                    Reply::Lost(None)
                } else {
                    reply.clone()
                },
            ));
        }
        self.replies.push_back((asker, reply));
    }

    fn park(&mut self, now: Time, state: &State, asker: Asker, ask: Waiting) {
        // No client can create such a name, so the peer violates the protocol.
        if !ask.is_sound() {
            return;
        }
        match answer(state, &ask, Revision(0)) {
            Some(reply) => self.reply(asker, reply),
            None if self.parked.len() >= PARKED_MAX => self.reply(asker, Reply::Busy),
            None => self.parked.insert(asker, ask, now + PARKED_FOR),
        }
    }
}

/// The sizes of a leader's queues.
#[cfg(test)]
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Queued {
    pub(crate) inbox: Limit,
    pub(crate) reads: Limit,
    pub(crate) proposed: usize,
    pub(crate) parked: usize,
    pub(crate) replies: usize,
}

#[cfg(test)]
impl Leader {
    pub(crate) fn queued(&self) -> Queued {
        Queued {
            inbox: self.inbox.size(),
            reads: self.reads.size(),
            proposed: self.proposed.len(),
            parked: self.parked.len(),
            replies: self.replies.len(),
        }
    }
}

/// Returns the node that leads the group, as far as this node knows.
pub(crate) fn leader_of(group: &Group) -> Option<NodeId> {
    let leader = group.standing().leader?;
    group.log().config().nodes.get(&leader).copied()
}

const fn ms(ms: u32) -> Duration {
    Duration::from_millis(ms as u64)
}

#[cfg(test)]
mod tests;
