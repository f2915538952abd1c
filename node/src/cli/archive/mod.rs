//! Archives: incremental and continuous backups in a directory or an S3 bucket.
//!
//! `docs/archives.md` describes the format. The modules, from the top to the bottom:
//!
//! | module | task |
//! | --- | --- |
//! | `command` | `meshwork backup --to`, and the follower of `meshwork up` |
//! | `follow`, `read`, `prune` | the continuous backup, the restore, and retention |
//! | `snapshot`, `contents`, `records` | saving keys, long files, and all other state |
//! | `catalog`, `lock` | the names of snapshots and logs; keeping writers and pruning apart |
//! | `witness` | keeping clones and old snapshots of a node out |
//! | `objects` | checksums, compression and encryption |
//! | `storage`, `directory`, `s3` | storing named bytes |

mod catalog;
mod command;
mod contents;
mod directory;
mod follow;
mod lock;
mod objects;
mod prune;
mod read;
mod records;
mod s3;
mod snapshot;
mod storage;
mod witness;

pub(crate) use self::command::{ArchiveArgs, ArchivePlan, save};
pub(crate) use self::follow::ArchiveFollower;
pub(crate) use self::objects::is_archive;
pub(crate) use self::read::ArchivedBackup;
pub(crate) use self::witness::testify_before_restore;
