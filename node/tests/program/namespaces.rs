//! Tests meshes on a bridge: links are cut and restored, and machines get new addresses.

use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::Value as Json;

use crate::bridge::Bridge;
use crate::site::{Site, eventually};

const NAMES: [&str; 3] = ["a", "b", "c"];

#[test]
fn a_cable_that_was_pulled_and_plugged_in_again_leaves_no_trace() {
    let Some(bridge) = Bridge::build(NAMES.len()) else {
        return;
    };
    // The machines are dropped before the bridge, because they run on it.
    let machines = mesh_on(&bridge, &NAMES);
    let all_see = |count: usize| {
        let mut machines = machines.iter();
        machines.all(|site| site.alive() == count).then_some(())
    };
    eventually("all three see each other", || all_see(3));
    let [a, b, c] = [0, 1, 2].map(|n| &machines[n]);
    a.ok(&["put", "--level", "all", "notes/today", "milk"]);

    bridge.set_link(2, "down");
    eventually("the others notice", || {
        (a.alive() == 2 && b.alive() == 2).then_some(())
    });
    // Both sides continue to write.
    let add = ["set", "add", "tags/x"];
    a.ok(&[&add[..], &["from a", "--level", "quorum"]].concat());
    c.ok(&[&add[..], &["from c", "--level", "local"]].concat());

    bridge.set_link(2, "up");
    eventually("all three see each other again", || all_see(3));
    for machine in [a, b, c] {
        eventually("both writes are everywhere", || {
            let show = ["set", "show", "--level", "local", "tags/x"];
            let shown = String::from_utf8(machine.run(&show).stdout).unwrap();
            (shown == "from a\nfrom c\n").then_some(())
        });
        let get = ["get", "--level", "local", "notes/today"];
        assert_eq!(machine.ok(&get), "milk");
    }
}

#[test]
fn machines_that_come_back_in_another_network_find_each_other() {
    meet_again_in("10.78.5");
}

#[test]
fn machines_on_a_cable_find_each_other_with_link_local_addresses() {
    meet_again_in("169.254.5");
}

fn meet_again_in(network: &str) {
    let Some(bridge) = Bridge::build(2) else {
        return;
    };
    let mut machines = mesh_on(&bridge, &["a", "b"]);
    let together = |machines: &[Site]| {
        let all = machines.iter().all(|site| site.alive() == 2);
        all.then_some(())
    };
    eventually("both see each other", || together(&machines));
    for (n, site) in machines.iter_mut().enumerate() {
        site.stop();
        bridge.move_to(n, &format!("{network}.{}", 20 + n));
    }
    for site in &mut machines {
        site.up();
    }
    machines[0].until_ok(
        "a write reaches both",
        &["put", "--level", "all", "notes/today", "bread"],
    );
}

#[test]
#[ignore = "long"]
fn a_laptop_that_moves_while_it_runs_is_soon_linked_again() {
    let Some(bridge) = Bridge::build(NAMES.len()) else {
        return;
    };
    let machines = mesh_on(&bridge, &NAMES);
    for (n, address) in [(1, "10.77.0.81"), (2, "10.77.0.82"), (0, "10.77.0.80")] {
        let all = || machines.iter().all(|site| site.alive() == 3);
        eventually("all see each other", || all().then_some(()));
        // A very new link counts as one of two that were dialled at the same time.
        std::thread::sleep(Duration::from_secs(2));
        bridge.move_to(n, address);
        let moved = Instant::now();
        eventually("a write of the one that moved is everywhere", || {
            let put = ["put", "--level=all", "--timeout=200ms", "notes/today"];
            let put = machines[n].run(&[&put[..], &[address]].concat());
            put.status.success().then_some(())
        });
        // A node notices mere silence only after 12 s.
        let took = moved.elapsed();
        eprintln!("{} is linked again after {took:?}", NAMES[n]);
        assert!(took < Duration::from_secs(9), "{took:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_laptop_opened_alone_shows_what_was_written_while_it_was_closed() {
    const LAPTOPS: [&str; 5] = ["cloud", "b", "c", "d", "e"];
    let Some(bridge) = Bridge::build(LAPTOPS.len()) else {
        return;
    };
    let mut machines = mesh_on(&bridge, &LAPTOPS);
    let all = |machines: &[Site]| machines.iter().all(|site| site.alive() == 5);
    eventually("all see each other", || all(&machines).then_some(()));
    for closed in &mut machines[2..] {
        closed.stop();
    }
    for n in 0..40 {
        machines[1].ok(&["put", &format!("notes/{n}"), "from b"]);
    }
    eventually("the cloud has it all", || {
        let has = |n| {
            let get = ["get", "--level", "local", &format!("notes/{n}")];
            machines[0].run(&get).status.success()
        };
        (0..40).all(has).then_some(())
    });
    machines[1].stop();
    for reader in &mut machines[2..] {
        reader.up();
        for n in 0..40 {
            let key = format!("notes/{n}");
            let shown = eventually("it is shown", || {
                let get = reader.run(&["get", &key]);
                get.status.success().then_some(get.stdout)
            });
            assert_eq!(String::from_utf8(shown).unwrap(), "from b");
        }
        reader.stop();
    }
}

#[test]
#[ignore = "long"]
fn laptops_that_reach_only_the_cloud_share_everything() {
    let Some(bridge) = Bridge::build(NAMES.len()) else {
        return;
    };
    keep_apart(&bridge, 1, 2);
    let machines = mesh_on(&bridge, &["cloud", "b", "c"]);
    let [cloud, b, c] = [0, 1, 2].map(|n| &machines[n]);
    for (from, to) in [(b, "c"), (c, "b")] {
        let link = eventually("the laptops are linked", || link(from, to));
        assert_eq!(link["through"], "cloud");
    }
    for n in 0..40 {
        b.ok(&["put", "--level", "all", &format!("notes/{n}"), "from b"]);
    }
    for n in 0..40 {
        assert_eq!(
            c.ok(&["get", "--level", "local", &format!("notes/{n}")]),
            "from b"
        );
    }
    b.shows(&["status"], "through cloud");
    assert!(link(cloud, "b").unwrap().get("through").is_none());
}

/// The link from a node to another member, if there is one.
pub(crate) fn link(site: &Site, to: &str) -> Option<Json> {
    let status = site.json(&["status", "--json"]);
    let members = status["status"]["members"].as_array().unwrap();
    let member = members.iter().find(|member| member["name"] == to);
    member.and_then(|member| member.get("link").cloned())
}

/// Blocks all packets between two machines, as if each were behind a router.
fn keep_apart(bridge: &Bridge, a: usize, b: usize) {
    for (from, to) in [(a, b), (b, a)] {
        let (namespace, address) = (bridge.namespace(from), bridge.address(to));
        let route = ["-n", &namespace, "route", "add", "blackhole", &address];
        let added = Command::new("ip").args(route).status().unwrap();
        assert!(added.success());
    }
}

/// Starts a mesh with a node on each machine. The nodes listen on all addresses.
pub(crate) fn mesh_on(bridge: &Bridge, names: &[&str]) -> Vec<Site> {
    let mut machines: Vec<Site> = Vec::new();
    for (n, name) in names.iter().enumerate() {
        let mut site = Site::empty();
        site.namespace = Some(bridge.namespace(n));
        let name = ["--name", name];
        match machines.first() {
            None => site.ok(&[&["init", "--mesh", "home"], &name[..]].concat()),
            Some(first) => site.ok(&[&["join", &first.invite()], &name[..]].concat()),
        };
        site.up();
        machines.push(site);
    }
    machines
}
