//! Each law finds a planted bug in a few steps, and the repaired subject passes.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::Kind;
use meshwork_crdt::laws::Objects;
use meshwork_laws::*;

type Items = BTreeSet<String>;

/// Returns the law, the hazards and the length of each failure.
fn failures(adapter: &impl Adapter) -> Vec<(Law, Vec<Hazard>, usize)> {
    let report = check(adapter, 0, 400);
    assert_eq!(report.fault, None, "{report}");
    report
        .failures
        .into_iter()
        .map(|it| (it.law, it.hazards, it.steps.len()))
        .collect()
}

fn cart(merging: Merging<Items>) -> Merging<Items> {
    merging
        .write("add", |cart, pick| cart.insert(pick.tag()).then_some(()))
        .write("remove", |cart, pick| {
            cart.take(&pick.of(cart.clone())?).map(drop)
        })
}

#[test]
fn a_cart_that_drops_concurrent_items_and_revives_others_has_both_reports() {
    let larger = cart(Merging::new(Items::new(), |a, b| {
        (a.len(), a).max((b.len(), b)).1.clone()
    }));
    assert_eq!(
        failures(&larger),
        [(Law::NoLoss, vec![], 3), (Law::NoReturn, vec![], 4)]
    );
}

#[test]
fn a_three_way_merge_gets_the_common_ancestor_also_after_criss_cross_merges() {
    let right = cart(Merging::three_way(Items::new(), |base, a, b| {
        &(a & b) | &(&(a | b) - base)
    }));
    assert_eq!(failures(&right), []);
    // A wrong ancestor would count a write twice, or not at all.
    let counts = Merging::three_way((0, Items::new()), |base, a, b| {
        (a.0 + b.0 - base.0, &a.1 | &b.1)
    })
    .write("add", |it, pick| it.1.insert(pick.tag()).then(|| it.0 += 1))
    .check(|it| {
        (it.0 == it.1.len())
            .then_some(())
            .ok_or("miscounted".into())
    });
    assert_eq!(failures(&counts), []);
    let ours_wins = Merging::three_way(0, |base, a, b| if a == base { *b } else { *a })
        .write("set", |it, pick| pick.of(0..3).map(|new| *it = new));
    assert_eq!(failures(&ours_wins), [(Law::Convergence, vec![], 4)]);
}

#[test]
fn a_register_by_the_wall_clock_fails_only_with_a_bad_clock() {
    let register = || {
        Merging::new((0, String::new()), |a, b| a.max(b).clone()).write("set", |it, pick| {
            *it = (pick.clock(), pick.text());
            Some(())
        })
    };
    assert_eq!(
        failures(&register()),
        [(Law::Convergence, vec![Hazard::BadClock], 4)]
    );
    assert_eq!(failures(&register().without(Hazard::BadClock)), []);
}

/// Logs of texts by their writers, which hold back early entries.
struct Logs(Option<Bug>, Delivery, Cell<u32>);

#[derive(Clone, Copy, Debug, PartialEq)]
enum Bug {
    DropsEarly,
    DoublesRepeated,
    SavesNoEarly,
    SavesAscii,
    RefusalWrites,
    SyncsBothWays,
    CombinesTwo,
    FourWriters,
    Random,
}

type Entries = BTreeMap<(u8, usize), String>;

fn logs(bug: Option<Bug>) -> Logs {
    Logs(bug, Delivery::Any, Cell::new(0))
}

fn applied(entries: &Entries) -> Entries {
    let of = |writer| {
        (0..).map_while(move |at| Some(((writer, at), entries.get(&(writer, at))?.clone())))
    };
    (0..5).flat_map(of).collect()
}

impl Adapter for Logs {
    type Replica = Entries;
    type Message = Entries;

    fn delivery(&self) -> Delivery {
        self.1
    }

    fn open(&self, _: u8, saved: Option<Entries>) -> Entries {
        saved.unwrap_or_default()
    }

    fn write(&self, entries: &mut Entries, pick: &mut Picker) -> Option<Entries> {
        let is_valid = pick.operation(&["append", "invalid"]) == "append";
        let id = (
            pick.replica(),
            entries.keys().filter(|it| it.0 == pick.replica()).count(),
        );
        let text = match self.0 {
            Some(Bug::Random) => self.2.replace(self.2.get() + 1).to_string(),
            _ => pick.text(),
        };
        if is_valid || self.0 == Some(Bug::RefusalWrites) {
            entries.insert(id, text.clone());
        }
        is_valid.then(|| [(id, text)].into())
    }

    fn receive(&self, entries: &mut Entries, message: Entries) {
        for (id, text) in message {
            if entries.insert(id, text.clone()).is_some() && self.0 == Some(Bug::DoublesRepeated) {
                entries.insert(id, text.repeat(2));
            }
        }
        if self.0 == Some(Bug::DropsEarly) {
            *entries = applied(entries);
        }
        let writers = entries.keys().filter(|it| it.1 == 0).count();
        assert!(
            self.0 != Some(Bug::FourWriters) || writers < 4,
            "too many writers"
        );
    }

    fn read(&self, entries: &Entries) -> Value {
        applied(entries).into_values().collect()
    }

    fn save(&self, entries: &mut Entries, _: &mut Picker) -> Option<Entries> {
        let mut saved = if self.0 == Some(Bug::SavesNoEarly) {
            applied(entries)
        } else {
            entries.clone()
        };
        saved
            .values_mut()
            .for_each(|it| it.retain(|it| it.is_ascii() || self.0 != Some(Bug::SavesAscii)));
        Some(saved)
    }

    fn sync(&self, entries: &mut Entries, from: &mut Entries, _: &mut Picker) -> Option<()> {
        entries.extend(applied(from));
        if self.0 == Some(Bug::SyncsBothWays) {
            from.extend(applied(entries));
        }
        Some(())
    }

    fn combine(&self, messages: Vec<Entries>) -> Option<Entries> {
        let most = if self.0 == Some(Bug::CombinesTwo) {
            2
        } else {
            usize::MAX
        };
        Some(messages.into_iter().take(most).flatten().collect())
    }
}

#[test]
fn each_planted_bug_of_live_objects_is_reported_with_the_hazards_that_it_needs() {
    use Hazard::*;
    for (bug, expected) in [
        (Bug::DropsEarly, (Law::Convergence, vec![Gap], 4)),
        (Bug::DoublesRepeated, (Law::Convergence, vec![Repeat], 2)),
        (
            Bug::SavesNoEarly,
            (Law::Convergence, vec![Gap, Restart, RestartInGap], 5),
        ),
        (
            Bug::SavesAscii,
            (Law::Restart, vec![Restart, AwkwardText], 2),
        ),
        (Bug::RefusalWrites, (Law::Refusal, vec![], 1)),
        (Bug::SyncsBothWays, (Law::OneWaySync, vec![Sync], 2)),
        (Bug::CombinesTwo, (Law::Convergence, vec![Combine], 4)),
        (Bug::FourWriters, (Law::NoError, vec![], 7)),
    ] {
        assert_eq!(
            failures(&logs(Some(bug))).first(),
            Some(&expected),
            "{bug:?}"
        );
    }
}

#[test]
fn different_panics_have_their_own_reports_and_different_data_does_not() {
    let count = |add: fn(&mut Items, &mut Picker) -> Option<()>| {
        let subject = Merging::new(Items::new(), |a, b| a | b).write("add", add);
        let failures = check(&subject, 0, 400).failures;
        failures.iter().filter(|it| it.variant_of.is_none()).count()
    };

    let by_message = count(|_, pick| {
        let part = pick.of(["left_index", "right_index"])?;
        panic!("the tree of this document has lost its {part}");
    });
    let by_place = count(|_, pick| {
        let choice = pick.of(0..2)?;
        assert_ne!(choice, 0);
        assert_ne!(choice, 1);
        None
    });
    let by_data = count(|_, pick| {
        let item = pick.of(["green tea", "a pint of milk"])?;
        panic!("can't add {item:?} at {} as {}", item.len(), pick.tag());
    });
    let by_text = count(|_, pick| panic!("a user is missing: name={}", pick.text()));
    assert_eq!([by_message, by_place, by_data, by_text], [2, 2, 1, 1]);
}

#[test]
fn a_declared_delivery_is_kept() {
    for (bug, delivery) in [
        (Bug::DropsEarly, Delivery::Causal),
        (Bug::DoublesRepeated, Delivery::Causal),
        (Bug::DoublesRepeated, Delivery::Once),
    ] {
        assert_eq!(
            failures(&Logs(Some(bug), delivery, Cell::new(0))),
            [],
            "{bug:?}"
        );
    }
}

#[test]
fn a_pass_states_its_extent() {
    let report = check(&logs(None), 1, 800);
    let done = &report.exercised;
    assert!(report.has_passed() && done.refused_writes > 0, "{report}");
    assert_eq!(
        (done.replicas, done.hazards.len(), done.complete_steps),
        (5, 7, 2),
        "{report}"
    );
    assert!(
        report
            .to_string()
            .contains("unchecked: the loss of concurrent writes")
    );
    assert!(done.unchecked[1].starts_with("bad clocks"), "{report}");
}

#[test]
fn a_random_or_idle_adapter_does_not_pass() {
    let fault = check(&logs(Some(Bug::Random)), 0, 100).fault;
    assert!(matches!(fault, Some(AdapterFault::NotDeterministic(_))));
    let highest = || Merging::new(0, |a, b| *a.max(b));
    for idle in [
        highest().write("refuse", |_, _| None),
        highest().write("keep", |_, _| Some(())),
    ] {
        assert!(matches!(
            check(&idle, 0, 100).fault,
            Some(AdapterFault::Idle(_))
        ));
    }
}

#[test]
#[should_panic(expected = "3  +->o  B receives step 2 early")]
fn a_replay_file_of_the_first_format_keeps_its_meaning() {
    let history = r#"{"format":1,"steps":[
      {"replica":0,"write":{"number":1,"text":"a"},"choices":[0]},
      {"replica":0,"write":{"number":2,"text":"b","clock":0},"choices":[0]},
      {"replica":1,"receive":[[2,0]]},
      {"replica":1,"restart":{"upgrade":false}},
      {"replica":1,"receive":[[1,0]]},
      {"replica":1,"sync":{"from":0}}]}"#;
    assert_replay(&logs(Some(Bug::SavesNoEarly)), history);
}

#[test]
#[should_panic(expected = "too many writers")]
fn the_bytes_of_a_fuzzer_select_the_history() {
    let inputs = || {
        (0..=u8::MAX)
            .map(|first| Vec::from_iter((0..first).map(|it| it.wrapping_mul(first) ^ first)))
    };
    inputs().for_each(|it| fuzz(&logs(None), &it));
    inputs().for_each(|it| fuzz(&logs(Some(Bug::FourWriters)), &it));
}

#[test]
fn an_order_arrives_without_its_lines_unless_transactions_arrive_whole() {
    let shop = || {
        Records::new(|values| {
            let mut orders = values
                .as_object()
                .unwrap()
                .keys()
                .filter_map(|it| it.strip_prefix("orders/"));
            orders.try_for_each(|id| {
                values
                    .get(format!("lines/{id}"))
                    .map(drop)
                    .ok_or(format!("{id} has no lines"))
            })
        })
        .write("order", |shop, pick| {
            let id = pick.tag();
            shop.put(&format!("lines/{id}"), json!(["tea"]));
            shop.put(&format!("orders/{id}"), json!({}));
            Some(())
        })
    };
    assert_eq!(failures(&shop()), [(Law::Invariant, vec![Hazard::Gap], 2)]);
    assert_eq!(failures(&shop().without(Hazard::Gap)), []);
}

#[test]
fn the_records_of_meshwork_keep_the_laws() {
    let records = Records::new(|_| Ok(())).write("change", |shop, pick| {
        let (key, field) = (pick.of(["a", "b"])?, pick.of(["x", "y"])?);
        match pick.int(7) {
            0 => shop.delete(key),
            1 => shop.put(key, json!({ field: pick.text() })),
            2 => shop.update(key, json!({ field: null })),
            3 => shop.update(key, json!({ field: { pick.text(): 1 } })),
            4 => shop.update("tags", json!({ pick.tag(): 1 })),
            _ => shop.update(key, json!({ field: pick.text() })),
        }
        shop.add("changes", 1);
        Some(())
    });
    assert_eq!(failures(&records), []);
}

#[test]
fn the_built_in_kinds_keep_the_laws() {
    for objects in Objects::all() {
        let kind = objects.kind();
        let report = check(&Joining::new(objects), 0, 100);
        // A custom value without its merge function has no view.
        let has_no_view = matches!(kind, Kind::Custom(0)) && report.failures.is_empty();
        assert!(report.has_passed() || has_no_view, "{kind}: {report}");
    }
}

fn union() -> Merging<Items> {
    Merging::new(Items::new(), |a, b| a | b)
        .write("add", |set, pick| set.insert(pick.tag()).then_some(()))
}

#[test]
fn a_write_without_an_effect_is_reported_and_replayed() {
    let full = union().write("push", |set, pick| {
        Some(pick.tag()).map(|it| set.extend((set.len() < 2).then_some(it)))
    });
    let dropped = union().write("rename", |_, pick| pick.text().chars().next().map(drop));
    let unexpected = union().write("clear", |_, pick| {
        pick.expect(Value::Null, "/0");
        Some(())
    });
    for (adapter, steps) in [(full, 3), (dropped, 1), (unexpected, 2)] {
        assert_eq!(failures(&adapter), [(Law::Effect, vec![], steps)]);
        let history = check(&adapter, 0, 400).failures[0].history.to_string();
        std::panic::catch_unwind(|| assert_replay(&adapter, &history)).unwrap_err();
    }
}

#[test]
fn a_tag_need_not_show_if_it_is_a_hidden_id_or_was_not_chosen() {
    assert_eq!(failures(&union().read(|it| it.is_empty().into())), []);
    let offered = union().write("offer", |set, pick| {
        let items = [pick.tag(), "tea".into()];
        pick.of(items).map(|it| set.extend([it]))
    });
    let report = check(&offered.write("never", |_, _| None), 0, 200).to_string();
    assert!(
        report.contains("unchecked: the operation never, because it was always refused"),
        "{report}"
    );
}

#[test]
fn one_mistake_gives_one_report_with_the_part_that_differs() {
    let theirs = cart(Merging::new(Items::new(), |_, b| b.clone()));
    let report = check(
        &theirs.read(|it| json!({ "about": "x".repeat(300), "items": it })),
        0,
        400,
    )
    .to_string();
    assert_eq!(report.matches("FAILED").count(), 1, "{report}");
    assert!(
        report.contains(r#"["<1>"] at /items"#) && !report.contains("xx"),
        "{report}"
    );
}
