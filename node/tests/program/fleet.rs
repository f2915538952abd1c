//! A fleet over its life: readings, names and labels, downloads, gateways, and removed members.

use std::fs;
use std::path::Path;
use std::time::Duration;

use meshwork_leaf::{Denial, Leaf, LeafError, LeafLimit, LeafOptions, LeafTicket, WhenFull};
use serde_json::{Value as Json, json};
use tempfile::{TempDir, tempdir};

use crate::leaves::{denial, reopen};
use crate::site::{PATIENCE, Site, copy_folder, eventually, free_address, within};

const RIGHTS: &str =
    "--append readings/{name}/ --write state/{name}/ --read config/{group}/ --read firmware/";

pub(crate) fn does(site: &Site, line: &str) -> String {
    site.ok(&Vec::from_iter(line.split(' '))).trim().to_owned()
}

fn invite(site: &Site, more: &str) -> String {
    does(
        site,
        format!("invite --leaf --uses 9 {RIGHTS} {more}").trim(),
    )
}

fn named(name: &str) -> LeafOptions {
    Leaf::options().device(name)
}

pub(crate) fn device(options: LeafOptions, ticket: &str) -> (Leaf, TempDir) {
    let folder = tempdir().unwrap();
    (options.open_or_join(&folder, ticket).unwrap(), folder)
}

/// Returns the numbers in a log.
pub(crate) fn logged(site: &Site, log: &str) -> Vec<u64> {
    let lines = site.ok(&["log", "read", log]);
    let entries = lines.lines().filter(|it| !it.starts_with('#'));
    Vec::from_iter(entries.map(|it| it.rsplit(' ').next().unwrap().parse().unwrap()))
}

fn append(leaf: &Leaf, numbers: std::ops::Range<u64>) {
    let log = leaf.log("readings/{name}/air");
    numbers.for_each(|it| log.append(it).unwrap());
}

fn listed(site: &Site, leaf: &Leaf) -> Json {
    site.json(&["leaves", "--filter", &leaf.id().to_string(), "--json"])[0].take()
}

fn bytes_in(folder: &Path) -> Vec<u8> {
    let entries = fs::read_dir(folder).unwrap().map(|it| it.unwrap().path());
    let contents = entries.map(|it| fs::read(&it).unwrap_or_else(|_| bytes_in(&it)));
    contents.collect::<Vec<_>>().concat()
}

/// Stores files of several lengths, and returns their keys.
fn publish_firmware(site: &Site) -> [String; 3] {
    let folder = tempdir().unwrap();
    let source = folder.path().join("firmware");
    [100_000, 1_000_000, 3_000_000].map(|length| {
        let (key, mut content) = (format!("config/{length}"), vec![0; length]);
        blake3::Hasher::new().finalize_xof().fill(&mut content);
        fs::write(&source, content).unwrap();
        site.ok(&["files", "put", &key, source.to_str().unwrap()]);
        key
    })
}

#[test]
#[ignore = "long"]
fn readings_arrive_once_and_in_order_through_outages_and_restores() {
    let mut site = Site::founded("hub");
    let ticket = invite(&site, "");
    site.stop();
    let (leaf, folder) = device(named("till-7"), &ticket);
    append(&leaf, 0..3_000);
    assert!(matches!(
        leaf.log("readings/till-8/air").append(1),
        Err(LeafError::NotAllowed(_))
    ));
    assert!(matches!(
        leaf.sync(Duration::ZERO),
        Err(LeafError::NotSynced(_))
    ));
    drop(leaf);
    let backup = tempdir().unwrap();
    copy_folder(folder.path(), backup.path());

    // A key encrypts the readings that wait already.
    let options = named("till-7").encryption_key([9; 32]);
    let leaf = reopen(&folder, &options);
    assert!(!bytes_in(folder.path()).windows(6).any(|it| it == b"till-7"));
    assert_eq!(leaf.status().readings_waiting, 3_000);
    site.up();
    append(&leaf, 3_000..3_010);
    leaf.sync(3 * PATIENCE).unwrap();
    assert!(
        logged(&site, "readings/till-7/air")
            .into_iter()
            .eq(0..3_010)
    );
    assert!(
        bytes_in(folder.path())
            .iter()
            .filter(|it| **it != 0)
            .count()
            < 20_000,
        "the readings have left the device"
    );
    assert_eq!(leaf.keys("").unwrap(), [""; 0]);

    drop(leaf);
    let first = does(&site, "ls readings/till-7/air/ --limit 1");
    does(&site, &format!("del {}", first.lines().next().unwrap()));
    fs::remove_dir_all(&folder).unwrap();
    copy_folder(backup.path(), folder.path());
    let leaf = reopen(&folder, &named("till-7"));
    append(&leaf, 3_010..3_020);
    leaf.sync(PATIENCE).unwrap();
    assert!(
        logged(&site, "readings/till-7/air")
            .into_iter()
            .eq(1..3_020)
    );
}

#[test]
fn a_backlog_delays_no_change_of_state_and_its_limits_are_shown() {
    let site = Site::founded("hub");
    does(&site, "namespace set readings --expires 1h");
    let ticket = invite(&site, "--quota 10kB");
    let (leaf, _folder) = device(named("a").readings(200_000, WhenFull::DropOldest), &ticket);
    let log = leaf.log("readings/a/air");
    (0..400).for_each(|_| log.append("x".repeat(2_000)).unwrap());
    leaf.own().put("alarm", true).unwrap();
    site.until_ok("the alarm overtakes", &["get", "state/a/alarm"]);
    let status = eventually("the operator sees the limits", || {
        let (status, row) = (leaf.status(), listed(&site, &leaf));
        let is_shown = row["near_limits"] == json!(["readings", "quota"]);
        (is_shown && row["readings_dropped"] == status.readings_dropped).then_some(status)
    });
    assert_eq!(status.near_limits, [LeafLimit::Readings, LeafLimit::Quota]);
    site.shows(&["leaves"], "near limits: readings, quota; ");

    // Readings outlast a mistake in the rights.
    does(
        &site,
        &format!("leaves limit {ticket} --write state/{{name}}/ --quota 10MB"),
    );
    assert!(
        matches!(leaf.sync(PATIENCE), Err(LeafError::RefusedLog(it)) if it == "readings/a/air")
    );
    does(&site, &format!("leaves limit {ticket} {RIGHTS}"));
    eventually("the readings arrive", || leaf.sync(PATIENCE).ok());
    let sql = "SELECT count(*) AS n FROM readings WHERE expires_ms IS NOT NULL";
    let rows = site.json(&["query", "readings", sql, "--json"]);
    let arrived = rows["rows"][0]["n"].as_u64().unwrap();
    assert!(
        arrived < 400 && arrived + status.readings_dropped >= 400,
        "{rows}"
    );
}

#[test]
fn a_name_outlasts_its_device_and_belongs_to_no_other() {
    let site = Site::founded("hub");
    site.refuses(&["invite", "--leaf", "--write", "state/{name}"], 6, "slash");
    let ticket = invite(&site, "");
    let unnamed = Leaf::open_or_join(tempdir().unwrap(), &ticket);
    assert!(matches!(unnamed, Err(LeafError::Denied(Denial::NoName))));
    for group in ["south", "north"] {
        does(&site, &format!("put config/{group}/price {group}"));
    }
    let (old, _folder) = device(named("till-7"), &ticket);
    old.own().counter("receipts").add(41).unwrap();
    old.sync(PATIENCE).unwrap();
    assert_eq!(old.keys("config/").unwrap(), [""; 0]);
    for group in ["north", "south"] {
        let labels = does(&site, &format!("leaves set till-7 group={group}"));
        assert_eq!(labels, format!("group={group}"));
        eventually("the device moves to its group", || {
            (old.keys("config/").unwrap() == [format!("config/{group}/price")]).then_some(())
        });
    }
    site.refuses(&["leaves", "set", "till-7", "name=till-8"], 6, "label");
    site.refuses(&["leaves", "replace", "till-8"], 4, "no leaf");

    let (sly, _folder) = device(named("till-7/receipts"), &ticket);
    sly.own().put("a", 1).unwrap();
    sly.sync(PATIENCE).unwrap();
    assert_eq!(sly.keys("").unwrap(), ["state/till-7%2Freceipts/a"]);

    let (spare, _folder) = device(named("till-7"), &ticket);
    append(&spare, 0..2);
    assert_eq!(denial(&spare), Denial::NameTaken);
    does(&site, "leaves replace till-7 --yes");
    eventually("the spare takes over", || spare.sync(PATIENCE).ok());
    assert_eq!(denial(&old), Denial::Revoked);
    assert_eq!(spare.own().counter("receipts").get().unwrap(), 41);
    assert_eq!(
        spare
            .get::<String>("config/{group}/price")
            .unwrap()
            .unwrap(),
        "south"
    );
    assert_eq!(logged(&site, "readings/till-7/air"), [0, 1]);

    let sql = "SELECT id, heard_ms > 0 AS heard FROM leaves WHERE labels->>'group' = ?";
    let rows = site.json(&["query", "meshwork.fleet", sql, "--param", "south", "--json"]);
    assert_eq!(
        rows["rows"],
        json!([{"id": spare.id().to_string(), "heard": 1}])
    );
    does(&site, "leaves revoke till-7 --yes");
    assert_eq!(denial(&spare), Denial::Revoked);

    // A device that is switched off may have data that waits.
    let absent = sly.id().to_string();
    drop(sly);
    eventually("the leaf is disconnected", || {
        let sql = "SELECT member FROM leaves WHERE id = ?";
        let rows = site.json(&["query", "meshwork.fleet", sql, "--param", &absent, "--json"]);
        rows["rows"][0]["member"].is_null().then_some(())
    });
    site.refuses(&["leaves", "revoke", &absent], 2, "waiting data");
}

#[test]
fn a_device_that_had_the_name_of_another_delivers_its_readings_under_its_own() {
    let site = Site::founded("hub");
    let ticket = invite(&site, "");
    let (first, _folder) = device(named("esp"), &ticket);
    first.sync(PATIENCE).unwrap();
    let (second, folder) = device(named("esp"), &ticket);
    append(&second, 0..3);
    assert_eq!(denial(&second), Denial::NameTaken);
    site.shows(&["leaves"], "another leaf holds this name");
    drop(second);
    let second = reopen(&folder, &named("esp2"));
    append(&second, 3..5);
    assert!(matches!(
        second.sync(PATIENCE),
        Err(LeafError::RefusedLog(_))
    ));
    for log in second.status().refused_logs {
        second
            .log(&log)
            .move_to(&second.log("readings/{name}/air"))
            .unwrap();
    }
    second.sync(PATIENCE).unwrap();
    let logs = ["esp", "esp2"].map(|it| logged(&site, &format!("readings/{it}/air")));
    assert_eq!(logs, [vec![], vec![0, 1, 2, 3, 4]]);
}

#[test]
fn a_download_is_verified_and_continues_after_an_outage() {
    let mut site = Site::founded("hub");
    let (leaf, folder) = device(named("a"), &invite(&site, ""));
    let [source, target] = ["source", "next.bin"].map(|it| folder.path().join(it));
    let mut content = vec![0; 5_000_000];
    blake3::Hasher::new().finalize_xof().fill(&mut content);
    fs::write(&source, &content).unwrap();
    for key in ["firmware/2.bin", "secret/2.bin"] {
        site.ok(&["files", "put", key, source.to_str().unwrap()]);
    }
    assert!(matches!(
        leaf.download("secret/2.bin", &target),
        Err(LeafError::NotAllowed(_))
    ));
    assert!(matches!(
        leaf.download("firmware/3.bin", &target),
        Err(LeafError::NoFile(_))
    ));

    fs::write(&target, "old").unwrap();
    let mut is_up = true;
    let broken = leaf.download_with(
        "firmware/2.bin",
        &target,
        Duration::from_secs(4),
        |bytes, _| {
            if bytes > 3_000_000 && std::mem::take(&mut is_up) {
                site.kill();
            }
        },
    );
    assert!(
        matches!(broken, Err(LeafError::NotDownloaded(..))),
        "{broken:?}"
    );
    assert_eq!(fs::read(&target).unwrap(), b"old");
    // Damage to the partial file shows at the end, and the download begins again.
    let parts = || {
        let paths = fs::read_dir(&folder).unwrap().map(|it| it.unwrap().path());
        Vec::from_iter(paths.filter(|it| it.extension().is_some_and(|it| it == "part")))
    };
    let mut partial = fs::read(&parts()[0]).unwrap();
    partial[7] ^= 1;
    fs::write(&parts()[0], partial).unwrap();
    site.up();
    let mut reported = Vec::new();
    let done = leaf.download_with("firmware/2.bin", &target, PATIENCE, |it, _| {
        reported.push(it)
    });
    assert_eq!(done.unwrap().hash, *blake3::hash(&content).as_bytes());
    assert!(
        reported[0] > 2_400_000 && reported.contains(&0),
        "{reported:?}"
    );
    assert!(fs::read(&target).unwrap() == content && parts().is_empty());
    fs::write(
        folder.path().join(".next.bin.0123456789abcdef.part"),
        "withdrawn",
    )
    .unwrap();
    assert!(!leaf.download("firmware/2.bin", &target).unwrap().is_new);
    assert!(parts().is_empty());

    does(&site, "leaves set a release=1");
    leaf.sync(PATIENCE).unwrap();
    drop(leaf);
    does(&site, "leaves set a release=2");
    let woken = reopen(&folder, &named("a"));
    woken.download("firmware/{release}.bin", &target).unwrap();
}

#[test]
fn a_withdrawn_download_frees_its_space() {
    let site = Site::founded("hub");
    let (_, folder) = device(named("a"), &invite(&site, "--read config/"));
    let ([deleted, replaced, running], files) = (publish_firmware(&site), tempdir().unwrap());
    let parts = || fs::read_dir(&files).unwrap().count();
    for (key, name) in [(&deleted, "a"), (&replaced, "b")] {
        let (leaf, path) = (reopen(&folder, &named("a")), files.path().join(name));
        let key = key.clone();
        let crash = move || leaf.download_with(&key, path, PATIENCE, |it, _| assert_eq!(it, 0));
        std::thread::spawn(crash).join().unwrap_err();
    }
    let leaf = reopen(&folder, &named("a"));
    let ended = leaf.download_with(&running, files.path().join("c"), PATIENCE, |it, _| {
        if it == 0 {
            does(&site, &format!("del {running}"));
        }
    });
    assert!(matches!(ended, Err(LeafError::NoFile(_))) && parts() == 2);
    for (line, left) in [
        (format!("del {deleted}"), 1),
        (format!("put {replaced} 1"), 0),
    ] {
        does(&site, &line);
        eventually(&line, || (parts() == left).then_some(()));
    }
}

/// The device has more runs than a member records, and loses the last confirmations of each.
#[test]
#[ignore = "long"]
fn a_power_cut_after_each_confirmation_neither_loses_nor_doubles_writes() {
    let site = Site::founded("hub");
    let (mut leaf, folder) = device(named("a"), &invite(&site, ""));
    let (id, mut repeated) = (leaf.id(), 0);
    for run in 0..40 {
        leaf.own().counter("n").add(1).unwrap();
        append(&leaf, run..run + 1);
        eventually("the member confirms", || {
            Some(leaf.status()).filter(|it| (it.waiting, it.readings_waiting) == (0, 0))
        });
        let card = tempdir().unwrap();
        copy_folder(folder.path(), card.path());
        drop(leaf);
        fs::remove_dir_all(&folder).unwrap();
        copy_folder(card.path(), folder.path());
        let status = reopen(&folder, &named("a").address(free_address())).status();
        assert!(
            status.waiting <= 1 && status.readings_waiting <= 1,
            "{status:?}"
        );
        repeated += status.waiting;
        leaf = reopen(&folder, &named("a"));
    }
    leaf.sync(PATIENCE).unwrap();
    assert!(repeated > 0 && leaf.id() == id);
    assert_eq!(does(&site, "get state/a/n"), "40");
    assert_eq!(logged(&site, "readings/a/air"), Vec::from_iter(0..40));
}

#[test]
#[ignore = "long"]
fn a_gateway_serves_its_site_without_the_uplink() {
    let mut hub = Site::founded("hub");
    let limits = "invite --write shop/3/ --write readings/3/ --read config/";
    let mut shop = Site::joined("shop", &does(&hub, limits));
    eventually("both are there", || (hub.alive() == 2).then_some(()));
    hub.refuses(
        &["invite", "--leaf", "--write", "shop/", "--via", "shop"],
        6,
        "cover",
    );
    let rights = "--write shop/3/ --append readings/3/{id}/ --read config/";
    let ticket = does(&hub, &format!("invite --leaf --uses 3 {rights} --via shop"));
    let address = ticket
        .parse::<LeafTicket>()
        .unwrap()
        .gateways
        .addresses
        .remove(0);
    does(&hub, "put config/price 3");
    // A later change of its rights leaves the member a gateway.
    does(
        &hub,
        &limits.replace("invite", "members limit shop --read other/"),
    );
    let (one, _folder) = device(Leaf::options().address(&address), &ticket);
    eventually("the gateway serves", || one.sync(PATIENCE).ok());
    assert_eq!(one.get::<u32>("config/price").unwrap(), Some(3));
    assert_eq!(listed(&hub, &one)["member"], "shop");

    let other = does(&hub, "invite --leaf --write shop/3/");
    let (stranger, _folder) = device(Leaf::options().address(&address), &other);
    eventually("a leaf of another ticket refuses the gateway", || {
        stranger
            .status()
            .problem
            .filter(|it| it.contains("no gateway"))
    });
    drop(stranger);

    let (files, firmware) = (tempdir().unwrap(), publish_firmware(&hub));
    for key in &firmware {
        one.download(key, files.path().join("one")).unwrap();
    }
    for prefix in ["shop/3/", "config/"] {
        does(&shop, &format!("keep {prefix} --wait 1m"));
    }
    hub.stop();
    shop.stop();
    shop.up();
    let (two, _folder) = device(Leaf::options(), &ticket);
    for till in [&one, &two] {
        till.counter("shop/3/sold").add(1).unwrap();
        till.log("readings/3/{id}/air").append(7).unwrap();
        till.sync(3 * PATIENCE).unwrap();
    }
    eventually("the tills see each other", || {
        (one.counter("shop/3/sold").get().unwrap() == 2).then_some(())
    });
    assert_eq!(two.get::<u32>("config/price").unwrap(), Some(3));
    for key in &firmware {
        two.download(key, files.path().join("two")).unwrap();
    }
    assert_eq!((two.status().held, two.status().readings_held), (1, 1));

    hub.up();
    for till in [&one, &two] {
        within(5 * PATIENCE, "a majority has everything", || {
            (till.status().held == 0 && till.status().readings_held == 0).then_some(())
        });
        assert_eq!(logged(&hub, &format!("readings/3/{}/air", till.id())), [7]);
    }
    assert_eq!(does(&hub, "get shop/3/sold"), "2");
    does(&hub, &format!("leaves revoke {} --yes", one.id()));
    assert_eq!(denial(&one), Denial::Revoked);
}

#[test]
fn a_leaf_refuses_an_administrator_that_was_removed() {
    let hub = Site::founded("hub");
    let mut stolen = Site::joined("stolen", &hub.invite());
    let heir = Site::joined("heir", &stolen.invite());
    eventually("all are there", || (hub.alive() == 3).then_some(()));
    let ticket = invite(&hub, "");
    let address = |site: &Site| {
        let status = site.json(&["status", "--json"]);
        status["listen"][0].as_str().unwrap().to_owned()
    };
    let [at_hub, at_stolen, at_heir] =
        [&hub, &stolen, &heir].map(|it| named("a").address(address(it)));
    let (leaf, folder) = device(at_stolen.clone(), &ticket);
    eventually("the leaf is served", || leaf.sync(PATIENCE).ok());
    drop(leaf);
    stolen.stop();
    let before = fs::read(folder.path().join("leaf.terms")).unwrap();
    let leaf = reopen(&folder, &at_hub);
    does(&hub, "members remove stolen --yes");
    eventually("the leaf learns of the removal", || {
        leaf.sync(PATIENCE).ok()?;
        (fs::read(folder.path().join("leaf.terms")).unwrap() != before).then_some(())
    });
    drop(leaf);
    // The machine that it had admitted in time stays an administrator.
    reopen(&folder, &at_heir).sync(3 * PATIENCE).unwrap();
    drop((hub, heir));
    stolen.up();
    let leaf = reopen(&folder, &at_stolen);
    eventually("the leaf refuses it", || {
        leaf.status()
            .problem
            .filter(|it| it.contains("no administrator"))
    });
}

#[test]
fn a_drained_queue_frees_its_space_and_a_sync_of_many_keys_resumes() {
    let mut site = Site::founded("hub");
    let ticket = invite(&site, "--rate 10000");
    site.stop();
    let (leaf, folder) = device(named("a"), &ticket);
    for number in 0..300 {
        leaf.own().put(&number.to_string(), number).unwrap();
        leaf.own().put("large", "x".repeat(4_000)).unwrap();
        leaf.own().delete("large").unwrap();
    }
    let size = || fs::metadata(folder.path().join("leaf.log")).unwrap().len();
    assert!(size() > 2_000_000);
    site.up();
    leaf.sync(3 * PATIENCE).unwrap();
    assert!(size() < 100_000, "{}", size());
    leaf.sync(PATIENCE).unwrap();
    drop(leaf);
    does(&site, "put state/a/new 1");
    does(&site, "del state/a/7");
    let leaf = reopen(&folder, &named("a"));
    leaf.sync(PATIENCE).unwrap();
    let has = |name| leaf.own().get::<u32>(name).unwrap();
    assert_eq!([has("new"), has("7"), has("8")], [Some(1), None, Some(8)]);
}

#[test]
#[ignore = "long"]
fn collected_keys_stay_deleted_when_an_old_store_returns_after_a_fire() {
    let (mut site, address, safe) = (Site::empty(), free_address(), tempdir().unwrap());
    let listen = format!("--listen {address} --http 127.0.0.1:0");
    does(&site, &format!("init --mesh home {listen}"));
    site.up();
    let (leaf, folder) = device(named("till"), &invite(&site, ""));
    let objects = |site: &Site| {
        site.json(&["status", "--json"])["status"]["objects"]
            .as_u64()
            .unwrap()
    };
    (0..200).for_each(|it| _ = leaf.put(&format!("state/till/{it}"), it).unwrap());
    leaf.sync(PATIENCE).unwrap();
    drop(leaf);
    let (old, before) = (tempdir().unwrap(), objects(&site));
    copy_folder(folder.path(), old.path());

    let leaf = reopen(&folder, &named("till"));
    (1..200).for_each(|it| _ = leaf.delete(&format!("state/till/{it}")).unwrap());
    leaf.sync(PATIENCE).unwrap();
    drop(leaf);
    // A device that goes to sleep right after its sync reports on its next connection.
    let leaf = reopen(&folder, &named("till"));
    within(
        Duration::from_secs(300),
        "the tombstones are collected",
        || (objects(&site) + 195 < before).then_some(()),
    );
    drop(leaf);

    let (backup, key) = (safe.path().join("backup"), site.folder().join("mesh.key"));
    let (backup, key, mut restored) = (backup.display(), key.display(), Site::empty());
    does(&site, &format!("backup {backup}"));
    site.stop();
    does(
        &restored,
        &format!("init --restore {backup} --mesh-key {key} {listen}"),
    );
    fs::remove_dir_all(&folder).unwrap();
    copy_folder(old.path(), folder.path());
    let leaf = reopen(&folder, &named("till"));
    leaf.put("state/till/7", "new").unwrap();
    restored.up();
    leaf.sync(3 * PATIENCE).unwrap();
    assert_eq!(leaf.keys("").unwrap(), ["state/till/0", "state/till/7"]);
    assert_eq!(does(&restored, "ls state/").lines().count(), 2);
}

#[test]
fn copies_of_a_card_that_only_append_get_logs_of_their_own() {
    let site = Site::founded("hub");
    let ticket = does(&site, "invite --leaf --uses 2 --append readings/{id}/");
    let (leaf, card) = device(Leaf::options(), &ticket);
    let id = leaf.id();
    drop(leaf);
    crate::leaves::offline(&card)
        .log("readings/{id}/air")
        .append(9)
        .unwrap();
    let folders = [(); 2].map(|()| tempdir().unwrap());
    folders
        .iter()
        .for_each(|it| copy_folder(card.path(), it.path()));
    drop(card);
    let sensors = [0, 1].map(|number| {
        let leaf = reopen(&folders[number], &Leaf::options());
        leaf.log("readings/{id}/air").append(number).unwrap();
        leaf.sync(PATIENCE).unwrap();
        leaf
    });
    let logs = sensors
        .each_ref()
        .map(|it| format!("readings/{}/air", it.id()));
    assert_eq!(
        logs.each_ref().map(|it| logged(&site, it)),
        [vec![9, 0], vec![1]]
    );
    assert_eq!(sensors[1].status().cloned_from, Some(id));
    site.shows(&["leaves"], "clones found: 1");
    // Only the run of the first reading has ended without a contact.
    let entries = site.ok(&["log", "read", &logs[0], "--json"]);
    assert_eq!(entries.matches(r#""estimated":true"#).count(), 1);
}
