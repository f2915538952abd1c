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
use crate::forgery::{deleted_by, may_name_own_dots, rescue_own_writes};
use crate::io::peers::Peers;
use crate::key::Key;
use crate::merge::arrival::{Arrival, DeltaOrigin};
use crate::merge::collected::{deletion_of, without_deleted};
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
    /// Whether the object deletes a pushed value by a version that may be forged. The sender then
    /// has to examine that version.
    pub(crate) is_covered: bool,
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

/// Judges a delta. Returns `None` if it only repeats a deletion that all replicas know, so that its
/// join would bring a collected tombstone back.
pub(crate) fn judge<'a>(
    arrival: Arrival<'a>,
    state: KeyState<'_>,
    mesh: &MeshView<'_>,
) -> Option<Accepted<'a>> {
    let mut accepted = Accepted::unchanged(arrival);

    if let Some(collected) = &state.collected {
        let deletion = deletion_of(arrival.key, arrival.delta, collected, mesh.policies);
        if let Some(left) = without_deleted(arrival.delta, &deletion) {
            accepted.delta = Cow::Owned(left);
            accepted.had_collected_writes = true;
        }

        let news = news_for_replicas(arrival, &accepted.delta, mesh);
        if state.object.is_none() && is_known_deletion(arrival.key, news, collected, mesh) {
            return None;
        }
    }

    if let Some(object) = state.object {
        let left = Arrival::new(arrival.key, &accepted.delta, arrival.origin);
        accepted.is_covered = is_covered(left, object, mesh);

        // The alias of a rescue depends on the object. A second rescue from another state of the key
        // would therefore double the writes.
        if state.is_stored {
            accepted.rescue = rescue_from_forgery(left, object, mesh);
        }
        if accepted.rescue.is_none() {
            accepted.rescue = rescue_from_reuse(left, object, mesh);
        }
    }

    Some(accepted)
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
            is_covered: false,
            rescue: None,
        }
    }
}

/// Returns the state that decides whether a tombstone returns. `left` is the delta after the
/// deletion of its collected writes.
///
/// A replica with an outdated value has to learn of the deletion from a new tombstone. A sender that
/// is no replica needs none, because it drops its cached copy or asks a replica.
fn news_for_replicas<'a>(
    arrival: Arrival<'a>,
    left: &'a Object,
    mesh: &MeshView<'_>,
) -> &'a Object {
    let replicas = mesh.holdings.replicas(&arrival.key.position());
    let is_from_outside =
        matches!(arrival.origin, DeltaOrigin::Push(sender) if !replicas.contains(&sender));

    if is_from_outside { left } else { arrival.delta }
}

/// Whether a state is a tombstone that the replicas could collect again at once.
fn is_known_deletion(
    key: &Key,
    state: &Object,
    collected: &CausalContext,
    mesh: &MeshView<'_>,
) -> bool {
    if state.has_value() {
        return false;
    }

    let (dots, sum_writers) = state.remains();
    let replicas = mesh.holdings.replicas(&key.position());
    collected.is_superset(&dots) && mesh.peers.all_know(replicas, &dots, &sum_writers)
}

fn is_covered(arrival: Arrival<'_>, object: &Object, mesh: &MeshView<'_>) -> bool {
    let is_pushed = matches!(arrival.origin, DeltaOrigin::Push(_));
    let dots = arrival.delta.version();
    let is_known = || !object.version().is_disjoint(dots) || !object.removed().is_disjoint(dots);

    is_pushed
        && is_known()
        && mesh.policies.may_be_forged(arrival.key)
        && !deleted_by(arrival.delta, object).is_empty()
}

fn rescue_from_forgery(
    arrival: Arrival<'_>,
    object: &Object,
    mesh: &MeshView<'_>,
) -> Option<Rescue> {
    let Arrival { key, delta, .. } = arrival;
    let is_suspect = may_name_own_dots(delta, mesh.free_dot) && mesh.policies.may_be_forged(key);
    if !is_suspect || mesh.policies.is_erased(key) {
        return None;
    }

    let writes = rescue_own_writes(key, object, delta, mesh.free_dot)?;
    let cause = RescueCause::ForgedVersion;
    Some(Rescue { cause, writes })
}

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
