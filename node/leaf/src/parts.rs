//! The list of unfinished downloads, by which the leaf removes the parts of withdrawn files.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use meshwork_cipher::Cipher;
use meshwork_leaf_core::{LeafCore, decode, encode};
use meshwork_sync::Key;
use meshwork_sync::internals::file_body;

use crate::frames::{frames, seal, unseal};
use crate::platform::{replace_private, unless_missing};

/// The file `leaf.parts`. If it is lost, a part stays until the next download to its path.
#[derive(Debug)]
pub(crate) struct PartsFile {
    path: PathBuf,
    cipher: Option<Cipher>,
    /// The key and the hash of the content, by the path of each part.
    parts: BTreeMap<String, (Key, [u8; 32])>,
}

const PARTS: &str = "leaf.parts";

impl PartsFile {
    pub(crate) fn load(folder: &Path, cipher: Option<Cipher>) -> Self {
        let path = folder.join(PARTS);
        let bytes = fs::read(&path).unwrap_or_default();
        let parts = frames(&bytes, 0).find_map(|it| decode(&unseal(cipher.as_ref(), PARTS, it)?));
        let parts = parts.unwrap_or_else(|| {
            // A store that has just got a key must keep no plain names.
            drop(fs::remove_file(&path));
            BTreeMap::new()
        });
        Self {
            path,
            cipher,
            parts,
        }
    }

    pub(crate) fn insert(&mut self, part: &Path, content: &(Key, [u8; 32])) {
        if let Ok(part) = part.canonicalize()
            && let Some(part) = part.to_str()
            && self.parts.insert(part.into(), content.clone()).as_ref() != Some(content)
        {
            self.parts.retain(|it, _| Path::new(it).exists());
            self.save();
        }
    }

    /// Removes the parts of files that were deleted or replaced, or that the leaf may no longer read.
    pub(crate) fn remove_withdrawn(&mut self, core: &LeafCore) {
        let count = self.parts.len();
        self.parts.retain(|part, (key, hash)| {
            let register = core.replica.get(key).and_then(|it| it.as_register());
            let mut values = register.into_iter().flat_map(|it| it.siblings());
            !core.is_current()
                || values
                    .any(|it| file_body(key, it.2).and_then(<[u8]>::first_chunk) == Some(&*hash))
                || unless_missing(fs::remove_file(part)).is_err()
        });
        if self.parts.len() < count {
            self.save();
        }
    }

    fn save(&self) {
        let frame = seal(self.cipher.as_ref(), PARTS, 0, &encode(&self.parts));
        drop(replace_private(&self.path, &frame));
    }
}
