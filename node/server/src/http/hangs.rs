//! Names the parts for which a node waits in vain, for the status, the doctor and the metrics.

use std::time::{Duration, Instant};

use meshwork_base::locked::Locked;
use meshwork_node::internals::mesh::disk_stalls;

use super::Door;
use crate::answers::node::HangingPart;
use crate::folders::SyncedFolders;

/// Since when the reader of this process's log has taken no line. The program sets it.
pub static LOG_WAITS_SINCE: Locked<Option<Instant>> = Locked::new(None);

/// The values of [`HangingPart::part`].
pub(super) const PARTS: [&str; 5] = [STORE, MEMBER, FOLDER, SIGN_IN, LOG];

const STORE: &str = "store";
const MEMBER: &str = "member";
const FOLDER: &str = "folder";
const SIGN_IN: &str = "sign_in";
const LOG: &str = "log";

/// Returns the hanging parts. A synced folder that does not answer delays this by up to 2 s.
pub(super) async fn find(door: &Door) -> Vec<HangingPart> {
    let mut found = Vec::new();
    let mut add = |part: &str, waited: Option<Duration>, text: String| {
        found.push(HangingPart {
            part: part.to_owned(),
            seconds: waited.map(|it| it.as_secs()),
            text,
        });
    };

    let stalls = disk_stalls(&door.mesh).await.unwrap_or_default();
    if let Some(waited) = stalls.own {
        let text = format!(
            "the disk of this node has ended no write for {} s: check the disk or its volume. The node returns by itself",
            waited.as_secs()
        );
        add(STORE, Some(waited), text);
    }
    for name in stalls.members {
        let text = format!(
            "the disk of {name} hangs, so the other members do its work: run `meshwork status` there"
        );
        add(MEMBER, None, text);
    }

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
        add(FOLDER, Some(waited), text);
    }

    if let Some(problem) = door.issuer_problem.recent() {
        let text = format!("the keys of the identity provider cannot be fetched: {problem}");
        add(SIGN_IN, None, text);
    }

    if let Some(waited) = LOG_WAITS_SINCE.lock().map(|since| since.elapsed()) {
        let text = format!(
            "the reader of the log has taken no line for {} s, so lines are dropped: check the pipe or the terminal",
            waited.as_secs()
        );
        add(LOG, Some(waited), text);
    }
    found
}
