//! The requests that wait for an answer.

use std::collections::BTreeMap;

use meshwork_membership::{NodeId, Time};

use super::config::Config;
use super::key::RecordKey;
use super::output::LookupId;

/// Open requests by their ids. Ids grow with time, so the first request is the next to time out.
#[derive(Debug)]
pub(super) struct OpenRequests {
    open: BTreeMap<u64, OpenRequest>,
    next_id: u64,
    /// All requests with lower ids were reported as slow, or are closed.
    prompt_from: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct OpenRequest {
    pub(super) to: NodeId,
    pub(super) question: Question,
    sent: Time,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Question {
    Ping,
    FindNodes(LookupId, RecordKey),
    FindProviders(LookupId, RecordKey),
    Announce(RecordKey),
}

impl OpenRequests {
    pub(super) fn starting_at(first_id: u32) -> Self {
        Self {
            open: BTreeMap::new(),
            next_id: first_id.into(),
            prompt_from: 0,
        }
    }

    pub(super) fn open(&mut self, sent: Time, to: NodeId, question: Question) -> u64 {
        let id = self.next_id;
        self.next_id += 1;

        self.open.insert(id, OpenRequest { to, question, sent });
        id
    }

    pub(super) fn get(&self, id: u64) -> Option<OpenRequest> {
        self.open.get(&id).copied()
    }

    pub(super) fn is_pinging(&self, to: NodeId) -> bool {
        let mut open = self.open.values();
        open.any(|it| it.to == to && it.question == Question::Ping)
    }

    pub(super) fn close(&mut self, id: u64) {
        self.open.remove(&id);
    }

    pub(super) fn close_all_to(&mut self, to: NodeId) -> Vec<OpenRequest> {
        let closed = self.open.extract_if(.., |_, request| request.to == to);
        closed.map(|(_, request)| request).collect()
    }

    /// Detaches the open announcements of a key from their record, and returns their receivers.
    ///
    /// They stay open as pings, which have the same answer, so that this answer is not rejected.
    pub(super) fn detach_announcements(&mut self, key: RecordKey) -> Vec<NodeId> {
        let mut receivers = Vec::new();
        for request in self.open.values_mut() {
            if request.question == Question::Announce(key) {
                request.question = Question::Ping;
                receivers.push(request.to);
            }
        }
        receivers
    }

    /// Returns a request that has become slow. It stays open, and is returned only once.
    pub(super) fn next_slow(&mut self, now: Time, config: &Config) -> Option<OpenRequest> {
        let (id, request) = self.open.range(self.prompt_from..).next()?;
        if request.sent + config.slow_after > now {
            return None;
        }

        self.prompt_from = id + 1;
        Some(*request)
    }

    /// Closes and returns a request that has timed out.
    pub(super) fn next_timed_out(&mut self, now: Time, config: &Config) -> Option<OpenRequest> {
        let first = self.open.first_entry()?;
        (first.get().sent + config.request_timeout <= now).then(|| first.remove())
    }

    pub(super) fn next_timeout(&self, config: &Config) -> Option<Time> {
        let timeout = self.open.values().next()?.sent + config.request_timeout;
        let prompt = self.open.range(self.prompt_from..).next();

        Some(prompt.map_or(timeout, |(_, it)| timeout.min(it.sent + config.slow_after)))
    }
}
