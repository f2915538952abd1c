//! Restored, cloned and resumed stores.
//!
//! **Invariant:** a member accepts work only if it continues the history that the mesh has recorded
//! for its writer.
//!
//! 1. The position of a store is the run and the counter of its next change. Members compare it with
//!    the [`Claims`](crate::Claims) of the leaf. A device that has no change to send *checks in* with
//!    an empty one (`guard`).
//! 2. The position of a running program is its last request (`trail`). A snapshot of its memory
//!    lacks this request, and begins another run. A program also does so as a precaution (`runs`).
//! 3. A copy makes its changes again as a new *writer*, and keeps the id of the leaf.
//! 4. If an older writer continues after that, two copies are running, and the younger one becomes a
//!    new leaf. A member asks the connected copies to check in before it accepts a new writer.
//!
//! Browsers follow rules 1, 3 and 4 with their changes alone.

mod guard;
mod runs;
mod trail;

pub use guard::{CopyGuard, CopyNotice, RECHECK_MS};
pub use trail::{Trail, TrailEnds};
