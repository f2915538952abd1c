//! Finds the state that a file had at an earlier time.
//!
//! Versions count by the times of their writes, so work without a network has its own times, and
//! not that of its arrival.

use std::collections::BTreeSet;
use std::time::Duration;

use meshwork_crdt::{CausalContext, Object};
use meshwork_membership::NodeId;
use meshwork_sync::{Key, PastVersion, ReadError};

use super::entry::{VALUE_BYTES_MAX, files_in};
use super::error::FileError;
use crate::mesh::{Mesh, Options, RequestError};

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
}

/// Returns the change that gives a file its state at a time, in milliseconds since 1970.
///
/// # Errors
/// The file cannot be read, or the replicas with its history do not answer.
pub async fn rewind_of(mesh: &Mesh, key: &Key, at_ms: u64) -> Result<FileRewind, FileError> {
    let since = CausalContext::new();
    let present = mesh.read_up_to(key, since, Options::default(), VALUE_BYTES_MAX);
    let present = present.await?.object;
    let is_file = !files_in(key, &present).is_empty();
    if was_written_by(&present, at_ms) || present.shows_value() && !is_file {
        return Ok(FileRewind::Stays);
    }

    Ok(match mesh.state_at(key, at_ms).await? {
        None if is_file => FileRewind::Delete,
        None => FileRewind::Stays,
        Some((_, past)) if contents_of(key, &past) == contents_of(key, &present) => {
            FileRewind::Stays
        }
        Some((id, _)) if is_file => FileRewind::Replace(id),
        Some((id, _)) => FileRewind::Restore(id),
    })
}

/// Returns the time for which a namespace keeps its history, or `None` if the node has stopped.
pub async fn history_period(mesh: &Mesh, namespace: String) -> Option<Duration> {
    mesh.call(move |node, _| node.replication().policies().history(&namespace))
        .await
}

impl Mesh {
    /// Returns the superseded state that a file had at a time, with its id.
    async fn state_at(&self, key: &Key, at_ms: u64) -> Result<Option<(u64, Object)>, FileError> {
        let (timeout, mut before_ms) = (Options::default().timeout, None);
        loop {
            let page = self.history(key, before_ms, timeout).await?;
            self.check_answered(key, page.silent).await?;

            for version in page.versions {
                if version.deleted && version.until_ms <= at_ms {
                    return Ok(None);
                }
                let state = self.whole_state(key, &version).await?;
                if was_written_by(&state, at_ms) && !files_in(key, &state).is_empty() {
                    return Ok(Some((version.id, state)));
                }
            }

            before_ms = page.before_ms;
            if before_ms.is_none() {
                return Ok(None);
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

/// Whether a state has a version that was written by a time.
fn was_written_by(state: &Object, at_ms: u64) -> bool {
    let register = state.as_register();
    register.is_some_and(|it| it.siblings().any(|(_, hlc, _)| hlc.wall_ms() <= at_ms))
}

/// Returns the hash and the executable bit of each version in a state.
fn contents_of(key: &Key, state: &Object) -> BTreeSet<([u8; 32], bool)> {
    let files = files_in(key, state).into_iter();
    files.map(|it| (it.root, it.executable)).collect()
}
