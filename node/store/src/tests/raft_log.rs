//! The Raft log of a voter in a journal with a torn or damaged end.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use meshwork_membership::Time;
use meshwork_strong::internals::{last_index, sole_voter};
use meshwork_strong::*;
use meshwork_sync::Key;

use super::damage::copy;
use crate::{OpenStore, Outcome as StoreOutcome, StoreConfig};

fn put(number: u8) -> Request {
    Request::Transact(Transaction {
        then: vec![KeyOp::Put {
            key: Key::parse(&format!("a/{number}")).unwrap(),
            value: b"some value".to_vec(),
            owner: Owner::Nobody,
        }],
        ..Transaction::default()
    })
}

/// Returns the contents of a journal up to the last byte that is not zero.
fn written(path: &Path) -> Vec<u8> {
    let mut bytes = fs::read(path).unwrap();
    let last = bytes.iter().rposition(|byte| *byte != 0);
    bytes.truncate(last.map_or(0, |last| last + 1));
    bytes
}

fn journal(folder: &Path) -> PathBuf {
    let found = fs::read_dir(folder.join("fjall")).unwrap();
    let mut found = found.map(|entry| entry.unwrap().path());
    let is_journal = |path: &PathBuf| path.extension().is_some_and(|end| end == "jnl");
    found.find(is_journal).unwrap()
}

/// The length of the journal and the index of the last entry after each batch.
type Ends = Vec<(usize, u64)>;

/// Runs a single voter that writes some keys to disk, and copies its folder as if the process had
/// been killed.
fn fill(folder: &Path, killed: &Path) -> Ends {
    let (sender, answers) = sync_channel(16);
    let on_outcome = move |outcome| sender.send(outcome).unwrap();
    let (store, committer) = OpenStore::open(folder, StoreConfig::default(), on_outcome).unwrap();
    let mut now = Time::ZERO;
    let mut strong = Strong::open(sole_voter(), store.clone(), now);
    let (mut ends, mut batch) = (Ends::new(), 0);
    let namespace = "a".into();
    let requests = [Request::Create { namespace }];
    let puts = (0..5).map(put);
    for (id, request) in (1..).zip(requests.into_iter().chain(puts)) {
        strong.request(now, id, StrongRequest::Do(request), Duration::from_secs(5));
        loop {
            match strong.poll_output() {
                Some(StrongOutput::Store(stored, changes)) => {
                    batch += 1;
                    committer.submit(batch, changes).unwrap();
                    let outcome = answers.recv().unwrap();
                    assert_eq!(outcome, StoreOutcome::Stored { id: batch });
                    strong.handle_stored(now, stored);
                    ends.push((written(&journal(folder)).len(), last_index(&store).unwrap()));
                }
                Some(StrongOutput::Done(of, done)) => {
                    assert!(of == id && done.is_ok(), "{done:?}");
                    break;
                }
                Some(_) => {}
                None => {
                    now = strong.poll_timeout().unwrap().max(now);
                    strong.handle_timeout(now);
                }
            }
        }
    }
    copy(folder, killed);
    committer.close().unwrap();
    ends
}

/// The state of a log after it was opened.
#[derive(Debug, PartialEq, Eq)]
enum Found {
    /// The log continues after this entry.
    Log(u64),
    /// The node has detected that it may have lost promises of its voter.
    Lost,
}

fn open(folder: &Path) -> Found {
    let opened = OpenStore::open(folder, StoreConfig::default(), |_| {});
    let Ok((store, committer)) = opened else {
        return Found::Lost;
    };
    // The marker makes the whole folder count as a copy, so the voter in it no longer votes.
    let lost = folder.join("fjall").join("lost").exists();
    let found = match last_index(&store) {
        Ok(last) if !lost => Found::Log(last),
        Ok(_) | Err(_) => Found::Lost,
    };
    committer.close().unwrap();
    found
}

/// Opens a store with this journal, and checks that no loss stays undetected. Only the last batch
/// may be missing, because the disk may not have confirmed it.
fn check(killed: &Path, bytes: &[u8], ends: &Ends, what: &str) -> Found {
    let folder = tempfile::tempdir().unwrap();
    copy(killed, folder.path());
    fs::write(journal(folder.path()), bytes).unwrap();
    let found = open(folder.path());
    let (_, least) = ends[ends.len() - 2];
    assert!(
        !matches!(found, Found::Log(last) if last < least),
        "{what}: {found:?} of {ends:?}"
    );
    found
}

#[test]
#[ignore = "long"]
fn a_log_that_is_cut_or_damaged_anywhere_near_its_end_loses_no_more_than_its_last_batch_in_silence()
{
    let (folder, killed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let ends = fill(folder.path(), killed.path());
    let bytes = written(&journal(killed.path()));
    let [(first, _), (last_but_one, before), (end, all)] = ends[ends.len() - 3..] else {
        panic!("{ends:?}");
    };
    assert!(before < all, "the last batch holds an entry: {ends:?}");
    assert_eq!(
        check(killed.path(), &bytes, &ends, "whole"),
        Found::Log(all)
    );
    // A torn end does not keep the voter out of the group.
    for cut in last_but_one..end {
        let what = format!("cut at {cut}");
        let found = check(killed.path(), &bytes[..cut], &ends, &what);
        assert_eq!(found, Found::Log(before), "{what} of {ends:?}");
    }
    for at in first..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1 << (at % 8);
        check(
            killed.path(),
            &damaged,
            &ends,
            &format!("bit {} of byte {at}", at % 8),
        );
    }
}
