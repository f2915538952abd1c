//! Positions, partitions, replica sets, move plans and Kademlia for the Meshwork data mesh.
//!
//! Each key has a [`Position`], and each position lies in one of 4,096 [`Partition`]s. A
//! [`Placement`] assigns the partitions to the nodes of a [`View`]. It is a pure function of its
//! inputs, so nodes with equal views compute the same replicas without exchanging a message. When
//! the view changes, a [`MovePlan`] lists the copies to create and to drop.
//!
//! Keys are thus one hop away. The module [`kademlia`] finds the nodes that no placement names,
//! such as the providers of a large file.
//!
//! ```
//! use meshwork_dht::{MovePlan, Placement, Position, Seat, View};
//! use meshwork_membership::NodeId;
//!
//! let mut view = View::default();
//! for i in 1..=4 {
//!     view.nodes.insert(NodeId::from_bytes([i; 32]), Seat::new(format!("rack-{i}"), 1));
//! }
//! let before = Placement::new(&view, 3);
//! let partition = Position::of("notes", b"shopping list").partition();
//! let gone = before.replicas(partition)[0];
//!
//! view.nodes.remove(&gone);
//! let after = Placement::new(&view, 3);
//! let plan = MovePlan::between(&before, &after);
//! assert_eq!(plan.losses(gone).count(), before.partitions_of(gone).len());
//! ```

mod distance;
pub mod kademlia;
mod moves;
mod partition;
mod partitions;
mod placement;
mod position;
mod ranking;
mod view;

pub use moves::{MovePlan, Step};
pub use partition::{ParsePartition, Partition};
pub use partitions::{InOrder, Partitions};
pub use placement::Placement;
pub use position::{ParsePosition, Position};
pub use view::{Seat, View};
