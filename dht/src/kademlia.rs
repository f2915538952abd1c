//! Kademlia as a pure state machine: finds the routers near a key, and the providers of a key.
//!
//! A node announces that it provides something, such as a large file, under a [`RecordKey`]. The
//! record is stored on the `k` routers whose ids are nearest to the key by XOR distance. A router
//! knows up to `k` others for each bit of distance, so a lookup reaches these routers in
//! `O(log n)` hops. Records are hints: they can be lost or stale, and nothing may depend on one.
//!
//! Source: Maymounkov and Mazières, "Kademlia: A Peer-to-peer Information System Based on the XOR
//! Metric", IPTPS 2002.
//!
//! Where we differ, and why:
//!
//! * Ids have 256 bits instead of 160, because they are public keys. `k` is 8 instead of 20,
//!   because each contact may cost a connection, and providers replace lost records.
//! * Messages carry no addresses, and request ids are counted instead of drawn. The transport
//!   finds addresses and authenticates senders, and an answer counts only from the asked node.
//!   For the same reason, no ping is piggybacked on an answer.
//! * A key has a set of providers instead of a value, and a node announces only itself. Therefore
//!   a lookup does not end at the first record, but reports providers as it finds them. An answer
//!   has both routers and providers, and names only the providers that the asker may learn of.
//! * A record goes to `k` routers other than its provider, because a record on the provider helps
//!   only the lookups that reach it. A router still answers with its own records.
//! * Routers neither copy records among themselves nor cache them along the path of a lookup,
//!   because the receiver could not verify a record of a third node. Instead, the provider
//!   remembers the routers that have its record. It sends the record to a new router near the key,
//!   and repeats the lookup when fewer than half of the routers remain.
//! * A provider republishes each hour instead of each day. Records expire after hours at any
//!   distance from their key, and can be withdrawn, because caches evict. A full router refuses
//!   new records, so that a provider cannot displace those of others.
//! * A [`Mode::Client`] is in no bucket, so that a node on battery is never woken by a lookup.
//! * The driver can supply contacts and their state from a membership protocol ([`PeerRules`],
//!   [`Config::refresh_period`]). An idle node then sends nothing.
//! * A refresh begins with a lookup of the own id, as a join does. That lookup covers all buckets
//!   up to the nearest contact, most of which are empty.
//! * A full bucket pings its oldest contact only if that contact was silent for a refresh period,
//!   so that pings do not cause further pings. A contact is replaced after two failures in a row,
//!   and only if a replacement exists, so that an outage of the own uplink empties no bucket.
//!   Failed contacts get no backoff, because the transport retransmits and controls congestion.
//! * There is one bucket for each length of the common prefix, without the additional splits for
//!   unbalanced trees. A lookup finds the exact `k` nearest routers if all contacts run, and each
//!   bucket is as full as its range allows. A router that joins beside a subtree of more than `k`
//!   routers is at first known to only some of them, which is rare with random ids.
//! * A hop resolves one bit and not `b` bits, because more buckets would cost more connections.
//! * A lookup has no strict rounds: each answer frees a slot for the next request. It asks all of
//!   the `k` nearest routers at once when the nearest router has named no nearer one.
//! * A lookup starts with `4k` contacts instead of `alpha`, so that it continues if the first ones
//!   fail. Its time and its requests are bounded, because a faulty router can invent nearer ones.
//!
//! # Driving the state machine
//!
//! The driver calls the methods of a [`Kademlia`]. After each call, it carries out the outputs of
//! [`Kademlia::poll_output`] until `None`. [`Kademlia::poll_timeout`] then returns when
//! [`Kademlia::handle_timeout`] is due. Requests leave only in the calls that take [`PeerRules`],
//! so the timeout is due at once after a command such as [`Kademlia::find_providers`]. The
//! transport must carry whole messages, and authenticate their senders. Messages may be lost,
//! repeated, delayed and reordered. `examples/kademlia.rs` is a complete program.
//!
//! ```
//! use meshwork_dht::kademlia::{AnyPeer, Config, Kademlia, Mode, Output, RecordKey};
//! use meshwork_membership::{NodeId, Time};
//!
//! // The simplest driver: messages arrive at once, and time stands still.
//! fn drive(nodes: &mut [Kademlia], now: Time) -> Vec<NodeId> {
//!     let mut found = Vec::new();
//!     let mut busy: Vec<usize> = (0..nodes.len()).collect();
//!     while let Some(at) = busy.pop() {
//!         if nodes[at].poll_timeout().is_some_and(|due| due <= now) {
//!             nodes[at].handle_timeout(now, &AnyPeer);
//!         }
//!         while let Some(output) = nodes[at].poll_output() {
//!             match output {
//!                 Output::Send { to, message, .. } => {
//!                     let from = nodes[at].id();
//!                     let to = usize::from(to.as_bytes()[0]);
//!                     nodes[to].handle_message(now, from, &message, &AnyPeer).unwrap();
//!                     busy.push(to);
//!                 }
//!                 Output::Found { providers, .. } => found.extend(providers.iter().map(|it| it.id)),
//!                 _ => {}
//!             }
//!         }
//!     }
//!     found
//! }
//!
//! let now = Time::ZERO;
//! let id = |n: u8| NodeId::from_bytes([n; 32]);
//! let mut nodes = Vec::new();
//! for n in 0..50 {
//!     // Each node knows only the first one, and learns its other contacts by lookups.
//!     let mut node = Kademlia::new(id(n), Mode::Router, Config::default(), n.into(), now);
//!     node.add_contact(now, id(0));
//!     node.bootstrap(now)?;
//!     nodes.push(node);
//!     drive(&mut nodes, now);
//! }
//!
//! let key = RecordKey::from_bytes([42; 32]);
//! nodes[7].announce(now, key)?;
//! drive(&mut nodes, now);
//!
//! nodes[23].find_providers(now, key)?;
//! assert_eq!(drive(&mut nodes, now), [id(7)]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod config;
mod key;
mod output;
mod rules;

mod message;

mod lookup;
mod own_records;
mod requests;
mod store;
mod table;

mod machine;

mod announcing;
mod answering;
mod asking;
mod refreshing;

mod planted;

pub use announcing::TooManyAnnouncements;
pub use answering::RejectMessage;
pub use asking::TooManyLookups;
pub use config::{Config, Mode};
pub use key::RecordKey;
pub use machine::Kademlia;
pub use message::{MESSAGE_BYTES_MAX, sought_key};
pub use output::{Counters, LookupId, LookupResult, Output, Provider};
pub use rules::{AnyPeer, PeerRules};

/// Items for the tests of Meshwork, which may change in any release.
#[doc(hidden)]
pub mod internals {
    pub use super::planted::KademliaBug;
}
