//! Tests `meshwork erase`.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::site::{Site, eventually};
use crate::synced_folders::Desk;

fn contains(folder: &Path, text: &str) -> bool {
    Command::new("grep")
        .args(["-rqs", text])
        .arg(folder)
        .status()
        .unwrap()
        .success()
}

#[test]
#[ignore = "long"]
fn an_erased_prefix_leaves_a_member_that_returns_with_edits() {
    let [mut ann, mut bob] = Desk::two();
    ann.write("eve/film", "SECRET film ".repeat(20_000));
    ann.write("eve/note", "SECRET note");
    ann.write("evelyn", "stays");
    for key in ["app/eve/a", "app/eve/a", "app/evelyn"] {
        ann.site.ok(&["put", key, "SECRET", "--level", "all"]);
    }
    eventually("the files arrive", || (bob.tree().len() == 3).then_some(()));
    // The data folder has no copy of a synced file.
    let stored = ann.site.path("stored");
    fs::write(&stored, "SECRET film ".repeat(30_000)).unwrap();
    ann.site.ok(&["files", "put", "app/eve/film", &stored]);
    ann.site.ok(&["sync", "--wait", "1m"]);
    assert!(contains(&ann.site.folder(), "SECRET film"));
    bob.site.stop();
    let erase = ["erase", "app/eve/", "photos/album/eve/", "--yes"];
    ann.site.refuses(&erase[..3], 2, "--yes");
    ann.site.refuses(&erase, 9, "bob is away");
    let reopen = ["erase", "--reopen", "app/eve/", "--yes"];
    ann.site.refuses(&reopen, 5, "bob");
    ann.site.stop();
    bob.site.up();
    bob.site.ok(&["put", "app/eve/a", "SECRET edit"]);
    bob.folder("pause");
    bob.write("eve/note", "SECRET note, edited");
    bob.write("eve/unsynced", "stays");
    ann.site.up();
    ann.site.until_ok("all confirm", &["erase", "--list"]);
    bob.folder("resume");
    for Desk { site, album } in [&ann, &bob] {
        assert_eq!(site.fails(&["get", "app/eve/a"]).0, 4);
        assert_eq!(site.ok(&["get", "app/evelyn"]), "SECRET");
        site.refuses(&["put", "app/eve/b", "new"], 6, "erased");
        eventually("the folder and its trash are clean", || {
            (!contains(album, "SECRET")).then_some(())
        });
        eventually("the content is deleted", || {
            (!contains(&site.folder(), "SECRET film")).then_some(())
        });
    }
    assert!(bob.tree().keys().eq(["eve/unsynced", "evelyn"]));
    ann.site.ok(&reopen);
    assert_eq!(bob.site.fails(&["undelete", "app/eve/a"]).0, 4);
    bob.site.ok(&["put", "app/eve/a", "new", "--level", "all"]);
    assert_eq!(ann.site.ok(&["get", "app/eve/a"]), "new");
}

#[test]
fn an_erasure_takes_only_the_named_keys_and_names_its_refusals() {
    let site = Site::voter();
    site.until_ok("claims work", &["namespace", "create", "names", "--claims"]);
    for key in ["app/a", "app/ab", "app/a/b"] {
        site.ok(&["put", key, "value"]);
    }
    site.refuses(&["erase", "app", "--yes"], 2, "namespace/name");
    site.refuses(&["erase", "meshwork.fleet/", "--yes"], 9, "the mesh itself");
    site.refuses(
        &["erase", "names/a", "app/a", "--yes"],
        9,
        "claims are permanent",
    );
    assert_eq!(site.ok(&["ls", "app/"]), "app/a/b\napp/ab\n");
    site.shows(&["erase", "app/", "--yes"], "archives");
    site.refuses(&["erase", "--reopen", "app/a", "--yes"], 6, "below app/");
    assert_eq!(
        site.json(&["erase", "--list", "--json"])["erased"],
        json!(["app/", "app/a"])
    );
}

#[test]
fn only_a_new_erasure_discards_the_uploads_of_an_earlier_release() {
    let mut site = Site::founded("one");
    site.until_ok("the path is erased", &["erase", "app/eve/", "--yes"]);
    site.stop();
    let new = site.folder().join("content/new");
    let [keyless, erased] = ["named-a", "named-b"].map(|it| new.join(it));
    std::fs::create_dir_all(new).unwrap();
    std::fs::write(&keyless, "begun").unwrap();
    std::fs::write(&erased, "begun").unwrap();
    std::fs::write(erased.with_extension("key"), b"\x03app\x05eve/a").unwrap();
    site.up();
    eventually("the old erasure applies", || {
        (!erased.exists()).then_some(())
    });
    assert!(keyless.exists());
    site.until_ok("the path is erased", &["erase", "app/ann/", "--yes"]);
    eventually("the new erasure applies", || {
        (!keyless.exists()).then_some(())
    });
}
