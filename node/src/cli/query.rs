//! `meshwork query`: queries a namespace with SQL.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use meshwork::ViewAge;
use meshwork::internals::compare_digits_too;
use meshwork::internals::doors::answers::failures::FailureAnswer;
use meshwork::internals::doors::answers::queries::{ChangedRows, QueryAnswer};
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};

use super::api_path::ApiPath;
use super::client::{NodeClient, parse};
use super::events::{Events, Frame};
use super::exit::{Exit, Failure};
use super::input::{self, read_stdin};
use super::keep::namespace;
use super::{output, span, spreadsheet};

#[derive(Debug, Args)]
#[command(after_help = "\
The table of a namespace has its name, and the columns `name`, `value`, `kind`, `siblings`, \
`changed_ms`, `expires_ms` and `bytes`. `meshwork view create` adds others, and mirrors the \
namespace on this node. A node without the view asks a member that has one.

Examples:
  meshwork query notes \"SELECT name, due FROM notes WHERE owner = 'ann' ORDER BY due LIMIT 20\"
  meshwork query notes 'SELECT name FROM notes WHERE due < ?' --param 2027-01-01
  meshwork query notes \"SELECT value->>'$.title' AS title FROM notes\" --json
  meshwork query notes 'SELECT owner, count(*) FROM notes GROUP BY owner' --live
  meshwork query notes 'SELECT name, due FROM notes' --csv > notes.csv
  meshwork query notes - < report.sql")]
pub(crate) struct QueryArgs {
    /// The namespace
    #[arg(value_parser = namespace, value_name = "NAMESPACE")]
    namespace: String,
    /// A single SELECT; `-` reads standard input
    #[arg(value_name = "SQL")]
    sql: String,
    /// The value for the next `?` in the query: a number, true, false, null, or a text; can be
    /// repeated
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    param: Vec<String>,
    /// Run the query again after changes, and print the new rows
    #[arg(long)]
    live: bool,
    /// Print the answer as JSON; with --live, one object per line
    #[arg(long)]
    json: bool,
    /// Print the rows as CSV for a spreadsheet; includes --typed
    #[arg(long, conflicts_with_all = ["json", "live"])]
    csv: bool,
    /// Return booleans, lists and objects as such, instead of as 1, 0 and text. A number in --param
    /// then also equals a text with its digits
    #[arg(long)]
    typed: bool,
    /// How long the query may run, and how long it may wait for the view, at most 1m
    #[arg(long, value_parser = span::parse, value_name = "TIME", default_value = "10s", allow_hyphen_values = true)]
    timeout: Duration,
}

/// The values of a row, exactly as the node has written them.
type ExactRow = BTreeMap<String, Box<RawValue>>;

/// The longest text in a cell of a table, in characters.
const CELL_MAX: usize = 80;

pub(crate) fn run(folder: &Path, args: &QueryArgs) -> Result<(), Failure> {
    let sql = match args.sql.as_str() {
        "-" => input::text(read_stdin()?)?,
        sql => sql.to_owned(),
    };
    let is_typed = args.typed || args.csv;
    let sql = if is_typed {
        compare_digits_too(&sql, &args.param)
    } else {
        sql
    };
    let parameters: Vec<Json> = parameters(&sql, &args.param);
    let door = NodeClient::open(folder)?;
    if args.live {
        return follow(&door, args, &sql, &parameters);
    }
    let timeout_ms = u64::try_from(args.timeout.as_millis()).unwrap_or(u64::MAX);
    let mut body = json!({
        "namespace": args.namespace,
        "sql": sql,
        "parameters": parameters,
        "timeout_ms": timeout_ms,
    });
    if is_typed && let Some(fields) = body.as_object_mut() {
        fields.insert("typed".into(), true.into());
    }
    let path = ApiPath::from("query").patient(2 * args.timeout);
    let answer = door.post_bytes(path, body.to_string().as_bytes())?;
    let rows = parse(&answer)?;
    if args.json {
        output::json_text(&String::from_utf8_lossy(&answer))?;
    } else if args.csv {
        export(&rows)?;
    } else {
        show(&rows)?;
    }
    check_complete(&rows)
}

/// Fails if rows may be missing, so that a script does not take a part for the whole result.
fn check_complete(answer: &QueryAnswer<ExactRow>) -> Result<(), Failure> {
    if answer.more {
        let message = format!(
            "the output ends after {} rows, and the query has more",
            answer.rows.len()
        );
        return Err(Failure::new(Exit::Incomplete, message)
            .hint("query the rest with ORDER BY, LIMIT and OFFSET"));
    }
    if answer.age.missing > 0 {
        let message = "the result does not cover all keys of the namespace";
        return Err(Failure::new(Exit::Incomplete, message).hint(
            "repeat the query when `meshwork status` shows that the replicas are reachable",
        ));
    }
    Ok(())
}

/// Prints the rows as CSV.
fn export(answer: &QueryAnswer<ExactRow>) -> Result<(), Failure> {
    let rows = answer.rows.iter().map(|row| {
        let cells = answer.columns.iter().map(|name| row.get(name));
        cells
            .map(|value| value.map_or("null", |value| value.get()))
            .collect()
    });
    output::value(&spreadsheet::written(&answer.columns, rows)?)?;
    note_age(&answer.age);
    Ok(())
}

fn follow(
    door: &NodeClient,
    args: &QueryArgs,
    sql: &str,
    parameters: &[Json],
) -> Result<(), Failure> {
    let path = ApiPath::from(format!("query/{}", args.namespace))
        .with("sql", sql)
        .with("parameters", Json::from(parameters).to_string())
        .with_some("typed", args.typed.then_some("true"))
        .within(args.timeout);
    let mut events = Events::new(door.stream(path)?);
    output::person("Ctrl-C ends");
    let mut answer = None;
    for frame in &mut events {
        match frame.event.as_str() {
            "rows" | "changed" if args.json => output::json_text(&frame.data)?,
            "rows" | "changed" => {
                if let Some(rows) = next(answer.take(), &frame)? {
                    output::line("")?;
                    show(&rows)?;
                    answer = Some(rows);
                }
            }
            "paused" => {
                let FailureAnswer::<Json> { error, .. } = frame.read()?;
                let reason = output::one_line(&error.message);
                output::note(format_args!("# the rows may be outdated: {reason}"));
            }
            "failed" => return Err(frame.failure()),
            _ => {}
        }
    }
    Err(events.end())
}

/// Returns the answer after an event, or `None` if the event does not belong to the last answer.
fn next(
    last: Option<QueryAnswer<ExactRow>>,
    frame: &Frame,
) -> Result<Option<QueryAnswer<ExactRow>>, Failure> {
    if frame.event == "rows" {
        return frame.read().map(Some);
    }
    let changed: ChangedRows<ExactRow> = frame.read()?;
    let Some(mut answer) = last else {
        return Ok(None);
    };
    for splice in changed.splices {
        let end = splice.at.saturating_add(splice.removed);
        if end > answer.rows.len() {
            return Ok(None);
        }
        answer.rows.splice(splice.at..end, splice.rows);
    }
    (answer.more, answer.age) = (changed.more, changed.age);
    Ok(Some(answer))
}

/// Prints the rows as a table.
fn show(answer: &QueryAnswer<ExactRow>) -> Result<(), Failure> {
    let mut table = output::table(answer.columns.iter().map(|name| output::one_line(name)));
    for row in &answer.rows {
        let cells = answer.columns.iter().map(|name| row.get(name));
        table.add_row(cells.map(|value| cell(value.map_or("null", |value| value.get()))));
    }
    output::line(output::spaced(table))?;
    if answer.more {
        output::note("# there are further rows: add a LIMIT, or conditions");
    }
    note_age(&answer.age);
    Ok(())
}

fn note_age(age: &ViewAge) {
    if let missing @ 1.. = age.missing {
        output::note(format_args!(
            "# some keys may be missing: {missing} of 4096 partitions are not on the node yet"
        ));
    }
    if age.stale {
        output::note("# the rows may be outdated: too few replicas can be reached");
    }
    if age.skipped {
        output::note(
            "# values above 1 MiB or 1,000 levels count as null: `WHERE value IS NULL` finds them",
        );
    }
}

/// Returns the text of a value for a table: texts without quotes, and nothing for `null`.
fn cell(json: &str) -> String {
    let text = match serde_json::from_str(json) {
        Ok(Json::String(text)) => text,
        Ok(Json::Null) => String::new(),
        Ok(_) | Err(_) => json.to_owned(),
    };
    let text = output::one_line(&text);
    match text.char_indices().nth(CELL_MAX) {
        Some((end, _)) => format!("{}…", text.split_at(end).0),
        None => text,
    }
}

/// Returns the values of the parameters. That after `MATCH` is a text, even if it is `3.10`.
fn parameters(sql: &str, typed: &[String]) -> Vec<Json> {
    let mut before = sql.split('?').map(|it| it.trim_end().to_ascii_lowercase());
    let values = typed
        .iter()
        .map(|text| match (parameter(text), before.next()) {
            (value, Some(sql)) if !value.is_string() && sql.ends_with(" match") => {
                text.as_str().into()
            }
            (value, _) => value,
        });
    values.collect()
}

/// Returns the value of a parameter. Texts need no quotes.
fn parameter(text: &str) -> Json {
    let is_long = text.parse::<i128>().is_ok() && text.parse::<i64>().is_err();
    match serde_json::from_str(text) {
        // JSON would round a longer integer.
        Ok(value @ (Json::Null | Json::Bool(_) | Json::Number(_))) if !is_long => value,
        Ok(Json::String(text)) => text.into(),
        Ok(_) | Err(_) => text.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(event: &str, data: &str) -> Frame {
        Frame {
            event: event.into(),
            data: data.into(),
        }
    }

    #[test]
    fn values_appear_exactly_and_on_one_line() {
        assert_eq!(cell("9007199254740993"), "9007199254740993");
        assert_eq!(cell(r#""a\nb""#), "a\\nb");
        assert_eq!(cell("null"), "");
        assert_eq!(cell(r#"{"a":[1]}"#), r#"{"a":[1]}"#);
        assert_eq!(cell(&"9".repeat(100)).chars().count(), CELL_MAX + 1);
    }

    #[test]
    fn parameters_are_numbers_or_texts() {
        assert_eq!(parameter("12"), json!(12));
        assert_eq!(parameter("-0.5"), json!(-0.5));
        assert_eq!(parameter("null"), Json::Null);
        assert_eq!(parameter("ann"), json!("ann"));
        assert_eq!(parameter(r#""12""#), json!("12"));
        assert_eq!(parameter("2027-01-01"), json!("2027-01-01"));
        let typed = ["3.10".to_owned(), "3".to_owned()];
        assert_eq!(
            parameters("a MATCH ? LIMIT ?", &typed),
            [json!("3.10"), json!(3)]
        );
        let long = "99999999999999999999";
        assert_eq!(parameter(long), json!(long));
    }

    #[test]
    fn changes_are_applied_to_the_last_answer() {
        let rows = r#"{"columns":["n"],"rows":[{"n":1},{"n":2}],"node":"","cursor":"1"}"#;
        let changed =
            r#"{"splices":[{"at":1,"removed":1,"rows":[{"n":3},{"n":4}]}],"node":"","cursor":"2"}"#;
        let first = next(None, &frame("rows", rows)).unwrap();
        let then = next(first, &frame("changed", changed)).unwrap().unwrap();
        let numbers: Vec<&str> = then.rows.iter().map(|row| row["n"].get()).collect();
        assert_eq!(numbers, ["1", "3", "4"]);
        assert_eq!(then.age.cursor, "2");
        assert!(next(None, &frame("changed", changed)).unwrap().is_none());
    }
}
