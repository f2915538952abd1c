//! Keeps the files with versions that the mesh has lost, for example in a restore from a backup.
//!
//! To the planner, such a file looks deleted or replaced. But the replicas remember each version
//! that a write has deleted or replaced, also after its tombstone was collected. A file is taken
//! away only with this evidence, and is sent again otherwise.

use meshwork_crdt::CausalContext;
use meshwork_folder::{
    AgreedFile, Content, FileForm, FolderHost, FolderPast, FolderRecord, Step, VersionId,
};
use meshwork_node::internals::mesh::has_writes;
use meshwork_node::{FileError, Options};

use super::open::{OpenFolder, dot_of};
use super::problem::SyncFailure;

/// The hash in the record of a file that is to be sent again. No content has it.
const UNSENT: [u8; 32] = [0; 32];

impl OpenFolder {
    /// Refuses a step that would take away a file with a lost version. This blocks.
    pub(super) fn keep_lost_versions(&self, step: &Step) -> Result<(), SyncFailure> {
        if !matches!(step, Step::Remove(..) | Step::Show(_) | Step::Move(_)) {
            return Ok(());
        }
        for file in step.places().into_iter().filter_map(|it| self.agreed(it)) {
            let is_in_mesh = {
                let state = self.state.lock();
                let mut versions = state.mesh.get(&file.name).into_iter().flatten();
                versions.any(|it| it.content == file.content || file.versions.contains(&it.id))
            };
            let was_synced = file.form == FileForm::Whole && file.content.hash != UNSENT;
            if was_synced && !is_in_mesh && self.wait(self.is_lost(&file))? {
                self.send_again(file)?;
                return Err(SyncFailure::Changed);
            }
        }
        Ok(())
    }

    /// Whether the replicas have never seen the versions of a file.
    async fn is_lost(&self, file: &AgreedFile) -> Result<bool, SyncFailure> {
        let entry = self.entry(&file.name)?;
        let dots = CausalContext::from_dots(file.versions.iter().map(dot_of));
        // Reads hide an expired version, but the mirror of this node has it until its deletion.
        let is_known = has_writes(&self.mesh, entry.key(), dots.clone());
        let is_known = is_known.await.ok_or(SyncFailure::Interrupted)?;
        let (live, seen) = match entry.versions().await {
            Err(FileError::NotAFile | FileError::LaterRelease) => return Ok(false),
            read => read?,
        };
        if let Some((dot, _)) = live.iter().find(|(dot, _)| dots.contains(*dot)) {
            // A listing has missed the version, so the follower reads its key again.
            self.note_write((&file.name, *dot), &[], None);
            return Err(SyncFailure::Changed);
        }
        if is_known || !seen.is_disjoint(&dots) {
            return Ok(false);
        }
        // This answer names the dots of collected tombstones.
        let mesh = self.mesh.without_session();
        let found = mesh.read(entry.key(), dots.clone(), Options::default());
        let found = found.await.map_err(FileError::from)?;
        match found.object.version() {
            version if !version.is_disjoint(&dots) => Ok(false),
            _ if found.stale => Err(SyncFailure::UnknownVersion),
            version if seen.is_superset(version) => Ok(true),
            _ => Err(SyncFailure::Changed),
        }
    }

    /// Changes the record of a file, so that the next plan treats the file as an edit of its
    /// predecessors. Other versions in the mesh stay beside it.
    fn send_again(&self, mut file: AgreedFile) -> Result<(), SyncFailure> {
        tracing::info!(path = %file.path, "the mesh has lost a version of a file, which is sent again");
        let predecessors = self.predecessors(&file);
        self.state.lock().past.remove_file(&file);
        if file.content == Content::DIRECTORY {
            return self.record(FolderRecord::Gone(file.path));
        }
        file.versions.extend(predecessors);
        file.content.hash = UNSENT;
        file.facts.modified_ns = file.facts.modified_ns.saturating_sub(1);
        file.is_fresh = true;
        self.record(FolderRecord::Agreed(file))
    }

    /// Returns the versions in the mesh that the folder has had before a file, or that the same
    /// node has written before it.
    fn predecessors(&self, file: &AgreedFile) -> Vec<VersionId> {
        let beside = self.shown_beside(&file.name, &file.versions);
        let state = self.state.lock();
        let versions = state.mesh.get(&file.name).into_iter().flatten();
        let earlier = versions.filter(|old| {
            let is_later = |id: &VersionId| id.writer == old.id.writer && id.number > old.id.number;
            (state.past.has_had(&file.name, &old.content) || file.versions.iter().any(is_later))
                && beside.iter().all(|shown| shown.content != old.content)
        });
        earlier.map(|version| version.id).collect()
    }
}
