//! The causes inside the errors of this crate, for programs that distinguish them.
//!
//! ```no_run
//! # use meshwork_node as meshwork;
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
pub use meshwork_base::admission::{
    IssueCredential, IssueInvite, KeyFile, NoEntropy, ParseTicket, RefuseTicket, RejectCredential,
};
#[doc(inline)]
pub use meshwork_net::{FailContact, JoinMesh, ParseAddress, ReadCertificate, StartNet};
#[doc(inline)]
pub use meshwork_protocol::OpenNode;
#[doc(inline)]
pub use meshwork_schema::InvalidSchema;
#[doc(inline)]
pub use meshwork_store::{OpenDataDir, OpenStoreError};
#[doc(inline)]
pub use meshwork_sync::{
    AddToken, KeepNamespace, LimitMember, LostPlace, ParseEntryId, PublishError, ReadStore,
    SchemaViolation, SetNamespace, StoreFailure, WildcardGrant,
};
