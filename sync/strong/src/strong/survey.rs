//! A survey of the ordinary keys in a namespace before it becomes a strong one, because these keys
//! would become unreadable.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use meshwork_membership::{NodeId, Time};
use meshwork_sync::{RequestId, stored_keys};

use super::{Strong, StrongOutput};
use crate::message::Message;
use crate::request::{StrongDone, StrongError};

/// The surveys of this node, and the time at which it last took part in one.
#[derive(Debug, Default)]
pub(super) struct Surveys {
    last: u64,
    open: BTreeMap<u64, Survey>,
    counted: Option<Time>,
}

#[derive(Debug)]
struct Survey {
    request: RequestId,
    until: Time,
    /// The members that have not answered yet.
    waits_for: BTreeSet<NodeId>,
    /// The greatest number of keys that any member has reported.
    keys: u64,
}

/// Maximum number of surveys in progress.
const OPEN_MAX: usize = 64;

/// Time after which missing answers are ignored.
const PATIENCE: Duration = Duration::from_millis(500);

/// Maximum number of records that a member checks for one answer. They are sorted by hash, so in a
/// larger store they are a sample. The sample certainly contains some keys of a large namespace,
/// but may miss the keys of a small one.
const SAMPLE: usize = 20_000;

/// Minimum time between two answers, because each takes some milliseconds.
const BETWEEN: Duration = Duration::from_millis(100);

impl Surveys {
    pub(super) fn poll_timeout(&self) -> Option<Time> {
        self.open.values().map(|survey| survey.until).min()
    }
}

impl Strong {
    pub(super) fn survey(&mut self, now: Time, request: RequestId, namespace: &str) {
        if self.surveys.open.len() >= OPEN_MAX {
            let busy = Err(StrongError::Busy);
            return self.outputs.push_back(StrongOutput::Done(request, busy));
        }
        self.surveys.last += 1;
        let id = self.surveys.last;
        let flows = self.client.flows.0.values();
        let until = flows.map(|flow| flow.silent_at(now, PATIENCE)).max();
        let survey = Survey {
            request,
            until: until.unwrap_or(now),
            // The question names the namespace, and the answers of limited members do not count.
            waits_for: &self.connected - &self.partial,
            keys: 0,
        };
        for peer in &survey.waits_for {
            let namespace = namespace.to_owned();
            let frame = Message::Count { id, namespace }.encode();
            self.outputs.push_back(StrongOutput::Send(*peer, frame));
        }
        self.surveys.open.insert(id, survey);
        self.end_surveys(now);
    }

    pub(super) fn count(&mut self, now: Time, from: NodeId, id: u64, namespace: &str) {
        let counted = self.surveys.counted;
        if counted.is_some_and(|counted| counted + BETWEEN > now) {
            return;
        }
        self.surveys.counted = Some(now);
        if let Ok(keys) = stored_keys(&*self.store, namespace, SAMPLE) {
            self.send(from, &Message::Counted { id, keys });
        }
    }

    pub(super) fn counted(&mut self, now: Time, from: NodeId, id: u64, keys: u64) {
        if let Some(survey) = self.surveys.open.get_mut(&id)
            && survey.waits_for.remove(&from)
        {
            survey.keys = survey.keys.max(keys);
            self.end_surveys(now);
        }
    }

    /// Finishes the surveys that have found keys, have received all answers, or have timed out.
    pub(super) fn end_surveys(&mut self, now: Time) {
        let over = |_: &u64, survey: &mut Survey| {
            survey.until <= now || survey.waits_for.is_empty() || survey.keys > 0
        };
        for (_, survey) in self.surveys.open.extract_if(.., over) {
            let keys = survey.keys;
            let done = Ok(StrongDone::Ordinary { keys });
            self.outputs
                .push_back(StrongOutput::Done(survey.request, done));
        }
    }
}
