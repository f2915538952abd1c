//! The latest states of busy keys, which wait in memory for a pause.
//!
//! Storing the state before each overwrite would double the writes of a busy node. Only the latest
//! states of a key have to stay, so later states replace the pending ones.

use core::time::Duration;
use std::collections::{BTreeSet, VecDeque};

use meshwork_dht::Position;
use meshwork_membership::Time;

use crate::history::state::{At, PastRecord};
use crate::history::thinning::Stagger;
use crate::key::Key;
use crate::storage::position_map::PositionMap;

/// The states that wait, and the rate at which they may be stored.
#[derive(Debug)]
pub(super) struct PendingStates {
    keys: PositionMap<PendingKey>,
    /// Each key once, by its `queued_at`. An overwrite leaves this order alone, so it stays cheap.
    queue: BTreeSet<(Time, Position)>,
    bytes: usize,
    /// The time at which the states that were stored so far are paid for.
    paid_until: Time,
    pub(super) is_timed: bool,
}

/// The pending states of one key.
#[derive(Debug)]
pub(super) struct PendingKey {
    pub(super) key: Key,
    pub(super) stagger: Stagger,
    /// The oldest state comes first.
    pub(super) states: VecDeque<(At, PastRecord)>,
    changed_at: Time,
    /// The value of `changed_at` when the key took its place in the queue.
    queued_at: Time,
}

/// The memory for all pending states, and the part of it that further keys may take.
const BYTES_MAX: usize = 32 << 20;
const NEW_KEYS_BYTES_MAX: usize = 24 << 20;
/// The memory that a state takes in addition to its object and its name.
const STATE_BYTES: usize = 300;

/// The pause after which the states of a key are stored within the rate, and beyond it.
pub(super) const PAUSE_SHORT: Duration = Duration::from_secs(5);
const PAUSE_LONG: Duration = Duration::from_mins(1);

/// The rate is a megabyte a second, which may be used in advance for this time.
const ADVANCE: Duration = Duration::from_secs(4);
/// The least cost of a state, because its key is also thinned out.
const COST_BYTES_MIN: usize = 16 << 10;

impl Default for PendingStates {
    fn default() -> Self {
        Self {
            keys: PositionMap::new(),
            queue: BTreeSet::new(),
            bytes: 0,
            paid_until: Time::ZERO,
            is_timed: false,
        }
    }
}

impl PendingStates {
    pub(super) const fn is_empty(&self) -> bool {
        self.keys.len() == 0
    }

    pub(super) fn contains(&self, position: &Position) -> bool {
        self.keys.contains_key(position)
    }

    /// Pays for storing a state of this size now. Returns `false` if the rate is used up.
    pub(super) fn pay(&mut self, bytes: usize, now: Time) -> bool {
        let is_affordable = self.paid_until <= now + ADVANCE;
        if is_affordable {
            let cost = Duration::from_micros(bytes.max(COST_BYTES_MIN) as u64);
            self.paid_until = self.paid_until.max(now) + cost;
        }
        is_affordable
    }

    /// Whether a further state of a key can wait. A key with pending states mostly replaces one.
    pub(super) fn has_room(&self, position: &Position) -> bool {
        self.bytes < NEW_KEYS_BYTES_MAX || self.bytes < BYTES_MAX && self.contains(position)
    }

    /// Adds the latest state of a key, and drops the states that are no longer among the latest.
    pub(super) fn add(&mut self, key: &Key, stagger: Stagger, state: (At, PastRecord), now: Time) {
        let position = state.0.position;
        self.bytes += weigh(key, &state.1);
        let Some(pending) = self.keys.get_mut(&position) else {
            let pending = PendingKey {
                key: key.clone(),
                stagger,
                states: [state].into(),
                changed_at: now,
                queued_at: now,
            };
            self.queue.insert((now, position));
            return self.keys.insert(position, pending);
        };

        (pending.stagger, pending.changed_at) = (stagger, now);
        while pending.states.len() >= stagger.pending_max()
            && let Some((_, dropped)) = pending.states.pop_front()
        {
            self.bytes -= weigh(key, &dropped);
        }
        pending.states.push_back(state);
    }

    pub(super) fn take(&mut self, position: &Position) -> Option<PendingKey> {
        let taken = self.keys.remove(position)?;
        self.queue.remove(&(taken.queued_at, *position));
        self.bytes -= taken.bytes();
        Some(taken)
    }

    /// Returns the keys that `is_meant` selects.
    pub(super) fn positions(&self, is_meant: impl Fn(&PendingKey) -> bool) -> Vec<Position> {
        let meant = self.keys.range(None, None).filter(|it| is_meant(&it.1));
        meant.map(|it| it.0).collect()
    }

    /// Takes the key that has paused for longest, if its states have to be stored now, and pays
    /// for them.
    pub(super) fn take_due(&mut self, now: Time) -> Option<PendingKey> {
        loop {
            let (queued_at, position) = *self.queue.first()?;
            if queued_at + PAUSE_SHORT > now {
                return None;
            }

            let pending = self.keys.get_mut(&position)?;
            if pending.changed_at == queued_at {
                let bytes = pending.bytes();
                let is_due = queued_at + PAUSE_LONG <= now || self.pay(bytes, now);
                return if is_due { self.take(&position) } else { None };
            }

            pending.queued_at = pending.changed_at;
            self.queue.pop_first();
            self.queue.insert((pending.queued_at, position));
        }
    }
}

impl PendingKey {
    fn bytes(&self) -> usize {
        self.states.iter().map(|it| weigh(&self.key, &it.1)).sum()
    }
}

fn weigh(key: &Key, state: &PastRecord) -> usize {
    STATE_BYTES + key.name().len() + state.object.len()
}
