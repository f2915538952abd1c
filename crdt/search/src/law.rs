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
    /// No call ends the process.
    NoCrash,
    /// Each call returns.
    NoHang,
    /// An accepted write shows in the read of its writer.
    Effect,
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
            Self::NoCrash => "No call may end the process.",
            Self::NoHang => "Each call must return.",
            Self::Effect => "An accepted write must show in the read of its writer.",
        })
    }
}

/// Describes two different reads.
pub(crate) fn contrast([first, second]: [String; 2], values: [&Value; 2]) -> String {
    let (place, [one, other]) = difference(values, 200);
    format!("{first} {one}{place},\nbut {second} {other}.")
}

/// Returns the first place at which two long reads differ, and their texts there.
pub(crate) fn difference(values: [&Value; 2], chars_max: usize) -> (String, [String; 2]) {
    let (mut path, mut values) = (String::new(), values.map(Some));
    while let [Some(one), Some(other)] = values
        && [one, other].iter().any(|it| it.to_string().len() > 60)
        && let Some((name, inner)) = differing_part(one, other)
    {
        (path, values) = (format!("{path}/{name}"), inner);
    }
    let [one, other] = values.map(|it| it.map_or("nothing".into(), Value::to_string));
    let common = one
        .chars()
        .zip(other.chars())
        .take_while(|it| it.0 == it.1)
        .count();
    let texts = [one, other].map(|it| match common {
        ..60 => it,
        _ => String::from_iter("…".chars().chain(it.chars().skip(common - 20))),
    });
    let at = if path.is_empty() { "" } else { " at " };
    (
        format!("{at}{}", shortened(&path, 80)),
        texts.map(|it| shortened(&it, chars_max)),
    )
}

fn differing_part<'a>(
    one: &'a Value,
    other: &'a Value,
) -> Option<(String, [Option<&'a Value>; 2])> {
    match (one, other) {
        (Value::Object(one), Value::Object(other)) => {
            let mut names = one.keys().chain(other.keys());
            let name = names.find(|it| one.get(*it) != other.get(*it))?;
            Some((name.clone(), [one.get(name), other.get(name)]))
        }
        (Value::Array(one), Value::Array(other)) if one.len() == other.len() => {
            let at = one.iter().zip(other).position(|it| it.0 != it.1)?;
            Some((at.to_string(), [one.get(at), other.get(at)]))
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
