//! Values of an application's own kinds.

use meshwork_crdt::{Kind, Op, Value};
use meshwork_sync::Written;

use super::{ValueEntry, ValueError, ValueWatch};

/// A value of an application's own kind, which the application's merge function joins.
///
/// ```no_run
/// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// // `Builder::merges` has registered the merge function of tag 1.
/// let scores = mesh.namespace("games")?.custom("pinball", 1);
/// scores.merge(br#"{"ann":900}"#).await?;
/// let table = scores.get().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct CustomValue {
    entry: ValueEntry,
    tag: u16,
}

impl CustomValue {
    pub(super) const fn new(entry: ValueEntry, tag: u16) -> Self {
        Self { entry, tag }
    }

    /// Merges a payload into the value.
    ///
    /// # Errors
    /// [`ValueError`] if the write is refused, or not acknowledged in time.
    pub async fn merge(&self, payload: impl Into<Vec<u8>>) -> Result<Written, ValueError> {
        let (tag, payload) = (self.tag, payload.into());
        self.entry.write(Op::Merge { tag, payload }).await
    }

    /// Returns the value: all payloads so far, joined by the application's merge function.
    ///
    /// Returns `None` if there is no value, or if this node has no merge function for the tag.
    ///
    /// # Errors
    /// [`ValueError`] if the value cannot be read, or is of another kind.
    pub async fn get(&self) -> Result<Option<Vec<u8>>, ValueError> {
        let object = self.entry.object().await?;
        let found = self.entry.value(&object, Kind::Custom(self.tag))?;
        let Some(Value::Custom(tag, value)) = found else {
            return Ok(None);
        };
        Ok(value.joined(*tag, &self.entry.mesh().running.merges))
    }

    /// Returns a stream of the present value, as [`get`](Self::get) returns it, and of each later
    /// one.
    #[must_use]
    pub fn watch(&self) -> ValueWatch<Option<Vec<u8>>> {
        let value = self.clone();
        ValueWatch::new(&self.entry, move || {
            let value = value.clone();
            async move { value.get().await }
        })
    }
}
