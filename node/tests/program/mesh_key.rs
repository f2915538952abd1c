//! `meshwork mesh-key`: a mesh can be restored after its founder is gone.

use std::fs;

use crate::leaves;
use crate::recovery::{CommandLines, Safe, quick, words};
use crate::site::{PATIENCE, Site, free_address};

const ADVICE: &str = "`meshwork mesh-key new FILE`";

/// Returns the standard error of a command that succeeds.
fn notes(site: &Site, command: &str) -> String {
    let output = site.run(&words(command));
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

/// Replaces the key in the safe, and keeps the earlier key under another name.
fn replace(site: &Site, safe: &Safe, earlier: &str) {
    fs::rename(safe.path("key"), safe.path(earlier)).unwrap();
    site.shows(&["mesh-key", "new", &safe.path("key")], "is valid");
}

fn until_known(site: &Site, safe: &Safe) {
    site.soon_has(
        &format!("mesh-key check {}", safe.path("key")),
        "issued it at",
    );
}

fn restored(safe: &Safe, options: &str) -> Site {
    let mut site = Site::empty();
    safe.restore(&site, options);
    site.up_with(&["--loopback-timing"]);
    site
}

fn restores_nothing(safe: &Safe, key: &str) {
    let (site, backup, key) = (Site::empty(), safe.path("backup"), safe.path(key));
    site.refuses(
        &["init", "--restore", &backup, "--mesh-key", &key],
        6,
        "revoked",
    );
    assert!(!site.folder().exists());
}

#[test]
#[ignore = "long"]
fn a_new_key_outlasts_the_founder_its_issuer_and_three_fires() {
    let listen = format!("--listen {}", free_address());
    let founder = quick("init --mesh home --name founder");
    let safe = Safe::of(&founder);
    let [issuer, mut laptop] =
        ["issuer", "laptop"].map(|it| quick(&format!("join {} --name {it}", founder.invite())));
    let mut server = Site::empty();
    server.does(&format!(
        "join {} --server {listen} --http 127.0.0.1:0",
        founder.invite()
    ));
    server.up_with(&["--loopback-timing"]);
    for site in [&issuer, &laptop, &server] {
        crate::site::eventually("the members meet", || (site.alive() == 4).then_some(()));
    }
    server.soon("put app/tea green --level all", |_| true);
    server.does("token create shop --read app/");
    let leaf = leaves::joined(&leaves::invite(&server, &[])).1;

    drop(founder);
    let said = notes(&issuer, "members remove founder --yes");
    assert!(
        said.contains("revokes the mesh key") && said.contains("no valid mesh key"),
        "{said}"
    );
    laptop.soon_has("mesh-key", ADVICE);
    // The laptop knows of the revocation, and sleeps through the replacement.
    laptop.soon("sync", |_| true);
    laptop.stop();
    replace(&issuer, &safe, "root");
    until_known(&server, &safe);
    drop(issuer);
    assert!(!notes(&server, "members remove issuer --yes").contains("mesh key"));

    for fire in 1..=3 {
        safe.back_up(&server);
        restores_nothing(&safe, "root");
        // This key is newer than the backup, and its issuer burns.
        if fire == 3 {
            replace(&server, &safe, "second");
        }
        drop(server);
        server = restored(&safe, &listen);
        until_known(&server, &safe);
        assert_eq!(server.says("get app/tea --level quorum"), "green");
        server.shows(&["token", "list"], "shop");
        laptop.up_with(&["--loopback-timing"]);
        laptop.does("incr app/wakes 1");
        let leaf = leaves::online(&leaf);
        leaf.own().counter("sold").add(1).unwrap();
        leaf.sync(PATIENCE).unwrap();
        server.soon("get app/wakes", |it| it == fire.to_string());
        until_known(&laptop, &safe);
        laptop.soon("sync", |_| true);
        laptop.stop();
    }
    safe.back_up(&server);
    restores_nothing(&safe, "second");
}

#[test]
#[ignore = "long"]
fn members_refuse_new_nodes_of_a_revoked_key_and_keep_the_earlier_nodes() {
    let (founder, address) = (quick("init --mesh home --name founder"), free_address());
    let (safe, mut server) = (Safe::of(&founder), Site::empty());
    server.does(&format!(
        "join {} --listen {address} --http 127.0.0.1:0",
        founder.invite()
    ));
    server.up();
    server.soon_has("members", "founder");
    assert!(notes(&server, "members limit founder --read app/").contains(ADVICE));
    server.soon_has("mesh-key", ADVICE);
    founder.soon_has("status", "may only read app/");
    founder.refuses(
        &["mesh-key", "new", &safe.path("none")],
        6,
        "without limits",
    );
    replace(&server, &safe, "root");
    server.does("members limit founder --everything");

    let continued = |key: &str| {
        quick(&format!(
            "init --mesh-key {} --name of-{key}",
            safe.path(key)
        ))
    };
    let (mut early, connect) = (continued("key"), format!("connect {address}"));
    early.refuses(
        &["mesh-key", "new", &safe.path("none")],
        6,
        "meshwork connect",
    );
    early.does(&connect);
    server.soon_has("members", "of-key");
    early.stop();
    replace(&server, &safe, "second");
    for key in ["root", "second"] {
        server.refuses(&["mesh-key", "check", &safe.path(key)], 6, "revoked");
        let late = continued(key);
        crate::site::eventually("the node is refused", || {
            (!late.run(&words(&connect)).status.success()).then_some(())
        });
        assert!(!server.says("members").contains(&format!("of-{key}")));
    }
    early.up();
    until_known(&early, &safe);
}

#[test]
fn an_unfit_file_revokes_no_key_and_a_replacement_survives_a_crash() {
    let mut site = Site::founded("one");
    let safe = Safe::of(&site);
    for (file, problem) in [
        (safe.path("key"), "never overwritten"),
        (safe.path("absent/key"), "does not exist"),
        (
            site.folder().join("key").display().to_string(),
            "data folder",
        ),
    ] {
        site.refuses(&["mesh-key", "new", &file], 6, problem);
    }
    site.refuses(
        &["mesh-key", "new", &safe.path(&"x".repeat(300))],
        1,
        "no key was revoked",
    );
    site.shows(&["mesh-key", "check", &safe.path("key")], "founder");
    replace(&site, &safe, "root");
    site.kill();
    site.up();
    until_known(&site, &safe);
    assert_eq!(
        site.json(&["mesh-key", "--json"])["keys"]
            .as_array()
            .unwrap()
            .len(),
        1
    );
    safe.back_up(&site);
    site.ok(&["restore", &safe.path("backup"), "--drill"]);
}
