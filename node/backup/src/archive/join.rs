//! An archive as the source of a restore: the join of the states that its followers have saved.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_crdt::{CausalContext, DotStore, Limits, Object};
use meshwork_node::internals::backup::{MeshRecords, encode};
use meshwork_node::strong::Backup;
use meshwork_sync::{Item, Key};

use super::catalog::{ArchiveCatalog, SnapshotName};
use super::objects::{is_damage, short_hash};
use super::read::{ArchiveReader, FollowerCopy, exact};
use crate::error::BackupError;
use crate::observer::BackupObserver;
use crate::saved::{
    RestoreMode, SavedBackup, SavedContent, SavedEntry, SavedHead, SourceOptions, VisitContent,
};
use crate::selection::{Selection, is_meant};
use crate::transport::BackupNode;

/// The state of an archive at a point in time.
pub(crate) struct ArchivedBackup {
    reader: ArchiveReader,
    head: SavedHead,
    /// The copy with the latest change comes first.
    copies: Vec<FollowerCopy>,
    collected: CollectedWrites,
}

/// For each partition, the writes that a copy has seen and may have collected the tombstones of.
type CollectedWrites = BTreeMap<u16, Vec<(usize, CausalContext)>>;

/// States and deltas of one key, each with the number of its copy.
type KeyParts = Vec<(usize, Vec<u8>)>;

impl ArchivedBackup {
    /// Fetches and checks the state at a time, by default the latest, except for contents.
    pub(crate) fn open(
        name: &str,
        options: &SourceOptions,
        observer: &dyn BackupObserver,
    ) -> Result<Self, BackupError> {
        let (mut reader, at_ms) = (
            ArchiveReader::new(name, options)?,
            options.at_ms.unwrap_or(u64::MAX),
        );
        let mut catalog =
            ArchiveCatalog::read(&reader.archive, SnapshotName::list(&reader.archive)?, at_ms)?;
        if let Some(follower) = &options.follower {
            catalog.keep_follower(follower)?;
        }
        let (snapshot, first) = reader.latest(&mut catalog, at_ms, observer)?;
        let (mut head, mut copies) = (first.head.clone(), vec![first]);
        for other in catalog.beside(&snapshot, at_ms) {
            match reader.load(&catalog, &other, Vec::new(), at_ms) {
                Ok(copy) if is_replaced(&other, &copy.head, &head)? => {
                    let has_survived = copy.head.saved_ms > catalog.started_ms(&snapshot);
                    let original = has_survived.then(|| other_mesh("original", &other));
                    head.lacks.extend(original);
                }
                Ok(copy) if is_replaced(&snapshot, &head, &copy.head)? => match other.log.number {
                    // A single backup from a restored mesh was a test, if the original has gone on.
                    0 => observer.note(&format!("left out: {}", other_mesh("restored", &other))),
                    _ => head.lacks.push(other_mesh("restored", &other)),
                },
                Ok(copy) => copies.push(copy),
                Err(error) if is_damage(&error) => head
                    .lacks
                    .push(format!("the state of another follower: {error}")),
                Err(error) => return Err(error),
            }
        }
        let mut collected = BTreeMap::<_, Vec<_>>::new();
        if copies.len() > 1 {
            join_heads(&mut head, &copies)?;
            for (number, copy) in copies.iter().enumerate() {
                // A key that a copy could not read is not deleted.
                for record in copy
                    .seen
                    .iter()
                    .filter(|it| it.has_forgotten && copy.head.lacks.is_empty())
                {
                    let seen = CausalContext::decode(&record.context, &Limits::LOCAL);
                    // The highest bit marks the writes of leaves.
                    collected
                        .entry(record.partition & (u16::MAX >> 1))
                        .or_default()
                        .extend(seen.map(|it| (number, it)));
                }
            }
        }
        if options.at_ms.is_some() {
            observer.note(&format!(
                "the last saved state before that time is from {}",
                exact(head.saved_ms)
            ));
        }
        Ok(Self {
            reader,
            head,
            copies,
            collected,
        })
    }

    /// Adds the states in which the other copies differ from the first. Returns the hashes of the
    /// remaining ones, each with its copy.
    fn compare(
        &self,
        only: &[Selection],
        parts: &mut BTreeMap<Key, KeyParts>,
    ) -> Result<BTreeSet<(u64, usize)>, BackupError> {
        let mut shared = BTreeSet::new();
        for (number, copy) in self
            .copies
            .iter()
            .enumerate()
            .filter(|_| self.copies.len() > 1)
        {
            self.reader.each_state(copy, |entry| {
                let hash = short_hash(entry);
                if number == 0 || shared.contains(&(hash, 0)) {
                    shared.insert((hash, number));
                } else if let Item { key, object } = postcard::from_bytes(entry)?
                    && is_meant(only, &key)
                {
                    parts.entry(key).or_default().push((number, object));
                }
                Ok(())
            })?;
        }
        Ok(shared)
    }
}

/// Joins the parts of a key. An unreadable part is passed on, so that the restore names its key.
fn joined(collected: &CollectedWrites, key: Key, parts: KeyParts) -> SavedEntry {
    let (mut all, mut versions) = (Object::default(), BTreeMap::<usize, CausalContext>::new());
    for (copy, object) in parts {
        let Ok(part) = Object::decode(&object, &Limits::LOCAL) else {
            return SavedEntry::State(Item { key, object });
        };
        versions.entry(copy).or_default().join(part.version());
        all.join(&part);
    }
    // A copy that has seen a write and no longer has it has deleted it.
    for (copy, seen) in collected
        .get(&key.position().partition().number())
        .into_iter()
        .flatten()
    {
        let mut live = CausalContext::new();
        all.values()
            .for_each(|it| it.visit(&mut |dot| live.insert(dot)));
        live.subtract(versions.entry(*copy).or_default());
        all.join(&Object::deleted(live.common(seen)));
    }
    SavedEntry::State(Item {
        key,
        object: all.encode(),
    })
}

/// Whether a restore has replaced the follower of a copy. It has then merged the copy, or left it
/// behind on purpose by going back to an earlier time.
fn is_replaced(
    snapshot: &SnapshotName,
    copy: &SavedHead,
    latest: &SavedHead,
) -> Result<bool, BackupError> {
    let Some((then, now)) = copy.records()?.zip(latest.records()?) else {
        return Ok(false);
    };
    let mut members = now.members.members.keys();
    let is_member = members.any(|id| snapshot.log.is_of(&id.to_string()));
    Ok(then.members.era < now.members.era && !is_member)
}

/// Names the writes that a restore leaves out. `which` tells the original from the restored mesh.
fn other_mesh(which: &str, snapshot: &SnapshotName) -> String {
    let follower = snapshot.log.follower().unwrap_or(0);
    format!(
        "the writes of the {which} mesh, because a restored mesh and its original have both used this archive. To restore the {which} mesh instead, add --follower {follower:05x}"
    )
}

/// Takes the newest state of the strong group with the members of its copy, and merges all policies.
fn join_heads(head: &mut SavedHead, copies: &[FollowerCopy]) -> Result<(), BackupError> {
    let mut all = Vec::new();
    for FollowerCopy { head, .. } in copies {
        let revision = head
            .strong
            .as_deref()
            .and_then(|it| Backup::decode(it).ok())
            .map(|it| it.revision);
        let rank =
            |it: &MeshRecords| (revision.is_some(), it.members.era, revision, head.strong_ms);
        all.extend(head.records()?.map(|it| (rank(&it), head, it)));
    }
    all.sort_by_key(|it| it.0);
    if let Some((_, newest, records)) = all.pop() {
        (head.strong, head.strong_ms) = (newest.strong.clone(), newest.strong_ms);
        head.mesh = Some(encode(
            &all.into_iter()
                .map(|it| it.2)
                .fold(records, MeshRecords::joined),
        ));
    }
    Ok(())
}

impl SavedBackup for ArchivedBackup {
    fn name(&self) -> &str {
        &self.reader.archive.name
    }

    fn head(&self) -> &SavedHead {
        &self.head
    }

    fn is_archive(&self) -> bool {
        true
    }

    fn testify(&self, node: &BackupNode) -> Result<(), BackupError> {
        self.reader.archive.remember(node.folder());
        super::witness::testify_before_restore(&self.reader.archive, node)
    }

    fn entries(
        &self,
        only: &[Selection],
        mode: RestoreMode,
        visit: &mut dyn FnMut(SavedEntry) -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        let Some((first, others)) = self.copies.split_first() else {
            return Ok(());
        };
        let (mut parts, streams) = (
            BTreeMap::<Key, KeyParts>::new(),
            mode == RestoreMode::Merge && others.is_empty(),
        );
        let shared = self.compare(only, &mut parts)?;
        for (number, copy) in self.copies.iter().enumerate().filter(|_| !streams) {
            self.reader.each_delta(copy, only, |item| {
                parts
                    .entry(item.key)
                    .or_default()
                    .push((number, item.object));
                Ok(())
            })?;
        }
        self.reader.each_state(first, |entry| {
            let item: Item = postcard::from_bytes(entry)?;
            if !is_meant(only, &item.key) {
                return Ok(());
            }
            let holders = Vec::from_iter(
                (1..self.copies.len()).filter(|it| shared.contains(&(short_hash(entry), *it))),
            );
            let later = parts.remove(&item.key).unwrap_or_default();
            if later.is_empty() && holders.len() == others.len() {
                return visit(SavedEntry::State(item));
            }
            let same = holders
                .into_iter()
                .chain([0])
                .map(|it| (it, item.object.clone()));
            visit(joined(
                &self.collected,
                item.key,
                same.chain(later).collect(),
            ))
        })?;
        parts
            .into_iter()
            .try_for_each(|(key, parts)| visit(joined(&self.collected, key, parts)))?;
        if streams {
            self.reader
                .each_delta(first, only, |item| visit(SavedEntry::State(item)))?;
        }
        self.copies
            .iter()
            .flat_map(|it| &it.seen)
            .try_for_each(|seen| visit(SavedEntry::Seen(seen.clone())))
    }

    fn contents(
        &self,
        wanted: &BTreeSet<SavedContent>,
        visit: &VisitContent<'_>,
    ) -> Result<(), BackupError> {
        self.reader.contents(wanted, visit)
    }
}

#[cfg(test)]
mod tests {
    use meshwork_crdt::{Dot, Hlc, Merges, Op, ReplicaId, Stamp};

    use super::*;

    #[test]
    fn an_older_copy_adds_its_own_writes_and_revives_no_collected_ones() {
        let key = Key::parse("shop/items").unwrap();
        let [old, own] = [1, 2].map(|it| {
            let stamp = Stamp {
                dot: Dot::new(ReplicaId::from_bytes([it; 8]), 1),
                claim_after: None,
                hlc: Hlc::default(),
            };
            Object::new()
                .apply(&stamp, &Op::Insert(vec![it]), &Merges::default())
                .unwrap()
        });
        let collected = [(
            key.position().partition().number(),
            vec![(0, old.version().clone())],
        )]
        .into();
        for (holder, elements) in [(1, 1), (0, 2)] {
            let SavedEntry::State(state) = joined(
                &collected,
                key.clone(),
                vec![(holder, old.encode()), (1, own.encode())],
            ) else {
                unreachable!()
            };
            let object = crate::source::object_of(&state).unwrap();
            assert_eq!(object.as_set().unwrap().iter().count(), elements);
        }
    }
}
