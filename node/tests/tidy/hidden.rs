//! Each layer of the node keeps its hidden items in the module `internals`.

use std::collections::BTreeSet;

use crate::house::{first_word, sources};
use crate::root;

#[test]
fn new_hidden_items_are_in_internals() {
    let mut found = BTreeSet::new();
    for layer in "base protocol store net node synced server backup sim .".split(' ') {
        for (_, code) in sources(&root().join("node").join(layer).join("src")) {
            found.extend(hidden(&code).iter().map(|it| format!("{layer}: {it}")));
        }
    }
    let listed = include_str!("hidden.txt").lines();
    for item in listed.filter(|line| !line.starts_with('#')) {
        assert!(found.remove(item), "remove `{item}` from hidden.txt");
    }
    assert!(
        found.is_empty(),
        "export {found:#?} from the layer's `internals` instead, and make a method a function"
    );
}

#[test]
fn planted_hidden_items_are_found() {
    let found = |code: &str| hidden(&code.replace('@', "#[doc(hidden)]\n")).join(", ");
    let methods = "    pub async fn a() {}\n    pub fn b() {}\n}\npub fn c() {}";
    assert_eq!(found(&format!("impl Mesh {{\n@{methods}")), "Mesh::a");
    let block = format!("@impl Mesh {{\n{methods}");
    assert_eq!(found(&block), "Mesh::a, Mesh::b");
    assert_eq!(found("@#[derive(Debug)]\npub struct A;"), "pub struct A;");
    assert_eq!(found("@pub use a::{\n    B,\n};"), "pub use a::{B,};");
    assert_eq!(found("@pub mod internals;"), "");
}

/// Returns the hidden items of a formatted file. A hidden `impl` block counts with each method.
fn hidden(code: &str) -> Vec<String> {
    let (mut found, mut owner, mut is_marked, mut is_in_hidden) = (Vec::new(), "", false, false);
    let mut lines = code.lines().filter(|line| !line.trim().starts_with("//"));
    while let Some(line) = lines.next() {
        let mut item = line.trim().to_owned();
        if item.starts_with('#') {
            is_marked |= item.contains("doc(hidden)");
            continue;
        }
        if line.starts_with("impl") || line == "}" {
            owner = line.split(' ').nth(1).map_or("", first_word);
            is_in_hidden = is_marked;
        } else if is_marked || (is_in_hidden && item.starts_with("pub ")) {
            while item.starts_with("pub use") && !item.ends_with(';') {
                item += lines.next().unwrap().trim();
            }
            found.push(match line.split_once(" fn ") {
                Some((_, name)) => format!("{owner}::{}", first_word(name)),
                None => item,
            });
        }
        is_marked = false;
    }
    found.retain(|item| item != "pub mod internals;");
    found
}
