//! The checks of an upload that may come from a copy of its leaf. `sync/leaf/src/copies` has the rules.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use futures::future::join_all;
use meshwork_crdt::{CausalContext, DotStore, Object, Op, Value};
use meshwork_leaf_core::internals::{CopyNotice, RECHECK_MS, Trail, TrailEnds, Writers};
use meshwork_leaf_core::{Claim, Denial, Outcome, may_write};
use meshwork_sync::Key;

use super::Uploader;
use super::merging::KEYS_AT_ONCE;
use crate::fleet::quotas::ReplicaQuota;
use crate::fleet::records::{LeafRecord, RETIRED, key_of, unavailable, unwritten};
use crate::planted::{NodeBug, planted};

/// The state of a session that concerns copies.
#[derive(Debug, Default)]
pub(in crate::fleet) struct CopyLink {
    /// Whether all readings from before this connection are saved. No copy has the later ones.
    pub(in crate::fleet) has_caught_up: bool,
    /// The trail of the last request. Only a device that sends trails reads notices.
    pub(in crate::fleet) trail: Option<Trail>,
    pub(in crate::fleet) notices: VecDeque<CopyNotice>,
    /// The writer for which the other sessions were asked to check in, and the time of this.
    asked: Option<(u64, u64)>,
}

/// The time that a new writer waits for other connections, which may be broken.
const ANSWERED_WITHIN_MS: u64 = 3_000;
/// Limits the replica ids that a hostile leaf can add to a key.
const WRITERS_PER_DAY: u64 = 288;

impl CopyLink {
    /// Records the present request, or sends a notice if another copy has continued its run.
    pub(in crate::fleet) fn continues<const RUNS: usize>(
        &mut self,
        ends: &mut TrailEnds<RUNS>,
        notice: CopyNotice,
    ) -> bool {
        let continues =
            self.trail.iter().all(|it| ends.follow(it)) || planted(NodeBug::LeafTrailIgnored);
        if !continues {
            self.send(notice);
        }
        continues
    }

    pub(in crate::fleet) fn send(&mut self, notice: CopyNotice) {
        self.notices.extend(self.trail.as_ref().map(|_| notice));
    }
}

/// Whether an object has other values under the dots of a delta. Timestamps do not count, and neither
/// do updates of records, because both can change between two attempts.
fn contradicts(delta: &Object, object: &Object) -> bool {
    let shared = |value: &Value, other: &Value| {
        let mut live = CausalContext::new();
        other.visit(&mut |dot| live.insert(dot));
        value.kept(&mut |dot| live.contains(dot))
    };
    let [sent] = *Vec::from_iter(delta.values()) else {
        return false;
    };
    let stored = object.values().find(|it| it.kind() == sent.kind());
    stored
        .map(|it| shared(it, sent))
        .is_some_and(|it| it.content() != shared(sent, &it).content())
}

impl Uploader<'_> {
    /// Records the trail and the writer of the upload, or returns the milliseconds that it has to wait.
    pub(super) async fn admit(&self, record: &mut LeafRecord) -> Result<Option<u64>, Denial> {
        if !self
            .copies
            .lock()
            .continues(&mut record.trails, CopyNotice::SharedChanges)
        {
            return Ok(Some(0));
        }
        let (mesh, writer) = (&self.hub.mesh, self.upload.writer);
        if record.claims.has_writer(writer) {
            return Ok(None);
        }
        let mut writers = Writers(&mut record.claims);
        let own = writers.next_to_retire().map(|_| ReplicaQuota {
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
        while let Some(oldest) = writers.next_to_retire() {
            let key = self.retired_key(oldest);
            mesh.write_best(&key, Op::Enable.into())
                .await
                .map_err(unwritten)?;
            writers.retire(oldest);
        }
        // A retired writer may have used any counter.
        writers.add(writer, if is_retired { u64::MAX } else { 0 });
        Ok(None)
    }

    /// Returns the first change that looks like a retry, although its dots have another content.
    /// Only this reveals a snapshot of memory that has no trail, as in a browser or after a restart.
    pub(super) async fn false_retry(&self, record: &LeafRecord) -> Option<u64> {
        let (mesh, writer) = (&self.hub.mesh, self.upload.writer);
        let mut retries = Vec::from_iter(&self.upload.changes);
        retries.retain(|it| {
            !it.is_held
                && !it.delta.is_empty()
                && record.claims.judge(writer, it) == Claim::Own
                && may_write(&self.grants, self.id, &it.key)
        });
        for retries in retries.chunks(KEYS_AT_ONCE) {
            let keys = BTreeSet::from_iter(retries.iter().map(|it| &it.key));
            let found = join_all(
                keys.iter()
                    .map(|it| mesh.read_any(it, CausalContext::new())),
            )
            .await;
            let found = BTreeMap::from_iter(keys.into_iter().zip(found));
            for retry in retries {
                if let Some(Ok(object)) = found.get(&retry.key)
                    && retry
                        .checked(self.id.replica(writer))
                        .is_ok_and(|it| contradicts(&it, object))
                {
                    return Some(retry.first);
                }
            }
        }
        None
    }

    fn retired_key(&self, writer: u64) -> Key {
        key_of(
            &format!("{}{RETIRED}", self.area),
            format_args!("{}/{writer:x}", self.id),
        )
    }

    /// Delays the first change of a new writer while another connected copy may check in.
    pub(super) fn wait_for_original(&self, record: &mut LeafRecord) -> Option<Outcome> {
        let (writer, link) = (self.upload.writer, &mut *self.copies.lock());
        // Each tab of a browser has a session.
        (self.quota.is_none() && Writers(&mut record.claims).is_untried(writer)).then_some(())?;
        let others = self.hub.other_sessions(self.id, self.link.2);
        link.asked.take_if(|it| it.0 != writer);
        let (_, asked_ms) = *link.asked.get_or_insert_with(|| {
            others.iter().for_each(|it| it.ask_to_check_in());
            (writer, self.wall_ms)
        });
        let waits = !others.is_empty()
            && !planted(NodeBug::LeafCloneAdmitted)
            && asked_ms.abs_diff(self.wall_ms) < ANSWERED_WITHIN_MS;
        waits.then_some(Outcome::Later {
            wait_ms: RECHECK_MS,
        })
    }
}
