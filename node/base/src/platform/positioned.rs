//! Reads and writes at a position of a file, which several threads can do at the same time.

use std::fs::File;
use std::io;

/// Fills `bytes` from a position of the file.
#[cfg(unix)]
pub fn read_at(file: &File, bytes: &mut [u8], position: u64) -> io::Result<()> {
    std::os::unix::fs::FileExt::read_exact_at(file, bytes, position)
}

/// Writes all bytes at a position of the file.
#[cfg(unix)]
pub fn write_at(file: &File, bytes: &[u8], position: u64) -> io::Result<()> {
    std::os::unix::fs::FileExt::write_all_at(file, bytes, position)
}

/// Fills `bytes` from a position of the file.
#[cfg(windows)]
pub fn read_at(file: &File, mut bytes: &mut [u8], mut position: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        let count = std::os::windows::fs::FileExt::seek_read(file, bytes, position)?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        bytes = bytes.split_at_mut(count).1;
        position += count as u64;
    }
    Ok(())
}

/// Writes all bytes at a position of the file.
#[cfg(windows)]
pub fn write_at(file: &File, mut bytes: &[u8], mut position: u64) -> io::Result<()> {
    while !bytes.is_empty() {
        let count = std::os::windows::fs::FileExt::seek_write(file, bytes, position)?;
        if count == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        bytes = bytes.split_at(count).1;
        position += count as u64;
    }
    Ok(())
}

/// Lets the system free the memory in which it caches the first bytes of a file. Bytes that are not
/// flushed yet stay there.
pub fn uncache(file: &File, bytes: u64) {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    if let Some(bytes) = std::num::NonZeroU64::new(bytes)
        && let Err(error) = rustix::fs::fadvise(file, 0, Some(bytes), rustix::fs::Advice::DontNeed)
    {
        tracing::trace!(%error, "a file stays in the cache of the system");
    }
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let _unused = (file, bytes);
}
