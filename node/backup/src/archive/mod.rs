//! Archives: incremental and continuous backups in a directory or an S3 bucket.
//!
//! `docs/formats.md` describes the format. The modules, from the top to the bottom:
//!
//! | module | task |
//! | --- | --- |
//! | `plan`, `join`, `list` | the entry points for saving, restoring and listing |
//! | `follow`, `read` | the continuous backup, and one follower's state |
//! | `retention`, `prune` | how long states stay, and their deletion |
//! | `snapshot`, `contents`, `records` | saving keys, long files, and all other state |
//! | `catalog`, `lock` | the names of snapshots and logs; keeping writers and pruning apart |
//! | `witness` | keeping clones and old snapshots of a node out |
//! | `objects` | checksums, compression and encryption |
//! | `storage`, `directory`, `s3` | storing named bytes |

mod catalog;
mod contents;
mod directory;
mod follow;
mod join;
mod list;
mod lock;
mod objects;
pub(crate) mod plan;
mod prune;
mod read;
mod records;
mod retention;
mod s3;
mod snapshot;
mod storage;
mod witness;

pub use self::follow::ArchiveFollower;
pub(crate) use self::join::ArchivedBackup;
pub use self::list::{SavedSpan, list_archive};
pub(crate) use self::objects::is_archive;
pub use self::plan::{ArchivePlan, ArchiveRun};
pub use self::retention::ShorterRetention;
pub use self::s3::variables::BucketVariables;
