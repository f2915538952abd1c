//! `meshwork backup FILE`.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use meshwork_backup::{FileBackup, FileReport};
use serde_json::json;

use super::ShownProgress;
use super::archive::{self, ArchiveArgs};
use super::transport::{self, REACH};
use crate::cli::age_keys::RecipientArgs;
use crate::cli::client::NodeClient;
use crate::cli::exit::{Exit, Failure};
use crate::cli::missing::check_present;
use crate::cli::output_file::{OutputFile, Overwrite, unwritable};
use crate::cli::selection::{self, Selection};
use crate::cli::{key, mesh_key, output};

#[derive(Debug, Args)]
#[command(after_help = "\
The mesh stays in use during the backup. It holds all keys, the contents of files, the strong \
group, settings, schemas, quotas, tokens, tickets and members, but not the mesh key. A file has one \
line of JSON per key, and only its owner may read it. It is encrypted only with --encrypt-to, and an \
encrypted node needs either that option or --plain.

If a part cannot be read, such as the strong group without a majority of the voters, the output \
lists it, and the exit code is 9.

Examples:
  meshwork backup home.json.gz             everything
  meshwork backup notes.json notes/        one namespace
  meshwork backup notes.json notes/2026    all keys that begin with notes/2026
  meshwork backup home.gz.age --encrypt-to age1...
  meshwork backup --to /mnt/nas/home       an archive; each run adds the difference
  meshwork backup --to s3://bucket/home --follow
  meshwork backup --list /mnt/nas/home     the times that can be restored
  meshwork backup - | ssh nas 'cat > home.json'")]
pub(crate) struct BackupKeysArgs {
    /// The file to write, compressed if its name ends with .gz or .gz.age; `-` writes to standard output
    #[arg(required_unless_present_any = ["to", "list"])]
    file: Option<PathBuf>,
    /// Only keys that begin with this, such as notes/ or notes/2026
    #[arg(value_parser = selection::prefix, value_name = "PREFIX")]
    only: Vec<Selection>,
    /// Save the keys that can be read, even if some replicas are missing
    #[arg(long)]
    partial: bool,
    #[command(flatten)]
    overwrite: Overwrite,
    #[command(flatten)]
    recipients: RecipientArgs,
    #[command(flatten)]
    archive: ArchiveArgs,
}

/// Adds the name of a file to its errors.
struct NamedOutput(OutputFile);

impl Write for NamedOutput {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0
            .write(bytes)
            .map_err(|it| io::Error::new(it.kind(), unwritable(self.0.name(), &it).message))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

pub(crate) fn save(folder: &Path, args: &BackupKeysArgs) -> Result<(), Failure> {
    let Some(path) = &args.file else {
        return archive::save(folder, &args.archive, &args.recipients);
    };
    let (door, node, mut backup) = (
        NodeClient::open(folder)?,
        transport::connect(folder)?,
        FileBackup::default(),
    );
    (backup.only, backup.partial, backup.recipients) = (
        args.only.clone(),
        args.partial,
        args.recipients.load(folder)?,
    );
    backup.check(&node)?;
    args.only
        .iter()
        .try_for_each(|it| check_present(&door, &REACH, it))?;
    let mut file = NamedOutput(args.recipients.create(path, args.overwrite)?);
    let (name, is_printed) = (output::one_line(file.0.name()), file.0.is_standard_output());
    backup.gzip = [".gz", ".gz.age"]
        .iter()
        .any(|it| file.0.name().ends_with(it));
    let report = backup.save(&node, &mut file, &ShownProgress::default())?;
    file.0.finish()?;
    report.confirm(&node);
    let FileReport {
        keys,
        missing,
        strong_bytes: strong,
        lacks,
        stale,
        ..
    } = report;
    let strong_bytes = strong.unwrap_or_default();
    let counted = output::counted(keys, "key");
    let said = match args.archive.json {
        true => json!({
            "keys": keys, "missing": missing, "strong_bytes": strong_bytes, "lacks": lacks,
        })
        .to_string(),
        false if strong_bytes > 0 => {
            format!("Wrote {name}: {counted}, and the state of the strong group.")
        }
        false => format!("Wrote {name}: {counted}."),
    };
    match is_printed {
        true => output::note(said),
        false => output::line(said)?,
    }
    if stale {
        key::note_stale(&door);
    }
    mesh_key::warn_if_missing(&door);
    super::tell_lacks("missing", &lacks);
    if strong.is_none() {
        let message = "the backup has the ordinary keys, but not the state of the strong group";
        return Err(Failure::new(Exit::Incomplete, message).hint(
                "repeat it when a majority of the voters answers (`meshwork strong status`). If they are lost for good, run `meshwork strong recover` first",
            ));
    }
    match lacks.is_empty() || args.partial {
            true => Ok(()),
            false => Err(Failure::new(Exit::Incomplete, "the backup is incomplete")
                .hint("see which members are offline (`meshwork status`), and repeat the backup when they are back")),
        }
}
