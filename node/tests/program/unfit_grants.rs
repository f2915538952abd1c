//! Grants that cannot work as their author means them: with a star, or for too many keys.

use std::fs;
use std::time::Duration;

use meshwork_leaf::LeafError;

use crate::leaves::{invite, joined, online};
use crate::site::{Site, eventually};

#[test]
fn a_grant_with_a_star_is_refused_by_each_command() {
    let site = Site::founded("hub");
    let _worker = Site::joined("worker", &site.invite());
    let ticket = invite(&site, &[]);
    eventually("both members run", || (site.alive() == 2).then_some(()));

    for words in [
        "token create till --write",
        "token create till --read",
        "token create till --link",
        "invite --write",
        "invite --uses 3 --write",
        "invite --leaf --append",
        &format!("leaves limit {ticket} --write"),
        "members limit worker --write",
    ] {
        for prefix in ["shops/*", "shops/*/sales/"] {
            let words = Vec::from_iter(words.split(' ').chain([prefix]));
            site.refuses(&words, 6, "the beginning of the keys, such as shops/\n");
        }
    }
    site.ok(&["token", "create", "till", "--read", "*"]);
}

#[test]
#[ignore = "long"]
fn a_leaf_with_too_many_keys_names_the_limit_and_still_delivers() {
    let site = Site::founded("hub");
    let (leaf, folder) = joined(&invite(&site, &[]));
    drop(leaf);

    // No single prefix has too many keys.
    for (prefix, count) in [("config/", 200_000), ("shared/", 1)] {
        let lines = String::from_iter((0..count).map(|it| format!("{{\"id\":{it}}}\n")));
        let file = site.path("keys.jsonl");
        fs::write(&file, lines).unwrap();
        site.ok(&["put", prefix, "--from", &file, "--key", "id"]);
    }

    let leaf = online(&folder);
    leaf.put("shared/note", "sent").unwrap();
    let synced = leaf.sync(Duration::from_mins(10));
    assert!(matches!(synced, Err(LeafError::TooManyKeys)), "{synced:?}");
    assert!(leaf.status().problem.unwrap().contains("200000 keys"));
    assert_eq!(site.ok(&["get", "shared/note"]).trim(), "\"sent\"");

    site.ok(&["del", "shared/0"]);
    site.ok(&["del", "shared/note"]);
    leaf.sync(Duration::from_mins(10)).unwrap();
    assert_eq!(leaf.status().problem, None);
}
