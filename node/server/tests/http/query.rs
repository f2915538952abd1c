//! SQL over mirrored namespaces, in the HTTP API.

use std::time::Duration;

use serde_json::{Value, json};

use crate::resume::event;
use crate::{Home, until};

/// Returns the body of a request for rows.
fn asked(sql: &str, parameters: Value) -> String {
    json!({"namespace": "notes", "sql": sql, "parameters": parameters}).to_string()
}

async fn rows(home: &Home, sql: &str) -> Value {
    let answer = home.change("/v1/query", asked(sql, json!([]))).await;
    answer["rows"].clone()
}

/// Starts a node with a view and some notes.
async fn home_with_view() -> Home {
    let home = Home::open().await;
    home.put("/v1/keys/notes/a", r#"{"owner":"ann","due":3}"#)
        .await;
    home.put(
        "/v1/keys/notes/b",
        r#"{"owner":"ben","due":9007199254740993}"#,
    )
    .await;
    let definition = json!({
        "columns": {"due": "$.due"},
        "indexes": [["owner", "due"]],
        "search": ["value"],
    });
    home.put("/v1/views/notes", definition.to_string()).await;
    home
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_has_all_earlier_writes_and_tells_how_current_it_is() {
    let home = home_with_view().await;
    let sql = "SELECT name, due, value FROM notes WHERE owner = ?";
    let answer = home.change("/v1/query", asked(sql, json!(["ben"]))).await;
    assert_eq!(answer["columns"], json!(["name", "due", "value"]));
    let due = 9_007_199_254_740_993_u64;
    let row = json!({"name": "b", "due": due, "value": {"owner": "ben", "due": due}});
    assert_eq!(answer["rows"], json!([row]));
    assert_eq!(answer["node"], home.mesh.id().to_string());
    assert!(answer["cursor"].is_string() && answer["stale"].is_null());
    for number in 0..20 {
        let path = format!("/v1/keys/notes/{number}");
        home.put(&path, "1").await;
        let count = rows(&home, "SELECT count(*) AS n FROM notes").await;
        assert_eq!(count, json!([{"n": number + 3}]));
    }
    home.delete("/v1/keys/notes/a").await;
    let gone = "SELECT name FROM notes WHERE name = 'a'";
    assert_eq!(rows(&home, gone).await, json!([]));
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_kinds_of_values_are_json_and_conflicts_can_be_listed() {
    let home = home_with_view().await;
    home.change("/v1/keys/notes/visits", r#"{"op":"add","amount":5}"#)
        .await;
    home.change(
        "/v1/docs/notes/paper",
        r#"{"splices":[{"at":0,"insert":"green tea"}]}"#,
    )
    .await;
    let values = "SELECT kind, value FROM notes WHERE name IN ('visits', 'paper') ORDER BY name";
    let expected = json!([
        {"kind": "document", "value": "green tea"},
        {"kind": "counter", "value": 5},
    ]);
    assert_eq!(rows(&home, values).await, expected);
    let found = "SELECT name FROM notes JOIN notes_words ON notes_words.rowid = notes.id \
        WHERE notes_words MATCH 'tea'";
    assert_eq!(rows(&home, found).await, json!([{"name": "paper"}]));
    let conflicts = "SELECT count(*) AS n FROM notes WHERE siblings IS NOT NULL";
    assert_eq!(rows(&home, conflicts).await, json!([{"n": 0}]));
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn mistakes_are_refused_with_their_reasons() {
    let home = home_with_view().await;
    let wrong = asked("SELECT due,\n  until FROM notes", json!([]));
    let refused = home.post("/v1/query", wrong).await;
    assert_eq!(refused.refusal(), "400 bad_sql");
    assert!(refused.message().contains("line 2, character 3"));
    let endless = "WITH RECURSIVE n (x) AS (SELECT 1 UNION ALL SELECT x + 1 FROM n) \
        SELECT count(*) FROM n";
    let endless = json!({"namespace": "notes", "sql": endless, "timeout_ms": 100});
    home.refuses(&[
        (
            "POST /v1/query",
            &asked("DELETE FROM notes", json!([])),
            "400 only_reads",
        ),
        (
            "POST /v1/query",
            &asked("SELECT ?", json!([])),
            "400 bad_parameters",
        ),
        ("POST /v1/query", &endless.to_string(), "504 slow_query"),
        (
            "POST /v1/query",
            r#"{"namespace":"notes","sql":"SELECT 1","timeout_ms":60001}"#,
            "400 bad_timeout",
        ),
        (
            "POST /v1/query",
            r#"{"namespace":"tasks","sql":"SELECT 1"}"#,
            "404 no_view",
        ),
        (
            "PUT /v1/views/notes",
            r#"{"columns":{"due":"due"}}"#,
            "400 bad_view",
        ),
        (
            "PUT /v1/views/notes",
            r#"{"columns":{"name":"$.name"}}"#,
            "400 bad_view",
        ),
        ("PUT /v1/views/sqlite_x", "{}", "400 bad_view"),
    ])
    .await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_live_query_sends_the_rows_that_differ() {
    let home = home_with_view().await;
    let sql = "SELECT%20name,due%20FROM%20notes%20ORDER%20BY%20name";
    let path = format!("/v1/query/notes?sql={sql}");
    let (status, mut stream) = home.stream("GET", &path).await;
    assert_eq!(status, 200);
    let first = event(&mut stream).await;
    assert_eq!(first.name, "rows");
    assert_eq!(first.data["rows"].as_array().unwrap().len(), 2);
    home.put("/v1/keys/notes/aa", r#"{"due":4}"#).await;
    let next = event(&mut stream).await;
    assert_eq!(next.name, "changed");
    let splice = json!({"at": 1, "removed": 0, "rows": [{"name": "aa", "due": 4}]});
    assert_eq!(next.data["splices"], json!([splice]));
    home.delete("/v1/keys/notes/a").await;
    let next = event(&mut stream).await;
    let splice = json!({"at": 0, "removed": 1, "rows": []});
    assert_eq!(next.data["splices"], json!([splice]));
    let wrong = home.get("/v1/query/notes?sql=SELECT%20x").await;
    assert_eq!(wrong.refusal(), "400 bad_sql");
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_view_asks_a_member_that_has_one() {
    let home = home_with_view().await;
    let other = home.joined().await;
    let body = asked("SELECT count(*) AS n FROM notes", json!([]));
    // Until the view is known, the node combines the answer itself.
    let viewer = home.mesh.id().to_string();
    let answers = async || other.post("/v1/query", &body).await.json()["node"] == viewer;
    until("no member answers", answers).await;
    let mut session = "new".to_owned();
    for number in 0..10 {
        let key = format!("/v1/keys/notes/{number}?level=local");
        let (written, after) = other.within("PUT", &key, "1", &session).await;
        written.good();
        // The view has the write of this session, although another node keeps it.
        let (answer, after) = other.within("POST", "/v1/query", &body, &after).await;
        let answer = answer.good();
        assert_eq!(answer["rows"], json!([{"n": number + 3}]));
        assert_eq!(answer["node"], home.mesh.id().to_string());
        session = after;
    }
    let (_, mut live) = other
        .stream(
            "GET",
            "/v1/query/notes?sql=SELECT%20count(*)%20FROM%20notes",
        )
        .await;
    assert_eq!(event(&mut live).await.name, "rows");
    home.put("/v1/keys/notes/more", "1").await;
    assert_eq!(event(&mut live).await.name, "changed");
    let is_listed = async || other.read("/v1/views").await["views"][0]["state"] == "absent";
    until("the view is not listed", is_listed).await;
    other.close().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_begins_anew_if_its_file_is_deleted_and_ends_when_it_is_removed() {
    let home = home_with_view().await;
    let count = "SELECT count(*) AS n FROM notes";
    assert_eq!(rows(&home, count).await, json!([{"n": 2}]));
    let file = home.folder.path().join("views/notes.db");
    std::fs::remove_file(&file).unwrap();
    assert_eq!(rows(&home, count).await, json!([{"n": 2}]));
    assert!(file.exists());
    home.delete("/v1/views/notes").await;
    let is_over = async || !file.exists();
    until("the file stays", is_over).await;
    let names = asked("SELECT name FROM notes", json!([]));
    let refused = home.post("/v1/query", names).await;
    assert_eq!(refused.refusal(), "404 no_view");
    tokio::time::timeout(Duration::from_secs(20), home.close())
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_answer_aggregates_of_a_namespace_that_no_node_holds_whole() {
    let mut homes = vec![Home::open().await];
    for _ in 0..4 {
        homes.push(homes[0].joined().await);
    }
    let notes = (0..300).map(|n| {
        let note = json!({"owner": (["ann", "ben", "cleo"][n % 3]), "due": n});
        json!({"key": format!("notes/{n}"), "put": note.to_string()})
    });
    let changes = json!({"changes": notes.collect::<Vec<_>>()});
    homes[0].change("/v1/changes", changes.to_string()).await;
    let sums = "SELECT value->>'$.owner' AS owner, count(*) AS n, sum(value->>'$.due') AS due \
        FROM notes GROUP BY owner ORDER BY due DESC LIMIT 2";
    let expected = json!([
        {"owner": "cleo", "n": 100, "due": 15_050},
        {"owner": "ben", "n": 100, "due": 14_950},
    ]);
    let is_whole = async |home: &Home| {
        let answer = home.change("/v1/query", asked(sums, json!([]))).await;
        let counts = answer["rows"].as_array().unwrap().iter();
        let counts: Vec<u64> = counts.map(|row| row["n"].as_u64().unwrap()).collect();
        assert!(counts.iter().all(|n| *n <= 100), "a key counts twice");
        answer["rows"] == expected && answer["missing"].is_null()
    };
    until("keys are missing", async || is_whole(&homes[4]).await).await;
    let last = "SELECT value FROM notes ORDER BY value->>'$.due' DESC LIMIT 1 OFFSET 1";
    let note = json!([{"value": {"owner": "ben", "due": 298}}]);
    until("no note", async || rows(&homes[4], last).await == note).await;
    let distinct = asked("SELECT count(DISTINCT value) FROM notes", json!([]));
    let refused = homes[4].post("/v1/query", distinct).await;
    assert_eq!(refused.refusal(), "404 no_view");
    assert!(refused.message().contains("DISTINCT"));
    // Other replicas take the share of a member that has stopped, if their backfill has ended.
    for home in &homes {
        until("the backfill continues", async || {
            let status = home.read("/v1/status").await["status"].take();
            status["members"][4].is_object() && status["partitions_filling"] == 0
        })
        .await;
    }
    homes.remove(1).close().await;
    until("keys are lost", async || is_whole(&homes[3]).await).await;
    for home in homes {
        home.close().await;
    }
}
