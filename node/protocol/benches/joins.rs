//! Measures the processor time that a change of one member costs each other member.
//!
//! Run it with `cargo bench -p meshwork-protocol --bench joins`. One laptop's core gets the list of
//! a mesh with three servers, and then the gossip of single joins and restarts. There is no network
//! and no disk. An optional argument after `--` is the number of members.
#![expect(
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "a program that prints a table, and stops where it cannot go on"
)]

use std::sync::Arc;
use std::time::{Duration, Instant};

use meshwork_crdt::{Merges, ReplicaId};
use meshwork_membership::{Claim, MemberRole, Message, Meta, NodeId, Purpose, State, Time};
use meshwork_protocol::{Class, Clock, Node, NodeConfig, NodeSetup, Output, roles};
use meshwork_sync::internals::MemoryStore;
use meshwork_sync::{Origin, Terms};

const SERVERS: u64 = 3;
/// The member whose core is measured.
const ME: u64 = SERVERS;
const ROUNDS: u64 = 21;
const CLOCK: Clock = Clock {
    now: Time::ZERO,
    wall_ms: 1_800_000_000_000,
};

struct Laptop {
    node: Node,
    store: Arc<MemoryStore>,
}

fn main() {
    let chosen = std::env::args().find_map(|argument| argument.parse().ok());
    let sizes = chosen.map_or(vec![100, 1_000, 10_000], |members| vec![members]);

    println!("members   a laptop joins   a member restarts   (medians of {ROUNDS})");
    for members in sizes {
        let mut laptop = Laptop::among(members);
        let join = median(|round| laptop.hear(vec![alive(members + round, 0)]));
        let restart = median(|round| laptop.hear(vec![alive(ME + 1 + round, 1)]));

        let known = laptop.node.placement().nodes().count() as u64;
        assert_eq!(known, members + ROUNDS, "the core has accepted all joins");
        println!("{members:>7}   {join:>14.2?}   {restart:>17.2?}");
    }
}

impl Laptop {
    fn among(members: u64) -> Self {
        let setup = NodeSetup {
            id: id(ME),
            meta: meta(ME, 0),
            replica: ReplicaId::from_bytes(meta(ME, 0).replica),
            mesh_key: [7; 32],
            origin: Origin::Founder,
            founder: id(ME),
            config: NodeConfig::default(),
            merges: Merges::default(),
            seeds: [].into(),
            random_seed: 1,
        };
        let store = Arc::new(MemoryStore::default());
        let node = Node::open(setup, store.clone(), CLOCK.now).unwrap();
        let mut laptop = Self { node, store };

        laptop.hear((0..SERVERS).map(|number| alive(number, 0)).collect());
        for server in 0..SERVERS {
            let node = &mut laptop.node;
            node.handle_connected(CLOCK.now, id(server), Terms::NEWEST, 0);
        }

        let others = Vec::from_iter((ME + 1..members).map(|number| alive(number, 0)));
        for claims in others.chunks(1_000) {
            laptop.hear(claims.to_vec());
        }
        laptop
    }

    /// Returns the time in which the core handles some gossip, with all of its outputs.
    fn hear(&mut self, claims: Vec<Claim>) -> Duration {
        let purpose = Purpose::Gossip;
        let frame = Message { purpose, claims }.encode();

        let begun = Instant::now();
        let taken = self.node.handle_frame(CLOCK, id(0), Class::Gossip, &frame);
        taken.unwrap();
        while let Some(output) = self.node.poll_output() {
            if let Output::Store { id, batch } = output {
                self.store.commit(&batch);
                self.node.handle_stored(CLOCK.now, id);
            }
        }
        begun.elapsed()
    }
}

fn median(measure: impl FnMut(u64) -> Duration) -> Duration {
    let mut times = Vec::from_iter((0..ROUNDS).map(measure));
    times.sort_unstable();
    times.swap_remove(times.len() / 2)
}

fn id(number: u64) -> NodeId {
    NodeId::from_bytes(*blake3::hash(&number.to_be_bytes()).as_bytes())
}

/// The claim of a member after some restarts.
fn alive(number: u64, restarts: u64) -> Claim {
    Claim {
        id: id(number),
        incarnation: restarts,
        state: State::Alive,
        gone_secs: 0,
        accusers: Vec::new(),
        described: 0,
        meta: Some(meta(number, restarts)),
    }
}

fn meta(number: u64, instance: u64) -> Meta {
    let mut meta = Meta {
        name: format!("member-{number}"),
        addresses: vec![format!("member-{number}.example:7117")],
        zone: String::new(),
        weight: 64,
        roles: roles::STORAGE,
        wire_min: meshwork_sync::WIRE_VERSION,
        wire_max: meshwork_sync::WIRE_VERSION,
        instance,
        replica: (number + 1).to_be_bytes(),
    };

    let protocol = Terms::NEWEST.version.to_string();
    meta.set_field(Meta::RELEASE, "0.4.0").unwrap();
    meta.set_field(Meta::PROTOCOL, &protocol).unwrap();
    if number < SERVERS {
        meta.roles |= roles::VOTER;
        meta.set_role(MemberRole::Server).unwrap();
    }
    meta
}
