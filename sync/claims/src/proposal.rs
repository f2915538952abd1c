//! The two phases of one ballot, without timers.

use std::collections::{BTreeMap, BTreeSet};

use crate::Epoch;
use crate::epoch::majority;
use crate::message::{Ballot, Reply, Request, SlotName, Vote};
use crate::planted::{ClaimBug, planted};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Proposal {
    pub(crate) ballot: Ballot,
    /// The value of the second phase, once it has begun.
    value: Option<Vec<u8>>,
    /// The acceptors that have promised, or in the second phase accepted.
    agreed: BTreeSet<u64>,
    votes: BTreeMap<u64, Vote>,
    lost: BTreeSet<u64>,
    /// The only acceptor that has promised, until another has accepted the [`Request::Offer`].
    witness: Option<u64>,
}

/// The effect of a reply.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum ProposalStep {
    Wait,
    /// A majority has promised, so [`Proposal::choose`] can begin the second phase.
    Promised,
    /// An acceptor has taken the offer, so all may accept its value.
    Taken,
    Decided(Vec<u8>),
    /// An acceptor has promised this round to a competitor. The others may still be a majority.
    Outbid(u64),
    /// No majority has an intact slot.
    Damaged,
}

impl Proposal {
    pub(crate) const fn new(ballot: Ballot) -> Self {
        Self {
            ballot,
            value: None,
            agreed: BTreeSet::new(),
            votes: BTreeMap::new(),
            lost: BTreeSet::new(),
            witness: None,
        }
    }

    /// Returns the request of the present phase.
    pub(crate) fn request(&self, name: SlotName) -> Request {
        let ballot = self.ballot;
        match (self.value.clone(), self.witness) {
            (None, _) => Request::Prepare(name, ballot),
            (Some(value), None) => Request::Accept(name, Vote { ballot, value }),
            (Some(value), Some(witness)) => Request::Offer(name, Vote { ballot, value }, witness),
        }
    }

    /// Whether one further promise without a vote would leave the value free, so that
    /// [`choose`](Self::choose) can begin an offer.
    pub(crate) fn can_offer(&self, epoch: &Epoch) -> bool {
        let is_free = self.value.is_none() && self.votes.is_empty();
        is_free && self.agreed.len() == 1 && majority(&epoch.acceptors) == 2
    }

    /// Handles a reply to either request of this ballot.
    pub(crate) fn handle(&mut self, epoch: &Epoch, acceptor: u64, reply: Reply) -> ProposalStep {
        let needed = majority(&epoch.acceptors);
        let (vote, outbid) = match (reply, &self.value) {
            (Reply::Promised(vote), None) => (vote, None),
            (Reply::Stored, Some(_)) => (None, None),
            (Reply::Refused(slot), _) if slot.is_lost => {
                self.lost.insert(acceptor);
                let is_hopeless = self.lost.len() + needed > epoch.acceptors.len();
                return if is_hopeless {
                    ProposalStep::Damaged
                } else {
                    ProposalStep::Wait
                };
            }
            (Reply::Refused(slot), value) => (
                slot.vote.filter(|_| value.is_none()),
                Some(slot.promised.round),
            ),
            _ => return ProposalStep::Wait,
        };
        if let Some(vote) = vote.filter(|vote| self.votes.get(&acceptor) < Some(vote)) {
            // The same vote at a majority is a decision, unless a change of epoch has copied it there.
            let same = self
                .votes
                .values()
                .filter(|it| it.ballot == vote.ballot)
                .count()
                + 1;
            if same >= needed && vote.ballot.epoch == epoch.number {
                return ProposalStep::Decided(vote.value);
            }
            self.votes.insert(acceptor, vote);
        }
        if let Some(round) = outbid {
            return ProposalStep::Outbid(round);
        }
        self.agreed.insert(acceptor);
        if self.witness.take().is_some() {
            return ProposalStep::Taken;
        }
        match self.agreed.len() >= needed {
            true => self
                .value
                .clone()
                .map_or(ProposalStep::Promised, ProposalStep::Decided),
            false => ProposalStep::Wait,
        }
    }

    /// Begins the second phase, and returns its value: that of the highest vote, or else `own`.
    ///
    /// A published value was decided, so it overrides the incomplete votes from before a recovery.
    pub(crate) fn choose(&mut self, epoch: &Epoch, own: &[u8], published: Option<&[u8]>) -> &[u8] {
        self.witness = self
            .agreed
            .first()
            .copied()
            .filter(|_| self.can_offer(epoch));
        let highest = std::mem::take(&mut self.votes).into_values().max();
        let value = match highest.filter(|_| !planted(ClaimBug::VoteIgnored)) {
            Some(vote) if vote.ballot.epoch >= epoch.recovered_at || published.is_none() => {
                vote.value
            }
            Some(_) | None => published.unwrap_or(own).to_vec(),
        };
        self.agreed.clear();
        self.value.insert(value)
    }
}
