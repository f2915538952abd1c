//! The references of files to their contents.
//!
//! Each content has a key in a namespace of the mesh itself: a set in which additions win over
//! concurrent removals, with one element for each version of a file that refers to the content.
//! Members that hold the content may delete it once this set is empty.
//!
//! * A reference is written before the version of the file that needs it. If this node lacks the
//!   content, a quorum must have the reference first, because the holders of the content look there
//!   before they delete it.
//! * A node that cannot write a reference at once owes it: the node notes it durably, keeps the
//!   content, and adds the reference later. A neighbour that carries the file does the same.
//! * Each version has a reference of its own. A node that replaces or deletes
//!   a file retires the references of exactly those versions that its write has replaced. A
//!   concurrent version, which this node has not seen, thus keeps its reference and its content.
//! * A retired reference keeps its content for as long as the version can be restored.
//! * The id of a reference names the node that has written it. If the file never followed, because
//!   the node has crashed, only this node can know that. After it has left the mesh, the reference
//!   is not needed any more.
//!
//! The same set has the [locations](crate::copies::verdict) of the content's copies.

use std::io;
use std::time::Duration;

use meshwork_base::platform::blocking;
use meshwork_crdt::Op;
use meshwork_membership::NodeId;
use meshwork_protocol::Node;
use meshwork_store::content::{ContentId, ContentStore, PinnedContent};
use meshwork_store::file_value::{FileReference, FileValue, ReferenceId};
use meshwork_sync::{Expires, Key, Level, Right, StoreFailure, WriteError};

use crate::copies::uses::{ContentUse, key_of};
use crate::driver::SharedRunning;
use crate::mesh::serving::member_may;
use crate::mesh::{Mesh, Options, RequestError};
use crate::transfer::WrittenReference;

/// References that were added before their files.
///
/// While they are held, no member removes them. If this value is dropped without
/// [`settle`](Self::settle), the file may still be written, and they stay until the node restarts.
#[derive(Debug)]
#[must_use = "settle the references when the outcome of the write is known"]
pub struct HeldReferences {
    running: SharedRunning,
    ids: Vec<ReferenceId>,
}

/// The time in the reference of a purged version, for which each retention has ended.
pub(crate) const PURGED_MS: u64 = 0;

/// The time in which another member writes a reference for a limited one.
const REFERS_WITHIN: Duration = Duration::from_secs(10);
const NO_MEMBER: WriteError = WriteError::Unavailable {
    reachable: 0,
    needed: 1,
};

impl HeldReferences {
    fn new(running: &SharedRunning, references: &[FileReference]) -> Self {
        let ids: Vec<ReferenceId> = references.iter().map(|reference| reference.id).collect();
        running.unsettled.add(&ids);
        let running = SharedRunning::clone(running);
        Self { running, ids }
    }

    /// Notes that the files were written, or never will be.
    pub fn settle(self) {
        self.running.unsettled.settle(&self.ids);
    }

    /// The same, if the result of the write tells. There is none if the node has stopped.
    pub(crate) fn settle_after<T>(self, result: Option<&Result<T, WriteError>>) {
        let may_follow = matches!(
            result,
            None | Some(Err(WriteError::Unknown { .. } | WriteError::Store(_)))
        );
        if !may_follow {
            self.settle();
        }
    }
}

impl Mesh {
    /// Gives the files that some operations write to a key new references, which have to be added
    /// before.
    #[doc(hidden)]
    pub fn renew_references<'o>(
        &self,
        key: &Key,
        ops: impl IntoIterator<Item = &'o mut Op>,
    ) -> Vec<FileReference> {
        let mut references = Vec::new();
        for op in ops {
            let Op::Put(value) = op else {
                continue;
            };
            if let Some((reference, renewed)) = self.renewed(key, value) {
                references.push(reference);
                *value = renewed;
            }
        }
        references
    }

    fn renewed(&self, key: &Key, value: &[u8]) -> Option<(FileReference, Vec<u8>)> {
        // Most values are no files, and need no id.
        FileValue::decode(key, value)?.reference()?;
        FileValue::renewed(key, value, new_reference(self))
    }

    /// Adds references of a file whose content this node may lack, because the file comes from a
    /// backup or from the history of its key.
    ///
    /// Holders may be about to delete the content, unless a quorum has the references. Without a
    /// reachable quorum, it suffices that this node has the content, as for a new file.
    #[doc(hidden)]
    pub async fn refer_at_quorum(
        &self,
        file: &Key,
        references: &[FileReference],
        options: Options,
    ) -> Result<HeldReferences, RequestError<WriteError>> {
        let mut pinned = Vec::new();
        for reference in references {
            pinned.extend(self.pin_without_quorum(reference.root).await);
        }
        let level = match pinned.len() == references.len() {
            true => options.level,
            false => options.level.max(Level::Quorum),
        };
        self.refer_to(file, references, Options { level, ..options })
            .await
    }

    /// Pins a content if this node has all of it, and reaches no quorum for its references.
    async fn pin_without_quorum(&self, root: [u8; 32]) -> Option<PinnedContent> {
        let store = self.running.contents.as_ref()?.store().clone();
        let reaches =
            self.call(move |node, _| node.replication().reaches(&key_of(&root), Level::Quorum));
        (!reaches.await?).then_some(())?;
        let pin = move || {
            let find = || whole_content(&store, &root);
            // The content may have been removed just before it was pinned.
            let pinned = store.pin(find()?);
            find().map(|_| pinned)
        };
        blocking(pin).await.ok()?
    }

    /// Adds references of a file to contents, before the file is written.
    pub(crate) async fn refer_to(
        &self,
        file: &Key,
        references: &[FileReference],
        options: Options,
    ) -> Result<HeldReferences, RequestError<WriteError>> {
        let held = HeldReferences::new(&self.running, references);
        for reference in references {
            if let Err(error) = self.add_or_owe(file, *reference, options).await {
                self.withdraw_references(file, references, options).await;
                held.settle();
                return Err(error);
            }
        }
        Ok(held)
    }

    /// Removes the references of versions that were not written.
    ///
    /// A reference that remains costs only disk space, and is removed later, so a failure is not
    /// reported to the caller.
    pub(crate) async fn withdraw_references(
        &self,
        file: &Key,
        references: &[FileReference],
        options: Options,
    ) {
        if let Some(contents) = &self.running.contents {
            let unwritten = references.iter().map(|it| WrittenReference::new(file, *it));
            contents.owed().remove(unwritten.collect()).await;
        }
        for reference in references {
            let op = Op::Remove(ContentUse::present(file, reference.id).encode());
            let removed = self.write_reference(&reference.root, op, options).await;
            note_failure(file, removed);
        }
    }

    /// Retires the references of versions that were replaced or deleted.
    ///
    /// Their contents stay for as long as the versions can be restored. A failure is not reported
    /// to the caller, because a holder of the content retires the reference later.
    pub(crate) async fn retire_references(
        &self,
        file: &Key,
        references: &[FileReference],
        options: Options,
    ) {
        if references.is_empty() {
            return;
        }
        let now_ms = self.call(|node, clock| {
            let latest_ms = node.replication().latest_ms();
            latest_ms.unwrap_or(clock.wall_ms)
        });
        let now_ms = now_ms.await.unwrap_or_default();
        for reference in references {
            let (id, key) = (reference.id, key_of(&reference.root));
            if self.call(move |node, _| would_wait(node, &key)).await == Some(true) {
                continue;
            }
            let retired = vec![ContentUse::present(file, id)];
            let past = vec![ContentUse::past(file, id, now_ms)];
            let changed = self.exchange_uses(&reference.root, retired, past, options);
            note_failure(file, changed.await);
        }
    }

    /// Adds the reference of a limited member. Returns whether a quorum has it.
    pub(crate) async fn refer_for(
        &self,
        member: NodeId,
        file: &Key,
        reference: FileReference,
    ) -> bool {
        let Some(others) = self.referring_files(&reference.root, Level::Quorum).await else {
            return false;
        };
        // A neighbour that carries a version must not lend its own rights to the author.
        let is_author = self.limited_owner(reference.id.replica()).await == Some(member);
        if !self.may_refer(member, file, reference.root, others).await
            || !is_author && !self.is_rightful(file, reference.root).await
        {
            return false;
        }
        let added = vec![ContentUse::present(file, reference.id)];
        let options = Options::level(Level::Quorum);
        let added = self.exchange_uses(&reference.root, Vec::new(), added, options);
        added.await.is_ok()
    }

    /// Adds a reference, or owes it if the level allows this and the write would fail or wait.
    async fn add_or_owe(
        &self,
        file: &Key,
        reference: FileReference,
        options: Options,
    ) -> Result<(), RequestError<WriteError>> {
        let may_owe = options.level < Level::One;
        let Some(contents) = self.running.contents.as_ref().filter(|_| may_owe) else {
            return self.add_reference(file, reference, options).await;
        };
        let (me, written) = (self.id(), file.clone());
        let owes = self.call(move |node, _| match node.is_limited() {
            true => member_may(node, me, Right::Write, &written),
            false => would_wait(node, &key_of(&reference.root)),
        });
        if !owes.await.ok_or(RequestError::Stopped)? {
            return self.add_reference(file, reference, options).await;
        }
        let owed = vec![WrittenReference::new(file, reference)];
        let refusal = |error: io::Error| match error.kind() == io::ErrorKind::StorageFull {
            true => WriteError::Store(StoreFailure::Full),
            false => {
                tracing::warn!(%file, %error, "a reference was not added to `owed-references`");
                NO_MEMBER
            }
        };
        Ok(contents.owed().add(owed).await.map_err(refusal)?)
    }

    pub(crate) async fn add_reference(
        &self,
        file: &Key,
        reference: FileReference,
        options: Options,
    ) -> Result<(), RequestError<WriteError>> {
        let op = Op::Insert(ContentUse::present(file, reference.id).encode());
        let added = self.write_reference(&reference.root, op, options).await;
        let Err(RequestError::Refused(WriteError::NotAllowed { .. })) = &added else {
            return added;
        };
        // Other members refuse such a write of a limited one. One of them writes it instead.
        let partition = key_of(&reference.root).position().partition();
        let woken = self.call(move |node, clock| {
            let replicas = node.placement().replicas(partition).to_vec();
            replicas.into_iter().for_each(|it| node.wake(clock.now, it));
        });
        woken.await.ok_or(RequestError::Stopped)?;
        let asked = self.running.contents.as_ref();
        let is_added = match asked {
            Some(contents) => contents.ask_to_refer(file, reference, REFERS_WITHIN).await,
            None => false,
        };
        is_added.then_some(()).ok_or(NO_MEMBER.into())
    }

    async fn write_reference(
        &self,
        root: &[u8; 32],
        op: Op,
        options: Options,
    ) -> Result<(), RequestError<WriteError>> {
        let key = key_of(root);
        let written = self.write_own(&key, op, Expires::default(), options);
        written.await.map(drop)
    }
}

/// Returns the id for a new version of a file.
pub fn new_reference(mesh: &Mesh) -> ReferenceId {
    ReferenceId::new(mesh.replica(), mesh.running.unused_number())
}

/// Whether requests about a key would wait for replicas that are connected, but silent.
pub(crate) fn would_wait(node: &Node, key: &Key) -> bool {
    node.replication().reaches(key, Level::Quorum) && node.replication().is_stalled(key)
}

/// Whether too many replicas of a file for a quorum are unreachable or silent.
pub async fn is_file_cut_off(mesh: &Mesh, file: Key) -> bool {
    let is_stalled = mesh.call(move |node, _| node.replication().is_stalled(&file));
    is_stalled.await == Some(true)
}

/// Returns the content with a hash if the store has all of it. This blocks.
pub(crate) fn whole_content(store: &ContentStore, root: &[u8; 32]) -> Option<ContentId> {
    let [first, ..] = *root;
    let mut listed = store.list(first).into_iter();
    Some(listed.find(|it| it.id.root == *root && it.is_whole)?.id)
}

fn note_failure(file: &Key, changed: Result<(), RequestError<WriteError>>) {
    if let Err(error) = changed {
        tracing::debug!(%file, %error, "a reference to the content of a replaced file stays");
    }
}
