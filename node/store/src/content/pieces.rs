//! Files of pieces that are written and encrypted as a whole: groups, pages and hashes.
//!
//! An encrypted piece is longer by a constant, so its place follows from its plain position and its
//! number. The tag binds a piece to this position, and the hash tree binds it to its content.

use std::io;

use meshwork_base::internals::piece_buffer;
use meshwork_cipher::{Cipher, Place, Salts};

use super::disk::ContentFile;
use super::tree::{GROUP_BYTES, HASH_BYTES, HASHED_GROUPS, PAGE_HASHES, PageId, TreeShape};

/// An open file, with the cipher of its folder.
#[derive(Debug)]
pub(super) struct PieceFile {
    pub(super) raw: Box<dyn ContentFile>,
    pub(super) cipher: Option<Cipher>,
}

/// The first of some consecutive pieces. Only the last of them may be shorter than `bytes`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Piece {
    /// The position in a plain file.
    position: u64,
    /// The number of pieces before this one.
    number: u64,
    bytes: u64,
}

impl Piece {
    pub(super) const fn group(number: u64) -> Self {
        Self {
            position: number * GROUP_BYTES,
            number,
            bytes: GROUP_BYTES,
        }
    }

    /// Returns a hash in the second file of an upload.
    pub(super) const fn hash(number: u64) -> Self {
        Self {
            position: number * HASH_BYTES,
            number,
            bytes: HASH_BYTES,
        }
    }

    pub(super) fn page(shape: TreeShape, page: PageId) -> Self {
        let number = shape.groups() + shape.pages_before(page);
        Self {
            position: shape.position_of(page),
            number,
            bytes: PAGE_HASHES * HASH_BYTES,
        }
    }

    /// Returns the place behind the last page.
    pub(super) fn end(shape: TreeShape) -> Self {
        Self {
            position: shape.file_bytes(),
            ..Self::page(shape, shape.top()).next()
        }
    }

    /// Returns the position in a file with this cipher.
    pub(super) fn stored_at(self, cipher: Option<&Cipher>) -> u64 {
        self.position + cipher.map_or(0, |_| self.number * Cipher::OVERHEAD_BYTES as u64)
    }

    const fn next(self) -> Self {
        Self {
            position: self.position + self.bytes,
            number: self.number + 1,
            ..self
        }
    }
}

impl PieceFile {
    /// Returns the position of a piece in this file.
    pub(super) fn position(&self, piece: Piece) -> u64 {
        piece.stored_at(self.cipher.as_ref())
    }

    pub(super) fn write(&self, mut piece: Piece, bytes: &[u8]) -> io::Result<()> {
        let Some(cipher) = &self.cipher else {
            return self.raw.write_at(bytes, piece.position);
        };
        let (piece_bytes, mut stored) = (in_memory(piece.bytes)?, Vec::new());
        let mut salts = Salts::draw(bytes.len().div_ceil(piece_bytes));
        for run in bytes.chunks(in_memory(HASHED_GROUPS * GROUP_BYTES)?) {
            let position = self.position(piece);
            stored.clear();
            stored.reserve(encrypted_bytes(run.len(), piece_bytes));
            for plain in run.chunks(piece_bytes) {
                cipher.encrypt_into(
                    place(&piece.position.to_le_bytes()),
                    plain,
                    &mut salts,
                    &mut stored,
                );
                piece = piece.next();
            }
            self.raw.write_at(&stored, position)?;
        }
        Ok(())
    }

    /// Whether a cipher decrypts the piece with this plain length.
    pub(super) fn opens_with(
        &self,
        cipher: &Cipher,
        piece: Piece,
        length: u64,
    ) -> io::Result<bool> {
        let mut bytes = vec![0; in_memory(length)? + Cipher::OVERHEAD_BYTES];
        match self.raw.read_at(&mut bytes, self.position(piece)) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(false),
            read => read?,
        }
        Ok(cipher
            .decrypt(place(&piece.position.to_le_bytes()), bytes)
            .is_some())
    }

    /// Reads pieces with this plain length. An absent or damaged piece of an encrypted file reads
    /// as zeros, like a hole in a plain file, so that the hash tree rejects it.
    pub(super) fn read(&self, mut piece: Piece, length: u64) -> io::Result<Vec<u8>> {
        let (length, piece_bytes) = (in_memory(length)?, in_memory(piece.bytes)?);
        let stored_bytes = self
            .cipher
            .as_ref()
            .map_or(length, |_| encrypted_bytes(length, piece_bytes));
        let mut bytes = piece_buffer(stored_bytes);
        bytes.resize(stored_bytes, 0);
        self.raw.read_at(&mut bytes, self.position(piece))?;
        if let Some(cipher) = &self.cipher {
            for (number, start) in (0..length).step_by(piece_bytes).enumerate() {
                let shift = number * Cipher::OVERHEAD_BYTES;
                let end = stored_bytes.min(start + shift + piece_bytes + Cipher::OVERHEAD_BYTES);
                let part = bytes.get_mut(start..end).unwrap_or_default();
                if cipher
                    .decrypt_within(place(&piece.position.to_le_bytes()), part, shift)
                    .is_none()
                {
                    part.fill(0);
                }
                piece = piece.next();
            }
            bytes.truncate(length);
        }
        Ok(bytes)
    }
}

const fn encrypted_bytes(length: usize, piece_bytes: usize) -> usize {
    length + length.div_ceil(piece_bytes) * Cipher::OVERHEAD_BYTES
}

const fn place(name: &[u8]) -> Place<'_> {
    Place {
        kind: "content",
        name,
    }
}

pub(super) fn in_memory(bytes: u64) -> io::Result<usize> {
    usize::try_from(bytes).map_err(io::Error::other)
}
