//! Copies files between the mesh and the disk.

use std::fs::{File, FileTimes};
use std::io::{self, Read, Write};
use std::path::Path;

use meshwork_base::platform::{
    beside, blocking, explained, flush_file, is_executable, make_executable, rename_durably,
};

use super::entry::FileRule;
use super::error::FileError;
use super::handle::Files;
use super::info::{FileInfo, NewFile};

const READ_BYTES: usize = 1 << 20;

impl Files {
    /// Writes a file with the content, the time and the executable bit of one on the disk.
    ///
    /// The media type follows from the ending of the path.
    ///
    /// # Errors
    /// [`FileError`], with [`FileError::Io`] if the path cannot be read.
    pub async fn put_path(
        &self,
        name: &str,
        path: impl AsRef<Path>,
    ) -> Result<FileInfo, FileError> {
        let (entry, path) = (self.entry(name)?, path.as_ref().to_path_buf());
        let content_type = content_type_of(&path);
        let mut file =
            blocking(move || File::open(&path).map_err(|error| explained(&path, error))).await??;
        let found = file.metadata()?;
        let properties = NewFile {
            modified: found.modified().ok(),
            executable: is_executable(&found),
            content_type: content_type.to_owned(),
        };
        let mut upload = entry.upload()?.expecting(found.len());
        loop {
            let read = blocking(move || {
                let mut bytes = vec![0; READ_BYTES];
                let count = file.read(&mut bytes)?;
                bytes.truncate(count);
                Ok::<_, io::Error>((file, bytes))
            });
            let (same, bytes) = read.await??;
            file = same;
            if bytes.is_empty() {
                break;
            }
            upload.write(&bytes).await?;
        }
        let content = upload.finish().await?;
        let (info, _) = entry.put(content, &properties, FileRule::None).await?;
        Ok(info)
    }

    /// Copies a file to the disk, with its time and executable bit, and replaces the one there.
    ///
    /// The file on the disk is replaced at the end, so that it is never incomplete. Returns `None`
    /// if the file does not exist in the mesh.
    ///
    /// # Errors
    /// [`FileError`].
    pub async fn save(
        &self,
        name: &str,
        path: impl AsRef<Path>,
    ) -> Result<Option<FileInfo>, FileError> {
        let Some(mut reader) = self.open(name).await? else {
            return Ok(None);
        };
        let (path, info) = (path.as_ref().to_path_buf(), reader.info().clone());
        let part = beside(&path);
        let created = part.clone();
        let mut file =
            blocking(move || File::create(&created).map_err(|error| explained(&created, error)))
                .await??;
        while let Some(bytes) = reader.next().await? {
            file = blocking(move || file.write_all(&bytes).map(|()| file)).await??;
        }
        let properties = info.clone();
        blocking(move || finish(&file, &part, &path, &properties)).await??;
        Ok(Some(info))
    }
}

/// Sets the properties of a copy, and gives it its name.
fn finish(file: &File, part: &Path, path: &Path, info: &FileInfo) -> io::Result<()> {
    if info.executable {
        make_executable(file)?;
    }
    file.set_times(FileTimes::new().set_modified(info.modified))?;
    flush_file(file)?;
    rename_durably(part, path)
}

/// Returns the media type for the ending of a path, or nothing if it is unknown.
#[must_use]
pub fn content_type_of(path: &Path) -> &'static str {
    let ending = path.extension().and_then(|ending| ending.to_str());
    let ending = ending.unwrap_or_default().to_ascii_lowercase();
    let known = CONTENT_TYPES.iter().find(|(known, _)| *known == ending);
    known.map_or("", |(_, content_type)| content_type)
}

/// Whether a desktop has created a file with this name for itself, such as `.DS_Store`.
#[must_use]
pub fn is_of_desktop(name: &[u8]) -> bool {
    name.starts_with(b"._") || [&b".DS_Store"[..], b"Thumbs.db", b"desktop.ini"].contains(&name)
}

/// The media types that browsers show, and some others that people share.
const CONTENT_TYPES: [(&str, &str); 38] = [
    ("avif", "image/avif"),
    ("bmp", "image/bmp"),
    ("css", "text/css; charset=utf-8"),
    ("csv", "text/csv; charset=utf-8"),
    ("epub", "application/epub+zip"),
    ("flac", "audio/flac"),
    ("gif", "image/gif"),
    ("gz", "application/gzip"),
    ("heic", "image/heic"),
    ("htm", "text/html; charset=utf-8"),
    ("html", "text/html; charset=utf-8"),
    ("ico", "image/x-icon"),
    ("jpeg", "image/jpeg"),
    ("jpg", "image/jpeg"),
    ("js", "text/javascript; charset=utf-8"),
    ("json", "application/json"),
    ("m4a", "audio/mp4"),
    ("md", "text/markdown; charset=utf-8"),
    ("mkv", "video/x-matroska"),
    ("mov", "video/quicktime"),
    ("mp3", "audio/mpeg"),
    ("mp4", "video/mp4"),
    ("oga", "audio/ogg"),
    ("ogg", "audio/ogg"),
    ("ogv", "video/ogg"),
    ("opus", "audio/ogg"),
    ("pdf", "application/pdf"),
    ("png", "image/png"),
    ("svg", "image/svg+xml"),
    ("tar", "application/x-tar"),
    ("tif", "image/tiff"),
    ("tiff", "image/tiff"),
    ("txt", "text/plain; charset=utf-8"),
    ("wasm", "application/wasm"),
    ("wav", "audio/wav"),
    ("webm", "video/webm"),
    ("webp", "image/webp"),
    ("zip", "application/zip"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_media_type_follows_from_the_ending() {
        let of = |path: &str| content_type_of(Path::new(path));
        assert_eq!(of("a/Photo.JPG"), "image/jpeg");
        assert_eq!(of("notes.tar.gz"), "application/gzip");
        assert_eq!((of("Makefile"), of(".png"), of("a.xyz")), ("", "", ""));
        assert!(CONTENT_TYPES.is_sorted());
    }

    #[test]
    fn files_of_desktops_are_recognized_by_their_names() {
        assert!(is_of_desktop(b"._cat.jpg") && is_of_desktop(b".DS_Store"));
        assert!(!is_of_desktop(b".profile") && !is_of_desktop(b"cat._jpg"));
    }
}
