//! The parts of the node that only the program `meshwork`, its benchmarks and its tests use.
//!
//! Applications do not need them, and they may change in any release.

pub use meshwork_base::internals::shell_word;
pub use meshwork_base::platform::{self, resident_bytes, uncache};
pub use meshwork_base::wall_clock::ms_of;
pub use meshwork_node::internals::files::{content_type_of, is_of_desktop, time_of};
#[cfg(feature = "query")]
pub use meshwork_node::internals::query::{compare_digits_too, limit_query_memory};
pub use meshwork_server::internals::{FolderTrash, TrashedFile};
pub use meshwork_store::file_value::is_file;

pub use crate::{admission, doors, net, protocol, store, traces};
