//! `meshwork keeper`: the process that ends the command of a lock if the holder is killed.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::Args;
use meshwork::internals::platform::keeper;

use super::exit::{Exit, Failure};
use super::signals::thread_runtime;

/// The arguments with which the program starts itself as a keeper.
#[derive(Debug, Args)]
pub(crate) struct KeeperArgs {
    /// The process that must stay alive
    #[arg(long)]
    parent: u32,
    /// Become the command instead of supervising it
    #[arg(long)]
    command: bool,
    #[arg(last = true, required = true)]
    run: Vec<OsString>,
}

pub(crate) fn run(args: &KeeperArgs) -> Result<ExitCode, Failure> {
    let ended = match args.command {
        true => Err(keeper::become_command(args.parent, &args.run)),
        false => thread_runtime()?.block_on(keeper::keep(args.parent, &args.run)),
    };
    ended.map_err(|error| Failure::new(Exit::Failed, error.to_string()))
}
