//! The checks of an upload that may come from a copy of its leaf. `sync/leaf/src/copies` has the rules.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use meshwork_crdt::Op;
use meshwork_leaf_core::internals::{
    CopyNotice, DotLedger, LeafDoubt, LeafFork, LeafVerdict, RECHECK_MS, UploadTags, outcome_of,
    rests_on_tags,
};
use meshwork_leaf_core::{Denial, Outcome, SentChange, may_write};
use meshwork_protocol::internals::slowest_flow;
use meshwork_sync::Key;
use meshwork_sync::internals::{WriterVerdict, note_reused_dots};

use super::Uploader;
use crate::fleet::feeds::Inbox;
use crate::fleet::quotas::ReplicaQuota;
use crate::fleet::records::{LeafRecord, NAMESPACE, RETIRED, key_of, unavailable, unwritten};
use crate::planted::{NodeBug, planted};

/// The state of a session that concerns copies.
#[derive(Debug, Default)]
pub(in crate::fleet) struct CopyLink {
    /// Whether all readings from before this connection are saved. No copy has the later ones.
    pub(in crate::fleet) has_caught_up: bool,
    /// Only a device that sends tags does.
    pub(in crate::fleet) reads_notices: bool,
    pub(in crate::fleet) notices: VecDeque<CopyNotice>,
    /// The writer for which the other sessions were asked to check in, and the time of this.
    asked: Option<(u64, u64)>,
}

/// The time that a new writer waits for other connections, which may be broken.
const ANSWERED_WITHIN: Duration = Duration::from_secs(3);
/// The round trips between members that a check-in adds: those for the record of the leaf, and for
/// a batch and an upload that are ahead of it.
const CHECK_IN_ROUND_TRIPS: u32 = 10;
/// Limits the replica ids that a hostile leaf can add to a key.
const WRITERS_PER_DAY: u64 = 288;

impl CopyLink {
    pub(in crate::fleet) fn send(&mut self, notice: CopyNotice) {
        self.notices.extend(self.reads_notices.then_some(notice));
    }

    /// Asks the other sessions to check in, once for each writer. Returns the time of the request.
    fn ask_once(&mut self, others: &[Arc<Inbox>], writer: u64, wall_ms: u64) -> u64 {
        self.asked.take_if(|it| it.0 != writer);
        let (_, asked_ms) = *self.asked.get_or_insert_with(|| {
            others.iter().for_each(|it| it.ask_to_check_in());
            (writer, wall_ms)
        });
        asked_ms
    }
}

/// Returns the outcome of a change that must not be merged.
pub(super) fn usable(verdict: LeafVerdict) -> Result<(), Outcome> {
    let is_ignored = planted(NodeBug::LeafDotReused)
        || planted(NodeBug::LeafTagIgnored) && rests_on_tags(verdict);

    outcome_of(verdict)
        .filter(|_| !is_ignored)
        .map_or(Ok(()), Err)
}

impl Uploader<'_> {
    /// Records the writer of the upload, or returns the milliseconds that it has to wait.
    pub(super) async fn admit(&self, record: &mut LeafRecord) -> Result<Option<u64>, Denial> {
        let (mesh, writer) = (&self.hub.mesh, self.upload.writer);
        if record.ledger.has_writer(writer) {
            return Ok(None);
        }
        let ledger = &mut record.ledger;
        let own = ledger.next_to_retire().map(|_| ReplicaQuota {
            client: format!("leaf {}", self.id),
            per_day: WRITERS_PER_DAY,
        });
        for quota in own.iter().chain(self.quota) {
            if let Err(wait_ms) = self.hub.new_replicas.lock().take(quota, self.wall_ms) {
                return Ok(Some(wait_ms));
            }
        }
        let is_retired = own.is_some() && !planted(NodeBug::LeafWriterForgotten) && {
            let found = mesh.read_best(&self.retired_key(writer)).await;
            found.map_err(unavailable)?.has_value()
        };
        while let Some(oldest) = ledger.next_to_retire() {
            let key = self.retired_key(oldest);
            mesh.write_best(&key, Op::Enable.into())
                .await
                .map_err(unwritten)?;
            ledger.retire(oldest);
        }
        // A retired writer may have used any counter.
        ledger.add_writer(writer, if is_retired { u64::MAX } else { 0 });
        Ok(None)
    }

    /// Names the keys of the held changes, from the first that another copy may have contested.
    pub(super) async fn report_reused(&self, ledger: &DotLedger, tags: &UploadTags) {
        let mut is_contested = false;
        for change in self.upload.changes.iter().filter(|it| it.is_held) {
            is_contested |= match ledger.judge(self.upload.writer, change, tags) {
                WriterVerdict::Continues | WriterVerdict::Retries => false,
                // The store of a browser also looks outdated while another tab uploads.
                WriterVerdict::Unknown(LeafDoubt::Unproven) => self.quota.is_none(),
                WriterVerdict::Unknown(_) | WriterVerdict::Forked(_) => true,
            };
            if is_contested && may_write(&self.grants, self.id, &change.key) {
                let key = change.key.clone();
                let noted = self
                    .hub
                    .mesh
                    .call(move |node, _| note_reused_dots(node.replication_mut(), &key));
                if noted.await == Some(true) {
                    tracing::warn!(key = %change.key, leaf = %self.id, "a copy of a leaf has written a key during a split, and may have replaced writes of its original: compare it with `meshwork history KEY`, and with the refused changes of the leaf");
                }
            }
        }
    }

    fn retired_key(&self, writer: u64) -> Key {
        key_of(
            &format!("{}{RETIRED}", self.area),
            format_args!("{}/{writer:x}", self.id),
        )
    }

    /// Whether a program only checks in, for the first time since its start. Its store may be the
    /// copy of a running one, which has used no dot since.
    fn is_first_check_in(&self, ledger: &DotLedger) -> bool {
        let Some(change) = self.upload.changes.last() else {
            return false;
        };
        let judge = |it: &SentChange| ledger.judge(self.upload.writer, it, &UploadTags::default());
        if change.key.namespace() != NAMESPACE || judge(change) != WriterVerdict::Continues {
            return false;
        }

        let at_last_recorded = SentChange {
            first: self.recorded,
            last: self.recorded,
            ..change.clone()
        };
        judge(&at_last_recorded) == WriterVerdict::Forked(LeafFork::OtherRun)
    }

    /// Delays a first check-in, or the first change of a new writer, while
    /// another connected copy may check in.
    pub(super) async fn wait_for_original(&self, record: &LeafRecord) -> Option<Outcome> {
        let writer = self.upload.writer;
        let is_new = record.ledger.is_untried(writer) || self.is_first_check_in(&record.ledger);
        // Each tab of a browser has a session.
        (self.quota.is_none() && is_new).then_some(())?;

        let others = self.hub.other_sessions(self.id, self.link.2);
        let asked_ms = self.copies.lock().ask_once(&others, writer, self.wall_ms);
        if others.is_empty() || planted(NodeBug::LeafCloneAdmitted) {
            return None;
        }

        let flow = self.hub.mesh.call(|node, _| slowest_flow(node)).await?;
        let patience = ANSWERED_WITHIN + flow.round_trip * CHECK_IN_ROUND_TRIPS;
        let waited = Duration::from_millis(asked_ms.abs_diff(self.wall_ms));
        (waited < patience).then_some(Outcome::Later {
            wait_ms: RECHECK_MS,
        })
    }
}
