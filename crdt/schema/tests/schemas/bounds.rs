//! Recursion and patterns take bounded time and stack.

use serde_json::{Map, Value, json};

use crate::parse;

fn nested(open: &str, inner: &str, close: &str, levels: usize) -> String {
    format!(
        r#"{{"f":{}{inner}{}}}"#,
        open.repeat(levels),
        close.repeat(levels)
    )
}

#[test]
fn a_recursive_union_does_not_multiply_the_work_of_each_level() {
    // The children come before the kind, so each alternative looks at them first.
    let children = json!({"$ref": "#/properties/f"});
    let alternative = |n: u32| json!({"properties": {"children": children, "kind": {"const": n}}});
    let all = Vec::from_iter((0..10).map(alternative));
    let schema = parse(&json!({"properties": {"f": {"items": {"oneOf": all}}}}));

    let tree = |leaf| nested(r#"[{"children":"#, leaf, r#","kind":9}]"#, 45);
    assert_eq!(schema.check(tree(r#"[{"kind":3}]"#).as_bytes()), Ok(()));
    let misfit = schema.check(tree(r#"[{"kind":10}]"#).as_bytes());
    assert_eq!(misfit.unwrap_err().rule, "oneOf");
}

#[test]
fn models_that_all_refer_to_each_other_are_compiled_once() {
    let link = |to: u32| (format!("m{to}"), json!({"$ref": format!("#/$defs/m{to}")}));
    let model = json!({"type": "object", "properties": Map::from_iter((0..30).map(link))});
    let models = Map::from_iter((0..30).map(|it| (format!("m{it}"), model.clone())));
    let schema = parse(&json!({"$ref": "#/$defs/m0", "$defs": models}));

    let misfit = schema.check(br#"{"m7":{"m29":{"m7":1}}}"#).unwrap_err();
    assert_eq!(misfit.field, "m7.m29.m7");
}

#[test]
fn a_deep_value_is_refused_before_the_stack_ends() {
    let empty = json!({"type": "array", "maxItems": 0});
    let chain = |links: usize| {
        let inner = json!({"type": "array", "items": {"$ref": "#/properties/f"}});
        let field: Value = (0..links).fold(inner, |it, _| json!({"anyOf": [it, empty]}));
        parse(&json!({"properties": {"f": field}}))
    };

    // The thread of a test has the same 2 MiB as a worker of the node.
    assert_eq!(chain(3).check(nested("[", "", "]", 100).as_bytes()), Ok(()));
    for links in [0, 3, 30] {
        assert!(
            chain(links)
                .check(nested("[", "", "]", 5_000).as_bytes())
                .is_err()
        );
    }
    let misfit = chain(0).check(nested("[", "", "]", 101).as_bytes());
    assert!(misfit.unwrap_err().need.contains("fewer levels"));
}

#[test]
fn lookarounds_take_linear_time() {
    let schema = parse(&json!({"properties": {"f": {"pattern": "^((?=(a+)+!)a+)+(?<!b)!$"}}}));
    for (end, fits) in [("!", true), ("?", false)] {
        let record = json!({"f": "a".repeat(20_000) + end}).to_string();
        assert_eq!(schema.check(record.as_bytes()).is_ok(), fits);
    }
}

#[test]
fn a_pattern_without_a_bound_is_not_checked_and_has_a_warning() {
    for pattern in [
        r"(a)\1",
        "(a{999}){999}",
        "((?=a){999}b){99999}",
        &"a(?=b)".repeat(33),
    ] {
        let schema = parse(&json!({"properties": {"f": {"pattern": pattern}}}));
        assert_eq!(
            Vec::from_iter(schema.unchecked()),
            ["#/properties/f/pattern"]
        );
        assert_eq!(schema.check(br#"{"f":"x"}"#), Ok(()));
    }
}

#[test]
#[ignore = "long"]
fn a_check_ends_with_its_budget_even_below_a_negation() {
    let slow = json!({"type": "string", "pattern": r"\p{L}{1,9000}!"});
    let schema = parse(&json!({"properties": {"f": {"not": slow}}}));

    let record = json!({"f": "a".repeat(1 << 20)}).to_string();
    assert_eq!(schema.check(record.as_bytes()).unwrap_err().rule, "size");
}
