//! Splits a query, so that members can run it on their shares of the keys.
//!
//! Three statements replace the query. The *partial* one reduces some keys to a few rows. The
//! *merge* reduces the rows of several partial results to one such result, in any order and any
//! number of times. The *last* one makes the answer of it. This works for `count`, `sum`, `total`,
//! `avg`, `min` and `max` with `GROUP BY`, and for the first rows of an order. All other queries are
//! refused, because their parts would give a wrong answer.

use super::schema::quoted;
use super::tokens::{SqlToken, are_same, listed, tokens, written};
use crate::planted::{NodeBug, planted};

/// The statements that replace a query. The last two read a table with the name of the namespace,
/// whose columns are named by [`part`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SplitQuery {
    pub(super) partial: String,
    pub(super) merge: String,
    pub(super) last: String,
}

/// The names in a query that SQLite has accepted.
#[derive(Clone, Copy, Debug)]
pub(super) struct QueryNames<'a> {
    pub(super) namespace: &'a str,
    /// The columns of the table.
    pub(super) table: &'a [String],
    /// The columns of the answer.
    pub(super) answer: &'a [String],
}

/// The clauses of a query, without their keywords.
#[derive(Debug, Default)]
struct SqlClauses<'a> {
    select: &'a [SqlToken],
    from: &'a [SqlToken],
    condition: &'a [SqlToken],
    group: &'a [SqlToken],
    having: &'a [SqlToken],
    order: &'a [SqlToken],
    limit: &'a [SqlToken],
}

/// The columns of a partial result, each with the expression that merges its values.
#[derive(Debug, Default)]
struct PartColumns(Vec<(String, String)>);

/// Keywords whose results depend on rows of several members.
const REFUSED: [&str; 10] = [
    "collate",
    "distinct",
    "except",
    "filter",
    "intersect",
    "join",
    "match",
    "over",
    "union",
    "with",
];
const AGGREGATES: [&str; 6] = ["avg", "count", "max", "min", "sum", "total"];
/// The beginnings of the names of SQLite's other aggregate functions.
const OTHER_AGGREGATES: [&str; 6] = [
    "group_concat",
    "json_group_",
    "jsonb_group_",
    "median",
    "percentile",
    "string_agg",
];

/// Returns the name of a column of a partial result.
pub(super) fn part(at: usize) -> String {
    format!("\"part {at}\"")
}

/// Splits a query, or returns the part of it that cannot be combined.
pub(super) fn split(sql: &str, names: QueryNames<'_>) -> Result<SplitQuery, String> {
    let tokens = tokens(sql);
    check(&tokens)?;
    let clauses = SqlClauses::of(&tokens)?;
    let is_own = |name: String| name.eq_ignore_ascii_case(names.namespace);
    let is_plain = !clauses.from.iter().any(|it| it.is(",") || it.is("("));
    if !is_plain
        || !clauses
            .from
            .first()
            .and_then(SqlToken::name)
            .is_some_and(is_own)
    {
        return Err(format!("a query of other tables than {}", names.namespace));
    }
    let has_star = listed(clauses.select).any(|item| item.last().is_some_and(|it| it.is("*")));
    let has_aggregate = (0..tokens.len()).any(|at| aggregate_at(&tokens, at).is_some());
    match has_aggregate || !clauses.group.is_empty() {
        true if has_star => Err("`*` beside groups or aggregates".into()),
        true => Ok(clauses.grouped(names)),
        false => clauses.first_rows(names),
    }
}

fn check(tokens: &[SqlToken]) -> Result<(), String> {
    let pairs = tokens.iter().zip(tokens.iter().skip(1));
    for (token, next) in pairs {
        let name = token.name().unwrap_or_default();
        let is_other = |begin: &&str| name.starts_with(*begin) && next.is("(");
        if REFUSED.iter().any(|word| token.is(word)) || OTHER_AGGREGATES.iter().any(is_other) {
            return Err(token.text.to_ascii_uppercase());
        }
        let is_inner = next.is("select") || next.is("values") || next.is("order") && next.depth > 0;
        if is_inner || token.is("in") && !next.is("(") {
            return Err("a subquery".into());
        }
        if [":", "@"].contains(&&*next.text) || next.text.starts_with('$') {
            return Err("a parameter with a name".into());
        }
    }
    Ok(())
}

/// Returns the name and the argument of an aggregate function that is called at a place. With
/// several arguments, `min` and `max` are ordinary functions.
fn aggregate_at(tokens: &[SqlToken], at: usize) -> Option<(String, &[SqlToken])> {
    let [function, open, rest @ ..] = tokens.get(at..)? else {
        return None;
    };
    let name = function.name().filter(|it| AGGREGATES.contains(&&**it))?;
    let argument = rest.get(..rest.iter().position(|it| it.depth == open.depth)?)?;
    (open.is("(") && listed(argument).count() <= 1).then_some((name, argument))
}

impl<'a> SqlClauses<'a> {
    fn of(tokens: &'a [SqlToken]) -> Result<Self, String> {
        const KEYWORDS: [&str; 7] = [
            "select", "from", "where", "group", "having", "order", "limit",
        ];
        let begins = |it: &SqlToken| it.depth == 0 && KEYWORDS.iter().any(|word| it.is(word));
        let mut clauses = Self::default();
        for clause in tokens.chunk_by(|_, next| !begins(next)) {
            let Some((keyword, rest)) = clause.split_first() else {
                continue;
            };
            let after_by = rest.get(1..).unwrap_or_default();
            match &*keyword.text.to_ascii_lowercase() {
                "select" if rest.first().is_some_and(|it| it.is("all")) => {
                    clauses.select = after_by
                }
                "select" => clauses.select = rest,
                "from" => clauses.from = rest,
                "where" => clauses.condition = rest,
                "group" => clauses.group = after_by,
                "having" => clauses.having = rest,
                "order" => clauses.order = after_by,
                "limit" => clauses.limit = rest,
                _ => return Err("another statement than SELECT".into()),
            }
        }
        Ok(clauses)
    }

    fn source(&self) -> String {
        let condition = clause("WHERE", &written(self.condition));
        format!("FROM {}{condition}", written(self.from))
    }

    /// Splits a query for the first rows of an order. Each member returns as many rows as the answer
    /// has and skips, with the values by which they are ordered.
    fn first_rows(&self, names: QueryNames<'_>) -> Result<SplitQuery, String> {
        let mut parts = self.limit.split(|it| it.depth == 0 && it.is("offset"));
        let limit = parts.next().filter(|limit| listed(limit).count() == 1);
        let limit = limit.ok_or("a list of rows without `LIMIT count`")?;
        let offset = parts.next().map_or_else(|| "0".into(), written);
        let limit = written(limit);
        let kept = format!("iif(({limit}) < 0, -1, ({limit}) + max({offset}, 0))");
        let (mut selected, mut order) = (written(self.select), Vec::new());
        let mut width = names.answer.len();
        for term in listed(self.order) {
            let (expression, direction) = without_direction(term);
            let at = names.column_of(expression).unwrap_or_else(|| {
                selected += &format!(", {}", written(expression));
                width += 1;
                width - 1
            });
            order.push(format!("{} {}", at + 1, written(direction)));
        }
        let (source, table) = (self.source(), quoted(names.namespace));
        let order = clause("ORDER BY", &order.join(", "));
        let shown: Vec<String> = (0..names.answer.len()).map(part).collect();
        let (shown, limit) = (shown.join(", "), written(self.limit));
        Ok(SplitQuery {
            partial: format!("SELECT {selected} {source}{order} LIMIT {kept}"),
            merge: format!("SELECT * FROM {table}{order} LIMIT {kept}"),
            last: format!("SELECT {shown} FROM (SELECT * FROM {table}{order} LIMIT {limit})"),
        })
    }

    /// Splits a query with aggregates. A partial result has one row for each group.
    fn grouped(&self, names: QueryNames<'_>) -> SplitQuery {
        let items = listed(self.select).zip(names.answer);
        let items: Vec<_> = items
            .map(|(item, name)| without_alias(item, name))
            .collect();
        let groups = listed(self.group).map(|term| {
            let is_column = matches!(term, [only] if position(names.table, only).is_some());
            let item = names.column_of(term).and_then(|at| items.get(at));
            item.filter(|_| !is_column).map_or(term, |(item, _)| *item)
        });
        let groups: Vec<&[SqlToken]> = groups.collect();
        let mut columns = PartColumns::default();
        // A column that is a group keeps its name, so that expressions can contain it.
        let mut named = String::new();
        for (at, group) in groups.iter().enumerate() {
            columns.0.push((written(group), part(at)));
            if matches!(group, [only] if position(names.table, only).is_some()) {
                named += &format!(", {} AS {}", part(at), written(group));
            }
        }
        let mut rewritten = |(expression, rest): (&[SqlToken], &[SqlToken])| {
            let group = groups.iter().position(|it| are_same(it, expression));
            let expression = group.map_or_else(|| columns.combined(expression), part);
            format!("{expression} {}", written(rest))
        };
        let selected: Vec<String> = items.iter().copied().map(&mut rewritten).collect();
        let having = rewritten((self.having, &[]));
        let order = listed(self.order)
            .map(without_direction)
            .map(|(term, direction)| match names.column_of(term) {
                Some(at) => format!("{} {}", at + 1, written(direction)),
                None => rewritten((term, direction)),
            });
        let order = clause("ORDER BY", &order.collect::<Vec<_>>().join(", "));
        let by: Vec<String> = (1..=groups.len()).map(|at| at.to_string()).collect();
        let (by, table) = (clause("GROUP BY", &by.join(", ")), quoted(names.namespace));
        let (partial, merged): (Vec<String>, Vec<String>) = columns.0.into_iter().unzip();
        let (having, limit) = (
            clause("WHERE", &having),
            clause("LIMIT", &written(self.limit)),
        );
        SplitQuery {
            partial: format!("SELECT {} {}{by}", partial.join(", "), self.source()),
            merge: format!("SELECT {} FROM {table}{by}", merged.join(", ")),
            last: format!(
                "SELECT {} FROM (SELECT *{named} FROM {table}) AS {table}{having}{order}{limit}",
                selected.join(", ")
            ),
        }
    }
}

impl PartColumns {
    /// Adds the aggregates in an expression, and returns it with their columns in their places.
    fn combined(&mut self, expression: &[SqlToken]) -> String {
        let (mut rewritten, mut at) = (Vec::new(), 0);
        while let Some(token) = expression.get(at) {
            let Some((function, argument)) = aggregate_at(expression, at) else {
                rewritten.push(token.clone());
                at += 1;
                continue;
            };
            at += argument.len() + 3;
            let argument = written(argument);
            rewritten.push(token.replaced(match &*function {
                "avg" => {
                    let total = self.add("total", &argument);
                    format!("({total} / {})", self.add("count", &argument))
                }
                function => self.add(function, &argument),
            }));
        }
        written(&rewritten)
    }

    /// Adds a column for an aggregate, and returns its name.
    fn add(&mut self, function: &str, argument: &str) -> String {
        let name = part(self.0.len());
        let merge = match function {
            "count" if !planted(NodeBug::CountsCounted) => format!("ifnull(sum({name}), 0)"),
            function => format!("{function}({name})"),
        };
        self.0.push((format!("{function}({argument})"), merge));
        name
    }
}

impl QueryNames<'_> {
    /// Returns the column of the answer that a term names by its number or its name.
    fn column_of(&self, term: &[SqlToken]) -> Option<usize> {
        let [only] = term else {
            return None;
        };
        let number = only.text.parse::<usize>().ok();
        number.map_or_else(|| position(self.answer, only), |it| it.checked_sub(1))
    }
}

fn position(columns: &[String], token: &SqlToken) -> Option<usize> {
    let name = token.name()?;
    columns.iter().position(|it| it.eq_ignore_ascii_case(&name))
}

/// Splits an item of `SELECT` before its alias. SQLite has given its column this name.
pub(super) fn without_alias<'a>(
    item: &'a [SqlToken],
    name: &str,
) -> (&'a [SqlToken], &'a [SqlToken]) {
    let is_name = |it: &SqlToken| it.name().is_some_and(|it| it.eq_ignore_ascii_case(name));
    let alias = match item {
        [_, .., word, _] if word.is("as") => 2,
        [.., before, last] if is_name(last) && !before.is(".") => 1,
        _ => 0,
    };
    item.split_at(item.len() - alias)
}

/// Splits a term of `ORDER BY` before `ASC`, `DESC` or `NULLS`.
fn without_direction(term: &[SqlToken]) -> (&[SqlToken], &[SqlToken]) {
    let begins = |it: &SqlToken| it.depth == 0 && (it.is("asc") || it.is("desc") || it.is("nulls"));
    term.split_at(term.iter().position(begins).unwrap_or(term.len()))
}

/// Returns a clause, or nothing if it is empty.
fn clause(keyword: &str, sql: &str) -> String {
    match sql.trim() {
        "" => String::new(),
        sql => format!(" {keyword} {sql}"),
    }
}
