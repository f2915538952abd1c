//! Reduces the message of a failure to the part that is the same in every history.

use crate::law::{Law, Violation};

/// Two failures of one law count as the same if they have the same signature.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Signature<'a> {
    words: Vec<&'a str>,
    /// The source lines of an error and its causes. Every failed assertion has the same words.
    places: Vec<&'a str>,
}

/// The rest of an invariant's message usually lists the application's data, without quotes.
const INVARIANT_WORDS: usize = 6;

/// Functions with names that begin with these words throw on behalf of their callers.
const ASSERTIONS: &[&str] = &[
    "assert",
    "check",
    "ensure",
    "expect",
    "fail",
    "invariant",
    "require",
    "throw",
    "verify",
];

/// A stack overflow in Python and in JavaScript.
const OVERFLOWS: [&str; 2] = ["RecursionError", "RangeError: Maximum call stack size"];

impl<'a> Signature<'a> {
    /// `texts` are the inputs of writes, which a message may repeat without quotes.
    pub(crate) fn of(violation: &'a Violation, texts: &[&str]) -> Self {
        // The text before the colon names the call, and one bug can fail in several calls.
        let message = violation.detail.split_once(": ").map_or("", |it| it.1);

        let mut signature = if violation.law == Law::NoError {
            Self::of_printed_panic(message).unwrap_or_else(|| Self::of_error(message))
        } else if violation.law == Law::NoCrash {
            // Other output of a dead process may stem from earlier histories.
            Self::of_printed_panic(message).unwrap_or_default()
        } else if violation.law == Law::Invariant {
            return Self::of_invariant(message);
        } else {
            return Self::default();
        };

        let is_input = |word| {
            texts
                .iter()
                .any(|it| runs_of_letters(it).any(|it| it == word))
        };
        signature.words.retain(|word| !is_input(*word));
        signature
    }

    fn of_invariant(message: &'a str) -> Self {
        let words = message.lines().take(1).flat_map(str::split_whitespace);
        let plain = words.filter(|it| it.chars().all(char::is_alphabetic));
        Self {
            words: plain.take(INVARIANT_WORDS).collect(),
            places: Vec::new(),
        }
    }

    fn of_error(message: &'a str) -> Self {
        let mut signature = Self::default();
        for error in message.split("\nCaused by: ") {
            // A stack can overflow in any frame of the recursion, and Python names that frame.
            if let Some(overflow) = OVERFLOWS.into_iter().find(|it| error.starts_with(it)) {
                signature.words.push(overflow);
                continue;
            }

            let mut frames = error.lines().filter_map(|it| it.strip_prefix("    at "));
            signature.words.extend(words_without_data(error));
            signature.places.extend(frames.find(|it| is_origin(it)));
        }
        signature
    }

    /// Reads the last panic in the output of a program in Rust or Go.
    fn of_printed_panic(output: &'a str) -> Option<Self> {
        if let Some((_, panic)) = output.rsplit_once("panicked at ") {
            let (place, message) = panic.split_once(":\n")?;
            return Some(Self {
                words: words_without_data(message),
                places: vec![place],
            });
        }

        let (_, message) = output.rsplit_once("\npanic: ")?;
        Some(Self::of_error(message))
    }
}

/// Whether a frame has a source line, and is neither in Node.js nor in an assertion.
fn is_origin(frame: &str) -> bool {
    let function = frame.split_once(" (").map_or("", |it| it.0);
    let name = function.rsplit('.').next().unwrap_or_default();

    let is_assertion = ASSERTIONS.iter().any(|it| name.starts_with(it));
    frame.contains(':') && !frame.contains("node:") && !is_assertion
}

/// Returns the words of the first line, except for numbers, tags, paths, quoted texts and
/// collections.
fn words_without_data(message: &str) -> Vec<&str> {
    let mut prose = Vec::new();
    let mut rest = message.lines().next().unwrap_or_default();

    while let Some((before, behind)) = around_data(rest) {
        prose.push(before);
        rest = behind;
    }
    prose.push(rest);

    let words = prose
        .into_iter()
        .flat_map(|it| it.split([' ', '=', ':', ',', '(']));
    words
        .filter(|word| !word.contains(|it: char| it.is_numeric() || it == '/'))
        .flat_map(runs_of_letters)
        .collect()
}

/// Returns the texts before and behind the first quoted text or collection.
fn around_data(line: &str) -> Option<(&str, &str)> {
    line.match_indices(['"', '\'', '`', '[', '{'])
        .find_map(|(at, opening)| {
            let (before, data) = line.split_at(at);
            let closing = match opening {
                // An apostrophe, as in "can't".
                "'" if before.ends_with(char::is_alphabetic) => return None,
                "[" => "]",
                "{" => "}",
                quote => quote,
            };

            // Data may contain the closing character, so it extends to the last such character.
            let (_, behind) = data.strip_prefix(opening)?.rsplit_once(closing)?;
            Some((before, behind))
        })
}

fn runs_of_letters(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_alphabetic())
        .filter(|it| !it.is_empty())
}
