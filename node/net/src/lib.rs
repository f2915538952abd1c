//! Connections between nodes: libp2p, the verification of members, and framed streams.
//!
//! Two connected members share **one link**. It is a connection with one long-lived stream for each
//! [`Class`] of traffic, and each stream is used in both directions. The connection uses QUIC, or
//! TCP if UDP is blocked, or a WebSocket if only web traffic is allowed. It can also be relayed by
//! another member. The cost of opening and negotiating streams is paid once. After that, a frame
//! costs a few microseconds.
//!
//! [`Net`] is the handle to the network. Sending never blocks, [`Net::want`] selects the peers to
//! connect with, and [`NetEvents`] delivers events.
//!
//! **Membership is verified first.** The handshake of QUIC or Noise proves the
//! [`NodeId`](meshwork_membership::NodeId) of the peer. Its first frame must be a hello with a
//! certificate chain of this mesh, and no other data are parsed before. A node without one receives
//! a single refusal code and no other information. The only other request that it can make is to
//! join with a ticket.
//!
//! **Relays.** Two members that cannot reach each other are linked through a member that both can
//! reach ([`LinkPath`]). A direct connection replaces this link as soon as one is possible, if
//! necessary by hole punching.
//!
//! **Content of files** has streams of its own, which are opened on request. Between near members,
//! their answers take a second connection by TCP, which costs less processor time.
//!
//! **Slow lines.** All streams except the one for gossip share a window that keeps the queue of the
//! line short, and their frames are compressed. [`Net::flow`] returns the measurements of a link.
//!
//! **Limits.** [`NetLimits`] bounds frames, queues, undelivered events, links, pending handshakes,
//! and the connections and streams of each peer. If a receiver is too slow, the flow control of
//! QUIC creates backpressure on the sender's queue, until [`Net::send`] returns
//! [`SendFrame::Full`]. If the peer accepts no data for a while, the sender closes the link.
//!
//! A frame that [`Net::send`] has accepted may still be lost with its link. A sender that needs
//! delivery waits for an answer, and sends the frame again.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "an inner layer")]

mod address;
mod admit;
mod behaviour;
mod bypass;
mod config;
mod contacts;
mod content_stream;
mod dialing;
mod driver;
mod event;
mod flow;
mod frames;
mod fused;
mod handle;
mod handshake;
#[doc(hidden)]
pub mod internals;
mod invites;
mod join;
mod lanes;
mod large;
mod link;
mod listening;
mod meeting;
mod moving;
mod muxer;
mod names;
mod nearby;
mod path;
mod port_mapping;
mod refusal;
mod relay;
mod search;
mod shared;
mod silence;
mod stats;
mod transport;
mod trial;
mod web;
pub mod web_client;
mod wire;

pub use config::{NetConfig, NetLimits};
pub use contacts::FailContact;
pub use content_stream::{ContentReceiver, ContentSender, ContentStream};
pub use event::{Class, DialFailure, DownReason, JoinAnswer, NetEvent, NetEvents};
pub use handle::{CONTACTS_MAX, Net, SendFrame, StartNet};
pub use join::{JoinMesh, Joined, join_mesh};
pub use meshwork_base::address::{Address, ParseAddress};
pub use names::{NamedPlace, Resolver};
pub use path::LinkPath;
pub use refusal::RefuseReason;
pub use stats::NetStats;
pub use trial::Transport;
pub(crate) use web::WebProxies;
pub use web::{LeafSocket, ReadCertificate, WEB_PORT, WebCertificate, WebDoor, WebStream, WebWire};
pub use wire::{
    DecodeFrame, FlowReport, Header, Hello, JoinGrant, JoinMessage, Kind, Reply, Welcome,
    Whereabouts, decode_join_answer, encode_join_answer,
};

#[cfg(test)]
mod tests;
