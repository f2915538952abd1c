//! The verdict on a delta. It reads no store and changes nothing.
//!
//! A plain join is right if each dot names one write, and each deletion still has its tombstone.
//! The verdict handles the three cases in which this does not hold:
//!
//! | case | a plain join would | the verdict |
//! | --- | --- | --- |
//! | a write was deleted, and its tombstone [collected](super::collected) | revive the write | deletes it in the delta |
//! | a [forged](crate::forgery) version names future dots of this store | delete own writes | rescues them under an alias |
//! | a rolled-back or cloned store has used a dot twice | drop one value or both | rescues both under derived ids |

use std::borrow::Cow;

use meshwork_crdt::internals::repair_before_join;
use meshwork_crdt::{CausalContext, Dot, Object};
use meshwork_membership::NodeId;

use crate::bundle::is_bundle;
use crate::entry_id::EntryId;
use crate::forgery::{lost_in_join, may_name_own_dots, rescue_own_writes};
use crate::io::peers::Peers;
use crate::key::Key;
use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::merge::collected::{tombstone_version, without_deleted};
use crate::message::policy::is_own;
use crate::placement::holdings::Holdings;
use crate::policy::Policies;
use crate::policy::tokens::Right;

/// The state that a delta meets.
#[derive(Debug)]
pub(crate) struct KeyState<'a> {
    /// `None` if the key is absent or damaged.
    pub(crate) object: Option<&'a Object>,
    /// Whether the object is the one in the storage, and not a cached copy or the answer of a read.
    pub(crate) is_stored: bool,
    /// The writes that this replica has seen and that its object lacks. They were deleted.
    pub(crate) collected: Option<CausalContext>,
}

/// The facts beyond a single key on which a verdict depends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MeshView<'a> {
    pub(super) me: NodeId,
    /// The next dot that this store draws.
    pub(super) free_dot: Dot,
    pub(super) policies: &'a Policies,
    pub(super) holdings: &'a Holdings,
    pub(super) peers: &'a Peers,
}

/// A delta that may be joined.
#[derive(Debug)]
pub(crate) struct Accepted<'a> {
    pub(super) key: &'a Key,
    pub(super) origin: DeltaOrigin,
    /// The delta, in which the collected writes are deleted.
    pub(crate) delta: Cow<'a, Object>,
    /// Whether the delta had such writes.
    pub(crate) had_collected_writes: bool,
    /// Whether the object has deleted a pushed value by a version that may be forged. The sender
    /// then has to examine that version.
    pub(crate) was_deleted_in_advance: bool,
    pub(crate) rescue: Option<Rescue>,
}

/// The values that a join would destroy, under new dots.
#[derive(Debug)]
pub(crate) struct Rescue {
    pub(super) cause: RescueCause,
    pub(crate) writes: Object,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RescueCause {
    ForgedVersion,
    ReusedDots,
}

/// Judges a delta. Returns `None` if its join would only bring a collected tombstone back.
pub(crate) fn judge<'a>(
    arrival: Arrival<'a>,
    state: KeyState<'_>,
    mesh: &MeshView<'_>,
) -> Option<Accepted<'a>> {
    let mut accepted = match &state.collected {
        Some(collected) => delete_collected_writes(arrival, state.object, collected, mesh)?,
        None => Accepted::unchanged(arrival),
    };

    // Without an object, the join can destroy no value.
    let Some(object) = state.object else {
        return Some(accepted);
    };
    let remaining = Arrival::new(arrival.key, &accepted.delta, arrival.origin);
    accepted.was_deleted_in_advance = was_deleted_in_advance(remaining, object, mesh);

    // The alias of a rescue depends on the object. A second rescue from another state of the key would
    // therefore double the writes, so only the stored object is rescued from a forgery.
    if state.is_stored {
        accepted.rescue = rescue_from_forgery(remaining, object, mesh);
    }
    if accepted.rescue.is_none() {
        accepted.rescue = rescue_from_reuse(remaining, object, mesh);
    }
    Some(accepted)
}

/// Deletes the `collected` writes in a delta. Returns `None` if the key is absent, and no replica needs
/// the tombstone that remains.
fn delete_collected_writes<'a>(
    arrival: Arrival<'a>,
    object: Option<&Object>,
    collected: &CausalContext,
    mesh: &MeshView<'_>,
) -> Option<Accepted<'a>> {
    let mut accepted = Accepted::unchanged(arrival);
    let deletion = tombstone_version(arrival.key, arrival.delta, collected, mesh.policies);
    if let Some(remaining) = without_deleted(arrival.delta, &deletion) {
        accepted.delta = Cow::Owned(remaining);
        accepted.had_collected_writes = true;
    }

    let changes_nothing =
        object.is_none() && is_collectable_tombstone(arrival.key, &accepted.delta, collected, mesh);
    if !changes_nothing {
        return Some(accepted);
    }

    // A sender that is no replica drops its outdated copy when it receives the acknowledgement.
    if is_pushed_by_non_replica(arrival, mesh) {
        return None;
    }

    // A replica with an outdated value learns of the deletion only from a new tombstone.
    if accepted.had_collected_writes {
        Some(accepted)
    } else {
        None
    }
}

impl MeshView<'_> {
    /// Whether a delta may be forged in a way that deletes writes of this store.
    pub(crate) fn suspects_forgery(&self, key: &Key, delta: &Object) -> bool {
        may_name_own_dots(delta, self.free_dot) && self.policies.may_be_forged(key)
    }
}

impl<'a> KeyState<'a> {
    /// Returns the state of a cached copy, or of the answers that a read has joined so far.
    pub(crate) const fn unstored(object: &'a Object) -> Self {
        Self {
            object: Some(object),
            is_stored: false,
            collected: None,
        }
    }
}

impl<'a> Accepted<'a> {
    pub(super) const fn unchanged(arrival: Arrival<'a>) -> Self {
        Self {
            key: arrival.key,
            origin: arrival.origin,
            delta: Cow::Borrowed(arrival.delta),
            had_collected_writes: false,
            was_deleted_in_advance: false,
            rescue: None,
        }
    }
}

/// Whether a node that is no replica of the key has pushed the delta.
fn is_pushed_by_non_replica(arrival: Arrival<'_>, mesh: &MeshView<'_>) -> bool {
    let replicas = mesh.holdings.replicas(&arrival.key.position());
    arrival
        .origin
        .sender()
        .is_some_and(|it| !replicas.contains(&it))
}

/// Whether a state is a tombstone that the replicas could collect again at once. The caller decides
/// whether it is stored nevertheless.
fn is_collectable_tombstone(
    key: &Key,
    state: &Object,
    collected: &CausalContext,
    mesh: &MeshView<'_>,
) -> bool {
    if state.has_value() {
        return false;
    }

    let (deleted_dots, counter_writers) = state.remains();
    let was_collected = collected.is_superset(&deleted_dots);

    // A counter has one running sum for each writer. A writer that has missed the deletion would bring
    // its whole sum back with its next addition, so the tombstone has to stay for it.
    let replicas = mesh.holdings.replicas(&key.position());
    let peers = mesh.peers;
    let no_sum_returns = peers.no_sum_can_return(replicas, &deleted_dots, &counter_writers);

    was_collected && no_sum_returns
}

/// Whether the object already deletes a value that a peer pushes. That is normal for a late push, but
/// it is also the effect of a forged version, which only the writer of the value can recognise.
fn was_deleted_in_advance(arrival: Arrival<'_>, object: &Object, mesh: &MeshView<'_>) -> bool {
    let Arrival { key, delta, origin } = arrival;
    if origin.sender().is_none() {
        return false;
    }

    // Most pushes bring only new dots, so this test comes first.
    let pushed = delta.version();
    let names_pushed_dots =
        !object.version().is_disjoint(pushed) || !object.removed().is_disjoint(pushed);
    if !names_pushed_dots || !mesh.policies.may_be_forged(key) {
        return false;
    }

    !lost_in_join(delta, object).is_empty()
}

/// Returns the own writes of the object that a forged delta would delete.
fn rescue_from_forgery(
    arrival: Arrival<'_>,
    object: &Object,
    mesh: &MeshView<'_>,
) -> Option<Rescue> {
    let Arrival { key, delta, .. } = arrival;

    // A rescue must not bring back a value that is being erased.
    if !mesh.suspects_forgery(key, delta) || mesh.policies.is_erased(key) {
        return None;
    }

    let writes = rescue_own_writes(key, object, delta, mesh.free_dot)?;
    let cause = RescueCause::ForgedVersion;
    Some(Rescue { cause, writes })
}

/// Returns both values of each dot that the object and the delta use differently.
fn rescue_from_reuse(arrival: Arrival<'_>, object: &Object, mesh: &MeshView<'_>) -> Option<Rescue> {
    let Arrival { key, delta, .. } = arrival;
    if object.version().is_disjoint(delta.version()) {
        return None;
    }

    // The rescued values are writes of this node, which the replicas must accept.
    let may_write = mesh.policies.rights.allow(&mesh.me, Right::Write, key);
    if !may_write || has_derived_dots(key, mesh.policies) || mesh.policies.is_erased(key) {
        return None;
    }

    let writes = repair_before_join(object, delta)?;
    let cause = RescueCause::ReusedDots;
    Some(Rescue { cause, writes })
}

/// Whether several nodes write a key under the same dots on purpose, and rely on the join to choose
/// one value.
fn has_derived_dots(key: &Key, policies: &Policies) -> bool {
    is_own(key.namespace())
        || is_bundle(key)
        || EntryId::of_key(key).is_some()
        || policies.has_claims(key.namespace())
}
