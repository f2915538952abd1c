//! The rights that a user has in the projects of others, and the changes of these rights.

use std::collections::BTreeMap;
use std::sync::Arc;

use meshwork_sync::{Grant, Key, Prefix, ReadError, Right};

use super::requests::projects_in;
use super::user::{ProjectUser, creator_of, index_key, project_key};
use crate::fleet::feeds::{Inbox, LeafHub};
use crate::mesh::{Mesh, RequestError};
use crate::values::past::VisiblePast;

/// The joined projects of a user, as they were when a request arrived.
#[derive(Clone, Debug)]
pub struct JoinedProjects {
    pub user: ProjectUser,
    /// The joined projects, and those that were handed over by or to the user, in their order.
    pub rights: Vec<ProjectRight>,
    pub past: VisiblePast,
}

/// The right of a user in a project.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProjectRight {
    pub project: String,
    pub right: Right,
    /// The subject of the owner, unless the project belongs to its creator.
    pub owner: Option<String>,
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
        let is_needed = |project: &str| {
            let whole = grant(project, Right::Read);
            need.is_none_or(|need| {
                whole.is_some_and(|it| it.allows(Right::Read, need.within.as_ref()))
            })
        };

        let is_limited = mesh.own_grants().await.is_some();
        let mut listed = Vec::new();
        if !is_limited {
            let index = mesh.read_sharing(&index_key(&user.id)).await?;
            listed.extend(projects_in(&index).filter(|it| user.may_join(it) && is_needed(it)));
        }
        let owners = mesh.handovers(user, listed.clone()).await?;

        // The creator and the owner need no invitation, and see the whole past.
        let mut rights = BTreeMap::new();
        for (project, owner) in &owners {
            let is_served = user.has_created(project) || (*owner == user.id && !is_limited);
            if is_served && is_needed(project) {
                rights.insert(project.clone(), Right::Write);
            }
        }

        listed.retain(|it| !user.has_created(it) && !rights.contains_key(it));
        for (project, membership) in mesh.project_rights(user, listed).await? {
            if let Some(((right, since_ms), keys)) = membership.zip(Prefix::parse(&project).ok()) {
                joined.past.0.push((keys, since_ms));
                rights.insert(project, right);
            }
        }

        for (project, right) in rights {
            joined.rights.push(ProjectRight {
                owner: owners.get(&project).cloned(),
                project,
                right,
            });
        }
        Ok(joined)
    }

    /// Notes a handover of the project that a user writes with the grants of its token alone.
    /// Schemas give the role `owner` by it. This asks no other node.
    pub(crate) async fn note_owner(
        &mut self,
        mesh: &Mesh,
        project: String,
    ) -> Result<(), RequestError<ReadError>> {
        let owner = mesh.project_owner(&project).await?;
        let concerns_user = owner == self.user.id || self.user.has_created(&project);
        if concerns_user && owner != creator_of(&project) {
            self.rights.push(ProjectRight {
                project,
                right: Right::Write,
                owner: Some(owner),
            });
        }
        Ok(())
    }

    pub fn grants(&self) -> impl Iterator<Item = Grant> {
        self.rights
            .iter()
            .filter_map(|it| grant(&it.project, it.right))
    }

    /// Returns the prefixes with the user's role for schemas. A project that was given away has an
    /// empty role, which hides that of the home.
    pub(crate) fn roles(&self) -> impl Iterator<Item = (String, String)> {
        let homes = self.user.homes.iter().map(|it| (it, "owner"));
        let handed = self.rights.iter().filter_map(|it| {
            if *it.owner.as_ref()? == self.user.id {
                return Some((&it.project, "owner"));
            }
            self.user
                .has_created(&it.project)
                .then_some((&it.project, ""))
        });

        let all = homes.chain(handed);
        all.map(|(prefix, role)| (prefix.clone(), role.to_owned()))
    }

    /// Whether these rights include all earlier ones.
    pub(crate) fn include(&self, earlier: &Self) -> bool {
        let is_kept = |before: &ProjectRight| {
            self.rights
                .iter()
                .any(|it| it.project == before.project && it.right >= before.right)
        };
        earlier.rights.iter().all(is_kept)
    }

    pub(crate) async fn watch(&self, mesh: &Mesh) -> ProjectWatch {
        let keys = self
            .rights
            .iter()
            .filter(|it| !self.user.has_created(&it.project))
            .map(|it| project_key(&it.project))
            .chain([index_key(&self.user.id)]);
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
