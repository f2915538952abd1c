//! The reasons to refuse a write, apart from [schemas and quotas](super::admission). No check changes
//! anything.

use meshwork_crdt::Object;

use crate::coordinator::room;
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::message::policy::is_own;
use crate::policy::erasures::ErasureState;
use crate::policy::namespaces::is_kept_by_nodes;
use crate::policy::tokens::Right;
use crate::request::work::Work;
use crate::request::{KeyChange, WriteError};

/// Runs the checks that need no object. `open_requests` is the number of requests in progress.
pub(super) fn check_request(
    write: &KeyChange,
    open_requests: usize,
    node: &LocalNode,
) -> Result<(), WriteError> {
    if !node.io.takes_writes {
        return Err(WriteError::Leaving);
    }
    check_key(write, node)?;

    room::check_before(write, node)?;
    if open_requests >= node.io.config.requests_max || node.io.journal.is_full() {
        return Err(WriteError::Busy);
    }

    check_value_size(write.work.bytes(), node)?;
    check_reachable(write, node)
}

/// Checks that this node may change the key in this way.
fn check_key(write: &KeyChange, node: &LocalNode) -> Result<(), WriteError> {
    let namespace = write.key.namespace();
    let policies = &node.policies;

    if policies.is_strong(namespace) {
        let namespace = namespace.to_owned();
        return Err(WriteError::Strong { namespace });
    }
    if policies.has_claims(namespace) && !write.work.is_decision() {
        let namespace = namespace.to_owned();
        return Err(WriteError::Claims { namespace });
    }

    let allowed = policies.rights.check(&node.io.me, Right::Write, &write.key);
    allowed.map_err(|may| WriteError::NotAllowed { may })?;
    check_not_erased(write, node)?;

    // The mesh reserves `meshwork.*` for itself. Nodes write a few of these namespaces as ordinary keys.
    let is_system_namespace = is_own(namespace);
    let is_reserved = is_system_namespace && !is_kept_by_nodes(namespace);

    // Keys that an earlier release has accepted in a reserved namespace may still be deleted.
    if is_reserved && !write.work.is_deletion() {
        let namespace = namespace.to_owned();
        return Err(WriteError::Reserved { namespace });
    }
    Ok(())
}

/// Refuses a value under an erased path, until all members have reopened it.
fn check_not_erased(write: &KeyChange, node: &LocalNode) -> Result<(), WriteError> {
    let KeyChange { key, work, .. } = write;
    let erasures = node.policies.erasures();
    let at_least = ErasureState::Reopening;
    let Some(path) = erasures.covering(key.namespace(), key.name(), at_least) else {
        return Ok(());
    };

    // A deletion adds no value, and a decided claim is never erased.
    let deletes = work.is_deletion() || matches!(work, Work::Merge(delta) if !delta.has_value());
    if deletes || work.is_decision() {
        return Ok(());
    }

    let prefix = path.to_owned();
    Err(WriteError::Erased { prefix })
}

/// Checks that enough replicas are connected for the consistency level.
fn check_reachable(write: &KeyChange, node: &LocalNode) -> Result<(), WriteError> {
    let position = write.key.position();
    let replicas = node.holdings.replicas(&position).len();

    let needed = write.level.needed(replicas.max(1));
    let reachable = node.reachable(&position);
    if reachable < needed {
        return Err(WriteError::Unavailable { reachable, needed });
    }

    // A node that has just joined knows no other replica yet, and must not count as a quorum.
    let partition = position.partition();
    let is_newcomer =
        !node.holdings.is_complete(partition) && node.holdings.others(partition).is_empty();
    let needed = write.level.needed(node.io.config.replication_factor);
    if is_newcomer && needed > 1 {
        let reachable = 0;
        return Err(WriteError::Unavailable { reachable, needed });
    }
    Ok(())
}

/// Checks the sizes of a drafted write, and the room for it. `new_bytes` is the size of its values.
pub(super) fn check_drafted(
    write: &KeyChange,
    object: &Object,
    stored_bytes: usize,
    delta: &Object,
    new_bytes: usize,
    node: &LocalNode,
) -> Result<(), WriteError> {
    check_value_size(new_bytes, node)?;
    node.io.version_limits().check(object, delta)?;

    let may_be_too_large = stored_bytes + new_bytes > node.io.config.object_bytes_max;
    if may_be_too_large && !write.work.is_deletion() {
        check_object_size(object, delta, node)?;
    }

    Ok(room::check_delta(
        &write.key,
        [object, delta],
        new_bytes,
        node,
    )?)
}

/// Checks the sizes of a submitted delta, and the room for it. `stored_bytes` is the size of the
/// object on disk, if it is known.
pub(super) fn check_submission(
    key: &Key,
    object: &Object,
    stored_bytes: Option<usize>,
    delta: &Object,
    node: &LocalNode,
) -> Result<(), WriteError> {
    let new_bytes = delta.encode().len();
    let bytes_max = node.io.config.object_bytes_max;
    if stored_bytes.is_none_or(|it| it + new_bytes > bytes_max) {
        check_object_size(object, delta, node)?;
    }

    node.io.version_limits().check(object, delta)?;
    Ok(room::check_delta(key, [object, delta], new_bytes, node)?)
}

fn check_value_size(bytes: usize, node: &LocalNode) -> Result<(), WriteError> {
    let bytes_max = node.io.config.value_bytes_max;
    if bytes > bytes_max {
        return Err(WriteError::ValueTooLarge { bytes, bytes_max });
    }
    Ok(())
}

/// Refuses a delta that would make an object too large. It tries the join, because the size on disk
/// may include values that were replaced.
fn check_object_size(object: &Object, delta: &Object, node: &LocalNode) -> Result<(), WriteError> {
    let mut joined = object.clone();
    joined.join(delta);

    let bytes_max = node.io.config.object_bytes_max;
    let joined_bytes = joined.encode().len();
    if joined_bytes <= bytes_max {
        return Ok(());
    }

    // Concurrent writes can take an object beyond the limit, and removals must still work there.
    let bytes = object.encode().len();
    if joined_bytes < bytes {
        return Ok(());
    }
    Err(WriteError::ObjectTooLarge { bytes, bytes_max })
}
