//! `meshwork strong backup` and `meshwork strong restore`: the state of the strong group as a file.

use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use indicatif::{HumanBytes, ProgressBar};
use meshwork::internals::doors::answers::strong::AgreedRevision;
use meshwork::strong::{BACKUP_BYTES_MAX, Backup, ReadBackup};
use meshwork_backup::internals::{decrypting, encrypting};
use serde_json::{Value as Json, json};

use super::age_keys::{IdentityArgs, RecipientArgs};
use super::client::NodeClient;
use super::confirm::{self, PlannedLoss};
use super::exit::{Exit, Failure};
use super::output_file::{Overwrite, unwritable};
use super::{input, output};

#[derive(Debug, Args)]
#[command(after_help = "\
Saves the strong group as it is at one moment: strong namespaces, their keys, sequences and the \
last fencing token. It leaves out locks, elections and keys that end with a session. Any node can \
do this while a majority of the voters answers. Only its owner may read the file. It is encrypted only with \
--encrypt-to, and an encrypted node needs either that option or --plain. If the command is interrupted, no file is left behind.

Example:
  meshwork strong backup bank-today.strong")]
pub(crate) struct BackupArgs {
    /// The file to write; `-` writes to standard output
    file: PathBuf,
    #[command(flatten)]
    overwrite: Overwrite,
    #[command(flatten)]
    recipients: RecipientArgs,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The group must be empty: no namespace, no key, no lock. The whole backup is restored, or nothing. \
Revisions, sequences and fencing tokens continue after those of the backup, and all locks are \
free. Writes that the old group accepted after the backup are lost. Make sure that no program still \
uses the old group: both groups could grant the same fencing token. Numbers that were issued after \
the backup are issued again, so the command asks first; `meshwork backup` and `meshwork restore` avoid that.

Example, in a new mesh:
  meshwork init --mesh home --voter
  meshwork up                                    leave it running, and use another terminal
  meshwork strong restore bank-today.strong")]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    identities: IdentityArgs,
    /// The backup to read; `-` reads standard input
    file: PathBuf,
    /// Confirm that the old group has issued no number since the backup, or that numbers may repeat
    #[arg(long)]
    yes: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn backup(folder: &Path, args: &BackupArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    let recipients = args.recipients.load(folder)?;
    let file = args.recipients.create(&args.file, args.overwrite)?;
    let (name, is_printed) = (file.name().to_owned(), file.is_standard_output());
    let mut file = encrypting(&recipients, file)?;
    let read = fetch(&door)?;
    let backup = Backup::decode(&read).map_err(|error| Failure::from(error).hint(AGAIN))?;
    let written = file.write_all(&read).and_then(|()| file.finish());
    written
        .map_err(|error| unwritable(&name, &error))?
        .finish()?;
    if !super::claim::report(&door)?.namespaces.is_empty() {
        output::note("# this file has no claims: save them with `meshwork backup FILE`");
    }
    let revision = backup.revision.0;
    let said = match args.json {
        true => shown(&backup, revision).to_string(),
        false => told("Wrote", &name, &backup, revision),
    };
    match is_printed {
        true => output::note(said),
        false => output::line(said)?,
    }
    Ok(())
}

/// Downloads the state of the strong group.
pub(crate) fn fetch(door: &NodeClient) -> Result<Vec<u8>, Failure> {
    let (bytes, from) = door.fetch("strong/backup")?;
    let announced = bytes.and_then(|it| usize::try_from(it).ok());
    let mut read = Vec::with_capacity(announced.unwrap_or_default().min(BACKUP_BYTES_MAX));
    let progress = progress(bytes.unwrap_or_default());
    let copied = progress
        .wrap_read(from.take(BACKUP_BYTES_MAX as u64 + 1))
        .read_to_end(&mut read);
    progress.finish_and_clear();
    copied.map_err(|error| Failure::from_error(Exit::Unavailable, &error).hint(AGAIN))?;
    Ok(read)
}

pub(crate) fn restore(folder: &Path, args: &RestoreArgs) -> Result<(), Failure> {
    let name = input::name(&args.file);
    let mut bytes = Vec::new();
    let mut from = decrypting(&args.identities.load()?, &name, input::open(&args.file)?)?;
    // The first bytes show a foreign file.
    for limit in [1 << 10, BACKUP_BYTES_MAX as u64] {
        if bytes.is_empty() || !matches!(Backup::decode(&bytes), Err(ReadBackup::NoBackup)) {
            from.by_ref()
                .take(limit)
                .read_to_end(&mut bytes)
                .map_err(input::unreadable(&name))?;
        }
    }
    let backup =
        Backup::decode(&bytes).map_err(|error| Failure::from_error(Exit::Refused, &error))?;

    // Only the operator knows whether the old group has stopped at this backup.
    confirm::accept_loss(args.yes.into(), || {
        let effect = format!(
            "issue the fencing tokens after {} again, and each number that the old group has issued since this backup",
            backup.token.0
        );
        let items = Vec::new();
        Ok(Some(PlannedLoss { effect, items }))
    })?;

    let progress = progress(bytes.len() as u64);
    let body = progress.wrap_read(&*bytes);
    let answer = NodeClient::open(folder)?.upload("strong/restore", body, bytes.len() as u64);
    progress.finish_and_clear();
    let AgreedRevision { revision } = answer?;
    if args.json {
        return output::json(&shown(&backup, revision));
    }
    output::line(told("Restored", &name, &backup, revision))
}

/// The content of a backup as JSON.
fn shown(backup: &Backup, revision: u64) -> Json {
    json!({
        "revision": revision, "keys": backup.keys.len(), "sequences": backup.sequences.len(),
        "namespaces": backup.namespaces, "token": backup.token.0,
    })
}

/// Describes a finished backup or restore in one sentence.
fn told(done: &str, name: &str, backup: &Backup, revision: u64) -> String {
    let (keys, namespaces) = (&backup.keys, &backup.namespaces);
    let values: usize = keys.iter().map(|(_, found)| found.value.len()).sum();
    format!(
        "{done} {}: {} ({}) in {}, as of revision {revision}.",
        output::one_line(name),
        output::counted(keys.len(), "key"),
        HumanBytes(values as u64),
        output::counted(namespaces.len(), "namespace"),
    )
}

fn progress(bytes: u64) -> ProgressBar {
    output::progress(Some(bytes), "{bar:30} {bytes} of {total_bytes}, {eta} left")
}

const AGAIN: &str = "the leader may have changed during the transfer: run the command again";
