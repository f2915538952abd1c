//! Rules for names and modules.
//!
//! Each type has its own name, and the dependencies between modules have one direction.

use crate::{LAYERS, root};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Names that two types of one crate share. Programs distinguish them by their modules. Remove
/// names from this list, and add none.
const TWICE: [&str; 4] = ["DecodeMessage", "Fault", "Outcome", "Violation"];

#[test]
fn a_name_stands_for_one_type_in_a_crate() {
    let mut found: BTreeMap<(String, String), BTreeSet<PathBuf>> = BTreeMap::new();
    for (folder, _) in LAYERS {
        for (path, text) in sources(&root().join(folder).join("src")) {
            for name in text.lines().filter_map(defined_type) {
                // A build contains only one system.
                let system = ["macos", "windows"]
                    .into_iter()
                    .find(|it| path.parent().unwrap().ends_with(it));
                let found = found.entry((system.unwrap_or(folder).to_owned(), name.to_owned()));
                found.or_default().insert(path.clone());
            }
        }
    }
    assert!(found.len() > 500, "types are not found any more");
    for ((part, name), files) in found {
        assert!(
            files.len() == 1 || TWICE.contains(&name.as_str()),
            "{part} has more than one type that is called {name}: {files:?}; give each a name that says which it is"
        );
    }
}

#[test]
fn modules_of_the_node_lead_in_one_direction() {
    let ring = ring_of("node/node/src", "Mesh");
    assert!(
        ring.is_empty(),
        "modules of node/node/src import each other in a ring: {ring:?}; move what both need below them"
    );
}

#[test]
fn commands_in_messages_quote_their_arguments() {
    // These values have only letters, digits and `-_./`.
    let plain = [
        "{namespace}",
        "{saga}",
        "{command}",
        "create {",
        "put {}/NAME",
    ];
    for (folder, _) in LAYERS {
        for (path, code) in sources(&root().join(folder).join("src")) {
            let code = code.replace("${shellWord(", "").replace("${ticket", "");
            let lines: Vec<&str> = code.lines().filter(|it| !it.contains("// ")).collect();
            for near in lines.windows(5) {
                let rests = near[0].split("`meshwork ").skip(1);
                for command in rests.filter_map(|it| it.split('`').next()) {
                    let rest = plain
                        .iter()
                        .fold(command.to_owned(), |rest, it| rest.replace(it, ""));
                    assert!(
                        !rest.replace("'{", "").replace("/{sub}", "").contains('{')
                            || near.concat().contains("shell_word("),
                        "{path:?}: pass the arguments of `meshwork {command}` through `shell_word`"
                    );
                }
            }
        }
    }
}

#[test]
fn platform_calls_have_one_home() {
    let calls = [
        "rustix",
        "std::os::",
        "::unix::",
        "fs4::",
        "\"/proc",
        "\"/sys",
        "\"/dev/",
        "\"/etc/",
        "(unix",
        "(windows",
        "target_os",
    ];
    for (folder, _) in LAYERS {
        for (path, code) in sources(&root().join(folder).join("src")) {
            let code = code.trim_end().trim_end_matches("#[cfg(unix)]");
            // The program chooses its allocator.
            let may = module_of(&path) == "platform" || path.ends_with("node/src/main.rs");
            let call = calls.iter().find(|call| !may && code.contains(**call));
            assert_eq!(call, None, "{path:?}: move it to node/base/src/platform");
        }
    }
}

#[test]
fn parts_of_the_replication_engine_lead_in_one_direction() {
    let ring = ring_of("sync/src", "Replication");
    assert!(
        ring.is_empty(),
        "parts of sync/src import each other in a ring: {ring:?}; leave a `Task` to the upper one"
    );
    let engine = fs::read_to_string(root().join("sync/src/replication/mod.rs")).unwrap();
    let (_, fields) = engine.split_once("pub struct Replication {").unwrap();
    let (fields, _) = fields.split_once("\n}").unwrap();
    assert!(!fields.contains("pub"), "the parts belong to `Replication`");
}

#[test]
fn files_of_the_replication_engine_form_small_rings() {
    const RING_MAX: usize = 3;
    let mut leads: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let sources = sources(&root().join("sync/src"));
    let files: BTreeSet<String> = sources.iter().map(|(path, _)| file_of(path)).collect();
    for (path, text) in &sources {
        let used = paths(text).filter_map(|path| {
            let parts: Vec<&str> = path.split("::").collect();
            let mut begins = (1..=parts.len()).rev().map(|n| parts[..n].join("::"));
            begins.find(|begin| files.contains(begin))
        });
        leads.entry(file_of(path)).or_default().extend(used);
    }
    let reached: BTreeMap<&String, BTreeSet<&String>> = files
        .iter()
        .map(|file| (file, reached_from(file, &leads)))
        .collect();
    for (file, seen) in &reached {
        let ring = seen.iter().filter(|other| reached[**other].contains(file));
        let ring: Vec<&&String> = ring.collect();
        assert!(ring.len() <= RING_MAX, "a ring of {ring:?}");
    }
}

/// Returns the files that a file imports, directly or through others.
fn reached_from<'a>(
    file: &'a String,
    leads: &'a BTreeMap<String, BTreeSet<String>>,
) -> BTreeSet<&'a String> {
    let (mut seen, mut open) = (BTreeSet::new(), vec![file]);
    while let Some(next) = open.pop() {
        let imported = leads.get(next).into_iter().flatten();
        open.extend(imported.filter(|file| seen.insert(*file)));
    }
    seen
}

/// Returns the modules of a folder that import each other in a ring. `known` is a type that the
/// crate exports.
fn ring_of(folder: &str, known: &str) -> BTreeMap<String, BTreeSet<String>> {
    let library = fs::read_to_string(root().join(folder).join("lib.rs")).unwrap();
    let at_root: BTreeMap<&str, &str> = exported(&library).collect();
    assert!(
        at_root.contains_key(known),
        "exports are not found any more"
    );
    let mut leads: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (path, text) in sources(&root().join(folder)) {
        let leads = leads.entry(module_of(&path)).or_default();
        leads.extend(used(&text).map(|name| at_root.get(name).unwrap_or(&name).to_string()));
    }
    assert!(leads.len() > 15, "modules are not found any more");
    // Modules that depend only on removed ones are removed as well, so that only cycles remain.
    while let Some(done) = leads.iter().find_map(|(module, to)| {
        let stays = |other: &String| other != module && leads.contains_key(other);
        (!to.iter().any(stays)).then(|| module.clone())
    }) {
        leads.remove(&done);
    }
    leads
}

/// Returns the paths to items and modules of the same crate, without the first part. The scope of
/// a visibility, as in `pub(in crate::cache)`, is no import.
fn paths(code: &str) -> impl Iterator<Item = &str> {
    let lines = code.lines().filter(|line| !line.trim().starts_with("//"));
    let lines = lines.map(|line| {
        line.split_once("pub(in ").map_or(line, |(_, item)| {
            item.split_once(')').map_or(item, |(_, item)| item)
        })
    });
    let paths = lines.flat_map(|line| line.split("crate::").skip(1));
    paths.map(|path| {
        let end = path.find(|c: char| !c.is_alphanumeric() && c != '_' && c != ':');
        end.map_or(path, |end| path.split_at(end).0)
            .trim_end_matches(':')
    })
}

/// Returns the module of a file, as in `cache::copies`.
fn file_of(path: &Path) -> String {
    let inside = path
        .components()
        .skip_while(|part| part.as_os_str() != "src");
    let parts = inside
        .skip(1)
        .map(|part| part.as_os_str().to_string_lossy());
    let module = parts.collect::<Vec<_>>().join("::");
    let module = module.trim_end_matches(".rs");
    module.trim_end_matches("::mod").to_owned()
}

/// Returns the first part of each path to an item of the same crate.
fn used(code: &str) -> impl Iterator<Item = &str> {
    let lines = code.lines().filter(|line| !line.trim().starts_with("//"));
    let paths = lines.flat_map(|line| line.split("crate::").skip(1));
    paths.flat_map(|path| match path.strip_prefix('{') {
        Some(list) => list.split(", ").map(first_word).collect(),
        None => vec![first_word(path)],
    })
}

/// Returns the exports at the root of the library, with their modules.
fn exported(library: &str) -> impl Iterator<Item = (&str, &str)> {
    let exports = library.split("pub use ").skip(1);
    exports.flat_map(|export| {
        let export = export.split(';').next().unwrap_or_default();
        let (module, names) = export.split_once("::").unwrap_or_default();
        let names = names.split(|c: char| !c.is_alphanumeric());
        names
            .filter(|name| !name.is_empty())
            .map(move |name| (name, module))
    })
}

/// Returns the name of the type that an unindented line defines.
fn defined_type(line: &str) -> Option<&str> {
    let line = match line.strip_prefix("pub") {
        Some(rest) if rest.starts_with('(') => rest.split_once(") ")?.1,
        Some(rest) => rest.strip_prefix(' ')?,
        None => line,
    };
    let (keyword, rest) = line.split_once(' ')?;
    let is_type = matches!(keyword, "struct" | "enum" | "trait" | "type");
    is_type.then(|| first_word(rest))
}

pub(crate) fn first_word(text: &str) -> &str {
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_');
    end.map_or(text, |end| text.split_at(end).0)
}

/// Returns the module of the crate to which a file belongs.
fn module_of(path: &Path) -> String {
    let inside = path
        .components()
        .skip_while(|part| part.as_os_str() != "src");
    let first = inside
        .skip(1)
        .map(|part| part.as_os_str().to_string_lossy());
    let first = first.take(1).collect::<String>();
    first.trim_end_matches(".rs").to_owned()
}

/// Returns the files in a folder, each with its code up to its tests.
pub(crate) fn sources(folder: &Path) -> Vec<(PathBuf, String)> {
    let mut sources = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.file_stem().is_some_and(|name| name == "tests") {
            continue;
        }
        if path.is_dir() {
            sources.extend(self::sources(&path));
        } else {
            let text = fs::read_to_string(&path).unwrap();
            let code = text.split("#[cfg(test)]\nmod tests").next().unwrap();
            let path = path.strip_prefix(root()).unwrap().to_owned();
            sources.push((path, code.to_owned()));
        }
    }
    sources
}

#[test]
fn definitions_are_recognized() {
    assert_eq!(defined_type("pub(super) struct Gate<W> {"), Some("Gate"));
    assert_eq!(defined_type("enum Kind;"), Some("Kind"));
    assert_eq!(defined_type("pub type Found = u8;"), Some("Found"));
    assert_eq!(defined_type("pub fn found() {}"), None);
    assert_eq!(defined_type("    type Err = ();"), None);
}
