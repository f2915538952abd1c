//! References of files that this node may still write.

use std::collections::BTreeSet;

use meshwork_base::locked::Locked;
use meshwork_store::file_value::ReferenceId;

/// References that were added before their files, and must not be removed yet.
///
/// If it is unknown whether a file was written, its reference stays here until the node restarts.
#[derive(Debug, Default)]
pub struct UnsettledReferences(Locked<BTreeSet<ReferenceId>>);

impl UnsettledReferences {
    pub(crate) fn add(&self, ids: &[ReferenceId]) {
        if !ids.is_empty() {
            self.0.lock().extend(ids);
        }
    }

    /// Notes that the files of these references were written, or never will be.
    pub(crate) fn settle(&self, ids: &[ReferenceId]) {
        if !ids.is_empty() {
            self.0.lock().retain(|id| !ids.contains(id));
        }
    }

    pub(crate) fn contains(&self, id: ReferenceId) -> bool {
        self.0.lock().contains(&id)
    }
}
