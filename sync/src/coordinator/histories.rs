//! Queries for superseded states, which all replicas of a key answer.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use meshwork_dht::Partition;
use meshwork_membership::{NodeId, Time};

use crate::coordinator::Coordinator;
use crate::history::gaps::OPEN_END;
use crate::history::keeping::AT_ONCE;
use crate::history::reading::ANSWER_MAX;
use crate::io::Io;
use crate::io::journal::Due;
use crate::io::timers::Timer;
use crate::local_node::LocalNode;
use crate::message::history::{HistoryAnswer, HistoryOf, HistoryPage, HistoryQuestion};
use crate::message::{Message, RejectMessage};
use crate::output::Output;
use crate::policy::tokens::Right;
use crate::request::{ReadError, RequestId};
use crate::terms::Terms;

/// Queries in progress.
#[derive(Debug, Default)]
pub(super) struct Histories {
    own: BTreeMap<u64, PendingHistory>,
    /// Queries that wait until the disk has everything from before them, each with the batch that
    /// it waits for. This node queries itself like a peer.
    received: VecDeque<(u64, NodeId, HistoryQuestion)>,
}

#[derive(Debug)]
struct PendingHistory {
    request: RequestId,
    of: HistoryOf,
    waiting: BTreeSet<NodeId>,
    page: HistoryPage,
    /// For a listing, the nodes that together must have the whole history.
    responsible: BTreeSet<NodeId>,
    /// Whether this node has just joined and reaches no other one. It then cannot know that there
    /// are no states.
    is_newcomer: bool,
    deadline: Time,
}

/// Maximum number of queries of applications in progress. Twice as many queries may wait for the
/// disk.
const PENDING_MAX: usize = 256;

impl Coordinator {
    pub(crate) fn history(
        &mut self,
        id: RequestId,
        of: HistoryOf,
        timeout: Duration,
        node: &mut LocalNode,
    ) {
        if let Err(error) = self.admit_history(&of, node) {
            let result = Err(error);
            return node.io.output(Output::History { id, result });
        }
        let others = others_with_history(&of, node);
        let is_whole = || Partition::all().all(|partition| node.holdings.is_complete(partition));
        let is_newcomer = others.is_empty() && node.storage.index.len() == 0 && !is_whole();
        let (asked, silent): (BTreeSet<NodeId>, BTreeSet<NodeId>) = others
            .into_iter()
            .partition(|peer| node.io.is_connected(peer));
        let question = HistoryQuestion {
            id: node.io.next_id(),
            of: of.clone(),
        };
        let writers = &former_writers(&of, node) - &asked;
        let deadline = node.io.now + timeout;
        node.io.set_timer(deadline, Timer::Asked(question.id));
        let pending = PendingHistory {
            request: id,
            responsible: responsible_for(&of, node),
            of,
            waiting: asked.iter().copied().chain([node.io.me]).collect(),
            page: HistoryPage {
                silent,
                ..HistoryPage::default()
            },
            is_newcomer,
            deadline,
        };
        self.histories.own.insert(question.id, pending);
        for peer in asked.into_iter().chain(writers) {
            node.io.send(peer, Message::AskHistory(question.clone()));
        }
        self.take_history_question(node.io.me, question, node);
    }

    fn admit_history(&self, of: &HistoryOf, node: &LocalNode) -> Result<(), ReadError> {
        if node.policies.is_strong(of.namespace()) {
            let namespace = of.namespace().to_owned();
            return Err(ReadError::Strong { namespace });
        }
        if !node.policies.may_ask_history(&node.io.me, of) {
            let may = node.policies.rights.in_words(&node.io.me);
            return Err(ReadError::NotAllowed { may });
        }
        match self.histories.own.len() < PENDING_MAX {
            true => Ok(()),
            false => Err(ReadError::Busy),
        }
    }

    /// Accepts the query of a peer. It is answered once the disk has everything from before it.
    pub(crate) fn receive_history_question(
        &mut self,
        from: NodeId,
        question: HistoryQuestion,
        node: &mut LocalNode,
    ) -> Result<(), RejectMessage> {
        if self.histories.received.len() >= 2 * PENDING_MAX {
            return Err(RejectMessage::OverLimit { what: "history" });
        }
        self.take_history_question(from, question, node);
        Ok(())
    }

    fn take_history_question(
        &mut self,
        from: NodeId,
        question: HistoryQuestion,
        node: &mut LocalNode,
    ) {
        if let Some(key) = question.of.key() {
            node.history
                .store_pending(&key.position(), &mut node.io, &node.policies);
        }
        let batch = node.io.journal.latest();
        let received = &mut self.histories.received;
        received.push_back((batch, from, question));
        self.answer_histories(node);
    }

    /// Answers the queries that no longer have to wait. While the disk takes no batches, the
    /// answers only contain durable records.
    pub(crate) fn answer_histories(&mut self, node: &mut LocalNode) {
        while let Some((batch, _, _)) = self.histories.received.front() {
            if !node.io.journal.is_durable(*batch) && !node.io.journal.is_stuck() {
                break;
            }
            let Some((_, from, question)) = self.histories.received.pop_front() else {
                break;
            };
            let page = match node.history.history_here(
                &question.of,
                &mut node.io,
                &node.policies,
                &node.holdings,
            ) {
                Ok(Some(page)) => page,
                // No answer is better than a wrong one.
                Ok(None) => continue,
                Err(error) => {
                    node.io.store_broke(error);
                    continue;
                }
            };
            let id = question.id;
            if from == node.io.me {
                self.take_history(from, id, page, node);
            } else {
                let is_listing = question.of.key().is_none();
                let message = if is_listing && node.io.peers.speaks(from, Terms::V8) {
                    Message::DeletedKeys {
                        complete_since_ms: page.complete_since_ms,
                        lost_until_ms: page.lost_until_ms,
                        answer: Box::new(HistoryAnswer { id, page }),
                    }
                } else {
                    Message::History(HistoryAnswer { id, page })
                };
                let answer = Output::Send { to: from, message };
                // A purge has only happened once it is durable.
                match matches!(question.of, HistoryOf::Purge { .. }) {
                    true => node.io.journal.hold(answer),
                    false => node.io.output(answer),
                }
            }
        }
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "two messages are answers")]
    pub(crate) fn receive_history(
        &mut self,
        from: NodeId,
        message: Message,
        node: &mut LocalNode,
    ) -> Result<(), RejectMessage> {
        let HistoryAnswer { id, page } = match message {
            Message::History(mut answer) => {
                answer.page.complete_since_ms = OPEN_END;
                answer
            }
            Message::DeletedKeys {
                mut answer,
                complete_since_ms,
                lost_until_ms,
            } => {
                answer.page.complete_since_ms = complete_since_ms;
                answer.page.lost_until_ms = lost_until_ms;
                *answer
            }
            _ => return Err(RejectMessage::Unasked),
        };

        if page.versions.len() > ANSWER_MAX || page.deleted.len() > AT_ONCE {
            return Err(RejectMessage::OverLimit { what: "history" });
        }
        if !node.io.was_drawn(id) {
            return Err(RejectMessage::Unasked);
        }
        self.take_history(from, id, page, node);
        Ok(())
    }

    fn take_history(&mut self, from: NodeId, id: u64, mut page: HistoryPage, node: &mut LocalNode) {
        // A late answer to a query that has ended is no error.
        let Some(pending) = self.histories.own.get_mut(&id) else {
            return;
        };
        if !pending.responsible.contains(&from) {
            // The small disk of a laptop says nothing about the history on the servers.
            page.complete_since_ms = 0;
            page.lost_until_ms = None;
        }
        if pending.waiting.remove(&from) {
            pending.page.merge(page);
        }
        if pending.waiting.is_empty() {
            self.end_history(id, node);
        }
    }

    /// Handles the loss of a peer: queries no longer wait for its answer.
    pub(crate) fn ask_history_without(&mut self, peer: NodeId, node: &mut LocalNode) {
        let asked = &mut self.histories;
        asked.received.retain(|(_, from, _)| *from != peer);
        let mut over = Vec::new();
        for (id, pending) in &mut asked.own {
            if pending.waiting.remove(&peer) {
                pending.page.silent.insert(peer);
                over.extend(pending.waiting.is_empty().then_some(*id));
            }
        }
        for id in over {
            self.end_history(id, node);
        }
    }

    pub(super) fn postpone_history(&mut self, id: u64, io: &Io) -> Option<Time> {
        let pending = self.histories.own.get_mut(&id)?;
        let (since, patience) = *self.open_ended.get(&pending.request)?;
        pending.deadline = io.silent_later(&pending.waiting, since, patience)?;
        Some(pending.deadline)
    }

    /// Ends a query, and returns the answers that have arrived.
    pub(crate) fn end_history(&mut self, id: u64, node: &mut LocalNode) {
        let Some(mut pending) = self.histories.own.remove(&id) else {
            return;
        };
        node.io.cancel_timer(pending.deadline, Timer::Asked(id));
        pending.page.silent.append(&mut pending.waiting);
        pending.page.finish();

        let responsible = &pending.responsible;
        let is_answered = !responsible.is_empty() && responsible.is_disjoint(&pending.page.silent);
        if pending.of.key().is_none() && !is_answered {
            pending.page.complete_since_ms = OPEN_END;
        }

        let id = pending.request;
        let result = match pending.is_newcomer {
            true => Err(ReadError::NotHere),
            false => Ok(pending.page),
        };
        let answer = Output::History { id, result };
        match pending.of {
            HistoryOf::Purge { .. } => {
                let (deadline, needs) = (pending.deadline, node.io.journal.latest());
                node.io.answer(needs, Due { deadline, needs }, answer);
            }
            HistoryOf::Key { .. } | HistoryOf::Version { .. } | HistoryOf::Deleted { .. } => {
                node.io.output(answer);
            }
        }
    }
}

/// The peers that receive a purge because they may have kept a late renewal. The purge does not wait
/// for them.
fn former_writers(of: &HistoryOf, node: &LocalNode) -> BTreeSet<NodeId> {
    let HistoryOf::Purge { key } = of else {
        return BTreeSet::new();
    };
    let peers = node.io.peers.links.keys().copied();
    peers
        .filter(|it| node.policies.rights.allow(it, Right::Write, key))
        .collect()
}

/// The nodes that decide whether a listing is complete. Laptops do not count beside servers, because
/// the servers have each key.
fn responsible_for(of: &HistoryOf, node: &LocalNode) -> BTreeSet<NodeId> {
    if of.key().is_some() {
        return BTreeSet::new();
    }

    let placement = node.holdings.placement();
    let servers = placement.servers();
    let replicas = placement.nodes();
    let replicas = replicas.filter(|it| !placement.held_by(*it).is_empty());
    replicas
        .filter(|it| servers.is_empty() || servers.contains(it))
        .collect()
}

/// The other nodes that may have an answer to the query.
fn others_with_history(of: &HistoryOf, node: &LocalNode) -> BTreeSet<NodeId> {
    let mut nodes: BTreeSet<NodeId> = match of.key() {
        Some(key) => node.holdings.others(key.position().partition()),
        None => node.holdings.placement().nodes().collect(),
    };
    nodes.remove(&node.io.me);
    // A node that has just joined does not know the placement. It queries all members that it
    // reaches.
    if nodes.is_empty() {
        let peers = node.io.peers.links.keys().copied();
        nodes.extend(peers.filter(|peer| !node.policies.rights.are_limited(peer)));
    }
    nodes
}
