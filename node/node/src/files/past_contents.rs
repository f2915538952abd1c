//! The contents of the files in the history of a key.

use std::time::Duration;

use meshwork_crdt::{CausalContext, Object};
use meshwork_store::file_value::FileValue;
use meshwork_sync::{Key, Level};
use tokio::time::timeout;

use super::entry::{VALUE_BYTES_MAX, files_in, versions_in};
use super::references::PURGED_MS;
use crate::copies::uses::{ContentUse, key_of, uses_in};
use crate::mesh::{Mesh, Options};

/// The time for a link to wake, and for its member to confirm a content.
const CONFIRMS_WITHIN: Duration = Duration::from_secs(8);

impl Mesh {
    /// Whether the files in an earlier state still have their contents, which full disks delete.
    pub(crate) async fn has_contents(&self, key: &Key, state: &Object) -> bool {
        for file in files_in(key, state) {
            if !self.has_content(&file).await {
                return false;
            }
        }
        true
    }

    /// Whether this node or a reachable member keeps the content of a file.
    pub(super) async fn has_content(&self, file: &FileValue) -> bool {
        let (Some(contents), Some(reference)) = (&self.running.contents, file.reference()) else {
            return true;
        };
        let id = file.content_id();
        if contents.keeps_here(id).await {
            return true;
        }
        let mut holders = contents.likely_holders(id).await;
        let woken = self.call(move |node, clock| {
            holders.iter().for_each(|it| node.wake(clock.now, *it));
            holders.extend(node.wake_replica(clock.now, reference.id.replica()));
            holders
        });
        let is_kept = contents.is_kept_elsewhere(id, woken.await.unwrap_or_default());
        contents.loans().has(id) || timeout(CONFIRMS_WITHIN, is_kept).await.unwrap_or_default()
    }

    /// Ends the retention of the contents in the history of a key, before this is purged. After a
    /// failure, they stay for their usual time.
    pub(crate) async fn release_history(&self, key: &Key, timeout: Duration) -> Option<()> {
        let (mut files, mut replaced) = (Vec::new(), CausalContext::new());
        let mut before_ms = Some(u64::MAX);
        while before_ms.is_some() {
            let page = self.history(key, before_ms, timeout).await.ok()?;
            before_ms = page.before_ms;
            for mut past in page.versions {
                // A file may have a long sibling. Silent replicas would delay each of these queries.
                if past.object.is_empty()
                    && past.bytes <= VALUE_BYTES_MAX as u64
                    && page.silent.is_empty()
                {
                    past = self
                        .past_version(key, past.id, timeout)
                        .await
                        .ok()?
                        .unwrap_or(past);
                }
                let state = past.object().unwrap_or_default();
                files.extend(
                    versions_in(key, &state)
                        .into_iter()
                        .filter(|(_, it)| it.reference().is_some()),
                );
                if past.deleted {
                    replaced.join(state.version());
                }
            }
        }
        files.first()?;
        // A version in the history may still be present, as a sibling that no quorum has yet.
        let (mesh, options) = (
            self.without_session(),
            Options {
                timeout,
                ..Options::default()
            },
        );
        let present = mesh
            .read(key, CausalContext::new(), options)
            .await
            .ok()?
            .object;
        replaced.join(present.version());
        replaced.subtract(&CausalContext::from_dots(
            versions_in(key, &present).iter().map(|(dot, _)| *dot),
        ));
        files.retain(|(dot, _)| replaced.contains(*dot));
        for (_, file) in files {
            mesh.release(key, &file, timeout).await;
        }
        Some(())
    }

    /// Backdates the reference of a replaced version. Only a holder removes it, because a limited
    /// member could claim a content without references by its hash.
    async fn release(&self, key: &Key, file: &FileValue, timeout: Duration) -> Option<()> {
        let (id, set) = (file.reference()?.id, key_of(&file.root));
        let is_stalled = self.call(move |node, _| node.replication().is_stalled(&set));
        let level = if is_stalled.await? {
            Level::Local
        } else {
            Level::Quorum
        };
        let options = Options {
            timeout,
            ..Options::level(level)
        };
        let found = self
            .read(&key_of(&file.root), CausalContext::new(), options)
            .await;
        let mut uses = uses_in(&found.ok()?.object);
        uses.retain(|it| it.file().is_some_and(|it| it.id == id && it.key == *key));
        let purged = vec![ContentUse::Past(uses.first()?.file()?.clone(), PURGED_MS)];
        self.exchange_uses(&file.root, uses, purged, options)
            .await
            .ok()?;
        self.running
            .contents
            .as_ref()?
            .report_purged(file.content_id())
            .await;
        Some(())
    }
}
