//! Prints version vectors, and the writers of concurrent values.

use std::collections::BTreeMap;
use std::time::Duration;

use meshwork::internals::doors::answers::bytes::Bytes;
use meshwork::internals::doors::answers::vectors::{CopyVersion, KeyCopies};
use meshwork_node::internals::values::ValueOrigin;
use meshwork_sync::Key;

use super::api_path::ApiPath;
use super::client::NodeClient;
use super::exit::Failure;
use super::output;

const WRITERS_SHOWN_MAX: usize = 8;
/// The wait for silent replicas, when only the names of the writers are needed.
const NAMES_WITHIN: Duration = Duration::from_secs(1);

/// Returns a vector such as `ann:3 ben:1`. A long vector keeps the writers in which copies differ.
pub(super) fn vector(copy: &CopyVersion, all: &KeyCopies) -> String {
    let entries = copy.vector.iter().map(|(replica, counter)| {
        let is_same = |it: &CopyVersion| {
            it.vector.get(replica) == Some(counter) && !it.gaps.contains(replica)
        };
        let gap = if copy.gaps.contains(replica) { "*" } else { "" };
        let entry = format!("{}:{counter}{gap}", writer(replica, &all.writers));
        (all.versions.iter().all(is_same), entry)
    });
    let mut entries = Vec::from_iter(entries);
    entries.sort();
    let more = entries.len().saturating_sub(WRITERS_SHOWN_MAX);
    let mut shown = Vec::from_iter(entries.into_iter().take(WRITERS_SHOWN_MAX).map(|it| it.1));
    shown.sort();
    shown.extend((more > 0).then(|| format!("and {more} more")));
    shown.join(" ")
}

/// Prints concurrent values. Their writers go to standard error, so scripts read only the values.
pub(super) fn print_siblings(
    door: &NodeClient,
    key: &Key,
    siblings: &[Bytes<'_>],
    origins: &[ValueOrigin],
) -> Result<(), Failure> {
    let copies: Result<KeyCopies, _> = door.get(ApiPath::of("where", key).within(NAMES_WITHIN));
    let names = copies.map(|it| it.writers).unwrap_or_default();
    if origins.is_empty() {
        output::note(
            "# each version of this record merges the fields of several writers: see `meshwork where`",
        );
    }
    for (index, Bytes(sibling)) in siblings.iter().enumerate() {
        if let Some(origin) = origins.get(index) {
            output::note(format_args!(
                "# written by {}:",
                writer(&origin.replica, &names)
            ));
        }
        output::entry(sibling)?;
    }
    Ok(())
}

fn writer(replica: &str, names: &BTreeMap<String, String>) -> String {
    output::one_line(names.get(replica).map_or(replica, String::as_str))
}
