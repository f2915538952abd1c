//! The gateways of two customers in the mesh of one operator, and the lookups of their files.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use meshwork::Ticket;
use meshwork_leaf::Leaf;
use serde_json::json;

use crate::fleet::{device, does};
use crate::folder_neighbours::{has, photo};
use crate::site::{PATIENCE, Site, eventually, within};

fn server() -> Site {
    Site::with(&["init", "--mesh", "home", "--name", "cloud", "--server"])
}

fn gateway(server: &Site, name: &str, rights: &str) -> Site {
    let ticket = does(server, &format!("invite {rights} --member-list partial"));
    Site::joined(name, &ticket)
}

fn listed(site: &Site) -> BTreeSet<String> {
    let status = site.json(&["status", "--json"]);
    let members = status["status"]["members"].as_array().unwrap().iter();
    let present = members.filter(|it| it["state"] != "left");
    BTreeSet::from_iter(present.map(|it| it["name"].as_str().unwrap().to_owned()))
}

fn until_listed(site: &Site, names: &str) {
    let expected = BTreeSet::from_iter(names.split(' ').map(str::to_owned));
    within(2 * PATIENCE, &format!("the list is {names}"), || {
        (listed(site) == expected).then_some(())
    });
}

fn is_on_disk(site: &Site, text: &str) -> bool {
    let mut grep = Command::new("grep");
    grep.args(["-rqaF", text]).arg(site.folder());
    grep.status().unwrap().success()
}

#[test]
fn a_gateway_stores_nothing_about_another_customer() {
    let cloud = server();
    let rival = gateway(&cloud, "rival-gateway", "--write rivalry/");
    does(&rival, "put rivalry/price 3 --level quorum");
    does(&cloud, "namespace set rivalry --history 1d --yes");
    does(&cloud, "token create rival-token --write rivalry/");

    let mut first = gateway(&cloud, "acme-first", "--write acme/");
    let _second = gateway(&cloud, "acme-second", "--write acme/");
    until_listed(&cloud, "cloud rival-gateway acme-first acme-second");
    until_listed(&first, "cloud acme-first acme-second");
    until_listed(&rival, "cloud rival-gateway");

    does(&first, "put acme/price 4 --level quorum");
    assert_eq!(does(&cloud, "get acme/price"), "4");
    first.refuses(&["get", "rivalry/price"], 6, "");
    assert!(!does(&first, "doctor").contains("refused"));

    first.stop();
    assert!(is_on_disk(&first, "acme-second"), "names are readable");
    assert!(!is_on_disk(&first, "rival"));
}

#[test]
#[ignore = "long"]
fn gateways_sync_without_their_uplink_and_hear_of_a_removal() {
    let mut cloud = server();
    let [mut first, second] = ["first", "second"].map(|it| gateway(&cloud, it, "--write acme/"));
    for site in [&first, &second] {
        does(site, "keep acme/ --wait 1m");
        until_listed(site, "cloud first second");
    }

    cloud.kill();
    first.kill();
    first.up();
    does(&first, "put acme/order open --level local");
    second.until_ok(
        "the order arrives",
        &["get", "acme/order", "--level", "local"],
    );

    first.stop();
    cloud.up();
    cloud.until_ok("the order is carried home", &["get", "acme/order"]);

    does(&cloud, "members remove first --yes");
    until_listed(&second, "cloud second");
}

#[test]
#[ignore = "long"]
fn a_limit_makes_a_list_partial_or_whole_again() {
    let cloud = server();
    let whole = "invite --member-list whole --write";
    let acme = Site::joined("acme", &does(&cloud, &format!("{whole} acme/")));
    let _rival = Site::joined("rival", &does(&cloud, &format!("{whole} rival/")));
    until_listed(&acme, "cloud acme rival");

    does(
        &cloud,
        "members limit acme --write acme/ --member-list partial",
    );
    until_listed(&acme, "cloud acme");

    does(&cloud, "members limit acme --write acme/ --read firmware/");
    does(&cloud, "put firmware/version 2");
    acme.until_ok("the new grant arrives", &["get", "firmware/version"]);
    until_listed(&acme, "cloud acme");

    does(&cloud, "members limit acme --member-list whole");
    until_listed(&acme, "cloud acme rival");
    acme.until_ok("it writes", &["put", "acme/x", "1", "--level", "quorum"]);
}

#[test]
fn a_new_limited_member_gets_a_partial_list_unless_the_whole_one_is_chosen() {
    let cloud = server();
    let has_partial_list = |name: &str| {
        let members = cloud.ok(&["members"]);
        let line = members
            .lines()
            .find(|it| it.split(' ').any(|it| it == name))?;
        Some(line.contains("partial list"))
    };
    let kinds = [
        ("single", "--write a/", true),
        ("many", "--write b/ --uses 2", true),
        ("whole", "--write c/ --member-list whole", false),
        ("laptop", "", false),
    ];
    let _members = kinds.map(|(name, options, is_partial)| {
        let member = Site::joined(name, &does(&cloud, format!("invite {options}").trim()));
        within(PATIENCE, name, || {
            (has_partial_list(name) == Some(is_partial)).then_some(())
        });
        member
    });

    for (name, is_partial) in [("single", true), ("whole", false), ("laptop", true)] {
        cloud.ok(&["members", "limit", name, "--write", "d/", "--yes"]);
        assert_eq!(has_partial_list(name), Some(is_partial), "{name}");
    }
}

#[test]
fn only_a_limited_member_gets_a_partial_list() {
    let cloud = server();
    cloud.refuses(
        &["invite", "--member-list", "partial"],
        6,
        "only a limited member",
    );
}

#[test]
#[ignore = "long"]
fn a_gateway_with_a_partial_list_serves_its_leaves_without_the_uplink() {
    let mut cloud = server();
    let shop = gateway(&cloud, "shop", "--write shop/");
    until_listed(&cloud, "cloud shop");

    let others = does(&cloud, "invite --leaf --uses 9 --write rivalry/{name}/");
    let (rival, _folder) = device(Leaf::options().device("rival-till"), &others);
    within(3 * PATIENCE, "the rival syncs", || {
        rival.sync(PATIENCE).ok()
    });

    let ticket = does(&cloud, "invite --leaf --uses 9 --write shop/ --via shop");
    cloud.shows(&["members"], "write shop/ (gateway, partial list)");
    let status = shop.json(&["status", "--json"]);
    let at_shop = || Leaf::options().address(status["listen"][0].as_str().unwrap());
    let [(one, _first), (other, _second)] = [(); 2].map(|()| device(at_shop(), &ticket));
    for till in [&one, &other] {
        within(3 * PATIENCE, "the till syncs", || till.sync(PATIENCE).ok());
    }

    cloud.kill();
    one.counter("shop/sold").add(1).unwrap();
    within(2 * PATIENCE, "the other till has the sale", || {
        (other.counter("shop/sold").get().unwrap() == 1).then_some(())
    });

    cloud.up();
    within(3 * PATIENCE, "the sale reaches the server", || {
        (cloud.run(&["get", "shop/sold"]).stdout == b"1\n").then_some(())
    });
    assert!(!is_on_disk(&shop, "rival"));
}

#[test]
#[ignore = "long"]
fn a_file_comes_from_a_member_that_the_reader_has_never_heard_of() {
    let mut cloud = server();
    let mut others =
        ["b", "c"].map(|it| Site::with(&["join", &cloud.invite(), "--name", it, "--server"]));
    // A ticket names some administrators, so this one is older than the NAS.
    let ticket = does(&cloud, "invite --read photos/ --member-list partial");
    let nas = Site::joined("nas", &cloud.invite());
    until_listed(&nas, "cloud b c nas");

    // Two of the three servers store each photo, so the last one almost certainly lacks some.
    let album = nas.path("album");
    fs::create_dir(&album).unwrap();
    (0..30).for_each(|it| fs::write(format!("{album}/{it}"), photo(it)).unwrap());
    does(&nas, "keep photos --files --wait 1m");
    nas.ok(&["files", "put", "photos/", &album]);
    does(&nas, "sync --wait 1m");
    let number = (0..30).find(|it| !has(&others[1], *it)).unwrap();

    let reader = Site::joined("reader", &ticket);
    until_listed(&reader, "cloud b c reader");
    cloud.kill();
    others[0].kill();
    within(3 * PATIENCE, "the reader misses both", || {
        let members = reader.json(&["status", "--json"])["status"]["members"].take();
        let members = members.as_array().unwrap().iter();
        (members.filter(|it| it["state"] == "down").count() == 2).then_some(())
    });
    assert!(!listed(&reader).contains("nas"));

    let (file, copy) = (format!("photos/album/{number}"), reader.path("copy"));
    reader.ok(&["files", "get", &file, "-o", &copy]);
    assert_eq!(fs::read(copy).unwrap(), photo(number));

    let providers = &reader.json(&["where", &file, "--json"])["providers"];
    let mut members = providers["members"].as_array().unwrap().iter();
    assert!(members.any(|it| it["name"] == "nas"), "{providers}");
    assert!(providers["hops"].as_u64() >= Some(1), "{providers}");
    reader.shows(&["where", &file], "the lookup took");
}

#[test]
fn a_small_mesh_names_the_providers_of_a_file_without_a_lookup() {
    let cloud = server();
    fs::write(cloud.path("cat"), photo(1)).unwrap();
    cloud.ok(&["files", "put", "photos/", &cloud.path("cat")]);

    let providers = &cloud.json(&["where", "photos/cat", "--json"])["providers"];
    assert_eq!(providers["members"][0]["name"], "cloud");
    assert_eq!(providers["hops"], json!(null));
}

#[test]
fn a_ticket_names_no_member_that_was_limited_after_its_admission() {
    let cloud = server();
    let rival = Site::joined("rival", &cloud.invite());
    until_listed(&rival, "cloud rival");
    let hosts = || cloud.invite().parse::<Ticket>().unwrap().others.len();
    eventually("a ticket names the rival", || (hosts() == 1).then_some(()));

    does(&cloud, "members limit rival --write rivalry/");
    assert_eq!(hosts(), 0);
}

#[test]
fn a_laptop_that_was_off_hears_from_the_only_server_that_a_gateway_has_left() {
    let cloud = server();
    let mut laptop = Site::joined("laptop", &cloud.invite());
    let shop = gateway(&cloud, "shop", "--write shop/");
    until_listed(&laptop, "cloud laptop shop");

    laptop.stop();
    does(&shop, "leave --yes");
    laptop.up();
    until_listed(&laptop, "cloud laptop");
}

#[test]
#[ignore = "long"]
fn a_gateway_without_its_uplink_runs_its_doctor_and_denies_no_file() {
    let cloud = server();
    let shop = gateway(&cloud, "shop", "--read photos/");
    until_listed(&shop, "cloud shop");
    fs::write(cloud.path("cat"), photo(1)).unwrap();
    cloud.ok(&["files", "put", "photos/", &cloud.path("cat")]);
    shop.refuses(&["files", "get", "photos/dog"], 4, "there is no file");

    cloud.signal("-STOP");
    shop.ok(&["doctor"]);
    eventually("the shop misses the server", || {
        (shop.alive() == 1).then_some(())
    });
    shop.refuses(
        &["files", "get", "photos/cat", "-o", "-"],
        5,
        "too few replicas",
    );
    shop.refuses(&["where", "photos/cat"], 4, "too few replicas");
}
