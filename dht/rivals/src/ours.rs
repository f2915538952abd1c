//! The cores of Meshwork, with one queue for all messages.

use std::collections::{BTreeMap, VecDeque};

use meshwork_dht::kademlia::{AnyPeer, Config, Kademlia, LookupResult, Mode, Output, RecordKey};
use meshwork_membership::{NodeId, Time};

use crate::world::{ALPHA, World, key_bytes, position_of};
use crate::{Library, Lookup};

const NOW: Time = Time::ZERO;

pub struct Ours {
    /// A stopped node is `None`.
    nodes: Vec<Option<Kademlia>>,
    numbers: BTreeMap<NodeId, usize>,
}

impl Library for Ours {
    const NAME: &str = "Meshwork";

    fn new(world: &World) -> Self {
        let mut config = Config::default();
        config.k = world.k;
        config.alpha = ALPHA;

        let ids = Vec::from_iter(world.positions.iter().copied().map(NodeId::from_bytes));
        let mut nodes = Vec::new();
        for (id, contacts) in ids.iter().zip(&world.contacts) {
            let mut core = Kademlia::new(*id, Mode::Router, config.clone(), 1, NOW);
            for contact in contacts {
                core.add_contact(NOW, ids[*contact]);
            }
            nodes.push(Some(core));
        }

        let numbers = ids.into_iter().zip(0..).collect();
        Self { nodes, numbers }
    }

    fn announce(&mut self, node: usize, key: usize) {
        let announced = self.core(node).announce(NOW, record_key(key));
        announced.expect("a node has few keys");
        self.run(node);
    }

    fn stop(&mut self, node: usize) {
        self.nodes[node] = None;
    }

    fn find_nodes(&mut self, node: usize, key: usize) -> Lookup {
        let started = self.core(node).find_nodes(NOW, record_key(key));
        started.expect("no other lookup runs");
        let result = self.run(node).expect("the lookup ends");

        Lookup {
            found: result.nearest.iter().map(|id| self.numbers[id]).collect(),
            requests: result.requests,
        }
    }

    fn find_providers(&mut self, node: usize, key: usize) -> Lookup {
        let started = self.core(node).find_providers(NOW, record_key(key));
        started.expect("no other lookup runs");
        let result = self.run(node).expect("the lookup ends");

        Lookup {
            found: result
                .providers
                .iter()
                .map(|it| self.numbers[&it.id])
                .collect(),
            requests: result.requests,
        }
    }
}

impl Ours {
    fn core(&mut self, node: usize) -> &mut Kademlia {
        self.nodes[node].as_mut().expect("the node runs")
    }

    /// Carries all messages that follow from a command, and returns the result of its lookup.
    fn run(&mut self, first: usize) -> Option<LookupResult> {
        let mut queue = VecDeque::new();
        let mut finished = None;
        let mut active = first;

        loop {
            let core = self.core(active);
            core.handle_timeout(NOW, &AnyPeer);
            while let Some(output) = core.poll_output() {
                match output {
                    Output::Send { to, message, .. } => queue.push_back((core.id(), to, message)),
                    Output::Finished { result, .. } => finished = Some(result),
                    _ => {}
                }
            }

            let Some((from, to, message)) = queue.pop_front() else {
                return finished;
            };
            active = self.numbers[&to];
            if let Some(receiver) = &mut self.nodes[active] {
                let handled = receiver.handle_message(NOW, from, &message, &AnyPeer);
                handled.expect("all nodes are correct");
            } else {
                active = self.numbers[&from];
                self.core(active).handle_unreachable(NOW, to);
            }
        }
    }
}

fn record_key(key: usize) -> RecordKey {
    RecordKey::from_bytes(position_of(key_bytes(key)))
}
