//! The laws, and the descriptions of their violations.

use std::fmt;

use serde::Serialize;
use serde_json::Value;

/// A rule that holds for every correct subject. `Display` states it in a sentence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Law {
    /// Replicas that have the same writes read the same value.
    Convergence,
    /// A restart changes no read.
    Restart,
    /// A write without a message changes no read.
    Refusal,
    /// A sync changes only its receiver.
    OneWaySync,
    /// A tag stays until a write that saw it removes it.
    NoLoss,
    /// A removed tag does not return.
    NoReturn,
    /// The invariant of the application holds after every step.
    Invariant,
    /// No call throws or panics.
    NoError,
}

#[derive(Clone, Debug)]
pub(crate) struct Violation {
    pub(crate) law: Law,
    pub(crate) detail: String,
}

impl fmt::Display for Law {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Convergence => "Replicas that have the same writes must read the same value.",
            Self::Restart => "A replica must read the same value after a restart.",
            Self::Refusal => "A write that is refused, or returns no message, must change nothing.",
            Self::OneWaySync => "A sync must change only the replica that receives it.",
            Self::NoLoss => "A value must stay until a write that saw it removes it.",
            Self::NoReturn => "A removed value must not return.",
            Self::Invariant => "The invariant of the application must hold after every step.",
            Self::NoError => "No call may throw or panic.",
        })
    }
}

impl Violation {
    /// Whether both break one law. Messages of the subject must also agree, apart from their data.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        let has_message = matches!(self.law, Law::Invariant | Law::NoError);
        self.law == other.law && (!has_message || self.words().eq(other.words()))
    }

    fn words(&self) -> impl Iterator<Item = &str> {
        let message = self.detail.split_once(": ").map_or("", |it| it.1);
        let words = message.lines().take(1).flat_map(str::split_whitespace);
        words
            .filter(|it| it.chars().all(char::is_alphabetic))
            .take(6)
    }
}

/// Describes two different reads. Of long ones, it shows the first place at which they differ.
pub(crate) fn contrast(labels: [String; 2], mut values: [&Value; 2]) -> String {
    let mut path = String::new();
    while values.iter().any(|it| it.to_string().len() > 60)
        && let Some((name, inner)) = differing_part(values)
    {
        (path, values) = (format!("{path}/{name}"), inner);
    }
    let [one, other] = values.map(Value::to_string);
    let common = one
        .chars()
        .zip(other.chars())
        .take_while(|it| it.0 == it.1)
        .count();
    let [one, other] = [one, other].map(|it| match common {
        ..100 => shortened(&it, 200),
        _ => shortened(
            &String::from_iter("…".chars().chain(it.chars().skip(common - 20))),
            200,
        ),
    });
    let at = if path.is_empty() { "" } else { " at " };
    let [first, second] = labels;
    format!("{first} {one}{at}{path},\nbut {second} {other}.")
}

fn differing_part([one, other]: [&Value; 2]) -> Option<(String, [&Value; 2])> {
    let differs = |(_, [one, other]): &(String, [&Value; 2])| one != other;
    match (one, other) {
        (Value::Object(one), Value::Object(other)) => one
            .iter()
            .filter_map(|(name, it)| Some((name.clone(), [it, other.get(name)?])))
            .find(differs),
        (Value::Array(one), Value::Array(other)) if one.len() == other.len() => {
            let pairs = one.iter().zip(other).enumerate();
            pairs
                .map(|(at, it)| (at.to_string(), it.into()))
                .find(differs)
        }
        _ => None,
    }
}

/// Returns one line of limited length, in which invisible characters are escaped.
pub(crate) fn shortened(text: &str, chars_max: usize) -> String {
    let (mut line, mut chars) = (String::new(), text.chars());
    for it in chars.by_ref().take(chars_max) {
        match it {
            '"' | '\'' | '\\' => line.push(it),
            _ => line.extend(it.escape_debug()),
        }
    }
    line.extend(chars.next().map(|_| '…'));
    line
}
