//! The report of a broken law, which explains the failure and how to reproduce it.

use alloc::format;
use alloc::string::String;
use core::fmt::{self, Write as _};

use super::history::{REPLICAS, Step};
use super::law::Law;
use super::subject::Subject;

/// A law does not hold.
///
/// The message contains the history as a diagram, in which time runs downwards, and a test that
/// reproduces the failure.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}{detail}{}", self.heading(), as_a_test(test))]
pub struct Broken {
    /// The law that does not hold.
    pub law: Law,
    /// The reason: in most cases, two values that should be equal.
    pub detail: String,
    /// The history, with a column for each replica. Empty if the search has failed because hardly
    /// any write was accepted.
    pub diagram: String,
    /// A test that fails as long as the law does not hold. It compiles next to the tested subject.
    /// Empty for a [`Mistake`](super::wrong::Mistake), and if there is no history.
    pub test: String,
    /// The number of histories that were checked, including this one.
    pub histories: u32,
}

/// Returns the name of a replica in the diagram.
fn name(replica: usize) -> &'static str {
    ["A", "B", "C"].get(replica).copied().unwrap_or("?")
}

/// The way to reproduce the history that breaks a law.
pub(super) enum Again<'a> {
    /// Repeat the search: the history is its last one.
    Search {
        histories: u32,
        steps_max: usize,
        seed: u64,
    },
    /// Use the input of the fuzzer.
    Bytes(&'a [u8]),
    /// Carry out the steps.
    Steps,
}

impl Broken {
    pub(super) fn new<S: Subject>(
        subject: &S,
        (law, detail): (Law, String),
        steps: &[Step<S::Op>],
        again: &Again<'_>,
    ) -> Self {
        let histories = match again {
            Again::Search { histories, .. } => *histories,
            Again::Bytes(_) | Again::Steps => 1,
        };
        let test = test(law, steps, again);
        let test = match subject.in_rust() {
            Some(subject) => named(&test, &subject),
            None => test,
        };
        Self {
            law,
            detail,
            diagram: diagram(steps),
            test,
            histories,
        }
    }

    /// Returns the report with the Rust expression of the tested subject in its
    /// [`test`](Self::test).
    #[must_use]
    pub fn of(mut self, subject: &str) -> Self {
        self.test = named(&self.test, subject);
        self
    }

    pub(super) const fn has_history(&self) -> bool {
        !self.diagram.is_empty()
    }

    fn heading(&self) -> String {
        let (law, asks, diagram) = (self.law, self.law.asks(), &self.diagram);
        match self.has_history() {
            true => format!("the law \"{law}\" does not hold: {asks}\n\n{diagram}\n"),
            false => "the laws were hardly tested, because ".into(),
        }
    }
}

/// The placeholder for the subject in a test.
const SUBJECT: &str = "&subject()";

fn named(test: &str, subject: &str) -> String {
    test.replace(SUBJECT, &format!("&{subject}"))
}

fn as_a_test(test: &str) -> String {
    match test {
        "" => String::new(),
        test => format!("\n\nas a test:\n\n{test}"),
    }
}

/// Draws a history with a column for each replica. `#n` is the number of a write.
fn diagram<O: fmt::Debug>(steps: &[Step<O>]) -> String {
    let mut writes = 0;
    let cells = steps.iter().map(|step| match step {
        Step::Write { replica, op } => {
            writes += 1;
            (*replica, format!("#{} {op:?}", writes - 1))
        }
        Step::Deliver { replica, write } => (*replica, format!("<- #{write}")),
        Step::Meet { replica, from } if replica == from => (*replica, "(waits)".into()),
        Step::Meet { replica, from } => (*replica, format!("<- all of {}", name(*from))),
    });
    let cells: alloc::vec::Vec<_> = cells.collect();
    let width = cells.iter().map(|(_, cell)| cell.chars().count()).max();
    let width = width.unwrap_or(0).max(8) + 3;
    let row = |at: usize, text: &str| {
        let cells = (0..REPLICAS).map(|replica| if replica == at { text } else { "|" });
        let row = cells.fold(String::new(), |row, cell| format!("{row}{cell:<width$}"));
        format!("  {}\n", row.trim_end())
    };
    let heads = (0..REPLICAS).fold(String::new(), |heads, replica| {
        format!("{heads}{:<width$}", name(replica))
    });
    let rows = cells.iter().map(|(replica, text)| row(*replica, text));
    rows.fold(format!("  {}\n", heads.trim_end()), |all, row| all + &row)
}

/// Returns the source of a test that reproduces the history.
///
/// The test contains operations only if the caller had written them in Rust, because the `Debug`
/// output of an operation may not be valid Rust.
fn test<O: fmt::Debug>(law: Law, steps: &[Step<O>], again: &Again<'_>) -> String {
    let called = format!("{law}").replace(' ', "_");
    let mut text = format!("#[test]\nfn keeps_the_law_{called}() {{\n");
    // Writing to a string never fails.
    _ = match again {
        Again::Search {
            histories,
            steps_max,
            seed,
        } => write!(
            text,
            "    use meshwork_crdt::laws::{{Effort, Law, hunt}};\n\n    \
             let effort = Effort {{ histories: {histories}, steps_max: {steps_max}, seed: {seed} }};\n    \
             if let Err(broken) = hunt({SUBJECT}, &[Law::{law:?}], &effort) {{\n        \
             panic!(\"{{broken}}\");\n    }}\n}}"
        ),
        Again::Bytes(bytes) => {
            write!(
                text,
                "    meshwork_crdt::laws::fuzz({SUBJECT}, &{bytes:?});\n}}"
            )
        }
        Again::Steps => {
            let steps = steps.iter().fold(String::new(), |steps, step| {
                format!("{steps}        Step::{step:?},\n")
            });
            write!(
                text,
                "    use meshwork_crdt::laws::{{Law, Step, replay}};\n\n    let steps = [\n{steps}    ];\n    \
                 replay({SUBJECT}, Law::{law:?}, &steps).unwrap();\n}}"
            )
        }
    };
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_reads_as_a_diagram_and_as_a_test() {
        let steps = [
            Step::Write { replica: 0, op: 7 },
            Step::Deliver {
                replica: 2,
                write: 0,
            },
            Step::Meet {
                replica: 1,
                from: 2,
            },
        ];
        let drawn = diagram(&steps);
        let expected = "  A             B             C\n  #0 7          |             |\n  |             |             <- #0\n  |             <- all of C   |\n";
        assert_eq!(drawn, expected);
        let test = test(Law::NoLostUpdate, &steps, &Again::Steps);
        assert!(test.starts_with("#[test]\nfn keeps_the_law_no_lost_update() {\n"));
        assert!(test.contains("    let steps = [\n        Step::Write { replica: 0, op: 7 },\n"));
    }
}
