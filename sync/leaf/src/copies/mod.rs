//! Restored, cloned and resumed stores.
//!
//! **Invariant:** a member accepts work only if it continues the history that the mesh has recorded
//! for its writer.
//!
//! 1. The position of a store is the run and the counter of its next change. Members compare it with
//!    the [dot ledger](crate::ledger) of the leaf. A device that has no change to send *checks in* with
//!    an empty one (`guard`).
//! 2. A snapshot of memory continues the run of its original. Each change and each reading therefore
//!    has a tag, and a retry counts as one only if a tag proves it (`tags`, `runs`).
//! 3. A copy makes its changes again as a new *writer*, and keeps the id of the leaf.
//! 4. If an older writer continues after that, two copies are running, and the younger one becomes a
//!    new leaf. A member asks the connected copies to check in before it accepts a new writer.
//!
//! Browsers follow these rules with their changes alone.

mod guard;
mod runs;
mod tags;
mod verdict;

pub use guard::{CopyGuard, CopyNotice, RECHECK_MS};
pub(crate) use tags::{CounterTag, thin};
pub use tags::{TAG_BIT, UploadTags, tag_record, tagged};
pub use verdict::{LeafDoubt, LeafFork, LeafVerdict, outcome_of, rests_on_tags};
