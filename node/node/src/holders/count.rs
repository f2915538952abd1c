//! Counts the contents of a node, and finds those to delete if they take too much space.

use std::collections::BTreeSet;
use std::time::{Duration, Instant, SystemTime};

use meshwork_membership::NodeId;
use meshwork_store::content::{ContentId, ContentStore, ListedContent};

use super::map::HolderMap;
use super::space::{FileSpace, SpaceLimits};

/// The contents of a node, in numbers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SpaceCount {
    pub(super) contents: u64,
    /// The contents that placement selects this node for.
    pub(super) kept_bytes: u64,
    /// All others.
    pub(super) cached_bytes: u64,
    pub(super) limits: SpaceLimits,
    /// The contents that were not used for longest, if others than the selected ones take too much
    /// space.
    pub(super) spare: Vec<ListedContent>,
    pub(super) took: Duration,
}

/// Counts the contents of a node.
#[derive(Debug)]
pub(super) struct ContentCounter {
    pub(super) me: NodeId,
    pub(super) map: HolderMap,
    pub(super) space: FileSpace,
    /// Contents that other members do not keep, so that they cannot be deleted.
    pub(super) needed_here: BTreeSet<ContentId>,
}

/// The free space below which cached contents are deleted, whatever the settings allow.
const FREE_MIN: u64 = 256 << 20;

impl ContentCounter {
    /// Counts. This reads all folders of the store.
    pub(super) fn count(self, store: &ContentStore) -> SpaceCount {
        let begun = Instant::now();
        let (mut contents, mut kept_bytes, mut cached_bytes) = (0, 0, 0);
        let mut cached: Vec<ListedContent> = Vec::new();
        for content in (0..=u8::MAX).flat_map(|first| store.list(first)) {
            let bytes = store.bytes_of(content);
            contents += 1;
            if content.is_whole && self.map.selects(self.me, content.id) {
                kept_bytes += bytes;
                continue;
            }
            cached_bytes += bytes;
            if !self.needed_here.contains(&content.id) {
                cached.push(content);
            }
        }
        let free_bytes = store.free_bytes();
        let limits = self.space.limits(free_bytes, kept_bytes + cached_bytes);
        let excess = cached_bytes.saturating_sub(limits.cache_bytes);
        let excess = excess.max(FREE_MIN.saturating_sub(free_bytes));
        SpaceCount {
            contents,
            kept_bytes,
            cached_bytes,
            limits,
            spare: oldest(store, cached, excess),
            took: begun.elapsed(),
        }
    }
}

/// Returns the contents that were not used for longest, until they have this size.
fn oldest(store: &ContentStore, contents: Vec<ListedContent>, bytes: u64) -> Vec<ListedContent> {
    if bytes == 0 {
        return Vec::new();
    }
    let used = contents.into_iter().map(|it| (store.used_at(it), it));
    let mut used: Vec<(Option<SystemTime>, ListedContent)> = used.collect();
    used.sort_unstable();
    let mut found_bytes = 0;
    let oldest = used.into_iter().take_while(|(_, content)| {
        let is_needed = found_bytes < bytes;
        found_bytes += store.bytes_of(*content);
        is_needed
    });
    oldest.map(|(_, content)| content).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use meshwork_base::byte_size::ByteSize;
    use meshwork_dht::Seat;

    use super::super::map::HolderSeat;
    use super::*;
    use crate::setup::settings::Settings;

    #[test]
    fn contents_beyond_the_cache_are_freed_in_the_order_of_their_use() {
        let folder = tempfile::tempdir().unwrap();
        let store = Arc::new(ContentStore::new(folder.path()));
        let ids = [3, 1, 2].map(|number: u8| {
            let mut new = store.receive(None).unwrap();
            new.write(&vec![number; 100_000]).unwrap();
            let id = new.finish().unwrap().id();
            let name = format!("{id}-{}", id.bytes);
            let path = folder.path().join("content").join(&name[..2]).join(name);
            let file = std::fs::File::options().write(true).open(path).unwrap();
            let used = SystemTime::now() - Duration::from_secs(100 * u64::from(number));
            file.set_modified(used).unwrap();
            id
        });
        let count = |members: &[u8], needed_here: &[ContentId]| {
            let seats = members.iter().map(|number| HolderSeat {
                id: NodeId::from_bytes([*number; 32]),
                seat: Seat::new("", 1),
                is_away: false,
                is_full: false,
            });
            let settings = Settings {
                files_cache: Some(ByteSize(150_000)),
                ..Settings::default()
            };
            let counter = ContentCounter {
                me: NodeId::from_bytes([1; 32]),
                map: HolderMap::new(seats),
                space: FileSpace::of(&settings),
                needed_here: needed_here.iter().copied().collect(),
            };
            let count = counter.count(&store);
            assert_eq!(count.contents, 3);
            let spare = count.spare.iter().map(|spare| spare.id).collect::<Vec<_>>();
            ([count.kept_bytes, count.cached_bytes], spare)
        };
        assert_eq!(count(&[1, 2], &[]), ([300_000, 0], Vec::new()));
        let [oldest, _, older] = ids;
        assert_eq!(count(&[2, 3], &[]), ([0, 300_000], vec![oldest, older]));
        assert_eq!(count(&[2, 3], &[oldest]).1[0], older);
    }
}
