//! The strong group in `meshwork restore`: no number repeats, and each job comes back once.

use std::fs;
use std::process::{Child, Stdio};

use serde_json::json;

use crate::site::{Site, copy_folder, eventually};

/// A running `meshwork queue work` or `saga work`.
struct Worker(Child);

impl Worker {
    fn start(site: &Site, args: &[&str]) -> Self {
        let mut command = site.command(args);
        command.current_dir(site.root.path()).stdout(Stdio::null());
        Self(command.spawn().unwrap())
    }

    /// Appends the number and the text of each job to the file `done`.
    fn of(site: &Site, queue: &str) -> Self {
        let script = "read text; echo $JOB $text >>done";
        Self::start(site, &["queue", "work", queue, "--", "sh", "-c", script])
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

fn done(site: &Site, count: usize) -> Vec<String> {
    eventually("the jobs are done", || {
        let text = fs::read_to_string(site.root.path().join("done")).ok()?;
        let lines: Vec<_> = text.lines().take(count).map(String::from).collect();
        (lines.len() == count).then_some(lines)
    })
}

/// Returns the number of waiting and running jobs.
fn jobs(site: &Site, queue: &str) -> u64 {
    let shown = site.json(&["queue", "show", queue, "--json"]);
    shown["waiting"].as_u64().unwrap() + shown["running"].as_array().unwrap().len() as u64
}

fn ok(site: &Site, line: &str) -> String {
    site.ok(&line.split(' ').collect::<Vec<_>>())
}

fn number(site: &Site, line: &str) -> u64 {
    ok(site, line).trim().parse().unwrap()
}

fn backup(site: &Site) -> String {
    let file = site.path("home.json");
    site.ok(&["backup", &file, "--force"]);
    file
}

const INVOICE: &str = "strong sequence billing/invoices";
const TOKEN: &str = "lock jobs/a -- printenv FENCING_TOKEN";

/// Draws a number of each kind. The sequence of refunds is in no backup.
fn numbers(site: &Site) -> [u64; 4] {
    let revision = site.json(&["strong", "status", "--json"])["revision"].as_u64();
    let refund = number(site, "strong sequence billing/refunds");
    [
        number(site, INVOICE),
        refund,
        number(site, TOKEN),
        revision.unwrap(),
    ]
}

fn assert_above(now: [u64; 4], before: [u64; 4]) {
    let is_above = |(now, before): (&u64, u64)| *now > before && *now < 1 << 53;
    assert!(
        now.iter().zip(before).all(is_above),
        "{now:?} after {before:?}"
    );
}

#[test]
#[ignore = "long"]
fn numbers_grow_through_two_fires_and_jump_once_in_each() {
    let old = Site::voter();
    ok(&old, INVOICE);
    let file = backup(&old);
    old.ok(&["restore", &file, "--yes"]);
    let mut before = numbers(&old);
    assert_eq!(before[..3], [2, 1, 1], "the living group does not jump");
    for first in ["strong status", "strong id"] {
        let new = Site::voter();
        ok(&new, first);
        new.ok(&["restore", &file, "--dry-run"]);
        assert_eq!(number(&new, TOKEN), 1);
        new.ok(&["restore", &file]);
        let now = numbers(&new);
        assert_above(now, before);
        new.ok(&["restore", &file]);
        before = numbers(&new);
        assert_eq!(before[..3], now.map(|it| it + 1)[..3]);
    }
}

#[test]
fn a_lock_alone_is_saved_and_a_later_reset_stays_above_the_restore() {
    let old = Site::voter();
    ok(&old, TOKEN);
    let file = backup(&old);
    let mut new = Site::voter();
    new.ok(&["restore", &file]);
    let before = numbers(&new);
    assert_above(before, numbers(&old));
    // The only member of a mesh would resume its copy by itself.
    let _other = Site::joined("two", &new.invite());
    eventually("both are alive", || (new.alive() == 2).then_some(()));
    new.stop();
    let copy = new.root.path().join("copy");
    copy_folder(&new.folder(), &copy);
    fs::remove_dir_all(new.folder()).unwrap();
    fs::rename(copy, new.folder()).unwrap();
    new.up();
    ok(&new, "strong reset --yes");
    assert!(number(&new, TOKEN) > before[2]);
    new.ok(&["restore", &file]);
    assert_above(numbers(&new), before);
}

#[test]
fn jobs_come_back_beside_an_idle_worker_and_never_run_again() {
    let old = Site::voter();
    ok(&old, "queue push mail ann");
    ok(&old, "queue push mail bob");
    let script = "echo begun >done; until [ -e home.json ] || [ ! -e done ]; do sleep 0.1; done";
    let slow = Worker::start(&old, &["queue", "work", "mail", "--", "sh", "-c", script]);
    done(&old, 1);
    let file = backup(&old);
    let new = Site::voter();
    let idle = Worker::of(&new, "mail");
    eventually("the worker has started", || {
        ok(&new, "strong status --json")
            .contains("meshwork.queues")
            .then_some(())
    });
    new.ok(&["restore", &file]);
    assert_eq!(done(&new, 2), ["1 ann", "2 bob"]);
    for (site, worker) in [(&old, slow), (&new, idle)] {
        eventually("the queue is empty", || {
            (jobs(site, "mail") == 0).then_some(())
        });
        drop(worker);
        site.shows(&["restore", &file], "Restored 0 keys");
        assert_eq!(jobs(site, "mail"), 0);
    }
    // A later backup of the lost group adds only its later jobs.
    ok(&old, "queue push mail cy");
    new.ok(&["restore", &backup(&old)]);
    assert_eq!(jobs(&new, "mail"), 1);
}

#[test]
fn packed_jobs_come_back_and_replace_no_newer_job() {
    let (old, new) = (Site::voter(), Site::voter());
    let lines = "old\n".repeat(5_000);
    ok(&old, "queue push used single");
    for queue in ["used", "unused"] {
        let pushed = old.given(&["queue", "push", queue, "--lines"], lines.as_bytes());
        assert!(pushed.status.success(), "{pushed:?}");
    }
    let file = backup(&old);
    for _ in 0..3 {
        ok(&new, "queue push used new");
    }
    for _ in 0..2 {
        new.ok(&["restore", &file]);
        assert_eq!((jobs(&new, "used"), jobs(&new, "unused")), (5_004, 5_000));
    }
    let _worker = Worker::of(&new, "used");
    let lines = done(&new, 6);
    let texts = lines.iter().map(|line| line.split_once(' ').unwrap().1);
    assert!(
        texts.eq(["new", "new", "new", "single", "old", "old"]),
        "{lines:?}"
    );
}

#[test]
fn a_refused_namespace_keeps_no_key_saga_or_id_from_coming_back() {
    let (old, new) = (Site::voter(), Site::voter());
    for name in ["bank", "clash", "vault"] {
        ok(&old, &format!("namespace create {name} --strong"));
        ok(&old, &format!("put {name}/ann 100"));
    }
    let long = "7".repeat(100_000);
    for n in 0..6 {
        ok(&old, &format!("put bank/{n} {long}"));
    }
    let saga = old.path("order.json");
    let step = json!({"name": "pay", "do": ["sh", "-c", "echo paid >>done"]});
    fs::write(&saga, json!({"name": "order", "steps": [step]}).to_string()).unwrap();
    old.ok(&["saga", "run", &saga, "--id", "7", "--detach"]);
    let id = number(&old, "strong id");
    let file = backup(&old);
    ok(&new, "put clash/bob ordinary");
    new.refuses(&["restore", &file], 6, "clash/");
    assert_eq!(ok(&new, "get vault/ann"), "100");
    assert_eq!(ok(&new, "get bank/5"), long);
    assert!(number(&new, "strong id") >> 22 >= (id >> 22) + 60_000);
    new.ok(&["saga", "show", "order/7"]);
    let _worker = Worker::start(&new, &["saga", "work", &saga]);
    assert_eq!(done(&new, 1), ["paid"]);
    ok(&new, "del clash/bob");
    new.shows(&["restore", &file], "Restored 1 key;");
}

#[test]
fn a_group_falls_asleep_while_its_revision_is_polled() {
    let voter = Site::voter();
    let other = Site::joined("two", &voter.invite());
    let read = |name| fs::read_to_string(other.folder().join(name)).unwrap();
    let agent = ureq::Agent::config_builder()
        .proxy(None)
        .build()
        .new_agent();
    let poll = || {
        let request = agent.get(format!("{}/v1/strong/revision", read("door.addr").trim()));
        let request = request.header(
            "authorization",
            format!("Bearer {}", read("door.token").trim()),
        );
        request.call().ok()?.body_mut().read_to_string().ok()
    };
    let before = eventually("the group sleeps", || {
        poll().filter(|_| voter.json(&["strong", "status", "--json"])["asleep"] == true)
    });
    ok(&voter, INVOICE);
    assert_ne!(poll().unwrap(), before);
}
