//! Fleets: tickets with many uses, and the member's side of leaves.
//!
//! A [`session`] serves one leaf. It merges [`uploads`], and sends the changes that the [`feeds`]
//! report. All lasting state is in ordinary keys ([`records`]), so any member can continue. Only
//! [`sockets`] uses the network and timers; the simulator drives the same sessions.

pub(crate) mod feeds;
mod positions;
pub(crate) mod quotas;
pub(crate) mod records;
pub(crate) mod session;
pub(crate) mod sockets;
pub(crate) mod tickets;
mod uploads;
