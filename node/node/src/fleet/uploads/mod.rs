//! The changes of a leaf: the member records their dots, checks them, and merges them.

mod blocked;
mod copies;
mod forgeries;
mod merging;
mod proof;

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use meshwork_base::admission::TicketId;
use meshwork_base::locked::Locked;
use meshwork_crdt::internals::{MissedParts, expired_object, is_renewable, write_parts};
use meshwork_crdt::{CausalContext, Draft, HybridClock, Object, Op};
use meshwork_leaf_core::internals::{LeafDoubt, UploadTags, rests_on_tags};
use meshwork_leaf_core::{
    Allowance, CHANGES_MAX, Denial, LeafId, OBJECT_BYTES_MAX, Outcome, Refusal, SentChange, Update,
    Upload, may_write, transactions_in, unseen_dots, version_id,
};
use meshwork_membership::NodeId;
use meshwork_sync::internals::{WriteCheck, WriterVerdict};
use meshwork_sync::{
    EntryId, Grant, Key, Level, ReadError, Right, SchemaViolation, WorkFunction, settled_register,
    settled_writes,
};

pub(super) use self::blocked::BlockedWrites;
pub(super) use self::copies::CopyLink;
use self::copies::usable;
use self::merging::{CheckedKey, Transactions, header_of};
use super::feeds::LeafHub;
use super::quotas::ReplicaQuota;
use super::records::{LeafRecord, unwritten};
use super::uplink::QuorumWait;
use crate::files::files_in;
use crate::files::permission::may_write_value;
use crate::mesh::{Mesh, Options, RequestError};
use crate::planted::{NodeBug, planted};
use crate::values::past::VisiblePast;

pub(super) struct Uploader<'a> {
    pub(super) hub: &'a LeafHub,
    /// The handle for the changes themselves, with the user of a browser.
    pub(super) writer: Mesh,
    pub(super) id: LeafId,
    pub(super) record: Key,
    pub(super) area: &'a str,
    pub(super) copies: &'a Locked<CopyLink>,
    pub(super) grants: Vec<Grant>,
    pub(super) allowance: Allowance,
    pub(super) quota: Option<&'a ReplicaQuota>,
    pub(super) past: &'a VisiblePast,
    pub(super) wall_ms: u64,
    pub(super) link: (NodeId, u64, u64),
    pub(super) upload: Upload,
    pub(super) wait: QuorumWait,
    /// Whether the leaf is later than release 0.2.0, and sends its state on request.
    pub(super) sends_states: bool,
    /// Whether the leaf lets changes wait at a full disk. Otherwise, it has to try another member.
    pub(super) awaits_room: bool,
    pub(super) blocked: &'a Locked<BlockedWrites>,
    /// The keys in which a retry differs from its first attempt, as after a corrected clock. The
    /// leaf needs them before the outcomes, because their versions will look equal.
    pub(super) corrections: &'a Locked<Vec<Update>>,
    /// The rules that changes break, by their numbers.
    pub(super) violations: &'a Locked<Vec<(u64, Box<SchemaViolation>)>>,
    /// The numbers of the changes that wait for unreachable replicas.
    pub(super) unproven: Locked<Vec<u64>>,
    /// The last counter that the writer had used before this upload.
    pub(super) recorded: u64,
}

impl Uploader<'_> {
    pub(super) async fn run(mut self, ticket: TicketId) -> Result<Vec<Outcome>, Denial> {
        let changes = &self.upload.changes;
        let is_sound = (1..=CHANGES_MAX).contains(&changes.len())
            && changes
                .iter()
                .all(|it| it.first <= it.last && it.key.check().is_ok())
            && changes.is_sorted_by(|one, next| one.last < next.first);
        is_sound.then_some(()).ok_or(Denial::Malformed)?;
        // A token for reading must not create records.
        if self.grants.iter().all(|it| it.right != Right::Write)
            && self.hub.mesh.read_leaf(&self.record).await?.0.is_none()
        {
            return Ok(vec![Outcome::Refused(Refusal::NotAllowed); changes.len()]);
        }
        let mut transactions = transactions_in(changes);
        transactions.retain(|_| !planted(NodeBug::LeafTransactionSplit));
        let (stop, level) = self.record_dots(ticket, &transactions).await?;
        let replica = self.id.replica(self.upload.writer);
        if let [report] = &*self.upload.changes
            && settled_register(replica).is_some_and(|it| it == report.key)
        {
            return Ok(vec![self.settle(report).await]);
        }
        if planted(NodeBug::LeafSettledEarly)
            && let Some(key) = settled_register(replica)
            && let Some(last) = self.upload.changes.last().cloned()
        {
            self.settle(&SentChange {
                key,
                first: 1,
                ..last
            })
            .await;
        }
        let (count, mut merged) = self.merge_all(&transactions).await?;
        let stop = stop.filter(|_| count == self.upload.changes.len());
        let (count, stop) = self.postponed(&transactions).unwrap_or((count, stop));
        let outcomes =
            self.upload
                .changes
                .iter()
                .take(count)
                .map(|it| match merged.remove(&it.first) {
                    // The record of the dots has to reach a majority as well.
                    None | Some(Outcome::Saved) if level < Level::Quorum => Outcome::Held,
                    outcome => outcome.unwrap_or(Outcome::Saved),
                });
        let counts = &self.hub.counts;
        let counted = outcomes.chain(stop).inspect(|outcome| {
            let count = match outcome {
                Outcome::Saved | Outcome::Held => &counts.merged,
                // This is mostly a request for the state.
                Outcome::Refused(Refusal::Expired) => return,
                Outcome::Refused(Refusal::CopiedStore) => &counts.forked,
                Outcome::Refused(_) => &counts.refused,
                Outcome::Later { .. } => &counts.throttled,
                Outcome::Forked | Outcome::Ambiguous | Outcome::Cloned => &counts.forked,
            };
            count.fetch_add(1, Relaxed);
        });
        Ok(counted.collect())
    }

    /// Records that a run of the leaf's dots is settled, so that their tombstones can be collected.
    async fn settle(&self, report: &SentChange) -> Outcome {
        let (replica, run) = (
            self.id.replica(self.upload.writer),
            report.first..=report.last,
        );
        let work = WorkFunction::new(move |draft| {
            let known = settled_writes(replica, draft.object());
            let mut settled = known.clone();
            settled.insert_run(replica, run.clone());
            match known.is_superset(&settled) {
                true => Ok(()),
                false => draft.apply(&Op::Put(settled.encode())).map(drop),
            }
        });
        let written = self.hub.mesh.write_best(&report.key, work.into()).await;
        // The report only saves space, so its failure must not end the sync.
        written.map_or(Outcome::Held, |_| Outcome::Saved)
    }

    /// Records the dots of the upload in the ledger of the leaf, and keeps only the changes before
    /// the first that fails. Returns the outcome of that change, and the level of the record.
    async fn record_dots(
        &mut self,
        ticket: TicketId,
        transactions: &Transactions,
    ) -> Result<(Option<Outcome>, Level), Denial> {
        let mesh = &self.hub.mesh;
        let writer = self.upload.writer;

        let (stored, read) = mesh.read_leaf(&self.record).await?;
        let mut record = LeafRecord {
            ticket: *ticket.as_bytes(),
            contact_ms: self.wall_ms,
            link: Some(self.link),
            ..stored.unwrap_or_default()
        };
        if let Some(wait_ms) = self.admit(&mut record).await? {
            self.upload.changes.clear();
            return Ok((Some(Outcome::Later { wait_ms }), Level::Any));
        }

        self.recorded = record.ledger.last_of(writer);
        let tags = self.upload.tags.take().unwrap_or_default();
        let stop = Box::pin(self.enter_changes(&mut record, &tags, transactions)).await;

        let entered = self.upload.changes.iter().filter(|it| !it.is_held).count();
        record.waiting = self.upload.waiting.saturating_sub(entered as u64);
        let written = mesh.write_leaf(&self.record, &record, read, self.wait);
        let level = written.await?;

        // Of two clones that use a dot at the same time, at least one sees the other.
        let (stored, _) = mesh.read_leaf(&self.record).await?;
        let ledger = stored.unwrap_or(record).ledger;
        let raced = self.keep_until(transactions, |change| {
            let verdict = ledger.judge(writer, change, &tags);
            // Another tab may have displaced the tags that have just proven the change.
            if verdict == WriterVerdict::Unknown(LeafDoubt::Unproven) {
                return Ok(());
            }
            usable(verdict)
        });

        Ok((raced.or(stop), level))
    }

    /// Enters the changes into the ledger and the usage of a record, up to the first that fails.
    /// Returns the outcome of that change.
    async fn enter_changes(
        &mut self,
        record: &mut LeafRecord,
        tags: &UploadTags,
        transactions: &Transactions,
    ) -> Option<Outcome> {
        let Upload {
            writer, is_doubted, ..
        } = self.upload;
        let allowance = self.allowance;

        let delay = self.wait_for_original(record).await;
        let void = self.find_void(tags, record.usage).await;
        self.report_reused(&record.ledger, tags).await;

        let stop = self.keep_until(transactions, |change| {
            delay.map_or(Ok(()), Err)?;

            let verdict = record.ledger.judge(writer, change, tags);
            let is_repeated = rests_on_tags(verdict);
            if is_repeated && !change.is_held && planted(NodeBug::LeafRetryDoubled) {
                return Err(Outcome::Forked);
            }
            // A leaf that has met a clone cannot tell which of its other changes the clone has sent.
            if is_doubted && !is_repeated {
                usable(WriterVerdict::Unknown(LeafDoubt::NoOwner))?;
            }
            usable(verdict)?;

            // A retry is cheap, but not free, because a leaf could fill recorded dots later.
            let size = change.delta.len() + change.key.name().len();
            let bytes = if is_repeated { size / 4 } else { size };
            let continues_transaction =
                header_of(transactions, change).is_some_and(|it| it < change.first);
            if continues_transaction {
                record.usage.add(bytes);
            } else {
                let taken = record.usage.take(allowance, record.contact_ms, bytes);
                taken.map_err(|wait_ms| Outcome::Later { wait_ms })?;
            }

            if let Some((_, outcome)) = void.filter(|it| it.0 == change.first) {
                return Err(outcome);
            }
            record.ledger.record(writer, change);
            Ok(())
        });

        record
            .ledger
            .record_tags(writer, &self.upload.changes, tags);
        stop
    }

    fn keep_until(
        &mut self,
        transactions: &Transactions,
        mut check: impl FnMut(&SentChange) -> Result<(), Outcome>,
    ) -> Option<Outcome> {
        let mut changes = self.upload.changes.iter();
        let (failed, outcome) = changes.find_map(|it| Some((it, check(it).err()?)))?;
        let first = header_of(transactions, failed).unwrap_or(failed.first);
        self.upload.changes.retain(|it| it.first < first);
        Some(outcome)
    }

    /// Returns the object that the changes of a key meet, and whether any copy was reachable.
    async fn read_present(&self, key: &Key, changes: &[&SentChange]) -> (Object, bool) {
        let found = self.hub.mesh.read_any(key, CausalContext::new()).await;
        let (is_read, mut object) = (found.is_ok(), found.unwrap_or_default());
        if let Some(first) = changes
            .first()
            .filter(|_| object.is_empty() && may_write(&self.grants, self.id, key))
        {
            object = self.delete_if_expired(first).await.unwrap_or_default();
        }
        (object, is_read)
    }

    /// Checks the changes of one key, and joins them up to the first that is refused. Also returns
    /// the present object.
    async fn check_key<'a>(
        &self,
        key: &'a Key,
        changes: &[&SentChange],
    ) -> Result<(CheckedKey<'a>, Object), Denial> {
        let (mut merged, mut refusal) = (Object::new(), None);
        let (mut object, is_read) = self.read_present(key, changes).await;
        // The forgery may have arrived since the dots were recorded.
        let void = self.first_void(key, changes, &object).await;
        let replica = self.id.replica(self.upload.writer);
        let (mut outcomes, mut repeated) = (Vec::new(), Object::new());
        for change in changes {
            match self.check(change, &mut object).await? {
                _ if void == Some(change.first) => refusal = refusal.or(Some(Refusal::Invalid)),
                Ok(delta) if object.version().has_writes_of(delta.version()) => {
                    repeated.join(&delta)
                }
                Ok(delta) if refusal.is_none() => match self.judge(key, [&object, &merged, &delta])
                {
                    Ok(()) => merged.join(&delta),
                    // Without the record, an update would be judged as its creation.
                    Err(_) if !is_read && unseen_dots(&delta, &object, replica) > 0 => {
                        return Err(Denial::Unavailable);
                    }
                    Err(violation) => {
                        self.violations.lock().push((change.first, violation));
                        refusal = Some(Refusal::Schema);
                    }
                },
                checked => refusal = refusal.or(checked.err()),
            }
            outcomes.push((change.first, refusal));
        }
        let renewed = Box::pin(self.renewed_parts(key, changes, [&object, &merged])).await?;
        let renewed = renewed.unwrap_or_else(|refusal| {
            let fresh = std::mem::take(&mut merged);
            let first = fresh
                .version()
                .runs()
                .find(|it| it.0 == replica)
                .map(|it| *it.1.start());
            outcomes
                .iter_mut()
                .filter(|it| Some(it.0) >= first)
                .for_each(|it| it.1 = Some(refusal));
            None
        });
        // A retry may lack a majority. It must not give its dots another content, so the member
        // writes its own copy of them again.
        if !repeated.is_empty() {
            let mut others = object.version().clone();
            others.subtract(repeated.version());
            let kept = object.delta_since(&others).unwrap_or_default();
            if kept.has_value() && kept.values().ne(repeated.values()) {
                self.correct(key, &object);
            }
            merged.join(&kept);
        }
        Ok((
            CheckedKey {
                key,
                expiring: self.if_expiring(&object, &merged),
                merged,
                renewed,
                outcomes,
            },
            object,
        ))
    }

    /// Judges each change on its own, so that the earlier changes of its key are still merged.
    fn judge(
        &self,
        key: &Key,
        [object, earlier, delta]: [&Object; 3],
    ) -> Result<(), Box<SchemaViolation>> {
        self.writer.rules_for(key).map_or(Ok(()), |rules| {
            let mut before = object.clone();
            before.join(earlier);
            rules.judge(key, [&before, delta])
        })
    }

    fn correct(&self, key: &Key, object: &Object) {
        let bytes = Some(object.encode()).filter(|it| it.len() <= OBJECT_BYTES_MAX);
        let mut all = self.corrections.lock();
        // A hostile leaf must not make the member hold a long object for each of its changes.
        let held: usize = all
            .iter()
            .flat_map(|it| &it.object)
            .map(|it| it.len())
            .sum();
        all.push(Update {
            key: key.clone(),
            id: version_id(key, object),
            object: bytes.filter(|_| held <= OBJECT_BYTES_MAX).map(Into::into),
        });
    }

    /// Returns the tombstone of a key that only looked empty. A merge would revive its values.
    /// If the leaf has renewed them before their deadline, they stay, and are returned instead.
    async fn delete_if_expired(&self, change: &SentChange) -> Option<Object> {
        let (key, change, replica) = (
            &change.key,
            change.clone(),
            self.id.replica(self.upload.writer),
        );
        let is_renewed = move |it: &Object| {
            is_renewable(it)
                && (1..it.expires_ms().unwrap_or(0)).contains(&change.wall_ms)
                && change
                    .checked(replica)
                    .is_ok_and(|delta| !delta.removed().is_disjoint(it.version()))
        };
        let delete = move |draft: &mut Draft<'_>| match expired_object(draft) {
            Some(expired) if is_renewed(expired) => Ok(expired.clone()),
            None if !draft.object().is_deleted() => Ok(Object::new()),
            // The draft has deleted the expired values, but writes nothing without an operation.
            Some(_) | None => {
                write_parts(draft, &MissedParts::default()).map(|()| draft.object().clone())
            }
        };
        let options = |timeout| Options {
            timeout,
            ..Options::level(Level::Local)
        };
        let mesh = &self.hub.mesh;
        // Each new key would wait for the replicas. The read waits only for the disk.
        if mesh.has_only_mirror(key).await {
            drop(mesh.change(key, delete, options(Duration::ZERO)).await);
            return mesh.read_any(key, CausalContext::new()).await.ok();
        }
        let deleted = mesh.change(key, delete, options(Duration::from_secs(1)));
        Some(deleted.await.ok()?.answer)
    }

    /// Returns the delta to merge for a change. `object` gains the writes that had to be looked up.
    async fn check(
        &self,
        change: &SentChange,
        object: &mut Object,
    ) -> Result<Result<Object, Refusal>, Denial> {
        let (key, replica) = (&change.key, self.id.replica(self.upload.writer));
        let delta = match change.checked(replica) {
            Ok(delta) => delta,
            refused => return Ok(refused),
        };

        if object.version().has_writes_of(delta.version()) {
            return Ok(Ok(delta));
        }
        if !may_write(&self.grants, self.id, key) || self.has_foreign_content(key, &delta).await? {
            return Ok(Err(Refusal::NotAllowed));
        }
        let is_reused = object
            .version()
            .overlaps(replica, &(change.first..=change.last));
        if is_reused || EntryId::of_key(key).is_some() && object.has_value() && delta.has_value() {
            return Ok(Err(Refusal::Invalid));
        }
        if change.wall_ms > self.wall_ms + HybridClock::DRIFT_MS_MAX {
            return Err(Denial::ClockAhead);
        }

        let latest_ms = |object: &Object| {
            object
                .hlc_max()
                .unwrap_or_default()
                .wall_ms()
                .max(self.wall_ms)
        };
        let is_ahead_of = |ms: u64| latest_ms(&delta) > ms + HybridClock::DRIFT_MS_MAX;
        // The second test visits all elements.
        if is_ahead_of(self.wall_ms) && is_ahead_of(latest_ms(object)) {
            return Ok(Err(Refusal::Invalid));
        }
        if unseen_dots(&delta, object, replica) == 0 {
            return Ok(Ok(delta));
        }
        Ok(Box::pin(self.prove_removals(change, delta, object)).await)
    }

    /// Whether a delta has the value of a file with a content that its key never had.
    async fn has_foreign_content(&self, key: &Key, delta: &Object) -> Result<bool, Denial> {
        for file in files_in(key, delta) {
            match Box::pin(may_write_value(&self.hub.mesh, self.past, key, &file)).await {
                Ok(true) => {}
                Ok(false) | Err(RequestError::Refused(ReadError::Strong { .. })) => {
                    return Ok(true);
                }
                Err(_) => return Err(Denial::Unavailable),
            }
        }
        Ok(false)
    }

    /// Applies the lifetime of the namespace by this member's clock.
    async fn set_deadline(&self, key: &Key) -> Result<(), Denial> {
        let mesh = &self.hub.mesh;
        let Some(lifetime) = mesh
            .policy(key.namespace())
            .await
            .and_then(|it| it.lifetime())
        else {
            return Ok(());
        };
        let found = mesh.read(key, CausalContext::new(), Options::level(Level::Local));
        let object = found.await.or(Err(Denial::Unavailable))?.object;
        if object.has_value() && object.expires_ms().is_none() {
            let deadline = Op::Expire {
                at_ms: self.wall_ms + lifetime.ms(),
                covers: object.version().clone(),
            };
            mesh.admitted()
                .write_best(key, deadline.into())
                .await
                .map_err(unwritten)?;
        }
        Ok(())
    }
}
