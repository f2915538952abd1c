//! Confirmations of erasures. Each member publishes a digest of those that it has carried out.

use meshwork_membership::{Member, Meta, State, Time};
use meshwork_sync::internals::erasures_for;
use meshwork_sync::{ErasureState, Prefix, RefuseErasure, Terms};

use super::node::Node;

/// The reason why a member has not confirmed all erasures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErasureDelay {
    Working,
    Away,
    OldRelease,
}

const ERASED_FIELD: &str = "erased";

impl Node {
    pub(super) fn publish_erasures(&mut self, now: Time) {
        let done = self.replication.erasures_done();
        if done != confirmed(self.meta()) {
            self.publish_field(now, ERASED_FIELD, &format!("{done:x}"));
        }
    }

    /// The names of the members that have not confirmed all erasures, including this node.
    #[doc(hidden)]
    pub fn pending_erasers(&self) -> Vec<(String, ErasureDelay)> {
        let policies = self.replication.policies();
        let members = self
            .all_members()
            .filter(|it| it.state != State::Left && !self.is_removed(it.id));
        let pending = members.filter(|it| confirmed(&it.meta) != erasures_for(policies, it.id));
        pending
            .map(|it| (it.meta.name.clone(), self.erasure_delay(it)))
            .collect()
    }

    fn erasure_delay(&self, member: &Member) -> ErasureDelay {
        let version = member
            .meta
            .field(Meta::PROTOCOL)
            .and_then(|it| it.parse::<u16>().ok());
        if version < Some(Terms::V5) {
            ErasureDelay::OldRelease
        } else if member.id == self.me || self.links.is_up(member.id) || self.links.rests(member.id)
        {
            ErasureDelay::Working
        } else {
            ErasureDelay::Away
        }
    }

    /// Takes the next step towards reopening paths, if all members have confirmed the last one.
    /// Returns whether the paths are open.
    #[doc(hidden)]
    pub fn reopen_erased(&mut self, paths: &[String]) -> Result<bool, RefuseErasure> {
        let before = self.replication.policies().erasures().clone();
        for path in paths {
            let Prefix { namespace, name } = Prefix::parse(path)?;
            let above = before.covering(&namespace, &name, ErasureState::Reopening);
            if let Some(above) = above.filter(|above| paths.iter().all(|it| it != above)) {
                return Err(RefuseErasure::Below(above.to_owned()));
            }
        }
        if self.pending_erasers().is_empty() {
            for path in paths {
                let next = match before.state(path) {
                    ErasureState::Erased => ErasureState::Reopening,
                    ErasureState::Reopening | ErasureState::Open => ErasureState::Open,
                };
                self.replication.administer().set_erasure(path, next)?;
            }
        }
        let erasures = self.replication.policies().erasures();
        Ok(paths
            .iter()
            .all(|path| erasures.state(path) == ErasureState::Open))
    }
}

fn confirmed(meta: &Meta) -> u64 {
    meta.field(ERASED_FIELD)
        .and_then(|it| u64::from_str_radix(it, 16).ok())
        .unwrap_or(0)
}
