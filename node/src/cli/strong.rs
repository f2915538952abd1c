//! `meshwork strong`: the strong group, its sequences and its ids.

use std::path::Path;

use clap::{Args, Subcommand};
use indicatif::HumanBytes;
use meshwork::internals::doors::answers::node::NodeReport;
use meshwork::internals::doors::answers::strong::{
    DrawnIds, GroupReset, GroupResumed, SequenceNumbers,
};
use meshwork::internals::protocol::MemberStatus;
use meshwork::strong::StrongStatus;
use meshwork_sync::Key;
use serde_json::{Value as Json, json};

use super::api_path::ApiPath;
use super::client::NodeClient;
use super::exit::{Exit, Failure};
use super::output;
use super::status::dash;
use super::strong_backup::{self, BackupArgs, RestoreArgs};
use super::strong_recover::{self, RecoverArgs};
use super::strong_sequences::{self, ContinueArgs, SequencesArgs};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
The strong group is the set of voters: nodes that agree on strong keys, locks, queues and sagas, by \
the Raft protocol.

Examples:
  meshwork strong status
  meshwork strong backup bank-today.strong
  meshwork strong sequence billing/invoices")]
pub(crate) enum StrongCommand {
    /// Show the leader, the voters, and which of them answer
    Status(StrongStatusArgs),
    /// Save the strong group's state to a file
    Backup(BackupArgs),
    /// Restore a backup into an empty group
    Restore(RestoreArgs),
    /// Start an empty group, if this node was the only voter and lost its state
    Reset(ResetArgs),
    /// Continue the group from this node's copy, after a majority of its voters is lost for good
    Recover(RecoverArgs),
    /// Use the state that was set aside because this node's folder looked like a copy
    Resume(ResumeArgs),
    /// Get the next numbers of a sequence
    Sequence(SequenceArgs),
    /// List the sequences with their last known numbers
    Sequences(SequencesArgs),
    /// Continue a sequence at a chosen number, after a recovery or restore
    Continue(ContinueArgs),
    /// Generate ids that are unique in the mesh
    Id(IdArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
A sequence starts at 1 and needs no namespace. Each number is given out once, and later calls get \
greater numbers. Prints one number per line.

Examples:
  meshwork strong sequence billing/invoices
  meshwork strong sequence billing/invoices --count 10")]
pub(crate) struct SequenceArgs {
    /// The sequence: namespace/name
    sequence: Key,
    /// How many numbers
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    count: u32,
}

#[derive(Debug, Args)]
#[command(after_help = "\
An id is a number below 2^63, ordered by time: 41 bits of milliseconds since 2026, 10 bits of a \
worker number that the strong group leases to this node, and a counter of 12 bits. Only the first \
id needs the strong group. Prints one id per line.

Examples:
  meshwork strong id
  meshwork strong id --count 1000")]
pub(crate) struct IdArgs {
    /// How many ids
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    count: u32,
}

#[derive(Debug, Args)]
#[command(after_help = "\
For a group with a single voter whose data folder was restored from an older copy, or is damaged. \
The new group is empty; strong namespaces stay strong, and revisions and fencing tokens continue \
above the old ones. Everything that the group held and that is in no backup is lost. If another \
copy of the folder is intact, use that instead. Never start the old folder again after this.

If a voter or learner with a copy is left, continue from that \
copy instead: see `meshwork strong recover --help`.

If the founder of the mesh is gone and no group forms, this command starts the first one. Run it \
on one voter only.

Example, on the node for which `meshwork strong status` suggests it:
  meshwork strong reset --yes
  meshwork restore home.json")]
pub(crate) struct ResetArgs {
    /// Confirm that the state of the old group may be lost
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
A data folder that was copied, unpacked or reset may be older than this node's promises to the \
group, or the original may still be running. So the node sets its copy of the strong group's \
state aside. Use it again only if this copy is the newest, and no other one runs. To compare \
copies, look at the last number of a sequence, or the last fencing token, that a program has seen.

Example, on the node for which `meshwork strong status` suggests it:
  meshwork strong resume --yes")]
pub(crate) struct ResumeArgs {
    /// Confirm that this copy is the newest, and that no other one runs
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The strong group is the set of nodes that agree on strong keys, locks, queues and sagas, by the \
Raft protocol. Nodes that were set up with `meshwork init --voter` or `meshwork join --voter` take \
part.

voter     has a vote: strong keys work while a majority of the voters answers
learner   has a copy of the state, and gets a vote when the group needs another voter
lag       log entries that a member still lacks; known to the leader only
answers   whether this node hears from the member

Examples:
  meshwork strong status
  meshwork strong status --json | jq .leader")]
pub(crate) struct StrongStatusArgs {
    /// Print the state of the group as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(folder: &Path, command: &StrongCommand) -> Result<(), Failure> {
    match command {
        StrongCommand::Status(args) => status(folder, args),
        StrongCommand::Backup(args) => strong_backup::backup(folder, args),
        StrongCommand::Restore(args) => strong_backup::restore(folder, args),
        StrongCommand::Reset(args) => reset(folder, args),
        StrongCommand::Recover(args) => strong_recover::run(folder, args),
        StrongCommand::Resume(args) => resume(folder, args),
        StrongCommand::Sequence(args) => sequence(folder, args),
        StrongCommand::Sequences(args) => strong_sequences::list(folder, args),
        StrongCommand::Continue(args) => strong_sequences::continue_at(folder, args),
        StrongCommand::Id(args) => id(folder, args),
    }
}

fn status(folder: &Path, args: &StrongStatusArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    if args.json {
        return output::json(&door.get::<Json>("strong/status")?);
    }
    let NodeReport { status, .. } = door.get("status")?;
    for line in summary(&status.strong, &status.members) {
        output::line(line)?;
    }
    super::claim::print_acceptors(&super::claim::report(&door)?, &status.members)?;
    if status.strong.members.is_empty() {
        return Ok(());
    }
    output::line("")?;
    output::line(table(&status.strong, &status.members))
}

fn reset(folder: &Path, args: &ResetArgs) -> Result<(), Failure> {
    if !args.yes {
        let message = "this deletes the group's state: all data without a backup is lost for good";
        return Err(Failure::new(Exit::Refused, message)
            .hint("read `meshwork strong reset --help`; to confirm, add --yes"));
    }
    let door = NodeClient::open(folder)?;
    let NodeReport { status, .. } = door.get("status")?;
    let mut group = status.strong.members.iter();
    if status.strong.role == "none"
        && status.strong.majority != Some(true)
        && let Some(learner) = group.find(|it| it.role == "learner" && it.answers)
    {
        let learner = name(&status.members, &learner.node);
        let message =
            format!("{learner} has a copy of the strong group, which a reset would discard");
        return Err(Failure::new(Exit::Refused, message)
            .hint(format!("run `meshwork strong recover` on {learner}")));
    }
    if let Err(failure) = door.post::<GroupReset>("strong/reset", &json!({})) {
        // If there is a copy, recovery from it is better than an empty group.
        return match strong_recover::has_copy(&door) {
            true => strong_recover::run(folder, &RecoverArgs::confirmed()),
            false => Err(failure),
        };
    }
    output::line("Started an empty group. To fill it from a backup: `meshwork restore FILE`")
}

fn resume(folder: &Path, args: &ResumeArgs) -> Result<(), Failure> {
    if !args.yes {
        let message =
            "if another copy of this folder is newer or still runs, strong keys would diverge";
        return Err(Failure::new(Exit::Refused, message)
            .hint("read `meshwork strong resume --help`; to confirm, add --yes"));
    }
    let door = NodeClient::open(folder)?;
    door.post::<GroupResumed>("strong/resume", &json!({}))?;
    output::line("This node's state of the strong group is in use again.")
}

fn sequence(folder: &Path, args: &SequenceArgs) -> Result<(), Failure> {
    let path = ApiPath::of("strong/sequences", &args.sequence);
    let body = json!({"count": args.count});
    let SequenceNumbers { first } = NodeClient::open(folder)?.post(path, &body)?;
    let mut numbers = first..first + u64::from(args.count);
    numbers.try_for_each(output::line)
}

fn id(folder: &Path, args: &IdArgs) -> Result<(), Failure> {
    let body = json!({"count": args.count});
    let DrawnIds { ids } = NodeClient::open(folder)?.post("strong/ids", &body)?;
    ids.iter().try_for_each(output::line)
}

fn summary(strong: &StrongStatus, members: &[MemberStatus]) -> Vec<String> {
    let Some(group) = &strong.group else {
        return vec!["no strong group: strong keys, locks and queues need a node that was set up with --voter (`meshwork init --help`). If there is one, and the founder of the mesh is gone: `meshwork strong reset --help`".into()];
    };
    let leader = strong.leader.as_deref();
    let leader = leader.map_or_else(|| "-".into(), |leader| name(members, leader));
    let mut lines = vec![
        format!("group      {}", short(group)),
        format!("role here  {}", strong.role),
    ];
    if let Some(reason) = &strong.out {
        lines.push(format!("NOT VOTING {}", output::one_line(reason)));
    }
    if let Some(sign) = &strong.aside {
        lines.push(format!(
            "SET ASIDE  the state on this node: {}. If this copy is the newest, and no other one runs: `meshwork strong resume --yes`",
            output::one_line(sign)
        ));
    }
    if let Some(sign) = &strong.superseded {
        lines.push(format!("OLD COPY   {}", output::one_line(sign)));
    }
    if let Some(sentence) = &strong.no_majority {
        lines.push(output::one_line(sentence));
    }
    // A node outside of the group knows neither the leader nor the log.
    if strong.role != "none" {
        lines.extend([
            format!("leader     {leader}"),
            format!("term       {}", strong.term),
            format!("revision   {}", strong.revision),
            format!("log        {}", HumanBytes(strong.log_bytes as u64)),
            format!("snapshot   {}", HumanBytes(strong.snapshot_bytes)),
        ]);
    }
    let names = output::one_line(&strong.namespaces.join(", "));
    lines.push(format!("namespaces {}", dash(names)));
    lines
}

fn table(strong: &StrongStatus, members: &[MemberStatus]) -> String {
    let mut table = output::table(["name", "id", "role", "lag", "answers"]);
    let mut voters: Vec<_> = strong.members.iter().collect();
    voters.sort_by_cached_key(|member| name(members, &member.node));
    for member in voters {
        let answers = match member.answers {
            true => "yes",
            // A node of release 0.1.0 does not say whether a member answers.
            false if strong.majority.is_none() => "-",
            false => "NO",
        };
        let lag = member.lag.map(|lag| lag.to_string());
        table.add_row([
            name(members, &member.node),
            short(&member.node),
            member.role.to_owned(),
            dash(lag.unwrap_or_default()),
            answers.to_owned(),
        ]);
    }
    output::align_right(&mut table, [3]);
    output::spaced(table)
}

/// Returns the name of a member, or the beginning of its id.
pub(super) fn name(members: &[MemberStatus], id: &str) -> String {
    let member = members.iter().find(|member| member.id == id);
    let name = member.map(|member| output::one_line(&member.name));
    name.filter(|name| !name.is_empty())
        .unwrap_or_else(|| short(id))
}

/// Returns the beginning of an id.
pub(super) fn short(id: &str) -> String {
    output::one_line(&id.chars().take(12).collect::<String>())
}

#[cfg(test)]
mod tests {
    use meshwork::strong::GroupMember;

    use super::*;

    #[test]
    fn leaders_and_members_are_shown_by_name_where_it_is_known() {
        let members = [MemberStatus {
            id: "00112233445566778899".into(),
            name: "cellar".into(),
            ..MemberStatus::default()
        }];
        let member = |node: &str, role, lag| GroupMember {
            node: node.into(),
            role,
            lag: Some(lag),
            answers: lag == 0,
            ..GroupMember::default()
        };
        let strong = StrongStatus {
            group: Some("abcdef".into()),
            role: "voter",
            majority: Some(false),
            leader: Some("00112233445566778899".into()),
            log_bytes: 2048,
            members: vec![
                member("00112233445566778899", "voter", 0),
                member("ffeeddccbbaa99887766", "learner", 12),
            ],
            ..StrongStatus::default()
        };
        let summary = summary(&strong, &members).join("\n");
        assert!(summary.contains("leader     cellar"), "{summary}");
        assert!(summary.contains("log        2.00 KiB"), "{summary}");
        let table = table(&strong, &members);
        let lines: Vec<&str> = table.lines().map(str::trim_end).collect();
        assert_eq!(
            lines,
            [
                "name          id            role     lag  answers",
                "cellar        001122334455  voter      0  yes",
                "ffeeddccbbaa  ffeeddccbbaa  learner   12  NO",
            ]
        );
    }

    #[test]
    fn without_a_group_it_is_said_how_one_comes_about() {
        let lines = summary(&StrongStatus::default(), &[]);
        assert!(lines.len() == 1 && lines.iter().all(|line| line.contains("--voter")));
    }
}
