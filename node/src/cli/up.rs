//! `meshwork up`: runs the node.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Args;
use meshwork::encryption::{FolderKey, UnlockedFolder};
use meshwork::internals::doors::http::{
    AppsConfig, Http, HttpConfig, InvalidSignIn, SignInConfig, StartHttp,
};
use meshwork::internals::limit_query_memory;
use meshwork::internals::net::{Address, NetLimits, WebCertificate};
use meshwork::internals::protocol::NodeConfig;
use meshwork::internals::shell_word;
use meshwork::internals::store::OpenDataDir;
use meshwork::setup::{LoadMember, Member};
use meshwork::{AppsSettings, Builder, ByteSize, Ended, Mesh, Settings, StartMesh};
use meshwork_backup::{ArchiveFollower, ArchivePlan, BackupError, BackupNode, FailureKind};
use meshwork_node::internals::backup::{ArchiveProgress, report_archive};
use tokio::task::spawn_blocking;

use super::child::spawn;
use super::collector_choice::choose;
use super::exit::{Exit, Failure};
use super::first_start::{self, FirstStart};
use super::folder_key::FolderKeyArgs;
use super::log_output::LogOutput;
use super::logging::LogForm;
use super::otlp::Collector;
use super::reload::{self, AppsServer, ReloadRequests};
use super::signals::Signals;
use super::{logging, node_runtime, output};
use meshwork::internals::platform;

#[derive(Debug, Args)]
#[command(after_help = "\
Ctrl-C or SIGTERM stops the node cleanly; a second Ctrl-C stops it at once. A stop that hangs ends \
after 45 s. A node that is killed loses no acknowledged write. Options given here override settings.toml, for this run only. \
SIGHUP reloads [apps], battery and metered from that file.

An ephemeral node first delivers its writes, for up to 25 s, and exits with code 5 if it cannot.

A node that left its mesh for good, or was removed from it, exits with code 7, and does so at each \
further start, until it joins with a new ticket. For systemd, set RestartPreventExitStatus=7.

Examples:
  meshwork up
  meshwork up --dir /srv/meshwork --log info --log-json
  meshwork up --room 2T               stores up to 2 TiB of the mesh's files on this machine
  meshwork up --apps                  adds an API for web pages at port 7119
  meshwork up --apps 0.0.0.0:7119 --tls cert.pem key.pem --origin https://todo.example
  meshwork up --sign-in-with https://accounts.example --audience todo --grant 'write users/{sub}/'
  meshwork up --wait                  for services: waits for `init` or `join` at the first start")]
pub(crate) struct UpArgs {
    #[command(flatten)]
    first: FirstStart,
    #[command(flatten)]
    key: FolderKeyArgs,
    /// The address for other nodes (UDP and TCP); as in settings.toml by default
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// An address that other nodes should use instead, as name or IP address; can be repeated
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Vec<Address>,
    /// The space on this machine for files that the mesh stores here, such as 500G; a quarter of the
    /// free space by default, and 0 for none
    #[arg(long, value_name = "SIZE")]
    room: Option<ByteSize>,
    /// The space for other files that are written or read here; a quarter of the free space by default
    #[arg(long, value_name = "SIZE")]
    files_cache: Option<ByteSize>,
    /// The address for programs on this machine (HTTP); as in settings.toml by default
    #[arg(long, value_name = "IP:PORT")]
    http: Option<SocketAddr>,
    /// Open the dashboard, and the API for web pages and programs on other machines, at this address
    /// (HTTP); 127.0.0.1:7119 if no address is given
    #[arg(long, value_name = "IP:PORT", num_args = 0..=1, default_missing_value = "127.0.0.1:7119")]
    apps: Option<SocketAddr>,
    /// The TLS certificate and key for --apps, as PEM files
    #[arg(long, num_args = 2, value_names = ["CERT", "KEY"])]
    tls: Vec<PathBuf>,
    /// Allow web pages from this origin to use --apps, such as https://todo.example; can be repeated
    #[arg(long, value_name = "ORIGIN")]
    origin: Vec<String>,
    /// Allow --apps without TLS on other machines: only for networks that you trust
    #[arg(long, conflicts_with = "tls")]
    in_clear: bool,
    /// Let users of an identity provider (OpenID Connect) sign in to --apps: its address, equal to
    /// `iss` in its tokens
    #[arg(long, value_name = "ISSUER", requires_all = ["audience", "grant"])]
    sign_in_with: Option<String>,
    /// The expected `aud` in the tokens of that provider, usually the client id; can be repeated
    #[arg(long, value_name = "NAME", requires = "sign_in_with")]
    audience: Vec<String>,
    /// What signed-in users may do, such as 'write users/{sub}/', 'write notes/ if groups=editors'
    /// or 'share projects/'; can be repeated
    #[arg(long, value_name = "GRANT", requires = "sign_in_with")]
    grant: Vec<String>,
    /// The log level, such as info, or levels by module, such as warn,meshwork=debug
    #[arg(long, default_value = logging::DEFAULT, env = "MESHWORK_LOG", value_name = "FILTER")]
    log: String,
    /// Write the log as one JSON object per line
    #[arg(long)]
    log_json: bool,
    /// Send traces of requests to this OpenTelemetry collector (OTLP over HTTP), such as
    /// http://127.0.0.1:4318. Replicas take part if they have a collector, too. Without this option the
    /// standard variables apply, such as OTEL_EXPORTER_OTLP_ENDPOINT
    #[arg(long, value_name = "URL")]
    otlp: Option<String>,
    /// Let programs with the token cut links, for demonstrations and tests of partitions
    #[arg(long, hide = true)]
    allow_faults: bool,
    /// Use the short periods that suit several nodes on one machine
    #[arg(long, hide = true)]
    loopback_timing: bool,
    /// Cache hardly any values, for measurements of a store that is larger than the memory
    #[arg(long, hide = true)]
    small_cache: bool,
    /// Stop when standard input ends, so that the node does not outlive the program that started it
    #[arg(long, hide = true)]
    stop_at_eof: bool,
    /// Exit with 0 instead of 7, for a supervisor that restarts after every other code
    #[arg(long, hide = true)]
    as_service: bool,
}

/// The memory that all SQL views and queries may take together.
const QUERY_BYTES_MAX: usize = 256 << 20;

/// The memory for cached values with `--small-cache`.
pub(crate) const SMALL_CACHE_BYTES: usize = 1 << 20;

const PURGE_EVERY: Duration = Duration::from_mins(1);

pub(crate) fn run(folder: &Path, args: &UpArgs) -> Result<(), Failure> {
    let form = match args.log_json {
        true => LogForm::Json,
        false => LogForm::Text,
    };
    logging::start(&args.log, form)?;
    let key = args
        .key
        .applies_to(folder)
        .then(|| args.key.key_for(folder))
        .transpose()?;
    if args.stop_at_eof {
        stop_at_eof()?;
    }
    // The views of an encrypted folder are in memory.
    let for_views = key
        .as_ref()
        .and_then(|_| usize::try_from(platform::memory_bytes()? / 2).ok());
    limit_query_memory(QUERY_BYTES_MAX.saturating_add(for_views.unwrap_or(0)));
    let runtime = node_runtime::start()?;
    let signals = runtime.block_on(async { Signals::listen() })?;
    let reloads = runtime.block_on(async { ReloadRequests::listen() })?;
    bound_the_stop()?;
    runtime.spawn(purge_periodically());
    let ended = runtime.block_on(start(folder, args, key, signals, &reloads));
    match ended {
        Err(failure) if args.as_service && failure.exit == Exit::Out => {
            output::failure(&failure);
            Ok(())
        }
        ended => ended,
    }
}

/// Returns freed memory to the system. mimalloc does so only during later large allocations, so a
/// quiet node would keep the memory of its last burst.
async fn purge_periodically() {
    loop {
        tokio::time::sleep(PURGE_EVERY).await;
        crate::purge_freed_memory();
    }
}

async fn start(
    folder: &Path,
    args: &UpArgs,
    key: Option<FolderKey>,
    mut signals: Signals,
    reloads: &ReloadRequests,
) -> Result<(), Failure> {
    if !args
        .first
        .prepare(folder, key.as_ref(), &mut signals)
        .await?
    {
        return Ok(());
    }
    let key = key.filter(|_| !first_start::is_nobodys(folder));
    let _unlocked = key
        .map(|key| UnlockedFolder::open(folder, &key))
        .transpose()?;
    // The folder is checked before anything is created, so that a mistyped one stays absent.
    let member = Member::load(folder);
    let member = member.map_err(|error| first_start::failure(folder, &error))?;
    serve(folder, &member, args, signals, reloads).await
}

/// Warns about problems that keep the node from doing all of its work.
async fn warn(mesh: &Mesh, member: &Member) {
    if let Some(failure) = mesh.status().await.and_then(|status| status.store_failure) {
        output::note(format_args!(
            "# this node refuses writes, and still answers reads: {}",
            output::one_line(&failure)
        ));
    }
    if let Some(warning) = clock_behind(member, SystemTime::now()) {
        output::note(warning);
    }
}

/// Applies the options of the command.
fn with_options(builder: Builder, args: &UpArgs) -> Builder {
    let mut builder = builder.advertise(args.advertise.clone());
    if let Some(listen) = args.listen {
        builder = builder.listen(listen);
    }
    if let Some(ByteSize(bytes)) = args.room {
        builder = builder.room(bytes);
    }
    if let Some(ByteSize(bytes)) = args.files_cache {
        builder = builder.files_cache(bytes);
    }
    let mut config = NodeConfig::default();
    if args.loopback_timing {
        config.membership = meshwork_membership::Config::loopback();
    }
    if args.small_cache {
        config.replication.object_cache_bytes = SMALL_CACHE_BYTES;
    }
    builder.config(config)
}

async fn serve(
    folder: &Path,
    member: &Member,
    args: &UpArgs,
    mut signals: Signals,
    reloads: &ReloadRequests,
) -> Result<(), Failure> {
    let listen = args.listen.unwrap_or(member.settings.listen);
    let http = args.http.unwrap_or(member.settings.http);
    let apps = wanted_apps(folder, member.settings.apps.clone(), args)
        .map_err(|error| Failure::from_error(Exit::Usage, &error))?;
    let backup = match ArchivePlan::of_settings(folder) {
        Err(clone) if clone.kind == FailureKind::Refused => return Err(clone.into()),
        plan => plan,
    };
    let doors = [Some(http), apps.as_ref().map(|apps| apps.listen)];
    let is_taken = |port| doors.iter().flatten().any(|door| door.port() == port);
    let limits = NetLimits {
        nearby: true,
        port_mapping: true,
        tcp: listen.port() == 0 || !is_taken(listen.port()),
        ..NetLimits::default()
    };
    let builder = Mesh::builder(folder).net_limits(limits);
    let builder = with_options(builder, args);
    let (builder, collector) = follow(builder, member, args.otlp.as_deref())?;
    let mesh = builder.start().await;
    let mesh = mesh.map_err(|error| failure(folder, &error))?;
    let config = HttpConfig {
        folder: folder.to_path_buf(),
        listen: http,
        faults: args.allow_faults,
    };
    let (door, mut apps) = match open_doors(&mesh, config, apps).await {
        Ok(doors) => doors,
        Err(error) => {
            mesh.stop().await;
            return Err(error);
        }
    };
    let follower = start_backup(&mesh, backup).await;
    introduce(
        folder,
        &mesh,
        member,
        &door,
        apps.as_ref().map(|it| &it.http),
    )?;
    warn(&mesh, member).await;
    let ended = tokio::select! {
        () = signals.next() => {
            LogOutput::note("stopping; press Ctrl-C again to stop at once");
            Ended::Stopped
        }
        ended = mesh.ended() => ended,
        never = reload_on_request(reloads, folder, member, args, &mesh, &mut apps) => match never {},
    };
    // The API stops first, so that open requests are still answered.
    let stopped = async {
        if let Some(apps) = &apps {
            apps.http.stop().await;
        }
        finish_backup(&mesh, follower).await;
        door.stop().await;
        let is_delivered = mesh.deliver_and_stop().await;
        if let Some(collector) = collector {
            drop(spawn_blocking(|| collector.end()).await);
        }
        is_delivered
    };
    tokio::select! {
        () = signals.next() => Err(Failure::new(Exit::Failed, "stopped at once")),
        is_delivered = stopped => if is_delivered { end(&ended) } else { Err(undelivered(folder)) },
    }
}

/// Applies the settings that can change, at each request. A wrong file changes nothing.
async fn reload_on_request(
    reloads: &ReloadRequests,
    folder: &Path,
    member: &Member,
    args: &UpArgs,
    mesh: &Mesh,
    apps: &mut Option<AppsServer>,
) -> Infallible {
    let mut applied = member.settings.apps.clone();
    let mut reload = async || -> Result<(), Failure> {
        let settings = Settings::read(folder)?;

        // A new server ends the open streams, so an unchanged one stays.
        if settings.apps != applied {
            let config = wanted_apps(folder, settings.apps.clone(), args)?;
            AppsServer::replace(apps, mesh, config).await?;
            applied.clone_from(&settings.apps);
        }

        reload::apply_to_node(mesh, &settings).await;
        Ok(())
    };

    loop {
        reloads.next().await;
        match reload().await {
            Ok(()) => LogOutput::note(
                "reloaded [apps], battery and metered; the other settings need a restart",
            ),
            Err(failure) => {
                let reason = failure.message;
                tracing::error!(%reason, "the node keeps its former settings: correct settings.toml, and reload again");
            }
        }
    }
}

/// Starts the follower. A node serves without one, and reports the reason.
async fn start_backup(
    mesh: &Mesh,
    plan: Result<Option<ArchivePlan>, BackupError>,
) -> Option<ArchiveFollower> {
    let node = BackupNode::new(mesh, tokio::runtime::Handle::current());
    let started = plan.transpose()?.and_then(|plan| plan.follow(&node?));
    if let Err(error) = &started {
        tracing::error!(%error, "this node runs without its backup");
        let progress = ArchiveProgress {
            archive: "in `backup_to`".into(),
            lag_ms: None,
            problem: Some(error.to_string()),
            warning: None,
        };
        report_archive(mesh, progress).await;
    }
    started.ok()
}

/// Saves the last writes to the archive, unless the node has already ended.
async fn finish_backup(mesh: &Mesh, follower: Option<ArchiveFollower>) {
    if let Some(follower) = follower
        && mesh.status().await.is_some()
        && let Ok(Err(failure)) = spawn_blocking(|| follower.stop()).await
    {
        output::note(format_args!("# {}", output::one_line(&failure.message)));
    }
}

fn undelivered(folder: &Path) -> Failure {
    let message = "this ephemeral node has stopped before its writes reached their replicas";
    Failure::new(Exit::Unavailable, message).hint(format!(
        "keep the folder {}, and run `meshwork up` again when the mesh can be reached",
        folder.display()
    ))
}

/// Makes the node send traces, if there is a collector.
fn follow(
    builder: Builder,
    member: &Member,
    collector: Option<&str>,
) -> Result<(Builder, Option<Collector>), Failure> {
    let Some(named) = choose(collector, |name| std::env::var(name).ok()) else {
        return Ok((builder, None));
    };
    match Collector::start(&named, &member.settings.name) {
        Ok((collector, sink)) => Ok((builder.spans(sink), Some(collector))),
        Err(failure) if named.is_typed => Err(failure),
        Err(failure) => {
            let reason = failure.message;
            tracing::warn!(%reason, "no traces are sent: the OpenTelemetry variables name no collector that accepts OTLP over HTTP, such as http://127.0.0.1:4318");
            Ok((builder, None))
        }
    }
}

/// Starts both API servers or none.
async fn open_doors(
    mesh: &Mesh,
    config: HttpConfig,
    apps: Option<AppsConfig>,
) -> Result<(Http, Option<AppsServer>), Failure> {
    let door = Http::start(mesh.clone(), config);
    let door =
        door.map_err(|error| not_started(error, "--http, or with `http` in settings.toml"))?;
    let apps = apps.map(|config| AppsServer::start(mesh, config));
    match apps.transpose() {
        Ok(apps) => Ok((door, apps)),
        Err(error) => {
            door.stop().await;
            Err(not_started(
                error,
                "--apps, or with `listen` under [apps] in settings.toml",
            ))
        }
    }
}

/// Adds the option that chooses the address of an API to the errors about this address.
pub(super) fn not_started(error: StartHttp, option: &str) -> Failure {
    match matches!(error, StartHttp::InUse { .. } | StartHttp::Listen { .. }) {
        true => Failure::new(Exit::Failed, error.to_string())
            .hint(format!("choose another address with {option}")),
        false => error.into(),
    }
}

/// The configuration of the API server for applications. The command line overrides the settings.
fn wanted_apps(
    folder: &Path,
    settings: Option<AppsSettings>,
    args: &UpArgs,
) -> Result<Option<AppsConfig>, InvalidSignIn> {
    let is_wanted = args.apps.is_some() || args.sign_in_with.is_some() || settings.is_some();
    if !is_wanted {
        return Ok(None);
    }
    let settings = settings.unwrap_or_default();
    let listen = args.apps.unwrap_or(settings.listen);
    let mut config = AppsConfig::new(folder.to_path_buf(), listen);
    config.certificate = match &args.tls[..] {
        [chain, key] => Some((chain.clone(), key.clone())),
        _ => settings.certificate.map(|chain| {
            let key = settings.certificate_key.unwrap_or_else(|| chain.clone());
            (chain, key)
        }),
    }
    .map(|(chain, key)| WebCertificate { chain, key });
    config.origins = match args.origin.is_empty() {
        true => settings.origins,
        false => args.origin.clone(),
    };
    config.in_clear = args.in_clear || settings.in_clear;
    config.sign_in = match (&args.sign_in_with, settings.sign_in) {
        (Some(issuer), _) => Some(SignInConfig::new(
            issuer,
            &args.audience.join(","),
            &args.grant,
        )?),
        (None, Some(set)) => Some(SignInConfig::new(&set.issuer, &set.audience, &set.grants)?),
        (None, None) => None,
    };
    Ok(Some(config))
}

/// Ends the process if a stop takes too long. A thread of its own listens to the signal, because a
/// hanging disk or share can block all others. No acknowledged write depends on an orderly stop.
fn bound_the_stop() -> Result<(), Failure> {
    Signals::each(Signals::listen_to_system, || {
        std::thread::sleep(STOP_TIMEOUT);
        LogOutput::note("the node ends without an orderly stop, because a disk or a share hangs");
        std::process::exit(1)
    })
}

/// Longer than the delivery of an ephemeral node together with the last backup.
const STOP_TIMEOUT: Duration = Duration::from_secs(45);

/// Stops the node when standard input ends.
fn stop_at_eof() -> Result<(), Failure> {
    let wait = || {
        // The data is ignored, and an error counts as the end.
        drop(io::copy(&mut io::stdin().lock(), &mut io::sink()));
        Signals::raise();
    };
    spawn("stop-at-eof", wait)?;
    Ok(())
}

fn introduce(
    folder: &Path,
    mesh: &Mesh,
    member: &Member,
    door: &Http,
    apps: Option<&Http>,
) -> Result<(), Failure> {
    let name = output::one_line(&member.settings.name);
    output::line(format_args!("node      {name} ({})", mesh.id()))?;
    let mesh_name = output::one_line(mesh.mesh_name());
    output::line(format_args!("mesh      {mesh_name}"))?;
    output::line(format_args!("folder    {}", folder.display()))?;
    for address in mesh.addresses() {
        output::line(format_args!("listens   {address} (UDP and TCP)"))?;
    }
    output::line(format_args!("http      {}", door.url()))?;
    if let Some(apps) = apps {
        output::line(format_args!("apps      {}", apps.url()))?;
    }
    output::line("next      meshwork invite    add another machine")?;
    output::line("          meshwork status    show the members")?;
    output::line("          meshwork open      open the dashboard")?;
    output::line("          Ctrl-C             stop this node; its data stays")
}

/// Returns a warning if the clock is set to a time before this node joined. The node runs anyway,
/// because the clock may be corrected at any moment.
fn clock_behind(member: &Member, now: SystemTime) -> Option<String> {
    let issued_s = member.credential.leaf()?.issued_s();
    let issued = UNIX_EPOCH.checked_add(Duration::from_secs(issued_s))?;
    let behind = issued.duration_since(now).ok()?;
    (behind > CLOCKS_DIFFER_MAX).then(|| {
        format!(
            "# this machine's clock is wrong: it says {}, but this node joined at {}. Set the clock. Until then, values written here count as older than values \
             that others write at the same time, and with a clock before 1975 members are reached by TCP only",
            humantime::format_rfc3339_seconds(now),
            humantime::format_rfc3339_seconds(issued)
        )
    })
}

/// The clock of the node that issued the certificate may have been a little ahead.
const CLOCKS_DIFFER_MAX: Duration = Duration::from_hours(1);

/// Returns the result of the program after the node has ended.
pub(super) fn end(ended: &Ended) -> Result<(), Failure> {
    if *ended == Ended::Stopped {
        return Ok(());
    }
    let exit = match *ended == Ended::Removed {
        true => Exit::Out,
        false => Exit::Failed,
    };
    Err(Failure::from_error(exit, ended))
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the others say themselves what to do"
)]
pub(super) fn failure(folder: &Path, error: &StartMesh) -> Failure {
    let failure = Failure::from_error(Exit::Failed, error);
    match error {
        StartMesh::Folder(OpenDataDir::InUse { .. }) => failure.hint(format!(
            "the node is already running: `meshwork status --dir {}`",
            shell_word(folder)
        )),
        StartMesh::Member(LoadMember::Settings(_)) => {
            failure.hint("correct settings.toml, or delete it to use the defaults")
        }
        _ => failure,
    }
}
