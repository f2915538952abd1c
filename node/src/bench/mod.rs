//! `meshwork bench`: a mesh on this machine under load, compared with other products in the same
//! run.
//!
//! The measured systems take turns, so that other work on the machine affects all of them alike.
//! The result shows medians.

mod args;
mod claims;
mod compare;
mod fleet;
mod http2;
mod load;
mod machine;
mod ours;
mod page_cache;
mod recovery;
mod report;
mod rivals;
mod soak;
mod text_clients;

use std::io;
use std::path::Path;

use clap::Subcommand;
use tempfile::TempDir;

use crate::cli::exit::{Exit, Failure};
use crate::cli::output;
use crate::demo::stage::Stage;
use args::{LoadArgs, MeshArgs, StrongArgs};
use compare::Comparison;
use machine::MeasuredMachine;
use ours::{Caching, KeyKind};
use rivals::Rival;
use soak::SoakArgs;

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  meshwork bench mesh --against etcd
  meshwork bench strong
  meshwork bench store --minutes 2")]
pub(crate) enum BenchCommand {
    /// Ordinary keys: speed of writes and reads that a majority of three nodes takes part in
    Mesh(MeshArgs),
    /// Strong keys: speed of durable writes and linearizable reads, and time to replace a lost leader
    Strong(StrongArgs),
    /// Measure claims, beside create-if-absent of etcd
    Claims(claims::ClaimsArgs),
    /// The store: whether memory, journals and latency stay level under minutes of writes
    Store(SoakArgs),
    /// Leaves: the cost of each, the time until a change reaches all, and the loss of a member
    Fleet(fleet::FleetArgs),
    /// Backups: the cost of an archive, and the time and the loss after a fire, beside restic
    Recovery(recovery::RecoveryArgs),
}

/// The maximum number of clients.
const CLIENTS_MAX: u16 = 4096;

pub(crate) fn run(command: &BenchCommand) -> Result<(), Failure> {
    output::note(MeasuredMachine::default());

    match command {
        BenchCommand::Mesh(args) => {
            let kind = KeyKind::Mergeable(args.level.into(), caching(args)?);
            compare(kind, &args.against, &args.load, 0)
        }
        BenchCommand::Strong(args) => {
            let against = args.against.as_ref().map(|_| Rival::Etcd);
            let (against, failovers) = (against.as_slice(), args.failovers);
            compare(KeyKind::Strong, against, &args.load, failovers)
        }
        BenchCommand::Claims(args) => claims::run(args),
        BenchCommand::Fleet(args) => fleet::run(args),
        BenchCommand::Recovery(args) => recovery::run(args),
        BenchCommand::Store(args) => soak::run(args),
    }
}

fn caching(args: &MeshArgs) -> Result<Caching, Failure> {
    match args.cold {
        false => Ok(Caching::Warm),
        true if meshwork::internals::platform::CAN_UNCACHE => Ok(Caching::Cold),
        true => Err(Failure::new(
            Exit::Usage,
            "--cold needs Linux, which can evict files from its page cache",
        )),
    }
}

fn compare(
    kind: KeyKind,
    against: &[Rival],
    load: &LoadArgs,
    failovers: u16,
) -> Result<(), Failure> {
    let stage = Stage::new();
    let comparison = Comparison {
        kind,
        against,
        load,
        failovers,
        stage: &stage,
    };
    let measured = comparison.run();
    stage.close();
    let report = measured?;
    if load.json {
        return output::json(&report);
    }
    output::line(report.text())
}

/// Creates a temporary folder, on the disk to measure if that is named.
fn measured_folder(within: Option<&Path>) -> io::Result<TempDir> {
    within.map_or_else(tempfile::tempdir, tempfile::tempdir_in)
}
