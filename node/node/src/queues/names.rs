//! Lists the existing queues.

use meshwork_sync::Key;

use super::handle::{JobQueue, QueueError};
use super::records::NAMESPACE;
use crate::mesh::Mesh;
use crate::strong::Revision;

impl Mesh {
    /// Returns the names of the first hundred queues that have a job, a schedule or a setting.
    ///
    /// A queue without any remaining job is not listed.
    ///
    /// # Errors
    /// [`QueueError`].
    pub async fn queues(&self) -> Result<Vec<String>, QueueError> {
        let strong = self.strong(NAMESPACE)?;
        let (mut names, mut after) = (Vec::new(), None);
        while names.len() < QUEUES_MAX {
            let (_, keys) = strong.page_at("", after, 1).await?;
            let key = keys.first().map(|(key, _)| key.name());
            let name = key.and_then(|key| key.split(|byte| *byte == b'/').next());
            let Some(name) = name.and_then(|name| std::str::from_utf8(name).ok()) else {
                break;
            };
            names.push(name.to_owned());
            // `0` is the character after the slash, so this skips all keys of the queue.
            let Ok(behind) = Key::new(NAMESPACE, format!("{name}0").as_bytes()) else {
                break;
            };
            after = Some(behind);
        }
        Ok(names)
    }
}

impl JobQueue {
    /// Whether the queue exists, that is, holds a record or has ever held a job.
    ///
    /// # Errors
    /// [`QueueError`].
    pub async fn exists(&self) -> Result<bool, QueueError> {
        let part = format!("{}/", self.name);
        let (revision, keys) = self.strong.page_at(&part, None, 1).await?;
        // If the namespace does not exist, no queue has ever existed. Reading a sequence would
        // create one, and a new group that has a sequence cannot be restored from a backup.
        if !keys.is_empty() || revision == Revision(0) {
            return Ok(!keys.is_empty());
        }
        // The read of a sequence counts as a write, which a limited member may be denied.
        if self.strong.mesh.own_grants().await.is_some() {
            return Ok(true);
        }
        let key = Key::new(NAMESPACE, self.name.as_bytes())?;
        let drawn = self.strong.mesh.sequence(&key).next(0).await?;
        Ok(drawn.start > 1)
    }
}

const QUEUES_MAX: usize = 100;
