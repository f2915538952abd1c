//! Uses the directory: announces this node as a provider, and finds the providers of files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use meshwork_base::platform::blocking;
use meshwork_membership::NodeId;
use meshwork_protocol::internals::{
    FoundProvider, ProviderReport, ProviderSearch, offer_content, offer_folders, offered_contents,
    set_network, withdraw_content,
};
use meshwork_store::content::ContentId;
use meshwork_sync::Key;
use tokio::time::{Instant, sleep};

use super::tasks::{HolderTools, ServiceEvent};
use crate::mesh::Mesh;
use crate::transfer::{Contents, ProviderScope, ProviderWish};

/// The interval at which a search looks at its lookups and at the links to its providers.
const POLL_EVERY: Duration = Duration::from_millis(25);
/// The time for a resting link to wake.
const WAKES_WITHIN: Duration = Duration::from_secs(5);
/// The time after which a search gives up. Its lookups may have had to wait for others.
const SEARCH_MAX: Duration = Duration::from_secs(20);
/// Maximum number of providers whose links one search wakes.
const NEARBY_MAX: usize = 3;
const WOKEN_MAX: usize = 16;
/// The least time between two announcements of folders and of the network.
const OFFERS_APART: Duration = Duration::from_secs(1);

/// Announces the folders of this node until it stops.
pub(super) async fn offer_all(tools: HolderTools) {
    let stop = tools.contents.stopping();
    let offering = async {
        tools.withdraw_lost().await?;
        tools.follow_offers().await
    };
    stop.run_until_cancelled(offering).await;
}

/// Returns the providers of a file that are found within some time.
pub async fn file_providers(
    mesh: &Mesh,
    file: Key,
    id: ContentId,
    timeout: Duration,
) -> Option<ProviderReport> {
    let contents = mesh.running.contents.as_ref()?;
    let until = Instant::now() + timeout;

    let mut search = ProviderSearch::new(file, id.root, id.bytes);
    loop {
        search = advance(mesh, contents, search).await?;
        if search.report().is_complete || Instant::now() >= until {
            return Some(search.report().clone());
        }
        sleep(POLL_EVERY).await;
    }
}

async fn advance(
    mesh: &Mesh,
    contents: &Contents,
    mut search: ProviderSearch,
) -> Option<ProviderSearch> {
    let network = contents.network_tag();
    let advanced = mesh.call(move |node, clock| {
        set_network(node, clock.now, network);
        search.advance(node, clock.now);
        search
    });
    advanced.await
}

impl HolderTools {
    /// Withdraws the contents that have left the disk while the node was not running.
    async fn withdraw_lost(&self) -> Option<()> {
        let mesh = self.mesh.upgrade()?;
        let offered = mesh.call(|node, _| offered_contents(node)).await?;
        drop(mesh);

        for (root, bytes) in offered {
            let id = ContentId { root, bytes };
            let store = Arc::clone(self.contents.store());
            if !blocking(move || store.has_whole(id)).await.ok()? {
                self.clone().withdraw(id).await;
            }
        }
        Some(())
    }

    async fn follow_offers(&self) -> Option<()> {
        let mut namespaces = self.contents.kept().follow();
        let mut folders = self.contents.follow_folders();
        // A laptop that has moved to another network connects with members anew.
        let mut members = self.contents.follow_members();

        let mut announced = None;
        loop {
            let present = (
                self.contents.offered_prefixes(),
                self.contents.network_tag(),
            );
            if announced.as_ref() != Some(&present) {
                let (prefixes, network) = announced.insert(present).clone();
                let mesh = self.mesh.upgrade()?;
                let offered = mesh.call(move |node, clock| {
                    set_network(node, clock.now, network);
                    offer_folders(node, clock.now, &prefixes);
                });
                offered.await?;
            }

            tokio::select! {
                changed = namespaces.changed() => changed.ok()?,
                changed = folders.changed() => changed.ok()?,
                changed = members.changed() => changed.ok()?,
            }
            sleep(OFFERS_APART).await;
        }
    }

    pub(super) async fn offer(self, file: Key, id: ContentId) -> ServiceEvent {
        let network = self.contents.network_tag();
        if let Some(mesh) = self.mesh.upgrade() {
            let offered = mesh.call(move |node, clock| {
                set_network(node, clock.now, network);
                offer_content(node, clock.now, file, id.root, id.bytes);
            });
            offered.await;
        }
        ServiceEvent::Served
    }

    pub(super) async fn withdraw(self, id: ContentId) -> ServiceEvent {
        if let Some(mesh) = self.mesh.upgrade() {
            mesh.call(move |node, clock| withdraw_content(node, clock.now, id.root))
                .await;
        }
        ServiceEvent::Served
    }

    /// Looks up the providers of a file, and reports each of them as soon as its link is awake.
    pub(super) async fn connect_providers(self, wish: ProviderWish) -> ServiceEvent {
        tokio::select! {
            _ = self.report_providers(&wish) => {}
            () = wish.found.closed() => {}
            () = sleep(SEARCH_MAX) => {}
        }
        ServiceEvent::Served
    }

    async fn report_providers(&self, wish: &ProviderWish) -> Option<()> {
        let mut search = ProviderSearch::new(wish.file.clone(), wish.id.root, wish.id.bytes);
        let mut woken = BTreeSet::new();
        let mut waking: BTreeMap<NodeId, (FoundProvider, Instant)> = BTreeMap::new();

        loop {
            let mesh = self.mesh.upgrade()?;
            search = advance(&mesh, &self.contents, search).await?;
            for provider in wanted(search.report(), wish.scope, &mut woken) {
                waking.insert(provider.id, (provider, Instant::now() + WAKES_WITHIN));
                mesh.call(move |node, clock| node.wake(clock.now, provider.id))
                    .await?;
            }
            // The wait must not keep the node running.
            drop(mesh);

            let awake = waking.extract_if(.., |id, _| self.contents.is_connected(*id));
            for (_, (provider, _)) in Vec::from_iter(awake) {
                wish.found.send(provider).await.ok()?;
            }

            waking.retain(|_, (_, until)| Instant::now() < *until);
            if waking.is_empty() && search.report().is_complete {
                return Some(());
            }
            sleep(POLL_EVERY).await;
        }
    }
}

/// Returns the providers whose links are to be woken next, and adds them to the `woken` ones.
fn wanted(
    report: &ProviderReport,
    scope: ProviderScope,
    woken: &mut BTreeSet<NodeId>,
) -> Vec<FoundProvider> {
    let woken_max = match scope {
        ProviderScope::Nearby => NEARBY_MAX,
        ProviderScope::Anywhere => WOKEN_MAX,
    };

    let providers = report.providers.iter().copied();
    providers
        .filter(|it| it.is_nearby || scope == ProviderScope::Anywhere)
        .filter(|it| woken.len() < woken_max && woken.insert(it.id))
        .collect()
}
