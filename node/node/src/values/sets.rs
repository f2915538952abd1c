//! Sets.

use std::collections::BTreeSet;

use meshwork_crdt::{Kind, Op};
use meshwork_sync::Written;

use super::common_methods::views;
use super::{Answered, ChangeError, ValueBytes, ValueEntry, ValueError};

/// A set in which an addition wins over a concurrent removal.
///
/// An element may have 64 KiB.
///
/// ```no_run
/// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// let tags = mesh.namespace("notes")?.set("tags");
/// tags.add("garden").await?;
/// tags.remove("work").await?;
/// for tag in tags.texts().await? {
///     println!("{tag}");
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Set(ValueEntry);

views! {
    Set: Set, elements -> BTreeSet<Vec<u8>>;
    RwSet: RwSet, elements -> BTreeSet<Vec<u8>>;
    GSet: GSet, elements -> BTreeSet<Vec<u8>>;
}

impl Set {
    /// Adds an element.
    ///
    /// # Errors
    /// [`ValueError`] if the write is refused, or not acknowledged in time.
    pub async fn add(&self, element: impl ValueBytes) -> Result<Written, ValueError> {
        self.0.write(Op::Insert(element.into())).await
    }

    /// Removes an element.
    ///
    /// Additions on other nodes that this node has not seen yet survive.
    ///
    /// # Errors
    /// [`ValueError`] if the write is refused, or not acknowledged in time.
    pub async fn remove(&self, element: impl ValueBytes) -> Result<Written, ValueError> {
        self.0.write(Op::Remove(element.into())).await
    }

    /// Removes and returns any one element, or returns `None` if the set is empty.
    ///
    /// Two clients of one node never get the same element. Clients of different nodes may.
    ///
    /// # Errors
    /// [`ChangeError`]. If the removal was not acknowledged in time, the error contains the
    /// element.
    pub async fn take(&self) -> Result<Answered<Option<Vec<u8>>>, ChangeError<Option<Vec<u8>>>> {
        self.0.take(Kind::Set).await
    }
}

/// Defines how the elements of each set are read.
macro_rules! elements {
    ($($set:ident: $crdt:ident;)+) => {$(
        impl $set {
            /// Returns the elements as bytes.
            ///
            /// [`texts`](Self::texts) returns them as text.
            ///
            /// # Errors
            /// [`ValueError`] if the value cannot be read, or is not such a set.
            pub async fn elements(&self) -> Result<BTreeSet<Vec<u8>>, ValueError> {
                let elements = |set: &meshwork_crdt::$crdt<Vec<u8>>| set.iter().cloned().collect();
                Ok(self.0.read(elements).await?.unwrap_or_default())
            }

            /// Returns the elements as text.
            ///
            /// # Errors
            /// [`ValueError`], with [`ValueError::NotText`] if an element is not valid UTF-8.
            pub async fn texts(&self) -> Result<BTreeSet<String>, ValueError> {
                let texts = self.elements().await?.into_iter().map(String::from_utf8);
                let texts: Result<BTreeSet<String>, _> = texts.collect();
                texts.map_err(|_bytes| ValueError::NotText)
            }
        }
    )+};
}

elements! {
    Set: AwSet;
    RwSet: RwSet;
    GSet: GSet;
}

/// A set in which a removal wins over a concurrent addition, for access lists, which should deny
/// access in case of doubt.
///
/// The set remembers removed elements, so its size depends on all elements that it ever had. An
/// element may have 64 KiB.
///
/// ```no_run
/// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// let guests = mesh.namespace("door")?.rw_set("guests");
/// guests.add("ann").await?;
/// guests.remove("bob").await?; // also if another node adds him at the same time
/// println!("{:?}", guests.texts().await?);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct RwSet(ValueEntry);

impl RwSet {
    /// Adds an element.
    ///
    /// It stays removed if another node has removed it and this node has not seen that yet.
    ///
    /// # Errors
    /// [`ValueError`] if the write is refused, or not acknowledged in time.
    pub async fn add(&self, element: impl ValueBytes) -> Result<Written, ValueError> {
        self.0.write(Op::Admit(element.into())).await
    }

    /// Removes an element, even if it was never added.
    ///
    /// # Errors
    /// [`ValueError`] if the write is refused, or not acknowledged in time.
    pub async fn remove(&self, element: impl ValueBytes) -> Result<Written, ValueError> {
        self.0.write(Op::Ban(element.into())).await
    }
}

/// A set that only grows.
///
/// An element may have 64 KiB.
///
/// ```no_run
/// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// let seen = mesh.namespace("feed")?.g_set("seen");
/// seen.add("article-17").await?;
/// println!("{} articles", seen.elements().await?.len());
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct GSet(ValueEntry);

impl GSet {
    /// Adds an element.
    ///
    /// # Errors
    /// [`ValueError`] if the write is refused, or not acknowledged in time.
    pub async fn add(&self, element: impl ValueBytes) -> Result<Written, ValueError> {
        self.0.write(Op::Gather(element.into())).await
    }
}
