//! The regular expressions of JavaScript, matched in linear time.

use regex_automata::meta::Regex;

/// The expressions of a pattern, and whether each must match. A leading lookahead is one of them.
#[derive(Clone, Debug)]
pub(crate) struct Pattern(Vec<(Regex, bool)>);

/// The memory for the automaton of an expression, which also bounds the time for each byte.
const AUTOMATON_BYTES_MAX: usize = 2 << 20;
const SPACES: &str = r"\t-\r\p{Z}\u{feff}";

impl Pattern {
    pub(crate) fn parse(source: &str) -> Result<Self, String> {
        let mut pieces = translated(source);
        let mut all = Vec::new();
        let is_anchored = source.starts_with('^') && !pieces.iter().any(|it| it == "|");
        while let Some(group) = pieces.get(1).filter(|_| is_anchored)
            && let Some(inner) = group.strip_prefix("(?=").or(group.strip_prefix("(?!"))
        {
            all.push((compiled(&format!("^(?:{inner}"))?, group.starts_with("(?=")));
            pieces.remove(1);
            if all.len() > 8 {
                return Err("it has more than 8 lookaheads".into());
            }
        }
        all.push((compiled(&pieces.concat())?, true));
        Ok(Self(all))
    }

    /// Returns the pattern of a common `format`. It allows February 29 in each year.
    pub(crate) fn of_format(name: &str) -> Option<Self> {
        let date =
            r"\d{4}-((0[1-9]|1[0-2])-(0[1-9]|[12]\d)|(0[13-9]|1[0-2])-30|(0[13578]|1[02])-31)";
        let time =
            r"([01]\d|2[0-3]):[0-5]\d:([0-5]\d|60)(\.\d+)?([Zz]|[+-]([01]\d|2[0-3]):[0-5]\d)";
        let source = match name {
            "date" => date,
            "time" => time,
            "date-time" => &format!("{date}[Tt]{time}"),
            "uuid" => r"[\da-fA-F]{8}(-[\da-fA-F]{4}){3}-[\da-fA-F]{12}",
            "email" => r"[^\s@]+@[^\s@]+",
            _ => return None,
        };
        Self::parse(&format!("^{source}$")).ok()
    }

    pub(crate) fn matches(&self, text: &str) -> bool {
        self.0
            .iter()
            .all(|(regex, must)| regex.is_match(text) == *must)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(|it| it.0.memory_usage()).sum()
    }
}

fn compiled(source: &str) -> Result<Regex, String> {
    let parsed = regex_syntax::parse(source).map_err(|error| {
        let error = error.to_string();
        format!(
            "it must be valid, and match in linear time: {}",
            error.rsplit("error: ").next().unwrap_or_default()
        )
    })?;
    let config = Regex::config()
        .nfa_size_limit(Some(AUTOMATON_BYTES_MAX))
        .dfa(false);
    let built = Regex::builder().configure(config).build_from_hir(&parsed);
    built.or(Err(
        "it is too large: replace counted repetitions by `maxLength`".into(),
    ))
}

/// Returns the outermost pieces of an expression in the syntax of Rust, where `\d`, `\w` and `\b`
/// would cover all scripts, and classes would nest.
fn translated(source: &str) -> Vec<String> {
    let (mut pieces, mut piece, mut letters) = (Vec::new(), String::new(), source.chars());
    let (mut depth, mut in_class) = (0, false);
    while let Some(letter) = letters.next() {
        match (letter, in_class) {
            ('\\', _) => {
                piece += &match letters.next() {
                    Some('d') => "[0-9]".into(),
                    Some('D') => "[^0-9]".into(),
                    Some('w') => "[0-9A-Za-z_]".into(),
                    Some('W') => "[^0-9A-Za-z_]".into(),
                    Some('s') => format!("[{SPACES}]"),
                    Some('S') => format!("[^{SPACES}]"),
                    Some('0') => r"\x00".into(),
                    Some(edge @ ('b' | 'B')) if !in_class => format!(r"(?-u:\{edge})"),
                    Some(plain @ ('<' | '>')) => plain.into(),
                    other => String::from_iter(['\\'].into_iter().chain(other)),
                }
            }
            ('[', false) if letters.as_str().starts_with("^]") => {
                piece += "(?s:.)";
                letters.nth(1);
            }
            ('[' | '&' | '~', true) => piece.extend(['\\', letter]),
            ('-', true) if piece.ends_with('-') && !piece.ends_with(r"\-") => piece += r"\-",
            ('.', false) => piece += r"[^\n\r\u{2028}\u{2029}]",
            _ => {
                in_class = letter == '[' || in_class && letter != ']';
                depth +=
                    i32::from(!in_class && letter == '(') - i32::from(!in_class && letter == ')');
                piece.push(letter);
            }
        }
        if depth == 0 && !in_class {
            pieces.push(std::mem::take(&mut piece));
        }
    }
    pieces.push(piece);
    pieces
}
