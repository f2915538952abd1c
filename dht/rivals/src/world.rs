//! The nodes, keys and first contacts that both libraries get.

use std::collections::BTreeMap;

use libp2p_identity::{Keypair, PeerId};
use libp2p_kad::KBucketKey;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

pub const NODES: usize = 200;
pub const ALPHA: usize = 3;

pub struct World {
    pub k: usize,
    pub keypairs: Vec<Keypair>,
    pub peers: Vec<PeerId>,
    pub positions: Vec<[u8; 32]>,
    /// For each node, `k` random nodes of each bucket's range, or all of them if it has fewer.
    pub contacts: Vec<Vec<usize>>,
}

impl World {
    pub fn new(k: usize, seed: u64) -> Self {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let keypair = |_| Keypair::ed25519_from_bytes(rng.random::<[u8; 32]>()).expect("32 bytes");
        let keypairs = Vec::from_iter((0..NODES).map(keypair));
        let peers = Vec::from_iter(keypairs.iter().map(|it| it.public().to_peer_id()));
        let positions = Vec::from_iter(peers.iter().map(|it| position_of(it.to_bytes())));

        let contacts = (0..NODES).map(|node| choose_contacts(node, &positions, k, &mut rng));
        Self {
            k,
            contacts: contacts.collect(),
            keypairs,
            peers,
            positions,
        }
    }

    /// Returns the true `k` nearest of the first `running` nodes, without the reader.
    pub fn nearest(&self, key: usize, reader: usize, running: usize) -> Vec<usize> {
        let target = position_of(key_bytes(key));
        let mut nodes = Vec::from_iter((0..running).filter(|node| *node != reader));

        nodes.sort_by_cached_key(|node| distance(target, self.positions[*node]));
        nodes.truncate(self.k);
        nodes
    }
}

pub fn key_bytes(key: usize) -> Vec<u8> {
    format!("key-{key}").into_bytes()
}

/// Returns the position that `libp2p-kad` gives to a peer id or a key.
pub fn position_of(bytes: Vec<u8>) -> [u8; 32] {
    let key = KBucketKey::new(bytes);
    key.hashed_bytes().try_into().expect("SHA-256 has 32 bytes")
}

fn choose_contacts(
    node: usize,
    positions: &[[u8; 32]],
    k: usize,
    rng: &mut ChaCha8Rng,
) -> Vec<usize> {
    let mut others = Vec::from_iter((0..NODES).filter(|other| *other != node));
    others.sort_by_cached_key(|_| rng.random::<u64>());

    let mut sizes = BTreeMap::new();
    others.retain(|other| {
        let bucket = distance(positions[node], positions[*other]).leading_zeros();
        let size = sizes.entry(bucket).or_insert(0);
        *size += 1;
        *size <= k
    });
    others
}

/// Returns the first 128 bits of the XOR distance, which tell all hashes apart.
fn distance(one: [u8; 32], other: [u8; 32]) -> u128 {
    let head = |bytes: [u8; 32]| u128::from_be_bytes(*bytes.first_chunk().expect("32 bytes"));
    head(one) ^ head(other)
}
