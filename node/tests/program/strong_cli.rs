//! Strong keys, locks and elections on the command line, with real processes on loopback.

use std::fs;
use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};
use std::sync::mpsc::{Receiver, sync_channel};

use serde_json::{Value as Json, json};

use crate::site::{Site, copy_folder, eventually, is_running, kill};

fn transact(site: &Site, transaction: &Json) -> Json {
    let output = site.given(&["txn", "-"], transaction.to_string().as_bytes());
    assert!(output.status.success());
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Starts a command that runs until it is stopped, and returns its first line.
fn begin(site: &Site, args: &[&str]) -> (Child, String) {
    let mut command = site.command(args);
    let mut child = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut line = String::new();
    let mut lines = BufReader::new(child.stdout.take().unwrap());
    lines.read_line(&mut line).unwrap();
    (child, line.trim().to_owned())
}

fn interrupt(child: &Child) {
    kill("-INT", &child.id().to_string());
}

fn code(child: &mut Child) -> Option<i32> {
    eventually("the command ends", || child.try_wait().unwrap()).code()
}

#[test]
fn strong_keys_change_only_as_expected() {
    let site = Site::voter();
    assert_eq!(site.fails(&["namespace", "create", "bank"]).0, 2);
    assert_eq!(site.fails(&["cas", "bank/alice", "--absent", "1"]).0, 4);
    let create = ["namespace", "create", "bank", "--strong", "--json"];
    assert_eq!(site.json(&create)["created"], true);
    assert_eq!(site.json(&create)["created"], false);
    assert_eq!(site.ok(&["namespace", "list"]), "bank\n");

    site.ok(&["put", "bank/alice", "100"]);
    assert_eq!(site.ok(&["get", "bank/alice"]), "100");
    site.ok(&["cas", "bank/alice", "--expect", "100", "70"]);
    site.refuses(&["cas", "bank/alice", "--expect", "100", "60"], 6, "is 70");
    site.ok(&["cas", "bank/bob", "--absent", "-30"]);
    site.refuses(
        &["cas", "bank/none", "--expect", "1", "2"],
        6,
        "bank/none does not exist",
    );

    let transaction = json!({
        "if": [{"key": "bank/alice", "value": "70"}, {"key": "bank/none", "value": null}],
        "then": [{"put": "bank/alice", "value": {"base64": "/w=="}}, {"delete": "bank/bob"}],
        "else": [{"get": "bank/alice"}],
    });
    let done = transact(&site, &transaction);
    assert_eq!(done["succeeded"], true);
    assert_eq!(done["found"][1]["value"], "-30");
    let not_done = transact(&site, &transaction);
    assert_eq!(not_done["succeeded"], false);
    assert_eq!(not_done["found"][0]["value"], json!({"base64": "/w=="}));
    assert_eq!(not_done["found"][0]["revision"], done["revision"]);

    assert_eq!(site.run(&["get", "bank/alice"]).stdout, b"\xff");
    site.ok(&["del", "bank/alice"]);
    assert_eq!(site.fails(&["get", "bank/alice"]).0, 4);
    assert_eq!(site.fails(&["incr", "bank/alice"]).0, 6);
}

#[test]
fn a_lock_is_held_while_its_command_runs() {
    let site = Site::voter();
    let run = |script| {
        let lock = ["lock", "jobs/a", "--", "sh", "-c", script];
        site.run(&lock)
    };
    let first = run("echo $FENCING_TOKEN; exit 9");
    assert_eq!(first.status.code(), Some(9));
    let (mut holder, token) = begin(&site, &["lock", "jobs/a", "--note", "me"]);
    let first = String::from_utf8(first.stdout).unwrap();
    assert!(token.parse::<u64>().unwrap() > first.trim().parse().unwrap());
    assert_eq!(site.fails(&["lock", "jobs/a", "--no-wait"]).0, 5);
    assert_eq!(site.fails(&["lock", "jobs/a", "--wait", "50ms"]).0, 5);
    let observed = site.json(&["elect", "jobs/a", "--observe", "--json"]);
    assert_eq!(observed["note"], "me");
    let held = json!({
        "if": [{"lock": "jobs/a", "token": token.parse::<u64>().unwrap()}],
    });
    assert_eq!(transact(&site, &held)["succeeded"], true);
    interrupt(&holder);
    assert_eq!(code(&mut holder), Some(0));
    assert!(run("true").status.success(), "it was given back");
    assert_eq!(transact(&site, &held)["succeeded"], false);
}

#[test]
fn ctrl_c_ends_the_command_before_the_lock_is_given_back() {
    let site = Site::voter();
    let done = site.root.path().join("done");
    let script = format!(
        "trap 'sleep 0.3; touch {}; exit 3' TERM; echo begun; while :; do sleep 0.05; done",
        done.display()
    );
    let (mut holder, _) = begin(&site, &["lock", "jobs/a", "--", "sh", "-c", &script]);
    interrupt(&holder);
    let done = done.to_str().unwrap();
    site.ok(&["lock", "jobs/a", "--", "test", "-e", done]);
    assert_eq!(code(&mut holder), Some(3));
}

#[test]
fn a_lock_whose_node_is_gone_ends_its_command_and_is_free_in_time() {
    let mut site = Site::voter();
    let pids = site.root.path().join("pids");
    let script = format!(
        "sleep 60 & echo $$ $! > {}; echo begun; wait",
        pids.display()
    );
    let lock = ["lock", "jobs/a", "--ttl", "1s", "--", "sh", "-c", &script];
    let (mut holder, _) = begin(&site, &lock);
    site.signal("-KILL");
    assert_eq!(code(&mut holder), Some(1));
    for pid in fs::read_to_string(pids).unwrap().split_whitespace() {
        assert!(!is_running(pid), "{pid} goes on without the lock");
    }
    site.ended();
    site.up();
    site.until_led();
    site.ok(&["lock", "jobs/a", "--wait", "15s", "--", "true"]);
}

#[test]
fn numbers_and_ids_are_drawn_once() {
    let site = Site::voter();
    assert_eq!(site.ok(&["strong", "sequence", "billing/a"]), "1\n");
    let more = ["strong", "sequence", "billing/a", "--count", "3"];
    assert_eq!(site.ok(&more), "2\n3\n4\n");
    let ids = site.ok(&["strong", "id", "--count", "1000"]) + &site.ok(&["strong", "id"]);
    let ids: Vec<u64> = ids.lines().map(|id| id.parse().unwrap()).collect();
    assert!(ids.len() == 1_001 && ids.is_sorted_by(|a, b| a < b));
    assert_eq!(site.fails(&["strong", "id", "--count", "0"]).0, 2);
}

#[test]
fn a_watch_outlasts_its_namespace_becoming_strong_or_names_this_cause() {
    let site = Site::voter();
    let begin = |args: &[&str]| {
        let mut watch = site.command(args);
        let watch = watch.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut watch = watch.spawn().unwrap();
        let mut notes = BufReader::new(watch.stderr.take().unwrap()).lines();
        assert!(notes.next().unwrap().unwrap().starts_with("watching"));
        (watch, notes)
    };
    let (mut plain, _notes) = begin(&["watch", "bank/"]);
    let (mut with_cursor, mut notes) = begin(&["watch", "bank/", "--from", "now"]);
    site.ok(&["namespace", "create", "bank", "--strong"]);
    let mut lines = BufReader::new(plain.stdout.take().unwrap()).lines();
    assert!(
        lines
            .next()
            .unwrap()
            .unwrap()
            .contains("read the keys again")
    );
    site.ok(&["put", "bank/alice", "1"]);
    assert!(lines.any(|line| line.unwrap() == "bank/alice = 1"));
    eventually("the cursor ends", || with_cursor.try_wait().unwrap());
    assert!(notes.any(|note| note.unwrap().contains("strong namespace")));
    plain.kill().unwrap();
    plain.wait().unwrap();
}

#[test]
fn changes_of_strong_keys_and_leaders_are_followed() {
    let site = Site::voter();
    site.ok(&["namespace", "create", "bank", "--strong"]);
    site.ok(&["put", "bank/alice", "1"]);
    let (mut watch, changes) = follow(&site, &["watch", "bank/"]);
    let (mut elect, leaders) = follow(&site, &["elect", "svc/a", "--follow"]);
    assert_eq!(line(&leaders), "svc/a has no leader");
    // Changes before the watch begins are not reported, so the test writes until the watch reports
    // one.
    let put = |value: &str| site.ok(&["put", "bank/alice", value]);
    let told = eventually("the watch has begun", || {
        put("2");
        changes.try_recv().ok()
    });
    assert_eq!(told, "bank/alice = 2");
    site.ok(&["del", "bank/alice"]);
    while line(&changes) != "bank/alice (deleted)" {}
    let (mut leader, _) = begin(&site, &["elect", "svc/a", "--name", "me"]);
    assert!(line(&leaders).starts_with("me leads svc/a (token "));
    interrupt(&leader);
    assert_eq!(code(&mut leader), Some(0));
    assert_eq!(line(&leaders), "svc/a has no leader");
    for child in [&mut watch, &mut elect] {
        child.kill().unwrap();
        child.wait().unwrap();
    }
}

/// Starts a command that continues, and returns its lines as they arrive.
pub(crate) fn follow(site: &Site, args: &[&str]) -> (Child, Receiver<String>) {
    let mut child = site.command(args).stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let (tell, told) = sync_channel(64);
    std::thread::spawn(move || {
        lines
            .map_while(Result::ok)
            .try_for_each(|line| tell.send(line))
    });
    (child, told)
}

fn line(lines: &Receiver<String>) -> String {
    lines.recv_timeout(crate::site::PATIENCE).unwrap()
}

#[test]
fn the_next_in_line_leads_on_another_node() {
    let first = Site::voter();
    let second = Site::joined("two", &first.invite());
    first.ok(&["namespace", "create", "bank", "--strong"]);
    first.ok(&["put", "bank/alice", "100"]);
    eventually("the second node has heard of the namespace", || {
        let known = second.ok(&["namespace", "list"]);
        (known == "bank\n").then_some(())
    });
    assert_eq!(second.ok(&["get", "bank/alice"]), "100");
    second.ok(&["cas", "bank/alice", "--expect", "100", "70"]);
    assert_eq!(first.ok(&["get", "bank/alice"]), "70");

    assert_eq!(second.fails(&["elect", "svc/a", "--observe"]).0, 4);
    let (mut leader, said) = begin(&first, &["elect", "svc/a"]);
    assert!(said.starts_with("one leads svc/a"), "{said}");
    let next = ["elect", "svc/a", "--name", "b", "--", "sh", "-c"];
    let next = [&next[..], &["echo $FENCING_TOKEN; exit 4"]].concat();
    let mut next = second
        .command(&next)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    interrupt(&leader);
    assert_eq!(code(&mut leader), Some(0));
    assert_eq!(code(&mut next), Some(4));
}

/// Starts a node that joins the mesh and votes.
fn another_voter(name: &str, first: &Site) -> Site {
    Site::with(&["join", &first.invite(), "--name", name, "--voter"])
}

#[test]
#[ignore = "long"]
fn a_voter_that_is_left_alone_says_what_it_has_and_how_old_that_is() {
    let mut first = Site::voter();
    let mut second = another_voter("two", &first);
    let third = another_voter("three", &first);
    first.ok(&["namespace", "create", "bank", "--strong"]);
    first.ok(&["put", "bank/alice", "100"]);
    first.ok(&["put", "notes/paper", "text", "--level", "all"]);
    eventually("all three vote", || {
        let status = third.json(&["strong", "status", "--json"]);
        let members = status["members"].as_array().unwrap();
        let voters = members.iter().filter(|member| member["role"] == "voter");
        (voters.count() == 3).then_some(())
    });
    assert_eq!(third.ok(&["get", "bank/alice"]), "100");
    let stale = ["get", "bank/alice", "--stale", "--json"];
    let fresh = third.json(&stale);
    assert_eq!(fresh["value"], "100");
    assert!(fresh["state_revision"].as_u64().unwrap() >= fresh["revision"].as_u64().unwrap());
    for site in [&mut first, &mut second] {
        site.kill();
    }
    eventually("it is alone, and says so", || {
        let (code, _) = third.fails(&["get", "bank/alice", "--timeout", "300ms"]);
        assert_eq!(code, 5);
        let age = third.json(&stale)["age_ms"].as_u64().unwrap();
        (age > 2_000).then_some(())
    });
    let shown = third.run(&["get", "bank/alice", "--stale"]);
    assert_eq!(shown.stdout, b"100");
    let said = String::from_utf8(shown.stderr).unwrap();
    assert!(said.contains("as of revision"), "{said}");
    assert_eq!(third.fails(&["get", "bank/bob", "--stale"]).0, 4);
    third.refuses(&["get", "notes/today", "--stale"], 4, "strong namespace");

    // Ordinary keys need no majority, and neither does their backup.
    let file = &third.path("home.json");
    third.refuses(
        &["backup", file],
        9,
        "# missing: the state of the strong group",
    );
    third.ok(&["put", "notes/paper", "spoilt"]);
    let restored = third.run(&["restore", file, "--yes"]);
    let said = String::from_utf8(restored.stderr).unwrap();
    assert!(
        restored.status.success() && said.contains("not in this backup"),
        "{said}"
    );
    assert_eq!(third.ok(&["get", "notes/paper"]), "text");
}

#[test]
fn what_was_backed_up_is_there_in_a_new_mesh_and_tokens_go_on() {
    let old = Site::voter();
    let other = Site::joined("two", &old.invite());
    old.ok(&["namespace", "create", "bank", "--strong"]);
    let long = "7".repeat(100_000);
    for n in 0..8 {
        old.ok(&["put", &format!("bank/{n}"), &long]);
    }
    for _ in 0..3 {
        old.ok(&["lock", "jobs/a", "--", "true"]);
    }
    let (mut holder, token) = begin(&old, &["lock", "jobs/a"]);
    let token: u64 = token.parse().unwrap();
    let path = &old.path("bank.strong");
    // A node that does not vote asks the voter.
    eventually("the second node has heard of the group", || {
        let heard = other.ok(&["namespace", "list"]) == "bank\n";
        heard.then_some(())
    });
    let written = other.json(&["strong", "backup", path, "--json"]);
    assert_eq!(written["keys"], 8);
    assert_eq!(written["token"], token);
    let refused = other.fails(&["strong", "backup", path]);
    assert!(
        refused.0 == 6 && refused.1.contains("--force"),
        "{refused:?}"
    );
    old.ok(&["strong", "backup", path, "--force"]);
    interrupt(&holder);
    assert_eq!(code(&mut holder), Some(0));

    old.refuses(&["strong", "restore", path, "--yes"], 6, "holds something");
    let new = Site::voter();
    let damaged = &old.path("damaged");
    let mut bytes = fs::read(path).unwrap();
    bytes[400_000] ^= 1;
    fs::write(damaged, &bytes).unwrap();
    new.refuses(&["strong", "restore", damaged], 6, "damaged");

    new.refuses(&["strong", "restore", path], 2, "fencing tokens");
    let restored = new.json(&["strong", "restore", path, "--json", "--yes"]);
    let revision = |json: &Json| json["revision"].as_u64().unwrap();
    assert!(revision(&restored) > revision(&written));
    assert_eq!(new.ok(&["get", "bank/7"]), long);
    assert_eq!(new.ok(&["namespace", "list"]), "bank\n");
    let next = fencing_token(&new);
    assert!(next > token, "{next} after {token}");
    new.refuses(&["strong", "restore", path, "--yes"], 6, "holds something");
}

#[test]
fn an_only_voter_whose_folder_was_restored_begins_anew_from_a_backup() {
    begins_anew(&["strong"]);
}

#[test]
fn a_backup_of_the_whole_mesh_fills_a_group_that_was_reset() {
    begins_anew(&[]);
}

/// `group` precedes the commands `backup` and `restore`.
fn begins_anew(group: &[&str]) {
    let mut voter = Site::voter();
    let other = Site::joined("two", &voter.invite());
    voter.ok(&["namespace", "create", "bank", "--strong"]);
    voter.ok(&["put", "bank/alice", "100"]);
    let backup = &voter.path("bank.strong");
    voter.ok(&[group, &["backup", backup]].concat());
    voter.refuses(&["strong", "reset", "--yes"], 6, "is part of");
    eventually("both have heard of each other and the group", || {
        let heard = other.ok(&["namespace", "list"]) == "bank\n";
        (heard && voter.alive() == 2).then_some(())
    });
    voter.signal("-INT");
    assert!(voter.ended().success());
    let older = voter.root.path().join("older");
    let folder = voter.folder();
    copy_folder(&folder, &older);

    voter.up();
    voter.until_led();
    let token = fencing_token(&voter);
    voter.kill();
    fs::remove_dir_all(&folder).unwrap();
    fs::rename(&older, &folder).unwrap();
    voter.up();
    let status = voter.json(&["strong", "status", "--json"]);
    let out = status["out"].as_str().unwrap();
    assert!(out.contains("meshwork strong reset"), "{out}");
    voter.refuses(&["strong", "reset"], 6, "--yes");
    voter.ok(&["strong", "reset", "--yes"]);
    voter.until_led();
    // The new group lacks the namespace. The other node must still refuse ordinary writes to it.
    eventually("the other node follows", || {
        let (code, said) = other.fails(&["put", "bank/alice", "1"]);
        assert_ne!(code, 0, "{said}");
        said.contains("namespace").then_some(())
    });
    voter.ok(&[group, &["restore", backup, "--yes"]].concat());
    assert_eq!(other.ok(&["get", "bank/alice"]), "100");
    assert!(fencing_token(&other) > token);
}

/// Returns the fencing token for a free lock.
fn fencing_token(site: &Site) -> u64 {
    let lock = ["lock", "jobs/a", "--no-wait", "--"];
    let command = ["sh", "-c", "echo $FENCING_TOKEN"];
    let token = site.ok(&[&lock[..], &command].concat());
    token.trim().parse().unwrap()
}

#[test]
fn a_job_of_a_worker_that_was_killed_is_done_by_another() {
    let site = Site::voter();
    site.ok(&["queue", "push", "mail", "to ann"]);
    let work = ["queue", "work", "mail", "--", "sh", "-c"];
    let slow = "echo $JOB $JOB_ATTEMPT; exec sleep 60";
    let (mut killed, begun) = begin(&site, &[&work[..], &[slow]].concat());
    assert_eq!(begun, "1 1");
    killed.kill().unwrap();
    killed.wait().unwrap();
    let quick = "read job; echo $JOB_ATTEMPT $job";
    let (mut worker, done) = begin(&site, &[&work[..], &[quick]].concat());
    assert_eq!(done, "2 to ann");
    eventually("nothing is left", || {
        let shown = site.json(&["queue", "show", "mail", "--json"]);
        (shown["running"] == json!([]) && shown["waiting"] == 0).then_some(())
    });
    interrupt(&worker);
    assert_eq!(code(&mut worker), Some(0));
}

#[test]
fn a_saga_goes_on_where_its_runner_was_killed_and_is_undone_where_it_cannot() {
    let site = Site::voter();
    let root = site.root.path();
    let log = root.join("log");
    let note = format!("echo $IDEMPOTENCY_KEY $STEP_ATTEMPT >> {}", log.display());
    let step = |name: &str, then: &str| {
        let run = format!("{note}; {then}");
        json!({ "name": name, "do": ["sh", "-c", run], "undo": ["sh", "-c", note], "attempts": 2 })
    };
    let write = |name: &str, steps: Json| {
        let definition = json!({ "name": "order", "steps": steps });
        let file = root.join(name);
        fs::write(&file, definition.to_string()).unwrap();
        file.to_str().unwrap().to_owned()
    };
    let done = || fs::read_to_string(&log).unwrap_or_default();
    // The first attempt takes long.
    let slow = "test $STEP_ATTEMPT = 2 || exec sleep 60";
    let file = write(
        "order.json",
        json!([step("pay", "echo paid"), step("pack", slow)]),
    );
    let run = [
        "saga",
        "run",
        &file,
        "--id",
        "7",
        "--input",
        "{\"euros\":30}",
    ];
    let mut killed = site.command(&run).spawn().unwrap();
    eventually("it packs", || {
        done().contains("order/7/pack 1").then_some(())
    });
    killed.kill().unwrap();
    killed.wait().unwrap();
    let mut worker = site.command(&["saga", "work", &file]).spawn().unwrap();
    let status = eventually("another one goes on", || {
        let status = site.json(&["saga", "show", "order/7", "--json"]);
        (status["state"] == "done").then_some(status)
    });
    assert_eq!(status["steps"][0]["result"], "paid");
    assert_eq!(done(), "order/7/pay 1\norder/7/pack 1\norder/7/pack 2\n");
    interrupt(&worker);
    assert_eq!(code(&mut worker), Some(0));

    fs::remove_file(&log).unwrap();
    let refused = json!([
        step("pay", "echo paid"),
        step("pack", "echo no stock; exit 100")
    ]);
    site.refuses(
        &["saga", "run", &write("full.json", refused)],
        6,
        "no stock",
    );
    let undone = done();
    let undone: Vec<&str> = undone.lines().collect();
    assert!(
        undone.len() == 3 && undone[2].ends_with("/pay/undo 2"),
        "{undone:?}"
    );
    let listed = site.ok(&["saga", "list"]);
    assert!(
        listed.contains("order/7") && listed.contains("undone"),
        "{listed}"
    );
}

/// Three voters, of which the first two lose their disks.
#[test]
#[ignore = "long"]
fn a_majority_that_is_lost_for_good_is_named_and_one_copy_continues_the_group() {
    let mut first = Site::voter();
    let mut second = another_voter("two", &first);
    let mut third = another_voter("three", &first);
    first.ok(&["namespace", "create", "bank", "--strong"]);
    first.ok(&["put", "bank/alice", "100"]);
    first.ok(&["queue", "push", "mail", "hello"]);
    let voters = |site: &Site| {
        let status = site.json(&["strong", "status", "--json"]);
        let members = status["members"].as_array().unwrap().clone();
        members
            .iter()
            .filter(|member| member["role"] == "voter")
            .count()
    };
    eventually("all three vote", || (voters(&third) == 3).then_some(()));
    let token = fencing_token(&third);
    let number = third.ok(&["strong", "sequence", "billing/a"]);
    third.refuses(
        &["strong", "recover", "--yes"],
        6,
        "majority of the voters answers",
    );
    // The third node must have all committed changes before the other two are killed.
    eventually("the third node has all of it", || {
        let found = third.run(&["get", "bank/alice", "--stale"]);
        (found.stdout == b"100").then_some(())
    });
    for site in [&mut first, &mut second] {
        site.kill();
    }
    third.kill();
    third.up();
    assert_eq!(third.run(&["get", "bank/alice", "--stale"]).stdout, b"100");
    let sentence = "No majority: 1 of 3 voters answers. Strong keys and locks wait for";
    eventually("the status reports the missing majority", || {
        third.ok(&["status"]).contains(sentence).then_some(())
    });
    for command in [&["strong", "status"][..], &["doctor"]] {
        let said = third.run(command);
        assert!(
            String::from_utf8_lossy(&said.stdout).contains(sentence),
            "{said:?}"
        );
    }
    let backup = &third.path("all");
    let (_, said) = third.fails(&["strong", "backup", backup]);
    assert!(said.contains(sentence), "{said}");

    third.refuses(&["strong", "recover"], 2, "--yes");
    let said = third.ok(&["strong", "recover", "--yes"]);
    assert!(
        said.contains("one") && said.contains("will be lost"),
        "{said}"
    );
    let named = said.lines().find_map(|line| line.split_once("before: "));
    assert!(fs::metadata(named.unwrap().1).is_ok(), "{said}");
    assert_eq!(third.ok(&["get", "bank/alice"]), "100");
    assert!(fencing_token(&third) > token);
    let parsed = |text: &str| text.trim().parse::<u64>().unwrap();
    assert!(parsed(&third.ok(&["strong", "sequence", "billing/a"])) > parsed(&number));
    assert_eq!(
        third.json(&["queue", "show", "mail", "--json"])["waiting"],
        1
    );
    let fourth = another_voter("four", &third);
    let fifth = another_voter("five", &third);
    eventually("new voters join", || (voters(&fifth) == 3).then_some(()));
    assert_eq!(fourth.ok(&["get", "bank/alice"]), "100");
}
