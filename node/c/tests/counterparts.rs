//! C has a counterpart for each call, option, error and field of the status of the Rust leaf.
#![expect(clippy::unwrap_used, reason = "a test")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

const HEADER: &str = include_str!("../include/meshwork_leaf.h");

/// The public functions of each type. `name=other` says that C calls it `meshwork_leaf_other`, and
/// `name=.field` that it is a field of `meshwork_leaf_config`.
const COUNTERPARTS: [(&str, &str); 13] = [
    (
        "Leaf",
        "open_or_join=open open=start options=start close=shutdown close_within=shutdown_within
        id replica labels own sync
        is_connected status=status_json refused=refusals dismiss transaction transaction_of download
        download_with=download_begin cancellable=sync_begin upload upload_bytes uploads cancel_upload",
    ),
    (
        "LeafOptions",
        "new=start open_or_join=start open=start device=.device address=.addresses proxy=.proxy
        queue_bytes=.queue_bytes readings=.readings_bytes uploads=.uploads_bytes encryption_key=.key
        merges=.merges",
    ),
    (
        "Keys",
        "map custom=custom_get log=append put insert=put update merge get delete keys watch apply
        value=values object=values",
    ),
    ("Canceller", "cancel=job_end"),
    ("Change", "get=watch_change"),
    ("Counter", "add=counter_add get=counter_get"),
    ("CustomValue", "merge=custom_merge get=custom_get"),
    ("Flag", "set=flag_set enable=flag_set disable=flag_set get=flag_get"),
    (
        "List",
        "push=list_push push_json=list_push get=list_each get_json=list_each len=list_length
        is_empty=list_length",
    ),
    ("Log", "append waiting=log_waiting discard move_to=move_log"),
    ("Register", "put get latest=get siblings"),
    ("Set", "insert=set_add remove=set_remove get=set_each"),
    ("Watch", "next_timeout=watch_change"),
];

#[test]
fn each_call_and_option_has_a_counterpart() {
    let config = block(
        HEADER,
        "size_t size;                  /*",
        "} meshwork_leaf_config;",
    );
    let mut listed = BTreeSet::new();

    for (owner, functions) in COUNTERPARTS {
        for function in functions.split_whitespace() {
            let (name, counterpart) = function.split_once('=').unwrap_or((function, function));
            let is_declared = match counterpart.strip_prefix('.') {
                Some(field) => config.contains(&format!("{field};")),
                None => HEADER.contains(&format!(" meshwork_leaf_{counterpart}(")),
            };
            assert!(is_declared, "the header lacks `{counterpart}`");
            listed.insert(format!("{owner}::{name}"));
        }
    }

    let public = public_functions();
    let unbound = &public - &listed;
    assert!(
        unbound.is_empty(),
        "bind {unbound:?} in C, and list the counterparts here"
    );
    assert_eq!(listed, public);
}

#[test]
fn each_error_has_a_kind_of_its_own() {
    let errors = include_str!("../../leaf/src/error.rs");
    let mapping = include_str!("../src/leaf/errors.rs");

    let lines = block(errors, "pub enum LeafError {", "\n}").lines();
    let variants = lines.filter_map(|it| it.strip_prefix("    "));
    let variants = Vec::from_iter(
        variants
            .filter(|it| it.starts_with(char::is_uppercase))
            .map(word),
    );

    let mut kinds = BTreeSet::new();
    for variant in &variants {
        let constant = format!("#define MESHWORK_ERROR_{} ", shouted(variant));
        let kind = word(block(HEADER, &constant, "\n"));

        let arms = mapping
            .lines()
            .filter_map(|it| it.trim().strip_prefix("LeafError::"));
        let arm = arms.into_iter().find(|it| word(it) == *variant);
        assert!(
            arm.is_some_and(|it| it.ends_with(&format!(", {kind}),"))),
            "{variant}"
        );
        kinds.insert(kind);
    }
    assert!(kinds.len() > 30 && kinds.len() == variants.len());
}

#[test]
fn each_field_of_the_status_is_in_its_json() {
    let status = block(
        include_str!("../../leaf/src/leaf.rs"),
        "pub struct LeafStatus {",
        "\n}",
    );
    let documented = block(HEADER, "Returns the whole status", "*/");
    let written = include_str!("../src/leaf/status.rs");

    let fields = Vec::from_iter(
        status
            .lines()
            .filter_map(|it| it.strip_prefix("    pub "))
            .map(word),
    );
    assert!(fields.len() > 10);
    for field in fields {
        assert!(written.contains(&format!("\"{field}\": ")), "{field}");
        assert!(documented.contains(field), "{field}");
    }
}

/// Returns the public functions of the types that the crate documents, such as `Leaf::sync`.
fn public_functions() -> BTreeSet<String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../leaf/src");
    let library = fs::read_to_string(folder.join("lib.rs")).unwrap();
    let library = library.replace("#[doc(hidden)]\npub use", "use");
    let exports = library
        .split("\npub use ")
        .skip(1)
        .map(|it| block(it, "", ";"));
    let exported =
        BTreeSet::from_iter(exports.flat_map(|it| it.split(|letter| !is_in_word(letter))));

    let mut functions = BTreeSet::new();
    let mut owner = "";
    for line in sources(&folder).lines() {
        if line.starts_with("impl") {
            owner = word(line.split_once(' ').unwrap().1);
        }

        let signature = line
            .strip_prefix("    pub ")
            .and_then(|it| it.split_once("fn "));
        if let Some((_, signature)) = signature.filter(|_| exported.contains(owner)) {
            functions.insert(format!("{owner}::{}", word(signature)));
        }
    }
    functions
}

fn sources(path: &Path) -> String {
    match fs::read_dir(path) {
        Ok(entries) => entries.map(|it| sources(&it.unwrap().path())).collect(),
        Err(_) => fs::read_to_string(path).unwrap(),
    }
}

/// Returns the text between two marks.
fn block<'a>(text: &'a str, begin: &str, end: &str) -> &'a str {
    let (_, rest) = text
        .split_once(begin)
        .unwrap_or_else(|| panic!("`{begin}` is missing"));
    rest.split_once(end).unwrap().0
}

fn word(text: &str) -> &str {
    text.split(|letter| !is_in_word(letter)).next().unwrap()
}

fn is_in_word(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// Turns `QueueFull` into `QUEUE_FULL`.
fn shouted(name: &str) -> String {
    let separated = name
        .chars()
        .flat_map(|it| it.is_uppercase().then_some('_').into_iter().chain([it]));
    separated.skip(1).collect::<String>().to_uppercase()
}
