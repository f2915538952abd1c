//! The keys of which a superseded state was kept lately.
//!
//! An object forgets when a state of it was last kept as soon as it leaves the cache. The store
//! knows it, but takes a scan to answer. Most keys are written rarely, so the answer is almost
//! always "long ago". This filter gives it without the store.
//!
//! The filter does not know the keys of earlier runs. The store is asked about the first
//! [`EARLIER_KEYS_MAX`] keys after a start, so that a program which starts a node for each edit
//! keeps the pace. Further keys count as not kept, because a scan for each write would slow down a
//! busy node for up to an hour.

use meshwork_dht::Position;

use crate::storage::next_kept::KeptPace;

/// The keys of which this run has kept a state within the pause of either pace.
#[derive(Debug, Default)]
pub(super) struct LatelyKept {
    earlier: Option<EarlierRuns>,
    /// The number of keys for which only an earlier run may have kept a state.
    earlier_keys: u32,
    short: RecentKeys,
    long: RecentKeys,
}

/// The states of earlier runs. The filter does not know their keys.
#[derive(Clone, Copy, Debug)]
enum EarlierRuns {
    /// The store contained no states when this run first asked.
    KeptNone,
    /// States may have been kept until this minute, in which this run first asked.
    KeptUntil(u32),
}

/// The keys of two successive periods, as Bloom filters. They contain every key that was added, and
/// a few others.
#[derive(Debug, Default)]
struct RecentKeys {
    /// The number of the present period.
    period: u32,
    present: Vec<u64>,
    /// The number of keys that were added in the present period.
    added: u32,
    before: Vec<u64>,
}

/// Maximum number of keys for which the store is asked about earlier runs.
const EARLIER_KEYS_MAX: u32 = 256;

/// The number of bits of a new filter, of which each key sets three.
const BITS: u32 = 1 << 20;
/// After so many keys in a period, a filter grows by a factor. With a million keys, it then takes
/// two keys in a hundred for other ones.
const GROWS_AFTER: u32 = 1 << 15;
const GROWS_BY: usize = 16;

const WORD_BITS: u32 = u64::BITS;

impl LatelyKept {
    /// Returns whether a state may have been kept within the last pause. `minute` is the present
    /// minute of the engine's time. `has_states` tells whether the store contains any states.
    pub(super) fn may_contain(
        &mut self,
        position: &Position,
        minute: u32,
        pace: KeptPace,
        has_states: impl FnOnce() -> bool,
    ) -> bool {
        let pause = pace.pause();
        let earlier = self.earlier.get_or_insert_with(|| match has_states() {
            true => EarlierRuns::KeptUntil(minute),
            false => EarlierRuns::KeptNone,
        });
        let is_recent = match earlier {
            EarlierRuns::KeptNone => false,
            EarlierRuns::KeptUntil(last) => minute.saturating_sub(*last) <= pause,
        };
        let keys = match pace == KeptPace::SHORT {
            true => &mut self.short,
            false => &mut self.long,
        };
        keys.begin(minute / pause);
        if keys.may_contain(position) {
            return true;
        }
        let asks = is_recent && self.earlier_keys < EARLIER_KEYS_MAX;
        self.earlier_keys += u32::from(asks);
        asks
    }

    /// Records that a state of a key is kept.
    pub(super) fn insert(&mut self, position: &Position, minute: u32) {
        let paces = [KeptPace::SHORT, KeptPace::LONG];
        for (keys, pace) in [&mut self.short, &mut self.long].into_iter().zip(paces) {
            keys.begin(minute / pace.pause());
            keys.insert(position);
        }
    }
}

impl RecentKeys {
    /// Begins a new period, unless it is the present one.
    fn begin(&mut self, period: u32) {
        if period == self.period {
            return;
        }
        core::mem::swap(&mut self.present, &mut self.before);
        (self.present, self.added) = (Vec::new(), 0);
        if period != self.period.saturating_add(1) {
            self.before = Vec::new();
        }
        self.period = period;
    }

    fn insert(&mut self, position: &Position) {
        if self.present.is_empty() {
            self.present.resize(words(BITS), 0);
        }
        self.added = self.added.saturating_add(1);
        if self.added == GROWS_AFTER {
            // The bits of each key are in one of the copies.
            self.present = self.present.repeat(GROWS_BY);
        }
        let (word, bits) = bits_of(position, self.present.len());
        if let Some(word) = self.present.get_mut(word) {
            *word |= bits;
        }
    }

    fn may_contain(&self, position: &Position) -> bool {
        let has = |filter: &Vec<u64>| {
            let (word, bits) = bits_of(position, filter.len());
            filter.get(word).is_some_and(|word| word & bits == bits)
        };
        has(&self.present) || has(&self.before)
    }
}

fn words(bits: u32) -> usize {
    usize::try_from(bits / WORD_BITS).expect("a filter fits into memory")
}

/// The word of a key in a filter of this length, and its bits in that word. With a single word, a
/// key misses the processor's cache only once. Positions are hashes, so any part of them will do.
fn bits_of(position: &Position, length: usize) -> (usize, u64) {
    let [.., a, b, c, d, e, f, g] = *position.as_bytes();
    let word = words(u32::from_be_bytes([a, b, c, d])) % length.max(1);
    let [e, f, g] = [e, f, g].map(|byte| 1 << (u32::from(byte) % WORD_BITS));
    (word, e | f | g)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_with_half_a_million_keys_has_all_of_them_and_few_others() {
        let at = |number: u32| Position::from_bytes(blake3::hash(&number.to_be_bytes()).into());
        let mut keys = RecentKeys::default();
        (0..500_000).for_each(|number| keys.insert(&at(number)));
        assert!((0..500_000).step_by(97).all(|it| keys.may_contain(&at(it))));
        let others = (500_000..510_000).filter(|it| keys.may_contain(&at(*it)));
        assert!(others.count() < 300);
    }

    #[test]
    fn the_store_is_asked_about_earlier_runs_only_for_the_first_keys() {
        let at = |number: u32| Position::from_bytes(blake3::hash(&number.to_be_bytes()).into());
        let mut kept = LatelyKept::default();
        let mut asks = |number| kept.may_contain(&at(number), 7, KeptPace::LONG, || true);
        assert!((0..EARLIER_KEYS_MAX).all(&mut asks));
        assert!(!(EARLIER_KEYS_MAX..10_000).any(asks));
        kept.insert(&at(5_000), 7);
        assert!(kept.may_contain(&at(5_000), 8, KeptPace::LONG, || true));
    }

    #[test]
    fn what_was_kept_within_the_pause_is_known_and_hardly_anything_else() {
        let at = |number: u32| {
            let hash = blake3::hash(&number.to_be_bytes());
            Position::from_bytes(hash.into())
        };
        let has = |kept: &mut LatelyKept, number, minute, pace| {
            kept.may_contain(&at(number), minute, pace, || true)
        };
        let (short, long) = (KeptPace::SHORT, KeptPace::LONG);
        let mut kept = LatelyKept::default();
        assert!(has(&mut kept, 0, 7, short), "by an earlier run");
        assert!(!has(&mut kept, 0, 9, short));
        assert!(has(&mut kept, 0, 67, long));
        for number in 0..10_000 {
            kept.insert(&at(number), 100);
        }
        for (minute, pace, expected) in [
            (100, short, true),
            (100, long, true),
            (101, short, true),
            (160, short, false),
            (160, long, true),
        ] {
            let all = (0..10_000).all(|number| has(&mut kept, number, minute, pace));
            assert_eq!(all, expected, "minute {minute}, {pace:?}");
        }
        let others = (10_000..20_000).filter(|number| has(&mut kept, *number, 160, long));
        assert!(others.count() < 100);
        assert!(!has(&mut kept, 0, 300, long));

        let mut first_run = LatelyKept::default();
        assert!(!first_run.may_contain(&at(0), 7, short, || false));
        assert!(!has(&mut first_run, 0, 7, long));
    }
}
