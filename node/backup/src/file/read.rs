//! Reads a backup file.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor, Read, Seek, Write};
use std::rc::Rc;

use data_encoding::{BASE64, HEXLOWER};

use meshwork_base::wall_clock::ms_of;
use meshwork_node::internals::backup::{BackupRequest, StorePosition, decode};
use meshwork_sync::{Item, Key};
use serde::Deserialize;
use serde_json::de::IoRead;
use serde_json::{StreamDeserializer, Value as Json};

use super::checksum::LineChecksum;
use super::text::{first_line, has_endless_line, text_of};
use super::write::{FORMAT, VERSION};
use crate::age_file::{BackupWriter, Identities, decrypting, encrypting, ephemeral_keys};
use crate::error::{BackupError, FailureKind, unreadable};
use crate::saved::{
    RestoreMode, SavedBackup, SavedContent, SavedEntry, SavedHead, SourceOptions, VisitContent,
};
use crate::selection::Selection;
use crate::source::{call, key_of, line_of, object_of};
use crate::transport::BackupNode;

/// A verified backup, which can be read several times. A pipe is copied to a temporary file first,
/// which is encrypted, because the pipe may come from a program that decrypts.
pub(crate) struct SavedFile {
    name: String,
    file: File,
    /// The key of the temporary file.
    spool_key: Option<Identities>,
    identities: Identities,
    /// Whether the file may end anywhere.
    is_partial: bool,
    /// Whether the checksum has proved that the file is unchanged.
    is_intact: bool,
    head: SavedHead,
    /// The position of the store that has written the file.
    position: Vec<u8>,
    /// The number of bytes that the file has of each content.
    contents: BTreeMap<SavedContent, u64>,
}

/// The lines of a backup after the first one.
struct SavedLines<'a> {
    file: &'a SavedFile,
    first: Json,
    from: StreamDeserializer<'static, IoRead<BufReader<Box<dyn BufRead>>>, Json>,
}

/// The content of a long file, which continues in the next lines.
struct ContentLines<'a, 'f> {
    lines: &'a mut SavedLines<'f>,
    part: Cursor<Vec<u8>>,
}

/// Copies a stream to a file while it is read, and keeps the first failure of that file.
struct SpoolingReader {
    from: Box<dyn Read>,
    spool: Rc<RefCell<BackupWriter<File>>>,
    failure: Rc<OnceCell<io::Error>>,
}

impl Read for SpoolingReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let mut spool = self.spool.borrow_mut();
        let read = self.from.read(into);
        let copied = read.and_then(|bytes| spool.write_all(into.split_at(bytes).0).map(|()| bytes));
        copied.map_err(|error| self.failure.get_or_init(|| error).kind().into())
    }
}

/// Refuses a foreign or endless input, before any line is held in memory.
fn check_shape(
    name: &str,
    from: impl Read + 'static,
    options: &SourceOptions,
) -> Result<(), BackupError> {
    let refused = |why: &str| BackupError::new(FailureKind::Refused, format!("{name} {why}"));
    let mut text =
        text_of(decrypting(&options.identities, name, from)?).map_err(unreadable(name))?;
    if text.fill_buf().map_err(unreadable(name))?.is_empty() {
        return Err(refused("is empty"));
    }
    let first = first_line(&mut text).unwrap_or_default();
    if first.get("meshwork").and_then(Json::as_str) != Some(FORMAT) {
        return Err(refused("is not a backup of keys").hint(
            "its first line must have the field \"meshwork\": remove any text before that line. \
             A file written by `meshwork strong backup` is restored with `meshwork strong restore`",
        ));
    }
    match first.get("version").and_then(Json::as_u64) {
        Some(1..=VERSION) if has_endless_line(&mut text) => Err(refused(
            "is damaged: a line is longer than 512 MiB, or has more elements than any value",
        )),
        Some(1..=VERSION) => Ok(()),
        None => Err(refused(
            "is damaged: the version in its first line is not an integer",
        )),
        Some(version) => Err(refused(&format!(
            "was written by a later release, in format {version}: restore it with that release"
        ))),
    }
}

impl SavedFile {
    pub(crate) fn of_file(
        name: &str,
        file: File,
        options: &SourceOptions,
    ) -> Result<Self, BackupError> {
        if !file.metadata()?.is_file() {
            return Self::of_stream(name, Box::new(file), options);
        }
        check_shape(name, file.try_clone()?, options)?;
        Self::open(name, file, None, options)
    }

    pub(crate) fn of_stream(
        name: &str,
        from: Box<dyn Read>,
        options: &SourceOptions,
    ) -> Result<Self, BackupError> {
        let no_room = |error: &io::Error| {
            BackupError::failed(error).hint("a stream needs room in the temporary folder (TMPDIR)")
        };
        let (recipients, spool_key) = ephemeral_keys();
        let file = tempfile::tempfile().map_err(unreadable(name))?;
        let spool = Rc::new(RefCell::new(encrypting(&recipients, file)?));
        let failure = Rc::default();

        let reader = SpoolingReader {
            from,
            spool: Rc::clone(&spool),
            failure: Rc::clone(&failure),
        };
        check_shape(name, reader, options)?;
        if let Some(error) = failure.get() {
            return Err(no_room(error));
        }

        let spool = Rc::into_inner(spool).expect("the check has dropped its reader");
        let file = spool.into_inner().finish().map_err(|it| no_room(&it))?;
        Self::open(name, file, Some(spool_key), options)
    }

    /// Reads the whole file. Fails if it is incomplete or damaged.
    fn open(
        name: &str,
        file: File,
        spool_key: Option<Identities>,
        options: &SourceOptions,
    ) -> Result<Self, BackupError> {
        let mut file = Self {
            name: name.to_owned(),
            identities: options.identities.clone(),
            file,
            spool_key,
            position: Vec::new(),
            is_partial: options.partial,
            is_intact: false,
            head: SavedHead::default(),
            contents: BTreeMap::new(),
        };
        let (mut head, mut contents) = (SavedHead::default(), BTreeMap::new());
        let (mut lines, mut checksum) = (file.lines()?, LineChecksum::default());
        checksum.add(&lines.first);
        let (mut keys, mut counted, mut stated) = (0, None, None);
        // The checksums of gzip and age follow the last line.
        while let Some(mut line) = lines.next()? {
            if let Some(count) = line.pointer("/end/keys").and_then(Json::as_u64) {
                stated = line
                    .as_object_mut()
                    .and_then(|it| it.remove("file_checksum"));
                let lacks = line.get("lacks").and_then(|it| Vec::deserialize(it).ok());
                (counted, head.lacks) = (Some(count), lacks.unwrap_or_default());
            }
            checksum.add(&line);
            keys += u64::from(line.get("key").is_some());
            if let Some((content, part)) = content_of(&line).zip(file.bytes(&line, "data")?) {
                *contents.entry(content).or_default() += part.len() as u64;
            }
            for (name, whole) in [("mesh", &mut head.mesh), ("strong", &mut head.strong)] {
                if let Some(part) = file.bytes(&line, name)? {
                    whole.get_or_insert_default().extend(part);
                }
            }
        }
        let at = lines.first.get("at").and_then(Json::as_str);
        head.saved_ms = at
            .and_then(|at| humantime::parse_rfc3339(at).ok())
            .map_or(0, |at| ms_of(at).unsigned_abs());
        head.strong_ms = head.saved_ms;
        let position = file.bytes(&lines.first, "position")?.unwrap_or_default();
        let has_checksum = stated.is_some() || lines.first.get("hash").is_some();
        file.is_intact = stated.is_some_and(|stated| stated == checksum.text());
        if counted.is_none_or(|it| it != keys && !has_checksum && !options.edited) {
            file.accept_incomplete(keys, &mut head)?;
        } else if has_checksum && !file.is_intact && !options.edited {
            return Err(file.damaged("its checksum does not match").hint(
                "nothing was changed. Use another copy, or add --edited if you have changed the file on purpose",
            ));
        }
        Ok(Self {
            head,
            position,
            contents,
            ..file
        })
    }

    fn accept_incomplete(&self, keys: u64, head: &mut SavedHead) -> Result<(), BackupError> {
        if !self.is_partial {
            let name = &self.name;
            let message =
                format!("{name} is incomplete: it holds {keys} keys, and more were written to it");
            return Err(BackupError::new(FailureKind::Refused, message)
                .hint("copy the file again, or add --partial to restore the keys that it holds"));
        }
        head.strong
            .take_if(|it| meshwork_node::strong::Backup::decode(it).is_err());
        head.lacks
            .push("everything after the point at which the file is cut off".into());
        Ok(())
    }

    /// Reads the file from its first line. Only one reader can be in use at a time, because all
    /// share the position in the file.
    fn lines(&self) -> Result<SavedLines<'_>, BackupError> {
        let mut file = self.file.try_clone()?;
        file.rewind()?;
        let stored = match &self.spool_key {
            Some(key) => decrypting(key, &self.name, file)?,
            None => Box::new(file),
        };

        let text = text_of(decrypting(&self.identities, &self.name, stored)?);
        let text = text.map_err(|error| unreadable(&self.name)(error))?;
        let mut from = serde_json::Deserializer::from_reader(BufReader::new(text)).into_iter();
        let first: Json = from.next().and_then(Result::ok).unwrap_or_default();
        Ok(SavedLines {
            file: self,
            first,
            from,
        })
    }

    /// Returns the binary data in a field of a line.
    fn bytes(&self, line: &Json, field: &str) -> Result<Option<Vec<u8>>, BackupError> {
        let text = line.get(field).and_then(Json::as_str);
        let bytes = text.map(|text| BASE64.decode(text.as_bytes())).transpose();
        bytes.map_err(|error| self.damaged(error))
    }

    /// Returns the entry in a line, if this release knows its type.
    fn entry(&self, line: Json) -> Result<Option<SavedEntry>, BackupError> {
        let state: Option<Item> = self.bytes(&line, "state")?.and_then(|it| decode(&it));
        let text = |field: &str| line.get(field).and_then(Json::as_str).map(str::to_owned);
        Ok(if let Some(key) = key_of(&line) {
            let frame = self.bytes(&line, "frame")?;
            let state = state.or_else(|| super::frame::state_of(&key, &frame?, &line));
            match state.filter(|state| self.is_intact || is_unedited(&key, &line, state)) {
                Some(state) => Some(SavedEntry::State(state)),
                None => Some(SavedEntry::Values(key, line)),
            }
        } else if let Some(name) = text("namespace") {
            // The records of the mesh have the same settings.
            let settings = line.get("settings").filter(|_| !self.is_intact);
            settings.map(|settings| SavedEntry::Settings(name, settings.clone()))
        } else if let Some(seen) = self.bytes(&line, "seen")? {
            // Seen writes would delete the surviving copies of keys that an editor has removed.
            decode(&seen)
                .filter(|_| self.is_intact)
                .map(SavedEntry::Seen)
        } else {
            text("claims")
                .map(SavedEntry::Claims)
                .or(state.map(SavedEntry::State))
        })
    }

    /// Returns the failure for a damaged file. The errors of the parser contain the line number.
    fn damaged(&self, why: impl std::fmt::Display) -> BackupError {
        BackupError::new(
            FailureKind::Refused,
            format!("{} is damaged: {why}", self.name),
        )
    }
}

/// Whether the readable part of a line still shows its state.
fn is_unedited(key: &Key, line: &Json, state: &Item) -> bool {
    let shown = object_of(state).and_then(|object| line_of(key, &object));
    // Release 0.2.0 repeats each value as its own sibling.
    let mut line = line.clone();
    crate::source::drop_lone_siblings(&mut line);
    let fields = ["values", "expires_at_ms"];
    *key == state.key && shown.is_ok_and(|it| fields.iter().all(|of| it.get(of) == line.get(of)))
}

fn content_of(line: &Json) -> Option<SavedContent> {
    let root = HEXLOWER.decode(line.get("content")?.as_str()?.as_bytes());
    Some(SavedContent {
        root: root.ok()?.try_into().ok()?,
        bytes: line.get("bytes")?.as_u64()?,
    })
}

impl SavedBackup for SavedFile {
    fn name(&self) -> &str {
        &self.name
    }

    fn head(&self) -> &SavedHead {
        &self.head
    }

    fn is_archive(&self) -> bool {
        false
    }

    fn testify(&self, node: &BackupNode) -> Result<(), BackupError> {
        match self.position.is_empty() {
            true => Ok(()),
            false => {
                call::<StorePosition>(node, BackupRequest::Testify(self.position.clone())).map(drop)
            }
        }
    }

    fn verified_contents(&self) -> Option<BTreeSet<SavedContent>> {
        let whole = self
            .contents
            .iter()
            .filter(|(content, bytes)| content.bytes == **bytes);
        self.is_intact.then(|| whole.map(|it| *it.0).collect())
    }

    fn entries(
        &self,
        _: &[Selection],
        _: RestoreMode,
        visit: &mut dyn FnMut(SavedEntry) -> Result<(), BackupError>,
    ) -> Result<(), BackupError> {
        let mut lines = self.lines()?;
        // The contents are the last part of the file.
        let is_over = |line: &Json| self.is_intact && content_of(line).is_some();
        while let Some(line) = lines.next()?.filter(|line| !is_over(line)) {
            self.entry(line)?.map_or(Ok(()), &mut *visit)?;
        }
        Ok(())
    }

    fn contents(
        &self,
        wanted: &BTreeSet<SavedContent>,
        visit: &VisitContent<'_>,
    ) -> Result<(), BackupError> {
        let mut left = wanted.clone();
        left.retain(|content| self.contents.get(content) == Some(&content.bytes));
        let lines = &mut self.lines()?;
        while !left.is_empty()
            && let Some(line) = lines.next()?
        {
            if let Some(content) = content_of(&line).filter(|it| left.remove(it)) {
                let part = Cursor::new(self.bytes(&line, "data")?.unwrap_or_default());
                visit(
                    content,
                    &mut ContentLines { lines, part }.take(content.bytes),
                )?;
            }
        }
        Ok(())
    }
}

impl SavedLines<'_> {
    fn next(&mut self) -> Result<Option<Json>, BackupError> {
        match self.from.next().transpose() {
            Err(_) if self.file.is_partial => Ok(None),
            line => line.map_err(|error| self.file.damaged(error)),
        }
    }
}

impl Read for ContentLines<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.part.fill_buf()?.is_empty() {
            let line = self.lines.next().map(Option::unwrap_or_default);
            let part = line.and_then(|line| self.lines.file.bytes(&line, "data"));
            let part = part.map_err(|failure| io::Error::other(failure.message))?;
            self.part = Cursor::new(part.unwrap_or_default());
        }
        self.part.read(buffer)
    }
}
