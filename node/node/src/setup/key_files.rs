//! The private keys in a data folder, which may be encrypted.

use std::path::Path;

use meshwork_base::admission::{KeyFile, KeyPurpose, Keypair};
use meshwork_store::encryption::{DataFile, DataFiles};
use meshwork_store::explained;
use zeroize::Zeroizing;

use super::{SetUp, file};

pub(crate) fn node_key(files: &DataFiles) -> Result<Keypair, KeyFile> {
    load(&files.file(file::NODE_KEY), KeyPurpose::Node)
}

/// Reads the key that an earlier attempt has created, or creates one. The folder must be locked.
pub(super) fn load_or_make(
    folder: &Path,
    name: &str,
    purpose: KeyPurpose,
) -> Result<Keypair, SetUp> {
    let file = DataFiles::of(folder)?.file(name);
    let path = file.path();
    match std::fs::metadata(path) {
        // Release 0.1.0 created the file before it wrote the key, and may have been killed in
        // between. No other node can know a key that was never written.
        Ok(found) if found.len() == 0 => std::fs::remove_file(path).map_err(SetUp::write(path))?,
        Ok(_) => return Ok(load(&file, purpose)?),
        Err(_) => {}
    }
    let keypair = Keypair::generate()?;
    match file.is_encrypted() {
        true => file
            .write(purpose.text_of(&keypair).as_bytes())
            .map_err(SetUp::write(path))?,
        false => keypair.save_new(path, purpose)?,
    }
    Ok(keypair)
}

fn load(file: &DataFile, purpose: KeyPurpose) -> Result<Keypair, KeyFile> {
    let path = file.path();
    if !file.is_encrypted() {
        return Keypair::load(path, purpose);
    }
    let bytes = file
        .read()
        .map(Zeroizing::new)
        .map_err(|error| KeyFile::Io {
            path: path.into(),
            source: explained(path, error),
        })?;
    let key = str::from_utf8(&bytes)
        .ok()
        .and_then(|text| purpose.parse(text));
    key.ok_or_else(|| KeyFile::Malformed {
        path: path.into(),
        purpose,
    })
}
