//! The members that a fetch asks for a content.
//!
//! If all members are connected, a fetch asks all of them. Otherwise it begins with the likely
//! holders, and looks up providers in the directory: the nearby ones of a large content at once, and
//! any others if no likely holder has the content.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use meshwork_membership::NodeId;
use meshwork_protocol::internals::{ANNOUNCED_BYTES_MIN, FoundProvider};
use meshwork_store::content::ContentId;
use meshwork_sync::Key;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{Contents, FetchedFile, HolderErrand};

/// The sources of one fetch.
#[derive(Debug)]
pub(super) struct FetchSources {
    contents: Contents,
    id: ContentId,
    /// The file whose providers can be looked up. `None` if all members are connected.
    file: Option<Key>,
    /// The ranked holders, the writer, and the providers that were found.
    pub(super) likely: BTreeSet<NodeId>,
    /// The providers in this node's network.
    nearby: BTreeSet<NodeId>,
    /// The scope and the start of the latest lookup.
    looked_up: Option<(ProviderScope, Instant)>,
    /// The connected providers of the running lookup.
    found: Option<mpsc::Receiver<FoundProvider>>,
}

/// The providers that a fetch needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProviderScope {
    /// Those in this node's network, which spare its uplink.
    Nearby,
    Anywhere,
}

/// The wish of a fetch for providers. The lookup ends when either end of the channel is dropped.
#[derive(Debug)]
pub(crate) struct ProviderWish {
    pub(crate) file: Key,
    pub(crate) id: ContentId,
    pub(crate) scope: ProviderScope,
    pub(crate) found: mpsc::Sender<FoundProvider>,
}

/// The time for the likely holders to answer, and for nearby providers to be found.
pub(super) const HEAD_START: Duration = Duration::from_secs(1);
/// The time after which a fetch without a holder repeats its lookup.
const LOOKUPS_APART: Duration = Duration::from_secs(10);

impl FetchSources {
    pub(super) fn new(contents: Contents, id: ContentId, file: Option<&Arc<FetchedFile>>) -> Self {
        let file = file.filter(|it| it.may_be_unconnected);
        Self {
            contents,
            id,
            file: file.map(|it| it.key.clone()),
            likely: BTreeSet::new(),
            nearby: BTreeSet::new(),
            looked_up: None,
            found: None,
        }
    }

    /// Returns the connected members to ask, the likely ones first.
    pub(super) fn to_ask(&self, connected: Vec<NodeId>) -> Vec<NodeId> {
        let (mut asked, mut others): (Vec<NodeId>, Vec<NodeId>) = connected
            .into_iter()
            .partition(|it| self.likely.contains(it));

        if !self.is_wide() {
            // A neighbour may have cached a small file, for which no record exists.
            let is_much_nearer =
                |it: &NodeId| asked.iter().any(|far| self.contents.prefers(*it, *far));
            others.retain(is_much_nearer);
        }
        asked.append(&mut others);
        asked
    }

    /// Begins to look for nearby providers, if the content is large and this has not happened yet.
    pub(super) fn look_nearby(&mut self) {
        if self.looked_up.is_none() && self.id.bytes >= ANNOUNCED_BYTES_MIN {
            self.look_up(ProviderScope::Nearby);
        }
    }

    /// Begins to look for all providers, unless this has just happened. Returns whether it has begun.
    pub(super) fn widen(&mut self) -> bool {
        let is_recent = |(_, at): (ProviderScope, Instant)| at.elapsed() < LOOKUPS_APART;
        let is_running = self.found.is_some();
        let has_result = self.is_wide() && (is_running || self.looked_up.is_some_and(is_recent));

        let is_due = self.file.is_some() && !has_result;
        if is_due {
            self.look_up(ProviderScope::Anywhere);
        }
        is_due
    }

    fn look_up(&mut self, scope: ProviderScope) {
        let Some(file) = self.file.clone() else {
            return;
        };
        let (found, receiver) = mpsc::channel(1);
        let wish = ProviderWish {
            file,
            id: self.id,
            scope,
            found,
        };

        // If too many errands wait, the lookup ends at once.
        drop(
            self.contents
                .0
                .errands
                .try_send(HolderErrand::Providers(wish)),
        );
        self.looked_up = Some((scope, Instant::now()));
        self.found = Some(receiver);
    }

    /// Waits until a provider is connected, or the lookup has ended. It is safe to cancel this.
    pub(super) async fn changed(&mut self) {
        let Some(found) = &mut self.found else {
            return std::future::pending().await;
        };
        let Some(provider) = found.recv().await else {
            self.found = None;
            return;
        };

        self.likely.insert(provider.id);
        if provider.is_nearby {
            self.nearby.insert(provider.id);
        }
    }

    /// Whether all connected members are asked.
    fn is_wide(&self) -> bool {
        self.file.is_none() || matches!(self.looked_up, Some((ProviderScope::Anywhere, _)))
    }

    /// Whether further sources may appear.
    pub(super) fn is_open(&self) -> bool {
        !self.is_wide() || self.found.is_some()
    }

    /// Whether a nearby provider may be found in a moment.
    pub(super) fn awaits_nearby(&self) -> bool {
        let is_fresh = |(scope, at): (ProviderScope, Instant)| {
            scope == ProviderScope::Nearby && at.elapsed() < HEAD_START
        };
        self.found.is_some() && self.nearby.is_empty() && self.looked_up.is_some_and(is_fresh)
    }

    /// Whether a member is a much better source than another one.
    pub(super) fn prefers(&self, peer: NodeId, other: NodeId) -> bool {
        match (self.nearby.contains(&peer), self.nearby.contains(&other)) {
            (true, false) => true,
            (false, true) => false,
            (true, true) | (false, false) => self.contents.prefers(peer, other),
        }
    }
}
