//! `meshwork store encrypt`, `decrypt`, `rekey` and `export`.

use std::path::{Path, PathBuf};

use clap::Args;
use meshwork::encryption::{self, ConversionProgress, EncryptionError, is_encrypted};
use meshwork::errors::OpenDataDir;
use meshwork::internals::store::encryption::DataFiles;

use super::exit::{Exit, Failure};
use super::folder_key::{FolderKeyArgs, print_recovery_key};
use super::output_file::{OutputFile, Overwrite};
use super::{input, output};

#[derive(Debug, Args)]
#[command(after_help = "\
Stop the node first. The disk needs room for a second copy of the store and of the largest file. If \
the command is interrupted, run it again with the same key. Unfinished uploads are dropped. \
Encrypting cannot erase the old blocks from a disk.

Examples:
  meshwork store encrypt                          asks for a passphrase
  meshwork store decrypt --key-file /media/key")]
pub(crate) struct ConvertArgs {
    #[command(flatten)]
    key: FolderKeyArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Stop the node first. If the key is lost, give the recovery key in its place.

Without --data-key, no data is rewritten, and the recovery key stays valid. With it, the disk needs \
room for a second copy of the store and of the largest file. If the command is interrupted, run it \
again with the same keys.

Examples:
  meshwork store rekey                            asks for both passphrases
  meshwork store rekey --data-key                 after a key has leaked
  meshwork store rekey --key-file old --new-key-command 'secret-tool lookup app meshwork'")]
pub(crate) struct RekeyArgs {
    #[command(flatten)]
    key: FolderKeyArgs,
    /// A file with the new key or passphrase
    #[arg(long, value_name = "FILE")]
    new_key_file: Option<PathBuf>,
    /// A shell command that prints the new key
    #[arg(long, conflicts_with = "new_key_file", value_name = "COMMAND")]
    new_key_command: Option<String>,
    /// Also encrypt all data with a new data key, and print the new recovery key
    #[arg(long)]
    data_key: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
The node may be running.

Example:
  meshwork store export mesh.key /media/safe/mesh.key")]
pub(crate) struct ExportArgs {
    /// The file in the data folder: mesh.key, or a copy that `meshwork strong recover` has saved
    name: PathBuf,
    /// The file to write; `-` writes to standard output
    file: PathBuf,
    #[command(flatten)]
    overwrite: Overwrite,
    #[command(flatten)]
    key: FolderKeyArgs,
}

pub(super) fn encrypt(folder: &Path, args: &ConvertArgs) -> Result<(), Failure> {
    let key = args.key.key_for(folder)?;
    print_recovery_key(&with_progress(|report| {
        encryption::encrypt(folder, &key, report)
    })?)?;
    output::line(
        "Old blocks of the disk, and earlier copies of the folder, can still hold plain data.",
    )?;
    print_remains(folder)?;
    output::line("If the node runs as a service, give the service the key: see docs/encryption.md.")
}

pub(super) fn decrypt(folder: &Path, args: &ConvertArgs) -> Result<(), Failure> {
    if is_encrypted(folder) {
        let key = args.key.key_for(folder)?;
        with_progress(|report| encryption::decrypt(folder, &key, report))?;
    }
    output::line("The data folder is not encrypted. Start its node without a key.")
}

pub(super) fn rekey(folder: &Path, args: &RekeyArgs) -> Result<(), Failure> {
    if !is_encrypted(folder) {
        return Err(EncryptionError::NotEncrypted {
            folder: folder.into(),
        }
        .into());
    }
    let present = args.key.key_for(folder)?;
    let new = FolderKeyArgs {
        key_file: args.new_key_file.clone(),
        key_command: args.new_key_command.clone(),
    };
    let new = new.new_key(folder, "--new-key")?;
    if !args.data_key {
        drop(encryption::rekey(folder, &present, &new).map_err(failure)?);
        return output::line(
            "The data folder has its new key. The recovery key is the same as before.",
        );
    }
    print_recovery_key(&with_progress(|report| {
        encryption::replace_data_key(folder, &present, &new, report)
    })?)?;
    output::line(
        "The old keys still open earlier copies of the folder, which contain the node's identity.",
    )?;
    print_remains(folder)
}

fn print_remains(folder: &Path) -> Result<(), Failure> {
    encryption::unencrypted_remains(folder)
        .iter()
        .try_for_each(|path| {
            let path = path.display();
            output::line(format_args!(
                "not converted; delete it unless you need it: {path}"
            ))
        })
}

pub(super) fn export(folder: &Path, args: &ExportArgs) -> Result<(), Failure> {
    let name = args.name.file_name().unwrap_or_default().to_string_lossy();
    if !DataFiles::covers(&name) {
        return Err(
            Failure::new(Exit::Usage, format!("{name} cannot be exported"))
                .hint("name mesh.key, or save the data with `meshwork backup`"),
        );
    }
    let _unlocked = args.key.unlock(folder)?;
    let bytes = DataFiles::of(folder)?
        .file(&name)
        .read()
        .map_err(input::unreadable(&name))?;
    OutputFile::write_whole(&args.file, args.overwrite, &bytes)
}

fn with_progress<T>(
    convert: impl FnOnce(&dyn Fn(ConversionProgress)) -> Result<T, EncryptionError>,
) -> Result<T, Failure> {
    let bar = output::progress(Some(0), "{bar:30} {bytes} of about {total_bytes}");
    let converted = convert(&|progress| {
        bar.set_length(progress.bytes_total);
        bar.set_position(progress.bytes);
    });
    bar.finish_and_clear();
    converted.map_err(failure)
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the other errors name the next step"
)]
fn failure(error: EncryptionError) -> Failure {
    let hint = match &error {
        EncryptionError::Folder(OpenDataDir::InUse { .. }) => "stop the node first",
        EncryptionError::Io { .. } | EncryptionError::Full { .. } => {
            "no data is lost: remove the cause, and run the command again"
        }
        _ => return error.into(),
    };
    Failure::from(error).hint(hint)
}
