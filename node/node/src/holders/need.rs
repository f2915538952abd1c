//! Reads the references of contents, and removes those that no file needs any more.

use std::collections::BTreeSet;

use meshwork_crdt::{CausalContext, Object};
use meshwork_membership::NodeId;
use meshwork_protocol::StoreOwner;
use meshwork_store::file_value::{FileReference, FileValue};
use meshwork_sync::{Erasures, Key, Level, PastVersion, ReadError};

use super::plan::{ContentNeed, HolderAim, NeededContent, OwnDuty};
use crate::copies::record::{RecordClass, read_uses};
use crate::copies::uses::{ContentUse, ReferringFile, key_of};
use crate::files::entry::VALUE_BYTES_MAX;
use crate::files::files_in;
use crate::files::references::PURGED_MS;
use crate::mesh::{Mesh, Options, RequestError};
use crate::transfer::WrittenReference;

/// The references of a content.
#[derive(Debug)]
pub struct ReadReferences {
    pub need: ContentNeed,
    /// References without a file. Only these members know whether they will still write it.
    pub doubtful: Vec<(NodeId, WrittenReference)>,
    pub(super) namespaces: BTreeSet<String>,
}

/// The facts on this node about the set of a content.
#[derive(Debug, Default)]
struct SetDelivery {
    /// Whether a quorum has all changes that this node has made.
    has_arrived: bool,
    is_server: bool,
}

/// The result of examining references.
#[derive(Debug, Default)]
struct ExaminedReferences {
    doubtful: Vec<(NodeId, WrittenReference)>,
    /// Whether some were removed.
    has_removed: bool,
}

/// The state of a file that a reference belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReferredFile {
    /// A version has the reference.
    Live,
    /// No version has it.
    Gone,
    Unknown,
}

/// Maximum number of references of one content that are examined at a time.
const EXAMINED_MAX: usize = 32;
/// The time after which the next references of a content are examined, in milliseconds.
const NEXT_AFTER_MS: u64 = 600_000;

/// Reads the need for a content, and examines its references. Contents of the namespaces in `kept`
/// must stay on this node.
///
/// The writer of a reference adds it before the file. If it has crashed in between, or if the file
/// was overwritten by other means than those for files, the reference remains. It is retired here,
/// after a quorum has shown that no version of the file has it.
pub async fn read_references(
    mesh: &Mesh,
    root: &[u8; 32],
    kept: &BTreeSet<String>,
    aim: HolderAim,
) -> ReadReferences {
    // This comes first, so that the read below sees all references of this node.
    let key = key_of(root);
    let me = mesh.id();
    let known = mesh.call(move |node, _| {
        let delivery = SetDelivery {
            has_arrived: node.has_key_arrived(&key),
            is_server: node.placement().servers().contains(&me),
        };
        (delivery, node.replication().policies().erasures().clone())
    });
    let (delivery, erasures) = known.await.unwrap_or_default();
    let mut found = ReadReferences {
        need: ContentNeed::Unknown,
        doubtful: Vec::new(),
        namespaces: BTreeSet::new(),
    };

    let Some(mut uses) = read_uses(mesh, root, Level::Quorum).await else {
        // Any reference is reason enough to copy a content, or to rely on the copies of others. Only
        // the deletion of all copies needs a quorum.
        let mut uses = read_uses(mesh, root, Level::Any).await.unwrap_or_default();
        uses.retain(|it| !is_erased(it, &erasures));
        found.namespaces = RecordClass::of(&uses).namespaces;
        let needed = needed_by(mesh, &uses, kept, &delivery).await;
        found.need = needed.map_or(ContentNeed::Unknown, ContentNeed::Needed);
        return found;
    };

    remove_erased(mesh, root, &erasures, &mut uses).await;
    let examined = examine(mesh, root, &uses).await;
    found.doubtful = examined.doubtful;
    if examined.has_removed {
        let Some(left) = read_uses(mesh, root, Level::Quorum).await else {
            return found;
        };
        uses = left;
    }

    let class = RecordClass::of(&uses);
    found.namespaces.clone_from(&class.namespaces);
    if !class.is_used() {
        if delivery.has_arrived && remove_locations(mesh, root, uses).await {
            found.need = ContentNeed::Unused;
        }
    } else if let Some(mut needed) = needed_by(mesh, &uses, kept, &delivery).await {
        let lacks_room = aim == HolderAim::Evict || is_disk_short(mesh);
        needed.may_yield = lacks_room && delivery.has_arrived && is_only_past(mesh, &uses).await;
        found.need = ContentNeed::Needed(needed);
    }
    found
}

/// Returns the need for a content with this set, or `None` if no file refers to it.
async fn needed_by(
    mesh: &Mesh,
    uses: &[ContentUse],
    kept: &BTreeSet<String>,
    delivery: &SetDelivery,
) -> Option<NeededContent> {
    let class = Some(RecordClass::of(uses)).filter(RecordClass::is_used)?;

    // While laptops sleep, the locations of a server reach no quorum. They must not block its evictions.
    let is_own = |it: &ReferringFile| it.id.replica() == mesh.replica();
    let is_author = uses.iter().filter_map(ContentUse::file).any(is_own);
    let duty = if !class.namespaces.is_disjoint(kept) {
        OwnDuty::Mirrored
    } else if delivery.has_arrived || delivery.is_server && !is_author {
        OwnDuty::None
    } else {
        OwnDuty::Undelivered
    };

    let retired = uses.iter().filter_map(|it| match it {
        ContentUse::Past(_, at_ms) => Some(*at_ms),
        ContentUse::Present(_) | ContentUse::Location(_) | ContentUse::Unknown => None,
    });
    Some(NeededContent {
        retired_ms: retired.max().unwrap_or_default(),
        record: mesh.call(move |node, _| class.record(node)).await?,
        duty,
        may_yield: false,
    })
}

/// Removes the locations of a content without references, for which a member of 0.4.0 would keep it.
async fn remove_locations(mesh: &Mesh, root: &[u8; 32], locations: Vec<ContentUse>) -> bool {
    if locations.is_empty() {
        return true;
    }
    let removed = mesh.exchange_uses(root, locations, Vec::new(), Options::level(Level::Quorum));
    removed.await.is_ok()
}

fn is_disk_short(mesh: &Mesh) -> bool {
    let contents = mesh.running.contents.as_ref();
    contents.is_some_and(|it| it.uploads().is_disk_short())
}

/// Whether a quorum shows that only the history needs a content.
async fn is_only_past(mesh: &Mesh, uses: &[ContentUse]) -> bool {
    if RecordClass::of(uses).is_current {
        return false;
    }

    let files = uses.iter().filter_map(ContentUse::file);
    for file in files.filter(|it| !it.is_deleted_placeholder()) {
        if state_of(mesh, file, Level::Quorum).await != ReferredFile::Gone {
            return false;
        }
    }
    true
}

fn is_erased(found: &ContentUse, erasures: &Erasures) -> bool {
    found.file().is_some_and(|file| erasures.covers(&file.key))
}

/// Removes the references of erased files, which no history needs.
async fn remove_erased(
    mesh: &Mesh,
    root: &[u8; 32],
    erasures: &Erasures,
    uses: &mut Vec<ContentUse>,
) {
    let erased: Vec<_> = uses.extract_if(.., |it| is_erased(it, erasures)).collect();
    for some in erased.chunks(EXAMINED_MAX) {
        let removed =
            mesh.exchange_uses(root, some.into(), Vec::new(), Options::level(Level::Quorum));
        if let Err(error) = removed.await {
            tracing::debug!(%error, "the references of erased files were not removed");
        }
    }
}

/// Returns the number of members that should keep a content, or `None` if this is unknown.
pub(super) async fn copies_of(mesh: &Mesh, root: &[u8; 32]) -> Option<u8> {
    let class = RecordClass::of(&read_uses(mesh, root, Level::Quorum).await?);
    let record = mesh.call(move |node, _| class.record(node)).await?;
    u8::try_from(record.copies).ok()
}

/// Whether this node knows a reference to a content that no erasure covers.
pub(super) async fn has_reference(mesh: &Mesh, root: &[u8; 32]) -> bool {
    let uses = read_uses(mesh, root, Level::Local)
        .await
        .unwrap_or_default();
    let is_referred = mesh.call(move |node, _| {
        let erasures = node.replication().policies().erasures();
        uses.iter()
            .any(|it| it.file().is_some() && !is_erased(it, erasures))
    });
    is_referred.await == Some(true)
}

/// Returns the files that refer to a content, as far as this node can find out.
pub(super) async fn files_of(mesh: &Mesh, root: &[u8; 32]) -> Vec<Key> {
    mesh.referring_files(root, Level::Any)
        .await
        .unwrap_or_default()
}

/// Returns the files whose current version has a content.
pub(super) async fn current_files_of(mesh: &Mesh, root: &[u8; 32]) -> Vec<Key> {
    let uses = read_uses(mesh, root, Level::Any).await.unwrap_or_default();
    let present = uses
        .iter()
        .filter(|it| matches!(it, ContentUse::Present(_)));
    present
        .filter_map(|it| Some(it.file()?.key.clone()))
        .collect()
}

/// Whether a version exists or can be restored, and may lack its reference. Returns `None` if this
/// is unknown.
pub(super) async fn lacks_reference(mesh: &Mesh, written: &WrittenReference) -> Option<bool> {
    let present = ContentUse::present(&written.file, written.reference.id);
    let uses = read_uses(mesh, &written.reference.root, Level::Quorum).await;
    if uses.is_some_and(|it| it.contains(&present)) {
        return Some(false);
    }
    match settled_state_of(mesh, present.file()?).await {
        ReferredFile::Live => Some(true),
        ReferredFile::Gone => is_in_history(mesh, present.file()?).await,
        ReferredFile::Unknown => None,
    }
}

/// Whether the history has a version. A neighbour may have replaced it before a replica had it.
async fn is_in_history(mesh: &Mesh, file: &ReferringFile) -> Option<bool> {
    let page = match mesh
        .history(&file.key, None, Options::default().timeout)
        .await
    {
        Err(RequestError::Refused(ReadError::NotAllowed { .. })) => return Some(false),
        page => page.ok()?,
    };
    let mut states = page.versions.iter().filter_map(PastVersion::object);
    Some(states.any(|state| file_state(file, &state) == ReferredFile::Live))
}

/// Whether this node may still write a file, or has done so, for a reference of its own.
pub async fn may_need(mesh: &Mesh, written: &WrittenReference) -> bool {
    let WrittenReference { file, reference } = written;
    // The old reference of a renamed file keeps the content until the new reference is added.
    let contents = mesh.running.contents.as_ref();
    if contents.is_some_and(|it| it.owed().covers(&reference.root)) {
        return true;
    }
    // If the write ends after this check, the checks below see the file.
    if mesh.running.unsettled.contains(reference.id) || !has_arrived(mesh, file).await {
        return true;
    }
    let file = ReferringFile {
        id: reference.id,
        key: file.clone(),
    };
    state_of(mesh, &file, Level::Quorum).await != ReferredFile::Gone
}

/// Retires references that no file needs.
pub async fn retire(mesh: &Mesh, unneeded: Vec<WrittenReference>) {
    for WrittenReference { file, reference } in unneeded {
        let options = Options::default();
        mesh.retire_references(&file, &[reference], options).await;
    }
}

async fn has_arrived(mesh: &Mesh, key: &Key) -> bool {
    let key = key.clone();
    let arrived = mesh.call(move |node, _| node.has_key_arrived(&key));
    arrived.await.unwrap_or_default()
}

/// Examines some references of a content. Others are examined next time.
async fn examine(mesh: &Mesh, root: &[u8; 32], uses: &[ContentUse]) -> ExaminedReferences {
    let reached_ms = mesh.call(|node, _| node.replication().reached_ms());
    let reached_ms = reached_ms.await.unwrap_or_default();
    let turn = usize::try_from(reached_ms / NEXT_AFTER_MS).unwrap_or_default();
    let first = turn.wrapping_mul(EXAMINED_MAX) % uses.len().max(1);
    let count = uses.len().min(EXAMINED_MAX);
    let mut examined = ExaminedReferences::default();
    for found in uses.iter().cycle().skip(first).take(count) {
        match found {
            ContentUse::Present(file) => {
                let doubtful = examine_present(mesh, root, file).await;
                examined.doubtful.extend(doubtful);
            }
            ContentUse::Past(file, at_ms) => {
                let (namespace, at_ms) = (file.key.namespace().to_owned(), *at_ms);
                let is_over = mesh.call(move |node, _| {
                    let history = node.replication().policies().history(&namespace);
                    let history_ms = u64::try_from(history.as_millis()).unwrap_or(u64::MAX);
                    reached_ms >= at_ms.saturating_add(history_ms)
                });
                // A holder may have retired the reference during its purge.
                let is_purged = uses.contains(&ContentUse::Past(file.clone(), PURGED_MS));
                if is_purged || is_over.await.unwrap_or_default() {
                    examined.has_removed |= end_past(mesh, root, found).await.is_some();
                }
            }
            ContentUse::Location(_) | ContentUse::Unknown => {}
        }
    }
    examined
}

/// Retires the reference of a version that was replaced. Returns the question to its writer if only
/// this one can know whether the file follows.
async fn examine_present(
    mesh: &Mesh,
    root: &[u8; 32],
    file: &ReferringFile,
) -> Option<(NodeId, WrittenReference)> {
    if settled_state_of(mesh, file).await != ReferredFile::Gone {
        return None;
    }
    let written = WrittenReference {
        file: file.key.clone(),
        reference: FileReference {
            root: *root,
            id: file.id,
        },
    };
    let writer = file.id.replica();
    let owner = mesh.call(move |node, _| node.owner_of(writer)).await?;
    let is_unneeded = match owner {
        StoreOwner::Member(writer) => return Some((writer, written)),
        StoreOwner::Myself => !may_need(mesh, &written).await,
        StoreOwner::Gone => true,
        StoreOwner::Unknown => false,
    };
    if is_unneeded {
        retire(mesh, vec![written]).await;
    }
    None
}

/// Removes a retired reference after its time. If its version exists nevertheless, because it has
/// arrived late, the reference is restored. Returns `None` if nothing has changed.
async fn end_past(mesh: &Mesh, root: &[u8; 32], past: &ContentUse) -> Option<()> {
    let file = past.file()?;
    let added = match state_of(mesh, file, Level::Quorum).await {
        ReferredFile::Live => vec![ContentUse::Present(file.clone())],
        ReferredFile::Gone => Vec::new(),
        ReferredFile::Unknown => return None,
    };
    let (removed, options) = (vec![past.clone()], Options::level(Level::Quorum));
    let exchanged = mesh.exchange_uses(root, removed, added, options).await;
    let exchanged = exchanged.inspect_err(|error| {
        tracing::debug!(file = %file.key, %error, "a retired reference was not removed");
    });
    exchanged.ok()
}

/// Most files are found without a quorum, but only a quorum shows that a version is gone.
async fn settled_state_of(mesh: &Mesh, file: &ReferringFile) -> ReferredFile {
    match state_of(mesh, file, Level::Any).await {
        ReferredFile::Live => ReferredFile::Live,
        ReferredFile::Gone | ReferredFile::Unknown => state_of(mesh, file, Level::Quorum).await,
    }
}

async fn state_of(mesh: &Mesh, file: &ReferringFile, level: Level) -> ReferredFile {
    let (since, options) = (CausalContext::new(), Options::level(level));
    let read = mesh.read_up_to(&file.key, since, options, VALUE_BYTES_MAX);
    match read.await {
        Ok(found) => file_state(file, &found.object),
        // A limited member may be allowed to write files, and not to read them. Its write has
        // reached a quorum, so the member that asks has read the file itself.
        Err(RequestError::Refused(ReadError::NotAllowed { .. })) => ReferredFile::Gone,
        Err(_) => ReferredFile::Unknown,
    }
}

fn file_state(file: &ReferringFile, object: &Object) -> ReferredFile {
    let versions = files_in(&file.key, object);
    let mut references = versions.iter().filter_map(FileValue::reference);
    if references.any(|reference| reference.id == file.id) {
        return ReferredFile::Live;
    }
    let register = object.as_register().into_iter();
    let mut values = register.flat_map(|register| register.siblings());
    match values.any(|(_, _, value)| FileValue::is_of_later_release(value)) {
        true => ReferredFile::Unknown,
        false => ReferredFile::Gone,
    }
}
