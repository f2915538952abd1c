//! A new node takes over a saved mesh, for good or in a drill.
//!
//! The node runs inside this process until the backup has filled it, and contacts no member.

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use meshwork_base::internals::MeshKey;
use meshwork_base::wall_clock::now_ms;
use meshwork_node::encryption::{FolderKey, UnlockedFolder};
use meshwork_node::internals::backup::{MeshRecords, begin_restore, finish_restore};
use meshwork_node::internals::strong::count_at;
use meshwork_node::setup::{Keypair, Member, SetUp, SetupOptions};
use meshwork_node::strong::Request;
use meshwork_node::{Ended, Mesh, NodeId};
use meshwork_protocol::NodeConfig;
use meshwork_protocol::internals::{SavedMembers, Takeover};

use crate::error::{BackupError, FailureKind};
use crate::observer::BackupObserver;
use crate::restore::{BackupSource, RestoreReport};
use crate::transport::BackupNode;

/// A backup with the key and the plan for its new node. Nothing is written yet.
#[derive(Debug)]
pub struct MeshRestore {
    backup: BackupSource,
    key: MeshKey,
    mesh_name: String,
    plan: Takeover,
}

/// The result of a drill.
#[derive(Debug)]
#[non_exhaustive]
pub struct Drill {
    /// The plan of the drill.
    pub restore: MeshRestore,
    /// The restored parts.
    pub report: RestoreReport,
    /// The time of the restore.
    pub took: Duration,
    /// The reason why [`MeshRestore::plan`] would refuse the backup.
    pub obstacle: Option<&'static str>,
}

/// Returns the members that a restore removes, and those that may return.
pub const fn plan_of(restore: &MeshRestore) -> &Takeover {
    &restore.plan
}

impl MeshRestore {
    /// Checks that the mesh key in `key_file` can continue the mesh of a backup.
    ///
    /// The servers and voters of the backup count as lost, except for the `survivors`. `also_lost`
    /// adds further members. Both take names, or the beginnings of ids.
    pub fn plan(
        backup: BackupSource,
        key_file: &Path,
        survivors: &[String],
        also_lost: &[String],
    ) -> Result<Self, BackupError> {
        let key = MeshKey::load(key_file).map_err(|it| BackupError::failed(it).hint(EXPORT_KEY))?;
        let refused = |why: &str| {
            BackupError::new(FailureKind::Refused, why).hint("join the mesh with a ticket of a remaining member, or found a new one. Then run `meshwork restore`")
        };
        let records = whole(backup.0.head().records()?).map_err(refused)?;
        if records.mesh != *key.mesh_id().as_bytes() {
            let message = format!("{} is the key of another mesh", key_file.display());
            let hint = format!("use the key of mesh {:?}", records.mesh_name);
            return Err(BackupError::new(FailureKind::Refused, message).hint(hint));
        }
        if records.revokes(&key) {
            let message = format!("the mesh key in {} was revoked", key_file.display());
            return Err(BackupError::new(FailureKind::Refused, message).hint(NEWER_KEY));
        }
        let mut lost = records.members.presumed_lost();
        for name in also_lost {
            lost.insert(find(&records.members, name)?);
        }
        for name in survivors {
            lost.remove(&find(&records.members, name)?);
        }
        if records.members.has_majority_without(&lost) {
            return Err(refused(
                "a majority of the voters has survived, so the mesh still works",
            ));
        }
        Ok(Self {
            backup,
            key,
            mesh_name: records.mesh_name,
            plan: Takeover::plan(records.members, lost, now_ms()),
        })
    }

    /// The backup of the plan.
    pub const fn backup(&self) -> &BackupSource {
        &self.backup
    }

    /// The name of the saved mesh.
    pub fn mesh_name(&self) -> &str {
        &self.mesh_name
    }

    /// Sets up the new server and voter. It cannot start until [`MeshRestore::run`] has succeeded.
    pub fn set_up(&self, folder: &Path, options: &SetupOptions) -> Result<Member, SetUp> {
        begin_restore(
            folder,
            &self.mesh_name,
            &self.key,
            self.plan.saved(),
            options,
        )
    }

    /// Fills the node from [`MeshRestore::set_up`]. After a failure, both steps can be repeated.
    pub fn run(
        &self,
        folder: &Path,
        observer: &dyn BackupObserver,
    ) -> Result<RestoreReport, BackupError> {
        let report = self.fill(folder, observer)?;
        // Another attempt would neither find missing parts nor be allowed to write refused keys.
        match report.check() {
            Err(error) if !matches!(error.kind, FailureKind::Incomplete | FailureKind::Refused) => {
                for left in report.keys.left_out.iter().take(10) {
                    observer.note(&format!("not restored: {}: {}", left.key, left.why));
                }
                return Err(error);
            }
            Ok(()) | Err(_) => finish_restore(folder)?,
        }
        Ok(report)
    }

    fn fill(
        &self,
        folder: &Path,
        observer: &dyn BackupObserver,
    ) -> Result<RestoreReport, BackupError> {
        let runtime = tokio::runtime::Runtime::new()?;
        // The usual cache grows with the machine, and no key is read again here.
        let mut config = NodeConfig::default();
        config.replication.object_cache_bytes = 8 << 20;
        let mesh = runtime
            .block_on(
                Mesh::builder(folder)
                    .config(config)
                    .take_over(self.plan.clone())
                    .start(),
            )
            .map_err(BackupError::failed)?;
        let filled = BackupNode::new(&mesh, runtime.handle().clone())
            .and_then(|node| crate::restore::fill(&node, &*self.backup.0, observer));
        let filled = filled.and_then(|report| {
            runtime
                .block_on(self.mirror_views(&mesh, observer))
                .map(|()| report)
        });
        let filled =
            filled.and_then(|report| runtime.block_on(self.skip_numbers(&mesh)).map(|()| report));
        let ended = runtime.block_on(async {
            mesh.stop().await;
            mesh.ended().await
        });
        if ended == Ended::Stopped {
            filled
        } else {
            Err(BackupError::failed(ended))
        }
    }

    /// Skips the numbers of lost groups, which may have issued their first ones after the backup.
    async fn skip_numbers(&self, mesh: &Mesh) -> Result<(), BackupError> {
        if self.backup.0.head().strong.is_none() {
            let floor = count_at(now_ms());
            let skipped =
                mesh.act_strong(None, Request::Advance { floor }, Duration::from_secs(30));
            skipped
                .await
                .map_err(|it| BackupError::from_error(FailureKind::Unavailable, &it))?;
        }
        Ok(())
    }

    /// Mirrors the namespaces with a view, because only a mirror builds it.
    async fn mirror_views(
        &self,
        mesh: &Mesh,
        observer: &dyn BackupObserver,
    ) -> Result<(), BackupError> {
        let records = self.backup.0.head().records()?;
        let namespaces = records.iter().flat_map(MeshRecords::namespaces);
        for (name, _) in namespaces.filter(|(_, settings)| settings.view().is_some()) {
            if let Err(error) = mesh.keep(name).await {
                observer.note(&format!("this node has no view of {name:?}: {error}"));
            }
        }
        Ok(())
    }
}

impl Drill {
    /// Restores a backup into the new folder `scratch`, under a mesh key that no member accepts. The
    /// folder is encrypted with a key that is never stored, and the caller deletes it. With `key_file`, the drill also checks the saved mesh key.
    pub fn run(
        mut backup: BackupSource,
        key_file: Option<&Path>,
        scratch: &Path,
        observer: &dyn BackupObserver,
    ) -> Result<Self, BackupError> {
        if let Some(key_file) = key_file {
            backup = MeshRestore::plan(backup, key_file, &[], &[])?.backup;
        }
        let (begun, records) = (Instant::now(), backup.0.head().records()?);
        // A checked key may be newer than the backup.
        let lacks_key = |it: MeshRecords| it.members.is_key_revoked && key_file.is_none();
        let obstacle =
            whole(records.clone()).map_or_else(Some, |it| lacks_key(it).then_some(NO_KEY));
        let unnamed = || ("unknown".to_owned(), SavedMembers::default());
        let (mesh_name, members) = records.map_or_else(unnamed, |it| (it.mesh_name, it.members));
        let lost = members.presumed_lost();
        let restore = MeshRestore {
            backup,
            key: MeshKey::root(Keypair::generate().map_err(BackupError::failed)?),
            mesh_name,
            plan: Takeover::plan(members, lost, now_ms()),
        };

        // The backup may be encrypted, and deleting the folder would leave its blocks on the disk.
        let mut folder_key = [0; 32];
        getrandom::fill(&mut folder_key)?;
        let _unlocked = UnlockedFolder::open_or_create(scratch, &FolderKey::from(folder_key))
            .map_err(BackupError::failed)?;

        let local = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
        let options = SetupOptions {
            listen: local,
            http: local,
            ..SetupOptions::default()
        };
        restore
            .set_up(scratch, &options)
            .map_err(BackupError::failed)?;
        let report = restore.run(scratch, observer)?;
        let took = begun.elapsed();
        Ok(Self {
            restore,
            report,
            took,
            obstacle,
        })
    }

    /// Fails if the real restore would. A backup of selected keys only has to restore these.
    pub fn check(&self) -> Result<(), BackupError> {
        let is_whole = self
            .restore
            .backup
            .0
            .head()
            .records()?
            .is_some_and(|it| it.is_whole);
        match self.obstacle.filter(|_| is_whole) {
            Some(why) => Err(BackupError::new(
                FailureKind::Refused,
                format!("this backup cannot bring the mesh back: {why}"),
            )
            .hint("run `meshwork mesh-key new FILE`, and back up again")),
            None => self.report.check(),
        }
    }
}

/// Returns the records of a backup if they describe the whole mesh, and otherwise the reason.
fn whole(records: Option<MeshRecords>) -> Result<MeshRecords, &'static str> {
    records.filter(|records| records.is_whole).ok_or(
        "this backup has no members and tokens, because it is damaged, is from an earlier release, or has only selected keys",
    )
}

/// Finds the only member with this name, or else with this beginning of its id.
fn find(saved: &SavedMembers, name: &str) -> Result<NodeId, BackupError> {
    let all = || saved.members.iter();
    let mut found = Vec::from_iter(all().filter(|(_, it)| it.name == name));
    if found.is_empty() {
        found.extend(all().filter(|(id, _)| id.to_string().starts_with(name)));
    }
    if let [(id, _)] = found[..] {
        return Ok(*id);
    }
    let names = Vec::from_iter(all().map(|(id, it)| format!("{} ({id:.8})", it.name)));
    let message = format!("{name:?} fits {} members of the backup", found.len());
    Err(BackupError::new(FailureKind::Usage, message)
        .hint(format!("name one of these: {}", names.join(", "))))
}

const NO_KEY: &str = "the mesh key was revoked when the founder or a node from `init --mesh-key` was removed or limited";
const NEWER_KEY: &str = "use the latest key, or run `meshwork mesh-key new FILE` on a remaining member without limits. If there is neither, found a new mesh, and run `meshwork restore`";
const EXPORT_KEY: &str =
    "take the mesh key from an encrypted folder with `meshwork store export mesh.key FILE`";
