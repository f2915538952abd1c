//! Facts about files.

use std::time::{SystemTime, UNIX_EPOCH};

use meshwork_base::wall_clock;
use meshwork_store::file_value::{FileValue, is_content_type};

/// The description of a file, without its content.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileInfo {
    /// The length in bytes.
    pub bytes: u64,
    /// The BLAKE3 hash of the content.
    pub hash: [u8; 32],
    /// The time of the last change, as the writer reported it, in whole milliseconds.
    pub modified: SystemTime,
    /// Whether the file is a program.
    pub executable: bool,
    /// The media type, such as `image/png`, or nothing if it is unknown.
    pub content_type: String,
}

/// The properties of a file that is written.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewFile {
    /// The time of the last change. The default is the present time.
    pub modified: Option<SystemTime>,
    /// Whether the file is a program.
    pub executable: bool,
    /// The media type, such as `image/png`. Longer texts than 127 characters, and those with
    /// characters other than visible ASCII, are left out.
    pub content_type: String,
}

/// The progress of bringing a file to this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileProgress {
    /// The number of bytes on this node.
    pub here_bytes: u64,
    /// The length of the file.
    pub bytes: u64,
    /// The number of members that send parts of it at present.
    pub members: usize,
}

impl NewFile {
    /// Returns the time of the last change, in milliseconds since 1970.
    pub(super) fn modified_ms(&self) -> i64 {
        let modified = self.modified.unwrap_or_else(SystemTime::now);
        wall_clock::ms_of(modified)
    }

    /// Returns the media type if it is valid.
    pub(super) fn content_type(&self) -> String {
        let content_type = self.content_type.trim();
        match is_content_type(content_type) {
            true => content_type.to_owned(),
            false => String::new(),
        }
    }
}

impl FileInfo {
    #[doc(hidden)]
    pub fn of(file: &FileValue) -> Self {
        Self {
            bytes: file.bytes,
            hash: file.root,
            modified: time_of(file.modified_ms),
            executable: file.executable,
            content_type: file.content_type.clone(),
        }
    }
}

/// Converts milliseconds since 1970. A time that the system cannot represent becomes 1970.
#[must_use]
pub fn time_of(ms: i64) -> SystemTime {
    wall_clock::time_at(ms).unwrap_or(UNIX_EPOCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_before_1970_stay() {
        for ms in [-86_400_000, -1, 0, 1_766_500_000_123] {
            let file = NewFile {
                modified: Some(time_of(ms)),
                ..NewFile::default()
            };
            assert_eq!(file.modified_ms(), ms);
        }
        assert_eq!(time_of(i64::MIN), time_of(i64::MIN), "it does not panic");
    }

    #[test]
    fn a_media_type_that_is_no_header_is_left_out() {
        let kept = |text: &str| {
            let content_type = text.to_owned();
            let file = NewFile {
                content_type,
                ..NewFile::default()
            };
            file.content_type()
        };
        assert_eq!(
            kept(" text/plain; charset=utf-8"),
            "text/plain; charset=utf-8"
        );
        assert_eq!(kept("a\r\nb: c"), "");
        assert_eq!(kept(&"x".repeat(200)), "");
    }
}
