//! Records that every node knows: settings of namespaces, tokens of applications, and rights of
//! members.
//!
//! 1. An administrator changes a record on any node ([`settings`], [`access`], [`members`]).
//! 2. The node stores the record, and sends it to the peers to which it keeps connections
//!    ([`gossip`]).
//! 3. A node that learns something new from a record passes it on. Peers also compare a digest of
//!    all records when they connect, and from time to time.
//! 4. Every node enforces the records by itself: it refuses changes and questions of a member whose
//!    [rights] do not allow them.
//!
//! A member with a partial list gets [excerpts] instead of steps 2 and 3.
//!
//! **Invariant:** records merge in any order. Each field is a last-writer-wins register, and ties
//! go to the greater value. A removed member, a strong namespace and a revoked token stay so for
//! good.

pub(crate) mod access;
mod claims;
pub(crate) mod enrolments;
pub(crate) mod erasing;
pub(crate) mod erasures;
pub(crate) mod excerpts;
pub(crate) mod gossip;
pub(crate) mod handovers;
pub(crate) mod members;
pub(crate) mod mesh_keys;
pub(crate) mod mesh_links;
pub(crate) mod namespaces;
pub(crate) mod quotas;
pub(crate) mod removed_members;
pub(crate) mod restore;
pub(crate) mod retention;
pub(crate) mod revoked_issuers;
pub(crate) mod rights;
pub(crate) mod roles;
pub(crate) mod schemas;
pub(crate) mod settings;
pub(crate) mod tenure;
pub(crate) mod tickets;
pub(crate) mod token_ends;
pub(crate) mod tokens;
pub(crate) mod visibility;

use std::collections::BTreeSet;

use crate::io::Io;
use crate::policy::namespaces::Namespaces;
use crate::policy::rights::Rights;
use crate::store::{ReadStore, Store};

/// The settings of namespaces, the tokens, and the rights of members, as far as this node knows
/// them.
#[derive(Debug)]
pub struct Policies {
    namespaces: Namespaces,
    pub(crate) rights: Rights,
    /// See [`excerpts::take_changed_records`].
    changed: BTreeSet<String>,
}

/// Changes of the [`Policies`], which apply to all nodes.
#[expect(
    missing_debug_implementations,
    reason = "it only borrows the parts of the engine"
)]
pub struct Administration<'a> {
    pub(crate) policies: &'a mut Policies,
    pub(crate) io: &'a mut Io,
}

impl Policies {
    pub(crate) fn restore(store: &dyn Store) -> Result<Self, ReadStore> {
        let namespaces = Namespaces::restore(store)?;
        Ok(Self {
            rights: Rights::of_records(&namespaces),
            namespaces,
            changed: BTreeSet::new(),
        })
    }
}

#[cfg(test)]
mod tests;
