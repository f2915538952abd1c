//! The features that react to a join, each in its own module.
//!
//! A reaction may examine the object before the join, and acts after it. Its records go into the
//! batch of the join, so a crash keeps both or neither. It never changes the delta, and leaves any
//! further write to a [`Task`].
//!
//! **To add a reaction,** write a module here, and call it from [`Reactions`]. Its first test should
//! be a cheap one for whether the key uses the feature, because each merge runs it. A reaction that
//! needs a part above the merge, such as the cache, belongs to the handler of [`Task::Merged`].
//! No reaction sees the changes of a resting cached copy or mirror.

mod bundles;
mod claims;
mod expiry;
mod history;
mod lost_puts;
mod quotas;
mod renewals;

use crate::io::tasks::{Applied, Task};
use crate::local_node::LocalNode;
use crate::merge::arrival::Arrival;
use crate::merge::reactions::bundles::BundleEntries;
use crate::merge::reactions::claims::DecidedClaim;
use crate::merge::reactions::expiry::ExpiredKey;
use crate::merge::reactions::quotas::AccountedWeight;
use crate::merge::reactions::renewals::MissedRenewal;

/// The facts about the object before a join. A feature that the key does not use has `None`.
#[derive(Debug)]
pub(super) struct Reactions {
    weight: Option<AccountedWeight>,
    claim: Option<DecidedClaim>,
    expired: Option<ExpiredKey>,
    entries: Option<BundleEntries>,
}

impl Reactions {
    pub(super) fn before_join(arrival: Arrival<'_>, node: &mut LocalNode) -> Self {
        keep_history_and_renewals(arrival, node);
        history::offer_file_version(arrival, node);

        Self {
            expired: ExpiredKey::before_join(arrival, node),
            claim: DecidedClaim::before_join(arrival, node),
            weight: AccountedWeight::before_join(arrival, node),
            entries: BundleEntries::before_join(arrival, node),
        }
    }

    pub(super) fn after_join(self, arrival: Arrival<'_>, applied: &Applied, node: &mut LocalNode) {
        if let Some(weight) = self.weight {
            weight.after_join(arrival, node);
        }

        // Most deltas of anti-entropy and read repair bring nothing new.
        if applied.changed() {
            report_change(arrival, applied, node);
            lost_puts::after_join(arrival, node);
            if let Some(claim) = self.claim {
                claim.after_join(arrival, node);
            }
            if let Some(expired) = self.expired {
                expired.after_join(arrival, node);
            }
        }

        if let Some(entries) = self.entries {
            entries.after_join(arrival, applied, node);
        }
    }
}

/// Offers the state before the join to the history, and saves the parts of a key that an expiry is
/// about to delete although the key was [renewed](renewals).
fn keep_history_and_renewals(arrival: Arrival<'_>, node: &mut LocalNode) {
    // If the delta is an expiry that deletes renewed parts, the history must not skip this state.
    let missed = MissedRenewal::find(arrival, node);
    let earlier = history::before_join(arrival, &missed, node);

    // This comes last, because a report of the loss tells the user whether the history has the parts.
    missed.rewrite_or_report(arrival.key, earlier, node);
}

/// Reports a change to the watchers, and to the parts above the merge.
fn report_change(arrival: Arrival<'_>, applied: &Applied, node: &mut LocalNode) {
    let LocalNode {
        io,
        storage,
        policies,
        watch,
        ..
    } = node;

    watch.report(arrival.key, applied.after, io, storage, policies);
    io.add_task(Task::Merged(arrival.key.clone(), *applied));
}
