//! The rules of records, one example each.

use meshwork_crdt::{ApplyOp, Bound, Hlc, Limits, Object, Op, RecordUpdate};

use super::model::Change;
use super::{Release, drafted, edit};

/// Writes a JSON Pointer. Each write has a replica of its own, and its number as its time.
fn by(release: Release, before: &Object, number: u8, at: &'static str, json: &str) -> [Object; 2] {
    let (mut after, value) = (before.clone(), serde_json::from_str(json).ok());
    let delta = release.write(
        &mut after,
        number,
        Hlc::new(number.into(), 0),
        &Change { at, value },
    );
    [after, delta.unwrap()]
}

fn write(before: &Object, number: u8, at: &'static str, json: &str) -> Object {
    by(Release::New, before, number, at, json)[0].clone()
}

fn update(object: &mut Object, number: u64, update: &RecordUpdate) -> Result<Object, ApplyOp> {
    let mut result = Ok(());
    let delta = drafted(object, number, Hlc::new(number, 0), |draft| {
        result = draft.update_record(update);
        Some(())
    });
    result.map(|()| delta.unwrap())
}

fn joined(one: &Object, other: &Object) -> Object {
    let mut both = one.clone();
    both.join(other);
    both
}

fn shown(object: &Object) -> String {
    let versions = object.record_versions().unwrap();
    assert_eq!(object.shown_register().unwrap(), versions[0]);
    String::from_utf8(versions.join(&b' '))
        .unwrap()
        .replace('"', "")
}

fn stored(json: &str) -> Object {
    let put = Op::Put(json.into());
    drafted(&mut Object::new(), 1_u8, Hlc::new(1, 0), |it| {
        it.apply(&put).ok().map(drop)
    })
    .unwrap()
}

fn base() -> Object {
    stored("\u{feff}{ \"\\u0061\": 0,\r\n \"b\": 0 }")
}

#[test]
fn different_fields_merge() {
    let one = write(&write(&base(), 2, "/a", "1"), 3, "/c", "null");
    assert_eq!(
        shown(&joined(&one, &write(&base(), 4, "/b", ""))),
        "{a:1,c:null}"
    );
    let [one, two] = [(1, "/n/x"), (2, "/n/y")].map(|(ms, at)| write(&Object::new(), ms, at, "1"));
    assert_eq!(shown(&joined(&one, &two)), "{n:{x:1,y:1}}");
}

#[test]
fn a_conflict_stays_until_its_field_is_written() {
    let both = joined(&write(&base(), 2, "/a", "1"), &write(&base(), 3, "/a", "2"));
    let later = write(&both, 4, "/b", "5");
    assert_eq!(shown(&later), "{a:2,b:5} {a:1,b:5}");
    assert_eq!(shown(&write(&later, 5, "/a", "1")), "{a:1,b:5}");
    assert_eq!(write(&later, 5, "", "{}").kinds().count(), 1);
}

#[test]
fn a_later_put_wins_only_the_fields_that_it_has_changed() {
    let updated = write(&write(&base(), 2, "/a", "1"), 3, "/b", "1");
    let both = joined(&updated, &write(&base(), 4, "", r#"{"a":0,"b":7}"#));
    assert_eq!(shown(&both), "{a:1,b:7} {a:0,b:1}");
    assert_eq!(shown(&write(&both, 5, "/b", "9")), "{a:1,b:9} {a:0,b:9}");
}

#[test]
fn a_put_reverts_an_update_that_it_has_seen_also_with_a_slow_clock() {
    let updated = write(&base(), 5, "/a", "1");
    for ms in [2, 9] {
        let both = joined(
            &write(&updated, 6, "/c", "1"),
            &write(&updated, ms, "", r#"{"a":0}"#),
        );
        assert!(shown(&both).starts_with("{a:0,c:1}"), "{}", shown(&both));
    }
}

#[test]
fn an_update_keeps_the_whole_record_against_a_deletion() {
    let before = write(&base(), 2, "/b", "1");
    assert_eq!(
        shown(&joined(
            &write(&before, 3, "/a", "1"),
            &write(&before, 4, "", "")
        )),
        "{a:1,b:1}"
    );
}

#[test]
fn a_deletion_after_a_missed_update_leaves_no_map() {
    for release in [Release::Old, Release::New] {
        let [first, missed] = by(release, &base(), 2, "/a", "1");
        let behind = joined(&base(), &by(release, &first, 3, "/b", "1")[1]);
        let end = joined(&by(release, &behind, 4, "", "")[0], &missed);
        assert!(!end.shows_value() && end.is_deleted() == (release == Release::New));
        assert_eq!(write(&end, 5, "", "{}").kinds().count(), 1);
        assert_eq!(shown(&write(&end, 5, "/c", "1")), "{c:1}");
    }
}

#[test]
fn a_forged_witness_makes_no_writer_remove_unknown_dots() {
    let [first, _] = by(Release::New, &base(), 77, "/a", "1");
    let mut bytes = by(Release::New, &write(&first, 3, "/b", "1"), 4, "/c", "1")[1].encode();
    let missed = |bytes: &[u8]| {
        Object::decode(bytes, &Limits::DEFAULT)
            .unwrap()
            .missed_updates()
    };
    let honest = missed(&bytes);
    assert_eq!(honest.replicas().len(), 2);
    let witness = bytes
        .windows(8)
        .rposition(|it| it == 77_u64.to_be_bytes())
        .unwrap();
    bytes[witness + 8] = 100;
    assert!(honest.is_superset(&missed(&bytes)));
}

#[test]
fn a_forged_manifest_hides_no_later_write() {
    use meshwork_crdt::{Dot, ReplicaId, Requeued, Stamp};

    let replica = |it: u64| ReplicaId::from_bytes(it.to_be_bytes());
    let mut forged = Requeued::default();
    (3..6).for_each(|it| forged.seen.insert_run(replica(it), 1..=1_000));
    let stamp = Stamp {
        dot: Dot::new(replica(2), 1),
        claim_after: None,
        hlc: Hlc::new(2, 0),
    };
    let with = |forged: &Requeued| {
        joined(
            &base(),
            &base()
                .apply_update(&stamp, &edit("/a", "9"), forged)
                .unwrap(),
        )
    };
    let beside = |before: &Object, at, json| {
        shown(&joined(
            &write(before, 3, "/b", "1"),
            &write(before, 4, at, json),
        ))
    };
    assert_eq!(beside(&with(&forged), "/a", "1"), "{a:1,b:1}");
    assert!(beside(&with(&forged), "", r#"{"a":1,"b":0}"#).starts_with("{a:1,b:1}"));
    forged.writes = vec![Some((Dot::new(replica(8), 1), Hlc::new(999, 0)))];
    assert!(beside(&with(&forged), "/a", "1").starts_with("{a:1,b:1}"));
}

#[test]
fn an_edit_inside_a_removed_object_is_a_conflict() {
    let before = stored(r#"{"n":{"y":1.50,"x":0}}"#);
    let edited = write(&before, 2, "/n/x", "1");
    assert_eq!(shown(&edited), "{n:{y:1.50,x:1}}");
    assert_eq!(
        shown(&joined(&edited, &write(&before, 3, "/n", ""))),
        "{} {n:{x:1}}"
    );
}

#[test]
fn a_set_keeps_its_order_and_an_insertion_wins() {
    let before = stored(r#"{"s":["z", "\u0079", "x"]}"#);
    let one = write(&write(&before, 2, "/s/b", "1"), 3, "/s/x", "1");
    let two = write(&write(&before, 4, "/s/y", ""), 5, "/s/x", "");
    assert_eq!(shown(&joined(&one, &two)), "{s:[z,x,b]}");
}

#[test]
fn a_concurrent_value_that_is_no_object_stays_beside_the_record() {
    let both = joined(&write(&base(), 2, "/a", "1"), &write(&base(), 3, "/b", "1"));
    assert_eq!(
        shown(&joined(&both, &write(&base(), 4, "", "7"))),
        "7 {a:1,b:1}"
    );
}

#[test]
fn merge_patches_have_the_results_of_their_standard() {
    for [before, patch, after] in [
        [
            r#"{"a":{"b":"c"}}"#,
            r#"{"a":{"b":"d","c":null}}"#,
            "{a:{b:d}}",
        ],
        [r#"{"a":[{"b":"c"}]}"#, r#"{"a":[1]}"#, "{a:[1]}"],
        [
            r#"{"e":null,"a":1,"b":{"c":1}}"#,
            r#"{"a":{},"b":{}}"#,
            "{a:{},b:{c:1},e:null}",
        ],
        ["{}", r#"{"a":{"bb":{"ccc":null}}}"#, "{a:{bb:{}}}"],
    ] {
        let patch = RecordUpdate::of_merge_patch(patch.as_bytes()).unwrap();
        assert_eq!(
            shown(&update(&mut stored(before), 2, &patch).unwrap()),
            after
        );
    }
}

#[test]
fn a_refused_update_changes_nothing() {
    let deep = |levels| edit(&"/n".repeat(levels), "1");
    let wide = |count| {
        (0..count).fold(RecordUpdate::default(), |all, it| {
            all.then(&edit(&format!("/{it}"), "1"))
        })
    };
    let too_deep = ApplyOp::TooLarge {
        bound: Bound::Depth,
        found: 101,
        max: 100,
    };
    for (before, refused, error) in [
        (base(), deep(101), too_deep),
        (
            base(),
            edit("/a", &("[".repeat(100) + &"]".repeat(100))),
            too_deep,
        ),
        (base(), wide(499), ApplyOp::TooMany { max: 498 }),
        (base(), edit("/a", "1,"), ApplyOp::NoRecord),
        (stored("[]"), deep(1), ApplyOp::NoRecord),
        (stored(r#"{"n":{"\ud800":1}}"#), deep(2), ApplyOp::NoRecord),
        (
            Object::new(),
            RecordUpdate {
                must_exist: true,
                ..deep(1)
            },
            ApplyOp::MissingRecord,
        ),
    ] {
        let mut after = before.clone();
        assert_eq!(
            (update(&mut after, 2, &refused), after),
            (Err(error), before)
        );
    }
    let [one, two] =
        [(2, deep(100)), (3, wide(498))].map(|it| update(&mut base(), it.0, &it.1).unwrap());
    assert_eq!(joined(&one, &two).record_versions().unwrap().len(), 1);
}

#[test]
#[ignore = "long"]
fn an_update_does_not_grow_with_past_fields_elements_or_writers() {
    let (mut record, mut sizes) = (base(), Vec::new());
    for number in 2..2_400 {
        let names = [format!("/s/{number}"), format!("/{}", number / 2)];
        let removals = edit(&format!("/s/{}", number - 1), "").then(&edit(&names[1], ""));
        sizes.push(
            update(&mut record, number, &removals.then(&edit(&names[0], "1")))
                .unwrap()
                .encode()
                .len(),
        );
    }
    let [early, late] = [&sizes[..1_200], &sizes[1_200..]].map(|it| *it.iter().max().unwrap());
    assert!(late < early * 11 / 10, "{early}, then {late}");
    assert_eq!(shown(&record), "{a:0,b:0,s:[2399]}");
    assert!(record.record_edits().unwrap().len() < 520);
}

#[test]
fn an_update_keeps_a_conflict_that_a_partial_repair_hides_from_it() {
    let first = write(&base(), 2, "/a", "2");
    let [next, missed] = by(Release::New, &first, 3, "/b", "3");
    let whole = joined(&next, &write(&base(), 4, "/a", "4"));
    // The repair removes the first register, but lacks the one that has replaced it.
    let repaired = joined(&first, &whole.delta_since(missed.version()).unwrap());
    let all = joined(&whole, &write(&repaired, 5, "/c", "5"));
    assert!(shown(&all).contains("a:2"), "{}", shown(&all));
}
