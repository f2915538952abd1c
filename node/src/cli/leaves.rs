//! `meshwork leaves`: lists, labels, limits, replaces and revokes leaves.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use clap::{ArgGroup, Args, Subcommand};
use meshwork::internals::doors::answers::Done;
use meshwork::internals::doors::answers::fleet::{LeafLabels, LeafPage, LeafReplaced};
use meshwork::{ByteSize, LeafInfo};
use serde_json::json;

use super::api_path::ApiPath;
use super::client::NodeClient;
use super::confirm::{PlannedLoss, accept_loss};
use super::exit::{Exit, Failure};
use super::tickets::{find_ticket, only_one};
use super::token::keys;
use super::{output, span};

#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
A leaf is a small device that replicates some keys through any one member. It joins with a ticket \
from `meshwork invite --leaf`. WAITING is the number of its unsent changes and readings at its last \
contact. NOTES names the limits that it is near, and the readings that it has dropped.

Examples:
  meshwork leaves
  meshwork leaves list --silent 7d
  meshwork leaves set till-7 group=south
  meshwork query meshwork.fleet \"SELECT name, heard_ms FROM leaves WHERE labels->>'group' = 'south'\"
  meshwork leaves revoke door-17"
)]
pub(crate) struct LeavesArgs {
    #[command(subcommand)]
    command: Option<LeavesCommand>,
    #[command(flatten)]
    list: ListLeavesArgs,
}

#[derive(Debug, Args)]
struct ListLeavesArgs {
    /// Only leaves with this text in their id, name, labels, release or member
    #[arg(long, value_name = "TEXT")]
    filter: Option<String>,
    /// Only the leaves of this ticket
    #[arg(long)]
    ticket: Option<String>,
    /// Only leaves without contact for at least this long, such as 7d
    #[arg(long, value_parser = span::parse, value_name = "TIME", allow_hyphen_values = true)]
    silent: Option<Duration>,
    /// Only leaves with waiting changes or readings
    #[arg(long)]
    waiting: bool,
    /// Print the leaves as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum LeavesCommand {
    /// Show the leaves; this is the default
    List(ListLeavesArgs),
    /// Set or remove labels of a leaf
    Set(LabelLeafArgs),
    /// Revoke a leaf, and give its name, labels and keys to the next device with that name
    Replace(ReplaceLeafArgs),
    /// Refuse a leaf from now on, or all leaves of a ticket
    Revoke(RevokeLeafArgs),
    /// Change the rights, the rate or the quota of all leaves of a ticket
    Limit(LimitLeavesArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
A label fills its placeholder in the rights of the ticket: with --read 'config/{group}/', the leaf \
gets the settings of its group. Without the label, it lacks this right. Labels belong to the name, \
and a device cannot change them.

Examples:
  meshwork leaves set till-7 group=south channel=beta
  meshwork leaves set till-7 channel=")]
struct LabelLeafArgs {
    /// The name of the leaf, or the beginning of its id
    leaf: String,
    /// The labels; an empty value removes one
    #[arg(required = true, value_parser = label, value_name = "KEY=VALUE")]
    labels: Vec<(String, Option<String>)>,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The first device with a name holds it, if its ticket uses {name} or a label. This command revokes \
that device for good, so changes and readings that still wait on it are not delivered. The next \
device that connects with the name and a valid ticket takes over. If the old device was stolen, \
revoke its ticket first: `meshwork invite --revoke`.

Examples:
  meshwork leaves replace till-7")]
struct ReplaceLeafArgs {
    /// The name of the leaf
    name: String,
    /// Revoke the leaf without asking for confirmation
    #[arg(long)]
    yes: bool,
}

fn label(text: &str) -> Result<(String, Option<String>), &'static str> {
    let (key, value) = text
        .split_once('=')
        .ok_or("write a label as in group=south")?;
    Ok((key.into(), (!value.is_empty()).then(|| value.into())))
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("which").required(true)), after_help = "\
This cannot be undone. The keys of the leaf stay. A stolen device also holds its ticket, so revoke \
that as well: `meshwork invite --revoke`.

Examples:
  meshwork leaves revoke door-17
  meshwork leaves revoke --ticket 3fa85f64")]
struct RevokeLeafArgs {
    /// The name of the leaf, or the beginning of its id
    #[arg(group = "which")]
    leaf: Option<String>,
    /// Revoke this ticket together with all of its leaves
    #[arg(long, group = "which")]
    ticket: Option<String>,
    /// Revoke without asking for confirmation
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("terms").required(true).multiple(true)), after_help = "\
--write, --read and --append replace all rights, so name those that stay as well. Leaves drop the \
keys that they may no longer read, and roll back the changes that they may no longer write. Readings \
that are stored wait for their right, and new ones are refused.

Examples:
  meshwork leaves limit 3fa85f64 --write 'fleet/{id}/' --read config/ --read prices/
  meshwork leaves limit 3fa85f64 --quota 1GB")]
struct LimitLeavesArgs {
    /// The ticket, or the beginning of its id
    ticket: String,
    /// Allow writing and reading keys that begin with this; can be repeated
    #[arg(long, group = "terms", value_parser = keys, value_name = "KEYS")]
    write: Vec<String>,
    /// Allow reading keys that begin with this; can be repeated
    #[arg(long, group = "terms", value_parser = keys, value_name = "KEYS")]
    read: Vec<String>,
    /// Allow adding readings and new files to keys that begin with this; can be repeated
    #[arg(long, group = "terms", value_parser = keys, value_name = "KEYS")]
    append: Vec<String>,
    /// Replace the limited members that serve the leaves; can be repeated
    #[arg(long, group = "terms", value_name = "MEMBER")]
    via: Vec<String>,
    /// The changes a second that each leaf may send
    #[arg(long, group = "terms", value_name = "NUMBER")]
    rate: Option<u32>,
    /// The data that each leaf may send in a day, such as 10MB
    #[arg(long, group = "terms", value_name = "SIZE")]
    quota: Option<ByteSize>,
}

pub(crate) fn run(folder: &Path, args: &LeavesArgs) -> Result<(), Failure> {
    let node = NodeClient::open(folder)?;
    let (path, body) = match &args.command {
        None => return list(&node, &args.list),
        Some(LeavesCommand::List(args)) => return list(&node, args),
        Some(LeavesCommand::Set(args)) => return set(&node, args),
        Some(LeavesCommand::Replace(args)) => return replace(&node, args),
        Some(LeavesCommand::Revoke(args)) => return revoke(&node, args),
        Some(LeavesCommand::Limit(limits)) => {
            let mut body = json!({
                "append": Some(&limits.append).filter(|it| !it.is_empty()),
                "via": Some(&limits.via).filter(|it| !it.is_empty()),
                "ticket": find_ticket(&node, &limits.ticket)?,
                "write": limits.write,
                "read": limits.read,
                "changes_per_second": limits.rate,
                "bytes_per_day": limits.quota.map(|it| it.0),
            });
            // A running node of an earlier release refuses the later fields.
            if let Some(fields) = body.as_object_mut() {
                fields.retain(|_, value| !value.is_null());
            }
            ("leaves/limit", body)
        }
    };
    node.post(path, &body).map(|Done {}| ())
}

fn set(node: &NodeClient, args: &LabelLeafArgs) -> Result<(), Failure> {
    let labels = BTreeMap::from_iter(args.labels.iter().cloned());
    let post = |leaf: &str| node.post("leaves/set", &json!({"leaf": leaf, "labels": labels}));
    // A name that a leaf holds needs no list of the whole fleet.
    let LeafLabels { labels } = match post(&args.leaf) {
        Err(failure) if failure.exit == Exit::NotFound => post(&find_leaf(node, &args.leaf)?)?,
        answer => answer?,
    };
    output::line(output::one_line(&shown(&labels)))
}

fn revoke(node: &NodeClient, args: &RevokeLeafArgs) -> Result<(), Failure> {
    let (path, body) = if let Some(ticket) = &args.ticket {
        let ticket = find_ticket(node, ticket)?;
        accept_loss(args.yes.into(), || {
            planned_revocation(node, "", |it| it.ticket == ticket)
        })?;
        ("invites/revoke", json!({"ticket": ticket, "leaves": true}))
    } else {
        let leaf = find_leaf(node, args.leaf.as_deref().unwrap_or_default())?;
        accept_loss(args.yes.into(), || {
            planned_revocation(node, &leaf, |_| true)
        })?;
        ("leaves/revoke", json!({"leaf": leaf}))
    };
    node.post(path, &body).map(|Done {}| ())
}

/// Lists the leaves that may have data which they could never deliver. Their ids begin with `begin`.
fn planned_revocation(
    node: &NodeClient,
    begin: &str,
    is_meant: impl Fn(&LeafInfo) -> bool,
) -> Result<Option<PlannedLoss>, Failure> {
    let leaves = read(node, begin)?;
    let meant = leaves.iter().filter(|it| !it.revoked && is_meant(it));
    let items = Vec::from_iter(meant.filter_map(waiting_data));

    Ok((!items.is_empty()).then(|| PlannedLoss {
        effect: "revoke these leaves for good, so that their waiting data never arrives".into(),
        items,
    }))
}

/// Describes the data that waits on a leaf, unless it is known to have none.
fn waiting_data(leaf: &LeafInfo) -> Option<String> {
    let LeafInfo {
        id,
        name,
        waiting,
        readings_waiting,
        ..
    } = leaf;
    let counts = format!("{id} {name}: {waiting} changes and {readings_waiting} readings");

    if leaf.member.is_none() {
        Some(format!("{counts} at its last contact, and all since then"))
    } else {
        (*waiting > 0 || *readings_waiting > 0).then_some(counts)
    }
}

fn replace(node: &NodeClient, args: &ReplaceLeafArgs) -> Result<(), Failure> {
    let name = &args.name;
    accept_loss(args.yes.into(), || {
        planned_revocation(node, "", |it| it.holds_name && it.name == *name)
    })?;

    let LeafReplaced { revoked } = node.post("leaves/replace", &json!({"name": name}))?;
    let before = revoked.map_or_else(
        || "no leaf holds the name".into(),
        |id| format!("{id} is revoked"),
    );
    let name = output::one_line(name);
    output::note(format_args!(
        "# {before}; the next device that connects as {name} takes over"
    ));
    Ok(())
}

fn shown(labels: &BTreeMap<String, String>) -> String {
    Vec::from_iter(labels.iter().map(|(key, value)| format!("{key}={value}"))).join(" ")
}

fn notes(leaf: &LeafInfo) -> String {
    let near = Some(leaf.near_limits.join(", ")).filter(|it| !it.is_empty());
    let dropped = Some(leaf.readings_dropped).filter(|it| *it > 0);
    let notes = [
        (leaf.name_taken && !leaf.revoked).then(|| "another leaf holds this name".into()),
        (leaf.clones > 0).then(|| format!("clones found: {}", leaf.clones)),
        near.map(|it| format!("near limits: {it}")),
        dropped.map(|it| format!("{it} readings dropped")),
    ];
    Vec::from_iter(notes.into_iter().flatten()).join("; ")
}

fn find_leaf(node: &NodeClient, text: &str) -> Result<String, Failure> {
    // A whole id counts before the names, which leaves choose themselves.
    let is_id = text.parse::<meshwork::LeafId>().is_ok();
    let leaves = read(node, if is_id { text } else { "" })?.into_iter();
    let meant = leaves.filter(|it| is_id || it.name == text || it.id.starts_with(text));
    let mut meant = Vec::from_iter(meant);
    // A name stands for its holder, and not for the devices that were replaced.
    let rank = |it: &LeafInfo| {
        (
            it.name != text || !it.revoked,
            it.name == text && it.holds_name,
        )
    };
    let best = meant.iter().map(rank).max();
    meant.retain(|it| Some(rank(it)) == best);
    only_one(meant.into_iter().map(|it| it.id), "leaf", text)
        .map_err(|it| it.hint("copy its id from `meshwork leaves`"))
}

fn read(node: &NodeClient, begin: &str) -> Result<Vec<LeafInfo>, Failure> {
    let (mut leaves, mut next) = (Vec::new(), Some(String::new()));
    let progress = output::progress(None, "{pos} leaves");
    while let Some(after) = next {
        let page: LeafPage = node.get(
            ApiPath::from("leaves")
                .with("id", begin)
                .with("after", after),
        )?;
        progress.inc(page.leaves.len() as u64);
        leaves.extend(page.leaves);
        next = page.next;
    }
    progress.finish_and_clear();
    Ok(leaves)
}

fn list(node: &NodeClient, args: &ListLeavesArgs) -> Result<(), Failure> {
    let ticket = args
        .ticket
        .as_deref()
        .map(|it| find_ticket(node, it))
        .transpose()?;
    let (mut leaves, now_ms) = (read(node, "")?, meshwork_base::wall_clock::now_ms());
    leaves.retain(|leaf| {
        let labels = shown(&leaf.labels);
        let mut texts = [&leaf.id, &leaf.name, &labels, &leaf.release]
            .into_iter()
            .chain(&leaf.member);
        let silence = Duration::from_millis(now_ms.saturating_sub(leaf.contact_ms));
        args.filter
            .as_ref()
            .is_none_or(|text| texts.any(|it| it.contains(text)))
            && ticket.as_ref().is_none_or(|it| *it == leaf.ticket)
            && args
                .silent
                .is_none_or(|it| leaf.member.is_none() && silence >= it)
            && (!args.waiting || leaf.waiting > 0 || leaf.readings_waiting > 0)
    });
    if args.json {
        return output::json(&leaves);
    }
    if leaves.is_empty() {
        output::note("# no such leaves; `meshwork invite --leaf` creates a ticket for some");
        return Ok(());
    }
    let mut table = output::table([
        "ID",
        "NAME",
        "STATE",
        "LAST CONTACT",
        "RELEASE",
        "WAITING",
        "LABELS",
        "NOTES",
    ]);
    for leaf in leaves {
        let notes = notes(&leaf);
        let state = match leaf.member {
            _ if leaf.revoked => "revoked".into(),
            Some(member) => format!("at {member}"),
            None => "offline".into(),
        };
        let row = [
            leaf.id,
            leaf.name,
            state,
            // A running node of an earlier release does not report `heard_ms`.
            output::date(if leaf.heard_ms > 0 {
                leaf.heard_ms
            } else {
                leaf.contact_ms
            }),
            leaf.release,
            leaf.waiting
                .saturating_add(leaf.readings_waiting)
                .to_string(),
            shown(&leaf.labels),
            notes,
        ];
        table.add_row(row.map(|it| output::one_line(&it)));
    }
    output::line(table.trim_fmt())
}
