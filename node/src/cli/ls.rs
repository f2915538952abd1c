//! `meshwork ls`: lists namespaces and keys.

use std::path::Path;

use clap::Args;
use meshwork::internals::doors::answers::bytes::Bytes;
use meshwork::internals::doors::answers::keys::{FoundKeys, KeyValue, ListedKey, NamesPage};
use meshwork_sync::{InvalidKey, Prefix, Silence};
use serde_json::json;

use super::api_path::ApiPath;
use super::client::{NodeClient, WithJson};
use super::exit::{Exit, Failure};
use super::key::{self, Reach};
use super::missing::check_namespace;
use super::values::read;
use super::{output, show};

#[derive(Debug, Args)]
#[command(after_help = "\
Prints one key per line, sorted by bytes. Without a network it lists the keys on this node, and \
warns that keys may be missing. Keys that are written or deleted during the listing may or may not \
appear.

Examples:
  meshwork ls                         list the namespaces
  meshwork ls notes/                  list the keys of a namespace
  meshwork ls notes/2026 --long       list keys that begin with notes/2026, with their values
  meshwork ls notes/ --count
  meshwork ls notes/ --after notes/m --limit 100")]
pub(crate) struct LsArgs {
    /// A namespace, such as notes/, or the first letters of keys, such as notes/2026; without it, list the namespaces
    #[arg(value_parser = prefix, value_name = "PREFIX")]
    prefix: Option<String>,
    /// Start after this key or namespace
    #[arg(long, value_name = "KEY")]
    after: Option<String>,
    /// Show at most this many
    #[arg(long, value_name = "COUNT")]
    limit: Option<u64>,
    /// Show the value of each key
    #[arg(long, short, requires = "prefix")]
    long: bool,
    /// Print only the number of keys
    #[arg(long, conflicts_with = "long")]
    count: bool,
    #[command(flatten)]
    reach: Reach,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

/// The maximum number of names in a request.
const PAGE: u64 = 16_384;
/// The maximum number of values in a request.
const VALUES_PAGE: usize = 200;

pub(crate) fn run(folder: &Path, args: &LsArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    let mut after = args.after.as_ref().map(|after| after.as_bytes().to_vec());
    let (mut listed, mut missing, mut stale) = (0, 0, false);
    loop {
        let left = args.limit.map_or(u64::MAX, |limit| limit - listed);
        if left == 0 {
            break;
        }
        let page = page(&door, args, after.as_deref(), left.min(PAGE))?;
        missing = missing.max(page.missing);
        stale |= page.stale;
        listed += page.names.len() as u64;
        for names in page.names.chunks(VALUES_PAGE).filter(|_| !args.count) {
            print_all(&door, names, args)?;
        }
        after = page.next.map(|Bytes(next)| next.into_owned());
        if after.is_none() {
            break;
        }
    }
    if args.count {
        match args.json {
            true if stale => output::json(&json!({"count": listed, "stale": true}))?,
            true => output::json(&json!({"count": listed}))?,
            false => output::line(listed)?,
        }
    }
    let is_read_by_person =
        !args.json && !args.count && args.after.is_none() && args.limit != Some(0);
    if let (0, 0, true, Some(prefix)) = (listed, missing, is_read_by_person, &args.prefix) {
        let namespace = prefix.split('/').next().unwrap_or_default();
        // A limited member may not look at the rest of the namespace.
        check_namespace(&door, namespace)
            .or_else(|it| (it.exit == Exit::Refused).then_some(()).ok_or(it))?;
    }
    if missing > 0 {
        output::note(format_args!(
            "# list may be incomplete: no reachable replica has all keys of {missing} of 4096 partitions. See which members are offline: `meshwork status`"
        ));
    } else if stale {
        super::key::note_few_replicas(&door, "list may be incomplete");
    }
    Ok(())
}

fn page(
    door: &NodeClient,
    args: &LsArgs,
    after: Option<&[u8]>,
    limit: u64,
) -> Result<NamesPage<'static>, Failure> {
    let path = ApiPath::from("names").with("limit", limit.to_string());
    let path = path.with_some("prefix", args.prefix.as_ref());
    door.get(args.reach.on(path.with_some("after", after)))
}

/// Reads values together if the options allow it. Long, stale and failed ones are read again alone.
fn print_all(door: &NodeClient, names: &[Bytes<'_>], args: &LsArgs) -> Result<(), Failure> {
    if !args.long || args.reach.level.is_some() || args.reach.timeout != Silence::DEFAULT {
        return names.iter().try_for_each(|name| print(door, name, args));
    }
    let keys: FoundKeys<WithJson<ListedKey<'static>>> =
        door.post("keys", &json!({"keys": names}))?;
    keys.found.iter().try_for_each(
        |found| match found.values.as_ref().filter(|_| !found.stale) {
            Some(_) if args.json => output::json(found),
            Some(values) => print_values(&found.key, values),
            None => print(door, &found.key, args),
        },
    )
}

fn print(door: &NodeClient, name: &Bytes<'_>, args: &LsArgs) -> Result<(), Failure> {
    if !args.long {
        return match args.json {
            true => output::json(&json!({"key": name})),
            false => output::line(show::text(name)),
        };
    }
    let Some(key) = key::of_bytes(name) else {
        return Ok(());
    };
    let answer = match read(door, &key, &args.reach) {
        // The key was deleted since it was listed.
        Err(failure) if failure.exit == Exit::NotFound => return Ok(()),
        answer => answer?,
    };
    if args.json {
        return output::json(&answer);
    }
    print_values(name, &answer.values)
}

fn print_values(name: &Bytes<'_>, values: &[KeyValue<'_>]) -> Result<(), Failure> {
    let shown = show::text(name);
    let values: Vec<String> = values.iter().map(show::line).collect();
    output::line(format_args!("{shown} = {}", values.join(" | ")))
}

/// Checks a prefix, and returns it in the form that the API accepts. A namespace may stand without
/// its slash.
pub(super) fn prefix(text: &str) -> Result<String, InvalidKey> {
    let prefix = match text.contains('/') {
        true => text.to_owned(),
        false => format!("{text}/"),
    };
    Prefix::parse(&prefix).map(|_| prefix)
}
