//! Tests with two or three cores, for which the test moves the messages itself.

use core::time::Duration;
use std::collections::VecDeque;

use meshwork_membership::{
    Claim, Config, Event, Membership, Message, NodeId, Output, Purpose, RejectMessage, State, Time,
};

use crate::sim::{id, meta};

/// A core, and its outputs since the last check.
struct Node {
    core: Membership,
    sent: Vec<(NodeId, Message)>,
    events: Vec<Event>,
    /// The members that the core has stored on disk.
    kept: Vec<NodeId>,
}

impl Node {
    fn new(n: usize) -> Self {
        let core = Membership::new(id(n), meta(n, 1), 0, Config::lan(), n as u64, Time::ZERO);
        let mut node = Self {
            core: core.unwrap(),
            sent: vec![],
            events: vec![],
            kept: vec![],
        };
        node.drain();
        node
    }

    fn drain(&mut self) {
        self.sent.clear();
        self.events.clear();
        self.kept.clear();
        while let Some(output) = self.core.poll_output() {
            match output {
                Output::Send { to, message } => {
                    self.sent.push((to, Message::decode(&message).unwrap()));
                }
                Output::Event(event) => self.events.push(event),
                Output::Remember(member) => self.kept.push(member.id),
                Output::ForgetRemembered(_) | _ => {}
            }
        }
    }

    fn take(&mut self, now: Time, from: usize, message: &Message) -> Result<(), RejectMessage> {
        let result = self.core.handle_message(now, id(from), &message.encode());
        self.drain();
        result
    }

    /// Accepts a claim from a peer.
    fn hear(&mut self, now: Time, from: usize, claim: Claim) {
        self.take(now, from, &gossip(vec![claim])).unwrap();
    }

    /// Runs until `end`, and returns the pings that were sent.
    fn run_until(&mut self, end: Time) -> Vec<(Time, NodeId, u64)> {
        let mut pings = Vec::new();
        let mut events = Vec::new();
        while let Some(at) = self.core.poll_timeout().filter(|at| *at <= end) {
            self.core.handle_timeout(at);
            self.drain();
            events.append(&mut self.events);
            for (to, message) in &self.sent {
                if let Purpose::Ping { sequence } = message.purpose {
                    pings.push((at, *to, sequence));
                }
            }
        }
        self.events = events;
        pings
    }

    fn state(&self, of: usize) -> State {
        self.core.member(id(of)).unwrap().state
    }
}

fn claim(n: usize, incarnation: u64, state: State) -> Claim {
    Claim {
        id: id(n),
        incarnation,
        state,
        gone_secs: 0,
        accusers: vec![],
        described: 0,
        meta: (state == State::Alive).then(|| meta(n, 1)),
    }
}

const fn message(purpose: Purpose, claims: Vec<Claim>) -> Message {
    Message { purpose, claims }
}

const fn gossip(claims: Vec<Claim>) -> Message {
    message(Purpose::Gossip, claims)
}

const fn ack(sequence: u64) -> Message {
    let coordinate = None;
    let purpose = Purpose::Ack {
        sequence,
        coordinate,
    };
    message(purpose, vec![])
}

const START: Time = Time(1_000);

/// Creates a node that knows this many members at incarnation 5, from member 1 on.
fn knowing(members: usize) -> Node {
    let mut node = Node::new(0);
    for n in 1..=members {
        node.hear(START, n, claim(n, 5, State::Alive));
    }
    node
}

#[test]
fn who_seeks_the_list_has_it_from_one_who_has_it_and_not_from_those_who_speak_first() {
    let mut node = Node::new(0);
    node.core.seek_list();
    // A member that is alone as well contacts the node first, and sends the few members that it
    // knows.
    node.hear(START, 1, claim(1, 0, State::Alive));
    let asks_for_all =
        |message: &Message| matches!(message.purpose, Purpose::ExchangeAsk { known: 0, .. });
    assert!(node.sent.iter().any(|(_, message)| asks_for_all(message)));
    let part = vec![claim(1, 0, State::Alive), claim(2, 0, State::Alive)];
    node.take(START, 1, &message(Purpose::ExchangePart, part))
        .unwrap();
    assert!(!node.core.has_list());
    node.core.join(START, id(2));
    node.drain();
    let whole = vec![claim(2, 0, State::Alive), claim(3, 0, State::Alive)];
    node.take(START, 2, &message(Purpose::ExchangeAnswer, whole))
        .unwrap();
    assert!(node.core.has_list() && node.events.contains(&Event::Listed));
}

#[test]
fn who_has_no_list_passes_none_on_and_makes_do_after_20_seconds() {
    let mut node = Node::new(0);
    node.core.seek_list();
    let ask = Purpose::ExchangeAsk { sum: 0, known: 0 };
    let ask = message(ask, vec![claim(1, 0, State::Alive)]);
    node.take(START, 1, &ask).unwrap();
    let sends = |node: &Node, purpose| node.sent.iter().any(|(_, m)| m.purpose == purpose);
    assert!(sends(&node, Purpose::ExchangePart) && !sends(&node, Purpose::ExchangeAnswer));
    node.run_until(START + Duration::from_secs(19));
    assert!(!node.core.has_list());
    node.run_until(START + Duration::from_secs(21));
    assert!(node.core.has_list() && node.events.contains(&Event::Listed));
}

#[test]
fn who_has_just_joined_waits_for_one_who_knows_the_mesh() {
    let mut node = Node::new(0);
    node.core.await_list();
    node.hear(START, 1, claim(1, 0, State::Alive));
    for n in 2..9 {
        node.hear(START, n, claim(n, 0, State::Alive));
    }
    let late = START + Duration::from_secs(3_600);
    node.run_until(late);
    assert!(!node.core.has_list());
    // The first members that the node has met have no list either. The node continues to ask them.
    node.sent.clear();
    node.hear(late, 9, claim(9, 0, State::Alive));
    let asks = |(to, message): &(_, Message)| {
        *to == id(9) && matches!(message.purpose, Purpose::ExchangeAsk { known: 0, .. })
    };
    assert!(node.sent.iter().any(asks));
    let list = vec![claim(1, 0, State::Alive), claim(2, 0, State::Alive)];
    let answer = message(Purpose::ExchangeAnswer, list);
    node.take(late, 9, &answer).unwrap();
    assert!(node.core.has_list());
}

#[test]
fn an_ack_that_is_late_foreign_or_repeated_is_rejected_and_changes_nothing() {
    let mut node = knowing(2);
    let (at, target, sequence) = node.run_until(START + Duration::from_secs(1))[0];
    let (target, other) = if target == id(1) { (1, 2) } else { (2, 1) };
    let news = claim(3, 0, State::Alive);
    let ack = |sequence| Message {
        claims: vec![news.clone()],
        ..ack(sequence)
    };
    let request = message(Purpose::PingReqAck { sequence }, vec![news.clone()]);
    let refused = Err(RejectMessage::UnexpectedAck);
    assert_eq!(node.take(at, other, &ack(sequence)), refused);
    // The next few numbers belong to repetitions of the ping.
    assert_eq!(node.take(at, target, &ack(sequence + 100)), refused);
    assert_eq!(node.take(at, target, &request), refused);
    assert!(node.core.member(id(3)).is_none() && node.sent.is_empty());
    assert_eq!(node.take(at, target, &ack(sequence)), Ok(()));
    assert!(node.core.member(id(3)).is_some());
    assert_eq!(node.take(at, target, &ack(sequence)), refused);
}

#[test]
fn a_member_that_answers_is_not_suspected_and_one_that_does_not_is() {
    let mut node = knowing(2);
    let mut pings = node.run_until(START + Duration::from_millis(1_100));
    // A ping is repeated until it is answered.
    pings.dedup_by_key(|(_, target, _)| *target);
    for (at, target, sequence) in pings {
        let from = if target == id(1) { 1 } else { 2 };
        node.take(at, from, &ack(sequence)).unwrap();
        node.run_until(at + Duration::from_millis(1_050));
        assert_eq!(node.state(from), State::Alive);
        node.run_until(at + Duration::from_millis(2_500));
        assert_eq!(node.state(3 - from), State::Suspect);
    }
}

#[test]
fn a_failed_probe_accuses_nobody_who_was_heard_of_since() {
    let mut node = knowing(2);
    let (at, target, _) = node.run_until(START + Duration::from_secs(1))[0];
    let target = if target == id(1) { 1 } else { 2 };
    let newer = gossip(vec![claim(target, 6, State::Alive)]);
    node.take(at, 3 - target, &newer).unwrap();
    node.run_until(at + Duration::from_millis(1_010));
    let member = node.core.member(id(target)).unwrap();
    assert_eq!((member.incarnation, member.state), (6, State::Alive));
}

#[test]
fn a_suspect_is_told_first_and_a_refutation_cancels_the_timer() {
    let mut node = knowing(2);
    node.hear(START, 2, claim(1, 5, State::Suspect));
    assert_eq!(node.events, [Event::Suspected(id(1))]);
    assert_eq!(node.sent[0].0, id(1));
    assert_eq!(node.sent[0].1.claims[0].state, State::Suspect);
    let later = START + Duration::from_millis(100);
    node.hear(later, 2, claim(1, 6, State::Alive));
    assert_eq!(node.events, [Event::Recovered(id(1))]);
    // A new suspicion with enough accusers gets its full time, although the previous one would have
    // ended earlier.
    let again = START + Duration::from_millis(1_000);
    let accused = Claim {
        accusers: vec![8, 9],
        ..claim(1, 6, State::Suspect)
    };
    node.hear(again, 2, accused);
    node.run_until(again + Duration::from_millis(2_090));
    assert_eq!(node.state(1), State::Suspect);
    node.run_until(again + Duration::from_millis(2_110));
    assert_eq!(node.state(1), State::Down);
}

#[test]
fn an_accused_node_refutes_to_the_accuser_and_to_all() {
    let mut node = knowing(2);
    node.hear(START, 2, claim(0, 0, State::Suspect));
    assert_eq!(node.core.me().incarnation, 1);
    assert_eq!(node.events, [Event::Refuted { incarnation: 1 }]);
    let (to, reply) = &node.sent[0];
    assert_eq!(
        (*to, reply.claims[0].state, reply.claims[0].incarnation),
        (id(2), State::Alive, 1)
    );
}

#[test]
fn accusations_without_end_make_no_storm_and_are_all_refuted() {
    let mut node = knowing(2);
    let mut sent = 0;
    for ms in 0..1_000 {
        let now = START + Duration::from_millis(ms);
        let accusation = claim(0, node.core.me().incarnation, State::Suspect);
        node.hear(now, 2, accusation);
        sent += node.sent.len();
    }
    let incarnation = node.core.me().incarnation;
    assert!(incarnation <= 6, "{incarnation}");
    assert!(sent <= 10, "{sent}");
    let last = claim(0, node.core.me().incarnation, State::Suspect);
    let end = START + Duration::from_secs(1);
    node.hear(end, 2, last.clone());
    node.run_until(end + Duration::from_millis(400));
    assert!(node.core.me().incarnation > last.incarnation);
}

#[test]
fn a_refutation_that_nobody_is_there_to_hear_leaves_nothing_due() {
    let mut node = Node::new(0);
    for incarnation in [5, 6] {
        let accusation = gossip(vec![claim(0, incarnation, State::Suspect)]);
        // The sender is a stranger, which does not become a member by accusing others.
        node.take(START, 2, &accusation).ok();
    }
    let end = START + Duration::from_secs(1);
    node.core.handle_timeout(end);
    assert!(node.core.poll_timeout() > Some(end));
}

#[test]
fn one_word_of_death_is_an_accusation_and_two_shorten_the_time_to_half() {
    let mut node = knowing(2);
    let down = gossip(vec![claim(1, 5, State::Down)]);
    node.take(START, 2, &down).unwrap();
    assert_eq!(node.state(1), State::Suspect);
    node.take(START, 2, &down).unwrap();
    node.run_until(START + Duration::from_millis(1_100));
    assert_eq!(node.state(1), State::Suspect, "one peer twice is one peer");
    // Half of the time has passed long ago. The member is due at once, but this does not look like
    // a pause of the node.
    node.take(START + Duration::from_millis(1_800), 3, &down)
        .unwrap();
    node.run_until(START + Duration::from_millis(1_801));
    assert_eq!(node.state(1), State::Down);
}

#[test]
fn a_goodbye_is_believed_from_the_leaver_or_from_two() {
    let mut node = knowing(2);
    let left = gossip(vec![claim(1, 6, State::Left)]);
    node.take(START, 2, &left).unwrap();
    assert_eq!(node.state(1), State::Alive);
    assert_eq!(
        node.sent[0].0,
        id(1),
        "and the member is told what is said of it"
    );
    node.take(START, 3, &left).unwrap();
    assert_eq!(node.state(1), State::Left);
    node.hear(START, 2, claim(2, 6, State::Left));
    assert_eq!(node.state(2), State::Left);
}

#[test]
fn a_request_to_ping_a_stranger_is_refused() {
    let mut node = knowing(2);
    let purpose = Purpose::PingReq {
        sequence: 1,
        target: id(9),
    };
    let refused = node.take(START, 1, &message(purpose, vec![]));
    assert_eq!(refused, Err(RejectMessage::UnknownTarget { target: id(9) }));
    assert!(node.sent.is_empty());
}

#[test]
fn open_requests_are_bounded() {
    let mut node = knowing(2);
    let target = id(2);
    let ask = |sequence| message(Purpose::PingReq { sequence, target }, vec![]);
    let refused = (0..1_000).filter(|n| node.take(START, 1, &ask(*n)).is_err());
    assert_eq!(refused.count(), 1_000 - 256);
}

#[test]
fn an_impostor_that_outbids_is_reported_and_a_former_life_is_not() {
    let mut node = knowing(2);
    let other = |incarnation| Claim {
        meta: Some(meta(0, 99)),
        ..claim(0, incarnation, State::Alive)
    };
    let mut reported = 0;
    for round in 0..10 {
        let now = START + Duration::from_secs(round);
        node.hear(now, 2, other(node.core.me().incarnation));
        let impostor = node.events.contains(&Event::Impostor { instance: 99 });
        assert!(!impostor || round >= 3);
        reported += usize::from(impostor);
    }
    assert_eq!(reported, 1);
}

#[test]
fn a_differing_digest_makes_lists_be_compared_but_not_again_at_once() {
    let mut node = knowing(2);
    let differs = message(Purpose::Digest { sum: 1 }, vec![]);
    node.take(START, 1, &differs).unwrap();
    assert!(matches!(node.sent[0].1.purpose, Purpose::Sums { .. }));
    node.take(START, 1, &differs).unwrap();
    assert!(node.sent.is_empty());
    let ask = message(Purpose::ExchangeAsk { sum: 1, known: 0 }, vec![]);
    assert_eq!(node.take(START, 1, &ask), Err(RejectMessage::TooSoon));
    let later = START + Duration::from_secs(1);
    node.take(later, 1, &ask).unwrap();
    assert_eq!(node.sent[0].1.purpose, Purpose::ExchangeAnswer);
    assert_eq!(node.sent[0].1.claims.len(), 3);
}

#[test]
fn steps_of_a_comparison_that_are_out_of_turn_are_refused() {
    let mut node = knowing(2);
    let message = |purpose| message(purpose, vec![]);
    let have = message(Purpose::Have {
        buckets: u32::MAX,
        hashes: vec![],
    });
    let want = message(Purpose::Want { hashes: vec![1] });
    let refused = Err(RejectMessage::UnexpectedAck);
    assert_eq!(node.take(START, 1, &have), refused);
    assert_eq!(node.take(START, 1, &want), refused);
    let digest = message(Purpose::Digest { sum: 1 });
    node.take(START, 1, &digest).unwrap();
    assert_eq!(node.take(START, 2, &have), refused, "another one was asked");
    assert_eq!(node.take(START, 1, &have), Ok(()));
    let (_, answer) = &node.sent[0];
    assert!(matches!(answer.purpose, Purpose::Want { .. }));
    let about: Vec<_> = answer.claims.iter().map(|claim| claim.id).collect();
    assert!(about.contains(&id(0)) && about.contains(&id(2)) && about.len() == 2);
    assert_eq!(node.take(START, 1, &have), refused, "only once");
}

#[test]
fn of_two_that_ask_each_other_at_the_same_time_both_get_what_they_lack() {
    let mut nodes = [Node::new(0), Node::new(1)];
    for (at, known) in [(0, [1, 2, 3]), (1, [0, 3, 4])] {
        for n in known {
            let alive = gossip(vec![claim(n, 5, State::Alive)]);
            nodes[at].take(START, n, &alive).unwrap();
        }
    }
    let later = START + Duration::from_secs(10);
    let mut wires = VecDeque::new();
    for (from, to) in [(0, 1), (1, 0)] {
        nodes[from].core.join(later, id(to));
        nodes[from].drain();
        wires.extend(nodes[from].sent.drain(..).map(|(_, sent)| (from, to, sent)));
    }
    while let Some((from, to, message)) = wires.pop_front() {
        nodes[to].take(later, from, &message).ok();
        let answers = nodes[to].sent.drain(..);
        let answers = answers.filter(|(receiver, _)| *receiver == id(from));
        wires.extend(answers.map(|(_, sent)| (to, from, sent)));
    }
    assert!(nodes[0].core.member(id(4)).is_some() && nodes[1].core.member(id(2)).is_some());
}

#[test]
fn whoever_is_held_for_dead_and_is_in_reach_is_told_so() {
    let mut node = knowing(2);
    let dead = Claim {
        meta: Some(meta(3, 1)),
        ..claim(3, 5, State::Down)
    };
    node.hear(START, 2, dead);
    assert_eq!(node.state(3), State::Down);
    for n in 1..4 {
        node.core.handle_reachable(START, id(n));
    }
    node.drain();
    let [(to, told)] = &node.sent[..] else {
        panic!("{:?}", node.sent);
    };
    assert_eq!((*to, told.claims[0].state), (id(3), State::Down));
}

#[test]
fn somebody_new_is_on_disk_before_anything_rests_on_it() {
    let mut node = knowing(2);
    node.hear(START, 3, claim(3, 0, State::Alive));
    assert_eq!(node.kept, [id(3)]);
}

#[test]
fn who_has_just_joined_remembers_itself_only_once_it_has_the_list() {
    let mut node = Node::new(0);
    node.core.await_list();
    let alive = |n| claim(n, 0, State::Alive);
    node.hear(START, 1, alive(1));
    assert_eq!(node.kept, [id(1)]);
    let later = START + Duration::from_secs(5);
    node.core.handle_timeout(later);
    node.drain();
    assert_eq!(node.kept, []);
    node.core.join(later, id(1));
    let list = message(Purpose::ExchangeAnswer, vec![alive(1), alive(2)]);
    node.take(later, 1, &list).unwrap();
    assert_eq!(node.kept, [id(2), id(0)]);
}

fn accused(n: usize, incarnation: u64, accusers: &[u32]) -> Message {
    gossip(vec![Claim {
        accusers: accusers.to_vec(),
        ..claim(n, incarnation, State::Suspect)
    }])
}

#[test]
fn only_distinct_accusers_shorten_a_suspicion() {
    let least = Duration::from_millis(2_810);
    for (accusers, down) in [([7, 7, 7], false), ([7, 8, 9], true)] {
        let mut node = knowing(7);
        for (from, accuser) in [2, 3, 4].into_iter().zip(accusers) {
            node.take(START, from, &accused(1, 5, &[accuser])).unwrap();
        }
        // No member answers the pings of this node, so its own probes accuse members too. The test
        // removes those of member 1.
        let mut now = START;
        while now < START + least {
            now = now + Duration::from_millis(50);
            for (at, to, sequence) in node.run_until(now) {
                let n = (1..8).find(|n| id(*n) == to).unwrap();
                if n != 1 || !down {
                    node.take(at, n, &ack(sequence)).ok();
                }
            }
        }
        assert_eq!(node.state(1) == State::Down, down, "{accusers:?}");
    }
}

#[test]
fn whoever_answered_a_moment_ago_is_not_suspected_by_hearsay() {
    let mut node = knowing(7);
    let (at, target, sequence) = node.run_until(START + Duration::from_secs(1))[0];
    let n = (1..8).find(|n| id(*n) == target).unwrap();
    node.take(at, n, &ack(sequence)).unwrap();
    let other = if n == 2 { 3 } else { 2 };
    node.take(at, other, &accused(n, 5, &[7, 8, 9])).unwrap();
    assert_eq!(node.state(n), State::Alive);
    assert_eq!(node.sent[0].0, target, "but it is told");
    let later = at + Duration::from_millis(1_100);
    node.take(later, other, &accused(n, 5, &[7])).unwrap();
    assert_eq!(node.state(n), State::Suspect);
}

#[test]
fn a_late_accusation_does_not_kill_after_a_pause() {
    let mut node = knowing(7);
    node.take(START, 2, &accused(1, 5, &[7])).unwrap();
    // After a pause of a minute, all suspicions start again, even those that are confirmed now.
    let woken = START + Duration::from_secs(60);
    node.core.handle_timeout(woken);
    node.drain();
    node.take(woken, 3, &accused(1, 5, &[8, 9])).unwrap();
    node.run_until(woken + Duration::from_millis(1_000));
    assert_eq!(node.state(1), State::Suspect);
    node.hear(woken, 1, claim(1, 6, State::Alive));
    assert_eq!(node.state(1), State::Alive);
}

#[test]
fn a_relay_that_gets_no_answer_says_so_in_time() {
    let mut node = knowing(2);
    let (sequence, target) = (77, id(2));
    let ask = message(Purpose::PingReq { sequence, target }, vec![]);
    node.take(START, 1, &ask).unwrap();
    let mut nack = None;
    while let Some(at) = node.core.poll_timeout() {
        node.core.handle_timeout(at);
        node.drain();
        let said = |(to, message): &(NodeId, Message)| {
            *to == id(1) && message.purpose == Purpose::PingReqNack { sequence: 77 }
        };
        if node.sent.iter().any(said) {
            nack = Some(at);
            break;
        }
        assert!(at < START + Duration::from_secs(5));
    }
    let after = nack.unwrap().since(START);
    assert!(after <= Duration::from_millis(450), "{after:?}");
}

#[test]
fn a_refutation_carries_a_hash_instead_of_metadata_and_who_knows_others_asks() {
    let mut node = knowing(2);
    let described = meta(1, 1).hash();
    let brief = |described| Claim {
        meta: None,
        described,
        ..claim(1, 9, State::Alive)
    };
    node.hear(START, 2, brief(described));
    assert_eq!(node.core.member(id(1)).unwrap().incarnation, 9);
    let other = Claim {
        incarnation: 10,
        ..brief(described ^ 1)
    };
    node.hear(START, 2, other);
    assert_eq!(node.core.member(id(1)).unwrap().incarnation, 9);
    assert_eq!(node.sent[0].0, id(1), "the member itself is asked");
}

#[test]
fn a_founder_stores_its_own_entry_no_later_than_its_first_member() {
    let mut founder = Node::new(0);
    founder.hear(START, 1, claim(1, 0, State::Alive));
    assert_eq!(founder.kept, [id(0), id(1)]);
}
