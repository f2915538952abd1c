use meshwork_sync::EntryId;

use super::*;
use crate::message::{Refusal, decode, encode};

const TODAY_MS: u64 = 1_798_000_000_000;
const YEAR_MS: u64 = 365 * 86_400_000;

/// A device, and the entries and positions of its mesh.
struct Rig {
    readings: Readings<MemorySegments>,
    clocks: DeviceClocks,
    true_ms: u64,
    written: u64,
    entries: BTreeMap<EntryId, u64>,
    positions: RunPositions,
    tags: ReadingTags,
    /// The true time of each reading, and the readings that have arrived with a mark.
    taken_ms: Vec<u64>,
    estimated: Vec<u64>,
}

impl Rig {
    fn new(budget: (u64, WhenFull)) -> Self {
        Self {
            readings: Readings::open(MemorySegments::default(), [0; 16], budget).unwrap(),
            clocks: DeviceClocks {
                now_ms: 0,
                wall_ms: TODAY_MS,
            },
            true_ms: TODAY_MS,
            written: 0,
            entries: BTreeMap::new(),
            positions: RunPositions::default(),
            tags: ReadingTags::default(),
            taken_ms: Vec::new(),
            estimated: Vec::new(),
        }
    }

    fn start(&mut self, mut store: MemorySegments, wall_ms: u64) {
        store.cut_power();
        let seed = derive("test", &[&self.readings.seed]);
        self.readings = Readings::open(store, seed, self.readings.budget).unwrap();
        self.clocks = DeviceClocks { now_ms: 0, wall_ms };
    }

    fn restart(&mut self, wall_ms: u64) {
        self.start(self.readings.store.clone(), wall_ms);
    }

    /// Appends a reading each second, and returns how many were accepted.
    fn append(&mut self, stream: &str, count: usize) -> usize {
        let accepted = (0..count).filter(|_| {
            self.clocks.now_ms += 1_000;
            self.clocks.wall_ms += 1_000;
            self.true_ms += 1_000;
            self.written += 1;
            self.taken_ms.push(self.true_ms);
            let json = format!("{:>44}", self.written);
            let stream = stream.parse().unwrap();
            let appended = self.readings.append(&stream, json.as_bytes(), self.clocks);
            appended.is_ok()
        });
        accepted.count()
    }

    /// Connects anew, and returns the bytes of the batches. Without an outcome, the first is lost.
    fn sync(&mut self, outcome: Option<Outcome>) -> usize {
        self.readings.handle_disconnected();
        self.readings.handle_terms(self.clocks, self.true_ms);
        let mut bytes = 0;
        while let Some(batch) = self.readings.poll_batch(self.clocks.now_ms) {
            bytes += encode(&batch).len();
            let batch: ReadingBatch = decode(&encode(&batch)).unwrap();
            assert!(batch.is_sound());
            if self.tags.judge_batch(&self.positions, &batch)
                == meshwork_sync::internals::WriterVerdict::Forked(())
            {
                self.readings.handle_delivered(&self.positions, &self.tags);
                self.readings
                    .handle_outcome(0, Outcome::Later { wait_ms: 0 })
                    .unwrap();
                continue;
            }
            for (id, json) in batch.entries_after(&self.positions) {
                let value = serde_json::from_slice(json).unwrap();
                self.estimated
                    .extend(json.ends_with(b"\t").then_some(value));
                assert!(self.entries.insert(id, value).is_none_or(|it| it == value));
            }
            let Some(outcome) = outcome else { break };
            if outcome == Outcome::Saved && batch.is_next {
                self.positions.confirm(&batch);
                self.tags.join(batch.tags.as_ref().unwrap());
            }
            let now_ms = self.clocks.now_ms;
            self.readings.handle_outcome(now_ms, outcome).unwrap();
        }
        bytes
    }

    /// Starts after an hour, and appends a reading at each of these errors of the clock.
    fn run(&mut self, errors_ms: &[i64]) {
        self.true_ms += 3_600_000;
        self.restart(0);
        for error_ms in errors_ms {
            self.clocks.wall_ms = self.true_ms.saturating_add_signed(*error_ms);
            self.append("a/air", 1);
        }
    }

    /// Syncs, and returns the readings with wrong times, all of which must be marked.
    fn misdated(&mut self) -> Vec<u64> {
        self.sync(SAVED);
        assert!(self.has_all_in_order(), "{:?}", self.entries);
        let all = self.entries.iter().zip(&self.taken_ms);
        let wrong = all.filter(|((id, _), taken_ms)| id.at_ms().abs_diff(**taken_ms) > 1_000);
        let wrong = Vec::from_iter(wrong.map(|it| *it.0.1));
        assert!(
            wrong.iter().all(|it| self.estimated.contains(it)),
            "{wrong:?}"
        );
        wrong
    }

    fn has_all_in_order(&self) -> bool {
        self.entries.values().copied().eq(1..=self.written)
    }
}

const LARGE: (u64, WhenFull) = (1 << 30, WhenFull::Refuse);
const SAVED: Option<Outcome> = Some(Outcome::Saved);

#[test]
fn a_snapshot_with_memory_delivers_each_reading_once_also_after_a_restart() {
    for (ahead, alone, restarts) in [
        (1, 1, true),
        (900, 5, true),
        (5, 900, true),
        (900, 700, false),
    ] {
        let mut rig = Rig::new((1 << 20, WhenFull::Refuse));
        rig.append("a/b", 3);
        rig.sync(Some(Outcome::Saved));
        rig.append("a/b", 2);
        let copy = rig.readings.clone();
        rig.append("a/b", ahead);
        rig.sync(Some(Outcome::Saved));
        rig.readings = copy;
        rig.append("a/b", alone);
        if restarts {
            rig.restart(rig.true_ms);
        }
        rig.sync(Some(Outcome::Saved));
        rig.append("a/b", 1);
        rig.sync(Some(Outcome::Saved));
        assert!(rig.entries.into_values().eq(1..=rig.written));
    }
}

#[test]
fn a_backlog_travels_densely_and_frees_its_space() {
    let [mut exact, mut rig] = [LARGE; 2].map(Rig::new);
    exact.append("a/air", 20_000);
    assert!(exact.sync(SAVED) < 20_000 * 48);
    rig.append("a/air", 20_000);
    rig.restart(rig.true_ms);
    assert_eq!(rig.readings.waiting(), 20_000);
    // The mark of an estimated time takes a byte.
    assert!(rig.sync(SAVED) < 20_000 * 49 && rig.has_all_in_order());
    rig.restart(rig.true_ms);
    assert!(rig.readings.bytes() < 16 << 10 && rig.sync(SAVED) == 0);
}

#[test]
fn any_three_clocks_give_each_reading_once_and_in_order() {
    let clocks = [0, TODAY_MS - 7_200_000, TODAY_MS + 7_200_000, 80 * YEAR_MS];
    for case in 0..4 * 4 * 4 * 27 {
        let mut rig = Rig::new(LARGE);
        for run in 0..3 {
            rig.restart(clocks[(case >> (2 * run)) & 3]);
            rig.append("a/air", 3);
            let outcomes = [None, Some(None), Some(Some(Outcome::Held))];
            if let Some(outcome) = outcomes[(case >> 6) / 3_usize.pow(run) % 3] {
                rig.sync(outcome);
                rig.append("a/air", 1);
            }
        }
        rig.sync(SAVED);
        assert!(rig.has_all_in_order(), "{case}: {:?}", rig.entries);
        let last = rig.entries.last_key_value().unwrap().0;
        assert!(last.at_ms().abs_diff(rig.true_ms) <= 1_000, "{case}");
    }
}

#[test]
fn a_restored_store_revives_no_entry_and_loses_no_new_reading() {
    let mut rig = Rig::new(LARGE);
    rig.append("a/air", 5);
    let backup = rig.readings.store.clone();
    rig.append("a/air", 5);
    rig.sync(SAVED);
    rig.entries.clear();
    rig.start(backup, rig.true_ms);
    rig.append("a/air", 2);
    rig.sync(SAVED);
    assert!(rig.entries.values().eq(&[11, 12]));
}

#[test]
fn held_readings_are_sent_again_until_a_majority_has_them() {
    let mut rig = Rig::new(LARGE);
    rig.append("a/air", 2_000);
    rig.sync(Some(Outcome::Held));
    assert_eq!((rig.readings.waiting(), rig.readings.held()), (0, 2_000));
    // The member that held them is lost.
    rig.entries.clear();
    rig.append("a/air", 1);
    rig.sync(SAVED);
    assert!(rig.has_all_in_order() && rig.readings.held() == 0);
}

#[test]
fn a_full_budget_refuses_or_drops_the_oldest_of_the_longest_log() {
    let mut rig = Rig::new((64 << 10, WhenFull::Refuse));
    let accepted = rig.append("a/air", 2_000);
    let report = rig.readings.report(0);
    assert!(accepted > 900 && report.near_limits().eq([LeafLimit::Readings]));
    rig.sync(SAVED);
    assert!(rig.entries.values().copied().eq(1..=accepted as u64));

    let mut rig = Rig::new((64 << 10, WhenFull::DropOldest));
    assert_eq!(rig.append("a/door", 1) + rig.append("a/air", 2_000), 2_001);
    rig.restart(rig.true_ms);
    let dropped = rig.readings.report(0).readings_dropped;
    rig.sync(SAVED);
    let kept = [1].into_iter().chain(2 + dropped..=2_001);
    assert!(dropped > 900 && rig.entries.values().copied().eq(kept));
}

#[test]
fn damaged_readings_are_counted_and_the_others_arrive() {
    let mut rig = Rig::new((64 << 10, WhenFull::Refuse));
    rig.append("a/air", 300);
    let mut segments = rig.readings.store.0.values_mut();
    segments.next().unwrap().remove(7);
    let second = segments.next().unwrap().drain(..);
    let lost = 1 + second.filter(|it| it.0[0] == 1).count() as u64;
    segments.next_back().unwrap().remove(0);
    rig.restart(rig.true_ms);
    rig.sync(SAVED);
    assert_eq!(rig.readings.report(0).readings_dropped, lost);
    assert_eq!(rig.entries.len() as u64, 300 - lost);
}

#[test]
fn a_refused_log_waits_and_idle_logs_give_up_their_places() {
    let mut rig = Rig::new(LARGE);
    let accepted: usize = (0..70).map(|it| rig.append(&format!("a/{it}"), 1)).sum();
    rig.sync(Some(Outcome::Refused(Refusal::NotAllowed)));
    assert_eq!([accepted, rig.readings.refused().count()], [LOGS_MAX; 2]);
    assert_eq!(rig.readings.discard(&"a/0".parse().unwrap()).unwrap(), 1);
    rig.entries.clear();
    for round in 0..200 {
        assert_eq!(rig.append(&format!("a/{}", round % 100), 1), 1);
        rig.sync(SAVED);
    }
    assert_eq!(rig.entries.len(), LOGS_MAX - 1 + 200);
}

#[test]
fn a_log_outlasts_damage_to_the_beginning_of_its_only_segment() {
    for (count, damaged) in [(2, 1), (300, 60)] {
        let mut rig = Rig::new(LARGE);
        rig.append("a/air", count);
        let frames = rig.readings.store.0.values_mut().next().unwrap();
        let lost = frames.drain(..damaged).filter(|it| it.0[0] == 1).count();
        rig.restart(rig.true_ms);
        rig.sync(SAVED);
        assert_eq!(rig.entries.len(), count - lost);
        assert_eq!(rig.readings.report(0).readings_dropped, lost as u64);
    }
}

#[test]
fn a_budget_that_refuses_keeps_held_readings() {
    let mut rig = Rig::new((64 << 10, WhenFull::Refuse));
    let accepted = rig.append("a/air", 2_000);
    rig.sync(Some(Outcome::Held));
    assert_eq!(rig.append("a/air", 500), 0);
    // The member that held them is lost.
    rig.entries.clear();
    rig.sync(SAVED);
    assert!(rig.entries.values().copied().eq(1..=accepted as u64));
}

const UNSET: i64 = i64::MIN;
const AHEAD: i64 = 10 * YEAR_MS.cast_signed();

#[test]
fn a_run_keeps_its_times_if_its_clock_was_ever_right_or_it_meets_a_member() {
    let runs: [&[i64]; 7] = [
        &[0, 0],
        &[UNSET, 0],
        &[AHEAD, 0],
        &[-60_000, 0],
        &[UNSET, UNSET],
        &[AHEAD, AHEAD],
        &[0, AHEAD],
    ];
    for case in 0..7_usize.pow(4) {
        let (mut rig, mut unknown) = (Rig::new(LARGE), Vec::new());
        for run in 0..4 {
            let errors = runs[case / 7_usize.pow(run) % 7];
            unknown.extend(errors.iter().map(|it| *it != 0 && errors[1] != 0));
            rig.run(errors);
        }
        let wrong = rig.misdated();
        assert!(
            (1..).zip(unknown).all(|it| it.1 || !wrong.contains(&it.0)),
            "{case}: {wrong:?}"
        );
        assert_eq!(rig.estimated, [1, 2, 3, 4, 5, 6]);
    }
}

#[test]
fn one_wrong_start_among_many_moves_no_other_reading() {
    for error_ms in [UNSET, AHEAD] {
        let mut rig = Rig::new(LARGE);
        (1..=99).for_each(|it| rig.run(&[if it == 40 { error_ms } else { 0 }]));
        assert_eq!(rig.misdated(), [40]);
    }
}

#[test]
fn many_starts_in_1970_keep_the_readings_after_the_clock_was_set() {
    let mut rig = Rig::new(LARGE);
    (0..50).for_each(|_| rig.run(&[UNSET, 0]));
    let wrong = rig.misdated();
    assert!(wrong.iter().all(|it| it % 2 == 1), "{wrong:?}");
}

#[test]
fn readings_after_a_pause_of_both_clocks_are_marked() {
    let mut rig = Rig::new(LARGE);
    rig.run(&[0]);
    rig.sync(SAVED);
    rig.true_ms += 3_600_000;
    rig.append("a/air", 1);
    assert_eq!(rig.misdated(), [2]);
}

#[test]
fn undecided_readings_of_0_2_0_leave_the_future() {
    let (mut store, at_ms) = (MemorySegments::default(), TODAY_MS + YEAR_MS);
    let stream: Key = "a/air".parse().unwrap();
    let reading = |number: u64| {
        encode(&(
            1_u8,
            [7_u8; 8],
            number,
            at_ms + number,
            true,
            (number + 1).to_string(),
        ))
    };
    let progress = encode(&(0_u8, stream, [0, 0, 0, 0, at_ms, 0]));
    let frames = [reading(0), progress, reading(1)].map(|it| (it, Durability::Flushed));
    store
        .0
        .insert(SegmentId { log: 0, first: 0 }, frames.into());
    let mut rig = Rig::new(LARGE);
    (rig.written, rig.taken_ms) = (2, vec![TODAY_MS; 2]);
    rig.start(store, TODAY_MS);
    assert!(rig.misdated().is_empty() && rig.estimated == [1, 2]);
}

#[test]
fn a_clock_that_is_set_after_the_last_reading_of_a_run_dates_it() {
    let mut rig = Rig::new(LARGE);
    rig.run(&[UNSET]);
    rig.clocks.wall_ms = rig.true_ms;
    rig.readings.look_at_clock(rig.clocks);
    rig.run(&[UNSET]);
    assert!(rig.misdated().is_empty());
}
