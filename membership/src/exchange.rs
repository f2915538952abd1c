//! Joining and returning, and the choice of members that are asked for their list.

use core::time::Duration;

use std::collections::BTreeSet;

use crate::message::{Claim, INCARNATION_MAX, Message, Purpose};
use crate::table::Step;
use crate::{Event, Member, Membership, NodeId, Remembered, State, Time};

/// The seeds that have not answered yet, and the search for the member list.
#[derive(Debug, Default)]
pub(crate) struct Joining {
    seeds: BTreeSet<NodeId>,
    at: Option<Time>,
    wait: Duration,
    list: List,
    /// Number of times that the seeds were asked again. The members that were asked for the list
    /// may not have it themselves.
    rounds: u32,
}

/// Whether this node has the member list of its mesh.
#[derive(Debug, Default)]
enum List {
    #[default]
    Known,
    /// The list is missing. At the given time, the node continues with the members that it knows.
    /// This time is set when the first member contacts the node.
    Sought(Option<Time>),
    /// The list is missing. Other members have it, and the node waits for one of them.
    Awaited,
}

impl Joining {
    pub(crate) fn next(&self) -> Option<Time> {
        self.again_at().into_iter().chain(self.given_up_at()).min()
    }

    /// Returns when the seeds are asked again that did not answer.
    fn again_at(&self) -> Option<Time> {
        self.at.filter(|_| !self.seeds.is_empty())
    }

    /// Returns when the search for the list ends.
    const fn given_up_at(&self) -> Option<Time> {
        match self.list {
            List::Sought(until) => until,
            List::Known | List::Awaited => None,
        }
    }

    pub(crate) fn give_up(&mut self) {
        self.seeds.clear();
    }

    /// Handles a seed that starts a comparison of lists. If this node has a list, the comparison
    /// provides everything that it lacks.
    pub(crate) fn compares(&mut self, seed: NodeId) {
        if matches!(self.list, List::Known) {
            self.seeds.remove(&seed);
        }
    }
}

impl Membership {
    /// Joins the mesh through a seed, which is a node that the driver can reach.
    ///
    /// This node asks the seed for its list, and repeats the request until an answer arrives. The
    /// interval grows up to [`Config::dead_probe_period`](crate::Config::dead_probe_period). At
    /// most 64 seeds are tried at the same time, and further ones are ignored. The id of this node
    /// is ignored too.
    pub fn join(&mut self, now: Time, seed: NodeId) {
        if seed == self.me.id || self.joining.seeds.len() >= SEEDS_MAX {
            return;
        }
        self.joining.seeds.insert(seed);
        self.joining.wait = self.timing.base_period();
        self.joining.at = Some(now + self.joining.wait);
        self.ask_exchange(now, seed);
        // If a whole mesh is started, other members join at the same time.
        self.unsettle(now, self.config.gossip_period);
    }

    /// Starts the search for the member list, because the stored list is lost or outdated.
    ///
    /// The first members that contact this node may be a small part of the mesh.
    /// [`Membership::has_list`] is therefore false until a member with the whole list has sent it,
    /// or until 20 s after the first contact with any member. Call this once, after
    /// [`Membership::new`].
    pub fn seek_list(&mut self) {
        self.joining.list = List::Sought(None);
    }

    /// Waits for the member list after this node has joined the mesh.
    ///
    /// This is like [`Membership::seek_list`], but without a time limit. A member that knows the
    /// mesh has admitted this node, so this node waits for such a member, however long it is
    /// offline. All members that it meets in the meantime may have joined as late as itself. Until
    /// then, this node does not store an entry about itself. Call this at each start that finds no
    /// [`Remembered`] of this node.
    pub fn await_list(&mut self) {
        self.joining.list = List::Awaited;
    }

    /// Returns whether this node has the member list of its mesh, and not only the first members
    /// that it has met.
    ///
    /// This becomes true with [`Event::Listed`].
    #[must_use]
    pub const fn has_list(&self) -> bool {
        matches!(self.joining.list, List::Known)
    }

    pub(crate) fn take_list(&mut self) {
        if !self.has_list() {
            self.joining.list = List::Known;
            self.learns_until = self.clocks.now + LIST_PATIENCE;
            self.emit(Event::Listed);
            self.save();
        }
    }

    /// Returns whether this node has joined the mesh and has not received the list yet.
    pub(crate) const fn awaits_list(&self) -> bool {
        matches!(self.joining.list, List::Awaited)
    }

    /// Handles the end of a complete list.
    pub(crate) fn handle_list(&mut self, from: NodeId) {
        if self.joining.seeds.remove(&from) {
            self.take_list();
        }
    }

    /// Restores the members from disk, and compares lists with three of them, chosen at random.
    ///
    /// Call this once, after [`Membership::new`]. It reports no events: see
    /// [`Membership::members`]. It ignores entries about this node, entries with invalid metadata,
    /// and entries beyond the limits of the configuration.
    pub fn restore(&mut self, now: Time, remembered: Vec<Remembered>) {
        self.catches_up_until = now + LIST_PATIENCE;
        for entry in remembered {
            self.restore_one(now, entry);
        }
        for to in self.pick(RESTORED_ASKED, self.me.id) {
            self.join(now, to);
        }
    }

    fn restore_one(&mut self, now: Time, entry: Remembered) {
        let is_final = entry.gone_for >= Duration::from_secs(Claim::FOR_GOOD.into());
        if is_final && entry.state == State::Down {
            return self.add_tombstone(now, entry.id, entry.incarnation);
        }
        let removed = is_final && entry.state == State::Left;
        let left = self
            .kept_for(&entry.meta, entry.state)
            .saturating_sub(entry.gone_for);
        let full = if entry.state.is_live() {
            self.table.live().len() >= self.config.members_max
        } else {
            self.table.gone() >= self.config.dead_remembered_max
        };
        let invalid = entry.incarnation > INCARNATION_MAX || entry.meta.check().is_err();
        if full || invalid || entry.id == self.me.id {
            return;
        }
        let state = if entry.state.is_live() {
            State::Alive
        } else {
            entry.state
        };
        let deadline = (!state.is_live() && !removed).then(|| now + left);
        let Remembered {
            id,
            incarnation,
            meta,
            ..
        } = entry;
        self.put(
            now,
            Member {
                id,
                incarnation,
                state,
                meta,
                since: now,
            },
            deadline,
        );
        if let Some(record) = self.table.get_mut(id) {
            record.removed = removed;
        }
        // The entry on disk is up to date.
        self.unsaved.remove(&id);
    }

    /// Asks the seeds again that have not answered, with growing pauses.
    pub(crate) fn retry_joins(&mut self, now: Time) {
        if self.joining.given_up_at().is_some_and(|at| at <= now) {
            self.take_list();
        }
        if self.joining.again_at().is_none_or(|at| at > now) {
            return;
        }
        if self.has_list() {
            // No list is exchanged with these seeds, so their answer would never come.
            let seeds = core::mem::take(&mut self.joining.seeds).into_iter();
            self.joining.seeds = seeds.filter(|it| self.gossips_with(*it)).collect();
        }
        let slowest = self.config.dead_probe_period.max(self.timing.base_period());
        self.joining.wait = self.joining.wait.saturating_mul(2).min(slowest);
        self.joining.at = Some(now + self.joining.wait);
        self.joining.rounds = self.joining.rounds.saturating_add(1);
        for seed in self.joining.seeds.clone() {
            self.ask_exchange(now, seed);
        }
    }

    /// Handles any message from a peer. If the peer is not in the list, this node asks for its
    /// list. If this node considers the peer to be down, it tells the peer.
    pub(crate) fn greet(&mut self, now: Time, from: NodeId) {
        if let List::Sought(until) = &mut self.joining.list {
            until.get_or_insert(now + SEEKS_MAX);
        }
        if !self.has_list() {
            // This member is asked until it answers, like a seed.
            let known = self.joining.seeds.contains(&from);
            let asked_max = SOUGHT_FROM << self.joining.rounds.min(ROUNDS_MAX);
            if !known && self.joining.seeds.len() < asked_max {
                self.join(now, from);
            }
        }
        let Some(record) = self.table.get_mut(from) else {
            let pause = self.timing.base_period();
            if self.greeted.is_none_or(|at| at + pause <= now) {
                self.greeted = Some(now);
                self.ask_exchange(now, from);
            }
            return;
        };
        record.dealings_mut().heard = Some(now);
        if record.member.state == State::Down {
            self.charge(now, from);
        }
    }

    /// Compares lists with a member that has returned.
    ///
    /// After a split, the first returning member of the other half provides the news about all
    /// others. This node therefore starts at most one such comparison in each probe period, even if
    /// slow members return more often. Comparing digests with random members finds all other
    /// differences.
    pub(crate) fn compare_with_returned(&mut self, now: Time, id: NodeId) {
        let pause = self.timing.base_period();
        if self.returned.is_none_or(|at| at + pause <= now) {
            self.returned = Some(now);
            self.send_digest(id);
        }
    }

    /// Answers a request for this node's list.
    ///
    /// Only members in the list get an answer, because the record of a member limits how often it
    /// receives this long answer. A node that knows few members gets the whole list, and any other
    /// node gets the differences.
    pub(crate) fn answer_exchange(&mut self, now: Time, to: NodeId, sum: u64, known: u32) {
        if self.table.get(to).is_none() {
            return;
        }
        self.tell_removals(to);
        let known = usize::try_from(known).unwrap_or(usize::MAX);
        let newcomer = known.saturating_mul(4) <= self.table.live().len();
        if !newcomer && sum != self.table.digest(&self.me) {
            let me = self.full_claim_about_me();
            return self.send_sums(now, to, vec![me]);
        }
        self.note_exchange(now, to, Step::Done);
        let mut claims = vec![self.full_claim_about_me()];
        if newcomer {
            let worth = |state| state != State::Left;
            let others = self.table.records().filter(|r| worth(r.member.state));
            claims.extend(others.map(|record| self.full_claim(record)));
        }
        // Without the list of the mesh, this node sends the members that it knows, but does not
        // present them as the whole list.
        let last = if self.has_list() {
            Purpose::ExchangeAnswer
        } else {
            Purpose::ExchangePart
        };
        self.send_claims(to, last, claims);
    }

    /// Introduces this node to a member, and asks for the members that it does not know.
    fn ask_exchange(&mut self, now: Time, to: NodeId) {
        self.note_exchange(now, to, Step::Sums);
        // A node without a list asks for the whole one, because comparisons do not include the
        // members that are down.
        let known = match self.has_list() {
            true => u32::try_from(self.table.live().len()).unwrap_or(u32::MAX),
            false => 0,
        };
        let sum = self.table.digest(&self.me);
        let purpose = Purpose::ExchangeAsk { sum, known };
        let claims: Vec<Claim> = vec![self.full_claim_about_me()];
        self.send(to, &Message { purpose, claims });
    }
}

const SEEDS_MAX: usize = 64;

/// Maximum duration of the search for the list. If all members of a mesh have lost their lists, no
/// member can send one. A member that has a list and considers this node to be down contacts it
/// sooner, because each member probes one of the dead in every
/// [`Config::dead_probe_period`](crate::Config::dead_probe_period).
const SEEKS_MAX: Duration = Duration::from_secs(20);

/// Time for which this node learns from others about members that are gone.
const LIST_PATIENCE: Duration = Duration::from_secs(60);

const RESTORED_ASKED: usize = 3;

/// Number of members that are asked for the whole list at the same time. It doubles after each
/// unsuccessful round, up to [`ROUNDS_MAX`] times.
const SOUGHT_FROM: usize = 3;
const ROUNDS_MAX: u32 = 4;
