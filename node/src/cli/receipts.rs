//! `meshwork sync` and `meshwork where`: the delivery status of writes, and the replicas of a key.

use std::path::Path;
use std::time::{Duration, Instant};

use clap::Args;
use indicatif::HumanBytes;
use meshwork::internals::doors::answers::files::{FileCopies, FileProviders, FileTier};
use meshwork::internals::doors::answers::members::{DeliveryStatus, ReplicaState};
use meshwork::internals::doors::answers::vectors::KeyCopies;
use meshwork_sync::Key;

use meshwork_node::internals::holders::CopyState;

use super::api_path::ApiPath;
use super::client::{NodeClient, WithJson};
use super::exit::{Exit, Failure};
use super::vectors::vector;
use super::{key, ls, namespace, output, progress, span, synced_folder};

#[derive(Debug, Args)]
#[command(after_help = "\
Exits with 0 as soon as every key written on this node is stored on more than half of its \
replicas. In a mesh with one server, that server and the replicas that are awake are enough, and \
no laptop stands in for it. \
Synced folders are scanned first, and have to be in sync. \
If that takes too long, it lists the missing members and exits with 5. Nothing is lost \
then: the changes stay on this node, and are sent when those members are online.

Examples:
  meshwork sync                    before you close the lid of a laptop
  meshwork sync --wait 20s && echo 'safe to unplug'
  meshwork sync notes/             only keys in notes/")]
pub(crate) struct SyncArgs {
    /// A namespace, such as notes/, or the first letters of keys, such as notes/2026; all keys by default
    #[arg(value_parser = ls::prefix, value_name = "PREFIX")]
    prefix: Option<String>,
    /// How long to wait
    #[arg(long, default_value = "10s", value_parser = span::parse, value_name = "TIME", allow_hyphen_values = true)]
    wait: Duration,
    /// Print the unsent changes as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Each key is stored on a few members, its replicas: three by default. Each of them is asked for its \
copy. Members that mirror the namespace, by `meshwork namespace set` or `meshwork keep` on this \
node, are listed too. A deleted key is shown until all replicas know of the deletion.

The version vector of a copy has the number of the latest write that it has seen from each writer; \
* marks a missing earlier write. A copy is `behind` if another has all its writes and more, \
`concurrent` if it and another each lack a write, and `ahead` if it has all writes and another does not.

For a file above 64 KiB, the last line names the providers of its content, and the hops of their lookup.

Example:
  meshwork where notes/today")]
pub(crate) struct WhereArgs {
    /// The key: namespace/name
    key: Key,
    /// How long to wait for members that do not answer: up to 60s
    #[arg(long, default_value = "2s", value_parser = key::timeout, value_name = "TIME", allow_hyphen_values = true)]
    timeout: Duration,
    /// Print the replicas as JSON
    #[arg(long)]
    json: bool,
}

/// The time between two updates of the progress line.
const SHOWN_EVERY: Duration = Duration::from_secs(1);

pub(crate) fn sync(folder: &Path, args: &SyncArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    let until = Instant::now() + args.wait;
    let prefix = args.prefix.as_deref().unwrap_or_default();
    let busy_folder = synced_folder::settle(&door, prefix, until)?;
    let mut line = None;
    let answer = loop {
        let wait = until.saturating_duration_since(Instant::now());
        let path = ApiPath::from("sync").with_some("prefix", args.prefix.as_ref());
        let answer: WithJson<DeliveryStatus> = door.get(path.within(wait.min(SHOWN_EVERY)))?;
        if answer.synced || wait <= SHOWN_EVERY {
            break answer;
        }
        let line = line.get_or_insert_with(|| progress::of_bytes(answer.bytes));
        progress::set_left(line, answer.bytes);
        line.set_message(waiting(&answer));
    };
    if let Some(folder) = busy_folder.filter(|_| answer.synced) {
        if args.json {
            output::json(&DeliveryStatus::default())?;
        }
        return Err(Failure::new(Exit::Unavailable, folder)
            .hint("allow more time, as with `--wait 10m`, or see `meshwork folder status`"));
    }
    let is_sending = line.is_some_and(|line| line.position() > 0)
        && answer.waits_for.iter().all(|member| member.connected);
    if args.json {
        output::json(&answer)?;
    }
    if let Some(copies) = answer.copies.filter(|_| !args.json) {
        output::note(format_args!(
            "# some changes are on only {}, the server; the other replicas get them when they are online",
            output::counted(copies, "replica")
        ));
    }
    match answer.synced {
        true if args.json => Ok(()),
        true => match &args.prefix {
            Some(prefix) => output::line(format_args!(
                "All changes written here under {} have arrived.",
                output::one_line(prefix)
            )),
            None => output::line("All changes written here have arrived."),
        },
        false if is_sending => Err(Failure::new(Exit::Unavailable, waiting(&answer))
            .hint("the node is still sending: allow more time, as with `--wait 10m`")),
        false if answer.files.is_some() && answer.waits_for.iter().any(|it| it.connected) => {
            Err(Failure::new(Exit::Unavailable, waiting(&answer))
                .hint("allow more time, wake the cold storage if there is one, or raise `room` in the settings.toml of the server"))
        }
        false => Err(Failure::new(Exit::Unavailable, waiting(&answer))
            .hint("no data is lost: the changes stay on this node, and are sent when those members are online")),
    }
}

fn waiting(answer: &DeliveryStatus) -> String {
    if answer.alone {
        return "this node has not reached another member since it joined".into();
    }
    let named =
        |member: &ReplicaState| format!("{} ({})", output::one_line(&member.name), state(member));
    let members: Vec<String> = answer.waits_for.iter().map(named).collect();
    if let Some(files) = answer.files {
        let mut what = format!("the content of {}", output::counted(files, "file"));
        if answer.bytes > 0 {
            what += &format!(" ({})", HumanBytes(answer.bytes));
        }
        if !members.is_empty() {
            what += &format!(", to {}", members.join(", "));
        }
        return format!("not copied yet: {what}");
    }

    let keys = output::counted(answer.keys, "key");
    let mut what = format!("{keys} ({})", HumanBytes(answer.bytes));
    if answer.partitions > 0 {
        let partitions = output::counted(answer.partitions, "partition");
        what.push_str(&format!(" and {partitions}"));
    }
    format!("not sent yet: {what}, to {}", members.join(", "))
}

/// Describes the state of a member, and why it has no link.
fn state(member: &ReplicaState) -> String {
    let since = humantime::format_duration(Duration::from_secs(member.for_seconds));
    match (&*member.state, &member.unreached) {
        ("alive", _) if member.connected => "connected".into(),
        ("alive", None) => "no link".into(),
        ("alive", Some(why)) => format!("no link: {}", output::one_line(why)),
        (state, _) => format!("{state} for {since}"),
    }
}

/// Names the state of the copies of a file, and their holders.
fn copies_line(copies: &FileCopies) -> String {
    let state = match copies.state {
        CopyState::Safe => "safe",
        CopyState::Short => "too few",
        CopyState::Lost => "LOST",
        CopyState::Unknown => "unknown",
    };
    if copies.holders.is_empty() {
        return format!("copies: {state}");
    }

    let holders = copies.holders.iter().map(|it| {
        let place = if it.in_folder { " (synced folder)" } else { "" };
        format!("{}{place}", output::one_line(&it.name))
    });
    format!("copies: {state}, on {}", Vec::from_iter(holders).join(", "))
}

/// Names the tier of a file, and the members with its content.
fn tier_line(content: &FileTier) -> String {
    let copies = content.copies.iter();
    let copies = Vec::from_iter(copies.map(|it| format!("{} ({})", it.name, it.tier.name())));
    let places = match copies.is_empty() {
        true => "no member that is online".to_owned(),
        false => output::one_line(&copies.join(", ")),
    };
    format!("the content is {}, on {places}", content.tier.name())
}

/// Names the providers of a file, and the hops of their lookup.
fn providers_line(providers: &FileProviders) -> String {
    let members = providers.members.iter().map(|it| {
        let has = match it.known_by.as_str() {
            "answer" => "has it",
            "record" => "announces it",
            _ => "mirrors its folder",
        };
        let place = if it.nearby { ", nearby" } else { "" };
        format!("{} ({has}{place})", output::one_line(&it.name))
    });
    let members = match providers.members.is_empty() {
        true => "no member that is online".to_owned(),
        false => Vec::from_iter(members).join(", "),
    };

    let lookup = match providers.hops {
        Some(hops) => format!("the lookup took {}", output::counted(hops as usize, "hop")),
        None => "this mesh is small, and needs no lookup".to_owned(),
    };
    format!("providers: {members}; {lookup}")
}

pub(crate) fn locate(folder: &Path, args: &WhereArgs) -> Result<(), Failure> {
    let path = ApiPath::of("where", &args.key).within(args.timeout);
    let copies: WithJson<KeyCopies> = NodeClient::open(folder)?.get(path)?;
    if args.json {
        return output::json(&copies);
    }
    let (answer, mut rows) = (&copies.places, Vec::new());
    for member in &answer.replicas {
        let copy = match member.copy.as_deref() {
            Some("whole") => "yes",
            Some("behind") => "outdated",
            _ => "no answer",
        };
        rows.push((&member.id, &member.name, copy, state(member)));
    }
    for member in &answer.keepers {
        rows.push((&member.id, &member.name, "mirrors it", state(member)));
    }
    for copy in &copies.versions {
        if rows.iter().all(|row| *row.0 != copy.id) {
            rows.push((&copy.id, &copy.name, "caches it", "connected".into()));
        }
    }
    let mut table = output::table(["member", "has it", "state", "copy", "version vector"]);
    for &(id, name, has, ref state) in &rows {
        let name = match rows.iter().any(|it| it.1 == name && it.0 != id) {
            true => &format!("{name}#{id:.6}"),
            false => name,
        };
        let copy = copies.versions.iter().find(|it| it.id == *id);
        let relation = copy.and_then(|it| it.relation.as_deref()).unwrap_or("-");
        let vector = copy.map_or_else(|| "-".into(), |it| vector(it, &copies));
        table.add_row([
            output::one_line(name),
            has.into(),
            state.clone(),
            relation.into(),
            vector,
        ]);
    }
    output::line(output::spaced(table))?;
    if let Some(file_copies) = &copies.file_copies {
        output::line(copies_line(file_copies))?;
    }
    if let Some(content) = &copies.content {
        output::line(tier_line(content))?;
    }
    if let Some(providers) = &copies.providers {
        output::line(providers_line(providers))?;
    }
    let has = answer.replicas.len() + answer.keepers.len();
    if let Some(wanted) = answer.copies.filter(|wanted| has < usize::from(*wanted)) {
        output::note(format_args!(
            "# it should be on {wanted} machines, but only {has} can store it: {}",
            namespace::LEFT_OUT
        ));
    }
    Ok(())
}
