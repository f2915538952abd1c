//! `meshwork store`: checks the store of a stopped node, or copies its readable records into a new
//! one.

use std::path::Path;

use clap::{Args, Subcommand};
use indicatif::HumanCount;
use meshwork::internals::platform::owner_warning;
use meshwork::internals::store::{DataDir, Remains, check_store, salvage_store};

use super::exit::{Exit, Failure};
use super::output;
use super::store_encryption::{self, ConvertArgs, ExportArgs, RekeyArgs};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  meshwork store check
  meshwork store salvage")]
pub(crate) enum StoreCommand {
    /// Read every record of a stopped node's store, and report damage; changes nothing
    Check(CheckArgs),
    /// Copy all readable records of a damaged store into a new one
    Salvage(SalvageArgs),
    /// Encrypt the data folder of a stopped node, and print its recovery key
    Encrypt(ConvertArgs),
    /// Turn an encrypted data folder into a plain one
    Decrypt(ConvertArgs),
    /// Replace the key or passphrase of an encrypted data folder
    Rekey(RekeyArgs),
    /// Write a plain copy of the mesh key, or of another small file in an encrypted data folder
    Export(ExportArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
Stop the node first. The exit code is 1 if a record is damaged.

Example:
  meshwork store check")]
pub(crate) struct CheckArgs {
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
For a node whose `meshwork up` reports that the store does not open. The new store replaces the \
damaged one, which is kept next to it, in the folder `store`, as fjall.damaged-1 or \
sled.damaged-1. The disk needs room for both; delete the damaged one when you no longer need it. \
At its next start the node fetches the missing data from other members.

Example:
  meshwork store salvage
  meshwork up")]
pub(crate) struct SalvageArgs {
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(folder: &Path, command: &StoreCommand) -> Result<(), Failure> {
    if !folder.join("store").is_dir() {
        let message = format!("there is no store in {}", folder.display());
        return Err(Failure::new(Exit::NotFound, message).hint("name the data folder with --dir"));
    }
    // These commands have no log, in which a node reports this.
    if let Some(warning) = owner_warning(&folder.join("format")) {
        output::note(format_args!("# {warning}"));
    }
    let (read, json): (fn(&Path) -> _, _) = match command {
        StoreCommand::Check(args) => (check_store, args.json),
        StoreCommand::Salvage(args) => (salvage_store, args.json),
        StoreCommand::Encrypt(args) => return store_encryption::encrypt(folder, args),
        StoreCommand::Decrypt(args) => return store_encryption::decrypt(folder, args),
        StoreCommand::Rekey(args) => return store_encryption::rekey(folder, args),
        StoreCommand::Export(args) => return store_encryption::export(folder, args),
    };
    // The folder stays locked until the end, so that no node starts meanwhile.
    let opened = DataDir::open(folder).map_err(|error| {
        Failure::from_error(Exit::Failed, &error).hint("if the node is running, stop it first")
    })?;
    let remains = read(&opened.dir.store_folder())?;
    if json {
        output::json(&remains)?;
    } else {
        tell(&remains)?;
    }
    if remains.set_aside.is_none() && !remains.is_whole() {
        return Err(Failure::new(Exit::Failed, "the store is damaged")
            .hint("copy the readable records into a new store: `meshwork store salvage`"));
    }
    Ok(())
}

fn tell(remains: &Remains) -> Result<(), Failure> {
    output::line(format_args!(
        "{} records are readable",
        HumanCount(remains.sound)
    ))?;
    if remains.damaged > 0 {
        output::line(format_args!("{} are damaged", HumanCount(remains.damaged)))?;
    }
    for part in &remains.unreadable {
        output::line(format_args!("cannot be read: {}", output::plain(part)))?;
    }
    if let Some(aside) = &remains.set_aside {
        output::line(format_args!(
            "the previous store is kept in {}",
            aside.display()
        ))?;
        if !remains.is_whole() {
            output::note(
                "# keys may be missing, have earlier values, or be back after their deletion. Other replicas repair this; without them, restore a backup",
            );
        }
    }
    Ok(())
}
