//! An ordered map by position, with the lookups of a hash table.
//!
//! Positions are hashes, so their first bits spread them evenly over buckets, and the buckets are
//! in the order of their positions. A lookup touches three places in memory. A B-tree with a
//! million entries touches three on each of its seven levels.

use meshwork_dht::Position;

#[derive(Debug)]
pub(crate) struct PositionMap<T> {
    /// Each bucket is sorted, and covers an equal range of positions.
    buckets: Vec<Vec<BucketEntry<T>>>,
    len: usize,
}

/// An entry behind the first bytes of its position, so that a search reads no other entries.
type BucketEntry<T> = (u64, Box<(Position, T)>);

/// The average length at which the number of buckets doubles.
const BUCKET_LEN_MAX: usize = 12;

impl<T> PositionMap<T> {
    pub(crate) const fn new() -> Self {
        Self {
            buckets: Vec::new(),
            len: 0,
        }
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn contains_key(&self, position: &Position) -> bool {
        self.get(position).is_some()
    }

    pub(crate) fn get(&self, position: &Position) -> Option<&T> {
        let bucket = self
            .buckets
            .get(rank(position.short(), self.buckets.len()))?;
        Some(&bucket.get(search(bucket, position).ok()?)?.1.1)
    }

    pub(crate) fn get_mut(&mut self, position: &Position) -> Option<&mut T> {
        let bucket = self.bucket_mut(position)?;
        let index = search(bucket, position).ok()?;
        Some(&mut bucket.get_mut(index)?.1.1)
    }

    /// Adds an entry at a position that has none.
    pub(crate) fn insert(&mut self, position: Position, value: T) {
        if self.len >= BUCKET_LEN_MAX * self.buckets.len() {
            self.resize();
        }
        let bucket = self.bucket_mut(&position).expect("the map has buckets");
        let index = search(bucket, &position).expect_err("the position is vacant");
        bucket.insert(index, (position.short(), Box::new((position, value))));
        self.len += 1;
    }

    pub(crate) fn remove(&mut self, position: &Position) -> Option<T> {
        let bucket = self.bucket_mut(position)?;
        let index = search(bucket, position).ok()?;
        let (_, entry) = bucket.remove(index);
        self.len -= 1;
        Some(entry.1)
    }

    /// Removes the other entries, and frees their buckets.
    pub(crate) fn retain(&mut self, stays: impl Fn(&T) -> bool) {
        for bucket in &mut self.buckets {
            bucket.retain(|(_, entry)| stays(&entry.1));
        }
        self.len = self.buckets.iter().map(Vec::len).sum();
        self.resize();
    }

    /// The entries after `from` and up to `to`, in ascending order.
    pub(crate) fn range(
        &self,
        from: Option<Position>,
        to: Option<Position>,
    ) -> impl Iterator<Item = &(Position, T)> {
        let first = rank(from.map_or(0, |it| it.short()), self.buckets.len());
        let last = rank(to.map_or(u64::MAX, |it| it.short()), self.buckets.len());
        let buckets = self.buckets.get(first..=last).unwrap_or_default();
        let entries = buckets.iter().flatten().map(|(_, entry)| &**entry);
        entries.filter(move |(at, _)| from < Some(*at) && to.is_none_or(|to| *at <= to))
    }

    fn bucket_mut(&mut self, position: &Position) -> Option<&mut Vec<BucketEntry<T>>> {
        let index = rank(position.short(), self.buckets.len());
        self.buckets.get_mut(index)
    }

    fn resize(&mut self) {
        let count = (2 * self.len / BUCKET_LEN_MAX).max(1);
        let mut entries = core::mem::take(&mut self.buckets)
            .into_iter()
            .flatten()
            .peekable();
        let bucket = |index| {
            core::iter::from_fn(|| entries.next_if(|it| rank(it.0, count) == index)).collect()
        };
        self.buckets = (0..count).map(bucket).collect();
    }
}

/// The expected index of a hash among `len` sorted hashes.
pub(crate) fn rank(hash: u64, len: usize) -> usize {
    usize::try_from((u128::from(hash) * len as u128) >> u64::BITS).expect("it is at most `len`")
}

fn search<T>(bucket: &[BucketEntry<T>], position: &Position) -> Result<usize, usize> {
    bucket.binary_search_by(|(short, entry)| {
        short
            .cmp(&position.short())
            .then_with(|| entry.0.cmp(position))
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn the_map_equals_a_tree_also_if_positions_share_their_first_bytes() {
        let (mut map, mut tree) = (PositionMap::new(), BTreeMap::new());
        for step in 0..3_000_u32 {
            let [a, b, c, ..] = *blake3::hash(&step.to_be_bytes()).as_bytes();
            let [at, end] = [a, b].map(|first| {
                let mut bytes = [first; 32];
                bytes[31] = c % 3;
                Position::from_bytes(bytes)
            });
            let (from, to) = ((c > 30).then_some(at), (c % 5 > 0).then_some(end));
            let within = tree
                .iter()
                .filter(|(it, _)| from < Some(**it) && **it <= to.unwrap_or(**it));
            assert!(map.range(from, to).map(|it| (&it.0, &it.1)).eq(within));
            assert_eq!((map.get(&at), map.len()), (tree.get(&at), tree.len()));
            assert_eq!(map.get_mut(&end), tree.get_mut(&end));
            assert_eq!(map.remove(&end), tree.remove(&end));
            tree.entry(at).or_insert_with(|| {
                map.insert(at, step);
                step
            });
            if step % 1_000 == 999 {
                map.retain(|it| it % 9 == 0);
                tree.retain(|_, it| *it % 9 == 0);
            }
        }
    }
}
