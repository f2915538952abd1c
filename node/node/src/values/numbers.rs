//! The greatest and the least of all written numbers.

use meshwork_crdt::Op;
use meshwork_sync::Written;

use super::common_methods::views;
use super::{ValueEntry, ValueError};

/// The greatest of all numbers that any node has written, such as a high-water mark or the newest
/// version in use.
///
/// ```no_run
/// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// let newest = mesh.namespace("app")?.max("schema-version");
/// newest.put(12).await?;
/// println!("{:?}", newest.get().await?);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Max(ValueEntry);

views! {
    Max: Max, get -> Option<i64>;
    Min: Min, get -> Option<i64>;
}

impl Max {
    /// Writes a number.
    ///
    /// It becomes the value if it is the greatest so far.
    ///
    /// # Errors
    /// [`ValueError`] if the write is refused, or not acknowledged in time.
    pub async fn put(&self, number: i64) -> Result<Written, ValueError> {
        self.0.write(Op::Max(number)).await
    }

    /// Returns the greatest number, or `None` if there is none.
    ///
    /// # Errors
    /// [`ValueError`] if the value cannot be read, or is of another kind.
    pub async fn get(&self) -> Result<Option<i64>, ValueError> {
        Ok(self.0.read(meshwork_crdt::Max::value).await?.flatten())
    }
}

/// The least of all numbers that any node has written.
///
/// ```no_run
/// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// let first = mesh.namespace("app")?.min("first-seen-ms");
/// first.put(1_780_000_000_000).await?;
/// println!("{:?}", first.get().await?);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Min(ValueEntry);

impl Min {
    /// Writes a number.
    ///
    /// It becomes the value if it is the least so far.
    ///
    /// # Errors
    /// [`ValueError`] if the write is refused, or not acknowledged in time.
    pub async fn put(&self, number: i64) -> Result<Written, ValueError> {
        self.0.write(Op::Min(number)).await
    }

    /// Returns the least number, or `None` if there is none.
    ///
    /// # Errors
    /// [`ValueError`] if the value cannot be read, or is of another kind.
    pub async fn get(&self) -> Result<Option<i64>, ValueError> {
        Ok(self.0.read(meshwork_crdt::Min::value).await?.flatten())
    }
}
