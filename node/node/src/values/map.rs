//! Maps.

use meshwork_crdt::{Kind, OrMap};
use meshwork_sync::Written;

use super::common_methods::views;
use super::{ValueEntry, ValueError};

/// A map with fields that hold values of any kind, including maps.
///
/// The map opens the same views of its fields as a [`Namespace`](crate::Namespace) opens of its
/// keys. Its fields are identified by name *and* kind, so that a counter and a register with the
/// same name are two fields. A write to a field wins over its concurrent removal.
///
/// ```
/// # tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap().block_on(async {
/// # let folder = tempfile::tempdir()?;
/// # meshwork_node::setup::found(folder.path(), "home", &meshwork_node::setup::SetupOptions::default())?;
/// # let mesh = meshwork_node::Mesh::builder(folder.path()).listen("127.0.0.1:0".parse()?).start().await?;
/// let profile = mesh.namespace("profiles")?.map("me");
/// profile.register("city").put("Lisbon").await?;
/// profile.map("visits").counter("2026").add(1).await?;
/// assert_eq!(profile.map("visits").counter("2026").get().await?, 1);
/// assert_eq!(profile.get().await?.len(), 2);
/// # mesh.stop().await;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct Map(ValueEntry);

views! {
    Map: Map, get -> OrMap;
}

impl Map {
    pub(super) const fn at(&self) -> &ValueEntry {
        &self.0
    }

    /// Returns all fields in their state at one moment.
    ///
    /// The map is empty if it does not exist.
    ///
    /// # Errors
    /// [`ValueError`] if the value cannot be read, or is not a map.
    pub async fn get(&self) -> Result<OrMap, ValueError> {
        Ok(self.0.read(OrMap::clone).await?.unwrap_or_default())
    }

    /// Removes a field.
    ///
    /// Writes to it that this node has not seen yet survive, such as additions to a counter on
    /// other nodes.
    ///
    /// # Errors
    /// [`ValueError`] if the write is refused, or not acknowledged in time.
    pub async fn remove(&self, name: &str, kind: Kind) -> Result<Written, ValueError> {
        self.0.field(name).remove(kind).await
    }
}
