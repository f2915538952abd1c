//! Tests `meshwork backup` and `meshwork restore`.

use std::fs;
use std::process::{Command, Output, Stdio};

use serde_json::{Value as Json, json};

use crate::site::Site;

/// Writes keys of several kinds, keys that expire, and the settings of a namespace.
fn fill(site: &Site) {
    for args in [
        &["put", "notes/today", "buy tea"][..],
        &["put", "notes/soon", "x", "--expires", "1h"],
        &["incr", "stats/visits", "3"],
        &["set", "add", "tags/x", "red", "blue"],
        &["list", "add", "tasks/x", "tea", "call"],
        &["map", "set", "people/ann", "city", "Ghent"],
        &["flag", "on", "flags/x"],
        &["doc", "edit", "notes/paper", "--append", "Once upon a time"],
        &["doc", "edit", "notes/draft", "--append=x", "--expires=1h"],
        &["op", "stock/x", r#"{"op":"deposit","amount":7}"#],
        &["namespace", "set", "logs", "--expires", "30d"],
        &["put", "logs/a", "said"],
    ] {
        site.ok(args);
    }
}

const KEYS: [&str; 10] = [
    "notes/today",
    "notes/draft",
    "notes/paper",
    "notes/soon",
    "stats/visits",
    "tags/x",
    "tasks/x",
    "people/ann",
    "flags/x",
    "stock/x",
];

fn shown(site: &Site) -> Vec<String> {
    KEYS.iter().map(|key| site.ok(&["get", key])).collect()
}

#[test]
fn all_keys_come_back_in_another_mesh_and_one_by_one_in_this() {
    let site = Site::founded("one");
    fill(&site);
    let before = shown(&site);
    let file = &site.path("home.json.gz");
    site.shows(&["backup", file], "11 keys");
    site.refuses(&["backup", file], 6, "--force");

    // Some keys are changed by mistake, and one is new since the backup.
    site.ok(&["del", "notes/paper"]);
    site.ok(&["set", "remove", "tags/x", "red"]);
    site.ok(&["list", "add", "tasks/x", "sleep"]);
    site.ok(&["incr", "stats/visits", "5"]);
    site.ok(&["put", "notes/new", "stays"]);
    let differ = site.ok(&["restore", file, "--dry-run"]);
    let mut differ: Vec<&str> = differ.lines().collect();
    differ.sort_unstable();
    assert_eq!(differ, ["notes/paper", "stats/visits", "tags/x", "tasks/x"]);
    site.shows(
        &["restore", file, "notes/", "tags/x", "--yes"],
        "Restored 2 keys; unchanged: 3",
    );
    assert_eq!(site.ok(&["get", "stats/visits"]).trim(), "8");
    site.ok(&["restore", file, "--yes"]);
    assert_eq!(shown(&site), before);
    assert_eq!(site.ok(&["get", "notes/new"]).trim(), "stays");
    site.shows(&["restore", file], "Restored 0 keys; unchanged: 11");

    let other = Site::founded("other");
    other.ok(&["restore", file]);
    assert_eq!(shown(&other), before);
    for key in ["notes/soon", "notes/draft"] {
        let soon = other.json(&["get", key, "--json"]);
        assert!(soon["expires_at_ms"].is_u64(), "{key}: {soon}");
    }
    assert!(other.ok(&["namespace", "show", "logs"]).contains("30d"));
}

#[test]
fn strong_keys_are_in_a_backup_of_everything() {
    let site = Site::voter();
    site.ok(&["namespace", "create", "bank", "--strong"]);
    site.ok(&["put", "bank/alice", "100"]);
    site.ok(&["put", "notes/today", "tea"]);
    let file = &site.path("home.json");
    site.ok(&["backup", file]);
    site.ok(&["del", "bank/alice"]);
    site.shows(&["restore", file, "--merge"], "Restored 0 keys");
    site.ok(&["put", "bank/alice", "3"]);
    site.ok(&["restore", file, "bank/alice", "--yes"]);
    assert_eq!(site.ok(&["get", "bank/alice"]).trim(), "100");
    site.shows(&["restore", file], "Restored 0 keys; unchanged: 2");
    let other = Site::voter();
    other.ok(&["restore", file]);
    assert_eq!(other.ok(&["get", "bank/alice"]).trim(), "100");
    assert_eq!(other.ok(&["get", "notes/today"]).trim(), "tea");
}

#[test]
fn a_file_that_is_no_whole_backup_changes_nothing() {
    let site = Site::founded("one");
    site.ok(&["put", "notes/a", "then"]);
    site.ok(&["put", "notes/b", "then"]);
    let file = &site.path("home.json");
    site.ok(&["backup", file]);
    let whole = fs::read_to_string(file).unwrap();
    site.ok(&["put", "notes/a", "now"]);
    let end = whole.find("{\"end\"").unwrap();
    for (damaged, why) in [
        (&whole[..end], "is incomplete"),
        (&whole[..end - 9], "line 4"),
        ("", "is empty"),
        ("{}", "not a backup"),
        ("{\"meshwork\":\"backup\",\"version\":9}\n", "later release"),
    ] {
        fs::write(file, damaged).unwrap();
        let (code, said) = site.fails(&["restore", file]);
        assert!(code == 6 && said.contains(why), "{why}: {said}");
        assert_eq!(site.ok(&["get", "notes/a"]).trim(), "now");
    }
    // An editor on Windows adds a byte-order mark, and ends lines with CRLF.
    let saved = format!("\u{feff}{}", whole.replace('\n', "\r\n"));
    fs::write(file, saved).unwrap();
    site.ok(&["restore", file, "--yes"]);
    assert_eq!(site.ok(&["get", "notes/a"]).trim(), "then");
}

#[test]
#[ignore = "long"]
fn a_restore_touches_exactly_the_keys_that_were_asked_for() {
    let site = Site::founded("one");
    let names = [
        "notes/pap",
        "notes/paper",
        "notes/paper-2",
        "notes/papers/index",
        "photos/cat",
    ];
    let put_all = |value: &str| names.map(|name| site.ok(&["put", name, value]));
    put_all("then");
    let file = &site.path("home.json.gz");
    site.ok(&["backup", file]);
    for (asked, restored) in [
        (&["notes/paper"][..], &["notes/paper"][..]),
        (&["notes/papers/"], &["notes/papers/index"]),
        (&["notes/"], &names[..4]),
        (&["notes"], &names[..4]),
        (&["--prefix", "notes/paper"], &names[1..4]),
        (&["notes/pap", "photos/"], &["notes/pap", "photos/cat"]),
    ] {
        put_all("now");
        site.ok(&[&["restore", file, "--yes"], asked].concat());
        for name in names {
            let value = site.ok(&["get", name]);
            let is_restored = restored.contains(&name);
            assert_eq!(value.trim() == "then", is_restored, "{asked:?}: {name}");
        }
    }
    // `meshwork backup` treats its arguments as prefixes.
    let part = &site.path("part.json");
    for (asked, expected) in [
        (&["notes/paper"][..], &names[1..4]),
        (&["notes/papers/"], &names[3..4]),
        (&["notes", "photos/"], &names),
    ] {
        site.ok(&[&["backup", part, "--force"], asked].concat());
        let saved = fs::read_to_string(part).unwrap();
        let saved = saved
            .lines()
            .map(|line| serde_json::from_str::<Json>(line).unwrap());
        let saved: Vec<Json> = saved.filter_map(|line| line.get("key").cloned()).collect();
        assert_eq!(saved, expected, "{asked:?}");
    }
}

#[test]
fn what_is_not_there_is_named_with_the_nearest_name() {
    let site = Site::founded("one");
    site.ok(&["put", "photos/cat", "x"]);
    let file = &site.path("home.json");
    site.ok(&["backup", file]);
    site.ok(&["put", "photos/cat", "y"]);
    let other = &site.path("other.json");
    for (args, hint) in [
        (&["restore", file, "photso/"][..], "photos/?"),
        (&["restore", file, "photos/", "photos/cta"], "photos/cat?"),
        (&["restore", file, "photos/c"], "--prefix photos/c"),
        (&["backup", other, "photso/"], "photos/?"),
        (&["backup", other, "photos/cta"], "photos/cat?"),
        (&["ls", "photso/"], "photos/?"),
        (&["get", "photos/cta"], "photos/cat?"),
    ] {
        let (code, said) = site.fails(args);
        assert!(code == 4 && said.contains(hint), "{args:?}: {code} {said}");
    }
    assert_eq!(site.ok(&["get", "photos/cat"]), "y", "nothing was restored");
    assert!(!fs::exists(other).unwrap());
}

/// Removes the time and the replica of each write, because a restored value is a new write.
fn drop_origins(shown: &mut Json) {
    match shown {
        Json::Object(fields) => {
            fields.remove("written");
            fields.values_mut().for_each(drop_origins);
        }
        Json::Array(entries) => entries.iter_mut().for_each(drop_origins),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {}
    }
}

#[test]
fn concurrent_values_come_back_as_such() {
    let site = Site::founded("one");
    let write = json!([
        {"op": "put", "value": "tea"},
        {"op": "beside", "then": {"op": "put", "value": "coffee"}},
        {"op": "beside", "then": {"op": "add", "amount": 3}},
        {"op": "beside", "then": {"op": "field", "name": "f", "kind": "register", "then": {"op": "put", "value": "a"}}},
        {"op": "beside", "then": {"op": "field", "name": "f", "kind": "register", "then": {"op": "put", "value": "b"}}},
    ]);
    site.ok(&["op", "notes/x", &write.to_string()]);
    let values = || {
        let mut shown = site.json(&["get", "notes/x", "--json"]);
        drop_origins(&mut shown);
        shown["values"].take()
    };
    let before = values();
    assert_eq!(before.as_array().unwrap().len(), 3, "{before}");
    let file = &site.path("home.json");
    site.ok(&["backup", file]);
    for spoil in [&["put", "notes/x", "spoilt"][..], &["del", "notes/x"]] {
        site.ok(spoil);
        site.ok(&["restore", file, "notes/x", "--yes"]);
        assert_eq!(values(), before);
        site.shows(&["restore", file], "Restored 0 keys; unchanged: 1");
    }
}

/// Runs a line in a shell. `M` stands for the program.
fn shell(site: &Site, line: &str) -> Output {
    let program = site.command(&[]);
    let mut command = Command::new("bash");
    command.args(["-c", &line.replace("M ", "\"$MESHWORK\" ")]);
    command.env("MESHWORK", program.get_program());
    command.env("MESHWORK_DIR", site.folder());
    command.current_dir(site.root.path()).stdin(Stdio::null());
    command.output().unwrap()
}

#[test]
#[ignore = "long"]
fn pipes_devices_and_links_are_written_to_and_read_from() {
    let site = Site::founded("one");
    site.ok(&["put", "notes/a", "then"]);
    for (number, line) in [
        "M backup - >home.json",
        "M backup - | cat >home.json",
        "M backup /dev/stdout | cat >home.json",
        "{ M backup /dev/stdout; } >home.json",
        "M backup >(cat >home.json); while ! grep -q '\"end\"' home.json; do sleep 0.1; done",
        "mkfifo pipe; cat pipe >home.json & M backup pipe && wait && test -p pipe",
        "ln -s home.json link; M backup link && test -L link",
        "M backup link --force && test -L link",
    ]
    .into_iter()
    .enumerate()
    {
        if !line.contains("--force") {
            drop(fs::remove_file(site.root.path().join("home.json")));
        }
        let output = shell(&site, line);
        assert!(output.status.success(), "{line}: {output:?}");
        let from = [
            "M restore - --yes",
            "M restore /dev/stdin --yes",
            "M restore <(cat home.json) --yes",
        ];
        for from in from {
            site.ok(&["put", "notes/a", "now"]);
            let output = shell(&site, &format!("cat home.json | {from}"));
            assert!(
                output.status.success(),
                "{number} {line}, {from}: {output:?}"
            );
            assert_eq!(site.ok(&["get", "notes/a"]), "then", "{line}, {from}");
        }
    }
    let names = fs::read_dir(site.root.path()).unwrap();
    let names = names.map(|entry| entry.unwrap().file_name());
    assert!(
        names.into_iter().all(|name| name != "-"),
        "a file named `-`"
    );
}

#[test]
#[ignore = "long"]
fn a_backup_that_other_tools_have_saved_restores_like_a_clean_one() {
    let site = Site::founded("one");
    site.ok(&["put", "notes/ä", "dîner 🍵"]);
    let file = &site.path("home.json");
    site.ok(&["backup", file]);
    let clean = fs::read_to_string(file).unwrap();
    let lines: Vec<Json> = clean
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect();
    let pretty: Vec<String> = lines.iter().map(|line| format!("{line:#}")).collect();
    let utf16 = |unit: fn(u16) -> [u8; 2]| -> Vec<u8> {
        let marked = format!("\u{feff}{}", clean.replace('\n', "\r\n"));
        marked.encode_utf16().flat_map(unit).collect()
    };
    for (what, saved) in [
        ("byte-order mark", format!("\u{feff}{clean}").into_bytes()),
        ("CRLF", clean.replace('\n', "\r\n").into_bytes()),
        ("CR", clean.replace('\n', "\r").into_bytes()),
        ("no last line end", clean.trim_end().into()),
        ("empty lines", clean.replace('\n', "\n\n").into_bytes()),
        ("UTF-16 LE", utf16(u16::to_le_bytes)),
        ("UTF-16 BE", utf16(u16::to_be_bytes)),
        ("pretty", pretty.join("\n").into_bytes()),
    ] {
        fs::write(file, saved).unwrap();
        site.ok(&["put", "notes/ä", "spoilt"]);
        let restored = site.run(&["restore", file, "--yes"]);
        assert!(restored.status.success(), "{what}: {restored:?}");
        assert_eq!(site.ok(&["get", "notes/ä"]), "dîner 🍵", "{what}");
    }
}
