//! Reserves a little disk space for the moment when the disk is full.
//!
//! After an engine has run out of disk space, it is opened again, which frees the space of its
//! unfinished work. Opening also writes a little, and reads wait until it has finished. The start
//! of a node writes a little as well. A file beside the folder of the engine reserves this space,
//! and is deleted when the space is needed.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use super::existing::if_exists;

/// Creates or extends the reserve, as far as there is free space.
///
/// The last part of a nearly full disk stays free for the small files that a start writes after the
/// engine is open.
pub(super) fn keep(engine: &Path) {
    let kept = fs::metadata(path(engine)).map_or(0, |spare| spare.len());
    if let Err(error) = fill(engine, BYTES.saturating_sub(kept)) {
        tracing::debug!(%error, "the reserve for a full disk could not be filled");
    }
}

fn fill(engine: &Path, mut bytes: u64) -> io::Result<()> {
    let path = path(engine);
    // The contents are not zeros, because some file systems store these without using any space.
    let piece = [0xa5; PIECE_BYTES];
    while bytes > 0 && meshwork_base::platform::available_space(engine)? > LEFT_BYTES {
        let mut spare = OpenOptions::new().create(true).append(true).open(&path)?;
        spare.write_all(&piece)?;
        bytes = bytes.saturating_sub(PIECE_BYTES as u64);
    }
    Ok(())
}

/// Deletes the reserve if the disk is nearly full.
pub(super) fn give_if_short(engine: &Path) {
    if meshwork_base::platform::available_space(engine).is_ok_and(|free| free < BYTES) {
        give(engine);
    }
}

/// Deletes the reserve.
pub(super) fn give(engine: &Path) {
    if let Err(error) = if_exists(fs::remove_file(path(engine))) {
        tracing::warn!(%error, "the reserve for a full disk could not be deleted");
    }
}

fn path(engine: &Path) -> PathBuf {
    engine.with_extension("spare")
}

/// Size of the reserve, in bytes. It is enough for some starts and for opening an engine again.
pub(super) const BYTES: u64 = 1 << 20;
/// Free space that is left for one start, in bytes.
const LEFT_BYTES: u64 = 128 << 10;
const PIECE_BYTES: usize = 32 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_room_is_filled_up_and_given_away() {
        let folder = tempfile::tempdir().unwrap();
        let engine = folder.path().join("fjall");
        fs::create_dir(&engine).unwrap();
        fs::write(path(&engine), [1; 70_000]).unwrap();
        keep(&engine);
        let kept = fs::metadata(path(&engine)).unwrap().len();
        assert!(
            (BYTES..BYTES + PIECE_BYTES as u64).contains(&kept),
            "{kept}"
        );
        give(&engine);
        assert!(!path(&engine).exists());
        give(&engine);
    }
}
