//! JSON as editors save it, on every route that accepts JSON.

use crate::Home;

/// A valid body for each route, and one of its fields.
const BODIES: [(&str, &str, &str); 9] = [
    (
        "/v1/keys/n/a",
        r#"{"op":"add","amount":1}"#,
        r#""amount":1"#,
    ),
    (
        "/v1/docs/n/b",
        r#"{"splices":[{"at":0,"insert":"é"}]}"#,
        r#""at":0"#,
    ),
    (
        "/v1/invites",
        r#"{"valid_for_s":60}"#,
        r#""valid_for_s":60"#,
    ),
    (
        "/v1/leave",
        r#"{"patience_s":100000}"#,
        r#""patience_s":100000"#,
    ),
    ("/v1/faults/cut", r#"{"nodes":[]}"#, r#""nodes":[]"#),
    ("/v1/strong/namespaces", r#"{"name":"m"}"#, r#""name":"m""#),
    (
        "/v1/strong/txn",
        r#"{"then":[{"get":"n/a"}]}"#,
        r#""get":"n/a""#,
    ),
    ("/v1/strong/sequences/n/s", r#"{"count":1}"#, r#""count":1"#),
    ("/v1/strong/ids", r#"{"count":1}"#, r#""count":1"#),
];

#[tokio::test]
async fn byte_order_marks_and_utf_16_are_read() {
    let home = Home::voting().await;
    for (path, body, _) in BODIES {
        let wanted = home.post(path, body).await.status;
        let little = [0xfeff].into_iter().chain(body.encode_utf16());
        let little: Vec<u8> = little.flat_map(u16::to_le_bytes).collect();
        for form in [[b"\xef\xbb\xbf", body.as_bytes()].concat(), little] {
            let read = home.send("POST", path, &form).await;
            let text = String::from_utf8_lossy(&read.body).into_owned();
            assert_eq!(read.status, wanted, "{path}: {text}");
            assert!(!text.contains("bad_json"), "{path}: {text}");
        }
    }
    home.close().await;
}

#[tokio::test]
async fn a_field_that_stands_twice_or_is_not_known_is_named() {
    let home = Home::voting().await;
    for (path, body, field) in BODIES {
        let name = field.split('"').nth(1).unwrap();
        let twice = body.replace(field, &format!("{field},{field}"));
        let strange = body.replace(field, &format!(r#"{field},"surprise":1"#));
        for (body, named) in [(twice, name), (strange, "surprise")] {
            let refused = home.post(path, &body).await;
            assert_eq!(refused.refusal(), "400 bad_json", "{path} {body}");
            let message = refused.message();
            assert!(message.contains(named), "{path}: {message}");
        }
    }
    home.close().await;
}
