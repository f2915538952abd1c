//! The file under one key.
#![allow(missing_docs, clippy::missing_errors_doc, reason = "internal")]
#![allow(clippy::missing_panics_doc, reason = "internal")]

use std::borrow::Cow;
use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use meshwork_base::internals::tasks::spawn;
use meshwork_crdt::{ApplyOp, CausalContext, Dot, Draft, Limits, Object, Op};
use meshwork_membership::planted::{Bug, planted};
use meshwork_protocol::Node;
use meshwork_store::content::{ContentId, PinnedContent};
use meshwork_store::file_value::{
    FileBody, FileProperty, FileReference, FileValue, INLINE_BYTES_MAX,
};
use meshwork_store::internals::LentContent;
use meshwork_sync::{Expires, Found, Key, Level, ReadError, WriteError, Written};
use tracing::Instrument;

use super::error::FileError;
use super::info::{FileInfo, NewFile};
use super::reader::{FileReader, FileSource};
use super::references::{new_reference, would_wait};
use super::second_copy::stays_alone;
use super::upload::{FileUpload, ReceivedFile, RelayedContent, UploadOrigin};
use super::upload_quota::UploadQuota;
use crate::copies::uses::{ContentUse, key_of, uses_in};
use crate::mesh::{Mesh, Options, RequestError};
use crate::transfer::Contents;
use crate::{Answered, ChangeError};

/// The place of a file: a key, with the options of requests about it.
#[derive(Clone, Debug)]
pub struct FileEntry {
    mesh: Mesh,
    key: Key,
    options: Options,
    /// Whether a new version is closed to other users as far as the present one.
    keeps_mode: bool,
}

/// A file that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundFile {
    /// All concurrent versions, the latest first. There is at least one.
    pub(super) versions: Vec<FileValue>,
    /// Whether the answer may be outdated.
    pub stale: bool,
}

/// A version of a file that is not written yet.
#[derive(Debug)]
pub struct NewVersion {
    pub file: FileValue,
    /// Keeps the content on this node until the version has its reference.
    pinned: Option<PinnedContent>,
    /// Does the same on the member that has stored the content instead.
    relay: Option<Box<RelayedContent>>,
}

/// The versions of a file with their dots, the latest first.
pub(crate) type FileVersions = Vec<(Dot, FileValue)>;

/// A condition for a write, by the hash of the present content.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum FileRule {
    #[default]
    None,
    /// There must be no file.
    Absent,
    /// There must be a file.
    Present,
    /// The latest version must have one of these hashes.
    OneOf(Vec<[u8; 32]>),
    /// The latest version must have none of these hashes.
    NoneOf(Vec<[u8; 32]>),
    /// There is no condition. The write replaces exactly the versions with these dots, and others
    /// stay as siblings.
    Over(CausalContext),
    /// The latest version must not be later than this time, in seconds since 1970.
    UnmodifiedSince(u64),
    /// The inner condition applies. The write replaces only the versions with one of these hashes.
    OverContents(Vec<[u8; 32]>, Box<Self>),
}

/// The result of a change function.
enum FileChange {
    /// The rule does not allow the change.
    Forbidden,
    /// There is no file to delete.
    Absent,
    /// The key has another value, which a deletion of files must not touch.
    OtherValue,
    /// The references of the versions that were replaced.
    Done(Vec<FileReference>),
}

/// The size above which a value is not read, because it can be no file. It has room for many
/// concurrent versions.
pub(crate) const VALUE_BYTES_MAX: usize = 8 << 20;
/// The length from which a content is worth a query for the history of its file.
const HISTORY_BYTES_MIN: u64 = 512 << 10;

impl Mesh {
    /// Returns an earlier content of a file, if possible one that this node has.
    pub(crate) async fn earlier_content(
        &self,
        file: &Key,
        id: ContentId,
        history: Option<Options>,
    ) -> Option<ContentId> {
        let contents = self.running.contents.as_ref()?;
        let remembered = contents.versions_of(file);
        contents.note_version(file, id);
        let here = contents.first_here(remembered).await;
        if here.is_some() || id.bytes < HISTORY_BYTES_MIN || !contents.may_reuse() {
            return here;
        }
        let (key, timeout) = (file.clone(), history?.timeout);
        if self.call(move |node, _| would_wait(node, &key)).await? {
            return None;
        }
        let history = self.history(file, None, timeout).await;
        let past = history.ok()?.versions.into_iter();
        let past = past.filter_map(|it| Object::decode(&it.object, &Limits::DEFAULT).ok());
        let past = past
            .flat_map(|it| files_in(file, &it))
            .map(|it| it.content_id());
        let past = Vec::from_iter(past.filter(|it| *it != id && it.is_valid()));
        let latest = past.first().copied();
        contents.first_here(past).await.or(latest)
    }
}

impl FoundFile {
    /// Returns the file in a state from the history, or `None` if the state has another value.
    pub fn within(key: &Key, state: &Object) -> Option<Self> {
        let (versions, stale) = (files_in(key, state), false);
        (!versions.is_empty()).then_some(Self { versions, stale })
    }

    /// Returns the latest version.
    pub fn latest(&self) -> &FileValue {
        self.versions.first().expect("there is at least one")
    }

    /// Does the same without copying it.
    pub fn into_latest(mut self) -> FileValue {
        self.versions.swap_remove(0)
    }

    /// Returns the version with this hash.
    pub fn version(&self, root: &[u8; 32]) -> Option<&FileValue> {
        self.versions.iter().find(|file| file.root == *root)
    }

    /// Returns all concurrent versions, the latest first.
    pub fn versions(&self) -> &[FileValue] {
        &self.versions
    }
}

impl NewVersion {
    fn new(id: ContentId, body: FileBody, properties: &NewFile) -> Self {
        let file = FileValue {
            root: id.root,
            bytes: id.bytes,
            modified_ms: properties.modified_ms(),
            executable: properties.executable,
            content_type: properties.content_type(),
            body,
            properties: Vec::new(),
        };
        Self::of(file)
    }

    const fn of(file: FileValue) -> Self {
        Self {
            file,
            pinned: None,
            relay: None,
        }
    }
}

impl FileRule {
    /// Lets a write replace only the versions with these hashes.
    pub fn over(self, roots: impl IntoIterator<Item = [u8; 32]>) -> Self {
        Self::OverContents(roots.into_iter().collect(), Box::new(self))
    }

    /// Whether the rule shows that its client knows the latest version.
    pub const fn names_version(&self) -> bool {
        matches!(self, Self::OneOf(_) | Self::UnmodifiedSince(_))
    }

    pub fn allows(&self, latest: Option<&FileValue>) -> bool {
        let is_in = |roots: &[[u8; 32]]| latest.is_some_and(|file| roots.contains(&file.root));
        match self {
            Self::None | Self::Over(_) => true,
            Self::OverContents(_, rule) => rule.allows(latest),
            Self::UnmodifiedSince(since) => latest
                .is_none_or(|file| u64::try_from(file.modified_ms / 1_000).unwrap_or(0) <= *since),
            Self::Absent => latest.is_none(),
            Self::Present => latest.is_some(),
            Self::OneOf(roots) => is_in(roots),
            Self::NoneOf(roots) => !is_in(roots),
        }
    }
}

impl FileEntry {
    pub const fn new(mesh: Mesh, key: Key, options: Options) -> Self {
        Self {
            mesh,
            key,
            options,
            keeps_mode: false,
        }
    }

    pub const fn key(&self) -> &Key {
        &self.key
    }

    /// Returns the contents on this node.
    pub fn contents(&self) -> Result<Contents, FileError> {
        let contents = self.mesh.running.contents.clone();
        contents.ok_or(FileError::Simulated)
    }

    /// Begins to receive content.
    pub fn upload(&self) -> Result<FileUpload, FileError> {
        let mut upload = FileUpload::new(self.contents()?, Some(self.key.clone()));
        upload.quota = Some(UploadQuota::new(&self.mesh, &self.key));
        upload.origin = UploadOrigin::User(new_reference(&self.mesh));
        Ok(upload)
    }

    /// Returns the count of the bytes that requests bring for an upload with this name.
    pub fn arrivals(&self, upload: &[u8]) -> Arc<AtomicU64> {
        let name = blake3::hash(upload).to_hex();
        self.mesh.running.extensions.get(&name)
    }

    /// Refuses a write that would fail later, before its content is received. `bytes` is the length
    /// of the content, or 0 if it is unknown.
    pub async fn check(&self, rule: &FileRule, bytes: u64) -> Result<(), FileError> {
        let namespace = self.key.namespace();
        let policy = self.mesh.policy(namespace).await;
        let policy = policy.ok_or(RequestError::<WriteError>::Stopped)?;
        if policy.has_claims() {
            let namespace = namespace.to_owned();
            return Err(RequestError::Refused(WriteError::Claims { namespace }).into());
        }
        if policy.is_strong() {
            let namespace = namespace.to_owned();
            return Err(RequestError::Refused(WriteError::Strong { namespace }).into());
        }
        if bytes > INLINE_BYTES_MAX as u64 {
            Box::pin(self.contents()?.check_upload(bytes)).await?;
            self.check_quota(bytes).await?;
        }
        if *rule == FileRule::None {
            return Ok(());
        }
        let found = match self.read().await {
            Err(FileError::NotAFile | FileError::LaterRelease) => None,
            found => found?,
        };
        let latest = found.as_ref().map(FoundFile::latest);
        rule.allows(latest).then_some(()).ok_or(FileError::Changed)
    }

    /// Refuses a content of this length if it would exceed a quota.
    pub(crate) async fn check_quota(&self, bytes: u64) -> Result<(), FileError> {
        Box::pin(UploadQuota::new(&self.mesh, &self.key).admit(bytes, 0)).await
    }

    /// Reads the description of the file, or `None` if there is none.
    pub async fn read(&self) -> Result<Option<FoundFile>, FileError> {
        let found = self.found().await?;
        let versions = files_in(&self.key, &found.object);
        if versions.is_empty() {
            return match found.object.has_value() {
                true => Err(no_file(&found.object)),
                false => Ok(None),
            };
        }
        Ok(Some(FoundFile {
            versions,
            stale: found.stale,
        }))
    }

    /// Reads the versions of the file, and the dots of all writes that the key has seen.
    pub async fn versions(&self) -> Result<(FileVersions, CausalContext), FileError> {
        let found = self.found().await?;
        let versions = versions_in(&self.key, &found.object);
        match versions.is_empty() && found.object.has_value() {
            true => Err(no_file(&found.object)),
            false => Ok((versions, found.object.version().clone())),
        }
    }

    async fn found(&self) -> Result<Found, FileError> {
        let since = CausalContext::new();
        let read = self
            .mesh
            .read_up_to(&self.key, since, self.options, VALUE_BYTES_MAX);
        match read.await {
            Err(RequestError::Refused(ReadError::TooLong { .. })) => Err(FileError::NotAFile),
            found => Ok(found?),
        }
    }

    /// Refuses a version without a right to its content, because its copy would get a reference.
    pub async fn check_source(&self, file: &FileValue) -> Result<(), FileError> {
        let is_rightful = file.reference().is_none()
            || Box::pin(self.mesh.is_rightful(&self.key, file.root)).await;
        is_rightful.then_some(()).ok_or(FileError::Unreachable)
    }

    /// Opens the content of a version.
    pub async fn open(&self, file: &FileValue) -> Result<FileReader, FileError> {
        self.open_with(file, Some(self.options), None).await
    }

    /// Does the same for a file that is new to this node, without a round trip for its history.
    pub async fn open_new(&self, file: &FileValue) -> Result<FileReader, FileError> {
        self.open_with(file, None, None).await
    }

    /// Looks for earlier versions in the `history`, and fetches into the `target`, if they are given.
    pub async fn open_with(
        &self,
        file: &FileValue,
        history: Option<Options>,
        target: Option<&LentContent>,
    ) -> Result<FileReader, FileError> {
        let source = match &file.body {
            FileBody::Inline(content) => FileSource::Inline(Bytes::copy_from_slice(content)),
            FileBody::Stored(reference) => {
                let id = file.content_id();
                let reader = self
                    .mesh
                    .open_content_in(id, Some((self.key.clone(), reference.replica())), target)
                    .await?;
                let earlier = match reader.is_here() {
                    true => None,
                    false => self.mesh.earlier_content(&self.key, id, history).await,
                };
                FileSource::Stored(reader.after(earlier))
            }
        };
        Ok(FileReader::new(FileInfo::of(file), source))
    }

    /// Writes the file, which stays closed if a synced folder has closed it. Its content is on this node.
    ///
    /// The write continues if the future is dropped.
    pub async fn put(
        &self,
        content: ReceivedFile,
        properties: &NewFile,
        rule: FileRule,
    ) -> Result<(FileInfo, Written), FileError> {
        let version = self.version(content, properties);
        let entry = Self {
            keeps_mode: true,
            ..self.clone()
        };
        entry.write(version, rule).await
    }

    /// Creates a version of the file, which [`write`](Self::write) stores. Its content is on this
    /// node.
    pub fn version(&self, content: ReceivedFile, properties: &NewFile) -> NewVersion {
        match content {
            ReceivedFile::Short(content) => {
                let id = ContentId {
                    root: *blake3::hash(&content).as_bytes(),
                    bytes: content.len() as u64,
                };
                NewVersion::new(id, FileBody::Inline(content), properties)
            }
            ReceivedFile::Stored(content) => {
                let version = self.version_with(content.id(), properties);
                NewVersion {
                    pinned: Some(content),
                    ..version
                }
            }
            ReceivedFile::Relayed(relayed) => {
                let body = FileBody::Stored(relayed.reference);
                let version = NewVersion::new(relayed.id, body, properties);
                NewVersion {
                    relay: Some(relayed),
                    ..version
                }
            }
        }
    }

    /// Creates a version with a long content that some member has.
    pub fn version_with(&self, id: ContentId, properties: &NewFile) -> NewVersion {
        NewVersion::new(id, FileBody::Stored(new_reference(&self.mesh)), properties)
    }

    /// Creates the empty file that marks a directory. Its key ends with a slash.
    pub fn directory(&self) -> NewVersion {
        let properties = NewFile {
            content_type: "inode/directory".to_owned(),
            ..NewFile::default()
        };
        self.version(ReceivedFile::Short(Vec::new()), &properties)
    }

    /// Creates a version with the content and the properties of another file. No bytes are copied.
    pub fn copy_of(&self, file: &FileValue) -> NewVersion {
        let mut file = file.clone();
        if let FileBody::Stored(reference) = &mut file.body {
            // Each version has a reference of its own.
            *reference = new_reference(&self.mesh);
        }
        NewVersion::of(file)
    }

    /// Announces that a version of this file is about to be written under a new key, or with new
    /// properties. Members that have its short content then need not receive it again.
    pub async fn announce_move(&self, file: &FileValue) {
        if file.reference().is_none() {
            let (hash, source) = (file.root, self.key.clone());
            let note =
                move |node: &mut Node, _| node.replication_mut().note_file_move(hash, &source);
            self.mesh.call(note).await;
        }
    }

    /// Writes a version of the file.
    ///
    /// The write continues if the future is dropped.
    pub async fn write(
        &self,
        version: NewVersion,
        rule: FileRule,
    ) -> Result<(FileInfo, Written), FileError> {
        let NewVersion {
            file,
            pinned,
            relay,
        } = version;
        let info = FileInfo::of(&file);
        let stored = pinned.as_ref().map(PinnedContent::id);
        let change = self.clone().carry_out(Some(file), pinned, rule);
        let written = in_background(async move {
            let written = change.await;
            drop(relay);
            written
        });
        let written = written.await;
        if let Some(id) = stored {
            self.contents()?.note_version(&self.key, id);
            self.contents()?.protect(id);
        }

        let mut written = written?.ok_or(FileError::Changed)?;
        if let Some(id) = stored.filter(|_| written.acknowledged > 0)
            && Box::pin(stays_alone(&self.mesh, id, self.options)).await
        {
            written.acknowledged = 0;
        }
        Ok((info, written))
    }

    /// Lets other members keep the content of an existing version. Without a pinned `content`, a synced
    /// folder lends it.
    ///
    /// A mesh that was restored from a backup may also lack the reference of the version, without
    /// which no member takes the content.
    pub async fn supply(
        &self,
        file: &FileValue,
        content: Option<PinnedContent>,
    ) -> Result<(), FileError> {
        if let Some(reference) = file.reference() {
            let (mesh, key) = (self.mesh.without_session(), key_of(&reference.root));
            let found = mesh.read(&key, CausalContext::new(), self.options).await;
            let present = ContentUse::present(&self.key, reference.id);
            if !found.is_ok_and(|found| uses_in(&found.object).contains(&present)) {
                mesh.refer_to(&self.key, &[reference], self.options)
                    .await?
                    .settle();
            }
        }

        match content {
            Some(pinned) => {
                drop(pinned);
                self.contents()?.protect(file.content_id());
            }
            None => self.contents()?.protect_lent(file.content_id()),
        }
        Ok(())
    }

    /// Deletes the file with all its concurrent versions. Returns `None` if there is none.
    ///
    /// The deletion continues if the future is dropped.
    pub async fn delete(&self, rule: FileRule) -> Result<Option<Written>, FileError> {
        in_background(self.clone().carry_out(None, None, rule)).await
    }

    /// Replaces the file, or deletes it without a new one. References are added before, and retired
    /// after the write. The content of the new file is pinned until it has its reference.
    pub async fn carry_out(
        self,
        file: Option<FileValue>,
        pinned: Option<PinnedContent>,
        rule: FileRule,
    ) -> Result<Option<Written>, FileError> {
        let added: Vec<FileReference> = file.iter().filter_map(FileValue::reference).collect();
        // Planted bug: a crash leaves a file without its reference.
        if planted(Bug::FileBeforeReference) {
            let written = self.replace_file(file, rule).await?;
            let referred = self.mesh.refer_to(&self.key, &added, self.options);
            referred.await?.settle();
            return Ok(written);
        }
        let mut options = self.options;
        if pinned.is_some() && matches!(options.level, Level::Any | Level::Auto) {
            // This node keeps the content until a quorum has the reference, as it does offline.
            options.level = Level::Local;
        }
        let held = self.mesh.refer_to(&self.key, &added, options).await?;
        let written = self.replace_file(file, rule).await;
        match &written {
            Ok(_) | Err(FileError::Write(RequestError::Refused(WriteError::Timeout { .. }))) => {
                held.settle();
            }
            Err(error) if error.leaves_open() => {}
            Err(_) => {
                let options = self.options;
                self.mesh
                    .withdraw_references(&self.key, &added, options)
                    .await;
                held.settle();
            }
        }
        written
    }

    /// Writes or deletes the file, and retires the references of the versions that this has
    /// replaced.
    async fn replace_file(
        &self,
        file: Option<FileValue>,
        rule: FileRule,
    ) -> Result<Option<Written>, FileError> {
        let key = self.key.clone();
        let keeps_mode = self.keeps_mode;
        let change = move |draft: &mut Draft<'_>| {
            let value = file.as_ref().map(|file| {
                let mut file = Cow::Borrowed(file);
                if keeps_mode {
                    for mode in mode_of(&key, draft.object()) {
                        file.to_mut().properties.push(mode);
                    }
                }
                file.encode(&key)
            });
            replace(&key, value.as_deref(), &rule, draft)
        };

        let changed = self
            .mesh
            .change_until(&self.key, change, Expires::default(), self.options);
        match changed.await {
            Ok(Answered { answer, written }) => match answer {
                FileChange::Done(replaced) => {
                    self.retire(&replaced).await;
                    Ok(written)
                }
                FileChange::Absent => Ok(None),
                FileChange::OtherValue => Err(FileError::NotAFile),
                FileChange::Forbidden => Err(FileError::Changed),
            },
            Err(ChangeError::Unacknowledged { answer, error }) => {
                // After a timeout the file is stored here. After a failure of the disk this is
                // unknown, so all references stay.
                if let (WriteError::Timeout { .. }, FileChange::Done(replaced)) = (&error, answer) {
                    self.retire(&replaced).await;
                }
                Err(RequestError::Refused(error).into())
            }
            Err(ChangeError::Refused(error)) => Err(error.into()),
            Err(ChangeError::Key(error)) => Err(error.into()),
        }
    }

    async fn retire(&self, references: &[FileReference]) {
        let (key, options) = (&self.key, self.options);
        self.mesh.retire_references(key, references, options).await;
    }
}

/// Runs a change to its end, even if the caller is dropped.
async fn in_background(
    change: impl Future<Output = Result<Option<Written>, FileError>> + Send + 'static,
) -> Result<Option<Written>, FileError> {
    // The task belongs to its caller, whose span should contain its requests.
    spawn(change.in_current_span())
        .await
        .map_err(std::io::Error::other)?
}

/// Returns the properties that close the latest version of a file.
fn mode_of(key: &Key, object: &Object) -> impl Iterator<Item = FileProperty> + use<> {
    let latest = files_in(key, object).into_iter().next();
    let properties = latest.into_iter().flat_map(|it| it.properties);
    properties.filter(FileProperty::is_mode)
}

/// Replaces the value of a key, unless the rule forbids it.
fn replace(
    key: &Key,
    value: Option<&[u8]>,
    rule: &FileRule,
    draft: &mut Draft<'_>,
) -> Result<FileChange, ApplyOp> {
    let mut versions = versions_in(key, draft.object());
    if !rule.allows(versions.first().map(|(_, file)| file)) {
        return Ok(FileChange::Forbidden);
    }
    let is_other = versions.is_empty() && draft.object().has_value();
    let seen = match rule {
        FileRule::Over(seen) => Some(seen.clone()),
        FileRule::OverContents(roots, _) => {
            let meant = versions
                .iter()
                .filter(|(_, file)| roots.contains(&file.root));
            Some(CausalContext::from_dots(meant.map(|(dot, _)| *dot)))
        }
        FileRule::None
        | FileRule::UnmodifiedSince(_)
        | FileRule::Absent
        | FileRule::Present
        | FileRule::OneOf(_)
        | FileRule::NoneOf(_) => None,
    };
    let seen = seen.as_ref();
    if is_other && (value.is_none() || seen.is_some()) {
        return Ok(FileChange::OtherValue);
    }
    versions.retain(|(dot, _)| seen.is_none_or(|seen| seen.contains(*dot)));
    if value.is_none() && versions.is_empty() {
        return Ok(FileChange::Absent);
    }
    let op = value.map_or(Op::Delete, |value| Op::Put(value.to_vec()));
    match seen {
        Some(seen) => draft.apply_over(&op, seen)?,
        None => draft.apply(&op)?,
    };
    let replaced = versions.iter().filter_map(|(_, file)| file.reference());
    Ok(FileChange::Done(replaced.collect()))
}

/// Returns the concurrent versions of the file in an object, the latest first.
pub fn files_in(key: &Key, object: &Object) -> Vec<FileValue> {
    let versions = versions_in(key, object).into_iter();
    versions.map(|(_, file)| file).collect()
}

/// Returns the same with their dots.
pub(crate) fn versions_in(key: &Key, object: &Object) -> FileVersions {
    let register = object.as_register().into_iter();
    let mut values: Vec<_> = register.flat_map(|register| register.siblings()).collect();
    values.sort_by_key(|(dot, hlc, _)| Reverse((*hlc, *dot)));
    let values = values.into_iter();
    let files = values.filter_map(|(dot, _, value)| Some((dot, FileValue::decode(key, value)?)));
    files.collect()
}

/// Returns the reason why the value of a key is no file.
fn no_file(object: &Object) -> FileError {
    let latest = object.as_register().and_then(|register| register.latest());
    match latest.is_some_and(|value| FileValue::is_of_later_release(value)) {
        true => FileError::LaterRelease,
        false => FileError::NotAFile,
    }
}
