//! The export of replicated state for backups.
//!
//! The reader asks one node at a time for a [page](pages), and holds its own position. A node thus
//! keeps no state for a scan, and another replica can continue it.
//!
//! **Invariant:** a page leaves only when its writes are durable. A crash could otherwise draw their
//! dots again for other writes.

mod pages;

use core::time::Duration;
use std::collections::BTreeMap;

use meshwork_membership::{NodeId, Time};

use crate::io::Io;
use crate::io::timers::Timer;
use crate::local_node::LocalNode;
use crate::message::export::{ExportPage, ExportQuestion};
use crate::message::{Message, RejectMessage};
use crate::output::Output;
use crate::request::{ReadError, RequestId};

/// The requests for pages that are in progress.
#[derive(Debug, Default)]
pub(crate) struct Exports {
    /// The node that was asked for each request, and the time of this.
    asked: BTreeMap<RequestId, (NodeId, Time)>,
    /// The pages that wait for the disk.
    held: Vec<HeldPage>,
}

#[derive(Debug)]
struct HeldPage {
    batch: u64,
    reader: NodeId,
    id: u64,
    page: ExportPage,
}

/// The maximum number of pages that wait for the disk for one reader.
const HELD_MAX: usize = 8;

const UNAVAILABLE: ReadError = ReadError::Unavailable {
    reachable: 0,
    needed: 1,
};

impl Exports {
    pub(crate) fn ask(
        &mut self,
        id: RequestId,
        (source, question): (NodeId, ExportQuestion),
        timeout: Duration,
        node: &mut LocalNode,
    ) {
        self.asked.insert(id, (source, node.io.now));
        node.io.set_timer_in(timeout, Timer::Export(id));
        if source == node.io.me {
            if self.answer(source, id, &question, node).is_err() {
                self.end(id, Err(ReadError::Busy), &mut node.io);
            }
        } else if node.io.is_connected(&source) {
            node.io.send(source, Message::AskExport { id, question });
        } else {
            self.end(id, Err(UNAVAILABLE), &mut node.io);
        }
    }

    /// Reads a page for this node or a peer.
    pub(crate) fn answer(
        &mut self,
        reader: NodeId,
        id: u64,
        question: &ExportQuestion,
        node: &mut LocalNode,
    ) -> Result<(), RejectMessage> {
        if self.held.iter().filter(|it| it.reader == reader).count() >= HELD_MAX {
            return Err(RejectMessage::OverLimit { what: "exports" });
        }
        let (page, batch) = pages::read(question, node);
        self.held.push(HeldPage {
            batch,
            reader,
            id,
            page,
        });
        self.release(&mut node.io);
        Ok(())
    }

    /// Delivers the durable pages. After a failure of the disk, the others become empty pages, so
    /// that their readers turn to another replica.
    pub(crate) fn release(&mut self, io: &mut Io) {
        let is_due = |it: &mut HeldPage| io.journal.is_durable(it.batch) || io.journal.is_stuck();
        for held in self.held.extract_if(.., is_due).collect::<Vec<_>>() {
            let page = io.journal.is_durable(held.batch).then_some(held.page);
            let (id, page) = (held.id, Box::new(page.unwrap_or_default()));
            match held.reader == io.me {
                true => self.end(id, Ok(page), io),
                false => io.send(held.reader, Message::Exported { id, page }),
            }
        }
    }

    pub(crate) fn receive(&mut self, from: NodeId, id: u64, page: Box<ExportPage>, io: &mut Io) {
        if self.asked.get(&id).is_some_and(|asked| asked.0 == from) {
            self.end(id, Ok(page), io);
        }
    }

    pub(crate) fn forget_peer(&mut self, peer: NodeId, io: &mut Io) {
        self.held.retain(|held| held.reader != peer);
        for (id, _) in self.asked.extract_if(.., |_, asked| asked.0 == peer) {
            let result = Err(UNAVAILABLE);
            io.output(Output::Exported { id, result });
        }
    }

    pub(crate) fn timed_out(&mut self, id: RequestId, io: &mut Io) {
        if let Some((source, since)) = self.asked.get(&id)
            && let Some(later) = io.held_up_until(source, *since)
        {
            return io.set_timer(later, Timer::Export(id));
        }
        self.end(id, Err(UNAVAILABLE), io);
    }

    fn end(&mut self, id: RequestId, result: Result<Box<ExportPage>, ReadError>, io: &mut Io) {
        if self.asked.remove(&id).is_some() {
            io.output(Output::Exported { id, result });
        }
    }
}
