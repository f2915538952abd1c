//! The regular expressions of JavaScript, matched in linear time.

use regex_automata::meta::Regex;
use regex_syntax::ast::ErrorKind;

use crate::automaton::Automaton;
use crate::check::Budget;
use crate::formats::FormatCheck;

#[derive(Clone, Debug)]
pub(crate) enum Pattern {
    /// Expressions, and whether each must match. Each leading lookahead is an expression.
    Plain(Vec<(Regex, bool)>),
    /// A slower matcher for inner lookarounds, and for repetitions of large classes.
    General(Automaton),
    /// A format with one matcher for all schemas.
    Shared(FormatCheck),
}

/// The reason for which a pattern has no matcher.
#[derive(Debug)]
pub(crate) enum UnusablePattern {
    Malformed(String),
    /// The pattern may be valid, but has a backreference or a rare escape, or is too large.
    Unsupported,
}

/// The memory for the automaton of an expression, which also bounds the time for each byte.
const AUTOMATON_BYTES_MAX: usize = 2 << 20;
const LEADING_LOOKAHEADS_MAX: usize = 8;
const SPACES: &str = r"\t-\r\p{Z}\u{feff}";

impl Pattern {
    pub(crate) fn parse(source: &str) -> Result<Self, UnusablePattern> {
        let pieces = translated(source);
        let whole = pieces.concat();

        // `Plain` stands for the syntax that release 0.3.0 reads, too.
        let has_bare_brace = whole.matches(r"\{").count() > source.matches(r"\{").count();
        if !has_bare_brace && let Some(plain) = Self::plain(pieces) {
            return Ok(plain);
        }

        let error = match Automaton::parse(whole) {
            Ok(automaton) => return Ok(Self::General(automaton)),
            Err(error) => error,
        };
        match error {
            Some(
                kind @ (ErrorKind::ClassRangeInvalid
                | ErrorKind::ClassUnclosed
                | ErrorKind::EscapeUnexpectedEof
                | ErrorKind::GroupUnclosed
                | ErrorKind::GroupUnopened
                | ErrorKind::RepetitionCountInvalid
                | ErrorKind::RepetitionMissing),
            ) => Err(UnusablePattern::Malformed(kind.to_string())),
            _ => Err(UnusablePattern::Unsupported),
        }
    }

    fn plain(mut pieces: Vec<String>) -> Option<Self> {
        let is_anchored =
            pieces.first().is_some_and(|it| it == "^") && !pieces.iter().any(|it| it == "|");

        let mut all = Vec::new();
        while let Some(group) = pieces.get(1).filter(|_| is_anchored)
            && let Some(inner) = group.strip_prefix("(?=").or(group.strip_prefix("(?!"))
        {
            all.push((compiled(&format!("^(?:{inner}"))?, group.starts_with("(?=")));
            pieces.remove(1);
            if all.len() > LEADING_LOOKAHEADS_MAX {
                return None;
            }
        }

        all.push((compiled(&pieces.concat())?, true));
        Some(Self::Plain(all))
    }

    /// Returns the pattern of a `format` that counts towards the cost of its schema.
    /// It allows February 29 in each year.
    ///
    /// Pydantic, Valibot and Zod 3 also use the formats of RFC 3339 for local times and for other
    /// spellings of ISO 8601, so the seconds and the zone are optional.
    pub(crate) fn of_format(name: &str) -> Option<Self> {
        let date =
            r"\d{4}-((0[1-9]|1[0-2])-(0[1-9]|[12]\d)|(0[13-9]|1[0-2])-30|(0[13578]|1[02])-31)";
        let zone = r"[Zz]| ?[+-]([01]\d|2[0-3])(:?[0-5]\d)?";
        let time = format!(r"([01]\d|2[0-3]):[0-5]\d(:([0-5]\d|60)(\.\d+)?)?({zone})?");
        let source = match name {
            "date" => date,
            "time" => &time,
            "date-time" => &format!("{date}[Tt ]{time}"),
            "uuid" => r"[\da-fA-F]{8}(-[\da-fA-F]{4}){3}-[\da-fA-F]{12}",
            "email" => r#"([^\s@]+|".*")@[^\s@]+"#,
            _ => return None,
        };
        Self::parse(&format!("^{source}$")).ok()
    }

    /// The answer has no meaning if the budget is spent afterwards.
    pub(crate) fn matches(&self, text: &str, budget: &mut Budget) -> bool {
        budget.spend_on(text);
        match self {
            Self::Plain(all) => all.iter().all(|(it, must)| it.is_match(text) == *must),
            Self::General(automaton) => automaton.matches(text, budget),
            Self::Shared(check) => check(text),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Plain(all) => all.iter().map(|it| it.0.memory_usage()).sum(),
            Self::General(automaton) => automaton.bytes(),
            Self::Shared(_) => 0,
        }
    }
}

fn compiled(source: &str) -> Option<Regex> {
    let parsed = regex_syntax::parse(source).ok()?;
    let config = Regex::config()
        .nfa_size_limit(Some(AUTOMATON_BYTES_MAX))
        .dfa(false);
    let built = Regex::builder().configure(config).build_from_hir(&parsed);
    built.ok()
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
                    Some(kind @ ('p' | 'P' | 'u' | 'x')) if letters.as_str().starts_with('{') => {
                        let name = String::from_iter(letters.by_ref().take_while(|it| *it != '}'));
                        format!(r"\{kind}{name}}}")
                    }
                    other => String::from_iter(['\\'].into_iter().chain(other)),
                }
            }
            ('[', false) if letters.as_str().starts_with("^]") => {
                piece += "(?s:.)";
                letters.nth(1);
            }
            // Pydantic has the classes of POSIX, such as `[[:alpha:]]`.
            ('[', true) if let Some(name) = posix_class(letters.as_str()) => {
                piece += &format!("[:{name}:]");
                letters.nth(name.len() + 2);
            }
            // In JavaScript, a brace without a count is an ordinary character.
            ('{', false) if !letters.as_str().trim_start().starts_with(is_of_count) => {
                piece += r"\{";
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

/// Returns the name in a text that begins like `:alpha:]`.
fn posix_class(text: &str) -> Option<&'static str> {
    let names =
        "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";
    let text = text.strip_prefix(':')?;
    let mut names = names.split(' ');
    names.find(|name| {
        text.strip_prefix(name)
            .is_some_and(|it| it.starts_with(":]"))
    })
}

fn is_of_count(letter: char) -> bool {
    letter.is_ascii_digit() || letter == ','
}
