//! Reduces the message of a failure to the part that is the same in every history.

use crate::law::{Law, Violation};

/// Two failures of one law count as the same if they have the same signature.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Signature<'a> {
    words: Vec<String>,
    /// The source line of a Rust panic. Every failed `unwrap` has the same words.
    place: Option<&'a str>,
}

/// The rest of an invariant's message usually lists the application's data, without quotes.
const INVARIANT_WORDS: usize = 6;

impl<'a> Signature<'a> {
    pub(crate) fn of(violation: &'a Violation) -> Self {
        // The text before the colon names the call, and one bug can fail in several calls.
        let message = violation.detail.split_once(": ").map_or("", |it| it.1);

        if violation.law == Law::Invariant {
            Self::of_invariant(message)
        } else if violation.law == Law::NoError {
            Self::of_printed_panic(message).unwrap_or_else(|| Self::of_error(message))
        } else if violation.law == Law::NoCrash {
            // Other output of a dead process may stem from earlier histories.
            Self::of_printed_panic(message).unwrap_or_default()
        } else {
            Self::default()
        }
    }

    fn of_invariant(message: &str) -> Self {
        let words = message.lines().take(1).flat_map(str::split_whitespace);
        let plain = words.filter(|it| it.chars().all(char::is_alphabetic));
        Self {
            words: plain.take(INVARIANT_WORDS).map(String::from).collect(),
            place: None,
        }
    }

    fn of_error(message: &'a str) -> Self {
        let mut frames = message.lines().filter_map(|it| it.strip_prefix("    at "));
        Self {
            words: words_without_data(message),
            place: frames.next().filter(|it| it.contains(".rs:")),
        }
    }

    /// Reads the last panic in the output of a program in Rust or Go.
    fn of_printed_panic(output: &'a str) -> Option<Self> {
        if let Some((_, panic)) = output.rsplit_once("panicked at ") {
            let (place, message) = panic.split_once(":\n")?;
            return Some(Self {
                words: words_without_data(message),
                place: Some(place),
            });
        }

        let (_, message) = output.rsplit_once("\npanic: ")?;
        Some(Self::of_error(message))
    }
}

/// Returns the words of the first line, except for numbers, tags, quoted texts and collections.
fn words_without_data(message: &str) -> Vec<String> {
    let mut prose = String::new();
    let mut rest = message.lines().next().unwrap_or_default().chars();

    while let Some(next) = rest.next() {
        let closing = match next {
            // An apostrophe, as in "can't".
            '\'' if prose.ends_with(char::is_alphabetic) => None,
            '"' | '\'' | '`' => Some(next),
            '[' => Some(']'),
            '{' => Some('}'),
            _ => None,
        };

        // Data may contain the closing character, so it extends to the last such character.
        match closing.and_then(|it| rest.as_str().rsplit_once(it)) {
            Some((_, behind)) => rest = behind.chars(),
            None => prose.push(next),
        }
    }

    prose
        .split_whitespace()
        .filter(|word| !word.contains(char::is_numeric))
        .map(|word| word.replace(|it: char| !it.is_alphabetic(), ""))
        .filter(|word| !word.is_empty())
        .collect()
}
