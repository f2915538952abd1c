//! The views that a node keeps: one for each namespace that it mirrors as a whole and whose settings
//! define a view.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use meshwork_base::internals::tasks::{spawn, spawn_blocking};
use meshwork_base::locked::Locked;
use meshwork_base::platform::{distinct_name, namespace_of_name};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::definition::ViewDefinition;
use super::error::QueryError;
use super::file::{is_view, memory_path, remove};
use super::follow::ViewFeed;
use super::local::LocalView;
use super::reader::TIMEOUT;
use super::scan::Scanner;
use super::serve::serve_all;
use crate::mesh::Mesh;

/// The views of a node, by namespace.
#[derive(Debug, Default)]
pub(super) struct NodeViews {
    views: Locked<BTreeMap<String, Arc<LocalView>>>,
    /// Reports that views have begun or ended.
    changed: Notify,
    scanner: OnceLock<Scanner>,
}

/// Begins and ends the views of a node when its settings change.
#[derive(Debug)]
struct ViewKeeper {
    mesh: Mesh,
    folder: PathBuf,
    views: Arc<NodeViews>,
    running: BTreeMap<String, RunningView>,
}

#[derive(Debug)]
struct RunningView {
    view: Arc<LocalView>,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

/// The folder of the views in the data folder.
const FOLDER: &str = "views";
const ENDING: &str = ".db";

impl NodeViews {
    pub(super) fn of(mesh: &Mesh) -> Arc<Self> {
        mesh.running.extensions.get("")
    }

    /// Returns the scans of this node. A simulated node has none.
    pub(super) fn scanner(&self) -> Result<&Scanner, QueryError> {
        self.scanner.get().ok_or(QueryError::Disconnected)
    }

    pub(super) fn find(&self, namespace: &str) -> Option<Arc<LocalView>> {
        self.views.lock().get(namespace).cloned()
    }

    /// Waits until a view with another definition has ended, so that it answers no further query.
    pub(super) async fn replaced(&self, namespace: &str, definition: &ViewDefinition) {
        let changed = self.changed.notified();
        if self
            .find(namespace)
            .is_some_and(|view| view.definition != *definition)
        {
            timeout_at(Instant::now() + TIMEOUT, changed)
                .await
                .unwrap_or_default();
        }
    }

    /// Returns the view of a namespace. If its definition is new on this node, this waits until the
    /// view has begun.
    pub(super) async fn begun(
        &self,
        mesh: &Mesh,
        namespace: &str,
        patience: Duration,
    ) -> Option<Arc<LocalView>> {
        let until = Instant::now() + patience;
        loop {
            let changed = self.changed.notified();
            if let Some(view) = self.find(namespace) {
                return Some(view);
            }
            if !definitions(mesh).await?.contains_key(namespace) {
                return None;
            }
            timeout_at(until, changed).await.ok()?;
        }
    }
}

/// Keeps the views of a node until it stops, and answers the queries of other members.
///
/// `show` returns the values of a key as the HTTP API shows them.
pub(crate) fn start(mesh: &Mesh) {
    let Some(folder) = mesh.running.folder() else {
        return;
    };
    let mut keeper = ViewKeeper {
        mesh: mesh.in_background(),
        folder: folder.join(FOLDER),
        views: NodeViews::of(mesh),
        running: BTreeMap::new(),
    };
    keeper.views.scanner.get_or_init(Scanner::new);
    let (task, stop) = (mesh.running.background.begin(), mesh.running.stop.clone());
    let requests = mesh.running.net.as_ref();
    let requests = requests.and_then(|net| net.take_query_requests());
    spawn(async move {
        let mesh = keeper.mesh.clone();
        let serve = async {
            match requests {
                Some(requests) => serve_all(mesh, requests).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = task.is_over() => {}
            () = stop.cancelled() => {}
            () = keeper.run() => {}
            () = serve => {}
        }
        keeper.end().await;
        drop(task);
    });
}

impl ViewKeeper {
    async fn run(&mut self) {
        let Some(mut changes) = self.mesh.setting_changes().await else {
            return;
        };
        self.clean().await;
        loop {
            changes.borrow_and_update();
            let Some(wanted) = definitions(&self.mesh).await else {
                return;
            };
            self.adapt(wanted).await;
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Ends the views that are not wanted any more or have another definition, and begins the
    /// others.
    async fn adapt(&mut self, wanted: BTreeMap<String, ViewDefinition>) {
        let ends = |(namespace, running): (&String, &RunningView)| {
            let is_same = wanted.get(namespace) == Some(&running.view.definition);
            (!is_same).then(|| namespace.clone())
        };
        let over: Vec<String> = self.running.iter().filter_map(ends).collect();
        for namespace in over {
            let Some(running) = self.running.remove(&namespace) else {
                continue;
            };
            self.views.views.lock().remove(&namespace);
            let view = running.end().await;
            if !wanted.contains_key(&namespace)
                && let Err(error) = view.remove().await
            {
                tracing::warn!(%namespace, %error, "the file of an SQL view was not deleted");
            }
        }
        for (namespace, definition) in wanted {
            if !self.running.contains_key(&namespace) {
                let running = self.begin(&namespace, definition);
                self.running.insert(namespace, running);
            }
        }
        let names: Vec<String> = self.running.keys().cloned().collect();
        let announce = self
            .mesh
            .call(move |node, clock| node.announce_views(clock.now, &names));
        // If the node has stopped, there is nothing to announce.
        announce.await.unwrap_or_default();
    }

    fn begin(&self, namespace: &str, definition: ViewDefinition) -> RunningView {
        let path = match self.mesh.running.is_encrypted() {
            true => memory_path(&self.mesh.running.unused_name()),
            false => self.folder.join(distinct_name(namespace) + ENDING),
        };
        let view = Arc::new(LocalView::new(namespace.to_owned(), definition, path));
        let mut views = self.views.views.lock();
        views.insert(namespace.to_owned(), Arc::clone(&view));
        drop(views);
        self.views.changed.notify_waiters();
        let feed = ViewFeed {
            mesh: self.mesh.clone(),
            view: Arc::clone(&view),
        };
        let stop = CancellationToken::new();
        let stopped = stop.clone().cancelled_owned();
        let task = spawn(async move {
            tokio::select! {
                () = stopped => {}
                () = feed.run() => {}
                () = feed.view.erase_remains() => {}
            }
            feed.view.close().await;
        });
        RunningView { view, stop, task }
    }

    /// Deletes the files of views that have ended while the node was down. Their rows would be
    /// outdated.
    async fn clean(&self) {
        let wanted = definitions(&self.mesh).await.unwrap_or_default();
        let folder = self.folder.clone();
        let clean = spawn_blocking(move || {
            for (namespace, path) in views_in(&folder) {
                if !wanted.contains_key(&namespace)
                    && let Err(error) = remove(&path)
                {
                    tracing::warn!(%namespace, %error, "the file of an old SQL view remains");
                }
            }
        });
        if let Err(error) = clean.await {
            tracing::error!(%error, "looking for old SQL views has failed");
        }
    }

    async fn end(&mut self) {
        self.views.views.lock().clear();
        for running in self.running.values() {
            running.stop.cancel();
        }
        for running in std::mem::take(&mut self.running).into_values() {
            running.end().await;
        }
    }
}

impl RunningView {
    /// Ends the task, and returns the view with its file closed.
    async fn end(self) -> Arc<LocalView> {
        self.stop.cancel();
        if let Err(error) = self.task.await {
            tracing::error!(%error, "an SQL view has ended in a panic");
        }
        self.view
    }
}

/// Returns the definitions of the views that this node has to keep, or `None` if the node has
/// stopped.
async fn definitions(mesh: &Mesh) -> Option<BTreeMap<String, ViewDefinition>> {
    let defined = mesh.call(|node, _| {
        let replication = node.replication();
        let defined = replication.policies().views();
        let here = defined.filter(|(name, _)| replication.mirror_state(name).is_some());
        let here = here.map(|(name, definition)| (name.to_owned(), definition.to_vec()));
        here.collect::<Vec<_>>()
    });
    let defined = defined.await?.into_iter();
    let defined = defined.filter_map(|(namespace, definition)| {
        let read = ViewDefinition::decode(&definition);
        if read.is_none() {
            tracing::warn!(%namespace, "only a later release can keep this SQL view");
        }
        Some((namespace, read?))
    });
    Some(defined.collect())
}

/// Returns the views in a folder. Other files in it belong to the user.
fn views_in(folder: &Path) -> Vec<(String, PathBuf)> {
    let files = fs::read_dir(folder).into_iter().flatten().flatten();
    let views = files.filter_map(|file| {
        let path = file.path();
        let namespace = namespace_of_name(path.file_name()?.to_str()?.strip_suffix(ENDING)?);
        is_view(&path, &namespace).then_some((namespace, path))
    });
    views.collect()
}
