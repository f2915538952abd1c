//! Encrypted folders: their keys, their conversions, and damage to them.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use meshwork_sync::{ReadStore, Space, Store};

use super::{commit, config, engine, put};
use crate::content::{ContentId, ContentStore};
use crate::encryption::*;
use crate::open::open_engine;
use crate::{DataDir, EngineKind, Records};

const MARK: &[u8] = b"a marked text, 32 bytes in all. ";
const FILES: [&str; 2] = ["node.key", "webdav-reads.jsonl"];
/// Encrypting with key 0, replacing it by key 1, replacing that and the data key, and decrypting.
pub(super) const STEPS: u64 = 4;

fn key(number: u64) -> FolderKey {
    [number.to_le_bytes()[0]; 32].into()
}

fn content() -> (ContentId, Vec<u8>) {
    let bytes = MARK.repeat(2_500);
    (
        ContentId {
            root: blake3::hash(&bytes).into(),
            bytes: bytes.len() as u64,
        },
        bytes,
    )
}

/// Creates a plain folder with each kind of file.
pub(super) fn fill(folder: &Path, kind: EngineKind) {
    let (store, _) = engine(&DataDir::open(folder).unwrap().dir.store_folder(), kind);
    Space::ALL
        .into_iter()
        .for_each(|space| commit(&*store, put(space, b"a", MARK)));
    store.close().unwrap();
    let contents = Arc::new(ContentStore::new(folder));
    let [mut whole, mut paused] = [b"a", b"b"].map(|name| contents.receive(Some(name)).unwrap());
    whole
        .write(&content().1)
        .and(paused.write(&content().1))
        .unwrap();
    drop((whole.finish().unwrap(), paused.pause()));
    fs::create_dir(folder.join("views")).unwrap();
    for name in FILES
        .iter()
        .chain(&["mesh.key.new", "views/a.db-wal", "door.token"])
    {
        fs::write(folder.join(name), MARK).unwrap();
    }
}

pub(super) fn convert(folder: &Path, step: u64) {
    match step {
        0 => drop(encrypt(folder, &key(0), |_| ()).unwrap()),
        1 => drop(
            rekey(folder, &key(0), &key(1))
                .or_else(|_| UnlockedFolder::open(folder, &key(1)))
                .unwrap(),
        ),
        2 => drop(replace_data_key(folder, &key(1), &key(2), |_| ()).unwrap()),
        _ => decrypt(folder, &key(2), |_| ()).unwrap(),
    }
}

/// Checks that a folder has all data of [`fill`], in the form that follows a step.
pub(super) fn check(folder: &Path, kind: EngineKind, step: u64) {
    let unlocked = (step < 3).then(|| UnlockedFolder::open(folder, &key(step)).unwrap());
    assert_eq!(has_mark(folder), unlocked.is_none());
    let files = DataFiles::of(folder).unwrap();
    let engine = open_engine(&folder.join("store"), &config(kind)).unwrap();
    let records = Records::new(engine.clone()).with_cipher(files.cipher.clone());
    for space in Space::ALL {
        assert_eq!(records.get(space, b"a").unwrap().unwrap(), MARK);
    }
    engine.close().unwrap();
    let (id, bytes) = content();
    assert!(
        ContentStore::of(&files)
            .find(id)
            .unwrap()
            .unwrap()
            .read(0..id.shape().groups())
            .unwrap()
            == bytes
    );
    assert_eq!(
        FILES.map(|name| files.file(name).read().unwrap()),
        [MARK; 2]
    );
    assert!(!folder.join("store/fjall/lost").exists());
}

fn has_mark(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.any(|entry| has_mark(&entry.unwrap().path())),
        Err(_) => String::from_utf8_lossy(&super::damage::used(path)).contains("marked text"),
    }
}

#[test]
fn a_wrong_key_differs_from_damage_and_the_recovery_key_survives_both() {
    let folder = tempfile::tempdir().unwrap();
    let recovery = UnlockedFolder::open_or_create(&folder, &key(0))
        .unwrap()
        .recovery_key();
    assert!(matches!(
        DataFiles::of(folder.path()),
        Err(EncryptionError::Locked { .. })
    ));
    assert!(matches!(
        decrypt(&folder, &key(9), |_| ()),
        Err(EncryptionError::WrongKey { .. })
    ));
    let path = folder.path().join("data.key");
    let intact = fs::read(&path).unwrap();
    for at in 0..intact.len() {
        let mut damaged = intact.clone();
        damaged[at] ^= 1;
        fs::write(&path, damaged).unwrap();
        assert!(matches!(
            UnlockedFolder::open(&folder, &key(0)),
            Err(EncryptionError::DamagedKey { .. })
        ));
    }
    let [recovery, passphrase] =
        [&recovery.to_uppercase(), "green tea"].map(|it| FolderKey::parse(it.as_bytes()));
    drop(rekey(&folder, &recovery, &passphrase).unwrap());
    assert!(UnlockedFolder::open(&folder, &passphrase).is_ok());
    assert!(UnlockedFolder::open(&folder, &key(0)).is_err());
}

#[test]
fn a_moved_record_with_a_right_checksum_is_damaged_and_stays_so() {
    let folder = tempfile::tempdir().unwrap();
    fill(folder.path(), EngineKind::Fjall);
    let _unlocked = encrypt(&folder, &key(1), |_| ()).unwrap();
    let open = || engine(&folder.path().join("store"), EngineKind::Fjall);
    let (store, raw) = open();
    commit(
        &*store,
        put(
            Space::Objects,
            b"b",
            &raw.get(Space::Objects, b"a").unwrap().unwrap(),
        ),
    );
    let records = raw.with_cipher(DataFiles::of(folder.path()).unwrap().cipher);
    assert!(matches!(
        records.get(Space::Objects, b"b"),
        Err(ReadStore::Damaged { .. })
    ));
    store.close().unwrap();
    for step in 2..STEPS {
        convert(folder.path(), step);
        check(folder.path(), EngineKind::Fjall, step);
    }
    assert!(matches!(
        open().1.get(Space::Objects, b"b"),
        Err(ReadStore::Damaged { .. })
    ));
}

#[test]
fn a_torn_append_hides_no_later_one() {
    let folder = tempfile::tempdir().unwrap();
    let _unlocked = encrypt(&folder, &key(0), |_| ()).unwrap();
    let log = DataFiles::of(folder.path()).unwrap().file(FILES[1]);
    log.write(b"a").unwrap();
    let torn = log.append(b"b").unwrap();
    torn.set_len(torn.metadata().unwrap().len() - 9).unwrap();
    log.append(b"c").unwrap();
    assert_eq!(log.read().unwrap(), b"ac");
}

#[test]
fn a_value_that_looks_encrypted_does_not_keep_its_file_plain() {
    let folder = tempfile::tempdir().unwrap();
    fill(folder.path(), EngineKind::Fjall);
    let saved = [MARK, b"\nmeshwork-encrypted-1:"].concat();
    fs::write(folder.path().join("strong-1.backup"), saved).unwrap();
    convert(folder.path(), 0);
    assert!(!has_mark(folder.path()));
}
