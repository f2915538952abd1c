//! A sorted map that is optimized for a single entry.

use alloc::boxed::Box;
#[cfg(not(target_arch = "wasm32"))]
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::borrow::Borrow;
use core::fmt;
use core::ops::RangeInclusive;

#[cfg(target_arch = "wasm32")]
use super::flat_map::FlatMap as BTreeMap;

/// A sorted map that stores a single entry without a tree (see [`OnlyEntry`]).
///
/// Most stores have one live dot, most deltas one replica, and most objects one value. A tree
/// allocates memory for eleven entries as soon as it has one. This allocation would be most of the
/// cost of a write to a counter, and most of the memory of an object.
#[derive(Clone)]
pub(crate) enum Few<K, V, E = (K, V)> {
    None,
    One(E),
    /// A tree, for maps that have or had several entries. Maps with equal content are equal, even
    /// if their variants differ.
    Many(BTreeMap<K, V>),
}

/// Storage of a map's only entry: in the map itself or, for an entry that is large or contains such
/// maps, in a [`Box`].
pub(crate) trait OnlyEntry<K, V> {
    fn new(key: K, value: V) -> Self;
    fn parts(&self) -> (&K, &V);
    fn parts_mut(&mut self) -> (&K, &mut V);
    fn into_parts(self) -> (K, V);
}

impl<K, V> OnlyEntry<K, V> for (K, V) {
    #[inline]
    fn new(key: K, value: V) -> Self {
        (key, value)
    }

    #[inline]
    fn parts(&self) -> (&K, &V) {
        (&self.0, &self.1)
    }

    #[inline]
    fn parts_mut(&mut self) -> (&K, &mut V) {
        (&self.0, &mut self.1)
    }

    #[inline]
    fn into_parts(self) -> (K, V) {
        self
    }
}

impl<K, V> OnlyEntry<K, V> for Box<(K, V)> {
    fn new(key: K, value: V) -> Self {
        Self::new((key, value))
    }

    fn parts(&self) -> (&K, &V) {
        (&self.0, &self.1)
    }

    fn parts_mut(&mut self) -> (&K, &mut V) {
        let (key, value) = &mut **self;
        (key, value)
    }

    fn into_parts(self) -> (K, V) {
        *self
    }
}

impl<K, V, E> Few<K, V, E> {
    #[inline]
    pub(crate) const fn new() -> Self {
        Self::None
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::None => 0,
            Self::One(_) => 1,
            Self::Many(map) => map.len(),
        }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl<K, V, E: OnlyEntry<K, V>> Few<K, V, E> {
    /// Returns the entries, ordered by key.
    #[inline]
    pub(crate) fn iter(
        &self,
    ) -> impl DoubleEndedIterator<Item = (&K, &V)> + ExactSizeIterator + '_ {
        match self {
            Self::None => Entries::One(None),
            Self::One(entry) => Entries::One(Some(entry.parts())),
            Self::Many(map) => Entries::Many(map.iter()),
        }
    }

    #[inline]
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> + '_ {
        match self {
            Self::None => Entries::One(None),
            Self::One(entry) => Entries::One(Some(entry.parts_mut())),
            Self::Many(map) => Entries::Many(map.iter_mut()),
        }
    }
}

impl<K: Ord, V, E: OnlyEntry<K, V>> Few<K, V, E> {
    #[inline]
    pub(crate) fn one(key: K, value: V) -> Self {
        Self::One(E::new(key, value))
    }

    #[inline]
    pub(crate) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        match self {
            Self::None => None,
            Self::One(entry) => {
                let (only, value) = entry.parts();
                (only.borrow() == key).then_some(value)
            }
            Self::Many(map) => map.get(key),
        }
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        match self {
            Self::None => None,
            Self::One(entry) => {
                let (only, value) = entry.parts_mut();
                (only == key).then_some(value)
            }
            Self::Many(map) => map.get_mut(key),
        }
    }

    /// Returns the entries in a range, which must not be empty.
    #[inline]
    pub(crate) fn range(
        &self,
        range: RangeInclusive<K>,
    ) -> impl DoubleEndedIterator<Item = (&K, &V)> + '_ {
        match self {
            Self::None => Entries::One(None),
            Self::One(entry) => {
                let entry = entry.parts();
                Entries::One(range.contains(entry.0).then_some(entry))
            }
            Self::Many(map) => Entries::Many(map.range(range)),
        }
    }

    #[inline]
    pub(crate) fn insert(&mut self, key: K, value: V) {
        match self {
            Self::None => *self = Self::one(key, value),
            Self::One(_) | Self::Many(_) => self.insert_beside(key, value),
        }
    }

    fn insert_beside(&mut self, key: K, value: V) {
        match core::mem::take(self) {
            Self::One(entry) if *entry.parts().0 != key => {
                // `BTreeMap::from` would instantiate a sort.
                let (mut map, first) = (BTreeMap::new(), entry.into_parts());
                map.insert(first.0, first.1);
                map.insert(key, value);
                *self = Self::Many(map);
            }
            Self::None | Self::One(_) => *self = Self::one(key, value),
            Self::Many(mut map) => {
                map.insert(key, value);
                *self = Self::Many(map);
            }
        }
    }

    /// Inserts several entries.
    pub(crate) fn extend(&mut self, new: Vec<(K, V)>) {
        match self {
            _ if new.is_empty() => {}
            // Building a new tree is cheaper than inserting many entries one by one.
            Self::Many(map) if new.len() > map.len() / 8 => {
                map.append(&mut new.into_iter().collect());
            }
            Self::Many(map) => map.extend(new),
            Self::None => *self = new.into_iter().collect(),
            Self::One(_) => {
                if let Self::One(only) = core::mem::take(self) {
                    *self = [only.into_parts()].into_iter().chain(new).collect();
                }
            }
        }
    }

    #[inline]
    pub(crate) fn remove(&mut self, key: &K) {
        match self {
            Self::One(entry) if entry.parts().0 == key => *self = Self::None,
            Self::None | Self::One(_) => {}
            Self::Many(map) => {
                map.remove(key);
            }
        }
    }

    #[inline]
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        match self {
            Self::None => {}
            Self::One(entry) => {
                let (key, value) = entry.parts_mut();
                if !keep(key, value) {
                    *self = Self::None;
                }
            }
            Self::Many(map) => map.retain(keep),
        }
    }
}

/// Iterator over the entries of either variant. Chained iterators would check both variants at each
/// step.
enum Entries<T, M> {
    One(Option<T>),
    Many(M),
}

impl<T, M: Iterator<Item = T>> Iterator for Entries<T, M> {
    type Item = T;

    #[inline]
    fn next(&mut self) -> Option<T> {
        match self {
            Self::One(entry) => entry.take(),
            Self::Many(entries) => entries.next(),
        }
    }

    #[inline]
    fn size_hint(&self) -> (usize, Option<usize>) {
        match self {
            Self::One(entry) => {
                let len = usize::from(entry.is_some());
                (len, Some(len))
            }
            Self::Many(entries) => entries.size_hint(),
        }
    }
}

impl<T, M: DoubleEndedIterator<Item = T>> DoubleEndedIterator for Entries<T, M> {
    #[inline]
    fn next_back(&mut self) -> Option<T> {
        match self {
            Self::One(entry) => entry.take(),
            Self::Many(entries) => entries.next_back(),
        }
    }
}

impl<T, M: ExactSizeIterator<Item = T>> ExactSizeIterator for Entries<T, M> {}

impl<K, V, E> Default for Few<K, V, E> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Ord, V, E: OnlyEntry<K, V>> FromIterator<(K, V)> for Few<K, V, E> {
    #[inline]
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut entries = entries.into_iter();
        let Some((key, value)) = entries.next() else {
            return Self::new();
        };
        match entries.next() {
            None => Self::one(key, value),
            Some(second) => {
                let all = [(key, value), second].into_iter().chain(entries);
                // A B-tree instantiates a sort for each type of iterator. A flat map has no sort.
                #[cfg(not(target_arch = "wasm32"))]
                let all = Vec::from_iter(all);
                Self::Many(BTreeMap::from_iter(all))
            }
        }
    }
}

impl<K: PartialEq, V: PartialEq, E: OnlyEntry<K, V>> PartialEq for Few<K, V, E> {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.iter().eq(other.iter())
    }
}

impl<K: Eq, V: Eq, E: OnlyEntry<K, V>> Eq for Few<K, V, E> {}

impl<K: fmt::Debug, V: fmt::Debug, E: OnlyEntry<K, V>> fmt::Debug for Few<K, V, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn few_is_a_map(
            first: Vec<(u8, u8)>,
            steps in prop::collection::vec((0_u8..4, 0_u8..4, any::<u8>()), 0..20),
        ) {
            is_a_map::<(u8, u8)>(&first, &steps)?;
            is_a_map::<Box<(u8, u8)>>(&first, &steps)?;
        }
    }

    fn is_a_map<E: OnlyEntry<u8, u8>>(
        first: &[(u8, u8)],
        steps: &[(u8, u8, u8)],
    ) -> Result<(), TestCaseError> {
        let mut few: Few<u8, u8, E> = first.iter().copied().collect();
        let mut map: BTreeMap<u8, u8> = first.iter().copied().collect();
        for (what, key, value) in steps.iter().copied() {
            match what {
                0 => {
                    few.insert(key, value);
                    map.insert(key, value);
                }
                1 => {
                    few.remove(&key);
                    map.remove(&key);
                }
                2 => {
                    let new = (0..value % 4).map(|more| (key + more, value));
                    few.extend(new.clone().collect());
                    map.extend(new);
                }
                _ => {
                    few.retain(|k, v| *k != key || *v > value);
                    few.iter_mut().for_each(|(k, v)| *v ^= *k);
                    map.retain(|k, v| *k != key || *v > value);
                    map.iter_mut().for_each(|(k, v)| *v ^= *k);
                }
            }
            prop_assert!(few.iter().eq(map.iter()));
            prop_assert!(few.iter().rev().eq(map.iter().rev()));
            prop_assert_eq!(few.get(&key), map.get(&key));
            prop_assert_eq!(few.get_mut(&key), map.get_mut(&key));
            prop_assert!(few.range(1..=key.max(1)).eq(map.range(1..=key.max(1))));
            prop_assert_eq!(&few, &map.iter().map(|(k, v)| (*k, *v)).collect());
        }
        Ok(())
    }
}
