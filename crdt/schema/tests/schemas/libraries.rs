//! Field types of real libraries. The JavaScript client runs the same file.
//!
//! Each line of `libraries.jsonl` has the unchanged JSON Schema of an object with the field `f`,
//! from one of these libraries, all under the MIT licence unless noted:
//!
//! * Zod, by Colin McDonnell. For Zod 3: zod-to-json-schema 3.25.2, by Stefan Terdell (ISC).
//! * TypeBox, by Haydn Paterson.
//! * Valibot with @valibot/to-json-schema 1.8.1, by Fabian Hiller.
//! * Pydantic, by Pydantic Services Inc. and contributors.
//!
//! | field | content |
//! | --- | --- |
//! | `type` | the source of the field's type |
//! | `valid` | values that the library has accepted; for Pydantic, as the model writes them |
//! | `invalid` | values that the library has refused, as far as a member can know this |
//! | `excluded` | values that the library accepts, although its own JSON Schema excludes them |
//! | `breakable` | whether a merge could break the type |
//! | `extended` | whether release 0.3.0 has refused the schema |
//! | `warns` | whether the schema is set with a warning |

use meshwork_schema::Schema;
use serde_json::{Value, json};

#[test]
fn the_field_types_of_real_libraries_work_as_they_are_written() {
    let lines = include_str!("libraries.jsonl").lines();
    assert!(lines.clone().count() > 300);

    for line in lines {
        let case: Value = serde_json::from_str(line).unwrap();
        let name = format!("{} {}", case["library"], case["type"]);
        let parsed = Schema::parse(&case["schema"].to_string());
        if case["breakable"] == true {
            let reason = parsed.unwrap_err().reason;
            assert!(reason.contains("into an array"), "{name}: {reason}");
            assert_way_out(&case);
            continue;
        }

        let schema = parsed.unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(schema.is_extended(), case["extended"] == true, "{name}");
        assert_eq!(
            schema.warnings().is_empty(),
            case["warns"] != true,
            "{name}"
        );
        assert_verdicts(&schema, &case, Value::clone);
    }
}

/// Follows the advice of the refusal.
fn assert_way_out(case: &Value) {
    let mut wrapped = case["schema"].clone();
    let field = wrapped.pointer_mut("/properties/f").unwrap();
    *field = json!({"items": field.take()});
    assert_verdicts(&crate::parse(&wrapped), case, |value| json!([value]));
}

fn assert_verdicts(schema: &Schema, case: &Value, field: impl Fn(&Value) -> Value) {
    for (list, fits) in [("valid", true), ("invalid", false), ("excluded", false)] {
        for value in case[list].as_array().into_iter().flatten() {
            let verdict = schema.check(json!({"f": field(value)}).to_string().as_bytes());
            assert_eq!(
                verdict.is_ok(),
                fits,
                "{} {value}: {verdict:?}",
                case["type"]
            );
        }
    }
}
