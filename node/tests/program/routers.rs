//! Tests laptops behind their own routers, as in most homes, and a machine in the cloud. Needs
//! `nft` in addition to the requirements of a [`Bridge`].

use std::io::Write;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::bridge::{Bridge, ip, port};
use crate::namespaces::{link, mesh_on};
use crate::site::{PATIENCE, Site, eventually, within};

/// The behaviour of a router, besides hiding the machines behind it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Habit {
    /// Each machine has one public port for all its peers, as with most routers.
    KeepsPorts,
    /// Each machine has another public port for each peer.
    HidesPorts,
    /// UDP is blocked, as in many hotels.
    BlocksUdp,
    /// Only TCP to port 443 passes, and a connection is reset if its first byte is not that of TLS.
    WebPagesOnly,
    /// All traffic is blocked.
    BlocksAll,
}

/// A router between a machine and the bridge, in a namespace of its own.
pub(crate) struct Router(pub(crate) String);

impl Drop for Router {
    fn drop(&mut self) {
        ip(&["netns", "del", &self.0]);
    }
}

impl Router {
    /// Moves the cable of a machine to this router, and gives the machine an address in its
    /// network.
    fn plug_in(&self, bridge: &Bridge, machine: usize, host: u8) {
        let (namespace, port) = (&bridge.namespace(machine), &port(machine));
        assert!(ip(&["-n", namespace, "link", "del", "eth0"]));
        let lan = ["type", "veth", "peer", "name", "eth0", "netns", namespace];
        let add = ["-n", &self.0, "link", "add", port];
        assert!(ip(&[&add[..], &lan[..]].concat()));
        let address = format!("192.168.1.{host}/24");
        for change in [
            &["-n", &self.0, "link", "set", port, "master", "lan", "up"][..],
            &["-n", namespace, "addr", "add", &address, "dev", "eth0"],
            &["-n", namespace, "link", "set", "eth0", "up"],
        ] {
            assert!(ip(change));
        }
        let way_out = ["route", "add", "default", "via", "192.168.1.1"];
        assert!(ip(&[&["-n", namespace], &way_out[..]].concat()));
    }
}

pub(crate) const NAMES: [&str; 3] = ["cloud", "b", "c"];

/// Builds a machine in the cloud, and two machines behind routers with these habits.
pub(crate) fn homes(routers: [Habit; 2]) -> Option<(Bridge, Vec<Router>)> {
    let bridge = Bridge::build(NAMES.len())?;
    let laptops = routers.into_iter().zip(1..);
    let routed = laptops.map(|(habit, laptop)| put_behind_router(&bridge, laptop, habit));
    let routers: Option<Vec<Router>> = routed.collect();
    routers.map(|routers| (bridge, routers))
}

/// Builds machines, one of which is behind a router.
pub(crate) fn home(machines: usize, behind: usize, habit: Habit) -> Option<(Bridge, Router)> {
    let bridge = Bridge::build(machines)?;
    let router = put_behind_router(&bridge, behind, habit)?;
    Some((bridge, router))
}

/// Puts a router with a network of its own between a machine and the bridge. Returns `None` if that
/// is not possible.
pub(crate) fn put_behind_router(bridge: &Bridge, machine: usize, habit: Habit) -> Option<Router> {
    let namespace = &bridge.namespace(machine);
    let router = &format!("{namespace}n");
    assert!(ip(&["netns", "add", router]));
    let made = Router(router.clone());
    assert!(ip(&["-n", router, "link", "add", "lan", "type", "bridge"]));
    assert!(ip(&["-n", router, "link", "set", "lan", "up"]));
    let inside = ["addr", "add", "192.168.1.1/24", "dev", "lan"];
    assert!(ip(&[&["-n", router], &inside[..]].concat()));
    let port = &port(machine);
    let wan = ["type", "veth", "peer", "name", "wan", "netns", router];
    made.plug_in(bridge, machine, 2);
    assert!(bridge.ip(&[&["link", "add", port], &wan[..]].concat()));
    assert!(bridge.ip(&["link", "set", port, "master", "br0", "up"]));
    let outside = format!("{}/24", bridge.address(machine));
    assert!(ip(&["-n", router, "addr", "add", &outside, "dev", "wan"]));
    // The smallest MTU that IPv6 allows, which is larger than that of some tunnels.
    assert!(ip(&[
        "-n", router, "link", "set", "wan", "mtu", "1280", "up"
    ]));
    let forward = ["sysctl", "-qw", "net.ipv4.ip_forward=1"];
    let forwards = ip(&[&["netns", "exec", router], &forward[..]].concat());
    let routes = forwards && load_rules(router, habit);
    if !routes {
        println!("SKIPPED: routers need a recent `nft`, and the right to forward packets");
    }
    routes.then_some(made)
}

/// Makes a namespace behave like a home router: it hides the machines behind it, and admits only
/// answers from outside.
fn load_rules(router: &str, habit: Habit) -> bool {
    let (random, blocked) = match habit {
        Habit::KeepsPorts => ("", ""),
        Habit::HidesPorts => ("fully-random", ""),
        Habit::BlocksUdp => ("", "meta l4proto udp drop"),
        Habit::WebPagesOnly => (
            "",
            "iifname lan meta l4proto udp drop
                iifname lan tcp dport != 443 drop
                iifname lan ct mark 0 @ih,0,8 0x16 ct mark set 1
                iifname lan ct mark 0 @ih,0,8 0-255 reject with tcp reset",
        ),
        Habit::BlocksAll => ("", "drop"),
    };
    let answers_only = "iifname wan ct state != { established, related } drop";
    let rules = format!(
        "table inet filter {{
            chain miniupnpd {{ }}
            chain prerouting_miniupnpd {{ }}
            chain postrouting_miniupnpd {{ }}
            chain let_in {{ type nat hook prerouting priority dstnat
                jump prerouting_miniupnpd
            }}
            chain hide {{ type nat hook postrouting priority srcnat
                jump postrouting_miniupnpd
                oifname wan masquerade {random}
            }}
            chain pass {{ type filter hook forward priority filter
                jump miniupnpd
                {answers_only}
                {blocked}
            }}
            chain keep {{ type filter hook input priority filter
                {answers_only}
            }}
        }}"
    );
    let nft = Command::new("ip")
        .args(["netns", "exec", router, "nft", "-f", "-"])
        .stdin(Stdio::piped())
        .stderr(Stdio::null())
        .spawn();
    nft.is_ok_and(|mut nft| {
        let written = nft.stdin.take().unwrap().write_all(rules.as_bytes());
        nft.wait().unwrap().success() && written.is_ok()
    })
}

/// Restarts a laptop, and reports the time until it is linked to one member, and to all.
pub(crate) fn time_start(network: &str, laptop: &mut Site, others: [&str; 2]) -> String {
    laptop.stop();
    let began = Instant::now();
    laptop.up();
    let linked = |least: usize| {
        let linked = others.iter().filter(|other| link(laptop, other).is_some());
        (linked.count() >= least).then(|| began.elapsed())
    };
    let first = eventually("it has a member", || linked(1));
    let all = eventually("it has all members", || linked(others.len()));
    format!("{network}: a member after {first:.1?}, all after {all:.1?}")
}

/// Checks that each laptop receives the writes of the other.
pub(crate) fn share(laptops: [&Site; 2]) {
    for [writer, reader] in [laptops, [laptops[1], laptops[0]]] {
        writer.ok(&["put", "--level", "all", "notes/today", "milk"]);
        let get = ["get", "--level", "local", "notes/today"];
        assert_eq!(reader.ok(&get), "milk");
    }
}

#[test]
#[ignore = "long"]
fn laptops_behind_routers_find_a_direct_way() {
    let Some((bridge, _routers)) = homes([Habit::KeepsPorts; 2]) else {
        return;
    };
    let machines = mesh_on(&bridge, &NAMES);
    let (b, c) = (&machines[1], &machines[2]);
    let began = Instant::now();
    for (from, to) in [(b, "c"), (c, "b")] {
        let link = eventually("there is a direct link", || {
            link(from, to).filter(|link| link.get("through").is_none())
        });
        assert_eq!(link["transport"], "quic");
    }
    eprintln!("a direct way after {:?}", began.elapsed());
    share([b, c]);
    let mut machines = machines;
    let took = time_start("routers that keep ports", &mut machines[2], ["cloud", "b"]);
    eprintln!("{took}");
}

#[test]
fn where_a_router_hides_its_ports_another_member_carries_the_link() {
    let Some((bridge, _routers)) = homes([Habit::KeepsPorts, Habit::HidesPorts]) else {
        return;
    };
    let machines = mesh_on(&bridge, &NAMES);
    let (b, c) = (&machines[1], &machines[2]);
    for (from, to) in [(b, "c"), (c, "b")] {
        let link = eventually("the laptops are linked", || link(from, to));
        assert_eq!(link["through"], "cloud");
    }
    share([b, c]);
    let mut machines = machines;
    let took = time_start(
        "a router that hides ports",
        &mut machines[2],
        ["cloud", "b"],
    );
    eprintln!("{took}");
}

#[test]
#[ignore = "long"]
fn a_phone_behind_a_router_sleeps_and_is_woken_by_whom_it_is_not_connected_with() {
    let Some((bridge, _router)) = home(4, 2, Habit::HidesPorts) else {
        return;
    };
    let mut machines = mesh_on(&bridge, &["cloud", "b", "phone", "d"]);
    let phone = &mut machines[2];
    phone.stop();
    let settings = phone.folder().join("settings.toml");
    let chosen = std::fs::read_to_string(&settings).unwrap();
    std::fs::write(&settings, format!("battery = yes\n{chosen}")).unwrap();
    phone.up();
    let rests = |from: &Site, to: &str| {
        let status = from.json(&["status", "--json"]);
        let mut members = status["status"]["members"].as_array().unwrap().iter();
        members.any(|member| member["name"] == to && member["rests"] == true)
    };
    let others = [(0, "cloud"), (1, "b"), (3, "d")];
    let (writer, name) = within(3 * PATIENCE, "a link rests at both ends", || {
        let mut others = others.into_iter();
        others.find(|(n, name)| rests(&machines[*n], "phone") && rests(&machines[2], name))
    });
    let began = Instant::now();
    for key in 0..40 {
        // Three of the four machines are replicas of a key, and not the same three for every key.
        // During this loop, better links replace the first ones.
        let key = format!("notes/{key}");
        machines[writer].ok(&["put", "--level", "all", &key, "milk"]);
    }
    eprintln!(
        "{name} wakes the phone and writes within {:.1?}",
        began.elapsed()
    );
    let read = machines[2].ok(&["get", "notes/0"]);
    assert_eq!(read, "milk");
}

#[test]
#[ignore = "long"]
fn a_laptop_in_a_network_without_udp_has_all_members() {
    let Some((bridge, _routers)) = homes([Habit::BlocksUdp, Habit::KeepsPorts]) else {
        return;
    };
    let machines = mesh_on(&bridge, &NAMES);
    let (b, c) = (&machines[1], &machines[2]);
    let to_cloud = eventually("there is a link", || link(b, "cloud"));
    assert_eq!(to_cloud["transport"], "tcp");
    let to_c = eventually("there is a link", || link(b, "c"));
    assert_eq!(to_c["through"], "cloud");
    share([b, c]);
    b.shows(&["doctor"], "no UDP");
    let mut machines = machines;
    let took = time_start("a network without UDP", &mut machines[1], ["cloud", "c"]);
    eprintln!("{took}");
}

#[test]
fn machines_that_have_ipv6_alone_share_a_mesh() {
    let Some(bridge) = Bridge::build(2) else {
        return;
    };
    for machine in 0..2 {
        let namespace = &bridge.namespace(machine);
        let address = format!("fd77::{}/64", machine + 1);
        let old = ["-n", namespace, "-4", "addr", "flush", "dev", "eth0"];
        assert!(ip(&old));
        let new = [
            "-n", namespace, "addr", "add", &address, "dev", "eth0", "nodad",
        ];
        assert!(ip(&new));
    }
    let machines = mesh_on(&bridge, &NAMES[..2]);
    eventually("they are linked", || link(&machines[0], "b"));
    share([&machines[0], &machines[1]]);
}

#[test]
#[ignore = "long"]
fn a_neighbour_at_the_address_that_somebody_has_elsewhere_stands_in_nobodys_way() {
    let Some((bridge, home)) = home(5, 1, Habit::KeepsPorts) else {
        return;
    };
    let other = put_behind_router(&bridge, 2, Habit::KeepsPorts).unwrap();
    // Each laptop gets a neighbour with the address that the other laptop has at home.
    other.plug_in(&bridge, 2, 3);
    home.plug_in(&bridge, 3, 3);
    other.plug_in(&bridge, 4, 2);
    let machines = mesh_on(&bridge, &["cloud", "b", "c", "d", "e"]);
    for (from, to) in [(1, "c"), (2, "b"), (3, "e"), (4, "d")] {
        eventually("they are linked", || link(&machines[from], to));
    }
    let near = eventually("neighbours are linked", || link(&machines[1], "d"));
    assert!(near.get("through").is_none());
    share([&machines[1], &machines[2]]);
}

/// Makes a router open ports on request, as many routers do.
fn open_ports(router: &Router, outside: &str, folder: &Path) -> Option<Child> {
    let config = folder.join("miniupnpd.conf");
    let text = format!(
        "ext_ifname=wan\next_ip={outside}\nlistening_ip=lan\nenable_natpmp=yes\nenable_upnp=no\nupnp_table_name=filter\n\
         upnp_nat_table_name=filter\nupnp_forward_chain=miniupnpd\nupnp_nat_chain=prerouting_miniupnpd\n\
         upnp_nat_postrouting_chain=postrouting_miniupnpd\nallow 1024-65535 0.0.0.0/0 1024-65535\n"
    );
    std::fs::write(&config, text).unwrap();
    let mut command = Command::new("ip");
    command.args(["netns", "exec", &router.0, "miniupnpd", "-d", "-f"]);
    command.arg(config).arg("-P").arg(folder.join("pid"));
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let mut daemon = command.spawn().ok()?;
    // The process ends at once if `miniupnpd` is missing.
    std::thread::sleep(Duration::from_millis(300));
    let runs = daemon.try_wait().unwrap().is_none();
    if !runs {
        println!("SKIPPED: this router needs `miniupnpd` beside `ip` and `nft`");
    }
    runs.then_some(daemon)
}

/// Starts a node on a machine, as the founder of a mesh.
fn founder_on(bridge: &Bridge, machine: usize) -> Site {
    let mut site = Site::empty();
    site.namespace = Some(bridge.namespace(machine));
    site.ok(&["init", "--mesh", "home", "--name", "b"]);
    site.up();
    site
}

#[test]
fn a_router_that_is_asked_lets_others_in() {
    let Some((bridge, router)) = home(2, 0, Habit::KeepsPorts) else {
        return;
    };
    let folder = tempfile::tempdir().unwrap();
    let Some(mut daemon) = open_ports(&router, "11.77.0.1", folder.path()) else {
        return;
    };
    // These addresses are public, because a private one would be useless to other members.
    let peer = &bridge.namespace(1);
    for (namespace, device, address) in [
        (&router.0, "wan", "11.77.0.1/24"),
        (peer, "eth0", "11.77.0.2/24"),
    ] {
        assert!(ip(&[
            "-n", namespace, "addr", "add", address, "dev", device
        ]));
    }
    let mut home = founder_on(&bridge, 0);
    let found = eventually("the router lets others in", || {
        let found = home.json(&["doctor", "--json"]);
        found.get("opened").is_some().then_some(found)
    });
    assert_eq!(found["opened"], "11.77.0.1:7117");
    let mut other = Site::empty();
    other.namespace = Some(peer.clone());
    other.ok(&["join", &home.invite(), "--name", "c"]);
    other.up();
    eventually("they are linked", || link(&other, "b"));
    share([&home, &other]);
    home.stop();
    let rules = ["netns", "exec", &router.0, "nft", "list", "ruleset"];
    // The node waits only a second for each answer, and a busy router may need longer.
    eventually("the router closes the port", || {
        let left = Command::new("ip").args(rules).output().unwrap();
        let left = String::from_utf8(left.stdout).unwrap();
        (!left.contains("7117")).then_some(())
    });
    daemon.kill().unwrap();
    daemon.wait().unwrap();
}

#[test]
#[ignore = "long"]
fn a_router_that_restarts_with_another_address_lets_others_in_again() {
    let Some((bridge, router)) = home(1, 0, Habit::KeepsPorts) else {
        return;
    };
    let folder = tempfile::tempdir().unwrap();
    let change = |change: &str, outside: &str| {
        let address = format!("{outside}/24");
        let change = ["addr", change, &address, "dev", "wan"];
        assert!(ip(&[&["-n", &router.0], &change[..]].concat()));
    };
    let start = |outside: &str| {
        change("add", outside);
        open_ports(&router, outside, folder.path())
    };
    let Some(mut daemon) = start("11.77.0.1") else {
        return;
    };
    let home = founder_on(&bridge, 0);
    let opened_at = |address: &str| {
        let found = home.json(&["doctor", "--json"]);
        (found["opened"] == address).then_some(())
    };
    eventually("the router lets others in", || opened_at("11.77.0.1:7117"));
    daemon.kill().unwrap();
    daemon.wait().unwrap();
    change("del", "11.77.0.1");
    assert!(load_rules(&router.0, Habit::KeepsPorts));
    let mut daemon = start("11.77.0.3").expect("it ran before");
    within(Duration::from_secs(60), "it does so again", || {
        opened_at("11.77.0.3:7117")
    });
    daemon.kill().unwrap();
    daemon.wait().unwrap();
}

#[test]
fn a_ticket_works_when_the_laptop_that_made_it_is_closed() {
    let Some((bridge, _routers)) = homes([Habit::KeepsPorts; 2]) else {
        return;
    };
    let mut machines = mesh_on(&bridge, &NAMES[..2]);
    let cloud = eventually("the laptop is linked", || link(&machines[1], "cloud"));
    assert!(cloud.get("through").is_none());
    let ticket = machines[1].invite();
    machines[1].stop();
    let mut late = Site::empty();
    late.namespace = Some(bridge.namespace(2));
    late.ok(&["join", &ticket, "--name", "c"]);
    late.up();
    late.until_ok(
        "it is one of them",
        &["put", "--level", "quorum", "notes/today", "milk"],
    );
    let mut another = Site::empty();
    another.namespace = Some(bridge.namespace(2));
    let (code, said) = another.fails(&["join", &ticket, "--name", "d"]);
    assert!(code == 6 || said.contains("answers"), "{code}: {said}");
}
