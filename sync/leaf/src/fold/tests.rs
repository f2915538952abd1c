//! Folded changes, uploaded to a member that makes the checks of dots.

use std::collections::BTreeMap;

use meshwork_crdt::{Hlc, Merges, Object, Op, RecordUpdate};
use meshwork_sync::{Grant, Key, Right};

use crate::internals::{DotLedger, outcome_of, tag_record};
use crate::*;

#[derive(Default)]
struct Hub {
    ledger: DotLedger,
    objects: BTreeMap<Key, Object>,
    bytes: usize,
    is_alone: bool,
}

pub(crate) fn grants() -> Vec<Grant> {
    vec![Grant {
        right: Right::Write,
        within: "k/".parse().ok(),
    }]
}

pub(crate) fn key(name: &str) -> Key {
    Key::new("k", name.as_bytes()).unwrap()
}

pub(crate) fn open(run: u128, log: impl IntoIterator<Item = Record>) -> LeafCore {
    let setup = ReplicaSetup {
        run: run.to_le_bytes(),
        merges: Merges::default(),
        queue_bytes_max: 200_000,
        identify: LeafId::of,
    };
    let stored = log.into_iter().map(|it| decode(&encode(&it)).unwrap());
    LeafCore::new(Replica::open(
        setup,
        [Record::Grants(grants())].into_iter().chain(stored),
    ))
}

pub(crate) fn write(leaf: &mut LeafCore, name: &str, wall_ms: u64, operation: Op) -> u64 {
    let hlc = leaf.timestamp(&key(name), 0, wall_ms);
    let change = leaf
        .replica
        .prepare(key(name), vec![operation], hlc)
        .unwrap();
    let number = change.number();
    leaf.replica.record(Record::Queued(change));
    number
}

fn patch(json: &str) -> Op {
    wrap_update(&RecordUpdate::of_merge_patch(json.as_bytes()).unwrap())
}

pub(crate) fn put(value: impl ToString) -> Op {
    Op::Put(value.to_string().into())
}

impl Hub {
    /// Takes the next upload over a new connection, and returns its outcomes.
    fn take(&mut self, leaf: &mut LeafCore) -> Option<Vec<Outcome>> {
        let welcome = Welcome {
            grants: grants(),
            addresses: Vec::new(),
            wall_ms: 1_000_000,
            has_majority: !self.is_alone,
        };
        leaf.handle_disconnected();
        leaf.handle_message(0, ToLeaf::Welcome(welcome)).unwrap();
        let ToMember::Upload(upload) = leaf.poll_message(0).unwrap()? else {
            return None;
        };
        self.bytes += encode(&upload).len();
        let (replica, mut outcomes) = (leaf.replica.identity.id.replica(upload.writer), Vec::new());
        let tags = upload.tags.unwrap();
        for change in &upload.changes {
            if let Some(outcome) = outcome_of(self.ledger.judge(upload.writer, change, &tags)) {
                let has_no_owner = matches!(outcome, Outcome::Ambiguous | Outcome::Cloned);
                assert!(!has_no_owner, "{change:?} has no owner");
                return Some([outcomes, vec![outcome]].concat());
            }
            self.ledger.record(upload.writer, change);
            self.ledger
                .record_tags(upload.writer, core::slice::from_ref(change), &tags);
            if !change.delta.is_empty() {
                self.objects
                    .entry(change.key.clone())
                    .or_default()
                    .join(&change.checked(replica).unwrap());
            }
            outcomes.push(if self.is_alone {
                Outcome::Held
            } else {
                Outcome::Saved
            });
        }
        Some(outcomes)
    }

    fn take_all(&mut self, leaf: &mut LeafCore) {
        while let Some(outcomes) = self.take(leaf) {
            leaf.handle_message(0, ToLeaf::Outcomes(outcomes)).unwrap();
        }
    }

    fn sync(&mut self, leaf: &mut LeafCore) {
        self.take_all(leaf);
        assert_eq!((leaf.replica.queue.len(), leaf.replica.bytes), (0, 0));
    }

    /// Returns the concurrent values of a key, the shown one last.
    fn values(&self, name: &str) -> Vec<String> {
        let puts = self
            .objects
            .get(&key(name))
            .unwrap()
            .rewrite_merged()
            .unwrap();
        puts.iter()
            .map(|it| str::from_utf8(it.payload()).unwrap().replace('"', ""))
            .collect()
    }
}

#[test]
fn a_snapshot_of_memory_keeps_its_change_by_a_new_run() {
    let add = |leaf: &mut LeafCore, now_ms, amount| {
        leaf.review_run(DeviceClocks { now_ms, wall_ms: 0 }, 100);
        write(leaf, "sum", 0, Op::Add(amount));
    };
    for restarts in [false, true] {
        let (mut original, mut hub) = (open(1, []), Hub::default());
        add(&mut original, 0, 1);
        hub.sync(&mut original);
        let mut copy = original.clone();
        for amount in [10, 100] {
            add(&mut original, 1, amount);
            hub.sync(&mut original);
        }
        add(&mut copy, 2, 1_000);
        if restarts {
            copy = open(2, copy.replica.snapshot());
        }
        hub.sync(&mut copy);
        let sum = hub.objects.get(&key("sum")).and_then(Object::as_counter);
        assert_eq!(sum.unwrap().value(), 1_111);
    }
}

fn add_tagged(leaf: &mut LeafCore, amount: u32, times: u32) {
    for time in 0..times {
        write(leaf, "sum", 0, Op::Add(amount.into()));
        leaf.replica.record(tag_record(amount + time));
    }
}

#[test]
fn a_copy_that_continues_a_run_delivers_each_change_or_keeps_it_as_uncertain() {
    for (ahead, alone, is_exact) in [
        (1, 1, true),
        (20, 2, true),
        (3, 9, true),
        (200, 2, false),
        (200, 300, false),
    ] {
        for restarts in [false, true] {
            let (mut original, mut hub) = (open(1, []), Hub::default());
            add_tagged(&mut original, 1, 5);
            hub.sync(&mut original);
            add_tagged(&mut original, 10, 1);
            let mut copy = original.clone();
            add_tagged(&mut original, 100, ahead);
            hub.sync(&mut original);
            add_tagged(&mut copy, 100_000, alone);
            if restarts {
                copy = open(2, copy.replica.snapshot());
                add_tagged(&mut copy, 50, 1);
            }
            hub.take_all(&mut copy);
            let sum = hub.objects[&key("sum")].as_counter().unwrap().value();
            let uncertain = copy.replica.refused().filter(|it| it.is_uncertain).count();
            let kept = if is_exact { (alone, 0) } else { (0, alone + 1) };
            let expected = 15 + 100 * ahead + 100_000 * kept.0 + 50 * u32::from(restarts);
            assert_eq!((sum, uncertain), (expected.into(), kept.1 as usize));
        }
    }
}

#[test]
fn held_changes_become_uncertain_only_if_a_copy_has_used_their_dots_beyond_the_split() {
    for (ahead, held) in [(0, 3), (0, 70), (1, 1), (2, 9), (9, 2), (70, 2)] {
        for (restarts, is_joined) in [(false, false), (false, true), (true, false), (true, true)] {
            let (mut original, mut hub) = (open(1, []), Hub::default());
            add_tagged(&mut original, 1, 5);
            hub.sync(&mut original);
            let mut copy = original.clone();
            let mut alone = Hub {
                ledger: hub.ledger.clone(),
                is_alone: true,
                ..Hub::default()
            };
            for (hub, leaf, amounts) in [
                (&mut hub, &mut original, 100..100 + ahead),
                (&mut alone, &mut copy, 200..200 + held),
            ] {
                for amount in amounts {
                    if restarts {
                        *leaf = open(amount.into(), leaf.replica.snapshot());
                    }
                    add_tagged(leaf, amount, 1);
                    hub.take_all(leaf);
                }
            }
            if is_joined {
                hub.ledger.join(alone.ledger);
            }
            copy = open(2, copy.replica.snapshot());
            write(&mut copy, "later", 0, put(1));
            hub.take_all(&mut copy);
            let uncertain = copy.replica.refused().filter(|it| it.is_uncertain).count();
            let expected = if ahead > 0 { held as usize } else { 0 };
            assert_eq!(uncertain, expected, "{ahead} {restarts} {is_joined}");
            assert_eq!(hub.values("later"), ["1"]);
        }
    }
}

#[test]
fn a_store_proves_its_retries_with_few_tags_however_many_confirmations_it_has_lost() {
    let (mut leaf, mut hub) = (open(1, []), Hub::default());
    leaf.replica.setup.queue_bytes_max = usize::MAX;
    add_tagged(&mut leaf, 1, 77);
    hub.sync(&mut leaf);
    add_tagged(&mut leaf, 1_000, 2_000);
    for uploads in 1..=8 {
        let mut restarted = open(2, leaf.replica.snapshot());
        for _ in 0..uploads {
            let outcomes = hub.take(&mut restarted).unwrap();
            assert!(outcomes.iter().all(|it| *it == Outcome::Saved));
            restarted
                .handle_message(0, ToLeaf::Outcomes(outcomes))
                .unwrap();
        }
        assert!(encode(&hub.ledger).len() < 320);
    }
    assert_eq!(
        hub.objects[&key("sum")].as_counter().unwrap().value(),
        2_000_077
    );
}

#[test]
fn autosave_uploads_a_note_once_also_after_a_restart_and_with_a_fast_clock() {
    for wall_ms in [0, 9_000_000] {
        let (mut leaf, mut hub, text) = (open(1, []), Hub::default(), "x".repeat(20_000));
        for stroke in 0..100 {
            write(
                &mut leaf,
                "note",
                wall_ms,
                patch(&format!(r#"{{"text":"{text}{stroke}"}}"#)),
            );
            write(
                &mut leaf,
                "note",
                wall_ms,
                patch(&format!(r#"{{"caret":{{"at":{stroke}}}}}"#)),
            );
            write(&mut leaf, "other", wall_ms, put(stroke));
        }
        hub.sync(&mut open(2, leaf.replica.take_unsaved().records));
        assert_eq!(
            hub.values("note"),
            [format!("{{caret:{{at:99}},text:{text}99}}")]
        );
        assert!(hub.bytes < 42_000, "{}", hub.bytes);
        assert!(
            hub.objects
                .values()
                .all(|it| it.version().runs_len() == 1 && it.removed().is_empty())
        );
    }
}

#[test]
fn a_sensor_that_restarts_for_each_reading_keeps_a_short_queue() {
    let (mut leaf, mut hub) = (open(0, []), Hub::default());
    for run in 1..300 {
        leaf = open(run, leaf.replica.snapshot());
        write(&mut leaf, "heat", 0, put(run));
        write(&mut leaf, "damp", 0, patch(&format!(r#"{{"now":{run}}}"#)));
    }
    assert!(leaf.replica.waiting().count() < 30);
    hub.sync(&mut leaf);
    assert_eq!(
        [hub.values("heat"), hub.values("damp")],
        [["299"], ["{now:299}"]]
    );
}

#[test]
fn a_store_that_is_restored_with_many_runs_brings_no_sent_value_back() {
    let (mut leaf, mut hub) = (open(0, []), Hub::default());
    for run in 1..=20 {
        leaf = open(run, leaf.replica.snapshot());
        write(&mut leaf, "tea", 0, patch(&format!(r#"{{"price":{run}}}"#)));
    }
    let [mut original, mut restored] = [21, 22].map(|run| open(run, leaf.replica.snapshot()));
    write(&mut original, "tea", 0, patch(r#"{"price":99}"#));
    hub.sync(&mut original);
    write(&mut restored, "tea", 9, patch(r#"{"owner":"ann"}"#));
    hub.sync(&mut restored);
    assert_eq!(hub.values("tea"), ["{owner:ann,price:99}"]);
}

#[test]
fn a_tab_marks_the_changes_of_another_before_it_sends_them() {
    let (mut author, mut sender) = (open(1, []), open(2, []));
    Hub::default().take(&mut sender);
    sender.handle_message(0, ToLeaf::MoreSymbols(8)).unwrap();
    write(&mut author, "task", 0, patch(r#"{"a":1}"#));
    sender.handle_stored(author.replica.take_unsaved().records.remove(0));
    author
        .replica
        .mark_sent(sender.next_foreign_change().unwrap());
    write(&mut author, "task", 0, patch(r#"{"b":1}"#));
    assert_eq!(author.replica.waiting().count(), 2);
}

#[test]
fn folding_goes_on_behind_a_change_with_too_many_paths() {
    let mut leaf = open(1, []);
    for field in 0..300 {
        write(&mut leaf, "form", 0, patch(&format!(r#"{{"{field}":1}}"#)));
    }
    assert_eq!(leaf.replica.waiting().count(), 3);
}

#[test]
fn a_folded_field_keeps_the_time_of_its_write() {
    let (mut ann, mut ben, mut hub) = (open(1, []), open(2, []), Hub::default());
    let first = write(&mut ann, "task", 10, patch(r#"{"owner":"ann"}"#));
    write(&mut ben, "task", 20, patch(r#"{"owner":"ben"}"#));
    write(&mut ann, "task", 30, patch(r#"{"done":true}"#));
    assert!(ann.replica.waiting().count() == 1 && ann.replica.is_waiting_up_to(first));
    hub.sync(&mut ann);
    hub.sync(&mut ben);
    assert_eq!(
        hub.values("task"),
        ["{done:true,owner:ann}", "{done:true,owner:ben}"]
    );
}

#[test]
fn a_change_that_a_copy_has_sent_can_be_folded() {
    let (mut leaf, mut hub) = (open(1, []), Hub::default());
    write(&mut leaf, "task", 0, patch(r#"{"a":1,"b":1}"#));
    hub.take(&mut open(2, leaf.replica.snapshot()));
    write(&mut leaf, "task", 0, patch(r#"{"b":2}"#));
    hub.sync(&mut leaf);
    assert_eq!(hub.values("task"), ["{a:1,b:2}"]);
    assert_eq!(
        hub.objects.get(&key("task")),
        leaf.replica.get(&key("task"))
    );
}

#[test]
fn a_sent_update_keeps_its_values_when_a_slow_member_has_it_backdated() {
    let (mut leaf, mut hub) = (open(1, []), Hub::default());
    write(&mut leaf, "task", 900_000, patch(r#"{"a":1}"#));
    write(&mut leaf, "task", 900_000, patch(r#"{"b":1}"#));
    hub.take(&mut leaf);
    let mut other = open(
        2,
        hub.objects
            .clone()
            .into_iter()
            .map(|(key, it)| Record::Joined(key, it)),
    );
    leaf.replica.correct_timestamps(Hlc::new(5, 0));
    assert_eq!(
        leaf.replica.get(&key("task")).unwrap().hlc_max(),
        Some(Hlc::new(5, 0))
    );
    for (writer, json) in [(&mut leaf, r#"{"c":1}"#), (&mut other, r#"{"d":1}"#)] {
        write(writer, "task", 0, patch(json));
        hub.sync(writer);
    }
    assert_eq!(hub.values("task"), ["{a:1,b:1,c:1,d:1}"]);
}

#[test]
fn a_restored_store_finds_the_dots_that_its_folded_changes_would_reuse() {
    let (mut original, mut restored, mut hub) = (open(1, []), open(2, []), Hub::default());
    write(&mut original, "heat", 0, put("original"));
    hub.sync(&mut original);
    for reading in 0..5 {
        write(&mut restored, "heat", 9, put(reading));
    }
    hub.sync(&mut restored);
    assert_eq!(hub.values("heat"), ["original", "4"]);
}

#[test]
fn sent_changes_additions_and_deletions_are_not_folded() {
    let mut leaf = open(1, []);
    write(&mut leaf, "a", 0, put(1));
    Hub::default().take(&mut leaf);
    for operation in [put(2), Op::Delete, Op::Add(1), Op::Add(1)] {
        write(&mut leaf, "a", 0, operation);
    }
    assert_eq!(leaf.replica.waiting().count(), 5);
}

#[test]
fn a_write_is_later_than_the_value_that_it_replaces() {
    let mut leaf = open(1, []);
    write(&mut leaf, "a", 900_000, put(1));
    assert!(open(2, leaf.replica.snapshot()).timestamp(&key("a"), 0, 0) > Hlc::new(900_000, 0));
}

#[test]
fn a_retry_with_another_timestamp_ends_with_that_of_the_member() {
    let (mut leaf, mut hub) = (open(1, []), Hub::default());
    write(&mut leaf, "a", 900_000, put("long"));
    // The first attempt had an earlier timestamp.
    let mut first = open(1, []);
    write(&mut first, "a", 800_000, put("long"));
    hub.sync(&mut first);
    let kept = hub.objects.get(&key("a")).unwrap().clone();
    let mut leaf = open(2, leaf.replica.snapshot().collect::<Vec<_>>());
    let outcomes = hub.take(&mut leaf).unwrap();
    let update = Update {
        key: key("a"),
        id: version_id(&key("a"), &kept),
        object: Some(kept.encode().into()),
    };
    for message in [ToLeaf::Updates(vec![update]), ToLeaf::Outcomes(outcomes)] {
        leaf.handle_message(0, message).unwrap();
    }
    assert_eq!(leaf.replica.get(&key("a")), Some(&kept));
}

#[test]
fn a_folded_update_and_its_unfolded_copy_are_the_same_writes_after_a_fork() {
    for is_copy_first in [false, true] {
        let (mut hub, mut original, mut restored) = (Hub::default(), open(1, []), open(2, []));
        write(&mut original, "other", 1, put(0));
        hub.sync(&mut original);
        write(&mut restored, "a", 2, patch(r#"{"x":1,"y":1}"#));
        let mut copy = open(3, restored.replica.snapshot());
        write(&mut restored, "a", 3, patch(r#"{"x":2}"#));
        if is_copy_first {
            hub.sync(&mut copy);
            let seen = Record::Joined(key("a"), hub.objects.get(&key("a")).unwrap().clone());
            original.replica.record(seen);
            write(&mut original, "a", 4, patch(r#"{"y":3}"#));
            let delta = &original.replica.queued().next().unwrap().delta;
            hub.objects.get_mut(&key("a")).unwrap().join(delta);
        }
        hub.sync(&mut restored);
        hub.sync(&mut copy);
        let y = if is_copy_first { 3 } else { 1 };
        assert_eq!(hub.values("a"), [format!("{{x:2,y:{y}}}")]);
    }
}

#[test]
fn a_copy_that_downloads_before_its_fork_replaces_no_value_unseen() {
    let arrivals = [Record::Joined, Record::Replaced];
    for (arrive, restarts) in arrivals
        .into_iter()
        .flat_map(|it| [(it, false), (it, true)])
    {
        let (mut hub, mut original, mut restored) = (Hub::default(), open(1, []), open(2, []));
        write(&mut original, "a", 1, put("original"));
        hub.sync(&mut original);
        write(&mut restored, "a", 2, put("first"));
        let shown = restored.replica.get(&key("a")).cloned();
        restored.replica.record(arrive(
            key("a"),
            hub.objects.get(&key("a")).unwrap().clone(),
        ));
        if restarts {
            restored = open(3, restored.replica.snapshot());
        }
        let is_steady = restored.replica.get(&key("a")) == shown.as_ref();
        write(&mut restored, "a", 3, put("second"));
        hub.sync(&mut restored);
        assert_eq!(hub.values("a"), ["original", "second"]);
        assert_eq!(restored.replica.get(&key("a")), hub.objects.get(&key("a")));
        assert!(is_steady);
    }
}

#[test]
fn each_answer_to_a_retry_shows_the_changes_that_arrived_with_its_first_attempt() {
    for outcome in [
        Outcome::Saved,
        Outcome::Held,
        Outcome::Refused(Refusal::NotAllowed),
    ] {
        let (mut hub, mut leaf) = (Hub::default(), open(1, []));
        write(&mut leaf, "a", 1, put("own"));
        hub.take(&mut leaf);
        let news =
            |hub: &Hub| Record::Joined(key("a"), hub.objects.get(&key("a")).unwrap().clone());
        let mut other = open(2, [news(&hub)]);
        write(&mut other, "a", 2, put("later"));
        hub.sync(&mut other);
        leaf.replica.record(news(&hub));
        leaf.replica.take_changed();
        leaf.handle_message(0, ToLeaf::Outcomes(vec![outcome]))
            .unwrap();
        assert_eq!(leaf.replica.get(&key("a")), hub.objects.get(&key("a")));
        assert!(leaf.replica.take_changed().contains(&key("a")));
    }
}

#[test]
fn a_write_replaces_the_values_that_it_has_seen_also_after_two_forks() {
    let (mut hub, mut original, mut restored) = (Hub::default(), open(1, []), open(2, []));
    write(&mut original, "other", 1, put(0));
    hub.sync(&mut original);
    write(&mut restored, "shared", 2, put(0));
    let mut third = open(3, restored.replica.snapshot());
    write(&mut third, "a", 3, put("third"));
    hub.sync(&mut third);
    let mut restored = open(4, restored.replica.snapshot());
    write(&mut restored, "a", 4, put("first"));
    let seen = Record::Joined(key("a"), hub.objects.get(&key("a")).unwrap().clone());
    restored.replica.record(seen);
    write(&mut restored, "a", 5, put("last"));
    hub.sync(&mut restored);
    assert_eq!(hub.values("a"), ["last"]);
}
