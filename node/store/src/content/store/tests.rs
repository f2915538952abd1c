//! Tests of the contents on a real disk.

use std::fs;

use super::super::tree::{GROUP_BYTES, PAGE_HASHES, TreeShape};
use super::super::{AddContent, ContentReuse, ReadContent};
use super::*;

fn content(bytes: usize) -> Vec<u8> {
    (0..bytes)
        .map(|at| ((at * at) >> 8).to_le_bytes()[0])
        .collect()
}

struct Disk {
    folder: tempfile::TempDir,
    store: Arc<ContentStore>,
}

impl Disk {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let store = Arc::new(
            ContentStore::new(folder.path()).with_cipher(CIPHER.with_borrow(Clone::clone)),
        );
        Self { folder, store }
    }

    /// Starts again, as after a crash: without the state in memory.
    fn restart(&mut self) {
        self.store =
            Arc::new(ContentStore::new(self.folder.path()).with_cipher(self.store.cipher.clone()));
        self.store.clean_uploads();
        self.store.clean_parts();
    }

    fn upload(&self, bytes: &[u8]) -> ContentId {
        let mut new = self.store.receive(None).unwrap();
        bytes
            .chunks(100_000)
            .for_each(|part| new.write(part).unwrap());
        new.finish().unwrap().id()
    }
}

/// Copies a page and groups from one node to another.
fn fetch(from: &StoredContent, to: &StoredContent, groups: std::ops::Range<u64>) {
    let (shape, page) = (from.shape(), TreeShape::page_of(groups.start));
    let pages = [shape.above(page), Some(page)].into_iter().flatten();
    for page in pages {
        to.add_page(page, &from.read_page(page).unwrap()).unwrap();
    }
    let bytes = from.read(groups.clone()).unwrap();
    to.add_groups(groups.start, &bytes).unwrap();
}

#[test]
fn an_upload_is_found_by_its_hash_and_stored_once() {
    let disk = Disk::new();
    let bytes = content(3_000_001);
    let id = disk.upload(&bytes);
    assert_eq!(id.root, *blake3::hash(&bytes).as_bytes());
    assert_eq!(disk.upload(&bytes), id);
    let stored = disk.store.find(id).unwrap().unwrap();
    assert!(stored.has_all());
    let groups = id.shape().groups();
    assert_eq!(stored.read(0..groups).unwrap(), bytes);
    let file = fs::metadata(disk.store.paths(id).whole).unwrap();
    assert_eq!(
        file.len(),
        Piece::end(id.shape()).stored_at(disk.store.cipher.as_ref())
    );
    let new = fs::read_dir(disk.folder.path().join("content/new"));
    assert_eq!(new.unwrap().count(), 0);
    let other = ContentId { bytes: 7, ..id };
    assert!(disk.store.find(other).unwrap().is_none());
}

#[test]
fn only_flushed_groups_survive_a_crash() {
    let (from, mut to) = (Disk::new(), Disk::new());
    let bytes = content(usize::try_from((PAGE_HASHES + 9) * GROUP_BYTES).unwrap());
    let id = from.upload(&bytes);
    let source = from.store.find(id).unwrap().unwrap();
    let copy = to.store.find_or_create(id).unwrap();
    fetch(&source, &copy, 3..7);
    copy.flush().unwrap();
    fetch(&source, &copy, PAGE_HASHES..PAGE_HASHES + 9);
    drop(copy);
    to.restart();
    let copy = to.store.find(id).unwrap().unwrap();
    assert_eq!(copy.present(), crate::content::GroupRanges::of(3..7));
    assert!(matches!(copy.read(3..8), Err(ReadContent::Missing)));
    fetch(&source, &copy, 0..PAGE_HASHES);
    fetch(&source, &copy, PAGE_HASHES..PAGE_HASHES + 9);
    copy.flush().unwrap();
    drop(copy);
    to.restart();
    let copy = to.store.find(id).unwrap().unwrap();
    assert!(copy.has_all() && !to.store.paths(id).map.exists());
    assert!(copy.read(0..PAGE_HASHES + 9).unwrap() == bytes);
}

#[test]
fn a_part_without_a_map_counts_as_empty_and_is_removed() {
    let mut disk = Disk::new();
    let id = ContentId {
        root: [7; 32],
        bytes: 1 << 40,
    };
    drop(disk.store.find_or_create(id).unwrap());
    let part = disk.store.paths(id).part;
    assert!(part.exists());
    disk.restart();
    assert!(!part.exists() && disk.store.find(id).unwrap().is_none());
}

#[test]
fn wrong_bytes_of_a_peer_are_refused_and_those_before_them_kept() {
    let (from, to) = (Disk::new(), Disk::new());
    let id = from.upload(&content(200_000));
    let source = from.store.find(id).unwrap().unwrap();
    let copy = to.store.find_or_create(id).unwrap();
    let top = id.shape().top();
    let mut page = source.read_page(top).unwrap();
    page[40] ^= 1;
    assert!(matches!(copy.add_page(top, &page), Err(AddContent::Wrong)));
    page[40] ^= 1;
    assert!(matches!(
        copy.add_page(top, &page[32..]),
        Err(AddContent::Wrong)
    ));
    copy.add_page(top, &page).unwrap();
    let mut bytes = source.read(0..4).unwrap();
    bytes[2 * usize::try_from(GROUP_BYTES).unwrap()] ^= 1;
    assert!(matches!(copy.add_groups(0, &bytes), Err(AddContent::Wrong)));
    assert_eq!(copy.present(), crate::content::GroupRanges::of(0..2));
}

#[test]
fn a_group_that_the_disk_has_damaged_is_fetched_again() {
    let (from, mut to) = (Disk::new(), Disk::new());
    let bytes = content(300_000);
    let id = from.upload(&bytes);
    assert_eq!(to.upload(&bytes), id);
    let path = to.store.paths(id).whole;
    let mut file = fs::read(&path).unwrap();
    file[100_000] ^= 1;
    fs::write(&path, file).unwrap();
    let copy = to.store.find(id).unwrap().unwrap();
    let groups = id.shape().groups();
    assert!(matches!(copy.read(0..groups), Err(ReadContent::Damaged)));
    assert!(matches!(copy.read(0..groups), Err(ReadContent::Missing)));
    drop(copy);
    to.restart();
    let copy = to.store.find(id).unwrap().unwrap();
    assert_eq!(copy.present().count(), groups - 1);
    fetch(&from.store.find(id).unwrap().unwrap(), &copy, 6..7);
    copy.flush().unwrap();
    assert!(path.exists() && copy.read(0..groups).unwrap() == bytes);
    assert!(to.store.follow_damaged().borrow().is_empty());
}

#[test]
fn a_verification_finds_all_damage_and_reports_it() {
    let mut disk = Disk::new();
    let id = disk.upload(&content(5_000_000));
    let path = disk.store.paths(id).whole;
    let mut file = fs::read(&path).unwrap();
    file[100] ^= 1;
    file[4_900_000] ^= 1;
    fs::write(&path, file).unwrap();
    let (stored, groups) = (disk.store.find(id).unwrap().unwrap(), id.shape().groups());
    assert!(stored.verify(0..groups).is_err());
    assert_eq!(stored.progress().borrow().groups, groups - 2);
    for _ in 0..2 {
        assert!(disk.store.follow_damaged().borrow().iter().eq([&id]));
        disk.restart();
    }
}

#[test]
fn the_same_upload_again_replaces_a_damaged_content() {
    let disk = Disk::new();
    let bytes = content(300_000);
    let id = disk.upload(&bytes);
    let path = disk.store.paths(id).whole;
    let mut file = fs::read(&path).unwrap();
    file[100_000] ^= 1;
    fs::write(&path, file).unwrap();
    assert_eq!(disk.upload(&bytes), id);
    let stored = disk.store.find(id).unwrap().unwrap();
    assert!(stored.read(0..id.shape().groups()).unwrap() == bytes);
    assert!(disk.store.follow_damaged().borrow().is_empty());
}

#[test]
fn an_interrupted_upload_continues_after_its_last_flushed_group() {
    let mut disk = Disk::new();
    let bytes = content(1_000_000);
    let mut new = disk.store.receive(Some(b"holiday")).unwrap();
    new.write(&bytes[..700_000]).unwrap();
    let again = disk.store.receive(Some(b"holiday"));
    assert!(matches!(again, Err(StoreContent::Busy)));
    new.pause().unwrap();
    disk.restart();
    assert_eq!(disk.store.received(b"other").unwrap(), 0);
    let received = disk.store.received(b"holiday").unwrap();
    let mut new = disk.store.receive(Some(b"holiday")).unwrap();
    assert_eq!(new.received(), received);
    let begun = usize::try_from(new.received()).unwrap();
    assert_eq!(begun, 700_000 / (16 << 10) * (16 << 10));
    new.write(&bytes[begun..]).unwrap();
    let id = new.finish().unwrap().id();
    assert_eq!(id.root, *blake3::hash(&bytes).as_bytes());
    let new = disk.store.receive(Some(b"holiday")).unwrap();
    assert_eq!(new.received(), 0);
}

#[test]
fn a_content_stays_while_it_is_pinned_or_read() {
    let disk = Disk::new();
    let mut new = disk.store.receive(None).unwrap();
    new.write(&content(200_000)).unwrap();
    let pinned = new.finish().unwrap();
    let id = pinned.id();
    let first = id.root[0];
    let is_whole = true;
    assert_eq!(disk.store.list(first), [ListedContent { id, is_whole }]);
    assert!(disk.store.used_at(ListedContent { id, is_whole }).is_some());
    let remove = || {
        disk.store.expect_removal(id);
        disk.store.remove(id).unwrap()
    };
    assert!(!remove());
    let again = disk.store.pin(id);
    drop(pinned);
    assert!(!remove());
    drop(again);
    let reader = disk.store.find(id).unwrap().unwrap();
    assert!(!remove());
    drop(reader);
    // A file was written since the references were read.
    disk.store.expect_removal(id);
    drop(disk.store.pin(id));
    assert!(!disk.store.remove(id).unwrap());
    assert!(disk.store.has_whole(id) && remove());
    assert_eq!(disk.store.list(first), []);
    assert!(disk.store.find(id).unwrap().is_none());
}

#[test]
fn a_file_of_the_user_is_copied_into_the_store_and_from_it() {
    let disk = Disk::new();
    let bytes = content(9_000_000);
    let path = disk.folder.path().join("film");
    fs::write(&path, &bytes).unwrap();
    let file = fs::File::open(&path).unwrap();
    let mut new = disk.store.receive(None).unwrap();
    new.write(&bytes[..10]).unwrap();
    assert!(new.copy_all(&file, |_| true).unwrap());
    let id = new.finish().unwrap().id();
    let whole = [&bytes[..10], &bytes].concat();
    assert_eq!(id.root, *blake3::hash(&whole).as_bytes());
    let copy = fs::File::create(&path).unwrap();
    let stored = disk.store.find(id).unwrap().unwrap();
    for groups in [0..7, 7..id.shape().groups()] {
        stored.copy_to(&copy, groups).unwrap();
    }
    assert!(fs::read(&path).unwrap() == whole);
}

#[test]
fn a_duplicate_upload_flushes_the_bytes_of_a_running_download() {
    let (from, mut to, bytes) = (Disk::new(), Disk::new(), content(50_000));
    let id = from.upload(&bytes);
    let source = from.store.find(id).unwrap().unwrap();
    let fetched = to.store.find_or_create(id).unwrap();
    fetch(&source, &fetched, 0..id.shape().groups());
    to.upload(&bytes);
    to.restart();
    assert!(to.store.has_whole(id));
}

#[test]
#[cfg(unix)]
fn a_duplicate_upload_fails_unless_the_name_of_its_content_is_flushed() {
    let (disk, bytes) = (Disk::new(), content(50_000));
    let id = disk.upload(&bytes);
    let _open = disk.store.find(id).unwrap();
    fs::remove_dir_all(disk.store.paths(id).whole.parent().unwrap()).unwrap();
    let mut new = disk.store.receive(None).unwrap();
    new.write(&bytes).unwrap();
    assert!(matches!(new.finish(), Err(StoreContent::Io(_))));
}

#[test]
fn a_content_is_copied_while_a_flush_renames_its_file() {
    let (from, to) = (Disk::new(), Disk::new());
    let bytes = content(200_000);
    let id = from.upload(&bytes);
    let source = from.store.find(id).unwrap().unwrap();
    let fetched = to.store.find_or_create(id).unwrap();
    fetch(&source, &fetched, 0..id.shape().groups());
    let paths = to.store.paths(id);
    fs::rename(paths.part, paths.whole).unwrap();
    let path = to.folder.path().join("film");
    let copy = fs::File::create(&path).unwrap();
    fetched.copy_to(&copy, 0..id.shape().groups()).unwrap();
    assert!(fs::read(&path).unwrap() == bytes);
}

#[test]
fn a_full_disk_refuses_before_a_byte_is_written() {
    let folder = tempfile::tempdir().unwrap();
    let store = ContentStore {
        measure: |_| Ok(RESERVE_BYTES + 1_000),
        ..ContentStore::new(folder.path())
    };
    assert!(store.check_room(1_000).is_ok());
    match store.check_room(1_001) {
        Err(StoreContent::Full { needed, free }) => assert_eq!((needed, free), (1_001, 1_000)),
        other => panic!("{other:?}"),
    }
}

thread_local! {
    /// The cipher of the disks that a test creates.
    static CIPHER: std::cell::RefCell<Option<Cipher>> = const { std::cell::RefCell::new(None) };
}

#[test]
fn an_upload_with_several_flushes_has_all_its_pages() {
    let (disk, bytes) = (Disk::new(), content(1_000_003).repeat(70));
    let id = disk.upload(&bytes);
    assert_eq!(id.root, *blake3::hash(&bytes).as_bytes());
    disk.store
        .find(id)
        .unwrap()
        .unwrap()
        .verify(0..id.shape().groups())
        .unwrap();
}

#[test]
fn encrypted_contents_behave_like_plain_ones() {
    CIPHER.set(Some(Cipher::new(&[7; 32])));
    an_upload_is_found_by_its_hash_and_stored_once();
    only_flushed_groups_survive_a_crash();
    a_part_without_a_map_counts_as_empty_and_is_removed();
    wrong_bytes_of_a_peer_are_refused_and_those_before_them_kept();
    a_group_that_the_disk_has_damaged_is_fetched_again();
    a_verification_finds_all_damage_and_reports_it();
    the_same_upload_again_replaces_a_damaged_content();
    an_interrupted_upload_continues_after_its_last_flushed_group();
    a_file_of_the_user_is_copied_into_the_store_and_from_it();
    a_content_is_copied_while_a_flush_renames_its_file();
    an_upload_with_several_flushes_has_all_its_pages();
    CIPHER.set(None);
}

#[test]
fn an_edit_leaves_only_its_groups_and_their_page_to_fetch() {
    // The length, the replaced bytes, the number of new ones, and the groups and pages to fetch.
    for (bytes, replaced, inserted, expected) in [
        (17_000_000, 50_000..50_000, 100, (1, 1)),
        (300_000, 50_000..50_100, 100, (1, 1)),
        (300_000, 0..777, 0, (0, 0)),
        (300_000, 300_000..300_000, 5, (1, 1)),
        (300_000, 0..300_000, 100_000, (7, 0)),
    ] {
        let (from, to, mut bytes) = (Disk::new(), Disk::new(), vec![0; bytes]);
        blake3::Hasher::new().finalize_xof().fill(&mut bytes);
        let earlier = to.store.find(to.upload(&bytes)).unwrap().unwrap();
        bytes.splice(replaced, vec![7; inserted]);
        let source = from.store.find(from.upload(&bytes)).unwrap().unwrap();
        let copy = to.store.find_or_create(source.id()).unwrap();
        let mut reuse = ContentReuse::new(Arc::clone(&copy), Arc::clone(&earlier), 0);
        let fetch = |page| {
            copy.add_page(page, &source.read_page(page).unwrap())
                .unwrap()
        };
        reuse.upper_pages().into_iter().for_each(fetch);
        for page in reuse.open_pages() {
            reuse.add_sums(page, &source.sums(page).unwrap());
        }
        let pages = reuse.search().unwrap();
        pages.iter().copied().for_each(fetch);
        reuse.copy().unwrap();
        // False sums add nothing.
        if bytes.len() < 1 << 20 {
            reuse.add_sums(0, &earlier.sums(0).unwrap());
            reuse.search().unwrap().into_iter().for_each(fetch);
            reuse.copy().unwrap();
        }
        let missing = copy.shape().groups() - copy.present().count();
        assert_eq!((missing, pages.len()), expected);
        assert!(source.sums(u64::MAX).unwrap().is_empty());
    }
}
