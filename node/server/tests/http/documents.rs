//! Documents in the HTTP API.

use meshwork_crdt::{ActorSeed, CausalContext, Document, Limits, Object, ReplicaId, Text};
use serde_json::json;

use crate::Home;

const DOC: &str = "/v1/docs/notes/today";
const SHORT_HEADS: &str = r#"{"splices":[],"heads":["00"]}"#;

/// Returns an edit that inserts a text.
fn insert(at: usize, text: &str) -> String {
    json!({"splices": [{"at": at, "insert": text}]}).to_string()
}

async fn text(home: &Home) -> String {
    home.read(DOC).await["text"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn an_edit_counts_in_the_text_that_its_writer_saw() {
    let home = Home::open().await;
    assert_eq!(home.get(DOC).await.status, 404);
    let splices = r#"{"splices":[{"at":0,"insert":"Äpfel 🍎 und"},{"at":7,"delete":1}]}"#;
    let first = home.change(DOC, splices).await;
    assert_eq!(first["acknowledged"], 1);
    let read = home.read(DOC).await;
    let wanted = json!({"text": "Äpfel 🍎und", "heads": first["heads"], "changes": 1});
    assert_eq!(read, wanted);
    home.change(DOC, insert(0, "Viele ")).await;
    let late = json!({"splices": [{"at": 10, "insert": " Birnen"}], "heads": first["heads"]});
    home.change(DOC, &late.to_string()).await;
    assert_eq!(text(&home).await, "Viele Äpfel 🍎und Birnen");
    home.close().await;
}

#[tokio::test]
async fn texts_are_marked_and_unmarked() {
    let home = Home::open().await;
    let bold = |start, value: &str| {
        format!(
            r#"{{"splices":[],"marks":[{{"start":{start},"end":6,"name":"bold","value":{value},"expand":"none"}}]}}"#
        )
    };
    home.change(DOC, insert(0, "a bold word")).await;
    home.change(DOC, &bold(2, "true")).await;
    let marked = json!([{"start": 2, "end": 6, "name": "bold", "value": true}]);
    assert_eq!(home.read(DOC).await["marks"], marked);
    home.change(DOC, &bold(0, "null")).await;
    assert_eq!(home.read(DOC).await.get("marks"), None);
    let beyond = bold(2, "true").replace("6", "60");
    assert_eq!(home.post(DOC, &beyond).await.refusal(), "400 out_of_range");
    home.close().await;
}

#[tokio::test]
async fn edits_that_do_not_fit_are_refused_and_change_nothing() {
    let home = Home::open().await;
    home.change(DOC, insert(0, "abc")).await;
    let beyond = r#"{"splices":[{"at":1,"insert":"x"},{"at":9,"delete":1}]}"#;
    let unknown = json!({"splices": [], "heads": ["00".repeat(32)]}).to_string();
    let refused = [
        ("POST /v1/docs/notes/today", beyond, "400 out_of_range"),
        ("POST /v1/docs/notes/today", &unknown, "409 unknown_heads"),
        ("POST /v1/docs/notes/today", SHORT_HEADS, "400 bad_heads"),
        ("POST /v1/docs/notes/today", "{}", "400 bad_json"),
    ];
    home.refuses(&refused).await;
    let nothing = home.change(DOC, r#"{"splices":[]}"#).await;
    assert_eq!(nothing["acknowledged"], 0);
    assert_eq!(home.read(DOC).await["changes"], 1);
    assert_eq!(text(&home).await, "abc");
    let add = r#"{"op":"add","amount":1}"#;
    home.change("/v1/keys/notes/c", add).await;
    let refused = [
        ("GET /v1/docs/notes/c", "", "409 wrong_kind"),
        ("POST /v1/docs/notes/c", &insert(0, "x"), "409 wrong_kind"),
    ];
    home.refuses(&refused).await;
    home.close().await;
}

#[tokio::test]
async fn an_editor_of_its_own_fetches_what_is_missing_and_adds_chunks() {
    let home = Home::open().await;
    let (chunks, missing) = (format!("{DOC}/chunks"), format!("{DOC}/missing"));
    let fetch = async |version: Vec<u8>| home.send("POST", &missing, version).await.body;
    assert_eq!(fetch(Vec::new()).await, Vec::<u8>::new());

    let seed = ActorSeed::new(ReplicaId::from_bytes(*b"somebody"), 1);
    let mut theirs = Text::open(&Document::default(), &CausalContext::default(), seed);
    theirs.splice(0, 0, "from afar").unwrap();
    home.change(&chunks, theirs.commit().unwrap()).await;
    assert_eq!(text(&home).await, "from afar");

    home.change(DOC, insert(9, " and here")).await;
    let mut object = Object::decode(&fetch(Vec::new()).await, &Limits::DEFAULT).unwrap();
    theirs.absorb(object.as_document().unwrap(), object.version());
    assert_eq!(theirs.text(), "from afar and here");
    assert_eq!(fetch(object.version().encode()).await, Vec::<u8>::new());

    let delete = r#"{"splices":[{"at":0,"delete":5}]}"#;
    home.change(DOC, delete).await;
    let more = fetch(object.version().encode()).await;
    object.join(&Object::decode(&more, &Limits::DEFAULT).unwrap());
    theirs.absorb(object.as_document().unwrap(), object.version());
    assert_eq!(theirs.text(), "afar and here");

    assert_eq!(home.post(&chunks, "").await.refusal(), "400 bad_chunk");
    let junk = home.post(&missing, "junk").await;
    assert_eq!(junk.refusal(), "400 bad_version");
    home.close().await;
}

#[tokio::test]
async fn fields_are_patched_together_or_not_at_all_and_read_by_their_paths() {
    let home = Home::open().await;
    let (patch, field) = (format!("PATCH {DOC}"), |path| format!("{DOC}?path={path}"));
    home.refuses(&[(&patch, "{}", "404 not_found")]).await;
    home.change(DOC, insert(0, "tea")).await;
    let fields = r#"{"items":[{"done":false}],"text":"green tea"}"#;
    home.send("PATCH", DOC, fields).await.good();
    assert_eq!(text(&home).await, "green tea");
    let done = json!({"op": "replace", "path": "/items/0/done", "value": true});
    let untrue = json!([done, {"op": "test", "path": "/text", "value": "tea"}]);
    home.refuses(&[
        (&patch, &untrue.to_string(), "409 not_as_expected"),
        (&patch, "1", "400 bad_json"),
        (&format!("GET {}", field("/items/1")), "", "404 no_field"),
        (&format!("GET {}", field("items")), "", "400 bad_path"),
        ("GET /v1/keys/notes/today?path=/a", "", "400 bad_query"),
    ])
    .await;
    let read = home.read(&field("/items/0/done")).await;
    assert_eq!(read, json!({"value": false}));
    let steps = json!([done]).to_string();
    home.send("PATCH", DOC, steps).await.good();
    let whole = json!({"items": [{"done": true}], "text": "green tea"});
    assert_eq!(home.read(&field("")).await["value"], whole);
    assert_eq!(home.value("/v1/keys/notes/today").await, whole);
    home.close().await;
}
