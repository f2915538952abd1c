//! Applications on Meshwork's records. The kit has the replicas, and the adapter only sees their values.

mod application;
mod stores;

pub use self::application::{Records, Transaction};
pub(crate) use self::stores::RecordStores;
