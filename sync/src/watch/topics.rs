//! Messages to the present subscribers of a topic, such as presence, cursors, and news that is
//! outdated after a second.
//!
//! Members forward these messages and do not store them. A subscriber that is offline, or loses its
//! link at the moment, does not receive them.

use std::collections::{BTreeSet, VecDeque};

use meshwork_membership::{NodeId, Time};

use crate::io::Io;
use crate::key::Key;
use crate::message::Message;
use crate::message::published::Published;
use crate::output::Output;
use crate::policy::Policies;
use crate::policy::tokens::Right;
use crate::watch::Watch;

/// The reason why a message was not published.
///
/// No subscriber has received it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PublishError {
    /// The message is too long. The caller is at fault.
    #[error(
        "a message can have up to {} bytes, and this one has {bytes}: write longer data under a key",
        Published::BYTES_MAX
    )]
    TooLong {
        /// The length of the message.
        bytes: usize,
    },
    /// This node may not write keys with this name, so that other nodes would ignore its message.
    #[error("this node may only {may}")]
    NotAllowed {
        /// The rights of this node.
        may: String,
    },
    /// The maximum amount of messages for this second is reached.
    #[error("too much is published at once; try again in a second")]
    Busy,
}

/// The messages that were received lately, so that none is forwarded twice.
#[derive(Debug, Default)]
pub(super) struct Topics {
    heard: BTreeSet<(NodeId, u64)>,
    order: VecDeque<(NodeId, u64)>,
    /// The start of the present second, and the number of bytes forwarded in it.
    second: (Time, usize),
}

/// Maximum number of remembered messages. It exceeds the number of messages in transit at any time.
const HEARD_MAX: usize = 16_384;

/// Maximum number of bytes that a node forwards in a second.
const BYTES_A_SECOND: usize = 4 << 20;

/// The number of bytes that each message counts in addition to its length.
const OVERHEAD: usize = 256;

impl Topics {
    /// Whether a message is new, and within the limit for this second. If so, it is remembered.
    fn take(&mut self, now: Time, published: &Published) -> bool {
        let name = (published.origin, published.number);
        if self.heard.contains(&name) || !self.has_time(now, published.bytes.len()) {
            return false;
        }
        self.heard.insert(name);
        self.order.push_back(name);
        if self.order.len() > HEARD_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.heard.remove(&oldest);
        }
        true
    }

    fn has_time(&mut self, now: Time, bytes: usize) -> bool {
        let (began, spent) = &mut self.second;
        if now.since(*began) >= core::time::Duration::from_secs(1) {
            (*began, *spent) = (now, 0);
        }
        *spent += bytes + OVERHEAD;
        *spent <= BYTES_A_SECOND
    }
}

impl Watch {
    pub(crate) fn publish(
        &mut self,
        topic: Key,
        bytes: Vec<u8>,
        io: &mut Io,
        policies: &Policies,
    ) -> Result<(), PublishError> {
        if bytes.len() > Published::BYTES_MAX {
            let bytes = bytes.len();
            return Err(PublishError::TooLong { bytes });
        }
        let allowed = policies.rights.check(&io.me, Right::Write, &topic);
        allowed.map_err(|may| PublishError::NotAllowed { may })?;
        let published = Published {
            origin: io.me,
            // The number is also greater than those from before the last restart.
            number: io.next_stamp().to_bits(),
            topic,
            bytes,
        };
        match self.pass_on(published, None, io, policies) {
            true => Ok(()),
            false => Err(PublishError::Busy),
        }
    }

    pub(crate) fn receive_published(
        &mut self,
        from: NodeId,
        published: Published,
        io: &mut Io,
        policies: &Policies,
    ) {
        // The sender is not at fault if the message was received before, or exceeds the limit for
        // this second.
        self.pass_on(published, Some(from), io, policies);
    }

    /// Delivers a message to the applications on this node, and forwards it to all peers except the
    /// sender.
    fn pass_on(
        &mut self,
        published: Published,
        from: Option<NodeId>,
        io: &mut Io,
        policies: &Policies,
    ) -> bool {
        if !self.topics.take(io.now, &published) {
            return false;
        }
        let peers = io.peers.near_peers().into_iter();
        let hears = |peer: &NodeId| {
            Some(*peer) != from && policies.rights.allow(peer, Right::Read, &published.topic)
        };
        for peer in peers.filter(hears).collect::<Vec<_>>() {
            io.send(peer, Message::Published(published.clone()));
        }
        io.output(Output::Published(published));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn published(number: u64, length: usize) -> Published {
        Published {
            origin: NodeId::from_bytes([1; 32]),
            number,
            topic: Key::parse("notes/here").unwrap(),
            bytes: vec![0; length],
        }
    }

    #[test]
    fn nothing_is_passed_on_twice_and_memory_of_it_is_bounded() {
        let mut topics = Topics::default();
        assert!(topics.take(Time(0), &published(1, 1)));
        assert!(!topics.take(Time(0), &published(1, 1)));
        for number in 2..HEARD_MAX as u64 + 10 {
            topics.take(Time(number * 1_000_000), &published(number, 1));
        }
        assert_eq!(
            (topics.heard.len(), topics.order.len()),
            (HEARD_MAX, HEARD_MAX)
        );
    }

    #[test]
    fn a_flood_is_cut_off_until_the_next_second() {
        let mut topics = Topics::default();
        let long = |number| published(number, Published::BYTES_MAX);
        let taken = (0..1_000).filter(|number| topics.take(Time(5), &long(*number)));
        assert_eq!(
            taken.count(),
            BYTES_A_SECOND / (Published::BYTES_MAX + OVERHEAD)
        );
        assert!(topics.take(Time(1_000_005), &long(2_000)));
    }
}
