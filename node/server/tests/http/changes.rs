//! Lists of operations, which are applied as one change.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::Home;

fn inserts(elements: impl IntoIterator<Item = String>) -> Value {
    let insert = |element| json!({"op": "insert", "element": element});
    elements.into_iter().map(insert).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn two_clients_that_draw_from_one_set_get_different_elements() {
    let home = Home::open().await;
    let path = "/v1/keys/jobs/open";
    let jobs = (0..40).map(|n| format!("job-{n:02}"));
    let filled = home.change(path, &inserts(jobs).to_string()).await;
    let all_new = vec![true; 40];
    assert_eq!(filled, json!({"acknowledged": 1, "answers": all_new}));

    let draw = async || {
        let mut drawn = Vec::new();
        loop {
            let body = r#"[{"op":"take"},{"op":"take"},{"op":"take"}]"#;
            let answers = home.change(path, body).await["answers"].clone();
            let elements = answers.as_array().unwrap().iter().filter_map(Value::as_str);
            let before = drawn.len();
            drawn.extend(elements.map(str::to_owned));
            if drawn.len() < before + 3 {
                return drawn;
            }
        }
    };
    let (first, second) = tokio::join!(draw(), draw());
    let each: BTreeSet<&String> = first.iter().chain(&second).collect();
    assert_eq!((first.len() + second.len(), each.len()), (40, 40));
    let empty = home.change(path, r#"{"op":"take"}"#).await;
    assert_eq!(empty, json!({"answers": [null]}));
    home.close().await;
}

#[tokio::test]
async fn a_list_that_fails_in_its_third_part_changes_nothing() {
    let home = Home::open().await;
    let path = "/v1/keys/n/a";
    home.change(path, r#"{"op":"deposit","amount":2}"#).await;
    for (third, refusal) in [
        (json!({"op": "withdraw", "amount": 99}), "409 no_rights"),
        (json!({"op": "put", "value": "x"}), "409 wrong_kind"),
        (json!({"op": "expect"}), "409 wrong_kind"),
        (json!({"op": "take"}), "409 wrong_kind"),
    ] {
        let deposit = json!({"op": "deposit", "amount": 5});
        let list = json!([deposit, deposit, third]).to_string();
        let refused = home.post(path, &list).await;
        assert_eq!(refused.refusal(), refusal, "{third}");
        let message = refused.message();
        assert!(message.contains("operation 3"), "{message}");
        assert_eq!(home.value(path).await, 2);
    }
    home.close().await;
}

#[tokio::test]
async fn a_register_is_swapped_only_if_it_is_as_expected() {
    let home = Home::open().await;
    let path = "/v1/keys/door/code";
    let swap = |from: Value, to: &str| {
        json!([{"op": "expect", "value": from}, {"op": "put", "value": to}]).to_string()
    };
    home.change(path, &swap(Value::Null, "1234")).await;
    let late = home.post(path, &swap(Value::Null, "9999")).await;
    assert_eq!(late.refusal(), "409 not_as_expected");
    let swapped = home.change(path, &swap(json!("1234"), "4321")).await;
    assert_eq!(swapped, json!({"acknowledged": 1, "answers": [null, null]}));
    assert_eq!(home.get(&format!("{path}?raw=1")).await.body, b"4321");
    home.close().await;
}

#[tokio::test]
async fn lists_that_make_no_sense_are_refused_with_a_word() {
    let home = Home::open().await;
    let many = inserts((0..1_000).map(|n| n.to_string())).to_string();
    let long = inserts(["x".repeat(70_000)]).to_string();
    for (list, refusal, word) in [
        ("[]", "400 bad_json", "at least one"),
        (&many, "400 bad_json", "at most 500"),
        ("[3]", "400 bad_json", "line 1"),
        ("3", "400 bad_json", "a list of operations"),
        (r#"[{"op":"explode"}]"#, "400 bad_json", "explode"),
        (r#"[[{"op":"take"}]]"#, "400 bad_json", "line 1"),
        (&long, "413 too_large", "65536"),
    ] {
        let refused = home.post("/v1/keys/n/a", list).await;
        assert_eq!(refused.refusal(), refusal);
        let message = refused.message();
        assert!(message.contains(word), "{message}");
    }
    assert_eq!(home.get("/v1/keys/n/a").await.status, 404);
    home.close().await;
}
