//! Queries for the replicas that have the latest version of a key.

use core::time::Duration;

use meshwork_crdt::CausalContext;
use meshwork_membership::NodeId;

use crate::cache::Cache;
use crate::coordinator::Coordinator;
use crate::coordinator::reads::pending::{PendingRead, ReadPurpose};
use crate::key::Key;
use crate::local_node::LocalNode;
use crate::output::Output;
use crate::request::lists::{Copy, Located};
use crate::request::{ReadError, RequestId};

impl Coordinator {
    pub(crate) fn locate(
        &mut self,
        id: RequestId,
        key: Key,
        timeout: Duration,
        node: &mut LocalNode,
        cache: &mut Cache,
    ) {
        let failure = if node.policies.is_strong(key.namespace()) {
            let namespace = key.namespace().to_owned();
            Some(ReadError::Strong { namespace })
        } else {
            let is_full = self.reads.len() + self.writes.len() >= node.io.config.requests_max;
            is_full.then_some(ReadError::Busy)
        };
        if let Some(error) = failure {
            let result = Err(error);
            return node.io.output(Output::Located { id, result });
        }
        let here = cache.version_here(&key, node);
        let others = node.holdings.others(key.position().partition());
        let reached = others.iter().any(|peer| node.io.is_connected(peer));
        let pending = PendingRead::new(key, here, ReadPurpose::Locate(id), usize::MAX);
        if reached {
            self.ask(pending, timeout, node);
        } else {
            located(id, &pending, node, cache);
        }
    }
}

/// Returns the result after all reachable replicas have answered, or the timeout has ended.
pub(super) fn located(
    id: RequestId,
    pending: &PendingRead,
    node: &mut LocalNode,
    cache: &mut Cache,
) {
    let here = cache.version_here(pending.key(), node);
    let mut all = here.clone();
    for version in pending.versions().values() {
        all.join(version);
    }
    let copy = |version: &CausalContext| match version.is_superset(&all) {
        true => Copy::Whole,
        false => Copy::Behind,
    };
    let of = |peer: &NodeId| match pending.versions().get(peer) {
        _ if *peer == node.io.me => copy(&here),
        Some(version) => copy(version),
        None => Copy::Unknown,
    };
    let replicas = node.holdings.replicas(&pending.key().position()).iter();
    let located = Located {
        replicas: replicas.map(|node| (*node, of(node))).collect(),
        keepers: cache.mirrors_of(pending.key(), node),
        is_known: !all.is_empty(),
    };
    let mut versions = pending.versions().clone();
    versions.insert(node.io.me, here);
    node.io.output(Output::Versions { id, versions });
    let result = Ok(located);
    node.io.output(Output::Located { id, result });
}
