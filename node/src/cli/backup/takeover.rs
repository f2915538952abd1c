//! `meshwork init --restore` and `meshwork restore --drill`: a new node takes over a saved mesh.
//!
//! The node runs inside this process until the backup has filled it, and contacts no member.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use meshwork::internals::admission::KeyPurpose;
use meshwork::internals::doors::http::{Http, HttpConfig};
use meshwork::internals::platform;
use meshwork::internals::protocol::NodeConfig;
use meshwork::setup::{Keypair, Member, SetupOptions};
use meshwork::strong::Request;
use meshwork::{Ended, Mesh, NodeId, StoreEngine};
use meshwork_base::wall_clock::now_ms;
use meshwork_node::internals::backup::{MeshRecords, begin_restore, finish_restore};
use meshwork_node::internals::strong::count_at;
use meshwork_protocol::internals::{SavedMember, SavedMembers, Takeover};
use serde_json::{Value as Json, json};

use super::restore::{self, RestoreReport};
use super::saved::{SavedBackup, SourceArgs};
use crate::cli::client::NodeClient;
use crate::cli::exit::{Exit, Failure};
use crate::cli::output;
use crate::cli::setup::{choose_engine, failure};
use crate::cli::unfinished::UnfinishedFile;

#[derive(Debug, Args)]
pub(crate) struct TakeoverArgs {
    /// Bring a mesh back from this file, directory or s3:// address, after all servers were lost
    #[arg(
        long,
        value_name = "BACKUP",
        requires = "mesh_key",
        conflicts_with = "mesh"
    )]
    pub(crate) restore: Option<PathBuf>,
    /// Keep this server or voter of the backup as a member; can be repeated
    #[arg(long, value_name = "NODE", requires = "restore")]
    survivor: Vec<String>,
    /// Remove this member of the backup, too; can be repeated
    #[arg(long, value_name = "NODE", requires = "restore")]
    lost: Vec<String>,
    #[command(flatten)]
    source: SourceArgs,
}

/// A backup with the key and the plan for its new node. Nothing is written yet.
pub(crate) struct MeshRestore {
    backup: Box<dyn SavedBackup>,
    key: Keypair,
    mesh_name: String,
    plan: Takeover,
}

/// The result of a drill.
pub(super) struct Drill {
    restore: MeshRestore,
    pub(super) report: RestoreReport,
    took: Duration,
    /// The reason why `init --restore` would refuse the backup.
    obstacle: Option<&'static str>,
}

impl MeshRestore {
    pub(crate) fn plan(
        source: &Path,
        key_file: &Path,
        args: &TakeoverArgs,
    ) -> Result<Self, Failure> {
        let key = Keypair::load(key_file, KeyPurpose::Mesh).map_err(|it| failure(it.into()))?;
        let backup = restore::open(source, &args.source)?;
        let refused = |why: &str| {
            Failure::new(Exit::Refused, why).hint("join the mesh with a ticket of a remaining member, or found a new one. Then run `meshwork restore`")
        };
        let records = continuable(backup.head().records()?).map_err(refused)?;
        if records.mesh != *key.mesh_id().as_bytes() {
            let message = format!("{} is the key of another mesh", key_file.display());
            let hint = format!("use the file mesh.key of mesh {:?}", records.mesh_name);
            return Err(Failure::new(Exit::Refused, message).hint(hint));
        }
        let mut lost = records.members.presumed_lost();
        for name in &args.lost {
            lost.insert(find(&records.members, name)?);
        }
        for name in &args.survivor {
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

    /// Sets up the node, and fills it. After a failure, the folder stays marked as unfinished.
    pub(crate) fn run(
        &self,
        folder: &Path,
        options: &SetupOptions,
        engine: Option<StoreEngine>,
    ) -> Result<(Member, RestoreReport), Failure> {
        let member = begin_restore(
            folder,
            &self.mesh_name,
            &self.key,
            self.plan.saved(),
            options,
        );
        let mut member = member.map_err(failure)?;
        choose_engine(folder, &mut member, engine)?;
        let report = self.fill(folder)?;
        // Another attempt would neither find missing parts nor be allowed to write refused keys.
        match report.check() {
            Err(failure) if !matches!(failure.exit, Exit::Incomplete | Exit::Refused) => {
                report.keys.tell_left_out();
                return Err(failure);
            }
            Ok(()) | Err(_) => finish_restore(folder)?,
        }
        Ok((member, report))
    }

    fn fill(&self, folder: &Path) -> Result<RestoreReport, Failure> {
        platform::raise_descriptor_limit();
        let runtime = tokio::runtime::Runtime::new()?;
        // The usual cache grows with the machine, and no key is read again here.
        let mut config = NodeConfig::default();
        config.replication.object_cache_bytes = 8 << 20;
        let mesh = runtime.block_on(
            Mesh::builder(folder)
                .config(config)
                .take_over(self.plan.clone())
                .start(),
        )?;
        let config = HttpConfig {
            folder: folder.to_path_buf(),
            listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            faults: false,
        };
        let api = runtime.block_on(async { Http::start(mesh.clone(), config) })?;
        let filled = NodeClient::open(folder).and_then(|door| restore::fill(&door, &*self.backup));
        let filled =
            filled.and_then(|report| runtime.block_on(self.mirror_views(&mesh)).map(|()| report));
        let filled =
            filled.and_then(|report| runtime.block_on(self.skip_numbers(&mesh)).map(|()| report));
        let ended = runtime.block_on(async {
            api.stop().await;
            mesh.stop().await;
            mesh.ended().await
        });
        if ended == Ended::Stopped {
            filled
        } else {
            Err(ended.into())
        }
    }

    /// Skips the numbers of lost groups, which may have issued their first ones after the backup.
    async fn skip_numbers(&self, mesh: &Mesh) -> Result<(), Failure> {
        if self.backup.head().strong.is_none() {
            let floor = count_at(now_ms());
            let skipped =
                mesh.act_strong(None, Request::Advance { floor }, Duration::from_secs(30));
            skipped
                .await
                .map_err(|it| Failure::from_error(Exit::Unavailable, &it))?;
        }
        Ok(())
    }

    /// Mirrors the namespaces with a view, because only a mirror builds it.
    async fn mirror_views(&self, mesh: &Mesh) -> Result<(), Failure> {
        let records = self.backup.head().records()?;
        let namespaces = records.iter().flat_map(MeshRecords::namespaces);
        for (name, _) in namespaces.filter(|(_, settings)| settings.view().is_some()) {
            if let Err(error) = mesh.keep(name).await {
                output::note(format_args!("# this node has no view of {name:?}: {error}"));
            }
        }
        Ok(())
    }

    fn age_ms(&self) -> u64 {
        now_ms().saturating_sub(self.backup.head().saved_ms)
    }

    /// Returns the report as one JSON object, with the fields of `more`.
    pub(crate) fn json(&self, report: &RestoreReport, more: Json) -> Json {
        let shown = |(id, it): (&NodeId, &SavedMember)| json!({"id": id.to_string(), "name": it.name, "addresses": it.addresses});
        let own = json!({
            "mesh": self.mesh_name,
            "saved_ms": self.backup.head().saved_ms,
            "age_ms": self.age_ms(),
            "removed": Vec::from_iter(self.plan.lost().map(shown)),
            "absent": Vec::from_iter(self.plan.absent().map(shown)),
        });
        let parts = [report.json(), own, more];
        Json::Object(
            parts
                .iter()
                .filter_map(Json::as_object)
                .flat_map(Clone::clone)
                .collect(),
        )
    }

    /// Prints the counts, the age of the backup, and the lost members under this label.
    pub(crate) fn tell(&self, report: &RestoreReport, label: &str) -> Result<(), Failure> {
        report.tell()?;
        let saved = output::date(self.backup.head().saved_ms);
        let age = humantime::format_duration(Duration::from_secs(self.age_ms() / 1_000));
        output::line(format_args!("  saved      {saved}, {age} ago"))?;
        for (id, member) in self.plan.lost() {
            let line = format!(
                "{} ({id:.8}) at {}",
                member.name,
                member.addresses.join(", ")
            );
            output::line(format_args!("  {label:<10} {}", output::one_line(&line)))?;
        }
        let absent = output::counted(self.plan.absent().count(), "other member");
        output::line(format_args!("  may return {absent}"))
    }
}

impl Drill {
    /// Restores a backup into a temporary folder, under a mesh key that no member accepts.
    pub(super) fn run(backup: Box<dyn SavedBackup>) -> Result<Self, Failure> {
        let (begun, records) = (Instant::now(), backup.head().records()?);
        let obstacle = continuable(records.clone()).err();
        let unnamed = || ("unknown".to_owned(), SavedMembers::default());
        let (mesh_name, members) = records.map_or_else(unnamed, |it| (it.mesh_name, it.members));
        let lost = members.presumed_lost();
        let restore = MeshRestore {
            backup,
            key: Keypair::generate()?,
            mesh_name,
            plan: Takeover::plan(members, lost, now_ms()),
        };
        // The folder is announced before it exists, so that a signal cannot come between.
        let name = format!("meshwork-drill-{:.16}", restore.key.mesh_id());
        let _unfinished = UnfinishedFile::new(&std::env::temp_dir().join(&name));
        let scratch = tempfile::Builder::new()
            .prefix(&name)
            .rand_bytes(0)
            .tempdir()?;
        let local = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
        let options = SetupOptions {
            listen: local,
            http: local,
            ..SetupOptions::default()
        };
        let (_, report) = restore.run(&scratch.path().join("data"), &options, None)?;
        let took = begun.elapsed();
        scratch.close()?;
        Ok(Self {
            restore,
            report,
            took,
            obstacle,
        })
    }

    pub(super) fn json(&self) -> Json {
        let more = json!({"took_ms": self.took.as_millis(), "obstacle": self.obstacle});
        self.restore.json(&self.report, more)
    }

    pub(super) fn tell(&self) -> Result<(), Failure> {
        self.restore.tell(&self.report, "replaces")?;
        if let Some(why) = self.obstacle {
            output::note(format_args!(
                "# warning: `meshwork init --restore` would fail: {why}"
            ));
        }
        let seconds = self.took.as_secs_f64();
        output::line(format_args!(
            "The drill took {seconds:.1} s, and has changed nothing."
        ))
    }
}

/// Returns the records of a backup if a new node can continue their mesh, and otherwise the reason.
fn continuable(records: Option<MeshRecords>) -> Result<MeshRecords, &'static str> {
    match records.filter(|records| records.is_whole) {
        None => Err(
            "this backup has no members and tokens, because it is from an earlier release or has only selected keys",
        ),
        Some(records) if records.members.is_key_revoked => Err(
            "the mesh key was revoked when the founder or a node from `init --mesh-key` was removed or limited",
        ),
        Some(records) => Ok(records),
    }
}

/// Finds the only member with this name, or else with this beginning of its id.
fn find(saved: &SavedMembers, name: &str) -> Result<NodeId, Failure> {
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
    Err(Failure::new(Exit::Usage, message).hint(format!(
        "name one of these: {}",
        output::one_line(&names.join(", "))
    )))
}
