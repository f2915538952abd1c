//! The files of a namespace, for applications.

use meshwork_sync::{InvalidKey, Key};
use tokio::io::{AsyncRead, AsyncReadExt};

use super::entry::{FileEntry, FileRule};
use super::error::FileError;
use super::info::{FileInfo, NewFile};
use super::reader::FileReader;
use crate::mesh::{Mesh, Options};

/// The files of a namespace: content of any size under ordinary keys.
///
/// Each node that has the keys of the namespace knows the names, sizes and times of all files. The
/// content is on two members that [offer room](crate::Builder::room), and on nodes that have used
/// it. Content of up to 64 KiB is part of the value of the key, and is stored, mirrored and backed
/// up with it.
///
/// If two nodes write a file at the same time, both versions stay until the next write. The latest
/// one is shown.
///
/// ```no_run
/// # use meshwork_node as meshwork;
/// # async fn example(mesh: meshwork::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// use meshwork::NewFile;
///
/// let photos = mesh.files("photos")?;
/// let photo = NewFile { content_type: "image/png".into(), ..NewFile::default() };
/// photos.put("cat.png", &b"..."[..], photo).await?;
/// photos.put_path("2026/dog.png", "dog.png").await?;
///
/// let file = photos.open("cat.png").await?.ok_or("there is no such photo")?;
/// file.fetch(|progress| println!("{} of {} bytes", progress.here_bytes, progress.bytes)).await?;
/// photos.save("cat.png", "/tmp/cat.png").await?;
/// photos.delete("cat.png").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Files {
    mesh: Mesh,
    namespace: String,
    options: Options,
}

const READ_BYTES: usize = 256 << 10;

impl Mesh {
    /// Returns the files of a namespace. This sends no request.
    ///
    /// [`Namespace::names`](crate::Namespace::names) lists them, together with all other keys.
    ///
    /// # Errors
    /// [`InvalidKey`] if the name of the namespace is invalid.
    pub fn files(&self, namespace: &str) -> Result<Files, InvalidKey> {
        Key::new(namespace, b"-")?;
        Ok(Files {
            mesh: self.clone(),
            namespace: namespace.to_owned(),
            options: Options::default(),
        })
    }
}

impl Files {
    /// Returns the same files with another consistency level and timeout for their keys.
    ///
    /// The timeout does not limit the time for the content.
    #[must_use]
    pub const fn with(mut self, options: Options) -> Self {
        self.options = options;
        self
    }

    pub(super) fn entry(&self, name: &str) -> Result<FileEntry, FileError> {
        let key = Key::new(&self.namespace, name.as_bytes())?;
        Ok(FileEntry::new(self.mesh.clone(), key, self.options))
    }

    /// Writes a file with the bytes of a source, and replaces the present one.
    ///
    /// The content is stored on this node before the call returns. A file that exists with the same
    /// content is stored once. If the future is dropped before the source has ended, nothing
    /// changes.
    ///
    /// # Errors
    /// [`FileError`].
    pub async fn put(
        &self,
        name: &str,
        mut from: impl AsyncRead + Unpin,
        file: NewFile,
    ) -> Result<FileInfo, FileError> {
        let entry = self.entry(name)?;
        let mut upload = entry.upload()?;
        let mut bytes = vec![0; READ_BYTES];
        loop {
            let count = from.read(&mut bytes).await?;
            match bytes.get(..count).filter(|read| !read.is_empty()) {
                Some(read) => upload.write(read).await?,
                None => break,
            }
        }
        let content = upload.finish().await?;
        let (info, _) = entry.put(content, &file, FileRule::None).await?;
        Ok(info)
    }

    /// Opens a file, or returns `None` if it does not exist.
    ///
    /// # Errors
    /// [`FileError`].
    pub async fn open(&self, name: &str) -> Result<Option<FileReader>, FileError> {
        let entry = self.entry(name)?;
        match entry.read().await? {
            Some(found) => Ok(Some(entry.open(found.latest()).await?)),
            None => Ok(None),
        }
    }

    /// Returns the description of a file, or `None` if it does not exist.
    ///
    /// # Errors
    /// [`FileError`].
    pub async fn info(&self, name: &str) -> Result<Option<FileInfo>, FileError> {
        let found = self.entry(name)?.read().await?;
        Ok(found.map(|found| FileInfo::of(found.latest())))
    }

    /// Deletes a file. Returns whether it existed.
    ///
    /// A version that another node writes at the same time stays.
    ///
    /// # Errors
    /// [`FileError`].
    pub async fn delete(&self, name: &str) -> Result<bool, FileError> {
        let deleted = self.entry(name)?.delete(FileRule::None).await?;
        Ok(deleted.is_some())
    }
}
