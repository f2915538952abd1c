//! Uploads without a network. The tests answer in the place of a member.

use std::fs;
use std::path::{Path, PathBuf};

use meshwork_leaf_core::internals::{FileAnswer, FileRequest, MemberCapabilities, OfferedFile};
use meshwork_leaf_core::{DeviceTerms, ToDevice, decode_marked, encode_marked};

use crate::tests::open;
use crate::{Leaf, LeafError, LeafLimit, UploadRefusal};

const PHOTO: &str = "fleet/{id}/photo";
const LOGS: &str = "fleet/{id}/logs";
/// A time at which each pause has ended.
const LATER_MS: u64 = 3_600_000;

fn noise(bytes: usize) -> Vec<u8> {
    let mut content = vec![0; bytes];
    blake3::Hasher::new().finalize_xof().fill(&mut content);
    content
}

fn copies(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder.join("leaf.uploads")).unwrap();
    let mut paths = Vec::from_iter(entries.map(|it| it.unwrap().path()));
    paths.sort();
    paths
}

fn lengths(leaf: &Leaf) -> Vec<u64> {
    leaf.uploads().iter().map(|it| it.bytes).collect()
}

fn connect(leaf: &Leaf) {
    let uploads = &mut leaf.shared.lock().device.uploads;
    uploads.handle_disconnected();
    uploads.handle_terms(MemberCapabilities { takes_files: true });
}

/// Answers the next request, and returns it.
fn answer(leaf: &Leaf, now_ms: u64, answer: FileAnswer) -> Option<FileRequest> {
    let uploads = &mut leaf.shared.lock().device.uploads;
    let request = uploads.poll_request(now_ms)?;
    uploads.handle_answer(now_ms, answer).unwrap();
    Some(request)
}

fn offered(request: Option<FileRequest>) -> OfferedFile {
    match request {
        Some(FileRequest::Offer { file, .. }) => file,
        other => panic!("{other:?} is no offer"),
    }
}

/// Receives the next upload from an offset on, and confirms it.
fn receive(leaf: &Leaf, offset: u64) -> Vec<u8> {
    connect(leaf);
    let file = offered(answer(leaf, 0, FileAnswer::Continue { offset }));

    let uploads = &mut leaf.shared.lock().device.uploads;
    let mut content = Vec::new();
    loop {
        let Some(FileRequest::Piece { data, .. }) = uploads.poll_request(0) else {
            return content;
        };
        content.extend(data);

        let offset = offset + content.len() as u64;
        if offset == file.bytes {
            uploads.handle_answer(0, FileAnswer::Saved).unwrap();
            return content;
        }
        let next = FileAnswer::Continue { offset };
        uploads.handle_answer(0, next).unwrap();
    }
}

#[test]
fn a_copy_outlasts_its_source_and_a_restart_and_continues_at_any_offset() {
    let folder = tempfile::tempdir().unwrap();
    let source = folder.path().join("source");

    for (bytes, offset) in [
        (0, 0),
        (1, 0),
        (8_192, 8_192),
        (8_193, 7),
        (300_000, 20_000),
    ] {
        let content = noise(bytes);
        fs::write(&source, &content).unwrap();
        open(folder.path()).upload(PHOTO, &source).unwrap();
        fs::remove_file(&source).unwrap();

        let leaf = open(folder.path());
        assert_eq!(leaf.uploads()[0].key, format!("fleet/{}/photo", leaf.id()));
        assert!(receive(&leaf, offset as u64) == content[offset..]);
        assert!(leaf.uploads().is_empty() && copies(folder.path()).is_empty());
    }
}

#[test]
fn a_power_cut_during_a_copy_leaves_only_the_earlier_uploads() {
    let folder = tempfile::tempdir().unwrap();
    let leaf = open(folder.path());
    leaf.upload_bytes(PHOTO, b"first").unwrap();
    leaf.upload_bytes(LOGS, &noise(20_000)).unwrap();
    drop(leaf);

    let second = copies(folder.path()).remove(1);
    let bytes = fs::read(&second).unwrap();
    fs::remove_file(&second).unwrap();
    for cut in [0, 50, 9_000, bytes.len()] {
        fs::write(second.with_extension("new"), &bytes[..cut]).unwrap();
        assert_eq!(lengths(&open(folder.path())), [5]);
        assert_eq!(copies(folder.path()).len(), 1);
    }
}

#[test]
fn a_refused_call_leaves_nothing_and_names_its_reason() {
    let folder = tempfile::tempdir().unwrap();
    drop(open(folder.path()));
    let leaf = Leaf::options().uploads(1_000).open(&folder).unwrap();
    leaf.upload_bytes(PHOTO, &[0; 700]).unwrap();

    let refusal = leaf.upload_bytes(LOGS, &[0; 301]).unwrap_err();
    assert!(matches!(
        refusal,
        LeafError::UploadsFull {
            bytes: 301,
            room: 300,
            waiting: 1
        }
    ));
    assert_eq!(leaf.status().near_limits, [LeafLimit::Uploads]);
    let refusal = leaf.upload_bytes("config/a", b"").unwrap_err();
    assert!(matches!(refusal, LeafError::NotAllowed(_)));
    for path in [folder.path(), &folder.path().join("missing")] {
        assert!(matches!(leaf.upload(LOGS, path), Err(LeafError::Io(..))));
    }
    assert_eq!(copies(folder.path()).len(), 1);

    // The replaced upload gives its room to the new one.
    leaf.upload_bytes(PHOTO, &[0; 1_000]).unwrap();
    assert_eq!(lengths(&leaf), [1_000]);
    assert!(leaf.cancel_upload(PHOTO).unwrap() && !leaf.cancel_upload(PHOTO).unwrap());
    assert!(copies(folder.path()).is_empty() && leaf.status().near_limits.is_empty());
}

#[test]
fn a_lack_of_room_without_waiting_uploads_advises_no_sync() {
    let folder = tempfile::tempdir().unwrap();
    drop(open(folder.path()));
    let leaf = Leaf::options().uploads(1_000).open(&folder).unwrap();

    let message = leaf
        .upload_bytes(PHOTO, &[0; 1_001])
        .unwrap_err()
        .to_string();
    assert!(
        message.contains("free space") && !message.contains("sync"),
        "{message}"
    );
}

#[test]
fn the_report_counts_uploads_and_names_the_limit_of_a_refusal() {
    let folder = tempfile::tempdir().unwrap();
    let leaf = open(folder.path());
    leaf.upload_bytes(PHOTO, b"1").unwrap();

    for (reason, limit) in [
        (UploadRefusal::NameTaken, LeafLimit::Rights),
        (UploadRefusal::DiskFull, LeafLimit::Disk),
        (UploadRefusal::Quota, LeafLimit::Quota),
    ] {
        connect(&leaf);
        answer(&leaf, 0, FileAnswer::Refused(reason));
        assert_eq!(leaf.status().near_limits, [limit]);
    }
}

#[test]
fn a_replaced_part_is_cancelled_unless_its_successor_has_the_same_content() {
    let folder = tempfile::tempdir().unwrap();
    open(folder.path()).upload_bytes(PHOTO, b"1").unwrap();
    let leaf = open(folder.path());
    let refused = FileAnswer::Refused(UploadRefusal::DiskFull);

    leaf.upload_bytes(PHOTO, b"1").unwrap();
    connect(&leaf);
    let file = offered(answer(&leaf, 0, refused));

    leaf.upload_bytes(PHOTO, b"22").unwrap();
    let request = answer(&leaf, 0, FileAnswer::Interrupted);
    assert_eq!(request, Some(FileRequest::Cancel { file }));
    assert_eq!(offered(answer(&leaf, 0, FileAnswer::Saved)).bytes, 2);
    assert_eq!(answer(&leaf, LATER_MS, FileAnswer::Saved), None);
}

#[test]
fn a_running_upload_is_not_replaced_and_is_not_retried_after_its_successor() {
    let folder = tempfile::tempdir().unwrap();
    let leaf = open(folder.path());
    leaf.upload_bytes(PHOTO, b"1").unwrap();
    connect(&leaf);
    answer(&leaf, 0, FileAnswer::Continue { offset: 0 });

    leaf.upload_bytes(PHOTO, b"22").unwrap();
    leaf.upload_bytes(PHOTO, b"333").unwrap();
    assert_eq!(lengths(&leaf), [1, 3]);

    answer(&leaf, 0, FileAnswer::Held);
    assert_eq!(lengths(&leaf), [3]);
}

#[test]
fn held_and_refused_uploads_stay_and_let_others_pass() {
    let folder = tempfile::tempdir().unwrap();
    let leaf = open(folder.path());
    for (key, content) in [(PHOTO, "1"), (LOGS, "22"), ("fleet/{id}/third", "333")] {
        leaf.upload_bytes(key, content.as_bytes()).unwrap();
    }

    connect(&leaf);
    let quota = UploadRefusal::Quota;
    let answers = [
        FileAnswer::Refused(quota),
        FileAnswer::Held,
        FileAnswer::Saved,
    ];
    assert_eq!(
        answers.map(|it| offered(answer(&leaf, 0, it)).bytes),
        [1, 2, 3]
    );
    assert_eq!(answer(&leaf, 0, FileAnswer::Saved), None);
    let shown = Vec::from_iter(leaf.uploads().iter().map(|it| (it.is_held, it.refusal)));
    assert_eq!(shown, [(false, Some(quota)), (true, None)]);

    while answer(&leaf, LATER_MS, FileAnswer::Saved).is_some() {}
    assert!(copies(folder.path()).is_empty());
}

#[test]
fn the_quota_of_the_ticket_pauses_all_uploads_and_keeps_their_order() {
    let folder = tempfile::tempdir().unwrap();
    let leaf = open(folder.path());
    leaf.upload_bytes(PHOTO, b"1").unwrap();
    leaf.upload_bytes(LOGS, b"22").unwrap();

    connect(&leaf);
    answer(&leaf, 0, FileAnswer::Throttled { wait_ms: 900 });
    assert_eq!(answer(&leaf, 899, FileAnswer::Saved), None);
    assert_eq!(leaf.shared.lock().device.uploads.poll_timeout(1), Some(900));
    assert_eq!(offered(answer(&leaf, 900, FileAnswer::Saved)).bytes, 1);
}

#[test]
fn an_old_member_gets_no_offer_and_is_named() {
    let folder = tempfile::tempdir().unwrap();
    let leaf = open(folder.path());
    leaf.upload_bytes(PHOTO, b"1").unwrap();

    let old = MemberCapabilities::default();
    leaf.shared.lock().device.uploads.handle_terms(old);
    assert_eq!(answer(&leaf, LATER_MS, FileAnswer::Saved), None);
    assert_eq!(leaf.uploads()[0].refusal, Some(UploadRefusal::OldMember));

    assert_eq!(receive(&leaf, 0), b"1");
}

#[test]
fn release_0_3_0_skips_the_capabilities_and_announces_none() {
    let terms = ToDevice::Terms(DeviceTerms::default());
    let present = encode_marked(&(&terms, MemberCapabilities { takes_files: true }));
    assert_eq!(decode_marked::<ToDevice>(&present).as_ref(), Some(&terms));

    let released = encode_marked(&terms);
    assert_eq!(
        decode_marked::<(ToDevice, MemberCapabilities)>(&released),
        None
    );
}

#[test]
fn damage_stops_only_its_upload_and_deletes_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let leaf = open(folder.path());
    for key in [PHOTO, LOGS, "fleet/{id}/third"] {
        leaf.upload_bytes(key, &noise(30_000)).unwrap();
    }
    drop(leaf);
    for (path, at) in copies(folder.path()).iter().zip([20, 3, 25_000]) {
        let mut bytes = fs::read(path).unwrap();
        bytes[at] ^= 1;
        fs::write(path, bytes).unwrap();
    }

    let leaf = open(folder.path());
    assert!(leaf.shared.lock().device.uploads.damaged.is_some());
    assert!(receive(&leaf, 0).len() < 25_000);
    assert_eq!(leaf.uploads()[0].refusal, Some(UploadRefusal::Damaged));
    assert_eq!(copies(folder.path()).len(), 3);
}

#[test]
fn a_key_encrypts_the_waiting_copies_and_their_names() {
    let folder = tempfile::tempdir().unwrap();
    let content = b"photo".repeat(5_000);
    open(folder.path()).upload_bytes(PHOTO, &content).unwrap();

    let options = Leaf::options().encryption_key([1; 32]);
    let leaf = options.clone().open(&folder).unwrap();
    leaf.upload_bytes(LOGS, &content).unwrap();
    drop(leaf);
    for path in copies(folder.path()) {
        assert!(!fs::read(path).unwrap().windows(5).any(|it| it == b"photo"));
    }

    let leaf = options.open(&folder).unwrap();
    assert!(receive(&leaf, 0) == content && receive(&leaf, 0) == content);
}

#[test]
fn a_clone_takes_its_uploads_to_its_new_id() {
    let folder = tempfile::tempdir().unwrap();
    drop(open(folder.path()));
    let on = |device| Leaf::options().device(device).open(&folder).unwrap();
    on("one").upload_bytes(PHOTO, b"1").unwrap();
    let original = on("one").id();

    let clone = on("two");
    assert_ne!(clone.id(), original);
    assert_eq!(
        clone.uploads()[0].key,
        format!("fleet/{}/photo", clone.id())
    );
}
