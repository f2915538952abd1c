//! Version vectors in `meshwork where`, and the writers of concurrent values.

use meshwork_leaf::Leaf;
use serde_json::Value as Json;

use crate::site::{PATIENCE, Site, eventually};

const WHERE: [&str; 4] = ["where", "n/a", "--timeout", "500ms"];

#[test]
fn concurrent_values_name_their_writers_also_after_a_writer_has_left() {
    let mut ann = Site::founded("ann");
    let mut ben = Site::joined("ben", &ann.invite());
    eventually("both are members", || {
        (ann.alive() + ben.alive() == 4).then_some(())
    });
    ben.kill();
    ann.ok(&["put", "n/a", "tea", "--level", "local"]);
    let alone = ann.ok(&WHERE);
    assert!(
        alone.contains("ann:") && !alone.contains("equal"),
        "{alone}"
    );
    ann.kill();
    ben.up();
    ben.ok(&["put", "n/a", "coffee", "--level", "local"]);
    ann.up();
    ann.until_shown(&WHERE, "equal");
    let printed = ann.run(&["get", "n/a", "--siblings"]);
    let [values, notes] = [printed.stdout, printed.stderr].map(|it| String::from_utf8(it).unwrap());
    let writers = notes
        .lines()
        .filter_map(|it| it.strip_prefix("# written by "));
    let mut pairs = Vec::from_iter(writers.zip(values.lines()));
    pairs.sort_unstable();
    assert_eq!(pairs, [("ann:", "tea"), ("ben:", "coffee")]);
    ben.ok(&["leave", "--yes"]);
    ann.shows(&WHERE, " ben:");
}

#[test]
fn members_with_the_same_name_are_told_apart() {
    let first = Site::founded("pi");
    let second = Site::joined("pi", &first.invite());
    second.ok(&["put", "n/a", "tea"]);
    let status = second.json(&["status", "--json"]);
    let name = format!("pi#{:.6}", status["id"].as_str().unwrap());
    first.until_shown(&WHERE, &format!(" {name}:"));
    first.until_shown(&WHERE, &format!("\n{name} "));
}

#[test]
fn a_mirror_shows_its_own_copy_while_it_is_offline() {
    let mut ann = Site::founded("ann");
    ann.ok(&["put", "n/a", "tea"]);
    let till = Site::joined("till", ann.ok(&["invite", "--write", "n/"]).trim());
    till.until_ok("the mirror is complete", &["keep", "n/", "--wait", "10s"]);
    till.until_shown(&WHERE, "equal");
    ann.kill();
    till.ok(&["put", "n/a", "coffee", "--level", "local"]);
    let shown = till.ok(&WHERE);
    let own = shown.lines().find(|it| it.contains("mirrors it")).unwrap();
    assert!(own.contains("ann:") && own.contains("till:"), "{shown}");
}

#[test]
fn receipts_are_no_writers_and_a_token_for_one_prefix_learns_no_name_of_a_leaf() {
    let ann = Site::founded("ann");
    ann.ok(&["incr", "n/a"]);
    ann.ok(&["del", "n/a"]);
    ann.ok(&["incr", "n/a"]);
    let ticket = ann.ok(&["invite", "--leaf", "--write", "n/"]);
    let leaf = Leaf::options()
        .device("pump")
        .open_or_join(ann.path("leaf"), ticket)
        .unwrap();
    leaf.register("n/a").put("on").unwrap();
    leaf.sync(PATIENCE).unwrap();
    ann.until_shown(&WHERE, " leaf/pump:");

    let token = ann.ok(&["token", "create", "app", "--read", "n/"]);
    let status = ann.json(&["status", "--json"]);
    let api = status["http"].as_str().unwrap().replace("http://", "");
    let request = ureq::get(format!("http://{api}/v1/where/n/a"));
    let request = request.header("Authorization", format!("Bearer {}", token.trim()));
    let answer = request.config().proxy(None).build().call().unwrap();
    let answer: Json = serde_json::from_reader(answer.into_body().into_reader()).unwrap();
    assert_eq!(
        answer["versions"][0]["vector"].as_object().unwrap().len(),
        2
    );
    let names = answer["writers"].as_object().unwrap().values();
    assert_eq!(Vec::from_iter(names), ["ann"]);
}
