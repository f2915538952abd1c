//! Counts the requests and successes of lookups in `meshwork-dht` and in `libp2p-kad`.
//!
//! `cd dht/rivals && cargo run`
//!
//! Both libraries get the same 200 nodes at the same positions, the same first contacts, the same
//! `k` and `alpha`, and the same keys, providers and readers. One lookup runs at a time. A request
//! to a stopped node fails at once, and counts as a request.
//!
//! An answer of `libp2p-kad` always names up to 20 routers, so only `k` = 20 makes all parameters
//! equal. With `k` = 8, its answers are longer than those of Meshwork.
//!
//! `libp2p-kad` also starts bootstraps by itself, after a timer. Their requests are not counted,
//! but they open connections, so its figures vary between runs.

mod ours;
mod rival;
mod world;

use ours::Ours;
use rival::Rival;
use world::{NODES, World};

/// A network of one library. Nodes and keys are numbers, which [`World`] gives a position.
trait Library {
    const NAME: &str;

    fn new(world: &World) -> Self;
    fn announce(&mut self, node: usize, key: usize);
    fn stop(&mut self, node: usize);
    fn find_nodes(&mut self, node: usize, key: usize) -> Lookup;
    fn find_providers(&mut self, node: usize, key: usize) -> Lookup;
}

/// The result of a lookup that has run to its end.
struct Lookup {
    found: Vec<usize>,
    requests: u32,
}

const LOOKUPS: usize = 200;
/// The nodes from this number on are stopped in the second half of a run.
const SURVIVORS: usize = NODES / 2;

fn main() {
    let seed = std::env::args().nth(1);
    let seed = seed.map_or(1, |it| it.parse().expect("the argument is a seed"));

    println!("{NODES} nodes, {LOOKUPS} lookups of each kind in each row, seed {seed}");
    println!("                          nearest nodes                providers");
    println!(" k  library     stopped   requests  exact  recall      requests  found");

    for k in [20, 8] {
        let world = World::new(k, seed);
        measure::<Ours>(&world);
        measure::<Rival>(&world);
    }
}

fn measure<L: Library>(world: &World) {
    let mut library = L::new(world);
    for key in 0..LOOKUPS {
        library.announce(provider_of(key), key);
    }
    print_row(&mut library, world, NODES);

    for node in SURVIVORS..NODES {
        library.stop(node);
    }
    print_row(&mut library, world, SURVIVORS);
}

fn provider_of(key: usize) -> usize {
    key % SURVIVORS
}

fn print_row<L: Library>(library: &mut L, world: &World, running: usize) {
    // Each row has other readers, because a reader keeps the contacts that it has asked.
    let reader_of = |key: usize| (key + 1 + running / 7) % running;

    let mut provider_requests = 0;
    let mut found = 0;
    for key in 0..LOOKUPS {
        let lookup = library.find_providers(reader_of(key), key);
        provider_requests += lookup.requests;
        found += usize::from(lookup.found.contains(&provider_of(key)));
    }

    let mut node_requests = 0;
    let mut exact = 0;
    let mut recalled = 0;
    for key in LOOKUPS..2 * LOOKUPS {
        let lookup = library.find_nodes(reader_of(key), key);
        let nearest = world.nearest(key, reader_of(key), running);
        let hits = nearest
            .iter()
            .filter(|it| lookup.found.contains(it))
            .count();

        node_requests += lookup.requests;
        exact += usize::from(hits == world.k);
        recalled += hits;
    }

    let mean = |requests: u32| f64::from(requests) / LOOKUPS as f64;
    println!(
        "{:2}  {:10}  {:7}   {:8.2}  {exact:5}  {:5.1} %     {:8.2}  {found:5}",
        world.k,
        L::NAME,
        NODES - running,
        mean(node_requests),
        100.0 * recalled as f64 / (LOOKUPS * world.k) as f64,
        mean(provider_requests),
    );
}
