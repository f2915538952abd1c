//! Tests the commands that write and delete many keys.

use crate::site::Site;

fn count(site: &Site, prefix: &str) -> String {
    site.ok(&["ls", prefix, "--count"]).trim().to_owned()
}

#[test]
fn a_file_is_written_and_its_keys_are_deleted_after_a_confirmation() {
    let site = Site::founded("one");
    let line = |n: usize| {
        format!(
            "{{\"key\": \"notes/{}/{n}\", \"value\": {{\"n\": {n}}}}}\n",
            n % 2
        )
    };
    let file: String = (0..1_200).map(line).collect();
    let broken = site.given(&["put", "--from", "-"], format!("{file}{{").as_bytes());
    let said = String::from_utf8(broken.stderr).unwrap();
    assert!(said.contains("line 1201"), "{said}");
    assert_eq!(count(&site, "notes/"), "0");
    site.ok(&["incr", "notes/1/7"]);
    let written = site.given(&["put", "--from", "-"], file.as_bytes());
    let said = String::from_utf8(written.stderr).unwrap();
    assert_eq!(written.status.code(), Some(6));
    assert!(said.contains("notes/1/7: ") && said.contains("1199 keys written, and 1 failed"));
    assert_eq!(site.ok(&["get", "notes/1/1199"]), "{\"n\": 1199}");
    site.refuses(&["del", "notes/"], 2, "--all");
    site.refuses(&["del", "notes/1", "--all"], 2, "slash");
    site.refuses(&["del", "notes/1/", "--all"], 2, "600 keys");
    site.refuses(&["del", "ntoes/", "--all", "--yes"], 4, "notes");
    site.ok(&["del", "notes/1/", "--all", "--yes"]);
    assert_eq!(count(&site, "notes/"), "600");
    assert_eq!(count(&site, "notes/0/"), "600");
}
