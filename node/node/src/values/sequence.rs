//! Lists.

use meshwork_crdt::{Dot, Kind, Op};
use meshwork_sync::Written;

use super::common_methods::views;
use super::{Answered, ChangeError, ValueEntry, ValueError};

/// A list with elements that can be moved, such as the tasks on a board or the songs of a playlist.
///
/// The id of an element is the [`Written::dot`] of the write that inserted it. It stays the same
/// when the element is moved or gets another value. If an element no longer exists, methods that
/// name it return an error that contains [`EditSequence`](meshwork_crdt::EditSequence). An element
/// may have 16 MiB.
///
/// ```
/// # tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap().block_on(async {
/// # let folder = tempfile::tempdir()?;
/// # meshwork_node::setup::found(folder.path(), "home", &meshwork_node::setup::SetupOptions::default())?;
/// # let mesh = meshwork_node::Mesh::builder(folder.path()).listen("127.0.0.1:0".parse()?).start().await?;
/// let tasks = mesh.namespace("board")?.sequence("today");
/// let tea = tasks.push("buy tea").await?.dot;
/// let call = tasks.push("call home").await?.dot;
/// tasks.move_after(call, None).await?;
/// tasks.write(tea, "buy green tea").await?;
/// let elements = tasks.elements().await?;
/// assert_eq!(elements, [(call, b"call home".to_vec()), (tea, b"buy green tea".to_vec())]);
/// # mesh.stop().await;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct Sequence(ValueEntry);

views! {
    Sequence: Sequence, elements -> Vec<(Dot, Vec<u8>)>;
}

impl Sequence {
    /// Inserts an element after `after`, or at the beginning with `None`.
    ///
    /// Its id is the dot in the result.
    ///
    /// # Errors
    /// [`ValueError`] if the write is refused, or not acknowledged in time.
    pub async fn insert_after(
        &self,
        after: Option<Dot>,
        value: impl Into<Vec<u8>>,
    ) -> Result<Written, ValueError> {
        let value = value.into();
        self.0.write(Op::InsertAfter { after, value }).await
    }

    /// Appends an element to the list.
    ///
    /// At the levels `quorum` and `all`, this reads the whole list first. If this node has no copy
    /// of the list and no replica is reachable, the element goes to the beginning.
    ///
    /// # Errors
    /// [`ValueError`] if the list cannot be read, or the write is refused or not acknowledged in
    /// time.
    pub async fn push(&self, value: impl Into<Vec<u8>>) -> Result<Written, ValueError> {
        self.0.append(value.into()).await
    }

    /// Moves an element after `after`, or to the beginning with `None`.
    ///
    /// Of concurrent moves of one element, the latest wins.
    ///
    /// # Errors
    /// [`ValueError`] if the write is refused, or not acknowledged in time.
    pub async fn move_after(
        &self,
        element: Dot,
        after: Option<Dot>,
    ) -> Result<Written, ValueError> {
        self.0.write(Op::MoveAfter { element, after }).await
    }

    /// Replaces the value of an element.
    ///
    /// Of concurrent writes to one element, the latest wins.
    ///
    /// # Errors
    /// [`ValueError`] if the write is refused, or not acknowledged in time.
    pub async fn write(
        &self,
        element: Dot,
        value: impl Into<Vec<u8>>,
    ) -> Result<Written, ValueError> {
        let value = value.into();
        self.0.write(Op::WriteElement { element, value }).await
    }

    /// Removes an element.
    ///
    /// It survives if another node moves or writes it at the same time.
    ///
    /// # Errors
    /// [`ValueError`] if the write is refused, or not acknowledged in time.
    pub async fn remove(&self, element: Dot) -> Result<Written, ValueError> {
        self.0.write(Op::RemoveElement(element)).await
    }

    /// Removes and returns the first element, or returns `None` if the list is empty.
    ///
    /// Two clients of one node never get the same element. Clients of different nodes may.
    ///
    /// # Errors
    /// [`ChangeError`]. If the removal was not acknowledged in time, the error contains the
    /// element.
    pub async fn take(&self) -> Result<Answered<Option<Vec<u8>>>, ChangeError<Option<Vec<u8>>>> {
        self.0.take(Kind::Sequence).await
    }

    /// Returns the elements in their order, each with its id.
    ///
    /// # Errors
    /// [`ValueError`] if the value cannot be read, or is not a list.
    pub async fn elements(&self) -> Result<Vec<(Dot, Vec<u8>)>, ValueError> {
        let elements = |list: &meshwork_crdt::Sequence| {
            let elements = list.elements().into_iter();
            elements
                .map(|(name, value)| (name, value.to_vec()))
                .collect()
        };
        Ok(self.0.read(elements).await?.unwrap_or_default())
    }
}
