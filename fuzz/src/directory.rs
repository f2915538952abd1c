//! Whole nodes with hostile frames of the directory: routing messages, and excerpts of the list.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use meshwork_crdt::{Merges, ReplicaId};
use meshwork_membership::{Claim, MemberRole, Message, Meta, NodeId, Purpose, State, Time};
use meshwork_protocol::internals::{is_directory_frame, offer_folders};
use meshwork_protocol::{
    Class, Clock, Node, NodeConfig, NodeSetup, Output, RejectDirectory, RejectFrame, roles,
};
use meshwork_sync::internals::MemoryStore;
use meshwork_sync::{Grant, Origin, Prefix, Right, Terms};

use crate::pieces;

const FRAMES_MAX: usize = 16;

// Only the host and its guest have a core.
const HOST: u8 = 0;
const GUEST: u8 = 1;
const ADMINISTRATOR: u8 = 2;
/// The limited member of another customer.
const CUSTOMER: u8 = 3;

/// The sender and the receiver for each first byte of a piece.
const ROUTES: [(u8, u8); 6] = [
    (GUEST, HOST),
    (HOST, GUEST),
    (ADMINISTRATOR, HOST),
    (ADMINISTRATOR, GUEST),
    (CUSTOMER, HOST),
    (CUSTOMER, GUEST),
];

/// The first byte of each frame of the directory.
const FRAME_VERSION: u8 = 0xc2;

/// Each piece is the number of a route, and a frame without its first byte.
///
/// For any frames, a host and its guest do bounded work, and can read each other's frames. Only an
/// administrator changes a member list with such a frame, and only the partial list of the guest.
pub fn directory_frame(bytes: &[u8]) {
    let mut pair = HostAndGuest::new();

    for piece in pieces::split(bytes).take(FRAMES_MAX) {
        let Some((route, body)) = piece.split_first() else {
            continue;
        };
        let (from, to) = ROUTES[usize::from(*route) % ROUTES.len()];
        let frame = [&[FRAME_VERSION], body].concat();

        let clock = pair.clock();
        let node = &mut pair.nodes[usize::from(to)];
        let before = members(node);
        let may_change = to == GUEST && node.grants_of(id(from)).is_none() && from != CUSTOMER;

        // The node may refuse the frame.
        node.handle_frame(clock, id(from), Class::Data, &frame).ok();
        assert!(
            may_change || members(node) == before,
            "the list has changed"
        );

        pair.run_for(Duration::from_millis(150));
    }
}

/// Returns the frames of the directory that the two nodes exchange at their start.
pub fn seeds() -> Vec<Vec<u8>> {
    let recorded = HostAndGuest::new().recorded;

    // The byte after the route is the kind of the frame.
    let kinds = BTreeSet::from_iter(recorded.iter().map(|piece| piece[1]));
    assert_eq!(kinds.len(), 4, "each kind of frame has a seed: {kinds:?}");

    let of_kind = |kind: u8| {
        let chosen = recorded.iter().filter(|piece| piece[1] == kind);
        pieces::join(chosen.map(Vec::as_slice).take(FRAMES_MAX))
    };
    kinds.into_iter().map(of_kind).collect()
}

struct HostAndGuest {
    nodes: [Node; 2],
    stores: [Arc<MemoryStore>; 2],
    now: Time,
    /// The frames of the directory between the two nodes, as pieces of an input.
    recorded: Vec<Vec<u8>>,
}

impl HostAndGuest {
    fn new() -> Self {
        let stores = [Arc::default(), Arc::default()];
        let mut pair = Self {
            nodes: [HOST, GUEST].map(|number| open(number, &stores[usize::from(number)])),
            stores,
            now: Time::ZERO,
            recorded: Vec::new(),
        };
        let clock = pair.clock();
        let [host, guest] = &mut pair.nodes;

        for (member, name) in [(GUEST, "own/"), (CUSTOMER, "other/")] {
            let write = Grant {
                right: Right::Write,
                within: Some(prefix(name)),
            };
            let limited = host.limit_member(clock, id(member), Some(&[write, Grant::PARTIAL_LIST]));
            limited.expect("the founder may limit members");
        }

        host.handle_connected(clock.now, id(GUEST), Terms::NEWEST, 0);
        guest.handle_connected(clock.now, id(HOST), Terms::NEWEST, 0);
        offer_folders(guest, clock.now, &[prefix("own/")].into());
        pair.run_for(Duration::from_secs(2));

        // New members change the excerpt of the guest.
        let clock = pair.clock();
        let gossip = Message {
            purpose: Purpose::Gossip,
            claims: [ADMINISTRATOR, CUSTOMER].map(alive).to_vec(),
        };
        let [host, _] = &mut pair.nodes;
        let heard = host.handle_frame(clock, id(ADMINISTRATOR), Class::Gossip, &gossip.encode());
        heard.expect("the gossip is sound");
        pair.run_for(Duration::from_secs(1));

        let [_, guest] = &pair.nodes;
        assert_eq!(members(guest), [id(HOST), id(ADMINISTRATOR)].into());
        pair
    }

    fn clock(&self) -> Clock {
        Clock {
            now: self.now,
            wall_ms: 1_800_000_000_000 + self.now.0 / 1_000,
        }
    }

    fn run_for(&mut self, duration: Duration) {
        let end = self.now + duration;

        for _ in 0..1_000 {
            self.exchange();

            let due = self.nodes.iter().filter_map(Node::poll_timeout).min();
            let Some(due) = due.filter(|at| *at <= end) else {
                self.now = end;
                return;
            };
            self.now = self.now.max(due);
            for node in &mut self.nodes {
                node.handle_timeout(self.now);
            }
        }
        panic!("a node asks to be called again without end");
    }

    /// Carries out the outputs of both nodes. Frames to other members are lost.
    fn exchange(&mut self) {
        let mut busy = VecDeque::from([HOST, GUEST]);
        let mut outputs = 0;

        while let Some(at) = busy.pop_front() {
            while let Some(output) = self.nodes[usize::from(at)].poll_output() {
                outputs += 1;
                assert!(outputs < 10_000, "the nodes never become idle");

                match output {
                    Output::Store { id, batch } => {
                        self.stores[usize::from(at)].commit(&batch);
                        self.nodes[usize::from(at)].handle_stored(self.now, id);
                    }
                    Output::Send { to, class, frame } if to == id(1 - at) => {
                        self.carry(at, class, &frame);
                        busy.push_back(1 - at);
                    }
                    _ => {}
                }
            }
        }
    }

    fn carry(&mut self, from: u8, class: Class, frame: &[u8]) {
        let clock = self.clock();
        let receiver = &mut self.nodes[usize::from(1 - from)];
        let result = receiver.handle_frame(clock, id(from), class, frame);

        if class != Class::Gossip && is_directory_frame(frame) {
            let is_malformed = matches!(
                result,
                Err(RejectFrame::Directory(RejectDirectory::Malformed))
            );
            assert!(!is_malformed, "the nodes can read each other's frames");

            let route = u8::from(from == HOST);
            self.recorded.push([&[route], &frame[1..]].concat());
        }
    }
}

fn open(number: u8, store: &Arc<MemoryStore>) -> Node {
    let is_founder = number == HOST;
    let setup = NodeSetup {
        id: id(number),
        meta: meta(number),
        replica: ReplicaId::from_bytes(meta(number).replica),
        mesh_key: [7; 32],
        origin: if is_founder {
            Origin::Founder
        } else {
            Origin::Joiner
        },
        founder: id(HOST),
        config: NodeConfig::default(),
        merges: Merges::default(),
        seeds: (!is_founder)
            .then(|| (id(HOST), meta(HOST).addresses))
            .into_iter()
            .collect(),
        random_seed: number.into(),
    };
    Node::open(setup, store.clone(), Time::ZERO).expect("the store is empty")
}

fn members(node: &Node) -> BTreeSet<NodeId> {
    node.members().map(|member| member.id).collect()
}

fn prefix(name: &str) -> Prefix {
    name.parse().expect("the prefix is valid")
}

fn id(number: u8) -> NodeId {
    NodeId::from_bytes([number + 1; 32])
}

fn alive(number: u8) -> Claim {
    Claim {
        id: id(number),
        incarnation: 0,
        state: State::Alive,
        gone_secs: 0,
        accusers: Vec::new(),
        described: 0,
        meta: Some(meta(number)),
    }
}

fn meta(number: u8) -> Meta {
    let mut meta = Meta {
        name: format!("member-{number}"),
        addresses: vec![format!("member-{number}.example:7117")],
        weight: 64,
        wire_min: meshwork_sync::WIRE_VERSION,
        wire_max: meshwork_sync::WIRE_VERSION,
        replica: [number + 1; 8],
        ..Meta::default()
    };

    let protocol = Terms::NEWEST.version.to_string();
    meta.set_field(Meta::PROTOCOL, &protocol)
        .expect("the field fits");
    if number == HOST || number == ADMINISTRATOR {
        meta.roles = roles::STORAGE;
        meta.set_role(MemberRole::Server).expect("the field fits");
    }
    meta
}
