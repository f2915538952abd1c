//! Watches of strong keys.

use std::collections::VecDeque;
use std::time::Duration;

use meshwork_sync::{Key, Prefix};

use super::handle::{STRONG_TIMEOUT, StrongFailure, unexpected};
use super::{Changes, Finding, Query, Revision, StrongDone, StrongRequest};
use crate::mesh::{Mesh, RequestError};

/// A watch of the strong keys under one prefix, which reports all changes in their order and
/// without gaps.
///
/// It continues when the group changes its leader. Dropping it ends the watch.
///
/// ```no_run
/// # use meshwork_node as meshwork;
/// # async fn example(mesh: meshwork::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// use meshwork::strong::StrongEvent;
///
/// let services = mesh.strong("services")?;
/// let (revision, found) = services.list("mail/", None).await?;
/// let mut watch = services.watch_after("mail/", revision);
/// while let Some(event) = watch.next().await {
///     match event {
///         StrongEvent::Changed { revision, keys } => println!("{keys:?} changed at {revision:?}"),
///         StrongEvent::Missed { .. } => println!("too much has happened: list again"),
///         _ => {}
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct StrongWatch {
    mesh: Mesh,
    prefix: Prefix,
    /// All changes up to this revision have been requested.
    upto: Revision,
    /// Changes that have arrived and not been returned yet.
    changes: VecDeque<(Revision, Vec<Key>)>,
}

/// A change under a watched prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum StrongEvent {
    /// One transaction wrote or deleted these keys. Read them to get their present values.
    Changed {
        /// The revision of the change, which is later than that of the previous event. A watch
        /// [after it](super::StrongNamespace::watch_after) reports the following changes.
        revision: Revision,
        /// The keys, in the order in which the transaction changed them.
        keys: Vec<Key>,
    },
    /// Some changes were skipped, because the group remembers only the latest 65,000 or so, and an
    /// answer has limited space.
    ///
    /// Read all keys again that matter. These reads include all skipped changes, and the watch
    /// reports every change after this revision.
    Missed {
        /// The revision from which the watch continues.
        revision: Revision,
    },
}

/// The timeout of each request for changes.
const WATCH: Duration = meshwork_sync::Silence::of_secs(30);

impl StrongWatch {
    pub(super) const fn new(mesh: Mesh, prefix: Prefix, upto: Revision) -> Self {
        Self {
            mesh,
            prefix,
            upto,
            changes: VecDeque::new(),
        }
    }

    /// Waits for the next change.
    ///
    /// Returns `None` when the node has stopped. While the group is unreachable the method waits,
    /// and then continues without a gap. Dropping the future loses no change.
    pub async fn next(&mut self) -> Option<StrongEvent> {
        loop {
            if let Some((revision, keys)) = self.changes.pop_front() {
                return Some(StrongEvent::Changed { revision, keys });
            }
            match self.ask().await {
                Ok(Some(changes)) => self.take(changes),
                Ok(None) => match revision(&self.mesh, STRONG_TIMEOUT).await {
                    Ok(revision) => {
                        self.upto = revision;
                        return Some(StrongEvent::Missed { revision });
                    }
                    Err(RequestError::Stopped) => return None,
                    Err(RequestError::Refused(_) | RequestError::Group(_)) => {}
                },
                Err(RequestError::Stopped) => return None,
                Err(RequestError::Refused(error) | RequestError::Group(error)) => {
                    tracing::trace!(%error, "changes are requested again");
                }
            }
        }
    }

    /// Returns the revision up to which all changes have been returned.
    ///
    /// A watch after it continues at the same place.
    #[must_use]
    pub fn revision(&self) -> Revision {
        let next = self.changes.front();
        next.map_or(self.upto, |(next, _)| Revision(next.0.saturating_sub(1)))
    }

    async fn ask(&self) -> Result<Option<Changes>, StrongFailure> {
        let request = StrongRequest::Changes(self.prefix.clone(), self.upto);
        let StrongDone::Changes(changes) = self.mesh.ask_strong(request, WATCH).await? else {
            return Err(unexpected());
        };
        Ok(changes)
    }

    fn take(&mut self, Changes { keys, upto }: Changes) {
        for (at, key) in keys {
            match self.changes.back_mut() {
                Some((revision, keys)) if *revision == at => keys.push(key),
                _ => self.changes.push_back((at, vec![key])),
            }
        }
        self.upto = upto;
    }
}

/// Returns the revision of the group at a moment during this call.
pub(super) async fn revision(mesh: &Mesh, timeout: Duration) -> Result<Revision, StrongFailure> {
    let found = mesh.find_strong(Query::Get(Vec::new()), timeout).await?;
    let Finding::Got { revision, .. } = found else {
        return Err(unexpected());
    };
    Ok(revision)
}
