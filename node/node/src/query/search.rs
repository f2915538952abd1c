//! The texts in the full-text index, and the texts that people search for.
//!
//! Other programs read the file, so the index uses a tokenizer that every SQLite has. That tokenizer
//! needs separators between words. In scripts without spaces, each character therefore becomes a
//! word, and a search finds the characters as a phrase.

use std::cell::OnceCell;
use std::sync::Arc;

use icu_normalizer::{ComposingNormalizerBorrowed, DecomposingNormalizerBorrowed};
use rusqlite::Connection;
use rusqlite::functions::Context;

use super::cell::is_json;
use super::definition::ViewDefinition;
use super::json_text::add_texts;
use super::math::PURE;
use super::restrict::QueryGuard;
use super::row::WORDS_BYTES_MAX;
use super::schema::ViewTables;
use super::tokens::{SqlToken, edited, tokens};

/// The invisible separator of Unicode.
pub(super) const SEPARATOR: char = '\u{2063}';

/// Adds the functions that prepare a text for the index: `indexed_text`, and `folded_text`, which is
/// null for most texts.
pub(super) fn register_for_writer(connection: &Connection) -> rusqlite::Result<()> {
    connection
        .create_scalar_function("folded_text", 1, PURE, |call| Ok(folded(&argument(call))))?;
    connection.create_scalar_function("indexed_text", 1, PURE, |call| {
        let mut text = argument(call);
        // In a list or an object, escapes such as `\u00e9` hide the letters.
        if text.starts_with(['[', '{']) && text.contains('\\') && is_json(&text) {
            add_texts(&std::mem::take(&mut text), &[], &mut text);
        }
        Ok(separated(text.trim_end()))
    })
}

/// Adds the function `searched_text`, which turns any text into a query of FTS5. A valid query keeps
/// its meaning. An empty index in memory decides whether a query is valid.
pub(super) fn register_for_reader(
    connection: &Connection,
    definition: &ViewDefinition,
    guard: Arc<QueryGuard>,
) -> rusqlite::Result<()> {
    let (create, empty) = (
        ViewTables::of("empty ").create_words(definition),
        OnceCell::new(),
    );
    connection.create_scalar_function("searched_text", 1, PURE, move |call| {
        let empty = empty.get_or_init(|| {
            Connection::open_in_memory()
                .ok()
                .filter(|it| it.execute_batch(&create).is_ok())
        });
        let is_valid = |text: &String| {
            let run = |it: &Connection| {
                it.prepare_cached("SELECT 1 FROM \"empty _words\"(?1)")?
                    .exists([text])
            };
            // A star at the beginning asks FTS5 for its statistics.
            !text.starts_with('*') && empty.as_ref().is_some_and(|it| run(it).is_ok())
        };
        let text = separated(&argument(call).replace(char::is_whitespace, " "));
        let (with_operators, plain) = (
            quoted_words(&text, &["AND", "OR", "NOT"]),
            quoted_words(&text, &[]),
        );
        let query = [text, with_operators]
            .into_iter()
            .find(is_valid)
            .unwrap_or(plain);
        let forms = [each_operand_or_folded(&query), or_folded(&query)];
        let form = forms.into_iter().find(|it| *it == query || is_valid(it));
        let query = form.unwrap_or(query);
        guard.search.lock().clone_from(&query);
        Ok(query)
    })
}

/// Returns a query that also finds the folded form.
fn or_folded(query: &str) -> String {
    folded(query).map_or(query.into(), |folded| format!("(({query}) OR ({folded}))"))
}

/// Adds the folded form to each operand, so that `NOT` excludes both forms.
fn each_operand_or_folded(query: &str) -> String {
    let mut quotes = 0;
    let words = Vec::from_iter(query.split_inclusive([' ', '(', ')']).map(|word| {
        quotes += word.matches('"').count();
        let is_operator = ["AND", "OR", "NOT"].contains(&word.trim_end_matches([' ', '(']));
        (word, is_operator && quotes % 2 == 0)
    }));
    let parts = words.chunk_by(|one, next| one.1 == next.1).map(|words| {
        let part = String::from_iter(words.iter().map(|word| word.0));
        let operand = part.trim_matches([' ', '(', ')']);
        part.replacen(operand, &or_folded(operand), 1)
    });
    parts.collect()
}

fn argument(call: &Context<'_>) -> String {
    String::from_utf8_lossy(call.get_raw(0).as_bytes().unwrap_or_default()).replace('\0', " ")
}

/// Puts each word in quotes. Phrases, these operators and a star at the end of a word stay.
fn quoted_words(text: &str, operators: &[&str]) -> String {
    let has_phrases = text.matches('"').count().is_multiple_of(2);
    let mut words = Vec::new();
    for (at, part) in text.split('"').enumerate() {
        if has_phrases && at % 2 == 1 {
            words.push(format!("\"{part}\""));
            continue;
        }
        words.extend(
            part.split_whitespace()
                .map(|word| match operators.contains(&word) {
                    true => word.to_owned(),
                    false if word.ends_with('*') => format!("\"{word}\"*"),
                    false => format!("\"{word}\""),
                }),
        );
    }
    if words.is_empty() {
        "\"\"".into()
    } else {
        words.join(" ")
    }
}

/// Returns a text in its composed form, with separators around the characters that are words.
fn separated(text: &str) -> String {
    if text.is_ascii() {
        return text.to_owned();
    }
    let (mut separated, mut last) = (String::with_capacity(text.len()), ' ');
    for next in ComposingNormalizerBorrowed::new_nfc().normalize_iter(text.chars()) {
        let is_letter = |it: char| !it.is_ascii() || it.is_ascii_alphanumeric();
        if (is_word(last) || is_word(next)) && is_letter(last) && is_letter(next) {
            separated.push(SEPARATOR);
        }
        separated.push(next);
        last = next;
    }
    separated
}

/// Returns a text as it is typed on a plain keyboard, if the tokenizer would not find it in this way.
/// The tokenizer removes only the accents of Latin letters.
fn folded(text: &str) -> Option<String> {
    const LETTERS: [(&str, &str); 11] = [
        ("ßẞ", "ss"),
        ("æÆ", "ae"),
        ("œŒ", "oe"),
        ("øØ", "o"),
        ("łŁ", "l"),
        ("đĐðÐ", "d"),
        ("þÞ", "th"),
        ("ħĦ", "h"),
        ("ı", "i"),
        ("ёЁ", "е"),
        ("\u{640}\u{ad}", ""),
    ];
    let is_mark = |it: &char| matches!(*it as u32, 0x300..=0x36f | 0x591..=0x5bd | 0x5c1..=0x5c2 | 0x64b..=0x65f | 0x670);
    let mut folded = String::new();
    for letter in text.chars() {
        // Greek, Hebrew, Arabic, ligatures, and letters of full or half width.
        let is_decomposed = matches!(letter as u32, 0x370..=0x3ff | 0x590..=0x6ff | 0x1f00..=0x1fff | 0xfb00..=0xffef);
        if letter.is_ascii() {
            folded.push(letter);
        } else if let Some((_, plain)) = LETTERS.iter().find(|(forms, _)| forms.contains(letter)) {
            folded.push_str(plain);
        } else if matches!(letter as u32, 0x2600..=0x27bf | 0x2b00..=0x2bff | 0x1_f000..=0x1_f6ff) {
            // The tokenizer takes older emoji for separators, so they get names.
            folded += &format!("\u{200b}0u{:x}\u{200b}", letter as u32);
        } else if is_decomposed && (letter.is_alphanumeric() || is_mark(&letter)) {
            let forms = DecomposingNormalizerBorrowed::new_nfkd();
            folded.extend(
                forms
                    .normalize_iter([letter].into_iter())
                    .filter(|it| !is_mark(it)),
            );
        } else {
            folded.push(letter);
        }
    }
    // One ligature can stand for 18 letters.
    let begin = folded
        .split_at(folded.floor_char_boundary(WORDS_BYTES_MAX))
        .0;
    (folded != text).then(|| separated(&begin.replace(SEPARATOR, "")))
}

/// Whether a character is Thai, Lao, Burmese, Khmer, Chinese, Japanese or Korean, or a part of an
/// emoji or a currency sign, which the tokenizer would take for a letter.
const fn is_word(letter: char) -> bool {
    matches!(letter as u32,
        0x0e00..=0x0eff | 0x1000..=0x109f | 0x1780..=0x17ff | 0x2e80..=0x9fff | 0xac00..=0xd7af
        | 0x20a0..=0x20cf | 0xf900..=0xfaff | 0xfe0f | 0xff66..=0xff9f | 0x1_f000..=0x3_ffff)
}

/// Returns the query with `searched_text` around each search, or `None` if it does not name the
/// full-text index.
pub(super) fn with_searched_texts(sql: &str, tables: &ViewTables) -> Option<String> {
    let index = format!("{}_words", tables.namespace).to_ascii_lowercase();
    if !sql.to_ascii_lowercase().contains(&index) {
        return None;
    }
    let (tokens, mut edits) = (tokens(sql), Vec::new());
    for at in 0..tokens.len() {
        let Some([before, operator, rest @ ..]) = tokens.get(at..) else {
            break;
        };
        let is_index = before.name().as_ref() == Some(&index);
        let is_match = operator.is("match")
            && !["as", ".", ",", "select", "by"]
                .iter()
                .any(|it| before.is(it));
        let text = operand(rest);
        if (is_match || is_index && (operator.is("(") || operator.is("=")))
            && let Some((first, last)) = text.first().zip(text.last())
        {
            edits.push((
                first.span.start..first.span.start,
                " searched_text(CAST(".to_owned(),
            ));
            edits.push((last.span.end..last.span.end, " AS TEXT)) ".to_owned()));
        }
    }
    Some(edited(sql, edits))
}

/// Returns the first tokens that form one text: a name, a literal, a parameter, a call, or several
/// of them with `||` between them.
fn operand(tokens: &[SqlToken]) -> &[SqlToken] {
    let is_term =
        |it: &SqlToken| it.name().is_some() || it.text.starts_with(['\'', '?', ':', '@', '(']);
    let Some(first) = tokens.first().filter(|it| is_term(it) && !it.is("case")) else {
        return &[];
    };
    let continues = |last: &SqlToken, next: &SqlToken| {
        next.depth > first.depth
            || next.depth == first.depth
                && (next.text.starts_with(['|', '.', '(', ')', '\''])
                    || last.text.starts_with(['|', '.', ':', '@']))
    };
    tokens.chunk_by(continues).next().unwrap_or_default()
}
