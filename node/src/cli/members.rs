//! `meshwork members`: lists, limits and removes members, and assigns their roles.

use std::path::Path;
use std::time::Duration;

use clap::{Args, Subcommand};
use meshwork::MemberRole;
use meshwork::internals::doors::answers::members::{
    MemberList, MemberRemoved, MemberRights, NamedMember,
};
use meshwork::internals::doors::answers::node::NodeReport;
use meshwork::internals::protocol::{Availability, MemberStatus};
use meshwork::internals::shell_word;
use meshwork_node::internals::fleet::grants_for_leaves;
use meshwork_sync::Grant;
use serde_json::{Value as Json, json};

use super::api_path::ApiPath;
use super::client::{NodeClient, WithJson};
use super::confirm;
use super::exit::{Exit, Failure};
use super::strong::short;
use super::token::keys;
use super::{last_majority, mesh_key, output, span, status, zones};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  meshwork members
  meshwork members list                       the same
  meshwork members role cellar server
  meshwork members remove attic
  meshwork members limit phone --write notes/")]
pub(crate) struct MembersArgs {
    #[command(subcommand)]
    command: Option<MembersCommand>,
    /// Print the members as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum MembersCommand {
    /// Show all members, also those that left or were removed
    #[command(visible_alias = "ls")]
    List(MembersListArgs),
    /// Remove a machine or a site that is lost for good
    #[command(visible_alias = "rm")]
    Remove(RemoveArgs),
    /// Restrict which keys a machine may read and write
    Limit(LimitArgs),
    /// Mark a machine as a server, which stays on and gets the keys first, or as cold storage
    Role(RoleArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
One server stores every key. With three servers, other members store only their mirrors and caches, \
so they can sleep at any time. The role overrides `server` in the settings of the machine. Keep the \
other members running until `meshwork sync` succeeds on them and on the new server.

Cold storage gets the content of every file, and may sleep. Servers then keep the most used contents. \
A server that is marked as cold stays a server, and `member` ends both.

Examples:
  meshwork members role cellar server
  meshwork members role nas cold
  meshwork members role cellar member")]
struct RoleArgs {
    /// Its name, its id, or the first digits of its id
    #[arg(value_name = "NODE")]
    node: String,
    /// Its new role
    #[arg(value_parser = ["server", "member", "cold"])]
    role: String,
    /// Print the member as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
All other members enforce the limits, whatever program the machine runs: they refuse its writes to \
other keys, and send it nothing that it may not read. A limited member stores no copies for \
others and cannot invite machines. It uses strong keys and locks within its limits. Data that it \
read or wrote before stays where it is. To limit a machine from the start: `meshwork invite --write notes/`.

Examples:
  meshwork members limit phone --write notes/ --read stats/
  meshwork members limit shop-3 --member-list partial
  meshwork members limit phone --everything")]
struct LimitArgs {
    /// Its name, its id, or the first digits of its id
    #[arg(value_name = "NODE")]
    node: String,
    /// Allow writing and reading keys that begin with this, such as notes/ or notes/ann; can be repeated
    #[arg(long, value_parser = keys, value_name = "KEYS", required_unless_present_any = ["read", "member_list", "everything"])]
    write: Vec<String>,
    /// Allow reading keys that begin with this; '*' for all; can be repeated
    #[arg(long, value_parser = keys, value_name = "KEYS")]
    read: Vec<String>,
    /// With `partial`, it learns nothing about members with which it shares no key; this is the default for a member without limits, and a limited one keeps its kind
    #[arg(long, value_parser = ["whole", "partial"], value_name = "KIND", conflicts_with = "everything")]
    member_list: Option<String>,
    /// Remove all limits
    #[arg(long, conflicts_with_all = ["write", "read"])]
    everything: bool,
    /// Do not ask, even if this stops the strong group
    #[arg(long, short)]
    yes: bool,
    /// Print its rights as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
struct MembersListArgs {
    /// Print the members as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
For a machine that is broken, lost, stolen or sold. All members refuse it within seconds, even if \
it still runs, and no longer accept certificates that it issues. The remaining members copy its \
data among themselves. To take the machine back with its stored data, run `meshwork invite` here \
and `meshwork join TICKET` there.

Do not remove a member that is only switched off: it catches up by itself when it returns. The \
command names the files that no other member has, before it asks. To save the data of a running \
member, run `meshwork leave` there. --force here saves only its keys. Any member can remove others, unless it is limited itself.

With --zone, the remaining zones take over from a lost site. All members of the named zones must be \
down. The command shows the losses before it asks, and can be repeated.

Examples:
  meshwork members remove attic
  meshwork members remove 3f9a --yes
  meshwork members remove --zone eu-a --zone eu-b")]
struct RemoveArgs {
    /// Its name, its id, or the first digits of its id
    #[arg(value_name = "NODE", required_unless_present = "zone")]
    node: Option<String>,
    /// Remove all members of this zone instead; can be repeated
    #[arg(long, conflicts_with_all = ["node", "force"])]
    zone: Vec<String>,
    /// Remove it without asking for confirmation; needed in scripts
    #[arg(long, short)]
    yes: bool,
    /// Let a running member hand over its data first; it does so only for one of its issuers
    #[arg(long)]
    force: bool,
    /// How long to wait for that with --force, or with --zone until the members count as down
    #[arg(long, default_value = "45s", value_parser = span::parse, value_name = "TIME", allow_hyphen_values = true)]
    patience: Duration,
    /// Print the removed member as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(folder: &Path, args: &MembersArgs) -> Result<(), Failure> {
    let json = match &args.command {
        Some(MembersCommand::Remove(remove_args)) => return remove(folder, remove_args),
        Some(MembersCommand::Limit(limit_args)) => return limit(folder, limit_args),
        Some(MembersCommand::Role(role_args)) => return role(folder, role_args),
        Some(MembersCommand::List(list_args)) => args.json || list_args.json,
        None => args.json,
    };
    let door = NodeClient::open(folder)?;
    if json {
        let list: MemberList<Json> = door.get("members")?;
        return output::json(&list.members);
    }
    let report: NodeReport = door.get("status")?;
    output::line(status::table(
        &report.status.members,
        &report.availability,
        &report.link_rates,
    ))
}

fn role(folder: &Path, args: &RoleArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    let body = json!({"member": args.node, "role": args.role});
    let named: WithJson<NamedMember> = door
        .post("members/role", &body)
        .map_err(|failure| explain(failure, &args.node))?;
    if args.json {
        return output::json(&named);
    }
    let report: NodeReport = door.get("status")?;
    let runs = report
        .status
        .find(&named.id)
        .is_ok_and(|it| it.state == "alive");
    let when = if runs { "" } else { " when it is online again" };
    let duty = match args.role.as_str() {
        "cold" => "cold storage".to_owned(),
        role => format!("a {role}"),
    };
    output::line(format_args!(
        "{} becomes {duty}{when}. `meshwork status` shows the progress.",
        output::one_line(&named.name)
    ))
}

/// Describes the data that the removal of a member would lose or endanger.
fn loss(door: &NodeClient, node: &str) -> Option<String> {
    let report: NodeReport = door.get("status").ok()?;
    let (id, shares) = (
        &report.status.find(node).ok()?.id,
        &report.availability.members,
    );
    let share = shares.get(id)?;
    let losses = [
        (share.last_copies, "would lose every replica"),
        (share.at_risk, "would remain only on members that are down"),
    ];
    let losses = losses.iter().filter(|(count, _)| *count > 0);
    let mut losses: Vec<String> = losses
        .map(|(count, fate)| format!("{} {fate}", partitions(*count)))
        .collect();
    let servers = shares
        .iter()
        .filter(|(_, it)| it.role == MemberRole::Server);
    if share.was_sole_server || servers.map(|(id, _)| id).eq([id]) {
        losses.push("the mesh would lose the keys and files that its only server stored while the other members were off".into());
    }
    (!losses.is_empty()).then(|| losses.join("; "))
}

fn partitions(count: usize) -> String {
    format!(
        "{count} of 4096 partitions ({} % of the keys)",
        Availability::percent(count)
    )
}

fn remove(folder: &Path, args: &RemoveArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    remove_members(&door, args)?;
    mesh_key::warn_if_missing(&door);
    Ok(())
}

fn remove_members(door: &NodeClient, args: &RemoveArgs) -> Result<(), Failure> {
    let Some(node) = &args.node else {
        let removed = zones::remove(door, &args.zone, args.yes.into(), args.patience)?;
        return match args.json {
            true => output::json(&removed),
            false => zones::print_removed(&removed),
        };
    };
    let warning = last_majority::warning(door, node);
    if let Some(warning) = &warning {
        output::note(warning);
    }
    if let Some(loss) = loss(door, node) {
        output::note(format_args!("Without {}, {loss}.", output::one_line(node)));
    }
    let preview = json!({"member": node, "at_once": true, "dry_run": true});
    let path = ApiPath::from("members/remove").patient(PREVIEW_WITHIN);
    let lost_files = door
        .post(path, &preview)
        .ok()
        .and_then(|it: MemberRemoved| it.lost_files);
    if let Some(loss) = &lost_files {
        output::note(output::one_line(&format!("Without {node}, {loss}.")));
    }
    if let Ok(report) = door.get("status") {
        super::losses::warn_of_removal(&report, node);
    }
    warn_of_revocation(door, node);
    if !args.yes {
        confirm::ask(question(door, node)?)?;
    }
    let body = json!({
        "member": node,
        "force": args.force,
        "at_once": true,
        // The consent covers no loss that the preview has not shown.
        "accepted_loss": lost_files,
        "patience_s": args.patience.as_secs(),
    });
    let path = ApiPath::from("members/remove").patient(args.patience + PREVIEW_WITHIN);
    let removed: WithJson<MemberRemoved> = door
        .post(path, &body)
        .map_err(|failure| explain(failure, node))?;
    if args.json {
        return output::json(&removed);
    }
    let data = match removed.lost_partitions {
        0 if removed.was_sole_server => {
            format!("This server may have had the only copy of some writes. {BACK}")
        }
        0 if removed.lost_files.is_some() => {
            format!("Some files may have lost their last copy. {BACK}")
        }
        0 => COPIED.to_owned(),
        lost => format!("{} have lost their last replica. {BACK}", partitions(lost)),
    };
    output::line(format_args!(
        "Removed {} ({}). {data}",
        output::one_line(&removed.name),
        short(&removed.id),
    ))
}

/// The time in which the replicas total the copies of all files, and name some.
const PREVIEW_WITHIN: Duration = Duration::from_mins(1);
const COPIED: &str =
    "The other members copy its data among themselves; `meshwork status` shows the progress.";
const BACK: &str =
    "To get them back, let the machine join again with its data folder, or run `meshwork restore`.";

fn limit(folder: &Path, args: &LimitArgs) -> Result<(), Failure> {
    let mut body = json!({
        "member": args.node,
        "write": args.write,
        "read": args.read,
        "everything": args.everything,
    });
    // A running node of an earlier release refuses this field.
    if let Some((fields, kind)) = body.as_object_mut().zip(args.member_list.as_ref()) {
        fields.insert("member_list".into(), json!(kind));
    }

    let door = NodeClient::open(folder)?;
    if !args.everything {
        warn_of_revocation(&door, &args.node);
        confirm_loss_of_vote(&door, args)?;
    }
    let limited: WithJson<MemberRights> = door
        .post("members/limit", &body)
        .map_err(|failure| explain(failure, &args.node))?;
    if args.json {
        return output::json(&limited);
    }
    let (name, may) = (&limited.name, rights_in_words(&limited.may));
    output::line(output::one_line(&match may.is_empty() {
        true => format!("{name} may read and write everything."),
        false => format!("{name} may only {may}."),
    }))
}

/// Joins the grants of a member. A partial list is a limit, so it stands apart from the rights.
/// So do the grants that a gateway gets for the records of its leaves, which would fill several lines.
pub(super) fn rights_in_words(may: &[String]) -> String {
    let partial = Grant::PARTIAL_LIST.to_string();
    let for_leaves = grants_for_leaves(may);
    let is_gateway = !for_leaves.is_empty();

    let grants = may.iter().map(String::as_str);
    let rights = grants.filter(|it| *it != partial && !for_leaves.contains(it));
    let rights = Vec::from_iter(rights).join(", ");

    match (is_gateway, may.contains(&partial)) {
        (true, true) => format!("{rights} (gateway, partial list)"),
        (true, false) => format!("{rights} (gateway)"),
        (false, true) => format!("{rights} (partial list)"),
        (false, false) => rights,
    }
}

/// A limited member has no vote.
fn confirm_loss_of_vote(door: &NodeClient, args: &LimitArgs) -> Result<(), Failure> {
    let Some(warning) = last_majority::warning(door, &args.node) else {
        return Ok(());
    };
    output::note(warning);

    if args.yes {
        return Ok(());
    }
    let question = format!("Limit {} anyway?", output::one_line(&args.node));
    confirm::ask_first(question, "this stops the strong group")
}

fn warn_of_revocation(door: &NodeClient, node: &str) {
    if let Ok(report) = door.get::<NodeReport>("status")
        && let Ok(member) = report.status.find(node)
        && report
            .status
            .members
            .first()
            .is_some_and(|own| own.id != member.id)
    {
        mesh_key::warn_of_revocation(door, std::slice::from_ref(member));
    }
}

/// Asks whether to remove a member, and describes it, because the typed text may match another
/// member than the user expects.
fn question(door: &NodeClient, node: &str) -> Result<String, Failure> {
    let list: MemberList = door.get("members")?;
    let mut named = list.members.iter().filter(|member| is_named(member, node));
    // If several members match, the node reports that.
    let (Some(member), None) = (named.next(), named.next()) else {
        return Ok(format!("Remove {} for good?", output::one_line(node)));
    };
    let since = humantime::format_duration(Duration::from_secs(member.for_seconds));
    let may_lose = match member.state {
        "alive" => {
            " It is still running: data that only this machine has is lost, unless you add --force."
        }
        _ => "",
    };
    Ok(format!(
        "Remove {} ({}, {} for {since}) for good? To come back, it needs a new ticket.{may_lose}",
        output::one_line(&member.name),
        short(&member.id),
        member.state,
    ))
}

/// Whether a member has the typed name, or an id with the typed beginning.
pub(super) fn is_named(member: &MemberStatus, typed: &str) -> bool {
    member.name == typed || member.id.starts_with(&typed.to_ascii_lowercase())
}

fn explain(failure: Failure, node: &str) -> Failure {
    match failure.code.as_deref() {
        Some("no_such_member") => failure.hint("list the members: `meshwork members`"),
        Some("going") => Failure {
            exit: Exit::Unavailable,
            ..failure
        }
        .hint(format!(
            "to remove it now, and lose data that only this machine has: `meshwork members remove {}`", shell_word(node)
        )),
        _ => failure,
    }
}
