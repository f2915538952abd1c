//! Names the parts for which a node waits in vain, for the status, the doctor and the metrics.

use std::time::{Duration, Instant};

use meshwork_base::locked::Locked;
use meshwork_net::internals::unanswered_name;
use meshwork_node::internals::mesh::{NodeStalls, node_stalls};

use super::Door;
use crate::answers::node::HangingPart;
use meshwork_synced::SyncedFolders;

/// Since when the reader of this process's log has taken no line. The program sets it.
pub static LOG_WAITS_SINCE: Locked<Option<Instant>> = Locked::new(None);

/// The values of [`HangingPart::part`].
pub(super) const PARTS: [&str; 8] = [STORE, CONTENTS, MEMBER, PEER, FOLDER, DNS, SIGN_IN, LOG];

const STORE: &str = "store";
const CONTENTS: &str = "contents";
const MEMBER: &str = "member";
const PEER: &str = "peer";
const FOLDER: &str = "folder";
const DNS: &str = "dns";
const SIGN_IN: &str = "sign_in";
const LOG: &str = "log";

/// Returns the hanging parts. A synced folder that does not answer delays this by up to 2 s.
pub(super) async fn find(door: &Door) -> Vec<HangingPart> {
    let mut found = of_node(node_stalls(&door.mesh).await.unwrap_or_default());

    for (path, waited) in SyncedFolders::of(&door.mesh).unanswered().await {
        // Remote clients may read the status, but have no access to the folders.
        let name = match door.gate.has_page() {
            true => String::new(),
            false => format!(" {}", path.display()),
        };
        let text = format!(
            "the synced folder{name} has not answered for {} s: check its disk or share",
            waited.as_secs()
        );
        found.push(hanging(FOLDER, Some(waited), text));
    }

    if let Some(name) = unanswered_name() {
        let text = format!(
            "no name server has answered for {name}: check the DNS settings of this machine"
        );
        found.push(hanging(DNS, None, text));
    }

    if let Some(problem) = door.issuer_problem.recent() {
        let text = format!("the keys of the identity provider cannot be fetched: {problem}");
        found.push(hanging(SIGN_IN, None, text));
    }

    if let Some(waited) = LOG_WAITS_SINCE.lock().map(|since| since.elapsed()) {
        let text = format!(
            "the reader of the log has taken no line for {} s, so lines are dropped: check the pipe or the terminal",
            waited.as_secs()
        );
        found.push(hanging(LOG, Some(waited), text));
    }
    found
}

fn of_node(stalls: NodeStalls) -> Vec<HangingPart> {
    let mut found = Vec::new();

    if let Some(waited) = stalls.store {
        let text = format!(
            "the disk of this node has ended no write for {} s: check the disk or its volume. The node returns by itself",
            waited.as_secs()
        );
        found.push(hanging(STORE, Some(waited), text));
    }

    if let Some(waited) = stalls.contents {
        let text = format!(
            "the disk with the contents of files has not answered for {} s: check the disk or its volume. Upload files at another member",
            waited.as_secs()
        );
        found.push(hanging(CONTENTS, Some(waited), text));
    }

    for name in stalls.disks {
        let text = format!(
            "the disk of {name} hangs, so the other members do its work: run `meshwork status` there"
        );
        found.push(hanging(MEMBER, None, text));
    }

    for (name, waited) in stalls.silent {
        let text = format!(
            "{name} answers probes, but no request for {} s, so the other members do its work: run `meshwork doctor` there, or restart it",
            waited.as_secs()
        );
        found.push(hanging(PEER, Some(waited), text));
    }
    found
}

fn hanging(part: &str, waited: Option<Duration>, text: String) -> HangingPart {
    HangingPart {
        part: part.to_owned(),
        seconds: waited.map(|it| it.as_secs()),
        text,
    }
}
