//! The file format of backups: one JSON object per line, optionally compressed with gzip.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Cursor, Read, Seek, Write};
use std::path::Path;
use std::time::SystemTime;

use flate2::Compression;
use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;
use meshwork::decode_text;
use meshwork_sync::Key;
use serde::Deserialize;
use serde_json::de::IoRead;
use serde_json::{StreamDeserializer, Value as Json, json};

use crate::cli::age_file::{BackupWriter, Identities, RecipientArgs};
use crate::cli::exit::{Exit, Failure};
use crate::cli::output_file::{Overwrite, unwritable};
use crate::cli::{input, key};

/// The name and version of the format, in the first line.
const FORMAT: &str = "backup";
const VERSION: u64 = 1;

/// A backup that is being written.
pub(super) struct NewFile {
    name: String,
    is_standard_output: bool,
    to: Packing,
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
            to: match is_packed {
                true => Packing::Gzip(Box::new(GzEncoder::new(to, Compression::fast()))),
                false => Packing::None(to.into()),
            },
        };
        let at = humantime::format_rfc3339_seconds(SystemTime::now()).to_string();
        new.line(&json!({"meshwork": FORMAT, "version": VERSION, "at": at}))?;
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
        writeln!(to, "{line}").map_err(|error| unwritable(&self.name, &error))
    }

    /// Writes the last line, and completes the file. A regular file gets its name only when all
    /// data is on the disk.
    pub(super) fn finish(mut self, keys: u64, lacks: &[String]) -> Result<(), Failure> {
        let mut end = json!({"end": {"keys": keys}});
        if let (false, Some(end)) = (lacks.is_empty(), end.as_object_mut()) {
            end.insert("lacks".into(), lacks.into());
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

/// A backup that can be read several times. A pipe is copied to a temporary file first.
pub(super) struct SavedFile {
    name: String,
    file: File,
    identities: Identities,
    /// Whether the file may end anywhere.
    pub(super) is_partial: bool,
}

/// The lines of a backup, as an iterator.
pub(super) struct SavedLines {
    name: String,
    is_partial: bool,
    from: StreamDeserializer<'static, IoRead<Box<dyn BufRead>>, Json>,
}

/// A line of a backup.
pub(super) enum SavedLine {
    /// A key and its values.
    Key(Key, Json),
    /// The settings of a namespace.
    Namespace(String, Json),
    /// The name of a namespace for claims.
    Claims(String),
    /// A part of the state of the strong group.
    Strong(Vec<u8>),
    /// The last line.
    End(SavedEnd),
}

/// The content of the last line.
pub(super) struct SavedEnd {
    /// The number of keys in the file.
    pub(super) keys: u64,
    /// The parts that could not be read when the backup was made.
    pub(super) lacks: Vec<String>,
}

impl SavedFile {
    pub(super) fn open(path: &Path, identities: Identities) -> Result<Self, Failure> {
        Ok(Self {
            name: input::name(path),
            file: input::open_seekable(path)?,
            identities,
            is_partial: false,
        })
    }

    /// The name of the file in messages.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Reads the file from its first line. Only one reader can be in use at a time, because all
    /// share the position in the file.
    pub(super) fn lines(&self) -> Result<SavedLines, Failure> {
        let mut file = self.file.try_clone()?;
        file.rewind()?;
        let text = Self::text(self.identities.open(&self.name, file)?);
        let text = text.map_err(|error| input::unreadable(&self.name)(error))?;
        let mut lines = SavedLines {
            name: self.name.clone(),
            is_partial: self.is_partial,
            from: serde_json::Deserializer::from_reader(text).into_iter(),
        };
        let head = lines.json().ok().flatten().unwrap_or_default();
        if head.get("meshwork").and_then(Json::as_str) != Some(FORMAT) {
            let message = match self.file.metadata().is_ok_and(|file| file.len() == 0) {
                true => format!("{} is empty", self.name),
                false => format!("{} is not a backup of keys", self.name),
            };
            return Err(Failure::new(Exit::Refused, message)
                .hint("a file written by `meshwork strong backup` is restored with `meshwork strong restore`"));
        }
        match head.get("version").and_then(Json::as_u64) {
            Some(1..=VERSION) => Ok(lines),
            _ => {
                let why = "was written by a later release: restore it with that release";
                Err(Failure::new(Exit::Refused, format!("{} {why}", self.name)))
            }
        }
    }

    /// Returns the text as UTF-8, even if another tool has compressed the file or changed its
    /// encoding.
    fn text(file: Box<dyn Read>) -> io::Result<Box<dyn BufRead>> {
        let mut file = BufReader::new(file);
        let mut text: Box<dyn BufRead> = match file.fill_buf()?.starts_with(&[0x1f, 0x8b]) {
            true => Box::new(BufReader::new(MultiGzDecoder::new(file))),
            false => Box::new(file),
        };
        match text.fill_buf()? {
            [0xef, 0xbb, 0xbf, ..] => text.consume(3),
            // Only editors and spreadsheets save UTF-16. They have to hold the whole text as well.
            [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
                let mut bytes = Vec::new();
                text.read_to_end(&mut bytes)?;
                let decoded = decode_text(bytes).map_err(io::Error::other)?;
                return Ok(Box::new(Cursor::new(decoded)));
            }
            _ => {}
        }
        Ok(text)
    }
}

impl SavedLines {
    /// Returns the next line of a type that this release knows.
    pub(super) fn next(&mut self) -> Result<Option<SavedLine>, Failure> {
        match self.next_known() {
            Err(_) if self.is_partial => Ok(None),
            line => line,
        }
    }

    fn next_known(&mut self) -> Result<Option<SavedLine>, Failure> {
        while let Some(line) = self.json()? {
            if let Some(key) = line.get("key").and_then(key::of_json) {
                return Ok(Some(SavedLine::Key(key, line)));
            }
            if let Some(name) = line.get("namespace").and_then(Json::as_str) {
                let settings = line.get("settings").cloned().unwrap_or_default();
                return Ok(Some(SavedLine::Namespace(name.to_owned(), settings)));
            }
            if let Some(name) = line.get("claims").and_then(Json::as_str) {
                return Ok(Some(SavedLine::Claims(name.to_owned())));
            }
            if let Some(part) = line.get("strong").and_then(Json::as_str) {
                let part = data_encoding::BASE64.decode(part.as_bytes());
                let part = part.map_err(|error| self.wrong(&error))?;
                return Ok(Some(SavedLine::Strong(part)));
            }
            if let Some(keys) = line.pointer("/end/keys").and_then(Json::as_u64) {
                let lacks = line.get("lacks").map(Vec::deserialize);
                let lacks = lacks.and_then(Result::ok).unwrap_or_default();
                return Ok(Some(SavedLine::End(SavedEnd { keys, lacks })));
            }
        }
        Ok(None)
    }

    fn json(&mut self) -> Result<Option<Json>, Failure> {
        let json = self.from.next().transpose();
        json.map_err(|error| self.wrong(&error))
    }

    /// Returns the failure for a damaged file. The errors of the parser contain the line number.
    fn wrong(&self, error: &dyn std::error::Error) -> Failure {
        let message = format!("{} is damaged: {error}", self.name);
        Failure::new(Exit::Refused, message)
    }
}
