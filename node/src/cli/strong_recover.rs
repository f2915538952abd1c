//! `meshwork strong recover`: continues the strong group from the copy of one voter or learner.

use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use meshwork::internals::doors::answers::strong::{CopyAnswer, CopyReport, GroupRecovered};
use meshwork::internals::protocol::MemberStatus;
use serde_json::json;

use super::api_path::ApiPath;
use super::client::{NodeClient, WithJson};
use super::exit::{Exit, Failure};
use super::output;
use super::status;
use super::strong::name;
use super::{claim, confirm, strong_sequences};

#[derive(Debug, Args)]
#[command(after_help = "\
For a strong group that has lost a majority of its voters for good. If those machines are \
just off, start them instead: `meshwork strong status` shows which voters answer. Also for a group that \
has stopped after the rollback of a voter: run it on the voter with the history to keep.

This node's copy becomes the state of the group, with this node as the only voter; other nodes \
that may vote join again by themselves. Writes that the lost voters acknowledged after the last \
entry of this copy are lost. Revisions, fencing tokens, sequences and ids continue far above those \
of the copy, so no number is given out twice. If several copies are left, use the one with the \
highest revision.

The copy is first saved to a file that `meshwork strong restore` can read. If a lost voter \
returns, it joins as a new one; its old state is kept in its data folder and not used.

Example, on a remaining voter or learner:
  meshwork strong recover")]
pub(crate) struct RecoverArgs {
    /// Recover only claims, if the group works and `meshwork strong status` shows that their move is stuck
    #[arg(long)]
    claims: bool,
    /// Recover on a learner although a voter answers, which may have later writes
    #[arg(long)]
    force: bool,
    /// Recover without asking for confirmation; needed in scripts
    #[arg(long, short)]
    yes: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

impl RecoverArgs {
    /// The arguments for a recovery that the operator has already confirmed.
    pub(super) const fn confirmed() -> Self {
        Self {
            claims: false,
            force: false,
            yes: true,
            json: false,
        }
    }
}

/// Whether the node has a copy of a group that has lost its majority.
pub(super) fn has_copy(door: &NodeClient) -> bool {
    look(door).is_ok()
}

const LOST_CLAIMS: &str = "A claim that only unreachable machines have stored can be won again. Delete their folders before they start again.";

fn recover_claims(door: &NodeClient, args: &RecoverArgs) -> Result<(), Failure> {
    if !args.yes {
        confirm::ask(format_args!("{LOST_CLAIMS} Continue without them?"))?;
    }
    let report = door.post(
        ApiPath::from("strong/recover-claims").within(Duration::from_mins(1)),
        &json!({}),
    )?;
    match args.json {
        true => output::json(&report),
        false => claim::print_acceptors(&report, &status::members(door)),
    }
}

pub(crate) fn run(folder: &Path, args: &RecoverArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    if args.claims {
        return recover_claims(&door, args);
    }
    let copy = look(&door)?.copy;
    if let Some(voter) = copy.voters.iter().find(|it| it.answers && !args.force)
        && door
            .get::<meshwork::strong::StrongStatus>("strong/status")?
            .role
            == "learner"
    {
        let voter = name(&status::members(&door), &voter.node);
        let message =
            format!("this node is a learner, and the voter {voter} may have later writes");
        return Err(Failure::new(Exit::Refused, message)
            .hint("run the command on that voter, or add --force if its copy is older or lost"));
    }
    if !args.json {
        for line in losses(&copy, &status::members(&door)) {
            output::line(line)?;
        }
        if !claim::report(&door)?.namespaces.is_empty() {
            output::line(LOST_CLAIMS)?;
        }
    }
    if !args.yes {
        confirm::ask("Continue the strong group from this copy?")?;
    }
    if !args.json {
        output::line("Checking that no other member reaches the voters, for up to a minute.")?;
    }
    let done: WithJson<GroupRecovered> = door.post(recovery().patient(RECOVERY), &json!({}))?;
    if args.json {
        return output::json(&done);
    }
    output::line(format_args!(
        "The strong group continues on this node. Its copy from before: {}",
        output::one_line(done.backup.as_deref().unwrap_or_default())
    ))?;
    output::line(
        "Other nodes that were set up with --voter join by themselves: see `meshwork strong status`",
    )?;
    strong_sequences::print_recovered(&door)
}

/// Requests a description of the copy. A node that has just started first has to find out which
/// voters answer.
fn look(door: &NodeClient) -> Result<CopyAnswer, Failure> {
    let until = Instant::now() + RECOVERY;
    // Voters that have just failed still count as connected, so a read has to confirm the majority.
    let read = json!({"then": []});
    let is_early = |failure: &Failure| {
        failure.code.as_deref() == Some("early")
            || failure.message == meshwork::strong::RecoverStrong::Majority.to_string()
                && door
                    .post::<serde_json::Value>("strong/txn", &read)
                    .is_err_and(|it| it.exit == Exit::Unavailable)
    };
    loop {
        match door.get(recovery()) {
            Err(failure) if is_early(&failure) && Instant::now() < until => {
                thread::sleep(AGAIN);
            }
            answer => return answer,
        }
    }
}

/// Describes the losses, for the decision of the operator.
fn losses(copy: &CopyReport, members: &[MemberStatus]) -> Vec<String> {
    let (mut answer, mut silent) = (Vec::new(), Vec::new());
    for voter in &copy.voters {
        let named = match voter.answers {
            true => &mut answer,
            false => &mut silent,
        };
        named.push(name(members, &voter.node));
    }
    let list = |names: Vec<String>| match names.is_empty() {
        true => "none".into(),
        false => names.join(", "),
    };
    let written = copy.written_ms;
    let written = written.map(|ms| format!(", last written {}", output::date(ms)));
    let age = copy.age_ms.map(|age| {
        let age = humantime::format_duration(Duration::from_secs(age / 1_000));
        format!("; it was complete {age} ago")
    });
    vec![
        format!("voters that answer         {}", list(answer)),
        format!("voters that do not answer  {}", list(silent)),
        format!(
            "the copy on this node      revision {}, {}{}{}",
            copy.revision,
            output::counted(copy.keys, "key"),
            written.unwrap_or_default(),
            age.unwrap_or_default()
        ),
        "Writes and locks that other voters acknowledged, and that are not in this copy, will be lost.".into(),
"If voters without an answer are still members and can come back, start them first.".into(),
    ]
}

fn recovery() -> ApiPath {
    ApiPath::from("strong/recover").patient(RECOVERY)
}

/// The time for a large copy, and again for the failure detector.
const RECOVERY: Duration = Duration::from_secs(60);

/// The interval at which a node that has just started is asked again.
const AGAIN: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use meshwork::internals::doors::answers::strong::CopyVoter;

    use super::*;

    #[test]
    fn the_losses_name_the_voters_and_the_age_of_the_copy() {
        let member = |id: &str, name: &str| MemberStatus {
            id: id.into(),
            name: name.into(),
            ..MemberStatus::default()
        };
        let members = [member("aa", "attic"), member("bb", "barn")];
        let voter = |node: &str, answers| CopyVoter {
            node: node.into(),
            answers,
        };
        let mut copy = CopyReport {
            revision: 17,
            keys: 3,
            age_ms: Some(61_000),
            voters: vec![voter("aa", true), voter("bb", false)],
            ..CopyReport::default()
        };
        let lines = losses(&copy, &members).join("\n");
        for part in [
            "that answer         attic",
            "do not answer  barn",
            "revision 17",
            "1m 1s ago",
            "will be lost",
        ] {
            assert!(lines.contains(part), "{part}: {lines}");
        }
        copy.age_ms = None;
        copy.written_ms = Some(1_797_000_000_000);
        let lines = losses(&copy, &members).join("\n");
        assert!(
            lines.contains("3 keys, last written 2026-12-11T"),
            "{lines}"
        );
    }
}
