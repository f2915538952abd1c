//! A map from keys to dot stores.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt::Debug;

use crate::causal::few::Few;
use crate::kinds::Leaf;
use crate::wire::{StoreReader, StoreWriter, Wire};
use crate::{Contexts, DecodeObject, Dot, DotStore, Receipt, Receipts};

/// A map from keys to dot stores.
///
/// A key exists as long as its store has a live dot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DotMap<K, S>(Few<K, S, Box<(K, S)>>);

impl<K: Ord, S: DotStore> DotMap<K, S> {
    /// Creates a map with one key.
    ///
    /// The map is empty if `store` is empty.
    #[must_use]
    pub fn of(key: K, store: S) -> Self {
        Self::from_entries([(key, store)])
    }

    /// Creates a map from entries, and ignores empty stores.
    ///
    /// If a key occurs twice, the later entry counts.
    pub fn from_entries(entries: impl IntoIterator<Item = (K, S)>) -> Self {
        Self(
            entries
                .into_iter()
                .filter(|(_, store)| !store.is_empty())
                .collect(),
        )
    }

    /// Returns the store of a key.
    #[must_use]
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&S>
    where
        K: core::borrow::Borrow<Q>,
    {
        self.0.get(key)
    }

    /// Returns the keys and their stores, ordered by key.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &S)> + '_ {
        self.0.iter()
    }

    /// Returns the number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the map has no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<K, S> Default for DotMap<K, S> {
    fn default() -> Self {
        Self(Few::new())
    }
}

impl<K: Clone + Ord + Debug, S: DotStore> DotMap<K, S> {
    /// Joins a map with few keys. The stores of other keys stay unchanged.
    fn join_each(&mut self, other: &Self, contexts: &Contexts<'_>) {
        for (key, theirs) in other.0.iter() {
            match self.0.get_mut(key) {
                Some(mine) => {
                    mine.join(theirs, contexts);
                    if mine.is_empty() {
                        self.0.remove(key);
                    }
                }
                None => {
                    if let Some((key, taken)) = taken(key, theirs, contexts) {
                        self.0.insert(key, taken);
                    }
                }
            }
        }
    }

    /// Removes the dots that `other` has seen and no longer has, for the keys that are missing in
    /// `other`.
    fn drop_removed(&mut self, other: &Self, contexts: &Contexts<'_>) {
        let mut gone = Vec::new();
        for (key, mine) in self.0.iter_mut() {
            if contexts.all_met() {
                break;
            }
            if other.0.get(key).is_none() {
                mine.retain(&mut |dot| contexts.meet_mine(dot));
                gone.extend(mine.is_empty().then(|| key.clone()));
            }
        }
        self.remove_all(&gone);
    }

    /// Joins two maps of similar size by iterating over both at once, in the order of their keys.
    fn join_in_step(&mut self, other: &Self, contexts: &Contexts<'_>) {
        let mut theirs = other.0.iter().peekable();
        let (mut gone, mut new) = (Vec::new(), Vec::new());
        for (key, mine) in self.0.iter_mut() {
            let mut same = None;
            while let Some((their_key, store)) = theirs.next_if(|(their_key, _)| *their_key <= key)
            {
                if their_key == key {
                    same = Some(store);
                } else {
                    new.extend(taken(their_key, store, contexts));
                }
            }
            match same {
                Some(store) => mine.join(store, contexts),
                None if contexts.all_met() => {}
                None => mine.retain(&mut |dot| contexts.meet_mine(dot)),
            }
            gone.extend(mine.is_empty().then(|| key.clone()));
        }
        new.extend(theirs.filter_map(|(key, store)| taken(key, store, contexts)));
        self.remove_all(&gone);
        self.0.extend(new);
    }

    fn remove_all(&mut self, keys: &[K]) {
        for key in keys {
            self.0.remove(key);
        }
    }
}

/// Returns the dots of an entry that become live here, where the key is missing.
fn taken<K: Clone, S: DotStore>(key: &K, theirs: &S, contexts: &Contexts<'_>) -> Option<(K, S)> {
    let taken = theirs.kept(&mut |dot| contexts.takes_theirs(dot));
    (!taken.is_empty()).then(|| (key.clone(), taken))
}

impl<K: Clone + Ord + Debug, S: DotStore> DotStore for DotMap<K, S> {
    fn join(&mut self, other: &Self, contexts: &Contexts<'_>) {
        // Looking up a key costs more than skipping one in an iteration.
        if other.len() > self.len() / 8 {
            self.join_in_step(other, contexts);
        } else {
            self.join_each(other, contexts);
            self.drop_removed(other, contexts);
        }
    }

    fn has_entries_of(&self, part: &Self) -> bool {
        let mut entries = part.0.iter();
        entries.all(|(key, inner)| self.0.get(key).is_some_and(|it| it.has_entries_of(inner)))
    }

    fn visit(&self, visitor: &mut dyn FnMut(Dot)) {
        self.0.iter().for_each(|(_, store)| store.visit(visitor));
    }

    fn retain(&mut self, keep: &mut dyn FnMut(Dot) -> bool) {
        self.0.retain(|_, store| {
            store.retain(keep);
            !store.is_empty()
        });
    }

    fn kept(&self, keep: &mut dyn FnMut(Dot) -> bool) -> Self {
        let kept = self.0.iter().map(|(key, store)| (key, store.kept(keep)));
        let kept = kept.filter(|(_, store)| !store.is_empty());
        Self(kept.map(|(key, store)| (key.clone(), store)).collect())
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn show_sums(&self, show: &mut dyn FnMut(&Receipt)) {
        self.0.iter().for_each(|(_, store)| store.show_sums(show));
    }

    fn note_receipts(&mut self, receipts: &Receipts) {
        let stores = self.0.iter_mut();
        stores.for_each(|(_, store)| store.note_receipts(receipts));
    }
}

impl<K: Leaf + Ord, S: Wire + DotStore> Wire for DotMap<K, S> {
    fn write(&self, writer: &mut StoreWriter) {
        writer.writer.length(self.0.len());
        for (key, store) in self.0.iter() {
            key.with_bytes(|bytes| writer.writer.string(bytes));
            store.write(writer);
        }
    }

    fn read(reader: &mut StoreReader<'_>, depth: usize) -> Result<Self, DecodeObject> {
        let entries = reader.some_entries(|reader| {
            let key = K::from_bytes(reader.reader.key()?).ok_or(DecodeObject::BadValue)?;
            Ok((key, S::read(reader, depth)?))
        })?;
        Ok(Self::from_entries(entries))
    }
}
