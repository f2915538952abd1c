//! `meshwork mesh-key`, and the warnings of the commands that revoke the key.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use data_encoding::BASE64;
use meshwork::internals::doors::answers::members::MemberList;
use meshwork::internals::doors::answers::mesh_keys::{ListedMeshKey, MeshKeyChain, MeshKeyList};
use meshwork::internals::protocol::MemberStatus;
use meshwork::setup::Keypair;
use meshwork_base::internals::MeshKey;
use serde_json::json;

use super::client::NodeClient;
use super::exit::{Exit, Failure};
use super::output;
use super::strong::short;

#[derive(Debug, Args)]
#[command(after_help = "\
`meshwork init --restore` needs the mesh key to bring the mesh back after all servers were lost. \
Replace the key if its file is lost or stolen, and when you remove or limit the founder.

Examples:
  meshwork mesh-key
  meshwork mesh-key new /media/safe/home.key
  meshwork mesh-key check /media/safe/home.key")]
pub(crate) struct MeshKeyArgs {
    #[command(subcommand)]
    command: Option<MeshKeyCommand>,
    /// Print the valid keys as JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum MeshKeyCommand {
    /// Write a new mesh key to a file, and revoke the earlier keys
    New {
        /// A new file outside the data folder
        file: PathBuf,
    },
    /// Check that a saved key is still valid
    Check {
        /// The file of the key
        file: PathBuf,
    },
}

pub(crate) fn run(folder: &Path, args: &MeshKeyArgs) -> Result<(), Failure> {
    let node = NodeClient::open(folder)?;
    let list = match &args.command {
        Some(MeshKeyCommand::New { file }) => {
            check_place(folder, file)?;
            replace(&node, file)?
        }
        Some(MeshKeyCommand::Check { file }) => check(&node, file)?,
        None => node.get(ROUTE)?,
    };
    if args.json {
        return output::json(&list);
    }
    let members = node.get::<MemberList>("members")?.members;
    for key in &list.keys {
        output::line(describe(key, &members))?;
    }
    match &args.command {
        Some(MeshKeyCommand::New { file }) => output::line(format_args!(
            "The earlier keys are revoked. Members that are offline learn of this when they reconnect.
Next: keep {} away from the members and the backups, because it can admit any machine.",
            file.display()
        )),
        None if !list.keys.iter().any(|key| key.saved) => output::line(MISSING),
        Some(MeshKeyCommand::Check { .. }) | None => Ok(()),
    }
}

/// Warns if removing or limiting the chosen members would revoke the mesh key.
pub(super) fn warn_of_revocation(node: &NodeClient, chosen: &[MemberStatus]) {
    // A node of an earlier release lacks the route.
    let Ok(MeshKeyList { keys }) = node.get(ROUTE) else {
        return;
    };
    let holds = |it: &MemberStatus| keys.iter().any(|key| key.revoked_with.contains(&it.id));
    if let Some(holder) = chosen.iter().find(|it| holds(it)) {
        output::note(format_args!(
            "This revokes the mesh key, because it may be on the disk of {}. Replace it before or afterwards: `meshwork mesh-key new FILE`.",
            output::one_line(&holder.name)
        ));
    }
}

/// Names the next step if the mesh has no valid key.
pub(super) fn warn_if_missing(node: &NodeClient) {
    let list = node.get::<MeshKeyList>(ROUTE);
    if list.is_ok_and(|list| !list.keys.iter().any(|key| key.saved)) {
        output::note(MISSING);
    }
}

/// Refuses an unfit path before the node records a key.
fn check_place(folder: &Path, file: &Path) -> Result<(), Failure> {
    let path = std::path::absolute(file)?;
    let parent = path.parent().and_then(|it| it.canonicalize().ok());
    let problem = match parent.filter(|it| it.is_dir()) {
        _ if file == Path::new("-") => "is not a file, and the key is never printed",
        _ if path.symlink_metadata().is_ok() => "exists already, and keys are never overwritten",
        None => "is in a folder that does not exist",
        Some(parent) if parent.starts_with(folder.canonicalize()?) => {
            "is in the data folder, and would be lost or stolen with this node"
        }
        Some(_) => return Ok(()),
    };
    let message = format!("{} {problem}", file.display());
    Err(Failure::new(Exit::Refused, message).hint("name another file"))
}

fn replace(node: &NodeClient, file: &Path) -> Result<MeshKeyList, Failure> {
    let keypair = Keypair::generate()?;
    let body = json!({"id": keypair.node_id().to_string()});
    let MeshKeyChain { chain } = node.post(ROUTE, &body)?;
    let key = MeshKey::certified(keypair, &BASE64.decode(chain.as_bytes())?);
    let key =
        key.ok_or_else(|| Failure::new(Exit::Failed, "the node sent an invalid certificate"))?;
    key.save_new(file)
        .map_err(|it| Failure::from(it).hint("no key was revoked: name another file"))?;
    node.post("mesh-keys/confirm", &body).map_err(|it| {
        it.hint("keep this file and the earlier key until the command succeeds with another file")
    })
}

pub(super) fn check(node: &NodeClient, file: &Path) -> Result<MeshKeyList, Failure> {
    let key = MeshKey::load(file).map_err(|it| super::setup::failure(it.into()))?;
    let mut list: MeshKeyList = node.get(ROUTE)?;
    list.keys.retain(|it| it.id == key.id().to_string());
    if list.keys.is_empty() {
        let message = format!("{} is revoked, or unknown to this node", file.display());
        let hint = "use the latest key of this mesh, or run `meshwork mesh-key new FILE`";
        return Err(Failure::new(Exit::Refused, message).hint(hint));
    }
    Ok(list)
}

fn describe(key: &ListedMeshKey, members: &[MemberStatus]) -> String {
    let issuer = key.issuer.as_ref().map(|id| {
        let member = members.iter().find(|it| it.id == *id);
        member.map_or_else(|| short(id), |it| output::one_line(&it.name))
    });
    let origin = match (issuer, key.confirmed_ms) {
        (None, _) => "it is the file mesh.key of the founder".to_owned(),
        (Some(issuer), Some(ms)) => format!("{issuer} issued it at {}", output::date(ms)),
        (Some(issuer), None) => format!("{issuer} issued it, but may not have saved it"),
    };
    format!("Mesh key {} is valid: {origin}.", short(&key.id))
}

const ROUTE: &str = "mesh-keys";
const MISSING: &str = "The mesh has no valid mesh key, so no backup can bring it back. Run `meshwork mesh-key new FILE` now.";
