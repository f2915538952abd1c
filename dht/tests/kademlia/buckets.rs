//! The contacts that a node keeps.

use core::time::Duration;
use std::collections::BTreeSet;

use meshwork_dht::kademlia::{AnyPeer, Config, Kademlia, Mode, Output};
use meshwork_membership::NodeId;

use crate::network::Network;
use crate::without_refresh;

/// Returns a network with `k` = 2, in which the nodes 1 to 9 belong into one bucket of node 0.
fn one_bucket(mut config: Config) -> Network {
    config.k = 2;
    let mut network = Network::new(config, 1);

    network.add(NodeId::from_bytes([0; 32]), Mode::Router);
    for byte in 201..210 {
        network.add(NodeId::from_bytes([byte; 32]), Mode::Router);
    }
    network
}

/// Lets a node send a request to node 0.
fn greet(network: &mut Network, node: usize) {
    let first = network.nodes[0].id();
    network.call(node, |core, now| core.add_contact(now, first));
    network.find_nodes(node, first.into());
}

fn take_message(core: &mut Kademlia, receiver: NodeId) -> Vec<u8> {
    let Some(Output::Send { to, message, .. }) = core.poll_output() else {
        panic!("the node sends no message");
    };
    assert_eq!(to, receiver);
    message
}

fn contacts_of_first(network: &Network) -> BTreeSet<usize> {
    let contacts = network.nodes[0].contacts();
    contacts.map(|id| network.number_of(id)).collect()
}

#[test]
fn new_routers_do_not_displace_old_contacts_or_cause_pings() {
    let mut network = one_bucket(Config::default());

    for node in 1..10 {
        greet(&mut network, node);
    }

    assert_eq!(contacts_of_first(&network), [1, 2].into());
    assert_eq!(network.nodes[0].counters().requests_sent, 0);
}

#[test]
fn a_long_silent_contact_is_pinged_and_stays_if_it_answers() {
    let mut network = one_bucket(Config::default());
    greet(&mut network, 1);
    greet(&mut network, 2);

    // The cores are called directly, because a refresh would renew the contacts.
    let later = network.now + Duration::from_hours(2);
    let [first, oldest, second, new, ..] = network.nodes.as_mut_slice() else {
        unreachable!("the network has ten nodes");
    };
    let ping_of_router = [0, 1, 0, 0];
    first
        .handle_message(later, new.id(), &ping_of_router, &AnyPeer)
        .unwrap();
    take_message(first, new.id());

    let ping = take_message(first, oldest.id());
    oldest
        .handle_message(later, first.id(), &ping, &AnyPeer)
        .unwrap();
    let answer = take_message(oldest, first.id());
    first
        .handle_message(later, oldest.id(), &answer, &AnyPeer)
        .unwrap();

    assert_eq!(Vec::from_iter(first.contacts()), [second.id(), oldest.id()]);
}

#[test]
fn a_contact_gives_way_to_the_newest_router_after_two_failures() {
    let mut network = one_bucket(without_refresh());
    for node in 1..5 {
        greet(&mut network, node);
    }
    network.asleep.extend(1..10);
    let failing = network.nodes[1].id();

    network.call(0, |core, now| core.handle_unreachable(now, failing));
    assert_eq!(contacts_of_first(&network), [1, 2].into());

    network.call(0, |core, now| core.handle_unreachable(now, failing));
    assert_eq!(contacts_of_first(&network), [2, 4].into());
}

#[test]
fn an_outage_of_the_own_uplink_empties_no_bucket() {
    let mut network = Network::filled(60, Config::default(), 2);
    let contacts = contacts_of_first(&network);

    network.asleep.extend(1..60);
    network.run_for(Duration::from_hours(5));
    assert_eq!(contacts_of_first(&network), contacts);

    network.asleep.clear();
    let key = network.random_key();
    assert_eq!(
        network.find_nodes(0, key).result.nearest,
        network.nearest(key, 0)
    );
}

#[test]
fn refreshes_replace_the_contacts_that_have_left() {
    let mut network = Network::joined(40, Config::default(), 3);

    network.asleep.extend(1..10);
    network.run_for(Duration::from_hours(4));

    for _ in 0..20 {
        let asker = network.random_running();
        let key = network.random_key();
        let found = network.find_nodes(asker, key).result.nearest;
        assert_eq!(found, network.nearest(key, asker));
    }
}

#[test]
fn a_client_announces_and_looks_up_but_is_in_no_bucket() {
    let mut network = Network::filled(30, without_refresh(), 4);
    let id = network.random_id();
    let client = network.join(id, Mode::Client);

    network.announce(client, id.into());
    let result = network.find_providers(0, id.into()).result;

    assert_eq!(result.providers[0].id, id);
    assert!(
        network
            .nodes
            .iter()
            .all(|core| core.contacts().all(|it| it != id))
    );
    assert_eq!(network.nodes[client].counters().refusals_sent, 0);
}

#[test]
fn a_router_that_becomes_a_client_leaves_the_bucket_with_its_first_refusal() {
    let mut network = one_bucket(without_refresh());
    greet(&mut network, 1);
    network.nodes[1].set_mode(Mode::Client);

    let key = network.random_key();
    assert_eq!(network.find_nodes(0, key).result.nearest, []);

    assert_eq!(contacts_of_first(&network), [].into());
    assert_eq!(network.nodes[0].counters().refusals_received, 1);
}

#[test]
fn an_idle_node_without_refreshes_has_no_timer() {
    let network = Network::joined(20, without_refresh(), 5);

    assert!(
        network
            .nodes
            .iter()
            .all(|core| core.poll_timeout().is_none())
    );
}
