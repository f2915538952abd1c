//! Turns the operations of a client into a delta, with new dots and a deadline. The object stays
//! unchanged.

use std::sync::Arc;

use meshwork_crdt::internals::begin_after_expiry;
use meshwork_crdt::{ApplyOp, Dot, Draft, EditSequence, Merges, Object, Stamp};

use crate::coordinator::admission::check_schema_and_quota;
use crate::coordinator::write_checks::check_drafted;
use crate::entry_id::changes_entry;
use crate::forgery::{names_dot, unforged_dot};
use crate::local_node::{CopyQuality, LocalNode};
use crate::merge::FailedMerge;
use crate::output::Output;
use crate::quota::verdict::Author;
use crate::request::lifetime::{Expires, Lifetime};
use crate::request::{KeyChange, Level, WriteError};

/// The extent to which this node knows the key of a write.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyKnowledge {
    pub(super) quality: CopyQuality,
    /// Whether this node has a state of the key, however old, or knows that there is none.
    pub(super) is_known: bool,
}

/// A write that has passed all checks.
#[derive(Debug)]
pub(super) struct DraftedWrite {
    /// The state before the write.
    pub(super) object: Arc<Object>,
    pub(super) delta: Object,
    /// The dot of the last operation, which also names an inserted element of a list.
    pub(super) dot: Dot,
    /// The last dot that the store has drawn. It is that of the deadline if there is one.
    pub(super) last_dot: Dot,
    pub(super) expires_ms: Option<u64>,
}

/// The stored state on which a write builds.
#[derive(Debug, Default)]
struct WriteBase {
    object: Arc<Object>,
    /// The counter of this store's last write to the key.
    last_written: Option<u64>,
    stored_bytes: usize,
}

/// Runs the operations of a write, and checks the result. Returns `None` if there was no operation.
pub(super) fn draft_write(
    write: &KeyChange,
    author: &Author,
    knowledge: KeyKnowledge,
    merges: &Merges,
    node: &mut LocalNode,
) -> Result<Option<DraftedWrite>, WriteError> {
    let KeyChange { key, work, .. } = write;
    let base = load_base(write, node)?;
    let first = first_stamp(write, &base, knowledge.quality, node);
    let expires_ms = deadline_ms(write, &base.object, node)?;

    // An expired key counts as absent, so its hidden values must not return with the write.
    let mut draft = Draft::new(&base.object, first, merges);
    if !work.is_deletion() && node.io.is_expired(&base.object) {
        begin_after_expiry(&mut draft)?;
    }

    let done = work.carry_out(&mut draft);
    let is_elsewhere = may_be_elsewhere(write, &done, &draft, knowledge);
    let dot = Dot::new(first.dot.replica, draft.next_dot().counter - 1);
    if let Some(expires_ms) = expires_ms.filter(|_| draft.operations() > 0) {
        draft.expire(expires_ms)?;
    }

    // A function may have seen its dots, so even a failed write uses them up.
    let last_dot = node.storage.draw_until(draft.next_dot());
    if is_elsewhere {
        return Err(WriteError::NotHere);
    }
    done?;
    if draft.operations() == 0 {
        return Ok(None);
    }
    if changes_entry(key, &base.object, &draft) && !work.is_decision() {
        return Err(WriteError::WrittenOnce);
    }

    let new_bytes = draft.bytes();
    let delta = draft.into_delta();
    check_drafted(
        write,
        &base.object,
        base.stored_bytes,
        &delta,
        new_bytes,
        node,
    )?;
    check_schema_and_quota(author, key, [&base.object, &delta], &mut node.io)?;

    if expires_ms.is_none() && ends_lifetime(write, &base.object, node) {
        node.io.output(Output::LifetimeEnded { dot });
    }
    Ok(Some(DraftedWrite {
        object: base.object,
        delta,
        dot,
        last_dot,
        expires_ms,
    }))
}

fn load_base(write: &KeyChange, node: &mut LocalNode) -> Result<WriteBase, FailedMerge> {
    match node.storage.load(&write.key.position(), &node.io) {
        Ok(Some(entry)) => Ok(WriteBase {
            object: Arc::clone(&entry.object),
            last_written: entry.mark.written,
            stored_bytes: entry.encoded_bytes(),
        }),
        Ok(None) => Ok(WriteBase::default()),
        Err(error) => Err(FailedMerge::of_read(error, &mut node.io)),
    }
}

/// Returns the dot and the time of the first operation.
fn first_stamp(
    write: &KeyChange,
    base: &WriteBase,
    quality: CopyQuality,
    node: &mut LocalNode,
) -> Stamp {
    let mut dot = node.storage.free_dot();
    let mut last_written = base.last_written;

    // A forged version would delete a write under the store's own id, so the write takes an alias.
    if names_dot(&base.object, dot) && node.policies.may_be_forged(&write.key) {
        dot = unforged_dot(&write.key, &base.object, dot);

        // An outdated object may lack writes of the alias, which this delta must not cover.
        let last_of_alias = base.object.version().max_of(dot.replica);
        let has_all = last_written.is_some() && quality == CopyQuality::Current;
        last_written = (has_all && last_of_alias > 0).then_some(last_of_alias);
    }

    // The delta covers the own dots since the last write, which keeps the version in one run.
    Stamp {
        dot,
        claim_after: last_written.map(|it| node.storage.claim_after(it)),
        hlc: write.work.stamp(node.io.next_stamp()),
    }
}

/// Whether a write may have failed, or changed nothing, only because this node lacks a part of the key.
fn may_be_elsewhere(
    write: &KeyChange,
    done: &Result<(), ApplyOp>,
    draft: &Draft<'_>,
    knowledge: KeyKnowledge,
) -> bool {
    // A function that has read a value and changed nothing has succeeded, even if the value is old.
    let has_only_read =
        write.work.looks() && knowledge.is_known && done.is_ok() && draft.operations() == 0;

    knowledge.quality < CopyQuality::Current && finds_nothing(done, draft) && !has_only_read
}

/// Whether an operation has not found the value, the element or the record that it changes.
fn finds_nothing(done: &Result<(), ApplyOp>, draft: &Draft<'_>) -> bool {
    match done {
        Ok(()) => !draft.has_effect(),
        Err(ApplyOp::Sequence(EditSequence::NoElement(_))) => true,
        // The amount that a replica may take from a bounded counter is a part of the counter's state.
        Err(ApplyOp::NoRights(_)) => true,
        Err(error) => *error == ApplyOp::MissingRecord,
    }
}

/// Returns the deadline that a write gives its key, in milliseconds since 1970, or `None` if the key
/// does not expire.
fn deadline_ms(
    write: &KeyChange,
    object: &Object,
    node: &LocalNode,
) -> Result<Option<u64>, WriteError> {
    let is_present = object.has_value() || object.expires_ms().is_some();
    if write.expires == Expires::KEEP && is_present && !node.io.is_expired(object) {
        return Ok(object.expires_ms());
    }

    let Some(lifetime) = new_lifetime(write, node) else {
        return Ok(None);
    };

    // A device without a battery starts with an old time, by which the key would expire at once.
    if write.level >= Level::One && node.io.awaits_clock() {
        return Err(WriteError::NoClock);
    }

    match node.io.at_most_ms() {
        Some(now_ms) => Ok(Some(now_ms.saturating_add(lifetime.ms()))),
        // The caller has said nothing about a deadline, so the lack of a clock does not stop its write.
        None if write.expires == Expires::AsItsNamespace => Ok(None),
        None => Err(WriteError::NoClock),
    }
}

/// Returns the lifetime that begins with a write, for a key that has no deadline to keep.
fn new_lifetime(write: &KeyChange, node: &LocalNode) -> Option<Lifetime> {
    if write.work.is_deletion() {
        return None;
    }

    // The constant `KEEP` is a value of `After`, so it has to come first.
    match write.expires {
        Expires::KEEP | Expires::AsItsNamespace => node.policies.lifetime(write.key.namespace()),
        Expires::After(lifetime) => Some(lifetime),
        Expires::Never => None,
    }
}

/// Whether a write without a deadline removes that of its key, although its caller has not asked for
/// this.
fn ends_lifetime(write: &KeyChange, object: &Object, node: &LocalNode) -> bool {
    let has_lifetime = object.expires_ms().is_some() && object.has_value();
    if !has_lifetime || write.work.is_deletion() {
        return false;
    }

    // An expired key has no deadline left that `KEEP` could keep.
    if node.io.is_expired(object) {
        write.expires == Expires::KEEP
    } else {
        write.expires == Expires::AsItsNamespace
    }
}
