//! Swarms with `libp2p-kad` on the memory transport, which one thread polls in turn.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures::StreamExt;
use libp2p_core::multiaddr::Protocol;
use libp2p_core::transport::MemoryTransport;
use libp2p_core::{Multiaddr, Transport, upgrade};
use libp2p_identity::PeerId;
use libp2p_kad::store::MemoryStore;
use libp2p_kad::{Behaviour, Config, Event, GetProvidersOk, Mode, QueryId, QueryResult};
use libp2p_swarm::{NetworkBehaviour, Swarm, SwarmEvent};

use crate::world::{ALPHA, NODES, World, key_bytes};
use crate::{Library, Lookup};

type Kad = Behaviour<MemoryStore>;

pub struct Rival {
    k: NonZeroUsize,
    /// A stopped node is `None`.
    swarms: Vec<Option<Swarm<Kad>>>,
    woken: Vec<Arc<WakeFlag>>,
    numbers: BTreeMap<PeerId, usize>,
}

struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::SeqCst);
    }
}

impl Library for Rival {
    const NAME: &str = "libp2p-kad";

    fn new(world: &World) -> Self {
        let flag = |_| Arc::new(WakeFlag(AtomicBool::new(true)));

        Self {
            k: NonZeroUsize::new(world.k).expect("k is positive"),
            swarms: (0..NODES).map(|node| Some(swarm(world, node))).collect(),
            woken: (0..NODES).map(flag).collect(),
            numbers: world.peers.iter().copied().zip(0..).collect(),
        }
    }

    fn announce(&mut self, node: usize, key: usize) {
        let query = self.kad(node).start_providing(key_bytes(key).into());
        self.run(node, query.expect("a node has few keys"));
    }

    fn stop(&mut self, node: usize) {
        self.swarms[node] = None;
    }

    fn find_nodes(&mut self, node: usize, key: usize) -> Lookup {
        let k = self.k;
        let query = self.kad(node).get_n_closest_peers(key_bytes(key), k);
        self.run(node, query)
    }

    fn find_providers(&mut self, node: usize, key: usize) -> Lookup {
        let query = self.kad(node).get_providers(key_bytes(key).into());
        self.run(node, query)
    }
}

impl Rival {
    /// Returns the behaviour of a node after all pending work, such as closed connections, is done.
    fn kad(&mut self, node: usize) -> &mut Kad {
        while self.poll_woken().is_some() {}

        self.woken[node].wake_by_ref();
        let swarm = self.swarms[node].as_mut().expect("the node runs");
        swarm.behaviour_mut()
    }

    /// Polls the swarms until a query has ended.
    fn run(&mut self, node: usize, query: QueryId) -> Lookup {
        let mut found = Vec::new();

        loop {
            for (at, event) in self.poll_woken().unwrap_or_default() {
                let Event::OutboundQueryProgressed {
                    id,
                    result,
                    stats,
                    step,
                } = event
                else {
                    continue;
                };
                if (at, id) != (node, query) {
                    // The requests of automatic bootstraps are not counted.
                    continue;
                }

                found.extend(peers_in(result).iter().map(|peer| self.numbers[peer]));
                if step.last {
                    let requests = stats.num_requests();
                    return Lookup { found, requests };
                }
            }
        }
    }

    /// Polls each swarm that has work, and returns their events, or `None` if all are idle.
    fn poll_woken(&mut self) -> Option<Vec<(usize, Event)>> {
        let mut events = None;

        for (node, (swarm, flag)) in self.swarms.iter_mut().zip(&self.woken).enumerate() {
            let is_woken = flag.0.swap(false, Ordering::SeqCst);
            let Some(swarm) = swarm.as_mut().filter(|_| is_woken) else {
                continue;
            };
            let events: &mut Vec<_> = events.get_or_insert_default();
            let waker = Waker::from(flag.clone());

            while let Poll::Ready(Some(event)) =
                swarm.poll_next_unpin(&mut Context::from_waker(&waker))
            {
                match event {
                    // A node learns from the nodes that ask it, as it would with `libp2p-identify`.
                    SwarmEvent::Behaviour(Event::UnroutablePeer { peer }) => {
                        let address = address(self.k.get(), self.numbers[&peer]);
                        swarm.behaviour_mut().add_address(&peer, address);
                    }
                    SwarmEvent::Behaviour(event) => events.push((node, event)),
                    _ => {}
                }
            }
        }
        events
    }
}

fn peers_in(result: QueryResult) -> Vec<PeerId> {
    match result {
        QueryResult::GetClosestPeers(result) => {
            let peers = result.expect("the query has no timeout").peers;
            peers.iter().map(|it| it.peer_id).collect()
        }
        QueryResult::GetProviders(Ok(GetProvidersOk::FoundProviders { providers, .. })) => {
            providers.into_iter().collect()
        }
        _ => Vec::new(),
    }
}

fn swarm(world: &World, node: usize) -> Swarm<Kad> {
    let transport = MemoryTransport::default()
        .upgrade(upgrade::Version::V1Lazy)
        .authenticate(libp2p_plaintext::Config::new(&world.keypairs[node]))
        .multiplex(libp2p_yamux::Config::default())
        .boxed();

    // Otherwise the speed of the machine would decide which connections are open.
    let config = libp2p_swarm::Config::without_executor()
        .with_idle_connection_timeout(Duration::from_hours(1));

    let mut swarm = Swarm::new(transport, behaviour(world, node), world.peers[node], config);
    let listening = swarm.listen_on(address(world.k, node));
    listening.expect("the port in memory is free");

    // A router names a provider only if it has an address of the provider.
    swarm.add_external_address(address(world.k, node));
    swarm
}

fn behaviour(world: &World, node: usize) -> Kad {
    let k = NonZeroUsize::new(world.k).expect("k is positive");
    let mut config = Config::new(libp2p_kad::PROTOCOL_NAME);
    config
        .set_kbucket_size(k)
        .set_replication_factor(k)
        .set_parallelism(NonZeroUsize::new(ALPHA).expect("alpha is positive"))
        .set_periodic_bootstrap_interval(None);

    let me = world.peers[node];
    let mut kad = Kad::with_config(me, MemoryStore::new(me), config);
    kad.set_mode(Some(Mode::Server));
    for contact in &world.contacts[node] {
        kad.add_address(&world.peers[*contact], address(world.k, *contact));
    }

    // New contacts schedule a bootstrap, which no setting turns off. One that ends here, before a
    // swarm can send its requests, cancels it. Later events still start bootstraps.
    kad.bootstrap().expect("the node has contacts");
    while kad.iter_queries().next().is_some() {
        kad.iter_queries_mut().for_each(|mut query| query.finish());
        while kad.poll(&mut Context::from_waker(Waker::noop())).is_ready() {}
    }
    kad
}

/// Ports in memory belong to the process, so the network of each `k` has its own.
fn address(k: usize, node: usize) -> Multiaddr {
    Protocol::Memory((k * NODES + node) as u64).into()
}
