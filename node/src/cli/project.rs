//! `meshwork project`.

use std::path::Path;
use std::time::Duration;

use clap::Subcommand;
use meshwork::internals::doors::answers::projects::ProjectChanged;
use ureq::http::Method;

use super::api_path::ApiPath;
use super::client::NodeClient;
use super::exit::{Exit, Failure};
use super::{confirm, output};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
A project is a prefix that a signed-in user owns and shares.

Examples:
  meshwork project delete projects/@ann/roof/")]
pub(crate) enum ProjectCommand {
    /// Delete a project with its members, invitations, keys and history
    #[command(visible_alias = "rm")]
    Delete {
        /// The prefix of the project, such as projects/@ann/roof/
        #[arg(value_name = "PREFIX")]
        project: String,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
}

pub(crate) fn run(folder: &Path, command: &ProjectCommand) -> Result<(), Failure> {
    let ProjectCommand::Delete { project, yes } = command;
    let (door, shown) = (NodeClient::open(folder)?, output::one_line(project));
    if !yes {
        confirm::ask(format!(
            "Delete the project {shown} with its history, for good?"
        ))?;
    }
    let path = ApiPath::from("projects").with("project", project);
    let answer: ProjectChanged =
        door.send(Method::DELETE, path.patient(Duration::from_hours(1)), b"")?;
    if !answer.confirmed {
        let message = format!("some replicas may still have members, keys or history of {shown}");
        return Err(Failure::new(Exit::Incomplete, message)
            .hint("repeat the command when all members are reachable"));
    }
    output::line(format_args!("Deleted the project {shown}."))
}
