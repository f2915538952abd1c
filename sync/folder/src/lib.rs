//! The planner of synced folders for the Meshwork data mesh.
//!
//! A folder stays in sync with the files under a prefix of the mesh. A [`FolderView`] has the three
//! trees: the files in the mesh, those on the disk, and the versions on which both last agreed. Its
//! [plan](FolderView::plan) consists of [`Step`]s, which [`carry_out`] applies to a
//! [`FolderHost`] with a real or a simulated disk. The host then updates the trees, and plans again
//! until no step is left.
//!
//! This crate reads no clock and no file. Its tests run whole meshes of folders on simulated disks,
//! which stop between any two actions, fill up, lose events and confuse names.
//!
//! ```
//! use std::collections::BTreeMap;
//!
//! use meshwork_folder::{
//!     DiskFile, DiskTree, FileFacts, FileForm, FolderPath, FolderRecords, FolderRules, FolderView,
//!     MeshTree, Step,
//! };
//!
//! let path = FolderPath::new(b"album/cat.jpg")?;
//! let file = DiskFile {
//!     path: path.clone(),
//!     facts: FileFacts { bytes: 2_000, modified_ns: 1, ..FileFacts::default() },
//!     form: FileForm::Whole,
//!     content: None,
//!     is_settled: true,
//! };
//! let mut disk = DiskTree::default();
//! disk.files.insert(path, file.clone());
//! let view = FolderView {
//!     rules: &FolderRules::default(),
//!     mesh: &MeshTree::new(),
//!     is_mesh_complete: true,
//!     disk: &disk,
//!     records: &FolderRecords::default(),
//!     writers: &BTreeMap::new(),
//!     deleted_lately: 0,
//!     is_deletion_confirmed: false,
//! };
//! // The content of a new file is unknown, so the folder reads it before it sends it to the mesh.
//! assert_eq!(view.plan().steps, [Step::Read(file)]);
//! # Ok::<(), meshwork_folder::InvalidPath>(())
//! ```

mod carry_out;
mod directories;
mod ignore;
mod names;
mod path;
mod plan;
mod records;
mod step;
mod subfolders;
mod trees;

pub use carry_out::{FileMode, FolderHost, carry_out};
pub use ignore::{EntryKind, IGNORE_BYTES_MAX, IGNORE_FILE, IgnoreRules};
pub use names::{
    DiskRules, NAME_BYTES_MAX, PLACEHOLDER, is_name_on_windows, placeholder_of, without_placeholder,
};
pub use path::{FolderPath, InvalidPath};
pub use plan::{
    ChangedPaths, DeletionQuestion, FolderAge, FolderPast, FolderPlan, FolderView, OldFilesQuestion,
};
pub use records::{FolderRecord, FolderRecords, RestoredRecords, SentFile};
pub use step::{MovedFile, NewFile, NewVersion, Removal, Step};
pub use subfolders::Subfolders;
pub use trees::{
    AgreedFile, Content, DiskFile, DiskTree, FileFacts, FileForm, FileVersion, FolderRules,
    MeshTree, ShownVersion, VersionId,
};

#[cfg(test)]
mod tests;
