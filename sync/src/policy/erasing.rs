//! The administration of [erased paths](super::erasures).
#![doc(hidden)]

use std::sync::Arc;

use meshwork_crdt::Hlc;

use crate::key::{InvalidKey, Key, Prefix};
use crate::message::policy::{Policy, is_own};
use crate::one_line::one_line;
use crate::policy::erasures::{ERASED_IN_PART, ErasureState, Erasures, record_of};
use crate::policy::token_ends::ERASURES_MAX;
use crate::policy::{Administration, Policies};
use crate::request::StoreFailure;
use crate::terms::Terms;

/// The reason why a path was not erased or reopened. Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RefuseErasure {
    #[error(transparent)]
    Path(#[from] InvalidKey),
    #[error("claims are permanent")]
    Claims,
    #[error("strong keys cannot be erased: delete them with `meshwork del`")]
    Strong,
    #[error("the namespace belongs to the mesh itself")]
    Reserved,
    #[error("this node is a limited member: run this on another member")]
    NotAllowed,
    #[error(
        "the mesh has reached its limit of {PATHS_MAX} erasures: use `meshwork del` and `meshwork history --purge`"
    )]
    Full,
    #[error(
        "members with an earlier release have room for {PATHS_MAX_MIXED} erasures: upgrade them"
    )]
    NeedsUpgrade,
    #[error("it lies below {}, which is erased", one_line(.0))]
    Below(String),
    #[error(transparent)]
    Store(#[from] StoreFailure),
}

/// Maximum number of paths. The remaining records are for concurrent erasures on other nodes.
const PATHS_MAX: usize = ERASURES_MAX - 2_768;
/// The same while a member counts these records among its tokens and namespaces.
const PATHS_MAX_MIXED: usize = 1_000;

impl Policies {
    #[doc(hidden)]
    pub const fn erasures(&self) -> &Arc<Erasures> {
        &self.namespaces.erasures
    }

    /// Whether the values of a key have to be deleted. Replicas would restore a deleted claim.
    pub(crate) fn is_erased(&self, key: &Key) -> bool {
        self.erasures().covers(key) && !self.has_claims(key.namespace())
    }
}

impl Administration<'_> {
    /// Changes the state of a path on all nodes.
    #[doc(hidden)]
    pub fn set_erasure(&mut self, path: &str, state: ErasureState) -> Result<(), RefuseErasure> {
        let (policies, Prefix { namespace, .. }) = (&mut *self.policies, Prefix::parse(path)?);
        if policies.rights.are_limited(&self.io.me) {
            return Err(RefuseErasure::NotAllowed);
        }
        let (name, count) = (record_of(path), policies.namespaces.erasure_records);
        if state == ErasureState::Erased {
            let is_new = !policies.namespaces.contains(&name);
            let is_mixed = !self.io.peers.common.speaks(Terms::V5);
            let checks = [
                (is_own(&namespace), RefuseErasure::Reserved),
                (policies.is_strong(&namespace), RefuseErasure::Strong),
                (policies.has_claims(&namespace), RefuseErasure::Claims),
                (is_new && count >= PATHS_MAX, RefuseErasure::Full),
                (
                    is_new && is_mixed && count >= PATHS_MAX_MIXED,
                    RefuseErasure::NeedsUpgrade,
                ),
            ];
            if let Some((_, refusal)) = checks.into_iter().find(|(applies, _)| *applies) {
                return Err(refusal);
            }
        }
        if policies.erasures().state(path) != state {
            self.io.check_reserve(0)?;

            let spares_projects = policies.erasures().owners().has_given(path);
            let stored = match state {
                ErasureState::Erased if spares_projects => ERASED_IN_PART,
                ErasureState::Erased | ErasureState::Reopening | ErasureState::Open => state as u8,
            };
            let value = [&[stored], path.as_bytes()].concat();
            let record = policies
                .policy(&name)
                .with(Policy::ERASURE, Hlc::default(), value);
            policies.say(name, record, self.io);
        }
        Ok(())
    }
}
