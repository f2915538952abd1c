//! One router with messages as bytes: rejections, refusals, and the rules of the driver.

use meshwork_dht::kademlia::{
    AnyPeer, Config, Kademlia, MESSAGE_BYTES_MAX, Mode, Output, PeerRules, RecordKey, RejectMessage,
};
use meshwork_membership::{NodeId, Time};

use crate::without_refresh;

const NOW: Time = Time::ZERO;

// The first bytes of the messages. The tests in `message.rs` pin the encoding.
const FIND_NODES: u8 = 1;
const FIND_PROVIDERS: u8 = 2;
const ANNOUNCE: u8 = 3;
const WITHDRAW: u8 = 4;
const DONE: u8 = 5;
const NEAREST: u8 = 6;
const REFUSED: u8 = 7;

fn id(byte: u8) -> NodeId {
    NodeId::from_bytes([byte; 32])
}

fn router(config: Config) -> Kademlia {
    Kademlia::new(id(0), Mode::Router, config, 1, NOW)
}

/// Returns request 9 of a client, which enters no bucket and so is not named as a router.
fn request(kind: u8, key: u8) -> Vec<u8> {
    [&[kind, 9, 1, 0][..], &[key; 32]].concat()
}

/// Returns the bytes of the answer to a request, and the nodes that it names.
fn ask(
    core: &mut Kademlia,
    from: u8,
    request: &[u8],
    rules: &impl PeerRules,
) -> (Vec<u8>, Vec<NodeId>) {
    core.handle_message(NOW, id(from), request, rules).unwrap();

    let Some(Output::Send { to, message, named }) = core.poll_output() else {
        panic!("the request has no answer");
    };
    assert_eq!(to, id(from));
    assert_eq!(core.poll_output(), None);
    (message, named)
}

fn announce(core: &mut Kademlia, from: u8, key: u8) -> Vec<u8> {
    ask(core, from, &request(ANNOUNCE, key), &AnyPeer).0
}

fn providers(core: &mut Kademlia, key: u8) -> Vec<NodeId> {
    ask(core, 99, &request(FIND_PROVIDERS, key), &AnyPeer).1
}

#[test]
fn a_node_announces_and_withdraws_only_itself() {
    let mut core = router(without_refresh());
    announce(&mut core, 1, 42);

    let with_other = [request(ANNOUNCE, 42), vec![3; 32]].concat();
    let rejected = core.handle_message(NOW, id(2), &with_other, &AnyPeer);
    assert_eq!(rejected, Err(RejectMessage::Malformed));

    let withdrawal = [&[WITHDRAW][..], &[42; 32]].concat();
    core.handle_message(NOW, id(2), &withdrawal, &AnyPeer)
        .unwrap();
    assert_eq!(providers(&mut core, 42), [id(1)]);

    // A copy of another node's message announces the node that sends the copy.
    announce(&mut core, 2, 42);
    core.handle_message(NOW, id(1), &withdrawal, &AnyPeer)
        .unwrap();
    assert_eq!(providers(&mut core, 42), [id(2)]);
}

#[test]
fn each_refusal_names_its_reason() {
    let mut config = without_refresh();
    config.records_per_provider_max = 1;
    config.providers_per_key_max = 1;
    config.records_max = 2;
    let mut core = router(config);

    assert_eq!(announce(&mut core, 1, 41), [DONE, 9]);
    assert_eq!(announce(&mut core, 1, 42), [REFUSED, 9, 1]);
    assert_eq!(announce(&mut core, 2, 41), [REFUSED, 9, 2]);
    assert_eq!(announce(&mut core, 2, 42), [DONE, 9]);
    assert_eq!(announce(&mut core, 3, 43), [REFUSED, 9, 3]);
    assert_eq!(announce(&mut core, 1, 41), [DONE, 9]);
    assert_eq!(core.stored_records(), 2);

    core.set_mode(Mode::Client);
    assert_eq!(announce(&mut core, 1, 41), [REFUSED, 9, 0]);
    assert_eq!(core.stored_records(), 0);
    assert_eq!(core.counters().refusals_sent, 4);
}

#[test]
fn a_bad_message_is_rejected_with_its_reason_and_leaves_the_request_open() {
    let mut core = router(without_refresh());
    core.add_contact(NOW, id(1));
    core.find_nodes(NOW, id(42).into()).unwrap();
    core.handle_timeout(NOW, &AnyPeer);

    let Some(Output::Send { message, .. }) = core.poll_output() else {
        panic!("the lookup sends no request");
    };
    let (number, _) = postcard::take_from_bytes::<u64>(&message[1..]).unwrap();
    let answer = |kind: u8, number: u64, rest: &[u8]| {
        [postcard::to_vec(&(kind, number)).unwrap(), rest.to_vec()].concat()
    };

    let good = answer(NEAREST, number, &[0, 0]);
    let bytes = MESSAGE_BYTES_MAX + 1;
    let long_list = [&[33][..], &[5; 33 * 32], &[0]].concat();
    let with_provider = [&[0, 1][..], &[5; 32], &[0]].concat();

    for (from, message, reason) in [
        (1, vec![], RejectMessage::Malformed),
        (1, answer(NEAREST, number, &[0]), RejectMessage::Malformed),
        (1, vec![200], RejectMessage::UnknownKind { kind: 200 }),
        (1, vec![NEAREST; bytes], RejectMessage::TooLarge { bytes }),
        (
            1,
            answer(NEAREST, number, &long_list),
            RejectMessage::ListTooLong { entries: 33 },
        ),
        (
            1,
            answer(NEAREST, number + 1, &[0, 0]),
            RejectMessage::Unsolicited,
        ),
        (2, good.clone(), RejectMessage::WrongSender),
        (1, answer(DONE, number, &[]), RejectMessage::WrongAnswer),
        (1, answer(REFUSED, number, &[3]), RejectMessage::WrongAnswer),
        (
            1,
            answer(NEAREST, number, &with_provider),
            RejectMessage::WrongAnswer,
        ),
        (0, good.clone(), RejectMessage::FromSelf),
    ] {
        assert_eq!(
            core.handle_message(NOW, id(from), &message, &AnyPeer),
            Err(reason)
        );
        assert_eq!(core.poll_output(), None);
    }
    assert_eq!(core.counters().messages_rejected, 11);
    assert_eq!(Vec::from_iter(core.contacts()), [id(1)]);

    core.handle_message(NOW, id(1), &good, &AnyPeer).unwrap();
    assert!(matches!(core.poll_output(), Some(Output::Finished { .. })));

    let repeated = core.handle_message(NOW, id(1), &good, &AnyPeer);
    assert_eq!(repeated, Err(RejectMessage::Unsolicited));
}

/// Node 1 may not route, node 2 is down, and only node 9 may learn of the provider 3.
struct Restrictions;

impl PeerRules for Restrictions {
    fn may_route(&self, node: NodeId) -> bool {
        node != id(1)
    }

    fn is_running(&self, node: NodeId) -> bool {
        node != id(2)
    }

    fn may_learn(&self, asker: NodeId, provider: NodeId, _key: RecordKey) -> bool {
        provider != id(3) || asker == id(9)
    }
}

#[test]
fn answers_name_only_the_routers_that_the_rules_allow() {
    let mut core = router(without_refresh());
    for byte in 1..=3 {
        core.add_contact(NOW, id(byte));
    }

    let (_, named) = ask(&mut core, 8, &request(FIND_NODES, 42), &Restrictions);

    assert_eq!(named, [id(3)]);
}

#[test]
fn answers_name_only_the_providers_that_the_rules_allow() {
    let mut core = router(without_refresh());
    announce(&mut core, 2, 42);
    announce(&mut core, 3, 42);
    let question = request(FIND_PROVIDERS, 42);

    assert_eq!(ask(&mut core, 8, &question, &Restrictions).1, []);
    assert_eq!(ask(&mut core, 9, &question, &Restrictions).1, [id(3)]);
}
