//! Turns the operations of a client into a delta, with new dots and a deadline. The object stays
//! unchanged.

use std::sync::Arc;

use meshwork_crdt::internals::begin_after_expiry;
use meshwork_crdt::{ApplyOp, Dot, Draft, EditSequence, Merges, Object, ReplicaId, Stamp};

use crate::coordinator::admission::check_schema_and_quota;
use crate::coordinator::write_checks::check_drafted;
use crate::entry_id::changes_entry;
use crate::forgery::{names_future_dot, unforged_dot};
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
    /// Whether the write is a client's function that reads the value, and this node has a state of the
    /// key, however old, or knows that there is none.
    pub(super) reads_known_state: bool,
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
    let work = &write.work;
    let base = load_base(write, node)?;
    let first = first_stamp(write, &base, knowledge.quality, node);
    let expires_ms = deadline_ms(write, &base.object, node)?;

    // An expired key counts as absent, so its hidden values must not return with the write.
    let mut draft = Draft::new(&base.object, first, merges);
    if !work.is_deletion() && node.io.is_expired(&base.object) {
        begin_after_expiry(&mut draft)?;
    }

    let outcome = work.carry_out(&mut draft);
    let is_elsewhere = may_be_elsewhere(&outcome, &draft, knowledge);

    // The deadline takes a further dot, but the client receives that of its own last operation.
    let operation_dot = Dot::new(first.dot.replica, draft.next_dot().counter - 1);
    let has_operations = draft.operations() > 0;
    if has_operations && let Some(expires_ms) = expires_ms {
        draft.expire(expires_ms)?;
    }

    // A client's function may have seen its dots, so the store draws them before any error is returned.
    let last_dot = node.storage.draw_until(draft.next_dot());
    if is_elsewhere {
        return Err(WriteError::NotHere);
    }
    outcome?;
    if !has_operations {
        return Ok(None);
    }

    let delta = checked_delta(write, author, &base, draft, node)?;
    if expires_ms.is_none() && drops_deadline_unasked(write, &base.object, node) {
        node.io.output(Output::LifetimeEnded { dot: operation_dot });
    }
    Ok(Some(DraftedWrite {
        object: base.object,
        delta,
        dot: operation_dot,
        last_dot,
        expires_ms,
    }))
}

/// Returns the delta of a draft, unless it changes an entry of a log, or violates a limit or a schema.
fn checked_delta(
    write: &KeyChange,
    author: &Author,
    base: &WriteBase,
    draft: Draft<'_>,
    node: &mut LocalNode,
) -> Result<Object, WriteError> {
    if changes_entry(&write.key, &base.object, &draft) && !write.work.is_decision() {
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
    check_schema_and_quota(author, &write.key, [&base.object, &delta], &mut node.io)?;
    Ok(delta)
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
    let free = node.storage.free_dot();

    // A forged version would delete a write under the store's own id, so the write takes an alias.
    let is_forged = names_future_dot(&base.object, free) && node.policies.may_be_forged(&write.key);
    let (dot, last_written) = if is_forged {
        let dot = unforged_dot(&write.key, &base.object, free);
        (dot, last_write_under_alias(dot.replica, base, quality))
    } else {
        (free, base.last_written)
    };

    // All keys share the store's counter. The delta also names the dots since the last write to this
    // key, so that the version has no gaps, and stays short.
    Stamp {
        dot,
        claim_after: last_written.map(|it| node.storage.claim_after(it)),
        hlc: write.work.stamp(node.io.next_stamp()),
    }
}

/// Returns the counter of this store's last write to the key under an alias, if it is certain.
///
/// An outdated object may lack later writes of the alias. A delta that named their dots would delete
/// them.
fn last_write_under_alias(alias: ReplicaId, base: &WriteBase, quality: CopyQuality) -> Option<u64> {
    let has_all_own_writes = base.last_written.is_some() && quality == CopyQuality::Current;
    let last = base.object.version().max_of(alias);

    (has_all_own_writes && last > 0).then_some(last)
}

/// Whether a write may have failed, or changed nothing, only because this node lacks a part of the key.
fn may_be_elsewhere(
    outcome: &Result<(), ApplyOp>,
    draft: &Draft<'_>,
    knowledge: KeyKnowledge,
) -> bool {
    // A function that has read a value and changed nothing has succeeded, even if the value is old.
    let has_only_read = knowledge.reads_known_state && outcome.is_ok() && draft.operations() == 0;

    knowledge.quality < CopyQuality::Current && finds_nothing(outcome, draft) && !has_only_read
}

/// Whether an operation has not found the value, the element or the record that it changes.
fn finds_nothing(outcome: &Result<(), ApplyOp>, draft: &Draft<'_>) -> bool {
    match outcome {
        Ok(()) => !draft.has_effect(),
        Err(ApplyOp::Sequence(EditSequence::NoElement(_))) => true,
        // The amount that a replica may take from a bounded counter is a part of the counter's state.
        Err(ApplyOp::NoRights(_)) => true,
        Err(error) => *error == ApplyOp::MissingRecord,
    }
}

/// Returns the deadline that a write gives its key, in milliseconds since 1970, or `None` if the key
/// does not expire. Fails with [`WriteError::NoClock`] while this node cannot trust its clock.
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

    // A device without a battery starts with an old time, by which the key would expire at once. The
    // write therefore waits for the clock of a new peer, unless its level promises to need no peer.
    let may_wait_for_peers = write.level >= Level::One;
    if may_wait_for_peers && node.io.awaits_clock() {
        return Err(WriteError::NoClock);
    }

    // The lifetime starts at an upper bound of the present time, so a slow clock does not shorten it.
    let latest_now_ms = node.io.at_most_ms();
    match latest_now_ms {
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

/// Whether a write that sets no deadline makes an expiring key permanent, although the caller has not
/// chosen `Expires::Never`. The node then warns.
fn drops_deadline_unasked(write: &KeyChange, object: &Object, node: &LocalNode) -> bool {
    let has_lifetime = object.expires_ms().is_some() && object.has_value();
    if !has_lifetime || write.work.is_deletion() {
        return false;
    }

    if node.io.is_expired(object) {
        // The caller wanted to keep the deadline, but an expired key has none left.
        write.expires == Expires::KEEP
    } else {
        // The caller has said nothing, and the namespace has no lifetime that replaces the deadline.
        write.expires == Expires::AsItsNamespace
    }
}
