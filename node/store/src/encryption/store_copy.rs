//! The converted copy of a store, which is written beside the engine's folder and then replaces it.
//!
//! Rewriting the records in place would leave their old values in journals and tables.

use std::path::{Path, PathBuf};
use std::{fs, io};

use meshwork_base::platform::{rename_durably, sync_folder, write_atomically};
use meshwork_sync::{Batch, Space};

use super::EncryptionError;
use super::convert::Conversion;
use crate::existing::if_exists;
use crate::fjall_journal::LOST;
use crate::marker::STORE;
use crate::open::{ENGINE_FOLDERS, open_engine, open_engine_in};
use crate::seal::value_of;
use crate::{Engine, EngineKind, Group, StoreConfig, salvage};

/// The number of records in one read. It is small, because a record can have many megabytes.
const PAGE_RECORDS: usize = 16;
const GROUP_BYTES: usize = 4 << 20;

/// Writes a durable copy of the store, if the folder has one.
pub(super) fn write_store_copy(conversion: &mut Conversion<'_>) -> Result<(), EncryptionError> {
    let folder = conversion.from.folder.clone();
    let (store, failed) = (folder.join(STORE), EncryptionError::io(&folder));
    salvage::take_place(&store).map_err(failed)?;
    let Some(name) = ENGINE_FOLDERS
        .into_iter()
        .find(|name| store.join(name).exists())
    else {
        return Ok(());
    };
    let engine = match name {
        #[cfg(feature = "sled")]
        "sled" => EngineKind::Sled,
        _ => EngineKind::Fjall,
    };
    let config = StoreConfig {
        engine,
        ..StoreConfig::default()
    };
    let source = open_engine(&store, &config)?;
    let copy = open_engine_in(copy_of(&store, name), &config)?;
    let copied = Space::ALL
        .into_iter()
        .try_for_each(|space| copy_space(conversion, &*source, &*copy, space));
    let closed = copy.close().and(source.close()).map_err(io::Error::other);
    copied.and(closed).map_err(failed)?;
    if let Some(lost) = if_exists(fs::read(store.join(name).join(LOST))).map_err(failed)? {
        write_atomically(&copy_of(&store, name).join(LOST), &lost).map_err(failed)?;
    }
    Ok(())
}

fn copy_space(
    conversion: &mut Conversion<'_>,
    source: &dyn Engine,
    copy: &dyn Engine,
    space: Space,
) -> io::Result<()> {
    let mut last: Option<Vec<u8>> = None;
    loop {
        let (mut batch, mut damaged, mut bytes) = (Batch::default(), Vec::new(), 0);
        while bytes < GROUP_BYTES {
            let page = source.scan(space, &[], last.as_deref(), PAGE_RECORDS);
            let page = page.map_err(|error| {
                io::Error::other(format!("{error}; run `meshwork store salvage` first"))
            })?;
            let Some((key, _)) = page.last() else { break };
            last = Some(key.clone());
            for (key, sealed) in page {
                bytes += key.len() + sealed.len();
                match value_of(conversion.from.cipher.as_ref(), space, &key, sealed) {
                    Some(value) => batch.put(space, key, value),
                    None => damaged.push(key),
                }
            }
        }
        if bytes == 0 {
            return Ok(());
        }
        let mut group = Group::with_cipher(conversion.to.cipher.as_ref(), [&batch]);
        damaged.iter().for_each(|key| group.add_damaged(space, key));
        copy.commit(&group).map_err(io::Error::other)?;
        conversion.advance(bytes as u64);
    }
}

/// Replaces the store by its complete copy, unless an earlier attempt has done so.
pub(super) fn adopt_store_copy(store: &Path) -> io::Result<()> {
    for name in ENGINE_FOLDERS
        .into_iter()
        .filter(|name| copy_of(store, name).exists())
    {
        if_exists(fs::remove_dir_all(store.join(name)))?;
        rename_durably(&copy_of(store, name), &store.join(name))?;
    }
    if_exists(sync_folder(store)).map(drop)
}

/// Deletes the copy of a conversion that ended before it had changed the format.
pub(crate) fn discard_store_copy(store: &Path) -> io::Result<()> {
    for name in ENGINE_FOLDERS
        .into_iter()
        .filter(|name| copy_of(store, name).exists())
    {
        fs::remove_dir_all(copy_of(store, name))?;
    }
    Ok(())
}

fn copy_of(store: &Path, engine: &str) -> PathBuf {
    store.join(format!("{engine}.converted"))
}
