//! `meshwork init` and `meshwork join`: create a node in a data folder.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use meshwork::encryption::UnlockedFolder;
use meshwork::errors::KeyFile;
use meshwork::internals::admission::{KeyPurpose, RefuseTicket, Ticket};
use meshwork::internals::net::{Address, JoinMesh};
use meshwork::setup::{self, Member, SetUp, SetupOptions};
use meshwork::{MemberRole, MemberTier, StoreEngine};
use serde_json::json;

use super::backup::ShownProgress;
use super::backup::takeover::{self, TakeoverArgs};
use super::confirm::Consent;
use super::exit::{Exit, Failure};
use super::folder_key::{FolderKeyArgs, print_recovery_key};
use super::input::{self, read_stdin};
use super::signals::thread_runtime;
use super::{keep, output, span, unfounded};

#[derive(Debug, Args)]
#[command(after_help = "\
Creates the mesh key, the key of this node, and its data folder. The mesh key (the file mesh.key) \
can admit any machine: keep a copy in a safe place. Name, zone and addresses can be changed later \
in settings.toml.

With --mesh-key, the node becomes an administrator of the existing mesh of that key. Use this if \
no remaining member can run `meshwork invite`. Removing or limiting the founder revokes its key; \
`meshwork mesh-key new FILE` issues another.

With --restore, the node also gets all data of a backup, and becomes the only server and voter. The \
servers and voters of the backup are removed for good. Other machines return by themselves.

Examples:
  meshwork init --mesh home
  meshwork init --mesh home --server --name cellar --zone house --dir /srv/meshwork
  meshwork init --mesh home --encrypt --key-file /run/credentials/meshwork
  meshwork init --mesh home --mesh-key /media/safe/mesh.key
  meshwork init --restore home.json.gz --mesh-key /media/safe/mesh.key")]
pub(crate) struct InitArgs {
    /// The name of the new mesh
    #[arg(long, value_name = "NAME", required_unless_present_any = ["mesh_key", "restore"])]
    mesh: Option<String>,
    /// Continue an existing mesh with a copy of mesh.key, or the file from `meshwork mesh-key new`
    #[arg(long, value_name = "FILE")]
    mesh_key: Option<PathBuf>,
    #[command(flatten)]
    node: NodeArgs,
    #[command(flatten)]
    takeover: TakeoverArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
A ticket admits one node, until it expires. If joining is interrupted, use the same ticket here \
again.

If the data folder holds a mesh of its own that has no other member and no data, such as one that \
a service made at its first start, the node leaves it first.

Examples:
  meshwork join meshwork:AbC...
  ssh cellar meshwork invite | meshwork join -
  meshwork join --keep notes/ meshwork:AbC...")]
pub(crate) struct JoinArgs {
    /// The ticket from `meshwork invite`; `-` reads standard input
    ticket: String,
    /// Mirror a namespace on this node from the start, as `meshwork keep` does; can be repeated
    #[arg(long, value_parser = keep::namespace, value_name = "NAMESPACE")]
    keep: Vec<String>,
    /// Do not ask before leaving an empty mesh that this node founded
    #[arg(long, short)]
    yes: bool,
    /// How long to try
    #[arg(long, default_value = "20s", value_parser = span::parse, value_name = "TIME", allow_hyphen_values = true)]
    timeout: Duration,
    #[command(flatten)]
    node: NodeArgs,
}

/// The options for the settings of a new node.
#[derive(Debug, Args)]
struct NodeArgs {
    /// The name of this node; the host name by default
    #[arg(long)]
    name: Option<String>,
    /// Where this node is, such as a house or a rack: replicas are spread over zones
    #[arg(long)]
    zone: Option<String>,
    /// The address for other nodes (UDP and TCP); 0.0.0.0:7117 or another free port by default
    #[arg(long, value_name = "IP:PORT")]
    listen: Option<SocketAddr>,
    /// An address that other nodes should use instead, as name or IP address; can be repeated
    #[arg(long, value_name = "HOST:PORT")]
    advertise: Vec<Address>,
    /// The address for programs on this machine (HTTP); 127.0.0.1:7118 or another free port by default
    #[arg(long, value_name = "IP:PORT")]
    http: Option<SocketAddr>,
    /// This machine stays on: store the keys on it first, so that they are readable while laptops sleep
    #[arg(long)]
    server: bool,
    /// This machine is cold storage: it gets the content of every file, and may sleep
    #[arg(long)]
    cold: bool,
    /// Let this node vote on strong keys and locks: for machines that are always on
    #[arg(long)]
    voter: bool,
    /// The storage engine: fjall by default, or sled, which can lose acknowledged writes in a power cut
    #[arg(long, value_parser = engine, value_name = "ENGINE")]
    store: Option<StoreEngine>,
    /// Encrypt the data folder. Asks for a passphrase, unless one of the next two options names a key
    #[arg(long)]
    encrypt: bool,
    #[command(flatten)]
    key: FolderKeyArgs,
    /// Print the new node as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn init(folder: &Path, args: &InitArgs) -> Result<(), Failure> {
    if let (Some(source), Some(key_file)) = (&args.takeover.restore, &args.mesh_key) {
        let planned = args.takeover.plan(folder, source, key_file)?;
        return restore(folder, &planned, &args.node);
    }
    let (mesh, options) = (args.mesh.as_deref().unwrap_or("mesh"), args.node.options());
    let unlocked = args.node.unlock(folder)?;
    let member = match &args.mesh_key {
        Some(key_file) => setup::continue_mesh(folder, mesh, key_file, &options),
        None => setup::found(folder, mesh, &options),
    };
    let mut member = member.map_err(failure)?;
    choose_engine(folder, &mut member, args.node.store)?;
    args.node.write_role(folder, &member)?;
    if args.node.json {
        return output::json(&json(folder, &member, unlocked.as_ref()));
    }
    unlocked.iter().try_for_each(print_recovery_key)?;
    let (shown, name) = (folder.display(), output::one_line(&member.settings.name));
    let (mesh, id) = (
        output::one_line(&member.mesh_name),
        member.keypair.node_id(),
    );
    let export = unlocked.map_or("", |_| ": `meshwork store export mesh.key FILE`");
    if args.mesh_key.is_some() {
        return output::line(format_args!(
            "Continued mesh {mesh} with node {name}.
  folder     {shown}
  node id    {id}
{NEXT} Then name a remaining member: `meshwork connect HOST:PORT`."
        ));
    }
    output::line(format_args!(
        "Founded mesh {mesh} with node {name}.
  mesh key   {shown}/mesh.key   keep a copy somewhere safe{export}
  node key   {shown}/node.key   never copy it to another machine
  store      {shown}/store
  settings   {shown}/settings.toml
  node id    {id}
{NEXT}"
    ))
}

fn restore(
    folder: &Path,
    planned: &meshwork_backup::MeshRestore,
    node: &NodeArgs,
) -> Result<(), Failure> {
    let unlocked = node.unlock(folder)?;
    let mut member = planned.set_up(folder, &node.options()).map_err(failure)?;
    choose_engine(folder, &mut member, node.store)?;
    let report = planned.run(folder, &ShownProgress::default())?;
    if node.json {
        output::json(&takeover::json(
            planned,
            &report,
            json(folder, &member, unlocked.as_ref()),
        ))?;
        return Ok(report.check()?);
    }
    unlocked.iter().try_for_each(print_recovery_key)?;
    takeover::tell(planned, &report, "removed")?;
    let [mesh, name] = [&member.mesh_name, &member.settings.name].map(|it| output::one_line(it));
    output::line(format_args!(
        "Node {name} in {} is the server and voter of mesh {mesh}.
If a removed machine has survived, delete this folder, and add --survivor NODE.
{NEXT} Devices find it at the address or name of an old server.",
        folder.display()
    ))?;
    Ok(report.check()?)
}

const NEXT: &str = "Next: start the node with `meshwork up`.";

pub(crate) fn join(folder: &Path, args: &JoinArgs) -> Result<(), Failure> {
    let ticket = match args.ticket.as_str() {
        "-" => input::text(read_stdin()?)?,
        ticket => ticket.to_owned(),
    };
    // An e-mail program may have wrapped the line.
    let ticket: String = ticket.split_whitespace().collect();
    if ticket.starts_with(meshwork_leaf::LeafTicket::PREFIX) {
        return Err(Failure::new(Exit::Usage, "this ticket is for leaves")
            .hint("get a ticket for a member: `meshwork invite`, without --leaf"));
    }
    let ticket: Ticket = ticket.parse().map_err(|error| {
        Failure::from_error(Exit::Usage, &error)
            .hint("copy the whole line that `meshwork invite` printed, from `meshwork:` to its end")
    })?;
    if ticket.is_ephemeral() && (args.node.server || args.node.voter || args.node.cold) {
        let message = "this ticket is for an ephemeral member, which cannot be a server or voter, or cold storage";
        return Err(Failure::new(Exit::Usage, message)
            .hint("get another ticket: `meshwork invite`, without --ephemeral"));
    }
    let options = SetupOptions {
        keep: args.keep.clone(),
        ..args.node.options()
    };
    let unlocked = args.node.unlock(folder)?;
    let consent = Consent::from(args.yes);
    let has_stopped = unfounded::leave(folder, &ticket, consent)?;
    let joining = setup::join(folder, &ticket, &options, args.timeout);
    let mut member = thread_runtime()?.block_on(joining).map_err(failure)?;
    choose_engine(folder, &mut member, args.node.store)?;
    args.node.write_role(folder, &member)?;
    if args.node.json {
        return output::json(&json(folder, &member, unlocked.as_ref()));
    }
    unlocked.iter().try_for_each(print_recovery_key)?;
    let (mesh, name) = (&member.mesh_name, &member.settings.name);
    let (mesh, name) = (output::one_line(mesh), output::one_line(name));
    output::line(format_args!("Joined mesh {mesh} as {name}."))?;
    output::line(format_args!("  folder     {}", folder.display()))?;
    output::line(format_args!("  node id    {}", member.keypair.node_id()))?;
    output::line(match has_stopped {
        true => "Next: restart the service of this node, or run `meshwork up`.",
        false => NEXT,
    })
}

fn json(folder: &Path, member: &Member, unlocked: Option<&UnlockedFolder>) -> serde_json::Value {
    let mut node = json!({
        "mesh": member.mesh_name,
        "name": member.settings.name,
        "id": member.keypair.node_id().to_string(),
        "folder": folder.display().to_string(),
        "listen": member.settings.listen.to_string(),
        "http": member.settings.http.to_string(),
    });
    if let (Some(unlocked), Some(node)) = (unlocked, node.as_object_mut()) {
        node.insert("recovery_key".into(), unlocked.recovery_key().into());
    }
    node
}

fn engine(name: &str) -> Result<StoreEngine, String> {
    match StoreEngine::try_from(name.to_owned()) {
        Ok(StoreEngine::Memory) => Err("a node needs a durable engine: fjall or sled".into()),
        parsed => parsed.map_err(|error| error.to_string()),
    }
}

/// Writes the engine of `--store` to the settings of a node that has no store yet.
pub(super) fn choose_engine(
    folder: &Path,
    member: &mut Member,
    engine: Option<StoreEngine>,
) -> Result<(), Failure> {
    let Some(engine) = engine else {
        return Ok(());
    };
    let other = if engine == StoreEngine::Fjall {
        "sled"
    } else {
        "fjall"
    };
    if folder.join("store").join(other).exists() {
        output::note(format_args!(
            "# warning: --store has no effect, because this folder has a store of the engine {other}"
        ));
        return Ok(());
    }
    if engine != StoreEngine::Fjall {
        output::note(
            "# warning: in a power cut, sled can lose acknowledged writes or fail to open. The default engine, fjall, does not",
        );
    }
    member.settings.store = engine;
    member.settings.write(folder).map_err(|error| {
        Failure::from(error)
            .hint("the node is set up: set `store` in its settings.toml before it starts")
    })
}

impl NodeArgs {
    fn unlock(&self, folder: &Path) -> Result<Option<UnlockedFolder>, Failure> {
        let unlock = || {
            Ok(UnlockedFolder::open_or_create(
                folder,
                &self.key.key_for(folder)?,
            )?)
        };
        (self.encrypt || self.key.applies_to(folder))
            .then(unlock)
            .transpose()
    }

    fn write_role(&self, folder: &Path, member: &Member) -> Result<(), Failure> {
        if self.server {
            let written = member.settings.write_with_role(folder, MemberRole::Server);
            written.map_err(|error| Failure::from(error).hint("the node is set up, but is no server yet: set `server = true` in its settings.toml"))?;
        }
        if self.cold {
            let written = member.settings.write_with_tier(folder, MemberTier::Cold);
            written.map_err(|error| Failure::from(error).hint("the node is set up, but is no cold storage yet: set `cold = true` in its settings.toml"))?;
        }
        Ok(())
    }

    fn options(&self) -> SetupOptions {
        SetupOptions {
            name: self.name.clone(),
            zone: self.zone.clone(),
            listen: self.listen,
            http: self.http,
            voter: self.voter,
            advertise: self.advertise.clone(),
            keep: Vec::new(),
        }
    }
}

#[expect(
    clippy::needless_pass_by_value,
    reason = "the shape that `map_err` wants"
)]
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the rest is the machine's fault"
)]
pub(super) fn failure(error: SetUp) -> Failure {
    let (exit, hint) = match &error {
        SetUp::Name => (Exit::Usage, ""),
        SetUp::Key(KeyFile::Malformed {
            purpose: KeyPurpose::Mesh,
            ..
        }) => (
            Exit::Failed,
            "take the mesh key from an encrypted folder with `meshwork store export mesh.key FILE`",
        ),
        SetUp::Member { .. } | SetUp::MemberElsewhere { .. } => (Exit::Refused, ""),
        SetUp::Join(JoinMesh::Refused(RefuseTicket::Unavailable)) => (
            Exit::Unavailable,
            "the ticket is still valid: try again later",
        ),
        SetUp::Join(JoinMesh::Refused(_)) => (
            Exit::Refused,
            "get a new ticket: run `meshwork invite` on a member",
        ),
        SetUp::Join(JoinMesh::Clock { .. }) => (
            Exit::Failed,
            "set this machine's clock (`date` shows it), and try again: the ticket is still valid",
        ),
        SetUp::Join(JoinMesh::InviterClock { .. }) => (
            Exit::Failed,
            "set the clock of the machine that made the ticket, and run `meshwork invite` there again",
        ),
        SetUp::Join(JoinMesh::Credential(_)) => (
            Exit::Failed,
            "compare the clocks of both machines (`date -u`), and get a new ticket",
        ),
        SetUp::Join(JoinMesh::Unreachable { addresses })
            if addresses.iter().all(|address| address.ip().is_loopback()) =>
        {
            (
                Exit::Unavailable,
                "the ticket was made by a node that listens on 127.0.0.1 only. Run `meshwork invite` there again: it says which setting to change",
            )
        }
        SetUp::Join(JoinMesh::Unreachable { .. } | JoinMesh::Broken | JoinMesh::Timeout) => (
            Exit::Unavailable,
            "check that `meshwork up` runs on the machine that made the ticket, and that its firewall allows UDP and TCP at that port. If this network allows only web pages, the other node must listen at port 443. The ticket is still valid",
        ),
        SetUp::Join(JoinMesh::WrongPeer { .. }) => (
            Exit::Unavailable,
            "the machine that made the ticket is off, or has another address now: run `meshwork invite` on a member that is running",
        ),
        _ => (Exit::Failed, ""),
    };
    let failure = Failure::from_error(exit, &error);
    if hint.is_empty() {
        failure
    } else {
        failure.hint(hint)
    }
}
