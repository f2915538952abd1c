//! The causes inside the errors of this crate, for programs that distinguish them.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use meshwork::errors::OpenDataDir;
//! use meshwork::{Mesh, StartMesh};
//!
//! match Mesh::open_or_found("data", "greenhouse").await {
//!     Err(StartMesh::Folder(OpenDataDir::InUse { .. })) => println!("the node runs already"),
//!     started => started?.stop().await,
//! }
//! # Ok(())
//! # }
//! ```

#[doc(inline)]
pub use meshwork_sync::{
    AddToken, KeepNamespace, LimitMember, LostPlace, ParseEntryId, PublishError, ReadStore,
    SetNamespace, StoreFailure,
};

#[doc(inline)]
pub use crate::admission::{
    IssueCredential, IssueInvite, KeyFile, NoEntropy, ParseTicket, RefuseTicket, RejectCredential,
};
#[doc(inline)]
pub use crate::net::{FailContact, JoinMesh, ParseAddress, ReadCertificate, StartNet};
#[doc(inline)]
pub use crate::protocol::OpenNode;
#[doc(inline)]
pub use crate::store::{OpenDataDir, OpenStoreError};
