//! Event logs: streams of entries that are written once.
//!
//! 1. An append draws an id from the hybrid clock, and writes a register with the name `STREAM/@ID`
//!    (`append`). This needs no network. The copies of a stream merge by union, like all keys.
//! 2. A reader lists the entries after the last one that it has. An entry from a node that was
//!    offline belongs before that one, so a cursor also contains a place in the order of changes of
//!    the node, which reveals such late entries (`read`).
//! 3. A projection applies a function to the entries in the order of their ids (`projection`). Its
//!    snapshots record a checksum of the entries that they contain (`snapshots`). After a late or a
//!    deleted entry, it begins again at the last snapshot with a correct checksum.
//! 4. A consumer reads many logs, and stores in the mesh which entries it has (`consumer`).
//! 5. In a strong namespace, the strong group orders the appends, and no entry is late.
//!
//! **Invariant:** the state of a projection is the result of its function for the entries that the
//! node has, in their order and each once, whenever the node was killed. Entries that expire stay
//! in it.

mod append;
pub(crate) mod consumer;
mod cursor;
mod entry;
mod error;
mod handle;
mod projection;
pub(crate) mod read;
mod snapshots;

pub use append::Appended;
pub use consumer::{BatchReceipt, ConsumedBatch, LogConsumer, ParseBatchReceipt};
pub use cursor::{LogCursor, ParseLogCursor};
pub use entry::LogEntry;
pub use error::LogError;
pub use handle::EventLog;
pub use projection::Projection;
pub use read::{LogFollower, LogPage};
