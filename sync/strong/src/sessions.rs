//! Sessions, and the answers that their clients may request again.
//!
//! Source: Ongaro, "Consensus: bridging theory and practice" (2014), section 6.3. Where we differ:
//! a session may have several requests in progress, so each answer is stored until the client
//! confirms it.

use std::collections::BTreeMap;

use meshwork_membership::planted::{Bug, planted};
use serde::{Deserialize, Serialize};

use super::command::{Outcome, Refusal, SessionId};

/// All open sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Sessions {
    sessions: BTreeMap<SessionId, Session>,
    /// The size of all values in the stored answers, in bytes.
    #[serde(skip)]
    bytes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Session {
    ttl_ms: u32,
    /// The client has received all answers up to this request.
    answered: u64,
    answers: BTreeMap<u64, Answer>,
}

/// The answer to a request.
pub type Answer = Result<Outcome, Refusal>;

/// The decision about a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// The request is new.
    New,
    /// The request was applied before, or must not be applied. Contains the answer.
    Answered(Answer),
}

/// Maximum number of open sessions.
pub(crate) const SESSIONS_MAX: usize = 100_000;

/// Maximum number of stored answers in a session.
pub(crate) const ANSWERS_MAX: usize = 1_024;

/// Maximum size of the values in all stored answers, in bytes. Together with the keys and
/// everything else, a snapshot stays below its own limit.
pub(crate) const FOUND_BYTES_MAX: usize = 256 << 20;

impl Sessions {
    pub(crate) fn is_full(&self) -> bool {
        self.sessions.len() >= SESSIONS_MAX
    }

    pub(crate) fn open(&mut self, session: SessionId, ttl_ms: u32) {
        let fresh = Session {
            ttl_ms,
            answered: 0,
            answers: BTreeMap::new(),
        };
        self.sessions.insert(session, fresh);
    }

    pub(crate) fn close(&mut self, session: SessionId) -> bool {
        let Some(closed) = self.sessions.remove(&session) else {
            return false;
        };
        self.bytes -= closed.answers.values().map(found_bytes).sum::<usize>();
        true
    }

    pub(crate) const fn stored_bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether the limit for values in stored answers is reached.
    pub(crate) const fn keeps_too_much(&self) -> bool {
        self.bytes >= FOUND_BYTES_MAX
    }

    /// Rebuilds the fields that a snapshot omits.
    pub(crate) fn rebuild(&mut self) {
        let answers = self
            .sessions
            .values()
            .flat_map(|session| session.answers.values());
        self.bytes = answers.map(found_bytes).sum();
    }

    pub(crate) fn ttl_ms(&self, session: SessionId) -> Option<u32> {
        self.sessions.get(&session).map(|session| session.ttl_ms)
    }

    /// Returns the greatest number of an answered request in a session.
    pub(crate) fn reached(&self, id: SessionId) -> Option<u64> {
        let session = self.sessions.get(&id)?;
        let last = session.answers.last_key_value();
        Some(last.map_or(0, |(last, _)| *last).max(session.answered))
    }

    /// Returns all sessions with their time to live, in milliseconds.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (SessionId, u32)> + '_ {
        let sessions = self.sessions.iter();
        sessions.map(|(id, session)| (*id, session.ttl_ms))
    }

    /// Decides whether a request must be applied, and drops the answers that the client has
    /// confirmed.
    pub(crate) fn admit(&mut self, id: SessionId, sequence: u64, answered: u64) -> Admission {
        let Some(session) = self.sessions.get_mut(&id) else {
            let expired = Refusal::SessionExpired { session: id };
            return Admission::Answered(Err(expired));
        };
        if let Some(answer) = session.answers.get(&sequence)
            && !planted(Bug::StrongRetryApplied)
        {
            return Admission::Answered(answer.clone());
        }
        // A delayed retry may confirm fewer answers than a later request.
        session.answered = session.answered.max(answered);
        while let Some(oldest) = session.answers.first_entry()
            && *oldest.key() <= session.answered
        {
            self.bytes -= found_bytes(&oldest.remove());
        }
        if sequence <= session.answered {
            return Admission::Answered(Err(Refusal::Forgotten { sequence }));
        }
        if session.answers.len() >= ANSWERS_MAX {
            let max = ANSWERS_MAX;
            return Admission::Answered(Err(Refusal::TooManyAnswers { max }));
        }
        Admission::New
    }

    pub(crate) fn answer(&mut self, id: SessionId, sequence: u64, answer: Answer) {
        if let Some(session) = self.sessions.get_mut(&id) {
            self.bytes += found_bytes(&answer);
            let before = session.answers.insert(sequence, answer);
            self.bytes -= before.as_ref().map_or(0, found_bytes);
        }
    }
}

fn found_bytes(answer: &Answer) -> usize {
    let Ok(Outcome::Done { found, .. }) = answer else {
        return 0;
    };
    found.iter().flatten().map(|found| found.value.len()).sum()
}
