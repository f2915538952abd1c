//! `meshwork keep`: namespaces that this node mirrors.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use clap::Args;
use meshwork::internals::doors::answers::Done;
use meshwork::internals::doors::answers::namespaces::{
    MirrorEnded, MirroredNamespace, MirrorsAnswer,
};
use meshwork_sync::{InvalidKey, Key};
use ureq::http::Method;

use super::api_path::ApiPath;
use super::client::{NodeClient, WithJson};
use super::exit::{Exit, Failure};
use super::{output, progress, span};

#[derive(Debug, Args)]
#[command(after_help = "\
In a mesh with more than three nodes, each node stores only a part of all keys. A node that \
mirrors a namespace stores all of it, so it can read, list and write those keys with no network. \
Changes arrive as they are made and, after the node was offline, as soon as it reaches another \
member. The other members need no setting.

Files of more than 64 KiB have their content on two or three members. With --files, the content of all \
files is on this node as well, and is never deleted to free space.

Examples:
  meshwork keep notes/                mirror `notes` on this node from now on
  meshwork keep notes/ --wait 1m      the same, and wait until all of it is here
  meshwork keep fleet/door-17/        mirror only the keys that begin with this
  meshwork keep photos/ --files       mirror `photos` with the content of its files
  meshwork keep                       list what is mirrored here
  meshwork keep notes/ --off          stop mirroring it")]
pub(crate) struct KeepArgs {
    /// The namespace, or the beginning of some keys in it; without it, list the mirrors
    #[arg(value_parser = namespace_or_prefix, value_name = "NAMESPACE")]
    namespace: Option<String>,
    /// Also store the content of all its files here
    #[arg(long, requires = "namespace")]
    files: bool,
    /// Stop mirroring it: its keys and files may stay as a cache while there is room
    #[arg(long, requires = "namespace", conflicts_with_all = ["wait", "files"])]
    off: bool,
    /// Wait up to this long until all earlier writes are here, such as 1m
    #[arg(long, requires = "namespace", value_parser = span::parse, value_name = "TIME", allow_hyphen_values = true)]
    wait: Option<Duration>,
    /// Print the mirrored namespaces as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(folder: &Path, args: &KeepArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    if let Some(namespace) = &args.namespace {
        let path = match namespace.contains('/') {
            true if args.files => {
                return Err(Failure::new(Exit::Usage, "--files needs a whole namespace"));
            }
            true => ApiPath::from("kept").with("prefix", namespace),
            false => format!("kept/{namespace}").into(),
        };
        if args.off {
            let MirrorEnded { was_kept } = door.send(Method::DELETE, path, b"")?;
            if !was_kept {
                return Err(not_mirrored(&door, namespace)?);
            }
        } else {
            let path = path.with_some("files", args.files.then_some("1"));
            door.send::<Done>(Method::PUT, path, b"")?;
        }
        if let Some(wait) = args.wait {
            wait_for(&door, namespace, wait)?;
        }
    }
    if args.namespace.is_some() && !args.json {
        return Ok(());
    }
    let answer: WithJson<MirrorsAnswer> = door.get("kept")?;
    if args.json {
        return output::json(&answer);
    }
    for mirrored in &answer.kept {
        let mut shown = format!("{}/", mirrored.namespace);
        if mirrored.by_setting {
            shown += " by its settings";
        }
        if mirrored.missing > 0 {
            let missing = mirrored.missing;
            shown += &format!(" ({missing} of 4096 partitions are not here yet)");
        }
        shown += match mirrored.files {
            Some(true) => " with all files",
            Some(false) => " with files, of which some are not here yet",
            None => "",
        };
        output::line(shown)?;
    }
    for (prefix, is_complete) in &answer.prefixes {
        output::line(
            output::one_line(prefix)
                + if *is_complete {
                    ""
                } else {
                    " (some keys are not here yet)"
                },
        )?;
    }
    Ok(())
}

fn not_mirrored(door: &NodeClient, namespace: &str) -> Result<Failure, Failure> {
    let message = format!("{namespace} is not mirrored by `meshwork keep` on this node");
    let failure = Failure::new(Exit::NotFound, message);
    Ok(match kept(door.get("kept")?, namespace) {
        Some(_) => failure.hint(format!(
            "the settings of the namespace make this node a mirror: `meshwork namespace show {namespace}`"
        )),
        None => failure,
    })
}

/// Returns the node's report about a namespace, if the node mirrors it.
fn kept(answer: MirrorsAnswer, namespace: &str) -> Option<MirroredNamespace> {
    let MirrorsAnswer { kept, prefixes, .. } = answer;
    if let Some(is_complete) = prefixes.get(namespace) {
        let missing = if *is_complete { 0 } else { 4_096 };
        return Some(MirroredNamespace {
            namespace: namespace.into(),
            missing,
            by_setting: false,
            files: None,
        });
    }
    kept.into_iter().find(|kept| kept.namespace == namespace)
}

fn wait_for(door: &NodeClient, namespace: &str, wait: Duration) -> Result<(), Failure> {
    let until = Instant::now() + wait;
    let prefix = super::ls::prefix(namespace).unwrap_or_default();
    let line = progress::of_bytes(0);
    loop {
        let answer: MirrorsAnswer = door.get("kept")?;
        let behind = answer.behind.get(&prefix).copied().unwrap_or_default();
        line.set_length(behind.bytes + behind.bytes_left);
        line.set_position(behind.bytes);
        let kept = kept(answer, namespace);
        let lacks_files = kept.as_ref().is_some_and(|kept| kept.files == Some(false));
        let is_complete = kept.as_ref().is_some_and(|kept| kept.missing == 0);
        let missing = kept.map_or(0, |kept| kept.missing.max(behind.partitions));
        if missing == 0 && !lacks_files {
            return Ok(());
        }
        if Instant::now() >= until {
            let message = match missing {
                0 => format!("some files of {namespace} are not here yet"),
                _ if is_complete => format!(
                    "{namespace} is mirrored, but the latest writes of its replicas are not confirmed yet"
                ),
                _ => format!("{missing} of 4096 partitions of {namespace} are not here yet"),
            };
            return Err(Failure::new(Exit::Unavailable, message)
                .hint("copying continues in the background. See which members are offline: `meshwork status`"));
        }
        sleep(LOOK_EVERY);
    }
}

fn namespace_or_prefix(text: &str) -> Result<String, InvalidKey> {
    namespace(text).or_else(|_| super::ls::prefix(text))
}

/// Parses a namespace, with or without its slash.
pub(super) fn namespace(text: &str) -> Result<String, InvalidKey> {
    let name = text.strip_suffix('/').unwrap_or(text);
    Key::new(name, b"*").map(|_| name.to_owned())
}
const LOOK_EVERY: Duration = Duration::from_millis(100);
