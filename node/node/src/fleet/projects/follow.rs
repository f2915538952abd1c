//! The rights that a user has in the projects of others, and the changes of these rights.

use std::sync::Arc;

use meshwork_sync::{Grant, Key, Prefix, ReadError, Right};

use super::requests::projects_in;
use super::user::{ProjectUser, project_key};
use crate::fleet::feeds::{Inbox, LeafHub};
use crate::mesh::{Mesh, RequestError};
use crate::values::past::VisiblePast;

/// The joined projects of a user, as they were when a request arrived.
#[derive(Clone, Debug)]
pub struct JoinedProjects {
    pub user: ProjectUser,
    /// The prefix of each project, with the user's right.
    pub rights: Vec<(String, Right)>,
    pub past: VisiblePast,
}

/// A subscription to the records on which some [`JoinedProjects`] depend.
pub(crate) struct ProjectWatch {
    hub: Option<Arc<LeafHub>>,
    records: Vec<Prefix>,
    inbox: Arc<Inbox>,
}

impl JoinedProjects {
    /// Reads all projects of a user, or only the project that covers a `need`.
    pub async fn read(
        mesh: &Mesh,
        user: &ProjectUser,
        need: Option<&Grant>,
    ) -> Result<Self, RequestError<ReadError>> {
        let mut joined = Self {
            user: user.clone(),
            rights: Vec::new(),
            past: VisiblePast::default(),
        };
        if mesh.own_grants().await.is_some() {
            return Ok(joined);
        }
        let index = mesh.read_sharing(&user.index_key()).await?;
        let is_needed = |project: &str| {
            let whole = grant(project, Right::Read);
            need.is_none_or(|need| {
                whole.is_some_and(|it| it.allows(Right::Read, need.within.as_ref()))
            })
        };
        let projects = projects_in(&index)
            .filter(|it| user.may_join(it) && is_needed(it))
            .collect();
        for (project, membership) in mesh.project_rights(user, projects).await? {
            if let Some(((right, since_ms), keys)) = membership.zip(Prefix::parse(&project).ok()) {
                joined.past.0.push((keys, since_ms));
                joined.rights.push((project, right));
            }
        }
        Ok(joined)
    }

    pub fn grants(&self) -> impl Iterator<Item = Grant> {
        self.rights
            .iter()
            .filter_map(|(project, right)| grant(project, *right))
    }

    /// Whether these rights include all earlier ones.
    pub(crate) fn include(&self, earlier: &Self) -> bool {
        let is_kept = |(project, right): &(String, Right)| {
            self.rights
                .iter()
                .any(|it| it.0 == *project && it.1 >= *right)
        };
        earlier.rights.iter().all(is_kept)
    }

    pub(crate) async fn watch(&self, mesh: &Mesh) -> ProjectWatch {
        let keys = self
            .rights
            .iter()
            .map(|it| project_key(&it.0))
            .chain([self.user.index_key()]);
        ProjectWatch::new(mesh, keys.collect()).await
    }
}

impl ProjectWatch {
    pub(crate) async fn new(mesh: &Mesh, keys: Vec<Key>) -> Self {
        let watch = Self {
            hub: LeafHub::of(mesh),
            records: keys.iter().map(Prefix::from).collect(),
            inbox: Arc::default(),
        };
        if let Some(hub) = &watch.hub {
            for record in &watch.records {
                hub.subscribe(record, watch.number(), &watch.inbox).await;
            }
        }
        watch
    }

    pub(crate) async fn changed(&self) {
        self.inbox.arrived.notified().await;
        self.inbox.news.lock().0.clear();
    }

    /// Distinguishes the subscribers of one record.
    fn number(&self) -> u64 {
        Arc::as_ptr(&self.inbox).addr() as u64
    }
}

impl Drop for ProjectWatch {
    fn drop(&mut self) {
        if let Some(hub) = &self.hub {
            self.records
                .iter()
                .for_each(|it| hub.unsubscribe(it, self.number()));
        }
    }
}

fn grant(project: &str, right: Right) -> Option<Grant> {
    let within = Some(Prefix::parse(project).ok()?);
    Some(Grant { right, within })
}
