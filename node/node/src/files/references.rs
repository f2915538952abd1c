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

use std::io;
use std::time::Duration;

use meshwork_base::platform::blocking;
use meshwork_crdt::{ApplyOp, CausalContext, Draft, Object, Op};
use meshwork_membership::NodeId;
use meshwork_membership::planted::{Bug, planted};
use meshwork_protocol::Node;
use meshwork_store::content::{ContentId, ContentStore, PinnedContent};
use meshwork_store::file_value::{FileReference, FileValue, ReferenceId};
use meshwork_sync::{
    Expires, Key, KeyChange, Level, Right, StoreFailure, WorkFunction, WriteError,
};

use crate::driver::SharedRunning;
use crate::mesh::serving::member_may;
use crate::mesh::{Mesh, Options, RequestError};
use crate::transfer::WrittenReference;

/// The namespace with the references to each content.
pub(crate) const CONTENT: &str = "meshwork.content";

/// The file to which a reference belongs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReferringFile {
    /// The id of one version of the file.
    pub(crate) id: ReferenceId,
    pub(crate) key: Key,
}

/// An element in the set of references to a content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ContentUse {
    /// A version of a file refers to the content, or will do so.
    Present(ReferringFile),
    /// The version was replaced or deleted at a time in milliseconds since 1970.
    Past(ReferringFile, u64),
    /// An element of a later release, which needs the content.
    Unknown,
}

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

const PRESENT: u8 = 1;
const PAST: u8 = 2;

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

    /// Replaces elements in the set of references to a content by others.
    pub(crate) async fn exchange_uses(
        &self,
        root: &[u8; 32],
        removed: Vec<ContentUse>,
        added: Vec<ContentUse>,
        options: Options,
    ) -> Result<(), RequestError<WriteError>> {
        // Planted bug: the references that were not examined are removed as well.
        let clears = added.is_empty() && planted(Bug::UnseenReferenceRemoved);
        let exchange = move |draft: &mut Draft<'_>| -> Result<(), ApplyOp> {
            if clears {
                draft.apply(&Op::Delete)?;
            }
            for removed in &removed {
                draft.apply(&Op::Remove(removed.encode()))?;
            }
            for added in &added {
                draft.apply(&Op::Insert(added.encode()))?;
            }
            Ok(())
        };
        let change = KeyChange {
            key: key_of(root),
            work: WorkFunction::new(exchange).into(),
            expires: Expires::default(),
            level: options.level,
            timeout: options.timeout,
        };
        let changed = self
            .admitted()
            .change_in_time(change, &CausalContext::new())
            .await;
        changed.ok_or(RequestError::Stopped)??;
        Ok(())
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

/// Returns the key with the references to a content.
pub(crate) fn key_of(root: &[u8; 32]) -> Key {
    Key::new(CONTENT, root).expect("a hash is short and not empty")
}

/// Returns the elements in the set of references to a content.
pub(crate) fn uses_in(references: &Object) -> Vec<ContentUse> {
    let set = references.as_set().into_iter();
    let elements = set.flat_map(|set| set.iter());
    elements
        .map(|element| ContentUse::decode(element))
        .collect()
}

impl ContentUse {
    pub(crate) fn present(file: &Key, id: ReferenceId) -> Self {
        let key = file.clone();
        Self::Present(ReferringFile { id, key })
    }

    fn past(file: &Key, id: ReferenceId, at_ms: u64) -> Self {
        let key = file.clone();
        Self::Past(ReferringFile { id, key }, at_ms)
    }

    /// Returns the file of the reference, unless a later release has written it.
    pub(crate) const fn file(&self) -> Option<&ReferringFile> {
        match self {
            Self::Present(file) | Self::Past(file, _) => Some(file),
            Self::Unknown => None,
        }
    }

    /// Encodes the element: a version, the id, the time if there is one, and the key.
    fn encode(&self) -> Vec<u8> {
        match self {
            Self::Present(file) => [[PRESENT].as_slice(), &file.id.0, &file.name()].concat(),
            Self::Past(file, at_ms) => {
                let at_ms = at_ms.to_be_bytes();
                [[PAST].as_slice(), &file.id.0, &at_ms, &file.name()].concat()
            }
            Self::Unknown => Vec::new(),
        }
    }

    fn decode(element: &[u8]) -> Self {
        Self::decode_known(element).unwrap_or(Self::Unknown)
    }

    fn decode_known(element: &[u8]) -> Option<Self> {
        let (version, rest) = element.split_first()?;
        let (id, rest) = rest.split_first_chunk::<16>()?;
        let id = ReferenceId(*id);
        match *version {
            PRESENT => Some(Self::Present(ReferringFile::parse(id, rest)?)),
            PAST => {
                let (at_ms, name) = rest.split_first_chunk::<8>()?;
                let file = ReferringFile::parse(id, name)?;
                Some(Self::Past(file, u64::from_be_bytes(*at_ms)))
            }
            _ => None,
        }
    }
}

impl ReferringFile {
    /// Returns the whole name of the key.
    fn name(&self) -> Vec<u8> {
        [self.key.namespace().as_bytes(), b"/", self.key.name()].concat()
    }

    fn parse(id: ReferenceId, name: &[u8]) -> Option<Self> {
        // A namespace has no slash.
        let slash = name.iter().position(|byte| *byte == b'/')?;
        let (namespace, name) = name.split_at(slash);
        let namespace = core::str::from_utf8(namespace).ok()?;
        let key = Key::new(namespace, name.get(1..)?).ok()?;
        Some(Self { id, key })
    }
}

fn note_failure(file: &Key, changed: Result<(), RequestError<WriteError>>) {
    if let Err(error) = changed {
        tracing::debug!(%file, %error, "a reference to the content of a replaced file stays");
    }
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::ReplicaId;

    use super::*;

    #[test]
    fn references_round_trip_and_those_of_a_later_release_stay() {
        let id = ReferenceId::new(ReplicaId::from_bytes([3; 8]), 9);
        let file = Key::new("photos", b"2026/a/\xff.png").unwrap();
        let uses = [
            ContentUse::present(&file, id),
            ContentUse::past(&file, id, 1_790_000_000_000),
        ];
        for element in uses {
            assert_eq!(ContentUse::decode(&element.encode()), element);
        }
        let mut later = ContentUse::present(&file, id).encode();
        later[0] = 7;
        for unknown in [&later[..], &[], &[PRESENT], &[PAST; 20]] {
            assert_eq!(ContentUse::decode(unknown), ContentUse::Unknown);
        }
    }

    #[test]
    fn the_bytes_change_only_with_their_number() {
        let id = ReferenceId::new(ReplicaId::from_bytes([3; 8]), 9);
        let file = Key::parse("photos/a.png").unwrap();
        meshwork_test_formats::Sample::new("references", PAST)
            .bytes("present", &ContentUse::present(&file, id).encode())
            .bytes("past", &ContentUse::past(&file, id, 7).encode())
            .check();
    }
}
