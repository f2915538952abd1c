//! Deleted and overwritten values, which can be listed, restored and purged.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use meshwork_crdt::{ApplyOp, Draft, Kind, Object, Op};
use meshwork_sync::{
    Config, Expires, HistoryOf, HistoryPage, Key, Lifetime, PastVersion, Prefix, ReadError,
    WriteError,
};
use serde_bytes::ByteBuf;

use crate::driver::NodeRequest;
use crate::mesh::{Mesh, Options, RequestError};
use crate::{ChangeError, NodeId};

/// How to treat the present value of a key when an earlier one is restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PresentValue {
    /// Keep the present value, and refuse to restore with [`UndeleteError::HasValue`].
    Stays,
    /// Replace the present value. It becomes a superseded value that can be restored as well.
    ///
    /// Any value but a register is first deleted by a write of its own, so the key is briefly
    /// empty, and stays so if the restoration fails.
    IsReplaced,
}

/// A superseded state of a key that is to be restored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WantedVersion {
    /// The latest superseded state.
    #[default]
    Latest,
    /// The state with this [`PastVersion::id`].
    Id(u64),
    /// The state that the key had at this time, in milliseconds since 1970. If that of a register was
    /// thinned out, the latest earlier state takes its place.
    At(u64),
}

/// The result of restoring a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undeleted {
    /// The [`PastVersion::id`] of the restored state.
    pub id: u64,
    /// The time at which this state was superseded, in milliseconds since 1970.
    pub until_ms: u64,
    /// The number of replicas that are known to have the restored value, as in
    /// [`Written::acknowledged`](meshwork_sync::Written::acknowledged).
    pub acknowledged: usize,
}

/// A value could not be restored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum UndeleteError {
    /// No replica that answered has such a value.
    #[error("{}", nothing_kept(silent))]
    NotFound {
        /// Replicas that did not answer, and may have the value.
        silent: Vec<NodeId>,
    },
    /// The key has a value, which would be overwritten. Pass [`PresentValue::IsReplaced`] to allow
    /// this.
    #[error("the key has a value, which would be overwritten")]
    HasValue,
    /// This release cannot write a value of this kind, or a number of this size.
    #[error("this release cannot write a value of this type, or a number this large")]
    Unwritable,
    /// The superseded values could not be read.
    #[error(transparent)]
    Read(#[from] RequestError<ReadError>),
    /// The restored value was not written, or not acknowledged in time.
    #[error(transparent)]
    Write(#[from] RequestError<WriteError>),
    /// The value is a file, and no reachable member has its content. Nothing has changed.
    #[error(
        "no reachable member has the content of this version, which a full disk may have deleted: try again when all members are online, or restore the file from a backup"
    )]
    NoContent,
}

fn nothing_kept(silent: &[NodeId]) -> String {
    match silent.len() {
        0 => "no replica keeps an earlier value of this key".to_owned(),
        silent => format!(
            "no replica that answered keeps an earlier value of this key; {silent} did not answer"
        ),
    }
}

/// Maximum size of one write in bytes, well below the limit of a request.
const WRITE_BYTES_MAX: usize = 8 << 20;

/// The history takes at most this fraction of the free disk space.
const ROOM_PART: u64 = 16;

/// Lowers the limit for superseded values if the disk has little free space.
pub(crate) fn fit(config: &mut Config, folder: &Path) {
    // If the free space is unknown, the fixed limit applies.
    let free = meshwork_base::platform::available_space(folder).unwrap_or(u64::MAX);
    config.history_bytes_max = config.history_bytes_max.min(free / ROOM_PART);
}

impl Mesh {
    /// Returns the superseded values of a key, the latest first.
    ///
    /// Replicas keep them for 30 days, unless the namespace has another setting. Pass
    /// [`HistoryPage::before_ms`] of one page as `before_ms` to get the next. Replicas that did not
    /// answer within `timeout` are listed in [`HistoryPage::silent`], and may have further values.
    ///
    /// # Errors
    /// [`ReadError`]. Strong keys have no history.
    pub async fn history(
        &self,
        key: &Key,
        before_ms: Option<u64>,
        timeout: Duration,
    ) -> Result<HistoryPage, RequestError<ReadError>> {
        let (key, before_ms) = (key.clone(), before_ms.unwrap_or(u64::MAX));
        let of = HistoryOf::Key { key, before_ms };
        self.ask_history(of, timeout).await
    }

    /// Returns one superseded value of a key by its id, or `None` if no replica that answered has
    /// it.
    ///
    /// In contrast to [`history`](Self::history), the result also contains long values.
    ///
    /// # Errors
    /// The same as for [`history`](Self::history).
    pub async fn past_version(
        &self,
        key: &Key,
        id: u64,
        timeout: Duration,
    ) -> Result<Option<PastVersion>, RequestError<ReadError>> {
        let key = key.clone();
        let page = self.ask_history(HistoryOf::Version { key, id }, timeout);
        Ok(page.await?.versions.pop())
    }

    /// Returns the deleted keys under a prefix that can be restored, in the order of their names.
    ///
    /// Pass [`HistoryPage::after`] of one page as `after` to get the next. A page may be empty
    /// although further ones are not.
    ///
    /// # Errors
    /// The same as for [`history`](Self::history).
    pub async fn deleted_keys(
        &self,
        prefix: Prefix,
        after: Option<Vec<u8>>,
        timeout: Duration,
    ) -> Result<HistoryPage, RequestError<ReadError>> {
        let after = after.map(ByteBuf::from);
        let of = HistoryOf::Deleted { prefix, after };
        self.ask_history(of, timeout).await
    }

    /// Deletes the superseded values of a key for good on all replicas that answer.
    ///
    /// The present value stays. Replicas in [`HistoryPage::silent`] still have the superseded ones,
    /// so purge again when they are reachable. Synced folders delete the earlier versions of a file
    /// from their trashes within an hour.
    ///
    /// # Errors
    /// The same as for [`history`](Self::history).
    pub async fn purge_history(
        &self,
        key: &Key,
        timeout: Duration,
    ) -> Result<HistoryPage, RequestError<ReadError>> {
        let page = self.drop_history(key, timeout).await?;
        Box::pin(self.note_purge(key)).await;
        Ok(page)
    }

    /// Purges the history, and leaves the trashes of synced folders alone.
    pub(crate) async fn drop_history(
        &self,
        key: &Key,
        timeout: Duration,
    ) -> Result<HistoryPage, RequestError<ReadError>> {
        Box::pin(self.release_history(key, timeout / 4)).await;
        let key = key.clone();
        self.ask_history(HistoryOf::Purge { key }, timeout).await
    }

    /// Restores a deleted or overwritten value as a new write, with all concurrent values that the
    /// key had.
    ///
    /// `present` decides whether this may overwrite a present value, which can then be restored in
    /// the same way. If the value had a deadline, the restored one has the same deadline.
    ///
    /// # Errors
    /// [`UndeleteError`].
    pub async fn undelete(
        &self,
        key: &Key,
        wanted: WantedVersion,
        present: PresentValue,
        options: Options,
    ) -> Result<Undeleted, UndeleteError> {
        let version = self.find_version(key, wanted, options.timeout).await?;
        self.restore_version(key, version, present, options).await
    }

    /// Writes a superseded state again.
    pub(crate) async fn restore_version(
        &self,
        key: &Key,
        version: PastVersion,
        present: PresentValue,
        options: Options,
    ) -> Result<Undeleted, UndeleteError> {
        let object = version.object().ok_or(UndeleteError::Unwritable)?;
        let mut ops = object.rewrite_merged().ok_or(UndeleteError::Unwritable)?;
        let expires = expires_again(&object);
        let references = self.renew_references(key, &mut ops);
        for reference in &references {
            if !Box::pin(self.is_rightful(key, reference.root)).await {
                return Err(UndeleteError::NoContent);
            }
        }
        let held = self.refer_at_quorum(key, &references, options).await?;
        // With the new references, a member that confirms a content also keeps it.
        if !Box::pin(self.has_contents(key, &object)).await {
            self.withdraw_references(key, &references, options).await;
            held.settle();
            return Err(UndeleteError::NoContent);
        }
        if present == PresentValue::IsReplaced {
            self.delete_for_history(key, options).await?;
        }
        let mut acknowledged = usize::MAX;
        for (number, ops) in Draft::divide(ops, WRITE_BYTES_MAX).into_iter().enumerate() {
            let is_first = number == 0;
            let write = move |draft: &mut Draft<'_>| {
                if is_first && draft.object().shows_value() {
                    if present == PresentValue::Stays {
                        return Ok(false);
                    }
                    draft.apply(&Op::Delete)?;
                }
                for op in &ops {
                    draft.apply_beside(op)?;
                }
                Ok::<bool, ApplyOp>(true)
            };
            let change = self.change_until(key, write, expires, options).await;
            let written = change.map_err(|error| match error {
                ChangeError::Refused(error) => error,
                ChangeError::Unacknowledged { error, .. } => error.into(),
                ChangeError::Key(_) => unreachable!("the key was checked when it was made"),
            })?;
            if !written.answer {
                self.withdraw_references(key, &references, options).await;
                held.settle();
                return Err(UndeleteError::HasValue);
            }
            let by_now = written.written.map_or(0, |written| written.acknowledged);
            acknowledged = acknowledged.min(by_now);
        }
        held.settle();
        Ok(Undeleted {
            id: version.id,
            until_ms: version.until_ms,
            acknowledged,
        })
    }

    /// Deletes a value that the history keeps only once an hour if it is edited.
    async fn delete_for_history(
        &self,
        key: &Key,
        options: Options,
    ) -> Result<(), RequestError<WriteError>> {
        let delete = |draft: &mut Draft<'_>| {
            let object = draft.object();
            let has_parts = object
                .shown_values()
                .any(|it| !matches!(it.kind(), Kind::Register | Kind::Fenced));
            match has_parts {
                true => draft.apply(&Op::Delete).map(drop),
                false => Ok(()),
            }
        };
        match self.change(key, delete, options).await {
            Err(ChangeError::Refused(error)) if error != WriteError::NotHere.into() => Err(error),
            // After an unacknowledged deletion, the restored value still has to follow.
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Finds the wanted state, and fetches its object.
    pub(super) async fn find_version(
        &self,
        key: &Key,
        wanted: WantedVersion,
        timeout: Duration,
    ) -> Result<PastVersion, UndeleteError> {
        let page = match wanted {
            WantedVersion::Latest => self.history(key, None, timeout).await?,
            WantedVersion::At(at_ms) => self.history_at(key, at_ms, timeout).await?,
            WantedVersion::Id(id) => {
                let key = key.clone();
                let of = HistoryOf::Version { key, id };
                self.ask_history(of, timeout).await?
            }
        };

        let first = page.versions.into_iter().next();
        let found = self.with_object(key, first, timeout).await?;
        let silent = page.silent.into_iter().collect();
        found.ok_or(UndeleteError::NotFound { silent })
    }

    /// Returns a page with at most one state: that of the key at a time. If this state was thinned
    /// out, the one before takes its place, because a later one may be the mistake to undo.
    async fn history_at(
        &self,
        key: &Key,
        at_ms: u64,
        timeout: Duration,
    ) -> Result<HistoryPage, RequestError<ReadError>> {
        let mut page = self.history(key, None, timeout).await?;
        let mut ended_after = None;
        let ended_before = loop {
            let later = page.versions.partition_point(|it| it.until_ms > at_ms);
            ended_after = page.versions.drain(..later).next_back().or(ended_after);
            if !page.versions.is_empty() || page.before_ms.is_none() {
                break page.versions.drain(..).next();
            }
            page = self.history(key, page.before_ms, timeout).await?;
        };

        let found = match self.with_object(key, ended_after, timeout).await? {
            Some(found) if is_written_after(&found, at_ms) => ended_before.filter(|it| !it.deleted),
            found => found,
        };
        page.versions.extend(found);
        Ok(page)
    }

    /// Completes a listed state, which lacks its object if that is long.
    async fn with_object(
        &self,
        key: &Key,
        listed: Option<PastVersion>,
        timeout: Duration,
    ) -> Result<Option<PastVersion>, RequestError<ReadError>> {
        match listed {
            Some(listed) if listed.object.is_empty() => {
                self.past_version(key, listed.id, timeout).await
            }
            whole => Ok(whole),
        }
    }

    async fn ask_history(
        &self,
        of: HistoryOf,
        timeout: Duration,
    ) -> Result<HistoryPage, RequestError<ReadError>> {
        let asked = self.ask_patiently(timeout, |timeout, answer| NodeRequest::History {
            of: of.clone(),
            timeout,
            answer,
        });
        Ok(asked.await.ok_or(RequestError::Stopped)??)
    }
}

/// Whether a state is known to have begun after a time. Only registers record when they were written.
fn is_written_after(version: &PastVersion, at_ms: u64) -> bool {
    let state = version.object().unwrap_or_default();
    let has_value = state.as_register().is_some_and(|it| it.latest().is_some());
    has_value && !was_written_by(&state, at_ms)
}

/// Whether a state has a version that was written by a time.
pub(crate) fn was_written_by(state: &Object, at_ms: u64) -> bool {
    let register = state.as_register();
    register.is_some_and(|it| it.siblings().any(|(_, hlc, _)| hlc.wall_ms() <= at_ms))
}

/// Returns the deadline of the restored value: that of the object, or none.
fn expires_again(object: &Object) -> Expires {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.unwrap_or_default();
    let left = object.expires_ms().map(Duration::from_millis);
    let left = left.and_then(|at| Lifetime::new(at.saturating_sub(now)).ok());
    left.map_or(Expires::Never, Expires::After)
}
