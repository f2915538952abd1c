//! Counters.

use meshwork_crdt::{Op, PnCounter, ReplicaId};
use meshwork_sync::Written;

use super::common_methods::views;
use super::{ValueEntry, ValueError};

/// A counter that can go up and down on all nodes at the same time.
///
/// Each node counts without a network, and the sum contains all additions once the nodes have
/// synced.
///
/// ```no_run
/// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// let visits = mesh.namespace("stats")?.counter("visits");
/// visits.add(3).await?;
/// visits.add(-1).await?;
/// println!("{}", visits.get().await?);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Counter(ValueEntry);

views! {
    Counter: Counter, get -> i128;
    GCounter: GCounter, get -> u128;
    BoundedCounter: BoundedCounter, get -> u128;
}

impl Counter {
    /// Adds `amount`, which may be negative.
    ///
    /// The part of each replica saturates at the limits of `i64`.
    ///
    /// # Errors
    /// [`ValueError`] if the write is refused, or not acknowledged in time.
    pub async fn add(&self, amount: i64) -> Result<Written, ValueError> {
        self.0.write(Op::Add(amount)).await
    }

    /// Returns the sum, which is 0 if the counter does not exist.
    ///
    /// # Errors
    /// [`ValueError`] if the value cannot be read, or is not such a counter.
    pub async fn get(&self) -> Result<i128, ValueError> {
        Ok(self.0.read(PnCounter::value).await?.unwrap_or(0))
    }
}

/// A counter that only goes up.
///
/// ```no_run
/// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// let sold = mesh.namespace("shop")?.g_counter("tickets-sold");
/// sold.add(2).await?;
/// println!("{}", sold.get().await?);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct GCounter(ValueEntry);

impl GCounter {
    /// Adds `amount`.
    ///
    /// The part of each replica saturates at the limit of `u64`.
    ///
    /// # Errors
    /// [`ValueError`] if the write is refused, or not acknowledged in time.
    pub async fn add(&self, amount: u64) -> Result<Written, ValueError> {
        self.0.write(Op::Increase(amount)).await
    }

    /// Returns the sum, which is 0 if the counter does not exist.
    ///
    /// # Errors
    /// [`ValueError`] if the value cannot be read, or is not such a counter.
    pub async fn get(&self) -> Result<u128, ValueError> {
        let sum = self.0.read(meshwork_crdt::GCounter::value).await?;
        Ok(sum.unwrap_or(0))
    }
}

/// A counter that never falls below zero on any node, for stock, seats or money.
///
/// Each node has *rights*, the amount that it may take away. It decides alone, so this works
/// without a network. Adding to the counter increases the rights of the node by the same amount,
/// and taking away uses them up. If a node has too few rights, its request is refused, even if the
/// sum would suffice. Another node can [give](Self::give_rights) it some of its own.
///
/// ```
/// # tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap().block_on(async {
/// # let folder = tempfile::tempdir()?;
/// # meshwork_node::setup::found(folder.path(), "home", &meshwork_node::setup::SetupOptions::default())?;
/// # let mesh = meshwork_node::Mesh::builder(folder.path()).listen("127.0.0.1:0".parse()?).start().await?;
/// let seats = mesh.namespace("cinema")?.bounded_counter("hall-1");
/// seats.add(100).await?;
/// seats.take(2).await?;
/// assert!(seats.take(99).await.is_err());
/// assert_eq!(seats.get().await?, 98);
/// # mesh.stop().await;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct BoundedCounter(ValueEntry);

impl BoundedCounter {
    /// Adds `amount` to the counter, and to the rights of this node.
    ///
    /// # Errors
    /// [`ValueError`] if the write is refused, or not acknowledged in time.
    pub async fn add(&self, amount: u64) -> Result<Written, ValueError> {
        self.0.write(Op::Deposit(amount)).await
    }

    /// Takes `amount` away from the counter, and from the rights of this node.
    ///
    /// # Errors
    /// [`ValueError`], with [`NoRights`](meshwork_crdt::NoRights) in it if this node has too
    /// few rights.
    pub async fn take(&self, amount: u64) -> Result<Written, ValueError> {
        self.0.write(Op::Withdraw(amount)).await
    }

    /// Gives `amount` of this node's rights to another node, whose replica id
    /// [`Mesh::replica`](crate::Mesh::replica) returns there.
    ///
    /// # Errors
    /// [`ValueError`], with [`NoRights`](meshwork_crdt::NoRights) in it if this node has too
    /// few rights.
    pub async fn give_rights(&self, to: ReplicaId, amount: u64) -> Result<Written, ValueError> {
        self.0.write(Op::GiveRights { to, amount }).await
    }

    /// Returns the present amount, which is 0 if the counter does not exist.
    ///
    /// # Errors
    /// [`ValueError`] if the value cannot be read, or is not such a counter.
    pub async fn get(&self) -> Result<u128, ValueError> {
        let value = self.0.read(meshwork_crdt::BoundedCounter::value).await?;
        Ok(value.unwrap_or(0))
    }

    /// Returns the amount that this node may take away or give to others.
    ///
    /// # Errors
    /// [`ValueError`] if the value cannot be read, or is not such a counter.
    pub async fn rights(&self) -> Result<u64, ValueError> {
        self.rights_of(self.0.mesh().replica()).await
    }

    /// Returns the amount that another node may take away or give to others, as far as this node
    /// knows.
    ///
    /// # Errors
    /// [`ValueError`] if the value cannot be read, or is not such a counter.
    pub async fn rights_of(&self, replica: ReplicaId) -> Result<u64, ValueError> {
        let rights = |counter: &meshwork_crdt::BoundedCounter| counter.rights(replica);
        Ok(self.0.read(rights).await?.unwrap_or(0))
    }
}
