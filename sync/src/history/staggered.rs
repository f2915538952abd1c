//! Stores the latest states of a key, and [thins out](super::thinning) its older states.
//!
//! A state is stored in the batch of its overwrite, unless its key or the node is busy. It is then
//! [pending](super::pending) until a pause, a query or a stop.

use meshwork_dht::Position;

use crate::history::keeping::{AT_ONCE, AgedState, History, NEXT};
use crate::history::pending::{PAUSE_SHORT, PendingKey};
use crate::history::state::{At, PastRecord};
use crate::history::thinning::{MIDDLE_PERIOD_MS, Stagger};
use crate::io::Io;
use crate::io::timers::Timer;
use crate::key::Key;
use crate::policy::Policies;
use crate::records::meta;
use crate::storage::next_kept::NextKept;
use crate::store::{Space, all_slots};

/// Number of records that thinning reads at once. It mostly ends after the latest states.
const READ_AT_ONCE: usize = 6;

/// Whether a state could be stored in the batch of its overwrite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Load {
    Light,
    Busy,
}

impl History {
    /// Keeps one of the latest states of a key.
    pub(super) fn keep_staggered(
        &mut self,
        key: &Key,
        (mut at, past): (At, PastRecord),
        stagger: Stagger,
        next: &mut NextKept,
        io: &mut Io,
    ) {
        // The versions of files are worth their writes even on a busy node.
        let is_prompt = next.take_prompt(io.minute(), stagger.prompt_max)
            && (stagger == Stagger::FILE || self.pending.pay(past.object.len(), io.now));
        if !is_prompt && self.pending.has_room(&at.position) {
            at.until_ms = next.after_last(at.until_ms);
            self.pending.add(key, stagger, (at, past), io.now);
            if !core::mem::replace(&mut self.pending.is_timed, true) {
                io.set_timer_in(PAUSE_SHORT, Timer::PendingStates);
            }
            return;
        }

        at.until_ms = self.date_state(&at, next, io);
        let load = if is_prompt { Load::Light } else { Load::Busy };
        if self.store_state(key, (at, past), stagger, load, io) {
            self.thin_out(key, stagger, io);
        }
    }

    /// Stores one of the latest states. Returns whether it can be thinned out.
    fn store_state(
        &mut self,
        key: &Key,
        (at, past): (At, PastRecord),
        stagger: Stagger,
        load: Load,
        io: &mut Io,
    ) -> bool {
        // The log takes the states of a busy node at less cost, but cannot thin them out.
        let is_separate = load == Load::Light || stagger == Stagger::FILE || !past.suits_log();
        match is_separate {
            true => self.record_separately(key, at, past, io),
            false => self.record_past(key, at, past, io),
        }
        is_separate
    }

    /// Returns the time of a state that is stored next. It is later than all earlier states of its
    /// key, which a backlog supersedes within one millisecond.
    ///
    /// The new state replaces the oldest pending state, and the others are stored before it.
    pub(super) fn date_state(&mut self, at: &At, next: &mut NextKept, io: &mut Io) -> u64 {
        let mut until_ms = at.until_ms;
        if let Some(mut pending) = self.pending.take(&at.position) {
            if pending.states.len() >= pending.stagger.pending_max() {
                pending.states.pop_front();
            }
            until_ms = until_ms.max(self.store_key(pending, io) + 1);
        }
        next.take_time(until_ms)
    }

    /// Stores the pending states of the keys that have paused.
    pub(crate) fn store_paused(&mut self, io: &mut Io, policies: &Policies) {
        let mut taken = 0;
        while taken < AT_ONCE
            && !io.journal.is_full()
            && let Some(pending) = self.pending.take_due(io.now)
        {
            taken += 1;
            if policies.keeps_history(&pending.key) {
                self.store_key(pending, io);
            }
        }

        self.pending.is_timed = !self.pending.is_empty();
        if self.pending.is_timed {
            let has_more = taken == AT_ONCE || taken > 0 && io.journal.is_full();
            let pause = if has_more { NEXT } else { PAUSE_SHORT };
            io.set_timer_in(pause, Timer::PendingStates);
        }
    }

    /// Stores all pending states, because the node stops.
    pub(crate) fn store_all_pending(&mut self, io: &mut Io, policies: &Policies) {
        for position in self.pending.positions(|_| true) {
            self.store_pending(&position, io, policies);
        }
    }

    /// Stores the pending states of a key, unless its history has ended meanwhile.
    pub(crate) fn store_pending(&mut self, position: &Position, io: &mut Io, policies: &Policies) {
        if let Some(pending) = self.pending.take(position)
            && policies.keeps_history(&pending.key)
        {
            self.store_key(pending, io);
        }
    }

    /// Drops the states of erased keys that have yet to join the history.
    pub(crate) fn drop_waiting(&mut self, is_erased: impl Fn(&Key) -> bool, io: &mut Io) {
        for position in self.pending.positions(|it| is_erased(&it.key)) {
            self.pending.take(&position);
        }
        self.late_versions.take_if(is_erased, io);
    }

    /// Stores pending states, and returns the time of the last.
    fn store_key(&mut self, pending: PendingKey, io: &mut Io) -> u64 {
        let (key, stagger) = (&pending.key, pending.stagger);
        let (mut last_ms, mut is_separate) = (0, false);
        for (mut at, past) in pending.states {
            if io.check_room(2 * past.object.len()).is_err() {
                break;
            }
            at.until_ms = at.until_ms.max(last_ms + 1);
            last_ms = at.until_ms;

            is_separate |= self.store_state(key, (at, past), stagger, Load::Busy, io);
        }
        if is_separate {
            self.thin_out(key, stagger, io);
        }
        last_ms
    }

    /// Drops the stored states of a key that its new state has made superfluous.
    fn thin_out(&mut self, key: &Key, stagger: Stagger, io: &mut Io) {
        for (at, past) in self.superfluous_states(key, stagger, io) {
            let aged = AgedState {
                at,
                deleted: false,
                key: key.clone(),
                bytes: past.weigh(key),
            };
            // The content of a file counts for a quota only through its state.
            if !Self::has_contents(&aged, io) {
                self.drop_records(&aged, io);
            }
        }
    }

    fn superfluous_states(&self, key: &Key, stagger: Stagger, io: &Io) -> Vec<(At, PastRecord)> {
        let (day_ms, within) = (
            io.day_ms(),
            [meta::PAST, key.position().as_bytes()].concat(),
        );
        let slots = all_slots(io.store(), Space::Meta, &within, READ_AT_ONCE).map_while(Result::ok);
        let states = slots.filter_map(|(record, value)| {
            Some((At::parse_past(&record)?, PastRecord::decode(&value?)?))
        });
        let states = states.filter(|(at, past)| !self.is_dropped(at, past.deleted.into()));
        let mut states = states.take(AT_ONCE).peekable();

        // Older states age into longer periods, which one pass in each middle period finds.
        let period_of = |ms: u64| ms / MIDDLE_PERIOD_MS;
        let is_whole_pass = states
            .peek()
            .is_some_and(|it| period_of(it.0.until_ms) != period_of(day_ms));

        // The store does not return the new state yet, which is one of the latest.
        let mut older = states.skip(stagger.latest - 1).peekable();
        let mut superfluous = Vec::new();
        while let Some((at, past)) = older.next()
            && let Some((earlier_at, earlier)) = older.peek()
        {
            // An outline needs the values of the state after it.
            let is_needed = past.deleted || !past.outline.is_empty() || !earlier.outline.is_empty();
            if !is_needed && stagger.is_within_period(earlier_at.until_ms, at.until_ms, day_ms) {
                superfluous.push((at, past));
            } else if !is_whole_pass {
                break;
            }
        }
        superfluous
    }
}
