//! Tests of the state of a folder.

use super::*;

fn path(text: &str) -> FolderPath {
    FolderPath::new(text.as_bytes()).unwrap()
}

pub(crate) fn agreed(path: FolderPath) -> AgreedFile {
    AgreedFile {
        name: path.clone(),
        path,
        versions: Vec::new(),
        content: Content {
            hash: [7; 32],
            bytes: 1,
        },
        facts: FileFacts::default(),
        form: FileForm::Whole,
        wish: None,
        is_leaving: false,
        is_fresh: false,
    }
}

fn file(name: &str, bytes: u64) -> DiskFile {
    DiskFile {
        path: path(name),
        facts: FileFacts {
            bytes,
            ..FileFacts::default()
        },
        form: FileForm::Whole,
        content: None,
        is_settled: true,
    }
}

fn scan(state: &mut FolderState, part: ScannedPart, files: &[(&str, u64)]) {
    let files = files.iter().map(|(name, bytes)| file(name, *bytes));
    let found = ScannedFiles {
        part,
        files: files.collect(),
        ..ScannedFiles::default()
    };
    state.end_scan(found, &DiskRules::default());
}

fn names(state: &FolderState) -> Vec<String> {
    state.disk.files.keys().map(ToString::to_string).collect()
}

#[test]
fn a_scan_does_not_overrule_a_later_step() {
    let (mut state, rules) = (FolderState::default(), DiskRules::default());
    state.begin_scan();
    let agreed = |name: &str, is_leaving| AgreedFile {
        is_leaving,
        ..agreed(path(name))
    };
    for record in [
        FolderRecord::Placing(agreed("new", false)),
        FolderRecord::Agreed(agreed("new", false)),
        FolderRecord::Agreed(agreed("old", true)),
        FolderRecord::Gone(path("old")),
        // These files were not changed by the folder itself.
        FolderRecord::Agreed(agreed("deleted", false)),
        FolderRecord::Agreed(agreed("other", false)),
        FolderRecord::Gone(path("other")),
    ] {
        state.apply(record, &rules);
    }
    scan(&mut state, ScannedPart::all(), &[("old", 1), ("other", 1)]);
    assert_eq!(names(&state), ["new", "other"]);
}

#[test]
fn a_scan_of_a_part_leaves_the_rest_as_it_is() {
    let mut state = FolderState::default();
    let all = [("a/1", 1), ("a/b/1", 1), ("a/b/c/1", 1), ("c", 1)];
    scan(&mut state, ScannedPart::all(), &all);
    let flat = ScannedPart {
        flat: [Some(path("a"))].into(),
        ..ScannedPart::default()
    };
    scan(&mut state, flat, &[("a/2", 2)]);
    assert_eq!(names(&state), ["a/2", "a/b/1", "a/b/c/1", "c"]);
    let deep = ScannedPart {
        deep: [Some(path("a/b"))].into(),
        ..ScannedPart::default()
    };
    scan(&mut state, deep, &[("a/b/c/2", 2)]);
    assert_eq!(names(&state), ["a/2", "a/b/c/2", "c"]);
}

#[test]
fn a_write_is_in_the_tree_at_once() {
    let mut state = FolderState::default();
    let version = |number: u64| FileVersion {
        id: VersionId {
            writer: [1; 8],
            number,
        },
        content: Content {
            hash: [7; 32],
            bytes: 1,
        },
        modified_ms: 0,
        executable: false,
    };
    let [first, second, third] = [1, 2, 3].map(version);
    state.note_versions(path("a"), vec![first, second]);
    state.note_write((&path("a"), third.id), &[first.id], Some(third));
    assert_eq!(state.mesh[&path("a")], [third, second]);
    let fourth = version(4).id;
    state.note_write((&path("a"), fourth), &[second.id, third.id], None);
    assert!(state.mesh.is_empty() && state.written[&path("a")] == fourth);
    state.note_versions(path("a"), Vec::new());
    assert!(state.written.is_empty());
}

#[test]
fn the_content_of_an_unchanged_file_stays_known() {
    let (mut state, rules) = (FolderState::default(), DiskRules::default());
    let content = Some(Content {
        hash: [7; 32],
        bytes: 1,
    });
    for name in ["a", "b"] {
        let file = file(name, 1);
        state.learn(DiskFile { content, ..file }, &rules);
    }
    scan(&mut state, ScannedPart::all(), &[("a", 1), ("b", 2)]);
    let contents = state.disk.files.values().map(|file| file.content);
    assert_eq!(contents.collect::<Vec<_>>(), [content, None]);
}
