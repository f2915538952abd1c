//! The answers of a source. It keeps no state for a link, so each of its nodes can answer.

use std::collections::BTreeMap;
use std::time::Duration;

use meshwork_base::internals::shell_word;
use meshwork_crdt::{Limits, Object, ReplicaId};
use meshwork_dht::{Partitions, Position};
use meshwork_store::content::ContentId;
use meshwork_sync::internals::{is_bundle, note_late_renewal, note_old_target};
use meshwork_sync::{ExportOf, Grant, Item, Key, PartitionSet, Prefix, Right};
use serde_bytes::ByteBuf;
use tokio::sync::Semaphore;

use super::message::{
    BucketSums, LinkError, LinkQuestion, LinkRequest, LinkResult, LinkedChanges, LinkedItems,
    LinkedStates, WantedStates, bucket_of, fingerprint, seal, toggle,
};
use super::setting::prepare_link;
use crate::access::authority::DeadlineClock;
use crate::admin::erasures::erasures;
use crate::backup::changes::{ChangeCursor, ChangePage, export_changes};
use crate::backup::pages::PageSize;
use crate::backup::request::{decode, encode};
use crate::files::files_in;
use crate::mesh::Mesh;

/// The time after which a request is answered without changes, or without more content.
pub(super) const WAIT_MS: u64 = 10_000;
const PAUSE_MS_MIN: u64 = 10;
pub(super) const PAUSE_MS_MAX: u64 = 200;
/// The size at which an answer with states ends. Changes get twice as much, and content four times.
const ANSWER_BYTES: usize = 1 << 20;
/// The pages of the store after which a scan ends, and the keys after which the sums do.
const PAGES_MAX: usize = 8;
const SUMMED_KEYS: usize = 4_096;
/// A comparison costs 8 bytes for each bucket, and 8 for each key in a differing one.
const BUCKET_KEYS: usize = 16;

/// Limits the exports of all links together, because a replica refuses a ninth one of a node.
struct ExportTurns(Semaphore);

impl Default for ExportTurns {
    fn default() -> Self {
        Self(Semaphore::new(4))
    }
}

/// The keys under a prefix in some partitions, on the replicas of a cursor.
pub(super) struct PrefixScan<'a> {
    pub(super) prefix: &'a Prefix,
    pub(super) cursor: &'a ChangeCursor,
    pub(super) partitions: &'a Partitions,
    pub(super) after: Option<Position>,
}

/// The point at which a scan may end.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ScanEnd {
    NotYet,
    AfterPartition,
    AfterPage,
}

impl Mesh {
    pub(super) async fn changes_in_turn(&self, cursor: ChangeCursor) -> LinkResult<ChangePage> {
        let turns = self.shared::<ExportTurns>();
        let _turn = turns.0.acquire().await;
        export_changes(self, cursor)
            .await
            .map_err(LinkError::unavailable)
    }

    async fn await_changes(
        &self,
        prefix: &Prefix,
        mut cursor: ByteBuf,
        stores: &[ReplicaId],
        wait_ms: u64,
        clock: &impl DeadlineClock,
    ) -> LinkResult<LinkedChanges> {
        let (began_ms, mut slept_ms) = (clock.now_ms(), 0);
        loop {
            let waited_ms = clock.now_ms().saturating_sub(began_ms).max(slept_ms);
            let page = self.changes_in_turn(cursor_in(&cursor)).await?;
            let (items, skipped) = self.select_changes(prefix, page.items, stores).await;
            let skipped = if page.has_gap {
                Partitions::all()
            } else {
                skipped
            };
            cursor = encode(&page.next).into();
            if items.bytes() > 0 || !skipped.is_empty() || waited_ms >= wait_ms {
                return Ok(LinkedChanges {
                    items,
                    skipped: PartitionSet::of(&skipped),
                    cursor,
                    has_more: page.has_more,
                    is_partial: page.missing > 0,
                    is_stale: page.stale,
                    waited_ms,
                });
            }
            if !page.has_more {
                let pause_ms = slept_ms.clamp(PAUSE_MS_MIN, PAUSE_MS_MAX);
                clock.sleep(Duration::from_millis(pause_ms)).await;
                slept_ms += pause_ms;
            }
        }
    }

    /// Joins the deltas of each key. Also returns the partitions of those that are left out.
    async fn select_changes(
        &self,
        prefix: &Prefix,
        deltas: Vec<Item>,
        stores: &[ReplicaId],
    ) -> (LinkedItems, Partitions) {
        let mut joined = BTreeMap::<Key, Object>::new();
        for (item, delta) in deltas.into_iter().filter_map(|it| within(prefix, it)) {
            let dots = delta.version().common(&delta.remains().0);
            if dots.is_empty() || dots.replicas().any(|it| stores.binary_search(&it).is_err()) {
                joined.entry(item.key).or_default().join(&delta);
            }
        }
        let erasures = erasures(self).await.unwrap_or_default();
        let (mut items, mut skipped) = (LinkedItems::default(), Partitions::new());
        for (key, delta) in joined {
            let (is_erased, object) = (delta.has_value() && erasures.covers(&key), delta.encode());
            if is_erased || items.bytes() + object.len() > 2 * ANSWER_BYTES {
                skipped.insert(key.position().partition());
            } else {
                items.push(&Item { key, object });
            }
        }
        (items, skipped)
    }

    async fn bucket_sums(
        &self,
        prefix: &Prefix,
        cursor: &[u8],
        partitions: &PartitionSet,
    ) -> BucketSums {
        let (cursor, partitions) = (&cursor_in(cursor), &partitions.first_half());
        let mut found = Vec::new();
        let scan = PrefixScan {
            prefix,
            cursor,
            partitions,
            after: None,
        };
        let completed = self
            .scan_prefix(scan, |item, object| {
                found.push((item.key.position(), fingerprint(&item.key, &object)));
                if found.len() < SUMMED_KEYS {
                    ScanEnd::NotYet
                } else {
                    ScanEnd::AfterPartition
                }
            })
            .await;
        found.retain(|(position, _)| completed.contains(position.partition()));
        let mut sums = vec![[0; 8]; found.len().div_ceil(BUCKET_KEYS)];
        for (position, print) in found {
            toggle(&mut sums, position.short(), print);
        }
        BucketSums {
            partitions: PartitionSet::of(&completed),
            sums,
        }
    }

    async fn wanted_states(&self, prefix: &Prefix, mut wanted: WantedStates) -> LinkedStates {
        let (cursor, partitions) = (&cursor_in(&wanted.cursor), &wanted.partitions.first_half());
        let after = wanted
            .after
            .filter(|it| it.check().is_ok())
            .map(|it| it.position());
        let (mut items, erasures) = (
            LinkedItems::default(),
            erasures(self).await.unwrap_or_default(),
        );
        wanted.known.sort_unstable();
        let scan = PrefixScan {
            prefix,
            cursor,
            partitions,
            after,
        };
        let completed = self
            .scan_prefix(scan, |item, object| {
                let bucket = bucket_of(item.key.position().short(), wanted.differs.len());
                if wanted.differs.get(bucket) == Some(&true)
                    && wanted
                        .known
                        .binary_search(&fingerprint(&item.key, &object))
                        .is_err()
                    && !(object.has_value() && erasures.covers(&item.key))
                {
                    items.push(&item);
                }
                if items.bytes() < ANSWER_BYTES {
                    ScanEnd::NotYet
                } else {
                    ScanEnd::AfterPage
                }
            })
            .await;
        LinkedStates {
            items,
            completed: PartitionSet::of(&completed),
        }
    }

    /// Visits the objects and tombstones of some of the partitions. Returns the completed ones.
    pub(super) async fn scan_prefix(
        &self,
        scan: PrefixScan<'_>,
        mut visit: impl FnMut(Item, Object) -> ScanEnd,
    ) -> Partitions {
        let (mut completed, mut pages, mut end) = (Partitions::new(), 0, ScanEnd::NotYet);
        let turns = self.shared::<ExportTurns>();
        for (node, logged) in scan.cursor.sources() {
            let mut left = &logged.first_half() & scan.partitions;
            let (mut after, mut size) = (scan.after, PageSize::default());
            while !left.is_empty() {
                let of = ExportOf::States {
                    after: Vec::from_iter(after),
                    is_current_only: false,
                };
                let _turn = turns.0.acquire().await;
                let Some((page, items)) = self.export_page((node, &left), of, &mut size).await
                else {
                    break;
                };
                for (item, object) in items.into_iter().filter_map(|it| within(scan.prefix, it)) {
                    end = visit(item, object);
                }
                completed |= &page.covered.first_half();
                left -= &completed;
                (after, pages) = (page.upto, pages + 1);
                // An answer cannot continue behind a key outside the prefix: it would reveal its hash.
                let is_enough = end == ScanEnd::AfterPartition || pages >= PAGES_MAX;
                if end == ScanEnd::AfterPage || (is_enough && !completed.is_empty()) {
                    return completed;
                }
                if !page.has_more {
                    break;
                }
            }
        }
        completed
    }

    /// Dissolves the bundles in an answer, and sends their tombstones. Their entries follow as changes.
    async fn unbundle_items(&self, prefix: &Prefix, items: &mut LinkedItems) -> LinkResult<()> {
        let namespace = prefix.namespace.clone();
        self.call(move |node, _| note_old_target(node.replication_mut().administer(), &namespace))
            .await;
        for (key, mut object) in std::mem::take(items).decode(prefix)? {
            if is_bundle(&key) && object.has_value() {
                let failed = || {
                    LinkError::unavailable(
                        "the source cannot convert its readings for release 0.2.0: upgrade all members of the target",
                    )
                };
                self.unbundle(key.clone()).await.ok_or_else(failed)?;
                object = self
                    .read_state(&key)
                    .await
                    .map_err(LinkError::unavailable)?
                    .object;
            }
            items.push(&Item {
                key,
                object: object.encode(),
            });
        }
        Ok(())
    }

    async fn hear_late_renewal(&self, prefix: &Prefix, key: Key) -> LinkResult<()> {
        if key.check().is_ok() && prefix.covers(&key) {
            let found = self.read_state(&key).await;
            if found.map_err(LinkError::unavailable)?.object.has_value() {
                self.call(move |node, _| note_late_renewal(node.replication_mut(), key))
                    .await;
            }
        }
        Ok(())
    }

    /// Reads a content only if a present version of the file has it.
    async fn read_linked_content(
        &self,
        file: &Key,
        id: ContentId,
        offset: u64,
        piece: &mut Vec<u8>,
    ) -> Option<()> {
        let versions = files_in(file, &self.read_state(file).await.ok()?.object);
        let reference = versions
            .iter()
            .find(|it| it.content_id() == id)?
            .reference()?;
        let reader = self
            .open_content(id, Some((file.clone(), reference.id.replica())))
            .await
            .ok()?
            .for_purpose(crate::transfer::ReadPurpose::Copy);
        while piece.len() < 4 * ANSWER_BYTES {
            let bytes = reader.read(offset + piece.len() as u64).await.ok();
            piece.extend_from_slice(&bytes.filter(|it| !it.is_empty())?);
        }
        Some(())
    }
}

/// Answers the request of a target that has a token with these grants.
pub async fn answer_link(
    mesh: &Mesh,
    request: &[u8],
    grants: &[Grant],
    clock: &impl DeadlineClock,
) -> LinkResult<Vec<u8>> {
    let unknown =
        || LinkError::Refused("the request is not one of this release: update the source".into());
    let LinkRequest {
        prefix,
        question,
        reads_bundles,
    } = decode(request).ok_or_else(unknown)?;
    // The token of an administrator must not be stored in another mesh.
    if !grants
        .iter()
        .any(|it| it.right == Right::Link && it.allows(Right::Link, Some(&prefix)))
    {
        return Err(LinkError::Refused(format!(
            "the token may not link {prefix}: in the source, run `meshwork token create NAME --link {}`",
            shell_word(&prefix)
        )));
    }
    prepare_link(mesh, &prefix).await?;
    let tag = mesh.mesh_tag();
    Ok(seal(&match question {
        LinkQuestion::Check => encode(&tag),
        LinkQuestion::LateRenewal(key) => {
            mesh.hear_late_renewal(&prefix, key).await?;
            encode(&tag)
        }
        LinkQuestion::Changes {
            cursor,
            mut stores,
            may_wait,
        } => {
            stores.sort_unstable();
            let wait_ms = if may_wait { WAIT_MS } else { 0 };
            let mut changes = mesh
                .await_changes(&prefix, cursor, &stores, wait_ms, clock)
                .await?;
            if !reads_bundles {
                Box::pin(mesh.unbundle_items(&prefix, &mut changes.items)).await?;
            }
            encode(&(tag, changes))
        }
        LinkQuestion::Sums { cursor, partitions } => {
            encode(&(tag, mesh.bucket_sums(&prefix, &cursor, &partitions).await))
        }
        LinkQuestion::States(wanted) => {
            let mut states = mesh.wanted_states(&prefix, wanted).await;
            if !reads_bundles {
                Box::pin(mesh.unbundle_items(&prefix, &mut states.items)).await?;
            }
            encode(&(tag, states))
        }
        LinkQuestion::Content { file, id, offset } => {
            let mut piece = ByteBuf::new();
            if file.check().is_ok() && prefix.covers(&file) {
                tokio::select! {
                    biased;
                    _ = mesh.read_linked_content(&file, id, offset, &mut piece) => {}
                    () = clock.sleep(Duration::from_millis(WAIT_MS)) => {}
                }
            }
            encode(&(tag, piece))
        }
    }))
}

/// Decodes a cursor. An invalid one has the effect of a gap.
fn cursor_in(bytes: &[u8]) -> ChangeCursor {
    decode(bytes)
        .filter(ChangeCursor::is_sound)
        .unwrap_or_default()
}

fn within(prefix: &Prefix, item: Item) -> Option<(Item, Object)> {
    prefix.covers(&item.key).then_some(())?;
    let object = Object::decode(&item.object, &Limits::LOCAL).ok()?;
    (!object.is_empty()).then_some((item, object))
}
