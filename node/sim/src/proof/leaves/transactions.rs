//! Transactions of leaves: two additions take effect together or not at all, and a move keeps at
//! least one copy of its value, also if the leaf loses its right to the target.

use meshwork_crdt::Op;
use meshwork_leaf_core::StagedTransaction;
use meshwork_sync::Key;

use super::link::SimLeaf;
use super::{LeafBook, LeafDevice, key};
use crate::violation::Violation;
use crate::world::World;

/// The additions of a transaction, by their counters and amounts.
pub(super) type Additions = [(Key, i64); 2];

/// The source and the target of the move in a transaction.
fn moved([(counter, amount), _]: &Additions) -> [Key; 2] {
    [0, 1].map(|half| key(format_args!("{half}/moved/{counter}/{amount}")))
}

impl SimLeaf {
    /// Makes a durable transaction, and returns the numbers of its changes.
    pub(super) fn write_together(
        &mut self,
        world: &World,
        changes: Vec<(Key, Op)>,
    ) -> Option<Vec<u64>> {
        let keys = Vec::from_iter(changes.iter().map(|it| it.0.clone()));
        let mut staged = StagedTransaction::begin(&mut self.core.replica, &keys);
        let numbers = changes.into_iter().map(|(key, operation)| {
            let change = self.prepare(world, key, operation)?;
            let number = change.number();
            staged
                .add(&mut self.core.replica, change)
                .ok()
                .map(|()| number)
        });
        let numbers: Option<Vec<u64>> = numbers.collect();
        let (records, numbers) = (staged.end(&mut self.core.replica), numbers?);
        self.append(records);
        Some(numbers)
    }
}

impl LeafBook {
    pub(super) fn transact(&self, device: &mut LeafDevice) -> Option<()> {
        let additions = [(); 2].map(|()| self.next_addition());
        let [one, other] = additions
            .clone()
            .map(|(key, amount)| (key, Op::Add(amount)));
        let ([source, target], value) = (moved(&additions), Op::Put(vec![1]));
        device
            .leaf
            .write(&self.world, source.clone(), value.clone())?;
        let changes = vec![one, other, (source, Op::Delete), (target, value)];
        let numbers = device.leaf.write_together(&self.world, changes)?;
        device
            .changes
            .extend(numbers.into_iter().zip(additions.clone()));
        self.effects
            .borrow_mut()
            .extend(additions.clone().map(|it| (it, 1..=1)));
        self.transactions.borrow_mut().push(additions);
        Some(())
    }

    /// Runs before any store is restored, which may lose the source of a move with its queue.
    pub(super) async fn check_transactions(&self) -> Result<(), Violation> {
        for additions in self.transactions.take() {
            let allowed = additions
                .clone()
                .map(|it| self.effects.borrow().get(&it).cloned());
            let mut copies = [false; 2];
            for (has, key) in copies.iter_mut().zip(moved(&additions)) {
                *has = self.read(&key).await.is_some_and(|it| it.has_value());
            }
            let is_right = match allowed.clone().map(|it| it.map(|it| it.into_inner())) {
                [Some((1, 1)), Some((1, 1))] => copies == [false, true],
                [Some((0, 0)), Some((0, 0))] => copies == [true, false],
                // A refusal is uncertain if an earlier attempt may have been interrupted.
                [Some((0, 1)), Some((0, 1))] => copies.contains(&true),
                _ => false,
            };
            if !is_right {
                return Err(Violation::Client(format!(
                    "a transaction of a leaf has the outcomes {allowed:?}, and its move has left the copies {copies:?}"
                )));
            }
        }
        Ok(())
    }
}
