//! Each kind of stored state declares its part of a backup, and its effect on a downgrade.

use std::collections::BTreeSet;

use meshwork_sync::Space;
use meshwork_test_formats::Sample;

use crate::house::sources;
use crate::{LAYERS, read, root};

/// Returns the texts of the constants in some code.
fn constants(code: &str) -> impl Iterator<Item = String> {
    let lines = code.lines().filter(|line| line.contains("const "));
    lines.filter_map(|line| Some(line.split('"').nth(1)?.to_owned()))
}

/// The spaces and records of the store, the mesh's own namespaces, and the files of a data folder.
fn kinds_of_stored_state() -> Vec<String> {
    let mut kinds = Vec::from(Space::ALL.map(|space| space.name().to_owned()));
    kinds.extend(constants(&read("sync/src/records.rs")));
    for (folder, _) in LAYERS {
        for (_, code) in sources(&root().join(folder).join("src")) {
            kinds.extend(
                constants(&code).filter(|it| it.starts_with("meshwork.") && it != "meshwork."),
            );
        }
    }
    let settings = read("docs/settings.md");
    let files = settings
        .lines()
        .skip_while(|row| !row.starts_with("| `settings.toml`"));
    for cell in files.map_while(|row| row.split('|').nth(1)) {
        kinds.extend(cell.split('`').skip(1).step_by(2).map(str::to_owned));
    }
    assert!(kinds.len() > 60, "the kinds are not found any more");
    kinds
}

/// Kinds that were added under the present number of the data folder, each with the reason why the
/// previous release gives right answers without it.
const SAFE_TO_IGNORE: &[(&str, &str)] = &[
    (
        "history-gap/",
        "0.4.0 does not report gaps, so later releases treat its whole history as incomplete",
    ),
    (
        "lost-deletion/",
        "0.4.0 reports no lost deletions, and the record changes no key",
    ),
    (
        "late-version/",
        "the record exists for moments, and changes no key. The version joins the history after the next \
     upgrade",
    ),
    (
        "meshwork.owner.",
        "0.3.0 keeps the record, and takes the creator for the owner, as before the handover. It also \
     ignores the erasure of such a creator, so the project stays whole",
    ),
];

#[test]
fn a_new_kind_of_stored_state_is_safe_to_ignore_or_raises_the_number_of_the_data_folder() {
    let folder = tempfile::tempdir().unwrap();
    meshwork_store::DataDir::open(folder.path()).unwrap();
    let format = std::fs::read_to_string(folder.path().join("format")).unwrap();
    let number = format.split_whitespace().last().unwrap();

    let mut sample = Sample::new("data_folders", number);
    for kind in BTreeSet::from_iter(kinds_of_stored_state()) {
        if SAFE_TO_IGNORE.iter().all(|it| it.0 != kind) {
            sample = sample.text("kind", &kind);
        }
    }
    sample.check();
}

#[test]
fn each_kind_of_stored_state_has_a_row_in_the_parts_of_a_backup() {
    let mut kinds = kinds_of_stored_state();
    let page = read("docs/backups.md");
    let (_, declared) = page.split_once("## The parts of a backup").unwrap();
    kinds.retain(|kind| !declared.contains(&format!("`{kind}`")));
    assert!(
        kinds.is_empty(),
        "{kinds:?}: add them to backups and to tests/program/recovery.rs, or give the reason in docs/backups.md"
    );
}
