//! Cached copies of mirrored namespaces, which are never evicted.

use meshwork_dht::{Partition, Position};

use crate::cache::copies::{Copies, KEPT, Resting, Stays};
use crate::io::journal::Journal;
use crate::key::Key;
use crate::reconcile::Root;
use crate::store::Store;

/// A short id of a namespace. If two namespaces have the same one, their partitions are synced
/// repeatedly without need, but nothing worse happens.
pub(crate) fn mark(namespace: &str) -> u32 {
    let [a, b, c, d, ..] = *Position::of(namespace, &[]).as_bytes();
    u32::from_le_bytes([a, b, c, d])
}

impl Copies {
    /// Positions of the mirrored copies.
    pub(crate) fn kept(&self) -> Vec<Position> {
        let kept = self.by_use.range((KEPT, Position::from_bytes([0; 32]))..);
        kept.map(|(_, position)| *position).collect()
    }

    /// Positions of the mirrored copies that may belong to a namespace with this mark.
    pub(crate) fn kept_with(&self, mark: u32) -> Vec<Position> {
        let is_of = |position: &Position| {
            let copy = self.resting.get(position);
            copy.is_some_and(|copy| copy.version == 0 || copy.namespace == mark)
        };
        self.kept().into_iter().filter(is_of).collect()
    }

    /// Turns a mirrored copy into an evictable one. Its object is not written again, because a
    /// namespace may have gigabytes of them.
    pub(crate) fn release(&mut self, journal: &mut Journal, position: &Position) {
        let Some(copy) = self.resting.get(position).copied() else {
            return;
        };
        if copy.bytes as usize > self.bytes_max / 2 {
            return self.drop_copy(journal, position);
        }
        let used = self.next_use(Stays::WhileThereIsRoom);
        let copy = Resting {
            namespace: 0,
            version: 0,
            used,
            recorded: used,
            ..copy
        };
        self.insert(*position, copy);
        copy.write(journal, position);
    }

    /// The checksum of all mirrored copies with a value in one partition of a namespace.
    pub(crate) fn root(&self, namespace: &str, partition: Partition) -> Root {
        let root = self.roots.get(&(mark(namespace), partition));
        root.copied().unwrap_or_default()
    }

    /// The keys in one partition of a namespace that have a value in their mirrored copies.
    pub(crate) fn kept_in(
        &self,
        store: &dyn Store,
        namespace: &str,
        partition: Partition,
    ) -> Vec<Key> {
        let copies = self
            .resting
            .range(partition.first()..=partition.last())
            .filter(|(_, copy)| copy.used >= KEPT);
        let records = copies.filter_map(|(position, _)| self.read(store, position));
        records
            .filter(|record| record.key.namespace() == namespace && record.object().has_value())
            .map(|record| record.key)
            .collect()
    }
}
