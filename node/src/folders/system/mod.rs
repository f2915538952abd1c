//! All system calls for the files of synced folders.

mod beneath;
mod flush;
mod probe;
mod writers;

pub(super) use beneath::{
    Beneath, DiskEntry, EntryType, disk_time, is_absent, set_executable, set_permissions,
    set_private,
};
pub(super) use flush::FileFlush;
pub(super) use probe::ProbedDisk;
pub(super) use writers::OpenWriters;
