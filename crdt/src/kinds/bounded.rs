//! Counters that never fall below zero, without coordination between replicas.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::kinds::leaf::Leaf;
use crate::kinds::ledger::{Ledger, Tally};
use crate::kinds::{Operated, Operation, shape_of_store, wire_of_store};
use crate::{Dot, Edit, Merges, Op, ReplicaId, Stamp};

/// A counter that is never below 0, at any moment and on any node.
///
/// An application with another bound counts from there.
///
/// A deposit gives its replica as many *rights*, and a withdrawal uses them up. Rights can be
/// transferred to another replica, which can then withdraw while the first one is unreachable. A
/// replica without rights is refused, even if the value of the counter would suffice.
///
/// The counter has one live dot for each replica that ever deposited, withdrew or transferred
/// rights. A dot has 16 bytes, 16 more for each receiver of rights, and 1 to 9 for its span. The
/// span prevents two rows of one replica from counting twice while a write between them is missing,
/// unless the store dropped its copy between the two. Every operation takes `O(replicas)` time. If
/// a store lacks its own earlier rows, because it dropped its copy and no replica was reachable,
/// its next write adds a new row to them.
///
/// A removal of the counter takes back exactly the amounts that it has seen, including rights.
/// Concurrent withdrawals then reduce later deposits, so do not remove a counter while other nodes
/// still withdraw from it.
///
/// Source: Balegas, Serra, Duarte, Ferreira, Shapiro, Rodrigues, Preguiça, "Extending eventually
/// consistent cloud databases for enforcing numeric invariants" (2015), section 4. Where we differ:
/// each replica has a row of its own instead of a matrix for all, so that only the owner writes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BoundedCounter(Ledger<Row>);

shape_of_store!(BoundedCounter);
wire_of_store!(BoundedCounter);

/// The totals of one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Row {
    added: u64,
    taken: u64,
    /// Transferred rights by receiver. No amount is 0.
    given: BTreeMap<ReplicaId, u64>,
}

impl BoundedCounter {
    /// Returns the deposits less the withdrawals.
    ///
    /// The value is never negative, whatever a hostile replica claims.
    #[must_use]
    pub fn value(&self) -> u128 {
        let (mut added, mut taken) = (0_u128, 0_u128);
        for (_, row) in self.0.iter() {
            added += u128::from(row.added);
            taken += u128::from(row.taken);
        }
        added.saturating_sub(taken)
    }

    /// Returns the amount that a replica may withdraw or transfer.
    #[must_use]
    pub fn rights(&self, replica: ReplicaId) -> u64 {
        let (mut gained, mut used) = (0_u128, 0_u128);
        for (owner, row) in self.0.iter() {
            if owner == replica {
                gained += u128::from(row.added);
                used += u128::from(row.taken);
                used += row.given.values().copied().map(u128::from).sum::<u128>();
            }
            gained += u128::from(row.given.get(&replica).copied().unwrap_or(0));
        }
        u64::try_from(gained.saturating_sub(used)).unwrap_or(u64::MAX)
    }

    /// Deposits `amount`, and gives the dot's replica as many rights.
    ///
    /// The deposits of a replica saturate at `u64::MAX`. [`Op::Deposit`] is refused instead.
    #[must_use]
    pub fn add(&self, by: &Stamp, amount: u64) -> Edit<Self> {
        self.change(by, |row| row.added = row.added.saturating_add(amount))
    }

    /// Withdraws `amount`.
    ///
    /// # Errors
    /// [`NoRights`] if the dot's replica has too few rights. Nothing has changed.
    pub fn take(&self, by: &Stamp, amount: u64) -> Result<Edit<Self>, NoRights> {
        self.check(by.dot, amount)?;
        Ok(self.change(by, |row| row.taken = row.taken.saturating_add(amount)))
    }

    /// Transfers `amount` of the rights of the dot's replica to another replica.
    ///
    /// # Errors
    /// [`NoRights`] if the dot's replica has too few rights. Nothing has changed.
    pub fn give(&self, by: &Stamp, to: ReplicaId, amount: u64) -> Result<Edit<Self>, NoRights> {
        self.check(by.dot, amount)?;
        Ok(self.change(by, |row| {
            let own = to == by.dot.replica || amount == 0;
            if !own {
                let given = row.given.entry(to).or_default();
                *given = given.saturating_add(amount);
            }
        }))
    }

    fn check(&self, dot: Dot, wanted: u64) -> Result<(), NoRights> {
        match self.rights(dot.replica) {
            have if have < wanted => Err(NoRights { have, wanted }),
            _ => Ok(()),
        }
    }

    /// Changes the row of the dot's replica, and replaces the previous one.
    fn change(&self, by: &Stamp, change: impl FnOnce(&mut Row)) -> Edit<Self> {
        self.0.change(by, change).map(Self)
    }
}

impl Tally for Row {
    fn add(&mut self, other: &Self) {
        self.added.add(&other.added);
        self.taken.add(&other.taken);
        for (to, amount) in &other.given {
            self.given.entry(*to).or_default().add(amount);
        }
    }

    fn since(&self, earlier: &Self) -> Self {
        let given = self.given.iter().map(|(to, amount)| {
            let before = earlier.given.get(to).copied().unwrap_or(0);
            (*to, amount.since(&before))
        });
        Self {
            added: self.added.since(&earlier.added),
            taken: self.taken.since(&earlier.taken),
            given: given.filter(|(_, amount)| *amount > 0).collect(),
        }
    }

    fn to_numbers(&self) -> Vec<u64> {
        let given = self.given.iter();
        let given = given.flat_map(|(to, amount)| [u64::from_be_bytes(to.to_bytes()), *amount]);
        [self.added, self.taken].into_iter().chain(given).collect()
    }

    fn from_numbers(numbers: &[u64]) -> Option<Self> {
        let ([added, taken], given) = numbers.split_first_chunk()?;
        let (given, []) = given.as_chunks::<2>() else {
            return None;
        };
        let given = given.iter();
        let given = given.map(|[to, amount]| (ReplicaId::from_bytes(to.to_be_bytes()), *amount));
        Some(Self {
            added: *added,
            taken: *taken,
            given: given.collect(),
        })
    }
}

impl Leaf for Row {
    fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = [self.added.to_be_bytes(), self.taken.to_be_bytes()].concat();
        for (to, amount) in &self.given {
            bytes.extend_from_slice(&to.to_bytes());
            bytes.extend_from_slice(&amount.to_be_bytes());
        }
        bytes
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (added, rest) = bytes.split_first_chunk()?;
        let (taken, mut rest) = rest.split_first_chunk()?;
        let mut row = Self {
            added: u64::from_be_bytes(*added),
            taken: u64::from_be_bytes(*taken),
            given: BTreeMap::new(),
        };
        while !rest.is_empty() {
            let (to, after) = rest.split_first_chunk()?;
            let (amount, after) = after.split_first_chunk()?;
            let (to, amount) = (ReplicaId::from_bytes(*to), u64::from_be_bytes(*amount));
            let rises = row
                .given
                .last_key_value()
                .is_none_or(|(last, _)| *last < to);
            if amount == 0 || !rises {
                return None;
            }
            row.given.insert(to, amount);
            rest = after;
        }
        Some(row)
    }
}

/// The replica has too few rights. Another replica can transfer some to it, or withdraw the amount
/// itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{wanted} cannot be withdrawn: this node has rights for {have}. Withdraw on a node that has more, or transfer rights with `give_rights`"
)]
pub struct NoRights {
    /// Rights of the replica.
    pub have: u64,
    /// The amount to withdraw or transfer.
    pub wanted: u64,
}

impl Operated for BoundedCounter {
    fn operate(&self, stamp: &Stamp, op: &Op, _: &Merges) -> Operation<Self> {
        if let Op::Deposit(amount) = op {
            self.0
                .check_room(stamp, |row| row.added.checked_add(*amount).is_some())?;
            return Ok(Some(self.add(stamp, *amount)));
        }
        if let Op::Withdraw(amount) = op {
            return Ok(Some(self.take(stamp, *amount)?));
        }
        if let Op::GiveRights { to, amount } = op {
            return Ok(Some(self.give(stamp, *to, *amount)?));
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{Causal, Hlc};

    type Edited = Result<Edit<BoundedCounter>, NoRights>;

    fn write(
        state: &mut Causal<BoundedCounter>,
        counter: u64,
        edit: impl FnOnce(&BoundedCounter, &Stamp) -> Edited,
    ) -> Causal<BoundedCounter> {
        let replica = ReplicaId::from_bytes([1; 8]);
        let last = state.context().max_of(replica);
        let by = Stamp {
            dot: Dot::new(replica, counter),
            claim_after: (last > 0).then_some(last),
            hlc: Hlc::default(),
        };
        let seen = by.with_seen(state.context());
        let delta = edit(state.store(), &seen).unwrap().at(&by);
        state.join(&delta);
        delta
    }

    #[test]
    fn rights_count_once_whatever_is_missing() {
        let [owner, friend] = [1, 2].map(|n| ReplicaId::from_bytes([n; 8]));
        let mut own = Causal::default();
        let deltas = [
            write(&mut own, 18, |counter, by| Ok(counter.add(by, 9))),
            write(&mut own, 94, |counter, by| counter.give(by, friend, 2)),
            write(&mut own, 98, |counter, by| counter.take(by, 3)),
            write(&mut own, 99, |counter, by| counter.give(by, friend, 1)),
        ];
        // The value, the rights of the owner and the rights of the other replica after each write.
        let after = [(9, 9, 0), (9, 7, 2), (6, 4, 2), (6, 3, 3)];
        for arrived in 1..1_usize << deltas.len() {
            let mut state = Causal::<BoundedCounter>::default();
            let arrived: Vec<_> = (0..deltas.len())
                .filter(|n| arrived >> n & 1 == 1)
                .collect();
            arrived.iter().rev().for_each(|n| state.join(&deltas[*n]));
            let shown = state.store();
            let shown = (shown.value(), shown.rights(owner), shown.rights(friend));
            assert_eq!(shown, after[*arrived.last().unwrap()], "{arrived:?}");
        }
    }

    #[test]
    fn a_replica_without_its_earlier_row_adds_to_it() {
        let owner = ReplicaId::from_bytes([1; 8]);
        let (mut own, mut anew) = (Causal::default(), Causal::default());
        write(&mut own, 1, |counter, by| Ok(counter.add(by, 9)));
        write(&mut own, 2, |counter, by| counter.take(by, 4));
        write(&mut anew, 7, |counter, by| Ok(counter.add(by, 1)));
        anew.join(&own);
        assert_eq!(anew.store().rights(owner), 6);
        write(&mut anew, 8, |counter, by| counter.take(by, 6));
        assert_eq!((anew.store().value(), anew.store().rights(owner)), (0, 0));
    }

    proptest! {
        #[test]
        fn rows_have_one_form_in_their_order(
            a: (u64, u64, BTreeMap<[u8; 8], u64>),
            b: (u64, u64, BTreeMap<[u8; 8], u64>),
            bytes in prop::collection::vec(0_u8..3, 0..50),
        ) {
            let row = |(added, taken, given): (u64, u64, BTreeMap<[u8; 8], u64>)| Row {
                added,
                taken,
                given: given.into_iter().map(|(to, n)| (ReplicaId::from_bytes(to), n.max(1))).collect(),
            };
            let (a, b) = (row(a), row(b));
            prop_assert_eq!(a.cmp(&b), a.to_bytes().cmp(&b.to_bytes()));
            prop_assert_eq!(Row::from_bytes(&a.to_bytes()), Some(a));
            if let Some(row) = Row::from_bytes(&bytes) {
                prop_assert_eq!(row.to_bytes(), bytes);
            }
        }
    }
}
