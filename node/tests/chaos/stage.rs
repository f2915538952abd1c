//! The nodes of a test, and the settings of a run.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use meshwork::traces::Trace;

use crate::bridge::Bridge;
use crate::site::{Site, eventually, free_address};

/// Starts nodes that see each other and are idle. If there is a bridge, each of them has its own
/// simulated machine.
pub(crate) fn found(nodes: usize, bridge: Option<&Bridge>) -> Vec<Site> {
    let mut sites: Vec<Site> = Vec::new();
    for node in 0..nodes {
        let mut site = Site::empty();
        join(&mut site, node, sites.first(), bridge);
        sites.push(site);
    }
    await_rest(&sites.iter().collect::<Vec<_>>());
    sites
}

/// Sets a node up and starts it. The node founds the mesh, or joins with a ticket of `by`.
pub(crate) fn join(site: &mut Site, node: usize, by: Option<&Site>, bridge: Option<&Bridge>) {
    site.namespace = bridge.map(|bridge| bridge.namespace(node));
    let address = bridge.map_or("127.0.0.1".into(), |bridge| bridge.address(node));
    // The port stays the same across restarts. If all nodes came back at other addresses, they
    // could not find each other.
    let port = bridge.map_or_else(|| free_address().port(), |_| 7_117);
    let (name, listen) = (format!("n{node}"), format!("{address}:{port}"));
    let ticket = by.map(Site::invite);
    let begin = match &ticket {
        None => ["init", "--mesh", "chaos"].to_vec(),
        Some(ticket) => ["join", ticket].to_vec(),
    };
    let places = ["--name", &name, "--listen", &listen];
    let door = ["--http", "127.0.0.1:0"];
    site.ok(&[&begin[..], &places, &door].concat());
    site.up();
}

/// Waits until the nodes see each other and no others, and no data is on its way between them.
pub(crate) fn await_rest(sites: &[&Site]) {
    for site in sites {
        eventually("all see each other and nothing is left to deliver", || {
            let status = site.json(&["status", "--json"]);
            let busy = [
                "outbox_deltas",
                "outbox_partitions",
                "partitions_filling",
                "partitions_leaving",
            ];
            let idle = |what: &str| status["status"][what] == 0;
            (site.alive() == sites.len() && busy.into_iter().all(idle)).then_some(())
        });
    }
}

/// A history that one author typed, if the collection of histories is available.
pub(crate) fn history() -> Option<Rc<Trace>> {
    let root = std::env::var_os("MESHWORK_DATA").map(PathBuf::from);
    let path = root.map(|root| root.join("editing-traces/sveltecomponent.json.gz"));
    let trace = path.and_then(|path| Trace::open(&path).ok());
    if trace.is_none() {
        println!("SKIPPED: no editing history in MESHWORK_DATA");
    }
    trace.map(Rc::new)
}

/// The seed to repeat, or a new one, and the duration.
pub(crate) fn wishes(seconds: u64) -> (u64, Duration) {
    let number = |variable: &str| {
        let text = std::env::var(variable).ok();
        text.map(|text| text.parse::<u64>().unwrap())
    };
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap();
    let seed = number("MESHWORK_CHAOS_SEED").unwrap_or(since.subsec_nanos().into());
    let seconds = number("MESHWORK_CHAOS_SECONDS").unwrap_or(seconds);
    println!("MESHWORK_CHAOS_SEED={seed} MESHWORK_CHAOS_SECONDS={seconds}");
    (seed, Duration::from_secs(seconds))
}
