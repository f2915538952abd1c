//! The tills of a shop, while its uplink fails and its gateways move or are lost.

use std::fs::{self, File};
use std::os::fd::AsFd;
use std::thread;

use meshwork_leaf::{Leaf, LeafOptions};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tempfile::{TempDir, tempdir};

use crate::bridge::Bridge;
use crate::fleet::{device, does, logged};
use crate::leaves::reopen;
use crate::site::{PATIENCE, Site, copy_folder, eventually, within};

const INVITE_GATEWAY: &str = "invite --write shop/ --write readings/";
const INVITE_TILLS: &str = "invite --leaf --uses 9 --write shop/ --append readings/{id}/";

fn address(site: &Site) -> String {
    let status = site.json(&["status", "--json"]);
    status["listen"][0].as_str().unwrap().to_owned()
}

fn at(site: &Site) -> LeafOptions {
    Leaf::options().address(address(site))
}

fn sync(till: &Leaf) {
    within(3 * PATIENCE, "the till syncs", || till.sync(PATIENCE).ok());
}

fn sell(till: &Leaf, number: u64) {
    till.log("readings/{id}/sales").append(number).unwrap();
    till.counter("shop/sold").add(1).unwrap();
    till.put(&format!("shop/order/{number}"), "open").unwrap();
}

fn until_counted(till: &Leaf, sales: u8) {
    within(2 * PATIENCE, "the till has each sale once", || {
        let sold = till.counter("shop/sold").get().unwrap();
        let orders = till.keys("shop/order/").unwrap().len();
        ((sold, orders) == (sales.into(), sales.into())).then_some(())
    });
}

fn until_saved(till: &Leaf) {
    within(6 * PATIENCE, "a majority has everything", || {
        let it = till.status();
        (it.waiting + it.held == 0 && it.readings_waiting + it.readings_held == 0).then_some(())
    });
}

fn until_served(till: &Leaf, address: &str) {
    within(2 * PATIENCE, address, || {
        till.status().member.filter(|it| it.starts_with(address))
    });
}

/// Starts a server, and gateways with complete mirrors. Also returns the ticket of the tills.
fn shop<const N: usize>() -> (Site, [Site; N], String) {
    let cloud = Site::with(&["init", "--mesh", "home", "--name", "cloud", "--server"]);
    let gateways =
        std::array::from_fn(|it| Site::joined(&format!("g{it}"), &does(&cloud, INVITE_GATEWAY)));
    eventually("all are there", || (cloud.alive() == N + 1).then_some(()));
    let via = String::from_iter((0..N).map(|it| format!(" --via g{it}")));
    let ticket = does(&cloud, &format!("{INVITE_TILLS}{via}"));
    gateways.iter().for_each(until_mirrored);
    (cloud, gateways, ticket)
}

fn until_mirrored(gateway: &Site) {
    eventually("the gateway has its mirrors", || {
        let kept = gateway.json(&["keep", "--json"]);
        let prefixes = kept["prefixes"].as_object()?;
        (prefixes.len() >= 3 && prefixes.values().all(|it| *it == true)).then_some(())
    });
}

fn machine(bridge: &Bridge, number: usize, setup: &str) -> Site {
    let mut site = Site::empty();
    site.namespace = Some(bridge.namespace(number));
    does(&site, setup);
    site.up();
    site
}

/// Opens a leaf in a network namespace, which the threads of the leaf inherit.
fn till_in(namespace: &str, ticket: &str) -> (Leaf, TempDir) {
    let namespace = File::open(format!("/var/run/netns/{namespace}")).unwrap();
    let open = || {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
        device(Leaf::options(), ticket)
    };
    thread::scope(|scope| scope.spawn(open).join().unwrap())
}

#[test]
#[ignore = "long"]
fn leaves_find_a_gateway_at_a_new_address_without_the_uplink() {
    let Some(bridge) = Bridge::build(3) else {
        return;
    };
    let mut cloud = machine(&bridge, 0, "init --mesh home --name cloud");
    let join = format!("join {} --name g0", does(&cloud, INVITE_GATEWAY));
    let gateway = machine(&bridge, 1, &join);
    eventually("both are there", || (cloud.alive() == 2).then_some(()));
    let ticket = does(&cloud, &format!("{INVITE_TILLS} --via g0"));
    until_mirrored(&gateway);
    let (running, _folder) = till_in(&bridge.namespace(2), &ticket);
    until_served(&running, "10.77.0.2:");

    cloud.stop();
    bridge.move_to(1, "10.77.0.50");
    sell(&running, 1);
    until_served(&running, "10.77.0.50:");
    let (new, _folder) = till_in(&bridge.namespace(2), &ticket);
    until_counted(&new, 1);
}

#[test]
fn the_only_server_of_gateways_has_its_quorum_after_a_move_of_its_folder() {
    let (mut cloud, [_gateway], _) = shop();
    does(&cloud, "put shop/price 3 --level quorum");
    cloud.stop();

    let mut moved = Site::empty();
    copy_folder(&cloud.folder(), &moved.folder());
    moved.up();
    moved.until_ok(
        "the server has its quorum",
        &["get", "shop/price", "--level", "quorum"],
    );
}

#[test]
fn a_leaf_returns_from_the_cloud_to_its_gateway() {
    let (cloud, [mut gateway], ticket) = shop();
    gateway.stop();
    let (till, _folder) = device(Leaf::options(), &ticket);
    until_served(&till, &address(&cloud));
    gateway.up();
    until_served(&till, &address(&gateway));
}

#[test]
#[ignore = "long"]
fn an_administrator_without_replicas_serves_its_leaves_offline_and_after_a_power_cut() {
    let mut cloud = vec![Site::with(&["init", "--mesh", "home", "--server"])];
    for name in ["b", "c"] {
        cloud.push(Site::with(&[
            "join",
            &cloud[0].invite(),
            "--name",
            name,
            "--server",
        ]));
    }
    let mut member = Site::joined("shop", &cloud[0].invite());
    eventually("all are there", || (member.alive() == 4).then_some(()));
    let ticket = does(&member, INVITE_TILLS);
    let [(one, _first), (other, _second)] = [(); 2].map(|()| device(at(&member), &ticket));
    [&one, &other].into_iter().for_each(sync);

    cloud.iter_mut().for_each(Site::kill);
    member.kill();
    member.up();
    sell(&one, 1);
    until_counted(&other, 1);
    cloud.iter_mut().for_each(Site::up);
    until_saved(&one);
    assert_eq!(
        logged(&cloud[0], &format!("readings/{}/sales", one.id())),
        [1]
    );
}

#[test]
#[ignore = "long"]
fn a_gateway_holds_sales_before_it_misses_its_uplink_and_still_finds_a_restored_till() {
    let (cloud, [gateway], ticket) = shop();
    let [(till, folder), (other, _folder)] = [(); 2].map(|()| device(at(&gateway), &ticket));
    [&till, &other].into_iter().for_each(sync);
    drop(till);
    let backup = tempdir().unwrap();
    copy_folder(folder.path(), backup.path());
    let till = reopen(&folder, &at(&gateway));
    sell(&till, 1);
    until_saved(&till);
    drop(till);
    fs::remove_dir_all(&folder).unwrap();
    copy_folder(backup.path(), folder.path());
    let till = reopen(&folder, &at(&gateway));
    until_served(&till, &address(&gateway));

    cloud.signal("-STOP");
    sell(&till, 2);
    eventually("the gateway holds the sale", || {
        let status = till.status();
        assert_eq!(status.problem, None, "the gateway denies no request");
        (status.waiting == 0 && status.held > 0).then_some(())
    });
    until_counted(&other, 2);
    cloud.signal("-CONT");
    until_saved(&till);
    assert_eq!(does(&cloud, "get shop/sold"), "2");
    assert_eq!(
        logged(&cloud, &format!("readings/{}/sales", till.id())),
        [1, 2]
    );
}

#[test]
#[ignore = "long"]
fn two_gateways_share_their_sales_offline_and_either_brings_them_home() {
    let (mut cloud, [mut lost, kept], ticket) = shop();
    let [(burnt, _first), (moving, folder), (staying, _third)] =
        [&lost, &lost, &kept].map(|it| device(at(it), &ticket));
    let tills = [&burnt, &moving, &staying];
    tills.into_iter().for_each(sync);
    cloud.kill();
    tills.into_iter().zip(1..).for_each(|it| sell(it.0, it.1));
    tills.into_iter().for_each(|it| until_counted(it, 3));

    // The gateway may or may not have passed this sale on.
    sell(&moving, 4);
    lost.kill();
    drop((burnt, moving));
    let moved = reopen(&folder, &at(&kept));
    sell(&moved, 5);
    eventually("the other gateway serves the till", || {
        staying.get::<String>("shop/order/5").unwrap()
    });
    cloud.up();
    for till in [&moved, &staying] {
        until_saved(till);
        until_counted(till, 5);
        assert!(till.refused().is_empty());
    }
    within(3 * PATIENCE, "the sale of the lost till is home", || {
        let orders = does(&cloud, "ls shop/order/").lines().count();
        (does(&cloud, "get shop/sold") == "5" && orders == 5).then_some(())
    });
    assert_eq!(
        logged(&cloud, &format!("readings/{}/sales", moved.id())),
        [2, 4, 5]
    );
}
