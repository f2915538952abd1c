//! The owners of projects.
//!
//! A project belongs to its creator unless a record of the replication engine names another home.
//! Every node has these records, and quotas and erasures follow them too. An owner's rights depend
//! on no invitation, so no removal can take them away.

use std::collections::BTreeMap;

use meshwork_sync::ReadError;
use meshwork_sync::internals::{hand_over, project_owners};

use super::requests::ShareProject;
use super::user::{ProjectUser, creator_of, home_of, user_of};
use crate::mesh::{Mesh, RequestError};

impl Mesh {
    /// Returns the subject of the owner of a project.
    pub(crate) async fn project_owner(
        &self,
        project: &str,
    ) -> Result<String, RequestError<ReadError>> {
        let project = project.to_owned();
        let owner = self.call(move |node, _| {
            let owners = project_owners(node.replication().policies());
            let home = owners.home_of(&project);
            home.map_or_else(|| creator_of(&project), user_of)
        });
        owner.await.ok_or(RequestError::Stopped)
    }

    /// Returns the owner of each handed-over project that a user has created, owns or has `joined`.
    pub(super) async fn handovers(
        &self,
        user: &ProjectUser,
        joined: Vec<String>,
    ) -> Result<BTreeMap<String, String>, RequestError<ReadError>> {
        let homes = user.homes.clone();
        let found = self.call(move |node, _| {
            let owners = project_owners(node.replication().policies());
            let given = homes.iter().flat_map(|it| owners.given_by(it));
            let received = homes.iter().flat_map(|it| owners.received_by(it));

            let projects = given.chain(received).chain(&joined);
            projects
                .filter_map(|it| Some((it.clone(), user_of(owners.home_of(it)?))))
                .collect()
        });
        found.await.ok_or(RequestError::Stopped)
    }

    /// Gives a project to the user with this subject, on all nodes.
    pub(super) async fn set_project_owner(
        &self,
        project: &str,
        user: &str,
    ) -> Result<(), ShareProject> {
        let home = home_of(project, user).ok_or(ShareProject::NoProject)?;
        let project = project.to_owned();

        let handed = self
            .call(move |node, _| hand_over(node.replication_mut().administer(), &project, &home));
        let handed = handed.await;
        Ok(handed.ok_or(ShareProject::Write(RequestError::Stopped))??)
    }
}
