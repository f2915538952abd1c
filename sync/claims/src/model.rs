//! Explores all interleavings of two proposers and one change of epoch, on the real [`Acceptor`],
//! [`Proposal`] and [`CarryOver`]. Each epoch has three acceptors.
//!
//! A sent request can arrive at any later time, and any number of times. Its acceptor then flushes,
//! or crashes before the flush. The reply arrives at once or never: a late reply would only delay
//! the next request of its recipient, which the network can do as well. Each proposer uses one
//! ballot in each epoch. The second proposer is on the second acceptor, and makes offers.

use std::collections::BTreeMap;
use std::sync::RwLock;

use meshwork_membership::NodeId;
use meshwork_sync::{Batch, Change, ReadStore, Record, Space, Store};
use stateright::{Checker, HasDiscoveries, Model, Property};

use crate::Epoch;
use crate::acceptor::Acceptor;
use crate::carry::{CarryOver, CarryStep};
use crate::message::{
    Ballot, Exchange, FRAME_VERSION, Message, Pass, Reply, Request, Slot, SlotName, Vote,
    decode_frame,
};
use crate::planted::{ClaimBug, with};
use crate::proposal::{Proposal, ProposalStep};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Disk(BTreeMap<Vec<u8>, Vec<u8>>);

impl Store for Disk {
    fn get(&self, _: Space, key: &[u8]) -> Result<Option<Vec<u8>>, ReadStore> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(
        &self,
        _: Space,
        prefix: &[u8],
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Vec<Record>, ReadStore> {
        let found = self
            .0
            .iter()
            .filter(|(key, _)| key.starts_with(prefix) && Some(&key[..]) > after);
        Ok(found
            .take(max)
            .map(|(key, value)| (key.clone(), value.clone()))
            .collect())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fate {
    Answered,
    ReplyLost,
    Crashed,
}

impl Disk {
    fn commit(&mut self, batch: Batch) {
        for change in batch.changes {
            if let Change::Put { key, value, .. } = change {
                self.0.insert(key, value);
            }
        }
    }

    fn serve(&mut self, request: &Request, fate: Fate) -> Option<Reply> {
        let mut acceptor = Acceptor::restore(self, 0).unwrap();
        acceptor.handle(
            self,
            (
                NODE,
                Exchange {
                    step: 0,
                    acceptor: 0,
                },
            ),
            request.clone(),
        );
        if let Some(batch) = acceptor.poll_batch(self).filter(|_| fate != Fate::Crashed) {
            self.commit(batch);
            acceptor.handle_stored(self);
        }
        let (_, reply) = acceptor.take_replies().pop()?;
        (fate != Fate::ReplyLost).then_some(reply)
    }
}

const NODE: NodeId = NodeId::from_bytes([0; 32]);

fn epoch(number: u64, ids: [u64; 3]) -> Epoch {
    Epoch {
        number,
        acceptors: ids.map(|id| (id, NODE)).into(),
        ..Epoch::default()
    }
}

/// The first acceptor is replaced by the fourth.
const fn acceptors(epoch: u64) -> [u64; 3] {
    [epoch - 1, epoch, epoch + 1]
}

#[derive(Clone, Debug, PartialEq)]
enum Sender {
    Idle,
    Proposes(Proposal),
    Carries(CarryOver),
}

/// The places of the senders: the carry-over, and two proposers in each epoch.
const CARRIER: usize = 0;
const IDLE: usize = 0;

/// Disks, senders, requests and replies are indexes into [`Steps`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct PaxosState {
    disks: [usize; 4],
    senders: [usize; 5],
    /// One bit for each request, and for each value that a proposer has reported.
    sent: u128,
    winners: u8,
}

/// Runs each distinct step of the real code once, and remembers its result.
#[derive(Default)]
struct Steps {
    disks: Vec<Disk>,
    senders: Vec<Sender>,
    requests: Vec<Request>,
    replies: Vec<Reply>,
    served: BTreeMap<(usize, usize), Vec<DiskAndReply>>,
    reactions: BTreeMap<(usize, u64, usize), Reaction>,
}

type DiskAndReply = (usize, Option<usize>);

#[derive(Clone, Copy)]
struct Reaction {
    sender: usize,
    sent: u128,
    winner: u8,
}

fn index<T: PartialEq>(known: &mut Vec<T>, item: T) -> usize {
    known.iter().position(|it| *it == item).unwrap_or_else(|| {
        known.push(item);
        known.len() - 1
    })
}

impl Steps {
    fn reaction(&mut self, sender: Sender, winner: u8) -> Reaction {
        let sent = match &sender {
            Sender::Idle => 0,
            Sender::Proposes(it) => {
                1 << index(&mut self.requests, it.request(SlotName(Vec::new())))
            }
            Sender::Carries(it) => 1 << index(&mut self.requests, it.request()),
        };
        Reaction {
            sender: index(&mut self.senders, sender),
            sent,
            winner,
        }
    }

    fn open(&mut self, state: &mut PaxosState, epoch: u64) {
        for ballot in [1, 2].map(|tag| Ballot {
            epoch,
            round: 0,
            tag,
        }) {
            state.apply(
                place(ballot),
                self.reaction(Sender::Proposes(Proposal::new(ballot)), 0),
            );
        }
    }

    /// Returns the possible disks and replies after a request.
    fn serve(&mut self, disk: usize, request: usize) -> Vec<DiskAndReply> {
        let outcome = |fate| {
            let mut after = self.disks[disk].clone();
            let reply = after.serve(&self.requests[request], fate);
            (
                index(&mut self.disks, after),
                reply.map(|it| index(&mut self.replies, it)),
            )
        };
        let fates = [Fate::Crashed, Fate::ReplyLost, Fate::Answered].into_iter();
        self.served
            .entry((disk, request))
            .or_insert_with(|| {
                fates
                    .map(outcome)
                    .filter(|it| *it != (disk, None))
                    .collect()
            })
            .clone()
    }

    fn react(&mut self, key @ (sender, from, reply): (usize, u64, usize)) -> Reaction {
        if let Some(known) = self.reactions.get(&key) {
            return *known;
        }
        let (mut sender, reply, mut winner) =
            (self.senders[sender].clone(), self.replies[reply].clone(), 0);
        if let Sender::Proposes(proposal) = &mut sender {
            let epoch = epoch(proposal.ballot.epoch, acceptors(proposal.ballot.epoch));
            match proposal.handle(&epoch, from, reply) {
                ProposalStep::Promised => {
                    _ = proposal.choose(&epoch, &proposal.ballot.tag.to_le_bytes(), None)
                }
                ProposalStep::Wait
                    if (proposal.ballot.tag, from) == (2, 1) && proposal.can_offer(&epoch) =>
                {
                    _ = proposal.choose(&epoch, &proposal.ballot.tag.to_le_bytes(), None)
                }
                ProposalStep::Decided(value) => (sender, winner) = (Sender::Idle, value[0]),
                ProposalStep::Wait
                | ProposalStep::Taken
                | ProposalStep::Outbid(_)
                | ProposalStep::Damaged => {}
            }
        } else if let Sender::Carries(carry) = &mut sender
            && carry.handle(from, reply) == CarryStep::Done
        {
            sender = Sender::Idle;
        }
        let reaction = self.reaction(sender, winner);
        *self.reactions.entry(key).or_insert(reaction)
    }

    fn successors(&mut self, state: &PaxosState, all: &mut Vec<PaxosState>) {
        for request in (0..self.requests.len()).filter(|it| state.sent >> it & 1 == 1) {
            let (at, epoch) = match &self.requests[request] {
                Request::Prepare(_, ballot)
                | Request::Accept(_, Vote { ballot, .. })
                | Request::Offer(_, Vote { ballot, .. }, _) => (place(*ballot), ballot.epoch),
                Request::Read { .. } | Request::Scan { .. } => (CARRIER, 1),
                Request::Write { .. } | Request::Copy(..) => (CARRIER, 2),
            };
            for (to, own) in acceptors(epoch).map(|id| (id, usize::try_from(id).unwrap())) {
                if matches!(self.requests[request], Request::Offer(.., witness) if witness == to) {
                    continue;
                }
                for (disk, reply) in self.serve(state.disks[own], request) {
                    let mut next = *state;
                    next.disks[own] = disk;
                    // A proposer has given up its old ballot if it uses the new epoch.
                    if at > 2 {
                        next.senders[at - 2] = IDLE;
                    }
                    if let Some(reply) = reply.filter(|_| state.senders[at] != IDLE) {
                        next.apply(at, self.react((state.senders[at], to, reply)));
                        if at == CARRIER && next.senders[at] == IDLE {
                            self.open(&mut next, 2);
                        }
                    }
                    all.extend(Some(next).filter(|next| next != state));
                }
            }
        }
    }
}

fn place(ballot: Ballot) -> usize {
    (2 * (ballot.epoch - 1) + ballot.tag).try_into().unwrap()
}

impl PaxosState {
    fn apply(&mut self, at: usize, reaction: Reaction) {
        self.senders[at] = reaction.sender;
        self.sent |= reaction.sent;
        self.winners |= reaction.winner;
    }
}

struct Paxos(RwLock<Steps>, Option<ClaimBug>);

impl Model for Paxos {
    type State = PaxosState;
    type Action = PaxosState;

    fn init_states(&self) -> Vec<PaxosState> {
        let (mut steps, mut state) = (self.0.write().unwrap(), PaxosState::default());
        let carry = CarryOver::new(epoch(1, acceptors(1)).acceptors, epoch(2, acceptors(2)));
        state.apply(CARRIER, steps.reaction(Sender::Carries(carry), 0));
        steps.open(&mut state, 1);
        vec![state]
    }

    fn actions(&self, state: &PaxosState, all: &mut Vec<PaxosState>) {
        let mut find = || self.0.write().unwrap().successors(state, all);
        match self.1 {
            Some(bug) => with(bug, find),
            None => find(),
        }
    }

    fn next_state(&self, _: &PaxosState, next: PaxosState) -> Option<PaxosState> {
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("one winner", |_, state: &PaxosState| {
                state.winners.count_ones() < 2
            }),
            Property::sometimes("both decide in the new epoch", |_, state: &PaxosState| {
                state.senders == [IDLE; 5]
            }),
        ]
    }
}

fn explore(bug: Option<ClaimBug>) -> impl Checker<Paxos> {
    let steps = Steps {
        disks: vec![Disk::default()],
        senders: vec![Sender::Idle],
        ..Steps::default()
    };
    Paxos(steps.into(), bug)
        .checker()
        .finish_when(HasDiscoveries::AnyFailures)
        .spawn_bfs()
        .join()
}

#[test]
#[ignore = "long"]
fn no_interleaving_has_two_winners() {
    let explored = explore(None);
    explored.assert_properties();
    assert!(
        explored.unique_state_count() > 1_000_000,
        "{} states",
        explored.unique_state_count()
    );
}

#[test]
fn each_planted_bug_leads_to_two_winners() {
    for bug in [
        ClaimBug::PromiseNotFlushed,
        ClaimBug::VoteIgnored,
        ClaimBug::CarryOverSkipped,
    ] {
        assert!(
            explore(Some(bug)).discovery("one winner").is_some(),
            "{bug:?}"
        );
    }
}

#[test]
fn uneven_pages_carry_every_vote_and_only_a_twice_damaged_slot_is_lost() {
    let mut disks: BTreeMap<u64, Disk> = BTreeMap::new();
    let mut serve = |to: u64, request: &Request| {
        disks
            .entry(to)
            .or_default()
            .serve(request, Fate::Answered)
            .unwrap()
    };
    let ballot = |epoch| Ballot {
        epoch,
        ..Ballot::default()
    };
    let vote = |number| Vote {
        ballot: ballot(1),
        value: vec![number; 20],
    };
    for number in 0..200 {
        for to in (0..3).filter(|to| *to != u64::from(number) % 5) {
            serve(to, &Request::Accept(SlotName(vec![number]), vote(number)));
        }
    }
    for (at, key) in [(0, b"claim/\x01"), (0, b"claim/\x02"), (1, b"claim/\x02")] {
        disks.get_mut(&at).unwrap().0.insert(key.into(), Vec::new());
    }
    let mut serve = |to: u64, request: &Request| {
        disks
            .entry(to)
            .or_default()
            .serve(request, Fate::Answered)
            .unwrap()
    };
    let (mut carry, mut step) = (
        CarryOver::new(epoch(1, [0, 1, 2]).acceptors, epoch(2, [0, 4, 5])),
        CarryStep::Next,
    );
    while step == CarryStep::Next {
        let (request, recipients) = (carry.request(), carry.recipients().clone());
        step = recipients
            .into_keys()
            .map(|to| carry.handle(to, serve(to, &request)))
            .find(|it| *it != CarryStep::Wait)
            .unwrap();
    }
    for (number, to) in (0..200).flat_map(|number| [(number, 0), (number, 4)]) {
        let reply = serve(to, &Request::Prepare(SlotName(vec![number]), ballot(2)));
        match number {
            2 => assert!(matches!(reply, Reply::Refused(slot) if slot.is_lost)),
            _ => assert!(
                reply == Reply::Promised(Some(vote(number))),
                "{number} at {to}"
            ),
        }
    }
}

#[test]
fn a_copied_vote_below_a_promise_waits_for_the_last_pass() {
    let (name, mut disk) = (SlotName(vec![1]), Disk::default());
    let mut serve = |request| disk.serve(&request, Fate::Answered).unwrap();
    let ballot = |epoch, round| Ballot {
        epoch,
        round,
        tag: 0,
    };
    let vote = Some(Vote {
        ballot: ballot(1, 0),
        value: vec![1],
    });
    let copy = |is_last| {
        let pass = Pass {
            epoch: 2,
            copy: 0,
            number: 0,
            is_last,
        };
        Request::Copy(
            pass,
            vec![(
                name.clone(),
                Slot {
                    vote: vote.clone(),
                    ..Slot::default()
                },
            )],
        )
    };
    let prepare = |epoch| Request::Prepare(name.clone(), ballot(epoch, 1));
    serve(prepare(1));
    assert_eq!(serve(copy(false)), Reply::Copied(vec![0]));
    assert_eq!(serve(prepare(1)), Reply::Promised(None));
    assert_eq!(serve(copy(true)), Reply::Copied(vec![]));
    assert_eq!(serve(prepare(1)), Reply::Closed);
    assert_eq!(serve(prepare(2)), Reply::Promised(vote));
}

#[test]
#[should_panic(expected = "Copied([])")]
fn a_copy_that_breaks_a_promise_is_found() {
    with(
        ClaimBug::CopyBreaksPromise,
        a_copied_vote_below_a_promise_waits_for_the_last_pass,
    );
}

#[test]
fn requests_and_replies_have_the_same_limit_for_values() {
    for length in [crate::VALUE_BYTES_MAX, crate::VALUE_BYTES_MAX + 1] {
        let vote = Vote {
            ballot: Ballot::default(),
            value: vec![1; length],
        };
        let exchange = Exchange {
            step: 1,
            acceptor: 1,
        };
        for message in [
            Message::Request(
                exchange,
                Request::Accept(SlotName(b"a/b".into()), vote.clone()),
            ),
            Message::Reply(exchange, Reply::Promised(Some(vote))),
        ] {
            let frame = postcard::serialize_with_flavor(&message, vec![FRAME_VERSION]).unwrap();
            assert_eq!(
                decode_frame(&frame).is_ok(),
                length == crate::VALUE_BYTES_MAX
            );
        }
    }
}
