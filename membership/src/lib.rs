//! SWIM membership for the Meshwork data mesh, as a pure state machine.
//!
//! Every node probes one other member in each period, spreads the result by gossip, and gives a
//! member that does not answer time to refute before it counts as down. No node is in charge, the
//! traffic of a node does not grow with the mesh, and all members learn about a crash within
//! seconds.
//!
//! Sources: Das, Gupta, Motivala, "SWIM: Scalable Weakly-consistent Infection-style Process Group
//! Membership Protocol", DSN 2002, with suspicion (section 4.2); Dadgar, Phillips, Currey,
//! "Lifeguard: Local Health Awareness for More Accurate Failure Detection", DSN 2018; Dabek and
//! others, "Vivaldi", SIGCOMM 2004. From Lifeguard come four rules: a node slows itself down if its
//! own probes fail, a relay reports when it gets no answer, a suspect has less time the more
//! members accuse it, and it is the first to hear about the suspicion.
//!
//! Where we differ, and why (the modules contain more):
//!
//! * News is also sent in rounds of its own while there is any, and not only with pings, so that
//!   the last member learns it soon. An idle mesh has no such rounds. News that returns from other
//!   members is sent less often.
//! * Members compare digests with random others, often after a change and rarely while the mesh is
//!   idle, and then send only the differences. Lost news is found this way, a thousand new members
//!   learn about each other within a second, and an idle mesh causes little traffic.
//! * Dead members are probed slowly, so that the halves of a split mesh find each other. The first
//!   contact then compares lists.
//! * Pings are repeated until the answer arrives. Hardly any member is suspected at 20 % message
//!   loss, and refutations are short.
//! * A claim about another member is an accusation, not a verdict, because a member may lie
//!   (`claims.rs` and `suspicion.rs` contain the rules). Claims are not signed. A malicious member
//!   can make another one look suspect, or show forged metadata, until that member hears about it
//!   and refutes. This takes a round of gossip.
//! * After a pause, a node does not suspect members because of messages that it has missed.
//! * Coordinates are sent as whole numbers, and computed without functions that differ between
//!   machines.
//!
//! # Driving the state machine
//!
//! The driver calls the methods of a [`Membership`]. After each call, it carries out the outputs of
//! [`Membership::poll_output`] until `None`. [`Membership::poll_timeout`] then returns when
//! [`Membership::handle_timeout`] is due. The transport of the driver must carry whole messages
//! between nodes, and authenticate their senders. It finds the addresses in [`Member::meta`].
//! Messages may be lost, repeated, delayed and reordered.
//!
//! ```
//! use meshwork_membership::{Config, Event, Membership, Meta, NodeId, Output, State, Time};
//!
//! let node = |n: u8| {
//!     let meta = Meta { name: format!("node-{n}"), weight: 64, ..Meta::default() };
//!     Membership::new(NodeId::from_bytes([n; 32]), meta, 0, Config::lan(), n.into(), Time::ZERO)
//! };
//! let mut nodes = [node(0)?, node(1)?];
//! let ids = nodes.each_ref().map(|node| node.me().id);
//! nodes[1].join(Time::ZERO, ids[0]);
//!
//! // The simplest driver: messages arrive at once, and time jumps from one timeout to the next.
//! let mut joined = 0;
//! while joined < 2 {
//!     let now = nodes.iter().filter_map(Membership::poll_timeout).min().ok_or("no timeout")?;
//!     for at in [0, 1] {
//!         nodes[at].handle_timeout(now);
//!         while let Some(output) = nodes[at].poll_output() {
//!             match output {
//!                 Output::Send { to, message } => {
//!                     let to = usize::from(to == ids[1]);
//!                     nodes[to].handle_message(now, ids[at], &message)?;
//!                 }
//!                 Output::Event(Event::Joined(_)) => joined += 1,
//!                 _ => {} // A real driver writes to disk what is to be remembered.
//!             }
//!         }
//!     }
//! }
//! assert_eq!(nodes[0].member(ids[1]).map(|member| member.state), Some(State::Alive));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod node_id;
mod role;
mod time;

mod config;
mod far;
mod fields;
mod meta;

mod member;
mod message;

mod event;
mod membership;

mod claims;
mod suspicion;

mod down;
mod exchange;
mod expiry;
mod myself;
mod partial;
mod probing;
mod questions;
mod reconcile;
mod remembering;
mod removing;
mod sparing;

mod coordinate;
pub mod planted;

mod gossip;
mod ring;
mod table;
mod timing;

pub use config::Config;
pub use coordinate::Coordinate;
pub use event::{Counters, Event, Output};
pub use member::{DecodeRemembered, Member, Remembered, State};
pub use membership::{Membership, RejectMessage};
pub use message::{Claim, DecodeMessage, INCARNATION_MAX, MESSAGE_BYTES_MAX, Message, Purpose};
pub use meta::{InvalidMeta, Meta};
pub use node_id::{NodeId, ParseNodeId};
pub use removing::RemoveMember;
pub use role::MemberRole;
pub use sparing::Spared;
pub use time::Time;
