//! Finds the state that a file had at an earlier time.
//!
//! Versions count by the times of their writes, so work without a network has its own times, and
//! not that of its arrival.

use std::collections::BTreeSet;
use std::time::Duration;

use meshwork_crdt::internals::live_dots;
use meshwork_crdt::{CausalContext, Object};
use meshwork_membership::NodeId;
use meshwork_store::file_value::FileValue;
use meshwork_sync::{Key, PastVersion, ReadError};

use super::entry::{VALUE_BYTES_MAX, files_in};
use super::error::FileError;
use crate::mesh::{Mesh, Options, RequestError};
use crate::values::history::was_written_by;
use crate::{PresentValue, UndeleteError};

/// The change that returns a file to an earlier time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileRewind {
    /// The file has the same content as then, or is absent as it was.
    Stays,
    /// The file has changed since, and the history has its state with this id.
    Replace(u64),
    /// The same for a file that was deleted since.
    Restore(u64),
    /// The file was created since.
    Delete,
    /// The file has gained concurrent versions since. The finding has their contents.
    Resolve,
    /// The file has ignore patterns, and its earlier ones might send secrets. It therefore stays.
    Patterns,
    /// The history does not show the state of the file at that time, so the file stays.
    Unknown,
    /// The file was moved here from a name that the rewind does not restore, so the file stays.
    MovedIn,
}

/// The evidence of the history about one file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RewindFinding {
    /// The change that the file needs.
    pub change: FileRewind,
    /// Whether the change follows from the absence of a state, which a gap in the history would
    /// explain as well.
    pub is_inferred: bool,
    /// The time at which the wanted state was replaced, if that is before the time of the rewind. The
    /// states between were thinned out.
    pub replaced_ms: Option<u64>,
    /// The hashes of the contents to restore, of those with which a new file began, or of the
    /// concurrent versions to delete. Only for the last, empty files count.
    pub contents: Vec<[u8; 32]>,
}

impl RewindFinding {
    const fn certain(change: FileRewind, contents: Vec<[u8; 32]>) -> Self {
        Self {
            change,
            is_inferred: false,
            replaced_ms: None,
            contents,
        }
    }
}

/// The result of a search in the history of a file.
enum PastFile {
    /// The latest state that was written by the time.
    Found(PastVersion, Box<Object>),
    /// The file was deleted by the time.
    Deleted,
    /// The history has only later states.
    Absent,
}

/// Finds the change that gives a file its state at a time, in milliseconds since 1970.
///
/// # Errors
/// The file cannot be read, or the replicas with its history do not answer.
pub async fn rewind_of(mesh: &Mesh, key: &Key, at_ms: u64) -> Result<RewindFinding, FileError> {
    let since = CausalContext::new();
    let present = mesh.read_up_to(key, since, Options::default(), VALUE_BYTES_MAX);
    let present = present.await?.object;
    let is_file = !files_in(key, &present).is_empty();
    let is_old = was_written_by(&present, at_ms);
    let later = if is_old {
        later_contents(key, &present, at_ms)
    } else {
        Vec::new()
    };
    // An old version may have lost a concurrent one since, for example by an earlier rewind.
    let is_untouched = is_old && later.is_empty() && !has_replaced_writer(&present);
    if is_untouched || present.shows_value() && !is_file {
        return Ok(RewindFinding::certain(FileRewind::Stays, Vec::new()));
    }

    let mut oldest = present.clone();
    let past = mesh.state_at(key, at_ms, &mut oldest).await?;

    // A concurrent version replaces none, so the history usually lacks the state before its arrival.
    let is_exact = matches!(&past, PastFile::Found(version, state)
        if version.until_ms > at_ms && later_contents(key, state, at_ms).is_empty()
            && !live_dots(state).common(&live_dots(&present)).is_empty());
    if is_old && !is_exact {
        let change = if later.is_empty() {
            FileRewind::Stays
        } else {
            FileRewind::Resolve
        };
        return Ok(RewindFinding::certain(change, later));
    }

    let change = match &past {
        PastFile::Found(_, state) if contents_of(key, state) == contents_of(key, &present) => {
            FileRewind::Stays
        }
        PastFile::Found(version, _) if is_file => FileRewind::Replace(version.id),
        PastFile::Found(version, _) => FileRewind::Restore(version.id),
        PastFile::Deleted | PastFile::Absent if !is_file => FileRewind::Stays,
        PastFile::Absent if may_have_predecessor(&oldest) => FileRewind::Unknown,
        PastFile::Deleted | PastFile::Absent => FileRewind::Delete,
    };

    let is_found = matches!(past, PastFile::Found(..));
    let (replaced_ms, state) = match past {
        PastFile::Found(version, state) => {
            (Some(version.until_ms).filter(|it| *it <= at_ms), *state)
        }
        PastFile::Deleted | PastFile::Absent => (None, oldest),
    };
    let files = files_in(key, &state).into_iter().filter(|it| it.bytes > 0);
    Ok(RewindFinding {
        change,
        is_inferred: !is_found || replaced_ms.is_some(),
        replaced_ms,
        contents: files.map(|it| it.root).collect(),
    })
}

/// Writes a state from the history over the present value of its key. The history need not have the
/// state any more.
///
/// # Errors
/// Those of [`Mesh::undelete`].
pub async fn restore_past(mesh: &Mesh, key: &Key, past: PastVersion) -> Result<(), UndeleteError> {
    let restored = mesh.restore_version(key, past, PresentValue::IsReplaced, Options::default());
    restored.await.map(drop)
}

/// Returns the time for which a namespace keeps its history, or `None` if the node has stopped.
pub async fn history_period(mesh: &Mesh, namespace: String) -> Option<Duration> {
    mesh.call(move |node, _| node.replication().policies().history(&namespace))
        .await
}

impl Mesh {
    /// Searches for the state that a file had at a time. `oldest` becomes the first of the later states.
    async fn state_at(
        &self,
        key: &Key,
        at_ms: u64,
        oldest: &mut Object,
    ) -> Result<PastFile, FileError> {
        let (timeout, mut before_ms) = (Options::default().timeout, None);
        loop {
            let page = self.history(key, before_ms, timeout).await?;
            self.check_answered(key, page.silent).await?;

            for version in page.versions {
                if version.deleted && version.until_ms <= at_ms {
                    return Ok(PastFile::Deleted);
                }

                let state = self.whole_state(key, &version).await?;
                if was_written_by(&state, at_ms) && !files_in(key, &state).is_empty() {
                    return Ok(PastFile::Found(version, Box::new(state)));
                }
                *oldest = state;
            }

            before_ms = page.before_ms;
            if before_ms.is_none() {
                return Ok(PastFile::Absent);
            }
        }
    }

    /// Refuses a history without the answer of a server, because each file would seem to be new.
    async fn check_answered(&self, key: &Key, silent: BTreeSet<NodeId>) -> Result<(), FileError> {
        let partition = key.position().partition();
        let is_answered = self.call(move |node, _| {
            let servers = node.placement().servers();
            let mut replicas = node.placement().replicas(partition).iter();
            replicas.any(|it| !silent.contains(it) && (servers.is_empty() || servers.contains(it)))
        });
        match is_answered.await {
            Some(true) => Ok(()),
            Some(false) => Err(FileError::Read(ReadError::NotHere.into())),
            None => Err(FileError::Read(RequestError::Stopped)),
        }
    }

    /// Returns a listed state, which a listing omits if it is long.
    async fn whole_state(&self, key: &Key, listed: &PastVersion) -> Result<Object, FileError> {
        if let Some(state) = listed.object() {
            return Ok(state);
        }

        let whole = self.past_version(key, listed.id, Options::default().timeout);
        let whole = whole.await?.and_then(|it| it.object());
        whole.ok_or(FileError::Read(ReadError::NotHere.into()))
    }
}

/// Whether an earlier version may exist that no replica shows. The state names a write that never
/// arrived, or a replaced write of another node, or the earlier version has expired.
fn may_have_predecessor(state: &Object) -> bool {
    has_replaced_writer(state) || !state.removed().is_empty() || state.expires_ms().is_some()
}

/// Whether some node has written to a state, and none of its versions is left.
fn has_replaced_writer(state: &Object) -> bool {
    state.version().replicas().len() > live_dots(state).replicas().len()
}

/// Returns the hashes that only the versions after a time have in a state.
fn later_contents(key: &Key, state: &Object, at_ms: u64) -> Vec<[u8; 32]> {
    let mut earlier = BTreeSet::new();
    let mut later = BTreeSet::new();
    for (_, written, value) in state.as_register().into_iter().flat_map(|it| it.siblings()) {
        let side = if written.wall_ms() <= at_ms {
            &mut earlier
        } else {
            &mut later
        };
        side.extend(FileValue::decode(key, value).map(|it| it.root));
    }
    later.difference(&earlier).copied().collect()
}

/// Returns the hash and the executable bit of each version in a state.
fn contents_of(key: &Key, state: &Object) -> BTreeSet<([u8; 32], bool)> {
    let files = files_in(key, state).into_iter();
    files.map(|it| (it.root, it.executable)).collect()
}
