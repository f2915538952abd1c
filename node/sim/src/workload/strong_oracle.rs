//! The oracle for strong keys, sequences and locks.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use meshwork_node::strong::Token;
use meshwork_sync::Key;

use super::draws::{DrawId, Draws};
use super::greatest::Greatest;
use super::linear::{CheckHistory, Entry, Op, Saw, check, check_from};
use super::{Failure, StrongWrong};

/// All requests of clients to a strong group with their answers, and the checks that follow from
/// them.
///
/// A request whose answer leaves its outcome open may take effect at any later time, or never. Only
/// requests that certainly did not happen are left out. The histories of keys are checked at the
/// end, by [`linear::check`](super::linear::check). Sequences, fencing tokens and lock guards are
/// checked with every answer.
///
/// An oracle belongs to one thread. Share it by reference or in an `Rc`.
#[derive(Debug, Default)]
pub struct StrongOracle {
    known: RefCell<KnownStrong>,
}

#[derive(Debug, Default)]
struct KnownStrong {
    clock: u64,
    /// The fencing token under which each value was written, if any. Values are counted from 1.
    tokens: Vec<Option<Token>>,
    registers: BTreeMap<Key, KeyHistory>,
    draws: BTreeMap<Key, Draws>,
    granted: Greatest,
    grants: BTreeSet<Token>,
    /// When the group was continued from one copy.
    recoveries: Vec<u64>,
    wrongs: Vec<StrongWrong>,
    tally: StrongTally,
}

/// The history of one key.
#[derive(Debug, Default)]
struct KeyHistory {
    /// The operations on the key. Those that certainly did not happen are removed.
    entries: Vec<Option<Entry>>,
    /// The value after the last answer.
    seen: Option<u64>,
}

/// Identifies an operation on a key until it is answered.
#[derive(Clone, Debug)]
pub struct AskId {
    key: Key,
    index: usize,
}

/// The number of strong requests, by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StrongTally {
    /// Operations on keys and draws that were answered.
    pub answered: u64,
    /// Operations and draws that may have happened.
    pub unknown: u64,
    /// Operations and draws that certainly did not happen.
    pub refused: u64,
    /// Locks that were granted.
    pub granted: u64,
    /// Writes that were refused because the lock was no longer held.
    pub fenced: u64,
}

impl StrongOracle {
    /// The most violations that are kept. After the first ones, the others say little.
    pub const WRONGS_MAX: usize = 20;

    /// Creates an oracle without any requests.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// A value that is written only once, and under this fencing token if there is one.
    pub fn new_value(&self, token: Option<Token>) -> u64 {
        let mut known = self.known.borrow_mut();
        known.tokens.push(token);
        known.tokens.len().try_into().unwrap_or(u64::MAX)
    }

    /// The value of a key after the last answer.
    #[must_use]
    pub fn seen(&self, key: &Key) -> Option<u64> {
        self.known.borrow().registers.get(key)?.seen
    }

    /// The number of operations on a key. More than
    /// [`linear::ENTRIES_MAX`](super::linear::ENTRIES_MAX) cannot be checked.
    #[must_use]
    pub fn asked(&self, key: &Key) -> usize {
        let known = self.known.borrow();
        known.registers.get(key).map_or(0, |key| key.entries.len())
    }

    /// Records an operation on a key that is about to be requested.
    pub fn begin(&self, key: &Key, now: Duration, op: Op) -> AskId {
        let mut known = self.known.borrow_mut();
        let invoked = known.tick(now);
        let register = known.registers.entry(key.clone()).or_default();
        let index = register.entries.len();
        let returned = None;
        register.entries.push(Some(Entry {
            invoked,
            returned,
            op,
        }));
        let key = key.clone();
        AskId { key, index }
    }

    /// Records the answer to an operation. An operation without an answer stays open.
    pub fn end(&self, id: AskId, now: Duration, answer: Result<Saw, Failure>) {
        let mut known = self.known.borrow_mut();
        known.tally.count(&answer);
        let at = known.tick(now);
        let AskId { key, index } = id;
        let register = known.registers.entry(key.clone()).or_default();
        let Some(place) = register.entries.get_mut(index) else {
            return;
        };
        match answer {
            Ok(saw) => {
                if let Some(entry) = place {
                    entry.returned = Some((at, saw));
                    let op = entry.op;
                    register.seen = seen_after(op, saw, register.seen);
                    known.check_order(&key, op, saw);
                }
            }
            Err(Failure::Refused(_)) => *place = None,
            Err(Failure::Kept(_) | Failure::Unknown(_)) => {}
        }
    }

    /// Records a draw that is about to be requested.
    pub fn begin_draw(&self, sequence: &Key, now: Duration, count: u32) -> DrawId {
        let mut known = self.known.borrow_mut();
        let invoked = known.tick(now);
        let sequence = sequence.clone();
        let recovered = !known.recoveries.is_empty();
        let draws = known.draws.entry(sequence.clone()).or_default();
        draws.begin(count);
        if recovered {
            draws.skip();
        }
        DrawId {
            sequence,
            count,
            invoked,
        }
    }

    /// Records the answer to a draw, which is the first number that was drawn.
    pub fn end_draw(&self, id: DrawId, now: Duration, answer: Result<u64, Failure>) {
        let mut known = self.known.borrow_mut();
        known.tally.count(&answer);
        let returned = known.tick(now);
        let draws = known.draws.entry(id.sequence.clone()).or_default();
        match answer {
            Ok(first) => {
                let wrong = draws.drawn(id, returned, first);
                known.report(wrong);
            }
            Err(Failure::Refused(_)) => draws.refused(id.count),
            Err(Failure::Kept(_) | Failure::Unknown(_)) => {}
        }
    }

    /// Records that a lock is about to be requested. Returns the time for
    /// [`StrongOracle::granted`].
    pub fn begin_grant(&self, now: Duration) -> u64 {
        self.known.borrow_mut().tick(now)
    }

    /// Records that a lock, which was requested at `invoked`, is held.
    pub fn granted(&self, lock: &Key, (invoked, now): (u64, Duration), token: Token) {
        let mut known = self.known.borrow_mut();
        known.tally.granted += 1;
        let returned = known.tick(now);
        let before = Token(known.granted.before(invoked));
        known.granted.answered(returned, token.0);
        let is_new = known.grants.insert(token);
        if !is_new || before >= token {
            let lock = lock.clone();
            let before = before.max(token);
            known.report(Some(StrongWrong::TokenBack {
                lock,
                token,
                before,
            }));
        }
    }

    /// Records that the group was continued from one copy.
    ///
    /// Acknowledged writes may then be lost. Each key has one of the values that it once had, or
    /// none. Fencing tokens and numbers of sequences are never issued again.
    pub fn recovered(&self, now: Duration) {
        let mut known = self.known.borrow_mut();
        let at = known.tick(now);
        known.recoveries.push(at);
        known.draws.values_mut().for_each(Draws::skip);
    }

    /// Whether the group was continued from one copy after this time.
    #[must_use]
    pub fn recovered_since(&self, at: u64) -> bool {
        let known = self.known.borrow();
        known.recoveries.last().is_some_and(|last| *last > at)
    }

    /// Records a write that was refused because its lock is no longer held.
    pub fn fenced(&self) {
        self.known.borrow_mut().tally.fenced += 1;
    }

    /// Records a violation that a client has detected itself.
    pub fn report(&self, wrong: StrongWrong) {
        self.known.borrow_mut().report(Some(wrong));
    }

    /// All keys that were used.
    #[must_use]
    pub fn keys(&self) -> Vec<Key> {
        self.known.borrow().registers.keys().cloned().collect()
    }

    /// All sequences that were used.
    #[must_use]
    pub fn sequences(&self) -> Vec<Key> {
        self.known.borrow().draws.keys().cloned().collect()
    }

    /// The broken promises in the order in which they were found, at most
    /// [`StrongOracle::WRONGS_MAX`]. Those in the histories of keys are not included.
    #[must_use]
    pub fn wrongs(&self) -> Vec<StrongWrong> {
        self.known.borrow().wrongs.clone()
    }

    /// Checks the histories of all keys.
    #[must_use]
    pub fn check_histories(&self) -> Vec<StrongWrong> {
        let known = self.known.borrow();
        let checked = known.registers.iter().filter_map(|(key, register)| {
            let history: Vec<Entry> = register.entries.iter().flatten().copied().collect();
            let history = check_parts(&history, &known.recoveries).err()?;
            let key = key.clone();
            Some(StrongWrong::History { key, history })
        });
        checked.take(Self::WRONGS_MAX).collect()
    }

    /// Checks that the sequences have advanced as far as they should. The last draw from each of
    /// them must have been the only one in progress.
    #[must_use]
    pub fn check_sequences(&self) -> Vec<StrongWrong> {
        let known = self.known.borrow();
        let draws = known.draws.iter();
        draws
            .filter_map(|(sequence, draws)| draws.check(sequence))
            .collect()
    }

    /// The number of requests so far.
    #[must_use]
    pub fn tally(&self) -> StrongTally {
        self.known.borrow().tally
    }
}

impl KnownStrong {
    /// The time in microseconds, which is never the same twice.
    fn tick(&mut self, now: Duration) -> u64 {
        let now = u64::try_from(now.as_micros()).unwrap_or(u64::MAX);
        self.clock = now.max(self.clock + 1);
        self.clock
    }

    /// Checks that the holder of a lock writes after all previous holders.
    fn check_order(&mut self, key: &Key, op: Op, saw: Saw) {
        let (Op::Swap(new), Saw::Value(Some(before))) = (op, saw) else {
            return;
        };
        let (token, before) = (self.token_of(new), self.token_of(before));
        if let (Some(token), Some(before)) = (token, before)
            && token < before
        {
            let key = key.clone();
            self.report(Some(StrongWrong::HeldByTwo { key, token, before }));
        }
    }

    fn token_of(&self, value: u64) -> Option<Token> {
        let index = usize::try_from(value).ok()?.checked_sub(1)?;
        self.tokens.get(index).copied().flatten()
    }

    fn report(&mut self, wrong: Option<StrongWrong>) {
        self.wrongs.extend(wrong);
        self.wrongs.truncate(StrongOracle::WRONGS_MAX);
    }
}

/// Checks a history that is divided by recoveries. An operation that was open at a recovery may
/// have happened before it, in the copy, or later.
fn check_parts(history: &[Entry], recoveries: &[u64]) -> Result<(), CheckHistory> {
    let Some((first, later)) = recoveries.split_first() else {
        return check(history);
    };
    check(&part(history, 0, *first))?;
    let ends = later.iter().copied().chain([u64::MAX]);
    for (begin, end) in recoveries.iter().zip(ends) {
        let entries = part(history, *begin, end);
        // The key begins with a value from the copy. This is probably one of the values that were
        // written last, so these are tried first.
        let written = history.iter().rev().filter(|entry| entry.invoked < *begin);
        let written = written.filter_map(|entry| match entry.op {
            Op::Write(new) | Op::Swap(new) | Op::Cas { new, .. } => Some(Some(new)),
            Op::Read | Op::Delete => None,
        });
        let mut checked = check(&entries);
        for value in written {
            if checked.is_ok() {
                break;
            }
            checked = check_from(value, &entries).or(checked);
        }
        checked?;
    }
    Ok(())
}

/// The operations that were requested or open between two times.
fn part(history: &[Entry], begin: u64, end: u64) -> Vec<Entry> {
    let asked = history.iter().filter(|entry| {
        let returned = entry.returned.map_or(u64::MAX, |(at, _)| at);
        entry.invoked < end && returned > begin
    });
    let cut = asked.map(|entry| Entry {
        invoked: entry.invoked.max(begin),
        returned: entry.returned.filter(|(at, _)| *at <= end),
        op: entry.op,
    });
    cut.collect()
}

/// The value after an answer, if no other client has changed it.
const fn seen_after(op: Op, saw: Saw, before: Option<u64>) -> Option<u64> {
    match (op, saw) {
        (Op::Read, Saw::Value(value)) => value,
        (Op::Write(new) | Op::Swap(new), _) | (Op::Cas { new, .. }, Saw::Changed) => Some(new),
        (Op::Delete, _) => None,
        (Op::Read | Op::Cas { .. }, _) => before,
    }
}

impl StrongTally {
    const fn count<T>(&mut self, answer: &Result<T, Failure>) {
        *match answer {
            Ok(_) => &mut self.answered,
            Err(Failure::Kept(_) | Failure::Unknown(_)) => &mut self.unknown,
            Err(Failure::Refused(_)) => &mut self.refused,
        } += 1;
    }
}

impl fmt::Display for StrongTally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            answered,
            unknown,
            refused,
            granted,
            fenced,
        } = self;
        write!(
            f,
            "strong requests: {answered} answered, {unknown} unknown, {refused} refused; \
             locks: {granted} granted, {fenced} writes fenced off"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(us: u64) -> Duration {
        Duration::from_micros(us)
    }

    fn key() -> Key {
        Key::parse("strong/x").unwrap()
    }

    fn unknown<T>() -> Result<T, Failure> {
        Err(Failure::Unknown("lost".into()))
    }

    fn refused<T>() -> Result<T, Failure> {
        Err(Failure::Refused("busy".into()))
    }

    #[test]
    fn what_was_refused_has_not_happened_and_what_is_unknown_may_have() {
        for (answer, may) in [(unknown(), true), (refused(), false)] {
            let oracle = StrongOracle::new();
            let value = oracle.new_value(None);
            let write = oracle.begin(&key(), at(1), Op::Write(value));
            oracle.end(write, at(2), answer);
            let read = oracle.begin(&key(), at(3), Op::Read);
            oracle.end(read, at(4), Ok(Saw::Value(Some(value))));
            assert_eq!(oracle.check_histories().is_empty(), may);
        }
    }

    #[test]
    fn what_happens_at_one_moment_has_an_order() {
        let oracle = StrongOracle::new();
        let value = oracle.new_value(None);
        let write = oracle.begin(&key(), at(1), Op::Write(value));
        oracle.end(write, at(1), Ok(Saw::Written));
        let read = oracle.begin(&key(), at(1), Op::Read);
        oracle.end(read, at(1), Ok(Saw::Value(None)));
        let wrong = oracle.check_histories();
        assert!(
            matches!(wrong[..], [StrongWrong::History { .. }]),
            "{wrong:?}"
        );
    }

    #[test]
    fn tokens_grow() {
        let oracle = StrongOracle::new();
        let lock = key();
        let first = oracle.begin_grant(at(1));
        let second = oracle.begin_grant(at(2));
        oracle.granted(&lock, (first, at(3)), Token(2));
        oracle.granted(&lock, (second, at(4)), Token(1));
        assert!(oracle.wrongs().is_empty(), "both were under way");
        let third = oracle.begin_grant(at(5));
        oracle.granted(&lock, (third, at(6)), Token(2));
        let wrong = oracle.wrongs();
        assert!(
            matches!(wrong[..], [StrongWrong::TokenBack { .. }]),
            "{wrong:?}"
        );
    }

    #[test]
    fn a_holder_that_comes_back_is_seen() {
        let oracle = StrongOracle::new();
        let [old, new, late] = [1, 2, 1].map(|token| oracle.new_value(Some(Token(token))));
        for (us, value, before) in [(1, old, None), (3, new, Some(old)), (5, late, Some(new))] {
            assert!(oracle.wrongs().is_empty());
            let swap = oracle.begin(&key(), at(us), Op::Swap(value));
            oracle.end(swap, at(us + 1), Ok(Saw::Value(before)));
        }
        let wrong = oracle.wrongs();
        assert!(
            matches!(wrong[..], [StrongWrong::HeldByTwo { .. }]),
            "{wrong:?}"
        );
        assert!(oracle.check_histories().is_empty(), "one order explains it");
    }
}
