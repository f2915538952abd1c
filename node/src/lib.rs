//! A peer-to-peer data mesh that a program embeds.
//!
//! A node stores its data locally and works without a network. When it is connected to other nodes,
//! it merges its changes with theirs.
//!
//! ```
//! use meshwork::Mesh;
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     // The first start founds a mesh. Later starts open the same node.
//!     let node = Mesh::builder("data").or_found("greenhouse");
//! #   let folder = tempfile::tempdir()?;
//! #   let node = Mesh::builder(folder.path()).or_found("greenhouse").listen_on("127.0.0.1:0");
//!     let mesh = node.start().await?;
//!
//!     let sensors = mesh.namespace("sensors")?;
//!     sensors.counter("door-openings").add(1).await?; // merges with additions on other nodes
//!     sensors.put("temperature", 21.5).await?; // anything that `serde` can serialize
//!     let temperature: Option<f64> = sensors.get("temperature").await?;
//!     println!("{temperature:?}");
//!
//!     mesh.stop().await;
//!     Ok(())
//! }
//! ```
//!
//! # Overview
//!
//! | task | API |
//! | --- | --- |
//! | start a node, found or join a mesh | [`Mesh::builder`], [`Builder::or_found`], [`Builder::or_join`] |
//! | invite other nodes | [`Mesh::invite`] |
//! | store values that merge: registers, counters, sets, maps, lists, text | [`Mesh::namespace`] |
//! | react to changes | `watch` of each view, such as [`Counter::watch`], and [`Mesh::watch`] |
//! | store files of any size | [`Mesh::files`] |
//! | query a namespace with SQL | `Mesh::query`, with the feature `query` |
//! | append events, and compute a state from them | [`Mesh::log`], [`Projection`] |
//! | use compare-and-set, locks, elections and sequences | [`Mesh::strong`], [`Mesh::lock`]; they need a [voter](Builder::voter) |
//! | run job queues and sagas | [`Mesh::queue`], [`sagas`] |
//! | see the members, their connections and their data | [`Mesh::status`], [`status`] |
//! | change intervals and limits | [`Settings`], [`config`] |
//! | use a node without an async runtime | `BlockingMesh` |
//! | test a program in a simulated mesh | the module `sim` |
//!
//! # Features
//!
//! | feature | default | adds |
//! | --- | --- | --- |
//! | `program` | yes | everything that only the program `meshwork` needs |
//! | `blocking` | yes | `BlockingMesh`, for programs without an async runtime |
//! | `sled` | yes | the storage engine `sled`, in addition to `fjall` |
//! | `query` | with `program` | SQL over mirrored namespaces, with SQLite |
//! | `schedules` | with `program` | cron expressions for job queues |
//! | `sim` | with `program` | the simulator: whole meshes in one thread, on virtual time |
//! | `jemalloc` | no | jemalloc instead of mimalloc as the allocator of the program, on Linux with x86-64 |
//!
//! An async program that embeds a node needs none of these features. It can also do without the API
//! server, by using the crate `meshwork-node` in place of this one.
//!
//! # Stability
//!
//! A program written for one release compiles and works with later ones, also if it uses paths that
//! this documentation no longer shows. Messages and events of the hidden layers can gain fields.
//! [`Settings`] has gained fields since 0.1.0, so end its literals with `..Settings::default()`.
//! Every release opens the data of earlier ones, and nodes of consecutive releases work in one mesh.
#![cfg_attr(docsrs, feature(doc_cfg))]

#[doc(hidden)]
pub mod internals;

#[cfg(feature = "backup")]
#[doc(no_inline)]
pub use meshwork_backup as backup;
#[doc(no_inline)]
pub use meshwork_node::*;
#[cfg(feature = "sim")]
#[doc(no_inline)]
pub use meshwork_sim as sim;
#[doc(hidden)]
pub use {
    meshwork_base::admission, meshwork_net as net, meshwork_protocol as protocol,
    meshwork_server as doors, meshwork_store as store,
};

/// The former name of the module `protocol`. `use meshwork::*` also imports this module, which hides
/// the `core` of the standard library. It therefore provides that crate as well, and is not
/// deprecated.
#[doc(hidden)]
pub mod core {
    pub use ::core::*;

    pub use crate::protocol::*;
}

#[deprecated(since = "0.2.0", note = "use the crate `meshwork-dht`")]
#[doc(hidden)]
pub mod dht {
    pub use meshwork_dht::*;
}

#[deprecated(
    since = "0.2.0",
    note = "use `meshwork::config`, or the crate `meshwork-membership`"
)]
#[doc(hidden)]
pub mod membership {
    pub use meshwork_membership::*;
}

#[deprecated(
    since = "0.2.0",
    note = "use `meshwork::{config, errors, status}`, or the crate `meshwork-sync`"
)]
#[doc(hidden)]
pub mod sync {
    pub use meshwork_sync::*;
}

/// Compiles the Rust code in the README as a test.
#[cfg(doctest)]
#[doc = include_str!(concat!("../", env!("CARGO_PKG_README")))]
struct Readme;
