//! Devices upload files: offline, through cuts and gateways, and within their rights and quotas.

mod figures;
mod line;

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use meshwork_leaf::{Leaf, LeafError, LeafLimit, LeafOptions, UploadRefusal};
use tempfile::tempdir;

use self::line::Line;
use crate::fleet::{device, does};
use crate::leaves::reopen;
use crate::site::{PATIENCE, Site, copy_folder, eventually, within};

const RIGHTS: &str = "--write photos/{name}/ --append readings/{name}/";

fn invite(site: &Site, more: &str) -> String {
    does(
        site,
        format!("invite --leaf --uses 9 {RIGHTS} {more}").trim(),
    )
}

fn camera() -> LeafOptions {
    Leaf::options().device("cam")
}

fn noise(bytes: usize) -> Vec<u8> {
    let mut content = vec![0; bytes];
    let mut hasher = blake3::Hasher::new();
    hasher
        .update(&bytes.to_le_bytes())
        .finalize_xof()
        .fill(&mut content);
    content
}

fn address_of(site: &Site) -> String {
    let status = site.json(&["status", "--json"]);
    status["listen"][0].as_str().unwrap().to_owned()
}

fn three_members(options: &[&str]) -> [Site; 3] {
    let one = Site::with(&[&["init", "--mesh", "home", "--name", "one"], options].concat());
    let join = |name| Site::with(&[&["join", &one.invite(), "--name", name], options].concat());
    let [two, three] = ["two", "three"].map(join);
    let sites = [one, two, three];
    eventually("all are there", || {
        sites.iter().all(|it| it.alive() == 3).then_some(())
    });
    sites
}

/// Returns the content of a file, as a user gets it.
fn stored(site: &Site, key: &str) -> Option<Vec<u8>> {
    let fetched = site.run(&["files", "get", key, "-o", "-"]);
    fetched.status.success().then_some(fetched.stdout)
}

fn refusal(leaf: &Leaf) -> (String, UploadRefusal) {
    match leaf.sync(PATIENCE) {
        Err(LeafError::RefusedUpload(key, reason)) => (key, reason),
        other => panic!("{other:?} is no refused upload"),
    }
}

#[test]
fn offline_uploads_become_ordinary_files_and_leave_the_device() {
    let mut site = Site::founded("hub");
    does(&site, "namespace set photos --expires 1h");
    let ticket = invite(&site, "");
    site.stop();

    let (leaf, folder) = device(camera(), &ticket);
    let source = site.path("source");
    let lengths = [0, 5, 65_536, 65_537, 1 << 20];
    for bytes in lengths {
        fs::write(&source, noise(bytes)).unwrap();
        leaf.upload(&format!("photos/{{name}}/{bytes}.jpg"), &source)
            .unwrap();
    }
    fs::remove_file(&source).unwrap();
    assert!(matches!(
        leaf.sync(Duration::ZERO),
        Err(LeafError::NotSynced(_))
    ));
    drop(leaf);

    site.up();
    let leaf = reopen(&folder, &camera());
    leaf.sync(PATIENCE).unwrap();
    assert_eq!(
        fs::read_dir(folder.path().join("leaf.uploads"))
            .unwrap()
            .count(),
        0
    );
    for bytes in lengths {
        assert!(stored(&site, &format!("photos/cam/{bytes}.jpg")) == Some(noise(bytes)));
    }

    site.shows(&["files", "ls", "photos/", "--json"], "image/jpeg");
    let sql = "SELECT count(*) AS n FROM photos WHERE expires_ms IS NOT NULL";
    assert_eq!(
        site.json(&["query", "photos", sql, "--json"])["rows"][0]["n"],
        5
    );
}

#[test]
fn an_upload_replaces_only_the_versions_that_its_device_knew() {
    let site = Site::founded("hub");
    let (leaf, folder) = device(camera(), &invite(&site, ""));
    let key = "photos/cam/latest";
    let versions = |leaf: &Leaf| {
        leaf.sync(PATIENCE).unwrap();
        leaf.sync(PATIENCE).unwrap();
        leaf.object(key)
            .unwrap()
            .as_register()
            .unwrap()
            .siblings()
            .count()
    };

    for bytes in [100_000, 10, 200_000] {
        leaf.upload_bytes(key, &noise(bytes)).unwrap();
        eventually("the file has left", || {
            leaf.uploads().is_empty().then_some(())
        });
    }
    assert_eq!(versions(&leaf), 1);
    drop(leaf);

    let offline = camera().address("no address");
    reopen(&folder, &offline)
        .upload_bytes(key, b"device")
        .unwrap();
    fs::write(site.path("source"), "operator").unwrap();
    site.ok(&["files", "put", key, &site.path("source")]);
    let leaf = reopen(&folder, &camera());
    assert_eq!(versions(&leaf), 2);

    leaf.upload_bytes(key, b"last").unwrap();
    assert_eq!(versions(&leaf), 1);
    assert_eq!(stored(&site, key).unwrap(), b"last");
}

#[test]
fn a_power_cut_after_the_confirmation_neither_repeats_nor_revives_a_file() {
    let site = Site::founded("hub");
    let (leaf, folder) = device(camera().address("no address"), &invite(&site, ""));
    for key in ["photos/cam/kept", "photos/cam/deleted"] {
        leaf.upload_bytes(key, &noise(500_000)).unwrap();
    }
    drop(leaf);
    let copies = folder.path().join("leaf.uploads");
    let card = tempdir().unwrap();
    copy_folder(&copies, card.path());

    reopen(&folder, &camera()).sync(PATIENCE).unwrap();
    does(&site, "files rm photos/cam/deleted");
    copy_folder(card.path(), &copies);

    let line = Arc::new(Line::default());
    assert_eq!(fs::read_dir(&copies).unwrap().count(), 2);
    let leaf = reopen(&folder, &camera().address(line.to(&site)));
    leaf.sync(PATIENCE).unwrap();
    assert!(leaf.uploads().is_empty() && line.total() < 20_000);
    assert_eq!(does(&site, "ls photos/"), "photos/cam/kept");
}

#[test]
fn an_upload_outlasts_restarts_of_its_device_and_a_crash_of_its_member() {
    let mut site = Site::founded("hub");
    let line = Arc::new(Line {
        bytes_per_second: Some(1_000_000),
        ..Line::default()
    });
    let options = camera().address(line.to(&site));
    let (leaf, folder) = device(options.clone(), &invite(&site, ""));
    let until_sent = |leaf: &Leaf, bytes| {
        eventually("the upload proceeds", || {
            (leaf.uploads()[0].sent > bytes).then_some(())
        });
    };

    leaf.upload_bytes("photos/cam/film", &noise(4_000_000))
        .unwrap();
    until_sent(&leaf, 1_000_000);
    leaf.close_within(Duration::ZERO).unwrap_err();
    let leaf = reopen(&folder, &options);
    until_sent(&leaf, 1_500_000);
    assert!(line.total() < leaf.uploads()[0].sent + 700_000);

    site.kill();
    site.up();
    leaf.sync(3 * PATIENCE).unwrap();
    assert!(stored(&site, "photos/cam/film") == Some(noise(4_000_000)));
}

#[test]
fn a_confirmed_file_outlasts_the_member_that_has_received_it() {
    lose_the_receiver(three_members(&[]));
}

/// A server is a safe place itself, but the device also waits for the second copy.
#[test]
fn a_confirmed_file_outlasts_the_server_that_has_received_it() {
    lose_the_receiver(three_members(&["--server"]));
}

fn lose_the_receiver([mut one, two, _three]: [Site; 3]) {
    let (leaf, _folder) = device(camera().address(address_of(&one)), &invite(&one, ""));
    for bytes in [10, 3_000_000] {
        leaf.upload_bytes(&format!("photos/cam/{bytes}"), &noise(bytes))
            .unwrap();
    }
    leaf.sync(3 * PATIENCE).unwrap();
    assert!(leaf.uploads().is_empty());

    one.kill();
    for bytes in [10, 3_000_000] {
        let key = format!("photos/cam/{bytes}");
        assert!(within(3 * PATIENCE, &key, || stored(&two, &key)) == noise(bytes));
    }
}

#[test]
fn a_refused_upload_stays_names_its_reason_and_arrives_when_it_may() {
    let site = Site::founded("hub");
    let ticket = invite(&site, "");
    let (leaf, folder) = device(camera(), &ticket);
    let key = "photos/cam/a";
    let forbidden = leaf.upload_bytes("readings/other/a", b"");
    assert!(matches!(forbidden, Err(LeafError::NotAllowed(_))));

    does(&site, "incr photos/cam/a");
    leaf.upload_bytes(key, b"photo").unwrap();
    assert_eq!(refusal(&leaf), (key.into(), UploadRefusal::Invalid));
    does(&site, "del photos/cam/a");
    leaf.sync(PATIENCE).unwrap();

    does(&site, "quota set photos/*/ --bytes 100kB");
    leaf.upload_bytes(key, &noise(300_000)).unwrap();
    leaf.upload_bytes("photos/cam/small", b"passes").unwrap();
    assert_eq!(refusal(&leaf), (key.into(), UploadRefusal::Quota));
    assert_eq!(leaf.uploads()[0].sent, 0);
    assert_eq!(stored(&site, "photos/cam/small").unwrap(), b"passes");
    drop(leaf);

    does(
        &site,
        &format!("leaves limit {ticket} --read photos/{{name}}/"),
    );
    does(&site, "quota set photos/*/ --bytes 10MB");
    let leaf = reopen(&folder, &camera());
    assert_eq!(refusal(&leaf), (key.into(), UploadRefusal::NotAllowed));
    assert_eq!(stored(&site, key).unwrap(), b"photo");

    does(&site, &format!("leaves limit {ticket} {RIGHTS}"));
    leaf.sync(PATIENCE).unwrap();
    assert!(stored(&site, key) == Some(noise(300_000)));
}

#[test]
fn the_quota_of_a_ticket_stops_a_file_and_no_alarm() {
    let site = Site::founded("hub");
    let ticket = invite(&site, "--quota 200kB");
    let (leaf, _folder) = device(camera(), &ticket);
    leaf.upload_bytes("photos/cam/film", &noise(2_000_000))
        .unwrap();
    site.until_shown(&["leaves"], "near limits: quota");
    assert!((1..500_000).contains(&leaf.uploads()[0].sent));
    let delay = leaf.sync(Duration::from_secs(1)).unwrap_err();
    assert!(matches!(delay, LeafError::NotSynced(_)));
    eventually("the message names the quota", || {
        let message = leaf.sync(Duration::from_secs(1)).unwrap_err().to_string();
        let parts = [
            "quota for files is used up for the next",
            "leaves limit TICKET --quota",
        ];
        parts.iter().all(|it| message.contains(it)).then_some(())
    });
    assert_eq!(leaf.status().near_limits, [LeafLimit::Quota]);

    leaf.put("photos/cam/alarm", true).unwrap();
    site.until_ok("the alarm passes", &["get", "photos/cam/alarm"]);

    does(
        &site,
        &format!("leaves limit {ticket} {RIGHTS} --quota 1GB"),
    );
    leaf.sync(PATIENCE).unwrap();
    assert!(stored(&site, "photos/cam/film") == Some(noise(2_000_000)));
}

#[test]
fn a_cancelled_upload_frees_its_part_on_the_member() {
    let site = Site::founded("hub");
    let (leaf, _folder) = device(camera(), &invite(&site, "--quota 200kB"));
    let parts = || fs::read_dir(site.folder().join("content/new")).map_or(0, Iterator::count);

    leaf.upload_bytes("photos/cam/film", &noise(2_000_000))
        .unwrap();
    site.until_shown(&["leaves"], "near limits: quota");
    assert!(parts() > 0);

    assert!(leaf.cancel_upload("photos/cam/film").unwrap());
    eventually("the part is deleted", || (parts() == 0).then_some(()));
}

#[test]
#[ignore = "long"]
fn a_gateway_holds_files_without_its_uplink_and_the_device_keeps_its_copies() {
    let mut hub = Site::founded("hub");
    let shop = Site::joined("shop", &does(&hub, "invite --write photos/"));
    eventually("both are there", || (hub.alive() == 2).then_some(()));
    let ticket = does(&hub, "invite --leaf --write photos/ --via shop");
    let line = Arc::new(Line::default());
    let (leaf, _folder) = device(Leaf::options().address(line.to(&shop)), &ticket);
    let upload = |bytes| leaf.upload_bytes(&format!("photos/{bytes}"), &noise(bytes));

    upload(700_000).unwrap();
    eventually("the gateway serves", || leaf.sync(PATIENCE).ok());
    eventually("the file has left", || {
        leaf.uploads().is_empty().then_some(())
    });
    does(&shop, "keep photos/ --wait 1m");

    hub.stop();
    for bytes in [10, 900_000] {
        upload(bytes).unwrap();
    }
    leaf.sync(3 * PATIENCE).unwrap();
    assert_eq!(
        Vec::from_iter(leaf.uploads().iter().map(|it| it.is_held)),
        [true, true]
    );
    assert!(stored(&shop, "photos/900000") == Some(noise(900_000)));

    hub.up();
    within(6 * PATIENCE, "the files have left", || {
        leaf.uploads().is_empty().then_some(())
    });
    drop(shop);
    for bytes in [10, 700_000, 900_000] {
        assert!(stored(&hub, &format!("photos/{bytes}")) == Some(noise(bytes)));
    }
    assert!(line.total() < 1_750_000, "{}", line.total());
}

#[test]
#[ignore = "long"]
fn a_file_that_only_a_lost_gateway_has_is_sent_again() {
    let mut hub = Site::founded("hub");
    let mut shop = Site::joined("shop", &does(&hub, "invite --write photos/"));
    eventually("both are there", || (hub.alive() == 2).then_some(()));
    let ticket = does(&hub, "invite --leaf --write photos/ --via shop");
    let (leaf, folder) = device(Leaf::options().address(address_of(&shop)), &ticket);
    eventually("the gateway serves", || leaf.sync(PATIENCE).ok());
    does(&shop, "keep photos/ --wait 1m");

    // On a metered network, the gateway passes on the key and the receipt, but no content.
    shop.stop();
    let settings = shop.folder().join("settings.toml");
    let others = fs::read_to_string(&settings).unwrap_or_default();
    fs::write(settings, format!("metered = true\n{others}")).unwrap();
    shop.up();
    leaf.upload_bytes("photos/a", &noise(900_000)).unwrap();
    leaf.sync(3 * PATIENCE).unwrap();
    hub.until_shown(&["ls", "photos/"], "photos/a");
    assert!(leaf.uploads()[0].is_held);

    drop(leaf);
    shop.kill();
    hub.stop();
    hub.up();
    let leaf = reopen(&folder, &Leaf::options().address(address_of(&hub)));
    leaf.sync(3 * PATIENCE).unwrap();
    assert!(leaf.uploads().is_empty());
    assert!(stored(&hub, "photos/a") == Some(noise(900_000)));
}

#[test]
fn a_member_without_room_passes_an_upload_on() {
    let hub = Site::founded("hub");
    let mut small = Site::empty();
    assert!(small.join("small", &hub.invite()).status.success());
    small.up_with(&["--room", "0", "--files-cache", "0"]);
    eventually("both are there", || (small.alive() == 2).then_some(()));

    let (leaf, _folder) = device(camera().address(address_of(&small)), &invite(&small, ""));
    leaf.upload_bytes("photos/cam/film", &noise(3_000_000))
        .unwrap();
    leaf.sync(3 * PATIENCE).unwrap();
    assert!(leaf.uploads().is_empty());

    drop(small);
    assert!(stored(&hub, "photos/cam/film") == Some(noise(3_000_000)));
}

#[test]
fn copies_of_a_card_that_only_upload_get_keys_of_their_own() {
    let site = Site::founded("hub");
    let ticket = does(&site, "invite --leaf --uses 2 --write photos/{id}/");
    let (leaf, card) = device(Leaf::options().address("no address"), &ticket);
    drop(leaf);
    let folders = [(); 2].map(|()| tempdir().unwrap());
    for folder in &folders {
        copy_folder(card.path(), folder.path());
    }
    drop(card);

    let cameras = [0, 1].map(|number| {
        let leaf = reopen(&folders[number], &Leaf::options());
        leaf.upload_bytes("photos/{id}/a", &noise(number + 1))
            .unwrap();
        leaf.sync(PATIENCE).unwrap();
        leaf
    });
    let photos = cameras.map(|it| stored(&site, &format!("photos/{}/a", it.id())));
    assert_eq!(photos, [Some(noise(1)), Some(noise(2))]);
}

#[test]
fn a_right_to_append_adds_files_that_never_return_to_the_device() {
    let site = Site::founded("hub");
    let (leaf, _folder) = device(camera(), &invite(&site, ""));
    let long = noise(200_000);

    leaf.upload_bytes("readings/{name}/short", b"first")
        .unwrap();
    leaf.upload_bytes("readings/{name}/long", &long).unwrap();
    leaf.sync(PATIENCE).unwrap();
    assert_eq!(stored(&site, "readings/cam/long"), Some(long));
    assert!(leaf.keys("readings/").unwrap_or_default().is_empty());

    let in_log = leaf.upload_bytes("readings/{name}/air/@0000000.bundle", b"");
    assert!(matches!(in_log, Err(LeafError::NotAllowed(_))));

    leaf.upload_bytes("readings/{name}/short", b"second")
        .unwrap();
    assert_eq!(refusal(&leaf).1, UploadRefusal::NameTaken);
    assert_eq!(stored(&site, "readings/cam/short").unwrap(), b"first");

    site.until_shown(&["leaves"], "near limits: rights");

    leaf.cancel_upload("readings/{name}/short").unwrap();
    eventually("the operator sees no refusal", || {
        let listed = site.ok(&["leaves"]);
        (!listed.contains("rights")).then_some(())
    });
}

#[test]
fn a_file_that_is_added_again_uses_no_quota() {
    let site = Site::founded("hub");
    let (leaf, _folder) = device(camera(), &invite(&site, "--quota 1MB"));

    for _ in 0..4 {
        leaf.upload_bytes("readings/{name}/film", &noise(600_000))
            .unwrap();
        leaf.sync(PATIENCE).unwrap();
    }
    assert!(stored(&site, "readings/cam/film") == Some(noise(600_000)));
}
