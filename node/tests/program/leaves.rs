//! Leaves with real stores and connections, tickets with many uses, and mirrors of prefixes.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;
use std::{fs, thread};

use meshwork_crdt::{ActorSeed, Text};
use meshwork_leaf::{Denial, Kind, Leaf, LeafError, LeafTicket, Op, Refusal};
use serde_json::json;
use tempfile::{TempDir, tempdir};

use crate::site::{PATIENCE, Site, copy_folder, eventually, within};

const RIGHTS: [&str; 6] = [
    "--write",
    "fleet/{id}/",
    "--write",
    "shared/",
    "--read",
    "config/",
];

pub(crate) fn invite(site: &Site, more: &[&str]) -> String {
    site.ok(&[&["invite", "--leaf"][..], &RIGHTS, more].concat())
        .trim()
        .to_owned()
}

pub(crate) fn joined(ticket: &str) -> (Leaf, TempDir) {
    let folder = tempdir().unwrap();
    let leaf = Leaf::open_or_join(&folder, ticket).unwrap();
    leaf.sync(PATIENCE).unwrap();
    (leaf, folder)
}

/// Opens a leaf again. A process that another test starts may hold its lock for a moment.
pub(crate) fn reopen(folder: &TempDir, options: &meshwork_leaf::LeafOptions) -> Leaf {
    eventually("the folder is free", || options.clone().open(folder).ok())
}

pub(crate) fn online(folder: &TempDir) -> Leaf {
    reopen(folder, &Leaf::options())
}

pub(crate) fn offline(folder: &TempDir) -> Leaf {
    reopen(folder, &Leaf::options().address("no address"))
}

pub(crate) fn denial(leaf: &Leaf) -> Denial {
    eventually("the leaf is denied", || {
        if let Err(LeafError::Denied(it)) = leaf.sync(PATIENCE) {
            Some(it)
        } else {
            None
        }
    })
}

fn value(site: &Site, key: &str) -> String {
    site.ok(&["get", key]).trim().to_owned()
}

fn operations_of_all_kinds(one: &Leaf) -> Vec<Op> {
    let mut text = Text::open(
        &Default::default(),
        &Default::default(),
        ActorSeed::new(one.replica(), 1),
    );
    text.splice(0, 0, "Hello").unwrap();
    let a = || b"a".to_vec();
    vec![
        Op::Chunk(text.commit().unwrap()),
        Op::Enable,
        Op::Add(1),
        Op::Put(vec![1; 200_000]),
        Op::Insert(a()),
        Op::Switch(true),
        Op::Increase(1),
        Op::Max(1),
        Op::Min(1),
        Op::Gather(a()),
        Op::Admit(a()),
        Op::PutFenced {
            token: 1,
            value: a(),
        },
        Op::Deposit(1),
        Op::InsertAfter {
            after: None,
            value: a(),
        },
        Op::Merge {
            tag: 1,
            payload: a(),
        },
        Op::Field {
            name: a(),
            kind: Kind::Counter,
            op: Op::Add(1).into(),
        },
    ]
}

#[test]
fn values_of_all_kinds_go_both_ways_and_an_idle_leaf_writes_nothing() {
    let site = Site::founded("hub");
    let ticket = invite(&site, &["--uses", "2", "--expires", "365d"]);
    let [(one, folder), (two, _folder)] = [(); 2].map(|()| joined(&ticket));
    let mut settings = two.watch("config/");
    for text in ["eco".to_owned(), "long ".repeat(20_000)] {
        site.ok(&["put", "config/mode", &text]);
        assert_eq!(
            settings.next_timeout(PATIENCE).unwrap().get().unwrap(),
            Some(text)
        );
    }
    for (number, operation) in operations_of_all_kinds(&one).into_iter().enumerate() {
        let key = format!("shared/{number}");
        one.apply(&key, [operation]).unwrap();
        eventually(&key, || {
            (two.object(&key).unwrap() == one.object(&key).unwrap()).then_some(())
        });
    }
    assert_eq!(value(&site, "shared/0"), "Hello");
    two.keys("shared/")
        .unwrap()
        .iter()
        .for_each(|key| assert!(two.delete(key).is_ok()));
    one.own().put("secret", 1).unwrap();
    [&two, &one, &two]
        .iter()
        .for_each(|it| it.sync(PATIENCE).unwrap());
    assert_eq!(two.keys("").unwrap(), ["config/mode"]);
    eventually("the keys are deleted", || {
        one.keys("shared/").unwrap().is_empty().then_some(())
    });

    drop(one);
    let written = || {
        fs::metadata(folder.path().join("leaf.log"))
            .unwrap()
            .modified()
            .unwrap()
    };
    let before = written();
    online(&folder).sync(PATIENCE).unwrap();
    assert_eq!(written(), before);
}

#[test]
#[ignore = "long"]
fn a_leaf_outlives_the_members_of_its_ticket() {
    let mut first = Site::founded("first");
    let (leaf, folder) = joined(&invite(&first, &[]));
    let [mut second, third] = ["second", "third"].map(|it| Site::joined(it, &first.invite()));
    eventually("the mesh is complete", || {
        [&first, &second, &third]
            .iter()
            .all(|it| {
                it.alive() == 3
                    && it.json(&["status", "--json"])["status"]["partitions_filling"] == 0
            })
            .then_some(())
    });
    let add = |leaf: &Leaf| {
        (0..10).for_each(|_| assert!(leaf.counter("shared/n").add(1).is_ok()));
        leaf.sync(3 * PATIENCE).unwrap();
    };
    leaf.sync(PATIENCE).unwrap();
    first.kill();
    add(&leaf);
    add(&leaf);
    second.kill();
    add(&leaf);
    assert_eq!(
        (leaf.status().held, &*value(&third, "shared/n")),
        (10, "30")
    );
    second.up();
    drop(leaf);
    let leaf = online(&folder);
    within(4 * PATIENCE, "a majority has the changes", || {
        (leaf.status().held == 0).then_some(())
    });
    assert_eq!(value(&second, "shared/n"), "30");
}

#[test]
fn a_restored_store_neither_loses_nor_doubles_changes() {
    let site = Site::founded("hub");
    let (_, folder) = joined(&invite(&site, &[]));
    let work = |amount: i64| {
        let leaf = offline(&folder);
        leaf.counter("shared/n").add(amount).unwrap();
        for letter in ["a", "b"] {
            leaf.list("shared/list")
                .push(format!("{letter}{amount}"))
                .unwrap();
        }
        leaf.put("shared/value", amount).unwrap();
        leaf.id()
    };
    let (id, log) = (work(1), folder.path().join("leaf.log"));
    let backup = fs::read(&log).unwrap();
    for amount in [10, 100, 1_000] {
        fs::write(&log, &backup).unwrap();
        work(amount);
        online(&folder).sync(PATIENCE).unwrap();
    }
    let leaf = online(&folder);
    assert_eq!((leaf.id(), &*value(&site, "shared/n")), (id, "1111"));
    assert!(
        leaf.list("shared/list")
            .get()
            .unwrap()
            .concat()
            .contains("a1000b1000")
    );
    assert_eq!(leaf.register("shared/value").siblings().unwrap().len(), 3);
}

#[test]
fn leaves_return_their_writes_to_a_restored_member() {
    let mut site = Site::founded("hub");
    let ticket = invite(&site, &["--uses", "2"]);
    let leaves = [(); 2].map(|()| joined(&ticket));
    let work = |round: i64| {
        for (leaf, _) in &leaves {
            leaf.counter("shared/n").add(round).unwrap();
            leaf.own().put("value", round).unwrap();
            leaf.own().list("list").push(round.to_string()).unwrap();
            leaf.own().put(&format!("only/{round}"), round).unwrap();
            leaf.own().delete(&format!("only/{}", round - 1)).unwrap();
            leaf.sync(PATIENCE).unwrap();
        }
    };
    work(1);
    site.stop();
    let copy = site.root.path().join("copy");
    copy_folder(&site.folder(), &copy);
    site.up();
    work(2);
    site.stop();
    fs::remove_dir_all(site.folder()).unwrap();
    fs::rename(copy, site.folder()).unwrap();
    site.up();
    for (leaf, _) in &leaves {
        leaf.sync(3 * PATIENCE).unwrap();
        let own = format!("fleet/{}", leaf.id());
        assert_eq!(value(&site, &format!("{own}/value")), "2");
        assert_eq!(
            site.ok(&["ls", &format!("{own}/only/")]).trim(),
            format!("{own}/only/2")
        );
        assert_eq!(leaf.own().list("list").get().unwrap(), ["1", "2"]);
    }
    assert_eq!(value(&site, "shared/n"), "6");
}

#[test]
fn an_offline_update_outlasts_the_loss_of_the_updates_before_it() {
    let mut site = Site::founded("hub");
    let ticket = invite(&site, &["--uses", "2"]);
    let [ann, bob] = [(); 2].map(|()| joined(&ticket).1);
    let update = |leaf: &Leaf, field: &str| leaf.update("shared/job", json!({ field: 1 })).unwrap();
    site.ok(&["put", "shared/job", "{}"]);
    site.stop();
    let copy = site.root.path().join("copy");
    copy_folder(&site.folder(), &copy);
    site.up();
    for (leaf, field) in [(online(&ann), "ann"), (online(&bob), "bob")] {
        leaf.sync(PATIENCE).unwrap();
        update(&leaf, field);
        leaf.sync(PATIENCE).unwrap();
    }
    update(&offline(&bob), "offline");
    site.stop();
    fs::remove_dir_all(site.folder()).unwrap();
    fs::rename(copy, site.folder()).unwrap();
    site.up();
    for folder in [&bob, &ann, &bob] {
        let leaf = online(folder);
        leaf.sync(3 * PATIENCE).unwrap();
        assert_eq!(
            leaf.get("shared/job").unwrap(),
            Some(json!({"ann": 1, "bob": 1, "offline": 1}))
        );
    }
}

#[test]
fn a_leaf_moves_to_a_new_ticket_and_names_a_key_that_is_too_large() {
    let site = Site::founded("hub");
    let (_, folder) = joined(&invite(&site, &[]));
    let ticket = invite(&site, &["--read", "other/"]);
    for field in 0..12 {
        site.ok(&[
            "map",
            "set",
            "other/large",
            &field.to_string(),
            &"x".repeat(100_000),
        ]);
    }
    let leaf = eventually("the folder is free", || {
        Leaf::open_or_join(&folder, &ticket).ok()
    });
    assert!(matches!(leaf.sync(PATIENCE), Err(LeafError::Oversized(key)) if key == "other/large"));
    site.ok(&["del", "other/large"]);
    leaf.sync(PATIENCE).unwrap();
}

#[test]
fn a_change_over_a_quota_waits_and_lets_others_pass() {
    let site = Site::founded("hub");
    site.ok(&["quota", "set", "shared/", "--keys", "1"]);
    let (leaf, _folder) = joined(&invite(&site, &[]));
    leaf.put("shared/first", 1).unwrap();
    leaf.sync(PATIENCE).unwrap();

    leaf.put("shared/second", 2).unwrap();
    leaf.own().put("state", 3).unwrap();
    let synced = leaf.sync(PATIENCE);
    assert!(matches!(synced, Err(LeafError::Blocked(Refusal::KeyQuota))));
    assert_eq!((leaf.status().waiting, leaf.refused().len()), (1, 0));

    site.ok(&["del", "shared/first"]);
    eventually("the change arrives by itself", || {
        (leaf.status().waiting == 0).then_some(())
    });
    assert_eq!(value(&site, "shared/second"), "2");
}

#[test]
fn a_clone_without_any_local_sign_becomes_a_new_leaf() {
    let site = Site::founded("hub");
    let (_, image) = joined(&invite(&site, &["--uses", "2"]));
    let folders = [(); 2].map(|()| tempdir().unwrap());
    for folder in &folders {
        fs::copy(
            image.path().join("leaf.log"),
            folder.path().join("leaf.log"),
        )
        .unwrap();
    }
    drop(image);
    let leaves = folders.each_ref().map(online);
    for leaf in leaves.iter().cycle().take(4) {
        leaf.own().counter("n").add(1).unwrap();
        leaf.sync(PATIENCE).unwrap();
    }
    assert_eq!(
        leaves.map(|it| value(&site, &format!("fleet/{}/n", it.id()))),
        ["2", "2"]
    );
}

#[test]
fn members_enforce_tickets_rights_quotas_and_lifetimes() {
    let site = Site::founded("hub");
    site.refuses(&["invite", "--leaf"], 6, "name the keys");
    site.ok(&["namespace", "set", "fleet", "--expires", "2s"]);
    let ticket = invite(&site, &["--quota", "10kB"]);
    let ((_, folder), other) = (joined(&ticket), tempdir().unwrap());
    let late = Leaf::open_or_join(&other, &ticket).unwrap();
    assert_eq!(denial(&late), Denial::TicketUsedUp);
    site.shows(&["invite", "--list"], "1 of 1");
    site.ok(&["invite", "--revoke", &ticket]);
    eventually("the ticket is revoked", || {
        (denial(&late) == Denial::TicketRevoked).then_some(())
    });

    offline(&folder).counter("shared/n").add(5).unwrap();
    site.ok(&[
        "leaves",
        "limit",
        &ticket,
        "--write",
        "fleet/{id}/",
        "--read",
        "shared/",
    ]);
    assert!(matches!(
        online(&folder).sync(PATIENCE),
        Err(LeafError::Refused(1))
    ));
    let leaf = online(&folder);
    let refused = leaf.refused().remove(0);
    assert_eq!(
        (refused.reason, refused.operations()),
        (Refusal::NotAllowed, vec![Op::Add(5)])
    );
    assert_eq!(leaf.counter("shared/n").get().unwrap(), 0);
    leaf.dismiss(refused.number).unwrap();

    ["a", "b"]
        .iter()
        .for_each(|it| assert!(leaf.own().put(it, "x".repeat(20_000)).is_ok()));
    eventually("one key expires", || {
        (leaf.own().keys("").unwrap() == ["b"]).then_some(())
    });
    assert!(matches!(
        leaf.sync(Duration::ZERO),
        Err(LeafError::NotSynced(_))
    ));
    assert_eq!(
        site.json(&["leaves", "--waiting", "--json"])[0]["member"],
        "hub"
    );
    site.ok(&["leaves", "limit", &ticket, "--quota", "1MB"]);
    leaf.sync(PATIENCE).unwrap();
    site.ok(&["leaves", "revoke", &leaf.id().to_string()[..8], "--yes"]);
    assert_eq!(denial(&leaf), Denial::Revoked);
}

#[test]
fn a_leaf_passes_a_proxy_with_tls_and_refuses_a_stranger() {
    let (site, stranger) = (Site::founded("hub"), Site::founded("stranger"));
    let [ticket, foreign] = [&site, &stranger].map(|it| invite(it, &[]));
    let [member, wrong] =
        [&ticket, &foreign].map(|it| it.parse::<LeafTicket>().unwrap().addresses.remove(0));
    let (folder, proxy) = (
        tempdir().unwrap(),
        TcpListener::bind("127.0.0.1:0").unwrap(),
    );
    let leaf = Leaf::options()
        .address(wrong)
        .open_or_join(&folder, &ticket)
        .unwrap();
    eventually("the stranger is refused", || {
        leaf.status()
            .problem
            .filter(|it| it.contains("no administrator"))
    });
    leaf.put("shared/a", "x".repeat(200_000)).unwrap();
    drop(leaf);
    let url = format!("http://ann:p%40ss@{}", proxy.local_addr().unwrap());
    let leaf = reopen(
        &folder,
        &Leaf::options().address("hub.invalid:443").proxy(url),
    );
    let (near, far) = (
        proxy.accept().unwrap().0,
        TcpStream::connect(member).unwrap(),
    );
    let head: String = BufReader::new(&near)
        .lines()
        .map_while(|it| it.ok().filter(|it| !it.is_empty()))
        .collect();
    assert!(
        head.starts_with("CONNECT hub.invalid:443") && head.ends_with("YW5uOnBAc3M="),
        "{head}"
    );
    (&near).write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
    for (mut from, mut to) in [
        (near.try_clone().unwrap(), far.try_clone().unwrap()),
        (far, near),
    ] {
        thread::spawn(move || io::copy(&mut from, &mut to));
    }
    leaf.sync(PATIENCE).unwrap();
    assert!(leaf.is_connected());
}

#[test]
fn a_leaf_accepts_a_p521_certificate_and_names_its_user_agent() {
    use std::process::{Command, Stdio};

    let (site, folder) = (Site::founded("hub"), tempdir().unwrap());
    let ticket = invite(&site, &[]);
    let openssl = |arguments: &str| {
        let mut command = Command::new("openssl");
        command.args(arguments.split(' ')).current_dir(&folder);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()
    };
    let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-521 -nodes -keyout key";
    let Ok(mut made) = openssl(&format!("req -x509 {key} -subj /CN=hub -out cert")) else {
        return eprintln!("SKIPPED: openssl is not installed");
    };
    assert!(made.wait().unwrap().success());
    let mut server =
        openssl("s_server -accept 127.0.0.1:0 -naccept 1 -key key -cert cert").unwrap();
    let mut lines = BufReader::new(server.stdout.take().unwrap())
        .lines()
        .map_while(Result::ok);
    let address = lines.find_map(|it| Some(format!("wss://{}/", it.strip_prefix("ACCEPT ")?)));
    let options = Leaf::options().address(address.unwrap());
    let _leaf = options.open_or_join(&folder, ticket).unwrap();
    let is_named = lines.any(|it| it.to_lowercase().starts_with("user-agent: meshwork/"));
    server.kill().and_then(|()| server.wait()).unwrap();
    assert!(is_named);
}

#[test]
#[ignore = "long"]
fn members_share_a_ticket_without_its_issuer_and_mirror_their_prefixes() {
    let mut first = Site::founded("first");
    let mut second = Site::joined("second", &first.invite());
    eventually("both are there", || (first.alive() == 2).then_some(()));
    let single = first.invite();
    first.ok(&["invite", "--revoke", &single]);
    assert!(!Site::empty().join("revoked", &single).status.success());
    let ticket = first.ok(&[
        "invite",
        "--uses",
        "2",
        "--expires",
        "365d",
        "--write",
        "fleet/{id}/",
    ]);
    second.until_shown(&["invite", "--list"], "0 of 2");
    first.stop();

    // With a partial list in the mesh, a member without a connection counts until it is down.
    second.until_shown(&["status"], "down for");
    let [mut device, _] = ["a", "b"].map(|it| Site::joined(it, ticket.trim()));
    Site::empty().refuses(&["join", ticket.trim()], 6, "used");
    first.up();

    let prefix = format!(
        "fleet/{}/",
        device.json(&["status", "--json"])["id"].as_str().unwrap()
    );
    let [old, missed, live] = ["old", "missed", "live"].map(|it| format!("{prefix}{it}"));
    second.until_ok("a key is written", &["put", &old, "1", "--level", "all"]);
    device.ok(&["keep", &prefix, "--wait", "1m"]);
    device.stop();
    second.ok(&["del", &old]);
    second.ok(&["put", &missed, "2"]);
    device.up();
    let until_here = |keys: &[&String]| {
        eventually("the mirror has the keys", || {
            device
                .ok(&["ls", &prefix, "--level", "local"])
                .lines()
                .eq(keys.iter().copied())
                .then_some(())
        })
    };
    until_here(&[&missed]);
    second.ok(&["put", &live, "3"]);
    until_here(&[&live, &missed]);
    first.stop();
    second.stop();
    assert_eq!([&missed, &live].map(|it| value(&device, it)), ["2", "3"]);
    device.ok(&["keep", &prefix, "--off"]);
}

#[test]
#[ignore = "long"]
fn the_fleet_of_the_benchmark_loses_no_change() {
    Site::empty().shows(&["bench", "fleet", "--leaves", "30"], "No change was lost");
    Site::empty().shows(
        &["bench", "fleet", "--leaves", "30", "--readings", "20"],
        "Meshwork",
    );
}

#[test]
fn a_transaction_is_stored_accepted_and_refused_as_a_whole() {
    let site = Site::founded("hub");
    let (leaf, folder) = joined(&invite(&site, &["--rate", "1"]));
    leaf.put("shared/open", 7).unwrap();
    let move_to = |leaf: &Leaf, target: &str| {
        leaf.transaction(|scope| {
            let order = scope.get::<u8>("shared/open")?;
            scope.delete("shared/open")?;
            assert!(matches!(
                scope.get::<u8>("shared/open"),
                Err(LeafError::ReadAfterWrite(_))
            ));
            scope.put(target, order)
        })
    };
    assert!(matches!(
        move_to(&leaf, "config/paid"),
        Err(LeafError::NotAllowed(_))
    ));
    let push = |leaf: &Leaf, count| {
        leaf.transaction(|it| {
            (0..count).try_for_each(|n| it.list("shared/lines").push_json(n).map(drop))
        })
    };
    assert!(matches!(
        push(&leaf, 256),
        Err(LeafError::TransactionTooLarge)
    ));
    drop(leaf);

    // The grants allow this target, and only its write would fail.
    move_to(&offline(&folder), "shared/gone/paid").unwrap();
    site.ok(&["erase", "shared/gone/", "--yes"]);
    let leaf = online(&folder);
    assert!(matches!(leaf.sync(PATIENCE), Err(LeafError::Refused(2))));
    let [deletion, put] = &*leaf.refused() else {
        panic!()
    };
    assert_eq!(
        [deletion.reason, put.reason],
        [Refusal::EarlierRefused, Refusal::NotAllowed]
    );
    assert_eq!(
        leaf.transaction_of(deletion.number).unwrap(),
        leaf.transaction_of(put.number).unwrap()
    );
    assert_eq!(value(&site, "shared/open"), "7");
    [deletion, put]
        .iter()
        .for_each(|it| leaf.dismiss(it.number).unwrap());

    // The transaction is longer than the burst of the ticket.
    leaf.transaction(|it| move_to(it, "shared/paid").and(push(it, 200)))
        .unwrap();
    leaf.sync(PATIENCE).unwrap();
    assert_eq!(
        leaf.list("shared/lines").get_json::<i32>().unwrap(),
        Vec::from_iter(0..200)
    );
    assert_eq!(value(&site, "shared/paid"), "7");
    assert!(!site.ok(&["ls", "shared/"]).contains("open"));
}

#[test]
fn the_transactions_of_threads_run_one_after_the_other() {
    let site = Site::founded("hub");
    let (leaf, _folder) = joined(&invite(&site, &[]));
    let sell = |scope: &Leaf| {
        let sold = scope.get::<u8>("shared/sold")?.unwrap_or(0);
        leaf.transaction(|nested| nested.put("shared/seen", sold))?;
        scope.put("shared/sold", sold + 1)
    };
    std::thread::scope(|threads| {
        let failing = threads.spawn(|| leaf.transaction::<(), LeafError>(|_| panic!("a bug")));
        assert!(failing.join().is_err());
        for _ in 0..8 {
            threads.spawn(|| leaf.transaction(sell).unwrap());
        }
    });
    assert_eq!(leaf.get::<u8>("shared/sold").unwrap(), Some(8));
}

#[test]
#[ignore = "long"]
fn an_offline_write_before_the_deadline_keeps_the_whole_value_and_a_later_one_does_not() {
    let site = Site::founded("hub");
    let ticket = invite(&site, &[]);
    let (keys, long) = (
        ["shared/early", "shared/late", "shared/anew"],
        "x".repeat(60_000),
    );
    site.ok(&["set", "add", "shared/set", &long, "old", "--expires", "12s"]);
    let deposit = r#"{"op":"deposit","amount":1}"#;
    site.ok(&["op", "shared/seats", deposit, "--expires", "12s"]);
    for key in keys {
        site.ok(&["incr", key, "7", "--expires", "12s"]);
    }
    let (leaf, folder) = joined(&ticket);
    drop(leaf);
    let leaf = offline(&folder);
    leaf.apply(keys[0], [Op::Add(3)]).unwrap();
    leaf.apply(keys[2], [Op::Add(3)]).unwrap();
    leaf.apply("shared/set", [Op::Remove("old".into())])
        .unwrap();
    leaf.apply("shared/seats", [Op::Deposit(3)]).unwrap();
    eventually("the keys expire", || {
        (site.run(&["ls", "shared/"]).status.code() == Some(4)).then_some(())
    });
    assert!(leaf.object(keys[1]).unwrap().is_empty());
    leaf.apply(keys[1], [Op::Add(3)]).unwrap();
    site.ok(&["set", "add", "shared/set", "new"]);
    site.ok(&["op", "shared/seats", deposit]);
    site.ok(&["incr", keys[2], "1", "--expires", "1h"]);
    drop(leaf);
    let leaf = online(&folder);
    leaf.sync(PATIENCE).unwrap_err();
    let refused = Vec::from_iter(
        leaf.refused()
            .iter()
            .map(|it| (it.key.to_string(), it.reason)),
    );
    assert_eq!(refused, [("shared/seats".to_owned(), Refusal::Expired)]);
    assert!(value(&site, "shared/set") == format!("new\n{long}"));
    assert_eq!(keys.map(|it| value(&site, it)), ["10", "3", "11"]);
    eventually("the leaf agrees", || {
        let sums = keys.map(|it| leaf.object(it).unwrap().as_counter().map(|it| it.value()));
        (sums == [10, 3, 11].map(Some)).then_some(())
    });
}
