//! The parts of the node that only the program `meshwork`, its benchmarks and its tests use.
//!
//! Applications do not need them, and they may change in any release.

pub use crate::attachments::{content_type_of, is_of_desktop, time_of};
pub use crate::file_value::is_file;
pub use crate::folders::{FolderTrash, TrashedFile};
pub use crate::platform::resident_bytes;
pub use crate::platform::uncache;
#[cfg(feature = "query")]
pub use crate::query::{compare_digits_too, limit_query_memory};
pub use crate::wall_clock::ms_of;
pub use crate::{admission, doors, net, platform, protocol, store, traces};
