//! Keeps the time limit of a query inside `snippet` and `highlight`.
//!
//! Their cost is quadratic in the number of matches in one row, and they cannot be replaced. Each
//! call therefore first passes the texts of its row to a function that estimates this cost.

use std::sync::Arc;
use std::time::Instant;

use icu_normalizer::DecomposingNormalizerBorrowed;
use rusqlite::{Connection, ffi};

use super::definition::ViewDefinition;
use super::math::PURE;
use super::restrict::QueryGuard;
use super::schema::{FOLDED, ViewTables, quoted};
use super::search::SEPARATOR;
use super::steps::failed_with;
use super::tokens::{SqlToken, edited, tokens};

/// A name, and the most nanoseconds for a number of matches in a number of bytes.
type MarkingFunction = (&'static str, fn(u128, u128) -> u128);

const MARKING: [MarkingFunction; 2] = [
    ("snippet", |matches, _| 10 * matches * matches),
    ("highlight", |matches, bytes| matches * bytes / 5),
];
/// Maximum number of names for the index that are tried.
const NAMES_MAX: usize = 8;

/// Adds `before_snippet` and `before_highlight`, which return 0 or end the query.
pub(super) fn guard_snippets(
    connection: &Connection,
    guard: &Arc<QueryGuard>,
) -> rusqlite::Result<()> {
    for (name, cost_ns) in MARKING {
        let guard = Arc::clone(guard);
        connection.create_scalar_function(&*format!("before_{name}"), -1, PURE, move |call| {
            let texts = Vec::from_iter((0..call.len()).flat_map(|at| call.get_raw(at).as_str()));
            let bytes = texts.iter().map(|it| it.len() as u128).sum();
            let (search, until) = (guard.search.lock(), guard.brake.lock().until);
            let left = until.saturating_duration_since(Instant::now());
            // The second term is the cost of counting the matches.
            let pairs = bytes * search.len() as u128;
            let fits = |matches| cost_ns(matches, bytes) + pairs <= left.as_nanos();
            match fits(pairs / 2) || fits(0) && fits(matches_max(&search, &texts.join(" "))) {
                true => Ok(0),
                false => Err(failed_with(ffi::SQLITE_INTERRUPT)),
            }
        })?;
    }
    Ok(())
}

/// Counts the words of a search in a text. Phrases and columns make the true number smaller.
fn matches_max(search: &str, text: &str) -> u128 {
    let plain = |text: &str| {
        let letters = DecomposingNormalizerBorrowed::new_nfd().normalize_iter(text.chars());
        let letters = letters.filter(|it| !matches!(*it as u32, 0x300..=0x36f));
        String::from_iter(letters.flat_map(char::to_uppercase))
    };
    let (search, text) = (plain(search), plain(text));
    let has_prefixes = search.contains('*');
    let is_letter = |at: usize| {
        text.as_bytes()
            .get(at)
            .is_some_and(u8::is_ascii_alphanumeric)
    };
    let is_word = |&(at, word): &(usize, &str)| {
        !is_letter(at.wrapping_sub(1)) && (has_prefixes || !is_letter(at + word.len()))
    };
    let words = search.split(|it: char| !it.is_alphanumeric());
    let signs =
        search.matches(|it: char| !it.is_ascii() && !it.is_alphanumeric() && it != SEPARATOR);
    let words = words.filter(|it| !it.is_empty()).chain(signs);
    words
        .flat_map(|it| text.match_indices(it))
        .filter(is_word)
        .count() as u128
}

/// Returns the query with its calls guarded, once for each name that the index may have in it.
pub(super) fn with_guarded_snippets(
    sql: &str,
    tables: &ViewTables,
    definition: &ViewDefinition,
) -> Vec<String> {
    let index = format!("{}_words", tables.namespace).to_ascii_lowercase();
    let (tokens, mut calls, mut names) = (tokens(sql), Vec::new(), vec![index.clone()]);
    for (at, token) in tokens.iter().enumerate() {
        let (name, mut rest) = (token.name().unwrap_or_default(), tokens.iter().skip(at + 1));
        if name == index {
            let mut beside = rest.take_while(|it| it.depth >= token.depth);
            let alias = beside.find(|it| {
                it.depth == token.depth && !["(", ")", "as"].iter().any(|word| it.is(word))
            });
            names.extend(alias.and_then(SqlToken::name));
        } else if MARKING.iter().any(|it| it.0 == name) && rest.next().is_some_and(|it| it.is("("))
        {
            calls.extend(rest.find(|it| it.is(",")).map(|it| (it.span.clone(), name)));
        }
    }
    let guarded = |table: &String| {
        let columns = definition
            .search
            .iter()
            .map(|it| quoted(it))
            .chain([FOLDED.into()]);
        let columns = Vec::from_iter(columns.map(|it| format!("{}.{it}", quoted(table)))).join(",");
        let edits = calls
            .iter()
            .map(|(comma, name)| (comma.clone(), format!(", before_{name}({columns}) + ")));
        edited(sql, edits.collect())
    };
    names
        .iter()
        .take(NAMES_MAX)
        .filter(|_| !calls.is_empty())
        .map(guarded)
        .collect()
}
