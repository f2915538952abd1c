//! A leaf without a network: its store, its limits, and copies of its folder.

use std::fs;
use std::path::Path;

use meshwork_sync::{Grant, Right};

use crate::channel::Handshake;
use crate::frames::used_bytes;
use crate::store::LOG;
use crate::*;

fn ticket() -> String {
    let grants = [(Right::Write, "fleet/{id}/"), (Right::Read, "config/")];
    let grants = grants
        .map(|(right, it)| Grant {
            right,
            within: it.parse().ok(),
        })
        .into();
    LeafTicket {
        grants,
        ..LeafTicket::default()
    }
    .to_string()
}

pub(crate) fn open(folder: &Path) -> Leaf {
    Leaf::open_or_join(folder, format!("\u{feff}{}\r\n", ticket())).unwrap()
}

fn frames_of(path: &Path) -> Vec<u8> {
    let file = fs::read(path).unwrap();
    file[..used_bytes(&file)].into()
}

/// Returns the file of a leaf after each of three additions.
fn three_changes(folder: &Path) -> [Vec<u8>; 3] {
    let leaf = open(folder);
    [(); 3].map(|()| {
        leaf.own().counter("n").add(1).unwrap();
        frames_of(&folder.join(LOG))
    })
}

#[test]
fn a_power_cut_at_any_byte_keeps_the_finished_writes() {
    let folder = tempfile::tempdir().unwrap();
    let [_, before, after] = three_changes(folder.path());
    for cut in before.len()..after.len() {
        // The file is short, or the disk has stored its length and only one end of the frame.
        let mut torn = [after[..cut].to_vec(), after.clone(), after.clone()];
        torn[1][cut..].fill(0xff);
        torn[2][before.len()..=cut].fill(0);
        torn[1 + cut % 2].resize(64 << 10, 0);
        fs::write(folder.path().join(LOG), &torn[cut % 3]).unwrap();
        fs::write(
            folder.path().join("leaf.log.new"),
            &after[..cut - before.len()],
        )
        .unwrap();
        open(folder.path()).own().counter("n").add(10).unwrap();
        let leaf = open(folder.path());
        assert_eq!(
            (
                leaf.own().counter("n").get().unwrap(),
                leaf.status().damaged
            ),
            (12, None)
        );
    }
}

#[test]
fn writes_change_one_block_and_outlast_a_torn_successor() {
    let plain = ("leaf.readings/00-000000000000.plain", Leaf::options());
    let sealed = (
        "leaf.readings/00-000000000000.sealed",
        Leaf::options().encryption_key([1; 32]),
    );
    for (segment, options) in [plain, sealed] {
        let folder = tempfile::tempdir().unwrap();
        let paths = [LOG, segment].map(|it| folder.path().join(it));
        let write = |count: u64| {
            let leaf = options.clone().open_or_join(&folder, ticket()).unwrap();
            let status = leaf.status();
            let found = (
                status.waiting as u64,
                status.readings_waiting,
                status.damaged,
            );
            assert_eq!(found, (count, count, None));
            leaf.own().counter("n").add(1).unwrap();
            leaf.log("fleet/{id}/air").append("x".repeat(99)).unwrap();
            paths.each_ref().map(|it| fs::read(it).unwrap())
        };
        let mut before = write(0);
        for count in 1..40 {
            let after = write(count);
            let blocks = before[0].chunks(4096).zip(after[0].chunks(4096));
            assert_eq!(blocks.filter(|it| it.0 != it.1).count(), 1);
            for ((path, before), mut torn) in paths.iter().zip(before).zip(after) {
                assert_eq!((before.len(), torn.len()), (64 << 10, 64 << 10));
                torn[used_bytes(&before) + usize::try_from(count).unwrap()..].fill(0);
                fs::write(path, torn).unwrap();
            }
            before = write(count);
        }
    }
}

#[test]
fn lists_maps_and_flags_take_typed_values() {
    let folder = tempfile::tempdir().unwrap();
    let leaf = LeafOptions::new().open_or_join(&folder, ticket()).unwrap();
    let till = leaf.own().map("till");
    let sales = till.list("sales");
    assert!(sales.is_empty().unwrap() && !leaf.is_connected());
    sales.push_json((1, 250)).unwrap();
    sales.push("[2, 90]").unwrap();
    assert_eq!(sales.len().unwrap(), 2);
    assert_eq!(sales.get_json::<(u8, u8)>().unwrap(), [(1, 250), (2, 90)]);
    assert!(matches!(sales.get_json::<u8>(), Err(LeafError::Json(_))));
    till.insert("cash", 340).unwrap();
    assert_eq!(till.get("cash").unwrap(), Some(340));
    assert!(till.list("cash").len().is_err());
    for is_on in [true, false] {
        till.flag("open").set(is_on).unwrap();
        assert_eq!(till.flag("open").get().unwrap(), is_on);
    }
}

#[test]
fn damage_is_set_aside_and_named() {
    let folder = tempfile::tempdir().unwrap();
    let [first, _, mut bytes] = three_changes(folder.path());
    bytes[first.len() + 30] ^= 1;
    fs::write(folder.path().join(LOG), &bytes).unwrap();
    let status = open(folder.path()).status();
    assert_eq!(
        (status.waiting, &fs::read(status.damaged.unwrap()).unwrap()),
        (2, &bytes)
    );
    assert_eq!(open(folder.path()).own().counter("n").get().unwrap(), 3);
    bytes[40] ^= 1;
    fs::write(folder.path().join(LOG), &bytes).unwrap();
    assert!(matches!(
        Leaf::open(folder.path()),
        Err(LeafError::Unreadable(_))
    ));
    assert_eq!(open(folder.path()).refused().len(), 2);
    for (file, opens) in [
        (&[0; 999][..], true),
        (b"", true),
        (b"meshwork leaf 3\n", false),
    ] {
        fs::write(folder.path().join(LOG), file).unwrap();
        assert_eq!(Leaf::open_or_join(&folder, ticket()).is_ok(), opens);
    }
}

#[test]
fn a_file_gets_its_second_number_only_with_a_blocked_change() {
    let folder = tempfile::tempdir().unwrap();
    open(folder.path()).own().counter("n").add(1).unwrap();
    let number = || fs::read(folder.path().join(LOG)).unwrap()[14];
    assert_eq!(number(), b'1');

    let mut store = crate::store::Store::lock(folder.path(), None).unwrap();
    let setup = meshwork_leaf_core::ReplicaSetup {
        run: [1; 16],
        merges: meshwork_crdt::Merges::default(),
        queue_bytes_max: 1 << 20,
        identify: crate::channel::identify,
    };
    store
        .load(&mut meshwork_leaf_core::Replica::open(setup, []))
        .unwrap();
    let blocked = meshwork_leaf_core::Record::Blocked(1, meshwork_leaf_core::Refusal::KeyQuota);
    store.append(&[blocked]).unwrap();
    drop(store);

    assert_eq!(number(), b'2');
    assert_eq!(open(folder.path()).own().counter("n").get().unwrap(), 1);
}

#[test]
fn refused_calls_change_nothing_and_snapshots_keep_the_queue() {
    let folder = tempfile::tempdir().unwrap();
    let leaf = Leaf::options()
        .queue_bytes(500_000)
        .open_or_join(&folder, ticket())
        .unwrap();
    assert!(matches!(Leaf::open(&folder), Err(LeafError::InUse(_))));
    assert!(matches!(
        leaf.put("config/a", 1),
        Err(LeafError::NotAllowed(_))
    ));
    assert!(matches!(
        leaf.get::<u8>("fleet/other/a"),
        Err(LeafError::NotAllowed(_))
    ));
    assert!(matches!(
        leaf.own().put("a", "x".repeat(300_000)),
        Err(LeafError::TooLarge)
    ));
    let list = leaf.own().map("a").list("b");
    let written = (0..)
        .take_while(|_| list.push([b'x'; 10_000]).is_ok())
        .count();
    assert!(written == 24 && matches!(list.push([0; 10_000]), Err(LeafError::QueueFull)));
    drop(leaf);
    assert!(matches!(list.push("x"), Err(LeafError::Closed)));
    assert_eq!(
        open(folder.path())
            .own()
            .map("a")
            .list("b")
            .get()
            .unwrap()
            .len(),
        24
    );
}

#[test]
fn a_copy_becomes_another_leaf_and_a_moved_folder_does_not() {
    let root = tempfile::tempdir().unwrap();
    let [first, copy, moved] = ["a", "b", "c"].map(|it| root.path().join(it));
    let [.., bytes] = three_changes(&first);
    let id = open(&first).id();
    fs::create_dir(&copy).unwrap();
    fs::write(copy.join(LOG), bytes).unwrap();
    let clone = open(&copy);
    assert!(clone.id() != id && clone.refused().len() == 3 && clone.keys("").unwrap().is_empty());
    fs::rename(first, &moved).unwrap();
    let on = |device| Leaf::options().device(device).open(&moved).unwrap().id() == id;
    assert_eq!(["one", "one", "two"].map(on), [true, true, false]);
}

#[test]
fn an_encrypted_file_hides_its_data_and_tells_a_wrong_key_from_damage() {
    let folder = tempfile::tempdir().unwrap();
    let file = || frames_of(&folder.path().join(LOG));
    let has_mark = || file().windows(6).any(|it| it == b"marked");
    let with = |key| Leaf::options().encryption_key([key; 32]).open(&folder);
    open(folder.path())
        .own()
        .register("a")
        .put("marked")
        .unwrap();
    assert!(has_mark());
    with(1)
        .unwrap()
        .own()
        .register("marked")
        .put("marked")
        .unwrap();
    assert!(!has_mark());
    let before = file();
    for opened in [with(2), Leaf::open_or_join(&folder, ticket())] {
        assert!(matches!(opened, Err(LeafError::WrongKey(_))));
    }
    assert_eq!(file(), before);
    with(1).unwrap().own().counter("n").add(1).unwrap();
    let mut damaged = file();
    damaged[before.len() - 1] ^= 1;
    fs::write(folder.path().join(LOG), damaged).unwrap();
    let leaf = with(1).unwrap();
    assert!(leaf.status().damaged.is_some());
    assert_eq!(
        leaf.own().register("a").latest().unwrap().unwrap(),
        b"marked"
    );
    assert_eq!(leaf.own().counter("n").get().unwrap(), 1);
}

#[test]
fn a_leaf_of_an_earlier_release_gets_no_packed_messages() {
    let (mut channel, _) = Handshake::answer(&Handshake::begin().unwrap().1).unwrap();
    let hello = meshwork_leaf_core::decode(&[0; 64]).unwrap();
    let mut proof = channel.prove_leaf(&[1; 32], &hello, Default::default());
    assert!(channel.check_leaf(&proof).unwrap().2.is_some() && channel.peer_unpacks);
    let greeting = meshwork_leaf_core::encode(&meshwork_leaf_core::Greeting::default());
    proof.truncate(proof.len() - greeting.len());
    assert!(channel.check_leaf(&proof).unwrap().2.is_none() && channel.peer_unpacks);
    proof.pop();
    assert!(channel.check_leaf(&proof).is_some() && !channel.peer_unpacks);
}
