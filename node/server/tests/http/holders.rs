//! The members that hold the content of files.

use std::num::NonZeroU32;
use std::time::{Duration, Instant};

use meshwork_crdt::Merges;
use meshwork_node::internals::files::{FileEntry, FileRule};
use meshwork_node::internals::holders::{
    HolderMap, HolderPlan, HolderSeat, OwnCopies, SpaceLimits,
};
use meshwork_node::internals::transfer::{KeepAnswer, KeepWish};
use meshwork_node::setup::{self, SetupOptions};
use meshwork_node::{ByteSize, FileError, NetworkCost, Options, Settings};
use meshwork_sync::{Grant, Key, Level, Prefix, Right};
use serde_json::{Value, json};

use crate::{Home, until};

const BYTES: usize = 1_000_000;
const FILE: &str = "/v1/files/films/a";

fn film() -> Vec<u8> {
    (0..BYTES).map(|at| (at >> 5).to_le_bytes()[0]).collect()
}

fn offer(settings: &mut Settings) {
    settings.room = Some(ByteSize(1 << 30));
}

/// Starts a node with these settings, in the mesh of another node or in a new one.
async fn node(other: Option<&Home>, change: impl FnOnce(&mut Settings)) -> Home {
    let (folder, mut settings) = match other {
        Some(other) => other.admit().await,
        None => {
            let folder = tempfile::tempdir().unwrap();
            let member = setup::found(folder.path(), "home", &SetupOptions::default());
            (folder, member.unwrap().settings)
        }
    };
    change(&mut settings);
    let node = Home::start(folder, settings, Merges::default(), |_| {}).await;
    if other.is_some() {
        assert!(node.mesh.connected().await);
    }
    node
}

impl Home {
    /// Returns the bytes of the film on this node, and the number of other members that have it.
    async fn places(&self) -> [u64; 2] {
        let page = self.read("/v1/files?prefix=films/&places=1").await;
        let places = &page["files"][0]["places"];
        ["here_bytes", "members"].map(|name| places[name].as_u64().unwrap_or_default())
    }

    async fn received_bytes(&self) -> u64 {
        let status = self.read("/v1/status").await;
        status["net"]["bytes_in"].as_u64().unwrap()
    }

    /// Returns the number of files in the folder of contents.
    pub(crate) fn contents(&self) -> usize {
        let folders = std::fs::read_dir(self.folder.path().join("content"));
        let folders = folders.into_iter().flatten().flatten();
        let files = folders.filter_map(|folder| std::fs::read_dir(folder.path()).ok());
        files.map(Iterator::count).sum()
    }
}

#[tokio::test]
async fn a_sync_without_servers_waits_for_the_content() {
    let one = node(None, offer).await;
    let two = node(Some(&one), |it| {
        offer(it);
        it.files_fetch_kib_per_second = NonZeroU32::new(500);
    })
    .await;
    one.put("/v1/keys/notes/a", "tea").await;
    one.mesh.synced(Duration::from_secs(60)).await.unwrap();
    one.put(FILE, film()).await;
    one.mesh.synced(Duration::from_secs(60)).await.unwrap();
    assert_eq!(two.places().await[0], BYTES as u64);
}

#[tokio::test]
async fn two_plain_nodes_protect_a_file() {
    let one = node(None, offer).await;
    let two = node(Some(&one), offer).await;
    one.put(FILE, film()).await;
    let is_copied = async || two.places().await == [BYTES as u64, 1];
    until("the second node does not get the content", is_copied).await;
    let files = async || one.read("/v1/status").await["status"]["files"].clone();
    let is_safe = async || files().await["short"] == 0;
    until("the content still counts as short", is_safe).await;
    one.close().await;
    assert!(two.get(FILE).await.body == film());
    two.close().await;
}

#[tokio::test]
async fn a_node_on_a_metered_network_transfers_only_what_its_user_reads() {
    let server = node(None, offer).await;
    let phone = node(Some(&server), |settings| {
        offer(settings);
        settings.metered = true;
    });
    let phone = phone.await;
    let files = async |node: &Home| node.read("/v1/status").await["status"]["files"].clone();
    let other: Vec<u8> = film().into_iter().rev().collect();
    phone.put(FILE, film()).await;
    server.put("/v1/files/films/b", &other).await;
    for node in [&server, &phone] {
        let is_short = async || files(node).await["short"] == 1;
        until("the node does not try to copy its content", is_short).await;
    }
    let is_known = async || server.get(FILE).await.status == 503;
    until("the key of the file does not arrive", is_known).await;
    assert_eq!(server.places().await, [0, 0]);
    assert_eq!(phone.contents(), 1);
    assert!(phone.get("/v1/files/films/b").await.body == other);

    phone.mesh.set_network_cost(NetworkCost::Unmetered);
    let is_copied = async || server.places().await == [BYTES as u64, 1];
    until("the content stays on the phone", is_copied).await;
    for node in [server, phone] {
        node.close().await;
    }
}

#[tokio::test]
async fn a_node_fetches_no_faster_than_its_limit() {
    let one = node(None, |_| {}).await;
    let limited = |settings: &mut Settings| {
        settings.files_fetch_kib_per_second = NonZeroU32::new(400);
    };
    let two = node(Some(&one), limited).await;
    one.put(FILE, film()).await;
    let is_known = async || two.places().await == [0, 1];
    until("the key of the file does not arrive", is_known).await;
    let begun = Instant::now();
    assert!(two.get(FILE).await.body == film());
    // The last request, of at most 100 KiB, is sent after the time for all others.
    assert!(begun.elapsed() > Duration::from_secs(2));
    for node in [one, two] {
        node.close().await;
    }
}

#[tokio::test]
async fn a_node_that_leaves_hands_its_contents_over() {
    let one = node(None, offer).await;
    let two = node(Some(&one), offer).await;
    let three = node(Some(&one), offer).await;
    one.put(FILE, film()).await;
    let left = one.change("/v1/leave", r#"{"patience_s":60}"#).await;
    assert_eq!(left, json!({"handed_over": true, "files_left": 0}));
    one.http.stop().await;
    let both = async || [two.places().await, three.places().await] == [[BYTES as u64, 1]; 2];
    until("the other nodes do not both have the content", both).await;
    for node in [two, three] {
        node.close().await;
    }
}

#[tokio::test]
async fn a_node_frees_space_once_others_keep_its_contents() {
    let one = node(None, offer).await;
    let two = node(Some(&one), offer).await;
    let no_cache = |settings: &mut Settings| settings.files_cache = Some(ByteSize(0));
    let writer = node(Some(&one), no_cache).await;
    writer.put(FILE, film()).await;
    let is_freed = async || writer.places().await == [0, 2];
    until("the writer does not free its space", is_freed).await;
    assert!(writer.get(FILE).await.body == film());
    for node in [one, two, writer] {
        node.close().await;
    }
}

#[tokio::test]
async fn content_without_a_file_is_deleted() {
    let one = node(None, offer).await;
    one.put("/v1/namespaces/films", r#"{"history_ms":0}"#).await;
    one.put(FILE, film()).await;
    one.put("/v1/files/films/b", film()).await;
    one.delete(FILE).await;
    assert_eq!(one.contents(), 1);
    // Each node looks after all its contents when members join.
    let two = node(Some(&one), offer).await;
    let is_copied = async || two.places().await == [BYTES as u64, 1];
    until("the second node does not get the content", is_copied).await;
    one.delete("/v1/files/films/b").await;
    let three = node(Some(&one), offer).await;
    let is_gone = async || one.contents() + two.contents() == 0;
    until("the content stays", is_gone).await;
    for node in [one, two, three] {
        node.close().await;
    }
}

#[tokio::test]
async fn a_purge_deletes_the_contents_that_no_other_version_needs_on_all_holders() {
    let one = node(None, offer).await;
    let two = node(Some(&one), offer).await;
    for (file, byte) in [("/v1/files/films/b", 1), (FILE, 1), (FILE, 2), (FILE, 3)] {
        one.put(file, vec![byte; BYTES]).await;
        // Only a current version gets a second copy.
        one.mesh.synced(Duration::from_secs(60)).await.unwrap();
    }
    one.delete("/v1/files/films/b").await;
    one.mesh.synced(Duration::from_secs(60)).await.unwrap();
    until("the contents are not copied", async || two.contents() == 3).await;
    one.delete("/v1/versions/films/a").await;
    until("the content stays", async || {
        [one.contents(), two.contents()] == [2, 2]
    })
    .await;
    assert!(two.get(FILE).await.body == vec![3; BYTES]);

    // The copy of another member is enough for a restore.
    std::fs::remove_dir_all(one.folder.path().join("content")).unwrap();
    one.change("/v1/undelete/films/b", "").await;
    assert!(one.get("/v1/files/films/b").await.body == vec![1; BYTES]);
}

#[tokio::test]
async fn a_node_can_store_all_files_of_a_namespace() {
    let one = node(None, |_| {}).await;
    let two = node(Some(&one), |_| {}).await;
    one.put(FILE, film()).await;
    two.put("/v1/kept/films?files=1", "").await;
    let kept = |files: bool| json!([{"namespace": "films", "missing": 0, "files": files}]);
    let has_all = async || two.read("/v1/kept").await["kept"] == kept(true);
    until("the files do not arrive", has_all).await;
    assert_eq!(two.places().await, [BYTES as u64, 1]);
    let more: Vec<u8> = film().into_iter().rev().collect();
    one.put("/v1/files/films/b", &more).await;
    until("a new file does not arrive", async || two.contents() == 2).await;
    assert_eq!(
        two.delete("/v1/kept/films").await,
        json!({"was_kept": true})
    );
    assert_eq!(two.read("/v1/kept").await, json!({"kept": []}));
    for node in [one, two] {
        node.close().await;
    }
}

/// Starts a member that may write only the films.
async fn limited_member(host: &Home) -> Home {
    let grant = Grant {
        right: Right::Write,
        within: Some(Prefix::parse("films/").unwrap()),
    };
    let minute = Duration::from_secs(60);
    let ticket = host.mesh.invite_limited(minute, vec![grant]).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let joined = setup::join(folder.path(), &ticket, &SetupOptions::default(), minute).await;
    let settings = joined.unwrap().settings;
    let limited = Home::start(folder, settings, Merges::default(), |_| {}).await;
    assert!(limited.mesh.connected().await);
    limited
}

#[tokio::test]
#[ignore = "long"]
async fn a_limited_member_gets_only_the_contents_of_its_files() {
    let host = node(None, offer).await;
    let limited = limited_member(&host).await;
    host.put("/v1/files/private/a", film()).await;
    let entry = |node: &Home, key| {
        FileEntry::new(
            node.mesh.clone(),
            Key::parse(key).unwrap(),
            Options::default(),
        )
    };
    let found = entry(&host, "private/a").read().await.unwrap().unwrap();
    let fetch = async |key| {
        let reader = entry(&limited, key).open_new(found.latest()).await?;
        reader.fetch(|_| ()).await
    };
    for key in ["private/a", "films/a"] {
        assert_eq!(fetch(key).await, Err(FileError::Unreachable), "{key}");
    }
    // The references show the right, even if the member names another file.
    host.put(FILE, film()).await;
    assert_eq!(fetch("films/b").await, Ok(()));
}

#[tokio::test]
#[ignore = "long"]
async fn a_limited_member_needs_more_than_the_hash_of_a_content() {
    let host = node(None, offer).await;
    let limited = limited_member(&host).await;
    host.put("/v1/files/private/a", film()).await;
    let entry = |node: &Home, key, level| {
        FileEntry::new(
            node.mesh.clone(),
            Key::parse(key).unwrap(),
            Options::level(level),
        )
    };
    let found = entry(&host, "private/a", Level::Any)
        .read()
        .await
        .unwrap()
        .unwrap();
    let copy = async |key, level| {
        let own = entry(&limited, key, level);
        own.write(own.copy_of(found.latest()), FileRule::None)
            .await
            .is_ok()
    };
    until("the value is refused", async || {
        copy("films/a", Level::Any).await
    })
    .await;
    until("the value does not arrive", async || {
        host.get("/v1/keys/films/a").await.status == 200
    })
    .await;
    assert!(!copy("films/b", Level::Quorum).await);
    for node in [&limited, &host] {
        assert_eq!(node.get(FILE).await.refusal(), "503 content_unreachable");
    }
    // This value names the host as its writer.
    let key = Key::parse("films/forged").unwrap();
    let put = meshwork_crdt::Op::Put(found.latest().encode(&key));
    let forge = move |draft: &mut meshwork_crdt::Draft<'_>| draft.apply(&put).map(drop);
    let options = Options::level(Level::Quorum);
    _ = limited
        .mesh
        .change_until(&key, forge, Default::default(), options)
        .await
        .unwrap();
    for node in [&limited, &host] {
        assert_eq!(
            node.get("/v1/files/films/forged").await.refusal(),
            "503 content_unreachable"
        );
    }
    // A member with the same content may store and copy it.
    limited.put("/v1/files/films/c?level=quorum", film()).await;
    assert!(copy("films/b", Level::Quorum).await);
    limited.close().await;
    assert!(host.get("/v1/files/films/b").await.body == film());
    host.close().await;
}

#[tokio::test]
async fn a_limited_member_stores_long_files() {
    let host = node(None, offer).await;
    let limited = limited_member(&host).await;
    let put = async || limited.send("PUT", FILE, film()).await.status == 200;
    until("the limited member cannot store the file", put).await;
    let is_copied = async || host.places().await[0] == BYTES as u64;
    until("the host does not get the content", is_copied).await;
    limited.close().await;
    assert!(host.get(FILE).await.body == film());
    host.close().await;
}

#[tokio::test]
async fn a_namespace_has_its_own_number_of_copies() {
    let home = node(None, |_| {}).await;
    let path = "/v1/namespaces/films";
    let set = home.put(path, r#"{"file_copies":3}"#).await;
    assert_eq!(set["file_copies"], 3);
    let usual = home.put(path, r#"{"file_copies":null}"#).await;
    assert_eq!(usual["file_copies"], Value::Null);
    let put = format!("PUT {path}");
    home.refuses(&[
        (&*put, r#"{"file_copies":0}"#, "400 bad_copies"),
        (&*put, r#"{"file_copies":9}"#, "400 bad_copies"),
    ])
    .await;
    home.close().await;
}

#[tokio::test]
async fn a_listing_fetches_no_short_contents() {
    let server = node(None, |_| {}).await;
    let laptop = node(Some(&server), |it| it.weight = 0).await;
    for name in 0..70 {
        server
            .put(&format!("{FILE}{name}"), vec![name; 40_000])
            .await;
    }
    let list = async |node: &Home| node.read("/v1/files?prefix=films/&places=1").await;
    let is_equal = async || list(&laptop).await == list(&server).await;
    until("the listings differ", is_equal).await;
    assert!(laptop.received_bytes().await < 400_000);
    tokio::join!(server.close(), laptop.close());
}

#[tokio::test]
async fn only_differences_travel_and_misleading_sums_do_no_harm() {
    let one = node(None, |_| {}).await;
    let two = node(Some(&one), |_| {}).await;
    // Both nodes run on this thread, so their link does not count as local any more.
    tokio::spawn(async {
        loop {
            std::thread::sleep(Duration::from_millis(4));
            tokio::task::yield_now().await;
        }
    });
    let mut noise = vec![0; BYTES];
    blake3::Hasher::new().finalize_xof().fill(&mut noise);
    // The Thue-Morse sequence and its complement have the same sum, so the sums of the last
    // version wrongly report no difference.
    for (inserted, parity, most) in [(0, 0, 2 * BYTES), (100, 0, 100_000), (100, 1, 100_000)] {
        let group = (0..1_u32 << 14).map(|at| u8::from(at.count_ones() % 2 == parity));
        let version = [group.collect(), vec![7; inserted], noise.clone()].concat();
        let before = two.received_bytes().await;
        one.put(FILE, &version).await;
        let is_equal = async || two.get(FILE).await.body == version;
        until("the version does not arrive", is_equal).await;
        assert!(two.received_bytes().await - before < most as u64);
    }
    tokio::join!(one.close(), two.close());
}

#[test]
fn an_earlier_version_needs_room_like_any_content() {
    let member = meshwork_membership::NodeId::from_bytes([1; 32]);
    let (mut plan, bytes) = (HolderPlan::new(member), 100_000);
    let [earlier, other] =
        [[1; 32], [2; 32]].map(|root| meshwork_store::content::ContentId { root, bytes });
    assert!(!plan.reserve(earlier));
    plan.set_map(HolderMap::new([HolderSeat {
        id: member,
        seat: meshwork_dht::Seat::new("", 1),
        is_away: false,
        is_full: false,
    }]));
    plan.ledger.set_limits(SpaceLimits {
        room_bytes: bytes,
        cache_bytes: 0,
        disk_bytes: u64::MAX,
    });
    assert!(plan.reserve(earlier));
    let answer = plan.answer(member, (other, OwnCopies::default()), KeepWish::Take);
    assert_eq!(answer, KeepAnswer::Lacks);
}
