//! Intervals and limits of a node.
//!
//! The defaults suit most meshes. Applications change them with
//! [`Builder::config`](crate::Builder::config) and
//! [`Builder::net_limits`](crate::Builder::net_limits). The settings for operators are in
//! `settings.toml` in the data folder, which [`Settings`](crate::Settings) reads and writes.
//!
//! ```no_run
//! # use meshwork_node as meshwork;
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use std::time::Duration;
//!
//! use meshwork::Mesh;
//! use meshwork::config::NodeConfig;
//!
//! let mut config = NodeConfig::default();
//! config.replication.anti_entropy_period = Duration::from_secs(120);
//! let mesh = Mesh::builder("data").or_found("greenhouse").config(config).start().await?;
//! # Ok(())
//! # }
//! ```

#[doc(inline)]
pub use meshwork_membership::Config as MembershipConfig;
#[doc(inline)]
pub use meshwork_net::{NetLimits, WebCertificate};
#[doc(inline)]
pub use meshwork_protocol::{LinkConfig, NodeConfig};
#[doc(inline)]
pub use meshwork_strong::GroupConfig;
#[doc(inline)]
pub use meshwork_sync::Config as ReplicationConfig;
