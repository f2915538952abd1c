//! Decides whether the files of a folder are safe, so that this machine can be lost.

use std::collections::BTreeSet;

use meshwork_folder::{Content, FolderPath};
use meshwork_membership::NodeId;
use meshwork_node::internals::mesh::{
    UndeliveredKeys, member_names, other_members, store_failure, undelivered_keys,
};
use meshwork_store::content::ContentId;
use meshwork_sync::Right;

use super::content::id_of;
use super::open::OpenFolder;

/// The work that is left until a folder is safe.
#[derive(Clone, Debug, Default)]
pub(super) struct OpenDelivery {
    /// The bytes of keys and contents that have yet to arrive, as far as they are known.
    pub(super) bytes: u64,
    /// The names of the members that lack them. Without servers, any member may take a content.
    pub(super) waits_for: Vec<String>,
}

/// The number of contents about which other members are asked at once.
pub(super) const ASKED_AT_ONCE: usize = 256;
/// The same for the first question, which a waiting user repeats several times a second.
const ASKED_FIRST: usize = 4;

impl OpenFolder {
    /// Returns a message if the node may not read the files, so that it misses their changes.
    pub(super) async fn grant_problem(&self) -> Option<String> {
        let grants = self.mesh.own_grants().await?;
        let may_read = grants
            .iter()
            .any(|it| it.allows(Right::Read, Some(&self.target)));
        let message = "this node may not read these files: run `meshwork members limit` on another member, or `meshwork folder stop` here";
        (!may_read).then(|| message.to_owned())
    }

    /// Returns the reason why the node stores no changes, so that it misses those of other machines.
    pub(super) async fn store_problem(&self) -> Option<String> {
        let failure = store_failure(&self.mesh).await?;
        Some(format!(
            "the node cannot store changes in its data folder ({failure}): see `meshwork status`"
        ))
    }

    /// Returns `None` if the keys and the contents of all files are safe, whoever has written them.
    /// A server does not wait for sleeping laptops, and the only member of a mesh waits for nothing.
    pub(super) async fn open_delivery(&self) -> Option<OpenDelivery> {
        let keys = undelivered_keys(&self.mesh, self.target.clone()).await;
        let others = other_members(&self.mesh).await;
        let is_alone = others.as_ref().is_some_and(|it| it.instances.is_empty());
        let are_contents_safe = (is_alone || self.are_contents_safe().await)
            && self.state.lock().doubted.unconfirmed.is_empty();
        if keys.is_none() && are_contents_safe {
            return None;
        }

        let UndeliveredKeys { bytes, members } = keys.unwrap_or_default();
        let mut members: BTreeSet<NodeId> = members;
        if !are_contents_safe && let Ok(contents) = self.contents() {
            members.extend(contents.servers());
        }
        Some(OpenDelivery {
            bytes: bytes + self.unsafe_bytes().await,
            waits_for: member_names(&self.mesh, members).await,
        })
    }

    /// Returns the bytes of the folder's contents that no safe place has yet.
    async fn unsafe_bytes(&self) -> u64 {
        let Ok(contents) = self.contents() else {
            return 0;
        };
        let not_safe = contents.not_safe().await;

        // The list also has contents that became safe while no user asked.
        let state = self.state.lock();
        let listed = state.undelivered.iter().map(|(_, it)| id_of(it));
        let open: BTreeSet<ContentId> = listed.filter(|it| not_safe.contains(it)).collect();
        let bytes: u64 = open.iter().map(|it| it.bytes).sum();
        bytes.saturating_sub(state.partly_delivered_bytes)
    }

    /// Asks for the contents that were not safe at the last check, until one still is not.
    async fn are_contents_safe(&self) -> bool {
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
            let are_safe: Vec<bool> = match contents.undelivered().await {
                0 => vec![true; asked.len()],
                _ => {
                    let ids: Vec<ContentId> =
                        asked.iter().map(|(_, content)| id_of(content)).collect();
                    let places = contents.places(&ids).await;
                    let partial = places.iter().filter(|it| !it.is_safe);
                    self.state.lock().partly_delivered_bytes =
                        partial.map(|it| it.safe_bytes).sum();
                    places.iter().map(|it| it.is_safe).collect()
                }
            };

            for (file, _) in asked.iter().zip(&are_safe).filter(|(_, is_safe)| **is_safe) {
                self.state.lock().undelivered.remove(file);
            }
            if are_safe.contains(&false) {
                return false;
            }
        }
    }

    /// Lets this node deliver the content of a file in the folder, in case its author is lost. This
    /// blocks.
    pub(super) fn deliver(&self, name: &FolderPath, content: Content) {
        if let Ok(contents) = self.contents() {
            self.runtime.block_on(contents.deliver(id_of(&content)));
            let mut state = self.state.lock();
            let mut versions = state.mesh.get(name).into_iter().flatten();
            if versions.any(|it| it.content == content) {
                state.undelivered.insert((name.clone(), content));
            }
        }
    }
}
