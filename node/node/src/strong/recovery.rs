//! Recovery of the strong group from the copy of one voter.

use std::path::PathBuf;
use std::time::Duration;

use meshwork_base::internals::tasks::spawn_blocking;
use meshwork_base::wall_clock;
use meshwork_store::encryption::DataFiles;
use tokio::time::{Instant, sleep};

use super::{Backup, RecoverStrong, StrongCopy, ids, restores};
use crate::mesh::{Mesh, RequestError};

/// The result of a recovery: the strong group continues from this node's copy.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecoveredStrong {
    /// The file in the data folder with a backup of the unchanged copy. `None` in a simulated mesh.
    pub backup: Option<PathBuf>,
    /// The copy from which the group continues.
    pub copy: StrongCopy,
}

/// The time in which the failure detector notices lost voters, with a wide margin.
const DETECTION: Duration = Duration::from_mins(1);
const LOOK_EVERY: Duration = Duration::from_millis(250);

impl Mesh {
    /// Returns the copy of the strong group from which [`Mesh::recover_strong`] would continue,
    /// with its age and the voters that answer.
    ///
    /// # Errors
    /// [`RecoverStrong`], with [`RecoverStrong::Majority`] while the group works, and
    /// [`RecoverStrong::Early`] during the first seconds after the start of the node.
    pub async fn strong_copy(&self) -> Result<StrongCopy, RequestError<RecoverStrong>> {
        let copy = self.call(|node, clock| node.copy_strong(clock.now));
        Ok(copy.await.ok_or(RequestError::Stopped)??)
    }

    /// Continues the strong group from this node's copy, after a majority of its voters was lost
    /// for good.
    ///
    /// This node becomes the only voter, and other nodes that may vote join it. Before that, it
    /// writes a [backup](Backup) of the copy to the data folder.
    ///
    /// **Writes that the lost voters acknowledged after the last entry of the copy are lost.**
    /// Revisions, sessions, fencing tokens, sequences and ids continue far beyond those of the
    /// copy, so that none is issued twice.
    ///
    /// Voters of the old group that return join the new group as learners. Their old records are
    /// set aside in their stores.
    ///
    /// # Errors
    /// [`RecoverStrong`]. The group is then unchanged. While other members report a majority of the
    /// voters as alive, the call waits for up to a minute, and then fails with
    /// [`RecoverStrong::CutOff`]. A simulated node does not wait.
    pub async fn recover_strong(&self) -> Result<RecoveredStrong, RequestError<RecoverStrong>> {
        let copy = self.copy_of_lost_group().await?;
        let backup = match &self.running.files {
            Some(folder) => Some(save(folder, &copy).await?),
            None => None,
        };
        let read = Backup::decode(&copy.backup).ok();
        let rewritten = read.map_or_else(Vec::new, |read| {
            let marks = ids::marks_beyond(&read, wall_clock::now_ms());
            [marks, restores::cursors_after(&read)].concat()
        });
        let id = copy.id;
        let recover = self.call(move |node, clock| node.recover_strong(clock.now, id, &rewritten));
        recover.await.ok_or(RequestError::Stopped)??;
        Ok(RecoveredStrong { backup, copy })
    }

    /// Returns the copy once the failure detector agrees that the majority is lost.
    async fn copy_of_lost_group(&self) -> Result<StrongCopy, RequestError<RecoverStrong>> {
        let is_cut_off = || self.call(|node, _| node.is_cut_off_from_voters());
        let (copy, until) = (self.strong_copy().await?, Instant::now() + DETECTION);
        if is_cut_off().await != Some(true) {
            return Ok(copy);
        }
        while is_cut_off().await == Some(true) {
            if Instant::now() >= until || self.running.net.is_none() {
                return Err(RecoverStrong::CutOff.into());
            }
            sleep(LOOK_EVERY).await;
        }
        self.strong_copy().await
    }
}

/// Writes the backup into the data folder. The name of the file depends only on the copy.
async fn save(folder: &DataFiles, copy: &StrongCopy) -> Result<PathBuf, RecoverStrong> {
    let group: String = copy.id.group.to_string().chars().take(8).collect();
    let file = folder.file(&format!("strong-{group}-{}.backup", copy.id.last));
    let (path, bytes) = (file.path().to_owned(), copy.backup.clone());
    let written = spawn_blocking(move || file.write(&bytes)).await;
    let reason = match written {
        Ok(Ok(())) => return Ok(path),
        Ok(Err(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    let path = path.display().to_string();
    Err(RecoverStrong::Backup { path, reason })
}
