//! `meshwork open`: opens the dashboard in a browser.

use std::path::Path;
use std::process::{Command, Stdio};

use clap::Args;
use meshwork::internals::doors::answers::tokens::DashboardLink;
use serde_json::json;

use super::client::NodeClient;
use super::exit::Failure;
use super::output;
use meshwork::internals::platform::URL_OPENER;

#[derive(Debug, Args)]
#[command(after_help = "\
The address signs in one tab on this machine, with all rights, for a day or until the node stops. \
The variable BROWSER chooses the program. For a node on another machine, forward its port first: \
`ssh -L 7118:127.0.0.1:7118 HOST`.

Examples:
  meshwork open
  meshwork open --print")]
pub(crate) struct OpenArgs {
    /// Print the address, and start no browser
    #[arg(long)]
    print: bool,
}

pub(crate) fn run(folder: &Path, args: &OpenArgs) -> Result<(), Failure> {
    let link: DashboardLink = NodeClient::open(folder)?.post("dashboard", &json!({}))?;
    output::line(&link.url)?;
    if args.print {
        return Ok(());
    }
    let chosen = std::env::var_os("BROWSER").unwrap_or_default();
    let chosen = std::env::split_paths(&chosen).map(|browser| (browser, &[][..]));
    let mut browsers = chosen.chain([(URL_OPENER.0.into(), URL_OPENER.1)]);
    let has_started = browsers.any(|(browser, first)| {
        let mut command = Command::new(browser);
        command.args(first).arg(&link.url).stdin(Stdio::null());
        command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .is_ok()
    });
    output::note(match has_started {
        true => "# if no browser appears, open this address yourself",
        false => "# no browser was found: open this address yourself",
    });
    Ok(())
}
