//! The hash of a content is no permission to read it.
//!
//! The value of a file contains no secret, so each writer can compose a value with any hash. Nodes
//! refuse such values from clients and leaves. A limited member writes its values offline, so the
//! other members check its references instead, and serve contents by these.

use meshwork_base::platform::blocking;
use meshwork_crdt::{CausalContext, Object, ReplicaId};
use meshwork_membership::NodeId;
use meshwork_protocol::StoreOwner;
use meshwork_store::content::ContentId;
use meshwork_store::file_value::FileValue;
use meshwork_sync::internals::had_limited_writers;
use meshwork_sync::{Key, Level, ReadError, Right};

use super::entry::{FileEntry, files_in};
use super::references::whole_content;
use crate::copies::uses::{ContentUse, key_of, uses_in};
use crate::mesh::serving::member_may;
use crate::mesh::{Mesh, Options, RequestError};
use crate::values::past::VisiblePast;

/// The number of files that are read for the length of a content.
const FILES_READ_MAX: usize = 8;

/// Whether a client may write the value of a file without sending its content. The key must have
/// this content, or have had it in the client's part of the history, as for an undo. In that case,
/// a member must still keep it.
///
/// # Errors
/// [`ReadError`] if the key or its history cannot be read.
pub async fn may_write_value(
    mesh: &Mesh,
    past: &VisiblePast,
    key: &Key,
    file: &FileValue,
) -> Result<bool, RequestError<ReadError>> {
    // The hash of an inline content is not verified, and so proves nothing.
    let is_same = |it: &FileValue| it.reference().is_some() && it.root == file.root;
    let has_it = |object: Object| files_in(key, &object).iter().any(is_same);
    let options = Options::default();
    if file.reference().is_some() && !Box::pin(mesh.is_rightful(key, file.root)).await {
        return Ok(false);
    }
    if file.reference().is_none()
        || has_it(mesh.read(key, CausalContext::new(), options).await?.object)
    {
        return Ok(true);
    }
    let page = past.history(mesh, key, None, options.timeout).await?;
    let had_it = page
        .versions
        .iter()
        .filter_map(|it| it.object())
        .any(has_it);
    Ok(had_it && mesh.has_content(file).await)
}

impl Mesh {
    /// Returns the files that refer to a content.
    pub(crate) async fn referring_files(&self, root: &[u8; 32], level: Level) -> Option<Vec<Key>> {
        let (mesh, key) = (self.without_session(), key_of(root));
        let found = mesh.read(&key, CausalContext::new(), Options::level(level));
        let uses = uses_in(&found.await.ok()?.object);
        let files = uses.iter().filter_map(ContentUse::file);
        Some(files.map(|it| it.key.clone()).collect())
    }

    /// Does the same without waiting for silent replicas. A limited member finds no files.
    pub(crate) async fn known_files(&self, root: &[u8; 32]) -> Vec<Key> {
        let key = key_of(root);
        let files = match self
            .call(move |node, _| node.replication().is_stalled(&key))
            .await
        {
            Some(false) => self.referring_files(root, Level::Any).await,
            Some(true) | None => None,
        };
        files.unwrap_or_default()
    }

    /// Returns the first file that a member may read.
    pub(crate) async fn first_readable(&self, member: NodeId, files: Vec<Key>) -> Option<Key> {
        let mut files = files.into_iter();
        self.call(move |node, _| files.find(|it| member_may(node, member, Right::Read, it)))
            .await?
    }

    /// Returns the other member that has a store, if it is limited.
    pub(crate) async fn limited_owner(&self, store: ReplicaId) -> Option<NodeId> {
        let owner = self.call(move |node, _| match node.owner_of(store) {
            StoreOwner::Member(it) => node.grants_of(it).map(|_| it),
            StoreOwner::Myself | StoreOwner::Gone | StoreOwner::Unknown => None,
        });
        owner.await?
    }

    /// Whether a file has a right to a content. The writer that its value names may be forged, so a
    /// version without a reference needs this right from each limited member that may write the key.
    pub(crate) async fn is_rightful(&self, file: &Key, root: [u8; 32]) -> bool {
        let key = file.clone();
        let writers = self.call(move |node, _| {
            let limited = node
                .members()
                .map(|it| it.id)
                .filter(|it| node.grants_of(*it).is_some());
            let writers = limited.filter(|it| member_may(node, *it, Right::Write, &key));
            had_limited_writers(node.replication(), &key).then(|| Vec::from_iter(writers))
        });
        let writers = match writers.await {
            Some(Some(writers)) => writers,
            answer => return answer.is_some(),
        };
        let known = self.known_files(&root).await;
        if known.is_empty() || known.contains(file) || self.owes_own(file, &root) {
            return true;
        }
        let others = self
            .referring_files(&root, Level::Quorum)
            .await
            .unwrap_or(known);
        for member in &writers {
            if !self.may_refer(*member, file, root, others.clone()).await {
                return false;
            }
        }
        !writers.is_empty() || others.contains(file)
    }

    /// Whether this node has given a content to a file, and still owes the reference.
    fn owes_own(&self, file: &Key, root: &[u8; 32]) -> bool {
        let contents = self.running.contents.as_ref();
        contents.is_some_and(|it| it.owed().has_written(self.replica(), file, root))
    }

    /// Whether a member may give a content to a file, beside the `others` that have it. The member
    /// must be a reader of one of them, or show that it has the content.
    pub(crate) async fn may_refer(
        &self,
        member: NodeId,
        file: &Key,
        root: [u8; 32],
        mut others: Vec<Key>,
    ) -> bool {
        if others.is_empty()
            || others.contains(file)
            || self.first_readable(member, others.clone()).await.is_some()
        {
            return true;
        }
        others.insert(0, file.clone());
        match (
            self.find_content(root, others).await,
            &self.running.contents,
        ) {
            (Some(id), Some(contents)) => contents.ask_for_proof(member, id).await,
            _ => false,
        }
    }

    /// Finds the length of a content, which references lack.
    async fn find_content(&self, root: [u8; 32], files: Vec<Key>) -> Option<ContentId> {
        for file in files.into_iter().take(FILES_READ_MAX) {
            let entry = FileEntry::new(self.without_session(), file, Options::default());
            if let Ok(Some(found)) = entry.read().await
                && let Some(version) = found.version(&root).filter(|it| it.reference().is_some())
            {
                return Some(version.content_id());
            }
        }
        let store = self.running.contents.as_ref()?.store().clone();
        blocking(move || whole_content(&store, &root)).await.ok()?
    }
}
