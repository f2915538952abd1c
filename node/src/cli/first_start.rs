//! The first start of a node by a service or in a container. If the data folder is empty, the node
//! founds a mesh, or waits for a ticket.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::time::Duration;

use clap::Args;
use meshwork::encryption::{FolderKey, UnlockedFolder};
use meshwork::internals::shell_word;
use meshwork::setup::{self, LoadMember, Member, SetupOptions};
use tokio::time::sleep;

use super::exit::{Exit, Failure};
use super::signals::Signals;
use super::{output, setup as cli_setup};

/// The options for a data folder without a node.
#[derive(Debug, Args)]
pub(crate) struct FirstStart {
    /// If the data folder is empty, create a mesh with this name first. Without a terminal, wait as
    /// with --wait, because a service may have lost the folder of an existing mesh
    #[arg(long, value_name = "MESH")]
    found: Option<String>,
    /// If the data folder is empty, wait until `meshwork init` or `meshwork join` is run on it, then start
    #[arg(long, conflicts_with = "found")]
    wait: bool,
}

/// The interval at which the folder is checked.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

impl FirstStart {
    /// Prepares the data folder of a new node. Returns `false` if the program was asked to stop
    /// before there was a node.
    pub(crate) async fn prepare(
        &self,
        folder: &Path,
        key: Option<&FolderKey>,
        signals: &mut Signals,
    ) -> Result<bool, Failure> {
        if !is_nobodys(folder) {
            return Ok(true);
        }
        // A later `meshwork join` then needs the key, too, and writes nothing in plain text.
        let key = key.filter(|_| self.found.is_some() || self.wait);
        let unlocked = key
            .map(|key| UnlockedFolder::open_or_create(folder, key))
            .transpose()?;

        // An empty folder does not show whether a mesh exists already. Only a person knows.
        if let Some(mesh) = self.found.as_ref().filter(|_| io::stdin().is_terminal()) {
            output::note(match unlocked {
                Some(_) => {
                    "the data folder is encrypted: `meshwork store encrypt` prints its recovery key"
                }
                None => "the new data folder is not encrypted, because no key was given",
            });
            let founded = setup::found(folder, mesh, &SetupOptions::default());
            return founded.map(|_| true).map_err(cli_setup::failure);
        }
        if !self.wait && self.found.is_none() {
            // The node then does not start, and reports the reason.
            return Ok(true);
        }
        output::note(format_args!(
            "waiting for a ticket: run `meshwork invite` on a member, and here `meshwork --dir {dir} join TICKET`. If no mesh exists yet, run `meshwork --dir {dir} init --mesh NAME`",
            dir = shell_word(folder)
        ));
        while is_nobodys(folder) {
            tokio::select! {
                () = signals.next() => return Ok(false),
                () = sleep(LOOK_AGAIN) => {}
            }
        }
        // `meshwork join` keeps the folder locked for a moment longer.
        sleep(LOOK_AGAIN).await;
        Ok(true)
    }
}

/// Explains why the node in a folder cannot be used, and suggests a command.
pub(crate) fn failure(folder: &Path, error: &LoadMember) -> Failure {
    if matches!(error, LoadMember::NoMember { .. }) {
        let message = format!("there is no node in {}", folder.display());
        return Failure::new(Exit::Failed, message).hint(
            "start a new mesh with `meshwork init --mesh home`, or join one with `meshwork join TICKET`",
        );
    }
    if !matches!(error, LoadMember::Out { .. }) {
        return Failure::from_error(Exit::Failed, error);
    }
    Failure::from_error(Exit::Out, error).hint(format!(
        "if no other member is left to invite this node, let it continue without a ticket: `rm {}`, then `meshwork up`",
        shell_word(&folder.join("out"))
    ))
}

pub(super) fn is_nobodys(folder: &Path) -> bool {
    matches!(Member::load(folder), Err(LoadMember::NoMember { .. }))
}
