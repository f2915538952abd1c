//! The parts that only the program `meshwork` uses. They may change in any release.

pub use crate::age_file::{BackupWriter, decrypting, encrypting};
pub use crate::archive::BucketVariables;
pub use crate::archive::plan::parse_retention;
pub use crate::parallel::map_all;
pub use crate::restore::splices::{SPLICES_MAX, Splice, splices};
pub use crate::restore::tally::restore_each;
pub use crate::takeover::plan_of;
pub use crate::transport::{BackupTransport, over_transport};
pub use crate::web_agent::web_agent;
