//! `meshwork bench recovery`: the cost of an archive, and the time and the loss of a restore.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use meshwork_sync::Level;
use serde::Serialize;
use serde_json::Value as Json;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

use super::load::{self, Entrant, Group, Keys, Load, What, as_f64, middle};
use super::measured_folder;
use super::ours::{Caching, KeyKind, NodeGroup};
use super::report::resident_mb;
use crate::cli::exit::{Exit, Failure};
use crate::cli::output;
use crate::demo::node::Node;
use crate::demo::stage::Stage;

#[derive(Debug, Args)]
#[command(after_help = "\
Three nodes run as processes on 127.0.0.1, with an archive in a directory beside them. They store \
incompressible files of 4 MB, and keys with values of 100 bytes. At the end, all processes are \
killed during 1,000 writes a second, and `init --restore` brings the mesh back. If restic is \
installed, it saves and restores the same files. The disk needs room for six copies of the files.

Example:
  meshwork bench recovery --keys 100000 --files 50")]
pub(crate) struct RecoveryArgs {
    /// The number of keys
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1_000..=100_000_000))]
    keys: u32,
    /// The number of files
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..))]
    files: u32,
    /// Duration of each round of puts, in seconds
    #[arg(long, default_value = "9", value_parser = super::args::duration)]
    seconds: Duration,
    /// A folder on the disk to measure; a temporary one by default
    #[arg(long, value_name = "DIR")]
    folder: Option<PathBuf>,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

/// The time of a command, and its greatest resident memory.
#[derive(Clone, Copy, Debug, Default, Serialize)]
struct CommandCost {
    seconds: f64,
    mb: f64,
}

#[derive(Debug, Default, Serialize)]
struct RecoveryFigures {
    commands: Vec<(&'static str, CommandCost)>,
    /// The growth of the archive after 100 changes.
    further_bytes: u64,
    /// The rate of puts with a follower, of that without.
    follow_ratio: f64,
    /// The time from the first lost acknowledgement to the kill.
    lost_seconds: f64,
    /// The time from the start of the restore to the first quorum read.
    serves_seconds: f64,
}

/// A process that ends with this value.
struct OwnedProcess(Child);

struct RecoveryBench<'a> {
    folder: &'a Path,
    stage: &'a Stage,
    figures: RecoveryFigures,
}

const KIND: KeyKind = KeyKind::Mergeable(Level::Quorum, Caching::Warm);
const BACKUP: &str = "meshwork --dir n1 backup --to archive";
const RESTORE: &str = "meshwork --dir n4 init --restore archive --mesh-key mesh.key --listen 127.0.0.1:0 --http 127.0.0.1:0";
const PATIENCE: Duration = Duration::from_hours(1);

pub(super) fn run(args: &RecoveryArgs) -> Result<(), Failure> {
    let (stage, folder) = (Stage::new(), measured_folder(args.folder.as_deref())?);
    let mut bench = RecoveryBench {
        folder: folder.path(),
        stage: &stage,
        figures: RecoveryFigures::default(),
    };
    let measured = bench.measure(args);
    stage.close();
    let figures = measured.map(|()| bench.figures)?;
    if args.json {
        return output::json(&figures);
    }
    for (name, CommandCost { seconds, mb }) in &figures.commands {
        output::line(format_args!("{name:<40} {seconds:>6.1} s {mb:>6.0} MB"))?;
    }
    output::line(format_args!(
        "100 changes add {} bytes to the archive.\nPuts with --follow have {:.2} of their rate.\nThe fire lost the writes of {:.1} s, and the mesh served after {:.1} s.",
        figures.further_bytes, figures.follow_ratio, figures.lost_seconds, figures.serves_seconds
    ))
}

impl Drop for OwnedProcess {
    fn drop(&mut self) {
        drop((self.0.kill(), self.0.wait()));
    }
}

impl RecoveryBench<'_> {
    fn measure(&mut self, args: &RecoveryArgs) -> Result<(), Failure> {
        let (nodes, runtime) = (
            NodeGroup::start(self.folder, KIND, self.stage)?,
            Runtime::new()?,
        );
        fs::copy(
            self.folder.join("n1/mesh.key"),
            self.folder.join("mesh.key"),
        )?;
        self.files(args.files)?;
        let count = args.keys as usize;
        let fill =
            |range| runtime.block_on(async { load::fill(&nodes.keys().await?, range).await });
        fill(0..count / 10)?;
        self.timed("backup, a tenth of the keys", BACKUP)?;
        self.timed("restore, files and a tenth of the keys", RESTORE)?;
        self.remove(&["n4"])?;
        fill(count / 10..count)?;
        self.timed("backup, all keys", BACKUP)?;
        let before = size_of_folder(&self.folder.join("archive"))?;
        fill(0..100)?;
        self.timed("backup, after 100 changes", BACKUP)?;
        self.figures.further_bytes =
            size_of_folder(&self.folder.join("archive"))?.saturating_sub(before);

        let keys = runtime.block_on(nodes.keys())?;
        let entrant = Entrant {
            way: nodes.way(),
            keys,
            processes: nodes.processes(),
        };
        let rate = |rounds: std::ops::Range<u64>| -> Result<f64, Failure> {
            let load = |round| Load {
                clients: 64,
                keys: count,
                lasts: args.seconds,
                round,
            };
            let rounds =
                rounds.map(|it| runtime.block_on(load::round(&entrant, What::Puts, load(it))));
            let rounds: Vec<_> = rounds.collect::<Result<_, _>>()?;
            Ok(middle(rounds.iter().map(|round| round.per_second)))
        };
        // The rounds cannot take turns, because a node keeps its change log for minutes.
        let (alone, follower) = (rate(0..3)?, self.follow()?);
        self.figures.follow_ratio = rate(3..6)? / alone;
        let acknowledged = runtime.block_on(write_steadily(&entrant.keys, args.seconds));
        drop((follower, nodes));
        self.after_fire(Instant::now(), &acknowledged)
    }

    fn files(&mut self, count: u32) -> Result<(), Failure> {
        fs::create_dir(self.folder.join("files"))?;
        let (mut random, mut content) = (blake3::Hasher::new().finalize_xof(), vec![0; 4_000_000]);
        for number in 0..count {
            random.fill(&mut content);
            fs::write(self.folder.join(format!("files/{number}")), &content)?;
        }
        self.finish("meshwork --dir n1 files put photos/ files")?;
        self.finish("meshwork --dir n1 sync --wait 30m")?;
        self.timed("backup, files", BACKUP)?;
        self.timed("restore, files", RESTORE)?;
        self.remove(&["n4"])?;
        if self.finish("restic init").is_err() {
            output::note("restic is skipped: it is not installed");
            return Ok(());
        }

        let version = Command::new("restic").arg("version").output()?.stdout;
        output::note(String::from_utf8_lossy(&version).trim());

        self.timed("restic backup, files", "restic --no-cache backup files")?;
        self.remove(&["files"])?;
        self.timed(
            "restic restore, files",
            "restic --no-cache restore latest --target files",
        )?;
        self.remove(&["files", "restic"])
    }

    /// Starts a follower, and waits for its first snapshot.
    fn follow(&self) -> Result<OwnedProcess, Failure> {
        let snapshots =
            || fs::read_dir(self.folder.join("archive/snapshots")).map_or(0, Iterator::count);
        let (before, follower) = (snapshots(), self.start(&format!("{BACKUP} --follow"))?);
        let has_scanned = || (snapshots() > before).then_some(());
        self.stage
            .until("the follower has a snapshot", PATIENCE, has_scanned)?;
        Ok(follower)
    }

    fn after_fire(
        &mut self,
        killed: Instant,
        acknowledged: &[(Instant, String)],
    ) -> Result<(), Failure> {
        self.remove(&["n1", "n2", "n3"])?;
        let (begun, node) = (Instant::now(), Node::new(self.folder, 4, KIND.manner()));
        self.timed("restore, files and all keys", RESTORE)?;
        node.start(self.stage)?;
        let door = node.door()?;
        let read = |name: &str| door.get::<Json>(format!("keys/bench/{name}?level=quorum"));
        self.stage.until("the mesh serves", PATIENCE, || {
            read(&load::key_name(0)).ok()
        })?;
        self.figures.serves_seconds = begun.elapsed().as_secs_f64();
        let lost = acknowledged.iter().filter(|(_, name)| read(name).is_err());
        let first = lost.map(|(at, _)| *at).min().unwrap_or(killed);
        self.figures.lost_seconds = (killed - first).as_secs_f64();
        Ok(())
    }

    fn remove(&self, names: &[&str]) -> Result<(), Failure> {
        Ok(names
            .iter()
            .try_for_each(|name| fs::remove_dir_all(self.folder.join(name)))?)
    }

    fn start(&self, line: &str) -> Result<OwnedProcess, Failure> {
        let mut words = line.split(' ');
        let mut command = match words.next() {
            Some("meshwork") | None => Command::new(std::env::current_exe()?),
            Some(program) => Command::new(program),
        };
        command
            .args(words)
            .current_dir(self.folder)
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        command
            .env("RESTIC_REPOSITORY", "restic")
            .env("RESTIC_PASSWORD", "bench");
        Ok(OwnedProcess(
            command.env_remove("RESTIC_REPOSITORY_FILE").spawn()?,
        ))
    }

    fn finish(&self, line: &str) -> Result<CommandCost, Failure> {
        let (begun, mut process, mut mb) = (Instant::now(), self.start(line)?, 0.0_f64);
        let status = self.stage.until(line, PATIENCE, || {
            mb = mb.max(resident_mb(process.0.id()).unwrap_or_default());
            process.0.try_wait().transpose()
        })??;
        let seconds = begun.elapsed().as_secs_f64();
        let failed = || Failure::new(Exit::Failed, format!("`{line}` failed: {status}"));
        status
            .success()
            .then_some(CommandCost { seconds, mb })
            .ok_or_else(failed)
    }

    fn timed(&mut self, name: &'static str, line: &str) -> Result<(), Failure> {
        let cost = self.finish(line)?;
        self.stage.tell(format_args!(
            "{name}: {:.1} s, {:.0} MB",
            cost.seconds, cost.mb
        ));
        self.figures.commands.push((name, cost));
        Ok(())
    }
}

/// Writes a new key in each millisecond. Returns the names with the times of their acknowledgements.
async fn write_steadily(keys: &Arc<dyn Keys>, lasts: Duration) -> Vec<(Instant, String)> {
    let (mut ticks, mut tasks) = (
        tokio::time::interval(Duration::from_millis(1)),
        JoinSet::new(),
    );
    for number in (0..).take_while(|it| as_f64(*it) < 2e3 * lasts.as_secs_f64()) {
        ticks.tick().await;
        let (keys, name) = (Arc::clone(keys), format!("fire-{number}"));
        tasks.spawn(async move {
            keys.put(number, &name)
                .await
                .map(|()| (Instant::now(), name))
        });
    }
    tasks.join_all().await.into_iter().flatten().collect()
}

fn size_of_folder(folder: &Path) -> std::io::Result<u64> {
    let sizes = fs::read_dir(folder)?.map(|entry| match entry?.path() {
        path if path.is_dir() => size_of_folder(&path),
        path => Ok(path.metadata()?.len()),
    });
    sizes.sum()
}
