//! The tokens of a query, as far as its clauses and calls have to be found.
//!
//! SQLite has accepted the query before. A run of tokens can be written again with the same meaning,
//! because each token records whether a space stood before it.

use std::ops::Range;

/// A word, a quoted text, a parameter, or any other single character.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SqlToken {
    pub(super) text: String,
    /// The number of parentheses around the token. They are outside of themselves.
    pub(super) depth: usize,
    /// The bytes of the token in the query.
    pub(super) span: Range<usize>,
    is_spaced: bool,
}

/// Splits a query into tokens, without comments and semicolons. Each question mark gets its number,
/// so that parts of the query can be reordered.
pub(super) fn tokens(mut sql: &str) -> Vec<SqlToken> {
    let (mut tokens, mut depth, mut is_spaced, mut parameters) = (Vec::new(), 0_usize, false, 0);
    let mut end = 0;
    while let Some(first) = sql.chars().next() {
        let (text, rest) = sql.split_at(length(sql, first));
        sql = rest;
        let span = end..end + text.len();
        end = span.end;
        let is_comment = text.starts_with("--") || text.starts_with("/*");
        if first.is_ascii_whitespace() || first == ';' || is_comment {
            is_spaced = true;
            continue;
        }
        let text = match text.strip_prefix('?') {
            Some(digits) => {
                let number = digits.parse().unwrap_or(parameters + 1);
                parameters = number.max(parameters);
                format!("?{number}")
            }
            None => text.to_owned(),
        };
        depth = depth.saturating_sub(usize::from(first == ')'));
        tokens.push(SqlToken {
            text,
            depth,
            span,
            is_spaced: std::mem::take(&mut is_spaced),
        });
        depth += usize::from(first == '(');
    }
    tokens
}

/// Returns the length of the first token in bytes.
fn length(sql: &str, first: char) -> usize {
    let rest = sql.split_at(first.len_utf8()).1;
    let until = |end: &str| rest.find(end).map_or(rest.len(), |at| at + end.len());
    let run = |is_part: fn(char) -> bool| rest.find(|it| !is_part(it)).unwrap_or(rest.len());
    let more = match first {
        '-' if rest.starts_with('-') => until("\n"),
        '/' if rest.starts_with('*') => {
            let end = rest.split_at(1).1.find("*/");
            end.map_or(rest.len(), |at| at + 3)
        }
        // A doubled quote ends one token and begins the next, without a space between them.
        '\'' => until("'"),
        '"' => until("\""),
        '`' => until("`"),
        '[' => until("]"),
        '?' => run(|it| it.is_ascii_digit()),
        _ if is_of_word(first) => run(is_of_word),
        _ => 0,
    };
    first.len_utf8() + more
}

fn is_of_word(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '_' | '$') || !letter.is_ascii()
}

impl SqlToken {
    /// Whether this is a keyword or a sign, which is given in lower case.
    pub(super) fn is(&self, word: &str) -> bool {
        self.text.eq_ignore_ascii_case(word)
    }

    /// Returns the name that the token stands for, in lower case, if it is an identifier.
    pub(super) fn name(&self) -> Option<String> {
        let name = match self.text.chars().next()? {
            '"' | '`' | '[' => self.text.get(1..self.text.len() - 1)?,
            first if is_of_word(first) && !first.is_ascii_digit() => &self.text,
            _ => return None,
        };
        Some(name.to_ascii_lowercase())
    }

    /// Returns a token with another text in the place of this one.
    pub(super) fn replaced(&self, text: String) -> Self {
        Self {
            text: format!("{text} "),
            depth: self.depth,
            span: self.span.clone(),
            is_spaced: true,
        }
    }
}

/// Returns the SQL of some tokens.
pub(super) fn written(tokens: &[SqlToken]) -> String {
    let mut sql = String::new();
    for token in tokens {
        if token.is_spaced && !sql.is_empty() {
            sql.push(' ');
        }
        sql.push_str(&token.text);
    }
    sql
}

/// Replaces some parts of a query that do not overlap.
pub(super) fn edited(sql: &str, mut edits: Vec<(Range<usize>, String)>) -> String {
    let mut sql = sql.to_owned();
    edits.sort_by_key(|(span, _)| span.start);
    for (span, text) in edits.into_iter().rev() {
        sql.replace_range(span, &text);
    }
    sql
}

/// Whether two expressions are the same, apart from spaces, quotes and the case of names.
pub(super) fn are_same(one: &[SqlToken], other: &[SqlToken]) -> bool {
    let is_same = |(a, b): (&SqlToken, &SqlToken)| match a.name() {
        Some(name) => b.name() == Some(name),
        None => a.text == b.text,
    };
    one.len() == other.len() && one.iter().zip(other).all(is_same)
}

/// Splits a list at the commas outside of its parentheses.
pub(super) fn listed(tokens: &[SqlToken]) -> impl Iterator<Item = &[SqlToken]> {
    let depth = tokens.first().map(|first| first.depth);
    let parts = tokens.split(move |token| token.is(",") && Some(token.depth) == depth);
    parts.filter(|part| !part.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_is_written_again_without_comments_and_with_numbered_parameters() {
        let sql =
            "SELECT a->>'$.it''s, (', x'00'/* ) */, 1.5e-3 -- ,\nFROM [t (] WHERE é<=? OR f(?5,?);";
        let again = "SELECT a->>'$.it''s, (', x'00' , 1.5e-3 FROM [t (] WHERE é<=?1 OR f(?5,?6)";
        let found = tokens(sql);
        assert_eq!(written(&found), again);
        assert_eq!(listed(&found).count(), 3);
        assert!(are_same(&tokens("Lower( \"A\" )"), &tokens("lower(a)")));
        assert!(!are_same(&tokens("'A'"), &tokens("'a'")));
    }

    proptest::proptest! {
        #[test]
        fn any_text_has_tokens(sql in "[-/*'\"`\\[\\]()?,; \n0aé]{0,20}") {
            let found = tokens(&sql);
            proptest::prop_assert!(found.len() <= sql.len());
            found.iter().for_each(|token| drop(token.name()));
        }
    }
}
