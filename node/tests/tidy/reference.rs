//! Checks that the reference pages list every setting and every route.
//!
//! The tests for commands and metrics are next to their definitions.

use std::collections::BTreeSet;

use super::read;

/// Returns the code in the first column of a page's tables.
fn listed(page: &str) -> BTreeSet<String> {
    let text = read(page);
    let rows = text.lines().filter_map(|line| line.strip_prefix("| `"));
    let cells = rows.filter_map(|row| row.split(" | ").next());
    cells
        .flat_map(|cell| cell.split('`').step_by(2))
        .map(str::to_owned)
        .collect()
}

#[test]
fn every_setting_is_in_the_reference() {
    let listed = listed("docs/settings.md");
    let source = read("node/node/src/setup/settings/mod.rs");
    let mut settings = 0;
    for (of, table) in [
        ("Settings", ""),
        ("AppsSettings", "apps."),
        ("SignInSettings", "apps.sign_in."),
    ] {
        let begin = format!("pub struct {of} {{");
        let fields = source.split(&begin).nth(1).unwrap();
        let fields = fields.split("\n}").next().unwrap();
        let mut is_stored = true;
        for line in fields.lines().map(str::trim) {
            if let Some(field) = line.strip_prefix("pub ") {
                let name = field.split(':').next().unwrap();
                let is_table = ["apps", "sign_in"].contains(&name);
                settings += 1;
                assert!(
                    !is_stored || is_table || listed.contains(&format!("{table}{name}")),
                    "add the setting `{table}{name}` to docs/settings.md"
                );
                is_stored = true;
            }
            is_stored &= line != "#[serde(skip)]";
        }
    }
    assert!(settings > 25, "settings are not found any more");
}

#[test]
fn every_route_is_in_the_reference() {
    let listed = listed("docs/http.md");
    let description = read("node/server/src/openapi.json");
    let description: serde_json::Value = serde_json::from_str(&description).unwrap();
    let mut routes = BTreeSet::new();
    for (path, methods) in description["paths"].as_object().unwrap() {
        for method in ["get", "put", "post", "patch", "delete"] {
            if methods.get(method).is_some() {
                let path = path.replace("{namespace}/{name}", "KEY");
                routes.insert(format!("{} {path}", method.to_uppercase()));
            }
        }
    }
    let listed: BTreeSet<String> = listed
        .into_iter()
        .filter(|cell| cell.contains(" /"))
        .collect();
    let differ: Vec<&String> = routes.symmetric_difference(&listed).collect();
    assert!(
        differ.is_empty(),
        "openapi.json and the tables of docs/http.md differ in {differ:?}"
    );
}
