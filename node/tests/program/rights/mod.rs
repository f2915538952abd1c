//! The table of rights: every kind of caller tries every route and every command.
//!
//! `routes.txt` and `commands.txt` have the rows. A call counts as allowed unless it is refused for
//! a missing right, so the rows of destructive routes need no valid body.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::{Duration, Instant};

use meshwork_leaf::Leaf;
use meshwork_server::internals::TrialIssuer;

use crate::fleet::device;
use crate::recovery::{CommandLines, store_sign_in_keys, words};
use crate::site::{PATIENCE, Site, free_address, within};

/// The prefixes of all keys in the tables. `bank` is strong, and `names` has claims.
const PREFIXES: [&str; 5] = ["notes/", "bank/", "names/", "queues/", "sagas/"];
const ADMIN: &str = "any lease read write read* write* invite admin";

/// Returns the options for a token and a limited member, and the rights that both have with them.
fn limits() -> [(String, &'static str); 5] {
    let on_prefixes = |right| PREFIXES.map(|it| format!("--{right} {it}")).join(" ");
    [
        ("--write other/".into(), "any lease"),
        (on_prefixes("read"), "any read"),
        ("--read *".into(), "any read read*"),
        (on_prefixes("write"), "any lease read write"),
        ("--write *".into(), "any lease read write read* write*"),
    ]
}

struct Caller<'a> {
    name: String,
    site: &'a Site,
    token: String,
    rights: String,
    /// The column of `routes.txt` that applies: 0 on an administrator, and 1 on a limited member.
    column: usize,
}

impl Caller<'_> {
    /// Sends the request of a row. Returns the answer if it contradicts the row.
    fn try_route(&self, row: &[String]) -> Option<String> {
        let need = Some(&row[self.column]).filter(|it| *it != "=");
        let may = need
            .unwrap_or(&row[0])
            .split('|')
            .any(|it| it == "open" || words(&self.rights).contains(&it));
        if may && row[3] == "/v1/stop" {
            return None;
        }
        let (method, path, body) = (&row[2], filled(&row[3]), row[4..].join(" "));
        let listener = if path.starts_with("/v1/folders") {
            "door.addr"
        } else {
            "apps.addr"
        };
        let address = stored(self.site, listener).replace("http://", "");
        let (token, length) = (&self.token, body.len());
        let mut stream = TcpStream::connect(&address).unwrap();
        stream.set_read_timeout(Some(PATIENCE / 2)).unwrap();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nContent-Length: {length}\r\nAuthorization: Bearer {token}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).unwrap();
        let (mut answer, mut piece, begun) = (String::new(), [0; 4_096], Instant::now());
        while let Ok(count @ 1..) = stream.read(&mut piece) {
            answer += &String::from_utf8_lossy(&piece[..count]);
            if answer.len() > piece.len() || begun.elapsed() > PATIENCE / 2 {
                break;
            }
            // A stream may report its refusal as an event, and does not end otherwise.
            if may && answer.contains("text/event-stream") {
                stream
                    .set_read_timeout(Some(Duration::from_millis(100)))
                    .unwrap();
            }
        }
        let is_refused = [
            "HTTP/1.1 401",
            "HTTP/1.1 403",
            r#""code":"not_granted""#,
            r#""code":"member_limited""#,
        ]
        .iter()
        .any(|it| answer.contains(it));
        (is_refused == may || answer.is_empty())
            .then(|| format!("{}: {method} {path}: {answer:?}", self.name))
    }
}

/// Runs the command of a row. Returns its messages if they contradict the row.
fn try_command(site: &Site, rights: &str, row: &[String]) -> Option<String> {
    let may = words(rights).contains(&row[0].as_str());
    let line = row[1..]
        .join(" ")
        .replace("ADDRESS", &stored(site, "apps.addr").replace("http://", ""));
    let mut command = site.command(&words(&line));
    let [out, notes] = ["out", "notes"].map(|it| File::create(site.path(it)).unwrap());
    command
        .current_dir(site.root.path())
        .stdout(out)
        .stderr(notes);
    // Some commands never end if they are allowed.
    let deadline = Instant::now() + if may { PATIENCE / 10 } else { PATIENCE / 2 };
    let mut child = command.spawn().unwrap();
    within(2 * PATIENCE, &line, || {
        (child.try_wait().unwrap().is_some() || Instant::now() > deadline).then_some(())
    });
    drop(child.kill());
    let code = child.wait().unwrap().code();
    let said = fs::read_to_string(site.path("notes")).unwrap();
    let names_limits = ["may only", "limited", "may not"]
        .iter()
        .any(|it| said.contains(it));
    let fits = match may {
        true => code == Some(0) || code != Some(2) && !names_limits,
        false => code == Some(6) && names_limits,
    };
    (!fits).then(|| format!("a member with `{rights}`: {line}: {code:?} {said:?}"))
}

fn filled(path: &str) -> String {
    let key = match path.split('/').nth(2) {
        Some("strong") => "bank/a",
        Some("claims") => "names/a",
        Some("docs") => "notes/document",
        Some("files" | "uploads") => "notes/file",
        _ => "notes/a",
    };
    let word = if path.contains("queues") {
        "retry"
    } else {
        "undo"
    };
    let values = [
        ("KEY", key),
        ("{word}", word),
        ("{namespace}", "notes"),
        ("{queue}", "mail"),
        ("{saga}", "order"),
        ("{job}", "1"),
        ("{run}", "067kccvjxl6y7"),
        ("{id}", "none"),
    ];
    values
        .iter()
        .fold(path.into(), |path, (name, value)| path.replace(name, value))
}

fn rows(table: &str) -> Vec<Vec<String>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/program/rights");
    let text = fs::read_to_string(folder.join(table)).unwrap();
    let lines = text
        .lines()
        .filter(|it| !it.is_empty() && !it.starts_with('#'));
    lines
        .map(|it| it.split_whitespace().map(String::from).collect())
        .collect()
}

fn stored(site: &Site, file: &str) -> String {
    fs::read_to_string(site.folder().join(file)).unwrap()
}

/// Starts a node with sign-in, and with the files that the commands read.
fn start(command: &str) -> Site {
    let (mut site, address) = (Site::empty(), free_address().to_string());
    assert!(site.set_up(&words(command)).status.success());
    let options = store_sign_in_keys(&site, &address);
    let grants = PREFIXES.map(|it| format!("--grant=write {it} if sub=ann"));
    let mut args = words(&options);
    args.extend(["--grant=share p/", "--allow-faults"]);
    args.extend(grants.iter().map(String::as_str));
    site.up_with(&args);
    for (name, text) in [
        (
            "saga.json",
            r#"{"name":"order","steps":[{"name":"pack","do":["true"]}]}"#,
        ),
        ("txn.json", r#"{"then":[{"put":"bank/a","value":"1"}]}"#),
        (
            "edits.json",
            r#"{"startContent":"","endContent":"a","txns":[{"patches":[[0,0,"a"]]}]}"#,
        ),
        ("token", "mwt_none"),
        ("schema.json", "{}"),
    ] {
        fs::write(site.path(name), text).unwrap();
    }
    site
}

/// Starts a server, and its limited members with their rights. The first one is a gateway.
fn start_mesh() -> (Site, Vec<(Site, &'static str)>) {
    let server = start("init --mesh home --name server --voter");
    server.until_led();
    server.does("namespace create bank --strong");
    server.does("namespace create names --claims");
    server.does("view create notes");
    let members = limits()
        .into_iter()
        .enumerate()
        .map(|(n, (options, rights))| {
            // With a partial list, a member would not know the tokens for other keys.
            let ticket = server.says(&format!("invite {options} --member-list whole"));
            let member = start(&format!("join {ticket} --name m{n}"));
            server.does(&format!("backup {}", member.path("saved")));
            server.does(&format!("strong backup {}", member.path("strong")));
            fs::copy(server.folder().join("mesh.key"), member.path("old.key")).unwrap();
            member.soon_has("namespace list --claims", "names");
            (member, rights)
        });
    let members = members.collect();
    server.does("invite --leaf --write other/ --via m0");
    (server, members)
}

fn callers<'a>(server: &'a Site, members: &'a [(Site, &str)]) -> Vec<Caller<'a>> {
    let caller = |name: &str, token: String, rights: &str| Caller {
        name: name.into(),
        site: server,
        token,
        rights: rights.into(),
        column: 0,
    };
    let create = |name: &str, options: &str| server.says(&format!("token create {name} {options}"));
    let user = |name: &str| TrialIssuer::new(b"").token_from(&stored(server, "apps.addr"), name);
    let admin = create("admin", "--admin");
    let mut all = vec![
        caller("no token", String::new(), ""),
        caller("a revoked token", create("revoked", "--admin"), ""),
        caller("a link", create("link", "--link notes/"), "link"),
        caller("an inviter", create("inviter", "--invite"), "any invite"),
        caller("the user ann", user("ann"), "any user ann read write"),
        caller("the user bob", user("bob"), "any user"),
    ];
    server.does("token revoke revoked");
    for (n, ((options, rights), (site, _))) in limits().into_iter().zip(members).enumerate() {
        all.push(caller(&options, create(&format!("t{n}"), &options), rights));
        for (kind, token) in [
            ("owner", stored(site, "door.token")),
            ("guest", admin.clone()),
        ] {
            let name = format!("the {kind} of a member with {options}");
            all.push(Caller {
                site,
                column: 1,
                ..caller(&name, token, &format!("{kind} {rights}"))
            });
        }
    }
    all.push(caller("--admin", admin, ADMIN));
    all.push(caller(
        "the owner",
        stored(server, "door.token"),
        &format!("owner {ADMIN}"),
    ));
    all
}

#[test]
#[ignore = "long"]
fn each_caller_has_exactly_its_rights_on_every_route() {
    let (server, members) = start_mesh();
    let (callers, mut wrong) = (callers(&server, &members), Vec::new());
    let own_token = ["any", "=", "GET", "/v1/token"].map(String::from);
    within(PATIENCE, "all members know the tokens", || {
        callers
            .iter()
            .filter(|it| it.column == 1)
            .all(|it| it.try_route(&own_token).is_none())
            .then_some(())
    });
    for row in rows("routes.txt") {
        wrong.extend(callers.iter().filter_map(|it| it.try_route(&row)));
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
#[ignore = "long"]
fn each_member_has_exactly_its_rights_in_every_command() {
    let (server, mut members) = start_mesh();
    let _spare = Site::joined("spare", &server.says("invite --read other/"));
    let ticket = server.says("invite --leaf --write other/{name}/");
    let (till, _folder) = device(Leaf::options().device("till"), &ticket);
    till.sync(PATIENCE).unwrap();
    members.push((server, ADMIN));
    members
        .iter()
        .for_each(|it| it.0.soon_has("members", "spare"));
    let mut wrong = Vec::new();
    for row in rows("commands.txt").iter().filter(|it| it[0] != "-") {
        wrong.extend(
            members
                .iter()
                .filter_map(|(site, rights)| try_command(site, rights, row)),
        );
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_route_has_a_row() {
    let mut routes = BTreeSet::new();
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("server/src/http/routes");
    for file in fs::read_dir(folder).unwrap() {
        let text = fs::read_to_string(file.unwrap().path()).unwrap();
        let entries = text.lines().filter_map(|it| it.trim().split_once("\" =>"));
        routes.extend(entries.map(|it| it.0.replace('"', "").replace("{namespace}/{name}", "KEY")));
    }
    let route_of = |row: Vec<String>| format!("{} {}", row[2], row[3].split('?').next().unwrap());
    let listed = BTreeSet::from_iter(rows("routes.txt").into_iter().map(route_of));
    assert_eq!(
        &routes ^ &listed,
        BTreeSet::new(),
        "routes.txt differs in these routes"
    );
}

#[test]
fn every_command_has_a_row() {
    let (site, rows) = (Site::empty(), rows("commands.txt"));
    let (mut open, mut count) = (vec![Vec::<String>::new()], 0);
    while let Some(command) = open.pop() {
        let row = rows.iter().find(|it| it[1..].starts_with(&command));
        let row = row.unwrap_or_else(|| panic!("add {command:?} to commands.txt"));
        if row[0] == "-" {
            continue;
        }
        let help = site.says(format!("{} --help", command.join(" ")).trim());
        let list = match command.is_empty() {
            true => help.split("\nOptions:").next(),
            false => help.split("\n\n").find(|it| it.starts_with("Commands:")),
        };
        let lines = list.into_iter().flat_map(str::lines);
        let names = lines.filter_map(|it| it.strip_prefix("  ")?.split(' ').next());
        for name in names.filter(|it| !["", "help"].contains(it)) {
            open.push([command.clone(), vec![name.to_owned()]].concat());
            count += 1;
        }
    }
    assert!(count > 100, "the help lists only {count} commands");
}
