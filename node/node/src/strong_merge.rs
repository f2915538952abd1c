//! Merges a backup into a strong group that may be in use.
//!
//! In the group that made the backup, only the keys of applications and the limits of queues are
//! written. Any other group first moves its counters ahead, and takes over the jobs and sagas last,
//! so that they find the keys on which they depend. Every step can be repeated.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "internal")]

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join_all;
use meshwork_base::wall_clock;
use meshwork_protocol::EPOCH_NAMESPACE;
use meshwork_strong::RESTORES;
use meshwork_strong::internals::{marks_of, sequences_in};
use meshwork_sync::{Key, Terms};

use crate::mesh::{Mesh, RequestError};
use crate::queues::QueueError;
use crate::queues::restore::{JobNumbers, saved_jobs};
use crate::sagas::restore::{SavedSaga, saved_sagas};
use crate::strong::ordinary::{ONCE, QUEUES, SAGAS};
use crate::strong::records::{committed, put, unchanged};
use crate::strong::restores::{RestoreCursor, RestoredPart, STEP_TIMEOUT, cursors_after, decimal};
use crate::strong::{
    Backup, Branch, Finding, Outcome, Owner, Query, Refusal, Request, Revision, StrongError,
    StrongFailure, Transaction, ids, once, unexpected,
};

/// A merge of one backup.
#[derive(Debug)]
pub struct StrongMerge<'a> {
    mesh: &'a Mesh,
    backup: &'a Backup,
    mode: StrongMergeMode,
    report: MergedStrong,
}

/// The treatment of keys that differ from the backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StrongMergeMode {
    /// Existing keys keep their values.
    #[default]
    Add,
    /// Keys get the values of the backup.
    Replace,
    /// Nothing changes. The answer lists the keys that `replace` would write.
    DryRun,
}

/// The result of merging a backup into the strong group.
#[derive(Debug, Default, serde::Serialize, serde::Deserialize)]
#[cfg_attr(feature = "schemas", derive(schemars::JsonSchema))]
pub struct MergedStrong {
    /// The number of written keys. A job, a pack of jobs and a saga each count as one key.
    pub restored: usize,
    /// The number of keys that kept their values.
    pub same: usize,
    /// In a dry run, the keys that would be written. With `add`, the keys that keep another value
    /// than the backup has.
    pub names: Vec<String>,
    /// The keys and other parts that were not restored, each with the reason.
    pub left_out: BTreeMap<String, String>,
}

/// The rule by which a saved key is merged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MergeRule {
    /// A key of an application, or the limit of a queue: the mode decides.
    ByMode,
    /// The record of a schedule: a present one stays.
    IfAbsent,
    /// A cursor, or the mark of a worker number: the greater number stays.
    Greater,
    /// A slot of [`Mesh::once`]: the names of both stay.
    Union,
    /// A record of jobs, sagas or the acceptors of claims, which is never written by itself.
    Never,
}

/// Number of keys in a transaction. Each takes two of its 128 steps.
const KEYS_AT_ONCE: usize = 64;
/// Size of the values above which a transaction is split, in bytes.
const BYTES_AT_ONCE: usize = 256 << 10;

impl<'a> StrongMerge<'a> {
    pub fn new(mesh: &'a Mesh, backup: &'a Backup, mode: StrongMergeMode) -> Self {
        Self {
            mesh,
            backup,
            mode,
            report: MergedStrong::default(),
        }
    }

    /// Restores only the namespaces and the keys of applications.
    pub async fn keys_only(mut self) -> Result<MergedStrong, StrongFailure> {
        if self.mode == StrongMergeMode::Add
            && self.has_lost_nothing(&self.mesh.strong_state_with(|_| false).await?)
        {
            return Ok(self.report);
        }
        for (key, _) in &self.backup.keys {
            if MergeRule::of(key) != MergeRule::ByMode {
                self.leave_out(
                    key.namespace(),
                    "its records come back only with the whole backup",
                );
            }
        }
        self.create_namespaces(&BTreeSet::new()).await?;
        self.write_saved(&[MergeRule::ByMode]).await?;
        Ok(self.report)
    }

    /// Restores everything, from a backup that was made at this time.
    pub async fn all(mut self, saved_ms: u64) -> Result<MergedStrong, QueueError> {
        let mut present = self.mesh.strong_state().await?;
        let is_own = present.group == self.backup.group;
        if self.mode == StrongMergeMode::Add && self.has_lost_nothing(&present) {
            return Ok(self.report);
        }
        let is_safe = self.has_lost_nothing(&present)
            || self.mode == StrongMergeMode::DryRun
            || self.advance(&present, saved_ms).await?;
        self.create_namespaces(&present.namespaces).await?;
        self.write_saved(&[MergeRule::ByMode]).await?;
        if !is_own && is_safe {
            self.write_saved(&[MergeRule::IfAbsent, MergeRule::Greater, MergeRule::Union])
                .await?;
            // Only a state after the advance shows all queues that have issued low numbers.
            drop(present);
            present = self.mesh.strong_state().await?;
            self.restore_jobs(&present).await?;
            self.restore_sagas(&present).await?;
        }
        if is_safe && !self.has_lost_nothing(&present) {
            self.list_sequences(&present).await?;
        }
        Ok(self.report)
    }

    /// Whether the group has had all keys of the backup, so that the absent ones were deleted. A
    /// group that was resumed from an old copy of its folder can be behind its own backup.
    fn has_lost_nothing(&self, present: &Backup) -> bool {
        present.group == self.backup.group && present.revision >= self.backup.revision
    }

    /// Records that the group has all jobs and sagas of the backup, which has replaced its state.
    pub async fn note_replaced(&mut self) -> Result<(), StrongFailure> {
        self.write_own(RESTORES, &cursors_after(self.backup)).await
    }

    /// Moves all counters ahead, once for each backup. Returns `false` if a voter is too old.
    async fn advance(&mut self, present: &Backup, saved_ms: u64) -> Result<bool, StrongFailure> {
        let Self { mesh, backup, .. } = *self;
        let mut cursor = RestoreCursor::open(mesh, backup.group, RestoredPart::Numbers).await?;
        let saved_marks = marks_of(&sequences_in(backup));
        if cursor.next > backup.revision.0 {
            // A restore by an earlier release has recorded no marks.
            self.write_own(RESTORES, &saved_marks).await?;
            return Ok(true);
        }
        let older = mesh.call(|node, _| node.voter_before(Terms::V5)).await;
        if let Some(name) = older.ok_or(RequestError::Stopped)? {
            let part = match refusal(self.replace().await)? {
                Ok(()) => "the margin of sequences and fencing tokens",
                Err(_) => "sequences, fencing tokens, jobs and sagas",
            };
            let why = format!(
                "the voter {name} runs an earlier release, so numbers may repeat. Upgrade it, and restore again"
            );
            self.leave_out(part, why);
            return Ok(false);
        }
        let now_ms = wall_clock::now_ms();
        let floor = backup.floor(present.revision, (saved_ms, now_ms));
        let own_marks = marks_of(&sequences_in(present));
        self.write_own(RESTORES, &saved_marks).await?;
        self.write_own(RESTORES, &own_marks).await?;
        // A jump also records the numbers that clients have drawn since `present`.
        let older = mesh.call(|node, _| node.voter_before(Terms::V6)).await;
        self.act(match older {
            Some(None) if !own_marks.is_empty() => Request::Jump { floor },
            _ => Request::Advance { floor },
        })
        .await?;
        if backup.namespaces.contains(ids::NAMESPACE) {
            self.write_own(ids::NAMESPACE, &ids::marks_beyond(backup, now_ms))
                .await?;
        }
        cursor
            .pass(backup.revision.0, Transaction::default())
            .await?;
        Ok(true)
    }

    /// Replaces the state of a blank group, which voters of all releases can do.
    async fn replace(&mut self) -> Result<(), StrongFailure> {
        let mut upload = self.mesh.restore_strong().await?;
        upload.push(&self.backup.encode()).await?;
        upload.finish().await?;
        self.note_replaced().await
    }

    async fn create_namespaces(&mut self, present: &BTreeSet<String>) -> Result<(), StrongFailure> {
        for name in self.backup.namespaces.difference(present) {
            if name == EPOCH_NAMESPACE || self.mode == StrongMergeMode::DryRun {
                continue;
            }
            let namespace = name.clone();
            if let Err(why) = refusal(self.act(Request::Create { namespace }).await)? {
                self.leave_out(format!("{name}/"), why);
            }
        }
        Ok(())
    }

    async fn write_saved(&mut self, rules: &[MergeRule]) -> Result<(), StrongFailure> {
        let mut keys = Vec::new();
        for (key, found) in &self.backup.keys {
            let is_refused = self
                .report
                .left_out
                .contains_key(&format!("{}/", key.namespace()));
            if rules.contains(&MergeRule::of(key)) && !is_refused {
                keys.push((key, &*found.value));
            }
        }
        self.write(&keys).await
    }

    async fn write_own(
        &mut self,
        namespace: &str,
        keys: &[(Key, Vec<u8>)],
    ) -> Result<(), StrongFailure> {
        if !keys.is_empty() {
            let namespace = namespace.to_owned();
            self.act(Request::Create { namespace }).await?;
        }
        let keys: Vec<_> = keys.iter().map(|(key, value)| (key, &**value)).collect();
        self.write(&keys).await
    }

    /// Writes keys in batches. A batch that fails is halved, until its cause is a single key.
    async fn write(&mut self, keys: &[(&Key, &[u8])]) -> Result<(), StrongFailure> {
        let mut batches: Vec<_> = keys.chunks(KEYS_AT_ONCE).rev().collect();
        while let Some(batch) = batches.pop() {
            let bytes: usize = batch.iter().map(|(_, value)| value.len()).sum();
            let written = match batch.len() == 1 || bytes <= BYTES_AT_ONCE {
                true => refusal(self.write_batch(batch).await)?,
                false => Ok(false),
            };
            match (written, batch) {
                (Ok(true), _) => {}
                (Err(why), [(key, _)]) => self.leave_out(key, why),
                _ => batches.extend(batch.chunks(batch.len().div_ceil(2)).rev()),
            }
        }
        Ok(())
    }

    /// Returns `false` if a client has changed one of the keys meanwhile.
    async fn write_batch(&mut self, batch: &[(&Key, &[u8])]) -> Result<bool, StrongFailure> {
        let read = Query::Get(batch.iter().map(|(key, _)| (*key).clone()).collect());
        let Finding::Got { found, .. } = self.mesh.find_strong(read, STEP_TIMEOUT).await? else {
            return Err(unexpected());
        };
        let (mut change, mut written, mut same) = (Transaction::default(), Vec::new(), 0);
        let mut differing = Vec::new();
        for (&(key, saved), present) in batch.iter().zip(found) {
            let rule = MergeRule::of(key);
            let is_kept = (rule, self.mode) == (MergeRule::ByMode, StrongMergeMode::Add);
            if is_kept && present.as_ref().is_some_and(|it| it.value != saved) {
                differing.push(key.to_string());
            }
            let (since, value) = match present {
                None => (Revision(0), Some(saved.to_vec())),
                Some(it) => (it.revision, rule.merge(self.mode, saved, &it.value)),
            };
            let Some(value) = value else {
                same += usize::from(rule == MergeRule::ByMode);
                continue;
            };
            // A replacement has no condition, so that a busy key cannot delay it without end.
            if (rule, self.mode) != (MergeRule::ByMode, StrongMergeMode::Replace) {
                change.conditions.push(unchanged(key.clone(), since));
            }
            change.then.push(put(key, value, Owner::Nobody));
            written.extend((rule == MergeRule::ByMode).then_some(key));
        }
        if !change.then.is_empty() && self.mode != StrongMergeMode::DryRun {
            let (branch, ..) = committed(self.act(Request::Transact(change)).await?)?;
            if branch == Branch::Otherwise {
                return Ok(false);
            }
        }
        self.report.same += same;
        self.report.names.extend(differing);
        written.into_iter().for_each(|key| self.count(key));
        Ok(true)
    }

    async fn restore_jobs(&mut self, present: &Backup) -> Result<(), QueueError> {
        let queued = saved_jobs(present);
        for (name, mut jobs) in saved_jobs(self.backup) {
            let Ok(queue) = self.mesh.queue(name) else {
                self.leave_out(format!("the queue {name}"), "its name is invalid");
                continue;
            };
            let part = RestoredPart::Queue(name.as_bytes());
            let mut cursor = RestoreCursor::open(self.mesh, self.backup.group, part).await?;
            let last = queued.get(name).and_then(|jobs| jobs.last());
            let has_others = last.is_some_and(|job| job.number >= cursor.next.max(1));
            let has_drawn = present
                .sequences
                .contains_key(&Key::new(QUEUES, name.as_bytes())?);
            let numbers = if has_others || has_drawn {
                JobNumbers::New
            } else {
                JobNumbers::Saved
            };
            // Earlier releases restored jobs without a cursor.
            jobs.retain(|job| {
                value_in(present, job.key).is_none_or(|it| it != job.value && job.number > 0)
            });
            loop {
                let (_, left) = jobs.split_at(jobs.partition_point(|job| job.number < cursor.next));
                if left.is_empty() || self.mode == StrongMergeMode::DryRun {
                    left.iter().for_each(|job| self.count(job.key));
                    break;
                }
                match queue.restore_some(left, numbers, &mut cursor).await {
                    Ok(count) => self.report.restored += count,
                    Err(QueueError::Request(error))
                        if refusal::<()>(Err(error.clone())).is_err() =>
                    {
                        return Err(error.into());
                    }
                    Err(why) => {
                        self.leave_out(format!("jobs of the queue {name}"), why);
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    async fn restore_sagas(&mut self, present: &Backup) -> Result<(), StrongFailure> {
        let mut cursor =
            RestoreCursor::open(self.mesh, self.backup.group, RestoredPart::Sagas).await?;
        for SavedSaga {
            key,
            begun,
            mut change,
        } in saved_sagas(self.backup)
        {
            if self.mode == StrongMergeMode::DryRun {
                if begun >= cursor.next && value_in(present, &key).is_none() {
                    self.count(&key);
                }
                continue;
            }
            while begun >= cursor.next {
                let before = cursor.next;
                match refusal(cursor.pass(begun, change.clone()).await)? {
                    Ok(true) => self.report.restored += usize::from(!change.then.is_empty()),
                    // A newer saga has this name, and stays.
                    Ok(false) if cursor.next == before => change = Transaction::default(),
                    Ok(false) => {}
                    // The cursor stays, so that the restore can continue when there is room.
                    Err(why @ Refusal::Full(_)) => {
                        self.leave_out("sagas", why);
                        return Ok(());
                    }
                    Err(why) => {
                        self.leave_out(&key, why);
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    /// Draws once from each missing sequence, because a backup lists only sequences that were used.
    async fn list_sequences(&mut self, present: &Backup) -> Result<(), StrongFailure> {
        let mut missing: Vec<_> = self.backup.sequences.keys().cloned().collect();
        missing.retain(|it| {
            self.mode != StrongMergeMode::DryRun && !present.sequences.contains_key(it)
        });
        for sequences in missing.chunks(KEYS_AT_ONCE) {
            let draw = |sequence| self.act(Request::Draw { sequence, count: 1 });
            let draws: Vec<_> = sequences.iter().cloned().map(draw).collect();
            if let Err(why) = refusal(try_join_all(draws).await)? {
                self.leave_out("some sequences", why);
            }
        }
        Ok(())
    }

    async fn act(&self, request: Request) -> Result<Outcome, StrongFailure> {
        self.mesh
            .admitted()
            .act_strong(None, request, STEP_TIMEOUT)
            .await
    }

    fn count(&mut self, key: &Key) {
        self.report.restored += 1;
        if self.mode == StrongMergeMode::DryRun {
            self.report.names.push(key.to_string());
        }
    }

    fn leave_out(&mut self, part: impl ToString, why: impl ToString) {
        self.report
            .left_out
            .insert(part.to_string(), why.to_string());
    }
}

impl MergeRule {
    fn of(key: &Key) -> Self {
        let record = key.name().split(|byte| *byte == b'/').nth(1);
        match (key.namespace(), record) {
            (QUEUES, Some(b"max")) => Self::ByMode,
            (QUEUES, Some(b"clock" | b"schedule")) => Self::IfAbsent,
            (QUEUES | SAGAS | EPOCH_NAMESPACE, _) => Self::Never,
            (RESTORES | ids::NAMESPACE, _) => Self::Greater,
            (ONCE, _) => Self::Union,
            _ => Self::ByMode,
        }
    }

    /// Returns the new value of an existing key, or `None` if the key stays as it is.
    fn merge(self, mode: StrongMergeMode, saved: &[u8], present: &[u8]) -> Option<Vec<u8>> {
        let merged = match self {
            Self::ByMode => (mode != StrongMergeMode::Add).then(|| saved.to_vec()),
            Self::Greater => (decimal(saved) > decimal(present)).then(|| saved.to_vec()),
            Self::Union => once::join_slots(saved, present),
            Self::IfAbsent | Self::Never => None,
        };
        merged.filter(|merged| merged != present)
    }
}

/// Separates a refusal, which concerns one step, from the failures that end the merge.
fn refusal<T>(result: Result<T, StrongFailure>) -> Result<Result<T, Refusal>, StrongFailure> {
    match result {
        Err(RequestError::Refused(StrongError::Refused(why)))
            if !matches!(why, Refusal::SessionExpired { .. }) =>
        {
            Ok(Err(why))
        }
        result => result.map(Ok),
    }
}

fn value_in<'a>(backup: &'a Backup, key: &Key) -> Option<&'a [u8]> {
    let at = backup.keys.binary_search_by(|(it, _)| it.cmp(key)).ok()?;
    Some(&backup.keys.get(at)?.1.value)
}
