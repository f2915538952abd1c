//! `meshwork leave`: removes this node from its mesh for good.

use std::path::Path;
use std::time::{Duration, Instant};

use clap::Args;
use indicatif::HumanBytes;
use meshwork::internals::doors::answers::node::{NodeLeft, NodeReport, NodeStays};
use meshwork::internals::protocol::{FilesStatus, Status};
use serde_json::json;
use ureq::http::Method;

use super::api_path::ApiPath;
use super::client::{NodeClient, WithJson};
use super::exit::{Exit, Failure, INTERRUPTED};
use super::signals::Signals;
use super::{confirm, output, span, synced_folder};

#[derive(Debug, Args)]
#[command(after_help = "\
The node gives its keys and files to the other members, lets another node vote in its place, says \
goodbye and stops. Until then Ctrl-C cancels, and the node stays a member. The node also stays, and names \
the files, while it has the only copy of some. If the time for the keys runs out, these stay in the data \
folder, and the exit code is 5. The command asks for \
confirmation, so a script needs --yes. To stop a node for a while, press Ctrl-C where `meshwork up` runs.

Examples:
  meshwork leave
  meshwork leave --patience 10m --yes")]
pub(crate) struct LeaveArgs {
    /// How long to wait until other members have the data; by default 30s, or 24h on cold storage
    #[arg(long, value_parser = span::parse, value_name = "TIME", allow_hyphen_values = true)]
    patience: Option<Duration>,
    /// Leave without asking for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Leave even if no other member has taken some files
    #[arg(long)]
    accept_loss: bool,
    /// Print whether all data was handed over, as JSON
    #[arg(long)]
    json: bool,
}

/// The members that could take over this node's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Heirs {
    Some,
    /// There are other members, but none is reachable.
    Away,
    /// This node is the last member.
    None,
}

const PATIENCE: Duration = Duration::from_secs(30);
const COLD_PATIENCE: Duration = Duration::from_hours(24);
const UNSENT: &str = "bring it in sync, as `meshwork folder status` advises, or end its sync with `meshwork folder stop`";
const STAYS: &str = "start or add a machine with room, such as by `meshwork join --cold`, and repeat this command, perhaps with a longer --patience. --accept-loss leaves without these files";

pub(crate) fn run(folder: &Path, args: &LeaveArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    let report: NodeReport = door.get("status?room=1")?;
    super::losses::warn_of_removal(&report, &report.id);
    if let Some(warning) = super::last_majority::warning_of_leave(&report.status) {
        output::note(warning);
    }
    let heirs = Heirs::of(&report.status);
    let mut question = question(&report.mesh, heirs, folder);
    if heirs == Heirs::Some {
        question.insert_str(0, &files_alone(&report.status));
    }
    if !args.yes {
        confirm::ask(question)?;
    }
    let mut spaces = report.room.iter().flat_map(|it| &it.members);
    let is_cold = spaces.any(|it| it.cold && it.id == report.id);
    let usual = if is_cold { COLD_PATIENCE } else { PATIENCE };
    // Without other members there is no handoff to wait for.
    let patience = match heirs {
        Heirs::None => Duration::ZERO,
        Heirs::Some | Heirs::Away => args.patience.unwrap_or(usual),
    };
    if heirs != Heirs::None
        && !args.accept_loss
        && let Some(folder) = synced_folder::find_unsent(&door, Instant::now() + patience)?
    {
        let message = format!("a synced folder may have files that no other member has: {folder}");
        return Err(Failure::new(Exit::Refused, message).hint(UNSENT));
    }

    if heirs == Heirs::Some {
        output::person("handing data over to other members; Ctrl-C cancels");
    }
    stay_when_asked(folder)?;
    let body = json!({"patience_s": patience.as_secs(), "accept_loss": args.accept_loss});
    let path = ApiPath::from("leave").patient(patience);
    let explain = |failure: Failure| match failure.code.as_deref() {
        Some("last_copies") => failure.hint(STAYS),
        _ => failure,
    };
    let answer: WithJson<NodeLeft> = door.post(path, &body).map_err(explain)?;
    let handed_over = answer.handed_over;
    if args.json {
        output::json(&answer)?;
    } else if handed_over {
        output::line("Left the mesh. Other members have all data of this node.")?;
    }
    if handed_over {
        return Ok(());
    }
    let message = match (heirs, answer.files_left) {
        (Heirs::None, _) => {
            "left the mesh as its last member, so no other node has the data".to_owned()
        }
        (Heirs::Some | Heirs::Away, 0) => {
            "left the mesh, but not all data was handed over in time".to_owned()
        }
        (Heirs::Some | Heirs::Away, files) => format!(
            "left the mesh, but the content of {} was not copied to other members",
            output::counted(files, "file")
        ),
    };
    Err(Failure::new(Exit::Unavailable, message).hint(format!(
        "keep the folder {}: it holds data that no other member has",
        folder.display()
    )))
}

impl Heirs {
    pub(super) fn of(status: &Status) -> Self {
        let others = status.members.iter();
        let others: Vec<_> = others
            .filter(|member| !member.me && !matches!(member.state, "left" | "removed"))
            .collect();
        match others.is_empty() {
            // A node that has just joined may not know the other members yet.
            true if status.seeks_members => Self::Away,
            true => Self::None,
            false if others.iter().any(|member| member.connected) => Self::Some,
            false => Self::Away,
        }
    }
}

fn question(mesh: &str, heirs: Heirs, folder: &Path) -> String {
    let mesh = output::one_line(mesh);
    let folder = folder.display();
    match heirs {
        Heirs::Some => format!(
            "Leave mesh {mesh} for good? Other members take over this node's data. To come back, it needs a new ticket."
        ),
        Heirs::Away => format!(
            "No other member of mesh {mesh} can be reached. Data that only this node has would stay in {folder}. Leave for good anyway?"
        ),
        Heirs::None => format!(
            "This is the last member of mesh {mesh}, and the mesh ends with it. Its data would stay in {folder}. Leave anyway?"
        ),
    }
}

/// Warns about content that only this node has.
fn files_alone(status: &Status) -> String {
    let FilesStatus {
        alone, alone_bytes, ..
    } = status.files;
    match alone {
        0 => String::new(),
        _ => format!(
            "The content of {} ({}) is on this machine alone. It is copied to others first, if they have room. ",
            output::counted(alone, "file"),
            HumanBytes(alone_bytes)
        ),
    }
}

/// Makes Ctrl-C cancel the departure of the node. A second Ctrl-C ends this program at once.
fn stay_when_asked(folder: &Path) -> Result<(), Failure> {
    let (folder, mut is_second) = (folder.to_path_buf(), false);
    Signals::each(Signals::listen, move || {
        if std::mem::replace(&mut is_second, true) {
            std::process::exit(INTERRUPTED);
        }
        let stays = NodeClient::open(&folder)
            .and_then(|door| door.send(Method::DELETE, "leave", b""))
            .is_ok_and(|NodeStays { stays }| stays);
        if !stays {
            output::note("too late to cancel: the node has already left");
        }
        true
    })
}

#[cfg(test)]
mod tests {
    use meshwork::internals::protocol::MemberStatus;

    use super::*;

    #[test]
    fn who_has_left_or_cannot_be_reached_takes_nothing_over() {
        let heirs = |others: &[(&'static str, bool)]| {
            let me = MemberStatus {
                state: "alive",
                me: true,
                ..MemberStatus::default()
            };
            let others = others.iter().map(|(state, connected)| MemberStatus {
                state,
                connected: *connected,
                ..MemberStatus::default()
            });
            Heirs::of(&Status {
                members: others.chain([me]).collect(),
                ..Status::default()
            })
        };
        assert_eq!(heirs(&[]), Heirs::None);
        let joined = Status {
            seeks_members: true,
            ..Status::default()
        };
        assert_eq!(Heirs::of(&joined), Heirs::Away);
        assert_eq!(heirs(&[("left", false)]), Heirs::None);
        assert_eq!(heirs(&[("left", false), ("down", false)]), Heirs::Away);
        assert_eq!(heirs(&[("alive", true), ("down", false)]), Heirs::Some);
    }

    #[test]
    fn the_last_member_is_told_that_nobody_takes_over() {
        let asked = question("home", Heirs::None, Path::new("/srv/x"));
        assert!(
            asked.contains("last member") && asked.contains("/srv/x"),
            "{asked}"
        );
    }
}
