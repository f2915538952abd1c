//! Returns booleans, lists and objects as such, although SQL has only numbers and texts for them.
//!
//! The query gets further columns with the types that its fields have in JSON. These decide the
//! form of each cell, and are removed from the answer.

use super::answer::RowSet;
use super::cell::{Cell, is_json};
use super::schema::{ViewTables, field_path};
use super::split::without_alias;
use super::tokens::{SqlToken, edited, listed, tokens, written};

/// A query with columns for types.
#[derive(Debug)]
pub(super) struct TypedSql {
    pub(super) sql: String,
    /// The column that each further column describes.
    described: Vec<usize>,
}

/// A column of an answer.
pub(super) struct AnswerColumn<'a> {
    pub(super) name: String,
    /// The path of its field, if it is a column of the view's definition.
    pub(super) path: Option<&'a str>,
}

/// The types that change a cell. All others are null, so that they add no rows to `DISTINCT`.
const FORMS: &str = "WHEN 'true' THEN 'boolean' WHEN 'false' THEN 'boolean' \
    WHEN 'array' THEN 'nested' WHEN 'object' THEN 'nested' WHEN 'json' THEN 'json' \
    WHEN 'text' THEN 'text'";

impl TypedSql {
    /// Adds a column for each type that SQLite can tell. `is_valid` checks a statement.
    pub(super) fn of(
        sql: &str,
        columns: &[AnswerColumn<'_>],
        tables: &ViewTables,
        is_valid: impl Fn(&str) -> bool,
    ) -> Self {
        let tokens = tokens(sql);
        let has = |word: &str| tokens.iter().any(|it| it.depth == 0 && it.is(word));
        let is_compound = has("union") || has("except") || has("intersect");
        let selected = if is_compound { &[] } else { selected(&tokens) };
        let with = |types: &str| match selected.last() {
            Some(last) => edited(
                sql,
                vec![(last.span.end..last.span.end, format!("{types} "))],
            ),
            None => format!("SELECT *{types} FROM ({})", written(&tokens)),
        };
        let items: Vec<&[SqlToken]> = listed(selected).collect();
        let (mut types, mut described) = (String::new(), Vec::new());
        for (at, column) in columns.iter().enumerate() {
            let item = without_alias(item_at(&items, at, columns.len()), &column.name).0;
            let candidates = match column.path {
                Some(path) => types_of_field(path, item, &tokens, tables),
                None => types_of_expression(item),
            };
            // Replicas can combine a type beside groups only as an aggregate.
            let mut candidates = candidates.into_iter().flat_map(|it| {
                let form = format!("CASE {it} {FORMS} END");
                [format!(", {form}")]
                    .into_iter()
                    .chain(has("group").then(|| format!(", max({form})")))
            });
            if let Some(found) = candidates.find(|it| is_valid(&with(it))) {
                types += &found;
                described.push(at);
            }
        }
        let sql = if described.is_empty() {
            sql.to_owned()
        } else {
            with(&types)
        };
        Self { sql, described }
    }

    /// Gives the cells their types, and removes the further columns.
    pub(super) fn apply(&self, answer: &mut RowSet) {
        let width = answer.columns.len().saturating_sub(self.described.len());
        answer.columns.truncate(width);
        for row in &mut answer.rows {
            let types = row.split_off(width.min(row.len()));
            for (at, kind) in self.described.iter().zip(types) {
                if let (Some(cell), Cell::Text(kind)) = (row.get_mut(*at), kind) {
                    *cell = typed(std::mem::take(cell), &kind);
                }
            }
        }
    }
}

fn typed(cell: Cell, kind: &str) -> Cell {
    match (cell, kind) {
        (Cell::Integer(bit @ (0 | 1)), "boolean") => Cell::Json((bit == 1).to_string()),
        (Cell::Text(text), "json") if text == "null" => Cell::Null,
        (Cell::Text(text), "json") if is_json(&text) => Cell::of_json(text.into()),
        (Cell::Text(text), "nested") if text.starts_with(['[', '{']) && is_json(&text) => {
            Cell::Json(text)
        }
        // JavaScript can cut an emoji in half, which is not UTF-8.
        (Cell::Bytes(bytes), "text") => Cell::Text(String::from_utf8_lossy(&bytes).into_owned()),
        (cell, _) => cell,
    }
}

/// Returns the list after the outermost `SELECT`.
fn selected(tokens: &[SqlToken]) -> &[SqlToken] {
    const KEYWORDS: [&str; 6] = ["select", "from", "where", "group", "order", "limit"];
    let mut clauses = tokens.split(|it| it.depth == 0 && KEYWORDS.iter().any(|word| it.is(word)));
    match clauses.nth(1).unwrap_or_default() {
        [first, rest @ ..] if first.is("distinct") || first.is("all") => rest,
        all => all,
    }
}

/// Returns the item of a column. A star stands for all columns between its neighbours.
fn item_at<'a>(items: &[&'a [SqlToken]], at: usize, columns: usize) -> &'a [SqlToken] {
    let is_star = |item: &&[SqlToken]| item.last().is_some_and(|it| it.is("*"));
    let from_end = (items.len() + at).saturating_sub(columns);
    let at = match (
        items.iter().position(is_star),
        items.iter().rposition(is_star),
    ) {
        (_, Some(last)) if from_end > last => from_end,
        (Some(first), _) => at.min(first),
        (None, _) => at,
    };
    items.get(at).copied().unwrap_or_default()
}

/// Returns expressions for the type of a defined column, the most exact first.
fn types_of_field(
    path: &str,
    item: &[SqlToken],
    query: &[SqlToken],
    tables: &ViewTables,
) -> Vec<String> {
    let of = |table: &str| format!("json_type({table}value, {})", field_path(table, path));
    let mut types = match item {
        [.., table, dot, _] if dot.is(".") => vec![of(&format!("{}.", table.text))],
        [_] => {
            let is_table = |it: &SqlToken| {
                it.depth == 0
                    && it
                        .name()
                        .is_some_and(|it| it.eq_ignore_ascii_case(&tables.namespace))
            };
            let from = query.iter().skip_while(|it| it.depth > 0 || !it.is("from"));
            let names = from.skip_while(|it| !is_table(it)).take(3);
            [of("")]
                .into_iter()
                .chain(names.map(|it| of(&format!("{}.", it.text))))
                .collect()
        }
        _ => Vec::new(),
    };
    // A subquery can hide the value of the row. The first row with the field then decides.
    types.push(format!(
        "(SELECT {0} FROM main.{1} WHERE {0} != 'null' LIMIT 1)",
        of(""),
        tables.rows
    ));
    types
}

/// Returns expressions for the type of a result of SQLite's functions and operators for JSON.
fn types_of_expression(item: &[SqlToken]) -> Vec<String> {
    let (sql, outer) = (
        written(item),
        item.iter().filter(|it| it.depth == 0).count(),
    );
    let is_path = |it: &SqlToken| it.name().is_some() || it.text.starts_with(['\'', '.', '-', '>']);
    let mut types = match item {
        [json @ .., a, b, c, path]
            if a.is("-") && b.is(">") && c.is(">") && json.iter().all(is_path) =>
        {
            vec![format!("json_type({} -> {})", written(json), path.text)]
        }
        [function, call @ ..] if function.is("json_extract") && outer == 3 => {
            vec![format!("json_type{}", written(call))]
        }
        _ => Vec::new(),
    };
    if sql.contains("->") || sql.to_ascii_lowercase().contains("json") {
        // SQLite marks JSON with the subtype `J`.
        types.push(format!("iif(subtype({sql}) = 74, 'json', NULL)"));
    }
    types
}

/// Returns a query in which a comparison with a number also finds the text with these digits.
///
/// On a command line, a postcode looks like a number. `parameters` are the texts that were typed.
#[must_use]
pub fn compare_digits_too(sql: &str, parameters: &[String]) -> String {
    let (tokens, mut edits) = (tokens(sql), Vec::new());
    for (at, token) in tokens.iter().enumerate() {
        let number = token
            .text
            .strip_prefix('?')
            .and_then(|it| it.parse::<usize>().ok());
        let digits = number.and_then(|number| parameters.get(number.checked_sub(1)?));
        let is_alone = tokens
            .get(at + 1)
            .is_none_or(|it| it.name().is_some() || it.is(")") || it.is(","));
        let Some(digits) = digits.filter(|it| is_alone && serde_json::from_str::<f64>(it).is_ok())
        else {
            continue;
        };
        let (before, both) = (tokens.split_at(at).0, format!("{}, '{digits}'", token.text));
        let is_listed = before
            .iter()
            .rev()
            .filter(|it| it.depth < token.depth)
            .nth(1)
            .is_some_and(|it| it.is("in"))
            && before
                .iter()
                .rev()
                .take_while(|it| it.depth >= token.depth)
                .all(|it| it.name().is_none());
        let (first, new) = match before {
            [.., a, b] if a.is("!") && b.is("=") || a.is("<") && b.is(">") => {
                (a, format!(" NOT IN ({both})"))
            }
            [.., a, b] if a.is("=") && b.is("=") => (a, format!(" IN ({both})")),
            [.., a, b] if b.is("=") && !a.is("<") && !a.is(">") => (b, format!(" IN ({both})")),
            [.., a] if is_listed && (a.is("(") || a.is(",")) => (token, both),
            _ => continue,
        };
        edits.push((first.span.start..token.span.end, new));
    }
    edited(sql, edits)
}
