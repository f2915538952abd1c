//! The acknowledged writes, which are compared with the data at the end.
//!
//! A write that was answered with an error, or not at all, may have happened. The data may contain
//! it, but need not.

use std::collections::{BTreeMap, BTreeSet};

use meshwork_base::locked::Locked;

/// The writes of all clients except the authors.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    books: Locked<Books>,
}

/// The writes that the data must contain, and those that it may contain.
#[derive(Clone, Debug, Default)]
pub(super) struct Books {
    pub(super) counters: BTreeMap<String, SharedSum>,
    pub(super) sets: BTreeMap<String, Elements>,
    pub(super) registers: BTreeMap<String, Sequence>,
    pub(super) acknowledged: u64,
    pub(super) unknown: u64,
}

/// A counter to which many clients add. None of them subtracts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SharedSum {
    pub(super) acknowledged: i64,
    pub(super) unknown: i64,
}

/// A set into which many clients insert elements. None of them removes any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Elements {
    pub(super) acknowledged: BTreeSet<String>,
    pub(super) unknown: BTreeSet<String>,
}

/// A register in which one client counts up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Sequence {
    pub(super) acknowledged: u64,
    pub(super) tried: u64,
}

/// One write, with the name of its key.
#[derive(Clone, Debug)]
pub(super) enum Entry {
    Add { counter: String, amount: i64 },
    Insert { set: String, element: String },
    Put { register: String, value: u64 },
}

/// The answer of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NodeAnswer {
    Acknowledged,
    Unknown,
}

impl Ledger {
    /// Records a write and its answer.
    pub(super) fn note(&self, entry: Entry, answer: NodeAnswer) {
        let mut books = self.books.lock();
        let known = answer == NodeAnswer::Acknowledged;
        match known {
            true => books.acknowledged += 1,
            false => books.unknown += 1,
        }
        match entry {
            Entry::Add { counter, amount } => {
                let sum = books.counters.entry(counter).or_default();
                *(if known {
                    &mut sum.acknowledged
                } else {
                    &mut sum.unknown
                }) += amount;
            }
            Entry::Insert { set, element } => {
                let elements = books.sets.entry(set).or_default();
                let noted = if known {
                    &mut elements.acknowledged
                } else {
                    &mut elements.unknown
                };
                noted.insert(element);
            }
            Entry::Put { register, value } => {
                let sequence = books.registers.entry(register).or_default();
                sequence.tried = sequence.tried.max(value);
                if known {
                    sequence.acknowledged = sequence.acknowledged.max(value);
                }
            }
        }
    }

    /// A copy of all records at this moment.
    pub(super) fn books(&self) -> Books {
        self.books.lock().clone()
    }

    /// The number of acknowledged writes.
    pub(super) fn acknowledged(&self) -> u64 {
        self.books.lock().acknowledged
    }
}

impl SharedSum {
    /// The sum of acknowledged additions that a value lacks.
    pub(super) fn lost(&self, value: i64) -> u64 {
        u64::try_from(self.acknowledged.saturating_sub(value)).unwrap_or(0)
    }

    /// The part of a value that no client added.
    pub(super) fn invented(&self, value: i64) -> u64 {
        u64::try_from(value.saturating_sub(self.acknowledged.saturating_add(self.unknown)))
            .unwrap_or(0)
    }
}

impl Elements {
    /// The number of acknowledged elements that are missing.
    pub(super) fn lost(&self, present: &BTreeSet<String>) -> u64 {
        self.acknowledged.difference(present).count() as u64
    }

    /// The number of elements that no client inserted.
    pub(super) fn invented(&self, present: &BTreeSet<String>) -> u64 {
        let tried = |element: &&String| {
            self.acknowledged.contains(*element) || self.unknown.contains(*element)
        };
        present.iter().filter(|element| !tried(element)).count() as u64
    }
}

impl Sequence {
    /// Returns 1 if neither the last acknowledged value nor a later one is among the concurrent
    /// values, and 0 otherwise.
    pub(super) fn lost(&self, siblings: &BTreeSet<u64>) -> u64 {
        let newest = siblings.last().copied().unwrap_or(0);
        u64::from(newest < self.acknowledged)
    }

    /// The number of values that the client never wrote.
    pub(super) fn invented(&self, siblings: &BTreeSet<u64>) -> u64 {
        siblings
            .iter()
            .filter(|value| **value == 0 || **value > self.tried)
            .count() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_increment_is_allowed_and_not_required() {
        let ledger = Ledger::default();
        for (amount, answer) in [(3, NodeAnswer::Acknowledged), (2, NodeAnswer::Unknown)] {
            ledger.note(
                Entry::Add {
                    counter: "c".into(),
                    amount,
                },
                answer,
            );
        }
        let sum = ledger.books().counters["c"];
        assert_eq!(
            [2, 3, 4, 5, 6].map(|value| sum.lost(value)),
            [1, 0, 0, 0, 0]
        );
        assert_eq!([2, 3, 5, 6].map(|value| sum.invented(value)), [0, 0, 0, 1]);
    }

    #[test]
    fn a_missing_element_is_lost_and_a_strange_one_invented() {
        let ledger = Ledger::default();
        for (element, answer) in [
            ("a", NodeAnswer::Acknowledged),
            ("b", NodeAnswer::Acknowledged),
            ("c", NodeAnswer::Unknown),
        ] {
            let entry = Entry::Insert {
                set: "s".into(),
                element: element.into(),
            };
            ledger.note(entry, answer);
        }
        let elements = &ledger.books().sets["s"];
        let present = |names: &[&str]| -> BTreeSet<String> {
            names.iter().map(|n| (*n).to_owned()).collect()
        };
        assert_eq!(elements.lost(&present(&["a", "c"])), 1);
        assert_eq!(elements.invented(&present(&["a", "c", "x"])), 1);
        assert_eq!(elements.lost(&present(&["a", "b"])), 0);
    }

    #[test]
    fn a_register_may_hold_a_later_value_than_the_acknowledged_one_but_no_earlier() {
        let sequence = Sequence {
            acknowledged: 4,
            tried: 5,
        };
        let lost = |values: &[u64]| sequence.lost(&values.iter().copied().collect());
        assert_eq!(
            (lost(&[3]), lost(&[3, 4]), lost(&[5]), lost(&[])),
            (1, 0, 0, 1)
        );
        assert_eq!(sequence.invented(&BTreeSet::from([5, 6])), 1);
    }
}
