//! The copies of learners, sequences after a jump, and writes on one disk.

use crate::site::{Site, eventually};

const INVOICE: &str = "strong sequence billing/invoices";

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn ok(site: &Site, line: &str) -> String {
    site.ok(&words(line)).trim().into()
}

/// Checks that the invoices have jumped after `last`, and continues them without a gap.
fn continue_after(site: &Site, last: u64) {
    let long: u64 = ok(site, INVOICE).parse().unwrap();
    assert!(long > 1 << 40, "{long}");
    let listed = &site.json(&words("strong sequences --json"))["sequences"][0];
    assert!(
        listed["last_known"] == last && listed["next"] == long + 1,
        "{listed}"
    );
    let at = |number| format!("strong continue billing/invoices {number}");
    site.refuses(&words(&at(last)), 6, "count as issued");
    assert!(site.fails(&words(&at(long))).1.contains("from 1 to"));
    ok(site, &at(last + 1));
    assert_eq!(ok(site, INVOICE), (last + 1).to_string());
}

#[test]
#[ignore = "long"]
fn the_second_of_two_voters_continues_keys_claims_and_sequences() {
    let mut first = Site::voter();
    let second = Site::with(&["join", &first.invite(), "--name", "two", "--voter"]);
    second.until_shown(&words("strong status"), "role here  learner");
    for line in [
        "namespace create names --claims",
        "claim names/ann first",
        INVOICE,
        "namespace create bank --strong",
        "put bank/till 100",
        "sync",
    ] {
        ok(&first, line);
    }
    second.until_ok("the learner has the key", &words("get bank/till --stale"));
    first.kill();
    assert!(second.fails(&words("strong recover")).1.contains("--yes"));
    second.until_shown(&words("strong status"), "`meshwork strong recover` on two");
    ok(&second, "members remove one --yes");
    second.shows(&words("strong recover --yes"), "billing/invoices");
    assert_eq!(ok(&second, "get bank/till"), "100");
    second.refuses(&words("claim names/ann second"), 6, "first");
    ok(&second, "claim names/bob second");
    continue_after(&second, 1);
}

#[test]
fn a_sequence_continues_after_each_restore() {
    let [old, new, newest] = [(); 3].map(|()| Site::voter());
    let [early, late, again] = ["early", "late", "again"].map(|it| old.path(it));
    for file in [&early, &late] {
        ok(&old, INVOICE);
        old.ok(&["backup", file]);
    }
    new.ok(&["restore", &early]);
    continue_after(&new, 1);
    new.ok(&["restore", &early]);
    assert_eq!(ok(&new, INVOICE), "3");
    new.ok(&["restore", &late]);
    new.ok(&["backup", &again]);
    newest.ok(&["restore", &again]);
    continue_after(&new, 3);
    continue_after(&newest, 3);
}

#[test]
fn a_write_says_at_once_that_no_other_machine_has_it() {
    let first = Site::founded("one");
    let is_noted = |line| {
        let done = first.run(&words(line));
        assert!(done.status.success(), "{done:?}");
        String::from_utf8_lossy(&done.stderr).contains("saved on this node")
    };
    assert!(!is_noted("put notes/a 1"), "a mesh of one member");
    let second = Site::joined("two", &first.invite());
    second.until_ok("both have the key", &words("get notes/a --level all"));
    let until_quiet = || {
        eventually("a write is copied", || {
            (first.alive() == 2 && !is_noted("put notes/a 2")).then_some(())
        })
    };
    until_quiet();
    second.signal("-STOP");
    let noted = [
        "put notes/a 3",
        "incr notes/n",
        "log append events/a 1",
        "put notes/b 1 --level local",
    ]
    .map(is_noted);
    second.signal("-CONT");
    assert_eq!(noted, [true, true, true, false]);
    until_quiet();
}

#[test]
#[ignore = "long"]
fn a_strong_write_says_that_no_learner_has_it() {
    let first = Site::voter();
    let mut second = Site::with(&["join", &first.invite(), "--name", "two", "--voter"]);
    second.until_shown(&words("strong status"), "role here  learner");
    ok(&first, "namespace create bank --strong");
    let is_noted = || {
        String::from_utf8_lossy(&first.run(&words("put bank/till 1")).stderr)
            .contains("only on the voter")
    };
    crate::site::eventually("the learner answers", || (!is_noted()).then_some(()));
    second.kill();
    crate::site::eventually("the write warns", || is_noted().then_some(()));
}

#[test]
#[ignore = "long"]
fn a_learner_leaves_the_recovery_to_a_voter_that_answers() {
    let first = Site::voter();
    let join = |name| Site::with(&["join", &first.invite(), "--name", name, "--voter"]);
    let mut lost = ["two", "three"].map(join);
    lost.iter().for_each(|it| {
        it.until_shown(&words("strong status"), "role here  voter");
    });
    let learner = join("four");
    ok(&first, "namespace create bank --strong");
    learner.until_shown(&words("strong status"), "role here  learner");
    crate::site::eventually("the learner has a copy", || {
        (learner.json(&words("strong status --json"))["applied"] != 0).then_some(())
    });
    lost.iter_mut().for_each(|it| it.kill());
    learner.refuses(&words("strong recover --yes"), 6, "may have later writes");
}
