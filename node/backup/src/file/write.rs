//! Writes a backup file: one JSON object per line, optionally compressed with gzip.

use std::io::{BufWriter, Write};

use std::time::SystemTime;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::{Value as Json, json};

use super::checksum::LineChecksum;
use crate::age_file::{BackupWriter, encrypting};
use crate::error::BackupError;

/// The name and version of the format, in the first line.
pub(super) const FORMAT: &str = "backup";
/// Version 2 has frames and bundles, which release 0.2.0 would take for edited lines, and count
/// twice. Release 0.3.0 wrote both under version 1, so the reader accepts them in either version.
pub(super) const VERSION: u64 = 2;

/// A backup that is being written.
pub(super) struct NewFile<'a> {
    to: Packing<'a>,
    checksum: LineChecksum,
}

type FileWriter<'a> = BufWriter<BackupWriter<&'a mut dyn Write>>;

enum Packing<'a> {
    None(Box<FileWriter<'a>>),
    Gzip(Box<GzEncoder<FileWriter<'a>>>),
}

impl<'a> NewFile<'a> {
    /// Writes the first line. `position` is that of the node's store, of which the file is a witness.
    pub(super) fn create(
        to: &'a mut dyn Write,
        options: &super::FileBackup,
        position: &[u8],
    ) -> Result<Self, BackupError> {
        let to = BufWriter::new(encrypting(&options.recipients, to)?);
        let mut new = Self {
            checksum: LineChecksum::default(),
            to: match options.gzip {
                true => Packing::Gzip(Box::new(GzEncoder::new(to, Compression::fast()))),
                false => Packing::None(to.into()),
            },
        };
        let at = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
        let position = data_encoding::BASE64.encode(position);
        new.line(&json!({"meshwork": FORMAT, "version": VERSION, "at": at, "hash": "blake3", "position": position}))?;
        Ok(new)
    }

    pub(super) fn line(&mut self, line: &Json) -> Result<(), BackupError> {
        let to: &mut dyn Write = match &mut self.to {
            Packing::None(to) => to,
            Packing::Gzip(to) => to,
        };
        self.checksum.add(line);
        let text = line.to_string() + "\n";
        Ok(to.write_all(text.as_bytes())?)
    }

    /// Writes the last line.
    pub(super) fn finish(mut self, keys: u64, lacks: &[String]) -> Result<(), BackupError> {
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
        Ok(file?.flush()?)
    }
}
