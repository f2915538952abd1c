//! Mirrored prefixes. The cache never evicts their copies, and the node reads their keys.

use std::collections::BTreeMap;

use crate::cache::Cache;
use crate::cache::mirrors::{KeepNamespace, NAMESPACES_MAX};
use crate::key::Prefix;
use crate::local_node::LocalNode;
use crate::policy::tokens::Right;
use crate::records::{self, meta};

/// Refuses a mirror that the other members would never fill.
pub(super) fn check_readable(keys: &Prefix, node: &LocalNode) -> Result<(), KeepNamespace> {
    let rights = &node.policies.rights;
    let allowed = rights.check_all(&node.io.me, Right::Read, Some(keys));
    allowed.map_err(|may| KeepNamespace::NotAllowed { may })
}

impl Cache {
    /// The mirrored prefixes, and whether all keys of each have been here.
    pub(crate) const fn kept_prefixes(&self) -> &BTreeMap<Prefix, bool> {
        &self.mirrors.prefixes
    }

    pub(crate) fn keep_prefix(
        &mut self,
        prefix: Prefix,
        node: &mut LocalNode,
    ) -> Result<(), KeepNamespace> {
        prefix.check()?;
        check_readable(&prefix, node)?;
        if node.policies.is_strong(&prefix.namespace) {
            return Err(KeepNamespace::Strong {
                namespace: prefix.namespace,
            });
        }
        if !self.mirrors.prefixes.contains_key(&prefix) {
            if self.mirrors.prefixes.len() >= NAMESPACES_MAX {
                return Err(KeepNamespace::Full);
            }
            node.io.check_room(0)?;
            self.mirrors.prefixes.insert(prefix.clone(), false);
            node.watch
                .watch(prefix.clone(), &mut node.io, &mut node.storage);
            self.record_prefixes(node);
        }
        self.mirrors.unconfirmed_prefixes.insert(prefix);
        self.mirrors.prefix_requests += 1;
        self.mirrors.revision += 1;
        Ok(())
    }

    pub(crate) const fn prefix_requests(&self) -> u64 {
        self.mirrors.prefix_requests
    }

    pub(crate) fn complete_prefix(&mut self, prefix: &Prefix, node: &mut LocalNode) {
        self.mirrors.unconfirmed_prefixes.remove(prefix);
        if let Some(is_complete @ false) = self.mirrors.prefixes.get_mut(prefix) {
            *is_complete = true;
            self.record_prefixes(node);
        }
    }

    pub(crate) fn let_prefix_go(&mut self, prefix: &Prefix, node: &mut LocalNode) -> bool {
        self.mirrors.unconfirmed_prefixes.remove(prefix);
        let was_kept = self.mirrors.prefixes.remove(prefix).is_some();
        if was_kept {
            node.watch.unwatch(prefix, &mut node.io);
            self.record_prefixes(node);
            self.release_kept(&prefix.namespace, node);
        }
        was_kept
    }

    pub(crate) fn is_confirmed(&self, prefix: &Prefix) -> bool {
        self.mirrors.prefixes.get(prefix) == Some(&true)
            && !self.mirrors.unconfirmed_prefixes.contains(prefix)
    }

    /// Whether a complete mirror contains all keys under a prefix.
    pub(crate) fn has_prefix(&self, asked: &Prefix) -> bool {
        self.mirrors
            .prefixes
            .iter()
            .any(|(kept, is_complete)| *is_complete && kept.contains(asked))
    }

    pub(super) fn record_prefixes(&mut self, node: &mut LocalNode) {
        self.mirrors.revision += 1;
        node.io
            .put_meta(meta::KEPT_PREFIXES, records::encode(&self.mirrors.prefixes));
    }
}
