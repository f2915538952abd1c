//! The requests with which users invite, join and remove each other.

use futures::future::try_join_all;
use meshwork_crdt::{CausalContext, Object, Op};
use meshwork_leaf_core::printable;
use meshwork_sync::{Expires, Key, KeyChange, Level, ReadError, Right, WorkFunction, WriteError};
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::record::{InvitationFact, ProjectInvitation, ProjectRecord, VALID_MS};
use super::user::{ProjectUser, project_key, root_of};
use crate::mesh::{Mesh, Options, RequestError};
use crate::planted::{NodeBug, planted};

/// The requests of one user about one project. A change returns the level that it has reached.
#[derive(Debug)]
pub struct ProjectRequests<'a> {
    mesh: &'a Mesh,
    user: &'a ProjectUser,
    project: &'a str,
    record: ProjectRecord,
    wall_ms: u64,
    /// The requests at one node take turns, so that limits and single uses are exact there.
    _turns: [OwnedMutexGuard<()>; 2],
}

/// A request about a project has failed. Only [`Self::Write`] may have changed anything.
#[derive(Debug, thiserror::Error)]
pub enum ShareProject {
    #[error(
        "this is no project below a prefix that the user may share: write it as projects/@OWNER/ID/, with up to 64 letters, digits, - and _ in the id"
    )]
    NoProject,
    #[error("only the owner of the project may do this")]
    NotOwner,
    #[error("the user is not a member of the project, as far as this node knows")]
    NoMember,
    #[error("the invitation is unknown, used, withdrawn or expired")]
    NoInvitation,
    #[error("a project can have {INVITATIONS_MAX} members and open invitations: remove some")]
    TooManyMembers,
    #[error("a user can join {JOINED_MAX} projects: leave some")]
    TooManyProjects,
    #[error(transparent)]
    Read(#[from] RequestError<ReadError>),
    #[error(transparent)]
    Write(#[from] RequestError<WriteError>),
}

const INVITATIONS_MAX: usize = 100;
/// Each socket and query of a user reads this many records at most.
const JOINED_MAX: usize = 100;

impl<'a> ProjectRequests<'a> {
    pub async fn begin(
        mesh: &'a Mesh,
        user: &'a ProjectUser,
        project: &'a str,
    ) -> Result<Self, ShareProject> {
        user.may_join(project)
            .then_some(())
            .ok_or(ShareProject::NoProject)?;
        let key = project_key(project);
        let turn = |key: &Key| {
            mesh.running
                .extensions
                .get::<Mutex<()>>(&key.to_string())
                .lock_owned()
        };
        let _turns = [turn(&user.index_key()).await, turn(&key).await];
        let record = ProjectRecord::of(&mesh.read_sharing(&key).await?);
        let wall_ms = mesh.call(|_, clock| clock.wall_ms).await;
        let wall_ms = wall_ms.ok_or(ShareProject::Read(RequestError::Stopped))?;
        Ok(Self {
            mesh,
            user,
            project,
            record,
            wall_ms,
            _turns,
        })
    }

    /// Returns the accepted invitations, and to the owner also the open ones.
    pub fn list(self) -> Result<Vec<ProjectInvitation>, ShareProject> {
        let is_owner = self.user.owns(self.project);
        if !is_owner && self.record.right_of(&self.user.id).is_none() {
            return Err(ShareProject::NoMember);
        }
        let mut all = self.record.invitations;
        all.retain(|it| it.is_accepted() || (is_owner && it.is_open(self.wall_ms)));
        Ok(all)
    }

    /// Returns the accepted and the open invitations of any project.
    pub async fn list_for_admin(
        mesh: &Mesh,
        project: &str,
    ) -> Result<Vec<ProjectInvitation>, ShareProject> {
        root_of(project).ok_or(ShareProject::NoProject)?;
        let wall_ms = mesh
            .call(|_, clock| clock.wall_ms)
            .await
            .unwrap_or_default();
        let mut all =
            ProjectRecord::of(&mesh.read_sharing(&project_key(project)).await?).invitations;
        all.retain(|it| it.is_accepted() || it.is_open(wall_ms));
        Ok(all)
    }

    /// Issues an invitation with a new random secret. Returns its id and its deadline.
    pub async fn invite(self, secret: &[u8], right: Right) -> Result<(String, u64), ShareProject> {
        self.check_owner()?;
        let (all, mut ops) = (&self.record.invitations, Vec::new());
        // An expired invitation stays until its room is needed: its acceptance may be in transit.
        if all.len() >= INVITATIONS_MAX {
            let unused = all
                .iter()
                .find(|it| !it.is_accepted() && !it.is_open(self.wall_ms));
            ops.extend(unused.ok_or(ShareProject::TooManyMembers)?.removal());
        }
        let (id, expires_ms) = (id_of(secret), self.wall_ms.saturating_add(VALID_MS));
        ops.push(Op::Insert(InvitationFact::Issued { expires_ms }.about(&id)));
        if right == Right::Write {
            ops.push(Op::Insert(InvitationFact::MayWrite.about(&id)));
        }
        self.write(ops).await?;
        Ok((id, expires_ms))
    }

    /// Accepts an invitation, and returns the user's right. The owner gets `None`, and leaves it open.
    pub async fn join(self, secret: &[u8]) -> Result<Option<Right>, ShareProject> {
        if self.user.owns(self.project) {
            return Ok(None);
        }
        let (id, user) = (id_of(secret), &self.user.id);
        let found = self.record.invitations.iter().find(|it| it.id == id);
        let found = found.filter(|it| it.is_open(self.wall_ms) || it.admits(user));
        let found = found.ok_or(ShareProject::NoInvitation)?;
        let (mut index_ops, index_version) = self.prune_index().await?;
        if !found.admits(user) {
            let (user, name) = (user.clone(), printable(&self.user.name));
            let mut ops = vec![Op::Insert(
                InvitationFact::Accepted { user, name }.about(&id),
            )];
            let day_ms = self.mesh.call(|node, _| node.replication().day_ms()).await;
            let at_ms = day_ms.filter(|it| *it > 0).unwrap_or(self.wall_ms);
            ops.push(Op::Insert(InvitationFact::Joined { at_ms }.about(&id)));
            if let Some(expires_ms) = found
                .expires_ms()
                .filter(|_| planted(NodeBug::JoinRenewsInvitation))
            {
                ops.push(Op::Insert(InvitationFact::Issued { expires_ms }.about(&id)));
            }
            self.write(ops).await?;
        }
        // The index comes last, because its change makes the user's streams read the record.
        index_ops.push(Op::Insert(self.project.into()));
        self.mesh
            .write_sharing(self.user.index_key(), index_ops, &index_version)
            .await?;
        Ok(self.record.right_of(user).max(Some(found.right())))
    }

    /// Returns the removals of the projects that the user has lost, and checks the limit.
    async fn prune_index(&self) -> Result<(Vec<Op>, CausalContext), ShareProject> {
        let index = self.mesh.read_sharing(&self.user.index_key()).await?;
        let others = Vec::from_iter(projects_in(&index).filter(|it| it != self.project));
        let (count, mut ops) = (others.len(), Vec::new());
        for (project, right) in self.mesh.project_rights(self.user, others).await? {
            if right.is_none()
                && self
                    .mesh
                    .reaches(&project_key(&project), Level::Quorum)
                    .await
            {
                ops.push(Op::Remove(project.into()));
            }
        }
        match count - ops.len() < JOINED_MAX {
            true => Ok((ops, index.version().clone())),
            false => Err(ShareProject::TooManyProjects),
        }
    }

    pub async fn set_right(self, member: &str, right: Right) -> Result<Level, ShareProject> {
        self.check_owner()?;
        self.record.right_of(member).ok_or(ShareProject::NoMember)?;
        let op = if right == Right::Write {
            Op::Insert
        } else {
            Op::Remove
        };
        let accepted = self.record.accepted_by(member);
        let ops = accepted
            .map(|it| op(InvitationFact::MayWrite.about(&it.id)))
            .collect();
        self.write(ops).await
    }

    /// Removes a member. Members may remove themselves.
    pub async fn remove(self, member: &str) -> Result<Level, ShareProject> {
        if member != self.user.id {
            self.check_owner()?;
        }
        self.record.right_of(member).ok_or(ShareProject::NoMember)?;
        let ops = self
            .record
            .accepted_by(member)
            .flat_map(ProjectInvitation::removal)
            .collect();
        self.write(ops).await
    }

    /// Removes an invitation, even if it was accepted meanwhile.
    pub async fn withdraw(self, id: &str) -> Result<Level, ShareProject> {
        self.check_owner()?;
        let found = self.record.invitations.iter().find(|it| it.id == id);
        let ops = found.ok_or(ShareProject::NoInvitation)?.removal().collect();
        self.write(ops).await
    }

    fn check_owner(&self) -> Result<(), ShareProject> {
        self.user
            .owns(self.project)
            .then_some(())
            .ok_or(ShareProject::NotOwner)
    }

    async fn write(&self, ops: Vec<Op>) -> Result<Level, ShareProject> {
        let key = project_key(self.project);
        Ok(self
            .mesh
            .write_sharing(key, ops, &self.record.version)
            .await?)
    }
}

impl Mesh {
    /// Reads a record from its replicas. A cached copy could be older than any removal.
    pub(super) async fn read_sharing(&self, key: &Key) -> Result<Object, RequestError<ReadError>> {
        if !self.reaches(key, Level::One).await {
            return Err(ReadError::NotHere.into());
        }
        Box::pin(self.read_best(key)).await
    }

    /// Returns the right of a member of a project, and the time at which it joined.
    pub(crate) async fn membership(
        &self,
        project: &str,
        user: &str,
    ) -> Result<Option<(Right, u64)>, RequestError<ReadError>> {
        let record = ProjectRecord::of(&self.read_sharing(&project_key(project)).await?);
        Ok(record.right_of(user).zip(record.joined_ms(user)))
    }

    /// Returns each of these projects with the user's membership.
    pub(super) async fn project_rights(
        &self,
        user: &ProjectUser,
        projects: Vec<String>,
    ) -> Result<Vec<(String, Option<(Right, u64)>)>, RequestError<ReadError>> {
        try_join_all(projects.into_iter().map(|project| async move {
            let membership = self.membership(&project, &user.id).await?;
            Ok((project, membership))
        }))
        .await
    }

    /// Applies operations as one change, after this node has fetched the version that was `read`.
    pub(super) async fn write_sharing(
        &self,
        key: Key,
        ops: Vec<Op>,
        read: &CausalContext,
    ) -> Result<Level, RequestError<WriteError>> {
        let level = self.best_level(&key).await;
        let work =
            WorkFunction::new(move |draft| ops.iter().try_for_each(|op| draft.apply(op).map(drop)));
        let change = KeyChange {
            key,
            work: work.into(),
            expires: Expires::Never,
            level,
            timeout: Options::default().timeout,
        };
        self.change_in_time(change, read)
            .await
            .ok_or(RequestError::Stopped)??;
        Ok(level)
    }
}

pub(super) fn projects_in(index: &Object) -> impl Iterator<Item = String> {
    let elements = index.as_set().into_iter().flat_map(|it| it.iter());
    elements.map(|it| String::from_utf8_lossy(it).into_owned())
}

fn id_of(secret: &[u8]) -> String {
    blake3::hash(secret).to_hex().chars().take(32).collect()
}
