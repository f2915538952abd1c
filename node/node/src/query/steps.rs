//! Keeps the time limit of a query between two of SQLite's checks.
//!
//! SQLite can only be interrupted at the end of a loop, and never inside a function. Therefore:
//!
//! * A [`QueryAlarm`] ends the query at the next row, however few steps the rows take.
//! * A function of quadratic cost begins only if its worst case fits the time that is left.
//! * Other steps are linear, so [`fit_values`] bounds a row by bounding the length of values.

use std::cell::OnceCell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use meshwork_base::locked::Locked;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::limits::Limit;
use rusqlite::types::{Assign, Value, ValueRef};
use rusqlite::{Connection, ErrorCode, InterruptHandle, ToSql, ffi, params_from_iter};
use tokio::runtime::Handle;

use super::math::PURE;
use super::restrict::{QueryBrake, QueryGuard};
use super::tokens::tokens;

/// Interrupts a connection when its time is over, until this value is dropped.
pub(super) struct QueryAlarm(Arc<Locked<Option<InterruptHandle>>>);

/// The result of a function. A text of SQLite need not be valid UTF-8.
enum Computed {
    Text(Vec<u8>),
    Other(Value),
}

/// A name, the number of arguments, and the most nanoseconds for the lengths of the first two.
type QuadraticFunction = (&'static str, u8, fn(u64, u64) -> u64);

/// `glob` is missing, because only SQLite's own can use an index.
const QUADRATIC: [QuadraticFunction; 10] = [
    ("instr", 2, |text, part| text * part / 16),
    ("replace", 3, |text, part| text * part / 16),
    ("like", 2, |pattern, text| 2 * pattern * text),
    ("like", 3, |pattern, text| 2 * pattern * text),
    ("trim", 2, |text, set| 4 * text * set),
    ("ltrim", 2, |text, set| 4 * text * set),
    ("rtrim", 2, |text, set| 4 * text * set),
    ("unhex", 2, |text, set| text * set),
    ("json_patch", 2, |old, patch| (old + patch) * patch / 2),
    ("jsonb_patch", 2, |old, patch| (old + patch) * patch / 2),
];
/// The subtype by which SQLite's functions recognize JSON.
const JSON_SUBTYPE: u32 = 74;
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// The time for one row, even if the query has less. The estimates are those of the worst case.
const ROW_TIME_MIN: Duration = Duration::from_millis(500);
/// The length that a pattern of `GLOB` may always have.
const GLOB_BYTES_MIN: u128 = 64;

impl QueryAlarm {
    /// Without a runtime, the mesh is simulated, and only the count of steps ends a query.
    pub(super) fn set(connection: &Connection, brake: QueryBrake) -> Option<Self> {
        let runtime = Handle::try_current().ok()?;
        let armed = Arc::new(Locked::new(Some(connection.get_interrupt_handle())));
        let alarm = Self(Arc::clone(&armed));
        runtime.spawn(async move {
            // SQLite forgets an interrupt that arrives before the first step, so it is repeated.
            loop {
                tokio::time::sleep(LOOK_EVERY).await;
                match &*armed.lock() {
                    Some(connection) if brake.is_over() => connection.interrupt(),
                    Some(_) => {}
                    None => return,
                }
            }
        });
        Some(alarm)
    }
}

impl Drop for QueryAlarm {
    fn drop(&mut self) {
        *self.0.lock() = None;
    }
}

impl ToSql for Computed {
    fn to_sql(&self, result: Assign<'_>) -> rusqlite::Result<()> {
        match self {
            Self::Text(text) => ValueRef::Text(text).to_sql(result),
            Self::Other(value) => value.to_sql(result),
        }
    }
}

/// Lowers the longest value until one pass through all steps of a statement fits its time. The
/// compiled steps count, because nested subqueries multiply the calls in the text.
pub(super) fn fit_values(
    connection: &Connection,
    sql: &str,
    time: Duration,
) -> rusqlite::Result<()> {
    let Some(first) = tokens(sql)
        .into_iter()
        .next()
        .filter(|it| !it.is("explain"))
    else {
        return Ok(());
    };
    let mut program =
        connection.prepare(&format!("EXPLAIN {}", sql.split_at(first.span.start).1))?;
    let (mut steps, mut byte_ns, mut globs) = (program.raw_query(), 1, 0);
    while let Some(step) = steps.next()? {
        byte_ns += match step.get_ref(1)?.as_str()? {
            "Function" | "PureFunc" if step.get_ref(5)?.as_bytes()?.starts_with(b"glob(") => {
                globs += 1;
                2 * GLOB_BYTES_MIN
            }
            "Function" | "PureFunc" | "AggStep" => 8,
            // A long list after `IN` consists of these.
            "MakeRecord" | "IdxInsert" | "FilterAdd" => 0,
            _ => 1,
        };
    }
    let time_ns = time.max(ROW_TIME_MIN).as_nanos();
    let longest = connection.limit(Limit::SQLITE_LIMIT_LENGTH)?.unsigned_abs();
    let length = (time_ns / byte_ns).clamp(1, longest.into());
    for (limit, bytes) in [
        (Limit::SQLITE_LIMIT_LENGTH, length),
        (
            Limit::SQLITE_LIMIT_LIKE_PATTERN_LENGTH,
            time_ns / (2 * length * globs).max(1),
        ),
    ] {
        connection.set_limit(limit, bytes.try_into().unwrap_or(i32::MAX))?;
    }
    Ok(())
}

/// Replaces the quadratic functions. Another connection still has the originals, and computes them.
pub(super) fn guard_functions(
    connection: &Connection,
    guard: &Arc<QueryGuard>,
) -> rusqlite::Result<()> {
    for (name, count, cost_ns) in QUADRATIC {
        let (guard, plain) = (Arc::clone(guard), OnceCell::new());
        let select = format!("SELECT {name}({})", vec!["?"; count.into()].join(","));
        let subtype = (name == "json_patch").then_some(JSON_SUBTYPE);
        // Generated columns may only call innocuous functions.
        let mut flags = PURE | FunctionFlags::SQLITE_INNOCUOUS;
        flags.set(FunctionFlags::SQLITE_RESULT_SUBTYPE, subtype.is_some());
        connection.create_scalar_function(name, count.into(), flags, move |call| {
            if let Some(found) = linear_search(name, call) {
                return Ok((Computed::Other(Value::Integer(found)), None));
            }
            let bytes = |at| call.get_raw(at).as_bytes().map_or(24, <[u8]>::len) as u64;
            let cost = Duration::from_nanos(cost_ns(bytes(0), bytes(1)));
            if Instant::now() + cost > guard.brake.lock().until {
                return Err(failed_with(ffi::SQLITE_INTERRUPT));
            }
            let plain = plain
                .get_or_init(|| Connection::open_in_memory().ok())
                .as_ref();
            let plain = plain.ok_or_else(|| failed_with(ffi::SQLITE_NOMEM))?;
            match compute(plain, &select, call) {
                // An error with a message would lose its code.
                Err(error)
                    if matches!(
                        error.sqlite_error_code(),
                        Some(ErrorCode::TooBig | ErrorCode::OutOfMemory)
                    ) =>
                {
                    Err(failed_with(ffi::SQLITE_TOOBIG))
                }
                computed => Ok((computed?, subtype)),
            }
        })?;
    }
    Ok(())
}

pub(super) fn failed_with(code: i32) -> rusqlite::Error {
    rusqlite::Error::SqliteFailure(ffi::Error::new(code), None)
}

fn compute(plain: &Connection, select: &str, call: &Context<'_>) -> rusqlite::Result<Computed> {
    plain.set_limit(
        Limit::SQLITE_LIMIT_LENGTH,
        super::reader::SEARCHED_LENGTH_MAX,
    )?;
    let arguments = params_from_iter((0..call.len()).map(|at| call.get_raw(at)));
    plain.prepare_cached(select)?.query_row(arguments, |row| {
        if let ValueRef::Text(text) = row.get_ref(0)? {
            return Ok(Computed::Text(text.to_vec()));
        }
        row.get(0).map(Computed::Other)
    })
}

/// Answers the usual calls of `instr` and `LIKE` in linear time.
fn linear_search(name: &str, call: &Context<'_>) -> Option<i64> {
    let text = |at| {
        call.get_raw(at)
            .as_str()
            .ok()
            .filter(|it| !it.contains('\0'))
    };
    if name == "instr" {
        let before = text(0)?.split_once(text(1)?);
        return before
            .map_or(0, |it| it.0.chars().count() + 1)
            .try_into()
            .ok();
    }
    let pattern = (name == "like" && call.len() == 2).then(|| text(0))??;
    let pattern = (!pattern.contains('_')).then(|| pattern.to_ascii_lowercase())?;
    let (text, mut parts) = (text(1)?.to_ascii_lowercase(), pattern.split('%'));
    let rest = text.strip_prefix(parts.next()?);
    let rest = rest.and_then(|rest| match parts.next_back() {
        Some(last) => parts.try_fold(rest.strip_suffix(last)?, |rest, part| {
            Some(rest.split_once(part)?.1)
        }),
        None => rest.is_empty().then_some(rest),
    });
    Some(rest.is_some().into())
}

#[cfg(test)]
mod tests {
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::query::reader::{QueryScope, ViewQuery, ViewReader};
    use crate::query::{QueryError, ViewDefinition};

    fn reader() -> ViewReader {
        ViewReader::over(
            Connection::open_in_memory().unwrap(),
            "notes",
            &ViewDefinition::new(),
        )
        .unwrap()
    }

    #[test]
    fn guarded_functions_answer_as_those_of_sqlite() {
        let values = r#"NULL 1 1.0 '' 'a' 'éAbab' 'É%' '%a%B' 'a%a' '%' '_a%' 'a'||char(0)||'b' x'61' CAST(x'ff'AS/**/TEXT) '{"a":1}'"#;
        let (plain, guarded) = (Connection::open_in_memory().unwrap(), reader());
        guarded.guard.brake.lock().until += Duration::from_hours(1);
        for (name, count, _) in QUADRATIC {
            for (one, other) in values
                .split(' ')
                .flat_map(|one| values.split(' ').map(move |it| (one, it)))
            {
                let call = format!(
                    "{name}({one}, {other}{})",
                    ", 'b'".repeat((count - 2).into())
                );
                for sql in [
                    format!("SELECT typeof({call}) || hex({call})"),
                    format!("SELECT hex(json_array({call}))"),
                ] {
                    let answer = |it: &Connection| {
                        it.query_row(&sql, [], |row| row.get::<_, String>(0))
                            .map_err(|it| it.to_string())
                    };
                    assert_eq!(answer(&guarded.connection), answer(&plain), "{sql}");
                }
            }
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_time_limit_holds_inside_a_step_and_a_row() {
        let (reader, timeout) = (reader(), Duration::from_millis(200));
        let run = |sql: String| {
            let query = ViewQuery {
                namespace: "notes".into(),
                sql,
                parameters: Vec::new(),
                timeout,
                scope: QueryScope::default(),
            };
            reader
                .select(&query, Instant::now() + timeout, CancellationToken::new())
                .map(drop)
        };
        let texts = "WITH t (a, b) AS MATERIALIZED (SELECT printf('%.*c', 2000000, 'x'), printf('%.*c', 40000, 'x') || 'y')";
        let slow = Err(QueryError::slow(timeout));
        let many = format!("max({}0)", "length(quote(lower(upper(a)))),".repeat(900));
        let pattern = QueryError::Sql {
            message: "LIKE or GLOB pattern too complex".into(),
            place: None,
        };
        for (call, expected) in [
            ("instr(CAST(a AS BLOB), b)", &slow),
            ("replace(a, b, '')", &slow),
            ("a LIKE '%x_' || b", &slow),
            ("a LIKE '%' || b ESCAPE '!'", &slow),
            ("a LIKE '%' || b", &Ok(())),
            ("a GLOB '*' || b", &Err(pattern)),
            ("trim(a, upper(b) || 'x')", &slow),
            ("unhex(a, upper(b) || 'x')", &slow),
            ("json_patch(json_quote(a), json_quote(b))", &slow),
            (
                "(WITH n (x) AS (SELECT 1 UNION ALL SELECT length(quote(upper(a || x))) FROM n) SELECT sum(x) FROM n)",
                &slow,
            ),
            (many.as_str(), &Err(QueryError::TooLarge)),
        ] {
            let begun = Instant::now();
            let answer = run(format!("{texts} SELECT {call} FROM t"));
            assert!(
                answer == *expected || answer == slow,
                "{call:.99}: {answer:?}"
            );
            assert!(begun.elapsed() < Duration::from_secs(2), "{call:.99}");
        }
        assert_eq!(run("; SELECT length(zeroblob(4000000))".into()), Ok(()));
    }
}
