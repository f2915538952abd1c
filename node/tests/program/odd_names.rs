//! Tests that the names and values of one user harm neither other items nor the operator.

use std::fs;

use crate::site::Site;

#[test]
fn names_that_the_disk_refuses_stop_no_other_copy() {
    let site = Site::founded("one");
    fs::write(site.path("photo"), "content").unwrap();
    let long = "x".repeat(256);
    for name in [&long, &format!("{long}/a"), "taken/a", "z1", "z2"] {
        site.ok(&[
            "files",
            "put",
            &format!("photos/{name}"),
            &site.path("photo"),
        ]);
    }
    fs::create_dir_all(site.path("out/photos")).unwrap();
    fs::write(site.path("out/photos/taken"), "a file").unwrap();
    let (_, said) = site.fails(&["files", "get", "photos/", "-o", &site.path("out")]);
    assert!(said.contains("3 files could not be copied"), "{said}");
    for name in ["out/photos/z1", "out/photos/z2"] {
        assert_eq!(fs::read_to_string(site.path(name)).unwrap(), "content");
    }
}

#[test]
fn json_has_no_control_character() {
    let site = Site::founded("one");
    let record = "{\"a\":\"\u{9b}2J\u{7f}\"}";
    site.ok(&["put", "notes/\u{9b}", record]);
    site.ok(&["log", "append", "logs/a", record]);
    for args in [
        &["get", "notes/\u{9b}"][..],
        &["ls", "notes/"],
        &["log", "read", "logs/a"],
    ] {
        let printed = site.ok(&[args, &["--json"]].concat());
        assert!(printed.contains(r"\u009b"), "{printed:?}");
        assert!(
            !printed.replace('\n', "").contains(char::is_control),
            "{printed:?}"
        );
    }
}

#[test]
#[cfg(unix)]
fn a_copied_hint_reads_the_key_that_it_names() {
    let site = Site::founded("one");
    let key = "notes/größe '$(echo ran)' `echo ran`";
    site.ok(&["put", key, "text"]);
    let (_, said) = site.fails(&["map", "get", key, "a"]);
    let command = said.rsplit('`').nth(1).unwrap();
    let script = format!("meshwork() {{ printf %s \"${{@: -1}}\"; }}; {command}");
    let printed = std::process::Command::new("bash")
        .args(["-c", &script])
        .output();
    assert_eq!(printed.unwrap().stdout, key.as_bytes());
}
