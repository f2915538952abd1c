//! `meshwork laws`: tests merge functions, and explains their common mistakes.

mod check;
mod mistakes;
mod new;
mod process;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};

use super::exit::Failure;

#[derive(Debug, Args)]
#[command(after_help = "\
Replicas are written independently and merged later. Merges must keep a few laws, or replicas \
differ or lose data. A short adapter connects your merge function or CRDT, in any language: see \
docs/merges.md. No node has to run.

Examples:
  meshwork laws new cart.mjs              write a working adapter; also .py and .rs
  meshwork laws check -- node cart.mjs    search for the smallest history that breaks a law
  meshwork laws replay laws-failures/2303d258.json -- node cart.mjs
  meshwork laws                           common mistakes, with the laws they break
  meshwork laws 'clock tie'               one mistake: its effect, its fix, and an example")]
pub(crate) struct LawsArgs {
    #[command(subcommand)]
    command: Option<LawsCommand>,
    #[command(flatten)]
    mistakes: mistakes::MistakesArgs,
}

#[derive(Debug, Subcommand)]
enum LawsCommand {
    /// Write a working adapter, and the helper that it imports
    New {
        /// A new file that ends in .mjs, .py or .rs
        file: PathBuf,
    },
    /// Search for histories that break a law; exits with 1 if there is any, and 10 for a bad adapter
    Check(check::LawsCheckArgs),
    /// Run the history of a replay file again, and show the adapter's standard error
    Replay(check::LawsReplayArgs),
}

pub(crate) fn run(args: &LawsArgs) -> Result<ExitCode, Failure> {
    match &args.command {
        Some(LawsCommand::Check(args)) => return check::check(args),
        Some(LawsCommand::Replay(args)) => return check::replay(args),
        Some(LawsCommand::New { file }) => new::run(file)?,
        None => mistakes::run(&args.mistakes)?,
    }
    Ok(ExitCode::SUCCESS)
}
