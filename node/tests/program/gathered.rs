//! Tests namespaces that are stored on more machines than the replicas of their keys.

use crate::site::{Site, eventually};

#[test]
#[ignore = "long"]
fn a_namespace_that_is_together_is_whole_on_some_machines_and_listed_by_one() {
    let first = Site::founded("one");
    let others = ["two", "three", "four", "five"].map(|name| Site::joined(name, &first.invite()));
    let sites: Vec<&Site> = std::iter::once(&first).chain(&others).collect();
    for n in 0..20 {
        first.ok(&["put", &format!("logs/{n:02}"), "x"]);
    }
    let (_, said) = first.fails(&["namespace", "set", "logs", "--copies", "2"]);
    assert!(said.contains("each key has 3 replicas"), "{said}");
    assert_eq!(first.fails(&["namespace", "set", "logs"]).0, 2);
    first.ok(&["namespace", "set", "logs", "--together"]);
    let keeps = |site: &&&Site| site.ok(&["keep"]) == "logs/ by its settings\n";
    eventually("three machines have all of it", || {
        (sites.iter().filter(keeps).count() == 3).then_some(())
    });
    let names: String = (0..20).map(|n| format!("logs/{n:02}\n")).collect();
    for site in &sites {
        assert_eq!(site.ok(&["ls", "logs/"]), names);
        site.shows(&["namespace", "show", "logs"], "the whole namespace is on ");
    }
    let fewer = ["--expires", "30d", "--copies", "2", "--together", "--yes"];
    first.ok(&[&["namespace", "set", "logs"][..], &fewer].concat());
    eventually("two machines have all of it", || {
        (sites.iter().filter(keeps).count() == 2).then_some(())
    });
    let lasting = ["--expires", "never", "--apart", "--copies", "5"];
    first.ok(&[&["namespace", "set", "logs"][..], &lasting].concat());
    eventually("each key is on all machines", || {
        let places = others[0].ok(&["where", "logs/07"]);
        (places.matches("mirrors it").count() == 2).then_some(())
    });
    others[1].shows(&["status"], "logs/: each key is on 5 machines");
    let listed = first.ok(&["namespace", "list", "--all"]);
    assert_eq!(listed, "logs (each key is on 5 machines)\n");
    first.ok(&["namespace", "set", "logs", "--copies", "usual"]);
    eventually("nobody keeps it any more", || {
        sites
            .iter()
            .all(|site| site.ok(&["keep"]).is_empty())
            .then_some(())
    });
    assert_eq!(
        first.ok(&["namespace", "show", "logs"]),
        "keys do not expire\n"
    );
}
