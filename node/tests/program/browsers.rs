//! Tests in a browser: the dashboard of a node, and an application on `automerge-repo` with two
//! nodes.

use std::path::{Path, PathBuf};
use std::process::Command;

use meshwork_server::internals::TrialIssuer;

use crate::recovery::{store_sign_in_keys, words};
use crate::site::{Site, free_address, run_script};

/// The folder with `playwright-core`, if Node.js and a browser are installed too.
fn modules() -> Option<PathBuf> {
    let modules = std::env::var_os("MESHWORK_BROWSER_MODULES").map(PathBuf::from);
    let has = |program| Command::new(program).arg("--version").output().is_ok();
    let found = modules.filter(|_| has("node") && has("chromium"));
    if found.is_none() {
        println!(
            "SKIPPED: browsers need chromium, node and MESHWORK_BROWSER_MODULES, a folder with playwright-core"
        );
    }
    found
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// Restarts a node with its API for applications, and returns the address of that API.
pub(crate) fn open_apps(site: &mut Site) -> String {
    site.stop();
    site.up_with(&["--apps", "127.0.0.1:0", "--origin", "*"]);
    std::fs::read_to_string(site.folder().join("apps.addr")).unwrap()
}

fn run(script: &Path, modules: &Path, settings: &[(&str, &str)]) {
    let mut command = Command::new("node");
    command.arg(script).env("MESHWORK_BROWSER_MODULES", modules);
    print!("{}", run_script(command.envs(settings.iter().copied())));
}

#[test]
fn the_page_shows_the_node() {
    let Some(modules) = modules() else {
        return;
    };
    let mut site = Site::founded("one");
    site.stop();
    let address = free_address().to_string();
    let (url, options) = (
        format!("http://{address}"),
        store_sign_in_keys(&site, &address),
    );
    site.up_with(&[words(&options), vec!["--origin=*", "--grant=share p/"]].concat());
    let users = ["ann", "bob"]
        .map(|it| TrialIssuer::new(b"").token_from(&url, it))
        .join(",");
    let token = site.ok(&["token", "create", "page", "--admin"]);
    let script = root().join("node/tests/browser/dashboard.mjs");
    let link = site.ok(&["open", "--print"]);
    let settings = [
        ("MESHWORK_LINK", link.trim()),
        ("MESHWORK_USERS", users.as_str()),
        ("MESHWORK_URL", url.as_str()),
        ("MESHWORK_TOKEN", token.trim()),
    ];
    run(&script, &modules, &settings);
}

#[test]
fn two_browsers_on_two_nodes_work_on_one_list_also_while_apart() {
    let todo = root().join("examples/todo");
    let Some(modules) = modules() else {
        return;
    };
    if !todo.join("vendor/meshwork.js").exists() {
        return println!("SKIPPED: examples/todo/vendor.sh brings what the list needs");
    }
    let mut first = Site::founded("one");
    let mut second = Site::joined("two", &first.invite());
    let urls = [open_apps(&mut first), open_apps(&mut second)];
    let token = first.ok(&["token", "create", "todo", "--write", "automerge/"]);
    second.until_shown(&["token", "list"], "todo");
    let urls = urls.map(|url| {
        let address = url.strip_prefix("http://").unwrap();
        format!("ws://{address}/automerge?token={}", token.trim())
    });
    run(
        &todo.join("test.mjs"),
        &modules,
        &[("MESHWORK_URLS", &urls.join(","))],
    );
}

#[test]
fn a_busy_port_for_apps_names_its_own_option() {
    let mut site = Site::founded("one");
    site.stop();
    let other = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = other.local_addr().unwrap().to_string();
    site.refuses(&["up", "--apps", &address], 1, "with --apps");
}
