//! The model of the built-in kinds for any set of received writes.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::vec::Vec;
use core::slice::from_ref;

use super::{Shown, amount, expected, inside, sum, written_fields};
use crate::laws::Write;
use crate::laws::check::{Verdict, same};
use crate::{Dot, Kind, Merges, Op};

pub(super) fn judge(
    kind: Kind,
    shown: Option<Shown>,
    received: &[Write<Op>],
    all: &[Write<Op>],
    merges: &Merges,
) -> Verdict {
    let bounds = || Bounds::of(received, all);
    let fits = match kind {
        Kind::Map => {
            let mut fields = match shown {
                Some(Shown::Fields(fields)) => fields,
                _ => BTreeMap::new(),
            };
            for field in written_fields(received) {
                let (received, all) = (inside(&field, received), inside(&field, all));
                judge(field.0, fields.remove(&field), &received, &all, merges)?;
            }
            return same("fields exist without a write", &fields, &BTreeMap::new());
        }
        Kind::Counter | Kind::GCounter | Kind::BoundedCounter | Kind::Max | Kind::Min => {
            match shown {
                Some(Shown::Number(number)) => bounds().allow_number(kind, Some(number)),
                _ => bounds().allow_number(kind, None),
            }
        }
        Kind::Sequence => match &shown {
            Some(Shown::List(elements)) => bounds().allow_list(elements),
            _ => bounds().allow_list(&[]),
        },
        Kind::Custom(tag) if merges.get(tag).is_none() => shown.is_none(),
        Kind::Custom(_) => match &shown {
            Some(Shown::Bytes(payloads)) => bounds().allow_bits(&payloads.concat()),
            _ => bounds().allow_bits(&[]),
        },
        _ => {
            let live = Write::live(received, all, overwrites).into_iter();
            let live: Vec<_> = live.cloned().map(Write::concurrent).collect();
            let expected = expected(kind, &live, merges).flatten();
            return same(
                "the value is not that of the live writes",
                &shown,
                &expected,
            );
        }
    };
    fits.then_some(())
        .ok_or_else(|| format!("the received writes cannot result in {shown:?}"))
}

fn overwrites(later: &Write<Op>, earlier: &Write<Op>) -> bool {
    match &later.op {
        Op::Insert(it) | Op::Remove(it) | Op::Gather(it) | Op::Admit(it) | Op::Ban(it) => {
            it == earlier.op.payload()
        }
        Op::Chunk(_) => false,
        Op::Pack { replaces, .. } => {
            later.by.replica == earlier.by.replica && replaces.contains(earlier.by.stamp.dot)
        }
        _ => true,
    }
}

/// The writes that a value may show if its deltas include earlier writes, as a running sum does.
struct Bounds<'a> {
    /// The received writes that are not in the past of a deletion.
    certain: Vec<&'a Write<Op>>,
    /// The other received writes, and the causal past.
    possible: Vec<&'a Write<Op>>,
}

impl<'a> Bounds<'a> {
    fn of(received: &[Write<Op>], all: &'a [Write<Op>]) -> Self {
        let past = Write::with_past(received, all);
        let deletions = past.iter().filter(|it| it.op == Op::Delete);
        let deleted: Vec<_> = deletions
            .flat_map(|it| Write::with_past(from_ref(it), all))
            .collect();
        let (certain, possible) = past.into_iter().partition(|write| {
            received.iter().any(|it| it.is(write)) && !deleted.iter().any(|it| it.is(write))
        });
        Self { certain, possible }
    }

    fn allow_number(&self, kind: Kind, shown: Option<i128>) -> bool {
        let certain = sum(kind, self.certain.iter().filter_map(|it| amount(&it.op)));
        let possible = || self.possible.iter().filter_map(|it| amount(&it.op));
        if matches!(kind, Kind::Max | Kind::Min) {
            let with = |number| sum(kind, certain.into_iter().chain([number]));
            return shown == certain || possible().any(|number| shown == with(number));
        }
        let [least, greatest] = [i128::min, i128::max].map(|part| {
            let total = certain.unwrap_or(0) + possible().map(|it| part(it, 0)).sum::<i128>();
            if kind == Kind::BoundedCounter {
                total.max(0)
            } else {
                total
            }
        });
        (least..=greatest).contains(&shown.unwrap_or(0))
    }

    fn allow_bits(&self, shown: &[u8]) -> bool {
        let united = |writes: &[&Write<Op>]| {
            let payloads = writes.iter().flat_map(|it| it.op.payload());
            payloads.fold(0, |bits, more| bits | more)
        };
        let (shown, certain) = (shown.first().unwrap_or(&0), united(&self.certain));
        shown & certain == certain && shown & !(certain | united(&self.possible)) == 0
    }

    /// No element is lost, doubled or invented. Their order is not checked.
    fn allow_list(&self, shown: &[(Dot, Vec<u8>)]) -> bool {
        let past = || self.certain.iter().chain(&self.possible);
        let ids: BTreeSet<Dot> = shown.iter().map(|it| it.0).collect();
        let is_written = |(id, shown): &(Dot, Vec<u8>)| {
            past().any(|write| match &write.op {
                Op::InsertAfter { value, .. } => write.by.stamp.dot == *id && value == shown,
                Op::WriteElement { element, value } => element == id && value == shown,
                _ => false,
            })
        };
        let is_lost = |write: &&Write<Op>| {
            let id = write.by.stamp.dot;
            matches!(write.op, Op::InsertAfter { .. })
                && !ids.contains(&id)
                && !past().any(|it| it.op == Op::RemoveElement(id))
        };
        ids.len() == shown.len()
            && shown.iter().all(is_written)
            && !self.certain.iter().any(is_lost)
    }
}
