//! Tests of the keywords. The JavaScript client runs the files of cases and the public suite, too.
#![expect(clippy::unwrap_used, reason = "a test")]

mod bounds;
mod libraries;
mod merges;

use meshwork_schema::{RecordWriter, Schema};
use serde_json::{Value, json};

fn parse(schema: &Value) -> Schema {
    Schema::parse(&schema.to_string()).unwrap()
}

#[test]
fn supported_keywords_agree_with_the_json_schema_test_suite() {
    let folder = std::env::var("MESHWORK_DATA").unwrap_or_default() + "/json-schema";
    let Ok(files) = std::fs::read_dir(folder) else {
        return println!("SKIPPED: no JSON-Schema-Test-Suite in MESHWORK_DATA (json-schema/)");
    };
    let mut checked = 0;
    for file in files
        .map(|it| it.unwrap().path())
        .filter(|it| it.extension().is_some_and(|it| it == "json"))
    {
        let groups: Vec<Value> = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
        for group in groups {
            let inner = group["schema"]
                .to_string()
                .replace("\"#/", "\"#/properties/v/items/");
            let schema = Schema::parse(&format!(r#"{{"properties":{{"v":{{"items":{inner}}}}}}}"#));
            for case in group["tests"].as_array().unwrap() {
                let verdict = schema
                    .as_ref()
                    .unwrap()
                    .check(json!({"v": [case["data"]]}).to_string().as_bytes());
                assert_eq!(verdict.is_ok(), case["valid"], "{inner} {case}");
                checked += 1;
            }
        }
    }
    assert!(checked > 400, "{checked}");
}

#[test]
fn a_refusal_names_the_field_and_the_rule() {
    let cases: Value = serde_json::from_str(include_str!("cases.json")).unwrap();
    let (schema, roles) = (parse(&cases["schema"]), ["writer".to_owned()]);
    let ann = RecordWriter::Client {
        user: Some("ann"),
        roles: &roles,
    };
    for case in cases["writes"].as_array().unwrap() {
        let before = case[0]
            .as_object()
            .map(|_| case[0].to_string().into_bytes());
        let verdict = schema.judge_value(before.as_deref(), case[1].to_string().as_bytes(), ann);
        assert_eq!(
            json!(verdict.err().map(|it| format!("{} {}", it.field, it.rule))),
            case[2],
            "{case}"
        );
    }
    for odd in [
        "",
        "[]",
        "{",
        r#"{"by":"ann"} x"#,
        r#"{"by":"bob","by":"ann"}"#,
        r#"{"by":"ann","price":-1,"price":1}"#,
        r#"{"by":"ann","price":1e999}"#,
    ] {
        assert!(
            schema.judge_value(None, odd.as_bytes(), ann).is_err(),
            "{odd}"
        );
    }
    let deep = format!(r#"{{"tags":{}{}}}"#, "[".repeat(40_000), "]".repeat(40_000));
    assert_eq!(schema.check(deep.as_bytes()).unwrap_err().field, "tags.0");
    let long = json!({"word": "a".repeat(10_000) + "!"}).to_string();
    assert_eq!(schema.check(long.as_bytes()).unwrap_err().rule, "pattern");
}

#[test]
fn an_unusable_schema_is_refused_with_its_place_and_reason() {
    let doubling = |at: u32| json!({"allOf": vec![json!({"$ref": format!("#/properties/a/$defs/{}", at + 1)}); 9]});
    let parts = Vec::from_iter((0..12).map(doubling).chain([json!({})]));
    for (field, reason) in [
        (json!({"maxProperties": 2}), "field by field"),
        (
            json!({"oneOf": [{"required": ["x"]}, {"required": ["y"]}]}),
            "field by field",
        ),
        (json!({"enum": [{"x": 1}, {"y": 1}]}), "field by field"),
        (json!({"not": {"required": ["x", "y"]}}), "into an array"),
        (json!({"if": {"required": ["x"]}}), "into an array"),
        (json!({"dependentRequired": {"x": ["y"]}}), "into an array"),
        (json!({"pattern": "(a"}), "no valid pattern"),
        (json!({"patternProperties": {r"(a)\1": {}}}), "linear time"),
        (json!({"$ref": "#/properties/a"}), "refers to itself"),
        (
            json!({"not": {"$ref": "#/properties/a"}}),
            "refers to itself",
        ),
        (json!({"type": "string", "nullable": true}), "OpenAPI"),
        (json!({"x-Roles": "owner"}), "`x-role`"),
        (
            json!({"x-immutable": true, "properties": {"b": {"$ref": "#/properties/a"}}}),
            "recursive types",
        ),
        (json!({"$ref": "https://example.org/a"}), "this file"),
        (
            json!({"$ref": "#/properties/a/$defs/0", "$defs": parts}),
            "too large",
        ),
        (json!({"minimum": "0"}), "number"),
        (json!({"type": "date"}), "the types are"),
        (json!({"x-imutable": true}), "unknown"),
        (json!({"items": {"x-creator": true}}), "named field"),
    ] {
        let error = Schema::parse(&json!({"properties": {"a": field}}).to_string()).unwrap_err();
        assert!(
            error.place.starts_with("#/properties/a/") && error.reason.contains(reason),
            "{error}"
        );
    }
    for text in [
        "",
        "[]",
        r#"{"type":"array"}"#,
        &"[".repeat(9_999),
        &json!({"title": "x".repeat(70_000)}).to_string(),
    ] {
        assert_eq!(Schema::parse(text).unwrap_err().place, "#");
    }
}

#[test]
fn common_formats_are_checked_and_other_annotations_are_named() {
    let schema = parse(
        &json!({"required": ["id"], "properties": {"at": {"format": "date-time"}, "link": {"format": "iri"}}}),
    );
    for (time, fits) in [
        ("2027-01-31T08:00:00.5+01:00", true),
        ("2027-01-31 08:00", true),
        ("2027-04-31T08:00:00Z", false),
        ("2027-01-02", false),
    ] {
        assert_eq!(
            schema
                .check(json!({"at": time}).to_string().as_bytes())
                .is_ok(),
            fits,
            "{time}"
        );
    }
    assert_eq!(
        Vec::from_iter(schema.unchecked()),
        ["#/properties/link/format", "#/required/id"]
    );
}

#[test]
fn a_format_of_a_library_refuses_other_texts() {
    for (format, valid, invalid) in [
        ("uri", "https://bücher.example/a b", "example.org/a"),
        ("uri", "urn:isbn:0", "https://"),
        ("multi-host-uri", "postgres://a:1,b:2/db", "a:1,b:2"),
        ("hostname", "db-1.example.", "db_1"),
        ("ipv4", "10.0.0.1", "10.0.0.256"),
        ("ipv6", "fe80::1%eth0", "10.0.0.1"),
        ("ipv4network", "10.0.0.0/255.0.0.0", "10.0.0.0/33"),
        ("ipvanyinterface", "::1/128", "::1/129"),
        (
            "uuid7",
            "019a4567-e89b-72d3-a456-426614174000",
            "019a4567-e89b-42d3-a456-426614174000",
        ),
        ("duration", "PT0S", "P1H"),
        ("base64url", "a-_=", "a+/="),
        ("json-string", "[1]", "[1"),
    ] {
        let schema = parse(&json!({"properties": {"f": {"format": format, "pattern": "."}}}));
        let check = |text| schema.check(json!({"f": text}).to_string().as_bytes());

        assert_eq!(check(valid), Ok(()), "{format}");
        assert_eq!(check(invalid).unwrap_err().rule, "format", "{format}");
    }
}

#[test]
fn a_stored_schema_with_many_formats_stays_readable() {
    let fields = (0..2_000).map(|it| (format!("f{it}"), json!({"format": "duration"})));
    let schema = parse(&json!({"properties": Value::from_iter(fields)}));

    assert!(schema.check(br#"{"f1999": "soon"}"#).is_err());
}

#[test]
fn each_keyword_names_the_same_rule_as_in_a_replica() {
    let cases: Vec<Value> = serde_json::from_str(include_str!("keywords.json")).unwrap();
    for case in cases {
        let schema = parse(&json!({"properties": {"f": case["schema"]}}));
        for pair in case["values"].as_array().unwrap() {
            let verdict = schema.check(json!({"f": pair[0]}).to_string().as_bytes());
            let named = verdict.err().map(|it| format!("{} {}", it.field, it.rule));
            assert_eq!(json!(named), pair[1], "{} {pair}", case["schema"]);
        }
    }
}

#[test]
fn a_shared_subschema_protects_each_of_its_fields() {
    let fixed = json!({"$ref": "#/$defs/fixed"});
    let schema = parse(&json!({
        "$defs": {"fixed": {"x-immutable": true}, "tree": {"items": {"$ref": "#/$defs/tree"}}},
        "properties": {
            "a": fixed, "b": {"properties": {"c": fixed}}, "t": {"$ref": "#/$defs/tree"},
        },
    }));

    for (value, field) in [(r#"{"a":1}"#, "a"), (r#"{"b":{"c":1}}"#, "b.c")] {
        let verdict =
            schema.judge_value(Some(b"{}"), value.as_bytes(), RecordWriter::Administrator);
        assert_eq!(verdict.unwrap_err().field, field);
    }
}

#[test]
fn only_the_record_itself_may_lack_a_required_id() {
    let schema = parse(&json!({"required": ["id"], "properties": {"parent": {"$ref": "#"}}}));
    assert_eq!(schema.check(br#"{"parent":{"id":1}}"#), Ok(()));
    assert_eq!(
        schema.check(br#"{"parent":{}}"#).unwrap_err().field,
        "parent.id"
    );
}
