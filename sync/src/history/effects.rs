//! The effects of a delta on an object, by which the history decides to keep the object.

use meshwork_crdt::internals::{PACK_MAGIC, deadlines, live_dots};
use meshwork_crdt::{CausalContext, DotStore, Object};

use crate::quota::weight::FILE_MARK;
use crate::storage::next_kept::is_replaced;

/// Whether `delta` supersedes something in an object, because it edits a value or replaces one. A
/// concurrent value does neither: it is added to those that are present.
pub(super) fn supersedes(object: &Object, delta: &Object) -> bool {
    if object.version().is_superset(delta.version()) {
        return false;
    }
    let mut live = CausalContext::new();
    let registers = delta.values().filter(|value| is_replaced(value));
    registers.for_each(|value| value.visit(&mut |dot| live.insert(dot)));
    let is_gone = |dot| {
        let is_covered = delta.version().contains(dot) || delta.removed().contains(dot);
        is_covered && !live.contains(dot)
    };
    object.shown_values().any(|value| {
        let mut is_lost = !is_replaced(value);
        if !is_lost {
            value.visit(&mut |dot| is_lost |= is_gone(dot));
        }
        is_lost
    })
}

/// Whether `delta` removes or replaces a part of a value. An insertion does not visit the object.
pub(super) fn removes(object: &Object, delta: &Object) -> bool {
    has_value_among(object, &dead_dots(delta))
}

/// Whether the version of `delta` removes a value. A single write lists such dots separately.
pub(crate) fn deletes_by_version(object: &Object, delta: &Object) -> bool {
    has_value_among(object, &covered_dots(delta))
}

fn has_value_among(object: &Object, dots: &CausalContext) -> bool {
    let mut dead = object.version().common(dots);
    dead.subtract(&expiry_dots(object.as_expiry()));
    let mut is_lost = false;
    for value in object.values().filter(|_| !dead.is_empty()) {
        value.visit(&mut |dot| is_lost |= dead.contains(dot));
    }
    is_lost
}

/// Whether `delta` begins a document anew. A pack also replaces chunks, but keeps their changes.
pub(super) fn restarts(object: &Object, delta: &Object) -> bool {
    let is_pack = |(_, chunk): (_, &[u8])| chunk.starts_with(PACK_MAGIC);
    delta
        .as_document()
        .is_some_and(|it| !it.chunks().any(is_pack))
        && removes(object, delta)
}

/// Whether `delta` may contain an expiry that has not seen the latest renewal of the object.
///
/// Any removal of parts or sums may, except for a single write that replaces all deadlines.
pub(crate) fn may_miss_renewal(object: &Object, delta: &Object) -> bool {
    let is_informed = || {
        object.version().is_disjoint(delta.version())
            && dead_dots(delta).is_superset(&expiry_dots(deadlines(object).as_ref()))
            && object.expires_ms().is_some()
    };
    let mut unseen = delta.version().clone();
    unseen.subtract(object.version());
    let removes_sums = || !Object::deleted(unseen).remains().1.is_empty();
    !is_informed() && (removes_sums() || removes(object, delta))
}

/// Whether writes edit an object, as they do a counter or a collection.
pub(super) fn has_parts(object: &Object) -> bool {
    !object.shown_values().all(is_replaced)
}

/// Whether an object has a version of a file.
pub(crate) fn has_file(object: &Object) -> bool {
    let register = object.as_register();
    register.is_some_and(|it| it.siblings().any(|it| it.2.starts_with(&FILE_MARK)))
}

fn expiry_dots(expiry: Option<&impl DotStore>) -> CausalContext {
    let mut dots = CausalContext::new();
    if let Some(expiry) = expiry {
        expiry.visit(&mut |dot| dots.insert(dot));
    }
    dots
}

fn covered_dots(delta: &Object) -> CausalContext {
    let mut dead = delta.version().clone();
    dead.subtract(&live_dots(delta));
    dead
}

fn dead_dots(delta: &Object) -> CausalContext {
    let mut dead = covered_dots(delta);
    dead.join(delta.removed());
    dead
}
