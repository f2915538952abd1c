//! Lets a long value travel once.
//!
//! One replica, the *source*, answers a read in full. The others withhold a long value and send
//! its version. Such a replica becomes the source if its writes do not arrive otherwise.

use core::time::Duration;

use meshwork_membership::{NodeId, Time};

use crate::coordinator::Coordinator;
use crate::coordinator::reads::pending::{PendingRead, ReadPurpose};
use crate::io::Io;
use crate::local_node::LocalNode;
use crate::message::Message;
use crate::message::flags::{BACKGROUND, BRIEF, BRIEF_BYTES_MAX};

impl PendingRead {
    /// Asks a replica for the writes that this node has not got yet.
    pub(super) fn send_get(&mut self, mut id: u64, peer: NodeId, io: &mut Io) {
        match self.is_background() && io.peers.is_distant(peer) {
            true => id |= BACKGROUND,
            false => io.note_asked(peer, id),
        }
        if self.source != Some(peer) {
            id |= BRIEF;
        }
        self.asked.insert(peer);
        let named = self.merged_version();
        let (key, have) = (self.key.clone(), named.encode());
        self.checked.insert(peer, named);
        io.send(peer, Message::Get { id, key, have });
    }

    fn silent_later(&self, id: u64, patience: Duration, io: &Io) -> Option<Time> {
        let awaited = self
            .asked
            .iter()
            .filter(|it| !self.versions.contains_key(it));
        let times = awaited.filter_map(|peer| {
            // A replica that answers earlier fetches is not silent.
            let (answered, at) = io.peers.links.get(peer)?.fetched;
            let is_in_line = self.is_background() && answered < id && at > self.since;
            io.silent_later([peer], if is_in_line { at } else { self.since }, patience)
        });
        times.max()
    }
}

impl Coordinator {
    /// Asks for a withheld value, unless the source may still bring it.
    pub(super) fn ask_withheld(&mut self, id: u64, node: &mut LocalNode) {
        let Some(read) = self.reads.get_mut(&id) else {
            return;
        };
        let Some(peer) = read.withholding().min_by_key(|it| node.io.steps_away(it)) else {
            return;
        };
        if !self.windows.admit(read, node) {
            self.windows.of(read).queued.insert(id);
            return;
        }
        if read.source.is_none() {
            read.announced.remove(&peer);
            (read.source, read.since) = (Some(peer), node.io.now);
            read.send_get(id, peer, &mut node.io);
        }
        self.hedge_later(id, node);
    }

    /// Passes the place of a read that has ended to the next reads.
    pub(super) fn leave_window(&mut self, id: u64, read: &PendingRead, node: &mut LocalNode) {
        let window = self.windows.of(read);
        window.queued.remove(&id);
        window.reads -= usize::from(read.is_in_window);
        if read.bytes > BRIEF_BYTES_MAX {
            let before = window.answer_bytes.unwrap_or_default();
            window.answer_bytes = Some(read.bytes.max(before - before / 8));
        }
        while self.windows.of(read).has_room(node)
            && let Some(next) = self.windows.of(read).queued.pop_first()
        {
            self.ask_withheld(next, node);
        }
    }

    pub(in crate::coordinator) fn postpone_read(&mut self, id: u64, io: &Io) -> Option<Time> {
        let read = self.reads.get_mut(&id)?;
        let mut at = match self.windows.of(read).queued.contains(&id) {
            true => io.now + read.patience,
            false => read.silent_later(id, read.patience, io)?,
        };
        // The write itself needs a part of an explicit timeout.
        if let ReadPurpose::BeforeWrite {
            id,
            deadline,
            write,
            ..
        } = &read.purpose
            && !self.open_ended.contains_key(id)
        {
            at = at.min(*deadline - write.timeout / 2);
        }
        let request = match &mut read.purpose {
            ReadPurpose::Answer(id) => Some((id, &mut read.answer_by)),
            ReadPurpose::Locate(id) => Some((id, &mut read.deadline)),
            ReadPurpose::BeforeWrite { id, deadline, .. } => Some((id, deadline)),
            ReadPurpose::Fetch(_) => None,
        };
        if let Some((request, end)) = request {
            match self.open_ended.contains_key(request) {
                true => *end = *end + at.since(io.now),
                false => at = at.min(*end),
            }
        }
        read.deadline = at;
        (at > io.now).then_some(at)
    }

    pub(in crate::coordinator) fn postpone_hedge(&mut self, id: u64, io: &Io) -> Option<Time> {
        let read = self.reads.get_mut(&id)?;
        // Further replicas withhold a long value, so a client's read asks them despite a backlog.
        if !read.is_background() && read.announced.is_empty() {
            let round_trip = read
                .asked
                .iter()
                .map(|it| io.peers.flow(it).round_trip)
                .max()?;
            read.hedge_at = read.since + io.config.hedge_after + round_trip * 2;
            return Some(read.hedge_at).filter(|at| *at > io.now);
        }
        // A needless repetition of a long value, or of a window of fetches, costs much.
        let is_bulk = read.is_background() && read.asked.iter().any(|it| io.peers.is_distant(*it));
        let patience = match read.announced.is_empty() {
            _ if is_bulk => read.patience / 2,
            false => read.patience.min(2 * io.config.patience) / 4,
            true => io.config.hedge_after,
        };
        read.hedge_at = read.silent_later(id, patience, io)?;
        Some(read.hedge_at)
    }
}
