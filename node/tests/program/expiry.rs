//! Tests the expiry of keys from the command line.

use crate::site::{Site, eventually};

#[test]
fn a_key_is_written_for_a_while() {
    let site = Site::founded("one");
    site.ok(&["put", "sessions/a", "ann", "--expires", "1s"]);
    site.ok(&["put", "sessions/b", "bob", "--expires", "1h"]);
    site.ok(&["incr", "sessions/c", "--expires", "2099-01-01T00:00:00Z"]);
    eventually("the first is gone", || {
        let found = site.run(&["get", "sessions/a"]);
        (found.status.code() == Some(4)).then_some(())
    });
    assert_eq!(site.ok(&["get", "sessions/b"]), "bob");
    assert_eq!(site.ok(&["ls", "sessions/"]), "sessions/b\nsessions/c\n");
    for wrong in ["0s", "soon", "2001-01-01", "9999-12-31T00:00:00Z"] {
        let (code, said) = site.fails(&["put", "sessions/d", "x", "--expires", wrong]);
        assert!(code == 2 && said.contains("--expires"), "{wrong}: {said}");
    }
}

#[test]
fn a_namespace_is_told_how_long_its_keys_stay() {
    let site = Site::founded("one");
    let namespace = |args: &[&str]| site.ok(&[&["namespace"], args].concat());
    assert_eq!(namespace(&["show", "logs"]), "keys do not expire\n");
    namespace(&["set", "logs", "--expires", "30d"]);
    let shown = namespace(&["show", "logs"]);
    assert_eq!(shown, "each key expires 30days after its last write\n");
    site.ok(&["put", "logs/a", "x"]);
    let known = site.json(&["get", "logs/a", "--json"]);
    assert!(known["expires_at_ms"].is_u64(), "{known}");
    namespace(&["set", "logs", "--expires", "never"]);
    site.ok(&["put", "logs/a", "x"]);
    let known = site.json(&["get", "logs/a", "--json"]);
    assert_eq!(known.get("expires_at_ms"), None);
    assert_eq!(site.fails(&["namespace", "set", "logs"]).0, 2);
}

#[test]
fn a_write_keeps_a_deadline_on_request_and_says_when_it_ends_one() {
    let site = Site::founded("one");
    let deadline = || site.json(&["get", "a/b", "--json"])["expires_at_ms"].as_u64();
    let is_noted =
        |args: &[&str]| String::from_utf8_lossy(&site.run(args).stderr).contains("stays for good");
    site.ok(&["incr", "a/b", "--expires", "1h"]);
    let first = deadline().unwrap();
    site.ok(&["incr", "a/b", "--expires", "keep"]);
    assert_eq!(deadline(), Some(first));
    assert!(is_noted(&["incr", "a/b"]) && !is_noted(&["incr", "a/b"]));
    assert_eq!(deadline(), None);
    let added = site.run(&["set", "add", "a/set", "x", "--expires", "1h"]);
    assert!(String::from_utf8_lossy(&added.stderr).contains("the whole key expires"));
    assert!(is_noted(&["set", "add", "a/set", "y"]));
}
