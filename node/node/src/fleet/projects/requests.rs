//! The requests with which users invite, join and remove each other, and hand projects over.

use futures::future::try_join_all;
use meshwork_crdt::{CausalContext, Object, Op};
use meshwork_leaf_core::printable;
use meshwork_sync::internals::RefuseHandover;
use meshwork_sync::{Expires, Key, KeyChange, Level, ReadError, Right, WorkFunction, WriteError};
use tokio::sync::{Mutex, OwnedMutexGuard};

use super::record::{InvitationFact, ProjectInvitation, ProjectRecord, VALID_MS};
use super::user::{ProjectUser, creator_of, index_key, project_key, root_of};
use crate::mesh::{Mesh, Options, RequestError};
use crate::planted::{NodeBug, planted};

/// The requests of one user about one project. A change returns the level that it has reached.
#[derive(Debug)]
pub struct ProjectRequests<'a> {
    mesh: &'a Mesh,
    /// `None` for an administrator.
    user: Option<&'a ProjectUser>,
    project: &'a str,
    /// The subject of the owner.
    owner: String,
    record: ProjectRecord,
    wall_ms: u64,
    /// The requests at one node take turns, so that limits and single uses are exact there.
    _turns: Vec<OwnedMutexGuard<()>>,
}

/// A request about a project has failed. Only [`Self::Write`] may have changed anything.
#[derive(Debug, thiserror::Error)]
pub enum ShareProject {
    #[error(
        "this is no project below a prefix that the user may share: write it as projects/@OWNER/ID/, with up to 64 letters, digits, - and _ in the id"
    )]
    NoProject,
    #[error("only the owner of the project or an administrator may do this")]
    NotOwner,
    #[error("name the new owner by the subject of its token, with 1 to {SUBJECT_BYTES_MAX} bytes")]
    NoUser,
    #[error("this user owns the project: hand it over to another user first")]
    IsOwner,
    #[error(
        "the creator of a project stays a writer while it has the grant `share`: end that grant at the identity provider, or copy the data to a new project"
    )]
    IsCreator,
    #[error("the user is not a member of the project, as far as this node knows")]
    NoMember,
    #[error("the invitation is unknown, used, withdrawn or expired")]
    NoInvitation,
    #[error("a project can have {INVITATIONS_MAX} members and open invitations: remove some")]
    TooManyMembers,
    #[error("a user can join {JOINED_MAX} projects: leave some")]
    TooManyProjects,
    #[error(transparent)]
    Handover(#[from] RefuseHandover),
    #[error(transparent)]
    Read(#[from] RequestError<ReadError>),
    #[error(transparent)]
    Write(#[from] RequestError<WriteError>),
}

const INVITATIONS_MAX: usize = 100;
/// Each socket and query of a user reads this many records at most.
const JOINED_MAX: usize = 100;
/// The longest subject that OpenID Connect allows.
const SUBJECT_BYTES_MAX: usize = 255;

impl<'a> ProjectRequests<'a> {
    pub async fn begin(
        mesh: &'a Mesh,
        user: &'a ProjectUser,
        project: &'a str,
    ) -> Result<Self, ShareProject> {
        if !user.may_join(project) {
            return Err(ShareProject::NoProject);
        }
        Self::begin_as(mesh, Some(user), project).await
    }

    /// Begins the requests of an administrator, who has the powers of the owner in every project.
    pub async fn begin_as_admin(mesh: &'a Mesh, project: &'a str) -> Result<Self, ShareProject> {
        root_of(project).ok_or(ShareProject::NoProject)?;
        Self::begin_as(mesh, None, project).await
    }

    async fn begin_as(
        mesh: &'a Mesh,
        user: Option<&'a ProjectUser>,
        project: &'a str,
    ) -> Result<Self, ShareProject> {
        let key = project_key(project);
        let index = user.map(|it| index_key(&it.id));
        let mut _turns = Vec::new();
        for key in [index.as_ref(), Some(&key)].into_iter().flatten() {
            let turn = mesh.running.extensions.get::<Mutex<()>>(&key.to_string());
            _turns.push(turn.lock_owned().await);
        }

        let record = ProjectRecord::of(&mesh.read_sharing(&key).await?);
        let owner = mesh.project_owner(project).await?;
        let wall_ms = mesh.call(|_, clock| clock.wall_ms).await;
        let wall_ms = wall_ms.ok_or(ShareProject::Read(RequestError::Stopped))?;
        Ok(Self {
            mesh,
            user,
            project,
            owner,
            record,
            wall_ms,
            _turns,
        })
    }

    /// Returns the subject of the owner.
    pub fn owner(&self) -> &str {
        &self.owner
    }

    /// Returns the subject of the creator, if the project belongs to another user.
    pub fn former_creator(&self) -> Option<String> {
        Some(creator_of(self.project)).filter(|it| *it != self.owner)
    }

    /// Returns the accepted invitations, and to the owner also the open ones.
    pub fn list(self) -> Result<Vec<ProjectInvitation>, ShareProject> {
        let is_owner = self.check_owner().is_ok();
        if !is_owner && !self.user.is_some_and(|it| self.has_member(&it.id)) {
            return Err(ShareProject::NoMember);
        }

        let mut all = self.record.invitations;
        all.retain(|it| it.is_accepted() || (is_owner && it.is_open(self.wall_ms)));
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

    /// Accepts an invitation, and returns the user's right. The owner gets `None`. The invitation
    /// stays open if the owner or the creator presents it.
    pub async fn join(self, secret: &[u8]) -> Result<Option<Right>, ShareProject> {
        let joining = self.user.ok_or(ShareProject::NoUser)?;
        if joining.id == self.owner {
            return Ok(None);
        }
        if joining.has_created(self.project) {
            return Ok(Some(Right::Write));
        }

        let id = id_of(secret);
        let user = &joining.id;
        let found = self.record.invitations.iter().find(|it| it.id == id);
        let found = found.filter(|it| it.is_open(self.wall_ms) || it.admits(user));
        let found = found.ok_or(ShareProject::NoInvitation)?;
        let (mut index_ops, index_version) = self.prune_index(joining).await?;
        if !found.admits(user) {
            let (user, name) = (user.clone(), printable(&joining.name));
            let mut ops = vec![Op::Insert(
                InvitationFact::Accepted { user, name }.about(&id),
            )];
            let at_ms = self.joining_ms().await;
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
            .write_sharing(index_key(user), index_ops, &index_version)
            .await?;
        Ok(self.record.right_of(user).max(Some(found.right())))
    }

    /// Returns the time by the clock that dates the history.
    async fn joining_ms(&self) -> u64 {
        let day_ms = self.mesh.call(|node, _| node.replication().day_ms()).await;
        day_ms.filter(|it| *it > 0).unwrap_or(self.wall_ms)
    }

    /// Returns the removals of the projects that the user has lost, and checks the limit.
    async fn prune_index(
        &self,
        user: &ProjectUser,
    ) -> Result<(Vec<Op>, CausalContext), ShareProject> {
        let index = self.mesh.read_sharing(&index_key(&user.id)).await?;
        let others = Vec::from_iter(projects_in(&index).filter(|it| it != self.project));
        let (count, mut ops) = (others.len(), Vec::new());
        for (project, right) in self.mesh.project_rights(user, others).await? {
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
        self.check_invited(member)?;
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
        if self.user.is_some_and(|it| it.id != member) {
            self.check_owner()?;
        }
        self.check_invited(member)?;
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

    /// Makes a user the owner, and the former owner a writer.
    ///
    /// The owner has to choose a member, because the project then fills that user's quota. An
    /// administrator may choose any user.
    pub async fn hand_over(self, user: &str) -> Result<Level, ShareProject> {
        self.check_owner()?;
        if creator_of(self.project).is_empty() {
            return Err(ShareProject::NoProject);
        }
        if !(1..=SUBJECT_BYTES_MAX).contains(&user.len()) {
            return Err(ShareProject::NoUser);
        }
        if self.user.is_some() && !self.has_member(user) {
            return Err(ShareProject::NoMember);
        }
        self.mesh.set_project_owner(self.project, user).await?;

        // The owner has changed, so a failure from here on must not look like a refusal.
        Ok(self.enrol_owners(user).await.unwrap_or(Level::One))
    }

    /// Makes the former and the new owner writers, which they remain after a handover. These writes
    /// also make the open streams of all members read their rights.
    async fn enrol_owners(&self, new_owner: &str) -> Result<Level, ShareProject> {
        let mut owners = vec![self.owner.as_str(), new_owner];
        owners.dedup();

        let creator = creator_of(self.project);
        let at_ms = self.joining_ms().await;
        let mut ops = Vec::new();
        for owner in owners.iter().filter(|it| **it != creator) {
            let unused = id_of(self.mesh.running.unused_name().as_bytes());
            ops.extend(self.record.promotion(owner, &unused, at_ms));
        }
        let mut level = Level::Quorum;
        if !ops.is_empty() {
            level = self.write(ops).await?;
        }

        for owner in owners {
            let key = index_key(owner);
            let index = self.mesh.read_sharing(&key).await?;
            let ops = vec![Op::Insert(self.project.into())];
            if self.mesh.write_sharing(key, ops, index.version()).await? != Level::Quorum {
                level = Level::One;
            }
        }
        Ok(level)
    }

    fn has_member(&self, user: &str) -> bool {
        user == self.owner
            || user == creator_of(self.project)
            || self.record.right_of(user).is_some()
    }

    fn check_owner(&self) -> Result<(), ShareProject> {
        if self.user.is_some_and(|it| it.id != self.owner) {
            return Err(ShareProject::NotOwner);
        }
        Ok(())
    }

    /// Checks that the right of a user depends on an invitation, so that it can be changed.
    fn check_invited(&self, user: &str) -> Result<(), ShareProject> {
        if user == self.owner {
            return Err(ShareProject::IsOwner);
        }
        if user == creator_of(self.project) {
            return Err(ShareProject::IsCreator);
        }
        self.record.right_of(user).ok_or(ShareProject::NoMember)?;
        Ok(())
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
