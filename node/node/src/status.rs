//! Reports of a node about its mesh, its data and itself.
//!
//! [`Mesh::status`](crate::Mesh::status) returns a [`Status`].
//!
//! ```no_run
//! # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
//! let status = mesh.status().await.ok_or("the node has stopped")?;
//! for member in status.members.iter().filter(|member| !member.connected && !member.me) {
//!     println!("{} lacks {} changes", member.name, member.lag_deltas);
//! }
//! # Ok(())
//! # }
//! ```

#[doc(inline)]
pub use meshwork_net::{LinkPath, NetStats, RefuseReason};
#[doc(inline)]
pub use meshwork_protocol::{
    Availability, FilesStatus, FindMember, GatheredStatus, LinkStatus, MemberShare, MemberStatus,
    ReplicaProblem, Status, StoreStatus,
};
#[doc(inline)]
pub use meshwork_strong::{GroupMember, StrongStatus};
#[doc(inline)]
pub use meshwork_sync::{
    Copy, Counts, DeletedKey, HistoryPage, KeptNamespace, Located, MirrorProgress, PastVersion,
    Policy, TokenRecord, Undelivered,
};
