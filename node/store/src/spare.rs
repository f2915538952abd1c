//! Reserves a little disk space for the moment when the disk is full.
//!
//! After an engine has run out of disk space, it is opened again, which frees the space of its
//! unfinished work. Opening also writes a little, and reads wait until it has finished. The start
//! of a node writes a little as well. A file beside the folder of the engine reserves this space,
//! and shrinks when the space is needed. It grows with the store, because it also has the room for
//! deletions after another program has filled the disk.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use meshwork_base::platform::{available_space, folder_bytes};

use super::existing::if_exists;
use super::group::Group;

/// The bytes that were committed since the reserve was last adapted to the store.
#[derive(Debug, Default)]
pub(super) struct SpareGrowth(AtomicUsize);

impl SpareGrowth {
    pub(super) fn note(&self, engine: &Path, group: &Group) {
        if self.0.fetch_add(group.bytes(), Ordering::Relaxed) as u64 > 16 * BYTES {
            self.0.store(0, Ordering::Relaxed);
            keep(engine);
        }
    }
}

/// Creates or extends the reserve, as far as there is free space.
///
/// The last part of a nearly full disk stays free for the small files that a start writes after the
/// engine is open.
pub(super) fn keep(engine: &Path) {
    let wanted = (folder_bytes(engine) / 8 / BYTES * BYTES).clamp(BYTES, BYTES_MAX);
    if length(engine) > wanted + wanted / 2 {
        shorten(engine, wanted);
    }
    let may_grow = available_space(engine).is_ok_and(|free| free > 2 * BYTES_MAX + wanted);
    extend(engine, if may_grow { wanted } else { BYTES });
}

pub(super) fn length(engine: &Path) -> u64 {
    fs::metadata(path(engine)).map_or(0, |spare| spare.len())
}

/// Returns the part of the reserve that the next start does not need.
pub(super) fn for_deletions(engine: &Path) -> u64 {
    length(engine).saturating_sub(2 * LEFT_BYTES)
}

/// Gives up some of this part.
pub(super) fn release(engine: &Path, bytes: u64) {
    shorten(
        engine,
        length(engine).saturating_sub(bytes.min(for_deletions(engine))),
    );
}

fn shorten(engine: &Path, bytes: u64) {
    let spare = OpenOptions::new().write(true).open(path(engine));
    if let Err(error) = if_exists(spare.and_then(|it| it.set_len(bytes))) {
        tracing::warn!(%error, "the reserve for a full disk could not be released");
    }
}

/// Extends the reserve to a length, as far as there is free space.
pub(super) fn extend(engine: &Path, bytes: u64) {
    if let Err(error) = fill(engine, bytes.saturating_sub(length(engine))) {
        tracing::debug!(%error, "the reserve for a full disk could not be filled");
    }
}

fn fill(engine: &Path, mut bytes: u64) -> io::Result<()> {
    let path = path(engine);

    // Btrfs and ZFS compress files, so only noise reserves its whole length.
    let mut noise = blake3::Hasher::new().finalize_xof();
    noise.set_position(length(engine));
    let mut piece = [0; PIECE_BYTES];

    while bytes > 0 && available_space(engine)? > LEFT_BYTES {
        noise.fill(&mut piece);
        let mut spare = OpenOptions::new().create(true).append(true).open(&path)?;
        spare.write_all(&piece)?;
        bytes = bytes.saturating_sub(PIECE_BYTES as u64);
    }
    Ok(())
}

/// Releases the space for opening an engine if the disk is nearly full.
pub(super) fn give_if_short(engine: &Path) {
    if available_space(engine).is_ok_and(|free| free < BYTES) {
        give(engine);
    }
}

/// Releases the space for opening an engine.
pub(super) fn give(engine: &Path) {
    if length(engine) >= 2 * BYTES {
        return shorten(engine, length(engine) - BYTES);
    }
    if let Err(error) = if_exists(fs::remove_file(path(engine))) {
        tracing::warn!(%error, "the reserve for a full disk could not be deleted");
    }
}

fn path(engine: &Path) -> PathBuf {
    engine.with_extension("spare")
}

/// Least size of the reserve. It is enough for some starts and for opening an engine again.
pub(super) const BYTES: u64 = 1 << 20;
const BYTES_MAX: u64 = 32 << 20;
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
