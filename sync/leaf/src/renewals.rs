//! Supplies the older parts of a value that this leaf has renewed, after an expiry has deleted them.
//!
//! A member first answers such a change with [`Refusal::Expired`]. The leaf then repeats its upload,
//! and attaches the state that the change has produced. Only a second refusal counts.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::{CausalContext, Object};
use serde::{Deserialize, Serialize};

use crate::message::{Outcome, Refusal, SentChange, decode, encode};
use crate::record::QueuedChange;
use crate::replica::Replica;

/// The state of a key after a change. The order of the variants is the format.
#[derive(Debug, Serialize, Deserialize)]
pub enum RenewedState {
    Whole(Object),
    /// The version of a value that is too large.
    Withheld(CausalContext),
}

/// The first byte of a delta with a state. No object begins with it.
const ATTACHED: u8 = 0;

impl RenewedState {
    /// Also returns the deadline that the change has replaced.
    pub fn of(change: &SentChange) -> Option<(Self, Option<u64>)> {
        decode(split(change).1)
    }
}

/// Returns the encoded delta of a change, and its state.
pub(crate) fn split(change: &SentChange) -> (&[u8], &[u8]) {
    let both = change.delta.strip_prefix(&[ATTACHED]);
    both.and_then(|it| postcard::take_from_bytes(it).ok())
        .unwrap_or((change.delta.as_slice(), &[]))
}

impl Replica {
    /// Returns the first change of each key for which the member needs the state.
    pub(crate) fn overtaken(&self, outcomes: &BTreeMap<u64, Outcome>) -> BTreeSet<u64> {
        let mut keys = BTreeSet::new();
        let refused = outcomes
            .iter()
            .filter(|it| *it.1 == Outcome::Refused(Refusal::Expired));
        let changes = refused.filter_map(|it| self.queue.get(it.0));
        changes
            .filter(|it| keys.insert(it.key.clone()))
            .map(|it| it.first)
            .collect()
    }

    /// Encodes the delta of a change, and its state if that has at most `room` bytes.
    pub(crate) fn delta_with_state(&self, change: &QueuedChange, room: usize) -> Vec<u8> {
        let entry = self.entries.get(&change.key);
        let seen = entry.map(|it| it.seen_by(change.first, &self.queue));
        let mut state = seen.unwrap_or_default();
        let deadline_ms = state.expires_ms();
        state.join(&change.delta);
        let state = match state.encode().len() > room {
            true => RenewedState::Withheld(state.version().clone()),
            false => RenewedState::Whole(state),
        };
        encode(&(ATTACHED, change.delta.encode(), state, deadline_ms))
    }
}
