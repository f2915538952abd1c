//! `meshwork project`.

use std::path::Path;
use std::time::Duration;

use clap::{Args, Subcommand};
use meshwork::internals::doors::answers::projects::{
    OpenInvitation, ProjectChanged, ProjectMembers, ProjectRole,
};
use serde_json::json;
use ureq::http::Method;

use super::api_path::ApiPath;
use super::client::NodeClient;
use super::confirm::{self, PlannedLoss};
use super::exit::{Exit, Failure};
use super::key_count::KeyCount;
use super::output;

#[derive(Debug, Subcommand)]
#[command(after_help = "\
A project is a prefix that a signed-in user owns and shares.

Examples:
  meshwork project members projects/@ann/roof/
  meshwork project invite projects/@ann/roof/ --write
  meshwork project remove-member projects/@ann/roof/ eve
  meshwork project hand-over projects/@ann/roof/ bob
  meshwork project delete projects/@ann/roof/")]
pub(crate) enum ProjectCommand {
    /// List the members and open invitations of a project
    Members {
        #[command(flatten)]
        named: ProjectArgs,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Print a code that admits one user within seven days
    Invite {
        #[command(flatten)]
        named: ProjectArgs,
        /// Admit a writer instead of a reader
        #[arg(long)]
        write: bool,
    },
    /// Remove a member from a project
    RemoveMember {
        #[command(flatten)]
        named: ProjectArgs,
        /// The subject of the member's token
        user: String,
    },
    /// Give a project with its quota to another owner; the former owner stays a writer
    HandOver {
        #[command(flatten)]
        named: ProjectArgs,
        /// The subject of the new owner's token
        user: String,
    },
    /// Delete a project with its members, invitations, keys and history
    #[command(visible_alias = "rm")]
    Delete {
        #[command(flatten)]
        named: ProjectArgs,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct ProjectArgs {
    /// The prefix of the project, such as projects/@ann/roof/
    #[arg(value_name = "PREFIX")]
    project: String,
}

pub(crate) fn run(folder: &Path, command: &ProjectCommand) -> Result<(), Failure> {
    let node = NodeClient::open(folder)?;
    match command {
        ProjectCommand::Members { named, json } => {
            let found: ProjectMembers = node.get(named.members_path())?;
            match json {
                true => output::json(&found),
                false => show_members(&found),
            }
        }
        ProjectCommand::Invite { named, write } => {
            let role = if *write { "writer" } else { "reader" };
            invite(&node, &named.project, role)
        }
        ProjectCommand::RemoveMember { named, user } => {
            let path = named.members_path().with("user", user);
            let answer = node.send(Method::DELETE, path, b"")?;
            report(&answer, &format!("Removed {user} from {}.", named.project))
        }
        ProjectCommand::HandOver { named, user } => {
            let body = json!({"project": named.project, "user": user, "role": "owner"});
            let answer = node.send(Method::PUT, "projects/members", body.to_string().as_bytes())?;
            report(&answer, &format!("{user} now owns {}.", named.project))
        }
        ProjectCommand::Delete { named, yes } => {
            let plan = || Ok(Some(planned_loss(&node, &named.project)));
            confirm::accept_loss((*yes).into(), plan)?;
            delete(&node, &named.project)
        }
    }
}

impl ProjectArgs {
    fn members_path(&self) -> ApiPath {
        ApiPath::from("projects/members").with("project", &self.project)
    }
}

fn show_members(found: &ProjectMembers) -> Result<(), Failure> {
    let role_name = |role: &ProjectRole| match role {
        ProjectRole::Reader => "reader".to_owned(),
        ProjectRole::Writer => "writer".to_owned(),
        ProjectRole::Owner => "owner".to_owned(),
    };

    let mut table = output::table(["USER", "NAME", "ROLE"]);
    table.add_row([
        output::one_line(&found.owner),
        String::new(),
        "owner".into(),
    ]);
    for member in &found.members {
        let user = output::one_line(&member.user);
        table.add_row([
            user,
            output::one_line(&member.name),
            role_name(&member.role),
        ]);
    }
    for invitation in &found.invitations {
        let until = format!("open until {}", output::date(invitation.expires_ms));
        table.add_row(["(invitation)".into(), until, role_name(&invitation.role)]);
    }
    output::line(output::spaced(table))
}

fn invite(node: &NodeClient, project: &str, role: &str) -> Result<(), Failure> {
    let body = json!({"project": project, "role": role}).to_string();
    let invitation: OpenInvitation =
        node.send(Method::POST, "projects/invitations", body.as_bytes())?;

    if let Some(warning) = &invitation.warning {
        output::note(output::one_line(warning));
    }
    output::line(invitation.code.unwrap_or_default())
}

/// Prints a change, and fails if it holds only on this side of a split.
fn report(answer: &ProjectChanged, done: &str) -> Result<(), Failure> {
    output::line(output::one_line(done))?;
    if !answer.confirmed {
        let message = "no majority of the replicas has confirmed the change";
        return Err(Failure::new(Exit::Incomplete, message)
            .hint("check `meshwork project members` when all members are reachable"));
    }
    Ok(())
}

fn planned_loss(node: &NodeClient, project: &str) -> PlannedLoss {
    let keys = KeyCount::below(node, &format!("{}/", project.trim_end_matches('/')));
    PlannedLoss {
        effect: format!(
            "delete the project {project} for good, with its members, its history and {keys}"
        ),
        items: Vec::new(),
    }
}

fn delete(node: &NodeClient, project: &str) -> Result<(), Failure> {
    let shown = output::one_line(project);
    let path = ApiPath::from("projects").with("project", project);
    let answer: ProjectChanged =
        node.send(Method::DELETE, path.patient(Duration::from_hours(1)), b"")?;
    if !answer.confirmed {
        let message = format!("some replicas may still have members, keys or history of {shown}");
        return Err(Failure::new(Exit::Incomplete, message)
            .hint("repeat the command when all members are reachable"));
    }
    output::line(format_args!("Deleted the project {shown}."))
}
