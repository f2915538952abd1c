//! Answers about links from other meshes.

pub use meshwork_node::internals::linked::MeshLinkStatus;
use serde::{Deserialize, Serialize};

/// The links into this mesh.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MeshLinkList {
    /// The links, in the order of their prefixes.
    pub links: Vec<MeshLinkStatus>,
}
