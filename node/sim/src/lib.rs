//! Whole meshes in one thread, on virtual time, with seeded faults of networks, disks, processes
//! and clocks.
//!
//! [`Simulation`] runs an application in such a mesh. The application has the same
//! [`Mesh`](meshwork_node::Mesh) handles as on real nodes, and a [`World`] in which it can sleep,
//! split the network and kill processes. The simulated nodes run the same cores as real ones.
//! The crate `meshwork` exports this crate as `meshwork::sim`.

#[doc(hidden)]
pub mod internals;
mod proof;
mod secrets;
mod simulation;
#[doc(hidden)]
pub mod workload;
mod world;

mod acquainted;
mod arrival;
mod custody;
mod judge;
mod links;
mod lost_puts;
mod machine;
mod process;
mod reach;
mod routers;
mod voters;
mod wire;

mod access_line;
mod content_disk;
mod disk;
mod network;

mod queue;
mod tasks;
mod trace;
mod traffic;
mod violation;

#[doc(hidden)]
#[cfg(feature = "planted")]
pub use meshwork_membership::planted::Bug;
pub use network::{Distance, Weather};
#[doc(hidden)]
#[cfg(feature = "planted")]
pub use proof::{Caught, Hunt, hunt};
#[doc(hidden)]
pub use proof::{Fault, FaultKind, Keep, Outcome, Plan, Planned, Shrunken, UnknownFault, schedule};
pub use simulation::Simulation;
#[doc(hidden)]
pub use trace::Line;
pub use traffic::Traffic;
#[doc(hidden)]
pub use violation::Violation;
pub use world::{Setup, World};

#[cfg(test)]
mod tests;
