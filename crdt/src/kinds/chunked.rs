//! A sorted map that shares its unchanged entries with its copies.

use alloc::sync::Arc;
use alloc::vec::Vec;

/// A sorted map in chunks, none of which is empty. A change copies its chunk if that is shared.
#[derive(Clone, Debug)]
pub(crate) struct ChunkedMap<K, V> {
    chunks: Arc<Vec<SharedChunk<K, V>>>,
    len: usize,
}

type SharedChunk<K, V> = Arc<Vec<(K, V)>>;

/// Longer chunks make a copy cheaper, and the first change after it dearer.
const CHUNK_LEN_MAX: usize = if cfg!(test) { 4 } else { 512 };

impl<K: Ord + Clone, V: Clone> ChunkedMap<K, V> {
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &(K, V)> {
        self.chunks.iter().flat_map(|it| it.iter())
    }

    /// Returns the entries from a key on, or all entries.
    pub(crate) fn iter_from(&self, key: Option<K>) -> impl Iterator<Item = &(K, V)> {
        let (index, Ok(at) | Err(at)) = key.map_or((0, Err(0)), |it| self.find(&it));
        let chunks = self.chunks.iter().skip(index);
        chunks.flat_map(|it| it.iter()).skip(at)
    }

    /// Returns the index of the chunk for a key, and the result of the search in it.
    fn find(&self, key: &K) -> (usize, Result<usize, usize>) {
        let is_before = |it: &SharedChunk<K, V>| it.first().is_some_and(|it| it.0 <= *key);
        let index = self.chunks.partition_point(is_before).saturating_sub(1);
        let chunk = self.chunks.get(index).map_or(&[][..], |it| it);
        (index, chunk.binary_search_by(|it| it.0.cmp(key)))
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        let (index, at) = self.find(key);
        Some(&self.chunks.get(index)?.get(at.ok()?)?.1)
    }

    /// Adds an entry, unless its key exists.
    pub(crate) fn insert(&mut self, key: K, value: V) {
        // Most entries arrive in their order, and need no search.
        let (index, at) = match self.chunks.last() {
            Some(last) if last.last().is_some_and(|it| it.0 < key) => {
                // A full chunk is not split, which would leave twice as many.
                let has_room = last.len() + 1 < CHUNK_LEN_MAX;
                (self.chunks.len() - usize::from(has_room), Err(last.len()))
            }
            Some(_) | None => self.find(&key),
        };
        let Err(at) = at else { return };
        self.len += 1;
        let chunks = Arc::make_mut(&mut self.chunks);
        let Some(chunk) = chunks.get_mut(index).map(Arc::make_mut) else {
            return chunks.push(alloc::vec![(key, value)].into());
        };
        chunk.insert(at, (key, value));
        if chunk.len() >= CHUNK_LEN_MAX {
            let later = chunk.split_off(CHUNK_LEN_MAX / 2);
            chunk.shrink_to_fit();
            chunks.insert(index + 1, later.into());
        }
    }

    /// Changes the value of a key, if there is one, and removes it unless `keep` returns true.
    pub(crate) fn retain_at(&mut self, key: &K, keep: impl FnOnce(&mut V) -> bool) {
        if let (index, Ok(at)) = self.find(key)
            && let chunks = Arc::make_mut(&mut self.chunks)
            && let Some(chunk) = chunks.get_mut(index).map(Arc::make_mut)
            && !chunk.get_mut(at).is_none_or(|it| keep(&mut it.1))
        {
            self.len -= 1;
            chunk.remove(at);
            if chunk.is_empty() {
                chunks.remove(index);
            } else if chunk.len() < chunk.capacity() / 4 {
                chunk.shrink_to_fit();
            }
        }
    }
}

impl<K, V> Default for ChunkedMap<K, V> {
    fn default() -> Self {
        let chunks = Arc::default();
        Self { chunks, len: 0 }
    }
}

impl<K: Ord + Clone, V: Clone> FromIterator<(K, V)> for ChunkedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::default();
        entries.into_iter().for_each(|it| map.insert(it.0, it.1));
        map
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use super::*;

    proptest::proptest! {
        #[test]
        fn it_behaves_like_a_tree_and_a_change_copies_one_chunk(keys: Vec<u8>) {
            let (mut map, mut tree) = (ChunkedMap::default(), BTreeMap::new());
            for key in keys.into_iter().map(|it| it % 32) {
                let (copy, before) = (map.clone(), tree.clone());
                if tree.remove(&key).is_some() {
                    map.retain_at(&key, |_| false);
                } else {
                    tree.insert(key, !key);
                    map.insert(key, !key);
                }
                assert!(copy.iter().copied().eq(before));
                assert!(copy.chunks.iter().filter(|it| Arc::strong_count(it) == 1).count() <= 1);
                assert!(map.iter_from(Some(key)).copied().eq(tree.clone().split_off(&key)));
                assert_eq!((map.len(), map.get(&key)), (tree.len(), tree.get(&key)));
            }
        }
    }
}
