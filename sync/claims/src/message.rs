//! The messages between proposers and acceptors. A frame is a version byte and messages in postcard.

use meshwork_crdt::Dot;
use meshwork_sync::Key;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{Epoch, PublishedValue, VALUE_BYTES_MAX};

/// The number of an attempt. The random tag tells proposers apart.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(crate) struct Ballot {
    pub(crate) epoch: u64,
    pub(crate) round: u64,
    pub(crate) tag: u64,
}

/// An accepted value. Votes are ordered by their ballots.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Vote {
    pub(crate) ballot: Ballot,
    #[serde(with = "serde_bytes")]
    pub(crate) value: Vec<u8>,
}

/// A key as `namespace/name`, in the order of the store.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct SlotName(#[serde(with = "serde_bytes")] pub(crate) Vec<u8>);

/// The record of one key at one acceptor.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Slot {
    pub(crate) promised: Ballot,
    pub(crate) vote: Option<Vote>,
    /// Whether damage may have taken a later vote. Such a slot counts for no majority.
    pub(crate) is_lost: bool,
}

/// The slots with votes in a range of names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct SlotPage {
    pub(crate) slots: Vec<(SlotName, Slot)>,
    /// The last name of the range, or `None` if no slot follows.
    pub(crate) until: Option<SlotName>,
    /// The latest recovery that has written to the acceptor, even if it was interrupted.
    pub(crate) recovered_at: u64,
}

/// One pass of a live copy. Pass 0 has all slots, and a later pass the slots that have changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Pass {
    /// The next epoch.
    pub(crate) epoch: u64,
    /// The random id of the copy.
    pub(crate) copy: u64,
    pub(crate) number: u8,
    /// Whether the pass closes the old epoch.
    pub(crate) is_last: bool,
}

/// A request to an acceptor. It may be repeated.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Request {
    Prepare(SlotName, Ballot),
    Accept(SlotName, Vote),
    /// Closes all epochs before this one, and returns the next page. In a recovery, any store answers.
    Read {
        epoch: u64,
        after: Option<SlotName>,
        is_recovery: bool,
    },
    /// Stores votes for an epoch that is not open yet.
    Write {
        epoch: u64,
        recovered_at: u64,
        slots: Vec<(SlotName, Slot)>,
    },
    /// Both phases at once, if the slot has no other vote. The named acceptor has promised without a
    /// vote, and forms a majority with the recipient. Since version 5.
    Offer(SlotName, Vote, u64),
    /// The `Read` of a live copy. Since version 5.
    Scan {
        pass: Pass,
        after: Option<SlotName>,
        is_recovery: bool,
    },
    /// The `Write` of a live copy. It keeps the promises of an open epoch. Since version 5.
    Copy(Pass, Vec<(SlotName, Slot)>),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Reply {
    Promised(Option<Vote>),
    /// The acceptor has stored the vote or the page.
    Stored,
    /// The slot has a higher promise, or is lost.
    Refused(Slot),
    /// The acceptor has seen a later epoch.
    Closed,
    Page(SlotPage),
    /// A page of a live copy, with the id of the acceptor's journal.
    Scanned(u64, SlotPage),
    /// The acceptor has stored the page, but defers the votes at these indexes to the last pass.
    Copied(Vec<usize>),
    /// The acceptor has lost a slot of the page, which only a `Write` repairs.
    Damaged,
}

/// Identifies a request to one acceptor, and its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Exchange {
    pub(crate) step: u64,
    pub(crate) acceptor: u64,
}

/// The reason to ask the voters for a later epoch. Each reason includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Demand {
    /// The sender may have missed an epoch.
    Latest,
    /// The sender is an acceptor, and a change of its epoch has begun, or it was rolled back.
    Renewal,
    /// An operator has given up the unreachable acceptors.
    Recovery,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Message {
    Request(Exchange, Request),
    Reply(Exchange, Reply),
    /// Asks for an epoch after this one.
    Ask(u64, Demand),
    /// An epoch that the strong group has committed.
    Epoch(Epoch),
    /// Asks an acceptor to decide a claim and to write its key. Since version 5.
    Delegate(SlotName, Vote, PublishedValue),
    /// The answer for the ballot with this tag: the decided value and its write, or `None` if the
    /// recipient has to propose by itself.
    Delegated(u64, Option<(Vec<u8>, Dot)>),
}

/// A frame is malformed, or exceeds a limit. The peer is at fault, and nothing has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a message about claims is malformed")]
pub struct RejectClaims;

/// The first byte of frames. Those of replication are below 0x80, and the strong group uses 0x81.
pub(crate) const FRAME_VERSION: u8 = 0xc1;
pub(crate) const RECORD_VERSION: u8 = 1;
const FRAME_BYTES_MAX: usize = 4 << 20;

/// Whether a frame belongs to claims.
#[must_use]
pub fn is_frame(frame: &[u8]) -> bool {
    frame.first() == Some(&FRAME_VERSION)
}

pub(crate) fn decode_frame(frame: &[u8]) -> Result<Vec<Message>, RejectClaims> {
    let rest = frame
        .strip_prefix(&[FRAME_VERSION])
        .filter(|it| it.len() <= FRAME_BYTES_MAX);
    let (mut rest, mut messages) = (rest.ok_or(RejectClaims)?, Vec::new());
    while !rest.is_empty() {
        let (message, behind): (Message, _) =
            postcard::take_from_bytes(rest).or(Err(RejectClaims))?;
        if !message.is_within_limits() {
            return Err(RejectClaims);
        }
        messages.push(message);
        rest = behind;
    }
    Ok(messages)
}

pub(crate) fn encode_record(record: &impl Serialize) -> Vec<u8> {
    postcard::serialize_with_flavor(record, vec![RECORD_VERSION])
        .expect("a vector takes any number of bytes")
}

pub(crate) fn decode_record<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes(bytes.strip_prefix(&[RECORD_VERSION])?).ok()
}

impl SlotName {
    pub(crate) fn of(key: &Key) -> Self {
        Self([key.namespace().as_bytes(), b"/", key.name()].concat())
    }

    pub(crate) fn key(&self) -> Option<Key> {
        let mut parts = self.0.splitn(2, |byte| *byte == b'/');
        Key::new(str::from_utf8(parts.next()?).ok()?, parts.next()?).ok()
    }
}

impl Request {
    /// Returns the key and the ballot, if a proposer has sent the request.
    pub(crate) const fn proposal(&self) -> Option<(&SlotName, Ballot)> {
        match self {
            Self::Prepare(name, ballot)
            | Self::Accept(name, Vote { ballot, .. })
            | Self::Offer(name, Vote { ballot, .. }, _) => Some((name, *ballot)),
            Self::Read { .. } | Self::Write { .. } | Self::Scan { .. } | Self::Copy(..) => None,
        }
    }
}

impl Message {
    /// Replies have the limits of requests, because later requests repeat their names and values.
    fn is_within_limits(&self) -> bool {
        let name_fits =
            |it: &SlotName| it.0.len() <= Key::NAMESPACE_BYTES_MAX + 1 + Key::NAME_BYTES_MAX;
        let vote_fits = |it: &Vote| it.value.len() <= VALUE_BYTES_MAX;
        let slot_fits =
            |(name, slot): &(SlotName, Slot)| name_fits(name) && slot.vote.iter().all(vote_fits);
        match self {
            Self::Request(_, request) => match request {
                Request::Prepare(name, _) => name_fits(name),
                Request::Accept(name, vote) | Request::Offer(name, vote, _) => {
                    name_fits(name) && vote_fits(vote)
                }
                Request::Read { after, .. } | Request::Scan { after, .. } => {
                    after.iter().all(name_fits)
                }
                Request::Write { slots, .. } | Request::Copy(_, slots) => {
                    slots.iter().all(slot_fits)
                }
            },
            Self::Reply(_, reply) => match reply {
                Reply::Promised(vote) | Reply::Refused(Slot { vote, .. }) => {
                    vote.iter().all(vote_fits)
                }
                Reply::Page(page) | Reply::Scanned(_, page) => {
                    page.slots.iter().all(slot_fits) && page.until.iter().all(name_fits)
                }
                Reply::Stored | Reply::Closed | Reply::Copied(_) | Reply::Damaged => true,
            },
            Self::Delegate(name, vote, published) => {
                name_fits(name)
                    && vote_fits(vote)
                    && published
                        .value()
                        .is_none_or(|it| it.len() <= VALUE_BYTES_MAX)
            }
            Self::Delegated(_, done) => done.iter().all(|(it, _)| it.len() <= VALUE_BYTES_MAX),
            Self::Ask(..) | Self::Epoch(_) => true,
        }
    }
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    claim_messages,
    meshwork_sync::Terms::NEWEST.version,
    [Message]
);
