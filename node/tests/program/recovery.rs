//! The loss of all servers: `meshwork init --restore`, the return of the other machines, and drills.
//!
//! A feature that stores anything adds a row to [`FEATURES`].

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::{Child, Stdio};
use std::time::Instant;

use meshwork_leaf::Leaf;
use meshwork_server::internals::TrialIssuer;
use serde_json::{Value as Json, json};
use tempfile::TempDir;

use crate::leaves;
use crate::site::{PATIENCE, Site, eventually, free_address};

/// The part of one feature in each stage of a fire.
struct Feature {
    name: &'static str,
    /// Runs once, before the first backup.
    set_up: fn(&World),
    /// Runs between a backup and its fire.
    after_backup: fn(&World),
    /// Runs while there is no server.
    offline: fn(&World),
    /// Checks the new server before any member has returned.
    alone: fn(&World),
    /// Checks the mesh after all have returned.
    together: fn(&World),
}

const NOTHING: Feature = Feature {
    name: "",
    set_up: |_| (),
    after_backup: |_| (),
    offline: |_| (),
    alone: |_| (),
    together: |_| (),
};

const FEATURES: &[Feature] = &[
    Feature {
        name: "records",
        set_up: |w| w.server.does(r#"put app/roof {"title":"roof","fires":0}"#),
        offline: |w| {
            w.laptop
                .does(&format!(r#"update app/roof {{"fires":{}}}"#, w.fires))
        },
        together: |w| {
            w.server
                .soon_has("get app/roof", &format!(r#""fires":{}"#, w.fires));
            w.server.soon_has("get app/roof", r#""title":"roof""#);
        },
        ..NOTHING
    },
    Feature {
        name: "counters",
        set_up: |w| w.server.does("incr app/stock 100"),
        after_backup: |w| w.server.does("incr app/stock 10 --level all"),
        offline: |w| w.laptop.does("incr app/stock 1"),
        alone: |w| {
            assert_eq!(
                w.server.number("get app/stock --level quorum"),
                89 + 11 * w.fires
            )
        },
        together: |w| w.both("get app/stock --level quorum", 100 + 11 * w.fires),
    },
    Feature {
        name: "lists",
        set_up: |w| w.server.does("list add app/list a b"),
        offline: |w| w.laptop.does("list add app/list c"),
        together: |w| {
            w.both(
                "list show app/list",
                format!("a\nb{}", "\nc".repeat(w.fires)),
            )
        },
        ..NOTHING
    },
    Feature {
        name: "custom values",
        set_up: |w| {
            w.server
                .does(r#"op app/best {"op":"merge","tag":1,"payload":"0"}"#)
        },
        offline: |w| {
            let [old, new] = [w.fires - 1, w.fires].map(|it| it.to_string());
            let op = json!({"op": "merge_over", "tag": 1, "payload": new, "replaces": [old]});
            w.laptop.does(&format!("op app/best {op}"));
        },
        together: |w| w.both("get app/best", w.fires),
        ..NOTHING
    },
    Feature {
        name: "documents",
        set_up: |w| w.server.does("doc edit app/paper --append Hello"),
        offline: |w| w.laptop.does("doc edit app/paper --append !"),
        together: |w| w.both("doc cat app/paper", format!("Hello{}", "!".repeat(w.fires))),
        ..NOTHING
    },
    Feature {
        name: "deletions",
        set_up: |w| (1..=3).for_each(|n| w.server.does(&format!("put old/{n} x"))),
        after_backup: |w| w.server.does(&format!("del old/{} --level all", w.fires)),
        together: |w| w.both("ls old/", ["old/1", "old/2", "old/3"][w.fires..].join("\n")),
        ..NOTHING
    },
    Feature {
        name: "files",
        set_up: |w| {
            fs::write(w.safe.path("film"), long("film")).unwrap();
            w.server
                .does(&format!("files put media/ {}", w.safe.path("film")));
        },
        alone: |w| assert!(w.server.says("files get media/film -o -") == long("film")),
        ..NOTHING
    },
    Feature {
        name: "synced folders",
        set_up: |w| {
            let folder = w.safe.path("docs");
            fs::create_dir(&folder).unwrap();
            fs::write(w.safe.path("docs/photo"), long("photo")).unwrap();
            fs::write(w.safe.path("docs/note"), "0").unwrap();
            w.laptop.does(&format!("folder sync {folder} docs/"));
            w.laptop.does(&format!("folder status {folder} --wait 20s"));
        },
        offline: |w| fs::write(w.safe.path("docs/note"), w.fires.to_string()).unwrap(),
        alone: |w| assert!(w.server.says("files get docs/photo -o -") == long("photo")),
        together: |w| {
            w.both("files get docs/note -o -", w.fires);
            w.both("ls docs/", "docs/note\ndocs/photo");
        },
        ..NOTHING
    },
    Feature {
        name: "logs",
        set_up: |w| w.server.does(r#"log append orders/ann "entry""#),
        offline: |w| w.laptop.does(r#"log append orders/ann "entry""#),
        together: |w| {
            w.server.soon("log read orders/ann", |log| {
                log.matches("entry").count() == 1 + w.fires
            })
        },
        ..NOTHING
    },
    Feature {
        name: "consumers",
        set_up: |w| {
            w.server.does(r#"log append events/door "confirmed""#);
            w.server
                .does("log consume events/ --as collectors/a -- cat");
        },
        offline: |w| w.laptop.does(r#"log append events/door "late""#),
        together: |w| {
            w.server
                .soon("log consume events/ --as collectors/a -- cat", |new| {
                    assert!(!new.contains("confirmed"), "{new}");
                    new.contains("late")
                })
        },
        ..NOTHING
    },
    Feature {
        name: "views",
        set_up: |w| w.server.does("view create app --column title=$.title"),
        alone: |w| {
            w.server
                .soon_has("query app SELECT\ttitle\tFROM\tapp", "roof")
        },
        ..NOTHING
    },
    Feature {
        name: "settings",
        set_up: |w| {
            w.server
                .does("namespace set empty --expires 30d --history 0 --yes");
            w.keep("settings", "namespace show empty");
        },
        alone: |w| assert_eq!(w.server.says("namespace show empty"), w.kept("settings")),
        ..NOTHING
    },
    Feature {
        name: "schemas",
        set_up: |w| {
            w.server.does("put visits/old tea");
            w.server.given(&words("schema set visits/ -"), b"{}");
        },
        alone: |w| {
            w.server.soon_has("get visits/old", "tea");
            w.server.refuses(&words("put visits/new tea"), 6, "schema");
        },
        ..NOTHING
    },
    Feature {
        name: "quotas",
        set_up: |w| {
            w.server.does("quota set users/{sub}/ --keys 7");
            w.server.does("put users/ann/note tea");
        },
        alone: |w| w.server.soon_has("usage users/", "1 of 7"),
        ..NOTHING
    },
    Feature {
        name: "strong keys",
        set_up: |w| {
            w.server.does("namespace create bank --strong");
            w.server.does("put bank/ann 0");
        },
        alone: |w| assert_eq!(w.server.number("get bank/ann"), w.fires - 1),
        together: |w| w.laptop.soon_has(&format!("put bank/ann {}", w.fires), ""),
        ..NOTHING
    },
    Feature {
        name: "sequences",
        set_up: |w| w.keep("invoice", INVOICE),
        after_backup: |w| w.rises("invoice", INVOICE),
        alone: |w| w.rises("invoice", INVOICE),
        ..NOTHING
    },
    Feature {
        name: "locks",
        set_up: |w| w.keep("fence", LOCK),
        after_backup: |w| w.rises("fence", LOCK),
        alone: |w| w.rises("fence", LOCK),
        ..NOTHING
    },
    Feature {
        name: "claims",
        set_up: |w| {
            w.server.does("namespace create names --claims");
            w.laptop.soon_has("claim names/0 ann", "");
        },
        alone: |w| {
            let taken = format!("names/{}", w.fires - 1);
            assert_eq!(w.server.fails(&["claim", &taken, "bob"]).0, 6);
            w.server.does(&format!("claim names/new-{} bob", w.fires));
        },
        together: |w| w.laptop.does(&format!("claim names/{} ann", w.fires)),
        ..NOTHING
    },
    Feature {
        name: "jobs",
        set_up: |w| w.server.does("queue push mail hello"),
        alone: |w| {
            assert_eq!(
                w.server.json(&["queue", "show", "mail", "--json"])["waiting"],
                w.fires
            )
        },
        together: |w| w.laptop.does("queue push mail again"),
        ..NOTHING
    },
    Feature {
        name: "tokens",
        set_up: |w| {
            for name in ["good", "bad-0", "bad-1", "bad-2"] {
                w.keep(name, &format!("token create {name} --write app/"));
            }
            w.server.does("token revoke bad-0");
        },
        offline: |w| w.laptop.does(&format!("token revoke bad-{}", w.fires)),
        alone: |w| assert!(w.accepts("good") && !w.accepts(&format!("bad-{}", w.fires - 1))),
        together: |w| {
            let bad = format!("bad-{}", w.fires);
            eventually("the revocation arrives", || {
                (!w.accepts(&bad)).then_some(())
            });
        },
        ..NOTHING
    },
    Feature {
        name: "shared projects",
        set_up: |w| {
            for user in ["bob", "gone-0", "gone-1", "gone-2"] {
                let terms = json!({"project": "p/@ann/roof/", "role": "reader"});
                let invitation = w.user_sends("ann", "POST /invitations", &terms);
                w.user_sends(user, "POST /members", &json!({"code": invitation["code"]}));
            }
            w.removes("gone-0");
        },
        after_backup: |w| {
            w.removes(&format!("gone-{}", w.fires));
            w.laptop.does("sync --wait 20s");
        },
        alone: |w| assert!(w.is_member("bob") && !w.is_member(&format!("gone-{}", w.fires - 1))),
        together: |w| {
            let gone = format!("gone-{}", w.fires);
            eventually("the removal arrives", || {
                (!w.is_member(&gone)).then_some(())
            });
        },
        ..NOTHING
    },
    Feature {
        name: "tickets",
        set_up: |w| w.keep("ticket", "invite --leaf --uses 9 --write fleet/{id}/"),
        alone: |w| drop(leaves::joined(&w.kept("ticket"))),
        ..NOTHING
    },
    Feature {
        name: "limited members",
        set_up: |w| w.phone.does("incr phone/steps 100"),
        after_backup: |w| {
            w.phone.does("incr phone/steps 10");
            w.phone.does("sync");
        },
        offline: |w| w.phone.does("incr phone/steps 1"),
        together: |w| {
            w.both("get phone/steps", 100 + 11 * w.fires);
            w.server.soon_has("members --json", "write phone/");
        },
        ..NOTHING
    },
    Feature {
        name: "partial lists",
        set_up: |w| w.kiosk.does("incr kiosk/sales 100"),
        offline: |w| w.kiosk.does("incr kiosk/sales 1"),
        together: |w| {
            w.both("get kiosk/sales", 100 + w.fires);
            let sales = (100 + w.fires).to_string();
            w.kiosk.soon_has("get kiosk/sales --level quorum", &sales);
            assert!(!w.kiosk.says("members --json").contains("phone/"));
        },
        ..NOTHING
    },
    Feature {
        name: "leaves and their transactions",
        set_up: |w| w.leaf_adds(100).sync(PATIENCE).unwrap(),
        after_backup: |w| w.leaf_adds(10).sync(PATIENCE).unwrap(),
        offline: |w| drop(w.leaf_adds(1)),
        together: |w| {
            let leaf = leaves::online(&w.leaf);
            leaf.sync(PATIENCE).unwrap();
            for name in ["sold", "billed", "shipped"] {
                w.both(
                    &format!("get fleet/{}/{name}", leaf.id()),
                    100 + 11 * w.fires,
                );
            }
        },
        ..NOTHING
    },
    Feature {
        name: "readings, names and labels",
        set_up: |w| {
            let rights = "--append readings/{name}/ --read config/{group}/";
            w.keep("named", &format!("invite --leaf --uses 9 {rights}"));
            w.sensor_appends(0).sync(PATIENCE).unwrap();
            w.server.does("leaves set air-1 group=south");
        },
        offline: |w| drop(w.sensor_appends(w.fires)),
        together: |w| {
            let sensor = leaves::online(&w.sensor);
            sensor.sync(PATIENCE).unwrap();
            assert_eq!(sensor.labels()["group"], "south");
            let readings = crate::fleet::logged(&w.server, "readings/air-1/air");
            assert!(readings.into_iter().eq(0..=w.fires as u64));
        },
        ..NOTHING
    },
    Feature {
        name: "browser replicas, with transactions, texts and files",
        set_up: |w| {
            w.browser_adds(100);
            w.browser_has_sent(100);
        },
        after_backup: |w| {
            w.browser_adds(10);
            w.browser_has_sent(99 + 11 * w.fires);
        },
        offline: |w| w.browser_adds(1),
        together: |w| w.browser_has_sent(100 + 11 * w.fires),
        ..NOTHING
    },
];

const INVOICE: &str = "strong sequence billing/invoices";
const LOCK: &str = "lock jobs/nightly -- printenv FENCING_TOKEN";

#[test]
#[ignore = "long"]
fn every_feature_survives_two_fires() {
    let mut world = World::new();
    world.each(|it| it.set_up);
    for fires in 1..=2 {
        world.fires = fires;
        world.laptop.does("sync --wait 20s");
        world.phone.does("sync --wait 20s");
        world.kiosk.does("sync --wait 20s");
        world.safe.back_up(&world.server);
        world.each(|it| it.after_backup);
        world.server = Site::empty();
        world.each(|it| it.offline);
        world.laptop.stop();
        world.phone.stop();
        world.kiosk.stop();

        let options = format!("--name server-{fires} --listen {}", world.address);
        let removed = world.safe.restore(&world.server, &options);
        assert_eq!(removed, [format!("server-{}", fires - 1)]);
        serve_apps(&mut world.server, &world.apps);
        world.each(|it| it.alone);
        world.laptop.up();
        world.phone.up();
        world.kiosk.up();
        world.each(|it| it.together);
    }
    assert_eq!(world.failed.take(), [""; 0]);
}

#[test]
#[ignore = "long"]
fn a_new_address_reaches_a_surviving_voter_while_a_laptop_sleeps() {
    let first = quick("init --mesh home --name a --server --voter");
    let join = |more| quick(&format!("join {} --name {more}", first.invite()));
    let (second, survivor) = (join("b --server --voter"), join("c --voter"));
    let mut laptop = join("laptop");
    let safe = Safe::of(&first);
    eventually("three nodes vote", || {
        let status = first.json(&["strong", "status", "--json"]);
        let members = status["members"].as_array()?.iter();
        (members.filter(|it| it["role"] == "voter").count() == 3).then_some(())
    });
    first.soon_has("namespace create bank --strong", "");
    first.does("put bank/ann 1");
    safe.back_up(&first);
    drop((first, second));
    laptop.does("put app/note late");
    laptop.stop();

    let mut new = Site::empty();
    new.refuses(
        &words(&safe.init("--survivor b --survivor c")),
        6,
        "majority",
    );
    assert_eq!(
        safe.restore(&new, "--survivor c --listen 127.0.0.1:0"),
        ["a", "b"]
    );
    new.up_with(&["--loopback-timing"]);
    survivor.soon_has("get bank/ann --timeout 1s", "1");
    survivor.soon_has("put app/tea green --level all --timeout 1s", "");
    new.soon_has("get app/tea --level quorum --timeout 1s", "green");
    laptop.up();
    new.soon_has("get app/note", "late");
    laptop.soon_has("get bank/ann --timeout 1s", "1");
}

#[test]
#[ignore = "long"]
fn one_backup_restores_a_mesh_without_servers_twice() {
    let mut server = quick("init --mesh home --name first");
    let laptop = quick(&format!("join {} --name laptop", server.invite()));
    server.soon_has("members", "laptop");
    let safe = Safe::of(&server);
    safe.back_up(&server);
    fs::write(safe.path("passphrase"), "correct horse battery staple").unwrap();
    let mut fence = 0;
    for variables in [vec![], vec![("MESHWORK_KEY_FILE", safe.path("passphrase"))]] {
        server = Site::empty();
        server.variables = variables;
        assert!(safe.restore(&server, "--listen 127.0.0.1:0").is_empty());
        server.up_with(&["--loopback-timing"]);
        server.soon_has("members", "laptop");
        laptop.soon_has("put app/tea green --level all --timeout 1s", "");
        laptop.soon_has(LOCK, "");
        assert!(std::mem::replace(&mut fence, laptop.number(LOCK)) < fence);
    }
    assert!(meshwork::encryption::is_encrypted(server.folder()));
}

#[test]
#[ignore = "long"]
fn numbers_rise_with_each_restore_of_one_backup() {
    let draw = |site: &Site| {
        let (token, invoice) = (site.number(LOCK), site.number(INVOICE));
        let status = site.json(&["strong", "status", "--json"]);
        [
            token as u64,
            invoice as u64,
            status["revision"].as_u64().unwrap(),
        ]
    };
    for is_used in [true, false] {
        let mut server = quick("init --mesh home --server --voter");
        let laptop = is_used.then(|| quick(&format!("join {}", server.invite())));
        laptop.iter().for_each(|it| it.soon_has(INVOICE, ""));
        let safe = Safe::of(&server);
        safe.back_up(&server);
        let mut last = draw(&server);
        for _ in 0..2 {
            server = Site::empty();
            safe.restore(&server, "--listen 127.0.0.1:0");
            server.up_with(&["--loopback-timing"]);
            laptop.iter().for_each(|it| it.soon_has(LOCK, ""));
            let before = std::mem::replace(&mut last, draw(&server));
            // The next restore continues from the clock, so no number may be ahead of it.
            let now =
                meshwork_node::internals::strong::count_at(meshwork_base::wall_clock::now_ms());
            assert!(
                before
                    .iter()
                    .zip(last)
                    .all(|(old, new)| *old < new && new < now),
                "{before:?}, then {last:?} at {now}"
            );
        }
    }
}

#[test]
fn a_restore_checks_its_key_and_folder_and_can_be_repeated() {
    let (old, mut new) = (Site::founded("one"), Site::empty());
    old.does("incr app/stock 10");
    let (safe, other) = (Safe::of(&old), Safe::of(&Site::founded("other")));
    safe.back_up(&old);
    other.back_up(&old);
    old.ok(&["backup", "--to", &safe.path("archive")]);
    drop(old);
    let options = "--listen 127.0.0.1:0";
    new.refuses(&words(&other.init(options)), 6, "another mesh");
    new.refuses(&words(&safe.init("--survivor two")), 2, "two");
    assert!(!new.folder().exists());

    safe.restore(&new, options);
    new.refuses(&words(&safe.init(options)), 6, "already");
    // The restore is interrupted before its last step.
    fs::write(new.folder().join("restoring"), "").unwrap();
    new.refuses(&["up"], 1, "init --restore");
    let archive = safe.init(options).replace("/backup ", "/archive ");
    new.does(&archive);
    new.up();
    assert_eq!(new.number("get app/stock --level quorum"), 10);
    new.does("sync");
}

#[test]
fn a_drill_needs_no_node_contacts_no_member_and_leaves_nothing() {
    let member = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    member.set_nonblocking(true).unwrap();
    let old = quick(&format!(
        "init --mesh home --advertise {}",
        member.local_addr().unwrap()
    ));
    old.does("put app/tea green");
    let (safe, mut site) = (Safe::of(&old), Site::empty());
    safe.back_up(&old);
    site.variables
        .push(("TMPDIR", site.root.path().display().to_string()));
    let is_clean = || fs::read_dir(site.root.path()).unwrap().count() == 0;
    let file = safe.path("backup");
    let drill = ["restore", &file, "--drill", "--json"];
    let report = site.json(&drill);
    assert_eq!(
        (&report["restored"], &report["lacks"]),
        (&json!(1), &json!([])),
        "{report}"
    );
    assert!(report["age_ms"].is_u64() && is_clean() && member.recv(&mut [0]).is_err());

    let mut running = site.command(&drill).stdout(Stdio::null()).spawn().unwrap();
    eventually("the drill begins", || {
        (!is_clean() || !crate::site::is_running(&running.id().to_string())).then_some(())
    });
    crate::site::kill("-INT", &running.id().to_string());
    running.wait().unwrap();
    assert!(is_clean());

    let whole = fs::read(&file).unwrap();
    fs::write(&file, &whole[..whole.len() / 2]).unwrap();
    assert!(site.fails(&drill).0 == 6 && is_clean());
}

#[test]
fn the_records_of_requests_hold_no_token_or_ticket() {
    let mut site = Site::founded("one");
    let post = |site: &Site, path: &str, body: &str| {
        let read = |name| fs::read_to_string(site.folder().join(name)).unwrap();
        let request = agent().post(format!("{}/v1/{path}", read("door.addr").trim()));
        let request = request.header(
            "Authorization",
            format!("Bearer {}", read("door.token").trim()),
        );
        let mut answer = request.header("Idempotency-Key", path).send(body).unwrap();
        answer.body_mut().read_to_string().unwrap()
    };
    let requests = [
        ("tokens", r#"{"name":"a","admin":true,"valid_ms":null}"#),
        ("invites", "{}"),
        ("dashboard", ""),
    ];
    for (path, body) in requests {
        assert_eq!(post(&site, path, body), post(&site, path, body));
    }
    site.does("put app/flush now");
    site.stop();
    site.up();
    for (path, body) in requests {
        let answer = post(&site, path, body);
        assert!(answer.contains("answer_not_kept"), "{answer}");
    }
}

/// A mesh with one machine of each kind.
struct World {
    server: Site,
    laptop: Site,
    /// A limited member.
    phone: Site,
    /// A limited member with a partial list.
    kiosk: Site,
    leaf: TempDir,
    sensor: TempDir,
    /// A replica of the JavaScript client, if Node.js is installed. It ends with its input.
    browser: Option<Child>,
    safe: Safe,
    /// The addresses of each server for members and for applications.
    address: String,
    apps: String,
    /// The number of the present fire.
    fires: usize,
    kept: RefCell<BTreeMap<&'static str, String>>,
    failed: RefCell<Vec<&'static str>>,
}

const BROWSER: &str = "
const { Meshwork } = await import('./server/js/meshwork.js');
const { createInterface } = await import('node:readline');
const [, url, token] = process.argv;
const mesh = await Meshwork.open({ url, token, keep: ['web/'], backoff: { minMs: 100, maxMs: 300 } });
let sum = 0;
for await (const line of createInterface({ input: process.stdin })) {
  await mesh.apply('web/points', { op: 'add', amount: Number(line) });
  await mesh.transaction(scope => ['web/billed', 'web/shipped'].map(key => scope.counter(key).add(Number(line))));
  await mesh.text('web/note').splice(0, 0, 'x'.repeat(line));
  await mesh.putFile(`web/photo-${sum += Number(line)}`, new Blob([String(sum).repeat(40_000)]));
}
process.exit();";

impl World {
    fn new() -> Self {
        let [address, apps] = [(); 2].map(|()| free_address().to_string());
        let mut server = Site::empty();
        server.does(&format!("init --mesh home --name server-0 --server --voter --listen {address} --http 127.0.0.1:0"));
        serve_apps(&mut server, &apps);
        server.until_led();
        // As behind a router, no node answers at the address that these members advertise.
        let partial = "invite --write kiosk/ --member-list partial";
        let whole = "invite --write phone/ --member-list whole";
        let [laptop, phone, kiosk] = ["invite", whole, partial].map(|invite| {
            Site::with(&[
                "join",
                &server.says(invite),
                "--advertise",
                &free_address().to_string(),
            ])
        });
        let mut browser = crate::javascript::node_to_kill();
        browser
            .args(["--no-warnings", "--input-type=module", "-e", BROWSER])
            .args([
                format!("http://{apps}"),
                server.says("token create web --write web/"),
            ])
            .current_dir(env!("CARGO_MANIFEST_DIR"))
            .stdin(Stdio::piped());
        let browser = crate::javascript::has_node().then(|| browser.spawn().unwrap());
        Self {
            leaf: leaves::joined(&leaves::invite(&server, &[])).1,
            sensor: tempfile::tempdir().unwrap(),
            browser,
            safe: Safe::of(&server),
            server,
            laptop,
            phone,
            kiosk,
            address,
            apps,
            fires: 0,
            kept: RefCell::default(),
            failed: RefCell::default(),
        }
    }

    /// Runs a stage of all features, so that one failure does not hide others.
    fn each(&self, stage: fn(&Feature) -> fn(&Self)) {
        for feature in FEATURES {
            let begun = Instant::now();
            print!("fire {}, {}: ", self.fires, feature.name);
            if catch_unwind(AssertUnwindSafe(|| stage(feature)(self))).is_err() {
                self.failed.borrow_mut().push(feature.name);
            }
            println!("{} ms", begun.elapsed().as_millis());
        }
    }

    /// Waits until a command prints the expected text on the server and on the laptop.
    fn both(&self, command: &str, expected: impl ToString) {
        for site in [&self.server, &self.laptop] {
            site.soon(command, |said| said == expected.to_string());
        }
    }

    /// Keeps the output of a command on the server for later stages.
    fn keep(&self, name: &'static str, command: &str) {
        self.kept
            .borrow_mut()
            .insert(name, self.server.says(command));
    }

    fn kept(&self, name: &str) -> String {
        self.kept.borrow()[name].clone()
    }

    fn rises(&self, name: &'static str, command: &str) {
        let before: u64 = self.kept(name).parse().unwrap();
        self.keep(name, command);
        assert!(self.kept(name).parse::<u64>().unwrap() > before);
    }

    fn accepts(&self, token: &str) -> bool {
        let request = agent().get(format!("http://{}/v1/token", self.apps));
        let request = request.header("Authorization", format!("Bearer {}", self.kept(token)));
        request.call().unwrap().status().is_success()
    }

    /// Sends a request below `/v1/projects` as a signed-in user.
    fn user_sends(&self, user: &str, request: &str, body: &Json) -> Json {
        let (method, path) = request.split_once(' ').unwrap();
        let token = TrialIssuer::new(b"").token_from(&format!("http://{}", self.apps), user);
        let request = ureq::http::Request::builder()
            .method(method)
            .uri(format!("http://{}/v1/projects{path}", self.apps))
            .header("Authorization", format!("Bearer {token}"));
        let body = body.as_object().map(|_| body.to_string());
        let request = request.body(body.unwrap_or_default()).unwrap();
        let mut answer = eventually("the replicas answer", || {
            let answer = agent().run(request.clone()).unwrap();
            (!answer.status().is_server_error()).then_some(answer)
        });
        let text = answer.body_mut().read_to_string().unwrap();
        assert!(answer.status().is_success(), "{text}");
        serde_json::from_str(&text).unwrap()
    }

    fn removes(&self, user: &str) {
        let request = format!("DELETE /members?project=p/@ann/roof/&user={user}");
        self.user_sends("ann", &request, &Json::Null);
    }

    fn is_member(&self, user: &str) -> bool {
        self.user_sends(user, "GET ", &Json::Null)["joined"] != json!([])
    }

    fn leaf_adds(&self, amount: i64) -> Leaf {
        let leaf = leaves::online(&self.leaf);
        leaf.own().counter("sold").add(amount).unwrap();
        let add = |scope: &Leaf, name| scope.own().counter(name).add(amount);
        leaf.transaction(|it| add(it, "billed").and(add(it, "shipped")))
            .unwrap();
        leaf
    }

    fn sensor_appends(&self, reading: usize) -> Leaf {
        let options = Leaf::options().device("air-1");
        let open = || {
            options
                .clone()
                .open_or_join(&self.sensor, self.kept("named"))
                .ok()
        };
        let sensor = eventually("the folder is free", open);
        sensor.log("readings/{name}/air").append(reading).unwrap();
        sensor
    }

    fn browser_adds(&self, amount: usize) {
        if let Some(browser) = &self.browser {
            writeln!(browser.stdin.as_ref().unwrap(), "{amount}").unwrap();
        }
    }

    fn browser_has_sent(&self, sum: usize) {
        if self.browser.is_some() {
            for name in ["points", "billed", "shipped"] {
                self.both(&format!("get web/{name}"), sum);
            }
            self.both("doc cat web/note", "x".repeat(sum));
            // The first file is in each backup.
            for photo in ["100", &sum.to_string()] {
                self.both(&format!("files get web/photo-{photo} -o -"), long(photo));
            }
        }
    }
}

fn serve_apps(server: &mut Site, address: &str) {
    let options = store_sign_in_keys(server, address);
    server.up_with(&[words(&options), vec!["--grant", "share p/"]].concat());
}

/// Returns the options for sign-in. The node stands for a failed provider, so it uses stored keys.
pub(crate) fn store_sign_in_keys(server: &Site, address: &str) -> String {
    let issuer = format!("http://{address}");
    let keys = json!({
        "issuer": issuer,
        "fetched_ms": meshwork_base::wall_clock::now_ms(),
        "keys": [TrialIssuer::new(b"").public_key()],
    });
    fs::write(server.folder().join("sign-in-keys.json"), keys.to_string()).unwrap();
    format!("--apps {address} --sign-in-with {issuer} --audience dev")
}

/// The folder with the mesh key and the backup, which no fire reaches.
pub(crate) struct Safe(TempDir);

impl Safe {
    pub(crate) fn of(founder: &Site) -> Self {
        let safe = Self(tempfile::tempdir().unwrap());
        fs::copy(founder.folder().join("mesh.key"), safe.path("key")).unwrap();
        safe
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    pub(crate) fn back_up(&self, site: &Site) {
        drop(fs::remove_file(self.path("backup")));
        site.ok(&["backup", &self.path("backup")]);
    }

    fn init(&self, options: &str) -> String {
        let (backup, key) = (self.path("backup"), self.path("key"));
        format!("init --restore {backup} --mesh-key {key} --http 127.0.0.1:0 --json {options}")
    }

    /// Returns the sorted names of the removed members.
    pub(crate) fn restore(&self, site: &Site, options: &str) -> Vec<String> {
        let report = site.json(&words(&self.init(options)));
        assert_eq!(report["mesh"], "home");
        let name = |member: &Json| member["name"].as_str().unwrap().to_owned();
        let mut names = Vec::from_iter(report["removed"].as_array().unwrap().iter().map(name));
        names.sort();
        names
    }
}

/// Commands as single lines, so that a row of the table stays short.
pub(crate) trait CommandLines {
    fn says(&self, command: &str) -> String;

    /// Repeats a command until it succeeds with a fitting output.
    fn soon(&self, command: &str, fits: impl Fn(&str) -> bool);

    fn does(&self, command: &str) {
        self.says(command);
    }

    fn number(&self, command: &str) -> usize {
        self.says(command).parse().unwrap()
    }

    fn soon_has(&self, command: &str, text: &str) {
        self.soon(command, |said| said.contains(text));
    }
}

impl CommandLines for Site {
    fn says(&self, command: &str) -> String {
        self.ok(&words(command)).trim().to_owned()
    }

    fn soon(&self, command: &str, fits: impl Fn(&str) -> bool) {
        let begun = Instant::now();
        crate::site::within(3 * PATIENCE, command, || {
            let output = self.run(&words(command));
            let is_done =
                output.status.success() && fits(String::from_utf8_lossy(&output.stdout).trim());
            assert!(
                is_done || begun.elapsed() < 2 * PATIENCE,
                "{command}: {output:?}\n{}",
                self.says("status")
            );
            is_done.then_some(())
        });
    }
}

pub(crate) fn words(command: &str) -> Vec<&str> {
    command.split(' ').collect()
}

/// Sets up and starts a node that detects failures quickly.
pub(crate) fn quick(command: &str) -> Site {
    let mut site = Site::empty();
    assert!(site.set_up(&words(command)).status.success());
    site.up_with(&["--loopback-timing"]);
    site
}

/// Returns a content that is too long to be stored in its key.
fn long(word: &str) -> String {
    word.repeat(40_000)
}

pub(crate) fn agent() -> ureq::Agent {
    let config = ureq::Agent::config_builder().proxy(None);
    config.http_status_as_error(false).build().into()
}
