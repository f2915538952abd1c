//! Encrypts or decrypts all contents, or changes their key.

use std::io;
use std::path::{Path, PathBuf};

use meshwork_base::platform::{allocated, beside, open_to_flush, sync_folder};
use meshwork_cipher::Cipher;

use super::{ContentStore, ListedContent, NEW, listed};
use crate::content::GroupRanges;
use crate::content::pieces::{Piece, PieceFile, in_memory};
use crate::content::stored::decode_map;
use crate::content::tree::{HASHED_GROUPS, TreeShape};
use crate::existing::if_exists;
use crate::fjall_engine::is_full_disk;

impl ContentStore {
    /// Returns the free space for a conversion: the largest file, and the growth of all files.
    pub(crate) fn conversion_bytes(&self) -> u64 {
        let files = self
            .disk
            .list(&self.folder)
            .into_iter()
            .flat_map(|it| self.disk.list(&it));
        let sizes = files.filter_map(|path| Some(allocated(&path.metadata().ok()?)));
        let (largest, sum) = sizes.fold((0, 0), |(largest, sum), it| (it.max(largest), sum + it));
        largest + sum / 256
    }

    /// Rewrites the contents that are not yet in the new form, and deletes unfinished uploads.
    pub(crate) fn convert_to(
        &self,
        cipher: Option<&Cipher>,
        advance: &mut dyn FnMut(u64),
    ) -> io::Result<()> {
        if_exists(std::fs::remove_dir_all(self.folder.join(NEW)))?;
        for folder in entries(&self.folder)?.into_iter().filter(|it| it.is_dir()) {
            for path in entries(&folder)? {
                if let Some(content) = listed(&path)
                    && let Err(error) = self.convert_file(&path, content, cipher, advance)
                {
                    self.remove_file(&beside(&path));
                    let message = format!(
                        "{}: {error}. If the disk cannot read this file, move it out of the folder",
                        path.display()
                    );
                    return Err(if is_full_disk(&error) {
                        error
                    } else {
                        io::Error::new(error.kind(), message)
                    });
                }
            }
            sync_folder(&folder)?;
        }
        if_exists(sync_folder(&self.folder)).map(drop)
    }

    /// Whether a file has its new form. The length tells a plain file from an encrypted file, and
    /// the first intact piece tells two keys apart.
    fn is_converted(
        &self,
        path: &Path,
        shape: TreeShape,
        cipher: Option<&Cipher>,
    ) -> io::Result<bool> {
        let Some((old, new)) = self.cipher.as_ref().zip(cipher) else {
            return Ok(path.metadata()?.len() == Piece::end(shape).stored_at(cipher));
        };
        let file = self.pieces(self.disk.create(path)?);
        let pages = shape
            .pages()
            .map(|(page, length)| (Piece::page(shape, page), length as u64));
        let groups =
            (0..shape.groups()).map(|it| (Piece::group(it), shape.bytes_of(&(it..it + 1))));
        for (piece, length) in pages.chain(groups) {
            let is_new = file.opens_with(new, piece, length)?;
            if is_new || file.opens_with(old, piece, length)? {
                return Ok(is_new);
            }
        }
        Ok(false)
    }

    /// Copies the pieces without verifying them: a damaged piece stays damaged, and is fetched again.
    fn convert_file(
        &self,
        path: &Path,
        content: ListedContent,
        cipher: Option<&Cipher>,
        advance: &mut dyn FnMut(u64),
    ) -> io::Result<()> {
        let (shape, before) = (content.id.shape(), path.metadata()?);
        if self.is_converted(path, shape, cipher)? {
            advance(allocated(&before));
            return Ok(());
        }
        let source = self.pieces(self.disk.create(path)?);
        let temporary = beside(path);
        self.disk.remove(&temporary)?;
        let target = PieceFile {
            raw: self.disk.create(&temporary)?,
            cipher: cipher.cloned(),
        };
        let mut copy = |piece: Piece, length: u64| match source.read(piece, length) {
            // A file that was cut off keeps a wrong length, so it still does not count as a copy.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            read => target.write(piece, &read?).map(|()| advance(length)),
        };
        let present = match content.is_whole {
            true => GroupRanges::of(0..shape.groups()),
            false => decode_map(
                &self
                    .disk
                    .read(&path.with_extension("map"))?
                    .unwrap_or_default(),
                shape,
            ),
        };
        for groups in present.iter() {
            for first in groups.clone().step_by(in_memory(HASHED_GROUPS)?) {
                let run = first..groups.end.min(first + HASHED_GROUPS);
                copy(Piece::group(first), shape.bytes_of(&run))?;
            }
        }
        for (page, length) in shape.pages() {
            copy(Piece::page(shape, page), length as u64)?;
        }
        drop((source, target));
        // The time of the last use decides which contents leave the cache.
        let file = open_to_flush(&temporary)?;
        file.set_modified(before.modified()?)?;
        file.sync_all()?;
        drop(file);
        self.disk.rename(&temporary, path)
    }
}

/// Lists a folder. An error must not be hidden, because its files would stay in the old form.
fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = if_exists(std::fs::read_dir(folder))?.into_iter().flatten();
    entries.map(|entry| Ok(entry?.path())).collect()
}
