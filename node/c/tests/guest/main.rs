//! The library is a good guest in its host program. Each rule runs against each binding.
//!
//! Each test also checks that the library prints nothing, and that the host exits cleanly.
#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, reason = "a test")]

#[path = "../../../tests/artifacts/mod.rs"]
mod artifacts;
#[path = "../compiler/mod.rs"]
mod compiler;
mod host;
mod resets;

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use host::{Binding, Host, Site, until};
use resets::survives_reset_tls_connections;

macro_rules! table {
    (bindings: $($module:ident = $binding:ident),+; rules: $rules:tt) => {$(
        mod $module {
            table!($binding $rules);
        }
    )+};
    ($binding:ident [$($rule:ident,)+]) => {$(
        #[test]
        fn $rule() {
            if let Some(site) = super::Site::new(super::Binding::$binding) {
                super::$rule(site);
            }
        }
    )+};
}

table! {
    bindings: c_leaf = CLeaf, c_node = CNode, python_leaf = PythonLeaf, python_node = PythonNode;
    rules: [
        survives_reset_tls_connections,
        changes_no_handler_and_no_mask,
        leaves_signals_to_the_threads_of_the_host,
        works_while_signals_interrupt_it,
        closes_each_descriptor_on_exec,
        refuses_each_call_in_a_forked_child,
        lets_a_forked_child_open_its_own_folder,
        leaves_no_lock_or_port_to_an_orphan,
        fails_silently_without_descriptors,
        writes_and_closes_during_the_exit,
        sends_its_log_to_the_host,
    ]
}

fn changes_no_handler_and_no_mask(site: Site) {
    let signals = |host: &Host| {
        let status = fs::read_to_string(host.proc().join("status")).unwrap();
        ["SigBlk:", "SigIgn:", "SigCgt:"].map(|name| {
            let line = status.lines().find_map(|it| it.strip_prefix(name));
            // The C library handles signals 32 and 33 itself, from the first thread on.
            u64::from_str_radix(line.unwrap().trim(), 16).unwrap() & !(0b11 << 31)
        })
    };
    let mut host = site.start();
    let before = signals(&host);

    for command in ["open data", "write parent", "sync", "close"] {
        host.run(command);
        assert_eq!(signals(&host), before, "{command}");
    }
    host.finish();
}

fn leaves_signals_to_the_threads_of_the_host(site: Site) {
    let mut host = site.open();
    for command in ["write parent", "sync", "sigwait"] {
        host.run(command);
    }
    host.finish();
}

fn works_while_signals_interrupt_it(site: Site) {
    let mut host = site.start();
    for command in ["timer", "open data", "write parent", "sync", "close"] {
        host.run(command);
    }
    host.finish();

    site.assert_stored(10);
}

fn closes_each_descriptor_on_exec(site: Site) {
    const O_CLOEXEC: u32 = 0o2_000_000;
    let descriptors = |host: &Host| -> BTreeSet<PathBuf> {
        let entries = fs::read_dir(host.proc().join("fdinfo")).unwrap();
        entries.map(|it| it.unwrap().path()).collect()
    };
    let mut host = site.start();
    let before = descriptors(&host);

    for command in ["open data", "write parent", "sync"] {
        host.run(command);
    }
    let opened = &descriptors(&host) - &before;
    assert!(opened.len() >= 4, "{opened:?}");

    // A descriptor may have been closed meanwhile.
    for info in opened.iter().filter_map(|it| fs::read_to_string(it).ok()) {
        let flags = info.lines().find_map(|it| it.strip_prefix("flags:"));
        let flags = u32::from_str_radix(flags.unwrap().trim(), 8).unwrap();
        assert_ne!(flags & O_CLOEXEC, 0, "{info}");
    }
    host.finish();
}

fn refuses_each_call_in_a_forked_child(site: Site) {
    let mut host = site.open();
    for command in ["write before", "sync", "fork"] {
        host.run(command);
    }

    for command in ["write child", "calls"] {
        let refusal = host.ask(command);
        let has_remedy = refusal.contains("forked") && refusal.contains("a folder of its own");
        assert!(
            refusal.starts_with("error ") && has_remedy,
            "{command}: {refusal}"
        );
    }
    host.run("close");
    assert_eq!(host.ask("exit"), "child 0");

    // The parent still has its lock, its connection and its files.
    let second = site.start().ask("open data");
    assert!(
        second.starts_with("error ") && second.contains("in use"),
        "{second}"
    );
    for command in ["write after", "sync", "close"] {
        host.run(command);
    }
    host.finish();

    site.assert_stored(20);
}

fn lets_a_forked_child_open_its_own_folder(site: Site) {
    let mut host = site.start();
    for command in [
        "log",
        "open data",
        "fork",
        "open other",
        "write child",
        "sync",
    ] {
        host.run(command);
    }
    assert_eq!(host.ask("count"), "10");
    host.run("close");
    assert_eq!(host.ask("exit"), "child 0");

    for command in ["write parent", "sync"] {
        host.run(command);
    }
    host.finish();
}

fn leaves_no_lock_or_port_to_an_orphan(mut site: Site) {
    site.fix_port();
    let mut parent = site.open();
    for command in ["write parent", "orphan"] {
        parent.run(command);
    }

    // The orphan lives until `parent` is dropped.
    parent.kill();
    if site.member.is_none() {
        assert!(std::net::TcpStream::connect(&site.address).is_err());
    }
    site.assert_stored(10);
}

/// A node panics here, because it cannot build its runtime.
fn fails_silently_without_descriptors(site: Site) {
    let mut host = site.start();
    host.run("starve");

    let refusal = host.ask("open data");
    assert!(refusal.contains("Too many open files"), "{refusal}");
    host.finish();
}

fn writes_and_closes_during_the_exit(site: Site) {
    let mut host = site.open();
    host.run("write parent");
    host.run("atexit");
    host.finish();

    site.assert_stored(20);
}

fn sends_its_log_to_the_host(site: Site) {
    let mut host = site.start();
    for command in ["log", "open data", "write parent", "sync"] {
        host.run(command);
    }

    let line = until("a line arrives", || {
        Some(host.ask("logged")).filter(|it| !it.is_empty())
    });
    let (target, message) = line.split_once(' ').unwrap();
    assert!(
        target.starts_with("meshwork") && !message.is_empty(),
        "{line}"
    );
    host.finish();
}

#[test]
fn the_forked_child_in_c_tries_each_function_with_a_handle() {
    let headers = [
        include_str!("../../include/meshwork.h"),
        include_str!("../../include/meshwork_leaf.h"),
    ];
    let tried = [include_str!("node_calls.h"), include_str!("leaf_calls.h")].concat();
    let handles = [
        "const meshwork_node *",
        "meshwork_watch *",
        "meshwork_leaf *",
        "meshwork_leaf_changes *",
        "meshwork_leaf_job *",
    ];

    let declarations = headers.iter().flat_map(|it| it.lines());
    let functions = declarations.filter_map(|it| it.strip_prefix("int ")?.split_once('('));
    let functions = Vec::from_iter(
        functions.filter(|it| handles.iter().any(|handle| it.1.starts_with(handle))),
    );
    assert!(functions.len() > 60);

    for (name, _) in functions {
        // A child may close its handles, which does not affect the parent.
        let closes = name.contains("_shutdown") || name.ends_with("_close");
        let check = if closes { "" } else { "REFUSED(" };
        assert!(tried.contains(&format!("{check}{name}(")), "{name}");
    }
}
