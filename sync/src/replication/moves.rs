//! Keeps the contents of moved files off the links.
//!
//! A short file is part of the value of its key, so its new name needs a write with all its bytes.
//! The sender omits such a content from any message, and names the old key instead. The receiver
//! takes the content from that key or its history, and otherwise asks for the whole message.
//!
//! **Invariant:** a completed message equals the original byte for byte, so merges, versions and
//! stores know nothing of moves.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use meshwork_crdt::Object;
use meshwork_membership::{NodeId, Time};

use crate::file_seal::{InlineContent, inline_contents};
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::message::abridged::{AbridgedMessage, ContentGap, GAPS_MAX, SOURCES_MAX};
use crate::message::mirror::{MirrorStep, PullAnswer};
use crate::message::{DecodeMessage, Message, RejectMessage};
use crate::policy::tokens::Right;
use crate::replication::Replication;
use crate::terms::Terms;

/// The moves that this node knows of, and the messages that it has abridged lately.
#[derive(Debug, Default)]
pub(super) struct FileMoves {
    /// The moves by the hashes of their contents.
    contents: BTreeMap<[u8; 32], MovedContent>,
    originals: VecDeque<OriginalMessage>,
    original_bytes: usize,
    last_id: u64,
}

#[derive(Debug, Default)]
struct MovedContent {
    sources: Vec<Key>,
    until: Time,
}

#[derive(Debug)]
struct OriginalMessage {
    id: u64,
    to: NodeId,
    bytes: Vec<u8>,
    until: Time,
}

/// Maximum number of known moves. Further files travel whole.
const MOVES_MAX: usize = 100_000;
/// The time for which an author remembers a move, because it may be offline.
const OWN_MOVE_LASTS: Duration = Duration::from_hours(24);
/// The same for a receiver, which passes the move on to replicas and mirrors.
const RECEIVED_MOVE_LASTS: Duration = Duration::from_mins(10);

/// The memory and the time for original messages. A later request for one is like a lost message.
const ORIGINAL_BYTES_MAX: usize = 32 << 20;
const ORIGINAL_LASTS: Duration = Duration::from_mins(2);

/// A shorter content costs less than its gap.
const CONTENT_BYTES_MIN: usize = 256;

impl FileMoves {
    fn note(&mut self, hash: [u8; 32], source: &Key, until: Time) {
        if self.contents.len() >= MOVES_MAX && !self.contents.contains_key(&hash) {
            return;
        }

        let moved = self.contents.entry(hash).or_default();
        moved.until = moved.until.max(until);
        if !moved.sources.contains(source) {
            moved.sources.truncate(SOURCES_MAX - 1);
            moved.sources.push(source.clone());
        }
    }

    /// Forgets the moves and the original messages whose time has ended.
    pub(super) fn sweep(&mut self, now: Time) {
        self.contents.retain(|_, it| it.until > now);
        self.trim_originals(now);
    }

    fn trim_originals(&mut self, now: Time) {
        while let Some(oldest) = self.originals.front()
            && (oldest.until <= now || self.original_bytes > ORIGINAL_BYTES_MAX)
        {
            self.original_bytes -= oldest.bytes.len();
            self.originals.pop_front();
        }
    }

    /// Returns the message that is sent to a peer instead of this one.
    pub(super) fn abridge(&mut self, to: NodeId, message: Message, node: &LocalNode) -> Message {
        if self.contents.is_empty()
            || !carries_values(&message)
            || !node.io.peers.speaks(to, Terms::V7)
        {
            return message;
        }

        let original = message.encode();
        let (mut bytes, mut gaps, mut copied) = (Vec::new(), Vec::new(), 0);
        for inline in inline_contents(&original) {
            let sources = self.sources_for(to, &inline, node);
            if sources.is_empty() || gaps.len() == GAPS_MAX {
                continue;
            }
            bytes.extend_from_slice(original.get(copied..inline.at).unwrap_or_default());
            gaps.push(ContentGap {
                after: inline.at - copied,
                hash: inline.hash,
                sources,
            });
            copied = inline.at + inline.bytes.len();
        }
        if gaps.is_empty() {
            return message;
        }
        bytes.extend_from_slice(original.get(copied..).unwrap_or_default());

        self.last_id += 1;
        let id = self.last_id;
        self.original_bytes += original.len();
        self.originals.push_back(OriginalMessage {
            id,
            to,
            bytes: original,
            until: node.io.now + ORIGINAL_LASTS,
        });
        self.trim_originals(node.io.now);
        Message::Abridged(Box::new(AbridgedMessage { id, bytes, gaps }))
    }

    /// Returns the earlier keys of a content that a peer may learn.
    fn sources_for(&self, peer: NodeId, inline: &InlineContent<'_>, node: &LocalNode) -> Vec<Key> {
        let moved = self.contents.get(&inline.hash);
        let moved = moved.filter(|_| inline.bytes.len() >= CONTENT_BYTES_MIN && inline.is_intact());
        let sources = moved.into_iter().flat_map(|it| &it.sources);
        let readable = sources.filter(|it| node.policies.rights.allow(&peer, Right::Read, it));
        readable.cloned().collect()
    }

    /// Sends a message again with all its contents.
    pub(super) fn send_original(&mut self, to: NodeId, id: u64, node: &mut LocalNode) {
        let mut originals = self.originals.iter();
        let found = originals.position(|it| (it.id, it.to) == (id, to));
        let Some(OriginalMessage { bytes, .. }) = found.and_then(|at| self.originals.remove(at))
        else {
            return;
        };

        self.original_bytes -= bytes.len();
        let gaps = Vec::new();
        let whole = AbridgedMessage { id, bytes, gaps };
        node.io.send(to, Message::Abridged(Box::new(whole)));
    }
}

/// Whether a message has values, and may arrive later than the messages after it.
fn carries_values(message: &Message) -> bool {
    if let Message::Mirror(step) = message {
        return matches!(*step.0, MirrorStep::Answer(_, PullAnswer::Fetched(_)));
    }
    matches!(
        message,
        Message::Push { .. } | Message::Got { last: true, .. }
    )
}

impl Replication {
    /// Notes that the next write of a file with this hash has the content of the file `source`.
    #[doc(hidden)]
    pub fn note_file_move(&mut self, hash: [u8; 32], source: &Key) {
        let until = self.node.io.now + OWN_MOVE_LASTS;
        self.moves.note(hash, source, until);
    }

    /// Completes a message and handles it, or asks for the whole message.
    pub(super) fn receive_abridged(
        &mut self,
        from: NodeId,
        abridged: &AbridgedMessage,
    ) -> Result<(), RejectMessage> {
        let (mut bytes, mut rest) = (Vec::new(), abridged.bytes.as_slice());
        for gap in &abridged.gaps {
            let before;
            (before, rest) = rest
                .split_at_checked(gap.after)
                .ok_or(DecodeMessage::Malformed)?;
            let Some(content) = self.content_for(from, gap) else {
                let id = abridged.id;
                self.node.io.send(from, Message::AskOriginal { id });
                return Ok(());
            };
            bytes.extend_from_slice(before);
            bytes.extend_from_slice(&content);
        }
        bytes.extend_from_slice(rest);

        let message = Message::decode(&bytes)?;
        if !carries_values(&message) {
            return Err(DecodeMessage::Malformed.into());
        }
        self.receive(from, message)
    }

    /// Finds an omitted content, and remembers its move.
    fn content_for(&mut self, from: NodeId, gap: &ContentGap) -> Option<Vec<u8>> {
        // A hash is no permission: the sender could read the completed value afterwards.
        let rights = &self.node.policies.rights;
        let sources = gap.sources.iter();
        let sources = Vec::from_iter(sources.filter(|it| rights.allow(&from, Right::Read, it)));
        let content = sources
            .iter()
            .find_map(|source| self.content_at(source, &gap.hash))?;

        let until = self.node.io.now + RECEIVED_MOVE_LASTS;
        for source in sources {
            self.moves.note(gap.hash, source, until);
        }
        Some(content)
    }

    /// Returns a content that a key has, or has had last.
    fn content_at(&mut self, key: &Key, hash: &[u8; 32]) -> Option<Vec<u8>> {
        let (node, position) = (&mut self.node, key.position());
        let within = |object: &Object| {
            let values = object.as_register()?.siblings();
            let mut contents = values.flat_map(|(_, _, value)| inline_contents(value).next());
            let found = contents.find(|it| it.hash == *hash && it.is_intact())?;
            Some(found.bytes.to_vec())
        };

        // The deletion of the old key may have arrived first. Until it is durable, the store has
        // the old state, and afterwards the history has it.
        let shown = self.cache.shown(&position, node).ok();
        shown
            .and_then(|(object, _)| within(&object))
            .or_else(|| within(&*node.storage.durable(&position, &node.io).ok()?))
            .or_else(|| within(&node.history.last_state(key, &node.io)?))
    }
}
