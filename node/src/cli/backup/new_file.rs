//! Writes a backup file: one JSON object per line, optionally compressed with gzip.

use std::io::{BufWriter, Write};
use std::path::Path;
use std::time::SystemTime;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value as Json, json};

use super::checksum::LineChecksum;
use crate::cli::age_file::{BackupWriter, RecipientArgs};
use crate::cli::exit::Failure;
use crate::cli::output_file::{Overwrite, unwritable};

/// The name and version of the format, in the first line.
pub(super) const FORMAT: &str = "backup";
pub(super) const VERSION: u64 = 1;

/// A backup that is being written.
pub(super) struct NewFile {
    name: String,
    is_standard_output: bool,
    to: Packing,
    checksum: LineChecksum,
}

enum Packing {
    None(Box<BufWriter<BackupWriter>>),
    Gzip(Box<GzEncoder<BufWriter<BackupWriter>>>),
}

impl NewFile {
    /// Creates the file, compressed if its name ends with `.gz`.
    pub(super) fn create(
        path: &Path,
        overwrite: Overwrite,
        recipients: &RecipientArgs,
    ) -> Result<Self, Failure> {
        let file = recipients.create(path, overwrite)?;
        let (name, is_standard_output) = (file.name().to_owned(), file.is_standard_output());
        let to = BufWriter::new(recipients.wrap(file)?);
        let is_packed = [".gz", ".gz.age"]
            .iter()
            .any(|ending| name.ends_with(ending));
        let mut new = Self {
            name,
            is_standard_output,
            checksum: LineChecksum::default(),
            to: match is_packed {
                true => Packing::Gzip(Box::new(GzEncoder::new(to, Compression::fast()))),
                false => Packing::None(to.into()),
            },
        };
        let at = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
        new.line(&json!({"meshwork": FORMAT, "version": VERSION, "at": at, "hash": "blake3"}))?;
        Ok(new)
    }

    /// The name of the file in messages.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Whether the backup goes to standard output.
    pub(super) const fn is_standard_output(&self) -> bool {
        self.is_standard_output
    }

    pub(super) fn line(&mut self, line: &Json) -> Result<(), Failure> {
        let to: &mut dyn Write = match &mut self.to {
            Packing::None(to) => to,
            Packing::Gzip(to) => to,
        };
        self.checksum.add(line);
        let text = line.to_string() + "\n";
        to.write_all(text.as_bytes())
            .map_err(|error| unwritable(&self.name, &error))
    }

    /// Writes the last line, and completes the file. A regular file gets its name only when all
    /// data is on the disk.
    pub(super) fn finish(mut self, keys: u64, lacks: &[String]) -> Result<(), Failure> {
        let mut end = json!({"end": {"keys": keys}});
        if let (false, Some(end)) = (lacks.is_empty(), end.as_object_mut()) {
            end.insert("lacks".into(), lacks.into());
        }
        self.checksum.add(&end);
        if let Some(end) = end.as_object_mut() {
            end.insert("file_checksum".into(), self.checksum.text().into());
        }
        self.line(&end)?;
        let file = match self.to {
            Packing::None(to) => Ok(*to),
            Packing::Gzip(to) => to.finish(),
        };
        let file = file.and_then(|to| to.into_inner()?.finish());
        file.map_err(|error| unwritable(&self.name, &error))?
            .finish()
    }
}
