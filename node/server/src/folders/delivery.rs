//! Checks that other machines can get the changes of a folder.

use meshwork_folder::{Content, FolderPath};
use meshwork_membership::State;
use meshwork_store::content::ContentId;

use super::content::id_of;
use super::open::OpenFolder;

/// The number of contents about which other members are asked at once.
pub(super) const ASKED_AT_ONCE: usize = 256;
/// The same for the first question, which a waiting user repeats several times a second.
const ASKED_FIRST: usize = 4;

impl OpenFolder {
    /// Returns the reason why the node stores no changes, so that it misses those of other machines.
    pub(super) async fn store_problem(&self) -> Option<String> {
        let failure = self
            .mesh
            .call(|node, _| node.store_failure().cloned())
            .await??;
        Some(format!(
            "the node cannot store changes in its data folder ({failure}): see `meshwork status`"
        ))
    }

    /// Whether this machine can be switched off: other members have its keys and contents. A server
    /// does not wait for sleeping laptops, and the only member of a mesh waits for nothing.
    pub(super) async fn is_delivered(&self) -> bool {
        if !self.state.lock().doubted.unconfirmed.is_empty() {
            return false;
        }
        let (target, me) = (self.target.clone(), self.mesh.id());
        let found = self.mesh.call(move |node, _| {
            let is_alone = node.members().all(|it| it.state == State::Left);
            let is_current = match node.members().any(|it| it.state == State::Alive) {
                // After a restart, a complete mirror still lacks the latest changes.
                true => {
                    let mut behind = node.replication().mirrors_behind().into_keys();
                    !behind.any(|it| it.namespace == target.namespace && it.name.is_empty())
                }
                false => is_alone || node.placement().servers().contains(&me),
            };
            (is_current && node.has_arrived(Some(&target))).then_some(is_alone)
        });
        match found.await.flatten() {
            Some(is_alone) => is_alone || self.has_delivered_contents().await,
            None => false,
        }
    }

    /// Returns the bytes of contents that no other member is known to have.
    pub(super) fn undelivered_bytes(&self) -> u64 {
        let state = self.state.lock();
        let bytes: u64 = state.undelivered.iter().map(|(_, it)| it.bytes).sum();
        bytes.saturating_sub(state.partly_delivered_bytes)
    }

    async fn has_delivered_contents(&self) -> bool {
        let Ok(contents) = self.contents() else {
            return true;
        };
        let mut count = ASKED_FIRST;
        loop {
            let asked: Vec<(FolderPath, Content)> = self
                .state
                .lock()
                .undelivered
                .iter()
                .take(std::mem::replace(&mut count, ASKED_AT_ONCE))
                .cloned()
                .collect();
            if asked.is_empty() {
                return true;
            }
            // The holders may be offline by now, so the node's own bookkeeping comes first.
            let has_copies: Vec<bool> = match contents.undelivered().await {
                0 => vec![true; asked.len()],
                _ => {
                    let ids: Vec<ContentId> =
                        asked.iter().map(|(_, content)| id_of(content)).collect();
                    let places = contents.places(&ids).await;
                    let partial = places.iter().filter(|it| it.others == 0);
                    self.state.lock().partly_delivered_bytes =
                        partial.map(|it| it.other_bytes).sum();
                    places.iter().map(|it| it.others > 0).collect()
                }
            };
            for (file, _) in asked.iter().zip(&has_copies).filter(|(_, has)| **has) {
                self.state.lock().undelivered.remove(file);
            }
            if has_copies.contains(&false) {
                return false;
            }
        }
    }
}
