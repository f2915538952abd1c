//! This test has a process of its own, because a process has one log and one panic hook.

use std::sync::mpsc::sync_channel;
use std::thread;

use meshwork_guest::catch_panic;
use meshwork_guest::log::{self, Level};
use tracing::{Span, debug, field, info, info_span, warn};

#[test]
fn the_log_has_the_events_and_panics_of_meshwork_with_their_spans() {
    let (sender, lines) = sync_channel(16);
    let receive = move |level, target: &str, message: &str| {
        drop(sender.try_send(format!("{level} {target} {message}")));
    };
    log::forward_to(Level::WARN, Box::new(receive));

    let node = info_span!(target: "meshwork_node", "node", name = field::Empty);
    node.record("name", field::display("a"));
    let request = node.in_scope(|| {
        warn!(target: "meshwork_node", peers = 2, "split");
        info!(target: "meshwork_node", "above the level");
        warn!(target: "quinn", "from a dependency");
        info_span!(target: "meshwork_node", parent: Span::current(), "put")
    });

    // A span outlives its parent, and moves between threads.
    drop(node);
    let on_other_thread = move || request.in_scope(|| warn!(target: "meshwork_store", "slow"));
    assert!(thread::spawn(on_other_thread).join().is_ok());
    debug!(target: "meshwork_node", "above the level");
    warn!(target: "meshwork_node", "outside");

    let panicked: Result<(), String> = catch_panic(|| panic!("planted {}", line!() > 0));
    log::turn_off();
    warn!(target: "meshwork_node", "after the end");

    // The hook hides the messages of failed assertions, too.
    drop(std::panic::take_hook());
    let mut lines = Vec::from_iter(lines);
    let last = lines.pop().unwrap_or_default();
    assert_eq!(panicked, Err("planted true".into()));
    assert!(
        last.starts_with("ERROR meshwork::panic ") && last.ends_with(" planted true"),
        "{last}"
    );

    let expected = [
        "WARN meshwork_node node{name=a}: split peers=2",
        "WARN meshwork_store node{name=a}: put{}: slow",
        "WARN meshwork_node outside",
    ];
    assert_eq!(lines, expected);
}
