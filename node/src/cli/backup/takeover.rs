//! `meshwork init --restore` and `meshwork restore --drill`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use meshwork::NodeId;
use meshwork_backup::internals::plan_of;
use meshwork_backup::{BackupSource, Drill, MeshRestore, RestoreReport};
use meshwork_base::wall_clock::now_ms;
use meshwork_protocol::internals::SavedMember;
use serde_json::{Value as Json, json};

use super::ShownProgress;
use super::restore::{self, RestoreKeysArgs, SourceArgs};
use crate::cli::exit::Failure;
use crate::cli::output;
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

impl TakeoverArgs {
    pub(crate) fn plan(
        &self,
        folder: &Path,
        source: &Path,
        key_file: &Path,
    ) -> Result<MeshRestore, Failure> {
        Ok(MeshRestore::plan(
            self.source.open(source, folder)?,
            key_file,
            &self.survivor,
            &self.lost,
        )?)
    }
}

pub(super) fn drill(
    folder: &Path,
    backup: BackupSource,
    args: &RestoreKeysArgs,
) -> Result<(), Failure> {
    for entry in std::fs::read_dir(std::env::temp_dir())
        .into_iter()
        .flatten()
        .flatten()
    {
        if entry
            .file_name()
            .to_string_lossy()
            .starts_with("meshwork-drill-")
        {
            output::note(format_args!(
                "# {} has the data of another drill: delete it if that drill has ended",
                entry.path().display()
            ));
        }
    }
    // The folder is announced before it exists, so that a signal cannot come between.
    let name = format!("meshwork-drill-{:016x}", getrandom::u64()?);
    let _unfinished = UnfinishedFile::new(&std::env::temp_dir().join(&name));
    let scratch = tempfile::Builder::new()
        .prefix(&name)
        .rand_bytes(0)
        .tempdir()?;
    let drill = Drill::run(
        backup,
        args.mesh_key.as_deref(),
        &scratch.path().join("data"),
        &ShownProgress::default(),
    )?;
    scratch.close()?;
    if args.json {
        let more = json!({"took_ms": drill.took.as_millis(), "obstacle": drill.obstacle});
        output::json(&json(&drill.restore, &drill.report, more))?;
    } else {
        tell(&drill.restore, &drill.report, "replaces")?;
        if let Some(why) = drill.obstacle {
            output::note(format_args!(
                "# warning: `meshwork init --restore` would fail: {why}"
            ));
        }
        let seconds = drill.took.as_secs_f64();
        output::line(format_args!(
            "The drill took {seconds:.1} s, and has changed nothing."
        ))?;
    }
    // An older backup knows of no later revocation, but the remaining members do.
    if let Some((key, node)) = args
        .mesh_key
        .as_ref()
        .zip(crate::cli::client::NodeClient::open(folder).ok())
        && let Err(failure) = crate::cli::mesh_key::check(&node, key)
    {
        output::note(format_args!(
            "# warning: {}",
            output::one_line(&failure.message)
        ));
    }
    Ok(drill.check()?)
}

fn age_ms(planned: &MeshRestore) -> u64 {
    now_ms().saturating_sub(planned.backup().saved_ms())
}

/// Returns the report as one JSON object, with the fields of `more`.
pub(crate) fn json(planned: &MeshRestore, report: &RestoreReport, more: Json) -> Json {
    let shown = |(id, it): (&NodeId, &SavedMember)| json!({"id": id.to_string(), "name": it.name, "addresses": it.addresses});
    let own = json!({
        "mesh": planned.mesh_name(),
        "saved_ms": planned.backup().saved_ms(),
        "age_ms": age_ms(planned),
        "removed": Vec::from_iter(plan_of(planned).lost().map(shown)),
        "absent": Vec::from_iter(plan_of(planned).absent().map(shown)),
    });
    let parts = [restore::json(report), own, more];
    Json::Object(
        parts
            .iter()
            .filter_map(Json::as_object)
            .flat_map(Clone::clone)
            .collect(),
    )
}

/// Prints the counts, the age of the backup, and the lost members under this label.
pub(crate) fn tell(
    planned: &MeshRestore,
    report: &RestoreReport,
    label: &str,
) -> Result<(), Failure> {
    restore::tell(report)?;
    let saved = output::date(planned.backup().saved_ms());
    let age = humantime::format_duration(Duration::from_secs(age_ms(planned) / 1_000));
    output::line(format_args!("  saved      {saved}, {age} ago"))?;
    for (id, member) in plan_of(planned).lost() {
        let line = format!(
            "{} ({id:.8}) at {}",
            member.name,
            member.addresses.join(", ")
        );
        output::line(format_args!("  {label:<10} {}", output::one_line(&line)))?;
    }
    let absent = output::counted(plan_of(planned).absent().count(), "other member");
    output::line(format_args!("  may return {absent}"))
}
