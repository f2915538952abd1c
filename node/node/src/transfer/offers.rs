//! The facts that this node announces in the directory: its folders, its large contents, and its
//! network.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use meshwork_base::address::is_local;
use meshwork_protocol::internals::ANNOUNCED_BYTES_MIN;
use meshwork_store::content::StoredContent;
use meshwork_sync::{Key, Prefix};
use tokio::sync::watch;

use super::{Contents, HolderErrand};

/// The announcement of a synced folder, which ends when this is dropped.
#[derive(Debug)]
pub struct FolderOffer {
    folders: watch::Sender<Vec<Prefix>>,
    prefix: Prefix,
}

impl Contents {
    /// Announces that this node lends the files under a prefix.
    pub fn offer_folder(&self, prefix: Prefix) -> FolderOffer {
        let folders = self.0.folders.clone();
        folders.send_modify(|all| all.push(prefix.clone()));
        FolderOffer { folders, prefix }
    }

    pub(crate) fn follow_folders(&self) -> watch::Receiver<Vec<Prefix>> {
        self.0.folders.subscribe()
    }

    /// Returns the prefixes of the synced folders, and the namespaces whose files are mirrored.
    pub(crate) fn offered_prefixes(&self) -> BTreeSet<Prefix> {
        let namespaces = self.kept().names().into_iter().map(|namespace| Prefix {
            namespace,
            name: Vec::new(),
        });
        namespaces.chain(self.0.folders.borrow().clone()).collect()
    }

    /// Announces a content if it is large, and the store has all of it.
    pub(super) fn offer_content(&self, file: &Key, content: &StoredContent) {
        let id = content.id();
        if id.bytes >= ANNOUNCED_BYTES_MIN && content.is_in_store() && content.is_whole() {
            // If too many errands wait, other members only miss a hint.
            let errand = HolderErrand::Offer(file.clone(), id);
            drop(self.0.errands.try_send(errand));
        }
    }

    /// Returns the tag of the network in which other members see this node, or 0 if none has seen it.
    pub(crate) fn network_tag(&self) -> u64 {
        let net = &self.0.net;
        outer_address(&net.seen_at(), &net.listening()).map_or(0, tag_of)
    }
}

impl Drop for FolderOffer {
    fn drop(&mut self) {
        self.folders.send_modify(|all| {
            if let Some(at) = all.iter().position(|it| *it == self.prefix) {
                all.swap_remove(at);
            }
        });
    }
}

/// Returns the address of the router in front of this node, or else its own. Neighbours see the inner
/// address, and distant members the outer one.
fn outer_address(seen_at: &[SocketAddr], listening: &[SocketAddr]) -> Option<IpAddr> {
    let is_own = |ip: &IpAddr| listening.iter().any(|it| it.ip() == *ip);
    let seen = seen_at.iter().map(|it| it.ip().to_canonical());

    // Of equal addresses the latest comes first, because a laptop may have moved.
    seen.min_by_key(|ip| (is_local(*ip), ip.is_ipv6(), is_own(ip)))
}

/// Hashes the part of an address that the machines of one network share.
fn tag_of(ip: IpAddr) -> u64 {
    let network = match ip {
        IpAddr::V4(ip) => u128::from(ip.to_bits() >> 8),
        IpAddr::V6(ip) => ip.to_bits() >> 64 << 64,
    };
    let hash = blake3::hash(&network.to_be_bytes());
    let first = hash.as_bytes().first_chunk().copied();
    first.map_or(0, u64::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tag(seen_at: &[&str], listening: &str) -> Option<u64> {
        let seen_at = Vec::from_iter(seen_at.iter().map(|it| it.parse().unwrap()));
        outer_address(&seen_at, &[listening.parse().unwrap()]).map(tag_of)
    }

    #[test]
    fn the_laptops_of_one_office_have_one_tag_and_homes_with_the_same_inner_addresses_do_not() {
        let first = tag(&["192.168.1.5:1", "8.1.1.1:7"], "192.168.1.5:1");
        let second = tag(&["8.1.1.1:9", "192.168.7.6:1"], "192.168.7.6:1");
        let home = tag(&["192.168.1.5:1", "9.1.1.1:7"], "192.168.1.5:1");

        assert_eq!(first, second);
        assert_ne!(first, home);
        assert_eq!(tag(&[], "192.168.1.5:1"), None);
    }
}
