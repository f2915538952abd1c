//! Fleets: tickets with many uses, and the member's side of leaves.
//!
//! A [`session`] serves one leaf. It merges [`uploads`], and sends the changes that the [`feeds`]
//! report. All lasting state is in ordinary keys ([`records`]), so any member can continue. Only
//! [`sockets`] uses the network, and timers run only on nodes with a network; the simulator drives
//! the same sessions.
//!
//! A [`device`] also sends readings and reads files, and the [`file_intake`] takes its own files.
//! The [`roster`] gives each name to one leaf, and [`gateways`] are limited members that serve the
//! leaves of a site. Signed-in users share [`projects`].

mod announcements;
pub(crate) mod device;
pub(crate) mod feeds;
mod file_intake;
mod file_receipts;
mod file_receiver;
pub(crate) mod gateways;
pub(crate) mod inventory;
mod manifests;
mod positions;
pub(crate) mod projects;
pub(crate) mod quotas;
mod readings;
pub(crate) mod records;
pub(crate) mod roster;
pub(crate) mod session;
pub(crate) mod sockets;
pub(crate) mod strong_share;
pub(crate) mod tickets;
pub(crate) mod uplink;
mod uploads;
mod visitors;
