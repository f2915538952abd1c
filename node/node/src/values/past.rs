//! The part of the history that a client may see: a member of a project sees no state that was
//! superseded before it joined.
//!
//! Replicas date superseded states by the median of the members' clocks, and a membership is dated
//! in the same way. The timestamps of clients play no part.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "internal")]

use std::time::Duration;

use futures::{StreamExt, stream};
use meshwork_crdt::CausalContext;
use meshwork_sync::{HistoryPage, Key, PastVersion, Prefix, ReadError};

use super::history::{UndeleteError, WantedVersion};
use crate::mesh::{Mesh, Options, RequestError};

/// The prefixes with a hidden past, each with its end in milliseconds since 1970.
#[derive(Clone, Debug, Default)]
pub struct VisiblePast(pub(crate) Vec<(Prefix, u64)>);

const READS_AT_ONCE: usize = 16;

impl VisiblePast {
    pub const fn is_whole(&self) -> bool {
        self.0.is_empty()
    }

    fn since_ms(&self, key: &Key) -> Option<u64> {
        self.0.iter().find(|it| it.0.covers(key)).map(|it| it.1)
    }

    fn shows(&self, key: &Key, until_ms: u64) -> bool {
        self.since_ms(key).is_none_or(|since| since < until_ms)
    }

    pub async fn history(
        &self,
        mesh: &Mesh,
        key: &Key,
        before_ms: Option<u64>,
        timeout: Duration,
    ) -> Result<HistoryPage, RequestError<ReadError>> {
        let mut page = mesh.history(key, before_ms, self.patience(timeout)).await?;
        page.versions.retain(|it| self.shows(key, it.until_ms));
        page.before_ms.take_if(|it| !self.shows(key, *it));
        Ok(page)
    }

    /// A replica that was away dates a state too late, and the earliest date counts. A client must
    /// therefore not cut off the answers of the other replicas.
    fn patience(&self, timeout: Duration) -> Duration {
        match self.is_whole() {
            true => timeout,
            false => Options::default().timeout,
        }
    }

    pub async fn version(
        &self,
        mesh: &Mesh,
        key: &Key,
        id: u64,
        timeout: Duration,
    ) -> Result<PastVersion, UndeleteError> {
        let found = mesh.past_version(key, id, self.patience(timeout)).await?;
        let found = found.filter(|it| self.shows(key, it.until_ms));
        found.ok_or(UndeleteError::NotFound { silent: Vec::new() })
    }

    pub async fn deleted_keys(
        &self,
        mesh: &Mesh,
        prefix: &Prefix,
        mut after: Option<Vec<u8>>,
        timeout: Duration,
    ) -> Result<HistoryPage, RequestError<ReadError>> {
        loop {
            let mut page = mesh.deleted_keys(prefix.clone(), after, timeout).await?;
            if self.is_whole() {
                return Ok(page);
            }
            page.deleted.retain(|it| {
                Key::new(&prefix.namespace, &it.name).is_ok_and(|key| self.shows(&key, it.at_ms))
            });
            // The end of a page is the name of a key, which may be a hidden one.
            match (page.after.take(), page.deleted.last()) {
                (Some(end), None) => after = Some(end.into_vec()),
                (end, last) => {
                    page.after = end.and(last).map(|it| it.name.clone().into());
                    return Ok(page);
                }
            }
        }
    }

    /// Returns the state that a restore may write. An earlier time stands for the first visible one.
    pub async fn restorable(
        &self,
        mesh: &Mesh,
        key: &Key,
        mut wanted: WantedVersion,
    ) -> Result<WantedVersion, UndeleteError> {
        let Some(since_ms) = self.since_ms(key) else {
            return Ok(wanted);
        };
        if let WantedVersion::At(at_ms) = &mut wanted {
            *at_ms = since_ms.max(*at_ms);
        }
        let found = mesh
            .find_version(key, wanted, Options::default().timeout)
            .await?;
        match self.shows(key, found.until_ms) {
            true => Ok(WantedVersion::Id(found.id)),
            false => Err(UndeleteError::NotFound { silent: Vec::new() }),
        }
    }

    /// Whether one of these changed keys may have been deleted in the hidden past. A client can
    /// invent an early cursor, so it then gets the present keys instead of the changes.
    pub async fn hides_any(&self, mesh: &Mesh, mut keys: Vec<Key>) -> bool {
        keys.retain(|key| self.since_ms(key).is_some());
        let hidden = stream::iter(keys).map(|key| self.hides(mesh, key));
        hidden.buffered(READS_AT_ONCE).any(std::future::ready).await
    }

    async fn hides(&self, mesh: &Mesh, key: Key) -> bool {
        let options = Options::default();
        let found = mesh.read(&key, CausalContext::new(), options).await;
        if found.is_ok_and(|it| it.object.shows_value()) {
            return false;
        }
        let past = self.history(mesh, &key, None, options.timeout).await;
        past.unwrap_or_default().versions.is_empty()
    }
}
