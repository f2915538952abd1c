//! `meshwork schema`, and the rules for leaves and limited members.

use meshwork_leaf::{LeafError, Op, Refusal};
use serde_json::json;

use crate::leaves::{invite, joined, offline, online};
use crate::recovery::words;
use crate::site::{PATIENCE, Site};

const SCHEMA: &str = r#"{"properties": {"price": {"minimum": 0}, "paid": {"x-role": "cashier"},
    "mail": {"format": "color"}}}"#;

#[test]
fn a_schema_reports_old_records_and_survives_a_restart() {
    let mut site = Site::founded("hub");
    for key in ["u/ann/v/1", "u/ann/other"] {
        site.ok(&["put", key, r#"{"price":-1}"#]);
    }
    let utf16 = Vec::from_iter(
        format!("\u{feff}{SCHEMA}")
            .encode_utf16()
            .flat_map(u16::to_le_bytes),
    );
    let set = site.given(&words("schema set u/*/v/ -"), &utf16);
    let said = String::from_utf8([set.stdout, set.stderr].concat()).unwrap();
    for part in ["u/ann/v/1: the field \"price\"", "1 of 1", "mail/format"] {
        assert!(said.contains(part), "{said}");
    }
    site.stop();
    site.up();
    site.refuses(&words(r#"update u/ann/v/1 {"price":-2}"#), 6, "minimum");
    site.ok(&words(r#"update u/ann/v/1 {"paid":true}"#));
    site.shows(&words("schema show u/*/v/"), "cashier");

    let shop = Site::joined("shop", site.ok(&words("invite --write u/")).trim());
    crate::site::eventually("the limited member has no role", || {
        shop.run(&words("del u/bob/v/1"));
        let put = shop.run(&words(r#"put u/bob/v/1 {"paid":true}"#));
        String::from_utf8_lossy(&put.stderr)
            .contains("x-role")
            .then_some(())
    });
    site.ok(&words("schema remove u/*/v/"));
    site.ok(&words("incr u/ann/v/2"));
}

#[test]
fn a_leaf_keeps_a_refused_change_and_its_earlier_changes_count() {
    let site = Site::founded("hub");
    site.given(&words("schema set shared/ -"), SCHEMA.as_bytes());
    let (_, folder) = joined(&invite(&site, &[]));
    let leaf = offline(&folder);
    leaf.put("shared/a", json!({"price": 1})).unwrap();
    leaf.update("shared/a", json!({"paid": true})).unwrap();
    leaf.counter("shared/n").add(1).unwrap();
    leaf.transaction(|all| {
        all.put("shared/b", json!({"price": 1}))?;
        all.put("shared/c", json!({"price": -1}))
    })
    .unwrap();
    drop(leaf);
    let leaf = online(&folder);
    assert!(matches!(leaf.sync(PATIENCE), Err(LeafError::Refused(_))));
    let mut refused = leaf.refused();
    refused.retain(|it| it.reason == Refusal::Schema);
    let rules = refused
        .iter()
        .flat_map(|it| &it.violation)
        .map(|it| [&*it.field, &*it.rule]);
    assert_eq!(
        Vec::from_iter(rules),
        [["paid", "x-role"], ["", "type"], ["price", "minimum"]]
    );
    assert_eq!(refused[1].operations(), [Op::Add(1)]);
    assert_eq!(site.json(&["get", "shared/a"]), json!({"price": 1}));
    site.fails(&["get", "shared/b"]);
}

#[test]
fn an_import_takes_its_types_from_the_schema_and_writes_all_rows_or_none() {
    let site = Site::founded("hub");
    let schema = json!({"required": ["name"], "properties": {
        "name": {"type": "string"},
        "zip": {"type": "string"},
        "discount": {"type": "number", "minimum": 0},
    }});
    site.given(&words("schema set u/*/v/ -"), schema.to_string().as_bytes());

    let command = words("put u/ann/v/ --from - --key id");
    let table = "id,name,zip,discount\na,Ann,10115,\nb,Ben,80331,-5\n";
    let refused = site.given(&command, table.as_bytes());
    let said = String::from_utf8_lossy(&refused.stderr);
    assert_eq!(refused.status.code(), Some(6), "{said}");
    assert!(said.contains("row 3: the field \"discount\""), "{said}");
    site.fails(&["get", "u/ann/v/a"]);

    site.given(&command, table.replace('-', "").as_bytes());
    let ann = json!({"id": "a", "name": "Ann", "zip": "10115"});
    assert_eq!(site.json(&["get", "u/ann/v/a"]), ann);
    assert_eq!(site.json(&["get", "u/ann/v/b"])["discount"], 5);
}
