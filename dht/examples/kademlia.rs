//! A laptop finds the provider of a file among 200 routers, of which it knows only one.
//!
//! `cargo run -p meshwork-dht --example kademlia`

#![expect(clippy::print_stdout, reason = "an example that shows its results")]

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;

use meshwork_dht::kademlia::{AnyPeer, Config, Kademlia, Mode, Output, RecordKey};
use meshwork_membership::{NodeId, Time};

/// Messages arrive at once here, so time can stand still. A real driver passes its clock.
const NOW: Time = Time::ZERO;

fn main() -> Result<(), Box<dyn Error>> {
    let mut network = Network::default();
    for number in 0..200 {
        network.join(&format!("router-{number}"), Mode::Router)?;
    }

    let key = RecordKey::from_bytes(hash("holiday.mp4"));
    let provider = id_of("router-7");
    network.node(provider).announce(NOW, key)?;
    network.run(provider)?;

    let routers = network.node(provider).confirmed_by(key).count();
    println!("{provider:.8} has announced the file to {routers} routers");

    // A client asks and announces, but no other node asks it.
    let laptop = network.join("laptop", Mode::Client)?;
    network.node(laptop).find_providers(NOW, key)?;

    for output in network.run(laptop)? {
        if let Output::Found { providers, .. } = output {
            for provider in providers {
                println!("the laptop has found {:.8}", provider.id);
            }
        } else if let Output::Finished { result, .. } = output {
            println!(
                "its lookup took {} hops and {} requests",
                result.hops, result.requests
            );
        }
    }
    Ok(())
}

/// The driver of all nodes, with a queue in place of a transport.
#[derive(Default)]
struct Network {
    nodes: BTreeMap<NodeId, Kademlia>,
}

impl Network {
    /// Starts a node that knows only the first router, and learns its other contacts by lookups.
    fn join(&mut self, name: &str, mode: Mode) -> Result<NodeId, Box<dyn Error>> {
        let id = id_of(name);
        let seed = self.nodes.len() as u64;

        let mut node = Kademlia::new(id, mode, Config::default(), seed, NOW);
        node.add_contact(NOW, id_of("router-0"));
        node.bootstrap(NOW)?;

        self.nodes.insert(id, node);
        self.run(id)?;
        Ok(id)
    }

    /// Carries messages after a command to the node `first`, and returns all other outputs.
    fn run(&mut self, first: NodeId) -> Result<Vec<Output>, Box<dyn Error>> {
        let mut results = Vec::new();
        let mut busy = VecDeque::from([first]);

        while let Some(id) = busy.pop_front() {
            // A command sends nothing itself. It makes the timeout due at once.
            if self.node(id).poll_timeout().is_some_and(|due| due <= NOW) {
                self.node(id).handle_timeout(NOW, &AnyPeer);
            }

            while let Some(output) = self.node(id).poll_output() {
                if let Output::Send { to, message, .. } = output {
                    self.node(to).handle_message(NOW, id, &message, &AnyPeer)?;
                    busy.push_back(to);
                } else {
                    results.push(output);
                }
            }
        }
        Ok(results)
    }

    fn node(&mut self, id: NodeId) -> &mut Kademlia {
        self.nodes
            .get_mut(&id)
            .expect("only nodes that have joined are named")
    }
}

/// Real ids are public keys, which the transport authenticates.
fn id_of(name: &str) -> NodeId {
    NodeId::from_bytes(hash(name))
}

fn hash(name: &str) -> [u8; 32] {
    blake3::hash(name.as_bytes()).into()
}
