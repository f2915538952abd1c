//! The outputs of the core, and the messages that it collects into frames.

use std::collections::{BTreeMap, VecDeque};
use std::mem::take;
use std::time::Duration;

use meshwork_membership::{NodeId, Time};
use meshwork_sync::{Batch, Key, LinkFlow, LinkFlows, RequestId};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use crate::message::{Exchange, FRAME_VERSION, Message, Request};
use crate::{Acceptors, ClaimDone, ClaimError};

/// An output for the node to carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimsOutput {
    /// Send a frame. It may be lost.
    Send(NodeId, Vec<u8>),
    /// Store a batch durably, and report the outcome. One batch at most is in progress.
    Store(Batch),
    /// A request has finished.
    Done(RequestId, Result<ClaimDone, ClaimError>),
    /// Write this decided value to a quorum of the key's replicas, for the claim of another member.
    /// Report the outcome to [`Claims::handle_published`](crate::Claims::handle_published).
    Publish(RequestId, Key, Vec<u8>),
    /// Read the record of the epoch from the strong group, linearizably.
    ReadRecord,
    /// Replace that record if it is unchanged.
    SwapRecord {
        /// The record that was read.
        old: Option<Vec<u8>>,
        /// The new record.
        new: Vec<u8>,
    },
}

/// The surroundings that the parts of the core share.
#[derive(Debug)]
pub(crate) struct Outbox {
    pub(crate) me: NodeId,
    pub(crate) now: Time,
    pub(crate) rng: ChaCha8Rng,
    /// The connected members that know claims, with the times of their connections.
    pub(crate) peers: BTreeMap<NodeId, Time>,
    pub(crate) flows: LinkFlows,
    /// The claims of other members, with their senders and tags.
    pub(crate) delegated: BTreeMap<RequestId, (NodeId, u64, Key)>,
    /// The messages of this node to itself.
    pub(crate) own: VecDeque<Message>,
    pub(crate) outputs: VecDeque<ClaimsOutput>,
    frames: BTreeMap<NodeId, Vec<u8>>,
}

/// With one more message, a frame of this size still travels on the stream for short frames.
const FRAME_BYTES: usize = 32 << 10;

impl Outbox {
    pub(crate) fn new(me: NodeId, seed: u64, now: Time) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        // Other cores of the node use stream 0 of this seed.
        rng.set_stream(1);
        Self {
            me,
            now,
            rng,
            peers: BTreeMap::new(),
            flows: LinkFlows([(me, LinkFlow::default())].into()),
            delegated: BTreeMap::new(),
            own: VecDeque::new(),
            outputs: VecDeque::new(),
            frames: BTreeMap::new(),
        }
    }

    pub(crate) fn reaches(&self, node: &NodeId) -> bool {
        *node == self.me || self.peers.contains_key(node)
    }

    pub(crate) fn majority_flow(&self, acceptors: &Acceptors) -> LinkFlow {
        self.flows.majority(acceptors.values()).unwrap_or_default()
    }

    /// Whether a request from the time `sent`, or its answer, may still be in the backlog of a link.
    pub(crate) fn holds_up(&self, node: &NodeId, sent: Time) -> bool {
        let silent_at = self
            .flows
            .of(node)
            .silent_at(Time::ZERO, Duration::from_millis(250));
        self.now < silent_at && self.peers.get(node).is_some_and(|since| *since < sent)
    }

    /// Returns the nearest other acceptor, if the majority is distant.
    pub(crate) fn distant_acceptor(&self, acceptors: &Acceptors) -> Option<NodeId> {
        let others = acceptors.values().filter(|it| self.peers.contains_key(it));
        let is_fit = self.majority_flow(acceptors).round_trip >= LinkFlow::LOCAL;
        others
            .filter(|_| is_fit)
            .min_by_key(|it| self.flows.of(it).round_trip)
            .copied()
    }

    pub(crate) fn send(&mut self, to: NodeId, message: Message) {
        if to == self.me {
            self.own.push_back(message);
        } else if self.peers.contains_key(&to) {
            let frame = self.frames.entry(to).or_insert_with(|| vec![FRAME_VERSION]);
            *frame = postcard::serialize_with_flavor(&message, take(frame))
                .expect("a vector takes any number of bytes");
            if frame.len() > FRAME_BYTES {
                self.outputs.extend(
                    self.frames
                        .remove(&to)
                        .map(|frame| ClaimsOutput::Send(to, frame)),
                );
            }
        }
    }

    pub(crate) fn request(&mut self, acceptors: &Acceptors, step: u64, request: &Request) {
        for (&acceptor, &node) in acceptors {
            if matches!(request, Request::Offer(.., witness) if *witness == acceptor) {
                continue;
            }
            self.send(
                node,
                Message::Request(Exchange { step, acceptor }, request.clone()),
            );
        }
    }

    pub(crate) fn finish(&mut self, id: RequestId, result: Result<ClaimDone, ClaimError>) {
        match (self.delegated.get(&id).cloned(), result) {
            (None, result) => self.outputs.push_back(ClaimsOutput::Done(id, result)),
            (Some((.., key)), Ok(ClaimDone::Decided(value))) => self
                .outputs
                .push_back(ClaimsOutput::Publish(id, key, value)),
            (Some((to, tag, _)), result) => {
                self.delegated.remove(&id);
                let done = match result {
                    Ok(ClaimDone::Published(value, dot)) => Some((value, dot)),
                    Ok(_) | Err(_) => None,
                };
                self.send(to, Message::Delegated(tag, done));
            }
        }
    }

    pub(crate) fn close_frames(&mut self) {
        self.outputs.extend(
            take(&mut self.frames)
                .into_iter()
                .map(|(to, frame)| ClaimsOutput::Send(to, frame)),
        );
    }
}
