//! The outputs of the core, and the messages that it collects into frames.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem::take;

use meshwork_membership::{NodeId, Time};
use meshwork_sync::{Batch, RequestId};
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
    /// The connected members that know claims.
    pub(crate) peers: BTreeSet<NodeId>,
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
            peers: BTreeSet::new(),
            own: VecDeque::new(),
            outputs: VecDeque::new(),
            frames: BTreeMap::new(),
        }
    }

    pub(crate) fn reaches(&self, node: &NodeId) -> bool {
        *node == self.me || self.peers.contains(node)
    }

    pub(crate) fn send(&mut self, to: NodeId, message: Message) {
        if to == self.me {
            self.own.push_back(message);
        } else if self.peers.contains(&to) {
            let frame = self.frames.entry(to).or_insert_with(|| vec![FRAME_VERSION]);
            *frame = postcard::to_extend(&message, take(frame))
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
            self.send(
                node,
                Message::Request(Exchange { step, acceptor }, request.clone()),
            );
        }
    }

    pub(crate) fn finish(&mut self, id: RequestId, result: Result<ClaimDone, ClaimError>) {
        self.outputs.push_back(ClaimsOutput::Done(id, result));
    }

    pub(crate) fn close_frames(&mut self) {
        self.outputs.extend(
            take(&mut self.frames)
                .into_iter()
                .map(|(to, frame)| ClaimsOutput::Send(to, frame)),
        );
    }
}
