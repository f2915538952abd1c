//! Decided claims as ordinary keys.
//!
//! A decided value is a register whose timestamp has a reserved counter. A member that has not
//! heard of the namespace, or runs an older release, can write or delete other values. Each replica
//! undoes such a change when it arrives, and the history keeps the removed value.

use meshwork_crdt::{ApplyOp, Draft, Hlc, Kind, Object, Op};

const DECIDED_COUNTER: u16 = u16::MAX;

/// Returns the decided value of a key in a namespace for claims.
#[must_use]
pub fn decided_value(object: &Object) -> Option<&[u8]> {
    Some(decision(object)?.1)
}

/// Decided values differ only if a recovery has lost the earlier one.
pub(crate) fn decision(object: &Object) -> Option<(Hlc, &[u8])> {
    let decided = object
        .as_register()?
        .siblings()
        .filter(|(_, hlc, _)| hlc.counter() == DECIDED_COUNTER);
    decided.map(|(_, hlc, value)| (hlc, value.as_slice())).max()
}

/// The timestamp precedes `now`, so that it does not advance the clocks of peers.
pub(crate) const fn decided_stamp(now: Hlc) -> Hlc {
    Hlc::new(now.wall_ms().saturating_sub(1), DECIDED_COUNTER)
}

/// Returns the number of decided values, or `None` if the object also has other values.
///
/// Several proposers can publish the same decision at once.
pub(crate) fn decided_count(object: &Object) -> Option<usize> {
    let mut siblings = object
        .as_register()
        .into_iter()
        .flat_map(|it| it.siblings());
    let count = siblings.try_fold(0, |count, (_, hlc, _)| {
        (hlc.counter() == DECIDED_COUNTER).then_some(count + 1)
    });
    count.filter(|_| {
        !object.has_value() || object.kinds().eq([Kind::Register]) && object.expires_ms().is_none()
    })
}

/// Makes a decided value the only content of its key.
pub(crate) fn publish(draft: &mut Draft<'_>, value: &[u8]) -> Result<(), ApplyOp> {
    match decided_count(draft.object()) {
        Some(1) if decided_value(draft.object()) == Some(value) => return Ok(()),
        Some(_) => {}
        None => drop(draft.apply(&Op::Delete)?),
    }
    draft.apply(&Op::Put(value.to_vec())).map(drop)
}
