//! SQL for the users of an application: their own rows, their searches and their records.

use serde_json::{Value, json};

use crate::apps::token;
use crate::client::{self, Reply, Stream};
use crate::resume::event;
use crate::{Home, until};

const FOUND: &str = "FROM notes JOIN notes_words ON notes_words.rowid = id WHERE notes_words MATCH";

async fn ask(home: &Home, token: &str, mut query: Value) -> Reply {
    query["namespace"] = "notes".into();
    let (address, body) = (home.http.address(), query.to_string());
    let length = format!("Content-Length: {}\r\n", body.len());
    let head = client::head(address, token, "POST", "/v1/query", &length);
    client::raw(address, &head, body.as_bytes()).await
}

/// Returns the cells of all rows in one list.
async fn cells(home: &Home, token: &str, query: Value) -> Value {
    let answer = ask(home, token, query.clone()).await.json();
    assert!(answer["rows"].is_array(), "{query}: {answer}");
    let [columns, rows] = ["columns", "rows"].map(|it| answer[it].as_array().unwrap());
    rows.iter()
        .flat_map(|row| columns.iter().map(|it| row[it.as_str().unwrap()].clone()))
        .collect()
}

async fn fill(home: &Home, values: &[impl AsRef<str>]) {
    let changes = values
        .iter()
        .enumerate()
        .map(|(at, it)| json!({"key": format!("notes/{at}"), "put": it.as_ref()}));
    home.change(
        "/v1/changes",
        json!({"changes": changes.collect::<Value>()}).to_string(),
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_queries_exactly_its_own_rows_on_every_node() {
    let home = Home::open().await;
    let grants = json!({"write": ["notes/ann/"], "read": ["notes/all/", "notes/ann/a", "tasks/"]});
    let (ann, _) = token(&home, "ann", &grants).await;
    let (stranger, _) = token(&home, "stranger", &json!({"read": ["tasks/"]})).await;
    for name in ["ann/a", "ann/%FF", "all/b", "anna/a", "ann", "ben/%FF"] {
        home.put(&format!("/v1/keys/notes/{name}"), r#"{"title":"tea"}"#)
            .await;
    }
    let count = json!({"sql": "SELECT count(*) FROM notes"});
    assert_eq!(cells(&home, &ann, count.clone()).await, json!([3]));
    assert_eq!(ask(&home, &stranger, count.clone()).await.status, 403);
    home.put("/v1/views/notes", r#"{"search":["title"]}"#).await;
    let (other, viewer) = (home.joined().await, home.mesh.id().to_string());
    until("no member answers", async || {
        ask(&other, &ann, count.clone()).await.json()["node"] == viewer
    })
    .await;
    for from in [
        "FROM main.notes",
        "FROM notes_words('tea')",
        &format!("{FOUND} 'tea'"),
        "FROM notes WHERE json(iif(name = 'anna/a', 'error', '1'))",
    ] {
        for node in [&home, &other] {
            assert_eq!(
                cells(
                    node,
                    &ann,
                    json!({"sql": format!("SELECT count(*) {from}")})
                )
                .await,
                json!([3]),
                "{from}"
            );
        }
    }
    for table in [
        "notes_words_data",
        "NOTES_words_content",
        "\"notes state\"",
        "dbstat",
    ] {
        for shown in [&ann, &home.token] {
            let refused = ask(
                &home,
                shown,
                json!({"sql": format!("SELECT count(*) FROM {table}")}),
            )
            .await;
            assert_eq!(refused.refusal(), "400 bad_sql", "{table}");
        }
    }
    let path = "/v1/query/notes?sql=SELECT+group_concat(title,'')+t+FROM+notes";
    let head = client::head(other.http.address(), &ann, "GET", path, "");
    let (_, mut live) = Stream::open(other.http.address(), &head).await;
    assert_eq!(
        event(&mut live).await.data["rows"],
        json!([{"t": "teateatea"}])
    );
    for name in ["anna/a", "ann/a"] {
        home.put(&format!("/v1/keys/notes/{name}"), r#"{"other":"tea"}"#)
            .await;
    }
    assert_eq!(
        event(&mut live).await.data["splices"][0]["rows"],
        json!([{"t": "teatea"}])
    );
    other.close().await;
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_search_takes_typed_text_and_shows_the_place() {
    let home = Home::open().await;
    let titles = [
        "Café don't",
        "AB-1234 ann@example.org",
        "明天去北京开会",
        "東京で会議をする",
        "काम",
        "कम",
        "party🥰🍐 \\ud83c",
        "Łódź Straße cœur Αθήνα ёлка مُحَمَّد ＡＢＣ Tromso 500₽ co\u{ad}op",
    ];
    fill(
        &home,
        &titles.map(|title| format!(r#"{{"title":"{title}"}}"#)),
    )
    .await;
    for column in ["title", "value"] {
        home.put("/v1/views/notes", json!({"search": [column]}).to_string())
            .await;
        let searches = json!({
            "cafe": ["0"], "don't": ["0"], "don’t caf*": ["0"], "AB-1234": ["1"], "ann@example.org": ["1"],
            "北京": ["2"], "京北": [], "会議\u{3000}東京": ["3"], "काम": ["4"], "party": ["6"], "\"party": ["6"],
            "lodz STRASSE coeur αθηνα елка محمد abc": ["7"], "Łódź Tromsø 500 coop": ["7"], "🍐": ["6"], "*id": [],
            "coop NOT Tromsø": [], "(Tromsø OR cafe) NOT (Łódź AND abc)": ["0"], "NEAR(Tromsø coop)": ["7"],
            "don't OR 北京": ["0", "2"], "京 NOT 北京": ["3"], "": [], "AND": [], "( * -": [], "cafe - don't": ["0"],
        });
        for (text, names) in searches.as_object().unwrap() {
            let query =
                json!({"sql": format!("SELECT name {FOUND} ? ORDER BY 1"), "parameters": [text]});
            assert_eq!(cells(&home, &home.token, query).await, *names, "{text}");
        }
        let sql =
            format!("SELECT snippet(notes_words, 0, '<', '>', '', 9) {FOUND} '北' || trim('京')");
        assert_eq!(
            cells(&home, &home.token, json!({"sql": sql})).await,
            json!(["明天去<北京>开会"])
        );
    }
    home.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn typed_answers_have_the_types_of_each_record() {
    let home = Home::open().await;
    home.put("/v1/views/notes", r#"{"indexes":[["a"]]}"#).await;
    let fields = json!([true, 1, false, ["x"], "[\"x\"]", {"b": null}, "true", null]);
    for (at, field) in fields.as_array().unwrap().iter().enumerate() {
        home.put(
            &format!("/v1/keys/notes/{at}"),
            json!({"a": field}).to_string(),
        )
        .await;
    }
    let typed =
        async |sql: &str| cells(&home, &home.token, json!({"sql": sql, "typed": true})).await;
    for selected in [
        "a FROM notes",
        "n.a AS b FROM notes n",
        "a FROM notes AS n, json_each('[1]')",
        "value->'a' FROM notes",
        "value->>'$.a' x FROM notes",
        "json_extract(value, '$.a') FROM notes",
        "a FROM (SELECT * FROM notes)",
        "a FROM notes GROUP BY name",
    ] {
        assert_eq!(
            typed(&format!("SELECT {selected} ORDER BY name || ''")).await,
            fields,
            "{selected}"
        );
    }
    assert_eq!(
        typed("SELECT 1, *, json_array(2) FROM notes WHERE name = '0'")
            .await
            .as_array()
            .unwrap()[10..],
        [json!(true), json!([2])]
    );
    assert_eq!(
        typed("SELECT a FROM (SELECT a FROM notes WHERE name = '2')").await,
        json!([false])
    );
    assert_eq!(
        typed("SELECT json_group_array(name) FROM notes WHERE a = 0").await,
        json!([["2"]])
    );
    assert_eq!(
        typed("SELECT floor(2.5), ceil(3), sqrt('9'), pow(2, 3), log(2, 8), ln(0), mod(1, 0)")
            .await,
        json!([2.0, 3, 3.0, 8.0, 3.0, null, null])
    );
    home.put("/v1/keys/notes/00", "{}").await;
    let last = typed("SELECT max(name), a FROM notes WHERE name < '3' GROUP BY kind");
    assert_eq!(last.await, json!(["2", false]));
    let nulls = typed("SELECT DISTINCT a FROM notes WHERE a IS NULL");
    assert_eq!(nulls.await, json!([null]));
    let plain = json!({"sql": "SELECT a FROM notes WHERE name IN ('0', '3') ORDER BY name"});
    assert_eq!(
        cells(&home, &home.token, plain).await,
        json!([1, "[\"x\"]"])
    );
    let (_, mut live) = home
        .stream(
            "GET",
            "/v1/query/notes?typed=true&sql=SELECT+json_array(unixepoch())+t",
        )
        .await;
    assert!(event(&mut live).await.data["rows"][0]["t"].is_array());
    assert_eq!(event(&mut live).await.name, "changed");
    home.close().await;
}

fn random_records(random: &mut u64) -> Vec<String> {
    let deep = "[".repeat(1_000) + &"]".repeat(1_000);
    let fields = [
        &deep,
        "true",
        // In SQL, 1 would be in one group with `true`, and either could stand for it.
        "2",
        "-0.5",
        "null",
        "\"tea\"",
        "\"北京 tea\\u0000\"",
        "\"\\ud83c\"",
        "[\"tea\",2]",
        "{\"a\":\"tea\"}",
        "99999999999999999999",
    ];
    let mut records = vec![format!("[{deep}]"), "no JSON".into(), "7".into()];
    records.extend((0..40).map(|_| {
        format!(
            r#"{{"a":{},"b":{}}}"#,
            pick(random, &fields),
            pick(random, &fields)
        )
    }));
    records
}

/// Returns one of the choices, as a hash of the number decides.
fn pick<'a>(number: &mut u64, choices: &[&'a str]) -> &'a str {
    *number = xxhash_rust::xxh3::xxh3_64(&number.to_le_bytes());
    choices[usize::from(number.to_le_bytes()[0]) % choices.len()]
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_view_a_new_view_and_no_view_agree_for_random_definitions_and_records() {
    let (changed, new, random) = (Home::open().await, Home::open().await, &mut 1);
    let records = random_records(random);
    fill(&changed, &records).await;
    fill(&new, &records).await;
    let paths = [
        "$.a",
        "$.b",
        "$.a.a",
        "$.b[0]",
        "$.a[#-1]",
        "$.\"b\"",
        "$.b[99999999999999999999]",
    ];
    for round in 0..16 {
        let columns = json!({"x": pick(random, &paths), pick(random, &["rowid", "order", "z"]): pick(random, &paths)});
        let search = &json!([["x"], ["VALUE"], ["a", "value"], ["name", "x"]])[round / 4];
        let indexes = [[
            pick(random, &["x", "X", "a", "value"]),
            pick(random, &["b", "id"]),
        ]];
        let definition = json!({"columns": columns, "indexes": indexes, "search": search});
        let answers = async |home: &Home, queries: &[&str]| {
            let mut answers = Vec::new();
            for sql in queries {
                answers.push(
                    cells(
                        home,
                        &home.token,
                        json!({"sql": sql, "typed": round % 2 == 0}),
                    )
                    .await,
                );
            }
            answers
        };
        let queries = [
            "SELECT name, x, value->>'b' FROM notes ORDER BY x, name LIMIT 30",
            "SELECT x, count(*), max(name) FROM notes GROUP BY x ORDER BY 3",
            "SELECT name FROM pragma_table_xinfo('notes')",
            &format!("SELECT notes.name {FOUND} 'tea' ORDER BY 1"),
        ];
        for home in [&changed, &new] {
            home.put("/v1/views/notes", definition.to_string()).await;
        }
        let expected = answers(&new, &queries).await;
        assert_eq!(answers(&changed, &queries).await, expected, "{definition}");
        new.delete("/v1/kept/notes").await;
        until("the view stays", async || {
            !new.folder.path().join("views/notes.db").exists()
        })
        .await;
        assert_eq!(
            answers(&new, &queries[..2]).await,
            expected[..2],
            "{definition}"
        );
    }
    assert_eq!(
        changed.read("/v1/views").await["views"][0]["skipped"][0],
        "0"
    );
    changed.close().await;
    new.close().await;
}
